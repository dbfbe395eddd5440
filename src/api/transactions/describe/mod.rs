//! DescribeProducers (key 61, version 0), DescribeTransactions (65, 0) and ListTransactions (66, 0–2), which
//! `kafka-transactions.sh` uses.
//!
//! - ListTransactions v1 adds a minimum duration (KIP-994), and v2 a pattern that must match the whole id (KIP-1152).
//!   Clients ask every node. A follower returns an empty list, like a broker that coordinates nothing. A node that
//!   knows no leader returns COORDINATOR_LOAD_IN_PROGRESS.
//! - A transaction is Empty, Ongoing, CompleteCommit or CompleteAbort. It ends with a single entry, so intermediate
//!   states such as PrepareCommit never appear. A transaction that timed out or was lost in a leader change shows as
//!   CompleteAbort even before its client aborts it.
//! - DescribeTransactions returns the start time of an open transaction, and −1 otherwise; Kafka returns the start of
//!   the last one. Group offsets are not stored in a partition, so no partition is listed for them.
//! - DescribeProducers lists the producers that have written to a partition's log. Only a transaction in send order is
//!   in that log before it commits, and has a `current_txn_start_offset`. `coordinator_epoch` is always −1. An in-sync
//!   follower answers too, like Kafka's replicas.
//! - A repeated id or partition is answered once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::describe_producers_response::{PartitionResponse, ProducerState, TopicResponse};
use kafka_protocol::messages::describe_transactions_response::{TopicData, TransactionState as DescribedState};
use kafka_protocol::messages::list_transactions_response::TransactionState as ListedState;
use kafka_protocol::messages::{
    ApiKey, DescribeProducersRequest, DescribeProducersResponse, DescribeTransactionsRequest,
    DescribeTransactionsResponse, ListTransactionsRequest, ListTransactionsResponse, ProducerId, TopicName,
    TransactionalId,
};
use kafka_protocol::protocol::StrBytes;

use crate::api::connection::link;
use crate::api::context::{decided, wall_clock_ms};
use crate::api::errors::{self, WithError, told};
use crate::api::resources::faults::check_name;
use crate::api::view::PartitionRole;
use crate::api::{Api, Call, Close, Malformed, Reply, encode};
use crate::config::limits::PATTERN_BYTES_MAX;
use crate::leader::request::{Request, Response};
use crate::leader::transactions::describe::{DescribedTransaction, ListedTransactions};
use crate::log::StuckProducer;
use crate::state::Machine;
use crate::state::open::Open;
use crate::state::producers::{PartitionProducer, Producers};
use crate::state::transactions::Phase;
use crate::types::pattern::{Alphabet, whole_match};
use crate::types::records::aborted::{LOGGED_REASON_TAG, STUCK_PRODUCER_TAG};
use crate::types::trees::CollectTree;
use crate::types::{TopicId, TopicPartition};

/// The names of Kafka's `TransactionState`, each with the matching phase if there is one.
const STATES: [(&str, Option<Phase>); 8] = [
    ("Empty", Some(Phase::Empty)),
    ("Ongoing", Some(Phase::Ongoing)),
    ("CompleteCommit", Some(Phase::CompleteCommit)),
    ("CompleteAbort", Some(Phase::CompleteAbort)),
    ("PrepareCommit", None),
    ("PrepareAbort", None),
    ("PrepareEpochFence", None),
    ("Dead", None),
];

fn name(phase: Phase) -> StrBytes {
    let (name, _) = STATES.iter().find(|(_, known)| *known == Some(phase)).expect("every phase is in the table");
    StrBytes::from_static_str(name)
}

// --- ListTransactions --------------------------------------------------------------------------------

