//! Retention windows: the reports and metrics before and after retention deletes records that a group has not
//! committed.

use std::collections::BTreeSet;

use kafka_protocol::messages as m;
use kafka_protocol::records::Compression;
use serde_json::{Value, json};
use yaml_rust2::{Yaml, YamlLoader};

use super::changing::{SET, change};
use super::client::{NO_PID, batch_of, fresh, now_ms};
use super::cluster;
use super::harness::http::page_of;
use super::harness::{Broker, Cluster, until};
use super::producing::produce;
use super::requests::TOPIC;
use super::retention::{HOUR_MS, delete, earliest, large, topic_of};

/// A node of our own that looks at retention all the time, or None.
fn started() -> Option<Broker> {
    Broker::own(&["log.retention.check.interval.ms=50"])
}

fn commit(broker: &Broker, group: &m::GroupId, topic: &m::TopicName, offset: i64) {
    let commit = super::members::commit_of(group, topic, offset);
    assert_eq!(broker.connect().ask(&commit, 8).expect("an answer").topics[0].partitions[0].error_code, 0);
}

fn parsed(body: &str) -> Value {
    serde_json::from_str(body).expect("JSON")
}

/// What the node says of a group.
fn windows(broker: &Broker, group: &m::GroupId) -> Vec<Value> {
    broker.json(&format!("/v1/groups/retention?group={}", group.as_str()))["windows"].as_array().unwrap().clone()
}

/// What it says of its one committed offset.
fn window(broker: &Broker, group: &m::GroupId) -> Value {
    let mut windows = windows(broker, group);
    assert_eq!(windows.len(), 1, "{windows:?}");
    windows.remove(0)
}

/// A series of one group and topic.
fn metric(broker: &Broker, name: &str, group: &m::GroupId, topic: &m::TopicName) -> f64 {
    let (group, topic) = (group.0.as_str(), topic.0.as_str());
    broker.metric(&format!("{name}{{group=\"{group}\",topic=\"{topic}\",partition=\"0\"}}")).expect("ours")
}

fn of_group(broker: &Broker, name: &str, group: &m::GroupId) -> f64 {
    broker.metric(&format!("{name}{{group=\"{}\"}}", group.0.as_str())).expect("ours")
}

#[test]
fn a_groups_retention_window_shrinks_with_time_and_expired_unread_records_are_counted() {
    let Some(broker) = started() else { return };
    let (group, now) = (m::GroupId(fresh("group")), now_ms());
    // Three records make a segment. The first goes in some seconds, the second in half an hour.
    let soon = now - HOUR_MS + 10_000;
    let times = [soon, soon - 9_000, soon - 9_000, now - HOUR_MS / 2];
    let topic = topic_of(&broker, &times, &[("retention.ms", "3600000")]);
    commit(&broker, &group, &topic, 1);
    // Until then the record's own time is told, which is earlier.
    until("it is in its segment", || window(&broker, &group)["newest_timestamp_ms"] != soon - 9_000);
    let first = window(&broker, &group);
    assert_eq!((&first["lag_records"], &first["lost_records"]), (&3.into(), &0.into()), "{first}");
    assert_eq!((&first["newest_timestamp_ms"], &first["expires_at_ms"]), (&soon.into(), &(soon + HOUR_MS).into()));
    assert_eq!((&first["retention_ms"], &first["retention_bytes"]), (&HOUR_MS.into(), &Value::Null));
    let left = first["seconds_left"].as_f64().expect("it has an end");
    assert!(left > 0.0 && left <= 10.0, "{first}: the segment's greatest timestamp counts");
    until("the time left shrinks", || {
        window(&broker, &group)["seconds_left"].as_f64().expect("it has an end") < left - 0.5
    });
    assert!(metric(&broker, "katomic_group_retention_seconds", &group, &topic) <= left - 0.5);
    until("they expire", || earliest(&mut broker.connect(), &topic) == 3);
    let lost = window(&broker, &group);
    assert_eq!(
        (&lost["lost_records"], &lost["seconds_left"], &lost["left_ratio"]),
        (&2.into(), &0.0.into(), &0.0.into())
    );
    assert_eq!(metric(&broker, "katomic_group_lost_records", &group, &topic), 2.0);
    assert_eq!(metric(&broker, "katomic_group_retention_seconds", &group, &topic), 0.0);
    assert_eq!(of_group(&broker, "katomic_group_retention_lost_records", &group), 2.0);
    assert_eq!(of_group(&broker, "katomic_group_retention_min_seconds", &group), 0.0);
    assert!(now_ms() >= soon + HOUR_MS, "not before its time");

    commit(&broker, &group, &topic, 3);
    let next = window(&broker, &group);
    assert_eq!((&next["lost_records"], &next["lag_records"]), (&0.into(), &1.into()));
    let ratio = of_group(&broker, "katomic_group_retention_min_ratio", &group);
    assert!(ratio > 0.4 && ratio <= 0.5, "half an hour of one is left: {ratio}");
    commit(&broker, &group, &topic, 4);
    assert_eq!(window(&broker, &group)["seconds_left"], Value::Null, "nothing is waited for");
    assert_eq!(metric(&broker, "katomic_group_retention_seconds", &group, &topic), f64::INFINITY);
    assert_eq!(of_group(&broker, "katomic_group_retention_min_ratio", &group), f64::INFINITY);
}

