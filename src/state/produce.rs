//! Applies non-transactional Produce entries, and assigns offsets to batches of every kind.
//!
//! Before it proposes, the leader checks sequences with [`producers::judge`](super::producers::judge) against applied
//! and in-flight state. Apply repeats the check against applied state, and that result is final.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::command::{Appended, Batch, BatchRef, CommittedRun, Effects, Gap, Location, Outcome, ProduceOutcome};
use super::dedupe::Originals;
use super::producers::{PartitionProducer, Verdict, WrittenBatch, judge_behind};
use super::stage_storage::hidden_partition;
use super::{At, Machine};
use crate::types::trees::CollectTree;
use crate::types::{BatchKeys, LogIndex, Offset, RecordBatch, Refusal, TopicPartition};

/// Gaps by producer id and partition.
pub(super) type Gaps<'a> = BTreeMap<(i64, TopicPartition), &'a Gap>;

pub(super) fn by_producer(gaps: &[Gap]) -> Gaps<'_> {
    gaps.iter().map(|gap| ((gap.producer.producer_id, gap.at), gap)).collect_tree()
}

/// Returns what a producer's state keeps of a batch. `sent` is the batch as the producer sent it, because a retry has
/// neither the broker's timestamp nor duplicates removed.
pub(super) fn written(sent: &RecordBatch, outcome: ProduceOutcome) -> WrittenBatch {
    WrittenBatch {
        first_sequence: sent.base_sequence(),
        last_sequence: sent.last_sequence(),
        crc: sent.crc(),
        base_offset: outcome.base_offset,
        timestamp_ms: if outcome.log_append_time_ms < 0 { sent.max_timestamp() } else { outcome.log_append_time_ms },
    }
}

impl Machine {
    pub(super) fn apply_produce(&mut self, at: At, batches: &[Batch], gaps: &[Gap], effects: &mut Effects) -> Outcome {
        let gaps = by_producer(gaps);
        Outcome::Produced(batches.iter().map(|batch| self.produce_one(at, batch, &gaps, effects)).collect())
    }

    fn produce_one(
        &mut self,
        at: At,
        batch: &Batch,
        gaps: &Gaps<'_>,
        effects: &mut Effects,
    ) -> Result<ProduceOutcome, Refusal> {
        let view = batch.view();
        self.topics.partition(batch.to).ok_or(Refusal::UnknownTopicOrPartition)?;
        // Transactional data is appended only by the entries of its transaction.
        if view.is_transactional() || self.transactions.owner_of(view.producer_id()).is_some() {
            return Err(Refusal::InvalidTxnState);
        }
        let gap = gaps.get(&(view.producer_id(), batch.to)).copied();
        let sent = batch.as_sent();
        let state = self.producers.at(view.producer_id(), batch.to);
        match judge_behind(state, gap, &sent) {
            Verdict::New if !self.have_originals(at, std::iter::once(batch)) => Err(Refusal::OriginalLost),
            Verdict::New => {
                Ok(self.acknowledge_copy(at, batch.to, &sent).unwrap_or_else(|| self.append(at, batch, effects)))
            }
            Verdict::Refused(refusal) => Err(refusal),
            Verdict::Duplicate(base_offset) => Ok(self.acknowledge_retry(batch.to, state, &sent, base_offset)),
        }
    }

    /// Returns the outcome for the retry of a batch that `state` has at `base_offset`.
    pub(crate) fn acknowledge_retry(
        &self,
        to: TopicPartition,
        state: Option<&PartitionProducer>,
        sent: &RecordBatch,
        base_offset: Offset,
    ) -> ProduceOutcome {
        let is_stamped = self.topics.get(to.topic).is_some_and(|topic| topic.settings.log_append_time);
        let original = state.filter(|_| is_stamped).and_then(|state| state.find(sent));
        ProduceOutcome {
            base_offset,
            log_append_time_ms: original.map_or(-1, |original| original.timestamp_ms),
            log_start_offset: self.topics.partition(to).map_or(Offset(-1), |partition| partition.log_start_offset),
        }
    }

