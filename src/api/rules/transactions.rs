//! The rules of the transaction APIs. A request without Write on its transactional id never reaches the leader, where
//! it could fence or disconnect the id's producer.

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::describe_transactions_response::TransactionState;
use kafka_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{self as m, ProducerId};

use super::access::{Access, THE_CLUSTER};
use super::{Decision, group, is_visible, take_denied, topic, transaction};
use crate::api::Api;
use crate::types::acl::Operation::{ClusterAction, Describe, IdempotentWrite, Read, Write};
use crate::types::acl::ResourceType;

/// Write on the transactional id. Without one, Write on any topic or IdempotentWrite on the cluster.
pub fn init(request: &mut m::InitProducerIdRequest, access: &Access, _: &Api) -> Decision<m::InitProducerIdResponse> {
    let denied = match &request.transactional_id {
        Some(id) => access.denies(Write, transaction(id)),
        None if access.has_any(Write, ResourceType::Topic) => None,
        None => access.denies(IdempotentWrite, THE_CLUSTER),
    };
    let response = m::InitProducerIdResponse::default().with_producer_id(ProducerId(-1)).with_producer_epoch(-1);
    Decision::unless(denied, |code| response.with_error_code(code))
}

/// Write on the transactional id and on every topic. The later versions are for brokers, and need ClusterAction.
pub fn add_partitions(
    request: &mut m::AddPartitionsToTxnRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::AddPartitionsToTxnResponse> {
    let response = m::AddPartitionsToTxnResponse::default();
    if access.version >= 4 {
        return Decision::unless(access.denies(ClusterAction, THE_CLUSTER), |code| response.with_error_code(code));
    }
    let (topics, whole) =
        (&request.v3_and_below_topics, access.denies(Write, transaction(&request.v3_and_below_transactional_id)));
    let codes: Vec<_> = topics.iter().map(|of| whole.or_else(|| access.denies(Write, topic(&of.name)))).collect();
    if whole.is_none() && codes.iter().all(Option::is_none) {
        return Decision::Allow;
    }
    let results = topics.iter().zip(codes).map(|(of, code)| {
        let code = code.unwrap_or_else(|| access.code(E::OperationNotAttempted));
        let partitions = of.partitions.iter().map(|index| {
            AddPartitionsToTxnPartitionResult::default().with_partition_index(*index).with_partition_error_code(code)
        });
        AddPartitionsToTxnTopicResult::default()
            .with_name(of.name.clone())
            .with_results_by_partition(partitions.collect())
    });
    Decision::Deny(response.with_results_by_topic_v3_and_below(results.collect()))
}

/// Write on the transactional id, and Read on the group.
pub fn add_offsets(
    request: &mut m::AddOffsetsToTxnRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::AddOffsetsToTxnResponse> {
    Decision::unless(
        access
            .denies(Write, transaction(&request.transactional_id))
            .or_else(|| access.denies(Read, group(&request.group_id))),
        |code| m::AddOffsetsToTxnResponse::default().with_error_code(code),
    )
}

/// Write on the transactional id.
pub fn end(request: &mut m::EndTxnRequest, access: &Access, _: &Api) -> Decision<m::EndTxnResponse> {
    Decision::unless(access.denies(Write, transaction(&request.transactional_id)), |code| {
        m::EndTxnResponse::default().with_error_code(code)
    })
}

/// Write on the transactional id, and Read on the group and on each topic.
pub fn commit_offsets(
    request: &mut m::TxnOffsetCommitRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::TxnOffsetCommitResponse> {
    let refused = |of: &TxnOffsetCommitRequestTopic, code| {
        let partitions = of.partitions.iter().map(|part| {
            TxnOffsetCommitResponsePartition::default().with_partition_index(part.partition_index).with_error_code(code)
        });
        TxnOffsetCommitResponseTopic::default().with_name(of.name.clone()).with_partitions(partitions.collect())
    };
    let whole = access.denies(Write, transaction(&request.transactional_id));
    if let Some(code) = whole.or_else(|| access.denies(Read, group(&request.group_id))) {
        let topics = request.topics.iter().map(|of| refused(of, code)).collect();
        return Decision::Deny(m::TxnOffsetCommitResponse::default().with_topics(topics));
    }
    let denied = take_denied(&mut request.topics, |of| access.denies(Read, topic(&of.name)), refused);
    Decision::adding(denied, |response| &mut response.topics)
}

/// Describe on each transactional id. Topics without Describe are left out.
pub fn describe(
    request: &mut m::DescribeTransactionsRequest,
    access: &Access,
    _: &Api,
) -> Decision<m::DescribeTransactionsResponse> {
    let denied = take_denied(
        &mut request.transactional_ids,
        |id| access.denies(Describe, transaction(id)),
        |id, code| TransactionState::default().with_transactional_id(id.clone()).with_error_code(code),
    );
    let access = access.clone();
    Decision::amend(move |response: &mut m::DescribeTransactionsResponse| {
        for state in &mut response.transaction_states {
            state.topics.retain(|of| is_visible(&access, &of.topic));
        }
        response.transaction_states.extend(denied);
    })
}

/// Lists the transactional ids with Describe.
pub fn list(_: &mut m::ListTransactionsRequest, access: &Access, _: &Api) -> Decision<m::ListTransactionsResponse> {
    let access = access.clone();
    Decision::amend(move |response: &mut m::ListTransactionsResponse| {
        response.transaction_states.retain(|of| access.sees(Describe, transaction(&of.transactional_id)))
    })
}
