//! The transport between nodes: a custom framed protocol over TCP.
//!
//! ```text
//!  openraft ─▶ client (one connection per class and peer) ─▶ frame ═ TCP ═ frame ─▶ server ─▶ openraft
//! ```
//!
//! [`frame`] and [`message`] define the wire format, and `handshake` negotiates its version. [`link`] is one
//! connection. [`client`] sends openraft's calls, and [`server`] handles incoming ones. [`addresses`] holds address
//! overrides. [`catch_up`], `repair` and `cross_check` are the protocols that keep replicas equal, besides Raft.
//!
//! - Appends are pipelined on their own connection, with a limit in bytes. Heartbeats use a second connection, so they
//!   never wait behind data. Votes and leadership transfers use a third, and checkpoints and the standby have their
//!   own. Up to 16 MiB of entries are unacknowledged.
//! - Every call has a deadline. A stream that waits longer than [`ANSWER_WITHIN`] for a response is reopened with a
//!   deadline that doubles up to 10 s, in case the peer's disk is slow.
//! - Each heartbeat lists the in-sync voters, so that every node can report them to its clients. Their order is
//!   that in which they stand for election if the leader fails.

pub mod addresses;
pub mod catch_up;
pub mod client;
pub(super) mod cross_check;
pub(super) mod detours;
pub mod frame;
mod freshness;
pub(crate) mod handshake;
mod heartbeat;
pub mod link;
pub mod message;
pub mod payloads;
mod progress;
pub(crate) mod relay;
pub(super) mod repair;
pub mod server;
pub(super) mod standby;
pub(crate) mod store_report;
pub mod throttle;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use metrics::{Counter, Histogram, Unit, describe_counter, describe_histogram};
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;

use super::cluster::identity::Identity;
use super::entry::Node;
use super::raft::elections::Elections;
use super::raft::lease::Lease;
use super::raft::types::StoredMembership;
use super::sequencer::Raft;
use crate::egress::{Egress, ReadReport};
use crate::os::Instant;
use crate::tls::PeerTransport;
use crate::types::Term;
use crate::types::trees::CollectTree;
use addresses::AddressOverrides;
use catch_up::CatchUp;
use cross_check::CrossCheck;
use handshake::{Claim, Features};
use message::{ClusterStatus, Discovered, Members};
pub(super) use progress::progress_at_leader;
pub use progress::{Progress, seen_by_leader};

/// How long a peer may take to accept a connection.
pub const CONNECT_WITHIN: Duration = Duration::from_secs(1);
/// How long to wait for a peer's response. A slow disk responds late, and a broken link never does.
pub const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// How long a write waits for a peer that accepts no data.
pub const WRITE_WITHIN: Duration = Duration::from_secs(2);
/// A voter is in sync if it acknowledged a heartbeat within this time, and has all that was committed this long ago.
pub const IN_SYNC_WITHIN: Duration = Duration::from_secs(2);

/// The state that all peer connections of a node share.
pub struct Peers {
    identity: Identity,
    me: Node,
    /// The configured seeds, sorted.
    seeds: Vec<String>,
    /// A random id that distinguishes this process from another with the same node id.
    process: [u8; 16],
    raft: OnceLock<Raft>,
    catch_up: Arc<CatchUp>,
    /// A weak reference, because the handler holds this struct.
    cluster: OnceLock<Weak<dyn server::ClusterHandler>>,
    /// The progress of each follower's checkpoint transfer: bytes done, and total bytes.
    pulling: Mutex<BTreeMap<u64, (u64, u64)>>,
    /// The index of a blocked purge. A follower whose stream is before it gets a checkpoint instead.
    purge_index: AtomicU64,
    /// This node has learned that it was removed from the cluster.
    pub(in crate::log) removed: tokio::sync::watch::Sender<bool>,
    /// The leader's last heartbeat.
    last_heard: Mutex<LastHeard>,
    /// The address overrides of members that have moved.
    book: AddressOverrides,
    pub(in crate::log) detours: detours::Detours,
    pub(in crate::log) own_name: detours::OwnName,
    features: Features,
    cross_check: CrossCheck,
    /// What the archiver last published.
    pub(in crate::log) store_report: Mutex<store_report::StoreReport>,
    elections: Elections,
    heartbeats: heartbeat::Heartbeats,
    pub(in crate::log) freshness: freshness::Freshness,
    pub(in crate::log) egress: Arc<Egress>,
    /// When a refused peer was last logged.
    refusal_logged: Mutex<Option<Instant>>,
    /// Whether this node, as the leader, adds the nodes that ask.
    admits: AtomicBool,
    /// The superusers of this node's settings. The password of one admits a node too.
    pub(super) super_users: OnceLock<BTreeSet<String>>,
    /// The last call by which another cluster took this node for its member.
    claim: tokio::sync::watch::Sender<Option<Claim>>,
    meters: PeerMetrics,
    transport: OnceLock<PeerTransport>,
    /// Where relayed client connections go.
    pub(super) relays: OnceLock<tokio::sync::mpsc::Sender<relay::Relayed>>,
}

