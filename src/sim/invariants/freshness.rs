//! A node that takes itself for fresh shows every entry that was committed a bounded time ago.
//!
//! Such a node has read a heartbeat within 2 s, and shows that heartbeat's commit index. It cannot know the heartbeat's
//! age, so the bound adds whatever may have delayed it. A cut that still lasts adds nothing.

use std::collections::BTreeMap;
use std::ops::Range;

use katomic::log::{Log, simulation};
use katomic::simulated::net::Links;
use katomic::types::LogIndex;

use super::super::node::NodeId;
use super::super::world::World;

const CHECK_EVERY_US: u64 = 10_000;
/// Two seconds on the slowest clock.
const FRESH_US: u64 = 2_025_000;
/// A replaced leader counts its followers as in sync for this long.
const IN_SYNC_US: u64 = 2_025_000;
/// A heartbeat may wait for the one before it, and then for its connection.
const SENDING_US: u64 = 200_000;
const RETRANSMISSION_US: u64 = 400_000;
/// A heartbeat may wait behind one that syncs a vote, after the syncs that are queued.
const SYNCS: u64 = 3;
/// A new process reads no heartbeat until its peers have answered its first comparison, or have timed out.
const STARTING_US: u64 = 5_000_000;

/// When entries were committed, and what has delayed heartbeats.
#[derive(Default)]
pub struct Timeline {
    /// By index, rounded up to the next check.
    committed_us: Vec<u64>,
    /// The longest that a heartbeat can have taken so far, unless it was held.
    way_us: u64,
    /// Since when the link between two nodes is cut. The same node twice stands for its pause.
    holding: BTreeMap<(NodeId, NodeId), u64>,
    /// The holds that are over, in the order of their ends.
    held: Vec<((NodeId, NodeId), Range<u64>)>,
}

impl Timeline {
    fn advance(&mut self, world: &World) {
        self.committed_us.resize(world.oracle.canon.len(), world.now_us);
        let network_us = world.links.latency_us + if world.setup.rough { RETRANSMISSION_US } else { 0 };
        for (to, place) in world.places.iter().enumerate() {
            let sync_us = place.behaviour.lock().sync_ms.1 * 1_000;
            self.way_us = self.way_us.max(SENDING_US + network_us + SYNCS * sync_us);
            for from in world.nodes() {
                let is_held = if from == to { place.paused_until_us > 0 } else { world.links.is_held(from, to) };
                if is_held {
                    self.holding.entry((from, to)).or_insert(world.now_us);
                } else if let Some(since_us) = self.holding.remove(&(from, to)) {
                    self.held.push(((from, to), since_us..world.now_us));
                }
            }
        }
    }

    /// Returns the earliest time at which a heartbeat that still counts for this node can have been made.
    fn oldest_heartbeat_us(&self, node: NodeId, started_us: u64, now_us: u64) -> u64 {
        let before_start = |at_us: u64| if at_us < started_us + STARTING_US { at_us.min(started_us) } else { at_us };
        let mut at_us = before_start(now_us.saturating_sub(FRESH_US)).saturating_sub(self.way_us);
        for ((from, to), during) in self.held.iter().rev() {
            // The heartbeats that have piled up are read at least four times faster than they were sent.
            let read_us = during.end + (during.end - during.start) / 3;
            if (*to == node || from == to) && read_us >= at_us {
                at_us = at_us.min(before_start(during.start).saturating_sub(self.way_us));
            }
        }
        at_us
    }

    fn last_committed_before(&self, at_us: u64) -> Option<usize> {
        self.committed_us.partition_point(|committed_us| *committed_us < at_us).checked_sub(1)
    }

    /// Returns the entry that a node must show if it is fresh.
    fn due(&self, world: &World, node: NodeId) -> Option<usize> {
        let at_us = self.oldest_heartbeat_us(node, world.places[node].node.as_ref()?.started_us, world.now_us);
        let (last, canon) = (self.last_committed_before(at_us)?, &world.oracle.canon);
        let earlier = self.last_committed_before(at_us.saturating_sub(IN_SYNC_US))?;
        let is_same_leader = canon[earlier].term == canon.last()?.term;
        Some(if is_same_leader { last } else { earlier })
    }
}

/// Checks every node, after all have run for a millisecond.
pub fn ticked(world: &mut World) {
    if !world.now_us.is_multiple_of(CHECK_EVERY_US) {
        return;
    }
    let mut timeline = std::mem::take(&mut world.timeline);
    timeline.advance(world);
    // The clock of a paused process moves only when it continues.
    for node in world.nodes().filter(|node| world.places[*node].paused_until_us == 0) {
        let Some(index) = timeline.due(world, node) else { continue };
        let is_wrong = |log: &Log| simulation::is_fresh(log) && !log.is_readable(LogIndex(index as u64));
        assert!(
            world.with(node, is_wrong) != Some(true),
            "stale follower: node {node} is fresh without entry {index}, which was committed {} ms ago; {}",
            (world.now_us - timeline.committed_us[index]) / 1_000,
            world.describe()
        );
    }
    world.timeline = timeline;
}
