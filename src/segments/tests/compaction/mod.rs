//! Tests compaction: which records remain, what readers see, and crash recovery.

mod replicas;

use super::damage::from_files;
use super::repair::log_at;
use super::transfer::{catch_up, install, receive};
use super::*;
use crate::segments::shared::compactor::Hold;
use crate::state::command::Compact;
use crate::types::records::sample::{Pair, batch, pairs};

const OF: TopicPartition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
const DAY_MS: i64 = 86_400_000;

/// (offset, key, value)
type Line = (i64, String, String);

impl World {
    /// An entry of that time that compacts what ends at `upto` or in front of it.
    pub(super) fn compact(&mut self, upto: i64, now_ms: i64) {
        let compacted = vec![Compact { of: OF, upto: Offset(upto), delete_retention_ms: DAY_MS }];
        self.apply(Effects { now_ms, compacted, ..Effects::default() });
        self.publish();
    }

    /// Waits until nothing is left to compact. Returns false if the writer failed.
    pub(super) fn settle(&self) -> bool {
        let writer_settles = || {
            let (done, waiting) = mpsc::channel();
            self.segments.shared.queue.push(vec![Job::Settle(done)]);
            waiting.recv().is_ok()
        };
        // The writer does not wait for a compaction that it has cancelled, but must then take its last reports.
        writer_settles() && {
            self.segments.shared.compactor.await_idle();
            writer_settles()
        }
    }

    /// Returns the records that are not tombstones.
    pub(super) fn values(&self, of: TopicPartition) -> Vec<Line> {
        self.lines(of, 900).into_iter().filter(|(_, _, value)| value != "-").collect()
    }

    /// All records, as a client reads them that asks for so many bytes at a time.
    fn lines(&self, of: TopicPartition, bytes_max: usize) -> Vec<Line> {
        let visible = self.last_index();
        let Bounds { log_start_offset, high_watermark } = self.segments.bounds(of, visible).unwrap();
        let (start, mut from, mut lines) = (log_start_offset.0, log_start_offset.0, Vec::new());
        while from < high_watermark.0 {
            let read = self.segments.read(of, visible, Offset(from), bytes_max, true).unwrap();
            let mut bytes = read.concat().unwrap();
            assert!(!bytes.is_empty(), "something follows {from}");
            while !bytes.is_empty() {
                let size = 12 + i32::from_be_bytes(bytes[8..12].try_into().unwrap()) as usize;
                let batch = RecordBatch::stored(bytes.split_to(size));
                assert!(batch.is_whole() && batch.base_offset() + i64::from(batch.last_offset_delta()) >= from);
                let at = |(delta, key, value)| (batch.base_offset() + delta, key, value);
                lines.extend(pairs(&batch).into_iter().map(at).filter(|(offset, ..)| *offset >= start));
                from = batch.base_offset() + i64::from(batch.last_offset_delta()) + 1;
            }
        }
        lines
    }

    pub(super) fn offsets(&self) -> Vec<i64> {
        self.lines(OF, 700).into_iter().map(|(offset, ..)| offset).collect()
    }

    /// Offsets behind the segments that are not appended to.
    pub(super) fn sealed(&self) -> Vec<i64> {
        self.flush();
        let segments = self.segments.facts(&[OF]).remove(0).segments;
        segments.split_last().map_or(Vec::new(), |(_, sealed)| sealed.iter().map(|segment| segment.next.0).collect())
    }
}

fn world(seed: u64) -> World {
    let mut world = World::new(seed);
    world.create(1, "topic", 1);
    world
}

/// Every batch is a segment.
pub(super) fn world_of_short_segments(seed: u64) -> World {
    let mut world = World::new(seed);
    world.settings = settings(1);
    world.create(1, "topic", 1);
    world
}

#[test]
fn compaction_keeps_each_keys_last_record_at_its_offset_and_skips_the_active_segment() {
    for codec in 0..=4 {
        let mut world = world_of_short_segments(1);
        let first = [(Some("a"), Some("1")), (Some("b"), Some("1")), (None, Some("no key")), (Some("c"), Some("1"))];
        world.append(OF, batch(0, codec, &first));
        world.append(OF, batch(0, codec, &[(Some("a"), Some("2")), (Some("a"), Some("3")), (Some("d"), None)]));
        world.append(OF, batch(0, codec, &[(Some("c"), Some("4")), (Some("b"), Some("5")), (Some("b"), Some("6"))]));
        let before = world.lines(OF, 700);
        assert_eq!(world.sealed(), [4, 7]);
        world.compact(7, 0);
        assert!(world.settle());
        // Nothing of the third is looked at, so `b` and `c` of the first stay.
        assert_eq!(world.offsets(), [1, 3, 5, 6, 7, 8, 9], "codec {codec}");
        for bytes_max in [1, 200, 1 << 20] {
            assert!(world.lines(OF, bytes_max).iter().all(|line| before.contains(line)), "each is what it was");
        }
    }
}

