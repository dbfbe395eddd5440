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
    // Only the newest index entries are left.
    idle.flush();
    assert!(files(&idle.disk) == files(&closed.disk));
}

#[test]
fn index_entries_are_readable_from_memory_and_reach_their_files_with_the_checkpoint() {
    let mut world = written(SegmentOptions { tail_bytes_max: 0, ..options() });
    world.flush();
    for _ in 0..20 {
        let appended = vec![world.appended(partition(1, 0), opaque(1, 500, 8))];
        world.apply(Effects { appended, ..Effects::default() });
        world.publish();
    }
    let shared = world.segments.shared.clone();
    until("all is written", || shared.queue.unwritten_bytes() == 0);
    let (of, keys) = (shared.table.read()[&partition(1, 0)].clone(), shared.files.index_tails.keys());
    assert_eq!(keys.len(), 1, "equal timestamps add nothing to the time index");
    let check = || keys.iter().for_each(|key| shared.check_index(&of, &of.segment_at(0).unwrap(), key.2).unwrap());
    check();
    world.assert_reads_as_expected();
    world.checkpoint().unwrap();
    assert_eq!((shared.files.index_tails.keys(), world.segments.damaged_segments()), (Vec::new(), 0));
    check();
}
