//! The rules of the APIs that read, create, change and delete topics, and of the config APIs.

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;
use kafka_protocol::messages::describe_producers_response::{PartitionResponse, TopicResponse};
use kafka_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use kafka_protocol::messages::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use kafka_protocol::messages::{self as m, TopicName, alter_configs_response, incremental_alter_configs_response};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::access::{Access, Resource, THE_CLUSTER};
use super::{Decision, group, is_visible, take_denied, topic};
use crate::api::Api;
use crate::api::errors::WithError;
use crate::api::reply::wire;
use crate::api::resources::{GROUP, TOPIC};
use crate::types::TopicId;
use crate::types::acl::Operation::{
    Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, Read,
};

const DENIED: Option<StrBytes> = Some(StrBytes::from_static_str("Authorization failed."));

/// Describe on each topic.
pub fn list_offsets(request: &mut m::ListOffsetsRequest, access: &Access, _: &Api) -> Decision<m::ListOffsetsResponse> {
    let denied = take_denied(
        &mut request.topics,
        |of| access.denies(Describe, topic(&of.name)),
        |of, code| {
            let partitions = of.partitions.iter().map(|part| {
                ListOffsetsPartitionResponse::default().with_partition_index(part.partition_index).with_error_code(code)
            });
            ListOffsetsTopicResponse::default().with_name(of.name.clone()).with_partitions(partitions.collect())
        },
    );
    Decision::adding(denied, |response| &mut response.topics)
}

