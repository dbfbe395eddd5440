//! The rules of the APIs of share groups.

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages as m;
use kafka_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as AlteredPartition, AlterShareGroupOffsetsResponseTopic as AlteredTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic as DeletedTopic;
use kafka_protocol::messages::share_group_describe_response::DescribedGroup;

use super::access::Access;
use super::{Decision, group, take_denied, topic};
use crate::api::Api;
use crate::api::errors::WithError;
use crate::types::acl::Operation::{Delete, Describe, Read};

/// Read on the group, and Describe on each topic.
pub fn heartbeat(
    request: &mut m::ShareGroupHeartbeatRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::ShareGroupHeartbeatResponse> {
    let of_topics =
        || request.subscribed_topic_names.iter().flatten().find_map(|it| access.denies(Describe, topic(it)));
    let denied = access.denies(Read, group(&request.group_id)).or_else(of_topics);
    Decision::unless(denied, |code| m::ShareGroupHeartbeatResponse::default().with_error(code))
}

/// Describe on each group, and on every topic that its members are assigned.
pub fn describe(
    request: &mut m::ShareGroupDescribeRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::ShareGroupDescribeResponse> {
    let refused = |id: &m::GroupId, code| DescribedGroup::default().with_group_id(id.clone()).with_error(code);
    let denied = take_denied(&mut request.group_ids, |id| access.denies(Describe, group(id)), refused);
    let access = access.clone();
    Decision::amend(move |response: &mut m::ShareGroupDescribeResponse| {
        for of in &mut response.groups {
            access.restrict(&mut of.authorized_operations, group(&of.group_id));
            let mut assigned = of.members.iter().flat_map(|member| &member.assignment.topic_partitions);
            if !assigned.all(|it| access.allows(Describe, topic(&it.topic_name))) {
                *of = refused(&of.group_id, access.code(E::TopicAuthorizationFailed));
            }
        }
        response.groups.extend(denied);
    })
}

/// Read on the group and on each topic.
pub fn alter_offsets(
    request: &mut m::AlterShareGroupOffsetsRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::AlterShareGroupOffsetsResponse> {
    if let Some(code) = access.denies(Read, group(&request.group_id)) {
        return Decision::Deny(m::AlterShareGroupOffsetsResponse::default().with_error(code));
    }
    let denied = take_denied(
        &mut request.topics,
        |of| access.denies(Read, topic(&of.topic_name)),
        |of, code| {
            let refused = |index| AlteredPartition::default().with_partition_index(index).with_error(code);
            let partitions = of.partitions.iter().map(|part| refused(part.partition_index)).collect();
            AlteredTopic::default().with_topic_name(of.topic_name.clone()).with_partitions(partitions)
        },
    );
    Decision::adding(denied, |response| &mut response.responses)
}

/// Delete on the group, and Read on each topic.
pub fn delete_offsets(
    request: &mut m::DeleteShareGroupOffsetsRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::DeleteShareGroupOffsetsResponse> {
    if let Some(code) = access.denies(Delete, group(&request.group_id)) {
        return Decision::Deny(m::DeleteShareGroupOffsetsResponse::default().with_error(code));
    }
    let denied = take_denied(
        &mut request.topics,
        |of| access.denies(Read, topic(&of.topic_name)),
        |of, code| DeletedTopic::default().with_topic_name(of.topic_name.clone()).with_error(code),
    );
    Decision::adding(denied, |response| &mut response.responses)
}
