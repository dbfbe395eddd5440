//! The status of the log and of the cluster's members, as the rest of the node sees it.

use super::cluster::listeners::{self, Listeners};
use super::entry::Node;
use crate::types::{LogIndex, Term};

/// The status of the replicated log, for health checks, metrics and Metadata responses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogStatus {
    /// This node's id.
    pub node_id: u64,
    /// The current term.
    pub term: Term,
    /// The leader's id, if known.
    pub leader: Option<u64>,
    /// The last known leader has disconnected or gone silent. Its process has probably stopped.
    pub leader_gone: bool,
    /// This node is the leader, has applied the first entry of its term, and serves requests.
    pub serving: bool,
    /// Last committed index.
    pub committed: Option<LogIndex>,
    /// Last applied index.
    pub applied: Option<LogIndex>,
    /// [`Log::is_caught_up`](super::Log::is_caught_up)
    pub caught_up: bool,
    /// All members, including this node.
    pub members: Vec<Member>,
}

impl LogStatus {
    /// Returns the leader, unless it is gone. Without a majority, Raft keeps naming the last leader.
    pub fn leader_there(&self) -> Option<u64> {
        self.leader.filter(|_| !self.leader_gone)
    }

    /// Returns the voters in the order in which a topic with a replication factor lists them: `first`, those in sync,
    /// and the others. Each rack comes once before any comes twice, so that its consumers have a replica to read from.
    pub(crate) fn ranked_voters(&self, first: Option<u64>) -> Vec<&Member> {
        let is_first = |member: &Member| Some(member.node_id) == first;
        let mut left: Vec<&Member> = self.members.iter().filter(|member| member.voter || is_first(member)).collect();
        let mut ranked: Vec<&Member> = Vec::with_capacity(left.len());
        let rank = |member: &Member, ranked: &[&Member]| {
            (!is_first(member), !member.in_sync, ranked.iter().any(|it| it.rack == member.rack), member.node_id)
        };
        while let Some(next) = (0..left.len()).min_by_key(|at| rank(left[*at], &ranked)) {
            ranked.push(left.remove(next));
        }
        ranked
    }
}

/// One node of the cluster as clients see it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// Its id.
    pub node_id: u64,
    /// Advertised Kafka host.
    pub host: String,
    /// Advertised Kafka port.
    pub port: u16,
    /// The addresses that it advertises on its other listeners, by listener name.
    pub listeners: Listeners,
    /// Its rack.
    pub rack: Option<String>,
    /// The `host:port` of its peer listener. Empty if it has none.
    pub rpc: String,
    /// True for a voter, false for a learner.
    pub voter: bool,
    /// It is an in-sync replica, as last reported by the leader. The leader is always in sync.
    pub in_sync: bool,
    /// The last index known to be durable on it. Set only on the leader.
    pub matched: Option<LogIndex>,
    /// The time since it last acknowledged the leader. Set only on the leader.
    pub heard_ms: Option<u64>,
}

impl Member {
    /// Returns the addresses in the form that membership entries store.
    pub(super) fn addresses(&self) -> Node {
        let (rpc, rack) = (self.rpc.clone(), self.rack.clone());
        Node { rpc, host: listeners::pack(&self.host, &self.listeners), port: self.port, rack, directory: [0; 16] }
    }

    /// Returns this member with the address of its listener `name`, or of its first listener if it has no such one.
    pub fn on_listener(mut self, name: &str) -> Self {
        if let Some(address) = self.listeners.get(name) {
            (self.host, self.port) = (address.host.clone(), address.port);
        }
        self
    }
}
