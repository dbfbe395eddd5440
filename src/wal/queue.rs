//! The queue from callers to the writer thread, in call order, and the writer's shared state.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use super::index::Index;
use super::spares::Spares;
use super::{Done, Frame};
use crate::os::Condvar;
use crate::types::LogIndex;

/// How long a committed marker waits for a group before it is written alone. The marker is only a hint for how far the
/// next start can apply the log, so a late one is harmless.
const COMMITTED_DELAY: Duration = Duration::from_millis(50);
/// The pause before a write that found no space is repeated.
const SPACE_INTERVAL: Duration = Duration::from_millis(100);

/// What an operation writes.
#[derive(Debug)]
pub(super) enum Action {
    Append(Vec<Frame>),
    Vote(Bytes),
    /// Removes entries from this index on.
    TruncateFrom(LogIndex),
    Purge(LogIndex, Bytes),
    /// Starts a new file, if that lets a purge free space.
    Roll,
}

/// A queued operation.
pub(super) struct Op {
    pub action: Action,
    pub done: Done,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sleep {
    No,
    /// The writer wakes within [`COMMITTED_DELAY`], so a committed marker need not wake it.
    Short,
    /// The writer sleeps until it is notified.
    Long,
}

/// The pending operations. The queue has no limit of its own: an entry is here only between its proposal and its
/// acknowledgement, and the leader limits the bytes of proposals in flight (`PROPOSED_BYTES_MAX`).
struct Queue {
    ops: Vec<Op>,
    /// The newest committed marker. It replaces an unwritten older one.
    committed: Option<Bytes>,
    sleep: Sleep,
    closing: bool,
}

/// What the writer thread, the callers and the background thread share.
pub(super) struct Shared {
    queue: Mutex<Queue>,
    wake: Condvar,
    /// Updated by the writer after each write. Read by `Wal::read`.
    pub index: RwLock<Index>,
    failure: OnceLock<Arc<io::Error>>,
    pub syncs: AtomicU64,
    pub sync_ns: AtomicU64,
    pub sync_ns_max: AtomicU64,
    pub bytes: AtomicU64,
    pub files_bytes: AtomicU64,
    pub spares: Spares,
    /// See [`Wal::wait_for_space`](super::Wal::wait_for_space).
    pub waits_for_space: AtomicBool,
}

impl Shared {
    pub fn new(index: Index, spares: Spares) -> Self {
        let queue = Queue { ops: Vec::new(), committed: None, sleep: Sleep::No, closing: false };
        Self {
            queue: Mutex::new(queue),
            wake: Condvar::new(),
            index: RwLock::new(index),
            failure: OnceLock::new(),
            syncs: AtomicU64::new(0),
            sync_ns: AtomicU64::new(0),
            sync_ns_max: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            files_bytes: AtomicU64::new(0),
            spares,
            waits_for_space: AtomicBool::new(false),
        }
    }

    /// Queues an operation. After `close`, calls `done` with an error at once, on the caller's thread.
    pub fn enqueue(&self, action: Action, done: Done) {
        let mut queue = self.queue.lock();
        if queue.closing {
            drop(queue);
            done(Err(Arc::new(io::Error::new(io::ErrorKind::BrokenPipe, "the log is closed"))));
            return;
        }
        queue.ops.push(Op { action, done });
        let asleep = queue.sleep != Sleep::No;
        drop(queue);
        if asleep {
            self.wake.notify_one();
        }
    }

    /// Sets the committed marker that is written with the next group.
    pub fn set_committed(&self, committed: Bytes) {
        let mut queue = self.queue.lock();
        queue.committed = Some(committed);
        let asleep = queue.sleep == Sleep::Long;
        drop(queue);
        if asleep {
            self.wake.notify_one();
        }
    }

    /// Makes the writer finish the queued operations and exit.
    pub fn close(&self) {
        self.queue.lock().closing = true;
        self.wake.notify_one();
    }

    /// Waits for work and moves the queued operations into `ops`. Returns the committed marker, and whether the writer
    /// must exit.
    pub fn take(&self, ops: &mut Vec<Op>) -> (Option<Bytes>, bool) {
        let mut queue = self.queue.lock();
        let mut waited = false;
        loop {
            if !queue.ops.is_empty() {
                std::mem::swap(&mut queue.ops, ops);
                return (queue.committed.take(), false);
            }
            if queue.closing || (waited && queue.committed.is_some()) {
                return (queue.committed.take(), queue.closing);
            }
            if waited {
                queue.sleep = Sleep::Long;
                self.wake.wait(&mut queue);
                // A marker that ended the long sleep still waits for a group first.
                waited = queue.committed.is_none();
            } else {
                queue.sleep = Sleep::Short;
                waited = self.wake.wait_for(&mut queue, COMMITTED_DELAY).timed_out();
            }
            queue.sleep = Sleep::No;
        }
    }

    /// Repeats a write while the disk is full, if the log waits for space and is not closing. A write names its
    /// position, so repeating a partial one is harmless. Never pass a sync.
    pub fn retry_no_space<T>(&self, mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let is_no_space = |kind| matches!(kind, io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
        let may_wait = || self.waits_for_space.load(Ordering::Relaxed) && !self.queue.lock().closing;
        let mut has_waited = false;
        loop {
            match write() {
                Err(error) if is_no_space(error.kind()) && may_wait() => {
                    if !std::mem::replace(&mut has_waited, true) {
                        tracing::warn!(%error, "no space is left for the log; it waits until some is freed");
                    }
                    crate::os::thread::sleep(SPACE_INTERVAL);
                }
                result => return result,
            }
        }
    }

    /// Fails the log permanently. Returns the first error, which is the one that is kept.
    pub fn fail(&self, error: io::Error) -> Arc<io::Error> {
        let error = Arc::clone(self.failure.get_or_init(|| Arc::new(error)));
        tracing::error!(%error, "the log failed; nothing more is written");
        error
    }

    pub fn failure(&self) -> Option<Arc<io::Error>> {
        self.failure.get().cloned()
    }
}
