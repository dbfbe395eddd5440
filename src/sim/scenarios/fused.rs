//! Scenarios of fused outbox workers. Until a worker commits, its acknowledged records are only in the leader's memory,
//! so each scenario could lose them or block its producer.

use katomic::leader::request::SyncGroup;
use katomic::types::Refusal;

use super::super::clients::membership::encode;
use super::super::faults::Fault;
use super::groups::join;
use super::*;

/// What the worker's consumer and producer call themselves.
const WORKER: &str = "outbox.w";

impl Stage {
    /// A connection of a client of that name.
    pub fn open_as(&mut self, client_id: &str, node: NodeId) -> ConnId {
        self.world.client_ids.insert(PROBE, client_id.into());
        let conn = self.open(node);
        self.world.client_ids.remove(&PROBE);
        conn
    }

    /// Joins as the only member, gets partition 0 and asks where to go on: from there on it is fused.
    fn begin(&mut self, conn: ConnId, name: &str) -> MemberRef {
        let member = self.join_for(conn, "g", name, encode("a", &[0]));
        self.must(conn, fetch("g", self.at(0), true));
        member
    }

    /// A worker at node 0 with its producer.
    fn worker(&mut self) -> (ConnId, Pair, MemberRef) {
        let conn = self.open_as(WORKER, 0);
        let pair = self.idempotent(conn);
        let member = self.begin(conn, "m1");
        (conn, pair, member)
    }

    /// Produces a batch that must be acknowledged; whether it was before it was written.
    fn produce(&mut self, conn: ConnId, pair: Pair, to: TopicPartition, at: (i32, i32)) -> (BatchNumber, bool) {
        let (request, number) = self.plain(pair, to, at);
        let Response::Produced(parts) = self.must(conn, request) else { panic!("no answer to a Produce") };
        (number, matches!(parts[0], Ok(Acked::Staged { .. })))
    }
}

#[test]
fn a_fused_commit_for_lost_records_is_refused_even_with_the_new_generation() {
    let mut stage = Stage::new();
    let (input, output) = (stage.at(0), stage.at(1));
    let (old, pair, _) = stage.worker();
    assert!(stage.produce(old, pair, output, (0, 1)).1, "the schedule is about what is not written yet");
    stage.world.crash(0);
    stage.elect(1);
    // The client joins again in the background; its application, which knows nothing of that, commits.
    let new = stage.open_as(WORKER, 1);
    let member = stage.begin(new, "m2");
    assert_eq!(refused(stage.ask(new, commit(member, input, 1))), Some(Refusal::UnknownMemberId));
    assert_eq!(stage.offset("g", input), None);
    let member = stage.begin(new, "m3");
    // What is missing in front of it may come yet, for all that this leader knows: it is refused once.
    let (request, again) = stage.plain(pair, output, (1, 1));
    assert_eq!(refused(stage.ask(new, request.clone())), Some(Refusal::Overloaded));
    stage.must(new, request);
    stage.must(new, commit(member, input, 1));
    assert_eq!((stage.offset("g", input), stage.log(output)), (Some(1), vec![again]));
}

#[test]
fn an_outbox_producer_without_a_group_member_is_acknowledged_only_after_replication() {
    let mut stage = Stage::new();
    let (conn, output) = (stage.open_as("outbox.x", 0), stage.at(1));
    let pair = stage.idempotent(conn);
    let (kept, early) = stage.produce(conn, pair, output, (0, 1));
    assert!(!early);
    stage.world.crash(0);
    stage.elect(1);
    assert_eq!(stage.log(output), [kept]);
}

#[test]
fn a_fused_worker_that_rejoins_with_its_member_id_keeps_its_staged_records() {
    let mut stage = Stage::new();
    let (input, output) = (stage.at(0), stage.at(1));
    let (conn, pair, member) = stage.worker();
    let (kept, early) = stage.produce(conn, pair, output, (0, 1));
    assert!(early);
    let other = stage.open(0);
    let joining = stage.send(other, join(nobody("g"), "x"));
    stage.world.run_ms(20);
    let Response::Joined(joined) = stage.must(conn, join(MemberRef { generation: -1, ..member.clone() }, "")) else {
        panic!("it did not join again")
    };
    assert!(matches!(stage.answer(joining), Some(Response::Joined(_))));
    let member = MemberRef { generation: joined.generation, ..member };
    let assignments = vec![(member.member_id.clone(), encode("a", &[0]))];
    let sync = SyncGroup { member: member.clone(), protocol_type: None, protocol_name: None, assignments };
    stage.must(conn, Request::SyncGroup(sync));
    // A cooperative client keeps its position: it commits once more, and produces nothing again.
    stage.must(conn, commit(member, input, 1));
    assert_eq!((stage.offset("g", input), stage.log(output)), (Some(1), vec![kept]));
}

