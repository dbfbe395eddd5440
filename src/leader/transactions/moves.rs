//! Moves an open transaction from the leader's memory to the Raft log.
//!
//! It happens when the transaction outgrows one entry, when the memory budget is full, before a batch in send order,
//! before a commit whose duplicates take long to cut, and before a planned stop. Under `auto` it also happens when the
//! client falls silent, the transaction stays open for long, or the standby is full or incomplete. The stage's content
//! becomes its first steps ([`super::replicated`]), and later acknowledgements wait until those are applied.
//!
//! A move removes the begin marker or the grant only with its last step.
//!
//! One timer begins moves of about 4 MiB, and a step has at most 65,536 deduplication keys, so that the sequencer's
//! lock is held only briefly. If Raft refuses a step of the move, the leader proposes it again from the standby.

use std::sync::Arc;

use super::Transactions;
use super::placement::Mode;
use super::queue::TransactionHandler;
use super::replicated::REPEAT_AFTER_MS;
use super::stage::{Begin, Place, Stage};
use super::stages::StageHandler;
use crate::config::limits;
use crate::leader::EventContext;

/// A timer's event begins no further move after this many bytes, so that it never holds the sequencer's lock for long.
const MOVED_BYTES_MAX: usize = 4 << 20;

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

    /// Moves an in-memory stage that is about to commit, if its duplicates take long to cut. All later entries would
    /// wait for a commit's cuts, but none waits for those of a step. Returns whether it moved.
    pub(super) fn move_if_cuts_are_long(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>) -> bool {
        self.transactions.live(id).is_some_and(|stage| self.produces.dedupe.takes_long(cx, stage.batches()))
            && self.stage_handler().move_to_log(cx, id)
    }

    fn is_over_budget(&self) -> bool {
        self.transactions.usage.memory_bytes + self.outbox.staged_bytes() > self.settings.staged_bytes_max
    }
}

impl StageHandler<'_> {
    /// Moves the stages that are old or whose client is silent. Requests do not reset the timer, so that happens here.
    /// The same timer proposes the first step of a recovered stage, and repeats a refused step.
    pub(super) fn move_silent(&mut self, cx: &mut EventContext<'_>) {
        let (now_ms, mut moved_bytes) = (cx.now.mono_ms, 0);
        while moved_bytes < MOVED_BYTES_MAX
            && let Some(id) = self.transactions.take_due_move(now_ms)
        {
            let Some(stage) = self.transactions.live(&id) else { continue };
            let bytes = stage.bytes + stage.index_bytes;
            match &stage.place {
                Place::Logged(_) => {}
                Place::Moving(steps) if steps.is_writing() && !steps.is_refused => {}
                Place::Moving(_) if self.has_capacity() => {
                    self.write_step(cx, &id);
                    moved_bytes += bytes;
                }
                Place::Moving(_) => self.transactions.check_move_at(&id, now_ms + REPEAT_AFTER_MS),
                Place::Memory => moved_bytes += if self.move_if_silent(cx, &id) { bytes } else { 0 },
            }
        }
    }

    /// Moves an in-memory stage if its time has come, and otherwise sets its timer again. Returns whether it moved.
    fn move_if_silent(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>) -> bool {
        let now_ms = cx.now.mono_ms;
        // A client that waits for the standby is not silent.
        if self.transactions.live(id).is_some_and(|stage| stage.streamed.is_some() && !stage.acks.is_empty()) {
            self.transactions.note_active(id, now_ms);
        }
        let Some(due_ms) = self.transactions.live(id).and_then(|stage| self.transactions.move_ms(stage)) else {
            return false;
        };
        if due_ms <= now_ms && self.move_if_capacity(cx, id) {
            return true;
        }
        let again_ms = if due_ms > now_ms { due_ms } else { now_ms + self.transactions.placement.threshold_ms() };
        self.transactions.check_move_at(id, again_ms);
        false
    }

    /// Moves the stages that can move now, as far as one event may.
    pub(super) fn move_all(&mut self, cx: &mut EventContext<'_>) {
        let (open, mut moved_bytes) = (Vec::from_iter(self.transactions.by_number.values().cloned()), 0);
        for id in open {
            if moved_bytes < MOVED_BYTES_MAX && self.move_if_capacity(cx, &id) {
                moved_bytes += self.transactions.live(&id).map_or(0, |stage| stage.bytes + stage.index_bytes);
            }
        }
    }

    /// Moves only while there is capacity. No request waits for this, so it can be retried.
    pub(super) fn move_if_capacity(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>) -> bool {
        self.has_capacity() && self.move_to_log(cx, id)
    }

    /// Returns whether under half of the proposal limit is in use.
    fn has_capacity(&self) -> bool {
        self.proposals.len() < limits::PROPOSALS_IN_FLIGHT_MAX / 2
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
        let due_ms =
            (stage.active_ms + self.placement.threshold_ms()).min(stage.opened_ms + self.placement.age_ms_max());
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
