//! Reads committed batches that are still in the hidden partition of a large transaction.
//!
//! The batches of a large open transaction (a stage) are written to a hidden partition, which clients cannot see. The
//! commit puts one [`StagedRun`] into the tail of each partition that the transaction wrote to. The segment writer
//! copies the run into the partition's files (`writer/copies.rs`). Readers take the copied part from those files and
//! the rest from the hidden partition, and get the same bytes either way.

use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::segments::files::Files;
use crate::segments::format::segment::{Kind, Roll, SegmentName};
use crate::segments::partition::patched::patched;
use crate::segments::partition::staged_run::StagedRun;
use crate::segments::partition::{Partition, TailBatch};
use crate::segments::{ReadBatches, SegmentError, Segments, reader};
use crate::state::command::BatchRef;
use crate::types::{LogIndex, RecordBatch};

/// The segments of a hidden partition roll by size alone. They are small under test, so that reads cross them.
pub(in crate::segments) const HIDDEN_ROLL: Roll =
    Roll { bytes: if cfg!(test) { 5_000 } else { 1 << 30 }, ms: i64::MAX, index_bytes: 10 << 20 };

/// Pending copies below this size end so soon that a checkpoint need not be postponed for them.
const LONG_COPY_BYTES_MIN: u64 = 64 << 20;

/// The longest part of a hidden partition that is read ahead for the batches scattered in it.
const READ_AHEAD_BYTES_MAX: u64 = 64 << 20;

/// Returns the name of a stage's hidden topic. No real topic can have it, because `@` is not legal in topic names.
pub(in crate::segments) fn hidden_name(stage_id: LogIndex) -> String {
    format!("@stage-{}", stage_id.0)
}

/// Batches of a run that are adjacent in one segment of the hidden partition.
struct Stretch {
    segment: SegmentName,
    position: u64,
    len: u64,
    batches: Range<usize>,
}

