//! Short, overlapping faults: power cuts, failing disks, pauses, cut and lossy links, clocks that jump, clients that
//! die.
//!
//! Each fault ends after a while, and [`Fault::Peace`] ends them all. They may take the majority away, so progress is
//! only checked afterwards. `lasting` has the faults during which writes must go on.

use katomic::config::limits::FREE_BYTES_MIN;

use super::node::NodeId;
use super::store;
use super::world::{Event, World};

/// How far a wall clock may be off.
const WALL_STEP_MS: i64 = 3_600_000;

/// What makes a node unfit while its process keeps running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sickness {
    HungDisk,
    /// The segment writer takes 1.5 s for each turn. The log is as fast as before.
    SlowSegments,
    /// Another program has used all but the minimum of free space.
    FullDisk,
    /// The process runs for 20 ms of every 200.
    StarvedCpu,
}

/// One fault, or its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Draws the next fault.
    Next,
    /// Power loss. The node restarts after a while.
    Crash(NodeId),
    /// Power loss on all nodes at once.
    CrashAll,
    /// `kill -9`, and a restart before the peers elect.
    Blink(NodeId),
    /// SIGTERM. The node restarts after a while.
    Stop(NodeId),
    Restart(NodeId),
    /// The n-th next sync of the node fails.
    FailSync(NodeId, u32),
    /// The power goes in the n-th next call that changes the node's disk.
    CutPower(NodeId, u32),
    /// Cuts or restores one direction between two nodes.
    Cut(NodeId, NodeId, bool),
    /// Cuts a node off from the other nodes, or lets it back.
    Isolate(NodeId, bool),
    /// Cuts a node off in one direction, or lets it back: to the node if the first flag is true, else from it.
    OneWay(NodeId, bool, bool),
    /// Resets the connections between a node and its peers.
    ResetLinks(NodeId),
    /// Cuts the way from clients to a node, and the way back.
    CutClients(NodeId, bool, bool),
    /// SIGSTOP for so many milliseconds.
    Pause(NodeId, u64),
    /// The wall clock is off by so many milliseconds from now on.
    Wall(NodeId, i64),
    /// So many of a thousand segments between nodes need a retransmission.
    Lossy(u64),
    /// The node transfers leadership, if it leads: to the given node, or to any.
    Transfer(NodeId, Option<NodeId>),
    /// Syncs become slow, or fast again.
    Slow(NodeId, bool),
    /// The node gets this sickness instead of any other, or recovers.
    Sick(NodeId, Option<Sickness>),
    /// A client's process dies and starts again.
    RestartClient(usize),
    /// Draws the next fault of the object store.
    NextInStore,
    /// Ends the fault of the object store that has this number.
    EndInStore(usize),
    /// Ends all faults for good.
    Peace,
}

/// Carries out a fault.
pub fn strike(world: &mut World, fault: Fault) {
    match fault {
        Fault::Next => next(world),
        Fault::Crash(node) => {
            world.crash(node);
            let delay_us = world.rng.between(20_000, 3_000_000);
            world.after(delay_us, Event::Fault(Fault::Restart(node)));
        }
        Fault::CrashAll => world.nodes().for_each(|node| strike(world, Fault::Crash(node))),
        Fault::Blink(node) => {
            world.kill(node);
            world.after(5_000, Event::Fault(Fault::Restart(node)));
        }
        Fault::Stop(node) => world.places[node].node.iter_mut().for_each(|running| running.stop()),
        Fault::Restart(node) => world.start(node),
        Fault::FailSync(node, count) | Fault::CutPower(node, count) => {
            let place = &mut world.places[node];
            if place.node.is_some() && !std::mem::replace(&mut place.may_fail, true) {
                match fault {
                    Fault::FailSync(..) => place.disk.fail_sync_in(count),
                    _ => place.disk.cut_power_in(count),
                }
            }
        }
        Fault::Cut(from, to, cut) => world.links.cut[from][to] = cut,
        Fault::Isolate(node, cut) => {
            [true, false].into_iter().for_each(|to| strike(world, Fault::OneWay(node, to, cut)))
        }
        Fault::OneWay(node, inbound, cut) => {
            for other in world.nodes().filter(|other| *other != node) {
                let (from, to) = if inbound { (other, node) } else { (node, other) };
                world.links.cut[from][to] = cut;
            }
        }
        Fault::ResetLinks(node) => world.network.reset(node),
        Fault::CutClients(node, up, down) => (world.links.cut_up[node], world.links.cut_down[node]) = (up, down),
        Fault::Pause(node, ms) if world.places[node].node.is_some() => {
            world.places[node].paused_until_us = world.now_us + ms * 1_000;
        }
        Fault::Pause(..) => {}
        Fault::Wall(node, offset_ms) => world.set_wall_offset(node, offset_ms),
        Fault::Lossy(per_mille) => world.links.loss_per_mille = per_mille,
        Fault::Transfer(node, to) => {
            let to = to.map(|to| to as u64 + 1);
            world.spawn(node, |log| async move { log.transfer_leadership(to).await });
        }
        Fault::Slow(node, slow) => {
            world.places[node].behaviour.lock().sync_ms = if slow { (5, 400) } else { world.setup.sync_ms() };
        }
        Fault::Sick(node, sickness) => sicken(world, node, sickness),
        Fault::RestartClient(client) => world.restart_client(client),
        Fault::NextInStore => store::next_fault(world),
        Fault::EndInStore(number) => world.store.iter().for_each(|store| store.end_fault(number)),
        Fault::Peace => peace(world),
    }
}

