//! The cache of blocks.

use std::ops::Range;
use std::path::Path;
use std::thread;

use tokio::runtime::Runtime;

use super::*;
use crate::disk::{Disk, FaultyDisk, File};
use crate::store::faulty::{Fault, FaultyStore, Operation};

const BLOCKS: u64 = 200;
/// The last block is short.
const LEN: u64 = BLOCKS * BLOCK_BYTES - 100;
const DIR: &str = "/cache";

struct Rig {
    cache: Cache,
    faulty: FaultyStore,
    disk: FaultyDisk,
    content: Bytes,
    runtime: Option<Runtime>,
}

impl Rig {
    fn new(cache_blocks: u64) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_time().build().unwrap();
        let (faulty, disk, content) = (FaultyStore::new(), FaultyDisk::new(1), content(LEN as usize));
        runtime.block_on(write_bundle(&faulty.direct(), "b", &content));
        disk.create_dir_all(Path::new(DIR)).unwrap();
        disk.open(&Path::new(DIR).join("of-the-last-run"), true).unwrap();
        let (bytes_max, handle) = (cache_blocks * BLOCK_BYTES, runtime.handle().clone());
        let cache = Cache::new(faulty.store(), Arc::new(disk.clone()), DIR.into(), bytes_max, handle).unwrap();
        assert!(disk.list(Path::new(DIR)).unwrap().is_empty());
        Self { cache, faulty, disk, content, runtime: Some(runtime) }
    }

    fn file(&self, range: Range<u64>) -> Arc<dyn File> {
        self.cache.file("b".into(), LEN, range)
    }

    /// Reads a range in small steps, and checks its bytes.
    fn read(&self, range: Range<u64>) -> io::Result<()> {
        let (file, mut buf, mut read) = (self.file(range.clone()), [0; 5000], Vec::new());
        while let len @ 1.. = file.read_at(&mut buf, read.len() as u64)? {
            read.extend_from_slice(&buf[..len]);
        }
        assert!(read == self.content[range.start as usize..range.end as usize], "{range:?}");
        Ok(())
    }

    fn read_block(&self, number: u64) -> io::Result<()> {
        self.read(number * BLOCK_BYTES..number * BLOCK_BYTES + 10)
    }

    /// Returns the sorted numbers of the blocks that were downloaded, once all downloads have ended.
    fn downloads(&self) -> Vec<u64> {
        until("all tasks have ended", || self.runtime.as_ref().unwrap().metrics().num_alive_tasks() == 0);
        let mut numbers: Vec<u64> =
            self.faulty.requested(Operation::Get, "").iter().map(|key| key[2..].parse().unwrap()).collect();
        numbers.sort();
        numbers
    }

    fn bytes_on_disk(&self) -> u64 {
        let len = |name: &std::path::PathBuf| self.disk.open(&Path::new(DIR).join(name), false).unwrap().len().unwrap();
        self.disk.list(Path::new(DIR)).unwrap().iter().map(len).sum()
    }
}

#[test]
fn a_remote_segment_file_is_read_only_and_downloads_only_its_own_blocks() {
    let rig = Rig::new(100);
    let range = BLOCK_BYTES + 7..4 * BLOCK_BYTES;
    let file = rig.file(range.clone());
    assert_eq!(file.len().unwrap(), 3 * BLOCK_BYTES - 7);
    assert_eq!(file.read_at(&mut [0; 9], u64::MAX).unwrap(), 0);
    assert!(file.write_all_at(&[b"x"], 0).is_err() && file.set_len(0).is_err());
    assert!(rig.file(LEN - 1..LEN + 1).read_at(&mut [0; 9], 0).is_err());
    assert!(rig.downloads().is_empty());

    for _ in 0..2 {
        rig.read(range.clone()).unwrap();
        assert_eq!(rig.downloads(), [1, 2, 3]);
    }
    assert_eq!([rig.cache.bytes(), rig.bytes_on_disk()], [3 * BLOCK_BYTES; 2]);
}

#[test]
fn the_block_cache_evicts_the_least_recently_used_block() {
    let rig = Rig::new(3);
    for number in [1, 2, 3, 1, 4, 1, 3, 2] {
        rig.read_block(number).unwrap();
        rig.downloads();
        assert!(rig.bytes_on_disk() == rig.cache.bytes() && rig.cache.bytes() <= 3 * BLOCK_BYTES);
    }
    assert_eq!(rig.downloads(), [1, 2, 2, 3, 4]);
}

#[test]
fn sequential_reads_prefetch_four_blocks_and_random_reads_none() {
    let rig = Rig::new(100);
    let read_at = |block| rig.file(0..LEN).read_at(&mut [0; 1], block * BLOCK_BYTES).unwrap();
    read_at(50);
    assert_eq!(rig.downloads(), [50]);
    read_at(51);
    assert_eq!(rig.downloads(), [50, 51, 52, 53, 54, 55]);
    read_at(0);
    assert_eq!(rig.downloads()[..6], [0, 1, 2, 3, 4, 50]);
}

#[test]
fn prefetching_takes_at_most_half_of_the_cache() {
    let rig = Rig::new(4);
    for first in [0, 10] {
        rig.cache.prefetch("b", LEN, first * BLOCK_BYTES..LEN);
        assert_eq!(rig.downloads(), [0, 1]);
    }
    rig.read_block(0).unwrap();
    rig.cache.prefetch("b", LEN, 10 * BLOCK_BYTES..LEN);
    assert_eq!(rig.downloads(), [0, 1, 10]);
}

#[test]
fn a_sequential_reader_downloads_each_block_once_at_any_cache_size() {
    for cache_blocks in [0, 1, 2, 20] {
        let rig = Rig::new(cache_blocks);
        rig.read(0..LEN).unwrap();
        assert_eq!(rig.downloads(), Vec::from_iter(0..BLOCKS), "{cache_blocks} blocks");
    }
}

