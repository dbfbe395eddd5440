//! The node closes the connection on which a librdkafka producer may hang between AddOffsetsToTxn and TxnOffsetCommit.

use std::time::{Duration, Instant};

use kafka_protocol::messages as m;

use super::client::{Client, batch, hello};
use super::fetching::read_all;
use super::harness::{Broker, Cluster};
use super::transactions::{Producer, transactional_id};

/// Returns a producer whose open transaction has one record and a group, and the request that commits its offset.
fn with_group_added(
    broker: &Broker,
    software: &'static str,
    topic: &m::TopicName,
) -> (Producer, m::TxnOffsetCommitRequest) {
    let mut producer = Producer::new(broker, software, &transactional_id());
    assert_eq!(producer.add(&[topic], 3), [0]);
    assert_eq!(producer.produce(topic, batch(producer.writer, 0, &[software]), 11).0, 0);
    let group = super::members::group();
    producer.add_group(&group);
    let commit = producer.offset_of(&group, topic, 1);
    (producer, commit)
}

#[test]
fn only_a_stuck_librdkafka_producer_is_disconnected_and_its_transaction_still_commits() {
    let Some(broker) = Broker::unless_kafka(&[]) else { return };
    let topic = broker.topic(1);
    let (mut java, _) = with_group_added(&broker, "apache-kafka-java", &topic);
    let (mut aborted, _) = with_group_added(&broker, "librdkafka", &topic);
    assert_eq!(aborted.end(false, 3).error_code, 0);
    let (mut slow, commit) = with_group_added(&broker, "confluent-kafka-python", &topic);
    let response = broker.connect().ask(&commit, 3).expect("an answer");
    assert_eq!(response.topics[0].partitions[0].error_code, 0);

    let began = Instant::now();
    let (mut stuck, commit) = with_group_added(&broker, "librdkafka", &topic);
    assert!(stuck.client.is_closed());
    assert!(began.elapsed() >= Duration::from_secs(2), "closed after {:?}", began.elapsed());
    // Each connection has its own timer. This gives the others one more check.
    std::thread::sleep(Duration::from_secs(1));

    stuck.client = broker.connect().introduced("librdkafka");
    assert_eq!(stuck.commit_offsets(&commit, 3), 0);
    for producer in [&mut java, &mut slow, &mut stuck] {
        assert_eq!(producer.end(true, 3).error_code, 0);
    }
    assert!(!aborted.client.ask(&m::ApiVersionsRequest::default(), 0).expect("an answer").api_keys.is_empty());
    let values: Vec<String> = read_all(&mut broker.connect(), &topic, 0).into_iter().map(|(_, value)| value).collect();
    assert_eq!(values, ["apache-kafka-java", "confluent-kafka-python", "librdkafka"]);
}

/// Opens a connection as librdkafka does, which asks for metadata at once if it lacks any.
fn opened_as(version: &'static str, mut client: Client) -> Client {
    let greeting = hello("librdkafka").with_client_software_version(version.into());
    assert_eq!(client.ask(&greeting, 3).expect("an answer").error_code, 0);
    client.ask(&m::MetadataRequest::default(), 9).expect("an answer");
    client
}

fn opened(client: Client) -> Client {
    opened_as("2.16.0", client)
}

/// Returns a producer that hangs before its first record, and the request that commits its offset.
fn hanging(client: Client, topic: &m::TopicName) -> (Producer, m::TxnOffsetCommitRequest) {
    let mut producer = Producer::over(opened(client), &transactional_id());
    let group = super::members::group();
    producer.add_group(&group);
    let commit = producer.offset_of(&group, topic, 1);
    (producer, commit)
}

/// Waits until the node closes the producer's connection, and continues on `next`.
fn wake(producer: &mut Producer, next: impl FnOnce() -> Client) {
    let began = Instant::now();
    assert!(producer.client.is_closed());
    assert!(began.elapsed() < Duration::from_secs(8), "closed after {:?}", began.elapsed());
    producer.client = opened(next().continuing(&producer.client));
}

