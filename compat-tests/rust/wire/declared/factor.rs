//! A topic lists as many replicas as were last asked for, while every node stores it.

use kafka_protocol::error::ResponseError as E;
use m::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use m::create_topics_request::CreatableReplicaAssignment;
use serde_json::json;

use super::*;
use crate::changing::{DELETE, SET, change};
use crate::client::{NO_PID, batch, fresh, records_of};
use crate::cluster::{fetch, produce_somewhere};
use crate::harness::http::json_page;
use crate::harness::{Broker, katomic};
use crate::requests::{TOPIC, creation_of};
use crate::{fetching, link, producing};

/// A request for an existing topic.
#[derive(Debug)]
enum Ask {
    Set(&'static str),
    Delete(&'static str),
    /// AlterConfigs with this one setting.
    Replace(&'static str, &'static str),
    Grow(i32, Option<&'static [i32]>),
    /// The replicas of the first partitions, and whether the factor may change.
    Reassign(&'static [&'static [i32]], bool),
}

impl Ask {
    fn send(&self, client: &mut Client, topic: &str) -> Option<E> {
        use m::alter_configs_request::{AlterConfigsResource, AlterableConfig};
        E::try_from_code(match *self {
            Ask::Set(value) => change(client, TOPIC, topic, &[("replication.factor", SET, Some(value))], 1),
            Ask::Delete(setting) => change(client, TOPIC, topic, &[(setting, DELETE, None)], 1),
            Ask::Replace(setting, value) => {
                let config = AlterableConfig::default().with_name(text(setting)).with_value(Some(text(value)));
                let of = AlterConfigsResource::default().with_resource_type(TOPIC).with_resource_name(text(topic));
                let request = m::AlterConfigsRequest::default().with_resources(vec![of.with_configs(vec![config])]);
                client.ask(&request, 1).unwrap().responses[0].error_code
            }
            Ask::Grow(count, nodes) => grow(client, topic, count, nodes),
            Ask::Reassign(lists, may_change) => {
                let parts = (0..).zip(lists).map(|(at, nodes)| {
                    ReassignablePartition::default().with_partition_index(at).with_replicas(Some(ids(nodes)))
                });
                let topic = ReassignableTopic::default().with_name(name(topic)).with_partitions(parts.collect());
                let request = m::AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
                let response = client.ask(&request.with_allow_replication_factor_change(may_change), 1).unwrap();
                response.responses[0].partitions[0].error_code
            }
        })
    }
}

/// Creates a topic of one partition.
fn created(cluster: &Cluster, factor: i16) -> m::TopicName {
    cluster.while_led(|leader| {
        let topic = name(&fresh("declared"));
        assert_eq!(cluster.connect(leader).unwrap().create_topic(topic_with(&topic, 1, factor, &[])), 0);
        topic
    })
}

/// Waits until a node lists so many replicas, all in sync and the leader first, in both kinds of response.
fn await_listed(cluster: &Cluster, node: usize, topic: &str, count: usize) {
    let named = m::describe_topic_partitions_request::TopicRequest::default().with_name(name(topic));
    let request = m::DescribeTopicPartitionsRequest::default().with_topics(vec![named]);
    let is_listed = || {
        let part = cluster.metadata(node, Some(&name(topic)))?.topics.pop()?.partitions.pop()?;
        let described = cluster.connect(node)?.ask(&request, 0)?.topics.pop()?.partitions.pop()?;
        Some(
            (part.replica_nodes.len(), part.isr_nodes.len(), part.replica_nodes[0]) == (count, count, part.leader_id)
                && part.replica_nodes.iter().all(|id| part.isr_nodes.contains(id))
                && (described.replica_nodes, described.isr_nodes) == (part.replica_nodes, part.isr_nodes),
        )
    };
    until(&format!("node {node} lists {count} replicas"), || is_listed() == Some(true));
}

#[test]
fn the_replication_factor_is_that_of_the_last_request_that_named_one() {
    let Some(cluster) = cluster(&[]) else { return };
    let (bad_factor, bad_lists) = (Some(E::InvalidReplicationFactor), Some(E::InvalidReplicaAssignment));
    cluster.while_led(|leader| {
        let mut client = cluster.connect(leader).unwrap();
        let new = |factor, settings| topic_with(&fresh("declared"), -1, factor, settings);
        let assigned = vec![CreatableReplicaAssignment::default().with_broker_ids(ids(&[3, 2]))];
        for (topic, count) in [
            (new(1, &[]), 1),
            (new(-1, &[]), 3),
            (new(-1, &[]).with_assignments(assigned), 2),
            (new(-1, &[("replication.factor", "2")]), 2),
        ] {
            let result = client.ask(&creation_of(topic), 7).unwrap().topics.remove(0);
            assert_eq!(result.replication_factor, count as i16);
            assert!(result.configs.unwrap().iter().all(|it| it.config_source != 1), "the factor is no setting");
            (1..=3).for_each(|node| await_listed(&cluster, node, &result.name, count));
        }
        let (topic, mut follower) = (created(&cluster, 1), cluster.connect(leader % 3 + 1).unwrap());
        for (ask, error, count) in [
            (Ask::Grow(2, None), None, 1),
            (Ask::Replace("retention.ms", "5000000"), None, 1),
            (Ask::Replace("katomic.declared.replicas", "1"), Some(E::InvalidConfig), 1),
            (Ask::Delete("katomic.declared.replicas"), None, 1),
            (Ask::Reassign(&[&[2, 3], &[3, 1]], false), bad_factor, 1),
            (Ask::Reassign(&[&[2, 3], &[3]], true), bad_lists, 1),
            (Ask::Reassign(&[&[2, 3], &[3, 1]], true), None, 2),
            (Ask::Delete("retention.ms"), None, 2),
            (Ask::Reassign(&[&[2, 3], &[3, 1]], true), None, 2),
            (Ask::Reassign(&[&[1, 2], &[3, 1]], true), bad_lists, 2),
            (Ask::Set("4"), bad_factor, 2),
            (Ask::Set("0"), bad_factor, 2),
            (Ask::Set("two"), Some(E::InvalidConfig), 2),
            (Ask::Set("-1"), None, 3),
            (Ask::Grow(2, Some(&[2])), Some(E::InvalidPartitions), 3),
            (Ask::Grow(3, Some(&[2])), None, 1),
            (Ask::Delete("replication.factor"), None, 3),
            (Ask::Set(" 1 "), None, 1),
            (Ask::Replace("replication.factor", "2"), None, 2),
        ] {
            assert_eq!(
                (ask.send(&mut follower, &topic), replicas(&mut client, &topic).len()),
                (error, count),
                "{ask:?}"
            );
        }
        let (node, topic) = (cluster.node(leader), topic.as_str());
        let listed: Vec<_> =
            replicas(&mut client, topic).iter().map(|id| json!({ "node_id": id, "core": 0 })).collect();
        let page = |path: &str| json_page(&node.admin, &format!("/v1/partitions/kafka/{topic}{path}")).unwrap();
        assert_eq!([&page("/0")["replicas"], &page("")[2]["replicas"]], [&json!(listed); 2]);
        for command in ["topic list --bootstrap", "rpk topic list --brokers"] {
            let rows = katomic(command).arg(&node.kafka).run().ok();
            assert!(rows.lines().any(|row| row.split_whitespace().take(3).eq([topic, "3", "2"])), "{rows}");
        }
    });
}

#[test]
fn a_topic_with_one_replica_survives_that_node_and_health_counts_all_voters() {
    let Some(mut cluster) = cluster(&[]) else { return };
    let [one, two, three] = [1, 2, 3].map(|factor| created(&cluster, factor));
    produce_somewhere(&cluster, &one, "kept");
    let lost = cluster.await_leader();
    cluster.kill(lost);
    let node = lost % 3 + 1;
    let health = || json_page(&cluster.node(node).admin, "/v1/cluster/health_overview").unwrap_or_default();
    until("the node is missed", || health()["nodes_down"] == json!([lost]));
    cluster.while_led(|leader| {
        let mut client = cluster.connect(leader).unwrap();
        await_listed(&cluster, leader, &one, 1);
        await_listed(&cluster, leader, &two, 2);
        assert_eq!(partitions(&mut client, &three)[0].offline_replicas, ids(&[lost as i32]));
        assert!(health()["under_replicated_partitions"].to_string().contains(one.as_str()));
        assert_eq!(fetching::read_all(&mut client, &one, 0), [(0, "kept".to_owned())]);
        for (least, code) in [("2", 0), ("3", E::NotEnoughReplicas.code())] {
            let topic = name(&fresh("declared"));
            assert_eq!(client.create_topic(topic_with(&topic, 1, 1, &[("min.insync.replicas", least)])), 0);
            let request = producing::request(&topic, vec![(0, batch(NO_PID, -1, &["a"]))]).with_acks(-1);
            assert_eq!(client.ask(&request, 9).unwrap().responses[0].partition_responses[0].error_code, code);
        }
    });
    let remove = |words: &str| katomic(&format!("cluster remove {words}")).admin(&cluster.node(node).admin).until_ok();
    assert_eq!(remove("99"), "node 99 was not a member\n");
    assert!(remove("99 --json").contains("node 99 is not a member"));
    assert_eq!(remove(&lost.to_string()), format!("node {lost} is removed\n"));
    await_listed(&cluster, node, &three, 2);
    until("its own factor stays valid", || Ask::Set("3").send(&mut cluster.connect(node).unwrap(), &three).is_none());
}

#[test]
fn an_unlisted_follower_serves_fetches_but_gets_no_redirects() {
    let selector = "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";
    let Some(cluster) = cluster(&[selector]) else { return };
    let [one, all] = [1, 3].map(|factor| created(&cluster, factor));
    produce_somewhere(&cluster, &one, "a");
    cluster.while_led(|leader| {
        let follower = leader % 3 + 1;
        let rack = format!("r{follower}");
        await_listed(&cluster, leader, &all, 3);
        for node in [leader, follower] {
            let records = || fetch(&mut cluster.connect(node)?, &one, 0, &rack)?.records.map(records_of);
            until("the node serves the record", || records() == Some(vec![(0, "a".to_owned())]));
        }
        let mut both = fetching::request(&one, &[(0, 0)]).with_rack_id(text(&rack));
        both.topics.extend(fetching::request(&all, &[(0, 0)]).topics);
        let topics = cluster.connect(leader).unwrap().ask(&both, 12).unwrap().responses;
        assert_eq!([0, 1].map(|at| topics[at].partitions[0].preferred_read_replica.0), [-1, follower as i32]);
    });
}

#[test]
fn a_proxy_lists_the_declared_number_of_replicas_and_otherwise_only_itself() {
    let Some(cluster) = cluster(&["katomic.proxy=true"]) else { return };
    for (factor, count) in [(-1, 1), (1, 1), (2, 2), (3, 3)] {
        let topic = created(&cluster, factor);
        (1..=3).for_each(|node| await_listed(&cluster, node, &topic, count));
    }
}

#[test]
fn a_topic_from_before_feature_level_3_lists_all_voters_until_it_gets_a_factor() {
    let Some(mut cluster) = Cluster::start(&["katomic.feature.level.max=2"]) else { return };
    let topic = created(&cluster, 1);
    let ask = |cluster: &Cluster, ask: Ask| cluster.while_led(|at| ask.send(&mut cluster.connect(at).unwrap(), &topic));
    assert_eq!(ask(&cluster, Ask::Set("2")), None);
    assert_eq!(ask(&cluster, Ask::Reassign(&[&[1]], true)), Some(E::InvalidReplicaAssignment));
    until("a node warns", || cluster.nodes.iter().any(|node| node.log().contains("the topic lists all voters")));
    (1..=3).for_each(|node| cluster.restart(node, &["katomic.feature.level.max=3"]));
    until("the level has risen", || metric(&cluster, 1, "katomic_feature_level") == Some(3.0));
    await_listed(&cluster, 1, &topic, 3);
    assert_eq!(ask(&cluster, Ask::Reassign(&[&[1]], true)), None);
    await_listed(&cluster, 1, &topic, 1);
}

#[test]
fn a_mirror_has_the_factor_of_its_source_until_it_gets_its_own() {
    let Some(source) = Broker::own(&[]) else { return };
    let cluster = cluster(&[&format!("katomic.link.bootstrap.servers={}", source.addr())]).unwrap();
    let (topic, admin) = (source.topic(1), &cluster.node(cluster.await_leader()).admin);
    link::command(admin, link::CREATE).unwrap();
    await_listed(&cluster, 1, &topic, 1);
    until("the factor is set", || Ask::Set("2").send(&mut cluster.connect(1).unwrap(), &topic).is_none());
    link::await_round(admin);
    link::command(admin, "promote").unwrap();
    await_listed(&cluster, 1, &topic, 2);
}
