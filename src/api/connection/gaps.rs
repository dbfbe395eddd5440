//! Turns sequence errors that the broker caused itself into retriable errors.
//!
//! An idempotent producer has several batches in flight on one connection. One of them may be refused for a transient
//! reason, for example because the leader is loading or has lost its quorum. If the next batch arrives after that
//! condition has passed, it would get OUT_OF_ORDER_SEQUENCE_NUMBER.
//!
//! librdkafka treats that error as its own fault. It bumps its epoch and resends everything in flight
//! (`rd_kafka_handle_idempotent_Produce_error`, "skipped sequence numbers"). A batch that was stored but not
//! acknowledged is then stored twice. So the batches that follow a transient refusal get a retriable error instead.
//! After a leader change, the refusal can come from another node, unseen by this one. So any gap in librdkafka's
//! sequences gets the retriable error first.
//!
//! In a transaction, the next batch is staged despite the gap. librdkafka takes its acknowledgement for that of all
//! earlier batches (`rd_kafka_dr_implicit_ack`), and never sends the refused one again. After an abort in the same
//! epoch, the commit cannot notice that gap. So a staged batch behind a refused one gets the retriable error too.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use kafka_protocol::messages::TopicName;
use parking_lot::Mutex;
use uuid::Uuid;

use crate::api::errors;
use crate::state::producers::{SEQUENCE_WINDOW, sequences_between};
use crate::types::record_batch::HEADER_BYTES;
use crate::types::{ProducerIdAndEpoch, RecordBatch, Refusal};

/// The most partitions tracked per connection. Further partitions get OUT_OF_ORDER_SEQUENCE_NUMBER, as in Kafka.
const REFUSED_MAX: usize = 1_000;
/// How many batches can be in flight behind the refused one: the limit of `max.in.flight.requests.per.connection` for
/// idempotent producers. Any more indicate a gap in the client, which must not be hidden forever.
const BEHIND_MAX: u8 = 5;

/// Identifies a batch of an idempotent producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::api) struct BatchId {
    producer: ProducerIdAndEpoch,
    sequence: i32,
    is_transactional: bool,
}

impl BatchId {
    /// Returns None for a batch without a producer id.
    pub fn of(batch: &RecordBatch) -> Option<Self> {
        batch.producer().map(|producer| Self {
            producer,
            sequence: batch.base_sequence(),
            is_transactional: batch.is_transactional(),
        })
    }

    /// Reads the identity from the header of a batch that was not validated.
    pub fn of_bytes(records: Option<&bytes::Bytes>) -> Option<Self> {
        let records = records.filter(|records| records.len() >= HEADER_BYTES)?;
        Self::of(&RecordBatch::stored(records.clone()))
    }

    /// Returns whether it has later sequences than another batch of its producer.
    fn follows(self, other: Self) -> bool {
        (1..SEQUENCE_WINDOW).contains(&sequences_between(other.sequence, self.sequence))
    }
}

#[derive(Clone, Copy, Debug)]
struct Refused {
    batch: BatchId,
    /// How many more batches may be sent back because of this refusal.
    behind: u8,
}

/// For one connection, the transiently refused batch of each partition.
///
/// The key is a hash of topic and partition, which bounds an entry's size. A collision delays the report of a real gap
/// by at most [`BEHIND_MAX`] batches.
#[derive(Clone, Debug, Default)]
pub(in crate::api) struct Gaps(Arc<Mutex<BTreeMap<u64, Refused>>>);

fn key_of(topic: (&TopicName, Uuid), index: i32) -> u64 {
    let mut hasher = DefaultHasher::new();
    (topic.0.0.as_str(), topic.1, index).hash(&mut hasher);
    hasher.finish()
}

impl Gaps {
    /// Notes that another node may have refused the batch before this one, which has a gap.
    pub(in crate::api) fn suspect_refusal(&self, topic: (&TopicName, Uuid), index: i32, batch: Option<BatchId>) {
        let Some(batch) = batch.filter(|batch| !batch.is_transactional) else { return };
        let (mut refused, key) = (self.0.lock(), key_of(topic, index));
        let has_room = refused.len() < REFUSED_MAX;
        if refused.get(&key).map_or(has_room, |noted| noted.batch.producer != batch.producer) {
            refused.insert(key, Refused { batch, behind: BEHIND_MAX });
        }
    }

