//! The samples of release e1cf40b1: queues, dead letters, settings of groups, contexts, and a link's options.

use serde_json::{Value, json};

use super::level_2::{Ports, checked_at, promote, writes_to_the_mirror};
use super::{Rig, has_history, keys, open_with, restore};
use crate::harness::{found, port, until};
use crate::queues::letters::origins;
use crate::queues::worker::{ACCEPT, Worker, attempts};
use crate::queues::{TAKES_LETTERS, acks, epoch_of, post_job};
use crate::registry::decided;
use crate::requests::TOPIC;

/// The samples have all that those of level 2 have.
const CHECKS_OF_LEVEL_2: usize = 5;

fn page(rig: &Rig, path: &str) -> Value {
    let (_, text) = found(path, || rig.broker.page(path).filter(|(status, _)| *status == 200));
    text.parse().unwrap()
}

fn has_queues(rig: &Rig) {
    for (group, expected) in [("mailers", [1, 2, 1]), ("billers", [0, 5, 0])] {
        let queue = &page(rig, &format!("/v1/overview/group?name={group}"))["partitions"]["rows"][0];
        assert_eq!(json!([queue["start_offset"], queue["lag"], queue["owed_letters"]]), json!(expected), "{queue}");
    }
    assert_eq!(keys(rig, "dlq.jobs"), "job-0 ");
    for (group, name, value) in [
        ("mailers", "share.delivery.count.limit", "7"),
        ("billers", "katomic.share.acks", "atomic"),
        ("unused", "consumer.session.timeout.ms", "50000"),
    ] {
        let list = rig.done(&["group", "config", group], "");
        assert!(list.lines().any(|line| line.contains(name) && line.contains(value)), "{list}");
    }
}

fn has_contexts(Ports { registry, .. }: &Ports) {
    let get = |path: &str| decided(registry, &format!("GET {path}"), &[], "").ok();
    assert_eq!(get("/contexts"), json!([".", ".billing"]));
    assert_eq!(get("/schemas/ids/1?subject=jobs-value")["schema"], r#""double""#);
    assert_eq!(get("/config/:.billing:")["compatibilityLevel"], "FULL");
}

fn has_everything(rig: &Rig, ports: &Ports) {
    has_queues(rig);
    has_contexts(ports);
    let link = page(rig, "/v1/link");
    assert_eq!(json!([link["ignored_groups"], link["acls"], link["quotas"]]), json!(["console.*", true, true]));
    assert!(rig.done(&["quota", "list"], "").contains("123456"));
}

/// Only the open jobs are delivered, with their failures. The owed letter is written, and no job is settled twice.
fn finishes_the_jobs(rig: &Rig, ports: &Ports, is_restored: bool) {
    let (mut client, mut worker) = (rig.broker.connect(), Worker::join(rig.broker.connect(), "mailers", "jobs"));
    let mut delivered = Vec::new();
    until("both open jobs are delivered", || {
        let jobs = worker.poll(10, 100);
        jobs.iter().for_each(|job| worker.ack(job.offset..=job.offset, ACCEPT));
        delivered.extend(attempts(&jobs));
        delivered.len() >= 2
    });
    delivered.sort_unstable();
    assert_eq!(delivered, [(1, 2), (5, 1)]);
    assert_eq!(client.try_configure(TOPIC, "dlq.jobs", &[TAKES_LETTERS]).0, 0);
    until("the owed letter is written", || origins(&client.stored("dlq.jobs")) == [0, 3]);
    assert_eq!((keys(rig, "dlq.jobs"), client.start_and_lag("mailers", "jobs")), ("job-0 job-3 ".into(), (6, 0)));

    let epoch = epoch_of(&ports.proxy, "billers");
    assert_eq!(keys(rig, "bills").trim() != epoch, is_restored, "only a restore changes the epoch");
    for (offset, status) in [(2, 409), (0, 200)] {
        assert_eq!(post_job(&ports.proxy, &acks("billers", &epoch, "jobs", &[offset]), "bills").status, status);
    }
}

pub(super) fn open(name: &str) -> Option<Rig> {
    let ports = Ports { proxy: port(), registry: port() };
    let rig = checked_at(&ports, CHECKS_OF_LEVEL_2, |settings, check| {
        open_with(settings, name, |rig| {
            check(rig);
            has_everything(rig, &ports);
        })
    })?;
    finishes_the_jobs(&rig, &ports, false);
    Some(rig)
}

#[test]
fn released_queues_contexts_and_link_options_open_from_their_checkpoint_or_their_log() {
    ["e1cf40b1/linked", "e1cf40b1/killed"].into_iter().filter_map(open).for_each(|rig| promote(&rig));
}

#[test]
fn a_topic_that_was_promoted_at_level_3_stays_writable() {
    let Some(rig) = open("e1cf40b1/promoted") else { return };
    assert!(writes_to_the_mirror(&rig));
}

#[test]
fn a_released_backup_of_level_3_is_restored_from_its_base_or_its_log() {
    for name in ["e1cf40b1/linked", "e1cf40b1/killed"] {
        let ports = Ports { proxy: port(), registry: port() };
        let rig = checked_at(&ports, CHECKS_OF_LEVEL_2, |settings, check| restore(settings, name).inspect(check));
        let Some(rig) = rig else { return };
        has_history(&rig);
        has_everything(&rig, &ports);
        finishes_the_jobs(&rig, &ports, true);
        promote(&rig);
    }
}
