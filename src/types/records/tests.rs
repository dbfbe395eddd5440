use super::sample::{batch, pairs};
use super::*;

const ALL: [(Option<&str>, Option<&str>); 5] =
    [(Some("a"), Some("1")), (None, Some("2")), (Some("b"), None), (Some("a"), Some("3")), (Some("c"), Some("4"))];

fn sifted(of: &RecordBatch, drop: &[i64]) -> Filtered {
    sift(of, 1 << 20, |keyed| !drop.contains(&keyed.offset_delta)).expect("real records")
}

fn part(of: Filtered) -> RecordBatch {
    let Filtered::Part(batch) = of else { panic!("{of:?}") };
    batch
}

#[test]
fn filtering_a_batch_keeps_offsets_timestamps_and_the_codec() {
    for codec in 0..=4 {
        let whole = batch(1_000, codec, &ALL);
        let mut seen = Vec::new();
        each_key(&whole, 1 << 20, |keyed| seen.push((keyed.key.map(<[u8]>::to_vec), keyed.has_value))).unwrap();
        assert_eq!(seen[1..3], [(None, true), (Some(b"b".to_vec()), false)]);
        let left = part(sifted(&whole, &[0, 1, 4]));
        assert_eq!(pairs(&left), [(2, "b".into(), "-".into()), (3, "a".into(), "3".into())], "codec {codec}");
        assert_eq!((left.codec(), left.last_offset_delta(), left.record_count()), (codec, 4, 2));
        assert_eq!((left.base_timestamp(), left.max_timestamp()), (1_000, 1_003));
        assert!(left.is_whole());
        assert_eq!(sifted(&whole, &[]), Filtered::Whole);
        assert_eq!(sifted(&whole, &[0, 1, 2, 3, 4]), Filtered::Nothing);
    }
}

#[test]
fn filtering_a_batch_in_steps_gives_the_same_bytes_as_filtering_once() {
    for codec in 0..=4 {
        let whole = batch(1_000, codec, &ALL);
        let steps = part(sifted(&part(sifted(&whole, &[0])), &[1, 4]));
        assert!(steps == part(sifted(&whole, &[0, 1, 4])), "codec {codec}");
    }
}

#[test]
fn filtering_a_batch_fails_on_malformed_or_oversized_records() {
    let opaque = crate::types::record_batch::sample::batch((-1, -1), -1, 3, false, b"records");
    assert_eq!(sift(&opaque, 1 << 20, |_| false), Err(KeysFault::Malformed));
    assert_eq!(each_key(&batch(0, 1, &ALL), 10, |_| {}), Err(KeysFault::TooLarge));
}

#[test]
fn filtering_a_batch_keeps_its_log_append_time() {
    let stamped = batch(1_000, 0, &ALL).with_log_append_time(77);
    assert_eq!(part(sifted(&stamped, &[4])).max_timestamp(), 77);
}

/// Compaction reads only a record's key, and copies the record's bytes unchanged.
#[test]
fn compaction_copies_headers_keys_and_values_byte_for_byte() {
    use crate::types::codec::unpacked_whole;
    use crate::types::keys::sample::{batch_of, record};
    let long = vec![b'h'; 100_000];
    let odd: &[(&str, Option<&[u8]>)] =
        &[("id", None), ("id", Some(b"")), ("id", Some(b"x")), ("", Some(b"\0\xff")), ("long", Some(&long))];
    let many = vec![("same", None); 1_000];
    let records = [record(0, b"goes", odd), record(1, b"", odd), record(2, b"many", &many), record(3, b"none", &[])];
    for codec in 0..=4 {
        let left = part(sifted(&batch_of((-1, -1), -1, false, codec, &records), &[0]));
        let bytes = unpacked_whole(&left, 1 << 20).unwrap().expect("it is small");
        assert!(bytes == records[1..].concat(), "codec {codec}");
    }
}
