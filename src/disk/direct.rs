//! Direct writes (O_DIRECT), which bypass the page cache, for data that will not be read soon.
//!
//! Caching such data costs page allocation, write-back and reclaim, all while a client waits for its acknowledgement.
//!
//! O_DIRECT needs an aligned buffer, position and length. This module provides the buffer, and the caller aligns the
//! position and length. The kernel drops the cached pages that a direct write covers, so cached reads stay correct
//! unless a block is written both ways at once. That does not happen: each file has one writer, and the zeros that are
//! written ahead of the Raft log share no block with its frames.
//!
//! A direct write still needs fdatasync, which flushes the file's length and the drive's cache.

use std::cell::RefCell;
use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use memmap2::MmapMut;

use super::BLOCK_BYTES;

/// Size of the aligned buffer that each writing thread has. It is one huge page on x86-64, and on Arm with 4 KiB pages.
const BUFFER_BYTES: usize = 2 << 20;

thread_local! {
    static BUFFER: RefCell<Option<Aligned>> = RefCell::new(Aligned::new());
}

/// A second handle of a file, opened with O_DIRECT at the first direct write.
#[derive(Debug, Default)]
pub(super) struct Direct {
    /// Holds None if the file system does not support direct writes.
    handle: OnceLock<Option<fs::File>>,
    /// The file was opened with O_DIRECT, but a write was rejected. Drives with blocks above [`BLOCK_BYTES`] and some
    /// network file systems do that.
    refused: AtomicBool,
}

impl Direct {
    /// Writes `slices` at `position`, bypassing the page cache. Returns false if they are not whole blocks or the file
    /// system does not support it. The caller must then write all of them itself.
    ///
    /// # Errors
    /// If the operating system reports an error.
    pub(super) fn write(&self, file: &fs::File, slices: &[&[u8]], position: u64) -> io::Result<bool> {
        let len: usize = slices.iter().map(|slice| slice.len()).sum();
        let whole = position.is_multiple_of(BLOCK_BYTES) && (len as u64).is_multiple_of(BLOCK_BYTES);
        if !whole || self.refused.load(Ordering::Relaxed) {
            return Ok(false);
        }
        let Some(direct) = self.handle.get_or_init(|| reopen(file)) else {
            return Ok(false);
        };
        let taken = write_whole(slices, len, |piece, at| direct.write_all_at(piece, position + at as u64))?;
        self.refused.fetch_or(!taken, Ordering::Relaxed);
        Ok(taken)
    }
}

/// Passes the `len` bytes of `slices` to `write` in aligned pieces, each with its position within `len`. Returns false
/// if a piece is rejected. A drive with larger blocks accepts only pieces that happen to be aligned to them.
fn write_whole(
    slices: &[&[u8]],
    len: usize,
    mut write: impl FnMut(&[u8], usize) -> io::Result<()>,
) -> io::Result<bool> {
    let mut source = Source { slices, skip: 0 };
    BUFFER.with_borrow_mut(|buffer| {
        let Some(buffer) = buffer else { return Ok(false) };
        for at in (0..len).step_by(BUFFER_BYTES) {
            let piece = &mut buffer.bytes()[..BUFFER_BYTES.min(len - at)];
            source.fill(piece);
            match write(piece, at) {
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => return Ok(false),
                written => written?,
            }
        }
        Ok(true)
    })
}

/// Opens the file again with O_DIRECT. Returns None if /proc is missing or the file system has no direct writes, as
/// with some in-memory file systems.
#[cfg(target_os = "linux")]
fn reopen(file: &fs::File) -> Option<fs::File> {
    use std::os::fd::AsRawFd;

    use rustix::fs::{Mode, OFlags};

    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    rustix::fs::open(path, OFlags::WRONLY | OFlags::DIRECT | OFlags::CLOEXEC, Mode::empty()).ok().map(fs::File::from)
}

/// Returns None: other systems write through the page cache.
#[cfg(not(target_os = "linux"))]
fn reopen(_: &fs::File) -> Option<fs::File> {
    None
}

/// Reads several slices as one stream of bytes.
struct Source<'a> {
    slices: &'a [&'a [u8]],
    /// Bytes of the first slice that are already consumed.
    skip: usize,
}

impl Source<'_> {
    fn fill(&mut self, mut out: &mut [u8]) {
        while !out.is_empty() {
            let taken = out.len().min(self.slices[0].len() - self.skip);
            let (now, rest) = out.split_at_mut(taken);
            now.copy_from_slice(&self.slices[0][self.skip..self.skip + taken]);
            self.take(taken);
            out = rest;
        }
    }

    fn take(&mut self, count: usize) {
        self.skip += count;
        if self.skip == self.slices[0].len() {
            self.slices = &self.slices[1..];
            self.skip = 0;
        }
    }
}

