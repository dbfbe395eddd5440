//! Tests of leases, elections and leadership transfers on three real nodes.
//!
//! `sim/scenarios/latency.rs` asserts how long these take.

use openraft::async_runtime::WatchReceiver;

use super::cluster::Cluster;
use super::*;
use crate::leader::request::{EndTxn, InitProducerId, OffsetFetch};
use crate::log::cluster::leader_transfer::{Transfer, TransferError};
use crate::types::ProducerIdAndEpoch;

fn on(connection: u64) -> Arc<Caller> {
    Arc::new(Caller { connection: ConnectionId(connection), ..(*caller()).clone() })
}

async fn ask(node: &TestNode, connection: u64, request: Request) -> Response {
    let answer = node.log.submit(on(connection), request);
    tokio::time::timeout(LONG, answer).await.expect("an answer in time").expect("no closed connection")
}

fn init(id: &str) -> Request {
    let transactional_id = Some(id.into());
    Request::InitProducerId(InitProducerId { version: 5, transactional_id, timeout_ms: 60_000, given: None })
}

fn stage(id: &str, producer: ProducerIdAndEpoch, body: &[u8]) -> Request {
    stage_at(id, producer, 0, body)
}

fn stage_at(id: &str, producer: ProducerIdAndEpoch, sequence: i32, body: &[u8]) -> Request {
    let pair = (producer.producer_id, producer.epoch);
    let batches = vec![(PARTITION, sample::batch(pair, sequence, 1, true, body))];
    Request::Produce(Produce {
        version: 12,
        transactional_id: Some(id.into()),
        batches,
        keys: Default::default(),
        refused: None,
    })
}

fn end(id: &str, producer: ProducerIdAndEpoch, commit: bool) -> Request {
    Request::EndTxn(EndTxn { version: 5, transactional_id: id.into(), producer, commit })
}

fn fetch() -> Request {
    Request::OffsetFetch(OffsetFetch { group: "g".into(), partitions: None, require_stable: false, member: None })
}

async fn producer(node: &TestNode, connection: u64, id: &str) -> ProducerIdAndEpoch {
    match ask(node, connection, init(id)).await {
        Response::ProducerId(pair) => pair,
        other => panic!("{other:?}"),
    }
}

