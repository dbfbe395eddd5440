//! The compaction thread. It rewrites sealed segments so that only the last record of each key remains, like Kafka's
//! `Cleaner`. A Raft entry names the partition, the end offset and the time to use.
//!
//! - A segment's result depends on the entry and on the records from that segment up to the end offset. So every
//!   replica keeps the same newest values, and usually writes the same bytes. Nothing may rely on that, because files
//!   can differ: a merge leaves out the segments that were deleted before it ran, a batch that cannot be decoded keeps
//!   the tombstones after it for as long as it exists, a node that lags skips compactions, and codecs change.
//! - The thread writes draft files. The segment writer installs each segment as soon as it is ready, oldest first
//!   (`writer/compact.rs`). A reader always finds the newest record of a key.
//! - The manifest lists unfinished compactions, so they resume after a restart.
//! - At a damaged segment the compaction stays pending until the segment is repaired (`repair/`). On a full disk it
//!   waits. Any other write error stops the node.
//!
//! Three rules usually keep the files identical:
//!
//! - **Only an entry merges segments,** and names their offsets. It does so only where retention does not move the log
//!   start, or the files would depend on which of the two ran first.
//! - **Neither memory nor a restart affects the result.** When the map of keys is full, the same compaction makes
//!   another pass.
//! - **A segment keeps its end offset,** whichever records remain.
//!
//! Other details differ from Kafka:
//!
//! - **Tombstones** stay for `delete.retention.ms` after their first compaction. That time is stored for the segment,
//!   not in the batch (KIP-534), because all batches of a segment are first compacted together.
//! - **No empty batches are kept.** Kafka needs them to recover producer sequences and offsets, which are replicated
//!   state in Katomic.
//! - **A compacted segment gets a new file name,** `<base offset>.<entry index>.log`. The old and the new manifest each
//!   find their own files, so a power cut needs no repair. The manifest has the file's checksum, so a node that catches
//!   up can tell different files of the same name apart.

mod pass;
mod rewrite;

use metrics::{Unit, describe_counter};

use super::Segments;
use super::shared::Shared;
use super::shared::compactor::Step;
use super::writer::queue::Job;
use crate::os::Instant;
use pass::{Ended, Passes};
pub(super) use rewrite::{Rewriting, Rewritten};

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

impl Segments {
    /// Returns whether a compaction of the topic has not finished.
    pub(crate) fn is_compacting(&self, topic: crate::types::TopicId) -> bool {
        let table = self.shared.table.read();
        table.values().any(|partition| partition.id.topic == topic && !partition.files.lock().pending.is_empty())
    }
}
