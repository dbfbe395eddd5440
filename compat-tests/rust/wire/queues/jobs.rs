//! `acks` in `POST /v1/atomic`, and `GET /v1/queues/{group}`.

use serde_json::{Value, json};

use super::worker::{ACCEPT, REJECT, Worker, attempts};
use super::{ATOMIC, NO_BACKOFF, Queue, acks, epoch_of, post_job};
use crate::atomic::{LISTENER, post, send};
use crate::client::batch;
use crate::harness::Broker;
use crate::send_order::SEND;
use crate::transactions::{Producer, transactional_id};

const NOT_OPEN: (u16, &str) = (409, "CONDITION_FAILED");
const STALE: (u16, &str) = (409, "STALE_EPOCH");
const INVALID: (u16, &str) = (400, "INVALID_REQUEST");
const UNKNOWN_TOPIC: (u16, &str) = (404, "UNKNOWN_TOPIC_OR_PARTITION");

/// Creates the topic `out` and an atomic group. Its worker has acquired all records, and the function names them.
fn acquired(broker: &Broker, count: usize) -> (Queue<'_>, Worker, impl Fn(&[i64]) -> Value) {
    let mut queue = Queue::on(broker, broker.topic_with(1, &[SEND]), &[ATOMIC, NO_BACKOFF]);
    queue.client.create_with("out", &[]);
    queue.add(count);
    let (group, topic, epoch) = (queue.group.clone(), queue.topic.clone(), epoch_of(http(broker), &queue.group));
    let mut worker = queue.worker();
    worker.take(count);
    (queue, worker, move |offsets: &[i64]| acks(&group, &epoch, &topic, offsets))
}

fn http(broker: &Broker) -> &str {
    &broker.machine().unwrap().http
}

#[test]
fn a_job_is_settled_with_its_outputs_or_not_at_all() {
    let Some(broker) = Broker::own(&[LISTENER]) else { return };
    let ((mut queue, mut worker, acks), http) = (acquired(&broker, 4), http(&broker));
    assert_eq!(post_job(http, &acks(&[1]), "out").ok()["records"][0]["offset"], 0);
    worker.ack(2..=2, REJECT);
    let mut open = Producer::new(&broker, "wire", &transactional_id());
    assert_eq!(open.produce(&queue.topic, batch(open.writer, 0, &["unstable"]), 12), (0, 4));
    let refused = post_job(http, &acks(&[0, 1, 2, 3, 4, 5, i64::MAX]), "out");
    assert_eq!((refused.error(), &refused.body["acks"]), (NOT_OPEN, &acks(&[1, 2, 4, 5, i64::MAX])));

    let unmet = json!({"acks": acks(&[0]), "conditions": [{"topic": "out", "partition": 0, "end_offset": 0}]});
    let refused = post(http, &[], &unmet.to_string()).unwrap();
    assert_eq!((refused.error(), &refused.body["acks"]), (NOT_OPEN, &json!([])));
    assert_eq!(post_job(http, &acks(&[0]), "missing").error(), UNKNOWN_TOPIC);
    assert_eq!((queue.start_and_lag(), queue.client.stored("out").len()), ((0, 3), 1));

    // The client's own acceptance settles nothing. A post needs no output, and ends any member's lock.
    worker.ack(0..=3, ACCEPT);
    let mut other = queue.worker();
    assert_eq!(attempts(&other.take(2)), [(0, 2), (3, 2)]);
    post(http, &[], &json!({"acks": acks(&[3, 0])}).to_string()).unwrap().ok();
    other.leave();
    assert_eq!((worker.poll(10, 0), queue.start_and_lag()), (vec![], (4, 1)));
}

#[test]
fn of_racing_posts_for_one_job_exactly_one_stores_its_output() {
    let Some(broker) = Broker::own(&[LISTENER]) else { return };
    let ((mut queue, _worker, acks), http) = (acquired(&broker, 20), http(&broker));
    let jobs = Vec::from_iter((0..20).map(|offset| acks(&[offset])));
    let race = || jobs.iter().filter(|job| post_job(http, job, "out").error() != NOT_OPEN).count();
    let won: usize =
        std::thread::scope(|scope| [(); 4].map(|()| scope.spawn(race)).map(|it| it.join().unwrap()).iter().sum());
    assert_eq!((won, queue.client.stored("out").len(), queue.start_and_lag()), (20, 20, (20, 0)));
}

