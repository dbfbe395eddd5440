//! Tests of what a cursor takes from responses, and of when it stops.

use super::*;
use crate::types::record_batch::sample;
use crate::types::records::aborted::AbortedTransaction;

const HOUR_MS: i64 = 3_600_000;

fn plain(base: i64, count: i32) -> RecordBatch {
    sample::batch((-1, -1), -1, count, false, b"x").with_base_offset(base)
}

fn sent(base: i64) -> RecordBatch {
    sample::batch((7, 0), 0, 1, true, b"x").with_base_offset(base)
}

fn marker(base: i64, is_commit: bool) -> RecordBatch {
    RecordBatch::marker(ProducerIdAndEpoch { producer_id: 7, epoch: 0 }, is_commit, 1, 0).with_base_offset(base)
}

fn response(batches: &[RecordBatch], end: i64) -> Fetched {
    let records = batches.iter().flat_map(|batch| batch.bytes().to_vec()).collect::<Vec<_>>().into();
    Fetched { records, high_watermark: end, last_stable_offset: end, ..Fetched::default() }
}

fn with_abort(first_offset: i64, fetched: Fetched) -> Fetched {
    Fetched { aborted: [AbortedTransaction { producer_id: 7, first_offset }].into_iter().collect(), ..fetched }
}

fn bases(taken: Result<Taken, Problem>) -> Vec<i64> {
    taken.unwrap().batches.iter().map(RecordBatch::base_offset).collect()
}

/// Returns the cursor of a new leader for a mirror that has `plain(0, 5)`.
fn resumed(tombstone_ms: Option<i64>) -> Cursor {
    let mut mirrored = Mirrored::default();
    mirrored.last = Some((0, plain(0, 5).crc()));
    Cursor::new(0..5, &mirrored, tombstone_ms)
}

#[test]
fn an_aborted_transaction_is_left_out_across_responses_and_its_producers_next_one_is_taken() {
    let mut cursor = Cursor::default();
    assert_eq!(bases(cursor.take(with_abort(1, response(&[plain(0, 1), sent(1)], 6)), 0)), [0]);
    assert_eq!(bases(cursor.take(with_abort(1, response(&[sent(2)], 6)), 0)), [0; 0]);
    assert_eq!((cursor.end, cursor.position), (1, 3));
    let rest = response(&[marker(3, false), sent(4), marker(5, true)], 6);
    assert_eq!(bases(cursor.take(with_abort(1, rest), 0)), [3, 4, 5]);
}

#[test]
fn batches_from_the_last_stable_offset_on_are_not_taken_even_if_the_source_sends_them() {
    let mut cursor = Cursor::default();
    let fetched = Fetched { last_stable_offset: 1, ..response(&[plain(0, 1), sent(1)], 2) };
    assert_eq!(bases(cursor.take(fetched, 0)), [0]);
    assert!(cursor.is_held);
}

#[test]
fn an_empty_batch_is_a_gap_and_gets_an_abort_marker_only_at_the_high_watermark() {
    let (empty, mut cursor) = (|base| RecordBatch::filler(3).with_base_offset(base), Cursor::default());
    assert_eq!(bases(cursor.take(response(&[empty(0)], 6), 0)), [0; 0]);
    assert_eq!(cursor.take(response(&[], 6), 0), Ok(Taken::default()), "an empty response shows no gap");
    let taken = cursor.take(response(&[empty(3)], 6), 0).unwrap();
    assert!(matches!(&taken.batches[..], [it] if it.is_abort_marker() && it.base_offset() == 5 && it.is_whole()));
    assert_eq!(cursor.end, 6);
}

#[test]
fn a_log_start_beyond_the_mirror_comes_with_the_first_batch_or_alone_for_an_empty_log() {
    let mut cursor = resumed(None);
    cursor.out_of_range(20, 30, 0).unwrap();
    assert_eq!(cursor.take(response(&[], 30), 0), Ok(Taken::default()), "the start may be inside a batch");
    assert_eq!(
        cursor.take(response(&[plain(18, 4)], 30), 0),
        Ok(Taken { batches: vec![plain(18, 4)], start: Some(20) })
    );
    cursor.out_of_range(40, 40, 0).unwrap();
    assert_eq!(cursor.take(response(&[], 40), 0), Ok(Taken { batches: Vec::new(), start: Some(40) }));
    assert!(matches!(cursor.out_of_range(41 + GAP_OFFSETS_MAX, i64::MAX, 0), Err(Problem::Stop(_))));
}

