//! Tests checkpoint transfers: the received bytes, power failures, and the reuse of local files.

use super::*;
use crate::config::limits::TRANSFER_UNSYNCED_BYTES_MAX;

/// Answers what `incoming` asks for from `source`, until it is complete or so many pieces have come.
pub(super) fn pull(source: &Segments, incoming: &mut Incoming, pieces_max: usize) {
    for _ in 0..pieces_max {
        let Some(asked) = incoming.wants() else { break };
        let piece = source.piece(&asked.want).expect("it is held");
        incoming.got(&asked, &piece).expect("it fits");
    }
}

pub(super) fn receive(source: &World, target: &World) -> (Staged, TransferProgress) {
    let offer = source.segments.offer().expect("a checkpoint");
    let mut incoming = Incoming::begin(target.segments.clone(), offer).unwrap();
    pull(&source.segments, &mut incoming, usize::MAX);
    assert!(incoming.is_complete());
    let progress = incoming.progress();
    assert_eq!(progress.done, progress.total);
    (incoming.finish().unwrap(), progress)
}

pub(super) fn install(target: &mut World, staged: Staged) -> Result<(), SegmentError> {
    let (done, waiting) = mpsc::channel();
    target.segments.install(Arc::new(staged), Box::new(move |result| done.send(result).expect("the test waits")));
    let installed = waiting.recv().expect("it is always answered")?;
    target.segments.adopt(installed);
    Ok(())
}

/// A node that has applied the first `entries` of another's log.
pub(super) fn behind(source: &World, seed: u64, entries: usize) -> World {
    let mut world = World::new(seed);
    for step in source.log[..entries].iter().cloned() {
        world.settings = step.settings;
        world.apply(step.effects);
        world.publish();
    }
    world
}

/// What `target` must contain once it has `source`'s checkpoint and the rest of its log.
pub(super) fn catch_up(source: &World, target: &mut World, applied: usize) {
    for step in &source.log[applied..] {
        follow(&target.segments, step);
    }
    target.segments.publish(source.last_index());
    target.log = source.log.clone();
    target.expected = source.expected.clone();
    target.starts = source.starts.clone();
    target.flush();
}

fn assert_same(source: &World, target: &World) {
    source.flush();
    target.assert_reads_as_expected();
    assert!(files(&source.disk) == files(&target.disk), "the files differ");
}

/// Two topics; one is deleted and made again in the middle.
fn source(seed: u64) -> (World, usize) {
    let mut world = World::new(seed);
    world.create(1, "kept", 2);
    world.create(2, "again", 1);
    let mut middle = 0;
    for n in 0..60u8 {
        world.append(partition(1, i32::from(n % 2)), opaque(1 + i32::from(n % 3), 200 + usize::from(n) * 7, n));
        if n == 30 {
            world.append(partition(2, 0), opaque(2, 900, n));
            middle = world.log.len();
        }
        if n == 40 {
            world.delete(2);
            world.create(3, "again", 1);
        }
        if n > 40 {
            world.append(partition(3, 0), opaque(1, 300, n));
        }
    }
    (world, middle)
}

#[test]
fn an_empty_node_installs_a_checkpoint_with_identical_segments_and_continues_from_the_log() {
    let (mut leader, _) = source(1);
    leader.checkpoint().unwrap();
    let at = leader.log.len();
    (0..5).for_each(|n| leader.append(partition(3, 0), opaque(1, 100, n)));
    let mut target = World::new(2);
    let (staged, progress) = receive(&leader, &target);
    assert_eq!(staged.checkpoint().state, leader_state(at - 1));
    assert!(progress.pulled > progress.total, "the manifest counts too");
    install(&mut target, staged).unwrap();
    assert_eq!(target.segments.visible(), Some(LogIndex(at as u64 - 1)));
    catch_up(&leader, &mut target, at);
    assert_same(&leader, &target);
    target.append(partition(1, 0), opaque(1, 5_000, 9));
    target.checkpoint().unwrap();
    let disk = target.disk.crash();
    let target = target.reopen(disk);
    target.assert_reads_as_expected();
}

fn leader_state(index: usize) -> String {
    let index = LogIndex(index as u64);
    format!("state at {:?}", Some((index, term_at(index))))
}

#[test]
fn a_checkpoint_transfer_skips_bytes_that_the_receiver_already_has() {
    let (leader, middle) = source(3);
    leader.checkpoint().unwrap();
    let mut target = behind(&leader, 4, middle);
    target.flush();
    let (staged, progress) = receive(&leader, &target);
    let missing: usize = leader.log[middle..].iter().flat_map(|step| &step.effects.appended).map(size).sum();
    let manifest = leader.segments.offer().unwrap().manifest_bytes as usize;
    let indexes = 200;
    assert!(progress.pulled as usize <= missing + manifest + indexes + 2 * 4096, "{progress:?} of {missing}");
    install(&mut target, staged).unwrap();
    catch_up(&leader, &mut target, leader.log.len());
    assert_same_after_cleanup(&leader, &target);
}

