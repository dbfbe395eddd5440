//! The leader's decisions and memory, PURE: open transactions, admission of producers, group members. The memory ends with
//! the term; the next leader loads logged transactions and group members from the replicated state.
//!
//! Events in, actions out (openraft's engine is the model): the sequencer calls [`Leader::handle`] for a request,
//! [`Leader::applied`] / [`Leader::discarded`] / [`Leader::fate_unknown`] for a proposal it made,
//! [`Leader::handle_timeout`] for the clock, and carries out the [`Action`]s in order, before the next event.
//! Decision order is log order.
//!
//! Nothing here reads a clock, blocks, or touches the network; the machine is read, never changed.
//!
//! Where a request goes: `dispatch` → `produce` + `admission` + `dedupe` (plain), or `transactions` (one queue for each
//! transactional id) → `staging`, `end_txn`, `init_producer_id`, with the data in `stage`. `placement` decides whether a
//! transaction stays in memory (`begin`) or is logged (`steps`), `promotion` moves it to the log, `aborts` gives it up.
//! Groups and their offsets are in `groups`, `offsets` and `staged_offsets`, what operators do to them in `group_admin`;
//! outbox workers, whose records wait for their offsets, in `outbox`; unused ids in `expiry`, old records in `retention` and
//! `compaction`, all by the time of `deletion_time`;
//! `windows` tells operators how much longer it keeps what a group has not committed, `inspect` how transactions stand.
//!
//! Whether this node still leads is not known here, and an answer may not presume it: the kind of [`Action`] says what must
//! hold before it is sent. `handover` is how a leader goes as planned.

mod aborts;
mod admission;
mod begin;
mod compaction;
mod connections;
mod consumer_protocol;
mod dedupe;
mod deletion_time;
mod dispatch;
mod end_txn;
mod expiry;
mod group_admin;
pub mod groups;
mod handover;
mod init_producer_id;
pub mod inspect;
mod offsets;
pub mod outbox;
mod placement;
mod produce;
mod promotion;
mod proposals;
mod rebalance;
pub mod request;
mod retention;
mod stage;
mod staged_offsets;
mod staging;
mod steps;
mod transactions;
pub mod windows;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::state::Machine;
use crate::state::command::{Command, Entry, FeatureLevel, Outcome};
use crate::types::{ConnectionId, LogIndex, Now, Refusal, Term};
pub(crate) use aborts::AbortCause;
use groups::Groups;
pub use outbox::{OutboxNote, OutboxSettings, OutboxStats};
pub use placement::StagingSettings;
pub(crate) use placement::StagingStats;
use proposals::Purpose;
use request::{Caller, Client, MemberRef, Request, Response, Token};
pub use retention::Kept;

/// Names one proposal until its fate is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// What the leader wants done. Carried out in order.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Answer a request from what this node knows: only while no other can have been elected since it was decided (a lease,
    /// transactions.md §2). Without a lease it waits for one; a response that claims nothing does not.
    Reply(Token, Response),
    /// Answer with the outcome of an entry that was applied: true whoever leads by now.
    ReplyApplied(Token, Response),
    /// Propose an entry under the current term.
    Propose(Ticket, Entry),
    /// Answer once leadership has been confirmed by a quorum after this point (read index); if it is lost instead,
    /// answer with the refusal: EndTxn answered without an entry (transactions.md §2).
    ReplyConfirmed(Token, Response, Refusal),
    /// Something that an operator should find in the log.
    Note(OutboxNote),
}

/// The settings of the leader's rooms.
#[derive(Clone, Debug, PartialEq)]
pub struct LeaderSettings {
    /// `transaction.max.timeout.ms`.
    pub transaction_max_timeout_ms: i32,
    /// Bytes staged in one transaction before it is logged: the entry cap.
    pub entry_bytes_max: usize,
    /// Bytes of all transactions in memory; a transaction that grows beyond it is logged.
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
    /// `log.retention.ms` (or `.minutes`, or `.hours`) where a topic does not say; −1 = for ever.
    pub log_retention_ms: i64,
    /// `log.retention.bytes` where a topic does not say; −1 = unlimited.
    pub log_retention_bytes: i64,
    /// `message.max.bytes` where a topic does not say.
    pub message_max_bytes: u32,
    /// Outbox workers whose records may be acknowledged before they are in the log.
    pub outbox: OutboxSettings,
}

