//! Tests how far replicas are alike that compact, restart and catch up at their own pace.

use proptest::prelude::*;

use super::super::repair::others;
use super::*;

#[derive(Clone, Debug)]
enum Op {
    /// Records (key, value of so many bytes, or a tombstone), and the codec.
    Append(Vec<(u8, Option<u16>)>, i16),
    /// Up to this one of the segments that are not appended to, so much later.
    Compact(u8, i64),
    /// Of the compacted segments, from this one on, so many.
    Merge(u8, usize),
    Trim(u8),
    Recreate,
}

fn op() -> impl Strategy<Value = Op> {
    let record = (0..30_u8, prop::option::weighted(0.8, 0..400_u16));
    prop_oneof![
        12 => (prop::collection::vec(record, 1..8), 0..5_i16).prop_map(|(records, codec)| Op::Append(records, codec)),
        4 => (any::<u8>(), 0..DAY_MS).prop_map(|(segment, later)| Op::Compact(segment, later)),
        2 => (any::<u8>(), 2..6_usize).prop_map(|(first, count)| Op::Merge(first, count)),
        1 => (0..=100_u8).prop_map(Op::Trim),
        1 => Just(Op::Recreate),
    ]
}

#[derive(Clone, Debug)]
enum Pace {
    GoOn,
    Flush,
    Settle,
    Checkpoint,
    Restart,
    PowerCut,
    /// Compactions wait, until a step other than `GoOn` or `Flush`.
    Pause,
    /// Skips so many entries by a checkpoint, from a node that has or has not carried out its compactions.
    CatchUp(usize, bool),
}

fn pace() -> impl Strategy<Value = Pace> {
    prop_oneof![
        8 => Just(Pace::GoOn),
        2 => Just(Pace::Flush),
        3 => Just(Pace::Settle),
        2 => Just(Pace::Checkpoint),
        1 => Just(Pace::Restart),
        1 => Just(Pace::PowerCut),
        3 => Just(Pace::Pause),
        1 => (1..30_usize, any::<bool>()).prop_map(|(entries, has_compacted)| Pace::CatchUp(entries, has_compacted)),
    ]
}

/// The entries of `ops`, as a leader would decide them.
fn steps_of(ops: &[Op]) -> Vec<Step> {
    let (mut world, mut now_ms, mut id) = (world(1), 0, 1);
    for op in ops {
        let of = partition(id, 0);
        match op {
            Op::Append(records, codec) => {
                let text: Vec<_> = records
                    .iter()
                    .map(|(key, size)| (key.to_string(), size.map(|size| "v".repeat(size.into()))))
                    .collect();
                // Key 0 stands for none.
                let pairs: Vec<Pair<'_>> = text
                    .iter()
                    .map(|(key, value)| (Some(key.as_str()).filter(|key| *key != "0"), value.as_deref()))
                    .collect();
                world.append(of, batch(now_ms, *codec, &pairs));
            }
            Op::Compact(number, later) => {
                now_ms += later;
                world.flush();
                let segments = world.segments.facts(&[of]).remove(0).segments;
                let sealed = segments.len().saturating_sub(1);
                if sealed > 0 {
                    let upto = segments[usize::from(*number) % sealed].next;
                    let compacted = vec![Compact { of, upto, delete_retention_ms: DAY_MS }];
                    world.apply(Effects { now_ms, compacted, ..Effects::default() });
                    world.publish();
                }
            }
            Op::Merge(first, count) => {
                assert!(world.settle());
                let mut clean = world.segments.facts(&[of]).remove(0).segments;
                clean.retain(|segment| segment.compacted);
                if clean.len() > 1 {
                    let first = usize::from(*first) % (clean.len() - 1);
                    let last = clean.len().min(first + count) - 1;
                    let compacted = vec![Compact::merge(of, clean[first].base..clean[last].next)];
                    world.apply(Effects { now_ms, compacted, ..Effects::default() });
                    world.publish();
                }
            }
            Op::Trim(share) => {
                let start = world.start(of, LogIndex(u64::MAX));
                let to = start + (world.end(of) - start) * i64::from(*share) / 100;
                if to > start {
                    world.trim(of, to);
                }
            }
            Op::Recreate => {
                world.delete(id);
                id += 1;
                world.create(id, "topic", 1);
            }
        }
    }
    world.log
}

