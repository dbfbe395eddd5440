//! The fused outbox: commits a worker's records and its source offsets in one entry (`docs/reference/fused.md`).
//!
//! A *worker* is a principal with a `client.id` that starts with the configured prefix. Its consumer and its producers
//! share both. The invariant is that no offset is committed without the records derived from it. A worker can be:
//!
//! - *Ordered*: served like any other client. A Produce is acknowledged when it is in the log.
//! - *Armed*: its Produce requests are staged here and acknowledged at once. Its next OffsetCommit proposes the staged
//!   batches together with the offsets. A *flush* writes the stage without a commit.
//! - *Tainted*: acknowledged records may be lost, so the worker must go back to its committed offsets. It is *notified*
//!   of that by UNKNOWN_MEMBER_ID on its next OffsetCommit, whatever member, generation or group that names. A member
//!   that joins and fetches its offsets after the notification has *rewound*.
//!
//! ```text
//! ordered ──► armed     its only live member has fetched the offsets of all its partitions (a FusedArm entry)
//! armed   ──► ordered   a second member joins, or the stage exceeds a size limit; later writes follow the stage
//! armed   ──► tainted   the member is removed or loses a partition, an entry is lost, or the term ends
//! tainted ──► notified  an OffsetCommit gets UNKNOWN_MEMBER_ID, and the member is expelled
//! notified ─► cleared   a rewound member commits; see Worker::may_commit
//! ```
//!
//! Each member is cleared separately, because two processes may share a `client.id` while only one was notified. The
//! taint itself stays until the worker is forgotten or the term ends. The exception is a taint without a loss, as when
//! the member left between two batches: the next commit lifts it without a notification.
//!
//! Arming and taint are independent. A tainted worker whose client rejoins in the background is armed again, but its
//! next commit is still refused. Until a member has rewound, and for a limited time, a tainted worker's records are
//! acknowledged and dropped, because it will produce them again. If a notified application produces from memory before
//! its client has rejoined, it is notified again. Records that directly follow lost ones are dropped even if the worker
//! is armed, so that later records are not written before earlier ones.
//!
//! The entries of one arming are numbered, and are applied in that order or not at all (`state/outbox.rs`). Only the
//! armings are replicated. A new leader treats every armed worker as tainted and expels its members.
//!
//! `arming` starts and ends armings, `produce` handles Produce, `flush` writes stages, `producers` detects late
//! requests, `commit` handles OffsetCommit and proposal results, and `events` has the log events and metrics.

pub(super) mod arming;
pub(super) mod commit;
mod events;
pub(super) mod flush;
mod produce;
mod producers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::groups::Assigned;
use super::request::{Caller, ClientKey, OffsetFetch, Token};
use super::{Action, EventContext, Ticket};
use crate::config::limits;
use crate::state::Machine;
use crate::state::command::{Batch, Gap, WorkerId};
use crate::types::{ConnectionId, LogIndex, Refusal, TopicPartition};
pub use events::{Change, Fallback, OutboxNote, OutboxStats, Taint};
pub(super) use produce::ProduceMode;

/// Batches that were acknowledged and are in no entry yet.
#[derive(Debug)]
struct Stage {
    /// The ticket under which `admission` tracks the batches.
    ticket: Ticket,
    batches: Vec<Batch>,
    gaps: Vec<Gap>,
    /// Their size in an entry.
    bytes: usize,
    /// The flush deadline. The flush happens with the member's next heartbeat after it.
    due_ms: u64,
    /// The flush deadline has passed.
    overdue: bool,
}

/// An OffsetCommit in flight.
#[derive(Debug)]
struct Commit {
    /// The waiting request; `None` once the proposal has timed out and the request was refused.
    token: Option<Token>,
    connection: ConnectionId,
    group: Arc<str>,
    partitions: BTreeSet<TopicPartition>,
    /// The parts that were refused before the proposal.
    refused: Vec<Option<Refusal>>,
}

/// An entry in flight.
#[derive(Debug)]
struct InFlight {
    /// The worker's incarnation at the proposal. A failure taints the worker only if that is still current.
    incarnation: u64,
    stage: Option<Ticket>,
    commit: Option<Commit>,
}

