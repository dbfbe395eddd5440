//! A checkpoint as one byte string, for the bases of a backup: the manifest, and then the files of every segment that
//! is not archived. The order is that of the manifest, and for each segment the log, the index and the time index.
//!
//! [`BaseReader`] reads those bytes from a held checkpoint, with the checks of a transfer. [`Base`] tells a restore
//! where each file is.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::{Bytes, BytesMut};

use super::send::{FileRef, Name, TransferError, Want};
use crate::config::limits::TRANSFER_PIECE_BYTES_MAX;
use crate::disk::Disk;
use crate::os::Instant;
use crate::segments::format::segment::{Kind, Segment, file_name, folder};
use crate::segments::manifest::{self, Manifest};
use crate::segments::shared::transfers::Offer;
use crate::segments::{Checkpoint, SegmentError, Segments};
use crate::state::archive::BundleId;
use crate::types::{Offset, TopicId, TopicPartition};

/// Reads the newest durable checkpoint, and holds it until it is dropped.
pub(crate) struct BaseReader {
    segments: Segments,
    offer: Offer,
    /// What is left to read of each file.
    files: VecDeque<(Name, Range<u64>)>,
}

impl BaseReader {
    /// Holds the checkpoint and reads its manifest. This blocks.
    pub fn open(segments: Segments) -> Result<(Self, Checkpoint), TransferError> {
        let offer = segments.shared.transfers.hold_here(Instant::now()).ok_or(TransferError::Gone)?;
        let whole_manifest = (Name::Manifest, 0..offer.manifest_bytes);
        let mut reader = Self { segments, offer, files: [whole_manifest.clone()].into() };
        let mut bytes = BytesMut::new();
        while let Some(piece) = reader.next_piece()? {
            bytes.extend_from_slice(&piece);
        }
        let (manifest, checkpoint) = manifest::decode(&reader.segments.dir().join(manifest::NAME), bytes.freeze())?;
        reader.files.push_back(whole_manifest);
        for topic in &manifest.topics {
            for partition in &topic.partitions {
                let of = TopicPartition { topic: topic.id, partition: partition.partition };
                for segment in partition.segments.iter().filter(|it| !partition.archived.contains_key(&it.base)) {
                    reader.files.extend(files(segment).map(|(kind, len)| (Name::of(of, segment.name(), kind), 0..len)));
                }
            }
        }
        Ok((reader, checkpoint))
    }

    /// Returns the checkpoint that is held.
    pub fn offer(&self) -> Offer {
        self.offer
    }

    /// Returns the bytes that are left to read.
    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|(_, left)| left.end - left.start).sum()
    }

    /// Reads about `bytes` more, or nothing at the end. This blocks.
    pub fn read(&mut self, bytes: usize) -> Result<Vec<Bytes>, TransferError> {
        let (mut pieces, mut read) = (Vec::new(), 0);
        while read < bytes
            && let Some(piece) = self.next_piece()?
        {
            read += piece.len();
            pieces.push(piece);
        }
        Ok(pieces)
    }

    fn next_piece(&mut self) -> Result<Option<Bytes>, TransferError> {
        while self.files.front().is_some_and(|(_, left)| left.is_empty()) {
            self.files.pop_front();
        }
        let Some((name, left)) = self.files.front_mut() else { return Ok(None) };
        let len = (left.end - left.start).min(TRANSFER_PIECE_BYTES_MAX as u64) as u32;
        let want = Want { checkpoint: self.offer.index, file: FileRef(*name), position: left.start, len, bytes: true };
        let piece = self.segments.piece(&want)?;
        left.start += u64::from(len);
        Ok(Some(piece.bytes))
    }
}

impl Drop for BaseReader {
    fn drop(&mut self) {
        self.segments.shared.transfers.release(self.offer.index);
    }
}

/// Returns the kinds and lengths of a segment's files. An index without entries has no file.
fn files(segment: &Segment) -> impl Iterator<Item = (Kind, u64)> {
    let all =
        [(Kind::Log, segment.len), (Kind::Index, segment.index_len()), (Kind::TimeIndex, segment.time_index_len())];
    all.into_iter().filter(|(kind, len)| *kind == Kind::Log || *len > 0)
}

/// The manifest of a base that is being restored.
pub(crate) struct Base {
    manifest: Manifest,
    manifest_bytes: u64,
    pub checkpoint: Checkpoint,
}

/// Files to restore, by the bundle that holds them: an archived one with its length, or None for the base's own. Each
/// file has its range in the bundle, and they are in that order.
pub(crate) type Sources = BTreeMap<Option<(BundleId, u64)>, Vec<(PathBuf, Range<u64>)>>;

impl Base {
    /// Decodes the manifest. `name` is only used in errors.
    pub fn decode(name: &str, bytes: Bytes) -> Result<Self, SegmentError> {
        let manifest_bytes = bytes.len() as u64;
        let (manifest, checkpoint) = manifest::decode(Path::new(name), bytes)?;
        // The names become paths.
        if manifest.topics.iter().any(|topic| topic.name.contains('/')) {
            let what = "the name of a topic contains a slash".to_owned();
            return Err(SegmentError::Damaged { path: name.into(), position: 0, what });
        }
        Ok(Self { manifest, manifest_bytes, checkpoint })
    }

    /// Returns the files that belong into `dir`, and the topics of which segments stay in the store. `stays` decides
    /// that, from an archived segment's partition, its end offset, and whether the leader had evicted it. The segments
    /// of other topics no longer count as archived.
    pub fn localize(
        &mut self,
        dir: &Path,
        stays: impl Fn(TopicPartition, Offset, bool) -> bool,
    ) -> (Sources, Vec<TopicId>) {
        let (mut sources, mut position, mut remote) = (Sources::new(), self.manifest_bytes, Vec::new());
        for topic in &mut self.manifest.topics {
            let mut is_remote = false;
            for partition in &mut topic.partitions {
                let of = TopicPartition { topic: topic.id, partition: partition.partition };
                let folder = folder(dir, &topic.name, topic.id, partition.partition, false);
                for segment in &partition.segments {
                    let archived = partition.archived.get_mut(&segment.base).map(|archived| {
                        archived.is_local = !stays(of, Offset(segment.next), !archived.is_local);
                        is_remote |= !archived.is_local;
                        *archived
                    });
                    for (kind, len) in files(segment).filter(|_| archived.is_none_or(|archived| archived.is_local)) {
                        let (bundle, range) = match archived {
                            Some(at) => (Some((at.bundle, at.bundle_len)), at.range(segment, kind)),
                            None => {
                                position += len;
                                (None, position - len..position)
                            }
                        };
                        sources.entry(bundle).or_default().push((folder.join(file_name(segment.name(), kind)), range));
                    }
                }
            }
            match is_remote {
                true => remote.push(topic.id),
                false => topic.partitions.iter_mut().for_each(|partition| partition.archived.clear()),
            }
        }
        sources.values_mut().for_each(|files| files.sort_by_key(|(_, range)| (range.start, range.end)));
        (sources, remote)
    }

    /// Writes the manifest into `dir` durably. The files must be durable first.
    pub fn write_manifest(&self, disk: &dyn Disk, dir: &Path) -> std::io::Result<()> {
        let file = disk.open(&dir.join(manifest::NAME), true)?;
        manifest::write_to(&*file, &self.manifest, &self.checkpoint, false)?;
        file.sync_data()?;
        disk.sync_dir(dir)
    }
}
