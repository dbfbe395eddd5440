//! Every acknowledged write is in the log, at the offset that was reported (Jepsen's "lost write"). `replicas_agree`
//! and `everything_ends` check that it stays there.

use katomic::types::TopicPartition;

use super::super::oracle::{End, Oracle};
use super::super::records::BatchNumber;

/// A transaction ended: if committed, it was written.
pub fn transaction(oracle: &Oracle, txn: usize) {
    let found = &oracle.txns[txn];
    if found.end == End::Committed {
        assert!(found.index.is_some(), "lost write: transaction {txn} of {} is told to be committed", found.id);
    }
}

/// A plain batch was acknowledged.
pub fn batch(oracle: &Oracle, number: BatchNumber, to: TopicPartition, offset: i64) {
    let written = oracle.batches.get(&number).and_then(|sent| sent.written);
    let as_told = written.is_some_and(|(at, record, _)| at == to && (offset < 0 || record.base == offset));
    assert!(as_told, "lost write: {number:?} is acknowledged at {offset} of {to:?} and written at {written:?}");
}

/// A transactional batch was acknowledged in send order.
pub fn open_batch(oracle: &Oracle, number: BatchNumber, to: TopicPartition, offset: i64) {
    // The history has no records of topics that were deleted meanwhile.
    let Some(log) = oracle.logs.get(&to) else { return };
    let as_told = log.iter().rev().any(|record| record.number == number && (offset < 0 || record.base == offset));
    assert!(as_told, "lost write: {number:?} is acknowledged at {offset} of {to:?}");
}
