//! Tests of catch-up from a checkpoint, over loopback.

use super::cluster::Cluster;
use super::*;
use crate::segments::Incoming;

/// No log is kept behind a checkpoint.
fn keep_nothing(options: &mut LogOptions) {
    options.log_retained_bytes = 0;
}

impl Cluster {
    /// Takes a checkpoint on every running node, and waits until its log is purged up to it.
    pub(super) async fn purge(&self) {
        for node in self.nodes.iter().flatten() {
            let purged = async {
                loop {
                    node.log.checkpoint().await.unwrap();
                    let checkpoint = node.log.node.checkpoints.current().and_then(|(meta, _)| meta.last_log_id);
                    if checkpoint.is_some() && node.log.node.store.stored().purged >= checkpoint {
                        return;
                    }
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            };
            tokio::time::timeout(LONG, purged).await.expect("nobody holds the log");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_behind_the_purged_log_catches_up_from_a_checkpoint() {
    let mut cluster = Cluster::with(11, keep_nothing).await;
    let leader = cluster.leader().await;
    cluster.node(leader).create_topic().await;
    for n in 0..20u8 {
        cluster.produce(&vec![n; 3_000]).await;
    }
    cluster.agree(leader).await;
    let down = (leader + 1) % 3;
    cluster.kill(down);
    for n in 20..60u8 {
        cluster.produce(&vec![n; 3_000]).await;
    }
    cluster.purge().await;
    cluster.restart(down).await;
    for n in 60..80u8 {
        cluster.produce(&[n; 100]).await;
    }
    cluster.agree(leader).await;
    assert_eq!(cluster.node(down).records().len(), 80);
    assert!(cluster.node(down).log.node.peers.catch_up().progress().done_bytes > 40 * 3_000, "not through the log");
    // What was installed is what a restart begins from.
    cluster.kill(down);
    cluster.restart(down).await;
    let leader = cluster.leader().await;
    cluster.agree(leader).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_checkpoint_transfer_resumes_with_the_next_leader_after_a_leader_crash() {
    // Slow enough to be interrupted: some 3 MB at 1.5 MB/s.
    let slow = |options: &mut LogOptions| {
        options.log_retained_bytes = 0;
        options.catch_up_bytes_per_second = 1_500_000;
    };
    let mut cluster = Cluster::with(12, slow).await;
    let leader = cluster.leader().await;
    cluster.node(leader).create_topic().await;
    let down = (leader + 1) % 3;
    cluster.kill(down);
    for n in 0..30u8 {
        cluster.produce(&vec![n; 100_000]).await;
    }
    cluster.purge().await;
    cluster.restart(down).await;
    let progress = |cluster: &Cluster| cluster.node(down).log.node.peers.catch_up().progress();
    cluster.until("a third is pulled", |cluster| progress(cluster).done_bytes > 1_000_000).await;
    // The third node has seen all: it can lead with the one that catches up only after that has the checkpoint.
    cluster.kill(leader);
    cluster.restart(leader).await;
    let leader = cluster.leader().await;
    cluster.produce(b"after").await;
    cluster.agree(leader).await;
    assert_eq!(cluster.node(down).records().len(), 31);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_loses_nothing_and_needs_no_checkpoint() {
    let mut cluster = Cluster::new(13).await;
    let leader = cluster.leader().await;
    cluster.node(leader).create_topic().await;
    let mut expected = 0;
    for at in 0..3 {
        for n in 0..10u8 {
            assert_eq!(cluster.produce(&[at as u8, n]).await, expected);
            expected += 1;
        }
        let stopped = cluster.nodes[at].take().unwrap();
        stopped.log.step_aside().await;
        stopped.log.shutdown().await;
        stopped.segments.close();
        drop(stopped);
        cluster.produce(b"meanwhile").await;
        expected += 1;
        cluster.restart(at).await;
        let leader = cluster.leader().await;
        cluster.agree(leader).await;
    }
    for node in cluster.nodes.iter().flatten() {
        assert_eq!(node.log.node.peers.catch_up().progress().total_bytes, 0, "the log was enough");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_recovers_from_a_power_cut_right_after_installing_a_checkpoint() {
    let mut cluster = Cluster::with(14, keep_nothing).await;
    let leader = cluster.leader().await;
    cluster.node(leader).create_topic().await;
    let down = (leader + 1) % 3;
    cluster.kill(down);
    for n in 0..30u8 {
        cluster.produce(&[n; 2_000]).await;
    }
    cluster.purge().await;
    // The checkpoint takes the old one's place, and the log does not hear of it.
    let source = cluster.node(leader).segments.clone();
    let (segments, _) = Segments::open(disk(&cluster.disks[down]), segment_options()).unwrap();
    let mut incoming = Incoming::begin(segments.clone(), source.offer().unwrap()).unwrap();
    while let Some(asked) = incoming.wants() {
        incoming.got(&asked, &source.piece(&asked.want).unwrap()).unwrap();
    }
    let (sender, installed) = std::sync::mpsc::channel();
    let staged = Arc::new(incoming.finish().unwrap());
    segments.install(staged, Box::new(move |result| sender.send(result.map(drop)).unwrap()));
    installed.recv().unwrap().unwrap();
    segments.close();
    cluster.disks[down] = cluster.disks[down].crash();
    cluster.restart(down).await;
    cluster.produce(b"after").await;
    cluster.agree(leader).await;
    assert_eq!(cluster.node(down).log.node.peers.catch_up().progress().total_bytes, 0, "the log was enough from there");
    cluster.stop().await;
}

/// A cluster with some log, of which nothing is kept behind a checkpoint if `purged`. A node of it gives 1 MB a second.
async fn slow_to_give(seed: u64, purged: bool) -> (Cluster, usize) {
    let slow: fn(&mut LogOptions) = |options| options.catch_up_bytes_per_second = 1_000_000;
    let nothing_kept: fn(&mut LogOptions) = |options| {
        (options.catch_up_bytes_per_second, options.log_retained_bytes) = (1_000_000, 0);
    };
    let cluster = Cluster::with(seed, if purged { nothing_kept } else { slow }).await;
    let leader = cluster.leader().await;
    cluster.node(leader).create_topic().await;
    for n in 0..15u8 {
        cluster.produce(&vec![n; 100_000]).await;
    }
    let leader = cluster.leader().await;
    cluster.agree(leader).await;
    if purged {
        cluster.purge().await;
    }
    (cluster, leader)
}

impl Cluster {
    fn given(&self, at: usize) -> u64 {
        self.node(at).log.node.peers.catch_up().giver().given()
    }

    /// Adds an empty node, which itself would take a hundred times as much as it is given, and waits until it follows.
    async fn join_and_follow(&mut self, leader: usize) -> usize {
        let new = self.join().await;
        let goal = self.node(leader).log.status().applied;
        self.node(leader).log.add_node(Some(4), &self.addresses[new].clone()).await.unwrap();
        self.until("the new node follows", |cluster| cluster.node(new).log.status().applied >= goal).await;
        new
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_sends_a_checkpoint_no_faster_than_its_own_catch_up_rate() {
    let (mut cluster, leader) = slow_to_give(15, true).await;
    let began = std::time::Instant::now();
    let new = cluster.join_and_follow(leader).await;
    let took = began.elapsed();
    assert!(cluster.given(leader) > 1_400_000 && took > Duration::from_millis(1_400), "{took:?}");
    assert!(cluster.node(new).log.node.peers.catch_up().progress().done_bytes > 1_400_000, "not through the log");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replication_is_throttled_for_learners_but_not_for_voters() {
    let (mut cluster, leader) = slow_to_give(16, false).await;
    let down = (leader + 1) % 3;
    cluster.kill(down);
    for n in 0..15u8 {
        cluster.produce(&vec![n; 100_000]).await;
    }
    cluster.restart(down).await;
    cluster.agree(leader).await;
    assert_eq!(cluster.given(leader), 0, "writes may wait for a voter");
    let new = cluster.join_and_follow(leader).await;
    // With so few entries it votes before it has them all, and the rest is not throttled.
    assert!(cluster.given(leader) > 0);
    assert_eq!(cluster.node(new).log.node.peers.catch_up().progress().total_bytes, 0, "the log was enough");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_learner_does_not_block_log_purging() {
    // It is given some thousand entries each four seconds.
    let slow = |options: &mut LogOptions| (options.catch_up_bytes_per_second, options.log_retained_bytes) = (10_000, 0);
    let mut cluster = Cluster::with(17, slow).await;
    let leader = cluster.leader().await;
    cluster.node(leader).create_topic().await;
    // So many that it does not vote before it has them.
    let mut acknowledged = 0;
    while acknowledged < 9_000 {
        // A stall of the machine can change the leader meanwhile.
        let node = cluster.node(cluster.leader().await);
        let written: Vec<_> = (0..100).map(|_| node.log.submit(caller(), produce(b"small"))).collect();
        for answer in written {
            if let Some(response) = answer.await.ok().filter(|response| !response.claims_nothing()) {
                acked(Some(response));
                acknowledged += 1;
            }
        }
    }
    cluster.join().await;
    let leader = cluster.leader().await;
    cluster.node(leader).log.add_node(Some(4), &cluster.addresses[3].clone()).await.unwrap();
    let reads = |cluster: &Cluster| cluster.node(3).log.status().applied > Some(LogIndex(100));
    cluster.until("it is given the log", reads).await;
    let checkpoint = cluster.node(leader).log.status().applied.expect("there is something").0;
    let purged = |cluster: &Cluster| cluster.node(leader).log.node.store.stored().purged.map(|id| id.index());
    let held = async {
        while purged(&cluster) < Some(checkpoint) {
            cluster.node(leader).log.checkpoint().await.unwrap();
        }
    };
    tokio::time::timeout(LONG, held).await.expect("it gets a checkpoint instead");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_with_a_full_disk_stays_up_and_catches_up_when_space_returns() {
    let cluster = Cluster::new(31).await;
    let leader = cluster.leader().await;
    cluster.node(leader).create_topic().await;
    cluster.produce(b"first").await;
    cluster.agree(leader).await;
    let full = (leader + 1) % 3;
    let used = u64::MAX - disk(&cluster.disks[full]).free_bytes(Path::new(DIR)).unwrap();
    cluster.disks[full].set_capacity(used + (6 << 20));
    until_async("low space is noticed", async || !cluster.node(full).segments.has_reserve()).await;
    // Twice as much as it has space for: the others have it.
    for n in 0..48u8 {
        cluster.produce(&vec![n; 256 << 10]).await;
    }
    assert!(cluster.node(full).log.node.store.wal().failure().is_none(), "its log had space for all that it took");
    cluster.disks[full].set_capacity(u64::MAX);
    cluster.agree(leader).await;
    cluster.stop().await;
}
