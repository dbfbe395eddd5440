//! Every close of a connection has a reason in the log and in one counter, and some clients are spared a close.
//!
//! `compat-tests/closes` shows what real clients do after each.

use std::collections::BTreeSet;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages as m;

use super::client::{Client, NO_PID, batch, hello};
use super::harness::http::{page_of, series};
use super::harness::{Cluster, katomic, until};
use super::producing;
use super::requests::text;

const ACLS: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const OPEN_WITHOUT_ACLS: &str = "allow.everyone.if.no.acl.found=true";

fn closes(cluster: &Cluster, node: usize, reason: &str) -> f64 {
    let page = page_of(&cluster.node(node).admin, "/metrics").expect("the node serves its metrics").1;
    series(&page, &format!(r#"katomic_connections_closed_total{{reason="{reason}"}}"#)).expect("the series exists")
}

/// Kills two nodes, and returns the third once it sends its clients away.
fn left_alone(cluster: &mut Cluster) -> usize {
    cluster.await_applied();
    let left = cluster.await_leader() % 3 + 1;
    (1..=3).filter(|node| *node != left).for_each(|node| cluster.kill(node));
    until("it has no leader", || cluster.connect(left).unwrap().ask(&hello("librdkafka"), 3).is_none());
    left
}

#[test]
fn a_close_is_counted_once_and_logged_with_its_reason() {
    let Some(cluster) = Cluster::start(&[]) else { return };
    let (topic, leader) = (cluster.topic_by(1), cluster.await_leader());
    let follower = leader % 3 + 1;
    let without_acks = producing::request(&topic, vec![(0, batch(NO_PID, -1, &["a"]))]).with_acks(0);
    let offsets = m::OffsetFetchRequest::default().with_group_id(m::GroupId(text("g"))).with_topics(None);
    type Cause<'a> = &'a dyn Fn(&mut Client);
    let cases: [(&str, Cause<'_>); 5] = [
        ("unsupported", &|client| _ = client.send_raw(9_999, 0, &[])),
        ("malformed", &|client| client.write(b"GET / HTTP/1.1\r\n\r\n")),
        ("produce_failed", &|client| _ = client.send(&without_acks, 9)),
        ("stuck_consumer", &|client| _ = client.send(&offsets, 7)),
        ("rebootstrap", &|client| {
            client.send_raw(18, 5, b"\x05wire\x021\x08another\0\0\0\x01\0");
            client.receive_raw().expect("the response comes first");
        }),
    ];
    for (reason, cause) in cases {
        assert_eq!(closes(&cluster, follower, reason), 0.0, "{reason}");
        let mut client = cluster.connect(follower).unwrap().introduced("librdkafka");
        cause(&mut client);
        assert!(client.is_closed(), "{reason}");
        assert_eq!(closes(&cluster, follower, reason), 1.0, "{reason}");
        let is_its_line = |line: &str| line.contains("connection closed") && line.contains(reason);
        until(reason, || cluster.node(follower).log().lines().any(is_its_line));
    }
    assert_eq!(closes(&cluster, follower, "internal"), 0.0);
}

#[test]
fn a_client_that_would_give_up_after_a_close_is_referred_to_the_other_nodes() {
    for settings in [&[][..], &[ACLS, OPEN_WITHOUT_ACLS]] {
        let Some(mut cluster) = Cluster::start(settings) else { return };
        let topic = cluster.topic_by(1);
        let left = left_alone(&mut cluster);
        let others = BTreeSet::from_iter((1..=3).filter(|node| *node != left as i32));
        let connect = || cluster.connect(left).unwrap();
        if !settings.is_empty() {
            until("its ACLs may be outdated", || connect().ask(&hello("kgo"), 3).unwrap().error_code != 0);
        }
        let find = m::FindCoordinatorRequest::default().with_key(text("g"));
        for mut client in [connect(), connect().introduced("sarama")] {
            let found = [(); 2].map(|()| client.ask(&find, 2).expect("an answer").node_id.0);
            assert_eq!(BTreeSet::from(found), others, "either may be down");
            let metadata = client.ask(&m::MetadataRequest::default().with_topics(None), 9).expect("an answer");
            assert_eq!(BTreeSet::from_iter(metadata.brokers.iter().map(|it| it.node_id.0)), others);
            let first = &metadata.topics.iter().find(|it| it.name.as_ref() == Some(&topic)).unwrap().partitions[0];
            assert!(first.error_code == 0 && first.leader_epoch == -1 && others.contains(&first.leader_id.0));
        }
        assert!(connect().introduced("other").ask(&find, 2).is_none());
    }
}

#[test]
fn a_proxy_without_a_leader_names_itself_and_closes_at_the_next_other_request() {
    let Some(mut cluster) = Cluster::start(&["katomic.proxy=true"]) else { return };
    let topic = cluster.topic_by(1);
    let left = left_alone(&mut cluster);
    let mut client = cluster.connect(left).unwrap();
    let metadata = client.ask(&m::MetadataRequest::default().with_topics(None), 9).expect("an answer");
    let first = &metadata.topics.iter().find(|it| it.name.as_ref() == Some(&topic)).unwrap().partitions[0];
    assert_eq!((first.error_code, first.leader_id.0), (0, left as i32));
    let found = client.ask(&m::FindCoordinatorRequest::default().with_key(text("g")), 2).expect("an answer");
    assert_eq!((found.error_code, found.node_id.0), (0, left as i32));
    client.send(&m::HeartbeatRequest::default().with_group_id(m::GroupId(text("g"))), 4);
    assert!(client.is_reset());
}

#[test]
fn a_referral_describes_no_topic_that_the_acls_hide() {
    let Some(mut cluster) = Cluster::start(&[ACLS, OPEN_WITHOUT_ACLS]) else { return };
    let (open, hidden) = (cluster.topic_by(1), cluster.topic_by(1));
    let acl = m::create_acls_request::AclCreation::default()
        .with_resource_type(2)
        .with_resource_name(hidden.0.clone())
        .with_resource_pattern_type(3)
        .with_principal(text("User:other"))
        .with_host(text("*"))
        .with_operation(2)
        .with_permission_type(3);
    let request = m::CreateAclsRequest::default().with_creations(vec![acl]);
    assert_eq!(cluster.connect(1).unwrap().ask(&request, 2).unwrap().results[0].error_code, 0);
    let listed = |cluster: &Cluster, node| {
        let metadata = cluster.connect(node).unwrap().ask(&m::MetadataRequest::default().with_topics(None), 9).unwrap();
        [&open, &hidden].map(|topic| metadata.topics.iter().any(|it| it.name.as_ref() == Some(topic)))
    };
    until("every node has the ACL", || (1..=3).all(|node| listed(&cluster, node) == [true, false]));
    let left = left_alone(&mut cluster);
    assert_eq!(listed(&cluster, left), [true, false]);
}

#[test]
fn a_removed_node_refuses_connections() {
    let Some(cluster) = Cluster::start(&[]) else { return };
    let leader = cluster.await_leader();
    let removed = leader % 3 + 1;
    let mut client = cluster.connect(removed).unwrap().introduced("kgo");
    katomic(&format!("cluster remove {removed}")).admin(&cluster.node(leader).admin).until_ok();
    until("it has stopped listening", || cluster.connect(removed).is_none());
    assert!(client.ask(&m::HeartbeatRequest::default().with_group_id(m::GroupId(text("g"))), 4).is_none());
    assert!(closes(&cluster, removed, "removed") >= 1.0);
}

#[test]
fn a_node_that_cannot_authorize_tells_franz_go_at_api_versions() {
    let Some(mut cluster) = Cluster::start(&[ACLS, OPEN_WITHOUT_ACLS]) else { return };
    let left = left_alone(&mut cluster);
    let code = |software| cluster.connect(left).unwrap().ask(&hello(software), 3).map(|it| it.error_code);
    until("its ACLs may be outdated", || code("kgo") == Some(E::LeaderNotAvailable.code()));
    assert_eq!(code("sarama"), Some(0));

    let (mut other, before) = (cluster.connect(left).unwrap(), closes(&cluster, left, "catching_up"));
    other.send(&m::HeartbeatRequest::default().with_group_id(m::GroupId(text("g"))), 4);
    assert!(other.is_reset(), "franz-go would take a plain close for a missing login");
    assert_eq!(closes(&cluster, left, "catching_up"), before + 1.0);
}
