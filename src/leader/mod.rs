//! Decides every request that needs the leader: transactions, produce, groups, offsets and cleanup.
//!
//! The module is pure: it reads no clock, never blocks and does no I/O. It reads the replicated state ([`Machine`]) and
//! changes it only by proposing entries. What the leader holds in memory ends with its term. The next leader loads
//! logged transactions and group members from the replicated state.
//!
//! The sequencer (in `log`) passes in one event at a time: a request ([`Leader::handle`]), the result of a proposal
//! ([`Leader::applied`], [`Leader::discarded`], [`Leader::fate_unknown`]) or a timer ([`Leader::handle_timeout`]). It
//! carries out the returned [`Action`]s in order before the next event, so decision order is log order. This module
//! cannot know whether the node still leads, so each kind of [`Action`] says what must hold before its reply is sent.
//!
//! `dispatch` routes each request:
//!
//! - Produce outside transactions: `produce`, with `admission` for sequences and `dedupe` for duplicate records.
//! - Transactions: `transactions` queues the requests of each transactional id for `staging`, `end_txn` and
//!   `init_producer_id`. A `stage` holds the data of one open transaction. `placement` decides whether it stays in
//!   memory (`begin`) or is logged (`steps`). `promotion` moves it to the log, `aborts` aborts it, and `inspect`
//!   describes it. `handover` prepares a planned stop.
//! - Groups: `groups`, `rebalance`, `offsets`, `staged_offsets` and `group_admin`.
//! - Fused outbox, which commits a worker's records together with its offsets: `outbox`.
//! - Cleanup: `expiry` for unused ids, `retention` and `compaction` for old records, and `deletion_time` to guard them
//!   against clock jumps. `windows` reports how long retention still keeps a group's uncommitted records.
//!
//! `docs/architecture.md` has the glossary.

pub mod cleanup;
mod dispatch;
pub mod groups;
pub mod outbox;
mod produce;
mod proposals;
pub mod request;
pub mod transactions;

// The paths of earlier releases.
#[doc(hidden)]
pub use self::{cleanup::retention_window as windows, transactions::describe as inspect};

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::state::Machine;
use crate::state::command::{Command, Entry, FeatureLevel, Outcome};
use crate::types::{ConnectionId, LogIndex, Now, Refusal, Term};
pub use cleanup::retention::RetentionLimits;
use groups::Groups;
pub use outbox::{OutboxNote, OutboxSettings, OutboxStats};
use proposals::Purpose;
use request::{Caller, Client, MemberRef, Request, Response, Token};
pub(crate) use transactions::aborts::AbortCause;
pub use transactions::placement::StagingSettings;
pub(crate) use transactions::placement::StagingStats;

// The names of earlier releases.
#[doc(hidden)]
pub use self::RetentionLimits as Kept;

/// Identifies a proposal until its result is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// An instruction to the sequencer. Actions are carried out in order.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Replies from this node's own knowledge. The reply waits for the leader lease, which proves that no other leader
    /// has been elected since the decision. A response that [claims nothing](Response::claims_nothing) does not wait.
    Reply(Token, Response),
    /// Replies with the outcome of an applied entry. This needs no lease, because the outcome holds under any leader.
    ReplyApplied(Token, Response),
    /// Proposes an entry in the current term.
    Propose(Ticket, Entry),
    /// Replies once a quorum has confirmed leadership after this point (a Raft read index). If leadership is lost,
    /// replies with the refusal instead. Used for an EndTxn that is answered without an entry.
    ReplyConfirmed(Token, Response, Refusal),
    /// Writes an outbox event to the server log.
    Note(OutboxNote),
}

/// The broker settings that the leader uses.
#[derive(Clone, Debug, PartialEq)]
pub struct LeaderSettings {
    /// `transaction.max.timeout.ms`.
    pub transaction_max_timeout_ms: i32,
    /// The entry size limit. A transaction that stages more bytes than this is logged.
    pub entry_bytes_max: usize,
    /// The memory budget of all in-memory transactions. A transaction that grows beyond it is logged.
    pub staged_bytes_max: usize,
    /// Every open transaction is logged: `katomic.txn.staging=replicated`.
    pub replicated_staging: bool,
    /// `group.min.session.timeout.ms`.
    pub group_min_session_timeout_ms: i32,
    /// `group.max.session.timeout.ms`.
    pub group_max_session_timeout_ms: i32,
    /// `group.initial.rebalance.delay.ms`.
    pub group_initial_rebalance_delay_ms: i32,
    /// `group.max.size`.
    pub group_max_size: usize,
    /// `group.consumer.session.timeout.ms`.
    pub group_consumer_session_timeout_ms: i32,
    /// `group.consumer.heartbeat.interval.ms`.
    pub group_consumer_heartbeat_interval_ms: i32,
    /// `group.consumer.max.size`.
    pub group_consumer_max_size: usize,
    /// `offset.metadata.max.bytes`.
    pub offset_metadata_max_bytes: usize,
    /// `producer.id.expiration.ms`.
    pub producer_id_expiration_ms: i64,
    /// `transactional.id.expiration.ms`.
    pub transactional_id_expiration_ms: i64,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// `log.retention.ms` (or `.minutes`, or `.hours`) for topics that set none; −1 means unlimited.
    pub log_retention_ms: i64,
    /// `log.retention.bytes` for topics that set none; −1 means unlimited.
    pub log_retention_bytes: i64,
    /// `message.max.bytes` for topics that set no limit of their own.
    pub message_max_bytes: u32,
    /// Settings of the fused outbox.
    pub outbox: OutboxSettings,
}

