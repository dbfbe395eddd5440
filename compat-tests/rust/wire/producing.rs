//! Produce: every version, per-partition errors, record validation, acks and idempotence.

use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::Compression;

use super::client::{CODECS, Client, NO_PID, Writer, batch, batch_at, batch_of, now_ms, patched};
use super::fetching::read_all;
use super::harness::{Broker, Node, katomic, until};

pub fn request(topic: &m::TopicName, parts: Vec<(i32, Bytes)>) -> m::ProduceRequest {
    let parts = parts
        .into_iter()
        .map(|(index, records)| PartitionProduceData::default().with_index(index).with_records(Some(records)));
    let topic = TopicProduceData::default().with_name(topic.clone()).with_partition_data(parts.collect());
    m::ProduceRequest::default().with_acks(-1).with_timeout_ms(10_000).with_topic_data(vec![topic])
}

pub fn produce(
    client: &mut Client,
    topic: &m::TopicName,
    parts: Vec<(i32, Bytes)>,
    version: i16,
) -> Vec<PartitionProduceResponse> {
    let response = client.ask(&request(topic, parts), version).expect("an answer");
    response.responses.into_iter().flat_map(|topic| topic.partition_responses).collect()
}

#[test]
fn every_produce_version_stores_the_batch_and_returns_its_offset() {
    let broker = Broker::start();
    let (topic, mut client) = (broker.topic(1), broker.connect());
    let id = broker.topic_id(&topic);
    for version in 3..=13 {
        let mut request = request(&topic, vec![(0, batch(NO_PID, -1, &["a", "b"]))]);
        if version >= 13 {
            request.topic_data[0].topic_id = id;
        }
        let response = client.ask(&request, version).expect("an answer");
        let part = &response.responses[0].partition_responses[0];
        assert_eq!((part.error_code, part.base_offset), (0, 2 * i64::from(version - 3)), "v{version}");
        assert_eq!(part.log_append_time_ms, -1);
        assert_eq!(part.log_start_offset, if version >= 5 { 0 } else { -1 });
    }
    assert_eq!(read_all(&mut client, &topic, 0).len(), 22);
}

#[test]
fn an_invalid_batch_fails_only_its_own_partition_of_a_produce() {
    let broker = Broker::start();
    let (topic, mut client) = (broker.topic(3), broker.connect());
    let good = batch(NO_PID, -1, &["good"]);
    let mut bad_crc = good.to_vec();
    *bad_crc.last_mut().unwrap() ^= 1;
    let huge = "x".repeat(1_100_000);
    let cases: Vec<(&str, Bytes, i16)> = vec![
        ("corrupt CRC", bad_crc.into(), 2),
        ("too large", batch(NO_PID, -1, &[&huge]), 10),
        ("two batches", Bytes::from([&good[..], &good[..]].concat()), 87),
        ("control batch", patched(&good, 21, &0x20i16.to_be_bytes()), 87),
        ("record count", patched(&good, 57, &2i32.to_be_bytes()), 87),
        ("magic 1", patched(&good, 16, &[1]), 87),
        ("far future", batch_of(NO_PID, -1, &["late"], Compression::None, now_ms() + 7_200_000), 32),
        ("empty", Bytes::new(), 87),
    ];
    for (at, (name, bad, code)) in cases.into_iter().enumerate() {
        let parts = vec![(0, good.clone()), (1, bad), (2, good.clone()), (9, good.clone())];
        let parts = produce(&mut client, &topic, parts, 9);
        let by_index = |index| parts.iter().find(|part| part.index == index).expect("every partition is answered");
        assert_eq!(by_index(1).error_code, code, "{name}");
        assert_eq!(by_index(1).base_offset, -1, "{name}");
        if !broker.is_kafka() {
            // Kafka tells the log's start beside the faults that its `LogValidator` finds.
            assert_eq!(by_index(1).log_start_offset, -1, "{name}");
        }
        assert_eq!(by_index(9).error_code, 3);
        for index in [0, 2] {
            assert_eq!((by_index(index).error_code, by_index(index).base_offset), (0, at as i64), "{name}");
        }
    }
    assert!(read_all(&mut client, &topic, 1).is_empty());
}

