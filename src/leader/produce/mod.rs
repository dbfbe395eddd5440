//! Handles Produce outside transactions. A request becomes one entry, or several if it exceeds the entry size limit.
//!
//! The response is sent when every batch has its result. Sequences are validated (`admission`) before duplicate records
//! are removed (`dedupe`), so a producer's sequence advances even if records are dropped.

pub(super) mod atomic;
pub(super) mod cuts;
pub(super) mod dedupe;
pub(super) mod sequences;

use std::collections::{BTreeMap, BTreeSet};

use super::groups::Groups;
use super::outbox::arming::OutboxHandler;
use super::outbox::{Outbox, ProduceMode};
use super::proposals::{Proposals, Purpose};
use super::request::{Acked, Caller, Produce, Response, Token};
use super::transactions::Transactions;
use super::transactions::connections::EarlierTerms;
use super::{EventContext, LeaderSettings, LeaderStats, Ticket};
use crate::config::limits;
use crate::state::Machine;
use crate::state::command::{Batch, Command, Gap, Outcome, ProduceBehind};
use crate::types::{RecordBatch, Refusal, SentKeys, TopicPartition};
use dedupe::Deduplicated;
use sequences::Admitted;

/// The state of Produce requests in this term.
#[derive(Debug, Default)]
pub(super) struct Produces {
    pub admission: sequences::Admission,
    pub dedupe: dedupe::Dedupe,
    atomics: atomic::Atomics,
    /// Plain Produce requests that wait for entries.
    pub calls: BTreeMap<Token, ProduceCall>,
    /// Proposals that timed out. A retry of their batches gets `FateUnknown` at once.
    pub unknown: BTreeSet<Ticket>,
}

impl Produces {
    /// Makes later batches of the request's producers wait until it is sent again.
    pub fn expect_retry(&mut self, machine: &Machine, now_ms: u64, request: &Produce) {
        for (at, batch) in &request.batches {
            self.admission.wait_for(machine, now_ms, *at, batch);
        }
    }

    /// Refuses the waiting requests, and forgets what is in flight.
    pub fn end_term(&mut self, refuse: &mut impl FnMut(Token, Refusal)) {
        std::mem::take(&mut self.calls).into_keys().for_each(|token| refuse(token, Refusal::FateUnknown));
        self.atomics.end_term(refuse);
        self.admission.clear();
        self.dedupe.clear();
        self.unknown.clear();
    }

    /// Refuses a Produce with a retriable error.
    pub fn produce_later(&mut self, cx: &mut EventContext<'_>, token: Token, request: &Produce) {
        self.expect_retry(cx.machine, cx.now.mono_ms, request);
        cx.reply(token, Response::Refused(Refusal::Overloaded));
    }

    /// Refuses the requests that wait for a Produce entry that was discarded or timed out.
    pub fn produce_failed(
        &mut self,
        cx: &mut EventContext<'_>,
        slots: impl IntoIterator<Item = Vec<(Token, usize)>>,
        refusal: Refusal,
    ) {
        for (token, part) in slots.into_iter().flatten() {
            self.resolve(cx, token, part, Err(refusal));
        }
    }

    /// Stops tracking a Produce entry that was applied or discarded.
    pub fn settle_produce(&mut self, machine: &Machine, ticket: Ticket) {
        self.unknown.remove(&ticket);
        self.admission.settled(machine, ticket);
    }

    fn resolve(&mut self, cx: &mut EventContext<'_>, token: Token, part: usize, result: Result<Acked, Refusal>) {
        let Some(call) = self.calls.get_mut(&token) else { return };
        if call.parts[part].replace(result).is_none() {
            call.missing -= 1;
        }
        if call.missing == 0
            && let Some(call) = self.calls.remove(&token)
        {
            let response = Response::Produced(call.parts.into_iter().flatten().collect());
            // Unless an applied batch proves leadership, the response must wait for the lease.
            if call.proved { cx.reply_applied(token, response) } else { cx.reply(token, response) }
        }
    }
}

/// A Produce that waits for entries.
#[derive(Debug)]
pub(super) struct ProduceCall {
    parts: Vec<Option<Result<Acked, Refusal>>>,
    missing: usize,
    /// A batch of it was applied, which proves that this node was the leader when it decided the others.
    proved: bool,
}

