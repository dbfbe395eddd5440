//! An atomic write, which arrives as a tagged field of Produce (`types/atomic.rs`).
//!
//! - One refused part refuses the whole request.
//! - A request with a key goes to the leader even if it is refused here, because its first try may have been written
//!   before a topic was deleted or a right was revoked.
//! - The key is hashed here with the caller's principal, so no client can read or plant another one's receipt.

mod layout;
mod writes;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::{ApiKey, ProduceRequest, ProduceResponse};

use super::validate::Rejected;
use crate::api::{Call, Encoded, Malformed, Reply, encode, errors};
use crate::config::limits::ENTRY_BYTES_MAX;
use crate::leader::request::queues::QueueRequest;
use crate::leader::request::{AtomicWrite, Caller, Request, Response};
use crate::state::command::atomic::{AtomicResult, RequestId, Written};
use crate::types::acl::names;
use crate::types::atomic::{NOT_UPGRADED, TAG, WireRequest, WireResponse};
use crate::types::encoding;
use crate::types::{Offset, Refusal};
use layout::Layout;

/// How long the entry may take before its outcome counts as unknown.
const WRITE_WITHIN: Duration = Duration::from_secs(10);

/// Answers the atomic write in `payload`.
///
/// # Errors
/// If it cannot be decoded, or the Produce around it has content of its own.
pub(super) fn handle(
    call: &Call<'_>,
    around: &ProduceRequest,
    (tag, payload): (i32, Bytes),
) -> Result<Reply, Malformed> {
    let version = call.version;
    let is_alone = around.acks == -1 && around.topic_data.is_empty() && around.transactional_id.is_none();
    let request = WireRequest::decode(tag, &payload).filter(|_| is_alone);
    let request = request.ok_or_else(|| Malformed { api: "Produce", version, reason: "no atomic write".into() })?;
    if let Err(message) = request.check() {
        return Ok(Reply::Now(respond(&rejected(Rejected::new(E::InvalidRequest, message)), version)));
    }
    if call.leadership_refusal().is_some() {
        return Ok(Reply::Now(respond(&WireResponse::NoLeader, version)));
    }
    let id = request.key.as_ref().map(|(key, body)| RequestId { key: hash_key(call.caller, key), body: *body });
    let seed = id.map_or_else(|| uuid::Uuid::new_v4().into_bytes(), |id| id.key);
    // Without writes a replay needs no validation, no free disk space and no room for a proposal.
    let now_ms = call.api.log.now().wall_ms;
    let has_receipt = id.is_some_and(|id| call.api.log.read(|machine| machine.receipts().find(&id, now_ms).is_some()));
    let (prepared, refusal) = match (!has_receipt).then(|| writes::prepare(call, &request, seed)) {
        Some(Ok(prepared)) => (Some(prepared), None),
        Some(Err(refusal)) if id.is_none() => return Ok(Reply::Now(respond(&rejected(refusal), version))),
        Some(Err(refusal)) => (None, Some(refusal)),
        None => (None, None),
    };
    let (writes, acks, produced) = prepared.map(|it| (Some(it.writes), it.acks, it.produced)).unwrap_or_default();
    let write = AtomicWrite { id, writes };
    let write = if acks.is_empty() { Request::Atomic(write) } else { QueueRequest::Jobs(write, acks).into() };
    let has_link = call.api.log.read(|machine| machine.link().is_some());
    let receiver = call.submit_within(write, Some(WRITE_WITHIN));
    let (caller, payload) = (Arc::clone(call.caller), payload.clone());
    Ok(Call::answer_of(receiver, move |response| {
        let placed = |written, is_replayed| place(&payload, seed, &written, is_replayed);
        let refused = |why, at, is_applied| explain(why, at, is_applied, (version, &caller));
        let answer = match response {
            Response::Atomic(AtomicResult::Written(written)) => {
                for (metrics, bytes, records) in produced {
                    metrics.produced_bytes.increment(bytes);
                    metrics.produced_records.increment(records);
                }
                placed(written, false)
            }
            Response::Atomic(AtomicResult::Replayed(written)) => placed(written, true),
            Response::Atomic(AtomicResult::KeyReused) => WireResponse::KeyReused,
            Response::Atomic(AtomicResult::Unmet(unmet)) => {
                let plain = |list: Vec<(usize, Offset)>| list.into_iter().map(|(at, actual)| (at, actual.0)).collect();
                WireResponse::Unmet { conditions: plain(unmet.conditions), offsets: plain(unmet.offsets) }
            }
            Response::Atomic(AtomicResult::Refused(why)) => refused(why, None, true),
            Response::Atomic(AtomicResult::OffsetRefused(at, why)) => refused(why, Some(at), false),
            Response::Atomic(AtomicResult::NotOpen(acks)) => WireResponse::NotOpen(acks),
            Response::Atomic(AtomicResult::AckRefused(at, why)) => rejected(writes::refuse_ack(at, why)),
            // Without a refusal, the receipt has expired just now. The next try brings its writes.
            Response::Atomic(AtomicResult::NoReceipt) => refusal.map_or(WireResponse::NoLeader, rejected),
            Response::Refused(Refusal::PolicyViolation) if has_link => rejected(Rejected::new(
                E::PolicyViolation,
                "a topic is a mirror, and read-only until the link is promoted",
            )),
            Response::Refused(why) => refused(why, None, false),
            _ => return None,
        };
        Some(respond(&answer, version))
    }))
}

