//! The leader's requests and responses, as plain data without Kafka's wire structs.
//!
//! Requests arrive well-formed: `api` has resolved topic names to ids and validated the batches
//! ([`RecordBatch::check`](crate::types::RecordBatch::check)). Each request gets one response, whose parts are in the
//! order of the request's parts.

mod caller;
mod classes;
pub(super) mod consumer_group;
pub(crate) mod habits;
pub(crate) mod queues;
pub mod software;
pub(super) mod transactions;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

pub use super::groups::consumer::assignor::Assignor;
use crate::state::command::atomic::{AtomicResult, RequestId, Writes};
use crate::state::command::{ConfigChange, NewPartitions, NewTopic, OffsetWrite, ProduceOutcome, Trim};
use crate::types::{Offset, ProducerIdAndEpoch, RecordBatch, Refusal, SentKeys, TopicId, TopicPartition};
pub(super) use caller::ClientKey;
pub use caller::{Caller, Client};
pub use consumer_group::{ConsumerGroupHeartbeat, ConsumerGroupStatus, TopicPattern};
pub use consumer_group::{DescribedConsumer, DescribedConsumerGroup};
pub use transactions::{DescribedTransaction, ListedTransactions};

/// Identifies a request until it is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// A request that the leader decides.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// Produce, plain or transactional.
    Produce(Produce),
    /// InitProducerId.
    InitProducerId(InitProducerId),
    /// AddPartitionsToTxn, one transaction of it.
    AddPartitionsToTxn(AddPartitionsToTxn),
    /// AddOffsetsToTxn.
    AddOffsetsToTxn(AddOffsetsToTxn),
    /// TxnOffsetCommit.
    TxnOffsetCommit(TxnOffsetCommit),
    /// EndTxn.
    EndTxn(EndTxn),
    /// JoinGroup.
    JoinGroup(JoinGroup),
    /// SyncGroup.
    SyncGroup(SyncGroup),
    /// Heartbeat.
    Heartbeat(MemberRef),
    /// LeaveGroup: each member by id or instance id.
    LeaveGroup(LeaveGroup),
    /// ConsumerGroupHeartbeat.
    ConsumerGroupHeartbeat(Box<ConsumerGroupHeartbeat>),
    /// OffsetCommit.
    OffsetCommit(OffsetCommit),
    /// OffsetFetch of one group.
    OffsetFetch(OffsetFetch),
    /// DescribeGroups.
    DescribeGroups(Vec<Arc<str>>),
    /// ConsumerGroupDescribe.
    DescribeConsumerGroups(Vec<Arc<str>>),
    /// DeleteGroups; each is named once.
    DeleteGroups(Vec<Arc<str>>),
    /// OffsetDelete.
    DeleteOffsets(DeleteOffsets),
    /// CreateTopics. `api` has validated names, counts and configs.
    CreateTopics(Vec<NewTopic>),
    /// DeleteTopics.
    DeleteTopics(Vec<TopicId>),
    /// CreatePartitions, validated by `api`.
    CreatePartitions(Vec<NewPartitions>),
    /// DeleteRecords.
    DeleteRecords(Vec<Trim>),
    /// AlterConfigs and IncrementalAlterConfigs, converted to a list of changes.
    AlterConfigs(Vec<ConfigChange>),
    /// ListTransactions.
    ListTransactions,
    /// DescribeTransactions, of these transactional ids.
    DescribeTransactions(Vec<Arc<str>>),
    /// Changes users, ACLs or quotas. Refused with `PolicyViolation` at feature level 0.
    Security(crate::state::security::SecurityChange),
    /// Changes the catalogue of the object store. Refused with `PolicyViolation` at feature level 0.
    Archive(crate::state::archive::ArchiveChange),
    /// Aborts the open transaction of this transactional id and producer, because the ACLs denied one of its batches.
    AbortDenied(Arc<str>, ProducerIdAndEpoch),
    /// Lets nodes evict segments below these offsets. Refused with `PolicyViolation` below feature level 2.
    RaiseTieredOffsets(Vec<(TopicPartition, crate::types::Offset)>),
    /// An atomic write. Refused with `PolicyViolation` below feature level 2.
    Atomic(AtomicWrite),
    /// Changes the link. Refused with `PolicyViolation` below feature level 2.
    Link(crate::state::command::link::LinkChange),
    /// Changes the link with this id. Refused with `PolicyViolation` below feature level 3.
    LinkUpdate(crate::types::LogIndex, crate::state::command::link::LinkUpdate),
    /// A request about share groups, or about the settings of groups.
    Queue(Box<queues::QueueRequest>),
}

