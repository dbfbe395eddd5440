//! Responses. Every one is JSON, and an error has `error_code`, `error` and `message`.

use bytes::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER};
use hyper::{HeaderMap, Response, StatusCode};
use kafka_protocol::error::ResponseError as E;
use serde::Serialize;
use serde_json::{Value, json};

/// The longest message. A parser's message may quote the request.
const MESSAGE_BYTES_MAX: usize = 600;

/// A response before it is sent.
pub(super) type Reply = Response<Bytes>;

pub(super) fn json(status: StatusCode, body: &impl Serialize) -> Reply {
    let mut body = serde_json::to_vec(body).expect("a response has only text as keys");
    body.push(b'\n');
    let mut reply = Response::new(body.into());
    *reply.status_mut() = status;
    reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    reply
}

/// An error response.
#[derive(Debug)]
pub(super) struct Failure(Box<(StatusCode, Value, HeaderMap)>);

impl Failure {
    pub fn new(status: StatusCode, name: &str, message: impl AsRef<str>) -> Self {
        let message = &message.as_ref()[..message.as_ref().floor_char_boundary(MESSAGE_BYTES_MAX)];
        let body = json!({ "error_code": status.as_u16(), "error": name, "message": message });
        let failure = Self(Box::new((status, body, HeaderMap::new())));
        if status == StatusCode::SERVICE_UNAVAILABLE { failure.with_header(RETRY_AFTER, "1") } else { failure }
    }

    pub fn invalid(message: impl AsRef<str>) -> Self {
        Self::of_kafka(E::InvalidRequest.code(), message)
    }

    pub fn too_large(message: impl AsRef<str>) -> Self {
        Self::of_kafka(E::MessageTooLarge.code(), message)
    }

    /// Returns the error for a try that wrote nothing, and may succeed later.
    pub fn unavailable(message: impl AsRef<str>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "UNAVAILABLE", message)
    }

    /// Returns the error for one of Kafka's codes, under Kafka's name.
    pub fn of_kafka(code: i16, message: impl AsRef<str>) -> Self {
        let (status, name) = match E::try_from_code(code) {
            Some(E::InvalidRequest) => (StatusCode::BAD_REQUEST, "INVALID_REQUEST"),
            Some(E::InvalidGroupId) => (StatusCode::BAD_REQUEST, "INVALID_GROUP_ID"),
            Some(E::InvalidTopicException) => (StatusCode::BAD_REQUEST, "INVALID_TOPIC_EXCEPTION"),
            Some(E::TopicAuthorizationFailed) => (StatusCode::FORBIDDEN, "TOPIC_AUTHORIZATION_FAILED"),
            Some(E::GroupAuthorizationFailed) => (StatusCode::FORBIDDEN, "GROUP_AUTHORIZATION_FAILED"),
            Some(E::UnknownTopicOrPartition) => (StatusCode::NOT_FOUND, "UNKNOWN_TOPIC_OR_PARTITION"),
            Some(E::GroupIdNotFound) => (StatusCode::NOT_FOUND, "GROUP_ID_NOT_FOUND"),
            Some(E::StaleMemberEpoch) => (StatusCode::CONFLICT, "STALE_EPOCH"),
            Some(E::NonEmptyGroup) => (StatusCode::CONFLICT, "NON_EMPTY_GROUP"),
            Some(E::PolicyViolation) => (StatusCode::CONFLICT, "POLICY_VIOLATION"),
            Some(E::MessageTooLarge) => (StatusCode::PAYLOAD_TOO_LARGE, "MESSAGE_TOO_LARGE"),
            Some(E::OffsetMetadataTooLarge) => (StatusCode::PAYLOAD_TOO_LARGE, "OFFSET_METADATA_TOO_LARGE"),
            Some(E::InvalidRecord) => (StatusCode::UNPROCESSABLE_ENTITY, "INVALID_RECORD"),
            Some(E::InvalidTimestamp) => (StatusCode::UNPROCESSABLE_ENTITY, "INVALID_TIMESTAMP"),
            Some(E::UnstableOffsetCommit) => (StatusCode::SERVICE_UNAVAILABLE, "UNSTABLE_OFFSET_COMMIT"),
            _ => return Self::unavailable(message),
        };
        Self::new(status, name, message)
    }

    pub fn into_parts(self) -> (StatusCode, Value, HeaderMap) {
        *self.0
    }

    pub fn with_header(mut self, name: HeaderName, value: &'static str) -> Self {
        self.0.2.append(name, HeaderValue::from_static(value));
        self
    }

    pub fn with_field(mut self, name: &str, value: Value) -> Self {
        self.0.1[name] = value;
        self
    }
}

impl From<Failure> for Reply {
    fn from(failure: Failure) -> Self {
        let (status, body, headers) = failure.into_parts();
        let mut reply = json(status, &body);
        reply.headers_mut().extend(headers);
        reply
    }
}
