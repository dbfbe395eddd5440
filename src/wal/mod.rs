//! The write-ahead log that stores the Raft log on disk.
//!
//! It stores opaque bytes in checksummed frames. The `log` module encodes and decodes the entries. One writer thread
//! takes all queued operations as a group, writes them, and calls fdatasync once (group commit).
//!
//! Begin reading at `Wal::append`, and then `Writer::run` in `writer.rs`. `recovery.rs` opens the log at a start.
//! `format.rs` has the layout of a file.
//!
//! # Why a crash loses nothing acknowledged
//!
//! The log assumes that `fdatasync` is honest, and that a write leaves each of its bytes old or new and changes no
//! others. It does not assume that unsynced pages reach the disk in order, whole, or at all.
//!
//! - **Group commit.** The writer takes all queued appends, votes, truncations and purges, writes them as one group,
//!   and syncs once. Only then does it report them as done. A group that holds only a committed marker is not synced.
//! - **Whole blocks.** A group is written in blocks of 4 KiB, with direct I/O where the file system supports it. The
//!   first block repeats its earlier frames unchanged, and the last is padded with zeros. Whichever sectors reach the
//!   disk, the earlier frames stay intact.
//! - **A failed write or sync** stops the log. Every later operation gets the same error, and the sync is never
//!   retried. Only a write that finds no space is repeated, until there is some.
//! - **Rolling.** The writer syncs the old file, writes and syncs the new header in a `.wal.tmp` file, renames that,
//!   and syncs the directory. Only then does it write frames. So every log file has a complete header, and only the
//!   last can have a torn end. A sealed file must end exactly at the next file's `previous_end`, with its
//!   `previous_crc`.
//! - **Deletion.** Files are removed oldest first, after the purge is durable, and the directory is synced after each.
//!   The log refuses to open if a file number is missing, or if the entries before its first file were neither purged
//!   nor truncated. Removing one file at a time also keeps other syncs on that disk fast.
//! - **Reuse.** At most four spare files are kept, and none while the disk has space for fewer than sixteen files. A
//!   file becomes a spare only when it has no readers, and its new name is durable before it is reused. The old frames
//!   remain after the new ones, but have another salt.
//! - **Zero filling.** Another thread writes and syncs zeros ahead of the writer. A lock keeps it from writing below
//!   the writer's position.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::disk::Disk;
use crate::os::thread::{self, Builder, JoinHandle};
use crate::types::{LogIndex, Term};

mod background;
mod blocks;
mod dump;
mod file;
pub mod format;
mod index;
mod locator;
mod queue;
mod read_only;
mod reader;
mod recovery;
mod replacement;
mod spares;
#[cfg(test)]
mod tests;
mod writer;

pub use dump::{Dump, dump};
pub use format::{OPAQUE_BYTES_MAX, PAYLOAD_BYTES_MAX};
pub(crate) use read_only::ReadOnlyWal;
pub(crate) use replacement::{replacement_dir, settle_replacement};

use queue::{Action, Shared};
use spares::Spares;
use writer::Writer;

/// A frame to append: one log entry.
#[derive(Clone, Debug)]
pub struct Frame {
    /// Term of the entry.
    pub term: Term,
    /// Index of the entry.
    pub index: LogIndex,
    /// The entry's bytes, in pieces for a vectored write.
    pub payload: Vec<Bytes>,
}

/// An entry as read back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredFrame {
    /// Term of the entry.
    pub term: Term,
    /// Index of the entry.
    pub index: LogIndex,
    /// The entry's bytes.
    pub payload: Bytes,
}

/// A completion callback. The writer thread calls it once, when the operation is durable or has failed. If the log is
/// closed, the caller's thread does.
pub type Done = Box<dyn FnOnce(Result<(), Arc<std::io::Error>>) + Send>;

/// A hook that wraps the completion callbacks of one group, on the writer thread.
pub trait Around: Send + Sync + std::fmt::Debug {
    /// Must call `call_back`, which calls every [`Done`] of the group.
    fn call(&self, call_back: &mut dyn FnMut());
}

/// The configuration of a [`Wal`].
#[derive(Clone, Debug)]
pub struct WalOptions {
    /// Directory of the log files.
    pub dir: PathBuf,
    /// Written into every file's header. Opening fails if a file has another cluster id.
    pub cluster_id: [u8; 16],
    /// Size at which a file is sealed and the next one is started.
    pub file_bytes_max: u64,
    /// How far ahead of the writer a file is zero-filled.
    pub prefill_bytes: u64,
    /// Whether the writer thread gets real-time priority, if the system permits it.
    pub runs_first: bool,
    /// Wraps the completions of groups with few entries, so that the work that they trigger can run on the writer
    /// thread. The next group waits meanwhile.
    pub around_small_groups: Option<Arc<dyn Around>>,
}

