//! Joins neighbouring compacted segments into one. Their batches stay as they are.

use super::{Passes, Rewritten, Stopped};
use crate::segments::format::segment::Compacted;
use crate::segments::shared::compactor::{Replaced, Step};
use crate::segments::writer::queue::Job;

impl Passes<'_> {
    /// Copies all sources into one segment, and passes it to the segment writer. Does nothing if one was deleted.
    pub(super) fn merge(&mut self) -> Result<(), Stopped> {
        let (first, (bytes, ..)) = (self.sources[0].segment, self.stats());
        let (mut out, mut whole) = (self.new_draft(first.base, bytes)?, first);
        self.left = bytes;
        for at in 0..self.sources.len() {
            let Some(mut batches) = self.open(at)? else { return Ok(()) };
            while let Some(batch) = self.next(at, &mut batches)? {
                self.moved += batch.size_bytes() as u64;
                out.push(&batch).map_err(Stopped::Write)?;
            }
            let part = self.sources[at].segment;
            (whole.next, whole.entries_ms.1) = (part.next, part.entries_ms.1);
            // No tombstone may go earlier than it would have.
            whole.compacted.horizon_ms = whole.compacted.horizon_ms.max(part.compacted.horizon_ms);
        }
        let Rewritten { segment, crc, .. } = out.finish().map_err(Stopped::Write)?;
        let by = self.work.pending.index.0;
        whole.compacted = Compacted { by, written_by: by, crc, ..whole.compacted };
        let replaced =
            Replaced { old: first.name(), new: Some(segment.with_metadata_of(&whole)), draft: self.draft.take() };
        self.shared.queue.push(vec![Job::Compacted(self.work.number, Step::Ready(Box::new(replaced)))]);
        Ok(())
    }
}
