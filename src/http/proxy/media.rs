//! The media types of the proxy, which choose how keys and values are written.

use hyper::header::{ACCEPT, CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{HeaderMap, StatusCode};
use serde::Serialize;

use crate::http::reply::{self, Failure, Reply};

/// The type of bodies without records.
const V2: &str = "application/vnd.kafka.v2+json";
const BINARY: &str = "application/vnd.kafka.binary.v2+json";
const JSON: &str = "application/vnd.kafka.json.v2+json";

/// How a body holds keys and values.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// As strings of base64.
    Binary,
    /// As the JSON that they are.
    Json,
}

/// Returns the types that a header lists, without their parameters.
fn listed(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let items = headers.get_all(name).into_iter().flat_map(|value| value.to_str().unwrap_or("?").split(','));
    items.filter_map(|item| item.split(';').next()).map(str::trim).filter(|kind| !kind.is_empty())
}

/// Returns whether the client takes any type, or one of these.
fn accepts(headers: &HeaderMap, kinds: &[&str]) -> bool {
    let fits = |given: &str| kinds.iter().chain(&["*/*", "application/*"]).any(|it| it.eq_ignore_ascii_case(given));
    listed(headers, ACCEPT).next().is_none() || listed(headers, ACCEPT).any(fits)
}

fn not_acceptable() -> Failure {
    let message = format!("Accept must be {BINARY} or {JSON} for records, and otherwise {V2}");
    Failure::new(StatusCode::NOT_ACCEPTABLE, "NOT_ACCEPTABLE", message)
}

/// Refuses a client that takes none of the proxy's types.
pub(super) fn check_accept(headers: &HeaderMap) -> Result<(), Failure> {
    accepts(headers, &[V2, BINARY, JSON, "application/json"]).then_some(()).ok_or_else(not_acceptable)
}

impl Format {
    fn media_type(self) -> &'static str {
        match self {
            Self::Binary => BINARY,
            Self::Json => JSON,
        }
    }

    fn named(kind: &str) -> Option<Self> {
        [Self::Binary, Self::Json].into_iter().find(|format| format.media_type().eq_ignore_ascii_case(kind))
    }

    /// Returns the format of a request's records.
    pub fn sent(headers: &HeaderMap) -> Result<Self, Failure> {
        listed(headers, CONTENT_TYPE).next().and_then(Self::named).ok_or_else(|| {
            let message = format!("Content-Type must be {BINARY} or {JSON}");
            Failure::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "UNSUPPORTED_MEDIA_TYPE", message)
        })
    }

    /// Returns the format in which the client wants records, or `default` if it takes any.
    pub fn accepted(headers: &HeaderMap, default: Self) -> Result<Self, Failure> {
        let named = listed(headers, ACCEPT).find_map(Self::named);
        named.or_else(|| accepts(headers, &[]).then_some(default)).ok_or_else(not_acceptable)
    }

    /// Returns a response with a list of records in this format.
    pub fn reply(self, records: Vec<u8>) -> Reply {
        typed(Reply::new(records.into()), self.media_type())
    }
}

fn typed(mut reply: Reply, kind: &'static str) -> Reply {
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    reply
}

pub(super) fn ok(body: &impl Serialize) -> Reply {
    typed(reply::json(StatusCode::OK, body), V2)
}

pub(super) fn no_content() -> Reply {
    let mut reply = typed(Reply::default(), V2);
    *reply.status_mut() = StatusCode::NO_CONTENT;
    reply
}
