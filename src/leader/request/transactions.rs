//! The responses to ListTransactions and DescribeTransactions.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::state::transactions::{Phase, TransactionalId, Transactions};
use crate::types::{ProducerIdAndEpoch, TopicPartition};

/// A summary of an id's stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::leader) struct Held {
    pub(in crate::leader) producer: ProducerIdAndEpoch,
    /// When it was opened (wall clock); `None` if it is abort-only.
    pub(in crate::leader) opened_ms: Option<i64>,
}

/// A snapshot of all transactional ids.
#[derive(Clone, Debug, PartialEq)]
pub struct ListedTransactions {
    pub(in crate::leader) known: Transactions,
    pub(in crate::leader) held: BTreeMap<Arc<str>, Held>,
}

impl ListedTransactions {
    /// Iterates over all ids and their status.
    pub fn iter(&self) -> impl Iterator<Item = (&str, TransactionStatus)> {
        self.known.iter().map(|(id, state)| (id, standing(state, self.held.get(id).copied())))
    }
}

/// The status of one transactional id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionStatus {
    /// The current producer id and epoch.
    pub producer: ProducerIdAndEpoch,
    /// The transaction state, as Kafka names it.
    pub phase: Phase,
    /// When the open transaction began, or the last one ended (wall clock, ms); `None` for [`Phase::Empty`].
    pub since_ms: Option<i64>,
}

/// A transactional id in a DescribeTransactions response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedTransaction {
    /// Its status.
    pub standing: TransactionStatus,
    /// The timeout of its transactions.
    pub timeout_ms: i32,
    /// The partitions of its open transaction.
    pub partitions: Vec<TopicPartition>,
}

pub(in crate::leader) fn standing(state: &TransactionalId, held: Option<Held>) -> TransactionStatus {
    let held = held.filter(|held| held.producer == state.producer);
    let (phase, since_ms) = match held {
        Some(Held { opened_ms: Some(opened_ms), .. }) => (Phase::Ongoing, Some(opened_ms)),
        Some(Held { opened_ms: None, .. }) => (Phase::CompleteAbort, Some(state.last_used_ms)),
        None => match state.ended() {
            Phase::Empty => (Phase::Empty, None),
            ended => (ended, Some(state.last_used_ms)),
        },
    };
    TransactionStatus { producer: state.producer, phase, since_ms }
}
