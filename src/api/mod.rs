//! The Kafka APIs: decodes each request, calls its handler and encodes the response.
//!
//! [`APIS`] lists every API that is served, with its versions. The ApiVersions response and the per-API metrics derive
//! from it. An API that is not listed is not advertised, and a version outside its range is refused.
//!
//! A handler has two halves. [`Api::call`] runs the synchronous half, which decodes the request and submits it to the
//! leader. It runs in the order in which a connection's requests arrive, so the leader decides them in that order. The
//! second half is a future, and `net` sends the responses in request order.

pub mod acls;
pub mod cluster;
pub mod configs;
pub mod context;
pub mod errors;
pub mod fetch;
pub mod forward;
pub mod groups;
pub mod metrics;
pub mod produce;
pub mod schema;
pub mod spans;
pub mod topics;
pub mod transactions;

// The paths of earlier releases.
#[doc(hidden)]
pub use self::{
    cluster::api_versions as handshake, cluster::log_dirs, cluster::metadata, cluster::quorum, cluster::view,
    cluster::voters, configs::alter as alter_configs, configs::list as config_resources, forward::proxy,
    forward::upstream, groups::classic as group_membership, groups::consumer as consumer_group,
    groups::offsets as group_offsets, schema as shape, schema::requests as shapes, spans as traced,
    topics::create_partitions as partitions, topics::delete_records, topics::describe as describe_topics,
    topics::list_offsets, topics::reassignments, transactions::describe as inspect,
};

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::{ApiKey, RequestHeader};
use kafka_protocol::protocol::decode_request_header_from_buffer;
use parking_lot::RwLock;

#[cfg(test)]
pub use context::whole;
pub use context::{Call, Encoded, FileRange, Malformed, ReadPiece, Reply, TopicRef, encode};
use schema::Schema;

pub use crate::leader::request::Caller;
use crate::log::Log;
use crate::read::Reader;
use crate::traces::RequestTrace;
use cluster::view::Cluster;
use fetch::backlog::Backlog;
use fetch::lockstep::Lockstep;
use forward::proxy::Link;
use forward::upstream::RELAYED_TAG;
use produce::gaps::Gaps;
use topics::folders::Folders;

/// Everything a handler may use.
#[derive(Clone)]
pub struct Api {
    /// The replicated log: writes go through it, state is read from it.
    pub log: Log,
    /// Reads the partition logs.
    pub reader: Reader,
    /// The settings of the handlers.
    pub settings: Arc<ApiSettings>,
    /// The leader and the members, as clients see them.
    pub cluster: Cluster,
    /// This connection's proxy state.
    pub link: Link,
    /// This connection's batches that were refused with a transient error.
    gaps: Gaps,
    /// Whether this connection's consumer has a backlog.
    backlog: Backlog,
    /// Holds this connection's fetches until its client's commit is answered.
    lockstep: Lockstep,
    /// Which topics and partitions the file system can hold.
    folders: Folders,
    /// False with `katomic.produce.validation=uncompressed`.
    validates_compressed: bool,
}

/// The settings of the `api` module.
#[derive(Clone, Debug)]
pub struct ApiSettings {
    /// `cluster.id` as clients see it.
    pub cluster_id: String,
    /// `auto.create.topics.enable`.
    pub auto_create_topics: bool,
    /// `num.partitions`: the partition count of a topic that is created without one.
    pub default_partitions: i32,
    /// The broker settings in effect, by Kafka's name, for DescribeConfigs. A reload changes some.
    pub running: Arc<RwLock<BTreeMap<String, String>>>,
    /// The finalized level of `transaction.version`: 2, or 0 if only the protocol before KIP-890 is served.
    pub transaction_version: i16,
    /// Whether `replica.selector.class` is rack-aware, so that consumers read from a follower in their rack (KIP-392).
    pub rack_aware_reads: bool,
    /// `katomic.proxy`: this node relays requests to the leader, and appears to clients as the only broker.
    pub proxy: bool,
    /// `katomic.fetch.lockstep`: holds the fetch of a client that reads no response until its commit returns.
    pub fetch_lockstep: bool,
    /// `message.max.bytes`, for topics that do not set `max.message.bytes`.
    pub message_max_bytes: u32,
}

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
}

