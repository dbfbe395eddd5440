//! A node closes the connections that it cannot serve, and only those.
//!
//! The simulator's scenarios bound the times. `compat-tests/pauses` shows what real clients do then.

use std::time::{Duration, Instant};

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages as m;

use super::client::{Client, NO_PID, batch, hello};
use super::fetching;
use super::harness::http::{self, Reply, page_of, series};
use super::harness::{Cluster, Signal, found, katomic, until};
use super::producing;
use super::requests::{init_of, text};
use super::transactions::transactional_id;

/// Longer than a node keeps a client that it cannot serve.
const WATCHED_FOR: Duration = Duration::from_secs(5);
const RETRY_AFTER: Duration = Duration::from_millis(100);
const RACK_AWARE: &str = "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";

fn sent_away(cluster: &Cluster, node: usize, cause: &str) -> f64 {
    let page = page_of(&cluster.node(node).admin, "/metrics").expect("the node serves its metrics").1;
    series(&page, &format!(r#"katomic_clients_sent_away_total{{cause="{cause}"}}"#)).expect("the series exists")
}

fn metadata(client: &mut Client) -> Option<m::MetadataResponse> {
    client.ask(&m::MetadataRequest::default().with_topics(None), 12)
}

fn heartbeat(client: &mut Client) -> Option<i16> {
    let request = m::HeartbeatRequest::default().with_group_id(m::GroupId(text("g"))).with_member_id(text("m"));
    Some(client.ask(&request, 4)?.error_code)
}

/// Repeats a request and Metadata on one connection, as a client that retries. Returns after how long it was closed.
fn closed_after(mut client: Client, ask: impl Fn(&mut Client) -> Option<()>) -> Option<Duration> {
    let began = Instant::now();
    while began.elapsed() < WATCHED_FOR {
        if ask(&mut client).and_then(|()| metadata(&mut client)).is_none() {
            return Some(began.elapsed());
        }
        std::thread::sleep(RETRY_AFTER);
    }
    None
}

#[test]
fn a_follower_closes_a_connection_that_it_keeps_refusing_and_no_other() {
    let Some(cluster) = Cluster::start(&[RACK_AWARE]) else { return };
    let topic = cluster.topic_by(1);
    let produce = producing::request(&topic, vec![(0, batch(NO_PID, -1, &["a"]))]);
    let fetch = fetching::request(&topic, &[(0, 0)]).with_max_wait_ms(10);
    let (group, member) = (m::GroupId(text("g")), text("m"));
    let share = m::ShareGroupHeartbeatRequest::default().with_group_id(group.clone()).with_member_id(member.clone());
    let share = share.with_subscribed_topic_names(Some(vec![topic.clone()]));
    let share_fetch = m::ShareFetchRequest::default().with_group_id(Some(group)).with_member_id(Some(member));
    let topic_id = cluster.metadata(1, Some(&topic)).unwrap().topics[0].topic_id;
    let first = m::share_fetch_request::FetchTopic::default().with_partitions(vec![Default::default()]);
    let share_fetch = share_fetch.with_topics(vec![first.with_topic_id(topic_id)]);
    let init = init_of(&transactional_id(), 1_000);
    cluster.while_led(|leader| {
        let follower = leader % 3 + 1;
        let in_rack = fetch.clone().with_rack_id(text(&format!("r{follower}")));
        type Ask<'a> = &'a (dyn Fn(&mut Client) -> Option<()> + Sync);
        let cases: [(&str, bool, Ask<'_>); 8] = [
            ("Produce", true, &|client| client.ask(&produce, 9).map(drop)),
            ("Fetch", true, &|client| client.ask(&fetch, 4).map(drop)),
            ("Heartbeat", true, &|client| heartbeat(client).map(drop)),
            ("InitProducerId", true, &|client| client.ask(&init, 4).map(drop)),
            ("ShareGroupHeartbeat", true, &|client| client.ask(&share, 1).map(drop)),
            ("ShareFetch", true, &|client| client.ask(&share_fetch, 1).map(drop)),
            ("only Metadata", false, &|_| Some(())),
            ("a Fetch of its rack", false, &|client| client.ask(&in_rack, 12).map(drop)),
        ];
        std::thread::scope(|scope| {
            for (name, is_refused, ask) in cases {
                let client = cluster.connect(follower).unwrap();
                scope.spawn(move || {
                    let after = closed_after(client, ask);
                    assert_eq!(after.is_some(), is_refused, "{name}");
                    assert!(after.is_none_or(|after| after > Duration::from_secs(2)), "{name}: {after:?}");
                });
            }
        });
        assert!(sent_away(&cluster, follower, "wrong_node") >= 6.0);
        assert!(cluster.node(follower).log().contains("keeps taking this node for the leader"));
    });
}

#[test]
fn a_node_without_a_majority_sends_clients_away_and_commands_name_the_cause() {
    for is_leader_left in [true, false] {
        let Some(mut cluster) = Cluster::start(&["katomic.http.proxy.addr={http}"]) else { return };
        let leader = cluster.await_leader();
        let left = if is_leader_left { leader } else { leader % 3 + 1 };
        let (kafka, http) = (cluster.node(left).kafka.clone(), cluster.node(left).http.clone());
        let mut idle = cluster.connect(left).unwrap().introduced("librdkafka");
        let kept_alive = http::begin(&http, "GET /status/ready", "HTTP/1.1", &["Host: a"], "").unwrap();
        let others = (1..=3).filter(|node| *node != left);
        others.clone().for_each(|node| cluster.kill(node));

        assert!(idle.is_reset());
        let began = Instant::now();
        Reply::read(kept_alive).expect("the response, and the end of the connection");
        let asked = http::begin(&http, "GET /v1/groups/g/offsets", "HTTP/1.1", &["Host: a"], "").unwrap();
        let refused = Reply::read(asked).expect("a response");
        assert!(refused.status == 503 && refused.head.contains("connection: close"), "{refused:?}");
        assert!(began.elapsed() < Duration::from_secs(8), "HTTP clients wait for {:?}", began.elapsed());
        for software in ["librdkafka", "apache-kafka-java"] {
            assert!(cluster.connect(left).unwrap().ask(&hello(software), 3).is_none(), "{software}");
        }
        let mut franz_go = cluster.connect(left).unwrap().introduced("kgo");
        assert_eq!(heartbeat(&mut franz_go), Some(E::NotCoordinator.code()));
        franz_go.send(&m::MetadataRequest::default().with_topics(None), 12);
        assert!(franz_go.is_reset(), "franz-go would take a plain close for a missing login");
        assert!(sent_away(&cluster, left, "no_leader") >= 4.0);

        let all = format!("{kafka},{}", cluster.kafka_addresses().join(","));
        let said = katomic("topic list").bootstrap(&all).run().failed().text();
        assert!(said.contains("no leader") && said.contains("majority"), "{said}");
        let said = katomic("cluster status").admin(&cluster.node(left).admin).run().failed().text();
        assert!(said.contains("the cluster has no leader") && said.contains("is down"), "{said}");
        assert!(cluster.node(left).log().contains("reaches no leader and no majority"));

        others.for_each(|node| cluster.restart(node, &[]));
        until("it takes clients", || cluster.connect(left).unwrap().ask(&hello("librdkafka"), 3).is_some());
    }
}

#[test]
fn a_follower_keeps_its_clients_through_an_election_and_never_names_the_dead_leader() {
    let Some(mut cluster) = Cluster::start(&[]) else { return };
    cluster.topic_by(1);
    let dead = cluster.await_leader();
    let mut client = cluster.connect(dead % 3 + 1).unwrap().introduced("librdkafka");
    // A leader that is stopped first closes no connection, like one whose end a client notices before the follower.
    cluster.node(dead).signal(Signal::STOP);
    until("the leader has stopped", || {
        std::fs::read_to_string(cluster.node(dead).proc_file("status")).unwrap().contains("T (stopped)")
    });
    std::thread::sleep(RETRY_AFTER);
    let asked = client.send(&m::MetadataRequest::default().with_topics(None), 12);
    cluster.kill(dead);
    let (answered, response) = client.receive::<m::MetadataRequest>(12).expect("the connection stays");
    let named = response.topics[0].partitions[0].leader_id.0;
    assert_eq!((answered, named), (asked, found("a leader serves", || cluster.leader()) as i32));
    assert_eq!(closed_after(client, |_| Some(())), None);
}

#[test]
fn only_librdkafka_loses_its_connection_in_place_of_not_coordinator_for_offset_fetch() {
    let Some(cluster) = Cluster::start(&[]) else { return };
    let leader = cluster.await_leader();
    let follower = leader % 3 + 1;
    let request = m::OffsetFetchRequest::default().with_group_id(m::GroupId(text("g"))).with_topics(None);
    let code = |node, software| {
        let mut client = cluster.connect(node).unwrap().introduced(software);
        client.ask(&request, 7).map(|response| response.error_code)
    };
    for software in ["librdkafka", "confluent-kafka-python"] {
        until("the leader answers", || code(leader, software) == Some(0));
        assert_eq!(code(follower, software), None, "{software}");
    }
    for software in ["apache-kafka-java", "kgo", "sarama"] {
        assert_eq!(code(follower, software), Some(E::NotCoordinator.code()), "{software}");
    }
    // librdkafka handles the error in its other requests.
    let mut member = cluster.connect(follower).unwrap().introduced("librdkafka");
    assert_eq!(heartbeat(&mut member), Some(E::NotCoordinator.code()));
}
