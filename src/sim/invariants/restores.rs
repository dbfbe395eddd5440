//! A restore yields a state that the cluster was in, with its records, and never an entry that was not committed. Once
//! the faults are over, the backup reaches the end of the log, and every entry that it lists can be restored.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use futures_util::FutureExt;
use katomic::disk::{Disk, FaultyDisk};
use katomic::log::simulation::{self, RestoreError, RestoreOptions, Stability, Tiered, Until};
use katomic::segments::Segments;
use katomic::simulated::net::Network;
use katomic::simulated::{Process, spawn_blocking};
use katomic::state::Machine;
use katomic::store::Store;
use katomic::types::TopicPartition;

use super::super::disk::DIR;
use super::super::node::segment_options;
use super::super::records::{BatchNumber, Record, records_in};
use super::super::trace;
use super::super::world::World;
use super::{aborted_read, settled_once};

/// How long the backup, or a restore, may take.
const WITHIN_MS: u64 = 60_000;

/// What a restored directory holds.
pub struct Restored {
    /// The last entry of the old cluster.
    pub index: u64,
    pub machine: Machine,
    pub logs: BTreeMap<TopicPartition, Vec<Record>>,
    stability: BTreeMap<TopicPartition, Stability>,
}

/// Restores the backup as it is now at both ends and in between, and as a disaster during the faults left it.
pub fn finish(world: &mut World) {
    let cluster_id = world.with(0, katomic::log::Log::cluster_id).expect("all nodes run");
    let store = world.store.as_ref().expect("the run has a store");
    let (objects, at_disaster) = (store.objects.clone(), store.at_disaster.clone().expect("the faults are over"));
    let ranges_of = |source: Store| on_own_machine(move || simulation::restorable(&source)).expect("it has no faults");
    let source = objects.direct().below(&cluster_id);
    // The very last entries may be reports on the backup, which alone are no reason for an upload.
    let needed = world.oracle.canon.iter().rposition(|entry| !entry.appended.is_empty()).unwrap_or(0) as u64;
    let is_complete = |_: &mut World| ranges_of(source.clone()).last().is_some_and(|range| range.last_index >= needed);
    assert!(world.poll_until(WITHIN_MS, is_complete), "entry {needed} is not backed up: {}", world.describe());

    let ranges = ranges_of(source.clone());
    trace::note(|| format!("the backup has {ranges:?}"));
    let any = ranges[world.rng.index(ranges.len())];
    for index in [ranges[0].first_index, world.rng.between(any.first_index, any.last_index)] {
        let restored = restore(world, &source, Until::Index(index));
        assert_eq!(restored.unwrap_or_else(|error| panic!("no restore to {index}: {error}")), index);
    }
    let last = restore(world, &source, Until::Latest).unwrap_or_else(|error| panic!("no restore: {error}"));
    assert!(last >= needed, "the restore ends at {last}, before {needed}");

    let source = at_disaster.direct().below(&cluster_id);
    match restore(world, &source, Until::Latest) {
        Ok(_) | Err(RestoreError::NoBase(_)) => {}
        // The nodes purged their logs while the store was away, and the next base was not complete.
        Err(RestoreError::Gap { reachable, .. }) => {
            restore(world, &source, Until::Index(reachable)).unwrap_or_else(|error| panic!("no restore: {error}"));
        }
        Err(error) => panic!("no restore after a disaster: {error}"),
    }
}

