//! Cluster-wide dynamic broker settings, and the application of AlterConfigs entries.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Machine;
use super::command::{ConfigChange, ConfigResource, Effects};
use super::ordered::ordered;

/// The key that names the node in maintenance. It is stored with the broker settings because every build reads and
/// checkpoints those. Clients can neither see nor change it as a setting.
const MAINTENANCE: &str = "katomic.maintenance.node";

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
        let settings = self.broker.iter().filter(|(name, _)| *name != MAINTENANCE);
        settings.map(|(name, value)| (name.as_str(), value.as_str()))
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
        let mut deduplicated = BTreeSet::new();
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
                    if changed && !effects.reconfigured.contains(id) {
                        effects.reconfigured.push(*id);
                    }
                }
            }
        }
        if !deduplicated.is_empty() {
            self.dedupe.follow(&self.topics, &deduplicated);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_in_maintenance_is_no_setting_that_clients_see() {
        let mut machine = Machine::default();
        let mut apply =
            |node| machine.apply_alter_configs(&[Configs::maintenance_change(node)], &mut Effects::default());
        apply(Some(3));
        apply(Some(2));
        assert_eq!((machine.configs().maintenance(), machine.configs().iter().count()), (Some(2), 0));
        machine.apply_alter_configs(&[Configs::maintenance_change(None)], &mut Effects::default());
        assert_eq!(machine.configs(), &Configs::default());
    }
}
