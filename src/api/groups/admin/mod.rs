//! Group administration: ListGroups (key 16, versions 0–5), DescribeGroups (15, 0–6), DeleteGroups (42, 0–2) and
//! OffsetDelete (47, 0). The logic is in `leader/group_admin`.
//!
//! - Clients send ListGroups to every broker and merge the results, so a follower returns an empty list. A node that
//!   knows no leader returns COORDINATOR_NOT_AVAILABLE, or the merged list would silently lack all groups.
//! - ListGroups v4 filters by state (KIP-518) and v5 by type (KIP-848). Both filters ignore case, and an unknown value
//!   matches no group, as in Kafka.
//! - DescribeGroups reports an unknown group as Dead, and from v6 with GROUP_ID_NOT_FOUND (KIP-1043). A KIP-848 group
//!   counts as unknown. v3 adds authorized operations (KIP-430) and v4 instance ids (KIP-345). A repeated group is
//!   answered once, so that a small request cannot cause a huge response.
//! - DeleteGroups can return GROUP_ID_NOT_FOUND or NON_EMPTY_GROUP. v3 is not served.
//! - OffsetDelete returns GROUP_SUBSCRIBED_TO_TOPIC for a topic that the group's consumers read, and NON_EMPTY_GROUP if
//!   the group has members that are not consumers. The group is checked even if none of the partitions exists.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup as DescribedOut, DescribedGroupMember};
use kafka_protocol::messages::list_groups_response::ListedGroup as ListedOut;
use kafka_protocol::messages::offset_delete_request::OffsetDeleteRequestTopic;
use kafka_protocol::messages::offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use kafka_protocol::messages::{
    ApiKey, DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse, GroupId,
    ListGroupsRequest, ListGroupsResponse, OffsetDeleteRequest, OffsetDeleteResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::offsets::locate;
use crate::api::connection::link;
use crate::api::context::decided;
use crate::api::resources::groups::{GROUP_OPERATIONS, each_once, undescribed};
use crate::api::{Call, Close, Malformed, Reply, encode, errors};
use crate::leader::request::queues::{QueueRequest, ShareRequest};
use crate::leader::request::{DeleteOffsets, DescribedGroup, DescribedMember, ListedGroup, Request, Response};
use crate::state::group_offsets::GroupOffsetsTable;
use crate::types::trees::CollectTree;
use crate::types::{Refusal, TopicPartition};

/// First ListGroups version with states.
const LIST_STATES: i16 = 4;
/// First ListGroups version with types.
const LIST_TYPES: i16 = 5;
/// First DescribeGroups version with instance ids.
const DESCRIBE_INSTANCE_ID: i16 = 4;
/// First DescribeGroups version in which an unknown group is an error.
const DESCRIBE_NOT_FOUND: i16 = 6;
/// The type of a group that has offsets and nothing else.
const CLASSIC: &str = "classic";
/// State of a group that has offsets and nothing else.
const EMPTY: &str = "Empty";
/// State of a group that does not exist.
const DEAD: &str = "Dead";

fn arc(id: &GroupId) -> Arc<str> {
    Arc::from(&***id)
}

fn wire(string: &str) -> StrBytes {
    StrBytes::from_string(string.to_owned())
}

/// Answers ListGroups.
///
/// # Errors
/// If the request cannot be decoded.
pub fn list(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: ListGroupsRequest = call.decode("ListGroups")?;
    let (version, caller, log) = (call.version, Arc::clone(call.caller), call.api.log.clone());
    let answer = ListGroupsResponse::default();
    if call.leadership_refusal().is_some() && link::leader(&call.api.cluster.status()).is_some() {
        return Ok(Reply::now(&answer, version));
    }
    // The empty request confirms the leadership. A list that the leader made in one step would hold all writes.
    Ok(call.answer(Request::DescribeGroups(Vec::new()), move |response| {
        let list = || {
            let groups = match response {
                Response::Refused(refusal) => Err(refusal),
                _ => log.list_groups().ok_or(Refusal::NotLeader),
            };
            // Read the offsets after the groups, so that a group with offsets is never missed.
            let offsets = log.read(|machine| machine.group_offsets().clone());
            let answer = match groups {
                Ok(groups) => answer.with_groups(listed(groups, &offsets, &Filter::of(&request), version)),
                Err(refusal) => answer.with_error_code(errors::code(refusal, ApiKey::ListGroups, version, &caller)),
            };
            encode(&answer, version)
        };
        let count = log.read(|machine| machine.groups().len().max(machine.group_offsets().group_count()));
        Some(crate::api::resources::long_lists::if_many(count, list))
    }))
}

/// Which groups are listed.
struct Filter {
    states: BTreeSet<String>,
    types: BTreeSet<String>,
}

impl Filter {
    fn of(request: &ListGroupsRequest) -> Self {
        let states = request.states_filter.iter().map(|state| state.trim().to_lowercase()).collect_tree();
        Self { states, types: request.types_filter.iter().map(|of| of.to_lowercase()).collect_tree() }
    }

    fn admits(&self, group_type: &str, state: &str) -> bool {
        (self.types.is_empty() || self.types.contains(group_type))
            && (self.states.is_empty() || self.states.contains(&state.to_lowercase()))
    }
}

/// Lists the groups that the leader knows, then those that have only offsets left. Each part is sorted by id.
fn listed(groups: Vec<ListedGroup>, offsets: &GroupOffsetsTable, filter: &Filter, version: i16) -> Vec<ListedOut> {
    let known: BTreeSet<Arc<str>> = groups.iter().map(|group| Arc::clone(&group.id)).collect_tree();
    let out = |id: &str, group_type: &str, state: &str, protocol_type: &str| {
        ListedOut::default()
            .with_group_id(GroupId(wire(id)))
            .with_protocol_type(wire(protocol_type))
            .with_group_state(if version >= LIST_STATES { wire(state) } else { StrBytes::new() })
            .with_group_type(if version >= LIST_TYPES { wire(group_type) } else { StrBytes::new() })
    };
    let led = groups.iter().filter(|group| filter.admits(group.kind(), group.state));
    let led = led.map(|group| out(&group.id, group.kind(), group.state, &group.protocol_type));
    let stored = offsets.iter().filter(|(id, _)| filter.admits(CLASSIC, EMPTY) && !known.contains(*id));
    led.chain(stored.map(|(id, _)| out(id, CLASSIC, EMPTY, ""))).collect()
}

/// Answers DescribeGroups.
///
/// # Errors
/// If the request cannot be decoded.
pub fn describe(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: DescribeGroupsRequest = call.decode("DescribeGroups")?;
    let (version, caller) = (call.version, Arc::clone(call.caller));
    let operations = request.include_authorized_operations.then_some(GROUP_OPERATIONS);
    let groups = each_once(request.groups);
    Ok(call.answer(Request::DescribeGroups(groups.iter().map(arc).collect()), move |response| {
        let groups = match response {
            Response::Described(found) => {
                groups.into_iter().zip(found).map(|(id, found)| described(id, found, operations, version)).collect()
            }
            Response::Refused(refusal) => {
                let code = errors::code(refusal, ApiKey::DescribeGroups, version, &caller);
                groups.into_iter().map(|id| undescribed(id, code, version)).collect()
            }
            _ => return None,
        };
        Some(encode(&DescribeGroupsResponse::default().with_groups(groups), version))
    }))
}

fn described(id: GroupId, found: Option<DescribedGroup>, operations: Option<i32>, version: i16) -> DescribedOut {
    let Some(group) = found else { return dead(id, operations, version) };
    let member = |member: DescribedMember| {
        let instance_id = member.instance_id.filter(|_| version >= DESCRIBE_INSTANCE_ID);
        DescribedGroupMember::default()
            .with_member_id(wire(&member.id))
            .with_group_instance_id(instance_id.as_deref().map(wire))
            .with_client_id(wire(&member.client_id))
            .with_client_host(wire(&member.host))
            .with_member_metadata(member.metadata)
            .with_member_assignment(member.assignment)
    };
    let out = DescribedOut::default()
        .with_group_id(id)
        .with_group_state(wire(group.state))
        .with_protocol_type(wire(&group.protocol_type))
        .with_protocol_data(wire(&group.protocol_name))
        .with_members(group.members.into_iter().map(member).collect());
    permitted(out, operations)
}

/// Describes a group that does not exist.
fn dead(id: GroupId, operations: Option<i32>, version: i16) -> DescribedOut {
    let message = wire(&format!("Group {} not found.", *id));
    let out = DescribedOut::default().with_group_id(id).with_group_state(StrBytes::from_static_str(DEAD));
    if version < DESCRIBE_NOT_FOUND {
        return permitted(out, operations);
    }
    out.with_error_code(errors::told(E::GroupIdNotFound, ApiKey::DescribeGroups)).with_error_message(Some(message))
}

fn permitted(out: DescribedOut, operations: Option<i32>) -> DescribedOut {
    match operations {
        Some(operations) => out.with_authorized_operations(operations),
        None => out,
    }
}

/// Answers DeleteGroups when its entry is applied.
///
/// # Errors
/// If the request cannot be decoded.
pub fn delete(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: DeleteGroupsRequest = call.decode("DeleteGroups")?;
    let (version, caller) = (call.version, Arc::clone(call.caller));
    let (groups, known) =
        (each_once(request.groups_names), call.api.log.read(|machine| machine.share_groups().clone()));
    let delete_share = |id: &GroupId| call.submit(QueueRequest::Group(arc(id), ShareRequest::Delete).into());
    let of_shares: Vec<_> = groups.iter().map(|id| known.get(id).map(|_| delete_share(id))).collect();
    let others: Vec<_> = groups.iter().filter(|id| known.get(id).is_none()).map(arc).collect();
    let (count, of_others) = (others.len(), call.submit(Request::DeleteGroups(others)));
    Ok(Reply::later(async move {
        let mut of_others = per_part(decided(of_others).await?, count).ok_or(Close::Internal)?.into_iter();
        let mut results = Vec::new();
        for of_share in of_shares {
            let result = match of_share {
                Some(response) => per_part(decided(response).await?, 1).and_then(|mut parts| parts.pop()),
                None => of_others.next(),
            };
            results.push(result.ok_or(Close::Internal)?);
        }
        let code = |refusal| errors::code(refusal, ApiKey::DeleteGroups, version, &caller);
        let result = |(id, result): (GroupId, Result<(), Refusal>)| {
            DeletableGroupResult::default().with_group_id(id).with_error_code(result.map_or_else(code, |()| 0))
        };
        let results = groups.into_iter().zip(results).map(result).collect();
        Ok(encode(&DeleteGroupsResponse::default().with_results(results), version))
    }))
}

/// Converts the leader's response to one result per group. None closes the connection.
fn per_part(response: Response, parts: usize) -> Option<Vec<Result<(), Refusal>>> {
    match response {
        Response::Parts(results) => Some(results),
        Response::Done => Some(vec![Ok(()); parts]),
        Response::Refused(refusal) => Some(vec![Err(refusal); parts]),
        _ => None,
    }
}

/// Answers OffsetDelete when its entry is applied.
///
/// # Errors
/// If the request cannot be decoded.
pub fn delete_offsets(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: OffsetDeleteRequest = call.decode("OffsetDelete")?;
    let (version, caller) = (call.version, Arc::clone(call.caller));
    let code = move |refusal| errors::code(refusal, ApiKey::OffsetDelete, version, &caller);
    if let Some(refusal) = call.leadership_refusal() {
        return Ok(Reply::now(&OffsetDeleteResponse::default().with_error_code(code(refusal)), version));
    }
    let topics = request.topics;
    let named = |topic: &OffsetDeleteRequestTopic| {
        call.api.log.read(|machine| {
            let parts = topic.partitions.iter();
            parts.map(|part| locate(machine, &topic.name, part.partition_index)).collect::<Vec<_>>()
        })
    };
    let found: Vec<Option<TopicPartition>> = topics.iter().flat_map(named).collect();
    let partitions: Vec<TopicPartition> = found.iter().copied().flatten().collect();
    let delete = DeleteOffsets { group: arc(&request.group_id), partitions };
    Ok(call.answer(Request::DeleteOffsets(delete), move |response| {
        let answer = match response {
            Response::Parts(results) => offsets_deleted(topics, &found, results, code),
            Response::Refused(refusal) => OffsetDeleteResponse::default().with_error_code(code(refusal)),
            _ => return None,
        };
        Some(encode(&answer, version))
    }))
}

/// Builds the response in request order. `results` covers only the partitions that exist.
fn offsets_deleted(
    topics: Vec<OffsetDeleteRequestTopic>,
    found: &[Option<TopicPartition>],
    results: Vec<Result<(), Refusal>>,
    code: impl Fn(Refusal) -> i16,
) -> OffsetDeleteResponse {
    let (mut found, mut results) = (found.iter().copied(), results.into_iter());
    let mut code_of_next = || {
        let result = match found.next().flatten() {
            None => Err(Refusal::UnknownTopicOrPartition),
            Some(_) => results.next().expect("the leader answers every partition"),
        };
        result.map_or_else(&code, |()| 0)
    };
    let mut answered = Vec::with_capacity(topics.len());
    for topic in topics {
        let partition = |index| OffsetDeleteResponsePartition::default().with_partition_index(index);
        let parts = topic.partitions.iter();
        let parts = parts.map(|part| partition(part.partition_index).with_error_code(code_of_next())).collect();
        answered.push(OffsetDeleteResponseTopic::default().with_name(topic.name).with_partitions(parts));
    }
    OffsetDeleteResponse::default().with_topics(answered)
}

#[cfg(test)]
mod tests;
