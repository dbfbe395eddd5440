//! Prepares a planned stop or leadership transfer, so that open transactions continue under the next leader.
//!
//! The leader [drains](super::drain), and keeps serving clients meanwhile.
//!
//! `memory` staging has no grants. There the leader finally proposes a list of the transactions that it could not
//! move, and stages nothing more in its term. The next leader treats only the listed ones as lost
//! (`state/handover.rs`).
//!
//! Without that list, the log does not show which TV2 transactions such a leader held. Every TV2 id then counts as lost
//! until its next EndTxn or InitProducerId. Leaders with `auto` or `replicated` declare that in the log to avoid this.

use std::sync::Arc;

use super::Transactions;
use super::placement::Mode;
use super::stages::StageHandler;
use crate::config::limits;
use crate::leader::EventContext;
use crate::leader::proposals::Purpose;
use crate::leader::request::Response;
use crate::state::command::{Command, HandOver};
use crate::types::Refusal;

/// The progress of a planned stop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::leader) enum HandoverState {
    /// No stop is planned.
    #[default]
    NotStarted,
    /// The leader empties its memory.
    Draining,
    /// The list is proposed. Transactional requests are refused for the rest of the term, even if the transfer fails.
    HandedOver,
}

impl StageHandler<'_> {
    /// Under `memory` staging, refuses the queued requests and proposes the list. Otherwise only drains.
    pub fn hand_over(&mut self, cx: &mut EventContext<'_>) {
        if self.transactions.mode(cx.machine) != Mode::Memory {
            return self.transactions.begin_drain();
        }
        (self.transactions.handover, self.transactions.drain.due_ms) = (HandoverState::HandedOver, None);
        let queues =
            self.transactions.by_id.values_mut().flat_map(|transaction| std::mem::take(&mut transaction.queue));
        queues.for_each(|queued| cx.reply(queued.token, Response::Refused(Refusal::NotLeader)));
        self.list_open(cx);
    }

    /// Proposes the list of transactions that the log does not have. A list too long for an entry is left out, which
    /// has the effect of a crash.
    fn list_open(&mut self, cx: &mut EventContext<'_>) {
        let stages = self.transactions.staged().filter_map(|(id, txn)| Some((id, txn.stage.as_deref()?)));
        let lost = stages.filter(|(_, stage)| !stage.place.is_logged());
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
            (self.handover, self.drain.due_ms) = (HandoverState::Draining, Some(0));
        }
    }

    pub(super) fn is_draining(&self) -> bool {
        self.handover != HandoverState::NotStarted
    }

    /// Returns whether every live stage is logged, and only ids with an aborted stage still have a grant.
    pub fn is_drained(&self) -> bool {
        let is_aborted = |id: &Arc<str>| {
            let transaction = self.by_id.get(id).filter(|transaction| transaction.pending_end.is_none());
            transaction.and_then(|transaction| transaction.stage.as_deref()).is_some_and(|stage| !stage.is_live())
        };
        self.by_number.values().filter_map(|id| self.live(id)).all(|stage| stage.place.is_logged())
            && self.placement.granted.iter().all(is_aborted)
    }

    /// Stops draining, unless the list is proposed already.
    pub fn end_drain(&mut self) {
        if self.handover == HandoverState::Draining {
            self.handover = HandoverState::NotStarted;
            self.drain.due_ms.take_if(|_| !self.drain.is_exposed);
        }
    }
}
