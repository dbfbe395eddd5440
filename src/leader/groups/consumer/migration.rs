//! Serves classic members in a consumer group, and converts groups between the two protocols online (KIP-848). This
//! matches the default of Kafka's `group.consumer.migration.policy`, `bidirectional`.
//!
//! ```text
//!                  the first member of the consumer protocol joins
//!   classic group ───────────────────────────────────────────────► consumer group, with members of both
//!         ▲                                                            │
//!         └──────────── its last member of the consumer protocol leaves ◄──┘
//! ```
//!
//! The broker computes a classic member's assignment. Its JoinGroup is answered at once, it is never the group leader,
//! and SyncGroup returns its partitions. When its target changes, its heartbeat gets REBALANCE_IN_PROGRESS, and it
//! reports the partitions that it still owns in the next JoinGroup.
//!
//! Client-side assignors cannot work that way. So a group whose assignments carry user data is not converted, nor is
//! one of another protocol type such as Connect. The joining member gets GROUP_ID_NOT_FOUND.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::heartbeat::{advance, expel, note_expelled, remove_members, replace_static, session, update_client};
use super::member::{Classic, Member, MemberState};
use super::{ConsumerGroup, FIRST_EPOCH};
use crate::leader::Action;
use crate::leader::groups::classic::group::{self, Group, State};
use crate::leader::groups::classic::join::{copy_protocols, rebalance_timeout_ms, timeout_ms};
use crate::leader::groups::classic::rebalance;
use crate::leader::groups::consumer_protocol::{self, PROTOCOL_TYPE, Subscription};
use crate::leader::groups::timers::Timer;
use crate::leader::groups::{Context, Groups};
use crate::leader::request::{Caller, Client, JoinGroup, Joined, MemberRef, Response, SyncGroup, Synced, Token};
use crate::state::Machine;
use crate::types::trees::CollectTree;
use crate::types::{Now, Refusal, TopicPartition};

impl Groups {
    /// Converts a classic group with members to a consumer group. Parked requests get REBALANCE_IN_PROGRESS.
    ///
    /// Returns a retriable error until all members of a new generation have sent SyncGroup, because until then their
    /// partitions are not known.
    pub(super) fn upgrade(
        &mut self,
        machine: &Machine,
        now: Now,
        id: &Arc<str>,
        out: &mut Vec<Action>,
    ) -> Result<ConsumerGroup, Refusal> {
        let group = self.table.get(id).ok_or(Refusal::GroupIdNotFound)?;
        let of_consumers = group.protocol_type.as_deref() == Some(PROTOCOL_TYPE);
        if of_consumers && (group.state == State::CompletingRebalance || !group.pending_sync.is_empty()) {
            return Err(Refusal::Overloaded);
        }
        let size_max = self.settings.group_consumer_max_size;
        let upgraded = upgraded(machine, group, size_max).ok_or(Refusal::GroupIdNotFound)?;
        let refused = Response::Refused(Refusal::RebalanceInProgress);
        out.extend(group.waiting().map(|token| Action::Reply(token, refused.clone())));
        self.shared.timers.cancel(Timer::Join(Arc::clone(id)));
        self.shared.timers.cancel(Timer::Sync(Arc::clone(id)));
        self.forget(id);
        for (member_id, member) in &upgraded.members {
            let session_ms = member.classic.as_ref().map_or(1, |classic| classic.session_timeout_ms);
            self.shared.timers.set(session(&upgraded, member_id), now.mono_ms + session_ms);
        }
        self.shared.changed.insert(Arc::clone(id));
        Ok(upgraded)
    }

    /// Converts a consumer group back and starts a rebalance if only classic members are left. Call it after members
    /// may have been removed.
    pub(in crate::leader::groups) fn follow_protocol(
        &mut self,
        machine: &Machine,
        now: Now,
        id: &str,
        out: &mut Vec<Action>,
    ) {
        if !self.consumers.get(id).is_some_and(ConsumerGroup::is_left_to_classic_members) {
            return;
        }
        let Some(consumers) = self.consumers.remove(id) else { return };
        self.shared.bytes -= consumers.bytes;
        self.shared.writes.mark_group(&consumers.id);
        let mut group = Group::new(Arc::clone(&consumers.id));
        group.state = State::Stable;
        // Up-to-date members then get REBALANCE_IN_PROGRESS, not ILLEGAL_GENERATION.
        group.generation = consumers.assignment_epoch;
        let protocol_type = PROTOCOL_TYPE.into();
        for member in consumers.members.into_values() {
            self.shared.timers.cancel(Timer::Rebalance(Arc::clone(&consumers.id), Arc::clone(&member.id)));
            let held = member.assigned.keys().chain(member.revoking.keys());
            let assignment = encoded(machine, 0, held);
            let Some(classic) = member.classic else { continue };
            let mut as_classic = group::Member::new(member.id, member.instance_id, member.client);
            as_classic.session_timeout_ms = classic.session_timeout_ms;
            as_classic.rebalance_timeout_ms = member.rebalance_timeout_ms;
            as_classic.protocols = classic.protocols;
            as_classic.assignment = assignment;
            as_classic.is_new = false;
            group.add(as_classic, &protocol_type);
        }
        group.protocol_name = group.select_protocol();
        self.shared.bytes += group.bytes;
        self.table.insert(Arc::clone(&consumers.id), group);
        self.with(now, id, out, rebalance::prepare);
    }

