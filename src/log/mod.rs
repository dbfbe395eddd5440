//! The replicated log: decides requests, then proposes, commits and applies entries. Only this module uses openraft.
//!
//! ```text
//!  submit ─▶ sequencer (Leader) ─▶ raft.write ─▶ log_store ─▶ wal: one fdatasync per group
//!               ▲        │ replies                                 │ durable, committed
//!               └────────┴────────── apply (Machine, Segments) ◀───┘
//! ```
//!
//! The parts form layers, and none imports a higher one. From the lowest: entries and status types, [`raft`],
//! [`checkpoint`], [`sequencer`], [`peers`], [`cleanup`], [`cluster`], `archive`, `offline`, and [`Log`], which
//! [`start`] assembles. `layers.txt` describes them, and a test enforces it. Most methods of [`Log`] are in `handle`.
//!
//! Begin reading at `Sequencer::submit` in `sequencer/requests.rs`, where a request enters. `Replica::apply` in
//! `raft/replica.rs` applies its entry once Raft has committed it.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;

use crate::disk::Disk;
use crate::leader::request::{Caller, Client, MemberRef, Request, Response};
use crate::leader::{GroupCounts, Leader, LeaderStats};
use crate::os::tasks::SpawnBoxed;
use crate::os::{Runtime, net, spawn_blocking};
use crate::segments::{Checkpoint, Segments};
use crate::state::Machine;
use crate::types::{ConnectionId, LogIndex, Term};
use crate::wal::WalStats;

pub(crate) mod archive;
pub mod checkpoint;
pub mod cleanup;
pub mod clock;
pub mod cluster;
mod cluster_clock;
pub mod entry;
mod error;
pub mod fatal;
pub(crate) mod fitness;
mod handle;
mod letters;
pub mod metrics;
pub(crate) mod offline;
pub mod options;
pub mod peers;
pub mod raft;
pub mod sequencer;
#[cfg(feature = "simulation")]
pub mod simulation;
mod standby;
pub mod start;
mod status;

pub use archive::Archiving;
use checkpoint::Checkpoints;
use cluster::membership::Membership;
pub(crate) use cluster::users::SECURITY_NEEDS_UPGRADE;
pub use error::LogError;
use fatal::Fatal;
pub(crate) use handle::health::describe_metrics;
pub(crate) use handle::stuck::{FailedCommit, StuckProducer};
use metrics::LogMetrics;
pub use options::LogOptions;
use peers::Peers;
use peers::catch_up::CatchUp;
pub(crate) use peers::relay::Relayed;
pub use raft::elections::RaftTiming;
use raft::lease::Lease;
use raft::log_store::LogStore;
use raft::replica::Replica;
pub use sequencer::Handling;
pub(crate) use sequencer::StandbyStatus;
use sequencer::state_machine::Wake;
use sequencer::{Raft, Sequencer};
pub use status::{LogStatus, Member};

/// The prefix of the log targets under which openraft reports an error for each call that finds Raft stopped.
pub(crate) const RAFT_CALLS: &str = "openraft::raft";

/// How long a clean shutdown waits for proposals in flight.
const DRAIN_WITHIN: Duration = Duration::from_secs(5);

/// The running log of this node.
#[derive(Clone)]
pub struct Log {
    node: Arc<Node>,
}

struct Node {
    me: Member,
    replica: Arc<Replica>,
    sequencer: Arc<Sequencer>,
    store: LogStore,
    checkpoints: Arc<Checkpoints>,
    peers: Arc<Peers>,
    membership: Arc<Membership>,
    times: checkpoint::scheduler::CheckpointTimes,
    raft: Raft,
    runtime: RaftRuntime,
    /// None without an object store, and after a shutdown.
    archive: Mutex<Option<archive::ArchiveRuntime>>,
    fatal: Fatal,
    meters: Arc<LogMetrics>,
    retention_check_every: Duration,
    /// The WAL's counters at the last scrape.
    scraped: Mutex<WalStats>,
    /// Locked before the state machine.
    stuck: Mutex<handle::stuck::StuckProducers>,
}

/// Raft's runtime. Shuts down in the background, because an async task may drop the last handle of a log.
struct RaftRuntime(Option<Runtime>);

impl Drop for RaftRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl Log {
    /// Finds the node's cluster, replays the log onto the checkpoint and starts Raft. With an empty directory and no
    /// seeds, forms a single-node cluster. Blocks, so do not call it in a task. Install the metrics recorder first.
    ///
    /// # Errors
    /// If the directory belongs to another node, or the log and the checkpoint are damaged or do not match.
    pub fn open(
        mut options: LogOptions,
        disk: Arc<dyn Disk>,
        segments: Segments,
        checkpoint: Option<Checkpoint>,
        wake: Wake,
    ) -> Result<Self, LogError> {
        let runtime = start::runtime(options.raft_threads(), options.runs_first)?;
        let listener = options.listener.take();
        let (admits, watched) = (options.forming.admits, (disk.clone(), options.data_dir.clone()));
        let node = Self::open_on(RaftRuntime(Some(runtime)), listener, options, disk, segments, checkpoint, wake)?;
        node.peers.set_admits(admits);
        if let Some(runtime) = &node.runtime.0 {
            runtime.spawn_boxed(cluster::second_cluster::watch(
                node.peers.clone(),
                watched.0,
                watched.1,
                node.fatal.clone(),
            ));
            runtime.spawn_boxed(cluster::second_cluster::watch_seeds(node.peers.clone(), node.fatal.clone()));
        }
        if let Some(archive) = &*node.archive.lock() {
            archive.start(&node.membership, &node.replica, &node.store, &node.checkpoints);
        }
        Ok(Self { node: Arc::new(node) })
    }

