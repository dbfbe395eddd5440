//! Scenarios of small writers beside bulk, on links of limited bandwidth.

use std::collections::VecDeque;

use super::super::clients::membership::encode;
use super::super::records::padded;
use super::*;

const BULK_BYTES: usize = 100_000;

/// Makes a Produce this much larger.
fn enlarged(mut request: Request, bytes: usize) -> Request {
    let Request::Produce(produce) = &mut request else { panic!("it is no Produce") };
    produce.batches[0].1 = padded(&produce.batches[0].1, bytes);
    request
}

pub(super) fn is_written(answer: Option<&Response>) -> bool {
    matches!(answer, Some(Response::Produced(parts)) if matches!(parts[..], [Ok(Acked::Written(_))]))
}

impl Stage {
    /// Sends a batch without a producer id to the second partition.
    pub(super) fn send_bytes(&mut self, conn: ConnId, bytes: usize) -> RequestId {
        let (request, _) = self.plain(Pair { producer_id: -1, epoch: -1 }, self.at(1), (-1, 1));
        self.send(conn, enlarged(request, bytes))
    }

    /// Slows the links to 1 MB/s, and has other connections keep the log busy for `writers` times 300 ms.
    fn congest(&mut self, writers: usize) {
        self.world.links.bandwidth.fill(Some(1));
        for bytes in std::iter::once(0).chain(vec![300_000; writers]) {
            let conn = self.open(0);
            self.send_bytes(conn, bytes);
            self.world.run_ms(10);
        }
    }

    /// Writes small batches for 2 s while each bulk writer keeps 20 pending. Returns the slowest small write in
    /// milliseconds, and the MB/s of bulk.
    fn write_beside_bulk(&mut self, writers: usize) -> (u64, f64) {
        let small = self.open(0);
        let mut bulk: Vec<_> = (0..writers).map(|_| (self.open(0), VecDeque::new())).collect();
        let (mut pending, mut slowest_ms, mut written) = ((self.send_bytes(small, 0), 0), 0, 0);
        for now_ms in 0..2_000 {
            for (conn, sent) in &mut bulk {
                while sent.pop_front_if(|id| is_written(self.world.probed.get(id))).is_some() {
                    written += BULK_BYTES;
                }
                (sent.len()..20).for_each(|_| sent.push_back(self.send_bytes(*conn, BULK_BYTES)));
            }
            slowest_ms = slowest_ms.max(now_ms - pending.1);
            if now_ms % 20 == 0 && is_written(self.world.probed.get(&pending.0)) {
                pending = (self.send_bytes(small, 0), now_ms);
            }
            self.world.run_ms(1);
        }
        (slowest_ms, written as f64 / 2e6)
    }
}

/// In arrival order, a small write would wait 400 ms for each bulk writer. An entry takes 20 ms, and three fill the
/// smallest window. Two more may be those of writers that have just started, and still count as small.
#[test]
fn a_small_write_passes_bulk_which_keeps_most_of_the_bandwidth() {
    for (writers, latency_us, bound_ms) in [(1, 0, 100), (4, 0, 130), (4, 10_000, 170)] {
        let mut stage = Stage::new();
        stage.world.links.bandwidth.fill(Some(5));
        stage.world.links.latency_us = latency_us;
        let (slowest_ms, rate) = stage.write_beside_bulk(writers);
        assert!(slowest_ms <= bound_ms && rate >= 3.5, "{writers}, {latency_us} µs: {slowest_ms} ms, {rate} MB/s");
        stage.settle();
    }
}

#[test]
fn a_slow_follower_does_not_shrink_the_window_and_catches_up() {
    let mut stage = Stage::new();
    stage.world.links.bandwidth[1..3].copy_from_slice(&[Some(5), Some(1)]);
    let (slowest_ms, rate) = stage.write_beside_bulk(1);
    assert!(slowest_ms <= 100 && rate >= 3.5, "{slowest_ms} ms, {rate} MB/s");
    assert!(!everything_ends::has_everything(&stage.world, 2));
    assert!(stage.world.poll_until(60_000, |world| everything_ends::has_everything(world, 2)));
}

#[test]
fn a_queued_produce_of_an_aborted_transaction_joins_no_later_one() {
    for tv2 in [false, true] {
        let mut stage = Stage::staging([Staging::Replicated; NODES]);
        let (coordinator, records, at) = (stage.open(0), stage.open(0), stage.at(0));
        let begin = |stage: &mut Stage, pair| drop((!tv2).then(|| stage.must(coordinator, add("x", pair, &[at]))));
        let pair = stage.init(coordinator, "x", None);
        begin(&mut stage, pair);
        stage.congest(3);
        let (request, _) = stage.batch("x", pair, at, (0, 1), tv2);
        let queued = stage.send(records, enlarged(request, 700_000));
        stage.world.run_ms(10);
        let pair = stage.end(coordinator, "x", pair, false, tv2);
        begin(&mut stage, pair);
        stage.world.run_ms(2_000);
        let records = stage.open(0);
        let kept = stage.stage(records, "x", pair, at, (0, 1), tv2);
        stage.end(coordinator, "x", pair, true, tv2);
        assert_eq!((stage.answer(queued), stage.log(at)), (Some(Response::Close), vec![kept]), "tv2 {tv2}");
    }
}

