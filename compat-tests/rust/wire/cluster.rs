//! Three-node clusters: each node's metadata, where it sends clients, and its responses during a leader change.
//!
//! These tests start and kill their own nodes, so they return early if `BOOTSTRAP` is set.

mod forming;

use std::time::Duration;

use kafka_protocol::messages as m;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{BrokerId, GroupId, TopicName};
use kafka_protocol::protocol::StrBytes;

use super::client::{Client, NO_PID, Writer, batch, fresh, records_of};
use super::harness::{Cluster, Signal, found, until};
use super::requests::{init_of, text};

const NOT_LEADER: i16 = 6;
const TIMED_OUT: i16 = 7;
const LOADING: i16 = 14;
const NO_COORDINATOR: i16 = 15;
const NOT_COORDINATOR: i16 = 16;

fn write_of(topic: &TopicName, writer: Writer, sequence: i32, value: &str) -> m::ProduceRequest {
    crate::producing::request(topic, vec![(0, batch(writer, sequence, &[value]))])
}

fn produce(client: &mut Client, topic: &TopicName, value: &str, version: i16) -> Option<m::ProduceResponse> {
    client.ask(&write_of(topic, NO_PID, -1, value), version)
}

/// Produces until it is acknowledged, by whoever leads: stored once, however often it is sent.
pub fn produce_somewhere(cluster: &Cluster, topic: &TopicName, value: &str) {
    let mut writer = None;
    until("a record is acknowledged", || {
        (1..=3).any(|node| {
            let Some(mut client) = cluster.connect(node) else { return false };
            writer = writer.or_else(|| client.new_writer());
            let Some(writer) = writer else { return false };
            let answer = client.ask(&write_of(topic, writer, 0, value), 9);
            answer.is_some_and(|answer| answer.responses[0].partition_responses[0].error_code == 0)
        })
    });
}

pub fn fetch(client: &mut Client, topic: &TopicName, from: i64, rack: &str) -> Option<PartitionData> {
    fetch_within(500, client, topic, from, rack)
}

/// The same by a long poll of so many milliseconds.
fn fetch_within(wait_ms: i32, client: &mut Client, topic: &TopicName, from: i64, rack: &str) -> Option<PartitionData> {
    let request = crate::fetching::request(topic, &[(0, from)]).with_max_wait_ms(wait_ms).with_rack_id(text(rack));
    Some(client.ask(&request, 12)?.responses.remove(0).partitions.remove(0))
}

#[test]
fn every_node_names_the_same_leader_replicas_and_racks() {
    let Some(cluster) = Cluster::start(&[]) else { return };
    let topic = cluster.topic_by(cluster.await_leader() % 3 + 1);
    cluster.while_led(|leader| all_name(&cluster, leader, &topic));
}

fn all_name(cluster: &Cluster, leader: usize, topic: &TopicName) {
    until("all are in step", || {
        (1..=3).all(|node| {
            let Some(metadata) = cluster.metadata(node, Some(topic)) else { return false };
            metadata.topics[0].partitions[0].isr_nodes.len() == 3
        })
    });
    let leader = BrokerId(i32::try_from(leader).unwrap());
    let all = [BrokerId(1), BrokerId(2), BrokerId(3)];
    for node in 1..=3 {
        let metadata = cluster.metadata(node, Some(topic)).unwrap();
        let brokers: Vec<_> = metadata.brokers.iter().map(|broker| broker.rack.as_deref().unwrap_or("-")).collect();
        assert_eq!((metadata.controller_id, brokers), (leader, vec!["r1", "r2", "r3"]));
        let part = &metadata.topics[0].partitions[0];
        assert_eq!((part.leader_id, part.error_code), (leader, 0));
        assert_eq!((&part.replica_nodes[..], &part.isr_nodes[..]), (&all[..], &all[..]));
        assert!(part.leader_epoch >= 1 && part.offline_replicas.is_empty());
        let mut client = cluster.connect(node).unwrap();
        for key_type in [0, 1] {
            let find = m::FindCoordinatorRequest::default().with_key_type(key_type);
            let found = client.ask(&find.with_coordinator_keys(vec![fresh("any")]), 4).unwrap();
            assert_eq!((found.coordinators[0].node_id, found.coordinators[0].error_code), (leader, 0));
        }
        let described = client.ask(&m::DescribeClusterRequest::default(), 1).unwrap();
        assert_eq!((described.controller_id, described.brokers.len()), (leader, 3));
        // Kafka's own tools ask any node.
        use m::describe_quorum_request::{PartitionData, TopicData};
        let log = TopicData::default().with_topic_name(TopicName(StrBytes::from_static_str("__cluster_metadata")));
        let log = log.with_partitions(vec![PartitionData::default()]);
        let quorum = client.ask(&m::DescribeQuorumRequest::default().with_topics(vec![log]), 2).unwrap();
        let part = &quorum.topics[0].partitions[0];
        assert_eq!((quorum.error_code, part.leader_id, part.current_voters.len()), (0, leader, 3));
        assert!(part.high_watermark > 0 && part.current_voters.iter().all(|voter| voter.log_end_offset > 0));
        assert_eq!(quorum.nodes.len(), 3);
    }
}

