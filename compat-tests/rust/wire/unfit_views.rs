//! What health, `cluster status` and the metrics say of a node that is unfit or behind, on every node.

use serde_json::{Value, json};

use super::client::{NO_PID, batch};
use super::harness::http::{json_page, page_of, series};
use super::harness::{Cluster, found, katomic, until};
use super::producing;

const STALLED: &str = "its disk does not respond";

/// Returns a page that must answer, also while the node's disk hangs.
fn page(cluster: &Cluster, node: usize, path: &str) -> Value {
    json_page(&cluster.node(node).admin, path).unwrap_or_else(|| panic!("node {node} does not answer {path}"))
}

fn health(cluster: &Cluster, node: usize) -> Value {
    page(cluster, node, "/v1/cluster/health_overview")
}

/// Waits until `cluster status` at this node exits with 1 for this problem, and returns its table.
fn await_problem(cluster: &Cluster, node: usize, problem: &str) -> String {
    found(&format!("the status at node {node} says: {problem}"), || {
        let output = katomic("cluster status").admin(&cluster.node(node).admin).run();
        (output.code == Some(1) && output.err.contains(problem)).then_some(output.out)
    })
}

/// Waits until every node, the sick one too, names the node whose disk hangs.
fn await_stalled_everywhere(cluster: &Cluster, sick: usize) {
    let unfit = json!({ "node_id": sick, "cause": "disk_stalled", "message": STALLED });
    for node in 1..=3 {
        let seen = found(&format!("health at node {node} names node {sick}"), || {
            Some(health(cluster, node)).filter(|seen| seen["nodes_unfit"].as_array().unwrap().contains(&unfit))
        });
        let reasons = seen["unhealthy_reasons"].as_array().unwrap();
        assert!(seen["is_healthy"] == false && reasons.contains(&json!("nodes_unfit")), "{seen}");
        let line = format!("node {sick} is unfit: {STALLED} (disk_stalled)");
        assert!(await_problem(cluster, node, &line).contains(&line));
        until(&format!("the page of node {node} names it"), || {
            let member = &page(cluster, node, "/v1/overview")["cluster"]["members"][sick - 1];
            member["unfit"]["cause"] == "disk_stalled" && member["is_down"] == false
        });
    }
    let metrics = page_of(&cluster.node(sick).admin, "/metrics").expect("the sick node serves its metrics").1;
    assert_eq!(series(&metrics, r#"katomic_node_unfit{cause="disk_stalled"}"#), Some(1.0));
    assert!(series(&metrics, "redpanda_storage_disk_free_bytes") > Some(0.0), "the last known figure stays");
    let said = katomic("health").admin(&cluster.node(sick).admin).run().text();
    assert!(said.contains(&format!("unfit: {STALLED} (disk_stalled)")), "{said}");
}

fn await_healthy_everywhere(cluster: &Cluster) {
    for node in 1..=3 {
        until(&format!("node {node} calls the cluster healthy"), || {
            let seen = health(cluster, node);
            json!([seen["is_healthy"], seen["nodes_unfit"], seen["nodes_behind"]]) == json!([true, [], []])
        });
        katomic("cluster status").admin(&cluster.node(node).admin).until_ok();
    }
}

#[test]
fn every_node_names_a_leader_whose_disk_hangs_and_the_sick_node_keeps_answering() {
    let Some(cluster) = Cluster::start_hangable(&[]) else { return };
    let sick = cluster.await_leader();
    let hung = cluster.node(sick).hang_disk();
    await_stalled_everywhere(&cluster, sick);
    let rpk = katomic(&format!("rpk cluster health -X admin.hosts={}", cluster.node(sick).admin)).run();
    let row = rpk.out.lines().find(|line| line.starts_with("Nodes unfit:")).unwrap_or_default();
    assert!(rpk.code == Some(10) && row.contains(&format!("{sick} (disk_stalled)")), "{}", rpk.text());
    drop(hung);
    await_healthy_everywhere(&cluster);
}

#[test]
fn a_follower_that_answers_but_lacks_entries_is_behind_in_health_and_fails_the_status() {
    let Some(cluster) = Cluster::start_hangable(&[]) else { return };
    let topic = cluster.topic_by(1);
    cluster.await_applied();
    let leader = cluster.await_leader();
    let sick = leader % 3 + 1;
    let hung = cluster.node(sick).hang_disk();
    producing::produce(&mut cluster.connect(leader).unwrap(), &topic, vec![(0, batch(NO_PID, -1, &["a"]))], 9);
    for node in 1..=3 {
        let table = await_problem(&cluster, node, &format!("node {sick} is behind"));
        let row = table.lines().find(|line| line.starts_with(&format!("{sick} "))).expect("every member has a row");
        assert_eq!(row.split_whitespace().nth(2), Some("behind"), "{table}");
        until(&format!("node {node} shows the lag"), || {
            let lag_ms = page(&cluster, node, "/v1/cluster/status")["members"][sick - 1]["lag_ms"].as_u64();
            let seen = health(&cluster, node);
            lag_ms >= Some(2_000) && seen["is_healthy"] == false && seen["nodes_behind"] == json!([sick])
        });
    }
    await_stalled_everywhere(&cluster, sick);
    drop(hung);
    await_healthy_everywhere(&cluster);
}