#[test]
fn concurrent_readers_finish_without_exceeding_the_block_cache_size() {
    for cache_blocks in [0, 1, 3, 40] {
        let rig = &Rig::new(cache_blocks);
        thread::scope(|scope| {
            let read = |first: u64| scope.spawn(move || rig.read(first * BLOCK_BYTES..(first + 30) * BLOCK_BYTES));
            let readers: Vec<_> = (0..16).map(|reader| read(reader * 9)).collect();
            until("all readers have finished", || {
                assert!(rig.cache.bytes() <= cache_blocks * BLOCK_BYTES);
                readers.iter().all(|reader| reader.is_finished())
            });
            readers.into_iter().for_each(|reader| reader.join().unwrap().unwrap());
        });
        rig.downloads();
        assert_eq!(rig.bytes_on_disk(), rig.cache.bytes());
    }
}

#[test]
fn readers_of_one_block_share_a_download_and_excess_readers_fail_at_once() {
    let rig = Rig::new(10);
    rig.read_block(1).unwrap();
    rig.faulty.add(Operation::Get, "", Fault::Hold);
    thread::scope(|scope| {
        let readers: Vec<_> = (0..70).map(|_| scope.spawn(|| rig.read_block(7))).collect();
        until("six readers are refused", || readers.iter().filter(|reader| reader.is_finished()).count() >= 6);
        rig.read_block(1).expect("a cached block needs no waiting");
        // These readers are refused too, but their downloads are queued, up to a bound.
        let errors: Vec<_> = (10..BLOCKS).map(|number| rig.read_block(number).unwrap_err().to_string()).collect();
        assert_eq!(errors.iter().filter(|error| error.contains("too many reads")).count(), 127);
        assert!(errors[127].contains("too many downloads"));
        until("16 downloads are held", || rig.faulty.held() >= 16);
        assert_eq!(rig.faulty.held(), 16);
        rig.faulty.heal();
        assert_eq!(readers.into_iter().filter_map(|reader| reader.join().unwrap().ok()).count(), 64);
    });
    assert_eq!(rig.downloads(), Vec::from_iter([1, 7].into_iter().chain(10..137)));
}

#[test]
fn a_failed_download_is_remembered_for_a_moment_and_then_tried_again() {
    for fault in [Fault::Fail, Fault::FlipBit] {
        let rig = Rig::new(10);
        rig.faulty.add_times(Operation::Get, "", fault, 1);
        let (file, started) = (rig.file(0..100), Instant::now());
        let error = file.read_at(&mut [0; 9], 0).unwrap_err();
        assert!(error.kind() == ErrorKind::Other && error.to_string().contains("memory://store/b/000000"), "{error}");
        until("the read succeeds", || file.read_at(&mut [0; 9], 0).is_ok());
        assert!(started.elapsed() >= Duration::from_secs(1));
        assert_eq!(rig.downloads(), [0, 0]);
    }
}

#[test]
fn a_missing_remote_block_is_not_reported_as_a_missing_local_file() {
    let rig = Rig::new(10);
    assert!(rig.cache.has_objects("b").unwrap());
    rig.faulty.remove("b/000003");
    assert_eq!(rig.read_block(3).unwrap_err().kind(), ErrorKind::Other);
    assert!(!rig.cache.has_objects("c").unwrap());
    rig.faulty.add(Operation::List, "", Fault::Fail);
    assert_eq!(rig.cache.has_objects("b").unwrap_err().kind(), ErrorKind::Other);
}

#[test]
fn the_block_cache_uses_at_most_half_the_disk_and_reads_survive_a_full_or_failed_disk() {
    let rig = Rig::new(100);
    for (capacity, cached) in [(10, 5), (4, 2), (0, 0)] {
        rig.disk.set_capacity(capacity * BLOCK_BYTES);
        rig.read(0..20 * BLOCK_BYTES).unwrap();
        rig.downloads();
        assert_eq!(rig.bytes_on_disk(), cached * BLOCK_BYTES);
    }
    rig.disk.crash();
    rig.read(0..3 * BLOCK_BYTES).unwrap();
}

#[test]
fn a_cached_block_that_is_deleted_cut_or_unreadable_is_downloaded_again() {
    let rig = Rig::new(10);
    let only_file = || Path::new(DIR).join(&rig.disk.list(Path::new(DIR)).unwrap()[0]);
    let accidents: [&dyn Fn(); 4] = [
        &|| {},
        &|| rig.disk.remove_dir_all(Path::new(DIR)).unwrap(),
        &|| rig.disk.open(&only_file(), false).unwrap().set_len(3).unwrap(),
        &|| rig.disk.fail_read_in(1),
    ];
    for (earlier, accident) in accidents.iter().enumerate() {
        accident();
        rig.read_block(5).unwrap();
        assert_eq!(rig.downloads().len(), earlier + 1);
        assert_eq!([rig.cache.bytes(), rig.bytes_on_disk()], [BLOCK_BYTES; 2]);
    }
}

#[test]
fn block_cache_reads_fail_promptly_when_the_runtime_shuts_down() {
    let mut rig = Rig::new(10);
    let runtime = rig.runtime.take();
    rig.faulty.add(Operation::Get, "", Fault::Hold);
    thread::scope(|scope| {
        let reader = scope.spawn(|| rig.read_block(0));
        until("the download is held", || rig.faulty.held() == 1);
        let started = Instant::now();
        drop(runtime);
        assert!(reader.join().unwrap().is_err() && rig.read_block(1).is_err());
        assert!(started.elapsed() < Duration::from_secs(14), "a read waited for its timeout");
    });
}
