//! Errors of CreateTopics and DeleteTopics, and every version of the requests that describe a cluster.

use kafka_protocol::messages as m;
use kafka_protocol::protocol::StrBytes;
use m::create_topics_request::CreatableTopicConfig;

use super::client::fresh;
use super::harness::Broker;
use super::requests::{BROKER, TOPIC, config_resource, new_topic, text};

#[test]
fn create_topics_refuses_an_invalid_name_or_config() {
    let broker = Broker::start();
    for name in ["", ".", "..", "a b", "a/b", "na\u{ef}ve", &"x".repeat(250)] {
        assert_eq!(broker.connect().create_topic(new_topic(name, 1)), 17, "{name:?}");
    }
    for (config, value) in [("no.such.config", "1"), ("retention.ms", "soon"), ("cleanup.policy", "never")] {
        let config = CreatableTopicConfig::default().with_name(text(config)).with_value(Some(text(value)));
        let name = fresh("bad");
        let topic = new_topic(&name, 1).with_configs(vec![config.clone()]);
        assert_eq!(broker.connect().create_topic(topic), 40, "{config:?}");
        let asked = m::metadata_request::MetadataRequestTopic::default().with_name(Some(m::TopicName(name)));
        let request =
            m::MetadataRequest::default().with_topics(Some(vec![asked])).with_allow_auto_topic_creation(false);
        let known = broker.connect().ask(&request, 12).expect("an answer");
        assert_eq!(known.topics[0].error_code, 3, "nothing was made");
    }
}

#[test]
fn an_unknown_topic_cannot_be_deleted_in_any_version() {
    let broker = Broker::start();
    for version in 1..=6 {
        let name = m::TopicName(fresh("unknown"));
        let mut request = m::DeleteTopicsRequest::default().with_timeout_ms(10_000);
        if version >= 6 {
            let state = m::delete_topics_request::DeleteTopicState::default().with_name(Some(name));
            request = request.with_topics(vec![state]);
        } else {
            request = request.with_topic_names(vec![name]);
        }
        let response = broker.connect().ask(&request, version).expect("an answer");
        assert_eq!(response.responses[0].error_code, 3, "v{version}");
    }
}

#[test]
fn every_version_describes_the_same_cluster_topic_and_configs() {
    let broker = Broker::start();
    let name = broker.topic(3);
    let mut client = broker.connect();
    for version in 0..=13 {
        let asked = m::metadata_request::MetadataRequestTopic::default().with_name(Some(name.clone()));
        let request = m::MetadataRequest::default().with_topics(Some(vec![asked]));
        let response = client.ask(&request, version).expect("an answer");
        assert_eq!((response.topics[0].error_code, response.topics[0].partitions.len()), (0, 3), "v{version}");
        assert_eq!(response.brokers.len(), 1, "v{version}");
    }
    for version in 0..=2 {
        let request = m::DescribeClusterRequest::default().with_endpoint_type(1);
        let response = client.ask(&request, version).expect("an answer");
        assert_eq!((response.error_code, response.brokers.len()), (0, 1), "v{version}");
    }
    for version in 1..=4 {
        let resource = config_resource(TOPIC, &name);
        let request = m::DescribeConfigsRequest::default().with_resources(vec![resource]);
        let response = client.ask(&request, version).expect("an answer");
        let result = &response.results[0];
        assert_eq!(result.error_code, 0, "v{version}");
        assert!(result.configs.iter().any(|config| *config.name == *"retention.ms"), "v{version}");
    }
}

#[test]
fn list_partition_reassignments_is_always_empty() {
    use m::list_partition_reassignments_request::ListPartitionReassignmentsTopics;
    let broker = Broker::start();
    let topics = [broker.topic(2), m::TopicName(fresh("unknown"))];
    let topic = |name| ListPartitionReassignmentsTopics::default().with_name(name).with_partition_indexes(vec![0, 7]);
    for topics in [None, Some(topics.map(topic).into())] {
        let request = m::ListPartitionReassignmentsRequest::default().with_topics(topics).with_timeout_ms(10_000);
        let response = broker.connect().ask(&request, 0).expect("an answer");
        assert_eq!((response.error_code, response.error_message, response.topics), (0, None, vec![]));
    }
}

#[test]
fn list_config_resources_filters_by_type() {
    const CLIENT_METRICS: i8 = 16;
    const GROUP: i8 = 32;
    let broker = Broker::start();
    let (topic, mut client) = (broker.topic(1), broker.connect());
    let brokers = client.ask(&m::MetadataRequest::default(), 12).expect("an answer").brokers;
    let mut list = |version, types: &[i8]| {
        let request = m::ListConfigResourcesRequest::default().with_resource_types(types.to_vec());
        let response = client.ask(&request, version).expect("an answer");
        let listed = response.config_resources.into_iter().map(|of| (of.resource_type, of.resource_name.to_string()));
        (response.error_code, listed.collect::<Vec<_>>())
    };
    let brokers: Vec<_> = brokers.iter().map(|broker| (BROKER, broker.node_id.0.to_string())).collect();
    let topic = (TOPIC, topic.to_string());
    assert_eq!(list(1, &[BROKER]), (0, brokers.clone()));
    assert!(list(1, &[TOPIC, GROUP]).1.contains(&topic));
    let (error, all) = list(1, &[]);
    assert_eq!((error, all.contains(&topic), all.contains(&brokers[0])), (0, true, true));
    assert_eq!(list(1, &[CLIENT_METRICS, GROUP]), (0, vec![]));
    assert_eq!(list(0, &[]), (0, vec![]), "v0 lists clients' metrics alone");
    for unknown in [0, 1, 3, 64] {
        assert_eq!(list(1, &[TOPIC, unknown]), (35, vec![]), "{unknown}");
    }
}

#[test]
fn create_partitions_is_refused_if_a_partition_folder_name_would_be_too_long() {
    // The check is Katomic's own, and Kafka would create 100,000 folders.
    let Some(broker) = Broker::unless_kafka(&[]) else { return };
    let (name, mut client) = (m::TopicName(StrBytes::from_string("x".repeat(249))), broker.connect());
    assert_eq!(broker.connect().create_topic(new_topic(&name, 1)), 0);
    for count in (1..=10).map(|step| step * 10_000).chain([100_001]) {
        let grown = m::create_partitions_request::CreatePartitionsTopic::default().with_name(name.clone());
        let request =
            m::CreatePartitionsRequest::default().with_topics(vec![grown.with_count(count).with_assignments(None)]);
        let code = client.ask(&request, 3).unwrap().results[0].error_code;
        assert_eq!(code, if count > 100_000 { 37 } else { 0 }, "{count}");
    }
}
