//! The APIs that are served, with their versions, schemas and roles. It names no handler, so every layer may read it.

use kafka_protocol::messages::ApiKey;

use super::schema::Schema;
use super::schema::requests::*;
use super::schema::share::*;

/// One API as the protocol defines it.
pub(super) struct Spec {
    pub key: ApiKey,
    pub name: &'static str,
    /// Lowest version advertised and served.
    pub min: i16,
    /// Highest version advertised and served.
    pub max: i16,
    pub schema: &'static Schema,
    pub role: Role,
}

/// The Kafka role that serves an API. It decides which code reports a wrong node or a transient failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// A partition's leader.
    Leader,
    /// A group's or a transaction's coordinator.
    Coordinator,
    /// The controller.
    Controller,
}

macro_rules! spec {
    ($key:ident, $min:literal..=$max:literal, $schema:ident, $role:ident) => {
        Spec { key: ApiKey::$key, name: stringify!($key), min: $min, max: $max, schema: &$schema, role: Role::$role }
    };
}

/// The APIs that are served, ordered by key. Each has the same index in [`APIS`](super::APIS).
///
/// The lowest versions are Redpanda's; see `old_versions`.
///
/// Do not derive the versions from `ApiKey::valid_versions()`. A version is listed only with its behaviour.
pub(super) static CATALOG: &[Spec] = &[
    spec!(Produce, 0..=13, PRODUCE, Leader),
    spec!(Fetch, 4..=18, FETCH, Leader),
    spec!(ListOffsets, 0..=10, LIST_OFFSETS, Leader),
    spec!(Metadata, 0..=13, METADATA, Coordinator),
    spec!(OffsetCommit, 1..=9, OFFSET_COMMIT, Coordinator),
    spec!(OffsetFetch, 1..=9, OFFSET_FETCH, Coordinator),
    spec!(FindCoordinator, 0..=6, FIND_COORDINATOR, Coordinator),
    spec!(JoinGroup, 0..=9, JOIN_GROUP, Coordinator),
    spec!(Heartbeat, 0..=4, HEARTBEAT, Coordinator),
    spec!(LeaveGroup, 0..=5, LEAVE_GROUP, Coordinator),
    spec!(SyncGroup, 0..=5, SYNC_GROUP, Coordinator),
    spec!(DescribeGroups, 0..=6, DESCRIBE_GROUPS, Coordinator),
    spec!(ListGroups, 0..=5, LIST_GROUPS, Coordinator),
    spec!(SaslHandshake, 0..=1, SASL_HANDSHAKE, Coordinator),
    spec!(ApiVersions, 0..=5, API_VERSIONS, Coordinator),
    spec!(CreateTopics, 0..=7, CREATE_TOPICS, Controller),
    spec!(DeleteTopics, 0..=6, DELETE_TOPICS, Controller),
    spec!(DeleteRecords, 0..=2, DELETE_RECORDS, Leader),
    spec!(InitProducerId, 0..=5, INIT_PRODUCER_ID, Coordinator),
    spec!(OffsetForLeaderEpoch, 0..=4, OFFSET_FOR_LEADER_EPOCH, Leader),
    spec!(AddPartitionsToTxn, 0..=5, ADD_PARTITIONS_TO_TXN, Coordinator),
    spec!(AddOffsetsToTxn, 0..=4, ADD_OFFSETS_TO_TXN, Coordinator),
    spec!(EndTxn, 0..=5, END_TXN, Coordinator),
    spec!(TxnOffsetCommit, 0..=5, TXN_OFFSET_COMMIT, Coordinator),
    spec!(DescribeAcls, 0..=3, DESCRIBE_ACLS, Coordinator),
    spec!(CreateAcls, 0..=3, CREATE_ACLS, Controller),
    spec!(DeleteAcls, 0..=3, DELETE_ACLS, Controller),
    spec!(DescribeConfigs, 0..=4, DESCRIBE_CONFIGS, Coordinator),
    spec!(AlterConfigs, 0..=2, ALTER_CONFIGS, Controller),
    spec!(DescribeLogDirs, 0..=4, DESCRIBE_LOG_DIRS, Coordinator),
    spec!(SaslAuthenticate, 0..=2, SASL_AUTHENTICATE, Coordinator),
    spec!(CreatePartitions, 0..=3, CREATE_PARTITIONS, Controller),
    spec!(DeleteGroups, 0..=2, DELETE_GROUPS, Coordinator),
    spec!(ElectLeaders, 0..=2, ELECT_LEADERS, Controller),
    spec!(IncrementalAlterConfigs, 0..=1, INCREMENTAL_ALTER_CONFIGS, Controller),
    spec!(AlterPartitionReassignments, 0..=1, ALTER_PARTITION_REASSIGNMENTS, Controller),
    spec!(ListPartitionReassignments, 0..=0, LIST_PARTITION_REASSIGNMENTS, Coordinator),
    spec!(OffsetDelete, 0..=0, OFFSET_DELETE, Coordinator),
    spec!(DescribeClientQuotas, 0..=1, DESCRIBE_CLIENT_QUOTAS, Coordinator),
    spec!(AlterClientQuotas, 0..=1, ALTER_CLIENT_QUOTAS, Controller),
    spec!(DescribeUserScramCredentials, 0..=0, DESCRIBE_USER_SCRAM_CREDENTIALS, Coordinator),
    spec!(AlterUserScramCredentials, 0..=0, ALTER_USER_SCRAM_CREDENTIALS, Controller),
    spec!(DescribeQuorum, 0..=2, DESCRIBE_QUORUM, Leader),
    spec!(DescribeCluster, 0..=2, DESCRIBE_CLUSTER, Coordinator),
    spec!(DescribeProducers, 0..=0, DESCRIBE_PRODUCERS, Leader),
    spec!(DescribeTransactions, 0..=0, DESCRIBE_TRANSACTIONS, Coordinator),
    spec!(ListTransactions, 0..=2, LIST_TRANSACTIONS, Coordinator),
    spec!(ConsumerGroupHeartbeat, 0..=1, CONSUMER_GROUP_HEARTBEAT, Coordinator),
    spec!(ConsumerGroupDescribe, 0..=1, CONSUMER_GROUP_DESCRIBE, Coordinator),
    spec!(ListConfigResources, 0..=1, LIST_CONFIG_RESOURCES, Coordinator),
    spec!(DescribeTopicPartitions, 0..=0, DESCRIBE_TOPIC_PARTITIONS, Coordinator),
    spec!(ShareGroupHeartbeat, 1..=1, SHARE_GROUP_HEARTBEAT, Coordinator),
    spec!(ShareGroupDescribe, 1..=1, SHARE_GROUP_DESCRIBE, Coordinator),
    spec!(ShareFetch, 1..=2, SHARE_FETCH, Leader),
    spec!(ShareAcknowledge, 1..=2, SHARE_ACKNOWLEDGE, Leader),
    spec!(AddRaftVoter, 0..=0, ADD_RAFT_VOTER, Coordinator),
    spec!(RemoveRaftVoter, 0..=0, REMOVE_RAFT_VOTER, Coordinator),
    spec!(DescribeShareGroupOffsets, 0..=1, DESCRIBE_SHARE_GROUP_OFFSETS, Coordinator),
    spec!(AlterShareGroupOffsets, 0..=0, ALTER_SHARE_GROUP_OFFSETS, Coordinator),
    spec!(DeleteShareGroupOffsets, 0..=0, DELETE_SHARE_GROUP_OFFSETS, Coordinator),
];

/// Returns the Kafka role that serves an API.
pub(super) fn role(key: ApiKey) -> Role {
    CATALOG.iter().find(|spec| spec.key == key).map_or(Role::Coordinator, |spec| spec.role)
}
