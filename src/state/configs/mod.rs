//! Cluster-wide dynamic broker settings, and the application of AlterConfigs entries.

mod registry;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Machine;
use super::command::{ConfigChange, ConfigResource, Effects};
use super::ordered::ordered;
use crate::types::settings::{TopicDefaults, inherited};
use crate::types::trees::CollectTree;

/// The key that names the node in maintenance. It is stored with the broker settings because every build reads and
/// checkpoints those. Clients can neither see nor change it as a setting.
const MAINTENANCE: &str = "katomic.maintenance.node";

/// The key of the lowest node id above those of all removed members, hidden like [`MAINTENANCE`].
pub(crate) const NEXT_NODE_ID: &str = "katomic.node.id.next";

/// The prefix of the keys that hold the leader's own defaults for topic settings, hidden like [`MAINTENANCE`]. These
/// defaults change how entries are applied, so every node must use the same ones. Other keys with this prefix record
/// what nodes were started with.
pub(crate) const LEADER_DEFAULT: &str = "katomic.leader.default.";

/// The setting that stops retention, compaction and expiry. A restore turns it on, because old records would otherwise
/// be deleted at once.
pub(crate) const RETENTION_PAUSED: &str = "katomic.retention.paused";

/// Broker settings that differ from the defaults.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Configs {
    #[serde(deserialize_with = "ordered")]
    pub(super) broker: imbl::OrdMap<String, String>,
}

impl Configs {
    /// Returns the value of a broker setting, if it was set.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.broker.get(name).map(String::as_str)
    }

    /// Returns all broker settings that were set.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        let is_hidden = |name: &str| [MAINTENANCE, NEXT_NODE_ID].contains(&name) || name.starts_with(LEADER_DEFAULT);
        let settings = self.broker.iter().filter(move |(name, _)| !is_hidden(name));
        settings.map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Returns the values of the keys that begin with `prefix`, hidden ones included.
    pub(crate) fn values_below(&self, prefix: &str) -> Vec<&str> {
        self.broker.iter().filter(|(name, _)| name.starts_with(prefix)).map(|(_, value)| value.as_str()).collect()
    }

    /// Returns a setting's value, if it was set and can be parsed.
    pub(crate) fn parsed<T: std::str::FromStr>(&self, name: &str) -> Option<T> {
        self.get(name)?.trim().parse().ok()
    }

    /// Returns whether retention, compaction and expiry are paused.
    pub(crate) fn is_retention_paused(&self) -> bool {
        self.get(RETENTION_PAUSED).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    }

    /// Returns whether `other` is a clone of this, and neither has changed since. It compares no settings.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.broker.ptr_eq(&other.broker)
    }

    /// Returns the defaults for topic settings: those set for the cluster, else those that the leader started with.
    pub(super) fn topic_defaults(&self) -> TopicDefaults {
        let default = |(name, broker_name): (&str, &str)| {
            let value = self.get(broker_name).or_else(|| self.get(&format!("{LEADER_DEFAULT}{name}")))?;
            Some((name.to_owned(), value.to_owned()))
        };
        let defaults: BTreeMap<String, String> = inherited().filter_map(default).collect_tree();
        (!defaults.is_empty()).then(|| Arc::new(defaults))
    }

    /// Returns the changes that make `own` the leader's defaults for topic settings.
    pub(crate) fn leader_default_changes(&self, own: &BTreeMap<&'static str, String>) -> Vec<ConfigChange> {
        let change = |(name, _): (&str, &str)| {
            let (key, value) = (format!("{LEADER_DEFAULT}{name}"), own.get(name).cloned());
            let differs = self.get(&key) != value.as_deref();
            differs.then_some(ConfigChange { resource: ConfigResource::Broker, name: key, value })
        };
        inherited().filter_map(change).collect()
    }

    /// Returns the node in maintenance, which must not become leader.
    pub fn maintenance(&self) -> Option<u64> {
        self.get(MAINTENANCE)?.parse().ok()
    }

    /// Returns the change that puts `node` into maintenance, or ends maintenance if it is `None`.
    pub fn maintenance_change(node: Option<u64>) -> ConfigChange {
        let value = node.map(|node| node.to_string());
        ConfigChange { resource: ConfigResource::Broker, name: MAINTENANCE.to_owned(), value }
    }
}

