//! The server-side assignors of KIP-848 (Kafka's `UniformAssignor` and `RangeAssignor`).
//!
//! An assignor is a pure function from the members' subscriptions and previous targets to their new targets. Each
//! partition goes to exactly one of the members that subscribe to its topic.

mod range;
mod uniform;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::types::{TopicId, TopicPartition};

/// An assignor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assignor {
    /// Balances the number of partitions across all topics, and moves as few as possible. The default.
    Uniform,
    /// Assigns a contiguous range of each topic, so that co-partitioned topics can be joined.
    Range,
}

impl Assignor {
    /// All assignors, the default first.
    pub const ALL: [Self; 2] = [Self::Uniform, Self::Range];

    /// Returns Kafka's name for it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// Returns the assignor with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|assignor| assignor.name() == name)
    }
}

/// A member, as an assignor sees it.
#[derive(Clone, Debug)]
pub(super) struct Subscriber<'a> {
    pub(super) member_id: &'a Arc<str>,
    pub(super) instance_id: Option<&'a Arc<str>>,
    /// Its subscribed topics that exist. Members with equal subscriptions may share one set.
    pub(super) topics: Arc<BTreeSet<TopicId>>,
    /// Its previous target.
    pub(super) had: &'a BTreeSet<TopicPartition>,
}

/// Returns the target of each subscriber, in order. `topics` has the partition count of each subscribed topic.
pub(super) fn assign(
    assignor: Assignor,
    subscribers: &[Subscriber<'_>],
    topics: &BTreeMap<TopicId, i32>,
) -> Vec<BTreeSet<TopicPartition>> {
    let alike = subscribers.windows(2).all(|pair| pair[0].topics == pair[1].topics);
    match assignor {
        Assignor::Range => range::assign(subscribers, topics),
        Assignor::Uniform if alike => uniform::assign_alike(subscribers, topics),
        Assignor::Uniform => uniform::assign(subscribers, topics),
    }
}

#[cfg(test)]
mod tests;
