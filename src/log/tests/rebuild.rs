//! Tests of rebuilding a data directory as a new single-node cluster.

use super::cluster::{Cluster, node_options};
use super::moving::copied;
use super::*;
use crate::log::offline::{DataDir, OfflineError};

fn read(faulty: &FaultyDisk) -> Result<DataDir, OfflineError> {
    DataDir::read(faulty, Path::new(DIR), &segment_options().dir)
}

fn rebuild(faulty: &FaultyDisk) -> Result<String, OfflineError> {
    Ok(read(faulty)?.rebuild(&disk(faulty), &mut |_| ())?.kafka_cluster_id())
}

fn bodies(count: u8) -> Vec<Vec<u8>> {
    (0..count).map(|number| vec![number; 5_000]).collect()
}

/// Starts node `at + 1` of a cluster at a new address, with the first node as its seed.
async fn start_node(cluster: &mut Cluster, at: usize) {
    let listener = peer_listener();
    cluster.addresses[at] = listener.local_addr().unwrap().to_string();
    let mut options = node_options(at as u64 + 1, &cluster.addresses, Some(listener));
    options.seeds.truncate(1);
    let disk = disk(&cluster.disks[at]);
    cluster.nodes[at] = Some(tokio::task::spawn_blocking(move || open(&disk, options).unwrap()).await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_rebuilt_from_one_node_keeps_its_data_refuses_old_members_and_replicates_to_new_ones() {
    for with_checkpoint in [false, true] {
        let mut cluster = Cluster::new(61).await;
        cluster.node(cluster.leader().await).create_topic().await;
        let mut expected = bodies(10);
        for (number, body) in expected.iter().enumerate() {
            cluster.produce(body).await;
            if with_checkpoint && number == 4 {
                cluster.agree(0).await;
                cluster.node(0).log.checkpoint().await.unwrap();
            }
        }
        cluster.agree(0).await;
        let (old_id, written) = (cluster.node(0).log.cluster_id(), cluster.node(0).log.written().0);
        cluster
            .until("the log is synced", |cluster| *cluster.node(0).log.node.store.durable().borrow() > written)
            .await;
        (0..3).for_each(|at| cluster.kill(at));

        let found = read(&cluster.disks[0]).unwrap();
        assert_eq!((found.members.as_slice(), found.checkpoint_index().is_some()), (&[1, 2, 3][..], with_checkpoint));
        let new_id = rebuild(&cluster.disks[0]).unwrap();
        start_node(&mut cluster, 0).await;
        assert_eq!(cluster.produce(b"after").await, 10);
        expected.push(b"after".to_vec());
        assert_eq!(cluster.node(0).records(), expected);
        assert!(cluster.node(0).log.cluster_id() == new_id && new_id != old_id);

        start_node(&mut cluster, 2).await;
        let old_member = cluster.nodes[2].take().unwrap();
        let refused = old_member.log.node.membership.discover(Some(1), &cluster.addresses[0]).await.unwrap_err();
        assert!(refused.to_string().contains("belongs to cluster"), "{refused}");
        let refused = cluster.node(0).log.add_node(None, &cluster.addresses[2]).await.unwrap_err();
        assert!(refused.to_string().contains("belongs to cluster"), "{refused}");
        old_member.log.shutdown().await;

        // The new nodes take the ids of the lost ones, which the old membership entries still name.
        for at in [1, 2] {
            cluster.disks[at] = FaultyDisk::new(610 + at as u64);
            start_node(&mut cluster, at).await;
            until_async("the node is added", async || cluster.node(0).log.add_node(None, &cluster.addresses[at]).await)
                .await;
        }
        let voters = |node: &TestNode| node.log.status().members.iter().filter(|member| member.voter).count();
        cluster.until("three vote", |cluster| cluster.nodes.iter().flatten().all(|node| voters(node) == 3)).await;
        let is_settled = |node: &TestNode| !node.log.node.membership.is_joint();
        cluster.until("the change has ended", |cluster| cluster.nodes.iter().flatten().all(is_settled)).await;
        cluster.agree(0).await;
        cluster.kill(0);
        assert_eq!(cluster.produce(b"without the survivor").await, 11);
        assert_eq!(cluster.node(cluster.leader().await).records()[..11], expected);
        cluster.stop().await;
    }
}

/// Returns the disk of a killed node with a checkpoint, and entries after it that fill several files of a new log.
async fn killed_node() -> FaultyDisk {
    let faulty = FaultyDisk::new(62);
    let node = start(&disk(&faulty)).await;
    node.create_topic().await;
    for (number, body) in bodies(8).iter().enumerate() {
        node.produce(body).await;
        if number == 1 {
            node.log.checkpoint().await.unwrap();
        }
    }
    faulty.crash()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_power_cut_during_a_cluster_rebuild_loses_no_data_and_the_rebuild_can_be_repeated() {
    let original = killed_node().await;
    let before = read(&original).unwrap();
    let (mut as_before, mut as_new) = (0, 0);
    for step in 1.. {
        let faulty = copied(&original);
        faulty.cut_power_in(step);
        let has_ended = rebuild(&faulty).is_ok();
        let after = faulty.crash();
        let found = read(&after).unwrap_or_else(|error| panic!("step {step}: {error}"));
        let is_new = found.node.kafka_cluster_id() != before.node.kafka_cluster_id();
        assert_eq!(found.last_index(), before.last_index() + u64::from(is_new), "step {step}");
        assert!(is_new || !has_ended);
        *if is_new { &mut as_new } else { &mut as_before } += 1;

        let repeated = copied(&after);
        rebuild(&repeated).unwrap_or_else(|error| panic!("step {step}: {error}"));
        for faulty in [after, repeated] {
            let node = start(&disk(&faulty)).await;
            assert_eq!(node.records(), bodies(8), "step {step}");
            assert!(faulty.list(&Path::new(DIR).join("log/next")).is_err(), "step {step}");
            node.log.shutdown().await;
        }
        if has_ended {
            break;
        }
    }
    assert!(as_before > 10 && as_new > 5, "{as_before} cuts before the commit point, {as_new} after it");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_rebuild_without_disk_space_is_refused_before_it_writes() {
    let faulty = killed_node().await;
    faulty.set_capacity(u64::MAX - faulty.free_bytes(Path::new(DIR)).unwrap() + 10_000);
    assert!(matches!(rebuild(&faulty), Err(OfflineError::NoSpace { free: 10_000, .. })));
    assert!(faulty.list(&Path::new(DIR).join("log/next")).is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_rebuild_keeps_entries_beyond_the_known_commit_index() {
    let mut cluster = Cluster::new(63).await;
    cluster.node(cluster.leader().await).create_topic().await;
    cluster.produce(b"acknowledged").await;
    let leader = cluster.leader().await;
    let before = cluster.node(leader).log.written().0;
    (0..3).filter(|at| *at != leader).for_each(|at| cluster.kill(at));
    let _unanswered = cluster.node(leader).log.submit(caller(), produce(b"in doubt"));
    let is_synced = |cluster: &Cluster| *cluster.node(leader).log.node.store.durable().borrow() > before + 1;
    cluster.until("the entry is synced", is_synced).await;
    cluster.kill(leader);
    let found = read(&cluster.disks[leader]).unwrap();
    assert!(found.commit_index < Some(found.last_index()), "{found:?}");
    rebuild(&cluster.disks[leader]).unwrap();
    start_node(&mut cluster, leader).await;
    assert_eq!(cluster.produce(b"after").await, 2);
    assert_eq!(cluster.node(leader).records(), [&b"acknowledged"[..], b"in doubt", b"after"]);
    cluster.stop().await;
}