/// Describe on each topic, or ClusterAction on the cluster.
pub fn leader_epoch(
    request: &mut m::OffsetForLeaderEpochRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::OffsetForLeaderEpochResponse> {
    if access.has(ClusterAction, THE_CLUSTER) {
        return Decision::Allow;
    }
    let denied = take_denied(
        &mut request.topics,
        |of| access.denies(Describe, topic(&of.topic)),
        |of, code| {
            let partitions = of
                .partitions
                .iter()
                .map(|part| EpochEndOffset::default().with_partition(part.partition).with_error_code(code));
            OffsetForLeaderTopicResult::default().with_topic(of.topic.clone()).with_partitions(partitions.collect())
        },
    );
    Decision::adding(denied, |response| &mut response.topics)
}

/// Read on each topic.
pub fn describe_producers(
    request: &mut m::DescribeProducersRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::DescribeProducersResponse> {
    let denied = take_denied(
        &mut request.topics,
        |of| access.denies(Read, topic(&of.name)),
        |of, code| {
            let partitions = of
                .partition_indexes
                .iter()
                .map(|part| PartitionResponse::default().with_partition_index(*part).with_error(code));
            TopicResponse::default().with_name(of.name.clone()).with_partitions(partitions.collect())
        },
    );
    Decision::adding(denied, |response| &mut response.topics)
}

/// Delete on each topic.
pub fn delete_records(
    request: &mut m::DeleteRecordsRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::DeleteRecordsResponse> {
    let denied = take_denied(
        &mut request.topics,
        |of| access.denies(Delete, topic(&of.name)),
        |of, code| {
            let partitions = of.partitions.iter().map(|part| {
                DeleteRecordsPartitionResult::default()
                    .with_partition_index(part.partition_index)
                    .with_low_watermark(-1)
                    .with_error_code(code)
            });
            DeleteRecordsTopicResult::default().with_name(of.name.clone()).with_partitions(partitions.collect())
        },
    );
    Decision::adding(denied, |response| &mut response.topics)
}

/// Alter on each topic.
pub fn create_partitions(
    request: &mut m::CreatePartitionsRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::CreatePartitionsResponse> {
    let denied = take_denied(
        &mut request.topics,
        |of| access.denies(Alter, topic(&of.name)),
        |of, code| CreatePartitionsTopicResult::default().with_name(of.name.clone()).with_error(code),
    );
    Decision::adding(denied, |response| &mut response.results)
}

/// Returns the error code unless the client has Create on the cluster or on this topic.
pub fn denies_creation(access: &Access, name: &str) -> Option<i16> {
    if access.has(Create, THE_CLUSTER) { None } else { access.denies(Create, topic(name)) }
}

/// Create on the cluster or on each topic. The response shows a new topic's settings only with DescribeConfigs.
pub fn create(request: &mut m::CreateTopicsRequest, access: &Access, _: &Api) -> Decision<m::CreateTopicsResponse> {
    let denied = take_denied(
        &mut request.topics,
        |of| denies_creation(access, &of.name),
        |of, code| {
            CreatableTopicResult::default().with_name(of.name.clone()).with_error_code(code).with_error_message(DENIED)
        },
    );
    let access = access.clone();
    Decision::amend(move |response: &mut m::CreateTopicsResponse| {
        for of in response.topics.iter_mut().filter(|of| access.version >= 5 && of.error_code == 0) {
            if !access.sees(DescribeConfigs, topic(&of.name)) {
                (of.configs, of.num_partitions, of.replication_factor) = (Some(Vec::new()), -1, -1);
                of.topic_config_error_code = E::TopicAuthorizationFailed.code();
            }
        }
        response.topics.extend(denied);
    })
}

/// Delete on the cluster or on each topic. Only a client with Describe learns a topic's name, or that it is missing.
pub fn delete(request: &mut m::DeleteTopicsRequest, access: &Access, api: &Api) -> Decision<m::DeleteTopicsResponse> {
    if access.has(Delete, THE_CLUSTER) {
        return Decision::Allow;
    }
    let (leads, topics) = (api.cluster.serving().is_ok(), api.log.read(|machine| machine.topics().clone()));
    // An unknown id never reaches the handler, which might know it a moment later.
    let refusal = |name: Option<&TopicName>, id: Uuid| {
        let known = name
            .cloned()
            .or_else(|| Some(TopicName(wire(&topics.readable_by_public_id(TopicId(id.into_bytes()))?.name))));
        let (error, shown) = match known {
            None => (if leads { E::UnknownTopicId } else { E::NotController }, None),
            Some(known) if access.allows(Delete, topic(&known)) => return None,
            Some(known) if !is_visible(access, &known) => (E::TopicAuthorizationFailed, name.cloned()),
            Some(known) if leads && topics.readable_named(&known).is_none() => {
                (E::UnknownTopicOrPartition, Some(known))
            }
            Some(known) => (E::TopicAuthorizationFailed, Some(known)),
        };
        Some(DeletableTopicResult::default().with_name(shown).with_topic_id(id).with_error(access.code(error)))
    };
    let mut denied = Vec::new();
    request.topic_names.retain(|name| refusal(Some(name), Uuid::nil()).map(|of| denied.push(of)).is_none());
    request.topics.retain(|of| refusal(of.name.as_ref(), of.topic_id).map(|of| denied.push(of)).is_none());
    Decision::adding(denied, |response| &mut response.responses)
}

/// Returns the resource whose ACLs decide about a config resource.
fn owner(resource_type: i8, name: &str) -> Resource<'_> {
    match resource_type {
        TOPIC => topic(name),
        GROUP => group(name),
        _ => THE_CLUSTER,
    }
}

/// DescribeConfigs on each topic or group, and on the cluster for brokers.
pub fn describe_configs(
    request: &mut m::DescribeConfigsRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::DescribeConfigsResponse> {
    let denied = take_denied(
        &mut request.resources,
        |of| access.denies(DescribeConfigs, owner(of.resource_type, &of.resource_name)),
        |of, code| {
            let result = DescribeConfigsResult::default();
            result
                .with_resource_type(of.resource_type)
                .with_resource_name(of.resource_name.clone())
                .with_error_code(code)
                .with_error_message(DENIED)
        },
    );
    Decision::adding(denied, |response| &mut response.results)
}

/// AlterConfigs on each topic or group, and on the cluster for brokers.
pub fn alter_configs(
    request: &mut m::AlterConfigsRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::AlterConfigsResponse> {
    let denied = take_denied(
        &mut request.resources,
        |of| access.denies(AlterConfigs, owner(of.resource_type, &of.resource_name)),
        |of, code| {
            let result = alter_configs_response::AlterConfigsResourceResponse::default();
            result
                .with_resource_type(of.resource_type)
                .with_resource_name(of.resource_name.clone())
                .with_error_code(code)
                .with_error_message(DENIED)
        },
    );
    Decision::adding(denied, |response| &mut response.responses)
}

/// AlterConfigs on each topic or group, and on the cluster for brokers.
pub fn change_configs(
    request: &mut m::IncrementalAlterConfigsRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::IncrementalAlterConfigsResponse> {
    let denied = take_denied(
        &mut request.resources,
        |of| access.denies(AlterConfigs, owner(of.resource_type, &of.resource_name)),
        |of, code| {
            let result = incremental_alter_configs_response::AlterConfigsResourceResponse::default();
            result
                .with_resource_type(of.resource_type)
                .with_resource_name(of.resource_name.clone())
                .with_error_code(code)
                .with_error_message(DENIED)
        },
    );
    Decision::adding(denied, |response| &mut response.responses)
}