/// An arming that was applied.
#[derive(Debug)]
struct Arming {
    index: LogIndex,
    group: Arc<str>,
    member: Arc<str>,
    assigned: Assigned,
    /// Partitions that the member has lost during this arming.
    lost: Assigned,
    /// The number of the next entry.
    next: u64,
    /// If set, nothing more is staged, for this reason.
    ordered: Option<Fallback>,
    /// The newest connection of its commits.
    newest_commit: ConnectionId,
    /// The connection of the member's last heartbeat, or of the OffsetFetch that armed it.
    heartbeat_connection: ConnectionId,
}

/// A FusedArm in flight, and the OffsetFetch that is answered when it is applied.
#[derive(Debug)]
struct PendingArm {
    ticket: Ticket,
    incarnation: u64,
    member: Arc<str>,
    assigned: Assigned,
    connection: ConnectionId,
    fetch: Option<(Token, OffsetFetch)>,
}

/// Evidence that a tainted worker's application has abandoned the refused commit, for clients that never commit on the
/// connection where they were notified. An application produces nothing while it waits for a commit, so a Produce shows
/// that it has moved on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum MovedOn {
    /// No evidence.
    #[default]
    No,
    /// A rewound member was notified again, and its stage was written instead of dropped. So that commit was sent after
    /// the taint, and nothing acknowledged has been dropped since.
    Renotified,
    /// The worker produced after that. A member that joins from now on commits only records that were produced again.
    Produced {
        /// The member that had already joined at that time.
        before: Option<Arc<str>>,
        host: Arc<str>,
    },
}

/// One worker in this term.
#[derive(Debug)]
struct Worker {
    /// Group, address and session timeout of its member.
    group: Arc<str>,
    host: Arc<str>,
    session_timeout_ms: u64,
    /// It was armed in an earlier term.
    of_earlier_term: bool,
    /// Why commits of members that are not cleared are refused.
    taint: Option<Taint>,
    /// Connections on which it was notified since the taint, oldest first.
    notified: Vec<ConnectionId>,
    /// Members that later joined on such a connection. Responses are ordered, so their client got the notification.
    joined_there: BTreeSet<Arc<str>>,
    /// It fetched its offsets on a notified connection before rejoining, which counts as rewinding. A client that keeps
    /// its partitions across a rebalance (franz-go's cooperative mode) fetches nothing after it joins.
    fetched_before_join: bool,
    /// Members that joined and fetched their offsets after the first notification.
    rewound: BTreeSet<Arc<str>>,
    /// Members whose commits are accepted despite the taint.
    cleared: BTreeSet<Arc<str>>,
    /// A rewound member has been notified again since the last accepted commit.
    notified_again: bool,
    moved_on: MovedOn,
    /// Until this time, what it produces while tainted and not yet rewound is acknowledged and dropped.
    drop_until_ms: u64,
    /// Until this time, a client whose acknowledged records were lost may still commit. Later the taint has no effect.
    lost_until_ms: u64,
    /// The assigned partitions whose offsets each live member has fetched.
    fetched: BTreeMap<Arc<str>, Assigned>,
    pending_arm: Option<PendingArm>,
    arming: Option<Arming>,
    stage: Option<Stage>,
    in_flight: BTreeMap<Ticket, InFlight>,
    /// Incremented by taints and evictions.
    incarnation: u64,
    /// The number of consecutive batches during which it fetched its offsets, and whether the current batch is one.
    mid_batch_fetches: (u32, bool),
    producers: producers::Producers,
    /// The fallback reason that was logged last.
    noted: Option<Fallback>,
}

impl Worker {
    fn new(group: Arc<str>, host: Arc<str>, session_timeout_ms: u64) -> Self {
        Self {
            group,
            host,
            session_timeout_ms,
            of_earlier_term: false,
            taint: None,
            notified: Vec::new(),
            joined_there: BTreeSet::new(),
            fetched_before_join: false,
            rewound: BTreeSet::new(),
            cleared: BTreeSet::new(),
            notified_again: false,
            moved_on: MovedOn::No,
            drop_until_ms: 0,
            lost_until_ms: 0,
            fetched: BTreeMap::new(),
            pending_arm: None,
            arming: None,
            stage: None,
            in_flight: BTreeMap::new(),
            incarnation: 0,
            mid_batch_fetches: (0, false),
            producers: producers::Producers::default(),
            noted: None,
        }
    }

