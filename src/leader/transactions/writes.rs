//! Handles the requests that add to an open transaction: AddPartitionsToTxn, AddOffsetsToTxn, TxnOffsetCommit and
//! transactional Produce.
//!
//! A transaction that the broker has aborted acknowledges everything and stores nothing. Only its EndTxn fails, because
//! some clients reset their sequences after a failed Produce and then commit. For the same reason a staged batch
//! never gets UNKNOWN_PRODUCER_ID or OUT_OF_ORDER_SEQUENCE_NUMBER. The exception is a transaction over the
//! size limit: its Produce is refused too, so that the client stops sending.
//!
//! The first of these requests opens the transaction and starts its timeout. A transaction is TV1 once it has seen
//! either Add request, Produce up to v11, or TxnOffsetCommit up to v4. Topics are staged by id, so a topic that is
//! deleted and recreated fails the commit.
//!
//! A Produce with an earlier epoch or producer id gets INVALID_PRODUCER_EPOCH, and with an unknown or expired one
//! INVALID_PRODUCER_ID_MAPPING.
//!
//! A staged batch has no offset yet. `api::produce` chooses what its client is told instead.

use std::sync::Arc;

use super::aborts::AbortCause;
use super::connections::Class;
use super::queue::TransactionHandler;
use super::stage::steps::Steps;
use super::stage::{Begin, Inserted, Place, Stage, StagedOffset, offset_cost};
use super::{Transactions, TxnCaller, is_lost, validate_producer};
use crate::config::limits;
use crate::leader::EventContext;
use crate::leader::groups::offsets::check_offset;
use crate::leader::produce::check_size;
use crate::leader::produce::sequences::{duplicate, staged};
use crate::leader::proposals::Purpose;
use crate::leader::request::{
    Acked, AddOffsetsToTxn, AddPartitionsToTxn, Caller, Produce, Response, Token, TxnOffsetCommit,
};
use crate::state::Machine;
use crate::state::command::{Command, FeatureLevel, TxnBegin};
use crate::state::transactions::TransactionalId;
use crate::types::{ProducerIdAndEpoch, RecordBatch, Refusal, SentKeys, TopicPartition};

/// Produce up to this version is TV1 (KIP-890).
const PRODUCE_TV1_MAX: i16 = 11;
/// TxnOffsetCommit up to this version is TV1 (KIP-890).
const TXN_OFFSET_COMMIT_TV1_MAX: i16 = 4;

