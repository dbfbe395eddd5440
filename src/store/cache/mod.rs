//! The cache of downloaded blocks, through which ranges of bundles are read as files.
//!
//! A block has at most one download, which belongs to the cache and goes on if its readers give up. Readers that wait
//! get the block from memory, before it is written to the disk. So they make progress whatever the size of the cache,
//! and on a full disk.
//!
//! Nothing here is synced: the cache is emptied at every start.

mod file;
mod promise;
mod stored;

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use metrics::counter;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::bundle::{Block, block_numbers};
use super::{Store, StoreError};
use crate::disk::{Disk, File};
use crate::os;
use crate::os::tasks::SpawnBoxed;
use promise::{Promise, Resolver};
use stored::StoredBlocks;

/// Downloads that run at once. Each holds a block in memory until that is on the disk.
const RUNNING_MAX: usize = 16;
/// Downloads that run or wait for their turn. A read that needs one more fails.
const DOWNLOADS_MAX: usize = 128;
/// Threads that are blocked. One more fails, so that a slow store cannot take all threads that serve reads.
const WAITERS_MAX: usize = 64;
/// How long a thread waits for the store.
const WAIT_MAX: Duration = Duration::from_secs(15);
/// The blocks that are downloaded ahead of a sequential reader.
const AHEAD_BLOCKS: usize = 4;
/// The bundles with an unreadable block that are remembered.
const UNREADABLE_MAX: usize = 64;

