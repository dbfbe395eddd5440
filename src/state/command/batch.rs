//! A record batch inside a command, with its records' keys if the topic is deduplicated.
//!
//! Records and keys are not part of the encoded metadata. `log/entry.rs` writes them after it.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Command, StampedStep};
use crate::types::record_batch::HEADER_BYTES;
use crate::types::{BatchKeys, RecordBatch, SentKeys, TopicPartition};

/// One record batch for one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The destination partition.
    pub to: TopicPartition,
    /// Length of the whole batch in bytes. The metadata holds the length, and the bytes follow the metadata.
    pub records_len: u32,
    /// The batch as the client sent it, or without the records that are duplicates. Not part of the metadata.
    /// A stage whose batches are on disk keeps only the header here.
    #[serde(skip)]
    pub records: Bytes,
    /// The records' keys, if the topic is deduplicated. An entry stores them after the metadata.
    #[serde(skip)]
    pub keys: Option<Arc<BatchKeys>>,
}

impl Batch {
    /// Creates a batch for the partition `to`.
    pub fn new(to: TopicPartition, records: &RecordBatch) -> Self {
        let records = records.bytes().clone();
        let records_len = u32::try_from(records.len()).expect("a batch is smaller than a request, at most 100 MiB");
        Self { to, records_len, records, keys: None }
    }

    /// Attaches the records' keys.
    #[must_use]
    pub fn with_keys(self, keys: BatchKeys) -> Self {
        Self { keys: Some(Arc::new(keys)), ..self }
    }

    /// Attaches the keys that were extracted from the batch, if any, with no record marked as dropped.
    #[must_use]
    pub fn with_sent_keys(self, keys: Option<&SentKeys>) -> Self {
        match keys {
            Some(sent) => self.with_keys(BatchKeys::whole(sent.keys.clone())),
            None => self,
        }
    }

    /// Returns the batch's size in an entry, without the fixed overhead.
    pub fn size_bytes(&self) -> usize {
        self.records.len() + self.keys.as_ref().map_or(0, |keys| keys.keys.size_bytes() + 4 * keys.dropped().len())
    }

    /// Returns whether deduplication dropped every record. Such a batch takes no offsets and is not stored.
    pub(in crate::state) fn is_all_duplicates(&self) -> bool {
        self.keys.is_some() && self.records_len as usize == HEADER_BYTES
    }

    /// Returns the header as the producer sent it, before deduplication. A retry carries this header.
    pub fn as_sent(&self) -> RecordBatch {
        let view = self.view();
        match self.keys.as_ref().and_then(|keys| keys.cut.as_ref()) {
            Some(cut) => view.header_as_sent(cut.sent_crc, cut.sent_max_timestamp),
            None => view,
        }
    }

    /// Returns a view for reading the header.
    pub fn view(&self) -> RecordBatch {
        RecordBatch::stored(self.records.clone())
    }
}

/// Matches the commands that have no batches. Unlike `_`, it makes a new command fail to compile until it is listed.
macro_rules! without_batches {
    () => {
        Command::OffsetCommit(_)
            | Command::InitProducerId(_)
            | Command::TxnBegin(_)
            | Command::TxnAbort(_)
            | Command::CreateTopics(_)
            | Command::DeleteTopics(_)
            | Command::AlterConfigs(_)
            | Command::Expire(_)
            | Command::DropStages(_)
            | Command::TrimPartitions(_)
            | Command::HandOver(_)
            | Command::CreatePartitions(_)
            | Command::DeleteRecords(_)
            | Command::DeleteOffsets(_)
            | Command::Compact(_)
            | Command::FusedArm(_)
            | Command::FusedForget(_)
            | Command::TxnStaging { .. }
            | Command::RaiseFeatureLevel(_)
            | Command::RevokeGrants(_)
            | Command::StampedOffsetCommit(..)
            | Command::Security(_)
            | Command::Archive(_)
            | Command::RaiseTieredOffsets(_)
            | Command::ExpireReceipts(_)
            | Command::AwaitTopics(..)
            | Command::TxnRecovered
            | Command::LinkUpdate(..)
            | Command::Group(_)
    };
}

impl Command {
    /// Returns the command's batches, in the order in which their bytes follow the metadata.
    pub fn batches(&self) -> &[Batch] {
        match self {
            Command::Produce(batches) => batches,
            Command::TxnChunk(chunk) => &chunk.batches,
            Command::TxnCommit(commit) | Command::TxnCommitAndGrant(commit) => &commit.batches,
            Command::ProduceBehind(produce) => &produce.batches,
            Command::Fused(fused) | Command::StampedFused(_, fused) => &fused.batches,
            Command::TxnStep(step) | Command::StampedStep(StampedStep { step, .. }) => &step.batches,
            Command::AppendStep(append) => &append.step.step.batches,
            Command::Atomic(atomic) => &atomic.writes.batches,
            Command::Link(change) => change.batches(),
            Command::Queue(change) => change.batches(),
            without_batches!() => &[],
        }
    }

    /// Returns the command's batches mutably, so that the decoder can fill in their bytes.
    pub fn batches_mut(&mut self) -> &mut [Batch] {
        match self {
            Command::Produce(batches) => batches,
            Command::TxnChunk(chunk) => &mut chunk.batches,
            Command::TxnCommit(commit) | Command::TxnCommitAndGrant(commit) => &mut commit.batches,
            Command::ProduceBehind(produce) => &mut produce.batches,
            Command::Fused(fused) | Command::StampedFused(_, fused) => &mut fused.batches,
            Command::TxnStep(step) | Command::StampedStep(StampedStep { step, .. }) => &mut step.batches,
            Command::AppendStep(append) => &mut append.step.step.batches,
            Command::Atomic(atomic) => &mut atomic.writes.batches,
            Command::Link(change) => change.batches_mut(),
            Command::Queue(change) => change.batches_mut(),
            without_batches!() => &mut [],
        }
    }
}
