//! Fused outboxes: a worker's records and its source offsets in ONE entry (outbox.md, «Fused»).
//!
//! A worker is a principal and a `client.id` that begins with the operator's prefix; its consumer and its producers share
//! them. While it is *armed* its Produce requests are staged here and acknowledged at once, and its next OffsetCommit
//! proposes staged batches and offsets together. What keeps the law (no offset without its records):
//!
//! ```text
//!                     its one live member has the offsets          a second live member,
//!                     of all it was assigned: FusedArm             a stage over the cap
//!   unbound ─────────────────────────► ARMED ──── flush, then ───────► ordered (until a new member / the next commit)
//!      ▲    ordered                      │ stage, commit, flush
//!      │                                 │ the member is gone, or lost a partition; an entry was refused;
//!      │                                 ▼ the term ended (at the next leader: every FusedArm of an earlier term)
//!      │                              TAINTED  what it was acknowledged may be gone; its stage is dropped
//!      │                                 │ OffsetCommit, whatever member, generation or group: 25, and the member is put out
//!      │                                 ▼
//!      └── commits of that member ◄──── TOLD   a member that joined and fetched its offsets since may commit, on the
//!                                              connection on which the client was told, or once its client has moved on
//! ```
//!
//! A taint stays until the worker is forgotten or the term ends; each member is cleared by itself (`Worker::may_commit`). With
//! two processes of one `client.id` the one that was told says nothing of the other. Where nothing was lost after all (its member left between
//! two batches, and nothing was dropped since), the next commit ends the taint, and nobody is told.
//!
//! Arming and taint are independent: a tainted worker whose client rejoined in the background is armed again, but its next commit
//! still draws the 25. From the taint on until a member has begun anew, what it produces is acknowledged and dropped for some
//! minutes at most, since it will produce that again: an application that was told may produce from memory, before its client has
//! rejoined, and its commit is told once more. Armed or not, so is what follows a part that is lost: a batch is never written from its
//! middle on while its beginning is still to come. Ordered means: as for any client, acknowledged when it is in the log.
//!
//! All entries of one arming are numbered, and apply takes them in that order or not at all (`state/outbox`). Everything
//! else here is soft: a new leader has the armings alone, takes all of them for tainted, and expels their members.
//!
//! `arming`: who is bound, and what ends it. `staging`: Produce, flushes. `committing`: OffsetCommit, the 25, what entries came to.
//! `notes`: what operators are told.

mod arming;
mod committing;
mod notes;
mod staging;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::groups::{Assigned, ClientKey};
use super::request::{Caller, OffsetFetch, Token};
use super::{Action, Leader, Ticket, Turn};
use crate::config::limits;
use crate::state::Machine;
use crate::state::command::{Batch, Gap, WorkerId};
use crate::types::{ConnectionId, LogIndex, Refusal, TopicPartition};

pub use notes::{Change, Fallback, OutboxNote, OutboxStats, Taint};
pub(super) use staging::Early;

/// The settings of the room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutboxSettings {
    /// `outbox.fused.enabled`.
    pub fused: bool,
    /// `outbox.fused.prefix`.
    pub prefix: Arc<str>,
    /// `outbox.fused.flush.ms`.
    pub flush_ms: u64,
}

impl Default for OutboxSettings {
    fn default() -> Self {
        Self { fused: false, prefix: "outbox.".into(), flush_ms: 1_000 }
    }
}

/// Batches that were acknowledged and are in no entry yet.
#[derive(Debug)]
struct Stage {
    /// Under which `admission` knows them.
    ticket: Ticket,
    batches: Vec<Batch>,
    gaps: Vec<Gap>,
    /// What they take in an entry.
    bytes: usize,
    /// When they are flushed, if their member is heard of after that.
    due_ms: u64,
    /// That time has come.
    overdue: bool,
}

/// An OffsetCommit in flight.
#[derive(Debug)]
struct Commit {
    /// Who waits; None once it was told that the fate is unknown.
    token: Option<Token>,
    connection: ConnectionId,
    group: Arc<str>,
    partitions: BTreeSet<TopicPartition>,
    /// The parts that were refused before.
    refused: Vec<Option<Refusal>>,
}

/// An entry in flight.
#[derive(Debug)]
struct InFlight {
    /// The worker's life then: what fails later concerns that one.
    life: u64,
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
    /// What it had under this arming, and has no more.
    lost: Assigned,
    /// The number of the next entry.
    next: u64,
    /// Set: nothing more is staged.
    ordered: Option<Fallback>,
    /// The newest connection of its commits.
    newest_commit: ConnectionId,
    /// That on which it was heard of last besides.
    heard_on: ConnectionId,
}

/// A FusedArm in flight, and the OffsetFetch that is answered when it is applied.
#[derive(Debug)]
struct Asking {
    ticket: Ticket,
    life: u64,
    member: Arc<str>,
    assigned: Assigned,
    connection: ConnectionId,
    fetch: Option<(Token, OffsetFetch)>,
}

