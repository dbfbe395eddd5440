//! Tests the repair of damaged segments from other replicas.

mod different;

use std::io;
use std::path::PathBuf;

use super::damage::{BATCH_BYTES, BATCHES, LOG, OF, from_files, replica, timed_replica};
use super::transfer::install;
use super::*;
use crate::segments::format::segment::Kind;
use crate::segments::format::walk::Walk;
use crate::testing::until;
use crate::types::records::sample::batch;

/// Other replicas that are called directly.
pub(super) struct Others(Vec<Segments>);

impl Replicas for Others {
    fn nodes(&self) -> Vec<u64> {
        (0..self.0.len() as u64).collect()
    }

    fn request(&self, node: u64, request: RepairRequest) -> io::Result<Option<Bytes>> {
        self.0[node as usize].answer_repair(request).map_err(io::Error::other)
    }
}

pub(super) fn others(worlds: &[&World]) -> Others {
    Others(worlds.iter().map(|world| world.segments.clone()).collect())
}

impl World {
    /// Makes one attempt, as soon as it is due. Returns whether no damage is left.
    pub(super) fn repair(&self, replicas: &dyn Replicas) -> bool {
        until("a repair is due", || self.segments.is_repair_due());
        self.segments.repair(replicas);
        self.segments.damaged_segments() == 0
    }

    /// Damages the last batch of each log file, and lists it for repair as a read would. Returns the number of files.
    pub(super) fn damage_every_log(&self) -> usize {
        let shared = &self.segments.shared;
        let partitions: Vec<_> = shared.table.read().values().cloned().collect();
        let mut count = 0;
        for partition in partitions {
            let segments = partition.files.lock().live().to_vec();
            for segment in segments {
                let path = shared.files.path(&partition, segment.name(), Kind::Log);
                self.disk.damage(&path, segment.len - 1, 1);
                let mut walk = Walk::whole(self.disk.open(&path, false).unwrap(), shared.damage.rules(&segment));
                let fault = std::iter::from_fn(|| walk.next().transpose()).find_map(Result::err);
                let _ = shared.report(&partition, &segment, fault.expect("it is damaged"));
                count += 1;
            }
        }
        assert_eq!(self.segments.damaged_segments(), count);
        count
    }

    /// Asserts that the files of the newest checkpoint are intact.
    pub(super) fn assert_intact(&self) {
        let found = verify(&self.disk, Path::new(DIR), &mut |_| ()).unwrap();
        assert!(found.faults.is_empty(), "{:?}", found.faults);
    }

    /// Asserts that all files are those of `good`, and that the first log file survives a power cut.
    fn assert_durably_like(&self, good: &World) {
        assert!(files(&self.disk) == files(&good.disk));
        assert!(content(&self.disk.crash(), Path::new(LOG)) == content(&good.disk, Path::new(LOG)));
    }

    fn overwrite(&self, path: impl AsRef<Path>, position: u64, bytes: &[u8]) {
        let file = self.disk.open(path.as_ref(), false).unwrap();
        file.write_all_at(&[bytes], position).unwrap();
        file.sync_data().unwrap();
    }
}

#[test]
fn any_corrupt_segment_byte_is_durably_repaired_from_a_replica() {
    let (world, good) = (replica(1), replica(2));
    for batch in [0, 12, 15, BATCHES - 1] {
        for at in (0..62).chain([BATCH_BYTES - 1]) {
            world.disk.damage(Path::new(LOG), batch * BATCH_BYTES + at, 0x20);
            assert!(world.fetch(2 * batch, 1 << 20).is_err());
            assert!(world.repair(&others(&[&good])), "byte {at} of batch {batch}");
            assert!(files(&world.disk) == files(&good.disk), "byte {at} of batch {batch}");
        }
    }
    assert_eq!(world.segments.damage_counts(), (4 * 63, 4 * 63));
    world.assert_durably_like(&good);
}

#[test]
fn segments_with_wrong_epochs_zeroed_ranges_or_truncated_or_missing_files_are_repaired() {
    let good = replica(3);
    let changes: [fn(&World); 6] = [
        |world| world.overwrite(LOG, 9 * BATCH_BYTES + 15, &[1]),
        |world| world.overwrite(LOG, 9 * BATCH_BYTES + 15, &[9]),
        // The first of the two fits the batch after it, so only a comparison finds it.
        |world| [8, 9].into_iter().for_each(|batch| world.overwrite(LOG, batch * BATCH_BYTES + 15, &[9])),
        |world| world.overwrite(LOG, 1_000, &[0; 10_000]),
        |world| world.disk.open(Path::new(LOG), false).unwrap().set_len(5_000).unwrap(),
        |world| world.disk.remove_file(Path::new(LOG)).unwrap(),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let world = replica(4);
        change(&world);
        world.scrub();
        assert!(world.repair(&others(&[&good])), "change {number}");
        world.assert_reads_as_expected();
        world.assert_durably_like(&good);
    }
}

