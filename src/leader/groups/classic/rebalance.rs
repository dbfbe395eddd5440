//! Moves a classic group from one generation to the next, like Kafka's `GroupMetadataManager`.
//!
//! ```text
//!          first member                  all joined, or timeout               leader's SyncGroup
//!   Empty ─────────────► PreparingRebalance ─────────────► CompletingRebalance ─────────────► Stable
//!     ▲                    │   ▲  ▲                                  │                          │
//!     └── no members left ─┘   │  └─ a member joins/leaves/changes ──┘                          │
//!                              └──────────────── a member joins/leaves/changes ─────────────────┘
//! ```
//!
//! Responses are pushed to the [`Context`] in order. A *parked* request is one that waits for the rebalance. It is
//! removed from its member before it is answered, so none is answered twice.
//!
//! A new generation, its assignment and the removal of a member are written to the log. The start of a rebalance alone
//! is not: the member that caused it repeats its JoinGroup at the next leader.

use std::sync::Arc;

use bytes::Bytes;

use super::group::{Group, JoinWait, Member, State};
use crate::config::limits;
use crate::leader::groups::Context;
use crate::leader::groups::timers::Timer;
use crate::leader::request::{Joined, Response, Synced};
use crate::types::Refusal;

/// Changes the group's state and updates the list of empty groups.
fn transition(group: &mut Group, state: State, cx: &mut Context<'_>) {
    group.state = state;
    cx.track_empty(group);
}

/// Starts a rebalance after a membership change, or checks whether the running one is complete.
pub(super) fn start_or_continue(group: &mut Group, cx: &mut Context<'_>) {
    if group.state == State::PreparingRebalance {
        continue_join(group, cx);
    } else {
        prepare(group, cx);
    }
}

/// Starts a rebalance (Kafka's `prepareRebalance`).
pub(in crate::leader) fn prepare(group: &mut Group, cx: &mut Context<'_>) {
    if group.state == State::CompletingRebalance {
        refuse_syncs(group, cx);
    }
    group.pending_sync.clear();
    cx.shared.timers.cancel(Timer::Sync(Arc::clone(&group.id)));
    if group.state == State::Empty {
        let delay_ms = u64::try_from(cx.settings.group_initial_rebalance_delay_ms).unwrap_or(0);
        let remaining_ms = group.rebalance_timeout_ms().saturating_sub(delay_ms);
        group.new_member_added = false;
        transition(group, State::PreparingRebalance, cx);
        wait_initially(group, delay_ms, remaining_ms, cx);
        return;
    }
    transition(group, State::PreparingRebalance, cx);
    group.join_wait = JoinWait::Members;
    if group.all_joined() {
        complete_join(group, cx);
    } else {
        let due_ms = cx.now.mono_ms + group.rebalance_timeout_ms();
        cx.shared.timers.set(Timer::Join(Arc::clone(&group.id)), due_ms);
    }
}

/// Waits for more members. The first ones usually start together, and should cause only one rebalance.
fn wait_initially(group: &mut Group, delay_ms: u64, remaining_ms: u64, cx: &mut Context<'_>) {
    group.join_wait = JoinWait::Initial { delay_ms, remaining_ms };
    if delay_ms == 0 {
        complete_join(group, cx);
    } else {
        cx.shared.timers.set(Timer::Join(Arc::clone(&group.id)), cx.now.mono_ms + delay_ms);
    }
}

/// Completes the join phase if all members have joined. The initial delay always runs to its end.
pub(super) fn continue_join(group: &mut Group, cx: &mut Context<'_>) {
    let initial = matches!(group.join_wait, JoinWait::Initial { .. });
    if group.state == State::PreparingRebalance && !initial && group.all_joined() {
        complete_join(group, cx);
    }
}

/// Handles the join timer. Extends the initial delay while members keep joining, or else completes the join phase.
pub(in crate::leader) fn join_time_is_up(group: &mut Group, cx: &mut Context<'_>) {
    if group.state != State::PreparingRebalance {
        return;
    }
    match group.join_wait {
        JoinWait::Initial { delay_ms, remaining_ms } if group.new_member_added && remaining_ms > 0 => {
            group.new_member_added = false;
            let full_delay_ms = u64::try_from(cx.settings.group_initial_rebalance_delay_ms).unwrap_or(0);
            let next_ms = full_delay_ms.min(remaining_ms);
            wait_initially(group, next_ms, remaining_ms.saturating_sub(delay_ms), cx);
        }
        JoinWait::Initial { .. } | JoinWait::Members | JoinWait::EndTxns(_) => complete_join(group, cx),
    }
}