/// The values that metrics report for one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupCounts {
    /// The group id.
    pub id: Arc<str>,
    /// The number of members.
    pub members: usize,
    /// The generation of a classic group, or the assignment epoch of a consumer group.
    pub generation: i32,
}

/// Counters and gauges for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaderStats {
    /// Transactions whose commit was applied.
    pub committed: u64,
    /// Transactions that the client aborted.
    pub aborted: u64,
    /// Transactions that timed out.
    pub timed_out: u64,
    /// Requests refused because the producer was fenced.
    pub fenced: u64,
    /// Begin, step and commit entries applied.
    pub raft_entries: u64,
    /// Gauge: open stages.
    pub open: u64,
    /// Gauge: bytes of all open stages.
    pub staged_bytes: u64,
    /// Gauge: when the oldest open stage was opened (monotonic ms), if there is one.
    pub oldest_open_mono_ms: Option<u64>,
    /// Records of deduplicated topics that were dropped as duplicates.
    pub duplicates: u64,
}

/// Whether this node serves requests as the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// No term has started on this node yet.
    Loading,
    /// The term's first entry is applied.
    Leading(Term),
    /// Leadership is lost.
    Following,
}

/// The inputs of the event being handled, and the actions collected for it.
#[derive(Debug)]
struct EventContext<'a> {
    machine: &'a Machine,
    now: Now,
    term: Term,
    out: Vec<Action>,
}

impl EventContext<'_> {
    fn reply(&mut self, token: Token, response: Response) {
        self.out.push(Action::Reply(token, response));
    }

    /// Replies with the outcome of an applied entry.
    fn reply_applied(&mut self, token: Token, response: Response) {
        self.out.push(Action::ReplyApplied(token, response));
    }

    /// Replies without an entry, after a quorum has confirmed leadership.
    fn reply_confirmed(&mut self, token: Token, response: Response) {
        self.out.push(Action::ReplyConfirmed(token, response, Refusal::NotLeader));
    }
}

/// The leader's in-memory state. None of it is replicated.
#[derive(Debug)]
pub struct Leader {
    settings: LeaderSettings,
    staging: StagingSettings,
    role: Role,
    proposals: proposals::Proposals,
    transactions: transactions::Transactions,
    placement: transactions::placement::Placement,
    aborts: transactions::aborts::Aborts,
    admission: produce::sequences::Admission,
    dedupe: produce::dedupe::Dedupe,
    /// Plain Produce requests that wait for entries.
    calls: BTreeMap<Token, produce::ProduceCall>,
    /// Produce proposals that timed out. A retry of their batches gets `FateUnknown` at once.
    unknown_produces: BTreeSet<Ticket>,
    /// OffsetFetches that wait for an EndTxn or an OffsetCommit.
    fetches: Vec<groups::offsets::Fetching>,
    /// OffsetCommits in flight.
    commits: groups::offsets::Commits,
    earlier_terms: transactions::connections::EarlierTerms,
    groups: Groups,
    expiry: cleanup::expiry::Expiry,
    deletion_time: cleanup::clock_guard::DeletionTime,
    handover: transactions::handover::HandoverState,
    outbox: outbox::Outbox,
    stats: LeaderStats,
    staging_stats: StagingStats,
}

impl Leader {
    /// Creates a leader that refuses every request until [`Leader::start_term`] is called.
    pub fn new(settings: LeaderSettings) -> Self {
        Self {
            groups: Groups::new(settings.clone()),
            settings,
            staging: StagingSettings::default(),
            role: Role::Loading,
            proposals: proposals::Proposals::default(),
            transactions: transactions::Transactions::default(),
            placement: transactions::placement::Placement::default(),
            aborts: transactions::aborts::Aborts::default(),
            admission: produce::sequences::Admission::default(),
            dedupe: produce::dedupe::Dedupe::default(),
            calls: BTreeMap::new(),
            unknown_produces: BTreeSet::new(),
            fetches: Vec::new(),
            commits: groups::offsets::Commits::default(),
            earlier_terms: transactions::connections::EarlierTerms::default(),
            expiry: cleanup::expiry::Expiry::default(),
            deletion_time: cleanup::clock_guard::DeletionTime::default(),
            handover: transactions::handover::HandoverState::default(),
            outbox: outbox::Outbox::default(),
            stats: LeaderStats::default(),
            staging_stats: StagingStats::default(),
        }
    }

