//! The partition logs, from which consumers read.
//!
//! Each partition keeps its newest batches in memory (the tail) and all batches in segment files of Kafka's format. One
//! writer thread appends to the files after an entry is applied, without fsync. The Raft log is the source of truth:
//! after a crash the files are truncated to the last checkpoint, and the rest is written again from the Raft log.
//!
//! One atomic log index, the visible index, controls what readers see. `Replica::apply` pushes an entry's batches to
//! all tails, and then publishes the entry's index. A reader loads that index once per request and reads every
//! partition as of it, so all batches of an entry become visible together.
//!
//! Begin reading at `apply.rs`, where batches arrive. `writer/mod.rs` writes them to files, and `reader/mod.rs` reads
//! them.

mod apply;
mod archive;
mod changes;
mod checkpoint;
mod compaction;
mod error;
mod files;
mod format;
mod index_tails;
mod linked;
mod manifest;
mod partition;
mod pins;
mod reader;
mod recovery;
mod repair;
mod send_order;
mod shared;
#[cfg(test)]
mod tests;
mod transfer;
mod verify;
mod writer;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use crate::config::limits::FREE_BYTES_MIN;
use crate::disk::{Disk, OpenCalls};
use crate::types::settings::TopicSettings;
use crate::types::{LogIndex, PartitionFacts, Term, TopicId, TopicPartition};
pub(crate) use archive::{Active, LocalLimits, Sealed, Upload};
use changes::Changes;
pub use checkpoint::Checkpoint;
pub use error::SegmentError;
use files::Files;
use format::segment::Roll;
pub(crate) use linked::{EntryPlace, Locate};
pub(crate) use partition::Evictable;
use partition::Partition;
use pins::Pins;
pub use reader::slices::{FileRange, ReadBatches, ReadPiece};
pub use reader::span::Bounds;
pub(crate) use reader::span::Span;
pub(crate) use repair::{RepairRequest, Replicas};
pub(crate) use send_order::Stable;
pub use shared::Segments;
use shared::compactor::Compactor;
use shared::damage::Damage;
pub use shared::received::{Installed, OnInstalled, Staged};
use shared::scrub::Scrub;
use shared::space::Space;
pub use shared::transfers::Offer;
use shared::transfers::Transfers;
use shared::{Closer, Shared};
pub(crate) use transfer::base;
pub use transfer::receive::{Incoming, PieceRequest, TransferProgress};
pub use transfer::send::{Piece, TransferError, Want};
pub use verify::{Verified, verify};
use writer::queue::{CheckpointJob, InstallJob, Job, Queue};

/// The configuration of [`Segments`].
#[derive(Clone, Debug)]
pub struct SegmentOptions {
    /// Directory with one folder per partition, `<topic>-<partition>`, and the manifest beside them.
    pub dir: PathBuf,
    /// Bytes waiting for the segment writer at which [`Segments::is_behind`] becomes true.
    pub unwritten_bytes_max: usize,
    /// Bytes of written batches that stay in memory for tail reads, over all partitions.
    pub tail_bytes_max: usize,
    /// The most segment files that the cache keeps open.
    pub open_files_max: usize,
    /// Free space below which records are refused. Values below [`FREE_BYTES_MIN`] are raised to it.
    pub free_bytes_min: u64,
}

/// Holds a visible index. While the pin lives, every partition can be read exactly as of that index.
#[derive(Debug)]
pub struct Pin {
    segments: Segments,
    visible: Option<LogIndex>,
}

impl Pin {
    /// Returns the pinned index.
    pub fn visible(&self) -> Option<LogIndex> {
        self.visible
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        self.segments.shared.pins.unpin(self.visible);
    }
}

