//! The status page's data about topics and groups: details, search, limits and the login.

use kafka_protocol::messages as m;
use kafka_protocol::protocol::StrBytes;
use serde_json::{Value, json};

use super::{columns, encoded};
use crate::cli::open_transaction;
use crate::client::{Client, NO_PID, batch, fresh};
use crate::cluster;
use crate::harness::http::json_page;
use crate::harness::{Broker, Cluster, Node, until};
use crate::{members, producing};

fn group_id(name: &str) -> m::GroupId {
    m::GroupId(StrBytes::from_string(name.to_owned()))
}

fn commit(client: &mut Client, group: &str, topic: &m::TopicName, offsets: &[(i32, i64)]) {
    let mut request = members::commit_of(&group_id(group), topic, 0);
    let one = request.topics[0].partitions[0].clone().with_committed_metadata(Some("private note".into()));
    let parts = offsets.iter().map(|(at, offset)| one.clone().with_partition_index(*at).with_committed_offset(*offset));
    request.topics[0].partitions = parts.collect();
    let response = client.ask(&request, 8).expect("an answer");
    assert!(response.topics[0].partitions.iter().all(|part| part.error_code == 0), "{response:?}");
}

/// Joins a classic group as its only member, which assigns itself these partitions.
fn join(client: &mut Client, group: &m::GroupId, topic: &m::TopicName, partitions: &[i32]) -> StrBytes {
    let member = members::first_member(client, group, "consumer", &members::subscription(&[topic]), None);
    let sync = members::sync_of(group, 1, &member, &members::assignment_of(topic, partitions));
    assert_eq!(client.ask(&sync, 3).expect("an answer").error_code, 0);
    member
}

fn group_of(broker: &Broker, name: &str) -> Value {
    broker.json(&format!("/v1/overview/group?name={}", encoded(name)))
}

#[test]
fn the_status_page_shows_topic_details_but_hides_values_of_unknown_settings() {
    let Some(broker) = Broker::own(&["log.retention.ms=7200000"]) else { return };
    let topic = broker.topic_with(2, &[("retention.bytes", "5000000"), ("redpanda.token", "hunter2")]);
    let mut client = broker.connect();
    producing::produce(&mut client, &topic, vec![(1, batch(NO_PID, -1, &["a", "b", "c"]))], 9);
    commit(&mut client, "near", &topic, &[(1, 2)]);
    commit(&mut client, "far", &topic, &[(0, 0), (1, 0)]);
    commit(&mut client, "elsewhere", &broker.topic(1), &[(0, 0)]);
    let look = || broker.json(&format!("/v1/overview/topic?name={}", topic.as_str()));
    until("the records are in a segment", || look()["bytes"] != 0);
    let seen = look();
    let partitions = columns(&seen["partitions"], &["partition", "log_start_offset", "high_watermark", "bytes"]);
    assert_eq!(partitions, json!([[0, 0, 0, 0], [1, 0, 3, seen["bytes"]]]));
    assert_eq!(columns(&seen["groups"], &["group", "lag"]), json!([["far", 3], ["near", 1]]));
    let settings = columns(&seen["settings"], &["name", "value", "is_set"]);
    for expected in [
        json!(["retention.bytes", "5000000", true]),
        json!(["retention.ms", "7200000", false]),
        json!(["cleanup.policy", "delete", false]),
        json!(["redpanda.token", null, true]),
    ] {
        assert!(settings.as_array().expect("rows").contains(&expected), "{expected} in {settings}");
    }
    for (path, expected) in [
        ("topic?name=missing", 404),
        ("group?name=missing", 404),
        ("topic", 400),
        ("topic?name=a&skip=-1", 400),
        ("search?text=a", 400),
        ("entries?before=yesterday", 400),
    ] {
        let (code, body) = broker.page(&format!("/v1/overview/{path}")).expect("ours");
        let error: Value = serde_json::from_str(&body).expect("JSON");
        assert_eq!((code, error["message"].is_string()), (expected, true), "{path}: {body}");
    }
}

