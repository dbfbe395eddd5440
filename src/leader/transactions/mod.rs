//! The leader's state for each transactional id in this term: its open stage, the EndTxn or InitProducerId in flight,
//! and the queued requests.
//!
//! While an EndTxn or InitProducerId is in flight, every other request of that id is queued and later validated against
//! the applied state. An EndTxn or InitProducerId also waits for a begin marker or steps in flight, so that its entry
//! can refer to them. A proposal that timed out blocks the id until its result is known or the term ends.

pub(super) mod aborts;
mod adds;
mod begin;
mod by_id;
pub(super) mod connections;
pub mod describe;
mod drain;
mod end_txn;
mod handover;
pub(super) mod init_producer_id;
pub(super) mod logged;
mod moves;
pub(super) mod placement;
mod principals;
mod queries;
pub(super) mod queue;
mod rehearsal;
pub(super) mod replicated;
mod restartable;
mod send_order;
pub(super) mod stage;
mod staged_offsets;
pub(super) mod stages;
pub(super) mod standby;
mod writes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::request::{Caller, Request, Response, Token};
use super::{EventContext, StagingSettings, Ticket};
use crate::state::transactions::TransactionalId;
use crate::types::{ConnectionId, ProducerIdAndEpoch, Refusal, TopicPartition};
use aborts::Aborts;
use by_id::ById;
use connections::{Class, Newest};
use drain::Drain;
use handover::HandoverState;
use placement::{Activity, Placement, StagingStats};
use principals::PrincipalBytes;
use stage::steps::Steps;
use stage::{Begin, Stage, Usage};
use standby::Stream;
use standby::protection::Cover;

/// An EndTxn or InitProducerId in flight.
#[derive(Debug)]
pub(super) struct PendingEndTxn {
    /// The proposal's ticket.
    ticket: Ticket,
    /// The request that was proposed.
    kind: PendingEndKind,
    /// The requests that wait for the outcome.
    waiters: Vec<Token>,
    /// Groups whose rebalances wait for the result.
    pub held: Vec<Arc<str>>,
    /// When it was proposed (monotonic).
    proposed_ms: u64,
    /// The proposal timed out, so the id is blocked.
    unknown: bool,
}

/// The request behind a [`PendingEndTxn`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PendingEndKind {
    /// EndTxn.
    End {
        /// The producer id and epoch in the request.
        producer: ProducerIdAndEpoch,
        /// True to commit, false to abort.
        commit: bool,
        /// Whether it bumps the epoch (TV2).
        bump: bool,
    },
    /// InitProducerId.
    Init,
}

/// A queued request.
#[derive(Debug)]
struct Queued {
    pub caller: Caller,
    pub token: Token,
    pub request: Request,
}

/// One transactional id in this term.
#[derive(Debug, Default)]
struct Transaction {
    /// The open transaction, live or aborted. It is boxed, because most ids of a long term are idle.
    pub stage: Option<Box<Stage>>,
    /// The EndTxn or InitProducerId in flight.
    pub pending_end: Option<Box<PendingEndTxn>>,
    /// Requests that wait for a proposal, in arrival order.
    pub queue: VecDeque<Queued>,
    /// The producer id and epoch after the last EndTxn or InitProducerId of this term. Used to detect late TV1
    /// requests.
    pub handled: Option<ProducerIdAndEpoch>,
    /// Its recent transactions.
    pub activity: Activity,
    /// Its producer's connections.
    pub connections: Newest,
    /// The server log has said that an inherited TV1 grant fences its producer.
    pub is_fence_reported: bool,
}

impl Transaction {
    /// Returns whether a proposal of this id timed out and its result is still unknown.
    pub fn is_blocked(&self) -> bool {
        let is_unknown = |stage: &Stage| {
            matches!(stage.begin, Begin::Unknown(_)) || stage.place.steps().is_some_and(Steps::is_in_doubt)
        };
        self.pending_end.as_ref().is_some_and(|pending_end| pending_end.unknown)
            || self.stage.as_deref().is_some_and(is_unknown)
    }

    /// Counts the requests that wait in the queue, for the EndTxn in flight, or for a step.
    fn waiting(&self) -> usize {
        let end = self.pending_end.as_ref().map_or(0, |end| end.waiters.len());
        self.queue.len() + end + self.stage.as_deref().map_or(0, Stage::awaits_steps)
    }

    /// Returns the stage, if it may still commit.
    pub fn live(&self) -> Option<&Stage> {
        self.stage.as_deref().filter(|stage| stage.is_live())
    }
}

