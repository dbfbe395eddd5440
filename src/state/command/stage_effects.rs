//! The effects of an entry on the transactions whose batches are on disk: in a hidden partition (`stage_storage.rs`),
//! or in their own partitions (`open.rs`).

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Appended;
use crate::types::{Offset, TopicId, TopicPartition};

/// The place of a batch in a hidden partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Location {
    /// Its base offset there.
    pub offset: i64,
    /// The bytes of all batches before it there.
    pub position: u64,
}

/// A committed batch whose records are in a hidden partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchRef {
    pub source: Location,
    pub size_bytes: u32,
    /// The offset after its last record in the real partition.
    pub next_offset: i64,
    /// Its greatest timestamp in the real partition.
    pub max_timestamp: i64,
}

/// The batches that the commit of a spilled stage appends to one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CommittedRun {
    /// The hidden partition.
    pub from: TopicPartition,
    pub to: TopicPartition,
    pub base_offset: Offset,
    /// Whether each batch gets the time of the commit entry (LogAppendTime).
    pub log_append_time: bool,
    /// In offset order, and never empty.
    pub batches: Arc<Vec<BatchRef>>,
}

/// An aborted transaction in a send-order partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AbortedRow {
    pub producer_id: i64,
    /// The offset of its first record.
    pub first_offset: i64,
    /// The offset of its marker.
    pub marker_offset: i64,
    /// The lowest offset that was not stable after the marker. No later row begins below it.
    pub stable_offset: i64,
}

/// What an entry did to spilled stages and to open partitions. The segments follow it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StageEffects {
    /// Batches for hidden partitions. A hidden partition is created by its first batch.
    pub(crate) spilled: Vec<Appended>,
    /// Committed batches. In each partition they precede those of `Effects::appended`.
    pub(crate) committed: Vec<CommittedRun>,
    /// Hidden topics whose stage has ended.
    pub(crate) released: Vec<TopicId>,
    /// The first offset of a partition's oldest open transaction, where it may have changed. The last value counts.
    pub(crate) open_from: Vec<(TopicPartition, Option<Offset>)>,
    /// Transactions that got an abort marker, in offset order.
    pub(crate) aborted: Vec<(TopicPartition, AbortedRow)>,
}

impl StageEffects {
    /// Adds a batch to the last run, or starts the run of another partition with it.
    pub(in crate::state) fn commit(
        &mut self,
        to: TopicPartition,
        batch: BatchRef,
        start: impl FnOnce() -> CommittedRun,
    ) {
        if self.committed.last().is_none_or(|run| run.to != to) {
            self.committed.push(start());
        }
        let run = self.committed.last_mut().expect("a run was just added");
        Arc::make_mut(&mut run.batches).push(batch);
    }
}
