//! Builds batches for tests in any module, with a real header and CRC but opaque records.

use super::*;

/// Returns the same batch as a client like kafkajs would encode it `later_ms` later.
pub fn stamped_later(batch: &RecordBatch, later_ms: i64) -> RecordBatch {
    let mut out = BytesMut::from(&batch.bytes()[..]);
    (&mut out[BASE_TIMESTAMP_AT..]).put_i64(batch.base_timestamp() + later_ms);
    (&mut out[BASE_TIMESTAMP_AT + 8..]).put_i64(batch.max_timestamp() + later_ms);
    let crc = crc32c(&out[ATTRIBUTES_AT..]);
    (&mut out[CRC_AT..ATTRIBUTES_AT]).put_u32(crc);
    RecordBatch::check(out.freeze()).expect("the sample is a valid batch")
}

/// Builds a batch of `count` records that starts at `sequence`. `body` stands in for the records.
pub fn batch(producer: (i64, i16), sequence: i32, count: i32, transactional: bool, body: &[u8]) -> RecordBatch {
    let mut out = BytesMut::new();
    out.put_i64(0);
    out.put_i32((HEADER_BYTES - LENGTH_PREFIX_BYTES + body.len()) as i32);
    out.put_i32(-1);
    out.put_i8(2);
    out.put_u32(0);
    out.put_i16(if transactional { TRANSACTIONAL_BIT } else { 0 });
    out.put_i32(count - 1);
    out.put_i64(1_000);
    out.put_i64(1_000 + i64::from(count) - 1);
    out.put_i64(producer.0);
    out.put_i16(producer.1);
    out.put_i32(sequence);
    out.put_i32(count);
    out.put_slice(body);
    let crc = crc32c(&out[ATTRIBUTES_AT..]);
    (&mut out[CRC_AT..ATTRIBUTES_AT]).put_u32(crc);
    RecordBatch::check(out.freeze()).expect("the sample is a valid batch")
}
