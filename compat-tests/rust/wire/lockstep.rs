//! Fetch lockstep: when a consumer gets its records if it fetches the next ones before it commits the last ones, as the
//! Java consumer does.

use std::thread::sleep;
use std::time::{Duration, Instant};

use kafka_protocol::messages as m;
use kafka_protocol::protocol::StrBytes;

use super::client::{Client, NO_PID, batch, records_of};
use super::fetching::request;
use super::harness::{Broker, until};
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
        self.fetching.send(&request(&self.topic, &[(0, self.position)]).with_max_wait_ms(20_000), 11);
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
        let offsets = offsets.with_generation_id(1).with_member_id(self.member.clone());
        assert_eq!(producer.commit_offsets(&offsets, 5), 0);
        let end = producer.end(true, 5);
        assert_eq!(end.error_code, 0);
        producer.writer.epoch = end.producer_epoch;
    }

    /// A round without a commit: how long it waits for a record that is there.
    fn wait(&mut self) -> Duration {
        self.feed();
        let began = Instant::now();
        self.ask();
        self.position += self.receive();
        began.elapsed()
    }
}

#[test]
fn a_lockstep_fetch_held_for_a_commit_returns_the_records_produced_meanwhile() {
    let broker = Broker::start();
    for (client_id, in_transactions) in [("plain", false), ("in-transactions", true)] {
        let mut worker = Worker::known(&broker, client_id, in_transactions);
        if broker.is_kafka() {
            assert!(worker.wait() < 2 * WORK, "Kafka waits for no commit");
            continue;
        }
        worker.feed();
        let received = || broker.metric("redpanda_rpc_received_bytes{redpanda_server=\"kafka\"}");
        let before = received();
        worker.ask();
        until("the node has the fetch", || received() > before);
        worker.feed();
        let reader = request(&worker.topic, &[(0, worker.position)]).with_max_wait_ms(20_000);
        let mut answer = broker.connect().ask(&reader, 11).expect("an answer");
        let records = answer.responses[0].partitions[0].records.take().expect("records");
        assert_eq!(records_of(records).len(), 2, "nobody else waits for that commit");
        worker.commit();
        assert_eq!(worker.receive(), 2, "{client_id}");
    }
    let holds = ["released", "timed_out"]
        .map(|result| broker.metric(&format!("katomic_fetch_holds_total{{result=\"{result}\"}}")));
    assert!(broker.is_kafka() || holds == [Some(2.0), Some(0.0)], "{holds:?}");
}

#[test]
fn a_lockstep_consumer_that_skips_a_commit_has_only_one_fetch_delayed() {
    let broker = Broker::start();
    let mut worker = Worker::known(&broker, "forgetful", false);
    for is_held in [!broker.is_kafka(), false] {
        let waited = worker.wait();
        assert!(if is_held { (2 * WORK..10 * WORK).contains(&waited) } else { waited < 2 * WORK }, "{waited:?}");
    }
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
    assert!(began.elapsed() < 2 * WORK, "{:?}", began.elapsed());
}

#[test]
fn no_fetch_waits_for_a_commit_when_lockstep_is_disabled() {
    let broker = Broker::start_with(&["katomic.fetch.lockstep=false"]);
    assert!(Worker::known(&broker, "at-once", false).wait() < 2 * WORK);
}
