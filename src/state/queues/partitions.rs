//! Lets queues follow their partitions: a queue begins with its partition, stays within its log, and ends with it.
//!
//! A group *awaits* a topic that a member has subscribed to before it exists, or that was deleted under the group.
//! Such a topic is queued from its first record, like a partition that is added, even if no worker runs then.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Interest, ShareGroup, ShareGroups};
use crate::state::At;
use crate::state::command::Effects;
use crate::state::topics::{Topic, Topics};
use crate::types::trees::CollectTree;
use crate::types::{PartitionId, Refusal, TopicId, TopicPartition};

/// The most topics that a group awaits. Beyond that, it forgets those that it has awaited longest.
pub const AWAITED_MAX: usize = 1_000;

impl ShareGroup {
    pub fn awaits(&self, topic: &str) -> bool {
        self.awaited.contains_key(topic)
    }

    fn await_topics(&mut self, at: At, names: impl Iterator<Item = Arc<str>>) {
        self.awaited.extend(names.map(|name| (name, at.index)));
        let excess = self.awaited.len().saturating_sub(AWAITED_MAX);
        if excess > 0 {
            let by_age: BTreeSet<_> = self.awaited.iter().map(|(name, since)| (*since, name.clone())).collect_tree();
            by_age.iter().take(excess).for_each(|(_, name)| _ = self.awaited.remove(name));
        }
    }

    /// Takes all partitions of a new topic as added. A restored topic is an old one, and its restore sets the queues.
    fn adopt(&mut self, topic: &Topic) {
        if !topic.is_being_restored() {
            self.topics.entry(topic.id).or_insert(0);
        }
    }

    /// Gives added partitions their queues. Those that find no room get theirs at a later fetch.
    fn queue_added(&mut self, topic: &Topic, room: &mut usize) {
        let Some(first) = self.topics.get(&topic.id).copied() else { return };
        for partition in first..topic.partitions.len() as PartitionId {
            if *room > 0 && self.queue(TopicPartition { topic: topic.id, partition }).is_none() {
                self.start_queue(topic, partition, 0);
                *room -= 1;
            }
        }
    }
}

impl ShareGroups {
    /// Notes topics that did not exist when a member subscribed. An entry in between may have created some.
    pub(in crate::state) fn apply_await(
        &mut self,
        at: At,
        id: &str,
        names: &[String],
        topics: &Topics,
    ) -> Result<(), Refusal> {
        if self.is_full() {
            return Err(Refusal::Overloaded);
        }
        let mut room = self.room_for_queues();
        self.add_and_change(at, &id.into(), |group| {
            group.created.get_or_insert(at.term);
            group.await_topics(at, names.iter().filter(|it| topics.named(it).is_none()).map(|it| it.as_str().into()));
            for topic in names.iter().filter_map(|name| topics.named(name)) {
                group.adopt(topic);
                group.queue_added(topic, &mut room);
            }
        });
        Ok(())
    }

    /// Follows a topic that was created, or got more partitions. A mirror is an old topic.
    pub(in crate::state) fn follow_creation(&mut self, topic: &Topic, is_mirror: bool) {
        let mut room = self.room_for_queues();
        self.change_interested([Interest::Awaits(topic.name.as_str().into()), Interest::Reads(topic.id)], |group| {
            if group.awaited.remove(&*topic.name).is_some() && !is_mirror {
                group.adopt(topic);
            }
            group.queue_added(topic, &mut room);
            group.recount();
        });
    }

    /// Creates the queues that lower feature levels have left to the next fetch.
    pub(in crate::state) fn queue_all_added(&mut self, topics: &Topics) {
        let mut room = self.room_for_queues();
        self.change_all(|group| {
            let read: Vec<_> = group.topics.keys().filter_map(|id| topics.get(*id)).collect();
            read.into_iter().for_each(|topic| group.queue_added(topic, &mut room));
            group.recount();
        });
    }

    /// Lets the groups that read a topic await its name. The topic is about to be deleted.
    pub(in crate::state) fn await_again(&mut self, at: At, topic: &Topic) {
        self.change_interested([Interest::Reads(topic.id)], |group| {
            group.await_topics(at, [topic.name.as_str().into()].into_iter())
        });
    }

    /// Removes the queues of deleted topics, and keeps every other queue's start within its log.
    pub(in crate::state) fn follow_deletions(&mut self, at: At, effects: &Effects) {
        let deleted: BTreeSet<TopicId> = effects.deleted.iter().copied().collect_tree();
        self.change_interested(deleted.iter().copied().map(Interest::Reads), |group| {
            group.topics.retain(|id, _| !deleted.contains(id));
            group.remove_queues(at, group.queues.keys().copied().filter(|of| deleted.contains(&of.topic)).collect())
        });
        for trims in effects.trimmed.chunk_by(|one, next| one.0.topic == next.0.topic) {
            self.change_interested([Interest::Reads(trims[0].0.topic)], |group| {
                for (of, log_start) in trims {
                    group.change_queue(*of, |queue, totals| {
                        totals.lost += queue.open_count_below(log_start.0);
                        queue.raise_start(log_start.0);
                    });
                }
            });
        }
    }
}
