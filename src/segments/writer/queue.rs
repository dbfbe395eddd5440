//! The job queue from apply to the segment writer, in log order, and the writer's shared state.
//!
//! Apply never waits here. Instead, request admission limits the unwritten bytes (`Segments::is_behind`). The writer
//! lingers briefly unless many bytes or an urgent job, such as a checkpoint, are queued. The data is already durable in
//! the Raft log and readable in the tails, so fewer and larger writes are better.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::config::limits::SEGMENT_BATCH_OVERHEAD_BYTES;
use crate::os::{Condvar, Instant, mpsc};
use crate::segments::format::segment::{Roll, Segment};
use crate::segments::partition::pending::Pending;
use crate::segments::partition::staged_run::StagedRun;
use crate::segments::partition::{Archived, Evictable, Partition, TailBatch};
use crate::segments::shared::compactor::{Draft, Replaced, Step};
use crate::segments::shared::received::Staged;
use crate::segments::shared::space::Levels;
use crate::segments::{OnInstalled, SegmentError};
use crate::types::{LogIndex, Term, TopicId, TopicPartition};

/// How long the writer waits for more jobs.
const LINGER: Duration = Duration::from_millis(50);
/// Queued bytes that end the linger. This is enough for a few busy partitions to use direct writes (`files`).
const EAGER_BYTES: usize = 4 << 20;

/// A request to write a checkpoint.
pub(in crate::segments) struct CheckpointJob {
    pub applied: Option<(LogIndex, Term)>,
    pub raft: Bytes,
    pub state: Box<dyn FnOnce() -> io::Result<Vec<u8>> + Send>,
    pub done: Box<dyn FnOnce(Result<(), SegmentError>) + Send>,
}

/// A request to replace this node's checkpoint with a received one.
pub(in crate::segments) struct InstallJob {
    pub staged: Arc<Staged>,
    pub done: OnInstalled,
}

/// Asks the segment writer to put another replica's compaction result in place.
pub(in crate::segments) struct ReplaceJob {
    pub partition: Arc<Partition>,
    /// The local segment, which must not have changed.
    pub before: Segment,
    pub replaced: Replaced,
    /// Receives whether it was replaced.
    pub done: mpsc::Sender<bool>,
}

/// Asks the segment writer to put the files of an evicted segment in place.
pub(in crate::segments) struct Fetched {
    pub partition: Arc<Partition>,
    pub segment: Segment,
    pub draft: Draft,
    /// Receives whether it did.
    pub done: mpsc::Sender<bool>,
}

/// What an offered checkpoint no longer has of one partition.
pub(in crate::segments) struct Obsolete {
    pub of: TopicPartition,
    /// The base offset of its first segment, or its end if it has none. None if its topic is deleted.
    pub first_kept: Option<i64>,
    /// Whether the cluster's feature level allows a segment beyond the partition's end.
    pub may_skip: bool,
    /// The segments that it has only in the object store.
    pub evicted: Vec<(Segment, Archived)>,
}

/// Asks the segment writer to drop what the checkpoint at an index no longer has.
pub(in crate::segments) struct ObsoleteJob {
    pub checkpoint: LogIndex,
    pub partitions: Vec<Obsolete>,
    pub done: mpsc::Sender<()>,
}

/// A change of which segments are archived or local.
pub(in crate::segments) enum ArchiveJob {
    /// Follow an entry.
    Follow(Vec<crate::state::archive::ArchiveEffect>),
    /// Evict these segments. Each node decides that for itself.
    Evict(Vec<Evictable>),
    /// Make an evicted segment local again.
    PutBack(Box<Fetched>),
}

/// A job for the writer. Jobs run in log order.
pub(in crate::segments) enum Job {
    /// Write a batch.
    Batch(Arc<Partition>, TailBatch),
    /// Copy committed batches from a hidden partition.
    Copy(Arc<Partition>, Arc<StagedRun>),
    /// Add a partition.
    Create(Arc<Partition>),
    /// Delete a topic, as of the entry with this index.
    Delete(TopicId, LogIndex),
    /// Set when the topic's segments roll.
    Configure(TopicId, Roll),
    /// Move the log start to this offset, as of the entry with this index.
    Trim(Arc<Partition>, LogIndex, i64),
    /// Compact the partition's segments.
    Compact(Arc<Partition>, Pending),
    /// Process a progress report of the compaction with this number.
    Compacted(u64, Step),
    /// Put another replica's compaction result in place.
    Replace(Box<ReplaceJob>),
    /// Seal, record or evict archived segments.
    Archive(Box<ArchiveJob>),
    /// Make space for a checkpoint of another node.
    Obsolete(Box<ObsoleteJob>),
    /// Make everything before this durable.
    Checkpoint(CheckpointJob),
    /// Put a received checkpoint in place.
    Install(InstallJob),
    /// Notify the sender when everything before this is written.
    #[cfg(test)]
    Flush(std::sync::mpsc::Sender<()>),
    /// Notify the sender when no compaction is running or waiting.
    #[cfg(test)]
    Settle(std::sync::mpsc::Sender<()>),
}