    /// Returns whether a commit is safe despite the taint.
    ///
    /// Clients rejoin in the background and send the application's old commit with the new generation. So a commit is
    /// accepted only if its member rewound after the application was notified. A notification may have been lost with
    /// its connection, so the commit must come on that connection unless the application has provably moved on.
    fn may_commit(&self, now_ms: u64, member: &Arc<str>, caller: &Caller) -> bool {
        let moved_on = match &self.moved_on {
            MovedOn::Produced { before, host } => before.as_ref() != Some(member) && *host == caller.host,
            MovedOn::No | MovedOn::Renotified => false,
        };
        let notified = moved_on || self.notified.contains(&caller.connection);
        self.has_no_recent_loss(now_ms) || self.cleared.contains(member) || notified && self.rewound.contains(member)
    }

    /// Returns whether no acknowledged record was lost, or the loss is too old for a commit to depend on it. A worker
    /// that stopped between two batches can therefore continue at once when it restarts.
    fn has_no_recent_loss(&self, now_ms: u64) -> bool {
        self.taint.is_none() || now_ms >= self.lost_until_ms
    }

    /// Records that acknowledged records are or may be lost.
    fn note_loss(&mut self, now_ms: u64) {
        self.lost_until_ms = now_ms.saturating_add(limits::OUTBOX_TAINT_KEPT_MS);
    }

    fn lift_taint(&mut self) {
        self.taint = None;
        self.forget_notifications();
        self.rewound.clear();
        self.cleared.clear();
        self.notified_again = false;
    }

    /// Forgets earlier notifications after a new loss, so that the worker is notified again.
    fn forget_notifications(&mut self) {
        self.notified.clear();
        self.joined_there.clear();
        self.fetched_before_join = false;
        self.moved_on = MovedOn::No;
    }

    /// Returns whether records acknowledged under this arming are not applied yet.
    fn is_open(&self) -> bool {
        self.arming.is_some() && (self.stage.is_some() || !self.in_flight.is_empty())
    }

    /// Forgets members that are gone. Member ids are never reused.
    fn retain_members(&mut self, live: impl Fn(&Arc<str>) -> bool) {
        self.fetched.retain(|member, _| live(member));
        self.joined_there.retain(&live);
        self.rewound.retain(&live);
        self.cleared.retain(&live);
    }

    /// Returns whether the worker can be forgotten without losing state.
    fn is_idle(&self) -> bool {
        self.taint.is_none() && self.pending_arm.is_none() && self.arming.is_none() && self.in_flight.is_empty()
    }
}

/// All workers of this term.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    workers: BTreeMap<ClientKey, Worker>,
    /// Workers by their bound group, and by any group to which they have a commit in flight.
    by_group: BTreeMap<Arc<str>, BTreeSet<ClientKey>>,
    /// Stages by the time they are flushed.
    due: BTreeSet<(u64, ClientKey)>,
    staged_bytes: usize,
    stats: OutboxStats,
}

/// Returns the key of the worker that sent a request.
fn key(caller: &Caller) -> ClientKey {
    (Arc::clone(&caller.principal), Arc::clone(&caller.client_id))
}

fn worker_id(key: &ClientKey) -> WorkerId {
    WorkerId { principal: key.0.to_string(), client_id: key.1.to_string() }
}

impl Outbox {
    fn insert(&mut self, key: ClientKey, worker: Worker) {
        self.list(&key, &worker.group);
        self.workers.insert(key, worker);
    }

    fn remove(&mut self, key: &ClientKey) {
        if let Some(worker) = self.workers.remove(key) {
            self.unlist(key, &worker.group);
        }
    }

    fn unlist(&mut self, key: &ClientKey, group: &Arc<str>) {
        if let Some(keys) = self.by_group.get_mut(group) {
            keys.remove(key);
            if keys.is_empty() {
                self.by_group.remove(group);
            }
        }
    }

    /// Binds a worker to a group.
    fn bind(&mut self, key: &ClientKey, group: &Arc<str>) {
        let Some(worker) = self.workers.get_mut(key) else { return };
        let before = std::mem::replace(&mut worker.group, Arc::clone(group));
        self.unlist(key, &before);
        self.list(key, group);
    }

    fn list(&mut self, key: &ClientKey, group: &Arc<str>) {
        self.by_group.entry(Arc::clone(group)).or_default().insert(key.clone());
    }

    /// Removes a worker's stage and updates the timers and the byte count.
    fn take_stage(&mut self, key: &ClientKey) -> Option<Stage> {
        let stage = self.workers.get_mut(key)?.stage.take()?;
        self.due.remove(&(stage.due_ms, key.clone()));
        self.staged_bytes -= stage.bytes;
        Some(stage)
    }

