//! What a topic's settings say about tiered storage, under Kafka's and Redpanda's names.
//!
//! A topic's own setting overrides a default of the cluster, and Kafka's name overrides Redpanda's. The result depends
//! only on replicated state, so it is the same on every node, whether or not that node has tiered storage turned on.
//! A value that does not parse is ignored: the first release stored any text under Redpanda's names.

use std::collections::BTreeMap;

use super::Machine;
use super::topics::{Topic, settings_of};
use crate::types::TopicId;
use crate::types::settings::{boolean, whole_number};

/// The local retention time of a topic that Redpanda's names make tiered, as in Redpanda.
const REDPANDA_LOCAL_MS: i64 = 24 * 3_600_000;

/// The value of `local.retention.ms` and `local.retention.bytes` that sets no limit of its own.
const AS_RETENTION: i64 = -2;

/// A topic's settings for tiered storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tiering {
    /// The topic is tiered. A compacted topic never is.
    pub is_on: bool,
    /// `remote.log.copy.disable`
    pub is_copy_disabled: bool,
    /// `remote.log.delete.on.disable`, if the topic's own setting turns tiering off. A new default deletes nothing.
    pub deletes_on_disable: bool,
    /// The age above which an archived segment leaves the local disk. −1 is no limit.
    pub local_ms: i64,
    /// The local bytes of a partition above which its oldest archived segments leave the disk. −1 is no limit.
    pub local_bytes: i64,
}

impl Tiering {
    /// Returns whether further segments may leave the nodes' disks.
    pub fn evicts(&self) -> bool {
        self.is_on && !self.is_copy_disabled
    }
}

impl Topic {
    /// Returns the effective settings for tiered storage.
    pub(crate) fn tiering(&self) -> Tiering {
        let by_default = || {
            let write = || boolean(self.config("redpanda.remote.write")?);
            self.config("redpanda.storage.mode").and_then(is_tiered_mode).or_else(write)
        };
        let is_by_redpanda = self.asks_by_redpandas_names().or_else(by_default) == Some(true);
        let is_on = self.own_flag("remote.storage.enable").unwrap_or(is_by_redpanda) && !self.settings.compact;
        let local_ms = self.local_limit("local.retention.ms", "retention.local.target.ms");
        Tiering {
            is_on,
            is_copy_disabled: self.own_flag("remote.log.copy.disable") == Some(true),
            deletes_on_disable: self.own_flag("remote.log.delete.on.disable") == Some(true)
                && self.asks_for_tiering() == Some(false),
            local_ms: local_ms.unwrap_or(if is_by_redpanda { REDPANDA_LOCAL_MS } else { -1 }),
            local_bytes: self.local_limit("local.retention.bytes", "retention.local.target.bytes").unwrap_or(-1),
        }
    }

    /// Returns whether the topic's own settings turn tiering on or off, or `None` if they leave it to the defaults.
    pub(crate) fn asks_for_tiering(&self) -> Option<bool> {
        self.own_flag("remote.storage.enable").or_else(|| self.asks_by_redpandas_names())
    }

    fn asks_by_redpandas_names(&self) -> Option<bool> {
        let mode = self.configs.get("redpanda.storage.mode").and_then(|mode| is_tiered_mode(mode));
        mode.or_else(|| self.own_flag("redpanda.remote.write"))
    }

    /// Returns a boolean setting, if the topic itself has it.
    pub(crate) fn own_flag(&self, name: &str) -> Option<bool> {
        boolean(self.configs.get(name)?)
    }

    fn local_limit(&self, of_kafka: &str, of_redpanda: &str) -> Option<i64> {
        let limit = |values: &BTreeMap<String, String>, name: &str| {
            whole_number(name, values.get(name)?).filter(|limit| *limit != AS_RETENTION).map(|limit| limit.max(-1))
        };
        limit(&self.configs, of_kafka)
            .or_else(|| limit(&self.configs, of_redpanda))
            .or_else(|| limit(self.settings.defaults.as_ref()?, of_kafka))
    }
}

/// Reads `redpanda.storage.mode`. Returns `None` for `unset`.
fn is_tiered_mode(mode: &str) -> Option<bool> {
    let modes = [("tiered", true), ("local", false)];
    modes.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(mode.trim())).map(|(_, is_tiered)| is_tiered)
}

