//! Classifies requests. A new request does not compile until it is classified.

use std::sync::Arc;

use super::queues::{QueueRequest, ShareRequest};
use super::{AtomicWrite, Request};
use crate::state::command::Batch;

impl Request {
    /// Returns whether the request adds proposals of its own. Group membership has a separate bound.
    pub(crate) fn may_propose(&self) -> bool {
        match self {
            Self::JoinGroup(_)
            | Self::SyncGroup(_)
            | Self::Heartbeat(_)
            | Self::LeaveGroup(_)
            | Self::ConsumerGroupHeartbeat(_)
            | Self::OffsetFetch(_)
            | Self::DescribeGroups(_)
            | Self::DescribeConsumerGroups(_)
            | Self::ListTransactions
            | Self::AbortDenied(..)
            | Self::DescribeTransactions(_) => false,
            Self::Produce(_)
            | Self::InitProducerId(_)
            | Self::AddPartitionsToTxn(_)
            | Self::AddOffsetsToTxn(_)
            | Self::TxnOffsetCommit(_)
            | Self::EndTxn(_)
            | Self::OffsetCommit(_)
            | Self::DeleteGroups(_)
            | Self::DeleteOffsets(_)
            | Self::CreateTopics(_)
            | Self::DeleteTopics(_)
            | Self::DeleteRecords(_)
            | Self::CreatePartitions(_)
            | Self::AlterConfigs(_)
            | Self::Archive(_)
            | Self::RaiseTieredOffsets(_)
            | Self::Link(_)
            | Self::LinkUpdate(..)
            | Self::Security(_) => true,
            Self::Atomic(atomic) => atomic.writes.is_some(),
            Self::Queue(request) => match &**request {
                QueueRequest::Group(_, ShareRequest::Heartbeat(beat)) => beat.epoch == 0,
                QueueRequest::Group(_, ShareRequest::Acquire(_))
                | QueueRequest::Describe(_)
                | QueueRequest::Disconnected(_) => false,
                QueueRequest::Jobs(atomic, _) => atomic.writes.is_some(),
                QueueRequest::Group(..) | QueueRequest::Configure(_) | QueueRequest::Letters(_) => true,
            },
        }
    }

    /// Returns whether the request is refused on a full disk. Deletions and config changes are not, because they can
    /// free space, and neither are the requests that keep group members alive.
    pub(crate) fn takes_space(&self) -> bool {
        match self {
            Self::Produce(_)
            | Self::InitProducerId(_)
            | Self::AddPartitionsToTxn(_)
            | Self::AddOffsetsToTxn(_)
            | Self::TxnOffsetCommit(_)
            | Self::EndTxn(_)
            | Self::OffsetCommit(_)
            | Self::CreateTopics(_)
            | Self::CreatePartitions(_) => true,
            Self::Atomic(atomic) => atomic.writes.is_some(),
            Self::Link(change) => change.takes_space(),
            Self::Queue(_) => self.record_bytes() > 0,
            Self::LinkUpdate(..)
            | Self::JoinGroup(_)
            | Self::SyncGroup(_)
            | Self::Heartbeat(_)
            | Self::LeaveGroup(_)
            | Self::ConsumerGroupHeartbeat(_)
            | Self::OffsetFetch(_)
            | Self::DescribeGroups(_)
            | Self::DescribeConsumerGroups(_)
            | Self::DeleteGroups(_)
            | Self::DeleteOffsets(_)
            | Self::DeleteTopics(_)
            | Self::DeleteRecords(_)
            | Self::AlterConfigs(_)
            | Self::ListTransactions
            | Self::Archive(_)
            | Self::RaiseTieredOffsets(_)
            | Self::Security(_)
            | Self::AbortDenied(..)
            | Self::DescribeTransactions(_) => false,
        }
    }

    /// Returns the size of the batches that the request carries.
    pub(crate) fn record_bytes(&self) -> usize {
        let of_atomic =
            |atomic: &AtomicWrite| atomic.writes.iter().flat_map(|it| &it.batches).map(Batch::size_bytes).sum();
        match self {
            Self::Produce(produce) => produce.batches.iter().map(|(_, batch)| batch.size_bytes()).sum(),
            Self::Atomic(atomic) => of_atomic(atomic),
            Self::Queue(request) => match &**request {
                QueueRequest::Jobs(atomic, _) => of_atomic(atomic),
                QueueRequest::Letters(letters) => letters.batch.size_bytes(),
                _ => 0,
            },
            Self::Link(change) => change.batches().iter().map(Batch::size_bytes).sum(),
            _ => 0,
        }
    }

    /// Returns the transactional id, if the request belongs to a transaction.
    pub(crate) fn transactional_id(&self) -> Option<&Arc<str>> {
        match self {
            Self::Produce(produce) => produce.transactional_id.as_ref(),
            Self::InitProducerId(init) => init.transactional_id.as_ref(),
            Self::AddPartitionsToTxn(add) => Some(&add.transactional_id),
            Self::AddOffsetsToTxn(add) => Some(&add.transactional_id),
            Self::TxnOffsetCommit(commit) => Some(&commit.transactional_id),
            Self::AbortDenied(id, _) => Some(id),
            Self::EndTxn(end) => Some(&end.transactional_id),
            Self::JoinGroup(_)
            | Self::SyncGroup(_)
            | Self::Heartbeat(_)
            | Self::LeaveGroup(_)
            | Self::ConsumerGroupHeartbeat(_)
            | Self::OffsetCommit(_)
            | Self::OffsetFetch(_)
            | Self::DescribeGroups(_)
            | Self::DescribeConsumerGroups(_)
            | Self::DeleteGroups(_)
            | Self::DeleteOffsets(_)
            | Self::CreateTopics(_)
            | Self::DeleteTopics(_)
            | Self::DeleteRecords(_)
            | Self::CreatePartitions(_)
            | Self::AlterConfigs(_)
            | Self::ListTransactions
            | Self::Archive(_)
            | Self::RaiseTieredOffsets(_)
            | Self::Security(_)
            | Self::Atomic(_)
            | Self::Queue(_)
            | Self::Link(_)
            | Self::LinkUpdate(..)
            | Self::DescribeTransactions(_) => None,
        }
    }
}
