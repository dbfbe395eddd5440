//! The admin port's status page and log levels, and the events that a node logs.

mod details;
mod entries;

use std::process::{Command, Stdio};

use kafka_protocol::messages as m;
use serde_json::{Value, json};

use super::cli::open_transaction;
use super::client::{Broker, asked, fresh, port, until};
use super::cluster::Cluster;
use super::data_dir::katomic;
use super::members;

fn json_of(broker: &Broker, path: &str) -> Value {
    let (code, body) = broker.page(path).expect("ours");
    assert_eq!(code, 200, "{body}");
    serde_json::from_str(&body).expect("JSON")
}

/// Starts a node, unless the tests run against another broker.
fn own_broker(settings: &[&str]) -> Option<Broker> {
    std::env::var("BOOTSTRAP").is_err().then(|| Broker::start_with(settings))
}

/// Encodes text as the value of a query parameter.
fn encoded(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02X}")).collect()
}

/// Returns the given fields of each row of a list.
fn columns(list: &Value, fields: &[&str]) -> Value {
    let rows = list["rows"].as_array().unwrap_or_else(|| panic!("no rows in {list}"));
    rows.iter().map(|row| fields.iter().map(|field| row[field].clone()).collect::<Value>()).collect()
}

fn put(broker: &Broker, path: &str) -> (u16, String) {
    asked(broker.admin().expect("ours"), "PUT", path).expect("it answers")
}

#[test]
fn the_overview_page_shows_topics_and_open_transactions() {
    if std::env::var("BOOTSTRAP").is_ok() {
        return;
    }
    let broker = Broker::start();
    let (topic, id) = (broker.topic(3), fresh("page"));
    open_transaction(&broker, &topic, &id);
    let seen = json_of(&broker, "/v1/overview");
    assert_eq!((&seen["cluster"]["leader"], &seen["node_id"]), (&seen["node_id"], &seen["cluster"]["leader"]));
    let of = |list: &str, column: &str, name: &str| {
        let rows = seen[list]["rows"].as_array().expect("rows");
        rows.iter().find(|row| row[column] == name).cloned().unwrap_or_else(|| panic!("{name} is not in {seen}"))
    };
    let shown = of("topics", "topic", topic.as_str());
    assert_eq!((&shown["partitions"], &shown["records"]), (&json!(3), &json!(0)), "nothing of it is in the log");
    assert!(of("transactions", "transactional_id", &id)["since_ms"].as_i64().is_some_and(|since| since > 0));
    let (code, page) = broker.page("/").expect("ours");
    assert!(code == 200 && page.starts_with("<!doctype html>"), "{page}");
}

#[test]
fn a_log_level_set_through_the_admin_api_reverts_when_it_expires() {
    if std::env::var("BOOTSTRAP").is_ok() {
        return;
    }
    let broker = Broker::start();
    let filter = || json_of(&broker, "/v1/config/log_level")["filter"].as_str().expect("text").to_owned();
    let before = filter();
    let trace = |seconds: u32| {
        let (code, body) = put(&broker, &format!("/v1/config/log_level/katomic::net?level=trace&expires={seconds}"));
        assert_eq!(code, 200, "{body}");
    };
    trace(60);
    assert_eq!(filter(), format!("{before},katomic::net=trace"));
    trace(1);
    until("it ends by itself", || filter() == before);
    for wrong in ["katomic::net?level=loud", "katomic::net", "a,b?level=info", "katomic?level=info&expires=0"] {
        let (code, body) = put(&broker, &format!("/v1/config/log_level/{wrong}"));
        assert_eq!(code, 400, "{wrong}: {body}");
    }
    assert_eq!(filter(), before);
}

#[test]
fn a_slow_request_is_logged_with_its_api_correlation_id_and_duration() {
    if std::env::var("BOOTSTRAP").is_ok() {
        return;
    }
    let broker = Broker::start_with(&["katomic.slow.request.ms=1"]);
    let log = broker.data_dir().expect("ours").with_file_name("log");
    let mut logged = String::new();
    until("one takes more than a millisecond", || {
        broker.topic(500);
        logged = std::fs::read_to_string(&log).expect("it is there");
        logged.contains("slow request")
    });
    let line = logged.lines().find(|line| line.contains("slow request")).expect("it was just found");
    assert!(line.contains("api=\"") && line.contains("correlation_id=") && line.contains("took_ms="), "{line}");
}

