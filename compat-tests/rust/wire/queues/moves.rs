//! Queues through a restore, a fork, a checkpoint, a link and an upgrade, and in the retention window.

mod link;
mod upgrade;

use serde_json::{Value, json};

use super::worker::{ACCEPT, REJECT, RELEASE, Worker, offsets};
use super::{ATOMIC, FROM_EARLIEST, LETTERS_TO, TAKES_LETTERS, acks, epoch_of, group_id, post_job};
use crate::atomic::LISTENER;
use crate::harness::http::{json_page, page_of, series};
use crate::harness::{Broker, Cluster, found, katomic, until};
use crate::requests::name;
use crate::{members, retention};

const STALE: (u16, &str) = (409, "STALE_EPOCH");

/// Starts a node, and waits for its first base backup.
fn backed_up(store: &str) -> Option<Broker> {
    let node = Broker::own(&[LISTENER, &format!("katomic.store.url={store}"), "katomic.backup.retention.ms=1d"])?;
    node.await_backup(store);
    Some(node)
}

#[test]
fn a_restored_queue_matches_its_outputs_and_a_restore_a_fork_or_a_new_topic_fences_a_sleeping_worker() {
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().to_str().unwrap();
    let Some(mut node) = backed_up(store) else { return };
    let (http, dir, mut client) = (node.machine().unwrap().http.clone(), node.data_dir().unwrap(), node.connect());
    let post = |epoch: &str, offset| post_job(&http, &acks("g", epoch, "jobs", &[offset]), "out");
    let take = |node: &Broker, count| offsets(&Worker::join(node.connect(), "g", "jobs").take(count));
    ["jobs", "out"].iter().for_each(|topic| client.create_with(topic, &[]));
    client.configure_group("g", &[FROM_EARLIEST, ATOMIC]);
    client.enqueue("jobs", &["a", "b"]);
    let (epoch, mut worker) = (epoch_of(&http, "g"), Worker::join(node.connect(), "g", "jobs"));
    worker.take(2);
    let entry = post(&epoch, 1).ok()["log_index"].as_u64().unwrap();
    client.enqueue("jobs", &["lost"]);
    assert_eq!(offsets(&worker.take(1)), [2]);
    node.await_backup(store);
    let prefix = folder.path().read_dir().unwrap().flatten().find(|it| it.path().is_dir()).unwrap().path();

    for (index, outputs, open) in [(entry - 1, 0, &[0, 1, 2][..]), (entry, 1, &[0, 2])] {
        node.kill();
        std::fs::remove_dir_all(&dir).unwrap();
        katomic(&format!("restore --to-index {index} --data-dir")).arg(&dir).arg("--from").arg(&prefix).run().ok();
        node.restart();
        node.connect().enqueue("jobs", &["new"]);
        assert_eq!(take(&node, open.len()), open);
        assert_eq!(post(&epoch, 2).error(), STALE);
        assert_eq!(node.connect().stored("out").len(), outputs);
    }

    let epoch = epoch_of(&http, "g");
    node.terminate();
    katomic("fork --execute").arg(&dir).run().ok();
    node.restart();
    assert_eq!(post(&epoch, 2).error(), STALE);
    let (epoch, mut client) = (epoch_of(&http, "g"), node.connect());
    assert_eq!([post(&epoch, 1).error(), post(&epoch, 2).error()], [(409, "CONDITION_FAILED"), (200, "")]);

    assert_eq!(client.delete_topic("jobs"), 0);
    client.create_with("jobs", &[]);
    client.enqueue("jobs", &["other"]);
    assert_eq!(take(&node, 1), [0]);
    assert_eq!(post(&epoch, 0).error(), STALE);
    assert_eq!((client.start_and_lag("g", "jobs"), client.stored("out").len()), ((0, 1), 2));
}

