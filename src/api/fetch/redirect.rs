//! Chooses the follower from which a consumer should read a topic (KIP-392).
//!
//! As in Kafka, it is always one that Metadata lists for the topic. The Java client does not follow a redirect to any
//! other node, and would ask the leader again without end.

use kafka_protocol::messages::BrokerId;

use crate::api::view::{id, preferred_replica};
use crate::log::LogStatus;
use crate::state::topics::Topic;

/// The followers in a consumer's rack.
#[derive(Clone, Copy, Hash)]
pub(super) struct Redirect {
    most_caught_up: BrokerId,
    /// The one that topics list first, and how many replicas precede it.
    first: BrokerId,
    rank: usize,
}

impl Redirect {
    /// Returns None if the consumer reads everything from the leader.
    pub fn to(rack: &str, status: &LogStatus) -> Option<Self> {
        let most_caught_up = preferred_replica(status, rack)?;
        let ranked = status.ranked_voters(status.leader);
        let rank = ranked.iter().position(|member| member.rack.as_deref() == Some(rack))?;
        Some(Self { most_caught_up, first: id(ranked[rank].node_id), rank })
    }

    /// Returns the follower for a topic, unless it lists none of them.
    pub fn of(self, topic: &Topic) -> Option<BrokerId> {
        match topic.replication_factor() {
            None => Some(self.most_caught_up),
            Some(factor) => (self.rank < factor).then_some(self.first),
        }
    }
}
