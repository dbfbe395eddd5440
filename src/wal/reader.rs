//! Reads frames, either at a given position or through a whole file.
//!
//! A frame is whole (valid) only if its header CRC, its link to the previous frame and its payload CRC are all correct.

use std::io;
use std::sync::Arc;

use bytes::Bytes;

use super::file::LogFile;
use super::format::{FILE_HEADER_BYTES, FRAME_HEADER_BYTES, FRAME_MAGIC, FrameHeader, FrameKind};
use super::index::Place;
use super::{StoredFrame, WalError};
use crate::disk::File;
use crate::types::LogIndex;
use crate::types::checksum::crc32c;

/// Read size for scanning a whole file. It is large enough to reach a disk's full speed.
const WALK_BYTES: usize = 1 << 20;

/// Read size for fetching entries. Several small entries take one read, and a larger entry is read at its exact size.
const READ_BYTES: usize = 64 << 10;

/// A read buffer that slides forward over a file.
#[derive(Debug)]
pub(super) struct Window {
    file: Arc<dyn File>,
    /// Reallocated only to grow, and never cleared. Only the first `filled` bytes are valid.
    buffer: Vec<u8>,
    filled: usize,
    start: u64,
    ahead: usize,
}

impl Window {
    pub fn new(file: Arc<dyn File>, ahead: usize) -> Self {
        Self { file, buffer: Vec::new(), filled: 0, start: 0, ahead }
    }

    /// Creates a window for scanning a whole file.
    pub fn walking(file: Arc<dyn File>) -> Self {
        Self::new(file, WALK_BYTES)
    }

    /// Returns `len` bytes at `position`, or fewer at the end of the file.
    ///
    /// # Errors
    /// If the disk reports an error.
    pub fn bytes(&mut self, position: u64, len: usize) -> io::Result<&[u8]> {
        let inside = position >= self.start && position + len as u64 <= self.start + self.filled as u64;
        if !inside {
            let want = len.max(self.ahead);
            if self.buffer.len() < want {
                self.buffer = vec![0; want];
            }
            // A failed read must not leave the old content valid.
            self.filled = 0;
            self.filled = self.file.read_at(&mut self.buffer[..want], position)?;
            self.start = position;
        }
        let from = usize::try_from(position - self.start).expect("within the buffer");
        Ok(&self.buffer[from..(from + len).min(self.filled)])
    }
}

/// The result of reading a frame.
#[derive(Debug)]
pub(super) enum Found<'a> {
    Whole {
        header: FrameHeader,
        crc: u32,
        payload: &'a [u8],
    },
    /// The header is valid, but the payload is not.
    BadPayload,
    BadHeader,
}

/// Reads and checks the frame at `position`.
///
/// # Errors
/// If the disk reports an error.
pub(super) fn frame_at(window: &mut Window, salt: u64, position: u64) -> io::Result<Found<'_>> {
    let head = window.bytes(position, FRAME_HEADER_BYTES as usize)?;
    let Some((header, crc)) = FrameHeader::decode(head, salt, position) else {
        return Ok(Found::BadHeader);
    };
    let payload = window.bytes(position + FRAME_HEADER_BYTES, header.len as usize)?;
    if payload.len() != header.len as usize || crc32c(payload) != header.payload_crc {
        return Ok(Found::BadPayload);
    }
    Ok(Found::Whole { header, crc, payload })
}

/// Where the valid frames of a file end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct End {
    /// The position after the last valid frame.
    pub position: u64,
    /// The header CRC of the last valid frame, or the CRC of the file header if there is none.
    pub crc: u32,
    /// The highest `synced_to` of the valid frames.
    pub synced_to: u64,
    /// Why there is no further frame.
    pub why: &'static str,
}

