//! Copies committed batches from hidden partitions into their real partitions (see `staged.rs`).
//!
//! A copy proceeds in slices between the writer's other jobs. Later batches of the same partition wait behind it in
//! memory, where they can be read. A job that depends on a partition's files waits for that partition's copies, so the
//! files are the same as if every batch had been written in log order. A manifest never contains half a copy.
//!
//! Until the copy ends:
//!
//! - Later writes to those partitions stay in memory, and count against `katomic.segment.unwritten.bytes.max`.
//! - A checkpoint is postponed by up to one interval, and then waits for the copy, as a clean shutdown does. A crash
//!   repeats the copy.
//!
//! The first checkpoint after the copy or an abort removes the hidden partition.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::evict::Written;
use super::{SPACE_INTERVAL, Stop, Writer};
use crate::config::limits::{FREE_BYTES_MIN, SEGMENT_BATCH_OVERHEAD_BYTES};
use crate::segments::partition::staged_run::{StagedRun, is_hidden};
use crate::segments::partition::{TailBatch, TailItem};
use crate::state::stage_storage::hidden_partition;
use crate::types::{LogIndex, TopicId, TopicPartition};

/// Bytes that are copied at a time. A larger batch is copied alone.
const SLICE_BYTES: usize = if cfg!(test) { 2_000 } else { 4 << 20 };

/// Free space below which copying pauses, so that the Raft log can still be written.
pub(in crate::segments) const COPY_FREE_BYTES_MIN: u64 = FREE_BYTES_MIN / 2;

/// The copies that have not ended.
#[derive(Default)]
pub(super) struct Copies {
    /// What each partition has to write, in offset order. The first item is a run.
    backlogs: BTreeMap<TopicPartition, VecDeque<TailItem>>,
    /// The hidden topics that those runs read.
    sources: BTreeMap<TopicId, Source>,
    /// The partition that got the last slice. Partitions are served round-robin.
    last: Option<TopicPartition>,
    /// Bytes that other jobs wrote since the last slices. Copying at least as much keeps the backlog from growing.
    pub owed_bytes: usize,
    /// Whether the last slice was refused for lack of space.
    paused: bool,
}

#[derive(Default)]
struct Source {
    /// The number of runs that still read it.
    runs: usize,
    /// The entry that released it. It is deleted after its last run.
    released: Option<LogIndex>,
}

impl Copies {
    /// Returns whether there is a slice to copy at once.
    pub(super) fn is_ready(&self) -> bool {
        !self.backlogs.is_empty() && !self.paused
    }

    /// Returns whether a partition has a copy that has not ended.
    pub(super) fn is_pending(&self, of: TopicPartition) -> bool {
        self.backlogs.contains_key(&of)
    }

    /// Queues a batch behind its partition's copy, or returns it if there is none.
    pub(super) fn defer(&mut self, of: TopicPartition, batch: TailBatch) -> Option<TailBatch> {
        let Some(backlog) = self.backlogs.get_mut(&of) else { return Some(batch) };
        backlog.push_back(TailItem::Batch(batch));
        None
    }

    fn next_partition(&mut self) -> Option<TopicPartition> {
        let after = self.last.map_or(Bound::Unbounded, Bound::Excluded);
        let next = self.backlogs.range((after, Bound::Unbounded)).chain(&self.backlogs).next();
        self.last = next.map(|(id, _)| *id);
        self.last
    }
}

impl Writer {
    pub(super) fn begin_copy(&mut self, to: TopicPartition, run: Arc<StagedRun>) {
        self.shared.queue.uncopied_bytes.fetch_add(run.uncopied_bytes(), Ordering::Relaxed);
        self.copies.sources.entry(run.source.id.topic).or_default().runs += 1;
        self.copies.backlogs.entry(to).or_default().push_back(TailItem::Staged(run));
    }

    /// Copies at least one slice, and as many bytes as other jobs have written since the last call.
    pub(super) fn continue_copies(&mut self) -> Result<(), Stop> {
        let mut owed = std::mem::take(&mut self.copies.owed_bytes).max(SLICE_BYTES);
        while owed > 0
            && let Some(id) = self.copies.next_partition()
            && let Some(copied) = self.copy_slice(id)?
        {
            owed = owed.saturating_sub(copied);
        }
        Ok(())
    }

    /// Finishes the copies of the selected partitions. Returns false if the disk has no space for them.
    pub(super) fn try_finish_copies(&mut self, selects: impl Fn(TopicPartition) -> bool) -> Result<bool, Stop> {
        let mut selected: VecDeque<_> = self.copies.backlogs.keys().copied().filter(|id| selects(*id)).collect();
        // Round-robin, so that the hidden partition is read from the disk once and not once for each partition.
        while let Some(id) = selected.pop_front() {
            if self.copy_slice(id)?.is_none() {
                return Ok(false);
            }
            if self.copies.backlogs.contains_key(&id) {
                selected.push_back(id);
            }
        }
        Ok(true)
    }

