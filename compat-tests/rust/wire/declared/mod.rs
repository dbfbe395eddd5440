//! What is declared reads back as declared. `compat-tests/declared/` runs real tools and clients.
//!
//! These tests start their own nodes, so they return early if `BOOTSTRAP` is set.

mod factor;
mod topic_operators;
mod user_operators;

use kafka_protocol::messages as m;
use kafka_protocol::messages::create_partitions_request::{CreatePartitionsAssignment, CreatePartitionsTopic};
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponsePartition;

use crate::client::Client;
use crate::harness::http::{page_of, series};
use crate::harness::{Cluster, until};
use crate::requests::{name, new_topic, text};

/// Starts three nodes, and waits until the feature level has risen.
fn cluster(settings: &[&str]) -> Option<Cluster> {
    let cluster = Cluster::start(settings)?;
    until("the level has risen", || (1..=3).all(|node| metric(&cluster, node, "katomic_feature_level") >= Some(3.0)));
    Some(cluster)
}

fn metric(cluster: &Cluster, node: usize, name: &str) -> Option<f64> {
    series(&page_of(&cluster.node(node).admin, "/metrics")?.1, name)
}

fn topic_with(topic: &str, partitions: i32, factor: i16, settings: &[(&str, &str)]) -> CreatableTopic {
    let configs =
        settings.iter().map(|it| CreatableTopicConfig::default().with_name(text(it.0)).with_value(Some(text(it.1))));
    new_topic(topic, partitions).with_replication_factor(factor).with_configs(configs.collect())
}

fn partitions(client: &mut Client, topic: &str) -> Vec<MetadataResponsePartition> {
    let topics = vec![MetadataRequestTopic::default().with_name(Some(name(topic)))];
    let request = m::MetadataRequest::default().with_topics(Some(topics)).with_allow_auto_topic_creation(false);
    client.ask(&request, 12).unwrap().topics.remove(0).partitions
}

/// Returns the replicas that Metadata lists, which must be the same for all partitions.
pub fn replicas(client: &mut Client, topic: &str) -> Vec<i32> {
    let mut lists: Vec<_> = partitions(client, topic).into_iter().map(|it| it.replica_nodes).collect();
    lists.dedup();
    assert!(lists.len() <= 1, "{lists:?}");
    lists.concat().iter().map(|id| id.0).collect()
}

fn ids(nodes: &[i32]) -> Vec<m::BrokerId> {
    nodes.iter().copied().map(m::BrokerId).collect()
}

/// Sends CreatePartitions, perhaps with the replicas of one new partition, and returns the error code.
fn grow(client: &mut Client, topic: &str, count: i32, nodes: Option<&[i32]>) -> i16 {
    let assignments = nodes.map(|nodes| vec![CreatePartitionsAssignment::default().with_broker_ids(ids(nodes))]);
    let topic = CreatePartitionsTopic::default().with_name(name(topic)).with_count(count).with_assignments(assignments);
    client.ask(&m::CreatePartitionsRequest::default().with_topics(vec![topic]), 3).unwrap().results[0].error_code
}
