//! Removes obsolete segment files once that is safe.
//!
//! A restart needs every file that the newest durable manifest lists, so an obsolete file stays until the next manifest
//! is durable. It stays longer while a reader has pinned an index at which the file existed, or another node fetches a
//! checkpoint that may list it. Start-up removes the files that a crash leaves behind.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::os::Instant;
use crate::segments::Segments;
use crate::segments::format::segment::{Kind, SegmentName};
use crate::segments::partition::Partition;
use crate::segments::shared::Shared;
use crate::types::{LogIndex, TopicId, TopicPartition};

/// How long one round of the writer removes files while space is plentiful. Freeing their blocks delays the syncs of
/// the Raft log, so the disk gets a pause in between. Unit tests expect all removals by the end of a checkpoint.
const ROUND_TIME: Duration = Duration::from_millis(if cfg!(test) { 60_000 } else { 5 });
/// The free space above the minimum that counts as plentiful.
const PLENTY_BYTES: i64 = 4 << 30;
/// The time after which removals are no longer spread out, because they do not keep up.
const BUSY_TIME_MAX: Duration = Duration::from_secs(30);

/// Obsolete files, which no later manifest will list.
pub(in crate::segments) enum Gone {
    /// A segment below its partition's log start offset, identified by its base offset.
    Segment(Arc<Partition>, i64),
    /// A partition whose topic is deleted.
    Partition(Arc<Partition>),
}

/// The pending removals, in log order.
#[derive(Default)]
pub(super) struct Removals {
    /// Files that the newest manifest may list, each with the index of the entry that made it obsolete.
    named: Vec<(LogIndex, Gone)>,
    /// Items of `named` that the newest manifest omits, each with the index of the first checkpoint that omits it.
    unnamed: VecDeque<(LogIndex, (LogIndex, Gone))>,
    /// Files that compaction or a received checkpoint replaced, and that the newest manifest may list.
    leftovers: Vec<Leftover>,
    /// Items of `leftovers` that the newest manifest omits, each with the index of the first checkpoint that omits it.
    unnamed_leftovers: Vec<(LogIndex, Leftover)>,
    /// Since when rounds have left files that could be removed.
    pub busy_since: Option<Instant>,
}

/// A replaced file in a partition's live folder. Its path is valid only until the topic is deleted.
struct Leftover {
    of: TopicPartition,
    name: SegmentName,
    path: PathBuf,
}

impl Removals {
    /// Records that the entry at `index` made these files obsolete.
    pub(in crate::segments) fn note(&mut self, shared: &Shared, index: LogIndex, gone: Gone) {
        self.named.push((index, gone));
        shared.queue.awaiting_manifest.store(true, Ordering::Relaxed);
    }

    /// Records that a segment's files were replaced. A reader that finds them missing looks the segment up again.
    pub(super) fn note_leftovers(&mut self, shared: &Shared, partition: &Partition, name: SegmentName) {
        let leftover = |kind| Leftover { of: partition.id, name, path: shared.files.path(partition, name, kind) };
        self.leftovers.extend(Kind::ALL.map(leftover));
        shared.queue.awaiting_manifest.store(true, Ordering::Relaxed);
    }

    /// Cancels the removal of files that are in use again, because a received checkpoint lists them or compaction wrote
    /// them again.
    pub(in crate::segments) fn keep(&mut self, is_of_use: impl Fn(TopicPartition, SegmentName) -> bool) {
        self.leftovers.retain(|leftover| !is_of_use(leftover.of, leftover.name));
        self.unnamed_leftovers.retain(|(_, leftover)| !is_of_use(leftover.of, leftover.name));
    }

    /// Returns whether the replaced files of a segment are still to be removed.
    pub(super) fn has_leftovers(&self, of: TopicPartition, name: SegmentName) -> bool {
        let mut all = self.leftovers.iter().chain(self.unnamed_leftovers.iter().map(|(_, leftover)| leftover));
        all.any(|leftover| (leftover.of, leftover.name) == (of, name))
    }

    /// Forgets the leftovers of a deleted topic. Its renamed folders are removed as a whole, and the old paths may soon
    /// belong to another topic.
    pub(super) fn forget_leftovers(&mut self, topic: TopicId) {
        self.leftovers.retain(|leftover| leftover.of.topic != topic);
        self.unnamed_leftovers.retain(|(_, leftover)| leftover.of.topic != topic);
    }

    /// Forgets the dropped segments of partitions that a received checkpoint replaced. They are tracked as leftovers
    /// instead.
    pub(super) fn forget_segments_of(&mut self, replaced: &BTreeMap<TopicPartition, Arc<Partition>>) {
        let stays = |(_, gone): &(LogIndex, Gone)| match gone {
            Gone::Segment(partition, _) => !replaced.contains_key(&partition.id),
            Gone::Partition(_) => true,
        };
        self.named.retain(stays);
        self.unnamed.retain(|(_, gone)| stays(gone));
    }