/// What the leader's last heartbeat reported, and when it arrived.
#[derive(Debug)]
struct LastHeard {
    term: Term,
    at: Option<Instant>,
    /// When the last heartbeat arrived, or the process started. A new leader may die before it sends any.
    since: Instant,
    in_sync: Vec<u64>,
    /// The heartbeat connection has closed since then, so the leader is down or unreachable.
    gone: bool,
}

impl Default for LastHeard {
    fn default() -> Self {
        Self { term: Term::default(), at: None, since: Instant::now(), in_sync: Vec::new(), gone: false }
    }
}

impl LastHeard {
    /// Records the in-sync voters that the leader of `term` sent in a heartbeat (`beat`) or in an append. An append may
    /// have been buffered while its sender died, so only a heartbeat or a new term clears `gone`.
    fn hear(&mut self, term: Term, in_sync: Vec<u64>, beat: bool) {
        // An old leader's frame may arrive after a new one's.
        if in_sync.is_empty() || term < self.term {
            return;
        }
        let gone = self.gone && term == self.term && !beat;
        let now = Instant::now();
        *self = Self { term, at: Some(now), since: now, in_sync, gone };
    }

    /// Returns whether the last leader has disconnected or gone silent, for example after a power loss. Raft names it
    /// as the leader until another is elected, which never happens without a quorum.
    fn is_gone(&self) -> bool {
        self.gone || self.since.elapsed() >= IN_SYNC_WITHIN
    }

    /// Returns the in-sync voters. Omits `me` unless the leader was heard recently.
    fn in_sync(&self, me: u64) -> Vec<u64> {
        let heard = self.at.is_some_and(|at| at.elapsed() < IN_SYNC_WITHIN);
        self.in_sync.iter().copied().filter(|node| heard || *node != me).collect()
    }
}

struct PeerMetrics {
    received: Counter,
    sent: Counter,
    errors: Counter,
    /// The time to respond to a peer's heartbeat or request. The log store measures appends.
    latency: Histogram,
    connections: AtomicI64,
}