/// Restores a backup, compares the result with the history, and returns the index of its last entry.
fn restore(world: &mut World, source: &Store, until: Until) -> Result<u64, RestoreError> {
    let restored = read(source, until);
    let applied = simulation::take_applied();
    let Restored { index, machine, logs, stability } = restored?;
    let oracle = &mut world.oracle;
    assert!(index < oracle.canon.len() as u64, "wrong restore: entry {index} was never committed");
    // Every entry is compared as if a further node had applied it.
    for applied in applied.iter().filter(|applied| applied.index.0 <= index) {
        oracle.applied(world.places.len(), applied);
    }
    let then = &oracle.states.as_ref().expect("a run with a store keeps them")[index as usize];
    if let Some(last) = applied.iter().find(|applied| applied.index.0 == index) {
        assert!(last.machine.to_bytes() == then.to_bytes(), "wrong restore: the state after {index} differs");
    }
    assert!(machine.group_offsets().iter().eq(then.group_offsets().iter()), "wrong restore: the offsets at {index}");
    super::offsets_topic::restored(then, &machine);
    assert!(partitions(then).eq(logs.keys().copied()), "wrong restore: the partitions at {index}");
    for (at, found) in &logs {
        let end = then.topics().partition(*at).expect("just compared").next_offset.0;
        let (found, markers) = found.split_at(found.partition_point(|record| record.base < end));
        assert!(markers.iter().all(|marker| marker.number == BatchNumber::ABORT), "wrong restore: {markers:?}");
        assert_eq!(found.last().map_or(0, |last| last.next), end, "wrong restore: the end of {at:?} at {index}");
        // The history has no records of topics that were deleted later.
        let is_committed = oracle.logs.get(at).is_none_or(|log| log.starts_with(found));
        assert!(is_committed, "wrong restore: the records of {at:?} at {index}");
        if oracle.logs.contains_key(at) {
            aborted_read::restored(oracle, *at, end, &stability[at]);
        }
    }
    settled_once::stored(oracle, index, &machine, |of| logs[&of].clone());
    oracle.counts.restores += 1;
    world.trace.mix(index);
    Ok(index)
}

fn partitions(machine: &Machine) -> impl Iterator<Item = TopicPartition> {
    let topics = machine.topics().iter().map(|topic| (topic.id, topic.partitions.len() as i32));
    let all = topics.flat_map(|(topic, count)| (0..count).map(move |partition| TopicPartition { topic, partition }));
    all.collect::<std::collections::BTreeSet<_>>().into_iter()
}

/// Restores a backup on a machine of its own.
pub fn read(source: &Store, until: Until) -> Result<Restored, RestoreError> {
    let (data_dir, segments_dir, tiered) = (DIR.into(), segment_options().dir, Tiered::Download);
    let options =
        RestoreOptions { source: source.clone(), until, history: None, data_dir, segments_dir, node_id: 1, tiered };
    on_own_machine(move || restore_and_read(&options))
}

/// Restores to an empty disk, cuts its power, and reads what is there.
fn restore_and_read(options: &RestoreOptions) -> Result<Restored, RestoreError> {
    let faulty = FaultyDisk::new(0);
    let disk: Arc<dyn Disk> = Arc::new(faulty.clone());
    let report = simulation::restore(&disk, &tokio::runtime::Handle::current(), options, &mut |_| ())?;
    let (segments, checkpoint) = Segments::open(Arc::new(faulty.crash()), segment_options())?;
    let machine = Machine::from_bytes(&checkpoint.expect("a restore writes one").state).expect("the state is intact");
    let (visible, mut logs) = (segments.visible().expect("it has a checkpoint"), BTreeMap::new());
    let mut stability = BTreeMap::new();
    for at in partitions(&machine) {
        stability.insert(at, simulation::stability(&segments, at).expect("it was listed"));
        let start = machine.topics().partition(at).expect("it was listed").log_start_offset;
        let read = segments.read(at, visible, start, usize::MAX, true)?;
        logs.insert(at, records_in(&read.concat().expect("the disk works")));
    }
    segments.close();
    Ok(Restored { index: report.last_index, machine, logs, stability })
}

/// Runs `work` on a thread of a new process, while the world stands still.
fn on_own_machine<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let process =
        Process::new(&Network::new(vec!["operator:0".to_owned()]), 0, UNIX_EPOCH + Duration::from_secs(1 << 31));
    let mut thread = process.enter(|| spawn_blocking(work));
    for age_ms in 1..WITHIN_MS {
        process.run_to(Duration::from_millis(age_ms));
        if let Some(result) = (&mut thread).now_or_never() {
            return result.expect("it does not panic");
        }
    }
    panic!("a restore hangs");
}
