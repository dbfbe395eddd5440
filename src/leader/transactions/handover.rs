//! Prepares a planned stop or leadership transfer, so that open transactions continue under the next leader.
//!
//! While the leader drains, it promotes its in-memory transactions, revokes its grants and logs every new transaction.
//! It keeps serving clients.
//!
//! `memory` staging has no grants. There the leader finally proposes a list of the transactions that it could not
//! promote, and stages nothing more in its term. The next leader treats only the listed ones as lost
//! (`state/handover.rs`).

use std::sync::Arc;

use super::Transactions;
use super::placement::Mode;
use super::stage::Stage;
use super::stages::StageHandler;
use crate::config::limits;
use crate::leader::EventContext;
use crate::leader::proposals::Purpose;
use crate::leader::request::Response;
use crate::state::command::{Command, HandOver};
use crate::types::Refusal;

/// How often a draining leader checks for what it could not promote or revoke before.
const DRAIN_EVERY_MS: u64 = 10;

/// The progress of a planned stop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::leader) enum HandoverState {
    /// No stop is planned.
    #[default]
    NotStarted,
    /// New transactions are logged. The remaining work is checked at `check_ms`.
    Draining { check_ms: u64 },
    /// The list is proposed. Transactional requests are refused for the rest of the term, even if the transfer fails.
    HandedOver,
}

impl StageHandler<'_> {
    /// Promotes every stage and revokes every grant for which that is possible now.
    pub(super) fn drain(&mut self, cx: &mut EventContext<'_>) {
        self.transactions.handover = HandoverState::Draining { check_ms: cx.now.mono_ms + DRAIN_EVERY_MS };
        self.promote_all(cx);
        self.revoke_grants(cx);
    }

    /// Under `memory` staging, refuses the queued requests and proposes the list. Otherwise only drains.
    pub fn hand_over(&mut self, cx: &mut EventContext<'_>) {
        if self.transactions.mode(cx.machine) != Mode::Memory {
            return self.transactions.begin_drain();
        }
        self.transactions.handover = HandoverState::HandedOver;
        let queues =
            self.transactions.by_id.values_mut().flat_map(|transaction| std::mem::take(&mut transaction.queue));
        queues.for_each(|queued| cx.reply(queued.token, Response::Refused(Refusal::NotLeader)));
        self.list_open(cx);
    }

    /// Proposes the list of transactions that the log does not have. A list too long for an entry is left out, which
    /// has the effect of a crash.
    fn list_open(&mut self, cx: &mut EventContext<'_>) {
        let stages = self.transactions.staged().filter_map(|(id, txn)| Some((id, txn.stage.as_deref()?)));
        let lost = stages.filter(|(_, stage)| !stage.is_logged());
        let open: Vec<_> = lost.map(|(id, stage)| (id.to_string(), stage.producer)).collect();
        let bytes: usize = open.iter().map(|(id, _)| id.len() + limits::STAGED_OVERHEAD_BYTES).sum();
        if bytes <= limits::HAND_OVER_BYTES_MAX {
            self.proposals.propose(cx, Command::HandOver(HandOver { open }), Purpose::Nothing);
        }
    }
}

impl Transactions {
    /// Starts to drain, with a timer that is due at once.
    pub fn begin_drain(&mut self) {
        if self.handover == HandoverState::NotStarted {
            self.handover = HandoverState::Draining { check_ms: 0 };
        }
    }

    pub(super) fn is_draining(&self) -> bool {
        self.handover != HandoverState::NotStarted
    }

    /// Returns when draining continues.
    pub(super) fn drain_ms(&self) -> Option<u64> {
        match self.handover {
            HandoverState::Draining { check_ms } => Some(check_ms),
            HandoverState::NotStarted | HandoverState::HandedOver => None,
        }
    }

    /// Returns whether every live stage is logged, and only ids with an aborted stage still have a grant.
    pub fn is_drained(&self) -> bool {
        let is_aborted = |id: &Arc<str>| {
            let transaction = self.by_id.get(id).filter(|transaction| transaction.pending_end.is_none());
            transaction.and_then(|transaction| transaction.stage.as_deref()).is_some_and(|stage| !stage.is_live())
        };
        self.by_number.values().filter_map(|id| self.live(id)).all(Stage::is_logged)
            && self.placement.granted.iter().all(is_aborted)
    }

    /// Stops draining, unless the list is proposed already.
    pub fn end_drain(&mut self) {
        if self.drain_ms().is_some() {
            self.handover = HandoverState::NotStarted;
        }
    }
}