/// A bounded cache of blocks on a local disk. Clones share it.
#[derive(Clone, Debug)]
pub struct Cache(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    store: Store,
    runtime: Handle,
    /// A block is added to `stored` before it leaves this map, so whoever holds this lock finds it in one of them.
    downloads: Mutex<HashMap<Block, Download>>,
    stored: StoredBlocks,
    /// A block that the store lacked or had damaged, by the key of its bundle.
    unreadable: Mutex<BTreeMap<String, Block>>,
    running: Semaphore,
    waiters: Semaphore,
    /// Held while a block is written: [`StoredBlocks::add`] allows one caller at a time.
    writing: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct Download {
    content: Promise<Arc<Content>>,
    /// Whether a reader has asked for the block. Otherwise it is only prefetched.
    is_read: bool,
}

/// The bytes of a block, for its readers. They move from memory to a file when that is written.
#[derive(Debug)]
struct Content(Mutex<Place>);

#[derive(Clone, Debug)]
enum Place {
    Memory(Bytes),
    Disk(Arc<dyn File>),
}

impl Content {
    /// Fills `buf` from `position`. The range must be within the block.
    fn read(&self, buf: &mut [u8], position: u64) -> io::Result<()> {
        let place = self.0.lock().clone();
        match place {
            Place::Memory(bytes) => buf.copy_from_slice(&bytes[position as usize..][..buf.len()]),
            Place::Disk(file) if file.read_at(buf, position)? == buf.len() => {}
            Place::Disk(_) => return Err(io::ErrorKind::UnexpectedEof.into()),
        }
        Ok(())
    }
}

impl Cache {
    /// Creates a cache in `dir`, and deletes what was there. Downloads run on `runtime`.
    ///
    /// # Errors
    /// If the directory cannot be emptied or created.
    pub fn new(store: Store, disk: Arc<dyn Disk>, dir: PathBuf, bytes_max: u64, runtime: Handle) -> io::Result<Self> {
        // A node opens its store before it has an exporter, and its cache after.
        super::register_counters();
        Ok(Self(Arc::new(Shared {
            store,
            runtime,
            downloads: Mutex::default(),
            unreadable: Mutex::default(),
            stored: StoredBlocks::new(disk, dir, bytes_max)?,
            running: Semaphore::new(RUNNING_MAX),
            waiters: Semaphore::new(WAITERS_MAX),
            writing: tokio::sync::Mutex::new(()),
        })))
    }

    /// Returns a read-only file whose bytes are `range` of a bundle of `len` bytes. Its reads block for downloads.
    ///
    /// The file keeps the block that it read last, also one that has left the cache. So it should not be kept idle.
    pub fn file(&self, key: String, len: u64, range: Range<u64>) -> Arc<dyn File> {
        self.file_reading_ahead(key, len, range, u64::MAX)
    }

    /// Returns such a file that downloads at most `ahead_bytes` beyond the block that is read.
    pub(crate) fn file_reading_ahead(
        &self,
        key: String,
        len: u64,
        range: Range<u64>,
        ahead_bytes: u64,
    ) -> Arc<dyn File> {
        Arc::new(file::CacheFile::new(self.clone(), key, len, range, ahead_bytes / super::BLOCK_BYTES))
    }

    /// Returns the bytes that the cache may have on the disk now.
    pub(crate) fn capacity(&self) -> u64 {
        self.0.stored.capacity()
    }

    /// Starts to download the first few blocks of `range`, as far as there is room. Does not block.
    pub fn prefetch(&self, key: &str, len: u64, range: Range<u64>) {
        for number in block_numbers(&(range.start..range.end.min(len))).take(AHEAD_BLOCKS) {
            let block = Block::new(key, len, number);
            let mut downloads = self.0.downloads.lock();
            if downloads.contains_key(&block) || self.0.stored.contains(&block) {
                continue;
            }
            let coming: u64 = downloads.keys().map(|block| block.len).sum();
            if downloads.len() >= RUNNING_MAX || !self.0.stored.has_room_ahead(coming + block.len) {
                return;
            }
            let (content, resolver) = Promise::new();
            downloads.insert(block.clone(), Download { content, is_read: false });
            drop(downloads);
            self.0.runtime.spawn_boxed(self.clone().download(block, resolver));
        }
    }

    /// Removes the cached blocks of `range`, so that the next read downloads them again.
    pub fn discard(&self, key: &str, len: u64, range: Range<u64>) {
        for number in block_numbers(&range) {
            self.0.stored.remove(&Block::new(key, len, number));
        }
    }

    /// Asks the store whether it has an object below `folder`. Blocks.
    ///
    /// # Errors
    /// If the store fails or does not answer in time.
    pub fn has_objects(&self, folder: &'static str) -> io::Result<bool> {
        let ((answer, resolver), store) = (Promise::new(), self.0.store.clone());
        let ask = async move { resolver.resolve(store.list(folder).await.map(|objects| !objects.is_empty())) };
        let _task = super::Task(self.0.runtime.spawn_boxed(ask));
        self.wait(folder, &answer)
    }

    /// Returns whether the store has every block of a bundle. An error counts as no. Blocks.
    pub(crate) fn has_bundle(&self, key: String, len: u64) -> bool {
        let ((answer, resolver), store, asked) = (Promise::new(), self.0.store.clone(), key.clone());
        let ask = async move { resolver.resolve(store.has_bundle(&asked, len).await) };
        let _task = super::Task(self.0.runtime.spawn_boxed(ask));
        self.wait(&key, &answer).unwrap_or(false)
    }

    /// Returns the keys of the bundles of which a download found a block missing or damaged.
    pub(crate) fn unreadable(&self) -> Vec<String> {
        self.0.unreadable.lock().keys().cloned().collect()
    }

    /// Reads those blocks again. Returns the bundles with damage, which no listing shows, and forgets the others.
    pub(crate) async fn damaged(&self) -> Result<Vec<String>, StoreError> {
        let (blocks, mut damaged) = (self.0.unreadable.lock().clone(), Vec::new());
        for (bundle, block) in blocks {
            match block.get(&self.0.store).await {
                Ok(_) | Err(StoreError::NotFound(_)) => drop(self.0.unreadable.lock().remove(&bundle)),
                Err(StoreError::Damaged(_)) => damaged.push(bundle),
                Err(error) => return Err(error),
            }
        }
        Ok(damaged)
    }

    /// Returns the bytes that the cache has on the disk.
    pub fn bytes(&self) -> u64 {
        self.0.stored.bytes()
    }

    /// Returns whether a block is on the disk or on its way.
    fn knows(&self, block: &Block) -> bool {
        self.0.downloads.lock().contains_key(block) || self.0.stored.contains(block)
    }

    /// Finds a block, or starts its download. Does not wait for the store.
    fn request(&self, block: &Block) -> io::Result<Promise<Arc<Content>>> {
        let content = loop {
            if let Some(file) = self.0.stored.open(block) {
                break Promise::ready(Arc::new(Content(Mutex::new(Place::Disk(file)))));
            }
            let mut downloads = self.0.downloads.lock();
            if let Some(download) = downloads.get_mut(block) {
                download.is_read = true;
                break download.content.clone();
            }
            if self.0.stored.contains(block) {
                continue;
            }
            if downloads.len() >= DOWNLOADS_MAX {
                return Err(self.error(&block.key, "too many downloads are waiting for the store"));
            }
            let (content, resolver) = Promise::new();
            downloads.insert(block.clone(), Download { content: content.clone(), is_read: true });
            drop(downloads);
            self.0.runtime.spawn_boxed(self.clone().download(block.clone(), resolver));
            counter!("katomic_store_cache_misses_total").increment(1);
            return Ok(content);
        };
        match content.is_resolved() {
            true => counter!("katomic_store_cache_hits_total").increment(1),
            false => counter!("katomic_store_cache_misses_total").increment(1),
        }
        Ok(content)
    }

    fn wait<T: Clone>(&self, key: &str, promise: &Promise<T>) -> io::Result<T> {
        let waiter = self.0.waiters.try_acquire();
        if waiter.is_err() && !promise.is_resolved() {
            return Err(self.error(key, "too many reads are waiting for the store"));
        }
        match promise.wait(WAIT_MAX) {
            Some(answer) => answer.map_err(io::Error::other),
            None => Err(self.error(key, "the store has not answered")),
        }
    }

    fn error(&self, key: &str, reason: impl std::fmt::Display) -> io::Error {
        io::Error::other(format!("cannot read {}: {reason}", self.0.store.url_of(key)))
    }

    async fn download(self, block: Block, resolver: Resolver<Arc<Content>>) {
        let _running = self.0.running.acquire().await;
        let bytes = match block.get(&self.0.store).await {
            Ok(bytes) => bytes,
            Err(error) => {
                self.0.downloads.lock().remove(&block);
                if let Some((bundle, _)) = block.key.rsplit_once('/')
                    && !matches!(error, StoreError::Failed(_))
                    && self.0.unreadable.lock().len() < UNREADABLE_MAX
                {
                    self.0.unreadable.lock().insert(bundle.to_owned(), block.clone());
                }
                return resolver.resolve(Err(error));
            }
        };
        let content = Arc::new(Content(Mutex::new(Place::Memory(bytes.clone()))));
        resolver.resolve(Ok(content.clone()));
        let _writing = self.0.writing.lock().await;
        let shared = self.0.clone();
        let write = move || {
            if let Some(file) = shared.stored.add(&block, &bytes) {
                *content.0.lock() = Place::Disk(file);
            }
            if shared.downloads.lock().remove(&block).is_some_and(|download| download.is_read) {
                shared.stored.touch(&block);
            }
        };
        // It fails only if the runtime is shutting down.
        let _ = os::spawn_blocking(write).await;
    }
}