#[test]
fn a_follower_sends_producers_to_the_leader_and_serves_consumers_of_its_rack() {
    let selector = "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";
    let Some(cluster) = Cluster::start(&[selector]) else { return };
    cluster.while_led(|leader| served_beside(&cluster, leader));
}

fn served_beside(cluster: &Cluster, leader: usize) {
    let follower = leader % 3 + 1;
    let topic = cluster.topic_by(follower);
    let mut at_follower = cluster.connect(follower).unwrap();
    let refused = produce(&mut at_follower, &topic, "lost", 12).unwrap();
    let part = &refused.responses[0].partition_responses[0];
    assert_eq!((part.error_code, part.base_offset), (NOT_LEADER, -1));
    assert_eq!(part.current_leader.leader_id, BrokerId(i32::try_from(leader).unwrap()), "KIP-951");
    assert_eq!(refused.node_endpoints.len(), 1);
    assert_eq!(fetch(&mut at_follower, &topic, 0, "").unwrap().error_code, NOT_LEADER, "no rack, no follower");
    let mut at_leader = cluster.connect(leader).unwrap();
    let written = produce(&mut at_leader, &topic, "kept", 12).unwrap();
    assert_eq!(written.responses[0].partition_responses[0].error_code, 0);
    let rack = format!("r{follower}");
    until("the leader sends the consumer to its rack", || {
        let part = fetch(&mut at_leader, &topic, 0, &rack).unwrap();
        assert_eq!(part.error_code, 0);
        part.preferred_read_replica == BrokerId(i32::try_from(follower).unwrap())
    });
    // A follower that is out of step for a moment sends its consumers back to the leader.
    let mut in_step = |wait_ms, from| {
        let mut fetch = || fetch_within(wait_ms, &mut at_follower, &topic, from, &rack).unwrap();
        found("the follower is in step", || Some(fetch()).filter(|part| part.error_code != NOT_LEADER))
    };
    // Whatever the leader acknowledged arrives within one long poll, if not at once.
    let part = in_step(20_000, 0);
    let values: Vec<_> = records_of(part.records.unwrap()).into_iter().map(|(_, value)| value).collect();
    assert_eq!((part.error_code, part.high_watermark, values), (0, 1, vec!["kept".to_owned()]));
    assert_eq!(in_step(500, 7).error_code, 78);
    assert_eq!(fetch(&mut at_leader, &topic, 7, &rack).unwrap().error_code, 1);
}

/// During a leader change, every response is either correct or a retriable error.
#[test]
fn during_failover_offset_requests_get_correct_offsets_or_retriable_errors() {
    let Some(mut cluster) = Cluster::start(&[]) else { return };
    let topic = cluster.topic_by(1);
    for value in ["a", "b", "c"] {
        produce_somewhere(&cluster, &topic, value);
    }
    let group = GroupId(fresh("group"));
    commit(&cluster, &group, &topic, 2);
    let (leader, epoch) = cluster.while_led(|leader| {
        (leader, cluster.metadata(leader, Some(&topic)).unwrap().topics[0].partitions[0].leader_epoch)
    });
    cluster.kill(leader);
    let rest: Vec<usize> = (1..=3).filter(|node| *node != leader).collect();
    let mut epochs = [epoch; 4];
    let mut told = [false; 3];
    until("a new leader tells all offsets", || {
        for node in &rest {
            // Who begins to lead while it asks the old leader closes the connection.
            let Some(mut metadata) = cluster.metadata(*node, Some(&topic)) else { return false };
            let part = metadata.topics.remove(0).partitions.remove(0);
            assert!(part.leader_epoch >= epochs[*node], "an epoch goes back");
            epochs[*node] = part.leader_epoch;
            let mut client = cluster.connect(*node).unwrap();
            let (code, _, end) = super::offsets::list(&mut client, &topic, 0, -1, 5);
            assert!((code == 0 && end == 3) || (code == NOT_LEADER && end == -1), "ListOffsets {code} {end}");
            told[0] |= code == 0;
            let (code, offset) = super::members::committed(&mut client, &group, &topic);
            let refused = [LOADING, NO_COORDINATOR, NOT_COORDINATOR].contains(&code);
            assert!((code == 0 && offset == 2) || refused, "OffsetFetch {code} {offset}");
            told[1] |= code == 0;
            let part = fetch(&mut client, &topic, 3, "").unwrap();
            let (code, end) = (part.error_code, part.high_watermark);
            assert!((code == 0 && end == 3) || (code == NOT_LEADER && end == -1), "Fetch {code} {end}");
            told[2] |= code == 0;
        }
        told == [true; 3]
    });
    let elected = rest.iter().map(|node| epochs[*node]).max().unwrap();
    assert!(elected > epoch, "a new leader has a new epoch");
}

