//! Open segment files: a bounded cache, least recently used out first. Files open on first use.
//!
//! Closing a file that was written but not synced loses nothing: its pages stay with the operating system, and a
//! later fdatasync through another handle covers them. A write that failed behind its back is told to that handle, too: Linux keeps an
//! error that nobody has seen for the next who opens the file (`errseq_sample`), as long as the inode is in memory.
//!
//! Large writes go past the page cache unless a consumer has lately read the partition's files (decision 8). Who keeps up reads the tail, and
//! for copies that nobody reads the kernel would find new pages, write them back and reclaim them, at the cost of what others do read.

use std::collections::HashMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use super::segment::{self, Kind, SegmentName};
use super::tail::Partition;
use crate::config::limits::{CACHED_AFTER_A_READ_BYTES, UNCACHED_WRITE_BYTES_MIN, WRITE_BACK_BYTES};
use crate::disk::{BLOCK_BYTES, Disk, File};
use crate::types::TopicPartition;

/// Which file. Topic ids are never used twice, so a key never changes its meaning.
type Key = (TopicPartition, SegmentName, Kind);

#[derive(Debug, Default)]
struct Open {
    files: HashMap<Key, (Arc<dyn File>, u64)>,
    uses: u64,
    /// How often something was forgotten: a file opened meanwhile may be one of them, and is not kept.
    forgets: u64,
}

/// The cache.
#[derive(Debug)]
pub(super) struct Files {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    open_max: usize,
    open: Mutex<Open>,
    /// Cloned into every range of a file that is on its way to a client: one more of these than there are such ranges.
    ranges: Arc<()>,
}

impl Files {
    /// At most `open_max` files below `dir` at a time (a few more while they are in use, and as many for clients).
    pub(super) fn new(disk: Arc<dyn Disk>, dir: PathBuf, open_max: usize) -> Self {
        Self { disk, dir, open_max: open_max.max(8), open: Mutex::default(), ranges: Arc::default() }
    }

    /// Leave for one more range of a file to go to a client, which may be slow: each can be the last that keeps a file open. None at
    /// the bound, which is that of the cache: what it would name is read then.
    pub(super) fn one_more_range(&self) -> Option<Arc<()>> {
        (Arc::strong_count(&self.ranges) <= self.open_max).then(|| self.ranges.clone())
    }

    /// The disk below.
    pub(super) fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    /// Where folders and the manifest are.
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// The folder of a partition, under the name that it has now.
    pub(super) fn folder(&self, of: &Partition) -> PathBuf {
        let deleted = of.files.lock().deleted;
        segment::folder(&self.dir, &of.topic, of.id.topic, of.id.partition, deleted)
    }

    /// The path of a file, under the name that its folder has now.
    pub(super) fn path(&self, of: &Partition, name: SegmentName, kind: Kind) -> PathBuf {
        self.folder(of).join(segment::file_name(name, kind))
    }

