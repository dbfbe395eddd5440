//! Frames go to the file as whole blocks: what the last block holds already is written again in front of them, and zeros fill
//! the new last one.
//!
//! The kernel would write the same blocks, but to change part of one that it has not cached it reads it first. In a file that is
//! written again (`spares`) that is a read from the disk in front of nearly every sync. Whole blocks also go past the page cache.

use std::io;

use super::file::LogFile;
use crate::disk::BLOCK_BYTES;

static ZEROS: [u8; BLOCK_BYTES as usize] = [0; BLOCK_BYTES as usize];

/// The frames' bytes in the block in which they end; none where they end with a block, as a file's header does.
#[derive(Debug, Default)]
pub(super) struct LastBlock(Vec<u8>);

impl LastBlock {
    /// Of a file whose frames end at `end`.
    ///
    /// # Errors
    /// As the disk says, or if the file is shorter.
    pub fn read(log: &LogFile, end: u64) -> io::Result<Self> {
        let mut bytes = vec![0; (end % BLOCK_BYTES) as usize];
        if log.file.read_at(&mut bytes, end - end % BLOCK_BYTES)? < bytes.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(Self(bytes))
    }

    /// Writes `frames` at `position`, where those before them end. No zeros go beyond `file_bytes_max`.
    ///
    /// # Errors
    /// As the disk says.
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