#[test]
fn producing_to_a_missing_topic_gets_unknown_topic_or_partition_or_unknown_topic_id() {
    let broker = Broker::start();
    let mut client = broker.connect();
    let unknown = m::TopicName(StrBytes::from_static_str("nobody-made-this"));
    let parts = vec![(0, batch(NO_PID, -1, &["a"]))];
    assert_eq!(produce(&mut client, &unknown, parts.clone(), 9)[0].error_code, 3);
    let mut by_id = request(&unknown, parts);
    by_id.topic_data[0].topic_id = uuid::Uuid::from_bytes([9; 16]);
    let response = client.ask(&by_id, 13).expect("an answer");
    assert_eq!(response.responses[0].partition_responses[0].error_code, 100);
}

#[test]
fn an_acks_0_produce_gets_no_response_and_an_error_closes_its_connection() {
    let broker = Broker::start();
    let (topic, mut client) = (broker.topic(1), broker.connect());
    for _ in 0..5 {
        client.send(&request(&topic, vec![(0, batch(NO_PID, -1, &["quiet"]))]).with_acks(0), 9);
    }
    let part = client.produce(&topic, batch(NO_PID, -1, &["loud"]));
    assert_eq!((part.error_code, part.base_offset), (0, 5));
    client.send(&request(&topic, vec![(7, batch(NO_PID, -1, &["nowhere"]))]).with_acks(0), 9);
    assert!(client.is_closed());
}

#[test]
fn a_produce_with_an_unsupported_acks_value_gets_invalid_required_acks() {
    let broker = Broker::start();
    let (topic, mut client) = (broker.topic(1), broker.connect());
    for acks in [2, -2] {
        let request = request(&topic, vec![(0, batch(NO_PID, -1, &["a"]))]).with_acks(acks);
        let response = client.ask(&request, 9).expect("an answer");
        assert_eq!(response.responses[0].partition_responses[0].error_code, 21);
    }
}

#[test]
fn all_codecs_pass_through_byte_for_byte_and_zstd_needs_version_7() {
    let broker = Broker::start();
    let mut client = broker.connect();
    for codec in CODECS {
        let topic = broker.topic(1);
        let sent = batch_of(NO_PID, -1, &["one", "two", "three"], codec, now_ms());
        assert_eq!(client.produce(&topic, sent.clone()).error_code, 0, "{codec:?}");
        let stored = super::fetching::fetch_bytes(&mut client, &topic, 0, 0);
        assert_eq!(stored.slice(16..), sent.slice(16..), "{codec:?}");
        if codec == Compression::Zstd {
            assert_eq!(produce(&mut client, &topic, vec![(0, sent)], 6)[0].error_code, 76);
        }
    }
}

#[test]
fn a_log_append_time_topic_replaces_client_timestamps_with_the_brokers() {
    let broker = Broker::start();
    let topic = broker.topic_with(1, &[("message.timestamp.type", "LogAppendTime")]);
    let mut client = broker.connect();
    let before = now_ms();
    let part = client.produce(&topic, batch_of(NO_PID, -1, &["a"], Compression::None, 1_000));
    assert_eq!(part.error_code, 0);
    assert!((before..=now_ms()).contains(&part.log_append_time_ms), "{}", part.log_append_time_ms);
    let stored = super::fetching::fetch_bytes(&mut client, &topic, 0, 0);
    assert_eq!(i64::from_be_bytes(stored[35..43].try_into().unwrap()), part.log_append_time_ms);
    assert_eq!(stored[22] & 8, 8, "the timestamp type");
    assert_eq!(patched(&stored, 22, &stored[22..23]), stored, "the checksum is of what was written");
    // By the client's time there would be nothing to find.
    let (stamped, later) = (part.log_append_time_ms, part.log_append_time_ms + 1);
    let mut at = |time| super::offsets::list(&mut client, &topic, 0, time, 7);
    assert_eq!([at(2_000), at(later), at(-3)], [(0, stamped, 0), (0, -1, -1), (0, stamped, 0)]);
}

#[test]
fn timestamps_outside_the_topics_limits_are_refused() {
    let broker = Broker::start();
    let limits = [("message.timestamp.before.max.ms", "600000"), ("message.timestamp.after.max.ms", "600000")];
    let (topic, mut client) = (broker.topic_with(1, &limits), broker.connect());
    let mut code = |ahead_ms: i64| {
        let sent = batch_of(NO_PID, -1, &["a"], Compression::None, now_ms() + ahead_ms);
        client.produce(&topic, sent).error_code
    };
    assert_eq!([-1_200_000, -300_000, 300_000, 1_200_000].map(&mut code), [32, 0, 0, 32]);
}

