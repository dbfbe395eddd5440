//! Large batches that are written only once. Their segment has a hole, and the bytes stay in a file of the Raft log.
//!
//! That file gets a hard link in `topics/@linked/`, so the log can purge its own name. A *reference* maps a hole to its
//! place in the linked file. [`Linked::open`] returns a segment file that reads like one without holes.
//!
//! The bytes at a position of a segment depend only on the log. So a reference stays valid when its segment is renamed
//! or is replaced by another replica's copy, and losing the removal of a reference in a crash is harmless. A reference
//! is removed only when its segment is gone, or when its hole is filled and synced. See `docs/internals/storage.md`.

mod file;
pub(super) mod offline;
mod references;
mod shrink;
mod store;

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;

use super::format::segment::SegmentName;
use crate::disk::{Disk, File};
use crate::os::Instant;
use crate::types::{LogIndex, TopicPartition};
use file::WithHoles;
use references::{Opener, Reference, References, Source};

/// The folder of the linked files. No topic can have this name.
const DIR: &str = "@linked";

/// Batches from this size on are written once. A smaller one would not repay its reference and its extra read.
pub(super) const BATCH_BYTES_MIN: usize = 256 << 10;

/// The newest linked file may still get references for this long after its last one, so its holes are not filled.
const GROWS_FOR: Duration = Duration::from_secs(60);

/// Identifies a segment.
pub(super) type Key = (TopicPartition, SegmentName);

/// Where the Raft log has stored an entry.
pub(crate) struct EntryPlace {
    /// The log file.
    pub path: PathBuf,
    /// The position of the entry's first byte.
    pub position: u64,
    /// The size up to which the file may grow.
    pub file_bytes_max: u64,
    /// The log does not reuse the file while this exists.
    pub _hold: Arc<dyn Any + Send + Sync>,
}

/// Finds an applied entry in the Raft log. It may wait briefly until the entry is written.
pub(crate) type Locate = Box<dyn Fn(LogIndex) -> Option<EntryPlace> + Send + Sync>;

/// A linked file, and the segments that have referred to it.
#[derive(Debug)]
struct Users {
    source: Arc<Source>,
    segments: BTreeSet<Key>,
}

#[derive(Debug, Default)]
struct Table {
    segments: HashMap<Key, Arc<References>>,
    sources: BTreeMap<u64, Users>,
    /// The links that this process has made. An older one may be a mere copy, in a directory that was restored.
    by_log_path: BTreeMap<PathBuf, u64>,
    /// When the last reference was added.
    used_at: Option<Instant>,
    next_number: u64,
}

/// The linked files and all references to them. Only the segment writer adds references and removes files.
pub(super) struct Linked {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// Never held during I/O.
    table: Mutex<Table>,
    pub locate: OnceLock<Locate>,
    /// `katomic.segment.write.once=false`: no reference is added, and all holes are filled.
    pub is_off: AtomicBool,
    has_warned: AtomicBool,
}

impl std::fmt::Debug for Linked {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Linked").field("dir", &self.dir).finish_non_exhaustive()
    }
}

/// Holes of one segment that should be filled.
pub(super) struct Holes {
    pub of: Key,
    pub ranges: Vec<Range<u64>>,
    /// The bytes that must be copied before their linked file can be removed.
    pub bytes_left: u64,
    number: u64,
}

impl Linked {
    /// Creates an empty table for the segments below `root`.
    pub fn new(disk: Arc<dyn Disk>, root: &Path) -> Self {
        let (table, locate) = (Mutex::default(), OnceLock::new());
        Self { disk, dir: root.join(DIR), table, locate, is_off: false.into(), has_warned: false.into() }
    }

    /// Opens a segment's `.log` file, so that its holes read as the bytes that they stand for.
    pub fn open(&self, of: Key, path: &Path, create: bool) -> io::Result<Arc<dyn File>> {
        // The references come first. They are removed after the file, so an open file always has them.
        let references = self.references(of);
        Ok(Arc::new(WithHoles { own: self.disk.open(path, create)?, references }))
    }

    fn references(&self, of: Key) -> Arc<References> {
        self.table.lock().segments.entry(of).or_default().clone()
    }

