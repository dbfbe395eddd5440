//! What a node answers from its own copy of the users and ACLs.

use super::*;
use crate::harness::Signal;

/// Returns the salt with which a node challenges a user.
fn salt(address: &str, user: &str) -> Option<String> {
    let mut client = Client::connect(address).unwrap();
    client.ask(&m::SaslHandshakeRequest::default().with_mechanism(text("SCRAM-SHA-256")), 1)?;
    let first = m::SaslAuthenticateRequest::default().with_auth_bytes(format!("n,,n={user},r=x").into());
    Some(String::from_utf8_lossy(&client.ask(&first, 2)?.auth_bytes).split(',').nth(1)?.to_owned())
}

#[test]
fn a_secured_node_without_a_leader_disconnects_clients_instead_of_using_stale_credentials() {
    let mut cluster = Secured::new(3, &[]);
    cluster.restart();
    cluster.run("user create ann");
    until("the first node knows the user", || {
        plain(&mut cluster.connect(), "ann", PASSWORD).is_some_and(|it| it.error_code == 0)
    });
    let mut ann = cluster.log_in("ann");
    cluster.nodes[1..].iter_mut().for_each(Machine::kill);
    until("a request is not judged", || {
        ann.ask(&m::FindCoordinatorRequest::default().with_key(text("g")), 3).is_none()
    });
    // The node sends its clients away a little before its users count as stale.
    until("a login is not judged", || plain(&mut cluster.connect(), "ann", PASSWORD).is_none());
    assert_eq!(ports::http(&cluster, 0, "GET /v1/security/users", Some("admin"), "").0, 503);
}

#[test]
fn the_handshake_of_a_client_that_would_give_up_waits_until_the_node_is_current() {
    let mut cluster = Secured::new(3, &[]);
    cluster.restart();
    cluster.run("user create ann");
    let logs_in = |mut client: Client| plain(&mut client, "ann", PASSWORD).map(|it| it.error_code);
    until("the first node knows the user", || logs_in(cluster.connect()) == Some(0));
    cluster.nodes[1..].iter().for_each(|node| node.signal(Signal::STOP));
    // A closed login alone does not show it: before that, the node closes all connections to send its clients away.
    let stale_closes = || {
        let page = ports::http(&cluster, 0, "GET /metrics", None, "").1;
        crate::harness::http::series(&page, r#"katomic_connections_closed_total{reason="catching_up"}"#)
    };
    let before = stale_closes();
    until("its users count as stale", || {
        logs_in(cluster.connect().introduced("other")).is_none() && stale_closes() > before
    });
    let handshake = m::SaslHandshakeRequest::default().with_mechanism(text("PLAIN"));
    assert!(cluster.connect().ask(&handshake, 1).is_none(), "KafkaJS takes a later close for a wrong password");

    let mut waiting = cluster.connect();
    waiting.send(&handshake, 1);
    cluster.nodes[1..].iter().for_each(|node| node.signal(Signal::CONT));
    assert_eq!(waiting.receive::<m::SaslHandshakeRequest>(1).expect("an answer").1.error_code, 0);
}

#[test]
fn the_salt_of_an_unknown_user_is_the_same_on_all_nodes_and_after_a_restart() {
    let (mut cluster, mut agreed) = (Secured::new(3, &[]), Vec::new());
    for _ in 0..2 {
        cluster.restart();
        until("the nodes agree", || {
            let all: Vec<_> = cluster.nodes.iter().map(|node| salt(&node.kafka, "nobody")).collect();
            all.iter().all(|it| it.is_some() && *it == all[0]).then(|| agreed.push(all[0].clone())).is_some()
        });
    }
    assert!(agreed[0] == agreed[1] && agreed[0] != salt(&cluster.nodes[0].kafka, "another"));
    assert!(!ports::http(&cluster, 0, "GET /v1/cluster_config", Some("admin"), "").1.contains("seed"));
}