    /// Handles a JoinGroup to a consumer group with members.
    pub(in crate::leader::groups) fn join_consumers(
        &mut self,
        machine: &Machine,
        now: Now,
        caller: &Caller,
        token: Token,
        request: JoinGroup,
        out: &mut Vec<Action>,
    ) {
        let id = Arc::clone(&request.member.group);
        let restarts = |group: &ConsumerGroup| {
            let old = group.static_members.get(request.member.instance_id.as_ref()?)?;
            let last = group.members.values().all(|member| member.classic.is_some() != (member.id == *old));
            (last && request.member.member_id.is_empty()).then(|| Arc::clone(old))
        };
        if let Some(last) = self.consumers.get(&id).and_then(restarts) {
            // The last member of the consumer protocol restarts with the classic one, so the group converts back.
            self.with_consumers(now, &id, out, |group, cx| expel(group, &[last], cx));
            self.follow_protocol(machine, now, &id, out);
            return self.join(machine, now, caller, token, request, out);
        }
        self.with_consumers(now, &id, out, |group, cx| {
            let response = match join(group, machine, caller, &request, cx) {
                Ok(joined) => Response::Joined(joined),
                Err(Refusal::MemberIdRequired) => Response::MemberIdRequired(Arc::clone(&request.fresh_member_id)),
                Err(refusal) => Response::Refused(refusal),
            };
            cx.reply_logged(&group.id, token, response);
        });
    }
}

/// Builds the consumer group. Returns `None` if the group is too large, has another protocol type, or has assignments
/// with user data.
fn upgraded(machine: &Machine, group: &Group, size_max: usize) -> Option<ConsumerGroup> {
    if group.protocol_type.as_deref() != Some(PROTOCOL_TYPE) || group.members.len() > size_max {
        return None;
    }
    let protocol = group.protocol_name.clone().or_else(|| group.select_protocol())?;
    let epoch = group.generation.max(FIRST_EPOCH);
    let mut upgraded = ConsumerGroup::new(Arc::clone(&group.id));
    (upgraded.epoch, upgraded.assignment_epoch) = (epoch, epoch);
    for member in group.members.values() {
        let subscription = consumer_protocol::subscription(&member.metadata(&protocol))?;
        let named = match &member.assignment {
            none if none.is_empty() => BTreeSet::new(),
            some if consumer_protocol::has_user_data(some) => return None,
            some => consumer_protocol::partitions(some)?,
        };
        // A client-side assignor may have given a partition to two members.
        let assigned = partitions(machine, &named).into_iter().filter(|of| !upgraded.owners.contains_key(of));
        let assigned: BTreeMap<TopicPartition, i32> = assigned.map(|of| (of, epoch)).collect_tree();
        let as_consumer = Member::new(Arc::clone(&member.id), member.instance_id.clone(), member.client.clone());
        let session_timeout_ms = member.session_timeout_ms;
        upgraded.insert(
            machine,
            Member {
                rebalance_timeout_ms: member.rebalance_timeout_ms,
                topics: subscription.topics.iter().map(|name| Arc::from(name.as_str())).collect_tree(),
                classic: Some(Classic { session_timeout_ms, protocols: member.protocols.clone() }),
                epoch: group.generation,
                previous_epoch: group.generation,
                target: assigned.keys().copied().collect_tree(),
                assigned,
                ..as_consumer
            },
        );
    }
    upgraded.update_bytes();
    Some(upgraded)
}

fn partitions(machine: &Machine, named: &BTreeSet<(String, i32)>) -> BTreeSet<TopicPartition> {
    let id = |name: &String| Some(machine.topics().readable_named(name)?.id);
    named
        .iter()
        .filter_map(|(name, partition)| Some(TopicPartition { topic: id(name)?, partition: *partition }))
        .collect_tree()
}

impl ConsumerGroup {
    /// Returns whether it has members and all of them use the classic protocol.
    pub(super) fn is_left_to_classic_members(&self) -> bool {
        !self.members.is_empty() && self.members.values().all(|member| member.classic.is_some())
    }

