//! Handles JoinGroup, SyncGroup and LeaveGroup for a classic group (Kafka's `classicGroupJoinToClassicGroup`,
//! `classicGroupSyncToClassicGroup` and `classicGroupLeaveToClassicGroup`).
//!
//! When a request replaces a parked one of the same member, the earlier one gets REBALANCE_IN_PROGRESS. Its client has
//! either abandoned it or will retry. UNKNOWN_MEMBER_ID would make a live client discard its member id.

use std::sync::Arc;

use bytes::Bytes;

use super::group::{Group, Member, State};
use crate::config::limits;
use crate::leader::groups::Context;
use crate::leader::groups::classic::rebalance;
use crate::leader::groups::timers::Timer;
use crate::leader::request::{Caller, Client, JoinGroup, Response, SyncGroup, Token};
use crate::types::Refusal;

/// Handles a JoinGroup to an existing group.
pub(in crate::leader::groups) fn join(
    group: &mut Group,
    caller: &Caller,
    token: Token,
    request: JoinGroup,
    cx: &mut Context<'_>,
) {
    let member_id = Arc::clone(&request.member.member_id);
    if !accepts(group, &member_id, cx.settings.group_max_size) {
        forget(group, &member_id, cx);
        return cx.refuse(token, Refusal::GroupMaxSizeReached);
    }
    if !group.supports(&request.protocol_type, &request.protocols) {
        return cx.refuse(token, Refusal::InconsistentGroupProtocol);
    }
    if member_id.is_empty() {
        join_unknown(group, caller, token, request, cx);
    } else if group.is_pending(&member_id) {
        if request.member.instance_id.is_some() {
            // A static member never gets an id in advance.
            return cx.refuse(token, Refusal::UnknownMemberId);
        }
        add(group, caller, token, member_id, request, cx);
    } else {
        join_known(group, token, request, cx);
    }
}

/// Returns whether the group size limit admits this member (Kafka's `acceptJoiningMember`). During the join phase only
/// parked joins count, so a group that is too large loses the members that rejoin last.
fn accepts(group: &Group, member_id: &str, size_max: usize) -> bool {
    match group.state {
        State::Empty => true,
        State::PreparingRebalance => {
            group.members.get(member_id).is_some_and(Member::is_joining) || group.awaiting_join() < size_max
        }
        State::CompletingRebalance | State::Stable => {
            group.members.contains_key(member_id) || group.members.len() < size_max
        }
    }
}

/// Removes a member that the size limit rejected, even if it was in the group before.
fn forget(group: &mut Group, member_id: &Arc<str>, cx: &mut Context<'_>) {
    drop_pending(group, member_id, cx);
    rebalance::expel(group, member_id, cx);
    rebalance::continue_join(group, cx);
}

fn drop_pending(group: &mut Group, member_id: &Arc<str>, cx: &mut Context<'_>) -> bool {
    let known = group.remove_pending(member_id);
    if known {
        cx.shared.timers.cancel(Timer::Session(Arc::clone(&group.id), Arc::clone(member_id)));
    }
    known
}

/// Handles a join without a member id.
fn join_unknown(group: &mut Group, caller: &Caller, token: Token, request: JoinGroup, cx: &mut Context<'_>) {
    let fresh = Arc::clone(&request.fresh_member_id);
    if let Some(instance_id) = &request.member.instance_id {
        match group.static_members.get(instance_id).cloned() {
            Some(old_id) => replace_static(group, caller, token, &old_id, request, cx),
            None => add(group, caller, token, fresh, request, cx),
        }
    } else if request.version >= 4 {
        hand_out_id(group, token, &request, cx);
    } else {
        add(group, caller, token, fresh, request, cx);
    }
}

/// Replies MEMBER_ID_REQUIRED (KIP-394), so that a retried join does not create a second member.
fn hand_out_id(group: &mut Group, token: Token, request: &JoinGroup, cx: &mut Context<'_>) {
    let fresh = Arc::clone(&request.fresh_member_id);
    if group.pending.len() >= limits::GROUP_PENDING_MEMBERS_MAX
        && let Some(oldest) = group.pending.front().cloned()
    {
        drop_pending(group, &oldest, cx);
    }
    group.add_pending(Arc::clone(&fresh));
    let timer = Timer::Session(Arc::clone(&group.id), Arc::clone(&fresh));
    cx.shared.timers.set(timer, cx.now.mono_ms + timeout_ms(request.session_timeout_ms));
    cx.reply(token, Response::MemberIdRequired(fresh));
}

