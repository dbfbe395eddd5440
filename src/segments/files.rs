//! A bounded LRU cache of open segment files. Files are opened on first use.
//!
//! A `.log` file with unsynced writes stays open until they have reached the disk. The kernel may forget a write-back
//! error once no descriptor is open, and the checkpoint's fdatasync would then succeed although data was lost. Only the
//! segment writer writes and syncs through this cache. It keeps part of the cache clean, so readers can always evict a
//! file and never wait for the disk. An index may be closed at any time: its checksum is known, and it can be rebuilt.
//!
//! Large writes bypass the page cache unless a consumer has recently read the partition's files. Consumers that keep up
//! read from the tail in memory. Caching the files as well would cost page allocation, write-back and reclaim, and
//! would evict data that is read. See `docs/internals/decisions/0008-large-segment-writes-go-past-the-page-cache.md`.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::ops::Range;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use super::format::segment::{self, Kind, SegmentName};
use super::index_tails::{IndexTails, Key};
use super::linked::Linked;
use super::partition::Partition;
use crate::config::limits::{CACHED_AFTER_A_READ_BYTES, SYNC_THREADS_MAX, SYNCS_PER_THREAD, UNCACHED_WRITE_BYTES_MIN};
use crate::disk::{BLOCK_BYTES, Disk, File};
use crate::os::Instant;
use crate::types::TopicPartition;

/// The most file ranges that are being sent, however large the cache is.
const RANGES_MAX: usize = 1_024;
/// The dirty files that are written back together to make room.
const WRITTEN_BACK_TOGETHER: usize = 32;
/// The bytes of a segment after which their write-back starts. A checkpoint finds less than this in each file.
const WRITE_BACK_BYTES: u64 = if cfg!(test) { 2 << 10 } else { 128 << 10 };
/// With more dirty files than this, each write is written back at once. The kernel would collect their ends, and write
/// them in one burst.
const PARTLY_WRITTEN_BACK_MAX: usize = 64;

#[derive(Debug, Default)]
struct Open {
    /// The open files, each with the value of `uses` at its last use.
    files: HashMap<Key, (Arc<dyn File>, u64)>,
    /// The open files that have unsynced writes, with their paths for error messages.
    dirty: HashMap<Key, PathBuf>,
    /// The files that became dirty last. Some may have been synced since.
    newest_dirty: VecDeque<Key>,
    /// When the log last said that the cache is too small.
    warned_at: Option<Instant>,
    uses: u64,
    /// Counts the calls that removed files from the cache. A file that was being opened during one may be stale, and is
    /// not cached.
    forgets: u64,
}

/// The cache of open files.
#[derive(Debug)]
pub(super) struct Files {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    open_max: usize,
    open: Mutex<Open>,
    /// Counts the file ranges that are being sent to clients. Each of them holds a clone.
    ranges: Arc<()>,
    /// The log files that hold the bytes of holes.
    pub linked: Linked,
    pub index_tails: IndexTails,
}

impl Files {
    /// Creates a cache of at most `open_max` files below `dir`. Evicted files stay open while they are in use, and up
    /// to as many more may be open for responses that are being sent.
    pub(super) fn new(disk: Arc<dyn Disk>, dir: PathBuf, open_max: usize) -> Self {
        let linked = Linked::new(disk.clone(), &dir);
        Self {
            disk,
            dir,
            open_max: open_max.max(8),
            open: Mutex::default(),
            ranges: Arc::default(),
            linked,
            index_tails: IndexTails::default(),
        }
    }

    /// Returns a permit to send a file range to a client. A slow client can keep an evicted file open, so permits
    /// are limited. If this returns None, the caller must read the range into memory.
    pub(super) fn range_permit(&self) -> Option<Arc<()>> {
        (Arc::strong_count(&self.ranges) <= self.open_max.min(RANGES_MAX)).then(|| self.ranges.clone())
    }

    pub(super) fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    /// Returns the directory of the partition folders and the manifest.
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the current path of a partition's folder. Deleting the topic changes it.
    pub(super) fn folder(&self, of: &Partition) -> PathBuf {
        let deleted = of.files.lock().deleted;
        segment::folder(&self.dir, &of.topic, of.id.topic, of.id.partition, deleted)
    }