pub fn commit(cluster: &Cluster, group: &GroupId, topic: &TopicName, offset: i64) {
    let request = crate::members::commit_of(group, topic, offset);
    until("an offset is committed", || {
        (1..=3).any(|node| {
            let answer = cluster.connect(node).and_then(|mut client| client.ask(&request, 8));
            answer.is_some_and(|answer| answer.topics[0].partitions[0].error_code == 0)
        })
    });
}

#[test]
fn a_proxy_serves_all_requests_and_disconnects_on_a_leader_change() {
    let Some(mut cluster) = Cluster::start(&["katomic.proxy=true"]) else { return };
    let (leader, at, topic, mut client) = cluster.while_led(|leader| {
        let at = leader % 3 + 1;
        let (topic, client) = served_by_a_proxy(&cluster, at);
        (leader, at, topic, client)
    });
    cluster.kill(leader);
    assert!(client.ask(&m::MetadataRequest::default(), 9).is_none(), "its client connects anew");
    produce_somewhere(&cluster, &topic, "after");
    until("the record is read through any node", || {
        let Some(part) = cluster.connect(at).and_then(|mut client| fetch(&mut client, &topic, 4, "")) else {
            return false;
        };
        part.error_code == 0 && part.records.is_some_and(|records| records_of(records).len() == 1)
    });
}

/// A topic of four records, and a connection.
fn served_by_a_proxy(cluster: &Cluster, at: usize) -> (TopicName, Client) {
    let topic = cluster.topic_by(at);
    let mut client = cluster.connect(at).unwrap().introduced("kgo");
    for version in [3, 8, 9, 12] {
        let answer = produce(&mut client, &topic, "x", version).unwrap();
        assert_eq!(answer.responses[0].partition_responses[0].error_code, 0, "v{version}");
    }
    let me = BrokerId(i32::try_from(at).unwrap());
    let metadata = cluster.metadata(at, Some(&topic)).unwrap();
    let part = &metadata.topics[0].partitions[0];
    assert_eq!((metadata.brokers.len(), metadata.brokers[0].node_id), (1, me));
    assert_eq!((metadata.controller_id, part.leader_id, part.replica_nodes[0]), (me, me, me));
    assert!(part.isr_nodes.contains(&me));
    let found = client.ask(&m::FindCoordinatorRequest::default().with_key(fresh("any")), 3).unwrap();
    assert_eq!((found.error_code, found.node_id), (0, me));
    // Several requests at once keep their order, whoever answers them.
    let sent = [client.send(&m::MetadataRequest::default(), 9), client.send(&m::DescribeClusterRequest::default(), 0)];
    let both =
        [client.receive::<m::MetadataRequest>(9).unwrap().0, client.receive::<m::DescribeClusterRequest>(0).unwrap().0];
    assert_eq!(both, sent);
    let mut client = cluster.connect(at).unwrap();
    let fetched = fetch(&mut client, &topic, 0, "").unwrap();
    assert_eq!((fetched.error_code, records_of(fetched.records.unwrap()).len()), (0, 4));
    (topic, client)
}

/// Whether a node leads, asked as another node would: what was passed on once is not passed on again.
fn leads(cluster: &Cluster, node: usize) -> bool {
    let mut client = cluster.connect(node).unwrap();
    // Header version 2 with the mark, then ApiVersions v3.
    let greeting = b"\0\0\0\x1b\0\x12\0\x03\0\0\0\x09\0\x04wire\x01\xc1\x96\x01\0\x05wire\x02\x31\0";
    client.write(greeting);
    let (id, _) = client.receive_raw().expect("an answer");
    assert_eq!(id, 9);
    let init = init_of(&m::TransactionalId(fresh("any")), 1_000);
    // A node that begins to lead meanwhile may not say, for it may have been done: it closes the connection.
    client.ask(&init, 4).is_some_and(|answer| answer.error_code == 0)
}

