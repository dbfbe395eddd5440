//! DeleteRecords (key 21, versions 0–2): advances the log start offset of partitions.
//!
//! - Offset −1 means the high watermark, and an offset above that gets OFFSET_OUT_OF_RANGE. An offset below the log
//!   start changes nothing, and the response carries the current log start.
//! - A topic whose only cleanup policy is compaction gets POLICY_VIOLATION (Kafka's `Partition.deleteRecordsOnLeader`).
//!   So does the schema registry's topic, under any policy.
//! - v2 is flexible; the versions do not differ otherwise.
//! - Every replica applies the deletion from the Raft log, so the low watermark is the leader's log start offset.
//! - `timeout_ms` is ignored. The proposal's own deadline is shorter than any practical timeout.

use std::sync::Arc;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use kafka_protocol::messages::{ApiKey, DeleteRecordsRequest, DeleteRecordsResponse};

use crate::api::resources::registry;
use crate::api::{ApiSettings, Call, Malformed, Reply, encode, errors};
use crate::config::limits::TRIMS_PER_ENTRY_MAX;
use crate::leader::request::{Request, Response};
use crate::state::Machine;
use crate::state::command::Trim;
use crate::types::acl::REGISTRY_TOPIC;
use crate::types::{Offset, Refusal, TopicPartition};

/// Kafka's `DeleteRecordsResponse.INVALID_LOW_WATERMARK`.
const NO_WATERMARK: i64 = -1;

/// Answers DeleteRecords.
///
/// # Errors
/// If the request cannot be decoded.
pub fn handle(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: DeleteRecordsRequest = call.decode("DeleteRecords")?;
    let version = call.version;
    if let Some(refusal) = call.leadership_refusal() {
        let code = errors::code(refusal, ApiKey::DeleteRecords, version, call.caller);
        return Ok(Reply::now(&answered(request, |_| Err(code)), version));
    }
    let trims = call.api.log.read(|machine| trims(&request, machine, &call.api.settings));
    let known: Vec<Trim> = trims.iter().flatten().copied().collect();
    if known.is_empty() {
        return Ok(Reply::now(&answered(request, |part| trims[part].map(|trim| trim.to)), version));
    }
    if known.len() > TRIMS_PER_ENTRY_MAX {
        let too_many = errors::told(E::InvalidRequest, ApiKey::DeleteRecords);
        return Ok(Reply::now(&answered(request, |_| Err(too_many)), version));
    }
    let (caller, requested) = (Arc::clone(call.caller), known.len());
    Ok(call.answer(Request::DeleteRecords(known), move |response| {
        let mut results = per_partition(response, requested)?.into_iter();
        let code = |refusal| errors::code(refusal, ApiKey::DeleteRecords, version, &caller);
        let response = answered(request, |part| {
            trims[part].and_then(|_| results.next().unwrap_or(Err(Refusal::FateUnknown)).map_err(code))
        });
        Some(encode(&response, version))
    }))
}

/// Returns the deletion for each partition in request order, or its error code.
fn trims(request: &DeleteRecordsRequest, machine: &Machine, settings: &ApiSettings) -> Vec<Result<Trim, i16>> {
    let refuse = |error| Err(errors::told(error, ApiKey::DeleteRecords));
    let is_registry_protected = registry::is_protected(REGISTRY_TOPIC, machine, &settings.running.read());
    let mut trims = Vec::new();
    for topic in &request.topics {
        let known = machine.topics().named(&topic.name);
        trims.extend(topic.partitions.iter().map(|part| {
            let of = known.map(|known| TopicPartition { topic: known.id, partition: part.partition_index });
            match of.filter(|of| machine.topics().partition(*of).is_some()) {
                None if machine.topics().is_view(&topic.name) => refuse(E::InvalidTopicException),
                None => refuse(E::UnknownTopicOrPartition),
                Some(_) if is_registry_protected && topic.name.as_str() == REGISTRY_TOPIC => refuse(E::PolicyViolation),
                Some(of) => Ok(Trim { of, to: Offset(part.offset) }),
            }
        }));
    }
    trims
}

/// Converts the leader's response to one result per partition. None closes the connection.
fn per_partition(response: Response, requested: usize) -> Option<Vec<Result<Offset, Refusal>>> {
    match response {
        Response::Trimmed(results) => Some(results),
        Response::Refused(refusal) => Some(vec![Err(refusal); requested]),
        _ => None,
    }
}

/// Builds the response. `result` is called with each partition's position in the request.
fn answered(
    request: DeleteRecordsRequest,
    mut result: impl FnMut(usize) -> Result<Offset, i16>,
) -> DeleteRecordsResponse {
    let mut place = 0..;
    let mut one = |index| {
        let out = DeleteRecordsPartitionResult::default().with_partition_index(index);
        match result(place.next().unwrap_or_default()) {
            Ok(start) => out.with_low_watermark(start.0),
            Err(code) => out.with_error_code(code).with_low_watermark(NO_WATERMARK),
        }
    };
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|part| one(part.partition_index)).collect();
        DeleteRecordsTopicResult::default().with_name(topic.name).with_partitions(partitions)
    });
    let topics = topics.collect();
    DeleteRecordsResponse::default().with_topics(topics)
}
