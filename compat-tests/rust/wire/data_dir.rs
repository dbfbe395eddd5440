//! Locked, damaged or incomplete data directories: the node names the problem and exits without changing them.

use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::client::{Broker, until};

/// A second node on that directory, which must end by itself.
fn start_on(dir: &Path) -> Output {
    Command::new(env!("CARGO_BIN_EXE_katomic"))
        .args(["serve", "--kafka-addr", "127.0.0.1:0", "--admin-addr", "127.0.0.1:0", "--rpc-addr", "127.0.0.1:0"])
        .arg("--data-dir")
        .arg(dir)
        .stdin(Stdio::null())
        .output()
        .expect("the binary was built with this test")
}

#[test]
fn a_node_refuses_a_data_directory_locked_by_another_process_and_names_it() {
    let broker = Broker::start();
    let Some(dir) = broker.data_dir() else { return };
    let output = start_on(&dir);
    let said = String::from_utf8_lossy(&output.stderr).into_owned() + &String::from_utf8_lossy(&output.stdout);
    assert!(!output.status.success(), "{said}");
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
    broker.signal("-TERM");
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
    let mut files = Vec::new();
    collect(&dir, &mut files);
    let logs = files.iter().filter(|file| file.extension().is_some_and(|ext| ext == "wal"));
    let log = logs.max_by_key(|file| written(file)).expect("a node has a log");
    let mut bytes = std::fs::read(log).unwrap();
    // Behind the header's page and in front of other frames: no torn end.
    let middle = (4_096 + written(log)) / 2;
    bytes[middle] ^= 0x40;
    std::fs::write(log, bytes).unwrap();
    let output = start_on(&dir);
    let said = String::from_utf8_lossy(&output.stderr).into_owned() + &String::from_utf8_lossy(&output.stdout);
    assert!(!output.status.success(), "{said}");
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

fn collect(dir: &Path, files: &mut Vec<std::path::PathBuf>) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { collect(&path, files) } else { files.push(path) }
    }
}

/// Runs the binary, and returns whether it succeeded and all that it printed.
pub fn katomic(args: &[&str]) -> (bool, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_katomic")).args(args).stdin(Stdio::null()).output().unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).expect("text"))
}

/// Returns the name, length and modification time of every file below a directory.
fn listing(dir: &Path) -> Vec<(std::path::PathBuf, u64, SystemTime)> {
    let mut files = Vec::new();
    collect(dir, &mut files);
    files.sort();
    let described = |file: std::path::PathBuf| {
        let metadata = file.metadata().unwrap();
        (file, metadata.len(), metadata.modified().unwrap())
    };
    files.into_iter().map(described).collect()
}

#[test]
fn an_incomplete_data_directory_copy_is_reported_by_file_and_left_unchanged() {
    let mut broker = Broker::start();
    let Some(dir) = broker.data_dir() else { return };
    let topic = broker.topic(1);
    let record = super::client::batch(super::client::NOBODY, -1, &["kept"]);
    assert_eq!(super::producing::produce(&mut broker.connect(), &topic, vec![(0, record)], 9)[0].error_code, 0);
    for command in ["fork", "unsafe-recover"] {
        let (ok, said) = katomic(&[command, dir.to_str().unwrap(), "--execute"]);
        assert!(!ok && said.contains("in use by another process"), "{said}");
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
        let (ok, said) = katomic(&["check", path]);
        assert!(ok == (damage == "true") && said.contains(expected), "{damage}: {said}");
        let (ok, said) = katomic(&["unsafe-recover", path]);
        assert!(!ok && said.contains(expected), "{damage}: {said}");
        assert_eq!(listing(copy.path()), before, "{damage}");
    }
}