#[test]
fn topic_restore_gives_a_running_share_group_its_start_and_counts_what_repeats() {
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().to_str().unwrap();
    let Some(node) = backed_up(store) else { return };
    let mut client = node.connect();
    ["jobs", "other", "dlq.g"].iter().for_each(|topic| client.create_with(topic, &[TAKES_LETTERS]));
    client.configure_group("g", &[FROM_EARLIEST, (LETTERS_TO, "dlq.g")]);
    client.enqueue("jobs", &["a", "b", "c", "d", "e", "f"]);
    assert_eq!((client.delete_topic("dlq.g"), retention::delete(&mut client, &name("jobs"), 0, 1, 2).0), (0, 0));
    let mut worker = Worker::join(node.connect(), "g", "jobs");
    worker.take(5);
    assert_eq!(worker.acknowledge(&[(1..=5, &[REJECT, RELEASE, ACCEPT, ACCEPT, RELEASE])]), 0);
    assert_eq!(members::commit(&mut client, &group_id("reused"), &name("jobs"), 0), 0);
    assert_eq!(client.delete_topic("jobs"), 0);
    until("the name is free for a share group", || client.reset_queue("reused", "other", 0, 0) == 0);

    let output = node.cli(&["topic", "restore", "jobs", "--from", store]).run();
    assert!(output.err.contains("group reused is of another kind now"), "{}", output.err);
    let out = output.ok();
    assert!(out.contains("share group g: 2 settled records will be delivered again; 1 owed dead letter "), "{out}");
    assert_eq!(offsets(&worker.take(4)), [2, 3, 4, 5]);
    assert_eq!(node.metric(r#"katomic_share_lost_records_total{group="g"}"#), Some(0.0));
}

#[test]
fn the_retention_window_of_a_queue_is_that_of_its_oldest_open_record() {
    let Some(node) = Broker::own(&[]) else { return };
    let (topic, mut client) = (node.topic_with(2, &[("retention.ms", "3600000")]), node.connect());
    client.enqueue(&topic, &["a", "b", "c", "d"]);
    assert_eq!(client.reset_queue("g", &topic, 0, 1), 0);
    let mut worker = Worker { partitions: vec![0], ..Worker::join(node.connect(), "g", &topic) };
    let rows = || {
        let row = |it: &Value| json!([it["committed_offset"], it["lag_records"], it["seconds_left"].is_number()]);
        node.json("/v1/groups/retention?group=g")["windows"].as_array().unwrap().iter().map(row).collect::<Value>()
    };
    worker.take(3);
    worker.ack(2..=3, ACCEPT);
    assert_eq!(rows(), json!([[1, 1, true], [null, 0, false]]));
    let seconds = node.metric(r#"katomic_group_retention_min_seconds{group="g"}"#).unwrap();
    assert!((3_000.0..=3_601.0).contains(&seconds), "{seconds}");
    worker.ack(1..=1, ACCEPT);
    assert_eq!(rows(), json!([[4, 0, false], [null, 0, false]]));
}

#[test]
#[ignore = "the stage queues-checkpoint of scripts/test.sh runs it"]
fn a_node_that_catches_up_by_checkpoint_has_the_epoch_the_settled_records_the_failures_and_the_debts() {
    let purges = ["katomic.log.retained.bytes=0", "katomic.wal.file.bytes=4MiB", "katomic.checkpoint.interval.ms=200"];
    let Some(mut cluster) = Cluster::start(&[&purges[..], &[LISTENER]].concat()) else { return };
    let late = cluster.await_leader() % 3 + 1;
    cluster.kill(late);
    let leader = cluster.await_leader();
    let mut client = cluster.connect(leader).unwrap();
    ["jobs", "filler", "dlq.g"].iter().for_each(|topic| client.create_with(topic, &[TAKES_LETTERS]));
    client.configure_group("g", &[FROM_EARLIEST, (LETTERS_TO, "dlq.g")]);
    assert_eq!(client.delete_topic("dlq.g"), 0);
    client.enqueue("jobs", &["a", "b", "c", "d"]);
    let mut worker = Worker::join(client, "g", "jobs");
    worker.take(3);
    assert_eq!(worker.acknowledge(&[(0..=2, &[RELEASE, ACCEPT, REJECT])]), 0);
    let epoch = epoch_of(&cluster.node(leader).http, "g");
    (0..10).for_each(|_| worker.client.enqueue("filler", &[&"x".repeat(900_000)]));
    until("the log is purged", || {
        let mut pages = cluster.nodes.iter().filter_map(|it| json_page(&it.admin, "/v1/overview/entries?q=jobs"));
        pages.all(|page| page["rows"] == json!([]))
    });

    cluster.restart(late, &[]);
    cluster.transfer(leader, late);
    let metrics = page_of(&cluster.node(late).admin, "/metrics").unwrap().1;
    assert!(series(&metrics, "katomic_raft_catch_up_bytes_total") > Some(0.0));
    assert_eq!(epoch_of(&cluster.node(late).http, "g"), epoch);
    let mut worker = Worker::join(cluster.connect(late).unwrap(), "g", "jobs");
    assert_eq!(Vec::from_iter(worker.take(2).iter().map(|job| (job.offset, job.deliveries))), [(0, 2), (3, 1)]);
    worker.client.create_with("dlq.g", &[TAKES_LETTERS]);
    assert_eq!(found("the letter arrives", || Some(worker.client.stored("dlq.g").len()).filter(|count| *count > 0)), 1);
}