/// An atomic write.
#[derive(Clone, Debug, PartialEq)]
pub struct AtomicWrite {
    /// Present if the request may be repeated.
    pub id: Option<RequestId>,
    /// `None` asks only for the receipt.
    pub writes: Option<Writes>,
}

/// Produce.
#[derive(Clone, Debug, PartialEq)]
pub struct Produce {
    /// Request version. A transactional Produce up to v11 is TV1 (transactions before KIP-890).
    pub version: i16,
    /// `transactional_id` of the request.
    pub transactional_id: Option<Arc<str>>,
    /// At most one batch per partition.
    pub batches: Vec<(TopicPartition, RecordBatch)>,
    /// Deduplication keys by batch index, for batches that go to deduplicated topics and have keys.
    pub keys: BTreeMap<usize, SentKeys>,
    /// Producer id and epoch of a transactional batch that `api` refused. Such a batch still opens the transaction,
    /// because Kafka adds the partition before it validates the records.
    pub refused: Option<ProducerIdAndEpoch>,
}

/// InitProducerId.
#[derive(Clone, Debug, PartialEq)]
pub struct InitProducerId {
    /// Request version.
    pub version: i16,
    /// None for an idempotent producer.
    pub transactional_id: Option<Arc<str>>,
    /// `transaction_timeout_ms`.
    pub timeout_ms: i32,
    /// The client's current producer id and epoch (v3+); `None` for −1.
    pub given: Option<ProducerIdAndEpoch>,
}

/// AddPartitionsToTxn.
#[derive(Clone, Debug, PartialEq)]
pub struct AddPartitionsToTxn {
    /// Request version.
    pub version: i16,
    /// The transactional id.
    pub transactional_id: Arc<str>,
    /// The client's producer id and epoch.
    pub producer: ProducerIdAndEpoch,
    /// Partitions to add. `api` has removed those of unknown topics.
    pub partitions: Vec<TopicPartition>,
}

/// AddOffsetsToTxn.
#[derive(Clone, Debug, PartialEq)]
pub struct AddOffsetsToTxn {
    /// Request version.
    pub version: i16,
    /// The transactional id.
    pub transactional_id: Arc<str>,
    /// The client's producer id and epoch.
    pub producer: ProducerIdAndEpoch,
    /// The group whose offsets will follow.
    pub group: Arc<str>,
}

/// TxnOffsetCommit.
#[derive(Clone, Debug, PartialEq)]
pub struct TxnOffsetCommit {
    /// Request version: ≥ 5 is TV2.
    pub version: i16,
    /// The transactional id.
    pub transactional_id: Arc<str>,
    /// The client's producer id and epoch.
    pub producer: ProducerIdAndEpoch,
    /// The member that consumed the records (v3+). With generation −1 and an empty member id it is not validated.
    pub member: MemberRef,
    /// The offsets.
    pub offsets: Vec<OffsetWrite>,
}

/// EndTxn.
#[derive(Clone, Debug, PartialEq)]
pub struct EndTxn {
    /// Request version: 5 is TV2.
    pub version: i16,
    /// The transactional id.
    pub transactional_id: Arc<str>,
    /// The client's producer id and epoch.
    pub producer: ProducerIdAndEpoch,
    /// True to commit, false to abort.
    pub commit: bool,
}

/// A member as group requests identify it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberRef {
    /// The group.
    pub group: Arc<str>,
    /// Generation, −1 for none.
    pub generation: i32,
    /// Member id, empty for none.
    pub member_id: Arc<str>,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
}

/// JoinGroup.
#[derive(Clone, Debug, PartialEq)]
pub struct JoinGroup {
    /// Request version. From v4 on, a new member gets MEMBER_ID_REQUIRED and must join again (KIP-394).
    pub version: i16,
    /// Group, member id (empty for a new one), instance id; the generation is −1.
    pub member: MemberRef,
    /// Milliseconds without a heartbeat after which the member is removed.
    pub session_timeout_ms: i32,
    /// Milliseconds that a rebalance waits for members to rejoin. If absent (v0) or ≤ 0, the session timeout applies.
    pub rebalance_timeout_ms: i32,
    /// `consumer`, `connect`, …
    pub protocol_type: Arc<str>,
    /// (name, metadata) in the member's order of preference.
    pub protocols: Vec<(Arc<str>, Bytes)>,
    /// The reason for joining (v8+), for the server log.
    pub reason: Option<Arc<str>>,
    /// The id for a new member, generated by `api` in Kafka's format: `<client id or instance id>-<uuid>`.
    pub fresh_member_id: Arc<str>,
}

