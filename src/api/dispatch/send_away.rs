//! A node that has been unable to serve a client for some seconds closes its connection, so that it looks elsewhere.
//!
//! - **The node has no leader.** It has closed all connections ([`releases`](crate::log::fitness::releases)), and now
//!   closes each new one before it would say "no leader".
//! - **The node follows a leader,** and has kept [refusing](crate::api::connection::refusals) the connection.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::messages::{ApiKey, FindCoordinatorRequest};
use kafka_protocol::protocol::Decodable;

use crate::api::cluster::{self, api_versions};
use crate::api::errors::notes_wrong_node;
use crate::api::reply::answered;
use crate::api::table::row::When;
use crate::api::{APIS, Api, Caller, Close, Frame, Malformed, Reply};
use crate::config::log_throttle::LogThrottle;
use crate::leader::request::habits::{
    DIES_WITHOUT_A_COORDINATOR, KEEPS_COORDINATOR_AFTER_A_CLOSE, REPORTS_NO_LEADER, STAYS_WITH_A_CONNECTED_NODE,
};
use crate::types::Term;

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
        self.log.lacks_leader() && !self.is_session
    }

    /// Returns the reply that closes the connection, if the client asks a node without a leader for the way, or for
    /// what only a leader has.
    ///
    /// Requests for a partition's leader or a coordinator get their usual refusal. franz-go forgets a coordinator only
    /// after that, and not after a closed connection.
    pub(super) fn turn_away(&self, caller: &Caller, frame: &Frame) -> Option<Reply> {
        let row = &APIS[frame.row];
        if row.key == ApiKey::FindCoordinator && !self.is_session && caller.has(DIES_WITHOUT_A_COORDINATOR) {
            let would_close = self.turns_clients_away() || row.close_instead(self, caller).is_some();
            return would_close.then(|| self.without_coordinator(frame)).flatten();
        }
        let asks_any_node = || {
            matches!(row.key, ApiKey::Metadata | ApiKey::FindCoordinator | ApiKey::DescribeCluster)
                || matches!(row.needs_leader, When::Always)
                || matches!(row.needs_current_state, When::Always)
        };
        (self.turns_clients_away() && asks_any_node()).then(closed)
    }

    /// Answers FindCoordinator with COORDINATOR_NOT_AVAILABLE, and after some seconds of that with this node. KafkaJS
    /// retries the error for only ten seconds on each node, but starts again without end after a failed join.
    fn without_coordinator(&self, frame: &Frame) -> Option<Reply> {
        let request = FindCoordinatorRequest::decode(&mut frame.body()?, frame.version).ok()?;
        let (key, any_term, now) = (ApiKey::FindCoordinator, Term(0), Instant::now());
        self.refusals.note_refused(key, any_term, now);
        let this_node = self.refusals.is_stuck(key, any_term, now).then(|| self.cluster.status().node_id);
        let view = self.cluster.view();
        let named = view.brokers.iter().find(|member| Some(member.node_id) == this_node);
        Some(Reply::now(&cluster::coordinators(&request, named, frame.version), frame.version))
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
