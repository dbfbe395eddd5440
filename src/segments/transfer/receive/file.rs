//! Writes one file of a checkpoint that is being received.

use std::sync::Arc;

use super::Plan;
use crate::config::limits::TRANSFER_UNSYNCED_BYTES_MAX;
use crate::disk::File;
use crate::segments::SegmentError;
use crate::segments::error::io_error;
use crate::segments::format::offset_index::read_exact;
use crate::segments::shared::Shared;
use crate::types::checksum::crc32c;

impl Plan {
    pub(super) fn open(&mut self, shared: &Shared) -> Result<Arc<dyn File>, SegmentError> {
        if let Some(file) = &self.file {
            return Ok(file.clone());
        }
        let file = match self.is_shared {
            // This node's own file may have holes.
            true => shared.files.linked.open((self.of, self.segment.name()), &self.path, false),
            false => shared.files.disk().open(&self.path, true),
        };
        let file = file.map_err(io_error(&self.path))?;
        self.file = Some(file.clone());
        Ok(file)
    }

    /// Writes a piece, and syncs the file when its unsynced bytes reach the limit.
    pub(super) fn write(
        &mut self,
        shared: &Shared,
        file: &Arc<dyn File>,
        bytes: &[u8],
        at: u64,
    ) -> Result<(), SegmentError> {
        file.write_all_at(&[bytes], at).map_err(io_error(&self.path))?;
        file.begin_write_back(at, bytes.len() as u64);
        self.unsynced += bytes.len() as u64;
        if self.unsynced >= TRANSFER_UNSYNCED_BYTES_MAX { self.sync(shared, file) } else { Ok(()) }
    }

    /// Syncs the file, and removes it if that fails. Its pages would stay readable without being on the disk, and the
    /// next attempt would accept them.
    fn sync(&mut self, shared: &Shared, file: &Arc<dyn File>) -> Result<(), SegmentError> {
        self.unsynced = 0;
        file.sync_data().map_err(|error| {
            if self.is_shared {
                // The sync may have lost bytes of this node's own segment.
                shared.queue.fail(format!("{}: {error}", self.path.display()));
            }
            if let Err(error) = shared.files.disk().remove_file(&self.path) {
                tracing::error!(path = %self.path.display(), %error, "cannot remove a file after its sync failed");
            }
            io_error(&self.path)(error)
        })
    }

    /// Truncates, checks, syncs and closes a complete file. Returns false if an index does not match its CRC.
    pub(super) fn complete(&mut self, shared: &Shared, file: &Arc<dyn File>) -> Result<bool, SegmentError> {
        let path = self.path.clone();
        let error = io_error(&path);
        // The segment writer may have continued a shared file from the log.
        if !self.is_shared && file.len().map_err(&error)? > self.len {
            file.set_len(self.len).map_err(&error)?;
        }
        if let Some(derived) = self.derived {
            let mut content = vec![0; usize::try_from(self.len).expect("an index is smaller than its segment")];
            read_exact(&**file, &mut content, 0).map_err(&error)?;
            if crc32c(&content) != derived.crc {
                return Ok(false);
            }
        }
        self.sync(shared, file)?;
        self.file = None;
        Ok(true)
    }
}
