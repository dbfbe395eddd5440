//! The begin marker: a small entry that records the start of an in-memory TV1 transaction.
//!
//! The acknowledgement of every write waits until the marker is applied. TV1 transactions share an epoch, so only the
//! marker lets a new leader distinguish the EndTxn of a lost transaction from a retry of the previous EndTxn.
//!
//! The commit names its marker and removes it, so a transaction cannot commit twice.

use std::sync::Arc;

use super::Transactions;
use super::aborts::AbortCause;
use super::queue::TransactionHandler;
use super::stage::Begin;
use crate::leader::request::Response;
use crate::leader::{EventContext, Ticket};
use crate::state::command::Outcome;
use crate::types::{LogIndex, Refusal};

impl TransactionHandler<'_> {
    /// Sends the acknowledgements that waited for the marker.
    pub fn begin_applied(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>, index: LogIndex, outcome: &Outcome) {
        if let Outcome::Staged(Err(refusal)) = outcome {
            return self.begin_failed(cx, id, *refusal);
        }
        self.stats.raft_entries += 1;
        if let Some(stage) = self.transactions.entry(id).stage.as_deref_mut() {
            stage.begin = Begin::Applied(index);
            stage.active_ms = cx.now.mono_ms;
        }
        self.stage_handler().advance_acks(cx, id);
        self.move_if_large(cx, id);
        self.run_queue(cx, id);
    }

    /// Handles a marker that was discarded or refused. If part of the transaction was acknowledged, it moves to the
    /// log or, without a standby, is aborted. Otherwise it never began, or goes on as a logged one after an early Add.
    pub fn begin_failed(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>, refusal: Refusal) {
        if let Some(stage) = self.transactions.entry(id).stage.as_deref_mut() {
            stage.begin = Begin::Absent;
            stage.acks.drain(..).for_each(|ack| cx.reply(ack.token, Response::Refused(refusal)));
            if stage.acknowledged && stage.streamed.is_some() {
                // It began as TV2, so its grant and the standby cover it until the log has it.
                self.stage_handler().move_to_log(cx, id);
            } else if stage.acknowledged || !stage.place.is_memory() {
                // A stage with steps was aborted meanwhile, and the log gets that abort.
                self.stage_handler().abort_stage(cx, id, AbortCause::EntryLost);
            } else {
                let aborted = stage.aborted;
                self.stage_handler().recover(cx, id);
                aborted.into_iter().for_each(|cause| self.transactions.abort(id, cause));
            }
        }
        self.run_queue(cx, id);
    }
}

impl Transactions {
    /// Handles a marker that timed out. The id is blocked until the result is known or the term ends.
    pub fn begin_timed_out(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>, ticket: Ticket) {
        if let Some(stage) = self.entry(id).stage.as_deref_mut() {
            stage.begin = Begin::Unknown(ticket);
            stage.acks.drain(..).for_each(|ack| cx.reply(ack.token, Response::Refused(Refusal::FateUnknown)));
        }
        self.refuse_queue(cx, id, Refusal::FateUnknown);
    }
}