#[test]
fn a_queued_produce_joins_no_later_batch_of_a_fused_worker() {
    let mut stage = Stage::new();
    let (consumer, records) = (stage.open_as("outbox.w", 0), stage.open_as("outbox.w", 0));
    stage.join_for(consumer, "g", "m", encode("a", &[0]));
    stage.congest(3);
    let queued = [700_000, 0].map(|bytes| stage.send_bytes(records, bytes));
    stage.world.run_ms(10);
    let arming = stage.send(consumer, fetch("g", stage.at(0), true));
    assert!(stage.world.run_until(2_000, |world| world.probed.contains_key(&arming)));
    stage.world.run_ms(5);
    assert!(queued.iter().all(|id| is_written(stage.world.probed.get(id))), "they precede the arming");
}

#[test]
fn a_member_whose_heartbeat_is_queued_is_not_expelled() {
    let mut stage = Stage::new();
    let conn = stage.open(0);
    let Request::JoinGroup(mut join) = groups::join(nobody("g"), "m") else { unreachable!() };
    (join.version, join.session_timeout_ms) = (3, 500);
    let Response::Joined(joined) = stage.must(conn, Request::JoinGroup(join)) else { panic!("it did not join") };
    let member = MemberRef { generation: joined.generation, member_id: joined.member_id, ..nobody("g") };
    stage.congest(3);
    stage.send_bytes(conn, 700_000);
    let heartbeat = stage.send(conn, Request::Heartbeat(member));
    stage.world.run_ms(700);
    assert!(!stage.world.probed.contains_key(&heartbeat), "it waits for longer than the session");
    assert_eq!(stage.answer(heartbeat), Some(Response::Done));
}

#[test]
fn a_commit_of_many_bytes_waits_for_its_turn_and_stays_one_entry() {
    let mut stage =
        Stage::build(LeaderSettings { entry_bytes_max: 1 << 20, ..settings() }, [Staging::Auto; NODES], None);
    let (conn, at) = (stage.open(0), stage.at(0));
    let mut pair = stage.init(conn, "x", None);
    for _ in 0..3 {
        stage.stage(conn, "x", pair, at, (0, 1), true);
        pair = stage.end(conn, "x", pair, true, true);
    }
    let entries = |stage: &Stage| stage.world.with(0, |log| log.leader_stats().raft_entries).expect("it runs");
    let before = entries(&stage);
    stage.stage(conn, "x", pair, at, (0, 1), true);
    let (large, _) = stage.batch("x", pair, at, (1, 1), true);
    stage.must(conn, enlarged(large, 700_000));
    stage.congest(2);
    let (commit, other) = (stage.send(conn, end("x", pair, true, true)), stage.open(0));
    let small = stage.send_bytes(other, 0);
    assert!(is_written(stage.answer(small).as_ref()), "a later small write passes the commit");
    stage.world.run_ms(1_500);
    assert!(matches!(stage.answer(commit), Some(Response::Ended(_))));
    assert_eq!(entries(&stage), before + 1, "the wait is not the client's silence");
}

#[test]
fn a_small_write_passes_the_later_partitions_of_one_large_request_which_keeps_its_results_in_order() {
    let mut stage = Stage::new();
    let (small, bulk) = (stage.open(0), stage.open(0));
    stage.congest(0);
    let [mut produce, unknown, last] = [0, 99, 1].map(|partition| {
        let (request, _) = stage.plain(Pair { producer_id: -1, epoch: -1 }, stage.at(partition), (-1, 1));
        let Request::Produce(produce) = enlarged(request, 400_000) else { unreachable!() };
        produce
    });
    produce.batches.extend([unknown.batches, last.batches].concat());
    let large = stage.send(bulk, Request::Produce(produce));
    stage.world.run_ms(10);
    stage.send_bytes(small, 0);
    stage.world.run_ms(1_500);
    let Some(Response::Produced(parts)) = stage.answer(large) else { panic!("it has no response") };
    let offset = |acked| if let Acked::Written(outcome) = acked { outcome.base_offset.0 } else { -1 };
    let offsets = Vec::from_iter(parts.into_iter().map(|part| part.map(offset)));
    assert_eq!(offsets, [Ok(0), Err(Refusal::UnknownTopicOrPartition), Ok(2)]);
}
