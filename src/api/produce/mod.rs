//! Produce (key 0), versions 3–13. `old_versions` rewrites v0–2.
//!
//! - Versions add: v3 the transactional id and magic 2 only, v5 the log start offset, v7 zstd, v8 record errors and an
//!   error message (KIP-467), v9 flexible encoding, v10 leader hints (KIP-951), v12 implicitly adding partitions to the
//!   transaction (KIP-890), v13 topic ids (KIP-516).
//! - Each partition is validated separately, with the checks in the order of Kafka's `ProduceRequest.validateRecords`
//!   and `UnifiedLog`. The valid batches go to the leader as one request.
//! - acks=0 and acks=1 are executed like acks=−1. With acks=0 no response is sent, and an error closes the connection.
//! - Only the serving leader validates. Against outdated state, a valid batch could look invalid.
//! - A batch that follows a transiently refused one gets a retriable error, not a sequence error (`connection::gaps`).
//! - A batch that is staged in an open transaction has no offset until the commit. Its base offset is reported as −1,
//!   or as minus the record count for clients that add each record's index to it. Kafka Streams and Kafka Connect get a
//!   lower bound instead. In a topic with send order, the batch has its real offset.
//! - Every record is validated, and MaxTimestamp is set from the records (`records`). With
//!   `katomic.produce.validation=uncompressed`, a compressed batch is decompressed only if it lacks a MaxTimestamp, or
//!   its topic is compacted, deduplicated or has another codec.
//! - A batch is recompressed if the topic's `compression.type` names another codec.
//! - The keys for deduplicated topics are extracted here, outside the leader's lock, so requests do that in parallel.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::produce_request::TopicProduceData;
use kafka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, ProduceResponse,
    TopicProduceResponse,
};
use kafka_protocol::messages::{ApiKey, ProduceRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::connection::gaps::{BatchId, Gaps};
use super::context::{TopicRef, decided};
use super::errors;
use super::metrics::TopicMetrics;
use super::view::{View, id};
use super::{Api, Call, Close, Encoded, Malformed, Reply, encode};
use crate::config::limits::PRODUCE_TIMEOUT_MS_MIN;
use crate::leader::request::habits::{NEEDS_OFFSETS, OVERTAKES_ITS_RETRY, TAKES_OFFSET_MINUS_ONE};
use crate::leader::request::{Acked, Caller, Produce, Request, Response};
use crate::types::acl::Operation::Write;
use crate::types::acl::ResourceType;
use crate::types::atomic::{ACKS_TAG, TAG};
use crate::types::{ProducerIdAndEpoch, RecordBatch, Refusal, SentKeys, TopicId, TopicPartition};
use partition::{TopicInfo, locate};
use records::Budget;
use registry::Admitted;
use validate::{ProduceParams, Rejected};

mod atomic;
mod compacted;
mod dedupe;
pub(super) mod offload;
mod partition;
mod recompress;
pub(super) mod records;
mod registry;
mod restore;
mod validate;

/// First version with leader hints (KIP-951).
const LEADER_HINTS: i16 = 10;

/// One partition of the request.
struct Part {
    index: i32,
    /// The batch's size and record count, or why it is refused.
    verdict: Result<(usize, i32), Rejected>,
    metrics: Option<Arc<TopicMetrics>>,
    /// The batch's producer and sequence, if it has a producer id.
    batch_id: Option<BatchId>,
}

/// One topic of the request.
struct Parts {
    name: TopicName,
    id: Uuid,
    parts: Vec<Part>,
}

/// Answers Produce.
///
/// # Errors
/// If the request cannot be decoded.
pub fn handle(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: ProduceRequest = call.decode("Produce")?;
    if let Some((tag, payload)) = request.unknown_tagged_fields.iter().find(|(tag, _)| [TAG, ACKS_TAG].contains(tag)) {
        return atomic::handle(&call, &request, (*tag, payload.clone()));
    }
    if let Some(step) = request.unknown_tagged_fields.get(&crate::types::restore::TAG) {
        return restore::handle(&call, &request, step);
    }
    let (acks, version, timeout_ms) = (request.acks, call.version, request.timeout_ms);
    let transactional_id: Option<Arc<str>> = request.transactional_id.as_ref().map(|id| Arc::from(id.0.as_str()));
    if let Err(refusal) = call.api.cluster.serving() {
        return Ok(refuse_all(&call, request, refusal));
    }
    let Validated { mut topics, batches, keys, refused, denied } =
        validate(&call, &request, transactional_id.as_deref());
    drop(request);
    if !matches!(acks, -1..=1) {
        for part in topics.iter_mut().flat_map(|topic| &mut topic.parts) {
            part.verdict = Err(Rejected::plain(E::InvalidRequiredAcks));
        }
        return Ok(Reply::Now(respond(topics, Vec::new(), version, call.caller, &call.api.gaps, || {
            leader_view(call.api)
        })));
    }
    if batches.is_empty() && refused.is_none() {
        return Ok(match acks {
            0 => Reply::silent(topics.is_empty()),
            _ => {
                Reply::Now(respond(topics, Vec::new(), version, call.caller, &call.api.gaps, || leader_view(call.api)))
            }
        });
    }
    note_topic(&call, &topics);
    let count = batches.len();
    // A transaction's entries do not belong to a single request, so the request's timeout does not apply to them.
    let within = transactional_id.is_none().then(|| write_timeout(timeout_ms));
    let abort = transactional_id.clone().zip(denied).map(|(id, producer)| Request::AbortDenied(id, producer));
    let produce = Request::Produce(Produce { version, transactional_id, batches, keys, refused });
    let receiver = call.submit_within(produce, within.filter(|_| acks != 0));
    // The abort is decided before the client can have the response, and so before its EndTxn.
    drop(abort.map(|abort| call.submit(abort)));
    if acks == 0 {
        let all_good = topics.iter().flat_map(|topic| &topic.parts).all(|part| part.verdict.is_ok());
        return Ok(Reply::Silent(Box::pin(async move {
            match decided(receiver).await? {
                Response::Produced(results) if all_good && results.iter().all(Result::is_ok) => Ok(()),
                _ => Err(Close::ProduceFailed),
            }
        })));
    }
    let (caller, cluster, named) = (Arc::clone(call.caller), call.api.cluster.clone(), call.api.names_leaders());
    let gaps = call.api.gaps.clone();
    Ok(Call::answer_of(receiver, move |response| {
        let results = match response {
            Response::Produced(results) => results,
            Response::Refused(refusal) => vec![Err(refusal); count],
            _ => return None,
        };
        Some(respond(topics, results, version, &caller, &gaps, || named.then(|| cluster.view())))
    }))
}

/// Records the topic in the request's trace, if the request has exactly one topic.
fn note_topic(call: &Call<'_>, topics: &[Parts]) {
    if let (Some(trail), [Parts { parts, .. }]) = (&call.trail, topics) {
        let metrics = parts.first().and_then(|part| part.metrics.as_ref());
        trail.note(|about| about.topic = metrics.map(|metrics| metrics.name().into()));
    }
}

/// Returns the time allowed for the write: the request's timeout, raised to a minimum.
fn write_timeout(timeout_ms: i32) -> Duration {
    Duration::from_millis(u64::from(timeout_ms.unsigned_abs()).max(PRODUCE_TIMEOUT_MS_MIN))
}

/// Refuses every partition because this node is not the serving leader. Nothing is validated against its state, which
/// may be outdated.
fn refuse_all(call: &Call<'_>, request: ProduceRequest, refusal: Refusal) -> Reply {
    if request.acks == 0 {
        return Reply::silent(request.topic_data.is_empty());
    }
    let topic = |data: TopicProduceData| {
        // The verdict is a placeholder. Its size and record count are not used for a refused batch.
        let parts = data.partition_data.iter().map(|partition| Part {
            index: partition.index,
            verdict: Ok((0, 1)),
            metrics: None,
            batch_id: BatchId::of_bytes(partition.records.as_ref()),
        });
        let parts = parts.collect();
        Parts { name: data.name, id: data.topic_id, parts }
    };
    let topics: Vec<Parts> = request.topic_data.into_iter().map(topic).collect();
    let count = topics.iter().map(|topic| topic.parts.len()).sum();
    let results = vec![Err(refusal); count];
    Reply::Now(respond(topics, results, call.version, call.caller, &call.api.gaps, || leader_view(call.api)))
}

/// A request after the validation of every partition.
struct Validated {
    topics: Vec<Parts>,
    /// The valid batches, in order, for the leader.
    batches: Vec<(TopicPartition, RecordBatch)>,
    /// The deduplication keys, by index into `batches`.
    keys: BTreeMap<usize, SentKeys>,
    refused: Option<ProducerIdAndEpoch>,
    /// The producer of a transactional batch for a topic that it may not write to.
    denied: Option<ProducerIdAndEpoch>,
}

/// Validates every partition.
fn validate(call: &Call<'_>, request: &ProduceRequest, transactional_id: Option<&str>) -> Validated {
    let access = call.access(ApiKey::Produce);
    let may_use_id = access
        .as_ref()
        .zip(transactional_id)
        .is_none_or(|(access, id)| access.allows(Write, (ResourceType::TransactionalId, id)));
    // Copy what is needed: holding a topic during validation would force apply to clone it.
    let known: Vec<Known> = call.api.log.read(|machine| {
        let find = |topic| {
            if !may_use_id {
                return Err(E::TransactionalIdAuthorizationFailed);
            }
            let topic = topic_ref(topic, call.version).resolve_for(machine, access.as_ref(), Write)?;
            let admitted = |topic| Admitted::of(call, access.as_ref(), machine, topic);
            Ok(topic.map(|topic| TopicInfo::of(call.api, machine, topic, admitted(topic.as_ref()))))
        };
        request.topic_data.iter().map(find).collect()
    });
    let topics = request.topic_data.iter().zip(&known);
    let codec_bytes = topics.filter_map(|(data, topic)| Some(topic.as_ref().ok()?.as_ref()?.codec_bytes(data))).sum();
    offload::if_long(codec_bytes, |budget| validate_batches(call, request, &known, transactional_id, budget))
}

fn validate_batches(
    call: &Call<'_>,
    request: &ProduceRequest,
    known: &[Known],
    transactional_id: Option<&str>,
    budget: &mut Budget,
) -> Validated {
    let (params, now_ms) = (ProduceParams { version: call.version, transactional_id }, call.api.log.now().wall_ms);
    let (mut batches, mut keys, mut refused, mut denied) = (Vec::new(), BTreeMap::new(), None, None);
    let mut seen = BTreeSet::new();
    let mut topics = Vec::with_capacity(request.topic_data.len());
    for (data, topic) in request.topic_data.iter().zip(known) {
        let mut parts = Vec::with_capacity(data.partition_data.len());
        for partition in &data.partition_data {
            let topic = topic.as_ref().map(Option::as_ref).map_err(|denial| Rejected::plain(*denial));
            let located = topic.clone().and_then(|topic| locate(topic, partition.index, call.version));
            let producer = partition.records.as_ref().and_then(|records| params.producer_of(records));
            let is_denied = topic.as_ref().is_err_and(|rejected| rejected.error == E::TopicAuthorizationFailed);
            let named = producer.filter(|_| located.is_ok() || is_denied);
            denied = denied.or(producer.filter(|_| is_denied));
            let mut batch_id = None;
            let verdict = located
                // Check this before decompressing, or a small request could repeat that work many times.
                .and_then(|at| match seen.insert(at.0) {
                    true => Ok(at),
                    false => Err(Rejected::new(E::InvalidRequest, "the request names the partition twice")),
                })
                .and_then(|(to, topic)| {
                    let batch = params.validate(&topic.settings, partition.records.clone())?;
                    batch_id = BatchId::of(&batch);
                    topic.check_replicas(call.api, request.acks)?;
                    let batch = topic.prepare(call.api, to, batch, now_ms, budget)?;
                    let of = dedupe::of(call, transactional_id, (to, &topic.settings), &batch)?;
                    Ok((to, batch, of))
                })
                .map(|(to, batch, of)| {
                    keys.extend(of.map(|of| (batches.len(), of)));
                    let size = (batch.size_bytes(), batch.record_count());
                    batches.push((to, batch));
                    size
                });
            refused = refused.or(named.filter(|_| verdict.is_err()));
            let metrics = topic.ok().flatten().map(|topic| Arc::clone(&topic.metrics));
            parts.push(Part { index: partition.index, verdict, metrics, batch_id });
        }
        topics.push(Parts { name: data.name.clone(), id: data.topic_id, parts });
    }
    // Kafka authorizes the request's transactional id for transactional batches, and fails if there is none.
    if transactional_id.is_none() && batches.iter().any(|(_, batch)| batch.is_transactional()) {
        batches.clear();
        keys.clear();
        for part in topics.iter_mut().flat_map(|topic| &mut topic.parts) {
            part.verdict = Err(Rejected::plain(E::TransactionalIdAuthorizationFailed));
        }
    }
    keep_no_more_than_needed(&mut batches, call.body.len());
    Validated { topics, batches, keys, refused, denied }
}

/// Copies the batches out of the frame if they fill less than half of it, because a slice keeps the whole frame alive.
fn keep_no_more_than_needed(batches: &mut [(TopicPartition, RecordBatch)], frame_bytes: usize) {
    let kept: usize = batches.iter().map(|(_, batch)| batch.size_bytes()).sum();
    if kept * 2 < frame_bytes {
        for (_, batch) in batches {
            *batch = RecordBatch::stored(Bytes::copy_from_slice(batch.bytes()));
        }
    }
}

fn topic_ref(topic: &TopicProduceData, version: i16) -> TopicRef<'_> {
    if version >= 13 { TopicRef::Id(TopicId(*topic.topic_id.as_bytes())) } else { TopicRef::Name(&topic.name) }
}

