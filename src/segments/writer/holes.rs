//! Leaves holes for the large batches that the Raft log has stored, and fills them when their linked file is mostly
//! unused (`linked`).

use std::ops::Range;
use std::time::Duration;

use super::{Stop, Writer};
use crate::config::limits::FREE_BYTES_MIN;
use crate::os::Instant;
use crate::segments::files::is_being_read;
use crate::segments::format::offset_index::read_exact;
use crate::segments::format::segment::{Kind, Segment};
use crate::segments::linked::{Holes, Key};
use crate::segments::manifest::is_no_space;
use crate::segments::partition::{Partition, TailBatch};
use crate::types::record_batch::HEADER_BYTES;

/// The bytes of holes that one step fills. The writer's other work waits meanwhile.
const STEP_BYTES: u64 = 4 << 20;
/// The pause between two steps, which leaves the disk to the Raft log.
pub(super) const STEP_PAUSE: Duration = Duration::from_millis(50);
/// The pause after a look that found nothing to do.
const LOOK_PAUSE: Duration = Duration::from_millis(500);

/// When the writer next works on the linked files.
#[derive(Debug, Default)]
pub(super) struct Upkeep {
    next_at: Option<Instant>,
    /// The last look found work, so there may be more.
    pub is_busy: bool,
}

impl Writer {
    /// Appends batches to a segment's `.log` file.
    pub(super) fn write_log(
        &self,
        partition: &Partition,
        segment: &Segment,
        batches: &[TailBatch],
    ) -> Result<(), Stop> {
        let name = segment.name();
        let path = self.files().path(partition, name, Kind::Log);
        let write = |slices: &[&[u8]], position| {
            self.retry_no_space(&path, || self.files().write(partition, name, Kind::Log, slices, position))
        };
        let prefixes: Vec<_> = batches.iter().map(TailBatch::prefix).collect();
        let mut slices: Vec<&[u8]> = Vec::with_capacity(2 * batches.len());
        let (mut position, mut end) = (segment.len, segment.len);
        for (batch, prefix) in batches.iter().zip(&prefixes) {
            let bytes = batch.records.bytes();
            // The header stays, for lookups and index rebuilds. The last byte stays, so that the file has its length.
            let hole = end + HEADER_BYTES as u64..end + bytes.len() as u64 - 1;
            end += bytes.len() as u64;
            slices.push(prefix);
            if self.refer((partition, segment), batch, hole) {
                slices.push(&bytes[prefix.len()..HEADER_BYTES]);
                write(&slices, position)?;
                (slices, position) = (vec![&bytes[bytes.len() - 1..]], end - 1);
            } else {
                slices.push(&bytes[prefix.len()..]);
            }
        }
        if slices.is_empty() { Ok(()) } else { write(&slices, position) }
    }

    /// Makes a reference for `hole`, unless a lagging consumer is about to read the batch from the page cache.
    fn refer(&self, (partition, segment): (&Partition, &Segment), batch: &TailBatch, hole: Range<u64>) -> bool {
        batch.offset_in_entry.filter(|_| !is_being_read(partition)).is_some_and(|offset| {
            let offset = u64::from(offset.get()) + HEADER_BYTES as u64;
            self.files().linked.refer((partition.id, segment.name()), hole, batch.index, offset)
        })
    }

    /// Does the next step of the work on the linked files, if one is due.
    pub(super) fn tend_linked_files(&mut self) -> Result<(), Stop> {
        if self.upkeep.next_at.is_none_or(|at| at <= Instant::now()) {
            let is_busy = self.free_linked_space()?;
            self.upkeep =
                Upkeep { next_at: Some(Instant::now() + if is_busy { STEP_PAUSE } else { LOOK_PAUSE }), is_busy };
        }
        Ok(())
    }

    /// Removes an unused linked file, or fills some holes. Returns false if there was nothing to do.
    pub(super) fn free_linked_space(&self) -> Result<bool, Stop> {
        let linked = &self.files().linked;
        if linked.remove_unused().map_err(Stop::Failed)? {
            return Ok(true);
        }
        let is_live = |(of, name): &Key| {
            let is_listed = |partition: &Partition| partition.files.lock().local().any(|of| of.name() == *name);
            self.partitions.get(of).is_some_and(|partition| is_listed(partition))
        };
        match linked.holes_to_fill(STEP_BYTES, is_live) {
            // The space comes back only when all holes are filled, and the Raft log must not run out before that.
            Some(holes) if self.free_bytes()? > holes.bytes_left + FREE_BYTES_MIN => self.fill(&holes),
            Some(_) | None => Ok(false),
        }
    }

    fn fill(&self, holes: &Holes) -> Result<bool, Stop> {
        let (partition, name) = (&self.partitions[&holes.of.0], holes.of.1);
        let path = self.files().path(partition, name, Kind::Log);
        for range in &holes.ranges {
            let mut bytes = vec![0; (range.end - range.start) as usize];
            let file = self.files().get(partition, name, Kind::Log, false);
            let file = match file.and_then(|file| read_exact(&*file, &mut bytes, range.start).map(|()| file)) {
                Ok(file) => file,
                Err(error) => {
                    tracing::warn!(file = %path.display(), %error, "cannot copy a batch from its linked log file");
                    self.files().linked.give_up(holes);
                    return Ok(true);
                }
            };
            match file.write_all_at(&[&bytes], range.start) {
                Ok(()) => {}
                Err(error) if is_no_space(&error) => return Ok(false),
                Err(error) => return Err(Stop::Failed(format!("{}: {error}", path.display()))),
            }
        }
        Ok(true)
    }
}