/// What metrics tell of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupCounts {
    /// Its id.
    pub id: Arc<str>,
    /// How many members it has.
    pub members: usize,
    /// Its generation, or its assignment's epoch: each rebalance that completes makes a new one.
    pub generation: i32,
}

/// Counts for metrics; only ever grow, except the gauges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaderStats {
    /// Transactions whose commit was applied.
    pub committed: u64,
    /// Transactions that the client aborted.
    pub aborted: u64,
    /// Transactions that ran into their timeout.
    pub timed_out: u64,
    /// Requests refused because the producer was fenced.
    pub fenced: u64,
    /// Begin, step and commit entries applied.
    pub raft_entries: u64,
    /// Gauge: open stages.
    pub open: u64,
    /// Gauge: bytes of all open stages.
    pub staged_bytes: u64,
    /// Gauge: when the oldest open stage was opened (monotonic ms), None without one.
    pub oldest_open_mono_ms: Option<u64>,
    /// Records of deduplicated topics that were dropped as duplicates.
    pub duplicates: u64,
}

/// Whether this node may answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// Not yet: no term has started here.
    Loading,
    /// The term's first entry is applied.
    Leading(Term),
    /// Leadership is lost.
    Following,
}

/// One event being handled: what it may read, and what is to be done in the end.
#[derive(Debug)]
struct Turn<'a> {
    machine: &'a Machine,
    now: Now,
    term: Term,
    out: Vec<Action>,
}

impl Turn<'_> {
    fn reply(&mut self, token: Token, response: Response) {
        self.out.push(Action::Reply(token, response));
    }

    /// Answers with what an entry came to.
    fn reply_applied(&mut self, token: Token, response: Response) {
        self.out.push(Action::ReplyApplied(token, response));
    }

    /// Answers without an entry of its own: leadership is confirmed first.
    fn reply_confirmed(&mut self, token: Token, response: Response) {
        self.out.push(Action::ReplyConfirmed(token, response, Refusal::NotLeader));
    }
}

/// All soft state of a leader.
#[derive(Debug)]
pub struct Leader {
    settings: LeaderSettings,
    staging: StagingSettings,
    role: Role,
    proposals: proposals::Proposals,
    transactions: transactions::Transactions,
    placement: placement::Placement,
    aborts: aborts::Aborts,
    admission: admission::Admission,
    dedupe: dedupe::Dedupe,
    /// Plain Produce requests that wait for entries.
    calls: BTreeMap<Token, produce::ProduceCall>,
    /// Produce proposals whose deadline passed: a retry of their batches is told so at once.
    unknown_produces: BTreeSet<Ticket>,
    /// OffsetFetches that wait for an EndTxn or an OffsetCommit.
    fetches: Vec<offsets::Fetching>,
    /// OffsetCommits in flight.
    commits: offsets::Commits,
    earlier_terms: connections::EarlierTerms,
    groups: Groups,
    expiry: expiry::Expiry,
    deletion_time: deletion_time::DeletionTime,
    parting: handover::Parting,
    outbox: outbox::Outbox,
    stats: LeaderStats,
    staging_stats: StagingStats,
}

impl Leader {
    /// A leader that does not lead yet: everything is refused until [`Leader::start_term`].
    pub fn new(settings: LeaderSettings) -> Self {
        Self {
            groups: Groups::new(settings.clone()),
            settings,
            staging: StagingSettings::default(),
            role: Role::Loading,
            proposals: proposals::Proposals::default(),
            transactions: transactions::Transactions::default(),
            placement: placement::Placement::default(),
            aborts: aborts::Aborts::default(),
            admission: admission::Admission::default(),
            dedupe: dedupe::Dedupe::default(),
            calls: BTreeMap::new(),
            unknown_produces: BTreeSet::new(),
            fetches: Vec::new(),
            commits: offsets::Commits::default(),
            earlier_terms: connections::EarlierTerms::default(),
            expiry: expiry::Expiry::default(),
            deletion_time: deletion_time::DeletionTime::default(),
            parting: handover::Parting::default(),
            outbox: outbox::Outbox::default(),
            stats: LeaderStats::default(),
            staging_stats: StagingStats::default(),
        }
    }

