//! The segment writer: the thread that runs the queued jobs in log order, and the only one that appends to segments.
//!
//! It gathers the batches of each partition, and writes them with few calls and no fsync. A restart writes them
//! again from the Raft log, so the files must depend only on that log, and not on how the writes were grouped.
//!
//! On a full disk the writer keeps its batches and retries, and no writes are admitted (`is_out_of_space`). Any other
//! error stops the node (`Segments::failure`).

mod archive;
mod checkpoint;
mod compact;
pub(super) mod copies;
mod evict;
mod gather;
mod holes;
mod install;
mod obsolete;
pub(super) mod queue;
mod removal;
mod space;
mod sync;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::files::Files;
use super::format::segment::{IndexBytes, Kind, Roll, Segment, SegmentName, folder};
use super::manifest::is_no_space;
use super::partition::{Partition, TailBatch};
use super::shared::Shared;
use crate::os::Instant;
use crate::types::settings::TopicSettings;
use crate::types::trees::CollectTree;
use crate::types::{LogIndex, TopicId, TopicPartition};
use compact::Compactions;
use copies::Copies;
use evict::Written;
use gather::Gathered;
use holes::Upkeep;
use queue::Job;
use removal::{Gone, Removals};

/// The interval between free-space checks, and between retries of a write on a full disk.
const SPACE_INTERVAL: Duration = Duration::from_millis(500);
/// How soon to go on with gathered batches or removals, or to retry what a pin or a hold has blocked.
const TRIM_INTERVAL: Duration = Duration::from_millis(50);

/// Why the writer ends early.
#[derive(Debug)]
enum Stop {
    /// The queue was closed during a wait for space. The Raft log still has the unwritten batches.
    Closed,
    /// An error that must stop the node.
    Failed(String),
}

/// The writer's state as of the last job that it ran. Apply may be ahead of it.
pub(super) struct Writer {
    shared: Arc<Shared>,
    /// When each topic's segments roll.
    rolls: BTreeMap<TopicId, Roll>,
    partitions: BTreeMap<TopicPartition, Arc<Partition>>,
    /// Each partition's log start offset, and the offset after its last written batch.
    bounds: BTreeMap<TopicPartition, (i64, i64)>,
    /// Segments with bytes that were not synced.
    dirty: BTreeSet<(TopicPartition, i64)>,
    /// Partition folders with unsynced directory entries.
    dirty_folders: BTreeSet<TopicPartition>,
    /// Whether a folder was renamed since the last sync of the root directory.
    renamed: bool,
    /// Whether a folder was created since the last sync of the root directory.
    root_dirty: bool,
    removals: Removals,
    compactions: Compactions,
    copies: Copies,
    gathered: Gathered,
    upkeep: Upkeep,
    written: VecDeque<Written>,
    /// Bytes of `written`.
    resident_bytes: usize,
    space_checked_at: Option<Instant>,
    bytes_since_space: usize,
}

impl Writer {
    /// Creates a writer that continues from a checkpoint's partitions.
    pub(super) fn new(
        shared: Arc<Shared>,
        rolls: BTreeMap<TopicId, Roll>,
        partitions: BTreeMap<TopicPartition, Arc<Partition>>,
    ) -> Self {
        let bounds = partitions.iter().map(|(id, partition)| (*id, bounds_of(partition))).collect_tree();
        let compactions = Compactions::of(&partitions);
        Self {
            shared,
            rolls,
            partitions,
            bounds,
            dirty: BTreeSet::new(),
            dirty_folders: BTreeSet::new(),
            renamed: false,
            root_dirty: false,
            removals: Removals::default(),
            compactions,
            copies: Copies::default(),
            gathered: Gathered::default(),
            upkeep: Upkeep::default(),
            written: VecDeque::new(),
            resident_bytes: 0,
            space_checked_at: None,
            bytes_since_space: 0,
        }
    }

    fn files(&self) -> &Files {
        &self.shared.files
    }