const fn row(
    key: ApiKey,
    name: &'static str,
    (min, max): (i16, i16),
    shape: &'static Schema,
    handler: Handler,
) -> ApiRow {
    ApiRow { key, name, min, max, served_from: min, shape, admission: false, handler }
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
}

/// The APIs that are served, ordered by key.
///
/// Do not derive the versions from `ApiKey::valid_versions()`. It includes OffsetCommit 10, OffsetFetch 10 and
/// InitProducerId 6, which the `kafka-protocol` crate cannot decode.
pub static APIS: &[ApiRow] = &[
    row(ApiKey::Produce, "Produce", (0, 13), &schema::requests::PRODUCE, produce::handle).served_from(3).writes(),
    row(ApiKey::Fetch, "Fetch", (4, 18), &schema::requests::FETCH, fetch::handle),
    row(ApiKey::ListOffsets, "ListOffsets", (1, 10), &schema::requests::LIST_OFFSETS, topics::list_offsets::handle),
    row(ApiKey::Metadata, "Metadata", (0, 13), &schema::requests::METADATA, cluster::metadata::handle),
    row(ApiKey::OffsetCommit, "OffsetCommit", (2, 9), &schema::requests::OFFSET_COMMIT, groups::offsets::commit)
        .writes(),
    row(ApiKey::OffsetFetch, "OffsetFetch", (1, 9), &schema::requests::OFFSET_FETCH, groups::offsets::fetch),
    row(
        ApiKey::FindCoordinator,
        "FindCoordinator",
        (0, 6),
        &schema::requests::FIND_COORDINATOR,
        cluster::find_coordinator,
    ),
    row(ApiKey::JoinGroup, "JoinGroup", (0, 9), &schema::requests::JOIN_GROUP, groups::classic::join),
    row(ApiKey::Heartbeat, "Heartbeat", (0, 4), &schema::requests::HEARTBEAT, groups::classic::heartbeat),
    row(ApiKey::LeaveGroup, "LeaveGroup", (0, 5), &schema::requests::LEAVE_GROUP, groups::classic::leave),
    row(ApiKey::SyncGroup, "SyncGroup", (0, 5), &schema::requests::SYNC_GROUP, groups::classic::sync),
    row(ApiKey::DescribeGroups, "DescribeGroups", (0, 6), &schema::requests::DESCRIBE_GROUPS, groups::admin::describe),
    row(ApiKey::ListGroups, "ListGroups", (0, 5), &schema::requests::LIST_GROUPS, groups::admin::list),
    row(ApiKey::ApiVersions, "ApiVersions", (0, 4), &schema::requests::API_VERSIONS, cluster::api_versions::handle),
    row(ApiKey::CreateTopics, "CreateTopics", (2, 7), &schema::requests::CREATE_TOPICS, topics::create).writes(),
    row(ApiKey::DeleteTopics, "DeleteTopics", (1, 6), &schema::requests::DELETE_TOPICS, topics::delete).writes(),
    row(
        ApiKey::DeleteRecords,
        "DeleteRecords",
        (0, 2),
        &schema::requests::DELETE_RECORDS,
        topics::delete_records::handle,
    )
    .writes(),
    row(ApiKey::InitProducerId, "InitProducerId", (0, 5), &schema::requests::INIT_PRODUCER_ID, transactions::init)
        .writes(),
    row(
        ApiKey::OffsetForLeaderEpoch,
        "OffsetForLeaderEpoch",
        (2, 4),
        &schema::requests::OFFSET_FOR_LEADER_EPOCH,
        topics::list_offsets::handle_leader_epoch,
    ),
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
    row(ApiKey::DescribeConfigs, "DescribeConfigs", (1, 4), &schema::requests::DESCRIBE_CONFIGS, configs::handle),
    row(ApiKey::AlterConfigs, "AlterConfigs", (0, 2), &schema::requests::ALTER_CONFIGS, configs::alter::replace)
        .writes(),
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
    .writes(),
    row(ApiKey::DeleteGroups, "DeleteGroups", (0, 2), &schema::requests::DELETE_GROUPS, groups::admin::delete).writes(),
    row(ApiKey::ElectLeaders, "ElectLeaders", (0, 2), &schema::requests::ELECT_LEADERS, cluster::quorum::elect),
    row(
        ApiKey::IncrementalAlterConfigs,
        "IncrementalAlterConfigs",
        (0, 1),
        &schema::requests::INCREMENTAL_ALTER_CONFIGS,
        configs::alter::change,
    )
    .writes(),
    row(
        ApiKey::AlterPartitionReassignments,
        "AlterPartitionReassignments",
        (0, 1),
        &schema::requests::ALTER_PARTITION_REASSIGNMENTS,
        topics::reassignments::alter,
    ),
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
    ),
    row(ApiKey::DescribeCluster, "DescribeCluster", (0, 2), &schema::requests::DESCRIBE_CLUSTER, cluster::describe),
    row(
        ApiKey::DescribeProducers,
        "DescribeProducers",
        (0, 0),
        &schema::requests::DESCRIBE_PRODUCERS,
        transactions::describe::producers,
    ),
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
    ),
    row(
        ApiKey::DescribeTopicPartitions,
        "DescribeTopicPartitions",
        (0, 0),
        &schema::requests::DESCRIBE_TOPIC_PARTITIONS,
        topics::describe::handle,
    ),
    row(ApiKey::AddRaftVoter, "AddRaftVoter", (0, 0), &schema::requests::ADD_RAFT_VOTER, cluster::voters::add),
    row(
        ApiKey::RemoveRaftVoter,
        "RemoveRaftVoter",
        (0, 0),
        &schema::requests::REMOVE_RAFT_VOTER,
        cluster::voters::remove,
    ),
];

