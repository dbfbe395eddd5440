//! Validates heartbeats, offset commits and offset fetches against group membership, like Kafka's
//! `validateClassicGroupHeartbeat` and `ClassicGroup.validateOffsetCommit`. Also checks whether a member still owns the
//! partitions whose offsets it staged in a transaction.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::classic::group::{Group, State};
use super::consumer::{ConsumerGroup, migration};
use super::{Context, Groups};
use crate::leader::groups::consumer_protocol;
use crate::leader::request::{MemberRef, OffsetFetch};
use crate::state::Machine;
use crate::types::{ConnectionId, Now, Refusal, TopicPartition};

impl Groups {
    /// Handles Heartbeat.
    ///
    /// # Errors
    /// UNKNOWN_MEMBER_ID, ILLEGAL_GENERATION, REBALANCE_IN_PROGRESS or FENCED_INSTANCE_ID, as in Kafka.
    /// INVALID_GROUP_ID for an empty group id.
    pub fn heartbeat(&mut self, now: Now, member: &MemberRef) -> Result<(), Refusal> {
        if member.group.is_empty() {
            return Err(Refusal::InvalidGroupId);
        }
        let beat = |group: &mut ConsumerGroup, cx: &mut Context<'_>| migration::heartbeat(group, member, cx);
        if let Some(beat) = self.with_consumers(now, &member.group, &mut Vec::new(), beat) {
            return beat;
        }
        let group = self.table.get(&member.group).ok_or(Refusal::UnknownMemberId)?;
        group.validate_generation(member)?;
        let state = group.state;
        self.restart_session(now, member);
        match state {
            State::Empty => Err(Refusal::UnknownMemberId),
            State::PreparingRebalance => Err(Refusal::RebalanceInProgress),
            State::CompletingRebalance | State::Stable => Ok(()),
        }
    }

    /// Returns whether another member has taken over this one's `group.instance.id`.
    pub fn is_fenced(&self, member: &MemberRef) -> bool {
        let Some(group) = self.table.get(&member.group).filter(|_| !member.member_id.is_empty()) else { return false };
        group
            .validate(&member.member_id, member.instance_id.as_ref())
            .is_err_and(|why| why == Refusal::FencedInstanceId)
    }

    /// Checks that the member may commit offsets of these partitions. In a classic group this counts as a heartbeat.
    ///
    /// # Errors
    /// UNKNOWN_MEMBER_ID, ILLEGAL_GENERATION, REBALANCE_IN_PROGRESS, FENCED_INSTANCE_ID or STALE_MEMBER_EPOCH, as in
    /// Kafka's `validateOffsetCommit`. Only an empty group accepts generation −1 without a member id.
    pub fn check_offset_commit(
        &mut self,
        now: Now,
        member: &MemberRef,
        partitions: impl Iterator<Item = TopicPartition>,
    ) -> Result<(), Refusal> {
        if let Some(group) = self.consumers.get(&member.group) {
            return group.validate_commit(member, false, partitions);
        }
        let Some(group) = self.table.get(&member.group) else { return without_group(member) };
        validate_commit(group, member, false)?;
        if member.generation >= 0 {
            self.restart_session(now, member);
        }
        Ok(())
    }

    /// Records the connection of a valid OffsetCommit. Returns false if the member has already committed on a newer
    /// one.
    ///
    /// A client that times out retries on a new connection, but TCP may still deliver the first request seconds later.
    /// Applying it then would move the offsets back behind later commits.
    pub(in crate::leader) fn note_commit_connection(&mut self, member: &MemberRef, connection: ConnectionId) -> bool {
        let (group, id) = (&member.group, &member.member_id);
        let newest = match (self.consumers.get_mut(group), self.table.get_mut(group)) {
            (Some(group), _) => group.members.get_mut(id).map(|member| &mut member.commit_connection),
            (None, Some(group)) => group.members.get_mut(id).map(|member| &mut member.commit_connection),
            (None, None) => None,
        };
        newest.is_none_or(|newest| {
            *newest = connection.max(*newest);
            *newest == connection
        })
    }

