//! Numbers the changes of committed offsets and of groups. The numbers are the record offsets of `__consumer_offsets`,
//! which `offsets_topic/mod.rs` describes.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::ordered::{ordered, packed};
use crate::types::{PartitionId, TopicId, TopicPartition};

/// The memory for tombstones. The oldest make room. Replicas with other limits would diverge.
pub(super) const TOMBSTONE_BYTES_MAX: usize = if cfg!(test) { 1 << 20 } else { 8 << 20 };
/// So many neighbouring partitions share a key, which is larger than a number.
const BLOCK: PartitionId = 4;
/// The index of groups counts in steps of so many numbers, so a busy group moves in it only now and then.
pub(super) const INDEX_STEP: i64 = 64;
const NO_NUMBER: i64 = -1;

/// The numbers of all records, and the tombstones.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Numbering {
    /// The record of a key with a lower number, or with none, is inherited.
    pub first: i64,
    pub next: i64,
    /// The number after the last record. It is below `next` if a restore found nothing to inherit.
    pub end: i64,
    /// The timestamp of the members that were inherited at the level's rise.
    pub began_ms: i64,
    #[serde(deserialize_with = "ordered")]
    pub groups: imbl::OrdMap<Arc<str>, Arc<GroupNumbers>>,
    /// By the number of the last of each run.
    #[serde(deserialize_with = "ordered")]
    pub tombstones: imbl::OrdMap<i64, Arc<Tombstones>>,
    tombstone_bytes: usize,
    /// The names of deleted topics, until expiry has removed their last offset.
    #[serde(deserialize_with = "ordered")]
    pub deleted_topics: imbl::OrdMap<TopicId, String>,
    /// The groups by the step of their last number. A checkpoint leaves it out.
    #[serde(skip)]
    pub by_step: imbl::OrdSet<(i64, Arc<str>)>,
    /// What the current entry has removed. It is empty between entries.
    #[serde(skip)]
    pub removed: BTreeMap<String, Vec<TopicPartition>>,
    #[serde(skip)]
    pub is_on: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct GroupNumbers {
    pub step: i64,
    /// The number and the time of the last change of its members.
    pub members: Option<(i64, i64)>,
    /// By the first partition of each block.
    #[serde(deserialize_with = "packed")]
    pub offsets: BTreeMap<TopicPartition, [i64; BLOCK as usize]>,
}

/// A run of tombstones of one group, with consecutive numbers.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Tombstones {
    pub at_ms: i64,
    pub group: String,
    pub topic: String,
    /// If there are none, it is the tombstone of the group itself.
    pub partitions: Vec<PartitionId>,
}

impl Tombstones {
    fn bytes(&self) -> usize {
        160 + self.group.len() + self.topic.len() + 4 * self.partitions.len()
    }
}

/// Returns the key of a partition's block, and its place there.
pub(super) fn block_of(of: TopicPartition) -> (TopicPartition, usize) {
    let place = of.partition.rem_euclid(BLOCK);
    (TopicPartition { partition: of.partition - place, ..of }, place as usize)
}

impl Numbering {
    /// Derives what a checkpoint leaves out.
    pub fn index(&mut self) {
        self.by_step.extend(self.groups.iter().map(|(group, numbers)| (numbers.step, group.clone())));
    }

    pub fn note_commit(&mut self, group: &str, of: TopicPartition) {
        let (block, place) = block_of(of);
        self.give_number(group, |numbers, number| {
            numbers.offsets.entry(block).or_insert([NO_NUMBER; BLOCK as usize])[place] = number;
        });
    }

    pub fn note_members(&mut self, group: &str, now_ms: i64) {
        self.give_number(group, |numbers, number| numbers.members = Some((number, now_ms)));
    }

    /// Notes that a group has no stored members any more. It shows as empty for as long as it has offsets.
    pub fn note_group_removal(&mut self, group: &str, now_ms: i64) {
        self.note_members(group, now_ms);
        if self.is_on {
            self.removed.entry(group.to_owned()).or_default();
        }
    }

    pub fn note_removal(&mut self, group: &str, partitions: Vec<TopicPartition>) {
        if !self.is_on || partitions.is_empty() {
            return;
        }
        if let Some(numbers) = self.groups.get_mut(group).map(Arc::make_mut) {
            for (key, place) in partitions.iter().copied().map(block_of) {
                let Some(block) = numbers.offsets.get_mut(&key) else { continue };
                block[place] = NO_NUMBER;
                if *block == [NO_NUMBER; BLOCK as usize] {
                    numbers.offsets.remove(&key);
                }
            }
        }
        self.removed.entry(group.to_owned()).or_default().extend(partitions);
    }

    pub fn note_topic_deletion(&mut self, id: TopicId, name: &str) {
        if self.is_on {
            self.deleted_topics.insert(id, name.to_owned());
        }
    }

    /// Takes `count` numbers, and returns the last.
    pub fn take(&mut self, count: usize) -> i64 {
        self.next += count as i64;
        self.end = self.next;
        self.next - 1
    }

    fn give_number(&mut self, group: &str, store: impl FnOnce(&mut GroupNumbers, i64)) {
        if !self.is_on {
            return;
        }
        let number = self.take(1);
        let step = number / INDEX_STEP;
        if let Some(numbers) = self.groups.get_mut(group).map(Arc::make_mut) {
            store(numbers, number);
            if numbers.step != step {
                let old = (std::mem::replace(&mut numbers.step, step), Arc::from(group));
                self.by_step.remove(&old);
                self.by_step.insert((step, old.1));
            }
        } else {
            let mut numbers = GroupNumbers { step, members: None, offsets: BTreeMap::new() };
            store(&mut numbers, number);
            let group = Arc::<str>::from(group);
            self.by_step.insert((step, group.clone()));
            self.groups.insert(group, Arc::new(numbers));
        }
    }

    pub fn add_tombstones(&mut self, run: Tombstones) {
        self.tombstone_bytes += run.bytes();
        while self.tombstone_bytes > TOMBSTONE_BYTES_MAX
            && let Some((oldest, bytes)) = self.tombstones.get_min().map(|(last, run)| (*last, run.bytes()))
        {
            self.tombstones.remove(&oldest);
            self.tombstone_bytes -= bytes;
        }
        let last = self.take(run.partitions.len().max(1));
        self.tombstones.insert(last, Arc::new(run));
    }
}
