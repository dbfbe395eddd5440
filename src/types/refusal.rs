//! Reasons for refusing a request. The pure modules decide them. Only `api/errors.rs` turns a refusal into a Kafka
//! error code, choosing the one that the client handles best at that API version.

use serde::{Deserialize, Serialize};

/// A reason why a request, or a part of one, is refused.
///
/// Variants are named after Kafka's errors where Kafka has an equivalent. Refusals are never stored, so the order of
/// the variants is not part of any disk format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    // --- leadership and load -----------------------------------------------------------------------
    /// This node is not the leader, and proposed nothing (NOT_LEADER_OR_FOLLOWER, NOT_COORDINATOR or NOT_CONTROLLER).
    #[error("this node is not the leader")]
    NotLeader,
    /// The new leader has not applied its first entry yet (COORDINATOR_LOAD_IN_PROGRESS from a coordinator API).
    #[error("the coordinator is loading")]
    Loading,
    /// The request was proposed and may still be applied. The error must be retriable: NOT_COORDINATOR from a
    /// coordinator API, otherwise REQUEST_TIMED_OUT.
    #[error("the fate of the proposal is unknown")]
    FateUnknown,
    /// Too much is in flight or staged; retriable.
    #[error("overloaded")]
    Overloaded,
    /// REQUEST_TIMED_OUT: the request's own timeout passed.
    #[error("timed out")]
    RequestTimedOut,
    /// The disk cannot take writes at the moment (KAFKA_STORAGE_ERROR).
    #[error("storage refuses writes")]
    StorageError,

    // --- records ---------------------------------------------------------------------------------
    /// CORRUPT_MESSAGE: a batch's CRC or framing is wrong.
    #[error("corrupt message")]
    CorruptMessage,
    /// MESSAGE_TOO_LARGE: a batch exceeds `max.message.bytes`.
    #[error("message too large")]
    MessageTooLarge,
    /// INVALID_RECORD: inconsistent counts or offset deltas, several batches, or a control batch from a client.
    #[error("invalid record")]
    InvalidRecord,
    /// UNSUPPORTED_FOR_MESSAGE_FORMAT: magic 0 or 1.
    #[error("unsupported message format")]
    UnsupportedForMessageFormat,
    /// A record was dropped as a duplicate of one in flight, which then was not written. A retry stores it.
    #[error("the record that this one repeats was not written")]
    OriginalLost,
    /// INVALID_REQUIRED_ACKS: `acks` is not −1, 0 or 1.
    #[error("invalid required acks")]
    InvalidRequiredAcks,

    // --- producers and transactions ----------------------------------------------------------------
    /// OUT_OF_ORDER_SEQUENCE_NUMBER: a gap in a producer's sequences.
    #[error("out of order sequence number")]
    OutOfOrderSequenceNumber,
    /// DUPLICATE_SEQUENCE_NUMBER: a duplicate that is older than the stored batches. Clients treat it as success.
    #[error("duplicate sequence number")]
    DuplicateSequenceNumber,
    /// INVALID_PRODUCER_EPOCH: a Produce at an old epoch. Old clients do not know PRODUCER_FENCED there.
    #[error("invalid producer epoch")]
    InvalidProducerEpoch,
    /// A coordinator request from a fenced producer: PRODUCER_FENCED, or INVALID_PRODUCER_EPOCH in older versions.
    #[error("producer fenced")]
    ProducerFenced,
    /// INVALID_TXN_STATE.
    #[error("invalid transaction state")]
    InvalidTxnState,
    /// INVALID_PRODUCER_ID_MAPPING: the transactional id is unknown or has another producer id.
    #[error("invalid producer id mapping")]
    InvalidProducerIdMapping,
    /// INVALID_TRANSACTION_TIMEOUT: the timeout exceeds `transaction.max.timeout.ms` or is not positive.
    #[error("invalid transaction timeout")]
    InvalidTransactionTimeout,
    /// The transaction's staged data is gone, or its commit entry was refused, so the client must abort. The error code
    /// depends on the client and version, because no single code is abortable for all (`docs/internals/protocol.md`).
    #[error("the transaction was lost and must be aborted")]
    TransactionLost,

    // --- groups ------------------------------------------------------------------------------------
    /// INVALID_GROUP_ID.
    #[error("invalid group id")]
    InvalidGroupId,
    /// UNKNOWN_MEMBER_ID.
    #[error("unknown member id")]
    UnknownMemberId,
    /// ILLEGAL_GENERATION.
    #[error("illegal generation")]
    IllegalGeneration,
    /// The request names a generation or member epoch of a group that the leader does not know. The code is
    /// ILLEGAL_GENERATION, or UNKNOWN_MEMBER_ID from OffsetCommit v9 on, where the client may use the consumer
    /// protocol.
    #[error("the generation is forgotten")]
    GenerationForgotten,
    /// FENCED_MEMBER_EPOCH: the member must give up its partitions and rejoin.
    #[error("fenced member epoch")]
    FencedMemberEpoch,
    /// STALE_MEMBER_EPOCH: the member's next heartbeat returns the new epoch. TxnOffsetCommit, and OffsetCommit
    /// before v9, get ILLEGAL_GENERATION instead.
    #[error("stale member epoch")]
    StaleMemberEpoch,
    /// UNRELEASED_INSTANCE_ID.
    #[error("unreleased instance id")]
    UnreleasedInstanceId,
    /// REBALANCE_IN_PROGRESS.
    #[error("rebalance in progress")]
    RebalanceInProgress,
    /// INCONSISTENT_GROUP_PROTOCOL.
    #[error("inconsistent group protocol")]
    InconsistentGroupProtocol,
    /// MEMBER_ID_REQUIRED: the client must rejoin with the member id in the response.
    #[error("member id required")]
    MemberIdRequired,
    /// FENCED_INSTANCE_ID.
    #[error("fenced instance id")]
    FencedInstanceId,
    /// GROUP_MAX_SIZE_REACHED.
    #[error("group max size reached")]
    GroupMaxSizeReached,
    /// INVALID_SESSION_TIMEOUT.
    #[error("invalid session timeout")]
    InvalidSessionTimeout,
    /// GROUP_ID_NOT_FOUND.
    #[error("group id not found")]
    GroupIdNotFound,
    /// NON_EMPTY_GROUP.
    #[error("non-empty group")]
    NonEmptyGroup,
    /// GROUP_SUBSCRIBED_TO_TOPIC: the group reads the topic whose offset would be deleted.
    #[error("the group is subscribed to the topic")]
    GroupSubscribedToTopic,
    /// UNSTABLE_OFFSET_COMMIT: an open transaction holds offsets of this partition.
    #[error("unstable offset commit")]
    UnstableOffsetCommit,
    /// OFFSET_METADATA_TOO_LARGE.
    #[error("offset metadata too large")]
    OffsetMetadataTooLarge,

    // --- partitions --------------------------------------------------------------------------------
    /// OFFSET_OUT_OF_RANGE.
    #[error("offset out of range")]
    OffsetOutOfRange,

    // --- topics and settings -----------------------------------------------------------------------
    /// UNKNOWN_TOPIC_OR_PARTITION.
    #[error("unknown topic or partition")]
    UnknownTopicOrPartition,
    /// UNKNOWN_TOPIC_ID.
    #[error("unknown topic id")]
    UnknownTopicId,
    /// TOPIC_ALREADY_EXISTS.
    #[error("topic already exists")]
    TopicAlreadyExists,
    /// INVALID_TOPIC_EXCEPTION.
    #[error("invalid topic name")]
    InvalidTopic,
    /// INVALID_PARTITIONS.
    #[error("invalid number of partitions")]
    InvalidPartitions,
    /// INVALID_REPLICATION_FACTOR.
    #[error("invalid replication factor")]
    InvalidReplicationFactor,
    /// INVALID_REPLICA_ASSIGNMENT.
    #[error("invalid replica assignment")]
    InvalidReplicaAssignment,
    /// INVALID_CONFIG.
    #[error("invalid configuration")]
    InvalidConfig,
    /// INVALID_REQUEST.
    #[error("invalid request")]
    InvalidRequest,
    /// POLICY_VIOLATION.
    #[error("policy violation")]
    PolicyViolation,

    // --- share groups ------------------------------------------------------------------------------
    /// INVALID_RECORD_STATE: the member has no lock on a record that it acknowledges.
    #[error("the member has no lock on the record")]
    InvalidRecordState,
    /// SHARE_SESSION_NOT_FOUND.
    #[error("share session not found")]
    ShareSessionNotFound,
    /// INVALID_SHARE_SESSION_EPOCH.
    #[error("invalid share session epoch")]
    InvalidShareSessionEpoch,
    /// SHARE_SESSION_LIMIT_REACHED.
    #[error("group.share.max.share.sessions, or the memory for share groups, is used up")]
    ShareSessionLimitReached,
}

impl Refusal {
    /// Returns whether the refusal is transient: another node, or this one later, may accept the same request.
    pub fn is_of_the_moment(self) -> bool {
        matches!(
            self,
            Refusal::NotLeader
                | Refusal::Loading
                | Refusal::FateUnknown
                | Refusal::Overloaded
                | Refusal::RequestTimedOut
                | Refusal::StorageError
                | Refusal::OriginalLost
        )
    }
}