    /// Replaces the settings.
    pub fn change_settings(&mut self, settings: LeaderSettings) {
        self.groups.change_settings(settings.clone());
        self.settings = settings;
    }

    /// Returns this node's default retention limits for topics that set none.
    pub fn kept(&self) -> RetentionLimits {
        self.settings.kept()
    }

    /// Starts leading `term`. The term's first entry must be applied, so that `machine` holds everything that earlier
    /// terms committed.
    ///
    /// `newest` is the last connection that this node has accepted. Requests on connections up to that one may have
    /// been sent in an earlier term.
    pub fn start_term(&mut self, machine: &Machine, term: Term, now: Now, newest: ConnectionId) -> Vec<Action> {
        let out = self.end_term();
        self.earlier_terms.term_started(newest);
        self.groups.begin(machine, now);
        self.role = Role::Leading(term);
        self.expiry = cleanup::expiry::Expiry::start(now.mono_ms, self.settings.offsets_retention_ms);
        self.taint_all(machine, now.mono_ms);
        let mut cx = EventContext { machine, now, term, out };
        self.proposals.start_term(machine);
        self.start_placement(&mut cx);
        self.recover_stages(&mut cx);
        self.expel_tainted(&mut cx);
        cx.out
    }

    /// Ends the term and drops its in-memory state. Every waiting request gets a retriable refusal, never a definitive
    /// one.
    pub fn end_term(&mut self) -> Vec<Action> {
        let mut out = Vec::new();
        let mut refuse = |token, refusal| out.push(Action::Reply(token, Response::Refused(refusal)));
        for purpose in self.proposals.drain() {
            if let Some(token) = purpose.waits() {
                refuse(token, Refusal::FateUnknown);
            }
        }
        for token in std::mem::take(&mut self.calls).into_keys() {
            refuse(token, Refusal::FateUnknown);
        }
        for transaction in std::mem::take(&mut self.transactions).by_id.into_values() {
            let acks = transaction.stage.into_iter().flat_map(|mut stage| stage.take_acks());
            acks.for_each(|(token, _)| refuse(token, Refusal::FateUnknown));
            let waiters = transaction.pending_end.into_iter().flat_map(|pending_end| pending_end.waiters);
            waiters.for_each(|token| refuse(token, Refusal::FateUnknown));
            transaction.queue.into_iter().for_each(|queued| refuse(queued.token, Refusal::NotLeader));
        }
        self.end_outbox().into_iter().for_each(|(token, refusal)| refuse(token, refusal));
        std::mem::take(&mut self.fetches).into_iter().for_each(|fetching| refuse(fetching.token, Refusal::NotLeader));
        self.groups.clear().into_iter().for_each(|token| refuse(token, Refusal::NotLeader));
        self.handover = transactions::handover::HandoverState::NotStarted;
        self.placement = transactions::placement::Placement::default();
        self.admission.clear();
        self.dedupe.clear();
        self.commits = groups::offsets::Commits::default();
        self.unknown_produces.clear();
        self.expiry = cleanup::expiry::Expiry::default();
        self.earlier_terms.term_ended();
        if matches!(self.role, Role::Leading(_)) {
            self.role = Role::Following;
        }
        out
    }

    /// Handles a request. Its reply is among the returned actions, or among those of a later event.
    pub fn handle(
        &mut self,
        machine: &Machine,
        now: Now,
        caller: &Caller,
        token: Token,
        request: Request,
    ) -> Vec<Action> {
        let refusal = match self.role {
            Role::Loading => Refusal::Loading,
            Role::Following => Refusal::NotLeader,
            Role::Leading(term) => {
                let mut cx = EventContext { machine, now, term, out: Vec::new() };
                self.abort_expired(&mut cx);
                self.dispatch(&mut cx, caller, token, request);
                return cx.out;
            }
        };
        vec![Action::Reply(token, Response::Refused(refusal))]
    }

    /// Handles a proposal that was applied at `index`.
    pub fn applied(
        &mut self,
        machine: &Machine,
        now: Now,
        ticket: Ticket,
        index: LogIndex,
        outcome: Outcome,
    ) -> Vec<Action> {
        self.handle_result(machine, now, ticket, |leader, cx, purpose| {
            leader.was_applied(cx, ticket, purpose, index, outcome);
        })
    }