    /// Runs until the queue is closed and drained, or an error occurs.
    pub(super) fn run(mut self) {
        self.compact_next();
        // Check before any request is served, because the disk may already be full.
        if let Err(Stop::Failed(failure)) = self.check_free_space() {
            return self.shared.queue.end(Some(failure), None);
        }
        while let Some(mut jobs) = self.shared.queue.take(self.idle_max()) {
            let result = self.check_free_space().and_then(|()| self.run_jobs(&mut jobs));
            let result = result.and_then(|()| self.continue_copies()).and_then(|()| self.follow_compaction());
            match result.and_then(|()| self.tend_linked_files()) {
                Ok(()) => {
                    self.trim();
                    if let Err(failure) = self.removals.remove_unused(&self.shared) {
                        return self.shared.queue.end(Some(failure), jobs);
                    }
                }
                Err(Stop::Closed) => return self.shared.queue.end(None, jobs),
                Err(Stop::Failed(failure)) => return self.shared.queue.end(Some(failure), jobs),
            }
        }
        match self.write_gathered(..).and_then(|()| self.write_index_tails()) {
            Ok(()) => self.shared.queue.end(self.removals.remove_all_unused(&self.shared).err(), None),
            Err(Stop::Closed) => self.shared.queue.end(None, None),
            Err(Stop::Failed(failure)) => self.shared.queue.end(Some(failure), None),
        }
    }

    fn idle_max(&self) -> Option<Duration> {
        if self.copies.is_ready() {
            Some(Duration::ZERO)
        } else if self.resident_bytes > self.shared.tail_bytes_max
            || self.compactions.is_held()
            || !self.gathered.is_empty()
            || self.removals.busy_since.is_some()
        {
            Some(TRIM_INTERVAL)
        } else if self.upkeep.is_busy {
            Some(holes::STEP_PAUSE)
        } else {
            // Wake up even when idle: the Raft log and other programs use space too, and only this thread checks it.
            Some(SPACE_INTERVAL)
        }
    }

    fn run_jobs(&mut self, jobs: &mut VecDeque<Job>) -> Result<(), Stop> {
        while let Some(job) = jobs.pop_front() {
            match job {
                Job::Batch(partition, batch) => {
                    if let Some(batch) = self.copies.defer(partition.id, batch) {
                        self.gathered.push(partition.id, batch);
                    }
                }
                Job::Copy(partition, run) => {
                    [run.source.id, partition.id].into_iter().try_for_each(|id| self.write_gathered(id..=id))?;
                    self.begin_copy(partition.id, run);
                }
                Job::Create(partition) => self.create(partition),
                Job::Configure(topic, roll) => {
                    self.complete(all_of(topic))?;
                    self.rolls.insert(topic, roll);
                }
                Job::Trim(partition, index, start) => {
                    self.complete(partition.id..=partition.id)?;
                    self.drop_below(&partition, index, start);
                }
                Job::Compact(partition, pending) => {
                    self.complete(partition.id..=partition.id)?;
                    self.compact(&partition, pending);
                }
                Job::Compacted(number, step) => self.compacted(number, step)?,
                Job::Replace(job) => self.replace_for_repair(*job)?,
                Job::Obsolete(job) => self.drop_obsolete(*job)?,
                Job::Archive(job) => self.run_archive_job(*job)?,
                Job::Delete(topic, index) => {
                    self.write_gathered(all_of(topic))?;
                    self.delete_after_copies(topic, index)?;
                }
                Job::Checkpoint(job) => {
                    if let Err(stop) = self.write_for_checkpoint() {
                        jobs.push_front(Job::Checkpoint(job));
                        return Err(stop);
                    }
                    self.checkpoint(job)?;
                }
                Job::Install(job) => {
                    if let Err(stop) = self.write_gathered(..).and_then(|()| self.finish_copies(|_| true)) {
                        jobs.push_front(Job::Install(job));
                        return Err(stop);
                    }
                    self.install(job)?;
                }
                #[cfg(test)]
                Job::Flush(done) => {
                    self.write_gathered(..)?;
                    self.try_finish_copies(|_| true)?;
                    self.write_index_tails()?;
                    self.trim();
                    self.removals.remove_all_unused(&self.shared).map_err(Stop::Failed)?;
                    while self.free_linked_space()? {}
                    let _ = done.send(());
                }
                #[cfg(test)]
                Job::Settle(done) => self.settle(done),
            }
        }
        self.write_due()
    }

