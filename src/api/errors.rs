//! Maps the broker's refusals to Kafka error codes, in one exhaustive match.
//!
//! The code for a refusal depends on the API, the version and the client. Each code is chosen for how that client
//! reacts to it, even where another code would describe the cause better. See `docs/internals/protocol.md` for
//! transactions.

use std::cell::Cell;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::{self as m, ApiKey};
use kafka_protocol::protocol::StrBytes;

use super::catalog::{Role, role};
use super::{metrics, spans};
use crate::leader::request::Caller;
use crate::leader::request::habits::{HAS_JAVAS_ABORTABLE_ERRORS, RECOVERS_ONLY_FROM_FENCING};
use crate::types::Refusal;

/// First OffsetCommit version with which members of consumer groups commit (KIP-848).
const COMMIT_MEMBER_EPOCH: i16 = 9;

/// A transient refusal. Every client retries it on the same node, without looking for another leader.
pub const ASK_AGAIN: Refusal = Refusal::Overloaded;

/// Returns the error code for a refusal that this client handles best in this API and version, and counts it.
pub fn code(refusal: Refusal, api: ApiKey, version: i16, caller: &Caller) -> i16 {
    told(error_for(refusal, api, version, caller), api)
}

/// Returns the code of an error, after counting it and recording it for the request's trace.
pub fn told(error: E, api: ApiKey) -> i16 {
    metrics::count_error(api, error);
    spans::note_error(error.code());
    if matches!(error, E::NotLeaderOrFollower | E::NotCoordinator | E::FencedLeaderEpoch) {
        SAID_WRONG_NODE.set(true);
    }
    error.code()
}

thread_local! {
    static SAID_WRONG_NODE: Cell<bool> = const { Cell::new(false) };
}

/// Runs one synchronous step of a request. Returns also whether it has told the client to ask another node.
pub(super) fn notes_wrong_node<T>(serve: impl FnOnce() -> T) -> (T, bool) {
    SAID_WRONG_NODE.set(false);
    (serve(), SAID_WRONG_NODE.get())
}

/// Returns the message for an error of which the handler knows only the code. It names no resource, so a denial reveals
/// nothing, and a response with many errors stays small.
pub(super) fn reason(code: i16) -> Option<StrBytes> {
    Some(StrBytes::from_static_str(match E::try_from_code(code)? {
        E::TopicAuthorizationFailed => "The ACLs deny this operation on a topic.",
        E::GroupAuthorizationFailed => "The ACLs deny this operation on the group.",
        E::ClusterAuthorizationFailed => "The ACLs deny this operation on the cluster.",
        E::TransactionalIdAuthorizationFailed => "The transactional id is missing, or the ACLs deny its use.",
        E::IllegalSaslState => "No SASL handshake has begun a login on this connection.",
        E::NotLeaderOrFollower | E::NotCoordinator | E::NotController => "This node does not serve as the leader.",
        E::CoordinatorNotAvailable => "No leader is known, or the leader or too many followers have a full disk.",
        E::CoordinatorLoadInProgress => "The leader is new or overloaded, or the group is not ready yet.",
        E::NotEnoughReplicas => "The leader cannot take the write yet, and has stored nothing.",
        E::KafkaStorageError => "The leader is overloaded, or cannot use its storage.",
        E::RequestTimedOut => "The request did not finish in time, and may still take effect.",
        E::ElectionNotNeeded => "The partition already has the leader that this election would choose.",
        E::UnknownTopicOrPartition => "The topic or partition does not exist.",
        E::UnknownTopicId => "No topic has this id.",
        E::InvalidTopicException => "The topic is internal and read-only, or its name is invalid.",
        E::InvalidGroupId => "The group id is empty or too long.",
        E::UnknownMemberId => "The group has no such member. It may have left, or its session may have expired.",
        E::FencedMemberEpoch => "The member epoch is not the current one. The member must rejoin.",
        E::FencedInstanceId => "Another member has taken over this group.instance.id.",
        E::UnreleasedInstanceId => "Another member still uses this group.instance.id.",
        E::InvalidRecordState => "The member has no lock on the record. The lock may have expired.",
        E::InvalidRequest => "The request has a value that is out of range, out of order or too large.",
        // The name of any other error is all that is known.
        other => return Some(StrBytes::from_string(other.to_string())),
    }))
}

