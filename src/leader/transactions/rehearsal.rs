//! `katomic txn abort --next-commit`: gives an id's next commit the abortable error, as a power cut can.
//!
//! The order is kept only in this leader's memory. It outlasts aborts and InitProducerId, and fences no producer.

use std::sync::Arc;

use super::aborts::AbortCause;
use super::queue::TransactionHandler;
use super::stage::steps::Steps;
use super::{Queued, Transactions};
use crate::leader::EventContext;
use crate::leader::request::{Caller, EndTxn, Request, Token};
use crate::state::Machine;
use crate::types::Refusal;

impl Transactions {
    /// Orders the abort of a known id's next commit.
    pub fn abort_next_commit(&mut self, machine: &Machine, id: &str) -> Result<(), Refusal> {
        machine.transactions().get(id).ok_or(Refusal::InvalidProducerIdMapping)?;
        self.rehearsals.insert(id.into());
        Ok(())
    }
}

impl TransactionHandler<'_> {
    /// Aborts the transaction of a validated commit. Returns whether the commit was queued until the log has the abort,
    /// without which the next leader could still commit a logged transaction.
    pub(super) fn rehearse_abort(
        &mut self,
        cx: &mut EventContext<'_>,
        id: &Arc<str>,
        (caller, token): (&Caller, Token),
        request: &EndTxn,
    ) -> bool {
        // The retry of an earlier commit keeps its result.
        if self.transactions.stage_mut(id).is_none() {
            return false;
        }
        self.transactions.rehearsals.remove(id);
        self.stage_handler().abort_stage(cx, id, AbortCause::Rehearsal);
        let transaction = self.transactions.entry(id);
        let waits = transaction.stage.as_deref().and_then(|stage| stage.place.steps()).is_some_and(Steps::is_writing);
        if waits {
            let request = Request::EndTxn(request.clone());
            transaction.queue.push_front(Queued { caller: caller.clone(), token, request });
        }
        waits
    }
}