    /// Writes everything that earlier jobs have appended to these partitions.
    fn complete(&mut self, of: RangeInclusive<TopicPartition>) -> Result<(), Stop> {
        self.write_gathered(of.clone())?;
        self.finish_copies(|id| of.contains(&id))
    }

    fn create(&mut self, partition: Arc<Partition>) {
        self.rolls.entry(partition.id.topic).or_insert(Roll::of(&TopicSettings::default()));
        self.bounds.insert(partition.id, (0, 0));
        self.partitions.insert(partition.id, partition);
    }

    fn write(&mut self, id: TopicPartition, batches: &[TailBatch]) -> Result<(), Stop> {
        let partition = self.partitions.get(&id).expect("batches come between create and delete").clone();
        self.copies.owed_bytes += self.write_batches(&partition, batches)?;
        let bytes = batches.iter().map(TailBatch::memory_bytes).sum();
        self.note_written(Written { partition, through: self.bounds[&id].1, bytes });
        Ok(())
    }

    /// Writes batches at the end of a partition, and returns their bytes.
    fn write_batches(&mut self, partition: &Arc<Partition>, batches: &[TailBatch]) -> Result<usize, Stop> {
        self.write_run(partition, batches)?;
        let last = batches.last().expect("a run is not empty");
        self.bounds.get_mut(&partition.id).expect("made with the partition").1 = last.next;
        let bytes = batches.iter().map(|batch| batch.records.size_bytes()).sum();
        self.bytes_since_space += bytes;
        Ok(bytes)
    }

    fn write_run(&mut self, partition: &Arc<Partition>, batches: &[TailBatch]) -> Result<(), Stop> {
        let roll = self.rolls[&partition.id.topic];
        // A segment that begins later stands for the deletion of these batches (`obsolete.rs`).
        let first_kept = partition.files.lock().live().last().map_or(0, |last| last.base);
        let mut rest = &batches[batches.partition_point(|batch| batch.next <= first_kept)..];
        while let Some(first) = rest.first() {
            let last = partition.files.lock().live().last().copied();
            let Some(segment) = last else {
                self.start_segment(partition, first.base)?;
                continue;
            };
            let mut next = segment;
            let mut out = IndexBytes::default();
            let mut count = 0;
            for batch in rest {
                let batch = batch.measure();
                if !next.fits(batch, roll) {
                    break;
                }
                next.note(batch, &mut out);
                count += 1;
            }
            if count == 0 {
                next.seal(&mut out);
                self.append(partition, &segment, next, &[], &out)?;
                self.start_segment(partition, first.base)?;
                continue;
            }
            self.append(partition, &segment, next, &rest[..count], &out)?;
            rest = &rest[count..];
        }
        Ok(())
    }

    fn start_segment(&mut self, partition: &Arc<Partition>, base: i64) -> Result<(), Stop> {
        if self.renamed {
            // A deleted topic's folder may have had this name. Its rename must be durable before the name is reused.
            self.sync_root()?;
        }
        let name = SegmentName::appended(base);
        let path = self.files().path(partition, name, Kind::Log);
        self.retry_no_space(&path, || {
            self.files().disk().create_dir_all(&self.files().folder(partition))?;
            self.files().get(partition, name, Kind::Log, true).map(drop)
        })?;
        self.dirty_folders.insert(partition.id);
        let mut list = partition.files.lock();
        self.root_dirty |= !list.folder;
        list.folder = true;
        list.segments.push(Segment::new(base));
        Ok(())
    }

    /// Appends batches and index entries to `segment`'s files, then publishes `next` to readers.
    fn append(
        &mut self,
        partition: &Arc<Partition>,
        segment: &Segment,
        next: Segment,
        batches: &[TailBatch],
        out: &IndexBytes,
    ) -> Result<(), Stop> {
        self.write_log(partition, segment, batches)?;
        let indexes = [
            (Kind::Index, &out.index, segment.index_len()),
            (Kind::TimeIndex, &out.time_index, segment.time_index_len()),
        ];
        for (kind, entries, position) in indexes {
            let (key, is_sealed) = ((partition.id, segment.name(), kind), batches.is_empty());
            if self.files().index_tails.push(key, position, entries) || is_sealed {
                self.write_index_tail(key)?;
            }
            if position == 0 && !entries.is_empty() {
                self.dirty_folders.insert(partition.id);
            }
        }
        self.dirty.insert((partition.id, segment.base));
        *partition.files.lock().segments.last_mut().expect("append follows start_segment") = next;
        Ok(())
    }

