//! Tests of tiered storage and the backup: real nodes on fault-injecting disks, with a fault-injecting object store.
//!
//! Each test plays one schedule that would break a naive archiver. The store's rules hold a request at the moment that
//! matters, so no test depends on timing.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;

use super::cluster::Cluster;
use super::*;
use crate::config::limits::CLOCK_LEAP_MS;
use crate::log::archive::{ArchiveOptions, ArchiveTimes};
use crate::state::archive::{Archive, Tenure};
use crate::state::command::{ConfigChange, ConfigResource, Trim};
use crate::store::faulty::{Fault, FaultyStore, Operation, Rule};

mod backup;
mod deletion;
mod eviction;
mod idle;
mod reads;
mod space;
mod turned_off;
mod uploads;

/// The size of a record. Four fill a segment, and that fills two blocks of a bundle.
const BODY_BYTES: usize = 4_500;
const HOUR_MS: i64 = 3_600_000;
const ROUND: Duration = Duration::from_millis(20);

/// The settings of every topic. The records are from 1970.
const SMALL: &str = "segment.bytes=20000 retention.ms=-1";
/// The settings of a topic whose segments are evicted as soon as they are archived.
const TIERED: &str = "remote.storage.enable=true local.retention.bytes=0";

const OTHER: TopicPartition = TopicPartition { topic: TopicId([3; 16]), partition: 0 };

/// What the nodes start with.
#[derive(Clone)]
struct Setup {
    /// The options of each node. Further nodes get the last.
    archive: Vec<ArchiveOptions>,
    change: fn(&mut LogOptions),
    /// Wraps each node's disk.
    disk: fn(GateDisk) -> Arc<dyn Disk>,
}

impl Setup {
    /// Turns tiered storage on, with short rounds and no waiting time before a deletion.
    fn tiered(store: &FaultyStore) -> Self {
        let times = ArchiveTimes {
            round: ROUND,
            log_every: ROUND,
            report_every: 5 * ROUND,
            watch_every: ROUND,
            audit_pause_per_request: ROUND,
            first_sweep_after: Duration::ZERO,
            sweep_every: ROUND,
            retired_for: Duration::ZERO,
            orphans_for: Duration::ZERO,
            ..ArchiveTimes::default()
        };
        let options = ArchiveOptions { is_tiering: true, times, ..ArchiveOptions::new(store.store()) };
        Self { archive: vec![options], change: |_| (), disk: |gate| Arc::new(gate) }
    }

    fn with(mut self, change: impl FnMut(&mut ArchiveOptions)) -> Self {
        self.archive.iter_mut().for_each(change);
        self
    }
}

/// Nodes, and the store that they were first given.
struct Rig {
    cluster: Cluster,
    store: FaultyStore,
    /// A change takes effect when a node starts.
    setup: Arc<Mutex<Setup>>,
    /// The gate of the node that started last.
    gate: Arc<Mutex<Option<GateDisk>>>,
}

impl Rig {
    /// Starts `nodes` empty nodes with tiered storage, and creates the tiered topic `t`.
    async fn tiered(seed: u64, nodes: u64) -> Self {
        let store = FaultyStore::new();
        let rig = Self::new(seed, nodes, &store, Setup::tiered(&store)).await;
        rig.create(TOPIC, "t", 1, TIERED).await;
        rig
    }

    async fn new(seed: u64, nodes: u64, store: &FaultyStore, setup: Setup) -> Self {
        Self::on((0..nodes).map(|node| FaultyDisk::new(seed * 10 + node)).collect(), store, setup).await
    }

    /// Starts a node on each disk, and waits for a leader.
    async fn on(disks: Vec<FaultyDisk>, store: &FaultyStore, setup: Setup) -> Self {
        let (setup, gate, is_alone) = (Arc::new(Mutex::new(setup)), Arc::new(Mutex::new(None)), disks.len() == 1);
        let (shared_setup, last_gate) = (setup.clone(), gate.clone());
        let opener = move |faulty: &FaultyDisk, mut options: LogOptions| {
            let Setup { archive, change, disk } = shared_setup.lock().clone();
            if is_alone {
                options = super::options();
            }
            let at = (options.me.node_id as usize).min(archive.len()) - 1;
            (options.archive, options.log_prefill_bytes) = (Archiving(Some(archive[at].clone())), 16 << 10);
            change(&mut options);
            let gate = last_gate.lock().insert(GateDisk::new(faulty.clone())).clone();
            // Without a tail in memory, every read goes to the files or to the store.
            open_with(&disk(gate), options, SegmentOptions { tail_bytes_max: 0, ..segment_options() }).unwrap()
        };
        let cluster = Cluster::opened_by(disks, Arc::new(opener)).await;
        cluster.leader().await;
        Self { cluster, store: store.clone(), setup, gate }
    }

    fn node(&self, at: usize) -> &TestNode {
        self.cluster.node(at)
    }

    fn running(&self) -> Vec<usize> {
        (0..self.cluster.nodes.len()).filter(|at| self.cluster.nodes[*at].is_some()).collect()
    }

