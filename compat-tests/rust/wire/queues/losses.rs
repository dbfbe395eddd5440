//! A job is done, can run again, or its loss is reported.

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::records::{Compression, Record};
use serde_json::json;

use super::letters::{await_letters, headers, job, reject, with_letters};
use super::worker::{ACCEPT, RELEASE, Worker, attempts, joining, offsets};
use super::{ATOMIC, COPIES, LETTERS_TO, Queue, acks, epoch_of, post_job};
use crate::atomic::{LISTENER, send};
use crate::client::{NO_PID, batch, encode, record};
use crate::harness::{Broker, until};
use crate::requests::name;
use crate::retention::delete;

fn metric(broker: &Broker, name: &str, group: &str) -> Option<f64> {
    broker.metric(&format!("katomic_share_{name}{{group=\"{group}\"}}"))
}

/// Returns the default group `g`, which has read `jobs` and whose worker has left.
fn without_workers(broker: &Broker) -> Queue<'_> {
    let mut queue = Queue { broker, client: broker.connect(), topic: name("jobs"), group: "g".into() };
    queue.client.create_with("jobs", &[]);
    queue.add(3);
    let mut worker = queue.worker();
    assert_eq!(worker.poll(10, 0), [], "a new group starts at the end");
    worker.leave();
    queue
}

fn add_partition_with_50_jobs(queue: &mut Queue<'_>) {
    queue.broker.cli(&["topic", "add-partitions", "jobs", "--num", "1"]).run().ok();
    queue.write(1, batch(NO_PID, 0, &["job"; 50]));
}

#[test]
fn a_worker_that_posts_for_a_group_that_is_not_atomic_cannot_accept_its_jobs() {
    let Some(broker) = Broker::own(&[LISTENER]) else { return };
    let (mut queue, http) = (Queue::new(&broker, &[]), &broker.machine().unwrap().http);
    queue.client.create_with("out", &[]);
    queue.add(20);
    let (mut worker, line) = (queue.worker(), format!("GET /v1/queues/{}", queue.group));
    let first = acks(&queue.group, &epoch_of(http, &queue.group), &queue.topic, &[0]);
    worker.take(20);
    let refused = post_job(http, &first, "out");
    assert_eq!(worker.acknowledge(&[(1..=19, &[ACCEPT])]), E::InvalidRecordState.code());
    assert_eq!((refused.error(), queue.start_and_lag()), ((409, "STALE_EPOCH"), (0, 20)));
    assert_eq!(send(http, &line, &[], "").unwrap().ok()["atomic"], json!(false));

    queue.client.configure_group(&queue.group, &[ATOMIC]);
    assert_eq!(send(http, &line, &[], "").unwrap().ok()["atomic"], json!(true));
    assert_eq!(attempts(&worker.take(20)), Vec::from_iter((0..20).map(|offset| (offset, 1))));
    post_job(http, &first, "out").ok();
}

#[test]
fn a_letter_that_is_produced_back_to_its_deduplicated_topic_runs_again() {
    let Some(broker) = Broker::own(&[]) else { return };
    let topic = broker.topic_with(1, &[("katomic.dedupe.header", "id")]);
    let (mut queue, mut next) = (with_letters(&broker, topic, "dlq.replayed", &[COPIES]), job(0, Some("work")));
    for round in 0..2 {
        queue.write(0, encode([next], Compression::None));
        assert_eq!(queue.start_and_lag().1, if round == 0 { -1 } else { 1 });
        reject(&queue, 1);
        let letter = await_letters(&mut queue.client, "dlq.replayed", round + 1).remove(round);
        assert_eq!((&*headers(&letter)[0], letter.headers.len()), ("__dlq.original.id=same", 7));
        next = Record { headers: letter.headers, ..record(NO_PID, 0, 0, Some("work")) };
    }
}

#[test]
fn a_letter_without_its_copy_says_why_and_that_of_a_tombstone_does_not() {
    let Some(broker) = Broker::own(&[]) else { return };
    let mut queue = with_letters(&broker, broker.topic(1), "dlq.large", &[COPIES]);
    let large = "{}".repeat(1 << 20);
    queue.write(0, encode([record(NO_PID, 0, 0, Some(&large)), record(NO_PID, 0, 1, None)], Compression::Zstd));
    reject(&queue, 2);
    let letters = await_letters(&mut queue.client, "dlq.large", 2);
    assert_eq!(
        headers(&letters[0])[6..],
        ["__dlq.errors.copy.missing=The record is too large for the dead-letter topic."]
    );
    assert_eq!(letters[1].headers.len(), 6);
}

