//! Runs openraft's storage test suite on the log store and the state machine.

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tokio::sync::watch;

use super::*;
use crate::log::checkpoint::Written;
use crate::log::raft::types::TypeConfig;
use crate::log::sequencer::state_machine::StateMachine;
use crate::wal::{Wal, WalOptions};

struct Builder;

/// What must live as long as the store.
struct Guard {
    segments: Segments,
    store: LogStore,
    _durable: watch::Sender<u64>,
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.store.wal().close();
        self.segments.close();
    }
}

impl StoreBuilder<TypeConfig, LogStore, StateMachine, Guard> for Builder {
    async fn build(&self) -> Result<(Guard, LogStore, StateMachine), StorageError<TypeConfig>> {
        let disk = disk(&FaultyDisk::new(11));
        let wal_options = WalOptions {
            dir: Path::new(DIR).join("log"),
            cluster_id: [1; 16],
            file_bytes_max: 4096,
            prefill_bytes: 1024,
            runs_first: false,
            around_small_groups: None,
        };
        let (wal, recovered) = Wal::open(disk.clone(), wal_options).unwrap();
        let (fatal, meters) = (Fatal::default(), Arc::new(LogMetrics::default()));
        // A cache of nothing: whatever is written is read from files.
        let store = LogStore::new(wal, &recovered, 0, Default::default(), fatal.clone(), meters.clone()).unwrap();
        let segment_options = SegmentOptions {
            dir: Path::new(DIR).join("partitions"),
            unwritten_bytes_max: 1 << 20,
            tail_bytes_max: 1 << 20,
            open_files_max: 8,
            free_bytes_min: 0,
        };
        let (segments, _) = Segments::open(disk, segment_options).unwrap();
        let mut replica = Replica::new(Machine::default(), segments.clone(), Default::default());
        replica.allows_gaps = true;
        let replica = Arc::new(replica);
        // The suite applies entries that no log holds.
        let (sender, durable) = watch::channel(u64::MAX);
        let checkpoints = Arc::new(Checkpoints::new(replica.clone(), durable, None, Written::before(None)));
        let lease = Arc::new(crate::log::raft::lease::Lease::new(1));
        let sequencer = Sequencer::new(replica.clone(), Leader::new(settings()), lease, meters, Duration::from_secs(1));
        let machine = StateMachine { replica, sequencer, checkpoints, fatal, wake: Arc::new(|_| ()) };
        Ok((Guard { segments, store: store.clone(), _durable: sender }, store, machine))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_raft_storage_passes_openrafts_test_suite() {
    Suite::test_all(Builder).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[should_panic(expected = "apply skips no entry")]
async fn a_gap_in_the_applied_entries_is_fatal() {
    let (guard, ..) = Builder.build().await.unwrap();
    let replica = Replica::new(Machine::default(), guard.segments.clone(), Default::default());
    let entry = |index| RaftEntry { log_id: types::log_id(LogIndex(index), Term(1)), payload: EntryPayload::Blank };
    replica.apply(vec![(entry(0), None), (entry(2), None)], |_| ());
}
