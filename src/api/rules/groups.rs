//! The rules of the group APIs.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use kafka_protocol::messages::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use kafka_protocol::messages::offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{self as m, consumer_group_describe_response};

use super::access::{Access, THE_CLUSTER};
use super::{Decision, group, is_visible, take_denied, topic};
use crate::api::Api;
use crate::api::errors::WithError;
use crate::api::resources::groups::undescribed;
use crate::types::acl::Operation::{Delete, Describe, Read};

/// Read on the group.
pub fn join(request: &mut m::JoinGroupRequest, access: &Access, _: &Api) -> Decision<m::JoinGroupResponse> {
    Decision::unless(access.denies(Read, group(&request.group_id)), |code| {
        m::JoinGroupResponse::default()
            .with_error_code(code)
            .with_protocol_name((access.version < 7).then(Default::default))
    })
}

/// Read on the group.
pub fn sync(request: &mut m::SyncGroupRequest, access: &Access, _: &Api) -> Decision<m::SyncGroupResponse> {
    Decision::unless(access.denies(Read, group(&request.group_id)), |code| {
        m::SyncGroupResponse::default().with_error_code(code)
    })
}

/// Read on the group.
pub fn heartbeat(request: &mut m::HeartbeatRequest, access: &Access, _: &Api) -> Decision<m::HeartbeatResponse> {
    Decision::unless(access.denies(Read, group(&request.group_id)), |code| {
        m::HeartbeatResponse::default().with_error_code(code)
    })
}

/// Read on the group.
pub fn leave(request: &mut m::LeaveGroupRequest, access: &Access, _: &Api) -> Decision<m::LeaveGroupResponse> {
    Decision::unless(access.denies(Read, group(&request.group_id)), |code| {
        m::LeaveGroupResponse::default().with_error_code(code)
    })
}

