//! Faults that last, one at a time. Each leaves a connected majority, so writes must be acknowledged while it lasts.

use std::path::Path;

use katomic::disk::{Disk, FaultyDisk};
use katomic::leader::request::{Produce, Request, Response};
use katomic::log::cluster::membership::Changed;
use katomic::log::simulation;

use super::disk::{self, DIR};
use super::faults::{Fault, Sickness, strike};
use super::invariants::everything_ends::has_everything;
use super::node::NodeId;
use super::records::{batch, padded};
use super::trace;
use super::world::{PROBE, Staging, World, address};

/// How long a write may take during a fault, an election included.
const WRITE_WITHIN_MS: u64 = 10_000;
/// How long a node may take to catch up or to be repaired.
const REPAIR_WITHIN_MS: u64 = 30_000;
/// How long writes may be slow under a starved leader.
const STARVED_WITHIN_MS: u64 = 20_000;
const BULK_BATCHES: usize = 12;
const BULK_BATCH_BYTES: usize = 140_000;

/// A fault, and the numbers of nodes that it is played with.
pub struct Lasting {
    pub name: &'static str,
    pub nodes: &'static [usize],
    pub play: fn(&mut World),
}

/// Every lasting fault.
pub const ALL: [Lasting; 11] = [
    Lasting { name: "latency", nodes: &[3, 5], play: latency },
    Lasting { name: "partial partition", nodes: &[5], play: partial_partition },
    Lasting { name: "slow syncs", nodes: &[3, 5], play: slow_syncs },
    Lasting { name: "removed log", nodes: &[3], play: removed_log },
    Lasting { name: "reverted disk", nodes: &[3, 5], play: reverted_disk },
    Lasting { name: "flipped bit", nodes: &[3], play: flipped_bit },
    Lasting { name: "lost minority", nodes: &[3, 5], play: lost_minority },
    Lasting { name: "dying leaders", nodes: &[3, 5], play: dying_leaders },
    Lasting { name: "hung disk", nodes: &[3, 5], play: |world| sick_node(world, Sickness::HungDisk) },
    Lasting { name: "full disk", nodes: &[3, 5], play: |world| sick_node(world, Sickness::FullDisk) },
    Lasting { name: "starved CPU", nodes: &[3, 5], play: |world| sick_node(world, Sickness::StarvedCpu) },
];

/// Produces one batch through whichever node leads, and panics unless it is acknowledged in time.
pub fn must_write(world: &mut World, within_ms: u64) {
    must_write_bytes(world, 0, within_ms);
}

/// Does what [`must_write`] does, with a batch that is `padding` bytes larger.
fn must_write_bytes(world: &mut World, padding: usize, within_ms: u64) {
    let (deadline_us, to) = (world.now_us + within_ms * 1_000, world.partition("out", 0));
    while world.now_us < deadline_us {
        if let Some(serving @ (_, node)) = world.serving() {
            let number = world.batch_number();
            world.oracle.sent(number, None, None);
            let batches = vec![(to, padded(&batch(None, -1, 1, false, number), padding))];
            let produce =
                Produce { version: 9, transactional_id: None, batches, keys: Default::default(), refused: None };
            let conn = world.open(PROBE, node);
            let id = world.send(conn, Request::Produce(produce));
            let left_ms = (deadline_us - world.now_us) / 1_000;
            world.run_until(left_ms, |world| world.probed.contains_key(&id) || world.serving() != Some(serving));
            world.close(conn);
            if matches!(world.probed.get(&id), Some(Response::Produced(parts)) if parts[0].is_ok()) {
                return world.oracle.acked(number, to, -1);
            }
        }
        world.run_ms(20);
    }
    panic!("no progress: no write was acknowledged in {within_ms} ms; {}", world.describe());
}

