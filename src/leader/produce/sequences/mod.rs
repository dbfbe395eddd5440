//! Validates the sequences of idempotent batches outside transactions, against both applied and in-flight batches.
//!
//! The rules are in `state::producers`. They are run here on an *overlay*: the applied producer state plus the batches
//! in flight. They run again when the entry is applied, so if the overlay was wrong because an entry was discarded, the
//! producer retries and no batch is written out of order.
//!
//! Batches of an outbox worker that were acknowledged and then dropped still advance the expected sequence. See `gaps`.

mod first_batch;
mod gaps;

use std::collections::{BTreeMap, VecDeque};

use super::check_size;
use crate::leader::Ticket;
use crate::leader::request::Acked;
use crate::state::Machine;
use crate::state::command::ProduceOutcome;
use crate::state::producers::{PartitionProducer, Verdict, WrittenBatch, judge_behind};
use crate::types::{Offset, ProducerIdAndEpoch, RecordBatch, Refusal, TopicPartition};

/// The decision on a non-transactional batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::leader) enum Admitted {
    /// Propose it.
    Propose,
    /// It is written already.
    Written(ProduceOutcome),
    /// It is a retry of a batch in flight, given by its proposal and its index there.
    InFlight(Ticket, usize),
    /// It is a retry of a batch that was acknowledged and dropped. It is acknowledged again.
    Dropped,
    /// It may not be written.
    Refused(Refusal),
}

/// A batch in flight.
#[derive(Debug)]
struct Pending {
    ticket: Ticket,
    slot: usize,
    epoch: i16,
    batch: WrittenBatch,
}

/// The state of a producer in a partition where it has batches in flight or a sequence gap.
#[derive(Debug)]
struct Overlay {
    /// The applied state plus the batches in flight.
    state: PartitionProducer,
    pending: VecDeque<Pending>,
    gap: Option<gaps::Dropped>,
    /// Duplicates were removed from a batch in flight. That batch is refused if their originals are lost meanwhile.
    is_cut: bool,
}

/// The overlays of all producers. Bounded by the proposals in flight, the staged bytes and
/// [`OUTBOX_GAPS_MAX`](crate::config::limits::OUTBOX_GAPS_MAX).
#[derive(Debug, Default)]
pub(in crate::leader) struct Admission {
    in_flight: BTreeMap<(i64, TopicPartition), Overlay>,
    by_ticket: BTreeMap<Ticket, Vec<(i64, TopicPartition)>>,
    /// The number of overlays with a gap.
    gaps: usize,
    beginnings: first_batch::Beginnings,
}

fn as_written(batch: &RecordBatch) -> WrittenBatch {
    WrittenBatch {
        first_sequence: batch.base_sequence(),
        last_sequence: batch.last_sequence(),
        crc: batch.crc(),
        base_offset: Offset(-1),
        timestamp_ms: batch.max_timestamp(),
    }
}

impl Admission {
    /// Checks a batch's partition, size and sequences. `node_max` is this node's `message.max.bytes`.
    pub fn admit(&self, machine: &Machine, at: TopicPartition, batch: &RecordBatch, node_max: u32) -> Admitted {
        if let Err(refusal) = check_size(machine, at, batch, node_max) {
            return Admitted::Refused(refusal);
        }
        if batch.is_transactional() {
            return Admitted::Refused(Refusal::InvalidTxnState);
        }
        self.validate(machine, at, batch)
    }

    /// Validates a batch for an existing partition.
    pub fn validate(&self, machine: &Machine, at: TopicPartition, batch: &RecordBatch) -> Admitted {
        let Some(producer) = batch.producer() else { return Admitted::Propose };
        if machine.transactions().owner_of(producer.producer_id).is_some() {
            // Kafka's ProducerAppendInfo: a transactional producer writes transactional batches only.
            return Admitted::Refused(Refusal::InvalidTxnState);
        }
        let overlay = self.in_flight.get(&(producer.producer_id, at));
        let same = |pending: &&Pending| pending.epoch == producer.epoch && pending.batch.is(batch);
        if let Some(original) = overlay.and_then(|overlay| overlay.pending.iter().find(same)) {
            return Admitted::InFlight(original.ticket, original.slot);
        }
        if let Some(known) = overlay.and_then(|overlay| overlay.gap).filter(|gap| gap.epoch == producer.epoch)
            && let Some(admitted) = known.validate(batch)
        {
            return admitted;
        }
        let gap = self.gap_before(machine, at, batch);
        match judge_behind(self.known(machine, producer.producer_id, at), gap.as_ref(), batch) {
            Verdict::New => Admitted::Propose,
            // Clients take this for success, but the sequences may be those of another producer.
            Verdict::Refused(Refusal::DuplicateSequenceNumber)
                if machine.may_be_shared(producer.producer_id, at.topic) =>
            {
                Admitted::Refused(Refusal::OutOfOrderSequenceNumber)
            }
            Verdict::Refused(refusal) => Admitted::Refused(refusal),
            // The duplicate exists only in the overlay, not in the log, so apply must decide.
            Verdict::Duplicate(offset) if offset < Offset(0) => Admitted::Propose,
            Verdict::Duplicate(offset) => Admitted::Written(duplicate(machine, at, batch, offset)),
        }
    }

    /// Notes that duplicates were dropped from a batch that was proposed.
    pub fn was_cut(&mut self, at: TopicPartition, batch: &RecordBatch) {
        if let Some(overlay) = self.in_flight.get_mut(&(batch.producer_id(), at)) {
            overlay.is_cut = true;
        }
    }

