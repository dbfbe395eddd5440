//! Katomic's own readers of send-order topics: the command line, the HTTP proxy, and the lag of groups.

use serde_json::{Value, json};

use super::*;
use crate::client::fresh;
use crate::http_proxy::column;
use crate::members::commit_of;

/// Writes the committed values 1 and 2 at offsets 2 and 6, among aborted records. The 9 at offset 10 stays open.
fn filled(broker: &Broker) -> (m::TopicName, Sender) {
    let (topic, mut sender) = (topic(broker), Sender::new(broker, false));
    for (value, is_commit) in [("0", false), ("1", true), ("0", false), ("2", true), ("0", false)] {
        sender.transact(&topic, value, is_commit);
    }
    assert_eq!(sender.send(&topic, &["9"]), 10);
    (topic, sender)
}

#[test]
fn both_consume_commands_show_only_committed_records_and_end_at_the_last_stable_offset() {
    let broker = Broker::start();
    let (topic, mut sender) = filled(&broker);
    let consumed = || {
        let own = broker.cli(&["topic", "consume", &topic, "--format", "%o=%v,"]).run().ok();
        let words = format!("rpk topic consume {} -o :end -f %o=%v, --brokers {}", topic.as_str(), broker.addr());
        assert_eq!(katomic(&words).bootstrap(broker.addr()).run().ok(), own);
        own
    };
    assert_eq!(consumed(), "2=1,6=2,");
    let words = format!("rpk topic describe {} --stable --format json --brokers {}", topic.as_str(), broker.addr());
    let partition = serde_json::from_str::<Value>(&katomic(&words).run().ok()).unwrap()[0]["partitions"][0].take();
    assert_eq!(json!([partition["last_stable_offset"], partition["high_watermark"]]), json!([10, 11]));
    sender.end(true);
    await_ends(&mut broker.connect(), &topic, (12, 12));
    assert_eq!(consumed(), "2=1,6=2,10=9,");
}

#[test]
fn the_http_proxy_returns_only_committed_records() {
    let Some((broker, proxy)) = crate::http_proxy::start(&[]) else { return };
    let (topic, mut sender) = filled(&broker);
    let from = |offset: i64| {
        let query = format!("offset={offset}&timeout=200&max_bytes=100000");
        column(&proxy.fetch(&topic, &query, "application/vnd.kafka.json.v2+json").ok(), "value")
    };
    assert_eq!([0, 3, 7].map(from), [json!([1, 2]), json!([2]), json!([])]);
    let instance = proxy.consumer(&topic, json!({ "auto.offset.reset": "earliest" }));
    assert_eq!(proxy.poll(&instance, ""), json!([1, 2]));
    sender.end(false);
    sender.transact(&topic, "3", true);
    assert_eq!(proxy.poll(&instance, ""), json!([3]));
}

#[test]
fn a_group_that_has_read_every_committed_record_has_no_lag_and_loses_nothing_to_retention() {
    let Some(broker) = Broker::own(&["log.retention.check.interval.ms=50"]) else { return };
    let (topic, client, group) = (topic(&broker), &mut broker.connect(), m::GroupId(fresh("group")));
    let mut sender = Sender::new(&broker, true);
    sender.transact(&topic, "read", true);
    sender.transact(&topic, "aborted", false);
    assert_eq!(client.ask(&commit_of(&group, &topic, 1), 8).unwrap().topics[0].partitions[0].error_code, 0);
    let figures = || {
        let window = broker.json(&format!("/v1/groups/retention?group={}", group.as_str()))["windows"][0].take();
        let described = broker.cli(&["group", "describe", &group, "--json"]).run().ok();
        let lag = serde_json::from_str::<Value>(&described).unwrap()[0]["lag"].take();
        json!([lag, window["lag_records"], window["lost_records"]])
    };
    assert_eq!(figures(), json!([0, 0, 0]));
    assert_eq!(change(client, TOPIC, &topic, &[("retention.ms", SET, Some("1"))], 1), 0);
    until("retention deletes everything", || crate::retention::earliest(client, &topic) == 4);
    assert_eq!(figures(), json!([0, 0, 0]));
    assert_eq!(change(client, TOPIC, &topic, &[("retention.ms", SET, Some("-1"))], 1), 0);
    sender.transact(&topic, "unread", true);
    assert!(figures()[0].as_i64() > Some(0));
}
