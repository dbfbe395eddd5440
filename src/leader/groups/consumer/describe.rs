//! Describes consumer groups for ConsumerGroupDescribe and ListGroups.

use std::sync::Arc;

use super::ConsumerGroup;
use super::member::Member;
use crate::leader::groups::Groups;
pub use crate::leader::request::{DescribedConsumer, DescribedConsumerGroup};
use crate::types::TopicPartition;

impl Groups {
    /// Returns the consumer group with this id.
    pub(in crate::leader) fn consumer(&self, group: &str) -> Option<&ConsumerGroup> {
        self.consumers.get(group)
    }
}

impl ConsumerGroup {
    /// Describes the group for ConsumerGroupDescribe.
    pub(in crate::leader) fn describe(&self) -> DescribedConsumerGroup {
        DescribedConsumerGroup {
            state: self.state(),
            epoch: self.epoch,
            assignment_epoch: self.assignment_epoch,
            assignor: self.assignor().name(),
            members: self.members.values().map(described).collect(),
        }
    }
}

fn described(member: &Member) -> DescribedConsumer {
    // Sorted together, because assigned and revoking partitions can share topics.
    let mut assigned: Vec<TopicPartition> = member.assigned.keys().chain(member.revoking.keys()).copied().collect();
    assigned.sort_unstable();
    DescribedConsumer {
        id: Arc::clone(&member.id),
        instance_id: member.instance_id.clone(),
        rack_id: member.rack_id.clone(),
        client_id: Arc::clone(&member.client.client_id),
        host: Arc::clone(&member.client.host),
        epoch: member.epoch,
        topics: member.topics.iter().cloned().collect(),
        pattern: member.pattern.as_ref().map(|pattern| Arc::clone(&pattern.text)).unwrap_or_default(),
        assigned,
        target: member.target.iter().copied().collect(),
        classic: member.classic.is_some(),
    }
}
