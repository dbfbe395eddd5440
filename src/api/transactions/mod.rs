//! InitProducerId (key 22, versions 0–5), AddPartitionsToTxn (24, 0–5), AddOffsetsToTxn (25, 0–4), EndTxn (26, 0–5) and
//! TxnOffsetCommit (28, 0–5). This file converts requests and responses; the transaction logic is in `leader`.
//!
//! - InitProducerId v3 adds the client's current producer id and epoch (KIP-360), and v4 PRODUCER_FENCED (KIP-588). v6
//!   (two-phase commit) is not served.
//! - AddPartitionsToTxn v4 carries several transactions (KIP-890), and each is executed as a separate request. Only
//!   Kafka's brokers need `verify_only`, so it gets INVALID_REQUEST.
//! - An unknown partition in AddPartitionsToTxn gets UNKNOWN_TOPIC_OR_PARTITION, and the transaction's other partitions
//!   get OPERATION_NOT_ATTEMPTED.
//! - TxnOffsetCommit v3 adds the group member (KIP-447). v5 implicitly adds the group to the transaction (KIP-890).
//! - EndTxn v5 returns the producer id and epoch for the next transaction (KIP-890).
//! - An EndTxn without a producer and with a tagged field orders the abort of the id's next commit. A broker that does
//!   not know the field answers INVALID_PRODUCER_ID_MAPPING, and changes nothing.

pub mod describe;

use std::sync::Arc;
use std::time::Instant;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::add_partitions_to_txn_request::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction};
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, ApiKey,
    EndTxnRequest, EndTxnResponse, InitProducerIdRequest, InitProducerIdResponse, ProducerId, TransactionalId,
    TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use tokio::sync::oneshot;

use super::context::{decided, refused};
use super::{Call, Close, Malformed, Reply, encode, errors};
use crate::leader::request::{
    AddOffsetsToTxn, AddPartitionsToTxn, Caller, Client, EndTxn, InitProducerId, MemberRef, Request, Response,
    TxnOffsetCommit,
};
use crate::log::FailedCommit;
use crate::state::command::OffsetWrite;
use crate::state::{Machine, offsets_topic};
use crate::types::records::aborted::ABORT_NEXT_COMMIT_TAG;
use crate::types::{Offset, PartitionId, ProducerIdAndEpoch, Refusal, TopicPartition};

fn arc(string: &str) -> Arc<str> {
    Arc::from(string)
}

fn id_and_epoch(producer_id: ProducerId, epoch: i16) -> ProducerIdAndEpoch {
    ProducerIdAndEpoch { producer_id: producer_id.0, epoch }
}

/// Answers InitProducerId.
///
/// # Errors
/// If the request cannot be decoded.
pub fn init(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: InitProducerIdRequest = call.decode("InitProducerId")?;
    let version = call.version;
    let refused = |code| {
        InitProducerIdResponse::default().with_error_code(code).with_producer_id(ProducerId(-1)).with_producer_epoch(-1)
    };
    let given = match (request.producer_id.0, request.producer_epoch) {
        (-1, -1) => Ok(None),
        (-1, _) | (_, -1) => Err(E::InvalidRequest),
        (producer_id, epoch) => Ok(Some(ProducerIdAndEpoch { producer_id, epoch })),
    };
    let transactional_id = request.transactional_id.as_ref().map(|id| arc(id));
    let given = match given {
        Ok(given) if transactional_id.as_deref() != Some("") => given,
        _ => return Ok(Reply::now(&refused(errors::told(E::InvalidRequest, ApiKey::InitProducerId)), version)),
    };
    let init = InitProducerId { version, transactional_id, timeout_ms: request.transaction_timeout_ms, given };
    // An idempotent producer has no coordinator. After an error such as NOT_COORDINATOR, the Java client would send
    // FindCoordinator without a key.
    let has_coordinator = init.transactional_id.is_some();
    let caller = Arc::clone(call.caller);
    Ok(call.answer(Request::InitProducerId(init), move |response| {
        let response = match response {
            Response::Refused(Refusal::NotLeader | Refusal::FateUnknown | Refusal::StorageError)
                if !has_coordinator =>
            {
                refused(errors::told(E::CoordinatorLoadInProgress, ApiKey::InitProducerId))
            }
            Response::ProducerId(producer) => InitProducerIdResponse::default()
                .with_producer_id(ProducerId(producer.producer_id))
                .with_producer_epoch(producer.epoch),
            Response::Refused(refusal) => refused(errors::code(refusal, ApiKey::InitProducerId, version, &caller)),
            _ => return None,
        };
        Some(encode(&response, version))
    }))
}

