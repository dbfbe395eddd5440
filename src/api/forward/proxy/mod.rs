//! Proxy mode (`katomic.proxy`): any node accepts any request and relays it to the leader. This is for load balancers
//! with a single address, behind which clients cannot choose a node.
//!
//! - Each client connection has its own `Upstream` connection, which preserves order and back-pressure. When the
//!   leader changes, both connections are closed and the client reconnects.
//! - A connection that is older than its `Upstream` is closed at its first transactional request, which may be late.
//! - ApiVersions, FindCoordinator, DescribeCluster, ListConfigResources and DescribeConfigs for brokers are answered
//!   locally. Metadata and DescribeTopicPartitions responses are rewritten. All name this node as the only broker.
//!   A topic with a replication factor still lists that many ids, beginning with this node's.
//! - Only this node sees the client's network, so it lowers the `max_bytes` of a fetch to what that carries.
//! - Without security settings, the leader sees this node's address as the client's host.

use bytes::{Buf, Bytes};
use kafka_protocol::messages::{ApiKey, BrokerId, DescribeTopicPartitionsResponse, MetadataResponse};
use kafka_protocol::protocol::Decodable;

pub use crate::api::connection::link::leader;
use crate::api::table::row_of;
use crate::api::view::{View, id};
use crate::api::{APIS, Api, Called, Close, Encoded, Frame, Reply, encode};
use crate::leader::request::Caller;
use crate::types::varint;

/// Relays a request to the leader in proxy mode. Returns None if this node answers it.
pub fn pass_on(api: &Api, caller: &Caller, frame: &Frame) -> Option<Called> {
    if !(api.settings.proxy || api.is_session) || api.link.is_relayed() || api.cluster.refers {
        return None;
    }
    api.link.note_request();
    if is_answered_here(frame) {
        return None;
    }
    let called = |reply| {
        // The rest of the response header comes with the leader's bytes.
        Some(Called { row: frame.row, correlation_id: frame.correlation_id, header_version: 0, reply })
    };
    let closed = |reason| called(Reply::close(reason));
    let here = || if api.link.may_answer(APIS[frame.row].key) { None } else { closed(Close::LeaderChanged) };
    if api.cluster.serving().is_ok() {
        return here();
    }
    let status = api.cluster.status();
    if leader(&status).is_none() {
        // Without a leader, the local handler returns the error that makes the client retry.
        return here();
    }
    if api.link.is_outdated(status.term) && must_not_be_late(api, caller, frame) {
        return closed(Close::LateRequest);
    }
    let Some(upstream) = api.link.upstream(api.peer_route(), &status, caller) else {
        return closed(Close::LeaderChanged);
    };
    let fitting = APIS[frame.row].is_fetch().then(|| api.response_bytes_max(caller, std::time::Instant::now()));
    let limited = fitting.and_then(|bytes_max| limited_to(frame, bytes_max));
    let Some(written) = upstream.send(limited.unwrap_or_else(|| frame.bytes.clone())) else {
        return closed(Close::ForwardFailed);
    };
    let (cluster, leader, term) = (api.cluster.clone(), status.leader.unwrap_or_default(), status.term);
    if expects_no_answer(frame) {
        // A write to a vanished host blocks without an error, so also watch for a leader change.
        return called(Reply::Silent(Box::pin(async move {
            tokio::select! {
                biased;
                written = written => written.map(drop).map_err(|_| Close::ForwardFailed),
                () = cluster.led_otherwise(leader, term) => Err(Close::LeaderChanged),
            }
        })));
    }
    let (key, version, correlation_id) = (APIS[frame.row].key, frame.version, frame.correlation_id);
    let view = names_nodes(key).then(|| api.cluster.view_of(&status));
    called(Reply::later(async move {
        let answer = tokio::select! {
            biased;
            answer = upstream.answer(correlation_id) => answer.map_err(|_| Close::ForwardFailed)?,
            () = cluster.led_otherwise(leader, term) => return Err(Close::LeaderChanged),
        };
        match view {
            Some(view) => {
                let mut answer = answer;
                let flexible = key.response_header_version(version) >= 1;
                let header = answer.split_to(if flexible { 1 } else { 0 }.min(answer.len()));
                let body = named_alone(answer, key, version, &view).ok_or(Close::ForwardFailed)?;
                Ok(std::iter::once(header.into()).chain(body).collect())
            }
            None => Ok(vec![answer.into()]),
        }
    }))
}

fn is_answered_here(frame: &Frame) -> bool {
    (APIS[frame.row].answered_by_proxy)(frame)
}

