//! Leaves holes for the large batches that the Raft log has stored, and fills them when their linked file is mostly
//! unused, or partly unused on a full disk (`linked`).

use std::ops::Range;
use std::time::Duration;

use super::{Stop, Writer};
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
/// With this much room, partly unused files are no longer worth their copy.
const AMPLE_ROOM_BYTES: i64 = 1 << 30;

/// When the writer next works on the linked files.
#[derive(Debug, Default)]
pub(super) struct Upkeep {
    next_at: Option<Instant>,
    /// The last look found work, so there may be more.
    pub is_busy: bool,
    /// Space has been scarce, and not all unused space in the linked files has been returned since.
    is_shrinking: bool,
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
            self.upkeep.next_at = Some(Instant::now() + if is_busy { STEP_PAUSE } else { LOOK_PAUSE });
            self.upkeep.is_busy = is_busy;
        }
        Ok(())
    }

    /// Removes an unused linked file, or fills some holes. Returns false if there was nothing to do.
    pub(super) fn free_linked_space(&mut self) -> Result<bool, Stop> {
        if self.files().linked.remove_unused().map_err(Stop::Failed)? {
            return Ok(true);
        }
        let goes_on = self.upkeep.is_shrinking && self.shared.queue.headroom() < AMPLE_ROOM_BYTES;
        self.upkeep.is_shrinking = (goes_on || self.is_space_scarce()) && self.shrink_linked_file()?;
        if self.upkeep.is_shrinking {
            return Ok(true);
        }
        match self.files().linked.holes_to_fill(STEP_BYTES, |of| self.is_live(of)) {
            // The space comes back only when all holes are filled, and the Raft log must not run out before that.
            Some(holes) if self.free_bytes()? > holes.bytes_left + self.shared.space.levels().groups => {
                self.fill(&holes)
            }
            Some(_) | None => Ok(false),
        }
    }

    fn is_live(&self, (of, name): &Key) -> bool {
        self.partitions.get(of).is_some_and(|partition| partition.files.lock().local().any(|of| of.name() == *name))
    }

    /// Moves the batches at the end of a linked file into their segments, and cuts it off. Returns false if no file is
    /// worth that, or the disk has no space for the step.
    fn shrink_linked_file(&self) -> Result<bool, Stop> {
        let Some(end) = self.files().linked.end_to_cut(|of| self.is_live(of)) else { return Ok(false) };
        let bytes: u64 = end.holes.iter().map(|holes| holes.bytes_left).sum();
        if self.free_bytes()? < bytes + self.shared.space.levels().entries {
            return Ok(false);
        }
        for holes in &end.holes {
            if !self.fill(holes)? {
                return Ok(false);
            }
        }
        match self.files().linked.cut(&end) {
            Ok(()) => Ok(true),
            Err(error) if !error.sync && is_no_space(&error.source) => Ok(false),
            Err(error) => Err(Stop::Failed(format!("{}: {}", error.path.display(), error.source))),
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