/// SyncGroup.
#[derive(Clone, Debug, PartialEq)]
pub struct SyncGroup {
    /// The member and its generation.
    pub member: MemberRef,
    /// `protocol_type` (v5+), to be compared with the group's.
    pub protocol_type: Option<Arc<str>>,
    /// `protocol_name` (v5+), to be compared with the group's.
    pub protocol_name: Option<Arc<str>>,
    /// (member id, assignment) for each member. Only the group leader sends these.
    pub assignments: Vec<(Arc<str>, Bytes)>,
}

/// LeaveGroup.
#[derive(Clone, Debug, PartialEq)]
pub struct LeaveGroup {
    /// The group.
    pub group: Arc<str>,
    /// Members that leave: id (may be empty) and instance id.
    pub members: Vec<(Arc<str>, Option<Arc<str>>)>,
}

/// OffsetCommit.
#[derive(Clone, Debug, PartialEq)]
pub struct OffsetCommit {
    /// The committing member. Generation −1 and an empty member id mean a group that only stores offsets.
    pub member: MemberRef,
    /// The offsets.
    pub offsets: Vec<OffsetWrite>,
}

/// OffsetFetch of one group.
#[derive(Clone, Debug, PartialEq)]
pub struct OffsetFetch {
    /// The group.
    pub group: Arc<str>,
    /// The requested partitions; `None` means all that have an offset.
    pub partitions: Option<Vec<TopicPartition>>,
    /// `require_stable`: return UNSTABLE_OFFSET_COMMIT where an open transaction has staged an offset.
    pub require_stable: bool,
    /// Member id and member epoch, if a member of a consumer group sends them (v9+).
    pub member: Option<(Arc<str>, i32)>,
}

/// OffsetDelete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteOffsets {
    /// The group.
    pub group: Arc<str>,
    /// Partitions that exist.
    pub partitions: Vec<TopicPartition>,
}

/// The response to a [`Request`].
#[derive(Clone, Debug, PartialEq)]
pub enum Response {
    /// The whole request is refused.
    Refused(Refusal),
    /// Close the connection without a response. Used for a stale request that must not be executed.
    Close,
    /// Produce: per batch, in order.
    Produced(Vec<Result<Acked, Refusal>>),
    /// InitProducerId.
    ProducerId(ProducerIdAndEpoch),
    /// AddPartitionsToTxn, TxnOffsetCommit, OffsetCommit, DeleteGroups, OffsetDelete: per part, in order.
    Parts(Vec<Result<(), Refusal>>),
    /// AddOffsetsToTxn, Heartbeat, AlterConfigs: done.
    Done,
    /// EndTxn: the producer id and epoch for the next transaction (v5 returns them).
    Ended(ProducerIdAndEpoch),
    /// JoinGroup.
    Joined(Joined),
    /// JoinGroup of a new member: MEMBER_ID_REQUIRED, with the id to join with.
    MemberIdRequired(Arc<str>),
    /// SyncGroup.
    Synced(Synced),
    /// LeaveGroup: per member, in order.
    Left(Vec<Result<(), Refusal>>),
    /// ConsumerGroupHeartbeat.
    Standing(ConsumerGroupStatus),
    /// OffsetFetch: per requested partition.
    Offsets(Vec<(TopicPartition, Result<Option<FetchedOffset>, Refusal>)>),
    /// DescribeGroups: per group, in order; None where there is no such group.
    Described(Vec<Option<DescribedGroup>>),
    /// ConsumerGroupDescribe: per group, in order; None where there is no such consumer group.
    DescribedConsumers(Vec<Option<DescribedConsumerGroup>>),
    /// CreateTopics, DeleteTopics, CreatePartitions: per topic, in order.
    Topics(Vec<Result<TopicId, Refusal>>),
    /// DeleteRecords: the new log start offset per partition, in order.
    Trimmed(Vec<Result<Offset, Refusal>>),
    /// ListTransactions.
    Transactions(Box<ListedTransactions>),
    /// DescribeTransactions: per id, in order; None for an unknown id.
    DescribedTransactions(Vec<Option<DescribedTransaction>>),
    /// An atomic write.
    Atomic(AtomicResult),
    /// A change of the link, or why it was refused.
    Link(Result<(), String>),
    /// A request about share groups.
    Queue(queues::QueueResponse),
}

