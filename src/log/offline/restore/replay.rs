//! Applies the backup's log to a downloaded base as a node would, and ends it with the entries of the new cluster.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use openraft::EntryPayload;
use tokio::sync::watch;

use super::entries::Entries;
use super::{Job, Phase, RestoreError, Until, plan};
use crate::config::limits::{APPLY_ENTRIES_MAX, FREE_BYTES_MIN};
use crate::log::archive::backup::catalog::Catalog;
use crate::log::archive::backup::keys::BaseKey;
use crate::log::checkpoint::{Checkpoints, Written, recovery};
use crate::log::offline::NodeFile;
use crate::log::raft::log_hash::LogHash;
use crate::log::raft::replica::Replica;
use crate::log::raft::types::{self, LogId, Proposal, RaftEntry, log_id};
use crate::log::{LogError, clock};
use crate::os::thread;
use crate::segments::{SegmentOptions, Segments};
use crate::state::archive::{ArchiveChange, BundleId};
use crate::state::command::{Command, Entry};
use crate::types::{LogIndex, Term, TopicId};

/// Bytes of entries between checkpoints. Only a checkpoint frees the files that the entries have deleted.
const CHECKPOINT_BYTES: usize = if cfg!(test) { 64 << 10 } else { 1 << 30 };
/// Bytes that may wait for the segment writer.
const UNWRITTEN_BYTES_MAX: usize = 64 << 20;
/// Bytes of entries that are applied together.
const APPLY_BYTES_MAX: usize = 4 << 20;
/// Well below the lowest usual limit of a process, which is 256.
const OPEN_FILES_MAX: usize = 128;
/// How often the segment writer is polled. It sends no notification when it catches up or runs out of space.
const WRITER_POLL: Duration = Duration::from_millis(2);

/// Returns the options with which a command opens restored segments.
pub(crate) fn segment_options(dir: &std::path::Path) -> SegmentOptions {
    SegmentOptions {
        dir: dir.to_owned(),
        unwritten_bytes_max: UNWRITTEN_BYTES_MAX,
        tail_bytes_max: 0,
        open_files_max: OPEN_FILES_MAX,
        free_bytes_min: FREE_BYTES_MIN,
    }
}

/// A replica without a Raft log. Dropping it stops the threads of its segments.
pub(super) struct Replay {
    replica: Arc<Replica>,
    checkpoints: Checkpoints,
}

impl Drop for Replay {
    fn drop(&mut self) {
        self.replica.segments().close();
    }
}

impl Replay {
    /// Opens the base that is in the segments' directory. It lacks segments of the topics in `remote`.
    pub fn open(job: &Job<'_>, remote: &[TopicId]) -> Result<Self, RestoreError> {
        let options = segment_options(&job.options.segments_dir);
        let (segments, checkpoint) = Segments::open(job.disk.clone(), options)?;
        let (hash, written) = (LogHash::of(checkpoint.as_ref()), Written::before(checkpoint.as_ref()));
        let (mut machine, membership) = recovery::load(checkpoint)?.unwrap_or_default();
        machine.exclude_from_compaction(remote);
        let replica = Arc::new(Replica::new(machine, segments, membership));
        *replica.log_hash() = hash;
        // The entries are durable in the store, so a checkpoint waits for no log.
        let checkpoints = Checkpoints::new(replica.clone(), watch::channel(u64::MAX).1, None, written);
        Ok(Self { replica, checkpoints })
    }

    /// Applies the entries after `base` as far as the job asks. `expected` is about the last of them.
    pub fn apply_backup(
        &self,
        job: &mut Job<'_>,
        catalog: &Catalog,
        base: &BaseKey,
        expected: u64,
    ) -> Result<(), RestoreError> {
        let (until, first) = (job.options.until, base.id.index);
        let mut entries = Entries::new(&job.options.source, job.runtime, catalog, base);
        let (mut last, mut latest_ms) = (first, base.entry_ms);
        let (mut batch, mut batch_bytes, mut unsaved_bytes) = (Vec::new(), 0, 0);
        let has_run_out = loop {
            if until == Until::Index(last) {
                break false;
            }
            let Some(entry) = entries.next()? else { break true };
            if let EntryPayload::Normal(proposal) = &entry.payload {
                if matches!(until, Until::Time(time) if proposal.entry().now_ms > time) {
                    break false;
                }
                latest_ms = latest_ms.max(proposal.entry().now_ms);
                batch_bytes += proposal.bytes();
            }
            last += 1;
            batch.push(entry);
            if batch.len() >= APPLY_ENTRIES_MAX || batch_bytes >= APPLY_BYTES_MAX {
                self.apply(std::mem::take(&mut batch))?;
                job.report(Phase::Log, last - first, expected.max(last) - first);
                unsaved_bytes += std::mem::take(&mut batch_bytes);
            }
            if unsaved_bytes >= CHECKPOINT_BYTES {
                self.checkpoint(job)?;
                unsaved_bytes = 0;
            }
        };
        self.apply(batch)?;
        job.report(Phase::Log, last - first, last - first);
        if has_run_out {
            let beyond = entries.beyond();
            if until == Until::Latest || until == Until::Time(latest_ms) {
                job.notes.extend(plan::check_end(&job.options.source, last, beyond)?);
            } else if let Some(next) = beyond.first() {
                return Err(plan::gap(&job.options.source, last, next));
            } else {
                return Err(RestoreError::OutOfRange { until, ranges: catalog.ranges() });
            }
        }
        job.notes.extend(entries.skipped().iter().map(|tenure| {
            format!("log objects of tenure {tenure} were skipped, because another copy of the cluster wrote them")
        }));
        job.notes.extend(note_on_clock(catalog, until, last));
        Ok(())
    }

