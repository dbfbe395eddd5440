//! Starts nodes on the data directories that released builds wrote, and restores their backups.
//! `src/log/tests/samples/README.md` lists the samples.

mod clusters;
mod level_2;
mod level_3;
mod level_4;
mod level_5;

use std::path::{Path, PathBuf};

use kafka_protocol::messages as m;
use kafka_protocol::protocol::StrBytes;

use super::{Rig, cli, json_of};
use crate::client::Writer;
use crate::harness::{Broker, Output, copy, until};
use crate::members::{commit_of, committed};
use crate::offsets::list;
use crate::requests::EARLIEST_LOCAL;
use crate::transactions::Producer;

/// The keys of topic `events` in every sample.
const HISTORY: &str = "plain-0 plain-1 large-0 large-1 large-2 ";
const SETTINGS: [&str; 8] = [
    "authorizer.class.name=StandardAuthorizer",
    "super.users=User:ANONYMOUS;User:ann",
    "katomic.admin.require.auth=true",
    "remote.log.storage.system.enable=true",
    "katomic.backup.retention.ms=-1",
    // Nothing expires, however old the samples are.
    "transactional.id.expiration.ms=100000000000000",
    "producer.id.expiration.ms=100000000000000",
    "offsets.retention.minutes=2000000000",
];

fn sample(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src/log/tests/samples").join(name)
}

fn named<Name: From<StrBytes>>(name: &'static str) -> Name {
    StrBytes::from_static_str(name).into()
}

/// Starts a node on the data directory that `fill` writes.
fn start_on(settings: &[&str], fill: impl FnOnce(&Path)) -> Option<Rig> {
    let mut broker = Broker::own(settings)?;
    let dir = broker.data_dir().unwrap();
    broker.kill();
    std::fs::remove_dir_all(&dir).unwrap();
    fill(&dir);
    cli(&["check"]).arg(&dir).run().ok();
    broker.restart();
    if broker.page("/v1/link").unwrap().0 == 200 {
        until("the node serves in a term above the source's epochs", || {
            let status: serde_json::Value =
                serde_json::from_str(&broker.page("/v1/cluster/status").unwrap().1).unwrap();
            let serves = || crate::offsets::list(&mut broker.connect(), &named("events"), 0, -1, 5).0 == 0;
            status["term"].as_u64() >= Some(20_000) && serves()
        });
    }
    Some(Rig { broker, store: tempfile::tempdir().unwrap() })
}

/// Checks a sample as it is, and again after this build has written its own checkpoint of it.
fn open_with(settings: &[&str], name: &str, check: impl Fn(&Rig)) -> Option<Rig> {
    let mut rig = start_on(settings, |dir| copy(&sample(name), dir))?;
    let check_all = |rig: &Rig| {
        has_history(rig);
        has_members(rig);
        check(rig);
    };
    check_all(&rig);
    rig.broker.terminate();
    rig.broker.restart();
    check_all(&rig);
    commits_the_open_transaction(&rig);
    Some(rig)
}

fn open(name: &str, checks: &[fn(&Rig)]) {
    open_with(&SETTINGS, &format!("97f757c/{name}"), |rig| checks.iter().for_each(|check| check(rig)));
}

/// Starts a node on a restore of a sample's backup.
fn restore(settings: &[&str], name: &str) -> Option<Rig> {
    let from = sample(name).join("store");
    start_on(settings, |dir| {
        json_of(&["restore", "--from", from.to_str().unwrap(), "--data-dir", dir.to_str().unwrap(), "--download-all"]);
    })
}

fn keys(rig: &Rig, topic: &str) -> String {
    rig.done(&["topic", "consume", topic, "--format", "%k "], "")
}

fn offset(rig: &Rig, group: &'static str) -> i64 {
    committed(&mut rig.broker.connect(), &named(group), &named("events")).1
}

fn has_history(rig: &Rig) {
    assert_eq!(keys(rig, "events"), HISTORY);
    assert_eq!(["plain", "large", "aborted", "open"].map(|group| offset(rig, group)), [1, 2, -1, -1]);
}

