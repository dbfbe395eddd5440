//! The group coordinator. A group uses either the classic protocol (KIP-62, KIP-345, KIP-394), which is implemented
//! here, or the consumer protocol (KIP-848) in `consumer`.
//!
//! Membership is replicated: `writes` logs each change before a response reveals it, and `stored` loads the groups when
//! a term begins. Committed offsets are in `state/group_offsets.rs`.
//!
//! This file holds the group tables and what all groups share, such as timers and limits. `group` is one group's data,
//! `classic::join` handles its requests, `classic::rebalance` moves it between generations, `validate` validates
//! commits, and `view` describes it. An empty group keeps its generation for `offsets.retention.minutes`, or until its
//! space is needed.
//!
//! Differences from Kafka:
//!
//! - Unused member ids do not delay a rebalance.
//! - A rebalance waits for the transaction commits in flight that carry offsets of the group.
//! - A parked JoinGroup or SyncGroup that a later one replaces gets REBALANCE_IN_PROGRESS instead of no response.

mod admin;
mod classic;
mod clients;
pub mod consumer;
pub(crate) mod consumer_protocol;
pub(super) mod handler;
pub(super) mod kept;
pub(super) mod offset_fetch;
pub(super) mod offsets;
mod stored;
mod stored_member;
pub(crate) mod timers;
mod validate;
pub mod view;
mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::request::{Caller, JoinGroup, LeaveGroup, Response, SyncGroup, Token};
use super::{Action, LeaderSettings};
use crate::config::limits;
use crate::state::Machine;
use crate::types::settings::group::{ConsumerSettings, GroupDefaults};
use crate::types::{Now, Refusal};
use classic::group::{Group, State, protocols_bytes};
use classic::rebalance;
use clients::Clients;
pub(in crate::leader) use clients::{Assigned, Synced};
use consumer::{ConsumerGroup, migration};
use timers::{Timer, Timers};
use view::GroupView;
use writes::Writes;

/// All groups that have members or a generation. Each is in exactly one of the two tables.
#[derive(Debug)]
pub struct Groups {
    settings: LeaderSettings,
    /// Derived from `settings`.
    defaults: GroupDefaults,
    /// Classic groups.
    table: BTreeMap<Arc<str>, Group>,
    /// Consumer groups.
    consumers: BTreeMap<Arc<str>, ConsumerGroup>,
    shared: Shared,
}

/// The state that all groups share.
#[derive(Debug, Default)]
pub(super) struct Shared {
    pub(super) timers: Timers,
    /// See [`Groups::drain_changed`].
    pub(super) changed: BTreeSet<Arc<str>>,
    /// See [`Groups::drain_expelled`].
    expelled: Vec<(Arc<str>, Arc<str>)>,
    /// Transactional and fused commits in flight per group, including groups without members.
    holds: BTreeMap<Arc<str>, u32>,
    /// The members of each client.
    pub(super) clients: Clients,
    /// Groups without members, longest empty first.
    empty: BTreeSet<(u64, Arc<str>)>,
    /// The estimated memory usage of all groups.
    bytes: usize,
    /// The number of topic changes in this term.
    topic_changes: u64,
    /// Changes that are not in the replicated state yet, and the responses that wait for them.
    pub(super) writes: Writes,
}

impl Shared {
    /// Counts the transactional and fused commits in flight with offsets of the group.
    pub(super) fn holds(&self, group: &str) -> u32 {
        self.holds.get(group).copied().unwrap_or(0)
    }
}

/// What a decision about one group needs besides the group.
pub(super) struct Context<'a> {
    pub(super) now: Now,
    pub(super) settings: &'a LeaderSettings,
    pub(super) shared: &'a mut Shared,
    out: &'a mut Vec<Action>,
}

