//! The leader that a sequencer drives rewrites no batch itself, and moves little data in one event.

use super::player::Player;
use crate::leader::request::{Caller, EndTxn, Produce, Request};
use crate::leader::{Action, awaits_cut, cut, needs_cuts};
use crate::state::command::Command;
use crate::types::keys::sample;
use crate::types::{ConnectionId, Now, ProducerIdAndEpoch, RecordBatch, TopicPartition};

const GZIP: i16 = 1;
const PRODUCER: ProducerIdAndEpoch = ProducerIdAndEpoch { producer_id: 0, epoch: 0 };

/// A leader with the transactional id `t`, and a deduplicated partition that has the id `old`.
fn leader(staging: &str) -> Player {
    let mut player = Player::new();
    player.play(&format!("quietly staging {staging}; restart; apply all; topic d 1 katomic.dedupe.header=id"));
    player.play("quietly init t; apply all; produce - - d-0:-1+@old; apply all");
    player.leader.staging_handler().leave_cuts();
    player
}

fn proposals(player: &mut Player, request: Request) -> Vec<Command> {
    let caller = Caller { connection: ConnectionId(900), ..Caller::this_node() };
    let commands = player.submit(&caller, request).1.into_iter().filter_map(|action| match action {
        Action::Propose(_, entry) => Some(entry.command),
        _ => None,
    });
    commands.collect()
}

fn produce(player: &mut Player, batch: RecordBatch) -> Vec<Command> {
    let transactional_id = batch.is_transactional().then(|| "t".into());
    let batches = vec![(TopicPartition { topic: player.topic_id("d"), partition: 0 }, batch)];
    let keys = player.keys_of(&batches);
    proposals(player, Request::Produce(Produce { version: 12, transactional_id, batches, keys, refused: None }))
}

fn commit(player: &mut Player) -> Vec<Command> {
    let end = EndTxn { version: 5, transactional_id: "t".into(), producer: PRODUCER, commit: true };
    proposals(player, Request::EndTxn(end))
}

/// A transactional batch of about 100 kB, whose second record has this id.
fn large(id: &str) -> RecordBatch {
    let noise: Vec<u8> = (0..3_200_u32).flat_map(|n| *blake3::hash(&n.to_le_bytes()).as_bytes()).collect();
    let records = [sample::record(0, &noise, &[]), sample::record(1, b"", &[(sample::HEADER, Some(id.as_bytes()))])];
    sample::batch_of((0, 0), 0, true, GZIP, &records)
}

#[test]
fn a_batch_with_a_duplicate_is_proposed_as_it_was_sent_and_is_cut_once() {
    let sent = sample::batch((-1, -1), -1, false, GZIP, &["a", "old", "b"]);
    let mut batch = produce(&mut leader("memory"), sent.clone())[0].batches()[0].clone();
    assert!(awaits_cut(&batch) && batch.records == sent.bytes());
    for _ in 0..2 {
        cut(&mut batch);
        assert_eq!(sample::ids(&batch.view()), [(0, "a".to_owned()), (2, "b".to_owned())]);
        assert!(!awaits_cut(&batch) && batch.as_sent().crc() == sent.crc());
    }
}

#[test]
fn no_step_is_proposed_behind_one_that_awaits_its_cuts() {
    let mut player = leader("replicated");
    let mut step = |sequence, ids| produce(&mut player, sample::batch((0, 0), sequence, true, GZIP, ids));
    let proposed = [step(0, &["a"]), step(1, &["old"]), step(2, &["b", "old"]), step(4, &["c"])];
    assert_eq!(proposed.map(|commands| commands.first().map(needs_cuts)), [Some(false), Some(false), Some(true), None]);
}

#[test]
fn a_commit_moves_its_transaction_to_the_log_only_if_its_cuts_take_long() {
    let small = sample::batch((0, 0), 0, true, GZIP, &["a", "old"]);
    for (batch, expected) in [(small, (false, true)), (large("new"), (false, false)), (large("old"), (true, true))] {
        let mut player = leader("memory");
        assert_eq!(produce(&mut player, batch), []);
        let [command] = &commit(&mut player)[..] else { panic!("one entry is proposed") };
        assert_eq!((matches!(command, Command::StampedStep(_)), needs_cuts(command)), expected);
    }
}

#[test]
fn one_timer_moves_only_a_few_megabytes_to_the_log() {
    // The clients are silent from 1,100 ms on.
    for (is_drain, from_ms) in [(false, 1_100), (true, 1_000)] {
        let mut player = Player::new();
        player.play("quietly staging auto; restart; apply all; topic a 1");
        (0..12).for_each(|id| _ = player.play(&format!("quietly init t{id}; apply all; busy t{id}")));
        let body = "x".repeat(900_000);
        (0..12).for_each(|id| _ = player.play(&format!("quietly produce t{id} {id}/3 a-0:0+1={body}")));
        if is_drain {
            player.leader.begin_drain();
        }
        let moves = [0, 10, 20].map(|ms| {
            player.leader.handle_timeout(&player.machine, Now { wall_ms: 1_700_000_000_000, mono_ms: from_ms + ms });
            player.leader.staging_stats().moves
        });
        assert_eq!(moves, [5, 10, 12], "in a drain: {is_drain}");
    }
}

#[test]
fn a_move_takes_several_steps_if_its_transaction_has_many_keys() {
    let mut player = leader("memory");
    for first in [0, 20_000, 40_000, 60_000] {
        let ids: Vec<String> = (first..first + 20_000).map(|id| id.to_string()).collect();
        let batch = sample::batch((0, 0), first, true, 0, &Vec::from_iter(ids.iter().map(String::as_str)));
        assert_eq!(produce(&mut player, batch), []);
    }
    player.leader.begin_drain();
    let actions = player.leader.handle_timeout(&player.machine, Now { wall_ms: 1_700_000_000_000, mono_ms: 1_000 });
    let [Action::Propose(_, first)] = &actions[..] else { panic!("one step is proposed") };
    assert_eq!(first.command.batches().len(), 3);
}
