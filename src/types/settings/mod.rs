//! Names, types and defaults of topic and broker settings, as in Kafka's `TopicConfig` and `ServerConfigs`.
//!
//! [`TOPIC_SETTINGS`] and [`BROKER_SETTINGS`] define what CreateTopics accepts and DescribeConfigs shows. Values are
//! stored as text, and [`TopicSettings::from_configs`] parses those that the broker uses. `names` has the other
//! names that Kafka and Redpanda know, and `group` the settings of one group.

mod broker_table;
pub(crate) mod declared;
pub(crate) mod group;
pub(crate) mod names;
mod reading;
mod topic_table;
mod units;

pub use broker_table::BROKER_SETTINGS;
pub(crate) use reading::{read_topic_config, topic_config_name, whole_number};
pub use topic_table::TOPIC_SETTINGS;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// Size limit of a setting's value, and of a name that is accepted by prefix. Every node keeps both in memory, and a
/// topic may have 256 settings. Tools set at most a few hundred bytes. More is refused with INVALID_CONFIG.
pub const SETTING_BYTES_MAX: usize = 1 << 10;

/// Size limit of a replica list, in which `kafka-reassign-partitions.sh --throttle` names every replica that it moves.
/// It is the longest protocol string, so DescribeConfigs can still return it. More is refused with INVALID_CONFIG.
pub const REPLICAS_BYTES_MAX: usize = i16::MAX as usize;

/// The greatest `max.message.bytes`, which is the size limit of a request.
pub(crate) const BATCH_BYTES_MAX: usize = 100 << 20;

/// The greatest batch at feature level 0. Nodes of the first release can neither receive nor store a larger one.
pub(crate) const FIRST_RELEASE_BATCH_BYTES_MAX: usize = 16 << 20;

/// The topic setting that chooses between commit order and send order.
pub(crate) const TXN_ORDER: &str = "katomic.txn.order";
/// The broker setting with its default.
pub(crate) const DEFAULT_TXN_ORDER: &str = "katomic.default.txn.order";
/// Their values. The first is the default.
pub(crate) const TXN_ORDERS: &[&str] = &["commit", "send"];

/// The cluster's defaults for topic settings, by the names of the topic settings. `None` if there are none.
pub type TopicDefaults = Option<Arc<BTreeMap<String, String>>>;

/// The type of a setting's value (Kafka's `ConfigDef.Type`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingType {
    /// `true` or `false`.
    Boolean,
    /// Text.
    String,
    /// A 32-bit integer.
    Int,
    /// A 64-bit integer.
    Long,
    /// A floating-point number.
    Double,
    /// Comma-separated strings.
    List,
}

/// Which values a setting may have, besides being of its type.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Valid {
    /// Any value.
    Any,
    /// This minimum or more.
    AtLeast(i64),
    /// An inclusive range.
    Between(i64, i64),
    /// A fraction from 0 to 1.
    Ratio,
    /// One of these (for a list: each of its members).
    OneOf(&'static [&'static str]),
    /// Replicas as partition:broker, or `*` for all (Kafka's `ThrottledReplicaListValidator`).
    Replicas,
}

/// One setting.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Setting {
    /// Its name.
    pub name: &'static str,
    /// The type of its value.
    pub kind: SettingType,
    /// Its default value. `None` is Kafka's null.
    pub default: Option<&'static str>,
    /// Which values it may have.
    pub valid: Valid,
    /// A topic setting's default comes from this broker setting.
    pub broker_name: Option<&'static str>,
    /// Its description, for DescribeConfigs and the settings reference.
    pub documentation: &'static str,
}