    /// Returns the current path of a segment's file.
    pub(super) fn path(&self, of: &Partition, name: SegmentName, kind: Kind) -> PathBuf {
        self.folder(of).join(segment::file_name(name, kind))
    }

    /// Opens a file without the cache. Creates a missing file if `create` is set.
    pub(super) fn open(
        &self,
        of: &Partition,
        name: SegmentName,
        kind: Kind,
        create: bool,
    ) -> io::Result<Arc<dyn File>> {
        let path = self.path(of, name, kind);
        if kind == Kind::Log { self.linked.open((of.id, name), &path, create) } else { self.disk.open(&path, create) }
    }

    /// Returns a file from the cache, or opens it. Creates a missing file if `create` is set.
    pub(super) fn get(&self, of: &Partition, name: SegmentName, kind: Kind, create: bool) -> io::Result<Arc<dyn File>> {
        let key = (of.id, name, kind);
        let forgets = {
            let mut open = self.open.lock();
            open.uses += 1;
            let uses = open.uses;
            if let Some((file, last)) = open.files.get_mut(&key) {
                *last = uses;
                return Ok(file.clone());
            }
            open.forgets
        };
        let file = self.open(of, name, kind, create)?;
        let mut open = self.open.lock();
        if open.forgets != forgets {
            return Ok(file);
        }
        if open.files.len() >= self.open_max {
            open.evict();
        }
        let uses = open.uses;
        // Another thread may have opened the file meanwhile, and written through its descriptor.
        Ok(open.files.entry(key).or_insert((file, uses)).0.clone())
    }

    /// Returns a file for reading. An index has the entries that are still in memory too.
    pub(super) fn get_complete(&self, of: &Partition, name: SegmentName, kind: Kind) -> io::Result<Arc<dyn File>> {
        Ok(self.index_tails.complete((of.id, name, kind), self.get(of, name, kind, false)?))
    }

    /// Works like [`Files::get_complete`], but without the cache.
    pub(super) fn open_complete(&self, of: &Partition, name: SegmentName, kind: Kind) -> io::Result<Arc<dyn File>> {
        Ok(self.index_tails.complete((of.id, name, kind), self.open(of, name, kind, false)?))
    }

    /// Returns a file for writing, and keeps a `.log` file open until it is written back.
    fn get_for_write(&self, of: &Partition, name: SegmentName, kind: Kind) -> io::Result<Arc<dyn File>> {
        let key = (of.id, name, kind);
        if kind != Kind::Log || self.open.lock().dirty.contains_key(&key) {
            return self.get(of, name, kind, true);
        }
        self.limit_dirty()?;
        let (file, path) = (self.get(of, name, kind, true)?, self.path(of, name, kind));
        let mut open = self.open.lock();
        open.dirty.insert(key, path);
        open.newest_dirty.truncate(WRITTEN_BACK_TOGETHER.min(self.open_max / 2) - 1);
        open.newest_dirty.push_front(key);
        // A reader may have evicted the file since `get`.
        let uses = open.uses;
        Ok(open.files.entry(key).or_insert((file, uses)).0.clone())
    }

    /// Writes back the newest dirty files once the dirty ones fill seven eighths of the cache. The writer visits the
    /// partitions in turn, so it needs those last.
    fn limit_dirty(&self) -> io::Result<()> {
        let newest: Vec<_> = {
            let mut open = self.open.lock();
            if open.dirty.len() < self.open_max - self.open_max / 8 {
                return Ok(());
            }
            if open.warned_at.is_none_or(|at| at.elapsed().as_secs() >= 3_600) {
                open.warned_at = Some(Instant::now());
                let (limit, remedy) =
                    (self.open_max, "raise ulimit -n, or katomic.segment.open.files.max if it is set");
                tracing::warn!(limit, remedy, "more segments are written than can stay open, which costs disk writes");
            }
            let keys = std::mem::take(&mut open.newest_dirty).into_iter();
            keys.filter_map(|key| Some((key, open.dirty.get(&key)?.clone(), open.files[&key].0.clone()))).collect()
        };
        metrics::counter!("katomic_segment_forced_syncs_total").increment(newest.len() as u64);
        // A length of 0 stands for the whole file.
        newest.iter().for_each(|(.., file)| file.begin_write_back(0, 0));
        for (key, path, file) in newest {
            // The error loses its kind: the writer retries StorageFull, and a failed sync must never be retried.
            file.write_back().map_err(|error| io::Error::other(format!("cannot sync {}: {error}", path.display())))?;
            self.open.lock().dirty.remove(&key);
        }
        Ok(())
    }