/// Answers ListTransactions.
///
/// # Errors
/// If the request cannot be decoded.
pub fn list(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: ListTransactionsRequest = call.decode("ListTransactions")?;
    let version = call.version;
    if call.leadership_refusal().is_some() {
        let has_other_leader = link::leader(&call.api.cluster.status()).is_some();
        let answer = if has_other_leader { listed(&request, None, version) } else { loading() };
        return Ok(Reply::now(&answer, version));
    }
    let receiver = call.submit(Request::ListTransactions);
    let wants_stuck = request.unknown_tagged_fields.contains_key(&STUCK_PRODUCER_TAG);
    let stuck = if wants_stuck { call.api.log.stuck_producers() } else { Vec::new() };
    Ok(Reply::later(async move {
        let listed = match decided(receiver).await? {
            Response::Transactions(all) => {
                // Use a blocking thread: there may be very many transactions, and the pattern is tried on each.
                let list = move || with_stuck(listed(&request, Some(&all), version), &stuck);
                tokio::task::spawn_blocking(list).await.map_err(|_| Close::Internal)?
            }
            Response::Refused(_) => loading(),
            _ => return Err(Close::Internal),
        };
        Ok(encode(&listed, version))
    }))
}

/// Describes each stuck producer in its own row, so that the ACLs hide both together. `stuck` is sorted.
fn with_stuck(mut response: ListTransactionsResponse, stuck: &[StuckProducer]) -> ListTransactionsResponse {
    for state in &mut response.transaction_states {
        if let Ok(at) = stuck.binary_search_by(|it| (*it.commit.transactional_id).cmp(state.transactional_id.as_str()))
        {
            state.unknown_tagged_fields.insert(STUCK_PRODUCER_TAG, stuck[at].to_json().to_string().into());
        }
    }
    response
}

/// Returns the response for any refusal. All of them are transient here, so clients should retry.
fn loading() -> ListTransactionsResponse {
    let code = told(E::CoordinatorLoadInProgress, ApiKey::ListTransactions);
    ListTransactionsResponse::default().with_error_code(code)
}

fn listed(
    request: &ListTransactionsRequest,
    all: Option<&ListedTransactions>,
    version: i16,
) -> ListTransactionsResponse {
    let find_state = |name: &StrBytes| STATES.iter().find(|(known, _)| *known == name.as_str());
    let mut seen = BTreeSet::new();
    let unknown = request.state_filters.iter().filter(|name| find_state(name).is_none() && seen.insert(name.as_str()));
    let response = ListTransactionsResponse::default().with_unknown_state_filters(unknown.cloned().collect());
    let pattern = request.transactional_id_pattern.as_ref().filter(|pattern| version >= 2 && !pattern.is_empty());
    let pattern = match pattern.map(|pattern| whole_match(pattern, Alphabet::Unicode, PATTERN_BYTES_MAX)).transpose() {
        Ok(pattern) => pattern,
        Err(_) => {
            let code = told(E::InvalidRegularExpression, ApiKey::ListTransactions);
            return ListTransactionsResponse::default().with_error_code(code);
        }
    };
    let phases: BTreeSet<Phase> = request.state_filters.iter().filter_map(|name| find_state(name)?.1).collect_tree();
    let producers: BTreeSet<i64> = request.producer_id_filters.iter().map(|id| id.0).collect_tree();
    let (now_ms, longer_ms) = (wall_clock_ms(), if version >= 1 { request.duration_filter } else { -1 });
    let wanted = all.into_iter().flat_map(ListedTransactions::iter).filter(|(id, status)| {
        (producers.is_empty() || producers.contains(&status.producer.producer_id))
            && (request.state_filters.is_empty() || phases.contains(&status.phase))
            // As in Kafka, an id that has had no transaction counts as started at −1.
            && (longer_ms < 0 || now_ms.saturating_sub(status.since_ms.unwrap_or(-1)) > longer_ms)
            && pattern.as_ref().is_none_or(|pattern| pattern.is_match(id))
    });
    let states = wanted.map(|(id, status)| {
        ListedState::default()
            .with_transactional_id(TransactionalId(StrBytes::from_string(id.to_owned())))
            .with_producer_id(ProducerId(status.producer.producer_id))
            .with_transaction_state(name(status.phase))
    });
    response.with_transaction_states(states.collect())
}

// --- DescribeTransactions ----------------------------------------------------------------------------

