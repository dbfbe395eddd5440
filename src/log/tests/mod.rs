//! Tests of a single node on the fault-injecting disk, with real Raft, WAL, segments, state machine and leader.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::EntryPayload;
use openraft::storage::{IOFlushed, RaftLogStorage};
use tokio::sync::oneshot::Receiver;

use super::cluster::identity::Identity;
use super::raft::types::{self, RaftEntry};
use super::*;
use crate::config::limits::FREE_BYTES_MIN;
use crate::disk::faulty::FaultyDisk;
use crate::leader::LeaderSettings;
use crate::leader::request::{Acked, MemberRef, OffsetCommit, Produce};
use crate::segments::{SegmentError, SegmentOptions};
use crate::state::command::{NewTopic, OffsetWrite};
use crate::testing::until_async;
use crate::types::record_batch::sample;
use crate::types::{ConnectionId, Offset, Refusal, TopicId, TopicPartition};

mod archive;
mod catch_up;
mod cluster;
mod features;
pub(super) mod gate;
mod hostile;
mod lag;
mod leaders;
mod lossy;
mod maintenance;
mod members;
mod moving;
mod ports;
mod rebuild;
mod repair;
mod samples;
mod send_order;
mod space;
mod standby;
mod suite;

use gate::GateDisk;
use ports::{peer_address, peer_listener};

const DIR: &str = "/data";
const TOPIC: TopicId = TopicId([7; 16]);
pub(super) const PARTITION: TopicPartition = TopicPartition { topic: TOPIC, partition: 0 };
/// Ends a wait that hangs. In real time, an unoptimised cluster on a busy machine runs at a fraction of its speed.
const LONG: Duration = Duration::from_secs(if cfg!(feature = "simulation") { 20 } else { 120 });

pub(super) fn settings() -> LeaderSettings {
    LeaderSettings {
        entry_bytes_max: 16 << 20,
        staged_bytes_max: 256 << 20,
        group_max_size: 1000,
        group_consumer_max_size: 1000,
        // The sample batches are years old, and a full disk starts retention.
        log_retention_ms: -1,
        ..LeaderSettings::default()
    }
}

fn options() -> LogOptions {
    let me = Member { node_id: 1, host: "localhost".into(), port: 9092, ..Member::default() };
    LogOptions::new(PathBuf::from(DIR), me, settings())
}

/// A node that was opened, with its segments.
pub(super) struct TestNode {
    pub(super) log: Log,
    segments: Segments,
}

pub(super) fn segment_options() -> SegmentOptions {
    SegmentOptions {
        dir: Path::new(DIR).join("partitions"),
        unwritten_bytes_max: 64 << 20,
        tail_bytes_max: 16 << 20,
        open_files_max: 64,
        free_bytes_min: 2 * FREE_BYTES_MIN,
    }
}

fn open(disk: &Arc<dyn Disk>, options: LogOptions) -> Result<TestNode, LogError> {
    open_with(disk, options, segment_options())
}

fn open_with(disk: &Arc<dyn Disk>, options: LogOptions, of_segments: SegmentOptions) -> Result<TestNode, LogError> {
    let (segments, checkpoint) = Segments::open(disk.clone(), of_segments).unwrap();
    let log = Log::open(options, disk.clone(), segments.clone(), checkpoint, Arc::new(|_| ()))?;
    Ok(TestNode { log, segments })
}

pub(super) async fn start(disk: &Arc<dyn Disk>) -> TestNode {
    start_with(disk, options()).await
}

async fn start_with(disk: &Arc<dyn Disk>, options: LogOptions) -> TestNode {
    let disk = disk.clone();
    let node = tokio::task::spawn_blocking(move || open(&disk, options)).await.unwrap().unwrap();
    serving(&node.log).await;
    node
}

/// Waits until the node serves.
async fn serving(log: &Log) {
    until_async("the node serves", async || log.status().serving).await;
}