#[test]
fn a_fused_offset_commit_fails_if_the_flush_of_its_records_failed() {
    let mut stage = Stage::new();
    let (input, output, admin) = (stage.at(0), stage.at(1), stage.open(0));
    stage.create(admin, "b", 1);
    let (id, gone) = (stage.world.topics["b"].0, stage.world.partition("b", 0));
    let (conn, pair, member) = stage.worker();
    let looking = stage.open_as(WORKER, 0);
    // Nothing is applied for a moment: the topic goes, what was staged for it is written, since another client of the
    // process asks where it stands, and the commit follows.
    stage.fault(Fault::OneWay(0, true, true));
    stage.send(admin, Request::DeleteTopics(vec![id]));
    stage.world.run_ms(10);
    assert!(stage.produce(conn, pair, gone, (0, 1)).1);
    stage.send(looking, fetch("g", input, false));
    stage.world.run_ms(10);
    let committing = stage.send(conn, commit(member, input, 1));
    stage.world.run_ms(20);
    stage.fault(Fault::OneWay(0, true, false));
    assert_eq!(refused(stage.answer(committing)), Some(Refusal::UnknownMemberId));
    assert_eq!((stage.offset("g", input), stage.log(output)), (None, vec![]));
}

#[test]
fn an_offset_fetch_alone_does_not_let_a_fused_worker_commit_after_losing_records() {
    let mut stage = Stage::new();
    let (input, output) = (stage.at(0), stage.at(1));
    let (old, pair, _) = stage.worker();
    assert!(stage.produce(old, pair, output, (0, 1)).1);
    stage.world.crash(0);
    stage.elect(1);
    let new = stage.open_as(WORKER, 1);
    assert_eq!(fetched(stage.ask(new, fetch("g", input, false))), Some(Ok(None)));
    assert_eq!(refused(stage.ask(new, commit(nobody("g"), input, 1))), Some(Refusal::UnknownMemberId));
    assert_eq!(stage.offset("g", input), None);
}

#[test]
fn fused_records_flushed_on_timeout_are_duplicated_but_not_lost_after_a_crash() {
    let mut stage = Stage::new();
    let (input, output) = (stage.at(0), stage.at(1));
    let (old, pair, alive) = stage.worker();
    let (first, early) = stage.produce(old, pair, output, (0, 1));
    assert!(early);
    stage.world.run_ms(settings().outbox.flush_ms + 100);
    stage.must(old, Request::Heartbeat(alive));
    stage.world.run_ms(100);
    stage.world.crash(0);
    stage.elect(1);
    let new = stage.open_as("outbox.v", 1);
    let pair = stage.idempotent(new);
    let member = stage.begin(new, "m2");
    let (again, _) = stage.produce(new, pair, output, (0, 1));
    stage.must(new, commit(member, input, 1));
    assert_eq!((stage.offset("g", input), stage.log(output)), (Some(1), vec![first, again]));
}

#[test]
fn a_fused_producer_continues_after_its_staged_records_were_dropped_twice() {
    let mut stage = Stage::new();
    let (input, output) = (stage.at(0), stage.at(1));
    let (conn, pair, mut member) = stage.worker();
    for life in 0..2 {
        assert!(stage.produce(conn, pair, output, (life, 1)).1);
        stage.leave(conn, &member);
        assert_eq!(refused(stage.ask(conn, commit(member, input, 1))), Some(Refusal::UnknownMemberId));
        member = stage.begin(conn, ["m2", "m3"][life as usize]);
    }
    let (kept, _) = stage.produce(conn, pair, output, (2, 1));
    stage.must(conn, commit(member, input, 1));
    assert_eq!((stage.offset("g", input), stage.log(output)), (Some(1), vec![kept]));
}