#[test]
fn the_status_page_shows_members_and_partition_lag_for_both_group_protocols() {
    let Some(broker) = Broker::own(&["group.initial.rebalance.delay.ms=0"]) else { return };
    let (topic, mut client) = (broker.topic(3), broker.connect().named("reader"));
    let records = vec![(0, batch(NO_PID, -1, &["a", "b"])), (1, batch(NO_PID, -1, &["a", "b", "c"]))];
    producing::produce(&mut client, &topic, records, 9);
    commit(&mut client, "classic", &topic, &[(0, 1), (1, i64::MIN)]);
    let member = join(&mut client, &group_id("classic"), &topic, &[0, 2, 99]);
    until("the assignment is replicated", || group_of(&broker, "classic")["state"] == "Stable");
    let (seen, member) = (group_of(&broker, "classic"), member.as_str());
    assert_eq!(columns(&seen["members"], &["member_id", "client_id", "partitions"]), json!([[member, "reader", 2]]));
    assert_eq!(
        columns(&seen["partitions"], &["partition", "committed_offset", "high_watermark", "lag", "member_id"]),
        json!([[1, i64::MIN, 3, 3, null], [0, 1, 2, 1, member], [2, null, 0, 0, member]])
    );
    assert!(seen["lag"] == 4 && !seen.to_string().contains("private note"), "{seen}");

    let beat = m::ConsumerGroupHeartbeatRequest::default().with_group_id(group_id("new")).with_member_id("m".into());
    let beat = beat.with_rebalance_timeout_ms(30_000).with_subscribed_topic_names(Some(vec![topic.clone()]));
    assert_eq!(client.ask(&beat.with_topic_partitions(Some(Vec::new())), 1).expect("an answer").error_code, 0);
    let seen = group_of(&broker, "new");
    assert_eq!(columns(&seen["partitions"], &["partition", "member_id"]), json!([[1, "m"], [0, "m"], [2, "m"]]));
    assert_eq!(seen["state"], "Stable");

    let connect = group_id("connect");
    let worker = members::first_member(&mut client, &connect, "connect", &members::subscription(&[]), None);
    members::sync(&mut client, &connect, "connect", &worker);
    assert_eq!(columns(&group_of(&broker, "connect")["members"], &["partitions"]), json!([[0]]));
}

