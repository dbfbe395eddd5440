//! Takes a request to the leader: at once, or when [`Admission`] gives it its turn.
//!
//! A queued request is decoded and validated already, so it enters the log as soon as an entry makes room. To the
//! leader, the wait looks like a slow network.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::oneshot;

use super::admission::{Admission, Pass, Verdict, WriterLoad};
use super::pieces::{self, Recipient};
use super::replies::Waiting;
use super::{Handling, Sequencer, State};
use crate::config::limits::REQUESTS_WAITING_MAX;
use crate::leader::request::{Caller, Request, Response, Token};
use crate::log::clock;
use crate::os::Instant;
use crate::types::{ConnectionId, Refusal};

/// How often a lagging segment writer is polled. It sends no notification when it catches up.
const BEHIND_POLL_MS: u64 = 2;

/// A request that the leader has not seen.
struct Submitted {
    request: Request,
    handling: Handling,
    waiting: Waiting,
}

pub(super) struct Queued {
    caller: Caller,
    since_us: u64,
    submitted: Submitted,
}

impl Queued {
    /// Returns whether its connection has ended. `AbortDenied` never has a receiver.
    fn is_abandoned(&self) -> bool {
        self.submitted.waiting.sender.is_closed() && !matches!(self.submitted.request, Request::AbortDenied(..))
    }

    fn is_overdue(&self, now_us: u64) -> bool {
        self.submitted.handling.within.is_some_and(|within| within <= Duration::from_micros(now_us - self.since_us))
    }
}

impl State {
    fn decides(&self) -> bool {
        self.term.is_some() && !(self.lost || self.transfer.is_handing_over() || self.stopping)
    }
}

impl Sequencer {
    /// Has a request decided, after the earlier ones of its connection. The receiver gets the response. If the sender
    /// is dropped, close the connection.
    pub fn submit(
        self: &Arc<Self>,
        caller: &Caller,
        request: Request,
        handling: Handling,
    ) -> oneshot::Receiver<Response> {
        let (sender, receiver) = oneshot::channel();
        let end_txn = match &request {
            Request::EndTxn(end) => Some((Instant::now(), end.commit)),
            _ => None,
        };
        let state = &mut *self.state.lock();
        let unanswered = state.waiting.len() + state.held.len() + state.parked.len() + state.admission.queued_count();
        if unanswered >= REQUESTS_WAITING_MAX {
            let _ = sender.send(Response::Refused(Refusal::Overloaded));
            return receiver;
        }
        if state.lost {
            self.follow_quorum(state);
        }
        let bytes = state.leader.entry_bytes(caller, &request);
        match (request, state.admission.piece_bytes(bytes)) {
            (Request::Produce(whole), Some(bytes_max)) if whole.batches.len() > 1 && whole.refused.is_none() => {
                for (piece, sender) in pieces::cut(whole, sender, bytes_max) {
                    let (request, waiting) = (Request::Produce(piece), Waiting { sender, end_txn });
                    let bytes = state.leader.entry_bytes(caller, &request) as u64;
                    self.arrive(state, caller, Submitted { request, handling: handling.clone(), waiting }, bytes);
                }
            }
            (request, _) => {
                let waiting = Waiting { sender: Recipient::Whole(sender), end_txn };
                self.arrive(state, caller, Submitted { request, handling, waiting }, bytes as u64);
            }
        }
        receiver
    }

    fn arrive(self: &Arc<Self>, state: &mut State, caller: &Caller, submitted: Submitted, bytes: u64) {
        match self.classify(state, caller, &submitted.request, bytes) {
            Verdict::Decide(pass) => self.decide(state, caller, submitted, pass, Duration::ZERO),
            Verdict::Queue => {
                let queued = Queued { caller: caller.clone(), since_us: clock::boot_us(), submitted };
                state.admission.enqueue(caller.connection, bytes, queued);
                self.admit_queued(state);
            }
            Verdict::Drop => {}
        }
    }

    fn classify(self: &Arc<Self>, state: &mut State, caller: &Caller, request: &Request, bytes: u64) -> Verdict {
        // The node's own requests share one connection id, and only the link's depend on their order.
        let is_link = matches!(request, Request::Link(_) | Request::LinkUpdate(..));
        if !state.decides() || caller.connection == ConnectionId(0) && !is_link {
            return Verdict::Decide(None);
        }
        if state.admission.queued_count() > 0 {
            self.prevent_overtaking(state, caller, request, bytes);
        }
        if bytes == 0 {
            return state.admission.arrive_free(caller.connection);
        }
        let is_held = self.holds_bulk(state);
        state.admission.arrive(clock::boot_us(), caller, bytes, is_held)
    }

    /// Settles what the same producer or outbox worker has queued on other connections, before a request that ends its
    /// transaction or its batch. Those requests would otherwise become part of the next one.
    fn prevent_overtaking(self: &Arc<Self>, state: &mut State, caller: &Caller, request: &Request, bytes: u64) {
        let (id, is_worker) = (request.transactional_id(), || state.leader.is_worker(caller));
        let aborts = match request {
            Request::EndTxn(end) => !end.commit,
            Request::InitProducerId(_) if id.is_some() => true,
            Request::OffsetCommit(_) | Request::OffsetFetch(_) if is_worker() => false,
            Request::Produce(_) if id.is_none() && bytes == 0 && is_worker() => false,
            _ => return,
        };
        let is_own = |queued: &Queued| match id {
            Some(_) => queued.submitted.request.transactional_id() == id,
            None => queued.caller.client_id == caller.client_id && queued.caller.principal == caller.principal,
        };
        for other in state.admission.connections_with(is_own).into_iter().filter(|it| *it != caller.connection) {
            // The producer has given up on that connection, and more of its requests may be unread there.
            if aborts {
                state.admission.close(clock::boot_us(), other);
            }
            while let Some(queued) = state.admission.take(other, |_| true) {
                self.decide_queued(state, queued, None);
            }
        }
    }

