//! Tests a full disk, a full queue and a failing disk.

use super::*;
use crate::config::limits::FREE_BYTES_MIN;
use crate::testing::until;

/// Sets the capacity of a disk so that this much is free.
pub(super) fn leave_free(disk: &FaultyDisk, bytes: u64) {
    disk.set_capacity(u64::MAX);
    disk.set_capacity(u64::MAX - disk.free_bytes(Path::new(DIR)).unwrap() + bytes);
}

fn checkpoint_with_state(world: &World, bytes: usize) -> Result<(), SegmentError> {
    let (done, waiting) = mpsc::channel();
    let applied = Some((world.last_index(), term_at(world.last_index())));
    let on_done = Box::new(move |result| done.send(result).unwrap());
    world.segments.checkpoint(applied, Bytes::new(), Box::new(move || Ok(vec![0; bytes])), on_done);
    waiting.recv().unwrap()
}

#[test]
fn the_minimum_free_space_grows_with_the_checkpoint_also_before_it_is_written_and_after_a_restart() {
    let mut world = World::new(1);
    world.create(1, "topic", 1);
    leave_free(&world.disk, FREE_BYTES_MIN + (1 << 20));
    until("the disk is looked at", || world.segments.room_bytes() == 1 << 20);
    let metadata = Bytes::from(vec![0; 10 << 20]);
    world.segments.apply(world.next_index(), Term(1), &Effects::default(), &[metadata]);
    until("the state may have grown by that much", || world.segments.is_out_of_space());

    checkpoint_with_state(&world, 10 << 20).unwrap();
    let disk = world.disk.crash();
    let (segments, _) = Segments::open(Arc::new(disk.clone()), options()).unwrap();
    for segments in [&world.segments, &segments] {
        assert_eq!((segments.needed_free_bytes() - FREE_BYTES_MIN) >> 20, 2, "the minimum allows for 8 MiB");
    }
    let world = World { disk, segments, ..world };
    checkpoint_with_state(&world, 100).unwrap();
    until("the minimum is as before", || !world.segments.is_out_of_space());
}

#[test]
fn a_checkpoint_that_does_not_fit_leaves_no_file_and_raises_the_minimum_free_space() {
    let mut world = World::new(1);
    world.create(1, "topic", 1);
    world.checkpoint().unwrap();
    leave_free(&world.disk, 1 << 20);
    assert!(checkpoint_with_state(&world, 10 << 20).is_err());
    assert_eq!(world.disk.list(Path::new(DIR)).unwrap(), [Path::new("manifest")]);
    assert_eq!(world.disk.free_bytes(Path::new(DIR)).unwrap(), 1 << 20);
    assert!(world.segments.needed_free_bytes() > FREE_BYTES_MIN && world.segments.failure().is_none());
}

#[test]
fn a_nearly_full_disk_frees_deleted_files_that_only_an_abandoned_offer_holds() {
    let mut world = World::new(1);
    world.create(1, "topic", 1);
    world.append(partition(1, 0), opaque(1, 100, 0));
    world.checkpoint().unwrap();
    let began = std::time::Instant::now();
    world.segments.offer().unwrap();
    world.delete(1);
    world.checkpoint().unwrap();
    leave_free(&world.disk, FREE_BYTES_MIN);
    until("the files are gone", || world.disk.list(Path::new(DIR)).unwrap() == [Path::new("manifest")]);
    assert!(began.elapsed().as_millis() < crate::config::limits::TRANSFER_IDLE_MS_MAX.into());
}

#[test]
fn segment_writes_lose_nothing_on_a_full_disk_and_resume_when_space_returns() {
    let mut world = World::new(1);
    world.create(1, "topic", 1);
    world.append(partition(1, 0), opaque(1, 100, 0));
    world.flush();
    world.disk.set_capacity(1_000);
    (1..9).for_each(|n| world.append(partition(1, 0), opaque(1, 700, n)));
    until("the disk is full", || world.segments.is_full());
    world.assert_reads_as_expected();
    assert_eq!(world.segments.failure(), None);
    world.disk.set_capacity(u64::MAX);
    until("the space is seen", || !world.segments.is_full());
    world.flush();
    assert!(!world.segments.is_full());
    world.assert_reads_as_expected();
}

