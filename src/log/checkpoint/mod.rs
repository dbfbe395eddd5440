//! Checkpoints: a snapshot of the state machine and the segments' manifest at one applied index. They serve as
//! openraft's snapshots, so the log may be purged up to the newest one.
//!
//! - The state snapshot ([`Cut`]) is cheap, because the state machine uses persistent maps. It is taken under the read
//!   lock, so it lies between two calls of `Segments::apply`. The segment writer writes the manifest at the same point.
//! - A manifest is written only for an index that is durable in this node's own log. openraft may apply entries that
//!   only other nodes have synced, and a restart must never find a state that is ahead of its log.
//! - A failed checkpoint, for example on a full disk, is not fatal: the log keeps all entries after the last good one.
//!   Errors in openraft's snapshot builder are fatal, so checkpoints are written outside it and it only reports them.

pub mod purge;
pub mod recovery;
pub mod scheduler;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use openraft::storage::{RaftSnapshotBuilder, Snapshot, SnapshotMeta};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use super::raft::log_hash::LogHash;
use super::raft::types::{LogId, StoredMembership, TypeConfig, encode_membership, log_id};
use crate::log::raft::replica::Replica;
use crate::os::{Instant, thread};
use crate::segments::{Checkpoint, SegmentError, Staged};
use crate::state::Machine;
use crate::types::LogIndex;

/// How long a checkpoint waits for this node's log to be durable. After that it fails, and a later one is tried.
const DURABLE_WITHIN: Duration = Duration::from_secs(5);
const DURABLE_POLL: Duration = Duration::from_millis(1);

/// The state at a checkpoint. It shares structure with the state machine, so only later changes cost memory.
#[derive(Clone, Debug)]
pub struct Cut {
    /// Boxed, because openraft's largest command holds a `Cut`, and every write moves several commands.
    machine: Box<Machine>,
    /// The checkpoint's files, if it came from another node.
    staged: Option<Arc<Staged>>,
}

impl Cut {
    fn of(machine: &Machine) -> Self {
        Self { machine: Box::new(machine.cut()), staged: None }
    }

    /// Wraps a received checkpoint for installation.
    pub fn received(machine: Machine, staged: Arc<Staged>) -> Self {
        Self { machine: Box::new(machine), staged: Some(staged) }
    }
}

/// The time and size of the last checkpoint, for metrics.
#[derive(Clone, Copy, Debug)]
pub struct Written {
    /// When it became durable.
    pub at: SystemTime,
    /// The size of the encoded state machine.
    pub state_bytes: u64,
}

impl Written {
    /// Returns the values at start-up. Without a checkpoint the time is the start of the process, so that its age grows
    /// if none is ever written.
    pub fn before(checkpoint: Option<&Checkpoint>) -> Self {
        let at = checkpoint.and_then(|checkpoint| checkpoint.written).unwrap_or_else(SystemTime::now);
        Self { at, state_bytes: checkpoint.map_or(0, |checkpoint| checkpoint.state.len() as u64) }
    }
}

/// Why a checkpoint failed.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    /// The segments could not be synced or the manifest not written.
    #[error(transparent)]
    Segments(#[from] SegmentError),
    /// The segment writer or the log has stopped.
    #[error("the node is stopping")]
    Stopped,
}

/// Takes checkpoints, one at a time, and holds the newest.
pub struct Checkpoints {
    replica: Arc<Replica>,
    /// The index after the last entry that is durable in this node's log.
    durable: watch::Receiver<u64>,
    current: Mutex<Option<(SnapshotMetaOf<TypeConfig>, Cut)>>,
    written: Mutex<Written>,
    one_at_a_time: tokio::sync::Mutex<()>,
}

impl Checkpoints {
    /// Creates the checkpoint state. `current` and `written` describe the checkpoint that the replica started from.
    pub fn new(
        replica: Arc<Replica>,
        durable: watch::Receiver<u64>,
        current: Option<(Machine, StoredMembership)>,
        written: Written,
    ) -> Self {
        let current = current.map(|(machine, membership)| (meta(&machine, membership), Cut::of(&machine)));
        Self {
            replica,
            durable,
            current: Mutex::new(current),
            written: Mutex::new(written),
            one_at_a_time: tokio::sync::Mutex::new(()),
        }
    }

    /// Returns the time and size of the last checkpoint.
    pub fn written(&self) -> Written {
        *self.written.lock()
    }

    /// Returns the last entry that the backup does not need from this node's log. Returns None without a backup.
    pub(crate) fn backed_up(&self) -> Option<u64> {
        self.replica.read().archive().backup().map(|progress| progress.next.saturating_sub(1))
    }

    /// Returns the newest durable checkpoint.
    pub fn current(&self) -> Option<(SnapshotMetaOf<TypeConfig>, Cut)> {
        self.current.lock().clone()
    }

    /// Returns whether the newest checkpoint has everything that was applied.
    pub(crate) fn is_current(&self) -> bool {
        let applied = self.replica.read().applied().map(|(index, term)| log_id(index, term));
        self.current.lock().as_ref().and_then(|(meta, _)| meta.last_log_id) == applied
    }

