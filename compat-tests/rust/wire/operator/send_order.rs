//! Send-order transactions with tiered storage and restores, and the memory of aborted ones.

use kafka_protocol::messages as m;

use super::losses::{BOTH, ORDERS};
use super::site::Site;
use super::walk::steps::{SEND_ORDER, TIERED};
use super::walk::{Batch, Cluster, NO_RECORD, NodeSettings};
use crate::client::batch;
use crate::harness::until;
use crate::requests::{EARLIEST_LOCAL, name};
use crate::send_order::Sender;
use crate::transactions::transactional_id;
use crate::{members, open_transactions, producing};

/// Starts a node with a send-order topic, whose first record is open.
fn site_with_open_record(settings: &str) -> (Site, Sender) {
    let site = Site::with_topic(&format!("{settings} {SEND_ORDER}"));
    let mut open = Sender::over(site.client(), &transactional_id(), true);
    assert_eq!(open.send(&name(ORDERS.0), &["666"]), 0);
    (site, open)
}

/// Commits the records 1 to `count`, each of which fills most of a segment.
fn commit_records(site: &Site, count: u64) {
    let mut sender = Sender::over(site.client(), &transactional_id(), false);
    (1..=count).for_each(|number| sender.transact(&name(ORDERS.0), &format!("{number:01200}"), true));
}

fn numbers(batches: &[Batch]) -> Vec<u64> {
    batches.iter().map(|(_, number)| *number).filter(|number| *number != NO_RECORD).collect()
}

#[test]
fn a_read_from_the_store_hides_a_record_that_was_aborted_after_its_eviction() {
    let (mut site, mut open) = site_with_open_record(TIERED);
    commit_records(&site, 4);
    until("the open record is evicted", || site.listed(ORDERS, EARLIEST_LOCAL) > 0);
    open.end(false);
    assert_eq!(numbers(&site.content(0, ORDERS).1), [1, 2, 3, 4]);
    site.restart(BOTH);
    assert_eq!(numbers(&site.content(0, ORDERS).1), [1, 2, 3, 4]);
}

#[test]
fn a_restore_aborts_an_open_transaction_and_drops_its_offsets() {
    let ((mut site, mut open), group) = (site_with_open_record(""), members::group());
    open_transactions::stage_offset(&mut open.producer, (&group, &name(ORDERS.0)), None, 7);
    commit_records(&site, 2);
    until("everything is backed up", || {
        site.health().is_backed_up && site.restore(&[ORDERS]).is_ok_and(|all| all[&ORDERS].1.len() == 6)
    });
    assert!(site.recover());
    site.start(0, BOTH, &[0]);
    site.await_ready(0);
    assert_eq!(numbers(&site.content(0, ORDERS).1), [1, 2]);
    assert_eq!(members::committed(&mut site.client(), &group, &name(ORDERS.0)), (0, -1));
}

#[test]
fn topic_restore_keeps_offsets_and_leaves_out_records_that_were_aborted_or_open() {
    let (mut site, _open) = site_with_open_record("");
    Sender::over(site.client(), &transactional_id(), true).transact(&name(ORDERS.0), "777", false);
    commit_records(&site, 3);
    site.must("group reset readers -t orders -p 0 --to 4 --create --execute");
    site.delete_topic(ORDERS.0);
    site.run("topic restore orders --from store").unwrap();
    let uncommitted =
        crate::client::records_of(crate::fetching::fetch_bytes(&mut site.client(), &name(ORDERS.0), 0, 0));
    let stored: Vec<(i64, u64)> = uncommitted.iter().map(|(offset, value)| (*offset, value.parse().unwrap())).collect();
    assert_eq!((stored, site.listed(ORDERS, -1)), (vec![(3, 1), (5, 2), (7, 3)], 10));
    assert_eq!(members::committed(&mut site.client(), &m::GroupId("readers".into()), &name(ORDERS.0)), (0, 4));
}

/// Returns a node's anonymous memory in MiB after 10,000 transactions, each in 100 partitions.
fn memory_after_a_million(is_commit: bool) -> u64 {
    let mut site = Site::new();
    site.start(0, NodeSettings { is_tiering: false, backup_seconds: None, ..BOTH }, &[0]);
    site.await_ready(0);
    site.must(&format!("topic create many -p 100 -c {SEND_ORDER}"));
    let mut sender = Sender::over(site.client(), &transactional_id(), true);
    for _ in 0..10_000 {
        let record = batch(sender.producer.writer, 0, &["a"]);
        let request = producing::request(&name("many"), (0..100).map(|at| (at, record.clone())).collect());
        let id = Some(sender.producer.id.clone());
        sender.producer.client.ask(&request.with_transactional_id(id), 12).unwrap();
        sender.end(is_commit);
    }
    until("every row is counted", || {
        site.metric("katomic_txn_aborted_rows") == Some(if is_commit { 0.0 } else { 1e6 })
    });
    site.machines[0].memory_bytes("RssAnon").unwrap() >> 20
}

#[test]
#[ignore = "scripts/test.sh --extended runs it on the release build"]
fn a_million_aborts_take_less_than_100_mib() {
    let [committed, aborted] = [true, false].map(memory_after_a_million);
    eprintln!("a million commits: {committed} MiB; a million aborts: {aborted} MiB");
    assert!(aborted < committed + 100);
}
