//! Tests checkpoint transfers to a disk that cannot hold the checkpoint beside its own files.

use super::space::leave_free;
use super::transfer::{behind, catch_up, install, pull, receive};
use super::*;
use crate::config::limits::FREE_BYTES_MIN;
use crate::state::command::StageEffects;
use crate::state::stage_storage::hidden_partition;

const OLD: TopicPartition = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
const KEPT: TopicPartition = TopicPartition { topic: TopicId([2; 16]), partition: 0 };
/// What the follower has to spare. It is less than the 20 batches of about 1,000 bytes that it lacks.
const ROOM_BYTES: u64 = 12_000;

/// How the records that the follower has are deleted while it is down.
#[derive(Clone, Copy, Debug)]
enum Deletion {
    /// Retention of small segments.
    Segments,
    /// Retention of the only segment, which the leader has continued.
    ActiveSegment,
    Topic,
}

const DELETIONS: [Deletion; 3] = [Deletion::Segments, Deletion::ActiveSegment, Deletion::Topic];

/// Returns a leader that has replaced 21 batches by 20 others, and the number of entries up to the old ones.
fn leader_after(deletion: Deletion) -> (World, usize) {
    let mut leader = World::new(1);
    leader.settings = settings(if matches!(deletion, Deletion::Segments) { SEGMENT_BYTES } else { 25_000 });
    leader.create(1, "old", 1);
    leader.create(2, "kept", 1);
    leader.append(KEPT, opaque(1, 100, 0));
    (0..21).for_each(|n| leader.append(OLD, opaque(1, 939, n)));
    let down_at = leader.log.len();
    if matches!(deletion, Deletion::Topic) {
        leader.append(OLD, opaque(1, 939, 0));
        leader.delete(1);
        leader.create(3, "old", 1);
        (0..20).for_each(|n| leader.append(partition(3, 0), opaque(1, 939, n)));
    } else {
        (21..45).for_each(|n| leader.append(OLD, opaque(1, 939, n)));
        leader.trim(OLD, 25);
    }
    leader.checkpoint().unwrap();
    (leader, down_at)
}

/// Returns a follower with a checkpoint of the first `entries`, and [`ROOM_BYTES`].
fn follower(leader: &World, seed: u64, entries: usize) -> World {
    let world = behind(leader, seed, entries);
    world.checkpoint().unwrap();
    leave_free(&world.disk, FREE_BYTES_MIN + ROOM_BYTES);
    world
}

/// Offers the leader's checkpoint, which must not fit.
fn refuse(leader: &World, follower: &World, may_skip: bool) {
    let mut incoming = Incoming::begin(follower.segments.clone(), leader.segments.offer().unwrap()).unwrap();
    incoming.allow_skipping(may_skip);
    let error = loop {
        let asked = incoming.wants().expect("the manifest is refused");
        if let Err(error) = incoming.got(&asked, &leader.segments.piece(&asked.want).unwrap()) {
            break error;
        }
    };
    assert!(matches!(&error, SegmentError::Io { source, .. } if manifest::is_no_space(source)), "{error}");
}

fn assert_same_files(leader: &World, follower: &World) {
    follower.checkpoint().unwrap();
    follower.assert_reads_as_expected();
    let (expected, found) = (files(&leader.disk), files(&follower.disk));
    assert!(found == expected, "{:?} instead of {:?}", found.keys(), expected.keys());
}

#[test]
fn a_follower_drops_what_the_leader_has_deleted_to_make_space_for_a_checkpoint() {
    for deletion in DELETIONS {
        let (leader, down_at) = leader_after(deletion);
        let mut follower = follower(&leader, 2, down_at);
        refuse(&leader, &follower, true);
        let segments = follower.segments.clone();
        assert!(segments.counts_as_full(false) && segments.needed_free_bytes() > FREE_BYTES_MIN + 20_000);
        assert!(segments.has_new_evictions(), "{deletion:?}: a checkpoint is due");
        follower.checkpoint().unwrap();
        let (staged, _) = receive(&leader, &follower);
        assert_eq!(segments.needed_free_bytes(), FREE_BYTES_MIN);
        install(&mut follower, staged).unwrap();
        catch_up(&leader, &mut follower, leader.log.len());
        assert_same_files(&leader, &follower);
    }
}

#[test]
fn a_follower_that_has_dropped_segments_gets_identical_files_from_the_log_after_a_power_cut_at_any_step() {
    for deletion in DELETIONS {
        let (leader, down_at) = leader_after(deletion);
        for step in 1.. {
            let follower = follower(&leader, step.into(), down_at);
            refuse(&leader, &follower, true);
            follower.disk.cut_power_in(step);
            let is_done = follower.checkpoint().is_ok() && follower.segments.failure().is_none();
            let is_done = is_done && follower.disk.list(Path::new(DIR)).is_ok();
            let disk = follower.disk.crash();
            assert!(verify(&disk, Path::new(DIR), &mut |_| ()).unwrap().faults.is_empty());
            let mut follower = follower.reopen(disk);
            let visible = follower.last_index();
            assert!(follower.read_all(KEPT, visible, 700) == follower.expected_bytes(KEPT, visible));
            let read = follower.segments.read(OLD, visible, Offset(0), usize::MAX, true);
            assert!(matches!(read, Ok(_) | Err(SegmentError::OffsetOutOfRange)), "a gap is no damage: {read:?}");
            catch_up(&leader, &mut follower, down_at);
            assert_same_files(&leader, &follower);
            if is_done {
                break;
            }
        }
    }
}

