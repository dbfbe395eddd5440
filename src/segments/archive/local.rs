//! Local retention: selects the archived segments whose files this node may remove.

use std::sync::atomic::Ordering;

use crate::segments::Segments;
use crate::segments::partition::{Archived, Evictable};
use crate::segments::writer::queue::{ArchiveJob, Job};
use crate::types::{Offset, TopicPartition};

/// How much of a partition stays on the local disk. A negative value means no limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LocalLimits {
    pub ms: i64,
    pub bytes: i64,
}

impl Segments {
    /// Returns the archived segments of a partition, oldest first, except those that are evicted and end at or below
    /// `tiered_offset`. As with retention, one is due if enough bytes follow it or its records are too old, and all
    /// before it are due.
    pub(crate) fn evictable(
        &self,
        (of, tiered_offset): (TopicPartition, Offset),
        limits: LocalLimits,
        now_ms: i64,
    ) -> Vec<Evictable> {
        let Some(partition) = self.shared.table.read().get(&of).cloned() else { return Vec::new() };
        let list = partition.files.lock();
        let mut left: u64 = list.live().iter().map(|segment| segment.len).sum();
        let (mut found, mut is_due) = (Vec::new(), true);
        for segment in list.live() {
            let (base, next, bytes, written_ms) =
                (segment.base, Offset(segment.next), segment.len, segment.entries_ms.1);
            left -= bytes;
            let archived = list.archived.get(&base).filter(|archived| archived.is_local || next > tiered_offset);
            let Some(&Archived { bundle, bundle_len, is_local, .. }) = archived else { continue };
            // A timestamp in the future must not keep files on the disk.
            let greatest_ms = Some(segment.facts().greatest_ms).filter(|ms| *ms <= now_ms).unwrap_or(written_ms);
            is_due &= u64::try_from(limits.bytes).is_ok_and(|limit| left >= limit)
                || (limits.ms >= 0 && now_ms.saturating_sub(greatest_ms) > limits.ms);
            let is_damaged = is_local && self.shared.damage.finding((of, segment.name())).is_some();
            found.push(Evictable {
                of,
                base,
                next,
                bundle,
                bundle_len,
                bytes,
                written_ms,
                is_due,
                is_local,
                is_damaged,
            });
        }
        found
    }

    /// Has the writer evict these segments, whose bundles the caller has found in the store. Their files are removed
    /// after the next checkpoint.
    pub(crate) fn evict(&self, segments: Vec<Evictable>) {
        self.shared.queue.push(vec![Job::Archive(Box::new(ArchiveJob::Evict(segments)))]);
    }

    /// Returns whether segments were evicted or fetched back since the last checkpoint. That needs no new entry, so a
    /// checkpoint at the same index would differ.
    pub(crate) fn has_new_evictions(&self) -> bool {
        self.shared.has_new_evictions.load(Ordering::Relaxed)
    }
}
