//! Reads a batch's records so that they can be kept and reordered. An oversized record does not hide the next ones.

use std::io::{self, BufReader, Read};
use std::ops::Range;

use bytes::Bytes;

use super::Walk;
use super::reader::{read_byte, read_signed};
use super::writer::Content;
use crate::types::record_batch::HEADER_BYTES;
use crate::types::{RecordBatch, codec};

/// How far a batch is decompressed. It bounds the time for one batch.
const BATCH_BYTES_MAX: u64 = 1 << 30;
const SNAPPY_BLOCK_BYTES_MAX: usize = 64 << 20;

/// Why a record's key, value and headers are not available.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unreadable {
    #[error("the record has {bytes} bytes, and the limit is {} MiB", .bytes_max >> 20)]
    LargeRecord { bytes: u64, bytes_max: u64 },
    #[error("the batch is too large to unpack")]
    LargeBatch,
    #[error("the bytes do not follow Kafka's record format")]
    Malformed,
}

#[derive(Debug)]
pub(crate) struct OwnedRecord {
    /// One offset, or the rest of a batch that cannot be read further.
    pub offsets: Range<i64>,
    pub timestamp: Option<i64>,
    /// From the key's length on.
    fields: Result<Bytes, Unreadable>,
}

impl OwnedRecord {
    pub fn content(&self) -> Result<Content<'_>, Unreadable> {
        let mut rest = Walk(self.fields.as_ref().map_err(|why| *why)?);
        let (key, value) = rest.sized().zip(rest.sized()).ok_or(Unreadable::Malformed)?;
        Ok(Content { key, value, encoded_headers: rest.0 })
    }

    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.fields.as_ref().map_or(0, Bytes::len)
    }
}

/// Yields those records of a batch that have a wanted offset, in ascending order.
pub(crate) struct OwnedRecords<'a> {
    batch: &'a RecordBatch,
    plain: Walk<'a>,
    stream: Option<BufReader<Box<dyn Read>>>,
    records_left: i32,
    wanted: Range<i64>,
    bytes_max: u64,
    /// How much has been decompressed, also of records that were not wanted.
    pub unpacked_bytes: u64,
}

impl<'a> OwnedRecords<'a> {
    pub fn new(batch: &'a RecordBatch, wanted: &Range<i64>, record_bytes_max: usize) -> Self {
        let end = batch.base_offset() + i64::from(batch.offset_count());
        Self {
            batch,
            plain: Walk(&batch.bytes()[HEADER_BYTES..]),
            stream: None,
            records_left: batch.record_count(),
            wanted: wanted.start.max(batch.base_offset())..wanted.end.min(end),
            bytes_max: record_bytes_max as u64,
            unpacked_bytes: 0,
        }
    }

    /// Returns the next record's offset, timestamp delta and fields. The fields are valid only if it is wanted.
    fn read(&mut self) -> io::Result<(i64, i64, Result<Bytes, Unreadable>)> {
        let (base, bytes_max) = (self.batch.base_offset(), self.bytes_max);
        let check = |bytes| if bytes > bytes_max { Err(Unreadable::LargeRecord { bytes, bytes_max }) } else { Ok(()) };
        if self.batch.codec() == 0 {
            let record = self.plain.record().ok_or_else(codec::malformed)?;
            let fields = check(record.rest.0.len() as u64).map(|()| self.batch.bytes().slice_ref(record.rest.0));
            return Ok((base.wrapping_add(record.offset_delta), record.timestamp_delta, fields));
        }
        let stream = match &mut self.stream {
            Some(stream) => stream,
            none => none.insert(BufReader::new(codec::unpacked(self.batch, SNAPPY_BLOCK_BYTES_MAX)?)),
        };
        let length = u64::try_from(read_signed(stream)?).map_err(|_| codec::malformed())?;
        if length > BATCH_BYTES_MAX - self.unpacked_bytes {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.unpacked_bytes += length;
        let mut rest = stream.take(length);
        let _attributes = read_byte(&mut rest)?;
        let (timestamp_delta, offset) = (read_signed(&mut rest)?, base.wrapping_add(read_signed(&mut rest)?));
        let (fits, mut fields) = (check(rest.limit()), Vec::new());
        if fits.is_ok() && self.wanted.contains(&offset) {
            fields = vec![0; rest.limit() as usize];
            rest.read_exact(&mut fields)?;
        } else if offset < self.wanted.end - 1 {
            io::copy(&mut rest, &mut io::sink())?;
        }
        Ok((offset, timestamp_delta, fits.map(|()| fields.into())))
    }
}

impl Iterator for OwnedRecords<'_> {
    type Item = OwnedRecord;

    fn next(&mut self) -> Option<OwnedRecord> {
        while self.records_left > 0 && !self.wanted.is_empty() {
            self.records_left -= 1;
            match self.read() {
                Ok((offset, ..)) if offset < self.wanted.start => {}
                Ok((offset, ..)) if offset >= self.wanted.end => self.records_left = 0,
                Ok((offset, delta, fields)) => {
                    self.wanted.start = offset + 1;
                    let created = self.batch.base_timestamp().wrapping_add(delta);
                    let timestamp = if self.batch.is_log_append_time() { self.batch.max_timestamp() } else { created };
                    return Some(OwnedRecord { offsets: offset..offset + 1, timestamp: Some(timestamp), fields });
                }
                Err(error) => {
                    let is_large = error.kind() == io::ErrorKind::FileTooLarge;
                    let fields = Err(if is_large { Unreadable::LargeBatch } else { Unreadable::Malformed });
                    return Some(OwnedRecord { offsets: std::mem::take(&mut self.wanted), timestamp: None, fields });
                }
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::super::sample;
    use super::*;

    fn sizes(batch: &RecordBatch, wanted: Range<i64>) -> Vec<(Range<i64>, Option<usize>)> {
        let size = |record: &OwnedRecord| Some(record.content().ok()?.value?.len());
        OwnedRecords::new(batch, &wanted, 100).map(|record| (record.offsets.clone(), size(&record))).collect()
    }

    #[test]
    fn an_oversized_record_fails_alone_with_every_codec() {
        for codec in 0..=4 {
            let batch =
                sample::batch(0, codec, &[(None, Some("a")), (None, Some(&"x".repeat(200))), (None, Some("bc"))]);
            assert_eq!(sizes(&batch, 0..9), [(0..1, Some(1)), (1..2, None), (2..3, Some(2))]);
            assert_eq!(sizes(&batch, 1..2), [(1..2, None)]);
            assert_eq!(sizes(&batch, 2..3), [(2..3, Some(2))]);
        }
    }

    #[test]
    fn the_rest_of_a_malformed_batch_is_one_failure() {
        let whole = sample::batch(0, 0, &[(None, Some("a")); 3]);
        let batch = whole.with_records(3, 0, &whole.bytes()[HEADER_BYTES..whole.bytes().len() - 12]);
        assert_eq!(sizes(&batch, 0..9), [(0..1, Some(1)), (1..3, None)]);
    }
}
