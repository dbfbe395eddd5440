//! Idempotence state: the last batches that each producer wrote to each partition.
//!
//! The log alone determines this state. [`judge`] checks the sequences of non-transactional batches. The leader calls
//! it on applied and in-flight state, and apply calls it again on applied state. [`may_start`] checks the first batch
//! of a transaction in a partition.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::ages::{Age, ByAge};
use super::command::Gap;
use super::ordered::{ordered, packed};
use super::topics::Topics;
use crate::types::record_batch::sequence_plus;
use crate::types::{Offset, ProducerIdAndEpoch, RecordBatch, Refusal, TopicPartition};

/// Batches kept per producer and partition to recognise retries (Kafka's `ProducerStateEntry.NUM_BATCHES_TO_RETAIN`).
pub const BATCHES_REMEMBERED: usize = 5;

/// Sequences wrap, so those up to this far behind count as past and all others as future.
pub const SEQUENCE_WINDOW: i32 = 1 << 30;

/// About the memory of a producer with the first node of its tree, and of each of its partitions.
const PRODUCER_BYTES: usize = 1_000;
const PARTITION_BYTES: usize = 250;

/// One remembered batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrittenBatch {
    /// Sequence of its first record.
    pub first_sequence: i32,
    /// Sequence of its last record.
    pub last_sequence: i32,
    /// Its CRC as sent. A batch with the same sequences and another CRC holds different data.
    pub crc: u32,
    /// Offset of its first record.
    pub base_offset: Offset,
    /// Greatest timestamp, or the broker's time.
    pub timestamp_ms: i64,
}

impl WrittenBatch {
    /// Returns whether `batch` is a retry of this one, allowing for a new client timestamp. Under `LogAppendTime` the
    /// client's timestamp is not stored, so the CRC must be equal.
    pub fn is(&self, batch: &RecordBatch) -> bool {
        self.first_sequence == batch.base_sequence()
            && self.last_sequence == batch.last_sequence()
            && (self.crc == batch.crc() || self.crc == batch.crc_moved_to(self.timestamp_ms))
    }
}

/// One producer's state at one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionProducer {
    /// The epoch that wrote last.
    pub epoch: i16,
    /// The last batches of that epoch, oldest first; at most [`BATCHES_REMEMBERED`].
    pub batches: VecDeque<WrittenBatch>,
    /// The first sequence of the range that was written in this epoch but is no longer in `batches`. A batch inside
    /// that range is an old duplicate. A batch before it may never have been written, so it is out of order.
    pub forgotten_from: Option<i32>,
    /// One interval of sequences (first, last) that was acknowledged in a transaction and aborted.
    pub aborted: Option<(i32, i32)>,
}

/// The result of the sequence check on a non-transactional batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The batch is next in sequence, and is appended.
    New,
    /// The batch was already written at this offset. It is acknowledged but not written again.
    Duplicate(Offset),
    /// It must not be written.
    Refused(Refusal),
}

/// Checks the epoch and sequences of a non-transactional batch against its producer's state in the partition.
pub fn judge(last: Option<&PartitionProducer>, batch: &RecordBatch) -> Verdict {
    let Some(producer) = batch.producer() else { return Verdict::New };
    if producer.epoch < 0 || batch.base_sequence() < 0 {
        return Verdict::Refused(Refusal::InvalidRecord);
    }
    // An unknown or expired producer may start at any sequence (KIP-360).
    let Some(last) = last else { return Verdict::New };
    match producer.epoch.cmp(&last.epoch) {
        std::cmp::Ordering::Less => Verdict::Refused(Refusal::InvalidProducerEpoch),
        std::cmp::Ordering::Greater if batch.base_sequence() == 0 => Verdict::New,
        std::cmp::Ordering::Greater => Verdict::Refused(Refusal::OutOfOrderSequenceNumber),
        std::cmp::Ordering::Equal => last.check_sequence(batch),
    }
}

/// Works like [`judge`], but also accepts a batch that starts right after `gap`, if the written sequences end right
/// before it. A gap is a range that the outbox acknowledged and then dropped (`leader/outbox`).
pub fn judge_behind(last: Option<&PartitionProducer>, gap: Option<&Gap>, batch: &RecordBatch) -> Verdict {
    let passes = |gap: &&Gap| {
        batch.producer() == Some(gap.producer)
            && batch.base_sequence() == sequence_plus(gap.last, 1)
            && last.is_some_and(|last| last.expected(gap.producer.epoch) == Some(gap.first))
    };
    if gap.filter(passes).is_some() { Verdict::New } else { judge(last, batch) }
}