/// Moves leadership to node 1.
fn elect_first(cluster: &Cluster) {
    let elect = m::ElectLeadersRequest::default().with_topic_partitions(None).with_timeout_ms(20_000);
    until("node 1 leads", || {
        // Any node takes it; while nobody leads it is refused as what it is.
        let Some(answer) = cluster.connect(2).and_then(|mut client| client.ask(&elect, 2)) else { return false };
        assert!([0, 41].contains(&answer.error_code), "{}", answer.error_code);
        let moved: Vec<_> = answer.replica_election_results.iter().flat_map(|topic| &topic.partition_result).collect();
        assert!(moved.iter().all(|part| [0, 7, 41, 80].contains(&part.error_code)), "{moved:?}");
        cluster.leader() == Some(1)
    });
}

#[test]
fn elect_leaders_moves_leadership_to_the_preferred_replica() {
    let Some(cluster) = Cluster::start(&[]) else { return };
    let topic = cluster.topic_by(1);
    cluster.while_led(|_| first_leads(&cluster, &topic));
}

fn first_leads(cluster: &Cluster, topic: &TopicName) {
    elect_first(cluster);
    let known = cluster.metadata(1, Some(topic)).unwrap().topics.remove(0).partitions.remove(0);
    assert_eq!(known.leader_id, BrokerId(1));
    use m::elect_leaders_request::TopicPartitions;
    let asked = TopicPartitions::default().with_topic(topic.clone()).with_partitions(vec![0, 9]);
    let again = m::ElectLeadersRequest::default().with_topic_partitions(Some(vec![asked])).with_timeout_ms(20_000);
    let answer = cluster.connect(3).and_then(|mut client| client.ask(&again, 2)).expect("an answer");
    let codes: Vec<_> =
        answer.replica_election_results[0].partition_result.iter().map(|part| part.error_code).collect();
    assert_eq!(codes, [84, 3], "it leads already; there is no partition 9");
}

/// While there is no leader, an admin request waits at the node that received it, and Metadata still names a
/// controller. Without one, librdkafka would not ask again until its metadata expired.
#[test]
fn a_topic_is_created_while_a_leader_is_elected() {
    let Some(mut cluster) = Cluster::start(&[]) else { return };
    let leader = cluster.await_leader();
    let other = leader % 3 + 1;
    cluster.kill(leader);
    cluster.created_by(other, Duration::from_secs(5));
    until("the new leader is known", || {
        let Some(told) = cluster.metadata(other, None) else { return false };
        assert!(told.controller_id.0 > 0, "no controller");
        told.controller_id.0 as usize != leader
    });
}

/// On OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka resends the earlier batches under a new epoch, which duplicates those
/// that were stored. A sequence gap caused by the broker's own refusal therefore gets a retriable error instead.
#[test]
fn a_sequence_gap_caused_by_a_not_leader_error_is_retriable() {
    let Some(cluster) = Cluster::start(&[]) else { return };
    let topic = cluster.topic_by(1);
    let mut codes = [0; 6];
    until("nobody else is elected meanwhile", || {
        codes = refused_and_sent_again(&cluster, &topic);
        codes[0] == NOT_LEADER && !codes[1..].iter().any(|code| [NOT_LEADER, TIMED_OUT].contains(code))
    });
    let (try_again, gap) = (19, 45);
    assert_eq!(codes, [NOT_LEADER, try_again, 0, 0, gap, gap]);
}

/// What node 1 says to number 1 before it leads; then to number 2, behind what it refused itself; to both in order; and
/// to a gap that the client made, on the same connection and on another.
fn refused_and_sent_again(cluster: &Cluster, topic: &TopicName) -> [i16; 6] {
    if cluster.leader() == Some(1) {
        cluster.node(1).signal(Signal::STOP);
        until("another node leads", || [2, 3].iter().any(|node| leads(cluster, *node)));
        cluster.node(1).signal(Signal::CONT);
    }
    let mut first = cluster.connect(1).unwrap();
    let writer = found("a producer id is given", || first.new_writer());
    let code = |client: &mut Client, sequence: i32| {
        let answer = client.ask(&write_of(topic, writer, sequence, &format!("number {sequence}")), 9).unwrap();
        answer.responses[0].partition_responses[0].error_code
    };
    until("number 0 is stored", || {
        [2, 3, 1].iter().any(|node| cluster.connect(*node).is_some_and(|mut client| code(&mut client, 0) == 0))
    });
    let refused = code(&mut first, 1);
    elect_first(cluster);
    let [behind, again, next] = [2, 1, 2].map(|sequence| code(&mut first, sequence));
    [refused, behind, again, next, code(&mut first, 9), code(&mut cluster.connect(1).unwrap(), 9)]
}
