//! Writes a logged transaction to the Raft log in steps, so that it survives this leader (see `state/stages/mod.rs`).
//!
//! A step is an entry with everything that the transaction staged since the previous step. Each acknowledgement waits
//! until its step is applied. A few steps of a stage can be in flight, and requests that arrive beyond those share
//! the next.
//!
//! An abort by the broker is a step too. Until it is applied, no batch is acknowledged and dropped, because the next
//! leader could commit the transaction without that batch.
//!
//! A new leader resumes every stage in the log, regardless of its own `katomic.txn.staging`.
//!
//! Up to eight steps are in flight, or one during a move to the log and at feature level 0. Steps are numbered, so
//! replicas refuse all that follow a lost one.

use std::sync::Arc;

use super::aborts::AbortCause;
use super::stage::Stage;
use super::stage::steps::{Arrival, STEP_KEYS_MAX, Steps};
use super::stages::StageHandler;
use super::{Transaction, Transactions};
use crate::config::limits;
use crate::leader::groups::offsets::Fetches;
use crate::leader::produce::cuts::needs_cuts;
use crate::leader::produce::dedupe::deduplicate_step;
use crate::leader::proposals::Purpose;
use crate::leader::request::{Response, Token};
use crate::leader::{EventContext, Ticket};
use crate::state::command::{AppendStep, Command, FeatureLevel, GroupOffsets, Outcome, StampedStep, TxnStep};
use crate::types::{LogIndex, Refusal};

/// The pause before a step of a move is proposed again, or tried again when too many proposals are in flight.
pub(super) const REPEAT_AFTER_MS: u64 = 20;

/// What must follow the result of a step.
#[must_use]
pub(in crate::leader) enum AfterStep {
    Nothing,
    /// After the OffsetFetches, the next step is due, and then the queued requests.
    Continue(Fetches),
    /// The stage was reset to the log's state. OffsetFetches are retried, and then the queued requests are refused.
    Reset(Refusal),
}

impl Transactions {
    /// Aborts a live stage and takes it out of every index. OffsetFetch waits for the offsets of a logged one until the
    /// log has the abort, because the next leader might still commit them.
    pub fn abort(&mut self, id: &Arc<str>, cause: AbortCause) {
        self.unlist(id);
        let Some(stage) = self.stage_mut(id) else { return };
        let groups: Vec<Arc<str>> = stage.offsets.keys().cloned().collect();
        stage.abort(cause);
        let Some(steps) = stage.place.steps_mut() else { return };
        steps.aborted_groups.clone_from(&groups);
        for group in groups {
            self.by_group.entry(group).or_default().insert(id.clone());
        }
    }

    /// Unlists the aborted offsets once the abort is logged or the transaction has ended. Returns whether an
    /// OffsetFetch may be waiting for that.
    pub fn free_aborted_offsets(&mut self, id: &str) -> bool {
        let steps = self.stage_mut(id).and_then(|stage| stage.place.steps_mut());
        let groups = steps.map(|steps| std::mem::take(&mut steps.aborted_groups)).unwrap_or_default();
        self.leave_groups(id, &groups);
        !groups.is_empty()
    }

    /// Returns the stages with offsets of this group whose abort the log does not have yet.
    fn aborting<'a>(&'a self, group: &str) -> impl Iterator<Item = (&'a Arc<str>, &'a Transaction, &'a Steps)> {
        self.by_group.get(group).into_iter().flatten().filter_map(|id| {
            let transaction = self.by_id.get(id)?;
            let stage = transaction.stage.as_deref().filter(|stage| !stage.is_live())?;
            Some((id, transaction, stage.place.steps()?))
        })
    }

    /// Handles a step that timed out. Its id is blocked until the result is known or the term ends.
    pub fn step_timed_out(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>, ticket: Ticket) -> Fetches {
        let Some(stage) = self.stage_of_step(id, ticket) else { return Fetches::Unaffected };
        stage.place.steps_mut().into_iter().for_each(|steps| steps.unknown = true);
        for (token, _) in stage.take_acks() {
            cx.reply(token, Response::Refused(Refusal::FateUnknown));
        }
        self.refuse_queue(cx, id, Refusal::FateUnknown);
        Fetches::Retry
    }

    /// Returns whether an abort with offsets of this group is not logged yet, and whether one was lost or timed out.
    pub fn abort_in_flight(&self, group: &str) -> (bool, bool) {
        let lost = self.aborting(group).map(|(.., steps)| steps.is_in_doubt() || !steps.is_writing());
        lost.fold((false, false), |(_, unknown), lost| (true, unknown || lost))
    }

    fn stage_of_step(&mut self, id: &str, ticket: Ticket) -> Option<&mut Stage> {
        let stage = self.stage_mut(id)?;
        Some(stage).filter(|stage| stage.place.steps().is_some_and(|steps| steps.has(ticket)))
    }
}

