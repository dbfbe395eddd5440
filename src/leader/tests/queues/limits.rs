//! The bounds on members, sessions and memory.

use super::*;

/// What tests allow the state, and again the leader.
const BYTES_MAX: usize = 4 << 20;

fn refusal(response: &Response) -> Option<Refusal> {
    if let Response::Refused(refusal) = response { Some(*refusal) } else { None }
}

fn open_session(rig: &mut Rig, worker: Worker) -> Option<Refusal> {
    let token = rig.session(worker, Vec::new(), Some(rig.wanted(0, 0)));
    refusal(&rig.reply(token))
}

/// Repeats a request for new workers, so many to a group. Returns how many were served, and the refusal of the next.
fn fill(rig: &mut Rig, per_group: u64, ask: impl Fn(&mut Rig, Worker) -> Option<Refusal>) -> (u64, Refusal) {
    let refused = (0..10_000).find_map(|number| {
        rig.group = format!("g{}", number / per_group).into();
        Some((number, ask(rig, 100 + number)?))
    });
    refused.expect("there is a bound")
}

fn join(rig: &mut Rig, worker: Worker) -> Option<Refusal> {
    refusal(&rig.call(heartbeat(worker, 0)))
}

#[test]
fn a_full_group_takes_a_new_member_when_another_has_left_or_expired() {
    let rig = &mut Rig::without_group();
    assert_eq!(fill(rig, u64::MAX, join), (200, Refusal::GroupMaxSizeReached));
    assert_eq!(join(rig, 100), None, "a member may join again");
    rig.call(heartbeat(100, -1));
    rig.pass(44_999);
    assert_eq!([join(rig, A), join(rig, B)], [None, Some(Refusal::GroupMaxSizeReached)]);
    rig.pass(1);
    assert_eq!((join(rig, B), rig.described().members.len()), (None, 2));
}

#[test]
fn the_sessions_of_all_groups_share_one_limit_and_abandoned_ones_expire() {
    let rig = &mut Rig::without_group();
    assert_eq!(fill(rig, 50, open_session), (2_000, Refusal::ShareSessionLimitReached));
    rig.disconnect(100);
    assert_eq!([open_session(rig, A), open_session(rig, B)], [None, Some(Refusal::ShareSessionLimitReached)]);
    rig.pass(HOUR_MS);
    assert_eq!((rig.leader.queues.bytes(), open_session(rig, B)), (0, None));
}

#[test]
fn a_leader_whose_memory_is_full_refuses_new_members_and_serves_the_others() {
    let rig = &mut Rig::new(&[], 1);
    assert_eq!([join(rig, A), open_session(rig, A)], [None; 2]);
    assert_eq!(fill(rig, 1, join).1, Refusal::Overloaded);
    assert!((BYTES_MAX / 2..=BYTES_MAX).contains(&rig.leader.queues.bytes()));
    rig.group = "g".into();
    assert_eq!([join(rig, A), open_session(rig, B)], [None, Some(Refusal::ShareSessionLimitReached)]);
    assert_eq!(rig.fetch(A, 1), [(0..1, 1)]);
    rig.pass(HOUR_MS);
    rig.apply_all();
    // The leader remembers that the record was abandoned, for as long as it is open.
    rig.delete_records(JOBS, 1);
    assert_eq!((rig.leader.queues.bytes(), join(rig, B)), (0, None));
}

#[test]
fn a_full_state_takes_no_new_group_or_queue_and_its_queues_go_on() {
    let rig = &mut Rig::new(&[], 2);
    assert_eq!(fill(rig, 1, |rig, _| refusal(&rig.configure(&[ATOMIC]))).1, Refusal::Overloaded);
    assert!(rig.machine.share_groups().bytes().abs_diff(BYTES_MAX) < 4_096);
    assert_eq!(join(rig, A), Some(Refusal::Overloaded));
    rig.group = "g".into();
    let new_queue = ShareRequest::Reset(vec![(OUTPUTS, Some(0))]);
    assert_eq!(rig.call(new_queue.clone()), Response::Refused(Refusal::Overloaded));
    rig.partitions.push(OUTPUTS);
    assert_eq!((rig.fetch(A, 2), rig.stored().queue(OUTPUTS)), (vec![(0..2, 1)], None));
    assert_eq!((rig.ack(A, 1..2, Ack::Accept), rig.lag()), (Ok(()), 1));
    assert_eq!(rig.call(ShareRequest::Delete), Response::Done);
    assert_eq!(rig.call(new_queue), Response::Done);
}

#[test]
fn a_backlog_of_ten_million_records_takes_the_queue_memory_of_a_thousand() {
    let memory = |backlog| {
        let mut rig = Rig::new(&[BACKOFF], backlog);
        let ((), allocated) = crate::testing::fuzz::held_by(|| {
            assert_eq!(rig.fetch(A, 500), [(0..500, 1)]);
            rig.ack(A, 100..200, Ack::Accept).unwrap();
            rig.ack(A, 300..400, Ack::Release).unwrap();
            rig.pass(1_000);
        });
        assert_eq!(rig.lag(), backlog as u64 - 100);
        (allocated, rig.machine.share_groups().bytes(), rig.leader.queues.bytes())
    };
    // The first run also builds what a process builds once.
    let [_, small, large] = [1_000, 1_000, 10_000_000].map(memory);
    assert_eq!(large, small);
}