    /// Syncs a file, after which the cache may close it. Must not run while the file is written to.
    pub(super) fn sync(&self, of: &Partition, name: SegmentName, kind: Kind) -> io::Result<()> {
        self.get(of, name, kind, false)?.sync_data()?;
        self.open.lock().dirty.remove(&(of.id, name, kind));
        Ok(())
    }

    /// Writes to a file, creating it if it is missing. For a log file, also starts its write-back.
    pub(super) fn write(
        &self,
        of: &Partition,
        name: SegmentName,
        kind: Kind,
        slices: &[&[u8]],
        position: u64,
    ) -> io::Result<()> {
        let file = self.get_for_write(of, name, kind)?;
        let end = position + slices.iter().map(|slice| slice.len() as u64).sum::<u64>();
        if kind == Kind::Log && !is_for_the_cache(of, end - position) {
            // A direct write opens a second descriptor. A temporary handle keeps that out of the cache.
            write_past_the_cache(&*self.disk.open(&self.path(of, name, kind), false)?, slices, position..end)?;
        } else {
            file.write_all_at(slices, position)?;
        }
        if kind == Kind::Log {
            let is_crowded = self.open.lock().dirty.len() > PARTLY_WRITTEN_BACK_MAX;
            if let Some((from, len)) =
                if is_crowded { Some((position, end - position)) } else { whole_blocks(position, end) }
            {
                file.begin_write_back(from, len);
            }
        }
        Ok(())
    }

    /// Closes the cached files of a partition.
    pub(super) fn forget(&self, of: TopicPartition) {
        let mut open = self.open.lock();
        open.forgets += 1;
        open.files.retain(|(partition, _, _), _| *partition != of);
        open.dirty.retain(|(partition, _, _), _| *partition != of);
    }

    /// Closes the cached files of a segment.
    pub(super) fn forget_segment(&self, of: TopicPartition, name: SegmentName) {
        let mut open = self.open.lock();
        open.forgets += 1;
        for kind in Kind::ALL {
            open.files.remove(&(of, name, kind));
            open.dirty.remove(&(of, name, kind));
        }
    }

    /// Returns the number of cached files.
    #[cfg(test)]
    pub(super) fn open_count(&self) -> usize {
        self.open.lock().files.len()
    }
}

/// Runs `sync` for every item, on several threads if there are many. Waits for all threads and returns the first error.
pub(super) fn in_parallel<T: Sync, E: Send>(all: &[T], sync: impl Fn(&T) -> Result<(), E> + Sync) -> Result<(), E> {
    let threads = (all.len() / SYNCS_PER_THREAD).clamp(1, SYNC_THREADS_MAX);
    let (here, others) = all.split_at(all.len() / threads);
    let one_part = |part: &[T]| part.iter().try_for_each(&sync);
    std::thread::scope(|scope| {
        let mut others_done = Vec::new();
        let mut result = Ok(());
        for part in others.chunks(all.len().div_ceil(threads).max(1)) {
            let thread = std::thread::Builder::new().name("segments-sync".to_owned());
            match thread.spawn_scoped(scope, || one_part(part)) {
                Ok(done) => others_done.push(done),
                // The thread cannot be spawned, so this one does the work.
                Err(_) => result = result.and(one_part(part)),
            }
        }
        result = result.and(one_part(here));
        for done in others_done {
            result = result.and(done.join().unwrap_or_else(|panic| resume_unwind(panic)));
        }
        result
    })
}

/// Sends the partition's next writes through the page cache, because a consumer is reading from its files.
pub(super) fn keep_cached(of: &Partition) {
    of.files.lock().cached_bytes_left = CACHED_AFTER_A_READ_BYTES;
}

/// Returns whether a consumer has recently read the partition's files.
pub(super) fn is_being_read(of: &Partition) -> bool {
    of.files.lock().cached_bytes_left > 0
}

