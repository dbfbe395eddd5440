//! Builds record batches with a header `id`, for tests in any module.

use bytes::{BufMut, BytesMut};

use crate::types::RecordBatch;
use crate::types::codec::packed_like;
use crate::types::record_batch::{self, HEADER_BYTES};
use crate::types::varint::{put_signed, put_sized};

/// The header's name.
pub const HEADER: &str = "id";

/// One record: its number in the batch is its offset delta and, in milliseconds, its timestamp delta.
pub fn record(delta: i64, value: &[u8], headers: &[(&str, Option<&[u8]>)]) -> Vec<u8> {
    let mut body = vec![0];
    put_signed(&mut body, delta);
    put_signed(&mut body, delta);
    put_sized(&mut body, Some(b"key"));
    put_sized(&mut body, Some(value));
    put_signed(&mut body, headers.len() as i64);
    for (name, header) in headers {
        put_sized(&mut body, Some(name.as_bytes()));
        put_sized(&mut body, *header);
    }
    let mut out = Vec::new();
    put_signed(&mut out, body.len() as i64);
    out.extend(body);
    out
}

/// Builds a batch of these records, compressed with `codec`.
pub fn batch_of(
    producer: (i64, i16),
    sequence: i32,
    transactional: bool,
    codec: i16,
    records: &[Vec<u8>],
) -> RecordBatch {
    let plain = record_batch::sample::batch(producer, sequence, records.len() as i32, transactional, b"");
    let mut header = BytesMut::from(&plain.bytes()[..]);
    (&mut header[21..23]).put_i16(plain.attributes() | codec);
    let like = RecordBatch::stored(header.freeze());
    let packed = packed_like(&like, &records.concat()).expect("a codec that is known");
    let count = records.len() as i32;
    like.with_records(count, 1_000 + i64::from(count) - 1, &packed)
}

/// A batch with a record for each id, `-` for one without the header; each record's value is its id.
pub fn batch(producer: (i64, i16), sequence: i32, transactional: bool, codec: i16, ids: &[&str]) -> RecordBatch {
    let one = |(delta, id): (i64, &&str)| {
        let header: &[(&str, Option<&[u8]>)] = &[("trace", Some(b"t")), (HEADER, Some(id.as_bytes()))];
        record(delta, id.as_bytes(), if *id == "-" { &[] } else { header })
    };
    let records: Vec<Vec<u8>> = (0..).zip(ids).map(one).collect();
    batch_of(producer, sequence, transactional, codec, &records)
}

/// The ids that a batch holds, with their offset deltas.
pub fn ids(batch: &RecordBatch) -> Vec<(i64, String)> {
    if batch.bytes().len() == HEADER_BYTES {
        return Vec::new();
    }
    let records = crate::types::codec::unpacked_whole(batch, 1 << 20).expect("it unpacks").expect("it is small");
    let mut walk = crate::types::records::Walk(&records);
    let one = |_| {
        let record = walk.record().expect("a record");
        let delta = record.offset_delta;
        let id = record.header(HEADER).expect("well-formed").unwrap_or(b"-");
        (delta, String::from_utf8_lossy(id).into_owned())
    };
    (0..batch.record_count()).map(one).collect()
}
