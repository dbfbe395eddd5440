//! Partition logs: recent batches in memory (the tail), older ones in Kafka's own segment files, written behind
//! apply by one thread without fsync. Not a source of truth: after a crash they are cut to the checkpoint and made again from the log.
//!
//! Visibility: one atomic index. `log::apply` pushes an entry's batches to all tails and then publishes the index;
//! a reader loads it once per request and sees everything at it (storage.md, «Apply»).

mod apply;
mod checkpoint;
mod compaction;
mod damage;
mod fetcher;
mod files;
mod index;
mod pieces;
mod pins;
mod queue;
mod reading;
mod records;
mod recovery;
mod removal;
mod repair;
mod scrub;
mod segment;
mod staged;
mod tail;
#[cfg(test)]
mod tests;
mod time_index;
mod times;
mod transfer;
mod verify;
mod walk;
mod writer;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use crate::config::limits::FREE_BYTES_MIN;
use crate::disk::Disk;
use crate::os::thread::{self, JoinHandle};
use crate::types::settings::TopicSettings;
use crate::types::{LogIndex, Offset, PartitionFacts, Term, TopicId, TopicPartition};

use compaction::Compactor;
use damage::Damage;
pub use fetcher::{Asked, Incoming, Staged, TransferProgress};
use files::Files;
pub use pieces::{FileRange, ReadBatches, ReadPiece};
use pins::Pins;
use queue::{CheckpointJob, InstallJob, Job, Queue};
use reading::Reading;
pub(crate) use repair::{RepairRequest, Replicas};
use scrub::Scrub;
use segment::Roll;
use tail::{Partition, TailRead};
use transfer::Transfers;
pub use transfer::{FileRef, Offer, Piece, TransferError, Want};
pub use verify::{Verified, verify};

/// Where and how.
#[derive(Clone, Debug)]
pub struct SegmentOptions {
    /// Directory with one folder per partition, `<topic>-<partition>`, and the manifest beside them.
    pub dir: PathBuf,
    /// Bytes of tails that wait for the segment writer, at which [`Segments::is_full`] turns true.
    pub unwritten_bytes_max: usize,
    /// Bytes of written batches that stay in memory for tail reads, over all partitions.
    pub tail_bytes_max: usize,
    /// Open segment files at a time.
    pub open_files_max: usize,
    /// Free space below which nothing more is admitted ([`FREE_BYTES_MIN`] at least).
    pub free_bytes_min: u64,
}

/// A checkpoint: what a restart begins from.
#[derive(Clone, Debug, Default)]
pub struct Checkpoint {
    /// Last entry that state and segments contain.
    pub applied: Option<(LogIndex, Term)>,
    /// The log id of `applied` and the membership, as `log` encodes them.
    pub raft: Bytes,
    /// `Machine::to_bytes`.
    pub state: Bytes,
    /// It came from another node: this node's own log may end before it.
    pub received: bool,
    /// When it was written, as far as the disk knows: for metrics.
    pub written: Option<SystemTime>,
}

/// Why segments cannot be opened or read.
#[derive(Debug, thiserror::Error)]
pub enum SegmentError {
    /// The operating system refused.
    #[error("{path}: {source}")]
    Io {
        /// Which file.
        path: PathBuf,
        /// What it said.
        source: std::io::Error,
    },
    /// A file contradicts the manifest or its own checksums.
    #[error("{path} is damaged at byte {position}: {what}")]
    Damaged {
        /// Which file.
        path: PathBuf,
        /// Where.
        position: u64,
        /// What is wrong.
        what: String,
    },
    /// No such offset (any more, or yet).
    #[error("offset out of range")]
    OffsetOutOfRange,
    /// No such partition.
    #[error("unknown partition")]
    UnknownPartition,
}

/// What a partition has to offer at a visible index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// First offset that can be read.
    pub log_start_offset: Offset,
    /// Offset behind the last visible record; equal to the last stable offset.
    pub high_watermark: Offset,
}

/// The partitions of an installed checkpoint, to be shown to readers by [`Segments::adopt`].
#[derive(Debug)]
pub struct Installed {
    table: HashMap<TopicPartition, Arc<Partition>>,
    index: LogIndex,
}

/// Told how an installation ended.
pub type OnInstalled = Box<dyn FnOnce(Result<Installed, SegmentError>) + Send>;

