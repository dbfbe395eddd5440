//! One run of a seed: its set-up, its clients and its faults.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::clients::admin::Admin;
use super::clients::atomic::AtomicWriter;
use super::clients::committed::CommittedReader;
use super::clients::copier::Copier;
use super::clients::pipeline::{Pipeline, Worker};
use super::clients::plain::Plain;
use super::clients::producer::Producer;
use super::clients::queue_admin;
use super::clients::style::{AfterAbort, Protocol, Style};
use super::faults::Fault;
use super::invariants::{everything_ends, restores, written_once};
use super::lasting::{self, Lasting};
use super::mutants::Mutant;
use super::oracle::Counts;
use super::rng::Rng;
use super::trace;
use super::world::{Event, RESTARTABLE, Setup, Staging, World, settings};

/// How long short faults go on.
const TROUBLE_MS: u64 = 12_000;

/// The result of a run that broke no invariant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// Over every event and applied entry, in order.
    pub checksum: u64,
    pub entries: usize,
    pub world_ms: u64,
    pub counts: Counts,
}

impl Summary {
    pub fn of(world: &World) -> Self {
        let (entries, world_ms, mut counts) = (world.oracle.canon.len(), world.now_us / 1_000, world.oracle.counts);
        let running = world.nodes().filter_map(|node| world.with(node, katomic::log::simulation::standby));
        counts.recovered += running.map(|standby| standby.recovered).sum::<u64>();
        Self { checksum: world.trace.checksum, entries, world_ms, counts }
    }
}

/// Every third seed plays one lasting fault. The others play short faults.
fn lasting_fault(seed: u64) -> Option<&'static Lasting> {
    (seed % 3 == 2).then(|| &lasting::ALL[(seed / 3) as usize % lasting::ALL.len()])
}

/// Two of eleven seeds have an object store. No other choice depends on that remainder.
pub fn has_store(seed: u64) -> bool {
    matches!(seed % 11, 4 | 9)
}

/// Three of seven seeds have tiny budgets. Their clients may retry for a whole run, so none may be evicted.
pub fn kept_ms(seed: u64) -> Option<i64> {
    (seed % 7 < 3).then_some(15 * 60_000)
}

/// Half of the seeds stage as `auto` on every node, a quarter as `memory`, and the others mix all three modes. A fifth
/// of those with short faults begin at feature level 0 and are upgraded node by node.
fn setup(seed: u64, mutant: Mutant) -> Setup {
    let mut rng = Rng::new(seed ^ 0x0073_6574_7570);
    let sizes = lasting_fault(seed).map_or(&[3, 3, 3, 5][..], |fault| fault.nodes);
    let nodes = sizes[rng.index(sizes.len())];
    let mode = |_| match seed % 4 {
        0 => Staging::Memory,
        1 => [Staging::Auto, Staging::Memory, Staging::Replicated][rng.index(3)],
        _ => Staging::Auto,
    };
    let staging = (0..nodes).map(mode).collect();
    let is_short = lasting_fault(seed).is_none();
    let upgraded_ms = if is_short && seed % 5 == 4 { rng.between(2_000, 8_000) } else { 0 };
    let proposal_timeout_ms = if is_short { 1_500 } else { 20_000 };
    let (has_store, kept_ms) = (has_store(seed), kept_ms(seed));
    Setup {
        seed,
        mutant,
        rough: true,
        settings: settings(),
        staging,
        upgraded_ms,
        proposal_timeout_ms,
        has_store,
        kept_ms,
    }
}

/// Draws how a transactional client behaves.
pub fn style(world: &mut World, protocol: Protocol) -> Style {
    let after_abort = [AfterAbort::Bumps, AfterAbort::Rewinds, AfterAbort::GoesOn][world.rng.index(3)];
    let is_librdkafka = protocol == Protocol::Tv1 && world.rng.chance(600);
    Style {
        protocol,
        after_abort,
        is_librdkafka,
        pipelined: if is_librdkafka { 5 } else { 1 + world.rng.index(3) },
        timeout_ms: if world.rng.chance(300) { 1_500 } else { 60_000 },
        offsets_with_records: world.rng.chance(500),
        idles_per_mille: 60,
        topic: if world.topics.contains_key("sent") && world.rng.chance(500) { "sent" } else { "out" },
    }
}

