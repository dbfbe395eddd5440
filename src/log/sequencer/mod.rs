//! Decides requests and proposes their entries in one order. This is the only caller of [`Leader`].
//!
//! The leader is guarded by a mutex, not owned by a task, which saves each request two thread switches. An event is
//! decided and its actions are executed before the next event starts, so decision order is log order.
//!
//! - Lock order: the leader's mutex, the state machine's read lock, then leaf locks. Apply never takes the mutex under
//!   the write lock. It queues results in [`Completions`] and calls [`Sequencer::applied`] afterwards.
//! - Each event first passes the queued results to the leader, so it never takes an applied entry for one in flight.
//! - A proposal's result is delivered only in the term in which it was decided.
//! - After its deadline, a proposal's result counts as unknown. It stays in flight until it or the term ends.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::cluster_clock::ClusterClock;
use super::fatal::AbortOnPanic;
use super::fitness::Fitness;
use super::metrics::LogMetrics;
use super::raft::commit_times::CommitTimes;
use super::raft::lease::{Lease, Sent};
use super::raft::longest_step::LongestStep;
use super::raft::types::TypeConfig;
use super::standby::Standbys;
use crate::leader::request::{Response, Token};
use crate::leader::{Action, Leader, Ticket};
use crate::state::Machine;
use crate::traces::RequestTrace;
use crate::types::{ConnectionId, Now, PartitionFacts, Term, TopicPartition};
use handover::TransferStep;
use in_flight::{Completion, Completions, InFlight, ProposalResult};
use state_machine::StateMachine;
use timed_mutex::TimedMutex;

pub(super) mod aborts;
mod admission;
mod cluster_settings;
mod cuts;
mod deadlines;
mod disk_space;
mod dropped;
mod events;
mod features;
mod group;
mod handover;
pub mod in_flight;
mod lag;
mod pieces;
mod queries;
mod quorum;
pub(super) mod recovery;
mod replies;
mod requests;
mod standby;
pub mod state_machine;
mod timed_mutex;
pub(super) mod write;

use crate::log::raft::replica::Replica;
use admission::Admission;
pub(crate) use admission::WriterLoad;
use deadlines::Deadlines;
pub(crate) use disk_space::DiskStatus;
pub(super) use disk_space::fits_into;
use replies::{HeldResponse, Waiting};
pub(crate) use standby::StandbyStatus;

/// A running Raft node.
pub type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// Options for the proposals of one request.
#[derive(Clone, Debug, Default)]
pub struct Handling {
    /// Their timeout, capped at the node's proposal timeout.
    pub within: Option<Duration>,
    /// The request's trace, if it is traced.
    pub trail: Option<Arc<RequestTrace>>,
}

struct Running {
    raft: Raft,
    runtime: tokio::runtime::Handle,
}

/// The sequencer of a node.
pub struct Sequencer {
    replica: Arc<Replica>,
    state: TimedMutex<State>,
    completions: Arc<Completions>,
    in_flight: Arc<InFlight>,
    running: OnceLock<Running>,
    lease: Arc<Lease>,
    clock: ClusterClock,
    /// The term being served, or 0 without one or without a quorum. Written under the mutex, and read without it.
    serving: AtomicU64,
    /// This node is the leader but has lost its quorum.
    alone: AtomicBool,
    /// The newest connection accepted.
    newest: AtomicU64,
    /// The timer's next deadline. Only an earlier deadline wakes the timer.
    armed_ms: AtomicU64,
    meters: Arc<LogMetrics>,
    /// The timeout of a proposal, unless its request sets a shorter one.
    proposal_timeout: Duration,
    /// Notified when the start of a term waits for a check of the members' feature levels.
    feature_check: Notify,
    /// The disk space that the largest refused write needed; 0 once there is that much.
    refused_bytes: AtomicU64,
    /// A copy of [`Admission::read_ahead_bytes`], which connections read without the mutex.
    read_ahead_bytes: AtomicU64,
    cutters: cuts::Cutters,
    pub(super) commit_times: Mutex<CommitTimes>,
    pub(super) longest_event: LongestStep,
    pub(super) standbys: Standbys,
    pub(super) fitness: Arc<Fitness>,
}

