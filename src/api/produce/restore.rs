//! The steps of `katomic topic restore`, which arrive as a tagged field of Produce (`types/restore.rs`).
//!
//! They need Write on the topic, and work only while it is being restored. Its batches become entries as a link's do.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::{ApiKey, ProduceRequest, ProduceResponse};

use super::partition::{TopicInfo, locate};
use super::registry::Admitted;
use super::validate::Rejected;
use crate::api::rules::access::THE_CLUSTER;
use crate::api::{Call, Encoded, Malformed, Reply, encode, errors};
use crate::config::limits::{ENTRY_BYTES_MAX, ENTRY_OVERHEAD_BYTES};
use crate::leader::request::{Request, Response};
use crate::state::Machine;
use crate::state::arrivals::FOREIGN_EPOCH_MAX;
use crate::state::command::{Batch, FeatureLevel, Trim};
use crate::state::link::{CopiedRecords, GAP_OFFSETS_MAX, LinkAction, LinkChange};
use crate::types::acl::Operation;
use crate::types::encoding;
use crate::types::records::reader::take_batch;
use crate::types::restore::{Answer, RestoreState, Step, TAG};
use crate::types::settings::BATCH_BYTES_MAX;
use crate::types::{Offset, Term, TopicPartition};

/// Answers the step in `field`.
///
/// # Errors
/// If it cannot be decoded.
pub(super) fn handle(call: &Call<'_>, request: &ProduceRequest, field: &[u8]) -> Result<Reply, Malformed> {
    let (version, step) = (call.version, postcard::from_bytes(field).ok().filter(|_| request.acks == -1));
    let step = step.ok_or_else(|| Malformed { api: "Produce", version, reason: "no step of a restore".into() })?;
    Ok(take(call, request, step).unwrap_or_else(|why| Reply::Now(respond(&refused(why), version))))
}

fn take(call: &Call<'_>, request: &ProduceRequest, step: Step) -> Result<Reply, Rejected> {
    let term = call.api.cluster.serving().map_err(|_| Rejected::plain(E::NotLeaderOrFollower))?;
    if call.api.log.read(Machine::feature_level) < FeatureLevel::MOVES {
        return Err(Rejected::new(E::PolicyViolation, "it needs feature level 3: finish the upgrade first"));
    }
    let version = call.version;
    match step {
        Step::Probe => Ok(Reply::Now(respond(&Ok(()), version))),
        Step::RaiseEpoch(state, epoch) => {
            partition_of(call, request, state)?;
            // Epochs never fall, so only an administrator may use up many.
            let may_skip = call.access(ApiKey::Produce).is_none_or(|it| it.has(Operation::Alter, THE_CLUSTER));
            let epoch = if may_skip { epoch.clamp(0, FOREIGN_EPOCH_MAX).unsigned_abs() } else { 0 };
            let (log, wanted) = (call.api.log.clone(), Term(u64::from(epoch).max(term.0 + 1)));
            Ok(Reply::later(async move {
                let raised = log.raise_term(wanted).await;
                let answer = raised.or_else(|why| refused(Rejected::new(E::NotLeaderOrFollower, why.to_string())));
                Ok(respond(&answer, version))
            }))
        }
        Step::Copy { state, end, start } => {
            let (of, records) = partition_of(call, request, state)?;
            let copied = checked(of, records, end, start).map_err(|why| Rejected::new(E::InvalidRecord, why))?;
            let (change, caller) =
                (LinkChange::Of(LinkChange::RESTORE, LinkAction::Copy(copied)), Arc::clone(call.caller));
            Ok(call.answer(Request::Link(change), move |response| {
                let answer = match response {
                    Response::Link(Ok(())) => Ok(()),
                    Response::Refused(why) => {
                        Err((errors::code(why, ApiKey::Produce, version, &caller), why.to_string()))
                    }
                    _ => return None,
                };
                Some(respond(&answer, version))
            }))
        }
    }
}

/// Returns the request's only partition and its records, if the caller may write to it and it has this state.
fn partition_of(
    call: &Call<'_>,
    request: &ProduceRequest,
    state: RestoreState,
) -> Result<(TopicPartition, Bytes), Rejected> {
    let not_one = || Rejected::new(E::InvalidRequest, "a step of a restore names one partition");
    let [data] = &request.topic_data[..] else { return Err(not_one()) };
    let [partition] = &data.partition_data[..] else { return Err(not_one()) };
    let access = call.access(ApiKey::Produce);
    let topic = call.api.log.read(|machine| {
        let topic = super::topic_ref(data, call.version).resolve_for(machine, access.as_ref(), Operation::Write);
        let topic = topic.map_err(Rejected::plain)?.filter(|topic| topic.restore_state() == Some(state));
        let other = || Rejected::new(E::PolicyViolation, "the topic is not being restored from this moment");
        topic.map(|topic| TopicInfo::of(call.api, machine, topic, Admitted::All)).ok_or_else(other)
    })?;
    Ok((locate(Some(&topic), partition.index, call.version)?.0, partition.records.clone().unwrap_or_default()))
}

/// Checks that the batches are whole and follow `end` in order, and that they and their gaps fit into one entry.
fn checked(
    of: TopicPartition,
    mut records: Bytes,
    end: Offset,
    start: Option<Offset>,
) -> Result<CopiedRecords, String> {
    let (mut batches, mut next, bytes) = (Vec::new(), end.0, records.len());
    while !records.is_empty() {
        let batch = take_batch(&mut records)?.ok_or("a batch is cut short")?;
        let offsets = batch.stored_offsets().filter(|it| it.start >= next && !batch.is_filler());
        next = offsets.ok_or("a batch has no records, or its offsets are out of order")?.end;
        batches.push(Batch::new(of, &batch));
        if bytes > BATCH_BYTES_MAX
            || (batches.len() > 1 && bytes + batches.len() * ENTRY_OVERHEAD_BYTES > ENTRY_BYTES_MAX)
        {
            return Err("the batches do not fit into one entry".to_owned());
        }
    }
    if next.max(start.unwrap_or(end).0).saturating_sub(end.0) > 2 * GAP_OFFSETS_MAX {
        return Err("the gaps between the batches are too large to store".to_owned());
    }
    Ok(CopiedRecords { ends: vec![(of, end)], batches, starts: Vec::from_iter(start.map(|to| Trim { of, to })) })
}

fn refused(Rejected { error, message, .. }: Rejected) -> Answer {
    Err((errors::told(error, ApiKey::Produce), message.unwrap_or_else(|| error.to_string())))
}

fn respond(answer: &Answer, version: i16) -> Encoded {
    let field = encoding::encoded(answer);
    encode(&ProduceResponse::default().with_unknown_tagged_field(TAG, field.into()), version)
}