/// One batch of a request that is to be proposed.
struct Part {
    /// Its index in the request.
    number: usize,
    /// The batch as the producer sent it, for recognising retries.
    sent: RecordBatch,
    /// The batch to propose, without duplicate records.
    batch: Batch,
}

/// Checks that the partition exists and accepts a batch of this size. `node_max` is this node's `message.max.bytes`.
pub(super) fn check_size(
    machine: &Machine,
    at: TopicPartition,
    batch: &RecordBatch,
    node_max: u32,
) -> Result<(), Refusal> {
    let topic = machine.topics().get(at.topic).ok_or(Refusal::UnknownTopicOrPartition)?;
    if usize::try_from(at.partition).map_or(true, |number| number >= topic.partitions.len()) {
        return Err(Refusal::UnknownTopicOrPartition);
    }
    if topic.is_being_restored() {
        return Err(Refusal::UnknownTopicOrPartition);
    }
    if machine.is_mirror(at.topic) {
        return Err(Refusal::PolicyViolation);
    }
    if machine.awaits_term(at.topic) {
        return Err(Refusal::NotLeader);
    }
    let most = topic.message_bytes_max(machine.configs(), node_max) as usize;
    if batch.size_bytes() > most.min(machine.batch_bytes_max()) { Err(Refusal::MessageTooLarge) } else { Ok(()) }
}

/// Decides Produce outside transactions.
pub(super) struct ProduceHandler<'a> {
    pub produces: &'a mut Produces,
    pub proposals: &'a mut Proposals,
    pub outbox: &'a mut Outbox,
    pub earlier_terms: &'a mut EarlierTerms,
    pub stats: &'a mut LeaderStats,
    pub transactions: &'a Transactions,
    pub groups: &'a Groups,
    pub settings: &'a LeaderSettings,
}