impl Setting {
    /// Validates a value for this setting.
    ///
    /// # Errors
    /// A message worded like that of Kafka's `ConfigDef`.
    pub fn check(&self, value: &str) -> Result<(), String> {
        let most = if self.valid == Valid::Replicas { REPLICAS_BYTES_MAX } else { SETTING_BYTES_MAX };
        check_bytes(self.name, value, most)?;
        let wrong = |what: String| format!("Invalid value {value} for configuration {}: {what}", self.name);
        let value = value.trim();
        match self.kind {
            SettingType::Boolean if !value.eq_ignore_ascii_case("true") && !value.eq_ignore_ascii_case("false") => {
                Err(wrong("Expected value to be either true or false".into()))
            }
            SettingType::Boolean => self.check_member(&value.to_ascii_lowercase()).map_err(wrong),
            SettingType::Int => self.check_number(value.parse::<i32>().map(i64::from).ok(), "INT").map_err(wrong),
            SettingType::Long => self.check_number(value.parse::<i64>().ok(), "LONG").map_err(wrong),
            SettingType::Double => match value.parse::<f64>() {
                Err(_) => Err(wrong("Not a number of type DOUBLE".into())),
                Ok(number) if self.valid == Valid::Ratio && number > 1.0 => {
                    Err(wrong("Value must be no more than 1".into()))
                }
                Ok(number) if self.valid == Valid::Ratio && !(0.0..=1.0).contains(&number) => {
                    Err(wrong("Value must be at least 0".into()))
                }
                Ok(_) => Ok(()),
            },
            SettingType::List if self.valid == Valid::Replicas && !names_replicas(value) => Err(format!(
                "Invalid value [{value}] for configuration {name}: {name} must be the literal '*' or a list of replicas in the \
                 following format: [partitionId]:[brokerId],[partitionId]:[brokerId],...",
                name = self.name
            )),
            SettingType::String => self.check_member(value).map_err(wrong),
            SettingType::List => members(value).try_for_each(|member| self.check_member(member)).map_err(wrong),
        }
    }

    fn check_number(&self, number: Option<i64>, kind: &str) -> Result<(), String> {
        let Some(number) = number else { return Err(format!("Not a number of type {kind}")) };
        match self.valid {
            Valid::AtLeast(least) if number < least => Err(format!("Value must be at least {least}")),
            Valid::Between(least, _) if number < least => Err(format!("Value must be at least {least}")),
            Valid::Between(_, most) if number > most => Err(format!("Value must be no more than {most}")),
            Valid::Any | Valid::AtLeast(_) | Valid::Between(..) | Valid::Ratio | Valid::OneOf(_) | Valid::Replicas => {
                Ok(())
            }
        }
    }

    /// Returns the value in the normalized form that DescribeConfigs shows (Kafka's `ConfigDef.convertToString`).
    pub fn written(&self, value: &str) -> String {
        let trimmed = value.trim();
        match self.kind {
            SettingType::Boolean => trimmed.to_ascii_lowercase(),
            SettingType::Int | SettingType::Long => {
                trimmed.parse::<i64>().map_or_else(|_| value.to_owned(), |number| number.to_string())
            }
            SettingType::List => {
                let mut once: Vec<&str> = Vec::new();
                members(trimmed).for_each(|member| {
                    if !once.contains(&member) {
                        once.push(member)
                    }
                });
                once.join(",")
            }
            SettingType::Double | SettingType::String => value.to_owned(),
        }
    }

    fn check_member(&self, member: &str) -> Result<(), String> {
        match self.valid {
            Valid::OneOf(known) if !known.contains(&member) => {
                Err(format!("String must be one of: {}", known.join(", ")))
            }
            Valid::Any | Valid::AtLeast(_) | Valid::Between(..) | Valid::Ratio | Valid::OneOf(_) | Valid::Replicas => {
                Ok(())
            }
        }
    }
}

fn check_bytes(name: &str, value: &str, most: usize) -> Result<(), String> {
    if value.len() <= most {
        return Ok(());
    }
    Err(format!("Invalid value for configuration {name}: it has {} bytes, and may have {most}", value.len()))
}

/// Parses a boolean, ignoring case and surrounding white space. Returns `None` for any other text, which the caller
/// must refuse.
pub(crate) fn boolean(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "t" | "yes" | "y" | "on" | "1" => Some(true),
        "false" | "f" | "no" | "n" | "off" | "0" => Some(false),
        _ => None,
    }
}

