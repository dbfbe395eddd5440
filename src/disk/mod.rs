//! The seam to the disk: everything `wal` and `segments` do to files goes through [`Disk`], so tests can tear, lose
//! and fail writes (`faulty`), and the simulation can run without a file system.

use std::fmt::Debug;
use std::io;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use rustix::net::SendFlags;

mod direct;
mod directory;
pub mod faulty;
mod priority;
pub mod real;

pub(crate) use directory::create_synced;
pub use faulty::FaultyDisk;
pub use priority::run_first;
pub use real::{DirLock, RealDisk, lock_dir, raise_open_files};

/// What position and length of a write past the page cache are multiples of: the largest logical block size of drives in use.
pub const BLOCK_BYTES: u64 = 4 << 10;

/// Bytes that are sent at once where there is no sendfile.
const SEND_BYTES: usize = 64 << 10;

/// A file system, as far as the broker needs one. Paths are absolute.
pub trait Disk: Send + Sync + Debug {
    /// Opens a file for reading and writing; creates it (empty) if `create`.
    ///
    /// # Errors
    /// As the operating system says.
    fn open(&self, path: &Path, create: bool) -> io::Result<Arc<dyn File>>;
    /// Makes a directory and its parents.
    ///
    /// # Errors
    /// As the operating system says.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Renames atomically, replacing what is there. Durable only after [`Disk::sync_dir`].
    ///
    /// # Errors
    /// As the operating system says.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    ///
    /// # Errors
    /// As the operating system says.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory with all that is in it.
    ///
    /// # Errors
    /// As the operating system says.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Names in a directory (not whole paths), sorted.
    ///
    /// # Errors
    /// As the operating system says.
    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>>;
    /// Makes names in a directory durable.
    ///
    /// # Errors
    /// As the operating system says; never retried.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Bytes that are free for us.
    ///
    /// # Errors
    /// As the operating system says.
    fn free_bytes(&self, path: &Path) -> io::Result<u64>;
    /// Bytes of the whole volume.
    ///
    /// # Errors
    /// As the operating system says, or if it is no disk with a size.
    fn total_bytes(&self, _path: &Path) -> io::Result<u64> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// An open file. Writes are at positions; nothing is durable before [`File::sync_data`].
pub trait File: Send + Sync + Debug {
    /// Reads up to `buf.len()` bytes at `position`; fewer only at the end of the file.
    ///
    /// # Errors
    /// As the operating system says.
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize>;
    /// Writes all slices one after another at `position` (one pwritev where possible).
    ///
    /// # Errors
    /// As the operating system says.
    fn write_all_at(&self, slices: &[&[u8]], position: u64) -> io::Result<()>;
    /// As [`File::write_all_at`], past the page cache where that is possible: for whole blocks ([`BLOCK_BYTES`]) that nobody reads soon.
    /// No other write may be under way where this one goes.
    ///
    /// # Errors
    /// As the operating system says.
    fn write_through_at(&self, slices: &[&[u8]], position: u64) -> io::Result<()> {
        self.write_all_at(slices, position)
    }
    /// fdatasync. An error is final: the caller must stop, never retry.
    ///
    /// # Errors
    /// As the operating system says.
    fn sync_data(&self) -> io::Result<()>;
    /// Has the system begin to write this range to the disk, so that [`File::sync_data`] finds little left: one sync of
    /// hundreds of MiB makes every other sync on that disk wait. Neither waits nor makes anything durable; what fails, the
    /// sync tells.
    fn begin_write_back(&self, position: u64, len: u64) {
        let _ = (position, len);
    }
    /// Sends up to `len` bytes at `position` to a socket that does not block: how many, 0 at the end of the file.
    ///
    /// # Errors
    /// WouldBlock if the socket takes none now; else as the operating system says.
    fn send(&self, socket: BorrowedFd<'_>, position: u64, len: usize) -> io::Result<usize> {
        send_copied(self, socket, position, len)
    }
    /// Has the system fetch this range from the disk, so that [`File::send`] need not wait for it. What fails, the sender
    /// is told.
    fn fetch_ahead(&self, position: u64, len: u64) {
        let _ = (position, len);
    }
    /// Cuts or grows (with zeros) to `len`.
    ///
    /// # Errors
    /// As the operating system says.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Length in bytes.
    ///
    /// # Errors
    /// As the operating system says.
    fn len(&self) -> io::Result<u64>;
    /// When it was last written to, by the wall clock of then.
    ///
    /// # Errors
    /// As the operating system says, or if the disk does not note it.
    fn modified(&self) -> io::Result<SystemTime> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Whether it is empty.
    ///
    /// # Errors
    /// As the operating system says.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
}

/// [`File::send`] through memory.
fn send_copied<F: File + ?Sized>(file: &F, socket: BorrowedFd<'_>, position: u64, len: usize) -> io::Result<usize> {
    let mut buf = vec![0; len.min(SEND_BYTES)];
    let read = file.read_at(&mut buf, position)?;
    // A closed socket must give EPIPE, not SIGPIPE. On Apple's systems that relies on Rust programs ignoring the signal.
    #[cfg(target_vendor = "apple")]
    let flags = SendFlags::empty();
    #[cfg(not(target_vendor = "apple"))]
    let flags = SendFlags::NOSIGNAL;
    Ok(rustix::net::send(socket, &buf[..read], flags)?)
}
