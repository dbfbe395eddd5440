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

impl Sequencer {
    /// Starts writing the in-memory transactions to the log. The result is notified when none is left or the term ends.
    /// Returns None if a drain or handover is under way, or this node does not serve `term`.
    pub fn begin_drain(self: &Arc<Self>, term: Term) -> Option<Arc<Notify>> {
        let mut state = self.state.lock();
        if state.draining.is_some() || state.is_transferring || state.lost || state.stopping || state.term != Some(term)
        {
            return None;
        }
        let drained = Arc::new(Notify::new());
        state.draining = Some(drained.clone());
        self.event(&mut state, |leader, _, _| {
            leader.begin_drain();
            Vec::new()
        });
        Some(drained)
    }

    /// Cancels the drain.
    pub fn end_drain(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if state.draining.take().is_some() {
            self.event(&mut state, |leader, _, _| leader.end_drain());
        }
    }

    /// Ends the drain and starts parking requests. Returns false, without a handover, if `term` is over.
    pub fn hand_over(self: &Arc<Self>, term: Term) -> bool {
        let mut state = self.state.lock();
        state.draining = None;
        if state.term != Some(term) {
            return false;
        }
        (state.handing_over, state.is_transferring) = (true, true);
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
        (state.handing_over, state.is_transferring) = (false, false);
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
