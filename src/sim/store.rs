//! The object store that the nodes of some runs share, and its faults.
//!
//! Requests fail, lose their answer, are slow, return a wrong bit, or hang. One that hangs takes effect when its fault
//! ends, even if its process has died meanwhile. A fault hits one node or all.

use std::time::Duration;

use katomic::log::{Archiving, simulation};
use katomic::store::faulty::{Fault as StoreFault, FaultyStore, Operation, Rule};

use super::faults::Fault;
use super::node::NodeId;
use super::rng::Rng;
use super::trace;
use super::world::{Event, Setup, World};

/// The folders that a fault may be limited to.
const FOLDERS: [&str; 8] = ["", "", "", "/log/", "/data/", "/base-data/", "/bases", "/tenures"];

/// See the module.
pub struct SharedStore {
    /// The objects. No fault hits a request through this.
    pub objects: FaultyStore,
    /// What a disaster at a moment during the faults would have left.
    pub at_disaster: Option<FaultyStore>,
    /// The way of each node to the objects.
    views: Vec<FaultyStore>,
    /// The rules of each fault so far.
    faults: Vec<Vec<Rule>>,
    backup_retention: Duration,
    rng: Rng,
}

impl SharedStore {
    /// Creates an empty store. In half of the runs, old parts of the backup expire.
    pub fn new(setup: &Setup) -> Self {
        let (objects, mut rng) = (FaultyStore::new(), Rng::new(setup.seed ^ 0x0073_746f_7265));
        let views = setup.staging.iter().map(|_| objects.view()).collect();
        let backup_retention = Duration::from_secs(if rng.chance(500) { 5 } else { 86_400 });
        Self { objects, at_disaster: None, views, faults: Vec::new(), backup_retention, rng }
    }

    /// Returns how a node uses the store.
    pub fn options(&self, node: NodeId) -> Archiving {
        simulation::archiving(self.views[node].store(), self.backup_retention)
    }

    pub fn end_fault(&self, number: usize) {
        self.faults[number].iter().for_each(Rule::release);
    }

    /// Ends all faults.
    pub fn heal(&mut self) {
        self.at_disaster.get_or_insert_with(|| self.objects.snapshot());
        self.views.iter().for_each(FaultyStore::heal);
    }
}

/// Returns the settings of a topic. `out` is only backed up. The others are tiered, and keep nothing that is archived.
pub fn topic_settings(name: &str) -> Vec<(String, String)> {
    let settings: &[_] = match name {
        "out" => &[("segment.bytes", "6000")],
        _ => &[
            ("segment.bytes", "700"),
            ("segment.ms", "1000"),
            ("remote.storage.enable", "true"),
            ("local.retention.bytes", "0"),
        ],
    };
    settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

/// Begins a fault, and schedules its end and the next one.
pub fn next_fault(world: &mut World) {
    let leader = world.serving().map(|(_, node)| node);
    let Some(store) = world.store.as_mut().filter(|_| !world.at_peace) else { return };
    if store.rng.chance(150) {
        store.at_disaster = Some(store.objects.snapshot());
    }
    let rng = &mut store.rng;
    let any = [Operation::Any, Operation::Any, Operation::Put, Operation::Get, Operation::List, Operation::Delete];
    let operation = any[rng.index(any.len())];
    let (operation, fault) = match rng.below(8) {
        0 | 1 => (operation, StoreFault::Fail),
        2 | 3 => (operation, StoreFault::Hold),
        4 => (operation, StoreFault::Delay(Duration::from_millis(rng.between(5, 600)))),
        5 | 6 => (Operation::Put, StoreFault::LoseAnswer),
        _ => (Operation::Get, StoreFault::FlipBit),
    };
    let (folder, times) =
        (FOLDERS[rng.index(FOLDERS.len())], if rng.chance(500) { rng.between(1, 3) } else { u64::MAX });
    let only = match rng.below(3) {
        0 => None,
        1 => leader,
        _ => Some(rng.index(store.views.len())),
    };
    let (lasts_us, next_us) = (rng.between(100_000, 3_000_000), rng.between(200_000, 1_500_000));
    trace::note(|| {
        format!("store: {fault:?} for {operation:?} in {folder:?} on {only:?}, {times} times, {lasts_us} us")
    });
    let views = store.views.iter().enumerate().filter(|(node, _)| only.is_none_or(|only| only == *node));
    store.faults.push(views.map(|(_, view)| view.add_times(operation, folder, fault, times)).collect());
    let number = store.faults.len() - 1;
    world.after(lasts_us, Event::Fault(Fault::EndInStore(number)));
    world.after(next_us, Event::Fault(Fault::NextInStore));
}
