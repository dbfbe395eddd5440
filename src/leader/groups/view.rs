//! Read-only views of classic groups, for DescribeGroups, ListGroups and metrics.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::classic::group::{Group, Member, State};
use crate::leader::groups::consumer_protocol;

/// One group.
#[derive(Clone, Copy, Debug)]
pub struct GroupView<'a> {
    group: &'a Group,
}

impl<'a> GroupView<'a> {
    pub(super) fn new(group: &'a Group) -> Self {
        Self { group }
    }

    /// Returns the group id.
    pub fn id(self) -> &'a Arc<str> {
        &self.group.id
    }

    /// Returns Kafka's name for its state: Empty, PreparingRebalance, CompletingRebalance or Stable.
    pub fn state(self) -> &'static str {
        self.group.state.name()
    }

    /// Returns the protocol type, such as `consumer` or `connect`; `None` before the first member.
    pub fn protocol_type(self) -> Option<&'a Arc<str>> {
        self.group.protocol_type.as_ref()
    }

    /// Returns the protocol of the current generation.
    pub fn protocol_name(self) -> Option<&'a Arc<str>> {
        self.group.protocol_name.as_ref()
    }

    /// Returns the generation.
    pub fn generation(self) -> i32 {
        self.group.generation
    }

    /// Returns the group leader's member id.
    #[cfg(test)]
    pub fn leader(self) -> Option<&'a Arc<str>> {
        self.group.leader.as_ref()
    }

    /// Returns the number of members.
    pub fn member_count(self) -> usize {
        self.group.members.len()
    }

    /// Returns whether the group is Stable.
    pub fn is_stable(self) -> bool {
        self.group.state == State::Stable
    }

    /// Returns whether the group is Empty.
    pub fn is_empty(self) -> bool {
        self.group.state == State::Empty
    }

    /// Returns whether the protocol type is `consumer`.
    pub fn is_of_consumers(self) -> bool {
        self.group.protocol_type.as_deref() == Some(consumer_protocol::PROTOCOL_TYPE)
    }

    /// Returns the subscribed topics (Kafka's `ClassicGroup.computeSubscribedTopics`). Returns `None` before the first
    /// generation, or if a member's metadata is not a ConsumerProtocol subscription.
    pub fn subscribed_topics(self) -> Option<BTreeSet<String>> {
        let mut topics = BTreeSet::new();
        if self.is_empty() {
            return Some(topics);
        }
        let protocol = self.group.protocol_name.as_ref()?;
        for member in self.group.members.values() {
            consumer_protocol::subscribed(&member.metadata(protocol), &mut topics)?;
        }
        Some(topics)
    }

    /// Returns the members, ordered by id.
    pub fn members(self) -> impl Iterator<Item = MemberView<'a>> {
        let protocol = self.group.protocol_name.as_deref();
        self.group.members.values().map(move |member| MemberView { member, protocol })
    }
}

/// One member.
#[derive(Clone, Copy, Debug)]
pub struct MemberView<'a> {
    member: &'a Member,
    protocol: Option<&'a str>,
}

impl<'a> MemberView<'a> {
    /// Returns the member id.
    pub fn id(self) -> &'a Arc<str> {
        &self.member.id
    }

    /// Returns its `group.instance.id`.
    pub fn instance_id(self) -> Option<&'a Arc<str>> {
        self.member.instance_id.as_ref()
    }

    /// Returns the client id with which this member id joined.
    pub fn client_id(self) -> &'a Arc<str> {
        &self.member.client.client_id
    }

    /// Returns the host from which this member id joined.
    pub fn host(self) -> &'a Arc<str> {
        &self.member.client.host
    }

    /// Returns its metadata for the group's protocol, or empty bytes if there is none.
    pub fn metadata(self) -> Bytes {
        self.protocol.map(|protocol| self.member.metadata(protocol)).unwrap_or_default()
    }

    /// Returns its assignment.
    pub fn assignment(self) -> &'a Bytes {
        &self.member.assignment
    }
}