    /// Records that the checkpoint at `index` is durable. Its manifest lists none of the files recorded so far.
    pub(super) fn manifest_is_durable(&mut self, index: LogIndex) {
        self.unnamed.extend(self.named.drain(..).map(|gone| (index, gone)));
        self.unnamed_leftovers.extend(self.leftovers.drain(..).map(|leftover| (index, leftover)));
    }

    /// Does one round's share of the removals.
    pub(super) fn remove_unused(&mut self, shared: &Shared) -> Result<(), String> {
        let (began, busy_since) = (Instant::now(), self.busy_since.take());
        let has_time =
            shared.queue.headroom() > PLENTY_BYTES && busy_since.is_none_or(|at| at.elapsed() < BUSY_TIME_MAX);
        let is_over = || has_time && began.elapsed() >= ROUND_TIME;
        self.remove_until(shared, is_over)?;
        self.busy_since = is_over().then(|| busy_since.unwrap_or(began));
        Ok(())
    }

    pub(super) fn remove_all_unused(&mut self, shared: &Shared) -> Result<(), String> {
        self.remove_until(shared, || false)
    }

    /// Unlinks the files that the newest manifest omits, unless a reader's pin or a checkpoint transfer still needs
    /// them. Transfers of later checkpoints do not hold them, so a series of transfers cannot keep them forever.
    fn remove_until(&mut self, shared: &Shared, is_over: impl Fn() -> bool) -> Result<(), String> {
        let none = self.unnamed.is_empty() && self.unnamed_leftovers.is_empty();
        if none {
            return Ok(());
        }
        let pulled = shared.transfers.least(Instant::now());
        let is_held = |unnamed_since: LogIndex| pulled.is_some_and(|pulled| pulled < unnamed_since);
        for (_, Leftover { of, name, path }) in self.unnamed_leftovers.extract_if(.., |(since, _)| !is_held(*since)) {
            remove_file(shared, &path)?;
            shared.files.forget_segment(of, name);
            shared.files.linked.forget_segment((of, name));
            if is_over() {
                return Ok(());
            }
        }
        while let Some((since, (index, _))) = self.unnamed.front() {
            if is_over() || is_held(*since) || shared.pins.least().is_none_or(|least| least < *index) {
                return Ok(());
            }
            match self.unnamed.pop_front() {
                Some((_, (_, Gone::Segment(partition, base)))) => remove_segment(shared, &partition, base)?,
                Some((_, (_, Gone::Partition(partition)))) => remove_partition(shared, &partition)?,
                None => {}
            }
        }
        Ok(())
    }
}

impl Segments {
    /// Returns whether the next checkpoint would allow files to be removed.
    pub fn is_next_checkpoint_smaller(&self) -> bool {
        self.shared.queue.awaiting_manifest.load(Ordering::Relaxed)
    }
}

fn remove_segment(shared: &Shared, partition: &Partition, base: i64) -> Result<(), String> {
    let name = {
        // Update the list first, so that a reader that misses the file can see that it was removed on purpose.
        let mut list = partition.files.lock();
        let first = list.segments.first().map(|segment| segment.base);
        assert!(list.dropped > 0 && first == Some(base), "segments go in their order, once they are dropped");
        let gone = list.segments.remove(0);
        list.dropped -= 1;
        list.archived.remove(&gone.base);
        if list.deleted {
            // The whole folder follows.
            return Ok(());
        }
        gone.name()
    };
    for kind in Kind::ALL {
        remove_file(shared, &shared.files.path(partition, name, kind))?;
        shared.files.index_tails.remove((partition.id, name, kind));
    }
    shared.files.forget_segment(partition.id, name);
    shared.files.linked.forget_segment((partition.id, name));
    Ok(())
}

/// Removes a file. A missing one is not an error, because an index without entries has no file.
fn remove_file(shared: &Shared, path: &Path) -> Result<(), String> {
    match shared.files.disk().remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(format!("{}: {error}", path.display())),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn remove_partition(shared: &Shared, partition: &Partition) -> Result<(), String> {
    shared.table.write().remove(&partition.id);
    if partition.files.lock().folder {
        let folder = shared.files.folder(partition);
        shared.files.disk().remove_dir_all(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    }
    shared.files.forget(partition.id);
    shared.files.index_tails.remove_partition(partition.id);
    shared.files.linked.forget(|(of, _)| *of == partition.id);
    Ok(())
}
