//! What the partitions and the writer hold of a compaction: its request, and the steps that it hands over.

use serde::{Deserialize, Serialize};

use super::Replaced;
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

impl crate::segments::Segments {
    /// Returns whether a compaction of the topic has not finished.
    pub(crate) fn is_compacting(&self, topic: crate::types::TopicId) -> bool {
        let table = self.shared.table.read();
        table.values().any(|partition| partition.id.topic == topic && !partition.files.lock().pending.is_empty())
    }
}
