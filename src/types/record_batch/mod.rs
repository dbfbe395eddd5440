//! A view over one record batch v2 (magic 2), exactly as a client sent it.
//!
//! This file reads the 61-byte header; `records` reads the records after it. Layout (Kafka's
//! `DefaultRecordBatch`, offsets in bytes):
//!
//! ```text
//!  0 base offset        i64 |  8 batch length     i32 | 12 partition leader epoch i32 | 16 magic i8
//! 17 crc32c             u32 | 21 attributes       i16 | 23 last offset delta      i32
//! 27 base timestamp     i64 | 35 max timestamp    i64 | 43 producer id            i64
//! 51 producer epoch     i16 | 53 base sequence    i32 | 57 record count           i32 | 61 records
//! ```
//!
//! The CRC covers everything from `attributes` on, so base offset and leader epoch can be patched without it.

#[cfg(test)]
pub mod sample;
#[cfg(test)]
mod tests;

use crate::types::ProducerIdAndEpoch;
use crate::types::checksum::{crc32c, crc32c_append};
use bytes::{BufMut, Bytes, BytesMut};

/// Bytes of a batch's header, and so the minimum size of a batch.
pub const HEADER_BYTES: usize = 61;
/// Bytes that `batch length` does not count: the base offset and the length itself.
pub const LENGTH_PREFIX_BYTES: usize = 12;
/// The part of the header that the broker sets: base offset, length, leader epoch. Outside the CRC.
pub const PATCHED_BYTES: usize = 16;

const CRC_AT: usize = 17;
const ATTRIBUTES_AT: usize = 21;
const BASE_TIMESTAMP_AT: usize = 27;
const MAX_TIMESTAMP_AT: usize = 35;
const PRODUCER_ID_AT: usize = 43;
const COUNT_AT: usize = 57;
const CODEC_MASK: i16 = 0x07;
const LOG_APPEND_TIME_BIT: i16 = 0x08;
pub(super) const TRANSACTIONAL_BIT: i16 = 0x10;
const CONTROL_BIT: i16 = 0x20;

/// What is wrong with bytes that should be one record batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchFault {
    /// Shorter than a header, or than its length field.
    #[error("the batch is cut short")]
    Truncated,
    /// Bytes follow the batch: a produce request carries exactly one batch for a partition.
    #[error("more than one batch")]
    Trailing,
    /// Magic 0, 1 or beyond 2.
    #[error("magic {0} is not supported")]
    Magic(i8),
    /// The checksum does not match.
    #[error("the checksum does not match")]
    Crc,
    /// Counts, offset deltas or the codec contradict each other.
    #[error("the header contradicts itself")]
    Inconsistent,
}

/// One record batch with a complete header.
#[derive(Clone, PartialEq, Eq)]
pub struct RecordBatch {
    bytes: Bytes,
}

impl std::fmt::Debug for RecordBatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RecordBatch")
            .field("records", &self.record_count())
            .field("producer", &(self.producer_id(), self.producer_epoch(), self.base_sequence()))
            .field("bytes", &self.bytes.len())
            .finish()
    }
}

impl RecordBatch {
    /// Checks what a client sent: one batch, magic 2, CRC, counts and offset deltas.
    ///
    /// # Errors
    /// The first fault found, in the order in which Kafka's `LogValidator` would see it.
    pub fn check(bytes: Bytes) -> Result<Self, BatchFault> {
        if bytes.len() < PATCHED_BYTES + 1 {
            return Err(BatchFault::Truncated);
        }
        let magic = bytes[16] as i8;
        if magic != 2 {
            return Err(BatchFault::Magic(magic));
        }
        if bytes.len() < HEADER_BYTES {
            return Err(BatchFault::Truncated);
        }
        let batch = Self { bytes };
        let length = usize::try_from(batch.i32_at(8)).map_err(|_| BatchFault::Inconsistent)?;
        match (LENGTH_PREFIX_BYTES + length).cmp(&batch.bytes.len()) {
            std::cmp::Ordering::Greater => return Err(BatchFault::Truncated),
            std::cmp::Ordering::Less => return Err(BatchFault::Trailing),
            std::cmp::Ordering::Equal => {}
        }
        if crc32c(&batch.bytes[ATTRIBUTES_AT..]) != batch.crc() {
            return Err(BatchFault::Crc);
        }
        let count = batch.record_count();
        let codec = batch.attributes() & CODEC_MASK;
        if count < 1 || batch.last_offset_delta() != count - 1 || codec > 4 {
            return Err(BatchFault::Inconsistent);
        }
        Ok(batch)
    }

