//! Handles a worker's Produce.
//!
//! A batch is staged and acknowledged, acknowledged and dropped, or served like any other client's. A stage is flushed
//! when it exceeds a size limit.
//!
//! A tainted worker's records are dropped for at most two minutes, or its session timeout if that is longer. The next
//! entry records the dropped sequences, so that an idempotent producer can continue.

use super::arming::OutboxHandler;
use super::producers::Sender;
use super::{Change, Fallback, MovedOn, Outbox, Stage, Taint, Worker, key};
use crate::config::limits;
use crate::leader::EventContext;
use crate::leader::produce::sequences::{Admitted, staged};
use crate::leader::request::{Acked, Caller, ClientKey, Produce};
use crate::state::command::Batch;
use crate::types::{RecordBatch, Refusal, SentKeys, TopicPartition};

/// How a Produce is served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::leader) enum ProduceMode {
    /// Like any other client's.
    Plain,
    /// Like any other client's, but after the batches that this worker had staged.
    Ordered(ClientKey),
    /// Staged and acknowledged.
    Stage(ClientKey),
    /// Acknowledged and dropped, because the worker will produce it again.
    Drop(ClientKey),
    /// Not executed, because its connection is superseded or from an earlier term.
    Late,
}

impl Worker {
    /// Returns whether its next commit will be refused, so that it will repeat what it produces now. This is assumed
    /// only for a limited time.
    fn awaits_notification(&self, now_ms: u64) -> bool {
        self.taint.is_some() && self.notified.is_empty() && now_ms < self.drop_until_ms
    }

    pub(super) fn drop_for_a_while(&mut self, now_ms: u64) {
        self.drop_until_ms = now_ms.saturating_add(self.session_timeout_ms.max(limits::OUTBOX_DROP_MS));
    }

    /// Returns whether a worker that is not armed has yet to rewind, and so will repeat what it produces now.
    fn awaits_rewind(&self, now_ms: u64) -> bool {
        let has_rewound = !self.rewound.is_empty() || !self.cleared.is_empty();
        self.taint.is_some() && !has_rewound && now_ms < self.drop_until_ms
    }
}

