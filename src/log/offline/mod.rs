//! Reads the data directory of a stopped node without writing to it: its identity, its checkpoint and its log.
//!
//! `katomic check` reports what is found here. [`rebuild`] turns the directory into a new cluster of one node, and
//! [`restore`] fills an empty directory from a backup.

use std::io;
use std::path::{Path, PathBuf};

use openraft::EntryPayload;
use serde::{Deserialize, Serialize};

use super::LogError;
use super::checkpoint::recovery;
use super::raft::entry_cache::next;
use super::raft::types::{self, LogId, RaftEntry, log_id};
use crate::config::limits::LOG_READ_BYTES_MAX;
use crate::disk::Disk;
use crate::segments::Checkpoint;
use crate::state::command::Command;
use crate::types::LogIndex;
use crate::wal::{ReadOnlyWal, StoredFrame};

pub(crate) mod rebuild;
pub(crate) mod restore;

const NODE_FILE: &str = "node.json";
/// The name under which `node.json` is written.
const NEXT_NODE_FILE: &str = "node.json.next";
/// Far more than `node.json` ever holds.
const NODE_FILE_BYTES_MAX: usize = 64 << 10;

/// Why a data directory is incomplete or cannot be rebuilt.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OfflineError {
    #[error("{0} is missing: this is no data directory, or an incomplete copy of one")]
    NoNodeFile(PathBuf),
    #[error("{path} cannot be read: {reason}")]
    BadNodeFile { path: PathBuf, reason: String },
    #[error("{0} is missing or has no .wal file")]
    NoLog(PathBuf),
    #[error("{manifest} is missing: the log starts at entry {first}, and the earlier ones are in that checkpoint")]
    NoCheckpoint { manifest: PathBuf, first: u64 },
    #[error("the log has no entries: this node never received any data")]
    NoEntries,
    #[error("the new log needs {} MiB, and {} MiB are free", needed.div_ceil(1 << 20), free >> 20)]
    NoSpace { needed: u64, free: u64 },
    #[error(transparent)]
    Log(#[from] LogError),
}

/// The content of `node.json`. Fields that are not named here are written back unchanged.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct NodeFile {
    version: u32,
    cluster_id: String,
    pub node_id: u64,
    #[serde(flatten)]
    rest: serde_json::Map<String, serde_json::Value>,
    #[serde(skip)]
    cluster: [u8; 16],
}

impl NodeFile {
    /// Reads `node.json` of a data directory.
    pub fn read(disk: &dyn Disk, data_dir: &Path) -> Result<Self, OfflineError> {
        let path = data_dir.join(NODE_FILE);
        let bad = |reason: &dyn std::fmt::Display| OfflineError::BadNodeFile {
            path: path.clone(),
            reason: reason.to_string(),
        };
        let file = disk.open(&path, false).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => OfflineError::NoNodeFile(path.clone()),
            _ => bad(&error),
        })?;
        let mut text = vec![0; NODE_FILE_BYTES_MAX];
        let len = file.read_at(&mut text, 0).map_err(|error| bad(&error))?;
        let node: Self = serde_json::from_slice(&text[..len]).map_err(|error| bad(&error))?;
        if !(1..=super::cluster::identity::VERSION).contains(&node.version) {
            return Err(bad(&format!("this build does not know version {}", node.version)));
        }
        let cluster = uuid::Uuid::parse_str(&node.cluster_id).map_err(|error| bad(&error))?;
        Ok(Self { cluster: cluster.into_bytes(), ..node })
    }

    /// Returns the cluster id in the form that clients and `katomic cluster status` show.
    pub fn kafka_cluster_id(&self) -> String {
        let role = super::cluster::identity::Role::Invited;
        super::cluster::identity::Identity { cluster_id: self.cluster, node_id: self.node_id, directory: [0; 16], role }
            .kafka_cluster_id()
    }
}

/// A data directory whose log continues its checkpoint without a gap.
#[derive(Debug)]
pub(crate) struct DataDir {
    path: PathBuf,
    wal: ReadOnlyWal,
    checkpoint: Option<LogId>,
    last: LogId,
    /// The highest term in the vote or the log.
    term: u64,
    /// The bytes of the entries after the checkpoint.
    log_bytes: u64,
    pub node: NodeFile,
    /// The last entry that the node knew to be committed.
    pub commit_index: Option<u64>,
    /// The members in the newest membership entry, learners included.
    pub members: Vec<u64>,
    /// Whether the cluster has used an object store.
    pub has_used_store: bool,
}

