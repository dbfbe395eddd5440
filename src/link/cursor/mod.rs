//! Decides what a mirror's partition takes from a Fetch response. It does no I/O and reads no clock.

use bytes::Bytes;

use super::topics::CREATED_AGAIN;
use crate::state::link::{GAP_OFFSETS_MAX, Mirrored};
use crate::state::topics::Topic;
use crate::types::records::aborted::AbortedFilter;
use crate::types::records::reader::take_batch;
use crate::types::settings::BATCH_BYTES_MAX;
use crate::types::{ProducerIdAndEpoch, RecordBatch};

/// How long the source may have fewer records than the mirror. A new leader's high watermark can lag for a moment.
const SHORTER_MS_MAX: i64 = 30_000;
const TOMBSTONE_MS_DEFAULT: i64 = 86_400_000;

/// Why a partition is not being copied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) enum Problem {
    /// It will probably pass by itself.
    Error(String),
    /// The partition is stopped for as long as the cause lasts.
    Stop(String),
    /// The mirror cannot be trusted any more, so the partition is stopped until the mirror is deleted.
    Diverged(String),
    /// The source lacks the mirror's last batch. The partition waits until their keys show that compaction did that.
    #[error("the last batch is missing")]
    Doubt,
}

/// One partition of a Fetch response.
#[derive(Default)]
pub(crate) struct Fetched {
    pub records: Bytes,
    pub aborted: AbortedFilter,
    pub high_watermark: i64,
    pub last_stable_offset: i64,
    pub log_start_offset: Option<i64>,
    /// How long after its request it arrived.
    pub took_ms: i64,
}

/// What to append to the mirror.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Taken {
    pub batches: Vec<RecordBatch>,
    /// The source's log start offset, if it has passed the mirror's end.
    pub start: Option<i64>,
}

/// Where a partition is read.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cursor {
    /// The mirror's end once all that was taken is applied. If the state has another, the cursor is outdated.
    pub end: i64,
    /// The offset to fetch. It is below `end` while the last batch is compared, and above it inside a gap.
    pub position: i64,
    /// Whether the source has more records, but a transaction is open at `position`.
    pub is_held: bool,
    /// As in [`Mirrored`].
    pub caught_up_ms: i64,
    last: Option<(i64, u32)>,
    must_see_last: bool,
    start: Option<i64>,
    /// How long the source keeps a tombstone, if the topic is compacted.
    pub tombstone_ms: Option<i64>,
    /// Whether it has passed a missing offset that may have been a tombstone. The fetcher stores and resets it.
    pub has_doubt: bool,
    /// A log start offset that the source had before the request, if no topic id tells its logs apart.
    pub known_start: i64,
    shorter_since_ms: Option<i64>,
}

/// Returns how long a compacted mirror may stay behind.
pub(super) fn tombstone_ms(mirror: &Topic) -> Option<i64> {
    let kept_ms = mirror.config("delete.retention.ms").and_then(|ms| ms.parse().ok());
    mirror.settings.compact.then(|| kept_ms.unwrap_or(TOMBSTONE_MS_DEFAULT))
}

impl Cursor {
    /// Begins at the last batch of a mirror with these offsets.
    pub fn new(offsets: std::ops::Range<i64>, mirrored: &Mirrored, tombstone_ms: Option<i64>) -> Self {
        let (end, last, caught_up_ms) = (offsets.end, mirrored.last, mirrored.caught_up_ms);
        let mut cursor = Self { end, last, caught_up_ms, tombstone_ms, ..Self::default() };
        cursor.rewind();
        if last.is_some_and(|(base, _)| base < offsets.start) {
            cursor.skip_last();
        }
        cursor
    }

    /// Continues a copy that ends at `end`, of a log that begins at `start` and does not change.
    pub fn at(end: i64, start: i64) -> Self {
        Self { end, position: end.max(start), start: Some(start).filter(|start| *start > end), ..Self::default() }
    }

    /// Goes back to the last batch, because the source's log may have become another.
    pub fn rewind(&mut self) {
        (self.position, self.must_see_last) = (self.last.map_or(self.end, |(base, _)| base), self.last.is_some());
        self.start = None;
    }

    /// Goes on at the mirror's end.
    pub fn skip_last(&mut self) {
        (self.position, self.must_see_last) = (self.end, false);
    }

    /// Returns whether it waits for a last batch that compaction may have changed or removed.
    pub fn seeks_compacted_batch(&self) -> bool {
        self.must_see_last && self.tombstone_ms.is_some()
    }

    /// Returns whether the source's log is known to continue the mirror's.
    pub fn is_confirmed(&self) -> bool {
        self.position >= self.end && self.shorter_since_ms.is_none()
    }

    /// Handles OFFSET_OUT_OF_RANGE, given the source's log start offset and high watermark.
    pub fn out_of_range(&mut self, start: i64, high_watermark: i64, now_ms: i64) -> Result<(), Problem> {
        self.check_length(high_watermark, now_ms)?;
        if start <= self.position {
            return Err(Problem::Error(format!("the source refuses offset {} as out of range", self.position)));
        }
        self.check_gap(start)?;
        let position = if self.tombstone_ms.is_some() { start.max(self.end) } else { start };
        (self.position, self.must_see_last) = (position, false);
        self.start = Some(start).filter(|start| *start > self.end);
        Ok(())
    }

