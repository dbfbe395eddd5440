//! Finds the timestamps of unstamped batches in a segment: those whose MaxTimestamp is below their first timestamp.
//!
//! Sarama before 1.45.2 sends -1 there, and builds that did not validate records stored it. A segment's time index and
//! greatest timestamp miss such batches. They stay as they are, because replicas of every build must write the same files.
//! Instead a segment is scanned when there is a reason, and the result is kept in memory.

use std::collections::BTreeMap;

use super::{Found, Reading, Scan};
use crate::segments::SegmentError;
use crate::segments::times::{first_record_at, greatest_from};
use crate::types::Offset;

/// A time query scans a segment up to this size without any sign of unstamped batches.
const ALWAYS_SCAN_BYTES: u64 = if cfg!(test) { 1_000 } else { 4 << 20 };

/// The greatest timestamp of some unstamped batches, with the base and last offset of the first batch that has it.
#[derive(Clone, Copy, Debug)]
struct Greatest {
    timestamp: i64,
    base: i64,
    last: i64,
}

/// The result of scanning the first `len` bytes of a segment.
#[derive(Clone, Copy, Debug, Default)]
struct Scanned {
    written_by: u64,
    len: u64,
    greatest: Option<Greatest>,
}

/// The scanned segments of one partition, by base offset.
#[derive(Debug, Default)]
pub(in crate::segments) struct UnstampedScans(BTreeMap<i64, Scanned>);

impl Reading<'_> {
    /// Returns the first record at or after `timestamp_ms` in the unstamped batches from `from` on and below `until`.
    pub(in crate::segments) fn first_unstamped_at(
        &self,
        timestamp_ms: i64,
        from: i64,
        until: i64,
    ) -> Result<Option<(i64, Offset)>, SegmentError> {
        if !self.may_have_unstamped(timestamp_ms, until)? || self.unstamped_max()?.is_none_or(|max| max < timestamp_ms)
        {
            return Ok(None);
        }
        let mut scan = self.scan_for(from.max(self.segment.base));
        while let Some(found) = self.next_unstamped(&mut scan, from, until)? {
            let first = first_record_at(&self.load(&found)?, found.header.base_offset(), from, timestamp_ms);
            if first.is_some() {
                return Ok(first);
            }
        }
        Ok(None)
    }

    /// Returns the greatest timestamp in the unstamped batches from `from` on and below `until`, and its batch's last offset.
    pub(in crate::segments) fn max_unstamped_in(
        &self,
        from: i64,
        until: i64,
    ) -> Result<Option<(i64, i64)>, SegmentError> {
        if !self.may_have_unstamped(i64::MAX, until)? {
            return Ok(None);
        }
        let greatest = match self.scan_whole()? {
            Some(of_all) if of_all.base < from || of_all.base >= until => {
                self.greatest_unstamped(self.scan_for(from.max(self.segment.base)), from, until, None)?
            }
            of_all => of_all,
        };
        Ok(greatest.map(|greatest| (greatest.timestamp, greatest.last)))
    }

    /// Returns the greatest timestamp in all unstamped batches of the segment.
    pub(in crate::segments) fn unstamped_max(&self) -> Result<Option<i64>, SegmentError> {
        Ok(self.scan_whole()?.map(|greatest| greatest.timestamp))
    }

    /// Returns whether the whole segment is worth a scan. Scanning every segment would make a time query read the whole log.
    ///
    /// In a large segment this looks only after the last time index entry before `timestamp_ms`. An unstamped record before
    /// that entry can match only if a later batch has older timestamps.
    fn may_have_unstamped(&self, timestamp_ms: i64, until: i64) -> Result<bool, SegmentError> {
        if self.segment.len <= ALWAYS_SCAN_BYTES || self.scanned().greatest.is_some() {
            return Ok(true);
        }
        let indexed = self.last_time_where(|timestamp, _| timestamp < timestamp_ms);
        let mut scan = indexed.map_or_else(|| self.scan_from(0), |(_, offset)| self.scan_for(offset));
        Ok(self.next_unstamped(&mut scan, self.segment.base, until)?.is_some())
    }

    fn scanned(&self) -> Scanned {
        let written_by = self.segment.compacted.written_by;
        let known = self.partition.unstamped.lock().0.get(&self.segment.base).copied();
        known.filter(|known| known.written_by == written_by).unwrap_or(Scanned { written_by, ..Scanned::default() })
    }

    /// Scans the part of the segment that no earlier call has scanned.
    fn scan_whole(&self) -> Result<Option<Greatest>, SegmentError> {
        let before = self.scanned();
        if before.len >= self.segment.len {
            return Ok(before.greatest);
        }
        let greatest = self.greatest_unstamped(self.scan_from(before.len), 0, i64::MAX, before.greatest)?;
        let first_base = self.partition.segment_from(0).map_or(0, |first| first.base);
        let scans = &mut self.partition.unstamped.lock().0;
        *scans = scans.split_off(&first_base);
        scans.insert(self.segment.base, Scanned { len: self.segment.len, greatest, ..before });
        Ok(greatest)
    }

    fn greatest_unstamped(
        &self,
        mut scan: Scan<'_>,
        from: i64,
        until: i64,
        mut greatest: Option<Greatest>,
    ) -> Result<Option<Greatest>, SegmentError> {
        while let Some(found) = self.next_unstamped(&mut scan, from, until)? {
            let base = found.header.base_offset();
            let timestamp = greatest_from(&self.load(&found)?, base, from);
            if greatest.is_none_or(|greatest| timestamp > greatest.timestamp) {
                greatest = Some(Greatest { timestamp, base, last: found.last() });
            }
        }
        Ok(greatest)
    }

    fn next_unstamped(&self, scan: &mut Scan<'_>, from: i64, until: i64) -> Result<Option<Found>, SegmentError> {
        while let Some(found) = self.next(scan)?.filter(|found| found.header.base_offset() < until) {
            if found.header.is_unstamped() && found.last() >= from {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }
}