#[test]
fn a_node_keeps_running_when_its_stderr_pipe_is_closed() {
    if std::env::var("BOOTSTRAP").is_ok() {
        return;
    }
    let (dir, admin) = (tempfile::tempdir().expect("a directory"), port());
    let mut node = Command::new(env!("CARGO_BIN_EXE_katomic"))
        .args(["serve", "--kafka-addr", &port(), "--admin-addr", &admin, "--rpc-addr", &port(), "--data-dir"])
        .arg(dir.path().join("data"))
        .stderr(Stdio::piped())
        .spawn()
        .expect("the binary was built with this test");
    drop(node.stderr.take());
    let mut ended = None;
    until("it serves, or ends", || {
        ended = node.try_wait().expect("it is ours");
        ended.is_some() || asked(&admin, "GET", "/v1/status/ready").is_some_and(|(code, _)| code == 200)
    });
    let _ = node.kill();
    node.wait().expect("it ends");
    assert_eq!(ended, None);
}

#[test]
fn dead_nodes_are_shown_as_down_and_fail_the_cluster_status() {
    let Some(mut cluster) = Cluster::start(&[]) else { return };
    let leader = cluster.await_leader();
    let (first, last) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let admin = cluster.admin[last - 1].clone();
    let status = || katomic(&["cluster", "status", "--admin-addr", &admin]);
    let is_down = |said: &str, node: usize| {
        let row = said.lines().find(|line| line.starts_with(&format!("{node} "))).expect("every member has a row");
        row.split_whitespace().nth(2) == Some("down") && said.contains(&format!("node {node} is down"))
    };
    until("a healthy cluster passes", || status().0);
    cluster.kill(first);
    until("one voter is down", || {
        let (ok, said) = status();
        !ok && is_down(&said, first) && !is_down(&said, leader) && !said.contains("no leader")
    });
    cluster.kill(leader);
    until("there is no leader", || {
        let (ok, said) = status();
        !ok && is_down(&said, first) && is_down(&said, leader) && said.contains("the cluster has no leader")
    });
    assert!(status().1.contains("katomic unsafe-recover"));
    assert!(!katomic(&["cluster", "status", "--json", "--admin-addr", &admin]).0);
    let (ok, said) = katomic(&["cluster", "remove", &first.to_string(), "--admin-addr", &admin]);
    assert!(!ok && said.contains("katomic unsafe-recover"), "{said}");
    let page: Value = serde_json::from_str(&asked(&admin, "GET", "/v1/overview").expect("it runs").1).expect("JSON");
    let down = |node: usize| page["cluster"]["members"][node - 1]["is_down"].clone();
    assert_eq!([leader, first, last].map(down), [true, true, false].map(Value::from));
}

#[test]
fn topic_changes_timeouts_and_expired_members_are_logged_once() {
    if std::env::var("BOOTSTRAP").is_ok() {
        return;
    }
    let mut broker = Broker::start_with(&["group.min.session.timeout.ms=100", "group.initial.rebalance.delay.ms=0"]);
    let (topic, group, mut client) = (broker.topic(2), members::group(), broker.connect());
    let join = members::join(&group, "consumer", &members::subscription(&[&topic]), &Default::default());
    assert_eq!(client.ask(&join.with_session_timeout_ms(100), 3).expect("an answer").error_code, 0);
    let id = m::TransactionalId(fresh("slow"));
    let init = m::InitProducerIdRequest::default().with_transactional_id(Some(id.clone()));
    let producer = client.ask(&init.with_transaction_timeout_ms(100), 4).expect("an answer");
    let add = m::AddOffsetsToTxnRequest::default().with_transactional_id(id.clone()).with_group_id(group.clone());
    let add = add.with_producer_id(producer.producer_id).with_producer_epoch(producer.producer_epoch);
    assert_eq!(client.ask(&add, 3).expect("an answer").error_code, 0);
    assert!(!katomic(&["topic", "create", &topic, "--bootstrap", broker.addr()]).0, "it exists");
    assert!(katomic(&["topic", "delete", &topic, "--bootstrap", broker.addr()]).0);
    let expected = [
        format!("created a topic topic=\"{}\" partitions=2", topic.as_str()),
        format!("deleted a topic topic=\"{}\"", topic.as_str()),
        format!("a group member expired group=\"{}\"", group.as_str()),
        format!("aborted a transaction transactional_id=\"{}\" cause=\"timeout\"", id.as_str()),
    ];
    until("all are logged", || expected.iter().all(|line| broker.log().contains(line)));
    let log = broker.log();
    assert!(expected.iter().all(|line| log.matches(line).count() == 1), "{log}");
    assert_eq!(log.matches("created a topic").count(), 1, "{log}");
    assert!(log.contains("no heartbeat within the session timeout"), "{log}");
    broker.restart();
    assert!(!broker.log().contains("created a topic"), "a replay logs nothing");
}
