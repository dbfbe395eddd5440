//! Reads from one segment: an index lookup, then a walk that verifies every batch before it is returned.
//!
//! Only completely written batches are read here, so a batch that fails a check is damaged. The read ends before it,
//! and the segment is listed for repair. A large result is not copied, but sent directly from the file. Its
//! batches are not verified again if that was done in the last minute (`shared/verified.rs`).

mod by_offset;
pub(super) mod by_time;
mod run;
pub(super) mod slices;
pub(super) mod span;
pub(super) mod staged;
pub(super) mod timestamps;
pub(super) mod unstamped;

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::files::keep_cached;
use super::format::segment::{Kind, Segment};
use super::format::walk::{Fault, Header, Rules, Walk};
use super::format::{offset_index, time_index};
use super::partition::{Archived, Partition};
use super::repair::damage::is_damage;
use super::shared::Shared;
use super::shared::damage::Finding;
use super::{ReadBatches, ReadPiece, SegmentError};
use crate::disk::File;
use crate::types::Offset;
use run::{Verified, verify_while};
use slices::FileRange;

/// A result of this size or more is sent from the file. Below it, the system call costs more than the copy. The value
/// is small in tests, so that they cover both paths.
const SEND_BYTES_MIN: u64 = if cfg!(test) { 1_000 } else { 64 << 10 };

/// How many index entries that point at damaged headers are tried before a walk starts at the beginning of the file.
const ANCHORS_MAX: usize = 64;

/// Reads exactly `len` bytes.
pub(super) fn read(file: &dyn File, position: u64, len: usize) -> io::Result<Bytes> {
    let mut buf = BytesMut::zeroed(len);
    offset_index::read_exact(file, &mut buf, position)?;
    Ok(buf.freeze())
}

/// One segment, open for reading.
pub(super) struct Reading<'a> {
    shared: &'a Shared,
    partition: &'a Partition,
    segment: Segment,
    rules: Rules,
    log: Arc<dyn File>,
    /// Where the segment is in the store, if its files are evicted. Reads then block for downloads.
    cold: Option<Archived>,
}

impl<'a> Reading<'a> {
    /// Opens the segment's log file. Returns None if the segment was replaced meanwhile. The caller must then look it
    /// up again.
    pub(super) fn open(
        shared: &'a Shared,
        partition: &'a Partition,
        segment: Segment,
    ) -> Result<Option<Self>, SegmentError> {
        let (rules, name) = (shared.damage.rules(&segment), segment.name());
        let path = || shared.files.path(partition, name, Kind::Log);
        if let Some(archived) = partition.evicted(segment.base) {
            let log = shared.open_archived(&segment, &archived, Kind::Log);
            let log = log.map_err(|source| SegmentError::Io { path: path(), source })?;
            return Ok(Some(Self { shared, partition, segment, rules, log, cold: Some(archived) }));
        }
        if rules.has_gaps && shared.damage.finding((partition.id, name)) == Some(Finding::File) {
            let what = "the checksum of the compacted file does not match".to_owned();
            return Err(SegmentError::Damaged { path: path(), position: 0, what });
        }
        let source = match shared.files.get(partition, name, Kind::Log, false) {
            Ok(log) => return Ok(Some(Self { shared, partition, segment, rules, log, cold: None })),
            Err(source) => source,
        };
        let (is_deleted, is_listed) = {
            let now = partition.files.lock();
            (now.deleted, now.is_local(name.base) && now.segments.iter().any(|known| known.name() == name))
        };
        match source.kind() {
            io::ErrorKind::NotFound if is_deleted => Err(SegmentError::UnknownPartition),
            io::ErrorKind::NotFound if !is_listed => Ok(None),
            _ if is_damage(&source) => Err(shared.report(partition, &segment, Fault::of_file(&rules, source))),
            _ => Err(SegmentError::Io { path: path(), source }),
        }
    }

    /// Opens a replaced segment that is kept only for a checkpoint transfer. Its end offset and file CRC are unknown.
    pub(super) fn of_leftover(
        shared: &'a Shared,
        partition: &'a Partition,
        segment: Segment,
        log: Arc<dyn File>,
    ) -> Self {
        let rules = Rules { next: i64::MAX, file_crc: None, ..shared.damage.rules(&segment) };
        Self { shared, partition, segment, rules, log, cold: None }
    }

    /// Limits what an evicted segment downloads ahead.
    pub(super) fn reading_ahead(mut self, bytes: u64) -> Self {
        if let Some((cache, archived)) = self.shared.cache.get().zip(self.cold.as_ref()) {
            let range = archived.range(&self.segment, Kind::Log);
            self.log = cache.file_reading_ahead(archived.bundle.key(), archived.bundle_len, range, bytes);
        }
        self
    }

    fn is_cold(&self) -> bool {
        self.cold.is_some()
    }

    fn index(&self, kind: Kind) -> io::Result<Arc<dyn File>> {
        match &self.cold {
            Some(archived) => self.shared.open_archived(&self.segment, archived, kind),
            None => self.shared.files.get_complete(self.partition, self.segment.name(), kind),
        }
    }

