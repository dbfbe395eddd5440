//! A handler's output: a [`Reply`], or [`Malformed`] for a request that it cannot decode.

use std::pin::Pin;

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::{Encodable, StrBytes};

use crate::read::ReadPiece;

/// A response body as a list of pieces, without the size and the response header.
pub type Encoded = Vec<ReadPiece>;

/// How a request is answered.
pub enum Reply {
    /// No response is sent (Produce with acks=0). False closes the connection, the only way to report an error.
    Silent(Pin<Box<dyn Future<Output = bool> + Send>>),
    /// The response is ready.
    Now(Encoded),
    /// The response comes from a future. None closes the connection.
    Later(Pin<Box<dyn Future<Output = Option<Encoded>> + Send>>),
}

impl Reply {
    /// Wraps a future that produces the response.
    pub fn later(answer: impl Future<Output = Option<Encoded>> + Send + 'static) -> Self {
        Reply::Later(Box::pin(answer))
    }

    /// Encodes a response that is ready.
    pub fn now<R: Encodable>(response: &R, version: i16) -> Self {
        Reply::Now(encode(response, version))
    }
}

/// The request cannot be decoded: the connection is closed and the reason logged.
#[derive(Debug, thiserror::Error)]
#[error("malformed {api} v{version}: {reason}")]
pub struct Malformed {
    /// Which API.
    pub api: &'static str,
    /// Which version.
    pub version: i16,
    /// What is wrong.
    pub reason: String,
}

/// Wraps an encoded response in a reply. None closes the connection.
pub fn answered(encoded: Option<Encoded>) -> Reply {
    match encoded {
        Some(encoded) => Reply::Now(encoded),
        None => Reply::later(std::future::ready(None)),
    }
}

/// Waits for the response. Returns None if there is none.
pub(super) async fn finished(reply: Reply) -> Option<Encoded> {
    match reply {
        Reply::Now(encoded) => Some(encoded),
        Reply::Later(answer) => answer.await,
        Reply::Silent(_) => None,
    }
}

/// Encodes a response body.
///
/// # Panics
/// If the response sets a field that its version cannot carry, which is a bug in the handler.
pub fn encode<R: Encodable>(response: &R, version: i16) -> Encoded {
    let size = response.compute_size(version).expect("a handler fills only what the version has");
    let mut body = BytesMut::with_capacity(size);
    response.encode(&mut body, version).expect("a handler fills only what the version has");
    vec![body.freeze().into()]
}

/// Returns all bytes of a response, for tests.
#[cfg(test)]
pub fn whole(encoded: &Encoded) -> Bytes {
    encoded.iter().flat_map(|piece| piece.load().expect("a test's file can be read")).collect()
}

/// Returns the bytes of a response that holds no records.
pub(super) fn joined(encoded: Encoded) -> Option<Bytes> {
    let pieces: Vec<Bytes> = encoded.iter().map(|piece| piece.load().ok()).collect::<Option<_>>()?;
    Some(if let [only] = &pieces[..] { only.clone() } else { pieces.concat().into() })
}

/// Copies a text for a response.
pub(super) fn wire(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}
