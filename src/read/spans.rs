//! Reads ranges of offsets for a share group, and says of every offset that it passes whether it has a record.
//!
//! A share group settles offsets without records for good. So an offset counts as empty only where the segments have
//! read past it, and never because a read returned nothing.

use std::time::Duration;

use bytes::Bytes;

use super::{Fetch, FetchPartition, Isolation, ReadBatches, Reader, SegmentError, Share, Span, Stable};
use crate::segments::Segments;
use crate::types::offset_map::{Offsets, count, push_merged};
use crate::types::records::aborted::AbortedFilter;
use crate::types::records::reader::{read_from, take_stored};
use crate::types::{Offset, RecordBatch, TopicPartition};

/// How often a span is extended, each time by twice as much, to make up for offsets without records.
const EXTENSIONS_MAX: u32 = 16;
/// A read ends after this many runs, which is more than a queue can lock.
const RUNS_MAX: usize = 1 << 15;
/// The offsets of a batch with a larger record are taken from its header.
const RECORD_BYTES_MAX: usize = 32 << 20;
/// What is read of an evicted segment for each wanted record.
const COLD_BYTES_PER_RECORD: usize = 4 << 10;

/// What to read of one partition.
#[derive(Clone, Debug)]
pub(crate) struct Spans {
    pub of: TopicPartition,
    /// Ascending, and not empty.
    pub spans: Vec<Offsets>,
    pub isolation: Isolation,
    pub bytes_max: usize,
    /// Whether the first batch is returned whatever its size.
    pub at_least_one: bool,
    /// How long to wait for an evicted segment.
    pub wait_max: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct SpansRead {
    /// Ascending offsets, and whether they have records. A run of records ends with its batch at the latest.
    pub runs: Vec<(Offsets, bool)>,
    /// The batches with those records.
    pub batches: Vec<RecordBatch>,
    /// All bytes that were read, with those of markers and aborted batches.
    pub bytes: usize,
    /// The read stopped at its limit, or at an evicted segment.
    pub is_cut: bool,
    pub is_evicted: bool,
    /// The offset after the last run.
    next: i64,
    records: u64,
}

/// Why a read has no result.
enum Stop {
    /// It needs a file, or must decompress.
    WouldBlock,
    Failed(SegmentError),
}

impl From<SegmentError> for Stop {
    fn from(error: SegmentError) -> Self {
        Self::Failed(error)
    }
}

/// Batches that count against the memory of responses.
struct Counted {
    bytes: Bytes,
    _share: Share,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Reader {
    /// Reads from memory if possible, and otherwise on a blocking thread.
    pub(crate) async fn read_spans(&self, mut wanted: Spans) -> Result<SpansRead, SegmentError> {
        wanted.bytes_max = self.memory.take(wanted.bytes_max).bytes();
        let again = wanted.clone();
        let read = self.unblocked(move |reader, may_block| reader.read_local_spans(&again, may_block)).await?;
        if !read.is_evicted || !read.runs.is_empty() {
            return Ok(read);
        }
        let (from, records) = (read.next, count(&wanted.spans[0]) as usize);
        let bytes_max = wanted.bytes_max.min(records * COLD_BYTES_PER_RECORD);
        let partitions = vec![FetchPartition { partition: wanted.of, from: Offset(from), bytes_max }];
        let fetch = Fetch { partitions, wait_max: wanted.wait_max, bytes_min: 1, bytes_max, may_be_ahead: false };
        let Some(found) = self.fetch_at(fetch, wanted.isolation).await.fetched.pop() else { return Ok(read) };
        let (batches, aborted) = (found.fetched.result?, found.aborted);
        self.unblocked(move |reader, may_block| {
            let mut read = SpansRead { is_cut: true, is_evicted: true, next: from, ..SpansRead::default() };
            read.add(reader.load(&batches, may_block)?, aborted.iter().copied().collect(), may_block)?;
            Ok(read)
        })
        .await
    }

    async fn unblocked(
        &self,
        read: impl Fn(&Self, bool) -> Result<SpansRead, Stop> + Send + 'static,
    ) -> Result<SpansRead, SegmentError> {
        let mut result = read(self, false);
        if let Err(Stop::WouldBlock) = result {
            let reader = self.clone();
            let joined = tokio::task::spawn_blocking(move || read(&reader, true)).await;
            result = joined.map_err(|error| io_error(&self.segments, error.into()))?;
        }
        result.map_err(|stop| match stop {
            Stop::Failed(error) => error,
            Stop::WouldBlock => unreachable!("the second read may block"),
        })
    }

    fn load(&self, batches: &ReadBatches, may_block: bool) -> Result<Bytes, Stop> {
        let bytes = match &batches.pieces[..] {
            _ if !may_block && batches.bytes_held() < batches.bytes => return Err(Stop::WouldBlock),
            [only] => only.load(),
            _ => batches.concat(),
        };
        let (bytes, mut share) = (bytes.map_err(|error| io_error(&self.segments, error))?, self.memory.take(0));
        share.settle(bytes.len());
        Ok(Bytes::from_owner(Counted { bytes, _share: share }))
    }

    fn read_local_spans(&self, wanted: &Spans, may_block: bool) -> Result<SpansRead, Stop> {
        let (pin, is_committed) = (self.segments.pin(), wanted.isolation == Isolation::ReadCommitted);
        let visible = pin.visible().ok_or(SegmentError::UnknownPartition)?;
        let Stable { bounds, last_stable_offset, aborted } = self.segments.stable(wanted.of, visible, is_committed)?;
        let end = if is_committed { last_stable_offset.0 } else { bounds.high_watermark.0 };
        let mut read = SpansRead { next: bounds.log_start_offset.0, ..SpansRead::default() };
        for span in &wanted.spans {
            read.next = read.next.max(span.start);
            let goal = read.records + count(&(read.next..span.end));
            for extension in 0..EXTENSIONS_MAX {
                let (from, missing) = (read.next, goal.saturating_sub(read.records));
                let until = end.min(from.saturating_add_unsigned(missing << extension));
                if until <= from {
                    break;
                }
                let (bytes_max, at_least_one) =
                    (wanted.bytes_max.saturating_sub(read.bytes), wanted.at_least_one && read.bytes == 0);
                let part = Span { from, until, bytes_max, at_least_one };
                let found = match may_block {
                    true => self.segments.read_local(wanted.of, visible, part),
                    false => self.segments.read_tail(wanted.of, visible, part),
                };
                let (batches, next) = match found {
                    Ok(Some(found)) => found,
                    Ok(None) if may_block => return Ok(SpansRead { is_cut: true, is_evicted: true, ..read }),
                    Ok(None) => return Err(Stop::WouldBlock),
                    Err(error) if read.runs.is_empty() => return Err(error.into()),
                    Err(_) => return Ok(SpansRead { is_cut: true, ..read }),
                };
                let filter = aborted.iter().flat_map(|list| list.within(from, next.max(until))).collect();
                read.add(self.load(&batches, may_block)?, filter, may_block)?;
                if batches.cut || read.is_cut {
                    return Ok(SpansRead { is_cut: true, ..read });
                }
                read.pass(until);
            }
        }
        Ok(read)
    }
}

fn io_error(segments: &Segments, source: std::io::Error) -> SegmentError {
    SegmentError::Io { path: segments.dir().to_owned(), source }
}

impl SpansRead {
    /// Adds the batches that follow the last run.
    fn add(&mut self, mut bytes: Bytes, mut aborted: AbortedFilter, may_block: bool) -> Result<(), Stop> {
        self.bytes += bytes.len();
        while let Some(batch) = take_stored(&mut bytes).filter(|_| self.runs.len() < RUNS_MAX) {
            let end = batch.base_offset() + i64::from(batch.offset_count());
            if aborted.hides(&batch) || batch.record_count() == 0 {
                self.pass(end);
                continue;
            }
            self.pass(batch.base_offset());
            if batch.record_count() == batch.offset_count() {
                self.push_records(end);
            } else if batch.codec() == 0 || may_block {
                self.add_sparse(&batch, end);
            } else {
                return Err(Stop::WouldBlock);
            }
            self.batches.push(batch);
        }
        self.is_cut |= self.runs.len() >= RUNS_MAX;
        Ok(())
    }

