//! Delays the start of a term until the last standby is collected, or given up (`state/recovery.rs`).
//!
//! No request is decided meanwhile. So no OffsetFetch misses a recovered offset, and no commit gets a stamp below one.
//! The entries of this time have no records, so that full disks take them. The leader logs the collected transactions
//! while it serves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use super::in_flight::ProposalResult;
use super::write::write_now;
use super::{Sequencer, State};
use crate::leader::{Collected, KeptStage};
use crate::log::raft::types::{Completer, Proposal};
use crate::state::Machine;
use crate::state::command::{Command, Entry};
use crate::types::Term;

/// How often a recovery that waits checks that this node still leads.
const LEADS_POLL: Duration = Duration::from_millis(20);

/// How far the recovery of a term is.
#[derive(Default)]
enum Progress {
    /// There is nothing to recover, or nothing more.
    #[default]
    Done,
    /// The term waits for the standby. These ids have a grant or a begin marker to settle.
    Collecting(Arc<[String]>),
    /// The term may start with these stages.
    Collected(Collected),
    /// The leader logs them. It had recovered this many transactions in earlier terms.
    Logging { before: u64 },
}

/// The recovery of the last term that this node has led.
#[derive(Default)]
pub(super) struct Recovery {
    term: Option<Term>,
    progress: Progress,
    /// In all its terms, the ids whose standby was not found.
    pub lost: u64,
}

impl State {
    /// Takes the collected stages, for the term that starts.
    pub(super) fn take_collected(&mut self) -> Option<Collected> {
        let Progress::Collected(collected) = std::mem::take(&mut self.recovery.progress) else { return None };
        self.recovery.progress = Progress::Logging { before: self.leader.staging_stats().recovered };
        Some(collected)
    }

    /// Logs the end of the current term's recovery. `recovered` is the term of the last `TxnRecovered` entry.
    pub(super) fn report_recovery(&mut self, recovered: Option<Term>) {
        if let Progress::Logging { before } = self.recovery.progress
            && recovered == self.recovery.term
        {
            self.recovery.progress = Progress::Done;
            let transactions = self.leader.staging_stats().recovered - before;
            tracing::info!(transactions, "recovered the open transactions from the standby");
        }
    }
}

/// A standby that a new leader must collect.
pub(in crate::log) struct Collection {
    /// The term that waits for it.
    pub leading: Term,
    /// The standby's term.
    pub of: Term,
    /// The voters of that term. Empty if they are not known.
    pub voters: BTreeSet<u64>,
    /// The ids with a grant or a begin marker of that term.
    pub ids: Arc<[String]>,
}

impl Sequencer {
    /// Returns whether the start of `term` must wait for a collection, and asks for that collection.
    pub(super) fn awaits_recovery(&self, state: &mut State, machine: &Machine, term: Term) -> bool {
        let recovery = &mut state.recovery;
        if recovery.term.replace(term) != Some(term) {
            let ids = machine.transactions().uncollected(term);
            recovery.progress = if ids.is_empty() { Progress::Done } else { Progress::Collecting(ids.into()) };
            self.standbys.stirred.notify_one();
        }
        let Progress::Collecting(ids) = &recovery.progress else { return false };
        if machine.transactions().recovered_term() != Some(term) {
            return true;
        }
        let producers = ids.len() as u64;
        tracing::warn!(producers, "too few voters have the standby, so each of its producers loses a transaction");
        (recovery.progress, recovery.lost) = (Progress::Done, recovery.lost + producers);
        false
    }

    /// Returns the standby that the start of this node's term waits for, if any.
    pub(in crate::log) fn due_collection(&self) -> Option<Collection> {
        let state = self.state.lock();
        let leading = state.leading.filter(|term| state.recovery.term == Some(*term))?;
        let Progress::Collecting(ids) = &state.recovery.progress else { return None };
        let machine = self.replica.read();
        let of = machine.transactions().recovered_term().filter(|of| *of < leading)?;
        // No leader changes the voters while a standby is in use, but an operator's recovery of the cluster does.
        let members = self.replica.membership(&machine);
        let is_of_term = members.log_id().is_some_and(|id| id.committed_leader_id().term <= of.0);
        let voters = match &members.membership().get_joint_config()[..] {
            [voters] if is_of_term => voters.clone(),
            _ => BTreeSet::new(),
        };
        Some(Collection { leading, of, voters, ids: ids.clone() })
    }

    /// Rebuilds the stages of a collected standby. The work grows with its size, so call this on a blocking thread.
    pub(in crate::log) fn rebuild(&self, ids: &[String], kept: BTreeMap<Arc<str>, KeptStage>) -> Collected {
        Collected::new(&self.replica.read(), self.clock.now(), ids, kept)
    }

    /// Starts the term with the collected transactions. Without a standby, they are lost for good. Returns when the
    /// term has started or ended.
    pub(in crate::log) async fn recover(self: &Arc<Self>, term: Term, collected: Option<Collected>) {
        let Some(mut collected) = collected else { return self.write_unserved(term, Command::TxnRecovered).await };
        for revocation in std::mem::take(&mut collected.revocations) {
            self.write_unserved(term, revocation).await;
        }
        let state = &mut *self.state.lock();
        if state.leading == Some(term) && state.recovery.term == Some(term) {
            state.recovery.progress = Progress::Collected(collected);
            self.event(state, |_, _, _| Vec::new());
        }
    }

    /// Proposes an entry in a term that has not started, until it is applied or the term is over. Raft refuses
    /// proposals while its lease has lapsed. Applying the entry twice must do no harm.
    async fn write_unserved(&self, term: Term, command: Command) {
        let Some(running) = self.running.get() else { return };
        while self.leads(term) {
            let (sender, ended) = oneshot::channel();
            let completer = Completer::new(Box::new(move |result| {
                let _ = sender.send(matches!(ProposalResult::of(result), ProposalResult::Applied(..)));
            }));
            let proposal = Proposal::new(Entry { now_ms: self.clock.now().wall_ms, command: command.clone() }, None);
            write_now((&running.raft, &running.runtime), Some(term), proposal, completer);
            if self.while_leading(term, ended).await == Some(Ok(true)) {
                return;
            }
            tokio::time::sleep(LEADS_POLL).await;
        }
    }

    /// Returns the result of `work`, or None if Raft no longer reports this node as the leader of `term` before that.
    pub(in crate::log) async fn while_leading<T>(&self, term: Term, work: impl Future<Output = T>) -> Option<T> {
        let mut work = std::pin::pin!(work);
        while self.leads(term) {
            if let Ok(result) = tokio::time::timeout(LEADS_POLL, &mut work).await {
                return Some(result);
            }
        }
        None
    }
}
