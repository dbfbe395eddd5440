//! What the segment writer and the compaction thread exchange: work, results, and a guard that delays them.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::Shared;
use crate::disk::Disk;
use crate::os::{Condvar, Instant};
use crate::segments::format::segment::{Kind, Segment, SegmentName};
use crate::segments::partition::Partition;
use crate::segments::partition::pending::Pending;

/// A progress report from the compaction thread to the segment writer.
#[derive(Debug)]
pub(in crate::segments) enum Step {
    /// A segment is ready.
    Ready(Box<Replaced>),
    /// All segments are done.
    Done,
    /// A segment is damaged: the compaction must wait for its repair.
    Damaged,
    /// A file cannot be read. The remaining segments stay unchanged.
    Unreadable,
    /// A file cannot be written, and the node must stop.
    Failed(String),
}

/// The result of compacting one segment.
#[derive(Debug)]
pub(in crate::segments) struct Replaced {
    /// The segment that is replaced.
    pub old: SegmentName,
    /// Its replacement, or None if no record remains. A merged one also replaces the later segments within its offsets.
    pub new: Option<Segment>,
    /// The new files, if the segment was rewritten.
    pub draft: Option<Draft>,
}

/// Prevents segments from being replaced. A node that receives a checkpoint relies on the segments that it already has.
pub(in crate::segments) struct Hold(Arc<Shared>);

impl Hold {
    pub(in crate::segments) fn new(shared: &Arc<Shared>) -> Self {
        *shared.compactor.held.lock() += 1;
        Self(shared.clone())
    }
}

impl std::fmt::Debug for Hold {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Hold")
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        *self.0.compactor.held.lock() -= 1;
    }
}

/// A compaction for the thread to run.
pub(in crate::segments) struct Work {
    /// Its sequence number. Work with a higher number cancels it.
    pub number: u64,
    pub partition: Arc<Partition>,
    pub pending: Pending,
    /// Its segments, oldest first.
    pub segments: Vec<Segment>,
}

#[derive(Default)]
struct Slot {
    work: Option<Work>,
    /// The number of the newest work. Work with a lower number must stop.
    newest: u64,
    closed: bool,
    /// Whether the thread has taken work, and has not come back for more.
    #[cfg(test)]
    is_busy: bool,
}

/// Passes work from the segment writer to the compaction thread, one compaction at a time.
#[derive(Default)]
pub(in crate::segments) struct Compactor {
    slot: Mutex<Slot>,
    wake: Condvar,
    /// The number of live [`Hold`]s. The segment writer keeps this locked while it replaces a segment.
    pub held: Mutex<usize>,
}

impl Compactor {
    /// Starts a compaction and returns its number. Cancels the previous one if it is still running.
    pub fn begin(&self, partition: Arc<Partition>, pending: Pending, segments: Vec<Segment>) -> u64 {
        let mut slot = self.slot.lock();
        slot.newest += 1;
        let number = slot.newest;
        slot.work = Some(Work { number, partition, pending, segments });
        self.wake.notify_all();
        number
    }

    /// Cancels the running compaction, which then reports no result.
    pub fn cancel(&self) {
        let mut slot = self.slot.lock();
        slot.newest += 1;
        slot.work = None;
        self.wake.notify_all();
    }

    /// Ends the thread.
    pub fn close(&self) {
        self.slot.lock().closed = true;
        self.wake.notify_all();
    }

    pub fn take(&self) -> Option<Work> {
        let mut slot = self.slot.lock();
        #[cfg(test)]
        self.set_busy(&mut slot, false);
        while slot.work.is_none() && !slot.closed {
            self.wake.wait(&mut slot);
        }
        let work = if slot.closed { None } else { slot.work.take() };
        #[cfg(test)]
        self.set_busy(&mut slot, work.is_some());
        work
    }

    #[cfg(test)]
    fn set_busy(&self, slot: &mut Slot, is_busy: bool) {
        slot.is_busy = is_busy;
        self.wake.notify_all();
    }

    /// Waits until the thread has ended its compaction, also a cancelled one.
    #[cfg(test)]
    pub fn await_idle(&self) {
        let mut slot = self.slot.lock();
        while slot.is_busy {
            self.wake.wait(&mut slot);
        }
    }

    /// Waits up to `duration`. Returns true if the work with this number was cancelled or the thread must exit.
    pub fn pause(&self, number: u64, duration: Duration) -> bool {
        let until = Instant::now() + duration;
        let mut slot = self.slot.lock();
        while !slot.closed && slot.newest == number && Instant::now() < until {
            self.wake.wait_until(&mut slot, until);
        }
        slot.closed || slot.newest != number
    }
}

/// The temporary files of a segment that is being rewritten. No manifest lists them, so a restart removes them.
///
/// They are in the partition's folder, so that one directory sync makes their final rename durable.
#[derive(Clone, Debug)]
pub(in crate::segments) struct Draft {
    folder: PathBuf,
    /// The index of the compaction's entry.
    index: u64,
    /// The draft's number within the compaction.
    number: u32,
}

impl Draft {
    pub fn new(folder: PathBuf, index: u64, number: u32) -> Self {
        Self { folder, index, number }
    }

    /// Returns the path of one of its files.
    pub fn path(&self, kind: Kind) -> PathBuf {
        self.folder.join(format!("{}.{}.{}.cleaned", self.index, self.number, kind.extension()))
    }

    /// Removes its files. The next restart removes any that remain.
    pub fn discard(&self, disk: &dyn Disk) {
        for kind in Kind::ALL {
            let _ = disk.remove_file(&self.path(kind));
        }
    }
}
