//! A disk that counts the calls that have not returned, so that another thread can see that it hangs.
//!
//! Every method of [`Disk`] and [`File`] must be forwarded here, also one that has a default.

use std::io;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::SystemTime;

use super::{Disk, File};

/// The open calls to a node's disk, in two generations. A call reads no clock and takes no lock.
#[derive(Debug, Default)]
pub(crate) struct OpenCalls {
    /// The generation that new calls join: 0 or 1.
    current: AtomicUsize,
    open: [AtomicUsize; 2],
}

/// Counts a call until it is dropped, also after a panic.
pub(crate) struct Call<'a>(&'a AtomicUsize);

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl OpenCalls {
    /// Returns `disk` with its calls counted here.
    pub fn watch(self: &Arc<Self>, disk: Arc<dyn Disk>) -> Arc<dyn Disk> {
        Arc::new(Watched { inner: disk, calls: self.clone() })
    }

    /// Returns whether a call is still open that began before this method last returned false. Only one thread may
    /// call it, at intervals.
    pub fn is_one_overdue(&self) -> bool {
        let older = 1 - self.current.load(Ordering::Relaxed);
        let is_overdue = self.open[older].load(Ordering::Relaxed) > 0;
        if !is_overdue {
            self.current.store(older, Ordering::Relaxed);
        }
        is_overdue
    }

    /// Returns whether a call is still open that began before [`OpenCalls::is_one_overdue`] last returned false.
    pub fn is_one_slow(&self) -> bool {
        self.open[1 - self.current.load(Ordering::Relaxed)].load(Ordering::Relaxed) > 0
    }

    pub fn begin(&self) -> Call<'_> {
        let open = &self.open[self.current.load(Ordering::Relaxed)];
        open.fetch_add(1, Ordering::Relaxed);
        Call(open)
    }
}

/// A disk, or one of its files.
#[derive(Debug)]
struct Watched<T: ?Sized> {
    inner: Arc<T>,
    calls: Arc<OpenCalls>,
}

impl<T: ?Sized> Watched<T> {
    fn call<R>(&self, call: impl FnOnce(&T) -> R) -> R {
        let _open = self.calls.begin();
        call(&self.inner)
    }
}

impl Disk for Watched<dyn Disk> {
    fn open(&self, path: &Path, create: bool) -> io::Result<Arc<dyn File>> {
        let inner = self.call(|disk| disk.open(path, create))?;
        Ok(Arc::new(Watched { inner, calls: self.calls.clone() }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.call(|disk| disk.create_dir_all(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.call(|disk| disk.rename(from, to))
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.call(|disk| disk.hard_link(from, to))
    }

    // Removals are not counted, because a healthy disk can take many seconds to free a large file or folder.
    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        self.call(|disk| disk.list(path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.call(|disk| disk.sync_dir(path))
    }

    fn free_bytes(&self, path: &Path) -> io::Result<u64> {
        self.call(|disk| disk.free_bytes(path))
    }

    fn total_bytes(&self, path: &Path) -> io::Result<u64> {
        self.call(|disk| disk.total_bytes(path))
    }
}

impl File for Watched<dyn File> {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.call(|file| file.read_at(buf, position))
    }

    fn write_all_at(&self, slices: &[&[u8]], position: u64) -> io::Result<()> {
        self.call(|file| file.write_all_at(slices, position))
    }

    fn write_through_at(&self, slices: &[&[u8]], position: u64) -> io::Result<()> {
        self.call(|file| file.write_through_at(slices, position))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.call(|file| file.sync_data())
    }

    fn begin_write_back(&self, position: u64, len: u64) {
        self.call(|file| file.begin_write_back(position, len));
    }

    fn write_back(&self) -> io::Result<()> {
        self.call(|file| file.write_back())
    }

    fn send(&self, socket: BorrowedFd<'_>, position: u64, len: usize) -> io::Result<usize> {
        self.call(|file| file.send(socket, position, len))
    }

    fn fetch_ahead(&self, position: u64, len: u64) {
        self.call(|file| file.fetch_ahead(position, len));
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.call(|file| file.set_len(len))
    }

    fn len(&self) -> io::Result<u64> {
        self.call(|file| file.len())
    }

    fn links(&self) -> io::Result<u64> {
        self.call(|file| file.links())
    }

    fn modified(&self) -> io::Result<SystemTime> {
        self.call(|file| file.modified())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_is_overdue_until_it_returns_whatever_other_calls_do() {
        let calls = OpenCalls::default();
        let hung = calls.begin();
        assert!(!calls.is_one_overdue(), "it has just begun");
        for _ in 0..3 {
            drop(calls.begin());
            assert!(calls.is_one_overdue());
        }
        drop(hung);
        assert!(!calls.is_one_overdue());
    }

    #[test]
    fn a_disk_that_is_always_busy_with_short_calls_has_none_overdue() {
        let calls = OpenCalls::default();
        let mut open = calls.begin();
        for _ in 0..5 {
            assert!(!calls.is_one_overdue());
            open = calls.begin();
        }
        drop(open);
    }
}
