//! Schedules checkpoints, purges the Raft log, and reports failures of the WAL and the segment writer.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;

use super::purge::{self, Needs};
use super::{CheckpointError, Checkpoints};
use crate::log::fatal::Fatal;
use crate::log::fitness::{Cause, Report};
use crate::log::peers::Peers;
use crate::log::raft::log_store::LogStore;
use crate::log::raft::types::{Completer, Proposal, TypeConfig};
use crate::log::sequencer::Raft;
use crate::log::sequencer::write::write_now;
use crate::os::Instant;
use crate::segments::Segments;
use crate::state::command::{Command, Entry};

/// How often the task checks for failures and for a due checkpoint.
const HOUSEKEEPING_EVERY: Duration = Duration::from_millis(200);
/// The interval of checkpoints and purges on a nearly full disk.
const PURGE_AGAIN_AFTER: Duration = Duration::from_secs(5);
/// How long openraft may take to register a checkpoint. After that, the purge is left to the next checkpoint.
const NOTED_WITHIN: Duration = Duration::from_secs(10);
/// How long a purge may be blocked. A follower that still reads the entries then gets a checkpoint instead.
const PURGED_WITHIN: Duration = Duration::from_secs(1);

/// When checkpoints are taken, and how much checkpointed log is kept.
#[derive(Clone, Copy, Debug)]
pub struct CheckpointTimes {
    /// A checkpoint is taken after this many bytes of log.
    pub log_bytes: u64,
    /// A checkpoint is taken after this time, if anything was appended.
    pub every: Duration,
    /// The number of log files kept for lagging members.
    pub retained_files: usize,
}

/// Takes checkpoints and purges the Raft log. Clones share their state.
#[derive(Clone)]
pub struct CheckpointScheduler {
    /// Raft.
    pub raft: Raft,
    /// The log.
    pub store: LogStore,
    /// Checkpoints.
    pub checkpoints: Arc<Checkpoints>,
    /// The partition logs.
    pub segments: Segments,
    /// The other nodes, which may still need entries.
    pub peers: Arc<Peers>,
    /// The checkpoint schedule.
    pub times: CheckpointTimes,
}

