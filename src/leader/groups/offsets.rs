//! Handles OffsetCommit and OffsetFetch, including their interaction with transactions (KIP-447).
//!
//! An OffsetFetch of any version waits for earlier EndTxns in flight on its partitions, so that a new owner does not
//! read an offset just before a commit replaces it. It also waits for the group's earlier OffsetCommits, because the
//! previous owner may have given up the partition without waiting for the response. With `require_stable`, an offset
//! that an open transaction has staged returns UNSTABLE_OFFSET_COMMIT.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::config::limits;
use crate::leader::proposals::Purpose;
use crate::leader::request::{Caller, FetchedOffset, OffsetCommit, OffsetFetch, Response, Token};
use crate::leader::transactions::writes::check_offset;
use crate::leader::{EventContext, Leader, Ticket};
use crate::state::Machine;
use crate::state::command::{Command, GroupOffsets, OffsetWrite, Outcome};
use crate::types::{Refusal, TopicId, TopicPartition};

/// Plain OffsetCommits in flight, by group. Bounded by the proposals in flight.
#[derive(Debug, Default)]
pub(in crate::leader) struct Commits {
    in_flight: BTreeMap<Arc<str>, BTreeSet<Ticket>>,
    /// The commits that timed out. An OffsetFetch that would have to wait for one is refused instead.
    unknown: BTreeSet<Ticket>,
}

impl Commits {
    /// Records a proposed OffsetCommit.
    pub fn proposed(&mut self, group: &Arc<str>, ticket: Ticket) {
        self.in_flight.entry(group.clone()).or_default().insert(ticket);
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

/// What keeps an OffsetFetch from being answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Obstacle {
    /// Nothing.
    None,
    /// A commit in flight, or an abort that must be logged first.
    Waits,
    /// A proposal that timed out.
    Unknown,
}

/// An OffsetFetch that may have to wait.
#[derive(Debug)]
pub(in crate::leader) struct Fetching {
    pub caller: Caller,
    pub token: Token,
    pub request: OffsetFetch,
    /// The last ticket issued before it arrived.
    pub after: Ticket,
}

/// The OffsetCommit and OffsetFetch requests in progress.
#[derive(Debug, Default)]
pub(in crate::leader) struct OffsetRequests {
    /// OffsetFetches that wait for an EndTxn or an OffsetCommit.
    fetches: Vec<Fetching>,
    /// OffsetCommits in flight.
    pub commits: Commits,
}

impl OffsetRequests {
    /// Refuses the waiting OffsetFetches, and forgets the commits in flight.
    pub fn end_term(&mut self, refuse: &mut impl FnMut(Token, Refusal)) {
        std::mem::take(self).fetches.into_iter().for_each(|fetching| refuse(fetching.token, Refusal::NotLeader));
    }
}

/// Returns whether a restore may still bring a requested offset. It commits all offsets before it copies a record. A
/// member that found none would begin at the topic's end.
fn awaits_restored_offsets(machine: &Machine, request: &OffsetFetch) -> bool {
    let by_topic = request.partitions.as_deref().unwrap_or_default().chunk_by(|one, next| one.topic == next.topic);
    let mut topics = by_topic.filter_map(|partitions| machine.topics().get(partitions[0].topic));
    topics.any(|topic| topic.is_being_restored() && topic.partitions.iter().all(|it| it.next_offset.0 == 0))
}

impl Leader {
    /// Handles OffsetCommit.
    pub(in crate::leader) fn offset_commit(
        &mut self,
        cx: &mut EventContext<'_>,
        caller: &Caller,
        token: Token,
        request: OffsetCommit,
    ) {
        let Some(request) = self.outbox_commit(cx, caller, token, request) else { return };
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
        let Some(ValidatedOffsets { group, offsets, refused, .. }) = self.validate_offsets(cx, token, request) else {
            return;
        };
        let command = Command::OffsetCommit(GroupOffsets { group: group.to_string(), offsets });
        let ticket = self.proposals.propose(cx, command, Purpose::OffsetCommit(token, group.clone(), refused));
        self.offsets.commits.proposed(&group, ticket);
    }

