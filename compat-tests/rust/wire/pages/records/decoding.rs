//! How keys, values and headers are decoded, searched and downloaded.

use kafka_protocol::records::Record;

use super::*;
use crate::client::{batch_of, encode, keyed_by, record};
use crate::compacting::keyed;

#[test]
fn a_search_sees_whole_values_headers_and_keys_in_the_chosen_format() {
    let Some(broker) = Broker::own(&[SHOWN]) else { return };
    create(&broker, "t", 1);
    let long = format!("{}Needle", "x".repeat((256 << 10) - 3));
    let headers = [("trace".into(), Some("<b>7f</b>".into()))].into_iter().collect();
    write(&broker, "t", 0, keyed_by(NO_PID, -1, "order-1", &long));
    write(&broker, "t", 0, keyed_by(NO_PID, -1, i64::MAX.to_be_bytes(), r#"{"to":"M\u00fcller"}"#));
    write(&broker, "t", 0, encode([Record { headers, ..record(NO_PID, -1, 0, None) }], Compression::None));
    for (query, expected) in [
        ("q=needle", &[0][..]),
        ("q=order", &[0]),
        ("key=order", &[]),
        ("key=order-1", &[0]),
        ("key=order-1&q=trace", &[]),
        ("key=9223372036854775807&key_format=int64", &[1]),
        (&format!("q={}", encoded("MÜLLER")), &[1]),
        ("q=trace", &[2]),
        (&format!("q={}", encoded("<b>")), &[2]),
    ] {
        assert_eq!(offsets(&scan(&broker, &format!("topic=t&{query}"))), expected, "{query}");
    }
    let rows = &scan(&broker, "topic=t&from=start")["records"];
    assert!(rows[0]["value"]["is_cut"] == true && rows[0]["value"]["text"] == long[..16 << 10]);
    assert_eq!((&rows[2]["value"], &rows[2]["headers"][0]["value"]), (&Value::Null, &json!("<b>7f</b>")));
    let download = |rest: &str| get(&broker, &format!("record?topic=t&partition=0&offset={rest}"));
    let whole = download("0");
    assert!(whole.text == long && whole.head.contains(r#"attachment; filename="t-0-0-value.bin""#), "{}", whole.head);
    assert_eq!(download("1&part=key&format=int64").text, "9223372036854775807");
    assert_eq!(["2", "1&format=int64", "1&part=header"].map(|rest| download(rest).status), [404, 422, 400]);
}

#[test]
fn a_node_without_a_registry_listener_decodes_by_the_context_of_the_topic() {
    let Some(broker) = Broker::own(&[SHOWN]) else { return };
    for topic in ["_schemas", "a", "b"] {
        create(&broker, topic, 1);
    }
    for (topic, context, subject) in [("a", ".", "a-value"), ("b", ".eu", ":.eu:b-value")] {
        let schema =
            json!({ "type": "record", "name": "R", "fields": [{ "name": topic, "type": "long" }] }).to_string();
        let key = json!({ "keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1 }).to_string();
        let value = json!({ "subject": subject, "version": 1, "id": 1, "schema": schema }).to_string();
        write(&broker, "_schemas", 0, keyed(now_ms(), Compression::None, &[(Some(&key), Some(&value))]));
        write(&broker, topic, 0, batch(NO_PID, -1, &["\0\0\0\0\x01\x54", "\0\0\0\0\x01\x54\0", "\0\0\0\0\x09\x54"]));

        let (list, decoded) = (scan(&broker, &format!("topic={topic}&from=0")), json!({ topic: 42 }).to_string());
        assert_eq!(values(&list), [&decoded, "00000000015400", "000000000954"]);
        let parts = [0, 1, 2].map(|at| &list["records"][at]["value"]);
        let verdicts = parts.map(|part| (part["schema"].as_str(), part["error"].is_string()));
        assert_eq!(verdicts, [(Some("1"), false), (Some("1"), true), (None, false)]);
        assert_eq!(offsets(&scan(&broker, &format!("topic={topic}&q=42"))), [0]);
        assert_eq!(get(&broker, &format!("record?topic={topic}&partition=0&offset=0&format=auto")).text, decoded);
        let shown = get(&broker, &format!("schema?id=1&topic={topic}")).ok();
        assert_eq!(
            [&shown["schema"], &shown["context"], &shown["versions"][0]["subject"]],
            [&*schema, context, subject]
        );
        assert_eq!(get(&broker, &format!("schema?id={}", shown["guid"].as_str().unwrap())).ok(), shown);
    }
    assert_eq!(["schema?id=9", "schema?id=x", "schema"].map(|path| get(&broker, path).status), [404, 400, 400]);
    assert_eq!(broker.connect().delete_topic("_schemas"), 0, "reading has not protected the topic");
    assert_eq!(values(&scan(&broker, "topic=a&from=0:1")), ["000000000154"]);
}

#[test]
fn an_oversized_record_fails_only_its_row_and_a_large_batch_is_read_in_parts() {
    let Some(broker) = Broker::own(&[SHOWN]) else { return };
    create(&broker, "t", 2);
    let large = "x".repeat(17 << 20);
    write(&broker, "t", 0, batch_of(NO_PID, -1, &["before", &large, "after"], Compression::Zstd, now_ms()));
    let list = scan(&broker, "topic=t&partition=0");
    assert_eq!(values(&list), ["after", "null", "before"]);
    assert!(list["records"][1]["error"].as_str().unwrap().contains("16 MiB"), "{list}");
    write(&broker, "t", 1, batch_of(NO_PID, -1, &[&large[..300_000]; 70], Compression::Zstd, now_ms()));
    let all = |order: &str| offsets(&scan(&broker, &format!("topic=t&partition=1&value_format=hex&order={order}")));
    assert_eq!(all("oldest"), Vec::from_iter(0..70));
    assert_eq!(all("newest"), Vec::from_iter((0..70).rev()));
}
