//! Writes and reads the records of a batch (Kafka's `DefaultRecord`), without an allocation per record.
//!
//! The types of `kafka_protocol` keep headers in a map, which loses all but one of those with the same name.

use bytes::{BufMut, Bytes};

use crate::types::RecordBatch;
use crate::types::checksum::crc32c;
use crate::types::codec::{self, CodecChoice};
use crate::types::record_batch::{HEADER_BYTES, LENGTH_PREFIX_BYTES};
use crate::types::records::Walk;
use crate::types::varint::{put_signed, put_sized, signed_len, take_signed};

/// Size limit of a batch's decompressed records.
const DECOMPRESSED_BYTES_MAX: usize = 1 << 30;
/// The encoding of an empty list of headers.
const NO_HEADERS: &[u8] = &[0];

/// What a producer chooses of a record. `None` is null.
#[derive(Clone, Copy, Debug)]
pub struct Content<'a> {
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    /// The headers as the record stores them, with their count in front.
    pub(super) encoded_headers: &'a [u8],
}

impl<'a> Content<'a> {
    /// Returns a record without key and headers.
    pub fn of_value(value: &'a [u8]) -> Self {
        Self { key: None, value: Some(value), encoded_headers: NO_HEADERS }
    }

    /// Returns the name and value of each header, in order.
    pub fn headers(&self) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + use<'a> {
        let mut rest = Walk(self.encoded_headers);
        let count = take_signed(&mut rest.0).unwrap_or(0);
        (0..count).map_while(move |_| Some((rest.sized()??, rest.sized()?)))
    }

    /// Returns the bytes of key, value and headers.
    pub(super) fn size_bytes(&self) -> usize {
        self.key.map_or(0, <[u8]>::len) + self.value.map_or(0, <[u8]>::len) + self.encoded_headers.len()
    }
}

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

/// Encodes headers for [`Content`].
pub(super) fn encode_headers(headers: &[(Vec<u8>, Option<Vec<u8>>)]) -> Vec<u8> {
    let mut out = Vec::new();
    put_signed(&mut out, headers.len() as i64);
    for (name, value) in headers {
        put_sized(&mut out, Some(name));
        put_sized(&mut out, value.as_deref());
    }
    out
}

/// The fields of a batch's header that the producer chooses.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub sequence: i32,
    /// The timestamp of every record.
    pub timestamp: i64,
    pub codec: i16,
}

impl Origin {
    /// Returns the fields of an uncompressed batch that a producer without idempotence writes now.
    pub fn anonymous() -> Self {
        Self { producer_id: -1, producer_epoch: -1, sequence: -1, timestamp: super::now_ms(), codec: 0 }
    }
}

/// A batch that is being filled.
#[derive(Debug)]
pub struct Builder {
    /// Space for the header, then the records.
    bytes: Vec<u8>,
    count: i32,
}

impl Default for Builder {
    fn default() -> Self {
        Self { bytes: vec![0; HEADER_BYTES], count: 0 }
    }
}

impl Builder {
    /// Appends a record.
    pub fn push(&mut self, content: Content<'_>) {
        let length_of = |bytes: Option<&[u8]>| signed_len(bytes.map_or(-1, |bytes| bytes.len() as i64));
        let lengths = signed_len(self.count.into()) + length_of(content.key) + length_of(content.value);
        put_signed(&mut self.bytes, (2 + lengths + content.size_bytes()) as i64);
        // No attributes, and a timestamp delta of 0.
        self.bytes.extend_from_slice(&[0, 0]);
        put_signed(&mut self.bytes, self.count.into());
        put_sized(&mut self.bytes, content.key);
        put_sized(&mut self.bytes, content.value);
        self.bytes.extend_from_slice(content.encoded_headers);
        self.count += 1;
    }

    /// Returns the size of the batch before compression.
    pub(super) fn size_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Compresses the records and writes the header.
    ///
    /// # Errors
    /// If the codec fails, or the batch has 2 GiB or more.
    pub fn finish(self, origin: Origin) -> Result<RecordBatch, String> {
        let Self { mut bytes, count } = self;
        if origin.codec != 0 {
            let compressed = codec::packed(CodecChoice { codec: origin.codec, level: None }, &bytes[HEADER_BYTES..]);
            bytes.truncate(HEADER_BYTES);
            bytes.extend_from_slice(&compressed.map_err(|error| format!("compression failed: {error}"))?);
        }
        let length = i32::try_from(bytes.len() - LENGTH_PREFIX_BYTES).map_err(|_| "the batch is too large")?;
        let mut header = &mut bytes[8..HEADER_BYTES];
        header.put_i32(length);
        // The leader epoch, the magic byte, and space for the checksum.
        header.put_i32(-1);
        header.put_i8(2);
        header.put_u32(0);
        header.put_i16(origin.codec);
        header.put_i32(count - 1);
        header.put_i64(origin.timestamp);
        header.put_i64(origin.timestamp);
        header.put_i64(origin.producer_id);
        header.put_i16(origin.producer_epoch);
        header.put_i32(if origin.producer_id < 0 { -1 } else { origin.sequence });
        header.put_i32(count);
        let crc = crc32c(&bytes[21..]);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
        Ok(RecordBatch::stored(bytes.into()))
    }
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
    fn another_decoder_reads_lengths_on_both_sides_of_each_varint_boundary() {
        let values = [0, 1, 56, 57, 58, 63, 64, 8_191, 8_192].map(|length| vec![7; length]);
        let values: Vec<&Vec<u8>> = values.iter().cycle().take(70).collect();
        let mut builder = Builder::default();
        values.iter().for_each(|value| builder.push(Content::of_value(value)));
        let batch = builder.finish(Origin::anonymous()).unwrap();
        let decoded = RecordBatchDecoder::decode(&mut batch.bytes().clone()).unwrap().records;
        assert!(decoded.iter().map(|record| record.value.as_ref().unwrap()).eq(values));
    }

    #[test]
    fn a_fetch_yields_whole_batches_only() {
        let mut builder = Builder::default();
        builder.push(Content::of_value(b"a"));
        let one = builder.finish(Origin::anonymous()).unwrap();
        let mut bytes = Bytes::from([one.bytes(), &one.bytes()[..30]].concat());
        assert_eq!((take_batch(&mut bytes), take_batch(&mut bytes)), (Ok(Some(one.clone())), Ok(None)));
        let mut damaged = one.bytes().to_vec();
        damaged[HEADER_BYTES] ^= 1;
        assert!(take_batch(&mut damaged.into()).unwrap_err().contains("checksum"));
    }
}
