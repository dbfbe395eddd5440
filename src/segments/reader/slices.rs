//! The result of a read: whole batches, either in memory or as a range of a segment file.
//!
//! A large range is verified but not copied. It goes from the page cache to the socket ([`crate::disk::File::send`]).
//! Its bytes cannot change meanwhile: readers see only written data, a repair overwrites only damaged batches, and a
//! removed file stays readable while it is open.

use std::fmt;
use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};

use crate::disk::File;

/// A part of a response.
#[derive(Clone, Debug)]
pub enum ReadPiece {
    /// Bytes in memory.
    Memory(Bytes),
    /// Bytes in a segment file.
    File(FileRange),
}

/// A non-empty range of a file.
#[derive(Clone)]
pub struct FileRange {
    file: Arc<dyn File>,
    position: u64,
    len: usize,
    /// Counts this range against the limit of ranges that keep a file open.
    _counted: Arc<()>,
}

impl fmt::Debug for FileRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "FileRange({} bytes at {})", self.len, self.position)
    }
}

impl FileRange {
    /// Refers to `len` bytes at `position`, which must be written already and must not change. `counted` is the permit
    /// that counts the range against the open-file limit.
    pub(crate) fn new(file: Arc<dyn File>, position: u64, len: usize, counted: Arc<()>) -> Self {
        Self { file, position, len, _counted: counted }
    }

    /// Reads the range into memory.
    fn load(&self) -> io::Result<Bytes> {
        let mut buf = BytesMut::zeroed(self.len);
        self.read_into(&mut buf)?;
        Ok(buf.freeze())
    }

    fn read_into(&self, buf: &mut [u8]) -> io::Result<()> {
        crate::segments::format::offset_index::read_exact(&*self.file, buf, self.position)
    }

    /// Sends what a non-blocking socket accepts, up to `bytes_max`. Removes it from the range, and returns its length.
    ///
    /// # Errors
    /// `WouldBlock` if the socket's buffer is full, or any other error of the file or the socket.
    pub(crate) fn send(&mut self, socket: BorrowedFd<'_>, bytes_max: usize) -> io::Result<usize> {
        let sent = match self.file.send(socket, self.position, self.len.min(bytes_max)) {
            Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            sent => sent,
        };
        match &sent {
            Ok(sent) => self.advance(*sent),
            // The client only sees its connection close on every attempt, so log the disk error for the operator.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof || error.raw_os_error() == Some(libc::EIO) => {
                tracing::error!(file = ?self.file, position = self.position, %error, "cannot read a segment to send it");
            }
            Err(_) => {}
        }
        sent
    }

    /// Splits off the first `count` bytes, or all if there are fewer.
    pub(crate) fn split_to(&mut self, count: usize) -> ReadPiece {
        let first = Self { len: count.min(self.len), ..self.clone() };
        self.advance(first.len);
        ReadPiece::File(first)
    }

    fn advance(&mut self, count: usize) {
        self.position += count as u64;
        self.len -= count;
    }
}

impl From<Bytes> for ReadPiece {
    fn from(bytes: Bytes) -> Self {
        Self::Memory(bytes)
    }
}

impl ReadPiece {
    /// Returns the length in bytes.
    pub fn len(&self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.len(),
            Self::File(range) => range.len,
        }
    }

    /// Returns whether it has no bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns how many bytes it holds in memory.
    pub fn bytes_held(&self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.len(),
            Self::File(_) => 0,
        }
    }

    /// Returns its bytes. For a file range this may block on the disk.
    ///
    /// # Errors
    /// If the disk reports an error.
    pub fn load(&self) -> io::Result<Bytes> {
        match self {
            Self::Memory(bytes) => Ok(bytes.clone()),
            Self::File(range) => range.load(),
        }
    }

    /// Drops the first `count` bytes.
    ///
    /// # Panics
    /// If it has fewer bytes.
    pub fn advance(&mut self, count: usize) {
        match self {
            Self::Memory(bytes) => bytes.advance(count),
            Self::File(range) => range.advance(count),
        }
    }
}

/// Consecutive whole batches that are ready to send, with their base offsets and leader epochs filled in.
#[derive(Clone, Debug, Default)]
pub struct ReadBatches {
    /// The bytes in order: patched batch prefixes, slices of batches in memory, and file ranges.
    pub pieces: Vec<ReadPiece>,
    /// Bytes of all pieces.
    pub bytes: usize,
    /// The number of records.
    pub records: u64,
    /// Whether the read stopped before the high watermark, for example at the byte limit.
    pub cut: bool,
}

impl ReadBatches {
    /// Returns how many bytes the pieces hold in memory.
    pub fn bytes_held(&self) -> usize {
        self.pieces.iter().map(ReadPiece::bytes_held).sum()
    }

    /// Returns all pieces as one buffer.
    ///
    /// # Errors
    /// If the disk reports an error.
    pub fn concat(&self) -> io::Result<Bytes> {
        let mut all = BytesMut::with_capacity(self.bytes);
        for piece in &self.pieces {
            match piece {
                ReadPiece::Memory(bytes) => all.extend_from_slice(bytes),
                ReadPiece::File(range) => {
                    let start = all.len();
                    all.resize(start + range.len, 0);
                    range.read_into(&mut all[start..])?;
                }
            }
        }
        Ok(all.freeze())
    }

    pub(in crate::segments) fn extend(&mut self, more: ReadBatches) {
        self.pieces.extend(more.pieces);
        self.bytes += more.bytes;
        self.records += more.records;
        self.cut |= more.cut;
    }
}
