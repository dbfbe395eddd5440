//! Restores the segment files to the state in the newest manifest, at start-up.
//!
//! - A longer file is truncated. Replaying the Raft log writes the rest again.
//! - Files and folders that the manifest does not list are removed.
//! - A folder that was renamed by a topic deletion after the checkpoint gets its name back.
//! - A missing or short log file is damage, and the start fails.
//! - A missing or wrong index is rebuilt.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::error::io_error;
use super::files::Files;
use super::format::segment::{IndexBytes, Kind, Roll, Segment, file_name, folder, set_aside};
use super::format::walk::{Rules, Walk};
use super::manifest::{self, Manifest};
use super::partition::Partition;
use super::shared::transfers::Offer;
use super::{Checkpoint, SegmentError, Segments};
use crate::disk::{Disk, File};
use crate::types::checksum::crc32c;
use crate::types::trees::CollectTree;
use crate::types::{LogIndex, TopicId, TopicPartition};

/// What start-up found.
#[derive(Debug, Default)]
pub(super) struct Recovered {
    pub checkpoint: Option<Checkpoint>,
    /// The manifest, as it is offered to other nodes.
    pub manifest: Option<(Offer, Arc<dyn File>)>,
    pub partitions: BTreeMap<TopicPartition, Arc<Partition>>,
    pub rolls: BTreeMap<TopicId, Roll>,
}

impl Segments {
    /// Removes all partition folders on a node that has no checkpoint. Call it before anything is applied, and only if
    /// the Raft log is known to be complete from its first entry.
    ///
    /// # Errors
    /// If files cannot be removed.
    pub fn begin_anew(&self) -> Result<(), SegmentError> {
        self.shared.files.linked.clear()?;
        clean_root(&**self.shared.files.disk(), self.shared.files.dir(), &Manifest::default())
    }
}

/// Loads the newest manifest and restores the files to it. Without a manifest nothing is removed, because the manifest
/// itself may have been lost.
pub(super) fn recover(files: &Files) -> Result<Recovered, SegmentError> {
    let (disk, dir) = (&**files.disk(), files.dir());
    disk.create_dir_all(dir).map_err(io_error(dir))?;
    let loaded = manifest::load(disk, dir)?;
    files.linked.load(loaded.as_ref().map(|loaded| &loaded.manifest))?;
    let Some(manifest::Loaded { manifest, checkpoint, file, len }) = loaded else {
        return Ok(Recovered::default());
    };
    // The manifest's rename may not be durable yet, and files that it does not list are about to be removed.
    disk.sync_dir(dir).map_err(io_error(dir))?;
    clean_root(disk, dir, &manifest)?;
    let offer = checkpoint.applied.map(|(index, term)| (Offer { index, term, manifest_bytes: len }, file));
    if checkpoint.received {
        // The received checkpoint is installed, so the files of its transfer are not needed.
        remove_folder(disk, &dir.join(super::transfer::receive::DIR))?;
    }
    let applied = checkpoint.applied.map_or(LogIndex(0), |(index, _)| index);
    let mut recovered = Recovered { checkpoint: Some(checkpoint), manifest: offer, ..Recovered::default() };
    for topic in manifest.topics {
        recovered.rolls.insert(topic.id, topic.roll);
        let name: Arc<str> = topic.name.into();
        for entry in topic.partitions {
            let folder = folder(dir, &name, topic.id, entry.partition, false);
            if !entry.segments.is_empty() {
                restore_set_aside(disk, &folder, applied)?;
                recover_segments(disk, &folder, &entry)?;
            }
            let id = TopicPartition { topic: topic.id, partition: entry.partition };
            let bounds = (entry.log_start.0, entry.end.0);
            let partition = Partition::new(id, name.clone(), LogIndex(0), bounds, entry.segments);
            partition.files.lock().pending = entry.pending.into();
            partition.files.lock().archived = entry.archived;
            partition.tail.lock().transactions.aborted = entry.aborted;
            recovered.partitions.insert(id, Arc::new(partition));
        }
    }
    Ok(recovered)
}

