//! Continuous backup to a folder, and the commands `katomic backup` and `katomic restore`.
//!
//! These tests start their own nodes, so they return early if `BOOTSTRAP` is set.

mod lost_base;
mod refusals;
mod releases;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages as m;
use kafka_protocol::records::Compression;
use serde_json::{Value, json};

use super::changing::{SET, change};
use super::client::{NO_PID, batch, batch_of, now_ms};
use super::harness::{Broker, Katomic, Output, katomic, paths, until};
use super::offsets::list;
use super::requests::{BROKER, EARLIEST_LOCAL, TOPIC};
use super::retention::{HOUR_MS, earliest};
use super::settings::described;
use super::transactions::{Producer, transactional_id};

/// A node with a backup in a folder of its own.
struct Rig {
    broker: Broker,
    store: tempfile::TempDir,
}

impl Rig {
    fn start(settings: &[&str]) -> Option<Self> {
        let store = tempfile::tempdir().unwrap();
        let url = format!("katomic.store.url={}", store.path().display());
        let broker = Broker::own(&[&[url.as_str(), "katomic.backup.retention.ms=1d"], settings].concat())?;
        let rig = Self { broker, store };
        rig.await_backup();
        Some(rig)
    }

    fn url(&self) -> &str {
        self.store.path().to_str().unwrap()
    }

    /// Returns the folder of the running cluster in the store.
    fn prefix(&self) -> PathBuf {
        self.store.path().join(self.cluster())
    }

    fn cluster(&self) -> String {
        let metadata = self.broker.connect().ask(&m::MetadataRequest::default(), 9).unwrap();
        metadata.cluster_id.unwrap().to_string()
    }

    /// Runs a command against the node, and returns its standard output.
    fn done(&self, args: &[&str], input: &str) -> String {
        cli(args).args(["--brokers", self.broker.addr()]).run_with(input).ok()
    }

    /// Waits until the backup has all that was acknowledged. Returns a time after that, and before anything later.
    fn await_backup(&self) -> i64 {
        let (time, prefix) = (passed_moment(), self.prefix());
        let init = m::InitProducerIdRequest::default().with_transactional_id(None);
        assert_eq!(self.broker.connect().ask(&init, 4).unwrap().error_code, 0);
        until("the backup has a later entry", || {
            let Output { is_ok, out, .. } =
                cli(&["backup", "list", "--json", "--from", prefix.to_str().unwrap()]).run();
            is_ok && parsed(&out).as_array().unwrap().iter().any(|range| range["to_ms"].as_i64().unwrap() > time)
        });
        time
    }

    /// Kills the node, deletes its directory, and restores into it. Does not start it.
    fn restore(&mut self, flags: &[&str]) -> Value {
        self.broker.kill();
        let dir = self.broker.data_dir().unwrap();
        std::fs::remove_dir_all(&dir).unwrap();
        json_of(&[&["restore", "--from", self.url(), "--data-dir", dir.to_str().unwrap()], flags].concat())
    }
}

/// Returns the current millisecond once it has passed.
fn passed_moment() -> i64 {
    let time = now_ms();
    until("the clock moves", || now_ms() > time);
    time
}

/// Returns a command without the S3 keys of the environment.
fn cli(args: &[&str]) -> Katomic {
    katomic("").args(args).env_remove("AWS_ACCESS_KEY_ID").env_remove("AWS_SECRET_ACCESS_KEY")
}

fn parsed(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

fn json_of(args: &[&str]) -> Value {
    parsed(&cli(args).arg("--json").run().ok())
}

/// Returns every file below a folder with its content.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    assert!(dir.is_dir(), "{dir:?}");
    paths(dir).into_iter().map(|path| (path.clone(), std::fs::read(path).unwrap())).collect()
}

/// Returns what the commands show of the users, ACLs, quotas and one group's offsets.
fn shown(rig: &Rig) -> [String; 4] {
    [&["user", "list"][..], &["acl", "list"], &["quota", "list"], &["group", "describe", "readers"]]
        .map(|args| rig.done(args, ""))
}

