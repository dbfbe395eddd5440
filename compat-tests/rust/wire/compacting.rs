//! Compacted topics: records without a key, and the records that remain after compaction.

use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::{Compression, Record};

use super::client::{CODECS, NO_PID, encode, keyed_by, noise, now_ms, record};
use super::deduplicated::stored;
use super::fetching::fetch_bytes;
use super::harness::{Broker, until};
use super::offsets::list;

/// A batch of these records: key, value.
pub fn keyed(time: i64, compression: Compression, records: &[(Option<&str>, Option<&str>)]) -> Bytes {
    let records = (0..).zip(records).map(|(at, (key, value))| Record {
        timestamp: time + i64::from(at),
        key: key.map(|key| key.to_owned().into()),
        ..record(NO_PID, -1, at, *value)
    });
    encode(records, compression)
}

#[test]
fn a_compacted_topic_reports_each_record_without_a_key() {
    let broker = Broker::start();
    for (policy, compression) in [("compact", Compression::None), ("compact,delete", Compression::Zstd)] {
        let (topic, mut client) = (broker.topic_with(1, &[("cleanup.policy", policy)]), broker.connect());
        let (with, without) = ((Some("k"), Some("v")), (None, Some("v")));
        let mixed = keyed(now_ms(), compression, &[with, without, without, with, without, without]);
        let part = client.produce(&topic, mixed);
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
        let good = keyed(now_ms(), compression, &[with, (Some(""), None)]);
        assert_eq!(client.produce(&topic, good).error_code, 0, "an empty key is one");
    }
}

/// Some 300,000 bytes that no codec makes small: three make a segment of 1 MiB.
fn long(value: &str) -> String {
    format!("{value} {}", noise(380_000))
}

fn compacted(broker: &Broker, configs: &[(&str, &str)]) -> m::TopicName {
    let first = [("cleanup.policy", "compact"), ("segment.bytes", "1048576"), ("min.cleanable.dirty.ratio", "0")];
    broker.topic_with(1, &[&first[..], configs].concat())
}

/// Connect, Streams and Debezium all write to compacted topics with idempotent producers.
#[test]
fn an_idempotent_retry_gets_its_original_offset_after_its_batch_was_compacted_away() {
    let broker = Broker::start_with(&["log.cleaner.backoff.ms=50"]);
    let mut client = broker.connect();
    for policy in ["compact", "compact,delete"] {
        let configs = [("cleanup.policy", policy), ("segment.bytes", "1048576"), ("min.cleanable.dirty.ratio", "0")];
        let topic = broker.topic_with(1, &configs);
        let writer = client.new_writer().unwrap();
        let batches: Vec<Bytes> = (0..8).map(|sequence| keyed_by(writer, sequence, "key", &long("value"))).collect();
        for (batch, offset) in batches.iter().zip(0..) {
            let part = client.produce(&topic, batch.clone());
            assert_eq!((part.error_code, part.base_offset), (0, offset), "{policy}");
        }
        until("it is compacted", || stored(&mut client, &topic).len() < 4);
        // The last five are remembered, whether they are still there or not.
        for (batch, offset) in batches.iter().zip(0..).skip(3) {
            let part = client.produce(&topic, batch.clone());
            assert_eq!((part.error_code, part.base_offset), (0, offset), "{policy}");
        }
        assert_eq!(list(&mut client, &topic, 0, -1, 5), (0, -1, 8), "{policy}");
    }
}

#[test]
fn compaction_keeps_the_last_record_of_each_key_at_its_offset() {
    let mut broker = Broker::start_with(&["log.cleaner.backoff.ms=50"]);
    let start = now_ms() - 10_000;
    let mut topics = Vec::new();
    for compression in CODECS {
        let (topic, mut client) = (compacted(&broker, &[]), broker.connect());
        let records = [("a", "1"), ("b", "1"), ("a", "2"), ("c", "1"), ("b", "2"), ("c", "2"), ("a", "3"), ("c", "3")];
        for (at, (key, value)) in (0..).zip(records) {
            // The short record behind each has a key that comes again, so that batches are left in part.
            let value = long(value);
            let batch = keyed(start + at * 1_000, compression, &[(Some(key), Some(&value)), (Some("last"), Some("x"))]);
            assert_eq!(client.produce(&topic, batch).error_code, 0);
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

/// Replaced segments are deleted at the next checkpoint, and a checkpoint needs a new log entry. Compaction finishes
/// long after its own entry, so this must work without further writes.
#[test]
fn segments_replaced_by_compaction_are_deleted_without_further_writes() {
    // An external broker's files cannot be inspected.
    let Some(broker) = Broker::own(&["log.cleaner.backoff.ms=50", "katomic.checkpoint.interval.ms=1"]) else { return };
    let (topic, mut client) = (compacted(&broker, &[]), broker.connect());
    let batch = keyed(now_ms(), Compression::None, &[(Some("key"), Some(&long("value")))]);
    for _ in 0..60 {
        assert_eq!(client.produce(&topic, batch.clone()).error_code, 0);
    }
    until("only what is left takes room", || {
        let sizes = broker.segment_sizes(&topic);
        !sizes.is_empty() && sizes.iter().sum::<u64>() < 2 << 20
    });
}

#[test]
fn hourly_segments_with_one_key_each_are_merged_unless_retention_may_delete_them() {
    let settings = ["log.cleaner.backoff.ms=50", "katomic.checkpoint.interval.ms=200"];
    let Some(mut broker) = Broker::own(&settings) else { return };
    let time = |hour: i64| 1_700_000_000_000 + hour * 3_600_000;
    let [apart, merged] = ["compact,delete", "compact"].map(|policy| {
        let always = [("segment.ms", "60000"), ("retention.ms", "-1"), ("min.cleanable.dirty.ratio", "0")];
        let topic = broker.topic_with(1, &[&always[..], &[("cleanup.policy", policy)]].concat());
        let mut client = broker.connect();
        for hour in 0..153 {
            let batch = keyed(time(hour), Compression::None, &[(Some(&hour.to_string()), Some("value"))]);
            assert_eq!(client.produce(&topic, batch).error_code, 0);
        }
        topic
    });
    broker.restart();
    let bytes = |topic: &m::TopicName| broker.segment_sizes(topic).iter().sum::<u64>();
    until("the merge", || {
        broker.segment_sizes(&apart).len() == 153
            && bytes(&merged) == bytes(&apart)
            && broker.segment_sizes(&merged).len() <= 50
    });
    let mut client = broker.connect();
    assert_eq!(stored(&mut client, &merged), Vec::from_iter((0..153).map(|offset| (offset, "value".to_owned()))));
    assert_eq!(list(&mut client, &merged, 0, time(70) - 1, 5), (0, time(70), 70));
}
