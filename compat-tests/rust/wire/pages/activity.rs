//! The chart of commits on the status page.

use serde_json::{Value, json};

use crate::client::{NO_PID, batch};
use crate::harness::http::json_page;
use crate::harness::{Cluster, found, until};
use crate::producing;

/// Enough that the few other entries of a test cannot make up for one leader's writes.
const WRITES: usize = 100;

fn activity(cluster: &Cluster, node: usize) -> Option<Value> {
    json_page(&cluster.node(node).admin, "/v1/overview/activity").filter(|seen| seen["points"].is_array())
}

/// Returns the area below the chart's line.
fn commits(seen: &Value) -> usize {
    let of = |point: &Value| point["commits_per_second"].as_f64().unwrap() * point["length_ms"].as_f64().unwrap();
    (seen["points"].as_array().unwrap().iter().map(of).sum::<f64>() / 1000.0).round() as usize
}

/// Writes one entry at a time at the present leader, and returns that node.
fn write(cluster: &Cluster) -> usize {
    cluster.while_led(|leader| {
        let topic = cluster.topic_by(leader);
        let mut client = cluster.connect(leader).unwrap();
        for _ in 0..WRITES {
            producing::produce(&mut client, &topic, vec![(0, batch(NO_PID, -1, &["a"]))], 9);
        }
        leader
    })
}

#[test]
fn every_node_draws_the_commits_of_earlier_leaders_also_after_their_death_and_its_own_restart() {
    let Some(mut cluster) = Cluster::start(&[]) else { return };
    let first = write(&cluster);
    cluster.transfer(first, first % 3 + 1);
    write(&cluster);
    let has_all = |cluster: &Cluster, node| activity(cluster, node).filter(|seen| commits(seen) >= 2 * WRITES);
    until("every node has the commits of both leaders", || (1..=3).all(|node| has_all(&cluster, node).is_some()));

    cluster.kill(first);
    let restarted = (first + 1) % 3 + 1;
    cluster.restart(restarted, &[]);
    let seen = found("the restarted node has copied them", || has_all(&cluster, restarted));
    let entries =
        found("a leader", || json_page(&cluster.node(cluster.leader()?).admin, "/v1/cluster/status")?["last"].as_u64());
    assert!(commits(&seen) as u64 <= entries, "no commit counts twice: {entries} entries, {seen}");
    let is_handover = |change: &Value| json!([change["from"], change["to"]]) == json!([first, first % 3 + 1]);
    assert!(seen["leader_changes"].as_array().unwrap().iter().any(is_handover), "{seen}");
    for point in seen["points"].as_array().unwrap().iter().filter(|point| point["commits_per_second"] != 0.0) {
        let mean_ms = point["mean_ms"].as_f64().unwrap();
        assert!(mean_ms > 0.0 && mean_ms <= point["slowest_ms"].as_f64().unwrap(), "{point}");
    }
}
