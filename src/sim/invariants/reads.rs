//! A read returns exactly the batches that were committed at its offsets, whatever happened to the node's files.

use katomic::types::TopicPartition;

use super::super::node::NodeId;
use super::super::oracle::Oracle;
use super::super::records::Record;

/// Checks the batches that a node returned.
pub fn read(oracle: &Oracle, node: NodeId, at: TopicPartition, records: &[Record]) {
    // A node that is behind may still serve a topic that was deleted.
    let (Some(log), Some(first)) = (oracle.logs.get(&at), records.first()) else { return };
    let committed = &log[log.partition_point(|record| record.base < first.base)..];
    assert!(committed.starts_with(records), "wrong read: node {node} returns {records:?} for {at:?}");
}
