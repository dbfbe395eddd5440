//! The topic `_schemas`: its creation and compaction, and an external registry that writes it.

use std::path::Path;

use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;

use super::*;
use crate::members;

/// Creates the topic so that its tombstones go as soon as possible.
pub const COMPACTS_AT_ONCE: &str = "topic create _schemas --if-not-exists -p 1 -c cleanup.policy=compact \
                                    -c segment.bytes=1024 -c min.cleanable.dirty.ratio=0 -c delete.retention.ms=0";

pub fn erase(http: &str, subject: &str) {
    for query in ["", "?permanent=true"] {
        // A repeated request may find its work done.
        assert!([200, 404].contains(&decided(http, &format!("DELETE /subjects/{subject}{query}"), &[], "").status));
    }
}

/// Writes to the registry until a node's segment files have no record of a subject, not even a tombstone.
pub fn await_compaction(http: &str, data_dir: &Path, subject: &str) {
    let mut levels = ["FULL", "NONE"].into_iter().cycle();
    until("the subject is compacted away", || {
        decided(http, "PUT /config", &[], &json!({ "compatibility": levels.next() }).to_string()).ok();
        let files = std::fs::read_dir(data_dir.join("topics/_schemas-0")).into_iter().flatten().flatten();
        let contents: Result<Vec<_>, _> = files.map(|file| std::fs::read(file.path())).collect();
        let text = String::from_utf8_lossy(&contents.unwrap_or_default().concat()).into_owned();
        text.contains("nextId") && !text.contains(subject)
    });
}

#[test]
fn the_registry_can_write_a_topic_that_metadata_has_created() {
    let Some(node) = Registry::start(&["auto.create.topics.enable=true", "num.partitions=3"]) else { return };
    let named = [topic(), TopicName("other".into())].map(|name| MetadataRequestTopic::default().with_name(Some(name)));
    let request = MetadataRequest::default().with_topics(Some(named.into())).with_allow_auto_topic_creation(true);
    let created = node.broker.connect().ask(&request, 12).unwrap().topics;
    assert_eq!([0, 1].map(|at| created[at].partitions.len()), [1, 3]);
    assert_eq!(register(&node.http, "s", 1), 1);
}

