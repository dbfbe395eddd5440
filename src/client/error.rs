//! The client's error: a message for people, and a kind for decisions.
//!
//! A message can hold a topic's name or a broker's own words, so nothing may decide by searching it.

use std::fmt::Display;
use std::io;

use kafka_protocol::error::ResponseError as E;

/// What a caller may conclude from an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorKind {
    /// The address is wrong, or the TLS handshake or the login was refused. No retry changes that.
    Refused,
    /// The broker's ACLs deny the request.
    Denied,
    /// The broker has an API only in versions whose responses cannot be checked.
    TooOld,
    /// The node has had no leader for longer than an election takes.
    NoLeader,
    /// Any other failure, such as a lost connection. A retry may succeed.
    Other,
}

/// Why a connection or a request has failed, or work that needs one.
///
/// A text converts to an error of the kind [`ErrorKind::Other`]. So add context with [`Error::within`], which keeps the
/// kind, and not with `format!`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Error {
    kind: ErrorKind,
    message: String,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, message: String) -> Self {
        Self { kind, message }
    }

    /// Returns an error of the kind [`ErrorKind::Refused`]. `what` is a noun, such as `login`.
    pub(super) fn refused(what: &str, why: impl Display) -> Self {
        Self::new(ErrorKind::Refused, format!("{what} refused: {why}"))
    }

    pub(crate) fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Puts `context` and a colon before the message.
    pub(crate) fn within(self, context: impl Display) -> Self {
        Self::new(self.kind, format!("{context}: {}", self.message))
    }
}

impl From<E> for Error {
    fn from(code: E) -> Self {
        let kind = match code {
            E::TopicAuthorizationFailed
            | E::GroupAuthorizationFailed
            | E::ClusterAuthorizationFailed
            | E::TransactionalIdAuthorizationFailed
            | E::DelegationTokenAuthorizationFailed => ErrorKind::Denied,
            _ => ErrorKind::Other,
        };
        Self::new(kind, format!("{code:?}"))
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        // In TLS 1.3, a broker refuses a client's certificate only after the client has finished its handshake.
        let kind = match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            Some(rustls::Error::AlertReceived(_)) => ErrorKind::Refused,
            _ => ErrorKind::Other,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<String> for Error {
    fn from(message: String) -> Self {
        Self::new(ErrorKind::Other, message)
    }
}

impl From<&str> for Error {
    fn from(message: &str) -> Self {
        message.to_owned().into()
    }
}

impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.message
    }
}
