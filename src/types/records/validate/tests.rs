use std::io::Write;

use proptest::prelude::*;

use super::*;
use crate::testing::fuzz::{cases, damage, damaged, held_by};
use crate::types::codec::{CodecChoice, packed, packed_like};
use crate::types::keys::sample::{batch_of, record};
use crate::types::records::each_key;
use crate::types::varint::put_signed;

/// Returns a batch of these records. Snappy is framed in small blocks, as Java's producer sends it.
fn batch(codec: i16, records: &[Vec<u8>]) -> RecordBatch {
    let body = packed(CodecChoice { codec, level: None }, &records.concat()).unwrap();
    batch_of((-1, -1), -1, false, 0, records).repacked(codec, &body)
}

fn with_body(batch: &RecordBatch, body: &[u8]) -> RecordBatch {
    batch.with_records(batch.record_count(), batch.max_timestamp(), body)
}

fn checked(batch: &RecordBatch) -> Result<(), RecordFault> {
    validate(batch, &mut (1 << 20), |_, _| {})
}

/// Returns a record made of these varints, after its length and attributes.
fn of_varints(fields: &[i64]) -> Vec<u8> {
    let mut body = vec![0];
    fields.iter().for_each(|field| put_signed(&mut body, *field));
    let mut out = Vec::new();
    put_signed(&mut out, body.len() as i64);
    [out, body].concat()
}

fn good_records() -> Vec<Vec<u8>> {
    let headers: &[(&str, Option<&[u8]>)] = &[("", None), ("id", Some(b"7"))];
    vec![record(0, b"first", headers), of_varints(&[-5, 1, -1, -1, 0]), record(2, b"", &[])]
}

#[test]
fn batch_validation_reports_the_timestamp_of_each_valid_record() {
    for codec in 0..=4 {
        let mut records = good_records();
        records.push(record(3, &vec![b'v'; 5 * BUFFER_BYTES], &[("after", Some(b"a long value"))]));
        let mut seen = Vec::new();
        assert_eq!(validate(&batch(codec, &records), &mut (1 << 20), |index, time| seen.push((index, time))), Ok(()));
        assert_eq!(seen, [(0, 1_000), (1, 995), (2, 1_002), (3, 1_003)], "codec {codec}");
    }
}

#[test]
fn each_malformed_record_is_named_in_every_codec() {
    use RecordFault::*;
    let first = record(0, b"v", &[]);
    let cases = [
        ("fewer records than counted", vec![first.clone(), vec![]], Truncated),
        ("more records than counted", vec![[first.clone(), record(1, b"v", &[])].concat()], Trailing),
        ("a trailing byte", vec![[first.clone(), vec![0]].concat()], Trailing),
        ("a cut record", vec![first[..first.len() - 2].to_vec()], Truncated),
        ("a repeated offset", vec![first.clone(), first.clone()], OffsetDelta),
        ("a gap in the offsets", vec![first.clone(), record(2, b"v", &[])], OffsetDelta),
        ("a negative record length", vec![vec![1]], OutOfRange),
        ("an empty record", vec![vec![0]], RecordLength),
        ("an endless varint", vec![vec![0x80; 20]], OutOfRange),
        ("a key longer than its record", vec![of_varints(&[0, 0, 9, -1, 0])], RecordLength),
        ("a value length below -1", vec![of_varints(&[0, 0, -1, -2, 0])], OutOfRange),
        ("padding in a record", vec![of_varints(&[0, 0, -1, -1, 0, 0])], RecordLength),
        ("a negative header count", vec![of_varints(&[0, 0, -1, -1, -1])], OutOfRange),
        ("missing headers", vec![of_varints(&[0, 0, -1, -1, i32::MAX.into()])], RecordLength),
        ("a null header name", vec![of_varints(&[0, 0, -1, -1, 1, -1, -1])], OutOfRange),
    ];
    for (name, records, fault) in cases {
        for codec in 0..=4 {
            assert_eq!(checked(&batch(codec, &records)), Err(fault), "{name}, codec {codec}");
        }
    }
}

#[test]
fn a_batch_body_that_is_truncated_or_followed_by_garbage_is_refused() {
    for codec in 0..=4 {
        let good = batch(codec, &good_records());
        let body = &good.bytes()[HEADER_BYTES..];
        for cut in 0..body.len() {
            assert!(checked(&with_body(&good, &body[..cut])).is_err(), "codec {codec}, {cut} of {}", body.len());
        }
        assert!(checked(&with_body(&good, &[body, b"garbage"].concat())).is_err(), "codec {codec}");
    }
}

#[test]
fn lz4_needs_independent_blocks_and_may_have_any_block_size_and_checksums() {
    let records = [record(0, &(0..300_000u32).map(|n| (n.wrapping_mul(n) >> 9) as u8).collect::<Vec<_>>(), &[])];
    for size in [lz4::BlockSize::Max64KB, lz4::BlockSize::Max256KB, lz4::BlockSize::Max4MB] {
        for checksum in [lz4::ContentChecksum::NoChecksum, lz4::ContentChecksum::ChecksumEnabled] {
            let result = |mode| {
                let mut builder = lz4::EncoderBuilder::new();
                builder.block_mode(mode).block_size(size.clone()).checksum(checksum.clone());
                let mut encoder = builder.build(Vec::new()).unwrap();
                encoder.write_all(&records[0]).unwrap();
                checked(&with_body(&batch(3, &records), &encoder.finish().0))
            };
            assert_eq!(result(lz4::BlockMode::Independent), Ok(()), "{size:?} {checksum:?}");
            assert_eq!(result(lz4::BlockMode::Linked), Err(RecordFault::Codec));
        }
    }
}

#[test]
fn decompression_stops_at_the_limit_and_holds_little_memory() {
    let records = [record(0, &vec![0; 4 << 20], &[])];
    let size = records[0].len() as u64;
    for codec in 1..=4 {
        let bomb = batch(codec, &records);
        for (limit, expected) in
            [(size + 5, (Ok(()), 5)), (size, (Ok(()), 0)), (size - 1, (Err(RecordFault::TooLarge), 0))]
        {
            let mut left = limit;
            let (result, held) = held_by(|| validate(&bomb, &mut left, |_, _| {}));
            assert_eq!((result, left), expected, "codec {codec}");
            assert!(held < 512 << 10, "codec {codec}: {held} bytes held");
        }
    }
    let one_block = with_body(&batch(2, &records), &snap::raw::Encoder::new().compress_vec(&records[0]).unwrap());
    let (result, held) = held_by(|| checked(&one_block));
    assert_eq!((result, held < 512 << 10), (Err(RecordFault::TooLarge), true));
    assert_eq!(validate(&one_block, &mut (8 << 20), |_, _| {}), Ok(()));
}

proptest! {
    #![proptest_config(cases(1_000))]

    #[test]
    fn compaction_can_decode_every_batch_that_passes_produce_validation(codec in 0..=4i16, damage in damage()) {
        let (good, records) = (batch(codec, &good_records()), good_records().concat());
        let inner = packed_like(&good, &damaged(&records, &damage)).unwrap();
        for body in [damaged(&good.bytes()[HEADER_BYTES..], &damage), inner] {
            let sent = with_body(&good, &body);
            if checked(&sent).is_ok() {
                prop_assert_eq!(each_key(&sent, 1 << 20, |_| {}), Ok(()));
            }
        }
    }
}
