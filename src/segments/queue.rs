//! The way from apply to the writer thread: one queue in log order, and the writer's state that others look at.
//!
//! Apply never waits here: the bound on unwritten bytes is kept by whoever admits requests (`Segments::is_full`).
//! The writer lingers for a moment unless much is waiting or somebody waits for a checkpoint: data is already durable
//! in the log and readable in the tails, so fewer and larger writes are better.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use super::compaction::{Pending, Step};
use super::fetcher::Staged;
use super::repair::ReplaceJob;
use super::segment::Roll;
use super::staged::StagedRun;
use super::tail::{Partition, TailBatch};
use super::{OnInstalled, SegmentError};
use crate::config::limits::{FREE_BYTES_MIN, SEGMENT_BATCH_OVERHEAD_BYTES};
use crate::os::{Condvar, Instant, mpsc};
use crate::types::{LogIndex, Term, TopicId};

/// How long the writer gathers.
const LINGER: Duration = Duration::from_millis(50);
/// Bytes at which it stops gathering: enough for a few busy partitions to be written past the page cache (`files`).
const EAGER_BYTES: usize = 4 << 20;

/// A checkpoint that was asked for.
pub(super) struct CheckpointJob {
    pub applied: Option<(LogIndex, Term)>,
    pub raft: Bytes,
    pub state: Box<dyn FnOnce() -> io::Result<Vec<u8>> + Send>,
    pub done: Box<dyn FnOnce(Result<(), SegmentError>) + Send>,
}

/// A received checkpoint that takes the place of this node's own.
pub(super) struct InstallJob {
    pub staged: Arc<Staged>,
    pub done: OnInstalled,
}

/// What the writer does next, in log order.
pub(super) enum Job {
    /// Write a batch.
    Batch(Arc<Partition>, TailBatch),
    /// Copy committed batches from a hidden partition.
    Copy(Arc<Partition>, Arc<StagedRun>),
    /// Partitions that exist from here on.
    Create(Arc<Partition>),
    /// A topic that does not exist any more, since that entry.
    Delete(TopicId, LogIndex),
    /// When the topic's segments end, from here on.
    Configure(TopicId, Roll),
    /// The log starts at that offset from that entry on.
    Trim(Arc<Partition>, LogIndex, i64),
    /// Compact the partition's segments.
    Compact(Arc<Partition>, Pending),
    /// How far the compaction with that number is.
    Compacted(u64, Step),
    /// Put another replica's compaction result in place.
    Replace(Box<ReplaceJob>),
    /// Make everything before this durable.
    Checkpoint(CheckpointJob),
    /// Put a received checkpoint in place.
    Install(InstallJob),
    /// Tell when everything before this is written.
    #[cfg(test)]
    Flush(mpsc::Sender<()>),
    /// Tell when no compaction waits any more.
    #[cfg(test)]
    Settle(mpsc::Sender<()>),
}

impl Job {
    /// What it takes in memory, bytes of records included.
    fn bytes(&self) -> usize {
        match self {
            Job::Batch(_, batch) => batch.memory_bytes(),
            Job::Copy(..) => SEGMENT_BATCH_OVERHEAD_BYTES,
            _ => 0,
        }
    }

