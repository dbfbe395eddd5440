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
//! - `produce`: Produce outside transactions, with the checks of sequences and duplicate records, and atomic writes.
//! - `transactions`: queues the requests of each transactional id, and keeps its open transaction in a `stage`, in
//!   memory or in the log.
//! - `groups`: membership under both protocols, committed offsets, and administration.
//! - `queues`: share groups, with their members and locks.
//! - `outbox`: the fused outbox, which commits a worker's records together with its offsets.
//! - `cleanup`: expiry of unused ids, retention and compaction.
//!
//! Each subject decides in handlers, which borrow only the fields that they need (`handlers`). A handler returns what
//! other subjects must follow, and `follow` passes that on at once.
//!
//! `docs/internals/architecture.md` has the glossary.
//!
//! Begin reading at `Leader::handle`. `transactions/end_txn.rs` shows how a request becomes an entry.

pub mod cleanup;
mod dispatch;
mod follow;
pub mod groups;
mod handlers;
pub mod outbox;
mod produce;
mod proposals;
mod queued;
pub(crate) mod queues;
mod reports;
pub mod request;
mod settings;
mod staging;
mod stats;
pub mod transactions;

#[cfg(feature = "simulation")]
pub use settings::OutboxSettings;
pub use settings::{LeaderSettings, StagingSettings};
pub use stats::{GroupCounts, LeaderStats};

use crate::state::Machine;
use crate::state::command::{Command, Entry, FeatureLevel, Outcome};
use crate::types::{ConnectionId, LogIndex, Now, PartitionFacts, Refusal, Term, TopicPartition};
pub use cleanup::retention::RetentionLimits;
use groups::Groups;
pub use outbox::{OutboxNote, OutboxStats};
pub(crate) use produce::cuts::{awaits_cut, cut, needs_cuts};
use proposals::Purpose;
use request::{Caller, Client, MemberRef, Request, Response, Token};
pub(crate) use transactions::aborts::AbortCause;
pub(crate) use transactions::logged::LoggedReason;
pub(crate) use transactions::placement::StagingStats;
pub(crate) use transactions::standby::StandbyChange;
pub(crate) use transactions::standby::protection::{Cover, Exposure};
pub(crate) use transactions::standby::recovery::{Collected, KeptStage};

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
    /// The settings in effect: the node's, overridden by the cluster's.
    pub(crate) settings: LeaderSettings,
    node: settings::NodeSettings,
    role: Role,
    proposals: proposals::Proposals,
    transactions: transactions::Transactions,
    produces: produce::Produces,
    offsets: groups::offset_fetch::OffsetRequests,
    earlier_terms: transactions::connections::EarlierTerms,
    pub(crate) groups: Groups,
    pub(crate) queues: queues::Queues,
    expiry: cleanup::expiry::Expiry,
    deletion_time: cleanup::clock_guard::DeletionTime,
    outbox: outbox::Outbox,
    stats: LeaderStats,
}