#[test]
fn jobs_that_end_without_a_letter_are_counted_and_logged() {
    let Some(broker) = Broker::own(&[]) else { return };
    let mut queue = with_letters(&broker, broker.topic(1), "dlq.gone", &[]);
    queue.add(3);
    reject(&queue, 1);
    await_letters(&mut queue.client, "dlq.gone", 1);
    assert_eq!(queue.client.delete_topic("dlq.gone"), 0);
    reject(&queue, 1);
    assert_eq!(metric(&broker, "dropped_records_total", &queue.group), Some(0.0));
    queue.client.configure_group(&queue.group, &[(LETTERS_TO, "")]);
    assert_eq!(metric(&broker, "dropped_records_total", &queue.group), Some(1.0), "the owed letter is dropped");

    let mut worker = queue.worker();
    for _ in 0..5 {
        worker.take(1);
        worker.ack(2..=2, RELEASE);
    }
    assert_eq!(metric(&broker, "dropped_records_total", &queue.group), Some(2.0));
    let is_named = |line: &str| ["dropped records", "first_offset", "exhausted"].iter().all(|it| line.contains(it));
    until("the drop is logged", || broker.log().lines().any(is_named));
}

#[test]
fn group_describe_warns_of_a_compacted_topic() {
    let Some(broker) = Broker::own(&[]) else { return };
    for (policy, warns) in [("delete", false), ("compact", true), ("compact,delete", true)] {
        let queue = Queue::on(&broker, broker.topic_with(1, &[("cleanup.policy", policy)]), &[]);
        queue.worker().poll(1, 0);
        let output = broker.cli(&["group", "describe", &queue.group]).run();
        assert_eq!((output.is_ok, output.err.contains("is compacted")), (true, warns), "{policy}");
    }
}

#[test]
fn a_partition_that_is_added_while_no_worker_runs_has_a_lag_and_reports_its_losses() {
    let Some(broker) = Broker::own(&[]) else { return };
    let mut queue = without_workers(&broker);
    add_partition_with_50_jobs(&mut queue);
    assert_eq!(metric(&broker, "lag", "g"), Some(50.0));
    assert_eq!(delete(&mut queue.client, &queue.topic, 1, 30, 2), (0, 30));
    assert_eq!(["lag", "lost_records_total"].map(|name| metric(&broker, name, "g")), [Some(20.0), Some(30.0)]);
    until("the loss is logged", || broker.log().contains("a share group lost records"));
}

#[test]
fn topic_restore_delivers_the_jobs_of_a_partition_that_no_worker_has_fetched() {
    for level in ["katomic.feature.level.max=3", "katomic.feature.level.max=4"] {
        let folder = tempfile::tempdir().unwrap();
        let store = folder.path().to_str().unwrap();
        let url = format!("katomic.store.url={store}");
        let Some(broker) = Broker::own(&[level, &url, "katomic.backup.retention.ms=1d"]) else { return };
        broker.await_backup(store);
        let mut queue = without_workers(&broker);
        add_partition_with_50_jobs(&mut queue);
        assert_eq!(queue.client.delete_topic("jobs"), 0);
        broker.cli(&["topic", "restore", "jobs", "--from", store]).run().ok();
        assert_eq!(metric(&broker, "lag", "g"), Some(50.0), "{level}");
        assert_eq!(offsets(&queue.worker().take(50)), Vec::from_iter(0..50));
    }
}

#[test]
fn a_topic_that_is_created_or_created_again_under_a_group_is_read_from_its_start() {
    let Some(mut broker) = Broker::own(&[]) else { return };
    let mut client = without_workers(&broker).client;
    assert_eq!((client.ask(&joining("g", "later"), 1).unwrap().error_code, client.delete_topic("jobs")), (0, 0));
    broker.terminate();
    broker.restart();
    for (topic, start_and_lag) in [("later", (0, 2)), ("jobs", (0, 2)), ("unrelated", (2, 0))] {
        let mut client = broker.connect();
        client.create_with(topic, &[]);
        client.enqueue(topic, &["a", "b"]);
        Worker::join(broker.connect(), "g", topic).poll(10, 0);
        assert_eq!(client.start_and_lag("g", topic), start_and_lag, "{topic}");
    }
}

#[test]
fn workers_that_close_before_they_run_a_job_do_not_drop_it() {
    let Some(broker) = Broker::own(&[]) else { return };
    let mut queue = Queue::new(&broker, &[]);
    queue.add(1);
    for delivery in [1, 2, 3, 4, 5, 5] {
        let mut worker = queue.worker();
        assert_eq!(attempts(&worker.take(1)), [(0, delivery)]);
        worker.leave();
        assert_eq!(queue.start_and_lag(), (0, 1));
    }
}