    fn report(&self, fault: Fault) -> SegmentError {
        if self.is_cold() && fault.error.kind() == io::ErrorKind::InvalidData {
            self.shared.discard_cached(self.partition, &self.segment, &fault.error);
        }
        self.shared.report(self.partition, &self.segment, fault)
    }

    fn walk_from_start(&self) -> Walk {
        Walk::new(self.log.clone(), self.rules, self.rules.start())
    }

    /// Starts a walk at the last indexed batch whose last offset and position satisfy `is_before`.
    fn walk_near(&self, is_before: impl Fn(i64, u64) -> bool) -> Walk {
        let (base, entries) = (self.segment.base, self.segment.index.entries);
        let mut below = u64::MAX;
        for attempt in 0..if entries > 0 { ANCHORS_MAX } else { 0 } {
            let wanted = |last, position| position < below && is_before(base + i64::from(last), position);
            let found = self.index(Kind::Index).and_then(|file| offset_index::last_where(&file, entries, wanted));
            if let Ok(found) = found {
                let Some((last, position)) = found else { break };
                if let Some(walk) = Walk::anchored(self.log.clone(), self.rules, position, base + i64::from(last)) {
                    return walk;
                }
                below = position;
            }
            // Either the entry or the batch is damaged. The CRC of the index tells which.
            if attempt == 0 && self.shared.check_index(self.partition, &self.segment, Kind::Index).is_err() {
                break;
            }
        }
        self.walk_from_start()
    }

    /// Returns a walk positioned at the batch that contains `offset`, or at the first one after it.
    fn walk_to(&self, offset: i64) -> Result<Walk, Fault> {
        let mut walk = self.walk_near(|last, _| last <= offset);
        while let Some(header) = walk.peek()?.filter(|header| header.last < offset) {
            if self.rules.has_gaps {
                // With gaps, the next base offset would not reveal a damaged offset delta.
                walk.verify(&header)?;
            } else {
                walk.skip(&header);
            }
        }
        Ok(walk)
    }

