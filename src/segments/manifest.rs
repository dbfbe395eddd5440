//! The manifest: the file that holds a checkpoint and lists its segments.
//!
//! ```text
//!  0  magic "KATOMANI"
//!  8  format: u32
//! 12  CRC of bytes 16..40: u32
//! 16  lengths of the sections tables, raft and state: 3 x u64
//! 40  the three sections, each followed by its CRC: u32
//! ```
//!
//! The integers are little-endian, and each CRC is a CRC-32C. `tables` is encoded with postcard: the applied log id,
//! the `received` flag, and the topics with their partitions and segments. From format 4 on the compaction state
//! follows, from format 5 on then the archived segments, and in format 6 the aborted transactions.
//!
//! Every segment that a manifest lists is synced first. A rename makes the manifest the current one, and a directory
//! sync makes that durable. Only then may files that it does not list be removed.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::files::{Files, split};
use super::format::offset_index::read_exact;
use super::format::segment::{Compacted, Roll, Segment};
use super::partition::Archived;
use super::partition::aborted::AbortedList;
use super::partition::pending::Pending;
use super::{Checkpoint, SegmentError};
use crate::disk::{Disk, File};
use crate::state::command::AbortedRow;
use crate::types::checksum::crc32c;
use crate::types::encoding;
use crate::types::{LogIndex, Offset, PartitionId, Term, TopicId};

const MAGIC: &[u8; 8] = b"KATOMANI";
/// The format of a manifest without compaction state.
const FORMAT: u32 = 3;
const FORMAT_COMPACTED: u32 = 4;
const FORMAT_ARCHIVED: u32 = 5;
const FORMAT_ABORTED: u32 = 6;
const HEADER_BYTES: usize = 40;
const CRC_BYTES: usize = 4;
/// A manifest reaches the disk in pieces of this size, so a sync of the Raft log waits for at most one of them.
const PIECE_BYTES: usize = 1 << 20;
/// The file name of the newest durable manifest.
pub(super) const NAME: &str = "manifest";
/// The file name of a manifest that is being written.
pub(super) const TEMPORARY_NAME: &str = "manifest.tmp";

/// The partition logs at a checkpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Manifest {
    /// Sorted by id.
    pub topics: Vec<Topic>,
}

/// A topic in the manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Topic {
    pub id: TopicId,
    pub name: String,
    /// When its segments roll. Replayed batches must roll at the same places as before the restart.
    pub roll: Roll,
    /// Sorted by partition number.
    pub partitions: Vec<Partition>,
}

/// A partition in the manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Partition {
    pub partition: PartitionId,
    /// The log start offset.
    pub log_start: Offset,
    /// The offset after the last record.
    pub end: Offset,
    /// In offset order. None lies entirely below the log start offset.
    pub segments: Vec<Segment>,
    /// Unfinished compactions, in log order.
    #[serde(skip)]
    pub pending: Vec<Pending>,
    /// The segments that the object store has, by base offset.
    #[serde(skip)]
    pub archived: BTreeMap<i64, Archived>,
    /// The aborted transactions that may have batches in the segments.
    #[serde(skip)]
    pub aborted: AbortedList,
}

impl Partition {
    /// Returns the segments that have files.
    pub fn local(&self) -> impl Iterator<Item = &Segment> {
        self.segments.iter().filter(|segment| self.archived.get(&segment.base).is_none_or(|archived| archived.is_local))
    }
}

impl Manifest {
    fn partition_mut(&mut self, topic: TopicId, partition: PartitionId) -> Option<&mut Partition> {
        let topic = self.topics.binary_search_by_key(&topic, |topic| topic.id).ok()?;
        let partitions = &mut self.topics[topic].partitions;
        let at = partitions.binary_search_by_key(&partition, |partition| partition.partition).ok()?;
        partitions.get_mut(at)
    }
}

/// The archived segments of one partition, which format 5 adds.
type ArchivedOf = (TopicId, PartitionId, Vec<(i64, Archived)>);

