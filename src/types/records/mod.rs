//! Reads the records of a batch as slices (Kafka's `DefaultRecord`), and filters them for compaction.
//!
//! The results are the same on every node of one build. Recompressed bytes may differ between builds with different
//! codec libraries.

pub(crate) mod aborted;
pub(crate) mod message_sets;
pub(crate) mod owned;
pub(crate) mod partitioner;
pub(crate) mod reader;
pub(crate) mod validate;
pub(crate) mod writer;

use super::RecordBatch;
use super::codec::{packed_like, unpacked_whole};
use super::varint::take_signed;

/// A cursor over the unread bytes of a batch's decompressed records.
pub struct Walk<'a>(pub &'a [u8]);

/// One record.
pub struct Record<'a> {
    /// Milliseconds since the batch's base timestamp.
    pub timestamp_delta: i64,
    /// Offset since the batch's base offset.
    pub offset_delta: i64,
    /// The remaining fields, starting at the key length.
    pub(crate) rest: Walk<'a>,
}

/// The parts of a record that compaction needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keyed<'a> {
    /// Offset since the batch's base offset.
    pub offset_delta: i64,
    /// Its key, None if that is null.
    pub key: Option<&'a [u8]>,
    /// Whether it has a value; without one it is a tombstone.
    pub has_value: bool,
}

/// What remains of a batch after filtering.
#[derive(Clone, Debug, PartialEq)]
pub enum Filtered {
    /// All records remain, so the batch is unchanged.
    Whole,
    /// Some records remain, in a batch with the same offsets, producer, sequences and codec.
    Part(RecordBatch),
    /// No record remains.
    Nothing,
}

impl<'a> Walk<'a> {
    /// Reads the next record. Returns `None` if it is malformed.
    pub fn record(&mut self) -> Option<Record<'a>> {
        let length = usize::try_from(take_signed(&mut self.0)?).ok()?;
        let mut record = Walk(self.take(length)?);
        // Skip the record's attributes, which Kafka does not use.
        record.take(1)?;
        let (timestamp_delta, offset_delta) = (take_signed(&mut record.0)?, take_signed(&mut record.0)?);
        Some(Record { timestamp_delta, offset_delta, rest: record })
    }

    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }

    /// Reads length-prefixed bytes. A negative length means null.
    pub(crate) fn sized(&mut self) -> Option<Option<&'a [u8]>> {
        let length = take_signed(&mut self.0)?;
        if length < 0 { Some(None) } else { self.take(usize::try_from(length).ok()?).map(Some) }
    }
}

impl<'a> Record<'a> {
    /// Returns the value of the last header with this name, `Some(None)` if there is none, or `None` if the record is
    /// malformed.
    pub fn header(mut self, name: &str) -> Option<Option<&'a [u8]>> {
        self.rest.sized()?;
        self.rest.sized()?;
        let mut found = None;
        for _ in 0..take_signed(&mut self.rest.0)? {
            let (named, value) = (self.rest.sized()??, self.rest.sized()?);
            if named == name.as_bytes() {
                found = value;
            }
        }
        self.rest.0.is_empty().then_some(found)
    }

    /// Returns the record's key and whether it has a value, or `None` if the record is malformed.
    pub fn keyed(mut self) -> Option<Keyed<'a>> {
        let (key, value) = (self.rest.sized()?, self.rest.sized()?);
        Some(Keyed { offset_delta: self.offset_delta, key, has_value: value.is_some() })
    }
}

/// Calls `visit` for every record, with its byte range and timestamp.
///
/// # Errors
/// If the records do not follow Kafka's format, or their offsets do not ascend within the batch.
fn each(
    batch: &RecordBatch,
    records: &[u8],
    mut visit: impl FnMut(Keyed<'_>, std::ops::Range<usize>, i64),
) -> Result<(), KeysFault> {
    let (mut rest, mut last) = (Walk(records), -1);
    for _ in 0..batch.record_count() {
        let from = records.len() - rest.0.len();
        let record = rest.record().ok_or(KeysFault::Malformed)?;
        let timestamp = batch.base_timestamp().wrapping_add(record.timestamp_delta);
        let keyed = record.keyed().ok_or(KeysFault::Malformed)?;
        if keyed.offset_delta <= last || keyed.offset_delta > i64::from(batch.last_offset_delta()) {
            return Err(KeysFault::Malformed);
        }
        last = keyed.offset_delta;
        visit(keyed, from..records.len() - rest.0.len(), timestamp);
    }
    if rest.0.is_empty() { Ok(()) } else { Err(KeysFault::Malformed) }
}

/// Calls `visit` with the key of every record.
///
/// # Errors
/// If the records cannot be read, or decompress to more than `bytes_max`. Some may have been visited by then.
pub fn each_key(batch: &RecordBatch, bytes_max: usize, mut visit: impl FnMut(Keyed<'_>)) -> Result<(), KeysFault> {
    let records = unpacked_whole(batch, bytes_max).map_err(|_| KeysFault::Malformed)?.ok_or(KeysFault::TooLarge)?;
    each(batch, &records, |keyed, _, _| visit(keyed))
}

/// Filters a batch, keeping the records for which `keep` returns true. The base timestamp stays, so no record's bytes
/// change. The greatest timestamp becomes that of the remaining records.
///
/// # Errors
/// If the records cannot be read, or decompress to more than `bytes_max`.
pub fn sift(
    batch: &RecordBatch,
    bytes_max: usize,
    mut keep: impl FnMut(Keyed<'_>) -> bool,
) -> Result<Filtered, KeysFault> {
    let records = unpacked_whole(batch, bytes_max).map_err(|_| KeysFault::Malformed)?.ok_or(KeysFault::TooLarge)?;
    let (mut kept, mut greatest) = (Vec::new(), i64::MIN);
    each(batch, &records, |keyed, bytes, timestamp| {
        if keep(keyed) {
            kept.push(&records[bytes]);
            greatest = greatest.max(timestamp);
        }
    })?;
    let count = i32::try_from(kept.len()).map_err(|_| KeysFault::Malformed)?;
    if count == batch.record_count() {
        return Ok(Filtered::Whole);
    }
    if kept.is_empty() {
        return Ok(Filtered::Nothing);
    }
    let compressed = packed_like(batch, &kept.concat()).map_err(|_| KeysFault::Malformed)?;
    // With LogAppendTime the batch's greatest timestamp is that of every record.
    let greatest = if batch.is_log_append_time() { batch.max_timestamp() } else { greatest };
    Ok(Filtered::Part(batch.with_records(count, greatest, &compressed)))
}

/// Why the keys of a batch cannot be extracted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeysFault {
    /// The records do not follow Kafka's format, or their offset deltas do not count up.
    #[error("the records do not follow Kafka's record format")]
    Malformed,
    /// The batch has too many records, or decompresses to too many bytes.
    #[error("the batch is too large to look for keys")]
    TooLarge,
}

#[cfg(test)]
pub mod sample;
#[cfg(test)]
mod tests;
