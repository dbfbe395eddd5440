//! ListOffsets and OffsetForLeaderEpoch.

use kafka_protocol::messages as m;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;
use kafka_protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use kafka_protocol::records::Compression;

use super::client::{CODECS, Client, NO_PID, batch_at, batch_of};
use super::harness::Broker;
use super::producing::produce;

pub fn request(topic: &m::TopicName, partition: i32, timestamp: i64) -> m::ListOffsetsRequest {
    let part = ListOffsetsPartition::default().with_partition_index(partition).with_timestamp(timestamp);
    let topic = ListOffsetsTopic::default().with_name(topic.clone()).with_partitions(vec![part]);
    m::ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic])
}

pub fn listed(client: &mut Client, request: &m::ListOffsetsRequest, version: i16) -> ListOffsetsPartitionResponse {
    client.ask(request, version).expect("an answer").topics.remove(0).partitions.remove(0)
}

/// (error, timestamp, offset)
pub fn list(
    client: &mut Client,
    topic: &m::TopicName,
    partition: i32,
    timestamp: i64,
    version: i16,
) -> (i16, i64, i64) {
    let part = listed(client, &request(topic, partition, timestamp), version);
    (part.error_code, part.timestamp, part.offset)
}

#[test]
fn list_offsets_on_an_empty_partition_returns_the_current_leader_epoch() {
    let broker = Broker::start();
    let (topic, mut client) = (broker.topic(1), broker.connect());
    for version in 4..=10 {
        let mut epoch = |timestamp| listed(&mut client, &request(&topic, 0, timestamp), version).leader_epoch;
        let latest = epoch(-1);
        assert!(latest >= 0, "v{version}");
        assert_eq!((epoch(-2), epoch(0)), (latest, -1), "v{version}");
    }
}

#[test]
fn timestamps_are_found_inside_batches_of_every_codec() {
    let broker = Broker::start();
    let (topic, mut client) = (broker.topic(5), broker.connect());
    let written = [("a", 100), ("b", 300), ("c", 200), ("d", 500), ("e", 400), ("f", 500), ("g", 350)];
    for (partition, codec) in (0..).zip(CODECS) {
        let records = batch_at(NO_PID, -1, &written, codec);
        assert_eq!(produce(&mut client, &topic, vec![(partition, records)], 9)[0].error_code, 0);
        let mut at = |timestamp| list(&mut client, &topic, partition, timestamp, 10);
        for (timestamp, found) in [(0, (100, 0)), (101, (300, 1)), (300, (300, 1)), (301, (500, 3)), (-3, (500, 3))] {
            assert_eq!(at(timestamp), (0, found.0, found.1), "{codec:?} at {timestamp}");
        }
        assert_eq!(at(501), (0, -1, -1), "{codec:?}");
    }
}

#[test]
fn list_offsets_resolves_special_and_ordinary_timestamps_in_every_version() {
    let broker = Broker::start();
    let (topic, mut client) = (broker.topic(1), broker.connect());
    for version in 1..=10 {
        assert_eq!(list(&mut client, &topic, 0, -1, version), (0, -1, 0), "v{version}, empty");
    }
    for time in [1_000, 5_000, 3_000] {
        let records = batch_of(NO_PID, -1, &["a", "b"], Compression::None, time);
        assert_eq!(client.produce(&topic, records).error_code, 0);
    }
    for version in 1..=10 {
        let mut at = |timestamp| list(&mut client, &topic, 0, timestamp, version);
        assert_eq!(at(-1), (0, -1, 6), "v{version} latest");
        assert_eq!(at(-2), (0, -1, 0), "v{version} earliest");
        assert_eq!(at(0), (0, 1_000, 0), "v{version}");
        assert_eq!(at(1_001), (0, 5_000, 2), "v{version}");
        assert_eq!(at(5_001), (0, -1, -1), "v{version}: none is not an error");
        let since = |first, found| if version >= first { found } else { (35, -1, -1) };
        assert_eq!(at(-3), since(7, (0, 5_000, 2)), "v{version} greatest timestamp");
        assert_eq!(at(-4), since(8, (0, -1, 0)), "v{version} earliest local");
        assert_eq!(at(-5), since(9, (0, -1, -1)), "v{version} latest tiered");
        assert_eq!(at(-77).0, 35, "v{version}");
    }
    assert_eq!(list(&mut client, &topic, 3, -1, 5).0, 3);
}

#[test]
fn offset_for_leader_epoch_returns_the_log_end_offset_and_refuses_a_future_epoch() {
    let broker = Broker::start();
    let (topic, mut client) = (broker.topic(1), broker.connect());
    let records = batch_of(NO_PID, -1, &["a", "b"], Compression::None, 1_000);
    client.produce(&topic, records);
    let stored = super::fetching::fetch_bytes(&mut client, &topic, 0, 0);
    let epoch = i32::from_be_bytes(stored[12..16].try_into().unwrap());
    for version in 2..=4 {
        let mut ask = |current, wanted| {
            let part = OffsetForLeaderPartition::default()
                .with_partition(0)
                .with_current_leader_epoch(current)
                .with_leader_epoch(wanted);
            let topic = OffsetForLeaderTopic::default().with_topic(topic.clone()).with_partitions(vec![part]);
            let mut request = m::OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);
            if version >= 3 {
                request.replica_id = m::BrokerId(-1);
            }
            let response = client.ask(&request, version).expect("an answer");
            let part = &response.topics[0].partitions[0];
            (part.error_code, part.leader_epoch, part.end_offset)
        };
        assert_eq!(ask(-1, epoch), (0, epoch, 2), "v{version}");
        assert_eq!(ask(-1, epoch + 1_000), (0, -1, -1), "v{version}: an epoch nobody knows");
        assert_eq!(ask(i32::MAX, epoch).0, 75, "v{version}");
    }
}