const DISK_FULL: &str = "the disk is full on the leader, or on followers that it needs for a majority: free space or shorten retention; \
     `katomic cluster status` names the nodes";

type Results = Vec<Result<Acked, Refusal>>;

/// Encodes the response, merging the validation errors with the leader's results in request order.
fn respond(
    topics: Vec<Parts>,
    results: Results,
    version: i16,
    caller: &Caller,
    gaps: &Gaps,
    view: impl FnOnce() -> Option<View>,
) -> Encoded {
    let mut results = results.into_iter();
    let mut answer = |topic: (&TopicName, Uuid), part: Part| {
        let response = PartitionProduceResponse::default()
            .with_index(part.index)
            .with_base_offset(-1)
            .with_log_append_time_ms(-1)
            .with_log_start_offset(-1);
        let adjusted = |decided: Result<Acked, Refusal>| {
            if matches!(decided, Err(Refusal::OutOfOrderSequenceNumber)) && caller.has(OVERTAKES_ITS_RETRY) {
                gaps.suspect_refusal(topic, part.index, part.batch_id);
            }
            gaps.adjust(topic, part.index, part.batch_id, decided)
        };
        match part.verdict {
            Err(rejected) => {
                if rejected.error == E::NotEnoughReplicas {
                    // Only notes the refusal, for the batches behind this one.
                    let _ = gaps.adjust::<()>(topic, part.index, part.batch_id, Err(errors::ASK_AGAIN));
                }
                refuse(response, rejected)
            }
            Ok((bytes, records)) => match adjusted(results.next().expect("the leader answers every batch")) {
                Ok(acked) => {
                    if let Some(metrics) = part.metrics {
                        metrics.produced_bytes.increment(bytes as u64);
                        metrics.produced_records.increment(u64::from(records.unsigned_abs()));
                    }
                    acknowledge(response, acked, caller)
                }
                Err(refusal) => response
                    .with_error_code(errors::code(refusal, ApiKey::Produce, version, caller))
                    .with_error_message(Some(match refusal {
                        Refusal::StorageError => StrBytes::from_static_str(DISK_FULL),
                        other => StrBytes::from_string(other.to_string()),
                    })),
            },
        }
    };
    let responses = topics
        .into_iter()
        .map(|topic| {
            let parts = topic.parts.into_iter().map(|part| answer((&topic.name, topic.id), part)).collect();
            TopicProduceResponse::default()
                .with_name(topic.name)
                .with_topic_id(topic.id)
                .with_partition_responses(parts)
        })
        .collect();
    let mut response = ProduceResponse::default().with_responses(responses);
    if version >= LEADER_HINTS {
        name_leader(&mut response, view);
    }
    encode(&response, version)
}

