//! Tests partition logs whose files were damaged on disk.
//!
//! A damaged manifest is rejected, and a wrong index only makes reads slower. Start-up does not read whole segment
//! files, but every read verifies its batches. It returns what was written, or an error.

use std::path::PathBuf;
use std::sync::LazyLock;

use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::time::{CODECS, timed};
use super::*;
use crate::testing::fuzz::{Damage, cases, damage, damaged, decay, held_by};
use crate::types::record_batch::PATCHED_BYTES;

/// Some segments, what a decoder has, and what a damaged batch may unpack to.
const HELD_MAX: usize = 2 << 20;

/// Serde reserves up to 1 MiB on the word of a list's length, once for each list in lists.
const LISTS_HELD_MAX: usize = 4 << 20;

/// Everything on a disk, and the batches that are there.
struct Good {
    files: Vec<(PathBuf, Vec<u8>)>,
    batches: Vec<(i64, Vec<u8>)>,
}

static GOOD: LazyLock<Good> = LazyLock::new(|| {
    let mut world = World::new(1);
    // Large enough for several entries in each index.
    world.settings = settings(15_000);
    world.create(1, "topic", 1);
    let of = partition(1, 0);
    for n in 0..200_i64 {
        let time = 1_000 + n * 10;
        world.append(of, timed(&[time, time + 5, time + 3], CODECS[n as usize % CODECS.len()]));
    }
    world.flush();
    world.checkpoint().unwrap();
    let batches = world.expected[&of].iter().map(|(_, base, bytes)| (*base, bytes.clone())).collect();
    world.segments.close();
    let mut files: Vec<(PathBuf, Vec<u8>)> =
        super::files(&world.disk).into_iter().map(|(path, bytes)| (path.into(), bytes)).collect();
    assert!(["log", "index", "timeindex"].iter().all(|kind| !with_extension(&files, kind).is_empty()));
    let manifest = Path::new(DIR).join(manifest::NAME);
    files.push((manifest.clone(), content(&world.disk, &manifest)));
    Good { files, batches }
});

/// The numbers of the files that end so.
fn with_extension(files: &[(PathBuf, Vec<u8>)], extension: &str) -> Vec<usize> {
    let is_one = |at: &usize| files[*at].0.extension().is_some_and(|found| found == extension);
    (0..files.len()).filter(is_one).collect()
}

fn disk_with(which: usize, bytes: &[u8]) -> FaultyDisk {
    let disk = FaultyDisk::new(1);
    for (at, (path, good)) in GOOD.files.iter().enumerate() {
        disk.create_dir_all(path.parent().unwrap()).unwrap();
        disk.open(path, true).unwrap().write_all_at(&[if at == which { bytes } else { good }], 0).unwrap();
    }
    disk
}

fn open_with(which: usize, damage: &[Damage]) -> Result<Segments, SegmentError> {
    let disk = disk_with(which, &damaged(&GOOD.files[which].1, damage));
    let (opened, held) = held_by(|| Segments::open(Arc::new(disk), options()));
    assert!(held < HELD_MAX, "{held} bytes held");
    opened.map(|(segments, _)| segments)
}

/// Reads from every offset, and asks for times. Whatever has its checksum is as it was written.
fn read_all(segments: &Segments) -> Vec<Result<Vec<u8>, SegmentError>> {
    let (of, visible) = (partition(1, 0), segments.visible().unwrap());
    let end = segments.bounds(of, visible).unwrap().high_watermark.0;
    let one = |from| {
        let (read, held) = held_by(|| {
            let _ = segments.offset_for_timestamp(of, visible, 1_000 + from);
            let read = segments.read(of, visible, Offset(from), 700, true)?;
            Ok(read.concat().unwrap().to_vec())
        });
        assert!(held < HELD_MAX, "{held} bytes held");
        read
    };
    let _ = segments.max_timestamp(of, visible);
    (0..end).map(one).collect()
}

