//! The rules of the APIs that describe topics and nodes.

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::describe_topic_partitions_request::TopicRequest;
use kafka_protocol::messages::describe_topic_partitions_response::DescribeTopicPartitionsResponseTopic;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{self as m, BrokerId, TopicName};
use kafka_protocol::protocol::StrBytes;

use super::access::{Access, THE_CLUSTER};
use super::{Decision, group, is_visible, take_denied, topic, transaction};
use crate::api::Api;
use crate::api::errors::WithError;
use crate::api::reply::wire;
use crate::types::acl::Operation::Describe;

/// Describe on each topic. The handler checks Create before it creates a topic.
pub fn metadata(request: &mut m::MetadataRequest, access: &Access, _: &Api) -> Decision<m::MetadataResponse> {
    let all = request.topics.as_ref().is_none_or(|topics| access.version == 0 && topics.is_empty());
    let by_id = request.topics.iter().flatten().any(|of| !of.topic_id.is_nil());
    let named = request.topics.as_mut().filter(|_| !by_id);
    let denied = named.map_or_else(Vec::new, |topics| {
        take_denied(
            topics,
            |of| access.denies(Describe, topic(of.name.as_ref()?)),
            |of, code| MetadataResponseTopic::default().with_name(of.name.clone()).with_error_code(code),
        )
    });
    let operations = request.include_topic_authorized_operations || request.include_cluster_authorized_operations;
    if !all && !by_id && !operations && denied.is_empty() {
        return Decision::Allow;
    }
    // In version 0, a list that has become empty asks for all topics.
    let (none_left, access) = (!all && request.topics.as_ref().is_some_and(Vec::is_empty), access.clone());
    Decision::amend(move |response: &mut m::MetadataResponse| {
        let name = |of: &MetadataResponseTopic| of.name.clone();
        response.topics.retain(|of| !none_left && (!all || name(of).is_some_and(|name| is_visible(&access, &name))));
        for of in &mut response.topics {
            // Before version 12, a request by id is refused with empty names.
            let Some(name) = name(of).filter(|name| !(by_id && name.is_empty())) else { continue };
            match by_id.then(|| access.denies(Describe, topic(&name))).flatten() {
                Some(code) => {
                    *of = MetadataResponseTopic::default()
                        .with_name(None)
                        .with_topic_id(of.topic_id)
                        .with_error_code(code)
                }
                None => access.restrict(&mut of.topic_authorized_operations, topic(&name)),
            }
        }
        response.topics.extend(denied);
        restrict_cluster(&access, &mut response.cluster_authorized_operations);
    })
}

/// Without Describe on the cluster, a client learns none of its other rights on it.
fn restrict_cluster(access: &Access, operations: &mut i32) {
    access.restrict(operations, THE_CLUSTER);
    if *operations > 0 && !access.sees(Describe, THE_CLUSTER) {
        *operations = 0;
    }
}

/// Needs no rights.
pub fn describe_cluster(
    _: &mut m::DescribeClusterRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::DescribeClusterResponse> {
    let access = access.clone();
    Decision::amend(move |response: &mut m::DescribeClusterResponse| {
        restrict_cluster(&access, &mut response.cluster_authorized_operations);
    })
}

/// Describe on each topic. A request for all topics is narrowed first, so that no cursor names a hidden topic.
pub fn describe_partitions(
    request: &mut m::DescribeTopicPartitionsRequest,
    access: &Access,
    api: &Api,
) -> Decision<m::DescribeTopicPartitionsResponse> {
    let all = request.topics.is_empty();
    if all {
        let topics = api.log.read(|machine| machine.topics().clone());
        let visible = topics.all_readable().filter(|of| is_visible(access, &of.name));
        request.topics = visible.map(|of| TopicRequest::default().with_name(TopicName(wire(&of.name)))).collect();
    }
    let from = request.cursor.as_ref().map(|cursor| cursor.topic_name.clone());
    let is_valid = all || request.topics.iter().any(|of| Some(&of.name) == from.as_ref());
    request.topics.retain(|of| !is_valid || Some(&of.name) >= from.as_ref());
    let denied = take_denied(
        &mut request.topics,
        |of| access.denies(Describe, topic(&of.name)).filter(|_| !all),
        |of, code| {
            DescribeTopicPartitionsResponseTopic::default().with_name(Some(of.name.clone())).with_error_code(code)
        },
    );
    if request.topics.is_empty() {
        return Decision::Deny(
            m::DescribeTopicPartitionsResponse::default().with_topics(denied).with_next_cursor(None),
        );
    }
    if is_valid && request.topics.iter().all(|of| Some(&of.name) != from.as_ref()) {
        request.cursor = None;
    }
    let (access, hides_unknown) = (access.clone(), all.then_some(E::UnknownTopicOrPartition.code()));
    Decision::amend(move |response: &mut m::DescribeTopicPartitionsResponse| {
        response.topics.retain(|of| Some(of.error_code) != hides_unknown);
        for of in &mut response.topics {
            access.restrict(&mut of.topic_authorized_operations, topic(of.name.as_ref().map_or("", |name| name)));
        }
        response.topics.extend(denied);
    })
}

/// Describe on each group or transactional id.
pub fn find_coordinator(
    request: &mut m::FindCoordinatorRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::FindCoordinatorResponse> {
    let key_type = request.key_type;
    let denies = |key: &StrBytes| match key_type {
        0 => access.denies(Describe, group(key)),
        1 => access.denies(Describe, transaction(key)),
        // The handler refuses other types.
        _ => None,
    };
    if access.version < 4 {
        let response = m::FindCoordinatorResponse::default().with_node_id(BrokerId(-1)).with_port(-1);
        return Decision::unless(denies(&request.key), |code| response.with_error(code));
    }
    let refused = |key: &StrBytes, code| {
        let none = Coordinator::default().with_node_id(BrokerId(-1)).with_port(-1);
        none.with_key(key.clone()).with_error(code)
    };
    Decision::adding(take_denied(&mut request.coordinator_keys, denies, refused), |response| &mut response.coordinators)
}
