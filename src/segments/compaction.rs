//! Compaction, the work: a thread of its own goes over segments that are not appended to any more, and leaves of each key
//! what was written last (Kafka's `Cleaner`). An entry says of which partition, up to which offset and by whose clock.
//!
//! - What a segment becomes is a function of the entry and of the records from this segment on, so every replica makes the same
//!   bytes, sooner or later: segments in front may have left meanwhile, and nothing that is appended is looked at. (A batch that cannot be
//!   read keeps the tombstones behind it for as long as it is there, and it may leave later on one replica than on another.)
//! - It writes under names of its own. The segment writer puts a segment in place as soon as it is ready (`writer/compact.rs`),
//!   oldest first: a reader then meets the older records of a key no more, and its newest always.
//! - What is not finished stands in the manifest, and a restart goes on with it.
//! - At a damaged segment the compaction stops and stays pending. It goes on when the segment is repaired (`repair.rs`). A file that
//!   cannot be written ends the node, as everywhere; without space it waits.

mod pass;
mod rewriting;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::Shared;
use super::queue::Job;
use super::segment::{Segment, SegmentName};
use super::tail::Partition;
use crate::os::{Condvar, Instant};
use crate::types::LogIndex;
use pass::{Ended, Passes};
pub(super) use rewriting::{Draft, Rewriting};

/// A compaction that an entry asked for and that is not finished here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Pending {
    /// The entry's index.
    pub index: LogIndex,
    /// Segments are compacted that end at or in front of this offset.
    pub upto: i64,
    /// The entry's time.
    pub now_ms: i64,
    /// How long tombstones that are compacted for the first time stay.
    pub delete_retention_ms: i64,
}

/// What becomes of one segment.
#[derive(Debug)]
pub(super) struct Replaced {
    /// What it was.
    pub old: SegmentName,
    /// What it is; None if nothing is left of it.
    pub new: Option<Segment>,
    /// Its files, if it has others.
    pub draft: Option<Draft>,
}

/// How far a compaction is.
#[derive(Debug)]
pub(super) enum Step {
    /// A segment is ready.
    Ready(Box<Replaced>),
    /// All segments are.
    Done,
    /// A segment is damaged: the compaction must wait for its repair.
    Damaged,
    /// A file cannot be read: the others stay as they are.
    Unreadable,
    /// A file cannot be written, and the node must stop.
    Failed(String),
}

/// A compaction to carry out.
pub(super) struct Work {
    /// Its number: a greater one takes its place.
    pub number: u64,
    /// Whose.
    pub partition: Arc<Partition>,
    /// Which.
    pub pending: Pending,
    /// Its segments, oldest first.
    pub segments: Vec<Segment>,
}

#[derive(Default)]
struct Slot {
    work: Option<Work>,
    /// The number of the newest work; whoever does an older one stops.
    newest: u64,
    closed: bool,
}

/// The way from the segment writer to this thread: one compaction at a time.
#[derive(Default)]
pub(super) struct Compactor {
    slot: Mutex<Slot>,
    wake: Condvar,
    /// How many want segments to stay as they are. Locked by the segment writer for as long as it puts one in place.
    pub held: Mutex<usize>,
}

/// While it lives no segment is replaced: a node that catches up counts on those that it has.
pub(super) struct Hold(Arc<Shared>);

impl Hold {
    /// From now on.
    pub(super) fn new(shared: &Arc<Shared>) -> Self {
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

impl Compactor {
    /// Begins a compaction; returns its number. The one before, if it still runs, ends without a result.
    pub(super) fn begin(&self, partition: Arc<Partition>, pending: Pending, segments: Vec<Segment>) -> u64 {
        let mut slot = self.slot.lock();
        slot.newest += 1;
        let number = slot.newest;
        slot.work = Some(Work { number, partition, pending, segments });
        self.wake.notify_all();
        number
    }

    /// Ends what runs without a result.
    pub(super) fn cancel(&self) {
        let mut slot = self.slot.lock();
        slot.newest += 1;
        slot.work = None;
        self.wake.notify_all();
    }

    /// Ends the thread.
    pub(super) fn close(&self) {
        self.slot.lock().closed = true;
        self.wake.notify_all();
    }

    fn take(&self) -> Option<Work> {
        let mut slot = self.slot.lock();
        while slot.work.is_none() && !slot.closed {
            self.wake.wait(&mut slot);
        }
        if slot.closed { None } else { slot.work.take() }
    }

    /// Waits; true if the work of that number is of no use any more.
    fn pause(&self, number: u64, duration: Duration) -> bool {
        let until = Instant::now() + duration;
        let mut slot = self.slot.lock();
        while !slot.closed && slot.newest == number && Instant::now() < until {
            self.wake.wait_until(&mut slot, until);
        }
        slot.closed || slot.newest != number
    }
}

/// The thread: until closed.
pub(super) fn run(shared: &Shared) {
    while let Some(work) = shared.compactor.take() {
        let (number, started) = (work.number, Instant::now());
        let (topic, partition, upto) = (work.partition.topic.clone(), work.partition.id.partition, work.pending.upto);
        tracing::info!(%topic, partition, upto, segments = work.segments.len(), "compaction begins");
        let mut passes = Passes::new(shared, work);
        let ended = passes.carry_out();
        passes.discard();
        let step = match ended {
            Ok(()) => {
                let (bytes, left, count) = passes.did();
                let seconds = started.elapsed().as_secs_f64();
                tracing::info!(%topic, partition, upto, bytes, left, passes = count, seconds, "compaction is done");
                metrics::counter!("katomic_compactions_total", "result" => "done").increment(1);
                metrics::counter!("katomic_compaction_read_bytes_total").increment(bytes);
                metrics::counter!("katomic_compaction_removed_bytes_total").increment(bytes.saturating_sub(left));
                Step::Done
            }
            Err(Ended::Over) => continue,
            Err(Ended::Damaged) => {
                tracing::warn!(%topic, partition, upto, "compaction waits for the repair of a damaged segment");
                metrics::counter!("katomic_compactions_total", "result" => "unreadable").increment(1);
                Step::Damaged
            }
            Err(Ended::Unreadable(error)) => {
                tracing::error!(%topic, partition, %error, "a segment cannot be read: the partition is not compacted now");
                metrics::counter!("katomic_compactions_total", "result" => "unreadable").increment(1);
                Step::Unreadable
            }
            Err(Ended::Failed(failure)) => Step::Failed(failure),
        };
        shared.queue.push(vec![Job::Compacted(number, step)]);
    }
}