    fn gate(&self) -> GateDisk {
        self.gate.lock().clone().expect("a node has started")
    }

    /// Cuts the power of a single node, and starts it again.
    async fn restart(&mut self) {
        self.cluster.kill(0);
        self.gate().open();
        self.cluster.nodes[0] = Some(self.cluster.open(0, None).await.unwrap());
        self.cluster.leader().await;
    }

    /// Starts an empty node, and has the leader add it. Returns its place.
    async fn join(&mut self) -> usize {
        let (at, listener) = (self.cluster.nodes.len(), peer_listener());
        self.cluster.addresses.push(listener.local_addr().unwrap().to_string());
        self.cluster.disks.push(FaultyDisk::new(800 + at as u64));
        let node = self.cluster.open(at, Some(listener)).await.unwrap();
        self.cluster.nodes.push(Some(node));
        until_async("the node is added", async || {
            self.leader().await.log.add_node(None, &self.cluster.addresses[at]).await
        })
        .await;
        at
    }

    async fn leader(&self) -> &TestNode {
        self.node(self.cluster.leader().await)
    }

    /// Moves the leadership, and waits until the new leader has begun a tenure.
    async fn change_leader(&self) {
        let old = self.tenure().await;
        until_async("the leadership moves", async || self.leader().await.log.transfer_leadership(None).await).await;
        self.until("a new tenure begins", |rig| rig.archive().tenure() > Some(old)).await;
    }

    /// Sets how far the clock of a single node is off. It goes forward in steps that are too small to count as jumps.
    fn set_clock(&self, error_ms: i64) {
        let sequencer = self.node(0).sequencer();
        let error = &sequencer.clock().error_ms;
        while error.load(Ordering::Relaxed) != error_ms {
            error.store(error_ms.min(error.load(Ordering::Relaxed) + CLOCK_LEAP_MS / 2), Ordering::Relaxed);
            sequencer.look_at_clock();
        }
    }

    async fn until(&self, what: &str, mut is: impl FnMut(&Self) -> bool) {
        self.cluster.until(what, |_| is(self)).await;
    }

    async fn until_hit(&self, rule: &Rule, times: u64) {
        self.until(&format!("request {times} of a rule is sent"), |_| rule.hits() >= times).await;
    }

    /// Waits until the leader has done two whole sweeps. The other tasks have had about as many rounds by then.
    async fn sweep(&self) {
        let listings = count(&self.store, Operation::List, "/tenures");
        self.until_hit(&listings, 4).await;
        listings.release();
    }

    /// Sends a request to the leader, and repeats it as a client would if a stall of the machine changes the leader.
    async fn ask(&self, request: Request) -> Response {
        let began = Instant::now();
        loop {
            match self.leader().await.ask(request.clone()).await {
                Some(response) if !response.claims_nothing() => return response,
                response => assert!(began.elapsed() < LONG, "{response:?}"),
            }
            tokio::time::sleep(ROUND).await;
        }
    }

    /// Creates a topic with the settings [`SMALL`] and `settings`, which take precedence.
    async fn create(&self, id: TopicId, name: &str, partitions: i32, settings: &str) {
        let configs: std::collections::BTreeMap<_, _> = pairs(SMALL).chain(pairs(settings)).collect();
        let topic = NewTopic { id, name: name.into(), partitions, configs: configs.into_iter().collect() };
        let response = self.ask(Request::CreateTopics(vec![topic])).await;
        assert!(self.state().topics().get(id).is_some(), "{response:?}");
    }

    async fn alter(&self, resource: ConfigResource, settings: &str) {
        let change = |(name, value)| ConfigChange { resource: resource.clone(), name, value: Some(value) };
        assert_eq!(self.ask(Request::AlterConfigs(pairs(settings).map(change).collect())).await, Response::Done);
    }

    async fn trim(&self, of: TopicPartition, to: i64) {
        let response = self.ask(Request::DeleteRecords(vec![Trim { of, to: Offset(to) }])).await;
        assert_eq!(response, Response::Trimmed(vec![Ok(Offset(to))]));
    }

    /// Produces the records with these offsets.
    async fn fill(&self, of: TopicPartition, offsets: Range<i64>) {
        for offset in offsets {
            self.produce(&[of], offset, |of| body(of, offset)).await;
        }
    }

    /// Produces one record to each partition, where it must get `offset`.
    async fn produce(&self, partitions: &[TopicPartition], offset: i64, body: impl Fn(TopicPartition) -> Vec<u8>) {
        static NEXT: AtomicI64 = AtomicI64::new(1 << 20);
        let producer = (NEXT.fetch_add(1, Ordering::Relaxed), 0);
        let batches = partitions.iter().map(|of| (*of, sample::batch(producer, 0, 1, false, &body(*of))));
        let Response::Produced(parts) = self.ask(plain(batches.collect())).await else { panic!("not produced") };
        parts.into_iter().for_each(|part| assert_eq!(acked(Some(Response::Produced(vec![part]))), offset));
    }