/// A response, or a part of one, that has an error message beside its error code.
pub(super) trait WithError {
    /// Sets the code, and its [`reason`] as the message. Versions without a message leave it out.
    fn with_error(self, code: i16) -> Self;
}

macro_rules! with_error {
    ($($part:ty,)*) => {
        $(impl WithError for $part {
            fn with_error(self, code: i16) -> Self {
                self.with_error_code(code).with_error_message(reason(code))
            }
        })*
    };
}

// DescribeGroups is missing because its older versions cannot be encoded with a message.
with_error! {
    m::AddRaftVoterResponse,
    m::AlterPartitionReassignmentsResponse,
    m::AlterShareGroupOffsetsResponse,
    m::ConsumerGroupHeartbeatResponse,
    m::DeleteShareGroupOffsetsResponse,
    m::DescribeAclsResponse,
    m::DescribeClientQuotasResponse,
    m::DescribeQuorumResponse,
    m::DescribeUserScramCredentialsResponse,
    m::FindCoordinatorResponse,
    m::ListPartitionReassignmentsResponse,
    m::RemoveRaftVoterResponse,
    m::SaslAuthenticateResponse,
    m::ShareGroupHeartbeatResponse,
    m::alter_client_quotas_response::EntryData,
    m::alter_share_group_offsets_response::AlterShareGroupOffsetsResponsePartition,
    m::alter_user_scram_credentials_response::AlterUserScramCredentialsResult,
    m::consumer_group_describe_response::DescribedGroup,
    m::create_acls_response::AclCreationResult,
    m::create_partitions_response::CreatePartitionsTopicResult,
    m::delete_acls_response::DeleteAclsFilterResult,
    m::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic,
    m::delete_topics_response::DeletableTopicResult,
    m::describe_producers_response::PartitionResponse,
    m::describe_quorum_response::PartitionData,
    m::elect_leaders_response::PartitionResult,
    m::find_coordinator_response::Coordinator,
    m::share_group_describe_response::DescribedGroup,
}