    /// Returns whether all classic members support one of the request's protocols.
    fn supports(&self, request: &JoinGroup) -> bool {
        let classic = || self.members.values().filter_map(|member| member.classic.as_ref());
        let by_all = |name: &Arc<str>| classic().all(|one| one.protocols.iter().any(|(known, _)| known == name));
        &*request.protocol_type == PROTOCOL_TYPE && request.protocols.iter().any(|(name, _)| by_all(name))
    }

    /// Returns the classic member that sent a request, after validating its generation.
    fn validate_classic(&self, member: &MemberRef) -> Result<(&Member, &Classic), Refusal> {
        let found = self.validate(&member.member_id, member.instance_id.as_ref())?;
        let classic = found.classic.as_ref().ok_or(Refusal::UnknownMemberId)?;
        if member.generation == found.epoch { Ok((found, classic)) } else { Err(Refusal::IllegalGeneration) }
    }

    /// Returns whether a classic member must rejoin to move towards its target.
    fn must_rejoin(&self, member: &Member) -> bool {
        let missing = |of: &&TopicPartition| !member.assigned.contains_key(of);
        let all_free = || !member.target.iter().filter(missing).any(|of| self.owners.contains_key(of));
        match member.state {
            // This includes an epoch without a target assignment yet. The member's join computes it.
            _ if member.epoch < self.epoch => true,
            MemberState::UnrevokedPartitions => true,
            MemberState::UnreleasedPartitions => all_free(),
            MemberState::Stable => false,
        }
    }
}

/// Handles a classic member's JoinGroup (Kafka's `classicGroupJoinToConsumerGroup`).
fn join(
    group: &mut ConsumerGroup,
    machine: &Machine,
    caller: &Caller,
    request: &JoinGroup,
    cx: &mut Context<'_>,
) -> Result<Joined, Refusal> {
    if !group.supports(request) {
        return Err(Refusal::InconsistentGroupProtocol);
    }
    let metadata = request.protocols.first().map(|(_, metadata)| metadata);
    let subscription = metadata.and_then(|metadata| consumer_protocol::subscription(metadata));
    let Subscription { topics, owned } = subscription.ok_or(Refusal::InconsistentGroupProtocol)?;
    let member_id = admit(group, machine, caller, request, cx)?;
    let session_timeout_ms = timeout_ms(request.session_timeout_ms);
    let protocols = copy_protocols(&request.protocols);
    let protocol_name = protocols.first().map(|(name, _)| Arc::clone(name)).unwrap_or_default();
    if let Some(member) = group.members.get_mut(&member_id) {
        update_client(member, caller, &group.id, cx);
        member.rebalance_timeout_ms = rebalance_timeout_ms(request);
        member.assignor = None;
        member.classic = Some(Classic { session_timeout_ms, protocols });
    }
    let topics = topics.into_iter().map(Arc::from).collect_tree();
    let changed = group.subscribe(machine, &member_id, Some(topics), Some(None));
    advance(group, machine, &member_id, changed, Some(&partitions(machine, &owned)), cx);
    group.update_bytes();
    cx.shared.timers.set(session(group, &member_id), cx.now.mono_ms + session_timeout_ms);
    // It must send SyncGroup within the rebalance timeout.
    let timer = Timer::Rebalance(Arc::clone(&group.id), Arc::clone(&member_id));
    cx.shared.timers.set(timer, cx.now.mono_ms + rebalance_timeout_ms(request));
    Ok(Joined {
        generation: group.members.get(&member_id).map_or(-1, |member| member.epoch),
        protocol_type: PROTOCOL_TYPE.into(),
        protocol_name,
        leader: Arc::default(),
        member_id,
        skip_assignment: false,
        members: Vec::new(),
    })
}

/// Finds or adds the member, and returns its member id.
fn admit(
    group: &mut ConsumerGroup,
    machine: &Machine,
    caller: &Caller,
    request: &JoinGroup,
    cx: &mut Context<'_>,
) -> Result<Arc<str>, Refusal> {
    let MemberRef { member_id, instance_id, .. } = &request.member;
    let fresh = &request.fresh_member_id;
    let current = instance_id.as_ref().and_then(|instance_id| group.static_members.get(instance_id)).cloned();
    let id = match (current, instance_id) {
        (Some(current), _) if member_id.is_empty() => {
            replace_static(group, machine, &current, fresh, cx);
            return Ok(Arc::clone(fresh));
        }
        (Some(current), _) if current == *member_id => return Ok(current),
        (Some(_), _) => return Err(Refusal::FencedInstanceId),
        (None, Some(_)) if !member_id.is_empty() => return Err(Refusal::UnknownMemberId),
        (None, None) if group.members.contains_key(member_id) => return Ok(Arc::clone(member_id)),
        _ if group.members.len() >= cx.settings.group_consumer_max_size => return Err(Refusal::GroupMaxSizeReached),
        (None, None) if member_id.is_empty() && request.version >= 4 => return Err(Refusal::MemberIdRequired),
        _ if member_id.is_empty() => fresh,
        // The id from a MEMBER_ID_REQUIRED response. Consumer groups do not track those.
        _ => member_id,
    };
    let client = Client::of(caller);
    cx.shared.clients.add_member(&group.id, (client.principal.clone(), client.client_id.clone()), id);
    group.insert(machine, Member::new(Arc::clone(id), instance_id.clone(), client));
    Ok(Arc::clone(id))
}