#[test]
fn compaction_removes_a_tombstone_after_delete_retention_ms() {
    let mut world = world_of_short_segments(1);
    world.append(OF, batch(0, 0, &[(Some("a"), Some("1")), (Some("b"), Some("1"))]));
    for record in [(Some("a"), None), (Some("e"), Some("1")), (Some("f"), Some("1"))] {
        world.append(OF, batch(0, 0, &[record]));
    }
    let mut left_at = |upto, now_ms| {
        world.compact(upto, now_ms);
        assert!(world.settle());
        let left = world.offsets();
        world.append(OF, batch(0, 0, &[(Some("g"), Some("1"))]));
        left
    };
    assert_eq!(left_at(3, 10), [1, 2, 3, 4]);
    assert_eq!(left_at(4, 9 + DAY_MS), [1, 2, 3, 4, 5]);
    assert_eq!(left_at(5, 10 + DAY_MS), [1, 3, 4, 5, 6]);
}

#[test]
fn compaction_keeps_a_tombstone_that_follows_undecodable_records() {
    let mut world = world_of_short_segments(1);
    // There may be an older value of `a` in it, which would come back.
    world.append(OF, opaque(1, 900, 7));
    world.append(OF, batch(0, 0, &[(Some("a"), None)]));
    for now_ms in [10, 10 + DAY_MS, 10 + 2 * DAY_MS] {
        world.append(OF, batch(0, 0, &[(Some("b"), Some("1"))]));
        let sealed = world.sealed().len() as i64;
        world.compact(sealed, now_ms);
        assert!(world.settle());
    }
    let read = world.segments.read(OF, world.last_index(), Offset(1), 1, true).unwrap();
    assert_eq!(RecordBatch::stored(read.concat().unwrap()).base_offset(), 1);
}

/// Returns a replica whose second compaction may drop the tombstone at offset 1. With `restarts`, the node restarts
/// when that compaction has finished only the first segment.
fn after_two_compactions(first: RecordBatch, restarts: bool) -> World {
    let mut world = world_of_short_segments(1);
    world.append(OF, first);
    world.append(OF, batch(0, 0, &[(Some("a"), None), (Some("b"), Some("1"))]));
    world.append(OF, batch(0, 0, &[(Some("c"), Some("1"))]));
    world.append(OF, batch(0, 0, &[(Some("d"), Some("1"))]));
    world.compact(3, 0);
    assert!(world.settle());
    world.checkpoint().unwrap();
    // Damage stops the compaction at the second segment.
    let flip = |world: &World| world.disk.damage(&log_at(world, 1), 65, u8::from(restarts));
    flip(&world);
    world.compact(4, DAY_MS);
    assert!(world.settle());
    if restarts {
        assert_eq!(world.segments.compactions(), 1);
        flip(&world);
        world = from_files(world);
        assert!(world.settle());
    }
    world.checkpoint().unwrap();
    world
}

#[test]
fn a_compaction_that_resumes_after_a_restart_drops_the_same_tombstones() {
    let decodable = batch(0, 0, &[(Some("z"), Some("1"))]);
    for (first, keeps_tombstone) in [(decodable, false), (opaque(1, 900, 7), true)] {
        let [steady, restarted] = [false, true].map(|restarts| after_two_compactions(first.clone(), restarts));
        let second = RecordBatch::stored(restarted.fetch(1, 1).unwrap().into());
        assert_eq!(second.record_count(), 1 + i32::from(keeps_tombstone));
        assert!(files(&restarted.disk) == files(&steady.disk));
    }
}

