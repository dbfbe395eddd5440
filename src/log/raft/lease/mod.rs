//! The leader's lease: the time during which no other node can have been elected.
//!
//! A follower that accepts an append or a heartbeat promises not to vote for [`PROMISE_MS`]. openraft enforces this,
//! also after a restart. So once a quorum has accepted a request, no other node can be elected within that time of its
//! *sending*. The lease lasts three quarters of that time, to allow for clock drift.
//!
//! The sequencer checks the lease after it decides a request, and before it replies.
//!
//! - If the lease has lapsed, the reply is held and a heartbeat is sent, so the reply usually leaves one round trip
//!   later.
//! - If no quorum has answered for 1.6 s, waiting and new requests are refused, and Metadata names no leader. Proposed
//!   entries may still commit. Open transactions are kept, in case the quorum returns in the same term.
//! - If an EndTxn needs no entry, because it is a retry or is refused, the reply waits until a quorum accepts a request
//!   that was sent after the decision, even under a lease.
//! - A reply that reports an applied entry needs no lease, because it is true under any leader.
//!
//! If the leader's connection has closed, the followers stand for election once their promise has ended, in the order
//! of the leader's ranking. They do not check that the process is dead, because the pre-vote fails while a majority
//! hears the leader. A restarted node neither votes nor starts an election for [`PROMISE_MS`], unless the leader asked
//! for the election.
//!
//! openraft's metrics are not used for this, for two reasons. Their clock stops while the machine is suspended. And
//! openraft's `InflightAppendQueue` counts a request without entries as accepted together with the entries before it,
//! at its own later time, although the follower may never have received it. Here a response counts only for its own
//! request ([`acks`]).
//!
//! Readers take no lock. They read two atomics, the time and then the term. The time is reset before the term changes,
//! so a time from an earlier term is never paired with a later term.

pub mod acks;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::log::clock;
use crate::types::Term;

/// How long a follower refuses to vote after it heard from a leader: the minimum for openraft's `election_timeout_max`.
pub const PROMISE_MS: u64 = 800;
/// How long the lease lasts, from the sending of a request that a quorum has accepted.
pub const LEASE_MS: u64 = PROMISE_MS * 3 / 4;
/// After this long without a quorum, a leader refuses requests, so that clients look for another leader.
pub const LOST_MS: u64 = 2 * PROMISE_MS;

/// The send time that stands for this node's own acceptance, which never expires.
const ALWAYS: u64 = u64::MAX;

/// When a request was sent, in microseconds of a clock that keeps running during suspension.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sent(u64);

impl Sent {
    /// Returns the current time. Call it before sending.
    pub fn now() -> Self {
        Self(clock::boot_us())
    }

    /// Returns whether at least `ms` milliseconds have passed.
    pub fn is_over(self, ms: u64) -> bool {
        !within(self.0, ms)
    }
}

/// Tracks the leader's lease.
#[derive(Debug)]
pub struct Lease {
    me: u64,
    state: Mutex<State>,
    /// The term that `sent_us` belongs to.
    term: AtomicU64,
    /// The send time of the newest request that a quorum has accepted, or 0 if there is none.
    sent_us: AtomicU64,
    /// The sequencer waits for the next renewal.
    awaited: AtomicBool,
    renewed: Notify,
}

#[derive(Debug, Default)]
struct State {
    term: u64,
    /// The last term whose lease was revoked for a leadership transfer.
    revoked: u64,
    /// The effective voters. There are two sets during joint consensus.
    voters: Vec<BTreeSet<u64>>,
    /// For each peer, the send time of the newest request that it accepted in `term`.
    accepted: BTreeMap<u64, Sent>,
}

impl Lease {
    /// Creates an invalid lease.
    pub fn new(me: u64) -> Self {
        Self {
            me,
            state: Mutex::default(),
            term: AtomicU64::new(0),
            sent_us: AtomicU64::new(0),
            awaited: AtomicBool::new(false),
            renewed: Notify::new(),
        }
    }

    // === Updates ===

    /// Sets the effective voters. A quorum needs a majority of each set.
    pub fn set_voters(&self, voters: Vec<BTreeSet<u64>>) {
        let mut state = self.state.lock();
        if state.voters != voters {
            state.voters = voters;
            self.publish(&state);
        }
    }