/// Whether the application of a tainted worker is known to have left the commit that it was told about on a connection that is
/// gone. An application that waits for the answer to a commit produces nothing; one that produces has left it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum MovedOn {
    /// Not known.
    #[default]
    No,
    /// A member that had begun anew was told, and what was staged then was written: that commit was sent since the taint, and
    /// nothing that was acknowledged has been dropped since.
    Asked,
    /// Something was produced after that. A member that joins from now on sends commits only of what its application, which
    /// by then had left that one, produced anew.
    Produced {
        /// The member that was there already.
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
    /// An earlier leader armed it.
    of_earlier_term: bool,
    /// Why members that are not cleared are told to begin anew.
    taint: Option<Taint>,
    /// Connections on which it was told since, oldest first.
    told: Vec<ConnectionId>,
    /// Members that joined on such a connection after that: whoever has their answer has that one, too.
    joined_there: BTreeSet<Arc<str>>,
    /// Where it was told it asked for its offsets, before it had a member again: it goes on from there. A client that keeps its
    /// partitions over a rebalance (franz-go's cooperative one) asks for nothing when it has joined.
    went_back: bool,
    /// Members that joined and fetched their offsets since it was told first.
    rewound: BTreeSet<Arc<str>>,
    /// Those of them whose commits pass.
    cleared: BTreeSet<Arc<str>>,
    /// One of them was told all the same, since none whose commit passed.
    told_anew: bool,
    moved_on: MovedOn,
    /// Until it begins anew, and at most until then, what it produces while tainted is acknowledged and dropped.
    drop_until_ms: u64,
    /// Until then somebody may come back who was acknowledged what is gone: only so long the taint has something to tell.
    lost_until_ms: u64,
    /// What of its assignment each live member has fetched.
    fetched: BTreeMap<Arc<str>, Assigned>,
    asking: Option<Asking>,
    arming: Option<Arming>,
    stage: Option<Stage>,
    in_flight: BTreeMap<Ticket, InFlight>,
    /// Counts taints and evictions.
    life: u64,
    /// Batches in a row in the middle of which it asked for its offsets, and whether this one is such.
    asked: (u32, bool),
    /// By producer id, −1 for those without one.
    newest_produce: BTreeMap<i64, ConnectionId>,
    /// The fallback that was noted last.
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
            told: Vec::new(),
            joined_there: BTreeSet::new(),
            went_back: false,
            rewound: BTreeSet::new(),
            cleared: BTreeSet::new(),
            told_anew: false,
            moved_on: MovedOn::No,
            drop_until_ms: 0,
            lost_until_ms: 0,
            fetched: BTreeMap::new(),
            asking: None,
            arming: None,
            stage: None,
            in_flight: BTreeMap::new(),
            life: 0,
            asked: (0, false),
            newest_produce: BTreeMap::new(),
            noted: None,
        }
    }

    /// Whether a commit is none of what the taint is about. Clients rejoin in the background and send an application's old
    /// commit with the new generation. That one may pass only if its member began anew after the application was told; an
    /// answer that was lost with its connection was told to nobody.
    fn may_commit(&self, now_ms: u64, member: &Arc<str>, caller: &Caller) -> bool {
        let moved_on = match &self.moved_on {
            MovedOn::Produced { before, host } => before.as_ref() != Some(member) && *host == caller.host,
            MovedOn::No | MovedOn::Asked => false,
        };
        let told = moved_on || self.told.contains(&caller.connection);
        self.has_nothing_to_tell(now_ms) || self.cleared.contains(member) || told && self.rewound.contains(member)
    }

    /// Whether all that its application was acknowledged is in the log, or was dropped so long ago that nobody commits for it any more.
    /// So it is with a worker that ended between two batches: it may go on at once when it is back.
    fn has_nothing_to_tell(&self, now_ms: u64) -> bool {
        self.taint.is_none() || now_ms >= self.lost_until_ms
    }

    /// Something it was acknowledged is gone, or may be.
    fn note_loss(&mut self, now_ms: u64) {
        self.lost_until_ms = now_ms.saturating_add(limits::OUTBOX_TAINT_KEPT_MS);
    }

    fn lift_taint(&mut self) {
        self.taint = None;
        self.forget_told();
        self.rewound.clear();
        self.cleared.clear();
        self.told_anew = false;
    }

    /// Whatever it was told before, its next commit is about something that is gone.
    fn forget_told(&mut self) {
        self.told.clear();
        self.joined_there.clear();
        self.went_back = false;
        self.moved_on = MovedOn::No;
    }

    /// Whether something was acknowledged under this arming whose entry is not applied yet.
    fn is_open(&self) -> bool {
        self.arming.is_some() && (self.stage.is_some() || !self.in_flight.is_empty())
    }

    /// Members that are gone need not be kept in mind: ids are not used twice.
    fn retain_members(&mut self, live: impl Fn(&Arc<str>) -> bool) {
        self.fetched.retain(|member, _| live(member));
        self.joined_there.retain(&live);
        self.rewound.retain(&live);
        self.cleared.retain(&live);
    }

    /// Whether nothing would be lost with it.
    fn is_idle(&self) -> bool {
        self.taint.is_none() && self.asking.is_none() && self.arming.is_none() && self.in_flight.is_empty()
    }
}

