//! Turns a data directory into the only node of a new cluster: `katomic unsafe-recover` and `katomic fork`.
//!
//! 1. The entries after the checkpoint are copied into a replacement log with a new cluster id. A membership entry
//!    with this node as the only voter follows in a new term, and all entries are marked as committed.
//! 2. `node.json` gets the new cluster id. Until this rename, the directory is still the old member, unchanged.
//! 3. The replacement is moved into place. After a crash, the next start or the next run does this.
//!
//! The checkpoint and the segments contain no cluster id and stay as they are. Entries that were not known to be
//! committed are kept, because the leader may have acknowledged them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{DataDir, NEXT_NODE_FILE, NODE_FILE, NodeFile, OfflineError};
use crate::disk::Disk;
use crate::log::LogError;
use crate::log::cluster::identity;
use crate::log::entry::{self, Members, Node};
use crate::log::raft::types::{self, LogId, Vote, log_id};
use crate::os::mpsc;
use crate::state::arrivals::RECOVERY_TERM_STEP;
use crate::types::{LogIndex, Term};
use crate::wal::{Done, Frame, Wal, WalOptions, replacement_dir, settle_replacement};

/// The size of the new log's files. Tests use small ones, so that a replacement has several.
const FILE_BYTES_MAX: u64 = if cfg!(test) { 16 << 10 } else { 256 << 20 };
/// Free space needed besides the entries, for file headers, the membership entry and `node.json`.
const MARGIN_BYTES: u64 = 1 << 20;

impl DataDir {
    /// Rebuilds the directory, whose lock the caller holds, and returns its new `node.json`. Calls `progress` with the
    /// last index of each copied chunk.
    ///
    /// # Errors
    /// If there is no space for the new log, or a write fails. The directory is then either the old member or the new
    /// cluster, with all its data in both cases.
    pub fn rebuild(self, disk: &Arc<dyn Disk>, progress: &mut dyn FnMut(u64)) -> Result<NodeFile, OfflineError> {
        let log_dir = self.path.join("log");
        settle_replacement(&**disk, &log_dir, self.node.cluster).map_err(LogError::from)?;
        let (needed, free) = (self.log_bytes + MARGIN_BYTES, disk.free_bytes(&log_dir).map_err(LogError::from)?);
        if free < needed {
            return Err(OfflineError::NoSpace { needed, free });
        }
        let node = self.node.in_new_cluster();
        self.write_log(disk, &log_dir, &node, progress)?;
        node.write(&**disk, &self.path).map_err(LogError::from)?;
        settle_replacement(&**disk, &log_dir, node.cluster).map_err(LogError::from)?;
        Ok(node)
    }

    /// Writes the replacement log and syncs it.
    fn write_log(
        &self,
        disk: &Arc<dyn Disk>,
        log_dir: &Path,
        node: &NodeFile,
        progress: &mut dyn FnMut(u64),
    ) -> Result<(), LogError> {
        let wal = begin_log(disk, replacement_dir(log_dir), node, self.checkpoint.as_ref())?;
        for frames in self.frames() {
            let copies =
                frames?.into_iter().map(|it| Frame { term: it.term, index: it.index, payload: vec![it.payload] });
            let copies: Vec<Frame> = copies.collect();
            let last = copies.last().map_or(0, |frame| frame.index.0);
            durably(|done| wal.append(copies, done))?;
            progress(last);
        }
        let (index, term) = (LogIndex(self.last.index() + 1), Term(self.term + RECOVERY_TERM_STEP));
        let payload = vec![entry::encode_members(&node.as_sole_member())];
        durably(|done| wal.append(vec![Frame { term, index, payload }], done))?;
        end_log(&wal, node, &log_id(index, term))
    }
}

