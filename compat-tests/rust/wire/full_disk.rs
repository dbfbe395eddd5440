//! A node whose disk is filled by its clients or by other programs. It refuses writes in time, keeps serving reads,
//! loses no acknowledged write, and resumes by itself when space returns.
//!
//! The ignored tests need small file systems of their own. `scripts/full_disk.sh` creates those and runs the tests.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use kafka_protocol::messages::{MetadataRequest, TopicName};

use super::client::{Client, NO_PID, batch, records_of};
use super::fetching;
use super::harness::http::{has_status, json_page};
use super::harness::{Broker, Machine, Node, found, katomic, until};
use super::members::{commit, group};
use super::offsets::list;
use super::producing::request;
use super::requests::{EARLIEST, LATEST};
use super::retention::delete;
use super::transactions::{Producer, transactional_id};

/// KAFKA_STORAGE_ERROR: clients send again.
const STORAGE_ERROR: i16 = 56;
/// COORDINATOR_NOT_AVAILABLE: likewise, for transactions and groups.
const NOT_AVAILABLE: i16 = 15;

/// Small files, so that some can go while others are written.
const SETTINGS: [&str; 1] = ["katomic.wal.file.bytes=16777216"];
const SEGMENT_BYTES: &str = "8388608";

const CONNECTIONS: usize = 16;
const IN_FLIGHT: usize = 5;
const VALUE_BYTES: usize = 400_000;
/// Longer than a node takes to free what it can free by itself.
const REFUSED_FOR: Duration = Duration::from_secs(12);

/// Writes until nothing was taken for a while; how each record that was acknowledged begins, by offset.
fn fill(broker: &Broker, topic: &TopicName, round: usize) -> BTreeMap<i64, String> {
    let write = |connection: usize| {
        let (mut client, mut acknowledged) = (broker.connect(), BTreeMap::new());
        let (mut number, mut taken) = (0, Instant::now());
        while taken.elapsed() < REFUSED_FOR {
            let names: Vec<String> =
                (0..IN_FLIGHT).map(|at| format!("{round}-{connection}-{}-", number + at)).collect();
            number += IN_FLIGHT;
            for name in &names {
                let value = name.clone() + &"x".repeat(VALUE_BYTES);
                client.send(&request(topic, vec![(0, batch(NO_PID, -1, &[&value]))]), 9);
            }
            for name in names {
                let (_, answer) =
                    client.receive::<kafka_protocol::messages::ProduceRequest>(9).expect("the node lives");
                let part = &answer.responses[0].partition_responses[0];
                match part.error_code {
                    0 => {
                        acknowledged.insert(part.base_offset, name);
                        taken = Instant::now();
                    }
                    code => assert_eq!(code, STORAGE_ERROR),
                }
            }
            if taken.elapsed() > Duration::from_millis(100) {
                std::thread::sleep(Duration::from_millis(200));
            }
        }
        acknowledged
    };
    std::thread::scope(|scope| {
        let write = &write;
        let writers: Vec<_> = (0..CONNECTIONS).map(|connection| scope.spawn(move || write(connection))).collect();
        writers.into_iter().flat_map(|writer| writer.join().expect("it writes")).collect()
    })
}

/// Everything that was acknowledged is there from the log's start on.
fn assert_kept(client: &mut Client, topic: &TopicName, acknowledged: &BTreeMap<i64, String>) {
    let (mut at, end) = (list(client, topic, 0, EARLIEST, 5).2, list(client, topic, 0, LATEST, 5).2);
    assert!(acknowledged.keys().next_back().is_none_or(|last| *last < end));
    while at < end {
        let part = client.fetch(&fetching::request(topic, &[(0, at)]), 11);
        assert_eq!(part.error_code, 0, "reads go on");
        let records: BTreeMap<i64, String> = records_of(part.records.unwrap_or_default()).into_iter().collect();
        let next = records.keys().next_back().expect("there is more") + 1;
        for (offset, name) in acknowledged.range(at..next) {
            assert!(records.get(offset).is_some_and(|value| value.starts_with(name)), "{name} at offset {offset}");
        }
        at = next;
    }
}

