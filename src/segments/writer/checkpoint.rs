//! Writes a checkpoint: syncs the segments, replaces the manifest, and releases the files that it no longer lists.

use std::io;
use std::sync::atomic::Ordering;

use super::queue::CheckpointJob;
use super::sync::Indexes;
use super::{Stop, Writer, error_of};
use crate::segments::manifest::{self, is_no_space};
use crate::segments::shared::transfers::Offer;
use crate::segments::{Checkpoint, SegmentError};
use crate::types::trees::CollectTree;
use crate::types::{LogIndex, Offset};

impl Writer {
    pub(super) fn checkpoint(&mut self, job: CheckpointJob) -> Result<(), Stop> {
        let CheckpointJob { applied, raft, state, done } = job;
        let copied = self.try_finish_copies(|_| true);
        if matches!(copied, Ok(false)) {
            // Waiting here would block the deletion of a topic, which cancels its copies.
            let path = self.files().dir().to_owned();
            done(Err(SegmentError::Io { path, source: io::ErrorKind::StorageFull.into() }));
            return Ok(());
        }
        if let Err(stop) = copied.and_then(|_| self.sync(Indexes::Sealed)) {
            if let Stop::Failed(failure) = &stop {
                self.shared.queue.set_failure(failure.clone());
            }
            done(Err(error_of(self.files().dir().to_owned(), &stop)));
            return Err(stop);
        }
        let manifest = manifest::Manifest { topics: self.manifest_topics() };
        self.count_aborted_rows();
        let early = |source| manifest::WriteError { path: self.files().dir().to_owned(), source, sync: false };
        let result = state().map_err(early).and_then(|state| {
            let content = Checkpoint { applied, raft, state: state.into(), received: false, written: None };
            self.files().linked.sync()?;
            manifest::write(self.files(), &manifest, &content, |bytes| self.shared.space.note_manifest(bytes))
        });
        match result {
            Ok((file, manifest_bytes)) => {
                if let Some((index, term)) = applied {
                    self.shared.transfers.wrote(Offer { index, term, manifest_bytes }, file);
                }
                let applied = applied.map_or(LogIndex(0), |(index, _)| index);
                // After an eviction, a transfer may hold an earlier manifest of this same index, which lists the files.
                let has_evicted = self.shared.has_new_evictions.swap(false, Ordering::Relaxed);
                self.removals.manifest_is_durable(LogIndex(applied.0 + u64::from(has_evicted)));
                self.shared.queue.awaiting_manifest.store(false, Ordering::Relaxed);
                let result = self.removals.remove_unused(&self.shared).map_err(Stop::Failed);
                let result = result.and_then(|()| self.drop_stale_incoming(applied));
                done(Ok(()));
                result
            }
            Err(manifest::WriteError { path, source, sync: false })
                if is_no_space(&source) || source.kind() == io::ErrorKind::TimedOut =>
            {
                // The old manifest stays current, and the next checkpoint tries again.
                done(Err(SegmentError::Io { path, source }));
                Ok(())
            }
            Err(manifest::WriteError { path, source, .. }) => {
                let failure = format!("{}: {source}", path.display());
                self.shared.queue.set_failure(failure.clone());
                done(Err(SegmentError::Io { path, source }));
                Err(Stop::Failed(failure))
            }
        }
    }

    pub(super) fn count_aborted_rows(&self) {
        let rows = self.partitions.values().map(|partition| partition.aborted_rows()).sum();
        self.shared.aborted_rows.store(rows, Ordering::Relaxed);
    }

    /// Lists the partitions as they are now, and removes the rows of aborted transactions that their files have lost.
    fn manifest_topics(&self) -> Vec<manifest::Topic> {
        let least = self.shared.pins.least();
        let mut topics: Vec<manifest::Topic> = Vec::with_capacity(self.rolls.len());
        for (id, partition) in &self.partitions {
            if topics.last().is_none_or(|topic| topic.id != id.topic) {
                let (name, roll) = (partition.topic.to_string(), self.rolls[&id.topic]);
                topics.push(manifest::Topic { id: id.topic, name, roll, partitions: Vec::new() });
            }
            // The tail's log start offset may be ahead of this checkpoint.
            let (log_start, end) = self.bounds[id];
            let aborted = partition.prune_aborted(least, end);
            let list = partition.files.lock();
            let entry = manifest::Partition {
                partition: id.partition,
                log_start: Offset(log_start),
                end: Offset(end),
                segments: list.live().to_vec(),
                pending: list.pending.iter().copied().collect(),
                archived: list
                    .live()
                    .iter()
                    .filter_map(|it| Some((it.base, *list.archived.get(&it.base)?)))
                    .collect_tree(),
                aborted,
            };
            topics.last_mut().expect("just pushed").partitions.push(entry);
        }
        topics
    }
}