    /// Adds a batch from which compaction or deduplication has removed records.
    fn add_sparse(&mut self, batch: &RecordBatch, end: i64) {
        let (mut next, earlier, filter) = (self.next, self.runs.len(), &mut AbortedFilter::default());
        let decoded = read_from(("", 0), batch.bytes().clone(), filter, &mut next, RECORD_BYTES_MAX, |record| {
            if (self.next..end).contains(&record.offset) {
                self.pass(record.offset);
                match self.runs[earlier..].last_mut() {
                    Some((run, true)) => {
                        (run.end, self.next, self.records) = (run.end + 1, run.end + 1, self.records + 1)
                    }
                    _ => self.push_records(record.offset + 1),
                }
            }
            self.runs.len() < RUNS_MAX
        });
        match decoded {
            Ok(()) => self.pass(next.min(end)),
            Err(_) => self.push_records(end),
        }
    }

    fn push_records(&mut self, end: i64) {
        if end > self.next {
            self.records += count(&(self.next..end));
            self.runs.push((std::mem::replace(&mut self.next, end)..end, true));
        }
    }

    /// Notes that there is no record from the last run up to an offset.
    fn pass(&mut self, end: i64) {
        if end > self.next {
            push_merged(&mut self.runs, std::mem::replace(&mut self.next, end)..end, false);
        }
    }
}