impl Job {
    /// Returns the job's size in memory, including its records.
    fn bytes(&self) -> usize {
        match self {
            Job::Batch(_, batch) => batch.memory_bytes(),
            Job::Copy(..) => SEGMENT_BATCH_OVERHEAD_BYTES,
            _ => 0,
        }
    }

    fn is_urgent(&self) -> bool {
        match self {
            Job::Checkpoint(_) | Job::Install(_) | Job::Replace(_) | Job::Obsolete(_) => true,
            #[cfg(test)]
            Job::Flush(_) | Job::Settle(_) => true,
            Job::Batch(..)
            | Job::Copy(..)
            | Job::Create(_)
            | Job::Delete(..)
            | Job::Configure(..)
            | Job::Trim(..)
            | Job::Archive(_)
            | Job::Compact(..)
            | Job::Compacted(..) => false,
        }
    }
}

#[derive(Default)]
struct Waiting {
    jobs: VecDeque<Job>,
    bytes: usize,
    urgent: bool,
    closed: bool,
}

/// The queue and the writer's state.
pub(in crate::segments) struct Queue {
    /// The directory to name in errors.
    dir: PathBuf,
    waiting: Mutex<Waiting>,
    wake: Condvar,
    /// Bytes pushed and not yet in the files.
    unwritten: AtomicUsize,
    /// Written bytes that readers' pins keep in the tails beyond their limit. They count against `unwritten_max`.
    pinned: AtomicUsize,
    pub(in crate::segments) unwritten_max: AtomicUsize,
    /// Whether a write failed because the disk is full. The writer keeps the data and retries.
    no_space: AtomicBool,
    /// Bytes that may still be admitted before free space falls below the minimum. Each free-space check resets it.
    /// Between checks every batch is deducted twice, once for the Raft log and once for its segment.
    headroom: AtomicI64,
    /// Whether `headroom` was negative at the last check.
    low_space: AtomicBool,
    /// The minimum free space at the last check.
    floor: AtomicI64,
    /// The part of the minimum free space that small entries without records may still use.
    reserve: AtomicI64,
    /// Free space that the last check set aside for copies from hidden partitions. It is not part of `headroom`.
    for_copies: AtomicI64,
    /// Bytes of committed transactions that the writer has yet to copy.
    pub(in crate::segments) uncopied_bytes: AtomicU64,
    /// Whether some files can be removed once the next manifest is durable.
    pub(super) awaiting_manifest: AtomicBool,
    failure: OnceLock<String>,
}

impl Queue {
    /// Creates a queue that is full at `unwritten_max` bytes.
    pub(in crate::segments) fn new(dir: PathBuf, unwritten_max: usize) -> Self {
        Self {
            dir,
            waiting: Mutex::default(),
            wake: Condvar::new(),
            unwritten: AtomicUsize::new(0),
            pinned: AtomicUsize::new(0),
            unwritten_max: unwritten_max.into(),
            no_space: AtomicBool::new(false),
            headroom: AtomicI64::new(i64::MAX),
            low_space: AtomicBool::new(false),
            floor: AtomicI64::new(0),
            reserve: AtomicI64::new(0),
            for_copies: AtomicI64::new(0),
            uncopied_bytes: AtomicU64::new(0),
            awaiting_manifest: AtomicBool::new(false),
            failure: OnceLock::new(),
        }
    }

    /// Appends jobs without waiting. If the queue is closed, drops them, and fails any checkpoint or installation.
    pub(in crate::segments) fn push(&self, jobs: Vec<Job>) {
        let bytes: usize = jobs.iter().map(Job::bytes).sum();
        self.unwritten.fetch_add(bytes, Ordering::Relaxed);
        self.headroom.fetch_sub(2 * bytes as i64, Ordering::Relaxed);
        let mut waiting = self.waiting.lock();
        if waiting.closed {
            drop(waiting);
            return self.refuse(jobs);
        }
        let was_idle = waiting.jobs.is_empty();
        let was_eager = waiting.bytes >= EAGER_BYTES;
        waiting.bytes += bytes;
        let urgent = jobs.iter().any(Job::is_urgent);
        waiting.urgent |= urgent;
        waiting.jobs.extend(jobs);
        if was_idle || urgent || (!was_eager && waiting.bytes >= EAGER_BYTES) {
            self.wake.notify_one();
        }
    }

