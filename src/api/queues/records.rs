//! Reads the claims of a ShareFetch, and puts the records that it has acquired into its response.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::error::ResponseError as E;

use super::exchange::Exchange;
use crate::api::metrics;
use crate::config::log_throttle::LogThrottle;
use crate::leader::request::queues::{Acquire, Acquired, Claims, Run};
use crate::read::spans::Spans;
use crate::read::{Isolation, SegmentError};
use crate::types::offset_map::count;
use crate::types::records::{Filtered, sift};
use crate::types::{RecordBatch, TopicPartition};

/// How long a fetch waits for its first partition, if that is evicted. A block in the cache takes less.
const COLD_WAIT: Duration = Duration::from_millis(20);

#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub bytes_min: usize,
    pub bytes_max: usize,
    pub records_max: u64,
}

pub(super) type Batches = BTreeMap<TopicPartition, Vec<RecordBatch>>;

/// Returns what the leader must know of the claimed offsets, and their batches.
pub(super) async fn read(exchange: &mut Exchange, claims: Claims, limits: Limits) -> (Acquire, Batches) {
    let isolation = if claims.reads_committed { Isolation::ReadCommitted } else { Isolation::ReadUncommitted };
    let mut acquire = Acquire { fetch: claims.fetch, read: Vec::new(), is_short: false, has_failed: false };
    let (mut batches, mut bytes, mut records, mut is_cut) = (Batches::new(), 0, 0, false);
    for (of, spans) in claims.spans {
        let (bytes_max, at_least_one) = (limits.bytes_max.saturating_sub(bytes), bytes == 0);
        let wait_max = if acquire.read.is_empty() { COLD_WAIT } else { Duration::ZERO };
        let read =
            exchange.api.reader.read_spans(Spans { of, spans, isolation, bytes_max, at_least_one, wait_max }).await;
        let read = read.map_err(|error| acquire.has_failed |= report(exchange, of, &error)).unwrap_or_default();
        (bytes, is_cut) = (bytes + read.bytes, is_cut || read.is_cut);
        // The response is full. That is no reason to give this queue a rest.
        if read.runs.is_empty() && read.is_cut && !read.is_evicted && !at_least_one {
            break;
        }
        records += read.runs.iter().filter(|(_, has_records)| *has_records).map(|(it, _)| count(it)).sum::<u64>();
        acquire
            .read
            .push((of, read.runs.into_iter().map(|(offsets, has_records)| Run { offsets, has_records }).collect()));
        batches.insert(of, read.batches);
        if bytes >= limits.bytes_max.max(1) {
            break;
        }
    }
    acquire.is_short = bytes < limits.bytes_min && (1..limits.records_max).contains(&records) && !is_cut;
    (acquire, batches)
}

/// Returns whether the client must learn of the error. The leader follows deletions itself.
fn report(exchange: &mut Exchange, of: TopicPartition, error: &SegmentError) -> bool {
    static UNREADABLE: LogThrottle = LogThrottle::new();
    if matches!(error, SegmentError::OffsetOutOfRange | SegmentError::UnknownPartition) {
        return false;
    }
    if let Some(left_out) = UNREADABLE.allow() {
        tracing::error!(partition = ?of, %error, left_out, "a share fetch cannot read");
    }
    let topic = exchange.api.log.read(|machine| machine.topics().public_id(of.topic));
    exchange.parts.entry(TopicPartition { topic, ..of }).or_default().error = Some(E::KafkaStorageError);
    true
}

pub(super) fn deliver(exchange: &mut Exchange, acquired: Vec<(TopicPartition, Acquired)>, mut batches: Batches) {
    for (of, acquired) in acquired {
        let known = exchange.api.log.read(|machine| {
            Some((machine.topics().public_id(of.topic), metrics::of_topic(machine.topics().get(of.topic)?)))
        });
        let Some(((topic, metrics), batches)) = known.zip(batches.remove(&of)) else { continue };
        let part = exchange.parts.entry(TopicPartition { topic, ..of }).or_default();
        part.batches = batches.iter().filter_map(|batch| needed(batch, &acquired)).collect();
        metrics.fetched_bytes.increment(part.batches.iter().map(|batch| batch.len() as u64).sum());
        metrics.fetched_records.increment(acquired.iter().map(|(offsets, _)| count(offsets)).sum());
        part.acquired = acquired;
    }
}

/// Returns a batch if any of its records were acquired. Workers that take one record at a time would each get all of
/// it, so an uncompressed batch of which most is not needed is cut down, as compaction does.
fn needed(batch: &RecordBatch, acquired: &Acquired) -> Option<Bytes> {
    let (base, end) = (batch.base_offset(), batch.base_offset() + i64::from(batch.offset_count()));
    let inside = &acquired
        [acquired.partition_point(|(it, _)| it.end <= base)..acquired.partition_point(|(it, _)| it.start < end)];
    let span = inside.first()?.0.start.max(base)..inside.last()?.0.end.min(end);
    if batch.codec() == 0
        && 2 * count(&span) < count(&(base..end))
        && let Ok(Filtered::Part(part)) = sift(batch, usize::MAX, |record| span.contains(&(base + record.offset_delta)))
    {
        return Some(part.bytes().clone());
    }
    Some(batch.bytes().clone())
}
