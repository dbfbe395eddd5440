//! Sequence gaps left by batches that were acknowledged to an outbox worker and then dropped (`leader/outbox`).
//!
//! The idempotent producer continues after the gap. The next entry with a batch of that producer and partition carries
//! the gap, so that apply remains a pure function of the log. Until then a gap exists only in memory. A new leader
//! infers it from the first batch that it sees ([`Admission::presume_lost`]).

use std::collections::BTreeSet;

use super::{Admission, Admitted, Overlay, Pending};
use crate::config::limits;
use crate::leader::Ticket;
use crate::state::Machine;
use crate::state::command::Gap;
use crate::state::producers::{PartitionProducer, SEQUENCE_WINDOW, sequences_between};
use crate::types::record_batch::sequence_plus;
use crate::types::trees::CollectTree;
use crate::types::{RecordBatch, Refusal, Term, TopicPartition};

/// A range of dropped sequences that follows the written ones.
#[derive(Clone, Copy, Debug)]
pub(super) struct Dropped {
    pub(super) epoch: i16,
    first: i32,
    last: i32,
    /// The first sequence that this leader acknowledged and dropped. Earlier ones are presumed lost with another
    /// leader.
    acked_from: i32,
}

/// Returns whether `to` is at or after `from`, allowing for wraparound.
fn reaches(from: i32, to: i32) -> bool {
    sequences_between(from, to) < SEQUENCE_WINDOW
}

impl Dropped {
    /// Decides on a batch that starts inside the gap: it is either a retry of a dropped batch, or out of order.
    pub(super) fn validate(&self, batch: &RecordBatch) -> Option<Admitted> {
        let first = batch.base_sequence();
        if !(reaches(self.first, first) && reaches(first, self.last)) {
            return None;
        }
        let acked = reaches(self.acked_from, first) && reaches(batch.last_sequence(), self.last);
        Some(if acked { Admitted::Dropped } else { Admitted::Refused(Refusal::OutOfOrderSequenceNumber) })
    }

    /// Shrinks the gap so that it starts after the batches that are written or in flight.
    pub(super) fn begin_behind(&mut self, known: Option<&PartitionProducer>) {
        let expected = known.and_then(|known| known.expected(self.epoch));
        if let Some(expected) = expected.filter(|at| reaches(self.first, *at) && reaches(*at, self.last)) {
            self.first = expected;
        }
    }

    /// Returns whether a batch after the gap has been written.
    pub(super) fn is_passed(&self, applied: Option<&PartitionProducer>) -> bool {
        applied.is_some_and(|applied| {
            applied.epoch > self.epoch
                || applied.epoch == self.epoch
                    && applied.last_sequence().is_some_and(|written| reaches(sequence_plus(self.last, 1), written))
        })
    }
}

