//! The work that an entry gives the compaction thread: to compact segments, or to merge compacted ones.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::types::{Offset, TopicPartition};

/// Compacts the segments of a partition that end at or before an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compact {
    /// The partition.
    pub of: TopicPartition,
    /// The exclusive end of the compacted range. It is a segment boundary.
    pub upto: Offset,
    /// `delete.retention.ms`: how long after the entry's time a tombstone stays, if this is its first compaction.
    ///
    /// From feature level 4 on, `i64::MIN` plus an offset asks to merge the segments from that offset on instead.
    /// Entries and manifests thereby keep their layout.
    pub delete_retention_ms: i64,
}

impl Compact {
    /// Asks to merge the segments within these offsets.
    pub(crate) fn merge(of: TopicPartition, offsets: Range<Offset>) -> Self {
        Self { of, upto: offsets.end, delete_retention_ms: i64::MIN + offsets.start.0 }
    }

    pub(crate) fn is_merge(&self) -> bool {
        Self::merged_from(self.delete_retention_ms).is_some()
    }

    /// Returns the first offset of the merge that this value of the field stands for.
    pub(crate) fn merged_from(delete_retention_ms: i64) -> Option<i64> {
        (delete_retention_ms < -1).then(|| delete_retention_ms - i64::MIN)
    }
}