/// Produces more than a segment writer may have unwritten, so that one that has stopped holds the last batches back.
pub fn must_write_bulk(world: &mut World, within_ms: u64) {
    let deadline_us = world.now_us + within_ms * 1_000;
    for _ in 0..BULK_BATCHES {
        must_write_bytes(world, BULK_BATCH_BYTES, deadline_us.saturating_sub(world.now_us) / 1_000);
    }
}

/// Reads a partition's oldest records from the files of whichever node leads. A hung disk returns none.
pub fn must_read_old_records(world: &mut World, within_ms: u64) {
    let at = world.partition("out", 0);
    let has_read = world.poll_until(within_ms, |world| {
        let leader = world.serving().map(|(_, node)| node).filter(|node| !world.places[*node].behaviour.lock().hangs);
        let oldest = leader.and_then(|node| {
            let from = world.places[node].node.as_ref()?.stability(at)?.log_start_offset;
            world.read(node, at, from, 1)
        });
        oldest.is_some_and(|records| !records.is_empty())
    });
    assert!(has_read, "no progress: no old record was read in {within_ms} ms; {}", world.describe());
}

/// Demands writes before and after a time in which only heartbeats flow.
fn must_keep_writing(world: &mut World, within_ms: u64) {
    must_write(world, within_ms);
    world.run_ms(500);
    world.are_clients_paused = true;
    world.run_ms(4_000);
    must_write(world, within_ms);
    world.are_clients_paused = false;
}

/// Returns the leader, then the other nodes in a random rotation.
fn roles(world: &mut World) -> Vec<NodeId> {
    must_write(world, WRITE_WITHIN_MS);
    assert!(world.run_until(WRITE_WITHIN_MS, |world| world.serving().is_some()), "no leader: {}", world.describe());
    let (_, leader) = world.serving().expect("just checked");
    let mut others: Vec<NodeId> = world.nodes().filter(|node| *node != leader).collect();
    let by = world.rng.index(others.len());
    others.rotate_left(by);
    let roles = [vec![leader], others].concat();
    trace::note(|| format!("roles {roles:?}"));
    roles
}

fn cut(world: &mut World, one: NodeId, other: NodeId) {
    (world.links.cut[one][other], world.links.cut[other][one]) = (true, true);
}

/// Waits until a node has everything. The clients pause, so that it can.
fn must_catch_up(world: &mut World, node: NodeId) {
    world.are_clients_paused = true;
    let has_caught_up = world.poll_until(REPAIR_WITHIN_MS, |world| has_everything(world, node));
    assert!(has_caught_up, "node {node} is not repaired: {}", world.describe());
    world.are_clients_paused = false;
}

/// A round trip of 90 to 300 ms between all nodes. Later the leader dies too.
fn latency(world: &mut World) {
    world.links.latency_us = world.rng.between(45_000, 150_000);
    must_keep_writing(world, WRITE_WITHIN_MS);
    let leader = roles(world)[0];
    world.crash(leader);
    // With a round trip near the spread of the election timeouts, about every second election is a split vote.
    must_keep_writing(world, 3 * WRITE_WITHIN_MS);
}

/// The leader dies three times, and each time comes back before the next. Unless a node has `memory` staging, no
/// transaction is lost.
fn dying_leaders(world: &mut World) {
    let is_protected = !world.setup.staging.contains(&Staging::Memory);
    for _ in 0..3 {
        let leader = roles(world)[0];
        if world.rng.chance(500) {
            world.kill(leader)
        } else {
            world.crash(leader)
        }
        must_write(world, WRITE_WITHIN_MS);
        world.start(leader);
        let calm_ms = world.rng.between(2_000, 3_000);
        world.run_ms(calm_ms);
        for standby in world.nodes().filter_map(|node| world.with(node, simulation::standby)) {
            assert!(!is_protected || standby.lost + standby.aborts == 0, "one crash lost a transaction: {standby:?}");
        }
    }
}