/// Of each key the last record is there, and in front of what was compacted no other; each is what was appended.
fn assert_compacted(world: &World, of: TopicPartition) {
    let batches = world.expected[&of].iter().map(|(_, base, bytes)| (*base, RecordBatch::stored(bytes.clone().into())));
    let appended: Vec<Line> =
        batches.flat_map(|(base, batch)| pairs(&batch).into_iter().map(move |(at, k, v)| (base + at, k, v))).collect();
    let lines = world.lines(of, 900);
    assert!(lines.iter().all(|line| appended.contains(line)));
    let compacted = world.log.iter().flat_map(|step| &step.effects.compacted).filter(|compact| compact.of == of);
    let upto = compacted.map(|compact| compact.upto.0).max().unwrap_or(0);
    for key in (0..30).map(|key| key.to_string()) {
        let last = appended.iter().rfind(|(_, of, _)| *of == key);
        if let Some(last) = last.filter(|(at, _, value)| value != "-" && *at >= world.start(of, world.last_index())) {
            assert!(lines.contains(last), "{last:?} is missing");
        }
        let old = lines.iter().filter(|(at, of, _)| *of == key && *at < upto);
        assert!(old.count() <= 1, "key {key} is there twice in front of {upto}");
    }
}

/// Returns a node with a checkpoint after these entries.
fn checkpointed(steps: &[Step], has_compacted: bool) -> World {
    let mut world = World::new(3);
    if !has_compacted {
        world.segments.shared.compactor.close();
    }
    for step in steps {
        world.apply(step.effects.clone());
        world.publish();
        assert!(!has_compacted || world.settle());
    }
    world.checkpoint().unwrap();
    world
}

/// A replica at its own pace; at the end all is compacted and checkpointed, and nobody reads.
fn replica(seed: u64, steps: &[Step], paces: &[Pace]) -> World {
    let mut world = World::new(seed);
    let mut paces = paces.iter().cycle();
    let mut pauses = Vec::new();
    while let Some((step, pace)) = steps.get(world.log.len()).zip(paces.next()) {
        world.apply(step.effects.clone());
        world.publish();
        if !matches!(pace, Pace::GoOn | Pace::Flush | Pace::Pause) {
            pauses.clear();
        }
        match pace {
            Pace::GoOn => {}
            Pace::Flush => world.flush(),
            Pace::Settle => assert!(world.settle()),
            Pace::Checkpoint => world.checkpoint().unwrap(),
            Pace::Restart => {
                let disk = world.disk.clone();
                world.segments.close();
                world = world.reopen(disk);
            }
            Pace::PowerCut => {
                let survivor = world.disk.crash();
                world = world.reopen(survivor);
            }
            Pace::Pause => pauses.push(Hold::new(&world.segments.shared)),
            Pace::CatchUp(entries, has_compacted) => {
                let Some(steps) = steps.get(..world.log.len() + entries) else { continue };
                let leader = checkpointed(steps, *has_compacted);
                world.flush();
                let (staged, _) = receive(&leader, &world);
                install(&mut world, staged).unwrap();
                catch_up(&leader, &mut world, steps.len());
            }
        }
    }
    drop(pauses);
    assert!(world.settle());
    world.checkpoint().unwrap();
    world.flush();
    world.expected.keys().for_each(|of| assert_compacted(&world, *of));
    world
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]
    #[test]
    fn replicas_are_byte_identical_at_any_pace_unless_a_trim_follows_a_merge(
        mut ops in prop::collection::vec(op(), 1..80),
        one in prop::collection::vec(pace(), 1..20),
        other in prop::collection::vec(pace(), 1..20),
    ) {
        let mut has_merged = false;
        ops.retain(|op| {
            has_merged |= matches!(op, Op::Merge(..));
            !(has_merged && matches!(op, Op::Trim(_)))
        });
        let steps = steps_of(&ops);
        let one = files(&replica(1, &steps, &one).disk);
        let other = files(&replica(2, &steps, &other).disk);
        prop_assert_eq!(one.keys().collect::<Vec<_>>(), other.keys().collect::<Vec<_>>());
        prop_assert!(one == other, "contents differ");
    }

    #[test]
    fn replicas_have_the_same_values_at_any_pace_and_repair_every_file_of_each_other(
        ops in prop::collection::vec(op(), 1..80),
        one in prop::collection::vec(pace(), 1..20),
        other in prop::collection::vec(pace(), 1..20),
    ) {
        let steps = steps_of(&ops);
        let one = from_files(replica(1, &steps, &one));
        let other = from_files(replica(2, &steps, &other));
        let of = *one.expected.keys().next().expect("there is a topic");
        let values = one.values(of);
        for (damaged, intact) in [(&one, &other), (&other, &one)] {
            prop_assert_eq!(&damaged.values(of), &values);
            let damaged_files = damaged.damage_every_log();
            prop_assert!(damaged_files == 0 || damaged.repair(&others(&[intact])));
            prop_assert_eq!(&damaged.values(of), &values);
            damaged.checkpoint().unwrap();
            damaged.assert_intact();
        }
    }
}