#[test]
fn a_backup_restores_a_lost_disk_to_the_moment_before_a_topic_was_deleted() {
    let settings = ["authorizer.class.name=StandardAuthorizer", "super.users=User:ANONYMOUS"];
    let Some(mut rig) = Rig::start(&settings) else { return };
    rig.done(&["topic", "create", "orders", "--config", "katomic.dedupe.header=id", "--config", "retention.ms=2d"], "");
    rig.done(&["topic", "create", "mistake"], "");
    rig.done(&["topic", "produce", "orders", "--header", "id=1"], "first\n");
    rig.done(&["topic", "produce", "mistake"], "a\nb\n");
    rig.done(&["user", "create", "ann"], "secret-of-ann\n");
    rig.done(&["acl", "create", "--allow-principal", "ann", "--operation", "read", "--topic", "orders"], "");
    rig.done(&["quota", "set", "--for-user", "ann", "producer_byte_rate=1000"], "");
    rig.done(&["group", "reset", "readers", "--topic", "orders", "--to", "end", "--create", "--execute"], "");
    assert_eq!(change(&mut rig.broker.connect(), BROKER, "", &[("log.retention.ms", SET, Some("77777777"))], 1), 0);
    let before_deletion = passed_moment().to_string();
    rig.done(&["topic", "delete", "mistake"], "");
    rig.await_backup();
    let (old_cluster, old_prefix, expected) = (rig.cluster(), rig.prefix(), shown(&rig));
    assert!(expected[..3].iter().all(|text| text.contains("ann")) && expected[3].contains("orders"), "{expected:?}");
    assert_eq!(rig.broker.metric("katomic_backup_enabled"), Some(1.0));
    rig.broker.kill();
    let backup = files(rig.store.path());

    let scratch = tempfile::tempdir().unwrap();
    let verified =
        json_of(&["backup", "verify", "--from", rig.url(), "--scratch-dir", scratch.path().to_str().unwrap()]);
    assert_eq!((&verified["topics"], &verified["batches"]), (&json!(1), &json!(1)));
    assert!(files(rig.store.path()) == backup && std::fs::read_dir(&scratch).unwrap().count() == 0);

    for (flags, topics) in [(vec![], 1), (vec!["--cluster", &old_cluster, "--to-time", &before_deletion], 2)] {
        let restored = rig.restore(&[&flags[..], &["--node-id", "7"]].concat());
        assert_eq!((&restored["cluster_id"], &restored["topics"]), (&json!(old_cluster), &json!(topics)));
        assert!(cli(&["check", rig.broker.data_dir().unwrap().to_str().unwrap()]).run().is_ok);
        rig.broker.restart();
        assert!(restored["new_cluster_id"] == rig.cluster() && rig.cluster() != old_cluster);
        assert_eq!(shown(&rig), expected);
        let mut client = rig.broker.connect();
        assert_eq!(described(&mut client, BROKER, "7", "log.retention.ms"), "77777777");
        assert_eq!(described(&mut client, TOPIC, "orders", "retention.ms"), "172800000");
        rig.done(&["topic", "produce", "orders", "--header", "id=1"], "a duplicate\n");
        rig.done(&["topic", "produce", "orders", "--header", "id=2"], "second\n");
        assert_eq!(rig.done(&["topic", "consume", "orders"], ""), "first\nsecond\n");
        assert_eq!(rig.done(&["topic", "list"], "").contains("mistake"), topics == 2);
        rig.await_backup();
    }
    assert_eq!(rig.done(&["topic", "consume", "mistake"], ""), "a\nb\n");
    assert!(files(&old_prefix) == backup, "the old prefix is unchanged");
    assert_eq!(json_of(&["backup", "list", "--from", rig.url()]).as_array().unwrap().len(), 3);
    let err = cli(&["backup", "verify", "--from", rig.url()]).run().failed().err;
    assert!(err.contains(&old_cluster) && err.contains(&rig.cluster()) && err.contains("--cluster"), "{err}");
}

#[test]
fn after_a_restore_old_producers_cannot_commit_and_retention_waits_for_backup_resume() {
    let settings = ["log.retention.check.interval.ms=50", "katomic.txn.staging=replicated"];
    let Some(mut rig) = Rig::start(&settings) else { return };
    let topic = rig.broker.topic(1);
    let mut producer = Producer::new(&rig.broker, "test", &transactional_id());
    assert_eq!(producer.add(&[&topic], 3), [0]);
    // Enough for the transaction to get a hidden partition.
    for sequence in 0..6 {
        assert_eq!(producer.produce(&topic, batch(producer.writer, sequence, &[&"x".repeat(900_000)]), 9).0, 0);
    }
    let hidden = |rig: &Rig| {
        let names = std::fs::read_dir(rig.broker.data_dir().unwrap().join("topics")).unwrap();
        names.map(|name| name.unwrap().file_name()).filter(|name| name.to_str().unwrap().starts_with("@stage")).count()
    };
    until("the transaction is on disk", || hidden(&rig) == 1);
    rig.await_backup();
    rig.restore(&[]);
    rig.broker.restart();
    assert_eq!(hidden(&rig), 0);
    producer.client = rig.broker.connect();
    assert_eq!(producer.end(true, 3).error_code, E::InvalidProducerIdMapping.code());
    assert_eq!(list(&mut producer.client, &topic, 0, -1, 5).2, 0);
    assert!(Producer::new(&rig.broker, "test", &producer.id).writer.id > producer.writer.id + (1 << 32));

    let expired = rig.broker.topic_with(1, &[("retention.ms", "1000")]);
    let old = batch_of(NO_PID, -1, &["old"], Compression::None, now_ms() - HOUR_MS);
    assert_eq!(producer.client.produce(&expired, old).error_code, 0);
    // Two uploads are at least ten checks of retention apart.
    rig.await_backup();
    rig.await_backup();
    assert_eq!(
        (earliest(&mut producer.client, &expired), rig.broker.metric("katomic_retention_paused")),
        (0, Some(1.0))
    );
    rig.done(&["backup", "resume"], "");
    until("retention deletes the record", || earliest(&mut producer.client, &expired) == 1);
    assert_eq!(rig.broker.metric("katomic_retention_paused"), Some(0.0));
}