fn size(appended: &Appended) -> usize {
    appended.records.size_bytes()
}

/// Folders of deleted topics go with the next checkpoint.
fn assert_same_after_cleanup(source: &World, target: &World) {
    target.checkpoint().unwrap();
    assert_same(source, target);
    let names = target.disk.list(Path::new(DIR)).unwrap();
    assert!(!names.iter().any(|name| name.ends_with("incoming") || name.to_string_lossy().contains("delete")));
}

#[test]
fn indexes_of_segments_sealed_by_a_checkpoint_install_survive_a_power_cut() {
    let mut leader = World::new(7);
    leader.create(1, "topic", 1);
    (0..60).for_each(|n| leader.append(partition(1, 0), opaque(1, 5_000, n)));
    leader.checkpoint().unwrap();
    let indexes = |disk: &FaultyDisk| {
        let all = files(disk).into_iter();
        all.filter(|(path, _)| path.ends_with("index")).collect::<Vec<_>>()
    };
    let expected = indexes(&leader.disk);
    assert!(expected.len() > 4, "several segments: {}", expected.len());
    for entries in 2..leader.log.len() {
        let mut target = behind(&leader, entries as u64, entries);
        // One that synced the active segment, and not its indexes.
        target.checkpoint().unwrap();
        let (staged, _) = receive(&leader, &target);
        install(&mut target, staged).unwrap();
        let disk = target.disk.crash();
        assert!(indexes(&disk) == expected, "with {entries} entries of its own");
    }
}

#[test]
fn a_checkpoint_transfer_replaces_local_segment_bytes_that_differ() {
    let (leader, middle) = source(5);
    leader.checkpoint().unwrap();
    let mut target = behind(&leader, 6, middle);
    target.checkpoint().unwrap();
    let active = files(&target.disk).into_keys().rfind(|path| path.contains("kept-0") && path.ends_with(".log"));
    target.disk.damage(Path::new(&active.unwrap()), 70, 0xff);
    let (staged, _) = receive(&leader, &target);
    install(&mut target, staged).unwrap();
    catch_up(&leader, &mut target, leader.log.len());
    assert_same_after_cleanup(&leader, &target);
}

#[test]
fn a_checkpoint_transfer_reuses_received_bytes_after_a_power_cut() {
    let (leader, _) = source(7);
    leader.checkpoint().unwrap();
    let mut least = u64::MAX;
    for pieces in [3, 9, 20, 27] {
        let target = World::new(8 + pieces as u64);
        let offer = leader.segments.offer().unwrap();
        let mut incoming = Incoming::begin(target.segments.clone(), offer).unwrap();
        pull(&leader.segments, &mut incoming, pieces);
        let before = incoming.progress();
        drop(incoming);
        let disk = target.disk.crash();
        let mut target = target.reopen(disk);
        let (staged, progress) = receive(&leader, &target);
        assert!(before.pulled > 0 && progress.done == progress.total);
        least = least.min(progress.pulled);
        install(&mut target, staged).unwrap();
        catch_up(&leader, &mut target, leader.log.len());
        assert_same_after_cleanup(&leader, &target);
    }
    let fresh = receive(&leader, &World::new(1)).1;
    assert!(least < fresh.pulled / 2, "{least} of {}", fresh.pulled);
}

#[test]
fn a_power_cut_during_a_checkpoint_install_leaves_the_old_checkpoint_or_the_new_one() {
    let (leader, middle) = source(9);
    leader.checkpoint().unwrap();
    let (mut old, mut new) = (0, 0);
    for step in 1.. {
        let mut target = behind(&leader, 1_000 + step, middle);
        target.checkpoint().unwrap();
        let offer = leader.segments.offer().unwrap();
        let mut incoming = Incoming::begin(target.segments.clone(), offer).unwrap();
        pull(&leader.segments, &mut incoming, usize::MAX);
        target.disk.cut_power_in(step as u32);
        let done = incoming.finish().and_then(|staged| install(&mut target, staged)).is_ok();
        let disk = target.disk.crash();
        drop(target.segments);
        let (segments, checkpoint) = Segments::open(Arc::new(disk.clone()), options()).unwrap();
        let checkpoint = checkpoint.expect("there was one");
        let at = checkpoint.applied.unwrap().0.0 as usize + 1;
        assert_eq!(checkpoint.state, leader_state(at - 1));
        assert_eq!(checkpoint.received, at == leader.log.len());
        assert!(at == middle || at == leader.log.len());
        assert!(at > middle || !done, "what was told is durable");
        *(if at == middle { &mut old } else { &mut new }) += 1;
        let mut target = World { disk, segments, ..World::new(0) };
        catch_up(&leader, &mut target, at);
        assert_same_after_cleanup(&leader, &target);
        if done {
            break;
        }
    }
    assert!(old > 10 && new > 1, "{old} old, {new} new");
}

