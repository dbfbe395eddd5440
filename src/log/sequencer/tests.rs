//! Tests of a running node's sequencer, with injected proposal results and leadership changes.

use openraft::errors::{ClientWriteError, ForwardToLeader};
use tokio::sync::oneshot;

use super::*;
use crate::disk::faulty::FaultyDisk;
use crate::leader::request::{Caller, EndTxn, JoinGroup, MemberRef, OffsetCommit, OffsetFetch, Request};
use crate::log::tests::gate::GateDisk;
use crate::log::tests::{PARTITION, TestNode, acked, answer, caller, is_ack, produce, start};
use crate::os::Instant;
use crate::state::command::OffsetWrite;
use crate::testing::until_async;
use crate::types::{Offset, Refusal};

/// Starts a node with a topic, and waits for all election notifications. A late one would undo what a test injects.
async fn settled(disk: Arc<dyn crate::disk::Disk>) -> TestNode {
    let node = start(&disk).await;
    node.create_topic().await;
    let Running { raft, runtime } = node.sequencer().running.get().expect("it serves");
    raft.with_raft_state(|_| ()).await.expect("raft runs");
    // This runs after every task that was woken on Raft's only thread.
    runtime.spawn(tokio::task::yield_now()).await.expect("it only yields");
    node
}

/// A node with a topic, whose fsyncs are held back, and a produce request that waits for one.
async fn with_a_proposal_in_flight(seed: u64) -> (TestNode, GateDisk, oneshot::Receiver<Response>, Ticket, Term) {
    let gate = GateDisk::new(FaultyDisk::new(seed));
    let node = settled(Arc::new(gate.clone())).await;
    gate.close();
    let waiting = node.log.submit(caller(), produce(b"held"));
    let (ticket, term) = {
        let state = node.sequencer().state.lock();
        let ticket = *state.proposals.keys().next().expect("the produce is proposed");
        (ticket, state.term.expect("it serves"))
    };
    (node, gate, waiting, ticket, term)
}

fn alone() -> Vec<BTreeSet<u64>> {
    vec![[1].into()]
}

fn forward<T>() -> ForwardToLeader<T>
where
    T: openraft::RaftTypeConfig<NodeId = u64, Node = crate::log::entry::Node>,
{
    ForwardToLeader::empty()
}