    /// Returns false if the batch must be retried because it could become the producer's first in the partition while
    /// an earlier batch was, or may still be, refused. See `transactions::begin`.
    pub fn may_begin(&mut self, machine: &Machine, now_ms: u64, at: TopicPartition, batch: &RecordBatch) -> bool {
        let key = (batch.producer_id(), at);
        if machine.producers().at(key.0, at).is_none() && self.in_flight.get(&key).is_some_and(|front| front.is_cut) {
            return false;
        }
        let known = batch.producer().is_none_or(|producer| self.known(machine, producer.producer_id, at).is_some());
        // After a gap, the earlier batches were acknowledged and will not be retried.
        known || self.gap_before(machine, at, batch).is_some() || self.beginnings.may_begin(now_ms, at, batch)
    }

    /// Returns false if a transaction's first batch in a partition must be retried, as an earlier one may be refused.
    pub fn may_begin_staged(&mut self, now_ms: u64, at: TopicPartition, batch: &RecordBatch) -> bool {
        self.beginnings.may_begin(now_ms, at, batch)
    }

    /// Forgets the producer's refused batches when its transaction ends.
    pub fn ended(&mut self, producer_id: i64) {
        self.beginnings.forget(producer_id);
    }

    /// Records a batch that got a retriable error before validation, so that later batches do not overtake it.
    pub fn wait_for(&mut self, machine: &Machine, now_ms: u64, at: TopicPartition, batch: &RecordBatch) {
        let may_begin = |producer: ProducerIdAndEpoch| match batch.is_transactional() {
            true => {
                machine.producers().may_skip(producer) || machine.producers().at(producer.producer_id, at).is_none()
            }
            false => self.known(machine, producer.producer_id, at).is_none(),
        };
        if batch.producer().is_some_and(may_begin) {
            self.beginnings.wait_for(now_ms, at, batch);
        }
    }

    /// Notes that a batch was proposed.
    pub fn proposed(
        &mut self,
        machine: &Machine,
        ticket: Ticket,
        slot: usize,
        at: TopicPartition,
        batch: &RecordBatch,
    ) {
        let Some(producer) = batch.producer() else { return };
        let key = (producer.producer_id, at);
        let overlay = self.in_flight.entry(key).or_insert_with(|| Overlay {
            state: machine
                .producers()
                .at(producer.producer_id, at)
                .cloned()
                .unwrap_or_else(|| PartitionProducer::starting(producer.epoch)),
            pending: VecDeque::new(),
            gap: None,
            is_cut: false,
        });
        if overlay.pending.is_empty() {
            // An overlay that only holds a gap does not track the applied state, so refresh it.
            let applied = machine.producers().at(producer.producer_id, at).cloned();
            overlay.state = applied.unwrap_or_else(|| PartitionProducer::starting(producer.epoch));
        }
        let written = as_written(batch);
        overlay.state.write(producer.epoch, written);
        overlay.pending.push_back(Pending { ticket, slot, epoch: producer.epoch, batch: written });
        self.by_ticket.entry(ticket).or_default().push(key);
    }

    /// Removes an applied or discarded proposal from the overlays.
    pub fn settled(&mut self, machine: &Machine, ticket: Ticket) {
        for key in self.by_ticket.remove(&ticket).unwrap_or_default() {
            let Some(overlay) = self.in_flight.get_mut(&key) else { continue };
            overlay.pending.retain(|pending| pending.ticket != ticket);
            let applied = machine.producers().at(key.0, key.1);
            if overlay.gap.is_some_and(|gap| gap.is_passed(applied)) {
                overlay.gap = None;
                self.gaps -= 1;
            }
            if let Some(gap) = overlay.gap.as_mut() {
                gap.begin_behind(applied);
            }
            if overlay.pending.is_empty() {
                overlay.is_cut = false;
                if overlay.gap.is_none() {
                    self.in_flight.remove(&key);
                }
                continue;
            }
            // The replicated state may be ahead of the results reported so far. Skip batches that it already has.
            let held = |pending: &Pending| {
                let same = |batch: &WrittenBatch| {
                    (batch.first_sequence, batch.last_sequence, batch.crc)
                        == (pending.batch.first_sequence, pending.batch.last_sequence, pending.batch.crc)
                };
                applied.is_some_and(|applied| applied.epoch == pending.epoch && applied.batches.iter().any(same))
            };
            // Rebuild the overlay even without applied state, so that a discarded batch leaves no trace.
            let epoch = overlay.pending.front().map_or(0, |first| first.epoch);
            overlay.state = applied.cloned().unwrap_or_else(|| PartitionProducer::starting(epoch));
            for pending in overlay.pending.iter().filter(|pending| !held(pending)) {
                overlay.state.write(pending.epoch, pending.batch);
            }
        }
    }

    /// Clears everything at the end of a term.
    pub fn clear(&mut self) {
        *self = Self::default();
    }
}

/// Returns the result for a retry of a batch that is already written.
pub(in crate::leader) fn duplicate(
    machine: &Machine,
    at: TopicPartition,
    batch: &RecordBatch,
    offset: Offset,
) -> ProduceOutcome {
    machine.acknowledge_retry(at, machine.producers().at(batch.producer_id(), at), batch, offset)
}

/// Returns the ack for a staged batch.
pub(in crate::leader) fn staged(
    machine: &Machine,
    at: TopicPartition,
    batch: &RecordBatch,
    least_offset: Option<Offset>,
) -> Acked {
    let log_start_offset = machine.topics().partition(at).map_or(Offset(-1), |partition| partition.log_start_offset);
    Acked::Staged { log_start_offset, record_count: batch.record_count(), least_offset }
}
