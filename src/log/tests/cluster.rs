//! Tests of a three-node cluster over loopback, with real Raft, real sockets and a fault-injecting disk per node.

use std::net::TcpListener;
use std::sync::atomic::{AtomicI64, Ordering};

use super::*;
use crate::log::fitness::HandoverSettings;

const NODES: u64 = 3;

/// The disks and addresses of three nodes, and those that run.
pub(super) struct Cluster {
    pub(super) disks: Vec<FaultyDisk>,
    pub(super) addresses: Vec<String>,
    pub(super) nodes: Vec<Option<TestNode>>,
    opener: Opener,
}

/// Opens a node on its disk, with the options that the cluster suggests.
pub(super) type Opener = Arc<dyn Fn(&FaultyDisk, LogOptions) -> TestNode + Send + Sync>;

pub(super) fn node_options(id: u64, addresses: &[String], listener: Option<TcpListener>) -> LogOptions {
    let rpc = addresses[id as usize - 1].clone();
    let me = Member { node_id: id, host: format!("node-{id}"), port: 9092, rpc, ..Member::default() };
    LogOptions { listener, seeds: addresses.to_vec(), ..LogOptions::new(PathBuf::from(DIR), me, settings()) }
}

impl Cluster {
    pub(super) async fn new(seed: u64) -> Self {
        Self::with(seed, |_| ()).await
    }

    /// With options of its own.
    pub(super) async fn with(seed: u64, change: fn(&mut LogOptions)) -> Self {
        let opener = move |faulty: &FaultyDisk, mut options| {
            change(&mut options);
            open(&disk(faulty), options).unwrap()
        };
        Self::opened_by((0..NODES).map(|node| FaultyDisk::new(seed * 10 + node)).collect(), Arc::new(opener)).await
    }

    /// Starts a node on each disk.
    pub(super) async fn opened_by(disks: Vec<FaultyDisk>, opener: Opener) -> Self {
        let listeners: Vec<TcpListener> = disks.iter().map(|_| peer_listener()).collect();
        let addresses: Vec<String> = listeners.iter().map(|l| l.local_addr().unwrap().to_string()).collect();
        let mut cluster = Self { disks, addresses, nodes: Vec::new(), opener };
        let starting = listeners.into_iter().enumerate().map(|(at, listener)| cluster.open(at, Some(listener)));
        for node in starting.collect::<Vec<_>>() {
            cluster.nodes.push(Some(node.await.unwrap()));
        }
        cluster
    }

    /// Opens a node on its present disk. Handovers are off, because a busy machine would make a loaded leader unfit.
    pub(super) fn open(&self, at: usize, listener: Option<TcpListener>) -> tokio::task::JoinHandle<TestNode> {
        let (disk, options) = (self.disks[at].clone(), node_options(at as u64 + 1, &self.addresses, listener));
        let opener = self.opener.clone();
        tokio::task::spawn_blocking(move || {
            let node = opener(&disk, options);
            node.log.change_handover_settings(HandoverSettings { is_enabled: false, ..HandoverSettings::default() });
            node
        })
    }

    /// The node that serves, as soon as there is one.
    pub(super) async fn leader(&self) -> usize {
        let serving = |node: &Option<TestNode>| node.as_ref().is_some_and(|node| node.log.status().serving);
        until_async("a leader serves", async || self.nodes.iter().position(serving)).await
    }

