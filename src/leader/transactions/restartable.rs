//! Restartable transactional ids: TV1 transactions in memory without a begin marker (`docs/transactions.md`).
//!
//! Each commit of such an id carries a grant. Without a marker, a later leader cannot tell the retry of the last commit
//! from the commit of a lost transaction. So a TV1 grant of an earlier term fences its epoch, and the application
//! makes a new producer. The grant alone decides that, whatever the new leader's settings are. A leader that recovers
//! the standby removes the grant before it serves, and so fences no producer.

use std::sync::Arc;

use super::Transactions;
use super::aborts::AbortCause;
use super::placement::Mode;
use super::stages::StageHandler;
use crate::leader::EventContext;
use crate::leader::request::software::Library;
use crate::leader::request::{Caller, Request, Response, Token};
use crate::state::Machine;
use crate::state::command::FeatureLevel;
use crate::types::Refusal;

impl StageHandler<'_> {
    /// Refuses a request if an earlier leader gave its id a TV1 grant. Returns whether it did. Only the InitProducerId
    /// of a new producer passes.
    pub(super) fn fence_restartable(
        &mut self,
        cx: &mut EventContext<'_>,
        id: &Arc<str>,
        token: Token,
        request: &Request,
    ) -> bool {
        if cx.machine.transactions().tv1_grant(id).is_none_or(|term| term >= cx.term) {
            return false;
        }
        let fenced = Response::Refused(Refusal::ProducerFenced);
        match request {
            Request::InitProducerId(init) if init.given.is_none() => return false,
            Request::Produce(produce) => {
                cx.reply(token, Response::Produced(vec![Err(Refusal::InvalidProducerEpoch); produce.batches.len()]));
            }
            Request::EndTxn(_) => cx.reply_confirmed(token, fenced),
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
    /// Returns whether the TV1 commits of this id and client carry a grant while the producer is busy.
    pub(super) fn is_restartable(&self, machine: &Machine, id: &str, caller: &Caller) -> bool {
        // A leader without this level would not fence.
        machine.feature_level() >= FeatureLevel::ATOMIC
            && self.staging.restartable_id_prefixes.iter().any(|prefix| id.starts_with(prefix))
            && matches!(caller.library(), Library::Librdkafka | Library::Java)
    }

    /// Returns whether an in-memory TV1 transaction of this id needs no begin marker.
    pub(super) fn has_tv1_grant(&self, cx: &EventContext<'_>, id: &str) -> bool {
        self.mode(cx.machine) == Mode::Auto && cx.machine.transactions().tv1_grant(id) == Some(cx.term)
    }
}