fn is_taken(client: &mut Client, topic: &TopicName) -> bool {
    match client.produce(topic, batch(NO_PID, -1, &["more"])).error_code {
        0 => true,
        STORAGE_ERROR => false,
        other => panic!("{other}"),
    }
}

fn make_room(client: &mut Client, topic: &TopicName) {
    let (start, end) = (list(client, topic, 0, EARLIEST, 5).2, list(client, topic, 0, LATEST, 5).2);
    assert_eq!(delete(client, topic, 0, (start + end) / 2, 2).0, 0, "deleting goes on");
    until("writes go on once there is room", || is_taken(client, topic));
}

#[test]
#[ignore = "needs a small file system: scripts/full_disk.sh makes one"]
fn a_full_disk_refuses_writes_loses_nothing_and_goes_on_once_there_is_room() {
    let disk = std::env::var("SMALL_DISK").expect("scripts/full_disk.sh names it");
    let machine = Machine::owning(tempfile::tempdir_in(&disk).unwrap());
    let mut broker = Broker::start_on(machine, Node::serve().settings(&SETTINGS));
    let topic = broker.topic_with(1, &[("segment.bytes", SEGMENT_BYTES), ("retention.ms", "-1")]);
    let mut client = broker.connect();

    let mut acknowledged = fill(&broker, &topic, 1);
    eprintln!("full with {} records of {VALUE_BYTES} bytes", acknowledged.len());
    // A small record may still fit into what was too little for one of these.
    let one_more = batch(NO_PID, -1, &[&"x".repeat(VALUE_BYTES + 100)]);
    assert_eq!(client.produce(&topic, one_more).error_code, STORAGE_ERROR);
    assert_eq!(client.ask(&MetadataRequest::default().with_topics(None), 9).expect("an answer").topics.len(), 2);
    assert_kept(&mut client, &topic, &acknowledged);
    make_room(&mut client, &topic);
    assert_kept(&mut client, &topic, &acknowledged);

    acknowledged.extend(fill(&broker, &topic, 2));
    broker.start_again();
    until("it serves again on a full disk", || {
        Client::connect(broker.addr()).is_some_and(|mut client| list(&mut client, &topic, 0, LATEST, 5).0 == 0)
    });
    let mut client = broker.connect();
    assert_kept(&mut client, &topic, &acknowledged);
    make_room(&mut client, &topic);

    // Another program takes all that is left, while a transaction is open.
    let (mut producer, group) = (Producer::new(&broker, "apache-kafka-java", &transactional_id()), group());
    assert_eq!(producer.produce(&topic, batch(producer.writer, 0, &["of a transaction"]), 12).0, 0);
    let filler = Path::new(&disk).join("filler");
    let taken = std::fs::write(&filler, vec![1; 400 << 20]);
    assert_eq!(taken.expect_err("it is a small disk").kind(), std::io::ErrorKind::StorageFull);
    until("writes are refused", || !is_taken(&mut client, &topic));
    assert_kept(&mut client, &topic, &acknowledged);
    let end = list(&mut client, &topic, 0, LATEST, 5).2;
    assert_eq!(producer.end(true, 5).error_code, NOT_AVAILABLE);
    assert_eq!(commit(&mut client, &group, &topic, 0), NOT_AVAILABLE);
    std::fs::remove_file(filler).unwrap();
    until("writes go on", || is_taken(&mut client, &topic));
    assert_eq!(producer.end(true, 5).error_code, 0);
    assert_eq!(commit(&mut client, &group, &topic, 0), 0);
    let written = records_of(fetching::fetch_bytes(&mut client, &topic, 0, end));
    assert!(written.iter().any(|(_, value)| value == "of a transaction"), "{written:?}");
    assert_kept(&mut client, &topic, &acknowledged);
}

