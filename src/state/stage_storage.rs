//! Decides where the batches of a logged transaction are kept: inline in the state, or on disk.
//!
//! A stage starts inline. It is *spilled* when a step takes it over the limit for one stage, or takes all inline stages
//! over their common limit. Its batches, and those of its later steps, are then appended to a hidden partition, and the
//! state keeps only their headers, keys and lengths. The commit refers to the batches by their location there.
//!
//! The limits determine which files a replica has, so all replicas must agree on them, and changing them needs a
//! feature level. `docs/internals/protocol.md` describes the files.

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::command::{Appended, Batch, Location, StageEffects};
use super::ordered::ordered;
use super::stages::stage::ReplicatedStage;
use crate::types::record_batch::HEADER_BYTES;
use crate::types::{LogIndex, Offset, TopicId, TopicPartition};

/// Bytes of batches that one stage keeps inline.
const INLINE_BYTES_PER_STAGE_MAX: usize = 4 << 20;
/// Bytes of batches that all stages together keep inline, and so add to a checkpoint.
const INLINE_BYTES_MAX: usize = 32 << 20;

/// The first half of a hidden topic's id. The second half is the stage id. Ids of real topics are random.
const HIDDEN_TOPIC_PREFIX: [u8; 8] = *b"\0stage\0\0";

/// Returns the hidden partition of a stage.
pub(crate) fn hidden_partition(stage_id: LogIndex) -> TopicPartition {
    let mut id = [0; 16];
    id[..8].copy_from_slice(&HIDDEN_TOPIC_PREFIX);
    id[8..].copy_from_slice(&stage_id.0.to_be_bytes());
    TopicPartition { topic: TopicId(id), partition: 0 }
}

/// Returns the stage that a topic belongs to, or None for a real topic.
pub(crate) fn stage_of(topic: TopicId) -> Option<LogIndex> {
    let stage_id = topic.0.strip_prefix(&HIDDEN_TOPIC_PREFIX)?;
    Some(LogIndex(u64::from_be_bytes(stage_id.try_into().ok()?)))
}

/// The bounds on inline bytes. They are the same on all replicas, so they are not stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct InlineBounds {
    pub per_stage: usize,
    pub total: usize,
}

impl Default for InlineBounds {
    fn default() -> Self {
        Self { per_stage: INLINE_BYTES_PER_STAGE_MAX, total: INLINE_BYTES_MAX }
    }
}

/// Tracks which stages are spilled, and the size of the others.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct StageStorage {
    /// The end offset of each spilled stage's hidden partition, by stage id.
    #[serde(deserialize_with = "ordered")]
    spilled: imbl::OrdMap<LogIndex, i64>,
    /// The bytes of each inline stage that has batches, by stage id. Counted when the state is read.
    #[serde(skip)]
    inline: imbl::OrdMap<LogIndex, usize>,
    /// The sum of `inline`.
    #[serde(skip)]
    inline_bytes: usize,
    #[serde(skip)]
    pub(super) bounds: InlineBounds,
    /// Collects the effects of the entry that is being applied. Empty between entries.
    #[serde(skip)]
    effects: StageEffects,
}

impl StageStorage {
    pub(super) fn is_spilled(&self, stage_id: LogIndex) -> bool {
        self.spilled.contains_key(&stage_id)
    }

    /// Stores the last `added` batches of a stage, which a step has just added.
    pub(super) fn store(&mut self, stage: &mut ReplicatedStage, added: usize, may_spill: bool) {
        if added == 0 {
            return;
        }
        let (stage_id, first) = (stage.stage_id, stage.batches.len() - added);
        if self.is_spilled(stage_id) {
            return self.spill(stage_id, &mut stage.batches[first..]);
        }
        let stage_bytes = self.count_inline(stage_id, &stage.batches[first..]);
        if !may_spill {
            return;
        }
        if stage_bytes > self.bounds.per_stage || self.inline_bytes > self.bounds.total {
            self.forget_inline(stage_id);
            return self.spill(stage_id, &mut stage.batches);
        }
        // A slice would keep the whole Raft message in memory for as long as the transaction is open.
        for batch in &mut stage.batches[first..] {
            batch.records = Bytes::copy_from_slice(&batch.records);
        }
    }