struct State {
    leader: Leader,
    /// The term in which Raft reports this node as the leader. `elected` is when that last changed.
    leading: Option<Term>,
    elected: Sent,
    /// The term for which `leader` was started.
    term: Option<Term>,
    /// When the term started, or the process resumed after a pause. Time without a quorum counts from here.
    began: Sent,
    /// When the timer last ran.
    timer_ran: Sent,
    /// The leader's timeouts wait, because its lease has run out.
    awaits_lease: bool,
    /// The quorum is lost, so requests are refused.
    lost: bool,
    next_token: u64,
    /// Requests without a response. With those held, parked or queued, at most `REQUESTS_WAITING_MAX`.
    waiting: BTreeMap<Token, Waiting>,
    /// Requests with a lower token were refused when the quorum was lost.
    refused_before: Token,
    /// Responses that wait for a lease, in order.
    held: VecDeque<HeldResponse>,
    deferred: replies::Deferred,
    /// A heartbeat was requested for the held responses.
    lease_requested: bool,
    /// The options and the pass of the request being decided.
    handling: Handling,
    pass: Option<admission::Pass>,
    admission: Admission<requests::Queued>,
    /// When the queued requests are next due, or check the segment writer.
    poll_ms: Option<u64>,
    /// This term's proposals in flight. True once the result was reported as unknown.
    proposals: BTreeMap<Ticket, bool>,
    group: group::Group,
    deadlines: Deadlines,
    aborts: aborts::AbortLog,
    events: events::EventLog,
    transfer: TransferStep,
    /// Requests that are refused with `NotLeader` once the transfer has ended.
    parked: Vec<Waiting>,
    stopping: bool,
    raise: features::Raise,
    recovery: recovery::Recovery,
    streaming: standby::Streaming,
    followed: Option<cluster_settings::Followed>,
}

impl Sequencer {
    /// Creates a sequencer. It serves no request until Raft runs and this node is the leader.
    pub fn new(
        replica: Arc<Replica>,
        mut leader: Leader,
        lease: Arc<Lease>,
        meters: Arc<LogMetrics>,
        proposal_timeout: Duration,
    ) -> Arc<Self> {
        leader.staging_handler().leave_cuts();
        let state = State {
            leader,
            leading: None,
            elected: Sent::now(),
            term: None,
            began: Sent::now(),
            timer_ran: Sent::now(),
            awaits_lease: false,
            lost: false,
            next_token: 0,
            waiting: BTreeMap::new(),
            refused_before: Token(0),
            held: VecDeque::new(),
            deferred: replies::Deferred::default(),
            lease_requested: false,
            handling: Handling::default(),
            pass: None,
            admission: Admission::new(),
            poll_ms: None,
            proposals: BTreeMap::new(),
            group: group::Group::default(),
            deadlines: Deadlines::new(),
            aborts: aborts::AbortLog::default(),
            events: events::EventLog::default(),
            transfer: TransferStep::None,
            parked: Vec::new(),
            stopping: false,
            raise: features::Raise::default(),
            recovery: recovery::Recovery::default(),
            streaming: standby::Streaming::default(),
            followed: None,
        };
        Arc::new(Self {
            standbys: Standbys::new(lease.me()),
            fitness: Arc::default(),
            replica,
            state: TimedMutex::new(state),
            completions: Arc::default(),
            in_flight: Arc::default(),
            running: OnceLock::new(),
            lease,
            clock: ClusterClock::default(),
            serving: AtomicU64::new(0),
            alone: AtomicBool::new(false),
            newest: AtomicU64::new(0),
            armed_ms: AtomicU64::new(0),
            meters,
            proposal_timeout,
            feature_check: Notify::new(),
            refused_bytes: AtomicU64::new(0),
            read_ahead_bytes: AtomicU64::new(u64::MAX),
            cutters: cuts::Cutters::default(),
            commit_times: Mutex::default(),
            longest_event: LongestStep::default(),
        })
    }

    /// Connects the running Raft node. Called once.
    pub fn start(&self, raft: Raft, runtime: tokio::runtime::Handle) {
        let first = self.running.set(Running { raft, runtime }).is_ok();
        assert!(first, "raft is started once");
    }

    /// Returns by how many milliseconds the wall clock is ahead of the time used for deletions, if it has jumped.
    pub fn look_at_clock(&self) -> Option<i64> {
        self.state.lock().leader.look_at_clock(self.clock.now())
    }

    /// Applies retention to these partitions, if this node is the leader.
    pub fn retain(self: &Arc<Self>, facts: &[PartitionFacts]) {
        let mut state = self.state.lock();
        // If the entry with the leader's defaults was lost, it is proposed again before any deletion.
        state.followed = None;
        if !state.stopping {
            self.event(&mut state, |leader, machine, now| leader.retain(machine, now, facts));
        }
    }

