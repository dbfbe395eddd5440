//! Housekeeping of a node: watches the segment writer and the log, takes checkpoints when they are due, purges the log.

use std::future::IntoFuture;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use openraft::async_runtime::WatchReceiver;

use super::fatal::Fatal;
use super::log_store::LogStore;
use super::peers::Peers;
use super::raft_types::{Completer, Proposal, TypeConfig};
use super::retain::{self, Needs};
use super::sequencer::Raft;
use super::snapshot::{CheckpointError, Checkpoints};
use crate::config::limits::FREE_BYTES_MIN;
use crate::os::Instant;
use crate::segments::Segments;
use crate::state::command::{Command, Entry};

/// How often the clock of checkpoints and the segment writer's health are looked at.
const HOUSEKEEPING_EVERY: Duration = Duration::from_millis(200);
/// How often a disk that is nearly full makes a node take a checkpoint, and look for log that it need not keep.
const PURGE_AGAIN_AFTER: Duration = Duration::from_secs(5);
/// How long openraft may take to note a checkpoint before the log is purged by the next one instead.
const NOTED_WITHIN: Duration = Duration::from_secs(10);
/// How long a checkpoint waits for the log to be purged. A node that reads it for longer gets a checkpoint instead.
const PURGED_WITHIN: Duration = Duration::from_secs(1);

/// When checkpoints are taken, and how much log is kept behind them.
#[derive(Clone, Copy, Debug)]
pub struct CheckpointTimes {
    /// Bytes of log after which the next is taken.
    pub log_bytes: u64,
    /// Time after which the next is taken, if anything was appended.
    pub every: Duration,
    /// Log files kept for members that are behind.
    pub retained_files: usize,
}

/// Who keeps a node's house; clones keep the same one.
#[derive(Clone)]
pub struct Keeper {
    /// Raft.
    pub raft: Raft,
    /// The log.
    pub store: LogStore,
    /// Checkpoints.
    pub checkpoints: Arc<Checkpoints>,
    /// The partition logs.
    pub segments: Segments,
    /// The other nodes, some of which may read the log.
    pub peers: Arc<Peers>,
    /// When.
    pub times: CheckpointTimes,
}

impl Keeper {
    /// Until something fails after which the node must stop.
    pub async fn run(self, fatal: Fatal) {
        let (mut bytes_then, mut then) = (0, Instant::now());
        let (mut purged, mut wrote_nothing) = (Instant::now(), Instant::now());
        loop {
            tokio::time::sleep(HOUSEKEEPING_EVERY).await;
            if let Some(error) = self.segments.failure() {
                fatal.report(format!("segments cannot be written: {error}"));
            }
            if let Some(error) = self.store.wal().failure() {
                fatal.report(format!("the log cannot be written: {error}"));
            }
            if fatal.error().is_some() {
                return;
            }
            // Where nothing has grown since the last checkpoint, what is kept for others goes.
            if purged.elapsed() >= PURGE_AGAIN_AFTER {
                purged = Instant::now();
                self.make_room().await;
            }
            let bytes_now = self.store.appended_bytes();
            let grown = bytes_now - bytes_then;
            // The log behind a checkpoint is space, and segments that were deleted go with the next one.
            let scarce = self.segments.room_bytes() < FREE_BYTES_MIN;
            let every = if scarce { self.times.every.min(PURGE_AGAIN_AFTER) } else { self.times.every };
            let due = then.elapsed() >= every && wrote_nothing.elapsed() >= every;
            if grown == 0 && due && self.segments.is_next_checkpoint_smaller() {
                // Nothing was written since, so there is no next one, and a full disk would stay full. An entry makes one on every node.
                wrote_nothing = Instant::now();
                self.write_nothing();
            }
            if grown < self.times.log_bytes && (grown == 0 || then.elapsed() < every) {
                continue;
            }
            // A checkpoint holds up the segment writer until its copies have ended, so it is postponed by up to one interval.
            let overdue = scarce || grown / 2 >= self.times.log_bytes || then.elapsed() / 2 >= every;
            if self.segments.is_in_long_copy() && !overdue {
                continue;
            }
            (bytes_then, then) = (bytes_now, Instant::now());
            let mut checkpoint = std::pin::pin!(self.checkpoint());
            let done = loop {
                tokio::select! {
                    done = &mut checkpoint => break done,
                    // It may wait for the space that the log takes.
                    () = tokio::time::sleep(PURGE_AGAIN_AFTER) => self.make_room().await,
                }
            };
            if let Err(error) = done {
                tracing::warn!(%error, "no checkpoint; the log is kept");
            }
        }
    }