impl Machine {
    /// Returns a topic without id, name and partitions that has these settings and the cluster's defaults. It shows
    /// what a request would lead to.
    pub(crate) fn topic_with(&self, configs: BTreeMap<String, String>) -> Topic {
        let settings = settings_of(&configs, &self.configs().topic_defaults());
        Topic { id: TopicId([0; 16]), name: String::new(), partitions: Vec::new(), configs, settings }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::command::{ConfigChange, ConfigResource, Effects};

    /// Returns the tiering of a topic with the settings `own`, in a cluster with the settings `cluster`.
    fn tiering(own: &str, cluster: &str) -> Tiering {
        let pairs = |text: &str| -> BTreeMap<String, String> {
            let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
            pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
        };
        let change = |(name, value)| ConfigChange { resource: ConfigResource::Broker, name, value: Some(value) };
        let changes: Vec<_> = pairs(cluster).into_iter().map(change).collect();
        let mut machine = Machine::default();
        machine.apply_alter_configs(&changes, &mut Effects::default());
        machine.topic_with(pairs(own)).tiering()
    }

    #[test]
    fn topic_tiering_settings_override_defaults_and_kafkas_name_overrides_redpandas() {
        for (own, cluster, is_on) in [
            ("", "", false),
            ("remote.storage.enable=TRUE", "", true),
            ("redpanda.storage.mode=tiered redpanda.remote.write=false", "", true),
            ("redpanda.storage.mode=unset redpanda.remote.write=true", "", true),
            ("redpanda.storage.mode=local redpanda.remote.write=true", "", false),
            ("redpanda.remote.read=true", "", false),
            ("redpanda.remote.write=anything redpanda.storage.mode=cloud", "", false),
            ("remote.storage.enable=false redpanda.storage.mode=tiered", "", false),
            ("remote.storage.enable=true redpanda.storage.mode=local", "", true),
            ("", "katomic.default.remote.write=true", true),
            ("", "katomic.default.storage.mode=tiered", true),
            ("", "katomic.default.storage.mode=local katomic.default.remote.write=true", false),
            ("redpanda.storage.mode=unset", "katomic.default.storage.mode=tiered", false),
            ("redpanda.remote.write=false", "katomic.default.storage.mode=tiered", false),
            ("remote.storage.enable=false", "katomic.default.remote.write=true", false),
            ("cleanup.policy=compact,delete", "katomic.default.remote.write=true", false),
            ("remote.storage.enable=true", "log.cleanup.policy=compact", false),
        ] {
            assert_eq!(tiering(own, cluster).is_on, is_on, "{own} | {cluster}");
        }
    }

    #[test]
    fn archived_records_are_deleted_only_when_the_topic_itself_disables_tiering() {
        let deletes =
            |own, cluster| tiering(&format!("remote.log.delete.on.disable=true {own}"), cluster).deletes_on_disable;
        assert!(deletes("remote.storage.enable=false", "") && deletes("redpanda.storage.mode=local", ""));
        assert!(!deletes("remote.storage.enable=true", "log.cleanup.policy=compact,delete"));
        assert!(!deletes("", "katomic.default.remote.write=false"));
    }

    #[test]
    fn local_retention_defaults_to_a_day_with_redpanda_settings_and_unlimited_with_kafkas() {
        let of_cluster = "log.local.retention.ms=7 log.local.retention.bytes=8";
        for (own, cluster, limits) in [
            ("remote.storage.enable=true", "", (-1, -1)),
            ("redpanda.remote.write=true local.retention.ms=-2", "", (86_400_000, -1)),
            ("", "katomic.default.remote.write=true", (86_400_000, -1)),
            ("redpanda.remote.write=true retention.local.target.ms=-1", of_cluster, (-1, 8)),
            ("redpanda.remote.write=true retention.local.target.ms=soon", of_cluster, (7, 8)),
            ("remote.storage.enable=true retention.local.target.bytes=5", of_cluster, (7, 5)),
            ("remote.storage.enable=true local.retention.bytes=0 retention.local.target.bytes=5", "", (-1, 0)),
        ] {
            let found = tiering(own, cluster);
            assert_eq!((found.local_ms, found.local_bytes), limits, "{own} | {cluster}");
        }
    }
}