    /// Validates the offsets of an OffsetCommit. If none can be proposed, replies and returns `None`.
    pub(in crate::leader) fn validate_offsets(
        &self,
        cx: &mut EventContext<'_>,
        token: Token,
        request: OffsetCommit,
    ) -> Option<ValidatedOffsets> {
        let metadata_max = self.settings.offset_metadata_max_bytes;
        let group = request.member.group;
        let validate = |write| check_offset(cx.machine, metadata_max, &group, write).err();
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

    /// Handles OffsetFetch.
    pub(in crate::leader) fn offset_fetch(
        &mut self,
        cx: &mut EventContext<'_>,
        caller: Caller,
        token: Token,
        request: OffsetFetch,
    ) {
        if let Err(refusal) = self.groups.check_offset_fetch(&request) {
            return cx.reply(token, Response::Refused(refusal));
        }
        if awaits_restored_offsets(cx.machine, &request) {
            return cx.reply(token, Response::Refused(Refusal::Loading));
        }
        self.write_lost_aborts(cx, &request.group);
        let after = self.proposals.last_ticket();
        self.answer_fetch(cx, Fetching { caller, token, request, after });
    }

    fn answer_fetch(&mut self, cx: &mut EventContext<'_>, fetching: Fetching) {
        let Fetching { caller, token, request, .. } = &fetching;
        let pending = self.abort_former_owners(cx, caller, request);
        let blocked = |id: &Arc<str>| self.transactions.is_blocked(id);
        let former = pending.iter().map(|id| if blocked(id) { Obstacle::Unknown } else { Obstacle::Waits }).max();
        match self.obstacle(&fetching).max(self.commit_before(&fetching)).max(former.unwrap_or(Obstacle::None)) {
            Obstacle::Unknown => cx.reply(*token, Response::Refused(Refusal::FateUnknown)),
            Obstacle::None => {
                let response = self.fetched(cx, request);
                if !self.outbox_fetch(cx, caller, *token, request, &response) {
                    cx.reply(*token, response);
                }
            }
            Obstacle::Waits if self.offsets.fetches.len() >= limits::WAITING_OFFSET_FETCHES_MAX => {
                cx.reply(*token, Response::Refused(Refusal::Overloaded));
            }
            Obstacle::Waits => self.offsets.fetches.push(fetching),
        }
    }

    /// Retries the waiting OffsetFetches after a proposal was applied, was discarded or timed out.
    pub(in crate::leader) fn answer_fetches(&mut self, cx: &mut EventContext<'_>) {
        for fetching in std::mem::take(&mut self.offsets.fetches) {
            self.answer_fetch(cx, fetching);
        }
    }

    /// Checks for an earlier OffsetCommit of the group that is still in flight. Its member may have given up the
    /// partition since (Java's `commitAsync`, then a rebalance), and the new owner must not start before that commit.
    fn commit_before(&self, fetching: &Fetching) -> Obstacle {
        let group = &fetching.request.group;
        let Some(in_flight) = self.offsets.commits.in_flight.get(group) else { return Obstacle::None };
        let before = in_flight.range(..=fetching.after);
        let how =
            |ticket| if self.offsets.commits.unknown.contains(ticket) { Obstacle::Unknown } else { Obstacle::Waits };
        before.map(how).max().unwrap_or(Obstacle::None)
    }

    /// Checks for earlier proposals that may still change these offsets. Later commits are ignored, or the OffsetFetch
    /// could wait forever in a busy group.
    fn obstacle(&self, fetching: &Fetching) -> Obstacle {
        let Fetching { request, after, .. } = fetching;
        let of = |in_flight| match in_flight {
            (_, true) => Obstacle::Unknown,
            (true, false) => Obstacle::Waits,
            (false, false) => Obstacle::None,
        };
        let others = of(self.fused_in_flight(request, *after)).max(of(self.abort_in_flight(&request.group)));
        of(self.transactions.commit_in_flight(request, *after)).max(others)
    }

    pub(in crate::leader) fn fetched(&self, cx: &EventContext<'_>, request: &OffsetFetch) -> Response {
        let table = cx.machine.group_offsets();
        let all = || table.group(&request.group).map(|group| group.offsets.keys().copied().collect());
        let partitions: Vec<TopicPartition> = request.partitions.clone().or_else(all).unwrap_or_default();
        let answer = |partition: TopicPartition| {
            if request.require_stable && self.transactions.stages_offset(&request.group, partition) {
                return (partition, Err(Refusal::UnstableOffsetCommit));
            }
            let committed = table.get(&request.group, partition).map(|committed| FetchedOffset {
                offset: committed.offset,
                leader_epoch: committed.leader_epoch,
                metadata: committed.metadata.clone(),
            });
            (partition, Ok(committed))
        };
        Response::Offsets(partitions.into_iter().map(answer).collect())
    }

    /// Aborts the transactions of expelled members, updates outbox workers and logs group changes. Must follow every
    /// call that may change a group.
    pub(in crate::leader) fn follow_groups(&mut self, cx: &mut EventContext<'_>) {
        for (group, member_id) in self.groups.drain_expelled() {
            self.abort_stages_of_member(cx, &group, &member_id);
        }
        for group in self.groups.drain_changed() {
            // Its last member may have joined and left between two expiry checks.
            self.expiry.saw_members(&group, cx.now.wall_ms);
            self.update_workers(cx, &group);
        }
        self.log_groups(cx);
    }

    /// Notifies consumer groups that topics were created, grown or deleted, so that they update their assignments.
    pub(in crate::leader) fn follow_topics(&mut self, machine: &Machine, results: &[Result<TopicId, Refusal>]) {
        let changed = results.iter().flatten().filter_map(|id| machine.topics().get(*id));
        self.groups.topics_changed(changed.map(|topic| topic.name.as_str()));
    }
}