impl Context<'_> {
    /// Records that a member is removed without having asked to leave.
    pub(super) fn note_expelled(&mut self, group: &Arc<str>, member_id: &Arc<str>) {
        self.shared.expelled.push((Arc::clone(group), Arc::clone(member_id)));
    }

    /// Answers a request.
    pub(super) fn reply(&mut self, token: Token, response: Response) {
        self.out.push(Action::Reply(token, response));
    }

    /// Answers a request once the changes made to its group so far are applied.
    pub(super) fn reply_logged(&mut self, group: &Arc<str>, token: Token, response: Response) {
        self.shared.writes.reply(group, token, response, self.out);
    }

    /// Refuses a request.
    pub(super) fn refuse(&mut self, token: Token, refusal: Refusal) {
        self.reply(token, Response::Refused(refusal));
    }

    /// Restarts a member's session timer.
    pub(super) fn restart_session(&mut self, group: &Group, member_id: &Arc<str>) {
        if let Some(member) = group.members.get(member_id) {
            let timer = Timer::Session(Arc::clone(&group.id), Arc::clone(member_id));
            self.shared.timers.set(timer, self.now.mono_ms + member.session_timeout_ms);
        }
    }

    /// Updates the list of empty groups after a state change.
    pub(super) fn track_empty(&mut self, group: &mut Group) {
        self.list_empty(&group.id, false, &mut group.empty_since_ms);
        self.list_empty(&group.id, group.state == State::Empty, &mut group.empty_since_ms);
    }

    /// Adds a group to the list of empty groups, or removes it. `since_ms` is its key in that list.
    fn list_empty(&mut self, id: &Arc<str>, empty: bool, since_ms: &mut Option<u64>) {
        if !empty && let Some(since_ms) = since_ms.take() {
            self.shared.empty.remove(&(since_ms, Arc::clone(id)));
        }
        if empty && since_ms.is_none() {
            *since_ms = Some(self.now.mono_ms);
            self.shared.empty.insert((self.now.mono_ms, Arc::clone(id)));
        }
    }
}

/// Returns whether a group subscribes to the topic with this name.
pub type Reads<'a> = Box<dyn Fn(&str) -> bool + 'a>;

impl Groups {
    /// Creates a coordinator without groups.
    pub fn new(settings: LeaderSettings) -> Self {
        let defaults = settings.group_defaults();
        Self { settings, defaults, table: BTreeMap::new(), consumers: BTreeMap::new(), shared: Shared::default() }
    }

    /// Replaces the settings. Running timers keep their deadlines.
    pub fn change_settings(&mut self, settings: LeaderSettings) {
        self.defaults = settings.group_defaults();
        self.settings = settings;
    }

    /// Returns the settings in effect for the members of a group that use the consumer protocol.
    fn consumer_settings(&self, machine: &Machine, id: &str) -> ConsumerSettings {
        self.defaults.consumer(machine.share_groups().entry(id).map_or(&BTreeMap::new(), |group| &group.configs))
    }

    /// Forgets all groups at the end of a term, and returns the requests that were waiting.
    pub fn clear(&mut self) -> Vec<Token> {
        let waiting = self.table.values().flat_map(Group::waiting).chain(self.shared.writes.waiting()).collect();
        self.table.clear();
        self.consumers.clear();
        self.shared = Shared::default();
        waiting
    }

    /// Handles JoinGroup. The response may wait until the join phase completes.
    pub fn join(
        &mut self,
        machine: &Machine,
        now: Now,
        caller: &Caller,
        token: Token,
        request: JoinGroup,
        out: &mut Vec<Action>,
    ) {
        let id = Arc::clone(&request.member.group);
        if let Err(refusal) = self.admit(now, &request) {
            return out.push(Action::Reply(token, Response::Refused(refusal)));
        }
        if self.has_consumers(&id) {
            return self.join_consumers(machine, now, caller, token, request, out);
        }
        let joined = self.with(now, &id, out, |group, cx| classic::join::join(group, caller, token, request, cx));
        if joined.is_none() {
            out.push(Action::Reply(token, Response::Refused(Refusal::UnknownMemberId)));
        }
    }

