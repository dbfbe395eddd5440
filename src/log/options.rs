//! What a node's log is opened with.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::house::CheckpointTimes;
use super::inline::SoleMember;
use super::recovery::ReplayProgress;
use super::{Log, Member, RaftTiming};
use crate::leader::{LeaderSettings, StagingSettings};
use crate::os::net;
use crate::state::command::FeatureLevel;
use crate::wal::WalOptions;

/// Where the log lives, and how it behaves.
#[derive(Debug)]
pub struct LogOptions {
    /// The node's directory: `node.json`, and the log's files in `log/`.
    pub data_dir: PathBuf,
    /// The cluster this node must belong to; None takes the directory's, or makes a new one.
    pub cluster_id: Option<[u8; 16]>,
    /// This node, as clients see it.
    pub me: Member,
    /// Where this node listens for its peers; None for a node that has none.
    pub listener: Option<net::StdTcpListener>,
    /// Where the nodes of the cluster listen for peers, to find or found it from an empty directory; empty for a node alone.
    pub seeds: Vec<String>,
    /// Settings of the leader.
    pub leader: LeaderSettings,
    /// Where the leader keeps open transactions.
    pub staging: StagingSettings,
    /// How long a proposal may take before its fate is called unknown (at most a client's request timeout, 30 s).
    pub proposal_timeout: Duration,
    /// How long the leader may take to log its open transactions before a planned stop or transfer.
    pub transfer_drain: Duration,
    /// Bytes of entries kept in memory.
    pub tail_cache_bytes_max: usize,
    /// Size of a log file.
    pub log_file_bytes_max: u64,
    /// Zero-filled ahead of the writer.
    pub log_prefill_bytes: u64,
    /// Bytes of log between checkpoints.
    pub checkpoint_log_bytes: u64,
    /// Time between checkpoints.
    pub checkpoint_every: Duration,
    /// How often retention is looked at (`log.retention.check.interval.ms`).
    pub retention_check_every: Duration,
    /// How often compaction is looked at (`log.cleaner.backoff.ms`).
    pub compaction_check_every: Duration,
    /// Bytes of log kept behind the checkpoint for members that are behind.
    pub log_retained_bytes: u64,
    /// Bytes a second that this node pulls to catch up at most, and gives to all others together.
    pub catch_up_bytes_per_second: u64,
    /// Whether Raft's threads and the log's writer go before what computes, where the system permits it.
    pub runs_first: bool,
    /// The highest feature level that this node lets its cluster reach.
    pub feature_level_max: FeatureLevel,
    /// The heartbeat interval and the election timeout.
    pub raft_timing: RaftTiming,
    /// Shows how far the replay is, while [`Log::open`](super::Log::open) has not returned yet.
    pub progress: Arc<ReplayProgress>,
}

impl LogOptions {
    /// The defaults for a node in `data_dir`.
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
        }
    }

    /// Threads of Raft's runtime. With peers three, so that nothing holds a heartbeat up (storage.md, «Choices»). A node that listens
    /// for none sends none, and its tasks only hand a write on to each other: every further thread is woken for that in vain.
    pub(super) fn raft_threads(&self) -> usize {
        if self.listener.is_some() { 3 } else { 1 }
    }

    /// How the log's files are opened.
    pub(super) fn of_wal(&self, cluster_id: [u8; 16], sole_member: SoleMember) -> WalOptions {
        WalOptions {
            dir: self.data_dir.join("log"),
            cluster_id,
            file_bytes_max: self.log_file_bytes_max,
            prefill_bytes: self.log_prefill_bytes,
            runs_first: self.runs_first,
            around_small_groups: Some(Arc::new(sole_member)),
        }
    }

    /// When checkpoints are taken, and how much log is kept behind them.
    pub fn checkpoint_times(&self) -> CheckpointTimes {
        let retained = self.log_retained_bytes / self.log_file_bytes_max.max(1);
        let retained_files = usize::try_from(retained).unwrap_or(usize::MAX);
        CheckpointTimes { log_bytes: self.checkpoint_log_bytes, every: self.checkpoint_every, retained_files }
    }
}

impl Log {
    /// Goes by other settings from now on: the leader's, and how many bytes a second are pulled to catch up and given to others.
    pub fn change_settings(&self, leader: LeaderSettings, catch_up_bytes_per_second: u64) {
        self.node.sequencer.change_settings(leader);
        self.node.peers.catch_up().change_rate(catch_up_bytes_per_second);
    }
}
