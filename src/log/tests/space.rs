//! Tests of full disks on one node and in a cluster, and of retention checks that run before their interval has passed.

use super::cluster::Cluster;
use super::*;
use crate::leader::request::{EndTxn, InitProducerId};
use crate::state::command::{ConfigChange, ConfigResource, Trim};

/// Starts a node with one record. Its retention interval is five minutes.
async fn node_with_a_record(faulty: &FaultyDisk, leader: LeaderSettings) -> TestNode {
    let node = start_with(&disk(faulty), LogOptions { leader, ..options() }).await;
    node.create_topic().await;
    node.produce(b"old").await;
    until_async("it is in a segment", async || !node.segments.facts(&[PARTITION])[0].segments.is_empty()).await;
    node
}

fn is_trimmed(node: &TestNode) -> bool {
    node.log.read(|machine| machine.topics().partition(PARTITION).unwrap().log_start_offset == Offset(1))
}

pub(super) fn leave_free(faulty: &FaultyDisk, bytes: u64) {
    faulty.set_capacity(u64::MAX);
    faulty.set_capacity(u64::MAX - faulty.free_bytes(Path::new(DIR)).unwrap() + bytes);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_runs_at_once_when_its_setting_is_shortened() {
    let topic = (ConfigResource::Topic(TOPIC), "retention.bytes");
    for change in [Some(topic), Some((ConfigResource::Broker, "log.retention.bytes")), None] {
        let node = node_with_a_record(&FaultyDisk::new(71), settings()).await;
        if let Some((resource, name)) = change {
            let change = ConfigChange { resource, name: name.to_owned(), value: Some("0".to_owned()) };
            assert_eq!(node.ask(Request::AlterConfigs(vec![change])).await, Some(Response::Done));
        } else {
            node.log.change_settings(LeaderSettings { log_retention_bytes: 0, ..settings() }, 1 << 20);
        }
        until_async("the record is deleted", async || is_trimmed(&node)).await;
        node.log.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_runs_at_once_when_the_disk_is_full() {
    let faulty = FaultyDisk::new(72);
    let node = node_with_a_record(&faulty, LeaderSettings { log_retention_bytes: 0, ..settings() }).await;
    assert!(!is_trimmed(&node));
    leave_free(&faulty, FREE_BYTES_MIN);
    until_async("the record is deleted", async || is_trimmed(&node)).await;
    node.log.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_is_reported_full_after_a_refused_write_even_above_its_minimum_free_bytes() {
    let faulty = FaultyDisk::new(73);
    let node = start_with(&disk(&faulty), LogOptions { log_prefill_bytes: 0, ..options() }).await;
    node.create_topic().await;
    let minimum = segment_options().free_bytes_min;
    leave_free(&faulty, minimum + 1_000_000);
    until_async("the free space is measured", async || node.segments.room_bytes() <= 1_000_000).await;
    assert!(!node.log.disk_status().is_full);
    assert_eq!(node.ask(produce(&vec![0; 900_000])).await, Some(Response::Refused(Refusal::StorageError)));
    let status = node.log.disk_status();
    assert!(status.is_full && status.free_bytes > Some(minimum) && status.min_free_bytes == minimum, "{status:?}");
    faulty.set_capacity(u64::MAX);
    until_async("it has space again", async || !node.log.disk_status().is_full).await;
    node.log.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_health_probe_finds_one_members_full_disk_and_another_member_down() {
    let mut cluster = Cluster::new(74).await;
    cluster.node(cluster.leader().await).create_topic().await;
    cluster.agree(0).await;
    leave_free(&cluster.disks[1], FREE_BYTES_MIN);
    cluster.kill(2);
    let full = async || {
        let (reached, _) = cluster.node(0).log.probe(|_| true, LONG).await;
        reached.into_iter().map(|(id, disk)| (id, disk.map(|disk| disk.is_full))).collect::<Vec<_>>()
    };
    until_async("node 1 knows both", async || full().await == [(1, Some(false)), (2, Some(true))]).await;
    cluster.stop().await;
}

const MINIMUM: u64 = 2 * FREE_BYTES_MIN;
/// Below this free space a follower takes no records.
const HALF: u64 = MINIMUM / 2;
const REFUSED: Option<Response> = Some(Response::Refused(Refusal::StorageError));

/// Starts nodes whose free space changes only with what is written, and creates the topic.
async fn cluster_of(nodes: u64, seed: u64) -> Cluster {
    let opener = |faulty: &FaultyDisk, options: LogOptions| {
        open(&disk(faulty), LogOptions { log_prefill_bytes: 0, ..options }).unwrap()
    };
    let disks = (0..nodes).map(|node| FaultyDisk::new(seed * 10 + node)).collect();
    let cluster = Cluster::opened_by(disks, Arc::new(opener)).await;
    cluster.node(cluster.leader().await).create_topic().await;
    cluster
}

impl Cluster {
    /// Sends a request to the leader until it is answered with more than "try again".
    async fn ask_leader(&self, request: Request) -> Response {
        let ask = async || self.node(self.leader().await).ask(request.clone()).await.filter(|it| !it.claims_nothing());
        until_async("the leader answers", ask).await
    }

    async fn fill(&self, batches: u8, bytes: usize) {
        for n in 0..batches {
            self.produce(&vec![n; bytes]).await;
        }
    }

    async fn until_applied(&self, at: usize) {
        let goal = self.node(self.leader().await).log.status().applied;
        until_async("the node has caught up", async || self.node(at).log.status().applied >= goal).await;
    }

    /// Cuts a node's disk once it has written all records. Those that wait in memory would take from `bytes`.
    async fn leave_free_after_writes(&self, at: usize, bytes: u64) {
        self.until_applied(at).await;
        self.node(at).log.checkpoint().await.unwrap();
        leave_free(&self.disks[at], bytes);
    }

    fn free_bytes(&self, at: usize) -> u64 {
        self.disks[at].free_bytes(Path::new(DIR)).unwrap()
    }

    /// Waits until the leader has heard of the full disks, and refuses records.
    async fn until_refused(&self) {
        let is_refused = async || self.node(self.leader().await).ask(topic(TOPIC, "t")).await == REFUSED;
        until_async("the leader refuses", is_refused).await;
        assert_eq!(self.node(self.leader().await).ask(produce(b"refused")).await, REFUSED);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_space_refuses_records_that_no_majority_can_take_and_still_commits_a_deletion() {
    for (nodes, seed) in [(3, 75), (5, 76)] {
        let cluster = cluster_of(nodes, seed).await;
        let (leader, nodes) = (cluster.leader().await, nodes as usize);
        let followers: Vec<usize> = (1..nodes).map(|step| (leader + step) % nodes).collect();
        for at in &followers[..nodes / 2] {
            leave_free(&cluster.disks[*at], HALF / 2);
            until_async("it is full", async || cluster.node(*at).log.disk_status().is_full).await;
        }
        cluster.fill(3, 100).await;
        let last = followers[nodes / 2];
        cluster.until_applied(last).await;
        // The rest of the majority has every record, and the commit needs this node too.
        leave_free(&cluster.disks[last], HALF / 2);
        cluster.until_refused().await;
        assert!(!cluster.node(leader).log.disk_status().is_full, "its own disk has space");
        assert_eq!(cluster.ask_leader(commit()).await, Response::Parts(vec![Ok(())]));
        assert_eq!(cluster.ask_leader(Request::DeleteTopics(vec![TOPIC])).await, Response::Topics(vec![Ok(TOPIC)]));
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_frees_the_segments_and_the_log_of_a_full_follower_that_a_dead_one_has_made_necessary() {
    let mut cluster = cluster_of(3, 77).await;
    cluster.fill(25, 60_000).await;
    let leader = cluster.leader().await;
    cluster.agree(leader).await;
    cluster.kill((leader + 1) % 3);
    // It has the 1.5 MB twice, and needs both back.
    cluster.leave_free_after_writes((leader + 2) % 3, MINIMUM - 2_200_000).await;
    cluster.until_refused().await;
    let deleted = cluster.ask_leader(Request::DeleteRecords(vec![Trim { of: PARTITION, to: Offset(25) }])).await;
    assert_eq!(deleted, Response::Trimmed(vec![Ok(Offset(25))]));
    assert_eq!(cluster.produce(b"again").await, 25);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_follower_falls_behind_small_batches_and_gets_the_deletion_behind_them_by_checkpoint() {
    let cluster = cluster_of(3, 78).await;
    cluster.fill(20, 20_000).await;
    let full = (cluster.leader().await + 1) % 3;
    cluster.leave_free_after_writes(full, HALF - 100_000).await;
    until_async("it is full", async || cluster.node(full).log.disk_status().free_bytes < Some(HALF)).await;
    cluster.fill(20, 20_000).await;
    assert_eq!(cluster.node(full).next_offset(), 20);
    assert!(cluster.free_bytes(full) > HALF - 200_000);
    // The 200 kB that remain fit only in the place of the 400 kB that it has.
    let segment_bytes = ConfigChange {
        resource: ConfigResource::Topic(TOPIC),
        name: "segment.bytes".to_owned(),
        value: Some("100000".to_owned()),
    };
    cluster.ask_leader(Request::AlterConfigs(vec![segment_bytes])).await;
    cluster.fill(10, 20_000).await;
    cluster.ask_leader(Request::DeleteRecords(vec![Trim { of: PARTITION, to: Offset(40) }])).await;
    cluster.until_applied(full).await;
    let segments = &cluster.node(full).segments;
    assert_eq!(
        segments.read(PARTITION, segments.visible().unwrap(), Offset(40), usize::MAX, true).unwrap().records,
        10
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_returning_node_reports_a_full_disk_until_the_data_of_the_cluster_fits_and_then_catches_up() {
    const OTHER: TopicId = TopicId([8; 16]);
    let opener = |faulty: &FaultyDisk, options: LogOptions| {
        let options = LogOptions { log_prefill_bytes: 0, log_retained_bytes: 0, ..options };
        open_with(&disk(faulty), options, SegmentOptions { free_bytes_min: 0, ..segment_options() }).unwrap()
    };
    let mut cluster = Cluster::opened_by((790..793).map(FaultyDisk::new).collect(), Arc::new(opener)).await;
    cluster.node(cluster.leader().await).create_topic().await;
    cluster.fill(10, 20_000).await;
    let down = (cluster.leader().await + 1) % 3;
    cluster.until_applied(down).await;
    cluster.purge().await;
    cluster.kill(down);
    cluster.fill(10, 20_000).await;
    cluster.purge().await;
    leave_free(&cluster.disks[down], FREE_BYTES_MIN + 100_000);
    cluster.restart(down).await;
    let is_short = async || Some(cluster.node(down).log.disk_status()).filter(|it| it.min_free_bytes > FREE_BYTES_MIN);
    let status = until_async("it says what it needs", is_short).await;
    assert!(status.is_full && status.free_bytes > Some(FREE_BYTES_MIN), "{status:?}");
    assert!(status.min_free_bytes > FREE_BYTES_MIN + 200_000 && cluster.node(down).records().len() == 10);

    cluster.ask_leader(topic(OTHER, "other")).await;
    cluster.ask_leader(Request::DeleteTopics(vec![TOPIC])).await;
    let batches =
        vec![(TopicPartition { topic: OTHER, partition: 0 }, sample::batch((5, 0), 0, 1, false, &[1; 200_000]))];
    let write = Produce { version: 9, transactional_id: None, batches, keys: Default::default(), refused: None };
    acked(Some(cluster.ask_leader(Request::Produce(write)).await));
    cluster.node(cluster.leader().await).log.checkpoint().await.unwrap();
    cluster.until_applied(down).await;
    assert_eq!(cluster.node(down).log.disk_status().min_free_bytes, FREE_BYTES_MIN);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_log_finds_no_space_waits_for_it_also_during_a_start() {
    let faulty = FaultyDisk::new(80);
    let no_prefill = || LogOptions { log_prefill_bytes: 0, ..options() };
    let node = start_with(&disk(&faulty), no_prefill()).await;
    node.create_topic().await;
    node.produce(b"kept").await;
    leave_free(&faulty, 0);
    // It is admitted on a full disk, and needs a new block of the log.
    let value = Some("x".repeat(8_000));
    let change = ConfigChange { resource: ConfigResource::Topic(TOPIC), name: "message.format.version".into(), value };
    let mut answered = node.log.submit(caller(), Request::AlterConfigs(vec![change]));
    assert!(tokio::time::timeout(Duration::from_millis(500), &mut answered).await.is_err(), "it is not durable");
    assert_eq!((node.log.node.fatal.error(), node.records().len()), (None, 1));
    faulty.set_capacity(u64::MAX);
    assert_eq!(answer(answered).await, Some(Response::Done));

    leave_free(&faulty, 0);
    let faulty = faulty.crash();
    let on_disk = disk(&faulty);
    let opening = tokio::task::spawn_blocking(move || open(&on_disk, no_prefill()));
    tokio::time::sleep(Duration::from_millis(500)).await;
    faulty.set_capacity(u64::MAX);
    let node = opening.await.unwrap().unwrap();
    serving(&node.log).await;
    until_async("writes resume", async || is_ack(&node.ask(produce(b"more")).await)).await;
    assert_eq!(node.records(), [b"kept".to_vec(), b"more".to_vec()]);
    node.log.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_space_that_an_open_transaction_needs_for_its_commit_is_not_given_to_other_records() {
    let faulty = FaultyDisk::new(81);
    let mut options = LogOptions { log_prefill_bytes: 0, ..options() };
    options.staging.auto = false;
    let node = start_with(&disk(&faulty), options).await;
    node.create_topic().await;
    let init = InitProducerId { version: 5, transactional_id: Some("id".into()), timeout_ms: 600_000, given: None };
    let Some(Response::ProducerId(producer)) = node.ask(Request::InitProducerId(init)).await else { panic!() };
    let batch = sample::batch((producer.producer_id, producer.epoch), 0, 1, true, &vec![0; 400_000]);
    let (transactional_id, batches) = (Some("id".into()), vec![(PARTITION, batch)]);
    let staged = Produce { version: 12, transactional_id, batches, keys: Default::default(), refused: None };
    assert!(is_ack(&node.ask(Request::Produce(staged)).await));
    assert!(node.log.node.store.appended_bytes() < 100_000, "it is only in memory");
    until_async("its space is set aside", async || node.sequencer().set_aside_bytes() > 0).await;
    leave_free(&faulty, MINIMUM + 1_000_000);
    until_async("the free space is measured", async || node.segments.room_bytes() <= 1_000_000).await;
    assert_eq!(node.ask(produce(&vec![0; 200_000])).await, REFUSED);
    let end = EndTxn { version: 5, transactional_id: "id".into(), producer, commit: true };
    assert!(matches!(node.ask(Request::EndTxn(end)).await, Some(Response::Ended(_))));
    node.log.shutdown().await;
}