/// Why a frame cannot be served. The connection is closed.
#[derive(Debug, thiserror::Error)]
pub enum Fault {
    /// Shorter than key, version and correlation id.
    #[error("a frame of {0} bytes is too short for a request")]
    Short(usize),
    /// The API is not in [`APIS`].
    #[error("API key {0} is not served")]
    UnknownApi(i16),
    /// The version is outside the range in [`APIS`].
    #[error("{api} version {version} is not served")]
    UnsupportedVersion {
        /// Which API.
        api: &'static str,
        /// Which version.
        version: i16,
    },
    /// The request header cannot be decoded.
    #[error("malformed header of {api} v{version}: {reason}")]
    Header {
        /// Which API.
        api: &'static str,
        /// Which version.
        version: i16,
        /// What is wrong.
        reason: String,
    },
    /// The body cannot be decoded.
    #[error(transparent)]
    Body(#[from] Malformed),
}

/// A request frame whose API and version are served.
#[derive(Clone, Debug)]
pub struct Frame {
    row: usize,
    version: i16,
    correlation_id: i32,
    bytes: Bytes,
    /// The request's trace, if requests are traced.
    trail: Option<Arc<RequestTrace>>,
}

/// A request that was passed to its handler.
pub struct Called {
    /// The API's index in [`APIS`], for metrics.
    pub row: usize,
    /// The request's correlation id, for the response header.
    pub correlation_id: i32,
    /// The version of the response header. Version 1 ends with an empty list of tagged fields.
    pub header_version: i16,
    /// The response.
    pub reply: Reply,
}

impl Frame {
    /// Reads a frame's API key, version and correlation id.
    ///
    /// # Errors
    /// If the frame is too short, or its API or version is not served. An unknown version of ApiVersions is accepted,
    /// because it is answered in version 0 (KIP-511).
    pub fn parse(bytes: Bytes) -> Result<Self, Fault> {
        let mut head = &bytes[..];
        if head.len() < 8 {
            return Err(Fault::Short(head.len()));
        }
        let (key, version, correlation_id) = (head.get_i16(), head.get_i16(), head.get_i32());
        let row = APIS.iter().position(|row| row.key as i16 == key).ok_or(Fault::UnknownApi(key))?;
        let ApiRow { name, max, .. } = APIS[row];
        let known = (0..=max).contains(&version) && (version >= APIS[row].min);
        if known || APIS[row].key == ApiKey::ApiVersions {
            Ok(Self { row, version, correlation_id, bytes, trail: None })
        } else {
            Err(Fault::UnsupportedVersion { api: name, version })
        }
    }

    /// Returns whether the request must wait until the sequencer admits more writes.
    pub fn waits_for_admission(&self) -> bool {
        APIS[self.row].admission
    }

    /// Returns the request's correlation id.
    pub fn correlation_id(&self) -> i32 {
        self.correlation_id
    }

    /// Returns the request's trace, if requests are traced.
    pub fn trail(&self) -> Option<&Arc<RequestTrace>> {
        self.trail.as_ref()
    }

