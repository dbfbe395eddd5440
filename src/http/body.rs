//! Reads a request's body within the limits on its size and time, and on the memory of all requests.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE};
use hyper::{HeaderMap, StatusCode};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};

use super::reply::Failure;
use crate::types::atomic::BODY_BYTES_MAX;

/// The time for a whole body, with the wait for memory.
const BODY_WITHIN: Duration = Duration::from_secs(60);
/// Bodies up to this size take nothing from [`MEMORY`], so that slow senders of large ones block no ordinary request.
/// The number of connections bounds them.
pub(super) const SMALL_BYTES: usize = 16 << 10;
/// How many times a body counts: as JSON, as a request to the leader, and as batches or a response.
const COPIES: usize = 3;

/// The memory of all larger requests and their responses.
static MEMORY: Semaphore = Semaphore::const_new(MEMORY_BYTES);
const MEMORY_BYTES: usize = 128 << 20;

/// A request's part of [`MEMORY`].
pub(super) type Share = Option<SemaphorePermit<'static>>;

/// Returns the error for a request that has got no memory.
pub(super) fn busy() -> Failure {
    Failure::unavailable("too many large requests are in progress")
}

/// Raises a share to this size, or to all the memory, if that needs no wait.
pub(super) fn try_reserve(share: &mut Share, bytes: usize) -> bool {
    let missing = bytes.min(MEMORY_BYTES).saturating_sub(share.as_ref().map_or(0, SemaphorePermit::num_permits));
    if missing == 0 || bytes <= SMALL_BYTES * COPIES {
        return true;
    }
    let Ok(mut more) = MEMORY.try_acquire_many(missing as u32) else { return false };
    if let Some(held) = share.take() {
        more.merge(held);
    }
    *share = Some(more);
    true
}

/// Raises a share to this size. Only a request without a share waits, so that no two wait for each other.
pub(super) async fn reserve(share: &mut Share, bytes: usize) -> Result<(), Failure> {
    if try_reserve(share, bytes) {
        return Ok(());
    }
    if share.is_some() {
        return Err(busy());
    }
    let taken = timeout_at(Instant::now() + BODY_WITHIN, MEMORY.acquire_many(bytes.min(MEMORY_BYTES) as u32)).await;
    *share = taken.map_err(|_| busy())?.ok();
    Ok(())
}

/// Gives back what a share has beyond this size.
pub(super) fn reduce(share: &mut Share, bytes: usize) {
    if let Some(share) = share {
        drop(share.split(share.num_permits().saturating_sub(bytes)));
    }
}

/// Returns the bytes of a response, which hold the share until they are sent.
pub(super) fn holding(bytes: Bytes, share: Share) -> Bytes {
    struct Held {
        bytes: Bytes,
        _share: Share,
    }
    impl AsRef<[u8]> for Held {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }
    if share.is_some() { Bytes::from_owner(Held { bytes, _share: share }) } else { bytes }
}

/// Refuses a body that is not declared as JSON. A web page cannot send that to another origin without its consent.
fn check_type(headers: &HeaderMap) -> Result<(), Failure> {
    let declared = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let kind = declared.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let message = if kind != "application/json" && !(kind.starts_with("application/") && kind.ends_with("+json")) {
        "the body needs the header Content-Type: application/json"
    } else if headers.get(CONTENT_ENCODING).is_some_and(|value| value != "identity") {
        "the body cannot be compressed"
    } else {
        return Ok(());
    };
    Err(Failure::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "UNSUPPORTED_MEDIA_TYPE", message))
}

/// Returns a JSON body, and takes its share of the memory.
pub(super) async fn read(headers: &HeaderMap, mut body: Incoming, share: &mut Share) -> Result<Vec<u8>, Failure> {
    check_type(headers)?;
    let too_large = || Failure::too_large(format!("a body may have {} MiB", BODY_BYTES_MAX >> 20));
    let declared = body.size_hint().exact().map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
    let (deadline, mut bytes) = (Instant::now() + BODY_WITHIN, Vec::new());
    let mut next = Bytes::new();
    loop {
        let least = declared.unwrap_or(bytes.len() + next.len());
        if least > BODY_BYTES_MAX {
            return Err(too_large());
        }
        if least > SMALL_BYTES && share.is_none() {
            let most = declared.unwrap_or(BODY_BYTES_MAX);
            let taken = timeout_at(deadline, MEMORY.acquire_many((most * COPIES) as u32)).await;
            *share = taken.map_err(|_| busy())?.ok();
            bytes.reserve_exact(declared.unwrap_or(0));
        }
        bytes.extend_from_slice(&next);
        let late = |_| Failure::new(StatusCode::REQUEST_TIMEOUT, "REQUEST_TIMEOUT", "the body did not arrive in 60 s");
        let Some(frame) = timeout_at(deadline, body.frame()).await.map_err(late)? else { break };
        let frame = frame.map_err(|error| Failure::invalid(format!("the body cannot be read: {error}")))?;
        next = frame.into_data().unwrap_or_default();
    }
    reduce(share, bytes.len() * COPIES);
    Ok(bytes)
}

/// Runs work that grows with a body. For a large one, the thread's other connections move to another thread.
pub(super) fn compute<T>(body_bytes: usize, work: impl FnOnce() -> T) -> T {
    if body_bytes > 16 * SMALL_BYTES { tokio::task::block_in_place(work) } else { work() }
}
