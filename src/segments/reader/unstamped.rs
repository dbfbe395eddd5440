//! Finds the timestamps of unstamped batches in a segment. A batch is unstamped if its MaxTimestamp is below its first
//! timestamp.
//!
//! Sarama before 1.45.2 sends -1 there, and builds that did not validate records stored it. A segment's time index and
//! greatest timestamp miss such batches. The files are not corrected, because replicas of every build must write the
//! same bytes. Instead a segment is scanned when needed, and the result is kept in memory.

use super::Reading;
use crate::segments::SegmentError;
use crate::segments::format::walk::{Fault, Walk};
use crate::segments::partition::scans::{Greatest, Scanned};
use crate::segments::reader::by_time::{first_record_at, greatest_from};
use crate::types::Offset;

/// A time query scans a segment up to this size without any sign of unstamped batches.
const ALWAYS_SCAN_BYTES: u64 = if cfg!(test) { 1_000 } else { 4 << 20 };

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
        self.search(from.max(self.segment.base), until, |walk, header| {
            if !header.is_unstamped {
                return walk.verify(header).map(|()| None);
            }
            Ok(first_record_at(&walk.load(header)?, header.base, from, timestamp_ms))
        })
    }

    /// Returns the greatest timestamp of the unstamped batches in `from..until`, and its batch's last offset.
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
                let walk = self.walk_to(from.max(self.segment.base));
                let greatest = walk.and_then(|mut walk| greatest_unstamped(&mut walk, from, until, None));
                greatest.map_err(|fault| self.report(fault))?
            }
            of_all => of_all,
        };
        Ok(greatest.map(|greatest| (greatest.timestamp, greatest.last)))
    }

    /// Returns the greatest timestamp in all unstamped batches of the segment.
    pub(in crate::segments) fn unstamped_max(&self) -> Result<Option<i64>, SegmentError> {
        if let Some(archived) = self.cold {
            return Ok(archived.unstamped_max);
        }
        Ok(self.scan_whole()?.map(|greatest| greatest.timestamp))
    }

    /// Returns whether to scan the whole segment. Scanning every segment would make a time query read the whole log.
    ///
    /// In a large segment this checks only the batches after the last time index entry before `timestamp_ms`. An
    /// unstamped record before that entry can match only if a later batch has older timestamps.
    fn may_have_unstamped(&self, timestamp_ms: i64, until: i64) -> Result<bool, SegmentError> {
        if let Some(archived) = self.cold {
            return Ok(archived.unstamped_max.is_some());
        }
        if self.segment.len <= ALWAYS_SCAN_BYTES || self.scanned().greatest.is_some() {
            return Ok(true);
        }
        let indexed = self.last_time_where(|timestamp, _| timestamp < timestamp_ms);
        let from = indexed.map_or(self.segment.base, |(_, offset)| offset);
        let found =
            self.search(from, until, |walk, header| walk.verify(header).map(|()| header.is_unstamped.then_some(())));
        Ok(found?.is_some())
    }

    fn scanned(&self) -> Scanned {
        let written_by = self.segment.compacted.written_by;
        let known = self.partition.unstamped.lock().get(&self.segment.base).copied();
        known.filter(|known| known.written_by == written_by).unwrap_or(Scanned { written_by, ..Scanned::default() })
    }

    /// Scans the part of the segment that no earlier call has scanned.
    fn scan_whole(&self) -> Result<Option<Greatest>, SegmentError> {
        let before = self.scanned();
        let start = before.end.unwrap_or(self.rules.start());
        if start.position >= self.segment.len {
            return Ok(before.greatest);
        }
        let mut walk = Walk::rest(self.log.clone(), self.rules, start);
        let greatest =
            greatest_unstamped(&mut walk, 0, i64::MAX, before.greatest).map_err(|fault| self.report(fault))?;
        let first_base = self.partition.segment_from(0).map_or(0, |first| first.base);
        let scans = &mut *self.partition.unstamped.lock();
        *scans = scans.split_off(&first_base);
        scans.insert(self.segment.base, Scanned { end: Some(walk.place()), greatest, ..before });
        Ok(greatest)
    }
}

/// Returns the greater of `greatest` and the unstamped records from `from` on, in the batches below `until`.
fn greatest_unstamped(
    walk: &mut Walk,
    from: i64,
    until: i64,
    mut greatest: Option<Greatest>,
) -> Result<Option<Greatest>, Fault> {
    while let Some(header) = walk.peek()?.filter(|header| header.base < until) {
        if !header.is_unstamped {
            walk.verify(&header)?;
            continue;
        }
        let timestamp = greatest_from(&walk.load(&header)?, header.base, from);
        if greatest.is_none_or(|greatest| timestamp > greatest.timestamp) {
            greatest = Some(Greatest { timestamp, base: header.base, last: header.last });
        }
    }
    Ok(greatest)
}
