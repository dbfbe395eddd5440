//! Finds records by timestamp, in a partition at a visible index. It searches the segments first and then the tail, and
//! returns the exact record.

use super::{Reading, timestamps};
use crate::segments::format::segment::{Kind, SegmentName};
use crate::segments::partition::staged_run::StagedRun;
use crate::segments::partition::{Partition, TailItem};
use crate::segments::{SegmentError, Segments};
use crate::types::{LogIndex, Offset, PartitionFacts, RecordBatch, TopicPartition};

/// The most batches that a time query scans each time it locks a tail. Apply needs the same lock.
const SCAN_BATCHES: usize = 256;

impl Segments {
    /// Visits a partition in offset order, and stops at the first `Some`.
    ///
    /// `in_segment` gets each segment, the log start offset, and the offset at which the tail starts. `in_batch` gets
    /// each visible tail batch that satisfies `wanted`, with its base offset and the log start offset. `in_run` gets
    /// each staged run and the log start offset.
    fn walk<T>(
        &self,
        partition: &Partition,
        visible: LogIndex,
        mut in_segment: impl FnMut(&Reading<'_>, i64, i64) -> Result<Option<T>, SegmentError>,
        wanted: impl Fn(&RecordBatch) -> bool,
        mut in_batch: impl FnMut(i64, &RecordBatch, i64) -> Option<T>,
        mut in_run: impl FnMut(&StagedRun, i64) -> Result<Option<T>, SegmentError>,
    ) -> Result<Option<T>, SegmentError> {
        let start = partition.tail.lock().log_start(visible);
        let mut from = start;
        loop {
            let mut items = Vec::new();
            let scanned = partition.tail.lock().scan(visible, from, SCAN_BATCHES, |item| {
                if item.as_batch().is_none_or(|batch| wanted(&batch.records)) {
                    items.push(item.clone());
                }
            });
            let Some(next) = scanned else {
                let until = partition.tail.lock().begin();
                // Fetch each segment just before its search, because compaction or deletion may change the list. A
                // deleted segment is skipped: it is below the log start offset.
                while let Some(segment) = partition.segment_from(from).filter(|segment| segment.base < until) {
                    if let Some(reading) = Reading::open(&self.shared, partition, segment)? {
                        if let Some(answer) = in_segment(&reading, start, until)? {
                            return Ok(Some(answer));
                        }
                        from = segment.next;
                    }
                }
                from = until;
                continue;
            };
            for item in items {
                let answer = match item {
                    TailItem::Batch(batch) => in_batch(batch.base, &batch.records, start),
                    TailItem::Staged(run) => in_run(&run, start)?,
                };
                if answer.is_some() {
                    return Ok(answer);
                }
            }
            if next == from {
                return Ok(None);
            }
            from = next;
        }
    }

    /// Reads the batch that contains `offset`. Returns None if compaction has left nothing visible from there on.
    fn batch_with(&self, log: &Partition, visible: LogIndex, offset: i64) -> Result<Option<RecordBatch>, SegmentError> {
        let read = self.read(log.id, visible, Offset(offset), 0, true)?;
        let bytes = read.concat().map_err(|source| {
            let name = log.segment_from(offset).map_or(SegmentName::appended(0), |segment| segment.name());
            SegmentError::Io { path: self.shared.files.path(log, name, Kind::Log), source }
        })?;
        Ok((!bytes.is_empty()).then(|| RecordBatch::stored(bytes)))
    }

    /// Returns the timestamp and offset of the first record at or after `timestamp_ms`, also inside a compressed batch.
    ///
    /// # Errors
    /// If there is no such partition or a file cannot be read.
    pub fn offset_for_timestamp(
        &self,
        partition: TopicPartition,
        visible: LogIndex,
        timestamp_ms: i64,
    ) -> Result<Option<(i64, Offset)>, SegmentError> {
        let partition = self.find(partition, visible)?;
        self.walk(
            &partition,
            visible,
            |reading, start, until| {
                let stamped = reading.first_at(timestamp_ms, start, until)?;
                let until = stamped.map_or(until, |(_, offset)| offset.0);
                Ok(reading.first_unstamped_at(timestamp_ms, start, until)?.or(stamped))
            },
            |batch| batch.max_timestamp() >= timestamp_ms || batch.is_unstamped(),
            |base, batch, start| first_record_at(batch, base, start, timestamp_ms),
            |run, start| {
                let may_match = |max_timestamp| max_timestamp >= timestamp_ms || max_timestamp < 0;
                for (base, _) in run.batches_from(start).filter(|(_, batch)| may_match(batch.max_timestamp)) {
                    let Some(batch) = self.batch_with(&partition, visible, base.max(start))? else { break };
                    if let Some(found) = first_record_at(&batch, batch.base_offset(), start, timestamp_ms) {
                        return Ok(Some(found));
                    }
                }
                Ok(None)
            },
        )
    }

    /// Returns a partition's segment facts for retention, and for each offset the time of its batch if that batch is in
    /// memory. This covers offsets that are not in a segment yet. Reads no files. Returns None for an unknown
    /// partition.
    pub fn facts_at(&self, of: TopicPartition, offsets: &[Offset]) -> Option<(PartitionFacts, Vec<Option<i64>>)> {
        let partition = self.shared.table.read().get(&of).cloned()?;
        // Read the tail first. A batch that is evicted between the two steps is in a segment by then.
        let times = {
            let tail = partition.tail.lock();
            offsets.iter().map(|offset| tail.time_of(offset.0)).collect()
        };
        Some((partition.facts(), times))
    }

    /// Returns the facts of a partition for a decision that removes records older than `cutoff_ms`. May read files.
    ///
    /// A segment's greatest timestamp misses unstamped batches. So a segment is scanned for them if that timestamp is
    /// before the cutoff but its last write is not. Any other segment counts as no older than its last write. That
    /// changes no decision at this cutoff, and is safe if the decision is made a little later.
    pub(crate) fn aged_facts(&self, of: TopicPartition, cutoff_ms: Option<i64>) -> Option<PartitionFacts> {
        let partition = self.shared.table.read().get(&of).cloned()?;
        let mut facts = partition.facts();
        let Some(cutoff_ms) = cutoff_ms else { return Some(facts) };
        let mut all_older = true;
        for aged in &mut facts.segments {
            let Some(segment) = partition.segment_at(aged.base.0) else { continue };
            let mut latest_ms = segment.entries_ms.1;
            // Records are removed from the front, so nothing after the first young segment needs a scan.
            if all_older && aged.greatest_ms < cutoff_ms && latest_ms >= cutoff_ms {
                let reading = Reading::open(&self.shared, &partition, segment);
                match reading.and_then(|reading| reading.map(|reading| reading.unstamped_max()).transpose()) {
                    Ok(Some(unstamped)) => latest_ms = unstamped.unwrap_or(i64::MIN),
                    Ok(None) => {}
                    Err(error) => {
                        tracing::warn!(%error, "cannot read a segment's timestamps: using the time of its last write")
                    }
                }
            }
            aged.greatest_ms = aged.greatest_ms.max(latest_ms);
            all_older &= aged.greatest_ms < cutoff_ms || aged.compacted;
        }
        Some(facts)
    }

    /// Returns the timestamp and offset of the record with the greatest timestamp (KIP-734), or None if no record has a
    /// timestamp.
    ///
    /// # Errors
    /// If there is no such partition or a file cannot be read.
    pub fn max_timestamp(
        &self,
        partition: TopicPartition,
        visible: LogIndex,
    ) -> Result<Option<(i64, Offset)>, SegmentError> {
        let log = self.find(partition, visible)?;
        let best = std::cell::Cell::new((-1, -1));
        let offer = |timestamp: i64, last: i64| {
            if timestamp > best.get().0 || (timestamp == best.get().0 && last < best.get().1) {
                best.set((timestamp, last));
            }
        };
        self.walk::<()>(
            &log,
            visible,
            |reading, start, until| {
                let found = [reading.max_in(start, until)?, reading.max_unstamped_in(start, until)?];
                found.into_iter().flatten().for_each(|(timestamp, last)| offer(timestamp, last));
                Ok(None)
            },
            |batch| batch.max_timestamp() > best.get().0 || batch.is_unstamped(),
            |base, batch, start| {
                let by_record = base < start || batch.is_unstamped();
                let timestamp = if by_record { greatest_from(batch, base, start) } else { batch.max_timestamp() };
                offer(timestamp, base + i64::from(batch.last_offset_delta()));
                None
            },
            |run, start| {
                for (base, batch) in run.batches_from(start) {
                    let by_record = base < start || batch.max_timestamp < 0;
                    let read = if by_record { self.batch_with(&log, visible, base.max(start))? } else { None };
                    let greatest = |records: RecordBatch| greatest_from(&records, records.base_offset(), start);
                    offer(read.map_or(batch.max_timestamp, greatest), batch.next_offset - 1);
                }
                Ok(None)
            },
        )?;
        let (timestamp, last) = best.get();
        if timestamp < 0 {
            return Ok(None);
        }
        let Some(batch) = self.batch_with(&log, visible, last)? else { return Ok(None) };
        let start = log.tail.lock().log_start(visible) - batch.base_offset();
        let found = timestamps::first_where(&batch, start, |of_record| of_record == timestamp).ok().flatten();
        Ok(Some((timestamp, Offset(batch.base_offset() + found.map_or(start.max(0), |(_, delta)| delta)))))
    }
}

/// Returns the first record of a batch, from offset `from` on, at or after `timestamp_ms`. If the records were stored
/// without validation and cannot be decoded, the batch's header decides.
pub(super) fn first_record_at(
    batch: &RecordBatch,
    base_offset: i64,
    from: i64,
    timestamp_ms: i64,
) -> Option<(i64, Offset)> {
    match timestamps::first_where(batch, from - base_offset, |timestamp| timestamp >= timestamp_ms) {
        Ok(found) => found.map(|(timestamp, delta)| (timestamp, Offset(base_offset + delta))),
        Err(error) => {
            tracing::debug!(%error, base_offset, "a batch's records cannot be decoded");
            let timestamp = if batch.is_unstamped() { batch.base_timestamp() } else { batch.max_timestamp() };
            (timestamp >= timestamp_ms).then_some((timestamp, Offset(base_offset.max(from))))
        }
    }
}

/// Returns the greatest timestamp of a batch's records from offset `from` on. Falls back to the batch's header if the
/// records cannot be decoded.
pub(in crate::segments) fn greatest_from(batch: &RecordBatch, base_offset: i64, from: i64) -> i64 {
    match timestamps::greatest_from(batch, from - base_offset) {
        Ok(found) => found.unwrap_or(-1),
        Err(error) => {
            tracing::debug!(%error, base_offset, "a batch's records cannot be decoded");
            if batch.is_unstamped() { batch.base_timestamp() } else { batch.max_timestamp() }
        }
    }
}