    /// Reads whole batches below `until`, starting with the one that contains `from` or the first after it. Also
    /// returns the offset to continue from. That offset is inside this segment if the read stopped at the limit or at
    /// damage.
    pub(super) fn read(
        &self,
        from: i64,
        until: i64,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Result<(ReadBatches, i64), SegmentError> {
        if !self.is_cold() {
            keep_cached(self.partition);
        }
        self.read_verified(from, until, bytes_max, at_least_one).map_err(|fault| self.report(fault))
    }

    fn read_verified(
        &self,
        from: i64,
        until: i64,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Result<(ReadBatches, i64), Fault> {
        let mut walk = self.walk_to(from)?;
        let found_at = walk.place().position;
        verify_while(&mut walk, |next| next.is_filler() && next.base < until, &mut Verified::default())?;
        let may_be_empty = self.rules.has_gaps || walk.place().position > found_at || from < self.segment.base;
        let first = match walk.peek()? {
            Some(first) if first.base < until => first,
            // Compaction removed all records in the range, or it has only fillers.
            Some(first) => return walk.verify(&first).map(|()| (ReadBatches::default(), until)),
            None if may_be_empty => return Ok((ReadBatches::default(), self.segment.next.min(until))),
            None => return Err(walk.fault(&format!("offset {from} should be in this segment"))),
        };
        if first.size > bytes_max && !at_least_one {
            return Ok((ReadBatches::default(), from));
        }
        let start = first.position;
        let end_max = start.saturating_add(bytes_max.max(first.size) as u64).min(self.segment.len);
        // Sending from a cold file could block a connection's thread.
        let is_sent = end_max - start >= SEND_BYTES_MIN && !self.is_cold();
        let counted = is_sent.then(|| self.shared.files.range_permit()).flatten();
        if counted.is_some() {
            self.log.fetch_ahead(start, end_max - start);
        }
        let mut found = Verified::default();
        let is_damaged = || self.shared.damage.finding((self.partition.id, self.segment.name())).is_some();
        let verified = if counted.is_some() && !is_damaged() {
            self.verify_unless_remembered(&mut walk, end_max, until, &mut found)
        } else {
            walk.expect_until(end_max);
            if counted.is_none() {
                walk.buffer_expected();
            }
            verify_while(&mut walk, |next| next.end() <= end_max && next.base < until, &mut found)
        };
        if let Err(fault) = verified {
            if walk.place().position == start {
                return Err(fault);
            }
            // The batches before the damage are served. The next fetch gets the error, unless the repair is faster.
            let _ = self.report(fault);
        }
        let end = walk.place();
        let len = usize::try_from(end.position - start).expect("a fetch's limit, or one batch");
        let piece: ReadPiece = match counted {
            _ if !found.fillers.is_empty() => {
                found.without_fillers(start, &walk.into_bytes(start..end.position)?).into()
            }
            Some(counted) => ReadPiece::File(FileRange::new(self.log.clone(), start, len, counted)),
            None if self.is_cold() => walk.into_bytes(start..end.position)?.into(),
            None => walk.copy(start..end.position)?.into(),
        };
        let next = if end.position == self.segment.len { self.segment.next } else { end.offset };
        Ok((
            ReadBatches { bytes: piece.len(), pieces: vec![piece], records: found.records, cut: false },
            next.min(until),
        ))
    }

    /// Returns the bytes of `range` for another replica, up to the first damaged batch. Fails if that leaves none.
    pub(super) fn intact_bytes(&self, range: Range<u64>) -> Result<Bytes, SegmentError> {
        let end = range.end.min(self.segment.len);
        let mut walk = self.walk_near(|_, position| position <= range.start);
        let verified = (|| {
            while let Some(header) = walk.peek()?.filter(|header| header.end() <= range.start) {
                walk.skip(&header);
            }
            walk.expect_until(end);
            walk.buffer_expected();
            verify_while(&mut walk, |next| next.position < end, &mut Verified::default())
        })();
        let end = end.min(walk.place().position);
        match verified.map_err(|fault| self.report(fault)) {
            Err(error) if end <= range.start => Err(error),
            Ok(()) | Err(_) => walk.copy(range.start.min(end)..end).map_err(|fault| self.report(fault)),
        }
    }

    /// Returns the last time index entry that satisfies `is_before`, as (timestamp, offset). Returns None if the entry
    /// does not match its batch.
    fn last_time_where(&self, is_before: impl Fn(i64, i64) -> bool) -> Option<(i64, i64)> {
        if self.segment.time_index.entries == 0 {
            return None;
        }
        let base = self.segment.base;
        let is_before = |timestamp, offset| is_before(timestamp, base + i64::from(offset));
        let file = self.index(Kind::TimeIndex);
        if let Ok(found) =
            file.and_then(|file| time_index::last_where(&file, self.segment.time_index.entries, is_before))
        {
            let entry = found.map(|(timestamp, offset)| (timestamp, base + i64::from(offset)))?;
            let header = self.walk_to(entry.1).and_then(|mut walk| walk.peek()).ok().flatten();
            if header.is_some_and(|header| (header.max_timestamp, header.last) == entry) {
                return Some(entry);
            }
        }
        // This lists the index for repair if the index, and not the batch, is damaged.
        let _ = self.shared.check_index(self.partition, &self.segment, Kind::TimeIndex);
        None
    }

    /// Calls `visit` with each header from offset `from` up to `until`, and stops at the first `Some`. `visit` must
    /// verify or load the batch.
    fn search<T>(
        &self,
        from: i64,
        until: i64,
        mut visit: impl FnMut(&mut Walk, &Header) -> Result<Option<T>, Fault>,
    ) -> Result<Option<T>, SegmentError> {
        let mut search = || {
            let mut walk = self.walk_to(from)?;
            while let Some(header) = walk.peek()?.filter(|header| header.base < until) {
                if let Some(answer) = visit(&mut walk, &header)? {
                    return Ok(Some(answer));
                }
            }
            Ok(None)
        };
        search().map_err(|fault| self.report(fault))
    }

    /// Returns the first record at or after `timestamp_ms`, from offset `from` on and in a batch below `until`.
    pub(super) fn first_at(
        &self,
        timestamp_ms: i64,
        from: i64,
        until: i64,
    ) -> Result<Option<(i64, Offset)>, SegmentError> {
        if self.segment.max_timestamp.0 < timestamp_ms {
            return Ok(None);
        }
        // No batch before an entry's own batch reaches the entry's timestamp, so the search can start there.
        let behind = self.last_time_where(|timestamp, _| timestamp <= timestamp_ms).map(|(_, offset)| offset);
        self.search(behind.map_or(from, |behind| behind.max(from)), until, |walk, header| {
            if header.max_timestamp < timestamp_ms {
                return walk.verify(header).map(|()| None);
            }
            Ok(by_time::first_record_at(&walk.load(header)?, header.base, from, timestamp_ms))
        })
    }

    /// Returns the greatest timestamp in the offsets `from..until`, and the last offset of the first batch that has it.
    pub(super) fn max_in(&self, from: i64, until: i64) -> Result<Option<(i64, i64)>, SegmentError> {
        let mut best = None;
        // The indexes also count records below `from`, so they only help if there are none.
        if from <= self.segment.base {
            let (timestamp, last) = self.segment.max_timestamp;
            if timestamp < 0 || last < until {
                return Ok((timestamp >= 0).then_some((timestamp, last)));
            }
            best = self.last_time_where(|_, offset| offset < until);
        }
        self.search::<()>(best.map_or(from, |(_, offset)| offset), until, |walk, header| {
            let timestamp = match header.base < from {
                true => by_time::greatest_from(&walk.load(header)?, header.base, from),
                false => walk.verify(header).map(|()| header.max_timestamp)?,
            };
            if timestamp > best.map_or(-1, |(best, _)| best) {
                best = Some((timestamp, header.last));
            }
            Ok(None)
        })?;
        Ok(best)
    }
}
