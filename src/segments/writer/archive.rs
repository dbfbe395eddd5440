//! The writer's part of tiered storage: it seals idle segments, records which are archived, and evicts their files.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::queue::{ArchiveJob, Fetched};
use super::{Stop, Writer};
use crate::segments::archive::digest;
use crate::segments::format::segment::IndexBytes;
use crate::segments::partition::{Archived, Evictable, Partition};
use crate::state::archive::{ArchiveEffect, BundleId, Row};

impl Writer {
    pub(super) fn run_archive_job(&mut self, job: ArchiveJob) -> Result<(), Stop> {
        match job {
            ArchiveJob::Follow(effects) => effects.into_iter().try_for_each(|effect| self.follow(effect)),
            ArchiveJob::PutBack(fetched) => self.put_back(*fetched),
            ArchiveJob::Evict(segments) => {
                self.evict_files(&segments);
                Ok(())
            }
        }
    }

    fn follow(&mut self, effect: ArchiveEffect) -> Result<(), Stop> {
        let (ArchiveEffect::Sealed(of, _) | ArchiveEffect::Archived { of, .. } | ArchiveEffect::Unarchived(of, _)) =
            effect;
        self.complete(of..=of)?;
        let partition = self.partitions.get(&of).expect("state names only partitions that it has").clone();
        match effect {
            ArchiveEffect::Sealed(_, base) => return self.seal(&partition, base.0),
            ArchiveEffect::Archived { bundle, bundle_len, row, .. } => note_row(&partition, bundle, bundle_len, row),
            ArchiveEffect::Unarchived(_, next) => {
                let segment = partition.segment_from(next.0 - 1).filter(|segment| segment.next == next.0);
                let mut list = partition.files.lock();
                if let Some(segment) = segment.filter(|segment| list.is_local(segment.base)) {
                    list.archived.remove(&segment.base);
                }
            }
        }
        Ok(())
    }

    /// Rolls if the active segment has this base offset and has records. An empty segment follows it, as in Kafka.
    fn seal(&mut self, partition: &Arc<Partition>, base: i64) -> Result<(), Stop> {
        let active = partition.files.lock().live().last().copied();
        let Some(segment) = active.filter(|segment| segment.base == base && segment.len > 0) else { return Ok(()) };
        let (mut sealed, mut out) = (segment, IndexBytes::default());
        sealed.seal(&mut out);
        self.append(partition, &segment, sealed, &[], &out)?;
        self.start_segment(partition, sealed.next)?;
        self.dirty.insert((partition.id, sealed.next));
        Ok(())
    }

    /// Makes an evicted segment local, unless it has changed, or its old files are still to be removed.
    fn put_back(&mut self, Fetched { partition, segment, draft, done }: Fetched) -> Result<(), Stop> {
        let shared = self.shared.clone();
        let held = shared.compactor.held.lock();
        let is_live = partition.files.lock().live().contains(&segment);
        let is_accepted = *held == 0
            && is_live
            && self.partitions.get(&partition.id).is_some_and(|now| Arc::ptr_eq(now, &partition))
            && partition.evicted(segment.base).is_some()
            && !self.removals.has_leftovers(partition.id, segment.name());
        if is_accepted {
            self.move_draft(&partition, &draft, &segment)?;
            partition.files.lock().archived.entry(segment.base).and_modify(|archived| archived.is_local = true);
            shared.has_new_evictions.store(true, Ordering::Relaxed);
        } else {
            draft.discard(&**self.files().disk());
        }
        let _ = done.send(is_accepted);
        Ok(())
    }

    /// Marks segments as evicted, unless they have changed since they were selected. Readers then use the store. The
    /// files stay until a manifest without them is durable.
    fn evict_files(&mut self, segments: &[Evictable]) {
        let shared = self.shared.clone();
        // A checkpoint that is being received relies on the local files.
        let held = shared.compactor.held.lock();
        for evictable in segments.iter().filter(|_| *held == 0) {
            let Some(partition) = self.partitions.get(&evictable.of) else { continue };
            let Some(segment) = partition.segment_at(evictable.base) else { continue };
            {
                let mut list = partition.files.lock();
                let is_live =
                    list.pending.is_empty() && list.live().first().is_some_and(|first| first.base <= segment.base);
                match list.archived.get_mut(&segment.base) {
                    Some(archived) if is_live && archived.is_local && archived.bundle == evictable.bundle => {
                        archived.is_local = false;
                    }
                    Some(_) | None => continue,
                }
            }
            self.dirty.remove(&(partition.id, segment.base));
            self.removals.note_leftovers(&shared, partition, segment.name());
            shared.has_new_evictions.store(true, Ordering::Relaxed);
            metrics::counter!("katomic_archive_evicted_bytes_total").increment(segment.len);
        }
    }
}

/// Records where a segment is in the store, if this node's segment is the one that was uploaded.
fn note_row(partition: &Partition, bundle: BundleId, bundle_len: u64, row: Row) {
    let own = partition.segment_at(row.base.0).filter(|segment| digest(segment) == row.digest);
    let mut list = partition.files.lock();
    let is_local = list.is_local(row.base.0);
    // A compaction that is still running here may replace the files.
    if own.is_none() || !list.pending.is_empty() {
        if is_local {
            list.archived.remove(&row.base.0);
        }
        let (topic, partition, offset) = (&*partition.topic, partition.id.partition, row.base.0);
        return tracing::warn!(topic, partition, offset, "an archived segment differs from this node's, which is kept");
    }
    let Row { position, unstamped_max, .. } = row;
    list.archived.insert(row.base.0, Archived { bundle, bundle_len, position, unstamped_max, is_local });
}
