//! The request versions from before Kafka 4, byte by byte. `compat-tests/security/matrix` compares them with Kafka 3.9.

use std::io::Write;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::ApiKey::{self, CreateTopics, DeleteTopics, ListOffsets, Produce};
use kafka_protocol::messages::ApiVersionsRequest;
use kafka_protocol::records::RecordBatchDecoder;

use super::client::{Client, fresh, now_ms};
use super::fetching::{fetch_bytes, read_all};
use super::harness::{Broker, Cluster, until};
use super::requests::{EARLIEST, LATEST, name};

/// A value in the encoding of versions that are not flexible. An unsuffixed number is an int32.
trait Wire {
    fn wire(&self) -> Vec<u8>;
}

macro_rules! numbers {
    ($($number:ty)*) => {$(impl Wire for $number {
        fn wire(&self) -> Vec<u8> {
            self.to_be_bytes().to_vec()
        }
    })*};
}
numbers!(i8 i16 i32 i64);

macro_rules! body {
    ($($field:expr),*) => { [$(Wire::wire(&$field)),*].concat() };
}

impl Wire for &str {
    fn wire(&self) -> Vec<u8> {
        body![self.len() as i16, self.as_bytes().to_vec()]
    }
}

/// Bytes that are encoded already.
impl Wire for Vec<u8> {
    fn wire(&self) -> Vec<u8> {
        self.clone()
    }
}

fn ask(client: &mut Client, key: ApiKey, version: i16, body: Vec<u8>) -> Bytes {
    client.send_raw(key as i16, version, &body);
    client.receive_raw().unwrap_or_else(|| panic!("{key:?} v{version} closed the connection")).1
}

/// Returns a message of format 1 if it has a time, and otherwise of format 0.
fn message(time: Option<i64>, codec: i8, value: &[u8]) -> Vec<u8> {
    let head = time.map_or(body![0_i8, codec], |time| body![1_i8, codec, time]);
    let (fields, mut crc) = (body![head, -1, value.len() as i32, value.to_vec()], flate2::Crc::new());
    crc.update(&fields);
    body![0_i64, fields.len() as i32 + 4, crc.sum() as i32, fields]
}

fn lz4_of(set: &[u8]) -> Vec<u8> {
    let mut encoder = lz4::EncoderBuilder::new().block_mode(lz4::BlockMode::Independent).build(Vec::new()).unwrap();
    encoder.write_all(set).unwrap();
    message(None, 3, &encoder.finish().0)
}

/// Returns a Produce with a set for each partition from 0 on.
fn producing(acks: i16, topic: &str, sets: &[&[u8]]) -> Vec<u8> {
    let parts = (0_i32..).zip(sets).flat_map(|(index, set)| body![index, set.len() as i32, set.to_vec()]);
    body![acks, 30_000, 1, topic, sets.len() as i32, parts.collect::<Vec<u8>>()]
}

fn creating(topic: &str, partitions: i32) -> Vec<u8> {
    body![1, topic, partitions, 1_i16, 0, 1, "retention.ms", "3600000", 30_000]
}

/// Returns a node with the topic `t` of two partitions. Kafka 4 has none of these versions.
fn start() -> Option<(Broker, Client)> {
    let broker = Broker::own(&[])?;
    let mut client = broker.connect();
    assert_eq!(ask(&mut client, CreateTopics, 0, creating("t", 2)), body![1, "t", 0_i16]);
    Some((broker, client))
}

#[test]
fn versions_begin_where_redpandas_do() {
    let Some(broker) = Broker::unless_kafka(&[]) else { return };
    let apis = broker.connect().ask(&ApiVersionsRequest::default(), 0).unwrap().api_keys;
    let later = apis.iter().filter(|api| api.min_version > 0 && api.api_key < ApiKey::ShareGroupHeartbeat as i16);
    assert_eq!(later.map(|api| (api.api_key, api.min_version)).collect::<Vec<_>>(), [(1, 4), (8, 1), (9, 1)]);
}

#[test]
fn a_refused_version_is_counted_and_logged_with_its_client() {
    let Some(broker) = Broker::own(&[]) else { return };
    for (key, version) in [(1, 3), (1, 0), (9_999, 0)] {
        let mut client = broker.connect().named("billing\nforged");
        client.send_raw(key, version, &[]);
        assert!(client.is_closed());
    }
    assert_eq!(broker.metric("katomic_api_unsupported_total{api=\"Fetch\"}"), Some(2.0));
    assert_eq!(broker.metric("katomic_api_unsupported_total{api=\"other\"}"), Some(1.0));
    let words = ["unsupported request", "Fetch", "version=3", r"billing\nforged"];
    until("the warning", || broker.log().lines().any(|line| words.iter().all(|word| line.contains(word))));
}

