//! Tests with damaged record batches and malformed compressed records.

use proptest::prelude::*;

use super::codec::{packed_like, unpacked_whole};
use super::keys::sample::{HEADER, batch, batch_of, record};
use super::keys::without;
use super::record_batch::{HEADER_BYTES, PATCHED_BYTES};
use super::records::{each_key, sift};
use super::{RecordBatch, SentKeys, TopicId};
use crate::testing::fuzz::{cases, damage, damaged, held_by};

const NO_PID: (i64, i16) = (-1, -1);
const SNAPPY: i16 = 2;
const CODECS: i16 = 5;
/// The limit on decompressed records.
const MAX: usize = 256 << 10;
/// A growing buffer briefly exists twice, and decoders have buffers of their own.
const HELD_MAX: usize = 3 * MAX + (512 << 10);

fn good(codec: i16) -> RecordBatch {
    batch(NO_PID, -1, false, codec, &["a", "b", "-", "a", "a rather long one, so that there is something to pack"])
}

/// Compresses records as one snappy block of any size, as non-Java clients do.
fn as_one_block(framed: &RecordBatch, records: &[u8]) -> RecordBatch {
    let packed = snap::raw::Encoder::new().compress_vec(records).unwrap();
    framed.with_records(framed.record_count(), framed.max_timestamp(), &packed)
}

proptest! {
    #![proptest_config(cases(1_000))]

    #[test]
    fn a_damaged_batch_is_refused(codec in 0..CODECS, damage in damage()) {
        let good = good(codec).bytes().clone();
        let bytes = damaged(&good, &damage);
        let (checked, held) = held_by(|| RecordBatch::check(bytes.into()));
        prop_assert!(held < 1_000, "{held}");
        if let Ok(batch) = checked {
            prop_assert_eq!(&batch.bytes()[PATCHED_BYTES..], &good[PATCHED_BYTES..], "the checksum covers the rest");
        }
    }

    #[test]
    fn damaged_records_are_read_with_bounded_memory(
        codec in 0..CODECS,
        one_block in any::<bool>(),
        count in prop_oneof![4 => Just(5), 1 => any::<i32>()],
        damage in damage(),
    ) {
        let good = good(codec);
        let records = unpacked_whole(&good, MAX).unwrap().unwrap();
        let good = if codec == SNAPPY && one_block { as_one_block(&good, &records) } else { good };
        // Damage after compression, and damage before it. The batch's own checksum is correct.
        for packed in [damaged(&good.bytes()[HEADER_BYTES..], &damage), packed_like(&good, &damaged(&records, &damage)).unwrap()] {
            let sent = good.with_records(count, good.max_timestamp(), &packed);
            let (_, held) = held_by(|| {
                let _ = each_key(&sent, MAX, |_| ());
                let _ = sift(&sent, MAX, |keyed| keyed.offset_delta % 2 == 0);
                let _ = SentKeys::of(&sent, (TopicId::default(), HEADER), 100, MAX);
                let _ = without(&sent, &[1, 3], MAX);
            });
            prop_assert!(held < HELD_MAX, "{held} bytes held");
        }
    }
}

#[test]
fn a_decompression_bomb_is_refused_in_bounded_memory() {
    let much = record(0, &vec![0; 64 * MAX], &[]);
    for codec in 1..CODECS {
        let small = batch_of(NO_PID, -1, false, codec, std::slice::from_ref(&much));
        let forms = if codec == SNAPPY { vec![as_one_block(&small, &much), small] } else { vec![small] };
        for small in forms {
            let (unpacked, held) = held_by(|| unpacked_whole(&small, MAX));
            assert!(matches!(unpacked, Ok(None)), "codec {codec}: {unpacked:?}");
            assert!(held < HELD_MAX, "codec {codec}: {held} bytes held for {} packed ones", small.size_bytes());
        }
    }
}