impl StagedRun {
    /// Loads whole batches from the one that contains `from` on, as the real partition stores them.
    pub(in crate::segments) fn load(
        &self,
        files: &Files,
        from: i64,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Result<Vec<TailBatch>, SegmentError> {
        let (first, mut bytes) = (self.count_before(from), 0);
        let fits = |batch: &&BatchRef| {
            let is_first = bytes == 0;
            bytes += batch.size_bytes as usize;
            bytes <= bytes_max || (is_first && at_least_one)
        };
        let wanted = first..first + self.batches[first..].iter().take_while(fits).count();
        // Try the tail first. A batch that is not there has already been written to the files.
        let mut loaded: Vec<Option<RecordBatch>> = {
            let tail = self.source.tail.lock();
            self.batches[wanted.clone()].iter().map(|batch| tail.batch_at(batch.source.offset)).collect()
        };
        let stretches = self.stretches(files, wanted.clone().filter(|number| loaded[number - first].is_none()))?;
        self.read_ahead(files, &stretches);
        for stretch in stretches {
            let mut bytes = self.read(files, &stretch)?;
            for number in stretch.batches.clone() {
                let records = RecordBatch::stored(bytes.split_to(self.batches[number].size_bytes as usize));
                // Checked here, because LogAppendTime would give damaged records a valid checksum.
                if records.base_offset() != self.batches[number].source.offset || !records.is_whole() {
                    let position = stretch.position + stretch.len - (bytes.len() + records.size_bytes()) as u64;
                    return Err(self.damaged(files, stretch.segment, position, "this is not the staged batch"));
                }
                loaded[number - first] = Some(records);
            }
        }
        Ok(wanted.zip(loaded.into_iter().flatten()).map(|(number, records)| self.placed(number, records)).collect())
    }

    fn placed(&self, number: usize, records: RecordBatch) -> TailBatch {
        let Self { index, epoch, entry_ms, .. } = *self;
        let records = if self.log_append_time { records.with_log_append_time(entry_ms) } else { records };
        TailBatch {
            offset_in_entry: None,
            index,
            base: self.base_of(number),
            next: self.batches[number].next_offset,
            epoch,
            entry_ms,
            records,
        }
    }

    /// Finds batches in the hidden partition's files, and joins neighbours into one read.
    fn stretches(&self, files: &Files, numbers: impl Iterator<Item = usize>) -> Result<Vec<Stretch>, SegmentError> {
        // A hidden partition is never trimmed or compacted, so its segments' lengths add up to a batch's position.
        let mut end = 0;
        let span = |segment: &crate::segments::format::segment::Segment| {
            end += segment.len;
            (segment.name(), end - segment.len..end)
        };
        let spans: Vec<_> = self.source.files.lock().segments.iter().map(span).collect();
        let mut stretches: Vec<Stretch> = Vec::new();
        for number in numbers {
            let (at, len) = (self.batches[number].source.position, u64::from(self.batches[number].size_bytes));
            let Some((segment, span)) = spans.get(spans.partition_point(|(_, span)| span.end <= at)) else {
                return Err(self.damaged(files, SegmentName::appended(0), at, "a staged batch is missing"));
            };
            let (segment, position) = (*segment, at - span.start);
            match stretches.last_mut() {
                Some(last)
                    if (last.segment, last.position + last.len, last.batches.end) == (segment, position, number) =>
                {
                    last.len += len;
                    last.batches.end += 1;
                }
                _ => stretches.push(Stretch { segment, position, len, batches: number..number + 1 }),
            }
        }
        Ok(stretches)
    }

    /// Brings scattered batches into the page cache with one sequential read. The batches between them belong to other
    /// partitions of the transaction, which are copied next.
    fn read_ahead(&self, files: &Files, stretches: &[Stretch]) {
        let [first, .., last] = stretches else { return };
        let len = (last.position + last.len).saturating_sub(first.position);
        if first.segment == last.segment
            && len <= READ_AHEAD_BYTES_MAX
            && let Ok(file) = files.get(&self.source, first.segment, Kind::Log, false)
        {
            file.fetch_ahead(first.position, len);
        }
    }

    fn read(&self, files: &Files, stretch: &Stretch) -> Result<Bytes, SegmentError> {
        let read = || -> io::Result<Bytes> {
            let file = files.get(&self.source, stretch.segment, Kind::Log, false)?;
            reader::read(&*file, stretch.position, stretch.len as usize)
        };
        read().map_err(|source| SegmentError::Io { path: files.path(&self.source, stretch.segment, Kind::Log), source })
    }

    fn damaged(&self, files: &Files, segment: SegmentName, position: u64, what: &str) -> SegmentError {
        SegmentError::Damaged { path: files.path(&self.source, segment, Kind::Log), position, what: what.to_owned() }
    }
}

impl Segments {
    /// Reads batches of a run from the hidden partition, and returns them with the offset to continue from. If the copy
    /// has passed `from` meanwhile, the result may be empty with `cut` unset, and the offset is then `from`.
    pub(in crate::segments) fn read_staged(
        &self,
        partition: &Partition,
        run: &StagedRun,
        from: i64,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Result<(ReadBatches, i64), SegmentError> {
        match run.load(&self.shared.files, from, bytes_max, at_least_one) {
            Ok(batches) => {
                let next = batches.last().map_or(from, |last| last.next);
                Ok((ReadBatches { cut: next < run.next, ..patched(batches.iter()) }, next))
            }
            // The hidden partition is deleted when the copy has ended, or when the real topic is deleted.
            Err(_) if from < run.copied() => Ok((ReadBatches::default(), from)),
            Err(_) if !partition.exists_at(LogIndex(u64::MAX - 1)) => Err(SegmentError::UnknownPartition),
            Err(error) => Err(error),
        }
    }

    /// Returns whether the writer is copying a large transaction. A checkpoint would block all other writes until the
    /// copy ends.
    pub(crate) fn is_in_long_copy(&self) -> bool {
        self.shared.queue.uncopied_bytes.load(Ordering::Relaxed) >= LONG_COPY_BYTES_MIN
    }
}