/// One transaction of an AddPartitionsToTxn request.
struct Adding {
    transactional_id: TransactionalId,
    topics: Vec<AddPartitionsToTxnTopic>,
    outcome: AddOutcome,
}

enum AddOutcome {
    /// The result will come from the leader.
    Submitted(oneshot::Receiver<Response>),
    /// Some partitions are unknown. Holds true for each one that exists.
    Unknown(Vec<bool>),
    /// The request was refused without going to the leader.
    Refused(E),
}

/// Answers AddPartitionsToTxn.
///
/// # Errors
/// If the request cannot be decoded.
pub fn add_partitions(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: AddPartitionsToTxnRequest = call.decode("AddPartitionsToTxn")?;
    let version = call.version;
    let transactions = if version >= 4 {
        request.transactions
    } else {
        vec![
            AddPartitionsToTxnTransaction::default()
                .with_transactional_id(request.v3_and_below_transactional_id)
                .with_producer_id(request.v3_and_below_producer_id)
                .with_producer_epoch(request.v3_and_below_producer_epoch)
                .with_topics(request.v3_and_below_topics),
        ]
    };
    let adding: Vec<Adding> = transactions.into_iter().map(|transaction| add(&call, transaction)).collect();
    let caller = Arc::clone(call.caller);
    Ok(Reply::later(async move {
        let mut results = Vec::with_capacity(adding.len());
        for one in adding {
            results.push(added(one, version, &caller).await?);
        }
        let response = if version >= 4 {
            AddPartitionsToTxnResponse::default().with_results_by_transaction(results)
        } else {
            let topics = results.pop().map(|result| result.topic_results).unwrap_or_default();
            AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(topics)
        };
        Ok(encode(&response, version))
    }))
}

fn add(call: &Call<'_>, transaction: AddPartitionsToTxnTransaction) -> Adding {
    let named =
        transaction.topics.iter().flat_map(|topic| topic.partitions.iter().map(|index| (&**topic.name, *index)));
    let not_leader = call.leadership_refusal();
    let found = locate(call, named);
    let outcome = if let Some(refusal) = not_leader {
        AddOutcome::Submitted(refused(refusal))
    } else if transaction.verify_only {
        AddOutcome::Refused(E::InvalidRequest)
    } else if found.contains(&Some(offsets_topic::PARTITION)) {
        AddOutcome::Refused(E::InvalidTopicException)
    } else if found.iter().any(Option::is_none) {
        AddOutcome::Unknown(found.iter().map(Option::is_some).collect())
    } else {
        AddOutcome::Submitted(call.submit(Request::AddPartitionsToTxn(AddPartitionsToTxn {
            version: call.version,
            transactional_id: arc(&transaction.transactional_id),
            producer: id_and_epoch(transaction.producer_id, transaction.producer_epoch),
            partitions: found.into_iter().flatten().collect(),
        })))
    };
    Adding { transactional_id: transaction.transactional_id, topics: transaction.topics, outcome }
}

/// Waits for the result of one transaction. None closes the connection.
async fn added(adding: Adding, version: i16, caller: &Caller) -> Result<AddPartitionsToTxnResult, Close> {
    const API: ApiKey = ApiKey::AddPartitionsToTxn;
    let count = adding.topics.iter().map(|topic| topic.partitions.len()).sum();
    let codes: Vec<i16> = match adding.outcome {
        AddOutcome::Refused(error) => vec![errors::told(error, API); count],
        AddOutcome::Unknown(known) => {
            let error = |known| if known { E::OperationNotAttempted } else { E::UnknownTopicOrPartition };
            known.into_iter().map(|known| errors::told(error(known), API)).collect()
        }
        AddOutcome::Submitted(receiver) => match decided(receiver).await? {
            Response::Refused(refusal) => vec![errors::code(refusal, API, version, caller); count],
            Response::Parts(parts) => parts.into_iter().map(|part| code_of(part, API, version, caller)).collect(),
            Response::Done => vec![0; count],
            _ => return Err(Close::Internal),
        },
    };
    let mut codes = codes.into_iter();
    let topics = adding.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|index| {
            let code = codes.next().expect("the leader answers every partition");
            AddPartitionsToTxnPartitionResult::default().with_partition_index(*index).with_partition_error_code(code)
        });
        let partitions = partitions.collect();
        AddPartitionsToTxnTopicResult::default().with_name(topic.name).with_results_by_partition(partitions)
    });
    let topics = topics.collect();
    Ok(AddPartitionsToTxnResult::default().with_transactional_id(adding.transactional_id).with_topic_results(topics))
}

