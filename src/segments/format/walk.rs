//! Iterates over the batches of a log file and verifies them, for fetches, transfers, compaction, the scrub and repair.
//!
//! A batch's CRC does not cover its base offset, length and leader epoch. These are checked against its neighbours:
//!
//! | field | check |
//! |---|---|
//! | length | The batch ends inside the segment, and the CRC over that length matches. |
//! | base offset | It is where the previous batch ended. In a compacted segment it may be higher. |
//! | leader epoch | It never decreases, and is at most the newest applied term. |
//!
//! A compacted segment also has a CRC of the whole file, which [`Walk::whole`] checks.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;

use super::segment::{Measure, Segment};
use crate::config::limits::STORED_BATCH_BYTES_MAX;
use crate::disk::File;
use crate::segments::SegmentError;
use crate::types::RecordBatch;
use crate::types::checksum::{crc32c, crc32c_append};
use crate::types::record_batch::{HEADER_BYTES, LENGTH_PREFIX_BYTES};

/// Bytes per read while searching for a batch.
const SEEK_BYTES: usize = if cfg!(test) { 512 } else { 16 << 10 };
/// Bytes per read while verifying. They fit the CPU's cache, where the CRC finds them.
const CHUNK_BYTES: usize = if cfg!(test) { 4 << 10 } else { 128 << 10 };
/// The timestamp type, in the low byte of the attributes.
const LOG_APPEND_TIME: u8 = 1 << 3;
/// The first byte of a batch that its CRC covers.
const CRC_FROM: usize = 21;

/// A log file, on this node or on another replica.
pub(in crate::segments) trait Source {
    /// Reads up to `buf.len()` bytes at `position`. Returns 0 at the end of the file.
    fn read_some(&self, buf: &mut [u8], position: u64) -> io::Result<usize>;
}

impl Source for Arc<dyn File> {
    fn read_some(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.read_at(buf, position)
    }
}

/// What the batches of one file must satisfy.
#[derive(Clone, Copy, Debug)]
pub(in crate::segments) struct Rules {
    pub base: i64,
    /// The offset after the segment's last one.
    pub next: i64,
    pub len: u64,
    /// Whether compaction wrote the file, so that offsets may be missing.
    pub has_gaps: bool,
    /// The CRC of the whole file, if it is known.
    pub file_crc: Option<u32>,
    pub epoch_max: i32,
}

impl Rules {
    pub(in crate::segments) fn of(segment: &Segment, epoch_max: i32) -> Self {
        let has_gaps = segment.compacted.written_by > 0;
        let file_crc = has_gaps.then_some(segment.compacted.crc);
        Self { base: segment.base, next: segment.next, len: segment.len, has_gaps, file_crc, epoch_max }
    }

    /// Returns the place of the first batch.
    pub(in crate::segments) fn start(&self) -> Place {
        Place { position: 0, offset: self.base, epoch: 0 }
    }
}

/// The start of a batch, with the lowest base offset and leader epoch that the batch may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::segments) struct Place {
    pub position: u64,
    pub offset: i64,
    pub epoch: i32,
}

/// The header of a batch, and its position.
#[derive(Clone, Copy, Debug)]
pub(in crate::segments) struct Header {
    pub position: u64,
    pub size: usize,
    pub base: i64,
    /// The offset of its last record.
    pub last: i64,
    pub max_timestamp: i64,
    pub records: u32,
    /// See [`RecordBatch::is_unstamped`].
    pub is_unstamped: bool,
    epoch: i32,
    crc: u32,
}

