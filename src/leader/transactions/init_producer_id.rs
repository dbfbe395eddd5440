//! Handles InitProducerId (KIP-360).
//!
//! Each request is one entry. The producer id and epoch are computed when it is applied, so two racing requests get
//! different epochs. For a transactional id, the request waits for an EndTxn in flight and aborts the open transaction.

use std::sync::Arc;

use super::stages::StageHandler;
use super::{PendingEndKind, PendingEndTxn};
use crate::leader::EventContext;
use crate::leader::groups::offsets::Fetches;
use crate::leader::proposals::{Proposals, Purpose};
use crate::leader::request::{InitProducerId, Response, Token};
use crate::state::command::{self, Command, Outcome};
use crate::types::Refusal;

/// Handles InitProducerId without a transactional id.
pub(in crate::leader) fn init_idempotent(
    cx: &mut EventContext<'_>,
    proposals: &mut Proposals,
    token: Token,
    request: &InitProducerId,
) {
    let command =
        command::InitProducerId { transactional_id: None, timeout_ms: request.timeout_ms, given: request.given };
    proposals.propose(cx, Command::InitProducerId(command), Purpose::ProducerId(token));
}

impl StageHandler<'_> {
    /// Handles InitProducerId with a transactional id.
    pub(super) fn init_transactional(
        &mut self,
        cx: &mut EventContext<'_>,
        id: &Arc<str>,
        token: Token,
        request: &InitProducerId,
    ) {
        if !(1..=self.settings.transaction_max_timeout_ms).contains(&request.timeout_ms) {
            return cx.reply(token, Response::Refused(Refusal::InvalidTransactionTimeout));
        }
        let command = command::InitProducerId {
            transactional_id: Some(id.to_string()),
            timeout_ms: request.timeout_ms,
            given: request.given,
        };
        let ticket = self.proposals.propose(cx, Command::InitProducerId(command), Purpose::PendingEndTxn(id.clone()));
        let transaction = self.transactions.entry(id);
        let (kind, waiters, proposed_ms) = (PendingEndKind::Init, vec![token], cx.now.mono_ms);
        transaction.pending_end =
            Some(Box::new(PendingEndTxn { ticket, kind, waiters, held: Vec::new(), proposed_ms, unknown: false }));
        transaction.activity.reset();
        self.transactions.stop_clock(id);
    }

    /// Handles an applied InitProducerId. A new producer id or epoch ends the open stage; a retry leaves it unchanged.
    pub(super) fn init_applied(
        &mut self,
        cx: &mut EventContext<'_>,
        id: &Arc<str>,
        outcome: &Outcome,
    ) -> (Fetches, Response) {
        let Outcome::ProducerId(result) = outcome else { unreachable!("InitProducerId has a ProducerId outcome") };
        let stage = self.transactions.entry(id).stage.as_deref();
        let fetches = match *result {
            Ok(producer) if stage.is_none_or(|stage| stage.producer != producer) => {
                // As in Kafka, this aborts the open transaction. One that the broker aborted is already counted.
                let aborted = self.close_stage(id).is_some_and(|stage| stage.is_live());
                self.stats.aborted += u64::from(aborted);
                self.transactions.entry(id).handled = Some(producer);
                Fetches::Retry
            }
            Ok(_) | Err(_) => {
                self.resume_stage(cx, id);
                Fetches::Unaffected
            }
        };
        self.stats.fenced += u64::from(*result == Err(Refusal::ProducerFenced));
        (fetches, result.map_or_else(Response::Refused, Response::ProducerId))
    }
}