    /// Goes by other settings from now on.
    pub fn change_settings(&mut self, settings: LeaderSettings) {
        self.groups.change_settings(settings.clone());
        self.settings = settings;
    }

    /// What this node keeps of topics of which nobody says.
    pub fn kept(&self) -> Kept {
        self.settings.kept()
    }

    /// This node leads `term`, and its first entry has been applied: `machine` holds all that earlier terms committed.
    ///
    /// `newest` is the newest connection that this node has accepted: what comes on those until then may have been sent in
    /// an earlier term.
    pub fn start_term(&mut self, machine: &Machine, term: Term, now: Now, newest: ConnectionId) -> Vec<Action> {
        let out = self.end_term();
        self.earlier_terms.term_started(newest);
        self.groups.begin(machine, now);
        self.role = Role::Leading(term);
        self.expiry = expiry::Expiry::start(now.mono_ms, self.settings.offsets_retention_ms);
        self.taint_all(machine, now.mono_ms);
        let mut turn = Turn { machine, now, term, out };
        self.proposals.start_term(machine);
        self.start_placement(&mut turn);
        self.take_up_stages(&mut turn);
        self.expel_tainted(&mut turn);
        turn.out
    }

    /// Leadership is lost: drops all soft state; everything waiting is answered (16, 6 or a close, never definitively).
    pub fn end_term(&mut self) -> Vec<Action> {
        let mut out = Vec::new();
        let mut tell = |token, refusal| out.push(Action::Reply(token, Response::Refused(refusal)));
        for purpose in self.proposals.drain() {
            if let Some(token) = purpose.waits() {
                tell(token, Refusal::FateUnknown);
            }
        }
        for token in std::mem::take(&mut self.calls).into_keys() {
            tell(token, Refusal::FateUnknown);
        }
        for transaction in std::mem::take(&mut self.transactions).by_id.into_values() {
            let acks = transaction.stage.into_iter().flat_map(|mut stage| stage.take_acks());
            acks.for_each(|(token, _)| tell(token, Refusal::FateUnknown));
            let waiters = transaction.ending.into_iter().flat_map(|ending| ending.waiters);
            waiters.for_each(|token| tell(token, Refusal::FateUnknown));
            transaction.queue.into_iter().for_each(|queued| tell(queued.token, Refusal::NotLeader));
        }
        self.end_outbox().into_iter().for_each(|(token, refusal)| tell(token, refusal));
        std::mem::take(&mut self.fetches).into_iter().for_each(|fetching| tell(fetching.token, Refusal::NotLeader));
        self.groups.clear().into_iter().for_each(|token| tell(token, Refusal::NotLeader));
        self.parting = handover::Parting::No;
        self.placement = placement::Placement::default();
        self.admission.clear();
        self.dedupe.clear();
        self.commits = offsets::Commits::default();
        self.unknown_produces.clear();
        self.expiry = expiry::Expiry::default();
        self.earlier_terms.term_ended();
        if matches!(self.role, Role::Leading(_)) {
            self.role = Role::Following;
        }
        out
    }