fn populate(world: &mut World) {
    world.add(Box::new(Admin::default()));
    let ready = world.run_until(30_000, |world| ["in", "out", "sent"].iter().all(|it| world.topics.contains_key(it)));
    assert!(ready, "the topics are not created: {}", world.describe());
    for (name, protocol) in
        [("t1", Protocol::Tv1), ("t2", Protocol::Tv2), ("t3", Protocol::Turns), ("t4", Protocol::Tv1)]
    {
        let style = style(world, protocol);
        world.add(Box::new(Producer::new(name.into(), style)));
    }
    if world.rng.chance(300) {
        // Two of one id: one of them is fenced.
        let style = style(world, Protocol::Tv2);
        world.add(Box::new(Producer::new("t4".into(), style)));
    }
    world.add(Box::new(Plain::new()));
    world.add(Box::new(Plain::new()));
    world.add(Box::new(CommittedReader));
    for (name, protocol) in [("p1", Protocol::Tv1), ("p2", Protocol::Tv2), ("p3", Protocol::Tv2)] {
        let style = style(world, protocol);
        let hasty = world.rng.chance(500);
        world.add(Box::new(Pipeline::new("eos", name.into(), style, hasty)));
    }
    // Only transactions in commit order stay in memory, where a restartable id matters.
    let steady = Style { idles_per_mille: 20, topic: "out", ..style(world, Protocol::Tv1) };
    world.add(Box::new(Producer::new(format!("{RESTARTABLE}t").into(), steady)));
    world.add(Box::new(Pipeline::new("restarts", format!("{RESTARTABLE}p").into(), steady, false)));
    world.add(Box::new(Pipeline::new("one-entry", "w".into(), Style { is_librdkafka: true, ..steady }, false)));
    for group in [None, Some("atomic"), Some("atomic")] {
        world.add(Box::new(AtomicWriter::new(group)));
    }
    for name in ["w1", "w2"] {
        world.add(Box::new(Worker::new("alo", Arc::from(name))));
    }
    for name in ["f1", "f2"] {
        let worker = world.add(Box::new(Worker::fused("fused", Arc::from(name))));
        world.client_ids.insert(worker, format!("outbox.{name}").into());
    }
    world.add(Box::new(Copier::default()));
    world.add(Box::new(Copier::default()));
    if world.setup.seed % 13 < 2 && !world.setup.has_store {
        world.links.bandwidth.fill(Some(20));
        world.add(Box::new(Plain::bulk()));
    }
    queue_admin::populate(world);
    for client in 0..world.clients.len() {
        world.clients[client].session.shared = world.rng.chance(400);
        world.clients[client].session.timeout_ms = world.rng.between(300, 1_200);
    }
}

/// Runs a seed. Panics if an invariant breaks.
pub fn run(seed: u64, mutant: Mutant, is_verbose: bool) -> Summary {
    trace::set_verbose(is_verbose);
    let world = &mut World::new(setup(seed, mutant));
    populate(world);
    if world.setup.has_store {
        world.after(0, Event::Fault(Fault::NextInStore));
    }
    if let Some(fault) = lasting_fault(seed) {
        world.restarts_nodes = false;
        let calm_ms = world.rng.between(500, 2_000);
        world.run_ms(calm_ms);
        trace::note(|| format!("lasting fault: {}", fault.name));
        (fault.play)(world);
    } else {
        if let Some(upgrade_us) = (world.setup.upgraded_ms * 1_000).checked_sub(world.now_us) {
            for node in world.nodes() {
                world.after(upgrade_us + node as u64 * 1_500_000, Event::Fault(Fault::Stop(node)));
            }
        }
        world.after(0, Event::Fault(Fault::Next));
        world.run_ms(TROUBLE_MS);
    }
    world.after(0, Event::Fault(Fault::Peace));
    // Delayed requests still arrive, and the clients go on for a while without faults.
    world.run_ms(2_000);
    everything_ends::finish(world);
    if world.setup.has_store {
        everything_ends::evict(world);
        restores::finish(world);
        written_once::finish(world);
    }
    Summary::of(world)
}
