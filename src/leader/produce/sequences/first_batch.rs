//! Handles a producer's first batch in a partition when it does not start at sequence 0.
//!
//! Kafka accepts such a batch, because the producer's state may have expired (KIP-360). But the producer may also be
//! new, with several batches in flight of which the first were just refused, for example during a leader change. If
//! this batch were stored, those could never be. The Java client would then retry until `delivery.timeout.ms`, or write
//! them out of order under a new epoch.
//!
//! So the batch is refused once with a retriable error, which makes every client resend all unacknowledged batches in
//! order. If it comes first again, it is accepted. If this node itself refused an earlier batch, it waits for that one,
//! because librdkafka treats an ack as covering all earlier batches and would never resend them.

use std::collections::BTreeMap;

use crate::config::limits::{BEGINNINGS_MAX, BEGINNINGS_MS};
use crate::state::producers::{SEQUENCE_WINDOW, sequences_between};
use crate::types::{RecordBatch, TopicId, TopicPartition};

/// The refused first batches, by producer and partition. Cleared every [`BEGINNINGS_MS`], which costs at most one more
/// refusal.
#[derive(Debug, Default)]
pub(super) struct Beginnings {
    /// Epoch and base sequence of the batch whose retry is expected.
    refused: BTreeMap<(i64, TopicPartition), (i16, i32)>,
    since_ms: u64,
}

impl Beginnings {
    /// Returns whether a batch may be the producer's first. If the table is full it may, as in Kafka.
    pub(super) fn may_begin(&mut self, now_ms: u64, at: TopicPartition, batch: &RecordBatch) -> bool {
        let Some(producer) = batch.producer().filter(|_| batch.base_sequence() != 0) else { return true };
        self.forget_old(now_ms);
        let (key, first) = ((producer.producer_id, at), batch.base_sequence());
        match self.refused.get(&key) {
            // Keep the record: the batch may be validated again before it is in flight.
            Some(noted) if *noted == (producer.epoch, first) => return true,
            // An earlier batch is still expected.
            Some((epoch, noted)) if *epoch == producer.epoch && sequences_between(*noted, first) < SEQUENCE_WINDOW => {
                return false;
            }
            None if self.refused.len() >= BEGINNINGS_MAX => return true,
            _ => {}
        }
        self.refused.insert(key, (producer.epoch, first));
        false
    }

    /// Records a batch that was refused for another reason and will be retried. Later batches must wait for it.
    pub(super) fn wait_for(&mut self, now_ms: u64, at: TopicPartition, batch: &RecordBatch) {
        let Some(producer) = batch.producer() else { return };
        self.forget_old(now_ms);
        let (key, first) = ((producer.producer_id, at), batch.base_sequence());
        let is_behind =
            |noted: &(i16, i32)| noted.0 == producer.epoch && sequences_between(noted.1, first) < SEQUENCE_WINDOW;
        let noted = self.refused.get(&key);
        if noted.is_some_and(is_behind) || noted.is_none() && self.refused.len() >= BEGINNINGS_MAX {
            return;
        }
        self.refused.insert(key, (producer.epoch, first));
    }

    /// Forgets a producer's refused batches, so that its next transaction does not wait for them.
    pub(super) fn forget(&mut self, producer_id: i64) {
        let at = |topic, partition| (producer_id, TopicPartition { topic: TopicId([topic; 16]), partition });
        let noted: Vec<_> = self.refused.range(at(0, 0)..=at(u8::MAX, i32::MAX)).map(|(key, _)| *key).collect();
        for key in noted {
            self.refused.remove(&key);
        }
    }

    fn forget_old(&mut self, now_ms: u64) {
        if now_ms.saturating_sub(self.since_ms) >= BEGINNINGS_MS {
            self.refused.clear();
            self.since_ms = now_ms;
        }
    }
}
