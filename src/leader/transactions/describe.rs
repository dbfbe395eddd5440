//! Handles ListTransactions and DescribeTransactions.
//!
//! The responses combine the replicated state with the leader's open stages, both taken at the same moment. Cloning the
//! replicated part is cheap, so listing a very large number of ids does not block other requests.

use std::sync::Arc;

use super::Transactions;
use super::stage::Stage;
use crate::leader::EventContext;
pub use crate::leader::request::transactions::{DescribedTransaction, ListedTransactions};
use crate::leader::request::transactions::{Held, standing};
use crate::leader::request::{Response, Token};
use crate::state::transactions::Phase;
use crate::types::trees::CollectTree;

fn held(stage: &Stage) -> Held {
    Held { producer: stage.producer, opened_ms: stage.is_live().then_some(stage.opened_wall_ms) }
}

impl Transactions {
    /// Handles ListTransactions.
    pub fn list_transactions(&self, cx: &mut EventContext<'_>, token: Token) {
        let staged = self.staged();
        let held = staged.filter_map(|(id, transaction)| Some((id.clone(), held(transaction.stage.as_deref()?))));
        let listed = ListedTransactions { known: cx.machine.transactions().clone(), held: held.collect_tree() };
        cx.reply(token, Response::Transactions(Box::new(listed)));
    }

    /// Handles DescribeTransactions.
    pub fn describe_transactions(&self, cx: &mut EventContext<'_>, token: Token, ids: &[Arc<str>]) {
        let one = |id: &Arc<str>| {
            let state = cx.machine.transactions().get(id)?;
            let stage = self.by_id.get(id).and_then(|transaction| transaction.stage.as_deref());
            let standing = standing(state, stage.map(held));
            let open = stage.filter(|_| standing.phase == Phase::Ongoing);
            let partitions = open.map(|stage| stage.partitions().into_iter().collect()).unwrap_or_default();
            Some(DescribedTransaction { standing, timeout_ms: state.timeout_ms, partitions })
        };
        let described = ids.iter().map(one).collect();
        cx.reply(token, Response::DescribedTransactions(described));
    }
}
