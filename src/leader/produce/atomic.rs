//! Decides atomic writes. Each is one entry, whatever its size, and apply checks its conditions.
//!
//! The receipt of a request comes before every other check. While an entry with the same key is in flight, the request
//! waits for it. Otherwise a retry could be refused while its first try is being written.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Produces, check_size};
use crate::config::limits;
use crate::leader::cleanup::clock_guard::DeletionTime;
use crate::leader::cleanup::expiry::Expiry;
use crate::leader::groups::Groups;
use crate::leader::groups::kept::check_plain_write;
use crate::leader::groups::offsets::{Commits, Fetches, check_offset};
use crate::leader::proposals::{Proposals, Purpose};
use crate::leader::queues::Queues;
use crate::leader::request::{AtomicWrite, Response, Token};
use crate::leader::transactions::Transactions;
use crate::leader::{EventContext, LeaderSettings, LeaderStats, Ticket};
use crate::state::command::atomic::{Atomic, AtomicResult, OffsetChange, RequestId, Writes};
use crate::state::command::queue::{JobAck, QueueChange};
use crate::state::command::{Command, FeatureLevel, Outcome};
use crate::types::Refusal;
use crate::types::trees::CollectTree;

/// The requests that may wait for one entry with their key.
const WAITING_PER_KEY_MAX: usize = 64;

/// An entry in flight.
#[derive(Debug)]
struct Proposed {
    /// `None` once the proposal has timed out.
    token: Option<Token>,
    key: Option<[u8; 16]>,
    groups: BTreeSet<Arc<str>>,
    acks: Vec<JobAck>,
    /// Later requests with the same key.
    waiting: Vec<(Token, AtomicWrite, Vec<JobAck>)>,
}

/// The atomic writes in flight. Bounded by the proposals in flight.
#[derive(Debug, Default)]
pub(in crate::leader) struct Atomics {
    by_ticket: BTreeMap<Ticket, Proposed>,
    by_key: BTreeMap<[u8; 16], Ticket>,
}

/// What must follow the result of an entry, in this order.
pub(in crate::leader) struct AtomicEnded {
    pub fetches: Fetches,
    /// The records of share groups that it has settled.
    pub settled: Vec<JobAck>,
    /// The requests with the same key, to be decided now.
    pub waiting: Vec<(Token, AtomicWrite, Vec<JobAck>)>,
}

impl Proposed {
    fn take_tokens(&mut self) -> impl Iterator<Item = Token> + use<> {
        self.token.take().into_iter().chain(std::mem::take(&mut self.waiting).into_iter().map(|(token, ..)| token))
    }
}

impl Atomics {
    /// Refuses the waiting requests, and forgets what is in flight.
    pub fn end_term(&mut self, refuse: &mut impl FnMut(Token, Refusal)) {
        let proposed = std::mem::take(self).by_ticket.into_values();
        proposed.flat_map(|mut it| it.take_tokens()).for_each(|token| refuse(token, Refusal::FateUnknown));
    }
}

/// Decides atomic writes.
pub(in crate::leader) struct AtomicHandler<'a> {
    pub produces: &'a mut Produces,
    pub proposals: &'a mut Proposals,
    pub commits: &'a mut Commits,
    pub expiry: &'a mut Expiry,
    pub deletion_time: &'a mut DeletionTime,
    pub stats: &'a mut LeaderStats,
    pub transactions: &'a Transactions,
    pub groups: &'a Groups,
    pub queues: &'a Queues,
    pub settings: &'a LeaderSettings,
}

