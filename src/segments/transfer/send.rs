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

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::config::limits::{TRANSFER_HOLD_MS_MAX, TRANSFER_IDLE_MS_MAX, TRANSFER_PIECE_BYTES_MAX, TRANSFERS_MAX};
use crate::disk::File;
use crate::os::Instant;
use crate::segments::format::segment::{Kind, Segment, SegmentName};
use crate::segments::reader::{self, Reading};
use crate::segments::{SegmentError, Segments};
use crate::types::checksum::crc32c;
use crate::types::{LogIndex, Term, TopicPartition};

/// A checkpoint that another node can fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// Index of the last entry in it.
    pub index: LogIndex,
    /// That entry's term.
    pub term: Term,
    /// Length of its manifest.
    pub manifest_bytes: u64,
}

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

/// A durable checkpoint with its open manifest file.
#[derive(Clone, Debug)]
struct Durable {
    offer: Offer,
    manifest: Arc<dyn File>,
}

#[derive(Debug)]
struct Held {
    of: Durable,
    since: Instant,
    used: Instant,
    /// It was offered to another node, so only time ends the hold.
    is_for_peer: bool,
}

#[derive(Debug, Default)]
struct State {
    newest: Option<Durable>,
    /// At most [`TRANSFERS_MAX`], one per checkpoint.
    held: Vec<Held>,
}

impl State {
    fn expire(&mut self, now: Instant) {
        self.held.retain(|held| {
            now.duration_since(held.used) < Duration::from_millis(TRANSFER_IDLE_MS_MAX)
                && now.duration_since(held.since) < Duration::from_millis(TRANSFER_HOLD_MS_MAX)
        });
    }
}

/// The newest durable checkpoint, and those that other nodes are fetching.
#[derive(Debug, Default)]
pub(in crate::segments) struct Transfers {
    state: Mutex<State>,
}

impl Transfers {
    /// Records a new durable manifest. Call it before removing any file that the manifest does not list.
    pub(in crate::segments) fn wrote(&self, offer: Offer, manifest: Arc<dyn File>) {
        self.state.lock().newest = Some(Durable { offer, manifest });
    }

    fn offer(&self, now: Instant) -> Option<Offer> {
        self.hold(now, true)
    }

    fn hold(&self, now: Instant, is_for_peer: bool) -> Option<Offer> {
        let mut state = self.state.lock();
        state.expire(now);
        let newest = state.newest.clone()?;
        let offer = newest.offer;
        if let Some(held) = state.held.iter_mut().find(|held| held.of.offer.index == offer.index) {
            held.used = now;
            held.is_for_peer |= is_for_peer;
            // A later manifest of the same index may have another length, and pieces come from the held one.
            return Some(held.of.offer);
        }
        if state.held.len() >= TRANSFERS_MAX {
            return None;
        }
        state.held.push(Held { of: newest, since: now, used: now, is_for_peer });
        Some(offer)
    }

    /// Holds the newest checkpoint for a reader on this node, which calls [`Transfers::release`] when it is done.
    pub(super) fn hold_here(&self, now: Instant) -> Option<Offer> {
        self.hold(now, false)
    }

    /// Ends the hold on a checkpoint, unless another node may be fetching it.
    pub(super) fn release(&self, checkpoint: LogIndex) {
        self.state.lock().held.retain(|held| held.is_for_peer || held.of.offer.index != checkpoint);
    }

    fn manifest(&self, checkpoint: LogIndex, now: Instant) -> Option<Arc<dyn File>> {
        let mut state = self.state.lock();
        state.expire(now);
        let held = state.held.iter_mut().find(|held| held.of.offer.index == checkpoint)?;
        held.used = now;
        Some(held.of.manifest.clone())
    }

    fn keep(&self, checkpoint: LogIndex, now: Instant) {
        let mut state = self.state.lock();
        if let Some(held) = state.held.iter_mut().find(|held| held.of.offer.index == checkpoint) {
            held.used = now;
        }
    }

    /// Returns the oldest held checkpoint. Files that it may list must not be removed.
    pub(in crate::segments) fn least(&self, now: Instant) -> Option<LogIndex> {
        let mut state = self.state.lock();
        state.expire(now);
        state.held.iter().map(|held| held.of.offer.index).min()
    }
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
        let open = |kind| shared.files.get(&partition, name, kind, false);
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

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::disk::{Disk, FaultyDisk};

    fn durable(index: u64) -> (Offer, Arc<dyn File>) {
        let file = FaultyDisk::new(1).open(Path::new("/m"), true).unwrap();
        (Offer { index: LogIndex(index), term: Term(1), manifest_bytes: 0 }, file)
    }

    #[test]
    fn a_checkpoint_held_for_transfer_is_released_when_idle_or_after_its_time_limit() {
        let transfers = Transfers::default();
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        assert_eq!(transfers.offer(start), None, "there is no checkpoint yet");
        transfers.wrote(durable(7).0, durable(7).1);
        assert_eq!(transfers.offer(start), Some(durable(7).0));
        transfers.wrote(durable(9).0, durable(9).1);
        assert_eq!(transfers.least(start), Some(LogIndex(7)), "a newer one does not end the hold");
        let idle = Duration::from_millis(TRANSFER_IDLE_MS_MAX);
        assert!(transfers.manifest(LogIndex(7), start + idle - second).is_some());
        assert!(transfers.manifest(LogIndex(7), start + idle + second).is_some(), "used meanwhile");
        assert!(transfers.manifest(LogIndex(7), start + idle * 3).is_none());
        assert_eq!(transfers.least(start + idle * 3), None);
        let again = start + idle * 4;
        assert_eq!(transfers.offer(again), Some(durable(9).0));
        let mut now = again;
        while now < again + Duration::from_millis(TRANSFER_HOLD_MS_MAX) {
            assert!(transfers.manifest(LogIndex(9), now).is_some());
            now += idle / 2;
        }
        assert!(transfers.manifest(LogIndex(9), now).is_none(), "not for ever");
    }

    #[test]
    fn a_checkpoint_released_by_a_local_reader_stays_held_for_a_peer() {
        let (transfers, now) = (Transfers::default(), Instant::now());
        transfers.wrote(durable(7).0, durable(7).1);
        transfers.hold_here(now).unwrap();
        transfers.release(LogIndex(7));
        assert_eq!(transfers.least(now), None);
        transfers.hold_here(now).unwrap();
        transfers.wrote(Offer { manifest_bytes: 9, ..durable(7).0 }, durable(7).1);
        assert_eq!(transfers.offer(now), Some(durable(7).0), "the manifest that is held");
        transfers.release(LogIndex(7));
        assert_eq!(transfers.least(now), Some(LogIndex(7)));
    }

    #[test]
    fn the_number_of_checkpoints_held_for_transfer_is_bounded() {
        let (transfers, now) = (Transfers::default(), Instant::now());
        for index in 0..TRANSFERS_MAX as u64 {
            transfers.wrote(durable(index).0, durable(index).1);
            assert!(transfers.offer(now).is_some());
        }
        transfers.wrote(durable(99).0, durable(99).1);
        assert_eq!(transfers.offer(now), None);
    }
}