/// What the handles, the readers and the writer thread share.
struct Shared {
    files: Files,
    /// Every partition by id, deleted ones until the next checkpoint. Apply adds, the writer removes.
    table: RwLock<HashMap<TopicPartition, Arc<Partition>>>,
    pins: Pins,
    queue: Queue,
    transfers: Transfers,
    compactor: Compactor,
    damage: Damage,
    scrub: Scrub,
    tail_bytes_max: usize,
    free_bytes_min: u64,
}

/// Ends the threads when the last handle is dropped without [`Segments::close`].
struct Closer {
    shared: Arc<Shared>,
    /// Compaction, the scrub and the writer.
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Closer {
    fn start(&self, name: &str, dir: &Path, run: impl FnOnce() + Send + 'static) -> Result<(), SegmentError> {
        let thread = thread::Builder::new().name(name.to_owned()).spawn(run);
        self.threads.lock().push(thread.map_err(|source| SegmentError::Io { path: dir.to_owned(), source })?);
        Ok(())
    }
}

impl Drop for Closer {
    fn drop(&mut self) {
        self.shared.scrub.close();
        self.shared.compactor.close();
        self.shared.queue.close();
    }
}

/// All partition logs of this node.
#[derive(Clone)]
pub struct Segments {
    shared: Arc<Shared>,
    closer: Arc<Closer>,
}

impl std::fmt::Debug for Segments {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Segments").field("dir", &self.shared.files.dir()).finish_non_exhaustive()
    }
}

/// A visible index, held: while it lives, every partition can be read exactly as of this index.
#[derive(Debug)]
pub struct Pin {
    segments: Segments,
    visible: Option<LogIndex>,
}

impl Pin {
    /// The index.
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
    /// Loads the newest checkpoint, cuts every segment to it, removes what it does not name, starts the writer thread.
    ///
    /// # Errors
    /// If files cannot be read or contradict the manifest.
    pub fn open(disk: Arc<dyn Disk>, options: SegmentOptions) -> Result<(Self, Option<Checkpoint>), SegmentError> {
        let SegmentOptions { dir, unwritten_bytes_max, tail_bytes_max, open_files_max, free_bytes_min } = options;
        let recovered = recovery::recover(&*disk, &dir)?;
        let applied = recovered.checkpoint.as_ref().and_then(|checkpoint| checkpoint.applied);
        let shared = Arc::new(Shared {
            files: Files::new(disk, dir.clone(), open_files_max),
            table: RwLock::new(recovered.partitions.iter().map(|(id, of)| (*id, of.clone())).collect()),
            pins: Pins::new(applied.map(|(index, _)| index)),
            queue: Queue::new(dir.clone(), unwritten_bytes_max),
            transfers: Transfers::default(),
            compactor: Compactor::default(),
            damage: Damage::default(),
            scrub: Scrub::default(),
            tail_bytes_max,
            free_bytes_min: free_bytes_min.max(FREE_BYTES_MIN),
        });
        if let Some((offer, manifest)) = recovered.manifest {
            shared.damage.note_term(offer.term);
            shared.transfers.wrote(offer, manifest);
        }
        let writer = writer::Writer::new(shared.clone(), recovered.rolls, recovered.partitions);
        let closer = Arc::new(Closer { shared: shared.clone(), threads: Mutex::default() });
        let (compacting, scrubbing) = (shared.clone(), shared.clone());
        closer.start("scrub", &dir, move || scrub::run(&scrubbing))?;
        closer.start("compaction", &dir, move || compaction::run(&compacting))?;
        closer.start("segments", &dir, move || writer.run())?;
        Ok((Self { shared, closer }, recovered.checkpoint))
    }

    /// Tells a topic's settings, in the order of the calls to [`Segments::apply`]: after the entry that created the topic
    /// or changed them. Segments roll by them, so every replica must call this at the same place in the log.
    pub fn configure(&self, topic: TopicId, settings: &TopicSettings) {
        self.shared.queue.push(vec![Job::Configure(topic, Roll::of(settings))]);
    }

    /// Makes everything up to `index` visible at once. Called inside the apply lock, after all pushes.
    pub fn publish(&self, index: LogIndex) {
        self.shared.pins.publish(index);
    }

