//! Checks that every record of a produced batch can be read, as Kafka's `LogValidator` and `DefaultRecord` do.
//!
//! Keys, values and headers are skipped, never copied. Compressed records are read as a stream, so the memory used is
//! that of the decoder, whatever the batch decompresses to.

use std::io::{self, BufRead, BufReader, Read};

use crate::types::RecordBatch;
use crate::types::codec::decompress_strictly;
use crate::types::record_batch::HEADER_BYTES;
use crate::types::varint::{self, INT_BYTES_MAX, LONG_BYTES_MAX};

/// Snappy decompresses a block whole, and most clients send a batch as one block. This is also zstd's largest window.
const BLOCK_BYTES_MAX: u64 = 128 << 20;
const BUFFER_BYTES: usize = 32 << 10;

/// Why the records of a batch are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RecordFault {
    #[error("the batch ends before the records that its header counts")]
    Truncated,
    #[error("bytes follow the records that the header counts")]
    Trailing,
    #[error("the length of a record differs from the length of its fields")]
    RecordLength,
    #[error("a length, a header count or a varint is out of range")]
    OutOfRange,
    #[error("the offset deltas do not count up from 0")]
    OffsetDelta,
    #[error("the records cannot be decompressed")]
    Codec,
    #[error("the records decompress to more bytes than the broker validates")]
    TooLarge,
}

impl From<io::Error> for RecordFault {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::FileTooLarge { Self::TooLarge } else { Self::Codec }
    }
}

/// Reads every record and passes its index and timestamp to `visit`.
///
/// `bytes_left` limits decompression. It is reduced by the bytes decompressed, whatever the result.
///
/// # Errors
/// The first fault found. The records before it have been visited.
pub(crate) fn validate(
    batch: &RecordBatch,
    bytes_left: &mut u64,
    visit: impl FnMut(i32, i64),
) -> Result<(), RecordFault> {
    if batch.codec() == 0 {
        return read_records(batch, &batch.bytes()[HEADER_BYTES..], visit);
    }
    let decoder = decompress_strictly(batch, (*bytes_left).min(BLOCK_BYTES_MAX) as usize)?;
    // Read one byte more than the limit, to distinguish a batch that fills it from one that exceeds it.
    let mut limited = decoder.take(bytes_left.saturating_add(1));
    let result = read_records(batch, BufReader::with_capacity(BUFFER_BYTES, &mut limited), visit);
    *bytes_left = limited.limit().saturating_sub(1);
    if limited.limit() == 0 { Err(RecordFault::TooLarge) } else { result }
}

fn read_records(batch: &RecordBatch, source: impl BufRead, mut visit: impl FnMut(i32, i64)) -> Result<(), RecordFault> {
    let (mut reader, base_timestamp) = (RecordReader { source, left: 0 }, batch.base_timestamp());
    for index in 0..batch.record_count() {
        visit(index, base_timestamp.wrapping_add(reader.record(index)?));
    }
    // Reading to the end also makes the decoder verify its trailer.
    if reader.source.fill_buf()?.is_empty() { Ok(()) } else { Err(RecordFault::Trailing) }
}

struct RecordReader<R> {
    source: R,
    /// Unread bytes of the current record.
    left: usize,
}

impl<R: BufRead> RecordReader<R> {
    /// Reads the record at `index` of its batch, and returns its timestamp delta.
    fn record(&mut self, index: i32) -> Result<i64, RecordFault> {
        // The length prefix is not part of the length.
        self.left = usize::MAX;
        self.left = self.length()?;
        let _attributes = self.byte()?;
        let timestamp_delta = self.zigzag(LONG_BYTES_MAX)?;
        if self.zigzag(INT_BYTES_MAX)? != i64::from(index) {
            return Err(RecordFault::OffsetDelta);
        }
        self.skip_nullable()?;
        self.skip_nullable()?;
        for _ in 0..self.length()? {
            let name_bytes = self.length()?;
            self.skip(name_bytes)?;
            self.skip_nullable()?;
        }
        if self.left == 0 { Ok(timestamp_delta) } else { Err(RecordFault::RecordLength) }
    }

    #[inline]
    fn byte(&mut self) -> Result<u8, RecordFault> {
        self.left = self.left.checked_sub(1).ok_or(RecordFault::RecordLength)?;
        let byte = *self.source.fill_buf()?.first().ok_or(RecordFault::Truncated)?;
        self.source.consume(1);
        Ok(byte)
    }

    /// Reads a zigzag integer of at most `bytes_max` bytes.
    #[inline]
    fn zigzag(&mut self, bytes_max: u32) -> Result<i64, RecordFault> {
        varint::read(bytes_max, || self.byte(), || RecordFault::OutOfRange).map(varint::unzigzag)
    }

    #[inline]
    fn length(&mut self) -> Result<usize, RecordFault> {
        usize::try_from(self.zigzag(INT_BYTES_MAX)?).map_err(|_| RecordFault::OutOfRange)
    }

    /// Skips a key or a value. Only -1 is null: Kafka takes any negative length, but clients other than Java's do not.
    #[inline]
    fn skip_nullable(&mut self) -> Result<(), RecordFault> {
        match self.zigzag(INT_BYTES_MAX)? {
            -1 => Ok(()),
            length => self.skip(usize::try_from(length).map_err(|_| RecordFault::OutOfRange)?),
        }
    }

    #[inline]
    fn skip(&mut self, mut count: usize) -> Result<(), RecordFault> {
        self.left = self.left.checked_sub(count).ok_or(RecordFault::RecordLength)?;
        while count > 0 {
            let step = self.source.fill_buf()?.len().min(count);
            if step == 0 {
                return Err(RecordFault::Truncated);
            }
            self.source.consume(step);
            count -= step;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