#[test]
fn a_follower_keeps_its_active_segment_while_an_older_release_may_still_open_its_manifest() {
    let (leader, down_at) = leader_after(Deletion::ActiveSegment);
    let follower = follower(&leader, 2, down_at);
    refuse(&leader, &follower, false);
    follower.checkpoint().unwrap();
    follower.assert_reads_as_expected();
}

#[test]
fn a_follower_drops_nothing_that_the_leader_still_has_or_that_an_open_transaction_needs() {
    let mut leader = World::new(1);
    leader.create(1, "old", 1);
    (0..9).for_each(|n| leader.append(OLD, opaque(1, 939, n)));
    let (to, records) = (hidden_partition(leader.next_index()), opaque(1, 939, 0));
    let spilled = vec![Appended { to, base_offset: Offset(0), next_offset: Offset(1), records }];
    leader.apply(Effects { stages: StageEffects { spilled, ..StageEffects::default() }, ..Effects::default() });
    let down_at = leader.log.len();
    let stages = StageEffects { released: vec![to.topic], ..StageEffects::default() };
    leader.apply(Effects { stages, ..Effects::default() });
    (9..40).for_each(|n| leader.append(OLD, opaque(1, 939, n)));
    // The first segment has three batches.
    leader.trim(OLD, 2);
    leader.checkpoint().unwrap();
    let follower = follower(&leader, 2, down_at);
    let before = files(&follower.disk);
    assert!(before.keys().any(|path| path.contains("@stage")));
    refuse(&leader, &follower, true);
    follower.checkpoint().unwrap();
    follower.disk.remove_dir_all(&Path::new(DIR).join("incoming")).unwrap();
    assert!(files(&follower.disk) == before);
}

#[test]
fn an_offer_that_the_log_has_overtaken_drops_nothing() {
    let (mut leader, _) = leader_after(Deletion::Topic);
    leader.segments.offer().unwrap();
    leader.create(4, "later", 1);
    leader.append(partition(4, 0), opaque(1, 100, 0));
    leader.trim(partition(3, 0), 20);
    let follower = follower(&leader, 2, leader.log.len());
    // A restart forgets at which index a topic was created.
    let disk = follower.disk.crash();
    let follower = follower.reopen(disk);
    refuse(&leader, &follower, true);
    follower.checkpoint().unwrap();
    let disk = follower.disk.crash();
    follower.reopen(disk).assert_reads_as_expected();
}

/// Returns a leader whose only segment has grown from 30 batches to 35, and the number of entries up to the 30.
fn leader_with_a_longer_segment() -> (World, usize) {
    let mut leader = World::new(1);
    leader.settings = settings(1 << 20);
    leader.create(1, "old", 1);
    (0..35).for_each(|n| leader.append(OLD, opaque(1, 939, n)));
    leader.checkpoint().unwrap();
    (leader, 31)
}

#[test]
fn a_segment_that_does_not_fit_twice_is_extended_in_place_and_survives_a_power_cut_at_any_step() {
    let (leader, down_at) = leader_with_a_longer_segment();
    for step in 1.. {
        let mut follower = follower(&leader, step.into(), down_at);
        let mut incoming = Incoming::begin(follower.segments.clone(), leader.segments.offer().unwrap()).unwrap();
        pull(&leader.segments, &mut incoming, 1);
        follower.disk.cut_power_in(step);
        while let Some(asked) = incoming.wants()
            && incoming.got(&asked, &leader.segments.piece(&asked.want).unwrap()).is_ok()
        {}
        let is_done = incoming.finish().and_then(|staged| install(&mut follower, staged)).is_ok();
        let disk = follower.disk.crash();
        let (segments, checkpoint) = Segments::open(Arc::new(disk.clone()), options()).unwrap();
        let applied = checkpoint.unwrap().applied.unwrap().0.0 as usize + 1;
        assert!(applied > down_at || !is_done);
        let mut follower = World { disk, segments, ..follower };
        // The transfer is repeated, or a new leader sends the log.
        if applied == down_at && step % 2 == 0 {
            let (staged, _) = receive(&leader, &follower);
            install(&mut follower, staged).unwrap();
            catch_up(&leader, &mut follower, leader.log.len());
        } else {
            catch_up(&leader, &mut follower, applied);
        }
        assert_same_files(&leader, &follower);
        if is_done {
            return assert!(step > 10, "{step} steps");
        }
    }
}

#[test]
fn a_failed_sync_of_a_segment_that_is_extended_in_place_stops_the_node() {
    let (leader, down_at) = leader_with_a_longer_segment();
    let follower = follower(&leader, 2, down_at);
    let mut incoming = Incoming::begin(follower.segments.clone(), leader.segments.offer().unwrap()).unwrap();
    follower.disk.fail_sync_in(1);
    while let Some(asked) = incoming.wants()
        && incoming.got(&asked, &leader.segments.piece(&asked.want).unwrap()).is_ok()
    {}
    assert!(follower.segments.failure().is_some());
}
