//! Passes the commits that arrive during a sync to Raft as one group.
//!
//! They would wait for the next sync anyway. As a group they also share one append, one message to each follower, one
//! acknowledgement and one apply. The group goes when the sync ends, or earlier if the followers commit all that went
//! before it. A commit with no proposal ahead of it never waits.

use std::sync::Arc;

use tokio::sync::watch;

use super::in_flight::{Completion, ProposalResult};
use super::write::write_now;
use super::{Sequencer, State};
use crate::config::limits::proposal_bytes_max;
use crate::leader::Ticket;
use crate::log::clock;
use crate::log::raft::types::{Completer, Proposal, WriteResult};
use crate::state::Machine;
use crate::state::command::{Command, Entry};
use crate::types::Now;

/// A larger group goes at once, because sending it takes long enough to overlap with the sync.
const GROUP_BYTES_MAX: usize = 128 << 10;

/// The proposals that Raft does not have yet, in order.
#[derive(Default)]
pub(super) struct Group {
    pub(super) proposals: Vec<(Proposal, Completer<WriteResult>)>,
    bytes: usize,
    /// Has changed if a sync has ended since the last group went. Without it, no proposal waits.
    pub(super) durable: Option<watch::Receiver<u64>>,
}

/// A client sends these one at a time. Others, such as Produce, may be ahead of the same client's next request.
fn is_commit(command: &Command) -> bool {
    matches!(
        command,
        Command::TxnCommit(_)
            | Command::Atomic(_)
            | Command::StampedFused(..)
            | Command::StampedOffsetCommit(..)
            | Command::Queue(_)
    )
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
    pub(super) fn propose(&self, state: &mut State, machine: &Machine, now: Now, ticket: Ticket, entry: Entry) -> bool {
        let (Some(_), Some(term)) = (self.running.get(), state.term) else { return false };
        let may_wait = is_commit(&entry.command);
        let proposal = Proposal::new(entry, state.handling.trail.clone());
        if proposal.bytes() > proposal_bytes_max(machine.batch_bytes_max()) {
            tracing::error!(bytes = proposal.bytes(), "an entry exceeds the size limit and is not proposed");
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
        state.group.proposals.push((proposal, completer));
        if !may_wait || state.group.bytes > GROUP_BYTES_MAX {
            self.send_group(state);
        }
        true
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
        for (proposal, completer) in state.group.proposals.drain(..) {
            if !write_now((&running.raft, &running.runtime), Some(term), proposal, completer) {
                tracing::warn!("raft did not accept a proposal");
            }
        }
    }
}