    /// Takes the committed batches and the markers of a response. `now_ms` is when its request was sent. An empty
    /// response says nothing about gaps, because the source may be throttling.
    pub fn take(&mut self, mut fetched: Fetched, now_ms: i64) -> Result<Taken, Problem> {
        self.check_length(fetched.high_watermark, now_ms)?;
        if let Some(start) = fetched.log_start_offset.filter(|start| *start < self.known_start) {
            self.rewind();
            let fallen = format!("its log start has fallen from {} to {start}", self.known_start);
            return Err(Problem::Stop(format!("{fallen}, {CREATED_AGAIN}")));
        }
        let (mut taken, began_at) = (Taken::default(), self.end);
        // Each 2³¹ offsets cost a segment, so a response gets one large gap at most.
        while self.end - began_at <= i64::from(i32::MAX) {
            let batch = take_batch(&mut fetched.records).map_err(Problem::Stop).transpose();
            let Some(batch) = batch else { break };
            match batch.and_then(|batch| self.take_batch(batch, &mut fetched, now_ms)) {
                Ok(batch) => taken.batches.extend(batch),
                // The next fetch meets it again.
                Err(_) if !taken.batches.is_empty() => break,
                Err(Problem::Stop(why)) => return Err(Problem::Stop(format!("at offset {}, {why}", self.position))),
                Err(problem) => return Err(problem),
            }
        }
        if self.position == fetched.high_watermark && self.end < self.position && self.check_gap(self.position).is_ok()
        {
            // Without a batch at the last offset, no client would reach the end. An empty log needs none.
            if self.start != Some(self.position) {
                let marker = RecordBatch::marker(ProducerIdAndEpoch { producer_id: 0, epoch: 0 }, false, -1, 0);
                taken.batches.push(marker.with_base_offset(self.position - 1));
            }
            self.end = self.position;
        }
        taken.start = self.start.take_if(|start| *start <= self.end);
        self.is_held = (fetched.last_stable_offset..fetched.high_watermark).contains(&self.position);
        if self.position >= fetched.last_stable_offset {
            self.caught_up_ms = now_ms;
        }
        Ok(taken)
    }

    /// Moves past a batch, and returns it if the mirror needs it. After an error the cursor has not moved.
    fn take_batch(
        &mut self,
        batch: RecordBatch,
        fetched: &mut Fetched,
        now_ms: i64,
    ) -> Result<Option<RecordBatch>, Problem> {
        let stop = |why: &str| Problem::Stop(why.to_owned());
        let offsets = batch.stored_offsets().ok_or_else(|| stop("the header of a batch contradicts itself"))?;
        let is_kept = (!fetched.aborted.hides(&batch) || batch.is_control()) && batch.record_count() > 0;
        let has_records = is_kept && !batch.is_control();
        if offsets.end <= self.position || offsets.start >= fetched.last_stable_offset {
            return Ok(None);
        }
        let is_last = self.last == Some((offsets.start, batch.crc()));
        if self.seeks_compacted_batch() && !(has_records && offsets.start < self.end && offsets.end > self.end) {
            return is_last.then(|| self.skip_last()).map(|()| None).ok_or(Problem::Doubt);
        }
        if !is_last && (self.must_see_last || (has_records && offsets.start < self.end)) {
            let offset = offsets.start.min(self.position);
            return Err(Problem::Diverged(format!("the source now has other records at offset {offset}")));
        }
        if offsets.start >= self.end {
            self.has_doubt |= self.may_miss_tombstone(&batch, now_ms + fetched.took_ms);
        }
        let is_new = is_kept && offsets.start >= self.end;
        if is_new {
            self.check_gap(offsets.start)?;
            if batch.size_bytes() > BATCH_BYTES_MAX {
                return Err(stop(&format!("a batch has more than {} MiB", BATCH_BYTES_MAX >> 20)));
            }
            self.end = offsets.end;
            if has_records && self.last.replace((offsets.start, batch.crc())).is_none() {
                self.caught_up_ms = now_ms;
            }
        }
        (self.position, self.must_see_last) = (offsets.end, false);
        Ok(is_new.then_some(batch))
    }

    /// Returns whether offsets are missing before or in a batch, and one of them may have been a tombstone for a key
    /// that the mirror has.
    fn may_miss_tombstone(&self, batch: &RecordBatch, now_ms: i64) -> bool {
        let has_gap = batch.base_offset() > self.position || batch.record_count() < batch.offset_count();
        let is_overdue = self.tombstone_ms.is_some_and(|ms| now_ms.saturating_sub(self.caught_up_ms) >= ms);
        has_gap && is_overdue && self.last.is_some() && self.start.is_none()
    }

    fn check_gap(&self, until: i64) -> Result<(), Problem> {
        match until - self.end {
            gap if gap > GAP_OFFSETS_MAX => Err(Problem::Stop(format!("a gap of {gap} offsets is too large to store"))),
            _ => Ok(()),
        }
    }

    fn check_length(&mut self, high_watermark: i64, now_ms: i64) -> Result<(), Problem> {
        if high_watermark >= self.end {
            self.shorter_since_ms = None;
            return Ok(());
        }
        let why = format!("the source ends at offset {high_watermark}, and the mirror at {}", self.end);
        let is_lasting = now_ms - *self.shorter_since_ms.get_or_insert(now_ms) >= SHORTER_MS_MAX;
        Err(if is_lasting { Problem::Diverged(why) } else { Problem::Error(why) })
    }
}

#[cfg(test)]
mod tests;