/// Returns whether the partition's next `len` bytes go through the page cache, and deducts them from its allowance.
fn is_for_the_cache(of: &Partition, len: u64) -> bool {
    let left = &mut of.files.lock().cached_bytes_left;
    let wanted = *left > 0;
    *left = left.saturating_sub(len);
    wanted || len < UNCACHED_WRITE_BYTES_MIN
}

/// Writes `slices` to the range `to`. Whole blocks bypass the page cache, and the partial blocks at both ends go
/// through it. No block is written both ways, because the next write starts where this one ends.
fn write_past_the_cache(file: &dyn File, slices: &[&[u8]], to: Range<u64>) -> io::Result<()> {
    let (from, until) = (to.start.next_multiple_of(BLOCK_BYTES), to.end - to.end % BLOCK_BYTES);
    let (front, rest) = split(slices, (from - to.start) as usize);
    let (blocks, back) = split(&rest, (until - from) as usize);
    file.write_all_at(&front, to.start)?;
    file.write_through_at(&blocks, from)?;
    file.write_all_at(&back, until)
}

/// Splits `slices` after `at` bytes.
pub(super) fn split<'a>(slices: &[&'a [u8]], mut at: usize) -> (Vec<&'a [u8]>, Vec<&'a [u8]>) {
    let (mut front, mut back) = (Vec::new(), Vec::new());
    for slice in slices {
        let (before, behind) = slice.split_at(at.min(slice.len()));
        at -= before.len();
        front.extend((!before.is_empty()).then_some(before));
        back.extend((!behind.is_empty()).then_some(behind));
    }
    (front, back)
}

/// Returns the position and length of the write-back blocks that a write of `from..to` completes. The partial block
/// after them is left out, because it will be written to again soon.
fn whole_blocks(from: u64, to: u64) -> Option<(u64, u64)> {
    let start = |position: u64| position - position % WRITE_BACK_BYTES;
    (start(to) > start(from)).then(|| (start(from), start(to) - start(from)))
}

