//! Clients cannot change the built-in registry's topic, and its ids outlive it.

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages as m;
use kafka_protocol::protocol::StrBytes;

use super::*;
use crate::members;

const CREATE: &str = "topic create _schemas -p 1 -c cleanup.policy=compact";
const KEY: &str = r#"{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}"#;

fn tombstone() -> bytes::Bytes {
    crate::compacting::keyed(now_ms(), Compression::None, &[(Some(KEY), None)])
}

/// Deletes the first version of the subject `s` by Produce. Returns the error code.
pub fn write_tombstone(client: &mut Client) -> i16 {
    client.produce(&topic(), tombstone()).error_code
}

pub fn join_as_registry(client: &mut Client) {
    let group = members::group();
    let member = members::first_member(client, &group, "sr", &"{}".into(), None);
    members::sync(client, &group, "sr", &member);
}

/// Replaces all settings of a resource by one. Returns the error code.
fn replace_settings(client: &mut Client, (kind, name): (i8, &'static str), setting: &'static str) -> i16 {
    let (key, value) = setting.split_once('=').unwrap();
    let config =
        m::alter_configs_request::AlterableConfig::default().with_name(key.into()).with_value(Some(value.into()));
    let resource = m::alter_configs_request::AlterConfigsResource::default().with_resource_type(kind);
    let resource = resource.with_resource_name(StrBytes::from(name)).with_configs(vec![config]);
    client.ask(&m::AlterConfigsRequest::default().with_resources(vec![resource]), 2).unwrap().responses[0].error_code
}

pub fn set_for_cluster(client: &mut Client, setting: &'static str) {
    assert_eq!(replace_settings(client, (4, ""), setting), 0);
}

fn delete_records(client: &mut Client) -> i16 {
    crate::retention::delete(client, &topic(), 0, -1, 2).0
}

fn assert_protected(cluster: &Cluster) {
    cluster.while_led(|leader| {
        let client = &mut cluster.connect(leader).unwrap();
        assert_eq!(write_tombstone(client), E::PolicyViolation.code());
        assert_eq!(client.delete_topic("_schemas"), E::TopicDeletionDisabled.code());
    });
}

#[track_caller]
fn assert_refused(bootstrap: &str, words: &str) {
    let text = katomic(words).bootstrap(bootstrap).env("RPK_BROKERS", bootstrap).run().text();
    assert!(text.contains("holds the schema registry"), "{words}: {text}");
}

#[test]
fn topic_commands_and_cluster_defaults_cannot_delete_or_reshape_the_registry() {
    let Some(node) = Registry::start(&[]) else { return };
    let (at, client) = (node.broker.addr(), &mut node.broker.connect());
    set_for_cluster(client, "log.cleanup.policy=compact");
    katomic("topic create _schemas -p 1").bootstrap(at).until_ok();
    assert_eq!(register(&node.http, "s", 1), 1);
    for words in [
        "rpk topic delete -r .*",
        "topic delete _schemas",
        "topic add-partitions _schemas --total 3",
        "topic configs _schemas --set cleanup.policy=delete",
        "topic configs _schemas --append cleanup.policy=delete",
        "topic configs _schemas --reset cleanup.policy",
        "topic configs _schemas --set katomic.dedupe.header=id",
    ] {
        assert_refused(at, words);
    }
    assert_eq!(replace_settings(client, (2, "_schemas"), "max.message.bytes=2000000"), E::PolicyViolation.code());
    katomic("topic configs _schemas --set max.message.bytes=2000000").bootstrap(at).until_ok();
    set_for_cluster(client, "log.cleanup.policy=delete");
    assert_eq!(delete_records(client), E::PolicyViolation.code());
    assert_eq!([1, 2].map(|mark| register(&node.http, "s", mark)), [1, 2]);
}

#[test]
fn no_producer_transaction_proxy_or_atomic_write_reaches_the_registrys_topic() {
    let proxy = port();
    let Some(node) = Registry::start(&[&format!("katomic.http.proxy.addr={proxy}")]) else { return };
    let (client, refused) = (&mut node.broker.connect(), E::PolicyViolation.code());
    register(&node.http, "s", 1);
    assert_eq!(write_tombstone(client), refused);
    let mut producer = crate::send_order::Sender::new(&node.broker, true).producer;
    let batch = crate::client::batch(producer.writer, 0, &["v"]);
    assert_eq!(producer.produce(&topic(), batch, 12).0, refused);

    let atomic = json!({ "records": [{ "topic": "_schemas", "key": KEY }] }).to_string();
    let reply = decided(&proxy, "POST /v1/atomic", &["Content-Type: application/json", "Idempotency-Key: k"], &atomic);
    assert!(reply.status == 409 && reply.text.contains("only the schema registry"), "{reply:?}");
    let plain = format!(r#"{{"records":[{{"key":{KEY},"value":null}}]}}"#);
    let reply = decided(&proxy, "POST /topics/_schemas", &["Content-Type: application/vnd.kafka.json.v2+json"], &plain);
    assert_eq!(reply.ok()["offsets"][0]["error_code"], refused);
    assert_eq!(records(client, 0).len(), 1);

    // An external registry takes over in this order.
    node.produce(r#"{"keytype":"NOOP","magic":0}"#, None);
    join_as_registry(client);
    assert_eq!([write_tombstone(client), client.delete_topic("_schemas")], [0, E::TopicDeletionDisabled.code()]);
}

#[test]
fn ids_outlive_the_topic_and_the_leader_and_a_leader_without_a_listener_protects_it() {
    let Some(mut cluster) = Cluster::start(&[LISTENER]) else { return };
    let leader = cluster.await_leader();
    assert_eq!(register(&cluster.nodes[leader % 3].http, "s", 1), 1);
    katomic("topic delete _schemas --erase-registry").bootstrap(&cluster.node(1).kafka).until_ok();
    cluster.kill(leader);
    assert_eq!([0, 1].map(|at| register(&cluster.nodes[(leader + at) % 3].http, "t", at)), [1_001, 1_002]);
    (1..=3).for_each(|node| cluster.restart(node, &["katomic.registry.addr="]));
    assert_protected(&cluster);
}

#[test]
fn an_external_registry_may_reshape_trim_and_delete_its_topic_and_its_ids_stay_taken() {
    let Some(mut node) = Registry::start(&[]) else { return };
    let (client, group) = (&mut node.broker.connect(), members::group());
    let member = members::first_member(client, &group, "sr", &"{}".into(), None);
    members::sync(client, &group, "sr", &member);
    katomic(CREATE).bootstrap(node.broker.addr()).until_ok();
    node.produce_version(("s", 1), 4_100, json!({ "schema": schema(1) }));
    assert_eq!(register(&node.http, "s", 1), 4_100);
    katomic("topic configs _schemas --set cleanup.policy=delete").bootstrap(node.broker.addr()).until_ok();
    katomic("topic add-partitions _schemas --total 2").bootstrap(node.broker.addr()).until_ok();
    assert_eq!([delete_records(client), client.delete_topic("_schemas")], [0, 0]);
    members::leave(client, &group, &member);
    node.broker.restart();
    assert_eq!(register(&node.http, "t", 2), 5_001);
}

#[test]
fn a_served_topic_under_the_policy_delete_keeps_its_records_until_the_protection_is_off() {
    let Some(mut node) = Registry::start(&["log.retention.check.interval.ms=100"]) else { return };
    let (at, client) = (node.broker.addr(), &mut node.broker.connect());
    katomic("topic create _schemas -p 1").bootstrap(at).until_ok();
    node.produce_version(("s", 1), 1, json!({ "schema": schema(1) }));
    assert_eq!(register(&node.http, "s", 1), 1);
    katomic("topic configs _schemas --set retention.ms=1 --set segment.ms=1").bootstrap(at).until_ok();
    // Retention must not happen.
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!((records(client, 0).len(), delete_records(client)), (1, E::PolicyViolation.code()));
    set_for_cluster(client, UNPROTECTED);
    assert_eq!(delete_records(client), 0);
    katomic("topic configs _schemas --set cleanup.policy=compact").bootstrap(at).until_ok();
    node.broker.restart();
    assert_eq!(register(&node.http, "t", 2), 1_001);
}

#[test]
fn a_topic_that_an_earlier_release_has_written_is_protected_once_a_node_serves_it() {
    let Some(mut cluster) = Cluster::start(&[]) else { return };
    let value = r#"{"subject":"s","version":1,"id":1,"schemaType":"AVRO","schema":"\"int\"","deleted":false}"#;
    let batch = crate::compacting::keyed(now_ms(), Compression::None, &[(Some(KEY), Some(value))]);
    // Without a listener, it is an ordinary topic.
    for deletion in [Some("topic delete _schemas"), None] {
        katomic(CREATE).bootstrap(&cluster.node(1).kafka).until_ok();
        cluster.while_led(|leader| {
            let client = &mut cluster.connect(leader).unwrap();
            assert_eq!(client.produce(&topic(), batch.clone()).error_code, 0);
        });
        deletion.into_iter().for_each(|words| _ = katomic(words).bootstrap(&cluster.node(1).kafka).until_ok());
    }
    let (follower, http) = (cluster.await_leader() % 3 + 1, port());
    cluster.restart(follower, &[&LISTENER.replace("{http}", &http)]);
    decided(&http, "GET /schemas/ids/1", &[], "").ok();
    assert_protected(&cluster);
    assert_eq!(register(&http, "t", 2), 2);
}
