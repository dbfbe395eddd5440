//! The references of one segment, and the linked log files that they point to.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::RwLock;

use crate::disk::{Disk, File};

/// The value of [`Source::len`] until the Raft log is known to have purged the file.
pub(super) const UNKNOWN_LEN: u64 = u64::MAX;

/// How a linked file is opened.
#[derive(Debug)]
pub(super) enum Opener {
    /// For each read. A node can have thousands of linked files, and each read is large.
    Disk(Arc<dyn Disk>),
    /// It is open already.
    Opened(Arc<dyn File>),
}

/// A hard link to a log file. It is not removed while a reference or a reader holds it.
#[derive(Debug)]
pub(super) struct Source {
    opener: Opener,
    pub path: PathBuf,
    /// The size up to which the log may have grown the file.
    pub file_bytes_max: u64,
    /// Its length, once this is its only name.
    pub len: AtomicU64,
    /// The bytes that the references of existing segments cover.
    used_bytes: AtomicU64,
    /// The stored list of its references must be written again before the next manifest.
    pub is_changed: AtomicBool,
    /// A read failed while holes were filled.
    pub is_unreadable: AtomicBool,
}

impl Source {
    pub fn new(opener: Opener, path: PathBuf, file_bytes_max: u64) -> Self {
        Self {
            opener,
            path,
            file_bytes_max,
            len: UNKNOWN_LEN.into(),
            used_bytes: 0.into(),
            is_changed: false.into(),
            is_unreadable: false.into(),
        }
    }

    pub fn used_bytes(&self) -> u64 {
        self.used_bytes.load(Ordering::Relaxed)
    }

    pub fn open(&self) -> io::Result<Arc<dyn File>> {
        match &self.opener {
            Opener::Disk(disk) => disk.open(&self.path, false),
            Opener::Opened(file) => Ok(file.clone()),
        }
    }
}

/// A hole in a segment, and where its bytes are.
#[derive(Debug)]
pub(super) struct Reference {
    pub hole: Range<u64>,
    pub source: Arc<Source>,
    /// The position of the hole's first byte in `source`.
    pub position: u64,
}

impl Reference {
    fn release(&self) {
        self.source.used_bytes.fetch_sub(self.hole.end - self.hole.start, Ordering::Relaxed);
    }
}

/// A part of a segment that is all in one file.
pub(super) struct Stretch {
    /// The linked file and the position in it. None for bytes of the segment file itself.
    pub linked: Option<(Arc<Source>, u64)>,
    pub len: u64,
}

#[derive(Debug, Default)]
struct List {
    /// Ordered by position.
    references: Vec<Reference>,
    /// The segment is gone. Its references serve only the readers that still have it open.
    is_released: bool,
}

/// The references of one segment.
#[derive(Debug, Default)]
pub(super) struct References(RwLock<List>);

impl References {
    /// Adds a reference whose hole overlaps no other.
    pub fn add(&self, reference: Reference) {
        reference.source.used_bytes.fetch_add(reference.hole.end - reference.hole.start, Ordering::Relaxed);
        reference.source.is_changed.store(true, Ordering::Relaxed);
        let references = &mut self.0.write().references;
        references.insert(references.partition_point(|other| other.hole.start < reference.hole.start), reference);
    }

    pub fn is_empty(&self) -> bool {
        self.0.read().references.is_empty()
    }

    /// Returns the stretch that starts at `position`, cut to `len` bytes.
    pub fn stretch(&self, position: u64, len: u64) -> Stretch {
        let references = &self.0.read().references;
        match references.get(references.partition_point(|reference| reference.hole.end <= position)) {
            None => Stretch { linked: None, len },
            Some(next) if position < next.hole.start => {
                Stretch { linked: None, len: len.min(next.hole.start - position) }
            }
            Some(Reference { hole, source, position: first }) => Stretch {
                linked: Some((source.clone(), first + (position - hole.start))),
                len: len.min(hole.end - position),
            },
        }
    }

    /// Returns the holes that refer to `source`, each with its position there.
    pub fn of(&self, source: &Arc<Source>) -> impl Iterator<Item = (Range<u64>, u64)> + use<> {
        let list = self.0.read();
        let own = list.references.iter().filter(|reference| Arc::ptr_eq(&reference.source, source));
        own.map(|reference| (reference.hole.clone(), reference.position)).collect::<Vec<_>>().into_iter()
    }

    /// Removes the references whose holes lie within `filled`.
    pub fn remove(&self, filled: &Range<u64>) {
        let list = &mut *self.0.write();
        let is_filled = |of: &mut Reference| filled.start <= of.hole.start && of.hole.end <= filled.end;
        for reference in list.references.extract_if(.., is_filled).filter(|_| !list.is_released) {
            reference.release();
            reference.source.is_changed.store(true, Ordering::Relaxed);
        }
    }

    /// Stops counting the references as a use of their linked files. Called once, when the segment is gone.
    pub fn release(&self) {
        let mut list = self.0.write();
        list.is_released = true;
        list.references.iter().for_each(Reference::release);
    }
}