impl Segments {
    /// Loads the newest checkpoint, truncates the segments to it, removes other files, and starts the threads.
    ///
    /// # Errors
    /// If files cannot be read or contradict the manifest.
    pub fn open(disk: Arc<dyn Disk>, options: SegmentOptions) -> Result<(Self, Option<Checkpoint>), SegmentError> {
        let SegmentOptions { dir, unwritten_bytes_max, tail_bytes_max, open_files_max, free_bytes_min } = options;
        let disk_calls = Arc::<OpenCalls>::default();
        let files = Files::new(disk_calls.watch(disk), dir.clone(), open_files_max);
        let recovered = recovery::recover(&files)?;
        let applied = recovered.checkpoint.as_ref().and_then(|checkpoint| checkpoint.applied);
        let free_bytes_min = free_bytes_min.max(FREE_BYTES_MIN);
        let manifest_bytes = recovered.manifest.as_ref().map_or(0, |(offer, _)| offer.manifest_bytes);
        let shared = Arc::new(Shared {
            files,
            disk_calls,
            table: RwLock::new(recovered.partitions.iter().map(|(id, of)| (*id, of.clone())).collect()),
            changes: Default::default(),
            pins: Pins::new(applied.map(|(index, _)| index)),
            queue: Queue::new(dir.clone(), unwritten_bytes_max),
            transfers: Transfers::default(),
            compactor: Compactor::default(),
            damage: Damage::default(),
            verifications: shared::verified::Verifications::new(),
            scrub: Scrub::default(),
            cache: OnceLock::new(),
            has_new_evictions: AtomicBool::new(false),
            aborted_rows: AtomicUsize::new(recovered.partitions.values().map(|it| it.aborted_rows()).sum()),
            tail_bytes_max,
            free_bytes_min,
            space: Space::new(free_bytes_min, manifest_bytes),
        });
        if let Some((offer, manifest)) = recovered.manifest {
            shared.damage.note_term(offer.term);
            shared.transfers.wrote(offer, manifest);
        }
        let writer = writer::Writer::new(shared.clone(), recovered.rolls, recovered.partitions);
        let closer = Arc::new(Closer { shared: shared.clone(), threads: Mutex::default() });
        let (compacting, scrubbing) = (shared.clone(), shared.clone());
        closer.start("scrub", &dir, move || repair::scrub::run(&scrubbing))?;
        closer.start("compaction", &dir, move || compaction::run(&compacting))?;
        closer.start("segments", &dir, move || writer.run())?;
        Ok((Self { shared, closer }, recovered.checkpoint))
    }

    /// Sets when a topic's segments roll. Call it after [`Segments::apply`] of the entry that created the topic or
    /// changed its settings. Every replica must call it at the same place in the log, so that their files are
    /// identical.
    pub fn configure(&self, topic: TopicId, settings: &TopicSettings) {
        self.shared.queue.push(vec![Job::Configure(topic, Roll::of(settings))]);
    }

    /// Makes everything up to `index` visible atomically. Call it under the apply lock, after [`Segments::apply`].
    pub fn publish(&self, index: LogIndex) {
        self.shared.pins.publish(index);
    }

    /// Returns the index at which a request should read. Load it once per request.
    ///
    /// This is enough for one partition. To read several at exactly one index, use [`Segments::pin`]. Without a pin,
    /// later batches may be evicted from a tail meanwhile, and then count as visible.
    pub fn visible(&self) -> Option<LogIndex> {
        self.shared.pins.visible()
    }

    /// Pins the visible index. Drop the pin before waiting for anything.
    pub fn pin(&self) -> Pin {
        Pin { segments: self.clone(), visible: self.shared.pins.pin() }
    }

    fn find(&self, partition: TopicPartition, visible: LogIndex) -> Result<Arc<Partition>, SegmentError> {
        let found = self.shared.table.read().get(&partition).cloned();
        found.filter(|partition| partition.is_readable_at(visible)).ok_or(SegmentError::UnknownPartition)
    }

    /// Returns the log start offset and the high watermark of a partition at `visible`.
    ///
    /// # Errors
    /// If there is no such partition.
    pub fn bounds(&self, partition: TopicPartition, visible: LogIndex) -> Result<Bounds, SegmentError> {
        Ok(self.find(partition, visible)?.tail.lock().bounds(visible))
    }

    /// Queues a checkpoint of everything applied so far. `done` receives the result.
    ///
    /// The writer thread writes the queued batches, syncs the dirty segments, and durably replaces the manifest. It
    /// also calls `state`, because encoding takes time. A `TimedOut` or out-of-space error from `state` fails only this
    /// checkpoint. Any other error stops the writer.
    pub fn checkpoint(
        &self,
        applied: Option<(LogIndex, Term)>,
        raft: Bytes,
        state: Box<dyn FnOnce() -> std::io::Result<Vec<u8>> + Send>,
        done: Box<dyn FnOnce(Result<(), SegmentError>) + Send>,
    ) {
        self.shared.queue.push(vec![Job::Checkpoint(CheckpointJob { applied, raft, state, done })]);
    }

    /// Queues the installation of a received checkpoint, which replaces this node's own. It is durable when `done` is
    /// called. Nothing may be applied until the result has been passed to [`Segments::adopt`].
    pub fn install(&self, staged: Arc<Staged>, done: OnInstalled) {
        self.shared.queue.push(vec![Job::Install(InstallJob { staged, done })]);
    }

    /// Makes all partitions of an installed checkpoint visible atomically. Call it under the apply lock.
    pub fn adopt(&self, installed: Installed) {
        let Installed { table, index } = installed;
        *self.shared.table.write() = table;
        self.publish(index);
    }

    /// Returns whether the writer is behind, is out of disk space, or has failed. No writes should be admitted then.
    #[cfg(test)]
    pub fn is_full(&self) -> bool {
        self.shared.queue.is_full()
    }

    /// Returns whether the writer is behind, ignoring disk space. Log replay must finish on a nearly full disk too.
    pub fn is_behind(&self) -> bool {
        self.shared.queue.is_behind()
    }

