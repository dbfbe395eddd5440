//! The status page's records: pages, searches, tails, downloads and schemas.

mod decoding;
mod storage;

use bytes::Bytes;
use kafka_protocol::records::Compression;
use serde_json::{Value, json};

use super::encoded;
use crate::client::{CODECS, NO_PID, batch, batch_at, now_ms};
use crate::harness::http::{Reply, send};
use crate::harness::{Broker, found};
use crate::producing;
use crate::requests::{name, new_topic};
use crate::send_order::{SEND, Sender};

const SHOWN: &str = "katomic.page.records=true";

/// Repeats a request below `/v1/overview/` while the node is busy.
fn get(broker: &Broker, path: &str) -> Reply {
    let line = format!("GET /v1/overview/{path}");
    found(&line, || send(broker.admin()?, &line, &["Host: localhost"], "").filter(|reply| reply.status != 503))
}

/// Returns the response after `previous`, or after null the first.
fn page(broker: &Broker, query: &str, previous: &Value) -> Value {
    let reply = get(broker, &format!("records?{query}&cursor={}", previous["cursor"].as_str().unwrap_or_default()));
    assert!(reply.text.len() <= 1 << 20);
    reply.ok()
}

/// Follows a scan to its end. Returns the last response, with the rows of all.
fn rest(broker: &Broker, query: &str, mut last: Value) -> Value {
    let mut rows = Vec::new();
    for _ in 0..1_000 {
        last = page(broker, query, &last);
        rows.append(last["records"].as_array_mut().unwrap());
        if last["cursor"].is_null() {
            assert_eq!((&last["stopped"], &last["progress"]["left"]), (&json!("end"), &json!(0)));
            last["records"] = rows.into();
            return last;
        }
    }
    panic!("the scan does not end: {last}");
}

fn scan(broker: &Broker, query: &str) -> Value {
    rest(broker, query, Value::Null)
}

fn offsets(list: &Value) -> Vec<i64> {
    list["records"].as_array().unwrap().iter().map(|row| row["offset"].as_i64().unwrap()).collect()
}

fn values(list: &Value) -> Vec<&str> {
    list["records"].as_array().unwrap().iter().map(|row| row["value"]["text"].as_str().unwrap_or("null")).collect()
}

fn create(broker: &Broker, topic: &str, partitions: i32) {
    assert_eq!(broker.connect().create_topic(new_topic(topic, partitions)), 0);
}

fn write(broker: &Broker, topic: &str, partition: i32, batch: Bytes) {
    let request = producing::request(&name(topic), vec![(partition, batch)]).with_timeout_ms(60_000);
    assert_eq!(broker.connect().ask(&request, 9).unwrap().responses[0].partition_responses[0].error_code, 0);
}

#[test]
fn pages_merge_topics_by_time_and_take_the_positions_of_the_command_line() {
    let Some(broker) = Broker::own(&[SHOWN]) else { return };
    create(&broker, "a", 3);
    create(&broker, "b", 1);
    let (first_ms, all) = (now_ms() - 60_000, Vec::from_iter((0..150).map(|number| format!("v{number}"))));
    for (lane, (topic, partition)) in [("a", 0), ("a", 2), ("b", 0)].into_iter().enumerate() {
        let timed: Vec<_> = all.iter().map(String::as_str).zip(first_ms..).skip(lane).step_by(3).collect();
        for (timed, codec) in timed.chunks(10).zip(CODECS) {
            write(&broker, topic, partition, batch_at(NO_PID, -1, timed, codec));
        }
    }
    assert_eq!(values(&scan(&broker, "topic=a,b&from=start&limit=13")), all);
    let newest = scan(&broker, "topic=a&topic=b&limit=7");
    assert!(values(&newest).into_iter().rev().eq(&all), "{newest}");
    assert_eq!((&newest["progress"]["covered"], &newest["progress"]["partitions"]), (&json!(150), &json!(4)));
    assert_eq!(values(&scan(&broker, &format!("topic=a,b&from=@{}:{}", first_ms + 40, first_ms + 44))), all[40..44]);
    assert_eq!(values(&scan(&broker, "topic=a,b&q=V14&from=:48")), ["v143", "v142", "v141", "v140", "v14"]);
    for (from, expected) in [("9:11", [9, 10]), ("9:11&order=newest", [10, 9]), ("-2", [48, 49]), (":+2", [1, 0])] {
        assert_eq!(offsets(&scan(&broker, &format!("topic=a&partition=2&from={from}"))), expected, "{from}");
    }
    let cursor =
        format!("topic=b&cursor={}", page(&broker, "topic=a&limit=1", &Value::Null)["cursor"].as_str().unwrap());
    for (query, status) in [
        ("", 400),
        ("topic=a&limit=101", 400),
        ("topic=a&from=soon", 400),
        ("topic=a&from=9:3", 400),
        ("topic=a&q=1&q=2", 400),
        ("topic=a&offset=1", 400),
        ("topic=a&partition=-1", 400),
        ("topic=a&value_format=xml", 400),
        ("topic=a&tail=true&order=oldest", 400),
        (&cursor, 400),
        ("topic=a&cursor=x", 410),
        ("topic=a,c", 404),
        ("topic=a&partition=3", 404),
    ] {
        assert_eq!(get(&broker, &format!("records?{query}")).body["code"], status, "{query}");
    }
}