fn sicken(world: &mut World, node: NodeId, sickness: Option<Sickness>) {
    let place = &mut world.places[node];
    if sickness == Some(Sickness::FullDisk) {
        place.disk.set_capacity(FREE_BYTES_MIN);
    } else if place.sickness == Some(Sickness::FullDisk) {
        place.disk.set_capacity(u64::MAX);
    }
    place.sickness = sickness;
    let mut behaviour = place.behaviour.lock();
    behaviour.hangs = sickness == Some(Sickness::HungDisk);
    behaviour.check_ms = if sickness == Some(Sickness::SlowSegments) { 1_500 } else { 0 };
}

fn peace(world: &mut World) {
    world.at_peace = true;
    world.links.heal();
    world.store.iter_mut().for_each(store::SharedStore::heal);
    for node in world.nodes() {
        let place = &mut world.places[node];
        (place.paused_until_us, place.may_stand) = (place.paused_until_us.min(world.now_us), true);
        // A fault of the disk may be still to come, or may have hit a write that the node does not need.
        if place.may_fail {
            world.crash(node);
        }
        strike(world, Fault::Slow(node, false));
        sicken(world, node, None);
        world.start(node);
    }
}

/// A double crash fences a restartable id only while the standby is complete, which other faults leave little time for.
/// So the seeds in which all nodes stage as `auto` aim half of its faults at those moments.
fn draw_kind(world: &mut World, leader: Option<NodeId>) -> u64 {
    let aims = world.setup.seed % 4 >= 2;
    let standby = leader.filter(|_| aims).and_then(|node| world.with(node, katomic::log::simulation::standby));
    if standby.is_some_and(|it| it.is_ready) && world.rng.chance(500) { 24 } else { world.rng.below(27) }
}

fn next(world: &mut World) {
    if world.at_peace {
        return;
    }
    let (leader, count) = (world.serving().map(|(_, node)| node), world.places.len());
    let any = world.rng.index(count);
    let node = leader.filter(|_| world.rng.chance(500)).unwrap_or(any);
    let other = (node + 1 + world.rng.index(count - 1)) % count;
    let lasts_us = world.rng.between(50_000, 4_000_000);
    let (fault, end) = match draw_kind(world, leader) {
        0 | 1 => (Fault::Crash(node), None),
        2 if world.rng.chance(300) => (Fault::CrashAll, None),
        2 | 3 => (Fault::FailSync(node, world.rng.between(1, 30) as u32), None),
        4 | 5 => (Fault::Isolate(node, true), Some(Fault::Isolate(node, false))),
        6 => (Fault::Cut(node, other, true), Some(Fault::Cut(node, other, false))),
        7 => (Fault::Cut(other, node, true), Some(Fault::Cut(other, node, false))),
        8 => (Fault::CutClients(node, true, true), Some(Fault::CutClients(node, false, false))),
        9 => (Fault::CutClients(node, false, true), Some(Fault::CutClients(node, false, false))),
        10 => (Fault::CutClients(node, true, false), Some(Fault::CutClients(node, false, false))),
        11 => (Fault::Pause(node, lasts_us / 1_000), None),
        12 => (Fault::Wall(node, world.rng.between(0, 2 * WALL_STEP_MS as u64) as i64 - WALL_STEP_MS), None),
        13 => (Fault::Lossy(world.rng.between(10, 300)), Some(Fault::Lossy(0))),
        // A leader that hears no follower commits nothing, yet its heartbeats prevent an election.
        14 => (Fault::OneWay(node, true, true), Some(Fault::OneWay(node, true, false))),
        15 => (Fault::OneWay(node, false, true), Some(Fault::OneWay(node, false, false))),
        16 => {
            // One follower stops hearing the leader and stands, while another restarts within the lease it promised.
            let third = world.nodes().find(|third| ![node, other].contains(third)).expect("there are three nodes");
            let delay_us = world.rng.between(1_000_000, 2_000_000);
            world.after(delay_us, Event::Fault(Fault::Blink(third)));
            (Fault::Cut(node, other, true), Some(Fault::Cut(node, other, false)))
        }
        17 => (Fault::Transfer(node, None), None),
        18 => (Fault::Slow(node, true), Some(Fault::Slow(node, false))),
        19 => (Fault::CutPower(node, world.rng.between(1, 200) as u32), None),
        20 => (Fault::Stop(node), None),
        21 => (Fault::ResetLinks(node), None),
        24..=26 => {
            // Two processes die at once. If one leads, too few of three voters have its standby.
            world.after(0, Event::Fault(Fault::Blink(other)));
            (Fault::Blink(leader.unwrap_or(node)), None)
        }
        _ => (Fault::RestartClient(world.rng.index(world.clients.len().max(1))), None),
    };
    world.after(0, Event::Fault(fault));
    if let Some(end) = end {
        world.after(lasts_us, Event::Fault(end));
    }
    let delay_us = world.rng.between(100_000, 2_500_000);
    world.after(delay_us, Event::Fault(Fault::Next));
}
