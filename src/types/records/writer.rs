//! Writes the records of a batch (Kafka's `DefaultRecord`), without an allocation per record.
//!
//! The types of `kafka_protocol` keep headers in a map, which loses all but one of those with the same name.

use bytes::BufMut;

use super::Walk;
use crate::types::RecordBatch;
use crate::types::checksum::crc32c;
use crate::types::codec::{self, CodecChoice};
use crate::types::record_batch::{HEADER_BYTES, LENGTH_PREFIX_BYTES, TRANSACTIONAL_BIT};
use crate::types::varint::{put_signed, put_sized, signed_len, take_signed};

/// The encoding of an empty list of headers.
const NO_HEADERS: &[u8] = &[0];

/// What a producer chooses of a record. `None` is null.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Content<'a> {
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    /// The headers as the record stores them, with their count in front.
    pub(crate) encoded_headers: &'a [u8],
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
    pub(crate) fn size_bytes(&self) -> usize {
        self.key.map_or(0, <[u8]>::len) + self.value.map_or(0, <[u8]>::len) + self.encoded_headers.len()
    }
}

/// Encodes headers for [`Content`].
pub(crate) fn encode_headers(headers: &[(Vec<u8>, Option<Vec<u8>>)]) -> Vec<u8> {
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
pub(crate) struct Origin {
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub sequence: i32,
    /// The timestamp of the first record.
    pub timestamp: i64,
    pub codec: i16,
    pub is_transactional: bool,
}

impl Origin {
    /// Returns the fields of an uncompressed batch that a producer without idempotence writes at that time.
    pub fn anonymous(timestamp: i64) -> Self {
        Self { producer_id: -1, producer_epoch: -1, sequence: -1, timestamp, codec: 0, is_transactional: false }
    }
}

/// A batch that is being filled.
#[derive(Debug)]
pub(crate) struct Builder {
    /// Space for the header, then the records.
    bytes: Vec<u8>,
    count: i32,
    /// How much later than the first record the latest is.
    latest_after_ms: i64,
}

impl Default for Builder {
    fn default() -> Self {
        Self { bytes: vec![0; HEADER_BYTES], count: 0, latest_after_ms: 0 }
    }
}

impl Builder {
    /// Appends a record with the timestamp of the first.
    pub fn push(&mut self, content: Content<'_>) {
        self.push_after(0, content);
    }

    /// Appends a record whose timestamp is that much later than the first one's.
    pub fn push_after(&mut self, after_ms: i64, content: Content<'_>) {
        let length_of = |bytes: Option<&[u8]>| signed_len(bytes.map_or(-1, |bytes| bytes.len() as i64));
        let lengths =
            signed_len(after_ms) + signed_len(self.count.into()) + length_of(content.key) + length_of(content.value);
        put_signed(&mut self.bytes, (1 + lengths + content.size_bytes()) as i64);
        // No attributes.
        self.bytes.push(0);
        put_signed(&mut self.bytes, after_ms);
        put_signed(&mut self.bytes, self.count.into());
        put_sized(&mut self.bytes, content.key);
        put_sized(&mut self.bytes, content.value);
        self.bytes.extend_from_slice(content.encoded_headers);
        self.count += 1;
        self.latest_after_ms = self.latest_after_ms.max(after_ms);
    }

    /// Returns the size of the batch before compression.
    pub(crate) fn size_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Compresses the records and writes the header.
    ///
    /// # Errors
    /// If the codec fails, or the batch has 2 GiB or more.
    pub fn finish(self, origin: Origin) -> Result<RecordBatch, String> {
        let Self { mut bytes, count, latest_after_ms } = self;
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
        header.put_i16(if origin.is_transactional { origin.codec | TRANSACTIONAL_BIT } else { origin.codec });
        header.put_i32(count - 1);
        header.put_i64(origin.timestamp);
        header.put_i64(origin.timestamp.saturating_add(latest_after_ms));
        header.put_i64(origin.producer_id);
        header.put_i16(origin.producer_epoch);
        header.put_i32(if origin.producer_id < 0 { -1 } else { origin.sequence });
        header.put_i32(count);
        let crc = crc32c(&bytes[21..]);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
        Ok(RecordBatch::stored(bytes.into()))
    }
}