#[test]
fn compaction_with_more_keys_than_its_map_holds_gives_the_same_result_in_several_passes() {
    let mut world = world(1);
    for round in 0..4 {
        for chunk in 0..20 {
            let keys: Vec<String> = (0..10).map(|n| format!("key {}", chunk * 10 + n)).collect();
            let value = format!("round {round} {}", "v".repeat(20));
            let records: Vec<Pair<'_>> = keys.iter().map(|key| (Some(key.as_str()), Some(value.as_str()))).collect();
            world.append(OF, batch(0, (chunk % 5) as i16, &records));
        }
    }
    let upto = *world.sealed().last().unwrap();
    let newest = |lines: &[Line], below: i64| {
        let mut newest = BTreeMap::new();
        for (offset, key, _) in lines.iter().filter(|(offset, ..)| *offset < below) {
            newest.insert(key.clone(), *offset);
        }
        newest.into_values().collect::<std::collections::BTreeSet<_>>()
    };
    let before = world.lines(OF, 1 << 20);
    let expected = newest(&before, upto);
    assert!(expected.len() > 3 * crate::config::limits::COMPACTION_KEYS_MAX);
    world.compact(upto, 0);
    assert!(world.settle());
    let left: std::collections::BTreeSet<i64> = world.offsets().into_iter().filter(|offset| *offset < upto).collect();
    assert_eq!(left, expected);
}

#[test]
fn compaction_keeps_replaced_files_until_the_next_checkpoint_and_resumes_after_a_restart() {
    let mut world = world_of_short_segments(1);
    for value in ["1", "2", "3"] {
        world.append(OF, batch(0, 0, &[(Some("a"), Some(value)), (Some(value), Some("only"))]));
    }
    world.checkpoint().unwrap();
    let format = |world: &World| content(&world.disk, Path::new("/segments/manifest"))[8];
    assert_eq!(format(&world), 3, "as before there was compaction");
    world.compact(4, 0);
    assert!(world.settle());
    let (old, new) = (String::new(), format!(".{}", world.last_index().0));
    let is_there = |world: &World, name: &str| {
        files(&world.disk).contains_key(&format!("/segments/topic-0/00000000000000000000{name}.log"))
    };
    assert!(is_there(&world, &old) && is_there(&world, &new), "the manifest names the old one");
    // Back to the manifest: the entry comes again.
    let survivor = world.disk.crash();
    let world = world.reopen(survivor);
    assert!(world.settle());
    assert_eq!(world.offsets(), [1, 2, 3, 4, 5]);
    world.checkpoint().unwrap();
    assert!(!is_there(&world, &old) && is_there(&world, &new));
    assert_eq!(format(&world), 4);
    let disk = world.disk.clone();
    world.segments.close();
    let world = world.reopen(disk);
    assert_eq!(world.offsets(), [1, 2, 3, 4, 5]);
    let clean: Vec<bool> = world.segments.facts(&[OF])[0].segments.iter().map(|segment| segment.compacted).collect();
    assert_eq!(clean, [true, true, false]);
}

#[test]
fn timestamp_lookups_find_the_records_left_by_compaction() {
    let mut world = world_of_short_segments(1);
    world.append(OF, batch(1_000, 3, &[(Some("a"), Some("1")), (Some("b"), Some("1")), (Some("c"), Some("1"))]));
    world.append(OF, batch(2_000, 3, &[(Some("a"), Some("2")), (Some("c"), Some("2"))]));
    world.append(OF, batch(3_000, 3, &[(Some("z"), Some("1"))]));
    world.compact(5, 0);
    assert!(world.settle());
    assert_eq!(world.offsets(), [1, 3, 4, 5]);
    let found = [0, 1_001, 1_002, 2_001, 2_002]
        .map(|at| world.segments.offset_for_timestamp(OF, world.last_index(), at).unwrap().expect("there is one"));
    assert_eq!(found, [(1_001, 1), (1_001, 1), (2_000, 3), (2_001, 4), (3_000, 5)].map(|(at, of)| (at, Offset(of))));
    assert_eq!(world.segments.max_timestamp(OF, world.last_index()).unwrap(), Some((3_000, Offset(5))));
}

#[test]
fn compaction_keeps_undecodable_records_and_changes_nothing_if_a_segment_is_damaged() {
    let mut world = world_of_short_segments(1);
    world.append(OF, opaque(3, 900, 7));
    for value in ["1", "2", "3"] {
        world.append(OF, batch(0, 0, &[(Some("a"), Some(value))]));
    }
    world.checkpoint().unwrap();
    let path = Path::new("/segments/topic-0/00000000000000000000.log");
    world.disk.damage(path, 300, 1);
    world.compact(5, 0);
    assert!(world.settle());
    assert_eq!(world.segments.failure(), None);
    assert!(world.segments.facts(&[OF])[0].segments.iter().all(|segment| !segment.compacted));
    assert!(world.segments.facts(&[OF])[0].compacting, "the leader asks for no more");
    world.disk.damage(path, 300, 1);
    world.compact(5, 0);
    assert!(world.settle());
    let read = |from| {
        let read = world.segments.read(OF, world.last_index(), Offset(from), 1, true).unwrap();
        (read.bytes, RecordBatch::stored(read.concat().unwrap()).base_offset())
    };
    assert_eq!(read(0), (961, 0), "nobody knows its keys");
    assert_eq!(read(3).1, 4, "`a` was written again");
}