/// Answers DescribeTransactions.
///
/// # Errors
/// If the request cannot be decoded.
pub fn describe(call: Call<'_>) -> Result<Reply, Malformed> {
    const API: ApiKey = ApiKey::DescribeTransactions;
    let request: DescribeTransactionsRequest = call.decode("DescribeTransactions")?;
    let (version, caller, log) = (call.version, Arc::clone(call.caller), call.api.log.clone());
    let mut seen = BTreeSet::new();
    let wants_reasons = request.unknown_tagged_fields.contains_key(&LOGGED_REASON_TAG);
    let mut ids = request.transactional_ids;
    ids.retain(|id| seen.insert(id.clone()));
    let requested = ids.iter().filter(|id| !id.is_empty()).map(|id| Arc::from(id.as_str())).collect();
    Ok(call.answer(Request::DescribeTransactions(requested), move |response| {
        let states = match response {
            Response::DescribedTransactions(described) => {
                let mut states = log.read(|machine| described_states(&ids, described, machine));
                for state in states.iter_mut().filter(|state| wants_reasons && state.error_code == 0) {
                    let reason = log.logged_reason(&state.transactional_id);
                    state.unknown_tagged_fields.extend(reason.map(|it| (LOGGED_REASON_TAG, it.name().into())));
                }
                states
            }
            Response::Refused(refusal) => {
                let one = |id: &TransactionalId| refused(id, errors::code(refusal, API, version, &caller));
                ids.iter().map(one).collect()
            }
            _ => return None,
        };
        Some(encode(&DescribeTransactionsResponse::default().with_transaction_states(states), version))
    }))
}

fn refused(id: &TransactionalId, code: i16) -> DescribedState {
    DescribedState::default().with_transactional_id(id.clone()).with_error_code(code)
}

fn described_states(
    ids: &[TransactionalId],
    described: Vec<Option<DescribedTransaction>>,
    machine: &Machine,
) -> Vec<DescribedState> {
    let mut described = described.into_iter();
    let mut one = |id: &TransactionalId| {
        if id.is_empty() {
            return refused(id, told(E::InvalidRequest, ApiKey::DescribeTransactions));
        }
        let Some(one) = described.next().flatten() else {
            return refused(id, told(E::TransactionalIdNotFound, ApiKey::DescribeTransactions));
        };
        let status = one.standing;
        let started = status.since_ms.filter(|_| status.phase == Phase::Ongoing);
        DescribedState::default()
            .with_transactional_id(id.clone())
            .with_transaction_state(name(status.phase))
            .with_transaction_timeout_ms(one.timeout_ms)
            .with_transaction_start_time_ms(started.unwrap_or(-1))
            .with_producer_id(ProducerId(status.producer.producer_id))
            .with_producer_epoch(status.producer.epoch)
            .with_topics(topics(&one.partitions, machine))
    };
    ids.iter().map(&mut one).collect()
}

/// Groups partitions by topic, and skips deleted topics.
fn topics(partitions: &[TopicPartition], machine: &Machine) -> Vec<TopicData> {
    let mut by_topic: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
    for of in partitions {
        by_topic.entry(of.topic).or_default().push(of.partition);
    }
    let one = |(id, partitions): (TopicId, Vec<i32>)| {
        let name = TopicName(StrBytes::from_string(machine.topics().get(id)?.name.clone()));
        Some(TopicData::default().with_topic(name).with_partitions(partitions))
    };
    by_topic.into_iter().filter_map(one).collect()
}

// --- DescribeProducers -------------------------------------------------------------------------------

/// Answers DescribeProducers.
///
/// # Errors
/// If the request cannot be decoded.
pub fn producers(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: DescribeProducersRequest = call.decode("DescribeProducers")?;
    let (api, version) = (call.api.clone(), call.version);
    Ok(Reply::later(async move {
        // This scans all producers, so use a blocking thread.
        let answer = tokio::task::spawn_blocking(move || written(&api, request)).await.map_err(|_| Close::Internal)?;
        Ok(encode(&answer, version))
    }))
}

