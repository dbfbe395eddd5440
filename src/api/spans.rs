//! Adds to a request's trace what only the handlers know: the transactional id, the records and the error returned.

use std::cell::Cell;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::error::ResponseError;

use super::catalog::CATALOG;
use super::{Called, Caller, Frame};
use crate::config::limits::TRACED_UNPACKED_BYTES_MAX;
use crate::leader::request::{Produce, Request};
use crate::traces::{Answered, Cause, RequestTrace, Tracer};
use crate::types::RecordBatch;
use crate::types::codec::unpacked_whole;
use crate::types::records::Walk;

/// The record header that names the producer's span (W3C Trace Context).
const TRACEPARENT: &str = "traceparent";

thread_local! {
    /// The first error code returned on this thread since [`errors_noted`] began, or 0.
    static FIRST_ERROR: Cell<i16> = const { Cell::new(0) };
}

/// Records an error code for the request that this thread is serving.
pub(super) fn note_error(code: i16) {
    if FIRST_ERROR.get() == 0 {
        FIRST_ERROR.set(code);
    }
}

/// Runs one synchronous step of a request, and records in its trace the first error returned to the client. Handlers
/// produce errors in many places. A thread-local collects them, since no other request runs on the thread meanwhile.
pub fn errors_noted<T>(trail: Option<&Arc<RequestTrace>>, serve: impl FnOnce() -> T) -> T {
    let Some(trail) = trail else { return serve() };
    FIRST_ERROR.set(0);
    let served = serve();
    let code = FIRST_ERROR.get();
    if code != 0 {
        trail.note(|about| about.error = if about.error == 0 { code } else { about.error });
    }
    served
}

/// Starts tracing a request.
pub fn follow(tracer: &Tracer, frame: &mut Frame, received: Instant) {
    let trail = tracer.follow(received);
    trail.note(|about| about.api_version = frame.version);
    frame.trail = Some(trail);
}

/// Records in the trace a request's transactional id and, for Produce, its record count and the producer's span.
pub(super) fn note_request(trail: &RequestTrace, request: &Request) {
    let transactional_id = match request {
        Request::Produce(produce) => produce.transactional_id.as_ref(),
        Request::InitProducerId(init) => init.transactional_id.as_ref(),
        Request::AddPartitionsToTxn(add) => Some(&add.transactional_id),
        Request::AddOffsetsToTxn(add) => Some(&add.transactional_id),
        Request::TxnOffsetCommit(commit) => Some(&commit.transactional_id),
        Request::EndTxn(end) => Some(&end.transactional_id),
        _ => None,
    };
    trail.note(|about| about.transactional_id = transactional_id.cloned());
    if let Request::Produce(Produce { batches, .. }) = request {
        let records = batches.iter().map(|(_, batch)| usize::try_from(batch.record_count()).unwrap_or(0)).sum();
        let cause = batches.first().filter(|_| trail.is_sampled()).and_then(|(_, batch)| cause(batch));
        trail.note(|about| (about.records, about.cause) = (records, cause));
    }
}

/// Returns the producer's span from the first record of a batch.
fn cause(batch: &RecordBatch) -> Option<Cause> {
    let records = unpacked_whole(batch, TRACED_UNPACKED_BYTES_MAX).ok()??;
    Cause::parse(Walk(&records).record()?.header(TRACEPARENT)??)
}

/// Ends the trace of an answered request, and exports it if the request was sampled or slow.
pub fn answered(
    (tracer, trail): (&Tracer, Arc<RequestTrace>),
    called: &Called,
    caller: &Caller,
    peer: SocketAddr,
    took: Duration,
    slow: bool,
) {
    if !trail.is_sampled() && !slow {
        return;
    }
    let mut error = 0;
    trail.note(|about| error = about.error);
    tracer.answered(Answered {
        trail,
        api: CATALOG[called.row].name,
        correlation_id: called.correlation_id,
        client_id: Arc::clone(&caller.client_id),
        peer,
        took,
        error: ResponseError::try_from_code(error).map(|error| format!("{error:?}")),
    });
}