/// Chooses the error for a refusal. Three choices follow from how clients behave:
///
/// - SyncGroup avoids COORDINATOR_LOAD_IN_PROGRESS while the leader is loading or overloaded, because the Java
///   consumer throws on it. On REBALANCE_IN_PROGRESS it rejoins (`GroupCoordinator.handleSyncGroup`).
/// - After `FateUnknown` the proposal may still commit, so the client must retry to learn the result. librdkafka
///   reports NOT_LEADER_OR_FOLLOWER to the application as "not stored", and REQUEST_TIMED_OUT as "possibly stored"
///   (`rd_kafka_err_action`).
/// - After `Overloaded` and `OriginalLost` nothing was stored, and every client retries the chosen codes. Coordinators
///   do not use CONCURRENT_TRANSACTIONS, because kafkajs does not retry it.
fn error_for(refusal: Refusal, api: ApiKey, version: i16, caller: &Caller) -> E {
    match refusal {
        Refusal::Loading | Refusal::Overloaded if api == ApiKey::SyncGroup => E::RebalanceInProgress,
        Refusal::NotLeader => not_leader(api),
        Refusal::Loading => match role(api) {
            Role::Leader => E::NotLeaderOrFollower,
            Role::Coordinator => E::CoordinatorLoadInProgress,
            Role::Controller => E::NotController,
        },
        Refusal::FateUnknown => match role(api) {
            Role::Leader | Role::Controller => E::RequestTimedOut,
            Role::Coordinator => E::NotCoordinator,
        },
        Refusal::Overloaded | Refusal::OriginalLost => match role(api) {
            Role::Leader => E::NotEnoughReplicas,
            Role::Coordinator => E::CoordinatorLoadInProgress,
            Role::Controller => E::RequestTimedOut,
        },
        Refusal::RequestTimedOut => E::RequestTimedOut,
        Refusal::StorageError => match role(api) {
            Role::Leader | Role::Controller => storage_error(api, version),
            Role::Coordinator => E::CoordinatorNotAvailable,
        },
        Refusal::CorruptMessage => E::CorruptMessage,
        Refusal::MessageTooLarge => E::MessageTooLarge,
        Refusal::InvalidRecord => E::InvalidRecord,
        Refusal::UnsupportedForMessageFormat => E::UnsupportedForMessageFormat,
        Refusal::InvalidRequiredAcks => E::InvalidRequiredAcks,
        Refusal::OutOfOrderSequenceNumber => E::OutOfOrderSequenceNumber,
        Refusal::DuplicateSequenceNumber => E::DuplicateSequenceNumber,
        Refusal::InvalidProducerEpoch => E::InvalidProducerEpoch,
        Refusal::ProducerFenced => fenced(api, version),
        Refusal::InvalidTxnState => E::InvalidTxnState,
        Refusal::InvalidProducerIdMapping => E::InvalidProducerIdMapping,
        Refusal::InvalidTransactionTimeout => E::InvalidTransactionTimeout,
        Refusal::TransactionLost => lost(api, version, caller),
        Refusal::InvalidGroupId => E::InvalidGroupId,
        Refusal::UnknownMemberId => E::UnknownMemberId,
        Refusal::IllegalGeneration => E::IllegalGeneration,
        Refusal::GenerationForgotten | Refusal::StaleMemberEpoch => stale_epoch(refusal, api, version),
        Refusal::FencedMemberEpoch => E::FencedMemberEpoch,
        Refusal::UnreleasedInstanceId => E::UnreleasedInstanceId,
        Refusal::RebalanceInProgress => E::RebalanceInProgress,
        Refusal::InconsistentGroupProtocol => E::InconsistentGroupProtocol,
        Refusal::MemberIdRequired => E::MemberIdRequired,
        Refusal::FencedInstanceId => E::FencedInstanceId,
        Refusal::GroupMaxSizeReached => E::GroupMaxSizeReached,
        Refusal::InvalidSessionTimeout => E::InvalidSessionTimeout,
        Refusal::GroupIdNotFound => E::GroupIdNotFound,
        Refusal::NonEmptyGroup => E::NonEmptyGroup,
        Refusal::GroupSubscribedToTopic => E::GroupSubscribedToTopic,
        Refusal::UnstableOffsetCommit => E::UnstableOffsetCommit,
        Refusal::OffsetMetadataTooLarge => E::OffsetMetadataTooLarge,
        Refusal::OffsetOutOfRange => E::OffsetOutOfRange,
        Refusal::UnknownTopicOrPartition => E::UnknownTopicOrPartition,
        Refusal::UnknownTopicId => E::UnknownTopicId,
        Refusal::TopicAlreadyExists => E::TopicAlreadyExists,
        Refusal::InvalidTopic => E::InvalidTopicException,
        Refusal::InvalidPartitions => E::InvalidPartitions,
        Refusal::InvalidReplicationFactor => E::InvalidReplicationFactor,
        Refusal::InvalidReplicaAssignment => E::InvalidReplicaAssignment,
        Refusal::InvalidConfig => E::InvalidConfig,
        Refusal::InvalidRequest => E::InvalidRequest,
        Refusal::PolicyViolation => E::PolicyViolation,
        Refusal::InvalidRecordState => E::InvalidRecordState,
        Refusal::ShareSessionNotFound => E::ShareSessionNotFound,
        Refusal::InvalidShareSessionEpoch => E::InvalidShareSessionEpoch,
        Refusal::ShareSessionLimitReached => E::ShareSessionLimitReached,
    }
}

/// Returns KAFKA_STORAGE_ERROR, or NOT_LEADER_OR_FOLLOWER before Produce v4 and Fetch v6, which introduced it. Older
/// clients do not retry an error that they do not know.
pub(super) fn storage_error(api: ApiKey, version: i16) -> E {
    match (api, version) {
        (ApiKey::Produce, ..4) | (ApiKey::Fetch, ..6) => E::NotLeaderOrFollower,
        _ => E::KafkaStorageError,
    }
}