impl Response {
    /// Returns whether the response only makes the client retry. Another leader cannot contradict such a response, so
    /// it needs no lease.
    pub fn claims_nothing(&self) -> bool {
        let nothing = |refusal: &Refusal| {
            matches!(
                refusal,
                Refusal::NotLeader
                    | Refusal::Loading
                    | Refusal::FateUnknown
                    | Refusal::Overloaded
                    | Refusal::StorageError
                    | Refusal::OriginalLost
            )
        };
        match self {
            Response::Close => true,
            Response::Refused(refusal) => nothing(refusal),
            Response::Produced(parts) => parts.iter().all(|part| part.as_ref().is_err_and(nothing)),
            Response::ProducerId(_)
            | Response::Parts(_)
            | Response::Done
            | Response::Ended(_)
            | Response::Joined(_)
            | Response::MemberIdRequired(_)
            | Response::Synced(_)
            | Response::Left(_)
            | Response::Standing(_)
            | Response::Offsets(_)
            | Response::Described(_)
            | Response::DescribedConsumers(_)
            | Response::Trimmed(_)
            | Response::Transactions(_)
            | Response::DescribedTransactions(_)
            | Response::Atomic(_)
            | Response::Link(_)
            | Response::Queue(_)
            | Response::Topics(_) => false,
        }
    }
}

/// How a batch was acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acked {
    /// It is in the log.
    Written(ProduceOutcome),
    /// It is staged and has no offset yet. Offsets are assigned when the commit is applied.
    Staged {
        /// The partition's log start offset.
        log_start_offset: Offset,
        /// Records in the batch. Some clients add a record's index to the base offset, so they get minus this count.
        record_count: i32,
        /// A lower bound for the first record's offset; `None` if records may be dropped.
        least_offset: Option<Offset>,
    },
}

/// A successful JoinGroup response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joined {
    /// The new generation.
    pub generation: i32,
    /// Protocol type of the group.
    pub protocol_type: Arc<str>,
    /// The protocol chosen.
    pub protocol_name: Arc<str>,
    /// The group leader's member id.
    pub leader: Arc<str>,
    /// This member's id.
    pub member_id: Arc<str>,
    /// True if a static group leader rejoined an unchanged group and need not compute an assignment (v9).
    pub skip_assignment: bool,
    /// (member id, instance id, metadata) of each member. Empty except for the group leader.
    pub members: Vec<(Arc<str>, Option<Arc<str>>, Bytes)>,
}

/// A successful SyncGroup response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synced {
    /// Protocol type of the group.
    pub protocol_type: Arc<str>,
    /// The protocol chosen.
    pub protocol_name: Arc<str>,
    /// This member's assignment.
    pub assignment: Bytes,
}

/// A group in a ListGroups response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedGroup {
    /// Its id.
    pub id: Arc<str>,
    /// Kafka's name of its state.
    pub state: &'static str,
    /// `consumer`, `connect`, …; empty before the first member.
    pub protocol_type: Arc<str>,
    /// True for a consumer group (KIP-848) and for a share group, false for a classic one.
    pub of_consumers: bool,
}

impl ListedGroup {
    /// Returns Kafka's name for its kind: `classic`, `consumer` or `share`.
    pub(crate) fn kind(&self) -> &str {
        if self.of_consumers { &self.protocol_type } else { "classic" }
    }
}

/// A group in a DescribeGroups response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedGroup {
    /// Kafka's name of its state.
    pub state: &'static str,
    /// `consumer`, `connect`, …; empty before the first member.
    pub protocol_type: Arc<str>,
    /// The selected protocol; empty unless the group is Stable.
    pub protocol_name: Arc<str>,
    /// Its members, in the order of their ids.
    pub members: Vec<DescribedMember>,
}

/// A member in a DescribeGroups response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedMember {
    /// Its id.
    pub id: Arc<str>,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
    /// Its `client.id`.
    pub client_id: Arc<str>,
    /// Its address.
    pub host: Arc<str>,
    /// Its metadata for the selected protocol; empty unless the group is Stable.
    pub metadata: Bytes,
    /// Its assignment; empty unless the group is Stable.
    pub assignment: Bytes,
}

/// A committed offset in an OffsetFetch response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchedOffset {
    /// The next offset to read.
    pub offset: Offset,
    /// Leader epoch, −1 if unknown.
    pub leader_epoch: i32,
    /// The client's metadata string.
    pub metadata: String,
}
