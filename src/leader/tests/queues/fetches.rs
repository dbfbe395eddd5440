//! Which fetch gets which records, when it is woken, and what it writes.

use super::*;
use crate::leader::Leader;
use crate::leader::request::Request;
use crate::state::command::{ConfigChange, ConfigResource};

#[test]
fn a_fetch_whose_acknowledgements_free_the_locks_does_not_sit_out_its_wait() {
    let mut rig = Rig::new(&[HUNDRED_LOCKS], 300);
    assert_eq!((rig.fetch(A, 500), rig.fetch(B, 500)), (vec![(0..100, 1)], vec![]));
    let token = rig.session(A, vec![(JOBS, vec![(0..100, Ack::Accept)])], Some(rig.wanted(500, HOUR_MS)));
    rig.apply(1);
    assert_eq!((rig.status(token).acks, rig.records(token)), (vec![Ok(())], vec![(100..200, 1)]));
}

#[test]
fn whatever_makes_room_for_a_lock_wakes_a_waiting_fetch() {
    let events: [fn(&mut Rig); 5] = [
        |rig| rig.send_letters(),
        |rig| drop(rig.configure(&["errors.deadletterqueue.topic.name"])),
        |rig| drop(rig.configure(&["share.partition.max.record.locks=101"])),
        |rig| rig.post(vec![rig.job(1)]).unwrap(),
        |rig| rig.delete_records(JOBS, 2),
    ];
    for (number, event) in events.into_iter().enumerate() {
        let mut rig = Rig::new(&[HUNDRED_LOCKS, ATOMIC, WITH_LETTERS], 300);
        rig.fetch(A, 100);
        let poll = rig.poll(B, 100);
        rig.ack(A, 0..1, Ack::Reject).unwrap();
        rig.ack(A, 1..2, Ack::Release).unwrap();
        assert!(rig.waits(poll), "debts and back-offs count as locks");
        event(&mut rig);
        rig.apply_all();
        assert_eq!(rig.records(poll), [(100..101, 1)], "event {number}");
    }
}

#[test]
fn a_higher_default_limit_on_locks_wakes_a_waiting_fetch() {
    let mut rig = Rig::new(&[], 3_000);
    rig.fetch(A, 3_000);
    let poll = rig.poll(B, 100);
    assert!(rig.waits(poll));
    let (name, value) = ("group.share.partition.max.record.locks".into(), Some("2001".into()));
    rig.write(Command::AlterConfigs(vec![ConfigChange { resource: ConfigResource::Broker, name, value }]));
    rig.event(Leader::follow_cluster);
    assert_eq!(rig.records(poll), [(2_000..2_001, 1)]);
}

#[test]
fn the_deletion_of_a_topic_ends_its_fetches_at_any_step_and_no_others() {
    let mut rig = Rig::new(&[], 2);
    let other = rig.session(4, Vec::new(), Some(ShareFetch { partitions: vec![OUTPUTS], ..rig.wanted(1, HOUR_MS) }));
    rig.fetch(A, 1);
    let (reading, waiting) = (rig.poll(B, 1), rig.poll(C, 1));
    rig.submit(0, Request::DeleteTopics(vec![JOBS.topic]));
    let writing = rig.session(A, vec![(JOBS, vec![(0..1, Ack::Accept)])], Some(rig.wanted(1, HOUR_MS)));
    rig.apply_all();
    assert_eq!([reading, waiting, writing].map(|poll| rig.records(poll).len()), [0; 3]);
    assert!(rig.waits(other));
}

#[test]
fn a_last_attempt_in_a_deleted_topic_does_not_keep_other_records_from_its_worker() {
    let mut rig = Rig::new(&[TWO_ATTEMPTS, "share.auto.offset.reset=earliest"], 1);
    rig.produce(OUTPUTS, 1);
    rig.fetch(A, 1);
    rig.ack(A, 0..1, Ack::Release).unwrap();
    assert_eq!(rig.fetch(A, 1), [(0..1, 2)]);
    rig.partitions = vec![OUTPUTS];
    assert_eq!(rig.fetch(A, 1), []);
    rig.submit(0, Request::DeleteTopics(vec![JOBS.topic]));
    assert_eq!(rig.fetch(A, 1), [(0..1, 1)]);
}

#[test]
fn one_of_200_waiting_workers_reads_a_record_and_a_stalled_claim_passes_on() {
    let mut rig = Rig::new(&[], 0);
    let polls: Vec<_> = (1..=200).map(|worker| rig.poll(worker, 10)).collect();
    rig.produce(JOBS, 1);
    let stalled = rig.claims(polls[0]);
    rig.pass(999);
    assert_eq!(rig.unanswered.len(), 199);
    rig.pass(1);
    assert_eq!((rig.records(polls[1]), rig.unanswered.len()), (vec![(0..1, 1)], 198));
    let late = rig.acquire(found(&stalled));
    assert!(rig.waits(late));
    rig.produce(JOBS, 1);
    assert_eq!(rig.records(late), [(1..2, 1)], "it has kept its place");
}

#[test]
fn a_worker_that_disconnects_while_it_reads_acquires_nothing_and_its_claim_passes_on() {
    let mut rig = Rig::new(&[], 1);
    let polls = [rig.poll(A, 1), rig.poll(B, 1)];
    rig.disconnect(A);
    assert_eq!(polls.map(|poll| rig.records(poll)), [vec![], vec![(0..1, 1)]]);
}

