//! The way to other nodes: our own framing over TCP.
//!
//! ```text
//!  openraft ─▶ client (one connection per class and peer) ─▶ frame ═ TCP ═ frame ─▶ server ─▶ openraft
//! ```
//!
//! Files: [`frame`] (bytes on the wire), [`message`] (what they say), [`link`] (one connection), [`client`] (calls and append streams),
//! [`server`] (accepts and answers), [`book`] (where nodes are that have moved), `handshake` (version negotiation).
//!
//! - Appends are pipelined, bounded in bytes, on a connection of their own; heartbeats have another, so that they never
//!   stand behind data; votes and transfers a third.
//! - Every call has a deadline; a stream that is owed an answer for [`ANSWER_WITHIN`] is given up and opened anew,
//!   with a longer deadline in case the peer's disk is slow.
//! - The leader tells its followers in each append who follows closely, so that every node can tell its clients.

pub mod book;
pub mod client;
pub mod frame;
pub(crate) mod handshake;
mod heartbeat;
pub mod link;
pub mod message;
pub mod server;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use metrics::{Counter, Histogram};
use openraft::async_runtime::{Instant as _, WatchReceiver};
use parking_lot::Mutex;

use super::catch_up::CatchUp;
use super::cross_check::CrossCheck;
use super::elections::Elections;
use super::entry::Node;
use super::features::Features;
use super::identity::Identity;
use super::lease::Lease;
use super::membership::Membership;
use super::raft_types::RaftMetrics;
use super::sequencer::Raft;
use crate::os::Instant;
use crate::types::{LogIndex, Term};
use book::Book;
use message::{Discovered, Members, Standing};

/// How long a peer may take to accept a connection.
pub const CONNECT_WITHIN: Duration = Duration::from_secs(1);
/// How long a stream of appends may be owed an answer. A slow disk answers late, a broken link never.
pub const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// How long a peer that takes nothing is waited for.
pub const WRITE_WITHIN: Duration = Duration::from_secs(2);
/// A voter that acknowledged a heartbeat within this, and whose log is close, follows closely.
pub const IN_SYNC_WITHIN: Duration = Duration::from_secs(2);
/// How many entries a voter that follows closely may be behind: what is in flight under load.
const IN_SYNC_ENTRIES: u64 = 8192;

/// What all connections of a node share.
pub struct Peers {
    identity: Identity,
    me: Node,
    /// The seeds given, sorted.
    seeds: Vec<String>,
    /// Tells this process from another one with the same id.
    process: [u8; 16],
    raft: OnceLock<Raft>,
    /// Says when a vote may be given.
    lease: Arc<Lease>,
    catch_up: Arc<CatchUp>,
    /// Changes members; it holds this.
    membership: OnceLock<Weak<Membership>>,
    /// Checkpoints that others pull, by node: bytes that are there, and bytes needed.
    pulling: Mutex<BTreeMap<u64, (u64, u64)>>,
    /// The log up to here is about to go: who is behind that and reads it gets a checkpoint.
    log_goes_to: AtomicU64,
    /// The cluster has said that this node is no member any more.
    removed: AtomicBool,
    /// Who follows closely, as the leader said last.
    told: Mutex<Told>,
    /// Where nodes are that have moved.
    book: Book,
    features: Features,
    cross_check: CrossCheck,
    elections: Elections,
    heartbeats: heartbeat::Heartbeats,
    /// When a refused peer was last logged.
    refusal_logged: Mutex<Option<Instant>>,
    meters: Meters,
}

/// What the leader of a term said, and when. A term without a leader's word is older than any.
#[derive(Debug)]
struct Told {
    term: Term,
    at: Option<Instant>,
    /// Since when none was heard, where none was: one that is elected and dies at once has said nothing.
    since: Instant,
    in_sync: Vec<u64>,
    /// The connection of its heartbeats has ended since: its process is gone, or cannot be reached.
    gone: bool,
}

impl Default for Told {
    fn default() -> Self {
        Self { term: Term::default(), at: None, since: Instant::now(), in_sync: Vec::new(), gone: false }
    }
}

