//! A handler's output: a [`Reply`], or [`Malformed`] for a request that it cannot decode.

use std::pin::Pin;

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::{Encodable, StrBytes};

use super::close::Close;
use crate::read::ReadPiece;

/// A response body as a list of pieces, without the size and the response header.
pub type Encoded = Vec<ReadPiece>;

/// A response, or why the connection is closed in its place.
pub type Answer = Result<Encoded, Close>;

/// How a request is answered.
pub enum Reply {
    /// No response is sent (Produce with acks=0). A close is the only way to report an error.
    Silent(Pin<Box<dyn Future<Output = Result<(), Close>> + Send>>),
    /// The response is ready.
    Now(Encoded),
    /// The response is ready, and the connection is closed once it is written.
    Last(Encoded, Close),
    /// The response comes from a future.
    Later(Pin<Box<dyn Future<Output = Answer> + Send>>),
}

impl Reply {
    /// Wraps a future that produces the response.
    pub fn later(answer: impl Future<Output = Answer> + Send + 'static) -> Self {
        Reply::Later(Box::pin(answer))
    }

    /// Closes the connection without a response.
    pub fn close(reason: Close) -> Self {
        Self::later(std::future::ready(Err(reason)))
    }

    /// Sends no response, and closes the connection unless the Produce has succeeded.
    pub fn silent(has_succeeded: bool) -> Self {
        Reply::Silent(Box::pin(std::future::ready(if has_succeeded { Ok(()) } else { Err(Close::ProduceFailed) })))
    }

    /// Changes the response. None means that the handler has written a response that cannot be read.
    pub(super) fn map(self, change: impl FnOnce(Encoded) -> Option<Encoded> + Send + 'static) -> Self {
        match self {
            Reply::Now(encoded) => answered(change(encoded).ok_or(Close::Internal)),
            Reply::Last(encoded, reason) => change(encoded).map_or(Self::close(reason), |it| Reply::Last(it, reason)),
            Reply::Later(response) => Self::later(async move { change(response.await?).ok_or(Close::Internal) }),
            silent @ Reply::Silent(_) => silent,
        }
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

/// Wraps a response, or a close, in a reply.
pub fn answered(answer: Answer) -> Reply {
    answer.map_or_else(Reply::close, Reply::Now)
}

/// Waits for the response of a request that has one.
pub(super) async fn finished(reply: Reply) -> Answer {
    match reply {
        Reply::Now(encoded) | Reply::Last(encoded, _) => Ok(encoded),
        Reply::Later(answer) => answer.await,
        Reply::Silent(_) => Err(Close::Internal),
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
