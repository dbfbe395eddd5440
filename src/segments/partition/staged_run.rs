//! The item in a tail that stands for the batches of a large transaction, which are still in its hidden partition.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use super::Partition;
use crate::state::command::{BatchRef, CommittedRun};
use crate::state::stage_storage::stage_of;
use crate::types::{LogIndex, TopicId};

/// Returns whether a topic holds the batches of a stage.
pub(in crate::segments) fn is_hidden(topic: TopicId) -> bool {
    stage_of(topic).is_some()
}

/// The batches that one commit appended to one partition by reference.
#[derive(Debug)]
pub(in crate::segments) struct StagedRun {
    /// The hidden partition.
    pub source: Arc<Partition>,
    /// Index of the commit entry.
    pub index: LogIndex,
    /// Offset of the first record.
    pub base: i64,
    /// Offset after the last record.
    pub next: i64,
    /// Time of the commit entry.
    pub entry_ms: i64,
    pub epoch: i32,
    pub log_append_time: bool,
    pub batches: Arc<Vec<BatchRef>>,
    /// The offset up to which the partition's own files hold the run. The writer stores it after it has published the
    /// segment.
    copied: AtomicI64,
}

impl StagedRun {
    pub(in crate::segments) fn new(
        source: Arc<Partition>,
        run: &CommittedRun,
        index: LogIndex,
        epoch: i32,
        entry_ms: i64,
    ) -> Self {
        let base = run.base_offset.0;
        Self {
            source,
            index,
            base,
            next: run.batches.last().map_or(base, |last| last.next_offset),
            entry_ms,
            epoch,
            log_append_time: run.log_append_time,
            batches: run.batches.clone(),
            copied: AtomicI64::new(base),
        }
    }

    /// Returns the offset up to which the run is in the partition's own files.
    pub(in crate::segments) fn copied(&self) -> i64 {
        self.copied.load(Ordering::Acquire)
    }

    pub(in crate::segments) fn set_copied(&self, offset: i64) {
        self.copied.store(offset, Ordering::Release);
    }

    /// Returns the bytes that are not copied yet.
    pub(in crate::segments) fn uncopied_bytes(&self) -> u64 {
        self.batches_from(self.copied()).map(|(_, batch)| u64::from(batch.size_bytes)).sum()
    }

    pub(in crate::segments) fn count_before(&self, offset: i64) -> usize {
        self.batches.partition_point(|batch| batch.next_offset <= offset)
    }

    pub(in crate::segments) fn base_of(&self, number: usize) -> i64 {
        number.checked_sub(1).map_or(self.base, |before| self.batches[before].next_offset)
    }

    /// Returns the batches from the one that contains `offset` on, each with its base offset.
    pub(in crate::segments) fn batches_from(&self, offset: i64) -> impl Iterator<Item = (i64, &BatchRef)> {
        (self.count_before(offset)..self.batches.len()).map(|number| (self.base_of(number), &self.batches[number]))
    }
}