impl Leader {
    /// Creates a leader that refuses every request until [`Leader::start_term`] is called.
    pub fn new(settings: LeaderSettings) -> Self {
        Self {
            groups: Groups::new(settings.clone()),
            node: settings::NodeSettings::new(settings.clone()),
            settings,
            role: Role::Loading,
            queues: queues::Queues::default(),
            proposals: proposals::Proposals::default(),
            transactions: transactions::Transactions::default(),
            produces: produce::Produces::default(),
            offsets: groups::offset_fetch::OffsetRequests::default(),
            earlier_terms: transactions::connections::EarlierTerms::default(),
            expiry: cleanup::expiry::Expiry::default(),
            deletion_time: cleanup::clock_guard::DeletionTime::default(),
            outbox: outbox::Outbox::default(),
            stats: LeaderStats::default(),
        }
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
        self.expiry.start_term(now.mono_ms, self.settings.budgets.check_every_ms);
        self.outbox.taint_all(machine, now.mono_ms);
        let mut cx = EventContext { machine, now, term, out };
        self.proposals.start_term(machine);
        self.stage_handler().start_placement(&mut cx);
        self.stage_handler().recover_stages(&mut cx);
        self.fused_commit_handler().expel_tainted(&mut cx);
        self.queues.start_term(&mut cx, &mut self.proposals);
        self.follow_groups(&mut cx);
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
        self.produces.end_term(&mut refuse);
        self.transactions.end_term(&mut refuse);
        self.outbox.end_term().into_iter().for_each(|(token, refusal)| refuse(token, refusal));
        self.offsets.end_term(&mut refuse);
        self.queues.end_term(&mut refuse);
        self.groups.clear().into_iter().for_each(|token| refuse(token, Refusal::NotLeader));
        self.expiry.end_term();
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
                self.stage_handler().abort_expired(&mut cx);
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

    /// Hands out the records of partitions that applied entries have changed. They are sorted.
    pub(crate) fn touched(&mut self, machine: &Machine, now: Now, touched: &[TopicPartition]) -> Vec<Action> {
        let (Role::Leading(term), true) = (self.role, self.queues.has_readers()) else { return Vec::new() };
        let mut cx = EventContext { machine, now, term, out: Vec::new() };
        self.queues.touched(&mut cx, &mut self.proposals, touched);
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

    /// Runs the timers that are due: transaction timeouts, moves to the log, idle grants, group timers, outbox flushes,
    /// locks of records, expiry.
    pub fn handle_timeout(&mut self, machine: &Machine, now: Now) -> Vec<Action> {
        let Role::Leading(term) = self.role else { return Vec::new() };
        let mut cx = EventContext { machine, now, term, out: Vec::new() };
        self.stage_handler().run_timers(&mut cx);
        self.groups.handle_timeout(machine, now, &mut cx.out);
        self.follow_groups(&mut cx);
        self.flush_handler().flush_due(&mut cx);
        self.queues.handle_timeout(&mut cx, &mut self.proposals);
        self.expire(&mut cx);
        cx.out
    }

    /// Returns when [`Leader::handle_timeout`] is due next (monotonic ms), if ever.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        let Role::Leading(_) = self.role else { return None };
        let (flush, queues) = (self.outbox.next_deadline_ms(), self.queues.next_deadline_ms());
        earliest([
            self.transactions.next_deadline_ms(),
            flush,
            queues,
            self.groups.next_deadline_ms(),
            self.expiry.next_deadline_ms(),
        ])
    }

    /// Proposes to delete the expired segments of these partitions, in entries of bounded size.
    ///
    /// A repeated proposal is harmless, because a log start offset only increases.
    pub fn retain(&mut self, machine: &Machine, now: Now, facts: &[PartitionFacts]) -> Vec<Action> {
        let Role::Leading(term) = self.role else { return Vec::new() };
        let mut cx = EventContext { machine, now, term, out: Vec::new() };
        self.retention_handler().retain(&mut cx, facts);
        cx.out
    }

    /// Proposes to compact the partitions that are due, dirtiest first. Skips those that are being compacted.
    pub fn compact(&mut self, machine: &Machine, now: Now, facts: &[PartitionFacts]) -> Vec<Action> {
        let Role::Leading(term) = self.role else { return Vec::new() };
        let mut cx = EventContext { machine, now, term, out: Vec::new() };
        self.retention_handler().compact(&mut cx, facts);
        cx.out
    }

    /// Returns how many milliseconds the wall clock is ahead of the trusted time, or `None` if it is trusted. Call this
    /// periodically on every node, including followers.
    pub fn look_at_clock(&mut self, now: Now) -> Option<i64> {
        self.deletion_time.ahead_ms(now)
    }

    /// Starts to drain. The work begins with the next [`Leader::handle_timeout`], which is due at once.
    pub fn begin_drain(&mut self) {
        self.transactions.begin_drain();
        self.queues.begin_drain();
    }

    /// Returns whether the end of this term would abort no transaction, neither an open one nor the next, and the
    /// workers of share groups have had their time.
    pub fn is_drained(&self) -> bool {
        self.transactions.is_drained() && self.queues.is_drained()
    }

    /// Stops draining, because the transfer was cancelled.
    pub fn end_drain(&mut self) -> Vec<Action> {
        self.transactions.end_drain();
        self.queues.end_drain();
        Vec::new()
    }

    /// Ends the drain with the list that `memory` staging needs. In the other modes the leader just keeps draining.
    pub fn hand_over(&mut self, machine: &Machine, now: Now) -> Vec<Action> {
        let Role::Leading(term) = self.role else { return Vec::new() };
        let mut cx = EventContext { machine, now, term, out: Vec::new() };
        self.stage_handler().hand_over(&mut cx);
        cx.out
    }

    /// Returns the client of a group member, or `None` if the member is unknown.
    pub fn client_of(&self, member: &MemberRef) -> Option<Client> {
        self.groups.client_of(&member.group, &member.member_id)
    }
}

/// Returns the earliest of the deadlines that are set.
pub(crate) fn earliest<const N: usize>(deadlines_ms: [Option<u64>; N]) -> Option<u64> {
    deadlines_ms.iter().flatten().copied().min()
}

#[cfg(test)]
mod tests;