/// Returns whether the first batch of a transaction in a partition may start at `first_sequence`.
///
/// It must follow the last committed sequence of this epoch, or start at 0 if the epoch has committed nothing. After an
/// abort, a client may rewind to that point, continue after the aborted range, or restart inside that range.
pub fn may_start(last: Option<&PartitionProducer>, epoch: i16, first_sequence: i32) -> bool {
    let Some(last) = last.filter(|last| last.epoch == epoch) else { return first_sequence == 0 };
    let expected = last.last_sequence().map_or(0, |sequence| sequence_plus(sequence, 1));
    let inside_aborted = last.aborted.is_some_and(|(first, end)| {
        sequences_between(first, first_sequence) <= sequences_between(first, sequence_plus(end, 1))
    });
    first_sequence == expected || inside_aborted
}

/// Returns the wrapping distance from `from` up to `to`, between 0 and 2³¹−1.
pub fn sequences_between(from: i32, to: i32) -> i32 {
    let steps = (i64::from(to) - i64::from(from)).rem_euclid(i64::from(i32::MAX) + 1);
    i32::try_from(steps).expect("a remainder of 2³¹ fits")
}

impl PartitionProducer {
    /// Returns the state of a producer that has written nothing at `epoch`.
    pub fn starting(epoch: i16) -> Self {
        Self { epoch, batches: VecDeque::new(), forgotten_from: None, aborted: None }
    }

    /// Returns the sequence of the last record written in this epoch, if any.
    pub fn last_sequence(&self) -> Option<i32> {
        self.batches.back().map(|batch| batch.last_sequence)
    }

    /// Returns the next sequence for `epoch`. Returns `None` if `epoch` is stale, or is current and has written
    /// nothing.
    pub fn expected(&self, epoch: i16) -> Option<i32> {
        match epoch.cmp(&self.epoch) {
            std::cmp::Ordering::Less => None,
            std::cmp::Ordering::Equal => self.last_sequence().map(|last| sequence_plus(last, 1)),
            std::cmp::Ordering::Greater => Some(0),
        }
    }

    /// Returns the stored batch of the same epoch that `batch` repeats.
    pub fn find(&self, batch: &RecordBatch) -> Option<&WrittenBatch> {
        self.batches.iter().filter(|_| batch.producer_epoch() == self.epoch).find(|written| written.is(batch))
    }

    fn check_sequence(&self, batch: &RecordBatch) -> Verdict {
        let (Some(oldest), Some(newest)) = (self.batches.front(), self.batches.back()) else { return Verdict::New };
        if batch.base_sequence() == sequence_plus(newest.last_sequence, 1) {
            return Verdict::New;
        }
        if let Some(original) = self.find(batch) {
            return Verdict::Duplicate(original.base_offset);
        }
        // Clients treat DUPLICATE_SEQUENCE_NUMBER as success, so it is only for sequences that were certainly written.
        let forgotten = self.forgotten_from.is_some_and(|from| {
            let length = sequences_between(from, oldest.first_sequence);
            sequences_between(from, batch.base_sequence()) < length
                && sequences_between(from, batch.last_sequence()) < length
        });
        let refusal = if forgotten { Refusal::DuplicateSequenceNumber } else { Refusal::OutOfOrderSequenceNumber };
        Verdict::Refused(refusal)
    }

    /// Records a batch that was written at `epoch`. The leader also calls this on its own copy for proposed batches.
    pub fn write(&mut self, epoch: i16, batch: WrittenBatch) {
        if epoch != self.epoch {
            *self = Self::starting(epoch);
        }
        if self.batches.len() == BATCHES_REMEMBERED
            && let Some(gone) = self.batches.pop_front()
        {
            let from = self.forgotten_from.unwrap_or(gone.first_sequence);
            let far = sequences_between(from, batch.first_sequence) >= SEQUENCE_WINDOW;
            self.forgotten_from = Some(if far { gone.first_sequence } else { from });
            // The range of sequences known to be written cannot span a gap.
            let next = self.batches.front().map_or(batch.first_sequence, |front| front.first_sequence);
            if next != sequence_plus(gone.last_sequence, 1) {
                self.forgotten_from = None;
            }
        }
        // Most producers that linger have written one batch.
        self.batches.reserve_exact(if self.batches.is_empty() { 1 } else { BATCHES_REMEMBERED - self.batches.len() });
        self.batches.push_back(batch);
        self.aborted = None;
        assert!(self.batches.len() <= BATCHES_REMEMBERED, "what is remembered is bounded");
    }

