//! Blocking reads of committed records in a range of offsets, for scans that have a thread of their own.
//!
//! A pin lasts for one local read, and never for a download.

use std::ops::Range;

use parking_lot::{Mutex, MutexGuard};

use super::{Reader, SegmentError, Span, Stable};
use crate::types::records::aborted::AbortedFilter;
use crate::types::records::reader::take_stored;
use crate::types::{Offset, RecordBatch, TopicPartition};

/// A batch may have 100 MiB, so reads above this size take turns.
const LARGE_BYTES: usize = 8 << 20;
static LARGE_READ: Mutex<()> = Mutex::new(());

/// The offsets of a partition on this node, in ascending order.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Extent {
    pub start: i64,
    /// Reading below it needs the object store.
    pub first_local: i64,
    pub last_stable: i64,
    pub high_watermark: i64,
}

/// The result of one read. Drop it before the next.
#[derive(Debug)]
pub(crate) struct Committed {
    /// Without markers and aborted batches. The first and the last may reach beyond the range.
    pub batches: Vec<RecordBatch>,
    /// The range was read up to here, which is after its start.
    pub next: i64,
    /// All bytes that were read.
    pub bytes: usize,
    _turn: Option<MutexGuard<'static, ()>>,
}

impl Reader {
    /// Returns `None` if this node has no such partition.
    pub(crate) fn extent(&self, of: TopicPartition) -> Option<Extent> {
        let pin = self.segments.pin();
        let Stable { bounds, last_stable_offset, .. } = self.segments.stable(of, pin.visible()?, false).ok()?;
        let (first_local, _) = self.segments.tiered_offsets(of, pin.visible()?).ok()?;
        Some(Extent {
            start: bounds.log_start_offset.0,
            first_local: first_local.min(last_stable_offset).0,
            last_stable: last_stable_offset.0,
            high_watermark: bounds.high_watermark.0,
        })
    }

    /// Reads offsets below the last stable one. Returns `None` if the first is only in the store, and may not be had.
    pub(crate) fn read_committed(
        &self,
        of: TopicPartition,
        offsets: Range<i64>,
        bytes_max: usize,
        may_download: bool,
    ) -> Result<Option<Committed>, SegmentError> {
        let pin = self.segments.pin();
        let visible = pin.visible().ok_or(SegmentError::UnknownPartition)?;
        let Stable { last_stable_offset, aborted, .. } = self.segments.stable(of, visible, true)?;
        let (from, until) = (offsets.start, offsets.end.min(last_stable_offset.0));
        let span = Span { from, until, bytes_max, at_least_one: true };
        let local = self.segments.read_local(of, visible, span)?;
        drop(pin);
        let (read, next) = match local {
            Some(read) => read,
            None if may_download => self.segments.read_span(of, visible, span)?,
            None => return Ok(None),
        };
        let turn = (read.bytes > LARGE_BYTES).then(|| LARGE_READ.lock());
        let loaded = match &read.pieces[..] {
            [only] => only.load(),
            _ => read.concat(),
        };
        let mut bytes = loaded.map_err(|source| SegmentError::Io { path: self.segments.dir().to_owned(), source })?;
        let next = if read.cut { next.max(from + 1).min(offsets.end) } else { offsets.end };
        let mut filter: AbortedFilter = aborted.iter().flat_map(|list| list.within(from, next)).collect();
        let batches = std::iter::from_fn(|| take_stored(&mut bytes))
            .take_while(|batch| batch.base_offset() < until.min(next))
            .filter(|batch| !filter.hides(batch) && batch.record_count() > 0);
        Ok(Some(Committed { batches: batches.collect(), next, bytes: read.bytes, _turn: turn }))
    }

    /// Returns a time that the record at an offset does not exceed. It reads no file.
    pub(crate) fn time_bound(&self, of: TopicPartition, offset: i64) -> Option<i64> {
        let (facts, times) = self.segments.facts_at(of, &[Offset(offset)])?;
        times[0].or_else(|| Some(facts.segments.iter().find(|segment| segment.next.0 > offset)?.greatest_ms))
    }

    /// Returns the offsets among which the first record at or after a time is, or `None` if there is no such record.
    /// They are those of a segment if that may not be downloaded, and otherwise the empty range at the record.
    pub(crate) fn offsets_at(
        &self,
        of: TopicPartition,
        timestamp_ms: i64,
        may_download: bool,
    ) -> Result<Option<Range<i64>>, SegmentError> {
        let visible = self.visible().ok_or(SegmentError::UnknownPartition)?;
        if !may_download {
            let (first_local, _) = self.segments.tiered_offsets(of, visible)?;
            let mut all = self.segments.facts(&[of]).into_iter().flat_map(|facts| facts.segments);
            if let Some(evicted) = all.find(|it| it.next <= first_local && it.greatest_ms >= timestamp_ms) {
                return Ok(Some(evicted.base.0..evicted.next.0));
            }
        }
        Ok(self.segments.offset_for_timestamp(of, visible, timestamp_ms)?.map(|(_, offset)| offset.0..offset.0))
    }
}
