//! Nodes that restart on other ports: the cluster keeps working, and clients get the new addresses.

mod deploy;
mod rpk;

use kafka_protocol::messages::TopicName;

use super::client::records_of;
use super::cluster::{fetch, produce_somewhere};
use super::harness::{Cluster, found, until};

/// Waits until every node names every node where it is.
fn all_named(cluster: &Cluster) {
    until("every node names the new addresses", || {
        (1..=3).all(|node| {
            let Some(metadata) = cluster.metadata(node, None) else { return false };
            let told = metadata.brokers.iter().map(|broker| format!("{}:{}", broker.host.as_str(), broker.port));
            told.eq(cluster.kafka_addresses())
        })
    });
}

/// All records, read at the leader.
fn all_records(cluster: &Cluster, topic: &TopicName) -> Vec<String> {
    let part = found("the records are read", || {
        fetch(&mut cluster.connect(cluster.leader()?)?, topic, 0, "").filter(|part| part.error_code == 0)
    });
    records_of(part.records.unwrap_or_default()).into_iter().map(|(_, value)| value).collect()
}

#[test]
fn a_moved_node_is_advertised_at_its_new_address() {
    let Some(mut cluster) = Cluster::start(&[]) else { return };
    let topic = cluster.topic_by(1);
    produce_somewhere(&cluster, &topic, "before");
    let leader = cluster.await_leader();
    let follower = leader % 3 + 1;
    cluster.relocate(&[follower]);
    all_named(&cluster);
    cluster.relocate(&[leader]);
    all_named(&cluster);
    produce_somewhere(&cluster, &topic, "after");
    assert_eq!(all_records(&cluster, &topic), ["before", "after"]);
}

#[test]
fn nodes_that_all_move_at_once_reconnect_and_advertise_their_new_addresses() {
    let Some(mut cluster) = Cluster::start(&[]) else { return };
    let topic = cluster.topic_by(1);
    produce_somewhere(&cluster, &topic, "before");
    cluster.relocate(&[1, 2, 3]);
    all_named(&cluster);
    produce_somewhere(&cluster, &topic, "after");
    assert_eq!(all_records(&cluster, &topic), ["before", "after"]);
}
