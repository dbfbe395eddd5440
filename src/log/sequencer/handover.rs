//! The sequencer's steps in a planned [transfer](crate::log::cluster::leader_transfer) of leadership: drain, hand over,
//! step down.
//!
//! From the handover on, new requests are parked. They are refused with `NotLeader` once another node is the leader.
//! Clients that were refused at once would retry too early, and some give up after a few attempts.

use std::sync::Arc;

use openraft::async_runtime::WatchReceiver;
use tokio::sync::Notify;

use super::Sequencer;
use crate::leader::request::Response;
use crate::types::{Refusal, Term};

/// How far a planned stop or transfer is.
#[derive(Debug)]
pub(super) enum TransferStep {
    None,
    /// The leader empties its memory. The value is notified when ending the term would abort no transaction.
    Draining(Arc<Notify>),
    /// Leadership is about to move, so new requests are parked instead of decided.
    HandingOver,
    /// This node serves a later term, because it has raised its own. It decides again, but starts no other transfer.
    Reelected,
}

impl TransferStep {
    pub fn is_handing_over(&self) -> bool {
        matches!(self, Self::HandingOver)
    }

    /// Returns whether the term that this node serves is about to end.
    pub fn is_ending_term(&self) -> bool {
        matches!(self, Self::Draining(_) | Self::HandingOver)
    }

    /// Follows the start of a term on this node.
    pub fn start_term(&mut self) {
        if self.is_handing_over() {
            *self = Self::Reelected;
        }
    }

    /// Ends the drain, if that is the current step, and returns what its end is reported to.
    pub fn end_drain(&mut self) -> Option<Arc<Notify>> {
        let Self::Draining(drained) = self else { return None };
        let drained = drained.clone();
        *self = Self::None;
        Some(drained)
    }
}

impl Sequencer {
    /// Starts writing the in-memory transactions to the log. The result is notified when none is left or the term ends.
    /// Returns None if a drain or handover is under way, or this node does not serve `term`.
    pub fn begin_drain(self: &Arc<Self>, term: Term) -> Option<Arc<Notify>> {
        let mut state = self.state.lock();
        if !matches!(state.transfer, TransferStep::None) || state.lost || state.stopping || state.term != Some(term) {
            return None;
        }
        let drained = Arc::new(Notify::new());
        state.transfer = TransferStep::Draining(drained.clone());
        self.event(&mut state, |leader, _, _| {
            leader.begin_drain();
            Vec::new()
        });
        Some(drained)
    }

    /// Cancels the drain.
    pub fn end_drain(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if state.transfer.end_drain().is_some() {
            self.event(&mut state, |leader, _, _| leader.end_drain());
        }
    }

    /// Ends the drain and starts parking requests. Returns false, without a handover, if `term` is over.
    pub fn hand_over(self: &Arc<Self>, term: Term) -> bool {
        let mut state = self.state.lock();
        state.transfer.end_drain();
        if state.term != Some(term) {
            return false;
        }
        state.transfer = TransferStep::HandingOver;
        self.refuse_queued(&mut state);
        self.event(&mut state, |leader, machine, now| leader.hand_over(machine, now));
        true
    }

    /// Revokes the lease for the rest of `term`, because the followers are about to be allowed to elect a new leader.
    pub fn let_go(&self, term: Term) {
        self.lease.revoke(term);
    }

    /// Ends a transfer, successful or not, and refuses the parked requests with `NotLeader`.
    pub fn end_transfer(&self) {
        let mut state = self.state.lock();
        state.transfer = TransferStep::None;
        for waiting in std::mem::take(&mut state.parked) {
            waiting.answer(Response::Refused(Refusal::NotLeader), &self.meters);
        }
    }

    /// Returns whether Raft still reports this node as the leader of `term`.
    pub fn leads(&self, term: Term) -> bool {
        self.state.lock().leading == Some(term)
    }

    /// Returns the term that the leader must go to, unless the log has reached it.
    pub(in crate::log) fn awaited_term(&self) -> Option<Term> {
        self.replica.read().awaited_term()
    }

    /// Returns the newest leader that this node knows.
    pub fn leader_known(&self) -> Option<u64> {
        self.leader_and_term().0
    }

    /// Returns the newest leader that this node knows, with the term.
    pub(in crate::log) fn leader_and_term(&self) -> (Option<u64>, Term) {
        let Some(running) = self.running.get() else { return (None, Term::default()) };
        let metrics = running.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let (leader, term) = self.fitness.newest_leader(metrics.current_leader, metrics.vote.leader_id.term);
        (leader, Term(term))
    }
}
