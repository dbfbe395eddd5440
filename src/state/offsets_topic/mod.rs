//! `__consumer_offsets` as a view of the committed offsets and the groups' members.
//!
//! The topic stores no record. From feature level 4 on, apply gives each change the next *number*, which is its record
//! offset, and keeps a tombstone for each deletion. So the topic reads like a log that is compacted at once, and is the
//! same on every replica. `view.rs` finds the records when a client asks for them.
//!
//! What exists at the level's rise or at a restore is *inherited*. Numbering it would visit every offset, so it takes
//! the numbers just below `Numbering::first`, counted down in the order of the tables. That set only shrinks, so the
//! number of an inherited record only rises: a reader may get it twice, but cannot pass it.

#[cfg(any(test, feature = "simulation"))]
pub(crate) mod follower;
#[cfg(test)]
mod tests;
pub(crate) mod view;

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Machine;
use super::command::FeatureLevel;
use super::numbering::Tombstones;
use super::partitions::Partition;
use super::topics::{Topic, Topics, settings_of};
use crate::types::{TopicId, TopicPartition};

pub(crate) const NAME: &str = "__consumer_offsets";
/// No other topic has this id, because it is not a UUID of version 4.
pub(crate) const ID: TopicId = TopicId(*b"consumer_offsets");
pub(crate) const PARTITION: TopicPartition = TopicPartition { topic: ID, partition: 0 };
/// The message for any attempt to change it.
pub(crate) const READ_ONLY: &str = "The internal topic __consumer_offsets is a read-only view of the groups' offsets.";

/// The numbers that are skipped for each term that a restore skips. That is at least 1,000 terms, so the restored
/// cluster begins above all that the old one can have given out since the restored entry.
const NUMBERS_PER_TERM: i64 = 1 << 28;

/// The lookups of those who only read. All others do not find the view, so they cannot change, copy or store it.
impl Topics {
    /// Returns the view. A stored topic of its name, which earlier releases allowed, hides it.
    fn view(&self) -> Option<&Arc<Topic>> {
        self.offsets_topic.as_ref().filter(|_| self.named(NAME).is_none())
    }

    pub(crate) fn is_view(&self, name: &str) -> bool {
        name == NAME && self.view().is_some()
    }

    pub(crate) fn readable(&self, id: TopicId) -> Option<&Arc<Topic>> {
        if id == ID { self.view() } else { self.get(id) }
    }

    pub(crate) fn readable_named(&self, name: &str) -> Option<&Arc<Topic>> {
        self.named(name).or_else(|| self.offsets_topic.as_ref().filter(|_| name == NAME))
    }

    pub(crate) fn readable_by_public_id(&self, public: TopicId) -> Option<&Arc<Topic>> {
        self.readable(self.own_id(public))
    }

    pub(crate) fn is_readable(&self, of: TopicPartition) -> bool {
        self.partition(of).is_some() || (of == PARTITION && self.view().is_some())
    }

    /// Returns the stored topics by name, and then the view.
    pub(crate) fn all_readable(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.iter().chain(self.view())
    }
}

impl Machine {
    /// Returns the number that the next record of `__consumer_offsets` gets. It changes whenever the topic does.
    pub(crate) fn offsets_topic_next(&self) -> i64 {
        self.group_offsets.numbering.next
    }

    /// Sets the feature level, and with it whether the topic exists.
    pub(crate) fn set_feature_level(&mut self, level: FeatureLevel) {
        let is_on = level >= FeatureLevel::OFFSETS_TOPIC;
        (self.feature_level, self.group_offsets.numbering.is_on) = (level, is_on);
        self.topics.offsets_topic = is_on.then(|| {
            let configs = BTreeMap::from([("cleanup.policy".to_owned(), "compact".to_owned())]);
            let (settings, partitions) = (settings_of(&configs, &None), vec![Partition::default()]);
            Arc::new(Topic { id: ID, name: NAME.to_owned(), partitions, configs, settings })
        });
    }

    /// Shows everything again, above the numbers of so many skipped terms. It takes constant time.
    pub(super) fn inherit_offsets(&mut self, skipped_terms: u64, now_ms: i64) {
        let count = self.group_offsets.count_at_most() + self.groups.len();
        let numbering = &mut self.group_offsets.numbering;
        numbering.next += skipped_terms.min(i32::MAX as u64) as i64 * NUMBERS_PER_TERM;
        if count > 0 {
            numbering.take(count);
            numbering.began_ms = numbering.began_ms.max(now_ms);
        }
        numbering.first = numbering.next;
    }

    /// Adds the tombstones for what an entry has removed.
    pub(crate) fn add_tombstones(&mut self, at_ms: i64) {
        if self.group_offsets.numbering.removed.is_empty() {
            return;
        }
        let (table, mut deleted) = (&mut self.group_offsets, Vec::new());
        for (group, removed) in std::mem::take(&mut table.numbering.removed) {
            for of_topic in removed.chunk_by(|one, next| one.topic == next.topic) {
                let id = of_topic[0].topic;
                let former = table.numbering.deleted_topics.get(&id).inspect(|_| deleted.push(id));
                let Some(topic) = former.or(self.topics.readable(id).map(|it| &it.name)).cloned() else { continue };
                // A key has the topic's name, so it may by now belong to an offset of a new topic.
                let current = self.topics.readable_named(&topic).map_or(id, |it| it.id);
                let is_free =
                    |of: &&TopicPartition| table.get(&group, TopicPartition { topic: current, ..**of }).is_none();
                let partitions: Vec<_> = of_topic.iter().filter(is_free).map(|of| of.partition).collect();
                if !partitions.is_empty() {
                    table.numbering.add_tombstones(Tombstones { at_ms, group: group.clone(), topic, partitions });
                }
            }
            // Monitors forget a group's offsets too when they read its tombstone.
            if table.group(&group).is_none() && self.groups.get(&group).is_none() {
                if let Some((id, numbers)) = table.numbering.groups.remove_with_key(group.as_str()) {
                    table.numbering.by_step.remove(&(numbers.step, id));
                }
                table.numbering.add_tombstones(Tombstones {
                    at_ms,
                    group,
                    topic: String::new(),
                    partitions: Vec::new(),
                });
            }
        }
        for id in deleted {
            if !table.has_topic(id) {
                table.numbering.deleted_topics.remove(&id);
            }
        }
    }
}