/// A buffer that is one huge page if the system provides one.
///
/// The drive then gets a write as one contiguous range of memory instead of one range per 4 KiB. A request holds at
/// most a few hundred ranges, and a virtual drive handles each of them separately.
struct Aligned(MmapMut);

impl Aligned {
    /// Maps the buffer. Returns None if there is no memory for it.
    fn new() -> Option<Self> {
        // A mapping of twice the size always contains an aligned part. The rest is never touched and uses no memory.
        let memory = MmapMut::map_anon(2 * BUFFER_BYTES).ok()?;
        // Small pages work too, but are slower.
        #[cfg(target_os = "linux")]
        let _ = memory.advise(memmap2::Advice::HugePage);
        Some(Self(memory))
    }

    fn bytes(&mut self) -> &mut [u8] {
        let skip = self.0.as_ptr().align_offset(BUFFER_BYTES);
        &mut self.0[skip..skip + BUFFER_BYTES]
    }
}

#[cfg(test)]
mod tests {
    use std::fs::OpenOptions;
    use std::path::Path;

    use super::super::{Disk, RealDisk};
    use super::*;

    /// Returns test data in slices of the given sizes.
    fn pieces(sizes: &[usize]) -> Vec<Vec<u8>> {
        sizes.iter().enumerate().map(|(n, size)| (0..*size).map(|i| (i * 7 + n) as u8 | 1).collect()).collect()
    }

    #[test]
    fn direct_writes_read_back_like_buffered_writes() {
        let dir = tempfile::tempdir().unwrap();
        let disk = RealDisk::default();
        let file = disk.open(&dir.path().join("f"), true).unwrap();
        // Leave dirty pages in the range of the direct write.
        file.write_all_at(&[&vec![0; 3 << 20]], 0).unwrap();
        let mut expected = vec![0; 3 << 20];
        let mut position = 4096;
        for sizes in
            [&[5, 0, 700_001, 410][..], &[4095], &[0, 1], &[8192], &[1_500_000, 3, 900_253], &[4095, 4097], &[1 << 20]]
        {
            let pieces = pieces(sizes);
            let slices: Vec<&[u8]> = pieces.iter().map(Vec::as_slice).collect();
            file.write_through_at(&slices, position as u64).unwrap();
            let bytes = pieces.concat();
            expected.resize(expected.len().max(position + bytes.len()), 0);
            expected[position..position + bytes.len()].copy_from_slice(&bytes);
            position += bytes.len();
            let mut read = vec![0xff; expected.len() + 1];
            assert_eq!(file.read_at(&mut read, 0).unwrap(), expected.len());
            assert!(read[..expected.len()] == expected[..], "differs after a write up to {position}");
        }
        file.sync_data().unwrap();
        assert!(fs::read(dir.path().join("f")).unwrap() == expected);
    }

    #[test]
    fn only_block_aligned_writes_use_direct_io_where_it_is_supported() {
        let dir = tempfile::tempdir().unwrap();
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(dir.path().join("f")).unwrap();
        assert_eq!(Direct::default().write(&file, &[&[1; 8_192]], 4096).unwrap(), reopen(&file).is_some());
        assert!(!Direct::default().write(&file, &[&[1; 8_192]], 100).unwrap());
        assert!(!Direct::default().write(&file, &[&[1; 8_000]], 4096).unwrap());
    }

    #[test]
    fn a_partly_refused_direct_write_falls_back_to_a_buffered_write() {
        let bytes = pieces(&[3 << 20]).concat();
        let mut taken = Vec::new();
        let written = write_whole(&[&bytes], (2 << 20) + 4096, |piece, at| {
            // As a drive with blocks of 8 KiB does.
            if piece.len() % 8192 != 0 {
                return Err(io::ErrorKind::InvalidInput.into());
            }
            assert_eq!(at, taken.len());
            taken.extend_from_slice(piece);
            Ok(())
        });
        assert!(!written.unwrap());
        assert!(taken == bytes[..2 << 20]);
    }

    #[test]
    fn writes_fall_back_to_the_page_cache_without_direct_io_support() {
        let file = RealDisk::default().open(Path::new("/dev/null"), false).unwrap();
        file.write_through_at(&[&[1; 102_400]], 0).unwrap();
    }
}