impl Header {
    /// Parses the header at the start of `bytes`. Returns None if it is not a possible batch header.
    pub(in crate::segments) fn parse(bytes: &[u8], position: u64) -> Option<Self> {
        let bytes: &[u8; HEADER_BYTES] = bytes.first_chunk()?;
        let i32_at = |at: usize| bytes[at..].first_chunk().copied().map(i32::from_be_bytes);
        let i64_at = |at: usize| bytes[at..].first_chunk().copied().map(i64::from_be_bytes);
        let size = usize::try_from(i32_at(8)?).ok()? + LENGTH_PREFIX_BYTES;
        let (base, delta) = (i64_at(0)?, i64::from(i32_at(23)?));
        let is_sized = size >= HEADER_BYTES && size as u64 <= STORED_BATCH_BYTES_MAX;
        if bytes[16] != 2 || !is_sized || base < 0 || delta < 0 {
            return None;
        }
        Some(Self {
            position,
            size,
            base,
            last: base.checked_add(delta + 1)? - 1,
            max_timestamp: i64_at(35)?,
            records: i32_at(57)?.unsigned_abs(),
            is_unstamped: i64_at(35)? < i64_at(27)? && bytes[22] & LOG_APPEND_TIME == 0,
            epoch: i32_at(12)?,
            crc: i32_at(17)?.cast_unsigned(),
        })
    }

    /// See [`RecordBatch::filler`].
    pub(in crate::segments) fn is_filler(&self) -> bool {
        self.records == 0
    }

    /// Returns the position after the batch.
    pub(in crate::segments) fn end(&self) -> u64 {
        self.position + self.size as u64
    }

    /// Returns what the indexes need to know of the batch.
    pub(in crate::segments) fn measure(&self) -> Measure {
        Measure { size_bytes: self.size as u64, last: self.last, max_timestamp: self.max_timestamp, entry_ms: 0 }
    }
}

/// Damage that a walk found.
#[derive(Debug)]
pub(in crate::segments) struct Fault {
    /// Where the walk stopped. None if only the CRC of the whole file is wrong, so that any batch may be damaged.
    pub at: Option<Place>,
    /// The last place that is known to be the start of a batch. A repair begins there.
    pub resume: Place,
    /// `InvalidData` for wrong bytes, otherwise the error of the read.
    pub error: io::Error,
}

impl Fault {
    /// Returns the fault for a file that cannot be opened.
    pub(in crate::segments) fn of_file(rules: &Rules, error: io::Error) -> Self {
        Self { at: Some(rules.start()), resume: rules.start(), error }
    }

    pub(in crate::segments) fn into_error(self, path: PathBuf) -> SegmentError {
        let position = self.at.map_or(0, |at| at.position);
        match self.error.kind() {
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
                SegmentError::Damaged { path, position, what: self.error.to_string() }
            }
            _ => SegmentError::Io { path, source: self.error },
        }
    }
}

/// A cursor over the batches of a log file.
pub(in crate::segments) struct Walk<S = Arc<dyn File>> {
    source: S,
    rules: Rules,
    place: Place,
    /// The end of the last verified batch, or where the walk began.
    trusted: Place,
    /// The CRC of the file up to `place`, if it is to be checked at the end.
    file_crc: Option<u32>,
    /// The walk expects to read everything up to this position.
    horizon: u64,
    buf: Vec<u8>,
    buf_at: u64,
    filled: usize,
}

impl<S: Source> Walk<S> {
    /// Starts at `place`.
    pub(in crate::segments) fn new(source: S, rules: Rules, place: Place) -> Self {
        Self { source, rules, place, trusted: place, file_crc: None, horizon: 0, buf: Vec::new(), buf_at: 0, filled: 0 }
    }

    /// Starts a walk that will verify every batch from `place` on.
    pub(in crate::segments) fn rest(source: S, rules: Rules, place: Place) -> Self {
        let file_crc = rules.file_crc.filter(|_| place.position == 0).map(|_| 0);
        Self { file_crc, horizon: rules.len, ..Self::new(source, rules, place) }
    }

    /// Starts a walk that will verify the whole file.
    pub(in crate::segments) fn whole(source: S, rules: Rules) -> Self {
        Self::rest(source, rules, rules.start())
    }

    /// Starts at the batch at `position` if its last offset is `last`, as an index entry says.
    pub(in crate::segments) fn anchored(source: S, rules: Rules, position: u64, last: i64) -> Option<Self> {
        let mut walk = Self::new(source, rules, Place { position, ..rules.start() });
        let header = walk.peek_unchecked().ok()??;
        // A damaged offset delta can only match together with a damaged base offset.
        if header.last != last || header.base < rules.base {
            return None;
        }
        walk.place.offset = header.base;
        walk.trusted = walk.place;
        Some(walk)
    }

