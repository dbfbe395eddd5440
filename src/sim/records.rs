//! Record batches for the simulation. A batch's only content is its unique number.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use katomic::state::command::Appended;
use katomic::types::record_batch::HEADER_BYTES;
use katomic::types::{ProducerIdAndEpoch, RecordBatch};

/// A batch's number. It is unique within a run, so every copy of the batch can be identified.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BatchNumber(pub u64);

impl BatchNumber {
    /// The two kinds of markers, which the broker writes.
    pub const COMMIT: Self = Self(u64::MAX);
    pub const ABORT: Self = Self(u64::MAX - 1);
    /// A gap of a mirror. The broker writes it too, so it counts as a marker.
    pub const FILLER: Self = Self(u64::MAX - 2);
    /// A batch of dead letters has this number plus the checksum of its records.
    const LETTERS: Self = Self(1 << 32);

    pub fn is_marker(self) -> bool {
        self >= Self::FILLER
    }

    pub fn is_letters(self) -> bool {
        (Self::LETTERS..Self::FILLER).contains(&self)
    }

    /// Returns whether a client has built the batch.
    pub fn is_sent(self) -> bool {
        self < Self::LETTERS
    }
}

/// A batch in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    /// Offset of its first record.
    pub base: i64,
    /// Offset after its last record.
    pub next: i64,
    /// The batch's number.
    pub number: BatchNumber,
    /// The producer id of a transactional batch or a marker.
    pub producer_id: Option<i64>,
}

/// Stands in front of a batch's number, so that the number can be found in a file.
const MARK: [u8; 4] = *b"\xb7#n\xe9";

/// Builds the batch with this number. Its header declares `count` records, starting at `sequence`.
pub fn batch(
    producer: Option<ProducerIdAndEpoch>,
    sequence: i32,
    count: i32,
    transactional: bool,
    number: BatchNumber,
) -> RecordBatch {
    let (id, epoch) = producer.map_or((-1, -1), |pair| (pair.producer_id, pair.epoch));
    let mut out = BytesMut::new();
    out.put_i64(0);
    out.put_i32(HEADER_BYTES as i32 - 12 + 8);
    out.put_i32(-1);
    out.put_i8(2);
    out.put_u32(0);
    out.put_i16(if transactional { 0x10 } else { 0 });
    out.put_i32(count - 1);
    out.put_i64(1_000);
    out.put_i64(1_000);
    out.put_i64(id);
    out.put_i16(epoch);
    out.put_i32(sequence);
    out.put_i32(count);
    out.put_slice(&MARK);
    out.put_u32(number.0 as u32);
    let crc = crc32c::crc32c(&out[21..]);
    (&mut out[17..21]).put_u32(crc);
    RecordBatch::check(out.freeze()).expect("a batch built by the rules is valid")
}

/// Returns the batch with zeros behind its number.
pub fn padded(batch: &RecordBatch, bytes: usize) -> RecordBatch {
    let mut out = BytesMut::from(&batch.bytes()[..]);
    out.put_bytes(0, bytes);
    let (length, crc) = (out.len() as i32 - 12, crc32c::crc32c(&out[21..]));
    (&mut out[8..12]).put_i32(length);
    (&mut out[17..21]).put_u32(crc);
    RecordBatch::check(out.freeze()).expect("a batch built by the rules is valid")
}

/// Returns the numbers of the batches that stand anywhere in `bytes`.
pub fn numbers_in(bytes: &[u8]) -> Vec<BatchNumber> {
    let numbers = memchr::memmem::find_iter(bytes, &MARK).filter_map(|at| bytes.get(at + 4..at + 8));
    numbers.map(|mut number| BatchNumber(number.get_u32().into())).collect()
}

/// Reads a batch as a client does, without the product's code. Panics if it is damaged.
fn parse(batch: &[u8], base: i64) -> Record {
    assert_eq!((&batch[17..]).get_u32(), crc32c::crc32c(&batch[21..]), "wrong read: a damaged batch is served");
    let (is_transactional, is_control) = (batch[22] & 0x10 != 0, batch[22] & 0x20 != 0);
    let number = match is_control {
        // The marker's type ends the key of its only record.
        true => [BatchNumber::ABORT, BatchNumber::COMMIT][usize::from(batch[HEADER_BYTES + 8])],
        false if batch.len() == HEADER_BYTES => BatchNumber::FILLER,
        false => BatchNumber(match batch[HEADER_BYTES..].strip_prefix(&MARK) {
            Some(mut number) => number.get_u32().into(),
            None => BatchNumber::LETTERS.0 + u64::from(crc32c::crc32c(&batch[HEADER_BYTES..])),
        }),
    };
    let producer_id = is_transactional.then(|| (&batch[43..]).get_i64());
    Record { base, next: base + i64::from((&batch[23..]).get_i32()) + 1, number, producer_id }
}

/// Parses what a read returned. Panics if a batch is damaged.
pub fn records_in(bytes: &Bytes) -> Vec<Record> {
    let mut rest = &bytes[..];
    let next = || {
        let length = 12 + rest.get(8..12)?.get_u32() as usize;
        let batch = rest.split_off(..length).expect("wrong read: a part of a batch is served");
        Some(parse(batch, (&batch[..]).get_i64()))
    };
    std::iter::from_fn(next).collect()
}

/// Returns the six headers of each dead letter of an uncompressed batch, without the prefix of their names.
pub fn letters_in(batch: &[u8]) -> Vec<BTreeMap<&str, &str>> {
    const PREFIX: &str = "__dlq.errors.";
    // Each text is short, so its length is one byte in zigzag encoding.
    let text = |at: usize| str::from_utf8(&batch[at..][..usize::from(batch[at - 1] / 2)]).expect("a header is text");
    let header = |at| (&text(at)[PREFIX.len()..], text(at + text(at).len() + 1));
    let headers: Vec<_> =
        memchr::memmem::find_iter(batch, PREFIX).map(header).filter(|(name, _)| *name != "copy.missing").collect();
    assert_eq!(headers.len(), 6 * (&batch[57..]).get_u32() as usize, "each letter has six headers");
    headers.chunks(6).map(|six| six.iter().copied().collect()).collect()
}

/// Converts a batch that an applied entry appended into a [`Record`].
pub fn record(appended: &Appended) -> Record {
    Record { next: appended.next_offset.0, ..parse(appended.records.bytes(), appended.base_offset.0) }
}
