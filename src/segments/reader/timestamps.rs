//! Reads the record timestamps inside a batch, so that time queries find the exact record.
//!
//! It decompresses the batch as a stream, like Kafka's `DefaultRecordBatch.streamingIterator`, and decodes only each
//! record's length, attributes, timestamp delta and offset delta. [`UNPACKED_BYTES_MAX`] limits the time spent on a
//! batch that decompresses to gigabytes. Memory use is what the codec decompresses at once.

use std::io::{self, BufRead, BufReader, Read};

use crate::config::limits::{UNPACKED_BLOCK_BYTES_MAX, UNPACKED_BYTES_MAX};
use crate::types::codec::{malformed, unpacked};
use crate::types::{RecordBatch, varint};

/// Returns (timestamp, offset delta) of the first record whose delta is at least `from` and whose timestamp satisfies
/// `wanted`.
///
/// With LogAppendTime every record has the batch's greatest timestamp.
pub(in crate::segments) fn first_where(
    batch: &RecordBatch,
    from: i64,
    wanted: impl Fn(i64) -> bool,
) -> io::Result<Option<(i64, i64)>> {
    if batch.is_log_append_time() {
        let timestamp = batch.max_timestamp();
        let delta = from.max(0);
        let there = delta <= i64::from(batch.last_offset_delta());
        return Ok((there && wanted(timestamp)).then_some((timestamp, delta)));
    }
    let mut found = None;
    walk(batch, |timestamp, delta| {
        found = (delta >= from && wanted(timestamp)).then_some((timestamp, delta));
        found.is_none()
    })?;
    Ok(found)
}

/// Returns the greatest timestamp of the records whose offset delta is at least `from`, if there are any.
pub(super) fn greatest_from(batch: &RecordBatch, from: i64) -> io::Result<Option<i64>> {
    if batch.is_log_append_time() {
        return Ok(Some(batch.max_timestamp()));
    }
    let mut greatest = None;
    walk(batch, |timestamp, delta| {
        if delta >= from {
            greatest = greatest.max(Some(timestamp));
        }
        true
    })?;
    Ok(greatest)
}

/// Calls `visit` with the timestamp and offset delta of each record, until it returns false.
fn walk(batch: &RecordBatch, mut visit: impl FnMut(i64, i64) -> bool) -> io::Result<()> {
    let mut records = BufReader::new(unpacked(batch, UNPACKED_BLOCK_BYTES_MAX)?.take(UNPACKED_BYTES_MAX));
    for _ in 0..batch.record_count() {
        let size = u64::try_from(read_signed(&mut records)?.0).map_err(|_| malformed())?;
        // Kafka defines no record attributes.
        read_byte(&mut records)?;
        let (timestamp_delta, timestamp_bytes) = read_signed(&mut records)?;
        let (offset_delta, offset_bytes) = read_signed(&mut records)?;
        let timestamp = batch.base_timestamp().wrapping_add(timestamp_delta);
        if !visit(timestamp, offset_delta) {
            return Ok(());
        }
        let rest = size.checked_sub(1 + timestamp_bytes + offset_bytes).ok_or_else(malformed)?;
        skip(&mut records, rest)?;
    }
    Ok(())
}

/// Reads a zigzag varint of up to 64 bits (protobuf's sint64). Returns it with its length in bytes.
fn read_signed(from: &mut impl Read) -> io::Result<(i64, u64)> {
    let mut bytes = 0;
    let raw = varint::read(varint::LONG_BYTES_MAX, || read_byte(from).inspect(|_| bytes += 1), malformed)?;
    Ok((varint::unzigzag(raw), bytes))
}

fn read_byte(from: &mut impl Read) -> io::Result<u8> {
    let mut byte = [0];
    from.read_exact(&mut byte).map(|()| byte[0])
}

fn skip(from: &mut impl BufRead, mut count: u64) -> io::Result<()> {
    while count > 0 {
        let there = from.fill_buf()?.len();
        if there == 0 {
            return Err(malformed());
        }
        let step = there.min(usize::try_from(count).unwrap_or(usize::MAX));
        from.consume(step);
        count -= step as u64;
    }
    Ok(())
}
