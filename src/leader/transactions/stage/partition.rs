//! The batches of one transaction in one partition, ordered by sequence.
//!
//! A sequence gap is accepted here and fails the commit unless it is filled by then. A retry is stored once: it has the
//! same sequences and CRC, allowing for a timestamp that the client has changed. Any other overlap is different data
//! under the same sequences.
//!
//! Sequences wrap, so they are compared as distances from the *anchor*, the next sequence after those committed in this
//! epoch.
//!
//! These rules hold in commit order:
//!
//! - A transactional Produce never gets OUT_OF_ORDER_SEQUENCE_NUMBER or UNKNOWN_PRODUCER_ID. After those errors some
//!   clients restart their sequences and commit the rest.
//! - A batch behind one that its connection has refused for a transient reason gets the retriable NOT_ENOUGH_REPLICAS.
//!   librdkafka would take its acknowledgement for that of the refused batch too.
//! - At each partition, a transaction continues after the last committed sequence of its epoch, or starts at 0 if there
//!   is none. That holds even if the client changes from TV1 to TV2 within the epoch, as franz-go does.
//! - After a TV1 abort, a client may rewind or carry on. The next transaction may therefore start anywhere within the
//!   aborted sequences, or right after them. Its batches are new data, even where they reuse sequence numbers.
//!
//! In send order the last two rules hold too. But each replica checks a batch when it applies its step, as for an
//! idempotent producer. OUT_OF_ORDER_SEQUENCE_NUMBER is safe here, because no acknowledged batch can be lost. A
//! transaction works on a copy of its producer's sequences, which only a commit writes back.

use crate::state::Machine;
use crate::state::command::Batch;
use crate::state::producers::SEQUENCE_WINDOW;
use crate::types::record_batch::sequence_plus;
use crate::types::{Offset, ProducerIdAndEpoch, RecordBatch, TopicPartition};

/// Sequences are 31 bits wide.
const SEQUENCES: i64 = 1 << 31;

/// Identifies a batch by its sequences (as distances from the anchor), its CRC and its maximum timestamp.
#[derive(Clone, Copy, Debug)]
struct Span {
    first: i64,
    last: i64,
    crc: u32,
    max_timestamp: i64,
}

/// The result of inserting a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::leader) enum Inserted {
    /// It is new.
    Stored,
    /// The same batch is there already.
    Duplicate,
    /// Other data has the same sequences.
    Overlap,
}

/// The batches of one partition.
#[derive(Debug)]
pub(super) struct StagedPartition {
    anchor: i32,
    /// Sequences used by an aborted transaction of this epoch, as distances. A commit may start among or right after
    /// them.
    aborted: Option<(i64, i64)>,
    spans: Vec<Span>,
    /// One for each span while the stage is in memory. A logged stage keeps none.
    pub batches: Vec<Batch>,
    /// The lowest and highest sequence acknowledged, whether stored or not. An abort reports this range as skipped.
    acknowledged: Option<(i64, i64)>,
    /// Its batches are appended by their steps. It then has no spans, and apply checks the sequences.
    pub has_send_order: bool,
}

fn distance(anchor: i32, sequence: i32) -> i64 {
    (i64::from(sequence) - i64::from(anchor)).rem_euclid(SEQUENCES)
}

impl StagedPartition {
    pub fn new(machine: &Machine, producer: ProducerIdAndEpoch, at: TopicPartition) -> Self {
        let written = machine.producers().at(producer.producer_id, at).filter(|state| state.epoch == producer.epoch);
        let anchor = written.and_then(|state| state.last_sequence()).map_or(0, |last| sequence_plus(last, 1));
        let aborted = written.and_then(|state| state.aborted);
        let aborted = aborted.map(|(first, last)| {
            let first_at = distance(anchor, first);
            (first_at, first_at + distance(first, last))
        });
        // If nothing is written in this epoch, an aborted transaction may have used any sequences.
        let unknown = written.is_none() && machine.producers().may_skip(producer);
        let aborted = aborted.or_else(|| unknown.then_some((0, i64::from(SEQUENCE_WINDOW))));
        Self { anchor, aborted, spans: Vec::new(), batches: Vec::new(), acknowledged: None, has_send_order: false }
    }

    /// Returns how far the batch's first sequence is from the anchor.
    fn start_of(&self, batch: &RecordBatch) -> i64 {
        distance(self.anchor, batch.base_sequence())
    }

