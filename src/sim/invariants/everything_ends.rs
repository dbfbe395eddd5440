//! Once the faults are over, every request is answered, and all replicas reach the same state and serve the same
//! records.

use katomic::log::Log;

use super::super::clients::Actor;
use super::super::node::{Node, NodeId};
use super::super::world::World;
use super::{aborted_read, settled_once};

/// How long each step may take. It includes a pass of the scrub.
const WITHIN_MS: u64 = 60_000;

/// Lets the clients finish, and compares the replicas.
pub fn finish(world: &mut World) {
    let ended = world.run_until(WITHIN_MS, |world| {
        world.clients.iter_mut().for_each(Actor::stop);
        world.clients.iter().all(Actor::is_idle)
    });
    let describe = |client: &Actor| format!("{} | {}", client.describe(), client.session.describe());
    let stuck: Vec<String> = world.clients.iter().filter(|client| !client.is_idle()).map(describe).collect();
    assert!(ended, "clients hang: {stuck:#?}; {}", world.describe());
    settled_once::finish(world);
    let is_level = |world: &mut World| world.nodes().all(|node| has_everything(world, node));
    assert!(world.poll_until(WITHIN_MS, is_level), "the replicas do not catch up: {}", world.describe());
    world.nodes().for_each(|node| read_committed(world, node));
    let state = |node| world.with(node, |log| log.read(|machine| machine.to_bytes()));
    assert!(world.nodes().all(|node| state(node) == state(0)), "replicas diverge: their states differ");
}

/// Checks what a `read_committed` consumer of every partition gets from a node.
pub fn read_committed(world: &mut World, node: NodeId) {
    for at in world.oracle.logs.keys().copied().collect::<Vec<_>>() {
        if let Some(told) = world.places[node].node.as_ref().and_then(|node| node.stability(at)) {
            aborted_read::read(&mut world.oracle, at, told.log_start_offset..told.last_stable_offset, &told);
        }
    }
}

/// Waits until every node has evicted the start of the tiered topic, and compares the replicas' records again.
pub fn evict(world: &mut World) {
    let at = world.partition("in", 0);
    let is_evicted = |world: &mut World| {
        world.places.iter().all(|place| place.node.as_ref().is_some_and(|node| node.is_cold(at, 0)))
    };
    assert!(world.poll_until(WITHIN_MS, is_evicted), "nothing is evicted: {}", world.describe());
    world.places.iter().flat_map(|place| &place.node).for_each(Node::forget_cold_reads);
    let is_level = |world: &mut World| world.nodes().all(|node| has_everything(world, node));
    assert!(world.poll_until(WITHIN_MS, is_level), "evicted records cannot be read: {}", world.describe());
}

/// Returns whether a node has applied every entry, serves every record and reports no lost or damaged data.
pub fn has_everything(world: &World, node: NodeId) -> bool {
    let is_current = |log: &Log| {
        let (problems, damaged) = log.problems();
        log.read(|machine| machine.applied()).is_some_and(|(index, _)| index.0 + 1 == world.oracle.canon.len() as u64)
            && problems.iter().all(|problem| *problem == "clock_skew")
            && damaged == 0
    };
    world.with(node, is_current) == Some(true)
        && world.oracle.logs.iter().all(|(at, log)| world.read(node, *at, 0, usize::MAX).as_ref() == Some(log))
}