fn is_staged(response: &Response) -> bool {
    matches!(response, Response::Produced(parts) if matches!(parts[..], [Ok(Acked::Staged { .. })]))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_for_a_leader_returns_the_next_one_or_times_out() {
    let mut cluster = Cluster::new(47).await;
    let first = cluster.leader().await;
    let others: Vec<usize> = (0..3).filter(|at| *at != first).collect();
    cluster.kill(first);
    // Its connections end at once; an election comes later.
    let log = &cluster.node(others[0]).log;
    let is_replaced = || log.status().leader.is_some_and(|leader| leader != first as u64 + 1);
    until_async("the killed leader is known to be gone", async || !log.is_led() || is_replaced()).await;
    // On a busy machine the new leader may be gone again by now, and a killed leader's last heartbeat may still arrive.
    until_async("another node is elected", async || {
        log.led(LONG).await;
        is_replaced() && !log.status().leader_gone
    })
    .await;
    let next = cluster.leader().await;
    cluster.kill(next);
    let left = *others.iter().find(|at| **at != next).expect("one of two is left");
    let within = Duration::from_secs(2);
    // The last node may notice the lost quorum only when the lease ends. Then its wait times out.
    let waited = tokio::time::timeout(LONG, async {
        loop {
            let started = Instant::now();
            cluster.node(left).log.led(within).await;
            if started.elapsed() >= within && !cluster.node(left).log.is_led() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    });
    let node = cluster.node(left);
    if waited.await.is_err() {
        let raft = node.log.node.raft.metrics().borrow_watched().clone();
        panic!("one of three leads nobody: {:?}, serving {:?}, {raft}", node.log.status(), node.log.serving());
    }
    assert_eq!(node.log.status().leader_there(), None, "health and metrics say so");
    let shown = node.log.overview().await.leader;
    assert!(shown.is_none_or(|id| id == left as u64 + 1), "{shown:?} is gone, and operators are shown it");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_planned_leadership_transfer_aborts_no_transaction() {
    let cluster = Cluster::new(31).await;
    let mut leader = cluster.leader().await;
    cluster.node(leader).create_topic().await;
    let mut pair = producer(cluster.node(leader), 1, "t").await;
    for round in 0..6u8 {
        let led = cluster.node(leader).log.transfer_leadership(None).await.expect("the others follow closely");
        assert_ne!(led, leader as u64 + 1);
        leader = cluster.leader().await;
        // Its last transaction ended under another leader, and it is not lost.
        let (node, connection) = (cluster.node(leader), 10 + u64::from(round));
        let staged = ask(node, connection, stage("t", pair, &[round])).await;
        assert!(is_staged(&staged), "{staged:?}");
        match ask(node, connection, end("t", pair, true)).await {
            Response::Ended(next) => pair = next,
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(cluster.node(leader).records(), (0..6u8).map(|round| vec![round]).collect::<Vec<_>>());
    cluster.agree(leader).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leadership_transfer_logs_an_open_transaction_and_the_next_leader_commits_it() {
    let cluster = Cluster::new(32).await;
    let leader = cluster.leader().await;
    let node = cluster.node(leader);
    node.create_topic().await;
    let open = producer(node, 1, "open").await;
    assert!(is_staged(&ask(node, 1, stage("open", open, b"before")).await));
    let led = node.log.transfer_leadership(None).await.expect("another node leads");
    assert_eq!(ask(node, 1, end("open", open, true)).await, Response::Refused(Refusal::NotLeader));
    let next = cluster.leader().await;
    assert_eq!(led, next as u64 + 1);
    let node = cluster.node(next);
    assert!(is_staged(&ask(node, 2, stage_at("open", open, 1, b"after")).await));
    assert!(matches!(ask(node, 2, end("open", open, true)).await, Response::Ended(_)));
    assert_eq!(node.records(), [b"before".to_vec(), b"after".to_vec()]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_draining_leader_serves_clients_and_refuses_a_second_transfer() {
    let cluster = Cluster::new(48).await;
    let node = cluster.node(cluster.leader().await);
    node.create_topic().await;
    let pair = producer(node, 1, "t").await;
    node.sequencer().begin_drain(node.sequencer().leased().unwrap()).expect("no drain is under way");
    assert_eq!(node.log.transfer_leadership(None).await, Err(TransferError::Busy));
    assert!(is_staged(&ask(node, 1, stage("t", pair, b"whole")).await));
    assert!(matches!(ask(node, 1, end("t", pair, true)).await, Response::Ended(_)));
    assert_eq!(node.records(), [b"whole".to_vec()]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_that_is_not_logged_by_the_hand_over_is_aborted_as_a_whole() {
    let cluster = Cluster::new(33).await;
    let leader = cluster.leader().await;
    let node = cluster.node(leader);
    node.create_topic().await;
    let (open, idle) = (producer(node, 1, "open").await, producer(node, 1, "idle").await);
    assert!(is_staged(&ask(node, 1, stage("open", open, b"half")).await));
    let (raft, sequencer) = (node.log.node.raft.clone(), node.sequencer().clone());
    // A leader logs nothing after its hand-over, so this stands for a drain that ran out of time.
    assert!(sequencer.hand_over(sequencer.leased().unwrap()));
    sequencer.end_transfer();
    let transfer = Transfer { me: leader as u64 + 1, raft, sequencer, drain: Duration::from_millis(20) };
    transfer.run(None).await.expect("it goes all the same");
    let next = cluster.leader().await;
    let node = cluster.node(next);
    assert!(is_staged(&ask(node, 2, stage_at("open", open, 1, b"other half")).await), "acknowledged, and lost");
    assert!(is_staged(&ask(node, 2, stage("idle", idle, b"whole")).await));
    assert_eq!(ask(node, 2, end("open", open, true)).await, Response::Refused(Refusal::TransactionLost));
    assert!(matches!(ask(node, 2, end("idle", idle, true)).await, Response::Ended(_)));
    assert_eq!(node.records(), [b"whole".to_vec()]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_logged_transaction_commits_after_its_leader_crashes() {
    let mut cluster = Cluster::with(39, |options| options.leader.replicated_staging = true).await;
    let first = cluster.leader().await;
    let node = cluster.node(first);
    node.create_topic().await;
    let pair = producer(node, 1, "t").await;
    assert!(is_staged(&ask(node, 1, stage("t", pair, b"whole")).await));
    cluster.kill(first);
    let (next, ended) = loop {
        let next = cluster.leader().await;
        match ask(cluster.node(next), 2, end("t", pair, true)).await {
            // Another one was elected meanwhile.
            Response::Refused(Refusal::NotLeader) => {}
            ended => break (next, ended),
        }
    };
    assert!(matches!(ended, Response::Ended(_)), "{ended:?}");
    assert_eq!(cluster.node(next).records(), [b"whole".to_vec()]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_end_txn_that_writes_no_entry_is_answered_only_after_a_quorum_confirms_the_leader() {
    let mut cluster = Cluster::new(34).await;
    let leader = cluster.leader().await;
    let node = cluster.node(leader);
    node.create_topic().await;
    let nobody = ProducerIdAndEpoch { producer_id: 77, epoch: 0 };
    let unknown = Response::Refused(Refusal::InvalidProducerIdMapping);
    for _ in 0..10 {
        assert_eq!(ask(node, 1, end("nobody", nobody, true)).await, unknown);
    }
    // And with nobody to confirm it, it is not told, and nobody waits for ever.
    for at in (0..3).filter(|at| *at != leader) {
        cluster.kill(at);
    }
    let node = cluster.node(leader);
    let (end, offsets) = (ask(node, 1, end("nobody", nobody, true)).await, ask(node, 1, fetch()).await);
    assert_eq!(end, Response::Refused(Refusal::NotLeader));
    // Asked within the lease it may have been told; a moment later it is not.
    assert!(matches!(offsets, Response::Offsets(_) | Response::Refused(Refusal::NotLeader)), "{offsets:?}");
    assert_eq!(ask(node, 1, fetch()).await, Response::Refused(Refusal::NotLeader));
    let status = node.log.status();
    assert_eq!((status.leader, node.log.serving(), node.log.leased()), (None, None, None));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_go_on_after_a_leader_died() {
    let mut cluster = Cluster::new(35).await;
    let leader = cluster.leader().await;
    cluster.node(leader).create_topic().await;
    for round in 0..3u8 {
        cluster.produce(&[round]).await;
        let dead = cluster.leader().await;
        cluster.kill(dead);
        assert_eq!(cluster.produce(&[round]).await, 2 * i64::from(round) + 1);
        cluster.restart(dead).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_limits_its_reconnect_rate_to_the_dead_leader() {
    let mut cluster = Cluster::new(36).await;
    let dead = cluster.leader().await;
    cluster.node(dead).create_topic().await;
    cluster.kill(dead);
    cluster.leader().await;
    // Somebody who hangs up at once stands where it was.
    let listener =
        until_async("the port is free", async || tokio::net::TcpListener::bind(&cluster.addresses[dead]).await).await;
    drop(tokio::time::timeout(LONG, listener.accept()).await.expect("the leader reconnects"));
    let (mut calls, began) = (1, Instant::now());
    let counted = async {
        loop {
            drop(listener.accept().await);
            calls += 1;
        }
    };
    assert!(tokio::time::timeout(Duration::from_secs(3), counted).await.is_err());
    // Heartbeats every 80 ms, and replication with growing pauses.
    let seconds = began.elapsed().as_secs();
    assert!(calls <= 50 * seconds, "{calls} connections in {seconds} s");
    assert_eq!(cluster.produce(b"on").await, 0);
    cluster.stop().await;
}
