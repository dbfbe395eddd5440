//! Tests of key extraction and record removal, with every codec.

use proptest::prelude::*;

use super::sample::{HEADER, batch, batch_of, ids, record};
use super::*;

const NO_PID: (i64, i16) = (-1, -1);
const MAX: usize = 1 << 20;
const TOPIC: TopicId = TopicId([1; 16]);

fn found(batch: &RecordBatch) -> Result<Option<SentKeys>, KeysFault> {
    SentKeys::of(batch, (TOPIC, HEADER), 1_000, MAX)
}

#[test]
fn a_dedupe_key_is_the_documented_siphash() {
    // siphash("a", key=siphash("id", key=topic id)), computed by another program. Keys are stored, so changing the
    // hash would let duplicates from before an upgrade through (`docs/reference/deduplication.md`).
    let expected = [0x5a, 0xfb, 0x2b, 0x7a, 0x6e, 0x03, 0x01, 0x94, 0x44, 0xc2, 0xf0, 0xd3, 0x11, 0x0e, 0x0e, 0x47];
    assert_eq!(key_of(TOPIC, "id", b"a"), expected);
    assert_ne!(key_of(TOPIC, "i", b"da"), key_of(TOPIC, "id", b"a"), "the name is told from the value");
    assert_ne!(key_of(TopicId([2; 16]), "id", b"a"), expected, "a secret of the topic is in it");
}

#[test]
fn dedupe_keys_are_extracted_from_batches_of_every_codec() {
    for codec in 0..=4 {
        let sent = batch(NO_PID, -1, false, codec, &["a", "-", "b", "a", "b", "a"]);
        let keys = found(&sent).unwrap().expect("it has keys");
        let (a, b) = (Some(key_of(TOPIC, HEADER, b"a")), Some(key_of(TOPIC, HEADER, b"b")));
        assert_eq!(keys.keys.iter().collect::<Vec<_>>(), [a, None, b, a, b, a], "codec {codec}");
        assert_eq!((keys.keys.get(0), keys.keys.get(1), keys.keys.get(9)), (a, None, None));
        assert_eq!(keys.repeats, [3, 4, 5]);
    }
}

#[test]
fn dedupe_keys_with_a_common_prefix_are_not_duplicates() {
    let key = |last: u8| {
        let mut key = [7; KEY_BYTES];
        key[15] = last;
        key
    };
    assert_eq!(repeats(&[key(0), key(1), key(0), NO_KEY, key(2), key(1), NO_KEY]), [2, 5]);
}

#[test]
fn a_null_or_empty_dedupe_header_gives_no_key_and_the_last_header_wins() {
    let records = [
        record(0, b"x", &[(HEADER, None)]),
        record(1, b"x", &[(HEADER, Some(b""))]),
        record(2, b"x", &[("other", Some(b"a"))]),
        record(3, b"x", &[(HEADER, Some(b"a")), (HEADER, Some(b"b"))]),
        record(4, b"x", &[(HEADER, Some(b"a")), (HEADER, None)]),
    ];
    let keys = found(&batch_of(NO_PID, -1, false, 0, &records)).unwrap().expect("one has a key");
    assert_eq!(keys.keys.iter().flatten().collect::<Vec<_>>(), [key_of(TOPIC, HEADER, b"b")]);
    assert_eq!(keys.keys.get(3), Some(key_of(TOPIC, HEADER, b"b")));
    assert_eq!(found(&batch(NO_PID, -1, false, 2, &["-", "-"])), Ok(None), "no record has the header");
}