    /// Notes that the sequences `first..=last` were acknowledged at `epoch` and aborted.
    fn skip(&mut self, epoch: i16, first: i32, last: i32) {
        if epoch != self.epoch {
            *self = Self::starting(epoch);
        }
        let joined = self.aborted.filter(|(start, end)| {
            // A range that starts inside the previous one or right after it is merged with it.
            sequences_between(*start, first) <= sequences_between(*start, sequence_plus(*end, 1))
        });
        self.aborted = Some(match joined {
            Some((start, end)) if sequences_between(start, end) > sequences_between(start, last) => (start, end),
            Some((start, _)) => (start, last),
            None => (first, last),
        });
    }
}

/// One producer id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Producer {
    /// Per partition.
    #[serde(deserialize_with = "packed")]
    pub partitions: BTreeMap<TopicPartition, PartitionProducer>,
    /// The epoch in which a transaction with unknown sequences was aborted, or whose sequences have expired.
    /// Partitions without state for that epoch accept any first sequence.
    pub unknown_epoch: Option<i16>,
    /// Wall clock of the last write, for expiry.
    pub last_used_ms: i64,
}

impl Producer {
    /// Returns the estimated memory of its sequences.
    pub(crate) fn bytes(&self) -> usize {
        if self.partitions.is_empty() { 0 } else { PRODUCER_BYTES + PARTITION_BYTES * self.partitions.len() }
    }

    fn age(&self, producer_id: i64) -> Option<Age> {
        (!self.partitions.is_empty()).then(|| Age::new(self.last_used_ms, producer_id))
    }

    /// Returns its state in a partition. Whenever their number has doubled, it drops those of deleted topics.
    fn partition(&mut self, at: TopicPartition, epoch: i16, topics: &Topics) -> &mut PartitionProducer {
        if self.partitions.len() >= 16 && self.partitions.len().is_power_of_two() && !self.partitions.contains_key(&at)
        {
            self.partitions.retain(|of, _| topics.get(of.topic).is_some());
        }
        self.partitions.entry(at).or_insert_with(|| PartitionProducer::starting(epoch))
    }
}

/// The state of every producer id that has written, and the allocator of new ids.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Producers {
    #[serde(deserialize_with = "ordered")]
    by_id: imbl::OrdMap<i64, Arc<Producer>>,
    /// The next producer id to allocate.
    pub(super) next_producer_id: i64,
    /// The producers that have sequences, and the memory of those. Both are derived when a checkpoint is loaded.
    #[serde(skip)]
    by_age: ByAge,
    #[serde(skip)]
    bytes: usize,
}

impl Producers {
    /// Returns a producer's state, if it has any.
    pub fn get(&self, producer_id: i64) -> Option<&Producer> {
        self.by_id.get(&producer_id).map(|producer| &**producer)
    }

    /// Returns whether the first batch of `producer`'s transaction in a partition may start at `first_sequence`.
    pub fn may_start(&self, producer: ProducerIdAndEpoch, at: TopicPartition, first_sequence: i32) -> bool {
        let last = self.at(producer.producer_id, at).filter(|last| last.epoch == producer.epoch);
        may_start(last, producer.epoch, first_sequence) || last.is_none() && self.may_skip(producer)
    }

    /// Returns whether `producer` may have used any sequence in partitions where it has no state.
    pub fn may_skip(&self, producer: ProducerIdAndEpoch) -> bool {
        self.get(producer.producer_id).is_some_and(|known| known.unknown_epoch == Some(producer.epoch))
    }

    /// Returns a producer's state in one partition.
    pub fn at(&self, producer_id: i64, partition: TopicPartition) -> Option<&PartitionProducer> {
        self.get(producer_id)?.partitions.get(&partition)
    }

    /// Returns all producers, ordered by id.
    pub fn iter(&self) -> impl Iterator<Item = (i64, &Producer)> {
        self.by_id.iter().map(|(id, producer)| (*id, &**producer))
    }

    /// Returns the number of producers with state.
    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Allocates a new producer id at epoch 0.
    pub(super) fn fresh(&mut self) -> ProducerIdAndEpoch {
        let producer_id = self.next_producer_id;
        self.next_producer_id = producer_id.checked_add(1).expect("2⁶³ producer ids are never used up");
        ProducerIdAndEpoch { producer_id, epoch: 0 }
    }

