//! The table of the APIs that are served: their versions, schemas and handlers, and what a follower does with them.

use kafka_protocol::messages::ApiKey;

use super::forward::when;
use super::row::When::{Always, If};
use super::row::{ApiRow, Role, row};
use super::schema::requests;
use super::security::login::requests as sasl;
use super::security::rules::{IN_HANDLER, OPEN, rule};
use super::security::{quotas, users};
use super::{acls, cluster, configs, fetch, groups, produce, topics, transactions};

/// The APIs that are served, ordered by key.
///
/// Do not derive the versions from `ApiKey::valid_versions()`. It includes OffsetCommit 10, OffsetFetch 10 and
/// InitProducerId 6, which the `kafka-protocol` crate cannot decode.
pub static APIS: &[ApiRow] = &[
    row(ApiKey::Produce, "Produce", (0, 13), &requests::PRODUCE, produce::handle, IN_HANDLER)
        .served_from(3)
        .writes()
        .role(Role::Leader),
    row(ApiKey::Fetch, "Fetch", (4, 18), &requests::FETCH, fetch::handle, IN_HANDLER).role(Role::Leader),
    row(
        ApiKey::ListOffsets,
        "ListOffsets",
        (1, 10),
        &requests::LIST_OFFSETS,
        topics::list_offsets::handle,
        rule!(topics::list_offsets),
    )
    .role(Role::Leader),
    row(
        ApiKey::Metadata,
        "Metadata",
        (0, 13),
        &requests::METADATA,
        cluster::metadata::handle,
        rule!(metadata::metadata),
    )
    .needs_leader(If(when::creates_topic))
    .needs_current_state(If(when::asks_for_topics))
    .names_nodes(),
    row(
        ApiKey::OffsetCommit,
        "OffsetCommit",
        (2, 9),
        &requests::OFFSET_COMMIT,
        groups::offsets::commit,
        rule!(groups::commit),
    )
    .writes(),
    row(
        ApiKey::OffsetFetch,
        "OffsetFetch",
        (1, 9),
        &requests::OFFSET_FETCH,
        groups::offsets::fetch,
        rule!(groups::fetch),
    ),
    row(
        ApiKey::FindCoordinator,
        "FindCoordinator",
        (0, 6),
        &requests::FIND_COORDINATOR,
        cluster::find_coordinator,
        rule!(metadata::find_coordinator),
    )
    .answered_by_proxy(|_| true),
    row(ApiKey::JoinGroup, "JoinGroup", (0, 9), &requests::JOIN_GROUP, groups::classic::join, rule!(groups::join)),
    row(
        ApiKey::Heartbeat,
        "Heartbeat",
        (0, 4),
        &requests::HEARTBEAT,
        groups::classic::heartbeat,
        rule!(groups::heartbeat),
    ),
    row(ApiKey::LeaveGroup, "LeaveGroup", (0, 5), &requests::LEAVE_GROUP, groups::classic::leave, rule!(groups::leave)),
    row(ApiKey::SyncGroup, "SyncGroup", (0, 5), &requests::SYNC_GROUP, groups::classic::sync, rule!(groups::sync)),
    row(
        ApiKey::DescribeGroups,
        "DescribeGroups",
        (0, 6),
        &requests::DESCRIBE_GROUPS,
        groups::admin::describe,
        rule!(groups::describe),
    ),
    row(ApiKey::ListGroups, "ListGroups", (0, 5), &requests::LIST_GROUPS, groups::admin::list, rule!(groups::list)),
    row(ApiKey::SaslHandshake, "SaslHandshake", (0, 1), &requests::SASL_HANDSHAKE, sasl::handshake, OPEN)
        .answered_by_proxy(|_| true),
    row(ApiKey::ApiVersions, "ApiVersions", (0, 4), &requests::API_VERSIONS, cluster::api_versions::handle, OPEN)
        .answered_by_proxy(|_| true),
    row(ApiKey::CreateTopics, "CreateTopics", (2, 7), &requests::CREATE_TOPICS, topics::create, rule!(topics::create))
        .writes()
        .role(Role::Controller)
        .needs_leader(Always),
    row(ApiKey::DeleteTopics, "DeleteTopics", (1, 6), &requests::DELETE_TOPICS, topics::delete, rule!(topics::delete))
        .writes()
        .role(Role::Controller)
        .needs_leader(Always),
    row(
        ApiKey::DeleteRecords,
        "DeleteRecords",
        (0, 2),
        &requests::DELETE_RECORDS,
        topics::delete_records::handle,
        rule!(topics::delete_records),
    )
    .writes()
    .role(Role::Leader),
    row(
        ApiKey::InitProducerId,
        "InitProducerId",
        (0, 5),
        &requests::INIT_PRODUCER_ID,
        transactions::init,
        rule!(transactions::init),
    )
    .writes()
    .needs_leader(If(when::has_no_transactional_id)),
    row(
        ApiKey::OffsetForLeaderEpoch,
        "OffsetForLeaderEpoch",
        (2, 4),
        &requests::OFFSET_FOR_LEADER_EPOCH,
        topics::list_offsets::handle_leader_epoch,
        rule!(topics::leader_epoch),
    )
    .role(Role::Leader),
    row(
        ApiKey::AddPartitionsToTxn,
        "AddPartitionsToTxn",
        (0, 5),
        &requests::ADD_PARTITIONS_TO_TXN,
        transactions::add_partitions,
        rule!(transactions::add_partitions),
    )
    .writes(),
    row(
        ApiKey::AddOffsetsToTxn,
        "AddOffsetsToTxn",
        (0, 4),
        &requests::ADD_OFFSETS_TO_TXN,
        transactions::add_offsets,
        rule!(transactions::add_offsets),
    )
    .writes(),
    row(ApiKey::EndTxn, "EndTxn", (0, 5), &requests::END_TXN, transactions::end, rule!(transactions::end)).writes(),
    row(
        ApiKey::TxnOffsetCommit,
        "TxnOffsetCommit",
        (0, 5),
        &requests::TXN_OFFSET_COMMIT,
        transactions::commit_offsets,
        rule!(transactions::commit_offsets),
    )
    .writes(),
    row(
        ApiKey::DescribeAcls,
        "DescribeAcls",
        (1, 3),
        &requests::DESCRIBE_ACLS,
        acls::describe,
        rule!(cluster::describe_acls),
    )
    .needs_leader(If(when::has_authorizer)),
    row(ApiKey::CreateAcls, "CreateAcls", (1, 3), &requests::CREATE_ACLS, acls::create, rule!(cluster::create_acls))
        .writes()
        .role(Role::Controller)
        .needs_leader(If(when::has_authorizer)),
    row(ApiKey::DeleteAcls, "DeleteAcls", (1, 3), &requests::DELETE_ACLS, acls::delete, rule!(cluster::delete_acls))
        .writes()
        .role(Role::Controller)
        .needs_leader(If(when::has_authorizer)),
    row(
        ApiKey::DescribeConfigs,
        "DescribeConfigs",
        (1, 4),
        &requests::DESCRIBE_CONFIGS,
        configs::handle,
        rule!(topics::describe_configs),
    )
    .needs_current_state(If(when::names_no_broker))
    .answered_by_proxy(when::names_broker),
    row(
        ApiKey::AlterConfigs,
        "AlterConfigs",
        (0, 2),
        &requests::ALTER_CONFIGS,
        configs::alter::replace,
        rule!(topics::alter_configs),
    )
    .writes()
    .role(Role::Controller)
    .needs_leader(Always),
    row(
        ApiKey::DescribeLogDirs,
        "DescribeLogDirs",
        (1, 4),
        &requests::DESCRIBE_LOG_DIRS,
        cluster::log_dirs::handle,
        rule!(cluster::describe_log_dirs),
    ),
    row(ApiKey::SaslAuthenticate, "SaslAuthenticate", (0, 2), &requests::SASL_AUTHENTICATE, sasl::authenticate, OPEN)
        .answered_by_proxy(|_| true),
    row(
        ApiKey::CreatePartitions,
        "CreatePartitions",
        (0, 3),
        &requests::CREATE_PARTITIONS,
        topics::create_partitions::handle,
        rule!(topics::create_partitions),
    )
    .writes()
    .role(Role::Controller)
    .needs_leader(Always),
    row(
        ApiKey::DeleteGroups,
        "DeleteGroups",
        (0, 2),
        &requests::DELETE_GROUPS,
        groups::admin::delete,
        rule!(groups::delete),
    )
    .writes(),
    row(
        ApiKey::ElectLeaders,
        "ElectLeaders",
        (0, 2),
        &requests::ELECT_LEADERS,
        cluster::quorum::elect,
        rule!(cluster::elect_leaders),
    )
    .role(Role::Controller)
    .needs_leader(Always),
    row(
        ApiKey::IncrementalAlterConfigs,
        "IncrementalAlterConfigs",
        (0, 1),
        &requests::INCREMENTAL_ALTER_CONFIGS,
        configs::alter::change,
        rule!(topics::change_configs),
    )
    .writes()
    .role(Role::Controller)
    .needs_leader(Always),
    row(
        ApiKey::AlterPartitionReassignments,
        "AlterPartitionReassignments",
        (0, 1),
        &requests::ALTER_PARTITION_REASSIGNMENTS,
        topics::reassignments::alter,
        rule!(cluster::alter_reassignments),
    )
    .role(Role::Controller)
    .needs_leader(Always),
    row(
        ApiKey::ListPartitionReassignments,
        "ListPartitionReassignments",
        (0, 0),
        &requests::LIST_PARTITION_REASSIGNMENTS,
        topics::reassignments::list,
        rule!(cluster::list_reassignments),
    ),
    row(
        ApiKey::OffsetDelete,
        "OffsetDelete",
        (0, 0),
        &requests::OFFSET_DELETE,
        groups::admin::delete_offsets,
        rule!(groups::delete_offsets),
    )
    .writes(),
    row(
        ApiKey::DescribeClientQuotas,
        "DescribeClientQuotas",
        (0, 1),
        &requests::DESCRIBE_CLIENT_QUOTAS,
        quotas::describe,
        rule!(cluster::describe_quotas),
    )
    .needs_leader(Always),
    row(
        ApiKey::AlterClientQuotas,
        "AlterClientQuotas",
        (0, 1),
        &requests::ALTER_CLIENT_QUOTAS,
        quotas::alter,
        rule!(cluster::alter_quotas),
    )
    .writes()
    .role(Role::Controller)
    .needs_leader(Always),
    row(
        ApiKey::DescribeUserScramCredentials,
        "DescribeUserScramCredentials",
        (0, 0),
        &requests::DESCRIBE_USER_SCRAM_CREDENTIALS,
        users::describe,
        rule!(cluster::describe_users),
    )
    .needs_leader(Always),
    row(
        ApiKey::AlterUserScramCredentials,
        "AlterUserScramCredentials",
        (0, 0),
        &requests::ALTER_USER_SCRAM_CREDENTIALS,
        users::alter,
        rule!(cluster::alter_users),
    )
    .writes()
    .role(Role::Controller)
    .needs_leader(Always),
    row(
        ApiKey::DescribeQuorum,
        "DescribeQuorum",
        (0, 2),
        &requests::DESCRIBE_QUORUM,
        cluster::quorum::describe,
        rule!(cluster::describe_quorum),
    )
    .role(Role::Leader)
    .needs_leader(Always),
    row(
        ApiKey::DescribeCluster,
        "DescribeCluster",
        (0, 2),
        &requests::DESCRIBE_CLUSTER,
        cluster::describe,
        rule!(metadata::describe_cluster),
    )
    .answered_by_proxy(|_| true),
    row(
        ApiKey::DescribeProducers,
        "DescribeProducers",
        (0, 0),
        &requests::DESCRIBE_PRODUCERS,
        transactions::describe::producers,
        rule!(topics::describe_producers),
    )
    .role(Role::Leader),
    row(
        ApiKey::DescribeTransactions,
        "DescribeTransactions",
        (0, 0),
        &requests::DESCRIBE_TRANSACTIONS,
        transactions::describe::describe,
        rule!(transactions::describe),
    ),
    row(
        ApiKey::ListTransactions,
        "ListTransactions",
        (0, 2),
        &requests::LIST_TRANSACTIONS,
        transactions::describe::list,
        rule!(transactions::list),
    ),
    row(
        ApiKey::ConsumerGroupHeartbeat,
        "ConsumerGroupHeartbeat",
        (0, 1),
        &requests::CONSUMER_GROUP_HEARTBEAT,
        groups::consumer::heartbeat,
        rule!(groups::consumer_heartbeat),
    ),
    row(
        ApiKey::ConsumerGroupDescribe,
        "ConsumerGroupDescribe",
        (0, 1),
        &requests::CONSUMER_GROUP_DESCRIBE,
        groups::consumer::describe,
        rule!(groups::describe_consumers),
    ),
    row(
        ApiKey::ListConfigResources,
        "ListConfigResources",
        (0, 1),
        &requests::LIST_CONFIG_RESOURCES,
        configs::list::list,
        rule!(cluster::list_config_resources),
    )
    .answered_by_proxy(|_| true),
    row(
        ApiKey::DescribeTopicPartitions,
        "DescribeTopicPartitions",
        (0, 0),
        &requests::DESCRIBE_TOPIC_PARTITIONS,
        topics::describe::handle,
        rule!(metadata::describe_partitions),
    )
    .needs_current_state(Always)
    .names_nodes(),
    row(
        ApiKey::AddRaftVoter,
        "AddRaftVoter",
        (0, 0),
        &requests::ADD_RAFT_VOTER,
        cluster::voters::add,
        rule!(cluster::add_voter),
    ),
    row(
        ApiKey::RemoveRaftVoter,
        "RemoveRaftVoter",
        (0, 0),
        &requests::REMOVE_RAFT_VOTER,
        cluster::voters::remove,
        rule!(cluster::remove_voter),
    ),
];

/// Returns the row of an API that is served.
pub(super) fn row_of(key: ApiKey) -> Option<&'static ApiRow> {
    APIS.iter().find(|row| row.key == key)
}

/// Returns the Kafka role that serves an API.
pub(super) fn role(key: ApiKey) -> Role {
    row_of(key).map_or(Role::Coordinator, |row| row.role)
}
