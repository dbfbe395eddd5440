//! The way from callers to the writer thread: one queue in the order of the calls, and the writer's state that others look at.

use std::io;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use super::index::Index;
use super::spares::Spares;
use super::{Done, Frame};
use crate::os::Condvar;
use crate::types::LogIndex;

/// How long a committed marker waits for a group to travel with before it is written alone. It is a hint for the next
/// start, so this only bounds how much an idle log's start applies again.
const COMMITTED_DELAY: Duration = Duration::from_millis(50);

/// What an operation writes.
#[derive(Debug)]
pub(super) enum Action {
    Append(Vec<Frame>),
    Vote(Bytes),
    /// Removes entries from this index on.
    TruncateFrom(LogIndex),
    Purge(LogIndex, Bytes),
}

/// A queued operation.
pub(super) struct Op {
    pub action: Action,
    pub done: Done,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sleep {
    No,
    /// Will look at the committed marker by itself soon.
    Short,
    /// Until it is woken.
    Long,
}

/// What callers leave for the writer. Its bytes are bounded where proposals are admitted (storage.md, «byte
/// semaphore»): an operation is here only between its proposal and its acknowledgement.
struct Queue {
    ops: Vec<Op>,
    /// Only the newest marker counts.
    committed: Option<Bytes>,
    sleep: Sleep,
    closing: bool,
}

/// What the writer thread, the callers and the background thread share.
pub(super) struct Shared {
    queue: Mutex<Queue>,
    wake: Condvar,
    /// Written by the writer once per group, after the write; read by callers of `read`.
    pub index: RwLock<Index>,
    failure: OnceLock<Arc<io::Error>>,
    pub syncs: AtomicU64,
    pub sync_ns: AtomicU64,
    pub sync_ns_max: AtomicU64,
    pub bytes: AtomicU64,
    pub files_bytes: AtomicU64,
    pub spares: Spares,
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
        }
    }

    /// Queues an operation; after `close` it gets an error at once, on the caller's thread.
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

    /// Leaves a committed marker for the next group.
    pub fn leave_committed(&self, committed: Bytes) {
        let mut queue = self.queue.lock();
        queue.committed = Some(committed);
        let asleep = queue.sleep == Sleep::Long;
        drop(queue);
        if asleep {
            self.wake.notify_one();
        }
    }

    /// Asks the writer to finish what is queued and end.
    pub fn close(&self) {
        self.queue.lock().closing = true;
        self.wake.notify_one();
    }

    /// Waits for something to do and moves it into `ops`. Returns the committed marker, and whether this is the end.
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
                // A marker that woke us may wait for company like any other.
                waited = queue.committed.is_none();
            } else {
                queue.sleep = Sleep::Short;
                waited = self.wake.wait_for(&mut queue, COMMITTED_DELAY).timed_out();
            }
            queue.sleep = Sleep::No;
        }
    }

    /// Kills the log: the first error wins.
    pub fn fail(&self, error: io::Error) -> Arc<io::Error> {
        let error = Arc::clone(self.failure.get_or_init(|| Arc::new(error)));
        tracing::error!(%error, "the log failed; nothing more is written");
        error
    }

    pub fn failure(&self) -> Option<Arc<io::Error>> {
        self.failure.get().cloned()
    }
}
