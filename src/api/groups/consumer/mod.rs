//! ConsumerGroupHeartbeat (key 68, versions 0–1) and ConsumerGroupDescribe (69, 0–1): the consumer group protocol
//! (KIP-848). The group logic is in `leader/groups/consumer`.
//!
//! - ConsumerGroupHeartbeat v1 adds SubscribedTopicRegex and lets the client choose its member id (KIP-1082). In v0 a
//!   member that joins without an id is assigned one.
//! - The checks that Kafka's `GroupCoordinatorService` makes before it reads the group are made here, with its
//!   messages.
//! - A pattern is compiled here and must match the whole topic name. Its syntax is RE2J's.
//! - ConsumerGroupDescribe v1 adds the member type. A classic group gets GROUP_ID_NOT_FOUND, after which clients fall
//!   back to DescribeGroups.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::consumer_group_describe_response::{
    Assignment as DescribedAssignment, DescribedGroup, Member, TopicPartitions as DescribedPartitions,
};
use kafka_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{
    ApiKey, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, GroupId, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use crate::api::errors::WithError;
use crate::api::resources::groups::{GROUP_OPERATIONS, each_once};
use crate::api::{Call, Malformed, Reply, encode, errors};
use crate::config::limits::PATTERN_BYTES_MAX;
use crate::leader::request::{
    Assignor, ConsumerGroupHeartbeat, ConsumerGroupStatus, DescribedConsumer, DescribedConsumerGroup, Request,
    Response, TopicPattern,
};
use crate::log::Log;
use crate::state::Machine;
use crate::state::topics::Topics;
use crate::types::pattern::PatternError;
use crate::types::trees::CollectTree;
use crate::types::{Refusal, TopicId, TopicPartition};

/// First ConsumerGroupHeartbeat version whose clients choose their member ids.
const HEARTBEAT_MEMBER_ID: i16 = 1;
/// First ConsumerGroupDescribe version with the type of a member.
const DESCRIBE_MEMBER_TYPE: i16 = 1;
/// The member epochs that mean join, leave, and the temporary leave of a static member.
const JOINS: i32 = 0;
const LEAVES: i32 = -1;
const AWAY: i32 = -2;
/// The value of a numeric field that has not changed since the last heartbeat.
const UNCHANGED: i32 = -1;
/// Memory limits for a compiled pattern. A pattern is charged the first limit that it fits into.
const PATTERN_BYTES: [usize; 3] = [32 << 10, 256 << 10, PATTERN_BYTES_MAX];

fn arc(string: &str) -> Arc<str> {
    Arc::from(string)
}

fn wire(string: &str) -> StrBytes {
    StrBytes::from_string(string.to_owned())
}

/// Answers ConsumerGroupHeartbeat.
///
/// # Errors
/// If the request cannot be decoded.
pub fn heartbeat(call: Call<'_>) -> Result<Reply, Malformed> {
    const API: ApiKey = ApiKey::ConsumerGroupHeartbeat;
    let request: ConsumerGroupHeartbeatRequest = call.decode("ConsumerGroupHeartbeat")?;
    let (version, caller) = (call.version, Arc::clone(call.caller));
    let answer = ConsumerGroupHeartbeatResponse::default();
    let mut beat = match checked(&request, version) {
        Ok(beat) => beat,
        Err((error, message)) => {
            let refused = answer.with_error_code(errors::told(error, API)).with_error_message(Some(wire(&message)));
            return Ok(Reply::now(&refused, version));
        }
    };
    let log = call.api.log.clone();
    beat.owned = beat.owned.map(|owned| with_ids(&log, owned, Topics::own_id));
    Ok(call.answer(Request::ConsumerGroupHeartbeat(Box::new(beat)), move |response| {
        let answer = match response {
            Response::Standing(mut status) => {
                status.assignment = status.assignment.map(|assigned| with_ids(&log, assigned, Topics::public_id));
                heartbeat_response(status)
            }
            Response::Refused(refusal) => {
                let code = errors::code(refusal, API, version, &caller);
                answer.with_error_code(code).with_error_message(explain(refusal).or_else(|| errors::reason(code)))
            }
            _ => return None,
        };
        Some(encode(&answer, version))
    }))
}

/// Words the leader's refusal of a heartbeat, where its code does not say enough.
fn explain(refusal: Refusal) -> Option<StrBytes> {
    Some(StrBytes::from_static_str(match refusal {
        Refusal::GroupIdNotFound => {
            "The group is not a consumer group, and cannot become one. It is a share group, or a classic group that \
             uses a custom assignor with user data, has members that are not consumers, or exceeds \
             group.consumer.max.size."
        }
        Refusal::GroupMaxSizeReached => "The group has as many members as group.consumer.max.size allows.",
        Refusal::InvalidRequest => "The member's subscription is too large.",
        Refusal::Loading => "The leader is new, or the group waits for the link.",
        Refusal::Overloaded => "The leader is overloaded, a budget for groups is used up, or the group is rebalancing.",
        _ => return None,
    }))
}

/// Translates between the topics' own ids and those that clients see.
fn with_ids<C>(log: &Log, partitions: C, id: fn(&Topics, TopicId) -> TopicId) -> C
where
    C: IntoIterator<Item = TopicPartition> + FromIterator<TopicPartition>,
{
    let topics = log.read(|machine| machine.topics().clone());
    partitions.into_iter().map(|of| TopicPartition { topic: id(&topics, of.topic), ..of }).collect()
}

/// Validates the request like Kafka's `throwIfConsumerGroupHeartbeatRequestIsInvalid`, and converts it for the leader.
fn checked(request: &ConsumerGroupHeartbeatRequest, version: i16) -> Result<ConsumerGroupHeartbeat, (E, String)> {
    let invalid = |message: &str| Err((E::InvalidRequest, message.to_owned()));
    let empty = |text: Option<&StrBytes>| text.is_some_and(|text| text.trim().is_empty());
    let names_itself = version >= HEARTBEAT_MEMBER_ID || request.member_epoch > JOINS || request.member_epoch == LEAVES;
    if names_itself && empty(Some(&request.member_id)) {
        return invalid("MemberId can't be empty.");
    }
    if empty(Some(&request.group_id)) {
        return invalid("GroupId can't be empty.");
    }
    if empty(request.instance_id.as_ref()) {
        return invalid("InstanceId can't be empty.");
    }
    if empty(request.rack_id.as_ref()) {
        return invalid("RackId can't be empty.");
    }
    match request.member_epoch {
        JOINS if request.rebalance_timeout_ms == UNCHANGED => {
            return invalid("RebalanceTimeoutMs must be provided in first request.");
        }
        JOINS if request.topic_partitions.as_ref().is_none_or(|owned| !owned.is_empty()) => {
            return invalid("TopicPartitions must be empty when (re-)joining.");
        }
        JOINS if request.subscribed_topic_names.is_none() && request.subscribed_topic_regex.is_none() => {
            return invalid("Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.");
        }
        AWAY if request.instance_id.is_none() => return invalid("InstanceId can't be null."),
        epoch if epoch < AWAY => return invalid("MemberEpoch is invalid."),
        _ => {}
    }
    let assignor = request.server_assignor.as_ref().map(assignor).transpose()?;
    let pattern = request.subscribed_topic_regex.as_ref().map(pattern).transpose()?;
    Ok(to_leader_request(request, assignor, pattern))
}

fn assignor(name: &StrBytes) -> Result<Assignor, (E, String)> {
    Assignor::named(name).ok_or_else(|| {
        let known = Assignor::ALL.map(Assignor::name).join(", ");
        let message = format!("ServerAssignor {} is not supported. Supported assignors: {known}.", name.as_str());
        (E::UnsupportedAssignor, message)
    })
}

fn pattern(text: &StrBytes) -> Result<TopicPattern, (E, String)> {
    let mut attempts = PATTERN_BYTES.into_iter().map(|bytes| TopicPattern::compile(text, bytes));
    let compiled = attempts.find(|attempt| !matches!(attempt, Err(PatternError::TooLarge)));
    compiled.unwrap_or(Err(PatternError::TooLarge)).map_err(|why| {
        let message = format!("SubscribedTopicRegex `{}` is not a valid regular expression: {why}.", text.as_str());
        (E::InvalidRegularExpression, message)
    })
}

fn to_leader_request(
    request: &ConsumerGroupHeartbeatRequest,
    assignor: Option<Assignor>,
    pattern: Option<TopicPattern>,
) -> ConsumerGroupHeartbeat {
    let owned = request.topic_partitions.as_ref().map(|topics| {
        let of_topic = topics.iter().flat_map(|topic| {
            let id = TopicId(topic.topic_id.into_bytes());
            topic.partitions.iter().map(move |partition| TopicPartition { topic: id, partition: *partition })
        });
        of_topic.collect_tree()
    });
    let names = request.subscribed_topic_names.as_ref();
    let fresh = || Arc::from(Uuid::new_v4().to_string());
    ConsumerGroupHeartbeat {
        group: arc(&request.group_id),
        member_id: if request.member_id.is_empty() { fresh() } else { arc(&request.member_id) },
        member_epoch: request.member_epoch,
        instance_id: request.instance_id.as_deref().map(arc),
        rack_id: request.rack_id.as_deref().map(arc),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|timeout_ms| *timeout_ms != UNCHANGED),
        topics: names.map(|names| names.iter().map(|name| arc(name)).collect_tree::<BTreeSet<_>>()),
        pattern,
        assignor,
        owned,
    }
}