    /// Notes that the batch's sequences are acknowledged, and returns the first and last as distances.
    pub fn acknowledge(&mut self, batch: &RecordBatch) -> (i64, i64) {
        let first = self.start_of(batch);
        let last = first + i64::from(batch.last_offset_delta());
        self.cover(first, last);
        (first, last)
    }

    fn cover(&mut self, first: i64, last: i64) {
        let (low, high) = self.acknowledged.unwrap_or((first, last));
        self.acknowledged = Some((low.min(first), high.max(last)));
    }

    /// Notes sequences that were sent in send order, for an abort. Those of committed transactions are left out, or
    /// the abort would let a late retry be stored again.
    pub fn note_appended(&mut self, first_sequence: i32, last_sequence: i32) {
        self.has_send_order = true;
        let first = distance(self.anchor, first_sequence);
        if first < i64::from(SEQUENCE_WINDOW) {
            self.cover(first, first + distance(first_sequence, last_sequence));
        }
    }

    /// Inserts a batch in sequence order. `kept` is the batch to hold in memory, if the stage is not logged.
    pub fn insert(&mut self, batch: &RecordBatch, kept: Option<Batch>) -> Inserted {
        let (first, last) = self.acknowledge(batch);
        let at = self.spans.partition_point(|other| other.first < first);
        let next = self.spans.get(at);
        let is_retry_of = |other: &Span| {
            (other.first, other.last) == (first, last)
                && (other.crc == batch.crc() || other.crc == batch.crc_moved_to(other.max_timestamp))
        };
        if next.is_some_and(is_retry_of) {
            return Inserted::Duplicate;
        }
        if next.is_some_and(|other| other.first <= last) || at > 0 && self.spans[at - 1].last >= first {
            return Inserted::Overlap;
        }
        self.spans.insert(at, Span { first, last, crc: batch.crc(), max_timestamp: batch.max_timestamp() });
        if let Some(kept) = kept {
            self.batches.insert(at, kept);
        }
        Inserted::Stored
    }

    /// Frees the batches and keeps the acknowledged range.
    pub fn clear(&mut self) {
        (self.spans, self.batches) = (Vec::new(), Vec::new());
    }

    fn may_start_at(&self, first: i64) -> bool {
        first == 0 || self.aborted.is_some_and(|(low, high)| (low..=high + 1).contains(&first))
    }

    /// Returns whether the batches start at an allowed sequence and have no gap.
    pub fn is_whole(&self) -> bool {
        self.spans.first().is_none_or(|span| self.may_start_at(span.first))
            && self.spans.windows(2).all(|pair| pair[1].first == pair[0].last + 1)
    }

    /// Returns whether the batch may come first only because an aborted transaction used unknown sequences.
    pub fn begins_in_the_unknown(&self, batch: &RecordBatch) -> bool {
        let first = self.start_of(batch);
        let is_wide = |(low, high): (i64, i64)| high - low >= i64::from(SEQUENCE_WINDOW);
        first != 0 && self.aborted.is_some_and(is_wide) && self.may_start_at(first)
    }

    /// Returns the offset that an inserted batch gets if the transaction is appended at `end`.
    pub fn offset_from(&self, end: Offset, batch: &RecordBatch) -> Option<Offset> {
        self.acknowledged.map(|(first, _)| Offset(end.0 + self.start_of(batch) - first))
    }

    /// Returns the first and last sequence that were acknowledged.
    pub fn skipped(&self) -> Option<(i32, i32)> {
        let sequence = |at: i64| ((i64::from(self.anchor) + at) % SEQUENCES) as i32;
        self.acknowledged.map(|(low, high)| (sequence(low), sequence(high)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::TopicId;
    use crate::types::record_batch::sample;

    #[test]
    fn a_staged_batch_retried_with_new_timestamps_is_a_duplicate_but_other_data_is_an_overlap() {
        let producer = ProducerIdAndEpoch { producer_id: 7, epoch: 0 };
        let to = TopicPartition { topic: TopicId([1; 16]), partition: 0 };
        let mut partition = StagedPartition::new(&Machine::default(), producer, to);
        let first = sample::batch((7, 0), 0, 3, true, b"abc");
        assert_eq!(partition.insert(&first, None), Inserted::Stored);
        assert_eq!(partition.insert(&sample::stamped_later(&first, 400), None), Inserted::Duplicate);
        let other = sample::stamped_later(&sample::batch((7, 0), 0, 3, true, b"abd"), 400);
        assert_eq!(partition.insert(&other, None), Inserted::Overlap);
    }
}