/// Counts one finished EndTxn, and completes the join phase if it waited only for that one.
pub(in crate::leader) fn released(group: &mut Group, cx: &mut Context<'_>) {
    if group.state == State::PreparingRebalance
        && let JoinWait::EndTxns(left) = &mut group.join_wait
    {
        *left = left.saturating_sub(1);
        complete_join(group, cx);
    }
}

/// Ends the join phase and starts the next generation. Members that did not rejoin are expelled, except static members,
/// which stay until their session expires.
///
/// It first waits for the commits in flight with offsets of this group, so that a partition's next owner does not start
/// before them. Cooperative members keep committing meanwhile. Those later commits could delay the rebalance forever,
/// so only OffsetFetch waits for them.
fn complete_join(group: &mut Group, cx: &mut Context<'_>) {
    cx.shared.timers.cancel(Timer::Join(Arc::clone(&group.id)));
    let left = match group.join_wait {
        JoinWait::EndTxns(left) => left,
        JoinWait::Initial { .. } | JoinWait::Members => cx.shared.holds(&group.id),
    };
    if left > 0 {
        group.join_wait = JoinWait::EndTxns(left);
        return;
    }
    let gone = |member: &&Member| !member.is_joining() && member.instance_id.is_none();
    let missing: Vec<Arc<str>> = group.members.values().filter(gone).map(|member| Arc::clone(&member.id)).collect();
    for member_id in missing {
        expel(group, &member_id, cx);
    }
    if !group.elect_joined_leader() && !group.members.is_empty() {
        // Only static members are left and none has rejoined. Keep waiting, because a generation needs a leader.
        group.join_wait = JoinWait::Members;
        let due_ms = cx.now.mono_ms + group.rebalance_timeout_ms();
        cx.shared.timers.set(Timer::Join(Arc::clone(&group.id)), due_ms);
        return;
    }
    group.generation = group.generation.saturating_add(1);
    cx.shared.writes.mark_group(&group.id);
    group.pending_sync.clear();
    if group.members.is_empty() {
        group.protocol_name = None;
        group.leader = None;
        cx.shared.changed.insert(Arc::clone(&group.id));
        transition(group, State::Empty, cx);
        return;
    }
    group.protocol_name = group.select_protocol();
    transition(group, State::CompletingRebalance, cx);
    answer_joins(group, cx);
    let due_ms = cx.now.mono_ms + group.rebalance_timeout_ms();
    cx.shared.timers.set(Timer::Sync(Arc::clone(&group.id)), due_ms);
}

/// Answers the parked JoinGroups with the new generation, and restarts all session timers.
fn answer_joins(group: &mut Group, cx: &mut Context<'_>) {
    let member_ids: Vec<Arc<str>> = group.members.keys().cloned().collect();
    for member_id in member_ids {
        if let Some(token) = group.take_join(&member_id) {
            let joined = current_generation(group, &member_id);
            cx.reply_logged(&group.id, token, Response::Joined(joined));
        }
        if let Some(member) = group.members.get_mut(&member_id) {
            member.is_new = false;
        }
        cx.restart_session(group, &member_id);
        group.pending_sync.insert(member_id);
    }
}

/// Builds a JoinGroup response for the current generation. Only the group leader gets the member list.
pub(super) fn current_generation(group: &Group, member_id: &Arc<str>) -> Joined {
    let protocol_name = group.protocol_name.clone().unwrap_or_default();
    let members = if group.is_leader(member_id) { members_for_leader(group) } else { Vec::new() };
    Joined {
        generation: group.generation,
        protocol_type: group.protocol_type.clone().unwrap_or_default(),
        protocol_name,
        leader: group.leader.clone().unwrap_or_default(),
        member_id: Arc::clone(member_id),
        skip_assignment: false,
        members,
    }
}

/// Returns (member id, instance id, metadata for the selected protocol) of each member, for the group leader.
pub(super) fn members_for_leader(group: &Group) -> Vec<(Arc<str>, Option<Arc<str>>, Bytes)> {
    let protocol = group.protocol_name.as_deref().unwrap_or_default();
    let entry = |member: &Member| (Arc::clone(&member.id), member.instance_id.clone(), member.metadata(protocol));
    group.members.values().map(entry).collect()
}

/// Stores the group leader's assignment and answers the parked SyncGroups. Members that it omits get empty bytes.
pub(in crate::leader) fn assign(group: &mut Group, assignments: &[(Arc<str>, Bytes)], cx: &mut Context<'_>) {
    let member_ids: Vec<Arc<str>> = group.members.keys().cloned().collect();
    for member_id in &member_ids {
        group.set_assignment(member_id, Bytes::new());
    }
    for (member_id, assignment) in assignments {
        // Copy the bytes, so that they do not keep the whole request buffer alive.
        group.set_assignment(member_id, Bytes::copy_from_slice(assignment));
    }
    group.assigned_generation = group.generation;
    cx.shared.writes.mark_group(&group.id);
    transition(group, State::Stable, cx);
    cx.shared.changed.insert(Arc::clone(&group.id));
    for member_id in member_ids {
        let Some(token) = group.members.get_mut(&member_id).and_then(|member| member.syncing.take()) else { continue };
        let synced = current_assignment(group, &member_id);
        cx.reply_logged(&group.id, token, Response::Synced(synced));
        cx.restart_session(group, &member_id);
    }
}

