//! Settings without a field of their own: the defaults for topics and groups, and the names of Kafka and Redpanda
//! that are accepted without being followed.

use std::collections::BTreeMap;

use super::Settings;
use super::table::{LEADERS_PREFERENCE, NETWORK_OUT};
use crate::config::cluster::StartProperties;
use crate::config::leader_preference::LeaderPreference;
use crate::config::security::{Given, of_listener};
use crate::config::{ConfigError, Mode, boolean};
use crate::types::settings::names::{self, Accepted, BROKER_NAMES, Meaning};
use crate::types::settings::{BATCH_BYTES_MAX, broker_setting, group, inherited, topic_setting, whole_number};
use crate::types::trees::CollectTree;

/// What was given under such names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Others {
    /// Defaults of topic and group settings, and the limits of groups, by the names of the broker settings.
    pub(super) defaults: BTreeMap<&'static str, String>,
    /// The names that change nothing, with the reasons.
    pub(super) unfollowed: BTreeMap<String, Accepted>,
    /// Redpanda's `empty_seed_starts_cluster` is false.
    pub(in crate::config) needs_seeds: bool,
    /// Which of the settings for retention were given.
    pub(in crate::config) given_retention: std::collections::BTreeSet<&'static str>,
    pub(crate) at_start: StartProperties,
}

/// Returns the broker settings that are kept in [`Others::defaults`].
pub(super) fn default_names() -> impl Iterator<Item = &'static str> {
    inherited().map(|(_, broker_name)| broker_name).chain(["log.roll.hours"]).chain(group::broker_names())
}

/// Returns whether an inherited topic setting is about tiered storage.
fn is_of_tiering(name: &str) -> bool {
    name.starts_with("local.retention.") || name.starts_with("redpanda.")
}