    fn open_on(
        raft_runtime: RaftRuntime,
        listener: Option<net::StdTcpListener>,
        options: LogOptions,
        disk: Arc<dyn Disk>,
        segments: Segments,
        checkpoint: Option<Checkpoint>,
        wake: Wake,
    ) -> Result<Node, LogError> {
        let runtime = raft_runtime.0.as_ref().expect("taken by its drop only");
        let entry = options.me.addresses();
        let (identity, listener) = start::identity(runtime, listener, &options, &entry, &disk)?;
        let me = Member { node_id: identity.node_id, ..options.me.clone() };
        let entry = entry::Node { directory: identity.directory, ..entry };
        let (fatal, meters, sole) = (Fatal::default(), Arc::<LogMetrics>::default(), Default::default());
        let archive = archive::ArchiveRuntime::open(&options.archive, &options.data_dir, &identity, &disk, &segments)?;
        let (wal, recovered) = start::wal(segments.disk_calls().watch(disk), &options, &identity)?;
        segments.refer_to_log(start::locate_in(&wal, options.log_file_bytes_max));
        let store = LogStore::new(wal, &recovered, options.tail_cache_bytes_max, sole, fatal.clone(), meters.clone())?;
        let received = checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.received);
        let written = checkpoint::Written::before(checkpoint.as_ref());
        let hash = raft::log_hash::LogHash::of(checkpoint.as_ref());
        let checkpoint = checkpoint::recovery::load(checkpoint)?;
        let times = options.checkpoint_times();
        let catch_up = CatchUp::new(segments.clone(), options.catch_up_bytes_per_second);
        let replica =
            checkpoint::recovery::replay(&store, segments, (checkpoint.as_ref(), hash), received, &options.progress)?;
        let checkpoints = Arc::new(Checkpoints::new(replica.clone(), store.durable(), checkpoint, written));
        let (mut leader, timeout) = (Leader::new(options.leader), options.proposal_timeout);
        leader.change_staging(options.staging);
        let lease = Arc::new(Lease::new(identity.node_id));
        let sequencer = Sequencer::new(replica.clone(), leader, lease.clone(), meters.clone(), timeout);
        let peers = Peers::new(identity, entry, options.seeds, lease.clone(), catch_up);
        peers.features().start(sequencer.feature_level(), options.feature_level_max, &fatal);
        peers.secure(options.transport.tls);
        peers.super_users.get_or_init(|| options.transport.super_users);
        peers.elections().set_timing(options.raft_timing);
        let parts = start::Parts {
            store: store.clone(),
            replica: replica.clone(),
            sequencer: sequencer.clone(),
            lease,
            checkpoints: checkpoints.clone(),
            peers: peers.clone(),
            fatal: fatal.clone(),
            wake,
        };
        start::looks(runtime, &replica, &sequencer, (options.retention_check_every, options.compaction_check_every));
        let raft = start::on(runtime, start::raft(parts, listener, options.transport.gate, times))?;
        let membership =
            start::membership(runtime, &raft, &peers, &replica, (&sequencer, options.transfer_drain, &fatal));
        Ok(Node {
            me,
            replica,
            sequencer,
            store,
            checkpoints,
            peers,
            raft,
            runtime: raft_runtime,
            archive: Mutex::new(archive),
            times,
            fatal,
            meters,
            membership,
            retention_check_every: options.retention_check_every,
            scraped: Mutex::default(),
            stuck: Mutex::default(),
        })
    }

    /// Submits a request to the leader. A connection's requests are decided in call order, and the receiver gets the
    /// response. If the sender is dropped, the caller must close the connection. If the receiver is dropped, a request
    /// that still waits for its turn is not executed.
    pub fn submit(&self, caller: Arc<Caller>, request: Request) -> tokio::sync::oneshot::Receiver<Response> {
        self.submit_as(caller, request, Handling::default())
    }

    /// Submits a request like [`Log::submit`], with a timeout and a trace for its proposals.
    pub fn submit_as(
        &self,
        caller: Arc<Caller>,
        request: Request,
        handling: Handling,
    ) -> tokio::sync::oneshot::Receiver<Response> {
        self.node.store.sole_member().carry_on(|| self.node.sequencer.submit(&caller, request, handling))
    }

    /// Records a new client connection, so that a later term can recognise connections that are older than itself.
    pub fn accepted(&self, connection: ConnectionId) {
        self.node.sequencer.accepted(connection);
    }

    /// Waits for room for a proposal, but not for the queue of others. The caller bounds its own unanswered requests.
    pub(crate) async fn takes_requests(&self) {
        self.node.sequencer.admitted().await;
    }

    /// Reads the replicated state and blocks apply meanwhile. `look` must be short, and must not read again or submit.
    pub fn read<T>(&self, look: impl FnOnce(&Machine) -> T) -> T {
        look(&self.node.replica.read())
    }

    /// Returns the term in which this node serves requests, if any. Cheaper than [`Log::status`].
    pub fn serving(&self) -> Option<Term> {
        self.node.sequencer.serving()
    }

    /// Returns the status of the log.
    pub fn status(&self) -> LogStatus {
        let applied = self.node.replica.read().applied().map(|(index, _)| index);
        let metrics = self.node.raft.metrics();
        let metrics = metrics.borrow_watched();
        let peers = &self.node.peers;
        let members = cluster::overview::members(&metrics, &peers.progress(&metrics), peers.book(), &self.node.me);
        let (leader, term) = peers.fitness().newest_leader(metrics.current_leader, metrics.current_term);
        LogStatus {
            node_id: self.node.me.node_id,
            term: Term(term),
            // A leader without a quorum is not reported, because the other nodes may have elected a new one.
            leader: leader
                .filter(|id| *id != self.node.me.node_id || !self.node.sequencer.is_alone())
                .filter(|_| !self.node.peers.is_removed()),
            leader_gone: leader != Some(self.node.me.node_id) && peers.is_leader_gone(),
            serving: self.node.sequencer.serving() == Some(Term(term)),
            committed: metrics.local_committed.map(|id| LogIndex(id.index())),
            applied,
            caught_up: self.is_caught_up(),
            members,
        }
    }

    /// Returns the number of open peer connections.
    pub fn peer_connections(&self) -> i64 {
        self.node.peers.connections()
    }

    /// Returns a [copy](Machine::without_keys) of the state. A long [`Log::read`] would hold all writes.
    pub(crate) fn state(&self) -> Machine {
        self.read(Machine::without_keys)
    }

    /// Returns the leader's counters.
    pub fn leader_stats(&self) -> LeaderStats {
        self.node.sequencer.stats()
    }

    /// Returns the client behind a group member, if this node is the leader and the member exists.
    pub fn client_of(&self, member: &MemberRef) -> Option<Client> {
        self.node.sequencer.client_of(member)
    }

    /// Returns the counts of each group that the leader knows.
    pub fn group_counts(&self) -> Vec<GroupCounts> {
        self.node.sequencer.group_counts()
    }

    /// Returns the groups that the leader knows, ordered by id. Returns `None` unless this node leads.
    pub(crate) fn list_groups(&self) -> Option<Vec<crate::leader::request::ListedGroup>> {
        self.node.sequencer.list_groups()
    }

    /// Returns the cluster id as Kafka clients see it.
    pub fn cluster_id(&self) -> String {
        self.node.peers.identity().kafka_cluster_id()
    }

    /// Waits for a fatal error, such as a failure of an fsync, of the segment writer or of Raft.
    pub async fn failed(&self) -> String {
        self.node.fatal.reported().await
    }

    /// Takes a checkpoint, and purges the entries in it that no other member needs.
    ///
    /// # Errors
    /// If the checkpoint cannot be written. The previous checkpoint and the log are kept.
    pub async fn checkpoint(&self) -> Result<(), checkpoint::CheckpointError> {
        let node = &self.node;
        let keeper = checkpoint::scheduler::CheckpointScheduler {
            raft: node.raft.clone(),
            store: node.store.clone(),
            checkpoints: node.checkpoints.clone(),
            segments: node.replica.segments().clone(),
            peers: node.peers.clone(),
            times: node.times,
        };
        keeper.checkpoint().await
    }

    /// Shuts down cleanly: stops admitting requests, waits for proposals in flight, takes a checkpoint, stops Raft and
    /// closes the WAL. The segments belong to the caller and stay open.
    pub async fn shutdown(&self) {
        let node = &self.node;
        node.sequencer.stop_admitting();
        if node.fatal.error().is_none() {
            // Without a quorum, no proposal ends.
            let within = if node.sequencer.is_alone() { Duration::ZERO } else { DRAIN_WITHIN };
            if tokio::time::timeout(within, node.sequencer.drained()).await.is_err() {
                tracing::warn!(proposals = node.sequencer.proposals(), "stopping with proposals in flight");
            }
            if let Err(error) = self.checkpoint().await {
                tracing::warn!(%error, "stopping without a checkpoint; the next start replays the log");
            }
        }
        drop(node.archive.lock().take());
        let peers = node.peers.clone();
        if spawn_blocking(move || peers.catch_up().stop()).await.is_err() {
            tracing::error!("stopping the checkpoint transfer panicked");
        }
        node.sequencer.stop();
        if let Err(error) = node.raft.shutdown().await {
            tracing::warn!(%error, "raft did not stop cleanly");
        }
        let store = node.store.clone();
        if spawn_blocking(move || store.wal().close()).await.is_err() {
            tracing::error!("closing the log panicked");
        }
    }
}

#[cfg(test)]
mod tests;
