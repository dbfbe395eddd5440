//! Whether a connection comes from another node, and to which leader this node relays its requests in proxy mode.

use std::sync::Arc;

use kafka_protocol::messages::ApiKey;
use parking_lot::Mutex;

use crate::api::upstream::Upstream;
use crate::leader::request::Caller;
use crate::log::{Log, LogStatus, Member};
use crate::types::Term;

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
}

impl Link {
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
                let upstream = Upstream::open_over(route, leader, caller);
                state.upstream = Some((leader.node_id, status.term, upstream.clone()));
                Some(upstream)
            }
        }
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