#[test]
fn a_groups_retention_window_in_bytes_shrinks_as_its_topic_grows() {
    let Some(broker) = started() else { return };
    let group = m::GroupId(fresh("group"));
    let topic = topic_of(&broker, &[now_ms(); 4], &[("retention.bytes", "1000000"), ("retention.ms", "-1")]);
    commit(&broker, &group, &topic, 2);
    let bytes = |offset: u64| 1_000_000 - offset * 300_072;
    until("the fourth record is in its segment", || window(&broker, &group)["bytes_left"] == bytes(1));
    assert_eq!(window(&broker, &group)["seconds_left"], Value::Null);
    let mut client = broker.connect();
    for more in [2, 3] {
        assert_eq!(client.produce(&topic, large(now_ms())).error_code, 0);
        until("one more is", || window(&broker, &group)["bytes_left"] == bytes(more));
    }
    assert_eq!(metric(&broker, "katomic_group_retention_bytes", &group, &topic), bytes(3) as f64);
    assert_eq!(earliest(&mut client, &topic), 0);
    assert_eq!(client.produce(&topic, large(now_ms())).error_code, 0);
    until("the first segment goes", || earliest(&mut client, &topic) == 3);
    assert_eq!(window(&broker, &group)["lost_records"], 1);
    // What is kept from now on is the operator's word, at once.
    let keep = [("retention.bytes", SET, Some("-1"))];
    assert_eq!(change(&mut client, TOPIC, &topic, &keep, 1), 0);
    commit(&broker, &group, &topic, 3);
    let kept = window(&broker, &group);
    assert_eq!(
        (&kept["bytes_left"], &kept["left_ratio"], &kept["lag_records"]),
        (&Value::Null, &Value::Null, &4.into())
    );
}

#[test]
fn partitions_without_a_committed_offset_have_a_retention_window_but_no_metric_series() {
    let Some(broker) = started() else { return };
    let (group, time) = (m::GroupId(fresh("group")), now_ms() - HOUR_MS / 2);
    let (topic, mut client) = (broker.topic_with(3, &[("retention.ms", "3600000")]), broker.connect());
    let records = batch_of(NO_PID, -1, &["a", "b", "c"], Compression::None, time);
    let produced = produce(&mut client, &topic, vec![(0, records.clone()), (1, records)], 9);
    assert!(produced.iter().all(|part| part.error_code == 0), "{produced:?}");
    assert_eq!(delete(&mut client, &topic, 1, 1, 2), (0, 1));
    assert!(windows(&broker, &group).is_empty(), "nobody knows yet what it reads");
    commit(&broker, &group, &topic, 3);
    let fields = ["partition", "committed_offset", "lag_records", "lost_records", "expires_at_ms"];
    let told: Vec<_> = windows(&broker, &group).iter().map(|row| fields.map(|field| row[field].clone())).collect();
    let expected = json!([[1, null, 2, 0, time + HOUR_MS], [0, 3, 0, 0, null], [2, null, 0, 0, null]]);
    assert_eq!(json!(told), expected, "the oldest record that is there counts");
    let (_, page) = broker.page("/metrics").expect("ours");
    let with_series = |partition| {
        let labels = format!("group=\"{}\",topic=\"{}\",partition=\"{partition}\"", group.0.as_str(), topic.0.as_str());
        page.contains(&labels)
    };
    assert_eq!([0, 1, 2].map(with_series), [true, false, false]);
    assert_eq!(of_group(&broker, "katomic_group_retention_min_ratio", &group), f64::INFINITY, "no alert");
}