fn finish(mut producer: Producer, commit: &m::TxnOffsetCommitRequest) {
    assert_eq!(producer.commit_offsets(commit, 3), 0);
    assert_eq!(producer.end(true, 3).error_code, 0);
}

/// Asserts that the connections outlast the longest wait and the next check.
fn assert_kept(clients: &mut [Client]) {
    std::thread::sleep(Duration::from_millis(5_500));
    for (index, client) in clients.iter_mut().enumerate() {
        assert!(client.ask(&m::ApiVersionsRequest::default(), 0).is_some(), "connection {index} is closed");
    }
}

#[test]
fn a_producer_that_replaces_its_connection_while_it_hangs_is_woken_three_times() {
    let Some(broker) = Broker::unless_kafka(&[]) else { return };
    let (mut stuck, commit) = hanging(broker.connect(), &broker.topic(1));
    stuck.client = opened(broker.connect().continuing(&stuck.client));
    for _ in 0..3 {
        wake(&mut stuck, || broker.connect());
    }
    assert_kept(std::slice::from_mut(&mut stuck.client));
    finish(stuck, &commit);
}

#[test]
fn a_restarted_node_wakes_a_producer_whose_transaction_is_in_no_log_and_keeps_other_connections() {
    let Some(mut broker) = Broker::own(&[]) else { return };
    let (mut stuck, commit) = hanging(broker.connect(), &broker.topic(1));
    broker.restart();
    let reopened = || broker.connect().continuing(&stuck.client);
    let mut used = opened(reopened());
    used.ask(&m::ListGroupsRequest::default(), 0).expect("an answer");
    let mut others =
        [used, opened(broker.connect()), opened_as("2.9.0", reopened()), reopened().introduced("apache-kafka-java")];
    stuck.client = opened(reopened());
    wake(&mut stuck, || broker.connect());
    finish(stuck, &commit);
    assert_kept(&mut others);
}

#[test]
fn a_cluster_without_transactions_keeps_a_reopened_connection() {
    let Some(broker) = Broker::own(&[]) else { return };
    let earlier = opened(opened(broker.connect()));
    assert_kept(&mut [opened(broker.connect().continuing(&earlier))]);
}

#[test]
fn a_proxy_wakes_a_stuck_producer_and_keeps_the_connection_of_a_slow_one() {
    let Some(cluster) = Cluster::start(&["katomic.proxy=true"]) else { return };
    let topic = cluster.topic_by(cluster.await_leader());
    let leader = cluster.await_leader();
    let [one, other] = [0, 1].map(|step| (leader + step) % 3 + 1);
    let connect = |node| cluster.connect(node).unwrap();
    let (mut slow, commit) = hanging(connect(one), &topic);
    assert_eq!(connect(other).ask(&commit, 3).expect("an answer").topics[0].partitions[0].error_code, 0);
    let (mut stuck, commit) = hanging(connect(one), &topic);
    wake(&mut stuck, || connect(other));
    wake(&mut stuck, || connect(one));
    finish(stuck, &commit);
    assert_eq!(slow.end(true, 3).error_code, 0);
}

#[test]
fn a_produce_on_an_outdated_connection_leaves_librdkafka_time_to_send_its_offsets_before_the_close() {
    let Some(broker) = Broker::unless_kafka(&[]) else { return };
    let topic = broker.topic(1);
    let mut outdated = opened(broker.connect());
    let (producer, commit) = with_group_added(&broker, "librdkafka", &topic);
    let mut late = super::producing::request(&topic, vec![(0, batch(producer.writer, 1, &["late"]))]);
    late.transactional_id = Some(producer.id.clone());
    let began = Instant::now();
    assert!(outdated.ask(&late, 10).is_none());
    assert!(began.elapsed() >= Duration::from_millis(100), "closed after {:?}", began.elapsed());
    finish(producer, &commit);
    assert_eq!(read_all(&mut broker.connect(), &topic, 0).len(), 1);
}
