//! A node answers from its own state only while no other node serves a newer term (Raft thesis, section 6.4.1).

use super::super::node::NodeId;
use super::super::oracle::Oracle;
use super::super::world::World;

/// Checks that no lease of an earlier term is valid when a node begins to serve `term`.
pub fn serves(world: &World, term: u64) {
    // The clock of a paused process moves only when it continues.
    for node in world.nodes().filter(|node| world.places[*node].paused_until_us == 0) {
        let leased = world.with(node, |log| log.leased()).flatten();
        assert!(leased.is_none_or(|old| old.0 >= term), "stale leader: node {node} has {leased:?} in term {term}");
    }
}

/// Checks a response of `term` to a request that arrived at `arrived_us`.
pub fn answered(oracle: &Oracle, node: NodeId, term: u64, arrived_us: u64) {
    let newer = oracle.terms.range(term + 1..).find(|(_, (_, since_us))| *since_us < arrived_us);
    assert!(newer.is_none(), "stale leader: node {node} answers in term {term}, and {newer:?} was served already");
}