/// Both members still have their partition, and commit without joining again.
fn has_members(rig: &Rig) {
    let mut client = rig.broker.connect();
    let classic = client.ask(&m::DescribeGroupsRequest::default().with_groups(vec![named("classic")]), 5).unwrap();
    let classic = &classic.groups[0].members[0];
    assert!(classic.member_assignment.windows(6).any(|bytes| bytes == b"events"));
    let describe = m::ConsumerGroupDescribeRequest::default().with_group_ids(vec![named("consumer")]);
    let consumer = &client.ask(&describe, 0).unwrap().groups[0].members[0];
    assert_eq!(consumer.assignment.topic_partitions[0].partitions, [0]);
    for (group, id, epoch) in
        [("classic", &classic.member_id, 1), ("consumer", &consumer.member_id, consumer.member_epoch)]
    {
        let commit = commit_of(&named(group), &named("events"), 5)
            .with_member_id(id.clone())
            .with_generation_id_or_member_epoch(epoch);
        assert_eq!(client.ask(&commit, 9).unwrap().topics[0].partitions[0].error_code, 0, "{group}");
    }
}

/// Sends EndTxn(commit) as the sample's producer would, and returns the error code.
fn commit(rig: &Rig, id: &'static str, version: i16) -> i16 {
    let mut client = rig.broker.connect();
    let describe = m::DescribeTransactionsRequest::default().with_transactional_ids(vec![named(id)]);
    let found = &client.ask(&describe, 0).unwrap().transaction_states[0];
    let writer = Writer { id: found.producer_id.0, epoch: found.producer_epoch, transactional: true };
    Producer { client, id: named(id), writer }.end(true, version).error_code
}

fn commits_the_open_transaction(rig: &Rig) {
    assert_eq!(commit(rig, "open", 3), 0);
    assert_eq!((keys(rig, "events"), offset(rig, "open")), (format!("{HISTORY}open-0 open-1 "), 3));
}

fn has_security(rig: &Rig) {
    let status = ["cluster", "status", "--admin-addr", rig.broker.admin().unwrap(), "--user", "ann", "--password"];
    for (password, is_right) in [("sample-password", true), ("another-password", false)] {
        // The exit code also depends on the other voters.
        let Output { out, err, .. } = cli(&[&status[..], &[password]].concat()).run();
        assert_eq!(out.contains("leader"), is_right, "{out}{err}");
    }
    for (kind, parts) in [("acl", &["user:ann", "events", "read", "allow"][..]), ("quota", &["ann", "123456"])] {
        let list = rig.done(&[kind, "list"], "").to_lowercase();
        assert!(list.lines().any(|line| parts.iter().all(|part| line.contains(part))), "{list}");
    }
}

fn has_tiered_records(rig: &Rig) {
    assert_eq!(keys(rig, "tiered"), "tiered-0 tiered-1 tiered-2 ");
}

fn has_evicted_segments(rig: &Rig) {
    assert_eq!(list(&mut rig.broker.connect(), &named("tiered"), 0, EARLIEST_LOCAL, 10).2, 2);
}

fn has_large_batch(rig: &Rig) {
    assert!(rig.done(&["topic", "consume", "big"], "") == "v".repeat(270_000) + "\n");
}

#[test]
fn a_released_checkpoint_of_format_6_opens_with_its_group_members_and_open_transaction() {
    open("groups", &[]);
}

#[test]
fn a_released_checkpoint_of_format_7_opens_with_its_users_acls_and_quotas() {
    open("secured", &[has_security]);
}

#[test]
fn a_released_checkpoint_of_format_8_opens_with_its_evicted_segments_and_large_batch() {
    open("backed-up", &[has_security, has_tiered_records, has_evicted_segments, has_large_batch]);
}

#[test]
fn released_log_entries_of_version_2_are_replayed_without_a_checkpoint() {
    open("killed", &[has_security, has_tiered_records]);
}

#[test]
fn the_released_backup_is_restored_without_its_open_transaction() {
    let Some(rig) = restore(&SETTINGS, "97f757c/backed-up") else { return };
    [has_history, has_security, has_tiered_records, has_large_batch].iter().for_each(|check| check(&rig));
}
