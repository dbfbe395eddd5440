//! Writes the registry's responses, within the memory of all requests. An error has only `error_code` and `message`.

use std::io;

use hyper::header::{ACCEPT, CONTENT_TYPE, HeaderValue, RETRY_AFTER, USER_AGENT, X_CONTENT_TYPE_OPTIONS};
use hyper::http::request::Parts;
use hyper::{HeaderMap, StatusCode};
use serde_json::json;

use crate::http::body::{self, SMALL_BYTES, Share};
use crate::http::reply::{self, Failure, Reply};
use crate::registry::{Answer, Code, Error};

const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// The longest message. It may list incompatibilities, or quote a schema.
const MESSAGE_BYTES_MAX: usize = 4_096;
const UNAUTHORIZED: u16 = 40101;

/// An error of the registry, or one that all HTTP listeners have.
pub(in crate::http) enum Refusal {
    Own(Error),
    Shared(Failure),
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        Self::Own(error)
    }
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Self {
        Self::Shared(failure)
    }
}

impl From<Refusal> for Reply {
    fn from(refusal: Refusal) -> Self {
        let (status, code, message, headers) = match refusal {
            Refusal::Own(Error { code, message }) => {
                let status = StatusCode::from_u16(code.status()).expect("every code begins with a status");
                (
                    status,
                    code as u16,
                    json!(message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)]),
                    HeaderMap::new(),
                )
            }
            Refusal::Shared(failure) => {
                let (status, mut body, headers) = failure.into_parts();
                let code = match status {
                    StatusCode::UNAUTHORIZED => UNAUTHORIZED,
                    StatusCode::FORBIDDEN => Code::Forbidden as u16,
                    StatusCode::SERVICE_UNAVAILABLE => Code::Unavailable as u16,
                    _ => status.as_u16(),
                };
                (status, code, body["message"].take(), headers)
            }
        };
        let mut reply = reply::json(status, &json!({ "error_code": code, "message": message }));
        reply.headers_mut().extend(headers);
        if status == StatusCode::SERVICE_UNAVAILABLE {
            reply.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        reply
    }
}

/// Sets the media type: the registry's own, unless the client accepts only another that fits.
pub(in crate::http) fn typed(mut reply: Reply, request: &HeaderMap) -> Reply {
    const TYPES: [&str; 3] =
        ["application/vnd.schemaregistry.v1+json", "application/vnd.schemaregistry+json", "application/json"];
    let accepted = request.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let kind = TYPES.into_iter().find(|kind| accepted.contains(kind)).unwrap_or(TYPES[0]);
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    reply.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    reply
}

/// Returns whether a request may be from Confluent's Java client before 6.2, which fails on any unknown field.
pub(super) fn is_from_old_java(head: &Parts) -> bool {
    let begins =
        |value: Option<&HeaderValue>, start: &str| value.is_some_and(|it| it.as_bytes().starts_with(start.as_bytes()));
    begins(head.headers.get(USER_AGENT), "Java/")
        && begins(head.headers.get(CONTENT_TYPE), "application/vnd.schemaregistry")
        && !head.headers.contains_key("confluent-accept-unknown-properties")
        && !head.uri.query().unwrap_or_default().contains("normalize=")
}

/// Counts bytes, up to the limit of a response.
struct Counter(usize);

impl io::Write for Counter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        if self.0 > RESPONSE_BYTES_MAX { Err(io::ErrorKind::FileTooLarge.into()) } else { Ok(bytes.len()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn small(answer: &Answer) -> Option<Vec<u8>> {
    let mut buffer = io::Cursor::new([0; SMALL_BYTES]);
    answer.write(&mut buffer).ok()?;
    Some(buffer.get_ref()[..buffer.position() as usize].to_vec())
}

/// Writes an answer. A large one is measured first, and waits for its share of the memory.
pub(super) async fn success(answer: &Answer, share: &mut Share) -> Result<Reply, Refusal> {
    if matches!(answer, Answer::Nothing) {
        let mut reply = Reply::default();
        *reply.status_mut() = StatusCode::NO_CONTENT;
        return Ok(reply);
    }
    if let Some(bytes) = small(answer) {
        return Ok(Reply::new(bytes.into()));
    }
    let too_large =
        |_| Code::TooLarge.with(format!("A response may have {} MiB; use offset and limit.", RESPONSE_BYTES_MAX >> 20));
    let mut size = Counter(0);
    tokio::task::block_in_place(|| answer.write(&mut size)).map_err(too_large)?;
    if !body::try_reserve(share, size.0) {
        // The body is gone, and only a request without a share may wait.
        *share = None;
        body::reserve(share, size.0).await?;
    }
    let mut bytes = Vec::with_capacity(size.0);
    body::compute(size.0, || answer.write(&mut bytes)).map_err(too_large)?;
    Ok(Reply::new(bytes.into()))
}
