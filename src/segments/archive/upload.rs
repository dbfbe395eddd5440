//! Finds the segments that the store lacks, and reads them for an upload. Every byte is verified on the way, so that
//! damage on this node's disk does not replace the other replicas' intact copies.

use std::sync::Arc;

use bytes::Bytes;

use super::digest;
use crate::segments::format::segment::{Kind, Segment};
use crate::segments::format::walk::{Fault, Walk};
use crate::segments::partition::Partition;
use crate::segments::reader::by_time::greatest_from;
use crate::segments::reader::read;
use crate::segments::{SegmentError, Segments};
use crate::state::archive::Row;
use crate::types::checksum::crc32c;
use crate::types::{Offset, TopicPartition};

/// How much of a log file is read at a time, unless one batch is larger.
const CHUNK_BYTES: u64 = if cfg!(test) { 4 << 10 } else { 1 << 20 };

/// A sealed segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sealed {
    pub of: TopicPartition,
    /// Whether it can be uploaded now. It cannot while its partition waits for a compaction or a repair.
    pub is_ready: bool,
    /// Whether this node has its files.
    pub is_local: bool,
    pub(super) segment: Segment,
}

impl Sealed {
    /// Returns the size of its files.
    pub fn bytes(&self) -> u64 {
        self.segment.index_len() + self.segment.time_index_len() + self.segment.len
    }

    /// Returns its offsets.
    pub fn offsets(&self) -> std::ops::Range<i64> {
        self.segment.base..self.segment.next
    }

    /// Returns the time of its last entry.
    pub fn written_ms(&self) -> i64 {
        self.segment.entries_ms.1
    }
}

/// An active segment that has records.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Active {
    pub of: TopicPartition,
    pub base: Offset,
    pub bytes: u64,
    /// The time of its first entry.
    pub began_ms: i64,
}

impl Segments {
    /// Returns the sealed segment that ends before `next`, evicted or not.
    pub(crate) fn sealed(&self, of: TopicPartition, next: Offset) -> Option<Sealed> {
        let partition = self.shared.table.read().get(&of).cloned()?;
        let segment = partition.segment_from(next.0 - 1).filter(|segment| segment.next == next.0)?;
        let is_intact = !self.shared.damage.concerns(of);
        let list = partition.files.lock();
        Some(Sealed {
            of,
            is_ready: is_intact && list.pending.is_empty(),
            is_local: list.is_local(segment.base),
            segment,
        })
    }

    /// Returns a partition's sealed segments from offset `from` on, and its active segment. Reads no files.
    pub(crate) fn unarchived(&self, of: TopicPartition, from: Offset) -> (Vec<Sealed>, Option<Active>) {
        let Some(partition) = self.shared.table.read().get(&of).cloned() else { return (Vec::new(), None) };
        let is_intact = !self.shared.damage.concerns(of);
        let list = partition.files.lock();
        let Some((last, sealed)) = list.live().split_last() else { return (Vec::new(), None) };
        let is_ready = is_intact && list.pending.is_empty();
        let sealed = sealed[sealed.partition_point(|segment| segment.base < from.0)..].iter();
        let sealed = sealed.filter(|segment| list.is_local(segment.base));
        let active = Active { of, base: Offset(last.base), bytes: last.len, began_ms: last.entries_ms.0 };
        (
            sealed.map(|segment| Sealed { of, is_ready, is_local: true, segment: *segment }).collect(),
            (last.len > 0).then_some(active),
        )
    }
}

/// Reads the files of one segment in the order of a bundle.
pub(crate) struct Upload {
    segments: Segments,
    sealed: Sealed,
    /// None until the indexes are read.
    log: Option<(Arc<Partition>, Walk)>,
    unstamped_max: Option<i64>,
}

impl Upload {
    pub fn new(segments: Segments, sealed: Sealed) -> Self {
        Self { segments, sealed, log: None, unstamped_max: None }
    }

    /// Returns the next verified bytes, or None at the end. Reads files.
    ///
    /// # Errors
    /// If the segment is gone or damaged. Damage is listed for repair.
    pub fn next_chunk(&mut self) -> Result<Option<Bytes>, SegmentError> {
        let Some((partition, walk)) = &mut self.log else { return self.open().map(Some) };
        let chunk = next_batches(walk, &mut self.unstamped_max);
        chunk.map_err(|fault| self.segments.shared.report(partition, &self.sealed.segment, fault))
    }

    /// Opens the log file, and returns both indexes.
    fn open(&mut self) -> Result<Bytes, SegmentError> {
        let (shared, segment) = (&self.segments.shared, &self.sealed.segment);
        let live = shared.live_segment((self.sealed.of, segment.name()));
        let (partition, _) = live.filter(|(_, now)| now == segment).ok_or(SegmentError::OffsetOutOfRange)?;
        let failed = |kind| {
            let path = shared.files.path(&partition, segment.name(), kind);
            move |source| SegmentError::Io { path, source }
        };
        // Bypass the cache of open files, so that the files that clients use are not evicted.
        let open = |kind| shared.files.open_complete(&partition, segment.name(), kind);
        let mut indexes = Vec::new();
        let both = [
            (Kind::Index, segment.index_len(), segment.index.crc),
            (Kind::TimeIndex, segment.time_index_len(), segment.time_index.crc),
        ];
        for (kind, len, crc) in both.into_iter().filter(|(_, len, _)| *len > 0) {
            match open(kind).and_then(|file| read(&*file, 0, len as usize)) {
                Ok(bytes) if crc32c(&bytes) == crc => indexes.extend_from_slice(&bytes),
                result => {
                    shared.check_index(&partition, segment, kind)?;
                    return Err(failed(kind)(result.err().unwrap_or(std::io::ErrorKind::InvalidData.into())));
                }
            }
        }
        let walk = Walk::whole(open(Kind::Log).map_err(failed(Kind::Log))?, shared.damage.rules(segment));
        self.log = Some((partition, walk));
        Ok(indexes.into())
    }

    /// Returns the row of the segment, which was read to its end and starts at `position` of its bundle.
    pub fn row(&self, position: u64) -> Row {
        let Sealed { of, segment, .. } = &self.sealed;
        let (base, next) = (Offset(segment.base), Offset(segment.next));
        Row {
            partition: of.partition,
            base,
            next,
            position,
            digest: digest(segment),
            unstamped_max: self.unstamped_max,
        }
    }
}

/// Verifies about [`CHUNK_BYTES`] of batches in memory, and returns those very bytes.
fn next_batches(walk: &mut Walk, unstamped_max: &mut Option<i64>) -> Result<Option<Bytes>, Fault> {
    let Some(first) = walk.peek()? else { return Ok(None) };
    let end = first.end().max(first.position + CHUNK_BYTES);
    walk.expect_until(end);
    walk.buffer_expected();
    while let Some(header) = walk.peek()?.filter(|header| header.end() <= end) {
        if header.is_unstamped {
            let greatest = greatest_from(&walk.load(&header)?, header.base, 0);
            *unstamped_max = Some(greatest).max(*unstamped_max);
        } else {
            walk.verify(&header)?;
        }
    }
    walk.copy(first.position..walk.place().position).map(Some)
}
