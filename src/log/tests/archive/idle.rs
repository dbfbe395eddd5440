//! Many partitions that each get few records. Their open segments must not fill the disk, nor cost a PUT each.

use std::io;

use super::*;
use crate::disk::File;
use crate::store::BLOCK_BYTES;

const PARTITIONS: i32 = 300;
const RECORD_BYTES: usize = 200;
const BATCH_BYTES: u64 = 61 + RECORD_BYTES as u64;
/// The size of a small disk. Three records in each partition take more than a quarter of it.
const DISK_BYTES: u64 = 10 * PARTITIONS as u64 * BATCH_BYTES;

fn record(of: TopicPartition, offset: i64) -> Vec<u8> {
    format!("{:RECORD_BYTES$}", format!("{}/{offset}", of.partition)).into_bytes()
}

async fn start(seed: u64, count: i32, settings: &str, setup: fn(Setup) -> Setup) -> (Rig, Vec<TopicPartition>) {
    let store = FaultyStore::new();
    let rig = Rig::new(seed, 1, &store, setup(Setup::tiered(&store))).await;
    rig.create(TOPIC, "t", count, &format!("{TIERED} {settings}")).await;
    (rig, (0..count).map(|partition| TopicPartition { topic: TOPIC, partition }).collect())
}

/// Returns the bytes of all log files on the disk, after a checkpoint.
async fn bytes_on_disk(rig: &Rig, partitions: &[TopicPartition]) -> u64 {
    rig.node(0).log.checkpoint().await.unwrap();
    let of_file = |folder: &str, base: i64| {
        let path = segment_options().dir.join(format!("{folder}/{base:020}.log"));
        rig.cluster.disks[0].open(&path, false).map_or(0, |file| file.len().unwrap())
    };
    let of_partition = |of: &TopicPartition| {
        let folder = format!("t-{}", of.partition);
        (0..=rig.node(0).next_offset()).map(|base| of_file(&folder, base)).sum::<u64>()
    };
    partitions.iter().map(of_partition).sum()
}

/// Checks that the segments share their bundles, and that every record can be read.
async fn assert_shared_and_readable(rig: &Rig, partitions: &[TopicPartition], records: i64) {
    let (archive, puts) = (rig.archive(), rig.keys("/data/").len());
    assert!(puts as u64 <= archive.bytes() / BLOCK_BYTES + archive.bundles().count() as u64);
    assert!(puts * 10 <= archive.rows(), "{puts} PUTs for {} segments", archive.rows());
    let (segments, partitions) = (rig.node(0).segments.clone(), partitions.to_vec());
    let read = move || {
        for of in partitions {
            let expected: Vec<_> = (0..records).map(|offset| (offset, record(of, offset))).collect();
            assert_eq!(read_all(&segments, of), expected);
        }
    };
    tokio::task::spawn_blocking(read).await.unwrap();
}

async fn idle_segments_leave_the_disk(count: i32) {
    let large = |setup| Setup { disk: |gate| Arc::new(SizedDisk(gate, 1 << 40)), ..setup };
    let (mut rig, partitions) = start(131, count, "segment.ms=3600000", large).await;
    for offset in 0..2 {
        rig.produce(&partitions, offset, |of| record(of, offset)).await;
        assert_eq!(bytes_on_disk(&rig, &partitions).await, count as u64 * BATCH_BYTES);
        rig.set_clock((offset + 1) * 2 * HOUR_MS);
        // The segments share a bundle, so the first leaves only after all are sealed and uploaded.
        let deadline = Instant::now() + LONG * count.cast_unsigned().div_ceil(100);
        while !partitions.iter().all(|of| rig.first_local(0, *of) == Some(offset + 1)) {
            assert!(Instant::now() < deadline, "the idle segments are evicted in time");
            tokio::time::sleep(ROUND).await;
        }
        assert_eq!(bytes_on_disk(&rig, &partitions).await, 0);
    }
    // Empty segments are not sealed again.
    rig.set_clock(100 * HOUR_MS);
    rig.sweep().await;
    assert_eq!(rig.archive().rows(), 2 * count as usize);
    rig.restart().await;
    assert_shared_and_readable(&rig, &partitions, 2).await;
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_tiered_partitions_are_uploaded_in_few_puts_and_evicted_after_segment_ms() {
    idle_segments_leave_the_disk(PARTITIONS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "the long form of the test above"]
async fn ten_thousand_idle_tiered_partitions_are_uploaded_in_few_puts_and_evicted() {
    idle_segments_leave_the_disk(10_000).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_segments_of_slow_partitions_take_at_most_a_quarter_of_the_disk() {
    let small = |setup| Setup { disk: |gate| Arc::new(SizedDisk(gate, DISK_BYTES)), ..setup };
    let (rig, partitions) = start(132, PARTITIONS, "", small).await;
    for offset in 0..6 {
        rig.produce(&partitions, offset, |of| record(of, offset)).await;
        // The segment writer has caught up after a checkpoint.
        rig.node(0).log.checkpoint().await.unwrap();
        let local_bytes = |rig: &Rig| rig.node(0).segments.sizes().iter().map(|(_, bytes)| bytes).sum::<u64>();
        rig.until("the largest segments are evicted", |rig| local_bytes(rig) <= DISK_BYTES / 4).await;
        if offset == 1 {
            rig.sweep().await;
            assert_eq!(rig.archive().rows(), 0, "nothing is sealed while there is room");
        }
    }
    assert!(bytes_on_disk(&rig, &partitions).await <= DISK_BYTES / 4);
    rig.sweep().await;
    assert_shared_and_readable(&rig, &partitions, 6).await;
    rig.stop().await;
}

/// Reports this size, and never lacks space. The simulated disk would add up its files whenever it is asked.
#[derive(Debug)]
struct SizedDisk(GateDisk, u64);

impl Disk for SizedDisk {
    fn open(&self, path: &Path, create: bool) -> io::Result<Arc<dyn File>> {
        Disk::open(&self.0, path, create)
    }
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.create_dir_all(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }
    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.0.remove_file(path)
    }
    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.remove_dir_all(path)
    }
    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        self.0.list(path)
    }
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.0.sync_dir(path)
    }
    fn free_bytes(&self, _: &Path) -> io::Result<u64> {
        Ok(u64::MAX)
    }
    fn total_bytes(&self, _: &Path) -> io::Result<u64> {
        Ok(self.1)
    }
}
