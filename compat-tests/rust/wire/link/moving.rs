//! Whole moves, what clients may not do to a mirror, and the commands' refusals.

use kafka_protocol::ResponseError as E;
use kafka_protocol::records::Compression;
use serde_json::json;

use super::*;
use crate::changing::{SET, change};
use crate::client::{NO_PID, batch, now_ms};
use crate::compacting::keyed;
use crate::send_order::{SEND, Sender};
use crate::{atomic, members, registry, retention};

#[test]
fn a_service_moves_from_three_katomic_nodes_although_their_leader_is_killed() {
    let Some(mut source) = Cluster::start(&["katomic.default.txn.order=send"]) else { return };
    let topic = source.topic_by(1);
    let transact = |source: &Cluster, value: &str, is_commit| {
        let client = source.connect(source.await_leader()).unwrap();
        Sender::over(client, &crate::transactions::transactional_id(), true).transact(&topic, value, is_commit);
    };
    transact(&source, "a", true);
    let node = Broker::start_with(&[&format!("katomic.link.bootstrap.servers={}", source.kafka_addresses().join(","))]);
    let admin = node.admin().unwrap();
    command(admin, &format!("create --topics {} --groups g", &**topic)).unwrap();
    await_round(admin);
    source.kill(source.await_leader());
    transact(&source, "aborted", false);
    transact(&source, "b", true);
    let commit = members::commit_of(&group("g"), &topic, 5);
    let committed = source.connect(source.await_leader()).unwrap().ask(&commit, 8).unwrap();
    assert_eq!(committed.topics[0].partitions[0].error_code, 0);
    command(admin, "promote").unwrap();
    let verify = format!("verify --source {} --bootstrap {}", source.kafka_addresses().join(","), node.addr());
    assert!(command(admin, &verify).unwrap().contains("Compared 2 records"));
    let mut client = node.connect();
    assert_eq!(
        (read(&mut client, &topic).join(" "), members::committed(&mut client, &group("g"), &topic)),
        ("0:a 4:b".into(), (0, 5))
    );
    assert_eq!(client.produce(&topic, batch(NO_PID, -1, &["c"])).base_offset, 6);
    assert!(command(admin, CREATE).unwrap_err().contains("delete that first"));
    command(admin, "delete").unwrap();
    assert!(command(admin, "status").unwrap_err().contains("has no link"));
    assert_eq!(read(&mut client, &topic).len(), 3);
}

#[test]
fn a_topic_that_is_created_again_on_a_source_with_topic_ids_stops_even_if_its_mirror_is_empty() {
    let Some(source) = Broker::own(&[]) else { return };
    let topic = source.topic_with(1, &[SEND, ("retention.ms", "12345678")]);
    let node = Broker::start_with(&[&format!("katomic.link.bootstrap.servers={}", source.addr())]);
    let admin = node.admin().unwrap();
    command(admin, CREATE).unwrap();
    await_round(admin);
    let on_topic = |at: &Broker, verb: &str| katomic("topic").args([verb, &topic, "-b", at.addr()]).run().ok();
    assert!(node.page(&format!("/v1/overview/topic?name={}", &**topic)).unwrap().1.contains("12345678"));
    command(admin, "pause").unwrap();
    on_topic(&source, "delete");
    on_topic(&source, "create");
    command(admin, "resume").unwrap();
    await_status(admin, "stopped", "it was created again on the source");
    assert!(command(admin, "delete").unwrap_err().contains("--with-topics"));
    assert!(command(admin, "delete --with-topics").unwrap().contains("its 1 topic are"));
    on_topic(&node, "create");
    assert!(command(admin, CREATE).unwrap_err().contains("exists here already"));
}

