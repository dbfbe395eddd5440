//! A partition's unfinished compactions, as the manifest lists them.

use serde::{Deserialize, Serialize};

use crate::segments::format::segment::Segment;
use crate::state::command::Compact;
use crate::types::LogIndex;

/// A compaction that an entry requested and that this node has not finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::segments) struct Pending {
    /// The entry's index.
    pub index: LogIndex,
    /// Segments that end at or before this offset are compacted.
    pub upto: i64,
    /// The entry's time.
    pub now_ms: i64,
    /// How long tombstones are kept after their first compaction (`delete.retention.ms`).
    pub delete_retention_ms: i64,
}

impl Pending {
    /// Returns the first offset to merge, if this is a merge.
    pub fn merged_from(&self) -> Option<i64> {
        Compact::merged_from(self.delete_retention_ms)
    }

    /// Returns whether it may rewrite a segment under the name that this segment already has.
    pub fn may_write(&self, segment: &Segment) -> bool {
        segment.compacted.written_by == self.index.0 && segment.compacted.by < self.index.0
    }
}
