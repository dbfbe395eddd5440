//! Writes frames as whole disk blocks. The earlier bytes of the first block are written again, and the last block is
//! padded with zeros.
//!
//! The kernel would write the same blocks, but it first reads a partly changed block that is not cached. In a reused
//! file (`spares`) that would add a disk read to nearly every sync. Whole blocks can also bypass the page cache.

use std::io;

use super::file::LogFile;
use crate::disk::BLOCK_BYTES;

static ZEROS: [u8; BLOCK_BYTES as usize] = [0; BLOCK_BYTES as usize];

/// The bytes of the last, partly filled block. Empty if the data ends at a block boundary, as the file header does.
#[derive(Debug, Default)]
pub(super) struct LastBlock(Vec<u8>);

impl LastBlock {
    /// Reads the last block of a file whose frames end at `end`.
    ///
    /// # Errors
    /// If the disk reports an error, or the file is shorter than `end`.
    pub fn read(log: &LogFile, end: u64) -> io::Result<Self> {
        let mut bytes = vec![0; (end % BLOCK_BYTES) as usize];
        if log.file.read_at(&mut bytes, end - end % BLOCK_BYTES)? < bytes.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(Self(bytes))
    }

    /// Writes `frames` at `position`, the end of the previous frames. The padding never extends beyond
    /// `file_bytes_max`.
    ///
    /// # Errors
    /// If the disk reports an error.
    pub fn append(&mut self, log: &LogFile, frames: &[&[u8]], position: u64, file_bytes_max: u64) -> io::Result<()> {
        assert_eq!(position % BLOCK_BYTES, self.0.len() as u64, "frames follow each other");
        let end = position + frames.iter().map(|slice| slice.len() as u64).sum::<u64>();
        let filled_to = end.next_multiple_of(BLOCK_BYTES).min(file_bytes_max).max(end);
        let slices = [&[&self.0[..]], frames, &[&ZEROS[..(filled_to - end) as usize]]].concat();
        log.claim(filled_to);
        log.file.write_through_at(&slices, position - position % BLOCK_BYTES)?;
        let last_begins = end - end % BLOCK_BYTES;
        if last_begins > position {
            self.0.clear();
        }
        let mut skip = last_begins.saturating_sub(position) as usize;
        for slice in frames {
            self.0.extend_from_slice(&slice[skip.min(slice.len())..]);
            skip = skip.saturating_sub(slice.len());
        }
        Ok(())
    }
}
