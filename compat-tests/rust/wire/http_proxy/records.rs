//! Producing, and fetching from a partition.

use kafka_protocol::records::Compression;

use super::*;
use crate::client::{NO_PID, batch, batch_of, now_ms, records_of};
use crate::fetching::fetch_bytes;

#[test]
fn both_formats_store_what_kafka_clients_read_and_return_it() {
    let Some((broker, proxy)) = start(&[]) else { return };
    let topic = broker.topic(1);
    let line = format!("POST /topics/{}", topic.as_str());
    proxy.send(&line, JSON, "\u{feff}{\"records\": [{\"key\": \"k\", \"value\": {\"a b\":\r\n 1.50}}]}").ok();
    proxy.send(&line, BINARY, r#"{"records": [{"value": "Ij8\/\nIg=="}]}"#).ok();
    let stored = records_of(fetch_bytes(&mut broker.connect(), &topic, 0, 0));
    assert_eq!(stored, [(0, r#"{"a b":1.50}"#.to_owned()), (1, r#""??""#.to_owned())]);
    proxy.send(&line, BINARY, r#"{"records": [{"value": null}, {"value": ""}]}"#).ok();
    let first = proxy.fetch(&topic, "offset=0&max_bytes=1", JSON);
    assert!(first.head.contains(JSON), "{first:?}");
    let record = json!({ "topic": topic.as_str(), "key": "k", "value": { "a b": 1.5 }, "partition": 0, "offset": 0 });
    assert_eq!(first.ok(), json!([record]));
    assert_eq!(column(&proxy.fetch(&topic, "offset=1", BINARY).ok(), "value"), json!(["Ij8/Ig==", null, ""]));
    assert_eq!(proxy.get("/topics").ok(), json!([topic.as_str()]));
    assert_eq!(proxy.get("/brokers/").ok()["brokers"].as_array().unwrap().len(), 1);
    for direction in ["produced", "fetched"] {
        assert_eq!(broker.metric(&format!("katomic_http_proxy_records_total{{direction=\"{direction}\"}}")), Some(4.0));
    }
}

#[test]
fn keys_are_hashed_as_in_java_and_keyless_records_go_round_robin() {
    let Some((broker, proxy)) = start(&[]) else { return };
    let topic = broker.topic(6);
    let alice_and_bob = r#"{"records": [{"key": "YWxpY2U="}, {"key": "Ym9i"}, {"key": "Ym9i", "partition": 5}]}"#;
    let placed = proxy.send(&format!("POST /topics/{}", topic.as_str()), BINARY, alice_and_bob).ok();
    assert_eq!(column(&placed["offsets"], "partition"), json!([3, 0, 5]));
    assert_eq!(column(&proxy.produce(&topic, values(0..4)), "partition"), json!([0, 1, 2, 3]));
    assert_eq!(column(&proxy.produce(&topic, values(0..3)), "partition"), json!([4, 5, 0]));
    assert_eq!(proxy.produce("created-on-first-use", values(0..1))[0]["offset"], 0);
}

#[test]
fn a_request_is_split_at_the_batch_limit_and_each_refused_record_has_kafkas_error() {
    let Some((broker, proxy)) = start(&["auto.create.topics.enable=false"]) else { return };
    let topic = broker.topic_with(1, &[("max.message.bytes", "1000")]);
    let mut records = [400, 400, 400, 2_000, 400].map(|bytes| json!({ "value": "x".repeat(bytes) })).to_vec();
    records.push(json!({ "partition": 7 }));
    let placed = proxy.produce(&topic, records.into());
    assert_eq!(column(&placed, "offset"), json!([0, 1, 2, -1, 3, -1]));
    assert_eq!(column(&placed, "error_code"), json!([null, null, null, 10, null, 3]));
    assert_eq!(proxy.produce("missing", values(0..1)), json!([{ "partition": -1, "offset": -1, "error_code": 3 }]));
    assert_eq!(broker.metric("katomic_http_proxy_failed_records_total"), Some(3.0));
}

#[test]
fn a_fetch_starts_and_ends_inside_a_compressed_batch() {
    let Some((broker, proxy)) = start(&[]) else { return };
    for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
        let (topic, records) = (broker.topic(1), batch_of(NO_PID, -1, &["0", "1", "2", "3"], codec, now_ms()));
        broker.connect().produce(&topic, records);
        assert_eq!(column(&proxy.fetch(&topic, "offset=1&max_bytes=2", JSON).ok(), "value"), json!([1, 2]));
    }
}

#[test]
fn a_fetch_passes_compacted_offsets_without_a_wait() {
    let Some((broker, proxy)) = start(&["log.cleaner.backoff.ms=50"]) else { return };
    let settings = [("cleanup.policy", "compact"), ("segment.bytes", "1048576"), ("min.cleanable.dirty.ratio", "0")];
    let topic = broker.topic_with(1, &settings);
    proxy.produce(&topic, json!([{ "key": "stays", "value": 0 }, { "key": "goes", "value": 1 }]));
    for key in ["goes", "goes", "a", "b", "c"] {
        proxy.produce(&topic, json!([{ "key": key, "value": "x".repeat(600_000) }]));
    }
    until("offsets 1 and 2 are compacted", || {
        let records = proxy.fetch(&topic, "offset=1&timeout=0&max_bytes=1", JSON).ok();
        records[0]["offset"].as_i64().expect("there is a record") == 3
    });
}

#[test]
fn a_json_fetch_stops_before_a_value_that_is_not_json_and_then_names_its_offset() {
    let Some((broker, proxy)) = start(&[]) else { return };
    let topic = broker.topic(1);
    let records = batch(NO_PID, -1, &["0", r#"1,"offset":9"#, &"[".repeat(500_000), "3"]);
    broker.connect().produce(&topic, records);
    assert_eq!(column(&proxy.fetch(&topic, "offset=0", JSON).ok(), "value"), json!([0]));
    for offset in [1, 2] {
        let reply = proxy.fetch(&topic, &format!("offset={offset}"), JSON);
        assert!(reply.body["error_code"] == 40801 && reply.body["offset"] == offset, "{reply:?}");
    }
    let instance = proxy.consumer(&topic, json!({}));
    assert_eq!(proxy.poll(&instance, ""), json!([0]));
    assert_eq!(proxy.get(&format!("{instance}/records")).body["offset"], 1);
    assert_eq!(column(&proxy.send(&format!("GET {instance}/records"), BINARY, "").ok(), "offset"), json!([1, 2, 3]));
}

#[test]
fn a_fetch_at_the_end_waits_for_a_record_or_its_timeout_and_reads_files_after_a_restart() {
    let Some((mut broker, proxy)) = start(&[]) else { return };
    let topic = broker.topic(1).to_string();
    let waiting = proxy.begin(&format!("GET /topics/{topic}/partitions/0/records?offset=0&timeout=60000"), JSON, "");
    let began = std::time::Instant::now();
    assert_eq!(proxy.fetch(&topic, "offset=0&timeout=700", JSON).ok(), json!([]));
    assert!(began.elapsed() >= Duration::from_millis(700));
    let value = "x".repeat(500_000);
    proxy.produce(&topic, json!([{ "value": value }]));
    assert!(receive(waiting).ok()[0]["value"] == value);
    broker.terminate();
    broker.restart();
    assert!(proxy.fetch(&topic, "offset=0", JSON).ok()[0]["value"] == value);
}
