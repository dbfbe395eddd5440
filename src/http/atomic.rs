//! `POST /v1/atomic`.
//!
//! A try that reached no leader is always repeated, and one with an unknown outcome only if the request has a key. Once
//! an outcome is unknown, no response may say that nothing was written, unless the log shows it.

use bytes::Bytes;
use hyper::header::HeaderValue;
use hyper::{HeaderMap, StatusCode};
use kafka_protocol::messages::ProduceRequest;
use metrics::counter;
use serde::Serialize;
use serde_json::{Value, json};

use super::leader::{NO_LEADER, Tries};
use super::reply::{self, Failure, Reply};
use super::{body, json};
use crate::api::{Session, Unanswered};
use crate::types::atomic::{NOT_UPGRADED, TAG, WireRequest, WireResponse};

/// The first version of Produce with tagged fields. Every release serves it.
const VERSION: i16 = 9;

#[derive(Serialize)]
struct Placed<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    duplicate: bool,
}

#[derive(Serialize)]
struct Success<'a> {
    log_index: u64,
    records: Vec<Placed<'a>>,
}

/// Returns the idempotency key, without the quotes of a structured header (RFC 9651).
fn key(headers: &HeaderMap) -> Result<Option<String>, Failure> {
    let mut given = headers.get_all("idempotency-key").iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
    match (given.next(), given.next()) {
        (None, _) => Ok(None),
        (Some(key), None) => Ok(Some(key.strip_prefix('"').and_then(|it| it.strip_suffix('"')).unwrap_or(&key).into())),
        (Some(_), Some(_)) => Err(Failure::invalid("Idempotency-Key is given twice")),
    }
}

/// Builds the frame of a write that has about this size.
pub(super) fn frame(session: &Session, request: &WireRequest<'_>, bytes: usize) -> Bytes {
    let (tag, payload) = request.encode(bytes);
    session.frame(&ProduceRequest::default().with_acks(-1).with_unknown_tagged_field(tag, payload.into()), VERSION)
}

/// Answers a request with this body.
pub(super) async fn write(session: &mut Session, headers: &HeaderMap, body: &[u8]) -> Result<Reply, Failure> {
    let (request, frame) = body::compute(body.len(), || {
        let request = json::parse(body, key(headers)?)?;
        let frame = frame(session, &request, body.len());
        Ok::<_, Failure>((request, frame))
    })?;
    match decide(session, &frame, request.key.is_some()).await {
        WireResponse::Written { index, is_replayed, records } => Ok(success(&request, index, records, is_replayed)),
        WireResponse::Unmet { conditions, offsets } => Err(unmet(&request, &conditions, &offsets)),
        WireResponse::NotOpen(acks) => Err(not_open(&request, &acks)),
        WireResponse::KeyReused => {
            let message = "this Idempotency-Key was used for a request with another body";
            Err(Failure::new(StatusCode::UNPROCESSABLE_ENTITY, "IDEMPOTENCY_KEY_REUSED", message))
        }
        WireResponse::Refused { code, message, .. } => Err(Failure::of_kafka(code, message)),
        WireResponse::Unavailable(message) => Err(Failure::unavailable(message)),
        WireResponse::NoLeader => Err(Failure::unavailable(NO_LEADER)),
        WireResponse::Unknown => {
            let message = match request.key {
                Some(_) => "the request may have been written; repeat it with the same Idempotency-Key",
                None if !request.acks.0.is_empty() => {
                    "the request may have been written; its `acks` make a repeat safe"
                }
                None => "the request may have been written; only one with an Idempotency-Key can be repeated safely",
            };
            Err(Failure::new(StatusCode::GATEWAY_TIMEOUT, "OUTCOME_UNKNOWN", message))
        }
    }
}

async fn try_once(session: &mut Session, frame: &Bytes) -> WireResponse {
    match session.ask::<ProduceRequest>(frame).await {
        Ok(response) => match response.unknown_tagged_fields.get(&TAG) {
            Some(field) => postcard::from_bytes(field).unwrap_or(WireResponse::Unknown),
            // A leader of an earlier release has ignored the field, and found nothing to write.
            None => WireResponse::Unavailable(NOT_UPGRADED.to_owned()),
        },
        Err(Unanswered::NotSent) => WireResponse::NoLeader,
        Err(Unanswered::Unknown) => WireResponse::Unknown,
    }
}

