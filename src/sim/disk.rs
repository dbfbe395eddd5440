//! A node's disk: the product's `FaultyDisk`, with syncs that take time and a record of the batches that were synced.
//!
//! Only syncs of the write-ahead log take time. The segment writer syncs while it holds locks, where a simulated thread
//! must not block. A sick disk therefore stops or slows that writer where it checks the free space.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use katomic::disk::{Disk, FaultyDisk, File};
use katomic::simulated::thread;
use parking_lot::Mutex;

use super::records::{BatchNumber, numbers_in};
use super::rng::Rng;

/// The node's data directory.
pub const DIR: &str = "/data";

/// What a place's disk does and has done, across restarts and replacements.
#[derive(Debug)]
pub struct Behaviour {
    pub rng: Rng,
    /// The range of times that a sync of the log takes.
    pub sync_ms: (u64, u64),
    /// Syncs of the log and checks of the free space do not return.
    pub hangs: bool,
    /// The time that a check of the free space takes.
    pub check_ms: u64,
    /// Syncs do nothing.
    pub lies: bool,
    /// Every batch that was ever durable here.
    pub synced: BTreeSet<BatchNumber>,
}

/// The disk as one process sees it.
#[derive(Debug)]
pub struct SlowDisk {
    pub inner: FaultyDisk,
    pub behaviour: Arc<Mutex<Behaviour>>,
}

#[derive(Debug)]
struct SlowFile {
    inner: Arc<dyn File>,
    behaviour: Arc<Mutex<Behaviour>>,
    is_log: bool,
    unsynced: Mutex<Vec<BatchNumber>>,
}

/// Returns the paths of all files below `dir`.
pub fn files(disk: &FaultyDisk, dir: &Path) -> Vec<PathBuf> {
    let Ok(names) = disk.list(dir) else { return disk.open(dir, false).map(|_| dir.to_owned()).into_iter().collect() };
    names.iter().flat_map(|name| files(disk, &dir.join(name))).collect()
}

/// Returns the content of a file.
pub fn content(disk: &FaultyDisk, path: &Path) -> Vec<u8> {
    let file = disk.open(path, false).expect("the file was listed");
    let mut bytes = vec![0; file.len().expect("the disk has power") as usize];
    file.read_at(&mut bytes, 0).expect("the disk has power");
    bytes
}

fn wait_while_hung(behaviour: &Mutex<Behaviour>) {
    while behaviour.lock().hangs {
        thread::sleep(Duration::from_millis(20));
    }
}

impl Disk for SlowDisk {
    fn open(&self, path: &Path, create: bool) -> io::Result<Arc<dyn File>> {
        let (inner, is_log) = (self.inner.open(path, create)?, path.starts_with(Path::new(DIR).join("log")));
        Ok(Arc::new(SlowFile { inner, behaviour: self.behaviour.clone(), is_log, unsynced: Mutex::default() }))
    }
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.inner.create_dir_all(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.rename(from, to)
    }
    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_file(path)
    }
    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_dir_all(path)
    }
    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        self.inner.list(path)
    }
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.sync_dir(path)
    }
    fn free_bytes(&self, path: &Path) -> io::Result<u64> {
        // The archiver's tasks check too. In production they have a runtime of their own, and may block it.
        if !thread::can_block() {
            return self.inner.free_bytes(path);
        }
        wait_while_hung(&self.behaviour);
        let check_ms = self.behaviour.lock().check_ms;
        if check_ms > 0 {
            thread::sleep(Duration::from_millis(check_ms));
        }
        self.inner.free_bytes(path)
    }
}

impl File for SlowFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.inner.read_at(buf, position)
    }
    fn write_all_at(&self, slices: &[&[u8]], position: u64) -> io::Result<()> {
        if self.is_log {
            self.unsynced.lock().extend(numbers_in(&slices.concat()));
        }
        self.inner.write_all_at(slices, position)
    }
    fn sync_data(&self) -> io::Result<()> {
        let (ms, lies) = {
            let Behaviour { rng, sync_ms, lies, .. } = &mut *self.behaviour.lock();
            (rng.between(sync_ms.0, sync_ms.1), *lies)
        };
        if self.is_log && ms > 0 {
            thread::sleep(Duration::from_millis(ms));
        }
        if self.is_log {
            wait_while_hung(&self.behaviour);
        }
        if !lies {
            self.inner.sync_data()?;
            self.behaviour.lock().synced.extend(self.unsynced.lock().drain(..));
        }
        Ok(())
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.inner.set_len(len)
    }
    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }
}