/// The transactional ids used in this term. Bounded by the ids in the replicated state.
///
/// The fields from `staging` on outlast the term.
#[derive(Debug, Default)]
pub(super) struct Transactions {
    by_id: ById<Transaction>,
    /// The ids that have a stage, live or aborted.
    staged: BTreeSet<Arc<str>>,
    /// Live stages by order of opening.
    by_number: BTreeMap<u64, Arc<str>>,
    /// (deadline, number) of the live stages, except those whose EndTxn is in flight.
    deadlines: BTreeSet<(u64, u64)>,
    /// By group, the ids that have staged its offsets, in a live stage or in one whose abort is not logged yet.
    by_group: BTreeMap<Arc<str>, BTreeSet<Arc<str>>>,
    /// In-memory stages by the time at which they are checked for a move.
    move_checks: BTreeSet<(u64, u64)>,
    /// The sum over all stages.
    usage: Usage,
    /// The bytes of the live stages, by the principal that first produced to each.
    by_principal: PrincipalBytes,
    last_number: u64,
    placement: Placement,
    handover: HandoverState,
    drain: Drain,
    /// Present once this term has a standby.
    stream: Option<Stream>,
    /// Which voters hold it.
    cover: Cover,
    /// Present if this term has collected an earlier standby: the ids whose stages the log does not have yet.
    recovering: Option<BTreeSet<Arc<str>>>,
    /// The ids whose next commit gets the abortable error.
    rehearsals: BTreeSet<Arc<str>>,
    pub staging: StagingSettings,
    /// The cluster's `katomic.txn.logged.id.prefixes`, which replaces this node's.
    cluster_prefixes: Option<Vec<String>>,
    /// The partitions that have too many aborted transactions, and so take new ones in commit order.
    pub crowded: BTreeSet<TopicPartition>,
    aborts: Aborts,
    staging_stats: StagingStats,
}

impl Transactions {
    /// Refuses the waiting requests, and drops all stages.
    pub fn end_term(&mut self, refuse: &mut impl FnMut(Token, Refusal)) {
        let Self { by_id, staging, cluster_prefixes, crowded, aborts, staging_stats, .. } = std::mem::take(self);
        *self = Self { staging, cluster_prefixes, crowded, aborts, staging_stats, ..Self::default() };
        for transaction in by_id.into_values() {
            let acks = transaction.stage.into_iter().flat_map(|mut stage| stage.take_acks());
            acks.for_each(|(token, _)| refuse(token, Refusal::FateUnknown));
            let waiters = transaction.pending_end.into_iter().flat_map(|pending_end| pending_end.waiters);
            waiters.for_each(|token| refuse(token, Refusal::FateUnknown));
            transaction.queue.into_iter().for_each(|queued| refuse(queued.token, Refusal::NotLeader));
        }
    }

    /// Drops an id's state, unless it is in use or has queued requests.
    pub fn forget_if_idle(&mut self, id: &str) {
        self.rehearsals.remove(id);
        if !self.is_in_use(id) && self.by_id.get(id).is_some_and(|transaction| transaction.queue.is_empty()) {
            self.drop_from_standby(id);
            self.by_id.remove(id);
            self.staged.remove(id);
        }
    }

    /// Returns the ids that have a stage.
    fn staged(&self) -> impl Iterator<Item = (&Arc<str>, &Transaction)> {
        self.staged.iter().filter_map(|id| Some((id, self.by_id.get(id)?)))
    }

    /// Returns the number for a new stage.
    pub fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Returns the id's state, creating it if necessary.
    fn entry(&mut self, id: &Arc<str>) -> &mut Transaction {
        self.by_id.or_default(id)
    }

    /// Returns the id's stage, if it may still commit.
    pub fn live(&self, id: &str) -> Option<&Stage> {
        self.by_id.get(id)?.live()
    }

    /// Returns the id's stage, for changes that leave its usage as it is.
    pub fn stage_mut(&mut self, id: &str) -> Option<&mut Stage> {
        self.by_id.get_mut(id)?.stage.as_deref_mut()
    }

    /// Changes the id's stage and updates the total usage.
    pub fn update<T>(&mut self, id: &str, change: impl FnOnce(&mut Stage) -> T) -> Option<T> {
        let stage = self.by_id.get_mut(id)?.stage.as_deref_mut()?;
        let before = stage.usage();
        self.by_principal.remove(stage);
        let result = change(stage);
        self.by_principal.add(stage);
        self.usage.replace(before, stage.usage());
        Some(result)
    }

    /// Returns when the next stage is checked for a move.
    pub fn next_move_ms(&self) -> Option<u64> {
        self.move_checks.first().map(|(check_ms, _)| *check_ms)
    }

    /// Notes that the id's client is not silent.
    pub fn note_active(&mut self, id: &str, now_ms: u64) {
        if let Some(stage) = self.stage_mut(id) {
            stage.active_ms = now_ms;
        }
    }

    /// Sets the timer for the move of a stage that has none.
    pub fn check_move_at(&mut self, id: &str, check_ms: u64) {
        let Some(stage) = self.by_id.get_mut(id).and_then(|transaction| transaction.stage.as_deref_mut()) else {
            return;
        };
        stage.move_check_ms = Some(check_ms);
        self.move_checks.insert((check_ms, stage.number));
    }

    /// Takes the next timer for a move that is due, and returns its id.
    pub fn take_due_move(&mut self, now_ms: u64) -> Option<Arc<str>> {
        self.next_move_ms().filter(|check_ms| *check_ms <= now_ms)?;
        let (_, number) = self.move_checks.pop_first()?;
        self.by_number.get(&number).cloned()
    }

