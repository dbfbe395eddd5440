//! Reads one topic from a restored directory, with the gaps in its offsets closed.
//!
//! A producer cannot choose offsets. So a record's new offset is the number of records before it, and a group's new
//! offset is that of the record which it would have read next.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::{Fallible, Progress};
use crate::disk::Disk;
use crate::log::offline::restore::segment_options;
use crate::segments::{Segments, Span};
use crate::state::Machine;
use crate::state::command::OffsetWrite;
use crate::state::topics::Topic;
use crate::types::record_batch::LENGTH_PREFIX_BYTES;
use crate::types::records::Walk;
use crate::types::records::aborted::AbortedFilter;
use crate::types::varint::put_signed;
use crate::types::{Offset, RecordBatch, TopicPartition, codec};

const READ_BYTES: usize = 1 << 20;
/// More than any stored batch has without compression.
const UNPACKED_BYTES_MAX: usize = 1 << 30;

/// A topic as the backup has it.
pub(super) struct Restored {
    pub topic: Arc<Topic>,
    machine: Machine,
    segments: Segments,
}

/// What the copy of a topic will have.
#[derive(Default)]
pub(super) struct Content {
    /// The number of records in each partition.
    pub records: Vec<i64>,
    /// The new offsets, by group.
    pub groups: BTreeMap<String, Vec<OffsetWrite>>,
    pub oldest_ms: Option<i64>,
}

impl Drop for Restored {
    fn drop(&mut self) {
        self.segments.close();
    }
}

impl Restored {
    /// Returns None if there is no such topic.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path, name: &str) -> Fallible<Option<Self>> {
        let (segments, checkpoint) = Segments::open(disk, segment_options(dir))?;
        let machine = Machine::from_bytes(&checkpoint.ok_or("the restore has left no checkpoint")?.state)?;
        let Some(topic) = machine.topics().named(name).filter(|topic| !topic.is_being_restored()).cloned() else {
            segments.close();
            return Ok(None);
        };
        let (restored, mut progress) = (Self { topic, machine, segments }, Progress::new());
        // A second run must find the same records, so the compactions that the log asks for finish first.
        while restored.segments.is_compacting(restored.topic.id) {
            if restored.segments.damaged_segments() > 0 || restored.segments.failure().is_some() {
                return Err(
                    "the restored topic cannot be compacted; check the backup with `katomic backup verify`".into()
                );
            }
            progress.show(|| "compacting".to_owned());
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(Some(restored))
    }

    /// Counts the records, and works out the groups' new offsets.
    pub fn content(&self) -> Fallible<Content> {
        let (mut content, mut progress) = (Content::default(), Progress::new());
        for partition in 0..self.topic.partitions.len() as i32 {
            let of = TopicPartition { topic: self.topic.id, partition };
            let groups = self.machine.group_offsets().iter();
            let mut groups: Vec<_> = groups.filter_map(|(name, group)| Some((name, group.offsets.get(&of)?))).collect();
            groups.sort_by_key(|(_, committed)| std::cmp::Reverse(committed.offset));
            let mut reach = |offset: i64, count: i64| {
                while let Some((name, old)) = groups.pop_if(|(_, committed)| committed.offset.0 <= offset) {
                    // A negative offset means none.
                    let (offset, metadata) = (Offset(count.min(old.offset.0)), old.metadata.clone());
                    content.groups.entry(name.to_string()).or_default().push(OffsetWrite {
                        of,
                        offset,
                        leader_epoch: -1,
                        metadata,
                    });
                }
            };
            let mut count = 0;
            self.each_batch(partition, |batch, offsets| {
                offsets.iter().zip(count..).for_each(|(offset, count)| reach(*offset, count));
                count += offsets.len() as i64;
                content.oldest_ms =
                    content.oldest_ms.into_iter().chain(Some(batch.max_timestamp()).filter(|ms| *ms >= 0)).min();
                progress.show(|| format!("counting: partition {partition}, {count} records"));
                Ok(())
            })?;
            reach(i64::MAX, count);
            content.records.push(count);
        }
        Ok(content)
    }

    /// Visits the committed batches of a partition, each without gaps and with its records' old offsets. The restore
    /// has aborted the open transactions.
    pub fn each_batch(
        &self,
        partition: i32,
        mut visit: impl FnMut(RecordBatch, &[i64]) -> Fallible<()>,
    ) -> Fallible<()> {
        let (of, bounds) =
            (TopicPartition { topic: self.topic.id, partition }, &self.topic.partitions[partition as usize]);
        let (visible, mut from) =
            (self.segments.visible().ok_or("the restore has applied nothing")?, bounds.log_start_offset);
        let list = self.segments.stable(of, visible, true)?.aborted.unwrap_or_default();
        while from < bounds.next_offset {
            let (batches, next) = self.segments.read_span(of, visible, Span::new(from, READ_BYTES, true))?;
            let (mut bytes, mut aborted) = (batches.concat()?, AbortedFilter::from_iter(list.within(from.0, next)));
            if bytes.is_empty() {
                break;
            }
            while let Some(length) = bytes.get(..LENGTH_PREFIX_BYTES).and_then(<[u8]>::last_chunk) {
                let size = LENGTH_PREFIX_BYTES + u32::from_be_bytes(*length) as usize;
                let batch = RecordBatch::stored(bytes.split_to(size));
                from = Offset(batch.base_offset() + i64::from(batch.offset_count()));
                if aborted.hides(&batch) {
                    continue;
                }
                let (batch, offsets) = without_gaps(batch, bounds.log_start_offset.0)?;
                if !offsets.is_empty() {
                    visit(batch, &offsets)?;
                }
            }
        }
        Ok(())
    }
}

/// Returns a batch's records from offset `start` on with consecutive offset deltas, and their old offsets.
fn without_gaps(batch: RecordBatch, start: i64) -> std::io::Result<(RecordBatch, Vec<i64>)> {
    let (base, count) = (batch.base_offset(), batch.record_count());
    if count == 0 || (base >= start && count == batch.offset_count()) {
        return Ok((batch, (base..base + i64::from(count)).collect()));
    }
    let records = codec::unpacked_whole(&batch, UNPACKED_BYTES_MAX)?.ok_or_else(codec::malformed)?;
    let (mut walk, mut kept, mut offsets, mut latest) = (Walk(&records), Vec::new(), Vec::new(), -1);
    for _ in 0..count {
        let record = walk.record().ok_or_else(codec::malformed)?;
        if base + record.offset_delta >= start {
            let mut head = vec![0];
            put_signed(&mut head, record.timestamp_delta);
            put_signed(&mut head, offsets.len() as i64);
            put_signed(&mut kept, (head.len() + record.rest.0.len()) as i64);
            kept.extend(head.iter().chain(record.rest.0));
            offsets.push(base + record.offset_delta);
            latest = latest.max(batch.base_timestamp().saturating_add(record.timestamp_delta));
        }
    }
    let latest = if batch.is_log_append_time() { batch.max_timestamp() } else { latest };
    Ok((batch.with_records(offsets.len() as i32, latest, &codec::packed_like(&batch, &kept)?), offsets))
}
