//! A node that has been unable to serve a client for some seconds closes its connection, so that it looks elsewhere.
//!
//! - **The node has no leader.** It has closed all connections ([`releases`](crate::log::fitness::releases)), and now
//!   closes each new one before it would say "no leader".
//! - **The node follows a leader,** and has kept [refusing](crate::api::connection::refusals) the connection.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::messages::ApiKey;

use crate::api::cluster::api_versions;
use crate::api::errors::notes_wrong_node;
use crate::api::metrics::{SentAway, count_sent_away};
use crate::api::table::row::When;
use crate::api::{Api, ApiRow, Caller, Malformed, Reply};
use crate::config::log_throttle::LogThrottle;
use crate::leader::request::software::Library;

/// The software name of `katomic` commands.
const COMMAND_LINE: &str = "katomic-cli";
/// Some clients connect again at once. This keeps each to a few connections a second.
const CLOSED_AFTER: Duration = Duration::from_millis(200);

fn closed() -> Reply {
    count_sent_away(SentAway::NoLeader, 1);
    Reply::later(async {
        tokio::time::sleep(CLOSED_AFTER).await;
        None
    })
}

impl Api {
    pub(crate) fn turns_clients_away(&self) -> bool {
        self.log.lacks_leader() && !self.is_session
    }

    /// Returns the reply that closes the connection, if the client asks a node without a leader for the way, or for
    /// what only a leader has.
    ///
    /// Requests for a partition's leader or a coordinator get their usual refusal. franz-go forgets a coordinator only
    /// after that, and not after a closed connection.
    pub(super) fn turn_away(&self, row: &ApiRow) -> Option<Reply> {
        let asks_any_node = || {
            matches!(row.key, ApiKey::Metadata | ApiKey::FindCoordinator | ApiKey::DescribeCluster)
                || matches!(row.needs_leader, When::Always)
                || matches!(row.needs_current_state, When::Always)
        };
        (self.turns_clients_away() && asks_any_node()).then(closed)
    }

    /// Returns what a node without a leader replies to ApiVersions instead of `reply`, once it knows the software.
    pub(super) fn greet(&self, caller: &Caller, version: i16, reply: Reply) -> Reply {
        let refused = || {
            count_sent_away(SentAway::NoLeader, 1);
            api_versions::without_leader(version)
        };
        match caller.library() {
            _ if !self.turns_clients_away() => reply,
            // They prefer a node that they are connected to, and Java backs off only if ApiVersions fails.
            Library::Java | Library::Librdkafka => closed(),
            _ if &*caller.software == COMMAND_LINE => refused(),
            // Its next request could not be authorized. After a closed connection, it would not ask for metadata.
            Library::FranzGo if !self.log.is_current() && !self.has_fixed_rights(caller) => refused(),
            _ => reply,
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
        let is_kept = move |is_refused| {
            let is_stuck = api.note_outcome(key, is_refused);
            static THROTTLE: LogThrottle = LogThrottle::new();
            if is_stuck && let Some(left_out) = THROTTLE.allow() {
                let remedy = "check that the leader's advertised address leads to the leader; DNS may be stale";
                let why = "closing a connection whose client keeps taking this node for the leader";
                tracing::warn!(%host, %client_id, api = ?key, remedy, left_out, "{why}");
            }
            !is_stuck
        };
        let (reply, mut is_refused) = notes_wrong_node(serve);
        Ok(match reply? {
            Reply::Now(response) => crate::api::reply::answered(is_kept(is_refused).then_some(response)),
            Reply::Later(mut pending) => Reply::later(async move {
                let response = poll_fn(|cx| {
                    let (polled, refuses) = notes_wrong_node(|| pending.as_mut().poll(cx));
                    is_refused |= refuses;
                    polled
                });
                let response = response.await?;
                is_kept(is_refused).then_some(response)
            }),
            silent @ Reply::Silent(_) => silent,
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
        let is_stuck = self.refusals.is_stuck(key, term, now);
        if is_stuck {
            count_sent_away(if self.log.lacks_leader() { SentAway::NoLeader } else { SentAway::WrongNode }, 1);
        }
        is_stuck
    }

    /// Counts the connections that are closed all at once.
    pub(crate) fn count_released(&self, connections: usize) {
        count_sent_away(if self.log.lacks_leader() { SentAway::NoLeader } else { SentAway::DiskStalled }, connections);
    }
}
