//! Changing cluster-wide settings at run time, through `/v1/cluster_config` and IncrementalAlterConfigs.

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages as m;
use serde_json::{Value, json};

use super::{delete, described, init, produced};
use crate::changing::{SET, change};
use crate::client::fresh;
use crate::harness::http::page_of;
use crate::harness::{Broker, Cluster, http, until};
use crate::requests::BROKER;

pub fn put(admin: &str, body: &Value) -> (u16, Value) {
    let reply = http::send(admin, "PUT /v1/cluster_config", &[], &body.to_string()).unwrap().expect_json();
    (reply.status, reply.body)
}

fn get(admin: &str, query: &str) -> (u16, Value) {
    let (code, body) = page_of(admin, &format!("/v1/cluster_config{query}")).unwrap();
    (code, serde_json::from_str(&body).unwrap())
}

#[test]
fn a_cluster_config_set_at_a_follower_applies_at_once_and_survives_failover() {
    let Some(mut cluster) = Cluster::start(&["auto.create.topics.enable=false"]) else { return };
    let topic = cluster.topic_by(1);
    let upsert = json!({
        "auto_create_topics_enabled": true, "default_topic_partitions": "4", "transaction_max_timeout_ms": "2h",
        "log_message_timestamp_type": "LogAppendTime", "kafka_nodelete_topics": [topic.as_str()],
    });
    let follower = cluster.node(cluster.await_leader() % 3 + 1);
    until("the change is taken", || put(&follower.admin, &json!({ "upsert": upsert, "remove": [] })).0 == 200);
    let changed = get(&follower.admin, "?include_defaults=false").1;
    assert_eq!((changed.as_object().unwrap().len(), &changed["transaction_max_timeout_ms"]), (5, &json!(7_200_000)));
    let check = |cluster: &Cluster| {
        cluster.while_led(|leader| {
            let mut client = cluster.connect(leader).unwrap();
            assert_eq!(init(&mut client, 7_200_000), 0);
            assert!(produced(&mut client, &topic, "a").log_append_time_ms > 0, "an existing topic follows");
            assert_eq!(delete(&mut client, &topic), E::TopicDeletionDisabled.code());
            let new = m::metadata_request::MetadataRequestTopic::default().with_name(Some(m::TopicName(fresh("auto"))));
            let created = client.ask(&m::MetadataRequest::default().with_topics(Some(vec![new])), 12).unwrap();
            assert_eq!(created.topics[0].partitions.len(), 4);
        });
    };
    check(&cluster);
    cluster.kill(cluster.await_leader());
    check(&cluster);
}

#[test]
fn kafka_and_admin_apis_share_cluster_configs_and_a_removal_restores_the_nodes_value() {
    let Some(mut broker) = Broker::own(&["transaction.max.timeout.ms=5000", "log.retention.hours=2"]) else { return };
    let operations = [("transaction.max.timeout.ms", SET, Some("1m")), ("log_segment_size", SET, Some("2MiB"))];
    assert_eq!(change(&mut broker.connect(), BROKER, "", &operations, 1), 0);
    broker.restart();
    let (admin, mut client) = (broker.admin().unwrap(), broker.connect());
    assert_eq!(init(&mut client, 60_000), 0);
    assert_eq!(get(admin, "?key=log_segment_size"), (200, json!({ "log_segment_size": 2 << 20 })));
    let all = get(admin, "").1;
    assert_eq!((&all["log_retention_ms"], &all["log_cleanup_policy"]), (&json!(7_200_000), &json!("delete")));
    let upsert = json!({ "group_offset_retention_sec": 120, "write_caching_default": true });
    let (code, version) = put(admin, &json!({ "upsert": upsert, "remove": ["transaction_max_timeout_ms"] }));
    assert_eq!((code, init(&mut client, 60_000)), (200, E::InvalidTransactionTimeout.code()));
    assert_eq!(described(&mut client, BROKER, "", "offsets.retention.minutes"), "2");
    assert_eq!(get(admin, "?key=write_caching_default").1, json!({ "write_caching_default": true }));
    until("the status has that version", || {
        get(admin, "/status").1[0]["config_version"].as_u64() >= version["config_version"].as_u64()
    });
}

#[test]
fn a_cluster_config_update_with_one_invalid_setting_changes_nothing_and_gives_the_reason() {
    let Some(broker) = Broker::own(&[]) else { return };
    let admin = broker.admin().unwrap();
    for (name, value, reason) in [
        ("tls_min_version", json!("v1.3"), "only at start"),
        ("log_retention_m", json!(1), "did you mean log_retention_ms?"),
        ("default_topic_partitions", json!(0), "a whole number from 1"),
        ("kafka_batch_max_bytes", json!("1GiB"), "100 MiB"),
        ("storage_min_free_bytes", json!(1), "when it starts"),
        ("iceberg_enabled", json!(true), "Iceberg"),
        ("group_min_session_timeout_ms", json!("1h"), "at most group.max.session.timeout.ms"),
    ] {
        let (code, body) = put(admin, &json!({ "upsert": { name: value, "retention_bytes": 5 } }));
        assert!(code == 400 && body.to_string().contains(reason), "{name}: {code} {body}");
    }
    assert_eq!([put(admin, &json!({ "upsrt": {} })).0, get(admin, "?key=no_such_name").0], [400, 400]);
    assert_eq!(get(admin, "?include_defaults=false").1, json!({}));
}

#[test]
fn redpandas_limit_on_sent_bytes_is_followed_and_null_lifts_it() {
    let (own, alias) = ("katomic.network.out.bytes.per.second", "kafka_throughput_limit_node_out_bps");
    let Some(broker) = Broker::own(&[&format!("{alias}=5000000")]) else { return };
    let (admin, mut client) = (broker.admin().unwrap(), broker.connect());
    let node_id = broker.json("/v1/overview/nodes")["node_id"].to_string();
    for (change, shown, stored) in [
        (json!({ "upsert": { alias: "1MB" } }), json!(1_000_000), "1000000"),
        (json!({ "upsert": { alias: null } }), Value::Null, "-1"),
        (json!({ "remove": [alias] }), json!(5_000_000), "5000000"),
    ] {
        assert_eq!(put(admin, &change).0, 200, "{change}");
        assert_eq!(get(admin, "").1.get(alias), Some(&shown));
        assert_eq!(described(&mut client, BROKER, &node_id, own), stored);
    }
    let (code, reasons) = put(admin, &json!({ "upsert": { alias: 0 } }));
    assert!(code == 400 && reasons[alias].as_str().unwrap().contains("at least 16384"), "{reasons}");
}

#[test]
fn a_node_skips_a_tiny_limit_under_redpandas_name_with_a_warning() {
    let Some(broker) = Broker::own(&["kafka_throughput_limit_node_out_bps=1"]) else { return };
    until("the warning", || broker.log().contains("neither null nor at least 16384"));
    let own = "katomic.network.out.bytes.per.second";
    assert_eq!(get(broker.admin().unwrap(), &format!("?key={own}")).1[own], -1);
}
