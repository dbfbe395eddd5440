//! Reads the batches of a fetch and their records, without an allocation per record.
//!
//! Compressed records are read as a stream, so a reader holds one record, whatever its batch decompresses to.

use std::io::{self, BufReader, Read};

use bytes::Bytes;

use super::Walk;
use super::aborted::AbortedFilter;
use super::writer::Content;
use crate::types::checksum::crc32c;
use crate::types::record_batch::{HEADER_BYTES, LENGTH_PREFIX_BYTES};
use crate::types::{RecordBatch, codec, varint};

/// The limit on a decompressed record for a reader that need not save memory.
pub(crate) const RECORD_BYTES_MAX: usize = 1 << 30;

/// A stored record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Record<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub offset: i64,
    pub timestamp: i64,
    pub content: Content<'a>,
    /// The batch that holds the record.
    pub batch: &'a RecordBatch,
}

/// Takes the first batch from the records of a fetch. Returns `None` if no whole batch is left.
///
/// # Errors
/// If the batch is damaged or has an old format.
pub(crate) fn take_batch(bytes: &mut Bytes) -> Result<Option<RecordBatch>, String> {
    let Some(size) = first_size(bytes) else { return Ok(None) };
    if size < HEADER_BYTES || bytes[16] != 2 {
        return Err("a batch does not have Kafka's format 2".to_owned());
    }
    let batch = RecordBatch::stored(bytes.split_to(size));
    if crc32c(&batch.bytes()[21..]) != batch.crc() {
        return Err("the checksum of a batch does not match".to_owned());
    }
    Ok(Some(batch))
}

/// Takes the first of some batches that the segments have verified. Returns `None` if no whole batch is left.
pub(crate) fn take_stored(bytes: &mut Bytes) -> Option<RecordBatch> {
    first_size(bytes).filter(|size| *size >= HEADER_BYTES).map(|size| RecordBatch::stored(bytes.split_to(size)))
}

/// Returns whether any batch of a fetch is compressed. It reads only their headers.
pub(crate) fn any_compressed(batches: &Bytes) -> bool {
    let mut rest = batches.clone();
    std::iter::from_fn(|| take_stored(&mut rest)).any(|batch| batch.codec() != 0)
}

/// Returns the size of the first batch, if it is whole.
fn first_size(batches: &[u8]) -> Option<usize> {
    let &[.., a, b, c, d] = batches.first_chunk::<LENGTH_PREFIX_BYTES>()?;
    Some(LENGTH_PREFIX_BYTES + u32::from_be_bytes([a, b, c, d]) as usize).filter(|size| *size <= batches.len())
}