    /// Returns the bytes of all stages.
    pub fn staged_bytes(&self) -> usize {
        self.staged_bytes
    }

    /// Returns the bytes of this client's stage, or None unless it is a worker whose records are staged.
    pub fn staged_by(&self, caller: &Caller) -> Option<usize> {
        let worker = if self.workers.is_empty() { None } else { self.workers.get(&key(caller)) }?;
        let stages = worker.host == caller.host && worker.arming.as_ref()?.ordered.is_none();
        stages.then(|| worker.stage.as_ref().map_or(0, |stage| stage.bytes))
    }

    /// Returns the earliest flush deadline.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        self.due.first().map(|(due_ms, _)| *due_ms)
    }

    fn note(cx: &mut EventContext<'_>, key: &ClientKey, change: Change) {
        cx.out.push(Action::Note(OutboxNote { client_id: Arc::clone(&key.1), change }));
    }

    /// Taints every worker that was armed in an earlier term. Called when a term starts.
    pub fn taint_all(&mut self, machine: &Machine, now_ms: u64) {
        for (id, armed) in machine.outbox().iter() {
            let (group, host) = (armed.group.as_str().into(), armed.host.as_str().into());
            let mut worker = Worker::new(group, host, armed.session_timeout_ms);
            worker.of_earlier_term = true;
            worker.taint = Some(Taint::TermChanged);
            worker.drop_for_a_while(now_ms);
            worker.note_loss(now_ms);
            self.insert((id.principal.as_str().into(), id.client_id.as_str().into()), worker);
        }
    }

    /// Taints a client that appears under a new principal, if a worker with its client id and group has records that
    /// are lost or not written yet. It may be the same process, and its commit would otherwise cover those records.
    fn inherit_taint(&mut self, now_ms: u64, caller: &Caller, group: &Arc<str>) {
        let key = key(caller);
        let keys = self.by_group.get(group).filter(|_| !self.workers.contains_key(&key));
        let namesakes = keys.into_iter().flatten().filter(|(_, client_id)| *client_id == caller.client_id);
        let mut workers = namesakes.filter_map(|key| self.workers.get(key));
        let Some(former) = workers.find(|worker| worker.is_open() || !worker.has_no_recent_loss(now_ms)) else {
            return;
        };
        let mut worker = Worker::new(group.clone(), caller.host.clone(), former.session_timeout_ms);
        worker.taint = former.taint.or(Some(Taint::CommitRefused));
        worker.lost_until_ms = former.lost_until_ms;
        if former.is_open() {
            worker.note_loss(now_ms);
        }
        self.insert(key, worker);
    }

    /// Drops all workers at the end of a term. Returns the waiting requests, each with its refusal.
    pub fn end_term(&mut self) -> Vec<(Token, Refusal)> {
        let stats = self.stats;
        let ended = std::mem::take(self);
        self.stats = stats;
        let workers = ended.workers.into_values();
        let waits = |worker: Worker| {
            let fetch = worker
                .pending_arm
                .and_then(|pending_arm| pending_arm.fetch)
                .map(|(token, _)| (token, Refusal::NotLeader));
            let commits = worker.in_flight.into_values().filter_map(|entry| entry.commit?.token);
            fetch.into_iter().chain(commits.map(|token| (token, Refusal::FateUnknown))).collect::<Vec<_>>()
        };
        workers.flat_map(waits).collect()
    }

    /// Returns counters and gauges for metrics.
    pub fn stats(&self) -> OutboxStats {
        let armed = self.workers.values().filter(|worker| worker.arming.is_some()).count();
        OutboxStats { armed: armed as u64, staged_bytes: self.staged_bytes as u64, ..self.stats }
    }

    /// Counts that a worker is served like any other client, and logs the reason if it has changed.
    fn fall_back(&mut self, cx: &mut EventContext<'_>, key: &ClientKey, why: Fallback) {
        self.stats.fallbacks[why as usize] += 1;
        if let Some(worker) = self.workers.get_mut(key)
            && worker.noted.replace(why) != Some(why)
        {
            Outbox::note(cx, key, Change::Ordered(why));
        }
    }

    /// Returns whether this client is a worker.
    pub fn is_worker(&self, caller: &Caller) -> bool {
        self.workers.contains_key(&key(caller))
    }
}
