//! Tests the merge of compacted segments: what readers see, crashes, repairs, and a node that catches up.

use std::ops::Range;

use super::damage::OF;
use super::repair::{assert_compacts_like, compacted, keyed_replica, log_at, others};
use super::transfer::{catch_up, install, receive};
use super::*;
use crate::state::command::Compact;
use crate::types::records::sample::batch;

impl World {
    pub(super) fn merge(&mut self, offsets: Range<i64>) -> bool {
        let compacted = vec![Compact::merge(OF, Offset(offsets.start)..Offset(offsets.end))];
        self.apply(Effects { compacted, ..Effects::default() });
        self.publish();
        self.settle() && self.checkpoint().is_ok()
    }
}

fn merged(seed: u64) -> World {
    let mut world = compacted(keyed_replica(seed));
    assert!(world.merge(0..16));
    world
}

#[test]
fn a_merge_keeps_every_record_at_its_offset_and_removes_the_old_files() {
    let (before, after) = (compacted(keyed_replica(1)), merged(2));
    assert_eq!((before.sealed(), after.sealed()), (vec![4, 12, 16, 20], vec![16, 20]));
    assert_eq!(files(&after.disk).keys().filter(|name| name.ends_with(".log")).count(), 3);
    (0..=20).for_each(|offset| assert_eq!(after.fetch(offset, 1).unwrap(), before.fetch(offset, 1).unwrap()));
    after.scrub();
    assert_eq!(after.segments.damaged_segments(), 0);
}

#[test]
fn a_merge_survives_a_power_cut_at_any_step() {
    let good = merged(1);
    for step in 1..30 {
        let mut world = compacted(keyed_replica(u64::from(step)));
        world.disk.cut_power_in(step);
        world.merge(0..16);
        let disk = world.disk.crash();
        assert_compacts_like(&world.reopen(disk), &good);
    }
}

#[test]
fn a_damaged_segment_that_the_other_replicas_have_merged_is_copied_out_of_their_file() {
    let good = merged(1);
    for (base, is_compacted) in [(0, true), (8, true), (12, true), (0, false), (4, false), (12, false)] {
        let world = if is_compacted { compacted(keyed_replica(2)) } else { keyed_replica(2) };
        world.disk.damage(&log_at(&world, base), 65, 1);
        let mut world = if is_compacted { world } else { compacted(world) };
        assert!(world.merge(0..16) && world.repair(&others(&[&good])), "segment {base}");
        assert_compacts_like(&world, &good);
    }
}

#[test]
fn a_node_with_the_unmerged_segments_catches_up_with_the_merged_one() {
    let (good, mut behind) = (merged(1), compacted(keyed_replica(2)));
    let (staged, _) = receive(&good, &behind);
    install(&mut behind, staged).unwrap();
    catch_up(&good, &mut behind, good.log.len());
    assert_compacts_like(&behind, &good);
}

#[test]
fn a_merged_tombstone_stays_for_its_full_time() {
    const DAY_MS: i64 = 86_400_000;
    let mut world = World::new(1);
    world.settings = settings(1);
    world.create(1, "topic", 1);
    for key in ["a", "b", "c", "d", "e"] {
        world.append(OF, batch(0, 0, &[(Some(key), (key != "b").then_some("value"))]));
    }
    world.compact(1, 0);
    world.compact(2, 10);
    assert!(world.merge(0..2));
    for (upto, now_ms, has_tombstone) in [(3, DAY_MS + 9, true), (4, DAY_MS + 10, false)] {
        world.compact(upto, now_ms);
        assert!(world.settle());
        assert_eq!((world.sealed()[0], world.offsets().contains(&1)), (2, has_tombstone));
    }
}
