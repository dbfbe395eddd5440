//! Restores of a backup that was taken under faults. The result must be a state that the cluster was in.

use super::*;
use crate::log::archive::backup::catalog::Catalog;
use crate::log::offline::restore::{RestoreError, RestoreOptions, RestoreReport, Tiered, Until, restore};
use crate::store::Store;

mod audit;
mod damage;
mod locks;
mod shipping;
mod transactions;

const DAY: Duration = Duration::from_secs(24 * 3_600);

impl Setup {
    /// Turns the backup on too, with a retention of a day.
    fn backed_up(store: &FaultyStore) -> Self {
        Self::tiered(store).with(|options| options.backup_retention = Some(DAY))
    }
}

/// A cluster's backup.
struct Backup {
    store: FaultyStore,
    cluster_id: String,
}

/// A data directory that a restore has filled.
struct Restored {
    disk: FaultyDisk,
    report: RestoreReport,
}

impl Rig {
    /// Starts nodes with a backup, and waits for its first base.
    async fn backed_up(seed: u64, nodes: u64, change: fn(Setup) -> Setup) -> Self {
        let store = FaultyStore::new();
        let rig = Self::new(seed, nodes, &store, change(Setup::backed_up(&store))).await;
        rig.until("the first base is stored", |rig| !rig.keys("/bases/").is_empty()).await;
        rig
    }

    /// Returns a copy of what the store has now.
    fn backup(&self) -> Backup {
        Backup { store: self.store.snapshot(), cluster_id: self.node(self.running()[0]).log.cluster_id() }
    }

    /// Waits until the backup has all that is applied, except reports of its own progress.
    async fn full_backup(&self) -> Backup {
        // An entry that changes nothing, but is worth an upload.
        self.alter(ConfigResource::Broker, "log.cleaner.threads=1").await;
        let (began, needed) = (Instant::now(), self.applied());
        loop {
            let backup = self.backup();
            if backup.range().await.end > needed {
                return backup;
            }
            assert!(began.elapsed() < LONG, "entry {needed} is not backed up: {:#?}", self.store.keys());
            // The last entry may be a report.
            self.alter(ConfigResource::Broker, "log.cleaner.threads=1").await;
            tokio::time::sleep(2 * ROUND).await;
        }
    }

    /// Moves the clock of a single node, and waits for the base that is due then. Returns its index.
    async fn base_at(&self, error_ms: i64) -> u64 {
        let newest = || self.keys("/bases/").pop();
        self.full_backup().await;
        let before = newest();
        self.set_clock(error_ms);
        self.alter(ConfigResource::Broker, "log.cleaner.threads=1").await;
        self.until("a base is stored", |_| newest() > before).await;
        self.backup().catalog().await.bases.last().unwrap().id.index
    }
}

impl Backup {
    fn source(&self) -> Store {
        self.store.direct().below(&self.cluster_id)
    }

    async fn catalog(&self) -> Catalog {
        Catalog::read(&self.source()).await.unwrap()
    }

    /// Returns the indexes of the newest range that can be restored.
    async fn range(&self) -> Range<u64> {
        self.catalog().await.ranges().last().map_or(0..0, |range| range.first_index..range.last_index + 1)
    }

    /// Restores with all segments on the disk.
    async fn restore(&self, until: Until) -> Result<Restored, RestoreError> {
        self.restore_as(until, Tiered::Download).await
    }

    async fn restore_as(&self, until: Until, tiered: Tiered) -> Result<Restored, RestoreError> {
        let (data_dir, segments_dir) = (DIR.into(), segment_options().dir);
        let options =
            RestoreOptions { source: self.source(), until, history: None, data_dir, segments_dir, node_id: 1, tiered };
        let (faulty, runtime) = (FaultyDisk::new(900), tokio::runtime::Handle::current());
        let target = disk(&faulty);
        let report = tokio::task::spawn_blocking(move || restore(&target, &runtime, &options, &mut |_| ()));
        let report = report.await.unwrap()?;
        // A restore that has returned is durable.
        Ok(Restored { disk: faulty.crash(), report })
    }
}

/// Offsets with their values.
type Records = Vec<(i64, Vec<u8>)>;

impl Restored {
    /// Returns the state, and the records of those of these partitions that exist.
    fn read<const N: usize>(&self, partitions: [TopicPartition; N]) -> (Machine, [Records; N]) {
        let (segments, checkpoint) = Segments::open(disk(&self.disk), segment_options()).unwrap();
        let machine = Machine::from_bytes(&checkpoint.expect("a restore writes one").state).unwrap();
        let records =
            partitions.map(|of| machine.topics().partition(of).map_or_else(Vec::new, |_| read_all(&segments, of)));
        segments.close();
        (machine, records)
    }