#[test]
fn a_read_that_returns_nothing_skips_no_offset_and_other_partitions_go_on() {
    let mut rig = Rig::new(&[], 10);
    rig.partitions.push(MORE_JOBS);
    rig.produce(MORE_JOBS, 3);
    let poll = rig.poll(A, 10);
    let cold = rig.acquire(Acquire { read: vec![(JOBS, Vec::new())], ..found(&rig.claims(poll)) });
    assert_eq!((rig.claims(cold).spans[0].0, rig.records(cold)), (MORE_JOBS, vec![(0..3, 1)]));
    let next = rig.poll(A, 10);
    assert!(rig.waits(next) && rig.proposed.is_empty());
    rig.pass(50);
    assert_eq!(rig.records(next), [(0..10, 1)]);
}

#[test]
fn the_partitions_of_a_session_take_turns() {
    let mut rig = Rig::new(&[], 10);
    rig.partitions.push(MORE_JOBS);
    rig.produce(MORE_JOBS, 10);
    for (of, offsets) in [(JOBS, 0..2), (MORE_JOBS, 0..2), (JOBS, 2..4)] {
        let poll = rig.poll(A, 2);
        assert_eq!((rig.claims(poll).spans[0].0, rig.records(poll)), (of, vec![(offsets, 1)]));
    }
}

#[test]
fn under_latest_a_partition_that_is_added_starts_at_its_first_record() {
    let (mut rig, added) = (Rig::without_group(), TopicPartition { partition: 2, ..JOBS });
    rig.produce(JOBS, 5);
    rig.produce(MORE_JOBS, 5);
    rig.call(heartbeat(A, 0));
    assert_eq!(rig.fetch(A, 10), []);
    rig.write(Command::CreatePartitions(vec![NewPartitions { topic: JOBS.topic, count: 3 }]));
    rig.produce(added, 3);
    rig.elect(0);
    rig.partitions.extend([MORE_JOBS, added]);
    assert_eq!(rig.fetch(A, 10), [(0..3, 1)]);
}

/// Checks how many entries a request has proposed, and that its response waits for them.
#[track_caller]
fn takes_entries(rig: &mut Rig, count: usize, send: impl FnOnce(&mut Rig) -> Token) {
    let (before, token) = (rig.entries, send(rig));
    assert_eq!(rig.waits(token), count > 0);
    rig.apply_all();
    assert_eq!(rig.entries - before, count as u64);
    match rig.reply(token) {
        Response::Queue(QueueResponse::Session(status)) => {
            rig.records(token);
            assert!(status.acks.iter().all(Result::is_ok) && rig.proposed.is_empty(), "{status:?}");
        }
        Response::Queue(_) | Response::Atomic(AtomicResult::Written(_)) => {}
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_request_takes_at_most_one_entry_and_heartbeats_fetches_and_renewals_take_none() {
    let rig = &mut Rig::without_group();
    rig.configure(&["share.auto.offset.reset=earliest"]);
    rig.partitions.push(MORE_JOBS);
    rig.produce(JOBS, 10);
    rig.produce(MORE_JOBS, 10);
    takes_entries(rig, 1, |rig| rig.send(A, heartbeat(A, 0)));
    takes_entries(rig, 0, |rig| rig.send(A, heartbeat(A, 1)));
    takes_entries(rig, 0, |rig| rig.send(B, heartbeat(B, 0)));
    takes_entries(rig, 0, |rig| rig.send(B, heartbeat(B, -1)));
    takes_entries(rig, 1, |rig| rig.poll(A, 10));
    takes_entries(rig, 0, |rig| rig.poll(A, 10));
    takes_entries(rig, 0, |rig| rig.send_ack(A, 0..10, Ack::Renew));
    let acks = vec![(0..1, Ack::Accept), (1..2, Ack::Release), (2..3, Ack::Reject), (3..4, Ack::Gap)];
    takes_entries(rig, 1, |rig| rig.session(A, vec![(JOBS, acks.clone()), (MORE_JOBS, acks)], None));
    rig.configure(&[ATOMIC]);
    takes_entries(rig, 1, |rig| rig.send_post(vec![rig.job(4), rig.job(6)]));
    takes_entries(rig, 0, |rig| rig.send_ack(A, 6..7, Ack::Reject));
    let acks = vec![(JOBS, vec![(5..6, Ack::Reject)])];
    let close = SessionRequest { member: A.to_string().into(), epoch: CLOSES, acks, fetch: None };
    takes_entries(rig, 1, |rig| rig.send(A, ShareRequest::Session(close)));
    assert_eq!(rig.locked(), 0);
}

#[test]
fn expiries_a_disconnection_and_skipped_offsets_take_one_entry_for_all_partitions() {
    let with_two_partitions = || {
        let mut rig = Rig::new(&[], 10);
        rig.partitions.push(MORE_JOBS);
        rig.produce(MORE_JOBS, 10);
        rig
    };
    for (expires, failed) in [(true, 20), (false, 15)] {
        let mut rig = with_two_partitions();
        rig.fetch(A, 15);
        rig.fetch(B, 15);
        if expires {
            rig.pass(LOCK_MS)
        } else {
            rig.disconnect(A)
        }
        rig.apply(1);
        assert_eq!((rig.proposed.len(), rig.stored().totals.failed), (0, failed));
    }
    let mut rig = with_two_partitions();
    let poll = rig.poll(B, 20);
    let mut gaps = found(&rig.claims(poll));
    gaps.read.iter_mut().for_each(|(_, runs)| runs[0].has_records = false);
    rig.acquire(gaps);
    rig.apply(1);
    assert_eq!((rig.proposed.len(), rig.stored().totals.skipped, rig.lag()), (0, 20, 0));
}
