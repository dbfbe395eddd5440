//! Handles OffsetCommit, and tracks the commits in flight for `offset_fetch`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Groups;
use super::handler::GroupHandler;
use super::kept::check_plain_write;
use crate::config::limits;
use crate::leader::proposals::Purpose;
use crate::leader::queues::Queues;
use crate::leader::request::{Caller, OffsetCommit, Response, Token};
use crate::leader::transactions::Transactions;
use crate::leader::{EventContext, LeaderSettings, Ticket};
use crate::state::Machine;
use crate::state::command::{Command, GroupOffsets, OffsetWrite, Outcome};
use crate::types::{Refusal, TopicId};

/// Plain OffsetCommits in flight, by group. Bounded by the proposals in flight.
#[derive(Debug, Default)]
pub(in crate::leader) struct Commits {
    pub(super) in_flight: BTreeMap<Arc<str>, BTreeSet<Ticket>>,
    /// The commits that timed out. An OffsetFetch that would have to wait for one is refused instead.
    pub(super) unknown: BTreeSet<Ticket>,
}

impl Commits {
    /// Records a proposed OffsetCommit.
    pub fn proposed(&mut self, group: &Arc<str>, ticket: Ticket) {
        self.in_flight.entry(group.clone()).or_default().insert(ticket);
    }

    /// Returns whether an entry in flight commits offsets of a group.
    pub fn is_in_flight(&self, group: &str) -> bool {
        self.in_flight.contains_key(group)
    }

    /// Records that an OffsetCommit timed out. It may still be applied.
    pub fn timed_out(&mut self, ticket: Ticket) {
        self.unknown.insert(ticket);
    }

    /// Notes that an OffsetCommit was applied or discarded.
    pub fn settled(&mut self, group: &str, ticket: Ticket) {
        self.unknown.remove(&ticket);
        if let Some(tickets) = self.in_flight.get_mut(group) {
            tickets.remove(&ticket);
            if tickets.is_empty() {
                self.in_flight.remove(group);
            }
        }
    }
}

/// What a change means for the OffsetFetches that wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(in crate::leader) enum Fetches {
    Unaffected,
    /// Something that they may wait for has ended or timed out.
    Retry,
}

impl Fetches {
    pub fn retry_if(is_affected: bool) -> Self {
        if is_affected { Self::Retry } else { Self::Unaffected }
    }
}

/// A validated OffsetCommit with at least one offset to propose.
pub(in crate::leader) struct ValidatedOffsets {
    pub group: Arc<str>,
    /// The valid offsets.
    pub offsets: Vec<OffsetWrite>,
    /// The refusal, if any, for each part of the request.
    pub refused: Vec<Option<Refusal>>,
    /// The size of the valid offsets in an entry.
    pub bytes: usize,
}

impl GroupHandler<'_> {
    /// Handles an OffsetCommit that is not fused.
    pub fn offset_commit(&mut self, cx: &mut EventContext<'_>, caller: &Caller, token: Token, request: OffsetCommit) {
        let partitions = request.offsets.iter().map(|write| write.of);
        // No member can read a topic that is being restored, so its offsets are set while the group reads others.
        let is_restore = |request: &OffsetCommit| {
            let mut topics = request.offsets.iter().map(|write| cx.machine.topics().get(write.of.topic));
            request.member.member_id.is_empty()
                && topics.len() > 0
                && topics.all(|it| it.is_some_and(|topic| topic.is_being_restored()))
        };
        if let Err(refusal) = self.groups.check_offset_commit(cx.now, &request.member, partitions)
            && !is_restore(&request)
        {
            return cx.reply(token, Response::Refused(refusal));
        }
        if !self.groups.note_commit_connection(&request.member, caller.connection) {
            return cx.reply(token, Response::Close);
        }
        let Some(ValidatedOffsets { group, offsets, refused, .. }) =
            validate_offsets(cx, self.queues, self.transactions, self.settings, token, request)
        else {
            return;
        };
        let command = Command::OffsetCommit(GroupOffsets { group: group.to_string(), offsets });
        let ticket = self.proposals.propose(cx, command, Purpose::OffsetCommit(token, group.clone(), refused));
        self.commits.proposed(&group, ticket);
    }
}

