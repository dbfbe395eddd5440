//! AlterPartitionReassignments (key 45, versions 0–1) and ListPartitionReassignments (46, 0), which
//! `kafka-reassign-partitions.sh` uses.
//!
//! - Every voter stores every partition, so no reassignment is ever in progress. A node gains or loses all partitions
//!   when it is added or removed as a voter (`voters`).
//! - List returns nothing. Alter accepts only the current assignment, and returns INVALID_REPLICA_ASSIGNMENT otherwise.
//! - Cancelling a reassignment gets NO_REASSIGNMENT_IN_PROGRESS.
//! - v1 says whether the replication factor may change (KIP-860). The response echoes that, as in Kafka.
//! - `timeout_ms` is ignored, since nothing waits.

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::alter_partition_reassignments_request::ReassignablePartition;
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
use crate::api::{Call, Malformed, Reply, errors};
use crate::state::Machine;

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
    if let Some(refusal) = call.leadership_refusal() {
        let code = errors::code(refusal, ApiKey::AlterPartitionReassignments, call.version, call.caller);
        let message = Some(StrBytes::from_static_str(NOT_CONTROLLER));
        let response = AlterPartitionReassignmentsResponse::default().with_error_code(code).with_error_message(message);
        return Ok(Reply::now(&response, call.version));
    }
    let status = call.api.cluster.status();
    let mut voters: Vec<u64> =
        status.members.iter().filter(|member| member.voter).map(|member| member.node_id).collect();
    voters.sort_by_key(|id| Some(*id) != status.leader);
    Ok(Reply::now(&call.api.log.read(|machine| answered(request, machine, &voters)), call.version))
}

fn answered(
    request: AlterPartitionReassignmentsRequest,
    machine: &Machine,
    voters: &[u64],
) -> AlterPartitionReassignmentsResponse {
    let topics = request.topics.into_iter().map(|topic| {
        let known = machine.topics().named(&topic.name).map(|topic| topic.partitions.len());
        let one = |partition: &ReassignablePartition| {
            let out = ReassignablePartitionResponse::default().with_partition_index(partition.partition_index);
            match check(partition, known, voters) {
                Ok(()) => out.with_error_message(None),
                Err(fault) => {
                    out.with_error_code(fault.code).with_error_message(Some(StrBytes::from_string(fault.message)))
                }
            }
        };
        let partitions = topic.partitions.iter().map(one).collect();
        ReassignableTopicResponse::default().with_name(topic.name).with_partitions(partitions)
    });
    AlterPartitionReassignmentsResponse::default()
        .with_allow_replication_factor_change(request.allow_replication_factor_change)
        .with_error_message(None)
        .with_responses(topics.collect())
}

/// Checks that the requested assignment is the current one. `known` is the topic's partition count, if it exists.
///
/// The messages omit the topic name, which could be long and would be repeated for each partition. The response carries
/// it anyway.
fn check(partition: &ReassignablePartition, known: Option<usize>, voters: &[u64]) -> Result<(), Fault> {
    let refuse = |error, message: String| Err(fault(ApiKey::AlterPartitionReassignments, error, message));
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
    let same = replicas.iter().map(|BrokerId(id)| u64::try_from(*id).ok()).eq(voters.iter().copied().map(Some));
    // Metadata lists the leader first. A saved plan may have the order of the ids.
    if !(same || replicas.is_sorted() && replicas.len() == voters.len()) {
        let message = format!("Every voter has every partition, so the replicas stay {voters:?}.");
        return refuse(E::InvalidReplicaAssignment, message);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::TopicName;
    use kafka_protocol::messages::alter_partition_reassignments_request::ReassignableTopic;
    use kafka_protocol::protocol::Decodable;

    use super::*;
    use crate::api::cluster::metadata::sample;
    use crate::api::encode;
    use crate::testing::fuzz::held_by;

    #[test]
    fn only_a_reassignment_to_the_current_replicas_is_accepted() {
        let machine = sample::machine(&[("a", 2, &[])]);
        let part = |number, replicas: Option<&[i32]>| {
            let replicas = replicas.map(|ids| ids.iter().copied().map(BrokerId).collect());
            ReassignablePartition::default().with_partition_index(number).with_replicas(replicas)
        };
        let parts = vec![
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
            let topics = vec![topic("a", parts.clone()), topic("nobody", vec![part(0, Some(&[1, 2, 3]))])];
            let request = AlterPartitionReassignmentsRequest::default().with_topics(topics);
            let response = answered(request, &machine, &[1, 2, 3]);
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
        let (response, held) = held_by(|| answered(request, &machine, &[1]));
        assert_eq!(response.responses[0].partitions.len(), 1_000);
        assert!(held < 500_000, "{held} bytes held");
    }
}