fn code_of(part: Result<(), Refusal>, api: ApiKey, version: i16, caller: &Caller) -> i16 {
    part.map_or_else(|refusal| errors::code(refusal, api, version, caller), |()| 0)
}

/// Resolves partitions by topic name, in one read of the state.
fn locate<'n>(call: &Call<'_>, named: impl Iterator<Item = (&'n str, PartitionId)>) -> Vec<Option<TopicPartition>> {
    let find = |machine: &Machine, name: &str, index: PartitionId| {
        let topic = machine.topics().readable_named(name)?;
        topic.partitions.get(usize::try_from(index).ok()?)?;
        Some(TopicPartition { topic: topic.id, partition: index })
    };
    call.api.log.read(|machine| named.map(|(name, index)| find(machine, name, index)).collect())
}

/// Answers AddOffsetsToTxn.
///
/// # Errors
/// If the request cannot be decoded.
pub fn add_offsets(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: AddOffsetsToTxnRequest = call.decode("AddOffsetsToTxn")?;
    let (version, caller) = (call.version, Arc::clone(call.caller));
    let add = AddOffsetsToTxn {
        version,
        transactional_id: arc(&request.transactional_id),
        producer: id_and_epoch(request.producer_id, request.producer_epoch),
        group: arc(&request.group_id),
    };
    let (stuck_offsets, producer_id) = (call.api.stuck_offsets.clone(), request.producer_id.0);
    Ok(call.answer(Request::AddOffsetsToTxn(add), move |response| {
        let code = match response {
            Response::Done => {
                stuck_offsets.added(caller.connection, producer_id, Instant::now());
                0
            }
            Response::Refused(refusal) => errors::code(refusal, ApiKey::AddOffsetsToTxn, version, &caller),
            _ => return None,
        };
        Some(encode(&AddOffsetsToTxnResponse::default().with_error_code(code), version))
    }))
}

/// Answers EndTxn.
///
/// # Errors
/// If the request cannot be decoded.
pub fn end(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: EndTxnRequest = call.decode("EndTxn")?;
    if request.producer_id.0 == -1 && request.unknown_tagged_fields.contains_key(&ABORT_NEXT_COMMIT_TAG) {
        return Ok(abort_next_commit(&call, &request.transactional_id));
    }
    let (version, caller) = (call.version, Arc::clone(call.caller));
    let end = EndTxn {
        version,
        transactional_id: arc(&request.transactional_id),
        producer: id_and_epoch(request.producer_id, request.producer_epoch),
        commit: request.committed,
    };
    let lockstep = call.api.lockstep.clone();
    let (log, connection) = (call.api.log.clone(), Arc::downgrade(&call.api.alive));
    let (transactional_id, producer) = (end.transactional_id.clone(), end.producer);
    if !end.commit {
        log.note_abort(&transactional_id, producer);
    }
    Ok(call.answer(Request::EndTxn(end), move |response| {
        lockstep.committed(tokio::time::Instant::now());
        let answer = EndTxnResponse::default();
        let answer = match response {
            // Older versions cannot carry the producer id and epoch.
            Response::Ended(producer) if version >= 5 => {
                answer.with_producer_id(ProducerId(producer.producer_id)).with_producer_epoch(producer.epoch)
            }
            Response::Ended(_) => answer,
            Response::Refused(refusal) => {
                if refusal == Refusal::TransactionLost {
                    let client = Client::of(&caller);
                    log.note_failed_commit(FailedCommit { transactional_id, producer, client, connection });
                }
                answer.with_error_code(errors::code(refusal, ApiKey::EndTxn, version, &caller))
            }
            _ => return None,
        };
        Some(encode(&answer, version))
    }))
}

