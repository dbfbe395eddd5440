//! The settings of one group (resource type 32), and the broker settings with their defaults and bounds.

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages as m;

use crate::changing::{DELETE, SET, change, resource};
use crate::client::{Client, fresh};
use crate::harness::{Broker, Cluster, found, until};
use crate::requests::{BROKER, TOPIC, config_resource, text};

const GROUP: i8 = 32;
const LOCK: &str = "share.record.lock.duration.ms";
const RESET: &str = "share.auto.offset.reset";

fn set(client: &mut Client, kind: i8, name: &str, settings: &str) -> i16 {
    let pairs = settings.split(' ').map(|pair| pair.split_once('=').unwrap());
    change(client, kind, name, &pairs.map(|(name, value)| (name, SET, Some(value))).collect::<Vec<_>>(), 1)
}

/// Returns the value with its source, and then those of its synonyms.
fn described(client: &mut Client, group: &str, setting: &str) -> String {
    let resource = config_resource(GROUP, group).with_configuration_keys(Some(vec![text(setting)]));
    let request = m::DescribeConfigsRequest::default().with_resources(vec![resource]).with_include_synonyms(true);
    let config = client.ask(&request, 4).unwrap().results.remove(0).configs.remove(0);
    let synonyms = config.synonyms.into_iter().map(|it| (it.value, it.source));
    let all = [(config.value, config.config_source)].into_iter().chain(synonyms);
    all.map(|(value, source)| format!("{}/{source}", value.unwrap().as_str())).collect::<Vec<_>>().join(" ")
}

fn listed(client: &mut Client) -> Vec<String> {
    let request = m::ListConfigResourcesRequest::default().with_resource_types(vec![GROUP]);
    client.ask(&request, 1).unwrap().config_resources.iter().map(|it| it.resource_name.to_string()).collect()
}

#[test]
fn a_group_setting_overrides_the_clusters_and_the_nodes_until_it_is_removed() {
    use m::alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let Some(broker) = Broker::own(&["group.share.record.lock.duration.ms=20s"]) else { return };
    let client = &mut broker.connect();
    assert_eq!(described(client, "g", LOCK), "20000/4 20000/4 30000/5");
    assert_eq!(set(client, BROKER, "", "group.share.record.lock.duration.ms=25s"), 0);
    assert_eq!(set(client, GROUP, "g", "Share.Record.Lock.Duration.ms=50s"), 0);
    assert_eq!(described(client, "g", LOCK), "50000/8 50000/8 25000/3 20000/4 30000/5");
    assert_eq!(listed(client), ["g"]);

    assert_eq!(set(client, BROKER, "", "group.share.max.record.lock.duration.ms=40s"), 0);
    assert!(described(client, "g", LOCK).starts_with("40000/8 50000/8"));
    assert_eq!(set(client, GROUP, "g", "share.delivery.count.limit=3"), 0, "the stored value blocks no change");

    let only = AlterableConfig::default().with_name(text(RESET)).with_value(Some(text("earliest")));
    let group = AlterConfigsResource::default().with_resource_type(GROUP).with_resource_name(text("g"));
    let request = m::AlterConfigsRequest::default().with_resources(vec![group.with_configs(vec![only])]);
    assert_eq!(client.ask(&request, 2).unwrap().responses[0].error_code, 0);
    assert_eq!(described(client, "g", RESET), "earliest/8 earliest/8");
    assert!(described(client, "g", LOCK).starts_with("25000/3"));
    assert_eq!(change(client, GROUP, "g", &[(RESET, DELETE, None)], 0), 0);
    assert_eq!((described(client, "g", RESET), listed(client).len()), ("latest/5".to_owned(), 0));
}