#[test]
fn topics_are_created_described_and_deleted() {
    let Some((_broker, mut client)) = start() else { return };
    assert_eq!(ask(&mut client, CreateTopics, 0, creating("t", 1)), body![1, "t", 36_i16]);
    let validating = body![creating("u", 1), 1_i8];
    let validated = ask(&mut client, CreateTopics, 1, validating.clone());
    assert_eq!(validated, ask(&mut client, CreateTopics, 2, validating).slice(4..));
    for (setting, value, is_default) in [("retention.ms", "3600000", 0_i8), ("cleanup.policy", "delete", 1)] {
        let described = ask(&mut client, ApiKey::DescribeConfigs, 0, body![1, 2_i8, "t", 1, setting]);
        assert!(described.ends_with(&body![2_i8, "t", 1, setting, value, 0_i8, is_default, 0_i8]), "{described:?}");
    }
    let [old, new] = [0, 1].map(|version| ask(&mut client, ApiKey::DescribeLogDirs, version, body![1, "t", 1, 0]));
    assert_eq!(old, new);
    assert_eq!(ask(&mut client, DeleteTopics, 0, body![1, "t", 30_000]), body![1, "t", 0_i16]);
    assert_eq!(ask(&mut client, DeleteTopics, 0, body![1, "u", 30_000]), body![1, "u", 3_i16]);
}

#[test]
fn offset_commit_v1_stores_offsets_and_checks_the_generation() {
    let Some((_broker, mut client)) = start() else { return };
    let offsets = body![1, "t", 2, 0, 7_i64, -1_i64, "a", 1, 9_i64, 1_000_i64, "b"];
    for (generation, member, code) in [(-1_i32, "", 0_i16), (4, "stranger", 22)] {
        let committed = ask(&mut client, ApiKey::OffsetCommit, 1, body!["g", generation, member, offsets]);
        assert_eq!(committed, body![1, "t", 2, 0, code, 1, code]);
    }
    let fetched = ask(&mut client, ApiKey::OffsetFetch, 1, body!["g", 1, "t", 2, 0, 1]);
    assert_eq!(fetched, body![1, "t", 2, 0, 7_i64, "a", 0_i16, 1, 9_i64, "b", 0_i16]);
}

#[test]
fn a_message_set_becomes_one_batch_with_the_time_of_its_arrival() {
    let Some((broker, mut client)) = start() else { return };
    let (set, before) = (message(None, 0, b"v").repeat(2), now_ms());
    client.send_raw(0, 0, &producing(0, "t", &[&[]]));
    client.send_raw(0, 0, &producing(0, "t", &[&lz4_of(&set)]));
    for (version, rest) in [(0, body![2_i64]), (1, body![4_i64, 0]), (2, body![6_i64, -1_i64, 0])] {
        assert_eq!(ask(&mut client, Produce, version, producing(1, "t", &[&set])), body![1, "t", 1, 0, 0_i16, rest]);
    }
    let batches = RecordBatchDecoder::decode_all(&mut fetch_bytes(&mut client, &name("t"), 0, 0)).unwrap();
    assert_eq!(batches.iter().map(|batch| batch.records.len()).collect::<Vec<_>>(), [2; 4]);
    assert!(batches.iter().flat_map(|batch| &batch.records).all(|it| (before..=now_ms()).contains(&it.timestamp)));
    let produced = "redpanda_kafka_records_produced_total{redpanda_namespace=\"kafka\",redpanda_topic=\"t\"}";
    assert!(broker.metric(produced) >= Some(6.0));
}

#[test]
fn a_faulty_message_set_fails_only_its_partition_and_stores_nothing() {
    let Some((broker, mut client)) = start() else { return };
    let good = message(None, 0, b"v");
    let faulty = [
        ([&good[..good.len() - 1], b"?"].concat(), 2_i16),
        (good[..20].to_vec(), 87),
        (lz4_of(&lz4_of(&good)), 87),
        (lz4_of(&vec![0; 40 << 20]), 10),
        (message(None, 0, &vec![0; 2 << 20]), 10),
        (message(Some(i64::MAX), 0, b"v"), 32),
    ];
    for (offset, (bad, code)) in (0_i64..).step_by(2).zip(faulty) {
        let bad = body![good, bad];
        let response = ask(&mut client, Produce, 0, producing(-1, "t", &[&bad, &good]));
        assert_eq!(response, body![1, "t", 2, 0, code, -1_i64, 1, 0_i16, offset]);
        let mut silent = broker.connect();
        silent.send_raw(0, 0, &producing(0, "t", &[&bad, &good]));
        assert!(silent.is_closed(), "{code}");
    }
    assert!(read_all(&mut client, &name("t"), 0).is_empty());
    assert_eq!(broker.metric("katomic_api_errors_total{api=\"Produce\",error=\"CorruptMessage\"}"), Some(2.0));
    until("the reason is logged", || broker.log().contains("the checksum of a message does not match"));
}