    /// Finishes the copies of the selected partitions, and waits for space if necessary.
    pub(super) fn finish_copies(&mut self, selects: impl Fn(TopicPartition) -> bool) -> Result<(), Stop> {
        while !self.try_finish_copies(&selects)? {
            if self.shared.queue.pause(SPACE_INTERVAL) {
                return Err(Stop::Closed);
            }
        }
        Ok(())
    }

    /// Copies the next slice of a partition and returns its bytes, or None if the disk has no space for it.
    fn copy_slice(&mut self, id: TopicPartition) -> Result<Option<usize>, Stop> {
        self.check_free_space()?;
        let paused = self.free_bytes()? < COPY_FREE_BYTES_MIN;
        if paused && !self.copies.paused {
            tracing::warn!("no space to copy a committed transaction; it stays readable, and the copy waits for space");
        }
        self.copies.paused = paused;
        if paused {
            return Ok(None);
        }
        let Some(TailItem::Staged(run)) = self.copies.backlogs[&id].front().cloned() else {
            unreachable!("a backlog starts with a run")
        };
        let loaded = run.load(self.files(), run.copied(), SLICE_BYTES, true);
        let batches = loaded.map_err(|error| Stop::Failed(error.to_string()))?;
        let partition = self.partitions[&id].clone();
        let bytes = self.write_batches(&partition, &batches)?;
        run.set_copied(self.bounds[&id].1);
        self.shared.queue.uncopied_bytes.fetch_sub(bytes as u64, Ordering::Relaxed);
        if run.copied() == run.next {
            self.note_written(Written { partition, through: run.next, bytes: SEGMENT_BATCH_OVERHEAD_BYTES });
            // The run's batch references use memory that no limit counts.
            self.compactions.evict_tail(id, run.next);
            self.write_deferred(id)?;
            self.end_run(&run)?;
        }
        Ok(Some(bytes))
    }

    /// Removes the run that was just copied from the backlog, and writes the batches up to the next run.
    fn write_deferred(&mut self, id: TopicPartition) -> Result<(), Stop> {
        let mut backlog = self.copies.backlogs.remove(&id).unwrap_or_default();
        backlog.pop_front();
        let batches: Vec<_> = backlog.iter().map_while(TailItem::as_batch).cloned().collect();
        backlog.drain(..batches.len());
        if !backlog.is_empty() {
            self.copies.backlogs.insert(id, backlog);
        }
        if batches.is_empty() { Ok(()) } else { self.write(id, &batches) }
    }

    /// Deletes a run's hidden topic if it is released and no other run reads it.
    fn end_run(&mut self, run: &StagedRun) -> Result<(), Stop> {
        let topic = run.source.id.topic;
        let source = self.copies.sources.get_mut(&topic).expect("begin_copy counted the run");
        source.runs -= 1;
        if source.runs > 0 {
            return Ok(());
        }
        let released = self.copies.sources.remove(&topic).and_then(|source| source.released);
        released.map_or(Ok(()), |index| self.delete(topic, index))
    }

    /// Deletes a topic. A real topic's copies are cancelled; a hidden topic stays until its runs are copied.
    pub(super) fn delete_after_copies(&mut self, topic: TopicId, index: LogIndex) -> Result<(), Stop> {
        if let Some(source) = self.copies.sources.get_mut(&topic) {
            source.released = Some(index);
            return Ok(());
        }
        let cancelled: Vec<_> = self.copies.backlogs.extract_if(.., |id, _| id.topic == topic).collect();
        for item in cancelled.into_iter().flat_map(|(_, backlog)| backlog) {
            self.shared.queue.written(item.memory_bytes());
            if let TailItem::Staged(run) = item {
                self.shared.queue.uncopied_bytes.fetch_sub(run.uncopied_bytes(), Ordering::Relaxed);
                self.end_run(&run)?;
            }
        }
        self.delete(topic, index)
    }

    /// Returns the disk space that copies will need: those under way, and those of open stages if they commit.
    pub(super) fn bytes_to_copy(&self) -> u64 {
        let hidden = self.partitions.range(hidden_partition(LogIndex(0))..).take_while(|(id, _)| is_hidden(id.topic));
        let open = hidden.filter(|(id, _)| !self.copies.sources.contains_key(&id.topic));
        let open_bytes = open.map(|(_, partition)| partition.size_bytes()).reduce(|sum, bytes| sum + bytes);
        // Any of the unwritten bytes may belong to an open stage.
        let open_bytes = open_bytes.map_or(0, |bytes| bytes + self.shared.queue.unwritten_bytes() as u64);
        open_bytes + self.shared.queue.uncopied_bytes.load(Ordering::Relaxed)
    }
}
