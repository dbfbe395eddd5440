//! Local retention: selects the archived segments whose files this node may remove.

use std::sync::atomic::Ordering;

use crate::segments::Segments;
use crate::segments::writer::queue::{ArchiveJob, Job};
use crate::state::archive::BundleId;
use crate::types::TopicPartition;

/// How much of a partition stays on the local disk. A negative value means no limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LocalLimits {
    pub ms: i64,
    pub bytes: i64,
}

/// An archived segment whose files this node still has.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Evictable {
    pub of: TopicPartition,
    pub base: i64,
    pub bundle: BundleId,
    pub bundle_len: u64,
    pub bytes: u64,
    /// The time of its last entry.
    pub written_ms: i64,
    /// Whether it is beyond the local limits.
    pub is_due: bool,
}

impl Segments {
    /// Returns the archived segments of a partition that are still local, oldest first. As with retention, one is due
    /// if enough bytes remain without it or its records are too old, and all before it are due. A damaged one is
    /// due too: the other replicas may have evicted theirs, and the store has an intact copy.
    pub(crate) fn evictable(&self, of: TopicPartition, limits: LocalLimits, now_ms: i64) -> Vec<Evictable> {
        let Some(partition) = self.shared.table.read().get(&of).cloned() else { return Vec::new() };
        let list = partition.files.lock();
        let mut left: u64 = list.local().map(|segment| segment.len).sum();
        let (mut found, mut is_due) = (Vec::new(), true);
        for segment in list.local() {
            let Some(archived) = list.archived.get(&segment.base) else { continue };
            let (bytes, written_ms) = (segment.len, segment.entries_ms.1);
            left -= bytes;
            // A timestamp in the future must not keep files on the disk.
            let greatest_ms = Some(segment.facts().greatest_ms).filter(|ms| *ms <= now_ms).unwrap_or(written_ms);
            is_due &= u64::try_from(limits.bytes).is_ok_and(|limit| left >= limit)
                || (limits.ms >= 0 && now_ms.saturating_sub(greatest_ms) > limits.ms);
            let is_due = is_due || self.shared.damage.finding((of, segment.name())).is_some();
            let (bundle, bundle_len) = (archived.bundle, archived.bundle_len);
            found.push(Evictable { of, base: segment.base, bundle, bundle_len, bytes, written_ms, is_due });
        }
        found
    }

    /// Has the writer evict these segments, whose bundles the caller has found in the store. Their files are removed
    /// after the next checkpoint.
    pub(crate) fn evict(&self, segments: Vec<Evictable>) {
        self.shared.queue.push(vec![Job::Archive(Box::new(ArchiveJob::Evict(segments)))]);
    }

    /// Returns whether segments were evicted since the last checkpoint. That needs no new entry, so a checkpoint at the
    /// same index would free space.
    pub(crate) fn has_new_evictions(&self) -> bool {
        self.shared.has_new_evictions.load(Ordering::Relaxed)
    }
}
