//! Installs a received checkpoint: moves its files into place, replaces the manifest, and rebuilds the partition table.
//!
//! The old manifest stays current until the new one's rename is synced. Until then a crash can still recover everything
//! that the old manifest lists:
//!
//! - An uncompacted file is replaced only by one that starts with the same bytes.
//! - A compacted file may differ on the other node, so it is set aside first.
//! - The folders of topics that the new manifest lacks are only renamed.
//!
//! Files that the new manifest does not list are removed after the next checkpoint.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::Arc;

use super::sync::Indexes;
use super::{Stop, Writer};
use crate::segments::format::segment::{Kind, Segment, SegmentName, aside, file_name, folder};
use crate::segments::partition::Partition;
use crate::segments::shared::received::Staged;
use crate::segments::shared::transfers::Offer;
use crate::segments::transfer::receive;
use crate::segments::writer::queue::InstallJob;
use crate::segments::{Installed, SegmentError, manifest};
use crate::types::trees::CollectTree;
use crate::types::{LogIndex, TopicPartition};

impl Writer {
    /// Installs a checkpoint. A disk error stops the writer. A failed check changes nothing.
    pub(super) fn install(&mut self, job: InstallJob) -> Result<(), Stop> {
        let InstallJob { staged, done } = job;
        if let Err(error) = self.check(&staged) {
            done(Err(error));
            return Ok(());
        }
        match self.put_in_place(&staged) {
            Ok(installed) => {
                done(Ok(installed));
                Ok(())
            }
            Err(stop) => {
                if let Stop::Failed(failure) = &stop {
                    self.shared.queue.set_failure(failure.clone());
                }
                done(Err(super::error_of(self.files().dir().to_owned(), &stop)));
                Err(stop)
            }
        }
    }

    /// Checks that every segment in the manifest was received, or exists here unchanged.
    fn check(&self, staged: &Staged) -> Result<(), SegmentError> {
        let logs = staged.files.iter().filter(|file| file.kind == Kind::Log);
        let received: BTreeSet<_> = logs.map(|file| (file.of, file.name.base)).collect_tree();
        for topic in &staged.manifest.topics {
            for entry in &topic.partitions {
                let of = TopicPartition { topic: topic.id, partition: entry.partition };
                for segment in entry.local().filter(|segment| !received.contains(&(of, segment.base))) {
                    let here = self.partitions.get(&of).filter(|partition| partition.evicted(segment.base).is_none());
                    let own = here.and_then(|partition| partition.segment_at(segment.base));
                    if own != Some(*segment) {
                        let of = folder(self.files().dir(), &topic.name, topic.id, entry.partition, false);
                        let path = of.join(file_name(segment.name(), Kind::Log));
                        let what = "it changed while a checkpoint was received".to_owned();
                        return Err(SegmentError::Damaged { path, position: segment.len, what });
                    }
                }
            }
        }
        Ok(())
    }

