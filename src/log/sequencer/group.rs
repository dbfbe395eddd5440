//! Passes the commits that arrive during a sync to Raft as one group.
//!
//! They would wait for the next sync anyway. As a group they also share one append, one message to each follower, one
//! acknowledgement and one apply. The group goes when the sync ends, or earlier if the followers commit all that went
//! before it. A commit with no proposal ahead of it never waits.
//!
//! An entry that awaits its [cuts](super::cuts) waits here too, and so do all behind it.

use std::collections::VecDeque;
use std::sync::Arc;

use openraft::errors::{ClientWriteError, ForwardToLeader};
use openraft::raft::responder::Responder;
use tokio::sync::watch;

use super::cuts::is_step;
use super::in_flight::{Completion, ProposalResult};
use super::write::write_now;
use super::{Sequencer, State};
use crate::config::limits::proposal_bytes_max;
use crate::leader::{Ticket, needs_cuts};
use crate::log::clock;
use crate::log::raft::types::{Completer, Proposal, WriteResult};
use crate::state::Machine;
use crate::state::command::{Command, Entry};
use crate::types::Now;

/// A larger group goes at once, because sending it takes long enough to overlap with the sync.
const GROUP_BYTES_MAX: usize = 128 << 10;

/// A proposal that Raft does not have yet.
pub(super) struct Unsent {
    ticket: Ticket,
    proposal: Proposal,
    completer: Completer<WriteResult>,
    needs_cuts: bool,
}

/// The proposals that Raft does not have yet, in order.
#[derive(Default)]
pub(super) struct Group {
    pub(super) proposals: VecDeque<Unsent>,
    bytes: usize,
    /// Has changed if a sync has ended since the last group went. Without it, no proposal waits.
    pub(super) durable: Option<watch::Receiver<u64>>,
}

/// A client sends these one at a time. Others, such as Produce, may be ahead of the same client's next request.
fn is_commit(command: &Command) -> bool {
    matches!(
        command,
        Command::TxnCommit(_)
            | Command::TxnCommitAndGrant(_)
            | Command::Atomic(_)
            | Command::StampedFused(..)
            | Command::StampedOffsetCommit(..)
            | Command::Queue(_)
    )
}

/// Returns whether a proposal is within the size limit of an entry.
fn fits(proposal: &Proposal, machine: &Machine) -> bool {
    let fits = proposal.bytes() <= proposal_bytes_max(machine.batch_bytes_max());
    if !fits {
        tracing::error!(bytes = proposal.bytes(), "an entry exceeds the size limit and is not proposed");
    }
    fits
}

impl Sequencer {
    /// Sends the group after each sync, until the log is closed.
    pub(in crate::log) async fn follow_syncs(self: Arc<Self>, mut durable: watch::Receiver<u64>) {
        self.state.lock().group.durable = Some(durable.clone());
        while durable.changed().await.is_ok() {
            self.send_group_if_due(&mut self.state.lock());
        }
    }

    /// Proposes an entry, after all earlier ones. Returns false if it will definitely not be sent.
    pub(super) fn propose(
        self: &Arc<Self>,
        state: &mut State,
        machine: &Machine,
        now: Now,
        ticket: Ticket,
        entry: Entry,
    ) -> bool {
        let (Some(_), Some(term)) = (self.running.get(), state.term) else { return false };
        let (may_wait, needs_cuts) = (is_commit(&entry.command), needs_cuts(&entry.command));
        if needs_cuts && is_step(&entry.command) {
            self.begin_cuts(term, ticket, entry);
            return true;
        }
        let proposal = Proposal::new(entry, state.handling.trail.clone());
        if !fits(&proposal, machine) {
            return false;
        }
        let Some(share) = self.in_flight.enter(proposal.bytes()) else { return false };
        let within = state.handling.within.map_or(self.proposal_timeout, |within| within.min(self.proposal_timeout));
        let deadline_ms = now.mono_ms + within.as_millis() as u64;
        state.proposals.insert(ticket, false);
        state.admission.proposed(clock::boot_us(), ticket, proposal.bytes() as u64, state.pass);
        state.deadlines.insert((deadline_ms, ticket));
        let completions = self.completions.clone();
        let completer = Completer::new(Box::new(move |result| {
            let result = ProposalResult::of(result);
            share.end(&result);
            completions.push(Completion { term, ticket, fate: result });
        }));
        state.group.bytes += proposal.bytes();
        if needs_cuts {
            self.begin_cuts(term, ticket, proposal.entry().clone());
        }
        state.group.proposals.push_back(Unsent { ticket, proposal, completer, needs_cuts });
        if !may_wait || state.group.bytes > GROUP_BYTES_MAX {
            self.send_group(state);
        }
        true
    }

    /// Puts an entry whose cuts are done in its place, and sends what waited for it.
    pub(super) fn replace_in_group(&self, state: &mut State, ticket: Ticket, entry: Entry) {
        let proposals = &mut state.group.proposals;
        let Some(at) = proposals.iter().position(|unsent| unsent.ticket == ticket) else { return };
        let proposal = Proposal::new(entry, proposals[at].proposal.trail().cloned());
        // A batch grows if its producer compressed it better than the node does.
        if fits(&proposal, &self.replica.read()) {
            (proposals[at].proposal, proposals[at].needs_cuts) = (proposal, false);
        } else if let Some(unsent) = proposals.remove(at) {
            unsent.completer.on_complete(Err(ClientWriteError::ForwardToLeader(ForwardToLeader::empty())));
        }
        self.send_group(state);
    }

    pub(super) fn send_group_if_due(&self, state: &mut State) {
        let Group { proposals, durable, .. } = &state.group;
        let is_syncing = || durable.as_ref().is_some_and(|durable| matches!(durable.has_changed(), Ok(false)));
        if !proposals.is_empty() && (state.proposals.len() <= proposals.len() || !is_syncing()) {
            self.send_group(state);
        }
    }

    pub(super) fn send_group(&self, state: &mut State) {
        let (Some(running), Some(term)) = (self.running.get(), state.term) else { return };
        state.group.durable.iter_mut().for_each(watch::Receiver::mark_unchanged);
        state.group.bytes = 0;
        while let Some(Unsent { proposal, completer, .. }) = state.group.proposals.pop_front_if(|it| !it.needs_cuts) {
            if !write_now((&running.raft, &running.runtime), Some(term), proposal, completer) {
                tracing::warn!("raft did not accept a proposal");
            }
        }
    }
}