    /// Runs the checks that need no group, and creates the group for a member without an id.
    fn admit(&mut self, now: Now, request: &JoinGroup) -> Result<(), Refusal> {
        let id = &request.member.group;
        let timeouts = self.settings.group_min_session_timeout_ms..=self.settings.group_max_session_timeout_ms;
        if id.is_empty() {
            return Err(Refusal::InvalidGroupId);
        }
        if !timeouts.contains(&request.session_timeout_ms) {
            return Err(Refusal::InvalidSessionTimeout);
        }
        let bytes = protocols_bytes(&request.protocols);
        if bytes > limits::GROUP_METADATA_BYTES_MAX {
            return Err(Refusal::InvalidRequest);
        }
        self.reserve_bytes(bytes + id.len(), id)?;
        if request.member.member_id.is_empty() { self.open(now, id) } else { Ok(()) }
    }

    /// Creates the classic group, unless it exists or a consumer group with members has this id.
    fn open(&mut self, now: Now, id: &Arc<str>) -> Result<(), Refusal> {
        if self.table.contains_key(id) || self.has_consumers(id) {
            return Ok(());
        }
        // An empty group takes either protocol.
        self.forget(id);
        self.reserve_slot()?;
        let mut group = Group::new(Arc::clone(id));
        let Self { settings, shared, .. } = self;
        shared.bytes += group.bytes;
        Context { now, settings, shared, out: &mut Vec::new() }.track_empty(&mut group);
        self.table.insert(Arc::clone(id), group);
        Ok(())
    }

    /// Forgets the longest-empty groups, except `id`, until `bytes` more fit into the memory limit.
    fn reserve_bytes(&mut self, bytes: usize, id: &str) -> Result<(), Refusal> {
        while self.shared.bytes + bytes > limits::GROUPS_BYTES_MAX {
            let oldest = self.shared.empty.iter().map(|(_, oldest)| oldest).find(|oldest| ***oldest != *id);
            let oldest = Arc::clone(oldest.ok_or(Refusal::Overloaded)?);
            self.forget(&oldest);
        }
        Ok(())
    }

    /// Forgets the longest-empty group if the table is full.
    fn reserve_slot(&mut self) -> Result<(), Refusal> {
        if self.table.len() + self.consumers.len() < limits::GROUPS_MAX {
            return Ok(());
        }
        let (_, oldest) = self.shared.empty.first().ok_or(Refusal::Overloaded)?;
        let oldest = Arc::clone(oldest);
        self.forget(&oldest);
        Ok(())
    }

    /// Removes an empty group and its pending member ids.
    fn forget(&mut self, id: &str) {
        if let Some(group) = self.consumers.remove(id) {
            self.shared.writes.mark_group(&group.id);
            let listed = group.empty_since_ms.map(|since_ms| (since_ms, group.id));
            listed.map(|listed| self.shared.empty.remove(&listed));
            self.shared.bytes -= group.bytes;
        }
        let Some(group) = self.table.remove(id) else { return };
        self.shared.writes.mark_group(&group.id);
        if let Some(since_ms) = group.empty_since_ms {
            self.shared.empty.remove(&(since_ms, Arc::clone(&group.id)));
        }
        for member_id in &group.pending {
            self.shared.timers.cancel(Timer::Session(Arc::clone(&group.id), Arc::clone(member_id)));
        }
        self.shared.bytes -= group.bytes;
    }

    /// Removes a group's membership state for DeleteGroups. The caller proposes the deletion of its offsets.
    ///
    /// # Errors
    /// NON_EMPTY_GROUP if it has members. GROUP_ID_NOT_FOUND if it is unknown here, although it may still have offsets.
    pub fn delete(&mut self, id: &str) -> Result<(), Refusal> {
        let classic = self.table.get(id).map(|group| group.state == State::Empty);
        match classic.or_else(|| self.consumers.get(id).map(|group| group.members.is_empty())) {
            None => Err(Refusal::GroupIdNotFound),
            Some(true) => {
                self.forget(id);
                Ok(())
            }
            Some(false) => Err(Refusal::NonEmptyGroup),
        }
    }

