//! Reads one topic from a restored directory, as the link reads its source.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::{Fallible, Progress};
use crate::cli::output::{counted, warn};
use crate::disk::Disk;
use crate::link::cursor::{Cursor, Fetched, Taken};
use crate::log::offline::restore::segment_options;
use crate::segments::{Segments, Span};
use crate::state::Machine;
use crate::state::command::OffsetWrite;
use crate::state::queues::Queue;
use crate::state::topics::Topic;
use crate::types::records::aborted::AbortedFilter;
use crate::types::{Offset, TopicId, TopicPartition, relay};

/// The size of one request, unless a batch is larger. The cluster's other writers wait behind each.
const READ_BYTES: usize = 128 << 10;

/// A topic as the backup has it.
pub(super) struct Restored {
    pub topic: Arc<Topic>,
    machine: Machine,
    segments: Segments,
}

/// What the copy of a topic will have.
#[derive(Default)]
pub(super) struct Content {
    pub records: i64,
    /// The committed offsets, by group.
    pub groups: BTreeMap<String, Vec<OffsetWrite>>,
    pub share_groups: BTreeMap<String, Queues>,
    pub oldest_ms: Option<i64>,
}

impl Content {
    /// Prepares a copy under another name. Nothing reads a kept offset there, and it would prevent the copy's deletion.
    pub fn leave_out_kept_offsets(&mut self) {
        self.groups.retain(|group, offsets| {
            if offsets.extract_if(.., |write| relay::is_kept(&write.metadata)).count() > 0 {
                warn(&format!("the kept offsets of group {group} are restored only under the topic's own name"));
            }
            !offsets.is_empty()
        });
    }
}

/// One share group's queues in the topic. Only their starts are restored.
#[derive(Default, serde::Serialize)]
pub(super) struct Queues {
    /// By partition.
    pub start_offsets: BTreeMap<i32, i64>,
    /// The settled records above the starts.
    pub repeated_records: u64,
    /// The dead letters that were owed for records below them.
    pub unwritten_letters: u64,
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

    /// Returns the id that clients saw of the topic.
    pub fn public_id(&self) -> TopicId {
        self.machine.topics().public_id(self.topic.id)
    }

    /// Collects the groups' offsets, and reads every batch, so that damage shows before anything is created.
    pub fn content(&self) -> Fallible<Content> {
        let (mut content, mut progress) = (Content::default(), Progress::new());
        for (name, group) in self.machine.group_offsets().iter() {
            for (of, old) in group.offsets.iter().filter(|(of, _)| of.topic == self.topic.id) {
                let write =
                    OffsetWrite { of: *of, offset: old.offset, leader_epoch: -1, metadata: old.metadata.clone() };
                content.groups.entry(name.to_string()).or_default().push(write);
            }
        }
        for (partition, bounds) in (0..).zip(&self.topic.partitions) {
            let (of, groups) = (TopicPartition { topic: self.topic.id, partition }, self.machine.share_groups().iter());
            // Below feature level 4, an added partition has no queue until a worker fetches it.
            let unread = Queue { start: bounds.log_start_offset.0, ..Queue::default() };
            let mut queues: Vec<_> = groups
                .filter_map(|(name, it)| Some((name, it.queue(of).or(it.is_added(of).then_some(&unread))?, 0u64)))
                .collect();
            self.each_part(partition, Offset(0), |_, taken| {
                for batch in taken.batches.iter().filter(|batch| !batch.is_control()) {
                    let end = batch.base_offset() + i64::from(batch.offset_count());
                    let records = (end - bounds.log_start_offset.0).min(batch.record_count().into());
                    content.records += records;
                    for (_, queue, repeated) in &mut queues {
                        *repeated += queue.settled.count_in(batch.base_offset()..end).min(records.unsigned_abs());
                    }
                    let time_ms = Some(batch.max_timestamp()).filter(|ms| *ms >= 0);
                    content.oldest_ms = content.oldest_ms.into_iter().chain(time_ms).min();
                }
                progress.show(|| format!("counting: partition {partition}, {}", counted(content.records, "record")));
                Ok(())
            })?;
            for (name, queue, repeated) in queues {
                let group = content.share_groups.entry(name.to_string()).or_default();
                group.start_offsets.insert(partition, queue.start);
                group.repeated_records += repeated;
                group.unwritten_letters += queue.owed.count_in(0..queue.start);
            }
        }
        Ok(content)
    }

    /// Visits what a copy that ends at `end` lacks of a partition, each part with the copy's end before it. The restore
    /// has aborted the open transactions.
    pub fn each_part(
        &self,
        partition: i32,
        end: Offset,
        mut visit: impl FnMut(Offset, Taken) -> Fallible<()>,
    ) -> Fallible<()> {
        let (of, bounds) =
            (TopicPartition { topic: self.topic.id, partition }, &self.topic.partitions[partition as usize]);
        let visible = self.segments.visible().ok_or("the restore has applied nothing")?;
        let list = self.segments.stable(of, visible, true)?.aborted.unwrap_or_default();
        let (mut cursor, high_watermark) = (Cursor::at(end.0, bounds.log_start_offset.0), bounds.next_offset.0);
        while cursor.end < high_watermark {
            let (end, from) = (cursor.end, cursor.position);
            let (batches, next) = self.segments.read_span(of, visible, Span::new(Offset(from), READ_BYTES, true))?;
            let (records, aborted) = (batches.concat()?, AbortedFilter::from_iter(list.within(from, next)));
            if records.is_empty() {
                cursor.position = high_watermark;
            }
            let fetched =
                Fetched { records, aborted, high_watermark, last_stable_offset: high_watermark, ..Fetched::default() };
            let taken = cursor.take(fetched, 0).map_err(|problem| format!("partition {partition}: {problem}"))?;
            if cursor.end > end {
                visit(Offset(end), taken)?;
            } else if cursor.position == from {
                return Err(
                    format!("partition {partition} has a gap after offset {end} that is too large to store").into()
                );
            }
        }
        Ok(())
    }
}