    /// Waits for jobs and returns them. Returns an empty list if `idle` passes first, and None once the queue is closed
    /// and drained. An `idle` of zero means that the writer has other work, so it does not linger either.
    pub(in crate::segments) fn take(&self, idle: Option<Duration>) -> Option<VecDeque<Job>> {
        let mut waiting = self.waiting.lock();
        while waiting.jobs.is_empty() && !waiting.closed {
            match idle {
                None => self.wake.wait(&mut waiting),
                Some(idle) => {
                    if self.wake.wait_for(&mut waiting, idle).timed_out() {
                        return Some(VecDeque::new());
                    }
                }
            }
        }
        let until = Instant::now() + if idle == Some(Duration::ZERO) { Duration::ZERO } else { LINGER };
        while !waiting.urgent && !waiting.closed && waiting.bytes < EAGER_BYTES {
            if self.wake.wait_until(&mut waiting, until).timed_out() {
                break;
            }
        }
        if waiting.jobs.is_empty() {
            return None;
        }
        waiting.urgent = false;
        waiting.bytes = 0;
        Some(std::mem::take(&mut waiting.jobs))
    }

    /// Waits up to `duration`. Returns true if the queue is closed.
    pub(in crate::segments) fn pause(&self, duration: Duration) -> bool {
        let mut waiting = self.waiting.lock();
        let until = Instant::now() + duration;
        while !waiting.closed {
            if self.wake.wait_until(&mut waiting, until).timed_out() {
                break;
            }
        }
        waiting.closed
    }

    /// Returns whether batches have arrived since the writer took its jobs, and so few that they can wait.
    pub(super) fn has_light_load(&self) -> bool {
        let waiting = self.waiting.lock();
        let bytes_max = self.unwritten_max.load(Ordering::Relaxed) / 4;
        (1..bytes_max).contains(&waiting.bytes) && !waiting.urgent && !waiting.closed && !self.is_out_of_space()
    }

    /// Makes the writer finish the queued jobs and exit.
    pub(in crate::segments) fn close(&self) {
        self.waiting.lock().closed = true;
        self.wake.notify_all();
    }

    /// Records that the writer has written this many bytes.
    pub(in crate::segments) fn written(&self, bytes: usize) {
        self.unwritten.fetch_sub(bytes, Ordering::Relaxed);
    }

    pub(super) fn set_pinned(&self, bytes: usize) {
        self.pinned.store(bytes, Ordering::Relaxed);
    }

    /// Records whether the last write failed because the disk is full.
    pub(super) fn set_no_space(&self, on: bool) {
        if self.no_space.swap(on, Ordering::Relaxed) != on {
            match on {
                true => tracing::warn!("no space left for segments: writes are refused until space is freed"),
                false => tracing::info!("segments can be written again"),
            }
        }
    }

    /// Sets free space aside for copies from hidden partitions, from the next [`Queue::set_free`] on.
    pub(super) fn set_aside_for_copies(&self, bytes: u64) {
        self.for_copies.store(bytes as i64, Ordering::Relaxed);
    }

    pub(in crate::segments) fn unwritten_bytes(&self) -> usize {
        self.unwritten.load(Ordering::Relaxed)
    }

    /// Records the result of a free-space check. Nothing more is admitted unless `free_bytes` covers the minimum plus
    /// the bytes that are still to be written or copied.
    pub(super) fn set_free(&self, free_bytes: u64, Levels { full: floor, groups, .. }: Levels) {
        let free = i64::try_from(free_bytes).unwrap_or(i64::MAX);
        let headroom = free - floor as i64 - self.unwritten_bytes() as i64 - self.for_copies.load(Ordering::Relaxed);
        self.headroom.store(headroom, Ordering::Relaxed);
        self.floor.store(floor as i64, Ordering::Relaxed);
        self.reserve.store(floor.saturating_sub(groups) as i64, Ordering::Relaxed);
        let on = headroom < 0;
        if self.low_space.swap(on, Ordering::Relaxed) != on {
            match on {
                true => tracing::warn!(free_bytes, "little disk space left: records are refused until space is freed"),
                false => tracing::info!(free_bytes, "enough disk space is free again"),
            }
        }
    }

    /// Returns the bytes that may still be admitted, counting their copy in the Raft log. It can be negative.
    pub(in crate::segments) fn headroom(&self) -> i64 {
        self.headroom.load(Ordering::Relaxed)
    }

    /// Returns the free space that is left once the queued batches are written. Records cannot use the space of copies.
    pub(super) fn available_bytes(&self, for_records: bool) -> u64 {
        let for_copies = if for_records { 0 } else { self.for_copies.load(Ordering::Relaxed) };
        let bytes = self.headroom().saturating_add(self.floor.load(Ordering::Relaxed) + for_copies);
        if for_records && self.no_space.load(Ordering::Relaxed) { 0 } else { u64::try_from(bytes).unwrap_or(0) }
    }