fn names_replicas(list: &str) -> bool {
    let number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let replica =
        |member: &str| member.split_once(':').is_some_and(|(partition, broker)| number(partition) && number(broker));
    list.trim() == "*" || members(list).all(replica)
}

fn members(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|member| !member.is_empty())
}

/// The topic settings that the broker acts on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicSettings {
    /// `segment.bytes`.
    pub segment_bytes: u64,
    /// `max.message.bytes`: the maximum batch size, including its header.
    pub max_message_bytes: u32,
    /// `message.timestamp.type` is LogAppendTime.
    pub log_append_time: bool,
    /// `message.timestamp.before.max.ms`: how far a record's time may lie behind the broker's.
    ///
    /// Not stored in checkpoints, because that would change their format. It is parsed again when one is loaded.
    #[serde(skip)]
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`: how far it may lie ahead. Not in checkpoints either.
    #[serde(skip)]
    pub timestamp_after_max_ms: i64,
    /// `retention.ms`, −1 = for ever.
    pub retention_ms: i64,
    /// `retention.bytes`, −1 = unlimited.
    pub retention_bytes: i64,
    /// `cleanup.policy` contains `compact`.
    pub compact: bool,
    /// `cleanup.policy` contains `delete`.
    pub delete: bool,
    /// `segment.ms`, or `max.compaction.lag.ms` if that is less and the topic is compacted.
    pub segment_ms: i64,
    /// `segment.index.bytes`.
    pub segment_index_bytes: u32,
    /// `katomic.dedupe.header`: records with an equal value of this header are stored once.
    pub dedupe_header: Option<Arc<str>>,
    /// `katomic.dedupe.window.ms`: for how long a value is remembered.
    pub dedupe_window_ms: i64,
    /// `min.insync.replicas`. Not in checkpoints.
    #[serde(skip)]
    pub min_insync_replicas: u32,
    /// The cluster's defaults that these settings were derived with. Not in checkpoints.
    #[serde(skip)]
    pub defaults: TopicDefaults,
}

impl Default for TopicSettings {
    fn default() -> Self {
        Self {
            segment_bytes: 128 << 20,
            max_message_bytes: 1_048_588,
            log_append_time: false,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
            retention_ms: 7 * 24 * 3_600_000,
            retention_bytes: -1,
            compact: false,
            delete: true,
            segment_ms: 7 * 24 * 3_600_000,
            segment_index_bytes: 10 << 20,
            dedupe_header: None,
            dedupe_window_ms: 600_000,
            min_insync_replicas: 1,
            defaults: None,
        }
    }
}

impl TopicSettings {
    /// Parses the effective settings from `configs`, which [`check_topic_config`] has validated.
    ///
    /// This runs during apply, so it cannot fail. A value that does not parse, say from a later build, is ignored.
    pub fn from_configs<'a>(configs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let mut settings = Self::default();
        let (mut compaction_lag_max_ms, mut seen) = (i64::MAX, Vec::new());
        for (name, value) in configs {
            seen.push(name);
            let value = value.trim();
            match name {
                "segment.bytes" => set(&mut settings.segment_bytes, value),
                "max.message.bytes" => set(&mut settings.max_message_bytes, value),
                "retention.ms" => set(&mut settings.retention_ms, value),
                "retention.bytes" => set(&mut settings.retention_bytes, value),
                "segment.ms" => set(&mut settings.segment_ms, value),
                "segment.index.bytes" => set(&mut settings.segment_index_bytes, value),
                "katomic.dedupe.header" => {
                    settings.dedupe_header = Some(value).filter(|name| !name.is_empty()).map(Arc::from)
                }
                "katomic.dedupe.window.ms" => set(&mut settings.dedupe_window_ms, value),
                "max.compaction.lag.ms" => set(&mut compaction_lag_max_ms, value),
                "message.timestamp.before.max.ms" => set(&mut settings.timestamp_before_max_ms, value),
                "message.timestamp.after.max.ms" => set(&mut settings.timestamp_after_max_ms, value),
                // Kafka 3's name for both. The specific names take precedence.
                "message.timestamp.difference.max.ms" => {
                    for (name, field) in [
                        ("message.timestamp.before.max.ms", &mut settings.timestamp_before_max_ms),
                        ("message.timestamp.after.max.ms", &mut settings.timestamp_after_max_ms),
                    ] {
                        if !seen.contains(&name) {
                            set(field, value);
                        }
                    }
                }
                "min.insync.replicas" => set(&mut settings.min_insync_replicas, value),
                "message.timestamp.type" => settings.log_append_time = value == "LogAppendTime",
                "cleanup.policy" => {
                    settings.compact = members(value).any(|policy| policy == "compact");
                    settings.delete = members(value).any(|policy| policy == "delete");
                }
                _ => {}
            }
        }
        if settings.compact && compaction_lag_max_ms > 0 {
            // The active segment is never compacted, so it must roll in time (Kafka's `LogConfig.maxSegmentMs`).
            settings.segment_ms = settings.segment_ms.min(compaction_lag_max_ms);
        }
        settings
    }
}

fn set<T: std::str::FromStr>(field: &mut T, value: &str) {
    if let Ok(parsed) = value.parse() {
        *field = parsed;
    }
}

/// Returns the topic setting with this name.
pub fn topic_setting(name: &str) -> Option<&'static Setting> {
    TOPIC_SETTINGS.iter().find(|setting| setting.name == name)
}

/// Returns the broker setting with this name.
pub fn broker_setting(name: &str) -> Option<&'static Setting> {
    BROKER_SETTINGS.iter().find(|setting| setting.name == name)
}

/// Returns the topic settings that the replicated state takes defaults for, each with its broker setting.
///
/// Only the leader reads the retention limits, `max.message.bytes` and `katomic.txn.order`, so their defaults are
/// looked up where they are used. That also works at feature level 0.
pub(crate) fn inherited() -> impl Iterator<Item = (&'static str, &'static str)> {
    const NAMES: &str = "cleanup.policy compression. delete.retention.ms local.retention. max.compaction. \
                         message.timestamp. min. redpanda.remote.write redpanda.storage.mode segment.bytes \
                         segment.index.bytes segment.ms";
    static FOUND: std::sync::LazyLock<Vec<&Setting>> = std::sync::LazyLock::new(|| {
        TOPIC_SETTINGS.iter().filter(|of| NAMES.split(' ').any(|start| of.name.starts_with(start))).collect()
    });
    FOUND.iter().map(|of| (of.name, of.broker_name.unwrap_or("log.roll.ms")))
}

/// Validates one topic setting.
///
/// # Errors
/// A message for the client, if the name is unknown, the value has the wrong type or range, or either is too long.
pub fn check_topic_config(name: &str, value: &str) -> Result<(), String> {
    match topic_setting(name) {
        Some(setting) => setting.check(value),
        None => read_topic_config(name, value).map(drop),
    }
}

/// Checks that a topic's settings, each valid on its own, are consistent with each other.
///
/// # Errors
/// A message worded like that of Kafka's `LogConfig.validateValues`.
pub fn check_together<'a>(configs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<(), String> {
    let (mut min_lag_ms, mut max_lag_ms) = (0, i64::MAX);
    let (mut has_send_order, mut is_deduplicated) = (false, false);
    for (name, value) in configs {
        match name {
            "min.compaction.lag.ms" => set(&mut min_lag_ms, value.trim()),
            "max.compaction.lag.ms" => set(&mut max_lag_ms, value.trim()),
            TXN_ORDER => has_send_order = value.trim() == "send",
            "katomic.dedupe.header" => is_deduplicated = !value.trim().is_empty(),
            _ => {}
        }
    }
    if has_send_order && is_deduplicated {
        return Err(format!("A topic with katomic.dedupe.header has commit order, so {TXN_ORDER} cannot be send."));
    }
    if min_lag_ms <= max_lag_ms {
        return Ok(());
    }
    Err(format!(
        "conflict topic config setting min.compaction.lag.ms ({min_lag_ms}) > max.compaction.lag.ms ({max_lag_ms})"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_and_broker_setting_tables_are_sorted_and_have_valid_defaults() {
        for table in [TOPIC_SETTINGS, BROKER_SETTINGS] {
            assert!(table.windows(2).all(|pair| pair[0].name < pair[1].name), "sorted, no name twice");
            for setting in table {
                let checked = setting.default.map_or(Ok(()), |value| setting.check(value));
                assert_eq!(checked, Ok(()), "{}", setting.name);
                assert!(!setting.documentation.is_empty(), "{}", setting.name);
            }
        }
    }

    #[test]
    fn topic_defaults_come_from_broker_settings_that_exist() {
        for topic in TOPIC_SETTINGS {
            let Some(name) = topic.broker_name else { continue };
            let broker = broker_setting(name).unwrap_or_else(|| panic!("{} names {name}", topic.name));
            assert_eq!((broker.kind, broker.default), (topic.kind, topic.default), "{}", topic.name);
        }
    }

    #[test]
    fn described_topic_defaults_equal_the_defaults_in_effect() {
        let defaults = TOPIC_SETTINGS.iter().filter_map(|setting| Some((setting.name, setting.default?)));
        assert_eq!(TopicSettings::from_configs(defaults), TopicSettings::default());
    }

    #[test]
    fn timestamp_difference_max_ms_is_the_default_for_the_before_and_after_limits() {
        let limits = |configs: &[(&str, &str)]| {
            let settings = TopicSettings::from_configs(configs.iter().copied());
            (settings.timestamp_before_max_ms, settings.timestamp_after_max_ms)
        };
        let (both, after) = (("message.timestamp.difference.max.ms", "5"), ("message.timestamp.after.max.ms", "6"));
        assert_eq!([limits(&[both]), limits(&[after, both]), limits(&[both, after])], [(5, 5), (5, 6), (5, 6)]);
    }

    #[test]
    fn topic_settings_are_parsed_from_config_strings() {
        let configs = [
            ("segment.bytes", "1048576"),
            ("cleanup.policy", "compact, delete"),
            ("message.timestamp.type", "LogAppendTime"),
            ("message.timestamp.before.max.ms", "5"),
            ("message.timestamp.after.max.ms", " 6 "),
            ("retention.ms", "-1"),
            ("redpanda.remote.read", "true"),
        ];
        let settings = TopicSettings::from_configs(configs);
        assert_eq!(settings.segment_bytes, 1 << 20);
        assert_eq!((settings.timestamp_before_max_ms, settings.timestamp_after_max_ms), (5, 6));
        assert!(settings.compact && settings.delete && settings.log_append_time);
        assert_eq!(settings.retention_ms, -1);
    }

    #[test]
    fn topic_settings_serialize_as_in_checkpoint_format_4() {
        type Held = (u64, u32, bool, i64, i64, bool, bool, i64, u32, Option<String>, i64);
        let bytes = postcard::to_vec(&TopicSettings::default()).expect("it can be encoded into memory");
        let (_, rest) = postcard::take_from_bytes::<Held>(&bytes).expect("it is what format 4 has");
        assert!(rest.is_empty(), "{rest:?}");
    }

    #[test]
    fn invalid_topic_configs_are_refused_with_kafkas_messages() {
        let refused = |name, value| check_topic_config(name, value).expect_err("it is refused");
        assert_eq!(refused("x", "1"), "Unknown topic config name: x");
        assert_eq!(
            refused("retention.ms", "soon"),
            "Invalid value soon for configuration retention.ms: Not a number of type LONG"
        );
        assert_eq!(
            refused("retention.ms", "-2"),
            "Invalid value -2 for configuration retention.ms: Value must be at least -1"
        );
        assert!(refused("cleanup.policy", "delete,burn").contains("must be one of"));
        assert!(refused("max.message.bytes", "2147483648").contains("INT"));
        assert!(refused("min.cleanable.dirty.ratio", "1.5").contains("no more than 1"));
        assert!(refused("min.cleanable.dirty.ratio", "NaN").contains("at least 0"));
        assert!(refused("preallocate", "yes").contains("true or false"));
        assert!(refused("redpanda.storage.mode", "cloud").contains("one of: unset, local, tiered"));
        assert!(refused("redpanda.remote.write", "maybe").contains("true or false"));
        assert!(refused("compression.lz4.level", "18").contains("no more than 17"));
    }

    #[test]
    fn throttled_replicas_must_be_partition_broker_pairs_or_a_wildcard() {
        for name in ["follower.replication.throttled.replicas", "leader.replication.throttled.replicas"] {
            for right in ["", "*", "0:1", "0:1, 12:3"] {
                assert_eq!(check_topic_config(name, right), Ok(()), "{right}");
            }
            for wrong in ["x", "0", "0:", ":1", "0:1,*", "-1:2", "0:1:2"] {
                let refused = check_topic_config(name, wrong).expect_err("it is refused");
                assert!(
                    refused.starts_with(&format!("Invalid value [{wrong}] for configuration {name}: ")),
                    "{refused}"
                );
            }
        }
    }

    #[test]
    fn min_compaction_lag_above_max_compaction_lag_is_refused() {
        let (min, max) = (("min.compaction.lag.ms", " 10 "), ("max.compaction.lag.ms", "5"));
        let conflict = "conflict topic config setting min.compaction.lag.ms (10) > max.compaction.lag.ms (5)";
        assert_eq!(check_together([min, max]), Err(conflict.to_owned()));
        assert_eq!([check_together([min]), check_together([max])], [Ok(()), Ok(())]);
        assert_eq!(check_together([min, ("max.compaction.lag.ms", "10")]), Ok(()));
    }

    #[test]
    fn topic_config_values_are_described_in_normalized_form() {
        let written = |name, value| topic_setting(name).expect("a known setting").written(value);
        assert_eq!(written("retention.ms", " +6000 "), "6000");
        assert_eq!(written("preallocate", "TRUE"), "true");
        assert_eq!(written("cleanup.policy", "compact, delete,compact"), "compact,delete");
        assert_eq!(written("min.cleanable.dirty.ratio", "0.50"), "0.50");
        assert_eq!(written("katomic.dedupe.header", "Id "), "Id ");
    }

    #[test]
    fn redpanda_topic_configs_without_an_effect_are_accepted() {
        for name in ["redpanda.remote.read", "initial.retention.local.target.ms", "write.caching"] {
            assert_eq!(check_topic_config(name, "anything"), Ok(()));
        }
    }

    #[test]
    fn overlong_topic_config_names_and_values_are_refused() {
        let most = "1".repeat(SETTING_BYTES_MAX);
        let (more, spaced) = (format!("{most}1"), format!("{}1", " ".repeat(SETTING_BYTES_MAX)));
        assert_eq!(check_topic_config("redpanda.x", &most), Ok(()));
        let name = format!("redpanda.{most}");
        let header = "katomic.dedupe.header";
        for (name, value) in [("redpanda.x", &*more), (&*name, "1"), (header, &*more), ("retention.ms", &*spaced)] {
            let refused = check_topic_config(name, value).expect_err("it is refused");
            assert!(refused.ends_with("and may have 1024"), "{refused}");
        }
    }

    #[test]
    fn a_throttled_replicas_list_may_be_as_long_as_a_kafka_string() {
        let of = |partition: i32| (1..=3).map(move |broker| format!("{partition}:{broker}"));
        let replicas = (0..1_500).flat_map(of).collect::<Vec<_>>().join(",");
        let check = |value: &str| check_topic_config("leader.replication.throttled.replicas", value);
        assert!(replicas.len() > 16 << 10, "{}", replicas.len());
        assert_eq!(check(&replicas), Ok(()));
        assert!(check(&format!("{replicas},{replicas}")).is_err());
    }
}