/// Returns the entry for a step. At feature level 0 no stage moves, and the step's log index stamps its offsets.
fn step_command(level: FeatureLevel, stamped: StampedStep, appended: usize) -> Command {
    if appended > 0 {
        let appended = u32::try_from(appended).expect("an entry has far fewer batches");
        return Command::AppendStep(AppendStep { step: stamped, appended });
    }
    if level >= FeatureLevel::RESTARTS {
        return Command::StampedStep(stamped);
    }
    let staged = stamped.offsets.into_iter().map(|of| of.staged);
    let offsets = staged.map(|staged| GroupOffsets { group: staged.group, offsets: staged.offsets }).collect();
    Command::TxnStep(TxnStep { offsets, ..stamped.step })
}

impl StageHandler<'_> {
    /// Resumes the logged transactions when a term starts, each with its full timeout.
    pub fn recover_stages(&mut self, cx: &mut EventContext<'_>) {
        let machine = cx.machine;
        for (id, _) in machine.transactions().replicated_stages() {
            self.recover(cx, &id.into());
        }
    }

    /// Rebuilds the id's stage from the replicated state, or removes it if the log has none. It keeps its deadline.
    pub(super) fn recover(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>) {
        let old = self.close_stage(id);
        let transactions = cx.machine.transactions();
        if let (Some(state), Some(replicated)) = (transactions.get(id), transactions.replicated_stage(id)) {
            let timeout_ms = u64::try_from(state.timeout_ms).unwrap_or(0);
            let deadline_ms = old.as_ref().map_or(cx.now.mono_ms + timeout_ms, |old| old.deadline_ms);
            let mut stage = Stage::new(replicated.producer, self.transactions.next_number(), cx.now, deadline_ms);
            stage.recover(cx.machine, id, replicated);
            self.transactions.entry(id).stage = Some(Box::new(stage));
            self.transactions.list(id);
        }
        if let Some(old) = old {
            self.transactions.restore_adds(cx, id, &old);
        }
    }

    /// Sends a response once everything staged before it is applied.
    pub(super) fn acknowledge_applied(
        &mut self,
        cx: &mut EventContext<'_>,
        id: &Arc<str>,
        token: Token,
        response: Response,
    ) {
        let Some(stage) = self.transactions.stage_mut(id) else { return };
        let Some(steps) = stage.place.steps_mut() else { return };
        steps.arrive(Arrival::Ack(token, response));
        stage.note_wait(cx.now.mono_ms);
        self.write_step(cx, id);
    }

    /// Proposes the first step of a logged transaction that has only early Add requests, so that its commit can name a
    /// step. Returns whether it did.
    pub(super) fn log_opening(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>) -> bool {
        let stage = self.transactions.stage_mut(id).filter(|stage| stage.is_live());
        let Some(steps) = stage.and_then(|stage| stage.place.steps_mut()).filter(|steps| steps.is_unopened()) else {
            return false;
        };
        steps.arrive(Arrival::Opening);
        self.write_step(cx, id);
        true
    }

    /// Proposes the steps of a logged stage that are due.
    pub fn write_step(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>) {
        let Some(stage) = self.transactions.stage_mut(id) else { return };
        let level = cx.machine.feature_level();
        // At feature level 0 a step must name the index of the first one.
        let may_overlap = stage.is_live() && stage.place.is_logged() && level >= FeatureLevel::RESTARTS;
        if let Some((command, ticket)) = stage.place.steps_mut().and_then(Steps::take_refused) {
            *ticket = self.proposals.propose(cx, command, Purpose::Step(id.clone()));
        }
        while let Some(steps) = stage.place.steps_mut().filter(|steps| steps.is_due(may_overlap)) {
            let (stamped, waiters) = steps.take(id, stage.producer, (self.settings.entry_bytes_max, STEP_KEYS_MAX));
            let Some(mut stamped) = stamped else {
                steps.after_last(waiters.acks).into_iter().for_each(|(token, response)| cx.reply(token, response));
                return stage.note_wait(cx.now.mono_ms);
            };
            self.stats.duplicates += deduplicate_step(cx, &mut stamped.step.batches, &mut stage.logged_keys);
            steps.note_proposed(&stamped.step.batches);
            let command = step_command(level, stamped, waiters.parts.len());
            steps.repeatable = stage.streamed.is_some().then(|| Box::new(command.clone()));
            let needs_cuts = needs_cuts(&command);
            let ticket = self.proposals.propose(cx, command, Purpose::Step(id.clone()));
            steps.note_in_flight(ticket, waiters, needs_cuts);
        }
    }

    /// Answers the requests that waited for a step.
    pub fn step_applied(
        &mut self,
        cx: &mut EventContext<'_>,
        id: &Arc<str>,
        ticket: Ticket,
        (index, outcome): (LogIndex, &Outcome),
    ) -> AfterStep {
        if let Outcome::Staged(Err(refusal)) = outcome {
            return self.step_lost(cx, id, ticket, *refusal);
        }
        let Some(stage) = self.transactions.stage_of_step(id, ticket) else { return AfterStep::Nothing };
        let live = stage.is_live();
        let Some(steps) = stage.place.steps_mut() else { return AfterStep::Nothing };
        if let Outcome::Appended(results) = outcome {
            steps.note_appended(ticket, results);
        }
        for (token, response) in steps.note_ended(ticket) {
            cx.reply_applied(token, response);
        }
        steps.note_applied(index);
        let (lost, abort_is_logged) = (steps.lost, !live && !steps.owes_abort());
        stage.place.finish_move();
        stage.note_wait(cx.now.mono_ms);
        if stage.streamed.is_some() && stage.place.is_logged() {
            self.transactions.drop_from_standby(id);
        }
        self.stats.raft_entries += 1;
        if let Some(refusal) = lost {
            return self.reset_to_log(cx, id, refusal);
        }
        AfterStep::Continue(Fetches::retry_if(abort_is_logged && self.transactions.free_aborted_offsets(id)))
    }

    /// Handles a step that never reached the log. Raft refuses proposals for a moment after a pause of the leader. That
    /// must not abort a transaction which the standby protects, so the step of its move is proposed again.
    pub fn step_discarded(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>, ticket: Ticket) -> AfterStep {
        let stage = self.transactions.stage_of_step(id, ticket).filter(|stage| stage.is_live());
        let Some(steps) = stage.and_then(|stage| stage.place.steps_mut()).filter(|it| it.repeatable.is_some()) else {
            return self.step_lost(cx, id, ticket, Refusal::NotLeader);
        };
        steps.is_refused = true;
        self.transactions.check_move_at(id, cx.now.mono_ms + REPEAT_AFTER_MS);
        AfterStep::Nothing
    }

    /// Handles a step that was discarded or refused. Replicas refuse the later steps in flight too, by their numbers.
    fn step_lost(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>, ticket: Ticket, refusal: Refusal) -> AfterStep {
        let Some(steps) = self.transactions.stage_of_step(id, ticket).and_then(|stage| stage.place.steps_mut()) else {
            return AfterStep::Nothing;
        };
        for (token, _) in steps.take_acks() {
            cx.reply(token, Response::Refused(refusal));
        }
        steps.note_ended(ticket);
        let refusal = *steps.lost.get_or_insert(refusal);
        self.reset_to_log(cx, id, refusal)
    }

    /// Recovers from a lost step, once no other is in flight. The id is blocked until then.
    ///
    /// An ordinary step was not acknowledged yet, so the stage reverts to the logged state and the client retries. A
    /// step of a move held acknowledged data, so the transaction is aborted. The abort is written with the next
    /// request, or by the periodic expiry check.
    fn reset_to_log(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>, refusal: Refusal) -> AfterStep {
        let Some(stage) = self.transactions.stage_mut(id) else { return AfterStep::Nothing };
        let (aborted, is_logged) = (stage.aborted, stage.place.is_logged());
        let Some(steps) = stage.place.steps_mut().filter(|steps| !steps.is_writing()) else {
            self.transactions.refuse_queue(cx, id, refusal);
            return AfterStep::Nothing;
        };
        let cause = if is_logged {
            self.recover(cx, id);
            aborted
        } else {
            steps.rewind(cx.machine.transactions().replicated_stage(id).map(|replicated| replicated.named()));
            Some(aborted.unwrap_or(AbortCause::EntryLost))
        };
        if let Some(cause) = cause.filter(|_| self.transactions.live(id).is_some()) {
            self.transactions.abort(id, cause);
            if aborted.is_none() {
                self.transactions.aborts.report(id, cause);
            }
        }
        AfterStep::Reset(refusal)
    }

    /// Proposes again the lost aborts that an OffsetFetch of this group would wait for.
    pub fn write_lost_aborts(&mut self, cx: &mut EventContext<'_>, group: &str) {
        let aborting =
            self.transactions.aborting(group).filter(|(_, transaction, _)| transaction.pending_end.is_none());
        let ids: Vec<Arc<str>> = aborting.map(|(id, ..)| id.clone()).collect();
        ids.iter().for_each(|id| self.write_step(cx, id));
    }

    /// Repeats lost proposals that no request waits for: the staging mode, and aborts. Without the abort, the log would
    /// keep the batches of a client that is gone.
    pub fn write_again(&mut self, cx: &mut EventContext<'_>) {
        self.declare_staging(cx);
        let is_lost = |transaction: &Transaction| {
            let steps = transaction.stage.as_deref().and_then(|stage| stage.place.steps());
            steps.is_some_and(|steps| !steps.is_writing() && steps.owes_abort()) && transaction.pending_end.is_none()
        };
        let lost = self.transactions.staged().filter(|(_, transaction)| is_lost(transaction));
        let capacity = limits::PROPOSALS_IN_FLIGHT_MAX.saturating_sub(self.proposals.len());
        let ids: Vec<Arc<str>> = lost.map(|(id, _)| id.clone()).take(capacity).collect();
        ids.iter().for_each(|id| self.write_step(cx, id));
    }
}