#[test]
fn clients_cannot_change_a_mirror_or_create_a_topic_of_the_link() {
    let http = port();
    let listener = atomic::LISTENER.replace("{http}", &http);
    let Some(linked) = Linked::start(&[&listener], |source| _ = source.log("in", 0).write(&["a"])) else { return };
    linked.await_round();
    let (mut client, topic, refused) = (linked.node.connect(), name("in"), E::PolicyViolation.code());
    assert_eq!(client.produce(&topic, batch(NO_PID, -1, &["b"])).error_code, refused);
    let mut producer = Sender::new(&linked.node, true).producer;
    assert_eq!(producer.produce(&topic, batch(producer.writer, 0, &["b"]), 12).0, refused);
    let reply = atomic::post(&http, &[], &json!({ "records": [{ "topic": "in", "value": "b" }] }).to_string()).unwrap();
    assert!(reply.error().1 == "POLICY_VIOLATION" && reply.body.to_string().contains("mirror"), "{reply:?}");
    assert_eq!(retention::delete(&mut client, &topic, 0, 1, 2).0, refused);
    assert_eq!(change(&mut client, TOPIC, "in", &[("retention.ms", SET, Some("1"))], 1), refused);
    let more = m::create_partitions_request::CreatePartitionsTopic::default().with_name(topic).with_count(2);
    let more = m::CreatePartitionsRequest::default().with_topics(vec![more.with_assignments(None)]);
    assert_eq!(client.ask(&more, 3).unwrap().results[0].error_code, refused);
    assert_eq!(client.create_topic(new_topic("new", 1)), refused);
    assert_eq!(linked.read("in"), ["0:a"]);
    assert!(linked.run(CREATE).unwrap_err().contains("has a link already"));
    assert!(linked.node.page("/v1/overview/nodes").unwrap().1.contains(r#""state":"copying""#));
}

#[test]
fn create_refuses_a_bad_pattern_a_node_without_a_source_and_a_cluster_below_its_feature_level() {
    let Some(plain) = Broker::own(&[]) else { return };
    let admin = plain.admin().unwrap();
    assert!(command(admin, "create --topics * --groups g").unwrap_err().contains(".* stands for any text"));
    assert!(command(admin, CREATE).unwrap_err().contains("katomic.link.bootstrap.servers"));
    let source = format!("katomic.link.bootstrap.servers={}", plain.addr());
    let old = Broker::start_with(&[&source, "katomic.feature.level.max=1"]);
    assert!(command(old.admin().unwrap(), CREATE).unwrap_err().contains("feature level 2"));
}

#[test]
fn the_registry_serves_copied_schemas_read_only_and_gives_higher_ids_after_the_promotion() {
    let http = port();
    let prepare = |source: &mut Data| {
        // The second record has lost a race for offset 0.
        for (subject, seq, id) in [("a", 0, 1), ("lost", 0, 2), ("b", 2, 7)] {
            let key =
                json!({ "keytype": "SCHEMA", "seq": seq, "node": 0, "subject": subject, "version": 1, "magic": 1 });
            let schema = registry::schema(subject);
            let value = json!({ "subject": subject, "version": 1, "id": id, "schema": schema, "deleted": false });
            let (key, value) = (key.to_string(), value.to_string());
            let record = (Some(&*key), Some(&*value));
            source.log("_schemas", 0).push(&keyed(now_ms(), Compression::None, &[record]));
        }
        source.set("_schemas", "cleanup.policy", "compact");
    };
    let Some(linked) = Linked::start(&[&registry::LISTENER.replace("{http}", &http)], prepare) else { return };
    linked.await_round();
    assert_eq!(registry::decided(&http, "GET /subjects", &[], "").ok(), json!(["a", "b"]));
    assert_eq!(registry::register(&http, "b", "b"), 7, "a schema that is known needs no write");
    let refused = registry::decided(&http, "POST /subjects/c/versions", &[], &registry::body("c"));
    assert_eq!(refused.code(), registry::NOT_PERMITTED);
    let advice = linked.run("promote --force").unwrap();
    assert!(advice.contains("schema registry") && advice.contains("higher id"), "{advice}");
    let client = &mut linked.node.connect();
    assert!(
        registry::write_tombstone(client) != 0 && client.delete_topic("_schemas") != 0,
        "the topic stays protected"
    );
    assert_eq!([registry::register(&http, "a", "a"), registry::register(&http, "c", "c")], [1, 8]);
}

#[test]
fn contexts_are_verified_and_promoted_with_their_ids_and_guids() {
    let [there, here] = [port(), port()];
    let Some(source) = Broker::own(&[&registry::LISTENER.replace("{http}", &there)]) else { return };
    assert_eq!(["a", ":.eu:a", ":.eu:erased"].map(|subject| registry::register(&there, subject, subject)), [1, 1, 2]);
    registry::erase(&there, ":.eu:erased");
    let linked_to = format!("katomic.link.bootstrap.servers={}", source.addr());
    let node = Broker::start_with(&[&linked_to, &registry::LISTENER.replace("{http}", &here)]);
    let verify = format!("verify --source {} --bootstrap {}", source.addr(), node.addr());
    for words in [CREATE, "promote", &verify] {
        command(node.admin().unwrap(), words).unwrap();
    }
    for line in ["GET /contexts", "GET /schemas?subjectPrefix=:*:"] {
        assert_eq!(registry::decided(&here, line, &[], "").ok(), registry::decided(&there, line, &[], "").ok());
    }
    assert_eq!(["b", ":.eu:b", ":.us:b"].map(|subject| registry::register(&here, subject, "b")), [2, 3, 1]);
}
