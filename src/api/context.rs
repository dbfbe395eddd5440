//! A handler's input ([`Call`]) and output ([`Reply`]), and the steps that all handlers share.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::{Bytes, BytesMut};
use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::{Decodable, Encodable};
use tokio::sync::oneshot;

use super::security::access::Access;
use super::{Api, spans};
use crate::leader::request::{Caller, Request, Response};
use crate::log::Handling;
pub use crate::read::{FileRange, ReadPiece};
use crate::state::Machine;
use crate::state::topics::Topic;
use crate::traces::RequestTrace;
use crate::types::acl::{Operation, ResourceType};
use crate::types::{Refusal, TopicId};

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

impl Call<'_> {
    /// Decodes the body. Trailing bytes are ignored (see [`Schema::check`](super::schema::Shape::check)).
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
    pub fn elsewhere(&self) -> Option<Refusal> {
        self.api.cluster.serving().err()
    }

    /// Submits a request to the leader, which decides requests in the order of these calls.
    pub fn submit(&self, request: Request) -> oneshot::Receiver<Response> {
        self.submit_within(request, None)
    }

    /// Submits a request like [`Call::submit`]. `within`, if given, is the time limit for the entry that it proposes.
    pub fn submit_within(&self, request: Request, within: Option<Duration>) -> oneshot::Receiver<Response> {
        if let Some(trail) = &self.trail {
            spans::note_request(trail, &request);
        }
        let handling = Handling { within, trail: self.trail.clone() };
        match self.elsewhere() {
            None => self.api.log.submit_as(Arc::clone(self.caller), request, handling),
            Some(refusal) => refused(refusal),
        }
    }

    /// Submits a request to the leader and encodes the result with `respond`. None closes the connection.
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
            Ok(response) => answered(respond(response)),
            Err(oneshot::error::TryRecvError::Closed) => Reply::later(std::future::ready(None)),
            Err(oneshot::error::TryRecvError::Empty) => Reply::later(async move { respond(receiver.await.ok()?) }),
        }
    }
}

/// Returns a receiver that already holds `refusal`.
pub fn refused(refusal: Refusal) -> oneshot::Receiver<Response> {
    let (sender, receiver) = oneshot::channel();
    // The receiver is alive, so this cannot fail.
    let _ = sender.send(Response::Refused(refusal));
    receiver
}

/// Wraps an encoded response in a reply. None closes the connection.
pub fn answered(encoded: Option<Encoded>) -> Reply {
    match encoded {
        Some(encoded) => Reply::Now(encoded),
        None => Reply::later(std::future::ready(None)),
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

/// How a request names a topic: by name, or (KIP-516) by id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicRef<'a> {
    /// By name.
    Name(&'a str),
    /// By id.
    Id(TopicId),
}

impl TopicRef<'_> {
    /// Returns the topic, if it exists.
    pub fn resolve<'m>(&self, machine: &'m Machine) -> Option<&'m Arc<Topic>> {
        match self {
            TopicRef::Name(name) => machine.topics().named(name),
            TopicRef::Id(id) => machine.topics().get(*id),
        }
    }

    /// Returns the topic if it exists, unless the operation is denied. A name is checked whether it exists or not.
    pub(super) fn resolve_for<'m>(
        &self,
        machine: &'m Machine,
        access: Option<&Access>,
        operation: Operation,
    ) -> Result<Option<&'m Arc<Topic>>, ResponseError> {
        let topic = self.resolve(machine);
        let name = match self {
            TopicRef::Name(name) => Some(*name),
            TopicRef::Id(_) => topic.map(|topic| topic.name.as_str()),
        };
        let allowed =
            access.zip(name).is_none_or(|(access, name)| access.allows(operation, (ResourceType::Topic, name)));
        if allowed { Ok(topic) } else { Err(ResponseError::TopicAuthorizationFailed) }
    }
}

/// Returns the broker's wall clock in milliseconds since the Unix epoch.
pub fn wall_clock_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}
