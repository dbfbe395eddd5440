//! Topic settings: other brokers' defaults, large records, and `min.insync.replicas`.

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages as m;

use super::{described, produced};
use crate::changing::{SET, change};
use crate::client::{NO_PID, batch, records_of};
use crate::cluster::{fetch, produce_somewhere};
use crate::fetching::read_all;
use crate::harness::{Broker, Cluster, katomic, until};
use crate::producing::request;
use crate::requests::TOPIC;
use crate::transactions::{Producer, transactional_id};

/// Sets a topic's setting at whichever node leads.
fn set(cluster: &Cluster, topic: &m::TopicName, name: &str, value: &str) {
    until("the setting is changed", || {
        let client = cluster.connect(cluster.await_leader());
        client.is_some_and(|mut client| change(&mut client, TOPIC, topic, &[(name, SET, Some(value))], 1) == 0)
    });
}

#[test]
fn every_default_topic_config_of_kafka_and_redpanda_is_accepted() {
    let Some(broker) = Broker::own(&[]) else { return };
    let mut count = 0;
    for section in include_str!("topic_defaults.txt").split("\n\n") {
        let lines = section.lines().filter(|line| !line.starts_with('#'));
        let configs: Vec<_> = lines.map(|line| line.split_once('=').unwrap()).collect();
        let (topic, mut client) = (broker.topic_with(1, &configs), broker.connect());
        assert_eq!(produced(&mut client, &topic, "a").error_code, 0);
        // As in Redpanda, the factor is not listed as a setting.
        for (name, value) in configs.iter().filter(|(name, _)| *name != "replication.factor") {
            assert_eq!(described(&mut client, TOPIC, &topic, name), *value, "{name}");
        }
        count += configs.len();
    }
    assert!(count > 80, "{count}");
}

#[test]
fn topic_configs_accept_units_and_mistyped_names_get_invalid_config() {
    let Some(broker) = Broker::own(&[]) else { return };
    let (topic, mut client) = (broker.topic_with(1, &[("retention.ms", "1h")]), broker.connect());
    let mut set = |name, value| change(&mut client, TOPIC, &topic, &[(name, SET, Some(value))], 1);
    assert_eq!([set("Retention.Bytes", "10GB"), set("flush.bytes", "262144")], [0, 0]);
    for (name, value) in [("retention.byte", "1"), ("flush.byte", "1"), ("max.message.bytes", "104857601")] {
        assert_eq!(set(name, value), E::InvalidConfig.code(), "{name}");
    }
    let values = ["retention.ms", "retention.bytes"].map(|name| described(&mut client, TOPIC, &topic, name));
    assert_eq!(values, ["3600000", "10000000000"]);
}

#[test]
fn a_record_near_the_maximum_request_size_is_stored_and_survives_a_crash() {
    let Some(mut broker) = Broker::own(&[]) else { return };
    let topic = broker.topic_with(1, &[("max.message.bytes", "100MiB")]);
    let (plain, in_transaction) = ("p".repeat((100 << 20) - 1_000), "t".repeat(30_000_000));
    assert_eq!(produced(&mut broker.connect(), &topic, &plain).error_code, 0);
    let mut producer = Producer::new(&broker, "apache-kafka-java", &transactional_id());
    assert_eq!(producer.produce(&topic, batch(producer.writer, 0, &[&in_transaction]), 12).0, 0);
    assert_eq!(producer.end(true, 5).error_code, 0);
    let expected = [(0, plain), (1, in_transaction)];
    broker.restart();
    assert!(read_all(&mut broker.connect(), &topic, 0) == expected, "after replaying the log");
    broker.terminate();
    katomic("check").arg(broker.data_dir().unwrap()).run().ok();
    broker.restart();
    assert!(read_all(&mut broker.connect(), &topic, 0) == expected, "from the checkpoint");
}

#[test]
fn a_record_larger_than_an_entry_is_replicated() {
    let Some(mut cluster) = Cluster::start(&[]) else { return };
    let (topic, value) = (cluster.topic_by(1), "x".repeat(40_000_000));
    set(&cluster, &topic, "max.message.bytes", "50000000");
    produce_somewhere(&cluster, &topic, &value);
    cluster.kill(cluster.await_leader());
    until("the next leader serves the record", || {
        let part = cluster.connect(cluster.await_leader()).and_then(|mut client| fetch(&mut client, &topic, 0, ""));
        part.and_then(|part| part.records).is_some_and(|records| records_of(records) == [(0, value.clone())])
    });
}

#[test]
fn a_batch_over_the_first_releases_limit_gets_message_too_large_at_feature_level_0() {
    let Some(broker) = Broker::own(&["katomic.feature.level.max=0"]) else { return };
    let topic = broker.topic_with(1, &[("max.message.bytes", "50000000")]);
    assert_eq!(produced(&mut broker.connect(), &topic, &"x".repeat(17 << 20)).error_code, E::MessageTooLarge.code());
}

#[test]
fn min_insync_replicas_refuses_acks_all_while_too_few_nodes_are_in_sync() {
    let Some(mut cluster) = Cluster::start(&["min.insync.replicas=5"]) else { return };
    let topic = cluster.topic_by(1);
    produce_somewhere(&cluster, &topic, "all three voters are enough");
    cluster.kill(cluster.await_leader() % 3 + 1);
    let code = |acks| {
        let request = request(&topic, vec![(0, batch(NO_PID, -1, &["a"]))]).with_acks(acks);
        let response = cluster.connect(cluster.await_leader())?.ask(&request, 9)?;
        let part = &response.responses[0].partition_responses[0];
        Some((part.error_code, part.error_message.as_ref().map(ToString::to_string)))
    };
    let refused = (E::NotEnoughReplicas.code(), Some("2 nodes are in sync; min.insync.replicas is 5".to_owned()));
    until("acks=all is refused", || code(-1).as_ref() == Some(&refused));
    until("acks=1 is taken", || code(1) == Some((0, None)));
    set(&cluster, &topic, "min.insync.replicas", "2");
    until("two nodes are enough", || code(-1) == Some((0, None)));
}
