//! Compares reads from tails and files with a reference list of batches, and tests visibility.

use proptest::prelude::*;

use super::*;

#[derive(Clone, Debug)]
enum Op {
    /// One entry with a batch for each of these partitions.
    Append(Vec<(i32, i32, usize)>),
    Publish,
    Flush,
    Checkpoint,
    /// Of a partition, from this share of its log on, with this limit.
    Read(i32, u8, usize, bool),
    Restart,
}

fn op() -> impl Strategy<Value = Op> {
    let batch = (0..3, 1..5, 0..1_200_usize);
    prop_oneof![
        6 => prop::collection::vec(batch, 1..4).prop_map(Op::Append),
        4 => Just(Op::Publish),
        2 => Just(Op::Flush),
        1 => Just(Op::Checkpoint),
        6 => (0..3, 0..=100_u8, 0..4_000_usize, any::<bool>()).prop_map(|(p, f, m, one)| Op::Read(p, f, m, one)),
        1 => Just(Op::Restart),
    ]
}

/// What a read must return, from the list alone.
fn model_read(
    log: &[(LogIndex, i64, Vec<u8>)],
    visible: LogIndex,
    from: i64,
    bytes_max: usize,
    at_least_one: bool,
) -> Option<Vec<u8>> {
    let next = |(_, base, bytes): &(LogIndex, i64, Vec<u8>)| {
        base + i64::from(RecordBatch::stored(bytes.clone().into()).record_count())
    };
    let seen: Vec<_> = log.iter().filter(|(index, _, _)| *index <= visible).collect();
    let high_watermark = seen.last().map_or(0, |batch| next(batch));
    if from > high_watermark {
        return None;
    }
    let mut out = Vec::new();
    for batch in seen.into_iter().filter(|batch| next(batch) > from) {
        if out.len() + batch.2.len() > bytes_max && !(out.is_empty() && at_least_one) {
            break;
        }
        out.extend_from_slice(&batch.2);
    }
    Some(out)
}

