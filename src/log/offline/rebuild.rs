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
use std::path::Path;
use std::sync::Arc;

use super::{DataDir, NODE_FILE, NodeFile, OfflineError};
use crate::disk::Disk;
use crate::log::LogError;
use crate::log::cluster::identity;
use crate::log::entry::{self, Members, Node};
use crate::log::raft::types::{self, Vote, log_id};
use crate::os::mpsc;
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
        let options = WalOptions {
            dir: replacement_dir(log_dir),
            cluster_id: node.cluster,
            file_bytes_max: FILE_BYTES_MAX,
            prefill_bytes: 0,
            runs_first: false,
            around_small_groups: None,
        };
        let (wal, _) = Wal::open(disk.clone(), options)?;
        if let Some(id) = &self.checkpoint {
            durably(|done| wal.purge(LogIndex(id.index()), types::encode_log_id(id), done))?;
        }
        for frames in self.frames() {
            let copies =
                frames?.into_iter().map(|it| Frame { term: it.term, index: it.index, payload: vec![it.payload] });
            let copies: Vec<Frame> = copies.collect();
            let last = copies.last().map_or(0, |frame| frame.index.0);
            durably(|done| wal.append(copies, done))?;
            progress(last);
        }
        let (index, term) = (LogIndex(self.last.index() + 1), Term(self.term + 1));
        // Leave the addresses empty: the old ones may belong to a running cluster. The node writes its own on start.
        let me = Node { directory: node.directory(), ..Node::default() };
        let members =
            Members { voters: vec![BTreeSet::from([node.node_id])], nodes: BTreeMap::from([(node.node_id, me)]) };
        durably(|done| wal.append(vec![Frame { term, index, payload: vec![entry::encode_members(&members)] }], done))?;
        // The commit marker is synced with the vote.
        wal.save_committed(types::encode_log_id(&log_id(index, term)));
        durably(|done| wal.save_vote(types::encode_vote(&Vote::new_committed(term.0, node.node_id)), done))?;
        wal.close();
        wal.failure().map_or(Ok(()), |error| Err(io::Error::other(error).into()))
    }
}

impl NodeFile {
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
    fn write(&self, disk: &dyn Disk, data_dir: &Path) -> io::Result<()> {
        let temporary = data_dir.join("node.json.next");
        let file = disk.open(&temporary, true)?;
        file.set_len(0)?;
        file.write_all_at(&[&serde_json::to_vec_pretty(self)?], 0)?;
        file.sync_data()?;
        disk.rename(&temporary, &data_dir.join(NODE_FILE))?;
        disk.sync_dir(data_dir)
    }
}

/// Queues an operation of the log and waits until it is durable.
fn durably(queue: impl FnOnce(Done)) -> io::Result<()> {
    let (sender, receiver) = mpsc::channel();
    queue(Box::new(move |result| drop(sender.send(result))));
    receiver.recv().map_err(io::Error::other)?.map_err(io::Error::other)
}
