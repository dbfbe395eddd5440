//! Syncs the files and folders that the next manifest will list.

use std::sync::Arc;

use super::{Stop, Writer};
use crate::segments::files::in_parallel;
use crate::segments::format::segment::Kind;

/// Which indexes to sync together with the log files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Indexes {
    /// Only those of sealed segments. The manifest has the CRCs of the others, and a restart rebuilds a wrong one.
    Sealed,
    /// Those of all dirty segments.
    All,
}

impl Writer {
    /// Syncs everything that was written since the last call. Uses several threads if there are many files, because no
    /// batches are written until all syncs have finished.
    pub(super) fn sync(&mut self, indexes: Indexes) -> Result<(), Stop> {
        let mut dirty = Vec::new();
        for (id, base) in std::mem::take(&mut self.dirty) {
            let partition = &self.partitions[&id];
            let active = partition.files.lock().segments.last().is_some_and(|last| last.base == base);
            let with_indexes = !active || indexes == Indexes::All;
            let segment = partition.segment_at(base).expect("a dirty segment exists");
            let present = [
                (Kind::Log, true),
                (Kind::Index, with_indexes && segment.index.entries > 0),
                (Kind::TimeIndex, with_indexes && segment.time_index.entries > 0),
            ];
            let present = present.into_iter().filter(|(_, present)| *present);
            dirty.extend(present.map(|(kind, _)| (Arc::clone(partition), segment.name(), kind)));
        }
        let folders = std::mem::take(&mut self.dirty_folders);
        let folders: Vec<_> = folders.iter().map(|id| self.files().folder(&self.partitions[id])).collect();
        let files = self.files();
        in_parallel(&dirty, |(partition, name, kind)| {
            let synced = files.sync(partition, *name, *kind);
            synced.map_err(|error| Stop::Failed(format!("{}: {error}", files.path(partition, *name, *kind).display())))
        })?;
        in_parallel(&folders, |folder| {
            let synced = files.disk().sync_dir(folder);
            synced.map_err(|error| Stop::Failed(format!("{}: {error}", folder.display())))
        })?;
        if self.root_dirty || self.renamed { self.sync_root() } else { Ok(()) }
    }

    pub(super) fn sync_root(&mut self) -> Result<(), Stop> {
        let dir = self.files().dir();
        self.files().disk().sync_dir(dir).map_err(|error| Stop::Failed(format!("{}: {error}", dir.display())))?;
        self.renamed = false;
        self.root_dirty = false;
        Ok(())
    }
}
