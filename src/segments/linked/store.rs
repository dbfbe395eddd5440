//! The files in `topics/@linked/`: for each number, a link to a log file (`.wal`) and the list of references to it
//! (`.refs`).
//!
//! A list is the magic `KATOREFS`, the format and a CRC-32C of the rest (4 bytes each, little-endian), and [`List`] in
//! the postcard encoding. Changed lists are durable before the manifest that needs them. After a crash a list can
//! therefore have references that the manifest does not cover, and loading drops those.
//!
//! A list has the log's file size limit, and for each hole the segment, its range there, and its position in the log
//! file. A checkpoint also makes the hard links durable before its manifest. The log never reuses a file that has a
//! second hard link.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use serde::{Deserialize, Serialize};

use super::references::{Opener, Reference, Source};
use super::{Key, Linked, Users};
use crate::disk::Disk;
use crate::segments::SegmentError;
use crate::segments::format::offset_index::read_exact;
use crate::segments::manifest::{Manifest, WriteError};
use crate::types::TopicPartition;
use crate::types::checksum::crc32c;
use crate::types::encoding;
use crate::types::trees::CollectTree;

pub(super) const LINK: &str = "wal";
pub(super) const LIST: &str = "refs";
const TEMPORARY: &str = "tmp";
/// The magic and the format.
const HEAD: &[u8; 12] = b"KATOREFS\x01\0\0\0";
/// A list with a reference for each 256 KiB of the largest log file is far smaller.
const LIST_BYTES_MAX: u64 = 64 << 20;

/// The references to one linked file.
#[derive(Serialize, Deserialize)]
pub(super) struct List {
    file_bytes_max: u64,
    /// The segment, the hole in it, and the position in the linked file.
    pub references: Vec<(Key, Range<u64>, u64)>,
}

pub(super) fn path(dir: &Path, number: u64, extension: &str) -> PathBuf {
    dir.join(format!("{number:016}.{extension}"))
}

fn or_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Returns the length of each segment in a manifest.
fn lengths(manifest: &Manifest) -> BTreeMap<Key, u64> {
    let mut lengths = BTreeMap::new();
    for topic in &manifest.topics {
        for entry in &topic.partitions {
            let of = TopicPartition { topic: topic.id, partition: entry.partition };
            lengths.extend(entry.local().map(|segment| ((of, segment.name()), segment.len)));
        }
    }
    lengths
}

/// Returns the numbers of the links and lists in `dir`.
pub(super) fn numbers(disk: &dyn Disk, dir: &Path) -> Result<BTreeSet<u64>, SegmentError> {
    let names = match disk.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        names => names.map_err(|source| SegmentError::Io { path: dir.to_owned(), source })?,
    };
    Ok(names.iter().filter_map(|name| name.file_stem()?.to_str()?.parse().ok()).collect_tree())
}

/// Reads a list. A link that no checkpoint has needed yet has none.
pub(super) fn read_list(disk: &dyn Disk, path: &Path) -> Result<List, SegmentError> {
    let failed = |source| SegmentError::Io { path: path.to_owned(), source };
    let file = match disk.open(path, false) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Ok(List { file_bytes_max: 0, references: Vec::new() });
        }
        file => file.map_err(failed)?,
    };
    let mut bytes = vec![0; file.len().map_err(failed)?.min(LIST_BYTES_MAX) as usize];
    read_exact(&*file, &mut bytes, 0).map_err(failed)?;
    let parts = bytes.strip_prefix(HEAD).and_then(<[u8]>::split_first_chunk::<4>);
    let body = parts.filter(|(crc, body)| crc32c(body).to_le_bytes() == **crc);
    body.and_then(|(_, body)| postcard::from_bytes(body).ok()).ok_or_else(|| SegmentError::Damaged {
        path: path.to_owned(),
        position: 0,
        what: "this list of references has a wrong checksum or an unknown format".to_owned(),
    })
}

impl Linked {
    /// Loads the references that `manifest` covers. It changes no file. Without a manifest nothing is loaded, and so
    /// nothing is removed later, because the manifest itself may have been lost.
    pub fn load(&self, manifest: Option<&Manifest>) -> Result<(), SegmentError> {
        let numbers = numbers(&*self.disk, &self.dir)?;
        self.table.lock().next_number = numbers.last().map_or(0, |last| last.saturating_add(1));
        let Some(lengths) = manifest.map(lengths) else { return Ok(()) };
        for number in numbers {
            let List { file_bytes_max, references } = read_list(&*self.disk, &path(&self.dir, number, LIST))?;
            let source =
                Arc::new(Source::new(Opener::Disk(self.disk.clone()), path(&self.dir, number, LINK), file_bytes_max));
            let (mut segments, mut is_changed) = (BTreeSet::new(), false);
            for (of, hole, position) in references {
                if !hole.is_empty() && lengths.get(&of).is_some_and(|len| hole.end < *len) {
                    segments.insert(of);
                    self.references(of).add(Reference { hole, source: source.clone(), position });
                } else {
                    is_changed = true;
                }
            }
            source.is_changed.store(is_changed, Ordering::Relaxed);
            self.table.lock().sources.insert(number, Users { source, segments });
        }
        Ok(())
    }