    /// Wraps bytes from an entry or a segment, which passed [`RecordBatch::check`] before they were stored.
    ///
    /// # Panics
    /// If the bytes are shorter than a header. Stored data has its own checksums, so this is a bug.
    pub fn stored(bytes: Bytes) -> Self {
        assert!(bytes.len() >= HEADER_BYTES, "a stored batch has a whole header");
        Self { bytes }
    }

    /// Builds the control batch that ends a transaction in a partition (Kafka's `EndTransactionMarker`).
    pub(crate) fn marker(producer: ProducerIdAndEpoch, is_commit: bool, now_ms: i64, coordinator_epoch: i32) -> Self {
        let mut header = BytesMut::with_capacity(HEADER_BYTES);
        header.put_bytes(0, PATCHED_BYTES);
        header.put_i8(2);
        header.put_u32(0);
        header.put_i16(TRANSACTIONAL_BIT | CONTROL_BIT);
        header.put_i32(0);
        header.put_i64(now_ms);
        header.put_i64(now_ms);
        header.put_i64(producer.producer_id);
        header.put_i16(producer.epoch);
        header.put_i32(-1);
        header.put_i32(1);
        // Lengths are zigzag varints. The key is a version and the type, and the value a version and the epoch.
        let mut record = vec![32, 0, 0, 0, 8, 0, 0, 0, u8::from(is_commit), 12, 0, 0];
        record.put_i32(coordinator_epoch);
        record.push(0);
        Self { bytes: header.freeze() }.with_records(1, now_ms, &record)
    }

    /// Builds a *filler*: a batch without records, timestamps or producer that takes this many offsets. It stores a gap
    /// of a mirror, so that offsets stay dense. No reader gets it, because several clients fail on such a batch.
    pub(crate) fn filler(offsets: i32) -> Self {
        let mut header = BytesMut::with_capacity(HEADER_BYTES);
        header.put_bytes(0, PATCHED_BYTES);
        header.put_i8(2);
        header.put_u32(0);
        header.put_i16(0);
        header.put_i32(offsets - 1);
        header.put_bytes(0xff, HEADER_BYTES - BASE_TIMESTAMP_AT);
        Self { bytes: header.freeze() }.with_records(0, -1, &[])
    }

    /// Returns whether a stored batch is a filler.
    pub(crate) fn is_filler(&self) -> bool {
        self.record_count() == 0
    }

    /// Returns a copy with another base offset.
    pub(crate) fn with_base_offset(&self, base_offset: i64) -> Self {
        Self { bytes: [&base_offset.to_be_bytes(), &self.bytes[8..]].concat().into() }
    }

    /// Returns the offsets of a batch that another broker has stored, unless its header contradicts itself. Such a
    /// batch may be a marker, and compaction may have removed some or all of its records.
    pub(crate) fn stored_offsets(&self) -> Option<std::ops::Range<i64>> {
        let (base, offsets) = (self.base_offset(), self.last_offset_delta().checked_add(1)?);
        let has_bytes = self.record_count() == 0 || !self.is_header_only();
        let is_valid = base >= 0 && offsets > 0 && (0..=offsets).contains(&self.record_count());
        (is_valid && has_bytes && self.codec() <= 4).then_some(base..base.checked_add(offsets.into())?)
    }

    /// Returns the batch's bytes.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Returns the size of the whole batch, including its header.
    pub fn size_bytes(&self) -> usize {
        self.bytes.len()
    }

    fn i16_at(&self, at: usize) -> i16 {
        i16::from_be_bytes([self.bytes[at], self.bytes[at + 1]])
    }

    fn i32_at(&self, at: usize) -> i32 {
        let mut raw = [0; 4];
        raw.copy_from_slice(&self.bytes[at..at + 4]);
        i32::from_be_bytes(raw)
    }

    fn i64_at(&self, at: usize) -> i64 {
        let mut raw = [0; 8];
        raw.copy_from_slice(&self.bytes[at..at + 8]);
        i64::from_be_bytes(raw)
    }

