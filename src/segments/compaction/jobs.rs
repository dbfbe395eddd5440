//! What other parts of `segments` hold of a compaction: its request, its results, and a guard that delays them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Draft;
use crate::segments::Shared;
use crate::segments::format::segment::{Segment, SegmentName};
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

/// A progress report from the compaction thread to the segment writer.
#[derive(Debug)]
pub(in crate::segments) enum Step {
    /// A segment is ready.
    Ready(Box<Replaced>),
    /// All segments are done.
    Done,
    /// A segment is damaged: the compaction must wait for its repair.
    Damaged,
    /// A file cannot be read. The remaining segments stay unchanged.
    Unreadable,
    /// A file cannot be written, and the node must stop.
    Failed(String),
}

/// The result of compacting one segment.
#[derive(Debug)]
pub(in crate::segments) struct Replaced {
    /// The segment that is replaced.
    pub old: SegmentName,
    /// Its replacement, or None if no record remains.
    pub new: Option<Segment>,
    /// The new files, if the segment was rewritten.
    pub draft: Option<Draft>,
}

/// Prevents segments from being replaced. A node that receives a checkpoint relies on the segments that it already has.
pub(in crate::segments) struct Hold(Arc<Shared>);

impl Hold {
    pub(in crate::segments) fn new(shared: &Arc<Shared>) -> Self {
        *shared.compactor.held.lock() += 1;
        Self(shared.clone())
    }
}

impl std::fmt::Debug for Hold {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Hold")
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        *self.0.compactor.held.lock() -= 1;
    }
}

impl crate::segments::Segments {
    /// Returns whether a compaction of the topic has not finished.
    pub(crate) fn is_compacting(&self, topic: crate::types::TopicId) -> bool {
        let table = self.shared.table.read();
        table.values().any(|partition| partition.id.topic == topic && !partition.files.lock().pending.is_empty())
    }
}
