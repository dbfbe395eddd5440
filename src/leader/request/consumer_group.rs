//! The request and response of ConsumerGroupHeartbeat (KIP-848), and the response of ConsumerGroupDescribe.

use std::collections::BTreeSet;
use std::sync::Arc;

use regex::Regex;

use crate::leader::groups::consumer::assignor::Assignor;
use crate::types::TopicPartition;
use crate::types::pattern::{Alphabet, PatternError, whole_match};

/// A compiled pattern for whole topic names.
#[derive(Clone, Debug)]
pub struct TopicPattern {
    /// As the client wrote it; empty for none.
    pub text: Arc<str>,
    /// The compiled pattern.
    pub regex: Regex,
    /// The upper bound of its memory usage.
    pub bytes: usize,
}

impl TopicPattern {
    /// Compiles a pattern with `bytes` as its memory limit.
    pub(crate) fn compile(text: &str, bytes: usize) -> Result<Self, PatternError> {
        Ok(Self { regex: whole_match(text, Alphabet::Ascii, bytes)?, text: text.into(), bytes })
    }
}

impl PartialEq for TopicPattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

/// Epoch of a member that joins.
pub(in crate::leader) const JOINS: i32 = 0;

/// Epoch of a member that leaves.
pub(in crate::leader) const LEAVES: i32 = -1;

/// ConsumerGroupHeartbeat. A field that is `None` is unchanged since the last heartbeat.
#[derive(Clone, Debug, PartialEq)]
pub struct ConsumerGroupHeartbeat {
    /// The group.
    pub group: Arc<str>,
    /// Chosen by the client, or (v0) by `api`.
    pub member_id: Arc<str>,
    /// The member epoch. 0 joins, −1 leaves, and −2 is a static member's temporary leave.
    pub member_epoch: i32,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
    /// `client.rack`.
    pub rack_id: Option<Arc<str>>,
    /// How long the member may take to revoke partitions.
    pub rebalance_timeout_ms: Option<i32>,
    /// The topics that it subscribes to by name.
    pub topics: Option<BTreeSet<Arc<str>>>,
    /// The pattern that it subscribes to. An empty text removes the pattern.
    pub pattern: Option<TopicPattern>,
    /// The assignor that it asks for.
    pub assignor: Option<Assignor>,
    /// The partitions that it owns.
    pub owned: Option<BTreeSet<TopicPartition>>,
}

impl ConsumerGroupHeartbeat {
    /// Returns whether it has all fields. Clients send such a heartbeat after an error or a lost response.
    pub(in crate::leader) fn is_full(&self) -> bool {
        let subscribes = self.topics.is_some() || self.pattern.is_some();
        self.rebalance_timeout_ms.is_some() && subscribes && self.owned.is_some()
    }

    /// Returns the bytes that the group would store for it. Ids count only when the member joins.
    pub(in crate::leader) fn bytes(&self) -> usize {
        let ids = [self.instance_id.as_ref(), self.rack_id.as_ref(), Some(&self.member_id), Some(&self.group)];
        let ids = ids.iter().flatten().map(|id| id.len()).sum::<usize>() * usize::from(self.member_epoch == JOINS);
        let names: usize = self.topics.iter().flatten().map(|name| name.len()).sum();
        ids + names + self.pattern.as_ref().map_or(0, |pattern| pattern.bytes)
    }
}

/// A successful ConsumerGroupHeartbeat response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroupStatus {
    /// Its id.
    pub member_id: Arc<str>,
    /// Its epoch from now on.
    pub member_epoch: i32,
    /// The time until its next heartbeat.
    pub heartbeat_interval_ms: i32,
    /// Its assignment; `None` if unchanged.
    pub assignment: Option<Vec<TopicPartition>>,
}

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
