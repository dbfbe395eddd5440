//! A partition's offsets have no gaps: each batch starts where the previous one ended.

use katomic::types::TopicPartition;

use super::super::oracle::Oracle;
use super::super::records::Record;

/// A batch is appended.
pub fn appended(oracle: &Oracle, at: TopicPartition, record: Record) {
    let next = oracle.logs.get(&at).and_then(|log| log.last()).map_or(0, |last| last.next);
    assert_eq!(record.base, next, "inconsistent offsets: {record:?} of {at:?} does not follow {next}");
    assert!(record.next > record.base, "inconsistent offsets: {record:?} has no records");
}
