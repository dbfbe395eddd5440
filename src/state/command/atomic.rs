//! The command of an atomic write, and its result.

use serde::{Deserialize, Serialize};

use super::{Batch, OffsetWrite};
use crate::types::{LogIndex, Offset, PartitionId, Refusal, TopicPartition};

/// Identifies a request that may be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestId {
    /// The hash of the principal and the idempotency key.
    pub key: [u8; 16],
    /// The hash of the request's body.
    pub body: [u8; 16],
}

/// An offset to commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetChange {
    /// The group.
    pub group: String,
    /// The partition and its new offset.
    pub write: OffsetWrite,
    /// The offset that must be committed now, where −1 means none.
    pub expected: Option<Offset>,
}

/// What an atomic write stores, and on which conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writes {
    /// At most one batch for each partition. None has a producer id.
    pub batches: Vec<Batch>,
    /// At most one offset for each group and partition.
    pub offsets: Vec<OffsetChange>,
    /// The log end offsets that partitions must have before this write.
    pub conditions: Vec<(TopicPartition, Offset)>,
    /// The partition count of each topic with records. With these, a repeated request finds its partitions again.
    pub partition_counts: Vec<PartitionId>,
}

/// The command of an atomic write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Atomic {
    /// What to store.
    pub writes: Writes,
    /// The stamp of the offsets.
    pub stamp: LogIndex,
    /// The time by which receipts age. Unlike the entry's time, it does not follow a jump of the clock.
    pub present_ms: i64,
    /// The request to keep a receipt for, and when that receipt expires.
    pub receipt: Option<(RequestId, i64)>,
}

/// Where an atomic write has stored its records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Written {
    /// The index of its entry.
    pub index: LogIndex,
    /// As in [`Writes::partition_counts`].
    pub partition_counts: Vec<PartitionId>,
    /// The base offset of each batch, and the ascending offset deltas of the records that were dropped as duplicates.
    pub batches: Vec<(Offset, Vec<u32>)>,
}

/// The conditions that do not hold, each by its position in [`Writes`], with the actual value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unmet {
    /// Those of [`Writes::conditions`].
    pub conditions: Vec<(usize, Offset)>,
    /// Those of [`Writes::offsets`].
    pub offsets: Vec<(usize, Offset)>,
}

/// The result of an atomic write. Only `Written` has changed anything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AtomicResult {
    /// This request was written.
    Written(Written),
    /// An earlier request with the same key and body was written.
    Replayed(Written),
    /// An earlier request with the same key had another body.
    KeyReused,
    /// A condition does not hold.
    Unmet(Unmet),
    /// Apply has refused the entry.
    Refused(Refusal),
    /// The leader has refused the offset at this position, and proposed nothing.
    OffsetRefused(usize, Refusal),
    /// The request asked only for a receipt, and there is none.
    NoReceipt,
    /// The acknowledgements at these positions name no open record.
    NotOpen(Vec<usize>),
    /// The acknowledgement at this position has an old epoch (`StaleMemberEpoch`), its group is not atomic
    /// (`InvalidRequest`), or its queue has too many settled ranges (`Overloaded`).
    AckRefused(usize, Refusal),
}

impl Writes {
    /// Returns every partition that is written to, committed for, or checked.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        let written = self.batches.iter().map(|batch| batch.to);
        written.chain(self.offsets.iter().map(|it| it.write.of)).chain(self.conditions.iter().map(|it| it.0))
    }
}