/// Read on the group, and Describe on each topic that is named. The leader filters the matches of a pattern.
pub fn consumer_heartbeat(
    request: &mut m::ConsumerGroupHeartbeatRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::ConsumerGroupHeartbeatResponse> {
    let mut named = request.subscribed_topic_names.iter().flatten();
    let denied = access
        .denies(Read, group(&request.group_id))
        .or_else(|| named.find_map(|name| access.denies(Describe, topic(name))));
    Decision::unless(denied, |code| m::ConsumerGroupHeartbeatResponse::default().with_error(code))
}

/// Read on the group and on each topic. A fused outbox worker's commit is atomic, so it is denied as a whole.
pub fn commit(request: &mut m::OffsetCommitRequest, access: &Access, api: &Api) -> Decision<m::OffsetCommitResponse> {
    let refused = |of: &OffsetCommitRequestTopic, code| {
        let partitions = of.partitions.iter().map(|part| {
            OffsetCommitResponsePartition::default().with_partition_index(part.partition_index).with_error_code(code)
        });
        OffsetCommitResponseTopic::default().with_name(of.name.clone()).with_partitions(partitions.collect())
    };
    let denies = |of: &OffsetCommitRequestTopic| access.denies(Read, topic(&of.name));
    let is_fused = api.guard.fused_prefix.as_ref().is_some_and(|prefix| access.caller.client_id.starts_with(prefix));
    let whole = access.denies(Read, group(&request.group_id));
    if let Some(code) = whole.or_else(|| request.topics.iter().filter(|_| is_fused).find_map(denies)) {
        let topics = request.topics.iter().map(|of| refused(of, code)).collect();
        return Decision::Deny(m::OffsetCommitResponse::default().with_topics(topics));
    }
    let denied = take_denied(&mut request.topics, denies, refused);
    if request.topics.is_empty() && !denied.is_empty() {
        return Decision::Deny(m::OffsetCommitResponse::default().with_topics(denied));
    }
    Decision::adding(denied, |response| &mut response.topics)
}

/// Describe on the group and on each topic.
pub fn fetch(request: &mut m::OffsetFetchRequest, access: &Access, _: &Api) -> Decision<m::OffsetFetchResponse> {
    if access.version >= 8 {
        return fetch_groups(request, access);
    }
    let refused = |of: &OffsetFetchRequestTopic, code| {
        let partitions = of.partition_indexes.iter().map(|index| {
            OffsetFetchResponsePartition::default()
                .with_partition_index(*index)
                .with_committed_offset(-1)
                .with_error_code(code)
        });
        OffsetFetchResponseTopic::default().with_name(of.name.clone()).with_partitions(partitions.collect())
    };
    if let Some(code) = access.denies(Describe, group(&request.group_id)) {
        // Some clients check only the partitions' codes.
        let topics = request.topics.iter().flatten().map(|of| refused(of, code)).collect();
        let response = m::OffsetFetchResponse::default().with_topics(topics);
        return Decision::Deny(if access.version >= 2 { response.with_error_code(code) } else { response });
    }
    let Some(topics) = &mut request.topics else {
        let access = access.clone();
        return Decision::amend(move |response: &mut m::OffsetFetchResponse| {
            response.topics.retain(|of| is_visible(&access, &of.name))
        });
    };
    let denied = take_denied(topics, |of| access.denies(Describe, topic(&of.name)), refused);
    Decision::adding(denied, |response| &mut response.topics)
}

fn fetch_groups(request: &mut m::OffsetFetchRequest, access: &Access) -> Decision<m::OffsetFetchResponse> {
    let groups = take_denied(
        &mut request.groups,
        |of| access.denies(Describe, group(&of.group_id)),
        |of, code| OffsetFetchResponseGroup::default().with_group_id(of.group_id.clone()).with_error_code(code),
    );
    let mut topics = BTreeMap::new();
    for of_group in &mut request.groups {
        let Some(named) = &mut of_group.topics else { continue };
        let denied = take_denied(
            named,
            |of| access.denies(Describe, topic(&of.name)),
            |of, code| {
                let partitions = of.partition_indexes.iter().map(|index| {
                    OffsetFetchResponsePartitions::default()
                        .with_partition_index(*index)
                        .with_committed_offset(-1)
                        .with_error_code(code)
                });
                OffsetFetchResponseTopics::default().with_name(of.name.clone()).with_partitions(partitions.collect())
            },
        );
        topics.entry(of_group.group_id.clone()).or_insert(denied);
    }
    let access = access.clone();
    Decision::amend(move |response: &mut m::OffsetFetchResponse| {
        for of_group in response.groups.iter_mut().filter(|of| of.error_code == 0) {
            of_group.topics.retain(|of| is_visible(&access, &of.name));
            of_group.topics.extend(topics.remove(&of_group.group_id).unwrap_or_default());
        }
        response.groups.extend(groups);
    })
}

/// Delete on the group, and Read on each topic.
pub fn delete_offsets(
    request: &mut m::OffsetDeleteRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::OffsetDeleteResponse> {
    if let Some(code) = access.denies(Delete, group(&request.group_id)) {
        return Decision::Deny(m::OffsetDeleteResponse::default().with_error_code(code));
    }
    let denied = take_denied(
        &mut request.topics,
        |of| access.denies(Read, topic(&of.name)),
        |of, code| {
            let partitions = of.partitions.iter().map(|part| {
                OffsetDeleteResponsePartition::default()
                    .with_partition_index(part.partition_index)
                    .with_error_code(code)
            });
            OffsetDeleteResponseTopic::default().with_name(of.name.clone()).with_partitions(partitions.collect())
        },
    );
    Decision::adding(denied, |response| &mut response.topics)
}

/// Describe on each group.
pub fn describe(
    request: &mut m::DescribeGroupsRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::DescribeGroupsResponse> {
    let denied = take_denied(
        &mut request.groups,
        |id| access.denies(Describe, group(id)),
        |id, code| undescribed(id.clone(), code, access.version),
    );
    let access = access.clone();
    Decision::amend(move |response: &mut m::DescribeGroupsResponse| {
        response.groups.iter_mut().for_each(|of| access.restrict(&mut of.authorized_operations, group(&of.group_id)));
        response.groups.extend(denied);
    })
}

/// Describe on each group, and on every topic that its members are assigned.
pub fn describe_consumers(
    request: &mut m::ConsumerGroupDescribeRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::ConsumerGroupDescribeResponse> {
    let refused = |id: &m::GroupId, code| {
        consumer_group_describe_response::DescribedGroup::default().with_group_id(id.clone()).with_error(code)
    };
    let denied = take_denied(&mut request.group_ids, |id| access.denies(Describe, group(id)), refused);
    let access = access.clone();
    Decision::amend(move |response: &mut m::ConsumerGroupDescribeResponse| {
        for of in &mut response.groups {
            let assignments = of.members.iter().flat_map(|member| [&member.assignment, &member.target_assignment]);
            let assigned = assignments.flat_map(|assignment| &assignment.topic_partitions);
            if assigned.map(|assigned| topic(&assigned.topic_name)).all(|topic| access.allows(Describe, topic)) {
                access.restrict(&mut of.authorized_operations, group(&of.group_id));
            } else {
                *of = refused(&of.group_id, access.code(E::TopicAuthorizationFailed));
            }
        }
        response.groups.extend(denied);
    })
}

/// Describe on the cluster lists all groups. Otherwise a group is listed with Describe on it.
pub fn list(_: &mut m::ListGroupsRequest, access: &Access, _: &Api) -> Decision<m::ListGroupsResponse> {
    if access.has(Describe, THE_CLUSTER) {
        return Decision::Allow;
    }
    let access = access.clone();
    Decision::amend(move |response: &mut m::ListGroupsResponse| {
        response.groups.retain(|of| access.sees(Describe, group(&of.group_id)))
    })
}

/// Delete on each group.
pub fn delete(request: &mut m::DeleteGroupsRequest, access: &Access, _: &Api) -> Decision<m::DeleteGroupsResponse> {
    let denied = take_denied(
        &mut request.groups_names,
        |id| access.denies(Delete, group(id)),
        |id, code| DeletableGroupResult::default().with_group_id(id.clone()).with_error_code(code),
    );
    Decision::adding(denied, |response| &mut response.results)
}