impl AtomicHandler<'_> {
    /// Handles an atomic write.
    pub fn atomic(&mut self, cx: &mut EventContext<'_>, token: Token, request: AtomicWrite, acks: Vec<JobAck>) {
        if cx.machine.feature_level() < if acks.is_empty() { FeatureLevel::ATOMIC } else { FeatureLevel::QUEUES } {
            return cx.reply(token, Response::Refused(Refusal::PolicyViolation));
        }
        let atomics = &mut self.produces.atomics;
        let first = request.id.and_then(|id| atomics.by_ticket.get_mut(atomics.by_key.get(&id.key)?));
        if let Some(first) = first {
            return match first.token {
                Some(_) if first.waiting.len() < WAITING_PER_KEY_MAX => first.waiting.push((token, request, acks)),
                Some(_) => cx.reply(token, Response::Refused(Refusal::Overloaded)),
                None => cx.reply(token, Response::Refused(Refusal::FateUnknown)),
            };
        }
        let present_ms = self.deletion_time.at(cx.now);
        if let Some(earlier) = request.id.and_then(|id| cx.machine.receipts().find(&id, present_ms)) {
            return cx.reply(token, Response::Atomic(earlier));
        }
        let Some(writes) = request.writes else { return cx.reply(token, Response::Atomic(AtomicResult::NoReceipt)) };
        match self.check_atomic(cx, &writes, &acks) {
            Err(response) => cx.reply(token, response),
            Ok(()) if request.id.is_some() && cx.machine.receipts().is_full(present_ms) => {
                cx.reply(token, Response::Refused(Refusal::Overloaded));
            }
            Ok(()) => self.propose_atomic(cx, token, (request.id, writes, acks), present_ms),
        }
    }

    /// Returns the response for a write that needs no entry to be refused.
    fn check_atomic(&self, cx: &EventContext<'_>, writes: &Writes, acks: &[JobAck]) -> Result<(), Response> {
        if let Some(refused) = cx.machine.refusal_of_acks(acks) {
            return Err(Response::Atomic(refused));
        }
        for batch in &writes.batches {
            check_size(cx.machine, batch.to, &batch.view(), self.settings.message_max_bytes)
                .map_err(Response::Refused)?;
        }
        let of_batches = writes.batches.iter().map(|batch| batch.size_bytes() + limits::ENTRY_OVERHEAD_BYTES);
        let of_offsets = writes.offsets.iter().map(|it| it.group.len() + it.write.metadata.len());
        if of_batches.chain(of_offsets).chain(acks.iter().map(|ack| ack.group.len())).sum::<usize>()
            > limits::ENTRY_BYTES_MAX
        {
            return Err(Response::Refused(Refusal::MessageTooLarge));
        }
        for (at, change) in writes.offsets.iter().enumerate() {
            self.check_change(cx, change).map_err(|why| Response::Atomic(AtomicResult::OffsetRefused(at, why)))?;
        }
        // A partition never shrinks. Every other condition may still hold when the entries in flight are applied.
        let unmet = cx.machine.unmet(writes);
        if unmet.conditions.iter().any(|(at, actual)| *actual > writes.conditions[*at].1) {
            return Err(Response::Atomic(AtomicResult::Unmet(unmet)));
        }
        Ok(())
    }

    fn check_change(&self, cx: &EventContext<'_>, change: &OffsetChange) -> Result<(), Refusal> {
        let OffsetChange { group, write, expected } = change;
        check_offset(cx.machine, self.queues, self.settings.offset_metadata_max_bytes, group, write)?;
        check_plain_write(cx.machine, self.transactions, group, write)?;
        if expected.is_none() && self.groups.has_members(group) {
            return Err(Refusal::NonEmptyGroup);
        }
        // That transaction may still commit, and then both would have written the records for this input.
        if self.transactions.stages_offset(group, write.of) || self.transactions.abort_in_flight(group).0 {
            return Err(Refusal::UnstableOffsetCommit);
        }
        Ok(())
    }

    fn propose_atomic(
        &mut self,
        cx: &mut EventContext<'_>,
        token: Token,
        (id, mut writes, acks): (Option<RequestId>, Writes, Vec<JobAck>),
        present_ms: i64,
    ) {
        let keys = self.produces.dedupe.deduplicate_staged(cx, &mut writes.batches, self.stats);
        let groups: BTreeSet<Arc<str>> =
            writes.offsets.iter().map(|change| change.group.as_str().into()).collect_tree();
        let lasts_ms = cx.machine.configs().parsed("katomic.atomic.receipt.ms").unwrap_or(self.settings.receipt_ms);
        let receipt = id.map(|id| (id, present_ms.saturating_add(lasts_ms)));
        let atomic = Atomic { writes, stamp: self.proposals.next_stamp(), present_ms, receipt };
        let command = match acks.is_empty() {
            true => Command::Atomic(atomic),
            false => Command::Queue(QueueChange::Jobs(atomic.into(), acks.clone())),
        };
        let ticket = self.proposals.propose(cx, command, Purpose::Atomic);
        self.produces.dedupe.keys_proposed(ticket, keys);
        for group in &groups {
            self.commits.proposed(group, ticket);
            self.expiry.saw_worker(cx, group);
        }
        let (atomics, key) = (&mut self.produces.atomics, id.map(|id| id.key));
        atomics.by_key.extend(key.map(|key| (key, ticket)));
        atomics.by_ticket.insert(ticket, Proposed { token: Some(token), key, groups, acks, waiting: Vec::new() });
    }

    /// Handles an entry that was applied, or discarded if there is no outcome.
    pub fn atomic_ended(
        &mut self,
        cx: &mut EventContext<'_>,
        ticket: Ticket,
        outcome: Option<Outcome>,
    ) -> Option<AtomicEnded> {
        let Proposed { token, key, groups, acks, waiting } = self.produces.atomics.by_ticket.remove(&ticket)?;
        key.iter().for_each(|key| _ = self.produces.atomics.by_key.remove(key));
        let settled =
            if matches!(outcome, Some(Outcome::Atomic(AtomicResult::Written(_)))) { acks } else { Vec::new() };
        match (token, outcome) {
            (Some(token), Some(Outcome::Atomic(result))) => cx.reply_applied(token, Response::Atomic(result)),
            (Some(token), None) => cx.reply(token, Response::Refused(Refusal::NotLeader)),
            (Some(_), Some(other)) => unreachable!("an atomic write has no such outcome: {other:?}"),
            (None, _) => {}
        }
        groups.iter().for_each(|group| self.commits.settled(group, ticket));
        Some(AtomicEnded { fetches: Fetches::retry_if(!groups.is_empty()), settled, waiting })
    }

    /// Handles an entry that timed out. Its key stays blocked until the result is known or the term ends.
    pub fn atomic_timed_out(&mut self, cx: &mut EventContext<'_>, ticket: Ticket) -> Fetches {
        let Some(proposed) = self.produces.atomics.by_ticket.get_mut(&ticket) else { return Fetches::Unaffected };
        proposed.take_tokens().for_each(|token| cx.reply(token, Response::Refused(Refusal::FateUnknown)));
        if proposed.groups.is_empty() {
            return Fetches::Unaffected;
        }
        self.commits.timed_out(ticket);
        Fetches::Retry
    }
}