    /// Records that this node is the leader of `term`.
    pub fn lead(&self, term: Term) {
        self.enter(&mut self.state.lock(), term.0);
    }

    /// Records that `peer` accepted a request of `term` that was sent at `sent`.
    pub fn accepted(&self, term: Term, peer: u64, sent: Sent) {
        let mut state = self.state.lock();
        self.enter(&mut state, term.0);
        if state.term != term.0 {
            return;
        }
        let last = state.accepted.entry(peer).or_insert(sent);
        *last = sent.max(*last);
        self.publish(&state);
        drop(state);
        if self.awaited.load(Ordering::Acquire) && self.awaited.swap(false, Ordering::AcqRel) {
            self.renewed.notify_one();
        }
    }

    /// Revokes the lease for the rest of `term`, because the followers are about to be released from their promise.
    pub fn revoke(&self, term: Term) {
        let mut state = self.state.lock();
        self.enter(&mut state, term.0);
        state.revoked = state.revoked.max(term.0);
        self.publish(&state);
    }

    fn enter(&self, state: &mut State, term: u64) {
        if term > state.term {
            state.term = term;
            state.accepted.clear();
            // Reset the time first, so that no reader pairs the old time with the new term.
            self.sent_us.store(0, Ordering::Release);
            self.term.store(term, Ordering::Release);
            self.publish(state);
        }
    }

    fn publish(&self, state: &State) {
        let sent_us = if state.revoked == state.term { 0 } else { self.quorum_sent_us(state) };
        self.sent_us.store(sent_us, Ordering::Release);
    }

    /// Returns the latest time such that a majority of each voter set accepted a request sent then or later.
    fn quorum_sent_us(&self, state: &State) -> u64 {
        let of_peer = |id: &u64| state.accepted.get(id).map_or(0, |sent| sent.0);
        let of_set = |set: &BTreeSet<u64>| {
            let mut times: Vec<u64> = set.iter().map(|id| if *id == self.me { ALWAYS } else { of_peer(id) }).collect();
            times.sort_unstable_by(|one, other| other.cmp(one));
            times.get(times.len() / 2).copied().unwrap_or(0)
        };
        state.voters.iter().map(of_set).min().unwrap_or(0)
    }

    // === Queries ===

    /// Returns this node's id.
    pub(in crate::log) fn me(&self) -> u64 {
        self.me
    }

    /// Returns whether this node holds a valid lease for `term`, so that no other node can be the leader.
    pub fn is_valid(&self, term: Term) -> bool {
        self.sent_us(term).is_some_and(|sent_us| within(sent_us, LEASE_MS))
    }

    /// Returns whether a quorum has accepted a request of `term` that was sent after `since`.
    pub fn is_confirmed(&self, term: Term, since: Sent) -> bool {
        self.sent_us(term).is_some_and(|sent_us| sent_us > since.0)
    }

    /// Returns whether no quorum has responded for [`LOST_MS`], counted from `began` at the earliest.
    pub fn is_lost(&self, term: Term, began: Sent) -> bool {
        let last_us = self.sent_us(term).unwrap_or(0).max(began.0);
        !within(last_us, LOST_MS)
    }

    /// Returns the send time of the newest request of `term` that a quorum has accepted.
    fn sent_us(&self, term: Term) -> Option<u64> {
        let sent_us = self.sent_us.load(Ordering::Acquire);
        (sent_us > 0 && self.term.load(Ordering::Acquire) == term.0).then_some(sent_us)
    }

    /// Returns whether a quorum has accepted a request of `term` that was sent in the last `ms` milliseconds.
    pub(in crate::log) fn was_accepted_within(&self, term: Term, ms: u64) -> bool {
        self.sent_us(term).is_some_and(|sent_us| within(sent_us, ms))
    }

    /// Requests that the next renewal wakes [`Lease::renewed`].
    pub fn await_renewal(&self) {
        self.awaited.store(true, Ordering::Release);
    }

    /// Waits for the renewal requested by [`Lease::await_renewal`].
    pub async fn renewed(&self) {
        self.renewed.notified().await;
    }
}

