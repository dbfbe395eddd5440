//! Small writers beside bulk: the order of a connection's requests, and what an operator sees.

use serde_json::Value;

use super::client::{Broker, NOBODY, batch, until};
use super::cluster::Cluster;
use super::fetching::read_all;
use super::producing::{produce, request};

#[test]
fn a_connection_keeps_its_order_beside_a_small_writer_also_without_acks_and_through_a_proxy() {
    let Some(cluster) = Cluster::start(&["katomic.proxy=true"]) else { return };
    cluster.while_led(|leader| {
        for (node, acks) in [(leader, 0), (leader % 3 + 1, 0), (leader % 3 + 1, -1)] {
            let (topic, other) = (cluster.topic_by(leader), cluster.topic_by(leader));
            let (mut small, mut bulk) = (cluster.connect(leader).unwrap(), cluster.connect(node).unwrap());
            let value = |number: usize| format!("{number:02}{}", " ".repeat(number % 2 * 300_000));
            let batches = Vec::from_iter((0..16).map(|number| batch(NOBODY, -1, &[&value(number)])));
            produce(&mut small, &other, vec![(0, batch(NOBODY, -1, &["small"]))], 9);
            for (number, records) in batches.into_iter().enumerate() {
                bulk.send(&request(&topic, vec![(0, records)]).with_acks(if number < 15 { acks } else { -1 }), 9);
            }
            (0..if acks == 0 { 1 } else { 16 }).for_each(|_| assert!(bulk.receive_raw().is_some()));
            let stored = read_all(&mut small, &topic, 0).into_iter().map(|(_, it)| it[..2].parse::<u8>().unwrap());
            assert_eq!(Vec::from_iter(stored), Vec::from_iter(0..16), "node {node}, acks {acks}");
        }
    });
}

#[test]
fn the_status_page_names_the_heaviest_writer_and_the_metrics_count_waits_by_class() {
    let broker = Broker::start();
    if broker.admin().is_none() {
        return;
    }
    let (topic, large) = (broker.topic(1), "x".repeat(500_000));
    let mut writers = [(broker.connect().named("shop"), "x"), (broker.connect().named("backfill"), &large)];
    until("both writers are listed", || {
        for (client, value) in &mut writers {
            produce(client, &topic, vec![(0, batch(NOBODY, -1, &[value]))], 9);
        }
        let page: Value = serde_json::from_str(&broker.page("/v1/overview/search").unwrap().1).unwrap();
        let rows = page["writers"]["rows"].as_array().unwrap().iter();
        let shown = rows.map(|row| (row["client_id"].as_str().unwrap(), row["class"].as_str().unwrap()));
        shown.eq([("backfill", "bulk"), ("shop", "small")])
    });
    for class in ["small", "bulk"] {
        assert!(broker.metric(&format!("katomic_admission_wait_seconds_count{{class=\"{class}\"}}")) > Some(0.0));
    }
}
