//! What is stored for one group id: its settings and, for a share group, its queues.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::queue::{Debt, Queue};
use crate::state::At;
use crate::state::command::queue::{Epoch, Mark};
use crate::state::ordered::ordered;
use crate::state::topics::Topic;
use crate::types::offset_map::{OffsetMap, Offsets, count};
use crate::types::settings::group::{ACKS, DEAD_LETTER_COPY, DEAD_LETTER_TOPIC};
use crate::types::{LogIndex, PartitionId, Term, TopicId, TopicPartition};

/// About the memory of a group with the first node of each of its trees.
const GROUP_BYTES: usize = 2_048;
/// About the memory of a setting or an awaited topic, apart from its texts.
const SETTING_BYTES: usize = 128;

/// The names of topics that do not exist, each with the entry from which it is awaited.
pub type Awaited = BTreeMap<Arc<str>, LogIndex>;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ShareGroup {
    /// The settings that were given, by name.
    pub configs: BTreeMap<String, String>,
    /// A reset replaces it, and so does any removal of a queue.
    pub epoch: Epoch,
    /// The term in which the id became that of a share group.
    pub created: Option<Term>,
    #[serde(deserialize_with = "ordered")]
    pub queues: imbl::OrdMap<TopicPartition, Arc<Queue>>,
    /// How many partitions each topic had when it got its first queue; 0 for a topic that was awaited.
    pub(super) topics: BTreeMap<TopicId, PartitionId>,
    pub totals: Totals,
    /// State format 14 stores them.
    #[serde(skip)]
    pub(super) awaited: Awaited,
    #[serde(skip)]
    pub(super) bytes: usize,
    #[serde(skip)]
    owed: u64,
}

/// A topic whose changes a group must follow.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Interest {
    Reads(TopicId),
    Awaits(Arc<str>),
}

/// Counts of records since the group was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// By a client, or by an atomic write.
    pub accepted: u64,
    pub rejected: u64,
    pub exhausted: u64,
    pub skipped: u64,
    /// Deliveries that failed, and left their record open.
    pub failed: u64,
    /// Open offsets that retention or DeleteRecords has passed.
    pub lost: u64,
    /// Dead letters that were written.
    pub letters: u64,
}

impl ShareGroup {
    pub fn queue(&self, of: TopicPartition) -> Option<&Queue> {
        self.queues.get(&of).map(|queue| &**queue)
    }

    /// Returns the number of dead letters that are not written yet.
    pub fn owed(&self) -> u64 {
        self.owed
    }

    /// Returns the number of rejected and exhausted records that have no dead letter, and are owed none.
    pub fn dropped(&self) -> u64 {
        (self.totals.rejected + self.totals.exhausted).saturating_sub(self.totals.letters + self.owed)
    }

    /// Returns whether only atomic writes accept its records.
    pub fn is_atomic(&self) -> bool {
        self.config(ACKS).is_some_and(|acks| acks.eq_ignore_ascii_case("atomic"))
    }

    /// Returns the name of its dead-letter topic.
    pub fn letter_topic(&self) -> Option<&str> {
        self.config(DEAD_LETTER_TOPIC).filter(|name| !name.is_empty())
    }

    /// Returns whether a dead letter has the record's key, value and headers.
    pub fn copies_records(&self) -> bool {
        self.config(DEAD_LETTER_COPY).is_some_and(|copies| copies.eq_ignore_ascii_case("true"))
    }

    /// Returns whether records of this topic become dead letters. Those of the dead-letter topic would do so for ever.
    pub fn has_letters_for(&self, topic: &Topic) -> bool {
        self.letter_topic().is_some_and(|name| name != topic.name)
    }

    /// Returns whether a partition was added after the group began to read its topic.
    pub fn is_added(&self, of: TopicPartition) -> bool {
        self.topics.get(&of.topic).is_some_and(|partitions| of.partition >= *partitions)
    }

