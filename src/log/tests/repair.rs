//! Tests of segment repair: three nodes over loopback, with one corrupted byte in the leader's segment.

use super::cluster::Cluster;
use super::*;

const SEGMENT: &str = "/data/partitions/t-0/00000000000000000000.log";
const BATCH_BYTES: u64 = 1_061;
/// A byte in the records of the batch at offset 7.
const DAMAGED_AT: u64 = 7 * BATCH_BYTES + 500;

fn bodies() -> Vec<Vec<u8>> {
    (0..20).map(|n| vec![n; 1_000]).collect()
}

/// Starts a cluster whose records are only in segment files, and damages the leader's. Returns the leader.
async fn with_damaged_leader(seed: u64) -> (Cluster, usize) {
    let mut cluster = Cluster::with(seed, |options| options.log_retained_bytes = 0).await;
    let leader = cluster.leader().await;
    cluster.node(leader).create_topic().await;
    for body in bodies() {
        cluster.produce(&body).await;
    }
    cluster.agree(leader).await;
    cluster.purge().await;
    for at in 0..3 {
        cluster.kill(at);
        cluster.restart(at).await;
    }
    let leader = cluster.leader().await;
    cluster.disks[leader].damage(Path::new(SEGMENT), DAMAGED_AT, 0x08);
    (cluster, leader)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_that_a_read_finds_is_not_served_and_is_repaired_from_a_follower() {
    let (mut cluster, leader) = with_damaged_leader(61).await;
    assert_eq!(cluster.node(leader).records(), bodies()[..7]);
    cluster.until("it is repaired", |cluster| cluster.node(leader).segments.damage_counts() == (1, 1)).await;
    assert_eq!(cluster.node(leader).log.damaged_segments(), 0);
    cluster.kill(leader);
    cluster.restart(leader).await;
    assert_eq!(cluster.node(leader).records(), bodies());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_that_the_scrub_finds_is_repaired_when_another_node_is_back() {
    let (mut cluster, leader) = with_damaged_leader(62).await;
    cluster.kill((leader + 1) % 3);
    cluster.kill((leader + 2) % 3);
    cluster.node(leader).log.set_scrub_rate(1 << 20);
    cluster.until("the scrub finds it", |cluster| cluster.node(leader).log.damaged_segments() == 1).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    let read = cluster.node(leader).segments.read(PARTITION, LogIndex(u64::MAX - 1), Offset(7), 1 << 20, true);
    assert!(matches!(read, Err(SegmentError::Damaged { position, .. }) if position == 7 * BATCH_BYTES), "{read:?}");
    cluster.restart((leader + 2) % 3).await;
    cluster.until("it is repaired", |cluster| cluster.node(leader).log.damaged_segments() == 0).await;
    assert_eq!(cluster.node(leader).records(), bodies());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_node_gets_good_bytes_from_a_leader_with_a_damaged_segment() {
    let (mut cluster, leader) = with_damaged_leader(63).await;
    let (new, goal) = (cluster.join().await, cluster.node(leader).log.status().applied);
    cluster.node(leader).log.add_node(Some(4), &cluster.addresses[new].clone()).await.unwrap();
    cluster.until("the new node follows", |cluster| cluster.node(new).log.status().applied >= goal).await;
    assert!(cluster.node(new).log.node.peers.catch_up().progress().done_bytes > DAMAGED_AT, "not through the log");
    assert_eq!(cluster.node(new).records(), bodies());
    assert_eq!(cluster.node(new).segments.damage_counts(), (0, 0));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn segment_repair_on_a_node_without_a_membership_gets_the_replica_list_from_a_peer() {
    use crate::segments::Replicas;
    let mut cluster = Cluster::new(64).await;
    let leader = cluster.leader().await;
    let new = cluster.join().await;
    let (peers, informant) = (cluster.node(new).log.node.peers.clone(), cluster.addresses[leader].clone());
    let informant = Some((leader as u64 + 1, informant));
    let replicas = crate::log::peers::repair::PeerReplicas::new(peers, tokio::runtime::Handle::current(), informant);
    assert_eq!(tokio::task::spawn_blocking(move || replicas.nodes()).await.unwrap(), [1, 2, 3]);
    cluster.stop().await;
}
