//! The compaction thread. It rewrites sealed segments so that only the last record of each key remains, like Kafka's
//! `Cleaner`. A Raft entry names the partition, the end offset and the time to use.
//!
//! - A segment's result depends only on the entry and on the records from that segment up to the end offset. Every
//!   replica therefore writes the same bytes, even if older segments were deleted or batches appended meanwhile. There
//!   is one exception: a batch that cannot be decoded keeps the tombstones after it for as long as it exists, and
//!   replicas may delete it at different times.
//! - The thread writes draft files. The segment writer installs each segment as soon as it is ready, oldest first
//!   (`writer/compact.rs`). A reader always finds the newest record of a key.
//! - The manifest lists unfinished compactions, so they resume after a restart.
//! - At a damaged segment the compaction stays pending until the segment is repaired (`repair.rs`). On a full disk it
//!   waits. Any other write error stops the node.

pub(super) mod jobs;
mod pass;
mod rewrite;

use std::sync::Arc;
use std::time::Duration;

use jobs::{Pending, Step};
use metrics::{Unit, describe_counter};
use parking_lot::Mutex;

use super::Shared;
use super::format::segment::Segment;
use super::partition::Partition;
use super::writer::queue::Job;
use crate::os::{Condvar, Instant};
pub(super) use jobs::{Hold, Replaced};
use pass::{Ended, Passes};
pub(super) use rewrite::{Draft, Rewriting};

/// A compaction for the thread to run.
pub(super) struct Work {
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
}

/// Passes work from the segment writer to the compaction thread, one compaction at a time.
#[derive(Default)]
pub(super) struct Compactor {
    slot: Mutex<Slot>,
    wake: Condvar,
    /// The number of live [`Hold`]s. The segment writer keeps this locked while it replaces a segment.
    pub held: Mutex<usize>,
}

impl Compactor {
    /// Starts a compaction and returns its number. Cancels the previous one if it is still running.
    pub(super) fn begin(&self, partition: Arc<Partition>, pending: Pending, segments: Vec<Segment>) -> u64 {
        let mut slot = self.slot.lock();
        slot.newest += 1;
        let number = slot.newest;
        slot.work = Some(Work { number, partition, pending, segments });
        self.wake.notify_all();
        number
    }

    /// Cancels the running compaction, which then reports no result.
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

    /// Waits up to `duration`. Returns true if the work with this number was cancelled or the thread must exit.
    fn pause(&self, number: u64, duration: Duration) -> bool {
        let until = Instant::now() + duration;
        let mut slot = self.slot.lock();
        while !slot.closed && slot.newest == number && Instant::now() < until {
            self.wake.wait_until(&mut slot, until);
        }
        slot.closed || slot.newest != number
    }
}

/// Runs compactions until the compactor is closed.
pub(super) fn run(shared: &Shared) {
    while let Some(work) = shared.compactor.take() {
        let (number, started) = (work.number, Instant::now());
        let (topic, partition, upto) = (work.partition.topic.clone(), work.partition.id.partition, work.pending.upto);
        tracing::info!(%topic, partition, upto, segments = work.segments.len(), "compaction started");
        let mut passes = Passes::new(shared, work);
        let ended = passes.run();
        passes.discard();
        let step = match ended {
            Ok(()) => {
                let (bytes, left, count) = passes.stats();
                let seconds = started.elapsed().as_secs_f64();
                tracing::info!(%topic, partition, upto, bytes, left, passes = count, seconds, "compaction finished");
                metrics::counter!("katomic_compactions_total", "result" => "done").increment(1);
                metrics::counter!("katomic_compaction_read_bytes_total").increment(bytes);
                metrics::counter!("katomic_compaction_removed_bytes_total").increment(bytes.saturating_sub(left));
                Step::Done
            }
            Err(Ended::Cancelled) => continue,
            Err(Ended::Damaged) => {
                tracing::warn!(%topic, partition, upto, "compaction waits for the repair of a damaged segment");
                metrics::counter!("katomic_compactions_total", "result" => "unreadable").increment(1);
                Step::Damaged
            }
            Err(Ended::Unreadable(error)) => {
                tracing::error!(%topic, partition, %error, "compaction stopped: a segment cannot be read");
                metrics::counter!("katomic_compactions_total", "result" => "unreadable").increment(1);
                Step::Unreadable
            }
            Err(Ended::Failed(failure)) => Step::Failed(failure),
        };
        shared.queue.push(vec![Job::Compacted(number, step)]);
    }
}

/// Registers the help texts of the metrics that this file records.
pub(crate) fn describe_metrics() {
    describe_counter!("katomic_compactions_total", "Compactions of partitions that ended, by result");
    describe_counter!("katomic_compaction_read_bytes_total", Unit::Bytes, "Segment bytes processed by compaction");
    describe_counter!("katomic_compaction_removed_bytes_total", Unit::Bytes, "Segment bytes removed by compaction");
}
