//! Compacted topics: records without a key, and the records that remain after compaction.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages as m;
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::{Compression, Record, RecordBatchEncoder, RecordEncodeOptions, TimestampType};

use super::client::{Broker, patched, until};
use super::deduplicated::stored;
use super::fetching::fetch_bytes;
use super::offsets::list;
use super::producing::produce;

/// A batch of these records: key, value.
pub fn keyed(time: i64, compression: Compression, records: &[(Option<&str>, Option<&str>)]) -> Bytes {
    let one = |(at, (key, value)): (usize, &(Option<&str>, Option<&str>))| Record {
        transactional: false,
        control: false,
        partition_leader_epoch: -1,
        producer_id: -1,
        producer_epoch: -1,
        timestamp_type: TimestampType::Creation,
        offset: at as i64,
        sequence: at as i32 - 1,
        timestamp: time + at as i64,
        key: key.map(|key| Bytes::from(key.to_owned())),
        value: value.map(|value| Bytes::from(value.to_owned())),
        headers: Default::default(),
        delete_horizon: false,
    };
    let records: Vec<Record> = records.iter().enumerate().map(one).collect();
    let mut out = BytesMut::new();
    RecordBatchEncoder::encode(&mut out, &records, &RecordEncodeOptions { version: 2, compression }).unwrap();
    out.freeze()
}

#[test]
fn a_compacted_topic_reports_each_record_without_a_key() {
    let broker = Broker::start();
    for (policy, compression) in [("compact", Compression::None), ("compact,delete", Compression::Zstd)] {
        let (topic, mut client) = (broker.topic_with(1, &[("cleanup.policy", policy)]), broker.connect());
        let (with, without) = ((Some("k"), Some("v")), (None, Some("v")));
        let mixed = keyed(now(), compression, &[with, without, without, with, without, without]);
        let part = produce(&mut client, &topic, vec![(0, mixed)], 9).remove(0);
        assert_eq!((part.error_code, part.base_offset), (87, -1), "{policy}");
        let of_one =
            format!("Compacted topic cannot accept message without key in topic partition {}-0", topic.as_str());
        let told = |at: i32| (at, Some(StrBytes::from_string(of_one.clone())));
        let records = part.record_errors.into_iter().map(|of| (of.batch_index, of.batch_index_error_message));
        assert_eq!(records.collect::<Vec<_>>(), [1, 2, 4, 5].map(told));
        let shown = [1, 2, 4].map(|at| format!("RecordError(batchIndex={at}, message='{of_one}')")).join(", ");
        let message = format!(
            "One or more records have been rejected due to 4 record errors in total, and only showing the first three \
             errors at most: [{shown}]"
        );
        assert_eq!(part.error_message.map(|message| message.to_string()), Some(message));
        let good = keyed(now(), compression, &[with, (Some(""), None)]);
        assert_eq!(produce(&mut client, &topic, vec![(0, good)], 9)[0].error_code, 0, "an empty key is one");
    }
}

fn now() -> i64 {
    super::client::now_ms()
}

/// Some 300,000 bytes that no codec makes small: three make a segment of 1 MiB.
fn long(value: &str) -> String {
    let mut state = 7u64;
    let mut next = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        char::from(b'!' + (state >> 33) as u8 % 90)
    };
    format!("{value} {}", (0..380_000).map(|_| next()).collect::<String>())
}

fn compacted(broker: &Broker, configs: &[(&str, &str)]) -> m::TopicName {
    let first = [("cleanup.policy", "compact"), ("segment.bytes", "1048576"), ("min.cleanable.dirty.ratio", "0")];
    broker.topic_with(1, &[&first[..], configs].concat())
}

/// Connect, Streams and Debezium all write to compacted topics with idempotent producers (ID06 in
/// `compat-tests/cases-log.md`).
#[test]
fn an_idempotent_retry_gets_its_original_offset_after_its_batch_was_compacted_away() {
    let broker = Broker::start_with(&["log.cleaner.backoff.ms=50"]);
    let mut client = broker.connect();
    for policy in ["compact", "compact,delete"] {
        let configs = [("cleanup.policy", policy), ("segment.bytes", "1048576"), ("min.cleanable.dirty.ratio", "0")];
        let topic = broker.topic_with(1, &configs);
        let init = m::InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(1_000);
        let id = client.ask(&init, 4).expect("an answer").producer_id.0;
        let batches: Vec<Bytes> = (0..8i32)
            .map(|sequence| {
                let plain = keyed(now(), Compression::None, &[(Some("key"), Some(&long("value")))]);
                // Producer id, epoch, first sequence.
                patched(&plain, 43, &[&id.to_be_bytes()[..], &[0, 0], &sequence.to_be_bytes()].concat())
            })
            .collect();
        for (batch, offset) in batches.iter().zip(0..) {
            let part = &produce(&mut client, &topic, vec![(0, batch.clone())], 9)[0];
            assert_eq!((part.error_code, part.base_offset), (0, offset), "{policy}");
        }
        until("it is compacted", || stored(&mut client, &topic).len() < 4);
        // The last five are remembered, whether they are still there or not.
        for (batch, offset) in batches.iter().zip(0..).skip(3) {
            let part = &produce(&mut client, &topic, vec![(0, batch.clone())], 9)[0];
            assert_eq!((part.error_code, part.base_offset), (0, offset), "{policy}");
        }
        assert_eq!(list(&mut client, &topic, 0, -1, 5), (0, -1, 8), "{policy}");
    }
}