    /// Returns whether bulk waits for a follower or for the segment writer. Beside small writers it waits for the
    /// latter before they must. On a full disk it is refused instead.
    fn holds_bulk(&self, state: &State) -> bool {
        let segments = self.replica.segments();
        let is_early = state.admission.has_small_writers();
        let is_behind = segments.is_behind() || is_early && segments.is_nearly_behind();
        (is_behind || state.admission.awaits_follower()) && !segments.is_out_of_space()
    }

    /// Decides the queued requests whose turn has come. Refuses all if this node no longer decides.
    pub(super) fn admit_queued(self: &Arc<Self>, state: &mut State) {
        state.poll_ms = None;
        if state.admission.queued_count() > 0 && !state.decides() {
            self.refuse_queued(state);
        }
        if state.admission.queued_count() > 0 {
            let (now_us, is_held) = (clock::boot_us(), self.holds_bulk(state));
            while let Some((pass, queued)) = state.admission.next(now_us, is_held) {
                self.decide_queued(state, queued, pass);
            }
            let paced_ms = state.admission.next_due_us(now_us).map(|due_us| due_us / 1000);
            state.poll_ms = if is_held { Some(now_us / 1000 + BEHIND_POLL_MS) } else { paced_ms };
            if state.poll_ms.is_some() {
                self.rearm(state);
            } else if state.admission.needs_probe(now_us) {
                self.event(state, |leader, machine, now| leader.propose_nothing(machine, now));
            }
        }
        self.read_ahead_bytes.store(state.admission.read_ahead_bytes(), Ordering::Relaxed);
    }

    /// Ends the queued requests that have timed out or lost their connection.
    pub(super) fn tend_queued(self: &Arc<Self>, state: &mut State) {
        let now_us = clock::boot_us();
        state.admission.decay(now_us);
        let is_over = |queued: &Queued| queued.is_abandoned() || queued.is_overdue(now_us);
        for connection in state.admission.connections_with(is_over) {
            while let Some(queued) = state.admission.take(connection, is_over) {
                self.decide_queued(state, queued, None);
            }
        }
        self.admit_queued(state);
    }

    /// Keeps the leader's timers from taking the wait of queued requests for their clients' silence.
    pub(super) fn excuse_queued(state: &mut State, now_ms: u64) {
        state.admission.queued().for_each(|queued| state.leader.excuse(now_ms, &queued.submitted.request));
    }

    pub(super) fn refuse_queued(&self, state: &mut State) {
        for connection in state.admission.connections_with(|_| true) {
            while let Some(queued) = state.admission.take(connection, |_| true) {
                self.send_to(state, queued.submitted.waiting, Response::Refused(Refusal::NotLeader));
            }
        }
    }

    /// Refuses the queued requests, and forgets what the term has measured and has in flight.
    pub(super) fn end_admission(&self, state: &mut State) {
        self.refuse_queued(state);
        state.admission = Admission::new();
    }

    fn decide_queued(self: &Arc<Self>, state: &mut State, queued: Queued, pass: Option<Pass>) {
        let now_us = clock::boot_us();
        if queued.is_abandoned() {
            return;
        }
        if queued.is_overdue(now_us) {
            state.leader.note_refused(&self.replica.read(), clock::now().mono_ms, &queued.submitted.request);
            return self.send_to(state, queued.submitted.waiting, Response::Refused(Refusal::Overloaded));
        }
        self.decide(state, &queued.caller, queued.submitted, pass, Duration::from_micros(now_us - queued.since_us));
    }

    fn decide(
        self: &Arc<Self>,
        state: &mut State,
        caller: &Caller,
        it: Submitted,
        pass: Option<Pass>,
        waited: Duration,
    ) {
        let Submitted { request, handling, waiting } = it;
        if state.stopping {
            return;
        }
        if state.transfer.is_handing_over() || state.lost {
            return self.send_to(state, waiting, Response::Refused(Refusal::NotLeader));
        }
        if self.lacks_space(&request) {
            return self.send_to(state, waiting, Response::Refused(Refusal::StorageError));
        }
        if let Some(pass) = pass {
            self.meters.admission_wait[pass.class as usize].record(waited);
        }
        let token = Token(state.next_token);
        state.next_token += 1;
        state.waiting.insert(token, waiting);
        state.handling = Handling { within: handling.within.map(|within| within.saturating_sub(waited)), ..handling };
        state.pass = pass;
        self.event(state, |leader, machine, now| {
            self.limit_aborted_rows(leader, machine, &request);
            leader.handle(machine, now, caller, token, request)
        });
    }

    /// Returns the bytes of unanswered requests beyond which reading more of a connection would only fill memory.
    pub(in crate::log) fn read_ahead_bytes(&self) -> usize {
        self.read_ahead_bytes.load(Ordering::Relaxed) as usize
    }

    /// Returns the recent writers, and the window of bulk.
    pub(in crate::log) fn writers(&self) -> (Vec<WriterLoad>, u64) {
        let admission = &mut self.state.lock().admission;
        (admission.loads(clock::boot_us()), admission.window_bytes())
    }
}