impl Open {
    /// Closes the least recently used synced files. Evicting an eighth of the cache at once keeps the cost at O(log n)
    /// per opened file.
    fn evict(&mut self) {
        let synced = self.files.iter().filter(|(key, _)| !self.dirty.contains_key(*key));
        let mut synced: Vec<(u64, Key)> = synced.map(|(key, (_, last_use))| (*last_use, *key)).collect();
        synced.sort_unstable_by_key(|(last_use, _)| *last_use);
        for (_, key) in synced.iter().take(self.files.len() / 8 + 1) {
            self.files.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::disk::{FaultyDisk, RealDisk};
    use crate::types::{LogIndex, TopicId};

    /// Returns a cache of eight files, and 40 partitions that each have an empty, durable log file.
    fn small_cache(disk: &FaultyDisk) -> (Files, Vec<Partition>) {
        let files = Files::new(Arc::new(disk.clone()), "/".into(), 8);
        let create = |partition| {
            let id = TopicPartition { topic: TopicId([1; 16]), partition };
            let partition = Partition::new(id, "t".into(), LogIndex(0), (0, 0), Vec::new());
            disk.create_dir_all(&files.folder(&partition)).unwrap();
            files.get(&partition, SegmentName::appended(0), Kind::Log, true).unwrap();
            disk.sync_dir(&files.folder(&partition)).unwrap();
            partition
        };
        let partitions = (0..40).map(create).collect();
        disk.sync_dir(files.dir()).unwrap();
        (files, partitions)
    }

    fn write(files: &Files, to: &Partition) -> io::Result<()> {
        files.write(to, SegmentName::appended(0), Kind::Log, &[b"record"], 0)
    }

    #[test]
    fn a_written_segment_file_is_synced_before_the_file_cache_closes_it() {
        let disk = FaultyDisk::new(1);
        let (files, partitions) = small_cache(&disk);
        for partition in &partitions {
            write(&files, partition).unwrap();
            assert!(files.open_count() <= 8);
        }
        let after_power_failure = disk.crash();
        let is_open = |of: &Partition| files.open.lock().files.keys().any(|key| key.0 == of.id);
        for partition in partitions.iter().filter(|partition| !is_open(partition)) {
            let file = after_power_failure.open(&files.path(partition, SegmentName::appended(0), Kind::Log), false);
            let mut content = [0; 6];
            file.unwrap().read_at(&mut content, 0).unwrap();
            assert_eq!(&content, b"record", "partition {}", partition.id.partition);
        }
    }

    #[test]
    fn small_writes_are_written_back_at_once_only_beside_many_dirty_files() {
        let disk = FaultyDisk::new(1);
        let (mut files, partitions) = small_cache(&disk);
        files.open_max = 1_000;
        for base in 0..PARTLY_WRITTEN_BACK_MAX as i64 + 2 {
            files.write(&partitions[0], SegmentName::appended(base), Kind::Log, &[b"record"], 0).unwrap();
        }
        assert_eq!(disk.write_back_bytes(), 12);
    }

    #[test]
    fn a_failed_sync_while_evicting_an_open_segment_file_fails_the_write() {
        let disk = FaultyDisk::new(1);
        let (files, partitions) = small_cache(&disk);
        disk.fail_sync_in(1);
        let error = partitions[..9].iter().try_for_each(|partition| write(&files, partition)).unwrap_err();
        assert!(error.to_string().starts_with("cannot sync /t-6/"), "{error}");
    }

    #[test]
    fn reads_neither_sync_nor_close_a_segment_file_with_unsynced_writes() {
        let disk = FaultyDisk::new(1);
        let (files, partitions) = small_cache(&disk);
        let get = |partition| files.get(partition, SegmentName::appended(0), Kind::Log, false).unwrap();
        let read_others = || partitions[7..].iter().for_each(|partition| drop(get(partition)));
        partitions[..7].iter().for_each(|partition| write(&files, partition).unwrap());
        let (written, syncs) = (Arc::downgrade(&get(&partitions[0])), disk.syncs());
        read_others();
        assert_eq!((written.strong_count(), disk.syncs(), files.open_count()), (1, syncs, 8));
        files.sync(&partitions[0], SegmentName::appended(0), Kind::Log).unwrap();
        read_others();
        assert_eq!(written.strong_count(), 0);
    }

    /// The reader keeps the block at the file's end in the page cache, which the next write goes on in.
    #[test]
    fn a_reader_at_the_end_of_a_real_file_sees_direct_writes() {
        let dir = tempfile::tempdir().unwrap();
        let open = || RealDisk::default().open(&dir.path().join("log"), true).unwrap();
        let all: Vec<u8> = (0..4_000_000_u32).map(|n| (n % 251) as u8 + 1).collect();
        let (file, written) = (open(), AtomicUsize::new(0));
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| {
                // The first two begin and end with a block.
                for len in [8_192, 12_288].into_iter().chain((0..250).map(|n| 8_192 + 53 * n)) {
                    let from = written.load(Ordering::Relaxed);
                    let slices: Vec<&[u8]> = all[from..from + len].chunks(3_001).collect();
                    write_past_the_cache(&*open(), &slices, from as u64..(from + len) as u64).unwrap();
                    written.store(from + len, Ordering::Release);
                }
            });
            while !writer.is_finished() {
                let end = written.load(Ordering::Acquire);
                let (from, mut read) = (end.saturating_sub(30_000), vec![0; end.min(30_000)]);
                assert_eq!(file.read_at(&mut read, from as u64).unwrap(), read.len());
                assert!(read == all[from..end], "differs in front of {end}");
            }
        });
        assert!(std::fs::read(dir.path().join("log")).unwrap() == all[..written.into_inner()]);
    }

    #[test]
    fn writeback_starts_once_per_whole_block_for_any_write_size() {
        for step in [1, 100, WRITE_BACK_BYTES - 1, WRITE_BACK_BYTES, 3 * WRITE_BACK_BYTES + 7] {
            let (mut position, mut begun) = (0, 0);
            while position < 20 * WRITE_BACK_BYTES {
                if let Some((from, len)) = whole_blocks(position, position + step) {
                    assert_eq!(from, begun, "without a gap, and not twice");
                    begun += len;
                }
                position += step;
                assert!(begun <= position && position - begun < WRITE_BACK_BYTES);
            }
        }
    }
}