    /// Handles a proposal that will certainly never be applied.
    pub fn discarded(&mut self, machine: &Machine, now: Now, ticket: Ticket) -> Vec<Action> {
        self.handle_result(machine, now, ticket, |leader, cx, purpose| leader.was_discarded(cx, ticket, purpose))
    }

    /// Handles a proposal that timed out but may still be applied. Requests that wait for it are refused, and its
    /// transactional id stays blocked.
    pub fn fate_unknown(&mut self, machine: &Machine, now: Now, ticket: Ticket) -> Vec<Action> {
        self.handle_result(machine, now, ticket, |leader, cx, purpose| leader.timed_out(cx, ticket, purpose))
    }

    /// Runs `handler` for a proposal of this term. Ignores proposals of earlier terms.
    fn handle_result(
        &mut self,
        machine: &Machine,
        now: Now,
        ticket: Ticket,
        handler: impl FnOnce(&mut Self, &mut EventContext<'_>, Purpose),
    ) -> Vec<Action> {
        let (Role::Leading(term), Some(purpose)) = (self.role, self.proposals.take(ticket)) else { return Vec::new() };
        let mut cx = EventContext { machine, now, term, out: Vec::new() };
        handler(self, &mut cx, purpose);
        cx.out
    }

    /// Proposes to raise the feature level to `level`, unless the cluster has reached it or a raise is in flight.
    ///
    /// The caller must know that every member supports `level`.
    pub fn raise_feature_level(&mut self, machine: &Machine, now: Now, level: FeatureLevel) -> Vec<Action> {
        let Role::Leading(term) = self.role else { return Vec::new() };
        let mut cx = EventContext { machine, now, term, out: Vec::new() };
        if machine.feature_level() < level && !self.proposals.raises_feature_level() {
            self.proposals.propose(&mut cx, Command::RaiseFeatureLevel(level), Purpose::FeatureLevel);
        }
        cx.out
    }

    /// Runs the timers that are due: transaction timeouts, promotions, idle grants, group timers, outbox flushes,
    /// expiry.
    pub fn handle_timeout(&mut self, machine: &Machine, now: Now) -> Vec<Action> {
        let Role::Leading(term) = self.role else { return Vec::new() };
        let mut cx = EventContext { machine, now, term, out: Vec::new() };
        self.abort_expired(&mut cx);
        self.promote_silent(&mut cx);
        if self.drain_ms().is_some_and(|due_ms| due_ms <= now.mono_ms) {
            self.drain(&mut cx);
        } else if self.placement.sweep_ms.is_some_and(|due_ms| due_ms <= now.mono_ms) {
            self.revoke_grants(&mut cx);
        }
        self.groups.handle_timeout(machine, now, &mut cx.out);
        self.follow_groups(&mut cx);
        self.flush_due(&mut cx);
        self.expire(&mut cx);
        cx.out
    }

    /// Returns when [`Leader::handle_timeout`] is due next (monotonic ms), if ever.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        let Role::Leading(_) = self.role else { return None };
        let stage = self.transactions.deadlines.first().map(|(deadline_ms, _)| *deadline_ms);
        let flush = self.outbox.next_deadline_ms();
        let placement = [self.transactions.next_promotion_ms(), self.placement.sweep_ms, self.drain_ms()];
        [stage, flush, self.groups.next_deadline_ms(), self.expiry.next_ms].into_iter().chain(placement).flatten().min()
    }

    /// Returns the metric values of every group that has members or a generation.
    pub fn group_counts(&self) -> impl Iterator<Item = GroupCounts> {
        let of = |id: &Arc<str>, members, generation| GroupCounts { id: Arc::clone(id), members, generation };
        let classic = self.groups.iter().map(move |group| of(group.id(), group.member_count(), group.generation()));
        let consumers = self.groups.consumers();
        classic.chain(consumers.map(move |group| of(&group.id, group.members.len(), group.assignment_epoch)))
    }

    /// Returns the client of a group member, or `None` if the member is unknown.
    pub fn client_of(&self, member: &MemberRef) -> Option<Client> {
        self.groups.client_of(&member.group, &member.member_id)
    }

    /// Returns counters and gauges for metrics.
    pub fn stats(&self) -> LeaderStats {
        let oldest = self.transactions.by_number.values().next();
        let oldest = oldest.and_then(|id| self.transactions.by_id.get(id)).and_then(|oldest| oldest.stage.as_ref());
        LeaderStats {
            open: self.transactions.by_number.len() as u64,
            staged_bytes: (self.transactions.usage.memory_bytes + self.transactions.usage.logged_bytes) as u64,
            oldest_open_mono_ms: oldest.map(|stage| stage.opened_ms),
            ..self.stats
        }
    }
}

#[cfg(test)]
mod tests;
