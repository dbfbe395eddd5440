//! What one node stores for a request, and what it refuses.

use serde_json::json;

use super::*;

#[test]
fn an_atomic_write_stores_records_and_offsets_in_one_entry_and_lists_them_in_request_order() {
    let Some(node) = Endpoint::start(&[]) else { return };
    let (a, b) = (node.topic(2, &[]), node.topic(1, &[]));
    let record = |topic: &str, partition: i32| json!({ "topic": topic, "partition": partition, "value": "v" });
    let offset = json!({ "group": "g/ü", "topic": b, "partition": 0, "offset": 42, "metadata": "m" });
    let body = json!({ "records": [record(&a, 1), record(&b, 0), record(&a, 1), record(&a, 0)], "offsets": [offset] });
    let (first, second) = (node.post(&body).ok(), node.post(&body).ok());
    let placed =
        |topic: &str, partition: i32, offset: i64| json!({ "topic": topic, "partition": partition, "offset": offset });
    assert_eq!(second["records"], json!([placed(&a, 1, 2), placed(&b, 0, 1), placed(&a, 1, 3), placed(&a, 0, 1)]));
    assert_eq!([node.records(&a, 0).len(), node.records(&a, 1).len(), node.records(&b, 0).len()], [2, 4, 2]);
    assert_eq!(node.offsets("g%2F%C3%BC"), json!([{ "topic": b, "partition": 0, "offset": 42, "metadata": "m" }]));
    // The leader may write an entry of its own between two requests.
    let indexes: Vec<u64> = (0..5).map(|_| node.post(&body).ok()["log_index"].as_u64().unwrap()).collect();
    assert!(indexes.windows(2).any(|pair| pair[1] == pair[0] + 1), "{first} {indexes:?}");
}

#[test]
fn an_atomic_write_stores_keys_values_and_headers_unchanged() {
    let Some(node) = Endpoint::start(&[]) else { return };
    let topic = node.topic(1, &[]);
    let body = r#"{"records": [
        {"topic": "T", "key_base64": "AP8=", "value_json": {"a": 1.50, "b": 123456789012345678901234567890}},
        {"topic": "T", "key": "tombstone", "value": null, "timestamp": 1000},
        {"topic": "T", "key_json": null, "value": "",
         "headers": [{"name": "twice", "value": "first"}, {"name": "twice", "value": "second\n"}, {"name": "none"}]}]}"#;
    post(&node.http, &[], &format!("\u{feff}{}", body.replace("\"T\"", &format!("{topic:?}")))).unwrap().ok();
    let records = node.records(&topic, 0);
    let stored: Vec<_> = records.iter().map(|record| [record.key.as_deref(), record.value.as_deref()]).collect();
    let json = br#"{"a": 1.50, "b": 123456789012345678901234567890}"#;
    let expected: [[Option<&[u8]>; 2]; 3] =
        [[Some(&[0, 255]), Some(json)], [Some(b"tombstone"), None], [Some(b"null"), Some(b"")]];
    assert_eq!((stored, records[1].timestamp), (expected.to_vec(), 1_000));
    // The decoder keeps one header of each name.
    let bytes = fetch_bytes(&mut node.broker.connect(), &TopicName(topic.into()), 0, 0);
    assert!(bytes.ends_with(b"\x06\x0atwice\x0afirst\x0atwice\x0esecond\n\x08none\x01"), "{bytes:?}");
}

#[test]
fn an_atomic_write_partitions_keys_like_java_and_keeps_keyless_records_together() {
    let Some(node) = Endpoint::start(&[]) else { return };
    let topic = node.topic(10, &[]);
    let keyless = json!({ "topic": topic, "value": "v" });
    let placed = node.post(&json!({ "records": [{ "topic": topic, "key": "foobar" }, keyless, keyless] })).ok();
    // Kafka's murmur2 of "foobar" is -790332482.
    assert_eq!(placed["records"][0]["partition"], (-790_332_482_i32 & i32::MAX) % 10);
    assert_eq!(placed["records"][1]["partition"], placed["records"][2]["partition"]);
}