fn written(api: &Api, request: DescribeProducersRequest) -> DescribeProducersResponse {
    let role = api.cluster.standing();
    let mut requested: BTreeMap<TopicName, BTreeSet<i32>> = BTreeMap::new();
    for topic in request.topics {
        requested.entry(topic.name).or_default().extend(topic.partition_indexes);
    }
    let (located, all, open) =
        api.log.read(|machine| (located(&requested, machine), machine.producers().clone(), machine.open().clone()));
    let mut found = by_partition(&all, &open, located.values().copied().collect_tree());
    let leads = match role {
        PartitionRole::Leads(epoch) if api.cluster.leased() == Some(epoch) => true,
        PartitionRole::Follows(_) => false,
        // Another node may have been elected meanwhile, and there may be newer records.
        PartitionRole::Leads(_) | PartitionRole::Away(_) => {
            found.clear();
            return answer(requested, |_, _| Err(E::NotLeaderOrFollower));
        }
    };
    answer(requested, |name, number| {
        if check_name(name).is_err() {
            return Err(E::InvalidTopicException);
        }
        match located.get(&(name.clone(), number)) {
            Some(of) => Ok(found.remove(of).unwrap_or_default().into_values().collect()),
            None if leads => Err(E::UnknownTopicOrPartition),
            // This follower may not have applied the topic's creation yet.
            None => Err(E::NotLeaderOrFollower),
        }
    })
}

fn located(
    requested: &BTreeMap<TopicName, BTreeSet<i32>>,
    machine: &Machine,
) -> BTreeMap<(TopicName, i32), TopicPartition> {
    let of_topic = |(name, numbers): (&TopicName, &BTreeSet<i32>)| {
        let topic = machine.topics().readable_named(name)?;
        let exists = |number: &i32| usize::try_from(*number).is_ok_and(|number| number < topic.partitions.len());
        let located = numbers.iter().copied().filter(exists);
        let of = |partition| ((name.clone(), partition), TopicPartition { topic: topic.id, partition });
        Some(located.map(of).collect::<Vec<_>>())
    };
    requested.iter().filter_map(of_topic).flatten().collect_tree()
}

/// Collects the producers of the `wanted` partitions in a single pass over all producers.
fn by_partition(
    all: &Producers,
    open: &Open,
    wanted: BTreeSet<TopicPartition>,
) -> BTreeMap<TopicPartition, BTreeMap<i64, ProducerState>> {
    let mut found: BTreeMap<TopicPartition, BTreeMap<i64, ProducerState>> = BTreeMap::new();
    for (id, producer) in all.iter() {
        for (of, state) in producer.partitions.iter().filter(|(of, _)| wanted.contains(of)) {
            found.entry(*of).or_default().insert(id, producer_state(id, state));
        }
    }
    for transaction in open.iter() {
        let id = transaction.producer.producer_id;
        for (of, open) in transaction.partitions.iter().filter(|(of, _)| wanted.contains(of)) {
            let state = producer_state(id, &open.sequences).with_current_txn_start_offset(open.first_offset.0);
            found.entry(*of).or_default().insert(id, state);
        }
    }
    found
}

fn producer_state(id: i64, state: &PartitionProducer) -> ProducerState {
    ProducerState::default()
        .with_producer_id(ProducerId(id))
        .with_producer_epoch(i32::from(state.epoch))
        .with_last_sequence(state.last_sequence().unwrap_or(-1))
        .with_last_timestamp(state.batches.back().map_or(-1, |batch| batch.timestamp_ms))
        .with_coordinator_epoch(-1)
        .with_current_txn_start_offset(-1)
}

fn answer(
    requested: BTreeMap<TopicName, BTreeSet<i32>>,
    mut producers_of: impl FnMut(&TopicName, i32) -> Result<Vec<ProducerState>, E>,
) -> DescribeProducersResponse {
    let topics = requested.into_iter().map(|(name, numbers)| {
        let mut one = |number| {
            let out = PartitionResponse::default().with_partition_index(number).with_error_message(None);
            match producers_of(&name, number) {
                Ok(producers) => out.with_active_producers(producers),
                Err(error) => out.with_error(told(error, ApiKey::DescribeProducers)),
            }
        };
        let partitions = numbers.into_iter().map(&mut one).collect();
        TopicResponse::default().with_name(name).with_partitions(partitions)
    });
    let topics = topics.collect();
    DescribeProducersResponse::default().with_topics(topics)
}

#[cfg(test)]
mod tests;
