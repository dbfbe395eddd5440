//! Recognises the retry of a batch that arrived as a copy: the source stored it, but its response was lost.
//!
//! This is apart from the producers' state, which would also refuse every other sequence than the next. A copy may lack
//! a producer's last batches, so that producer must be able to go on at any sequence.

use serde::{Deserialize, Serialize};

use crate::state::command::ProduceOutcome;
use crate::state::ordered::ordered;
use crate::state::produce::written;
use crate::state::producers::{PartitionProducer, WrittenBatch};
use crate::state::{At, Machine};
use crate::types::{Offset, RecordBatch, TopicPartition};

/// Pairs of a producer and a partition in one generation, about 8 MB. Replicas with different limits would diverge.
pub(super) const GENERATION_MAX: usize = 20_000;
/// How long the batches are kept after the last copy: the default of Kafka's `producer.id.expiration.ms`.
pub(super) const KEPT_MS: i64 = 86_400_000;

type Generation = imbl::OrdMap<(i64, TopicPartition), PartitionProducer>;

/// The last copied batches of the most recent producers. When `newer` is full, it replaces `older`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::state) struct CopiedBatches {
    #[serde(deserialize_with = "ordered")]
    newer: Generation,
    #[serde(deserialize_with = "ordered")]
    older: Generation,
    copied_ms: i64,
}

impl CopiedBatches {
    /// Notes a copied batch, if an idempotent producer could send it again.
    pub fn note(&mut self, now_ms: i64, to: TopicPartition, batch: &RecordBatch) {
        let Some(producer) = batch.producer().filter(|_| !batch.is_transactional()) else { return };
        if self.newer.len() >= GENERATION_MAX {
            self.older = std::mem::take(&mut self.newer);
        }
        let (key, base_offset) = ((producer.producer_id, to), Offset(batch.base_offset()));
        let outcome = ProduceOutcome { base_offset, log_append_time_ms: -1, log_start_offset: Offset(0) };
        let earlier = || self.older.remove(&key).unwrap_or_else(|| PartitionProducer::starting(producer.epoch));
        self.newer.entry(key).or_insert_with(earlier).write(producer.epoch, written(batch, outcome));
        self.copied_ms = now_ms;
    }

    /// Returns the copied batch that `sent` repeats, and whether it has the source's time of the append.
    fn find(&mut self, now_ms: i64, to: TopicPartition, sent: &RecordBatch) -> Option<(WrittenBatch, bool)> {
        if self.newer.is_empty() {
            return None;
        }
        if now_ms.saturating_sub(self.copied_ms) > KEPT_MS {
            *self = Self::default();
        }
        let key = (sent.producer_id(), to);
        let known = self.newer.get(&key).or_else(|| self.older.get(&key))?;
        let copy = *known.batches.iter().find(|copy| copy.first_sequence == sent.base_sequence())?;
        if copy.is(sent) {
            return Some((copy, false));
        }
        copy.is(&sent.with_log_append_time(copy.timestamp_ms)).then_some((copy, true))
    }
}

impl Machine {
    /// If a batch repeats a copied one, makes that its producer's last batch, and returns its outcome.
    pub(in crate::state) fn acknowledge_copy(
        &mut self,
        at: At,
        to: TopicPartition,
        sent: &RecordBatch,
    ) -> Option<ProduceOutcome> {
        let (copy, is_stamped) = self.arrivals.copied.find(at.now_ms, to, sent)?;
        let outcome = ProduceOutcome {
            base_offset: copy.base_offset,
            log_append_time_ms: if is_stamped { copy.timestamp_ms } else { -1 },
            log_start_offset: self.topics.partition(to)?.log_start_offset,
        };
        self.producers.write(at.now_ms, sent.producer()?, to, written(sent, outcome), &self.topics);
        Some(outcome)
    }
}