    /// Returns the last applied index, the time of the last command, and the number of topics.
    pub fn summary(&self) -> (u64, i64, usize) {
        let time_ms = self.replica.log_hash().time_ms();
        let machine = self.replica.read();
        (machine.applied().map_or(0, |(index, _)| index.0), time_ms, machine.topics().iter().count())
    }

    /// Returns the bundles that the new cluster needs, with their lengths.
    pub fn kept_bundles(&self, base: LogIndex, topics: &[TopicId]) -> Vec<(BundleId, u64)> {
        self.replica.read().archive().kept_by_restore(base, topics)
    }

    /// Applies the first entries of the new cluster, and takes a checkpoint. Returns its last entry.
    ///
    /// They are in the checkpoint so that no joining node receives a state that names bundles of the old cluster.
    pub fn finish(
        self,
        job: &Job<'_>,
        node: &NodeFile,
        term: Term,
        (base, topics): (LogIndex, Vec<TopicId>),
    ) -> Result<LogId, RestoreError> {
        let next = self.summary().0 + 1;
        let members = types::membership_of(node.as_sole_member()).map_err(LogError::from)?;
        let command = Command::Archive(ArchiveChange::Restored { base, topics });
        let restored = Proposal::new(Entry { now_ms: clock::now().wall_ms, command }, None);
        let last = log_id(LogIndex(next + 1), term);
        self.apply(vec![
            RaftEntry { log_id: log_id(LogIndex(next), term), payload: EntryPayload::Membership(members) },
            RaftEntry { log_id: last, payload: EntryPayload::Normal(restored) },
        ])?;
        self.checkpoint(job)?;
        Ok(last)
    }

    /// Applies entries once the segment writer has room for them.
    fn apply(&self, entries: Vec<RaftEntry>) -> Result<(), RestoreError> {
        self.check_writer()?;
        while self.replica.segments().is_behind() {
            thread::sleep(WRITER_POLL);
            self.check_writer()?;
        }
        self.replica.apply(entries.into_iter().map(|entry| (entry, None)).collect(), |_| ());
        Ok(())
    }

    fn checkpoint(&self, job: &Job<'_>) -> Result<(), RestoreError> {
        // On a full disk the writer would wait for space forever.
        let failure = async {
            loop {
                tokio::time::sleep(WRITER_POLL).await;
                if let Err(error) = self.check_writer() {
                    return error;
                }
            }
        };
        match job.wait(select(Box::pin(self.checkpoints.take()), Box::pin(failure))) {
            Either::Left((taken, _)) => taken.map(drop).map_err(|error| self.failed(error.to_string())),
            Either::Right((error, _)) => Err(error),
        }
    }

    fn check_writer(&self) -> Result<(), RestoreError> {
        let segments = self.replica.segments();
        match segments.failure() {
            Some(failure) => Err(self.failed(failure)),
            None if segments.is_out_of_space() => Err(RestoreError::NoSpace(segments.dir().to_owned())),
            None => Ok(()),
        }
    }

    fn failed(&self, failure: String) -> RestoreError {
        super::io_error(self.replica.segments().dir())(std::io::Error::other(failure))
    }
}

/// Returns a note if a restore by time has stopped before entries that are not later than that time.
fn note_on_clock(catalog: &Catalog, until: Until, last: u64) -> Option<String> {
    let Until::Time(time) = until else { return None };
    let earlier = catalog.log.iter().rfind(|it| it.key.first > last + 1 && (1..=time).contains(&it.key.earliest_ms))?;
    Some(format!(
        "the cluster's clock went back: entry {} is later than that time, but some entries up to {} are not; choose \
         among them with --to-index",
        last + 1,
        earlier.key.last
    ))
}