    /// A file, opened if it is not open; created if missing and `create`.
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
        let file = self.disk.open(&self.path(of, name, kind), create)?;
        let mut open = self.open.lock();
        if open.forgets != forgets {
            return Ok(file);
        }
        if open.files.len() >= self.open_max {
            open.evict();
        }
        let uses = open.uses;
        open.files.insert(key, (file.clone(), uses));
        Ok(file)
    }

    /// Writes to a file, creating it if it is missing. Of a log, what is whole begins its way to the disk at once.
    pub(super) fn write(
        &self,
        of: &Partition,
        name: SegmentName,
        kind: Kind,
        slices: &[&[u8]],
        position: u64,
    ) -> io::Result<()> {
        let file = self.get(of, name, kind, true)?;
        let end = position + slices.iter().map(|slice| slice.len() as u64).sum::<u64>();
        if kind == Kind::Log && !is_for_the_cache(of, end - position) {
            // Such writes take a second descriptor, which must not stay with the open file.
            write_past_the_cache(&*self.disk.open(&self.path(of, name, kind), false)?, slices, position..end)?;
        } else {
            file.write_all_at(slices, position)?;
        }
        if let (Kind::Log, Some((from, len))) = (kind, whole_blocks(position, end)) {
            file.begin_write_back(from, len);
        }
        Ok(())
    }

    /// Closes the files of a partition that is gone.
    pub(super) fn forget(&self, of: TopicPartition) {
        let mut open = self.open.lock();
        open.forgets += 1;
        open.files.retain(|(partition, _, _), _| *partition != of);
    }

    /// Closes the files of a segment that is gone.
    pub(super) fn forget_segment(&self, of: TopicPartition, name: SegmentName) {
        let mut open = self.open.lock();
        open.forgets += 1;
        for kind in Kind::ALL {
            open.files.remove(&(of, name, kind));
        }
    }

    /// How many files are open.
    #[cfg(test)]
    pub(super) fn open_count(&self) -> usize {
        self.open.lock().files.len()
    }
}

/// Notes that a consumer has fallen behind the partition's tail: it will read what is written next, too.
pub(super) fn keep_cached(of: &Partition) {
    of.files.lock().cached_bytes_left = CACHED_AFTER_A_READ_BYTES;
}

/// Whether the partition's next `len` bytes go through the page cache; counts them.
fn is_for_the_cache(of: &Partition, len: u64) -> bool {
    let left = &mut of.files.lock().cached_bytes_left;
    let wanted = *left > 0;
    *left = left.saturating_sub(len);
    wanted || len < UNCACHED_WRITE_BYTES_MIN
}

/// Writes `slices` to the range `to`: its whole blocks past the page cache, its ends through it. No block is written both ways, since the next
/// write begins where this one ends.
fn write_past_the_cache(file: &dyn File, slices: &[&[u8]], to: Range<u64>) -> io::Result<()> {
    let (from, until) = (to.start.next_multiple_of(BLOCK_BYTES), to.end - to.end % BLOCK_BYTES);
    let (front, rest) = split(slices, (from - to.start) as usize);
    let (blocks, back) = split(&rest, (until - from) as usize);
    file.write_all_at(&front, to.start)?;
    file.write_through_at(&blocks, from)?;
    file.write_all_at(&back, until)
}

/// The first `at` bytes of `slices`, and the others.
fn split<'a>(slices: &[&'a [u8]], mut at: usize) -> (Vec<&'a [u8]>, Vec<&'a [u8]>) {
    let (mut front, mut back) = (Vec::new(), Vec::new());
    for slice in slices {
        let (before, behind) = slice.split_at(at.min(slice.len()));
        at -= before.len();
        front.extend((!before.is_empty()).then_some(before));
        back.extend((!behind.is_empty()).then_some(behind));
    }
    (front, back)
}

/// The blocks that a write from `from` to `to` completes: where they begin, and their length. What is behind them is written
/// to again soon, and waits.
fn whole_blocks(from: u64, to: u64) -> Option<(u64, u64)> {
    let start = |position: u64| position - position % WRITE_BACK_BYTES;
    (start(to) > start(from)).then(|| (start(from), start(to) - start(from)))
}

impl Open {
    /// Closes the least recently used eighth at once, so that evicting costs O(log n) per file opened.
    fn evict(&mut self) {
        let mut uses: Vec<u64> = self.files.values().map(|(_, last)| *last).collect();
        uses.sort_unstable();
        let limit = uses[uses.len() / 8];
        self.files.retain(|_, (_, last)| *last > limit);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::disk::RealDisk;

    /// The reader keeps the block at the file's end in the page cache, which the next write goes on in.
    #[test]
    fn who_reads_a_real_file_at_its_end_sees_what_went_past_the_page_cache() {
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
    fn every_whole_block_is_begun_once_however_it_was_written() {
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
