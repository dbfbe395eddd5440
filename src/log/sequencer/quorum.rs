//! Whether this leader has its quorum, and what it does when it loses it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::handover::TransferStep;
use super::{Sequencer, State};
use crate::leader::request::{Response, Token};
use crate::log::fatal::AbortOnPanic;
use crate::log::raft::lease::PROMISE_MS;
use crate::types::{Refusal, Term};

impl Sequencer {
    pub(super) fn publish_serving(&self, state: &State) {
        let served = state.term.filter(|_| !state.lost);
        self.alone.store(state.term.is_some() && state.lost, Ordering::Relaxed);
        self.serving.store(served.map_or(0, |term| term.0), Ordering::Release);
        if state.lost {
            self.in_flight.look_again();
        }
    }

    /// Returns the term being served while the lease is valid. Earlier reads in that term saw the newest state.
    pub fn leased(&self) -> Option<Term> {
        self.serving().filter(|term| self.lease.is_valid(*term))
    }

    /// Returns whether Raft reports this node as the leader although it has lost its quorum.
    pub fn is_alone(&self) -> bool {
        self.alone.load(Ordering::Relaxed)
    }

    /// Returns the term in which this node serves requests.
    pub fn serving(&self) -> Option<Term> {
        Some(self.serving.load(Ordering::Acquire)).filter(|term| *term > 0).map(Term)
    }

    /// Returns whether this node leads, and has heard a majority within an election timeout. It may not serve yet.
    pub(in crate::log) fn has_quorum(&self) -> bool {
        let (leader, term) = self.leader_and_term();
        leader == Some(self.lease.me()) && self.lease.was_accepted_within(term, PROMISE_MS)
    }

    /// Returns whether another node may have been elected, and may have gone on with this term's transactions and
    /// groups.
    pub(super) fn may_be_deposed(&self, state: &State) -> bool {
        state.term.is_some_and(|term| !self.lease.was_accepted_within(term, PROMISE_MS))
    }

    /// Tracks the loss and return of the quorum. On a loss, the results of proposals in flight become unknown, and all
    /// other waiting requests are refused with `NotLeader`.
    pub(super) fn follow_quorum(self: &Arc<Self>, state: &mut State) {
        let Some(term) = state.term else {
            // A leader whose first entry reaches no quorum never starts its term, but Raft still reports it as leader.
            let alone = state.leading.is_some_and(|term| self.lease.is_lost(term, state.elected));
            return self.alone.store(alone, Ordering::Relaxed);
        };
        // During a handover, the leader revokes its lease on purpose.
        if state.transfer.is_handing_over() {
            return;
        }
        let lost = self.lease.is_lost(term, state.began);
        if lost == state.lost {
            return;
        }
        let _guard = AbortOnPanic;
        state.lost = lost;
        self.publish_serving(state);
        if !lost {
            return tracing::info!(term = term.0, "the quorum is back; this node serves requests again");
        }
        tracing::warn!(term = term.0, "the quorum is lost; this node refuses requests");
        self.lease.await_renewal();
        if let TransferStep::Draining(drained) = &state.transfer {
            // Nothing more can be logged.
            drained.notify_one();
        }
        self.refuse_held(state);
        self.refuse_queued(state);
        let waits = state.proposals.iter_mut().filter(|(_, unknown)| !**unknown);
        let tickets: Vec<_> = waits
            .map(|(ticket, unknown)| {
                *unknown = true;
                *ticket
            })
            .collect();
        state.deadlines.clear();
        for ticket in tickets {
            self.event(state, |leader, machine, now| leader.fate_unknown(machine, now, ticket));
        }
        // Refuse the rest, such as group members that wait for a rebalance. The leader's later responses are dropped.
        state.refused_before = Token(state.next_token);
        for waiting in std::mem::take(&mut state.waiting).into_values() {
            self.send_to(state, waiting, Response::Refused(Refusal::NotLeader));
        }
    }
}
