//! Tests when a fetch takes batches from the file although the tail has them too.

use super::damage::{LOG, OF};
use super::*;

/// Returns a partition whose batches are all in the tail, and written.
fn written(batches: u8, bytes: usize) -> World {
    let mut world = World::new(1);
    drop(world.segments);
    let options = SegmentOptions { tail_bytes_max: 1 << 20, ..options() };
    world.segments = Segments::open(Arc::new(world.disk.clone()), options).unwrap().0;
    world.settings = settings(10_000);
    world.create(1, "topic", 1);
    (0..batches).for_each(|n| world.append(OF, opaque(1, bytes, n)));
    world.flush();
    world
}

impl World {
    /// Compares a fetch with a read of the tail. Returns whether the fetch has used a file.
    fn sends_from_a_file(&self, visible: LogIndex, span: Span) -> bool {
        let summary = |(read, next): (ReadBatches, i64)| (read.concat().unwrap(), read.records, read.cut, next);
        let at_once = self.segments.read_to_send(OF, visible, span, false).unwrap();
        let (sent, next) = self.segments.read_to_send(OF, visible, span, true).unwrap().unwrap();
        let has_range = sent.bytes_held() < sent.bytes;
        assert!(at_once.is_none() || !has_range, "{span:?}");
        let in_tail = self.segments.read_tail(OF, visible, span).unwrap().unwrap();
        assert!(summary((sent, next)) == summary(in_tail), "{span:?} at {visible:?}");
        has_range
    }
}

fn all_from(offset: i64) -> Span {
    Span::new(Offset(offset), 1 << 20, true)
}

#[test]
fn a_backlog_of_small_batches_is_the_same_from_the_file_for_any_limit_and_visible_index() {
    let world = written(200, 39);
    for (from, visible) in [0, 7, 95, 100, 150].into_iter().flat_map(|from| [(from, 200), (from, 177)]) {
        for (bytes_max, until) in [(2_000, i64::MAX), (7_777, i64::MAX), (1 << 20, i64::MAX), (1 << 20, from + 21)] {
            let is_from_file = world.sends_from_a_file(LogIndex(visible), Span { bytes_max, until, ..all_from(from) });
            assert!(is_from_file || from == 95, "only five batches of its segment are left");
        }
    }
}

#[test]
fn the_end_of_the_log_and_large_batches_are_sent_from_memory() {
    let world = written(200, 39);
    assert!(!world.sends_from_a_file(world.last_index(), all_from(181)));
    assert!(!world.sends_from_a_file(world.last_index(), Span { bytes_max: 1_999, ..all_from(0) }));
    let world = written(40, 400);
    assert!(!world.sends_from_a_file(world.last_index(), all_from(0)));
}

#[test]
fn the_tail_serves_a_backlog_whose_file_is_damaged() {
    let world = written(200, 39);
    world.checkpoint().unwrap();
    world.disk.damage(Path::new(LOG), 4_080, 1);
    assert!(world.sends_from_a_file(world.last_index(), all_from(0)));
    world.sends_from_a_file(world.last_index(), all_from(40));
    assert_eq!(world.segments.damaged_segments(), 1);
}

#[test]
fn the_tail_serves_a_backlog_while_a_call_to_the_disk_is_slow() {
    let world = written(200, 39);
    let calls = &world.segments.shared.disk_calls;
    let call = calls.begin();
    assert!(world.sends_from_a_file(world.last_index(), all_from(0)), "it has only just begun");
    calls.is_one_overdue();
    assert!(!world.sends_from_a_file(world.last_index(), all_from(0)));
    drop(call);
    crate::testing::until("the file is used again", || world.sends_from_a_file(world.last_index(), all_from(0)));
}