fn not_leader(api: ApiKey) -> E {
    match role(api) {
        Role::Leader => E::NotLeaderOrFollower,
        // A follower returns an empty list without an error. Only a node that knows no leader gets here, and clients
        // retry on that node.
        Role::Coordinator if api == ApiKey::ListGroups => E::CoordinatorNotAvailable,
        Role::Coordinator => E::NotCoordinator,
        Role::Controller => E::NotController,
    }
}

/// Returns the error for a request with an outdated generation or member epoch. TxnOffsetCommit, and OffsetCommit
/// before v9, get ILLEGAL_GENERATION, because their clients may know only the classic group protocol.
fn stale_epoch(refusal: Refusal, api: ApiKey, version: i16) -> E {
    match api {
        ApiKey::TxnOffsetCommit => E::IllegalGeneration,
        ApiKey::OffsetCommit if version < COMMIT_MEMBER_EPOCH => E::IllegalGeneration,
        _ if refusal == Refusal::GenerationForgotten => E::UnknownMemberId,
        _ => E::StaleMemberEpoch,
    }
}

/// Returns PRODUCER_FENCED from the version that defines it (KIP-588), and INVALID_PRODUCER_EPOCH before (`KafkaApis`).
/// Produce and TxnOffsetCommit always get INVALID_PRODUCER_EPOCH, as in Kafka (`AddPartitionsToTxnManager`).
fn fenced(api: ApiKey, version: i16) -> E {
    let defined_from = match api {
        ApiKey::InitProducerId => 4,
        ApiKey::AddPartitionsToTxn | ApiKey::AddOffsetsToTxn | ApiKey::EndTxn => 2,
        _ => return E::InvalidProducerEpoch,
    };
    if version >= defined_from { E::ProducerFenced } else { E::InvalidProducerEpoch }
}

