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
        let bytes = written.bytes;
        self.written.push_back(written);
        // Evict before more is admitted: the writer's next job may be a long sync.
        self.evict_excess();
        self.shared.queue.written(bytes);
    }

    /// Evicts all that should leave the tails.
    pub(super) fn trim(&mut self) {
        let Some(least) = self.shared.pins.least() else { return };
        self.evict_compacted(least);
        self.evict_excess();
    }

    /// What a reader's pin keeps beyond the tails' limit counts as unwritten. A read that waits for a slow disk would
    /// otherwise keep everything that is produced meanwhile.
    fn evict_excess(&mut self) {
        if self.resident_bytes > self.shared.tail_bytes_max
            && let Some(least) = self.shared.pins.least()
        {
            self.evict_oldest(least);
        }
        self.shared.queue.set_pinned(self.resident_bytes.saturating_sub(self.shared.tail_bytes_max));
    }

    /// Evicts written batches, oldest first, until the tails are within their limit or a reader's pin prevents it.
    fn evict_oldest(&mut self, least: LogIndex) {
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