#[test]
fn a_resumed_cursor_compares_the_last_batch_unless_it_has_expired() {
    let mut same = resumed(None);
    assert!(!same.is_confirmed());
    assert_eq!(bases(same.take(response(&[plain(0, 5), plain(5, 1)], 6), 0)), [5]);
    assert!(same.is_confirmed());
    for other in [plain(0, 6), plain(0, 2), plain(5, 1)] {
        assert!(matches!(resumed(None).take(response(&[other], 9), 0), Err(Problem::Diverged(_))));
    }
    let mut expired = resumed(None);
    expired.out_of_range(5, 6, 0).unwrap();
    assert_eq!(expired.take(response(&[plain(5, 1)], 6), 0), Ok(Taken { batches: vec![plain(5, 1)], start: None }));
    assert_eq!(bases(resumed(Some(HOUR_MS)).take(response(&[plain(0, 5), plain(5, 1)], 6), 0)), [5]);
    for compacted in [plain(0, 2), plain(5, 1)] {
        assert_eq!(resumed(Some(HOUR_MS)).take(response(&[compacted], 6), 0), Err(Problem::Doubt));
    }
    let overlapping = resumed(Some(HOUR_MS)).take(response(&[plain(4, 2)], 6), 0);
    assert!(matches!(overlapping, Err(Problem::Diverged(_))));
}

#[test]
fn records_in_the_place_of_a_copied_marker_stop_the_partition() {
    let mut cursor = Cursor::default();
    assert_eq!(bases(cursor.take(response(&[sent(0), marker(1, true)], 2), 0)), [0, 1]);
    cursor.rewind();
    assert!(matches!(cursor.take(response(&[sent(0), plain(1, 1)], 2), 0), Err(Problem::Diverged(_))));
}

#[test]
fn a_source_that_is_shorter_than_the_mirror_stops_the_partition_after_30_seconds() {
    let mut cursor = resumed(None);
    assert!(matches!(cursor.take(response(&[], 4), 1_000), Err(Problem::Error(_))));
    assert!(matches!(cursor.out_of_range(0, 4, 30_999), Err(Problem::Error(_))));
    assert!(matches!(cursor.clone().out_of_range(0, 4, 31_000), Err(Problem::Diverged(_))));
    assert!(cursor.take(response(&[plain(0, 5)], 5), 31_000).is_ok() && cursor.is_confirmed());
}

#[test]
fn a_compacted_mirror_that_was_behind_for_too_long_is_in_doubt_from_the_first_missing_offset() {
    let sparse = plain(5, 3).with_records(2, 0, b"x");
    for batch in [plain(6, 1), sparse, RecordBatch::filler(1).with_base_offset(5)] {
        for (now_ms, took_ms, has_doubt) in [(99, 0, false), (100, 0, true), (0, 100, true)] {
            let (mut cursor, fetched) = (resumed(Some(100)), response(&[plain(0, 5), batch.clone()], 9));
            cursor.take(Fetched { took_ms, ..fetched }, now_ms).unwrap();
            assert_eq!(cursor.has_doubt, has_doubt);
        }
    }
    let mut dense = resumed(Some(HOUR_MS));
    assert_eq!(bases(dense.take(response(&[plain(0, 5), plain(5, 1)], 6), 9 * HOUR_MS)), [5]);
    assert!(!dense.has_doubt, "no tombstone can be missing");
    assert_eq!(bases(dense.take(response(&[plain(8, 1)], 9), 10 * HOUR_MS - 1)), [8]);
    assert!(!dense.has_doubt, "it has caught up since");
}

#[test]
fn a_damaged_batch_stops_the_partition_after_the_batches_before_it() {
    let changed = |at: usize, byte: u8| {
        let mut bytes = plain(1, 1).bytes().to_vec();
        bytes[at] = byte;
        RecordBatch::stored(bytes.into())
    };
    let too_many = plain(1, 1).with_records(2, 0, b"x");
    for bad in
        [changed(16, 1), changed(61, 0), too_many, plain(-1, 1), plain(i64::MAX, 2), plain(2 + GAP_OFFSETS_MAX, 1)]
    {
        let mut cursor = Cursor::default();
        assert_eq!(bases(cursor.take(response(&[plain(0, 1), bad.clone()], i64::MAX), 0)), [0]);
        assert!(matches!(cursor.take(response(&[bad], i64::MAX), 0), Err(Problem::Stop(_))));
        assert_eq!((cursor.end, cursor.position), (1, 1));
    }
}
