//! Handles OffsetFetch, including its interaction with transactions (KIP-447).
//!
//! An OffsetFetch of any version waits for earlier EndTxns in flight on its partitions, so that a new owner does not
//! read an offset just before a commit replaces it. It also waits for the group's earlier OffsetCommits, because the
//! previous owner may have given up the partition without waiting for the response. With `require_stable`, an offset
//! that an open transaction has staged returns UNSTABLE_OFFSET_COMMIT.

use std::sync::Arc;

use super::Groups;
use super::offsets::Commits;
use crate::config::limits;
use crate::leader::outbox::Outbox;
use crate::leader::request::{Caller, FetchedOffset, OffsetFetch, Response, Token};
use crate::leader::transactions::Transactions;
use crate::leader::{EventContext, Ticket};
use crate::state::Machine;
use crate::types::{Refusal, TopicPartition};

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
    /// Takes the waiting OffsetFetches, to try them again.
    pub fn take_fetches(&mut self) -> Vec<Fetching> {
        std::mem::take(&mut self.fetches)
    }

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

/// Decides whether an OffsetFetch can be answered, and with what.
pub(in crate::leader) struct OffsetFetchHandler<'a> {
    pub offsets: &'a mut OffsetRequests,
    pub transactions: &'a Transactions,
    pub outbox: &'a Outbox,
    pub groups: &'a Groups,
}

impl OffsetFetchHandler<'_> {
    /// Checks a request that has just arrived.
    pub fn check_fetch(&self, machine: &Machine, request: &OffsetFetch) -> Result<(), Refusal> {
        self.groups.check_offset_fetch(request)?;
        if awaits_restored_offsets(machine, request) { Err(Refusal::Loading) } else { Ok(()) }
    }

    /// Returns the request if it can be answered now. Otherwise refuses it or makes it wait. `pending` has the
    /// transactional ids of former owners that could not be aborted.
    pub fn ready(&mut self, cx: &mut EventContext<'_>, fetching: Fetching, pending: &[Arc<str>]) -> Option<Fetching> {
        let blocked = |id: &Arc<str>| self.transactions.is_blocked(id);
        let former = pending.iter().map(|id| if blocked(id) { Obstacle::Unknown } else { Obstacle::Waits }).max();
        match self.obstacle(&fetching).max(self.commit_before(&fetching)).max(former.unwrap_or(Obstacle::None)) {
            Obstacle::None => return Some(fetching),
            Obstacle::Unknown => cx.reply(fetching.token, Response::Refused(Refusal::FateUnknown)),
            Obstacle::Waits if self.offsets.fetches.len() >= limits::WAITING_OFFSET_FETCHES_MAX => {
                cx.reply(fetching.token, Response::Refused(Refusal::Overloaded));
            }
            Obstacle::Waits => self.offsets.fetches.push(fetching),
        }
        None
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
        let others =
            of(self.outbox.fused_in_flight(request, *after)).max(of(self.transactions.abort_in_flight(&request.group)));
        of(self.transactions.commit_in_flight(request, *after)).max(others)
    }

    /// Returns the response as of now.
    pub fn fetched(&self, cx: &EventContext<'_>, request: &OffsetFetch) -> Response {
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
}
