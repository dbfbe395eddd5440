//! A request as `net` passes it in ([`Frame`]), and what `net` gets back ([`Called`] or a [`Fault`]).

use std::sync::Arc;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::{ApiKey, RequestHeader};
use kafka_protocol::protocol::decode_request_header_from_buffer;

use super::catalog::{CATALOG, Spec};
use super::{Close, Malformed, Reply, schema};
use crate::config::log_throttle::LogThrottle;
use crate::traces::RequestTrace;

/// Why a frame cannot be served. The connection is closed.
#[derive(Debug, thiserror::Error)]
pub enum Fault {
    /// Shorter than key, version and correlation id.
    #[error("a frame of {0} bytes is too short for a request")]
    Short(usize),
    /// The API is not in [`APIS`](super::APIS).
    #[error("API key {0} is not served")]
    UnknownApi(i16),
    /// The version is outside the range in [`APIS`](super::APIS).
    #[error("{api} version {version} is not served")]
    UnsupportedVersion {
        /// Which API.
        api: &'static str,
        /// Which version.
        version: i16,
    },
    /// The request header cannot be decoded.
    #[error("malformed header of {api} v{version}: {reason}")]
    Header {
        /// Which API.
        api: &'static str,
        /// Which version.
        version: i16,
        /// What is wrong.
        reason: String,
    },
    /// The body cannot be decoded.
    #[error(transparent)]
    Body(#[from] Malformed),
    /// The client has not logged in, or its login is over.
    #[error("{1}")]
    Login(Close, &'static str),
}

impl Fault {
    /// Returns the reason for the close.
    pub fn reason(&self) -> Close {
        match self {
            Self::UnknownApi(_) | Self::UnsupportedVersion { .. } => Close::Unsupported,
            Self::Short(_) | Self::Header { .. } | Self::Body(_) => Close::Malformed,
            Self::Login(reason, _) => *reason,
        }
    }
}

/// A request frame whose API and version are served.
#[derive(Clone, Debug)]
pub struct Frame {
    pub(super) row: usize,
    pub(super) version: i16,
    pub(super) correlation_id: i32,
    pub(super) bytes: Bytes,
    /// The request's trace, if requests are traced.
    pub(super) trail: Option<Arc<RequestTrace>>,
}

/// A request that was passed to its handler.
pub struct Called {
    /// The API's index in [`APIS`](super::APIS), for metrics.
    pub row: usize,
    /// The request's correlation id, for the response header.
    pub correlation_id: i32,
    /// The version of the response header. Version 1 ends with an empty list of tagged fields.
    pub header_version: i16,
    /// The response.
    pub reply: Reply,
}

impl Frame {
    /// Reads a frame's API key, version and correlation id.
    ///
    /// # Errors
    /// If the frame is too short, or its API or version is not served. An unknown version of ApiVersions is accepted,
    /// because it is answered in version 0 (KIP-511).
    pub fn parse(bytes: Bytes) -> Result<Self, Fault> {
        let mut head = &bytes[..];
        if head.len() < 8 {
            return Err(Fault::Short(head.len()));
        }
        let (key, version, correlation_id) = (head.get_i16(), head.get_i16(), head.get_i32());
        let Some(row) = CATALOG.iter().position(|spec| spec.key as i16 == key) else {
            report_unsupported(key, version, &bytes);
            return Err(Fault::UnknownApi(key));
        };
        let Spec { name, max, .. } = CATALOG[row];
        let known = (0..=max).contains(&version) && (version >= CATALOG[row].min);
        if known || CATALOG[row].key == ApiKey::ApiVersions {
            Ok(Self { row, version, correlation_id, bytes, trail: None })
        } else {
            report_unsupported(key, version, &bytes);
            Err(Fault::UnsupportedVersion { api: name, version })
        }
    }

    /// Returns the request's correlation id.
    #[cfg(test)]
    pub fn correlation_id(&self) -> i32 {
        self.correlation_id
    }

    /// Returns the request's trace, if requests are traced.
    pub fn trail(&self) -> Option<&Arc<RequestTrace>> {
        self.trail.as_ref()
    }

    /// Returns the body if it and the header pass the schema check. Only then is it safe to decode.
    pub(super) fn body(&self) -> Option<Bytes> {
        let (spec, mut body) = (&CATALOG[self.row], self.bytes.clone());
        decode_header(spec, self.version, &mut body).ok()?;
        spec.schema.check(self.version, &body).ok()?;
        Some(body)
    }

    /// Returns the header's client id, or the empty string if it is null or malformed.
    pub(super) fn client_id(&self) -> &str {
        client_id(&self.bytes).unwrap_or_default()
    }

    /// Returns Kafka's name for the API.
    pub fn api(&self) -> &'static str {
        CATALOG[self.row].name
    }
}

fn client_id(frame: &[u8]) -> Option<&str> {
    let (length, rest) = frame.get(8..)?.split_first_chunk()?;
    std::str::from_utf8(rest.get(..usize::try_from(i16::from_be_bytes(*length)).ok()?)?).ok()
}

/// Counts and logs a request that is not served. Its client sees only a closed connection, and may report nothing.
#[cold]
fn report_unsupported(key: i16, version: i16, frame: &[u8]) {
    const CLIENT_ID_BYTES_MAX: usize = 256;
    static THROTTLE: LogThrottle = LogThrottle::new();
    let api = ApiKey::try_from(key).map_or_else(|_| "other".to_owned(), |api| format!("{api:?}"));
    if let Some(left_out) = THROTTLE.allow() {
        let client_id = client_id(frame).unwrap_or_default();
        let client_id = &client_id[..client_id.floor_char_boundary(CLIENT_ID_BYTES_MAX)];
        tracing::warn!(client_id, api = api.as_str(), key, version, left_out, "unsupported request");
    }
    super::metrics::count_unsupported(api);
}

/// Checks the lengths in the request header, then decodes it and advances `frame` past it.
pub(super) fn decode_header(spec: &Spec, version: i16, frame: &mut Bytes) -> Result<RequestHeader, Fault> {
    let fault = |reason: String| Fault::Header { api: spec.name, version, reason };
    schema::check_header(spec.key.request_header_version(version), frame).map_err(|error| fault(error.to_string()))?;
    decode_request_header_from_buffer(frame).map_err(|error| fault(error.to_string().trim().to_owned()))
}