fn within(since_us: u64, ms: u64) -> bool {
    since_us == ALWAYS || clock::boot_us() < since_us.saturating_add(ms * 1000)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::until;

    const TERM: Term = Term(3);

    fn lease(voters: &[&[u64]]) -> Lease {
        let lease = Lease::new(1);
        lease.set_voters(voters.iter().map(|set| set.iter().copied().collect()).collect());
        lease.lead(TERM);
        lease
    }

    fn ago(ms: u64) -> Sent {
        Sent(clock::boot_us() - ms * 1000)
    }

    #[test]
    fn a_sole_voter_holds_the_leader_lease_without_acknowledgements() {
        let lease = lease(&[&[1]]);
        assert!(lease.is_valid(TERM) && lease.is_confirmed(TERM, Sent::now()) && !lease.is_lost(TERM, ago(60_000)));
        lease.set_voters(vec![[1, 2, 3].into()]);
        assert!(!lease.is_valid(TERM), "the others never accepted anything");
    }

    #[test]
    fn the_leader_lease_runs_from_when_the_acknowledged_requests_were_sent() {
        let lease = lease(&[&[1, 2, 3]]);
        assert!(!lease.is_valid(TERM));
        lease.accepted(TERM, 2, ago(LEASE_MS + 1));
        assert!(!lease.is_valid(TERM), "accepted late");
        let before = ago(100);
        lease.accepted(TERM, 3, Sent::now());
        assert!(lease.is_valid(TERM) && lease.is_confirmed(TERM, before));
        assert!(!lease.is_confirmed(TERM, Sent::now()), "nothing was sent since");
    }

    #[test]
    fn the_leader_lease_among_five_voters_needs_two_other_voters() {
        let lease = lease(&[&[1, 2, 3, 4, 5]]);
        lease.accepted(TERM, 2, Sent::now());
        assert!(!lease.is_valid(TERM));
        lease.accepted(TERM, 9, Sent::now());
        assert!(!lease.is_valid(TERM), "not a voter");
        lease.accepted(TERM, 5, Sent::now());
        assert!(lease.is_valid(TERM));
    }

    #[test]
    fn the_leader_lease_needs_both_majorities_during_joint_consensus() {
        let lease = lease(&[&[1], &[1, 2, 3]]);
        assert!(!lease.is_valid(TERM));
        lease.accepted(TERM, 3, Sent::now());
        assert!(lease.is_valid(TERM));
    }

    #[test]
    fn the_lease_of_a_non_voting_leader_needs_a_majority_of_the_voters() {
        let lease = lease(&[&[2, 3, 4]]);
        lease.accepted(TERM, 2, Sent::now());
        assert!(!lease.is_valid(TERM));
        lease.accepted(TERM, 3, Sent::now());
        assert!(lease.is_valid(TERM));
    }

    #[test]
    fn a_follower_acknowledgement_gives_no_leader_lease_in_another_term() {
        let lease = lease(&[&[1, 2, 3]]);
        lease.accepted(Term(2), 2, Sent::now());
        assert!(!lease.is_valid(TERM), "an answer to an earlier term");
        lease.accepted(TERM, 2, Sent::now());
        lease.lead(Term(4));
        assert!(!lease.is_valid(TERM) && !lease.is_valid(Term(4)));
    }

    #[test]
    fn a_revoked_leader_lease_is_valid_again_only_in_a_new_term() {
        let lease = lease(&[&[1, 2, 3]]);
        lease.accepted(TERM, 2, Sent::now());
        lease.revoke(TERM);
        lease.accepted(TERM, 2, Sent::now());
        assert!(!lease.is_valid(TERM));
        lease.accepted(Term(4), 2, Sent::now());
        assert!(lease.is_valid(Term(4)));
    }

    #[test]
    fn leadership_is_lost_after_a_timeout_without_a_quorum() {
        let lease = lease(&[&[1, 2, 3]]);
        assert!(!lease.is_lost(TERM, ago(100)), "it has just begun");
        until("a quorum that answered just within the timeout is not lost", || {
            lease.accepted(TERM, 2, ago(LOST_MS - 100));
            !lease.is_lost(TERM, ago(60_000))
        });
        assert!(!lease.is_valid(TERM));
        lease.revoke(TERM);
        assert!(lease.is_lost(TERM, ago(LOST_MS + 1)));
    }
}
