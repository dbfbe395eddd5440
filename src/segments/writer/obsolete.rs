//! Drops segments ahead of the log, on a node that lacks the space to fetch a checkpoint.
//!
//! A checkpoint is committed, so a segment that it no longer has is deleted in every future of this node. No other
//! segment is dropped, and the vote, the Raft log and the state stay as they are. The segments leave a gap, as after a
//! compaction. Their files go like all others, after this node's next manifest is durable.
//!
//! The node may still continue from the log, if a new leader has it. It then applies the deletion before it can serve
//! as the leader or as a fresh follower.

use std::sync::atomic::Ordering;

use super::queue::{Obsolete, ObsoleteJob};
use super::{Stop, Writer};
use crate::types::LogIndex;

impl Writer {
    pub(super) fn drop_obsolete(&mut self, job: ObsoleteJob) -> Result<(), Stop> {
        // A checkpoint says nothing about what was applied after it.
        if let Some(visible) = self.shared.pins.visible().filter(|visible| *visible < job.checkpoint) {
            job.partitions.iter().try_for_each(|obsolete| self.drop_segments_of(obsolete, visible))?;
        }
        let _ = job.done.send(());
        Ok(())
    }

    fn drop_segments_of(&mut self, obsolete: &Obsolete, visible: LogIndex) -> Result<(), Stop> {
        let id = obsolete.of;
        self.write_gathered(id..=id)?;
        let Some(partition) = self.partitions.get(&id).filter(|_| !self.copies.is_pending(id)).cloned() else {
            return Ok(());
        };
        let Some(last) = partition.files.lock().live().last().copied() else { return Ok(()) };
        // If the active segment goes, an empty one marks where the other replicas begin their next. Without it, the
        // log would fill this node's segments from another offset, and they would never be the same as theirs again.
        let is_behind = obsolete.first_kept.filter(|first| last.next < *first);
        let below = match (obsolete.first_kept, is_behind) {
            (_, Some(_)) if !obsolete.may_skip => last.base,
            (Some(first), _) => first,
            (None, _) => i64::MAX,
        };
        let dropped = self.drop_segments(&partition, visible, below);
        if let Some(first) = is_behind.filter(|_| obsolete.may_skip) {
            self.start_segment(&partition, first)?;
            self.dirty.insert((id, first));
        }
        let mut evicted = 0;
        for (segment, archived) in &obsolete.evicted {
            let mut list = partition.files.lock();
            if list.pending.is_empty() && list.local().any(|own| own == segment) {
                list.archived.insert(segment.base, *archived);
                drop(list);
                self.dirty.remove(&(id, segment.base));
                self.removals.note_leftovers(&self.shared, &partition, segment.name());
                metrics::counter!("katomic_archive_evicted_bytes_total").increment(segment.len);
                evicted += 1;
            }
        }
        if dropped + evicted > 0 {
            // The next checkpoint differs from the last one, although no entry lies between them.
            self.shared.has_new_evictions.store(true, Ordering::Relaxed);
            let (topic, partition) = (&*partition.topic, id.partition);
            tracing::info!(topic, partition, dropped, evicted, "removing segments that the leader no longer has");
        }
        Ok(())
    }
}