#[test]
fn a_reset_makes_the_epoch_stale_and_a_receipt_still_answers() {
    let Some(broker) = Broker::own(&[LISTENER]) else { return };
    let ((mut queue, worker, old), http) = (acquired(&broker, 2), http(&broker));
    let keyed = |offset: i64| {
        let body = json!({"records": [{"topic": "out", "value": "done"}], "acks": old(&[offset])});
        post(http, &["Idempotency-Key: job"], &body.to_string()).unwrap()
    };
    let first = keyed(0).ok();
    assert!(keyed(0).is_replayed());
    assert_eq!(keyed(1).status, 422, "other acks are another request");
    worker.leave();
    assert_eq!(queue.client.reset_queue(&queue.group, &queue.topic, 0, 0), 0);
    assert_eq!(post_job(http, &old(&[0]), "out").error(), STALE);
    assert_eq!((keyed(0).ok(), queue.start_and_lag()), (first, (0, 2)));
    post_job(http, &acks(&queue.group, &epoch_of(http, &queue.group), &queue.topic, &[0]), "out").ok();
    assert_eq!(queue.client.stored("out").len(), 2);
}

#[test]
fn bad_acks_are_refused_with_their_place_and_a_thousand_are_taken() {
    let Some(broker) = Broker::own(&[LISTENER]) else { return };
    let ((mut queue, _worker, acks), http) = (acquired(&broker, 1_001), http(&broker));
    for (field, value, error, words) in [
        ("offset", json!(0), INVALID, "acks[1] repeats"),
        ("offset", json!(-1), INVALID, "acks[1].offset"),
        ("offset", json!("1"), INVALID, "invalid type"),
        ("partition", json!(-1), INVALID, "acks[1].partition"),
        ("partition", json!(1), UNKNOWN_TOPIC, "acks[1]"),
        ("topic", json!("missing"), UNKNOWN_TOPIC, "acks[1]"),
        ("topic", json!("out"), NOT_OPEN, "not in its queue"),
        ("group", json!(""), INVALID, "acks[1].group"),
        ("group", json!("g".repeat(40_000)), INVALID, "acks[1].group"),
        ("group", json!("missing"), STALE, "acks[1]"),
        ("epoch", json!(""), STALE, "acks[1]"),
        ("epoch", Value::Null, INVALID, "invalid type"),
        ("type", json!("reject"), INVALID, "unknown field"),
    ] {
        let mut two = acks(&[0, 1]);
        two[1][field] = value;
        let reply = post_job(http, &two, "out");
        assert!(reply.error() == error && reply.text.contains(words), "{field}: {reply:?}");
    }
    assert_eq!(post(http, &[], r#"{"acks": []}"#).unwrap().error(), INVALID);
    let all = Vec::from_iter(0..1_001);
    assert_eq!(post_job(http, &acks(&all), "out").status, 413);
    post_job(http, &acks(&all[1..]), "out").ok();

    queue.client.configure_group(&queue.group, &[(ATOMIC.0, "client")]);
    let reply = post_job(http, &acks(&[0]), "out");
    assert!(reply.error() == STALE && reply.text.contains("katomic.share.acks=atomic"), "{reply:?}");
    assert_eq!((queue.start_and_lag(), queue.client.stored("out").len()), ((0, 1), 1));
}

#[test]
fn the_epoch_is_served_for_any_group_id_that_has_settings() {
    let Some(broker) = Broker::own(&[LISTENER]) else { return };
    broker.connect().configure_group("a/b é", &[ATOMIC]);
    for (line, expected) in [
        ("GET /v1/queues/a%2Fb%20%C3%A9", (200, "")),
        ("GET /v1/queues/a%2Fb%20%C3%A9/", (200, "")),
        ("GET /v1/queues/missing", (404, "GROUP_ID_NOT_FOUND")),
        ("GET /v1/queues/%FF", INVALID),
        ("GET /v1/queues/", (404, "NOT_FOUND")),
        ("GET /v1/queues/a/b", (404, "NOT_FOUND")),
        ("POST /v1/queues/missing", (405, "METHOD_NOT_ALLOWED")),
    ] {
        assert_eq!(send(http(&broker), line, &[], "").unwrap().error(), expected, "{line}");
    }
}