#[test]
fn a_retried_batch_is_stored_once_and_a_gap_is_refused() {
    let broker = Broker::start();
    let (topic, mut client) = (broker.topic(1), broker.connect());
    let writer = client.new_writer().unwrap();
    let mut send = |sequence: i32, values: &[&str]| {
        let part = client.produce(&topic, batch(writer, sequence, values));
        (part.error_code, part.base_offset)
    };
    assert_eq!(send(0, &["a", "b"]), (0, 0));
    assert_eq!(send(2, &["c"]), (0, 2));
    let retry = batch(writer, 3, &["d"]);
    for _ in 0..3 {
        let part = client.produce(&topic, retry.clone());
        assert_eq!((part.error_code, part.base_offset), (0, 3));
    }
    let gap = client.produce(&topic, batch(writer, 9, &["z"]));
    assert_eq!((gap.error_code, gap.base_offset), (45, -1));
    assert_eq!(read_all(&mut client, &topic, 0).len(), 4);
}

/// Another node has refused the batch before. After error 45, librdkafka would raise its epoch, and store again the
/// batches whose responses it has missed.
#[test]
fn a_gap_of_librdkafka_is_retriable_at_first() {
    let Some(broker) = Broker::unless_kafka(&[]) else { return };
    let (topic, mut client) = (broker.topic(1), broker.connect().introduced("librdkafka"));
    let writer = client.new_writer().unwrap();
    let mut send = |sequence: i32| client.produce(&topic, batch(writer, sequence, &["a"])).error_code;
    assert_eq!([0, 2, 1, 2, 4, 3, 4].map(&mut send), [0, 19, 0, 0, 19, 0, 0]);
    assert_eq!([9; 6].map(&mut send), [19, 19, 19, 19, 19, 45], "a true gap is reported in the end");
    assert_eq!(read_all(&mut client, &topic, 0).len(), 5);
}

/// A new producer has three batches in flight, and a node that was not ready refused the first. If the second were
/// stored, Java 3.7 would stall until `delivery.timeout.ms`.
#[test]
fn a_new_producers_later_batches_are_refused_until_its_first_is_stored() {
    let broker = Broker::start();
    let (topic, mut client) = (broker.topic(1), broker.connect());
    let new = Writer { id: 4_711, epoch: 0, transactional: false };
    let mut send = |sequence: i32, values: &[&str]| {
        let part = client.produce(&topic, batch(new, sequence, values));
        (part.error_code, part.base_offset)
    };
    assert_eq!([send(2, &["c"]), send(3, &["d"])], [(19, -1), (19, -1)]);
    assert_eq!([send(0, &["a", "b"]), send(2, &["c"]), send(3, &["d"])], [(0, 0), (0, 2), (0, 3)]);
    // A producer whose state expired continues at its sequence after a retry.
    let mut send = |sequence: i32| {
        let old = Writer { id: 4_712, ..new };
        client.produce(&topic, batch(old, sequence, &["e"])).error_code
    };
    assert_eq!([send(70), send(71), send(70), send(71)], [19, 19, 0, 0]);
}