    /// Returns the place of the next batch.
    pub(in crate::segments) fn place(&self) -> Place {
        self.place
    }

    /// Returns a fault at the next batch.
    pub(in crate::segments) fn fault(&self, what: &str) -> Fault {
        self.failed(io::Error::new(io::ErrorKind::InvalidData, what.to_owned()))
    }

    fn failed(&self, error: io::Error) -> Fault {
        Fault { at: Some(self.place), resume: self.trusted, error }
    }

    /// Returns the next header without comparing it with the previous one.
    pub(in crate::segments) fn peek_unchecked(&mut self) -> Result<Option<Header>, Fault> {
        if self.place.position >= self.rules.len {
            return Ok(None);
        }
        match self.header_at(self.place.position).map_err(|error| self.failed(error))? {
            Some(header) if header.end() <= self.rules.len => Ok(Some(header)),
            Some(_) => Err(self.fault("the record batch is cut short")),
            None => Err(self.fault("no record batch here")),
        }
    }

    /// Returns the next header. Only [`Walk::verify`] proves the fields that the CRC covers.
    pub(in crate::segments) fn peek(&mut self) -> Result<Option<Header>, Fault> {
        let Some(header) = self.peek_unchecked()? else {
            if self.file_crc.is_some() && self.file_crc != self.rules.file_crc {
                let fault = self.fault("the checksum of the compacted file does not match");
                return Err(Fault { at: None, resume: self.rules.start(), ..fault });
            }
            return Ok(None);
        };
        let follows = header.base == self.place.offset || (self.rules.has_gaps && header.base > self.place.offset);
        if !follows || header.last >= self.rules.next {
            return Err(self.fault("the offset is out of order"));
        }
        if !(self.place.epoch..=self.rules.epoch_max).contains(&header.epoch) {
            return Err(self.fault("the leader epoch is out of order"));
        }
        Ok(Some(header))
    }

    /// Moves past the batch that was just peeked, without verifying it.
    pub(in crate::segments) fn skip(&mut self, header: &Header) {
        // Its epoch is not compared with the following one, so it must not become the lower bound.
        self.place = Place { position: header.end(), offset: header.last + 1, ..self.place };
        self.file_crc = None;
    }

    /// Moves to a place that another walk has reached by verifying the batches from here on.
    pub(in crate::segments) fn trust_until(&mut self, place: Place) {
        if place != self.place {
            (self.place, self.trusted, self.file_crc) = (place, place, None);
        }
    }

    /// Verifies the batch that was just peeked, and moves past it.
    pub(in crate::segments) fn verify(&mut self, header: &Header) -> Result<(), Fault> {
        if self.checksum(header).map_err(|error| self.failed(error))? != header.crc {
            return Err(self.fault("the checksum does not match"));
        }
        // An offset or epoch that is too high shows only in the following header, which then fits the previous batch
        // but not this one.
        if let Ok(Some(following)) = self.header_at(header.end()) {
            if self.rules.has_gaps && (self.place.offset + 1..=header.last).contains(&following.base) {
                return Err(self.fault("the offset is out of order"));
            }
            if following.base > header.last && (self.place.epoch..header.epoch).contains(&following.epoch) {
                return Err(self.fault("the leader epoch is out of order"));
            }
        }
        self.place = Place { position: header.end(), offset: header.last + 1, epoch: header.epoch };
        self.trusted = self.place;
        Ok(())
    }

    /// Verifies the next batch and returns its header.
    pub(in crate::segments) fn next(&mut self) -> Result<Option<Header>, Fault> {
        let Some(header) = self.peek()? else { return Ok(None) };
        self.verify(&header)?;
        Ok(Some(header))
    }

    /// Verifies the batch that was just peeked, and returns the bytes that were verified.
    pub(in crate::segments) fn load(&mut self, header: &Header) -> Result<RecordBatch, Fault> {
        let bytes = self.copy(header.position..header.end())?;
        self.verify(header)?;
        Ok(RecordBatch::stored(bytes))
    }