proptest! {
    #![proptest_config(cases(100))]

    #[test]
    fn a_damaged_manifest_is_refused(damage in damage()) {
        let which = GOOD.files.len() - 1;
        let good = &GOOD.files[which].1;
        prop_assume!(damaged(good, &damage) != *good);
        let refused = open_with(which, &damage);
        prop_assert!(matches!(refused, Err(SegmentError::Damaged { .. })), "{refused:?}");
    }

    #[test]
    fn a_damaged_manifest_with_valid_checksums_is_decoded_in_bounded_memory(damage in damage()) {
        let good = &GOOD.files.last().unwrap().1;
        let length = |at: usize| u64::from_le_bytes(good[at..at + 8].try_into().unwrap()) as usize;
        let tables = damaged(&good[40..40 + length(16)], &damage);
        let rest = &good[40 + length(16) + 4..];
        let lengths = [&(tables.len() as u64).to_le_bytes(), &good[24..40]].concat();
        let crc = |bytes: &[u8]| crc32c::crc32c(bytes).to_le_bytes();
        for format in [3_u32, 4] {
            let head = [&good[..8], &format.to_le_bytes(), &crc(&lengths), &lengths].concat();
            let bytes = Bytes::from([&head, &tables, &crc(&tables)[..], rest].concat());
            let (_, held) = held_by(|| manifest::decode(Path::new("m"), bytes).map(drop));
            prop_assert!(held < LISTS_HELD_MAX, "{held} bytes held");
        }
    }

    #[test]
    fn a_damaged_offset_index_does_not_change_read_results(which in any::<Index>(), damage in decay()) {
        let indexes = with_extension(&GOOD.files, "index");
        let segments = open_with(indexes[which.index(indexes.len())], &damage).unwrap();
        for (from, read) in (0_i64..).zip(read_all(&segments)) {
            let read = read.unwrap();
            let first = GOOD.batches.iter().rfind(|(base, _)| *base <= from).unwrap();
            prop_assert!(read.starts_with(&first.1), "from {}", from);
        }
    }

    #[test]
    fn damage_in_a_segment_is_an_error_and_is_never_served(
        kind in select(vec!["log", "log", "timeindex"]),
        which in any::<Index>(),
        damage in prop_oneof![decay(), damage()],
    ) {
        let files = with_extension(&GOOD.files, kind);
        let Ok(segments) = open_with(files[which.index(files.len())], &damage) else { return Ok(()) };
        for (from, read) in (0_i64..).zip(read_all(&segments)) {
            let Ok(read) = read else { continue };
            let mut rest = &read[..];
            for (_, good) in &GOOD.batches[GOOD.batches.partition_point(|(base, _)| *base <= from) - 1..] {
                let Some((batch, more)) = rest.split_at_checked(good.len()) else { break };
                // A wrong leader epoch that fits between its neighbours cannot be detected.
                prop_assert!(batch[..12] == good[..12] && batch[PATCHED_BYTES..] == good[PATCHED_BYTES..]);
                rest = more;
            }
            prop_assert!(!read.is_empty() && rest.is_empty(), "from {}", from);
        }
    }
}

#[test]
fn a_batch_header_with_an_impossible_length_or_offset_is_rejected() {
    let with = |at: usize, number: &[u8]| {
        let mut bytes = opaque(3, 10, 1).bytes().to_vec();
        bytes[at..at + number.len()].copy_from_slice(number);
        format::walk::Header::parse(&bytes, 0).map(|header| header.size)
    };
    assert_eq!(with(8, &1_000_i32.to_be_bytes()), Some(1_012));
    assert_eq!(with(8, &i32::MAX.to_be_bytes()), None);
    assert_eq!(with(8, &(-1_i32).to_be_bytes()), None);
    assert_eq!(with(0, &i64::MAX.to_be_bytes()), None, "offsets behind the last");
    assert_eq!(with(0, &(-1_i64).to_be_bytes()), None);
    assert_eq!(with(23, &(-1_i32).to_be_bytes()), None);
}
