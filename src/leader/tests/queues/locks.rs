//! Locks, failures, back-offs, and what a change of the leader does to them.

use super::*;

#[test]
fn an_expired_lock_cannot_acknowledge_a_record_that_another_member_has_acquired() {
    let mut rig = Rig::new(&[], 1);
    assert_eq!(rig.fetch(A, 1), [(0..1, 1)]);
    rig.pass(LOCK_MS - 1);
    assert_eq!(rig.fetch(B, 1), []);
    rig.pass(1);
    assert_eq!(rig.fetch(B, 1), [(0..1, 2)]);
    for ack in [Ack::Accept, Ack::Release, Ack::Reject, Ack::Renew, Ack::Gap] {
        assert_eq!(rig.ack(A, 0..1, ack), Err(Refusal::InvalidRecordState), "{ack:?}");
    }
    assert_eq!((rig.ack(B, 0..1, Ack::Accept), rig.lag()), (Ok(()), 0));
}

#[test]
fn the_acknowledgements_for_one_partition_fail_together() {
    let mut rig = Rig::new(&[], 4);
    assert_eq!([rig.fetch(A, 2), rig.fetch(B, 2)], [[(0..2, 1)], [(2..4, 1)]]);
    for (other, refusal) in [(1..3, Refusal::InvalidRecordState), (1..i64::MAX, Refusal::InvalidRequest)] {
        let token = rig.session(A, vec![(JOBS, vec![(0..1, Ack::Accept), (other, Ack::Reject)])], None);
        assert_eq!((rig.status(token).acks, rig.proposed.len(), rig.locked()), (vec![Err(refusal)], 0, 4));
    }
}

#[test]
fn the_records_of_a_timed_out_acknowledgement_are_unavailable_until_its_result_is_known() {
    let cases = [(Ack::Accept, true, None), (Ack::Release, true, Some(2)), (Ack::Accept, false, Some(1))];
    for (ack, is_applied, next_delivery) in cases {
        let mut rig = Rig::new(&[], 1);
        rig.fetch(A, 1);
        let (token, poll) = (rig.send_ack(A, 0..1, ack), rig.poll(B, 1));
        rig.time_out();
        assert_eq!(rig.reply(token), Response::Refused(Refusal::FateUnknown));
        rig.disconnect(A);
        rig.pass(LOCK_MS + 1);
        assert_eq!((rig.waits(poll), rig.proposed.len()), (true, 1));
        if is_applied {
            rig.apply(1)
        } else {
            rig.discard()
        }
        assert_eq!((!rig.waits(poll)).then(|| rig.records(poll)), next_delivery.map(|number| vec![(0..1, number)]));
    }
}

#[test]
fn a_million_records_pass_a_renewed_one_and_leave_one_settled_range() {
    let mut rig = Rig::new(&[], 1_000_001);
    rig.fetch(A, 1);
    for first in (1..1_000_001).step_by(1_000) {
        assert_eq!(rig.fetch(B, 1_000), [(first..first + 1_000, 1)]);
        rig.ack(B, first..first + 1_000, Ack::Accept).unwrap();
        rig.pass(LOCK_MS - 1);
        rig.ack(A, 0..1, Ack::Renew).unwrap();
    }
    assert_eq!((rig.queue().start, rig.queue().settled.range_count(), rig.lag()), (0, 1, 1));
    rig.ack(A, 0..1, Ack::Accept).unwrap();
    assert_eq!((rig.queue().start, rig.queue().settled.range_count()), (1_000_001, 0));
}

#[test]
fn a_record_that_kills_every_worker_takes_no_other_record_of_its_batch_with_it() {
    for (poison, fetches_ahead) in [(0, false), (4, false), (4, true), (9, true)] {
        let mut rig = Rig::new(&[WITH_LETTERS], 10);
        while let Some((offsets, _)) = rig.fetch(A, 10).pop() {
            if fetches_ahead {
                rig.fetch(A, 10);
            }
            if offsets.contains(&poison) { rig.disconnect(A) } else { rig.ack(A, offsets, Ack::Accept).unwrap() }
        }
        rig.apply_all();
        let owed: Vec<_> = rig.queue().owed.iter().map(|(offsets, debt)| (offsets, debt.deliveries)).collect();
        assert_eq!((rig.stored().totals.accepted, owed), (9, vec![(poison..poison + 1, 5)]));
    }
}

fn open_again(rig: &mut Rig, connection: u64) {
    let (member, fetch) = (A.to_string().into(), Some(rig.wanted(1, 0)));
    rig.send(connection, ShareRequest::Session(SessionRequest { member, epoch: OPENS, acks: Vec::new(), fetch }));
}

