//! The uniform assignor: members' partition counts differ by at most one where subscriptions allow it, and few
//! partitions move.
//!
//! If all members have the same subscription, one pass is enough. Otherwise each unowned partition goes to the
//! subscriber with the fewest, and then topics are balanced in turn until nothing moves. Every move reduces the
//! imbalance, so this terminates. It also stops after [`ROUNDS_MAX`] rounds.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use super::Subscriber;
use crate::types::trees::CollectTree;
use crate::types::{TopicId, TopicPartition};

/// The most passes over all topics. The first makes nearly all the moves.
const ROUNDS_MAX: usize = 16;

fn partitions_of(topic: TopicId, partitions: i32) -> impl Iterator<Item = TopicPartition> {
    (0..partitions).map(move |partition| TopicPartition { topic, partition })
}

/// Assigns partitions to members that all have the same subscription.
pub(super) fn assign_alike(
    subscribers: &[Subscriber<'_>],
    topics: &BTreeMap<TopicId, i32>,
) -> Vec<BTreeSet<TopicPartition>> {
    if subscribers.is_empty() {
        return Vec::new();
    }
    let read = |topic: &TopicId| subscribers[0].topics.contains(topic);
    let all = topics.iter().filter(|(topic, _)| read(topic)).flat_map(|(topic, count)| partitions_of(*topic, *count));
    let mut free: BTreeSet<TopicPartition> = all.collect_tree();
    let (least, mut extra) = (free.len() / subscribers.len(), free.len() % subscribers.len());
    // Each member keeps its partitions, up to its share. Those above the minimum share get the remainder first.
    let mut assigned: Vec<BTreeSet<TopicPartition>> = Vec::with_capacity(subscribers.len());
    for subscriber in subscribers {
        let had = subscriber.had.iter().filter(|of| free.contains(of)).count();
        let takes_extra = had > least && extra > 0;
        extra -= usize::from(takes_extra);
        let kept = subscriber.had.iter().filter(|of| free.contains(of)).take(least + usize::from(takes_extra));
        let kept: BTreeSet<TopicPartition> = kept.copied().collect_tree();
        for of in &kept {
            free.remove(of);
        }
        assigned.push(kept);
    }
    let mut free = free.into_iter();
    for one in &mut assigned {
        // A member above the minimum share already has its extra partition.
        let takes_extra = one.len() <= least && extra > 0;
        extra -= usize::from(takes_extra);
        let missing = (least + usize::from(takes_extra)).saturating_sub(one.len());
        one.extend(free.by_ref().take(missing));
    }
    assigned
}

/// An assignment being balanced. Members are identified by their index.
struct Balance {
    owners: BTreeMap<TopicId, Vec<Option<usize>>>,
    loads: Vec<usize>,
}

/// Assigns partitions to members with different subscriptions.
pub(super) fn assign(subscribers: &[Subscriber<'_>], topics: &BTreeMap<TopicId, i32>) -> Vec<BTreeSet<TopicPartition>> {
    let places = |partitions: &i32| vec![None; usize::try_from(*partitions).unwrap_or(0)];
    let owners = topics.iter().map(|(topic, partitions)| (*topic, places(partitions))).collect_tree();
    let mut balance = Balance { owners, loads: vec![0; subscribers.len()] };
    let mut readers: BTreeMap<TopicId, Vec<usize>> = BTreeMap::new();
    for (at, subscriber) in subscribers.iter().enumerate() {
        for topic in subscriber.topics.iter().filter(|topic| topics.contains_key(topic)) {
            readers.entry(*topic).or_default().push(at);
        }
        for of in subscriber.had.iter().filter(|of| subscriber.topics.contains(&of.topic)) {
            balance.keep(of, at);
        }
    }
    // Topics with the fewest subscribers come first.
    let mut order: Vec<(&TopicId, &Vec<usize>)> = readers.iter().collect();
    order.sort_by_key(|(topic, readers)| (readers.len(), **topic));
    for (topic, readers) in &order {
        balance.assign_unowned(topic, readers);
    }
    for _ in 0..ROUNDS_MAX {
        let moved = order.iter().filter(|(topic, readers)| balance.even_out(topic, readers)).count();
        if moved == 0 {
            break;
        }
    }
    balance.assigned()
}

impl Balance {
    fn keep(&mut self, of: &TopicPartition, member: usize) {
        let places = self.owners.get_mut(&of.topic);
        let place = places.and_then(|places| places.get_mut(usize::try_from(of.partition).ok()?));
        if let Some(place @ None) = place {
            *place = Some(member);
            self.loads[member] += 1;
        }
    }

    /// Gives each unowned partition to the subscriber with the fewest.
    fn assign_unowned(&mut self, topic: &TopicId, readers: &[usize]) {
        let mut by_load: BinaryHeap<_> = readers.iter().map(|at| Reverse((self.loads[*at], *at))).collect();
        let free = self.owners.get_mut(topic).into_iter().flatten().filter(|owner| owner.is_none());
        for place in free {
            let Some(Reverse((load, at))) = by_load.pop() else { return };
            *place = Some(at);
            self.loads[at] = load + 1;
            by_load.push(Reverse((load + 1, at)));
        }
    }

    /// Moves partitions of one topic from the most to the least loaded subscribers. Returns whether any moved.
    fn even_out(&mut self, topic: &TopicId, readers: &[usize]) -> bool {
        let Some(places) = self.owners.get_mut(topic) else { return false };
        let loads = &mut self.loads;
        let mut by_load: BTreeSet<(usize, usize)> = readers.iter().map(|at| (loads[*at], *at)).collect_tree();
        let is_even = match (by_load.first(), by_load.last()) {
            (Some((least, _)), Some((most, _))) => most - least <= 1,
            _ => true,
        };
        if is_even {
            return false;
        }
        let mut held: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for (partition, owner) in places.iter().enumerate() {
            if let Some(owner) = owner {
                held.entry(*owner).or_default().push(partition);
            }
        }
        // The members that own a partition of this topic.
        let mut donors: BTreeSet<(usize, usize)> = held.keys().map(|at| (loads[*at], *at)).collect_tree();
        let mut moved = false;
        while let (Some((most, from)), Some((least, to))) = (donors.pop_last(), by_load.first().copied())
            && most > least + 1
        {
            let Some(partition) = held.get_mut(&from).and_then(Vec::pop) else { continue };
            places[partition] = Some(to);
            by_load.remove(&(least, to));
            by_load.remove(&(most, from));
            donors.remove(&(least, to));
            (loads[from], loads[to]) = (most - 1, least + 1);
            by_load.extend([(most - 1, from), (least + 1, to)]);
            held.entry(to).or_default().push(partition);
            donors.extend([(most - 1, from), (least + 1, to)]);
            moved = true;
        }
        moved
    }

    fn assigned(self) -> Vec<BTreeSet<TopicPartition>> {
        let mut assigned = vec![BTreeSet::new(); self.loads.len()];
        for (topic, places) in self.owners {
            for (partition, owner) in (0..).zip(places) {
                if let Some(owner) = owner {
                    assigned[owner].insert(TopicPartition { topic, partition });
                }
            }
        }
        assigned
    }
}
