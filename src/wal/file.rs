//! One open log file: its handle, sequence number and salt, and how far it is zero-filled.
//!
//! A file gets its final name only after its header is durable. A bad header is therefore always damage, never an
//! interrupted creation.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use super::format::{FileHeader, file_name};
use crate::disk::{BLOCK_BYTES, Disk, File};

#[derive(Debug)]
pub(super) struct LogFile {
    pub path: PathBuf,
    pub file: Arc<dyn File>,
    pub sequence: u64,
    pub salt: u64,
    /// The bytes below this position are zero-filled, written, or left from the file's previous use. It changes only
    /// under `filling`. The writer reads it without the lock.
    filled_to: AtomicU64,
    /// Held while zeros are written and while the writer moves past `filled_to`, so that zeros never overwrite a frame.
    filling: Mutex<()>,
    /// Set by the writer when it requests zero-filling. Cleared by the background thread when it is done.
    pub fill_requested: AtomicBool,
}

impl LogFile {
    pub fn new(path: PathBuf, file: Arc<dyn File>, header: &FileHeader, filled_to: u64) -> Self {
        Self {
            path,
            file,
            sequence: header.sequence,
            salt: header.salt,
            filled_to: AtomicU64::new(filled_to),
            filling: Mutex::new(()),
            fill_requested: AtomicBool::new(false),
        }
    }

    /// Creates a file with this header, makes its content and name durable, and returns it with the header's CRC.
    ///
    /// Reuses `spare` if there is one. The salt is new, so the spare's old frames fail their CRC check.
    ///
    /// # Errors
    /// If the disk reports an error. The file must then not be used.
    pub fn create(disk: &dyn Disk, dir: &Path, header: &FileHeader, spare: Option<PathBuf>) -> io::Result<(Self, u32)> {
        let path = dir.join(file_name(header.sequence));
        let unnamed = path.with_extension("wal.tmp");
        let again = match spare {
            Some(spare) => disk.rename(&spare, &unnamed).is_ok(),
            None => false,
        };
        let file = disk.open(&unnamed, true)?;
        if !again {
            file.set_len(0)?;
        }
        let (bytes, crc) = header.encode();
        file.write_all_at(&[&bytes], 0)?;
        // The errors lose their kind: the caller repeats this after StorageFull, and a failed sync is final.
        let unsynced = |error| io::Error::other(format!("cannot sync {}: {error}", path.display()));
        file.sync_data().map_err(unsynced)?;
        disk.rename(&unnamed, &path)?;
        disk.sync_dir(dir).map_err(unsynced)?;
        let filled_to = file.len()?;
        Ok((Self::new(path, file, header, filled_to), crc))
    }

    pub fn filled_to(&self) -> u64 {
        self.filled_to.load(Ordering::Acquire)
    }

    /// Reserves the bytes below `end` for frames. No zeros are written there after this returns.
    pub fn claim(&self, end: u64) {
        if end > self.filled_to() {
            let _held = self.filling.lock();
            self.filled_to.fetch_max(end, Ordering::AcqRel);
        }
    }

    /// Writes the next whole blocks of zeros below `target`, through `file`, which is a second handle of this file.
    /// Returns false if nothing was left to write.
    ///
    /// # Errors
    /// If the disk is full or reports another error.
    pub fn fill(&self, file: &dyn File, zeros: &[u8], target: u64) -> io::Result<bool> {
        let _held = self.filling.lock();
        let (from, target) = (self.filled_to().next_multiple_of(BLOCK_BYTES), target - target % BLOCK_BYTES);
        let count = usize::try_from(target.saturating_sub(from)).unwrap_or(usize::MAX).min(zeros.len());
        if count == 0 {
            return Ok(false);
        }
        file.write_through_at(&[&zeros[..count]], from)?;
        self.filled_to.store(from + count as u64, Ordering::Release);
        Ok(true)
    }
}
