//! The range assignor: gives each subscriber of a topic a contiguous range of its partitions.
//!
//! Members are in the same order for all topics. Members with equal subscriptions therefore get the same partition
//! numbers in topics of equal size (KIP-848's co-partitioning).

use std::collections::{BTreeMap, BTreeSet};

use super::Subscriber;
use crate::types::{TopicId, TopicPartition};

/// Assigns the ranges. Static members come first, ordered by instance id, so that a restart changes nothing.
pub(super) fn assign(subscribers: &[Subscriber<'_>], topics: &BTreeMap<TopicId, i32>) -> Vec<BTreeSet<TopicPartition>> {
    let mut order: Vec<usize> = (0..subscribers.len()).collect();
    order.sort_by_key(|at| {
        let one = &subscribers[*at];
        (one.instance_id.is_none(), one.instance_id.unwrap_or(one.member_id))
    });
    let mut assigned = vec![BTreeSet::new(); subscribers.len()];
    for (topic, partitions) in topics {
        let readers: Vec<usize> = order.iter().copied().filter(|at| subscribers[*at].topics.contains(topic)).collect();
        let Ok(count) = i32::try_from(readers.len()) else { continue };
        let mut next = 0;
        for (at, reader) in (0..count).zip(readers) {
            // The first members get one extra partition each if there is a remainder.
            let share = partitions / count + i32::from(at < partitions % count);
            assigned[reader].extend((next..next + share).map(|partition| TopicPartition { topic: *topic, partition }));
            next += share;
        }
    }
    assigned
}
