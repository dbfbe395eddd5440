//! Deduplicated topics: the keys that each partition has stored within its window, and their offsets.
//!
//! The leader drops duplicates before it proposes, using both applied and in-flight entries. The entry lists the
//! dropped records, and apply checks again that their originals exist. If an original was never written, because its
//! entry was discarded or refused, the batch is refused. The client's retry then stores the record.
//!
//! A key's window starts at the time of the entry that stored its record. If a new leader's clock is behind, the
//! partition's latest time is used instead, so time never goes back. A key is removed when its window has passed, by
//! DeleteRecords, or with its topic. Retention removes records but leaves their keys.
//!
//! At the limits on the number of keys, the oldest keys are evicted early, and a duplicate of one is stored again.
//! [`Dedupe::forgotten_early`] counts these keys.

mod index;
mod partition;
mod queue;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::ordered::ordered;
use super::topics::Topics;
use crate::types::keys::{DEDUPE_KEYS_MAX, DEDUPE_KEYS_PER_PARTITION_MAX};
use crate::types::{BatchKeys, Key, Offset, TopicId, TopicPartition};
pub use index::FETCHED;
pub use partition::{PartitionKeys, Window};

/// One batch may evict this many keys, plus twice the number that it adds. This keeps apply short after an idle period.
const EVICTED_PER_BATCH: usize = 256;

/// Partitions that one batch checks for keys beyond their share.
const SCANNED_PER_BATCH: usize = 16;

/// The keys of all partitions that have some.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Dedupe {
    #[serde(deserialize_with = "ordered")]
    partitions: imbl::OrdMap<TopicPartition, Arc<PartitionKeys>>,
    /// The number of keys in all partitions.
    keys: usize,
    /// The number of deduplicated partitions. They share [`DEDUPE_KEYS_MAX`].
    sharing: usize,
    /// Keys forgotten before their window had passed, because there were too many.
    forgotten_early: u64,
    /// The partition after which the scan for keys beyond their share resumes.
    looked_at: Option<TopicPartition>,
}