fn check_read(world: &World, visible: LogIndex, op: (i32, u8, usize, bool)) {
    let (number, share, bytes_max, at_least_one) = op;
    let of = partition(1, number);
    let from = (world.end(of) + 2) * i64::from(share) / 100;
    let expected = model_read(&world.expected[&of], visible, from, bytes_max, at_least_one);
    let read = world.segments.read(of, visible, Offset(from), bytes_max, at_least_one);
    match (read, expected) {
        (Ok(read), Some(expected)) => {
            let bytes = read.concat().unwrap().to_vec();
            assert_eq!(read.bytes, bytes.len());
            assert!(bytes == expected, "read from {from} of {of:?}: {} ≠ {} bytes", bytes.len(), expected.len());
        }
        (Err(SegmentError::OffsetOutOfRange), None) => {}
        (read, expected) => panic!("{read:?} instead of {:?} bytes", expected.map(|bytes| bytes.len())),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    #[test]
    fn segment_reads_match_an_in_memory_model_under_random_operations(ops in prop::collection::vec(op(), 1..60)) {
        let mut world = World::new(1);
        world.create(1, "topic", 3);
        let mut visible = world.last_index();
        for op in ops {
            match op {
                Op::Append(batches) => {
                    let mut effects = Effects::default();
                    for (number, records, bytes) in batches {
                        let of = partition(1, number);
                        if effects.appended.iter().any(|appended: &Appended| appended.to == of) {
                            continue;
                        }
                        effects.appended.push(world.appended(of, opaque(records, bytes, number as u8)));
                    }
                    world.apply(effects);
                }
                Op::Publish => {
                    world.publish();
                    visible = world.last_index();
                }
                Op::Flush => world.flush(),
                Op::Checkpoint => world.checkpoint().unwrap(),
                Op::Read(number, share, bytes_max, at_least_one) => {
                    prop_assert_eq!(world.segments.visible(), Some(visible));
                    check_read(&world, visible, (number, share, bytes_max, at_least_one));
                }
                Op::Restart => {
                    let disk = world.disk.clone();
                    world.segments.close();
                    world = world.reopen(disk);
                    visible = world.last_index();
                }
            }
        }
        world.publish();
        world.assert_reads_as_expected();
    }
}

#[test]
fn a_pinned_reader_sees_each_entry_in_all_its_partitions_and_no_later_entry() {
    let mut world = World::new(1);
    world.create(1, "topic", 3);
    let all = [0, 1, 2].map(|number| partition(1, number));
    let mut pins = vec![world.segments.pin()];
    for n in 0..40 {
        let appended = all.map(|of| world.appended(of, opaque(2, 300, n))).to_vec();
        let index = world.apply(Effects { appended, ..Effects::default() });
        assert!(world.segments.visible() < Some(index), "applied is not yet visible");
        world.flush();
        world.publish();
        pins.push(world.segments.pin());
    }
    // The last pin first: letting go of newer ones must not free what older ones need.
    while let Some(pin) = pins.pop() {
        let visible = pin.visible().unwrap();
        for of in all {
            let bounds = world.segments.bounds(of, visible).unwrap();
            assert_eq!(bounds.high_watermark, Offset(2 * visible.0 as i64), "at {visible:?}");
            assert!(world.read_all(of, visible, 5_000) == world.expected_bytes(of, visible));
        }
    }
}

#[test]
fn written_batches_leave_memory_once_no_reader_needs_them() {
    let mut world = World::new(1);
    world.create(1, "topic", 1);
    let of = partition(1, 0);
    let pin = world.segments.pin();
    (0..20).for_each(|n| world.append(of, opaque(1, 500, n)));
    world.flush();
    let begin = |world: &World| world.segments.find(of, world.last_index()).unwrap().tail.lock().begin();
    assert_eq!(begin(&world), 0, "the pinned reader's high watermark is found in the tail");
    drop(pin);
    world.flush();
    // 3 batches of 561 bytes and their overhead fit.
    assert_eq!(begin(&world), 17);
    world.assert_reads_as_expected();
}

#[test]
fn writes_wait_while_a_slow_read_keeps_too_many_written_batches_in_memory() {
    let mut world = World::new(1);
    world.create(1, "topic", 1);
    world.segments.limit_unwritten(10_000);
    let pin = world.segments.pin();
    for (batches, must_wait) in [(5, false), (15, true)] {
        (0..batches).for_each(|n| world.append(partition(1, 0), opaque(1, 500, n)));
        world.flush();
        assert_eq!(world.segments.is_behind(), must_wait);
    }
    drop(pin);
    world.flush();
    assert!(!world.segments.is_behind());
}

#[test]
fn a_partition_is_readable_only_between_its_creation_and_deletion_indexes() {
    let mut world = World::new(1);
    world.create(1, "first", 1);
    let before = world.last_index();
    world.create(2, "second", 1);
    let between = world.last_index();
    world.delete(2);
    let bounds = |visible| world.segments.bounds(partition(2, 0), visible);
    assert!(matches!(bounds(before), Err(SegmentError::UnknownPartition)));
    assert!(bounds(between).is_ok());
    assert!(matches!(bounds(world.last_index()), Err(SegmentError::UnknownPartition)));
    assert_eq!(world.segments.sizes(), [(partition(1, 0), 0)]);
}

#[test]
fn reading_batches_from_memory_copies_no_records() {
    let mut world = World::new(1);
    world.create(1, "topic", 1);
    let batch = opaque(3, 400, 7);
    world.append(partition(1, 0), batch.clone());
    let read = world.segments.read_memory(partition(1, 0), world.last_index(), Offset(1), 1, true).unwrap().unwrap();
    assert_eq!((read.pieces.len(), read.records), (2, 3));
    assert_eq!(read.pieces[1].load().unwrap().as_ptr(), batch.bytes()[16..].as_ptr());
}

#[test]
fn a_large_segment_read_ends_at_the_same_batch_with_a_correct_or_corrupt_index() {
    let mut world = World::new(1);
    world.settings = settings(400_000);
    world.create(1, "topic", 1);
    let of = partition(1, 0);
    for number in 0..300_usize {
        world.append(of, opaque(1 + number as i32 % 5, number * 37 % 1_900, number as u8));
    }
    world.checkpoint().unwrap();
    let disk = world.disk.clone();
    let world = world.reopen(disk);
    let (end, visible) = (world.end(of), world.last_index());
    let compare = || {
        for from in (0..end).step_by(7) {
            for bytes_max in [1_000, 4_096, 9_999, 50_000, 1 << 20] {
                let read = world.segments.read(of, visible, Offset(from), bytes_max, false).unwrap();
                let expected = model_read(&world.expected[&of], visible, from, bytes_max, false).unwrap();
                let got = read.concat().unwrap();
                let sizes = (got.len(), expected.len());
                assert!(got == expected, "from {from}, up to {bytes_max} bytes: {sizes:?} {:?}", read.pieces);
                let in_file = read.pieces.iter().any(|piece| matches!(piece, ReadPiece::File(_)));
                assert!(in_file || read.bytes < 4_096, "a read of {} bytes was copied", read.bytes);
            }
        }
    };
    compare();
    let indexes: Vec<String> = files(&world.disk).into_keys().filter(|path| path.ends_with(".index")).collect();
    assert!(!indexes.is_empty());
    for path in indexes {
        let index = world.disk.open(Path::new(&path), false).unwrap();
        assert!(index.len().unwrap() >= 20 * format::offset_index::ENTRY_BYTES, "more than one interval");
        let astray: Vec<u8> = (0..index.len().unwrap()).map(|at| (at * 7 % 251) as u8 & 0x03).collect();
        index.write_all_at(&[&astray], 0).unwrap();
    }
    compare();
}

#[test]
fn reads_concurrent_with_apply_and_segment_writes_see_only_whole_entries() {
    const ENTRIES: u64 = 1_500;
    let mut world = World::new(1);
    world.create(1, "topic", 3);
    let all = [0, 1, 2].map(|number| partition(1, number));
    let segments = world.segments.clone();
    std::thread::scope(|scope| {
        let readers = [0, 1].map(|_| {
            scope.spawn(|| {
                let (mut looks, mut in_files) = (0, 0);
                loop {
                    let pin = segments.pin();
                    let visible = pin.visible().expect("the topic was created");
                    for of in all {
                        let end = segments.bounds(of, visible).unwrap().high_watermark;
                        assert_eq!(end, Offset(visible.0 as i64), "one record an entry");
                        let from = Offset(end.0 * (looks % 10) / 10);
                        let memory = segments.read_memory(of, visible, from, 1 << 20, true).unwrap();
                        in_files += u64::from(memory.is_none());
                        let read = segments.read(of, visible, from, 1 << 20, true).unwrap();
                        assert_eq!(read.records as i64, end.0 - from.0);
                    }
                    looks += 1;
                    // The last look begins at offset 0, which is in files by then.
                    if visible == LogIndex(ENTRIES) && looks % 10 == 1 {
                        return in_files;
                    }
                }
            })
        });
        for n in 0..ENTRIES {
            let appended = all.map(|of| world.appended(of, opaque(1, 150, n as u8))).to_vec();
            world.apply(Effects { appended, ..Effects::default() });
            if n == ENTRIES - 1 {
                world.flush();
            }
            world.publish();
        }
        let in_files: u64 = readers.map(|reader| reader.join().unwrap()).iter().sum();
        assert!(in_files > 0, "some reads went to files");
    });
}
