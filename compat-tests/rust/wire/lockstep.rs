//! Fetch lockstep: when a consumer gets its records if it fetches the next ones before it commits the last ones, as the
//! Java consumer does.

use std::thread::sleep;
use std::time::{Duration, Instant};

use kafka_protocol::messages as m;
use kafka_protocol::protocol::StrBytes;

use super::client::{Client, LONG_POLL_MS, NO_PID, batch, records_of};
use super::fetching::request;
use super::harness::{Broker, deliver, until};
use super::members::{commit_of, first_member, group, subscription, sync};
use super::transactions::{Producer, transactional_id};

/// How long the worker works in its last round before a test. Twice that is how long a fetch may be held.
const WORK: Duration = Duration::from_millis(1_500);

struct Worker {
    topic: m::TopicName,
    group: m::GroupId,
    member: StrBytes,
    feeding: Client,
    fetching: Client,
    committing: Client,
    /// Of a worker in transactions; it has another `client.id`.
    producer: Option<Producer>,
    position: i64,
}

impl Worker {
    /// One that has shown for nine rounds that it leaves answers lying until it has committed.
    fn known(broker: &Broker, client_id: &'static str, in_transactions: bool) -> Self {
        let (topic, group, mut committing) = (broker.topic(1), group(), broker.connect().named(client_id));
        let member = first_member(&mut committing, &group, "consumer", &subscription(&[&topic]), None);
        sync(&mut committing, &group, "consumer", &member);
        let producer = in_transactions.then(|| Producer::new(broker, "apache-kafka-java", &transactional_id()));
        let (feeding, fetching) = (broker.connect(), broker.connect().named(client_id));
        let mut worker = Self { topic, group, member, feeding, fetching, committing, producer, position: 0 };
        for round in 0..9 {
            worker.feed();
            worker.ask();
            let count = worker.receive();
            if round == 8 {
                sleep(WORK);
            }
            worker.commit();
            worker.position += count;
        }
        worker
    }

    fn feed(&mut self) {
        self.feeding.produce(&self.topic, batch(NO_PID, -1, &["x"]));
    }

    fn ask(&mut self) {
        self.fetching.send(&request(&self.topic, &[(0, self.position)]).with_max_wait_ms(LONG_POLL_MS), 11);
    }

    fn receive(&mut self) -> i64 {
        let (_, mut answer) = self.fetching.receive::<m::FetchRequest>(11).expect("an answer");
        records_of(answer.responses[0].partitions[0].records.take().expect("records")).len() as i64
    }

    fn commit(&mut self) {
        let Some(producer) = &mut self.producer else {
            let commit = commit_of(&self.group, &self.topic, self.position).with_member_id(self.member.clone());
            let answer = self.committing.ask(&commit.with_generation_id_or_member_epoch(1), 8).expect("an answer");
            return assert_eq!(answer.topics[0].partitions[0].error_code, 0);
        };
        let offsets = producer.offset_of(&self.group, &self.topic, self.position);
        let offsets = offsets.with_generation_id_or_member_epoch(1).with_member_id(self.member.clone());
        assert_eq!(producer.commit_offsets(&offsets, 5), 0);
        let end = producer.end(true, 5);
        assert_eq!(end.error_code, 0);
        producer.writer.epoch = end.producer_epoch;
    }

    /// Runs a round without a commit, and returns whether the fetch of an available record was held.
    fn is_held(&mut self, broker: &Broker) -> bool {
        self.feed();
        let (before, began) = (holds(broker), Instant::now());
        self.ask();
        self.position += self.receive();
        let is_late = began.elapsed() >= 2 * WORK;
        let is_held = if before.is_some() { holds(broker) != before } else { is_late };
        assert!(is_late || !is_held, "a hold ended early, without a commit");
        is_held
    }
}

/// Returns how many holds were released and how many timed out. With a foreign broker, only the clock can tell.
fn holds(broker: &Broker) -> Option<(f64, f64)> {
    let count = |result: &str| broker.metric(&format!("katomic_fetch_holds_total{{result=\"{result}\"}}"));
    count("released").zip(count("timed_out"))
}

#[test]
fn a_lockstep_fetch_held_for_a_commit_returns_the_records_produced_meanwhile() {
    for (client_id, in_transactions) in [("plain", false), ("in-transactions", true)] {
        until("the worker commits before its hold times out", || {
            let broker = Broker::start();
            let mut worker = Worker::known(&broker, client_id, in_transactions);
            if broker.is_kafka() {
                assert!(!worker.is_held(&broker), "Kafka waits for no commit");
                return true;
            }
            worker.feed();
            let began = Instant::now();
            deliver(broker.admin().expect("this test started the node"), || worker.ask());
            worker.feed();
            let reader = request(&worker.topic, &[(0, worker.position)]).with_max_wait_ms(LONG_POLL_MS);
            let mut answer = broker.connect().ask(&reader, 11).expect("an answer");
            let records = answer.responses[0].partitions[0].records.take().expect("records");
            assert_eq!(records_of(records).len(), 2, "another consumer is not held");
            worker.commit();
            let is_late = began.elapsed() >= 2 * WORK;
            let seen = (worker.receive(), holds(&broker));
            let is_released = seen == (2, Some((1.0, 0.0)));
            assert!(is_released || is_late, "{client_id}: {seen:?}");
            is_released
        });
    }
}

#[test]
fn a_lockstep_consumer_that_skips_a_commit_has_only_one_fetch_delayed() {
    let broker = Broker::start();
    let mut worker = Worker::known(&broker, "forgetful", false);
    assert_eq!(worker.is_held(&broker), !broker.is_kafka());
    assert!(!worker.is_held(&broker));
}

#[test]
fn a_request_after_a_held_lockstep_fetch_does_not_wait_for_the_offset_commit() {
    let broker = Broker::start();
    let mut worker = Worker::known(&broker, "curious", false);
    worker.feed();
    let began = Instant::now();
    worker.ask();
    worker.fetching.send(&m::MetadataRequest::default(), 9);
    assert_eq!(worker.receive(), 1);
    assert!(worker.fetching.receive::<m::MetadataRequest>(9).is_some());
    match holds(&broker) {
        Some((_, timed_out)) => assert_eq!(timed_out, 0.0),
        None => assert!(began.elapsed() < 2 * WORK, "{:?}", began.elapsed()),
    }
}

#[test]
fn no_fetch_waits_for_a_commit_when_lockstep_is_disabled() {
    let broker = Broker::start_with(&["katomic.fetch.lockstep=false"]);
    assert!(!Worker::known(&broker, "at-once", false).is_held(&broker));
}