/// One node is sick, most often the leader. Small writes, bulk and reads of old records go on, no transaction is lost,
/// and the leader changes only if it is the sick node. Afterwards the node catches up.
fn sick_node(world: &mut World, sickness: Sickness) {
    let roles = roles(world);
    let sick = roles[usize::from(world.rng.chance(300))];
    let before = world.serving();
    let within_ms = if sickness == Sickness::StarvedCpu { STARVED_WITHIN_MS } else { WRITE_WITHIN_MS };
    let deadline_us = world.now_us + within_ms * 1_000;
    let left_ms = |world: &World| deadline_us.saturating_sub(world.now_us) / 1_000;
    strike(world, Fault::Sick(sick, Some(sickness)));
    must_write(world, within_ms);
    must_write_bulk(world, left_ms(world));
    must_read_old_records(world, left_ms(world));
    let is_relieved = world.poll_until(left_ms(world), |world| world.serving().is_some_and(|(_, node)| node != sick));
    assert!(is_relieved, "node {sick} still leads with {sickness:?}: {}", world.describe());
    must_keep_writing(world, 1_000);
    assert!(sick == roles[0] || world.serving() == before, "a sick follower changed the leader");
    // Under `memory` staging, the link's raise of the term has already lost transactions before the fault.
    let is_protected = !world.setup.staging.contains(&Staging::Memory);
    for standby in world.nodes().filter_map(|node| world.with(node, simulation::standby)) {
        assert!(!is_protected || standby.lost + standby.aborts == 0, "a handover lost a transaction: {standby:?}");
    }
    strike(world, Fault::Sick(sick, None));
    must_catch_up(world, sick);
}

/// Of five nodes one is dead, and the leader reaches only one follower. That one and the other two are a majority.
fn partial_partition(world: &mut World) {
    let [leader, _bridge, one, other, dead] = roles(world)[..] else { panic!("it takes five nodes") };
    world.crash(dead);
    cut(world, leader, one);
    cut(world, leader, other);
    must_keep_writing(world, WRITE_WITHIN_MS);
}

/// The followers' syncs take 450 ms to 2 s, and the leader dies.
fn slow_syncs(world: &mut World) {
    let (roles, sync_ms) = (roles(world), world.rng.between(450, 2_000));
    roles[1..].iter().for_each(|node| world.places[*node].behaviour.lock().sync_ms = (sync_ms, sync_ms));
    world.crash(roles[0]);
    must_keep_writing(world, WRITE_WITHIN_MS + 20 * sync_ms);
}

/// A follower loses its log and segments but keeps `node.json`, while the leader is down and the third node lags. If it
/// voted, acknowledged writes would be lost. The operator then replaces it.
fn removed_log(world: &mut World) {
    let [leader, wiped, lagging] = roles(world)[..] else { panic!("it takes three nodes") };
    cut(world, leader, lagging);
    cut(world, wiped, lagging);
    must_write(world, WRITE_WITHIN_MS);
    [leader, wiped].into_iter().for_each(|node| world.crash(node));
    // The lagging node restarts too, so no running node remembers what the wiped one had.
    world.crash(lagging);
    world.links.heal();
    for folder in ["log", "partitions"] {
        // A node that has no checkpoint yet may have no `partitions`.
        let _ = world.places[wiped].disk.remove_dir_all(&Path::new(DIR).join(folder));
    }
    world.places[wiped].may_fail = true;
    [lagging, wiped].into_iter().for_each(|node| world.start(node));
    world.run_ms(5_000);
    assert!(world.places[wiped].failure.is_some(), "a node without its log runs: {}", world.describe());
    world.start(leader);
    must_write(world, WRITE_WITHIN_MS);
    replace(world, wiped);
}

/// Replaces a node that is down, as the manual says: removes it, empties its directory, starts it and adds it.
fn replace(world: &mut World, node: NodeId) {
    let id = node as u64 + 1;
    change_members(world, Changed::Gone, |log| async move { log.remove_node(id).await.ok() });
    world.places[node].disk = FaultyDisk::new(world.rng.next());
    world.start(node);
    change_members(world, Changed::Votes(id), |log| async move { log.add_node(Some(id), &address(node)).await.ok() });
    must_catch_up(world, node);
}

