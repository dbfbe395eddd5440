//! What a restore refuses, and what it leaves behind then.

use std::path::{Path, PathBuf};

use super::{Rig, cli, files, json_of};
use crate::client::now_ms;
use crate::harness::{Node, Output};

/// Runs a restore that must fail, and checks that it names all of `expected` and leaves no node behind.
fn refused(from: &str, flags: &[&str], expected: &[&str]) {
    let dir = tempfile::tempdir().unwrap();
    let Output { is_ok, out, err, .. } =
        cli(&[&["restore", "--from", from, "--data-dir", dir.path().to_str().unwrap()], flags].concat()).run();
    assert!(!is_ok && out.is_empty() && expected.iter().all(|part| err.contains(part)), "{flags:?}: {out}{err}");
    assert!(files(dir.path()).keys().all(|path| path.ends_with("LOCK")), "{flags:?}");
}

fn name(path: &Path) -> &str {
    path.file_name().unwrap().to_str().unwrap()
}

fn flip_a_bit(path: &Path) {
    let mut content = std::fs::read(path).unwrap();
    content[25] ^= 1;
    std::fs::write(path, content).unwrap();
}

#[test]
fn a_failed_restore_names_the_missing_objects_and_the_restorable_range() {
    let Some(mut rig) = Rig::start(&[]) else { return };
    for _ in 0..4 {
        rig.await_backup();
    }
    let (cluster, prefix) = (rig.cluster(), rig.prefix());
    rig.broker.kill();
    let url = rig.url();
    let range = json_of(&["backup", "list", "--from", url])[0].clone();
    let end = range["to"].as_str().unwrap();
    assert_eq!(json_of(&["backup", "verify", "--from", url, "--to-time", end])["last_time"], end);
    let beyond = (range["last_index"].as_u64().unwrap() + 1).to_string();
    let later = (now_ms() + 1).to_string();
    for flags in [["--to-index", "0"], ["--to-index", &beyond], ["--to-time", "-1h"], ["--to-time", &later]] {
        refused(url, &flags, &["does not cover", end]);
    }
    refused(url, &["--cluster", "-other"], &["no backup of cluster -other", &cluster]);
    refused(url, &["--endpoint", "http://127.0.0.1:1"], &["--endpoint is for s3://"]);
    refused(url, &["--store", prefix.to_str().unwrap()], &["must not lie inside the backup"]);
    refused(&format!("{url}/nothing"), &[], &["nothing has no backup"]);

    // The last objects hold one awaited entry each, so the store had confirmed each before the next was sent.
    let log: Vec<PathBuf> = files(&prefix.join("log")).into_keys().collect();
    let lost = &log[log.len() - 3];
    let reachable = (name(lost)[..20].parse::<u64>().unwrap() - 1).to_string();
    let advice = format!("--to-index {reachable}");
    flip_a_bit(lost);
    refused(url, &[], &[name(lost), "damaged", &advice]);
    std::fs::remove_file(lost).unwrap();
    refused(url, &[], &[name(&log[log.len() - 2]), "is missing", &advice]);
    refused(url, &["--to-index", &range["last_index"].to_string()], &["is missing", &advice]);
    let verified = json_of(&["backup", "verify", "--from", url, "--to-index", &reachable]);
    assert_eq!(verified["last_index"].to_string(), reachable);

    let block = files(&prefix.join("base-data")).into_keys().next().unwrap();
    flip_a_bit(&block);
    refused(url, &["--to-index", &reachable], &[name(block.parent().unwrap()), "damaged"]);

    let dir = rig.broker.data_dir().unwrap();
    let before = files(&dir);
    let err = cli(&["restore", "--from", url, "--data-dir", dir.to_str().unwrap()]).run().failed().err;
    assert!(err.contains("is not empty") && files(&dir) == before, "{err}");
}

#[test]
fn no_node_starts_in_an_unfinished_restore_and_another_restore_replaces_it() {
    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/compat-tests/rust/wire/backup/sample");
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_str().unwrap();
    let placeholder = "\"a restore into this directory has not finished: run katomic restore again\"\n";
    std::fs::write(dir.path().join("node.json"), placeholder).unwrap();
    std::fs::create_dir_all(dir.path().join("topics/orders-0")).unwrap();
    std::fs::write(dir.path().join("topics/orders-0/00000000000000000000.log"), "half").unwrap();
    let err = Node::serve().data_dir(path).refusal().err;
    assert!(err.contains("run katomic restore again"), "{err}");
    let Output { is_ok, out, err, .. } =
        cli(&["restore", "--from", sample, "--data-dir", path, "--download-all"]).run();
    assert!(is_ok && out.contains("katomic backup resume") && err.contains("log: "), "{out}{err}");
    assert!(cli(&["check", path]).run().is_ok);
}
