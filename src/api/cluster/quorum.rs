//! DescribeQuorum (key 55, versions 0–2) and ElectLeaders (key 43, versions 0–2). In Kafka one concerns the controller
//! quorum and the other partition leaders. Here both concern the one Raft log.
//!
//! - DescribeQuorum reports the Raft log as partition 0 of `__cluster_metadata`, with log indexes as offsets. Clients
//!   send it to any node; see [`forward`](crate::api::forward).
//! - v1 adds when each replica was last heard from and last caught up (KIP-836). For a replica that has all entries,
//!   both are the time of its last acknowledgement. For a lagging one the caught-up time is not tracked, and is −1.
//! - v2 adds the nodes' peer addresses and directory ids (KIP-853). The ids are zero, as in a static quorum.
//! - A repeated partition is described once, so that a small request cannot cause a huge response.
//! - In ElectLeaders the preferred leader is a partition's first replica, which is the voter with the lowest id. An
//!   election therefore moves all leadership to that node. v1 adds the election type. An unclean election is never
//!   held, and gets ELECTION_NOT_NEEDED.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::describe_quorum_request::TopicData as RequestedTopic;
use kafka_protocol::messages::describe_quorum_response::{Listener, Node, PartitionData, ReplicaState, TopicData};
use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{
    ApiKey, DescribeQuorumRequest, DescribeQuorumResponse, ElectLeadersRequest, ElectLeadersResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;

use crate::api::context::wall_clock_ms;
use crate::api::errors::{self, WithError, told};
use crate::api::view::id;
use crate::api::{Call, Encoded, Malformed, Reply, encode};
use crate::log::cluster::leader_transfer::TransferError;
use crate::log::{LogStatus, Member};
use crate::state::Machine;
use crate::types::trees::CollectTree;

/// Kafka's name for the log of its controllers.
const METADATA_LOG: &str = "__cluster_metadata";
/// The name that Kafka's sample configurations give the controller listener.
pub(super) const LISTENER: &str = "CONTROLLER";
/// Kafka's `ElectionType`.
const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

fn text(text: impl Into<String>) -> StrBytes {
    StrBytes::from_string(text.into())
}

/// Answers DescribeQuorum.
///
/// # Errors
/// If the request cannot be decoded.
pub fn describe(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: DescribeQuorumRequest = call.decode("DescribeQuorum")?;
    let version = call.version;
    let Some(refusal) = call.leadership_refusal() else {
        let quorum = quorum(&request, &call.api.cluster.status(), version, wall_clock_ms());
        return Ok(Reply::now(&quorum, version));
    };
    let code = errors::code(refusal, ApiKey::DescribeQuorum, version, call.caller);
    let refused = DescribeQuorumResponse::default().with_error(code);
    Ok(Reply::now(&refused, version))
}

fn quorum(request: &DescribeQuorumRequest, status: &LogStatus, version: i16, now_ms: i64) -> DescribeQuorumResponse {
    let mut seen: BTreeMap<TopicName, BTreeSet<i32>> = BTreeMap::new();
    let topic = |requested: &RequestedTopic| {
        let seen = seen.entry(requested.topic_name.clone()).or_default();
        let partition = |index: i32| {
            let out = PartitionData::default().with_partition_index(index);
            if requested.topic_name.as_str() == METADATA_LOG && index == 0 {
                described(out, status, version, now_ms)
            } else {
                out.with_error(told(E::UnknownTopicOrPartition, ApiKey::DescribeQuorum))
            }
        };
        let once =
            requested.partitions.iter().map(|requested| requested.partition_index).filter(|index| seen.insert(*index));
        let partitions = once.map(partition).collect();
        TopicData::default().with_topic_name(requested.topic_name.clone()).with_partitions(partitions)
    };
    let response = DescribeQuorumResponse::default().with_topics(request.topics.iter().map(topic).collect());
    if version < 2 {
        return response;
    }
    let node = |member: &Member| {
        let (host, port) = member.rpc.rsplit_once(':').unwrap_or((&member.rpc, "0"));
        let listener = Listener::default()
            .with_name(text(LISTENER))
            .with_host(text(host))
            .with_port(port.parse().unwrap_or_default());
        Node::default().with_node_id(id(member.node_id)).with_listeners(vec![listener])
    };
    response.with_nodes(status.members.iter().map(node).collect())
}

fn described(out: PartitionData, status: &LogStatus, version: i16, now_ms: i64) -> PartitionData {
    // Log indexes start at 0, so the end offset is the last index plus one.
    let behind = |index: crate::types::LogIndex| i64::try_from(index.0 + 1).unwrap_or(i64::MAX);
    let last = status.members.iter().filter_map(|member| member.matched).max().or(status.committed);
    let replica = |member: &Member| {
        let leads = Some(member.node_id) == status.leader;
        let end = if leads { member.matched.max(status.committed) } else { member.matched };
        let heard = if leads { Some(0) } else { member.heard_ms };
        let heard_at = heard.map_or(-1, |ago| now_ms - i64::try_from(ago).unwrap_or(now_ms));
        let state =
            ReplicaState::default().with_replica_id(id(member.node_id)).with_log_end_offset(end.map_or(-1, behind));
        if version == 0 {
            return state;
        }
        let caught_up = leads || (end.is_some() && end >= last);
        state.with_last_fetch_timestamp(heard_at).with_last_caught_up_timestamp(if caught_up { heard_at } else { -1 })
    };
    let all = |voter| status.members.iter().filter(move |member| member.voter == voter).map(replica).collect();
    out.with_leader_id(status.leader.map_or((-1).into(), id))
        .with_leader_epoch(status.term.leader_epoch())
        .with_high_watermark(status.committed.map_or(0, behind))
        .with_current_voters(all(true))
        .with_observers(all(false))
}

// --- ElectLeaders ----------------------------------------------------------------------------------

/// The requested partitions by topic, each with whether it exists.
type RequestedPartitions = Vec<(TopicName, Vec<(i32, bool)>)>;

/// Answers ElectLeaders, once the preferred leader leads.
///
/// # Errors
/// If the request cannot be decoded.
pub fn elect(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: ElectLeadersRequest = call.decode("ElectLeaders")?;
    let version = call.version;
    let election = if version == 0 { PREFERRED } else { request.election_type };
    let not_leader = call.leadership_refusal();
    let requested = call.api.log.read(|machine| requested_partitions(&request, machine));
    if let Some(refusal) = not_leader {
        let code = errors::code(refusal, ApiKey::ElectLeaders, version, call.caller);
        return Ok(Reply::Now(elected(requested, code, Some((code, None)), version)));
    }
    let status = call.api.cluster.status();
    let preferred = status.members.iter().find(|member| member.voter).map(|member| member.node_id);
    let needless = || told(E::ElectionNotNeeded, ApiKey::ElectLeaders);
    match (election, preferred) {
        (PREFERRED, Some(preferred)) if status.leader != Some(preferred) => {
            let (log, within) =
                (call.api.log.clone(), Duration::from_millis(request.timeout_ms.max(0).unsigned_abs().into()));
            Ok(Reply::later(async move {
                let outcome = tokio::time::timeout(within, log.transfer_leadership(Some(preferred))).await;
                let outcome = outcome.unwrap_or(Err(TransferError::NotElected));
                // Another node may have won the election.
                let led =
                    outcome.and_then(|id| (id == preferred).then_some(id).ok_or(TransferError::NotInSync(preferred)));
                let failed = failure(led);
                Ok(elected(requested, 0, failed, version))
            }))
        }
        (PREFERRED | UNCLEAN, _) => {
            // A request for all partitions reports only those whose leader changed.
            let requested = if request.topic_partitions.is_none() { Vec::new() } else { requested };
            Ok(Reply::Now(elected(requested, 0, Some((needless(), None)), version)))
        }
        _ => {
            let code = told(E::InvalidRequest, ApiKey::ElectLeaders);
            Ok(Reply::Now(elected(
                requested,
                code,
                Some((code, Some(format!("Unknown election type {election}")))),
                version,
            )))
        }
    }
}

/// Returns the error code and message for all partitions if the election failed.
fn failure(outcome: Result<u64, TransferError>) -> Option<(i16, Option<String>)> {
    let error = outcome.err()?;
    let code = match error {
        TransferError::NotLeader => E::NotController,
        TransferError::NobodyElse
        | TransferError::NotAVoter(_)
        | TransferError::InMaintenance(_)
        | TransferError::NotInSync(_) => E::PreferredLeaderNotAvailable,
        TransferError::Busy | TransferError::NotElected => E::RequestTimedOut,
    };
    Some((told(code, ApiKey::ElectLeaders), Some(error.to_string())))
}

fn requested_partitions(request: &ElectLeadersRequest, machine: &Machine) -> RequestedPartitions {
    let Some(topics) = &request.topic_partitions else {
        let all = machine.topics().iter().map(|topic| {
            let numbers = (0..topic.partitions.len()).filter_map(|number| Some((i32::try_from(number).ok()?, true)));
            (TopicName(text(topic.name.clone())), numbers.collect())
        });
        return all.collect();
    };
    let topic = |topic: &kafka_protocol::messages::elect_leaders_request::TopicPartitions| {
        let known = machine.topics().readable_named(&topic.topic).map_or(0, |topic| topic.partitions.len());
        let numbers: BTreeSet<i32> = topic.partitions.iter().copied().collect_tree();
        let exists = |number: i32| usize::try_from(number).is_ok_and(|number| number < known);
        (topic.topic.clone(), numbers.into_iter().map(|number| (number, exists(number))).collect())
    };
    topics.iter().map(topic).collect()
}

fn elected(requested: RequestedPartitions, whole: i16, failed: Option<(i16, Option<String>)>, version: i16) -> Encoded {
    let partition = |(number, exists): (i32, bool)| {
        let (code, message) = match &failed {
            _ if whole != 0 => (whole, failed.as_ref().and_then(|(_, message)| message.clone())),
            _ if !exists => (told(E::UnknownTopicOrPartition, ApiKey::ElectLeaders), None),
            Some((code, message)) => (*code, message.clone()),
            None => (0, None),
        };
        let message = message.map(text).or_else(|| errors::reason(code));
        PartitionResult::default().with_partition_id(number).with_error_code(code).with_error_message(message)
    };
    let topic = |(name, partitions): (TopicName, Vec<(i32, bool)>)| {
        let results = partitions.into_iter().map(partition).collect();
        ReplicaElectionResult::default().with_topic(name).with_partition_result(results)
    };
    let response =
        ElectLeadersResponse::default().with_replica_election_results(requested.into_iter().map(topic).collect());
    encode(&if version >= 1 { response.with_error_code(whole) } else { response }, version)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::protocol::Decodable;

    use super::*;
    use crate::api::cluster::metadata::sample;
    use crate::types::LogIndex;

    fn asking(topic: &'static str, partitions: &[i32]) -> DescribeQuorumRequest {
        use kafka_protocol::messages::describe_quorum_request::PartitionData;
        let partitions = partitions.iter().map(|index| PartitionData::default().with_partition_index(*index)).collect();
        let topic = RequestedTopic::default().with_topic_name(TopicName(text(topic))).with_partitions(partitions);
        DescribeQuorumRequest::default().with_topics(vec![topic])
    }

    fn status() -> LogStatus {
        let mut status = LogStatus { committed: Some(LogIndex(40)), ..sample::status(4, Some(2)) };
        let stands = [(Some(40), Some(30)), (Some(41), None), (Some(12), Some(70)), (None, None)];
        for (member, (matched, heard_ms)) in status.members.iter_mut().zip(stands) {
            member.matched = matched.map(LogIndex);
            member.heard_ms = heard_ms;
            member.rpc = format!("[::1]:{}", 33_000 + member.node_id);
        }
        status.members[0].matched = Some(LogIndex(41));
        status.members[3].voter = false;
        status
    }

    #[test]
    fn describe_quorum_reports_the_raft_voters_in_every_version() {
        for version in 0..=2 {
            let response = quorum(&asking(METADATA_LOG, &[0]), &status(), version, 1_000);
            let mut bytes = crate::api::whole(&encode(&response, version));
            let mut read = DescribeQuorumResponse::decode(&mut bytes, version).unwrap();
            let part = read.topics.remove(0).partitions.remove(0);
            assert_eq!((read.error_code, part.error_code, part.leader_id.0, part.leader_epoch), (0, 0, 2, 5));
            assert_eq!(part.high_watermark, 41);
            let seen = |of: &ReplicaState| (of.replica_id.0, of.log_end_offset);
            assert_eq!(part.current_voters.iter().map(seen).collect::<Vec<_>>(), [(1, 42), (2, 42), (3, 13)]);
            assert_eq!(part.observers.iter().map(seen).collect::<Vec<_>>(), [(4, -1)]);
            let times = |of: &ReplicaState| (of.last_fetch_timestamp, of.last_caught_up_timestamp);
            let times: Vec<_> = part.current_voters.iter().map(times).collect();
            let known = [(970, 970), (1_000, 1_000), (930, -1)];
            assert_eq!(times, if version == 0 { [(-1, -1); 3] } else { known });
            let nodes: Vec<_> = read.nodes.iter().map(|node| (node.node_id.0, node.listeners[0].port)).collect();
            let all = vec![(1, 33_001), (2, 33_002), (3, 33_003), (4, 33_004)];
            assert_eq!(nodes, if version >= 2 { all } else { vec![] });
            assert!(read.nodes.iter().all(|node| node.listeners[0].host.as_str() == "[::1]"));
        }
    }

    #[test]
    fn describe_quorum_refuses_partitions_other_than_the_metadata_log() {
        let codes = |request| {
            let response = quorum(&request, &status(), 2, 0);
            response.topics[0].partitions.iter().map(|part| part.error_code).collect::<Vec<_>>()
        };
        assert_eq!(codes(asking(METADATA_LOG, &[0, 1])), [0, 3]);
        assert_eq!(codes(asking("orders", &[0])), [3]);
    }

    #[test]
    fn describe_quorum_answers_a_duplicate_partition_once() {
        let mut request = asking(METADATA_LOG, &[0, 7, 0]);
        request.topics.extend(asking(METADATA_LOG, &[0, 8]).topics);
        let response = quorum(&request, &status(), 2, 0);
        let told = response.topics.iter().flat_map(|topic| &topic.partitions).map(|part| part.partition_index);
        assert_eq!(told.collect::<Vec<_>>(), [0, 7, 8]);
    }

    fn results(encoded: Encoded, version: i16) -> (i16, Vec<(i32, i16)>) {
        let mut bytes = crate::api::whole(&encoded);
        let read = ElectLeadersResponse::decode(&mut bytes, version).unwrap();
        let parts = read.replica_election_results.iter().flat_map(|topic| &topic.partition_result);
        (read.error_code, parts.map(|part| (part.partition_id, part.error_code)).collect())
    }

    #[test]
    fn elect_leaders_returns_a_result_per_requested_partition_in_every_version() {
        use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
        let machine = sample::machine(&[("a", 2, &[])]);
        let named = TopicPartitions::default().with_topic(TopicName(text("a"))).with_partitions(vec![1, 7, 1]);
        let some = ElectLeadersRequest::default().with_topic_partitions(Some(vec![named]));
        let all = ElectLeadersRequest::default().with_topic_partitions(None);
        for version in 0..=2 {
            let told = |request, whole, failed| {
                results(elected(requested_partitions(request, &machine), whole, failed, version), version)
            };
            let top = if version >= 1 { 41 } else { 0 };
            assert_eq!(told(&some, 41, Some((41, None))), (top, vec![(1, 41), (7, 41)]));
            assert_eq!(told(&some, 0, None), (0, vec![(1, 0), (7, 3)]));
            assert_eq!(told(&all, 0, failure(Err(TransferError::NobodyElse))), (0, vec![(0, 80), (1, 80)]));
            assert_eq!(told(&all, 0, failure(Ok(1))), (0, vec![(0, 0), (1, 0)]));
        }
    }
}