    fn put_in_place(&mut self, staged: &Staged) -> Result<Installed, Stop> {
        let named: BTreeMap<TopicPartition, (&str, &manifest::Partition)> = staged.partitions().collect_tree();
        // Local files that stay must be durable before the manifest lists them. If the checkpoint has segments after
        // this node's active one, that segment becomes sealed. A restart does not check the CRCs of a sealed segment's
        // indexes, so they must be synced too.
        for (of, partition) in &self.partitions {
            let last = partition.files.lock().live().last().map(|last| last.base);
            let followed = |(_, entry): &(_, &manifest::Partition)| entry.segments.last().map(|last| last.base) > last;
            self.dirty.extend(last.filter(|_| named.get(of).is_some_and(followed)).map(|base| (*of, base)));
        }
        self.sync(Indexes::All)?;
        let linked = self.files().linked.sync();
        linked.map_err(|error| Stop::Failed(format!("{}: {}", error.path.display(), error.source)))?;
        let gone: BTreeSet<_> =
            self.partitions.keys().filter(|of| !named.contains_key(of)).map(|of| of.topic).collect_tree();
        let index = staged.checkpoint().applied.map_or(LogIndex(0), |(index, _)| index);
        for topic in gone {
            self.delete(topic, index)?;
        }
        if self.renamed {
            self.sync_root()?;
        }
        self.move_files(staged, &named, index)?;
        let root = self.files().dir().to_owned();
        let path = root.join(manifest::NAME);
        let disk = self.files().disk().clone();
        let failed = |error: std::io::Error| Stop::Failed(format!("{}: {error}", path.display()));
        disk.rename(&root.join(receive::DIR).join(receive::MANIFEST), &path).map_err(failed)?;
        self.sync_root()?;
        self.remove_replaced(staged, &named, index)?;
        let file = disk.open(&path, false).map_err(failed)?;
        if let Some((index, term)) = staged.checkpoint().applied {
            let offer = Offer { index, term, manifest_bytes: file.len().map_err(failed)? };
            self.shared.space.note_manifest(offer.manifest_bytes);
            self.shared.damage.note_term(term);
            self.shared.transfers.wrote(offer, file);
        }
        self.remove_incoming()?;
        Ok(self.take_over(staged))
    }

    fn move_files(
        &mut self,
        staged: &Staged,
        named: &BTreeMap<TopicPartition, (&str, &manifest::Partition)>,
        index: LogIndex,
    ) -> Result<(), Stop> {
        let failed = |path: PathBuf| move |error: std::io::Error| Stop::Failed(format!("{}: {error}", path.display()));
        let disk = self.files().disk().clone();
        let mut folders = BTreeSet::new();
        for file in &staged.files {
            let (name, _) = named[&file.of];
            let folder = folder(self.files().dir(), name, file.of.topic, file.of.partition, false);
            if folders.insert(folder.clone()) {
                disk.create_dir_all(&folder).map_err(failed(folder.clone()))?;
                // The cached handles refer to the files that are being replaced.
                self.files().forget(file.of);
            }
            let path = folder.join(file_name(file.name, file.kind));
            if file.name.written_by > 0 {
                or_missing(disk.rename(&path, &aside(&path, index))).map_err(failed(path.clone()))?;
            }
            disk.rename(&file.path, &path).map_err(failed(path.clone()))?;
        }
        for folder in &folders {
            disk.sync_dir(folder).map_err(failed(folder.clone()))?;
        }
        // Close them again: a reader may have reopened an old file before it was replaced.
        for file in &staged.files {
            self.files().forget(file.of);
        }
        // New folders must be durable before the manifest that lists them.
        if folders.is_empty() { Ok(()) } else { self.sync_root() }
    }

    /// Durably removes the files that were set aside. This must happen before the next manifest is written.
    fn remove_replaced(
        &self,
        staged: &Staged,
        named: &BTreeMap<TopicPartition, (&str, &manifest::Partition)>,
        index: LogIndex,
    ) -> Result<(), Stop> {
        let failed = |path: PathBuf| move |error: std::io::Error| Stop::Failed(format!("{}: {error}", path.display()));
        let disk = self.files().disk();
        let mut folders = BTreeSet::new();
        for file in staged.files.iter().filter(|file| file.name.written_by > 0) {
            let folder = folder(self.files().dir(), named[&file.of].0, file.of.topic, file.of.partition, false);
            let path = aside(&folder.join(file_name(file.name, file.kind)), index);
            or_missing(disk.remove_file(&path)).map_err(failed(path))?;
            folders.insert(folder);
        }
        folders.into_iter().try_for_each(|folder| disk.sync_dir(&folder).map_err(failed(folder)))
    }