impl ProduceHandler<'_> {
    /// Handles a Produce without a transactional id.
    pub fn produce(&mut self, cx: &mut EventContext<'_>, caller: &Caller, token: Token, mut request: Produce) {
        if self.produces.calls.len() >= limits::WAITING_PRODUCES_MAX {
            return self.produces.produce_later(cx, token, &request);
        }
        let mode = self.outbox_handler().produce_mode(cx, caller, &request);
        if mode == ProduceMode::Late {
            return cx.reply(token, Response::Close);
        }
        let mut parts = vec![None; request.batches.len()];
        let mut proposed = Vec::new();
        let txn_bytes = self.transactions.usage().memory_bytes;
        for (part, (at, batch)) in request.batches.into_iter().enumerate() {
            let keys = request.keys.remove(&part);
            if let Some(taken) = self.outbox_handler().stage_or_drop(cx, &mode, at, &batch, keys.as_ref(), txn_bytes) {
                parts[part] = Some(taken);
                continue;
            }
            match self.produces.admission.admit(cx.machine, at, &batch, self.settings.message_max_bytes) {
                Admitted::Propose if !self.produces.admission.may_begin(cx.machine, cx.now.mono_ms, at, &batch) => {
                    parts[part] = Some(Err(Refusal::Overloaded));
                }
                Admitted::Propose => match self.deduplicate(cx, at, &batch, keys) {
                    Ok(filtered) => proposed.push(Part { number: part, sent: batch, batch: filtered }),
                    Err(stored) => parts[part] = Some(Ok(stored)),
                },
                Admitted::Written(outcome) => parts[part] = Some(Ok(Acked::Written(outcome))),
                // These sequences were dropped for an outbox worker, but this request is not served as a worker's.
                Admitted::Dropped => parts[part] = Some(Err(Refusal::OutOfOrderSequenceNumber)),
                Admitted::Refused(refusal) => parts[part] = Some(Err(refusal)),
                Admitted::InFlight(ticket, slot) => {
                    if self.produces.unknown.contains(&ticket) || !self.proposals.join(ticket, slot, (token, part)) {
                        parts[part] = Some(Err(Refusal::FateUnknown));
                    }
                }
            }
        }
        self.stats.count_fenced(parts.iter().flatten());
        let missing = parts.iter().filter(|part| part.is_none()).count();
        if missing == 0 {
            return cx.reply(token, Response::Produced(parts.into_iter().flatten().collect()));
        }
        self.produces.calls.insert(token, ProduceCall { parts, missing, proved: false });
        self.propose_split(cx, token, proposed);
    }

    /// Removes duplicates from an admitted batch. Returns `Err` with the ack if nothing needs to be proposed.
    fn deduplicate(
        &mut self,
        cx: &EventContext<'_>,
        at: TopicPartition,
        sent: &RecordBatch,
        keys: Option<SentKeys>,
    ) -> Result<Batch, Acked> {
        let Some(keys) = keys else { return Ok(Batch::new(at, sent)) };
        let records = keys.keys.len() as u64;
        match self.produces.dedupe.deduplicate(cx.machine, cx.now.wall_ms, at, sent, keys) {
            Deduplicated::Propose(batch) => {
                let dropped = batch.keys.as_ref().map_or(0, |keys| keys.dropped().len());
                self.stats.duplicates += dropped as u64;
                Ok(batch)
            }
            Deduplicated::Stored(outcome) => {
                self.stats.duplicates += records;
                Err(Acked::Written(outcome))
            }
        }
    }

    /// Proposes batches in as few entries as the entry size limit allows.
    fn propose_split(&mut self, cx: &mut EventContext<'_>, token: Token, parts: Vec<Part>) {
        let mut entry: Vec<Part> = Vec::new();
        let mut entry_bytes = 0;
        for part in parts {
            let cost = part.batch.size_bytes() + limits::ENTRY_OVERHEAD_BYTES;
            if !entry.is_empty() && entry_bytes + cost > self.settings.entry_bytes_max {
                self.propose_batches(cx, token, std::mem::take(&mut entry));
                entry_bytes = 0;
            }
            entry_bytes += cost;
            entry.push(part);
        }
        if !entry.is_empty() {
            self.propose_batches(cx, token, entry);
        }
    }

    fn propose_batches(&mut self, cx: &mut EventContext<'_>, token: Token, entry: Vec<Part>) {
        let batches = entry.iter().map(|part| part.batch.clone()).collect();
        let gap = |part: &Part| self.produces.admission.gap_before(cx.machine, part.batch.to, &part.sent);
        let gaps: Vec<Gap> = entry.iter().filter_map(gap).collect();
        let waiters = entry.iter().map(|part| vec![(token, part.number)]).collect();
        let command = match gaps.is_empty() {
            true => Command::Produce(batches),
            false => Command::ProduceBehind(ProduceBehind { gaps, batches }),
        };
        let ticket = self.proposals.propose(cx, command, Purpose::Produce(waiters));
        self.produces.dedupe.proposed(ticket, entry.iter().map(|part| &part.batch));
        for (slot, part) in entry.iter().enumerate() {
            self.produces.admission.proposed(cx.machine, ticket, slot, part.batch.to, &part.sent);
            if part.batch.keys.as_ref().is_some_and(|keys| !keys.dropped().is_empty()) {
                self.produces.admission.was_cut(part.batch.to, &part.sent);
            }
        }
    }

    /// Handles an applied Produce entry.
    pub fn produce_applied(
        &mut self,
        cx: &mut EventContext<'_>,
        ticket: Ticket,
        slots: Vec<Vec<(Token, usize)>>,
        outcome: Outcome,
    ) {
        let Outcome::Produced(mut results) = outcome else { unreachable!("a Produce entry has a Produced outcome") };
        let gap = Err(Refusal::OutOfOrderSequenceNumber);
        if results.contains(&gap) {
            // If the broker dropped the missing batches, return a retriable error: a gap is fatal for some producers.
            let behind = self.produces.admission.behind_dropped(cx.machine, ticket);
            let ours = results.iter_mut().enumerate().filter(|(slot, result)| **result == gap && behind.contains(slot));
            ours.for_each(|(_, result)| *result = Err(Refusal::Overloaded));
        }
        self.produces.settle_produce(cx.machine, ticket);
        self.stats.count_fenced(results.iter());
        for (waiters, result) in slots.into_iter().zip(results) {
            for (token, part) in waiters {
                if let Some(call) = self.produces.calls.get_mut(&token) {
                    call.proved = true;
                }
                self.produces.resolve(cx, token, part, result.map(Acked::Written));
            }
        }
    }

    fn outbox_handler(&mut self) -> OutboxHandler<'_> {
        OutboxHandler {
            outbox: self.outbox,
            proposals: self.proposals,
            admission: &mut self.produces.admission,
            dedupe: &mut self.produces.dedupe,
            earlier_terms: self.earlier_terms,
            stats: self.stats,
            groups: self.groups,
            settings: self.settings,
        }
    }
}