#[test]
fn dedupe_key_extraction_refuses_malformed_or_oversized_batches() {
    let garbage = crate::types::record_batch::sample::batch(NO_PID, -1, 3, false, b"garbage");
    assert_eq!(found(&garbage), Err(KeysFault::Malformed));
    let skipped = batch_of(NO_PID, -1, false, 0, &[record(0, b"x", &[]), record(2, b"x", &[])]);
    assert_eq!(found(&skipped), Err(KeysFault::Malformed), "a delta is missing");
    let good = batch(NO_PID, -1, false, 0, &["a", "b"]);
    let longer = good.with_records(2, 1_001, &[&good.bytes()[61..], &[0]].concat());
    assert_eq!(found(&longer), Err(KeysFault::Malformed), "bytes follow");
    for cut in 62..good.bytes().len() {
        let short = good.with_records(2, 1_001, &good.bytes()[61..cut]);
        assert_eq!(found(&short), Err(KeysFault::Malformed), "cut at {cut}");
    }
    assert_eq!(SentKeys::of(&good, (TOPIC, HEADER), 1, MAX), Err(KeysFault::TooLarge));
    let zeros = vec![0; MAX];
    for codec in 0..=4 {
        let large = batch_of(NO_PID, -1, false, codec, &[record(0, &zeros, &[])]);
        // An uncompressed batch is read in place, so no limit applies to it.
        assert_eq!(found(&large).err(), (codec != 0).then_some(KeysFault::TooLarge), "codec {codec}");
        assert_eq!(SentKeys::of(&large, (TOPIC, HEADER), 1, MAX + 100), Ok(None), "codec {codec}");
    }
}

#[test]
fn dropping_duplicates_keeps_a_batchs_offsets_sequences_and_codec() {
    for codec in 0..=4 {
        let sent = batch((7, 3), 10, true, codec, &["a", "b", "c", "d"]);
        let rest = without(&sent, &[0, 3], MAX).unwrap();
        assert_eq!(ids(&rest), [(1, "b".to_owned()), (2, "c".to_owned())], "codec {codec}");
        assert_eq!((rest.codec(), rest.attributes()), (codec, sent.attributes()));
        assert_eq!((rest.record_count(), rest.last_offset_delta(), rest.offset_count()), (2, 3, 4));
        assert_eq!((rest.base_sequence(), rest.last_sequence(), rest.producer()), (10, 13, sent.producer()));
        assert_eq!((rest.base_timestamp(), rest.max_timestamp()), (1_000, 1_002), "the greatest of what is left");
        assert_eq!(crc32c::crc32c(&rest.bytes()[21..]), rest.crc());
        assert_eq!(rest.bytes().len(), 12 + i32::from_be_bytes(rest.bytes()[8..12].try_into().unwrap()) as usize);
    }
}

#[test]
fn dropping_all_records_of_a_batch_leaves_its_original_header() {
    let sent = batch((7, 3), 10, false, 4, &["a", "b"]);
    let rest = without(&sent, &[0, 1], MAX).unwrap();
    assert!(rest.is_header_only());
    assert_eq!((rest.crc(), rest.max_timestamp(), rest.last_sequence()), (sent.crc(), sent.max_timestamp(), 11));
}

#[test]
fn dropping_duplicates_keeps_a_batchs_snappy_framing() {
    let framed = batch(NO_PID, -1, false, 2, &["a", "b"]);
    let records = unpacked_whole(&framed, MAX).unwrap().unwrap();
    let bare = snap::raw::Encoder::new().compress_vec(&records).unwrap();
    let bare = framed.with_records(2, 1_001, &bare);
    let java = [&b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01"[..], &(bare.bytes().len() as u32 - 61).to_be_bytes()].concat();
    let java = framed.with_records(2, 1_001, &[&java, &bare.bytes()[61..]].concat());
    let starts = |batch: &RecordBatch| without(batch, &[0], MAX).unwrap().bytes()[61..].starts_with(b"\x82SNAPPY");
    assert!(!starts(&bare) && starts(&java));
}

proptest! {
    #[test]
    fn dropping_records_keeps_all_others_of_the_batch(
        ids_sent in prop::collection::vec("[a-e]{1,3}|-", 1..40),
        dropped in prop::collection::vec(any::<bool>(), 40),
        codec in 0..=4i16,
    ) {
        let names: Vec<&str> = ids_sent.iter().map(String::as_str).collect();
        let sent = batch((7, 3), 10, false, codec, &names);
        let all = ids(&sent);
        let dropped: Vec<u32> = (0..names.len() as u32).filter(|at| dropped[*at as usize]).collect();
        let rest = without(&sent, &dropped, MAX).unwrap();
        let expected: Vec<_> = all.into_iter().filter(|(at, _)| !dropped.contains(&(*at as u32))).collect();
        prop_assert_eq!(ids(&rest), expected);
    }
}