    /// Returns the estimated memory of all sequences.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the producers with sequences that follow `cursor`, the longest idle first.
    pub(crate) fn oldest(&self, cursor: Option<Age>) -> impl Iterator<Item = (Age, &Producer)> {
        self.by_age.after(cursor).filter_map(|age| Some((age, self.get(age.producer_id)?)))
    }

    /// Derives what a checkpoint leaves out.
    pub(super) fn index(&mut self) {
        for (id, producer) in &self.by_id {
            self.by_age.replace(None, producer.age(*id));
            self.bytes += producer.bytes();
        }
    }

    /// Changes a producer that is used at this time, and may be new.
    fn edit(&mut self, now_ms: i64, producer_id: i64, change: impl FnOnce(&mut Producer)) {
        let producer = Arc::make_mut(self.by_id.entry(producer_id).or_default());
        let (age, bytes) = (producer.age(producer_id), producer.bytes());
        producer.last_used_ms = producer.last_used_ms.max(now_ms);
        change(producer);
        self.by_age.replace(age, producer.age(producer_id));
        self.bytes = self.bytes - bytes + producer.bytes();
    }

    pub(super) fn remove(&mut self, producer_id: i64) {
        if let Some(producer) = self.by_id.remove(&producer_id) {
            self.by_age.replace(producer.age(producer_id), None);
            self.bytes -= producer.bytes();
        }
    }

    pub(super) fn write(
        &mut self,
        now_ms: i64,
        by: ProducerIdAndEpoch,
        to: TopicPartition,
        batch: WrittenBatch,
        topics: &Topics,
    ) {
        self.edit(now_ms, by.producer_id, |it| it.partition(to, by.epoch, topics).write(by.epoch, batch));
    }

    /// Replaces a producer's state in a partition.
    pub(super) fn replace(
        &mut self,
        now_ms: i64,
        producer_id: i64,
        at: TopicPartition,
        state: &PartitionProducer,
        topics: &Topics,
    ) {
        self.edit(now_ms, producer_id, |it| it.partition(at, state.epoch, topics).clone_from(state));
    }

    pub(super) fn skip(
        &mut self,
        now_ms: i64,
        by: ProducerIdAndEpoch,
        at: TopicPartition,
        (first, last): (i32, i32),
        topics: &Topics,
    ) {
        self.edit(now_ms, by.producer_id, |it| it.partition(at, by.epoch, topics).skip(by.epoch, first, last));
    }

    /// Records the abort of a transaction whose sequences are unknown, so that the next one may skip ahead.
    pub(super) fn skip_unknown(&mut self, now_ms: i64, by: ProducerIdAndEpoch) {
        self.edit(now_ms, by.producer_id, |producer| {
            producer.unknown_epoch = Some(by.epoch);
            for state in producer.partitions.values_mut().filter(|state| state.epoch == by.epoch) {
                let expected = state.last_sequence().map_or(0, |last| sequence_plus(last, 1));
                state.aborted = Some((expected, sequence_plus(expected, SEQUENCE_WINDOW)));
            }
        });
    }

    fn of_epoch(&self, producer: ProducerIdAndEpoch) -> impl Iterator<Item = &PartitionProducer> {
        let states = self.get(producer.producer_id).into_iter().flat_map(|known| known.partitions.values());
        states.filter(move |state| state.epoch == producer.epoch)
    }

    /// Returns whether a transactional producer could go on after [`Self::clear`]. Its next sequences must be well
    /// within the window from 0.
    pub(super) fn may_clear(&self, current: ProducerIdAndEpoch) -> bool {
        self.of_epoch(current).all(|state| state.last_sequence() < Some(SEQUENCE_WINDOW / 2))
    }

    /// Drops a transactional producer's sequences. If its epoch has used any, as under TV1, it may go on with any.
    pub(super) fn clear(&mut self, current: ProducerIdAndEpoch) {
        let has_written = self.may_skip(current) || self.of_epoch(current).next().is_some();
        let last_used_ms = self.get(current.producer_id).map_or(0, |known| known.last_used_ms);
        self.remove(current.producer_id);
        if has_written {
            self.skip_unknown(last_used_ms, current);
        }
    }