#[test]
fn a_tiered_topic_is_restored_into_the_store_or_onto_the_disk() {
    let settings = ["remote.log.storage.system.enable=true", "katomic.checkpoint.interval.ms=200"];
    let Some(mut rig) = Rig::start(&settings) else { return };
    let small = ("segment.bytes", "40000");
    let tiered = rig.broker.topic_with(1, &[small, ("remote.storage.enable", "true"), ("local.retention.bytes", "1")]);
    let local = rig.broker.topic_with(1, &[small]);
    let lines: Vec<String> = (0..6).map(|offset| offset.to_string().repeat(30_000) + "\n").collect();
    let write = |rig: &Rig, lines: &[String]| {
        for (topic, line) in lines.iter().flat_map(|line| [(&tiered, line), (&local, line)]) {
            rig.done(&["topic", "produce", topic], line);
        }
    };
    write(&rig, &lines[..4]);
    until("three segments are evicted", || list(&mut rig.broker.connect(), &tiered, 0, EARLIEST_LOCAL, 10).2 == 3);
    until("those of both topics are archived", || rig.broker.metric("katomic_archive_segments") == Some(6.0));
    // Without its bases the backup needs a new one, which refers to the archived segments.
    let (old_cluster, old_prefix) = (rig.cluster(), rig.prefix());
    rig.broker.kill();
    std::fs::remove_dir_all(old_prefix.join("bases")).unwrap();
    rig.broker.restart();
    rig.await_backup();
    write(&rig, &lines[4..]);
    rig.await_backup();
    rig.broker.kill();
    let verified = json_of(&["backup", "verify", "--from", rig.url()]);
    assert!(verified["tiered_bytes"].as_u64().unwrap() > 90_000 && verified["batches"] == 9, "{verified}");

    let hidden = rig.store.path().join("hidden");
    for (flags, segments) in [(vec![], 3), (vec!["--download-all"], 6)] {
        let restored = rig.restore(&[&flags[..], &["--cluster", &old_cluster]].concat());
        let logs = |topic: &str| rig.broker.segment_sizes(topic).len();
        assert_eq!((logs(&tiered), logs(&local)), (segments, 6));
        let new_prefix = rig.store.path().join(restored["new_cluster_id"].as_str().unwrap());
        assert_eq!((new_prefix.exists(), restored["store"].is_string()), (flags.is_empty(), flags.is_empty()));
        std::fs::rename(&old_prefix, &hidden).unwrap();
        rig.broker.restart();
        for topic in [&tiered, &local] {
            assert!(rig.done(&["topic", "consume", topic], "") == lines.concat());
        }
        std::fs::rename(&hidden, &old_prefix).unwrap();
    }
}

/// `backup/sample/README.md` says how the sample was made.
#[test]
fn the_stored_sample_of_a_backup_is_restored() {
    let Some(broker) = Broker::own(&[]) else { return };
    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/compat-tests/rust/wire/backup/sample");
    let mut rig = Rig { broker, store: tempfile::tempdir().unwrap() };
    let dir = rig.broker.data_dir().unwrap();
    rig.broker.kill();
    std::fs::remove_dir_all(&dir).unwrap();
    json_of(&["restore", "--from", sample, "--data-dir", dir.to_str().unwrap(), "--download-all"]);
    rig.broker.restart();
    assert_eq!(rig.done(&["topic", "consume", "orders"], ""), "archived\nin the base\nin the log\n");
    assert!(rig.done(&["user", "list"], "").contains("ann"));
}
