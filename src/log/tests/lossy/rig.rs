//! Real nodes behind relays, for tests that set one lasting fault by hand.

use std::sync::atomic::AtomicI64;

use super::super::cluster::node_options;
use super::relay::{Door, Net};
use super::*;
use crate::testing::PATIENCE;

pub(super) struct Rig {
    pub net: Arc<Net>,
    pub disks: Vec<FaultyDisk>,
    pub gates: Vec<GateDisk>,
    pub nodes: Vec<Option<TestNode>>,
    addresses: Vec<String>,
}

impl Rig {
    /// Founds a cluster with one topic, and waits until all nodes have compared their logs.
    pub async fn new(count: usize) -> Self {
        let relays: Vec<_> = (0..count).map(|_| peer_listener()).collect();
        let addresses = relays.iter().map(|relay| relay.local_addr().unwrap().to_string()).collect();
        let disks: Vec<_> = (0..count as u64).map(FaultyDisk::new).collect();
        let gates = disks.iter().cloned().map(GateDisk::new).collect();
        let mut rig = Self { net: Net::start(Rng::new(1), relays), disks, gates, nodes: Vec::new(), addresses };
        let opening: Vec<_> = (0..count).map(|at| rig.open(at)).collect();
        for node in opening {
            rig.nodes.push(Some(node.await.unwrap().unwrap()));
        }
        let exists = |node: &TestNode| node.next_offset() == 0;
        while !rig.nodes.iter().flatten().any(exists) {
            rig.node(rig.leader().await).ask(topic(TOPIC, "t")).await;
        }
        rig.verified().await;
        rig
    }

    /// Opens a node on its present disk.
    pub fn open(&mut self, at: usize) -> tokio::task::JoinHandle<Result<TestNode, LogError>> {
        let listener = peer_listener();
        self.net.door(at, Door::Open(listener.local_addr().unwrap().port()));
        self.gates[at] = GateDisk::new(self.disks[at].clone());
        let disk: Arc<dyn Disk> = Arc::new(self.gates[at].clone());
        let options = node_options(at as u64 + 1, &self.addresses, Some(listener));
        tokio::task::spawn_blocking(move || open(&disk, options))
    }

    pub async fn start(&mut self, at: usize) {
        self.nodes[at] = Some(self.open(at).await.unwrap().unwrap());
    }

    /// Cuts a node's power. Returns a copy of its disk.
    pub fn kill(&mut self, at: usize) -> FaultyDisk {
        self.net.door(at, Door::Closed);
        self.net.doom(at, at, ProposalResult::Reset);
        self.nodes[at].take().expect("it runs").log.node.sequencer.stop();
        let survivors = self.disks[at].crash();
        self.disks[at] = survivors.crash();
        survivors.crash()
    }

    /// Restarts a node, and returns a copy of its disk from in between.
    pub async fn copy(&mut self, at: usize) -> FaultyDisk {
        let copy = self.kill(at);
        self.start(at).await;
        copy
    }

    pub fn node(&self, at: usize) -> &TestNode {
        self.nodes[at].as_ref().expect("it runs")
    }

    pub fn serving(&self) -> Option<usize> {
        self.nodes.iter().position(|node| node.as_ref().is_some_and(|node| node.log.serving().is_some()))
    }

    pub async fn leader(&self) -> usize {
        until_async("a leader serves", async || self.serving()).await
    }

    /// Returns the leader, then the other nodes.
    pub async fn roles<const N: usize>(&self) -> [usize; N] {
        let leader = self.leader().await;
        std::array::from_fn(|step| (leader + step) % N)
    }

    /// Holds or releases both directions between two nodes.
    pub fn link(&self, one: usize, other: usize, change: fn(&Net, usize, usize)) {
        change(&self.net, one, other);
        change(&self.net, other, one);
    }

    /// Produces one record through whichever node serves, and returns its offset.
    pub async fn produce(&self, body: &[u8]) -> i64 {
        static NEXT: AtomicI64 = AtomicI64::new(1_000);
        let (producer, began) = ((NEXT.fetch_add(1, Ordering::Relaxed), 0), Instant::now());
        loop {
            let answer = self.node(self.leader().await).log.submit(caller(), produce_by(producer, 0, body)).await.ok();
            if is_ack(&answer) {
                return acked(answer);
            }
            assert!(began.elapsed() < PATIENCE, "no write is acknowledged: {answer:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until all nodes have the same records, have compared their hashes and report no problem.
    pub async fn verified(&self) {
        let is_well = |node: &TestNode| {
            node.log.node.peers.cross_check().verified_replicas() == self.nodes.len() - 1
                && node.log.replica_problems().is_empty()
                && node.next_offset() == self.node(0).next_offset()
                && node.next_offset() >= 0
        };
        until_async("all replicas are verified", async || self.nodes.iter().flatten().all(is_well)).await;
        self.nodes.iter().flatten().for_each(|node| assert_eq!(node.records(), self.node(0).records()));
    }
}