/// Returns the error for a transaction whose staged data is lost. The code must make this client abort the transaction.
/// A wrong code would make it commit the remaining records, or fail fatally.
fn lost(api: ApiKey, version: i16, caller: &Caller) -> E {
    if api != ApiKey::EndTxn {
        // Only EndTxn reports a lost transaction. In other APIs some clients recover from those codes and commit.
        return E::InvalidTxnState;
    }
    let java = caller.has(HAS_JAVAS_ABORTABLE_ERRORS);
    if caller.has(RECOVERS_ONLY_FROM_FENCING) {
        fenced(api, version)
    } else if version >= 5 || (version == 4 && java) {
        E::TransactionAbortable
    } else if java {
        E::InvalidProducerIdMapping
    } else {
        E::UnknownProducerId
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ConnectionId;

    fn caller(software: &str, client_id: &str) -> Caller {
        Caller {
            connection: ConnectionId(1),
            software: software.into(),
            client_id: client_id.into(),
            principal: "User:ANONYMOUS".into(),
            host: "/127.0.0.1".into(),
        }
    }

    #[test]
    fn a_lost_transaction_gets_the_error_that_its_client_recovers_from() {
        let cases = [
            ("apache-kafka-java", "producer-1", 5, 120),
            ("apache-kafka-java", "producer-1", 4, 120),
            ("apache-kafka-java", "producer-1", 3, 49),
            ("apache-kafka-java", "producer-1", 1, 49),
            ("kgo", "x", 5, 120),
            ("kgo", "x", 4, 59),
            ("librdkafka", "x", 4, 59),
            ("librdkafka", "x", 3, 59),
            ("", "sarama", 1, 59),
            ("apache-kafka-java", "app-StreamThread-1-producer", 5, 90),
            ("apache-kafka-java", "app-StreamThread-1-producer", 3, 90),
            ("apache-kafka-java", "app-StreamThread-1-producer", 1, 47),
        ];
        for (software, client_id, version, expected) in cases {
            let code = code(Refusal::TransactionLost, ApiKey::EndTxn, version, &caller(software, client_id));
            assert_eq!(code, expected, "{software} {client_id} v{version}");
        }
    }

    #[test]
    fn a_storage_error_goes_only_to_versions_that_define_it() {
        let of = |(api, version)| code(Refusal::StorageError, api, version, &caller("", ""));
        let requests = [(ApiKey::Produce, 3), (ApiKey::Produce, 4), (ApiKey::Fetch, 5), (ApiKey::Fetch, 6)];
        assert_eq!(requests.map(of), [6, 56, 6, 56]);
    }

    #[test]
    fn producer_fenced_is_returned_only_to_versions_that_define_it() {
        let cases = [
            (ApiKey::InitProducerId, 3, 47),
            (ApiKey::InitProducerId, 4, 90),
            (ApiKey::AddPartitionsToTxn, 1, 47),
            (ApiKey::AddPartitionsToTxn, 2, 90),
            (ApiKey::AddOffsetsToTxn, 1, 47),
            (ApiKey::AddOffsetsToTxn, 2, 90),
            (ApiKey::EndTxn, 1, 47),
            (ApiKey::EndTxn, 2, 90),
            (ApiKey::TxnOffsetCommit, 2, 47),
            (ApiKey::TxnOffsetCommit, 5, 47),
            (ApiKey::Produce, 3, 47),
            (ApiKey::Produce, 13, 47),
        ];
        for (api, version, expected) in cases {
            assert_eq!(code(Refusal::ProducerFenced, api, version, &caller("", "")), expected, "{api:?} v{version}");
        }
    }

    #[test]
    fn a_stale_generation_or_member_epoch_gets_the_error_of_the_request_version() {
        let cases = [
            (Refusal::GenerationForgotten, ApiKey::OffsetCommit, 8, 22),
            (Refusal::GenerationForgotten, ApiKey::OffsetCommit, 9, 25),
            (Refusal::GenerationForgotten, ApiKey::TxnOffsetCommit, 5, 22),
            (Refusal::StaleMemberEpoch, ApiKey::OffsetCommit, 8, 22),
            (Refusal::StaleMemberEpoch, ApiKey::OffsetCommit, 9, 113),
            (Refusal::StaleMemberEpoch, ApiKey::OffsetFetch, 9, 113),
            (Refusal::StaleMemberEpoch, ApiKey::TxnOffsetCommit, 5, 22),
        ];
        for (refusal, api, version, expected) in cases {
            assert_eq!(code(refusal, api, version, &caller("", "")), expected, "{refusal:?} {api:?} v{version}");
        }
    }

    #[test]
    fn leadership_refusals_map_to_the_retriable_error_of_each_api() {
        let cases = [
            (Refusal::NotLeader, ApiKey::Produce, 6),
            (Refusal::Loading, ApiKey::Produce, 6),
            (Refusal::FateUnknown, ApiKey::Produce, 7),
            (Refusal::NotLeader, ApiKey::EndTxn, 16),
            (Refusal::Loading, ApiKey::EndTxn, 14),
            (Refusal::FateUnknown, ApiKey::EndTxn, 16),
            (Refusal::NotLeader, ApiKey::JoinGroup, 16),
            (Refusal::Loading, ApiKey::OffsetFetch, 14),
            (Refusal::Loading, ApiKey::SyncGroup, 27),
            (Refusal::Overloaded, ApiKey::SyncGroup, 27),
            (Refusal::NotLeader, ApiKey::CreateTopics, 41),
            (Refusal::FateUnknown, ApiKey::CreateTopics, 7),
        ];
        for (refusal, api, expected) in cases {
            assert_eq!(code(refusal, api, 3, &caller("", "")), expected, "{refusal:?} {api:?}");
        }
    }

    #[test]
    fn a_refused_transactional_produce_never_gets_an_error_that_resets_client_sequences() {
        // UNKNOWN_PRODUCER_ID (59) and OUT_OF_ORDER_SEQUENCE_NUMBER (45) make some clients restart their sequence and
        // commit the rest. Only the leader returns 45, and only outside transactions.
        for refusal in [
            Refusal::NotLeader,
            Refusal::Loading,
            Refusal::FateUnknown,
            Refusal::Overloaded,
            Refusal::ProducerFenced,
            Refusal::InvalidProducerEpoch,
            Refusal::InvalidProducerIdMapping,
            Refusal::TransactionLost,
        ] {
            let code = code(refusal, ApiKey::Produce, 11, &caller("librdkafka", ""));
            assert!(code != 59 && code != 45, "{refusal:?}");
        }
    }
}