/// Writes batches of this size to the topics in turn, until none was taken for a while or `count` are written. Returns
/// how each record of the last topic begins.
fn fill_in_turn(client: &mut Client, topics: &[TopicName], bytes: usize, count: usize) -> BTreeMap<i64, String> {
    let (mut acknowledged, mut taken, mut number) = (BTreeMap::new(), Instant::now(), 0);
    while number < count && taken.elapsed() < REFUSED_FOR {
        let (topic, name) = (&topics[number % topics.len()], format!("{number}-"));
        let part = client.produce(topic, batch(NO_PID, -1, &[&(name.clone() + &"x".repeat(bytes))]));
        if part.error_code == 0 {
            acknowledged.extend((topics.last() == Some(topic)).then_some((part.base_offset, name)));
            (taken, number) = (Instant::now(), number + 1);
        } else {
            assert_eq!(part.error_code, STORAGE_ERROR);
            std::thread::sleep(Duration::from_millis(200));
        }
    }
    acknowledged
}

fn free_mib(dir: &Path) -> u64 {
    let found = rustix::fs::statvfs(dir).unwrap();
    (found.f_bavail * found.f_frsize) >> 20
}

#[test]
#[ignore = "needs a small file system: scripts/full_disk.sh makes one"]
fn a_deleted_topic_returns_its_space_from_a_log_file_that_other_topics_share() {
    let disk = std::env::var("SMALL_DISK").expect("scripts/full_disk.sh names it");
    // With the default size of a log file, all batches are in the one that is being written.
    let mut broker = Broker::start_on(Machine::owning(tempfile::tempdir_in(&disk).unwrap()), Node::serve());
    let topics = [(); 3].map(|()| broker.topic_with(1, &[("retention.ms", "-1")]));
    let mut client = broker.connect();
    let acknowledged = fill_in_turn(&mut client, &topics, 900_000, usize::MAX);
    let (before, deleted) = (free_mib(Path::new(&disk)), (acknowledged.len() as u64 * 900_000) >> 20);
    broker.cli(&["topic", "delete", &topics[0]]).run().ok();
    until("four fifths of its space are back", || free_mib(Path::new(&disk)) >= before + deleted * 4 / 5);
    eprintln!("{deleted} MiB were deleted; {before} MiB were free, and now {}", free_mib(Path::new(&disk)));
    until("writes go on", || is_taken(&mut client, &topics[1]));
    assert_kept(&mut client, &topics[2], &acknowledged);
    broker.start_again();
    until("it serves again", || {
        Client::connect(broker.addr()).is_some_and(|mut client| list(&mut client, &topics[2], 0, LATEST, 5).0 == 0)
    });
    assert_kept(&mut broker.connect(), &topics[2], &acknowledged);
}

/// Three nodes, of which the first leads and the last ones have small disks.
struct Unequal {
    nodes: [Machine; 3],
    _dirs: Vec<tempfile::TempDir>,
}

impl Unequal {
    fn start(small: usize) -> Self {
        let disks = std::env::var("SMALL_FOLLOWER_DISKS").expect("scripts/full_disk.sh names them");
        let dirs: Vec<_> = disks.split(':').take(small).map(|disk| tempfile::tempdir_in(disk).unwrap()).collect();
        let mut nodes = [(); 3].map(|()| Machine::new());
        nodes.iter_mut().rev().zip(&dirs).for_each(|(node, dir)| node.data_dir = dir.path().join("data"));
        // A busy machine must not move the leadership to a small disk.
        let template = Node::serve().settings(&["katomic.leader.handover.enable=false"]).seeds(&nodes);
        (1..).zip(&mut nodes).for_each(|(id, node)| node.start(&template.clone().flags(&format!("--node-id {id}"))));
        until("every node serves", || nodes.iter().all(|node| has_status(&node.admin, "ready")));
        let cluster = Self { nodes, _dirs: dirs };
        until("node 1 leads", || {
            katomic("cluster transfer --to 1").admin(&cluster.nodes[0].admin).run();
            cluster.health()["controller_id"] == 1
        });
        cluster
    }

    fn health(&self) -> serde_json::Value {
        found("node 1 answers", || json_page(&self.nodes[0].admin, "/v1/cluster/health_overview"))
    }

    fn await_full_disks(&self, count: usize) {
        let status = || katomic("cluster status").admin(&self.nodes[0].admin).run().text();
        until("the status names the full disks", || status().matches("must stay free").count() == count);
    }

