//! Tests which writes bypass the page cache, and that reads return the same bytes either way.

use super::*;
use crate::config::limits::{CACHED_AFTER_A_READ_BYTES, UNCACHED_WRITE_BYTES_MIN};

const LARGE: usize = 20_000;

fn world(seed: u64) -> World {
    let mut world = World::new(seed);
    world.settings.segment_bytes = 1 << 30;
    world.create(1, "topic", 2);
    world
}

/// Writes a batch by itself; whether some of it went past the page cache.
fn goes_past(world: &mut World, number: i32, bytes: usize) -> bool {
    let before = world.disk.written_through_bytes();
    world.append(partition(1, number), opaque(1, bytes, world.log.len() as u8));
    world.flush();
    world.disk.written_through_bytes() > before
}

#[test]
fn large_segment_writes_bypass_the_page_cache_until_a_consumer_lags() {
    let mut world = world(1);
    assert!(goes_past(&mut world, 0, LARGE));
    assert!(!goes_past(&mut world, 0, UNCACHED_WRITE_BYTES_MIN as usize - 100));
    world.append(partition(1, 0), opaque(1, 100, 0));
    let read = |world: &World, from| world.segments.read(partition(1, 0), world.last_index(), Offset(from), 1, true);
    assert_eq!(read(&world, 2).unwrap().records, 1);
    assert!(goes_past(&mut world, 0, LARGE), "that was read from the tail");

    assert_eq!(read(&world, 0).unwrap().records, 1);
    assert!(goes_past(&mut world, 1, LARGE), "nobody reads the other partition");
    for _ in 0..CACHED_AFTER_A_READ_BYTES / LARGE as u64 {
        assert!(!goes_past(&mut world, 0, LARGE));
    }
    assert!(goes_past(&mut world, 0, LARGE), "the consumer has caught up, or is gone");
    world.assert_reads_as_expected();
}

#[test]
fn a_power_cut_after_direct_segment_writes_loses_nothing() {
    for seed in 0..20 {
        let mut world = world(seed);
        assert!(goes_past(&mut world, 0, LARGE + 411 * seed as usize));
        world.checkpoint().unwrap();
        assert!(goes_past(&mut world, 0, LARGE));
        world.append(partition(1, 0), opaque(1, LARGE, 9));
        let disk = world.disk.crash();
        let world = world.reopen(disk);
        world.flush();
        world.assert_reads_as_expected();
    }
}
