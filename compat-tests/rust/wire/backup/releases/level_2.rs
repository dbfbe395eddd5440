//! The samples of release 940c7345: receipts, schemas, aborted records in send order, and a link.

use kafka_protocol::records::RecordBatchDecoder;
use serde_json::json;

use super::{Rig, SETTINGS, cli, has_history, has_tiered_records, keys, named, open_with, restore};
use crate::atomic::{post, send};
use crate::fetching::fetch_bytes;
use crate::harness::{Output, port, until};
use crate::members::committed;

/// The body of the atomic write that has a receipt.
const WRITE: &str = r#"{"records": [{"topic": "stock", "key": "stock-0", "value": "v"}]}"#;
const STRING: &str = r#""string""#;

/// The HTTP listeners of a node.
pub(super) struct Ports {
    pub proxy: String,
    pub registry: String,
}

type Check = fn(&Rig, &Ports);

/// What the samples hold, in the order in which they add it.
const CHECKS: [Check; 5] = [|rig, _| has_tiered_records(rig), has_receipt, has_schemas, has_send_order, has_mirror];

/// Starts a node with `start`, which gets its settings and the first `count` checks.
fn checked(count: usize, start: impl FnOnce(&[&str], &dyn Fn(&Rig)) -> Option<Rig>) -> Option<Rig> {
    checked_at(&Ports { proxy: port(), registry: port() }, count, start)
}

pub(super) fn checked_at(
    ports: &Ports,
    count: usize,
    start: impl FnOnce(&[&str], &dyn Fn(&Rig)) -> Option<Rig>,
) -> Option<Rig> {
    let own = [
        format!("katomic.http.proxy.addr={}", ports.proxy),
        format!("katomic.registry.addr={}", ports.registry),
        // The source is gone.
        format!("katomic.link.bootstrap.servers={}", port()),
    ];
    let open = SETTINGS.into_iter().filter(|it| !it.contains("auth") && !it.starts_with("super.users"));
    let mut settings: Vec<&str> = open.collect();
    settings.extend(own.iter().map(String::as_str));
    start(&settings, &|rig| CHECKS[..count].iter().for_each(|check| check(rig, ports)))
}

fn open(name: &str, count: usize) -> Option<Rig> {
    checked(count, |settings, check| open_with(settings, &format!("940c7345/{name}"), check))
}

fn has_receipt(rig: &Rig, ports: &Ports) {
    let again = post(&ports.proxy, &["Idempotency-Key: sample"], WRITE).unwrap();
    assert!(again.is_replayed(), "{again:?}");
    assert_eq!(again.ok()["records"][0]["offset"], 0);
    assert_eq!(keys(rig, "stock"), "stock-0 ");
}

/// Id 2 belongs to a deleted subject, and is not given again.
fn has_schemas(_: &Rig, Ports { registry, .. }: &Ports) {
    let get = |path: &str| send(registry, &format!("GET {path}"), &[], "");
    until("the registry serves", || get("/schemas/ids/2").is_some_and(|reply| reply.status == 200));
    assert_eq!(get("/schemas/ids/1").unwrap().ok()["schema"], STRING);
    assert_eq!(get("/schemas/ids/2").unwrap().ok()["schema"], r#""long""#);
    assert_eq!(get("/subjects/deleted/versions").unwrap().status, 404);
    for (subject, schema, id) in [("kept", STRING, 1), ("new", r#""int""#, 3)] {
        let (line, body) = (format!("POST /subjects/{subject}/versions"), json!({ "schema": schema }).to_string());
        let given = send(registry, &line, &["Content-Type: application/json"], &body).unwrap().ok()["id"].as_i64();
        assert_eq!(given.map(|given| given.min(3)), Some(id));
    }
}

fn has_send_order(rig: &Rig, _: &Ports) {
    assert_eq!(keys(rig, "sent"), "plain-0 committed-0 ");
    let mut stored = fetch_bytes(&mut rig.broker.connect(), &named("sent"), 0, 0);
    let first = RecordBatchDecoder::decode(&mut stored).unwrap().records.remove(0);
    assert_eq!(first.key.as_deref(), Some(&b"aborted-0"[..]));
}

fn has_mirror(rig: &Rig, _: &Ports) {
    let read = rig.done(&["topic", "consume", "mirror", "--format", "%o:%k "], "");
    assert_eq!(read, "2:plain-0 3:committed-0 ");
    assert_eq!(committed(&mut rig.broker.connect(), &named("reader"), &named("mirror")).1, 3);
}

pub(super) fn writes_to_the_mirror(rig: &Rig) -> bool {
    cli(&["topic", "produce", "mirror", "--brokers", rig.broker.addr()]).run_with("new\n").is_ok
}

pub(super) fn promote(rig: &Rig) {
    assert!(!writes_to_the_mirror(rig));
    let Output { is_ok, out, err, .. } =
        cli(&["link", "promote", "--force", "--admin-addr", rig.broker.admin().unwrap()]).run();
    assert!(is_ok && writes_to_the_mirror(rig), "{out}{err}");
}

#[test]
fn a_released_checkpoint_of_format_9_opens_with_its_tiered_records() {
    open("tiered", 1);
}

#[test]
fn a_released_checkpoint_of_format_10_opens_with_its_receipts_and_schemas() {
    open("receipts", 3);
}

#[test]
fn a_released_checkpoint_of_format_11_hides_its_aborted_records_and_commits_its_open_ones() {
    let Some(rig) = open("send-order", 4) else { return };
    assert_eq!(keys(&rig, "sent"), "plain-0 committed-0 open-0 ");
}

#[test]
fn a_released_link_is_promoted_from_its_checkpoint_or_its_log() {
    ["linked", "killed"].into_iter().filter_map(|name| open(name, 5)).for_each(|rig| promote(&rig));
}

#[test]
fn a_topic_that_a_released_build_has_promoted_stays_writable() {
    let Some(rig) = open("promoted", 5) else { return };
    assert!(writes_to_the_mirror(&rig));
}

#[test]
fn a_released_backup_of_level_2_is_restored_from_its_base_or_its_log() {
    for name in ["940c7345/linked", "940c7345/killed"] {
        let Some(rig) = checked(5, |settings, check| restore(settings, name).inspect(check)) else { return };
        has_history(&rig);
        promote(&rig);
    }
}