    /// Returns the result to report for a batch, given the leader's result. An immediate refusal can get here before
    /// the result of an earlier batch, so only the refused batch itself clears its entry.
    pub(in crate::api) fn adjust<T>(
        &self,
        topic: (&TopicName, Uuid),
        index: i32,
        batch: Option<BatchId>,
        decided: Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let Some(batch) = batch else { return decided };
        let mut refused = self.0.lock();
        // The usual case: no refusal, and none is tracked.
        if refused.is_empty() && decided.is_ok() {
            return decided;
        }
        let key = key_of(topic, index);
        let noted = refused.get_mut(&key).filter(|noted| noted.batch.producer == batch.producer);
        match (decided, noted) {
            (Err(refusal), None) if refusal.is_of_the_moment() => {
                if refused.len() < REFUSED_MAX || refused.contains_key(&key) {
                    refused.insert(key, Refused { batch, behind: BEHIND_MAX });
                }
                Err(refusal)
            }
            (Err(Refusal::OutOfOrderSequenceNumber), Some(noted)) if noted.behind > 0 => {
                noted.behind -= 1;
                tracing::debug!(?batch, behind = ?noted.batch, "sequence gap caused by a transient refusal");
                Err(errors::ASK_AGAIN)
            }
            (Ok(_), Some(noted)) if noted.behind > 0 && batch.is_transactional && batch.follows(noted.batch) => {
                noted.behind -= 1;
                Err(errors::ASK_AGAIN)
            }
            (decided, Some(noted)) if noted.batch == batch => {
                if decided.as_ref().is_err_and(|refusal| refusal.is_of_the_moment()) {
                    // The retry was refused too, so the batches that are resent behind it may see a gap again.
                    noted.behind = BEHIND_MAX;
                } else {
                    refused.remove(&key);
                }
                decided
            }
            (decided, _) => decided,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::record_batch::sample;
    use kafka_protocol::protocol::StrBytes;

    const GAP: Result<(), Refusal> = Err(Refusal::OutOfOrderSequenceNumber);
    const LOST: Result<(), Refusal> = Err(Refusal::NotLeader);
    const AGAIN: Result<(), Refusal> = Err(errors::ASK_AGAIN);

    struct Partition(Gaps, i32);

    impl Partition {
        fn adjust(&self, epoch: i16, sequence: i32, decided: Result<(), Refusal>) -> Result<(), Refusal> {
            let name = TopicName(StrBytes::from_static_str("t"));
            let batch = sample::batch((7, epoch), sequence, 1, false, b"x");
            self.0.adjust((&name, Uuid::nil()), self.1, BatchId::of(&batch), decided)
        }
    }

    #[test]
    fn a_sequence_gap_after_a_refused_batch_is_retriable_until_that_batch_is_stored() {
        for refusal in [Refusal::NotLeader, Refusal::FateUnknown, Refusal::Loading, Refusal::Overloaded] {
            let at = Partition(Gaps::default(), 0);
            assert_eq!(at.adjust(0, 3, Ok(())), Ok(()));
            assert_eq!(at.adjust(0, 4, Err(refusal)), Err(refusal));
            assert_eq!(at.adjust(0, 5, Err(refusal)), Err(refusal));
            assert_eq!(at.adjust(0, 6, GAP), AGAIN);
            // The result of an earlier batch changes nothing.
            assert_eq!(at.adjust(0, 3, Ok(())), Ok(()));
            assert_eq!(at.adjust(0, 7, GAP), AGAIN);
            assert_eq!(at.adjust(0, 4, Ok(())), Ok(()));
            assert_eq!(at.adjust(0, 6, GAP), GAP);
        }
    }

    #[test]
    fn a_transactional_batch_behind_a_refused_one_is_not_acknowledged_before_it() {
        let gaps = Gaps::default();
        let adjust = |epoch, sequence, decided| {
            let batch = sample::batch((7, epoch), sequence, 1, true, b"x");
            gaps.adjust((&TopicName::default(), Uuid::nil()), 0, BatchId::of(&batch), decided)
        };
        assert_eq!(adjust(0, 5, LOST), LOST);
        assert_eq!(adjust(0, 6, Ok(())), AGAIN);
        assert_eq!(adjust(0, 4, Ok(())), Ok(()), "an earlier batch");
        assert_eq!(adjust(1, 6, Ok(())), Ok(()), "another epoch");
        assert_eq!([5, 6].map(|sequence| adjust(0, sequence, Ok(()))), [Ok(()); 2]);
        // A client that aborts instead, and skips the refused sequences, is not held up for ever.
        assert_eq!(adjust(0, 7, LOST), LOST);
        assert_eq!((0..10).take_while(|_| adjust(0, 8, Ok(())) == AGAIN).count(), usize::from(BEHIND_MAX));
    }

    #[test]
    fn a_sequence_gap_caused_by_the_client_stays_out_of_order() {
        let at = Partition(Gaps::default(), 0);
        assert_eq!(at.adjust(0, 4, GAP), GAP);
        assert_eq!(at.adjust(0, 5, LOST), LOST);
        let other = Partition(at.0.clone(), 1);
        assert_eq!(other.adjust(0, 6, GAP), GAP, "another partition");
        assert_eq!(at.adjust(1, 6, GAP), GAP, "another epoch");
        for _ in 0..2 {
            for _ in 0..BEHIND_MAX {
                assert_eq!(at.adjust(0, 6, GAP), AGAIN);
            }
            assert_eq!(at.adjust(0, 5, LOST), LOST, "sent again, and so is all behind it");
        }
        for _ in 0..BEHIND_MAX {
            assert_eq!(at.adjust(0, 6, GAP), AGAIN);
        }
        assert_eq!(at.adjust(0, 6, GAP), GAP, "more than can be on their way");
    }

    #[test]
    fn sequence_gap_tracking_ignores_batches_without_a_producer_id() {
        let gaps = Gaps::default();
        let plain = sample::batch((-1, -1), -1, 1, false, b"x");
        assert_eq!(BatchId::of(&plain), None);
        assert_eq!(BatchId::of_bytes(Some(&plain.bytes().slice(..20))), None, "not even a header");
        assert_eq!(gaps.adjust((&TopicName::default(), Uuid::nil()), 0, None, LOST), LOST);
        assert!(gaps.0.lock().is_empty());
    }

    #[test]
    fn a_connection_tracks_a_bounded_number_of_refused_batches() {
        let gaps = Gaps::default();
        for index in 0..2_000 {
            let at = Partition(gaps.clone(), index);
            assert_eq!(at.adjust(0, 4, LOST), LOST);
        }
        assert_eq!(gaps.0.lock().len(), REFUSED_MAX);
        assert_eq!(Partition(gaps.clone(), 1_999).adjust(0, 5, GAP), GAP);
        assert_eq!(Partition(gaps, 0).adjust(0, 5, GAP), AGAIN);
    }
}