    /// Verifies the next batch and returns it.
    pub(in crate::segments) fn next_batch(&mut self) -> Result<Option<RecordBatch>, Fault> {
        self.peek()?.map(|header| self.load(&header)).transpose()
    }

    /// Announces that everything up to `end` will be verified, so that reads can be larger.
    pub(in crate::segments) fn expect_until(&mut self, end: u64) {
        self.horizon = end.saturating_add(HEADER_BYTES as u64).min(self.rules.len);
    }

    /// Reads the whole announced range in one call, so that [`Walk::copy`] finds it in memory.
    pub(in crate::segments) fn buffer_expected(&mut self) {
        let len = self.horizon.saturating_sub(self.place.position) as usize;
        // If this fails, the walk meets the error again at the batch that it concerns.
        let _ = self.fill(self.place.position, len);
    }

    /// Returns a copy of a part of the file.
    pub(in crate::segments) fn copy(&mut self, range: Range<u64>) -> Result<Bytes, Fault> {
        let len = (range.end - range.start) as usize;
        self.fill(range.start, len).map_err(|error| self.failed(error))?;
        Ok(Bytes::copy_from_slice(&self.buffered(range.start)[..len]))
    }

    /// Ends the walk and returns a part of the file, without a copy if it fills most of the buffer.
    pub(in crate::segments) fn into_bytes(mut self, range: Range<u64>) -> Result<Bytes, Fault> {
        let len = (range.end - range.start) as usize;
        // The result keeps the whole buffer alive, but the memory for responses counts only its length.
        if len <= self.buf.capacity() / 4 * 3 || self.buffered(range.start).len() < len {
            return self.copy(range);
        }
        let skip = (range.start - self.buf_at) as usize;
        Ok(Bytes::from(self.buf).slice(skip..skip + len))
    }

    fn header_at(&mut self, position: u64) -> io::Result<Option<Header>> {
        if position + HEADER_BYTES as u64 > self.rules.len {
            return Ok(None);
        }
        self.fill(position, HEADER_BYTES)?;
        Ok(Header::parse(self.buffered(position), position))
    }

    /// Computes the CRC of a batch, and adds the batch to the CRC of the file.
    fn checksum(&mut self, header: &Header) -> io::Result<u32> {
        let (mut position, mut crc) = (header.position, None);
        while position < header.end() {
            let left = (header.end() - position) as usize;
            self.fill(position, left.min(HEADER_BYTES))?;
            let bytes = self.buffered(position);
            let bytes = &bytes[..left.min(bytes.len())];
            crc = Some(crc.map_or_else(|| crc32c(&bytes[CRC_FROM..]), |crc| crc32c_append(crc, [bytes])));
            position += bytes.len() as u64;
            self.file_crc = self.file_crc.map(|crc| crc32c_append(crc, [bytes]));
        }
        Ok(crc.unwrap_or_default())
    }

    fn buffered(&self, position: u64) -> &[u8] {
        let skip = position.checked_sub(self.buf_at).and_then(|skip| usize::try_from(skip).ok());
        skip.and_then(|skip| self.buf[..self.filled].get(skip..)).unwrap_or_default()
    }

    /// Makes the buffer hold at least `needed` bytes from `position` on.
    fn fill(&mut self, position: u64, needed: usize) -> io::Result<()> {
        let kept = self.buffered(position).len();
        if kept >= needed {
            return Ok(());
        }
        self.buf.copy_within(self.filled - kept..self.filled, 0);
        (self.buf_at, self.filled) = (position, kept);
        let ahead = self.horizon.saturating_sub(position).clamp(SEEK_BYTES as u64, CHUNK_BYTES as u64);
        let mut wanted = needed.max(ahead.min(self.rules.len.saturating_sub(position)) as usize);
        if self.buf.len() < wanted {
            self.buf.resize(wanted, 0);
        }
        while self.filled < needed {
            match self.source.read_some(&mut self.buf[self.filled..wanted], position + self.filled as u64) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(read) => self.filled += read,
                // An unreadable sector further on must not fail the batches before it.
                Err(_) if wanted > needed => wanted = needed.max(self.filled + (wanted - self.filled) / 8),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
