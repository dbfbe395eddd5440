//! Handles ListTransactions and DescribeTransactions.
//!
//! The responses combine the replicated state with the leader's open stages, both taken at the same moment. Cloning the
//! replicated part is cheap, so listing a very large number of ids does not block other requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::stage::Stage;
use crate::leader::request::{Response, Token};
use crate::leader::{EventContext, Leader};
use crate::state::transactions::{Phase, TransactionalId, Transactions};
use crate::types::{ProducerIdAndEpoch, TopicPartition};

// The names of earlier releases.
#[doc(hidden)]
pub use self::TransactionStatus as Standing;

/// A summary of an id's stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Held {
    producer: ProducerIdAndEpoch,
    /// When it was opened (wall clock); `None` if it is abort-only.
    opened_ms: Option<i64>,
}

/// A snapshot of all transactional ids.
#[derive(Clone, Debug, PartialEq)]
pub struct ListedTransactions {
    known: Transactions,
    held: BTreeMap<Arc<str>, Held>,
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

impl ListedTransactions {
    /// Iterates over all ids and their status.
    pub fn iter(&self) -> impl Iterator<Item = (&str, TransactionStatus)> {
        self.known.iter().map(|(id, state)| (id, standing(state, self.held.get(id).copied())))
    }
}

fn standing(state: &TransactionalId, held: Option<Held>) -> TransactionStatus {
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

fn held(stage: &Stage) -> Held {
    Held { producer: stage.producer, opened_ms: stage.is_live().then_some(stage.opened_wall_ms) }
}

impl Leader {
    /// Handles ListTransactions.
    pub(in crate::leader) fn list_transactions(&self, cx: &mut EventContext<'_>, token: Token) {
        let staged = self.transactions.by_id.iter();
        let held = staged.filter_map(|(id, transaction)| Some((id.clone(), held(transaction.stage.as_ref()?))));
        let listed = ListedTransactions { known: cx.machine.transactions().clone(), held: held.collect() };
        cx.reply(token, Response::Transactions(Box::new(listed)));
    }

    /// Handles DescribeTransactions.
    pub(in crate::leader) fn describe_transactions(&self, cx: &mut EventContext<'_>, token: Token, ids: &[Arc<str>]) {
        let one = |id: &Arc<str>| {
            let state = cx.machine.transactions().get(id)?;
            let stage = self.transactions.by_id.get(id).and_then(|transaction| transaction.stage.as_ref());
            let standing = standing(state, stage.map(held));
            let open = stage.filter(|_| standing.phase == Phase::Ongoing);
            let partitions = open.map(|stage| stage.partitions().into_iter().collect()).unwrap_or_default();
            Some(DescribedTransaction { standing, timeout_ms: state.timeout_ms, partitions })
        };
        let described = ids.iter().map(one).collect();
        cx.reply(token, Response::DescribedTransactions(described));
    }
}
