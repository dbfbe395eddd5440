//! One group: its members and settings, and its committed offset, lag and owner in each partition.
//!
//! All of it comes from the replicated state, so every node can answer, even without a leader. Below feature level 1
//! members are not replicated, and `members` and `state` are null. For share groups, see `share_group`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use serde_json::{Value, json};

use super::names::short;
use super::{Named, Params, Reply, list, params, read_blocking, share_group};
use crate::admin::AdminState;
use crate::admin::cluster::refused;
use crate::admin::group_lag::{lag, partitions_of, relay_of, topics_of, with_relay_time};
use crate::leader::groups::consumer_protocol;
use crate::state::Machine;
use crate::state::command::FeatureLevel;
use crate::state::groups::{GroupHeader, GroupMember, MemberState, StoredGroup};
use crate::types::TopicPartition;
use crate::types::relay::Condition;
use crate::types::trees::CollectTree;

/// `GET /v1/overview/group`
pub(super) async fn group(State(state): State<AdminState>, query: Params<Named>) -> Result<Reply, Reply> {
    let Query(Named { name, skip }) = params(query)?;
    let read = read_blocking(state, move |modules| {
        let machine = modules.log.state();
        let Some(id) = find(&machine, &name) else {
            return refused(StatusCode::NOT_FOUND, "there is no group of this name");
        };
        let shared = share_group::describe(&modules.log, &machine, id, skip);
        let mut answer = shared.unwrap_or_else(|| with_relay_time(&machine, id, describe(&machine, id, skip)));
        if let Some((_, position)) = relay_of(&machine, id) {
            let found = Condition::of(&position.metadata, Some(position.committed_ms), modules.log.now().wall_ms);
            answer["relay"] = json!({ "state": found.state, "cause": found.cause });
        }
        let settings = machine.share_groups().entry(id).map(|it| it.configs.clone()).unwrap_or_default();
        answer["settings"] = list(settings, 0, |(name, value)| json!({ "name": name, "value": short(&value) }));
        (StatusCode::OK, Json(answer))
    });
    Ok(read.await)
}

/// Returns the id of the group with this full or shortened name.
pub(super) fn find<'a>(machine: &'a Machine, name: &'a str) -> Option<&'a str> {
    let shared = machine.share_groups();
    if shared.get(name).is_some()
        || machine.groups().get(name).is_some()
        || machine.group_offsets().group(name).is_some()
    {
        return Some(name);
    }
    let with_members = machine.groups().iter().map(|(id, _)| &**id).chain(shared.iter().map(|(id, _)| &**id));
    with_members.chain(machine.group_offsets().iter().map(|(id, _)| id)).find(|id| short(id) == name)
}

fn describe(machine: &Machine, id: &str, skip: usize) -> Value {
    let stored = machine.groups().get(id);
    let mut owners = BTreeMap::new();
    let mut members = Vec::new();
    for (member_id, member) in stored.into_iter().flat_map(|group| &group.members) {
        let assigned = assigned(machine, stored, member);
        members.push((member_id, member, assigned.len()));
        owners.extend(assigned.into_iter().map(|of| (of, member_id)));
    }
    let members = list(members, 0, |(member_id, member, partitions)| {
        json!({
            "member_id": short(member_id), "instance_id": member.instance_id.as_deref().map(short),
            "client_id": short(&member.client_id), "host": short(&member.host), "partitions": partitions,
        })
    });
    let read = topics_of(machine, id).into_iter().flat_map(partitions_of);
    let partitions: BTreeSet<TopicPartition> = read.chain(owners.keys().copied()).collect_tree();
    let row = |of: TopicPartition| {
        let (topic, end) = (&machine.topics().get(of.topic)?.name, machine.topics().partition(of)?.next_offset);
        let committed = machine.group_offsets().get(id, of);
        Some((lag(machine, of, committed.map(|it| it.offset)), topic, of, end, committed))
    };
    let mut rows: Vec<_> = partitions.into_iter().filter_map(row).collect();
    rows.sort_by_key(|(lag, topic, of, ..)| (Reverse(*lag), *topic, of.partition));
    let total: i64 = rows.iter().filter_map(|(lag, ..)| *lag).sum();
    let partitions = list(rows, skip, |(lag, topic, of, end, committed)| {
        json!({
            "topic": topic, "partition": of.partition, "high_watermark": end.0, "lag": lag,
            "committed_offset": committed.map(|it| it.offset.0), "committed_ms": committed.map(|it| it.committed_ms),
            "member_id": owners.get(&of).map(|member_id| short(member_id)),
        })
    });
    let has_members = machine.feature_level() >= FeatureLevel::RESTARTS;
    json!({
        "group": short(id), "lag": total, "partitions": partitions,
        "state": has_members.then(|| state(stored)), "members": has_members.then_some(members),
    })
}

/// Returns `Empty`, `Stable` or `Rebalancing`. The phases of a rebalance are not replicated.
fn state(group: Option<&StoredGroup>) -> &'static str {
    let Some(group) = group.filter(|group| !group.members.is_empty()) else { return "Empty" };
    let is_stable = match &group.header {
        GroupHeader::Classic(header) => !header.rebalancing,
        GroupHeader::Consumer { epoch, .. } => {
            let mut members = group.members.values().filter_map(|member| member.consumer.as_ref());
            members.all(|member| member.state == MemberState::Stable && member.epoch == *epoch)
        }
    };
    if is_stable { "Stable" } else { "Rebalancing" }
}

/// Returns the partitions that a member owns. There are none in a group of another protocol, such as Kafka Connect's.
fn assigned(machine: &Machine, group: Option<&StoredGroup>, member: &GroupMember) -> BTreeSet<TopicPartition> {
    match (group.map(|group| &group.header), &member.consumer, &member.classic) {
        (_, Some(consumer), _) => consumer.assigned.iter().chain(&consumer.revoking).map(|(of, _)| *of).collect_tree(),
        (Some(GroupHeader::Classic(header)), _, Some(classic))
            if header.protocol_type.as_deref() == Some("consumer") =>
        {
            classic_assignment(machine, &classic.assignment.0).unwrap_or_default()
        }
        _ => BTreeSet::new(),
    }
}

/// Returns the existing partitions in a `ConsumerProtocolAssignment`, or `None` if the bytes are not one.
fn classic_assignment(machine: &Machine, bytes: &[u8]) -> Option<BTreeSet<TopicPartition>> {
    let existing = |(name, partition): (String, i32)| {
        let of = TopicPartition { topic: machine.topics().named(&name)?.id, partition };
        machine.topics().partition(of).map(|_| of)
    };
    Some(consumer_protocol::partitions(bytes)?.into_iter().filter_map(existing).collect_tree())
}