#[test]
fn a_checkpoint_that_finds_no_space_leaves_the_old_one() {
    let mut world = World::new(1);
    world.create(1, "topic", 1);
    world.append(partition(1, 0), opaque(1, 100, 0));
    world.checkpoint().unwrap();
    let free = |world: &World| world.disk.free_bytes(Path::new(DIR)).unwrap();
    let used = u64::MAX - free(&world);
    world.disk.set_capacity(used + 10);
    assert!(matches!(world.checkpoint(), Err(SegmentError::Io { .. })));
    assert_eq!(world.segments.failure(), None);
    let survivor = world.disk.crash();
    survivor.set_capacity(u64::MAX);
    world.reopen(survivor).assert_reads_as_expected();
}

#[test]
fn the_free_space_estimate_charges_recent_appends_for_both_the_wal_and_segments() {
    const ROOM: u64 = 1_000_000;
    let mut world = World::new(1);
    world.create(1, "topic", 1);
    world.flush();
    let used = u64::MAX - world.disk.free_bytes(Path::new(DIR)).unwrap();
    world.disk.set_capacity(used + FREE_BYTES_MIN + ROOM);
    until("the disk is looked at", || world.segments.room_bytes() == ROOM);
    (0..3).for_each(|n| world.append(partition(1, 0), opaque(1, 200_000, n)));
    assert!(world.segments.is_out_of_space(), "1,200,000 bytes and more");
    // There is no log in this test.
    until("the disk is looked at again", || (300_000..400_000).contains(&world.segments.room_bytes()));
    assert!(!world.segments.is_out_of_space());
}

#[test]
fn segments_report_full_while_unwritten_bytes_exceed_their_limit() {
    let mut world = World::new(1);
    world.create(1, "topic", 1);
    world.disk.set_capacity(0);
    let limit = options().unwritten_bytes_max;
    (0..limit / 100_000 + 1).for_each(|n| world.append(partition(1, 0), opaque(1, 100_000, n as u8)));
    assert!(world.segments.is_full());
    world.disk.set_capacity(u64::MAX);
    world.flush();
    // The writer may have looked at the disk last while it was full.
    until("all is written, and the space is seen", || !world.segments.is_full());
}

#[test]
fn the_unwritten_bytes_limit_counts_the_overhead_of_each_batch() {
    let mut world = World::new(1);
    world.create(1, "topic", 1);
    world.disk.set_capacity(0);
    let tiny = opaque(1, 1, 7);
    let each = tiny.size_bytes() + SEGMENT_BATCH_OVERHEAD_BYTES;
    let fitting = options().unwritten_bytes_max.div_ceil(each);
    (1..fitting).for_each(|_| world.append(partition(1, 0), tiny.clone()));
    assert!(!world.segments.is_behind());
    world.append(partition(1, 0), tiny);
    assert!(world.segments.is_behind());
    world.disk.set_capacity(u64::MAX);
    world.flush();
    assert!(!world.segments.is_behind(), "what is taken off is what was put on");
}

#[test]
fn closing_segments_on_a_full_disk_does_not_hang_or_lose_records() {
    let mut world = World::new(1);
    world.create(1, "topic", 1);
    world.disk.set_capacity(0);
    world.append(partition(1, 0), opaque(1, 100, 0));
    until("the disk is full", || world.segments.is_full());
    world.segments.close();
    assert!(world.checkpoint().is_err(), "a checkpoint after the end is answered");
    let survivor = world.disk.crash();
    survivor.set_capacity(u64::MAX);
    world.reopen(survivor).assert_reads_as_expected();
}

#[test]
fn a_failed_segment_sync_is_fatal_and_names_the_file() {
    let mut world = World::new(1);
    world.create(1, "topic", 1);
    world.append(partition(1, 0), opaque(1, 100, 0));
    world.disk.fail_sync_in(1);
    assert!(world.checkpoint().is_err());
    let failure = world.segments.failure().expect("failed");
    assert!(failure.contains("/segments/topic-0/00000000000000000000.log"), "{failure}");
    assert!(world.segments.is_full());
    assert!(world.checkpoint().is_err(), "no checkpoint after a failed sync");
}
