//! Builds batches of keys and values, for tests in any module.

use bytes::{BufMut, BytesMut};

use crate::types::RecordBatch;
use crate::types::codec::packed_like;
use crate::types::record_batch;
use crate::types::varint::{put_signed, put_sized};

/// A key and a value; None is null.
pub type Pair<'a> = (Option<&'a str>, Option<&'a str>);

/// A batch of these records, each a millisecond after the one before, the first at `time_ms`.
pub fn batch(time_ms: i64, codec: i16, pairs: &[Pair<'_>]) -> RecordBatch {
    let mut records = Vec::new();
    for (delta, (key, value)) in (0..).zip(pairs) {
        let mut body = vec![0];
        put_signed(&mut body, delta);
        put_signed(&mut body, delta);
        put_sized(&mut body, key.map(str::as_bytes));
        put_sized(&mut body, value.map(str::as_bytes));
        put_signed(&mut body, 0);
        put_signed(&mut records, body.len() as i64);
        records.extend(body);
    }
    let count = pairs.len() as i32;
    let plain = record_batch::sample::batch((-1, -1), -1, count, false, b"");
    let mut header = BytesMut::from(&plain.bytes()[..]);
    (&mut header[21..23]).put_i16(plain.attributes() | codec);
    (&mut header[27..35]).put_i64(time_ms);
    let like = RecordBatch::stored(header.freeze());
    let packed = packed_like(&like, &records).expect("a codec that is known");
    like.with_records(count, time_ms + i64::from(count) - 1, &packed)
}

/// (offset delta, key, value) of all records of a batch; null is `-`.
pub fn pairs(batch: &RecordBatch) -> Vec<(i64, String, String)> {
    let records = crate::types::codec::unpacked_whole(batch, 1 << 20).expect("it unpacks").expect("it is small");
    let mut walk = super::Walk(&records);
    let text = |bytes: Option<&[u8]>| bytes.map_or("-".into(), |bytes| String::from_utf8_lossy(bytes).into_owned());
    let one = |_| {
        let mut record = walk.record().expect("a record");
        let delta = record.offset_delta;
        let (key, value) = (record.rest.sized().expect("a key"), record.rest.sized().expect("a value"));
        (delta, text(key), text(value))
    };
    (0..batch.record_count()).map(one).collect()
}