/// The state of the log when it was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// The last vote saved.
    pub vote: Option<Bytes>,
    /// The last stored committed marker. It is written lazily, so it may be out of date.
    pub committed: Option<Bytes>,
    /// The index and the opaque log id of the last purge.
    pub purged: Option<(LogIndex, Bytes)>,
    /// First index stored.
    pub first: Option<LogIndex>,
    /// Last index stored, with its term.
    pub last: Option<(LogIndex, Term)>,
    /// Bytes of an incomplete (torn) write at the end of the log, which are discarded.
    pub torn_bytes: u64,
}

/// Why the log cannot be opened or read.
#[derive(Debug, thiserror::Error)]
pub enum WalError {
    /// An I/O operation failed.
    #[error("{path}: {source}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// Data that is known to have been synced is damaged. This is never repaired automatically.
    #[error("{path} is damaged at byte {position}: {what}; refusing to start")]
    Damaged {
        /// The damaged file.
        path: PathBuf,
        /// The byte position of the damage.
        position: u64,
        /// What is wrong.
        what: String,
    },
    /// A file belongs to another cluster.
    #[error("{path} belongs to another cluster")]
    OtherCluster {
        /// The file.
        path: PathBuf,
    },
    /// The requested entry is not stored.
    #[error("entry {0:?} is not stored")]
    Missing(LogIndex),
}

/// An open write-ahead log.
///
/// Operations are queued for one writer thread, and become durable in the order of the calls. Operations that become
/// durable together are completed newest first, so a completion also covers all earlier operations.
///
/// Clones share the log. Dropping the last one syncs the queued operations and ends the threads.
#[derive(Clone, Debug)]
pub struct Wal {
    handle: Arc<Handle>,
}

/// Ends the threads when the last `Wal` is dropped.
struct Handle {
    shared: Arc<Shared>,
    /// The writer comes first, because the background thread ends only after the writer has dropped its sender.
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl std::fmt::Debug for Handle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Wal").field("failure", &self.shared.failure()).finish_non_exhaustive()
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.close();
    }
}

impl Handle {
    fn close(&self) {
        self.shared.close();
        let this = thread::current().id();
        let threads = std::mem::take(&mut *self.threads.lock());
        // A callback that closes the log runs on the writer thread. That thread can join neither itself nor the
        // background thread, which ends after it.
        if threads.iter().all(|thread| thread.thread().id() != this) {
            // The panic hook has already reported any panic.
            threads.into_iter().for_each(|thread| drop(thread.join()));
        }
    }
}

impl Wal {
    /// Opens or creates the log, discards a torn write at its end, and starts the threads.
    ///
    /// # Errors
    /// If a file is unreadable, damaged or missing, or belongs to another cluster.
    pub fn open(disk: Arc<dyn Disk>, options: WalOptions) -> Result<(Self, Recovered), WalError> {
        let mut opened = recovery::recover(&*disk, &options)?;
        let recovered = opened.recovered.clone();
        let index = std::mem::take(&mut opened.index);
        let (next, empty) = (index.next(), index.last().is_none());
        let in_dir = |source| WalError::Io { path: options.dir.clone(), source };
        let spares = Spares::new(options.file_bytes_max);
        spares.adopt(&*disk, &opened.spares).map_err(in_dir)?;
        let shared = Arc::new(Shared::new(index, spares));
        let (jobs, background) =
            background::start(Arc::clone(&disk), options.dir.clone(), Arc::clone(&shared)).map_err(in_dir)?;
        let writer = Writer::new(disk, options.clone(), Arc::clone(&shared), jobs, opened, next, empty);
        let writer = Builder::new().name("wal-writer".into()).spawn(move || writer.run()).map_err(in_dir)?;
        let threads = Mutex::new(vec![writer, background]);
        Ok((Self { handle: Arc::new(Handle { shared, threads }) }, recovered))
    }

    /// Appends entries with consecutive indexes. An index that does not follow the last entry would leave a gap, and
    /// fails the log permanently.
    ///
    /// # Panics
    /// If a payload is longer than [`PAYLOAD_BYTES_MAX`].
    pub fn append(&self, frames: Vec<Frame>, done: Done) {
        for frame in &frames {
            let len: usize = frame.payload.iter().map(Bytes::len).sum();
            assert!(len <= PAYLOAD_BYTES_MAX, "an entry of {len} bytes");
        }
        self.handle.shared.enqueue(Action::Append(frames), done);
    }