    fn topic(&self, verb: &str, name: &str) -> TopicName {
        katomic("topic").args([verb, name]).bootstrap(&self.nodes[0].kafka).run().ok();
        TopicName(name.to_owned().into())
    }

    fn assert_recovers(mut self) {
        until("the cluster is healthy", || self.health()["is_healthy"] == true);
        assert!(self.nodes.iter_mut().all(|node| node.exit_status().is_none()));
    }
}

#[test]
#[ignore = "needs small file systems: scripts/full_disk.sh makes them"]
fn a_leader_with_a_larger_disk_than_both_followers_refuses_records_and_commits_a_deletion() {
    let cluster = Unequal::start(2);
    let (filled, other) = (cluster.topic("create", "filled"), cluster.topic("create", "other"));
    let mut client = Client::connect(&cluster.nodes[0].kafka).unwrap();
    fill_in_turn(&mut client, &[filled], 900_000, usize::MAX);
    cluster.await_full_disks(2);
    cluster.topic("delete", "filled");
    until("writes go on", || is_taken(&mut client, &other));
    cluster.assert_recovers();
}

#[test]
#[ignore = "needs small file systems: scripts/full_disk.sh makes them"]
fn a_follower_with_a_smaller_disk_falls_behind_and_catches_up_once_its_records_are_deleted() {
    let cluster = Unequal::start(1);
    let mut client = Client::connect(&cluster.nodes[0].kafka).unwrap();
    let old = [cluster.topic("create", "old")];
    // The small batches take it to the last 32 MiB.
    fill_in_turn(&mut client, &old, 900_000, 92);
    fill_in_turn(&mut client, &old, 60_000, 350);
    cluster.await_full_disks(1);
    assert!(free_mib(&cluster.nodes[2].data_dir) >= 24, "it has stopped in time");
    // These fit only in the place of the old ones.
    fill_in_turn(&mut client, &[cluster.topic("create", "new")], 900_000, 40);
    cluster.topic("delete", "old");
    let has_caught_up = || cluster.nodes[2].data_dir.join("topics/new-0").exists();
    until("the follower has the new topic", has_caught_up);
    cluster.assert_recovers();
}

/// A minimum that no disk has free makes any disk a full one.
#[test]
fn a_full_disk_is_reported_with_figures_and_the_node_stays_ready() {
    const MINIMUM: u64 = 1 << 50;
    let mut broker = Broker::start();
    let Some(dir) = broker.data_dir() else { return };
    let topic = broker.topic(1);
    broker.kill();
    let minimum = format!("katomic.disk.free.bytes.min={MINIMUM}");
    let node = Node::serve().data_dir(dir).without(&["--rpc-addr"]).settings(&[minimum]).spawn();
    let figures = format!("MiB are free, and {} MiB must stay free", MINIMUM >> 20);
    until("it is ready and says that its disk is full", || {
        let health = katomic("health").admin(&node.admin).run();
        health.is_ok && health.text().contains(&figures)
    });
    let said = katomic("cluster status").admin(&node.admin).run().failed().text();
    assert!(said.contains(&figures) && said.contains("node 0 has a full disk"), "{said}");

    let health = json_page(&node.admin, "/v1/cluster/health_overview").expect("it runs");
    assert!(health["is_healthy"] == false && health["unhealthy_reasons"][0] == "disk_full", "{health}");
    let disk = &health["nodes_with_full_disk"][0]["disk"];
    assert!(disk["min_free_bytes"] == MINIMUM && disk["free_bytes"].as_u64() <= disk["total_bytes"].as_u64(), "{disk}");

    let mut client = Client::connect(&node.kafka).unwrap();
    let refused = client.produce(&topic, batch(NO_PID, -1, &["more"]));
    assert_eq!(refused.error_code, STORAGE_ERROR);
    assert!(refused.error_message.is_some_and(|message| message.contains("disk is full")));
    until("it is logged", || {
        let log = node.log();
        log.lines().any(|line| line.contains("the disk is full") && line.contains(&format!("min_free_bytes={MINIMUM}")))
    });
}