/// Calls `visit` with each valid frame and its position, in order. Returns where and why the valid frames end.
///
/// # Errors
/// If the disk or `visit` returns an error.
pub(super) fn walk<E: From<io::Error>>(
    window: &mut Window,
    salt: u64,
    header_crc: u32,
    mut visit: impl FnMut(u64, &FrameHeader, &[u8]) -> Result<(), E>,
) -> Result<End, E> {
    let mut end = End { position: FILE_HEADER_BYTES, crc: header_crc, synced_to: FILE_HEADER_BYTES, why: "" };
    loop {
        match frame_at(window, salt, end.position)? {
            Found::Whole { header, crc, payload } => {
                if header.previous_crc != end.crc {
                    return Ok(End { why: "a frame that does not follow the one before it", ..end });
                }
                visit(end.position, &header, payload)?;
                end.position += header.frame_bytes();
                end.crc = crc;
                end.synced_to = end.synced_to.max(header.synced_to);
            }
            Found::BadPayload => return Ok(End { why: "bad CRC of a payload", ..end }),
            Found::BadHeader => return Ok(End { why: "no frame header, or a bad CRC of it", ..end }),
        }
    }
}

/// What follows the last valid frame of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Rest {
    /// The highest `synced_to` in any valid frame header.
    pub synced_to: u64,
    /// The end of the last frame with a valid header, or the start of the scan if there is none.
    pub whole_to: u64,
}

/// Searches the file from `from` on for valid frame headers.
///
/// An unsynced group may have left valid frames after a torn one. If one of them says that the bad frame had been
/// synced, the file is damaged.
///
/// # Errors
/// If the disk reports an error.
pub(super) fn scan_rest(window: &mut Window, salt: u64, from: u64) -> io::Result<Rest> {
    let mut rest = Rest { synced_to: 0, whole_to: from };
    let mut position = from;
    loop {
        let piece = window.bytes(position, WALK_BYTES)?;
        for at in memchr::memmem::find_iter(piece, &FRAME_MAGIC) {
            let place = position + at as u64;
            if let Some((header, _)) = FrameHeader::decode(&piece[at..], salt, place) {
                rest.synced_to = rest.synced_to.max(header.synced_to);
                rest.whole_to = rest.whole_to.max(place + header.frame_bytes());
            }
        }
        if piece.len() < WALK_BYTES {
            // The end of the file may cut the last frame short.
            rest.whole_to = rest.whole_to.min(position + piece.len() as u64).max(from);
            return Ok(rest);
        }
        // The pieces overlap, so that a header on the boundary is complete in the next one.
        position += (WALK_BYTES as u64) - FRAME_HEADER_BYTES;
    }
}

/// Appends the entries in `from..to` that belong to one run to `out`, and adds their sizes to `bytes`. Stops before
/// `bytes` exceeds `bytes_max`, unless `out` is empty. Returns the first index that was not read.
///
/// # Errors
/// If a frame is damaged or cannot be read.
pub(super) fn read_run(
    place: &Place,
    from: LogIndex,
    to: LogIndex,
    bytes_max: usize,
    bytes: &mut usize,
    out: &mut Vec<StoredFrame>,
) -> Result<LogIndex, WalError> {
    let LogFile { file, salt, path, .. } = &*place.file;
    let io_error = |source| WalError::Io { path: path.clone(), source };
    let mut window = Window::new(Arc::clone(file), READ_BYTES.min(bytes_max.max(4096)));
    let mut position = place.position;
    let mut next = from;
    while next < to && next <= place.run_last {
        // The scan may start at an earlier entry. Frames before the wanted one are skipped by their headers alone.
        let head = window.bytes(position, FRAME_HEADER_BYTES as usize).map_err(io_error)?;
        if let Some((header, _)) = FrameHeader::decode(head, *salt, position)
            && (header.kind != FrameKind::Entry || header.index < next)
        {
            position += header.frame_bytes();
            continue;
        }
        let Found::Whole { header, payload, .. } = frame_at(&mut window, *salt, position).map_err(io_error)? else {
            let what = format!("the frame of entry {} or one before it is damaged", next.0);
            return Err(WalError::Damaged { path: path.clone(), position, what });
        };
        position += header.frame_bytes();
        if header.index > next {
            let what = format!("entry {} where {} should be", header.index.0, next.0);
            return Err(WalError::Damaged { path: path.clone(), position, what });
        }
        if !out.is_empty() && *bytes + payload.len() > bytes_max {
            break;
        }
        *bytes += payload.len();
        out.push(StoredFrame { term: header.term, index: next, payload: Bytes::copy_from_slice(payload) });
        next = LogIndex(next.0 + 1);
    }
    Ok(next)
}
