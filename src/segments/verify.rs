//! Reads every batch that the newest manifest names: `katomic check`. Changes nothing. What stands behind is not looked at: a
//! restart makes it again from the log.

use std::path::{Path, PathBuf};

use super::SegmentError;
use super::checkpoint;
use super::segment::{Kind, file_name, folder, set_aside};
use super::staged::is_hidden;
use super::walk::{Rules, Walk};
use crate::disk::Disk;
use crate::types::LogIndex;

/// What was read.
#[derive(Debug, Default)]
pub struct Verified {
    /// Partitions with records. The hidden partitions of open transactions are read too, but not counted here.
    pub partitions: u64,
    /// Batches whose checksum is right.
    pub batches: u64,
    /// Their bytes.
    pub bytes: u64,
    /// What is wrong: the first fault of each file.
    pub faults: Vec<SegmentError>,
}

/// Reads all segments; `progress` is told after each of them.
///
/// # Errors
/// If there is no manifest that can be read.
pub fn verify(disk: &dyn Disk, dir: &Path, progress: &mut dyn FnMut(&Verified)) -> Result<Verified, SegmentError> {
    let mut verified = Verified::default();
    let Some(loaded) = checkpoint::load(disk, dir)? else { return Ok(verified) };
    let applied = loaded.checkpoint.applied.map_or(LogIndex(0), |(index, _)| index);
    let epoch_max = loaded.checkpoint.applied.map_or(i32::MAX, |(_, term)| term.leader_epoch());
    for topic in &loaded.manifest.topics {
        for partition in topic.partitions.iter().filter(|partition| !partition.segments.is_empty()) {
            verified.partitions += u64::from(!is_hidden(topic.id));
            // As a start finds it: a topic deleted since has another folder until the next manifest, and its name may be another's; and a node
            // that ended while it installed a checkpoint has its own files aside.
            let of = |deleted| folder(dir, &topic.name, topic.id, partition.partition, deleted);
            let (folder, names) = match disk.list(&of(true)) {
                Ok(names) => (of(true), names),
                Err(_) => (of(false), disk.list(&of(false)).unwrap_or_default()),
            };
            let is_aside = |path: &&PathBuf, own: &str| {
                let found = path.file_name().and_then(|name| set_aside(name.to_str()?));
                found.is_some_and(|(name, index)| name == own && index > applied)
            };
            for segment in &partition.segments {
                let name = file_name(segment.name(), Kind::Log);
                let aside = names.iter().find(|path| is_aside(path, &name)).and_then(|path| path.file_name());
                let path = aside.map_or_else(|| folder.join(&name), |aside| folder.join(aside));
                if let Err(fault) = file(disk, &path, Rules::of(segment, epoch_max), &mut verified) {
                    verified.faults.push(fault);
                }
                progress(&verified);
            }
        }
    }
    Ok(verified)
}

fn file(disk: &dyn Disk, path: &Path, rules: Rules, verified: &mut Verified) -> Result<(), SegmentError> {
    let file = disk.open(path, false).map_err(|source| SegmentError::Io { path: path.to_owned(), source })?;
    let mut walk = Walk::whole(file, rules);
    while let Some(header) = walk.next().map_err(|fault| fault.into_error(path.to_owned()))? {
        verified.batches += 1;
        verified.bytes += header.size as u64;
    }
    Ok(())
}