fn heartbeat_response(status: ConsumerGroupStatus) -> ConsumerGroupHeartbeatResponse {
    let topic = |(id, partitions): (TopicId, Vec<i32>)| {
        TopicPartitions::default().with_topic_id(Uuid::from_bytes(id.0)).with_partitions(partitions)
    };
    let assignment = status.assignment.map(|partitions| {
        Assignment::default().with_topic_partitions(by_topic(&partitions).into_iter().map(topic).collect())
    });
    ConsumerGroupHeartbeatResponse::default()
        .with_member_id(Some(wire(&status.member_id)))
        .with_member_epoch(status.member_epoch)
        .with_heartbeat_interval_ms(status.heartbeat_interval_ms)
        .with_assignment(assignment)
}

/// Groups partitions by topic. They must be sorted by topic.
fn by_topic(partitions: &[TopicPartition]) -> Vec<(TopicId, Vec<i32>)> {
    let of_one = partitions.chunk_by(|one, next| one.topic == next.topic);
    of_one.map(|parts| (parts[0].topic, parts.iter().map(|of| of.partition).collect())).collect()
}

/// Answers ConsumerGroupDescribe.
///
/// # Errors
/// If the request cannot be decoded.
pub fn describe(call: Call<'_>) -> Result<Reply, Malformed> {
    const API: ApiKey = ApiKey::ConsumerGroupDescribe;
    let request: ConsumerGroupDescribeRequest = call.decode("ConsumerGroupDescribe")?;
    let (version, caller, log) = (call.version, Arc::clone(call.caller), call.api.log.clone());
    let operations = request.include_authorized_operations;
    let groups = each_once(request.group_ids);
    let ids = groups.iter().map(|id| arc(id)).collect();
    Ok(call.answer(Request::DescribeConsumerGroups(ids), move |response| {
        let out = |id: GroupId| DescribedGroup::default().with_group_id(id);
        let groups = match response {
            Response::DescribedConsumers(found) => log.read(|machine| {
                let described = |(id, found): (GroupId, Option<DescribedConsumerGroup>)| match found {
                    Some(group) if operations => {
                        described(out(id), group, machine, version).with_authorized_operations(GROUP_OPERATIONS)
                    }
                    Some(group) => described(out(id), group, machine, version),
                    None => {
                        let (error, message) = not_found(&id);
                        out(id).with_error_code(errors::told(error, API)).with_error_message(message)
                    }
                };
                groups.into_iter().zip(found).map(described).collect()
            }),
            Response::Refused(refusal) => {
                let code = errors::code(refusal, API, version, &caller);
                groups.into_iter().map(|id| out(id).with_error(code)).collect()
            }
            _ => return None,
        };
        Some(encode(&ConsumerGroupDescribeResponse::default().with_groups(groups), version))
    }))
}

