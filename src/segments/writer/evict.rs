//! Evicts written batches from the tails, to keep their memory within its limit.

use std::sync::Arc;

use super::Writer;
use crate::segments::partition::Partition;
use crate::types::LogIndex;

/// A written part of a tail, which may be evicted.
pub(super) struct Written {
    pub partition: Arc<Partition>,
    /// Offset after its last batch.
    pub through: i64,
    /// Bytes that are not evicted yet.
    pub bytes: usize,
}

impl Writer {
    /// Moves a part of a tail from the unwritten bytes to the evictable bytes.
    pub(super) fn note_written(&mut self, written: Written) {
        self.resident_bytes += written.bytes;
        self.shared.queue.written(written.bytes);
        self.written.push_back(written);
    }

    /// Evicts written batches, oldest first, until the tails are within their limit or a reader's pin prevents it.
    pub(super) fn trim(&mut self) {
        let Some(least) = self.shared.pins.least() else { return };
        self.evict_compacted(least);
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
                // A reader has pinned an older index. The writer retries soon.
                return;
            }
        }
    }

    /// Evicts the ranges in `Compactions::tails`. A tail would otherwise keep serving records that compaction removed.
    fn evict_compacted(&mut self, least: LogIndex) {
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
        // Keep the ranges that a reader's pin has blocked. The writer retries soon.
        compacted.retain(|id, upto| partitions.get(id).is_some_and(|partition| partition.tail.lock().begin() < *upto));
    }
}
