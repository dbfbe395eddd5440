//! Tests writes to many partitions: what they cost, and that no batch stays unwritten.

use super::*;
use crate::testing::until;

const PARTITIONS: i32 = 100;

/// Appends to every partition in each of 20 entries.
fn written(options: SegmentOptions) -> World {
    let disk = FaultyDisk::new(1);
    let (segments, _) = Segments::open(Arc::new(disk.clone()), options).unwrap();
    let mut world = World { disk, segments, settings: settings(1 << 20), ..World::new(1) };
    world.create(1, "topic", PARTITIONS);
    for _ in 0..20 {
        let appended = (0..PARTITIONS).map(|at| world.appended(partition(1, at), opaque(1, 500, 7))).collect();
        world.apply(Effects { appended, ..Effects::default() });
        world.publish();
    }
    world
}

#[test]
fn a_written_partition_takes_one_open_file_and_no_sync_before_the_checkpoint() {
    let world = written(SegmentOptions { open_files_max: 128, ..options() });
    world.flush();
    assert_eq!(world.disk.syncs(), World::new(1).disk.syncs());
    world.checkpoint().unwrap();
    let disk = world.disk.crash();
    world.reopen(disk).assert_reads_as_expected();
}

#[test]
fn gathered_batches_are_readable_at_once_and_are_written_when_idle_or_at_the_close() {
    let [idle, closed] = [(); 2].map(|()| written(SegmentOptions { unwritten_bytes_max: 64 << 20, ..options() }));
    closed.segments.close();
    idle.assert_reads_as_expected();
    until("all is written", || idle.segments.shared.queue.unwritten_bytes() == 0);
    assert!(files(&idle.disk) == files(&closed.disk));
}