fn not_found(id: &GroupId) -> (E, Option<StrBytes>) {
    if id.is_empty() {
        return (E::InvalidGroupId, Some(wire("GroupId can't be empty.")));
    }
    // Kafka has a separate message for a classic group. Clients ignore the text and fall back to DescribeGroups.
    (E::GroupIdNotFound, Some(wire(&format!("Group {} not found.", id.as_str()))))
}

fn described(out: DescribedGroup, group: DescribedConsumerGroup, machine: &Machine, version: i16) -> DescribedGroup {
    let assignment = |partitions: &[TopicPartition]| {
        let topic = |(id, partitions): (TopicId, Vec<i32>)| {
            let public_id = Uuid::from_bytes(machine.topics().public_id(id).0);
            let out = DescribedPartitions::default().with_topic_id(public_id).with_partitions(partitions);
            Some(out.with_topic_name(TopicName(wire(&machine.topics().readable(id)?.name))))
        };
        let topics = by_topic(partitions).into_iter().filter_map(topic).collect();
        DescribedAssignment::default().with_topic_partitions(topics)
    };
    let member = |member: DescribedConsumer| {
        let out = Member::default()
            .with_member_id(wire(&member.id))
            .with_instance_id(member.instance_id.as_deref().map(wire))
            .with_rack_id(member.rack_id.as_deref().map(wire))
            .with_member_epoch(member.epoch)
            .with_client_id(wire(&member.client_id))
            .with_client_host(wire(&member.host))
            .with_subscribed_topic_names(member.topics.iter().map(|name| TopicName(wire(name))).collect())
            .with_subscribed_topic_regex(Some(wire(&member.pattern)))
            .with_assignment(assignment(&member.assigned))
            .with_target_assignment(assignment(&member.target));
        if version >= DESCRIBE_MEMBER_TYPE { out.with_member_type(i8::from(!member.classic)) } else { out }
    };
    out.with_group_state(wire(group.state))
        .with_group_epoch(group.epoch)
        .with_assignment_epoch(group.assignment_epoch)
        .with_assignor_name(wire(group.assignor))
        .with_members(group.members.into_iter().map(member).collect())
}

#[cfg(test)]
mod tests;
