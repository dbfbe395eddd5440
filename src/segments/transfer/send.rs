//! Sends a checkpoint to a node that is far behind: the newest durable manifest and its files, piece by piece.
//!
//! A checkpoint is held while another node fetches it. Its files are not removed, and the Raft log after it is kept
//! (`Segments::held`). A hold ends when requests stop for a while. It also has a maximum duration, so that a node that
//! never finishes cannot fill this node's disk.
//!
//! A segment file is only appended to, so a piece below the length in the manifest never changes. A replaced manifest
//! stays readable through its open handle.
//!
//! Every batch that a piece overlaps is verified first, and so is an index. A damaged piece is refused until it is
//! repaired.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::config::limits::TRANSFER_PIECE_BYTES_MAX;
use crate::os::Instant;
use crate::segments::format::segment::{Kind, Segment, SegmentName};
use crate::segments::reader::{self, Reading};
use crate::segments::shared::transfers::Offer;
use crate::segments::{SegmentError, Segments};
use crate::types::checksum::crc32c;
use crate::types::{LogIndex, TopicPartition};

/// A file of a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileRef(pub(super) Name);

/// Which file of a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Name {
    /// The manifest.
    Manifest,
    /// A file of the segment with this base offset, which compaction has not rewritten.
    Segment(TopicPartition, i64, Kind),
    /// A file that compaction wrote.
    Compacted(TopicPartition, SegmentName, Kind),
}

impl Name {
    /// Returns the name of a segment's file.
    pub(in crate::segments) fn of(of: TopicPartition, name: SegmentName, kind: Kind) -> Self {
        match name.written_by {
            0 => Name::Segment(of, name.base, kind),
            _ => Name::Compacted(of, name, kind),
        }
    }
}

/// A request for a piece of a checkpoint's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Want {
    /// The checkpoint's log index.
    pub checkpoint: LogIndex,
    /// The file.
    pub file: FileRef,
    /// The byte position of the piece.
    pub position: u64,
    /// Its length.
    pub len: u32,
    /// Whether to send the bytes. If false, only their CRC is sent, because the receiver may already have them.
    pub bytes: bool,
}

/// The response to a [`Want`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    /// CRC-32C of the piece.
    pub crc: u32,
    /// The bytes, or empty if only the CRC was requested.
    pub bytes: Bytes,
}

impl Piece {
    /// Returns whether the bytes, if they were requested, have the requested length and match the CRC.
    pub fn answers(&self, want: &Want) -> bool {
        !want.bytes || (self.bytes.len() == want.len as usize && crc32c(&self.bytes) == self.crc)
    }
}

/// Why a piece cannot be sent.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// The checkpoint is not held, or the piece is too large. The receiver needs a new offer.
    #[error("this checkpoint is not held (any more)")]
    Gone,
    /// The file cannot be read.
    #[error(transparent)]
    Segments(#[from] SegmentError),
}

impl Segments {
    /// Holds the newest durable checkpoint for a transfer, and returns it. Returns None if there is none, or if too
    /// many checkpoints are held.
    pub fn offer(&self) -> Option<Offer> {
        self.shared.transfers.offer(Instant::now())
    }

    /// Renews the hold on a checkpoint that another node is still waiting to fetch.
    pub fn keep(&self, checkpoint: LogIndex) {
        self.shared.transfers.keep(checkpoint, Instant::now());
    }

    /// Returns the oldest held checkpoint. The Raft log after it must not be purged.
    pub fn held(&self) -> Option<LogIndex> {
        self.shared.transfers.least(Instant::now())
    }

    /// Reads a piece of a held checkpoint. This reads files, so call it where blocking is allowed.
    ///
    /// # Errors
    /// If the checkpoint is not held any more, or a file is damaged or cannot be read.
    pub fn piece(&self, want: &Want) -> Result<Piece, TransferError> {
        let manifest = self.shared.transfers.manifest(want.checkpoint, Instant::now()).ok_or(TransferError::Gone)?;
        let len = want.len as usize;
        if len > TRANSFER_PIECE_BYTES_MAX {
            return Err(TransferError::Gone);
        }
        let bytes = match want.file.0 {
            Name::Manifest => reader::read(&*manifest, want.position, len).map_err(|source| SegmentError::Io {
                path: self.dir().join(crate::segments::manifest::NAME),
                source,
            })?,
            Name::Segment(of, base, kind) => self.verified_piece(of, SegmentName::appended(base), kind, want)?,
            Name::Compacted(of, name, kind) => self.verified_piece(of, name, kind, want)?,
        };
        Ok(Piece { crc: crc32c(&bytes), bytes: if want.bytes { bytes } else { Bytes::new() } })
    }

    fn verified_piece(
        &self,
        of: TopicPartition,
        name: SegmentName,
        kind: Kind,
        want: &Want,
    ) -> Result<Bytes, TransferError> {
        let (shared, len) = (&*self.shared, want.len as usize);
        let partition = shared.table.read().get(&of).cloned().ok_or(TransferError::Gone)?;
        let failed = |source| SegmentError::Io { path: shared.files.path(&partition, name, kind), source };
        let open = |kind| shared.files.get_complete(&partition, name, kind);
        // Since the checkpoint was taken, compaction may have replaced the segment, or it may have been evicted. The
        // hold keeps its files in both cases.
        let listed = partition.segment_at(name.base).filter(|segment| segment.name() == name);
        let listed = listed.filter(|_| partition.files.lock().is_local(name.base));
        if kind != Kind::Log {
            listed.map_or(Ok(()), |segment| shared.check_index(&partition, &segment, kind))?;
            return Ok(open(kind).and_then(|file| reader::read(&*file, want.position, len)).map_err(failed)?);
        }
        let reading = match listed {
            Some(segment) => Reading::open(shared, &partition, segment)?.ok_or(TransferError::Gone)?,
            None => {
                let (log, mut segment) = (open(Kind::Log).map_err(failed)?, Segment::new(name.base));
                let index_len = open(Kind::Index).and_then(|index| index.len()).unwrap_or(0);
                segment.index.entries =
                    u32::try_from(index_len / crate::segments::format::offset_index::ENTRY_BYTES).unwrap_or(0);
                (segment.len, segment.compacted.written_by) = (log.len().map_err(failed)?, name.written_by);
                Reading::of_leftover(shared, &partition, segment, log)
            }
        };
        let bytes = reading.intact_bytes(want.position..want.position.saturating_add(len as u64))?;
        if bytes.len() < len {
            let (path, position) = (shared.files.path(&partition, name, kind), want.position + bytes.len() as u64);
            return Err(SegmentError::Damaged { path, position, what: "no intact record batch here".to_owned() }.into());
        }
        Ok(bytes)
    }
}
