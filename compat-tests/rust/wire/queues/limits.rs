//! Queues under quotas, and on a full disk.

use serde_json::json;

use super::letters::{await_letters, origins, with_letters};
use super::worker::{ACCEPT, REJECT, Worker, jobs_of, offsets};
use super::{ATOMIC, Queue, acks, epoch_of, post_job};
use crate::atomic::{LISTENER, post};
use crate::harness::{Broker, Node, found, katomic, until};

#[test]
fn on_a_full_disk_workers_settle_records_while_outputs_and_letters_wait() {
    let config = tempfile::NamedTempFile::new().unwrap();
    let Some(mut broker) = Node::serve().config(config.path()).settings(&[LISTENER]).start_own() else { return };
    let Queue { mut client, group, topic, .. } = with_letters(&broker, broker.topic(1), "dlq.full", &[ATOMIC]);
    client.enqueue(&topic, &["rejected", "without outputs", "with outputs"]);
    client.create_with("out", &[]);
    // The minimum is above the free space. Half of it is the reserve, so some of that is left.
    let free =
        found("the free space is known", || broker.metric("redpanda_storage_disk_free_bytes").filter(|it| *it > 0.0));
    std::fs::write(&config, format!("[set]\nkatomic.disk.free.bytes.min = {:.0}", free * 1.4)).unwrap();
    broker.start_again();
    until("it is ready and its disk is full", || {
        let health = katomic("health").admin(broker.admin().unwrap()).run();
        health.is_ok && health.text().contains("must stay free")
    });
    let http = broker.machine().unwrap().http.clone();
    let (epoch, mut worker) = (epoch_of(&http, &group), Worker::join(broker.connect(), &group, &topic));
    let job = |offset: i64| acks(&group, &epoch, &topic, &[offset]);
    worker.take(3);
    worker.ack(0..=0, REJECT);
    post(&http, &[], &json!({"acks": job(1)}).to_string()).unwrap().ok();
    let refused = post_job(&http, &job(2), "out");
    assert!(refused.status == 503 && refused.text.contains("disk is full"), "{refused:?}");
    // The leader tries the letter at least twice during this wait.
    assert_eq!(worker.poll(1, 500), []);
    assert_eq!((worker.client.start_and_lag(&group, &topic), worker.client.stored("dlq.full")), ((2, 1), vec![]));

    std::fs::write(&config, "").unwrap();
    broker.restart();
    assert_eq!(origins(&await_letters(&mut broker.connect(), "dlq.full", 1)), [0]);
    post_job(&http, &job(2), "out").ok();
}

#[test]
fn a_throttled_fetch_acknowledges_and_acquires_nothing_but_the_next_one_does() {
    let Some(broker) = Broker::own(&[]) else { return };
    broker.cli(&["quota", "set", "--client-id", "slow", "consumer_byte_rate=10000"]).run().ok();
    let mut queue = Queue::new(&broker, &[]);
    let mut workers =
        [1, 2, 2].map(|version| Worker { version, client: broker.connect().named("slow"), ..queue.worker() });
    for (worker, bytes) in workers.iter_mut().zip([1, 1, 30_000]) {
        queue.client.enqueue(&queue.topic, &[&"v".repeat(bytes)]);
        let response = worker.fetch(&worker.request(&[]));
        assert_eq!((jobs_of(&response).len(), response.throttle_time_ms > 0), (1, bytes > 1));
    }
    queue.add(1);
    for (worker, offset) in workers.iter_mut().zip(0..2) {
        worker.begin_fetch(&worker.request(&[(offset..=offset, &[ACCEPT])]));
    }
    for worker in &mut workers[..2] {
        assert_eq!(jobs_of(&worker.end_fetch()), []);
    }
    assert_eq!(queue.start_and_lag(), (2, 2));

    // A consumer puts the quota into debt again, as it could before every fetch.
    broker.connect().named("slow").fetch(&crate::fetching::request(&queue.topic, &[(0, 2)]), 12);
    let response = workers[0].fetch(&workers[0].request(&[]));
    assert_eq!((offsets(&jobs_of(&response)), response.throttle_time_ms > 0), (vec![3], true));
}