fn hash_key(caller: &Caller, key: &str) -> [u8; 16] {
    // A certificate's second name depends on a node's settings. Neither a first name nor a key contains NUL.
    let principal = names(&caller.principal).next().unwrap_or_default();
    let mut hash = [0; 16];
    blake3::Hasher::new()
        .update(principal.as_bytes())
        .update(&[0])
        .update(key.as_bytes())
        .finalize_xof()
        .fill(&mut hash);
    hash
}

fn respond(answer: &WireResponse, version: i16) -> Encoded {
    let field = encoding::encoded(answer);
    encode(&ProduceResponse::default().with_unknown_tagged_field(TAG, field.into()), version)
}

/// Returns the partition and the offset of each record.
fn place(payload: &[u8], seed: [u8; 16], written: &Written, is_replayed: bool) -> WireResponse {
    let request: WireRequest<'_> = postcard::from_bytes(payload).unwrap_or_default();
    let layout = Layout::of(&request.records.0, &written.partition_counts, seed);
    // Only a client that sends the hash of another body gets here with records that do not match.
    let Some(layout) = layout.filter(|layout| layout.batches.len() == written.batches.len()) else {
        return WireResponse::KeyReused;
    };
    let mut records = vec![(0, 0); request.records.0.len()];
    for (batch, (base, dropped)) in layout.batches.iter().zip(&written.batches) {
        for (delta, at) in (0u32..).zip(&batch.records) {
            let offset = if dropped.binary_search(&delta).is_ok() { -1 } else { base.0 + i64::from(delta) };
            records[*at] = (batch.partition, offset);
        }
    }
    WireResponse::Written { index: written.index.0, is_replayed, records }
}

fn rejected(Rejected { error, message, .. }: Rejected) -> WireResponse {
    let (code, message) = (errors::told(error, ApiKey::Produce), message.unwrap_or_else(|| error.to_string()));
    match error {
        E::NotEnoughReplicas => WireResponse::Unavailable(message),
        _ => WireResponse::Refused { code, message, is_applied: false },
    }
}

/// Words a refusal by the leader or by apply. `offset` is the position of the offset that it is about.
fn explain(why: Refusal, offset: Option<usize>, is_applied: bool, (version, caller): (i16, &Caller)) -> WireResponse {
    let unavailable = |message: &str| WireResponse::Unavailable(message.to_owned());
    let message = match why {
        Refusal::Loading if offset.is_some() => return unavailable("a group waits until the link is promoted"),
        Refusal::NotLeader | Refusal::Loading => return WireResponse::NoLeader,
        Refusal::FateUnknown | Refusal::RequestTimedOut => return WireResponse::Unknown,
        Refusal::Overloaded => {
            return unavailable("the leader is overloaded, or has no room for more receipts or offsets");
        }
        Refusal::StorageError => return unavailable(super::DISK_FULL),
        Refusal::PolicyViolation if offset.is_some() => "only a transaction may write a kept offset".to_owned(),
        Refusal::PolicyViolation => return unavailable(NOT_UPGRADED),
        Refusal::OriginalLost => return unavailable("a record repeats one that was not written; a retry stores it"),
        Refusal::MessageTooLarge => format!("the write has more than {ENTRY_BYTES_MAX} bytes, or a batch is too large"),
        Refusal::UnknownTopicOrPartition => "a topic was deleted, or is being restored".to_owned(),
        Refusal::GroupIdNotFound => "the group is a share group, which takes `acks`".to_owned(),
        Refusal::NonEmptyGroup => "the group has members, so the offset needs `expected`".to_owned(),
        Refusal::UnstableOffsetCommit => "an open transaction may still commit this offset".to_owned(),
        Refusal::OffsetMetadataTooLarge => "metadata is longer than offset.metadata.max.bytes".to_owned(),
        other => other.to_string(),
    };
    let message = offset.map_or_else(|| message.clone(), |at| format!("offsets[{at}]: {message}"));
    WireResponse::Refused { code: errors::code(why, ApiKey::Produce, version, caller), message, is_applied }
}
