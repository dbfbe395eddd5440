//! The options for opening a node's log.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::checkpoint::recovery::ReplayProgress;
use super::checkpoint::scheduler::CheckpointTimes;
pub use super::cluster::bootstrap::Forming;
pub(crate) use super::cluster::bootstrap::Joins;
use super::raft::executor::AfterSync;
use super::{Archiving, Member, RaftTiming};
use crate::leader::{LeaderSettings, StagingSettings};
use crate::os::net;
use crate::state::command::FeatureLevel;
use crate::wal::WalOptions;

/// Where the log lives, and how it behaves.
#[derive(Debug)]
pub struct LogOptions {
    /// The data directory. It holds `node.json`, and the WAL files in `log/`.
    pub data_dir: PathBuf,
    /// The cluster that this node must belong to. None accepts any cluster, or generates an id for a new one.
    pub cluster_id: Option<[u8; 16]>,
    /// This node, as clients see it.
    pub me: Member,
    /// The listener for peer connections. None for a node without peers.
    pub listener: Option<net::StdTcpListener>,
    /// Peer addresses through which a node with an empty directory joins or forms a cluster. Empty for a single node.
    pub seeds: Vec<String>,
    /// Settings of the leader.
    pub leader: LeaderSettings,
    /// Where the leader keeps open transactions.
    pub staging: StagingSettings,
    /// How long a proposal may take before its result counts as unknown. At most a client's request timeout (30 s).
    pub proposal_timeout: Duration,
    /// How long the leader may take to log its open transactions before a planned stop or transfer.
    pub transfer_drain: Duration,
    /// Bytes of entries kept in memory.
    pub tail_cache_bytes_max: usize,
    /// Size of a log file.
    pub log_file_bytes_max: u64,
    /// Bytes of a log file that are zero-filled ahead of the writer.
    pub log_prefill_bytes: u64,
    /// Bytes of log between checkpoints.
    pub checkpoint_log_bytes: u64,
    /// Time between checkpoints.
    pub checkpoint_every: Duration,
    /// The interval of retention checks (`log.retention.check.interval.ms`).
    pub retention_check_every: Duration,
    /// The interval of compaction checks (`log.cleaner.backoff.ms`).
    pub compaction_check_every: Duration,
    /// Bytes of checkpointed log that are kept for lagging members.
    pub log_retained_bytes: u64,
    /// The limit of catch-up traffic. It applies to what this node pulls, and separately to all that it sends.
    pub catch_up_bytes_per_second: u64,
    /// Whether Raft's threads and the WAL writer get real-time priority, if the system permits it.
    pub runs_first: bool,
    /// The highest feature level that this node lets its cluster reach.
    pub feature_level_max: FeatureLevel,
    /// The heartbeat interval and the election timeout.
    pub raft_timing: RaftTiming,
    /// The progress of the replay, which can be read while [`Log::open`](super::Log::open) is still running.
    pub progress: Arc<ReplayProgress>,
    /// How the connections between nodes are secured.
    pub transport: Transport,
    /// How this node enters a cluster, and whether it lets others in.
    pub forming: Forming,
    /// How this node uses an object store.
    pub archive: Archiving,
}

/// How the connections between nodes are secured. The default uses no TLS.
#[derive(Clone, Debug, Default)]
pub struct Transport {
    pub(crate) tls: crate::tls::PeerTransport,
    /// The login with which this node asks to join.
    pub(crate) prover: Option<super::cluster::join_proof::Prover>,
    /// The principals whose logins it admits as the leader, besides the cluster's superusers.
    pub(crate) super_users: std::collections::BTreeSet<String>,
    /// If present, peers are accepted only once it is true, and the listener closes when its sender is dropped.
    pub(crate) gate: Option<tokio::sync::watch::Receiver<bool>>,
}

impl LogOptions {
    /// Returns the defaults for a node in `data_dir`.
    pub fn new(data_dir: PathBuf, me: Member, leader: LeaderSettings) -> Self {
        Self {
            data_dir,
            cluster_id: None,
            me,
            listener: None,
            seeds: Vec::new(),
            leader,
            staging: StagingSettings::default(),
            proposal_timeout: Duration::from_secs(20),
            transfer_drain: Duration::from_secs(5),
            tail_cache_bytes_max: 64 << 20,
            log_file_bytes_max: if cfg!(test) { 4 << 20 } else { 256 << 20 },
            log_prefill_bytes: if cfg!(test) { 1 << 20 } else { 8 << 20 },
            checkpoint_log_bytes: 1 << 30,
            checkpoint_every: Duration::from_secs(60),
            retention_check_every: Duration::from_secs(300),
            compaction_check_every: Duration::from_secs(15),
            log_retained_bytes: 4 << 30,
            catch_up_bytes_per_second: 100 << 20,
            runs_first: false,
            feature_level_max: FeatureLevel::LATEST,
            raft_timing: RaftTiming::default(),
            progress: Arc::default(),
            transport: Transport::default(),
            forming: Forming::default(),
            archive: Archiving::default(),
        }
    }

    /// Returns the number of threads for Raft's runtime. A node with a peer listener has three, so that other work does
    /// not delay heartbeats. Without one, the tasks only pass each write along, and more threads would only add
    /// wakeups.
    pub(super) fn raft_threads(&self) -> usize {
        if self.listener.is_some() { 3 } else { 1 }
    }

    /// Returns the options for opening the WAL.
    pub(super) fn of_wal(&self, cluster_id: [u8; 16]) -> WalOptions {
        WalOptions {
            dir: self.data_dir.join("log"),
            cluster_id,
            file_bytes_max: self.log_file_bytes_max,
            prefill_bytes: self.log_prefill_bytes,
            runs_first: self.runs_first,
            around_small_groups: Some(Arc::new(AfterSync)),
        }
    }

    /// Returns when checkpoints are taken, and how much checkpointed log is kept.
    pub fn checkpoint_times(&self) -> CheckpointTimes {
        let retained = self.log_retained_bytes / self.log_file_bytes_max.max(1);
        let retained_files = usize::try_from(retained).unwrap_or(usize::MAX);
        CheckpointTimes { log_bytes: self.checkpoint_log_bytes, every: self.checkpoint_every, retained_files }
    }
}