    /// The index that a request should read at; load it once per request.
    ///
    /// Enough for one partition. To read several at exactly one index, hold a [`Segments::pin`]: without it a tail may be
    /// trimmed past the index meanwhile, and what was in memory then is all seen.
    pub fn visible(&self) -> Option<LogIndex> {
        self.shared.pins.visible()
    }

    /// The visible index, held for as long as the pin lives. Let go of it before waiting for anything.
    pub fn pin(&self) -> Pin {
        Pin { segments: self.clone(), visible: self.shared.pins.pin() }
    }

    fn find(&self, partition: TopicPartition, visible: LogIndex) -> Result<Arc<Partition>, SegmentError> {
        let found = self.shared.table.read().get(&partition).cloned();
        found.filter(|partition| partition.is_readable_at(visible)).ok_or(SegmentError::UnknownPartition)
    }

    /// Bounds of a partition at `visible`.
    ///
    /// # Errors
    /// If there is no such partition.
    pub fn bounds(&self, partition: TopicPartition, visible: LogIndex) -> Result<Bounds, SegmentError> {
        Ok(self.find(partition, visible)?.tail.lock().bounds(visible))
    }

    /// Whole batches from the one that contains `from` on, up to about `bytes_max`; the first is returned whatever its
    /// size if `at_least_one`. Empty at the high watermark. May read files: call it where blocking for the page cache is fine.
    /// The read ends before a damaged batch.
    ///
    /// # Errors
    /// OffsetOutOfRange before the start or beyond the high watermark. Damaged or Io if the first batch cannot be read.
    pub fn read(
        &self,
        partition: TopicPartition,
        visible: LogIndex,
        from: Offset,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Result<ReadBatches, SegmentError> {
        let partition = self.find(partition, visible)?;
        let mut read = ReadBatches::default();
        let mut from = from.0;
        loop {
            let room = bytes_max.saturating_sub(read.bytes);
            let at_least_one = at_least_one && read.bytes == 0;
            let looked = partition.tail.lock().read(visible, from, room, at_least_one);
            let until = match looked {
                TailRead::OutOfRange => return Err(SegmentError::OffsetOutOfRange),
                TailRead::Found(more) => {
                    read.extend(more);
                    return Ok(read);
                }
                TailRead::InFiles(until) => until,
                TailRead::Staged(run) => {
                    let (more, next) = self.read_staged(&partition, &run, from, room, at_least_one)?;
                    read.extend(more);
                    if read.cut {
                        return Ok(read);
                    }
                    from = next;
                    continue;
                }
            };
            let segment = partition.segment_to_read(from).ok_or(SegmentError::OffsetOutOfRange)?;
            let opened = Reading::open(&self.shared, &partition, segment).transpose();
            let Some(opened) = opened else { continue };
            let (more, next) = match opened.and_then(|reading| reading.read(from, until, room, at_least_one)) {
                Err(SegmentError::Damaged { .. } | SegmentError::Io { .. }) if read.bytes > 0 => {
                    return Ok(ReadBatches { cut: true, ..read });
                }
                result => result?,
            };
            read.extend(more);
            // The limit was reached within the segment; else go on in the next one or in the tail.
            if next < until && next < segment.next {
                read.cut = true;
                return Ok(read);
            }
            from = next;
        }
    }

    /// As [`Segments::read`], but None where a file would have to be read.
    ///
    /// # Errors
    /// OffsetOutOfRange before the start or beyond the high watermark.
    pub fn read_memory(
        &self,
        partition: TopicPartition,
        visible: LogIndex,
        from: Offset,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Result<Option<ReadBatches>, SegmentError> {
        let partition = self.find(partition, visible)?;
        let looked = partition.tail.lock().read(visible, from.0, bytes_max, at_least_one);
        match looked {
            TailRead::OutOfRange => Err(SegmentError::OffsetOutOfRange),
            TailRead::Found(read) => Ok(Some(read)),
            TailRead::InFiles(_) | TailRead::Staged(_) => Ok(None),
        }
    }

    /// Asks the writer thread for a checkpoint of everything applied so far, in the order of the calls to
    /// [`Segments::apply`]: drain, fdatasync dirty segments, write the manifest, fsync, rename, fsync the directory.
    /// `state` is called on the writer thread (encoding takes time); its error ends this checkpoint alone. `done` gets the result.
    pub fn checkpoint(
        &self,
        applied: Option<(LogIndex, Term)>,
        raft: Bytes,
        state: Box<dyn FnOnce() -> std::io::Result<Vec<u8>> + Send>,
        done: Box<dyn FnOnce(Result<(), SegmentError>) + Send>,
    ) {
        self.shared.queue.push(vec![Job::Checkpoint(CheckpointJob { applied, raft, state, done })]);
    }

    /// Puts a received checkpoint in the place of this node's own, behind everything applied so far: durable when `done` is
    /// told. Nothing may be applied before [`Segments::adopt`] was called with the result.
    pub fn install(&self, staged: Arc<Staged>, done: OnInstalled) {
        self.shared.queue.push(vec![Job::Install(InstallJob { staged, done })]);
    }

    /// Shows readers what was installed, all of it at once. Called inside the apply lock.
    pub fn adopt(&self, installed: Installed) {
        let Installed { table, index } = installed;
        *self.shared.table.write() = table;
        self.publish(index);
    }

    /// Whether the writer is so far behind that nothing more should be admitted.
    pub fn is_full(&self) -> bool {
        self.shared.queue.is_full()
    }

    /// Whether the writer alone is behind: what a replay waits for, since it must end on a nearly full disk too.
    pub fn is_behind(&self) -> bool {
        self.shared.queue.is_behind()
    }

    /// Whether the disk has no room for more: waiting may take for ever, so writes are refused meanwhile.
    pub fn is_out_of_space(&self) -> bool {
        self.shared.queue.is_out_of_space()
    }

    /// Bytes that may still be written, to the log and to segments together, before the disk has no room for more.
    pub fn room_bytes(&self) -> u64 {
        u64::try_from(self.shared.queue.room()).unwrap_or(0)
    }

    /// Waits until [`Segments::is_full`] is false, or the writer has failed or was closed.
    pub async fn until_room(&self) {
        self.shared.queue.until_room().await;
    }

    /// The writer's first error: the node must stop (no space is not an error but `is_full`).
    pub fn failure(&self) -> Option<String> {
        self.shared.queue.failure()
    }

    /// Compactions that are not finished, for metrics.
    pub fn compactions(&self) -> usize {
        let partitions: Vec<_> = self.shared.table.read().values().cloned().collect();
        partitions.iter().map(|partition| partition.files.lock().pending.len()).sum()
    }

    /// Bytes on disk per topic-partition, for metrics and DescribeLogDirs.
    pub fn sizes(&self) -> Vec<(TopicPartition, u64)> {
        let Some(visible) = self.visible() else { return Vec::new() };
        let partitions: Vec<_> = self.shared.table.read().values().cloned().collect();
        let existing = partitions.iter().filter(|partition| partition.is_readable_at(visible));
        let mut sizes: Vec<_> = existing.map(|partition| (partition.id, partition.size_bytes())).collect();
        sizes.sort_unstable();
        sizes
    }

    /// Where the partition logs are.
    pub fn dir(&self) -> &Path {
        self.shared.files.dir()
    }

    /// Free space there.
    ///
    /// # Errors
    /// If the system does not tell.
    pub fn free_bytes(&self) -> std::io::Result<u64> {
        self.shared.files.disk().free_bytes(self.dir())
    }

    /// Size of the volume.
    ///
    /// # Errors
    /// If the system does not tell.
    pub fn total_bytes(&self) -> std::io::Result<u64> {
        self.shared.files.disk().total_bytes(self.dir())
    }

    /// The segments of partitions, for retention; unknown ones are left out.
    pub fn facts(&self, of: &[TopicPartition]) -> Vec<PartitionFacts> {
        let partitions: Vec<_> = {
            let table = self.shared.table.read();
            of.iter().filter_map(|of| table.get(of).cloned()).collect()
        };
        partitions.iter().map(|partition| partition.facts()).collect()
    }

    /// Ends compaction, to go on after a restart; drains and stops the writer thread.
    pub fn close(&self) {
        self.shared.scrub.close();
        self.shared.compactor.close();
        self.shared.queue.close();
        for thread in self.closer.threads.lock().drain(..) {
            // A panic was reported by its thread already; there is nothing left to stop.
            let _ = thread.join();
        }
    }
}
