//! Tests which batches a read passes over because they were verified a moment ago, and which it must verify.

use super::damage::{BATCH_BYTES, BATCHES, LOG, OF, from_files, replica};
use super::repair::others;
use super::*;

const SEGMENT: usize = (BATCHES * BATCH_BYTES) as usize;

impl World {
    fn flip_a_bit_of(&self, batch: u64) {
        self.disk.damage(Path::new(LOG), batch * BATCH_BYTES + 100, 1);
    }

    /// Returns how many batches a read of the first segment gets.
    fn batches_served(&self) -> u64 {
        self.fetch(0, SEGMENT).unwrap().len() as u64 / BATCH_BYTES
    }
}

#[test]
fn a_read_verifies_every_batch_that_no_earlier_read_has_verified() {
    for damaged in 1..BATCHES {
        let world = replica(1);
        world.flip_a_bit_of(damaged);
        // Other readers come up to the damage, and begin after it.
        assert_eq!(world.fetch(0, (damaged * BATCH_BYTES) as usize).unwrap().len() as u64, damaged * BATCH_BYTES);
        world.fetch(2 * damaged + 2, SEGMENT).unwrap();
        assert_eq!(world.segments.damaged_segments(), 0);
        assert_eq!((world.batches_served(), world.segments.damaged_segments()), (damaged, 1));
    }
}

#[test]
fn a_second_read_trusts_the_first_until_the_scrub_finds_damage_and_a_repair_ends_all_trust() {
    let (world, good) = (replica(1), replica(2));
    assert_eq!(world.batches_served(), BATCHES);
    world.flip_a_bit_of(20);
    assert_eq!(world.batches_served(), BATCHES);
    world.scrub();
    assert_eq!(world.batches_served(), 20);
    assert!(world.repair(&others(&[&good])));
    assert!(files(&world.disk) == files(&good.disk));
    world.flip_a_bit_of(10);
    assert_eq!(world.batches_served(), 10);
}

#[test]
fn a_read_returns_the_same_batches_whatever_was_read_before() {
    let mut world = World::new(1);
    world.settings = settings(30_000);
    world.create(1, "topic", 1);
    (0..150).for_each(|n: u8| world.append(OF, opaque(1 + i32::from(n % 3), (usize::from(n) * 7_919) % 1_500, n)));
    let world = from_files(world);
    let read = |span| {
        let (read, next) = world.segments.read_span(OF, world.last_index(), span).unwrap();
        (read.concat().unwrap(), read.records, read.cut, next)
    };
    let spans = (0..290).flat_map(|from| {
        let limits = [(1_000, i64::MAX), (7_001, i64::MAX), (40_000, i64::MAX), (40_000, from + 23)];
        limits.map(|(bytes_max, until)| Span { from, until, bytes_max, at_least_one: true })
    });
    let first = |span| {
        world.segments.shared.verifications.clear();
        read(span)
    };
    let expected: Vec<_> = spans.clone().map(first).collect();
    assert!(spans.map(read).eq(expected));
}

#[test]
fn a_run_of_small_batches_in_memory_is_one_piece() {
    let mut world = World::new(1);
    world.create(1, "topic", 1);
    [10, 20, 500, 30].into_iter().for_each(|bytes| world.append(OF, opaque(1, bytes, 0)));
    let read = world.segments.read_memory(OF, world.last_index(), Offset(0), 1 << 20, true).unwrap().unwrap();
    // The large batch is not copied, except for its first 16 bytes.
    assert_eq!(read.pieces.iter().map(ReadPiece::len).collect::<Vec<_>>(), [71 + 81 + 16, 561 - 16, 91]);
    assert!(read.concat().unwrap() == world.expected_bytes(OF, world.last_index()));
}
