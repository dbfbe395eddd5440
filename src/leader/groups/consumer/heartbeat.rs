//! Handles ConsumerGroupHeartbeat, with which members join, stay in and leave a consumer group (Kafka's
//! `consumerGroupHeartbeat` and `consumerGroupLeave`). Also expels members.
//!
//! A heartbeat carries only the fields that changed. The response includes the assignment if that changed, if the
//! member is joining, or if the request has all fields, which means that the previous response may have been lost.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::ConsumerGroup;
use super::member::{AWAY, Member, MemberState};
use crate::config::limits;
use crate::leader::Action;
use crate::leader::groups::timers::Timer;
use crate::leader::groups::{Context, Groups};
pub use crate::leader::request::consumer_group::{ConsumerGroupHeartbeat, ConsumerGroupStatus};
use crate::leader::request::consumer_group::{JOINS, LEAVES};
use crate::leader::request::{Caller, Client};
use crate::state::Machine;
use crate::types::settings::group::ConsumerSettings;
use crate::types::{Now, Refusal, TopicPartition};

impl Groups {
    /// Handles ConsumerGroupHeartbeat. The caller must hold the response back until the group's changes are applied.
    ///
    /// # Errors
    /// UNKNOWN_MEMBER_ID, FENCED_MEMBER_EPOCH, UNRELEASED_INSTANCE_ID, FENCED_INSTANCE_ID or GROUP_MAX_SIZE_REACHED, as
    /// in Kafka. UNKNOWN_MEMBER_ID also for an unknown group. GROUP_ID_NOT_FOUND for a classic group that cannot be
    /// converted. INVALID_REQUEST for a subscription over [`limits::GROUP_METADATA_BYTES_MAX`].
    pub fn consumer_heartbeat(
        &mut self,
        machine: &Machine,
        now: Now,
        caller: &Caller,
        request: ConsumerGroupHeartbeat,
        out: &mut Vec<Action>,
    ) -> Result<ConsumerGroupStatus, Refusal> {
        let id = Arc::clone(&request.group);
        if matches!(request.member_epoch, LEAVES | AWAY) {
            let left = self.with_consumers(now, &id, out, |group, cx| leave(group, &request, cx));
            self.follow_protocol(machine, now, &id, out);
            return left.unwrap_or(Err(Refusal::UnknownMemberId));
        }
        if request.bytes() > limits::GROUP_METADATA_BYTES_MAX {
            return Err(Refusal::InvalidRequest);
        }
        if request.bytes() > 0 {
            self.reserve_bytes(request.bytes(), &id)?;
        }
        if request.member_epoch == JOINS {
            self.open_consumer_group(machine, now, &id, out)?;
        }
        let settings = self.consumer_settings(machine, &id);
        let response =
            self.with_consumers(now, &id, out, |group, cx| heartbeat(group, machine, caller, request, settings, cx));
        // If a classic group was converted for a member that was then refused, convert it back.
        self.follow_protocol(machine, now, &id, out);
        response.unwrap_or(Err(Refusal::UnknownMemberId))
    }

    /// Creates the consumer group, or converts the classic group with this id.
    fn open_consumer_group(
        &mut self,
        machine: &Machine,
        now: Now,
        id: &Arc<str>,
        out: &mut Vec<Action>,
    ) -> Result<(), Refusal> {
        if self.consumers.contains_key(id) {
            return Ok(());
        }
        let group = match self.table.get(id) {
            Some(classic) if !classic.members.is_empty() => self.upgrade(machine, now, id, out)?,
            Some(_) => {
                self.forget(id);
                ConsumerGroup::new(Arc::clone(id))
            }
            None => {
                self.reserve_slot()?;
                ConsumerGroup::new(Arc::clone(id))
            }
        };
        self.shared.bytes += group.bytes;
        self.consumers.insert(Arc::clone(id), group);
        Ok(())
    }