impl Peers {
    /// Creates the shared state for the node with this identity and the addresses `me`.
    pub fn new(
        identity: Identity,
        me: Node,
        mut seeds: Vec<String>,
        _lease: Arc<Lease>,
        catch_up: Arc<CatchUp>,
    ) -> Arc<Self> {
        seeds.sort();
        let meters = PeerMetrics {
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
            catch_up,
            cluster: OnceLock::new(),
            pulling: Mutex::default(),
            store_report: Mutex::default(),
            purge_index: AtomicU64::new(0),
            removed: Default::default(),
            last_heard: Mutex::default(),
            book: AddressOverrides::default(),
            detours: detours::Detours::default(),
            own_name: detours::OwnName::default(),
            features: Features::default(),
            cross_check: CrossCheck::default(),
            elections: Elections::default(),
            heartbeats: heartbeat::Heartbeats::default(),
            freshness: freshness::Freshness::default(),
            egress: Arc::default(),
            refusal_logged: Mutex::default(),
            admits: AtomicBool::new(false),
            super_users: OnceLock::new(),
            claim: tokio::sync::watch::Sender::new(None),
            meters,
            transport: OnceLock::new(),
            relays: OnceLock::new(),
        })
    }

    /// Sets how connections are secured. Call it once, before any connection.
    pub(super) fn secure(&self, transport: PeerTransport) {
        let first = self.transport.set(transport).is_ok();
        assert!(first, "the transport is set before its first use");
    }

    pub(in crate::log) fn transport(&self) -> &PeerTransport {
        self.transport.get_or_init(PeerTransport::default)
    }

    /// Sets whether this node, as the leader, adds the nodes that ask.
    pub(super) fn set_admits(&self, admits: bool) {
        self.admits.store(admits, Ordering::Relaxed);
    }

    pub(super) fn admits(&self) -> bool {
        self.admits.load(Ordering::Relaxed)
    }

    /// Follows the calls by which another cluster takes this node for its member.
    pub(super) fn claims(&self) -> tokio::sync::watch::Receiver<Option<Claim>> {
        self.claim.subscribe()
    }

    /// Connects the running Raft node, so that appends and votes are handled. Called once.
    pub fn start(&self, raft: Raft) {
        let first = self.raft.set(raft).is_ok();
        assert!(first, "raft is started once");
    }

    /// Returns this node's identity.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Enables membership requests from peers. Called once.
    pub(super) fn set_cluster_handler<H: server::ClusterHandler + 'static>(&self, handler: &Arc<H>) {
        let first = self.cluster.set(Arc::<H>::downgrade(handler)).is_ok();
        assert!(first, "it is given once");
    }

    /// Returns the progress of a follower's checkpoint transfer, if it has one.
    pub fn pulling(&self, node: u64) -> Option<(u64, u64)> {
        self.pulling.lock().get(&node).copied()
    }

    /// Records the progress of a follower's checkpoint transfer. None means that it has ended.
    pub fn note_pulling(&self, node: u64, progress: Option<(u64, u64)>) {
        match progress {
            Some(progress) => self.pulling.lock().insert(node, progress),
            None => self.pulling.lock().remove(&node),
        };
    }

    /// Ends the append streams to nodes that do not have entry `index` yet. 0 ends none.
    pub fn end_streams_before(&self, index: u64) {
        self.purge_index.store(index, Ordering::Relaxed);
    }

    /// Returns whether a leader has lately reported this node as an in-sync voter.
    pub(super) fn follows_closely(&self) -> bool {
        self.last_heard.lock().in_sync(self.identity.node_id).contains(&self.identity.node_id)
    }

    /// Returns whether a leader was heard within `time`.
    pub fn heard_within(&self, time: Duration) -> bool {
        self.last_heard.lock().at.is_some_and(|at| at.elapsed() < time)
    }

    /// Returns whether this node has learned that it was removed from the cluster.
    pub fn is_removed(&self) -> bool {
        *self.removed.borrow()
    }

    /// Records whether this node was removed, and logs a warning on its removal.
    pub fn note_removed(&self, removed: bool) {
        if removed {
            // Only a later heartbeat shows that this node is a member again.
            self.last_heard.lock().at = None;
        }
        if self.removed.send_if_modified(|was| std::mem::replace(was, removed) != removed) && removed {
            let node = self.identity.node_id;
            tracing::warn!(
                node,
                "this node was removed from its cluster and serves no clients: stop it, and remove its data"
            );
        }
    }

    /// Reads the newest membership, if Raft is running.
    fn membership<T>(&self, read: impl FnOnce(&StoredMembership) -> T) -> Option<T> {
        self.raft.get().map(|raft| read(&raft.metrics().borrow_watched().membership_config))
    }

    /// Returns whether Raft is running and does not list `node` as a voter.
    pub fn is_learner(&self, node: u64) -> bool {
        // openraft's `voter_ids` builds a new set at every call.
        let sets_lack_it =
            |it: &StoredMembership| !it.membership().get_joint_config().iter().any(|set| set.contains(&node));
        self.membership(sets_lack_it).unwrap_or(false)
    }

    /// Returns this node's catch-up state and throttle.
    pub fn catch_up(&self) -> &Arc<CatchUp> {
        &self.catch_up
    }

    /// Returns this node's addresses.
    pub fn me(&self) -> &Node {
        &self.me
    }

    /// Returns the configured seeds, sorted.
    pub fn seeds(&self) -> &[String] {
        &self.seeds
    }

    /// Returns whether a discovery response came from this process.
    pub fn is_me(&self, said: &Discovered) -> bool {
        said.process == self.process
    }

    /// Returns the address overrides of members that have moved.
    pub fn book(&self) -> &AddressOverrides {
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

    /// Returns the members in the newest membership entry, whether committed or not.
    pub fn named(&self) -> BTreeMap<u64, Node> {
        self.membership(|it| it.nodes().map(|(id, node)| (*id, node.clone())).collect_tree()).unwrap_or_default()
    }

    /// Returns a member's current addresses, including any override. Uses `known` if it is not a member.
    pub(crate) fn current_addresses(&self, id: u64, known: &Node) -> Node {
        let named = self.membership(|effective| effective.membership().get_node(&id).cloned()).flatten();
        let named = named.unwrap_or_else(|| known.clone());
        self.book.moved(id, &named).unwrap_or(named)
    }

    /// Returns this node's response to a discovery request.
    pub fn discovered(&self) -> Discovered {
        let members = self.membership(|effective| Members {
            at: effective.log_id().as_ref().map(message::id_of).unwrap_or_default(),
            voters: effective.membership().get_joint_config().clone(),
            nodes: effective
                .nodes()
                .map(|(id, node)| (*id, self.book.moved(*id, node).unwrap_or_else(|| node.clone()).rpc))
                .collect_tree(),
        });
        let cluster = self.identity.cluster_id;
        let standing = match members {
            // A removed node's membership is outdated.
            _ if self.is_removed() => ClusterStatus::Removed(cluster),
            Some(members) if !members.nodes.is_empty() => ClusterStatus::Formed(cluster, members),
            Some(_) | None => ClusterStatus::Invited(cluster),
        };
        Discovered {
            node_id: self.identity.node_id,
            process: self.process,
            node: self.me.clone(),
            seeds: self.seeds.clone(),
            standing,
        }
    }

    /// Records that the heartbeat connection of the leader of `term` has closed. Its next heartbeat clears this.
    fn note_gone(&self, term: Term) {
        let mut last_heard = self.last_heard.lock();
        last_heard.gone |= last_heard.term == term;
    }

    /// Returns whether the last leader has disconnected or gone silent. This shows before an election does.
    pub fn is_leader_gone(&self) -> bool {
        self.last_heard.lock().is_gone()
    }

    fn count_sent(&self, bytes: u64) {
        self.meters.sent.increment(bytes);
        self.egress.sent_to_peer(bytes);
    }

    /// Returns what this node reports of the store and of its readers.
    pub(in crate::log) fn report(&self) -> store_report::StoreReport {
        let reads = vec![ReadReport { node_id: self.identity.node_id, ..self.egress.report() }];
        let unfit = self.fitness().unfit_nodes(self.identity.node_id).into_iter();
        let unfit = unfit.map(|(node_id, cause)| store_report::UnfitNode { node_id, cause }).collect();
        let overloaded = self.fitness().overloaded();
        let stopped = self.fitness().own().is_stopping.then_some(self.identity.node_id).into_iter().collect();
        store_report::StoreReport { reads, unfit, overloaded, stopped, ..self.store_report.lock().clone() }
    }

    /// Returns the number of open peer connections, incoming and outgoing.
    pub fn connections(&self) -> i64 {
        self.meters.connections.load(Ordering::Relaxed)
    }
}

/// Counts a connection until it is dropped.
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

/// Registers the help texts of the metrics that this file records.
pub(crate) fn describe_metrics() {
    describe_counter!("redpanda_rpc_received_bytes", Unit::Bytes, "Bytes of requests received");
    describe_counter!("redpanda_rpc_sent_bytes", Unit::Bytes, "Bytes of responses sent");
    describe_histogram!("redpanda_rpc_request_latency_seconds", Unit::Seconds, "Time from request to response");
}

#[cfg(test)]
mod tests;
