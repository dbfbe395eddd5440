//! The admin port's status page and log levels, and the events that a node logs.

mod activity;
mod commits;
mod details;
mod entries;
mod lag;
mod records;
mod standby;

use kafka_protocol::messages as m;
use serde_json::{Value, json};

use super::cli::open_transaction;
use super::client::fresh;
use super::harness::http::{asked, has_status, json_page};
use super::harness::{Broker, Cluster, Machine, Node, found, is_foreign, katomic, until};
use super::members;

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
    let Some(broker) = Broker::own(&[]) else { return };
    let (topic, id) = (broker.topic(3), fresh("page"));
    open_transaction(&broker, &topic, &id);
    let seen = broker.json("/v1/overview");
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
    let Some(broker) = Broker::own(&[]) else { return };
    let filter = || broker.json("/v1/config/log_level")["filter"].as_str().expect("text").to_owned();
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
    let Some(broker) = Broker::own(&["katomic.slow.request.ms=1"]) else { return };
    let line = found("one takes more than a millisecond", || {
        broker.topic(500);
        broker.log().lines().find(|line| line.contains("slow request")).map(str::to_owned)
    });
    assert!(line.contains("api=\"") && line.contains("correlation_id=") && line.contains("took_ms="), "{line}");
}

#[test]
fn a_node_keeps_running_when_its_stderr_pipe_is_closed() {
    if is_foreign() {
        return;
    }
    let (reader, writer) = std::io::pipe().unwrap();
    let mut machine = Machine::new();
    machine.start_logging_to(&Node::serve(), writer);
    drop(reader);
    until("it serves, or ends", || machine.exit_status().is_some() || has_status(&machine.admin, "ready"));
    assert_eq!(machine.exit_status(), None);
}

#[test]
fn dead_nodes_are_shown_as_down_and_fail_the_cluster_status() {
    let Some(mut cluster) = Cluster::start(&[]) else { return };
    let leader = cluster.await_leader();
    let (first, last) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let admin = cluster.node(last).admin.clone();
    let status = || katomic("cluster status").admin(&admin).run();
    let is_down = |said: &str, node: usize| {
        let row = said.lines().find(|line| line.starts_with(&format!("{node} "))).expect("every member has a row");
        row.split_whitespace().nth(2) == Some("down") && said.contains(&format!("node {node} is down"))
    };
    until("a healthy cluster passes", || status().is_ok);
    cluster.kill(first);
    until("one voter is down", || {
        let output = status();
        let said = output.text();
        !output.is_ok && is_down(&said, first) && !is_down(&said, leader) && !said.contains("no leader")
    });
    cluster.kill(leader);
    until("there is no leader", || {
        let output = status();
        let said = output.text();
        !output.is_ok && is_down(&said, first) && is_down(&said, leader) && said.contains("the cluster has no leader")
    });
    assert!(status().text().contains("katomic unsafe-recover"));
    assert!(!katomic("cluster status --json").admin(&admin).run().is_ok);
    let said = katomic("cluster remove").args([&first.to_string(), "--admin-addr", &admin]).run().failed().text();
    assert!(said.contains("katomic unsafe-recover"), "{said}");
    let page = json_page(&admin, "/v1/overview").expect("JSON");
    let down = |node: usize| page["cluster"]["members"][node - 1]["is_down"].clone();
    assert_eq!([leader, first, last].map(down), [true, true, false].map(Value::from));
}

#[test]
fn topic_changes_timeouts_and_expired_members_are_logged_once() {
    let settings = ["group.min.session.timeout.ms=100", "group.initial.rebalance.delay.ms=0"];
    let Some(mut broker) = Broker::own(&settings) else { return };
    let (topic, group, mut client) = (broker.topic(2), members::group(), broker.connect());
    let join = members::join(&group, "consumer", &members::subscription(&[&topic]), &Default::default());
    assert_eq!(client.ask(&join.with_session_timeout_ms(100), 3).expect("an answer").error_code, 0);
    let id = m::TransactionalId(fresh("slow"));
    let init = m::InitProducerIdRequest::default().with_transactional_id(Some(id.clone()));
    let producer = client.ask(&init.with_transaction_timeout_ms(100), 4).expect("an answer");
    let add = m::AddOffsetsToTxnRequest::default().with_transactional_id(id.clone()).with_group_id(group.clone());
    let add = add.with_producer_id(producer.producer_id).with_producer_epoch(producer.producer_epoch);
    assert_eq!(client.ask(&add, 3).expect("an answer").error_code, 0);
    assert!(!katomic("topic create").args([&topic, "--bootstrap", broker.addr()]).run().is_ok, "it exists");
    assert!(katomic("topic delete").args([&topic, "--bootstrap", broker.addr()]).run().is_ok);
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