    /// Runs `decide` on a consumer group and updates the shared accounting. Returns `None` if there is no such group.
    pub(in crate::leader::groups) fn with_consumers<T>(
        &mut self,
        now: Now,
        id: &str,
        out: &mut Vec<Action>,
        decide: impl FnOnce(&mut ConsumerGroup, &mut Context<'_>) -> T,
    ) -> Option<T> {
        let Self { settings, consumers, shared, .. } = self;
        let group = consumers.get_mut(id)?;
        let before = group.bytes;
        let mut cx = Context { now, settings, shared, out };
        let outcome = decide(group, &mut cx);
        cx.list_empty(&group.id, group.members.is_empty(), &mut group.empty_since_ms);
        shared.bytes = shared.bytes - before + group.bytes;
        if group.is_blank() {
            self.forget(id);
        }
        Some(outcome)
    }
}

/// Handles the heartbeat of a member that joins or stays.
fn heartbeat(
    group: &mut ConsumerGroup,
    machine: &Machine,
    caller: &Caller,
    request: ConsumerGroupHeartbeat,
    settings: ConsumerSettings,
    cx: &mut Context<'_>,
) -> Result<ConsumerGroupStatus, Refusal> {
    let send_assignment = request.member_epoch == JOINS || request.is_full();
    admit(group, machine, caller, &request, cx)?;
    let member_id = request.member_id;
    let assignor = request.assignor.map(|_| group.assignor());
    if let Some(member) = group.members.get_mut(&member_id) {
        update_client(member, caller, &group.id, cx);
        member.classic = None;
        member.rack_id = request.rack_id.or_else(|| member.rack_id.take());
        member.assignor = request.assignor.or(member.assignor);
        if let Some(timeout_ms) = request.rebalance_timeout_ms {
            member.rebalance_timeout_ms = u64::try_from(timeout_ms).unwrap_or(1).max(1);
        }
    }
    // An empty text removes the pattern.
    let pattern = request.pattern.map(|pattern| Some(pattern).filter(|pattern| !pattern.text.is_empty()));
    let resubscribed = group.subscribe(machine, &member_id, request.topics, pattern);
    let changed = resubscribed || assignor.is_some_and(|before| before != group.assignor());
    let reassigned = advance(group, machine, &member_id, changed, request.owned.as_ref(), cx);
    cx.shared.timers.set(session(group, &member_id), cx.now.mono_ms + settings.session_timeout_ms);
    let member = group.members.get(&member_id).ok_or(Refusal::UnknownMemberId)?;
    Ok(ConsumerGroupStatus {
        member_epoch: member.epoch,
        heartbeat_interval_ms: i32::try_from(settings.heartbeat_interval_ms).unwrap_or(i32::MAX),
        assignment: (send_assignment || reassigned).then(|| member.assigned.keys().copied().collect()),
        member_id,
    })
}

/// Validates the member, or adds it if it is joining.
fn admit(
    group: &mut ConsumerGroup,
    machine: &Machine,
    caller: &Caller,
    request: &ConsumerGroupHeartbeat,
    cx: &mut Context<'_>,
) -> Result<(), Refusal> {
    let joins = request.member_epoch == JOINS;
    let (member_id, instance_id) = (&request.member_id, request.instance_id.as_ref());
    let current = instance_id.and_then(|instance_id| group.static_members.get(instance_id)).cloned();
    match current.filter(|current| current != member_id) {
        Some(_) if !joins => return Err(Refusal::FencedInstanceId),
        Some(current) => {
            let old = group.members.get(&current);
            if old.is_some_and(|old| old.epoch != AWAY && old.classic.is_none()) {
                return Err(Refusal::UnreleasedInstanceId);
            }
            replace_static(group, machine, &current, member_id, cx);
            return Ok(());
        }
        None => {}
    }
    let size = group.members.len();
    match group.members.get_mut(member_id) {
        Some(member) if joins || instance_id.is_none() || member.instance_id.as_ref() == instance_id => {
            check_epoch(member, request)?;
            if let Some(instance_id) = instance_id {
                let before = member.instance_id.replace(Arc::clone(instance_id));
                before.map(|before| group.static_members.remove(&before));
                group.static_members.insert(Arc::clone(instance_id), Arc::clone(member_id));
            }
            Ok(())
        }
        None if joins && size >= cx.settings.group_consumer_max_size => Err(Refusal::GroupMaxSizeReached),
        None if joins => {
            let client = Client::of(caller);
            cx.shared.clients.add_member(&group.id, (client.principal.clone(), client.client_id.clone()), member_id);
            group.insert(machine, Member::new(Arc::clone(member_id), instance_id.cloned(), client));
            Ok(())
        }
        _ => Err(Refusal::UnknownMemberId),
    }
}

/// Validates the member epoch like Kafka's `throwIfConsumerGroupMemberEpochIsInvalid`. The previous epoch passes only
/// if the response that raised it may have been lost.
fn check_epoch(member: &Member, request: &ConsumerGroupHeartbeat) -> Result<(), Refusal> {
    let requested = request.member_epoch;
    let had = |owned: &BTreeSet<TopicPartition>| owned.iter().all(|of| member.assigned.contains_key(of));
    let answer_lost = || requested == member.previous_epoch && request.owned.as_ref().is_some_and(had);
    let valid = requested == JOINS || requested == member.epoch || requested < member.epoch && answer_lost();
    if valid { Ok(()) } else { Err(Refusal::FencedMemberEpoch) }
}

/// Moves a restarted static member to its new member id, and fences the old one.
pub(super) fn replace_static(
    group: &mut ConsumerGroup,
    machine: &Machine,
    old_id: &Arc<str>,
    new_id: &Arc<str>,
    cx: &mut Context<'_>,
) {
    cancel_timers(group, old_id, cx);
    note_expelled(group, old_id, cx);
    if let Some(old) = group.members.get(old_id) {
        cx.shared.clients.remove_member(&group.id, &old.client.key(), old_id);
        cx.shared.clients.add_member(&group.id, old.client.key(), new_id);
    }
    group.replace(machine, old_id, new_id);
    cx.shared.writes.mark_member(&group.id, old_id);
    cx.shared.changed.insert(Arc::clone(&group.id));
}

/// Updates the member's client id, principal and host, which may change when it restarts.
pub(super) fn update_client(member: &mut Member, caller: &Caller, group: &Arc<str>, cx: &mut Context<'_>) {
    if member.client.client_id != caller.client_id || member.client.principal != caller.principal {
        cx.shared.clients.remove_member(group, &member.client.key(), &member.id);
        member.client.client_id = Arc::clone(&caller.client_id);
        member.client.principal = Arc::clone(&caller.principal);
        cx.shared.clients.add_member(group, member.client.key(), &member.id);
    }
    if member.client.host != caller.host {
        member.client.host = Arc::clone(&caller.host);
    }
}

/// Computes a new target assignment if necessary, and moves the member one step towards it. Returns whether the
/// member's assignment changed.
pub(super) fn advance(
    group: &mut ConsumerGroup,
    machine: &Machine,
    member_id: &Arc<str>,
    changed: bool,
    owned: Option<&BTreeSet<TopicPartition>>,
    cx: &mut Context<'_>,
) -> bool {
    let outdated = changed || group.subscriptions.is_outdated(machine, cx.shared.topic_changes);
    let topics_differ = outdated && group.subscriptions.refresh(machine, cx.shared.topic_changes);
    let policy = cx.settings.policy.as_deref();
    let rights_differ = group.subscriptions.rights_changed(machine, cx.settings.policy.as_ref());
    if changed || topics_differ || rights_differ {
        group.epoch += 1;
    }
    let assigns = group.assignment_epoch < group.epoch;
    if assigns {
        group.assign(machine, policy);
    }
    let step = group.follow(member_id, owned);
    cx.shared.writes.mark_member(&group.id, member_id);
    if !step.released.is_empty() {
        cx.shared.changed.insert(Arc::clone(&group.id));
    }
    if step.taken || assigns {
        group.update_bytes();
    }
    let timer = Timer::Rebalance(Arc::clone(&group.id), Arc::clone(member_id));
    match group.members.get(member_id) {
        Some(member) if member.classic.is_some() || !step.taken => {}
        Some(member) if member.state == MemberState::UnrevokedPartitions => {
            cx.shared.timers.set(timer, cx.now.mono_ms + member.rebalance_timeout_ms);
        }
        _ => cx.shared.timers.cancel(timer),
    }
    step.reassigns()
}

/// Removes a member that leaves, or marks a static member as temporarily away.
fn leave(
    group: &mut ConsumerGroup,
    request: &ConsumerGroupHeartbeat,
    cx: &mut Context<'_>,
) -> Result<ConsumerGroupStatus, Refusal> {
    let member_id = Arc::clone(&group.validate(&request.member_id, request.instance_id.as_ref())?.id);
    if request.member_epoch == AWAY {
        cx.shared.writes.mark_member(&group.id, &member_id);
        if group.leave_for_now(&member_id) {
            cx.shared.changed.insert(Arc::clone(&group.id));
        }
        cx.shared.timers.cancel(Timer::Rebalance(Arc::clone(&group.id), Arc::clone(&member_id)));
    } else {
        remove_members(group, std::slice::from_ref(&member_id), cx);
    }
    let member_epoch = request.member_epoch;
    Ok(ConsumerGroupStatus { member_id, member_epoch, heartbeat_interval_ms: 0, assignment: None })
}

/// Removes members that did not ask to leave.
pub(in crate::leader) fn expel(group: &mut ConsumerGroup, member_ids: &[Arc<str>], cx: &mut Context<'_>) {
    for member_id in member_ids {
        note_expelled(group, member_id, cx);
    }
    remove_members(group, member_ids, cx);
}

/// Records a member as expelled, unless it is a static member that left by itself (epoch −2).
pub(super) fn note_expelled(group: &ConsumerGroup, member_id: &Arc<str>, cx: &mut Context<'_>) {
    if group.members.get(member_id).is_some_and(|member| member.epoch != AWAY) {
        cx.note_expelled(&group.id, member_id);
    }
}

/// Removes members. Later heartbeats reassign their partitions (Kafka's `consumerGroupFenceMembers`).
pub(in crate::leader) fn remove_members(group: &mut ConsumerGroup, member_ids: &[Arc<str>], cx: &mut Context<'_>) {
    let mut gone = false;
    for member_id in member_ids {
        cancel_timers(group, member_id, cx);
        if let Some(member) = group.remove(member_id) {
            cx.shared.clients.remove_member(&group.id, &member.client.key(), member_id);
            cx.shared.writes.mark_member(&group.id, member_id);
            gone = true;
        }
    }
    if !gone {
        return;
    }
    cx.shared.changed.insert(Arc::clone(&group.id));
    group.epoch += 1;
    if group.members.is_empty() {
        group.assignment_epoch = group.epoch;
    }
    group.update_bytes();
}

fn cancel_timers(group: &ConsumerGroup, member_id: &Arc<str>, cx: &mut Context<'_>) {
    cx.shared.timers.cancel(session(group, member_id));
    cx.shared.timers.cancel(Timer::Rebalance(Arc::clone(&group.id), Arc::clone(member_id)));
}

pub(super) fn session(group: &ConsumerGroup, member_id: &Arc<str>) -> Timer {
    Timer::Session(Arc::clone(&group.id), Arc::clone(member_id))
}
