//! Uploads the applied log.
//!
//! An object is cut every `log_every`, or sooner once it is full. It does not wait for the previous one, so a slow PUT
//! delays only its own entries. Progress is counted in log order.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use openraft::EntryPayload;
use parking_lot::Mutex;

use super::keys::{LogFolder, LogKey};
use super::{catalog, format};
use crate::log::archive::Archiver;
use crate::log::raft::entry_cache::next as index_after;
use crate::log::raft::log_store::LogStore;
use crate::log::raft::types::{self, RaftEntry};
use crate::os::{Instant, spawn_blocking};
use crate::state::archive::{ArchiveChange, BackupProgress, Tenure};
use crate::state::command::{Command, Entry};
use crate::store::{BLOCK_BYTES, StoreError};

/// The size at which an object is full.
const OBJECT_BYTES: usize = 2 * BLOCK_BYTES as usize;
/// Objects that are being uploaded or wait for an earlier one.
const OBJECTS_IN_FLIGHT: usize = 6;
/// Objects in one folder. S3 lists a thousand keys in one response.
const FOLDER_OBJECTS: u64 = if cfg!(test) { 8 } else { 1000 };
/// The folders before the reported progress in which a new leader looks for the log's end. Tenures overlap.
const FOLDERS_SEARCHED: usize = 3;
/// How often a busy log is checked for a full object, per `log_round`.
const CHECKS_PER_ROUND: u32 = 10;
/// Failures in a row after which one is logged again.
const WARN_EVERY: u64 = 60;

/// Finds out how far the store has the log. Returns that, and the index at which to start uploading.
///
/// The store is usually some seconds ahead of `reported`. Sending all of that again would delay the newest entries.
pub(super) async fn resume(archiver: &Archiver, reported: BackupProgress) -> (BackupProgress, u64) {
    let mut failures = 0;
    let objects = loop {
        match objects_around(archiver, reported.next).await {
            Ok(objects) => break objects,
            Err(error) => pause_after(archiver, &mut failures, &error).await,
        }
    };
    let (mut progress, mut first) = (reported, reported.next);
    if !objects.iter().any(|object| (object.key.first..=object.key.last).contains(&reported.next.saturating_sub(1))) {
        // The log was pruned up to a base, or this is another store. Only a base from here on is of use.
        progress.from = reported.next;
    }
    let applied = archiver.replica.read().applied().map_or(0, |(index, _)| index.0);
    for object in objects.iter().filter(|object| object.key.last <= applied) {
        if (object.key.first..=object.key.last).contains(&progress.next) {
            // The last object is sent again. If a copy of this cluster wrote it, a restore then sees them disagree.
            (first, progress.next) = (object.key.first, object.key.last + 1);
            progress.bytes += object.bytes;
        }
    }
    (progress, first.max(index_after(archiver.log.stored().purged.as_ref())).min(progress.next))
}

/// Returns the time of the first entry that the state does not know to be backed up. Reads the log.
pub(super) fn unreported_since_ms(archiver: &Archiver) -> Option<i64> {
    first_write_ms(archiver, archiver.archive().backup()?.next)
}

/// Returns the time of the first applied entry from `next` on that is worth uploading. Reads the log.
fn first_write_ms(archiver: &Archiver, next: u64) -> Option<i64> {
    let end = archiver.replica.read().applied()?.0.0 + 1;
    let next = next.max(index_after(archiver.log.stored().purged.as_ref()));
    let entries = archiver.log.read_blocking(next.min(end), end, 4 << 10).ok()?;
    entries.iter().filter(|entry| !is_report(entry)).find_map(command).map(|entry| entry.now_ms)
}

/// Lists this cluster's log objects from shortly before `next` on.
async fn objects_around(archiver: &Archiver, next: u64) -> Result<Vec<catalog::LogObject>, StoreError> {
    let mut folders = catalog::log_folders(&archiver.store).await?;
    folders.retain(|folder| archiver.replica.read().archive().knows(folder.tenure));
    folders.drain(..folders.partition_point(|folder| folder.first < next).saturating_sub(FOLDERS_SEARCHED));
    catalog::log_objects(&archiver.store, folders).await
}

async fn pause_after(archiver: &Archiver, failures: &mut u64, error: &StoreError) {
    if failures.is_multiple_of(WARN_EVERY) {
        tracing::warn!(%error, "the log cannot be backed up; trying again");
    }
    *failures += 1;
    tokio::time::sleep(archiver.options.times.log_round()).await;
}