impl Told {
    /// The leader of `term` said who follows closely: in a heartbeat (`beat`), or in an append. An append may have waited here while
    /// its sender died, so it does not bring back a leader that is gone.
    fn hear(&mut self, term: Term, in_sync: Vec<u64>, beat: bool) {
        // An old leader's frame may arrive after a new one's.
        if in_sync.is_empty() || term < self.term {
            return;
        }
        let gone = self.gone && term == self.term && !beat;
        let now = Instant::now();
        *self = Self { term, at: Some(now), since: now, in_sync, gone };
    }

    /// Whether the leader that was heard last is gone: its connection ended, or it lost power and says nothing. Raft's core names it
    /// until somebody else is elected, which without a quorum is never.
    fn is_gone(&self) -> bool {
        self.gone || self.since.elapsed() >= IN_SYNC_WITHIN
    }

    /// Who follows closely, of whom `me` may only be if the leader was heard lately: a node that lost touch knows it itself.
    fn in_sync(&self, me: u64) -> Vec<u64> {
        let heard = self.at.is_some_and(|at| at.elapsed() < IN_SYNC_WITHIN);
        self.in_sync.iter().copied().filter(|node| heard || *node != me).collect()
    }
}

struct Meters {
    received: Counter,
    sent: Counter,
    errors: Counter,
    /// From another node's heartbeat or question to its answer; what is appended is measured by the log.
    latency: Histogram,
    connections: AtomicI64,
}

/// Who follows closely and how far each is, as the leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Voters that follow closely, the leader among them, ascending.
    pub in_sync: Vec<u64>,
    /// The last index known to be durable on each follower.
    pub matched: BTreeMap<u64, LogIndex>,
    /// How long ago each follower last acknowledged that the leader leads.
    pub heard_ms: BTreeMap<u64, u64>,
}

impl Peers {
    /// The connections of `me`, a node of the cluster in `identity`.
    pub fn new(
        identity: Identity,
        me: Node,
        mut seeds: Vec<String>,
        lease: Arc<Lease>,
        catch_up: Arc<CatchUp>,
    ) -> Arc<Self> {
        seeds.sort();
        let meters = Meters {
            received: metrics::counter!("redpanda_rpc_received_bytes", "redpanda_server" => "internal"),
            sent: metrics::counter!("redpanda_rpc_sent_bytes", "redpanda_server" => "internal"),
            errors: metrics::counter!("redpanda_rpc_request_errors_total", "redpanda_server" => "internal"),
            latency: metrics::histogram!("redpanda_rpc_request_latency_seconds", "redpanda_server" => "internal"),
            connections: AtomicI64::new(0),
        };
        let process = uuid::Uuid::new_v4().into_bytes();
        Arc::new(Self {
            identity,
            me,
            seeds,
            process,
            raft: OnceLock::new(),
            lease,
            catch_up,
            membership: OnceLock::new(),
            pulling: Mutex::default(),
            log_goes_to: AtomicU64::new(0),
            removed: AtomicBool::new(false),
            told: Mutex::default(),
            book: Book::default(),
            features: Features::default(),
            cross_check: CrossCheck::default(),
            elections: Elections::default(),
            heartbeats: heartbeat::Heartbeats::default(),
            refusal_logged: Mutex::default(),
            meters,
        })
    }

    /// Raft runs from now on: appends and votes are answered. Called once.
    pub fn start(&self, raft: Raft) {
        let first = self.raft.set(raft).is_ok();
        assert!(first, "raft is started once");
    }

    /// The cluster and the node.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Members can be changed through this node from now on. Called once.
    pub fn tend(&self, membership: &Arc<Membership>) {
        let first = self.membership.set(Arc::downgrade(membership)).is_ok();
        assert!(first, "it is given once");
    }

    /// How far a follower is with a checkpoint that it pulls, if it does.
    pub fn pulling(&self, node: u64) -> Option<(u64, u64)> {
        self.pulling.lock().get(&node).copied()
    }

    /// Notes how far a follower is, None when it has ended.
    pub fn note_pulling(&self, node: u64, progress: Option<(u64, u64)>) {
        match progress {
            Some(progress) => self.pulling.lock().insert(node, progress),
            None => self.pulling.lock().remove(&node),
        };
    }

