//! [`Disk`] on the operating system's file system, using pread, pwritev, fdatasync, and fsync for directories.
//!
//! With `bypass_fsync` every sync returns at once, so data may exist only in the page cache. On macOS, std's
//! `sync_data` and `sync_all` use `F_FULLFSYNC`, which flushes the drive's cache. Plain fsync there does not.
//!
//! [`lock_dir`] keeps a second process out of a data directory.

use std::fs::{self, OpenOptions, TryLockError};
#[cfg(not(target_os = "linux"))]
use std::fs::{remove_dir_all, remove_file};
use std::io::{self, IoSlice};
#[cfg(target_os = "linux")]
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use rustix::fs::statvfs;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::direct::Direct;
#[cfg(target_os = "linux")]
use super::removal::{is_on_known_file_system, remove_dir_all, remove_file};
use super::{Disk, File};

/// The most slices one pwritev takes (Linux UIO_MAXIOV, POSIX IOV_MAX).
const SLICES_PER_WRITE_MAX: usize = 1024;

/// Bytes per readahead call. The kernel silently shortens a longer range to the drive's maximum request size, and
/// sendfile would then block on the rest.
#[cfg(target_os = "linux")]
const READAHEAD_BYTES: usize = 128 << 10;

/// The highest open-file limit to request on macOS (`OPEN_MAX`). macOS reports no hard limit, but does not grant an
/// unlimited soft one.
const APPLE_OPEN_FILES_MAX: u64 = 10_240;

/// The operating system's file system.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk {
    /// Skips all syncs (`--unsafe-bypass-fsync`), so writes are acknowledged from the page cache.
    pub bypass_fsync: bool,
    /// Opens files read-only, so that a read-only medium can be used.
    pub read_only: bool,
}

#[derive(Debug)]
struct RealFile {
    file: fs::File,
    bypass_fsync: bool,
    direct: Direct,
}