    /// A request. It is answered by a [`Action::Reply`], now or later.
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
                let mut turn = Turn { machine, now, term, out: Vec::new() };
                self.abort_expired(&mut turn);
                self.dispatch(&mut turn, caller, token, request);
                return turn.out;
            }
        };
        vec![Action::Reply(token, Response::Refused(refusal))]
    }

    /// The proposal was applied at `index`.
    pub fn applied(
        &mut self,
        machine: &Machine,
        now: Now,
        ticket: Ticket,
        index: LogIndex,
        outcome: Outcome,
    ) -> Vec<Action> {
        self.fate(machine, now, ticket, |leader, turn, purpose| {
            leader.was_applied(turn, ticket, purpose, index, outcome);
        })
    }

    /// The proposal will certainly never be applied (not sent, discarded, forwarded).
    pub fn discarded(&mut self, machine: &Machine, now: Now, ticket: Ticket) -> Vec<Action> {
        self.fate(machine, now, ticket, |leader, turn, purpose| leader.was_discarded(turn, ticket, purpose))
    }

    /// The proposal's deadline passed: it may still be applied. What waits for it is answered; its stage stays frozen.
    pub fn fate_unknown(&mut self, machine: &Machine, now: Now, ticket: Ticket) -> Vec<Action> {
        self.fate(machine, now, ticket, |leader, turn, purpose| leader.is_unknown(turn, ticket, purpose))
    }

    /// News of a proposal of this term; that of an earlier one finds nothing.
    fn fate(
        &mut self,
        machine: &Machine,
        now: Now,
        ticket: Ticket,
        tell: impl FnOnce(&mut Self, &mut Turn<'_>, Purpose),
    ) -> Vec<Action> {
        let (Role::Leading(term), Some(purpose)) = (self.role, self.proposals.take(ticket)) else { return Vec::new() };
        let mut turn = Turn { machine, now, term, out: Vec::new() };
        tell(self, &mut turn, purpose);
        turn.out
    }

    /// Proposes to raise the feature level to `level`, unless the cluster has reached it or a raise is in flight.
    ///
    /// The caller must know that every member supports `level`.
    pub fn raise_feature_level(&mut self, machine: &Machine, now: Now, level: FeatureLevel) -> Vec<Action> {
        let Role::Leading(term) = self.role else { return Vec::new() };
        let mut turn = Turn { machine, now, term, out: Vec::new() };
        if machine.feature_level() < level && !self.proposals.raises_feature_level() {
            self.proposals.propose(&mut turn, Command::RaiseFeatureLevel(level), Purpose::FeatureLevel);
        }
        turn.out
    }

    /// What became due: transaction timeouts, promotions, idle grants, group sessions, delayed joins, expiry.
    pub fn handle_timeout(&mut self, machine: &Machine, now: Now) -> Vec<Action> {
        let Role::Leading(term) = self.role else { return Vec::new() };
        let mut turn = Turn { machine, now, term, out: Vec::new() };
        self.abort_expired(&mut turn);
        self.promote_silent(&mut turn);
        if self.drain_ms().is_some_and(|due_ms| due_ms <= now.mono_ms) {
            self.drain(&mut turn);
        } else if self.placement.sweep_ms.is_some_and(|due_ms| due_ms <= now.mono_ms) {
            self.revoke_grants(&mut turn);
        }
        self.groups.handle_timeout(machine, now, &mut turn.out);
        self.follow_groups(&mut turn);
        self.flush_due(&mut turn);
        self.expire(&mut turn);
        turn.out
    }

    /// When [`Leader::handle_timeout`] wants to be called next (monotonic ms), None for never.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        let Role::Leading(_) = self.role else { return None };
        let stage = self.transactions.deadlines.first().map(|(deadline_ms, _)| *deadline_ms);
        let flush = self.outbox.next_deadline_ms();
        let placement = [self.transactions.next_promotion_ms(), self.placement.sweep_ms, self.drain_ms()];
        [stage, flush, self.groups.next_deadline_ms(), self.expiry.next_ms].into_iter().chain(placement).flatten().min()
    }

    /// The groups with a generation to remember.
    pub fn group_counts(&self) -> impl Iterator<Item = GroupCounts> {
        let of = |id: &Arc<str>, members, generation| GroupCounts { id: Arc::clone(id), members, generation };
        let classic = self.groups.iter().map(move |group| of(group.id(), group.member_count(), group.generation()));
        let consumers = self.groups.consumers();
        classic.chain(consumers.map(move |group| of(&group.id, group.members.len(), group.assignment_epoch)))
    }

    /// Whose member that is, if it is one.
    pub fn client_of(&self, member: &MemberRef) -> Option<Client> {
        self.groups.client_of(&member.group, &member.member_id)
    }

    /// Counts for metrics.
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