#[test]
fn the_retention_report_refuses_unknown_parameters_and_is_empty_for_an_unknown_group() {
    let Some(broker) = started() else { return };
    let (code, body) = broker.page("/v1/groups/retention?gruop=g").expect("ours");
    assert_eq!((code, &parsed(&body)["code"]), (400, &400.into()), "{body}");
    let (code, body) = broker.page("/v1/groups/retention?group=nobody&topic=none").expect("ours");
    let said = parsed(&body);
    assert_eq!((code, &said["windows"], &said["left_out"]), (200, &Value::Array(Vec::new()), &0.into()));
    assert_eq!(said["retention_check_interval_ms"], 50);
}

#[test]
fn only_the_leader_reports_retention_windows_and_followers_name_the_leader() {
    let Some(mut cluster) = Cluster::start(&[]) else { return };
    let (topic, group) = (cluster.topic_by(1), m::GroupId(fresh("group")));
    for value in ["a", "b"] {
        cluster::produce_somewhere(&cluster, &topic, value);
    }
    cluster::commit(&cluster, &group, &topic, 1);
    let path = format!("/v1/groups/retention?group={}", group.0.as_str());
    let ask = |cluster: &Cluster, node: usize| page_of(&cluster.node(node).admin, &path).expect("it runs");
    // The leader reports the windows, and every other running node names the leader.
    let told_by = |cluster: &Cluster, running: &[usize]| {
        let answers: Vec<_> = running.iter().map(|node| (*node, ask(cluster, *node))).collect();
        let (leader, (_, body)) = answers.iter().find(|(_, (code, _))| *code == 200)?;
        let (said, others) = (parsed(body), answers.iter().filter(|(node, _)| node != leader));
        assert_eq!(
            (&said["windows"][0]["committed_offset"], &said["windows"][0]["lag_records"]),
            (&1.into(), &1.into())
        );
        for (node, (code, body)) in others {
            assert_eq!(*code, 503, "node {node}: {body}");
            if parsed(body)["leader_id"] != *leader {
                return None;
            }
        }
        Some(*leader)
    };
    let tells = |cluster: &Cluster, running: &[usize], leader: usize| {
        until("the leader tells, and the others name it", || {
            assert_eq!(cluster.leader(), Some(leader));
            told_by(cluster, running) == Some(leader)
        });
    };
    let series = format!("katomic_group_retention_min_ratio{{group=\"{}\"}} 0.99", group.0.as_str());
    let leader = cluster.while_led(|leader| {
        tells(&cluster, &[1, 2, 3], leader);
        for node in 1..=3 {
            let (_, page) = page_of(&cluster.node(node).admin, "/metrics").expect("it runs");
            assert_eq!(page.contains(&series), node == leader, "node {node}");
            assert_eq!(page.contains("katomic_group_lost_records"), node == leader, "node {node}");
            // Only the leader reports lag, so a sum over all nodes counts each group once.
            assert_eq!(page.contains("redpanda_kafka_consumer_group_lag_sum{"), node == leader, "node {node}");
            assert_eq!(page.contains("katomic_group_lag_records{"), node == leader, "node {node}");
        }
        leader
    });
    cluster.kill(leader);
    let rest: Vec<usize> = (1..=3).filter(|node| *node != leader).collect();
    cluster.while_led(|next| tells(&cluster, &rest, next));
}