impl Disk for RealDisk {
    fn open(&self, path: &Path, create: bool) -> io::Result<Arc<dyn File>> {
        let writes = !self.read_only;
        let file = OpenOptions::new().read(true).write(writes).create(create && writes).truncate(false).open(path)?;
        Ok(Arc::new(RealFile { file, bypass_fsync: self.bypass_fsync, direct: Direct::default() }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::hard_link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        remove_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        let mut names =
            fs::read_dir(path)?.map(|entry| Ok(PathBuf::from(entry?.file_name()))).collect::<io::Result<Vec<_>>>()?;
        names.sort();
        Ok(names)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        if self.bypass_fsync {
            return Ok(());
        }
        fs::File::open(path)?.sync_all()
    }

    fn free_bytes(&self, path: &Path) -> io::Result<u64> {
        let volume = statvfs(path)?;
        // f_bfree would include the blocks that are reserved for root.
        Ok(volume.f_bavail * volume.f_frsize)
    }

    fn total_bytes(&self, path: &Path) -> io::Result<u64> {
        let volume = statvfs(path)?;
        // As in df, reserved blocks count as neither used nor free.
        Ok((volume.f_blocks.saturating_sub(volume.f_bfree) + volume.f_bavail) * volume.f_frsize)
    }
}

impl File for RealFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let mut done = 0;
        while done < buf.len() {
            match self.file.read_at(&mut buf[done..], position + done as u64) {
                Ok(0) => break,
                Ok(n) => done += n,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(done)
    }

    fn write_all_at(&self, slices: &[&[u8]], mut position: u64) -> io::Result<()> {
        let mut remaining = slices;
        // Bytes of `remaining[0]` that are already written.
        let mut skip = 0;
        let mut vector: Vec<IoSlice<'_>> = Vec::with_capacity(slices.len().min(SLICES_PER_WRITE_MAX));
        loop {
            while remaining.first().is_some_and(|slice| slice.len() == skip) {
                remaining = &remaining[1..];
                skip = 0;
            }
            let Some(first) = remaining.first() else {
                return Ok(());
            };
            vector.clear();
            vector.push(IoSlice::new(&first[skip..]));
            vector.extend(remaining[1..].iter().take(SLICES_PER_WRITE_MAX - 1).map(|slice| IoSlice::new(slice)));
            let mut written = write_vectored_at(&self.file, &vector, position)?;
            position += written as u64;
            while written > 0 {
                let left = remaining[0].len() - skip;
                if written < left {
                    skip += written;
                    break;
                }
                written -= left;
                remaining = &remaining[1..];
                skip = 0;
            }
        }
    }

    fn write_through_at(&self, slices: &[&[u8]], position: u64) -> io::Result<()> {
        let written = !self.bypass_fsync && self.direct.write(&self.file, slices, position)?;
        if written { Ok(()) } else { self.write_all_at(slices, position) }
    }

    fn sync_data(&self) -> io::Result<()> {
        if self.bypass_fsync { Ok(()) } else { self.file.sync_data() }
    }

    #[cfg(target_os = "linux")]
    fn begin_write_back(&self, position: u64, len: u64) {
        if self.bypass_fsync {
            return;
        }
        if let (Ok(position), Ok(len)) = (libc::off64_t::try_from(position), libc::off64_t::try_from(len)) {
            // SAFETY: the descriptor is open for as long as `self` lives, and no memory is passed. With only this flag
            // the call does not wait, and does not consume an error that the next fdatasync must report.
            unsafe { libc::sync_file_range(self.file.as_raw_fd(), position, len, libc::SYNC_FILE_RANGE_WRITE) };
        }
    }

    #[cfg(target_os = "linux")]
    fn write_back(&self) -> io::Result<()> {
        // On some file systems, such as overlayfs and ZFS, the call may return without writing.
        if self.bypass_fsync || !is_on_known_file_system(&self.file) {
            return self.sync_data();
        }
        let flags = libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER;
        // SAFETY: the descriptor is open for as long as `self` lives, and no memory is passed.
        match unsafe { libc::sync_file_range(self.file.as_raw_fd(), 0, 0, flags) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    }

    #[cfg(target_os = "linux")]
    fn send(&self, socket: BorrowedFd<'_>, position: u64, len: usize) -> io::Result<usize> {
        use rustix::io::Errno;

        match rustix::fs::sendfile(socket, &self.file, Some(&mut { position }), len) {
            // Some file systems do not support sendfile.
            Err(Errno::INVAL | Errno::NOSYS) => super::send_copied(self, socket, position, len),
            sent => Ok(sent?),
        }
    }

    #[cfg(target_os = "linux")]
    fn fetch_ahead(&self, position: u64, len: u64) {
        let (last, nowait) = (position + len.saturating_sub(1), rustix::io::ReadWriteFlags::NOWAIT);
        let is_cached = |at| rustix::io::preadv2(&self.file, &mut [io::IoSliceMut::new(&mut [0])], at, nowait).is_ok();
        // fadvise looks up every page, so probe first. A probe starts a read, which a fast disk may finish in time.
        if [last, position + len / 2, position].into_iter().all(is_cached) {
            return;
        }
        for from in (position..position + len).step_by(READAHEAD_BYTES) {
            let len = std::num::NonZeroU64::new(READAHEAD_BYTES as u64);
            let _ = rustix::fs::fadvise(&self.file, from, len, rustix::fs::Advice::WillNeed);
        }
        // fadvise only starts the reads. They finish roughly in order, so wait for the last byte.
        let _ = self.file.read_at(&mut [0], last);
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn links(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.nlink())
    }

    fn modified(&self) -> io::Result<SystemTime> {
        self.file.metadata()?.modified()
    }
}

/// Calls pwritev once, or again if a signal interrupts it. Never returns 0.
fn write_vectored_at(file: &fs::File, vector: &[IoSlice<'_>], position: u64) -> io::Result<usize> {
    match rustix::io::retry_on_intr(|| rustix::io::pwritev(file, vector, position))? {
        0 => Err(io::ErrorKind::WriteZero.into()),
        written => Ok(written),
    }
}

/// Raises this process's limit of open files and sockets to the allowed maximum, and returns the limit in effect.
///
/// Shells and service managers set 1024, for programs that use select(2). A node stops if it cannot open a log file.
///
/// # Errors
/// If the operating system reports an error.
pub fn raise_open_files() -> io::Result<u64> {
    let limit = getrlimit(Resource::Nofile);
    let current = limit.current.unwrap_or(u64::MAX);
    let maximum = limit.maximum.unwrap_or(u64::MAX);
    let wanted = if cfg!(target_vendor = "apple") { maximum.min(APPLE_OPEN_FILES_MAX).max(current) } else { maximum };
    let is_raised = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), ..limit }).is_ok();
    Ok(if is_raised { wanted } else { current })
}

/// A lock on a data directory. It is released when dropped, or by the kernel when the process dies.
#[derive(Debug)]
pub struct DirLock {
    _file: fs::File,
}

/// Locks a directory against other processes, with flock on its file `LOCK`.
///
/// # Errors
/// `WouldBlock` if the lock is already held, by this or another process. The message names the directory. Any other
/// error comes from the operating system.
pub fn lock_dir(path: &Path) -> io::Result<DirLock> {
    let lock = path.join("LOCK");
    let (locked, file) = match OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&lock) {
        Ok(file) => (file.try_lock(), file),
        // A process without write access, such as a backup, must still detect the lock of a running node.
        Err(error) => fs::File::open(&lock).map(|file| (file.try_lock_shared(), file)).map_err(|_| error)?,
    };
    match locked {
        Ok(()) => Ok(DirLock { _file: file }),
        Err(TryLockError::WouldBlock) => {
            let text = format!("{} is in use by another process (lock file {})", path.display(), lock.display());
            Err(io::Error::new(io::ErrorKind::WouldBlock, text))
        }
        Err(TryLockError::Error(error)) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_slices_than_one_pwritev_takes_are_all_written_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let file = RealDisk::default().open(&dir.path().join("f"), true).unwrap();
        let pieces: Vec<Vec<u8>> = (0..3000_u32).map(|i| vec![i as u8; (i % 5) as usize]).collect();
        let slices: Vec<&[u8]> = pieces.iter().map(Vec::as_slice).collect();
        file.write_all_at(&slices, 7).unwrap();
        file.sync_data().unwrap();
        let expected = [vec![0; 7], pieces.concat()].concat();
        let mut read = vec![0xff; expected.len() + 10];
        assert_eq!(file.read_at(&mut read, 0).unwrap(), expected.len());
        assert_eq!(&read[..expected.len()], &expected[..]);
        assert_eq!(file.len().unwrap(), expected.len() as u64);
    }