pub(super) fn caller() -> Arc<Caller> {
    let text: Arc<str> = "".into();
    Arc::new(Caller {
        connection: ConnectionId(1),
        software: "".into(),
        client_id: text.clone(),
        principal: "User:ANONYMOUS".into(),
        host: text,
    })
}

fn topic(id: TopicId, name: &str) -> Request {
    Request::CreateTopics(vec![NewTopic { id, name: name.into(), partitions: 1, configs: Vec::new() }])
}

pub(super) fn produce(body: &[u8]) -> Request {
    produce_by((-1, -1), -1, body)
}

fn produce_by(producer: (i64, i16), sequence: i32, body: &[u8]) -> Request {
    let batches = vec![(PARTITION, sample::batch(producer, sequence, 1, false, body))];
    Request::Produce(Produce { version: 9, transactional_id: None, batches, keys: Default::default(), refused: None })
}

impl TestNode {
    pub(super) fn sequencer(&self) -> &Arc<Sequencer> {
        &self.log.node.sequencer
    }

    pub(super) async fn ask(&self, request: Request) -> Option<Response> {
        let answer = self.log.submit(caller(), request);
        tokio::time::timeout(LONG, answer).await.expect("an answer in time").ok()
    }

    pub(super) async fn create_topic(&self) {
        assert_eq!(self.ask(topic(TOPIC, "t")).await, Some(Response::Topics(vec![Ok(TOPIC)])));
    }