/// Tries until there is a response for the client.
pub(super) async fn decide(session: &mut Session, frame: &Bytes, has_key: bool) -> WireResponse {
    let (tries, mut is_in_doubt) = (Tries::of(session), false);
    loop {
        match judge(try_once(session, frame).await, has_key, &mut is_in_doubt) {
            Ok(response) => return response,
            Err(last) if !tries.again().await => return last,
            Err(_) => {}
        }
    }
}

/// Returns the response for the client, or as an error the one to send if no further try is made.
fn judge(response: WireResponse, has_key: bool, is_in_doubt: &mut bool) -> Result<WireResponse, WireResponse> {
    use WireResponse::{KeyReused, NoLeader, NotOpen, Refused, Unavailable, Unknown, Unmet, Written};
    *is_in_doubt |= response == Unknown;
    match response {
        Written { .. } | Unmet { .. } | NotOpen(_) | KeyReused | Refused { is_applied: true, .. } => Ok(response),
        _ if *is_in_doubt && has_key => Err(Unknown),
        NoLeader => Err(NoLeader),
        Refused { .. } | Unavailable(_) | Unknown => Ok(response),
    }
}

fn success(request: &WireRequest<'_>, log_index: u64, places: Vec<(i32, i64)>, is_replayed: bool) -> Reply {
    let records = request.records.0.iter().zip(places);
    let records = records.map(|(record, (partition, offset))| Placed {
        topic: &record.topic,
        partition,
        offset,
        duplicate: offset < 0,
    });
    let mut reply = reply::json(StatusCode::OK, &Success { log_index, records: records.collect() });
    if is_replayed {
        counter!("katomic_atomic_replays_total").increment(1);
        reply.headers_mut().insert("idempotent-replayed", HeaderValue::from_static("true"));
    }
    reply
}

fn unmet(request: &WireRequest<'_>, conditions: &[(usize, i64)], offsets: &[(usize, i64)]) -> Failure {
    let conditions = conditions.iter().filter_map(|(at, actual)| {
        let it = request.conditions.0.get(*at)?;
        Some(json!({ "topic": it.topic, "partition": it.partition, "end_offset": it.end_offset, "actual": actual }))
    });
    let offsets = offsets.iter().filter_map(|(at, actual)| {
        let it = request.offsets.0.get(*at)?;
        let (group, topic, partition, offset, expected) = (&it.group, &it.topic, it.partition, it.offset, it.expected);
        Some(json!({
            "group": group, "topic": topic, "partition": partition, "offset": offset, "expected": expected, "actual": actual
        }))
    });
    let failure =
        Failure::new(StatusCode::CONFLICT, "CONDITION_FAILED", "a condition does not hold, so nothing was written")
            .with_field("conditions", conditions.collect::<Value>())
            .with_field("offsets", offsets.collect::<Value>());
    if request.acks.0.is_empty() { failure } else { failure.with_field("acks", json!([])) }
}

fn not_open(request: &WireRequest<'_>, acks: &[usize]) -> Failure {
    let acks = acks.iter().filter_map(|at| Some(json!(request.acks.0.get(*at)?)));
    let message = "a record of `acks` is settled, deleted or not in its queue, so nothing was written";
    unmet(request, &[], &[]).with_field("message", message.into()).with_field("acks", acks.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the client's response after these tries, and how many of them were made.
    fn after(tries: &[WireResponse], has_key: bool) -> (WireResponse, usize) {
        let (mut is_in_doubt, mut last) = (false, WireResponse::NoLeader);
        for (count, response) in (1..).zip(tries) {
            match judge(response.clone(), has_key, &mut is_in_doubt) {
                Ok(response) => return (response, count),
                Err(response) => last = response,
            }
        }
        (last, tries.len())
    }

    #[test]
    fn an_atomic_write_with_an_unknown_outcome_is_reported_as_refused_only_by_an_applied_entry() {
        use WireResponse::{KeyReused, NoLeader, Unavailable, Unknown};
        let refused = |is_applied| WireResponse::Refused { code: 3, message: String::new(), is_applied };
        assert_eq!(after(&[NoLeader, refused(false), Unknown], true), (refused(false), 2));
        assert_eq!(after(&[Unknown, NoLeader, refused(false), Unavailable(String::new())], true), (Unknown, 4));
        assert_eq!(after(&[Unknown, refused(true), Unknown], true), (refused(true), 2));
        assert_eq!(after(&[NoLeader, Unknown, KeyReused], false), (Unknown, 2), "without a key it is not repeated");
    }
}
