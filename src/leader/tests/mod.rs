//! Tests the leader against the real state machine, with golden scripts and random interleavings.
//!
//! Each of `scripts/<topic>/*.txt` covers one rule or one ordering of events. [`player`] documents their commands.

mod ageing;
mod cuts;
mod duplicates;
pub(super) mod player;
mod properties;
mod queues;
mod workers;

use super::Action;
use super::request::{Caller, DeleteOffsets, MemberRef, OffsetCommit, Produce, Request, Response};
use crate::config::limits;
use crate::state::command::{Command, ConfigChange, ConfigResource, Entry, OffsetWrite};
use crate::testing::golden;
use crate::types::record_batch::sample;
use crate::types::{ConnectionId, LogIndex, Offset, Refusal, Term, TopicPartition};

#[test]
fn leader_scripts_match_their_golden_output() {
    for topic in [
        "transactions",
        "end_txn",
        "stage",
        "promotion",
        "auto",
        "replicated",
        "restartable",
        "send_order",
        "standby",
        "atomic",
        "rounds",
        "init",
        "admission",
        "offsets",
        "expiry",
        "records",
        "bounds",
        "leaders",
        "outbox",
        "dedupe",
        "group_admin",
        "membership",
    ] {
        golden::run(&format!("src/leader/scripts/{topic}"), || {
            let mut player = player::Player::new();
            Box::new(move |command| player.play(command))
        });
    }
}

#[test]
fn a_transaction_that_does_not_fit_into_the_standby_moves_to_the_log_and_a_small_one_stays() {
    let mut player = player::Player::new();
    player.play("quietly staging auto; restart; apply all; topic a 1; init t; init u; apply all");
    player.play("quietly standby incomplete; apply all; standby complete; busy t; busy u");
    let body = "x".repeat(crate::config::limits::STANDBY_BYTES_MAX * 2 / 5);
    let mut moves = |command: String| player.play(&command).contains("propose");
    assert_eq!([0, 1, 2].map(|at| moves(format!("produce t 0/3 a-0:{at}+1={body}"))), [false, false, true]);
    assert!(!moves("produce u 1/3 a-0:0+1".to_owned()));
    assert_eq!(player.play("apply all").matches("staged").count(), 3);
    assert!(player.play("standby sent").ends_with("drop t\n"));
}

/// A leader with one topic whose batches may be larger than an entry.
fn with_large_batches() -> (player::Player, TopicPartition) {
    let mut player = player::Player::new();
    let topic = player.topic("a", 1);
    let resource = ConfigResource::Topic(topic);
    let change = ConfigChange { resource, name: "max.message.bytes".into(), value: Some((1 << 30).to_string()) };
    let entry = Entry { now_ms: 0, command: Command::AlterConfigs(vec![change]) };
    player.machine.apply(LogIndex(1_000), Term(1), &entry);
    (player, TopicPartition { topic, partition: 0 })
}

fn asked(player: &mut player::Player, request: Request) -> Vec<Action> {
    let caller = Caller {
        connection: ConnectionId(100),
        software: "".into(),
        client_id: "".into(),
        principal: "User:ANONYMOUS".into(),
        host: "/127.0.0.1".into(),
    };
    player.submit(&caller, request).1
}

#[test]
fn a_batch_of_the_maximum_request_size_gets_message_too_large() {
    let (mut player, at) = with_large_batches();
    let mut produce = |bytes: usize| {
        let batch = sample::batch((-1, -1), -1, 1, false, &vec![0; bytes]);
        let request = Produce {
            version: 12,
            transactional_id: None,
            batches: vec![(at, batch)],
            keys: Default::default(),
            refused: None,
        };
        asked(&mut player, Request::Produce(request))
    };
    let refused = produce(limits::REQUEST_BYTES_MAX);
    let expected = Response::Produced(vec![Err(Refusal::MessageTooLarge)]);
    assert!(matches!(&refused[..], [Action::Reply(_, response)] if *response == expected), "{refused:?}");
    assert!(matches!(produce(limits::REQUEST_BYTES_MAX - 100)[..], [Action::Propose(..)]));
}

#[test]
fn an_offset_commit_larger_than_one_entry_gets_offset_metadata_too_large() {
    let (mut player, of) = with_large_batches();
    let mut commit = |count: usize| {
        let metadata = "m".repeat(4096);
        let write = OffsetWrite { of, offset: Offset(1), leader_epoch: -1, metadata };
        let member = MemberRef { group: "g".into(), generation: -1, member_id: "".into(), instance_id: None };
        asked(&mut player, Request::OffsetCommit(OffsetCommit { member, offsets: vec![write; count] }))
    };
    let refused = commit(4_000);
    let expected = Response::Refused(Refusal::OffsetMetadataTooLarge);
    assert!(matches!(&refused[..], [Action::Reply(_, response)] if *response == expected), "{refused:?}");
    assert!(matches!(commit(3_900)[..], [Action::Propose(..)]));
}

