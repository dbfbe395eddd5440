//! What the status page says about the protection of transactions.

use serde_json::{Value, json};

use crate::harness::http::json_page;
use crate::harness::{Cluster, Node, found, until};

/// Waits until a node reports this protection and reason, and returns its field `standby`.
fn await_protection(admin: &str, expected: &Value) -> Value {
    found(&format!("the page says {expected}"), || {
        let standby = json_page(admin, "/v1/overview/nodes")?["standby"].clone();
        (json!([standby["protection"], standby["reason"]]) == *expected).then_some(standby)
    })
}

#[test]
fn a_single_node_says_why_it_has_no_standby() {
    let cases = [
        ("--mode dev", "katomic.txn.staging=auto", ["none", "single_node"]),
        ("--mode production", "katomic.txn.staging=auto", ["log", "single_node"]),
        ("--mode production", "katomic.txn.staging=memory", ["none", "staging"]),
        ("--mode dev", "katomic.txn.staging=replicated", ["log", "staging"]),
        ("--mode dev", "katomic.feature.level.max=4", ["log", "feature_level"]),
    ];
    for (flags, setting, [protection, reason]) in cases {
        let Some(broker) = Node::serve().flags(flags).settings(&[setting]).start_own() else { return };
        let standby = await_protection(broker.admin().expect("ours"), &json!([protection, reason]));
        let expected =
            json!({ "protection": protection, "reason": reason, "holders": [], "bytes": 0, "recovered": 0, "lost": 0 });
        assert_eq!(standby, expected);
        assert_eq!(broker.json("/v1/overview")["standby"], expected);
        assert_eq!(broker.metric("katomic_txn_protected"), Some(if protection == "log" { 1.0 } else { 0.0 }));
    }
}

#[test]
fn only_the_leader_names_the_holders_of_the_standby_and_it_logs_while_one_is_down() {
    let Some(mut cluster) = Cluster::start(&[]) else { return };
    // A busy machine may elect another leader at any time, so each attempt asks which node leads.
    let await_at_leader = |cluster: &Cluster, protection: &str, reason: Value, holders: Vec<usize>| {
        let expected = json!([protection, reason, holders]);
        until(&format!("the leader's page says {expected}"), || {
            let page = cluster.leader().and_then(|node| json_page(&cluster.node(node).admin, "/v1/overview/nodes"));
            let standby = page.unwrap_or_default()["standby"].clone();
            json!([standby["protection"], standby["reason"], standby["holders"]]) == expected
        });
    };
    await_at_leader(&cluster, "standby", Value::Null, vec![1, 2, 3]);
    let follower = found("a follower's page names no protection", || {
        let follower = cluster.leader()? % 3 + 1;
        let standby = json_page(&cluster.node(follower).admin, "/v1/overview/nodes")?["standby"].clone();
        let seen = json!([standby["protection"], standby["reason"], standby["holders"]]);
        (seen == json!([null, null, []])).then_some(follower)
    });
    cluster.kill(follower);
    await_at_leader(&cluster, "log", json!("missing_voters"), (1..=3).filter(|node| *node != follower).collect());
    cluster.restart(follower, &[]);
    await_at_leader(&cluster, "standby", Value::Null, vec![1, 2, 3]);
}
