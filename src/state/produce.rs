//! Applies non-transactional Produce entries, and assigns offsets to batches of every kind.
//!
//! Before it proposes, the leader checks sequences with [`producers::judge`](super::producers::judge) against applied
//! and in-flight state. Apply repeats the check against applied state, and that result is final.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::command::{Appended, Batch, BatchRef, CommittedRun, Effects, Gap, Location, Outcome, ProduceOutcome};
use super::dedupe::Originals;
use super::producers::{Verdict, WrittenBatch, judge_behind};
use super::stage_storage::hidden_partition;
use super::{At, Machine};
use crate::types::{BatchKeys, LogIndex, Offset, Refusal, TopicPartition};

/// Gaps by producer id and partition.
pub(super) type Gaps<'a> = BTreeMap<(i64, TopicPartition), &'a Gap>;

pub(super) fn by_producer(gaps: &[Gap]) -> Gaps<'_> {
    gaps.iter().map(|gap| ((gap.producer.producer_id, gap.at), gap)).collect()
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
        let topic = self.topics.get(batch.to.topic).ok_or(Refusal::UnknownTopicOrPartition)?;
        let partition = self.topics.partition(batch.to).ok_or(Refusal::UnknownTopicOrPartition)?;
        // Transactional data is appended only by the commit of its transaction.
        if view.is_transactional() || self.transactions.owner_of(view.producer_id()).is_some() {
            return Err(Refusal::InvalidTxnState);
        }
        let gap = gaps.get(&(view.producer_id(), batch.to)).copied();
        let sent = batch.as_sent();
        match judge_behind(self.producers.at(view.producer_id(), batch.to), gap, &sent) {
            Verdict::New if !self.have_originals(at, std::iter::once(batch)) => Err(Refusal::OriginalLost),
            Verdict::New => Ok(self.append(at, batch, effects)),
            Verdict::Refused(refusal) => Err(refusal),
            Verdict::Duplicate(base_offset) => {
                let original = self.producers.at(view.producer_id(), batch.to).and_then(|state| state.find(&sent));
                let stamped = original.filter(|_| topic.settings.log_append_time);
                Ok(ProduceOutcome {
                    base_offset,
                    log_append_time_ms: stamped.map_or(-1, |original| original.timestamp_ms),
                    log_start_offset: partition.log_start_offset,
                })
            }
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
        let (to, view) = (batch.to, batch.view());
        let settings = &self.topics.get(to.topic).expect("the caller found the partition").settings;
        let log_append_time_ms = if settings.log_append_time { at.now_ms } else { -1 };
        let outcome = match batch.keys.as_ref().filter(|_| batch.is_all_duplicates()) {
            Some(keys) => self.acknowledge_original(at, to, keys),
            None => {
                let log_append_time = settings.log_append_time;
                let window_ms = settings.dedupe_header.is_some().then_some(settings.dedupe_window_ms);
                let topic = self.topics.get_mut(to.topic).expect("the caller found the partition");
                let number = usize::try_from(to.partition).expect("a partition that exists has a number from 0 on");
                let partition = topic.partitions.get_mut(number).expect("the caller found the partition");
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
                ProduceOutcome { base_offset, log_append_time_ms, log_start_offset }
            }
        };
        // Record the batch as it was sent, because a retry has neither the broker's timestamp nor duplicates removed.
        let sent = batch.as_sent();
        if let Some(producer) = sent.producer() {
            let written = WrittenBatch {
                first_sequence: sent.base_sequence(),
                last_sequence: sent.last_sequence(),
                crc: sent.crc(),
                base_offset: outcome.base_offset,
                timestamp_ms: if log_append_time_ms < 0 { sent.max_timestamp() } else { log_append_time_ms },
            };
            self.producers.write(at.now_ms, producer, to, written);
        }
        outcome
    }
}
