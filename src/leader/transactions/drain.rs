//! Empties the leader's memory: moves its transactions to the log, and revokes its grants.
//!
//! New transactions are logged meanwhile. An id with an entry in flight cannot follow at once, so a timer repeats the
//! work for as long as the reason lasts.

use std::sync::Arc;

use super::Transactions;
use super::aborts::AbortCause;
use super::handover::HandoverState;
use super::stage::Stage;
use super::stages::StageHandler;
use crate::config::limits;
use crate::leader::EventContext;

/// How often the leader checks for what it could not move or revoke before.
const DRAIN_EVERY_MS: u64 = 10;

/// Why the leader drains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DrainReason {
    /// A planned stop or transfer is under way ([`super::handover`]).
    Handover,
    /// The standby would not survive a crash ([`super::standby::protection`]).
    NoStandby,
}

/// The progress of a drain.
#[derive(Debug, Default)]
pub(super) struct Drain {
    /// When it continues (monotonic).
    pub due_ms: Option<u64>,
    /// The standby is missing, and the term still has a grant or a stage that is not logged.
    pub is_exposed: bool,
}

impl StageHandler<'_> {
    /// Moves every stage and revokes every grant for which that is possible now, if there is a reason to.
    pub(super) fn drain(&mut self, cx: &mut EventContext<'_>) {
        let reason = self.transactions.drain_reason();
        if let Some(reason) = reason {
            self.move_all(cx);
            if reason == DrainReason::NoStandby {
                self.log_aborts(cx);
            }
            self.revoke_grants(cx);
        }
        let transactions = &mut *self.transactions;
        let is_empty = || transactions.placement.granted.is_empty() && transactions.unlogged().next().is_none();
        let is_exposed = reason == Some(DrainReason::NoStandby) && !is_empty();
        let goes_on = is_exposed || transactions.handover == HandoverState::Draining;
        transactions.drain = Drain { due_ms: goes_on.then_some(cx.now.mono_ms + DRAIN_EVERY_MS), is_exposed };
    }

    /// Logs the aborts that exist only in memory, or whose step was lost. Their grants and markers would otherwise stay
    /// for as long as their clients are away.
    fn log_aborts(&mut self, cx: &mut EventContext<'_>) {
        let aborted = self.transactions.unlogged().filter(|(_, stage)| !stage.is_live());
        let capacity = (limits::PROPOSALS_IN_FLIGHT_MAX / 2).saturating_sub(self.proposals.len());
        for id in aborted.map(|(id, _)| id.clone()).take(capacity).collect::<Vec<_>>() {
            let transaction = self.transactions.entry(&id);
            if let (None, Some(stage)) = (&transaction.pending_end, transaction.stage.as_deref_mut()) {
                if stage.place.is_memory() {
                    stage.log_abort();
                }
                self.write_step(cx, &id);
            }
        }
    }
}

impl Transactions {
    fn drain_reason(&self) -> Option<DrainReason> {
        match self.handover {
            _ if self.lacks_standby() => Some(DrainReason::NoStandby),
            HandoverState::Draining => Some(DrainReason::Handover),
            HandoverState::NotStarted | HandoverState::HandedOver => None,
        }
    }

    /// Returns the stages that this term opened in memory, and that the log does not have yet.
    fn unlogged(&self) -> impl Iterator<Item = (&Arc<str>, &Stage)> {
        let stages = self.staged().filter_map(|(id, transaction)| Some((id, transaction.stage.as_deref()?)));
        stages.filter(|(_, stage)| !stage.place.is_logged() && stage.aborted != Some(AbortCause::LeaderLost))
    }
}
