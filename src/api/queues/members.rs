//! ShareGroupHeartbeat (key 76, version 1) and ShareGroupDescribe (77, 1).

use std::sync::Arc;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::{
    ApiKey, GroupId, ShareGroupDescribeRequest, ShareGroupDescribeResponse, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse, TopicName, share_group_describe_response as described,
    share_group_heartbeat_response as assigned,
};

use super::{explain, public_id};
use crate::api::reply::wire;
use crate::api::resources::groups::{GROUP_OPERATIONS, each_once};
use crate::api::{Call, Malformed, Reply, encode, errors};
use crate::leader::request::Response;
use crate::leader::request::queues::{
    Assignment, DescribedShareGroup, QueueRequest, QueueResponse, ShareHeartbeat, ShareMember, ShareRequest,
};
use crate::state::offsets_topic;
use crate::state::topics::Topics;
use crate::types::Refusal;
use crate::types::trees::CollectTree;

/// The name of Kafka's only assignor for share groups.
const ASSIGNOR: &str = "simple";

/// Answers ShareGroupHeartbeat.
pub fn heartbeat(call: Call<'_>) -> Result<Reply, Malformed> {
    const API: ApiKey = ApiKey::ShareGroupHeartbeat;
    let request: ShareGroupHeartbeatRequest = call.decode("ShareGroupHeartbeat")?;
    let (version, caller, log) = (call.version, Arc::clone(call.caller), call.api.log.clone());
    let answer = ShareGroupHeartbeatResponse::default();
    let mut named = request.subscribed_topic_names.iter().flatten();
    let names_view = named.any(|name| name.as_str() == offsets_topic::NAME)
        && log.read(|machine| machine.topics().is_view(offsets_topic::NAME));
    if let Some(fault) = fault_of(&request).or(names_view.then_some("A share group cannot read __consumer_offsets.")) {
        let refused =
            answer.with_error_code(errors::told(E::InvalidRequest, API)).with_error_message(Some(wire(fault)));
        return Ok(Reply::now(&refused, version));
    }
    let beat = ShareRequest::Heartbeat(ShareHeartbeat {
        member: request.member_id.as_str().into(),
        epoch: request.member_epoch,
        rack: request.rack_id.as_deref().map(Arc::from),
        topics: request
            .subscribed_topic_names
            .map(|names| names.iter().map(|it| Arc::from(it.as_str())).collect_tree()),
    });
    Ok(call.answer(QueueRequest::Group(request.group_id.as_str().into(), beat).into(), move |response| {
        let answer = match response {
            Response::Queue(QueueResponse::Member(status)) => answer
                .with_member_id(Some(request.member_id))
                .with_member_epoch(status.epoch)
                .with_heartbeat_interval_ms(status.heartbeat_interval_ms as i32)
                .with_assignment(status.assignment.map(|it| log.read(|machine| assignment(machine.topics(), it)))),
            Response::Refused(refusal) => answer
                .with_error_code(errors::code(refusal, API, version, &caller))
                .with_error_message(explain(refusal)),
            _ => return None,
        };
        Some(encode(&answer, version))
    }))
}

fn fault_of(request: &ShareGroupHeartbeatRequest) -> Option<&'static str> {
    let has_topics = request.subscribed_topic_names.as_ref().is_some_and(|names| !names.is_empty());
    let faults = [
        (request.member_id.trim().is_empty(), "The member id is empty."),
        (request.group_id.trim().is_empty(), "The group id is empty."),
        (request.rack_id.as_ref().is_some_and(|rack| rack.trim().is_empty()), "The rack is empty."),
        (request.member_epoch == 0 && !has_topics, "A member that joins must name its topics."),
        (request.member_epoch < -1, "The member epoch is below -1."),
    ];
    faults.into_iter().find_map(|(is_so, fault)| is_so.then_some(fault))
}

fn assignment(topics: &Topics, assignment: Assignment) -> assigned::Assignment {
    let topic = |(id, count)| {
        assigned::TopicPartitions::default().with_topic_id(public_id(topics, id)).with_partitions((0..count).collect())
    };
    assigned::Assignment::default().with_topic_partitions(assignment.into_iter().map(topic).collect())
}

/// Answers ShareGroupDescribe.
pub fn describe(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: ShareGroupDescribeRequest = call.decode("ShareGroupDescribe")?;
    let (version, caller, log) = (call.version, Arc::clone(call.caller), call.api.log.clone());
    let ids = each_once(request.group_ids);
    Ok(call.answer(QueueRequest::Describe(ids.iter().map(|id| id.as_str().into()).collect()).into(), move |response| {
        let (found, refusal) = match response {
            Response::Queue(QueueResponse::Described(found)) => (found, Refusal::GroupIdNotFound),
            Response::Refused(refusal) => (vec![None; ids.len()], refusal),
            _ => return None,
        };
        let topics = log.read(|machine| machine.topics().clone());
        let one = |(id, found): (GroupId, Option<DescribedShareGroup>)| {
            let refusal = if id.is_empty() { Refusal::InvalidGroupId } else { refusal };
            let out = described::DescribedGroup::default().with_group_id(id);
            let Some(group) = found else {
                let code = errors::code(refusal, ApiKey::ShareGroupDescribe, version, &caller);
                return out.with_error_code(code).with_error_message(explain(refusal));
            };
            out.with_group_state(wire(group.state))
                .with_group_epoch(group.epoch)
                .with_assignment_epoch(group.epoch)
                .with_assignor_name(wire(ASSIGNOR))
                .with_members(group.members.iter().map(|(id, it)| member(&topics, id, it)).collect())
                .with_authorized_operations(if request.include_authorized_operations {
                    GROUP_OPERATIONS
                } else {
                    i32::MIN
                })
        };
        Some(encode(
            &ShareGroupDescribeResponse::default().with_groups(ids.into_iter().zip(found).map(one).collect()),
            version,
        ))
    }))
}

fn member(topics: &Topics, id: &str, member: &ShareMember) -> described::Member {
    let assigned = member.assignment.iter().filter_map(|(id, count)| {
        let out = described::TopicPartitions::default().with_topic_name(TopicName(wire(&topics.get(*id)?.name)));
        Some(out.with_topic_id(public_id(topics, *id)).with_partitions((0..*count).collect()))
    });
    described::Member::default()
        .with_member_id(wire(id))
        .with_rack_id(member.rack.as_deref().map(wire))
        .with_member_epoch(member.epoch)
        .with_client_id(wire(&member.client_id))
        .with_client_host(wire(&member.host))
        .with_subscribed_topic_names(member.topics.iter().map(|name| TopicName(wire(name))).collect())
        .with_assignment(described::Assignment::default().with_topic_partitions(assigned.collect()))
}