/// Handles a classic member's SyncGroup. Returns its assignment in ConsumerProtocol form.
pub(in crate::leader::groups) fn sync(
    group: &ConsumerGroup,
    machine: &Machine,
    request: &SyncGroup,
    cx: &mut Context<'_>,
) -> Result<Synced, Refusal> {
    let (member, classic) = group.validate_classic(&request.member)?;
    let protocol = classic.protocols.first();
    let name = protocol.map(|(name, _)| Arc::clone(name)).unwrap_or_default();
    let differs =
        |requested: &Option<Arc<str>>, ours: &str| requested.as_ref().is_some_and(|requested| **requested != *ours);
    if differs(&request.protocol_type, PROTOCOL_TYPE) || differs(&request.protocol_name, &name) {
        return Err(Refusal::InconsistentGroupProtocol);
    }
    if member.epoch < group.epoch && member.state != MemberState::UnrevokedPartitions {
        await_rejoin(group, member, cx);
        return Err(Refusal::RebalanceInProgress);
    }
    cx.shared.timers.cancel(Timer::Rebalance(Arc::clone(&group.id), Arc::clone(&member.id)));
    cx.shared.timers.set(session(group, &member.id), cx.now.mono_ms + classic.session_timeout_ms);
    let version = protocol.map_or(0, |(_, metadata)| consumer_protocol::version(metadata));
    let assignment = encoded(machine, version, member.assigned.keys());
    Ok(Synced { protocol_type: PROTOCOL_TYPE.into(), protocol_name: name, assignment })
}

/// Encodes partitions as a ConsumerProtocol assignment.
fn encoded<'a>(machine: &Machine, version: i16, partitions: impl Iterator<Item = &'a TopicPartition>) -> Bytes {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for of in partitions {
        if let Some(topic) = machine.topics().readable(of.topic) {
            topics.entry(&topic.name).or_default().push(of.partition);
        }
    }
    consumer_protocol::assignment(version, &topics)
}

/// Handles a classic member's Heartbeat.
pub(in crate::leader::groups) fn heartbeat(
    group: &ConsumerGroup,
    member: &MemberRef,
    cx: &mut Context<'_>,
) -> Result<(), Refusal> {
    let (found, classic) = group.validate_classic(member)?;
    cx.shared.timers.set(session(group, &found.id), cx.now.mono_ms + classic.session_timeout_ms);
    if !group.must_rejoin(found) {
        return Ok(());
    }
    await_rejoin(group, found, cx);
    Err(Refusal::RebalanceInProgress)
}

/// Starts the rebalance timeout of a member that must rejoin, unless it is already running.
fn await_rejoin(group: &ConsumerGroup, member: &Member, cx: &mut Context<'_>) {
    let timer = Timer::Rebalance(Arc::clone(&group.id), Arc::clone(&member.id));
    if !cx.shared.timers.is_set(&timer) {
        cx.shared.timers.set(timer, cx.now.mono_ms + member.rebalance_timeout_ms);
    }
}

/// Handles LeaveGroup and returns a result per member. Operators also use it to remove consumer protocol members.
pub(in crate::leader::groups) fn leave(
    group: &mut ConsumerGroup,
    members: &[(Arc<str>, Option<Arc<str>>)],
    cx: &mut Context<'_>,
) -> Vec<Result<(), Refusal>> {
    let mut gone = Vec::new();
    let mut leaves = |(member_id, instance_id): &(Arc<str>, Option<Arc<str>>)| {
        let by_instance = instance_id.as_ref().filter(|_| member_id.is_empty());
        let current = by_instance.and_then(|instance_id| group.static_members.get(instance_id));
        let found = group.validate(current.unwrap_or(member_id), instance_id.as_ref())?;
        if member_id.is_empty() {
            note_expelled(group, &found.id, cx);
        }
        gone.push(Arc::clone(&found.id));
        Ok(())
    };
    let outcomes = members.iter().map(&mut leaves).collect();
    remove_members(group, &gone, cx);
    outcomes
}
