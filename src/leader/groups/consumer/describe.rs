//! Describes consumer groups for ConsumerGroupDescribe and ListGroups.

use std::sync::Arc;

use super::ConsumerGroup;
use super::member::Member;
use crate::leader::groups::Groups;
use crate::types::TopicPartition;

/// A group in a ConsumerGroupDescribe response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedConsumerGroup {
    /// Kafka's name of its state: Empty, Assigning, Reconciling or Stable.
    pub state: &'static str,
    /// Its group epoch.
    pub epoch: i32,
    /// The epoch of its members' targets.
    pub assignment_epoch: i32,
    /// Its assignor.
    pub assignor: &'static str,
    /// Its members, in the order of their ids.
    pub members: Vec<DescribedConsumer>,
}

/// A member in a ConsumerGroupDescribe response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedConsumer {
    /// Its id.
    pub id: Arc<str>,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
    /// Its `client.rack`.
    pub rack_id: Option<Arc<str>>,
    /// Its `client.id`.
    pub client_id: Arc<str>,
    /// Its address.
    pub host: Arc<str>,
    /// Its epoch.
    pub epoch: i32,
    /// The topics that it subscribes to by name.
    pub topics: Vec<Arc<str>>,
    /// The pattern that it subscribes to; empty for none.
    pub pattern: Arc<str>,
    /// The partitions that it owns, including those that it has yet to revoke.
    pub assigned: Vec<TopicPartition>,
    /// Its target assignment.
    pub target: Vec<TopicPartition>,
    /// Whether it uses the classic protocol.
    pub classic: bool,
}

impl Groups {
    /// Returns the consumer group with this id.
    pub(in crate::leader) fn consumer(&self, group: &str) -> Option<&ConsumerGroup> {
        self.consumers.get(group)
    }

    /// Returns all consumer groups, ordered by id.
    pub(in crate::leader) fn consumers(&self) -> impl Iterator<Item = &ConsumerGroup> {
        self.consumers.values()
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