    /// Starts compaction of those of these partitions that need it, if this node is the leader.
    pub fn compact(self: &Arc<Self>, facts: &[PartitionFacts]) {
        let mut state = self.state.lock();
        if !state.stopping {
            self.event(&mut state, |leader, machine, now| leader.compact(machine, now, facts));
        }
    }

    /// Delivers the results of applied entries. Call it after releasing the state machine's lock.
    pub fn applied(self: &Arc<Self>) {
        self.applied_to(&[]);
    }

    /// Delivers the results of applied entries that have changed these partitions. The machine's lock must be free.
    fn applied_to(self: &Arc<Self>, touched: &[TopicPartition]) {
        let mut state = self.state.lock();
        self.event(&mut state, |leader, machine, now| leader.touched(machine, now, touched));
        self.admit_queued(&mut state);
    }

    /// Records the term in which Raft reports this node as the leader, and the voter sets.
    pub fn leadership(self: &Arc<Self>, leading: Option<Term>, voters: Vec<BTreeSet<u64>>) {
        self.standbys.set_voters(voters.clone());
        self.lease.set_voters(voters);
        if let Some(term) = leading {
            self.lease.lead(term);
        }
        let mut state = self.state.lock();
        if state.leading == leading {
            return;
        }
        (state.leading, state.elected) = (leading, Sent::now());
        if state.term.is_some() && state.term != leading {
            self.end_term(&mut state);
        }
        self.publish_serving(&state);
        self.event(&mut state, |_, _, _| Vec::new());
    }

    /// Runs one event: delivers proposal results, starts the term if it is due, calls `decide`, executes its actions.
    fn event(self: &Arc<Self>, state: &mut State, decide: impl FnOnce(&mut Leader, &Machine, Now) -> Vec<Action>) {
        let _guard = AbortOnPanic;
        let machine = self.replica.read();
        let (now, began_us) = (self.clock.now(), super::clock::boot_us());
        let options = (std::mem::take(&mut state.handling), state.pass.take());
        self.deliver_results(state, &machine, now);
        self.start_term_if_due(state, &machine, now);
        self.follow_cluster_settings(state, &machine, now);
        // The options apply only to this event's proposals. The calls above propose for other requests.
        (state.handling, state.pass) = options;
        let actions = decide(&mut state.leader, &machine, now);
        self.execute(state, &machine, now, actions);
        (state.handling, state.pass) = Default::default();
        self.stream_changes(state, &machine, now);
        drop(machine);
        self.send_group_if_due(state);
        self.release(state, now);
        self.report_events(state, now.mono_ms);
        if let TransferStep::Draining(drained) = &state.transfer
            && state.leader.is_drained()
        {
            drained.notify_one();
        }
        self.rearm(state);
        self.longest_event.ended(began_us);
    }

    fn deliver_results(self: &Arc<Self>, state: &mut State, machine: &Machine, now: Now) {
        for Completion { term, ticket, fate } in self.completions.take() {
            if state.term != Some(term) {
                continue;
            }
            let Some(unknown) = state.proposals.remove(&ticket) else { continue };
            state.admission.ended(super::clock::boot_us(), ticket, matches!(fate, ProposalResult::Applied(..)));
            state.events.ended(now.mono_ms, ticket, &fate);
            let actions = match fate {
                ProposalResult::Applied(index, outcome) => state.leader.applied(machine, now, ticket, index, outcome),
                ProposalResult::Discarded => state.leader.discarded(machine, now, ticket),
                ProposalResult::Unknown if unknown => continue,
                ProposalResult::Unknown => state.leader.fate_unknown(machine, now, ticket),
            };
            self.execute(state, machine, now, actions);
        }
    }

    /// Starts the term once its first entry is applied. The state then holds all that earlier terms committed.
    fn start_term_if_due(self: &Arc<Self>, state: &mut State, machine: &Machine, now: Now) {
        let (None, Some(leading)) = (state.term, state.leading) else { return };
        if state.stopping || machine.applied().is_none_or(|(_, term)| term != leading) {
            return;
        }
        if self.awaits_feature_check(state, machine, leading) || self.awaits_recovery(state, machine, leading) {
            return;
        }
        // The timers of the groups that the leader loads depend on the cluster's settings.
        self.follow_cluster_settings(state, machine, now);
        tracing::info!(term = leading.0, "this node leads and serves");
        state.term = Some(leading);
        (state.began, state.lost) = (Sent::now(), false);
        state.transfer.start_term();
        self.publish_serving(state);
        let newest = ConnectionId(self.newest.load(Ordering::Relaxed));
        let mut actions = state.leader.start_term(machine, leading, now, newest);
        if let Some(collected) = state.take_collected() {
            actions.extend(state.leader.staging_handler().adopt(machine, now, collected));
        }
        let cover = self.cover(state, machine.feature_level(), leading);
        actions.extend(state.leader.staging_handler().follow_cover(machine, now, cover));
        self.execute(state, machine, now, actions);
    }