    /// Produces a record and returns its offset. Retries if a busy machine made the leader lose its quorum.
    async fn produce(&self, body: &[u8]) -> i64 {
        let began = Instant::now();
        loop {
            let response = self.ask(produce(body)).await;
            let refused = Some(Response::Produced(vec![Err(Refusal::NotLeader)]));
            if response != refused || began.elapsed() >= LONG {
                return acked(response);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    fn next_offset(&self) -> i64 {
        self.log.read(|machine| machine.topics().partition(PARTITION).map_or(-1, |partition| partition.next_offset.0))
    }

    /// Every record body that a reader sees, in order.
    fn records(&self) -> Vec<Vec<u8>> {
        let visible = self.segments.visible().expect("something was applied");
        let read = self.segments.read(PARTITION, visible, Offset(0), usize::MAX, true).unwrap();
        let bytes = read.concat().unwrap().to_vec();
        let mut rest = &bytes[..];
        let mut bodies = Vec::new();
        while !rest.is_empty() {
            let len = 12 + u32::from_be_bytes(rest[8..12].try_into().unwrap()) as usize;
            bodies.push(rest[61..len].to_vec());
            rest = &rest[len..];
        }
        bodies
    }
}

pub(super) fn acked(response: Option<Response>) -> i64 {
    match response {
        Some(Response::Produced(parts)) => match parts[..] {
            [Ok(Acked::Written(written))] => written.base_offset.0,
            ref other => panic!("not written: {other:?}"),
        },
        other => panic!("not produced: {other:?}"),
    }
}

pub(super) fn is_ack(response: &Option<Response>) -> bool {
    matches!(response, Some(Response::Produced(parts)) if parts.iter().any(Result::is_ok))
}

pub(super) async fn answer(receiver: Receiver<Response>) -> Option<Response> {
    tokio::time::timeout(LONG, receiver).await.expect("an answer in time").ok()
}

fn disk(faulty: &FaultyDisk) -> Arc<dyn Disk> {
    Arc::new(faulty.clone())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sole_member_applies_entries_on_the_wal_writer_thread() {
    let (tell, threads) = std::sync::mpsc::channel();
    let wake: Wake = Arc::new(move |_| drop(tell.send(std::thread::current())));
    let opening = tokio::task::spawn_blocking(|| {
        let disk = disk(&FaultyDisk::new(1));
        let (segments, checkpoint) = Segments::open(disk.clone(), segment_options()).unwrap();
        TestNode { log: Log::open(options(), disk, segments.clone(), checkpoint, wake).unwrap(), segments }
    });
    let node = opening.await.unwrap();
    serving(&node.log).await;
    node.create_topic().await;
    // Not each time: this disk may have synced before whoever proposed has let go of Raft's core.
    let began = Instant::now();
    while !threads.try_iter().any(|thread| thread.name() == Some("wal-writer")) {
        assert!(began.elapsed() < LONG, "every write was handed to another thread");
        node.produce(b"one").await;
    }
    node.log.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_on_an_empty_disk_leads_alone_in_its_first_term() {
    for seed in 100..103 {
        let node = start(&disk(&FaultyDisk::new(seed))).await;
        let status = node.log.status();
        assert_eq!((status.node_id, status.leader, status.term), (1, Some(1), Term(1)));
        let me = Member { matched: status.members[0].matched, voter: true, in_sync: true, ..options().me };
        assert_eq!(status.members, [me]);
        node.log.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_are_assigned_in_produce_request_order() {
    let node = start(&disk(&FaultyDisk::new(2))).await;
    node.create_topic().await;
    let answers: Vec<_> = (0..500u32).map(|n| node.log.submit(caller(), produce(&n.to_be_bytes()))).collect();
    for (n, receiver) in answers.into_iter().enumerate() {
        assert_eq!(acked(answer(receiver).await), n as i64);
    }
    let expected: Vec<Vec<u8>> = (0..500u32).map(|n| n.to_be_bytes().to_vec()).collect();
    assert_eq!(node.records(), expected);
    node.log.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_crashes_under_load() {
    let mut faulty = FaultyDisk::new(3);
    let mut acknowledged = 0i64;
    let mut term = Term(0);
    for round in 0..6u32 {
        let node = start(&disk(&faulty)).await;
        let status = node.log.status();
        assert!(status.term > term, "every start is a new term");
        term = status.term;
        if round == 0 {
            node.create_topic().await;
        }
        assert!(node.next_offset() >= acknowledged, "{} of {acknowledged}", node.next_offset());
        let records = node.records();
        assert_eq!(records.len() as i64, node.next_offset(), "segments and state agree");
        acknowledged = node.next_offset();
        if round == 3 {
            node.log.checkpoint().await.unwrap();
        }
        // The power goes while these are in flight: some are acknowledged, some are not.
        let answers: Vec<_> = (0..200u32).map(|n| node.log.submit(caller(), produce(&n.to_be_bytes()))).collect();
        faulty.cut_power_in(20 + round * 7);
        for receiver in answers {
            let response = tokio::select! {
                biased;
                response = answer(receiver) => response,
                _ = node.log.failed() => None,
            };
            if let Some(Response::Produced(parts)) = response
                && let [Ok(Acked::Written(written))] = parts[..]
            {
                assert_eq!(written.base_offset.0, acknowledged);
                acknowledged += 1;
            } else {
                break;
            }
        }
        faulty = faulty.crash();
    }
    assert!(acknowledged > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_appended_entry_counts_as_written_before_raft_metrics_show_it() {
    let node = start(&disk(&FaultyDisk::new(4))).await;
    node.create_topic().await;
    let mut store = node.log.node.store.clone();
    let last = store.stored().last.unwrap();
    assert_eq!(node.log.written(), LogIndex(last.index()));
    let next = LogIndex(last.index() + 1);
    let entry = RaftEntry { log_id: types::log_id(next, Term(1)), payload: EntryPayload::Blank };
    store.append([entry], IOFlushed::noop()).await.unwrap();
    assert_eq!(node.log.written(), next);
    assert_eq!(
        node.log.node.raft.metrics().borrow_watched().last_log_index,
        Some(last.index()),
        "Raft knows nothing of it"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clean_stop_leaves_nothing_to_replay_and_a_purged_log() {
    let faulty = FaultyDisk::new(4);
    let node = start(&disk(&faulty)).await;
    node.create_topic().await;
    for n in 0..10u8 {
        assert_eq!(node.produce(&[n]).await, i64::from(n));
    }
    let applied = node.log.status().applied.unwrap();
    node.log.shutdown().await;
    assert_eq!(node.log.node.store.stored().purged.map(|id| id.index()), Some(applied.0));
    assert_eq!(answer(node.log.submit(caller(), produce(b"late"))).await, None, "a stopped node closes");
    node.segments.close();

    let again = options();
    let progress = again.progress.clone();
    let node = start_with(&disk(&faulty), again).await;
    assert_eq!(progress.entries.load(std::sync::atomic::Ordering::Relaxed), 0);
    assert_eq!(node.records().len(), 10);
    assert_eq!(node.produce(b"more").await, 10);
    node.log.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crash_recovery_replays_only_entries_after_the_last_checkpoint() {
    let faulty = FaultyDisk::new(5);
    let node = start(&disk(&faulty)).await;
    node.create_topic().await;
    for n in 0..50u8 {
        node.produce(&[n]).await;
    }
    node.log.checkpoint().await.unwrap();
    for n in 50..60u8 {
        node.produce(&[n]).await;
    }
    let faulty = faulty.crash();
    let again = options();
    let progress = again.progress.clone();
    let node = start_with(&disk(&faulty), again).await;
    let replayed = progress.entries.load(std::sync::atomic::Ordering::Relaxed);
    assert!(replayed <= 11, "{replayed} entries replayed");
    assert_eq!(node.records(), (0..60u8).map(|n| vec![n]).collect::<Vec<_>>());
    node.log.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_fsync_stops_the_node_and_acknowledges_nothing() {
    let faulty = FaultyDisk::new(6);
    let node = start(&disk(&faulty)).await;
    node.create_topic().await;
    faulty.fail_sync_in(1);
    let receiver = node.log.submit(caller(), produce(b"x"));
    let error = tokio::time::timeout(LONG, node.log.failed()).await.expect("the failure is reported");
    assert!(error.contains("log"), "{error}");
    let response = answer(receiver).await;
    assert!(!is_ack(&response), "{response:?}");
    assert!(!is_ack(&answer(node.log.submit(caller(), produce(b"y"))).await));
    node.log.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_filling_disk_refuses_produces_before_the_raft_log_runs_out_of_space() {
    const ROOM: u64 = 20 << 20;
    let faulty = FaultyDisk::new(12);
    // The log's prefill would hold one more batch, which a slow run can use once free space is measured again.
    let node = start_with(&disk(&faulty), LogOptions { log_prefill_bytes: 0, ..options() }).await;
    node.create_topic().await;
    let used = u64::MAX - faulty.free_bytes(Path::new(DIR)).unwrap();
    faulty.set_capacity(used + segment_options().free_bytes_min + ROOM);
    until_async("the free space is measured", async || (ROOM / 2..=ROOM).contains(&node.segments.room_bytes())).await;
    // All at once, and far more than fits twice.
    let batch = vec![7; 1_000_000];
    let answers: Vec<_> = (0..80).map(|_| node.log.submit(caller(), produce(&batch))).collect();
    let mut written = 0;
    for receiver in answers {
        match answer(receiver).await {
            Some(Response::Refused(Refusal::StorageError)) => {}
            response => written = acked(response) + 1,
        }
    }
    // After five seconds with little space, a checkpoint frees the log's copy of each batch.
    let most = if node.log.node.checkpoints.current().is_some() { 20 } else { 10 };
    assert!((5..=most).contains(&written), "{written}");
    assert_eq!(node.log.node.fatal.error(), None);
    assert_eq!(node.records().len() as i64, written, "reads go on");
    faulty.set_capacity(u64::MAX);
    let goes_on = async || while !is_ack(&node.ask(produce(b"more")).await) {};
    tokio::time::timeout(LONG, goes_on()).await.expect("writes go on without a restart");
    node.log.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_timed_out_proposal_has_an_unknown_outcome_and_may_still_be_applied() {
    let gate = GateDisk::new(FaultyDisk::new(7));
    let gated: Arc<dyn Disk> = Arc::new(gate.clone());
    // Long enough for what a loaded machine does between open gates, too.
    let proposal_timeout = Duration::from_secs(5);
    let node = start_with(&gated, LogOptions { proposal_timeout, ..options() }).await;
    node.create_topic().await;
    gate.close();
    let started = Instant::now();
    let response = node.ask(produce(b"slow")).await;
    // The deadline is kept in whole milliseconds of the node's own clock.
    let waited = started.elapsed() + Duration::from_millis(2);
    assert!(waited >= proposal_timeout, "{waited:?}: {response:?}");
    let unknown = Response::Produced(vec![Err(Refusal::FateUnknown)]);
    assert!(
        [Some(unknown), Some(Response::Refused(Refusal::FateUnknown)), Some(Response::Close)].contains(&response),
        "{response:?}"
    );
    assert_eq!(node.next_offset(), 0, "not applied while its fsync is not done");
    gate.open();
    assert_eq!(node.produce(b"next").await, 1, "the slow one was applied in front");
    assert_eq!(node.records(), [b"slow".to_vec(), b"next".to_vec()]);
    node.log.shutdown().await;
}

fn commit() -> Request {
    let member = MemberRef { group: "g".into(), member_id: "".into(), generation: -1, instance_id: None };
    let write = OffsetWrite { of: PARTITION, offset: Offset(1), leader_epoch: -1, metadata: "".into() };
    Request::OffsetCommit(OffsetCommit { member, offsets: vec![write] })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_refuses_writes_and_recovers_when_space_returns() {
    let faulty = FaultyDisk::new(12);
    let node = start(&disk(&faulty)).await;
    node.create_topic().await;
    assert_eq!(node.produce(b"before").await, 0);
    let used = u64::MAX - disk(&faulty).free_bytes(Path::new(DIR)).unwrap();
    // Room for what the log still writes, but below the floor for more.
    faulty.set_capacity(used + (8 << 20));
    until_async("low space is noticed", async || node.segments.is_full()).await;
    node.log.takes_requests().await;
    assert_eq!(node.ask(produce(b"refused")).await, Some(Response::Refused(Refusal::StorageError)));
    assert_eq!(node.ask(commit()).await, Some(Response::Refused(Refusal::StorageError)));
    faulty.set_capacity(used + FREE_BYTES_MIN * 3 / 2);
    until_async("there is a little more", async || node.segments.has_reserve()).await;
    assert_eq!(node.ask(produce(b"refused")).await, Some(Response::Refused(Refusal::StorageError)));
    assert_eq!(node.ask(commit()).await, Some(Response::Parts(vec![Ok(())])), "who reads on saves its place");
    assert_eq!(node.records(), [b"before".to_vec()], "reads go on");
    faulty.set_capacity(u64::MAX);
    until_async("space is noticed", async || !node.segments.is_full()).await;
    assert_eq!(node.produce(b"after").await, 1);
    node.log.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_of_another_node_or_cluster_is_refused_by_name() {
    let faulty = FaultyDisk::new(9);
    let node = start(&disk(&faulty)).await;
    node.log.shutdown().await;
    node.segments.close();
    let refused = |change: fn(&mut LogOptions)| {
        let mut options = options();
        change(&mut options);
        let disk = disk(&faulty);
        std::thread::spawn(move || open(&disk, options).err().map(|error| error.to_string())).join().unwrap().unwrap()
    };
    let other_node = refused(|options| options.me.node_id = 2);
    assert_eq!(other_node, "/data/node.json belongs to node 1, this is node 2");
    let other_cluster = refused(|options| options.cluster_id = Some([9; 16]));
    assert!(other_cluster.starts_with("/data/node.json belongs to cluster"), "{other_cluster}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_raft_log_files_are_missing_refuses_to_start() {
    let faulty = FaultyDisk::new(10);
    let node = start(&disk(&faulty)).await;
    node.create_topic().await;
    node.log.shutdown().await;
    node.segments.close();
    disk(&faulty).remove_dir_all(&Path::new(DIR).join("log")).unwrap();
    // As an earlier release wrote it: without the note that there was a log.
    let disk = disk(&faulty);
    Identity::create(&disk, Path::new(DIR), node.log.node.peers.identity().clone()).unwrap();
    let error = tokio::task::spawn_blocking(move || open(&disk, options()).err()).await.unwrap();
    assert!(matches!(error, Some(LogError::EndsBeforeCheckpoint { log: 0, .. })), "{error:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_newest_checkpoint_is_missing_refuses_to_start_and_removes_nothing() {
    let faulty = FaultyDisk::new(63);
    let mut options = options();
    options.log_retained_bytes = 0;
    let node = start_with(&disk(&faulty), options).await;
    node.create_topic().await;
    node.produce(b"kept").await;
    let purged = async {
        while node.log.node.store.stored().purged.is_none() {
            node.log.checkpoint().await.unwrap();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(LONG, purged).await.expect("nobody holds the log");
    node.log.shutdown().await;
    node.segments.close();
    let (disk, manifest) = (disk(&faulty), segment_options().dir.join("manifest"));
    let aside = manifest.with_extension("aside");
    disk.rename(&manifest, &aside).unwrap();
    let again = disk.clone();
    let error = tokio::task::spawn_blocking(move || open(&again, self::options()).err()).await.unwrap();
    assert!(matches!(error, Some(LogError::BeginsAfterCheckpoint { checkpoint: 0, .. })), "{error:?}");
    disk.rename(&aside, &manifest).unwrap();
    let node = start(&disk).await;
    assert_eq!(node.records(), [b"kept".to_vec()]);
    node.log.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_scrape_reports_the_last_checkpoint() {
    let faulty = FaultyDisk::new(61);
    let node = start(&disk(&faulty)).await;
    node.create_topic().await;
    // Each scrape has its own recorder, so it shows only the gauges that it sets.
    let scrape = || {
        let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
        ::metrics::with_local_recorder(&recorder, || node.log.publish_metrics());
        recorder.handle().render()
    };
    let value = |text: &str, name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse::<f64>().ok());
        line.unwrap_or(0.0)
    };
    assert_eq!(value(&scrape(), "katomic_raft_snapshot_size_bytes"), 0.0, "nothing was written yet");
    node.log.checkpoint().await.unwrap();
    for text in [scrape(), scrape()] {
        assert!(value(&text, "katomic_raft_snapshot_size_bytes") > 0.0, "{text}");
        assert!(value(&text, "katomic_raft_snapshot_last_success_timestamp_seconds") > 1.6e9, "{text}");
    }
    node.log.shutdown().await;
}

/// A node whose disk is slower than those of the majority has always applied more than its log holds durably.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_checkpoint_does_not_wait_for_entries_applied_after_it_began() {
    let node = start(&disk(&FaultyDisk::new(62))).await;
    node.create_topic().await;
    node.produce(b"in it").await;
    let (cut, _) = node.log.read(Machine::applied).expect("something is applied");
    let (now_durable, durable) = tokio::sync::watch::channel(cut.0);
    let before = checkpoint::Written::before(None);
    let checkpoints = checkpoint::Checkpoints::new(node.log.node.replica.clone(), durable, None, before);
    // Begun here and not by a task, which might run after the next record.
    let mut taking = std::pin::pin!(checkpoints.take());
    let early = tokio::time::timeout(Duration::from_millis(50), &mut taking).await;
    assert!(early.is_err(), "entry {cut:?} is not durable yet");
    node.produce(b"not in it").await;
    now_durable.send(cut.0 + 1).unwrap();
    let taken = tokio::time::timeout(LONG, taking).await.expect("it waits for its own entry only").unwrap();
    assert_eq!(taken.map(|id| id.index()), Some(cut.0));
    node.log.shutdown().await;
}