    fn is_urgent(&self) -> bool {
        match self {
            Job::Checkpoint(_) | Job::Install(_) | Job::Replace(_) => true,
            #[cfg(test)]
            Job::Flush(_) | Job::Settle(_) => true,
            Job::Batch(..)
            | Job::Copy(..)
            | Job::Create(_)
            | Job::Delete(..)
            | Job::Configure(..)
            | Job::Trim(..)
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
pub(super) struct Queue {
    /// Named in errors.
    dir: PathBuf,
    waiting: Mutex<Waiting>,
    wake: Condvar,
    /// Bytes pushed and not yet in the files.
    unwritten: AtomicUsize,
    unwritten_max: usize,
    /// A write was refused for lack of space; the writer keeps the data and tries again.
    no_space: AtomicBool,
    /// Bytes that may still come before free space is below its floor. A look at the disk sets it, less what waits to be written;
    /// what comes between two looks takes twice its size, once in the log and once in the segments.
    room: AtomicI64,
    /// There was no such room at the last look.
    low_space: AtomicBool,
    /// Part of the floor below which records are refused and small entries are not yet.
    reserve: AtomicI64,
    /// Free space that was set aside at the last look for copies from hidden partitions. It is not part of `room`.
    for_copies: AtomicI64,
    /// Bytes of committed transactions that the writer has yet to copy.
    pub(super) uncopied_bytes: AtomicU64,
    /// Files wait for the next manifest to be removed.
    pub(super) awaiting_manifest: AtomicBool,
    failure: OnceLock<String>,
    /// Who waits for `is_full` to turn false, each once.
    waiting_for_room: Mutex<Vec<Waker>>,
}

impl Queue {
    /// Full at `unwritten_max` bytes.
    pub(super) fn new(dir: PathBuf, unwritten_max: usize) -> Self {
        Self {
            dir,
            waiting: Mutex::default(),
            wake: Condvar::new(),
            unwritten: AtomicUsize::new(0),
            unwritten_max,
            no_space: AtomicBool::new(false),
            room: AtomicI64::new(i64::MAX),
            low_space: AtomicBool::new(false),
            reserve: AtomicI64::new(0),
            for_copies: AtomicI64::new(0),
            uncopied_bytes: AtomicU64::new(0),
            awaiting_manifest: AtomicBool::new(false),
            failure: OnceLock::new(),
            waiting_for_room: Mutex::default(),
        }
    }

    /// Appends jobs; they are never refused. Checkpoints after a failure are answered at once.
    pub(super) fn push(&self, jobs: Vec<Job>) {
        let bytes: usize = jobs.iter().map(Job::bytes).sum();
        self.unwritten.fetch_add(bytes, Ordering::Relaxed);
        self.room.fetch_sub(2 * bytes as i64, Ordering::Relaxed);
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

    /// The next jobs. Nothing is waiting if `idle` passed first; None once closed and drained. With an `idle` of zero
    /// the writer has other work, so it does not linger either.
    pub(super) fn take(&self, idle: Option<Duration>) -> Option<VecDeque<Job>> {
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

    /// Waits; true if the queue was closed meanwhile.
    pub(super) fn pause(&self, duration: Duration) -> bool {
        let mut waiting = self.waiting.lock();
        let until = Instant::now() + duration;
        while !waiting.closed {
            if self.wake.wait_until(&mut waiting, until).timed_out() {
                break;
            }
        }
        waiting.closed
    }

    /// Lets the writer drain and end.
    pub(super) fn close(&self) {
        self.waiting.lock().closed = true;
        self.wake.notify_all();
        self.wake_waiting();
    }

    /// The writer has written that many bytes.
    pub(super) fn written(&self, bytes: usize) {
        self.unwritten.fetch_sub(bytes, Ordering::Relaxed);
        self.tell_room();
    }

    /// Sets or clears «a write was refused for lack of space».
    pub(super) fn set_no_space(&self, on: bool) {
        if self.no_space.swap(on, Ordering::Relaxed) != on {
            match on {
                true => tracing::warn!("no space left for segments: nothing is admitted until there is"),
                false => tracing::info!("segments can be written again"),
            }
            self.tell_room();
        }
    }

    /// Sets free space aside for copies from hidden partitions, from the next [`Queue::set_free`] on.
    pub(super) fn set_aside_for_copies(&self, bytes: u64) {
        self.for_copies.store(bytes as i64, Ordering::Relaxed);
    }

    pub(super) fn unwritten_bytes(&self) -> usize {
        self.unwritten.load(Ordering::Relaxed)
    }

    /// So many bytes are free. Nothing more is admitted once they do not cover what waits to be written or copied and `floor`.
    pub(super) fn set_free(&self, free_bytes: u64, floor: u64) {
        let free = i64::try_from(free_bytes).unwrap_or(i64::MAX);
        let room = free - floor as i64 - self.unwritten_bytes() as i64 - self.for_copies.load(Ordering::Relaxed);
        self.room.store(room, Ordering::Relaxed);
        // What a manifest and the log need is no reserve.
        self.reserve.store((floor - (floor / 2).max(FREE_BYTES_MIN).min(floor)) as i64, Ordering::Relaxed);
        let on = room < 0;
        if self.low_space.swap(on, Ordering::Relaxed) != on {
            match on {
                true => tracing::warn!(free_bytes, "little space left: nothing is admitted until there is more"),
                false => tracing::info!(free_bytes, "enough space again"),
            }
        }
        // What came since the last look may have used the room up, of which `low_space` knows nothing.
        self.tell_room();
    }

    /// Bytes that may still come, the copy in the log included; negative if there were too many.
    pub(super) fn room(&self) -> i64 {
        self.room.load(Ordering::Relaxed)
    }

    /// Whether too many bytes wait to be written.
    pub(super) fn is_behind(&self) -> bool {
        self.unwritten.load(Ordering::Relaxed) >= self.unwritten_max
    }

    /// Whether the disk has no room: waiting may take for ever, so writes are refused.
    pub(super) fn is_out_of_space(&self) -> bool {
        self.no_space.load(Ordering::Relaxed) || self.room() < 0
    }

    /// Whether small entries without records may still come.
    pub(super) fn has_reserve(&self) -> bool {
        !self.no_space.load(Ordering::Relaxed) && self.room() + self.reserve.load(Ordering::Relaxed) >= 0
    }

    /// Whether nothing more should be admitted.
    pub(super) fn is_full(&self) -> bool {
        self.is_behind() || self.is_out_of_space() || self.failure.get().is_some()
    }

    fn tell_room(&self) {
        if !self.is_full() {
            self.wake_waiting();
        }
    }

    fn wake_waiting(&self) {
        std::mem::take(&mut *self.waiting_for_room.lock()).into_iter().for_each(Waker::wake);
    }

    /// Waits until not full. Returns on failure and on close too: then there is nothing to wait for.
    pub(super) async fn until_room(&self) {
        let over = || !self.is_full() || self.failure.get().is_some() || self.waiting.lock().closed;
        std::future::poll_fn(|context| {
            {
                let mut waiting = self.waiting_for_room.lock();
                if !waiting.iter().any(|waker| waker.will_wake(context.waker())) {
                    waiting.push(context.waker().clone());
                }
            }
            // Looked at after registering: a change in between is not missed.
            if over() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// The first error.
    pub(super) fn failure(&self) -> Option<String> {
        self.failure.get().cloned()
    }

    /// Notes an error, before anybody is told of its consequences. The first one stays.
    pub(super) fn set_failure(&self, failure: String) {
        if self.failure.set(failure.clone()).is_ok() {
            tracing::error!(failure, "the segment writer failed");
        }
    }

    /// Stops the writer because of another thread's error. Waiting checkpoints are refused.
    pub(super) fn fail(&self, failure: String) {
        self.end(Some(failure), None);
        self.wake.notify_all();
    }

    /// The writer ends: because of an error, or closed with work undone. Refuses what waits.
    pub(super) fn end(&self, failure: Option<String>, undone: impl IntoIterator<Item = Job>) {
        if let Some(failure) = failure {
            self.set_failure(failure);
        }
        let waiting = {
            let mut waiting = self.waiting.lock();
            waiting.closed = true;
            std::mem::take(&mut waiting.jobs)
        };
        self.wake_waiting();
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
}

impl super::Segments {
    /// Returns the free space below which records are refused.
    pub(crate) fn min_free_bytes(&self) -> u64 {
        self.shared.free_bytes_min
    }

    /// Whether small entries without records may still come: they have a part of what is kept free.
    pub fn has_reserve(&self) -> bool {
        self.shared.queue.has_reserve()
    }

    /// Returns whether the entry that ends a spilled stage may be written. It may use the space set aside for the copy.
    pub(crate) fn has_room_to_end_stage(&self) -> bool {
        let queue = &self.shared.queue;
        let kept = queue.reserve.load(Ordering::Relaxed) + queue.for_copies.load(Ordering::Relaxed);
        !queue.no_space.load(Ordering::Relaxed) && queue.room().saturating_add(kept) >= 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::segments::tail::TailItem;

    #[test]
    fn the_overhead_counted_is_not_less_than_the_structures() {
        // Half of a queue and of a tail may be empty; the buffer of a batch has a shared header.
        let structures = 2 * (size_of::<Job>() + size_of::<TailItem>()) + 40;
        assert!(structures <= SEGMENT_BATCH_OVERHEAD_BYTES, "{structures}");
    }

    #[test]
    fn small_entries_have_half_of_what_is_kept_free() {
        const LEAST: u64 = FREE_BYTES_MIN;
        let queue = Queue::new(PathBuf::new(), 100);
        let standing = |free, floor| {
            queue.set_free(free, floor);
            (queue.is_out_of_space(), queue.has_reserve())
        };
        let found = [4 * LEAST, 4 * LEAST - 1, 2 * LEAST, 2 * LEAST - 1].map(|free| standing(free, 4 * LEAST));
        assert_eq!(found, [(false, true), (true, true), (true, true), (true, false)]);
        assert_eq!(standing(LEAST - 1, LEAST), (true, false), "a manifest needs that");
        standing(9 * LEAST, LEAST);
        queue.set_no_space(true);
        assert!(!queue.has_reserve(), "whatever the system says of free space");
    }

    #[tokio::test]
    async fn who_waits_for_room_that_was_used_up_between_two_looks_is_told_of_more() {
        let queue = Arc::new(Queue::new(PathBuf::new(), 100));
        queue.set_free(30, 20);
        queue.room.fetch_sub(2 * 10, Ordering::Relaxed);
        assert!(queue.is_out_of_space(), "by what came, not by a look at the disk");
        let waiting = Arc::clone(&queue);
        let waiting = tokio::spawn(async move { waiting.until_room().await });
        while queue.waiting_for_room.lock().is_empty() {
            tokio::task::yield_now().await;
        }
        queue.set_free(1_000, 20);
        tokio::time::timeout(Duration::from_secs(10), waiting).await.expect("it is told").expect("it ends");
    }
}
