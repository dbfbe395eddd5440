//! Verifies every batch that the newest manifest covers, for `katomic check`. It changes nothing.
//!
//! Data after the checkpoint is not checked, because a restart writes it again from the Raft log.

use std::path::{Path, PathBuf};

use super::format::segment::{Kind, file_name, folder, set_aside};
use super::format::walk::{Rules, Walk};
use super::linked::offline::Stored;
use super::partition::staged_run::is_hidden;
use super::{SegmentError, manifest};
use crate::disk::Disk;
use crate::types::{LogIndex, TopicPartition};

/// The result of a verification.
#[derive(Debug, Default)]
pub struct Verified {
    /// Partitions with records. The hidden partitions of open transactions are read too, but not counted here.
    pub partitions: u64,
    /// Batches whose checksum is right.
    pub batches: u64,
    /// Their bytes.
    pub bytes: u64,
    /// The first error of each damaged or unreadable file.
    pub faults: Vec<SegmentError>,
}

/// Verifies all segments, and calls `progress` after each one. Without a manifest the result is empty.
///
/// # Errors
/// If the manifest is damaged or unreadable.
pub fn verify(disk: &dyn Disk, dir: &Path, progress: &mut dyn FnMut(&Verified)) -> Result<Verified, SegmentError> {
    let mut verified = Verified::default();
    let Some(loaded) = manifest::load(disk, dir)? else { return Ok(verified) };
    let applied = loaded.checkpoint.applied.map_or(LogIndex(0), |(index, _)| index);
    let epoch_max = loaded.checkpoint.applied.map_or(i32::MAX, |(_, term)| term.leader_epoch());
    let linked = Stored::read(disk, dir)?;
    for topic in &loaded.manifest.topics {
        for partition in topic.partitions.iter().filter(|partition| !partition.segments.is_empty()) {
            verified.partitions += u64::from(!is_hidden(topic.id));
            // Find the files as start-up would. A topic that was deleted after the checkpoint has a renamed folder, and
            // a new topic may have its name. An interrupted checkpoint installation leaves files set aside.
            let of = |deleted| folder(dir, &topic.name, topic.id, partition.partition, deleted);
            let (folder, names) = match disk.list(&of(true)) {
                Ok(names) => (of(true), names),
                Err(_) => (of(false), disk.list(&of(false)).unwrap_or_default()),
            };
            let is_aside = |path: &&PathBuf, own: &str| {
                let found = path.file_name().and_then(|name| set_aside(name.to_str()?));
                found.is_some_and(|(name, index)| name == own && index > applied)
            };
            for segment in partition.local() {
                let name = file_name(segment.name(), Kind::Log);
                let aside = names.iter().find(|path| is_aside(path, &name)).and_then(|path| path.file_name());
                let path = aside.map_or_else(|| folder.join(&name), |aside| folder.join(aside));
                let id = TopicPartition { topic: topic.id, partition: partition.partition };
                let walk = linked
                    .open(disk, (id, segment.name()), &path)
                    .map(|log| Walk::whole(log, Rules::of(segment, epoch_max)));
                if let Err(fault) = walk.and_then(|walk| count(walk, &path, &mut verified)) {
                    verified.faults.push(fault);
                }
                progress(&verified);
            }
        }
    }
    Ok(verified)
}

fn count(mut walk: Walk, path: &Path, verified: &mut Verified) -> Result<(), SegmentError> {
    while let Some(header) = walk.next().map_err(|fault| fault.into_error(path.to_owned()))? {
        verified.batches += 1;
        verified.bytes += header.size as u64;
    }
    Ok(())
}