/// The next step of the backup's log.
enum Step {
    Object(Object),
    /// The log continues at this index, after a gap.
    Gap(u64),
}

struct Object {
    key: LogKey,
    content: Bytes,
    /// The time of its first entry that is worth uploading.
    since_ms: Option<i64>,
    /// The bytes of its entries that count towards the next base.
    counted_bytes: u64,
}

/// Uploads the entries from `first` on. The progress includes those before `counted`. Never returns.
pub(super) async fn run(archiver: &Arc<Archiver>, tenure: Tenure, first: u64, counted: u64) {
    // The `since_ms` of each step that is in flight.
    let times = &Mutex::new(VecDeque::new());
    let publish = |times: &VecDeque<Option<i64>>| {
        archiver.backup.lock().unsent_since_ms = times.iter().flatten().copied().min();
    };
    let folder = LogFolder { first, tenure };
    let cutter = Cutter { archiver: archiver.clone(), folder, objects: 0, next: first, counted, pause: None };
    let steps = stream::unfold(cutter, |mut cutter| async move { Some((cutter.next_step().await, cutter)) });
    let store = |step: Step| {
        let mut times = times.lock();
        times.push_back(if let Step::Object(object) = &step { object.since_ms } else { None });
        publish(&times);
        archiver.backup.lock().uncut_since_ms = None;
        upload(archiver, step)
    };
    let mut stored = std::pin::pin!(steps.map(store).buffered(OBJECTS_IN_FLIGHT));
    while let Some(step) = stored.next().await {
        confirm(archiver, &step);
        let mut times = times.lock();
        times.pop_front();
        publish(&times);
    }
}

/// Returns the step once the store has it.
async fn upload(archiver: &Archiver, step: Step) -> Step {
    let Step::Object(object) = &step else { return step };
    let mut failures = 0;
    loop {
        let confirmed = archiver.backup.lock().progress.map_or(0, |progress| progress.next);
        let key = LogKey { confirmed, attempt: failures, ..object.key };
        match format::put_log(&archiver.store, &key, object.content.clone()).await {
            Ok(()) => return step,
            Err(error) => pause_after(archiver, &mut failures, &error).await,
        }
    }
}

/// Adds a stored step to the progress.
fn confirm(archiver: &Archiver, step: &Step) {
    let shared = &mut *archiver.backup.lock();
    let Some(progress) = &mut shared.progress else { return };
    match step {
        Step::Object(object) => {
            progress.next = progress.next.max(object.key.last + 1);
            progress.bytes += object.counted_bytes;
        }
        Step::Gap(next) => {
            *progress = BackupProgress { from: *next, next: *next, bytes: 0 };
            shared.behind_since_ms = shared.behind_since_ms.or(shared.unsent_since_ms);
        }
    }
}

/// Cuts the log into objects.
struct Cutter {
    archiver: Arc<Archiver>,
    folder: LogFolder,
    /// The objects in `folder`.
    objects: u64,
    /// The first entry that is in no object yet.
    next: u64,
    counted: u64,
    /// Set when the last object reached the applied index.
    pause: Option<Pause>,
}

#[derive(Clone, Copy)]
struct Pause {
    since: Instant,
    /// `LogStore::appended_bytes` at that time.
    appended_bytes: u64,
}

impl Cutter {
    async fn next_step(&mut self) -> Step {
        loop {
            self.until_due().await;
            let pause = Pause { since: Instant::now(), appended_bytes: self.archiver.log.appended_bytes() };
            self.pause = Some(pause);
            let Some(end) = self.end().filter(|end| *end > self.next) else { continue };
            if self.objects == FOLDER_OBJECTS {
                (self.folder.first, self.objects) = (self.next, 0);
            }
            let (log, folder, range, counted) = (self.archiver.log.clone(), self.folder, self.next..end, self.counted);
            let cut = spawn_blocking(move || cut(&log, folder, range, counted)).await;
            match cut.unwrap_or_else(|error| Err(error.to_string())) {
                Ok(None) => {}
                Ok(Some(object)) => {
                    (self.next, self.objects) = (object.key.last + 1, self.objects + 1);
                    self.pause = self.pause.filter(|_| self.next == end);
                    return Step::Object(object);
                }
                Err(reason) => {
                    self.archiver.backup.lock().note_gap(end, &reason);
                    self.next = end;
                    return Step::Gap(end);
                }
            }
        }
    }