    /// Returns the base offset in the header. It is the client's value until the batch is patched.
    pub fn base_offset(&self) -> i64 {
        self.i64_at(0)
    }

    /// Returns the partition leader epoch in the header.
    pub fn leader_epoch(&self) -> i32 {
        self.i32_at(12)
    }

    /// Returns the CRC-32C in the header. Together with the sequences, it identifies a retried batch.
    pub fn crc(&self) -> u32 {
        self.i32_at(CRC_AT) as u32
    }

    /// Returns the attributes: codec, timestamp type, and the transactional and control bits.
    pub fn attributes(&self) -> i16 {
        self.i16_at(ATTRIBUTES_AT)
    }

    /// Returns the last offset minus the base offset.
    pub fn last_offset_delta(&self) -> i32 {
        self.i32_at(23)
    }

    /// Returns the timestamp of the first record, in milliseconds.
    pub fn base_timestamp(&self) -> i64 {
        self.i64_at(27)
    }

    /// Returns the greatest timestamp of the batch, in milliseconds.
    pub fn max_timestamp(&self) -> i64 {
        self.i64_at(35)
    }

    /// Returns whether MaxTimestamp is below the first record's timestamp, so that the real maximum must be read from
    /// the records. Sarama before 1.45.2 always sends -1.
    pub(crate) fn is_unstamped(&self) -> bool {
        self.max_timestamp() < self.base_timestamp() && !self.is_log_append_time()
    }

    /// Returns a copy with this MaxTimestamp and the CRC that goes with it.
    pub(crate) fn with_max_timestamp(&self, max_timestamp: i64) -> Self {
        self.with_records(self.record_count(), max_timestamp, &self.bytes[HEADER_BYTES..])
    }

    /// Returns the producer id, or −1 without idempotence.
    pub fn producer_id(&self) -> i64 {
        self.i64_at(43)
    }

    /// Returns the producer epoch, or −1 without idempotence.
    pub fn producer_epoch(&self) -> i16 {
        self.i16_at(51)
    }

    /// Returns the producer id and epoch, if the batch is idempotent.
    pub fn producer(&self) -> Option<ProducerIdAndEpoch> {
        (self.producer_id() >= 0)
            .then(|| ProducerIdAndEpoch { producer_id: self.producer_id(), epoch: self.producer_epoch() })
    }

    /// Returns the sequence of the first record, or −1 without idempotence.
    pub fn base_sequence(&self) -> i32 {
        self.i32_at(53)
    }

    /// Returns the sequence of the last record. Sequences wrap from 2³¹−1 to 0.
    pub fn last_sequence(&self) -> i32 {
        sequence_plus(self.base_sequence(), self.last_offset_delta())
    }

    /// Returns the number of records.
    pub fn record_count(&self) -> i32 {
        self.i32_at(57)
    }

    /// Returns how many offsets the batch takes, including those of dropped records.
    pub fn offset_count(&self) -> i32 {
        self.last_offset_delta() + 1
    }

    /// Returns whether all records were dropped, leaving only the header with its sequences.
    pub fn is_header_only(&self) -> bool {
        self.bytes.len() == HEADER_BYTES
    }

    /// Returns the codec: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd.
    pub fn codec(&self) -> i16 {
        self.attributes() & CODEC_MASK
    }

    /// Returns whether the bytes match the checksum in the header.
    pub fn is_whole(&self) -> bool {
        crc32c(&self.bytes[ATTRIBUTES_AT..]) == self.crc()
    }

    /// Returns only the header, with the CRC and greatest timestamp of the batch that the client sent.
    #[must_use]
    pub fn header_as_sent(&self, crc: u32, max_timestamp: i64) -> Self {
        let mut out = BytesMut::from(&self.bytes[..HEADER_BYTES]);
        (&mut out[CRC_AT..ATTRIBUTES_AT]).put_u32(crc);
        (&mut out[MAX_TIMESTAMP_AT..PRODUCER_ID_AT]).put_i64(max_timestamp);
        Self { bytes: out.freeze() }
    }

