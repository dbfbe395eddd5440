//! Syncs the files and folders that the next manifest will list.

use std::sync::Arc;
use std::time::Duration;

use super::{Stop, Writer};
use crate::os::Instant;
use crate::segments::files::in_parallel;
use crate::segments::format::segment::Kind;

/// The longest time for which syncs take turns with those of the Raft log.
const SPREAD_MAX: Duration = Duration::from_secs(10);
/// The steps after which it shows whether clients are writing.
const FIRST_STEPS: usize = if cfg!(test) { 2 } else { 32 };

/// Which indexes to sync together with the log files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Indexes {
    /// Only those of sealed segments. The manifest has the CRCs of the others, and a restart rebuilds a wrong one.
    Sealed,
    /// Those of all dirty segments.
    All,
}

impl Writer {
    /// Syncs everything that was written since the last call. No batches are written meanwhile.
    pub(super) fn sync(&mut self, indexes: Indexes) -> Result<(), Stop> {
        self.write_index_tails()?;
        let mut dirty = Vec::new();
        for (id, base) in std::mem::take(&mut self.dirty) {
            let partition = &self.partitions[&id];
            let active = partition.files.lock().segments.last().is_some_and(|last| last.base == base);
            let with_indexes = !active || indexes == Indexes::All;
            let segment = partition.segment_at(base).expect("a dirty segment exists");
            let present = [
                (Kind::Log, true),
                (Kind::Index, segment.index.entries > 0),
                (Kind::TimeIndex, segment.time_index.entries > 0),
            ];
            let present = present.into_iter().filter(|(_, present)| *present);
            dirty.extend(present.map(|(kind, _)| (Arc::clone(partition), segment.name(), kind, with_indexes)));
        }
        let folders = std::mem::take(&mut self.dirty_folders);
        let folders: Vec<_> = folders.iter().map(|id| self.files().folder(&self.partitions[id])).collect();
        let files = self.files();
        self.spread(&dirty, |(partition, name, kind, with_indexes)| {
            if *kind != Kind::Log && !with_indexes {
                // The kernel would write all of them in one burst. A missing index is left to the repair.
                drop(files.get(partition, *name, *kind, false).map(|file| file.begin_write_back(0, 0)));
                return Ok(());
            }
            let synced = files.sync(partition, *name, *kind);
            synced.map_err(|error| Stop::Failed(format!("{}: {error}", files.path(partition, *name, *kind).display())))
        })?;
        self.spread(&folders, |folder| {
            let synced = files.disk().sync_dir(folder);
            synced.map_err(|error| Stop::Failed(format!("{}: {error}", folder.display())))
        })?;
        if self.root_dirty || self.renamed { self.sync_root() } else { Ok(()) }
    }

    /// Runs `sync` for every item. Under a light load it runs one at a time, and leaves the disk to the Raft log in
    /// between. Without a load, or once batches pile up, it runs the rest on several threads.
    fn spread<T: Sync>(&self, all: &[T], sync: impl Fn(&T) -> Result<(), Stop> + Sync) -> Result<(), Stop> {
        let began = Instant::now();
        for (done, item) in all.iter().enumerate() {
            let started = Instant::now();
            sync(item)?;
            if !self.give_way(began, done, started) {
                return in_parallel(&all[done + 1..], sync);
            }
        }
        Ok(())
    }

    /// Pauses after a step of a checkpoint's work, for twice the step's time. Returns false if the rest must hurry.
    pub(super) fn give_way(&self, work_began: Instant, step: usize, step_began: Instant) -> bool {
        let queue = &self.shared.queue;
        step < FIRST_STEPS
            || queue.has_light_load() && work_began.elapsed() < SPREAD_MAX && !queue.pause(2 * step_began.elapsed())
    }

    pub(super) fn sync_root(&mut self) -> Result<(), Stop> {
        let dir = self.files().dir();
        self.files().disk().sync_dir(dir).map_err(|error| Stop::Failed(format!("{}: {error}", dir.display())))?;
        self.renamed = false;
        self.root_dirty = false;
        Ok(())
    }
}
