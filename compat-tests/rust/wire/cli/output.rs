//! `--json` of the commands that use the admin port or a data directory.

use super::*;

/// Runs a command with `--json`, and returns the one document that it prints.
pub(super) fn document(broker: &Broker, args: &[&str]) -> Value {
    serde_json::from_str(&done(broker, &[args, &["--json"]].concat(), "")).expect("one JSON document")
}

#[test]
fn cli_commands_for_the_admin_port_print_json_on_request() {
    let mut broker = Broker::start();
    let Some(admin) = broker.admin().map(str::to_owned) else { return };
    let ask = |args: &[&str]| document(&broker, &[args, &["--admin-addr", &admin]].concat());
    until("the node is ready", || broker.cli(&["health", "--admin-addr", &admin]).run().out == "ready\n");
    assert_eq!(ask(&["health"]), json!({ "ready": true, "message": "ready" }));
    let id = ask(&["cluster", "status"])["leader"].clone();
    let early = done(&broker, &["cluster", "--json", "status", "--admin-addr", &admin], "");
    assert_eq!(serde_json::from_str::<Value>(&early).expect("JSON")["leader"], id);
    let allowed = ask(&["cluster", "maintenance", "disable", &id.to_string()]);
    assert_eq!(allowed, json!({ "node_id": id, "done": format!("node {id} may lead") }));
    let top = ask(&["top", "--count", "1"]);
    assert_eq!((&top["cluster"]["leader"], &top["activity"]["open_transactions"]), (&id, &json!(0)));

    broker.kill();
    let Output { is_ok, out, .. } = broker.cli(&["health", "--json", "--admin-addr", &admin]).run();
    assert_eq!((is_ok, &serde_json::from_str::<Value>(&out).expect("JSON")["ready"]), (false, &json!(false)));
}

#[test]
fn the_fork_command_prints_its_plan_and_result_as_json() {
    let mut broker = Broker::start();
    let Some(dir) = broker.data_dir() else { return };
    broker.topic(1);
    broker.kill();
    let Output { is_ok, out, .. } = broker.cli(&["fork", dir.to_str().expect("text"), "--json"]).run();
    let plan: Value = serde_json::from_str(&out).expect("JSON");
    assert!(!is_ok && plan["new_cluster_id"].is_null() && plan["last_index"].as_u64() > Some(0), "{plan}");
    let forked = document(&broker, &["fork", dir.to_str().expect("text"), "--execute"]);
    assert_eq!(forked["cluster_id"], plan["cluster_id"]);
    assert!(forked["new_cluster_id"].is_string() && forked["new_cluster_id"] != plan["cluster_id"], "{forked}");
}
