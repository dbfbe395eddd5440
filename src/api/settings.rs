//! The node's settings that the handlers read, and how the cluster's settings override them.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;

use crate::state::configs::Configs;

/// The settings of the `api` module.
#[derive(Clone, Debug)]
pub struct ApiSettings {
    /// `cluster.id` as clients see it.
    pub cluster_id: String,
    /// `auto.create.topics.enable`.
    pub auto_create_topics: bool,
    /// `num.partitions`: the partition count of a topic that is created without one.
    pub default_partitions: i32,
    /// The broker settings in effect, by Kafka's name, for DescribeConfigs. A reload changes some.
    pub running: Arc<RwLock<BTreeMap<String, String>>>,
    /// The finalized level of `transaction.version`: 2, or 0 if only the protocol before KIP-890 is served.
    pub transaction_version: i16,
    /// Whether `replica.selector.class` is rack-aware, so that consumers read from a follower in their rack (KIP-392).
    pub rack_aware_reads: bool,
    /// `katomic.proxy`: this node relays requests to the leader, and appears to clients as the only broker.
    pub proxy: bool,
    /// `katomic.fetch.lockstep`: holds the fetch of a client that reads no response until its commit returns.
    pub fetch_lockstep: bool,
    /// `message.max.bytes`, for topics that do not set `max.message.bytes`.
    pub message_max_bytes: u32,
}

impl ApiSettings {
    /// Returns `auto.create.topics.enable`: the cluster's value, else this node's.
    pub(crate) fn creates_topics(&self, cluster: &Configs) -> bool {
        cluster.parsed("auto.create.topics.enable").unwrap_or(self.auto_create_topics)
    }

    /// Returns `num.partitions` in the same way.
    pub(crate) fn partitions(&self, cluster: &Configs) -> i32 {
        cluster.parsed("num.partitions").unwrap_or(self.default_partitions)
    }

    /// Returns any setting in the same way, if its value is a `T`.
    pub(crate) fn current<T: std::str::FromStr>(&self, cluster: &Configs, name: &str) -> Option<T> {
        let running = self.running.read();
        cluster.get(name).or_else(|| running.get(name).map(String::as_str))?.parse().ok()
    }

    /// Returns why the settings forbid deleting a topic, if they do.
    pub(crate) fn forbids_deleting(&self, cluster: &Configs, topic: &str) -> Option<&'static str> {
        let running = self.running.read();
        let value = |name: &str| cluster.get(name).or(running.get(name).map(String::as_str)).unwrap_or_default();
        if value("delete.topic.enable") == "false" {
            return Some("Topic deletion is disabled (delete.topic.enable).");
        }
        let mut protected = value("katomic.delete.topic.protected").split(',');
        let is_protected = protected.any(|name| name.trim_matches([' ', '[', ']', '"', '\'']) == topic);
        is_protected.then_some("The topic is listed in katomic.delete.topic.protected.")
    }
}
