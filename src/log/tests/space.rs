//! Tests of the disk status on a full disk, and of retention checks that run before their interval has passed.

use super::cluster::Cluster;
use super::*;
use crate::state::command::{ConfigChange, ConfigResource};

/// Starts a node with one record. Its retention interval is five minutes.
async fn node_with_a_record(faulty: &FaultyDisk, leader: LeaderSettings) -> TestNode {
    let node = start_with(&disk(faulty), LogOptions { leader, ..options() }).await;
    node.create_topic().await;
    node.produce(b"old").await;
    until_async("it is in a segment", async || !node.segments.facts(&[PARTITION])[0].segments.is_empty()).await;
    node
}

fn is_trimmed(node: &TestNode) -> bool {
    node.log.read(|machine| machine.topics().partition(PARTITION).unwrap().log_start_offset == Offset(1))
}

pub(super) fn leave_free(faulty: &FaultyDisk, bytes: u64) {
    faulty.set_capacity(u64::MAX);
    faulty.set_capacity(u64::MAX - faulty.free_bytes(Path::new(DIR)).unwrap() + bytes);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_runs_at_once_when_its_setting_is_shortened() {
    let topic = (ConfigResource::Topic(TOPIC), "retention.bytes");
    for change in [Some(topic), Some((ConfigResource::Broker, "log.retention.bytes")), None] {
        let node = node_with_a_record(&FaultyDisk::new(71), settings()).await;
        if let Some((resource, name)) = change {
            let change = ConfigChange { resource, name: name.to_owned(), value: Some("0".to_owned()) };
            assert_eq!(node.ask(Request::AlterConfigs(vec![change])).await, Some(Response::Done));
        } else {
            node.log.change_settings(LeaderSettings { log_retention_bytes: 0, ..settings() }, 1 << 20);
        }
        until_async("the record is deleted", async || is_trimmed(&node)).await;
        node.log.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_runs_at_once_when_the_disk_is_full() {
    let faulty = FaultyDisk::new(72);
    let node = node_with_a_record(&faulty, LeaderSettings { log_retention_bytes: 0, ..settings() }).await;
    assert!(!is_trimmed(&node));
    leave_free(&faulty, FREE_BYTES_MIN);
    until_async("the record is deleted", async || is_trimmed(&node)).await;
    node.log.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_is_reported_full_after_a_refused_write_even_above_its_minimum_free_bytes() {
    let faulty = FaultyDisk::new(73);
    let node = start_with(&disk(&faulty), LogOptions { log_prefill_bytes: 0, ..options() }).await;
    node.create_topic().await;
    let minimum = segment_options().free_bytes_min;
    leave_free(&faulty, minimum + 1_000_000);
    until_async("the free space is measured", async || node.segments.room_bytes() <= 1_000_000).await;
    assert!(!node.log.disk_status().is_full);
    assert_eq!(node.ask(produce(&vec![0; 900_000])).await, Some(Response::Refused(Refusal::StorageError)));
    let status = node.log.disk_status();
    assert!(status.is_full && status.free_bytes > Some(minimum) && status.min_free_bytes == minimum, "{status:?}");
    faulty.set_capacity(u64::MAX);
    until_async("it has space again", async || !node.log.disk_status().is_full).await;
    node.log.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_health_probe_finds_one_members_full_disk_and_another_member_down() {
    let mut cluster = Cluster::new(74).await;
    cluster.node(cluster.leader().await).create_topic().await;
    cluster.agree(0).await;
    leave_free(&cluster.disks[1], FREE_BYTES_MIN);
    cluster.kill(2);
    let full = async || {
        let (reached, _) = cluster.node(0).log.probe(|_| true, LONG).await;
        reached.into_iter().map(|(id, disk)| (id, disk.map(|disk| disk.is_full))).collect::<Vec<_>>()
    };
    until_async("node 1 knows both", async || full().await == [(1, Some(false)), (2, Some(true))]).await;
    cluster.stop().await;
}
