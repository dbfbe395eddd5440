//! Maintenance mode and the replacement of a voter, requested through any node.

use kafka_protocol::messages as m;
use kafka_protocol::protocol::StrBytes;
use serde_json::{Value, json};

use super::harness::http::{asked, page_of};
use super::harness::{Cluster, Katomic, found, katomic, until};

fn broker(cluster: &Cluster, asked_node: usize, id: usize) -> Value {
    let (code, body) = page_of(&cluster.node(asked_node).admin, &format!("/v1/brokers/{id}")).expect("it runs");
    assert_eq!(code, 200, "{body}");
    serde_json::from_str(&body).expect("JSON")
}

/// Returns `katomic cluster` with the admin address of that node.
fn command(cluster: &Cluster, node: usize, args: &[&str]) -> Katomic {
    katomic("cluster").admin(&cluster.node(node).admin).args(args)
}

#[test]
fn maintenance_mode_drains_a_leader_and_every_node_reports_it() {
    let Some(cluster) = Cluster::start(&[]) else { return };
    let leader = cluster.await_leader();
    let other = leader % 3 + 1;
    let said = command(&cluster, other, &["maintenance", "enable", &leader.to_string()]).until_ok();
    assert!(said.contains("another one leads"), "{said}");
    until("every node says so", || {
        let drained = json!({ "draining": true, "finished": true, "errors": false });
        (1..=3).all(|node| broker(&cluster, node, leader)["maintenance_status"] == drained)
    });
    let idle = json!({ "draining": false, "finished": false, "errors": false });
    assert_eq!(broker(&cluster, leader, other)["maintenance_status"], idle);
    let own = |node: usize| page_of(&cluster.node(node).admin, "/v1/maintenance").expect("it runs").1;
    assert!(own(leader).contains(r#""draining":true"#) && own(other).contains(r#""draining":false"#));
    until("another one serves", || cluster.leader().is_some_and(|now| now != leader));
    let table = command(&cluster, other, &["status"]).run().text();
    assert_eq!(table.matches("voter, in maintenance").count(), 1, "{table}");

    let ask = |node: usize, method: &str, id: usize| {
        let path = format!("/v1/brokers/{id}/maintenance");
        // An election may come at any time: such a refusal says that one shall ask again.
        found("somebody decides", || {
            let answer = asked(&cluster.node(node).admin, method, &path).expect("it runs");
            (![409, 503, 504].contains(&answer.0)).then_some(answer)
        })
    };
    let (code, body) = ask(leader, "PUT", other);
    assert!(code == 400 && body.contains(&format!("node {leader} is in maintenance")), "{code} {body}");
    assert_eq!(ask(other, "PUT", 9).0, 404);
    assert_eq!(page_of(&cluster.node(1).admin, "/v1/brokers/9").expect("it runs").0, 404);
    assert_eq!(ask(leader, "DELETE", leader).0, 200);
    until("every node knows its end", || {
        (1..=3).all(|node| broker(&cluster, node, leader)["maintenance_status"] == idle)
    });
    command(&cluster, other, &["transfer", "--to", &leader.to_string()]).until_ok();
}

/// Its metadata would list only itself and no topic, and librdkafka would then forget the other brokers.
#[test]
fn an_empty_node_serves_no_metadata_until_it_has_joined_its_cluster() {
    let Some(mut cluster) = Cluster::start(&[]) else { return };
    let topic = cluster.topic_by(1);
    let other = cluster.await_leader();
    let node = other % 3 + 1;
    cluster.kill(node);
    command(&cluster, other, &["remove", &node.to_string()]).until_ok();
    cluster.empty(node);
    let ready = |cluster: &Cluster| page_of(&cluster.node(node).admin, "/v1/status/ready");
    until("it runs", || ready(&cluster).is_some_and(|(code, _)| code == 503));
    assert_eq!(cluster.metadata(node, Some(&topic)), None, "it has nothing to tell");

    let add = ["add", "--node-id", &node.to_string(), &cluster.node(node).rpc];
    command(&cluster, other, &add).until_ok();
    let first = found("it answers", || cluster.metadata(node, Some(&topic)));
    assert_eq!((first.brokers.len(), first.topics[0].error_code), (3, 0), "{first:?}");
    until("it is ready", || ready(&cluster).is_some_and(|(code, _)| code == 200));
}

/// Asks for a change of members until it is made. One that was, although nobody could say so in time, is `already` so.
fn change(what: &str, already: i16, mut ask: impl FnMut() -> Option<i16>) {
    const TIMED_OUT: i16 = 7;
    let mut late = false;
    until(what, || {
        let code = ask().unwrap_or(TIMED_OUT);
        late |= code == TIMED_OUT;
        code == 0 || (late && code == already)
    });
}

#[test]
fn a_removed_node_closes_its_clients_connections() {
    let Some(cluster) = Cluster::start(&[]) else { return };
    let (node, versions) = (cluster.await_leader(), m::ApiVersionsRequest::default());
    let mut client = cluster.connect(node).expect("it runs");
    assert!(client.ask(&versions, 0).is_some());
    command(&cluster, node % 3 + 1, &["remove", &node.to_string()]).until_ok();
    until("it closes the old connection", || client.ask(&versions, 0).is_none());
    until("it closes a new one", || cluster.metadata(node, None).is_none());
}

/// Sends the requests that `kafka-metadata-quorum` sends for `remove-controller` and `add-controller`.
#[test]
fn remove_raft_voter_and_add_raft_voter_replace_a_voter() {
    let Some(mut cluster) = Cluster::start(&[]) else { return };
    let other = cluster.await_leader();
    let node = other % 3 + 1;
    let voters = |cluster: &Cluster| cluster.metadata(other, None).map(|answer| answer.brokers.len());
    cluster.kill(node);
    let remove = m::RemoveRaftVoterRequest::default().with_cluster_id(None).with_voter_id(node as i32);
    change("it is no voter any more", 127, || Some(cluster.connect(other)?.ask(&remove, 0)?.error_code));
    until("clients are told of two", || voters(&cluster) == Some(2));
    cluster.empty(node);

    let (host, port) = cluster.node(node).rpc.rsplit_once(':').expect("an address");
    let listener = m::add_raft_voter_request::Listener::default()
        .with_name(StrBytes::from_static_str("CONTROLLER"))
        .with_host(StrBytes::from(host.to_owned()))
        .with_port(port.parse().expect("a port"));
    let add = m::AddRaftVoterRequest::default()
        .with_cluster_id(None)
        .with_voter_id(node as i32)
        .with_timeout_ms(10_000)
        .with_listeners(vec![listener]);
    change("it is a member again, as clients ask", 126, || Some(cluster.connect(other)?.ask(&add, 0)?.error_code));
    until("clients are told of three", || voters(&cluster) == Some(3));
    // It follows at once, and votes when it has caught up: DUPLICATE_VOTER says that it does.
    until("it votes", || {
        cluster.connect(other).and_then(|mut client| client.ask(&add, 0)).is_some_and(|answer| answer.error_code == 126)
    });
}
