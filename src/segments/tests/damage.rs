//! Tests that reads, time queries, transfers and the scrub detect damage.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::time::{CODECS, timed};
use super::*;
use crate::disk::File;
use crate::segments::format::walk::{Rules, Source, Walk};
use crate::testing::until;

pub(super) const OF: TopicPartition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
pub(super) const LOG: &str = "/segments/topic-0/00000000000000000000.log";
pub(super) const BATCH_BYTES: u64 = 361;
/// Batches in a full segment.
pub(super) const BATCHES: u64 = 41;

/// Returns a replica with three segments of two-record batches, which are read from files.
pub(super) fn replica(seed: u64) -> World {
    let mut world = World::new(seed);
    world.settings = settings(BATCHES * BATCH_BYTES);
    world.create(1, "topic", 1);
    (0..100).for_each(|n| world.append(OF, opaque(2, 300, n)));
    from_files(world)
}

pub(super) fn from_files(world: World) -> World {
    world.checkpoint().unwrap();
    world.segments.close();
    let disk = world.disk.clone();
    world.reopen(disk)
}

impl World {
    pub(super) fn fetch(&self, from: u64, bytes_max: usize) -> Result<Vec<u8>, SegmentError> {
        let read = self.segments.read(OF, self.last_index(), Offset(from as i64), bytes_max, true)?;
        Ok(read.concat().unwrap().to_vec())
    }

    /// Runs the scrub until it has read everything once more.
    pub(super) fn scrub(&self) {
        let passes = || self.segments.shared.scrub.passes.load(Ordering::Relaxed);
        let goal = passes() + 2;
        self.segments.set_scrub_rate(1 << 40);
        until("the scrub has read everything", || passes() >= goal);
        self.segments.set_scrub_rate(0);
    }
}

#[test]
fn a_corrupt_batch_is_never_served_but_the_batches_before_it_are() {
    let world = replica(1);
    let good = world.expected_bytes(OF, world.last_index());
    // The first, an indexed, an ordinary and the last batch of the segment.
    for batch in [0, 12, 15, BATCHES - 1] {
        let start = batch * BATCH_BYTES;
        for at in (0..70).chain([BATCH_BYTES - 1]) {
            world.disk.damage(Path::new(LOG), start + at, 0x20);
            for bytes_max in [900, 1 << 20] {
                let error = world.fetch(2 * batch + 1, bytes_max).expect_err("it is damaged");
                assert!(matches!(&error, SegmentError::Damaged { path, .. } if path == Path::new(LOG)), "{error}");
                if batch > 0 {
                    let before = world.fetch(2 * batch - 1, bytes_max).unwrap();
                    assert!(before == good[(start - BATCH_BYTES) as usize..start as usize], "byte {at} of {batch}");
                }
            }
            world.disk.damage(Path::new(LOG), start + at, 0x20);
        }
    }
    assert_eq!(world.segments.damaged_segments(), 1);
}

#[test]
fn a_read_ends_before_a_damaged_segment_and_batches_after_the_damage_are_served() {
    let world = replica(2);
    let good = world.expected_bytes(OF, world.last_index());
    let second = format!("/segments/topic-0/{:020}.log", 2 * BATCHES);
    world.disk.damage(Path::new(&second), 100, 1);
    let end = (BATCHES * BATCH_BYTES) as usize;
    assert!(world.fetch(0, 1 << 20).unwrap() == good[..end]);
    assert_eq!(world.segments.damaged_segments(), 1);
    assert!(world.fetch(2 * BATCHES + 2, 1 << 20).unwrap() == good[end + BATCH_BYTES as usize..]);
}

#[test]
fn a_batch_whose_leader_epoch_contradicts_its_neighbours_is_not_served() {
    let world = replica(3);
    // Batches 6 to 12 have the epoch 2, and the newest term is 15.
    for wrong in [1, 3, 15] {
        world.disk.damage(Path::new(LOG), 9 * BATCH_BYTES + 15, 2 ^ wrong);
        assert_eq!(world.fetch(0, 1 << 20).unwrap().len() as u64, 9 * BATCH_BYTES, "epoch {wrong}");
        world.disk.damage(Path::new(LOG), 9 * BATCH_BYTES + 15, 2 ^ wrong);
    }
}

