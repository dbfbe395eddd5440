//! Acknowledges what stages hold, aborts and closes them, and runs their timers.

use std::sync::Arc;

use super::Transactions;
use super::aborts::AbortCause;
use super::stage::{Begin, Stage, UNSENT, WaitingAck};
use crate::config::limits;
use crate::leader::produce::sequences::Admission;
use crate::leader::proposals::Proposals;
use crate::leader::request::{Response, Token};
use crate::leader::{EventContext, LeaderSettings, LeaderStats};
use crate::types::Refusal;

/// Changes open transactions and writes them to the log. It knows nothing of groups and outbox workers.
pub(in crate::leader) struct StageHandler<'a> {
    pub transactions: &'a mut Transactions,
    pub proposals: &'a mut Proposals,
    pub admission: &'a mut Admission,
    pub stats: &'a mut LeaderStats,
    pub settings: &'a LeaderSettings,
}

impl StageHandler<'_> {
    /// Acknowledges a staged request once the log has what it staged. In memory, that needs only the begin marker and
    /// the standby, if the stage has them.
    pub(super) fn acknowledge(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>, token: Token, response: Response) {
        let stage = self.transactions.by_id.get_mut(id).and_then(|transaction| transaction.stage.as_deref_mut());
        match stage {
            Some(stage) if !stage.place.is_memory() => self.acknowledge_applied(cx, id, token, response),
            Some(stage) if stage.streamed.is_some() || matches!(stage.begin, Begin::Proposed(_)) => {
                if stage.acks.len() >= limits::QUEUED_PER_TRANSACTIONAL_ID_MAX {
                    return cx.reply(token, Response::Refused(Refusal::Overloaded));
                }
                stage.acks.push_back(WaitingAck { number: UNSENT, token, response });
                self.advance_acks(cx, id);
            }
            Some(stage) => {
                (stage.acknowledged, stage.active_ms) = (true, cx.now.mono_ms);
                cx.reply(token, response);
            }
            None => cx.reply(token, response),
        }
    }

    /// Removes the stage of a transaction that has ended or never began.
    pub(super) fn close_stage(&mut self, id: &str) -> Option<Box<Stage>> {
        if self.transactions.by_id.get(id)?.live().is_some() {
            self.transactions.unlist(id);
        }
        self.transactions.free_aborted_offsets(id);
        self.transactions.drop_from_standby(id);
        let stage = self.transactions.by_id.get_mut(id)?.stage.take()?;
        self.transactions.staged.remove(id);
        self.admission.ended(stage.producer.producer_id);
        Some(stage)
    }

    /// Aborts a live stage, unless its EndTxn or InitProducerId is in flight.
    pub(super) fn abort_stage(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>, cause: AbortCause) {
        let Some(transaction) = self.transactions.by_id.get(id) else { return };
        if transaction.live().is_none() || transaction.pending_end.is_some() {
            return;
        }
        self.transactions.abort(id, cause);
        self.transactions.aborts.report(id, cause);
        self.stats.timed_out += u64::from(cause == AbortCause::TimedOut);
        self.write_step(cx, id);
    }

    /// Aborts the transactions whose timeout has passed. Their producers are not fenced.
    pub fn abort_expired(&mut self, cx: &mut EventContext<'_>) {
        while let Some(&(deadline_ms, number)) = self.transactions.deadlines.first() {
            if deadline_ms > cx.now.mono_ms {
                return;
            }
            self.transactions.deadlines.pop_first();
            if let Some(id) = self.transactions.by_number.get(&number).cloned() {
                self.abort_stage(cx, &id, AbortCause::TimedOut);
            }
        }
    }

    /// Runs the timers that are due: timeouts, moves, and the drain or the sweep of grants.
    pub fn run_timers(&mut self, cx: &mut EventContext<'_>) {
        self.abort_expired(cx);
        self.move_silent(cx);
        if self.transactions.drain.due_ms.is_some_and(|due_ms| due_ms <= cx.now.mono_ms) {
            self.drain(cx);
        } else if self.transactions.placement.sweep_ms.is_some_and(|due_ms| due_ms <= cx.now.mono_ms) {
            self.revoke_grants(cx);
        }
    }
}
