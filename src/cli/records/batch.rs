//! Reads the batches of a fetch and their records, without an allocation per record.

use bytes::Bytes;

use crate::types::checksum::crc32c;
use crate::types::record_batch::{HEADER_BYTES, LENGTH_PREFIX_BYTES};
use crate::types::records::Walk;
pub(in crate::cli) use crate::types::records::writer::{Builder, Content, Origin, encode_headers};
use crate::types::{RecordBatch, codec};

/// Size limit of a batch's decompressed records.
const DECOMPRESSED_BYTES_MAX: usize = 1 << 30;

/// A stored record.
#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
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
pub(super) fn take_batch(bytes: &mut Bytes) -> Result<Option<RecordBatch>, String> {
    let Some(&[.., a, b, c, d]) = bytes.first_chunk::<LENGTH_PREFIX_BYTES>() else { return Ok(None) };
    let size = LENGTH_PREFIX_BYTES + u32::from_be_bytes([a, b, c, d]) as usize;
    if size > bytes.len() {
        return Ok(None);
    }
    if size < HEADER_BYTES || bytes[16] != 2 {
        return Err("a batch does not have Kafka's format 2".to_owned());
    }
    let batch = RecordBatch::stored(bytes.split_to(size));
    if crc32c(&batch.bytes()[21..]) != batch.crc() {
        return Err("the checksum of a batch does not match".to_owned());
    }
    Ok(Some(batch))
}

/// Calls `visit` with each record of a batch that starts at `base_offset`.
///
/// # Errors
/// If the records are malformed. Some may have been visited by then.
pub(super) fn each_record(
    (topic, partition): (&str, i32),
    batch: &RecordBatch,
    base_offset: i64,
    mut visit: impl FnMut(&Record<'_>),
) -> Result<(), String> {
    let records = codec::unpacked_whole(batch, DECOMPRESSED_BYTES_MAX).map_err(|error| error.to_string())?;
    let records = records.ok_or("a batch decompresses to more than 1 GiB")?;
    let mut rest = Walk(&records);
    for _ in 0..batch.record_count() {
        let (timestamp_delta, offset_delta, content) =
            next_record(&mut rest).ok_or_else(|| codec::malformed().to_string())?;
        let created = batch.base_timestamp().wrapping_add(timestamp_delta);
        let timestamp = if batch.is_log_append_time() { batch.max_timestamp() } else { created };
        visit(&Record { topic, partition, offset: base_offset.wrapping_add(offset_delta), timestamp, content, batch });
    }
    Ok(())
}

/// Reads a record's timestamp delta, offset delta and content. Returns `None` if it is malformed.
fn next_record<'a>(records: &mut Walk<'a>) -> Option<(i64, i64, Content<'a>)> {
    let mut record = records.record()?;
    let (key, value) = (record.rest.sized()?, record.rest.sized()?);
    Some((record.timestamp_delta, record.offset_delta, Content { key, value, encoded_headers: record.rest.0 }))
}

#[cfg(test)]
mod tests {
    use kafka_protocol::records::RecordBatchDecoder;

    use super::*;

    #[test]
    fn cli_built_batches_decode_with_value_lengths_at_each_varint_boundary() {
        let values = [0, 1, 56, 57, 58, 63, 64, 8_191, 8_192].map(|length| vec![7; length]);
        let values: Vec<&Vec<u8>> = values.iter().cycle().take(70).collect();
        let mut builder = Builder::default();
        values.iter().for_each(|value| builder.push(Content::of_value(value)));
        let batch = builder.finish(Origin::anonymous(0)).unwrap();
        let decoded = RecordBatchDecoder::decode(&mut batch.bytes().clone()).unwrap().records;
        assert!(decoded.iter().map(|record| record.value.as_ref().unwrap()).eq(values));
    }

    #[test]
    fn the_cli_decodes_only_complete_and_intact_batches_of_a_fetch() {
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