    /// Returns the newest state that a running node has.
    fn state(&self) -> Machine {
        let states = self.cluster.nodes.iter().flatten().map(|node| node.log.read(Machine::clone));
        states.max_by_key(Machine::applied).expect("a node runs")
    }

    fn applied(&self) -> u64 {
        self.state().applied().expect("something is applied").0.0
    }

    fn archive(&self) -> Arc<Archive> {
        self.state().archive().clone()
    }

    async fn tenure(&self) -> Tenure {
        self.until("a tenure begins", |rig| rig.archive().tenure().is_some()).await;
        self.archive().tenure().expect("just checked")
    }

    /// Returns the store's keys that contain `part`.
    fn keys(&self, part: &str) -> Vec<String> {
        self.store.keys().into_iter().filter(|key| key.contains(part)).collect()
    }

    /// Returns whether the store has exactly the bundles that the state lists.
    fn has_no_orphans(&self) -> bool {
        let bundle = |key: &String| key.split_once('/').unwrap().1.rsplit_once('/').unwrap().0.to_owned();
        let stored: BTreeSet<String> = self.keys("/data/").iter().map(bundle).collect();
        stored == self.archive().bundles().map(|(id, _)| id.key()).collect()
    }

    /// Returns the first offset that a node can read without the store.
    fn first_local(&self, at: usize, of: TopicPartition) -> Option<i64> {
        let segments = &self.node(at).segments;
        Some(segments.tiered_offsets(of, segments.visible()?).ok()?.0.0)
    }

    /// Waits until all nodes have evicted the segments before `offset`, and has them remove the files.
    async fn evict(&self, of: TopicPartition, offset: i64) {
        for at in self.running() {
            self.until("segments are evicted", |rig| rig.first_local(at, of) == Some(offset)).await;
            self.node(at).log.checkpoint().await.unwrap();
        }
    }

    /// Returns the base offsets of the log files in a node's partition folder.
    fn files(&self, at: usize, folder: &str) -> Vec<i64> {
        let names = self.cluster.disks[at].list(&segment_options().dir.join(folder)).unwrap_or_default();
        let base = |name: &PathBuf| name.file_name()?.to_str()?.strip_suffix(".log")?.parse().ok();
        names.iter().filter_map(base).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Checks that every running node serves exactly these records.
    async fn assert_holds(&self, of: TopicPartition, offsets: Range<i64>) {
        let goal = self.applied();
        for at in self.running() {
            let segments = self.node(at).segments.clone();
            self.until("the node follows", |_| segments.visible() >= Some(LogIndex(goal))).await;
            let found = tokio::task::spawn_blocking(move || read_all(&segments, of)).await.unwrap();
            assert_records(&found, of, offsets.clone());
        }
    }

    async fn stop(self) {
        assert_eq!(self.store.overwritten(), [""; 0], "objects are written once");
        self.store.heal();
        self.cluster.stop().await;
    }
}

/// Returns a rule that only counts requests. It hides the rules that are added after it.
fn count(store: &FaultyStore, operation: Operation, key_part: &str) -> Rule {
    store.add(operation, key_part, Fault::Delay(Duration::ZERO))
}

fn pairs(settings: &str) -> impl Iterator<Item = (String, String)> {
    let pairs = settings.split_whitespace().map(|pair| pair.split_once('=').unwrap());
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned()))
}

fn plain(batches: Vec<(TopicPartition, crate::types::RecordBatch)>) -> Request {
    Request::Produce(Produce { version: 9, transactional_id: None, batches, keys: Default::default(), refused: None })
}

/// Returns the record that belongs at an offset. No two are equal.
fn body(of: TopicPartition, offset: i64) -> Vec<u8> {
    let name = format!("{}/{}/{offset};", of.topic.0[0], of.partition);
    let mut body = name.repeat(BODY_BYTES / name.len() + 1).into_bytes();
    body.truncate(BODY_BYTES);
    body
}

/// Splits what a read returned into offsets and records.
fn records_in(mut bytes: &[u8]) -> Vec<(i64, Vec<u8>)> {
    let mut records = Vec::new();
    while !bytes.is_empty() {
        let len = 12 + u32::from_be_bytes(bytes[8..12].try_into().unwrap()) as usize;
        records.push((i64::from_be_bytes(bytes[..8].try_into().unwrap()), bytes[61..len].to_vec()));
        bytes = &bytes[len..];
    }
    records
}

/// Reads a partition from its start to its end. Blocks for downloads.
fn read_all(segments: &Segments, of: TopicPartition) -> Vec<(i64, Vec<u8>)> {
    let visible = segments.visible().expect("something is applied");
    let start = segments.bounds(of, visible).unwrap().log_start_offset;
    records_in(&segments.read(of, visible, start, usize::MAX, true).unwrap().concat().unwrap())
}

#[track_caller]
fn assert_records(found: &[(i64, Vec<u8>)], of: TopicPartition, offsets: Range<i64>) {
    assert_eq!(found.iter().map(|(offset, _)| *offset).collect::<Vec<_>>(), offsets.collect::<Vec<_>>());
    for (offset, record) in found {
        assert!(*record == body(of, *offset), "the record at {offset} is wrong");
    }
}
