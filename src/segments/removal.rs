//! Files that are of no use any more, and when they may go.
//!
//! A file named by the newest durable manifest is what a restart begins from, so it stays until the next manifest is
//! durable. After that it stays for as long as a reader has an index at which it was there. A power cut in between
//! leaves files that no manifest names; start-up removes those.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::segment::{Kind, SegmentName};
use super::tail::Partition;
use super::{Segments, Shared};
use crate::os::Instant;
use crate::types::{LogIndex, TopicId, TopicPartition};

/// Files that no manifest will name any more.
pub(super) enum Gone {
    /// A segment below its partition's log start, by its base.
    Segment(Arc<Partition>, i64),
    /// A partition whose topic is deleted.
    Partition(Arc<Partition>),
}

/// What is to be removed, in log order.
#[derive(Default)]
pub(super) struct Removals {
    /// What the newest manifest may name, with the entry since which it is useless.
    named: Vec<(LogIndex, Gone)>,
    /// What it does not name, with the first manifest that did not.
    unnamed: VecDeque<(LogIndex, (LogIndex, Gone))>,
    /// Files of segments that compaction or a received checkpoint put others in the place of; the newest manifest may name them.
    leftovers: Vec<Leftover>,
    /// The same, once it does not.
    unnamed_leftovers: Vec<(LogIndex, Leftover)>,
}

/// A file in the live folder of a partition: its path means it only until the topic is deleted.
struct Leftover {
    of: TopicPartition,
    name: SegmentName,
    path: PathBuf,
}

impl Removals {
    /// From the entry at `index` on this is useless.
    pub(super) fn note(&mut self, shared: &Shared, index: LogIndex, gone: Gone) {
        self.named.push((index, gone));
        shared.queue.awaiting_manifest.store(true, Ordering::Relaxed);
    }

    /// Files that others took the place of. Who is about to read them looks again when they are gone.
    pub(super) fn note_leftovers(&mut self, shared: &Shared, partition: &Partition, name: SegmentName) {
        let leftover = |kind| Leftover { of: partition.id, name, path: shared.files.path(partition, name, kind) };
        self.leftovers.extend(Kind::ALL.map(leftover));
        shared.queue.awaiting_manifest.store(true, Ordering::Relaxed);
    }

    /// Files of this name are of use again: the checkpoint just received names them, or compaction made them once more.
    pub(super) fn keep(&mut self, is_of_use: impl Fn(TopicPartition, SegmentName) -> bool) {
        self.leftovers.retain(|leftover| !is_of_use(leftover.of, leftover.name));
        self.unnamed_leftovers.retain(|(_, leftover)| !is_of_use(leftover.of, leftover.name));
    }

    /// The topic's folders are renamed, and go as a whole: the old paths may soon be another topic's files.
    pub(super) fn forget_leftovers(&mut self, topic: TopicId) {
        self.leftovers.retain(|leftover| leftover.of.topic != topic);
        self.unnamed_leftovers.retain(|(_, leftover)| leftover.of.topic != topic);
    }

    /// These partitions were replaced by what a checkpoint says of them; their dropped segments are leftovers from now on.
    pub(super) fn forget_segments_of(&mut self, replaced: &BTreeMap<TopicPartition, Arc<Partition>>) {
        let stays = |(_, gone): &(LogIndex, Gone)| match gone {
            Gone::Segment(partition, _) => !replaced.contains_key(&partition.id),
            Gone::Partition(_) => true,
        };
        self.named.retain(stays);
        self.unnamed.retain(|(_, gone)| stays(gone));
    }

    /// The newest manifest, of the checkpoint at `index`, names nothing of what was noted.
    pub(super) fn manifest_is_durable(&mut self, index: LogIndex) {
        self.unnamed.extend(self.named.drain(..).map(|gone| (index, gone)));
        self.unnamed_leftovers.extend(self.leftovers.drain(..).map(|leftover| (index, leftover)));
    }

    /// Unlinks what the newest manifest does not name, as far as no reader has an index at which it was there, and nobody pulls a
    /// checkpoint that may name it. Later checkpoints hold nothing of it, however many are pulled one after the other.
    pub(super) fn carry_out(&mut self, shared: &Shared) -> Result<(), String> {
        let none = self.unnamed.is_empty() && self.unnamed_leftovers.is_empty();
        if none {
            return Ok(());
        }
        let pulled = shared.transfers.least(Instant::now());
        let is_held = |unnamed_since: LogIndex| pulled.is_some_and(|pulled| pulled < unnamed_since);
        for (_, Leftover { of, name, path }) in self.unnamed_leftovers.extract_if(.., |(since, _)| !is_held(*since)) {
            remove_file(shared, &path)?;
            shared.files.forget_segment(of, name);
        }
        while let Some((since, (index, _))) = self.unnamed.front() {
            if is_held(*since) || shared.pins.least().is_none_or(|least| least < *index) {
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
    /// Whether files are kept only because the newest checkpoint names them.
    pub fn is_next_checkpoint_smaller(&self) -> bool {
        self.shared.queue.awaiting_manifest.load(Ordering::Relaxed)
    }
}

fn remove_segment(shared: &Shared, partition: &Partition, base: i64) -> Result<(), String> {
    let name = {
        // From the list first: who does not find the file then knows why.
        let mut list = partition.files.lock();
        let first = list.segments.first().map(|segment| segment.base);
        assert!(list.dropped > 0 && first == Some(base), "segments go in their order, once they are dropped");
        let gone = list.segments.remove(0);
        list.dropped -= 1;
        if list.deleted {
            // The whole folder follows.
            return Ok(());
        }
        gone.name()
    };
    for kind in Kind::ALL {
        remove_file(shared, &shared.files.path(partition, name, kind))?;
    }
    shared.files.forget_segment(partition.id, name);
    Ok(())
}

/// An index without entries has no file, so a missing one is fine.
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
    Ok(())
}
