//! Small writers beside bulk: the order of a connection's requests, and what an operator sees.

use super::client::{NO_PID, batch};
use super::fetching::read_all;
use super::harness::{Broker, Cluster, until};
use super::producing::request;

#[test]
fn a_connection_keeps_its_order_beside_a_small_writer_also_without_acks_and_through_a_proxy() {
    let Some(cluster) = Cluster::start(&["katomic.proxy=true"]) else { return };
    cluster.while_led(|leader| {
        for (node, acks) in [(leader, 0), (leader % 3 + 1, 0), (leader % 3 + 1, -1)] {
            let (topic, other) = (cluster.topic_by(leader), cluster.topic_by(leader));
            let (mut small, mut bulk) = (cluster.connect(leader).unwrap(), cluster.connect(node).unwrap());
            let value = |number: usize| format!("{number:02}{}", " ".repeat(number % 2 * 300_000));
            let batches = Vec::from_iter((0..16).map(|number| batch(NO_PID, -1, &[&value(number)])));
            small.produce(&other, batch(NO_PID, -1, &["small"]));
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
    let Some(broker) = Broker::own(&[]) else { return };
    let (topic, large) = (broker.topic(1), "x".repeat(500_000));
    let mut writers = [(broker.connect().named("shop"), "x"), (broker.connect().named("backfill"), &large)];
    until("both writers are listed", || {
        for (client, value) in &mut writers {
            client.produce(&topic, batch(NO_PID, -1, &[value]));
        }
        let page = broker.json("/v1/overview/search");
        let rows = page["writers"]["rows"].as_array().unwrap().iter();
        let shown = rows.map(|row| (row["client_id"].as_str().unwrap(), row["class"].as_str().unwrap()));
        shown.eq([("backfill", "bulk"), ("shop", "small")])
    });
    for class in ["small", "bulk"] {
        assert!(broker.metric(&format!("katomic_admission_wait_seconds_count{{class=\"{class}\"}}")) > Some(0.0));
    }
}
