//! A leader hands over by itself: with a hung disk, with too little CPU time, and to a preferred rack.
//!
//! The simulator's scenarios bound the times, and show where a leader must stay.

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages as m;
use serde_json::json;

use super::client::{NO_PID, batch};
use super::fetching::{self, read_all};
use super::harness::http::{self, page_of, series};
use super::harness::{Cluster, found, katomic, until};
use super::producing;
use super::transactions::{Producer, transactional_id};

/// The smallest buffers, so that a few batches fill the segment writer's queue and old ones are read from the disk.
const SMALL_BUFFERS: [&str; 2] = ["katomic.segment.unwritten.bytes.max=1048576", "katomic.segment.tail.bytes=1048576"];
const BULK_BATCHES: usize = 12;

/// Returns the leader that a node's Metadata names.
fn named_by(cluster: &Cluster, node: usize) -> Option<usize> {
    usize::try_from(cluster.metadata(node, None)?.controller_id.0).ok()
}

/// Writes batches of 200 kB like a client that asks only `node` for the leader. A retry can store one twice.
fn write_bulk(cluster: &Cluster, node: usize, topic: &m::TopicName) {
    let request = producing::request(topic, vec![(0, batch(NO_PID, -1, &[&"x".repeat(200_000)]))]);
    for _ in 0..BULK_BATCHES {
        until("a batch is written", || {
            let response = named_by(cluster, node).and_then(|leader| cluster.connect(leader)?.ask(&request, 9));
            response.is_some_and(|response| response.responses[0].partition_responses[0].error_code == 0)
        });
    }
}

fn handovers(cluster: &Cluster, node: usize, cause: &str) -> f64 {
    let page = page_of(&cluster.node(node).admin, "/metrics").expect("the node serves its metrics").1;
    series(&page, &format!(r#"katomic_leader_handovers_total{{cause="{cause}"}}"#)).expect("the series exists")
}

#[test]
fn a_leader_whose_disk_hangs_hands_over_and_no_producer_consumer_or_transaction_is_stuck() {
    let Some(cluster) = Cluster::start_hangable(&SMALL_BUFFERS) else { return };
    let bulk = cluster.topic_by(1);
    let orders = cluster.topic_by(1);
    write_bulk(&cluster, 1, &bulk);
    let sick = cluster.await_leader();
    let mut producer = Producer::over(cluster.connect(sick).unwrap(), &transactional_id());
    assert_eq!(producer.produce(&orders, batch(producer.writer, 0, &["before"]), 12).0, 0);
    let hung = cluster.node(sick).hang_disk();
    let mut consumer = cluster.connect(sick).unwrap();
    consumer.send(&fetching::request(&bulk, &[(0, 0)]), 11);

    write_bulk(&cluster, sick, &bulk);
    let next = found("the sick node names another leader", || named_by(&cluster, sick).filter(|node| *node != sick));
    assert!(consumer.is_closed(), "a fetch of old records waits for the disk, so its connection is closed");
    assert_eq!(handovers(&cluster, sick, "disk_stalled"), 1.0);
    producer.client = cluster.connect(next).unwrap();
    assert_eq!(producer.produce(&orders, batch(producer.writer, 1, &["after"]), 12).0, 0);
    assert_eq!(producer.end(true, 5).error_code, 0);
    let mut consumer = cluster.connect(next).unwrap();
    assert_eq!(read_all(&mut consumer, &orders, 0), [(0, "before".to_owned()), (1, "after".to_owned())]);
    assert!(read_all(&mut consumer, &bulk, 0).len() >= 2 * BULK_BATCHES);
    let refused = cluster.connect(sick).unwrap().fetch(&fetching::request(&bulk, &[(0, 0)]), 11);
    assert_eq!(refused.error_code, E::NotLeaderOrFollower.code());

    drop(hung);
    cluster.await_applied();
    let log = cluster.node(sick).log();
    assert!(log.lines().any(|line| line.contains("has handed over") && line.contains("disk_stalled")), "{log}");
}

#[test]
fn a_transfer_away_from_a_hung_disk_reports_the_new_leader_and_works_with_handovers_turned_off() {
    let Some(cluster) = Cluster::start_hangable(&["katomic.leader.handover.enable=false"]) else { return };
    let sick = cluster.await_leader();
    let next = sick % 3 + 1;
    let _hung = cluster.node(sick).hang_disk();
    let is_unfit = || {
        let page = page_of(&cluster.node(sick).admin, "/metrics").expect("the node serves its metrics").1;
        series(&page, r#"katomic_node_unfit{cause="disk_stalled"}"#) == Some(1.0)
    };
    until("the node is unfit", is_unfit);
    cluster.created_by(sick, std::time::Duration::ZERO);
    let output = katomic(&format!("cluster transfer --to {next}")).admin(&cluster.node(next).admin).run().ok();
    assert_eq!(output, format!("node {next} leads\n"));
    assert_eq!(handovers(&cluster, sick, "disk_stalled"), 0.0);
}

#[test]
fn a_leader_that_gets_a_tenth_of_the_cpu_time_hands_over() {
    // A longer timeout, so that no delay of a busy machine on top of the fault causes an election instead.
    let Some(cluster) = Cluster::start(&["katomic.raft.election.timeout.ms=2000"]) else { return };
    let sick = cluster.await_leader();
    cluster.node(sick).while_starved(|| {
        until("the starved leader hands over", || {
            std::thread::sleep(std::time::Duration::from_millis(500));
            cluster.node(sick).log().contains("has handed over")
        });
    });
    assert_ne!(cluster.await_leader(), sick);
    assert_eq!(handovers(&cluster, sick, "cpu_starved"), 1.0);
}

#[test]
fn a_node_of_the_preferred_rack_leads_and_an_invalid_preference_is_refused() {
    let Some(cluster) = Cluster::start(&[]) else { return };
    let first = cluster.await_leader();
    let preferred = first % 3 + 1;
    let set = |value: &str| {
        let body = json!({ "upsert": { "default_leaders_preference": value }, "remove": [] }).to_string();
        http::send(&cluster.node(first).admin, "PUT /v1/cluster_config", &[], &body).expect("the node runs")
    };
    let refused = set("r2");
    assert!(refused.status == 400 && refused.text.contains("racks:RACK"), "{refused:?}");
    until("the preference is set", || set(&format!("racks: r9, r{preferred}")).status == 200);
    until("the preferred node leads", || named_by(&cluster, first) == Some(preferred));
    until("the handover is counted", || (1..=3).any(|node| handovers(&cluster, node, "preference") > 0.0));
}