fn abort_next_commit(call: &Call<'_>, id: &str) -> Reply {
    let code = match call.leadership_refusal().or_else(|| call.api.log.abort_next_commit(id).err()) {
        None => 0,
        Some(Refusal::InvalidProducerIdMapping) => errors::told(E::TransactionalIdNotFound, ApiKey::EndTxn),
        Some(refusal) => errors::code(refusal, ApiKey::EndTxn, call.version, call.caller),
    };
    Reply::now(&EndTxnResponse::default().with_error_code(code), call.version)
}

/// Answers TxnOffsetCommit.
///
/// # Errors
/// If the request cannot be decoded.
pub fn commit_offsets(call: Call<'_>) -> Result<Reply, Malformed> {
    const API: ApiKey = ApiKey::TxnOffsetCommit;
    let request: TxnOffsetCommitRequest = call.decode("TxnOffsetCommit")?;
    let (version, caller) = (call.version, Arc::clone(call.caller));
    let named = request
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|part| (&**topic.name, part.partition_index)));
    // Kafka checks the group id first, so an invalid one opens no transaction.
    let nameless = request.group_id.is_empty().then_some(Refusal::InvalidGroupId);
    let refusal = call.leadership_refusal().or(nameless);
    if refusal.is_none() {
        call.api.stuck_offsets.went_on(request.producer_id.0);
    }
    let found = locate(&call, named);
    let written = request.topics.iter().flat_map(|topic| &topic.partitions);
    let offsets: Vec<OffsetWrite> = written
        .zip(&found)
        .filter_map(|(part, of)| {
            Some(OffsetWrite {
                of: (*of)?,
                offset: Offset(part.committed_offset),
                leader_epoch: part.committed_leader_epoch,
                metadata: part.committed_metadata.as_deref().unwrap_or_default().to_owned(),
            })
        })
        .collect();
    let count = offsets.len();
    let commit = TxnOffsetCommit {
        version,
        transactional_id: arc(&request.transactional_id),
        producer: id_and_epoch(request.producer_id, request.producer_epoch),
        member: MemberRef {
            group: arc(&request.group_id),
            generation: request.generation_id_or_member_epoch,
            member_id: arc(&request.member_id),
            instance_id: request.group_instance_id.as_deref().map(arc),
        },
        offsets,
    };
    // Find the consumer through its group membership: the producer usually has another `client.id`.
    if let Some(consumer) = call.api.log.client_of(&commit.member) {
        call.api.lockstep.committing(consumer, &commit.offsets);
    }
    let topics = request.topics;
    let respond = move |response| {
        let code = |refusal| errors::code(refusal, API, version, &caller);
        Some(encode(&offsets_committed(response, topics, found, count, code)?, version))
    };
    Ok(match refusal {
        Some(refusal) => Call::answer_of(refused(refusal), respond),
        None => call.answer(Request::TxnOffsetCommit(commit), respond),
    })
}

fn offsets_committed(
    response: Response,
    topics: Vec<TxnOffsetCommitRequestTopic>,
    found: Vec<Option<TopicPartition>>,
    count: usize,
    code: impl Fn(Refusal) -> i16,
) -> Option<TxnOffsetCommitResponse> {
    // After a transient refusal, do not report partitions as unknown. Only the serving leader can know that.
    let everywhere = match response {
        Response::Refused(refusal) if refusal.is_of_the_moment() => Some(refusal),
        _ => None,
    };
    let results = match response {
        Response::Parts(parts) => parts,
        Response::Done => vec![Ok(()); count],
        Response::Refused(refusal) => vec![Err(refusal); count],
        _ => return None,
    };
    let (mut results, mut found) = (results.into_iter(), found.into_iter());
    let topics = topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|part| {
            let code = match found.next().flatten() {
                None => code(everywhere.unwrap_or(Refusal::UnknownTopicOrPartition)),
                Some(_) => results.next().expect("the leader answers every offset").map_or_else(&code, |()| 0),
            };
            TxnOffsetCommitResponsePartition::default().with_partition_index(part.partition_index).with_error_code(code)
        });
        let partitions = partitions.collect();
        TxnOffsetCommitResponseTopic::default().with_name(topic.name).with_partitions(partitions)
    });
    Some(TxnOffsetCommitResponse::default().with_topics(topics.collect()))
}