#[test]
fn an_unreadable_sector_fails_only_its_own_batch() {
    struct BadSector(Arc<dyn File>, u64);
    impl Source for BadSector {
        fn read_some(&self, buf: &mut [u8], position: u64) -> std::io::Result<usize> {
            match (position..position + buf.len() as u64).contains(&self.1) {
                true => Err(std::io::Error::from_raw_os_error(libc::EIO)),
                false => self.0.read_at(buf, position),
            }
        }
    }
    let world = replica(4);
    let (_, segment) = world.segments.shared.live_segment((OF, format::segment::SegmentName::appended(0))).unwrap();
    let source = BadSector(world.disk.open(Path::new(LOG), false).unwrap(), 5 * BATCH_BYTES + 200);
    let mut walk = Walk::whole(source, Rules::of(&segment, 15));
    (0..5).for_each(|_| assert!(walk.next().unwrap().is_some()));
    assert_eq!(walk.next().unwrap_err().resume.position, 5 * BATCH_BYTES);
}

pub(super) fn timed_replica(seed: u64) -> World {
    let mut world = World::new(seed);
    world.settings = settings(15_000);
    world.create(1, "topic", 1);
    (0..300).for_each(|n| world.append(OF, timed(&[1_000 + n * 10], CODECS[0])));
    from_files(world)
}

#[test]
fn a_damaged_time_index_or_timestamp_gives_no_wrong_offset() {
    let world = timed_replica(5);
    let offset_at = |n: i64| world.segments.offset_for_timestamp(OF, world.last_index(), 1_000 + n * 10);
    let index = Path::new(LOG).with_extension("timeindex");
    for at in 0..24 {
        world.disk.damage(&index, at, 0x04);
        for n in (0..200).step_by(7) {
            assert_eq!(offset_at(n).unwrap(), Some((1_000 + n * 10, Offset(n))), "byte {at}");
        }
        world.disk.damage(&index, at, 0x04);
    }
    assert_eq!(world.segments.damaged_segments(), 1);
    // The greatest timestamp of the first batch becomes negative.
    world.disk.damage(Path::new(LOG), 35, 0x80);
    assert!(matches!(offset_at(0), Err(SegmentError::Damaged { position: 0, .. })));
}

#[test]
fn a_checkpoint_transfer_never_sends_damaged_segment_bytes() {
    for (extension, at) in [("log", 4_090), ("log", 4_100), ("index", 5)] {
        let (leader, target) = (replica(6), World::new(7));
        let mut incoming = Incoming::begin(target.segments.clone(), leader.segments.offer().unwrap()).unwrap();
        leader.disk.damage(&Path::new(LOG).with_extension(extension), at, 1);
        let mut refused = 0;
        while let Some(asked) = incoming.wants() {
            match leader.segments.piece(&asked.want) {
                Ok(piece) => incoming.got(&asked, &piece).unwrap(),
                Err(error) => {
                    assert!(matches!(error, TransferError::Segments(SegmentError::Damaged { .. })), "{error}");
                    refused += 1;
                }
            }
        }
        // The damaged batch lies in two pieces.
        assert_eq!(refused, if extension == "log" { 2 } else { 1 });
        assert_eq!(leader.segments.damaged_segments(), 1);
    }
}

#[test]
fn the_scrub_finds_damage_in_every_kind_of_file_and_nothing_else() {
    for extension in ["log", "index", "timeindex"] {
        let world = timed_replica(8);
        world.scrub();
        assert_eq!(world.segments.damage_counts(), (0, 0));
        world.disk.damage(&Path::new(LOG).with_extension(extension), 7, 1);
        world.scrub();
        assert_eq!((world.segments.damaged_segments(), world.segments.damage_counts()), (1, (1, 0)), "{extension}");
    }
}

#[test]
fn the_segment_scrub_respects_its_rate_and_is_off_at_rate_zero() {
    let world = replica(9);
    let scrub = &world.segments.shared.scrub;
    std::thread::sleep(Duration::from_millis(100));
    assert_eq!(scrub.read_bytes.load(Ordering::Relaxed), 0);
    let began = Instant::now();
    world.segments.set_scrub_rate(200 * BATCH_BYTES);
    until("a pass has ended", || scrub.passes.load(Ordering::Relaxed) > 0);
    assert!(began.elapsed() >= Duration::from_millis(450), "{:?}", began.elapsed());
    assert!(scrub.read_bytes.load(Ordering::Relaxed) >= 100 * BATCH_BYTES);
}

#[test]
fn a_segment_stops_counting_as_damaged_once_it_or_its_topic_is_deleted() {
    let mut world = replica(10);
    world.disk.damage(Path::new(LOG), 100, 1);
    world.disk.damage(Path::new(&format!("/segments/topic-0/{:020}.log", 2 * BATCHES)), 100, 1);
    world.scrub();
    assert_eq!(world.segments.damaged_segments(), 2);
    world.trim(OF, 2 * BATCHES as i64);
    world.flush();
    assert_eq!(world.segments.damaged_segments(), 1);
    world.delete(1);
    world.flush();
    assert_eq!(world.segments.damaged_segments(), 0);
}
