//! A node that has been unable to serve a client for some seconds closes its connection, so that it looks elsewhere.
//!
//! - **The node has no leader.** It has closed all connections ([`releases`](crate::log::fitness::releases)), and now
//!   closes each new one before it would say "no leader".
//! - **The node follows a leader,** and has kept [refusing](crate::api::connection::refusals) the connection.
//!
//! Some clients do not survive a close when they ask for the way. They get an answer that names only the other nodes.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::messages::ApiKey;

use crate::api::cluster::api_versions;
use crate::api::errors::notes_wrong_node;
use crate::api::reply::answered;
use crate::api::table::row::When;
use crate::api::{Api, ApiRow, Caller, Close, Malformed, Reply};
use crate::config::log_throttle::LogThrottle;
use crate::leader::request::habits::{
    GIVES_UP_AFTER_A_CLOSE, KEEPS_COORDINATOR_AFTER_A_CLOSE, REPORTS_NO_LEADER, STAYS_WITH_A_CONNECTED_NODE,
};

/// Some clients connect again at once. This keeps each to a few connections a second.
const CLOSED_AFTER: Duration = Duration::from_millis(200);

fn closed() -> Reply {
    Reply::later(async {
        tokio::time::sleep(CLOSED_AFTER).await;
        Err(Close::NoLeader)
    })
}

impl Api {
    fn turns_clients_away(&self) -> bool {
        self.log.lacks_leader() && !self.is_session && !self.cluster.refers
    }

    /// Returns the reply that closes the connection, if the client asks a node without a leader for the way, or for
    /// what only a leader has.
    ///
    /// Requests for a partition's leader or a coordinator get their usual refusal. franz-go forgets a coordinator only
    /// after that, and not after a closed connection.
    pub(super) fn turn_away(&self, caller: &Caller, row: &ApiRow) -> Option<Reply> {
        let asks_any_node = || {
            matches!(row.key, ApiKey::Metadata | ApiKey::FindCoordinator | ApiKey::DescribeCluster)
                || matches!(row.needs_leader, When::Always)
                || matches!(row.needs_current_state, When::Always)
        };
        // A proxy can refer a client only to itself. The next request must take that client back to its load balancer.
        let was_referred_here = || {
            let is_handshake =
                matches!(row.key, ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate);
            self.settings.proxy && !is_handshake && caller.has(GIVES_UP_AFTER_A_CLOSE)
        };
        (self.turns_clients_away() && (asks_any_node() || was_referred_here())).then(closed)
    }

    /// Returns the services for a request whose client is referred to the other nodes, in place of a close.
    ///
    /// The node's last ACLs decide which topics it describes. They are as old as its topics, so the client learns only
    /// what it was allowed to know then. Before the node has caught up once, they could deny what is allowed.
    pub(super) fn referring(&self, caller: &Caller, row: &ApiRow) -> Option<Self> {
        let can_answer = match row.key {
            ApiKey::FindCoordinator => true,
            // A proxy that has a leader relays it.
            ApiKey::Metadata if self.settings.proxy && !self.turns_clients_away() => false,
            ApiKey::Metadata => self.log.is_caught_up() || self.has_fixed_rights(caller),
            _ => false,
        };
        let is_own_client = !self.is_session && !self.cluster.refers && !self.link.is_relayed();
        let would_close = || self.turns_clients_away() || row.close_instead(self, caller).is_some();
        (can_answer && is_own_client && caller.has(GIVES_UP_AFTER_A_CLOSE) && would_close()).then(|| {
            let mut api = self.clone();
            api.cluster.refers = true;
            api
        })
    }

    /// Returns what a node without a leader replies to ApiVersions instead of `reply`, once it knows the software.
    pub(super) fn greet(&self, caller: &Caller, version: i16, reply: Reply) -> Reply {
        let cannot_authorize = || !self.log.is_current() && !self.has_fixed_rights(caller);
        if !self.turns_clients_away() {
            reply
        } else if caller.has(STAYS_WITH_A_CONNECTED_NODE) {
            closed()
        } else if caller.has(REPORTS_NO_LEADER) || (caller.has(KEEPS_COORDINATOR_AFTER_A_CLOSE) && cannot_authorize()) {
            api_versions::without_leader(version)
        } else {
            reply
        }
    }

    /// Serves a request on a node that does not lead. After too many refusals, closes the connection instead.
    pub(super) fn watching_refusals(
        &self,
        (host, client_id): (Arc<str>, Arc<str>),
        key: ApiKey,
        serve: impl FnOnce() -> Result<Reply, Malformed>,
    ) -> Result<Reply, Malformed> {
        let api = self.clone();
        let keep = move |is_refused| {
            let is_stuck = api.note_outcome(key, is_refused);
            static THROTTLE: LogThrottle = LogThrottle::new();
            if is_stuck && let Some(left_out) = THROTTLE.allow() {
                let remedy = "check that the leader's advertised address leads to the leader; DNS may be stale";
                let why = "closing a connection whose client keeps taking this node for the leader";
                tracing::warn!(%host, %client_id, api = ?key, remedy, left_out, "{why}");
            }
            match (is_stuck, api.log.lacks_leader()) {
                (false, _) => Ok(()),
                (true, false) => Err(Close::WrongNode),
                (true, true) => Err(Close::NoLeader),
            }
        };
        let (reply, mut is_refused) = notes_wrong_node(serve);
        Ok(match reply? {
            Reply::Now(response) => answered(keep(is_refused).map(|()| response)),
            Reply::Later(mut pending) => Reply::later(async move {
                let response = poll_fn(|cx| {
                    let (polled, refuses) = notes_wrong_node(|| pending.as_mut().poll(cx));
                    is_refused |= refuses;
                    polled
                });
                let response = response.await?;
                keep(is_refused).map(|()| response)
            }),
            other @ (Reply::Silent(_) | Reply::Last(..)) => other,
        })
    }

    /// Notes how a request has ended, and returns whether its client is stuck here.
    fn note_outcome(&self, key: ApiKey, is_refused: bool) -> bool {
        let other_leader = || self.log.followed_term().filter(|_| !self.is_session);
        let Some(term) = is_refused.then(other_leader).flatten() else {
            self.refusals.note_served(key);
            return false;
        };
        let now = Instant::now();
        self.refusals.note_refused(key, term, now);
        self.refusals.is_stuck(key, term, now)
    }
}
