//! What the manual allows to become of each partition's records, given only what the operator did.

use std::collections::BTreeMap;

use super::{Partition, pairs};

type Settings = BTreeMap<&'static str, &'static str>;

/// Offsets of a partition. Each concerns the records below it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Bounds {
    pub must_be_deleted: i64,
    pub may_be_deleted: i64,
    /// All later records are on every disk.
    pub may_be_remote: i64,
    /// The store may have lost the only copy.
    pub may_be_lost: i64,
}

/// See the module.
#[derive(Debug, Default)]
pub struct Model {
    /// Those of each topic, and of the cluster.
    settings: BTreeMap<Option<&'static str>, Settings>,
    pub partitions: BTreeMap<Partition, Bounds>,
    /// A node evicts tiered records before their local retention ends.
    pub are_disks_full: bool,
}

impl Model {
    pub fn create(&mut self, topic: &'static str, settings: &'static str) {
        self.partitions.retain(|of, _| of.0 != topic);
        self.partitions.insert((topic, 0), Bounds::default());
        self.settings.remove(&Some(topic));
        self.set(Some(topic), settings);
    }

    pub fn set(&mut self, topic: Option<&'static str>, changes: &'static str) {
        let settings = self.settings.entry(topic).or_default();
        for (name, value) in pairs(changes) {
            settings.remove(name);
            settings.extend(value.map(|value| (name, value)));
        }
    }

    /// Accounts for the time in which the present settings have held. The partition has reached `end`.
    pub fn advance(&mut self, of: Partition, end: i64, is_tiering: bool) {
        let get = |topic, name: &str| self.settings.get(&topic)?.get(name).copied();
        let own = |name: &str| get(Some(of.0), name);
        let limits = |kind: &str| {
            let value = |unit| own(&format!("{kind}.{unit}")).or(get(None, &format!("log.{kind}.{unit}")));
            ["ms", "bytes"].into_iter().filter_map(value).any(|value| value != "-1")
        };
        let asked =
            ["remote.storage.enable", "redpanda.storage.mode", "redpanda.remote.write"].into_iter().find_map(own);
        let by_default = get(None, "katomic.default.remote.write");
        let is_tiered = matches!(asked.or(by_default), Some("true" | "tiered"));
        // Redpanda's names bring a local limit of a day, and a load's records may be older.
        let by_redpanda = own("redpanda.storage.mode").or(own("redpanda.remote.write")).or(by_default);
        let has_limit = limits("local.retention") || matches!(by_redpanda, Some("true" | "tiered"));
        let bounds = self.partitions.get_mut(&of).expect("the model has the partition");
        if is_tiering
            && is_tiered
            && (has_limit || self.are_disks_full)
            && own("remote.log.copy.disable") != Some("true")
        {
            bounds.may_be_remote = end;
        }
        if get(None, "katomic.retention.paused") == Some("true") {
            return;
        }
        if limits("retention") {
            bounds.may_be_deleted = end;
        } else if asked.is_some() && !is_tiered && own("remote.log.delete.on.disable") == Some("true") {
            bounds.may_be_deleted = bounds.may_be_deleted.max(bounds.may_be_remote);
        }
    }

    pub fn delete_records(&mut self, of: Partition, below: i64) {
        let bounds = self.partitions.get_mut(&of).expect("the model has the partition");
        bounds.must_be_deleted = bounds.must_be_deleted.max(below);
        bounds.may_be_deleted = bounds.may_be_deleted.max(below);
    }

    /// The store has lost some bundles.
    pub fn lose(&mut self) {
        self.partitions.values_mut().for_each(|bounds| bounds.may_be_lost = bounds.may_be_remote);
    }
}