    fn end_term(self: &Arc<Self>, state: &mut State) {
        self.send_group(state);
        state.group.proposals.clear();
        let Some(term) = state.term.take() else { return };
        tracing::info!(term = term.0, "this node no longer leads");
        self.publish_serving(state);
        state.proposals.clear();
        state.events.end_term();
        Self::forget_held_aborts(state);
        state.deadlines.clear();
        self.refuse_held(state);
        self.end_admission(state);
        if let Some(drained) = state.transfer.end_drain() {
            drained.notify_one();
        }
        let actions = state.leader.end_term();
        for action in actions {
            match action {
                Action::Reply(token, response) | Action::ReplyApplied(token, response) => {
                    self.send(state, token, response)
                }
                Action::ReplyConfirmed(token, _, refusal) => self.send(state, token, Response::Refused(refusal)),
                Action::Propose(ticket, _) => {
                    tracing::error!(?ticket, "ignored a proposal from a leader whose term has ended")
                }
                Action::Note(note) => replies::log_note(&note),
            }
        }
        // Close the connections of the remaining requests: a later term must not respond to them.
        state.waiting.clear();
    }

    fn execute(self: &Arc<Self>, state: &mut State, machine: &Machine, now: Now, actions: Vec<Action>) {
        let (mut first, mut events) = (Some(actions), VecDeque::new());
        while let Some(actions) = first.take().or_else(|| events.pop_front()) {
            let mut unsent = Vec::new();
            for action in actions {
                match action {
                    Action::Reply(token, response) => self.reply(state, now, token, response),
                    Action::ReplyApplied(token, response) => self.send(state, token, response),
                    Action::Propose(ticket, entry) => {
                        state.events.proposed(ticket, &entry.command, machine);
                        if !self.propose(state, machine, now, ticket, entry) {
                            state.events.ended(now.mono_ms, ticket, &ProposalResult::Discarded);
                            unsent.push(ticket);
                        }
                    }
                    Action::ReplyConfirmed(token, response, _) => self.reply_confirmed(state, now, token, response),
                    Action::Note(note) => replies::log_note(&note),
                }
            }
            // Unsent proposals become new events, which run after all actions of this one.
            for ticket in unsent {
                events.push_back(state.leader.discarded(machine, now, ticket));
            }
        }
    }

    /// Records a new client connection.
    pub fn accepted(&self, connection: ConnectionId) {
        self.newest.fetch_max(connection.0, Ordering::Relaxed);
    }

    /// Returns the node in maintenance, according to the applied state.
    pub fn maintenance(&self) -> Option<u64> {
        self.replica.read().configs().maintenance()
    }

    /// Returns whether logins or ACLs were turned on at run time.
    pub(in crate::log) fn is_secured(&self) -> bool {
        crate::state::security::rules::Rules::default().under(self.replica.read().configs()).is_on()
    }

    /// Returns the number of proposals in flight.
    pub fn proposals(&self) -> usize {
        self.in_flight.proposals()
    }

    /// Waits until more requests may be submitted. It does not wait on a full disk, without a quorum or on a follower:
    /// there [`Sequencer::submit`] refuses the request, and the backlog might never shrink.
    pub async fn admitted(&self) {
        let segments = self.replica.segments();
        let behind = || segments.is_behind() && !segments.is_out_of_space();
        self.in_flight.admitted(behind, || self.serving().is_none() || self.is_alone()).await;
    }

    /// Stops admitting requests. A later request closes its connection.
    pub fn stop_admitting(&self) {
        self.state.lock().stopping = true;
    }

    /// Waits until every proposal has ended.
    pub async fn drained(&self) {
        self.in_flight.drained().await;
    }

    /// Ends the term, if any, and stops the timer. Each waiting request gets a response or a closed connection.
    pub fn stop(self: &Arc<Self>) {
        let mut state = self.state.lock();
        state.stopping = true;
        self.end_term(&mut state);
        drop(state);
        self.completions.stirred.notify_one();
    }
}

#[cfg(test)]
mod tests;
