//! Answers AddPartitionsToTxn and AddOffsetsToTxn without waiting for the log. They carry no data, and a new leader
//! accepts a transaction's writes without them.
//!
//! A crash can then lose a transaction that has nothing but Add requests. Its abort reaches a leader whose last EndTxn
//! may be a commit. It looks like the abort that clients send after a commit whose response they missed, so it gets the
//! fatal INVALID_TXN_STATE. Only librdkafka 2 trades that rare error for a round of replication. The first Add request
//! of any other client waits until the log or the standby shows its transaction as open.

use std::sync::Arc;

use super::stage::steps::Steps;
use super::stage::{Place, Stage};
use super::stages::StageHandler;
use super::{Transactions, validate_producer};
use crate::leader::EventContext;
use crate::leader::request::habits::ADDS_NOTHING_AFTER_COMMIT;
use crate::leader::request::{Caller, Response, Token};
use crate::state::command::FeatureLevel;

impl StageHandler<'_> {
    /// Acknowledges an Add request. A logged stage writes what was added with its next step.
    pub(super) fn acknowledge_add(
        &mut self,
        cx: &mut EventContext<'_>,
        id: &Arc<str>,
        (caller, token): (&Caller, Token),
        response: Response,
    ) {
        let is_early = |stage: &Stage| {
            let is_open_in_log = stage.place.steps().is_some_and(|steps| steps.named().is_some());
            stage.is_live()
                && cx.machine.feature_level() >= FeatureLevel::RESTARTS
                && (is_open_in_log || caller.has(ADDS_NOTHING_AFTER_COMMIT))
        };
        match self.transactions.stage_mut(id).filter(|stage| is_early(stage)) {
            Some(stage) => {
                (stage.added_early, stage.active_ms) = (true, cx.now.mono_ms);
                cx.reply(token, response);
            }
            None => self.acknowledge(cx, id, token, response),
        }
    }
}

impl Transactions {
    /// Restores what early Add requests did to `old`, a stage that lost an entry and was reset to the log's state. The
    /// client will repeat its writes, but not those requests.
    pub(super) fn restore_adds(&mut self, cx: &EventContext<'_>, id: &Arc<str>, old: &Stage) {
        if !old.added_early || validate_producer(cx.machine.transactions().get(id), old.producer).is_err() {
            return;
        }
        if self.stage_mut(id).is_none() {
            let mut stage = Stage::new(old.producer, self.next_number(), cx.now, old.deadline_ms);
            (stage.is_tv1, stage.skips_unknown, stage.place) = (true, true, Place::Logged(Steps::default()));
            self.entry(id).stage = Some(Box::new(stage));
            self.list(id);
        }
        self.update(id, |stage| {
            stage.added_early = true;
            stage.add_partitions(old.added_partitions.iter().copied());
            old.added_groups.iter().for_each(|group| stage.add_group(group));
        });
    }
}