impl Admission {
    /// Returns a producer's state in a partition, including the batches in flight.
    pub(super) fn known<'a>(
        &'a self,
        machine: &'a Machine,
        producer_id: i64,
        at: TopicPartition,
    ) -> Option<&'a PartitionProducer> {
        let overlay = self.in_flight.get(&(producer_id, at)).filter(|overlay| !overlay.pending.is_empty());
        overlay.map(|overlay| &overlay.state).or_else(|| machine.producers().at(producer_id, at))
    }

    /// Returns the gap that ends right before this batch. The batch's entry must carry it.
    pub fn gap_before(&self, machine: &Machine, at: TopicPartition, batch: &RecordBatch) -> Option<Gap> {
        let producer = batch.producer()?;
        let gap = self.in_flight.get(&(producer.producer_id, at))?.gap;
        let mut gap = gap.filter(|gap| gap.epoch == producer.epoch)?;
        gap.begin_behind(self.known(machine, producer.producer_id, at));
        let behind = batch.base_sequence() == sequence_plus(gap.last, 1);
        behind.then_some(Gap { at, producer, first: gap.first, last: gap.last })
    }

    /// Returns whether the batch before this one, from a worker's producer, was acknowledged and lost.
    pub fn is_behind_lost(&self, machine: &Machine, at: TopicPartition, batch: &RecordBatch) -> bool {
        let Some(producer) = batch.producer() else { return false };
        // The producer has no state here, yet this is not its first batch.
        let began_lost = batch.base_sequence() > 0 && self.known(machine, producer.producer_id, at).is_none();
        began_lost || self.gap_before(machine, at, batch).is_some()
    }

    /// Infers a gap for a worker that an earlier leader armed. If its producer's first batch in this term is ahead of
    /// the written sequences, the batches between were lost with that leader.
    ///
    /// They may instead have just been refused and be about to be retried. So this returns false until the batch itself
    /// has been refused once (see [`beginnings`](super::first_batch)).
    pub fn presume_lost(
        &mut self,
        machine: &Machine,
        (term, now_ms): (Term, u64),
        at: TopicPartition,
        batch: &RecordBatch,
    ) -> bool {
        let Some(producer) = batch.producer() else { return true };
        let key = (producer.producer_id, at);
        let Some(applied) = machine.producers().at(producer.producer_id, at) else { return true };
        if self.in_flight.contains_key(&key) || written_in(machine, term, at, applied) {
            return true;
        }
        let Some(expected) = applied.expected(producer.epoch) else { return true };
        let first = batch.base_sequence();
        let ahead = first >= 0 && first != expected && reaches(expected, first);
        if !ahead || self.gaps >= limits::OUTBOX_GAPS_MAX {
            return true;
        }
        if !self.beginnings.may_begin(now_ms, at, batch) {
            return false;
        }
        let last = if first == 0 { i32::MAX } else { first - 1 };
        self.note(machine, key, Dropped { epoch: producer.epoch, first: expected, last, acked_from: first });
        true
    }

    /// Records a batch that is acknowledged and dropped. Returns false if the limit on gaps is reached.
    pub fn drop_batch(&mut self, machine: &Machine, at: TopicPartition, batch: &RecordBatch) -> bool {
        let Some(producer) = batch.producer() else { return true };
        let key = (producer.producer_id, at);
        if self.gaps >= limits::OUTBOX_GAPS_MAX && self.in_flight.get(&key).is_none_or(|overlay| overlay.gap.is_none())
        {
            return false;
        }
        let (first, last) = (batch.base_sequence(), batch.last_sequence());
        let expected = self.known(machine, producer.producer_id, at).and_then(|known| known.expected(producer.epoch));
        let from = expected.filter(|expected| reaches(*expected, first)).unwrap_or(first);
        self.widen(machine, key, Dropped { epoch: producer.epoch, first: from, last, acked_from: first });
        true
    }

    /// Turns the batches staged under this ticket, which will never be written, into gaps.
    pub fn dropped(&mut self, machine: &Machine, ticket: Ticket) {
        let mut keys = self.by_ticket.get(&ticket).cloned().unwrap_or_default();
        keys.dedup();
        for key in keys {
            let Some(overlay) = self.in_flight.get(&key) else { continue };
            let of_it = || overlay.pending.iter().filter(|pending| pending.ticket == ticket);
            // Only the latest epoch needs a gap. No more batches of earlier epochs will come.
            let Some((epoch, last)) = of_it().next_back().map(|back| (back.epoch, back.batch.last_sequence)) else {
                continue;
            };
            let front = of_it().find(|pending| pending.epoch == epoch);
            let first = front.map_or(last, |front| front.batch.first_sequence);
            if overlay.gap.is_some() || self.gaps < limits::OUTBOX_GAPS_MAX {
                self.widen(machine, key, Dropped { epoch, first, last, acked_from: first });
            }
        }
        self.settled(machine, ticket);
    }

    /// Returns the indexes of the proposal's batches that directly follow a gap that arose after the proposal. Their
    /// entry does not carry the gap, but the entry of their retry will.
    pub fn behind_dropped(&self, machine: &Machine, ticket: Ticket) -> BTreeSet<usize> {
        let keys = self.by_ticket.get(&ticket).into_iter().flatten();
        let overlays = keys.filter_map(|key| Some((self.in_flight.get(key)?, machine.producers().at(key.0, key.1)?)));
        let behind = overlays.flat_map(|(overlay, applied)| {
            let passes = move |pending: &&Pending| {
                let gap = overlay.gap.filter(|gap| gap.epoch == pending.epoch);
                gap.is_some_and(|mut gap| {
                    gap.begin_behind(Some(applied));
                    applied.expected(gap.epoch) == Some(gap.first)
                        && pending.batch.first_sequence == sequence_plus(gap.last, 1)
                })
            };
            overlay.pending.iter().filter(move |pending| pending.ticket == ticket).filter(passes)
        });
        behind.map(|pending| pending.slot).collect_tree()
    }

    /// Forgets the gaps of producers without replicated state in the partition. Any sequence is accepted from those,
    /// and they may have exited with their workers.
    pub fn forget_gaps(&mut self, machine: &Machine) {
        let gone = |(id, at): &(i64, TopicPartition)| machine.producers().at(*id, *at).is_none();
        let before = self.in_flight.len();
        self.in_flight.retain(|key, overlay| !overlay.pending.is_empty() || !gone(key));
        self.gaps -= before - self.in_flight.len();
    }

    /// Records a gap, or extends the existing one in either direction. An entry can be lost after later batches were
    /// dropped.
    fn widen(&mut self, machine: &Machine, key: (i64, TopicPartition), dropped: Dropped) {
        let gap = self.in_flight.get(&key).and_then(|overlay| overlay.gap);
        let widened = match gap.filter(|gap| gap.epoch == dropped.epoch) {
            Some(gap) => {
                let in_front = !reaches(gap.first, dropped.first);
                let acked_from =
                    if in_front && gap.acked_from == gap.first { dropped.acked_from } else { gap.acked_from };
                Dropped {
                    first: if in_front { dropped.first } else { gap.first },
                    last: if reaches(gap.last, dropped.last) { dropped.last } else { gap.last },
                    acked_from,
                    ..gap
                }
            }
            None => dropped,
        };
        self.note(machine, key, widened);
    }

    fn note(&mut self, machine: &Machine, key: (i64, TopicPartition), gap: Dropped) {
        let overlay = self.in_flight.entry(key).or_insert_with(|| Overlay {
            state: machine
                .producers()
                .at(key.0, key.1)
                .cloned()
                .unwrap_or_else(|| PartitionProducer::starting(gap.epoch)),
            pending: std::collections::VecDeque::new(),
            gap: None,
            is_cut: false,
        });
        if overlay.gap.replace(gap).is_none() {
            self.gaps += 1;
        }
    }
}

/// Returns whether the producer's latest batch was written in this term, so that this leader saw all that followed.
fn written_in(machine: &Machine, term: Term, at: TopicPartition, applied: &PartitionProducer) -> bool {
    let last_term = machine.topics().partition(at).and_then(|partition| partition.leader_epochs.last());
    let newest = applied.batches.back().map(|batch| batch.base_offset);
    last_term.is_some_and(|(last, start)| *last == term && newest.is_some_and(|newest| newest >= *start))
}
