//! The file system interface.
//!
//! `wal` and `segments` access files only through [`Disk`]. Tests can therefore tear, lose and fail writes (`faulty`),
//! and the simulation runs without a file system.
//!
//! Begin reading at the traits `Disk` and `File`. `real.rs` implements them on the real file system.

use std::fmt::Debug;
use std::io;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use rustix::net::SendFlags;

mod direct;
mod directory;
#[cfg(any(test, feature = "simulation"))]
pub mod faulty;
mod priority;
pub mod real;
#[cfg(target_os = "linux")]
mod removal;
mod watched;

pub(crate) use directory::create_synced;
#[cfg(any(test, feature = "simulation"))]
pub use faulty::FaultyDisk;
pub use priority::run_first;
pub(crate) use priority::runs_first;
pub use real::{DirLock, RealDisk, lock_dir, raise_open_files};
pub(crate) use watched::OpenCalls;

/// Alignment of a direct write's position and length. It is the largest logical block size of common drives.
pub const BLOCK_BYTES: u64 = 4 << 10;

/// Bytes that are copied and sent per call where sendfile is not available.
const SEND_BYTES: usize = 64 << 10;

/// The file system operations that the broker needs. Paths are absolute.
pub trait Disk: Send + Sync + Debug {
    /// Opens a file for reading and writing. Creates a missing file if `create` is set.
    ///
    /// # Errors
    /// If the operating system reports an error.
    fn open(&self, path: &Path, create: bool) -> io::Result<Arc<dyn File>>;
    /// Creates a directory and its parents.
    ///
    /// # Errors
    /// If the operating system reports an error.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Renames atomically, replacing the target. The rename is durable only after [`Disk::sync_dir`].
    ///
    /// # Errors
    /// If the operating system reports an error.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Gives a file a second name, which is durable only after [`Disk::sync_dir`].
    ///
    /// # Errors
    /// If the operating system reports an error, or the disk has no hard links.
    fn hard_link(&self, _from: &Path, _to: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Removes a file.
    ///
    /// # Errors
    /// If the operating system reports an error.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory and its contents.
    ///
    /// # Errors
    /// If the operating system reports an error.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Returns the sorted names, not the full paths, of a directory's entries.
    ///
    /// # Errors
    /// If the operating system reports an error.
    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>>;
    /// Makes a directory's entries durable.
    ///
    /// # Errors
    /// If the operating system reports an error. A failed sync must not be retried.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Returns the free bytes that this process may use.
    ///
    /// # Errors
    /// If the operating system reports an error.
    fn free_bytes(&self, path: &Path) -> io::Result<u64>;
    /// Returns the size of the volume in bytes.
    ///
    /// # Errors
    /// If the operating system reports an error, or the disk has no size.
    fn total_bytes(&self, _path: &Path) -> io::Result<u64> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// An open file. Every write names its position. Nothing is durable before [`File::sync_data`].
pub trait File: Send + Sync + Debug {
    /// Reads up to `buf.len()` bytes at `position`. Reads fewer only at the end of the file.
    ///
    /// # Errors
    /// If the operating system reports an error.
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize>;
    /// Writes all slices consecutively at `position`, with one pwritev where possible.
    ///
    /// # Errors
    /// If the operating system reports an error.
    fn write_all_at(&self, slices: &[&[u8]], position: u64) -> io::Result<()>;
    /// Writes like [`File::write_all_at`], but bypasses the page cache where possible. Meant for whole blocks
    /// ([`BLOCK_BYTES`]) that will not be read soon. No other write to the same range may be in progress.
    ///
    /// # Errors
    /// If the operating system reports an error.
    fn write_through_at(&self, slices: &[&[u8]], position: u64) -> io::Result<()> {
        self.write_all_at(slices, position)
    }
    /// Calls fdatasync. After an error the caller must stop, and must not retry.
    ///
    /// # Errors
    /// If the operating system reports an error.
    fn sync_data(&self) -> io::Result<()>;
    /// Starts writing this range to the disk, so that a later [`File::sync_data`] has little left to do. One sync of
    /// hundreds of MiB would delay every other sync on the disk.
    ///
    /// It does not wait and makes nothing durable. The next sync reports any error.
    fn begin_write_back(&self, position: u64, len: u64) {
        let _ = (position, len);
    }
    /// Waits until the drive has all written data, so that closing the file cannot hide an error. It is cheaper than
    /// [`File::sync_data`], which must still follow.
    ///
    /// # Errors
    /// If the operating system reports an error. The caller must stop, and must not retry.
    fn write_back(&self) -> io::Result<()> {
        self.sync_data()
    }
    /// Sends up to `len` bytes at `position` to a non-blocking socket. Returns the bytes sent, 0 at the end of the
    /// file.
    ///
    /// # Errors
    /// `WouldBlock` if the socket's buffer is full, or any other error of the operating system.
    fn send(&self, socket: BorrowedFd<'_>, position: u64, len: usize) -> io::Result<usize> {
        send_copied(self, socket, position, len)
    }
    /// Reads this range into the page cache, so that [`File::send`] need not wait for the disk. Errors are left for
    /// `send` to report.
    fn fetch_ahead(&self, position: u64, len: u64) {
        let _ = (position, len);
    }
    /// Truncates the file to `len`, or extends it with zeros.
    ///
    /// # Errors
    /// If the operating system reports an error.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Returns the length in bytes.
    ///
    /// # Errors
    /// If the operating system reports an error.
    fn len(&self) -> io::Result<u64>;
    /// Returns the number of the file's names. A disk that implements [`Disk::hard_link`] must implement this too.
    ///
    /// # Errors
    /// If the operating system reports an error.
    fn links(&self) -> io::Result<u64> {
        Ok(1)
    }
    /// Returns the wall-clock time of the last write.
    ///
    /// # Errors
    /// If the operating system reports an error, or the disk does not record the time.
    fn modified(&self) -> io::Result<SystemTime> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// Implements [`File::send`] by copying through a buffer.
fn send_copied<F: File + ?Sized>(file: &F, socket: BorrowedFd<'_>, position: u64, len: usize) -> io::Result<usize> {
    let mut buf = vec![0; len.min(SEND_BYTES)];
    let read = file.read_at(&mut buf, position)?;
    // A closed socket must give EPIPE, not SIGPIPE. On Apple's systems that relies on Rust ignoring the signal.
    #[cfg(target_vendor = "apple")]
    let flags = SendFlags::empty();
    #[cfg(not(target_vendor = "apple"))]
    let flags = SendFlags::NOSIGNAL;
    Ok(rustix::net::send(socket, &buf[..read], flags)?)
}
