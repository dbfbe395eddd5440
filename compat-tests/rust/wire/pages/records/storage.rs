//! Scans of records that are compacted, deleted meanwhile, or only in the object store.

use kafka_protocol::messages as m;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};

use super::*;
use crate::client::batch_of;
use crate::compacting::keyed;
use crate::harness::until;
use crate::requests::EARLIEST_LOCAL;

#[test]
fn a_scan_passes_the_gaps_of_compaction_in_both_directions() {
    let Some(broker) = Broker::own(&[SHOWN, "log.cleaner.backoff.ms=50"]) else { return };
    let configs = [("cleanup.policy", "compact"), ("segment.bytes", "40000"), ("min.cleanable.dirty.ratio", "0")];
    let (topic, value) = (broker.topic_with(1, &configs), "x".repeat(39_000));
    for (key, value, count) in [("a", "v", 1), ("b", "v", 200), ("b", "v", 200), ("c", &value, 1)] {
        write(&broker, &topic, 0, keyed(now_ms(), Compression::None, &vec![(Some(key), Some(value)); count]));
    }
    let list = |rest: &str| offsets(&scan(&broker, &format!("topic={}&{rest}", topic.as_str())));
    until("the gap is there", || list("from=399:400").is_empty());
    assert_eq!(list("limit=1"), [401, 400, 0]);
    assert_eq!(list("limit=1&from=start"), [0, 400, 401]);
}

#[test]
fn a_scan_narrows_its_window_at_large_batches_and_counts_what_is_deleted_meanwhile() {
    let Some(broker) = Broker::own(&[SHOWN]) else { return };
    create(&broker, "t", 1);
    let large = batch(NO_PID, -1, &[&"x".repeat(900_000)]);
    (0..7).for_each(|_| write(&broker, "t", 0, large.clone()));
    write(&broker, "t", 0, batch(NO_PID, -1, &["small"; 20]));
    assert_eq!(offsets(&scan(&broker, "topic=t&value_format=hex")), Vec::from_iter((0..27).rev()));
    let begun = page(&broker, "topic=t&limit=1", &Value::Null);
    let partitions = vec![DeleteRecordsPartition::default().with_offset(24)];
    let topics = vec![DeleteRecordsTopic::default().with_name(name("t")).with_partitions(partitions)];
    let request = m::DeleteRecordsRequest::default().with_topics(topics).with_timeout_ms(60_000);
    assert_eq!(broker.connect().ask(&request, 2).unwrap().topics[0].partitions[0].error_code, 0);
    let ended = rest(&broker, "topic=t", begun.clone());
    assert_eq!([offsets(&begun), offsets(&ended)].concat(), [26, 25, 24]);
    assert_eq!((&ended["progress"]["covered"], &ended["progress"]["gone"]), (&json!(3), &json!(24)));
}

#[test]
fn tiered_segments_are_counted_and_read_only_on_request() {
    let settings = [SHOWN, "remote.log.storage.system.enable=true", "katomic.checkpoint.interval.ms=200"];
    let Some(mut broker) = Broker::own(&settings) else { return };
    let configs = [("remote.storage.enable", "true"), ("local.retention.bytes", "1"), ("segment.bytes", "40000")];
    let (topic, value, first_ms) = (broker.topic_with(1, &configs), "x".repeat(30_000), now_ms());
    for time in first_ms..first_ms + 4 {
        write(&broker, &topic, 0, batch_of(NO_PID, -1, &[&value], Compression::None, time));
    }
    let first_local = || crate::offsets::list(&mut broker.connect(), &topic, 0, EARLIEST_LOCAL, 10).2;
    until("three segments are evicted", || first_local() == 3 && broker.segment_sizes(&topic).len() == 1);
    // Until then the records are also in memory.
    broker.restart();
    let list = |rest: &str| {
        let list = scan(&broker, &format!("topic={}&{rest}", topic.as_str()));
        (offsets(&list), list["progress"]["tiered"].as_i64().unwrap())
    };
    assert_eq!(list(""), (vec![3], 3));
    let download = |rest: &str| get(&broker, &format!("record?topic={}&partition=0&offset=2&{rest}", topic.as_str()));
    assert!(download("").text.contains("tiered=true") && download("tiered=true").text == value);
    assert_eq!(list("tiered=true"), (vec![3, 2, 1, 0], 0));
    assert_eq!(list(&format!("from=@{}", first_ms + 1)), (vec![3], 2));
    assert_eq!(list(&format!("from=@{}&tiered=true", first_ms + 1)), (vec![1, 2, 3], 0));
}
