//! Validates changes of the cluster-wide settings, for AlterConfigs and for `/v1/cluster_config`.
//!
//! The replicated state holds them under Katomic's names. They override the settings that a node was started with.

use std::fmt;
use std::sync::Arc;

use serde_json::{Map, Value};

use super::leader_preference::{self, LeaderPreference};
use super::settings::Settings;
use super::{ConfigError, Mode};
use crate::types::settings::names::{self, Accepted, BROKER_NAMES};
use crate::types::settings::{
    BATCH_BYTES_MAX, DEFAULT_TXN_ORDER, SETTING_BYTES_MAX, broker_setting, group, inherited, whole_number,
};

/// The cluster-wide settings that nodes of the first release follow too.
const OF_FIRST_RELEASE: [&str; 5] =
    ["log.retention.bytes", "log.retention.hours", "log.retention.minutes", "log.retention.ms", "message.max.bytes"];

/// Those that need feature level 1 or more, besides the defaults of topic settings. `api` and `leader` look them up.
const LATER: [&str; 29] = [
    "auto.create.topics.enable",
    "num.partitions",
    "delete.topic.enable",
    "katomic.delete.topic.protected",
    "transaction.max.timeout.ms",
    "transactional.id.expiration.ms",
    "producer.id.expiration.ms",
    "offsets.retention.minutes",
    "offset.metadata.max.bytes",
    "group.min.session.timeout.ms",
    "group.max.session.timeout.ms",
    "group.initial.rebalance.delay.ms",
    "group.max.size",
    "group.consumer.session.timeout.ms",
    "group.consumer.heartbeat.interval.ms",
    "group.consumer.max.size",
    "katomic.retention.paused",
    "katomic.atomic.receipt.ms",
    "katomic.registry.authorization",
    "katomic.registry.topic.protected",
    DEFAULT_TXN_ORDER,
    "katomic.page.records",
    "katomic.txn.logged.id.prefixes",
    "katomic.producer.state.bytes.max",
    "katomic.txn.ids.max",
    "katomic.network.out.bytes.per.second",
    "katomic.reads.spread",
    "katomic.leader.handover.enable",
    "default_leaders_preference",
];

/// Redpanda's properties that describe one node and are no setting here.
const OF_ONE_NODE: [&str; 6] =
    ["config_file", "crash_loop_limit", "developer_mode", "empty_seed_starts_cluster", "node_uuid", "rpk_path"];

/// Redpanda's properties as a node got them at its start. Some are secrets, so `Debug` shows only the names.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct StartProperties(pub Arc<Map<String, Value>>);

impl fmt::Debug for StartProperties {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

impl StartProperties {
    /// Returns the cluster's properties whose values may be shown, and hold or are settings.
    pub fn shown(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value)).filter(|(name, value)| {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            let holds = names::meaning(BROKER_NAMES, name).is_some_and(|meaning| match meaning {
                names::Meaning::Alias(own) => !Settings::is_secret(own),
                _ => matches!(meaning.accepts(&text), Ok(Accepted::Holds(_))),
            });
            holds && !self.has_secret(name) && !OF_ONE_NODE.contains(name)
        })
    }

    /// Returns whether the node got a property that is a secret or may contain one, as a section or a URL may.
    pub fn has_secret(&self, name: &str) -> bool {
        let may_contain = |value: &Value| {
            value.is_object() || value.as_str().is_some_and(|text| text.contains("://") && text.contains(['@', '?']))
        };
        self.0.get(name).filter(|value| !value.is_null()).is_some_and(|value| {
            is_secret(name)
                || ["key", "token", "jaas.config"].iter().any(|end| name.ends_with(end))
                || value.as_array().into_iter().flatten().chain([value]).any(may_contain)
        })
    }
}

fn is_secret(name: &str) -> bool {
    ["secret", "password", "passphrase", "license"].iter().any(|word| name.contains(word))
}

/// Returns whether a setting, under Katomic's name, already has this value in any spelling. A secret never has.
pub(crate) fn has_value(settings: &Settings, name: &str, value: &str) -> bool {
    let mut changed = settings.clone();
    let now = value_in(settings, name);
    let is_valid = Settings::reason_to_skip(name, value).is_none() && changed.set(name, value).is_ok();
    now.is_some() && is_valid && value_in(&changed, name) == now
}