/// Deleted groups and topics leave no series, and no series is per client.
#[test]
fn deleted_groups_deleted_topics_and_client_ids_have_no_metric_series() {
    let Some(broker) = started() else { return };
    let mut client = broker.connect().named("one-of-thousands");
    let (topic, group) = (broker.topic(2), m::GroupId(fresh("a \"group\" of")));
    let records = super::client::batch(super::client::NO_PID, -1, &["a", "b", "c"]);
    assert_eq!(client.produce(&topic, records).error_code, 0);
    commit(&broker, &group, &topic, 1);
    let page = || broker.page("/metrics").expect("ours").1;
    let written = group.0.replace('"', "\\\"");
    let before = page();
    for series in [
        format!("katomic_group_lag_records{{group=\"{written}\",topic=\"{}\",partition=\"0\"}} 2", &*topic.0),
        format!("redpanda_kafka_consumer_group_lag_sum{{redpanda_group=\"{written}\"}} 2"),
        format!("redpanda_kafka_consumer_group_lag_max{{redpanda_group=\"{written}\"}} 2"),
    ] {
        assert!(before.lines().any(|line| line == series), "{series} in\n{before}");
    }
    assert!(!before.contains("one-of-thousands"), "no series for each client");
    let mut families: Vec<&str> = before.lines().filter_map(|line| line.strip_prefix("# TYPE ")).collect();
    families.sort_unstable();
    assert!(families.windows(2).all(|pair| pair[0] != pair[1]), "Prometheus refuses a family that is there twice");
    let delete = m::DeleteGroupsRequest::default().with_groups_names(vec![group]);
    assert_eq!(client.ask(&delete, 2).expect("an answer").results[0].error_code, 0);
    assert!(!page().contains(&written), "the group is gone");
    assert_eq!(client.delete_topic(&topic), 0);
    assert!(!page().contains(&*topic.0), "the topic is gone");
}

/// Metrics that a rule's expression names.
fn named(expression: &str) -> impl Iterator<Item = &str> {
    let words = expression.split(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != ':');
    words.filter(|word| ["katomic_", "redpanda_", "process_"].iter().any(|prefix| word.starts_with(prefix)))
}

/// Runs without Prometheus. `grafana/test.sh` tests all rules with it.
#[test]
fn retention_alert_rules_are_complete_and_use_only_exported_metrics() {
    let Some(broker) = started() else { return };
    let (topic, group) = (topic_of(&broker, &[now_ms()], &[("retention.ms", "3600000")]), m::GroupId(fresh("group")));
    commit(&broker, &group, &topic, 0);
    let (_, page) = broker.page("/metrics").expect("ours");
    let (mut alerts, mut metrics) = (BTreeSet::new(), BTreeSet::new());
    let rules = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/grafana/alerts/retention.yaml"));
    let documents = YamlLoader::load_from_str(rules).expect("YAML");
    let groups = documents[0]["groups"].as_vec().expect("groups");
    for rule in groups.iter().flat_map(|group| group["rules"].as_vec().expect("rules")) {
        let text = |of: &Yaml, key: &str| of[key].as_str().map(str::to_owned).expect(key);
        assert!(alerts.insert(text(rule, "alert")), "two alerts of one name");
        assert!(["warning", "critical"].contains(&&*text(&rule["labels"], "severity")));
        assert!(!text(&rule["annotations"], "summary").is_empty());
        assert!(!text(&rule["annotations"], "description").is_empty());
        metrics.extend(named(&text(rule, "expr")).map(str::to_owned));
    }
    assert!(alerts.len() >= 4 && metrics.len() >= 3, "{alerts:?} {metrics:?}");
    for metric in metrics {
        let is_there = page
            .lines()
            .any(|line| line.strip_prefix(&*metric).is_some_and(|rest| rest.starts_with('{') || rest.starts_with(' ')));
        assert!(is_there, "{metric} is in no line of /metrics");
    }
}
