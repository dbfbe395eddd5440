//! A node answers from its own state only while no other node serves a newer term (Raft thesis, section 6.4.1).

use super::super::node::NodeId;
use super::super::oracle::Oracle;

/// Checks a response of `term` to a request that arrived at `arrived_us`.
pub fn answered(oracle: &Oracle, node: NodeId, term: u64, arrived_us: u64) {
    let newer = oracle.terms.range(term + 1..).find(|(_, (_, since_us))| *since_us < arrived_us);
    assert!(newer.is_none(), "stale leader: node {node} answers in term {term}, and {newer:?} was served already");
}