    /// Stores the opaque vote, and calls `done` when it is durable.
    ///
    /// # Panics
    /// If it is longer than [`OPAQUE_BYTES_MAX`].
    pub fn save_vote(&self, vote: Bytes, done: Done) {
        assert!(vote.len() <= OPAQUE_BYTES_MAX, "a vote of {} bytes", vote.len());
        self.handle.shared.enqueue(Action::Vote(vote), done);
    }

    /// Stores the opaque committed marker with the next group, or alone after a short delay. There is no completion.
    ///
    /// # Panics
    /// If it is longer than [`OPAQUE_BYTES_MAX`].
    pub fn save_committed(&self, committed: Bytes) {
        assert!(committed.len() <= OPAQUE_BYTES_MAX, "a committed marker of {} bytes", committed.len());
        self.handle.shared.set_committed(committed);
    }

    /// Removes every entry after `last` (all, if None).
    pub fn truncate_after(&self, last: Option<LogIndex>, done: Done) {
        let from = LogIndex(last.map_or(0, |last| last.0 + 1));
        self.handle.shared.enqueue(Action::TruncateFrom(from), done);
    }

    /// Removes the entries up to and including `index`, which may be beyond the last entry. Files are removed later.
    ///
    /// # Panics
    /// If the log id is longer than [`OPAQUE_BYTES_MAX`].
    pub fn purge(&self, index: LogIndex, log_id: Bytes, done: Done) {
        assert!(log_id.len() <= OPAQUE_BYTES_MAX, "a log id of {} bytes", log_id.len());
        self.handle.shared.enqueue(Action::Purge(index, log_id), done);
    }

    /// Makes a write that finds no space wait for some, instead of failing the log. Closing the log ends the wait.
    pub(crate) fn wait_for_space(&self) {
        self.handle.shared.waits_for_space.store(true, Ordering::Relaxed);
    }

    /// Starts a new file, so that a purge can free the present one. Does nothing if that is nearly empty.
    pub(crate) fn roll(&self) {
        self.handle.shared.enqueue(Action::Roll, Box::new(|_| ()));
    }

    /// Reads the entries in `from..to`. Stops at about `bytes_max`, but always returns the first entry.
    ///
    /// Entries that are still queued are not found, so the caller must cache them.
    ///
    /// If an entry is missing, damaged or unreadable.
    pub fn read(&self, from: LogIndex, to: LogIndex, bytes_max: usize) -> Result<Vec<StoredFrame>, WalError> {
        let mut out = Vec::new();
        let mut bytes = 0;
        let mut next = from;
        while next < to {
            let place = self.handle.shared.index.read().locate(next).ok_or(WalError::Missing(next))?;
            next = reader::read_run(&place, next, to, bytes_max, &mut bytes, &mut out)?;
            if next <= place.run_last {
                break;
            }
        }
        Ok(out)
    }

    /// Returns the first index in the newest `files` files that hold entries, or None if no older file holds any.
    pub fn first_of_newest_files(&self, files: usize) -> Option<LogIndex> {
        self.handle.shared.index.read().first_of_newest_files(files)
    }

    /// Returns the error that failed the log, if any. The node must then stop.
    pub fn failure(&self) -> Option<Arc<std::io::Error>> {
        self.handle.shared.failure()
    }

    /// Returns the counters for metrics, and resets `sync_ns_max`.
    pub fn stats(&self) -> WalStats {
        let shared = &self.handle.shared;
        WalStats {
            syncs: shared.syncs.load(Ordering::Relaxed),
            sync_ns: shared.sync_ns.load(Ordering::Relaxed),
            sync_ns_max: shared.sync_ns_max.swap(0, Ordering::Relaxed),
            bytes: shared.bytes.load(Ordering::Relaxed),
            files_bytes: shared.files_bytes.load(Ordering::Relaxed) + shared.spares.bytes(),
        }
    }

    /// Syncs what is queued and stops the writer thread. Later operations fail.
    pub fn close(&self) {
        self.handle.close();
    }
}

/// Counters of the writer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WalStats {
    /// fdatasync calls.
    pub syncs: u64,
    /// Total time in fdatasync, in nanoseconds.
    pub sync_ns: u64,
    /// The slowest fdatasync since the last call of [`Wal::stats`], in nanoseconds.
    pub sync_ns_max: u64,
    /// Bytes written.
    pub bytes: u64,
    /// Bytes of all log files, including the spare files that are kept for reuse.
    pub files_bytes: u64,
}