#[test]
fn only_a_proposal_refused_before_its_append_counts_as_discarded() {
    let refused = ClientWriteError::ForwardToLeader(forward::<TypeConfig>());
    assert!(matches!(ProposalResult::of(Some(Err(refused))), ProposalResult::Discarded));
    let replaced = ClientWriteError::LogEntryDiscarded(forward::<TypeConfig>());
    assert!(matches!(ProposalResult::of(Some(Err(replaced))), ProposalResult::Unknown));
    assert!(matches!(ProposalResult::of(None), ProposalResult::Unknown));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_discarded_proposal_is_refused_as_certainly_not_written() {
    let (node, gate, waiting, ticket, term) = with_a_proposal_in_flight(21).await;
    node.sequencer().completions.push(Completion { term, ticket, fate: ProposalResult::Discarded });
    let response = answer(waiting).await.expect("an answer, not a closed connection");
    let refusals = match response {
        Response::Refused(refusal) => vec![refusal],
        Response::Produced(parts) => parts.into_iter().filter_map(Result::err).collect(),
        other => panic!("{other:?}"),
    };
    assert_eq!(refusals.len(), 1);
    assert_ne!(refusals[0], Refusal::FateUnknown);
    gate.open();
    node.log.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proposal_result_from_another_term_is_ignored() {
    let (node, gate, mut waiting, ticket, term) = with_a_proposal_in_flight(22).await;
    let other = Term(term.0 + 1);
    node.sequencer().completions.push(Completion { term: other, ticket, fate: ProposalResult::Discarded });
    node.sequencer().applied();
    assert!(waiting.try_recv().is_err(), "still waiting for its own");
    gate.open();
    assert_eq!(acked(answer(waiting).await), 0);
    node.log.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn losing_leadership_answers_pending_requests_without_acknowledging_them() {
    let (node, gate, waiting, _, term) = with_a_proposal_in_flight(23).await;
    node.sequencer().leadership(None, alone());
    let response = answer(waiting).await;
    assert!(!is_ack(&response), "{response:?}");
    assert_eq!(node.sequencer().serving(), None);
    assert!(!is_ack(&node.ask(produce(b"too late")).await));
    // Its entry was in raft's hands: it is applied, and the next term's requests follow it.
    gate.open();
    node.sequencer().leadership(Some(term), alone());
    assert_eq!(acked(node.ask(produce(b"next")).await), 1);
    node.log.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proposal_decided_in_another_term_is_never_appended() {
    let node = settled(Arc::new(FaultyDisk::new(24))).await;
    let real = node.sequencer().serving().expect("it serves");
    node.sequencer().state.lock().term = Some(Term(real.0 + 1));
    let response = node.ask(produce(b"stale")).await;
    assert!(!is_ack(&response), "{response:?}");
    node.sequencer().state.lock().term = Some(real);
    assert_eq!(acked(node.ask(produce(b"first")).await), 0);
    node.log.shutdown().await;
}

/// A node that believes two others vote too, from whom nothing was heard.
async fn among_three(seed: u64) -> (TestNode, Term) {
    let node = settled(Arc::new(FaultyDisk::new(seed))).await;
    let term = node.sequencer().serving().expect("it serves");
    node.sequencer().lease.set_voters(vec![[1, 2, 3].into()]);
    (node, term)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_without_a_quorum_reports_no_leader() {
    let (node, term) = among_three(46).await;
    // Its first entry is not applied: those who elected it are gone.
    node.sequencer().leadership(Some(Term(term.0 + 1)), vec![[1, 2, 3].into()]);
    assert!(!node.sequencer().is_alone(), "they may be on their way");
    until_async("the quorum is lost", async || node.sequencer().is_alone()).await;
    assert_eq!(node.log.status().leader_there(), None, "health says so");
    node.sequencer().leadership(None, alone());
    assert!(!node.sequencer().is_alone());
    node.sequencer().leadership(Some(term), alone());
    node.log.shutdown().await;
}

fn fetch() -> Request {
    Request::OffsetFetch(OffsetFetch { group: "g".into(), partitions: None, require_stable: false, member: None })
}

fn join(member_id: &str) -> Request {
    Request::JoinGroup(JoinGroup {
        version: 3,
        member: MemberRef { group: "g".into(), generation: -1, member_id: "".into(), instance_id: None },
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![("range".into(), bytes::Bytes::new())],
        reason: None,
        fresh_member_id: member_id.into(),
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_offset_fetch_waits_for_the_leader_lease() {
    let (node, term) = among_three(25).await;
    assert_eq!(node.log.leased(), None);
    let mut waiting = node.log.submit(caller(), fetch());
    assert_eq!(acked(node.ask(produce(b"what was applied needs none")).await), 0);
    assert!(waiting.try_recv().is_err());
    node.sequencer().lease.accepted(term, 2, Sent::now());
    assert!(matches!(answer(waiting).await, Some(Response::Offsets(_))));
    assert_eq!(node.log.leased(), Some(term));
    assert!(matches!(node.ask(fetch()).await, Some(Response::Offsets(_))), "at once, as long as it lasts");
    node.log.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_end_txn_that_writes_no_entry_waits_for_a_fresh_quorum_despite_the_lease() {
    let (node, term) = among_three(27).await;
    node.sequencer().lease.accepted(term, 2, Sent::now());
    let end = EndTxn {
        version: 3,
        transactional_id: "t".into(),
        producer: crate::types::ProducerIdAndEpoch { producer_id: 7, epoch: 0 },
        commit: true,
    };
    let mut waiting = node.log.submit(caller(), Request::EndTxn(end));
    node.sequencer().completions.stirred.notify_one();
    assert!(matches!(node.ask(fetch()).await, Some(Response::Offsets(_))), "the lease alone is not enough for an end");
    assert!(waiting.try_recv().is_err());
    node.sequencer().lease.accepted(term, 3, Sent::now());
    let unknown = Response::Refused(Refusal::InvalidProducerIdMapping);
    assert_eq!(answer(waiting).await, Some(unknown));
    node.log.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_a_quorum_fails_pending_and_new_requests_until_it_returns() {
    let gate = GateDisk::new(FaultyDisk::new(28));
    let node = settled(Arc::new(gate.clone())).await;
    assert!(matches!(node.ask(join("one")).await, Some(Response::Joined(_))));
    gate.close();
    let written = node.log.submit(caller(), produce(b"held"));
    let term = node.sequencer().serving().expect("it serves");
    node.sequencer().lease.set_voters(vec![[1, 2, 3].into()]);
    let known = node.log.submit(caller(), fetch());
    let joining = node.log.submit(caller(), join("two"));
    assert_eq!(answer(known).await, Some(Response::Refused(Refusal::NotLeader)));
    let fate = Response::Produced(vec![Err(Refusal::FateUnknown)]);
    assert_eq!(answer(written).await, Some(fate), "it may still be written");
    assert_eq!(answer(joining).await, Some(Response::Refused(Refusal::NotLeader)), "not after the rebalance's time");
    assert_eq!(node.ask(fetch()).await, Some(Response::Refused(Refusal::NotLeader)));
    assert_eq!((node.log.serving(), node.log.status().leader), (None, None));
    // The quorum is back, in the same term: everything goes on.
    gate.open();
    node.sequencer().lease.accepted(term, 3, Sent::now());
    assert!(matches!(node.ask(fetch()).await, Some(Response::Offsets(_))));
    assert_eq!(node.log.status().leader, Some(1));
    assert_eq!(acked(node.ask(produce(b"next")).await), 1);
    node.log.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_timeout_shortens_the_deadline_of_only_its_own_proposal() {
    let (node, gate, mut other, ..) = with_a_proposal_in_flight(29).await;
    let handling = Handling { within: Some(Duration::from_millis(20)), trail: None };
    let short = node.log.submit_as(caller(), produce(b"short"), handling);
    let fate = Response::Produced(vec![Err(Refusal::FateUnknown)]);
    assert_eq!(answer(short).await, Some(fate));
    assert!(other.try_recv().is_err(), "the one before it has its own time");
    gate.open();
    assert_eq!(acked(answer(other).await), 0);
    node.log.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_node_acknowledges_no_pending_request_and_disconnects_new_ones() {
    let (node, gate, waiting, ..) = with_a_proposal_in_flight(26).await;
    node.sequencer().stop();
    let response = answer(waiting).await;
    assert!(!is_ack(&response), "{response:?}");
    let member = MemberRef { group: "g".into(), generation: 1, member_id: "m".into(), instance_id: None };
    assert_eq!(node.ask(Request::Heartbeat(member)).await, None);
    gate.open();
    node.log.shutdown().await;
}

#[test]
fn only_an_end_txn_that_ended_its_transaction_counts_as_a_commit() {
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let page = recorder.handle();
    metrics::with_local_recorder(&recorder, || {
        let meters = LogMetrics::default();
        let pair = crate::types::ProducerIdAndEpoch { producer_id: 1, epoch: 0 };
        for response in [Response::Refused(Refusal::ProducerFenced), Response::Ended(pair)] {
            let (sender, _receiver) = oneshot::channel();
            Waiting { sender: super::pieces::Recipient::Whole(sender), end_txn: Some((Instant::now(), true)) }
                .answer(response, &meters);
        }
    });
    let page = page.render();
    assert!(page.contains("katomic_txn_commit_latency_seconds_count{result=\"committed\"} 1\n"), "{page}");
}

fn offset_commit(offset: i64) -> Request {
    let member = MemberRef { group: "g".into(), generation: -1, member_id: "".into(), instance_id: None };
    let write = OffsetWrite { of: PARTITION, offset: Offset(offset), leader_epoch: -1, metadata: String::new() };
    Request::OffsetCommit(OffsetCommit { member, offsets: vec![write] })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commits_behind_a_running_sync_wait_for_it_or_for_a_produce_or_an_apply() {
    let gate = GateDisk::new(FaultyDisk::new(61));
    let node = settled(Arc::new(gate.clone())).await;
    let (syncs, durable) = tokio::sync::watch::channel(0);
    node.sequencer().state.lock().group.durable = Some(durable);
    let mut waiting = Vec::new();
    let mut held_after = |request| {
        waiting.push(node.log.submit(caller(), request));
        node.sequencer().state.lock().group.proposals.len()
    };
    gate.close();
    assert_eq!([1, 2, 3].map(|offset| held_after(offset_commit(offset))), [0, 1, 2], "a lone commit does not wait");
    syncs.send_replace(1);
    assert_eq!([4, 5].map(|offset| held_after(offset_commit(offset))), [0, 1]);
    assert_eq!([produce(b"behind"), offset_commit(6)].map(held_after), [0, 1]);
    // No further sync is reported, as when the leader's disk stalls and the followers commit.
    gate.open();
    assert_eq!(acked(answer(waiting.remove(5)).await), 0);
    for response in waiting {
        assert_eq!(answer(response).await, Some(Response::Parts(vec![Ok(())])));
    }
    node.log.shutdown().await;
}

/// Submits a large Produce on a connection of its own.
fn bulk(node: &TestNode, connection: u64, within: Option<Duration>) -> oneshot::Receiver<Response> {
    let caller = Caller { connection: ConnectionId(connection), ..Caller::clone(&caller()) };
    node.log.submit_as(caller.into(), produce(&vec![7; 500_000]), Handling { within, trail: None })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queued_write_that_times_out_or_loses_its_connection_is_not_stored_and_holds_no_other() {
    let (node, gate, small, ..) = with_a_proposal_in_flight(62).await;
    let (first, timed) = (bulk(&node, 2, None), bulk(&node, 3, Some(Duration::from_millis(20))));
    drop(bulk(&node, 4, None));
    let last = bulk(&node, 5, None);
    let passing = node.log.submit(caller(), produce(b"passes"));
    assert_eq!(answer(timed).await, Some(Response::Refused(Refusal::Overloaded)));
    gate.open();
    for (offset, response) in [small, first, passing, last].into_iter().enumerate() {
        assert_eq!(acked(answer(response).await), offset as i64);
    }
    node.log.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_end_of_a_term_refuses_queued_writes_and_empties_the_window() {
    let (node, gate, _small, _, term) = with_a_proposal_in_flight(63).await;
    let (_first, queued) = (bulk(&node, 2, None), bulk(&node, 3, None));
    node.sequencer().leadership(None, alone());
    assert_eq!(answer(queued).await, Some(Response::Refused(Refusal::NotLeader)));
    gate.open();
    node.sequencer().leadership(Some(term), alone());
    assert_eq!(acked(node.ask(produce(b"small")).await), 2);
    assert_eq!(acked(answer(bulk(&node, 3, None)).await), 3);
    node.log.shutdown().await;
}