#[test]
fn a_node_writes_to_more_partitions_than_its_initial_open_file_limit() {
    const PARTITIONS: i32 = 300;
    let with_few_files = ["sh", "-c", r#"ulimit -Sn 200 && exec "$0" "$@""#];
    let broker = Node::of(katomic("serve").wrapper(&with_few_files)).start();
    let (topic, mut client) = (broker.topic(PARTITIONS), broker.connect());
    let parts = (0..PARTITIONS).map(|partition| (partition, batch(NO_PID, -1, &["kept"])));
    let told = produce(&mut client, &topic, parts.collect(), 9);
    assert!(told.iter().all(|part| part.error_code == 0));
    // They are acknowledged from the log, and put into files of their own a little later.
    until("all are in files", || {
        let described = client.ask(&m::DescribeLogDirsRequest::default().with_topics(None), 4).expect("the node runs");
        let topics = described.results.iter().flat_map(|result| &result.topics).filter(|of| of.name == topic);
        let written = topics.flat_map(|of| &of.partitions).filter(|partition| partition.partition_size > 0).count();
        written == PARTITIONS as usize
    });
    assert_eq!(read_all(&mut client, &topic, PARTITIONS - 1), [(0, "kept".to_owned())]);
}

/// Returns the batch with other bytes after its header, and with the length and CRC that go with them.
fn with_body(batch: &Bytes, body: &[u8]) -> Bytes {
    let whole = Bytes::from([&batch[..61], body].concat());
    patched(&whole, 8, &(whole.len() as i32 - 12).to_be_bytes())
}

fn with_count(batch: &Bytes, count: i32) -> Bytes {
    patched(&patched(batch, 23, &(count - 1).to_be_bytes()), 57, &count.to_be_bytes())
}

#[test]
fn malformed_records_under_a_right_crc_are_refused_in_every_codec() {
    let broker = Broker::start();
    let (topic, mut client) = (broker.topic(2), broker.connect());
    for codec in CODECS {
        let good = batch_of(NO_PID, -1, &["one", "two"], codec, now_ms());
        let cases = [
            ("garbage", with_body(&good, &[0xab; 40])),
            ("cut", with_body(&good, &good[61..good.len() - 3])),
            ("a count of 3", with_count(&good, 3)),
            ("a count of 1", with_count(&good, 1)),
        ];
        for (name, bad) in cases {
            let parts = produce(&mut client, &topic, vec![(0, bad), (1, good.clone())], 9);
            let code = |index| parts.iter().find(|part| part.index == index).unwrap().error_code;
            // Kafka has no one code for a body that it cannot decompress.
            assert!(code(0) == 87 || (broker.is_kafka() && code(0) != 0), "{name}, {codec:?}: {}", code(0));
            assert_eq!(code(1), 0, "{name}, {codec:?}");
        }
    }
    assert_eq!([read_all(&mut client, &topic, 0).len(), read_all(&mut client, &topic, 1).len()], [0, 40]);
}

#[test]
fn max_timestamp_is_set_from_the_records() {
    for (validation, wrong) in [("all", [-1, 5, i64::MAX]), ("uncompressed", [-1, 5, 0])] {
        let broker = Broker::start_with(&[&format!("katomic.produce.validation={validation}")]);
        let (topic, mut client, now) = (broker.topic(1), broker.connect(), now_ms() - 60_000);
        for (n, (codec, wrong)) in (0..).zip(CODECS.into_iter().flat_map(|codec| wrong.map(|wrong| (codec, wrong)))) {
            let time = now + 10 * n;
            let right = batch_at(NO_PID, -1, &[("a", time), ("b", time + 5), ("c", time + 2)], codec);
            let sent = patched(&right, 35, &wrong.to_be_bytes());
            assert_eq!(client.produce(&topic, sent).error_code, 0, "{codec:?} {wrong}");
            let stored = super::fetching::fetch_bytes(&mut client, &topic, 0, 3 * n);
            assert_eq!(stored.slice(16..), right.slice(16..), "{codec:?} {wrong}");
            assert_eq!(super::offsets::list(&mut client, &topic, 0, time + 1, 7), (0, time + 5, 3 * n + 1));
        }
    }
}

#[test]
fn one_out_of_range_record_gets_invalid_timestamp_with_its_batch_index() {
    let broker = Broker::start();
    let (topic, now) = (broker.topic(1), now_ms());
    let sent = batch_at(NO_PID, -1, &[("a", now), ("b", now + 7_200_000), ("c", now)], Compression::Gzip);
    let understated = patched(&sent, 35, &now.to_be_bytes());
    let part = broker.connect().produce(&topic, understated);
    let named: Vec<i32> = part.record_errors.iter().map(|error| error.batch_index).collect();
    assert_eq!((part.error_code, named), (32, vec![1]));
}

#[test]
fn relaxed_validation_lets_only_compressed_batches_through_unread() {
    let broker = Broker::start_with(&["katomic.produce.validation=uncompressed"]);
    // A broker that runs already has its own settings.
    let unread = if broker.admin().is_some() { 0 } else { 87 };
    let (plain, other_codec) = (broker.topic(1), broker.topic_with(1, &[("compression.type", "lz4")]));
    let code = |topic, codec| {
        let bad = with_count(&batch_of(NO_PID, -1, &["one", "two"], codec, now_ms()), 1);
        broker.connect().produce(topic, bad).error_code
    };
    assert_eq!([code(&plain, Compression::None), code(&plain, Compression::Gzip)], [87, unread]);
    assert_eq!(code(&other_codec, Compression::Gzip), 87);
}

#[test]
fn a_small_batch_may_decompress_to_many_megabytes() {
    let broker = Broker::start();
    let (topic, mut client, value) = (broker.topic(1), broker.connect(), "x".repeat(8 << 20));
    let sent = batch_of(NO_PID, -1, &[&value, "last"], Compression::Zstd, now_ms());
    assert!(sent.len() < 8 << 10);
    assert_eq!(client.produce(&topic, with_count(&sent, 3)).error_code, 87);
    assert_eq!(client.produce(&topic, sent).error_code, 0);
}