impl CheckpointScheduler {
    /// Runs until a fatal error is reported.
    pub async fn run(self, fatal: Fatal) {
        let (mut bytes_then, mut then) = (0, Instant::now());
        let (mut purged, mut wrote_empty) = (Instant::now(), Instant::now());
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
            // On a full disk, purge the entries kept for other members, even if no checkpoint is due.
            if purged.elapsed() >= PURGE_AGAIN_AFTER {
                purged = Instant::now();
                self.free_space().await;
            }
            let bytes_now = self.store.appended_bytes();
            let grown = bytes_now - bytes_then;
            // A checkpoint frees space: it allows a purge of the log, and releases deleted segments. It also
            // brings a deletion to a full member, which cannot take the records that precede it in the log.
            let scarce = self.segments.is_space_scarce()
                || self.segments.is_next_checkpoint_smaller() && !self.full_members().is_empty();
            let every = if scarce { self.times.every.min(PURGE_AGAIN_AFTER) } else { self.times.every };
            let due = then.elapsed() >= every && wrote_empty.elapsed() >= every;
            if grown == 0 && due && self.segments.is_next_checkpoint_smaller() {
                // Without a new entry there is no new checkpoint, and a full disk would stay full. An empty entry
                // causes a checkpoint on every node.
                wrote_empty = Instant::now();
                self.write_empty_entry();
            }
            let is_unchanged = grown == 0 && self.checkpoints.is_current() && !self.segments.has_new_evictions();
            if grown < self.times.log_bytes && (is_unchanged || then.elapsed() < every) {
                continue;
            }
            // A checkpoint blocks the segment writer until its copies finish, so postpone it by up to one interval.
            let overdue = scarce || grown / 2 >= self.times.log_bytes || then.elapsed() / 2 >= every;
            if self.segments.is_in_long_copy() && !overdue {
                continue;
            }
            (bytes_then, then) = (bytes_now, Instant::now());
            let mut checkpoint = std::pin::pin!(self.checkpoint());
            let done = loop {
                tokio::select! {
                    done = &mut checkpoint => break done,
                    // The checkpoint may be waiting for space that a purge can free.
                    () = tokio::time::sleep(PURGE_AGAIN_AFTER) => self.free_space().await,
                }
            };
            if let Err(error) = done {
                tracing::warn!(%error, "no checkpoint; the log is kept");
            }
        }
    }

    /// Purges the log up to the last checkpoint if this disk or a member's is nearly full.
    async fn free_space(&self) {
        let is_scarce = self.segments.is_space_scarce();
        if is_scarce {
            // The file that is being written can hold hundreds of MiB of deleted records.
            self.store.wal().roll();
        }
        if (is_scarce || !self.full_members().is_empty())
            && let Some(id) = self.checkpoints.current().and_then(|(meta, _)| meta.last_log_id)
            && let Err(error) = self.purge(id.index()).await
        {
            tracing::warn!(%error, "the log cannot be purged");
        }
    }

    /// Appends an entry that changes nothing, if this node is the leader.
    fn write_empty_entry(&self) {
        let nothing = Entry { now_ms: self.peers.cross_check().now().wall_ms, command: Command::Produce(Vec::new()) };
        let (proposal, completer) = (Proposal::new(nothing, None), Completer::new(Box::new(|_| ())));
        write_now((&self.raft, &tokio::runtime::Handle::current()), None, proposal, completer);
    }

    /// Takes a checkpoint, and purges the entries in it that no other member needs ([`purge`]).
    ///
    /// # Errors
    /// If the checkpoint cannot be written. Nothing is purged then.
    pub async fn checkpoint(&self) -> Result<(), CheckpointError> {
        let Some(id) = self.checkpoints.take().await? else { return Ok(()) };
        // openraft purges only what one of its snapshots covers. The snapshot builder reports the new checkpoint.
        let noted = async {
            let raft = &self.raft;
            raft.trigger().snapshot().await?;
            let noted =
                raft.wait(Some(NOTED_WITHIN)).metrics(|metrics| metrics.snapshot >= Some(id), "checkpoint").await;
            if let Err(error) = noted {
                tracing::warn!(%error, "openraft did not register the checkpoint; the purge is postponed");
                return Ok(());
            }
            self.purge(id.index()).await
        };
        noted.await.map_err(|_: openraft::errors::Fatal<TypeConfig>| CheckpointError::Stopped)
    }

    /// Purges the unneeded entries up to `checkpoint`, which openraft must have registered.
    async fn purge(&self, checkpoint: u64) -> Result<(), openraft::errors::Fatal<TypeConfig>> {
        let Some(upto) = purge::purge_upto(checkpoint, &self.needs(checkpoint)) else { return Ok(()) };
        self.raft.trigger().purge_log(upto).await?;
        let is_purged = |metrics: &crate::log::raft::types::RaftMetrics| {
            metrics.purged.is_some_and(|purged| purged.index() >= upto)
        };
        let held = self.raft.wait(Some(PURGED_WITHIN)).metrics(is_purged, "purged").await.is_err();
        // openraft can only offer a checkpoint that it has registered.
        let noted = self.raft.metrics().borrow_watched().snapshot.is_some_and(|id| id.index() >= upto);
        let held = held && noted;
        // openraft delays the purge until every replication stream has passed that index. A follower that is slower
        // than the writes never passes it, so its stream is ended.
        self.peers.end_streams_before(if held { upto } else { 0 });
        if held {
            tracing::info!(index = upto, "a node needs more log than is kept; it will get a checkpoint instead");
        }
        Ok(())
    }

    /// Returns the followers that report a full disk to this leader.
    fn full_members(&self) -> Vec<u64> {
        // A node reports only one cause of being unfit.
        let is_full = |report: Report| report.room_bytes == 0 || report.unfit == Some(Cause::DiskFull);
        self.peers
            .named()
            .into_keys()
            .filter(|node| self.peers.fitness().reported(*node).is_some_and(is_full))
            .collect()
    }

    fn needs(&self, checkpoint: u64) -> Needs {
        let held = self.segments.held().map(|index| index.0).into_iter().chain(self.checkpoints.backed_up()).min();
        let full = self.full_members();
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let progress = self.peers.progress(&metrics);
        let mut needs = Needs::of(&metrics);
        let in_log = metrics.purged.map_or(0, |id| id.index())..checkpoint;
        let is_stuck = |node: &u64| needs.matched.iter().any(|all| all.get(node).is_some_and(|at| in_log.contains(at)));
        if self.segments.is_space_scarce() || full.iter().any(is_stuck) {
            needs.keep_only_for(|node| progress.hears(node) && !full.contains(&node));
        }
        Needs {
            held,
            budget: self.store.wal().first_of_newest_files(self.times.retained_files).map(|index| index.0),
            no_space: self.segments.counts_as_full(false),
            ..needs
        }
    }
}