    /// Returns whether too many bytes wait to be written or evicted.
    pub(in crate::segments) fn is_behind(&self) -> bool {
        self.unwritten_bytes() + self.pinned.load(Ordering::Relaxed) >= self.unwritten_max.load(Ordering::Relaxed)
    }

    /// Returns whether the disk is too full for more records. That may last, so writes are refused and do not wait.
    pub(in crate::segments) fn is_out_of_space(&self) -> bool {
        self.no_space.load(Ordering::Relaxed) || self.headroom() < 0
    }

    /// Returns whether there is still space for small entries without records.
    pub(in crate::segments) fn has_reserve(&self) -> bool {
        !self.no_space.load(Ordering::Relaxed) && self.headroom() + self.reserve.load(Ordering::Relaxed) >= 0
    }

    /// Returns whether nothing more should be admitted.
    #[cfg(test)]
    pub(in crate::segments) fn is_full(&self) -> bool {
        self.is_behind() || self.is_out_of_space() || self.failure.get().is_some()
    }

    /// Returns the first error.
    pub(in crate::segments) fn failure(&self) -> Option<String> {
        self.failure.get().cloned()
    }

    /// Records an error, unless one is already recorded. Call it before any callback reports the failure.
    pub(super) fn set_failure(&self, failure: String) {
        if self.failure.set(failure.clone()).is_ok() {
            tracing::error!(failure, "the segment writer failed");
        }
    }

    /// Stops the writer because of another thread's error. Waiting checkpoints are refused.
    pub(in crate::segments) fn fail(&self, failure: String) {
        self.end(Some(failure), None);
        self.wake.notify_all();
    }

    /// Closes the queue when the writer exits. Records `failure`, and fails the jobs in `undone` and in the queue.
    pub(in crate::segments) fn end(&self, failure: Option<String>, undone: impl IntoIterator<Item = Job>) {
        if let Some(failure) = failure {
            self.set_failure(failure);
        }
        let waiting = {
            let mut waiting = self.waiting.lock();
            waiting.closed = true;
            std::mem::take(&mut waiting.jobs)
        };
        self.refuse(undone.into_iter().chain(waiting));
    }

    fn refuse(&self, jobs: impl IntoIterator<Item = Job>) {
        for job in jobs {
            let why = || self.failure().unwrap_or_else(|| "the segment writer has stopped".to_owned());
            let error = || SegmentError::Io { path: self.dir.clone(), source: std::io::Error::other(why()) };
            match job {
                Job::Checkpoint(checkpoint) => (checkpoint.done)(Err(error())),
                Job::Install(install) => (install.done)(Err(error())),
                _ => {}
            }
        }
    }

    pub(in crate::segments) fn is_nearly_behind(&self) -> bool {
        let held = self.unwritten_bytes() + self.pinned.load(Ordering::Relaxed);
        held >= self.unwritten_max.load(Ordering::Relaxed) / 4 * 3
    }

    pub(in crate::segments) fn has_room_to_end_stage(&self) -> bool {
        let kept = self.reserve.load(Ordering::Relaxed) + self.for_copies.load(Ordering::Relaxed);
        !self.no_space.load(Ordering::Relaxed) && self.headroom().saturating_add(kept) >= 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::segments::partition::TailItem;

    #[test]
    fn the_segment_writers_batch_overhead_estimate_covers_its_struct_sizes() {
        // A queue and a tail may each be half empty, and a batch's buffer has a shared header.
        let structures = 2 * (size_of::<Job>() + size_of::<TailItem>()) + 40;
        assert!(structures <= SEGMENT_BATCH_OVERHEAD_BYTES, "{structures}");
    }

    #[test]
    fn small_entries_may_use_half_of_the_reserved_disk_space() {
        const LEAST: u64 = crate::config::limits::FREE_BYTES_MIN;
        let queue = Queue::new(PathBuf::new(), 100);
        let status = |free, floor| {
            queue.set_free(free, Levels::new(floor, 0));
            (queue.is_out_of_space(), queue.has_reserve())
        };
        let found = [4 * LEAST, 4 * LEAST - 1, 2 * LEAST, 2 * LEAST - 1].map(|free| status(free, 4 * LEAST));
        assert_eq!(found, [(false, true), (true, true), (true, true), (true, false)]);
        assert_eq!(status(LEAST - 1, LEAST), (true, false), "a manifest needs that");
        status(9 * LEAST, LEAST);
        queue.set_no_space(true);
        assert!(!queue.has_reserve(), "whatever the system says of free space");
    }
}
