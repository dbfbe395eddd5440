//! The requests that create, delete, grow and configure a topic. A group's settings use the same ones.

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, DescribeConfigsRequest,
    IncrementalAlterConfigsRequest,
};

use super::{Client, Outcome, text, topic_name};

/// How long the cluster may take for a change.
const CHANGE_WITHIN_MS: i32 = 30_000;
/// Kafka's `ConfigResource.Type`.
pub(in crate::cli) const TOPIC: i8 = 2;
pub(in crate::cli) const GROUP: i8 = 32;
/// Kafka's `AlterConfigOp.OpType`.
pub(in crate::cli) const SET: i8 = 0;
pub(in crate::cli) const DELETE: i8 = 1;
pub(in crate::cli) const APPEND: i8 = 2;
pub(in crate::cli) const SUBTRACT: i8 = 3;

/// What a topic is created with. -1 stands for the cluster's default.
pub(in crate::cli) struct NewTopic<'a> {
    pub partitions: i32,
    pub replicas: i16,
    pub config: &'a [(String, String)],
}

/// Parses `name=value`.
pub(in crate::cli) fn setting(typed: &str) -> Result<(String, String), String> {
    let (name, value) = typed.split_once('=').ok_or("it has the form name=value")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Creates a topic, and returns the result with its number of partitions.
pub(in crate::cli) fn create_one(
    client: &mut Client,
    name: &str,
    new: &NewTopic<'_>,
) -> Result<(Outcome, i32), String> {
    create_or_validate(client, name, new, false)
}

/// Creates a topic, or with `is_dry` only validates it. Returns the result with its number of partitions.
pub(in crate::cli) fn create_or_validate(
    client: &mut Client,
    name: &str,
    new: &NewTopic<'_>,
    is_dry: bool,
) -> Result<(Outcome, i32), String> {
    let config = new
        .config
        .iter()
        .map(|(name, value)| CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value))));
    let topic = CreatableTopic::default()
        .with_name(topic_name(name))
        .with_num_partitions(new.partitions)
        .with_replication_factor(new.replicas)
        .with_configs(config.collect());
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(CHANGE_WITHIN_MS);
    let response = client.request(&request.with_validate_only(is_dry), 7)?;
    let created = response.topics.first().ok_or("the answer names no topic")?;
    Ok((Outcome::new(created.error_code, created.error_message.as_deref()), created.num_partitions))
}

/// Deletes a topic.
pub(in crate::cli) fn delete_one(client: &mut Client, name: &str) -> Result<Outcome, String> {
    delete_by(client, name, DeleteTopicsRequest::default())
}

/// Deletes a topic even if it holds the schema registry.
pub(in crate::cli) fn erase_one(client: &mut Client, name: &str) -> Result<Outcome, String> {
    let tag = crate::types::acl::ERASE_REGISTRY_TAG;
    delete_by(client, name, DeleteTopicsRequest::default().with_unknown_tagged_field(tag, bytes::Bytes::new()))
}

fn delete_by(client: &mut Client, name: &str, request: DeleteTopicsRequest) -> Result<Outcome, String> {
    let request = request
        .with_topics(vec![DeleteTopicState::default().with_name(Some(topic_name(name)))])
        .with_topic_names(vec![topic_name(name)])
        .with_timeout_ms(CHANGE_WITHIN_MS);
    let response = client.request(&request, 6)?;
    let result = response.responses.first().ok_or("the answer names no topic")?;
    Ok(Outcome::new(result.error_code, result.error_message.as_deref()))
}

/// Raises the number of a topic's partitions to `total`.
pub(in crate::cli) fn grow(client: &mut Client, name: &str, total: i32) -> Result<Outcome, String> {
    let topic = CreatePartitionsTopic::default().with_name(topic_name(name)).with_count(total).with_assignments(None);
    let request = CreatePartitionsRequest::default().with_topics(vec![topic]).with_timeout_ms(CHANGE_WITHIN_MS);
    let response = client.request(&request, 3)?;
    let result = response.results.first().ok_or("the answer names no topic")?;
    Ok(Outcome::new(result.error_code, result.error_message.as_deref()))
}

/// Changes settings of a topic. A change is an operation such as [`SET`], a setting's name and a value.
pub(in crate::cli) fn alter(
    client: &mut Client,
    name: &str,
    changes: &[(i8, &str, Option<&str>)],
) -> Result<Outcome, String> {
    alter_resource(client, (TOPIC, name), changes, false)
}

/// Changes settings of a resource of any type. With `is_dry`, the changes are only validated.
pub(in crate::cli) fn alter_resource(
    client: &mut Client,
    (kind, name): (i8, &str),
    changes: &[(i8, &str, Option<&str>)],
    is_dry: bool,
) -> Result<Outcome, String> {
    let changes = changes.iter().map(|(operation, name, value)| {
        AlterableConfig::default().with_name(text(name)).with_config_operation(*operation).with_value(value.map(text))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configs(changes.collect());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]).with_validate_only(is_dry);
    let response = client.request(&request, 1)?;
    let result = response.responses.first().ok_or("the answer names no topic")?;
    Ok(Outcome::new(result.error_code, result.error_message.as_deref()))
}

/// Returns all settings of a topic.
pub(in crate::cli) fn settings(client: &mut Client, name: &str) -> Result<Vec<DescribeConfigsResourceResult>, String> {
    resource_settings(client, (TOPIC, name))
}

/// Returns all settings of a resource of any type.
pub(in crate::cli) fn resource_settings(
    client: &mut Client,
    (kind, name): (i8, &str),
) -> Result<Vec<DescribeConfigsResourceResult>, String> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configuration_keys(None);
    let response = client.request(&DescribeConfigsRequest::default().with_resources(vec![resource]), 4)?;
    let result = response.results.into_iter().next().ok_or("the answer names no topic")?;
    Outcome::new(result.error_code, result.error_message.as_deref()).check(name)?;
    Ok(result.configs)
}