/// Adds a member, parks its join, and starts or continues a rebalance.
fn add(group: &mut Group, caller: &Caller, token: Token, id: Arc<str>, request: JoinGroup, cx: &mut Context<'_>) {
    let client = Client::of(caller);
    let instance_id = request.member.instance_id.clone();
    let mut member = Member::new(Arc::clone(&id), instance_id, client);
    set_timeouts(&mut member, &request);
    member.protocols = copy_protocols(&request.protocols);
    if group.state == State::PreparingRebalance && group.generation == 0 {
        group.new_member_added = true;
    }
    cx.shared.clients.add_member(&group.id, member.client.key(), &id);
    group.add(member, &request.protocol_type);
    group.park_join(&id, token);
    rebalance::start_first_session(group, &id, cx);
    rebalance::start_or_continue(group, cx);
}

/// Handles a join with a member id that is not pending.
fn join_known(group: &mut Group, token: Token, request: JoinGroup, cx: &mut Context<'_>) {
    let member_id = Arc::clone(&request.member.member_id);
    let unchanged = match group.validate(&member_id, request.member.instance_id.as_ref()) {
        Ok(member) => member.protocols == copy_protocols(&request.protocols),
        Err(refusal) => return cx.refuse(token, refusal),
    };
    match group.state {
        State::Empty => cx.refuse(token, Refusal::UnknownMemberId),
        State::PreparingRebalance => rejoin(group, token, &request, cx),
        // The previous JoinGroup response may have been lost, so repeat it.
        State::CompletingRebalance if unchanged => answer_current(group, token, &member_id, cx),
        // Only the leader's unchanged rejoin starts a rebalance, for example after a topic got more partitions.
        State::Stable if unchanged && !group.is_leader(&member_id) => answer_current(group, token, &member_id, cx),
        State::CompletingRebalance | State::Stable => rejoin(group, token, &request, cx),
    }
}

fn answer_current(group: &Group, token: Token, member_id: &Arc<str>, cx: &mut Context<'_>) {
    cx.reply_logged(&group.id, token, Response::Joined(rebalance::current_generation(group, member_id)));
    cx.restart_session(group, member_id);
}

/// Handles the rejoin of a member, whose metadata may have changed.
fn rejoin(group: &mut Group, token: Token, request: &JoinGroup, cx: &mut Context<'_>) {
    update(group, &request.member.member_id, token, request, cx);
    rebalance::start_or_continue(group, cx);
}

fn update(group: &mut Group, member_id: &Arc<str>, token: Token, request: &JoinGroup, cx: &mut Context<'_>) {
    group.set_protocols(member_id, copy_protocols(&request.protocols));
    if let Some(member) = group.members.get_mut(member_id) {
        set_timeouts(member, request);
    }
    if let Some(earlier) = group.park_join(member_id, token) {
        cx.refuse(earlier, Refusal::RebalanceInProgress);
    }
}

/// Replaces a restarted static member (KIP-345). The new member id takes its place. The old one is fenced at once in
/// every group state, including its parked requests.
fn replace_static(
    group: &mut Group,
    caller: &Caller,
    token: Token,
    old_id: &Arc<str>,
    request: JoinGroup,
    cx: &mut Context<'_>,
) {
    let new_id = Arc::clone(&request.fresh_member_id);
    let old_leader = group.leader.clone();
    cx.shared.timers.cancel(Timer::Session(Arc::clone(&group.id), Arc::clone(old_id)));
    if let Some(old) = group.members.get(old_id) {
        cx.shared.clients.remove_member(&group.id, &old.client.key(), old_id);
    }
    let (joining, syncing) = group.replace(old_id, &new_id);
    group.update_client(&new_id, caller);
    if let Some(member) = group.members.get(&new_id) {
        cx.shared.clients.add_member(&group.id, member.client.key(), &new_id);
    }
    for fenced in joining.into_iter().chain(syncing) {
        cx.refuse(fenced, Refusal::FencedInstanceId);
    }
    cx.note_expelled(&group.id, old_id);
    cx.shared.writes.mark_group(&group.id);
    cx.shared.changed.insert(Arc::clone(&group.id));
    update(group, &new_id, token, &request, cx);
    cx.restart_session(group, &new_id);
    match group.state {
        State::Stable if group.protocol_name == group.select_protocol() => {
            answer_replaced(group, &new_id, old_leader, request.version, cx);
        }
        // In CompletingRebalance the leader may already assign to the old id; in Stable the protocol would change.
        State::Stable | State::CompletingRebalance => rebalance::prepare(group, cx),
        State::Empty | State::PreparingRebalance => rebalance::continue_join(group, cx),
    }
}