/// Passes the records of one partition's fetch to `take`, from the offset `next` on, until it returns false. `next`
/// moves past each record that was taken, and past markers, aborted batches and the offsets that compaction has
/// emptied.
///
/// # Errors
/// If a batch is damaged, or a wanted record or a snappy block decompresses to more than `bytes_max`.
pub(crate) fn read_from(
    place: (&str, i32),
    mut batches: Bytes,
    aborted: &mut AbortedFilter,
    next: &mut i64,
    bytes_max: usize,
    mut take: impl FnMut(&Record<'_>) -> bool,
) -> Result<(), String> {
    while let Some(batch) = take_batch(&mut batches)? {
        // A batch is returned whole, so it may start before the requested offset.
        let offsets = (batch.base_offset(), *next);
        let advance = |record: &Record<'_>| take(record).then(|| *next = record.offset + 1).is_some();
        let has_records = !aborted.hides(&batch) && batch.record_count() > 0;
        if has_records && !walk(place, &batch, offsets, bytes_max, advance).map_err(|it| describe(&it, bytes_max))? {
            break;
        }
        *next = (*next).max(batch.base_offset().saturating_add(i64::from(batch.last_offset_delta()) + 1));
    }
    Ok(())
}

/// Calls `visit` with each record of a batch that starts at `base_offset`.
///
/// # Errors
/// If the records are malformed. Some may have been visited by then.
pub(crate) fn each_record(
    place: (&str, i32),
    batch: &RecordBatch,
    base_offset: i64,
    mut visit: impl FnMut(&Record<'_>),
) -> Result<(), String> {
    let all = walk(place, batch, (base_offset, i64::MIN), RECORD_BYTES_MAX, |record| {
        visit(record);
        true
    });
    all.map(drop).map_err(|error| describe(&error, RECORD_BYTES_MAX))
}

fn describe(error: &io::Error, bytes_max: usize) -> String {
    match error.kind() {
        io::ErrorKind::FileTooLarge => {
            format!("a record or a snappy block decompresses to more than {} MiB", bytes_max >> 20)
        }
        io::ErrorKind::UnexpectedEof => codec::malformed().to_string(),
        _ => error.to_string(),
    }
}

/// Passes a batch's records from the offset `from` on to `take`. Returns whether it took them all.
fn walk(
    (topic, partition): (&str, i32),
    batch: &RecordBatch,
    (base_offset, from): (i64, i64),
    bytes_max: usize,
    mut take: impl FnMut(&Record<'_>) -> bool,
) -> io::Result<bool> {
    let mut stream = (batch.codec() != 0).then(|| codec::unpacked(batch, bytes_max).map(BufReader::new)).transpose()?;
    let (mut plain, mut buffer) = (Walk(&batch.bytes()[HEADER_BYTES..]), Vec::new());
    for _ in 0..batch.record_count() {
        let mut record = match &mut stream {
            Some(stream) => decompress_record(stream, &mut buffer, from.saturating_sub(base_offset), bytes_max)?,
            None => plain.record().ok_or_else(codec::malformed)?,
        };
        let offset = base_offset.wrapping_add(record.offset_delta);
        if offset < from {
            continue;
        }
        let (key, value) = record.rest.sized().zip(record.rest.sized()).ok_or_else(codec::malformed)?;
        let content = Content { key, value, encoded_headers: record.rest.0 };
        let created = batch.base_timestamp().wrapping_add(record.timestamp_delta);
        let timestamp = if batch.is_log_append_time() { batch.max_timestamp() } else { created };
        if !take(&Record { topic, partition, offset, timestamp, content, batch }) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Reads a stream's next record into `buffer`. The content of one before `first_delta` is skipped, whatever its size.
fn decompress_record<'a>(
    stream: &mut impl Read,
    buffer: &'a mut Vec<u8>,
    first_delta: i64,
    bytes_max: usize,
) -> io::Result<super::Record<'a>> {
    let length = u64::try_from(read_signed(stream)?).map_err(|_| codec::malformed())?;
    let mut fields = stream.take(length);
    let _attributes = read_byte(&mut fields)?;
    let (timestamp_delta, offset_delta) = (read_signed(&mut fields)?, read_signed(&mut fields)?);
    buffer.clear();
    if offset_delta < first_delta {
        io::copy(&mut fields, &mut io::sink())?;
    } else if length > bytes_max as u64 {
        return Err(io::ErrorKind::FileTooLarge.into());
    } else {
        buffer.reserve_exact(length as usize);
        fields.read_to_end(buffer)?;
    }
    let record = super::Record { timestamp_delta, offset_delta, rest: Walk(buffer) };
    if fields.limit() == 0 { Ok(record) } else { Err(codec::malformed()) }
}

pub(super) fn read_byte(stream: &mut impl Read) -> io::Result<u8> {
    let mut byte = [0];
    stream.read_exact(&mut byte).map(|()| byte[0])
}

pub(super) fn read_signed(stream: &mut impl Read) -> io::Result<i64> {
    varint::read(varint::LONG_BYTES_MAX, || read_byte(stream), codec::malformed).map(varint::unzigzag)
}

#[cfg(test)]
mod tests {
    use super::super::writer::{Builder, Origin};
    use super::super::{Filtered, sample, sift};
    use super::*;

    /// Returns the offsets of at most `count` records from `next` on, and the position after them.
    fn read(batch: &RecordBatch, mut next: i64, count: usize) -> Result<(Vec<i64>, i64), String> {
        let mut offsets = Vec::new();
        let take = |record: &Record<'_>| (offsets.len() < count).then(|| offsets.push(record.offset)).is_some();
        read_from(("t", 0), batch.bytes().clone(), &mut AbortedFilter::default(), &mut next, 1 << 20, take)
            .map(|()| (offsets, next))
    }

    #[test]
    fn reading_starts_and_stops_inside_a_batch_and_passes_compacted_offsets_with_every_codec() {
        for codec in 0..=4 {
            let whole = sample::batch(0, codec, &[(Some("k"), Some("v")); 6]);
            let kept = sift(&whole, 1 << 20, |record| [0, 1, 3].contains(&record.offset_delta));
            let Ok(Filtered::Part(batch)) = kept else { panic!("{kept:?}") };
            assert_eq!(read(&batch, 1, 9), Ok((vec![1, 3], 6)));
            assert_eq!(read(&batch, 1, 1), Ok((vec![1], 2)));
            assert_eq!(read(&batch, 4, 9), Ok((vec![], 6)));
        }
    }

    #[test]
    fn a_record_beyond_the_limit_is_an_error_only_if_it_is_wanted() {
        let batch = sample::batch(0, codec::ZSTD, &[(None, Some(&"x".repeat(2 << 20))), (None, Some("v"))]);
        assert!(read(&batch, 0, 9).unwrap_err().contains("more than 1 MiB"));
        assert_eq!(read(&batch, 1, 9), Ok((vec![1], 2)));
    }

    #[test]
    fn the_record_reader_takes_only_complete_and_intact_batches_of_a_fetch() {
        let mut builder = Builder::default();
        builder.push(Content::of_value(b"a"));
        let one = builder.finish(Origin::anonymous(0)).unwrap();
        let mut bytes = Bytes::from([one.bytes(), &one.bytes()[..30]].concat());
        assert_eq!((take_batch(&mut bytes), take_batch(&mut bytes)), (Ok(Some(one.clone())), Ok(None)));
        let mut damaged = one.bytes().to_vec();
        damaged[HEADER_BYTES] ^= 1;
        assert!(take_batch(&mut damaged.into()).unwrap_err().contains("checksum"));
    }
}
