//! The entries that carry a logged transaction to the log, step by step. [`crate::state::stages`] applies them.

use serde::{Deserialize, Serialize};

use super::{Batch, GroupOffsets, StagedOffsets};
use crate::types::checksum::crc32c_append;
use crate::types::{LogIndex, ProducerIdAndEpoch, TopicPartition};

/// The data that was added to a stage since the previous step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnStep {
    /// The transactional id.
    pub transactional_id: String,
    /// The producer id and epoch, which must be current at apply.
    pub producer: ProducerIdAndEpoch,
    /// The index of the first step. None on that step, and on those that were proposed before it was applied.
    pub stage_id: Option<LogIndex>,
    /// Number of this step, from 0.
    pub number: u32,
    /// Marks the transaction abort-only, and frees its data.
    pub doomed: bool,
    /// Partitions added by AddPartitionsToTxn.
    pub partitions: Vec<TopicPartition>,
    /// Groups added by AddOffsetsToTxn.
    pub groups: Vec<String>,
    /// Offsets; a later one for the same partition replaces an earlier one.
    pub offsets: Vec<GroupOffsets>,
    /// Batches, in the order in which they came.
    pub batches: Vec<Batch>,
}

/// A step whose offsets name their stamp and member. It can be part of a move, which brings an in-memory stage into
/// the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StampedStep {
    /// Partitions, groups and batches. Its own list of offsets is empty.
    pub step: TxnStep,
    /// Offsets; a later one for the same partition replaces an earlier one.
    pub offsets: Vec<MemberOffsets>,
    /// The leader has acknowledged more than the steps so far contain: a move is under way, and this is not its
    /// last step. Only a step that is not partial revokes the id's grant and removes its begin marker.
    pub partial: bool,
}

/// A step with batches for send-order partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppendStep {
    /// The step, which must not be partial.
    pub step: StampedStep,
    /// How many of its last batches go to their partitions, and not into the stage.
    pub appended: u32,
}

impl AppendStep {
    /// Returns the batches for the stage, and those for the partitions.
    pub(crate) fn split(&self) -> (&[Batch], &[Batch]) {
        let batches = &self.step.step.batches;
        batches.split_at(batches.len().saturating_sub(self.appended as usize))
    }
}

/// The offsets of one TxnOffsetCommit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberOffsets {
    /// Group, stamp and offsets.
    pub staged: StagedOffsets,
    /// The member that staged them.
    pub member: StagingMember,
}

/// A group member as its TxnOffsetCommit named it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagingMember {
    /// Its member id, empty for none.
    pub member_id: String,
    /// Its generation or member epoch, −1 for none.
    pub generation: i32,
}

/// Extends the running checksum `crc` of a stage with the bytes of `batches`. The checksum of no batches is 0.
pub fn chunks_crc(crc: u32, batches: &[Batch]) -> u32 {
    crc32c_append(crc, batches.iter().map(|batch| &batch.records))
}
