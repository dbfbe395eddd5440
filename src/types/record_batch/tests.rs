//! Tests of the batch header.

use super::*;

#[test]
fn record_batch_accessors_return_the_header_fields() {
    let batch = sample::batch((7, 3), 10, 5, true, b"records");
    assert_eq!((batch.producer_id(), batch.producer_epoch()), (7, 3));
    assert_eq!((batch.base_sequence(), batch.last_sequence(), batch.record_count()), (10, 14, 5));
    assert!(batch.is_transactional() && !batch.is_control());
    assert_eq!(batch.max_timestamp(), 1_004);
}

#[test]
fn a_flipped_bit_after_a_batchs_leader_epoch_fails_validation() {
    let good = sample::batch((7, 3), 10, 5, false, b"records").bytes().clone();
    for at in PATCHED_BYTES..good.len() {
        let mut bad = good.to_vec();
        bad[at] ^= 1;
        assert!(RecordBatch::check(Bytes::from(bad)).is_err(), "byte {at}");
    }
}

#[test]
fn truncated_concatenated_and_old_magic_batches_are_refused() {
    let good = sample::batch((-1, -1), -1, 1, false, b"x").bytes().clone();
    for cut in 0..good.len() {
        assert!(RecordBatch::check(good.slice(..cut)).is_err());
    }
    let doubled = Bytes::from([&good[..], &good[..]].concat());
    assert_eq!(RecordBatch::check(doubled), Err(BatchFault::Trailing));
    let mut old = good.to_vec();
    old[16] = 1;
    assert_eq!(RecordBatch::check(Bytes::from(old)), Err(BatchFault::Magic(1)));
}

#[test]
fn a_marker_is_a_valid_control_batch_of_78_bytes_that_names_its_result() {
    let producer = ProducerIdAndEpoch { producer_id: 7, epoch: 3 };
    for is_commit in [false, true] {
        let marker = RecordBatch::check(RecordBatch::marker(producer, is_commit, 1_000, 9).bytes).unwrap();
        assert!(marker.is_control() && marker.is_transactional());
        assert_eq!((marker.size_bytes(), marker.producer(), marker.base_sequence()), (78, Some(producer), -1));
        assert_eq!(marker.is_abort_marker(), !is_commit);
    }
}

#[test]
fn sequences_wrap_to_zero_after_the_greatest() {
    assert_eq!(sequence_plus(i32::MAX, 1), 0);
    assert_eq!(sequence_plus(i32::MAX - 1, 3), 1);
    assert_eq!(sequence_plus(0, 4), 4);
}

#[test]
fn a_batch_with_shifted_timestamps_is_recognised_by_its_original_crc() {
    let first = sample::batch((7, 3), 10, 5, false, b"records");
    let again = sample::stamped_later(&first, 250);
    assert_ne!(again.crc(), first.crc());
    assert_eq!(again.crc_moved_to(first.max_timestamp()), first.crc());
    let other = sample::stamped_later(&sample::batch((7, 3), 10, 5, false, b"recordz"), 250);
    assert_ne!(other.crc_moved_to(first.max_timestamp()), first.crc());
}

#[test]
fn log_append_time_leaves_a_valid_batch() {
    let stamped = sample::batch((-1, -1), -1, 3, false, b"abc").with_log_append_time(42);
    let again = RecordBatch::check(stamped.bytes().clone()).expect("its CRC is right");
    assert!(again.is_log_append_time());
    assert_eq!(again.max_timestamp(), 42);
}
