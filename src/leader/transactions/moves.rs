//! Moves an open transaction from the leader's memory to the Raft log.
//!
//! It happens when the transaction outgrows one entry, when the memory budget is full, before a batch in send order,
//! and before a planned stop. Under `auto` it also happens when the client falls silent, the transaction stays open
//! for long, or the standby is full or incomplete. The stage's content becomes its first steps
//! ([`super::replicated`]), and later acknowledgements wait until those are applied.

use std::sync::Arc;

use super::Transactions;
use super::placement::Mode;
use super::queue::TransactionHandler;
use super::stage::{Begin, Stage};
use super::stages::StageHandler;
use crate::config::limits;
use crate::leader::EventContext;

/// Under `auto`, a transaction moves at this age even if its client keeps sending.
const AGE_MS_MAX: u64 = 1_000;

impl TransactionHandler<'_> {
    /// Moves a stage that has grown too large for one entry, or for the memory budget that it shares with outbox
    /// workers.
    ///
    /// Only the stage that grew moves, so one producer never slows another down.
    pub(super) fn move_if_large(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>) {
        let Some(stage) = self.transactions.live(id).filter(|stage| stage.place.is_memory()) else { return };
        let over_entry = stage.entry_bytes > self.settings.entry_bytes_max;
        while !over_entry && self.is_over_budget() && self.flush_handler().flush_first(cx) {}
        if over_entry || self.is_over_budget() {
            self.stage_handler().move_to_log(cx, id);
        }
    }

    fn is_over_budget(&self) -> bool {
        self.transactions.usage.memory_bytes + self.outbox.staged_bytes() > self.settings.staged_bytes_max
    }
}

impl StageHandler<'_> {
    /// Moves the stages that are old or whose client is silent. Requests do not reset the timer, so that happens here.
    /// The same timer repeats a refused step.
    pub(super) fn move_silent(&mut self, cx: &mut EventContext<'_>) {
        let now_ms = cx.now.mono_ms;
        while let Some(id) = self.transactions.take_due_move(now_ms) {
            if self.transactions.live(&id).and_then(|stage| stage.place.steps()).is_some_and(|steps| steps.is_refused) {
                self.write_step(cx, &id);
            }
            // A client that waits for the standby is not silent.
            if self.transactions.live(&id).is_some_and(|stage| stage.streamed.is_some() && !stage.acks.is_empty()) {
                self.transactions.note_active(&id, now_ms);
            }
            let Some(due_ms) = self.transactions.live(&id).and_then(|stage| self.transactions.move_ms(stage)) else {
                continue;
            };
            if due_ms > now_ms {
                self.transactions.check_move_at(&id, due_ms);
            } else if !self.move_if_capacity(cx, &id) {
                self.transactions.check_move_at(&id, now_ms + self.transactions.placement.threshold_ms());
            }
        }
    }

    /// Moves every stage that can move now.
    pub(super) fn move_all(&mut self, cx: &mut EventContext<'_>) {
        let open: Vec<Arc<str>> = self.transactions.by_number.values().cloned().collect();
        for id in open {
            self.move_if_capacity(cx, &id);
        }
    }

    /// Moves only while under half of the proposal limit is in use. No request waits for this, so it can be retried.
    pub(super) fn move_if_capacity(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>) -> bool {
        self.proposals.len() < limits::PROPOSALS_IN_FLIGHT_MAX / 2 && self.move_to_log(cx, id)
    }

    /// Starts the move. Returns false if the stage is not in memory, or an entry of its id is in flight.
    pub(super) fn move_to_log(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>) -> bool {
        let has_begun = self.transactions.begin_move(id);
        if has_begun {
            self.write_step(cx, id);
        }
        has_begun
    }
}

impl Transactions {
    /// Returns when an in-memory stage moves if its client sends nothing more. None if time does not move it.
    pub(super) fn move_ms(&self, stage: &Stage) -> Option<u64> {
        let threshold_ms = self.placement.threshold_ms();
        let due_ms = (stage.active_ms + threshold_ms).min(stage.opened_ms + AGE_MS_MAX.max(threshold_ms));
        (self.placement.mode == Mode::Auto && stage.place.is_memory()).then_some(due_ms)
    }

    /// Starts to move an in-memory stage, and returns whether it could. The caller proposes the first step.
    pub(super) fn begin_move(&mut self, id: &str) -> bool {
        let Some(transaction) = self.by_id.get_mut(id) else { return false };
        let ready = |stage: &Stage| stage.place.is_memory() && matches!(stage.begin, Begin::Absent | Begin::Applied(_));
        if transaction.pending_end.is_some() || !transaction.live().is_some_and(ready) {
            return false;
        }
        transaction.activity.reset();
        self.update(id, Stage::move_to_log);
        self.staging_stats.moves += 1;
        true
    }
}