#[test]
fn a_power_cut_at_any_step_of_compaction_recovers_to_the_same_files() {
    let begin = |seed| {
        let mut world = world_of_short_segments(seed);
        for value in ["1", "2", "3", "4"] {
            let records = [(Some("a"), Some(value)), (Some(value), Some("only")), (Some("b"), None)];
            world.append(OF, batch(0, 1, &records));
        }
        world.checkpoint().unwrap();
        world
    };
    // Whether all of it was done, and is durable.
    let go_on = |world: &mut World| {
        world.compact(9, 5);
        let first = world.settle() && world.checkpoint().is_ok();
        world.append(OF, batch(0, 0, &[(Some("a"), Some("5"))]));
        world.compact(12, 5 + DAY_MS);
        world.settle() && world.checkpoint().is_ok() && first
    };
    let mut undisturbed = begin(0);
    assert!(go_on(&mut undisturbed));
    assert_eq!(undisturbed.offsets(), [1, 4, 7, 9, 10, 11, 12]);
    let mut cut = 0;
    loop {
        cut += 1;
        let mut world = begin(cut);
        world.disk.cut_power_in(cut as u32);
        let finished = go_on(&mut world);
        let survivor = world.disk.crash();
        let world = world.reopen(survivor);
        assert!(world.settle());
        world.checkpoint().unwrap();
        assert_eq!(world.offsets(), undisturbed.offsets(), "cut at {cut}");
        assert!(files(&world.disk) == files(&undisturbed.disk), "cut at {cut}");
        if finished {
            break;
        }
    }
    assert!(cut > 40, "it took {cut} steps");
}

/// Six segments of which little is left once they are compacted.
fn worn(world: &mut World) {
    for value in ["1", "2", "3", "4", "5", "6"] {
        let long = value.repeat(300);
        world.append(
            OF,
            batch(0, 0, &[(Some("a"), Some(&long)), (Some(value), Some("only")), (Some("b"), Some(value))]),
        );
    }
}

#[test]
fn catch_up_replaces_local_segments_with_the_compacted_ones() {
    let mut leader = world_of_short_segments(1);
    worn(&mut leader);
    let behind = leader.log.clone();
    leader.compact(15, 0);
    assert!(leader.settle());
    leader.append(OF, batch(0, 0, &[(Some("c"), Some("1"))]));
    leader.checkpoint().unwrap();
    let mut target = World::new(2);
    for step in behind {
        target.settings = step.settings.clone();
        target.apply(step.effects);
        target.publish();
    }
    target.checkpoint().unwrap();
    let (staged, progress) = receive(&leader, &target);
    assert!(progress.total < 2_000, "only rewritten segments and the last: {progress:?}");
    install(&mut target, staged).unwrap();
    catch_up(&leader, &mut target, leader.log.len());
    target.checkpoint().unwrap();
    leader.flush();
    assert_eq!(target.offsets(), leader.offsets());
    assert!(files(&target.disk) == files(&leader.disk));
}

