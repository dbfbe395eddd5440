//! Passes what one handler returns on to the subjects that must follow it.
//!
//! Nothing is put off until the end of the event. The order of the calls here is the order of replies and entries.

use std::sync::Arc;

use super::groups::offset_fetch::Fetching;
use super::groups::offsets::Fetches;
use super::outbox::commit::FusedEnded;
use super::request::ClientKey;
use super::transactions::replicated::AfterStep;
use super::{EventContext, Leader, Ticket};
use crate::state::command::Outcome;
use crate::types::LogIndex;

impl Leader {
    /// Aborts the transactions of expelled members, updates outbox workers and logs group changes. Must follow every
    /// call that may change a group.
    pub(super) fn follow_groups(&mut self, cx: &mut EventContext<'_>) {
        for (group, member_id) in self.groups.drain_expelled() {
            self.stage_handler().abort_stages_of_member(cx, &group, &member_id);
        }
        for group in self.groups.drain_changed() {
            if !self.groups.has_members(&group) {
                // The replicated state may not show that it had one.
                self.expiry.saw_worker(cx, &group);
            }
            self.outbox_handler().update_workers(cx, &group);
        }
        self.group_handler().log_groups(cx);
    }

    /// Retries the waiting OffsetFetches, if a change affects them.
    pub(super) fn answer_fetches(&mut self, cx: &mut EventContext<'_>, fetches: Fetches) {
        if fetches == Fetches::Retry {
            for fetching in self.offsets.take_fetches() {
                self.answer_fetch(cx, fetching);
            }
        }
    }

    /// Tries to answer an OffsetFetch. It may abort the transactions of former owners, and may arm a worker.
    pub(super) fn answer_fetch(&mut self, cx: &mut EventContext<'_>, fetching: Fetching) {
        let pending = self.transaction_handler().abort_former_owners(cx, &fetching.caller, &fetching.request);
        let mut handler = self.offset_fetch_handler();
        let Some(Fetching { caller, token, request, .. }) = handler.ready(cx, fetching, &pending) else { return };
        let response = handler.fetched(cx, &request);
        if !self.outbox_handler().outbox_fetch(cx, &caller, token, &request, &response) {
            cx.reply(token, response);
        }
    }

    /// Follows an EndTxn or InitProducerId that was applied, or discarded if there is no outcome. Resumes the
    /// rebalances, OffsetFetches and queued requests that waited for it.
    pub(super) fn follow_end(
        &mut self,
        cx: &mut EventContext<'_>,
        id: &Arc<str>,
        ticket: Ticket,
        outcome: Option<&Outcome>,
    ) {
        let Some(pending_end) = self.transactions.take_pending_end(id, ticket) else { return };
        if let Some(outcome) = outcome {
            let (fetches, response) = self.stage_handler().pending_end_applied(cx, id, &pending_end, outcome);
            self.answer_fetches(cx, fetches);
            pending_end.reply_applied(cx, &response);
        } else {
            self.stage_handler().pending_end_discarded(cx, id, &pending_end);
        }
        for group in &pending_end.held {
            self.groups.release(cx.now, group, &mut cx.out);
        }
        self.answer_fetches(cx, Fetches::Retry);
        if !pending_end.held.is_empty() {
            self.follow_groups(cx);
        }
        self.transaction_handler().run_queue(cx, id);
    }

    /// Follows the result of a step.
    pub(super) fn follow_step(&mut self, cx: &mut EventContext<'_>, id: &Arc<str>, after: AfterStep) {
        match after {
            AfterStep::Nothing => {}
            AfterStep::Continue(fetches) => {
                self.answer_fetches(cx, fetches);
                self.stage_handler().write_step(cx, id);
                self.transaction_handler().run_queue(cx, id);
            }
            AfterStep::Reset(refusal) => {
                self.answer_fetches(cx, Fetches::Retry);
                self.transactions.refuse_queue(cx, id, refusal);
            }
        }
    }

    /// Follows an atomic write that was applied, or discarded if there is no outcome.
    pub(super) fn follow_atomic(&mut self, cx: &mut EventContext<'_>, ticket: Ticket, outcome: Option<Outcome>) {
        let Some(ended) = self.atomic_handler().atomic_ended(cx, ticket, outcome) else { return };
        self.answer_fetches(cx, ended.fetches);
        self.queues.jobs_settled(cx, &mut self.proposals, &ended.settled);
        for (token, request, acks) in ended.waiting {
            self.atomic_handler().atomic(cx, token, request, acks);
        }
    }

    /// Follows the result of an arming, and answers the OffsetFetch that waited for it.
    pub(super) fn follow_arm(
        &mut self,
        cx: &mut EventContext<'_>,
        key: &ClientKey,
        ticket: Ticket,
        applied: Option<(LogIndex, Outcome)>,
    ) {
        if let Some((token, request)) = self.outbox_handler().arm_settled(cx, key, ticket, applied) {
            let response = self.offset_fetch_handler().fetched(cx, &request);
            cx.reply(token, response);
        }
    }

    /// Follows the result of a worker's flush or commit.
    pub(super) fn follow_fused(&mut self, cx: &mut EventContext<'_>, key: &ClientKey, ended: FusedEnded) {
        if ended.was_commit {
            self.answer_fetches(cx, Fetches::Retry);
            self.follow_groups(cx);
        }
        if ended.is_written {
            self.outbox_handler().update_worker(cx, key);
        }
    }

    /// Runs the periodic check of every subject and the next step of expiry, if they are due.
    pub(super) fn expire(&mut self, cx: &mut EventContext<'_>) {
        let is_check = self.expiry.begin_check(cx.now.mono_ms, self.settings.budgets.check_every_ms);
        if is_check {
            self.stage_handler().write_again(cx);
        }
        if self.expiry_handler().step(cx) {
            self.follow_groups(cx);
        }
        if is_check && !self.node.is_retention_paused(cx.machine) {
            let now_ms = self.deletion_time.at(cx.now);
            self.outbox_handler().forget_idle_workers(cx, now_ms);
        }
    }
}
