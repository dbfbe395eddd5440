//! AlterPartitionReassignments (key 45, versions 0–1) and ListPartitionReassignments (46, 0), which
//! `kafka-reassign-partitions.sh` uses.
//!
//! - Every voter stores every partition, so no reassignment is ever in progress. A node gains or loses all partitions
//!   when it is added or removed as a voter (`voters`).
//! - List returns nothing. Alter changes the replication factor of a whole topic, at once, to the length of the lists.
//! - Without such a change it accepts only the current replicas, or a repetition of the last change. A move gets
//!   INVALID_REPLICA_ASSIGNMENT, since a tool would wait for it without end.
//! - Cancelling a reassignment gets NO_REASSIGNMENT_IN_PROGRESS.
//! - v1 says whether the replication factor may change (KIP-860). The response echoes that, as in Kafka.
//! - `timeout_ms` is ignored. The proposal's own deadline is shorter than any practical timeout.

use std::sync::Arc;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ApiKey, BrokerId,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::check_replicas;
use crate::api::resources::faults::{Fault, NOT_CONTROLLER, fault};
use crate::api::resources::replicas;
use crate::api::view::id;
use crate::api::{Call, Malformed, Reply, encode, errors};
use crate::leader::request::{Request, Response};
use crate::state::command::{ConfigChange, FeatureLevel};
use crate::state::topics::Topic;
use crate::state::{Machine, offsets_topic};
use crate::types::checksum::crc32c_append;
use crate::types::settings::declared::REASSIGNMENT;

const API: ApiKey = ApiKey::AlterPartitionReassignments;

/// Answers ListPartitionReassignments.
///
/// # Errors
/// If the request cannot be decoded.
pub fn list(call: Call<'_>) -> Result<Reply, Malformed> {
    let _: ListPartitionReassignmentsRequest = call.decode("ListPartitionReassignments")?;
    Ok(Reply::now(&ListPartitionReassignmentsResponse::default().with_error_message(None), call.version))
}

/// Answers AlterPartitionReassignments.
///
/// # Errors
/// If the request cannot be decoded.
pub fn alter(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: AlterPartitionReassignmentsRequest = call.decode("AlterPartitionReassignments")?;
    let (version, caller) = (call.version, Arc::clone(call.caller));
    let refused = move |refusal, message: String| {
        AlterPartitionReassignmentsResponse::default()
            .with_error_code(errors::code(refusal, API, version, &caller))
            .with_error_message(Some(StrBytes::from_string(message)))
    };
    if let Some(refusal) = call.leadership_refusal() {
        return Ok(Reply::now(&refused(refusal, NOT_CONTROLLER.into()), version));
    }
    let status = call.api.cluster.status();
    let voters: Vec<u64> = status.ranked_voters(status.leader).iter().map(|member| member.node_id).collect();
    let (response, changes) = plan(request, &call.api.log.state(), &voters);
    if changes.is_empty() {
        return Ok(Reply::now(&response, version));
    }
    Ok(call.answer(Request::AlterConfigs(changes), move |result| match result {
        Response::Done => Some(encode(&response, version)),
        Response::Refused(refusal) => Some(encode(&refused(refusal, refusal.to_string()), version)),
        _ => None,
    }))
}

/// Returns the response, and the changes that must precede it. `voters` are in the order in which topics list them.
fn plan(
    request: AlterPartitionReassignmentsRequest,
    machine: &Machine,
    voters: &[u64],
) -> (AlterPartitionReassignmentsResponse, Vec<ConfigChange>) {
    let (may_change, mut changes) = (request.allow_replication_factor_change, Vec::new());
    let topics = request.topics.into_iter().map(|ReassignableTopic { name, partitions, .. }| {
        let topic = machine.topics().readable_named(&name);
        let count = topic.map(|topic| topic.partitions.len());
        let checked: Vec<_> = partitions.iter().map(|partition| check(partition, count, voters)).collect();
        let lists: Vec<&[BrokerId]> = checked.iter().flatten().copied().collect();
        let shared = topic.and_then(|topic| {
            reassign(topic, &lists, voters, may_change, machine).map(|own| changes.extend(own)).err()
        });
        let results = partitions.iter().zip(checked).map(|(partition, checked)| {
            let fault = checked.err().or_else(|| shared.clone());
            ReassignablePartitionResponse::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(fault.as_ref().map_or(0, |fault| fault.code))
                .with_error_message(fault.map(|fault| StrBytes::from_string(fault.message)))
        });
        ReassignableTopicResponse::default().with_name(name).with_partitions(results.collect())
    });
    let response = AlterPartitionReassignmentsResponse::default()
        .with_allow_replication_factor_change(may_change)
        .with_error_message(None)
        .with_responses(topics.collect());
    (response, changes)
}

/// Validates one partition, and returns its replicas. `known` is the topic's partition count, if it exists.
///
/// The messages omit the topic name, which could be long and would be repeated for each partition. The response carries
/// it anyway.
fn check<'a>(
    partition: &'a ReassignablePartition,
    known: Option<usize>,
    voters: &[u64],
) -> Result<&'a [BrokerId], Fault> {
    let refuse = |error, message: String| Err(fault(API, error, message));
    let number = partition.partition_index;
    let Some(count) = known else {
        return refuse(E::UnknownTopicOrPartition, "Unable to find a topic of that name.".into());
    };
    if !usize::try_from(number).is_ok_and(|number| number < count) {
        return refuse(E::UnknownTopicOrPartition, format!("Unable to find partition {number}."));
    }
    let Some(replicas) = &partition.replicas else {
        return refuse(E::NoReassignmentInProgress, "No partition reassignment is in progress.".into());
    };
    if let Err(message) = check_replicas(replicas, voters) {
        return refuse(E::InvalidReplicaAssignment, message);
    }
    Ok(replicas)
}