#[test]
fn the_active_segment_is_repaired_while_it_grows() {
    let (mut world, good) = (replica(5), replica(6));
    let active = format!("/segments/topic-0/{:020}.log", 4 * BATCHES);
    (0..5).for_each(|n| world.append(OF, opaque(2, 300, n)));
    world.flush();
    world.disk.damage(Path::new(&active), 17 * BATCH_BYTES + 100, 1);
    assert!(world.fetch(199, 1).is_err());
    assert!(world.repair(&others(&[&good])), "the other replica has this batch, but none after it");
    world.append(OF, opaque(2, 300, 9));
    from_files(world).assert_reads_as_expected();
}

#[test]
fn indexes_are_rebuilt_without_another_replica() {
    let world = timed_replica(7);
    let good = files(&world.disk);
    let indexes: Vec<_> = good.keys().filter(|path| path.ends_with("index")).collect();
    assert!(indexes.len() >= 4, "of sealed and active segments");
    indexes[1..].iter().for_each(|path| world.overwrite(path, 0, &[0x55; 4]));
    world.disk.remove_file(Path::new(indexes[0])).unwrap();
    world.scrub();
    assert!(world.repair(&others(&[])));
    assert!(files(&world.disk.crash()) == good);
}

#[test]
fn a_repair_takes_each_batch_from_an_intact_replica_and_waits_if_there_is_none() {
    let [world, first, second] = [8, 9, 10].map(replica);
    let damage = |of: &World, batch| of.disk.damage(Path::new(LOG), batch * BATCH_BYTES + 100, 1);
    [(&world, 3), (&world, 4), (&world, 30), (&first, 3), (&second, 4), (&first, 30), (&second, 30)]
        .into_iter()
        .for_each(|(of, batch)| damage(of, batch));
    assert!(world.fetch(6, 1).is_err());
    assert!(!world.repair(&others(&[&first, &second])));
    assert_eq!(world.fetch(0, 1 << 20).unwrap().len() as u64, 30 * BATCH_BYTES);
    assert_eq!(first.segments.damaged_segments(), 1, "it noticed its own damage");
    let pauses =
        [(); 3].map(|()| world.segments.shared.damage.postpone((OF, format::segment::SegmentName::appended(0))));
    assert_eq!(pauses.map(|pause| pause.as_millis()), [100, 200, 200], "the pause grows up to its bound");
    damage(&second, 30);
    assert!(world.repair(&others(&[&first, &second])));
    world.assert_reads_as_expected();
}

#[test]
fn a_repair_does_not_write_corrupt_bytes_from_another_replica() {
    struct Garbling(Others);
    impl Replicas for Garbling {
        fn nodes(&self) -> Vec<u64> {
            self.0.nodes()
        }

        fn request(&self, node: u64, request: RepairRequest) -> io::Result<Option<Bytes>> {
            let mut bytes = self.0.request(node, request)?.expect("it has them").to_vec();
            bytes[200] ^= 1;
            Ok(Some(bytes.into()))
        }
    }
    let (world, good) = (replica(11), replica(12));
    world.disk.damage(Path::new(LOG), 100, 1);
    let before = files(&world.disk);
    assert!(world.fetch(0, 1).is_err());
    assert!(!world.repair(&Garbling(others(&[&good]))));
    assert!(files(&world.disk) == before);
}

#[test]
fn a_repair_changes_nothing_if_the_other_replica_has_deleted_the_segment() {
    let (world, mut trimmed) = (replica(13), replica(14));
    trimmed.trim(OF, 2 * BATCHES as i64);
    trimmed.checkpoint().unwrap();
    world.disk.damage(Path::new(LOG), 100, 1);
    let before = files(&world.disk);
    assert!(world.fetch(0, 1).is_err());
    assert!(!world.repair(&others(&[&trimmed])));
    assert!(files(&world.disk) == before);
}

#[test]
fn a_power_cut_at_any_step_of_a_repair_leaves_a_segment_that_can_be_repaired() {
    let good = replica(15);
    for step in 1..=5 {
        let world = replica(u64::from(step));
        world.overwrite(LOG, 1_000, &[0; 10_000]);
        assert!(world.fetch(10, 1).is_err());
        world.disk.cut_power_in(step);
        world.repair(&others(&[&good]));
        let disk = world.disk.crash();
        let world = world.reopen(disk);
        world.scrub();
        assert!(world.segments.damaged_segments() == 0 || world.repair(&others(&[&good])));
        assert!(files(&world.disk) == files(&good.disk), "step {step}");
    }
}

#[test]
fn a_failed_sync_of_a_repair_stops_the_node() {
    let (world, good) = (replica(16), replica(17));
    world.disk.damage(Path::new(LOG), 100, 1);
    assert!(world.fetch(0, 1).is_err());
    world.disk.fail_sync_in(1);
    assert!(!world.repair(&others(&[&good])));
    assert!(world.segments.failure().unwrap().contains(LOG));
    assert!(world.checkpoint().is_err());
}

