//! What stays in memory of what was written.

use std::sync::Arc;

use super::Writer;
use crate::segments::tail::Partition;
use crate::types::LogIndex;

/// A written stretch of a tail that may be trimmed, oldest first.
pub(super) struct Written {
    pub partition: Arc<Partition>,
    /// Offset behind its last batch.
    pub through: i64,
    /// Bytes not trimmed yet.
    pub bytes: usize,
}

impl Writer {
    /// Moves a stretch of a tail from the unwritten bytes to those that may be trimmed.
    pub(super) fn note_written(&mut self, written: Written) {
        self.resident_bytes += written.bytes;
        self.shared.queue.written(written.bytes);
        self.written.push_back(written);
    }

    /// Brings written tails under their bound, oldest first, as far as readers let go of them.
    pub(super) fn trim(&mut self) {
        let Some(least) = self.shared.pins.least() else { return };
        self.leave_compacted(least);
        if self.resident_bytes <= self.shared.tail_bytes_max {
            return;
        }
        while let Some(oldest) = self.written.front_mut() {
            let excess = self.resident_bytes.saturating_sub(self.shared.tail_bytes_max);
            if excess == 0 {
                return;
            }
            let trimmed = oldest.partition.tail.lock().trim(oldest.through, least, excess);
            self.resident_bytes -= trimmed;
            oldest.bytes -= trimmed;
            if oldest.bytes == 0 {
                self.written.pop_front();
            } else if trimmed == 0 {
                // A reader holds an older index: tried again soon.
                return;
            }
        }
    }

    /// What compaction went over is read from the files from now on: the tail still has the records that it left out.
    fn leave_compacted(&mut self, least: LogIndex) {
        let compacted = &mut self.compactions.tails;
        if compacted.is_empty() {
            return;
        }
        for written in &mut self.written {
            let Some(upto) = compacted.get(&written.partition.id) else { continue };
            let trimmed = written.partition.tail.lock().trim(written.through.min(*upto), least, usize::MAX);
            self.resident_bytes -= trimmed;
            written.bytes -= trimmed;
        }
        self.written.retain(|written| written.bytes > 0);
        let partitions = &self.partitions;
        // A reader may hold an older index: tried again soon.
        compacted.retain(|id, upto| partitions.get(id).is_some_and(|partition| partition.tail.lock().begin() < *upto));
    }
}