    /// Takes a durable checkpoint of everything applied so far. Returns its last log id, or None if nothing was ever
    /// applied.
    ///
    /// # Errors
    /// If it cannot be written. The previous checkpoint is kept.
    pub async fn take(&self) -> Result<Option<LogId>, CheckpointError> {
        let _one = self.one_at_a_time.lock().await;
        let begun = match self.begin() {
            Begun::Nothing => return Ok(None),
            Begun::Unchanged(id) => return Ok(Some(id)),
            Begun::Writing(begun) => begun,
        };
        begun.done.await.map_err(|_| CheckpointError::Stopped)??;
        let id = begun.meta.last_log_id;
        let state_bytes = begun.bytes.load(Ordering::Relaxed);
        *self.written.lock() = Written { at: SystemTime::now(), state_bytes };
        *self.current.lock() = Some((begun.meta, begun.cut));
        Ok(id)
    }

    fn begin(&self) -> Begun {
        let machine = self.replica.read();
        let Some((index, term)) = machine.applied() else { return Begun::Nothing };
        let id = log_id(index, term);
        let is_current = self.current.lock().as_ref().is_some_and(|(meta, _)| meta.last_log_id == Some(id));
        if is_current && !self.replica.segments().has_new_evictions() {
            return Begun::Unchanged(id);
        }
        let membership = self.replica.membership(&machine);
        let cut = Cut::of(&machine);
        let bytes = Arc::new(AtomicU64::new(0));
        let (sender, done) = oneshot::channel();
        let state = {
            let (cut, bytes, durable) = (cut.clone(), bytes.clone(), self.durable.clone());
            move || {
                wait_for(&durable, index)?;
                let state = cut.machine.to_bytes();
                bytes.store(state.len() as u64, Ordering::Relaxed);
                Ok(state)
            }
        };
        let raft = self.replica.log_hash().append_to(&encode_membership(&membership));
        self.replica.segments().checkpoint(
            Some((index, term)),
            raft,
            Box::new(state),
            Box::new(move |result| {
                let _ = sender.send(result);
            }),
        );
        Begun::Writing(Box::new(Writing { meta: meta(&machine, membership), cut, bytes, done }))
    }

    /// Installs a received checkpoint durably.
    ///
    /// # Errors
    /// If its files are missing or cannot be moved into place.
    pub async fn install(&self, meta: &SnapshotMetaOf<TypeConfig>, cut: Cut) -> io::Result<()> {
        // A checkpoint that is being written would otherwise replace this one.
        let _one = self.one_at_a_time.lock().await;
        let Cut { machine, staged } = cut;
        if machine.applied() < self.replica.read().applied() {
            return Err(io::Error::other("a checkpoint is behind the state that it would replace"));
        }
        let hash = LogHash::of(staged.as_ref().map(|staged| staged.checkpoint()));
        let installed = match staged {
            Some(staged) => {
                let (sender, done) = oneshot::channel();
                let on_done = move |result| {
                    let _ = sender.send(result);
                };
                self.replica.segments().install(staged, Box::new(on_done));
                let done = done.await.map_err(|_| io::Error::other(CheckpointError::Stopped))?;
                Some(done.map_err(io::Error::other)?)
            }
            None if machine.topics().is_empty() => None,
            None => return Err(io::Error::new(io::ErrorKind::Unsupported, "a checkpoint came without its segments")),
        };
        let cut = Cut::of(&machine);
        self.replica.install(*machine, meta.last_membership.clone(), installed);
        *self.replica.log_hash() = hash;
        *self.current.lock() = Some((meta.clone(), cut));
        Ok(())
    }
}

enum Begun {
    Nothing,
    Unchanged(LogId),
    Writing(Box<Writing>),
}

struct Writing {
    meta: SnapshotMetaOf<TypeConfig>,
    cut: Cut,
    bytes: Arc<AtomicU64>,
    done: oneshot::Receiver<Result<(), SegmentError>>,
}

/// Blocks the segment writer's thread until entry `index` is durable in this node's log. Other nodes may have committed
/// it first, and a checkpoint must not be ahead of the log. The snapshot is taken before this wait, because under
/// steady load some applied entry is always not yet durable here.
fn wait_for(durable: &watch::Receiver<u64>, index: LogIndex) -> io::Result<()> {
    let began = Instant::now();
    while *durable.borrow() <= index.0 {
        if durable.has_changed().is_err() || began.elapsed() >= DURABLE_WITHIN {
            let what = format!("entry {} is applied and not durable here; no checkpoint of it", index.0);
            return Err(io::Error::new(io::ErrorKind::TimedOut, what));
        }
        thread::sleep(DURABLE_POLL);
    }
    Ok(())
}

fn meta(machine: &Machine, last_membership: StoredMembership) -> SnapshotMetaOf<TypeConfig> {
    let last_log_id = machine.applied().map(|(index, term)| log_id(index, term));
    SnapshotMeta { last_log_id, last_membership }
}

/// Reports a checkpoint to openraft.
pub struct Builder {
    /// The node's checkpoints.
    pub checkpoints: Arc<Checkpoints>,
    /// Whether openraft requires a new checkpoint. It does so only if a follower needs purged entries.
    pub fresh: bool,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = Cut;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<TypeConfig, Cut>, io::Error> {
        if self.fresh {
            self.checkpoints.take().await.map_err(io::Error::other)?;
        }
        // If nothing was ever applied, report the empty state.
        let nothing = || (SnapshotMeta::default(), Cut::of(&Machine::default()));
        let (meta, snapshot) = self.checkpoints.current().unwrap_or_else(nothing);
        Ok(Snapshot { meta, snapshot })
    }
}