impl TransactionHandler<'_> {
    /// Handles AddPartitionsToTxn.
    pub(super) fn add_partitions(
        &mut self,
        cx: &mut EventContext<'_>,
        id: &Arc<str>,
        caller: &Caller,
        token: Token,
        request: AddPartitionsToTxn,
    ) {
        let txn_caller = TxnCaller::new(caller, Class::Coordinator, request.producer, true);
        if !self.enter(cx, id, token, txn_caller) {
            return;
        }
        let topics = cx.machine.topics();
        let known = |at: &TopicPartition| topics.partition(*at).is_some();
        let parts = request.partitions.iter().map(|at| known(at).then_some(()).ok_or(Refusal::UnknownTopicOrPartition));
        let response = Response::Parts(parts.collect());
        self.transactions.update(id, |stage| stage.add_partitions(request.partitions.into_iter().filter(known)));
        self.bound_staged(cx, id);
        self.stage_handler().acknowledge_add(cx, id, (caller, token), response);
    }

    /// Handles AddOffsetsToTxn.
    pub(super) fn add_offsets(
        &mut self,
        cx: &mut EventContext<'_>,
        id: &Arc<str>,
        caller: &Caller,
        token: Token,
        request: &AddOffsetsToTxn,
    ) {
        let txn_caller = TxnCaller::new(caller, Class::Coordinator, request.producer, true);
        if !self.enter(cx, id, token, txn_caller) {
            return;
        }
        self.transactions.update(id, |stage| stage.add_group(&request.group));
        self.bound_staged(cx, id);
        self.stage_handler().acknowledge_add(cx, id, (caller, token), Response::Done);
    }

    /// Handles TxnOffsetCommit (KIP-447).
    pub(super) fn stage_offsets(
        &mut self,
        cx: &mut EventContext<'_>,
        id: &Arc<str>,
        caller: &Caller,
        token: Token,
        request: TxnOffsetCommit,
    ) {
        let tv1 = request.version <= TXN_OFFSET_COMMIT_TV1_MAX;
        let txn_caller = TxnCaller::new(caller, Class::Offsets, request.producer, tv1);
        let group = request.member.group.clone();
        if let Err(refusal) = validate_producer(cx.machine.transactions().get(id), txn_caller.producer) {
            return self.refuse_producer(cx, token, refusal);
        }
        if !self.transactions.is_in_time(id, txn_caller) {
            return cx.reply(token, Response::Close);
        }
        let added = |stage: &Stage| stage.added_groups.contains(&group);
        if txn_caller.tv1 && self.transactions.is_phantom(id, txn_caller.producer, added) {
            return cx.reply(token, Response::Refused(Refusal::InvalidTxnState));
        }
        if let Err(refusal) = self.open_stage(cx, id, txn_caller) {
            return cx.reply(token, Response::Refused(refusal));
        }
        let partitions = request.offsets.iter().map(|write| write.of);
        if let Err(refusal) = self.groups.check_txn_offset_commit(&request.member, partitions) {
            return self.answer_opened(cx, id, token, Response::Refused(refusal));
        }
        let Some(staged_bytes) = self.transactions.live(id).map(|stage| stage.offset_bytes) else {
            return self.stage_handler().acknowledge(
                cx,
                id,
                token,
                Response::Parts(vec![Ok(()); request.offsets.len()]),
            );
        };
        let stamp = self.proposals.next_stamp();
        let metadata_max = self.settings.offset_metadata_max_bytes;
        let request_bytes: usize = request.offsets.iter().map(|write| offset_cost(&group, write)).sum();
        if staged_bytes + request_bytes > self.settings.entry_bytes_max {
            // All offsets must fit into the commit entry, and these would not.
            let parts = vec![Err(Refusal::OffsetMetadataTooLarge); request.offsets.len()];
            return self.stage_handler().acknowledge(cx, id, token, Response::Parts(parts));
        }
        if !self.groups.has_members(&group) {
            self.expiry.saw_worker(cx, &group);
        }
        let mut parts = Vec::with_capacity(request.offsets.len());
        for write in request.offsets {
            let part = check_offset(cx.machine, self.queues, metadata_max, &group, &write);
            parts.push(part);
            if part.is_ok() {
                let offset = StagedOffset { write, member: request.member.clone(), stamp };
                self.transactions.update(id, |stage| stage.insert_offset(offset));
                self.transactions.by_group.entry(group.clone()).or_default().insert(id.clone());
            }
        }
        self.bound_staged(cx, id);
        self.stage_handler().acknowledge(cx, id, token, Response::Parts(parts));
    }

    /// Handles a transactional Produce.
    pub(super) fn stage_produce(
        &mut self,
        cx: &mut EventContext<'_>,
        id: &Arc<str>,
        caller: &Caller,
        token: Token,
        request: Produce,
    ) {
        let tv1 = request.version <= PRODUCE_TV1_MAX;
        let state = cx.machine.transactions().get(id);
        let validate = |(_, batch): &(TopicPartition, RecordBatch)| validate_batch(cx.machine, id, state, batch);
        let validated: Vec<Result<ProducerIdAndEpoch, Refusal>> = request.batches.iter().map(validate).collect();
        self.stats.count_fenced(validated.iter());
        let Some(producer) = validated.iter().find_map(|part| part.ok()) else {
            if let Some(producer) = request.refused.filter(|_| !tv1) {
                self.open_empty(cx, id, caller, producer);
            }
            let parts = validated.into_iter().map(|part| part.map(|_| unreachable!("none was accepted")));
            return self.answer_opened(cx, id, token, Response::Produced(parts.collect()));
        };
        let txn_caller = TxnCaller::new(caller, Class::Produce, producer, tv1);
        if !self.transactions.is_in_time(id, txn_caller) {
            return cx.reply(token, Response::Close);
        }
        let txn_caller = TxnCaller { appends: self.transactions.appends(cx.machine, id, &request), ..txn_caller };
        let mut parts = Vec::with_capacity(validated.len());
        for (number, ((at, batch), producer_epoch)) in request.batches.iter().zip(validated).enumerate() {
            let keys = request.keys.get(&number);
            parts.push(
                producer_epoch
                    .and_then(|_| self.stage_batch(cx, id, (caller, txn_caller, (token, number)), (*at, batch), keys)),
            );
        }
        self.bound_staged(cx, id);
        self.stage_handler().acknowledge(cx, id, token, Response::Produced(parts));
    }

    /// Opens the transaction for a TV2 Produce whose batches were all refused, so that its EndTxn finds one.
    fn open_empty(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>, caller: &Caller, producer: ProducerIdAndEpoch) {
        let txn_caller = TxnCaller::new(caller, Class::Produce, producer, false);
        if validate_producer(cx.machine.transactions().get(id), producer).is_ok()
            && self.transactions.is_in_time(id, txn_caller)
        {
            // If this fails there is no transaction, and the batches keep their own errors.
            let _opened = self.open_stage(cx, id, txn_caller);
        }
    }

    /// Aborts a transaction of which a batch was denied, so that no client commits the rest of it.
    pub(super) fn abort_denied(
        &mut self,
        cx: &mut EventContext<'_>,
        id: &Arc<str>,
        caller: &Caller,
        token: Token,
        producer: ProducerIdAndEpoch,
    ) {
        let txn_caller = TxnCaller::new(caller, Class::Produce, producer, true);
        if self.transactions.live(id).is_some_and(|stage| stage.producer == producer)
            && self.transactions.is_in_time(id, txn_caller)
        {
            self.stage_handler().abort_stage(cx, id, AbortCause::Denied);
        }
        cx.reply(token, Response::Done);
    }

    /// Answers a request that staged nothing but may have opened its transaction. The response waits until the log
    /// or the standby shows it as open.
    fn answer_opened(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>, token: Token, response: Response) {
        let stage = self.transactions.by_id.get(id).and_then(|transaction| transaction.stage.as_deref());
        if stage.is_some_and(|stage| !stage.place.is_memory() || stage.streamed.is_some()) {
            self.stage_handler().acknowledge(cx, id, token, response);
        } else {
            cx.reply(token, response);
        }
    }

    fn stage_batch(
        &mut self,
        cx: &mut EventContext<'_>,
        id: &Arc<str>,
        (caller, txn_caller, part): (&Caller, TxnCaller, (Token, usize)),
        (at, batch): (TopicPartition, &RecordBatch),
        keys: Option<&SentKeys>,
    ) -> Result<Acked, Refusal> {
        if let Some(written) = committed_before(cx.machine, at, batch) {
            return Ok(written);
        }
        if txn_caller.tv1
            && self.transactions.is_phantom(id, txn_caller.producer, |stage| stage.added_partitions.contains(&at))
        {
            return Err(Refusal::InvalidTxnState);
        }
        self.open_stage(cx, id, txn_caller)?;
        check_size(cx.machine, at, batch, self.settings.message_max_bytes)?;
        let Some(stage) = self.transactions.entry(id).stage.as_deref_mut() else { unreachable!("opened above") };
        // librdkafka treats an ack as covering all earlier batches, and would commit without any that were refused.
        if stage.begins_in_the_unknown(cx.machine, at, batch)
            && !self.produces.admission.may_begin_staged(cx.now.mono_ms, at, batch)
        {
            return Err(Refusal::Overloaded);
        }
        if txn_caller.appends && stage.is_live() && self.transactions.has_send_order(cx.machine, id, at) {
            return self.stage_handler().append_batch(cx, id, (txn_caller, part), (at, batch));
        }
        let principal = self.settings.principal_bytes_max.map(|_| caller.principal.clone());
        let insert = |stage: &mut Stage| {
            stage.principal = stage.principal.take().or(principal);
            (stage.insert(cx.machine, at, batch, keys), stage.aborted)
        };
        let Some((inserted, aborted)) = self.transactions.update(id, insert) else { unreachable!("opened above") };
        if inserted == Inserted::Overlap {
            self.stage_handler().abort_stage(cx, id, AbortCause::Overlap);
        }
        if aborted == Some(AbortCause::TooLarge) || inserted == Inserted::Stored && self.is_too_large(cx.machine, id) {
            self.stage_handler().abort_stage(cx, id, AbortCause::TooLarge);
            return Err(Refusal::PolicyViolation);
        }
        let least_offset = self.transactions.live(id).and_then(|stage| stage.least_offset(cx.machine, at, batch));
        Ok(staged(cx.machine, at, batch, least_offset))
    }

    /// Returns whether a stage that has just grown is over a size limit.
    ///
    /// The limits shared by all stages apply only to a stage that is large itself, so that one large transaction aborts
    /// no small one. At feature level 0 every node keeps logged batches in memory.
    fn is_too_large(&self, machine: &Machine, id: &str) -> bool {
        let Some(stage) = self.transactions.live(id) else { return false };
        let is_over = |own: usize, all: usize, max: usize| all > max && own > max / limits::LARGE_SHARE;
        let all = self.transactions.usage;
        stage.bytes > self.transactions.staging.txn_bytes_max
            || self.settings.principal_bytes_max.is_some_and(|max| self.transactions.by_principal.of(stage) > max)
            || stage.index_bytes > limits::LOGGED_INDEX_BYTES_MAX / 2
            || is_over(stage.index_bytes, all.index_bytes, limits::LOGGED_INDEX_BYTES_MAX)
            || machine.feature_level() < FeatureLevel::RESTARTS
                && is_over(stage.bytes, all.logged_bytes, self.settings.staged_bytes_max)
    }

    /// Validates the producer and the connection, and opens the stage. Returns false if the request was refused.
    fn enter(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>, token: Token, txn_caller: TxnCaller) -> bool {
        if let Err(refusal) = validate_producer(cx.machine.transactions().get(id), txn_caller.producer) {
            self.refuse_producer(cx, token, refusal);
            return false;
        }
        if !self.transactions.is_in_time(id, txn_caller) {
            cx.reply(token, Response::Close);
            return false;
        }
        if let Err(refusal) = self.open_stage(cx, id, txn_caller) {
            cx.reply(token, Response::Refused(refusal));
            return false;
        }
        true
    }

    /// Opens a stage for a validated request, unless one is open. Any TV1 request makes it a TV1 transaction, and one
    /// that appends makes it a logged one.
    fn open_stage(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>, txn_caller: TxnCaller) -> Result<(), Refusal> {
        let open = self.transactions.by_id.get(id).and_then(|transaction| transaction.stage.as_deref());
        if open.is_none_or(|stage| stage.producer != txn_caller.producer) {
            let state = cx.machine.transactions().get(id).ok_or(Refusal::InvalidProducerIdMapping)?;
            if self.expiry.expiring.contains(id) {
                return Err(Refusal::Overloaded);
            }
            // Close the stage of an older epoch. Its waiting requests get a retriable error.
            for (token, _) in
                self.stage_handler().close_stage(id).map(|mut stage| stage.take_acks()).unwrap_or_default()
            {
                cx.reply(token, Response::Refused(Refusal::FateUnknown));
            }
            let lost = is_lost(cx, id, state, txn_caller.tv1);
            if !lost && self.transactions.by_number.len() >= limits::STAGES_MAX {
                return Err(Refusal::Overloaded);
            }
            let number = self.transactions.next_number();
            let deadline_ms = cx.now.mono_ms + u64::try_from(state.timeout_ms).unwrap_or(0);
            let mut stage = Stage::new(txn_caller.producer, number, cx.now, deadline_ms);
            if lost {
                stage.abort(AbortCause::LeaderLost);
                self.transactions.aborts.report(id, AbortCause::LeaderLost);
            } else if txn_caller.appends || !self.transactions.opens_in_memory(cx, id, txn_caller.tv1) {
                stage.place = Place::Logged(Steps::default());
            } else if self.transactions.stream.is_some() {
                stage.streamed = Some(Box::default());
            }
            let move_ms = self.transactions.move_ms(&stage).filter(|_| !lost);
            self.transactions.entry(id).stage = Some(Box::new(stage));
            self.transactions.list(id);
            if let Some(check_ms) = move_ms {
                self.transactions.check_move_at(id, check_ms);
            }
        }
        if txn_caller.appends {
            // The request's acknowledgement proposes the step.
            self.transactions.begin_move(id);
        }
        let has_grant = txn_caller.tv1 && self.transactions.has_tv1_grant(cx, id);
        let stage = self.transactions.entry(id).stage.as_deref_mut().expect("opened above");
        if txn_caller.tv1 && !stage.is_tv1 {
            stage.is_tv1 = true;
            // A logged stage needs no begin marker: its steps show that it was open.
            if stage.is_live() && stage.place.is_memory() && !has_grant {
                let begin = TxnBegin { transactional_id: id.to_string(), producer: txn_caller.producer };
                let ticket = self.proposals.propose(cx, Command::TxnBegin(begin), Purpose::Begin(id.clone()));
                stage.begin = Begin::Proposed(ticket);
            }
        }
        Ok(())
    }

    fn refuse_producer(&mut self, cx: &mut EventContext<'_>, token: Token, refusal: Refusal) {
        self.stats.fenced += u64::from(refusal == Refusal::ProducerFenced);
        cx.reply(token, Response::Refused(refusal));
    }

    /// Aborts a stage that has grown beyond a limit, or moves it to the log.
    fn bound_staged(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>) {
        if self.transactions.live(id).is_some_and(Stage::is_too_wide) {
            self.stage_handler().abort_stage(cx, id, AbortCause::TooWide);
        }
        self.move_if_large(cx, id);
    }
}