    /// Purges what is kept for others behind the last checkpoint, if the disk is full.
    async fn make_room(&self) {
        if self.segments.is_out_of_space()
            && let Some(id) = self.checkpoints.current().and_then(|(meta, _)| meta.last_log_id)
            && let Err(error) = self.purge(id.index()).await
        {
            tracing::warn!(%error, "the log cannot be purged");
        }
    }

    /// Appends an entry that changes nothing, if this node leads.
    fn write_nothing(&self) {
        let nothing = Entry { now_ms: self.peers.cross_check().now().wall_ms, command: Command::Produce(Vec::new()) };
        let write = self.raft.write(Proposal::new(nothing, None)).responder(Completer::new(Box::new(|_| ())));
        drop(tokio::task::unconstrained(write.into_future()).now_or_never());
    }

    /// Takes a checkpoint, and purges the log behind it as far as nobody needs it ([`retain`]).
    ///
    /// # Errors
    /// If it could not be written: nothing is purged.
    pub async fn checkpoint(&self) -> Result<(), CheckpointError> {
        let Some(id) = self.checkpoints.take().await? else { return Ok(()) };
        // openraft purges what it knows a snapshot of: it asks the builder, which reports the checkpoint just taken.
        let noted = async {
            let raft = &self.raft;
            raft.trigger().snapshot().await?;
            let noted =
                raft.wait(Some(NOTED_WITHIN)).metrics(|metrics| metrics.snapshot >= Some(id), "checkpoint").await;
            if let Err(error) = noted {
                tracing::warn!(%error, "openraft did not note the checkpoint; the log is purged with the next");
                return Ok(());
            }
            self.purge(id.index()).await
        };
        noted.await.map_err(|_: openraft::errors::Fatal<TypeConfig>| CheckpointError::Stopped)
    }

    /// Purges the log behind a checkpoint that openraft knows, as far as nobody needs it.
    async fn purge(&self, checkpoint: u64) -> Result<(), openraft::errors::Fatal<TypeConfig>> {
        let Some(upto) = retain::purge_upto(checkpoint, &self.needs()) else { return Ok(()) };
        self.raft.trigger().purge_log(upto).await?;
        let is_purged =
            |metrics: &super::raft_types::RaftMetrics| metrics.purged.is_some_and(|purged| purged.index() >= upto);
        let held = self.raft.wait(Some(PURGED_WITHIN)).metrics(is_purged, "purged").await.is_err();
        // openraft offers no checkpoint that it has not noted.
        let noted = self.raft.metrics().borrow_watched().snapshot.is_some_and(|id| id.index() >= upto);
        let held = held && noted;
        // openraft purges nothing at all while a stream has not passed that index, and a node that is slower than writes never does.
        self.peers.end_streams_before(if held { upto } else { 0 });
        if held {
            tracing::info!(index = upto, "a node needs more log than is kept; it will get a checkpoint instead");
        }
        Ok(())
    }

    fn needs(&self) -> Needs {
        let metrics = self.raft.metrics();
        let needs = Needs::of(&metrics.borrow_watched());
        Needs {
            held: self.segments.held().map(|index| index.0),
            budget: self.store.wal().first_of_newest_files(self.times.retained_files).map(|index| index.0),
            no_space: self.segments.is_out_of_space(),
            ..needs
        }
    }
}