fn archived_of(topic: &Topic) -> impl Iterator<Item = ArchivedOf> {
    let with_rows = topic.partitions.iter().filter(|of| !of.archived.is_empty());
    with_rows.map(|of| (topic.id, of.partition, of.archived.iter().map(|(base, it)| (*base, *it)).collect()))
}

/// Returns the aborted lists of a topic's partitions, which format 6 adds.
fn aborted_of(topic: &Topic) -> impl Iterator<Item = (TopicId, PartitionId, &imbl::Vector<AbortedRow>)> {
    topic.partitions.iter().filter(|of| of.aborted.len() > 0).map(|of| (topic.id, of.partition, of.aborted.rows()))
}

/// The compaction state of one partition, which format 4 adds.
#[derive(Serialize, Deserialize)]
struct Addition {
    topic: TopicId,
    partition: PartitionId,
    pending: Vec<Pending>,
    /// The compacted segments, each with its position in the partition's list.
    segments: Vec<(u32, Compacted)>,
}

impl Addition {
    fn of(topic: TopicId, partition: &Partition) -> Option<Self> {
        let numbered = (0u32..).zip(partition.segments.iter().map(|segment| segment.compacted));
        let segments: Vec<_> = numbered.filter(|(_, compacted)| *compacted != Compacted::default()).collect();
        let pending = partition.pending.clone();
        let any = !segments.is_empty() || !pending.is_empty();
        any.then_some(Self { topic, partition: partition.partition, pending, segments })
    }

    /// Adds the state to its partition. Returns None if the manifest has no such partition or segment.
    fn add_to(self, manifest: &mut Manifest) -> Option<()> {
        let partition = manifest.partition_mut(self.topic, self.partition)?;
        partition.pending = self.pending;
        for (number, compacted) in self.segments {
            partition.segments.get_mut(number as usize)?.compacted = compacted;
        }
        Some(())
    }
}

/// The first section of the file.
#[derive(Serialize, Deserialize)]
struct Tables<M = Manifest> {
    applied: Option<(LogIndex, Term)>,
    received: bool,
    manifest: M,
}

/// A manifest that could not be written.
#[derive(Debug)]
pub(super) struct WriteError {
    pub path: PathBuf,
    pub source: io::Error,
    /// Whether a sync failed. The state on disk is then unknown.
    pub sync: bool,
}

/// Returns whether the error is a full disk or an exceeded quota. Both are recoverable.
pub(super) fn is_no_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Replaces the content of `file` with a manifest, and returns its length.
pub(super) fn write_to(
    file: &dyn File,
    manifest: &Manifest,
    checkpoint: &Checkpoint,
    received: bool,
) -> io::Result<u64> {
    write_if(file, manifest, checkpoint, received, |_| Ok(()))
}

/// Does what [`write_to`] does, if `admit` accepts the length.
fn write_if(
    file: &dyn File,
    manifest: &Manifest,
    checkpoint: &Checkpoint,
    received: bool,
    admit: impl FnOnce(u64) -> io::Result<()>,
) -> io::Result<u64> {
    let tables = Tables { applied: checkpoint.applied, received, manifest };
    let mut tables = encoding::encoded(&tables);
    let of = |topic: &'_ Topic| topic.partitions.iter().filter_map(|of| Addition::of(topic.id, of)).collect::<Vec<_>>();
    let additions: Vec<Addition> = manifest.topics.iter().flat_map(of).collect();
    let archived: Vec<ArchivedOf> = manifest.topics.iter().flat_map(archived_of).collect();
    let aborted: Vec<_> = manifest.topics.iter().flat_map(aborted_of).collect();
    let format = match (archived.is_empty(), additions.is_empty()) {
        _ if !aborted.is_empty() => FORMAT_ABORTED,
        (false, _) => FORMAT_ARCHIVED,
        (true, false) => FORMAT_COMPACTED,
        (true, true) => FORMAT,
    };
    if format >= FORMAT_COMPACTED {
        tables = encoding::appended(tables, &additions);
    }
    if format >= FORMAT_ARCHIVED {
        tables = encoding::appended(tables, &archived);
    }
    if format >= FORMAT_ABORTED {
        tables = encoding::appended(tables, &aborted);
    }
    let sections: [&[u8]; 3] = [&tables, &checkpoint.raft, &checkpoint.state];
    let header = header(format, sections.map(|section| section.len() as u64));
    let checksums = sections.map(|section| crc32c(section).to_le_bytes());
    let mut slices: Vec<&[u8]> = vec![&header];
    for (section, checksum) in sections.iter().zip(&checksums) {
        slices.extend([*section, &checksum[..]]);
    }
    file.set_len(0)?;
    let len: usize = slices.iter().map(|slice| slice.len()).sum();
    admit(len as u64)?;
    for position in (0..len).step_by(PIECE_BYTES) {
        if position > 0 {
            file.write_back()?;
        }
        let (piece, rest) = split(&slices, PIECE_BYTES);
        file.write_all_at(&piece, position as u64)?;
        slices = rest;
    }
    Ok(len as u64)
}

