//! The sequencer's timer: proposal deadlines, the leader's timeouts, and responses that wait for a lease.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Sequencer, State};
use crate::leader::{Ticket, earliest};
use crate::log::clock;
use crate::log::cluster_clock::ClusterClock;
use crate::log::raft::lease::Sent;

/// The timer's longest sleep. Its clock stops while the machine is suspended, but the deadlines' clock does not.
const TIMER_MS_MAX: u64 = 500;
/// If the timer has not run for this long, the process was paused (SIGSTOP, a suspended machine) or starved. It sent no
/// heartbeats meanwhile, so that time does not count towards losing the quorum.
const PAUSED_AFTER_MS: u64 = 2 * TIMER_MS_MAX;

impl Sequencer {
    /// Returns the clock that the leader uses for decisions.
    pub(crate) fn clock(&self) -> &ClusterClock {
        &self.clock
    }

    /// Runs deadlines and timeouts until the sequencer stops.
    pub async fn run_timer(self: Arc<Self>) {
        tokio::select! {
            biased;
            () = self.run_deadlines() => {}
            () = self.watch_followers() => {}
        }
    }

    async fn run_deadlines(self: &Arc<Self>) {
        loop {
            let Some(next_ms) = self.due() else { return };
            let wait_ms = next_ms.saturating_sub(clock::now().mono_ms).clamp(1, TIMER_MS_MAX);
            tokio::select! {
                () = tokio::time::sleep(Duration::from_millis(wait_ms)) => {}
                () = self.completions.stirred.notified() => {}
                () = self.lease.renewed() => {}
            }
        }
    }

    /// Handles all expired deadlines and returns the next one. Returns None once the sequencer has stopped.
    fn due(self: &Arc<Self>) -> Option<u64> {
        let mut state = self.state.lock();
        if state.stopping && state.term.is_none() {
            return None;
        }
        self.armed_ms.store(0, Ordering::Relaxed);
        let timer_ran = std::mem::replace(&mut state.timer_ran, Sent::now());
        if timer_ran.is_over(PAUSED_AFTER_MS) && !state.lost {
            state.began = state.timer_ran;
        }
        self.follow_quorum(&mut state);
        while let Some(ticket) = expired(&mut state, clock::now().mono_ms) {
            self.event(&mut state, |leader, machine, now| leader.fate_unknown(machine, now, ticket));
        }
        let now_ms = clock::now().mono_ms;
        // Clients that are silent here may have gone on at a new leader.
        state.awaits_lease = self.may_be_deposed(&state);
        if state.awaits_lease {
            self.lease.await_renewal();
        }
        if leader_deadline(&state).is_some_and(|deadline| deadline <= now_ms) {
            Self::excuse_queued(&mut state, now_ms);
            self.event(&mut state, |leader, machine, now| leader.handle_timeout(machine, now));
        } else {
            self.event(&mut state, |_, _, _| Vec::new());
        }
        self.tend_queued(&mut state);
        let next_ms = next_deadline(&state).unwrap_or(u64::MAX);
        self.armed_ms.store(next_ms, Ordering::Relaxed);
        Some(next_ms)
    }

    /// Wakes the timer if a new deadline is earlier than the one that it sleeps for.
    pub(super) fn rearm(&self, state: &State) {
        if let Some(next_ms) = next_deadline(state)
            && next_ms < self.armed_ms.load(Ordering::Relaxed)
        {
            self.armed_ms.store(next_ms, Ordering::Relaxed);
            self.completions.stirred.notify_one();
        }
    }
}

/// Returns the next proposal whose deadline has passed, and marks its result as unknown.
fn expired(state: &mut State, now_ms: u64) -> Option<Ticket> {
    while let Some((deadline_ms, ticket)) = state.deadlines.first().copied() {
        match state.proposals.get_mut(&ticket) {
            Some(unknown) if deadline_ms <= now_ms => {
                *unknown = true;
                state.deadlines.pop_first();
                return Some(ticket);
            }
            Some(_) => return None,
            // It ended in time.
            None => {
                state.deadlines.pop_first();
            }
        }
    }
    None
}

/// Deadlines of proposals, ascending.
pub(super) type Deadlines = BTreeSet<(u64, Ticket)>;

fn next_deadline(state: &State) -> Option<u64> {
    let proposal = state.deadlines.first().map(|(deadline_ms, _)| *deadline_ms);
    earliest([proposal, state.poll_ms, leader_deadline(state)])
}

fn leader_deadline(state: &State) -> Option<u64> {
    state.leader.next_deadline_ms().filter(|_| !state.awaits_lease)
}