/// Returns the changes that the valid replica lists of a topic ask for.
fn reassign(
    topic: &Topic,
    lists: &[&[BrokerId]],
    voters: &[u64],
    may_change: bool,
    machine: &Machine,
) -> Result<Vec<ConfigChange>, Fault> {
    let refuse = |message: String| Err(fault(API, E::InvalidReplicaAssignment, message));
    if topic.id == offsets_topic::ID {
        return Err(fault(API, E::InvalidTopicException, offsets_topic::READ_ONLY));
    }
    let Some(factor) = lists.first().map(|list| list.len()) else { return Ok(Vec::new()) };
    if lists.iter().any(|list| list.len() != factor) {
        return refuse("All partitions of a topic must have the same number of replicas.".into());
    }
    let listed = &voters[..topic.replication_factor().unwrap_or(usize::MAX).min(voters.len())];
    // A sum, because a client may send the partitions in any order.
    let checksum = |list: &&[BrokerId]| u64::from(crc32c_append(0, list.iter().map(|broker| broker.0.to_be_bytes())));
    let sum = lists.iter().map(checksum).sum::<u64>().to_string();
    let mut changes = Vec::new();
    if factor == listed.len() {
        // Metadata lists the leader first. A saved plan may have the order of the ids.
        let is_current = |list: &&[BrokerId]| {
            listed.iter().all(|voter| list.contains(&id(*voter))) && (list[0] == id(listed[0]) || list.is_sorted())
        };
        if !lists.iter().all(is_current) && topic.configs.get(REASSIGNMENT) != Some(&sum) {
            return refuse(format!("Every voter has every partition, so the replicas stay {listed:?}."));
        }
    } else if !may_change {
        let message = format!("The replication factor would change from {} to {factor}.", listed.len());
        return Err(fault(API, E::InvalidReplicationFactor, message));
    } else if machine.feature_level() < FeatureLevel::DECLARED {
        return refuse(format!(
            "Another factor needs feature level {}: finish the upgrade first.",
            FeatureLevel::DECLARED
        ));
    } else {
        changes.extend(replicas::change(topic, (REASSIGNMENT.to_owned(), sum)));
    }
    let note = replicas::note(&topic.name, factor, voters.len(), machine);
    changes.extend(note.and_then(|note| replicas::change(topic, note)));
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::TopicName;
    use kafka_protocol::protocol::Decodable;

    use super::*;
    use crate::api::cluster::metadata::sample;
    use crate::testing::fuzz::held_by;

    #[test]
    fn below_level_3_only_a_reassignment_to_the_current_replicas_is_accepted() {
        let machine = sample::machine(&[("a", 2, &[])]);
        let part = |number, replicas: Option<&[i32]>| {
            let replicas = replicas.map(|ids| ids.iter().copied().map(BrokerId).collect());
            ReassignablePartition::default().with_partition_index(number).with_replicas(replicas)
        };
        let parts = [
            part(0, Some(&[1, 2, 3])),
            part(1, Some(&[1, 2])),
            part(1, Some(&[3, 2, 1])),
            part(1, Some(&[1, 2, 9])),
            part(1, Some(&[])),
            part(1, None),
            part(2, Some(&[1, 2, 3])),
        ];
        let topic = |name: &'static str, parts| {
            ReassignableTopic::default().with_name(TopicName(StrBytes::from_static_str(name))).with_partitions(parts)
        };
        for version in 0..=1 {
            let known = parts.iter().map(|part| topic("a", vec![part.clone()]));
            let topics = known.chain([topic("absent", vec![part(0, Some(&[1, 2, 3]))])]).collect();
            let request = AlterPartitionReassignmentsRequest::default().with_topics(topics);
            let response = plan(request, &machine, &[1, 2, 3]).0;
            let mut bytes = crate::api::whole(&encode(&response, version));
            let read = AlterPartitionReassignmentsResponse::decode(&mut bytes, version).unwrap();
            assert_eq!((read.error_code, read.allow_replication_factor_change), (0, true));
            let codes = read.responses.iter().flat_map(|topic| &topic.partitions).map(|part| part.error_code);
            assert_eq!(codes.collect::<Vec<_>>(), [0, 39, 39, 39, 39, 85, 3, 3], "v{version}");
        }
    }

    #[test]
    fn a_reassignment_response_does_not_copy_a_long_topic_name_per_partition() {
        let machine = sample::machine(&[]);
        let longest = TopicName(StrBytes::from_string("x".repeat(32_767)));
        let parts = vec![ReassignablePartition::default(); 1_000];
        let topic = ReassignableTopic::default().with_name(longest).with_partitions(parts);
        let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
        let (response, held) = held_by(|| plan(request, &machine, &[1]).0);
        assert_eq!(response.responses[0].partitions.len(), 1_000);
        assert!(held < 500_000, "{held} bytes held");
    }
}