    /// Returns the body if it and the header pass the schema check. Only then is it safe to decode.
    fn body(&self) -> Option<Bytes> {
        let (row, mut body) = (&APIS[self.row], self.bytes.clone());
        decode_header(row, self.version, &mut body).ok()?;
        row.shape.check(self.version, &body).ok()?;
        Some(body)
    }

    /// Returns Kafka's name for the API.
    pub fn api(&self) -> &'static str {
        APIS[self.row].name
    }
}

impl Api {
    /// Creates the APIs over a log and its reader.
    pub fn new(log: Log, reader: Reader, settings: ApiSettings) -> Self {
        let cluster = Cluster::new(log.clone(), settings.proxy);
        Self {
            log,
            reader,
            settings: Arc::new(settings),
            cluster,
            link: Link::default(),
            gaps: Gaps::default(),
            backlog: Backlog::default(),
            lockstep: Lockstep::default(),
            folders: Folders::default(),
            validates_compressed: true,
        }
    }

    /// Sets the limits of this node's file system.
    pub(crate) fn with_folders(self, folders: Folders) -> Self {
        Self { folders, ..self }
    }

    /// Sets whether Produce validates the records of every compressed batch.
    pub(crate) fn validating_compressed(self, validates_compressed: bool) -> Self {
        Self { validates_compressed, ..self }
    }

    /// Returns whether responses may name other nodes. A client behind a proxy cannot reach them.
    pub fn names_leaders(&self) -> bool {
        !self.settings.proxy && !self.link.is_relayed()
    }

    /// Returns a copy for clients of the listener `name`. Responses carry the addresses advertised for that listener.
    pub fn on_listener(&self, name: &str) -> Self {
        Self { cluster: self.cluster.on_listener(name), ..self.clone() }
    }

    /// Returns a copy with fresh state for a new connection.
    pub fn for_connection(&self) -> Self {
        let lockstep = self.lockstep.for_connection();
        Self { link: Link::default(), gaps: Gaps::default(), backlog: Backlog::default(), lockstep, ..self.clone() }
    }

    /// Runs the synchronous half of the request: decodes it and submits it to the leader.
    ///
    /// # Errors
    /// If the request cannot be decoded. The connection must then be closed.
    pub fn call(&self, caller: &mut Arc<Caller>, frame: Frame) -> Result<Called, Fault> {
        self.lockstep.another_request();
        if let Some(called) = forward::proxy::pass_on(self, caller, &frame) {
            return Ok(called);
        }
        let Frame { row: index, version, correlation_id, .. } = frame;
        let row = &APIS[index];
        let answer = |header_version, reply| Ok(Called { row: index, correlation_id, header_version, reply });
        if row.key == ApiKey::ApiVersions && !(row.min..=row.max).contains(&version) {
            return answer(0, cluster::api_versions::unsupported());
        }
        let mut body = frame.bytes.clone();
        let header = decode_header(row, version, &mut body)?;
        let client_id = header.client_id.as_deref().unwrap_or_default();
        if *caller.client_id != *client_id {
            Arc::make_mut(caller).client_id = client_id.into();
        }
        if row.key == ApiKey::ApiVersions && header.unknown_tagged_fields.contains_key(&RELAYED_TAG) {
            self.link.set_relayed();
        }
        row.shape.check(version, &body).map_err(|fault| Malformed {
            api: row.name,
            version,
            reason: fault.to_string(),
        })?;
        if version < row.served_from {
            return answer(0, produce::refuse_old_version(version, body)?);
        }
        let forwarded = forward::to_leader(self, caller, row, &frame, &body);
        let reply = match forwarded {
            Some(reply) => reply,
            None => (row.handler)(Call { api: self, caller, version, body, trail: frame.trail })?,
        };
        answer(row.key.response_header_version(version), reply)
    }
}

/// Checks the lengths in the request header, then decodes it and advances `frame` past it.
fn decode_header(row: &ApiRow, version: i16, frame: &mut Bytes) -> Result<RequestHeader, Fault> {
    let fault = |reason: String| Fault::Header { api: row.name, version, reason };
    schema::check_header(row.key.request_header_version(version), frame).map_err(|error| fault(error.to_string()))?;
    decode_request_header_from_buffer(frame).map_err(|error| fault(error.to_string().trim().to_owned()))
}

#[cfg(test)]
mod tests;