/// Writes a manifest and durably makes it the current one. Returns the open file and its length, which it also
/// passes to `sized` before it writes. A manifest that does not fit takes no space, not even for a moment.
pub(super) fn write(
    files: &Files,
    manifest: &Manifest,
    checkpoint: &Checkpoint,
    sized: impl FnOnce(u64),
) -> Result<(Arc<dyn File>, u64), WriteError> {
    let (path, temporary) = (files.dir().join(NAME), files.dir().join(TEMPORARY_NAME));
    let error = |path: &Path, sync| {
        let path = path.to_owned();
        move |source| WriteError { path, source, sync }
    };
    let disk = files.disk();
    let admit = |len| {
        sized(len);
        if disk.free_bytes(files.dir())? < len { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    };
    let replace = || {
        let file = disk.open(&temporary, true).map_err(error(&temporary, false))?;
        let len = write_if(&*file, manifest, checkpoint, false, admit).map_err(error(&temporary, false))?;
        file.sync_data().map_err(error(&temporary, true))?;
        disk.rename(&temporary, &path).map_err(error(&path, false)).map(|()| (file, len))
    };
    let (file, len) = replace().inspect_err(|_| drop(disk.remove_file(&temporary)))?;
    disk.sync_dir(files.dir()).map_err(error(files.dir(), true))?;
    Ok((file, len))
}

fn header(format: u32, lengths: [u64; 3]) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[..8].copy_from_slice(MAGIC);
    header[8..12].copy_from_slice(&format.to_le_bytes());
    for (length, at) in lengths.iter().zip([16, 24, 32]) {
        header[at..at + 8].copy_from_slice(&length.to_le_bytes());
    }
    let crc = crc32c(&header[16..]);
    header[12..16].copy_from_slice(&crc.to_le_bytes());
    header
}

/// A manifest that was read.
pub(super) struct Loaded {
    pub manifest: Manifest,
    pub checkpoint: Checkpoint,
    pub file: Arc<dyn File>,
    pub len: u64,
}

/// Loads the current manifest, if there is one.
pub(super) fn load(disk: &dyn Disk, dir: &Path) -> Result<Option<Loaded>, SegmentError> {
    let path = dir.join(NAME);
    let io_error = |source| SegmentError::Io { path: path.clone(), source };
    let file = match disk.open(&path, false) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(io_error(error)),
    };
    let len = usize::try_from(file.len().map_err(io_error)?).unwrap_or(usize::MAX);
    let mut bytes = BytesMut::zeroed(len);
    read_exact(&*file, &mut bytes, 0).map_err(io_error)?;
    let (manifest, mut checkpoint) = decode(&path, bytes.freeze())?;
    checkpoint.written = file.modified().ok();
    Ok(Some(Loaded { manifest, checkpoint, file, len: len as u64 }))
}

impl Checkpoint {
    /// Reads the newest checkpoint in `dir` without changing any file.
    pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, SegmentError> {
        Ok(load(disk, dir)?.map(|loaded| loaded.checkpoint))
    }
}