    /// Waits until the interval has passed, or the log has grown by a full object.
    async fn until_due(&self) {
        let Some(Pause { since, appended_bytes }) = self.pause else { return };
        let (every, round) = (self.archiver.options.times.log_every, self.archiver.options.times.log_round());
        let mut look_after = round;
        loop {
            let waited = since.elapsed();
            let left = every.saturating_sub(waited);
            if left == Duration::ZERO || self.archiver.log.appended_bytes() - appended_bytes >= OBJECT_BYTES as u64 {
                return;
            }
            if waited >= look_after {
                look_after = waited + round;
                self.note_uncut().await;
            }
            tokio::time::sleep(left.min(round / CHECKS_PER_ROUND)).await;
        }
    }

    /// Lets the backup's age include the entries that wait for the end of a long interval.
    async fn note_uncut(&self) {
        let (next, is_noted) = (self.next, self.archiver.backup.lock().uncut_since_ms.is_some());
        if !is_noted && let Ok(since_ms) = self.archiver.blocking(move |it| first_write_ms(it, next)).await {
            self.archiver.backup.lock().uncut_since_ms = since_ms;
        }
    }

    /// Returns the index after the applied one, or None once the tenure has ended (see `catalog::may_follow`).
    fn end(&self) -> Option<u64> {
        let machine = self.archiver.replica.read();
        let applied = machine.applied().filter(|_| machine.archive().tenure() == Some(self.folder.tenure));
        applied.map(|(index, _)| index.0 + 1)
    }
}

/// Reads and encodes the first entries of `range`. Returns None if they are all progress reports, which alone are no
/// reason to upload. Fails if the log does not have them.
fn cut(log: &LogStore, folder: LogFolder, range: std::ops::Range<u64>, counted: u64) -> Result<Option<Object>, String> {
    let (mut entries, mut bytes) = (Vec::new(), 0);
    while range.start + (entries.len() as u64) < range.end && bytes < OBJECT_BYTES {
        let from = range.start + entries.len() as u64;
        // One read ends where the cache of the newest entries begins.
        let more = log.read_blocking(from, range.end, OBJECT_BYTES - bytes).map_err(|error| error.to_string())?;
        if more.first().is_none_or(|first| first.log_id.index() != from) {
            return Err(format!("entry {from} was purged before it was uploaded"));
        }
        bytes += more.iter().map(size_of_command).sum::<usize>();
        entries.extend(more);
    }
    if bytes < OBJECT_BYTES && entries.iter().all(is_report) {
        return Ok(None);
    }
    let Some((last, term)) = entries.last().map(|last| types::index_and_term(&last.log_id)) else { return Ok(None) };
    let times = || entries.iter().filter_map(command).map(|entry| entry.now_ms.max(0));
    let (earliest_ms, latest_ms) = (times().min().unwrap_or(0), times().max().unwrap_or(0));
    let (first, last, term) = (range.start, last.0, term.0);
    let is_counted = |entry: &&RaftEntry| {
        entry.log_id.index() >= counted
            && command(entry)
                .is_some_and(|it| !matches!(it.command, Command::Archive(_) | Command::RaiseTieredOffsets(_)))
    };
    Ok(Some(Object {
        key: LogKey { first, last, term, earliest_ms, latest_ms, confirmed: 0, attempt: 0, folder },
        content: format::encode_log(&entries),
        since_ms: entries.iter().filter(|entry| !is_report(entry)).find_map(command).map(|entry| entry.now_ms),
        counted_bytes: entries.iter().filter(is_counted).map(size_of_command).sum::<usize>() as u64,
    }))
}

fn is_report(entry: &RaftEntry) -> bool {
    command(entry).is_some_and(|it| matches!(it.command, Command::Archive(ArchiveChange::BackedUp { .. })))
}

fn command(entry: &RaftEntry) -> Option<&Entry> {
    if let EntryPayload::Normal(proposal) = &entry.payload { Some(proposal.entry()) } else { None }
}

fn size_of_command(entry: &RaftEntry) -> usize {
    if let EntryPayload::Normal(proposal) = &entry.payload { proposal.bytes() } else { 0 }
}