#[test]
fn the_id_of_a_hard_deleted_schema_is_not_given_again_after_compaction_and_a_restart() {
    let settings = [UNPROTECTED, "log.cleaner.backoff.ms=50", "katomic.checkpoint.interval.ms=1000"];
    let Some(mut node) = Registry::start(&settings) else { return };
    katomic(COMPACTS_AT_ONCE).bootstrap(node.broker.addr()).until_ok();
    assert_eq!(["kept", "gone"].map(|name| register(&node.http, name, name)), [1, 2]);
    // Compaction takes this for another key.
    let value = json!({ "id": 2, "schema": schema("gone") }).to_string();
    node.produce(r#"{"subject":"gone","version":1,"magic":0,"keytype":"SCHEMA"}"#, Some(&value));
    erase(&node.http, "gone");
    await_compaction(&node.http, &node.broker.data_dir().unwrap(), "gone");
    node.broker.restart();
    assert_eq!(node.send("GET /subjects?deleted=true", "").ok(), json!(["kept"]));
    assert_eq!(register(&node.http, "new", "new"), 3);
}

#[test]
fn an_external_registry_stays_the_only_writer_until_it_leaves_its_group() {
    let Some(node) = Registry::start(&[]) else { return };
    assert_eq!(node.send("GET /subjects", "").ok(), json!([]));
    katomic("topic create _schemas -p 1 -c cleanup.policy=compact").bootstrap(node.broker.addr()).until_ok();
    let (mut external, group) = (node.broker.connect(), members::group());
    let member = members::first_member(&mut external, &group, "sr", &r#"{"master_eligibility":true}"#.into(), None);
    members::sync(&mut external, &group, "sr", &member);
    node.produce(r#"{"keytype":"NOOP","magic":0}"#, None);
    node.produce_version(("s", 1), 41, json!({ "schema": schema(1) }));

    assert_eq!(register(&node.http, "s", 1), 41);
    let level = r#"{"compatibility":"FULL"}"#;
    for (line, body) in [("POST /subjects/s/versions", &*body(2)), ("PUT /config", level), ("DELETE /subjects/s", "")] {
        let reply = node.send(line, body);
        assert!(reply.code() == NOT_PERMITTED && reply.text.contains(group.as_str()), "{reply:?}");
    }
    node.produce_version(("s", 2), 42, json!({ "schema": schema(2) }));
    assert_eq!(node.send("GET /subjects/s/versions/latest", "").ok()["id"], 42);
    assert_eq!(records(&mut external, 0).len(), 3, "the external registry reads only its own records");

    members::leave(&mut external, &group, &member);
    until("the built-in registry takes over", || node.send("POST /subjects/s/versions", &body(3)).status == 200);
    assert_eq!(register(&node.http, "s", 3), 43);
}

#[test]
fn the_registry_reads_only_committed_records_of_a_send_order_topic() {
    let Some(node) = Registry::start(&[UNPROTECTED, "katomic.default.txn.order=send"]) else { return };
    assert_eq!(register(&node.http, "first", "first"), 1);
    let mut sender = crate::send_order::Sender::new(&node.broker, true);
    for (subject, id, is_commit) in [("aborted", 7, false), ("committed", 8, true)] {
        let key = json!({ "keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1 }).to_string();
        let value = json!({ "subject": subject, "version": 1, "id": id, "schema": schema(subject) }).to_string();
        let batch = crate::client::keyed_by(sender.producer.writer, 0, key, &value);
        assert!(sender.send_batch(&topic(), &batch) > 0);
        assert_eq!(node.send("GET /subjects", "").ok(), json!(["first"]));
        sender.end(is_commit);
    }
    assert_eq!(register(&node.http, "last", "last"), 9);
    assert_eq!(node.send("GET /subjects", "").ok(), json!(["committed", "first", "last"]));
}

#[test]
fn a_write_that_the_old_registry_has_ignored_does_not_win() {
    let Some(node) = Registry::start(&[]) else { return };
    katomic("topic create _schemas -p 1 -c cleanup.policy=compact").bootstrap(node.broker.addr()).until_ok();
    // Redpanda's nodes have raced, and a copy without gaps has lowered the offsets.
    let races = [("a", 40, 1, "won"), ("a", 40, 1, "lost"), ("b", 42, 2, "won"), ("late", 40, 1, "lost")];
    for (writer, (subject, seq, id, mark)) in races.into_iter().enumerate() {
        let key = json!({ "keytype": "SCHEMA", "subject": subject, "version": 1, "seq": seq, "node": writer });
        node.produce(&key.to_string(), Some(&json!({ "id": id, "schema": schema(mark) }).to_string()));
    }
    for (subject, mark, is_deleted) in
        [("c", "won", false), ("c", "lost", false), ("d", "lost", false), ("c", "won", true)]
    {
        node.produce_version((subject, 1), 3, json!({ "schema": schema(mark), "deleted": is_deleted }));
        node.send("GET /subjects", "").ok();
        (1..=3)
            .for_each(|id| assert_eq!(node.send(&format!("GET /schemas/ids/{id}"), "").ok()["schema"], schema("won")));
    }
    assert_eq!(node.send("GET /subjects", "").ok(), json!(["a", "b", "d"]));
    assert_eq!(register(&node.http, "d", "lost"), 4, "no producer gets the id of another schema");
    assert_eq!(node.send("DELETE /subjects/c?permanent=true", "").code(), NOT_PERMITTED);
    ["d", "c"].into_iter().for_each(|subject| erase(&node.http, subject));
    assert_eq!(node.send("GET /schemas/ids/3", "").code(), SCHEMA_NOT_FOUND);
}
