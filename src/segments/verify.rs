//! Reads every batch that the newest manifest names: `katomic check`. Changes nothing. What stands behind is not looked at: a
//! restart makes it again from the log.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::SegmentError;
use super::checkpoint;
use super::index::read_exact;
use super::segment::{Kind, Segment, file_name, folder, set_aside};
use super::staged::is_hidden;
use crate::disk::{Disk, File};
use crate::types::LogIndex;
use crate::types::checksum::crc32c;
use crate::types::record_batch::{HEADER_BYTES, LENGTH_PREFIX_BYTES};

/// Where the checksum of a batch stands, and from where on it covers the batch.
const CRC: std::ops::Range<usize> = 17..21;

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
                if let Err(fault) = file(disk, &path, segment, &mut verified) {
                    verified.faults.push(fault);
                }
                progress(&verified);
            }
        }
    }
    Ok(verified)
}

fn file(disk: &dyn Disk, path: &Path, segment: &Segment, verified: &mut Verified) -> Result<(), SegmentError> {
    let file = disk.open(path, false).map_err(|source| SegmentError::Io { path: path.to_owned(), source })?;
    let (mut position, mut next) = (0, i64::MIN);
    while position < segment.len {
        let damaged = |what: &str| SegmentError::Damaged { path: path.to_owned(), position, what: what.to_owned() };
        let batch = batch(&file, position, segment.len).map_err(|error| damaged(&error.to_string()))?;
        let base = i64::from_be_bytes(batch[..8].try_into().expect("eight bytes"));
        if base < next.max(segment.base) || base >= segment.next {
            return Err(damaged("the offset is out of order"));
        }
        next = base + 1;
        position += batch.len() as u64;
        verified.batches += 1;
        verified.bytes += batch.len() as u64;
    }
    Ok(())
}

fn batch(file: &Arc<dyn File>, position: u64, end: u64) -> io::Result<Vec<u8>> {
    let bad = |what: &str| io::Error::new(io::ErrorKind::InvalidData, what.to_owned());
    let mut head = [0; LENGTH_PREFIX_BYTES];
    read_exact(file, &mut head, position)?;
    let length = i32::from_be_bytes(head[8..].try_into().expect("four bytes"));
    let whole = usize::try_from(length).ok().map(|length| length + LENGTH_PREFIX_BYTES);
    let whole = whole.filter(|whole| *whole >= HEADER_BYTES && position + *whole as u64 <= end);
    let mut batch = vec![0; whole.ok_or_else(|| bad("the length of the batch cannot be right"))?];
    read_exact(file, &mut batch, position)?;
    let crc = u32::from_be_bytes(batch[CRC].try_into().expect("four bytes"));
    if crc32c(&batch[CRC.end..]) == crc { Ok(batch) } else { Err(bad("the checksum does not match")) }
}