    /// Removes all producers' state for deleted topics, as feature levels below 4 do.
    pub(super) fn forget_topics(&mut self, gone: impl Fn(&TopicPartition) -> bool) {
        let touched: Vec<i64> = self.iter().filter(|(_, p)| p.partitions.keys().any(&gone)).map(|(id, _)| id).collect();
        for id in touched {
            self.edit(i64::MIN, id, |producer| producer.partitions.retain(|partition, _| !gone(partition)));
            if self.get(id).is_some_and(|left| left.partitions.is_empty() && left.unknown_epoch.is_none()) {
                self.remove(id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::record_batch::sample;

    fn state(epoch: i16, batches: &[(i32, i32)]) -> PartitionProducer {
        let mut state = PartitionProducer::starting(epoch);
        for (at, (first, count)) in batches.iter().enumerate() {
            let sent = sample::batch((7, epoch), *first, *count, false, b"x");
            let written = WrittenBatch {
                first_sequence: *first,
                last_sequence: sent.last_sequence(),
                crc: sent.crc(),
                base_offset: Offset(at as i64 * 100),
                timestamp_ms: sent.max_timestamp(),
            };
            state.write(epoch, written);
        }
        state
    }

    fn sent(epoch: i16, first: i32, count: i32, body: &[u8]) -> RecordBatch {
        sample::batch((7, epoch), first, count, false, body)
    }

    #[test]
    fn a_never_written_earlier_sequence_gets_out_of_order_sequence_number() {
        // The first batch was lost with its connection, so the second arrived first. The client would take
        // DUPLICATE_SEQUENCE_NUMBER for success.
        let started_at_10 = state(0, &[(10, 5)]);
        let verdict = judge(Some(&started_at_10), &sent(0, 0, 10, b"x"));
        assert_eq!(verdict, Verdict::Refused(Refusal::OutOfOrderSequenceNumber));
    }

    #[test]
    fn only_a_batch_older_than_the_last_five_gets_duplicate_sequence_number() {
        let seven = state(0, &[(0, 5), (5, 5), (10, 5), (15, 5), (20, 5), (25, 5), (30, 5)]);
        let refused = |first, count| judge(Some(&seven), &sent(0, first, count, b"x"));
        assert_eq!(refused(5, 5), Verdict::Refused(Refusal::DuplicateSequenceNumber));
        assert_eq!(refused(10, 5), Verdict::Duplicate(Offset(200)));
        assert_eq!(refused(8, 5), Verdict::Refused(Refusal::OutOfOrderSequenceNumber), "overlaps a remembered one");
        assert_eq!(refused(36, 1), Verdict::Refused(Refusal::OutOfOrderSequenceNumber));
    }

    #[test]
    fn duplicate_and_next_batches_are_recognised_across_sequence_wraparound() {
        let at_edge = state(0, &[(i32::MAX - 4, 3), (i32::MAX - 1, 4)]);
        assert_eq!(at_edge.last_sequence(), Some(1));
        assert_eq!(judge(Some(&at_edge), &sent(0, 2, 1, b"x")), Verdict::New);
        assert_eq!(judge(Some(&at_edge), &sent(0, i32::MAX - 1, 4, b"x")), Verdict::Duplicate(Offset(100)));
        let gap = judge(Some(&at_edge), &sent(0, 3, 1, b"x"));
        assert_eq!(gap, Verdict::Refused(Refusal::OutOfOrderSequenceNumber));
    }

    #[test]
    fn an_idempotent_batch_retried_with_new_timestamps_is_a_duplicate() {
        let written = state(0, &[(0, 5), (5, 5)]);
        let again = sample::stamped_later(&sent(0, 0, 5, b"x"), 350);
        assert_eq!(judge(Some(&written), &again), Verdict::Duplicate(Offset(0)));
    }

    #[test]
    fn different_records_under_stored_sequences_get_out_of_order_sequence_number() {
        let written = state(0, &[(0, 5)]);
        let verdict = judge(Some(&written), &sent(0, 0, 5, b"y"));
        assert_eq!(verdict, Verdict::Refused(Refusal::OutOfOrderSequenceNumber));
    }

    #[test]
    fn a_transaction_may_reuse_or_skip_the_sequences_of_an_aborted_one() {
        let mut written = state(3, &[(0, 10)]);
        written.skip(3, 10, 14);
        let starts: Vec<i32> = (0..30).filter(|first| may_start(Some(&written), 3, *first)).collect();
        assert_eq!(starts, [10, 11, 12, 13, 14, 15]);
        written.skip(3, 15, 19);
        assert_eq!(written.aborted, Some((10, 19)), "one interval grows");
        written.skip(3, 10, 12);
        assert_eq!(written.aborted, Some((10, 19)), "a rewound and shorter one changes nothing");
        assert!(may_start(Some(&written), 4, 0) && !may_start(Some(&written), 4, 10), "another epoch starts at 0");
    }
}
