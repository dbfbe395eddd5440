//! Turns an answered request into spans: a root span for the request, and a child span for each phase.
//!
//! ```text
//! EndTxn                                   received ▸ answered
//! ├─ admission   received ▸ admitted       only if it waited
//! ├─ decide      … ▸ proposed              decoding, checks, the leader's decision
//! ├─ commit      proposed ▸ committed      Raft
//! │  └─ append   appended ▸ durable        the log's write and fsync here
//! ├─ apply       committed ▸ applied
//! └─ answer      applied ▸ answered
//! ```
//!
//! A request that writes no entry has no child spans except `admission`. If a request was answered before its entry was
//! committed, `commit` lasts until the response, which shows where it was stuck.

use std::time::{SystemTime, UNIX_EPOCH};

use uuid::Uuid;

use super::{Answered, Cause, Moment};

/// A span's id within its trace.
pub(super) type SpanId = [u8; 8];

/// One span.
#[derive(Debug)]
pub(super) struct Span {
    pub trace: [u8; 16],
    pub id: SpanId,
    /// None for the request itself.
    pub parent: Option<SpanId>,
    pub name: &'static str,
    /// Nanoseconds since the Unix epoch.
    pub began: u64,
    pub ended: u64,
    pub attributes: Vec<(&'static str, Value)>,
    pub cause: Option<Cause>,
    pub failed: bool,
}

/// An attribute's value.
#[derive(Debug, PartialEq)]
pub(super) enum Value {
    Text(String),
    Number(i64),
}

/// Returns a random span id. Zero would be invalid, and cannot occur because this half of a UUID holds its version.
fn span_id() -> SpanId {
    Uuid::new_v4().as_u64_pair().0.to_be_bytes()
}

/// Returns the spans of a request that was answered at the given time, the root span first.
pub(super) fn of(request: &Answered, answered: SystemTime) -> Vec<Span> {
    let took = u64::try_from(request.took.as_nanos()).unwrap_or(u64::MAX);
    let answered = answered.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_nanos() as u64);
    let received = answered.saturating_sub(took);
    let trace = *Uuid::new_v4().as_bytes();
    let span = |name, parent, began: u64, ended: u64| Span {
        trace,
        id: span_id(),
        parent,
        name,
        began: received + began.min(took),
        ended: received + ended.clamp(began, took.max(began)).min(took),
        attributes: Vec::new(),
        cause: None,
        failed: false,
    };
    let about = request.trail.about.lock().clone();
    let root = Span {
        attributes: attributes(request, &about),
        cause: about.cause,
        failed: about.error != 0,
        ..span(request.api, None, 0, took)
    };
    let below = Some(root.id);
    let at = |moment| request.trail.at(moment);
    let mut spans = vec![root];
    spans.extend(at(Moment::Admitted).map(|admitted| span("admission", below, 0, admitted)));
    if let Some(proposed) = at(Moment::Proposed) {
        let (committed, applied) = (at(Moment::Committed), at(Moment::Applied));
        let commit = span("commit", below, proposed, committed.unwrap_or(took));
        let append = at(Moment::Appended).zip(at(Moment::Durable));
        let append = append.map(|(appended, durable)| span("append", Some(commit.id), appended, durable));
        spans.push(span("decide", below, at(Moment::Admitted).unwrap_or(0), proposed));
        spans.push(commit);
        spans.extend(append);
        if let Some((committed, applied)) = committed.zip(applied) {
            spans.push(span("apply", below, committed, applied));
            spans.push(span("answer", below, applied, took));
        }
    }
    spans
}

/// Returns the root span's attributes, named by OpenTelemetry's messaging conventions where they apply.
fn attributes(request: &Answered, about: &super::TraceAttributes) -> Vec<(&'static str, Value)> {
    let text = |value: &str| (!value.is_empty()).then(|| Value::Text(value.to_owned()));
    let number = |value: i64| Some(Value::Number(value));
    let all = [
        ("messaging.system", text("kafka")),
        ("messaging.operation.name", text(request.api)),
        ("messaging.client.id", text(&request.client_id)),
        ("messaging.destination.name", about.topic.as_deref().and_then(text)),
        ("messaging.batch.message_count", number(about.records as i64).filter(|_| about.records > 0)),
        ("network.peer.address", text(&request.peer.ip().to_string())),
        ("network.peer.port", number(request.peer.port().into())),
        ("error.type", request.error.as_deref().and_then(text)),
        ("kafka.error_code", number(about.error.into()).filter(|_| about.error != 0)),
        ("kafka.api_version", number(about.api_version.into())),
        ("kafka.correlation_id", number(request.correlation_id.into())),
        ("kafka.transactional_id", about.transactional_id.as_deref().and_then(text)),
    ];
    all.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}