    /// Counts batches of an inline stage, and returns the bytes that the stage has now.
    pub(super) fn count_inline(&mut self, stage_id: LogIndex, batches: &[Batch]) -> usize {
        if batches.is_empty() {
            return self.inline.get(&stage_id).copied().unwrap_or(0);
        }
        let bytes: usize = batches.iter().map(|batch| batch.records.len()).sum();
        self.inline_bytes += bytes;
        let stage_bytes = self.inline.entry(stage_id).or_default();
        *stage_bytes += bytes;
        *stage_bytes
    }

    fn forget_inline(&mut self, stage_id: LogIndex) {
        self.inline_bytes -= self.inline.remove(&stage_id).unwrap_or(0);
    }

    /// Appends batches to the stage's hidden partition, and leaves only a copy of their headers in the stage.
    fn spill(&mut self, stage_id: LogIndex, batches: &mut [Batch]) {
        let to = hidden_partition(stage_id);
        let end = self.spilled.entry(stage_id).or_default();
        let mut headers = BytesMut::with_capacity(batches.len() * HEADER_BYTES);
        for batch in batches.iter() {
            headers.extend_from_slice(&batch.records[..HEADER_BYTES]);
            if !batch.is_all_duplicates() {
                let (records, base_offset) = (batch.view(), Offset(*end));
                *end += i64::from(records.offset_count());
                self.effects.spilled.push(Appended { to, base_offset, next_offset: Offset(*end), records });
            }
        }
        keep_headers(batches, headers.freeze());
    }

    /// Frees what a stage holds, because it has ended or can only abort.
    pub(super) fn release(&mut self, stage_id: LogIndex) {
        self.forget_inline(stage_id);
        // An end offset of 0 means that every record was a duplicate, so the hidden partition was never created.
        if self.spilled.remove(&stage_id).is_some_and(|end| end > 0) {
            self.effects.released.push(hidden_partition(stage_id).topic);
        }
    }

    /// Moves the effects of the entry that was just applied.
    pub(super) fn drain_effects(&mut self, into: &mut StageEffects) {
        into.spilled = std::mem::take(&mut self.effects.spilled);
        into.released = std::mem::take(&mut self.effects.released);
    }

    /// Returns each batch of a stage in arrival order, with its location if its records are on disk.
    pub(super) fn locate<'a>(&self, stage: &'a ReplicatedStage) -> Vec<(&'a Batch, Option<Location>)> {
        let is_spilled = self.is_spilled(stage.stage_id);
        let mut next = Location { offset: 0, position: 0 };
        let locate = |batch: &'a Batch| {
            if !is_spilled || batch.is_all_duplicates() {
                return (batch, None);
            }
            let location = next;
            next.offset += i64::from(batch.view().offset_count());
            next.position += u64::from(batch.records_len);
            (batch, Some(location))
        };
        stage.batches.iter().map(locate).collect()
    }
}

/// Gives each batch of a spilled stage its header. `headers` holds them one after another.
pub(super) fn keep_headers(batches: &mut [Batch], mut headers: Bytes) {
    for batch in batches {
        batch.records = headers.split_to(HEADER_BYTES);
    }
}

impl super::Machine {
    /// Returns whether the open transaction of this id has its batches on disk.
    pub(crate) fn has_spilled_stage(&self, transactional_id: &str) -> bool {
        let stage = self.transactions.replicated_stage(transactional_id);
        stage.is_some_and(|stage| self.transactions.stages.extension.storage.is_spilled(stage.stage_id))
    }

    /// Replaces the bounds on inline bytes, so that a test can cross them with little data.
    #[cfg(test)]
    pub(crate) fn set_inline_bounds(&mut self, bounds: InlineBounds) {
        self.transactions.stages.extension.storage.bounds = bounds;
    }
}