#[test]
fn no_aborted_or_open_record_and_no_marker_is_shown() {
    let Some(broker) = Broker::own(&[SHOWN]) else { return };
    let (topic, mut sender) = (broker.topic_with(1, &[SEND]), Sender::new(&broker, true));
    sender.transact(&topic, "first", true);
    for _ in 0..6 {
        sender.send(&topic, &["aborted"]);
    }
    write(&broker, &topic, 0, batch(NO_PID, -1, &["plain"]));
    sender.end(false);
    sender.transact(&topic, "last", true);
    assert_eq!(sender.send(&topic, &["open"]), 12);
    let topic = topic.as_str();
    for limit in [1, 100] {
        let list = scan(&broker, &format!("topic={topic}&limit={limit}"));
        assert_eq!((values(&list), &list["progress"]["open"]), (vec!["last", "plain", "first"], &json!(1)));
        assert_eq!(values(&scan(&broker, &format!("topic={topic}&limit={limit}&from=4"))), ["plain", "last"]);
    }
    let exists =
        |offset: &i64| get(&broker, &format!("record?topic={topic}&partition=0&offset={offset}")).status != 404;
    assert_eq!(Vec::from_iter((0..15).chain([i64::MAX]).filter(exists)), [0, 8, 10]);
}

#[test]
fn a_tail_counts_what_it_skips_and_follows_a_recreated_topic() {
    let Some(broker) = Broker::own(&[SHOWN]) else { return };
    create(&broker, "t", 1);
    write(&broker, "t", 0, batch(NO_PID, -1, &["old"]));
    let poll = |previous: &Value| page(&broker, "topic=t&tail=true&from=end&limit=3", previous);
    let first = poll(&Value::Null);
    assert_eq!(first["records"], json!([]));
    write(&broker, "t", 0, batch(NO_PID, -1, &["a", "b", "c", "d", "e"]));
    // A poll that runs out of time skips more, and can be repeated.
    let second = found("a full poll", || Some(poll(&first)).filter(|it| it["stopped"] != "time"));
    assert_eq!((values(&second), &second["skipped"]), (vec!["e", "d", "c"], &json!(2)));
    let idle = poll(&second);
    assert_eq!((&idle["records"], &idle["skipped"], &idle["notes"]), (&json!([]), &json!(0), &json!([])));

    let begun = page(&broker, "topic=t&limit=1", &Value::Null);
    assert_eq!(broker.connect().delete_topic("t"), 0);
    create(&broker, "t", 2);
    write(&broker, "t", 0, batch(NO_PID, -1, &["new"]));
    let note = json!(["The topic t was deleted and created again."]);
    let third = found("a full poll", || Some(poll(&idle)).filter(|it| it["stopped"] != "time"));
    assert_eq!((values(&third), &third["notes"]), (vec!["new"], &note));
    let ended = rest(&broker, "topic=t", begun.clone());
    assert_eq!((values(&ended), &ended["notes"]), (vec![], &note));
    assert_eq!(ended["progress"]["gone"], begun["progress"]["left"]);
}

#[test]
fn reads_of_the_page_count_against_the_fetch_quota() {
    let Some(broker) = Broker::own(&[SHOWN]) else { return };
    create(&broker, "t", 1);
    write(&broker, "t", 0, batch(NO_PID, -1, &[&"x".repeat(100_000)]));
    broker.cli(&["quota", "set", "--client-id", "status-page", "consumer_byte_rate=10"]).run().ok();
    assert_eq!(offsets(&scan(&broker, "topic=t")), [0]);
    for path in ["records?topic=t", "record?topic=t&partition=0&offset=0"] {
        let refused = get(&broker, path);
        assert!(refused.status == 429 && refused.head.contains("retry-after: "), "{refused:?}");
    }
}