/// Creates the log of a new cluster, which continues `checkpoint`.
pub(super) fn begin_log(
    disk: &Arc<dyn Disk>,
    dir: PathBuf,
    node: &NodeFile,
    checkpoint: Option<&LogId>,
) -> Result<Wal, LogError> {
    let options = WalOptions {
        dir,
        cluster_id: node.cluster,
        file_bytes_max: FILE_BYTES_MAX,
        prefill_bytes: 0,
        runs_first: false,
        around_small_groups: None,
    };
    let (wal, _) = Wal::open(disk.clone(), options)?;
    if let Some(id) = checkpoint {
        durably(|done| wal.purge(LogIndex(id.index()), types::encode_log_id(id), done))?;
    }
    Ok(wal)
}

/// Marks the log as committed up to `last`, makes the node the leader of that term, and closes the log.
pub(super) fn end_log(wal: &Wal, node: &NodeFile, last: &LogId) -> Result<(), LogError> {
    // The commit marker is synced with the vote.
    wal.save_committed(types::encode_log_id(last));
    let vote = Vote::new_committed(types::index_and_term(last).1.0, node.node_id);
    durably(|done| wal.save_vote(types::encode_vote(&vote), done))?;
    wal.close();
    wal.failure().map_or(Ok(()), |error| Err(io::Error::other(error).into()))
}

impl NodeFile {
    /// Returns the identity of a new directory in a new cluster. Its log must be written before it.
    pub(super) fn new(node_id: u64) -> Self {
        let directory_id = uuid::Uuid::from_bytes(identity::draw()).to_string();
        let rest = [("directory_id".to_owned(), directory_id.into()), ("log_started".to_owned(), true.into())];
        let rest = rest.into_iter().collect();
        Self { version: identity::VERSION, cluster_id: String::new(), node_id, rest, cluster: [0; 16] }.in_new_cluster()
    }

    /// Returns a membership with this node as the only voter.
    pub(super) fn as_sole_member(&self) -> Members {
        // Leave the addresses empty: the old ones may belong to a running cluster. The node writes its own on start.
        let me = Node { directory: self.directory(), ..Node::default() };
        Members { voters: vec![BTreeSet::from([self.node_id])], nodes: BTreeMap::from([(self.node_id, me)]) }
    }

    fn in_new_cluster(&self) -> Self {
        let (cluster, mut rest) = (identity::draw(), self.rest.clone());
        // An invited node never forms a cluster from an empty log, so it cannot start over if its log is lost.
        rest.insert("role".to_owned(), "invited".into());
        let cluster_id = uuid::Uuid::from_bytes(cluster).to_string();
        Self { version: identity::VERSION, cluster_id, node_id: self.node_id, rest, cluster }
    }

    /// Returns the directory's id, or zero if it has none yet.
    fn directory(&self) -> [u8; 16] {
        let text = self.rest.get("directory_id").and_then(serde_json::Value::as_str);
        text.and_then(|text| uuid::Uuid::parse_str(text).ok()).unwrap_or_default().into_bytes()
    }

    /// Replaces `node.json` atomically and durably.
    pub(super) fn write(&self, disk: &dyn Disk, data_dir: &Path) -> io::Result<()> {
        write_node_file(disk, data_dir, &serde_json::to_vec_pretty(self)?)
    }
}

/// Replaces `node.json` with `content`, atomically and durably.
pub(super) fn write_node_file(disk: &dyn Disk, data_dir: &Path, content: &[u8]) -> io::Result<()> {
    let temporary = data_dir.join(NEXT_NODE_FILE);
    let file = disk.open(&temporary, true)?;
    file.set_len(0)?;
    file.write_all_at(&[content], 0)?;
    file.sync_data()?;
    disk.rename(&temporary, &data_dir.join(NODE_FILE))?;
    disk.sync_dir(data_dir)
}

/// Queues an operation of the log and waits until it is durable.
fn durably(queue: impl FnOnce(Done)) -> io::Result<()> {
    let (sender, receiver) = mpsc::channel();
    queue(Box::new(move |result| drop(sender.send(result))));
    receiver.recv().map_err(io::Error::other)?.map_err(io::Error::other)
}