impl Dedupe {
    /// Returns a partition's live keys, as an entry with the time `now_ms` sees them.
    pub fn window(&self, at: TopicPartition, now_ms: i64, window_ms: i64) -> Window<'_> {
        Window::new(self.partitions.get(&at).map(|keys| &**keys), now_ms, window_ms)
    }

    /// Returns the number of keys in all partitions.
    pub fn len(&self) -> usize {
        self.keys
    }

    /// Returns how many keys were evicted before their window had passed, because of the limits.
    pub fn forgotten_early(&self) -> u64 {
        self.forgotten_early
    }

    /// Returns the size of the keys in a checkpoint.
    pub(super) fn packed_bytes(&self) -> usize {
        self.keys * partition::PACKED_BYTES
    }

    /// Returns a copy without indexes, for [`super::Machine::cut`].
    pub(super) fn cut(&self) -> Self {
        let partitions = self.partitions.iter().map(|(at, keys)| (*at, Arc::new(keys.cut()))).collect();
        Self { partitions, ..self.clone() }
    }

    /// Returns a copy that has only the counts.
    pub(super) fn counts(&self) -> Self {
        Self { partitions: imbl::OrdMap::new(), ..self.clone() }
    }

    /// Returns how many keys each partition may hold.
    fn share(&self) -> usize {
        (DEDUPE_KEYS_MAX / self.sharing.max(1)).clamp(1, DEDUPE_KEYS_PER_PARTITION_MAX)
    }

    /// Records the keys of a batch that was stored at `base`.
    pub(super) fn remember(&mut self, now_ms: i64, window_ms: i64, to: TopicPartition, base: Offset, keys: &BatchKeys) {
        let share = self.share();
        if !self.partitions.contains_key(&to) {
            self.partitions.insert(to, Arc::default());
        }
        let of = Arc::make_mut(self.partitions.get_mut(&to).expect("it was just inserted"));
        let before = of.len();
        let added = of.remember(now_ms, base, keys.kept());
        let early = of.forget(window_ms, share, EVICTED_PER_BATCH + 2 * added);
        self.keys = self.keys + of.len() - before;
        self.forgotten_early += early;
        if self.keys > DEDUPE_KEYS_MAX {
            self.evict_excess(share);
        }
    }

    /// Evicts keys from partitions that hold more than their share. The total can exceed the limit because each new
    /// deduplicated partition shrinks the share of the existing ones.
    fn evict_excess(&mut self, share: usize) {
        let after = self.looked_at.map_or(std::ops::Bound::Unbounded, std::ops::Bound::Excluded);
        let scanned: Vec<TopicPartition> = self
            .partitions
            .range((after, std::ops::Bound::Unbounded))
            .map(|(at, _)| *at)
            .take(SCANNED_PER_BATCH)
            .collect();
        self.looked_at = scanned.last().copied().filter(|_| scanned.len() == SCANNED_PER_BATCH);
        for at in scanned {
            let of = self.partitions.get_mut(&at).expect("it was just found");
            if of.len() > share {
                let of = Arc::make_mut(of);
                let before = of.len();
                self.forgotten_early += of.forget(i64::MAX, share, EVICTED_PER_BATCH);
                self.keys -= before - of.len();
            }
        }
    }

    /// Forgets the keys below `start` for DeleteRecords, so that those records can be written again.
    pub(super) fn forget_below(&mut self, at: TopicPartition, start: Offset) {
        if let Some(of) = self.partitions.get_mut(&at) {
            Arc::make_mut(of).raise_floor(start);
        }
    }

    /// Drops the keys of the `changed` topics that are deleted or not deduplicated, and recomputes the shares.
    pub(super) fn follow(&mut self, topics: &Topics, changed: &BTreeSet<TopicId>) {
        let is_deduplicated = |id: TopicId| topics.get(id).is_some_and(|topic| topic.settings.dedupe_header.is_some());
        for id in changed.iter().filter(|id| !is_deduplicated(**id)) {
            let first = TopicPartition { topic: *id, partition: 0 };
            let of_topic = self.partitions.range(first..).map(|(at, of)| (*at, of.len()));
            let gone: Vec<_> = of_topic.take_while(|(at, _)| at.topic == *id).collect();
            for (at, keys) in gone {
                self.partitions.remove(&at);
                self.keys -= keys;
            }
        }
        self.sharing = topics.counts.deduplicated;
    }
}

/// Checks that each dropped duplicate has an original, either stored or kept earlier in the same entry.
#[derive(Debug)]
pub(super) struct Originals<'a> {
    topics: &'a Topics,
    dedupe: &'a Dedupe,
    now_ms: i64,
    kept: BTreeMap<TopicPartition, BTreeSet<Key>>,
}

impl<'a> Originals<'a> {
    pub(super) fn new(topics: &'a Topics, dedupe: &'a Dedupe, now_ms: i64) -> Self {
        Self { topics, dedupe, now_ms, kept: BTreeMap::new() }
    }

    /// Returns whether all records dropped from one batch have originals. Call it in the order of the entry's batches.
    pub(super) fn are_there(&mut self, to: TopicPartition, keys: &BatchKeys) -> bool {
        let Some(topic) = self.topics.get(to.topic) else { return false };
        let window = self.dedupe.window(to, self.now_ms, topic.settings.dedupe_window_ms);
        let kept = self.kept.entry(to).or_default();
        kept.extend(keys.kept().map(|(_, key)| key));
        let known = |key: Option<Key>| key.is_some_and(|key| kept.contains(&key) || window.find(&key).is_some());
        let mut dropped = keys.dropped().iter().peekable();
        let of_dropped = (0u32..).zip(keys.keys.iter()).filter(|(delta, _)| dropped.next_if_eq(&delta).is_some());
        let found = of_dropped.map(|(_, key)| known(key)).collect::<Vec<_>>();
        found.len() == keys.dropped().len() && found.iter().all(|found| *found)
    }
}

#[cfg(test)]
mod tests;