/// Returns a Fetch or ShareFetch with a lower `max_bytes`, or None if it needs no change or is malformed.
fn limited_to(frame: &Frame, bytes_max: usize) -> Option<Bytes> {
    const WITHOUT_REPLICA_ID: i16 = 15;
    let (bytes_max, mut body) = (i32::try_from(bytes_max).ok()?, frame.body()?);
    if APIS[frame.row].key == ApiKey::ShareFetch {
        for _group_and_member in 0..2 {
            let length = varint(&mut body)?.saturating_sub(1);
            body.advance(length.min(body.len()));
        }
        let _session_epoch = body.try_get_i32().ok()?;
    } else if frame.version < WITHOUT_REPLICA_ID {
        let _replica_id = body.try_get_i32().ok()?;
    }
    let [_max_wait_ms, min_bytes, max_bytes] = [(); 3].map(|()| body.try_get_i32().ok());
    let bytes_max = bytes_max.max(min_bytes?);
    (bytes_max < max_bytes?).then(|| {
        let before = &frame.bytes[..frame.bytes.len() - body.len() - size_of::<i32>()];
        [before, &bytes_max.to_be_bytes()[..], &body[..]].concat().into()
    })
}

/// Returns whether the leader judges the request by the age of its connection: it belongs to a transaction, or to the
/// batch of a fused worker.
fn must_not_be_late(api: &Api, caller: &Caller, frame: &Frame) -> bool {
    let is_fused = api.guard.fused_prefix.as_ref().is_some_and(|prefix| caller.client_id.starts_with(prefix));
    let has_id = || after_transactional_id(frame).is_some_and(|(id_bytes, _)| id_bytes > 0);
    match APIS[frame.row].key {
        ApiKey::AddPartitionsToTxn | ApiKey::AddOffsetsToTxn | ApiKey::TxnOffsetCommit | ApiKey::EndTxn => true,
        ApiKey::InitProducerId => has_id(),
        ApiKey::Produce => is_fused || has_id(),
        ApiKey::OffsetCommit => is_fused,
        _ => false,
    }
}

/// Returns whether the frame is a Produce with acks=0. A malformed frame is left for the leader to refuse.
fn expects_no_answer(frame: &Frame) -> bool {
    APIS[frame.row].key == ApiKey::Produce
        && after_transactional_id(frame).is_some_and(|(_, mut rest)| rest.try_get_i16() == Ok(0))
}

/// Returns the length of the transactional id with which a Produce or InitProducerId begins, and the rest of its body.
fn after_transactional_id(frame: &Frame) -> Option<(usize, Bytes)> {
    let (key, mut body) = (APIS[frame.row].key, frame.body()?);
    let id_bytes = match frame.version {
        0..3 if key == ApiKey::Produce => 0,
        version if key.request_header_version(version) < 2 => usize::try_from(body.try_get_i16().ok()?).unwrap_or(0),
        _ => varint(&mut body)?.saturating_sub(1),
    };
    (id_bytes <= body.len()).then(|| (id_bytes, body.slice(id_bytes..)))
}

fn varint(bytes: &mut Bytes) -> Option<usize> {
    varint::read(varint::INT_BYTES_MAX, || bytes.try_get_u8().map_err(drop), || ()).ok().map(|raw| raw as usize)
}

/// Returns whether responses of this API name nodes and so must be rewritten.
pub fn names_nodes(key: ApiKey) -> bool {
    row_of(key).is_some_and(|row| row.names_nodes)
}

/// Rewrites the leader's Metadata or DescribeTopicPartitions response body to name only this node. Returns None if the
/// body cannot be decoded.
pub fn named_alone(mut answer: Bytes, key: ApiKey, version: i16, view: &View) -> Option<Encoded> {
    let me = view.brokers.first().map_or(BrokerId(-1), |me| id(me.node_id));
    Some(if key == ApiKey::Metadata {
        let mut response = MetadataResponse::decode(&mut answer, version).ok()?;
        response.brokers = view.brokers.iter().map(crate::api::cluster::metadata::broker).collect();
        if response.controller_id.0 >= 0 {
            response.controller_id = me;
        }
        for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            let lists = [&mut partition.replica_nodes, &mut partition.isr_nodes, &mut partition.offline_replicas];
            name_as_leader(me, &mut partition.leader_id, lists);
        }
        encode(&response, version)
    } else {
        let mut response = DescribeTopicPartitionsResponse::decode(&mut answer, version).ok()?;
        for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            let lists = [&mut partition.replica_nodes, &mut partition.isr_nodes, &mut partition.offline_replicas];
            name_as_leader(me, &mut partition.leader_id, lists);
        }
        encode(&response, version)
    })
}

/// Exchanges this node with the first replica in the lists of all, in-sync and offline replicas.
fn name_as_leader(me: BrokerId, leader: &mut BrokerId, lists: [&mut Vec<BrokerId>; 3]) {
    if leader.0 >= 0 {
        *leader = me;
    }
    let first = lists[0].first().copied().unwrap_or(me);
    for replica in lists.into_iter().flatten().filter(|replica| [me, first].contains(replica)) {
        *replica = if *replica == me { first } else { me };
    }
}

#[cfg(test)]
mod tests;