/// Returns the value of a setting. Of the security settings, only the limits on connections are shown.
pub(crate) fn value_in(settings: &Settings, name: &str) -> Option<String> {
    let limit = settings.security.shown().find(|(own, _)| *own == name && name.starts_with("max.connection"));
    limit.map(|(_, value)| value.to_owned()).or_else(|| settings.get(name))
}

/// Returns the settings that can be changed for the whole cluster while it runs.
pub(crate) fn changeable() -> impl Iterator<Item = &'static str> {
    let of_topics = inherited().map(|(_, broker_name)| broker_name);
    OF_FIRST_RELEASE.into_iter().chain(LATER).chain(of_topics).chain(group::broker_names())
}

/// Returns the names of all of Kafka's broker settings, and of all of Redpanda's properties.
pub(crate) fn known_names() -> impl Iterator<Item = &'static str> {
    include_str!("known_names.txt").lines().filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace)
}

/// Validates the new value of a setting under Katomic's name, and returns the value to store.
///
/// A name whose promise already holds is stored too, so that it can be read back. `level` is the cluster's
/// feature level.
///
/// # Errors
/// A message for the client.
pub(crate) fn read(name: &str, value: &str, level: u16) -> Result<String, String> {
    let refused = |reason: &str| format!("Cannot update these configs dynamically: [{name}]: {reason}");
    if name.len().max(value.len()) > SETTING_BYTES_MAX {
        return Err(format!("A name and a value may have {SETTING_BYTES_MAX} bytes each."));
    }
    if let Some(setting) = broker_setting(name).filter(|_| changeable().any(|known| known == name)) {
        if name == "message.max.bytes" && whole_number(name, value) > Some(BATCH_BYTES_MAX as i64) {
            return Err(refused("a batch may have 100 MiB, the size of a request"));
        }
        // Those for groups need no level, because nothing depends on them before every node follows them.
        if OF_FIRST_RELEASE.contains(&name) || group::broker_names().any(|known| known == name) {
            return setting.read(value);
        }
        // Earlier releases store it too, so it needs no level. Only a node's start skips an invalid value.
        if name == "default_leaders_preference" {
            let invalid = || ConfigError::bad(name, value, leader_preference::EXPECTED).to_string();
            return LeaderPreference::parse(value).map(|preference| preference.to_string()).ok_or_else(invalid);
        }
        let mut settings = Settings::for_mode(Mode::Production);
        settings.set(name, value).map_err(|error| error.to_string())?;
        let needed = match name {
            "katomic.leader.handover.enable" => 5,
            "katomic.txn.logged.id.prefixes" | "katomic.network.out.bytes.per.second" | "katomic.reads.spread" => 4,
            "katomic.page.records" => 3,
            DEFAULT_TXN_ORDER => 2,
            _ => 1,
        };
        let value = settings.get(name).filter(|_| level >= needed);
        return value.ok_or_else(|| refused(&format!("it needs feature level {needed}: upgrade every node")));
    }
    if Settings::is_known(name) {
        return Err(refused("it is given to each node when it starts"));
    }
    match names::meaning(BROKER_NAMES, name) {
        // Even `false` would be wrong if the node has it turned on.
        Some(names::Meaning::Security) => Err(refused(names::SECURITY)),
        Some(_) if is_secret(name) => Err(refused("Katomic has no use for this secret, and does not store it")),
        Some(meaning) => match meaning.accepts(value).map_err(|reason| refused(&reason))? {
            Accepted::Holds(_) => Ok(value.trim().to_owned()),
            Accepted::NoEffect(reason) => Err(refused(reason)),
        },
        None => Err(refused(&Settings::unknown(name).to_string())),
    }
}

/// Returns `node` with the given settings applied in order. Skips those that are not settings of a node.
pub(crate) fn overridden<'a>(mut node: Settings, by: impl IntoIterator<Item = (&'a str, &'a str)>) -> Settings {
    for (name, value) in by {
        // A value that a node would refuse has been accepted for retention only, where it means unlimited.
        if node.set(name, value).is_err() && name.starts_with("log.retention.") {
            drop(node.set(name, "-1"));
        }
    }
    node
}

/// Checks that the settings of a node and the cluster's, in that order, are consistent with each other.
///
/// # Errors
/// The first conflict.
pub(crate) fn check_together<'a>(all: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<(), ConfigError> {
    overridden(Settings::for_mode(Mode::Production), all).check_ranges()
}