    /// Checks that [`PARTITION`] has exactly these records.
    #[track_caller]
    fn assert_holds(&self, offsets: Range<i64>) {
        assert_records(&self.read([PARTITION]).1[0], PARTITION, offsets);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_uncommitted_entries_of_a_deposed_leader_are_never_in_the_backup() {
    let mut rig = Rig::backed_up(151, 3, |setup| setup).await;
    rig.create(TOPIC, "t", 1, "").await;
    rig.fill(PARTITION, 0..2).await;
    rig.full_backup().await;
    let leader = rig.cluster.leader().await;
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    others.into_iter().for_each(|at| rig.cluster.kill(at));
    let (before, log) = (rig.node(leader).log.written().0, rig.node(leader).log.clone());
    // Larger than a log object, so that it is due at once.
    let in_doubt = b"in doubt".repeat(5_000);
    let _unanswered = log.submit(caller(), produce(&in_doubt));
    rig.until("the entry is synced", |_| *log.node.store.durable().borrow() > before + 1).await;
    rig.until("the leader gives up", |_| log.status().leader.is_none()).await;
    drop(log);
    let at_the_cut = rig.backup();
    rig.cluster.kill(leader);

    for at in others {
        rig.cluster.restart(at).await;
    }
    rig.fill(PARTITION, 2..5).await;
    rig.cluster.restart(leader).await;
    rig.assert_holds(PARTITION, 0..5).await;
    let at_the_end = rig.full_backup().await;
    at_the_cut.restore(Until::Latest).await.unwrap().assert_holds(0..2);
    at_the_end.restore(Until::Latest).await.unwrap().assert_holds(0..5);
    let (source, mut stored) = (at_the_end.source(), Vec::new());
    for object in source.list("").await.unwrap() {
        stored.extend(source.get(&object.key).await.unwrap());
    }
    let has = |record: &[u8]| memchr::memmem::find(&stored, &record[..32]).is_some();
    assert!(has(&body(PARTITION, 4)) && !has(&in_doubt));
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_topic_is_restored_with_retention_paused_after_older_backups_expired() {
    let rig = Rig::backed_up(152, 1, |setup| setup).await;
    // The records are past their retention, as after a week in the backup. The old cluster never gets to check that.
    rig.create(TOPIC, "t", 1, &format!("{TIERED} retention.ms=604800000")).await;
    rig.fill(PARTITION, 0..9).await;
    rig.evict(PARTITION, 8).await;
    let kept_base = rig.base_at(25 * HOUR_MS).await;
    rig.fill(PARTITION, 9..13).await;
    rig.evict(PARTITION, 12).await;
    rig.set_clock(40 * HOUR_MS);
    let before = rig.applied();
    assert_eq!(rig.ask(Request::DeleteTopics(vec![TOPIC])).await, Response::Topics(vec![Ok(TOPIC)]));
    rig.create(OTHER.topic, "t", 1, "").await;
    rig.fill(OTHER, 0..1).await;
    rig.base_at(60 * HOUR_MS).await;
    rig.sweep().await;
    let backup = rig.full_backup().await;
    assert_eq!(backup.range().await.start, kept_base, "the first base has expired");
    let too_early = backup.restore(Until::Index(kept_base - 1)).await;
    assert!(matches!(too_early.err(), Some(RestoreError::OutOfRange { .. })));
    backup.restore(Until::Index(before)).await.unwrap().assert_holds(0..13);

    // Once no base needs them, the deleted records leave the store.
    rig.base_at(100 * HOUR_MS).await;
    rig.until("the bundles are deleted", |rig| rig.keys("/data/").is_empty()).await;
    rig.stop().await;

    let restored = backup.restore_as(Until::Index(before), Tiered::CopyTo(backup.store.store())).await.unwrap();
    let old_keys =
        || -> Vec<_> { backup.store.keys().into_iter().filter(|key| key.starts_with(&backup.cluster_id)).collect() };
    let (keys, store) = (old_keys(), &backup.store);
    let setup = Setup { change: |options| options.retention_check_every = ROUND, ..Setup::backed_up(store) };
    let rig = Rig::on(vec![restored.disk], store, setup).await;
    rig.evict(PARTITION, 12).await;
    rig.sweep().await;
    rig.assert_holds(PARTITION, 0..13).await;
    rig.alter(ConfigResource::Broker, "katomic.retention.paused=false").await;
    let start = |rig: &Rig| rig.state().topics().partition(PARTITION).unwrap().log_start_offset;
    rig.until("retention goes on", |rig| start(rig) == Offset(13)).await;
    rig.sweep().await;
    assert_eq!(old_keys(), keys, "the old cluster's objects stay as they are");
    rig.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forward_clock_jump_expires_no_backup() {
    let rig = Rig::backed_up(153, 1, |setup| setup.with(|it| it.backup_retention = Some(3 * DAY))).await;
    let first = rig.backup().range().await.start;
    rig.create(TOPIC, "t", 1, "").await;
    rig.base_at(25 * HOUR_MS).await;
    rig.fill(PARTITION, 0..1).await;
    let sweeps = rig.store.add(Operation::List, "/tenures", Fault::Hold);
    rig.until_hit(&sweeps, 1).await;
    rig.node(0).sequencer().clock().error_ms.store(1_000 * HOUR_MS, Ordering::Relaxed);
    sweeps.release();
    rig.until("a third base is stored", |rig| rig.keys("/bases/").len() == 3).await;
    rig.sweep().await;
    // Until the log reaches the third base, that one begins a range of its own.
    assert_eq!(rig.full_backup().await.range().await.start, first);

    // The same time, but reached as time passes.
    rig.set_clock(25 * HOUR_MS);
    rig.set_clock(1_000 * HOUR_MS);
    rig.until("the first base expires", |rig| rig.keys(&format!("/bases/{first:020}")).is_empty()).await;
    rig.stop().await;
}