impl DataDir {
    /// Reads the checkpoint in `segments_dir` and decodes every log entry after it.
    ///
    /// # Errors
    /// If a part is missing, damaged, or belongs to another cluster.
    pub fn read(disk: &dyn Disk, path: &Path, segments_dir: &Path) -> Result<Self, OfflineError> {
        let node = NodeFile::read(disk, path)?;
        let wal = ReadOnlyWal::open(disk, &path.join("log"), node.cluster).map_err(LogError::from)?;
        let wal = wal.ok_or_else(|| OfflineError::NoLog(path.join("log")))?;
        let stored = Checkpoint::read(disk, segments_dir).map_err(LogError::from)?;
        let received = stored.as_ref().is_some_and(|checkpoint| checkpoint.received);
        let (machine, membership) = recovery::load(stored)?.unwrap_or_default();
        let checkpoint = machine.applied().map(|(index, term)| log_id(index, term));

        let found = &wal.recovered;
        let purged = found.purged.as_ref().and_then(|(_, id)| types::decode_log_id(id));
        let log_last = found.last.map(|(index, term)| log_id(index, term)).max(purged);
        let (begin, first, end) = (next(checkpoint.as_ref()), next(purged.as_ref()), next(log_last.as_ref()));
        if first > begin && checkpoint.is_none() {
            return Err(OfflineError::NoCheckpoint { manifest: segments_dir.join("manifest"), first });
        }
        if first > begin {
            return Err(LogError::BeginsAfterCheckpoint { checkpoint: begin, log: first }.into());
        }
        // A checkpoint from the leader may be ahead of this node's own log.
        if end < begin && !received {
            return Err(LogError::EndsBeforeCheckpoint { checkpoint: begin, log: end }.into());
        }
        let last = log_last.max(checkpoint).ok_or(OfflineError::NoEntries)?;
        let vote = found.vote.as_ref().and_then(|vote| types::decode_vote(vote));
        let term = types::index_and_term(&last).1.0.max(vote.map_or(0, |vote| vote.leader_id.term));
        let committed = found.committed.as_ref().and_then(|id| types::decode_log_id(id)).max(checkpoint);
        let commit_index = committed.map(|id| id.index());

        let mut members: Vec<u64> = membership.nodes().map(|(id, _)| *id).collect();
        let mut log_bytes = 0;
        let path = path.to_owned();
        let mut has_used_store = !machine.archive().is_unused();
        let dir = Self {
            path,
            wal,
            checkpoint,
            last,
            term,
            log_bytes,
            node,
            commit_index,
            members: Vec::new(),
            has_used_store,
        };
        for frames in dir.frames() {
            for StoredFrame { index, term, payload } in frames? {
                log_bytes += payload.len() as u64 + crate::wal::format::FRAME_HEADER_BYTES;
                let entry: RaftEntry = types::decode(index, term, payload).map_err(LogError::from)?;
                match entry.payload {
                    EntryPayload::Membership(membership) => members = membership.nodes().map(|(id, _)| *id).collect(),
                    EntryPayload::Normal(it) => has_used_store |= matches!(it.entry().command, Command::Archive(_)),
                    EntryPayload::Blank => {}
                }
            }
        }
        Ok(Self { members, log_bytes, has_used_store, ..dir })
    }

    /// Returns the index of the last entry.
    pub fn last_index(&self) -> u64 {
        self.last.index()
    }

    /// Returns the term of the last entry.
    pub fn last_term(&self) -> u64 {
        types::index_and_term(&self.last).1.0
    }

    /// Returns the index of the last entry in the checkpoint.
    pub fn checkpoint_index(&self) -> Option<u64> {
        self.checkpoint.map(|id| id.index())
    }

    /// Reads the entries after the checkpoint in pieces of bounded size. Ends after an error.
    pub(super) fn frames(&self) -> impl Iterator<Item = Result<Vec<StoredFrame>, LogError>> {
        let (mut at, end) = (next(self.checkpoint.as_ref()), self.last.index() + 1);
        std::iter::from_fn(move || {
            let frames = (at < end).then(|| self.wal.read(LogIndex(at), LogIndex(end), LOG_READ_BYTES_MAX))?;
            at = frames.as_ref().map_or(end, |frames| at + frames.len() as u64);
            Some(frames.map_err(LogError::from))
        })
    }
}