    /// Makes the new links and the changed lists durable. The Raft log syncs the linked files themselves.
    pub fn sync(&self) -> Result<(), WriteError> {
        let changed = self.take_changed();
        if changed.is_empty() {
            return Ok(());
        }
        let sync_dir = |dir: &Path| {
            self.disk.sync_dir(dir).map_err(|source| WriteError { path: dir.to_owned(), source, sync: true })
        };
        let written = changed.iter().try_for_each(|(number, _, list)| self.write_list(*number, list));
        let synced =
            written.and_then(|()| sync_dir(&self.dir)).and_then(|()| self.dir.parent().map_or(Ok(()), sync_dir));
        synced
            .inspect_err(|_| changed.iter().for_each(|(_, source, _)| source.is_changed.store(true, Ordering::Relaxed)))
    }

    fn take_changed(&self) -> Vec<(u64, Arc<Source>, List)> {
        let table = self.table.lock();
        let changed = table.sources.iter().filter(|(_, users)| users.source.is_changed.swap(false, Ordering::Relaxed));
        let list = |Users { source, segments }: &Users| {
            let present = segments.iter().filter_map(|of| Some((*of, table.segments.get(of)?.of(source))));
            let references = present.flat_map(|(of, holes)| holes.map(move |(hole, position)| (of, hole, position)));
            List { file_bytes_max: source.file_bytes_max, references: references.collect() }
        };
        changed.map(|(number, users)| (*number, users.source.clone(), list(users))).collect()
    }

    fn write_list(&self, number: u64, list: &List) -> Result<(), WriteError> {
        let temporary = path(&self.dir, number, TEMPORARY);
        let failed = |source, sync| WriteError { path: temporary.clone(), source, sync };
        let body = encoding::encoded(list);
        let write = || {
            let file = self.disk.open(&temporary, true)?;
            file.set_len(0)?;
            file.write_all_at(&[HEAD, &crc32c(&body).to_le_bytes(), &body], 0).map(|()| file)
        };
        let replace = || {
            write().map_err(|error| failed(error, false))?.sync_data().map_err(|error| failed(error, true))?;
            self.disk.rename(&temporary, &path(&self.dir, number, LIST)).map_err(|error| failed(error, false))
        };
        replace().inspect_err(|_| drop(self.disk.remove_file(&temporary)))
    }

    /// Removes one linked file that no reference and no reader holds. Returns whether there was one. Freeing a large
    /// file delays other syncs, so callers pause between two.
    pub fn remove_unused(&self) -> Result<bool, String> {
        let number = {
            let table = &mut *self.table.lock();
            table.segments.retain(|_, references| Arc::strong_count(references) > 1 || !references.is_empty());
            let Some((number, _)) = table.sources.extract_if(.., |_, of| Arc::strong_count(&of.source) == 1).next()
            else {
                return Ok(false);
            };
            table.by_log_path.retain(|_, linked| *linked != number);
            number
        };
        let remove = |extension| or_missing(self.disk.remove_file(&path(&self.dir, number, extension)));
        // Without its link, the log may overwrite the file. No list may refer to it by then, even after a crash.
        let unlisted = remove(TEMPORARY).and_then(|()| remove(LIST)).and_then(|()| self.disk.sync_dir(&self.dir));
        unlisted.and_then(|()| remove(LINK)).map(|()| true).map_err(|error| format!("{}: {error}", self.dir.display()))
    }

    /// Removes the folder, on a node that has no checkpoint and has applied nothing yet.
    pub fn clear(&self) -> Result<(), SegmentError> {
        let removed = self.disk.remove_dir_all(&self.dir);
        // A list that came back after a crash could match the segments of the next manifest.
        let synced = removed.and_then(|()| self.dir.parent().map_or(Ok(()), |root| self.disk.sync_dir(root)));
        or_missing(synced).map_err(|source| SegmentError::Io { path: self.dir.clone(), source })
    }
}
