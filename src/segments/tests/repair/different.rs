//! Tests the repair between replicas whose compacted files differ.

use super::super::compaction::world_of_short_segments;
use super::*;
use crate::segments::partition::Archived;
use crate::segments::shared::compactor::Hold;
use crate::state::archive::{BundleId, Tenure};
use crate::state::command::Compact;

const DAY_MS: i64 = 86_400_000;

/// Returns the names of the log files, without leading zeros.
fn logs(world: &World) -> Vec<String> {
    let name = |path: String| {
        let (base, rest) = path.strip_suffix("log")?.rsplit_once('/')?.1.split_once('.')?;
        Some(format!("{}.{rest}log", base.parse::<i64>().ok()?))
    };
    files(&world.disk).into_keys().filter_map(name).collect()
}

/// Repairs all files of one replica from the other, and checks that it has the same values after a power cut.
fn assert_repaired(world: World, intact: &World) -> World {
    let values = world.values(OF);
    world.damage_every_log();
    assert!(world.repair(&others(&[intact])));
    assert_eq!(world.values(OF), values);
    world.checkpoint().unwrap();
    let survivor = world.disk.crash();
    let world = world.reopen(survivor);
    world.assert_intact();
    assert_eq!(world.values(OF), values);
    world
}

/// Returns a replica that compacts, merges and trims. One that `lags` has trimmed before it gets to the merge.
fn merged_and_trimmed(lags: bool) -> World {
    let mut world = keyed_replica(1);
    let hold = lags.then(|| Hold::new(&world.segments.shared));
    world.compact(20, 0);
    world.apply(Effects { compacted: vec![Compact::merge(OF, Offset(0)..Offset(20))], ..Effects::default() });
    world.publish();
    assert!(lags || world.settle());
    world.trim(OF, 9);
    world.flush();
    drop(hold);
    assert!(world.settle());
    from_files(world)
}

#[test]
fn replicas_that_merged_before_and_after_a_trim_repair_each_other() {
    assert_eq!(logs(&merged_and_trimmed(false)), ["0.23.log", "20.log"]);
    assert_eq!(logs(&merged_and_trimmed(true)), ["8.23.log", "20.log"]);
    for lags in [false, true] {
        assert_repaired(merged_and_trimmed(lags), &merged_and_trimmed(!lags));
    }
}

#[test]
fn a_repair_from_different_files_survives_a_power_cut_at_any_step() {
    let intact = merged_and_trimmed(true);
    for step in 1.. {
        let world = merged_and_trimmed(false);
        world.damage_every_log();
        world.disk.cut_power_in(step);
        let is_done = world.repair(&others(&[&intact])) && world.checkpoint().is_ok();
        let survivor = world.disk.crash();
        let world = world.reopen(survivor);
        let faults = verify(&world.disk, Path::new(DIR), &mut |_| ()).unwrap().faults;
        if !faults.is_empty() {
            assert!(!is_done, "a checkpoint makes the repair durable");
            world.scrub();
            assert!(world.repair(&others(&[&intact])), "step {step}");
        }
        assert_eq!(world.values(OF), intact.values(OF), "step {step}");
        if is_done {
            return assert!(step > 5, "it took {step} steps");
        }
    }
}

/// Appends a value of `a`, its tombstone and three more segments. All are compressed with `codec`.
fn with_deleted_key(codec: i16) -> World {
    let mut world = world_of_short_segments(1);
    world.append(OF, batch(0, codec, &[(Some("a"), Some("old")), (Some("b"), Some("1"))]));
    world.append(OF, batch(0, codec, &[(Some("a"), None), (Some("c"), Some("1"))]));
    for key in ["d", "e", "f", "g"] {
        world.append(OF, batch(0, 0, &[(Some(key), Some("1"))]));
    }
    world
}

/// Compacts it once for each time, and one segment further each time. The tombstone goes a day after the first.
fn compacted_at(codec: i16, times: &[i64]) -> World {
    let mut world = with_deleted_key(codec);
    for (now_ms, upto) in times.iter().zip(4..) {
        world.compact(upto, *now_ms);
    }
    assert!(world.settle());
    from_files(world)
}

#[test]
fn replicas_that_dropped_a_tombstone_in_different_compactions_repair_each_other() {
    // Release 0.4.0 kept the tombstones of a compaction that it had resumed.
    let (on_time, late, never) = ([0, DAY_MS, DAY_MS], [0, 0, DAY_MS], [0, 0, 0]);
    let names = [on_time, late, never].map(|times| logs(&compacted_at(0, &times))[1].clone());
    assert_eq!(names, ["2.8.log", "2.9.log", "2.log"]);
    for (own, other) in [(on_time, late), (late, on_time), (on_time, never), (never, on_time)] {
        let mut world = assert_repaired(compacted_at(0, &own), &compacted_at(0, &other));
        world.compact(7, DAY_MS);
        assert!(world.settle());
        assert_eq!(world.offsets(), [1, 3, 4, 5, 6, 7], "the next compaction drops a tombstone that was copied");
    }
}