#[test]
fn delete_groups_refuses_groups_beyond_the_entry_limit_and_a_retry_deletes_them() {
    let mut player = player::Player::new();
    player.play("topic a 1");
    let groups: Vec<String> = (0..=limits::DELETED_PER_ENTRY_MAX).map(|number| format!("g{number}")).collect();
    let large = "n".repeat(limits::DELETED_NAME_BYTES_MAX);
    for group in groups.iter().chain([&large]) {
        player.play(&format!("commit {group} a-0=1"));
        player.play("apply");
    }
    let rest = groups.last().expect("some");
    let mut delete = |groups: &str| {
        player.play(&format!("deletegroups {groups}"));
        player.play("apply")
    };
    let (named, told) = (groups.join(" "), delete(&groups.join(" ")));
    assert_eq!(
        (told.matches("ok").count(), told.matches("Overloaded").count()),
        (groups.len() - 1, 1),
        "{named}: {told}"
    );
    // The names of a request count together, whatever their number.
    let told = delete(&format!("{rest} {large}"));
    assert_eq!((told.matches("ok").count(), told.matches("Overloaded").count()), (1, 1), "{told}");
    assert_eq!(delete(&large).matches("ok").count(), 1);
}

#[test]
fn an_offset_delete_of_more_partitions_than_an_entry_takes_is_refused() {
    let (mut player, of) = with_large_batches();
    player.play("join g - id=one");
    player.play("leave g one");
    let mut delete = |count: usize| {
        let request = DeleteOffsets { group: "g".into(), partitions: vec![of; count] };
        asked(&mut player, Request::DeleteOffsets(request))
    };
    let refused = delete(limits::DELETED_PER_ENTRY_MAX + 1);
    let expected = Response::Refused(Refusal::InvalidRequest);
    assert!(matches!(&refused[..], [Action::Reply(_, response)] if *response == expected), "{refused:?}");
    assert!(matches!(delete(limits::DELETED_PER_ENTRY_MAX)[..], [Action::Propose(..)]));
}

/// At ten transactions a second, a TV2 producer uses up its epochs within an hour.
#[test]
fn a_tv2_producer_continues_with_a_new_producer_id_after_the_maximum_epoch() {
    let last = crate::state::transactions::EPOCH_MAX;
    let mut player = player::Player::new();
    let mut play = |commands: &str| commands.split("; ").map(|command| player.play(command)).collect::<String>();
    play("topic a 1; init t; apply");
    for epoch in 0..last {
        let told = play(&format!("end t 0/{epoch} abort; apply"));
        assert!(told.ends_with(&format!("go on as 0/{}\n", epoch + 1)), "{told}");
    }
    let told = play(&format!("produce t 0/{last} a-0:0+1; end t 0/{last} commit; apply"));
    assert!(told.ends_with("go on as 1/0\n"), "{told}");
    let told = play("produce t 1/0 a-0:0+1; end t 1/0 commit; apply; log a-0");
    assert!(told.contains("go on as 1/1\n") && told.contains("\n1..2 1/0 "), "{told}");
    let late = play(&format!("produce t 0/{last} a-0:1+1"));
    assert!(late.ends_with("InvalidProducerEpoch\n"), "{late}");
}

#[test]
fn at_the_committed_offset_limit_new_offsets_are_refused_and_existing_ones_can_be_updated() {
    let mut player = player::Player::new();
    player.play("topic a 2");
    let mut commit = |line: &str| player.play(line) + &player.play("apply");
    let is_refused = |told: &str| told.contains("Overloaded");
    let count = (0..).find(|number| is_refused(&commit(&format!("commit g{number} a-0=1")))).expect("there is a bound");
    assert!((100..200).contains(&count), "{count} groups in 64 KiB");
    assert!(is_refused(&commit("commit g0 a-1=1")), "a partition more");
    assert!(!is_refused(&commit("commit g0 a-0=2")), "the same again");
    assert!(is_refused(&commit("txnoffsets t 0/0 new a-0=1")) || !is_refused(&commit("init t")));
    assert!(is_refused(&commit("txnoffsets t 0/0 new a-0=1")), "in a transaction too");
    commit("deletegroups g1 g2");
    assert!(!is_refused(&commit("commit new a-0=1")), "there is room again");
}

#[test]
fn new_transactional_ids_are_refused_when_their_names_exceed_the_memory_limit() {
    let mut player = player::Player::new();
    let long = "n".repeat(10_000);
    let mut init = |id: &str| !(player.play(&format!("init {id}")) + &player.play("apply")).contains("Overloaded");
    // Each name is there twice: for the id, and for its producer id.
    assert_eq!((0..).find(|number| !init(&format!("{long}{number}"))), Some(3));
    assert!(init(&format!("{long}2")), "one that is known goes on");
    assert!(init("short"));
}

#[test]
fn the_longest_idle_producers_expire_when_producer_partitions_exceed_the_limit() {
    let mut player = player::Player::new();
    player.play("topic a 40");
    let parts: String = (0..40).map(|number| format!(" a-{number}:0+1")).collect();
    for id in 0..27 {
        player.play("init -");
        player.play("apply");
        player.play("at +1");
        player.play(&format!("produce - {id}/0{parts}"));
        player.play("apply");
    }
    let known = |player: &player::Player| {
        player.machine.producers().iter().map(|(id, producer)| (id, producer.partitions.len())).collect::<Vec<_>>()
    };
    assert_eq!(known(&player).len(), 27);
    player.play("at +960000");
    player.play("apply");
    // Each takes 11,000 bytes, and nine tenths of the budget are 225,000.
    assert_eq!(known(&player), (7..27).map(|id| (id, 40)).collect::<Vec<_>>());
}
