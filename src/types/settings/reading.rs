//! Reads a setting as a person or another broker wrote it, and returns it in the form that is stored.
//!
//! Stored values are those that Kafka 4 takes, so every build and every tool reads them alike.

use super::names::{self, TOPIC_NAMES};
use super::{
    SETTING_BYTES_MAX, Setting, SettingType, TOPIC_SETTINGS, Valid, check_bytes, members, topic_setting, units,
};

/// The settings that can be unlimited, and the value that means so. `null` and its synonyms stand for that value.
const UNLIMITED: &[(&str, i64)] = &[
    ("retention.ms retention.bytes log.retention.ms log.retention.minutes log.retention.hours log.retention.bytes", -1),
    ("local.retention.ms local.retention.bytes retention.local.target.ms retention.local.target.bytes", -1),
    ("delete.retention.ms log.cleaner.delete.retention.ms segment.ms log.roll.ms", i64::MAX),
    ("max.compaction.lag.ms log.cleaner.max.compaction.lag.ms", i64::MAX),
    ("katomic.network.out.bytes.per.second", -1),
    ("offsets.retention.minutes", i32::MAX as i64),
];

/// Prefixes under which a topic takes names that are in no table, so that later Redpanda tools can create topics.
const OPEN_PREFIXES: [&str; 4] =
    ["redpanda.", "retention.local.target.", "initial.retention.local.target.", "write.caching"];

/// Parses a whole number for the setting `name`: with or without a unit, or a word for "unlimited".
pub(crate) fn whole_number(name: &str, value: &str) -> Option<i64> {
    let is_unlimited = || {
        let words = ["-1", "null", "none", "unlimited", "infinite", "forever"];
        words.iter().any(|word| word.eq_ignore_ascii_case(value.trim()))
    };
    let unlimited = UNLIMITED.iter().find(|(names, _)| names.split(' ').any(|known| known == name));
    unlimited.filter(|_| is_unlimited()).map(|(_, number)| *number).or_else(|| units::number(name, value))
}

impl Setting {
    /// Validates a value, forgiving units, letter case, spaces and Redpanda's words. Returns the value to store.
    ///
    /// # Errors
    /// As for [`Setting::check`].
    pub(crate) fn read(&self, value: &str) -> Result<String, String> {
        let Err(message) = self.check(value) else { return Ok(value.to_owned()) };
        let Some(value) = (value.len() <= SETTING_BYTES_MAX).then(|| self.corrected(value.trim())).flatten() else {
            return Err(message);
        };
        self.check(&value).map(|()| value)
    }

    fn corrected(&self, value: &str) -> Option<String> {
        let known = |word: &str| match self.valid {
            Valid::OneOf(known) => known.iter().copied().find(|known| known.eq_ignore_ascii_case(word)),
            _ => None,
        };
        let is_none = value.eq_ignore_ascii_case("none");
        Some(match self.kind {
            SettingType::Int | SettingType::Long => whole_number(self.name, value)?.to_string(),
            SettingType::Boolean => super::boolean(value)?.to_string(),
            // Redpanda turns the threshold off with -1.
            SettingType::Double => (value == "-1" || names::is_null(value)).then_some("0")?.to_owned(),
            SettingType::String => known(if is_none { "uncompressed" } else { value })?.to_owned(),
            SettingType::List if is_none && known("delete").is_some() => String::new(),
            SettingType::List => {
                members(value.trim_matches(['[', ']'])).map(known).collect::<Option<Vec<_>>>()?.join(",")
            }
        })
    }
}

/// Returns a topic setting under the name that it is stored by.
pub(crate) fn topic_config_name(name: &str) -> String {
    let (own, _) = names::renamed(TOPIC_NAMES, name, "");
    if topic_setting(&own).is_some() || names::meaning(TOPIC_NAMES, &own).is_some() { own } else { name.to_owned() }
}

/// Validates the value of a topic setting with its stored name, and returns the value to store.
///
/// # Errors
/// A message for the client, if the name is unknown, the value is invalid or cannot be followed, or either is too long.
pub(crate) fn read_topic_config(name: &str, value: &str) -> Result<String, String> {
    if let Some(setting) = topic_setting(name) {
        return setting.read(value);
    }
    if name.len() > SETTING_BYTES_MAX {
        return Err(format!("A topic config name has {} bytes, and may have {SETTING_BYTES_MAX}", name.len()));
    }
    check_bytes(name, value, SETTING_BYTES_MAX)?;
    if let Some(meaning) = names::meaning(TOPIC_NAMES, name) {
        let refused = |reason| format!("Invalid value {value} for configuration {name}: {reason}");
        return meaning.accepts(value).map(|_| value.to_owned()).map_err(refused);
    }
    let known = TOPIC_SETTINGS.iter().map(|setting| setting.name).chain(names::all(TOPIC_NAMES));
    match names::nearest(name, known) {
        Some(near) => Err(format!("Unknown topic config name: {name}. Did you mean {near}?")),
        None if OPEN_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) => Ok(value.to_owned()),
        None => Err(format!("Unknown topic config name: {name}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(name: &str, value: &str) -> Result<String, String> {
        let name = topic_config_name(name);
        read_topic_config(&name, value).map(|value| format!("{name}={value}"))
    }

    #[test]
    fn topic_configs_with_units_or_aliases_are_stored_in_kafkas_form() {
        for (name, value, stored) in [
            (" Retention.MS", "1h", "retention.ms=3600000"),
            ("retention.bytes", "null", "retention.bytes=-1"),
            ("delete.retention.ms", "-1", "delete.retention.ms=9223372036854775807"),
            ("cleanup.policy", "[Compact, DELETE]", "cleanup.policy=compact,delete"),
            ("cleanup.policy", "none", "cleanup.policy="),
            ("compression.type", "none", "compression.type=uncompressed"),
            ("message.timestamp.type", "logappendtime", "message.timestamp.type=LogAppendTime"),
            ("min.cleanable.dirty.ratio", "-1", "min.cleanable.dirty.ratio=0"),
            ("preallocate", "yes", "preallocate=true"),
            ("internal.segment.bytes", "1KiB", "segment.bytes=1024"),
            ("flush.bytes", "262144", "flush.bytes=262144"),
        ] {
            assert_eq!(read(name, value).as_deref(), Ok(stored));
        }
    }

    #[test]
    fn an_invalid_or_unsupported_setting_is_refused_with_the_reason() {
        for (name, value, reason) in [
            ("retention.m", "1", "Did you mean retention.ms?"),
            ("redpanda.remote.wirte", "true", "Did you mean redpanda.remote.write?"),
            ("retention.ms", "1GB", "Not a number of type LONG"),
            ("max.message.bytes", "1GB", "no more than 104857600"),
            ("confluent.value.schema.validation", "true", "not validated"),
            ("redpanda.iceberg.mode", "key_value", "Iceberg"),
        ] {
            let refused = read(name, value).expect_err(name);
            assert!(refused.contains(reason), "{refused}");
        }
    }
}