impl Machine {
    /// Applies setting changes, which the leader has validated. Skips topics that were deleted meanwhile.
    pub(super) fn apply_alter_configs(&mut self, changes: &[ConfigChange], effects: &mut Effects) {
        let (mut deduplicated, old_defaults) = (BTreeSet::new(), self.configs.topic_defaults());
        let mut reconfigured = BTreeSet::new();
        for change in changes {
            match (&change.resource, &change.value) {
                (ConfigResource::Broker, Some(value)) => {
                    self.configs.broker.insert(change.name.clone(), value.clone());
                }
                (ConfigResource::Broker, None) => {
                    self.configs.broker.remove(&change.name);
                }
                (ConfigResource::Topic(id), value) => {
                    let changed = self.topics.apply_config(*id, &change.name, value.as_deref());
                    if changed && change.name == "katomic.dedupe.header" {
                        deduplicated.insert(*id);
                    }
                    if changed && reconfigured.insert(*id) {
                        effects.reconfigured.push(*id);
                    }
                }
            }
        }
        let defaults = self.configs.topic_defaults();
        if defaults != old_defaults {
            effects.reconfigured.extend(self.topics.read_settings_again(&defaults));
        }
        if !deduplicated.is_empty() {
            self.dedupe.follow(&self.topics, &deduplicated);
        }
        self.delete_on_disable(effects);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_maintenance_marker_is_hidden_from_cluster_configs() {
        let mut machine = Machine::default();
        let mut apply =
            |node| machine.apply_alter_configs(&[Configs::maintenance_change(node)], &mut Effects::default());
        apply(Some(3));
        apply(Some(2));
        assert_eq!((machine.configs().maintenance(), machine.configs().iter().count()), (Some(2), 0));
        machine.apply_alter_configs(&[Configs::maintenance_change(None)], &mut Effects::default());
        assert_eq!(machine.configs(), &Configs::default());
    }

    #[test]
    fn a_topic_config_overrides_the_cluster_default_which_overrides_the_leaders_default() {
        use crate::state::command::NewTopic;
        use crate::types::TopicId;
        let (mut machine, id) = (Machine::default(), TopicId([1; 16]));
        let topic = NewTopic { id, name: "a".into(), partitions: 1, configs: Vec::new() };
        machine.topics.apply_create(&[topic], &None, &mut Effects::default());
        let of_leader = machine.configs().leader_default_changes(&[("segment.bytes", "100".to_owned())].into());
        let change = |resource, name: &str, value: Option<&str>| {
            vec![ConfigChange { resource, name: name.into(), value: value.map(Into::into) }]
        };
        for (changes, bytes) in [
            (of_leader, 100),
            (change(ConfigResource::Broker, "log.segment.bytes", Some("200")), 200),
            (change(ConfigResource::Topic(id), "segment.bytes", Some("300")), 300),
            (change(ConfigResource::Topic(id), "segment.bytes", None), 200),
            (change(ConfigResource::Broker, "log.segment.bytes", None), 100),
        ] {
            let mut effects = Effects::default();
            machine.apply_alter_configs(&changes, &mut effects);
            assert_eq!(effects.reconfigured, [id]);
            assert_eq!(machine.topics().get(id).unwrap().settings.segment_bytes, bytes);
            assert_eq!(Machine::from_bytes(&machine.to_bytes().into()).unwrap().topics(), machine.topics());
        }
        assert_eq!(machine.configs().iter().count(), 0);
    }
}