/// Returns a replica with four batches in each segment. Compaction empties the second segment and thins out the others.
pub(super) fn keyed_replica(seed: u64) -> World {
    let mut world = World::new(seed);
    let record = |key: &str| batch(0, 0, &[(Some(key), Some("value"))]);
    world.settings = settings(4 * record("a").size_bytes() as u64);
    world.create(1, "topic", 1);
    "ABab abab CabD EFGH ababz".replace(' ', "").chars().for_each(|key| world.append(OF, record(&key.to_string())));
    from_files(world)
}

pub(super) fn compacted(mut world: World) -> World {
    world.compact(20, 0);
    assert!(world.settle());
    world.checkpoint().unwrap();
    world
}

pub(super) fn log_at(world: &World, base: u64) -> PathBuf {
    let is_it = |path: &String| path.contains(&format!("/{base:020}.")) && path.ends_with(".log");
    files(&world.disk).into_keys().find(is_it).expect("there is such a segment").into()
}

pub(super) fn assert_compacts_like(world: &World, good: &World) {
    assert!(world.settle());
    world.checkpoint().unwrap();
    assert_eq!(world.segments.compactions(), 0);
    assert_eq!(files(&world.disk).into_keys().collect::<Vec<_>>(), files(&good.disk).into_keys().collect::<Vec<_>>());
    assert!(files(&world.disk) == files(&good.disk));
}

#[test]
fn compaction_of_a_damaged_segment_waits_for_repair_and_then_matches_other_replicas() {
    let (world, behind) = (keyed_replica(1), keyed_replica(2));
    world.disk.damage(&log_at(&world, 8), 65, 1);
    let world = compacted(world);
    assert_eq!((world.segments.damaged_segments(), world.segments.compactions()), (1, 1));
    assert!(world.repair(&others(&[&behind])));
    assert_compacts_like(&world, &compacted(behind));
}

#[test]
fn a_damaged_segment_is_replaced_by_another_replicas_compacted_version() {
    let good = compacted(keyed_replica(3));
    // Rewritten, emptied, rewritten after both, and unchanged.
    for base in [0, 4, 8, 12] {
        let world = keyed_replica(4);
        world.disk.damage(&log_at(&world, base), 65, 1);
        world.scrub();
        assert!(base == 12 || !world.repair(&others(&[&good])), "this node has not applied the compaction yet");
        let world = compacted(world);
        assert!(world.repair(&others(&[&good])), "segment {base}");
        assert_compacts_like(&world, &good);
    }
}

#[test]
fn a_repair_from_a_compacted_replica_survives_a_power_cut_at_any_step() {
    let good = compacted(keyed_replica(5));
    for step in 1..25 {
        let world = keyed_replica(u64::from(step));
        world.disk.damage(&log_at(&world, 8), 65, 1);
        let world = compacted(world);
        world.disk.cut_power_in(step);
        world.repair(&others(&[&good]));
        let _ = world.checkpoint();
        let disk = world.disk.crash();
        let world = world.reopen(disk);
        assert!(world.settle());
        assert!(world.segments.damaged_segments() == 0 || world.repair(&others(&[&good])), "step {step}");
        assert_compacts_like(&world, &good);
    }
}

#[test]
fn a_corrupt_base_offset_within_a_compaction_gap_is_found_by_checksum_and_repaired() {
    let [world, good] = [6, 7].map(|seed| compacted(keyed_replica(seed)));
    // The first batch of the segment moves from offset 8 to 9, which compaction freed.
    world.disk.damage(&log_at(&world, 8), 7, 1);
    world.scrub();
    assert!(matches!(world.fetch(8, 1), Err(SegmentError::Damaged { .. })));
    assert!(world.repair(&others(&[&good])));
    assert!(files(&world.disk) == files(&good.disk));
    assert_eq!(world.fetch(8, 1).unwrap(), good.fetch(8, 1).unwrap());
}

/// Pulls a checkpoint as from an older node, which sends a damaged segment unchecked.
fn pull_damaged(leader: &World, target: &World, replicas: Others) -> Result<Staged, SegmentError> {
    let mut incoming = Incoming::begin(target.segments.clone(), leader.segments.offer().unwrap()).unwrap();
    incoming.repair_from(Box::new(replicas));
    let good = content(&leader.disk, Path::new(LOG));
    while let Some(asked) = incoming.wants() {
        let mut piece = leader.segments.piece(&Want { bytes: true, ..asked.want }).unwrap();
        if piece.bytes == good[..4_096] {
            piece.bytes = [&good[..100], &[0xff], &good[101..4_096]].concat().into();
            piece.crc = crc32c::crc32c(&piece.bytes);
        }
        incoming.got(&asked, &piece)?;
    }
    incoming.finish()
}

#[test]
fn a_segment_that_arrives_damaged_is_repaired_or_not_installed() {
    let (leader, good, mut target) = (replica(18), replica(19), World::new(20));
    let refused = pull_damaged(&leader, &target, others(&[]));
    assert!(matches!(refused, Err(SegmentError::Damaged { position: 0, .. })), "{refused:?}");
    let staged = pull_damaged(&leader, &target, others(&[&good])).unwrap();
    install(&mut target, staged).unwrap();
    target.assert_durably_like(&good);
}