    /// Ends the streams of appends to nodes that do not have this entry yet; 0 ends none.
    pub fn end_streams_before(&self, index: u64) {
        self.log_goes_to.store(index, Ordering::Relaxed);
    }

    /// Whether a leader was heard within this time.
    pub fn heard_within(&self, time: Duration) -> bool {
        self.told.lock().at.is_some_and(|at| at.elapsed() < time)
    }

    /// Whether the cluster has said that this node is no member any more.
    pub fn is_removed(&self) -> bool {
        self.removed.load(Ordering::Relaxed)
    }

    /// Notes whether this node is a member, and tells the operator when that changes.
    pub fn note_removed(&self, removed: bool) {
        if removed {
            // Only what a leader says from now on is a sign of the contrary.
            self.told.lock().at = None;
        }
        if self.removed.swap(removed, Ordering::Relaxed) != removed && removed {
            let node = self.identity.node_id;
            tracing::warn!(
                node,
                "this node was removed from its cluster and serves nobody any more: stop it, and remove its data"
            );
        }
    }

    /// Whether a node follows without a vote, by what raft knows.
    pub fn is_learner(&self, node: u64) -> bool {
        self.raft.get().is_some_and(|raft| {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.membership_config.voter_ids().all(|id| id != node)
        })
    }

    /// What this node pulls from others, and they from it.
    pub fn catch_up(&self) -> &Arc<CatchUp> {
        &self.catch_up
    }

    /// This node's addresses.
    pub fn me(&self) -> &Node {
        &self.me
    }

    /// The seeds given, sorted.
    pub fn seeds(&self) -> &[String] {
        &self.seeds
    }

    /// Whether it was this process that said so.
    pub fn is_me(&self, said: &Discovered) -> bool {
        said.process == self.process
    }

    /// Where nodes are that have moved.
    pub fn book(&self) -> &Book {
        &self.book
    }

    /// Returns this node's feature levels.
    pub(super) fn features(&self) -> &Features {
        &self.features
    }

    /// Returns what this node has learned by comparing itself with its peers.
    pub(crate) fn cross_check(&self) -> &CrossCheck {
        &self.cross_check
    }

    /// Returns this node's part in elections.
    pub(crate) fn elections(&self) -> &Elections {
        &self.elections
    }

    /// The members as the newest entry about them names them, committed or not.
    pub fn named(&self) -> BTreeMap<u64, Node> {
        let Some(raft) = self.raft.get() else { return BTreeMap::new() };
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.nodes().map(|(id, node)| (*id, node.clone())).collect()
    }

    /// Where a member is now, `known` if it is none.
    pub fn whereabouts(&self, id: u64, known: &Node) -> Node {
        let named = self.raft.get().and_then(|raft| {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.membership_config.membership().get_node(&id).cloned()
        });
        let named = named.unwrap_or_else(|| known.clone());
        self.book.moved(id, &named).unwrap_or(named)
    }

    /// Who this node is, for whoever asks.
    pub fn discovered(&self) -> Discovered {
        let members = self.raft.get().map(|raft| {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            let effective = &metrics.membership_config;
            Members {
                at: effective.log_id().as_ref().map(message::id_of).unwrap_or_default(),
                voters: effective.membership().get_joint_config().clone(),
                nodes: effective
                    .nodes()
                    .map(|(id, node)| (*id, self.book.moved(*id, node).unwrap_or_else(|| node.clone()).rpc))
                    .collect(),
            }
        });
        let cluster = self.identity.cluster_id;
        let standing = match members {
            // Its list is as old as its removal.
            _ if self.is_removed() => Standing::Removed(cluster),
            Some(members) if !members.nodes.is_empty() => Standing::Formed(cluster, members),
            Some(_) | None => Standing::Invited(cluster),
        };
        Discovered {
            node_id: self.identity.node_id,
            process: self.process,
            node: self.me.clone(),
            seeds: self.seeds.clone(),
            standing,
        }
    }

    /// A connection of heartbeats has ended, over which the leader of `term` spoke last. Its next word says that it is there again.
    fn note_gone(&self, term: Term) {
        let mut told = self.told.lock();
        told.gone |= told.term == term;
    }

