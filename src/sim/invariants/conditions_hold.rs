//! An atomic write takes effect only if its partitions and groups are where it expects them.

use std::sync::Arc;

use katomic::state::command::atomic::Writes;
use katomic::types::TopicPartition;

use super::super::oracle::Oracle;
use super::super::records::Record;

/// An atomic write has appended these records. The oracle has them already, but not its offsets.
pub fn written(oracle: &Oracle, writes: &Writes, records: &[(TopicPartition, Record)]) {
    for (of, expected) in &writes.conditions {
        let own = records.iter().find(|(to, _)| to == of).map(|(_, record)| record.base);
        let end = own.or_else(|| Some(oracle.logs.get(of)?.last()?.next)).unwrap_or(0);
        assert_eq!(end, expected.0, "ignored condition: the end of {of:?}");
    }
    for change in &writes.offsets {
        let actual = oracle.committed.get(&(Arc::from(change.group.as_str()), change.write.of)).map_or(-1, |it| *it);
        assert!(change.expected.is_none_or(|it| it.0 == actual), "ignored condition: {change:?} at offset {actual}");
    }
}