impl OutboxHandler<'_> {
    /// Decides how a Produce is served.
    pub fn produce_mode(&mut self, cx: &mut EventContext<'_>, caller: &Caller, request: &Produce) -> ProduceMode {
        let named = self.settings.outbox.may_arm(&caller.client_id);
        if !named && self.outbox.workers.is_empty() {
            return ProduceMode::Plain;
        }
        let key = key(caller);
        let Some(worker) = self.outbox.workers.get_mut(&key) else {
            if named {
                self.outbox.fall_back(cx, &key, Fallback::NotArmed);
            }
            return ProduceMode::Plain;
        };
        if worker.host != caller.host {
            self.outbox.fall_back(cx, &key, Fallback::OtherProducer);
            return ProduceMode::Plain;
        }
        let producer = request.batches.first().and_then(|(_, batch)| batch.producer());
        // In ordered mode too, where the end of a dropped batch would be written before its start.
        if worker.producers.is_outdated(producer, caller.connection) {
            return ProduceMode::Late;
        }
        let served = ProduceMode::Ordered(key.clone());
        let stages = worker.arming.as_ref().map(|arming| arming.ordered);
        // If fusing is off for this client, nothing guarantees that it produces dropped records again.
        let drops = named && worker.awaits_rewind(cx.now.mono_ms);
        let mode = match stages {
            Some(None) => ProduceMode::Stage(key.clone()),
            Some(Some(why)) => {
                // The staged batches must be written before this one.
                self.flush_handler().flush(cx, &key);
                self.outbox.fall_back(cx, &key, why);
                return served;
            }
            None if drops => ProduceMode::Drop(key.clone()),
            None => {
                let why = if self.groups.live(&key).nth(1).is_some() {
                    Fallback::Ambiguous
                } else if worker.taint.is_some() && worker.cleared.is_empty() {
                    Fallback::Tainted
                } else {
                    Fallback::NotArmed
                };
                self.outbox.fall_back(cx, &key, why);
                return served;
            }
        };
        if !self.earlier_terms.note(caller.connection) {
            return ProduceMode::Late;
        }
        let sender = worker.producers.note(producer, caller.connection);
        if worker.moved_on == MovedOn::Renotified {
            let before = self.groups.live(&key).next().map(|(_, member)| member.clone());
            worker.moved_on = MovedOn::Produced { before, host: caller.host.clone() };
        }
        let would_commit = worker.stage.is_some() && !worker.awaits_notification(cx.now.mono_ms);
        if would_commit && self.check_stage(cx, &key, sender) { ProduceMode::Drop(key) } else { mode }
    }

    /// Drops or flushes a stage that may hold a request from before the rewind. Returns whether it was dropped.
    fn check_stage(&mut self, cx: &mut EventContext<'_>, key: &ClientKey, sender: Sender) -> bool {
        match sender {
            Sender::Current => {}
            Sender::NewEpoch => self.taint(cx, key, Taint::AskedAgain),
            // A taint would fail every batch of a worker that opens a second producer for each.
            Sender::NewProducer => self.flush_handler().flush(cx, key),
        }
        sender == Sender::NewEpoch
    }

    /// Stages or drops a batch and returns its result. Returns `None` if it is served like any other client's.
    /// `txn_bytes` is the part of the memory budget that transactions use.
    pub fn stage_or_drop(
        &mut self,
        cx: &mut EventContext<'_>,
        mode: &ProduceMode,
        at: TopicPartition,
        batch: &RecordBatch,
        keys: Option<&SentKeys>,
        txn_bytes: usize,
    ) -> Option<Result<Acked, Refusal>> {
        let (key, stages, mut drops) = match mode {
            ProduceMode::Plain | ProduceMode::Late => return None,
            ProduceMode::Ordered(key) => (key, false, false),
            ProduceMode::Stage(key) => (key, true, false),
            ProduceMode::Drop(key) => (key, false, true),
        };
        let of_earlier_term = self.outbox.workers.get(key)?.of_earlier_term;
        let now = (cx.term, cx.now.mono_ms);
        if of_earlier_term && !drops && !self.admission.presume_lost(cx.machine, now, at, batch) {
            return Some(Err(Refusal::Overloaded));
        }
        // The worker may be armed again after losing earlier records. Readers must not see the later ones first.
        drops |= self.settings.outbox.may_arm(&key.1)
            && self.outbox.workers.get(key)?.awaits_notification(cx.now.mono_ms)
            && self.admission.is_behind_lost(cx.machine, at, batch);
        match self.admission.admit(cx.machine, at, batch, self.settings.message_max_bytes) {
            Admitted::Dropped => Some(Ok(staged(cx.machine, at, batch, None))),
            _ if !stages && !drops => None,
            Admitted::Written(outcome) => Some(Ok(Acked::Written(outcome))),
            Admitted::InFlight(ticket, _) => {
                let worker = self.outbox.workers.get(key)?;
                let mut own = worker.in_flight.values().filter_map(|entry| entry.stage);
                let own = worker.stage.as_ref().is_some_and(|stage| stage.ticket == ticket) || own.any(|t| t == ticket);
                own.then(|| Ok(staged(cx.machine, at, batch, None)))
            }
            // While dropping, a batch after a sequence gap is dropped too.
            Admitted::Propose | Admitted::Refused(Refusal::OutOfOrderSequenceNumber) if drops => {
                self.outbox.stats.dropped_batches += 1;
                let noted = self.admission.drop_batch(cx.machine, at, batch);
                let worker = self.outbox.workers.get_mut(key)?;
                worker.note_loss(cx.now.mono_ms);
                if !worker.notified.is_empty() {
                    // The earlier notification does not cover this loss.
                    worker.forget_notifications();
                    worker.notified_again = false;
                    worker.taint = Some(Taint::NotBegunAnew);
                    worker.drop_for_a_while(cx.now.mono_ms);
                    Outbox::note(cx, key, Change::Tainted(Taint::NotBegunAnew));
                }
                Some(if noted { Ok(staged(cx.machine, at, batch, None)) } else { Err(Refusal::Overloaded) })
            }
            Admitted::Propose if !self.admission.may_begin(cx.machine, cx.now.mono_ms, at, batch) => {
                Some(Err(Refusal::Overloaded))
            }
            Admitted::Propose => self.stage_worker_batch(cx, key, at, batch, keys, txn_bytes),
            Admitted::Refused(refusal) => Some(Err(refusal)),
        }
    }

    /// Stages a batch if it fits. Otherwise flushes the stage and serves the worker like any client until it commits.
    fn stage_worker_batch(
        &mut self,
        cx: &mut EventContext<'_>,
        key: &ClientKey,
        at: TopicPartition,
        batch: &RecordBatch,
        keys: Option<&SentKeys>,
        txn_bytes: usize,
    ) -> Option<Result<Acked, Refusal>> {
        let staged_batch = Batch::new(at, batch).with_sent_keys(keys);
        let cost = staged_batch.size_bytes() + limits::ENTRY_OVERHEAD_BYTES;
        let worker = self.outbox.workers.get(key)?;
        let staged_bytes = worker.stage.as_ref().map_or(0, |stage| stage.bytes);
        let all_bytes = self.outbox.staged_bytes + txn_bytes;
        let over =
            staged_bytes + cost > self.settings.entry_bytes_max || all_bytes + cost > self.settings.staged_bytes_max;
        if over || worker.arming.as_ref()?.ordered.is_some() {
            self.flush_handler().flush(cx, key);
            self.outbox.workers.get_mut(key)?.arming.as_mut()?.ordered.get_or_insert(Fallback::OverCap);
            self.outbox.fall_back(cx, key, Fallback::OverCap);
            return None;
        }
        let gap = self.admission.gap_before(cx.machine, at, batch);
        let worker = self.outbox.workers.get_mut(key)?;
        let due_ms = cx.now.mono_ms.saturating_add(self.settings.outbox.flush_ms);
        if worker.stage.is_none() {
            let ticket = self.proposals.reserve();
            worker.stage =
                Some(Stage { ticket, batches: Vec::new(), gaps: Vec::new(), bytes: 0, due_ms, overdue: false });
            self.outbox.due.insert((due_ms, key.clone()));
        }
        let stage = worker.stage.as_mut()?;
        self.admission.proposed(cx.machine, stage.ticket, stage.batches.len(), at, batch);
        stage.batches.push(staged_batch);
        stage.gaps.extend(gap);
        stage.bytes += cost;
        self.outbox.staged_bytes += cost;
        Some(Ok(staged(cx.machine, at, batch, None)))
    }

    /// Drops the worker's stage and ends its arming. If records were lost, its next commit gets UNKNOWN_MEMBER_ID.
    pub(super) fn taint(&mut self, cx: &mut EventContext<'_>, key: &ClientKey, why: Taint) {
        self.drop_stage(cx, key);
        let Some(worker) = self.outbox.workers.get_mut(key) else { return };
        // An entry in flight may still fail, and would not taint the next incarnation.
        if why != Taint::MemberGone || !worker.in_flight.is_empty() {
            worker.note_loss(cx.now.mono_ms);
        }
        worker.lift_taint();
        worker.taint = Some(why);
        worker.fetched.clear();
        worker.arming = None;
        worker.incarnation += 1;
        worker.drop_for_a_while(cx.now.mono_ms);
        worker.noted = None;
        Outbox::note(cx, key, Change::Tainted(why));
    }

    /// Drops the stage without writing it.
    pub(super) fn drop_stage(&mut self, cx: &EventContext<'_>, key: &ClientKey) {
        if let Some(stage) = self.outbox.take_stage(key) {
            self.outbox.stats.dropped_batches += stage.batches.len() as u64;
            self.admission.dropped(cx.machine, stage.ticket);
            if let Some(worker) = self.outbox.workers.get_mut(key) {
                worker.note_loss(cx.now.mono_ms);
            }
        }
    }
}