impl Groups {
    /// Notifies consumer groups that topics were created, grown or deleted, so that they update their assignments.
    pub(in crate::leader) fn follow_topics(&mut self, machine: &Machine, results: &[Result<TopicId, Refusal>]) {
        let changed = results.iter().flatten().filter_map(|id| machine.topics().get(*id));
        self.topics_changed(changed.map(|topic| topic.name.as_str()));
    }
}

/// Validates the offsets of an OffsetCommit. If none can be proposed, replies and returns `None`.
pub(in crate::leader) fn validate_offsets(
    cx: &mut EventContext<'_>,
    queues: &Queues,
    transactions: &Transactions,
    settings: &LeaderSettings,
    token: Token,
    request: OffsetCommit,
) -> Option<ValidatedOffsets> {
    let metadata_max = settings.offset_metadata_max_bytes;
    let group = request.member.group;
    let validate = |write| {
        let checked = check_offset(cx.machine, queues, metadata_max, &group, write);
        checked.and_then(|()| check_plain_write(cx.machine, transactions, &group, write)).err()
    };
    let refused: Vec<Option<Refusal>> = request.offsets.iter().map(validate).collect();
    let writes = request.offsets.into_iter().zip(&refused);
    let offsets: Vec<_> = writes.filter(|(_, refused)| refused.is_none()).map(|(write, _)| write).collect();
    if offsets.is_empty() {
        let parts = refused.into_iter().map(|refused| refused.map_or(Ok(()), Err)).collect();
        cx.reply(token, Response::Parts(parts));
        return None;
    }
    let bytes: usize = offsets.iter().map(|write| write.metadata.len() + limits::STAGED_OVERHEAD_BYTES).sum();
    let bytes = bytes + group.len();
    // An entry this large would be discarded on every retry.
    if bytes > limits::ENTRY_BYTES_MAX {
        cx.reply(token, Response::Refused(Refusal::OffsetMetadataTooLarge));
        return None;
    }
    Some(ValidatedOffsets { group, offsets, refused, bytes })
}

/// Validates one offset of a commit.
pub(in crate::leader) fn check_offset(
    machine: &Machine,
    queues: &Queues,
    metadata_bytes_max: usize,
    group: &str,
    write: &OffsetWrite,
) -> Result<(), Refusal> {
    let committed = machine.group_offsets();
    let is_restore = || machine.topics().get(write.of.topic).is_some_and(|topic| topic.is_being_restored());
    if !machine.topics().is_readable(write.of) {
        Err(Refusal::UnknownTopicOrPartition)
    } else if machine.is_linked_group(group) && !is_restore() {
        Err(Refusal::Loading)
    } else if queues.owns(machine, group) {
        Err(Refusal::GroupIdNotFound)
    } else if write.metadata.len() > metadata_bytes_max {
        Err(Refusal::OffsetMetadataTooLarge)
    } else if committed.bytes() > limits::COMMITTED_OFFSETS_BYTES_MAX && committed.get(group, write.of).is_none() {
        Err(Refusal::Overloaded)
    } else {
        Ok(())
    }
}

/// Replies to an applied OffsetCommit, merging its outcome with the parts that were refused earlier.
pub(in crate::leader) fn offset_commit_applied(
    cx: &mut EventContext<'_>,
    token: Token,
    refused: Vec<Option<Refusal>>,
    outcome: Outcome,
) {
    let applied = match outcome {
        Outcome::Offsets(results) => results,
        Outcome::Done => vec![Ok(()); refused.len()],
        other => unreachable!("an OffsetCommit has no such outcome: {other:?}"),
    };
    let mut applied = applied.into_iter();
    let part = |refused: Option<Refusal>| refused.map_or_else(|| applied.next().unwrap_or(Ok(())), Err);
    cx.reply_applied(token, Response::Parts(refused.into_iter().map(part).collect()));
}