    /// Makes `hole` stand for the bytes at `offset` of the entry at `index`. Returns false if that is not possible. The
    /// caller must then write them itself.
    pub fn refer(&self, of: Key, hole: Range<u64>, index: LogIndex, offset: u64) -> bool {
        let locate = self.locate.get().filter(|_| !self.is_off.load(Ordering::Relaxed));
        let Some(place) = locate.and_then(|locate| locate(index)) else { return false };
        let Some(source) = self.source_of(&place, of) else { return false };
        self.references(of).add(Reference { hole, source, position: place.position + offset });
        true
    }

    /// Returns the link to a log file, and makes one if this process has none.
    fn source_of(&self, place: &EntryPlace, user: Key) -> Option<Arc<Source>> {
        let known = self.table.lock().by_log_path.get(&place.path).copied();
        let number = known.or_else(|| self.link(place))?;
        let mut table = self.table.lock();
        table.used_at = Some(Instant::now());
        let users = table.sources.get_mut(&number)?;
        users.segments.insert(user);
        Some(users.source.clone())
    }

    fn link(&self, place: &EntryPlace) -> Option<u64> {
        let number = self.table.lock().next_number;
        let path = store::path(&self.dir, number, store::LINK);
        if let Err(error) = self.disk.create_dir_all(&self.dir).and_then(|()| self.disk.hard_link(&place.path, &path)) {
            if !self.has_warned.swap(true, Ordering::Relaxed) {
                tracing::info!(%error, "cannot link a log file, so its large batches are written twice");
            }
            return None;
        }
        let source = Arc::new(Source::new(Opener::Disk(self.disk.clone()), path, place.file_bytes_max));
        let mut table = self.table.lock();
        table.next_number += 1;
        table.sources.insert(number, Users { source, segments: BTreeSet::new() });
        table.by_log_path.insert(place.path.clone(), number);
        Some(number)
    }

    /// Removes the references of segments whose files are gone.
    pub fn forget(&self, is_gone: impl Fn(&Key) -> bool) {
        let mut table = self.table.lock();
        table.segments.extract_if(|key, _| is_gone(key)).for_each(|(_, references)| references.release());
    }

    /// Removes the references of one such segment.
    pub fn forget_segment(&self, of: Key) {
        let removed = self.table.lock().segments.remove(&of);
        removed.inspect(|references| references.release());
    }

    /// Returns up to about `bytes_max` of holes whose linked file is more than half unused. Filling those keeps the
    /// linked files below twice the size of the batches in them.
    pub fn holes_to_fill(&self, bytes_max: u64, is_live: impl Fn(&Key) -> bool) -> Option<Holes> {
        let (table, is_off) = (self.table.lock(), self.is_off.load(Ordering::Relaxed));
        let is_recent = table.used_at.is_some_and(|at| at.elapsed() < GROWS_FOR);
        let growing = table.by_log_path.values().next_back().copied().filter(|_| is_recent && !is_off);
        let is_due = |source: &Source| is_off || source.used_bytes() < source.file_bytes_max / 2;
        let due = table.sources.iter().filter(|(number, users)| growing != Some(**number) && is_due(&users.source));
        due.filter(|(_, users)| !users.source.is_unreadable.load(Ordering::Relaxed)).find_map(|(number, users)| {
            let mut live = users.segments.iter().filter(|of| is_live(of));
            live.find_map(|of| {
                let (mut ranges, mut bytes) = (Vec::new(), 0);
                for (hole, _) in table.segments.get(of)?.of(&users.source) {
                    if bytes >= bytes_max {
                        break;
                    }
                    bytes += hole.end - hole.start;
                    ranges.push(hole);
                }
                let bytes_left = users.source.used_bytes();
                (!ranges.is_empty()).then_some(Holes { of: *of, ranges, bytes_left, number: *number })
            })
        })
    }

    /// Stops filling the holes of a linked file that cannot be read. The scrub reports them, and a repair fills them.
    pub fn give_up(&self, holes: &Holes) {
        if let Some(users) = self.table.lock().sources.get(&holes.number) {
            users.source.is_unreadable.store(true, Ordering::Relaxed);
        }
    }
}