    #[test]
    fn the_real_disk_lists_files_sorted_and_a_rename_replaces_its_target() {
        let dir = tempfile::tempdir().unwrap();
        let disk = RealDisk::default();
        for name in ["b", "a", "c"] {
            disk.open(&dir.path().join(name), true).unwrap();
        }
        disk.rename(&dir.path().join("c"), &dir.path().join("a")).unwrap();
        disk.sync_dir(dir.path()).unwrap();
        assert_eq!(disk.list(dir.path()).unwrap(), [PathBuf::from("a"), PathBuf::from("b")]);
        assert_eq!(disk.open(&dir.path().join("d"), false).unwrap_err().kind(), io::ErrorKind::NotFound);
        let (free, total) = (disk.free_bytes(dir.path()).unwrap(), disk.total_bytes(dir.path()).unwrap());
        assert!(0 < free && free <= total);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn send_falls_back_to_copying_without_sendfile() {
        use std::io::Read;
        use std::os::fd::AsFd;
        // Like some network file systems and older ones, /proc has no sendfile.
        let file = RealDisk::default().open(Path::new("/proc/self/comm"), false).unwrap();
        let mut content = [0; 64];
        let len = file.read_at(&mut content, 0).unwrap();
        let (socket, mut client) = std::os::unix::net::UnixStream::pair().unwrap();
        assert_eq!(file.send(socket.as_fd(), 1, 1_000).unwrap(), len - 1);
        drop(socket);
        let mut got = Vec::new();
        client.read_to_end(&mut got).unwrap();
        assert_eq!(got, content[1..len]);
    }

    /// Bytes of a file that are in the page cache.
    #[cfg(target_os = "linux")]
    fn cached(file: &fs::File, len: usize) -> usize {
        let mut pages = vec![0u8; len.div_ceil(4096)];
        // SAFETY: the new mapping of `len` bytes is never read, and is unmapped before this returns. `pages` has a byte
        // for each page, because no page is smaller than 4 KiB.
        unsafe {
            let map = libc::mmap(std::ptr::null_mut(), len, libc::PROT_READ, libc::MAP_SHARED, file.as_raw_fd(), 0);
            assert_ne!(map, libc::MAP_FAILED);
            assert_eq!(libc::mincore(map, len, pages.as_mut_ptr()), 0);
            libc::munmap(map, len);
        }
        pages.iter().filter(|page| **page & 1 == 1).count() * 4096
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn read_ahead_loads_all_of_a_large_range_into_the_page_cache() {
        const LEN: usize = 24 << 20;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let file = RealDisk::default().open(&path, true).unwrap();
        file.write_all_at(&[&vec![7; LEN]], 0).unwrap();
        file.sync_data().unwrap();
        let same = fs::File::open(&path).unwrap();
        rustix::fs::fadvise(&same, 0, None, rustix::fs::Advice::DontNeed).unwrap();
        file.fetch_ahead(0, LEN as u64);
        // The reads were begun, and end by themselves.
        crate::testing::until("the whole range is cached", || cached(&same, LEN) >= LEN);
    }

    #[test]
    fn a_locked_directory_is_refused_with_its_name_until_released() {
        let dir = tempfile::tempdir().unwrap();
        let lock = lock_dir(dir.path()).unwrap();
        let error = lock_dir(dir.path()).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
        assert!(error.to_string().contains(&dir.path().display().to_string()), "{error}");
        drop(lock);
        lock_dir(dir.path()).unwrap();
    }
}