    /// Returns whether the disk is too full for more records. That may last, so writes are refused and do not wait.
    pub fn is_out_of_space(&self) -> bool {
        self.shared.queue.is_out_of_space()
    }

    /// Returns the bytes that the Raft log and the segments together may write before records are refused.
    pub fn room_bytes(&self) -> u64 {
        u64::try_from(self.shared.queue.headroom()).unwrap_or(0)
    }

    /// Returns the writer's first error. The node must then stop. A full disk is not an error: see
    /// [`Segments::is_out_of_space`].
    pub fn failure(&self) -> Option<String> {
        self.shared.queue.failure()
    }

    /// Returns the number of unfinished compactions, for metrics.
    pub fn compactions(&self) -> usize {
        let partitions: Vec<_> = self.shared.table.read().values().cloned().collect();
        partitions.iter().map(|partition| partition.files.lock().pending.len()).sum()
    }

    /// Returns the size of each partition's `.log` files, for metrics and DescribeLogDirs.
    pub fn sizes(&self) -> Vec<(TopicPartition, u64)> {
        let Some(visible) = self.visible() else { return Vec::new() };
        let partitions: Vec<_> = self.shared.table.read().values().cloned().collect();
        let existing = partitions.iter().filter(|partition| partition.is_readable_at(visible));
        let mut sizes: Vec<_> = existing.map(|partition| (partition.id, partition.size_bytes())).collect();
        sizes.sort_unstable();
        sizes
    }

    /// Returns the directory of the partition logs.
    pub fn dir(&self) -> &Path {
        self.shared.files.dir()
    }

    /// Returns the free bytes on that directory's volume.
    ///
    /// # Errors
    /// If the operating system reports an error.
    pub fn free_bytes(&self) -> std::io::Result<u64> {
        self.shared.files.disk().free_bytes(self.dir())
    }

    /// Returns the size of that directory's volume.
    ///
    /// # Errors
    /// If the operating system reports an error.
    pub fn total_bytes(&self) -> std::io::Result<u64> {
        self.shared.files.disk().total_bytes(self.dir())
    }

    /// Returns whether three quarters of the limit of [`is_behind`](Self::is_behind) are used.
    pub(crate) fn is_nearly_behind(&self) -> bool {
        self.shared.queue.is_nearly_behind()
    }

    /// Returns `katomic.disk.free.bytes.min`.
    pub(crate) fn min_free_bytes(&self) -> u64 {
        self.shared.free_bytes_min
    }

    /// Returns whether there is still space for small entries without records. They may use part of the minimum free
    /// space.
    pub fn has_reserve(&self) -> bool {
        self.shared.queue.has_reserve()
    }

    /// Returns whether the entry that ends a transaction with a hidden partition may be written. It may use the space
    /// that was set aside for the copy.
    pub(crate) fn has_room_to_end_stage(&self) -> bool {
        self.shared.queue.has_room_to_end_stage()
    }

    /// Returns the open calls to the disk. The log counts its own there too.
    pub(crate) fn disk_calls(&self) -> &Arc<OpenCalls> {
        &self.shared.disk_calls
    }

    pub(crate) fn changes(&self) -> &Changes {
        &self.shared.changes
    }

    /// Lets the segments refer to large batches in the Raft log, instead of writing them again.
    pub(crate) fn refer_to_log(&self, locate: Locate) {
        let _ = self.shared.files.linked.locate.set(locate);
    }

    /// Sets `katomic.segment.write.once`.
    pub(crate) fn set_write_once(&self, on: bool) {
        self.shared.files.linked.is_off.store(!on, Ordering::Relaxed);
    }

    /// Changes how far the writer may lag before writes wait.
    pub(crate) fn limit_unwritten(&self, bytes: usize) {
        self.shared.queue.unwritten_max.store(bytes, Ordering::Relaxed);
    }

    /// Returns the sizes and times of the partitions' segments, for retention. Unknown partitions are omitted.
    pub fn facts(&self, of: &[TopicPartition]) -> Vec<PartitionFacts> {
        let partitions: Vec<_> = {
            let table = self.shared.table.read();
            of.iter().filter_map(|of| table.get(of).cloned()).collect()
        };
        partitions.iter().map(|partition| partition.facts()).collect()
    }

    /// Finishes the queued writes and stops the threads. An unfinished compaction resumes after a restart.
    pub fn close(&self) {
        self.shared.scrub.close();
        self.shared.compactor.close();
        self.shared.queue.close();
        for thread in self.closer.threads.lock().drain(..) {
            // The panic hook has already reported any panic.
            let _ = thread.join();
        }
    }
}

/// Registers the help texts of this module's metrics.
pub(crate) fn describe_metrics() {
    metrics::describe_counter!(
        "katomic_segment_forced_syncs_total",
        "Segment files that were written back early, because too many were open"
    );
    metrics::counter!("katomic_segment_forced_syncs_total").increment(0);
    compaction::describe_metrics();
    repair::damage::describe_metrics();
    repair::scrub::describe_metrics();
}