fn remove_folder(disk: &dyn Disk, path: &Path) -> Result<(), SegmentError> {
    match disk.remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(io_error(path)(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Returns whether a name is that of a partition folder: `<topic>-<number>` or `<id>-<number>.delete`.
fn is_ours(name: &str) -> bool {
    let name = name.strip_suffix(".delete").unwrap_or(name);
    name.rsplit_once('-').is_some_and(|(topic, number)| {
        !topic.is_empty() && !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())
    })
}

/// Restores the names of the folders that the manifest lists, and removes the other partition folders.
fn clean_root(disk: &dyn Disk, dir: &Path, manifest: &Manifest) -> Result<(), SegmentError> {
    let mut names: BTreeSet<PathBuf> =
        disk.list(dir).map_err(io_error(dir))?.iter().map(|p| full(dir, p)).collect_tree();
    let mut known = BTreeSet::new();
    for topic in &manifest.topics {
        for entry in topic.partitions.iter().filter(|entry| !entry.segments.is_empty()) {
            let of = |deleted| folder(dir, &topic.name, topic.id, entry.partition, deleted);
            if names.remove(&of(true)) {
                if names.remove(&of(false)) {
                    // This folder belongs to a later topic of the same name. Replaying the log creates it again.
                    disk.remove_dir_all(&of(false)).map_err(io_error(&of(false)))?;
                }
                disk.rename(&of(true), &of(false)).map_err(io_error(&of(true)))?;
            }
            known.insert(of(false));
        }
    }
    for path in names {
        let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        if name == manifest::TEMPORARY_NAME {
            disk.remove_file(&path).map_err(io_error(&path))?;
        } else if is_ours(&name) && !known.contains(&path) {
            disk.remove_dir_all(&path).map_err(io_error(&path))?;
        }
    }
    Ok(())
}

/// Returns the full path of an entry of `dir`.
fn full(dir: &Path, listed: &Path) -> PathBuf {
    if listed.is_absolute() { listed.to_owned() } else { dir.join(listed) }
}

/// Restores the files that were set aside by a checkpoint installation that did not finish.
fn restore_set_aside(disk: &dyn Disk, folder: &Path, applied: LogIndex) -> Result<(), SegmentError> {
    let mut given = false;
    for path in disk.list(folder).unwrap_or_default() {
        let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        if let Some((own, index)) = set_aside(&name)
            && index > applied
        {
            disk.rename(&folder.join(&name), &folder.join(own)).map_err(io_error(folder))?;
            given = true;
        }
    }
    // Without the sync, a crash after a later checkpoint could undo these renames.
    if given { disk.sync_dir(folder).map_err(io_error(folder)) } else { Ok(()) }
}

fn recover_segments(disk: &dyn Disk, folder: &Path, entry: &manifest::Partition) -> Result<(), SegmentError> {
    let listed = match disk.list(folder) {
        Ok(listed) => listed,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(io_error(folder)(error)),
    };
    let known: BTreeSet<PathBuf> = entry.local().flat_map(|segment| paths_of(folder, segment)).collect_tree();
    let present: BTreeSet<PathBuf> = listed.iter().map(|path| full(folder, path)).collect_tree();
    for path in present.difference(&known) {
        disk.remove_file(path).map_err(io_error(path))?;
    }
    for segment in entry.local() {
        let path = folder.join(file_name(segment.name(), Kind::Log));
        let damaged = |position, what: &str| SegmentError::Damaged { path: path.clone(), position, what: what.into() };
        if !present.contains(&path) {
            return Err(damaged(0, "the manifest names this segment, but there is no such file"));
        }
        let log = disk.open(&path, false).map_err(io_error(&path))?;
        let len = log.len().map_err(io_error(&path))?;
        if len < segment.len {
            return Err(damaged(len, &format!("the manifest says it has {} bytes", segment.len)));
        }
        if len > segment.len {
            log.set_len(segment.len).map_err(io_error(&path))?;
        }
        let active = entry.segments.last().is_some_and(|last| last.base == segment.base);
        if !indexes_match(disk, folder, segment, active)? {
            rebuild(disk, folder, segment, active, &log)?;
        }
    }
    Ok(())
}

/// Returns the paths of a segment's files. An index without entries has no file.
fn paths_of(folder: &Path, segment: &Segment) -> impl Iterator<Item = PathBuf> {
    let kinds = [
        (Kind::Log, true),
        (Kind::Index, segment.index.entries > 0),
        (Kind::TimeIndex, segment.time_index.entries > 0),
    ];
    kinds.into_iter().filter(|(_, kept)| *kept).map(move |(kind, _)| folder.join(file_name(segment.name(), kind)))
}

/// Truncates the indexes to their recorded lengths, and returns whether they are intact. A sealed segment's indexes
/// were synced, so their length is enough. The active segment's were not, so their CRC is checked.
fn indexes_match(disk: &dyn Disk, folder: &Path, segment: &Segment, active: bool) -> Result<bool, SegmentError> {
    let indexes = [
        (Kind::Index, segment.index, segment.index_len()),
        (Kind::TimeIndex, segment.time_index, segment.time_index_len()),
    ];
    for (kind, derived, wanted) in indexes.into_iter().filter(|(_, derived, _)| derived.entries > 0) {
        let path = folder.join(file_name(segment.name(), kind));
        let file = match disk.open(&path, false) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            Err(error) => return Err(io_error(&path)(error)),
        };
        let len = file.len().map_err(io_error(&path))?;
        if len < wanted {
            return Ok(false);
        }
        if len > wanted {
            file.set_len(wanted).map_err(io_error(&path))?;
        }
        if active {
            let mut content = vec![0; usize::try_from(wanted).expect("an index is smaller than its segment")];
            super::format::offset_index::read_exact(&*file, &mut content, 0).map_err(io_error(&path))?;
            if crc32c(&content) != derived.crc {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Rebuilds both indexes from the log file.
fn rebuild(
    disk: &dyn Disk,
    folder: &Path,
    segment: &Segment,
    active: bool,
    log: &Arc<dyn File>,
) -> Result<(), SegmentError> {
    let log_path = folder.join(file_name(segment.name(), Kind::Log));
    tracing::warn!(path = %log_path.display(), "an index is missing or wrong: rebuilding it");
    // Only headers are needed. Damage elsewhere must not stop the start, because a running node can repair it.
    let rules = Rules::of(segment, i32::MAX);
    let mut walk = Walk::new(log.clone(), rules, rules.start());
    let mut again = Segment::new(segment.base);
    let mut out = IndexBytes::default();
    while let Some(header) = walk.peek_unchecked().map_err(|fault| fault.into_error(log_path.clone()))? {
        if !(segment.base..segment.next).contains(&header.last) {
            return Err(walk.fault("the offset is out of order").into_error(log_path));
        }
        again.note(header.measure(), &mut out);
        walk.skip(&header);
    }
    if !active {
        again.seal(&mut out);
    }
    if again.with_metadata_of(segment) != *segment {
        let what = "its batches do not match the manifest".to_owned();
        return Err(SegmentError::Damaged { path: log_path, position: segment.len, what });
    }
    for (kind, content) in [(Kind::Index, &out.index), (Kind::TimeIndex, &out.time_index)] {
        if content.is_empty() {
            continue;
        }
        let path = folder.join(file_name(segment.name(), kind));
        let file = disk.open(&path, true).map_err(io_error(&path))?;
        let written = file.set_len(0).and_then(|()| file.write_all_at(&[content], 0)).and_then(|()| file.sync_data());
        written.map_err(io_error(&path))?;
    }
    disk.sync_dir(folder).map_err(io_error(folder))
}