#[test]
fn groups_and_topics_in_one_alter_configs_request_succeed_or_fail_separately() {
    let Some(broker) = Broker::own(&[]) else { return };
    let (topic, client) = (broker.topic(1), &mut broker.connect());
    let (good, enable) = ((RESET, SET, Some("earliest")), "errors.deadletterqueue.group.enable");
    let (invalid, malformed) = (E::InvalidConfig.code(), E::InvalidRequest.code());
    let uncommitted = ("share.isolation.level", SET, Some("read_uncommitted"));
    let (resources, expected): (Vec<_>, Vec<_>) = [
        (resource(GROUP, "a", &[good]), 0),
        (resource(TOPIC, &topic, &[(enable, SET, Some("yes"))]), 0),
        (resource(GROUP, "b", &[good]), 0),
        (resource(GROUP, "c", &[good, (LOCK, SET, Some("1000"))]), invalid),
        (resource(GROUP, "d", &[("retention.ms", SET, Some("1"))]), invalid),
        (resource(GROUP, "e", &[("errors.deadletterqueue.topic.name", SET, Some("dlq.a b"))]), invalid),
        (resource(GROUP, "f", &[("katomic.share.acks", SET, Some("atomic")), uncommitted]), invalid),
        (resource(GROUP, "g", &[good, good]), malformed),
        (resource(GROUP, "", &[good]), malformed),
        (resource(BROKER, "", &[("group.share.delivery.count.limit", SET, Some("1"))]), malformed),
    ]
    .into_iter()
    .unzip();
    let request = m::IncrementalAlterConfigsRequest::default().with_resources(resources);
    for (validate_only, groups, enabled) in [(true, "", "false"), (false, "ab", "true")] {
        let responses = client.ask(&request.clone().with_validate_only(validate_only), 1).unwrap().responses;
        assert_eq!(responses.iter().map(|it| it.error_code).collect::<Vec<_>>(), expected);
        assert_eq!(listed(client).concat(), groups);
        assert_eq!(client.describe_config(TOPIC, &topic, enable).value, Some(text(enabled)));
    }

    let long = (0..40).map(|n| resource(GROUP, &format!("{n:30000}"), &[good])).collect();
    let responses = client.ask(&request.with_resources(long), 1).unwrap().responses;
    assert_eq!([responses[0].error_code, responses[39].error_code], [0, E::PolicyViolation.code()]);
}

#[test]
fn a_consumer_group_keeps_its_own_heartbeat_interval_and_session_timeout_under_a_new_leader() {
    let Some(cluster) = Cluster::start(&["group.consumer.min.heartbeat.interval.ms=100"]) else { return };
    let (topic, next) = (cluster.topic_by(1), cluster.await_leader() % 3 + 1);
    let client = &mut cluster.connect(next).unwrap();
    until("the bound is lowered", || set(client, BROKER, "", "group.consumer.min.session.timeout.ms=500") == 0);
    let join = |group: &str| {
        let request = m::ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text(group).into())
            .with_member_id(fresh("member"))
            .with_rebalance_timeout_ms(30_000)
            .with_subscribed_topic_names(Some(vec![topic.clone()]))
            .with_topic_partitions(Some(Vec::new()));
        let joined = || cluster.connect(cluster.leader()?)?.ask(&request, 1).filter(|it| it.error_code == 0);
        found("the member joins", joined).heartbeat_interval_ms
    };
    assert_eq!([join("quick"), join("other")], [5_000, 5_000]);
    let quick = "consumer.heartbeat.interval.ms=100 consumer.session.timeout.ms=500";
    until("the settings are stored", || set(client, GROUP, "quick", quick) == 0);
    until("the follower has them", || described(client, "quick", "consumer.session.timeout.ms").starts_with("500/8"));

    // One member's session starts when the group is loaded, and the other's with its heartbeat.
    cluster.transfer(next, next);
    assert_eq!(join("quick"), 100);
    let groups = vec![text("quick").into(), text("other").into()];
    let request = m::ConsumerGroupDescribeRequest::default().with_group_ids(groups);
    until("only the members of one group are expelled", || {
        let response = cluster.connect(cluster.await_leader()).and_then(|mut client| client.ask(&request, 0));
        response.is_some_and(|it| it.groups.iter().map(|group| group.members.len()).eq([0, 1]))
    });
}
