//! Turns the errors of `object_store` into one short line, with a kind that says whether to try again.

use std::error::Error;
use std::io::{self, ErrorKind};

use object_store::RetryError;
use reqwest::StatusCode;

/// The codes with which a 404 is about the bucket or the account. Such a store is down, and has not lost the object.
const NO_STORE_CODES: [&str; 3] = ["NoSuchBucket", "ContainerNotFound", "ResourceNotFound"];
/// The codes with which a 400 of S3 or STS asks for a later try.
const BUSY_CODES: [&str; 3] = ["RequestTimeout", "Throttling", "IDPCommunicationError"];
/// The characters of a server's text that an error keeps.
const MESSAGE_CHARS_MAX: usize = 500;

/// The error response to a request that was not sent by `object_store`.
#[derive(Debug, thiserror::Error)]
#[error("status code: {status}: {body}")]
pub(super) struct ErrorResponse {
    pub status: StatusCode,
    pub body: String,
}

/// A failed request for a token. It has no source, so that the token server's status cannot pass for the store's.
#[derive(Debug, thiserror::Error)]
#[error("{line}")]
pub(super) struct NoToken {
    pub kind: ErrorKind,
    pub line: String,
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&cause| cause.source())
}

/// Returns the first cause of type `T`.
pub(super) fn cause<T: Error + 'static>(error: &object_store::Error) -> Option<&T> {
    causes(error).find_map(|cause| cause.downcast_ref::<T>())
}

/// Returns the HTTP status, if the server has answered.
pub(super) fn status(error: &object_store::Error) -> Option<u16> {
    let own = cause::<ErrorResponse>(error).map(|response| response.status);
    own.or_else(|| cause::<RetryError>(error)?.status()).map(|status| status.as_u16())
}

/// Returns whether the same request would get the same error again.
pub(super) fn is_final(error: &object_store::Error) -> bool {
    matches!(explain(error).kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied)
}

/// Of a server's XML it keeps only the code and the message, because the rest can repeat the session token.
pub(super) fn explain(error: &object_store::Error) -> io::Error {
    if let Some(NoToken { kind, line }) = cause::<NoToken>(error) {
        return io::Error::new(*kind, line.clone());
    }
    let (text, cause) = (error.to_string(), causes(error).last().map(ToString::to_string).unwrap_or_default());
    let element = |name: &str| Some(text.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    let lacks_store = element("Code").is_some_and(|code| NO_STORE_CODES.contains(&code));
    let is_missing = matches!(error, object_store::Error::NotFound { .. }) && !lacks_store;
    let message = match (element("Code"), element("Message")) {
        (Some(code), Some(message)) => format!("{code}: {message}"),
        (Some(code), None) => code.to_owned(),
        _ if text.contains(&cause) => text.clone(),
        _ => format!("{text}: {cause}"),
    };
    let line: String = message.chars().take(MESSAGE_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect();
    let kind = match status(error) {
        _ if is_missing => ErrorKind::NotFound,
        _ if element("Code").is_some_and(|code| BUSY_CODES.contains(&code)) => ErrorKind::ResourceBusy,
        Some(408 | 429 | 500 | 502..=504) => ErrorKind::ResourceBusy,
        Some(300..) => ErrorKind::PermissionDenied,
        _ => ErrorKind::Other,
    };
    io::Error::new(kind, line)
}
