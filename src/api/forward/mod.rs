//! Forwards to the leader the requests that clients send to any broker, and relays its response.
//!
//! Kafka's brokers forward administrative requests to the controller (KIP-590) and get producer ids from it (KIP-730).
//! Clients therefore send these requests to any broker, and retry on the same one. Requests for a partition leader or a
//! coordinator are not forwarded: they get the error that makes the client look it up again.
//!
//! Any node describes topics from its own state. A node that has not caught up since it started forwards those requests
//! too.
//!
//! Forwarded requests are rare, so each opens its own connection to the leader ([`super::upstream`]).

pub mod proxy;

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use kafka_protocol::messages::ApiKey;

use super::cluster::metadata;
use super::connection::link;
use super::reply::finished;
use super::{Api, ApiRow, Call, Caller, Close, Frame, Reply, upstream};
use crate::log::Member;
use crate::types::Refusal;

/// How long a request waits for a leader. It covers an election and a restart, and is below the clients' own timeouts.
const LEADER_WITHIN: Duration = if cfg!(test) { Duration::from_millis(200) } else { Duration::from_secs(5) };
/// The wait for requests that this node can answer itself as a last resort. It exceeds an election after a crash.
const DESCRIBED_WITHIN: Duration = if cfg!(test) { Duration::from_millis(200) } else { Duration::from_secs(2) };
const LEADER_POLL: Duration = Duration::from_millis(20);

/// Returns how long the request may wait for a leader, or None if this node should answer it itself.
fn leader_wait(api: &Api, caller: &Caller, row: &ApiRow, version: i16, body: &Bytes) -> Option<Duration> {
    if row.needs_leader.holds(api, caller, version, body) {
        return Some(LEADER_WITHIN);
    }
    (row.needs_current_state.holds(api, caller, version, body) && !api.cluster.status().caught_up)
        .then_some(DESCRIBED_WITHIN)
}

/// Forwards the request if it needs the leader and this node is not the serving leader. Returns None if it is to be
/// handled here at once.
pub fn to_leader(api: &Api, caller: &Arc<Caller>, row: &'static ApiRow, frame: &Frame, body: &Bytes) -> Option<Reply> {
    let version = frame.version;
    // A request relayed by another node is never forwarded again. It only waits if this node is a loading leader.
    let waits = match api.cluster.serving() {
        Ok(_) => false,
        Err(refusal) => !api.link.is_relayed() || refusal == Refusal::Loading,
    };
    let leader_wait = if waits { leader_wait(api, caller, row, version, body)? } else { return None };
    let (api, mut caller, frame, body) = (api.clone(), caller.clone(), frame.clone(), body.clone());
    Some(Reply::later(async move {
        let until = Instant::now() + leader_wait;
        while let Some(leader) = awaited_leader(&api, until).await {
            match upstream::forward(api.peer_route(), &leader, &caller, frame.bytes.clone(), frame.correlation_id).await
            {
                Ok(mut answer) => {
                    // This node writes its own response header, so drop the tagged fields of the leader's.
                    let flexible = row.key.response_header_version(version) >= 1;
                    if flexible && answer.try_get_u8() != Ok(0) {
                        return Err(Close::ForwardFailed);
                    }
                    let response = match row.key {
                        // A proxy gets here if the leader was elected while the request waited.
                        _ if api.settings.proxy && row.names_nodes => {
                            proxy::named_alone(answer, row.key, version, &api.cluster.view())
                        }
                        ApiKey::Metadata => metadata::addressed(answer, version, &api.cluster.view()),
                        _ => Some(vec![answer.into()]),
                    };
                    return response.ok_or(Close::ForwardFailed);
                }
                // The leader is down and no successor is elected yet. Nothing was sent, so retrying is safe.
                Err(error) if error.kind() == io::ErrorKind::NotConnected && Instant::now() < until => {
                    tokio::time::sleep(LEADER_POLL).await;
                    continue;
                }
                Err(error) => {
                    tracing::debug!(api = row.name, leader = leader.node_id, %error, "cannot forward the request")
                }
            }
            // The old leader may have executed the request. If this node leads by now, it would execute it a second
            // time, so close the connection and let the client retry.
            if api.cluster.serving().is_ok() {
                return Err(Close::LeaderChanged);
            }
            break;
        }
        if api.lacks_login(&api.rules()) {
            return Err(Close::LoginRequired);
        }
        // Handle it here: either this node leads by now, or the handler answers as a follower.
        let own = row.serve(Call { api: &api, caller: &mut caller, version, body, trail: frame.trail });
        finished(own.map_err(|_| Close::Malformed)?).await
    }))
}

/// Waits for a leader, as Kafka's brokers wait for a controller. Returns None if this node serves as the leader, if the
/// request was relayed already, or if no leader is known by `until`.
async fn awaited_leader(api: &Api, until: Instant) -> Option<Member> {
    loop {
        if api.cluster.serving().is_ok() {
            return None;
        }
        let leader = link::leader(&api.cluster.status()).cloned();
        if leader.is_some() && api.link.is_relayed() {
            return None;
        }
        if leader.is_some() || Instant::now() >= until {
            return leader;
        }
        tokio::time::sleep(LEADER_POLL).await;
    }
}