/// Builds a SyncGroup response with the member's assignment.
pub(super) fn current_assignment(group: &Group, member_id: &str) -> Synced {
    Synced {
        protocol_type: group.protocol_type.clone().unwrap_or_default(),
        protocol_name: group.protocol_name.clone().unwrap_or_default(),
        assignment: group.members.get(member_id).map(|member| member.assignment.clone()).unwrap_or_default(),
    }
}

/// Answers the parked SyncGroups with REBALANCE_IN_PROGRESS, so that their members rejoin.
fn refuse_syncs(group: &mut Group, cx: &mut Context<'_>) {
    let member_ids: Vec<Arc<str>> = group.members.keys().cloned().collect();
    for member_id in member_ids {
        if let Some(token) = group.members.get_mut(&member_id).and_then(|member| member.syncing.take()) {
            cx.refuse(token, Refusal::RebalanceInProgress);
            cx.restart_session(group, &member_id);
        }
    }
}

/// Records a member's SyncGroup. The last one cancels the sync timer.
pub(in crate::leader) fn synced(group: &mut Group, member_id: &str, cx: &mut Context<'_>) {
    if group.pending_sync.remove(member_id) && group.pending_sync.is_empty() {
        cx.shared.timers.cancel(Timer::Sync(Arc::clone(&group.id)));
    }
}

/// Expels the members that sent no SyncGroup in time (Kafka's `expirePendingSync`).
pub(in crate::leader) fn sync_time_is_up(group: &mut Group, cx: &mut Context<'_>) {
    let waits = matches!(group.state, State::CompletingRebalance | State::Stable);
    if !waits || group.pending_sync.is_empty() {
        return;
    }
    for member_id in std::mem::take(&mut group.pending_sync) {
        expel(group, &member_id, cx);
    }
    prepare(group, cx);
}

/// Removes a member that did not ask to leave.
pub(in crate::leader) fn expel(group: &mut Group, member_id: &Arc<str>, cx: &mut Context<'_>) {
    if group.members.contains_key(member_id) {
        cx.note_expelled(&group.id, member_id);
    }
    remove_member(group, member_id, cx);
}

/// Removes a member, cancels its session timer, and answers its parked requests with UNKNOWN_MEMBER_ID.
pub(in crate::leader) fn remove_member(group: &mut Group, member_id: &Arc<str>, cx: &mut Context<'_>) {
    cx.shared.timers.cancel(Timer::Session(Arc::clone(&group.id), Arc::clone(member_id)));
    let Some((member, joining)) = group.remove(member_id) else { return };
    cx.shared.clients.remove_member(&group.id, &member.client.key(), member_id);
    cx.shared.writes.mark_group(&group.id);
    for token in joining.into_iter().chain(member.syncing) {
        cx.refuse(token, Refusal::UnknownMemberId);
    }
    cx.shared.changed.insert(Arc::clone(&group.id));
}

/// Starts or continues a rebalance after members were removed.
pub(in crate::leader) fn members_left(group: &mut Group, cx: &mut Context<'_>) {
    match group.state {
        State::Empty => {}
        State::PreparingRebalance => continue_join(group, cx),
        State::CompletingRebalance | State::Stable => prepare(group, cx),
    }
}

/// Handles a session timer: forgets an unused member id, or expels the member. A member with a parked request stays,
/// unless that is its first join (see [`limits::GROUP_NEW_MEMBER_JOIN_MS`]).
pub(in crate::leader) fn session_is_up(group: &mut Group, member_id: &Arc<str>, cx: &mut Context<'_>) {
    if group.remove_pending(member_id) {
        return;
    }
    let Some(member) = group.members.get(member_id) else { return };
    let parked = member.is_joining() || member.syncing.is_some();
    if parked && !member.is_new {
        return;
    }
    expel(group, member_id, cx);
    members_left(group, cx);
}

/// Starts the session of a member whose first join is parked.
pub(super) fn start_first_session(group: &Group, member_id: &Arc<str>, cx: &mut Context<'_>) {
    let timer = Timer::Session(Arc::clone(&group.id), Arc::clone(member_id));
    cx.shared.timers.set(timer, cx.now.mono_ms + limits::GROUP_NEW_MEMBER_JOIN_MS);
}