#[test]
fn a_power_cut_while_replacing_differently_compacted_files_leaves_the_old_or_the_new() {
    // What another build might make of the same segments.
    let compacted = |seed, length: usize| {
        let mut world = world_of_short_segments(seed);
        for value in ["1", "2", "3", "4", "5", "6"] {
            // Only rewritten segments differ: the last two segments stay as they are.
            let only = value.repeat(if value < "5" { length } else { 1 });
            world.append(OF, batch(0, 0, &[(Some("a"), Some("1")), (Some(value), Some(&only))]));
        }
        world.compact(10, 0);
        assert!(world.settle());
        world.checkpoint().unwrap();
        world
    };
    let mut leader = compacted(1, 50);
    leader.append(OF, batch(0, 0, &[(Some("c"), Some("1"))]));
    leader.checkpoint().unwrap();
    let (mut old, mut new) = (0, 0);
    for step in 1.. {
        let mut target = compacted(1_000 + u64::from(step), 300);
        let before = target.lines(OF, 700);
        let (staged, _) = receive(&leader, &target);
        target.disk.cut_power_in(step);
        let done = install(&mut target, staged).is_ok();
        let disk = target.disk.crash();
        drop(target.segments);
        let found = verify(&disk, &options().dir, &mut |_| ()).expect("a manifest");
        assert!(found.faults.is_empty() && found.batches > 0, "step {step}: {:?}", found.faults);
        let (segments, checkpoint) = Segments::open(Arc::new(disk.clone()), options()).expect("one of both is whole");
        let is_new = checkpoint.expect("there was one").received;
        let target = World { disk, segments, log: leader.log.clone(), ..World::new(0) };
        let (index, lines) = (leader.last_index(), if is_new { leader.lines(OF, 700) } else { before });
        target.segments.publish(index);
        assert!(target.lines(OF, 700) == lines, "step {step}");
        assert!(is_new || !done, "a finished install is durable");
        *(if is_new { &mut new } else { &mut old }) += 1;
        if done {
            break;
        }
    }
    assert!(old > 10 && new > 1, "{old} old, {new} new");
}

#[test]
fn a_node_that_installs_a_less_compacted_checkpoint_compacts_again_to_the_same_files() {
    let mut slow = world_of_short_segments(1);
    slow.segments.shared.compactor.close();
    worn(&mut slow);
    slow.compact(15, 0);
    let mut target = World::new(2);
    for step in slow.log.clone() {
        target.settings = step.settings.clone();
        target.apply(step.effects);
        target.publish();
    }
    assert!(target.settle());
    target.checkpoint().unwrap();
    let (files_then, left) = (files(&target.disk), target.offsets());
    assert_eq!(left, [1, 4, 7, 10, 12, 13, 14, 15, 16, 17]);
    slow.append(OF, batch(0, 0, &[(Some("c"), Some("1"))]));
    slow.checkpoint().unwrap();
    assert_eq!(slow.offsets().len(), 19, "nothing is compacted there");
    let (staged, _) = receive(&slow, &target);
    install(&mut target, staged).unwrap();
    catch_up(&slow, &mut target, slow.log.len());
    assert!(target.settle());
    for _ in 0..2 {
        target.checkpoint().unwrap();
        target.flush();
        assert_eq!(target.offsets(), [&left[..], &[18]].concat());
    }
    let files_now = files(&target.disk);
    assert!(files_then.iter().all(|(path, bytes)| files_now.get(path) == Some(bytes)), "the same files again");
    let disk = target.disk.crash();
    assert_eq!(target.reopen(disk).offsets(), [&left[..], &[18]].concat());
}

#[test]
fn reads_continue_while_compaction_replaces_their_segments() {
    let mut world = world(1);
    for n in 0..60 {
        let value = n.to_string();
        world.append(OF, batch(n, 0, &[(Some("a"), Some(&value)), (Some(&value), Some(&"v".repeat(500)))]));
    }
    let segments = world.segments.clone();
    std::thread::scope(|scope| {
        let reader = scope.spawn(move || {
            loop {
                let pin = segments.pin();
                let visible = pin.visible().unwrap();
                let (mut from, mut read) = (0, 0);
                let end = segments.bounds(OF, visible).unwrap().high_watermark.0;
                while from < end {
                    let mut bytes = segments.read(OF, visible, Offset(from), 2_000, true).unwrap().concat().unwrap();
                    while !bytes.is_empty() {
                        let size = 12 + i32::from_be_bytes(bytes[8..12].try_into().unwrap()) as usize;
                        let batch = RecordBatch::stored(bytes.split_to(size));
                        from = batch.base_offset() + i64::from(batch.last_offset_delta()) + 1;
                        read += pairs(&batch).iter().filter(|(_, key, _)| key != "a").count();
                    }
                }
                assert_eq!(read as i64, end / 2, "no other key is lost");
                segments.offset_for_timestamp(OF, visible, 30).unwrap().expect("there are later ones");
                if end > 200 {
                    return;
                }
            }
        });
        for n in 60..=100 {
            let value = n.to_string();
            world.append(OF, batch(n, 0, &[(Some("a"), Some(&value)), (Some(&value), Some(&"v".repeat(500)))]));
            if n % 4 == 0 {
                let upto = *world.sealed().last().unwrap();
                world.compact(upto, 0);
                assert!(world.settle());
                world.checkpoint().unwrap();
            }
        }
        reader.join().unwrap();
    });
}
