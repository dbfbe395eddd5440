//! What the sequencer asks and tells the leader about the places of open transactions: the log and the standby.

use super::transactions::queue::TransactionHandler;
use super::{Action, Collected, Cover, EventContext, Exposure, LoggedReason, Role, StandbyChange};
use crate::state::Machine;
use crate::types::Now;

/// The sequencer's handle for one call.
pub(crate) struct StagingHandler<'a> {
    pub(super) role: Role,
    pub(super) handler: TransactionHandler<'a>,
}

impl<'a> StagingHandler<'a> {
    /// Returns why the last commit of this id in this term was logged, if it was.
    pub fn logged_reason(self, id: &str) -> Option<LoggedReason> {
        self.handler.transactions.logged_reason(id)
    }

    /// Returns what a crash of this leader would do to its transactions.
    pub fn exposure(self) -> Exposure {
        self.handler.transactions.exposure()
    }

    /// Returns the changes for the standby, for the sequencer to take. Returns `None` unless this term has a standby.
    pub fn standby_changes(self) -> Option<&'a mut Vec<StandbyChange>> {
        self.handler.transactions.standby_changes()
    }

    /// Sends the responses that waited until a majority held the standby's messages up to `number`.
    pub fn standby_held(mut self, machine: &Machine, now: Now, number: u64) -> Vec<Action> {
        let Role::Leading(term) = self.role else { return Vec::new() };
        let mut cx = EventContext { machine, now, term, out: Vec::new() };
        self.handler.standby_held(&mut cx, number);
        cx.out
    }

    /// Tells the leader how many voters hold its standby. Call it when a term has started, and periodically.
    pub fn follow_cover(mut self, machine: &Machine, now: Now, cover: Cover) -> Vec<Action> {
        let Role::Leading(term) = self.role else { return Vec::new() };
        let mut cx = EventContext { machine, now, term, out: Vec::new() };
        self.handler.stage_handler().follow_cover(&mut cx, cover);
        cx.out
    }

    /// Takes over the transactions of an earlier term's standby. Call it when the term has started, before any request.
    pub fn adopt(mut self, machine: &Machine, now: Now, collected: Collected) -> Vec<Action> {
        let Role::Leading(term) = self.role else { return Vec::new() };
        let mut cx = EventContext { machine, now, term, out: Vec::new() };
        self.handler.stage_handler().adopt(&mut cx, collected);
        cx.out
    }

    /// Makes the leader propose batches that await their cut. The caller must cut them before Raft gets them.
    pub fn leave_cuts(self) {
        self.handler.proposals.leaves_cuts = true;
    }
}