/// Decodes a manifest. `path` is only used in errors.
pub(super) fn decode(path: &Path, bytes: Bytes) -> Result<(Manifest, Checkpoint), SegmentError> {
    let damaged = |position: usize, what: &str| SegmentError::Damaged {
        path: path.to_owned(),
        position: position as u64,
        what: what.to_owned(),
    };
    if bytes.len() < HEADER_BYTES {
        return Err(damaged(bytes.len(), "the manifest is shorter than its header"));
    }
    if &bytes[..8] != MAGIC {
        return Err(damaged(0, "this is not a manifest"));
    }
    let u32_at = |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"));
    let format = u32_at(8);
    if !(FORMAT..=FORMAT_ABORTED).contains(&format) {
        return Err(damaged(8, "the manifest has a format that this build does not know"));
    }
    if crc32c(&bytes[16..HEADER_BYTES]) != u32_at(12) {
        return Err(damaged(12, "the checksum of the manifest's header does not match"));
    }
    let mut at = HEADER_BYTES;
    let mut sections = [Bytes::new(), Bytes::new(), Bytes::new()];
    for (section, length_at) in sections.iter_mut().zip([16, 24, 32]) {
        let length = u64::from_le_bytes(bytes[length_at..length_at + 8].try_into().expect("eight bytes"));
        let end = usize::try_from(length).ok().and_then(|length| at.checked_add(length));
        let Some(end) = end.filter(|end| *end <= bytes.len().saturating_sub(CRC_BYTES)) else {
            return Err(damaged(bytes.len(), "the manifest is cut short"));
        };
        *section = bytes.slice(at..end);
        if crc32c(section) != u32_at(end) {
            return Err(damaged(at, "the checksum of this part of the manifest does not match"));
        }
        at = end + CRC_BYTES;
    }
    if at != bytes.len() {
        return Err(damaged(at, "bytes follow the manifest"));
    }
    let [tables, raft, state] = sections;
    let tables = decode_tables(&tables, format).map_err(|what| damaged(HEADER_BYTES, &what))?;
    let (applied, received) = (tables.applied, tables.received);
    Ok((tables.manifest, Checkpoint { applied, raft, state, received, written: None }))
}

fn decode_tables(bytes: &[u8], format: u32) -> Result<Tables, String> {
    let undecodable = |error| encoding::cause(&error);
    let (mut tables, mut rest): (Tables, &[u8]) = postcard::take_from_bytes(bytes).map_err(undecodable)?;
    if format >= FORMAT_COMPACTED {
        let additions: Vec<Addition>;
        (additions, rest) = postcard::take_from_bytes(rest).map_err(undecodable)?;
        for addition in additions {
            addition.add_to(&mut tables.manifest).ok_or("the compaction state refers to an unknown segment")?;
        }
    }
    if format >= FORMAT_ARCHIVED {
        let all: Vec<ArchivedOf>;
        (all, rest) = postcard::take_from_bytes(rest).map_err(undecodable)?;
        for (topic, partition, archived) in all {
            let partition = tables.manifest.partition_mut(topic, partition);
            partition.ok_or("an archived segment belongs to an unknown partition")?.archived.extend(archived);
        }
    }
    if format >= FORMAT_ABORTED {
        let all: Vec<(TopicId, PartitionId, Vec<AbortedRow>)> = postcard::from_bytes(rest).map_err(undecodable)?;
        for (topic, partition, rows) in all {
            let partition = tables.manifest.partition_mut(topic, partition);
            partition.ok_or("an aborted list belongs to an unknown partition")?.aborted = rows.into_iter().collect();
        }
    }
    Ok(tables)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::FaultyDisk;

    #[test]
    fn a_large_manifest_reaches_the_disk_in_pieces_and_loads_whole() {
        let (disk, dir) = (FaultyDisk::new(1), Path::new("/"));
        let state: Bytes = (0..2 * PIECE_BYTES).map(|at| (at % 251) as u8).collect();
        let checkpoint = Checkpoint { applied: None, raft: Bytes::new(), state, received: false, written: None };
        let file = disk.open(&dir.join(NAME), true).unwrap();
        let len = write_to(&*file, &Manifest { topics: Vec::new() }, &checkpoint, false).unwrap();
        let loaded = load(&disk, dir).unwrap().unwrap();
        assert_eq!((loaded.len, disk.syncs()), (len, 2));
        assert!(loaded.checkpoint.state == checkpoint.state);
    }
}