#[test]
fn a_failed_sync_during_a_checkpoint_install_is_fatal() {
    let (leader, _) = source(10);
    leader.checkpoint().unwrap();
    let mut target = World::new(11);
    let (staged, _) = receive(&leader, &target);
    target.disk.fail_sync_in(1);
    assert!(install(&mut target, staged).is_err());
    assert!(target.segments.failure().is_some());
}

#[test]
fn a_checkpoint_held_for_transfer_keeps_the_files_of_a_deleted_topic() {
    let mut leader = World::new(12);
    leader.create(1, "topic", 1);
    (0..9).for_each(|n| leader.append(partition(1, 0), opaque(1, 900, n)));
    leader.checkpoint().unwrap();
    let at = leader.log.len();
    let target = World::new(13);
    let offer = leader.segments.offer().unwrap();
    let mut incoming = Incoming::begin(target.segments.clone(), offer).unwrap();
    pull(&leader.segments, &mut incoming, 2);
    leader.delete(1);
    leader.create(2, "topic", 1);
    leader.append(partition(2, 0), opaque(1, 20, 5));
    leader.checkpoint().unwrap();
    assert_eq!(leader.segments.held(), Some(offer.index));
    pull(&leader.segments, &mut incoming, usize::MAX);
    let mut target = target;
    install(&mut target, incoming.finish().unwrap()).unwrap();
    catch_up(&leader, &mut target, at);
    target.assert_reads_as_expected();
}

#[test]
fn a_reader_pinned_before_a_checkpoint_install_sees_none_of_its_data() {
    let (leader, middle) = source(14);
    leader.checkpoint().unwrap();
    let mut target = behind(&leader, 15, middle);
    let pin = target.segments.pin();
    let (staged, _) = receive(&leader, &target);
    install(&mut target, staged).unwrap();
    let bounds = target.segments.bounds(partition(1, 0), pin.visible().unwrap());
    assert!(matches!(bounds, Err(SegmentError::UnknownPartition)));
    assert!(target.segments.bounds(partition(1, 0), target.segments.visible().unwrap()).is_ok());
}

#[test]
fn a_topic_recreated_after_a_checkpoint_install_keeps_its_files() {
    // The leader's log starts in the middle or has no segment left. The target may have begun to remove segments too.
    for (start, noted) in [(6, false), (6, true), (18, false), (18, true)] {
        let mut leader = World::new(16);
        leader.create(1, "topic", 1);
        (0..9).for_each(|n| leader.append(partition(1, 0), opaque(2, 900, n)));
        let before = leader.log.len();
        leader.trim(partition(1, 0), start);
        let behind_at = if noted { leader.log.len() } else { before };
        leader.create(9, "other", 1);
        leader.checkpoint().unwrap();
        let mut target = behind(&leader, 17, before);
        target.checkpoint().unwrap();
        for step in &leader.log[before..behind_at] {
            follow(&target.segments, step);
        }
        target.flush();
        let (staged, _) = receive(&leader, &target);
        install(&mut target, staged).unwrap();
        let at = leader.log.len();
        leader.delete(1);
        leader.create(2, "topic", 1);
        leader.append(partition(2, 0), opaque(1, 40, 7));
        catch_up(&leader, &mut target, at);
        let live = Path::new("/segments/topic-0/00000000000000000000.log");
        assert_eq!(content(&target.disk, live).len(), 61 + 40, "{start} {noted}");
        target.checkpoint().unwrap();
        let paths: Vec<_> = files(&target.disk).into_keys().collect();
        assert_eq!(paths, [live.display().to_string()], "{start} {noted}");
        let disk = target.disk.crash();
        target.reopen(disk).assert_reads_as_expected();
    }
}

#[test]
fn segments_left_over_by_a_checkpoint_install_are_deleted_at_the_next_checkpoint() {
    let mut leader = World::new(18);
    leader.create(1, "topic", 1);
    (0..9).for_each(|n| leader.append(partition(1, 0), opaque(2, 900, n)));
    let mut target = behind(&leader, 19, leader.log.len());
    target.checkpoint().unwrap();
    leader.trim(partition(1, 0), 8);
    let at = leader.log.len();
    follow(&target.segments, &leader.log[at - 1]);
    leader.create(9, "other", 1);
    leader.checkpoint().unwrap();
    let (staged, _) = receive(&leader, &target);
    install(&mut target, staged).unwrap();
    catch_up(&leader, &mut target, leader.log.len());
    let first = Path::new("/segments/topic-0/00000000000000000000.log");
    assert!(target.disk.open(first, false).is_ok(), "it is there until then");
    assert_same_after_cleanup(&leader, &target);
}