    /// Checks that the member may stage offsets in a transaction. Generation −1 with an empty member id always passes.
    ///
    /// # Errors
    /// UNKNOWN_MEMBER_ID, FENCED_INSTANCE_ID, or ILLEGAL_GENERATION for a wrong generation or a stale member epoch.
    pub fn check_txn_offset_commit(
        &self,
        member: &MemberRef,
        partitions: impl Iterator<Item = TopicPartition>,
    ) -> Result<(), Refusal> {
        if let Some(group) = self.consumers.get(&member.group) {
            return group.validate_commit(member, true, partitions);
        }
        match self.table.get(&member.group) {
            Some(group) => validate_commit(group, member, true),
            None => without_group(member),
        }
    }

    /// Checks the member epoch in an OffsetFetch of a consumer group.
    ///
    /// An unknown member passes, because clients hand Kafka's UNKNOWN_MEMBER_ID on to the application. Its next
    /// heartbeat makes it rejoin.
    ///
    /// # Errors
    /// STALE_MEMBER_EPOCH if the epoch is not the member's current one.
    pub fn check_offset_fetch(&self, request: &OffsetFetch) -> Result<(), Refusal> {
        let Some((member_id, epoch)) = &request.member else { return Ok(()) };
        let member = self.consumers.get(&request.group).and_then(|group| group.members.get(member_id));
        let stale = member.is_some_and(|member| member.epoch != *epoch);
        if stale { Err(Refusal::StaleMemberEpoch) } else { Ok(()) }
    }

    /// Returns whether a member, given with the generation in which it staged offsets, still owns all these partitions.
    ///
    /// A classic member owns its last assignment until the next is made, whatever the generation. If the assignment is
    /// not in ConsumerProtocol form, an older generation owns nothing. A removed member, including a static member's
    /// old id, owns nothing. A member of a consumer group owns its assigned and revoking partitions, if it already had
    /// them when it staged.
    pub fn still_owns(&self, machine: &Machine, member: &MemberRef, partitions: &[TopicPartition]) -> bool {
        if member.generation < 0 {
            return true;
        }
        if let Some(group) = self.consumers.get(&member.group) {
            let found = group.members.get(&member.member_id);
            let owns = |of| found.and_then(|found| found.has_since(of)).is_some_and(|since| since <= member.generation);
            return partitions.iter().all(owns);
        }
        let Some(group) = self.table.get(&member.group) else { return false };
        let Some(found) = group.members.get(&member.member_id) else { return false };
        if member.generation >= group.assigned_generation {
            return true;
        }
        if group.protocol_type.as_deref() != Some(consumer_protocol::PROTOCOL_TYPE) {
            return false;
        }
        let mut missing = BTreeSet::new();
        for of in partitions {
            let Some(topic) = machine.topics().readable(of.topic) else { return false };
            missing.insert((topic.name.as_str(), of.partition));
        }
        consumer_protocol::assigned(&found.assignment, &mut missing).is_some() && missing.is_empty()
    }

    fn restart_session(&mut self, now: Now, member: &MemberRef) {
        let Self { settings, table, shared, .. } = self;
        if let Some(group) = table.get(&member.group) {
            let mut cx = Context { now, settings, shared, out: &mut Vec::new() };
            cx.restart_session(group, &Arc::clone(&member.member_id));
        }
    }
}

/// Validates a commit to a group that no member has joined. It must not claim a generation.
fn without_group(member: &MemberRef) -> Result<(), Refusal> {
    if member.generation < 0 { Ok(()) } else { Err(Refusal::GenerationForgotten) }
}

/// Validates a commit like Kafka's `ClassicGroup.validateOffsetCommit`. In PreparingRebalance the old generation still
/// owns its partitions. In CompletingRebalance a member of the new generation gets REBALANCE_IN_PROGRESS.
fn validate_commit(group: &Group, member: &MemberRef, transactional: bool) -> Result<(), Refusal> {
    let empty = group.state == State::Empty;
    if member.generation < 0 && empty {
        return Ok(());
    }
    if member.generation >= 0 || !member.member_id.is_empty() || member.instance_id.is_some() {
        group.validate_generation(member)?;
    } else if !transactional && !empty {
        return Err(Refusal::UnknownMemberId);
    }
    if !transactional && group.state == State::CompletingRebalance {
        return Err(Refusal::RebalanceInProgress);
    }
    Ok(())
}
