//! Segment statistics for retention and compaction. `segments` reports them, and the leader decides from them.

use super::{Offset, TopicPartition};

/// One segment of a partition. Replicas that have written the same entries report the same values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SegmentFacts {
    /// Offset of its first record.
    pub base: Offset,
    /// The offset after its last record.
    pub next: Offset,
    /// Bytes of its batches.
    pub bytes: u64,
    /// Greatest timestamp of its records; without timestamps, the time of its last entry.
    pub greatest_ms: i64,
    /// Greatest timestamp of its first batch; without timestamps, the time of its entry.
    pub first_ms: i64,
    /// Whether it has been compacted.
    pub compacted: bool,
}

/// The segments of a partition, oldest first; only the last one grows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionFacts {
    /// The partition.
    pub of: TopicPartition,
    /// Its segments that are not wholly below its log start.
    pub segments: Vec<SegmentFacts>,
    /// Whether a compaction is running, is queued, or has failed.
    pub compacting: bool,
}
