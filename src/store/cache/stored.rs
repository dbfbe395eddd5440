//! The blocks that the cache has on its disk, one file each. The least recently used is removed first.
//!
//! The cache shares its disk with the log, which matters more. So it takes at most half of the space that would be free
//! without it, and a disk error only costs a download.

use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;

use hashlink::LinkedHashMap;
use metrics::gauge;
use parking_lot::Mutex;

use crate::disk::{Disk, File};
use crate::store::bundle::Block;

#[derive(Debug)]
pub(super) struct StoredBlocks {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    bytes_max: u64,
    /// Never held during I/O.
    index: Mutex<Index>,
}

#[derive(Debug, Default)]
struct Index {
    /// The least recently used comes first.
    blocks: LinkedHashMap<Block, Entry>,
    /// The bytes of all files, including those that are being written or removed.
    bytes: u64,
    /// The bytes of the blocks that were prefetched and not read yet.
    unread_bytes: u64,
    /// The lower of `bytes_max` and what the disk could spare at the last write.
    capacity: u64,
    next_name: u64,
    /// Whether the last write failed. Only the first of a series is logged.
    is_failing: bool,
}

#[derive(Debug)]
struct Entry {
    name: u64,
    is_read: bool,
}

impl Index {
    fn remove(&mut self, block: &Block) -> Option<u64> {
        let entry = self.blocks.remove(block)?;
        self.unread_bytes -= if entry.is_read { 0 } else { block.len };
        Some(entry.name)
    }

    fn set_bytes(&mut self, bytes: u64) {
        self.bytes = bytes;
        gauge!("katomic_store_cache_bytes").set(bytes as f64);
    }
}

impl StoredBlocks {
    pub fn new(disk: Arc<dyn Disk>, dir: PathBuf, bytes_max: u64) -> io::Result<Self> {
        let emptied = disk.remove_dir_all(&dir).or_else(ignore_missing).and_then(|()| disk.create_dir_all(&dir));
        emptied.map_err(|error| io::Error::new(error.kind(), format!("cannot empty {}: {error}", dir.display())))?;
        let mut index = Index { capacity: bytes_max, ..Index::default() };
        index.set_bytes(0);
        Ok(Self { disk, dir, bytes_max, index: Mutex::new(index) })
    }

    pub fn bytes(&self) -> u64 {
        self.index.lock().bytes
    }

    pub fn capacity(&self) -> u64 {
        self.index.lock().capacity
    }

    pub fn contains(&self, block: &Block) -> bool {
        self.index.lock().blocks.contains_key(block)
    }

    /// Returns whether `bytes` more may be prefetched. Unread blocks get half of the cache, so that they do not evict
    /// each other or the blocks that are being read.
    pub fn has_room_ahead(&self, bytes: u64) -> bool {
        let index = self.index.lock();
        index.unread_bytes + bytes <= index.capacity / 2
    }

    /// Notes that a block is read, and returns the name of its file.
    pub fn touch(&self, block: &Block) -> Option<u64> {
        let index = &mut *self.index.lock();
        let entry = index.blocks.to_back(block)?;
        if !std::mem::replace(&mut entry.is_read, true) {
            index.unread_bytes -= block.len;
        }
        Some(entry.name)
    }

    /// Opens a block's file. Forgets a block whose file cannot be opened.
    pub fn open(&self, block: &Block) -> Option<Arc<dyn File>> {
        let name = self.touch(block)?;
        self.disk.open(&self.path(name), false).inspect_err(|_| self.remove(block)).ok()
    }

    /// Forgets a block and removes its file.
    pub fn remove(&self, block: &Block) {
        let name = self.index.lock().remove(block);
        if let Some(name) = name {
            self.remove_file(name, block.len);
        }
    }

    /// Makes room for a block, writes it and returns its file, if it fits. Calls must not overlap.
    pub fn add(&self, block: &Block, content: &[u8]) -> Option<Arc<dyn File>> {
        let spare = self.disk.free_bytes(&self.dir).map_or(u64::MAX, |free| free.saturating_add(self.bytes()) / 2);
        let capacity = self.bytes_max.min(spare);
        while self.bytes() + block.len > capacity {
            let oldest = self.index.lock().blocks.front().map(|(block, _)| block.clone());
            let Some(oldest) = oldest else { break };
            self.remove(&oldest);
        }
        let mut index = self.index.lock();
        let (name, bytes) = (index.next_name, index.bytes + block.len);
        index.capacity = capacity;
        if bytes > capacity {
            return None;
        }
        index.next_name += 1;
        index.set_bytes(bytes);
        drop(index);

        let written = self.write(name, content);
        let mut index = self.index.lock();
        let was_failing = std::mem::replace(&mut index.is_failing, written.is_err());
        match &written {
            Ok(_) => {
                index.blocks.insert(block.clone(), Entry { name, is_read: false });
                index.unread_bytes += block.len;
            }
            Err(error) => {
                // Nothing is prefetched until a write succeeds: it would be downloaded only to be dropped.
                index.capacity = 0;
                drop(index);
                if !was_failing {
                    tracing::warn!(dir = %self.dir.display(), %error, "cannot write to the cache of the store");
                }
                self.remove_file(name, block.len);
            }
        }
        written.ok()
    }

    fn write(&self, name: u64, content: &[u8]) -> io::Result<Arc<dyn File>> {
        // An operator who needs space may have deleted the directory.
        self.disk.create_dir_all(&self.dir)?;
        let file = self.disk.open(&self.path(name), true)?;
        file.write_all_at(&[content], 0)?;
        Ok(file)
    }

    /// Removes a file that the index does not name. If that fails, its bytes stay counted.
    fn remove_file(&self, name: u64, len: u64) {
        let path = self.path(name);
        match self.disk.remove_file(&path).or_else(ignore_missing) {
            Ok(()) => {
                let mut index = self.index.lock();
                let bytes = index.bytes - len;
                index.set_bytes(bytes);
            }
            Err(error) => tracing::warn!(path = %path.display(), %error, "cannot remove a file of the store's cache"),
        }
    }

    fn path(&self, name: u64) -> PathBuf {
        self.dir.join(format!("{name}.block"))
    }
}

fn ignore_missing(error: io::Error) -> io::Result<()> {
    if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) }
}