    /// Removes `incoming/` after its checkpoint is installed or has become obsolete.
    pub(super) fn remove_incoming(&self) -> Result<(), Stop> {
        let dir = self.files().dir().join(receive::DIR);
        match self.files().disk().remove_dir_all(&dir) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(Stop::Failed(format!("{}: {error}", dir.display())))
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Removes `incoming/` if its checkpoint is not ahead of `applied`, or it has no marker.
    pub(super) fn drop_stale_incoming(&self, applied: LogIndex) -> Result<(), Stop> {
        let Ok(names) = self.files().disk().list(&self.files().dir().join(receive::DIR)) else { return Ok(()) };
        let index = names.iter().filter_map(|name| name.to_str()?.strip_prefix(receive::MARKER)?.parse::<u64>().ok());
        if index.max().is_none_or(|index| index <= applied.0)
            && let Err(Stop::Failed(error)) = self.remove_incoming()
        {
            // A new transfer may be starting in the directory. The next checkpoint tries again.
            tracing::warn!(error, "cannot remove the files of an old checkpoint transfer");
        }
        Ok(())
    }

    /// Resets the writer's state to the installed checkpoint.
    fn take_over(&mut self, staged: &Staged) -> Installed {
        let index = staged.checkpoint().applied.map_or(LogIndex(0), |(index, _)| index);
        self.shared.compactor.cancel();
        let mut partitions = BTreeMap::new();
        for (id, (name, entry)) in staged.partitions() {
            let name: Arc<str> = match self.partitions.get(&id) {
                Some(own) => own.topic.clone(),
                None => name.into(),
            };
            self.note_leftovers(id, entry);
            // The partition counts as created at `index`, so that readers at an earlier index see none of its data.
            let bounds = (entry.log_start.0, entry.end.0);
            let partition = Partition::new(id, name, index, bounds, entry.segments.clone());
            // The folder exists even if the checkpoint has no segment in it, and a deletion must rename it.
            let had_folder = self.partitions.get(&id).is_some_and(|own| own.files.lock().folder);
            {
                let mut list = partition.files.lock();
                list.folder |= had_folder;
                list.archived = entry.archived.clone();
                list.pending = entry.pending.iter().copied().collect();
            }
            partition.tail.lock().transactions.aborted = entry.aborted.clone();
            partitions.insert(id, Arc::new(partition));
        }
        self.removals.forget_segments_of(&partitions);
        // This node may have compacted further than the checkpoint, so replaced files can be in use again.
        let is_named = |of: TopicPartition, name: SegmentName| {
            let found = partitions.get(&of).filter(|partition| partition.evicted(name.base).is_none());
            let found = found.and_then(|partition| partition.segment_at(name.base));
            found.is_some_and(|segment| segment.name() == name)
        };
        self.removals.keep(is_named);
        let topics = &staged.manifest.topics;
        self.rolls = topics.iter().map(|topic| (topic.id, topic.roll)).collect_tree();
        self.bounds = partitions.iter().map(|(id, partition)| (*id, super::bounds_of(partition))).collect_tree();
        self.compactions.begin_again(&partitions);
        self.partitions = partitions;
        self.count_aborted_rows();
        self.dirty.clear();
        self.dirty_folders.clear();
        self.written.clear();
        self.resident_bytes = 0;
        self.compact_next();
        let table: HashMap<_, _> = self.partitions.iter().map(|(id, partition)| (*id, partition.clone())).collect();
        Installed { table, index }
    }

    /// Schedules the removal of a partition's segments that the new manifest does not list.
    fn note_leftovers(&mut self, id: TopicPartition, entry: &manifest::Partition) {
        let Some(partition) = self.partitions.get(&id) else { return };
        let named: BTreeSet<SegmentName> = entry.local().map(Segment::name).collect_tree();
        let own: Vec<SegmentName> = partition.files.lock().segments.iter().map(Segment::name).collect();
        for name in own.into_iter().filter(|name| !named.contains(name)) {
            self.removals.note_leftovers(&self.shared, partition, name);
        }
    }
}

fn or_missing(result: std::io::Result<()>) -> std::io::Result<()> {
    match result {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

impl Staged {
    fn partitions(&self) -> impl Iterator<Item = (TopicPartition, (&str, &manifest::Partition))> {
        self.manifest.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|entry| {
                let id = TopicPartition { topic: topic.id, partition: entry.partition };
                (id, (topic.name.as_str(), entry))
            })
        })
    }
}
