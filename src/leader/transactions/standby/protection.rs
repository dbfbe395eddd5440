//! Lets `auto` keep transactions in memory only while a crash of the leader would abort none of them.
//!
//! That needs a standby which survives one more failure. Without it the leader logs every transaction, revokes its
//! grants and gives none. The exception is a single node in development mode, which always uses memory.

use std::sync::Arc;

use super::Stream;
use crate::config::limits;
use crate::leader::EventContext;
use crate::leader::proposals::Purpose;
use crate::leader::transactions::Transactions;
use crate::leader::transactions::aborts::AbortCause;
use crate::leader::transactions::placement::Mode;
use crate::leader::transactions::stage::Stage;
use crate::leader::transactions::stages::StageHandler;
use crate::state::command::Command;

/// How often a leader without a standby checks for what it could not log or revoke before.
const DRAIN_EVERY_MS: u64 = 10;

/// Which voters hold the leader's standby.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Cover {
    /// The leader is the only voter.
    #[default]
    Alone,
    /// There can be no standby now: the feature level is too low, there are only two voters, or the voters change.
    Impossible,
    /// Too few voters hold it.
    Incomplete,
    /// A majority would still hold it after one more failure.
    Complete,
}

/// What a crash of the leader would do to its transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exposure {
    /// Nothing: the next leader recovers those that are in memory.
    Standby,
    /// Nothing: all are logged.
    Logged,
    /// It could abort those that are not logged yet.
    Draining,
    /// It would abort those that are in memory: `memory` staging, or a single node in development mode.
    Memory,
}

/// What the leader knows of its standby in this term.
#[derive(Debug, Default)]
pub(in crate::leader) struct Protection {
    cover: Cover,
    /// Set while the standby is missing, and the term still has a grant or an in-memory stage.
    pub drain_ms: Option<u64>,
}

impl StageHandler<'_> {
    /// Drains if the standby has become unsafe, and starts the stream if this term can have one.
    pub fn follow_cover(&mut self, cx: &mut EventContext<'_>, cover: Cover) {
        let used_memory = !self.transactions.lacks_standby();
        self.transactions.protection.cover = cover;
        if used_memory && self.transactions.lacks_standby() {
            self.leave_memory(cx);
        }
        self.begin_stream(cx);
    }

    /// Starts the stream, after the entry that allows it. Nothing may be in memory then, so that a standby of this term
    /// has every transaction that has a grant or a begin marker.
    pub fn begin_stream(&mut self, cx: &mut EventContext<'_>) {
        let Transactions { stream, protection, placement, .. } = &*self.transactions;
        let is_wanted = placement.mode == Mode::Auto && matches!(protection.cover, Cover::Incomplete | Cover::Complete);
        if !is_wanted || stream.is_some() || protection.drain_ms.is_some() {
            return;
        }
        if cx.machine.transactions().recovered_term() == Some(cx.term) {
            self.transactions.stream = Some(Stream::default());
        } else if !self.proposals.allows_standby() {
            self.proposals.propose(cx, Command::TxnRecovered, Purpose::Standby);
        }
    }

    /// Logs every in-memory stage and revokes every grant for which that is possible now.
    pub(in crate::leader) fn leave_memory(&mut self, cx: &mut EventContext<'_>) {
        if self.transactions.lacks_standby() {
            self.promote_all(cx);
            self.log_aborts(cx);
            self.revoke_grants(cx);
        }
        let transactions = &mut *self.transactions;
        let is_left = transactions.placement.granted.is_empty() && transactions.in_memory().next().is_none();
        let goes_on = !is_left && transactions.lacks_standby();
        transactions.protection.drain_ms = goes_on.then_some(cx.now.mono_ms + DRAIN_EVERY_MS);
    }

    /// Logs the aborts that exist only in memory, or whose step was lost. Their grants and markers would otherwise stay
    /// for as long as their clients are away.
    fn log_aborts(&mut self, cx: &mut EventContext<'_>) {
        let aborted = self.transactions.in_memory().filter(|(_, stage)| !stage.is_live());
        let capacity = (limits::PROPOSALS_IN_FLIGHT_MAX / 2).saturating_sub(self.proposals.len());
        for id in aborted.map(|(id, _)| id.clone()).take(capacity).collect::<Vec<_>>() {
            let transaction = self.transactions.entry(&id);
            if let (None, Some(stage)) = (&transaction.pending_end, transaction.stage.as_deref_mut()) {
                if stage.steps.is_none() {
                    stage.log_abort();
                }
                self.write_step(cx, &id);
            }
        }
    }
}

impl Transactions {
    /// Returns whether `auto` must log every transaction, because a crash would otherwise abort some.
    pub(in crate::leader) fn lacks_standby(&self) -> bool {
        self.placement.mode == Mode::Auto
            && match self.protection.cover {
                Cover::Alone => self.staging.logs_when_alone,
                Cover::Impossible | Cover::Incomplete => true,
                Cover::Complete => self.stream.is_none(),
            }
    }

    /// Returns what a crash of this leader would do to its transactions.
    pub fn exposure(&self) -> Exposure {
        match (self.placement.mode, self.protection.cover) {
            (Mode::Replicated, _) => Exposure::Logged,
            _ if self.lacks_standby() && self.protection.drain_ms.is_some() => Exposure::Draining,
            _ if self.lacks_standby() => Exposure::Logged,
            (Mode::Auto, Cover::Complete) => Exposure::Standby,
            (Mode::Auto | Mode::Memory, _) => Exposure::Memory,
        }
    }

    /// Returns the stages that this term opened in memory, and that the log does not have yet.
    fn in_memory(&self) -> impl Iterator<Item = (&Arc<str>, &Stage)> {
        let stages = self.staged().filter_map(|(id, transaction)| Some((id, transaction.stage.as_deref()?)));
        stages.filter(|(_, stage)| !stage.is_logged() && stage.aborted != Some(AbortCause::LeaderLost))
    }
}
