//! Records the entries that a node applies, for the simulator.

use std::cell::RefCell;

use openraft::EntryPayload;

use super::types::{RaftEntry, index_and_term};
use crate::state::Machine;
use crate::state::command::{Effects, Entry, Outcome};
use crate::types::{LogIndex, Term};

thread_local! {
    static APPLIED: RefCell<Vec<Applied>> = const { RefCell::new(Vec::new()) };
}

/// An entry that a node applied.
#[derive(Debug)]
pub struct Applied {
    /// Its index.
    pub index: LogIndex,
    /// Its term.
    pub term: Term,
    /// Its command; None for a blank entry or a change of members.
    pub entry: Option<Entry>,
    /// What it changed in the partitions.
    pub effects: Effects,
    /// What its proposer learns.
    pub outcome: Outcome,
    /// The state after it.
    pub machine: Machine,
}

/// Records an applied entry for [`take_applied`].
pub(super) fn record(entry: &RaftEntry, effects: Effects, outcome: &Outcome, machine: &Machine) {
    let (index, term) = index_and_term(&entry.log_id);
    let entry = match &entry.payload {
        EntryPayload::Normal(proposal) => Some(proposal.entry().clone()),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    };
    let applied = Applied { index, term, entry, effects, outcome: outcome.clone(), machine: machine.clone() };
    APPLIED.with_borrow_mut(|all| all.push(applied));
}

/// Returns the entries applied on this OS thread since the last call.
pub fn take_applied() -> Vec<Applied> {
    APPLIED.take()
}