#[test]
fn a_checkpoint_transfer_fails_on_an_undecodable_manifest_with_valid_checksums() {
    let (leader, _) = source(20);
    leader.checkpoint().unwrap();
    let target = World::new(21);
    let mut incoming = Incoming::begin(target.segments.clone(), leader.segments.offer().unwrap()).unwrap();
    let asked = incoming.wants().unwrap();
    let mut piece = leader.segments.piece(&asked.want).unwrap();
    assert_eq!(piece.bytes.len() as u64, incoming.offer().manifest_bytes, "it is one piece");
    piece.bytes = vec![7; piece.bytes.len()].into();
    assert!(!piece.answers(&asked.want));
    piece.crc = crc32c::crc32c(&piece.bytes);
    assert!(piece.answers(&asked.want));
    assert!(matches!(incoming.got(&asked, &piece), Err(SegmentError::Damaged { .. })));
}

#[test]
fn a_checkpoint_transfer_fails_if_an_index_file_keeps_arriving_damaged() {
    let (leader, _) = source(22);
    leader.checkpoint().unwrap();
    let target = World::new(23);
    let index = files(&leader.disk).into_keys().find(|path| path.ends_with(".timeindex")).expect("one was sealed");
    let good = content(&leader.disk, Path::new(&index));
    let mut incoming = Incoming::begin(target.segments.clone(), leader.segments.offer().unwrap()).unwrap();
    let mut ended = None;
    for _ in 0..1_000 {
        let Some(asked) = incoming.wants() else { break };
        let mut piece = leader.segments.piece(&asked.want).expect("it is held");
        if piece.bytes == good {
            // As from an older node, which sends a damaged index unchecked.
            piece.bytes = vec![7; good.len()].into();
            piece.crc = crc32c::crc32c(&piece.bytes);
        }
        ended = incoming.got(&asked, &piece).err();
        if ended.is_some() {
            break;
        }
    }
    assert!(matches!(ended, Some(SegmentError::Damaged { .. })), "{ended:?}");
}

/// A leader whose one segment is larger than what may be unsynced.
fn large(seed: u64) -> World {
    let mut leader = World::new(seed);
    leader.settings = settings(1 << 20);
    leader.create(1, "topic", 1);
    (0..60u8).for_each(|n| leader.append(partition(1, 0), opaque(1, 1_000, n)));
    leader.checkpoint().unwrap();
    leader
}

#[test]
fn a_checkpoint_transfer_writes_back_and_syncs_a_large_file_incrementally() {
    let (leader, target) = (large(24), World::new(25));
    let mut incoming = Incoming::begin(target.segments.clone(), leader.segments.offer().unwrap()).unwrap();
    let (mut synced, mut unsynced, mut syncs) = (0, 0, 0);
    while let Some(asked) = incoming.wants() {
        let before = (target.disk.syncs(), incoming.progress().pulled);
        incoming.got(&asked, &leader.segments.piece(&asked.want).unwrap()).unwrap();
        unsynced += incoming.progress().pulled - before.1;
        if target.disk.syncs() > before.0 {
            (synced, unsynced, syncs) = (synced + unsynced, 0, syncs + 1);
        }
        assert!(unsynced < TRANSFER_UNSYNCED_BYTES_MAX);
    }
    assert!(syncs > 3 && synced > 60_000, "{syncs} of {synced} bytes");
    let files = incoming.progress().total;
    assert_eq!(target.disk.write_back_bytes(), files, "every piece, once");
}

#[test]
fn a_checkpoint_transfer_retry_does_not_trust_a_file_whose_sync_failed() {
    let leader = large(26);
    // In the middle of the file, and at its end.
    for count in [1, 2, 4] {
        let mut target = World::new(27);
        let offer = leader.segments.offer().unwrap();
        let mut incoming = Incoming::begin(target.segments.clone(), offer).unwrap();
        target.disk.fail_sync_in(count);
        let mut failed = false;
        while let (false, Some(asked)) = (failed, incoming.wants()) {
            failed = incoming.got(&asked, &leader.segments.piece(&asked.want).unwrap()).is_err();
        }
        assert!(failed, "{count}");
        drop(incoming);
        let (staged, _) = receive(&leader, &target);
        install(&mut target, staged).unwrap();
        let disk = target.disk.crash();
        let (segments, checkpoint) = Segments::open(Arc::new(disk.clone()), options()).unwrap();
        assert!(checkpoint.is_some_and(|checkpoint| checkpoint.received));
        let mut target = World { disk, segments, ..World::new(0) };
        catch_up(&leader, &mut target, leader.log.len());
        target.assert_reads_as_expected();
    }
}