    /// Suspends the timeout while an EndTxn or InitProducerId is in flight, so that it cannot race with a commit.
    pub fn stop_clock(&mut self, id: &str) {
        let stage = self.by_id.get(id).and_then(Transaction::live);
        if let Some(deadline) = stage.map(|stage| (stage.deadline_ms, stage.number)) {
            self.deadlines.remove(&deadline);
        }
    }

    /// Resumes the timeout after such a proposal left the stage unchanged.
    pub fn start_clock(&mut self, id: &str) {
        let stage = self.by_id.get(id).and_then(Transaction::live);
        self.deadlines.extend(stage.map(|stage| (stage.deadline_ms, stage.number)));
    }

    /// Puts a new stage into the indexes.
    pub fn list(&mut self, id: &Arc<str>) {
        self.staged.insert(id.clone());
        let Some(stage) = self.by_id.get(id).and_then(Transaction::live) else { return };
        self.by_number.insert(stage.number, id.clone());
        self.deadlines.insert((stage.deadline_ms, stage.number));
        self.usage.replace(Usage::default(), stage.usage());
        self.by_principal.add(stage);
        for group in stage.offsets.keys() {
            self.by_group.entry(group.clone()).or_default().insert(id.clone());
        }
    }

    /// Removes a stage from every index. Call this before its data is dropped.
    pub fn unlist(&mut self, id: &str) {
        let Some(stage) = self.by_id.get(id).and_then(|transaction| transaction.stage.as_deref()) else { return };
        self.by_number.remove(&stage.number);
        self.deadlines.remove(&(stage.deadline_ms, stage.number));
        if let Some(check_ms) = stage.move_check_ms {
            self.move_checks.remove(&(check_ms, stage.number));
        }
        self.usage.replace(stage.usage(), Usage::default());
        self.by_principal.remove(stage);
        let groups: Vec<Arc<str>> = stage.offsets.keys().cloned().collect();
        self.leave_groups(id, &groups);
    }

    /// Removes the id from the index of these groups.
    pub fn leave_groups(&mut self, id: &str, groups: &[Arc<str>]) {
        for group in groups {
            if let Some(ids) = self.by_group.get_mut(group) {
                ids.remove(id);
                if ids.is_empty() {
                    self.by_group.remove(group);
                }
            }
        }
    }

    /// Records the connection of a validated request. Returns false for a stale TV1 request, which must not be
    /// executed.
    fn is_in_time(&mut self, id: &Arc<str>, txn_caller: TxnCaller) -> bool {
        let newest = self.entry(id).connections.note(txn_caller.producer, txn_caller.class, txn_caller.connection);
        newest || !txn_caller.tv1
    }
}

/// The producer and connection of a transactional request.
#[derive(Clone, Copy, Debug)]
pub(super) struct TxnCaller {
    /// The producer id and epoch in the request.
    pub producer: ProducerIdAndEpoch,
    /// Whether the request's version is TV1.
    pub tv1: bool,
    /// The request's connection class.
    pub class: Class,
    /// The connection on which it arrived.
    pub connection: ConnectionId,
    /// Whether it is a Produce with a batch in send order.
    pub appends: bool,
}

impl TxnCaller {
    /// Describes a request that appends nothing.
    pub fn new(caller: &Caller, class: Class, producer: ProducerIdAndEpoch, tv1: bool) -> Self {
        Self { producer, tv1, class, connection: caller.connection, appends: false }
    }
}

/// Returns the id's replicated state if `producer` is its current producer id and epoch.
pub(super) fn validate_producer(
    state: Option<&TransactionalId>,
    producer: ProducerIdAndEpoch,
) -> Result<&TransactionalId, Refusal> {
    match state {
        Some(state) if state.producer == producer => Ok(state),
        Some(state) if state.producer.producer_id == producer.producer_id => Err(Refusal::ProducerFenced),
        Some(_) | None => Err(Refusal::InvalidProducerIdMapping),
    }
}

/// For an id without a stage, returns whether an earlier leader may have acknowledged part of its transaction from
/// memory.
pub(super) fn is_lost(cx: &EventContext<'_>, id: &str, state: &TransactionalId, tv1: bool) -> bool {
    let transactions = cx.machine.transactions();
    state.open_begin.is_some()
        || transactions.has_inherited_grant(id, cx.term)
        || !tv1 && !transactions.is_clean(id, state, cx.term)
}

impl PendingEndTxn {
    /// Answers the waiting requests with the outcome of the applied entry.
    pub fn reply_applied(&self, cx: &mut EventContext<'_>, response: &Response) {
        for token in &self.waiters {
            cx.reply_applied(*token, response.clone());
        }
    }

    /// Returns whether `request` is a retry of the EndTxn in flight.
    fn is_same(&self, request: &Request) -> bool {
        let Request::EndTxn(end) = request else { return false };
        let same = PendingEndKind::End { producer: end.producer, commit: end.commit, bump: end.version >= 5 };
        self.kind == same && !self.unknown
    }
}
