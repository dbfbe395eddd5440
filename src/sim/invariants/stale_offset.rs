//! An OffsetFetch that is sent after a commit was acknowledged returns that commit or a later one.

use std::sync::Arc;

use katomic::types::TopicPartition;

use super::super::oracle::Oracle;

/// An OffsetFetch asked at that moment was answered.
pub fn fetched(oracle: &Oracle, group: &Arc<str>, at: TopicPartition, offset: i64, asked: u64) {
    let known = oracle.known.get(&(group.clone(), at)).into_iter().flatten();
    let floor = known.filter(|(when, _)| *when <= asked).map(|(_, offset)| *offset).max().unwrap_or(0);
    assert!(offset >= floor, "stale read: {group} was at {floor} of {at:?}, OffsetFetch says {offset}");
}
