//! Chooses between commit order and send order for a batch, and admits a batch in send order.
//!
//! Such a batch is appended by its step, and apply checks its sequences (`state/open.rs`). So the leader keeps no copy
//! of the batches in flight, and infers no retry or gap. A transaction's first batch in a partition fixes the order
//! there, whatever happens to the setting afterwards.

use std::sync::Arc;

use super::stages::StageHandler;
use super::{Transactions, TxnCaller};
use crate::leader::EventContext;
use crate::leader::produce::sequences::staged;
use crate::leader::request::{Acked, Produce, Token};
use crate::state::Machine;
use crate::state::command::FeatureLevel;
use crate::types::settings::{DEFAULT_TXN_ORDER, TXN_ORDER};
use crate::types::{RecordBatch, Refusal, TopicPartition};

impl StageHandler<'_> {
    /// Queues a batch of a live, logged stage for its next step. `part` names its place in a response, which gets its
    /// offset when the step is applied. If the broker aborts the transaction before that, the result here stays.
    pub(super) fn append_batch(
        &mut self,
        cx: &mut EventContext<'_>,
        id: &Arc<str>,
        (txn_caller, part): (TxnCaller, (Token, usize)),
        (at, batch): (TopicPartition, &RecordBatch),
    ) -> Result<Acked, Refusal> {
        let is_first = self.transactions.live(id).is_some_and(|stage| stage.has_send_order(at).is_none());
        // Apply accepts any first sequence of such a producer, whose topic may have been deleted and created again.
        if is_first && batch.base_sequence() != 0 && cx.machine.producers().at(batch.producer_id(), at).is_none() {
            // A TV2 transaction begins at sequence 0, unless it continues the epoch of an aborted TV1 transaction.
            if !txn_caller.tv1 && !cx.machine.producers().may_skip(txn_caller.producer) {
                return Err(Refusal::OutOfOrderSequenceNumber);
            }
            if !self.admission.may_begin_staged(cx.now.mono_ms, at, batch) {
                return Err(Refusal::Overloaded);
            }
        }
        self.transactions.update(id, |stage| stage.append(cx.machine, at, batch, part));
        Ok(staged(cx.machine, at, batch, None))
    }
}

impl Transactions {
    /// Returns whether a transaction's first batch in this partition has send order.
    fn begins_in_send_order(&self, machine: &Machine, at: TopicPartition) -> bool {
        let Some(topic) = machine.topics().get(at.topic) else { return false };
        let given = topic.configs.get(TXN_ORDER).map(String::as_str);
        let given = given.or_else(|| machine.configs().get(DEFAULT_TXN_ORDER));
        given.map_or(self.staging.is_send_order_default, |order| order.trim() == "send")
            // An open record cannot be the original of a duplicate.
            && topic.settings.dedupe_header.is_none()
            && machine.feature_level() >= FeatureLevel::SEND_ORDER
            && !self.crowded.contains(&at)
    }

    /// Returns whether the id's next batch for this partition has send order.
    pub(super) fn has_send_order(&self, machine: &Machine, id: &str, at: TopicPartition) -> bool {
        let fixed = self.live(id).and_then(|stage| stage.has_send_order(at));
        fixed.unwrap_or_else(|| self.begins_in_send_order(machine, at))
    }

    /// Returns whether a Produce has such a batch.
    pub(super) fn appends(&self, machine: &Machine, id: &str, produce: &Produce) -> bool {
        produce.batches.iter().any(|(at, _)| self.has_send_order(machine, id, *at))
    }
}