#[test]
fn a_file_of_the_same_name_with_other_bytes_is_copied_under_a_free_name() {
    // Another build may compress the rewritten batches differently.
    let (world, intact) = (compacted_at(1, &[0, DAY_MS]), compacted_at(4, &[0, DAY_MS]));
    assert_eq!(logs(&world), logs(&intact));
    let world = assert_repaired(world, &intact);
    assert_eq!(logs(&world)[..2], ["0.8.log", "2.7.log"]);
    assert_repaired(intact, &world);
}

#[test]
fn a_replica_that_has_compacted_less_does_not_bring_a_deleted_key_back() {
    let (world, behind) = (compacted_at(0, &[0, DAY_MS]), from_files(with_deleted_key(0)));
    world.disk.damage(&log_at(&world, 0), 65, 1);
    let before = files(&world.disk);
    assert!(world.fetch(0, 1).is_err());
    assert!(!world.repair(&others(&[&behind])));
    assert!(files(&world.disk) == before);
    assert!(world.repair(&others(&[&behind, &compacted_at(3, &[0, DAY_MS])])));
    assert_eq!(world.offsets(), [1, 3, 4, 5, 6, 7]);
}

#[test]
fn a_segment_that_an_unfinished_compaction_has_processed_is_not_taken_from_a_replica_without_it() {
    let begin = || {
        let mut world = world_of_short_segments(1);
        world.append(OF, batch(0, 0, &[(Some("a"), Some("old")), (Some("b"), Some("1"))]));
        for key in ["c", "a", "d"] {
            world.append(OF, batch(0, 0, &[(Some(key), Some("1"))]));
        }
        world.compact(3, 0);
        assert!(world.settle());
        from_files(world)
    };
    let (mut world, behind) = (begin(), begin());
    // This stops the second compaction after it has dropped the old value.
    world.disk.damage(&log_at(&world, 2), 65, 1);
    world.compact(4, 0);
    assert!(world.settle());
    world.checkpoint().unwrap();
    world.disk.damage(&log_at(&world, 0), 65, 1);
    assert!(world.fetch(0, 1).is_err());
    assert!(!world.repair(&others(&[&behind])));
    assert_eq!(world.segments.damage_counts(), (2, 1), "only the identical file is repaired");
    let mut ahead = behind;
    ahead.compact(4, 0);
    assert!(ahead.settle());
    assert!(world.repair(&others(&[&ahead])) && world.settle());
    assert_eq!(world.offsets(), [1, 2, 3, 4]);
}

#[test]
fn a_node_that_cannot_read_a_tombstone_also_takes_the_older_segments() {
    let mut world = from_files(with_deleted_key(0));
    world.disk.damage(&log_at(&world, 2), 65, 1);
    let mut intact = with_deleted_key(0);
    for replica in [&mut world, &mut intact] {
        replica.compact(4, 0);
        replica.compact(5, DAY_MS);
        assert!(replica.merge(0..5));
    }
    assert_eq!(logs(&intact)[0], "0.9.log");
    assert!(world.repair(&others(&[&intact])));
    assert_compacts_like(&world, &intact);
    assert_eq!(world.offsets(), [1, 3, 4, 5, 6, 7]);
}

#[test]
fn a_different_file_with_a_wrong_checksum_is_not_copied() {
    let (world, other) = (merged_and_trimmed(true), merged_and_trimmed(false));
    // The batch at offset 8 moves into the gap before it, and so out of this node's segment.
    let size = other.fetch(9, 1).unwrap().len() as u64;
    other.disk.damage(&log_at(&other, 0), 2 * size + 7, 8 ^ 7);
    assert_eq!(content(&other.disk, &log_at(&other, 0))[2 * size as usize + 7], 7);
    world.disk.damage(&log_at(&world, 8), 65, 1);
    let before = files(&world.disk);
    assert!(world.fetch(9, 1).is_err());
    assert!(!world.repair(&others(&[&other])));
    assert!(files(&world.disk) == before);
}

#[test]
fn a_replaced_segment_needs_a_checkpoint_and_no_longer_counts_as_archived() {
    let world = merged_and_trimmed(true);
    let partition = world.segments.find(OF, world.last_index()).unwrap();
    let bundle = BundleId { tenure: Tenure { index: LogIndex(1), nonce: 0 }, number: 0 };
    let archived = Archived { bundle, bundle_len: 1, position: 0, unstamped_max: None, is_local: true };
    partition.files.lock().archived.insert(8, archived);
    world.damage_every_log();
    assert!(world.repair(&others(&[&merged_and_trimmed(false)])));
    assert!(partition.files.lock().archived.is_empty());
    assert!(world.segments.has_new_evictions());
}
