//! No record of a transaction that was aborted, or reported lost, is ever committed (Jepsen's "aborted read", G1a).

use std::ops::Range;

use katomic::log::simulation::Stability;
use katomic::types::TopicPartition;

use super::super::oracle::{End, Oracle};
use super::super::records::{BatchNumber, Record};

/// A transaction ended: if with nothing, nothing of it is there. What comes later is `whole_transaction`'s.
pub fn ended(oracle: &Oracle, txn: usize) {
    let found = &oracle.txns[txn];
    if found.end == End::Nothing {
        assert!(
            found.index.is_none(),
            "aborted read: transaction {txn} of {} is told to have left nothing, and was written at {:?}",
            found.id,
            found.index
        );
    }
}

/// Checks what a node tells a `read_committed` consumer of these offsets: the last stable offset is exact, and with the
/// list of aborted transactions the consumer skips exactly the aborted batches.
pub fn read(oracle: &mut Oracle, at: TopicPartition, offsets: Range<i64>, told: &Stability) {
    // A node that is behind may still serve a topic that was deleted.
    let Some(log) = oracle.logs.get(&at) else { return };
    let (end, stable) = (told.high_watermark, told.last_stable_offset);
    let open_from = oracle.send_order.open_at(at, end).min().unwrap_or(end);
    assert_eq!(stable, open_from.max(told.log_start_offset), "wrong last stable offset of {at:?}, which ends at {end}");
    let (mut listed, mut is_filtered) = (told.aborted(offsets.clone()), false);
    let records = &log[log.partition_point(|record| record.next <= offsets.start)..];
    for Record { base, number, producer_id, .. } in records.iter().take_while(|record| record.base < offsets.end) {
        let is_own = |(id, first_offset): &(i64, i64)| Some(*id) == *producer_id && first_offset <= base;
        if *number == BatchNumber::ABORT {
            listed.retain(|aborted| !is_own(aborted));
        } else if !number.is_marker() {
            let (is_skipped, is_aborted) = (listed.iter().any(is_own), oracle.send_order.is_aborted(at, *base));
            assert!(is_skipped || !is_aborted, "aborted read: offset {base} of {at:?} in a fetch of {offsets:?}");
            assert!(!is_skipped || is_aborted, "lost write: a fetch of {offsets:?} hides offset {base} of {at:?}");
            is_filtered |= is_skipped;
        }
    }
    oracle.counts.held_back_reads += u64::from(stable < end);
    oracle.counts.filtered_reads += u64::from(is_filtered);
}

/// Checks a restore of a partition that ended at `end`. It aborts what was open then, and nothing else.
pub fn restored(oracle: &Oracle, at: TopicPartition, end: i64, told: &Stability) {
    assert_eq!(told.last_stable_offset, told.high_watermark, "wrong restore: a transaction is open in {at:?}");
    let mut listed: Vec<i64> = told.aborted(0..told.high_watermark).iter().map(|(_, first)| *first).collect();
    let mut expected: Vec<i64> = oracle.send_order.aborted_below(at, end).collect();
    expected.extend(oracle.send_order.open_at(at, end));
    listed.sort_unstable();
    expected.sort_unstable();
    assert_eq!(listed, expected, "wrong restore: the aborted transactions of {at:?}");
}