    /// Whether the leader that was heard last is known to be gone, which an election will only find out later.
    pub fn is_leader_gone(&self) -> bool {
        self.told.lock().is_gone()
    }

    /// Who follows closely: what this node sees if it leads, else what the leader said last.
    pub fn progress(&self, metrics: &RaftMetrics) -> Progress {
        if metrics.current_leader == Some(self.identity.node_id) && metrics.replication.is_some() {
            let mut progress = seen_by_leader(metrics);
            progress.in_sync.retain(|node| !self.cross_check.is_suspect(*node));
            return progress;
        }
        Progress { in_sync: self.told.lock().in_sync(self.identity.node_id), ..Progress::default() }
    }

    /// Open connections between nodes, in both directions.
    pub fn connections(&self) -> i64 {
        self.meters.connections.load(Ordering::Relaxed)
    }
}

/// What a leader's metrics say of its followers.
pub fn seen_by_leader(metrics: &RaftMetrics) -> Progress {
    let index = |id: &super::raft_types::LogId| LogIndex(id.index());
    let replication = metrics.replication.iter().flatten();
    let matched: BTreeMap<u64, LogIndex> =
        replication.filter_map(|(node, id)| Some((*node, index(id.as_ref()?)))).collect();
    let heartbeats = metrics.heartbeat.iter().flatten();
    let heard_ms: BTreeMap<u64, u64> = heartbeats
        .filter_map(|(node, at)| Some((*node, u64::try_from(at.as_ref()?.elapsed().as_millis()).unwrap_or(u64::MAX))))
        .collect();
    let heard = |node: &u64| heard_ms.get(node).is_some_and(|ago| u128::from(*ago) < IN_SYNC_WITHIN.as_millis());
    let last = metrics.last_log_index.unwrap_or(0);
    let close = |node: &u64| matched.get(node).is_some_and(|at| at.0.saturating_add(IN_SYNC_ENTRIES) >= last);
    let mut in_sync: Vec<u64> = metrics.membership_config.voter_ids().collect();
    in_sync.retain(|node| *node == metrics.id || (heard(node) && close(node)));
    in_sync.sort_unstable();
    in_sync.dedup();
    Progress { in_sync, matched, heard_ms }
}

/// Counts a connection while it lives.
struct Counted(Arc<Peers>);

impl Counted {
    fn new(peers: &Arc<Peers>) -> Self {
        peers.meters.connections.fetch_add(1, Ordering::Relaxed);
        Self(peers.clone())
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.meters.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_has_not_heard_the_leader_lately_does_not_follow_closely() {
        let told = |ago| {
            let at = Instant::now().checked_sub(ago);
            Told { term: Term(3), at, in_sync: vec![1, 2, 3], ..Told::default() }.in_sync(2)
        };
        assert_eq!(told(Duration::ZERO), [1, 2, 3]);
        assert_eq!(told(IN_SYNC_WITHIN), [1, 3]);
        assert_eq!(Told::default().in_sync(2), [0u64; 0]);
    }

    #[test]
    fn a_leader_that_is_gone_comes_back_by_a_heartbeat_and_not_by_an_append_that_waited() {
        let mut told = Told::default();
        assert!(!told.is_gone(), "none was heard yet");
        told.since = Instant::now().checked_sub(IN_SYNC_WITHIN).unwrap();
        assert!(told.is_gone(), "and none will be");
        told.hear(Term(3), vec![1, 2], true);
        assert!(!told.is_gone());
        told.gone = true;
        told.hear(Term(3), vec![1, 2], false);
        assert!(told.is_gone(), "it was sent before the connection ended");
        told.hear(Term(2), vec![1, 2], true);
        assert!(told.is_gone(), "an older leader is not the one");
        told.hear(Term(3), vec![1, 2], true);
        assert!(!told.is_gone(), "it is there again");
        told.gone = true;
        told.hear(Term(4), vec![2, 3], false);
        assert!(!told.is_gone(), "another leads");
        told.since = Instant::now().checked_sub(IN_SYNC_WITHIN).unwrap();
        assert!(told.is_gone(), "without power it closes no connection");
    }
}