    /// Returns the batch with another codec. `compressed` holds the same records, compressed with that codec.
    #[must_use]
    pub fn repacked(&self, codec: i16, compressed: &[u8]) -> Self {
        let mut header = BytesMut::from(&self.bytes[..HEADER_BYTES]);
        (&mut header[ATTRIBUTES_AT..ATTRIBUTES_AT + 2]).put_i16((self.attributes() & !CODEC_MASK) | codec);
        Self { bytes: header.freeze() }.with_records(self.record_count(), self.max_timestamp(), compressed)
    }

    /// Returns the batch with other records, which must be compressed with its codec. The sequences and the last offset
    /// delta stay the same.
    #[must_use]
    pub fn with_records(&self, count: i32, max_timestamp: i64, compressed: &[u8]) -> Self {
        let mut out = BytesMut::with_capacity(HEADER_BYTES + compressed.len());
        out.put_slice(&self.bytes[..HEADER_BYTES]);
        out.put_slice(compressed);
        let length = i32::try_from(out.len() - LENGTH_PREFIX_BYTES).expect("it is smaller than a request");
        (&mut out[8..12]).put_i32(length);
        (&mut out[MAX_TIMESTAMP_AT..PRODUCER_ID_AT]).put_i64(max_timestamp);
        (&mut out[COUNT_AT..HEADER_BYTES]).put_i32(count);
        let crc = crc32c(&out[ATTRIBUTES_AT..]);
        (&mut out[CRC_AT..ATTRIBUTES_AT]).put_u32(crc);
        Self { bytes: out.freeze() }
    }

    /// Returns whether the batch is part of a transaction.
    pub fn is_transactional(&self) -> bool {
        self.attributes() & TRANSACTIONAL_BIT != 0
    }

    /// Returns whether the batch holds control records, which clients may not send.
    pub fn is_control(&self) -> bool {
        self.attributes() & CONTROL_BIT != 0
    }

    /// Returns whether the broker's time replaces the records' timestamps (LogAppendTime).
    pub fn is_log_append_time(&self) -> bool {
        self.attributes() & LOG_APPEND_TIME_BIT != 0
    }

    /// Returns the first [`PATCHED_BYTES`] of the header with the broker's base offset and leader epoch.
    pub fn patched_prefix(&self, base_offset: i64, leader_epoch: i32) -> [u8; PATCHED_BYTES] {
        let mut prefix = [0; PATCHED_BYTES];
        prefix[..8].copy_from_slice(&base_offset.to_be_bytes());
        prefix[8..12].copy_from_slice(&self.bytes[8..12]);
        prefix[12..].copy_from_slice(&leader_epoch.to_be_bytes());
        prefix
    }

    /// Returns the CRC that this batch would have if its timestamps were shifted to end at `max_timestamp`. kafkajs
    /// sets timestamps when it encodes a request, so its retry differs from the original only in them.
    pub fn crc_moved_to(&self, max_timestamp: i64) -> u32 {
        let base = self.base_timestamp().wrapping_add(max_timestamp.wrapping_sub(self.max_timestamp()));
        let (front, back) = (&self.bytes[ATTRIBUTES_AT..BASE_TIMESTAMP_AT], &self.bytes[PRODUCER_ID_AT..]);
        crc32c_append(0, [front, &base.to_be_bytes(), &max_timestamp.to_be_bytes(), back])
    }

    /// Returns a copy with the broker's time (LogAppendTime). Its attributes, max timestamp and CRC change.
    #[must_use]
    pub fn with_log_append_time(&self, timestamp_ms: i64) -> Self {
        let mut out = BytesMut::from(&self.bytes[..]);
        let attributes = self.attributes() | LOG_APPEND_TIME_BIT;
        (&mut out[ATTRIBUTES_AT..23]).put_i16(attributes);
        (&mut out[35..43]).put_i64(timestamp_ms);
        let crc = crc32c(&out[ATTRIBUTES_AT..]);
        (&mut out[CRC_AT..ATTRIBUTES_AT]).put_u32(crc);
        Self { bytes: out.freeze() }
    }
}

/// Returns `sequence + delta`, wrapping from 2³¹−1 to 0 (Kafka's `DefaultRecordBatch.incrementSequence`).
pub fn sequence_plus(sequence: i32, delta: i32) -> i32 {
    ((i64::from(sequence) + i64::from(delta)) % (i64::from(i32::MAX) + 1)) as i32
}