    /// Retries `attempt` while the disk is full. Writes name their position, so repeating a partial one is harmless.
    fn retry_no_space(&self, path: &std::path::Path, mut attempt: impl FnMut() -> io::Result<()>) -> Result<(), Stop> {
        loop {
            match attempt() {
                Ok(()) => {
                    self.shared.queue.set_no_space(false);
                    return Ok(());
                }
                Err(error) if is_no_space(&error) => {
                    self.shared.queue.set_no_space(true);
                    if self.shared.queue.pause(SPACE_INTERVAL) {
                        return Err(Stop::Closed);
                    }
                }
                Err(error) => return Err(Stop::Failed(format!("{}: {error}", path.display()))),
            }
        }
    }

    /// Drops the segments that are entirely below the log start offset, so that no later manifest lists them. If that
    /// includes the active segment, the next batch starts a new one.
    fn drop_below(&mut self, partition: &Arc<Partition>, index: LogIndex, start: i64) {
        self.bounds.get_mut(&partition.id).expect("trims come between create and delete").0 = start;
        self.drop_segments(partition, index, start);
    }

    /// Drops the segments that are entirely below `start`, and returns their number.
    fn drop_segments(&mut self, partition: &Arc<Partition>, index: LogIndex, start: i64) -> usize {
        let mut list = partition.files.lock();
        let before = list.dropped;
        // An empty segment at the log start stays. Its successor would get its file name, and be removed with it.
        while let Some(segment) = list.live().first().filter(|segment| segment.base < start && segment.next <= start) {
            self.dirty.remove(&(partition.id, segment.base));
            self.removals.note(&self.shared, index, Gone::Segment(partition.clone(), segment.base));
            list.dropped += 1;
        }
        list.dropped - before
    }

    /// Renames a deleted topic's folders. The files stay until the next manifest is durable.
    fn delete(&mut self, topic: TopicId, index: LogIndex) -> Result<(), Stop> {
        let ids: Vec<_> = partitions_of(&self.partitions, topic).collect();
        for id in ids {
            let partition = self.partitions.remove(&id).expect("just listed");
            self.bounds.remove(&id);
            let dirty: Vec<_> = self.dirty.range((id, i64::MIN)..=(id, i64::MAX)).copied().collect();
            for segment in &dirty {
                self.dirty.remove(segment);
            }
            self.dirty_folders.remove(&id);
            let has_folder = partition.files.lock().folder;
            if has_folder {
                let of = |deleted| folder(self.files().dir(), &partition.topic, topic, id.partition, deleted);
                self.retry_no_space(&of(false), || self.files().disk().rename(&of(false), &of(true)))?;
                self.renamed = true;
            }
            partition.files.lock().deleted = true;
            self.removals.note(&self.shared, index, Gone::Partition(partition));
        }
        self.removals.forget_leftovers(topic);
        self.rolls.remove(&topic);
        self.forget_compactions(topic);
        Ok(())
    }
}

/// Returns the log start offset and end offset of a partition that was just loaded, and so has an empty tail.
fn bounds_of(partition: &Partition) -> (i64, i64) {
    let tail = partition.tail.lock();
    (tail.log_start(LogIndex(u64::MAX)), tail.begin())
}

/// Returns the ids of a topic's partitions.
fn partitions_of(
    partitions: &BTreeMap<TopicPartition, Arc<Partition>>,
    topic: TopicId,
) -> impl Iterator<Item = TopicPartition> {
    partitions.range(all_of(topic)).map(|(id, _)| *id)
}

fn all_of(topic: TopicId) -> RangeInclusive<TopicPartition> {
    TopicPartition { topic, partition: 0 }..=TopicPartition { topic, partition: i32::MAX }
}

fn error_of(path: PathBuf, stop: &Stop) -> super::SegmentError {
    let why = match stop {
        Stop::Closed => "the segment writer has stopped",
        Stop::Failed(failure) => failure,
    };
    super::SegmentError::Io { path, source: io::Error::other(why.to_owned()) }
}