impl Settings {
    /// Returns why a node skips an invalid value with a warning, if it does: earlier releases started with it.
    pub(crate) fn reason_to_skip(name: &str, value: &str) -> Option<&'static str> {
        if names::normalized(name) == LEADERS_PREFERENCE && !names::is_null(value) {
            let reason = "the value is skipped, because it is not none, racks:RACK,RACK or ordered_racks:RACK,RACK";
            return LeaderPreference::parse(value).is_none().then_some(reason);
        }
        let is_skipped = names::normalized(name) == "kafka_throughput_limit_node_out_bps"
            && Self::for_mode(Mode::Production).set(NETWORK_OUT, value).is_err();
        is_skipped.then_some("the value is skipped, because it is neither null nor at least 16384 bytes per second")
    }

    /// Handles a normalized name that has no field.
    pub(super) fn set_other(&mut self, name: &str, value: &str) -> Result<(), ConfigError> {
        if let Some(setting) = broker_setting(name).filter(|_| default_names().any(|known| known == name)) {
            self.others.unfollowed.remove(name);
            // Earlier releases started with any value for these.
            if setting.read(value).is_err() && group::broker_names().any(|known| known == name) {
                let reason = "the value is not in Kafka's range (docs/reference/settings.md), so the default applies";
                self.others.unfollowed.insert(name.to_owned(), Accepted::NoEffect(reason));
                self.others.defaults.remove(name);
                return Ok(());
            }
            let value = setting.read(value).map_err(|message| {
                let reason = message.split_once(&format!("{name}: ")).map_or(&*message, |(_, reason)| reason);
                ConfigError::bad(name, value, &format!("valid: {reason}"))
            })?;
            self.others.defaults.insert(setting.name, setting.written(value.trim()));
            return Ok(());
        }
        if name == "empty_seed_starts_cluster" {
            let starts = boolean::parse(value).ok_or_else(|| ConfigError::bad(name, value, "true or false"))?;
            self.others.needs_seeds = !starts;
            return Ok(());
        }
        let for_all = of_listener(name).and_then(|(_, name)| names::meaning(BROKER_NAMES, name));
        let meaning = for_all.or_else(|| names::meaning(BROKER_NAMES, name)).ok_or_else(|| Self::unknown(name))?;
        // The value is left out of the error, because it may be a secret.
        let refused = |reason| ConfigError::bad(name, "…", &format!("left out: {reason}"));
        let refused = |reason: String| match names::nearest(name, Given::names()) {
            Some(near) => refused(format!("{reason}; did you mean {near}?")),
            None => refused(reason),
        };
        self.others.unfollowed.insert(name.to_owned(), meaning.accepts(value).map_err(refused)?);
        Ok(())
    }

    /// Returns the settings that cause a warning in development, and stop the start in production.
    pub(in crate::config) fn needed_in_production(&self) -> impl Iterator<Item = ConfigError> {
        self.others.unfollowed.iter().filter_map(|(name, accepted)| {
            match (names::meaning(BROKER_NAMES, name), accepted) {
                (Some(Meaning::NeedsInProduction(..)), Accepted::NoEffect(reason)) => {
                    Some(ConfigError::bad(name, "…", &format!("left out in production mode: {reason}")))
                }
                _ => None,
            }
        })
    }

    /// Returns whether a normalized name is that of a setting which Katomic follows.
    pub(crate) fn is_known(name: &str) -> bool {
        Self::names().any(|known| known == name) || Given::default().set(name, "")
    }

    /// Returns whether a value asks for the setting's default: it is `null`, and that does not mean unlimited.
    pub(crate) fn is_reset(name: &str, value: &str) -> bool {
        names::is_null(value) && whole_number(name, value).is_none()
    }

    /// Returns the error for a name that is in no table.
    pub(crate) fn unknown(name: &str) -> ConfigError {
        ConfigError::UnknownKey { key: name.to_owned() }
    }

    /// Returns what to add to that error: the name that was probably meant, if there is one.
    pub(crate) fn suggestion(name: &str) -> String {
        Self::meant_by(name).map_or_else(String::new, |near| format!("; did you mean {near}?"))
    }

    /// Returns the setting that a topic's setting or a mistyped name probably stands for.
    pub(crate) fn meant_by(name: &str) -> Option<&'static str> {
        let of_topic = topic_setting(name).and_then(|setting| match setting.name {
            "retention.ms" => Some("log.retention.ms"),
            "segment.ms" => Some("log.roll.ms"),
            _ => setting.broker_name,
        });
        let known = Self::names().chain(Given::names()).chain(names::all(BROKER_NAMES));
        of_topic.or_else(|| names::nearest(name, known))
    }

    /// Returns this node's defaults for the topic settings in [`inherited`], by the names of the topic settings. A
    /// value that only repeats the built-in default is left out, and so are those for tiered storage while it is off.
    pub(crate) fn defaults_for_topics(&self) -> BTreeMap<&'static str, String> {
        let mut defaults = self.given_defaults();
        defaults.retain(|name, _| self.store.is_tiering || !is_of_tiering(name));
        defaults
    }

    /// Returns those of [`group::broker_names`] that this node was given.
    pub(crate) fn given_for_groups(&self) -> impl Iterator<Item = (&'static str, String)> {
        group::broker_names().filter_map(|name| Some((name, self.others.defaults.get(name)?.clone())))
    }

    fn given_defaults(&self) -> BTreeMap<&'static str, String> {
        let given = &self.others.defaults;
        let roll_ms = || Some((given.get("log.roll.hours")?.parse::<i64>().ok()? * 3_600_000).to_string());
        let one = |(name, broker_name): (&'static str, &str)| {
            let value = given.get(broker_name).cloned().or_else(|| roll_ms().filter(|_| name == "segment.ms"))?;
            (topic_setting(name)?.default != Some(&value)).then_some((name, value))
        };
        inherited().filter_map(one).collect_tree()
    }

    /// Lowers `message.max.bytes` to the size of a request. Earlier releases started with more, so it is not refused.
    pub(in crate::config) fn limit_message_bytes(&mut self) {
        if self.message_max_bytes > BATCH_BYTES_MAX as i32 {
            self.message_max_bytes = BATCH_BYTES_MAX as i32;
            let reason = Accepted::NoEffect("it is lowered to 100 MiB, the size of a request");
            self.others.unfollowed.insert("message.max.bytes".to_owned(), reason);
        }
    }

    /// Logs the names that were given and change nothing, one line for each reason.
    pub(in crate::config) fn log_unfollowed(&self) {
        let mut by_reason: BTreeMap<(bool, &str), Vec<&str>> = BTreeMap::new();
        for (name, accepted) in &self.others.unfollowed {
            let key = match accepted {
                Accepted::Holds(reason) => (true, *reason),
                Accepted::NoEffect(reason) => (false, *reason),
            };
            by_reason.entry(key).or_default().push(name);
        }
        let is_unused = |(name, value): &(&str, String)| {
            !self.store.is_tiering && is_of_tiering(name) && !["false", "local", "unset"].contains(&value.as_str())
        };
        let defaults = self.given_defaults().into_iter().filter(is_unused);
        for name in defaults.filter_map(|(name, _)| topic_setting(name)?.broker_name) {
            by_reason.entry((false, "tiered storage is off")).or_default().push(name);
        }
        for name in self.store.without_meaning() {
            by_reason.entry((false, "they apply only to requests that are signed as for S3")).or_default().push(name);
        }
        if let Some(name) = self.store.unused_without_backup() {
            by_reason.entry((false, "the backup is off")).or_default().push(name);
        }
        for name in self.store.unused() {
            by_reason.entry((false, "tiered storage and the backup are off")).or_default().push(name);
        }
        for ((holds, reason), names) in by_reason {
            let settings = names.join(", ");
            match holds {
                true => tracing::info!(settings, reason, "these settings are accepted and need no action"),
                false => tracing::warn!(settings, reason, "these settings are not followed"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(name: &str, value: &str) -> Result<Settings, String> {
        let mut settings = Settings::for_mode(Mode::Dev);
        settings.set(name, value).map_err(|error| error.to_string()).map(|()| settings)
    }

    #[test]
    fn broker_settings_accept_aliases_units_and_any_letter_case() {
        for (name, value, own, stored) in [
            ("Transaction.Max.Timeout.MS ", " 1h", "transaction.max.timeout.ms", "3600000"),
            ("redpanda.delete_retention_ms", "-1", "log.retention.ms", "-1"),
            ("retention_bytes", "null", "log.retention.bytes", "-1"),
            ("log.retention.bytes", "10GB", "log.retention.bytes", "10000000000"),
            ("auto_create_topics_enabled", "False", "auto.create.topics.enable", "false"),
            ("default_topic_partitions", "null", "num.partitions", "1"),
            ("log_cleanup_policy", "Compact, delete", "log.cleanup.policy", "compact,delete"),
            ("tombstone_retention_ms", "null", "log.cleaner.delete.retention.ms", "9223372036854775807"),
            ("katomic.txn.staging", " Replicated", "katomic.txn.staging", "replicated"),
        ] {
            assert_eq!(set(name, value).expect(name).get(own).as_deref(), Some(stored), "{name}");
        }
    }

    #[test]
    fn a_refused_broker_setting_gets_a_reason_and_a_mistyped_name_a_suggestion() {
        for (name, value, expected) in [
            ("num.partition", "1", "num.partition: no such setting; did you mean num.partitions?"),
            ("retention.ms", "1", "did you mean log.retention.ms?"),
            ("log.cleaner.enable", "false", "compacted topics are always compacted"),
            ("log.cleanup.policy", "burn", "must be one of: compact, delete"),
            ("ssl.keystore.pasword", "hunter2", "did you mean ssl.keystore.password?"),
        ] {
            let error = set(name, value).expect_err(name);
            assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn a_broker_setting_for_groups_that_is_not_followed_gets_a_warning_and_never_stops_the_start() {
        for (name, value, warns) in [
            ("group.share.delivery.count.limit", "3", false),
            ("group.share.delivery.count.limit", "100", true),
            ("group.share.delivery.cuont.limit", "3", true),
            ("group.share.session.timeout.ms", "1", false),
            ("group.consumer.min.session.timeout.ms", "soon", true),
            ("group.share.enable", "true", false),
            ("share.auto.offset.reset", "earliest", true),
            ("share.coordinator.state.topic.min.isr", "1", false),
            ("errors.deadletterqueue.auto.create.topics.enable", "true", true),
        ] {
            let settings = set(name, value).expect(name);
            assert_eq!(settings.check(), Ok(()));
            assert_eq!(matches!(settings.others.unfollowed.get(name), Some(Accepted::NoEffect(_))), warns, "{name}");
            assert_eq!(crate::config::cluster::read(name, value, 2).is_err(), warns, "{name} at run time");
        }
    }

    #[test]
    fn a_tiny_network_limit_is_refused_but_only_skipped_under_redpandas_name() {
        let alias = "kafka_throughput_limit_node_out_bps";
        let most = i64::MAX.to_string();
        for (value, stored) in [("null", "-1"), ("-1", "-1"), ("16KiB", "16384"), (most.as_str(), most.as_str())] {
            for name in [alias, NETWORK_OUT] {
                assert_eq!(set(name, value).unwrap().get(NETWORK_OUT).as_deref(), Some(stored));
            }
        }
        for value in ["0", "1", "16383", "-2", "fast", ""] {
            assert!(set(NETWORK_OUT, value).unwrap_err().contains("-1 for no limit, or at least 16384"), "{value}");
            let skipped = set(alias, value).unwrap();
            assert_eq!(skipped.get(NETWORK_OUT).as_deref(), Some("-1"));
            assert!(matches!(skipped.others.unfollowed[alias], Accepted::NoEffect(_)));
        }
    }

    #[test]
    fn the_settings_for_reads_are_reloaded_and_need_level_4_for_the_cluster() {
        for (name, value, stored) in [(NETWORK_OUT, "1MB", "1000000"), ("katomic.reads.spread", "False", "false")] {
            let old = Settings::for_mode(Mode::Dev);
            let reloaded = old.reloaded(&set(name, value).unwrap());
            assert_eq!(old.changes(&reloaded), [(name, Some(stored.to_owned()))].into());
            assert_eq!(crate::config::cluster::read(name, value, 4).as_deref(), Ok(stored));
            assert!(crate::config::cluster::read(name, value, 3).unwrap_err().contains("needs feature level 4"));
        }
    }

    #[test]
    fn log_segment_ms_overrides_log_roll_hours() {
        let mut settings = set("log.roll.hours", "2").unwrap();
        assert_eq!(settings.defaults_for_topics(), [("segment.ms", "7200000".to_owned())].into());
        settings.set("log_segment_ms", "7d").unwrap();
        assert!(settings.defaults_for_topics().is_empty(), "it is the built-in default");
    }
}
