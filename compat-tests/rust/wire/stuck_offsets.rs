//! The node closes the connection of a librdkafka producer that sends no TxnOffsetCommit after AddOffsetsToTxn.

use std::time::{Duration, Instant};

use kafka_protocol::messages as m;

use super::client::batch;
use super::fetching::read_all;
use super::harness::Broker;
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

#[test]
fn a_new_leader_closes_unused_connections_of_librdkafka_only_until_it_hears_from_the_open_transactions() {
    let Some(mut broker) = Broker::unless_kafka(&[]) else { return };
    let topic = broker.topic(1);
    let (mut stuck, commit) = with_group_added(&broker, "librdkafka", &topic);
    broker.restart();
    let [mut java, mut used] = ["apache-kafka-java", "librdkafka"].map(|name| broker.connect().introduced(name));
    used.ask(&m::MetadataRequest::default(), 9).expect("an answer");
    assert!(broker.connect().introduced("librdkafka").is_closed());

    let mut idle = broker.connect().introduced("librdkafka");
    stuck.client = broker.connect().introduced("librdkafka");
    assert_eq!(stuck.commit_offsets(&commit, 3), 0);
    // Longer than the wait and the next check.
    std::thread::sleep(Duration::from_millis(3_500));
    for client in [&mut java, &mut used, &mut idle] {
        assert!(client.ask(&m::ApiVersionsRequest::default(), 0).is_some());
    }
    assert_eq!(stuck.end(true, 3).error_code, 0);
}