#[test]
fn compaction_keeps_the_last_record_of_each_key_at_its_offset() {
    let mut broker = Broker::start_with(&["log.cleaner.backoff.ms=50"]);
    let start = now() - 10_000;
    let mut topics = Vec::new();
    for compression in [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd]
    {
        let (topic, mut client) = (compacted(&broker, &[]), broker.connect());
        let records = [("a", "1"), ("b", "1"), ("a", "2"), ("c", "1"), ("b", "2"), ("c", "2"), ("a", "3"), ("c", "3")];
        for (at, (key, value)) in (0..).zip(records) {
            // The short record behind each has a key that comes again, so that batches are left in part.
            let value = long(value);
            let batch = keyed(start + at * 1_000, compression, &[(Some(key), Some(&value)), (Some("last"), Some("x"))]);
            assert_eq!(produce(&mut client, &topic, vec![(0, batch)], 9)[0].error_code, 0);
        }
        topics.push((compression, topic));
    }
    // Two to a segment: the fourth is appended to, so `a` and `c` of the third stay.
    let left = [(8, "2"), (4, "2"), (10, "2"), (11, "x"), (12, "3"), (13, "x"), (14, "3"), (15, "x")];
    let mut left = left.map(|(offset, value)| (offset, value.to_owned())).to_vec();
    left.sort_unstable();
    let check = |broker: &Broker| {
        for (compression, topic) in &topics {
            let mut client = broker.connect();
            until(&format!("{compression:?} is compacted"), || stored(&mut client, topic) == left);
            assert_eq!(list(&mut client, topic, 0, -2, 5), (0, -1, 0), "the log starts where it did");
            assert_eq!(list(&mut client, topic, 0, -1, 5), (0, -1, 16));
            if !broker.is_kafka() {
                // Kafka finds no record for a time before all remaining records.
                assert_eq!(list(&mut client, topic, 0, start, 5), (0, start + 2_000, 4));
                assert_eq!(list(&mut client, topic, 0, start + 2_001, 5), (0, start + 4_000, 8));
            }
            let batch = fetch_bytes(&mut client, topic, 0, 6);
            assert_eq!(i64::from_be_bytes(batch[..8].try_into().unwrap()), 8, "the first behind the hole");
        }
    };
    check(&broker);
    if broker.restart() {
        // What no checkpoint had is done again.
        check(&broker);
    }
}

/// Bytes of the segments that a topic's only partition has on disk.
fn bytes_on_disk(broker: &Broker, topic: &m::TopicName) -> Option<u64> {
    let folder = broker.data_dir()?.join("topics").join(format!("{}-0", topic.as_str()));
    let files = std::fs::read_dir(folder).ok()?.flatten();
    let logs = files.filter(|file| file.path().extension().is_some_and(|end| end == "log"));
    Some(logs.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum())
}

/// Replaced segments are deleted at the next checkpoint, and a checkpoint needs a new log entry. Compaction finishes
/// long after its own entry, so this must work without further writes.
#[test]
fn segments_replaced_by_compaction_are_deleted_without_further_writes() {
    let broker = Broker::start_with(&["log.cleaner.backoff.ms=50", "katomic.checkpoint.interval.ms=1"]);
    if broker.data_dir().is_none() {
        // An external broker's files cannot be inspected.
        return;
    }
    let (topic, mut client) = (compacted(&broker, &[]), broker.connect());
    let batch = keyed(now(), Compression::None, &[(Some("key"), Some(&long("value")))]);
    for _ in 0..60 {
        assert_eq!(produce(&mut client, &topic, vec![(0, batch.clone())], 9)[0].error_code, 0);
    }
    until("only what is left takes room", || bytes_on_disk(&broker, &topic).is_some_and(|bytes| bytes < 2 << 20));
}