#[test]
fn offsets_are_listed_by_end_by_time_and_by_epoch() {
    let Some((_broker, mut client)) = start() else { return };
    let now = now_ms();
    let set = [now - 20, now - 10, now].map(|time| message(Some(time), 0, b"v")).concat();
    ask(&mut client, Produce, 2, producing(1, "t", &[&set]));
    for (time, count, offsets) in [
        (LATEST, 1_i32, body![1, 3_i64]),
        (LATEST, i32::MAX, body![2, 3_i64, 0_i64]),
        (LATEST, -1, body![0]),
        (EARLIEST, 9, body![1, 0_i64]),
        (now - 15, 1, body![1, 1_i64]),
        (now + 1, 1, body![1, 3_i64]),
    ] {
        let listed = ask(&mut client, ListOffsets, 0, body![-1, 1, "t", 2, 0, time, count, 7, time, count]);
        assert_eq!(listed, body![1, "t", 2, 0, 0_i16, offsets, 7, 3_i16, 0], "{time} {count}");
    }
    let epoch = fetch_bytes(&mut client, &name("t"), 0, 0).slice(12..).get_i32();
    for (version, rest) in [(0, body![3_i64]), (1, body![epoch, 3_i64])] {
        let end = ask(&mut client, ApiKey::OffsetForLeaderEpoch, version, body![1, "t", 1, 0, epoch]);
        assert_eq!(end, body![1, "t", 1, 0_i16, 0, rest]);
    }
}

#[test]
fn quotas_apply_and_are_reported_where_the_version_has_a_throttle_time() {
    let Some((broker, _)) = start() else { return };
    let limited = |id: &'static str, quota: &str| {
        broker.cli(&["quota", "set", "--client-id", id, quota]).run().ok();
        broker.connect().named(id)
    };
    let request = producing(1, "t", &[&message(None, 0, &[0; 20_000])]);
    for (version, id, rest) in [(0, "a", body![0_i64]), (1, "b", body![1_i64]), (2, "c", body![2_i64, -1_i64])] {
        let mut response = ask(&mut limited(id, "producer_byte_rate=1000"), Produce, version, request.clone());
        assert!(version == 0 || response.split_off(response.len() - 4).get_i32() > 0);
        assert_eq!(response, body![1, "t", 1, 0, 0_i16, rest]);
    }
    let admin = |id| limited(id, "controller_mutation_rate=1");
    assert_eq!(ask(&mut admin("d"), CreateTopics, 0, creating("u", 20)), body![1, "u", 0_i16]);
    assert_eq!(ask(&mut admin("e"), DeleteTopics, 0, body![1, "u", 30_000]), body![1, "u", 0_i16]);
    let mut busy = limited("f", "request_percentage=0.0001");
    assert_eq!(ask(&mut busy, ApiKey::OffsetForLeaderEpoch, 0, body![0]), body![0]);
    let throttled = |quota: &str| broker.metric(&format!("katomic_quota_throttled_total{{quota=\"{quota}\"}}"));
    assert_eq!(["producer_byte_rate", "controller_mutation_rate"].map(throttled), [Some(3.0), Some(2.0)]);
}

#[test]
fn a_follower_forwards_old_requests_and_a_proxy_relays_them() {
    for is_proxy in [false, true] {
        let Some(cluster) = Cluster::start(&[&format!("katomic.proxy={is_proxy}")]) else { return };
        cluster.while_led(|leader| {
            let (topic, mut client) = (fresh("old"), cluster.connect(leader % 3 + 1).unwrap());
            let topic = topic.as_str();
            assert_eq!(ask(&mut client, CreateTopics, 0, creating(topic, 1)), body![1, topic, 0_i16]);
            let produced = ask(&mut client, Produce, 0, producing(1, topic, &[&message(None, 0, b"v")]));
            let listed = ask(&mut client, ListOffsets, 0, body![-1, 1, topic, 1, 0, LATEST, 2]);
            let expected = match is_proxy {
                true => [body![0_i16, 0_i64], body![0_i16, 2, 1_i64, 0_i64]],
                false => [body![6_i16, -1_i64], body![6_i16, 0]],
            };
            assert_eq!([produced, listed], expected.map(|rest| body![1, topic, 1, 0, rest]));
        });
    }
}