/// Answers a replaced static member without a rebalance. From v9 on, a leader gets `skip_assignment`. Older versions
/// get the old id as the leader, which makes the member act as a follower.
fn answer_replaced(
    group: &mut Group,
    new_id: &Arc<str>,
    old_leader: Option<Arc<str>>,
    version: i16,
    cx: &mut Context<'_>,
) {
    let Some(token) = group.take_join(new_id) else { return };
    let mut joined = rebalance::current_generation(group, new_id);
    if version >= 9 {
        joined.skip_assignment = group.is_leader(new_id);
    } else {
        joined.leader = old_leader.unwrap_or_default();
        joined.members.clear();
    }
    cx.reply_logged(&group.id, token, Response::Joined(joined));
}

/// Handles a SyncGroup to an existing group.
pub(in crate::leader::groups) fn sync(group: &mut Group, token: Token, request: SyncGroup, cx: &mut Context<'_>) {
    let member_id = Arc::clone(&request.member.member_id);
    if let Err(refusal) = group.validate_generation(&request.member) {
        return cx.refuse(token, refusal);
    }
    let differs = |requested: &Option<Arc<str>>, ours: &Option<Arc<str>>| requested.is_some() && requested != ours;
    if differs(&request.protocol_type, &group.protocol_type) || differs(&request.protocol_name, &group.protocol_name) {
        return cx.refuse(token, Refusal::InconsistentGroupProtocol);
    }
    match group.state {
        State::Empty => cx.refuse(token, Refusal::UnknownMemberId),
        State::PreparingRebalance => cx.refuse(token, Refusal::RebalanceInProgress),
        State::CompletingRebalance => {
            let earlier = group.members.get_mut(&member_id).and_then(|member| member.syncing.replace(token));
            if let Some(earlier) = earlier {
                cx.refuse(earlier, Refusal::RebalanceInProgress);
            }
            rebalance::synced(group, &member_id, cx);
            if group.is_leader(&member_id) {
                rebalance::assign(group, &request.assignments, cx);
            }
        }
        State::Stable => {
            rebalance::synced(group, &member_id, cx);
            cx.reply_logged(&group.id, token, Response::Synced(rebalance::current_assignment(group, &member_id)));
        }
    }
}

/// Handles a LeaveGroup to an existing group. All members in it share one rebalance.
pub(in crate::leader::groups) fn leave(
    group: &mut Group,
    members: &[(Arc<str>, Option<Arc<str>>)],
    cx: &mut Context<'_>,
) -> Vec<Result<(), Refusal>> {
    let mut left = false;
    let mut outcomes = Vec::with_capacity(members.len());
    for (member_id, instance_id) in members {
        if instance_id.is_none() && drop_pending(group, member_id, cx) {
            outcomes.push(Ok(()));
            continue;
        }
        let outcome = leaving_id(group, member_id, instance_id.as_ref());
        if let Ok(id) = &outcome {
            if member_id.is_empty() {
                cx.note_expelled(&group.id, id);
            }
            rebalance::remove_member(group, id, cx);
            left = true;
        }
        outcomes.push(outcome.map(|_| ()));
    }
    if left {
        rebalance::members_left(group, cx);
    }
    outcomes
}

/// Returns the id of the member that leaves. An operator can remove a static member by its instance id alone (KIP-345).
fn leaving_id(group: &Group, member_id: &Arc<str>, instance_id: Option<&Arc<str>>) -> Result<Arc<str>, Refusal> {
    if member_id.is_empty()
        && let Some(instance_id) = instance_id
    {
        return group.static_members.get(instance_id).cloned().ok_or(Refusal::UnknownMemberId);
    }
    group.validate(member_id, instance_id).map(|member| Arc::clone(&member.id))
}

/// Sets the member's timeouts from its latest join.
fn set_timeouts(member: &mut Member, request: &JoinGroup) {
    member.session_timeout_ms = timeout_ms(request.session_timeout_ms);
    member.rebalance_timeout_ms = rebalance_timeout_ms(request);
}

/// Returns the rebalance timeout, or the session timeout if that is absent or not positive.
pub(in crate::leader::groups) fn rebalance_timeout_ms(request: &JoinGroup) -> u64 {
    let given = request.rebalance_timeout_ms;
    timeout_ms(if given > 0 { given } else { request.session_timeout_ms })
}

pub(in crate::leader::groups) fn timeout_ms(given: i32) -> u64 {
    u64::try_from(given).unwrap_or(1).max(1)
}

/// Copies the protocols, so that they do not keep the request buffer alive. As in Kafka, the first of each name counts.
pub(in crate::leader::groups) fn copy_protocols(protocols: &[(Arc<str>, Bytes)]) -> Vec<(Arc<str>, Bytes)> {
    let mut copies: Vec<(Arc<str>, Bytes)> = Vec::with_capacity(protocols.len());
    let mut names = std::collections::BTreeSet::new();
    for (name, metadata) in protocols {
        if names.insert(name) {
            copies.push((Arc::clone(name), Bytes::copy_from_slice(metadata)));
        }
    }
    copies
}