    pub(super) fn interests(&self) -> impl Iterator<Item = Interest> {
        self.topics.keys().copied().map(Interest::Reads).chain(self.awaited.keys().cloned().map(Interest::Awaits))
    }

    fn config(&self, name: &str) -> Option<&str> {
        self.configs.get(name).map(|value| value.trim())
    }

    pub(super) fn replace_epoch(&mut self, at: At) {
        self.epoch = Epoch { term: at.term, index: at.index, time_ms: at.now_ms };
    }

    pub(super) fn recount(&mut self) {
        let configs = self.configs.iter().map(|(name, value)| SETTING_BYTES + name.len() + value.len());
        let texts = configs.chain(self.awaited.keys().map(|name| SETTING_BYTES + name.len()));
        self.bytes = GROUP_BYTES + texts.chain(self.queues.values().map(|queue| queue.bytes())).sum::<usize>();
        self.owed = self.queues.values().map(|queue| queue.owed.count()).fold(0, u64::saturating_add);
    }

    pub(super) fn change_queue(&mut self, of: TopicPartition, change: impl FnOnce(&mut Queue, &mut Totals)) {
        let Some(queue) = self.queues.get_mut(&of).map(Arc::make_mut) else { return };
        let (other_bytes, other_owed) = (self.bytes - queue.bytes(), self.owed - queue.owed.count());
        change(queue, &mut self.totals);
        (self.bytes, self.owed) = (other_bytes + queue.bytes(), other_owed + queue.owed.count());
    }

    /// Makes every record from `start` on open, without failures. Debts stay. Call [`Self::recount`] afterwards.
    pub(super) fn start_queue(&mut self, topic: &Topic, partition: PartitionId, start: i64) {
        let Some(log) = usize::try_from(partition).ok().and_then(|at| topic.partitions.get(at)) else { return };
        let of = TopicPartition { topic: topic.id, partition };
        let owed = self.queue(of).map(|queue| queue.owed.clone()).unwrap_or_default();
        self.queues.insert(of, Queue { start: start.max(log.log_start_offset.0), owed, ..Queue::default() }.into());
        self.topics.entry(topic.id).or_insert(topic.partitions.len() as PartitionId);
    }

    /// Removes queues with their debts.
    pub(super) fn remove_queues(&mut self, at: At, removed: Vec<TopicPartition>) {
        for of in removed {
            self.queues.remove(&of);
            let first = self.queues.range(TopicPartition { partition: 0, ..of }..).next();
            if first.is_none_or(|(other, _)| other.topic != of.topic) {
                self.topics.remove(&of.topic);
            }
        }
        self.replace_epoch(at);
        self.recount();
    }

    pub(super) fn drop_debts(&mut self) {
        let owing = self.queues.iter().filter(|(_, queue)| queue.owed.count() > 0);
        for of in owing.map(|(of, _)| *of).collect::<Vec<_>>() {
            self.change_queue(of, |queue, _| queue.owed = OffsetMap::default());
        }
    }

    /// Marks the open records of a range.
    pub(super) fn mark(&mut self, of: TopicPartition, offsets: Offsets, mark: Mark, has_letters: bool) {
        self.change_queue(of, |queue, totals| {
            for open in queue.open(offsets).collect::<Vec<_>>() {
                let (total, debt) = match mark {
                    Mark::Accepted => (&mut totals.accepted, None),
                    Mark::Skipped => (&mut totals.skipped, None),
                    Mark::Failed(_) => (&mut totals.failed, None),
                    Mark::Rejected(deliveries) => (&mut totals.rejected, Some(Debt { deliveries, is_rejected: true })),
                    Mark::Exhausted(deliveries) => {
                        (&mut totals.exhausted, Some(Debt { deliveries, is_rejected: false }))
                    }
                };
                *total += count(&open);
                if let Some(debt) = debt.filter(|_| has_letters) {
                    queue.owed.set(open.clone(), debt);
                }
                match mark {
                    Mark::Failed(failures) => queue.failures.set(open, failures),
                    _ => queue.settle(open),
                }
            }
        });
    }
}
