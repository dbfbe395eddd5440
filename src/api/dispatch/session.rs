//! A Kafka client inside the node, for the HTTP listeners. Its frames take the path of a connection in proxy mode, so
//! ACLs, quotas, validation and relaying to the leader exist once.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::{Decodable, Request};
use tokio::time::timeout;

use crate::api::connection::link::Link;
use crate::api::reply::{finished, joined};
use crate::api::{Api, Caller, Encoded, Frame, ReadPiece, upstream};
use crate::types::{SESSION_CLIENT_ID, Term};

/// The leader may close an idle connection just as a write is sent on it. So after this long a new one is opened.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// How long a request waits for an overloaded leader to admit writes.
const ADMITTED_WITHIN: Duration = Duration::from_secs(10);
/// How long it waits for its response. The leader's own limit and a quota's delay are shorter together.
const ANSWERED_WITHIN: Duration = Duration::from_secs(16);

/// Why a request has no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unanswered {
    /// No leader has received it.
    NotSent,
    /// A leader may have executed it.
    Unknown,
}

/// A response before it is decoded.
pub(crate) struct Answer {
    pieces: Encoded,
    version: i16,
    /// A relayed response still begins with the tagged fields of the leader's header.
    has_tags: bool,
}

impl Answer {
    pub fn size_bytes(&self) -> usize {
        self.pieces.iter().map(ReadPiece::len).sum()
    }

    /// Returns whether decoding it waits for the disk.
    pub fn reads_files(&self) -> bool {
        self.pieces.iter().any(|piece| matches!(piece, ReadPiece::File(_)))
    }

    pub fn decode<R: Request>(self) -> Result<R::Response, Unanswered> {
        let mut body = joined(self.pieces).ok_or(Unanswered::Unknown)?;
        if self.has_tags && body.try_get_u8() != Ok(0) {
            return Err(Unanswered::Unknown);
        }
        R::Response::decode(&mut body, self.version).map_err(|_| Unanswered::Unknown)
    }
}

/// The requests of one principal on one HTTP connection, one at a time.
pub(crate) struct Session {
    api: Api,
    caller: Arc<Caller>,
    /// The term and the time of the last response. Without them, the next request gets a new way to the leader.
    answered: Option<(Term, Instant)>,
}

impl Session {
    /// Creates a session for a client that has logged in. `host` is its address, as Kafka shows it.
    pub fn new(api: &Api, principal: Arc<str>, host: Arc<str>) -> Self {
        let is_fused = api.guard.fused_prefix.as_ref().is_some_and(|prefix| SESSION_CLIENT_ID.starts_with(prefix));
        let client_id = if is_fused { "" } else { SESSION_CLIENT_ID }.into();
        let connection = Api::next_connection_id();
        let caller = Arc::new(Caller { connection, principal, host, client_id, ..Caller::this_node() });
        Self { api: Api { is_session: true, link: Link::default(), ..api.for_connection() }, caller, answered: None }
    }

    pub fn api(&self) -> &Api {
        &self.api
    }

    pub fn principal(&self) -> &str {
        &self.caller.principal
    }

    /// Returns until when a quota forbids the next request.
    pub fn muted_until(&self) -> Option<Instant> {
        self.api.muted_until()
    }

    /// Builds the frame of a request, which may be sent several times.
    pub fn frame<R: Request>(&self, request: &R, version: i16) -> Bytes {
        let key = ApiKey::try_from(R::KEY).expect("a request's type has a known key");
        upstream::frame(key, version, 0, &self.caller, &[], |out| {
            out.reserve(request.compute_size(version).unwrap_or(0));
            request.encode(out, version).expect("the caller fills only what the version has");
        })
    }

    /// Sends the frame of an `R` to the leader, which may be this node, and returns the response.
    pub async fn ask<R: Request>(&mut self, frame: &Bytes) -> Result<R::Response, Unanswered> {
        self.exchange(frame).await?.decode::<R>().inspect_err(|_| self.answered = None)
    }

    /// Sends a frame like [`ask`](Self::ask), but leaves the response where it is, so that it can be measured first.
    pub async fn exchange(&mut self, frame: &Bytes) -> Result<Answer, Unanswered> {
        let frame = Frame::parse(frame.clone()).map_err(|_| Unanswered::NotSent)?;
        if frame.waits_for_admission() {
            timeout(ADMITTED_WITHIN, self.api.log.takes_requests()).await.map_err(|_| Unanswered::NotSent)?;
        }
        let term = self.reach_leader().await.ok_or(Unanswered::NotSent)?;
        let (version, key) = (frame.version, crate::api::APIS[frame.row].key);
        let called = self.api.call(&mut self.caller, frame).map_err(|_| Unanswered::NotSent)?;
        let answer = timeout(ANSWERED_WITHIN, finished(called.reply)).await;
        let pieces = answer.ok().and_then(Result::ok).ok_or(Unanswered::Unknown)?;
        self.answered = Some((term, Instant::now()));
        Ok(Answer { pieces, version, has_tags: called.header_version < key.response_header_version(version) })
    }

    /// Returns the term if this node serves as the leader, or is connected to the node that does.
    async fn reach_leader(&mut self) -> Option<Term> {
        let answered = self.answered.take().filter(|(_, at)| at.elapsed() < IDLE_MAX).map(|(term, _)| term);
        let status = self.api.cluster.serving().map_err(|_| self.api.cluster.status());
        let term = status.as_ref().map_or_else(|status| status.term, |term| *term);
        if answered != Some(term) {
            self.api.link = Link::default();
        }
        if let Err(status) = status {
            self.api.link.upstream(self.api.peer_route(), &status, &self.caller)?.connected().await.ok()?;
        }
        Some(term)
    }
}

impl Api {
    /// Returns whether logins were turned on for the cluster at run time.
    pub(crate) fn are_logins_on(&self) -> bool {
        self.rules().needs_login
    }
}
