//! Delays the start of a term until the transactions of the last standby are in the log (`state/recovery.rs`).
//!
//! No request is decided meanwhile. So no OffsetFetch misses a recovered offset, and no commit gets a stamp below one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use super::write::write_now;
use super::{Sequencer, State};
use crate::leader::KeptStage;
use crate::log::raft::types::{Completer, Proposal};
use crate::state::Machine;
use crate::state::command::{Command, Entry};
use crate::types::Term;

/// The most entries of a recovery in flight.
const IN_FLIGHT_MAX: usize = 1_024;
/// How often a recovery that waits checks that this node still leads.
const LEADS_POLL: Duration = Duration::from_millis(20);

/// The recovery of the last term that this node has led, and the counts of all its terms.
#[derive(Default)]
pub(super) struct Recovery {
    term: Option<Term>,
    /// The ids with a grant or a begin marker to settle. Empty once the recovery has ended.
    ids: Vec<String>,
    /// How many of them have an open transaction. None if the standby was not found.
    found: Option<u64>,
    pub recovered: u64,
    pub lost: u64,
}

/// A standby that a new leader must collect.
pub(in crate::log) struct Collection {
    /// The term that waits for it.
    pub leading: Term,
    /// The standby's term.
    pub of: Term,
    /// The voters of that term. Empty if they are not known.
    pub voters: BTreeSet<u64>,
}

impl Sequencer {
    /// Returns whether the start of `term` must wait for a recovery, and asks for that recovery.
    pub(super) fn awaits_recovery(&self, state: &mut State, machine: &Machine, term: Term) -> bool {
        let recovery = &mut state.recovery;
        if recovery.term.replace(term) != Some(term) {
            (recovery.ids, recovery.found) = (machine.transactions().uncollected(term), None);
            self.standbys.stirred.notify_one();
        }
        if !recovery.ids.is_empty() && machine.transactions().recovered_term() == Some(term) {
            let producers = std::mem::take(&mut recovery.ids).len() as u64;
            if let Some(transactions) = recovery.found {
                recovery.recovered += transactions;
                tracing::info!(producers, transactions, "recovered the open transactions from the standby");
            } else {
                recovery.lost += producers;
                tracing::warn!(
                    producers,
                    "too few voters have the standby, so each of its producers loses a transaction"
                );
            }
        }
        !recovery.ids.is_empty()
    }

    /// Returns the standby that the start of this node's term waits for, if any.
    pub(in crate::log) fn due_collection(&self) -> Option<Collection> {
        let state = self.state.lock();
        let leading = state.leading.filter(|term| state.recovery.term == Some(*term))?;
        let machine = self.replica.read();
        let of =
            machine.transactions().recovered_term().filter(|of| *of < leading && !state.recovery.ids.is_empty())?;
        // No leader changes the voters while a standby is in use, but an operator's recovery of the cluster does.
        let members = self.replica.membership(&machine);
        let is_of_term = members.log_id().is_some_and(|id| id.committed_leader_id().term <= of.0);
        let voters = match &members.membership().get_joint_config()[..] {
            [voters] if is_of_term => voters.clone(),
            _ => BTreeSet::new(),
        };
        Some(Collection { leading, of, voters })
    }

    /// Logs the transactions of a collected standby, and ends the recovery. Without a standby, they are lost. Returns
    /// when the term has started or ended.
    pub(in crate::log) async fn recover(&self, term: Term, kept: Option<BTreeMap<Arc<str>, KeptStage>>) {
        let mut commands = kept.map(|kept| self.settle(term, kept)).unwrap_or_default().into_iter();
        while commands.len() > IN_FLIGHT_MAX {
            self.write_unserved(term, commands.by_ref().take(IN_FLIGHT_MAX)).await;
        }
        self.write_unserved(term, commands.chain([Command::TxnRecovered])).await;
        // The steps are never repeated, because those of two attempts could be mixed.
        while self.leads(term) && self.replica.read().transactions().recovered_term() < Some(term) {
            tokio::time::sleep(LEADS_POLL).await;
            self.write_unserved(term, [Command::TxnRecovered].into_iter()).await;
        }
    }

    fn settle(&self, term: Term, kept: BTreeMap<Arc<str>, KeptStage>) -> Vec<Command> {
        let State { leader, recovery, .. } = &mut *self.state.lock();
        if recovery.term != Some(term) {
            return Vec::new();
        }
        let settled =
            leader.staging_handler().recover((&self.replica.read(), self.clock.now(), term), &recovery.ids, kept);
        recovery.found = Some(settled.transactions);
        settled.commands
    }

    /// Proposes entries in a term that has not started, and waits until the last has ended or the term is over.
    async fn write_unserved(&self, term: Term, commands: impl Iterator<Item = Command>) {
        let Some(running) = self.running.get() else { return };
        let mut last = None;
        for command in commands {
            let (sender, ended) = oneshot::channel();
            let completer = Completer::new(Box::new(move |_| {
                let _ = sender.send(());
            }));
            let proposal = Proposal::new(Entry { now_ms: self.clock.now().wall_ms, command }, None);
            write_now((&running.raft, &running.runtime), Some(term), proposal, completer);
            last = Some(ended);
        }
        if let Some(ended) = last {
            self.while_leading(term, ended).await;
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