fn leader_view(api: &Api) -> Option<View> {
    api.names_leaders().then(|| api.cluster.view())
}

/// Adds the current leader to each NOT_LEADER_OR_FOLLOWER error, which saves the client a Metadata request (KIP-951).
fn name_leader(response: &mut ProduceResponse, view: impl FnOnce() -> Option<View>) {
    let parts = response.responses.iter_mut().flat_map(|topic| &mut topic.partition_responses);
    let mut not_leader = parts.filter(|part| part.error_code == E::NotLeaderOrFollower.code()).peekable();
    if not_leader.peek().is_none() {
        return;
    }
    let view = view();
    let Some((view, leader)) = view.as_ref().and_then(|view| Some((view, view.leader()?))) else { return };
    for part in not_leader {
        part.current_leader =
            LeaderIdAndEpoch::default().with_leader_id(view.leader).with_leader_epoch(view.leader_epoch);
    }
    let endpoint = NodeEndpoint::default()
        .with_node_id(id(leader.node_id))
        .with_host(StrBytes::from_string(leader.host.clone()))
        .with_port(i32::from(leader.port))
        .with_rack(leader.rack.clone().map(StrBytes::from_string));
    response.node_endpoints = vec![endpoint];
}

fn refuse(response: PartitionProduceResponse, rejected: Rejected) -> PartitionProduceResponse {
    let message = rejected.message.map(StrBytes::from_string).or_else(|| errors::reason(rejected.error.code()));
    let of_one = |(index, message)| {
        let message = Some(StrBytes::from_string(message));
        BatchIndexAndErrorMessage::default().with_batch_index(index).with_batch_index_error_message(message)
    };
    let record_errors = rejected.records.into_iter().map(of_one).collect();
    response
        .with_error_code(errors::told(rejected.error, ApiKey::Produce))
        .with_error_message(message)
        .with_record_errors(record_errors)
}

fn acknowledge(response: PartitionProduceResponse, acked: Acked, caller: &Caller) -> PartitionProduceResponse {
    match acked {
        Acked::Written(outcome) => response
            .with_base_offset(outcome.base_offset.0)
            .with_log_append_time_ms(outcome.log_append_time_ms)
            .with_log_start_offset(outcome.log_start_offset.0),
        Acked::Staged { log_start_offset, record_count, least_offset } => response
            .with_base_offset(match least_offset.filter(|_| caller.has(NEEDS_OFFSETS)) {
                Some(offset) => offset.0,
                None => staged_base_offset(caller, record_count),
            })
            .with_log_start_offset(log_start_offset.0),
    }
}

/// Returns the base offset that means "not assigned yet". Every record's offset is then negative.
fn staged_base_offset(caller: &Caller, record_count: i32) -> i64 {
    if caller.has(TAKES_OFFSET_MINUS_ONE) { -1 } else { -i64::from(record_count.max(1)) }
}

/// A topic of the request: `None` if it does not exist, or the error if the client may not write to it.
type Known = Result<Option<TopicInfo>, E>;

#[cfg(test)]
mod tests;
