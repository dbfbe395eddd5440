//! Replays the requests by which Strimzi's and Redpanda's operators reconcile a topic.

use std::collections::BTreeMap;

use super::*;
use crate::changing::{DELETE, Operation, SET, change};
use crate::client::fresh;
use crate::requests::{BROKER, TOPIC, config_resource};
use crate::settings::described;
use Operator::{Redpanda, Strimzi};

// The sources of a setting.
const OF_TOPIC: i8 = 1;
const BY_DEFAULT: i8 = 5;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Operator {
    Strimzi,
    Redpanda,
}

/// A resource's partitions, replication factor and settings.
type Resource = (i32, i16, &'static [(&'static str, &'static str)]);

const REDPANDAS_WORDS: &[(&str, &str)] = &[
    ("cleanup.policy", "none"),
    ("compression.type", "none"),
    ("delete.retention.ms", "-1"),
    ("min.cleanable.dirty.ratio", "-1"),
    ("redpanda.remote.read", "false"),
    ("segment.ms", "-1"),
    ("write.caching", "true"),
];

/// What the words stand for, and a default. Each must read back too.
const KAFKAS_WORDS: &[(&str, &str)] = &[
    ("cleanup.policy", "delete,compact"),
    ("compression.type", "uncompressed"),
    ("min.cleanable.dirty.ratio", "0"),
    ("retention.bytes", "-1"),
];

/// Returns the value and the source of each setting, or nothing if there is no such topic.
fn settings(client: &mut Client, topic: &str) -> BTreeMap<String, (String, i8)> {
    let request = m::DescribeConfigsRequest::default().with_resources(vec![config_resource(TOPIC, topic)]);
    let configs = client.ask(&request, 4).unwrap().results.remove(0).configs;
    configs.into_iter().map(|it| (it.name.to_string(), (it.value.unwrap().to_string(), it.config_source))).collect()
}

fn reconcile(client: &mut Client, operator: Operator, topic: &str, (count, factor, wanted): Resource) {
    let live = settings(client, topic);
    if live.is_empty() {
        assert_eq!(client.create_topic(topic_with(topic, count, factor, wanted)), 0);
        return;
    }
    if partitions(client, topic).len() < count as usize {
        assert_eq!(grow(client, topic, count, None), 0);
    }
    let differing = wanted.iter().filter(|(name, value)| live.get(*name).is_none_or(|live| live.0 != *value));
    let factor_text = factor.to_string();
    let mut operations: Vec<Operation<'_>> = differing.map(|(name, value)| (*name, SET, Some(*value))).collect();
    if replicas(client, topic).len() as i16 != factor {
        assert_eq!(operator, Redpanda, "Strimzi refuses a topic with another factor");
        operations.push(("replication.factor", SET, Some(&factor_text)));
    }
    let unwanted = live.iter().filter(|(name, _)| wanted.iter().all(|it| it.0 != name.as_str()));
    let unwanted = unwanted.filter(|(name, (_, source))| match operator {
        Strimzi => *source == OF_TOPIC,
        Redpanda => *source != BY_DEFAULT && *name != "cleanup.policy",
    });
    operations.extend(unwanted.map(|(name, _)| (name.as_str(), DELETE, None)));
    assert_eq!(change(client, TOPIC, topic, &operations, 1), 0, "{operations:?}");
}

#[test]
fn an_operators_topic_reads_back_as_declared_and_a_second_pass_writes_nothing() {
    let Some(cluster) = cluster(&["log.retention.bytes=9000000", "min.insync.replicas=2"]) else { return };
    let sizes = &[("retention.ms", "7200000"), ("segment.bytes", "1073741824")];
    let histories: [(Operator, [Resource; 4]); 2] = [
        (Strimzi, [(1, 1, sizes), (3, 1, REDPANDAS_WORDS), (3, 1, KAFKAS_WORDS), (3, 1, &[])]),
        (Redpanda, [(1, 2, REDPANDAS_WORDS), (2, 1, REDPANDAS_WORDS), (2, 3, KAFKAS_WORDS), (2, -1, KAFKAS_WORDS)]),
    ];
    cluster.while_led(|leader| {
        let client = &mut cluster.connect(leader).unwrap();
        let of_broker = ["auto.create.topics.enable", "min.insync.replicas"];
        assert_eq!(of_broker.map(|name| described(client, BROKER, &leader.to_string(), name)), ["true", "2"]);
        let settles = |client: &mut Client, operator, topic: &str, resource| {
            // The leader may write an entry of its own meanwhile.
            until("a pass writes no entry", || {
                let before = metric(&cluster, leader, "katomic_raft_applied_index").unwrap();
                reconcile(client, operator, topic, resource);
                metric(&cluster, leader, "katomic_raft_applied_index") == Some(before)
            });
        };
        for (operator, history) in histories {
            let topic = fresh("declared");
            for resource @ (_, factor, wanted) in history {
                reconcile(client, operator, &topic, resource);
                let live = settings(client, &topic);
                let own = live.iter().filter(|(_, it)| it.1 == OF_TOPIC).map(|(name, it)| (&**name, &*it.0));
                assert_eq!(own.collect::<Vec<_>>(), wanted, "{operator:?}");
                assert_eq!(replicas(client, &topic).len(), usize::try_from(factor).unwrap_or(3));
                settles(client, operator, &topic, resource);
                assert_eq!(settings(client, &topic), live);
            }
            // These read back in Kafka's form, so each pass sets them and deletes their other names.
            let (topic, aliases) = (fresh("declared"), &[("internal.segment.bytes", "4096"), ("Retention.MS", "1h")]);
            reconcile(client, operator, &topic, (1, 1, aliases));
            settles(client, operator, &topic, (1, 1, aliases));
            let values = ["segment.bytes", "retention.ms"].map(|name| described(client, TOPIC, &topic, name));
            assert_eq!(values, ["4096", "3600000"]);
        }
    });
}