#[test]
fn one_invalid_record_or_offset_fails_the_whole_atomic_write() {
    let Some(node) = Endpoint::start(&[]) else { return };
    let good = node.topic(1, &[]);
    let strict = node.topic(1, &[("cleanup.policy", "compact"), ("max.message.bytes", "1000")]);
    let offset = |topic: &str| json!({ "group": "g", "topic": topic, "partition": 0, "offset": 1 });
    let unknown = (404, "UNKNOWN_TOPIC_OR_PARTITION");
    let invalid = (400, "INVALID_REQUEST");
    for (list, item, error, named) in [
        ("records", json!({ "topic": "missing" }), unknown, "records[1]"),
        ("records", json!({ "topic": good, "partition": 1 }), unknown, "records[1]"),
        ("records", json!({ "topic": strict, "value": "no key" }), (422, "INVALID_RECORD"), "records[1]"),
        ("records", json!({ "topic": strict, "key": "k".repeat(1_000) }), (413, "MESSAGE_TOO_LARGE"), "records[1]"),
        ("records", json!({ "topic": good, "value": "a", "value_json": 1 }), invalid, "records[1]"),
        ("records", json!({ "topic": good, "value_base64": "!" }), invalid, "value_base64"),
        ("records", json!({ "topic": good, "value": 5 }), invalid, "records[1].value"),
        ("offsets", offset("missing"), unknown, "offsets[1]"),
        ("offsets", offset(&good), invalid, "offsets[1]"),
        ("conditions", json!({ "topic": "missing", "partition": 0, "end_offset": 0 }), unknown, "conditions[0]"),
        ("condition", json!({ "topic": good, "partition": 0, "end_offset": 7 }), invalid, "`condition`"),
    ] {
        let mut body = json!({ "records": [{ "topic": good, "value": "v" }], "offsets": [offset(&good)] });
        let before = body[list].as_array().cloned().unwrap_or_default();
        body[list] = before.into_iter().chain([item]).collect();
        let reply = node.post(&body);
        assert_eq!(reply.error(), error, "{body}: {reply:?}");
        assert!(reply.body["message"].as_str().unwrap().contains(named), "{body}: {reply:?}");
    }
    for body in ["", "{}", "[]", r#"{"records": []}"#, r#"{"records": [], "records": []}"#] {
        assert_eq!(post(&node.http, &[], body).unwrap().error(), invalid, "{body}");
    }
    assert_eq!((node.records(&good, 0).len(), node.offsets("g")), (0, json!([])));
}

#[test]
fn a_failed_atomic_write_condition_returns_the_actual_values_and_keeps_the_idempotency_key_free() {
    let Some(node) = Endpoint::start(&[]) else { return };
    let topic = node.topic(1, &[]);
    let body = |end: i64, expected: i64| {
        json!({
            "records": [{ "topic": topic }],
            "offsets": [{ "group": "g", "topic": topic, "partition": 0, "offset": 5, "expected": expected }],
            "conditions": [{ "topic": topic, "partition": 0, "end_offset": end }],
        })
    };
    let failed = node.post_keyed("k", &body(3, 4));
    assert_eq!(failed.error(), (409, "CONDITION_FAILED"));
    assert_eq!([&failed.body["conditions"][0]["actual"], &failed.body["offsets"][0]["actual"]], [0, -1]);
    let written = node.post_keyed("k", &body(0, -1)).ok();
    // Its own first try has moved the end.
    let again = node.post_keyed("\"k\"", &body(0, -1));
    assert!(again.is_replayed() && again.ok() == written);
    assert_eq!(node.post_keyed("k", &body(1, 5)).error(), (422, "IDEMPOTENCY_KEY_REUSED"));
    assert_eq!(node.post_keyed("two words", &body(1, 5)).error(), (400, "INVALID_REQUEST"));
    assert_eq!(node.records(&topic, 0).len(), 1);
}

#[test]
fn an_atomic_write_drops_duplicate_records_and_its_retry_gets_the_same_response() {
    let Some(node) = Endpoint::start(&[]) else { return };
    let topic = node.topic(1, &[("katomic.dedupe.header", "id")]);
    let record = |id: &str| json!({ "topic": topic, "headers": [{ "name": "id", "value": id }] });
    node.post(&json!({ "records": [record("a")] })).ok();
    let body = json!({ "records": [record("b"), record("a"), record("c")] });
    let written = node.post_keyed("k", &body).ok();
    let offsets: Vec<&Value> = (0..3).map(|at| &written["records"][at]["offset"]).collect();
    assert!(offsets == [1, -1, 3] && written["records"][1]["duplicate"] == true, "{written}");
    assert_eq!(node.records(&topic, 0).iter().map(|record| record.offset).collect::<Vec<_>>(), [0, 1, 3]);
    assert_eq!(node.post_keyed("k", &body).ok(), written);
}

#[test]
fn an_atomic_write_is_durable_even_if_the_fused_prefix_matches_the_http_client_id() {
    let Some(mut node) = Endpoint::start(&["outbox.fused.enabled=true", "outbox.fused.prefix=http"]) else { return };
    let topic = node.topic(1, &[]);
    node.post(&json!({ "records": [{ "topic": topic }] })).ok();
    node.broker.restart();
    assert_eq!(node.records(&topic, 0).len(), 1);
}

#[test]
fn atomic_writes_are_unavailable_below_feature_level_2() {
    let Some(node) = Endpoint::start(&["katomic.feature.level.max=1"]) else { return };
    let topic = node.topic(1, &[]);
    send(&node.http, "GET /status/ready", &[], "").unwrap().ok();
    let reply = node.post_keyed("k", &json!({ "records": [{ "topic": topic }] }));
    assert!(reply.error() == (503, "UNAVAILABLE") && reply.head.contains("retry-after"), "{reply:?}");
    assert!(reply.body["message"].as_str().unwrap().contains("feature level 2"), "{reply:?}");
    assert!(node.records(&topic, 0).is_empty());
}
