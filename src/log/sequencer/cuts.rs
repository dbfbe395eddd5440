//! Cuts the duplicates from a proposal's batches outside the sequencer's lock, and off Raft's threads.
//!
//! The leader has decided which records to drop (`leader/produce/cuts.rs`). Rewriting the batches can take seconds, and
//! a leader that sends no heartbeat meanwhile is deposed.
//!
//! - A *step* is proposed only when its cuts are done, and other entries pass it. Nothing depends on its place in the
//!   log, apart from the later entries of its own transaction, which the leader holds back.
//! - Any other entry keeps its place, so all later ones wait in the [group](super::group). That is rare or brief: a
//!   Produce is usually cut on its connection's thread, and a transaction with long cuts is logged.

use std::sync::Arc;

use tokio::sync::Semaphore;

use super::Sequencer;
use crate::leader::{Action, Ticket, awaits_cut, cut};
use crate::log::fatal::AbortOnPanic;
use crate::os::spawn_blocking;
use crate::state::command::{Command, Entry};
use crate::types::Term;

/// Bounds the threads that cut, and with them the memory for decompressed records.
pub(super) struct Cutters {
    /// Whole steps take turns, so that each transaction that is done stays done if the term ends.
    steps: Semaphore,
    /// The entries that others wait for do not queue behind steps.
    others: Semaphore,
}

impl Default for Cutters {
    fn default() -> Self {
        Self { steps: Semaphore::new(2), others: Semaphore::new(1) }
    }
}

/// Returns whether other entries may pass this one while it is cut.
pub(super) fn is_step(command: &Command) -> bool {
    matches!(command, Command::TxnStep(_) | Command::StampedStep(_) | Command::AppendStep(_))
}

impl Sequencer {
    /// Cuts the batches of an entry in the background, and then passes it on. The end of `term` cancels that.
    pub(super) fn begin_cuts(self: &Arc<Self>, term: Term, ticket: Ticket, mut entry: Entry) {
        let (Some(running), sequencer) = (self.running.get(), self.clone()) else { return };
        running.runtime.spawn(async move {
            let Cutters { steps, others } = &sequencer.cutters;
            let _permit = if is_step(&entry.command) { steps } else { others }.acquire().await;
            let sequencer = sequencer.clone();
            let work = move || {
                let _guard = AbortOnPanic;
                for batch in entry.command.batches_mut().iter_mut().filter(|batch| awaits_cut(batch)) {
                    if sequencer.state.lock().term != Some(term) {
                        return;
                    }
                    cut(batch);
                }
                sequencer.finish_cuts(term, ticket, entry);
            };
            // This fails only while the runtime stops.
            let _ = spawn_blocking(work).await;
        });
    }

    fn finish_cuts(self: &Arc<Self>, term: Term, ticket: Ticket, entry: Entry) {
        let state = &mut *self.state.lock();
        if state.term != Some(term) {
            return;
        }
        if is_step(&entry.command) {
            self.event(state, |_, _, now| vec![Action::Propose(ticket, Entry { now_ms: now.wall_ms, ..entry })]);
        } else {
            self.replace_in_group(state, ticket, entry);
        }
    }
}
