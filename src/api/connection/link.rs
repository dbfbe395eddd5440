//! Whether a connection comes from another node, and to which leader this node relays its requests in proxy mode.
//!
//! The leader recognises a late transactional request by the age of its connection
//! (`leader/transactions/connections.rs`). It sees only the proxy's connection, which is opened for the first relayed
//! request. If that is much younger than the client's, the proxy must close the client's connection itself.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use kafka_protocol::messages::ApiKey;
use parking_lot::Mutex;

use crate::api::upstream::Upstream;
use crate::leader::request::Caller;
use crate::log::{Log, LogStatus, Member};
use crate::types::Term;

/// After such a pause, a client may have given up on its next request and repeated it through another node.
const PAUSE_MAX: Duration = if cfg!(test) { Duration::from_millis(500) } else { Duration::from_secs(3) };

/// How a client's connection compares with one that the proxy opens to the leader for it.
#[derive(Clone, Copy, Debug, Default)]
enum Age {
    /// The node is no proxy, or the client is inside it.
    #[default]
    Unwatched,
    /// It was accepted under the leader of this term, and had its last request at this time.
    Same(Term, Instant),
    /// It is older than the leader's term, or paused before anything was relayed.
    Older,
}

/// The proxy state of one client connection.
#[derive(Clone, Default)]
pub struct Link(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The connection comes from another node, so its requests are not relayed again.
    relayed: bool,
    /// This node has answered a Produce itself. Relaying a later one would skip the earlier batches at the leader.
    produced_here: bool,
    upstream: Option<(u64, Term, Upstream)>,
    age: Age,
}

impl Link {
    /// Returns the state of a connection that a proxy accepts now.
    pub(in crate::api) fn accepted(status: &LogStatus) -> Self {
        let age = status.leader_there().map_or(Age::Older, |_| Age::Same(status.term, Instant::now()));
        Self(Arc::new(Mutex::new(State { age, ..State::default() })))
    }

    /// Notes that a request was read.
    pub(in crate::api) fn note_request(&self) {
        let state = &mut *self.0.lock();
        if let (Age::Same(term, last), None) = (state.age, &state.upstream) {
            state.age = if last.elapsed() < PAUSE_MAX { Age::Same(term, Instant::now()) } else { Age::Older };
        }
    }

    /// Returns whether the leader of `term` would take this connection for a newer one than it is.
    pub(in crate::api) fn is_outdated(&self, term: Term) -> bool {
        match self.0.lock().age {
            Age::Unwatched => false,
            Age::Same(accepted_in, _) => accepted_in != term,
            Age::Older => true,
        }
    }

    /// Marks the connection as coming from another node, which relays its clients' requests.
    pub fn set_relayed(&self) {
        self.0.lock().relayed = true;
    }

    /// Returns whether the connection comes from another node.
    pub fn is_relayed(&self) -> bool {
        self.0.lock().relayed
    }

    /// Returns the connection to the current leader, and opens it on first use. Returns None if there is no other
    /// leader, if this client is tied to another leader or term, or if it has produced to this node.
    pub(in crate::api) fn upstream(
        &self,
        route: Option<&Log>,
        status: &LogStatus,
        caller: &Caller,
    ) -> Option<Upstream> {
        let mut state = self.0.lock();
        let leader = leader(status).filter(|_| !state.produced_here)?;
        match &state.upstream {
            Some((node, term, upstream)) if (*node, *term) == (leader.node_id, status.term) => Some(upstream.clone()),
            Some(_) => None,
            None => {
                let upstream = Upstream::open(route, leader, caller);
                state.upstream = Some((leader.node_id, status.term, upstream.clone()));
                Some(upstream)
            }
        }
    }

    /// Returns whether the leader has closed this client's upstream, or is of a term before `term`. No response may be
    /// outstanding.
    pub(in crate::api) fn is_cut(&self, term: Term) -> bool {
        let is_closed = |upstream: &Upstream| matches!(upstream.connected().now_or_never(), Some(Err(_)));
        self.0
            .lock()
            .upstream
            .as_ref()
            .is_some_and(|(_, opened_in, upstream)| *opened_in != term || is_closed(upstream))
    }

    /// Returns whether this node may answer the request itself, which it may until the connection has an upstream.
    pub(in crate::api) fn may_answer(&self, key: ApiKey) -> bool {
        let mut state = self.0.lock();
        let may = state.upstream.is_none();
        state.produced_here |= may && key == ApiKey::Produce;
        may
    }
}

/// Returns the leader, if it is another node and not known to be down.
pub fn leader(status: &LogStatus) -> Option<&Member> {
    let leader = status.leader_there().filter(|leader| *leader != status.node_id)?;
    status.members.iter().find(|member| member.node_id == leader)
}
