//! The table of the APIs that are served: their versions, schemas and handlers, and what a follower does with them.

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;

use self::When::{Always, If, Never};
use super::context::{Call, Malformed, Reply};
use super::forward::when;
use super::schema::Schema;
use super::{Api, Frame, acls, cluster, configs, fetch, groups, produce, schema, topics, transactions};

/// The synchronous half of a handler. Anything that waits goes into [`Reply::Later`].
pub type Handler = fn(Call<'_>) -> Result<Reply, Malformed>;

/// One row of [`APIS`].
pub struct ApiRow {
    /// Kafka's API key.
    pub key: ApiKey,
    /// Kafka's name for it.
    pub name: &'static str,
    /// Lowest version advertised.
    pub min: i16,
    /// Highest version advertised and served.
    pub max: i16,
    /// Lowest version served; differs from `min` only for Produce (KAFKA-18659).
    pub served_from: i16,
    /// The request's schema, which is checked before decoding.
    pub shape: &'static Schema,
    /// Whether the request may append to the log, and so must wait until the sequencer admits more writes.
    pub admission: bool,
    /// The function that serves it.
    pub handler: Handler,
    /// Which errors report a wrong node or a transient failure.
    role: Role,
    /// When a follower forwards the request, because clients send it to any node and only the leader can answer it.
    pub(super) needs_leader: When,
    /// When a node forwards the request until it has caught up, because its own answer would be outdated.
    pub(super) needs_current_state: When,
    /// When a node in proxy mode answers the request itself.
    pub(super) answered_by_proxy: fn(&Frame) -> bool,
    /// Whether the response names nodes, so that a proxy must rewrite it.
    pub(super) names_nodes: bool,
}

/// The requests of an API that a column of the table applies to.
#[derive(Clone, Copy)]
pub(super) enum When {
    Never,
    Always,
    /// Those for which the function holds. It gets the version and a body that has passed the schema check.
    If(fn(&Api, i16, Bytes) -> bool),
}

impl When {
    /// Returns whether the column applies.
    pub(super) fn holds(self, api: &Api, version: i16, body: &Bytes) -> bool {
        match self {
            Self::Never => false,
            Self::Always => true,
            Self::If(test) => test(api, version, body.clone()),
        }
    }
}

impl ApiRow {
    /// Returns whether the response may wait as long as the client allows, for records or for a group's members.
    pub fn waits_on_purpose(&self) -> bool {
        matches!(self.key, ApiKey::Fetch | ApiKey::JoinGroup | ApiKey::SyncGroup)
    }

    const fn served_from(mut self, version: i16) -> Self {
        self.served_from = version;
        self
    }

    /// Marks the API as one that may append to the log.
    const fn writes(mut self) -> Self {
        self.admission = true;
        self
    }

    const fn role(mut self, role: Role) -> Self {
        self.role = role;
        self
    }

    const fn needs_leader(mut self, when: When) -> Self {
        self.needs_leader = when;
        self
    }

    const fn needs_current_state(mut self, when: When) -> Self {
        self.needs_current_state = when;
        self
    }

    const fn answered_by_proxy(mut self, when: fn(&Frame) -> bool) -> Self {
        self.answered_by_proxy = when;
        self
    }

    const fn names_nodes(mut self) -> Self {
        self.names_nodes = true;
        self
    }
}

const fn row(
    key: ApiKey,
    name: &'static str,
    (min, max): (i16, i16),
    shape: &'static Schema,
    handler: Handler,
) -> ApiRow {
    ApiRow {
        key,
        name,
        min,
        max,
        served_from: min,
        shape,
        admission: false,
        handler,
        role: Role::Coordinator,
        needs_leader: Never,
        needs_current_state: Never,
        answered_by_proxy: |_| false,
        names_nodes: false,
    }
}

/// The APIs that are served, ordered by key.
///
/// Do not derive the versions from `ApiKey::valid_versions()`. It includes OffsetCommit 10, OffsetFetch 10 and
/// InitProducerId 6, which the `kafka-protocol` crate cannot decode.
pub static APIS: &[ApiRow] = &[
    row(ApiKey::Produce, "Produce", (0, 13), &schema::requests::PRODUCE, produce::handle)
        .served_from(3)
        .writes()
        .role(Role::Leader),
    row(ApiKey::Fetch, "Fetch", (4, 18), &schema::requests::FETCH, fetch::handle).role(Role::Leader),
    row(ApiKey::ListOffsets, "ListOffsets", (1, 10), &schema::requests::LIST_OFFSETS, topics::list_offsets::handle)
        .role(Role::Leader),
    row(ApiKey::Metadata, "Metadata", (0, 13), &schema::requests::METADATA, cluster::metadata::handle)
        .needs_leader(If(when::creates_topic))
        .needs_current_state(If(when::asks_for_topics))
        .names_nodes(),
    row(ApiKey::OffsetCommit, "OffsetCommit", (2, 9), &schema::requests::OFFSET_COMMIT, groups::offsets::commit)
        .writes(),
    row(ApiKey::OffsetFetch, "OffsetFetch", (1, 9), &schema::requests::OFFSET_FETCH, groups::offsets::fetch),
    row(
        ApiKey::FindCoordinator,
        "FindCoordinator",
        (0, 6),
        &schema::requests::FIND_COORDINATOR,
        cluster::find_coordinator,
    )
    .answered_by_proxy(|_| true),
    row(ApiKey::JoinGroup, "JoinGroup", (0, 9), &schema::requests::JOIN_GROUP, groups::classic::join),
    row(ApiKey::Heartbeat, "Heartbeat", (0, 4), &schema::requests::HEARTBEAT, groups::classic::heartbeat),
    row(ApiKey::LeaveGroup, "LeaveGroup", (0, 5), &schema::requests::LEAVE_GROUP, groups::classic::leave),
    row(ApiKey::SyncGroup, "SyncGroup", (0, 5), &schema::requests::SYNC_GROUP, groups::classic::sync),
    row(ApiKey::DescribeGroups, "DescribeGroups", (0, 6), &schema::requests::DESCRIBE_GROUPS, groups::admin::describe),
    row(ApiKey::ListGroups, "ListGroups", (0, 5), &schema::requests::LIST_GROUPS, groups::admin::list),
    row(ApiKey::ApiVersions, "ApiVersions", (0, 4), &schema::requests::API_VERSIONS, cluster::api_versions::handle)
        .answered_by_proxy(|_| true),
    row(ApiKey::CreateTopics, "CreateTopics", (2, 7), &schema::requests::CREATE_TOPICS, topics::create)
        .writes()
        .role(Role::Controller)
        .needs_leader(Always),
    row(ApiKey::DeleteTopics, "DeleteTopics", (1, 6), &schema::requests::DELETE_TOPICS, topics::delete)
        .writes()
        .role(Role::Controller)
        .needs_leader(Always),
    row(
        ApiKey::DeleteRecords,
        "DeleteRecords",
        (0, 2),
        &schema::requests::DELETE_RECORDS,
        topics::delete_records::handle,
    )
    .writes()
    .role(Role::Leader),
    row(ApiKey::InitProducerId, "InitProducerId", (0, 5), &schema::requests::INIT_PRODUCER_ID, transactions::init)
        .writes()
        .needs_leader(If(when::has_no_transactional_id)),
    row(
        ApiKey::OffsetForLeaderEpoch,
        "OffsetForLeaderEpoch",
        (2, 4),
        &schema::requests::OFFSET_FOR_LEADER_EPOCH,
        topics::list_offsets::handle_leader_epoch,
    )
    .role(Role::Leader),
    row(
        ApiKey::AddPartitionsToTxn,
        "AddPartitionsToTxn",
        (0, 5),
        &schema::requests::ADD_PARTITIONS_TO_TXN,
        transactions::add_partitions,
    )
    .writes(),
    row(
        ApiKey::AddOffsetsToTxn,
        "AddOffsetsToTxn",
        (0, 4),
        &schema::requests::ADD_OFFSETS_TO_TXN,
        transactions::add_offsets,
    )
    .writes(),
    row(ApiKey::EndTxn, "EndTxn", (0, 5), &schema::requests::END_TXN, transactions::end).writes(),
    row(
        ApiKey::TxnOffsetCommit,
        "TxnOffsetCommit",
        (0, 5),
        &schema::requests::TXN_OFFSET_COMMIT,
        transactions::commit_offsets,
    )
    .writes(),
    row(ApiKey::DescribeAcls, "DescribeAcls", (1, 3), &schema::requests::DESCRIBE_ACLS, acls::describe),
    row(ApiKey::CreateAcls, "CreateAcls", (1, 3), &schema::requests::CREATE_ACLS, acls::create),
    row(ApiKey::DeleteAcls, "DeleteAcls", (1, 3), &schema::requests::DELETE_ACLS, acls::delete),
    row(ApiKey::DescribeConfigs, "DescribeConfigs", (1, 4), &schema::requests::DESCRIBE_CONFIGS, configs::handle)
        .needs_current_state(If(when::names_no_broker))
        .answered_by_proxy(when::names_broker),
    row(ApiKey::AlterConfigs, "AlterConfigs", (0, 2), &schema::requests::ALTER_CONFIGS, configs::alter::replace)
        .writes()
        .role(Role::Controller)
        .needs_leader(Always),
    row(
        ApiKey::DescribeLogDirs,
        "DescribeLogDirs",
        (1, 4),
        &schema::requests::DESCRIBE_LOG_DIRS,
        cluster::log_dirs::handle,
    ),
    row(
        ApiKey::CreatePartitions,
        "CreatePartitions",
        (0, 3),
        &schema::requests::CREATE_PARTITIONS,
        topics::create_partitions::handle,
    )
    .writes()
    .role(Role::Controller)
    .needs_leader(Always),
    row(ApiKey::DeleteGroups, "DeleteGroups", (0, 2), &schema::requests::DELETE_GROUPS, groups::admin::delete).writes(),
    row(ApiKey::ElectLeaders, "ElectLeaders", (0, 2), &schema::requests::ELECT_LEADERS, cluster::quorum::elect)
        .role(Role::Controller)
        .needs_leader(Always),
    row(
        ApiKey::IncrementalAlterConfigs,
        "IncrementalAlterConfigs",
        (0, 1),
        &schema::requests::INCREMENTAL_ALTER_CONFIGS,
        configs::alter::change,
    )
    .writes()
    .role(Role::Controller)
    .needs_leader(Always),
    row(
        ApiKey::AlterPartitionReassignments,
        "AlterPartitionReassignments",
        (0, 1),
        &schema::requests::ALTER_PARTITION_REASSIGNMENTS,
        topics::reassignments::alter,
    )
    .role(Role::Controller)
    .needs_leader(Always),
    row(
        ApiKey::ListPartitionReassignments,
        "ListPartitionReassignments",
        (0, 0),
        &schema::requests::LIST_PARTITION_REASSIGNMENTS,
        topics::reassignments::list,
    ),
    row(ApiKey::OffsetDelete, "OffsetDelete", (0, 0), &schema::requests::OFFSET_DELETE, groups::admin::delete_offsets)
        .writes(),
    row(
        ApiKey::DescribeQuorum,
        "DescribeQuorum",
        (0, 2),
        &schema::requests::DESCRIBE_QUORUM,
        cluster::quorum::describe,
    )
    .role(Role::Leader)
    .needs_leader(Always),
    row(ApiKey::DescribeCluster, "DescribeCluster", (0, 2), &schema::requests::DESCRIBE_CLUSTER, cluster::describe)
        .answered_by_proxy(|_| true),
    row(
        ApiKey::DescribeProducers,
        "DescribeProducers",
        (0, 0),
        &schema::requests::DESCRIBE_PRODUCERS,
        transactions::describe::producers,
    )
    .role(Role::Leader),
    row(
        ApiKey::DescribeTransactions,
        "DescribeTransactions",
        (0, 0),
        &schema::requests::DESCRIBE_TRANSACTIONS,
        transactions::describe::describe,
    ),
    row(
        ApiKey::ListTransactions,
        "ListTransactions",
        (0, 2),
        &schema::requests::LIST_TRANSACTIONS,
        transactions::describe::list,
    ),
    row(
        ApiKey::ConsumerGroupHeartbeat,
        "ConsumerGroupHeartbeat",
        (0, 1),
        &schema::requests::CONSUMER_GROUP_HEARTBEAT,
        groups::consumer::heartbeat,
    ),
    row(
        ApiKey::ConsumerGroupDescribe,
        "ConsumerGroupDescribe",
        (0, 1),
        &schema::requests::CONSUMER_GROUP_DESCRIBE,
        groups::consumer::describe,
    ),
    row(
        ApiKey::ListConfigResources,
        "ListConfigResources",
        (0, 1),
        &schema::requests::LIST_CONFIG_RESOURCES,
        configs::list::list,
    )
    .answered_by_proxy(|_| true),
    row(
        ApiKey::DescribeTopicPartitions,
        "DescribeTopicPartitions",
        (0, 0),
        &schema::requests::DESCRIBE_TOPIC_PARTITIONS,
        topics::describe::handle,
    )
    .needs_current_state(Always)
    .names_nodes(),
    row(ApiKey::AddRaftVoter, "AddRaftVoter", (0, 0), &schema::requests::ADD_RAFT_VOTER, cluster::voters::add),
    row(
        ApiKey::RemoveRaftVoter,
        "RemoveRaftVoter",
        (0, 0),
        &schema::requests::REMOVE_RAFT_VOTER,
        cluster::voters::remove,
    ),
];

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

/// Returns the row of an API that is served.
pub(super) fn row_of(key: ApiKey) -> Option<&'static ApiRow> {
    APIS.iter().find(|row| row.key == key)
}

/// Returns the Kafka role that serves an API.
pub(super) fn role(key: ApiKey) -> Role {
    row_of(key).map_or(Role::Coordinator, |row| row.role)
}