/// All workers of this term.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    workers: BTreeMap<ClientKey, Worker>,
    /// By the group they are bound to, and those they have a commit in flight to.
    by_group: BTreeMap<Arc<str>, BTreeSet<ClientKey>>,
    /// Stages by the time they are flushed.
    due: BTreeSet<(u64, ClientKey)>,
    staged_bytes: usize,
    stats: OutboxStats,
}

/// Whose request it is.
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

    /// Takes a worker's stage out of the books.
    fn take_stage(&mut self, key: &ClientKey) -> Option<Stage> {
        let stage = self.workers.get_mut(key)?.stage.take()?;
        self.due.remove(&(stage.due_ms, key.clone()));
        self.staged_bytes -= stage.bytes;
        Some(stage)
    }

    /// Bytes of all stages.
    pub fn staged_bytes(&self) -> usize {
        self.staged_bytes
    }

    /// When the first stage is flushed.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        self.due.first().map(|(due_ms, _)| *due_ms)
    }

    fn note(turn: &mut Turn<'_>, key: &ClientKey, change: Change) {
        turn.out.push(Action::Note(OutboxNote { client_id: Arc::clone(&key.1), change }));
    }
}

impl Leader {
    /// A term starts: whoever was armed in an earlier one is tainted.
    pub(super) fn taint_all(&mut self, machine: &Machine, now_ms: u64) {
        for (id, armed) in machine.outbox().iter() {
            let (group, host) = (armed.group.as_str().into(), armed.host.as_str().into());
            let mut worker = Worker::new(group, host, armed.session_timeout_ms);
            worker.of_earlier_term = true;
            worker.taint = Some(Taint::TermChanged);
            worker.drop_for_a_while(now_ms);
            worker.note_loss(now_ms);
            self.outbox.insert((id.principal.as_str().into(), id.client_id.as_str().into()), worker);
        }
    }

    /// Expels the loaded members of the workers that [`Leader::taint_all`] found. They rejoin at their next heartbeat
    /// and are armed again. Otherwise an idle worker would stay unarmed until its next commit, and write that batch twice.
    pub(super) fn expel_tainted(&mut self, turn: &mut Turn<'_>) {
        let members: Vec<_> = self.outbox.workers.keys().flat_map(|key| self.groups.live(key)).cloned().collect();
        for (group, member) in members {
            self.groups.evict(turn.machine, turn.now, &group, &[member], &mut turn.out);
        }
        self.follow_groups(turn);
    }

    /// The term ended: stages are gone. Who waits: (token, whether something of theirs is of unknown fate).
    pub(super) fn end_outbox(&mut self) -> Vec<(Token, Refusal)> {
        let stats = self.outbox.stats;
        let ended = std::mem::take(&mut self.outbox);
        self.outbox.stats = stats;
        let workers = ended.workers.into_values();
        let waits = |worker: Worker| {
            let fetch = worker.asking.and_then(|asking| asking.fetch).map(|(token, _)| (token, Refusal::NotLeader));
            let commits = worker.in_flight.into_values().filter_map(|entry| entry.commit?.token);
            fetch.into_iter().chain(commits.map(|token| (token, Refusal::FateUnknown))).collect::<Vec<_>>()
        };
        workers.flat_map(waits).collect()
    }

    /// Counts for metrics.
    pub fn outbox_stats(&self) -> OutboxStats {
        let armed = self.outbox.workers.values().filter(|worker| worker.arming.is_some()).count();
        OutboxStats { armed: armed as u64, staged_bytes: self.outbox.staged_bytes as u64, ..self.outbox.stats }
    }

    /// A Produce request of a worker is served as any client's.
    fn fall_back(&mut self, turn: &mut Turn<'_>, key: &ClientKey, why: Fallback) {
        self.outbox.stats.fallbacks[why as usize] += 1;
        if let Some(worker) = self.outbox.workers.get_mut(key)
            && worker.noted.replace(why) != Some(why)
        {
            Outbox::note(turn, key, Change::Ordered(why));
        }
    }

    /// Whether that client may be armed.
    fn is_outbox(&self, client_id: &str) -> bool {
        self.settings.outbox.fused && client_id.starts_with(&*self.settings.outbox.prefix)
    }
}
