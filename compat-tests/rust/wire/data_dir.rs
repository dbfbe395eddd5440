//! Locked, damaged or incomplete data directories: the node names the problem and exits without changing them.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::harness::{Broker, Node, Signal, katomic, paths, until};

#[test]
fn a_node_refuses_a_data_directory_locked_by_another_process_and_names_it() {
    let broker = Broker::start();
    let Some(dir) = broker.data_dir() else { return };
    let said = Node::serve().data_dir(&dir).refusal().text();
    assert!(said.contains(dir.to_str().unwrap()), "{said}");
    assert_eq!(
        broker.connect().ask(&kafka_protocol::messages::ApiVersionsRequest::default(), 0).unwrap().error_code,
        0
    );
}

/// Otherwise a node that keeps restarting without taking a checkpoint would look healthy.
#[test]
fn a_restart_does_not_advance_the_last_checkpoint_timestamp_metric() {
    const DAY: Duration = Duration::from_secs(86_400);
    let mut broker = Broker::start();
    let Some(dir) = broker.data_dir() else { return };
    broker.topic(1);
    broker.signal(Signal::TERM);
    let manifest = dir.join("topics").join("manifest");
    until("it takes a checkpoint and ends", || manifest.exists());
    broker.kill();
    let old = SystemTime::now() - 2 * DAY;
    std::fs::File::options().write(true).open(&manifest).unwrap().set_modified(old).unwrap();
    broker.restart();
    let told = broker.metric("katomic_raft_snapshot_last_success_timestamp_seconds").expect("it is ours");
    let old = old.duration_since(UNIX_EPOCH).unwrap().as_secs_f64();
    assert!((told - old).abs() < 1.0, "{told} is not {old}");
}

#[test]
fn a_damaged_byte_in_the_middle_of_the_log_stops_the_start_and_is_named() {
    let mut broker = Broker::start();
    let Some(dir) = broker.data_dir() else { return };
    for _ in 0..20 {
        broker.topic(1);
    }
    broker.kill();
    let files = paths(&dir);
    let logs = files.iter().filter(|file| file.extension().is_some_and(|ext| ext == "wal"));
    let log = logs.max_by_key(|file| written(file)).expect("a node has a log");
    let mut bytes = std::fs::read(log).unwrap();
    // Behind the header's page and in front of other frames: no torn end.
    let middle = (4_096 + written(log)) / 2;
    bytes[middle] ^= 0x40;
    std::fs::write(log, bytes).unwrap();
    let said = Node::serve().data_dir(&dir).refusal().text();
    assert!(said.contains(log.file_name().unwrap().to_str().unwrap()), "{log:?}: {said}");
    let (_, position) = said.split_once("damaged at byte ").expect("the position");
    let digits = position.split(|char: char| !char.is_ascii_digit()).next().unwrap();
    let position: usize = digits.parse().expect("a number");
    assert!((4_096..=middle).contains(&position), "byte {middle} was flipped: {said}");
}

/// Bytes in front of the zeros with which a log file is allocated.
fn written(file: &Path) -> usize {
    std::fs::read(file).unwrap().iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

/// Returns the name, length and modification time of every file below a directory.
fn listing(dir: &Path) -> Vec<(std::path::PathBuf, u64, SystemTime)> {
    let described = |file: std::path::PathBuf| {
        let metadata = file.metadata().unwrap();
        (file, metadata.len(), metadata.modified().unwrap())
    };
    paths(dir).into_iter().map(described).collect()
}

#[test]
fn an_incomplete_data_directory_copy_is_reported_by_file_and_left_unchanged() {
    let mut broker = Broker::start();
    let Some(dir) = broker.data_dir() else { return };
    let topic = broker.topic(1);
    let record = super::client::batch(super::client::NO_PID, -1, &["kept"]);
    assert_eq!(broker.connect().produce(&topic, record).error_code, 0);
    for command in ["fork", "unsafe-recover"] {
        let said = katomic(command).args([dir.to_str().unwrap(), "--execute"]).run().failed().text();
        assert!(said.contains("in use by another process"), "{said}");
    }
    until("a checkpoint is written at the stop", || {
        broker.terminate();
        dir.join("topics/manifest").exists() || !broker.restart()
    });
    let other_cluster = r#"{"version": 2, "cluster_id": "00000000-0000-0000-0000-000000000001", "node_id": 1}"#;
    let cases = [
        ("true", "last index"),
        ("rm node.json", "node.json is missing"),
        ("echo '{' >node.json", "node.json cannot be read"),
        (&format!("echo '{other_cluster}' >node.json"), "belongs to another cluster"),
        ("rm -r log", "log is missing"),
        ("rm log/*", "has no .wal file"),
        ("rm -r topics", "manifest is missing"),
        ("rm -r ./*", "node.json is missing"),
    ];
    for (damage, expected) in cases {
        let copy = tempfile::tempdir().unwrap();
        let script = format!("cp -R \"$0\"/. . && rm LOCK && {damage}");
        assert!(Command::new("sh").args(["-c", &script]).arg(&dir).current_dir(&copy).status().unwrap().success());
        let (path, before) = (copy.path().to_str().unwrap(), listing(copy.path()));
        let checked = katomic("check").arg(path).run();
        let said = checked.text();
        assert!(checked.is_ok == (damage == "true") && said.contains(expected), "{damage}: {said}");
        let said = katomic("unsafe-recover").arg(path).run().failed().text();
        assert!(said.contains(expected), "{damage}: {said}");
        assert_eq!(listing(copy.path()), before, "{damage}");
    }
}