    /// Produces a record and returns its offset. A short stall of the machine can change the leader, so this retries on
    /// the current leader as a client would. The record is stored once.
    pub(super) async fn produce(&self, body: &[u8]) -> i64 {
        static NEXT: AtomicI64 = AtomicI64::new(1_000);
        let (producer, began) = ((NEXT.fetch_add(1, Ordering::Relaxed), 0), Instant::now());
        loop {
            let leader = self.leader().await;
            let response = self.node(leader).ask(produce_by(producer, 0, body)).await;
            let again = response.as_ref().is_none_or(Response::claims_nothing);
            if !again || began.elapsed() >= LONG {
                return acked(response);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    pub(super) fn node(&self, at: usize) -> &TestNode {
        self.nodes[at].as_ref().expect("it runs")
    }

    /// The power of one node is cut: what it did not sync is lost, and nobody hears from it again.
    pub(super) fn kill(&mut self, at: usize) {
        let after = self.disks[at].crash();
        let node = self.nodes[at].take().expect("it runs");
        // Its old disk is no longer the machine's, whatever its threads still write.
        self.disks[at] = after;
        node.log.node.sequencer.stop();
        let raft = node.log.node.raft.clone();
        drop(node);
        drop(raft);
    }

    pub(super) async fn restart(&mut self, at: usize) {
        // The killed node's listener goes with its runtime, a moment later.
        let listener = until_async("the port is free", async || TcpListener::bind(&self.addresses[at])).await;
        self.nodes[at] = Some(self.open(at, Some(listener)).await.unwrap());
    }

    /// Waits until every running node has applied what any of them has, and compares them with `at`, byte by byte.
    pub(super) async fn agree(&self, at: usize) {
        let state = |node: &TestNode| node.log.read(|machine| (machine.applied(), machine.to_bytes()));
        let goal = self.nodes.iter().flatten().map(|node| node.log.status().applied).max().flatten();
        for node in self.nodes.iter().flatten() {
            until_async("the node has caught up", async || node.log.status().applied >= goal).await;
        }
        let (goal, expected) = state(self.node(at));
        for node in self.nodes.iter().flatten() {
            let (applied, bytes) = state(node);
            if applied == goal {
                assert_eq!(bytes, expected, "replicas are identical");
            }
            assert_eq!(node.records(), self.node(at).records());
        }
    }

    pub(super) async fn stop(self) {
        for node in self.nodes.into_iter().flatten() {
            node.log.shutdown().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_empty_nodes_form_one_cluster_and_replicate_the_same_records() {
    let cluster = Cluster::new(1).await;
    let leader = cluster.leader().await;
    cluster.node(leader).create_topic().await;
    for n in 0..50u8 {
        assert_eq!(cluster.produce(&[n]).await, i64::from(n));
    }
    cluster.agree(leader).await;
    let ids: Vec<String> = cluster.nodes.iter().flatten().map(|node| node.log.cluster_id()).collect();
    assert!(ids.iter().all(|id| *id == ids[0]), "{ids:?}");
    for node in cluster.nodes.iter().flatten() {
        let status = node.log.status();
        assert_eq!(status.members.iter().filter(|member| member.voter).count(), 3);
        assert_eq!(
            status.members.iter().map(|member| member.host.as_str()).collect::<Vec<_>>(),
            ["node-1", "node-2", "node-3"]
        );
    }
    // The heartbeats tell the followers who leads, and who follows closely.
    let is_told = async || {
        let leader = Some(cluster.leader().await as u64 + 1);
        let knows = |node: &TestNode| {
            let status = node.log.status();
            status.leader == leader && status.members.iter().all(|member| member.in_sync)
        };
        cluster.nodes.iter().flatten().all(knows)
    };
    until_async("every node knows that all are in sync", is_told).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_repeated_leader_crashes() {
    let mut cluster = Cluster::new(2).await;
    let mut leader = cluster.leader().await;
    cluster.node(leader).create_topic().await;
    let mut expected = 0i64;
    let mut term = Term(0);
    for round in 0..4u8 {
        for n in 0..20u8 {
            assert_eq!(cluster.produce(&[round, n]).await, expected);
            expected += 1;
        }
        leader = cluster.leader().await;
        let status = cluster.node(leader).log.status();
        assert!(status.term > term, "every leader has a term of its own");
        term = status.term;
        cluster.kill(leader);
        let dead = leader;
        leader = cluster.leader().await;
        assert_ne!(leader, dead);
        assert_eq!(cluster.node(leader).next_offset(), expected, "the new leader has all that was acknowledged");
        cluster.restart(dead).await;
    }
    cluster.agree(leader).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_followers_acknowledges_nothing() {
    let mut cluster = Cluster::new(3).await;
    let leader = cluster.leader().await;
    cluster.node(leader).create_topic().await;
    cluster.produce(b"before").await;
    for at in (0..3).filter(|at| *at != leader) {
        cluster.kill(at);
    }
    let alone = cluster.node(leader).log.submit(caller(), produce(b"alone"));
    let early = tokio::time::timeout(Duration::from_millis(300), alone).await;
    assert!(!early.is_ok_and(|answer| is_ack(&answer.ok())), "a majority is dead");
    let dead: Vec<usize> = (0..3).filter(|at| *at != leader).collect();
    for at in dead {
        cluster.restart(at).await;
    }
    let leader = cluster.leader().await;
    cluster.produce(b"after").await;
    cluster.agree(leader).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_disk_was_emptied_is_refused() {
    let mut cluster = Cluster::new(4).await;
    let leader = cluster.leader().await;
    let victim = (leader + 1) % 3;
    cluster.kill(victim);
    cluster.disks[victim] = FaultyDisk::new(99);
    let listener = until_async("the port is free", async || TcpListener::bind(&cluster.addresses[victim])).await;
    let (empty, options) =
        (disk(&cluster.disks[victim]), node_options(victim as u64 + 1, &cluster.addresses, Some(listener)));
    let refused = tokio::task::spawn_blocking(move || open(&empty, options).err()).await.unwrap();
    let said = refused.expect("it must not vote again").to_string();
    assert!(said.contains("remove node") && said.contains("start this one with a new id"), "{said}");
    cluster.stop().await;
}