/// Repeats a change of members at the leader until it has the wanted result.
pub fn change_members<F>(world: &mut World, wanted: Changed, change: impl Fn(katomic::log::Log) -> F)
where
    F: Future<Output = Option<Changed>> + Send + 'static,
{
    let deadline_us = world.now_us + REPAIR_WITHIN_MS * 1_000;
    while world.now_us < deadline_us {
        if let Some(task) = world.serving().and_then(|(_, leader)| world.spawn(leader, &change)) {
            world.run_until(REPAIR_WITHIN_MS, |_| task.is_finished());
            if futures_util::FutureExt::now_or_never(task).and_then(Result::ok).flatten().as_ref() == Some(&wanted) {
                return;
            }
        }
        world.run_ms(200);
    }
    panic!("the members do not change to {wanted:?}: {}", world.describe());
}

/// A node restarts from an older copy of its disk. Afterwards it must be good for a majority.
fn reverted_disk(world: &mut World) {
    let node = world.rng.index(world.places.len());
    world.crash(node);
    let copy = world.places[node].disk.crash();
    world.places[node].disk = copy.crash();
    world.start(node);
    must_write(world, WRITE_WITHIN_MS);
    let later_ms = world.rng.between(1_500, 4_000);
    world.run_ms(later_ms);
    world.crash(node);
    world.places[node].disk = copy.crash();
    world.start(node);
    must_write(world, WRITE_WITHIN_MS);
    must_catch_up(world, node);
    let others = roles(world).into_iter().filter(|other| *other != node);
    others.take(world.places.len() / 2).for_each(|other| world.crash(other));
    must_write(world, WRITE_WITHIN_MS);
}

/// A bit flips in a segment file. Readers never see it, and the node repairs the segment from a peer.
fn flipped_bit(world: &mut World) {
    let node = roles(world)[world.rng.index(3)];
    let checkpoint = world.spawn(node, |log| async move { log.checkpoint().await }).expect("the node runs");
    world.run_until(WRITE_WITHIN_MS, |_| checkpoint.is_finished());
    let disk = world.places[node].disk.clone();
    let mut segments = disk::files(&disk, &Path::new(DIR).join("partitions"));
    // The admin client may delete the topic `temp` at any time.
    let is_kept = |path: &Path| ["/in-", "/out-"].iter().any(|name| path.to_string_lossy().contains(name));
    segments.retain(|path| path.extension().is_some_and(|it| it == "log") && is_kept(path));
    segments.retain(|path| !disk::content(&disk, path).is_empty());
    let path = &segments[world.rng.index(segments.len())];
    let position = world.rng.index(disk::content(&disk, path).len());
    trace::note(|| format!("a bit flips in byte {position} of {path:?} on node {node}"));
    // Only a durable byte can be damaged, and the file may have grown since the checkpoint.
    disk.open(path, false).and_then(|file| file.sync_data()).expect("the disk works");
    disk.damage(path, position as u64, 1 << world.rng.below(8));
    if world.rng.chance(500) {
        strike(world, Fault::Blink(node));
    }
    must_write(world, WRITE_WITHIN_MS);
    must_catch_up(world, node);
}

/// The largest minority, with the leader in it, is dead, paused or cut off.
fn lost_minority(world: &mut World) {
    for node in roles(world).into_iter().take(world.places.len() / 2) {
        match world.rng.below(4) {
            0 => world.crash(node),
            1 => strike(world, Fault::Pause(node, 600_000)),
            2 => strike(world, Fault::OneWay(node, false, true)),
            _ => strike(world, Fault::Isolate(node, true)),
        }
    }
    must_keep_writing(world, WRITE_WITHIN_MS);
}