    /// Returns whether every record dropped as a duplicate has an original, either stored or in the same entry.
    pub(super) fn have_originals<'a>(&self, at: At, batches: impl Iterator<Item = &'a Batch> + Clone) -> bool {
        let keys = batches.filter_map(|batch| Some((batch.to, batch.keys.as_deref()?)));
        let mut originals = Originals::new(&self.topics, &self.dedupe, at.now_ms);
        keys.clone().all(|(_, keys)| keys.cut.is_none())
            || keys.into_iter().all(|(to, keys)| originals.are_there(to, keys))
    }

    /// Returns the outcome for a batch that holds only duplicates: the offset of its first record's original.
    fn acknowledge_original(&self, at: At, to: TopicPartition, keys: &BatchKeys) -> ProduceOutcome {
        let topic = self.topics.get(to.topic).expect("the caller found the partition");
        let partition = self.topics.partition(to).expect("the caller found the partition");
        let window = self.dedupe.window(to, at.now_ms, topic.settings.dedupe_window_ms);
        let original = keys.keys.get(0).and_then(|key| window.find(&key));
        let stored_at = original.filter(|_| topic.settings.log_append_time).and_then(|offset| window.time_of(offset));
        ProduceOutcome {
            base_offset: original.unwrap_or(Offset(-1)),
            log_append_time_ms: stored_at.unwrap_or(-1),
            log_start_offset: partition.log_start_offset,
        }
    }

    /// Assigns the next offsets of an existing partition to a batch, and records its sequences and keys. A batch whose
    /// records were all dropped takes no offsets.
    pub(super) fn append(&mut self, at: At, batch: &Batch, effects: &mut Effects) -> ProduceOutcome {
        self.append_from(at, batch, None, effects)
    }

    /// Appends a batch. If `source` is set, the records are in that stage's hidden partition, and are referenced there.
    pub(super) fn append_from(
        &mut self,
        at: At,
        batch: &Batch,
        source: Option<(LogIndex, Location)>,
        effects: &mut Effects,
    ) -> ProduceOutcome {
        let outcome = match batch.keys.as_ref().filter(|_| batch.is_all_duplicates()) {
            Some(keys) => self.acknowledge_original(at, batch.to, keys),
            None => self.assign_offsets(at, batch, source, effects),
        };
        let sent = batch.as_sent();
        if let Some(producer) = sent.producer() {
            let is_stamped = || self.topics.get(batch.to.topic).is_some_and(|topic| topic.settings.log_append_time);
            // The outcome of a batch of duplicates has the time of their originals.
            let log_append_time_ms =
                if batch.is_all_duplicates() && is_stamped() { at.now_ms } else { outcome.log_append_time_ms };
            self.producers.write(
                at.now_ms,
                producer,
                batch.to,
                written(&sent, ProduceOutcome { log_append_time_ms, ..outcome }),
                &self.topics,
            );
        }
        outcome
    }

    /// Gives a batch with records the next offsets of its partition, and remembers its keys.
    pub(super) fn assign_offsets(
        &mut self,
        at: At,
        batch: &Batch,
        source: Option<(LogIndex, Location)>,
        effects: &mut Effects,
    ) -> ProduceOutcome {
        let (to, view) = (batch.to, batch.view());
        let settings = &self.topics.get(to.topic).expect("the caller found the partition").settings;
        let log_append_time = settings.log_append_time;
        let window_ms = settings.dedupe_header.is_some().then_some(settings.dedupe_window_ms);
        let partition = self.topics.partition_mut(to).expect("the caller found the partition");
        let log_start_offset = partition.log_start_offset;
        let (base_offset, next_offset) = partition.append(at.term, view.offset_count());
        if let (Some(keys), Some(window_ms)) = (&batch.keys, window_ms) {
            self.dedupe.remember(at.now_ms, window_ms, to, base_offset, keys);
        }
        if let Some((stage_id, source)) = source {
            let max_timestamp = if log_append_time { at.now_ms } else { view.max_timestamp() };
            let size_bytes = batch.records_len;
            let reference = BatchRef { source, size_bytes, next_offset: next_offset.0, max_timestamp };
            let from = hidden_partition(stage_id);
            let run = || CommittedRun { from, to, base_offset, log_append_time, batches: Arc::default() };
            effects.stages.commit(to, reference, run);
        } else {
            let records = if log_append_time { view.with_log_append_time(at.now_ms) } else { view };
            effects.appended.push(Appended { to, base_offset, next_offset, records });
        }
        let log_append_time_ms = if log_append_time { at.now_ms } else { -1 };
        ProduceOutcome { base_offset, log_append_time_ms, log_start_offset }
    }
}