impl Transactions {
    /// Returns whether a TV1 Produce or TxnOffsetCommit arrived after its transaction ended. That is so if this term
    /// has handled an EndTxn or InitProducerId for this epoch, and the request's partition or group was not added
    /// since.
    fn is_phantom(&self, id: &str, producer: ProducerIdAndEpoch, added: impl Fn(&Stage) -> bool) -> bool {
        let Some(transaction) = self.by_id.get(id) else { return false };
        // An aborted stage has forgotten what was added. It stores nothing, so any request may join it.
        let joins = |stage: &Stage| !stage.is_live() && stage.producer == producer || added(stage);
        transaction.handled == Some(producer) && !transaction.stage.as_deref().is_some_and(joins)
    }
}

/// Returns the producer id and epoch of a transactional batch, if they are exactly the id's current ones.
fn validate_batch(
    machine: &Machine,
    id: &str,
    state: Option<&TransactionalId>,
    batch: &RecordBatch,
) -> Result<ProducerIdAndEpoch, Refusal> {
    let state = state.ok_or(Refusal::InvalidProducerIdMapping)?;
    let producer_epoch = batch.producer().filter(|_| batch.is_transactional()).ok_or(Refusal::InvalidTxnState)?;
    if producer_epoch == state.producer {
        return Ok(producer_epoch);
    }
    let fenced = producer_epoch.producer_id == state.producer.producer_id
        || state.previous.is_some_and(|previous| previous.producer_id == producer_epoch.producer_id)
        || machine.transactions().owner_of(producer_epoch.producer_id) == Some(id);
    Err(if fenced { Refusal::InvalidProducerEpoch } else { Refusal::InvalidProducerIdMapping })
}

/// Returns the original ack if the batch is a late retry of one that an earlier transaction of this epoch committed.
fn committed_before(machine: &Machine, at: TopicPartition, batch: &RecordBatch) -> Option<Acked> {
    let written = machine.producers().at(batch.producer_id(), at)?.find(batch)?;
    Some(Acked::Written(duplicate(machine, at, batch, written.base_offset)))
}
