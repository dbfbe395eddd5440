//! No two replicas apply different entries at an index, and equal entries lead to the same state, byte for byte (Raft,
//! State Machine Safety, section 5.4.3).

use super::super::node::NodeId;
use super::super::oracle::Canon;

/// Checks an entry that another node applied first.
pub fn applied(node: NodeId, index: usize, first: &Canon, again: &Canon) {
    assert_eq!(
        (again.term, again.crc),
        (first.term, first.crc),
        "replicas diverge: node {node} applies another entry at {index}: a committed one is lost"
    );
    assert_eq!(again.outcome, first.outcome, "replicas diverge: outcome at {index} on node {node}");
    assert_eq!(again.appended, first.appended, "replicas diverge: records at {index} on node {node}");
    assert_eq!(again.state, first.state, "replicas diverge: state after {index} on node {node}");
}
