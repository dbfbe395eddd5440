//! Restartable transactional ids: TV1 transactions in memory without a begin marker (`docs/reference/transactions.md`).
//!
//! A commit of such an id carries a grant. Without a marker, a later leader cannot tell the retry of the last commit
//! from the commit of a lost transaction. So a TV1 grant of an earlier term fences its epoch, and the application
//! makes a new producer, which sends InitProducerId without a producer id. The grant alone decides that, whatever the
//! new leader's settings are. A leader that recovers the standby settles the grant, and so fences no producer.
//!
//! Only the committed offsets tell a fenced application whether its last commit succeeded. So an id that the operator
//! has not listed is restartable only after a commit with offsets.
//!
//! librdkafka 2 adds nothing to a transaction once it has sent the commit. An Add request, a TxnOffsetCommit or a new
//! batch therefore shows a later transaction, and lifts the fence. That transaction is aborted in the leader's memory,
//! and gets the abortable error. The abort is not logged, because the grant must stay until the client's EndTxn or a
//! new epoch: without it, the next leader could commit the rest of the transaction.

use std::sync::Arc;

use super::Transactions;
use super::aborts::AbortCause;
use super::placement::Mode;
use super::stages::StageHandler;
use crate::leader::EventContext;
use crate::leader::request::habits::{
    ADDS_NOTHING_AFTER_COMMIT, KEEPS_A_FENCED_PRODUCER, REPORTS_FENCING, RESTARTS_WHEN_FENCED,
};
use crate::leader::request::{Caller, Request, Response, Token};
use crate::state::Machine;
use crate::state::command::FeatureLevel;
use crate::types::Refusal;

impl StageHandler<'_> {
    /// Refuses a request if an earlier leader gave its id a TV1 grant, and no later transaction is known. Returns
    /// whether it did. An abort is refused too, because librdkafka also aborts a commit whose response it has missed.
    pub(super) fn fence_restartable(
        &mut self,
        cx: &mut EventContext<'_>,
        id: &Arc<str>,
        (caller, token): (&Caller, Token),
        request: &Request,
    ) -> bool {
        if cx.machine.transactions().tv1_grant(id).is_none_or(|term| term >= cx.term) || self.transactions.has_stage(id)
        {
            return false;
        }
        // After other fatal errors, WaterDrop and Spring repeat the transaction.
        let fenced = Response::Refused(Refusal::ProducerFenced);
        match request {
            Request::InitProducerId(init) if init.given.is_none() => return false,
            Request::InitProducerId(_) => cx.reply(token, fenced),
            Request::EndTxn(_) => cx.reply_confirmed(token, fenced),
            // Unless the request is invalid or repeats a committed batch, it opens an aborted stage.
            _ if caller.has(ADDS_NOTHING_AFTER_COMMIT) => return false,
            Request::Produce(produce) => {
                cx.reply(token, Response::Produced(vec![Err(Refusal::InvalidProducerEpoch); produce.batches.len()]));
            }
            _ => cx.reply(token, fenced),
        }
        self.stats.fenced += 1;
        if !std::mem::replace(&mut self.transactions.entry(id).is_fence_reported, true) {
            self.transactions.aborts.report(id, AbortCause::RestartableFenced);
        }
        true
    }
}

impl Transactions {
    /// Returns whether the TV1 commit of the id's open transaction carries a grant, if the producer is busy.
    pub(super) fn is_restartable(&self, machine: &Machine, id: &str, caller: &Caller) -> bool {
        let is_listed = || {
            self.staging.restartable_id_prefixes.iter().any(|prefix| id.starts_with(prefix))
                && caller.has(REPORTS_FENCING)
        };
        let is_worker = || {
            self.staging.is_restartable_auto
                && self.live(id).is_some_and(|stage| !stage.offsets.is_empty())
                && caller.has(RESTARTS_WHEN_FENCED)
                && !caller.has(KEEPS_A_FENCED_PRODUCER)
        };
        // A leader without this level would not fence.
        machine.feature_level() >= FeatureLevel::ATOMIC && (is_listed() || is_worker())
    }

    /// Returns whether an in-memory TV1 transaction of this id needs no begin marker.
    pub(super) fn has_tv1_grant(&self, cx: &EventContext<'_>, id: &str) -> bool {
        self.mode(cx.machine) == Mode::Auto && cx.machine.transactions().tv1_grant(id) == Some(cx.term)
    }
}
