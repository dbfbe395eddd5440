//! What a read gives: stretches of whole batches, in memory or still in a file.
//!
//! A large stretch of a segment is verified and then stays where it is: it goes from the page cache to the socket
//! ([`crate::disk::File::send`]). Its bytes cannot change: readers see only what is written, a repair overwrites only damaged
//! batches, and a file that is removed lives on for as long as it is open.

use std::fmt;
use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};

use crate::disk::File;

/// A part of an answer.
#[derive(Clone, Debug)]
pub enum ReadPiece {
    /// Its bytes.
    Memory(Bytes),
    /// Where they are.
    File(FileRange),
}

/// A stretch of a file, at least one byte long.
#[derive(Clone)]
pub struct FileRange {
    file: Arc<dyn File>,
    position: u64,
    len: usize,
    /// Counted for as long as it may keep its file open.
    _counted: Arc<()>,
}

impl fmt::Debug for FileRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "FileRange({} bytes at {})", self.len, self.position)
    }
}

impl FileRange {
    /// `len` bytes at `position`, all of them written before and never again. `counted`: a clone of what counts such ranges.
    pub(crate) fn new(file: Arc<dyn File>, position: u64, len: usize, counted: Arc<()>) -> Self {
        Self { file, position, len, _counted: counted }
    }

    /// Its bytes.
    fn load(&self) -> io::Result<Bytes> {
        let mut buf = BytesMut::zeroed(self.len);
        super::index::read_exact(&self.file, &mut buf, self.position)?;
        Ok(buf.freeze())
    }

    /// Sends as much as a socket that does not block takes: how many bytes, which are not part of it any more.
    ///
    /// # Errors
    /// WouldBlock if the socket takes none now; else as the operating system says, of either side.
    pub fn send(&mut self, socket: BorrowedFd<'_>) -> io::Result<usize> {
        let sent = match self.file.send(socket, self.position, self.len) {
            Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            sent => sent,
        };
        match &sent {
            Ok(sent) => self.advance(*sent),
            // The client only sees its connection end, again and again: the disk's word must reach the operator.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof || error.raw_os_error() == Some(libc::EIO) => {
                tracing::error!(file = ?self.file, position = self.position, %error, "a client's answer cannot be read");
            }
            Err(_) => {}
        }
        sent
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
    /// Its length in bytes.
    pub fn len(&self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.len(),
            Self::File(range) => range.len,
        }
    }

    /// Whether it has no bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The bytes that it keeps in memory.
    pub fn bytes_held(&self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.len(),
            Self::File(_) => 0,
        }
    }

    /// Its bytes, read if they are in a file: that may wait for the disk.
    ///
    /// # Errors
    /// As the disk says.
    pub fn load(&self) -> io::Result<Bytes> {
        match self {
            Self::Memory(bytes) => Ok(bytes.clone()),
            Self::File(range) => range.load(),
        }
    }

    /// Leaves the first `count` bytes out.
    ///
    /// # Panics
    /// If it has fewer.
    pub fn advance(&mut self, count: usize) {
        match self {
            Self::Memory(bytes) => bytes.advance(count),
            Self::File(range) => range.advance(count),
        }
    }
}

/// A stretch of whole batches, ready to send: base offsets and leader epochs are patched.
#[derive(Clone, Debug, Default)]
pub struct ReadBatches {
    /// Pieces in order: patched prefixes and slices of what is stored, or where that is.
    pub pieces: Vec<ReadPiece>,
    /// Bytes of all pieces.
    pub bytes: usize,
    /// Records in them.
    pub records: u64,
    /// There is more, which the bytes asked for do not hold.
    pub cut: bool,
}

impl ReadBatches {
    /// The bytes that they keep in memory.
    pub fn bytes_held(&self) -> usize {
        self.pieces.iter().map(ReadPiece::bytes_held).sum()
    }

    /// All their bytes, one after another.
    ///
    /// # Errors
    /// As the disk says.
    pub fn concat(&self) -> io::Result<Bytes> {
        let mut all = BytesMut::with_capacity(self.bytes);
        for piece in &self.pieces {
            all.extend_from_slice(&piece.load()?);
        }
        Ok(all.freeze())
    }

    pub(super) fn extend(&mut self, more: ReadBatches) {
        self.pieces.extend(more.pieces);
        self.bytes += more.bytes;
        self.records += more.records;
        self.cut |= more.cut;
    }
}
