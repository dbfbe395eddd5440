//! The rules of the APIs that need a right on the cluster.

use std::collections::BTreeSet;

use kafka_protocol::messages as m;
use kafka_protocol::messages::alter_client_quotas_response::{EntityData, EntryData};
use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_response::DeleteAclsFilterResult;
use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};

use super::Decision;
use super::access::{Access, THE_CLUSTER};
use crate::api::Api;
use crate::api::errors::WithError;
use crate::types::acl::Operation::{Alter, AlterConfigs, Describe, DescribeConfigs};
use crate::types::trees::CollectTree;

/// Describe.
pub fn describe_acls(_: &mut m::DescribeAclsRequest, access: &Access, _: &Api) -> Decision<m::DescribeAclsResponse> {
    Decision::unless(access.denies(Describe, THE_CLUSTER), |code| m::DescribeAclsResponse::default().with_error(code))
}

/// Describe.
pub fn describe_quorum(
    _: &mut m::DescribeQuorumRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::DescribeQuorumResponse> {
    Decision::unless(access.denies(Describe, THE_CLUSTER), |code| m::DescribeQuorumResponse::default().with_error(code))
}

/// Describe.
pub fn list_reassignments(
    _: &mut m::ListPartitionReassignmentsRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::ListPartitionReassignmentsResponse> {
    Decision::unless(access.denies(Describe, THE_CLUSTER), |code| {
        m::ListPartitionReassignmentsResponse::default().with_error(code)
    })
}

/// Describe.
pub fn describe_users(
    _: &mut m::DescribeUserScramCredentialsRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::DescribeUserScramCredentialsResponse> {
    Decision::unless(access.denies(Describe, THE_CLUSTER), |code| {
        m::DescribeUserScramCredentialsResponse::default().with_error(code)
    })
}

/// Alter.
pub fn alter_reassignments(
    _: &mut m::AlterPartitionReassignmentsRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::AlterPartitionReassignmentsResponse> {
    Decision::unless(access.denies(Alter, THE_CLUSTER), |code| {
        m::AlterPartitionReassignmentsResponse::default().with_error(code)
    })
}

/// Alter.
pub fn add_voter(_: &mut m::AddRaftVoterRequest, access: &Access, _: &Api) -> Decision<m::AddRaftVoterResponse> {
    Decision::unless(access.denies(Alter, THE_CLUSTER), |code| m::AddRaftVoterResponse::default().with_error(code))
}

/// Alter.
pub fn remove_voter(
    _: &mut m::RemoveRaftVoterRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::RemoveRaftVoterResponse> {
    Decision::unless(access.denies(Alter, THE_CLUSTER), |code| m::RemoveRaftVoterResponse::default().with_error(code))
}

/// DescribeConfigs.
pub fn list_config_resources(
    _: &mut m::ListConfigResourcesRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::ListConfigResourcesResponse> {
    Decision::unless(access.denies(DescribeConfigs, THE_CLUSTER), |code| {
        m::ListConfigResourcesResponse::default().with_error_code(code)
    })
}

/// DescribeConfigs.
pub fn describe_quotas(
    _: &mut m::DescribeClientQuotasRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::DescribeClientQuotasResponse> {
    Decision::unless(access.denies(DescribeConfigs, THE_CLUSTER), |code| {
        m::DescribeClientQuotasResponse::default().with_error(code)
    })
}

/// Describe. Before version 3 there is no error code, and the list is empty.
pub fn describe_log_dirs(
    _: &mut m::DescribeLogDirsRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::DescribeLogDirsResponse> {
    Decision::unless(access.denies(Describe, THE_CLUSTER), |code| {
        m::DescribeLogDirsResponse::default().with_error_code(if access.version >= 3 { code } else { 0 })
    })
}

/// Alter.
pub fn create_acls(request: &mut m::CreateAclsRequest, access: &Access, _: &Api) -> Decision<m::CreateAclsResponse> {
    Decision::unless(access.denies(Alter, THE_CLUSTER), |code| {
        m::CreateAclsResponse::default()
            .with_results(vec![AclCreationResult::default().with_error(code); request.creations.len()])
    })
}

/// Alter.
pub fn delete_acls(request: &mut m::DeleteAclsRequest, access: &Access, _: &Api) -> Decision<m::DeleteAclsResponse> {
    Decision::unless(access.denies(Alter, THE_CLUSTER), |code| {
        m::DeleteAclsResponse::default()
            .with_filter_results(vec![DeleteAclsFilterResult::default().with_error(code); request.filters.len()])
    })
}

/// Alter.
pub fn elect_leaders(
    request: &mut m::ElectLeadersRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::ElectLeadersResponse> {
    Decision::unless(access.denies(Alter, THE_CLUSTER), |code| {
        let topics = request.topic_partitions.iter().flatten().map(|of| {
            let partitions =
                of.partitions.iter().map(|id| PartitionResult::default().with_partition_id(*id).with_error(code));
            ReplicaElectionResult::default().with_topic(of.topic.clone()).with_partition_result(partitions.collect())
        });
        let response = m::ElectLeadersResponse::default().with_replica_election_results(topics.collect());
        if access.version >= 1 { response.with_error_code(code) } else { response }
    })
}

/// Alter.
pub fn alter_users(
    request: &mut m::AlterUserScramCredentialsRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::AlterUserScramCredentialsResponse> {
    Decision::unless(access.denies(Alter, THE_CLUSTER), |code| {
        let deleted = request.deletions.iter().map(|of| &of.name);
        let users: BTreeSet<_> = deleted.chain(request.upsertions.iter().map(|of| &of.name)).cloned().collect_tree();
        let result = |user| AlterUserScramCredentialsResult::default().with_user(user).with_error(code);
        m::AlterUserScramCredentialsResponse::default().with_results(users.into_iter().map(result).collect())
    })
}

/// AlterConfigs.
pub fn alter_quotas(
    request: &mut m::AlterClientQuotasRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::AlterClientQuotasResponse> {
    Decision::unless(access.denies(AlterConfigs, THE_CLUSTER), |code| {
        let entries = request.entries.iter().map(|entry| {
            let parts = entry.entity.iter().map(|of| {
                EntityData::default().with_entity_type(of.entity_type.clone()).with_entity_name(of.entity_name.clone())
            });
            EntryData::default().with_entity(parts.collect()).with_error(code)
        });
        m::AlterClientQuotasResponse::default().with_entries(entries.collect())
    })
}
