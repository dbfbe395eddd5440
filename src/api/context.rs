//! A handler's input ([`Call`]) and output ([`Reply`]), and the steps that all handlers share.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use kafka_protocol::protocol::Decodable;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::{RecvError, TryRecvError};

pub use super::reply::{Encoded, Malformed, Reply, answered};
use super::{Answer, Api, Close, spans};
use crate::leader::request::{Caller, Request, Response};
use crate::log::Handling;
pub use crate::read::{FileRange, ReadPiece};
use crate::traces::RequestTrace;
use crate::types::{Refusal, TopicId};

/// The synchronous half of a handler. Anything that waits goes into [`Reply::Later`].
pub type Handler = fn(Call<'_>) -> Result<Reply, Malformed>;

/// One request of one connection.
pub struct Call<'a> {
    /// The services and connection state that the handler may use.
    pub api: &'a Api,
    /// The client. ApiVersions updates it with the name of the client's software.
    pub caller: &'a mut Arc<Caller>,
    /// The request's version, which is within the advertised range.
    pub version: i16,
    /// The body, without the request header.
    pub body: Bytes,
    /// The request's trace, if requests are traced.
    pub trail: Option<Arc<RequestTrace>>,
}

impl Call<'_> {
    /// Decodes the body. Trailing bytes are ignored (see [`Schema::check`](super::schema::Schema::check)).
    ///
    /// # Errors
    /// If the bytes are not such a request.
    pub fn decode<R: Decodable>(&self, api: &'static str) -> Result<R, Malformed> {
        let malformed = |reason: String| Malformed { api, version: self.version, reason };
        let mut body = self.body.clone();
        R::decode(&mut body, self.version).map_err(|error| malformed(error.to_string().trim().to_owned()))
    }

    /// Returns the refusal to send if this node is not the serving leader.
    ///
    /// Call it before reading the state for a request that only the leader may answer.
    pub(crate) fn leadership_refusal(&self) -> Option<Refusal> {
        self.api.cluster.serving().err()
    }

    /// Submits a request to the leader, which decides a connection's requests in the order of these calls.
    pub fn submit(&self, request: Request) -> oneshot::Receiver<Response> {
        self.submit_within(request, None)
    }

    /// Submits a request like [`Call::submit`]. `within`, if given, is the time limit for the entry that it proposes.
    pub fn submit_within(&self, request: Request, within: Option<Duration>) -> oneshot::Receiver<Response> {
        if let Some(trail) = &self.trail {
            spans::note_request(trail, &request);
        }
        let handling = Handling { within, trail: self.trail.clone() };
        match self.leadership_refusal() {
            None => self.api.log.submit_as(Arc::clone(self.caller), request, handling),
            Some(refusal) => refused(refusal),
        }
    }

    /// Submits a request to the leader and encodes the result with `respond`, which returns None for a response that
    /// does not belong to its request.
    ///
    /// A result that is ready at once, such as a refusal or a staged batch's ack, is encoded without a task switch.
    pub fn answer(
        &self,
        request: Request,
        respond: impl FnOnce(Response) -> Option<Encoded> + Send + 'static,
    ) -> Reply {
        Self::answer_of(self.submit(request), respond)
    }

    /// Replies like [`Call::answer`] to a request that was already submitted.
    pub fn answer_of(
        mut receiver: oneshot::Receiver<Response>,
        respond: impl FnOnce(Response) -> Option<Encoded> + Send + 'static,
    ) -> Reply {
        match receiver.try_recv() {
            Ok(response) => answered(encoded_by(respond, response)),
            Err(TryRecvError::Closed) => Reply::close(Close::LeaderChanged),
            Err(TryRecvError::Empty) => {
                Reply::later(async move { encoded_by(respond, receiver.await.map_err(|_| Close::LeaderChanged)?) })
            }
        }
    }
}

/// Passes every response to `respond`, which may have more to do than to encode it.
fn encoded_by(respond: impl FnOnce(Response) -> Option<Encoded>, response: Response) -> Answer {
    let reason = if matches!(response, Response::Close) { Close::LateRequest } else { Close::Internal };
    respond(response).ok_or(reason)
}

/// Waits for the leader's response. A leader whose term ends drops the requests that it has not answered.
pub async fn decided(receiver: impl Future<Output = Result<Response, RecvError>>) -> Result<Response, Close> {
    match receiver.await {
        Ok(Response::Close) => Err(Close::LateRequest),
        Ok(response) => Ok(response),
        Err(_) => Err(Close::LeaderChanged),
    }
}

/// Returns a receiver that already holds `refusal`.
pub fn refused(refusal: Refusal) -> oneshot::Receiver<Response> {
    let (sender, receiver) = oneshot::channel();
    // The receiver is alive, so this cannot fail.
    let _ = sender.send(Response::Refused(refusal));
    receiver
}

/// How a request names a topic: by name, or (KIP-516) by id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicRef<'a> {
    /// By name.
    Name(&'a str),
    /// By id.
    Id(TopicId),
}

/// Returns the broker's wall clock in milliseconds since the Unix epoch.
pub fn wall_clock_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}
