//! Reads the log of a stopped node without writing to it. A torn write at the end is ignored and left in place.

use std::path::Path;

use super::index::Index;
use super::recovery::scan;
use super::replacement::current_files;
use super::{Recovered, StoredFrame, WalError, reader};
use crate::disk::Disk;
use crate::types::LogIndex;

/// A log whose files passed the checks of [`Wal::open`](super::Wal::open).
#[derive(Debug)]
pub(crate) struct ReadOnlyWal {
    index: Index,
    /// What opening the log would find.
    pub recovered: Recovered,
}

impl ReadOnlyWal {
    /// Reads every frame of the log in `dir`. Returns None if there is no log file.
    ///
    /// # Errors
    /// If a file is unreadable, damaged, missing between others, or belongs to another cluster.
    pub fn open(disk: &dyn Disk, dir: &Path, cluster_id: [u8; 16]) -> Result<Option<Self>, WalError> {
        let files = current_files(disk, dir, cluster_id)?;
        if files.is_empty() {
            return Ok(None);
        }
        let scanned = scan(disk, dir, cluster_id, files)?;
        Ok(Some(Self { recovered: scanned.recovered(), index: scanned.index }))
    }

    /// Reads at least one entry from `from` on, and about `bytes_max` at most. `to` is exclusive and above `from`.
    ///
    /// # Errors
    /// If the entry is missing or damaged.
    pub fn read(&self, from: LogIndex, to: LogIndex, bytes_max: usize) -> Result<Vec<StoredFrame>, WalError> {
        let place = self.index.locate(from).ok_or(WalError::Missing(from))?;
        let mut frames = Vec::new();
        reader::read_run(&place, from, to, bytes_max, &mut 0, &mut frames)?;
        Ok(frames)
    }
}
