//! What a node tells the leader and the operator about its readers. It travels as JSON, so that it can gain fields.

use std::collections::BTreeMap;

use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};
use serde::{Deserialize, Serialize};

/// The reads of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReadReport {
    /// The node.
    pub node_id: u64,
    /// The present rate of its fetch responses.
    pub bytes_per_second: u64,
    /// The bytes of all fetch responses since its start.
    pub sent_bytes: u64,
    /// Its heavy connections.
    pub readers: usize,
    /// Its network, or its limit, is used up.
    pub is_full: bool,
    /// The rate for large responses, while they are paced.
    pub limit_bytes_per_second: Option<u64>,
    /// It follows a leader, but is not fresh.
    pub is_stale: bool,
    /// The leader may move readers to it.
    pub takes_readers: bool,
    /// The connections that it has moved since its start, by reason.
    pub moves: BTreeMap<String, u64>,
}

/// Why a reader changes its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MoveReason {
    /// The leader's network is full.
    NetworkFull,
    /// A follower is in the reader's rack.
    Rack,
    /// It is back at the leader without having read anything.
    NoProgress,
    /// Its follower is not fresh.
    Stale,
    /// It reads too little to need a follower.
    Light,
    /// Its follower stops, is in maintenance, or is unfit.
    Stopping,
    /// It asks for an offset that only the leader can judge.
    PastEnd,
    /// A setting or a quota now keeps it on the leader.
    NotAllowed,
}

/// In the order of the reasons.
const LABELS: [&str; 8] =
    ["network_full", "rack", "no_progress", "stale", "light", "stopping", "past_end", "not_allowed"];

impl MoveReason {
    pub fn label(self) -> &'static str {
        LABELS[self as usize]
    }
}

impl ReadReport {
    pub(crate) fn publish_metrics(&self) {
        counter!("katomic_fetch_sent_bytes_total").absolute(self.sent_bytes);
        gauge!("katomic_fetch_limit_bytes_per_second").set(self.limit_bytes_per_second.unwrap_or(0) as f64);
        gauge!("katomic_network_full").set(u8::from(self.is_full));
        gauge!("katomic_follower_stale").set(u8::from(self.is_stale));
        for reason in LABELS {
            let count = self.moves.get(reason).copied().unwrap_or(0);
            counter!("katomic_reader_moves_total", "reason" => reason).absolute(count);
        }
    }
}

/// Registers the help texts of the metrics that this file records.
pub(crate) fn describe_metrics() {
    describe_counter!("katomic_fetch_sent_bytes_total", Unit::Bytes, "Bytes of Fetch and ShareFetch responses");
    describe_gauge!("katomic_fetch_limit_bytes_per_second", "Rate at which large responses are paced, or 0");
    describe_gauge!("katomic_network_full", "1 while this node's outgoing bandwidth, or its limit, is used up");
    describe_gauge!("katomic_follower_stale", "1 while this follower is too far behind to serve fetches");
    describe_counter!("katomic_reader_moves_total", "Consumers' connections that changed their node, by reason");
}