    /// Runs `decide` on a classic group and updates the shared accounting. Returns `None` if there is no such group.
    fn with<T>(
        &mut self,
        now: Now,
        id: &str,
        out: &mut Vec<Action>,
        decide: impl FnOnce(&mut Group, &mut Context<'_>) -> T,
    ) -> Option<T> {
        let Self { settings, table, shared, .. } = self;
        let group = table.get_mut(id)?;
        let before = group.bytes;
        let mut cx = Context { now, settings, shared, out };
        let outcome = decide(group, &mut cx);
        shared.bytes = shared.bytes - before + group.bytes;
        if group.is_blank() {
            self.forget(id);
        }
        Some(outcome)
    }

    /// Handles SyncGroup. The response waits until the group leader's assignment is applied.
    pub fn sync(&mut self, machine: &Machine, now: Now, token: Token, request: SyncGroup, out: &mut Vec<Action>) {
        let id = Arc::clone(&request.member.group);
        let part = self.with_consumers(now, &id, out, |group, cx| migration::sync(group, machine, &request, cx));
        if let Some(part) = part {
            return self.reply_logged(&id, token, part.map_or_else(Response::Refused, Response::Synced), out);
        }
        let sizes = request.assignments.iter().map(|(_, assignment)| assignment.len());
        let (bytes, largest) = (sizes.clone().sum::<usize>(), sizes.max().unwrap_or(0));
        let refusal = if id.is_empty() {
            Refusal::InvalidGroupId
        } else if bytes > limits::GROUP_ASSIGNMENT_BYTES_MAX || largest > limits::GROUP_MEMBER_ASSIGNMENT_BYTES_MAX {
            Refusal::InvalidRequest
        } else if self.shared.bytes + bytes > limits::GROUPS_BYTES_MAX {
            Refusal::Overloaded
        } else if self.with(now, &id, out, |group, cx| classic::join::sync(group, token, request, cx)).is_some() {
            return;
        } else {
            Refusal::UnknownMemberId
        };
        out.push(Action::Reply(token, Response::Refused(refusal)));
    }

    /// Handles LeaveGroup and returns a result per member.
    pub fn leave(
        &mut self,
        machine: &Machine,
        now: Now,
        request: &LeaveGroup,
        out: &mut Vec<Action>,
    ) -> Vec<Result<(), Refusal>> {
        let leave = |group: &mut ConsumerGroup, cx: &mut Context<'_>| migration::leave(group, &request.members, cx);
        if let Some(left) = self.with_consumers(now, &request.group, out, leave) {
            self.follow_protocol(machine, now, &request.group, out);
            return left;
        }
        let refusal = if request.group.is_empty() { Refusal::InvalidGroupId } else { Refusal::UnknownMemberId };
        let left = self.with(now, &request.group, out, |group, cx| classic::join::leave(group, &request.members, cx));
        left.unwrap_or_else(|| vec![Err(refusal); request.members.len()])
    }

    /// Records a commit in flight with offsets of this group. A join phase that becomes ready to complete from now on
    /// waits for the matching [`Groups::release`].
    pub fn hold(&mut self, group: &Arc<str>) {
        *self.shared.holds.entry(Arc::clone(group)).or_default() += 1;
    }

    /// Records that such a commit has finished, and completes a join phase that waited only for it.
    ///
    /// Commits are only counted, so this assumes that the oldest has finished. That can be wrong if one was discarded,
    /// but OffsetFetch still waits for the right ones.
    pub fn release(&mut self, now: Now, group: &str, out: &mut Vec<Action>) {
        let Some(holds) = self.shared.holds.get_mut(group) else { return };
        *holds -= 1;
        if *holds == 0 {
            self.shared.holds.remove(group);
        }
        self.with(now, group, out, rebalance::released);
    }

    /// Runs the group timers that are due, and forgets groups that have been empty for too long.
    pub fn handle_timeout(&mut self, machine: &Machine, now: Now, out: &mut Vec<Action>) {
        while let Some(timer) = self.shared.timers.pop_due(now.mono_ms) {
            let (cause, expelled_before) = (timer.cause(), self.shared.expelled.len());
            match timer {
                Timer::Join(id) => self.with(now, &id, out, rebalance::join_time_is_up),
                Timer::Sync(id) => self.with(now, &id, out, rebalance::sync_time_is_up),
                Timer::Session(id, member_id) | Timer::Rebalance(id, member_id) if self.consumers.contains_key(&id) => {
                    self.evict(machine, now, &id, &[member_id], out);
                    None
                }
                Timer::Session(id, member_id) => {
                    self.with(now, &id, out, |group, cx| rebalance::session_is_up(group, &member_id, cx))
                }
                Timer::Rebalance(..) => None,
                Timer::Write(id) => {
                    self.shared.writes.enqueue(&id);
                    None
                }
            };
            self.shared.timers.note_expired(&self.shared.expelled[expelled_before..], cause);
        }
        // The groups that a term has loaded are all due together. The timer is due again for the rest.
        for _ in 0..limits::GROUP_WRITES_IN_FLIGHT_MAX {
            let Some((since_ms, id)) = self.shared.empty.first().cloned() else { break };
            if since_ms.saturating_add(self.empty_retention_ms()) > now.mono_ms {
                break;
            }
            self.forget(&id);
        }
    }

    fn empty_retention_ms(&self) -> u64 {
        u64::try_from(self.settings.offsets_retention_ms).unwrap_or(u64::MAX).max(1)
    }

    /// Returns when [`Groups::handle_timeout`] is due next (monotonic ms).
    pub fn next_deadline_ms(&self) -> Option<u64> {
        let forget_ms =
            self.shared.empty.first().map(|(since_ms, _)| since_ms.saturating_add(self.empty_retention_ms()));
        self.shared.timers.next_ms().into_iter().chain(forget_ms).min()
    }

    /// Returns the groups that got a new assignment, lost a member or released partitions since the last call.
    pub fn drain_changed(&mut self) -> Vec<Arc<str>> {
        std::mem::take(&mut self.shared.changed).into_iter().collect()
    }

    /// Returns (group, member id) of the members removed since the last call other than by their own leave: by a
    /// session or rebalance timeout, a static replacement, an administrator who names their instance id, or
    /// [`Groups::evict`].
    pub(in crate::leader) fn drain_expelled(&mut self) -> Vec<(Arc<str>, Arc<str>)> {
        std::mem::take(&mut self.shared.expelled)
    }

    /// Returns the number of groups, and their estimated memory.
    pub(in crate::leader) fn usage(&self) -> (usize, usize) {
        (self.table.len() + self.consumers.len(), self.shared.bytes)
    }

    /// Returns whether the group has members.
    pub fn has_members(&self, group: &str) -> bool {
        self.table.get(group).is_some_and(|group| !group.members.is_empty()) || self.has_consumers(group)
    }

    /// Returns a test for the group's subscribed topics, or `None` if they are unknown
    /// ([`GroupView::subscribed_topics`]).
    pub fn reads<'a>(&'a self, group: &str) -> Option<Reads<'a>> {
        if let Some(group) = self.consumers.get(group) {
            return Some(Box::new(|name| group.subscriptions.contains(name)));
        }
        let topics = self.get(group)?.subscribed_topics()?;
        Some(Box::new(move |name| topics.contains(name)))
    }

    /// Returns whether this is a consumer group with members.
    fn has_consumers(&self, group: &str) -> bool {
        self.consumers.get(group).is_some_and(|group| !group.members.is_empty())
    }

    /// Returns a view of a classic group.
    pub fn get(&self, group: &str) -> Option<GroupView<'_>> {
        self.table.get(group).map(GroupView::new)
    }

    /// Returns views of all classic groups, ordered by id.
    #[cfg(test)]
    pub fn iter(&self) -> impl Iterator<Item = GroupView<'_>> {
        self.table.values().map(GroupView::new)
    }
}

#[cfg(test)]
mod tests;