#[test]
fn a_session_that_is_opened_again_keeps_its_locks_when_the_old_connection_closes() {
    let (mut rig, new_connection) = (Rig::new(&[], 1), 9);
    rig.fetch(A, 1);
    let old_poll = rig.poll(A, 1);
    open_again(&mut rig, new_connection);
    assert_eq!(rig.records(old_poll), []);
    rig.disconnect(A);
    assert_eq!((rig.fetch(B, 1), rig.locked()), (vec![], 1));
    rig.disconnect(new_connection);
    assert_eq!(rig.fetch(B, 1), [(0..1, 2)]);
}

#[test]
fn a_session_that_is_opened_again_after_its_member_has_rejoined_gives_up_its_locks_without_a_failure() {
    for (joins_first, handed_on) in [(false, Some(vec![(0..1, 1)])), (true, None)] {
        let mut rig = Rig::new(&[], 1);
        if joins_first {
            rig.call(heartbeat(A, 0));
        }
        rig.fetch(A, 1);
        let poll = rig.poll(B, 1);
        rig.call(heartbeat(A, 0));
        open_again(&mut rig, A);
        assert_eq!(((!rig.waits(poll)).then(|| rig.records(poll)), rig.proposed.len()), (handed_on, 0));
    }
}

/// Checks that a waiting fetch gets the first record after exactly this time, and releases it.
#[track_caller]
fn release_after(rig: &mut Rig, wait_ms: u64, delivery: u16) {
    let poll = rig.poll(A, 1);
    rig.pass(wait_ms - 1);
    assert!(rig.waits(poll), "delivery {delivery} is early");
    rig.pass(1);
    assert_eq!(rig.records(poll), [(0..1, delivery)]);
    rig.ack(A, 0..1, Ack::Release).unwrap();
}

#[test]
fn the_back_off_doubles_with_each_failure_up_to_five_minutes() {
    let mut rig = Rig::new(&[ATOMIC], 1);
    rig.fetch(A, 1);
    rig.ack(A, 0..1, Ack::Release).unwrap();
    // There are more failures than a number has bits.
    for (delivery, seconds) in (2..).zip([1, 2, 4, 8, 16, 32, 64, 128, 256].into_iter().chain([300; 70])) {
        release_after(&mut rig, seconds * 1_000, delivery);
    }
}

#[test]
fn a_new_leader_restarts_back_offs_and_counts_no_failure_for_lost_locks() {
    let mut rig = Rig::new(&[BACKOFF], 2);
    rig.call(heartbeat(A, 0));
    rig.fetch(A, 2);
    rig.ack(A, 0..1, Ack::Release).unwrap();
    release_after(&mut rig, 1_000, 2);
    rig.pass(1_999);
    rig.elect(0);
    assert_eq!(rig.call(heartbeat(A, 1)), Response::Refused(Refusal::UnknownMemberId));
    assert_eq!(rig.fetch(B, 2), [(1..2, 1)]);
    assert_eq!(rig.described().holds[&JOBS], HoldCounts { locked: 1, backing_off: 1 });
    release_after(&mut rig, 2_000, 3);
}

#[test]
fn a_drain_hands_out_nothing_ends_long_polls_and_waits_up_to_a_second_for_locks() {
    let ends: [fn(&mut Rig); 3] =
        [|rig| rig.ack(A, 0..1, Ack::Accept).unwrap(), |rig| rig.disconnect(A), |rig| rig.pass(1)];
    for end in ends {
        let mut rig = Rig::new(&[], 2);
        rig.fetch(A, 1);
        let (reading, waiting) = (rig.poll(B, 1), rig.poll(C, 1));
        rig.leader.begin_drain();
        rig.pass(0);
        assert_eq!([rig.records(reading), rig.records(waiting)], [[], []]);
        let later = rig.poll(B, 1);
        rig.pass(999);
        assert_eq!((rig.records(later), rig.leader.is_drained()), (vec![], false));
        end(&mut rig);
        rig.apply_all();
        assert_eq!((rig.leader.is_drained(), rig.stored().totals.failed), (true, 0));
        rig.event(|leader, _, _| leader.end_drain());
        assert_eq!(rig.fetch(B, 1).len(), 1, "the transfer was cancelled");
    }
}

#[test]
fn a_workers_death_fails_a_last_attempt_only_if_the_worker_held_nothing_else() {
    let mut rig = Rig::new(&[super::TWO_ATTEMPTS], 3);
    assert_eq!((rig.fetch(B, 1), rig.fetch(A, 1)), (vec![(0..1, 1)], vec![(1..2, 1)]));
    rig.ack(B, 0..1, Ack::Release).unwrap();
    for exhausted in [0, 1] {
        assert_eq!((rig.fetch(A, 3), rig.fetch(A, 3)), (vec![(0..1, 2)], vec![]));
        rig.disconnect(A);
        rig.apply_all();
        assert_eq!(rig.stored().totals.exhausted, exhausted);
        rig.pass(250);
    }
}
