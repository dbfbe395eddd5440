//! An error response, in the form of the admin port's.

use axum::Json;
use axum::response::{IntoResponse, Response};
use hyper::StatusCode;
use hyper::header::RETRY_AFTER;
use serde_json::json;

use crate::config::log_throttle::LogThrottle;
use crate::read::SegmentError;

/// The longest message. It may quote the request.
const MESSAGE_BYTES_MAX: usize = 600;

#[derive(Debug)]
pub(super) struct Problem {
    status: StatusCode,
    message: String,
    retry_seconds: Option<u64>,
}

impl Problem {
    pub fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into(), retry_seconds: None }
    }

    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message).retry_after(1)
    }

    pub fn retry_after(self, seconds: u64) -> Self {
        Self { retry_seconds: Some(seconds), ..self }
    }
}

/// Only the log gets the error's text, which has paths.
impl From<SegmentError> for Problem {
    fn from(error: SegmentError) -> Self {
        static THROTTLE: LogThrottle = LogThrottle::new();
        if let Some(left_out) = THROTTLE.allow() {
            tracing::warn!(%error, left_out, "the status page cannot read records");
        }
        Self::unavailable("the disk or the object store has failed a read; see the node's log")
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let message = &self.message[..self.message.floor_char_boundary(MESSAGE_BYTES_MAX)];
        let retry = self.retry_seconds.map(|seconds| [(RETRY_AFTER, seconds.to_string())]);
        (self.status, retry, Json(json!({ "message": message, "code": self.status.as_u16() }))).into_response()
    }
}
