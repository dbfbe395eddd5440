//! Sends the leader's responses, and holds them back while it has no lease. A response based on the leader's state is
//! valid only while no other node can be the leader, so the lease is checked after the decision.
//!
//! - [`Action::Reply`](crate::leader::Action) needs a valid lease. `ReplyApplied` needs nothing. `ReplyConfirmed` needs
//!   a quorum to accept a message that was sent after the decision.
//! - A held response is replaced by `NotLeader` when the term ends, or after [`LOST_MS`] without a quorum. New requests
//!   are then refused too, until a quorum responds again. The node keeps its term and its open transactions meanwhile.

use std::sync::Arc;

use super::pieces::Recipient;
use super::timed_mutex::Defers;
use super::{Sequencer, State};
use crate::leader::outbox::{Change, OutboxNote};
use crate::leader::request::{Response, Token};
use crate::log::metrics::LogMetrics;
use crate::log::raft::lease::{LOST_MS, Sent};
use crate::log::standby::Subscription;
use crate::os::Instant;
use crate::types::{Now, Refusal};

/// A request that has no response yet.
pub(super) struct Waiting {
    pub(super) sender: Recipient,
    /// For EndTxn: when it arrived, and whether it commits.
    pub(super) end_txn: Option<(Instant, bool)>,
}

impl Waiting {
    pub(super) fn answer(self, response: Response, meters: &LogMetrics) {
        self.record(&response, meters);
        self.sender.send(response);
    }

    fn record(&self, response: &Response, meters: &LogMetrics) {
        // Refusals are not recorded: they are immediate, and would make commits look fast.
        if let (Some((came, commit)), Response::Ended(_)) = (self.end_txn, response) {
            meters.end_txn[usize::from(!commit)].record(came.elapsed());
        }
    }
}

/// What waits for the release of the leader's mutex.
#[derive(Default)]
pub(super) struct Deferred {
    responses: Vec<(Recipient, Response)>,
    /// The standby's streams that have a message to send.
    pub streams: Vec<Arc<Subscription>>,
}

impl Defers for State {
    fn take_deferred(&mut self) -> impl FnOnce() + use<> {
        let Deferred { responses, streams } = std::mem::take(&mut self.deferred);
        move || {
            streams.iter().for_each(|stream| stream.wake.notify_one());
            responses.into_iter().for_each(|(recipient, response)| recipient.send(response));
        }
    }
}

/// Logs a change of an outbox worker's mode.
pub(super) fn log_note(note: &OutboxNote) {
    let worker = &*note.client_id;
    match note.change {
        Change::Armed => tracing::info!(worker, "the outbox worker is armed: records and offsets become one entry"),
        Change::Ordered(why) => {
            tracing::warn!(
                worker,
                reason = why.name(),
                "the outbox worker falls back to separate entries for records and offsets"
            );
        }
        Change::Tainted(why) => {
            tracing::info!(worker, reason = ?why, "the outbox worker is tainted and will have to rejoin")
        }
        Change::Evicted => tracing::info!(worker, "the outbox worker is evicted from its group and must rejoin"),
    }
}

/// What a held response waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeadershipProof {
    /// A lease.
    Lease,
    /// A quorum's acceptance of a message sent after this time.
    Since(Sent),
}

/// A response that is held back.
pub(super) struct HeldResponse {
    waiting: Waiting,
    response: Response,
    need: LeadershipProof,
    /// When it is replaced by `NotLeader`, in monotonic milliseconds.
    until_ms: u64,
}

impl Sequencer {
    /// Sends a response that is based on the leader's state, or holds it until the lease is valid.
    pub(super) fn reply(&self, state: &mut State, now: Now, token: Token, response: Response) {
        let nothing = response.claims_nothing();
        if nothing || state.term.is_some_and(|term| self.lease.is_valid(term)) {
            return self.send(state, token, response);
        }
        self.hold(state, now, token, response, LeadershipProof::Lease);
    }

    /// Sends a response once a quorum has confirmed, after this call, that this node is still the leader.
    pub(super) fn reply_confirmed(&self, state: &mut State, now: Now, token: Token, response: Response) {
        let since = Sent::now();
        if response.claims_nothing() || state.term.is_some_and(|term| self.lease.is_confirmed(term, since)) {
            return self.send(state, token, response);
        }
        self.hold(state, now, token, response, LeadershipProof::Since(since));
    }

    /// Sends a response that is valid whichever node is the leader.
    pub(super) fn send(&self, state: &mut State, token: Token, response: Response) {
        if let Some(waiting) = take(state, token) {
            self.send_to(state, waiting, response);
        }
    }

    pub(super) fn send_to(&self, state: &mut State, waiting: Waiting, response: Response) {
        // During a handover, `NotLeader` is delayed until there is a new leader. An earlier retry would be wasted.
        if state.transfer.is_handing_over() && matches!(response, Response::Refused(Refusal::NotLeader)) {
            state.parked.push(waiting);
        } else {
            waiting.record(&response, &self.meters);
            state.deferred.responses.push((waiting.sender, response));
        }
    }

    fn hold(&self, state: &mut State, now: Now, token: Token, response: Response, need: LeadershipProof) {
        let Some(waiting) = take(state, token) else { return };
        let until_ms = now.mono_ms + LOST_MS;
        state.held.push_back(HeldResponse { waiting, response, need, until_ms });
        self.request_lease(state);
    }

    /// Triggers one heartbeat for all held responses.
    fn request_lease(&self, state: &mut State) {
        self.lease.await_renewal();
        let Some(running) = self.running.get().filter(|_| !state.lease_requested) else { return };
        state.lease_requested = true;
        let raft = running.raft.clone();
        running.runtime.spawn(async move {
            if raft.trigger().heartbeat().await.is_err() {
                tracing::debug!("raft has stopped; the lease cannot be renewed");
            }
        });
    }

    /// Sends the held responses that are ready, and refuses those that have waited too long.
    pub(super) fn release(&self, state: &mut State, now: Now) {
        if state.held.is_empty() {
            return;
        }
        let leased = state.term.is_some_and(|term| self.lease.is_valid(term));
        let ready = |need: LeadershipProof| match (need, state.term) {
            (_, None) => false,
            (LeadershipProof::Lease, Some(_)) => leased,
            (LeadershipProof::Since(since), Some(term)) => self.lease.is_confirmed(term, since),
        };
        let (mut kept, mut gone) = (std::collections::VecDeque::new(), Vec::new());
        for held in std::mem::take(&mut state.held) {
            if ready(held.need) {
                gone.push((held.waiting, held.response));
            } else if held.until_ms <= now.mono_ms {
                gone.push((held.waiting, Response::Refused(Refusal::NotLeader)));
            } else {
                kept.push_back(held);
            }
        }
        state.held = kept;
        for (waiting, response) in gone {
            self.send_to(state, waiting, response);
        }
        state.lease_requested = false;
        if !state.held.is_empty() {
            self.request_lease(state);
        }
    }

    /// Replaces every held response by `NotLeader`.
    pub(super) fn refuse_held(&self, state: &mut State) {
        state.lease_requested = false;
        for held in std::mem::take(&mut state.held) {
            self.send_to(state, held.waiting, Response::Refused(Refusal::NotLeader));
        }
    }
}

/// Removes and returns the request that waits for a response. None if it was refused already.
fn take(state: &mut State, token: Token) -> Option<Waiting> {
    let waiting = state.waiting.remove(&token);
    if waiting.is_none() && token >= state.refused_before {
        tracing::error!(?token, "dropped a second response to a request");
    }
    waiting
}