#[test]
fn a_followers_status_page_shows_a_group_even_without_a_leader() {
    let Some(mut cluster) = Cluster::start(&["group.initial.rebalance.delay.ms=0"]) else { return };
    let (leader, group) = cluster.while_led(|leader| {
        let (topic, group) = (cluster.topic_by(leader), members::group());
        cluster::commit(&cluster, &group, &topic, 0);
        join(&mut cluster.connect(leader).expect("it runs"), &group, &topic, &[0]);
        (leader, group)
    });
    let (follower, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let admin = cluster.node(follower).admin.clone();
    let get = |path: &str| json_page(&admin, &format!("/v1/overview{path}")).expect("JSON");
    let path = format!("/group?name={}", group.as_str());
    until("the follower has the assignment", || get(&path)["state"] == "Stable");
    cluster.await_applied();
    cluster.kill(leader);
    cluster.kill(other);
    assert_eq!(columns(&get(&path)["members"], &["partitions"]), json!([[1]]));
    let found = get(&format!("/search?q={}", group.as_str()));
    assert_eq!(columns(&found["groups"], &["members"]), json!([[1]]));
    assert_eq!(get("/entries?q=offset+commit")["rows"][0]["group_offsets"]["rows"][0]["group"], group.as_str());
    assert!(get("/nodes")["cluster"]["members"][follower - 1]["disk"]["free_bytes"].is_u64());
}

#[test]
fn status_page_search_finds_groups_with_hostile_or_long_names() {
    let Some(broker) = Broker::own(&[]) else { return };
    let (topic, mut client) = (broker.topic(1), broker.connect());
    let long = "é".repeat(16_000);
    let names = ["..", "a/b?c=d&e#f+%41", "<script>\n\u{202e}\0", &format!("{long}1"), &format!("{long}2")];
    for (offset, name) in (0..).zip(names) {
        commit(&mut client, name, &topic, &[(0, offset)]);
    }
    for (offset, name) in (0..).zip(names) {
        let end: String = name.chars().skip(name.chars().count().saturating_sub(20)).collect();
        let found = broker.json(&format!("/v1/overview/search?q={}", encoded(&end.to_uppercase())));
        assert_eq!((&found["groups"]["count"], &found["topics"]["count"]), (&json!(1), &json!(0)), "{end}");
        let shown = found["groups"]["rows"][0]["group"].as_str().expect("a name");
        assert!(shown == name || name.len() > 255 && shown.len() <= 255, "{shown}");
        assert_eq!(group_of(&broker, shown)["partitions"]["rows"][0]["committed_offset"], offset);
    }
    assert!(broker.json("/v1/overview").to_string().contains(names[4]), "the released route shortens nothing");
    let id = fresh("Billing");
    open_transaction(&broker, &topic, &id);
    let open = |text: &str| broker.json(&format!("/v1/overview/search?q={text}"))["transactions"]["count"].clone();
    assert_eq!([open("+billing+"), open("shipping")], [1, 0]);
}

#[test]
fn status_page_responses_stay_small_with_ten_thousand_partitions_and_groups() {
    let Some(broker) = Broker::own(&["katomic.checkpoint.interval.ms=3600000"]) else { return };
    let (topic, mut client) = (broker.topic(1), broker.connect());
    let grown = m::create_partitions_request::CreatePartitionsTopic::default().with_name(topic.clone());
    let grown = vec![grown.with_count(10_000).with_assignments(None)];
    let request = m::CreatePartitionsRequest::default().with_topics(grown).with_timeout_ms(60_000);
    assert_eq!(client.ask(&request, 3).expect("an answer").results[0].error_code, 0);
    for hundred in 0..100 {
        for number in 0..100 {
            client.send(&members::commit_of(&group_id(&format!("g{hundred}-{number}")), &topic, 0), 8);
        }
        for _ in 0..100 {
            let (_, response) = client.receive::<m::OffsetCommitRequest>(8).expect("an answer");
            assert_eq!(response.topics[0].partitions[0].error_code, 0);
        }
    }
    commit(&mut client, "wide", &topic, &(0..10_000).map(|partition| (partition, 0)).collect::<Vec<_>>());
    let small = |path: &str| {
        let seen = broker.json(&format!("/v1/overview{path}"));
        assert!(seen.to_string().len() < 40_000, "{path}: {} bytes", seen.to_string().len());
        seen
    };
    for path in ["", "/search", &format!("/topic?name={}", topic.as_str())] {
        assert_eq!(small(path)["groups"]["count"], 10_001, "{path}");
    }
    assert_eq!(columns(&small("/search?q=g99-99")["groups"], &["group"]), json!([["g99-99"]]));
    for path in [format!("/topic?name={}", topic.as_str()), "/group?name=wide".to_owned()] {
        assert_eq!(small(&path)["partitions"]["count"], 10_000);
        let last = small(&format!("{path}&skip=9998"));
        assert_eq!(columns(&last["partitions"], &["partition"]), json!([[9998], [9999]]));
    }
    assert_eq!(small("/entries")["rows"][0]["group_offsets"]["count"], 10_000);
    let nothing = small("/entries?q=missing");
    assert!(nothing["rows"] == json!([]) && nothing["older"].as_u64() > Some(5_000), "it gives up early: {nothing}");
}

#[test]
fn every_status_page_data_route_requires_the_admin_login() {
    let node = Node::serve()
        .env("RP_BOOTSTRAP_USER", "admin:correct-horse")
        .settings(&["katomic.admin.require.auth=true", "super.users=User:admin"]);
    let Some(broker) = node.start_own() else { return };
    for path in ["", "/nodes", "/search", "/topic?name=a", "/group?name=a", "/entries"] {
        assert_eq!(broker.page(&format!("/v1/overview{path}")).expect("ours").0, 401, "{path}");
    }
}
