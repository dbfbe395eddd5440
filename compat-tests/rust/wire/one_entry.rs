//! A busy librdkafka worker's transaction is one entry, and what that worker hears after a crash.

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages as m;

use super::client::{Client, batch, fresh, hello};
use super::harness::{Broker, until};
use super::open_transactions::values;
use super::transactions::{Producer, transactional_id};

fn connect(broker: &Broker) -> Client {
    let mut client = broker.connect();
    let hello = hello("librdkafka").with_client_software_version("2.16.0".into());
    assert_eq!(client.ask(&hello, 3).expect("an answer").error_code, 0);
    client
}

struct Worker {
    producer: Producer,
    topic: m::TopicName,
    group: m::GroupId,
    sent: i32,
}

impl Worker {
    /// Returns a worker that has just made five transactions of so many entries each.
    fn busy(broker: &Broker, entries_each: f64) -> Self {
        let producer = Producer::over(connect(broker), &transactional_id());
        let mut worker = Self { producer, topic: broker.topic(1), group: m::GroupId(fresh("group")), sent: 0 };
        let entries = || broker.metric("katomic_txn_raft_entries_total").unwrap();
        until("the worker is busy", || {
            let before = entries();
            for _ in 0..5 {
                worker.send();
                assert_eq!(worker.producer.end(true, 1).error_code, 0);
            }
            entries() - before == 5.0 * entries_each
        });
        worker
    }

    /// Sends a record and an offset.
    fn send(&mut self) {
        assert_eq!(self.producer.add(&[&self.topic], 0), [0]);
        assert_eq!(self.producer.produce(&self.topic, batch(self.producer.writer, self.sent, &["v"]), 10).0, 0);
        self.sent += 1;
        self.producer.add_group(&self.group);
        let offset = self.producer.offset_of(&self.group, &self.topic, self.sent.into());
        assert_eq!(self.producer.commit_offsets(&offset, 3), 0);
    }

    fn crash(&mut self, broker: &mut Broker) {
        broker.restart();
        self.producer.client = connect(broker);
    }
}

#[test]
fn a_crash_of_a_development_node_fences_a_worker_that_repeats_or_aborts_its_commit() {
    let Some(mut broker) = Broker::unless_kafka(&[]) else { return };
    let mut worker = Worker::busy(&broker, 1.0);
    worker.crash(&mut broker);
    // EndTxn v1 is older than PRODUCER_FENCED.
    let answers = [true, false].map(|commit| worker.producer.end(commit, 1).error_code);
    assert_eq!(answers, [E::InvalidProducerEpoch.code(); 2]);
    assert_eq!(broker.metric("katomic_txn_broker_aborts_total{cause=\"restartable_id_fenced\"}"), Some(1.0));
}

#[test]
fn a_worker_that_goes_on_after_the_crash_gets_the_abortable_error() {
    let Some(mut broker) = Broker::unless_kafka(&[]) else { return };
    let mut worker = Worker::busy(&broker, 1.0);
    worker.crash(&mut broker);
    worker.send();
    let answers = [true, false].map(|commit| worker.producer.end(commit, 1).error_code);
    assert_eq!(answers, [E::UnknownProducerId.code(), 0]);
    assert_eq!(values(&mut broker.connect(), &worker.topic).len() as i32, worker.sent - 1);
}

#[test]
fn with_restartable_auto_off_a_worker_takes_two_entries_and_can_repeat_its_commit_after_a_crash() {
    let Some(mut broker) = Broker::unless_kafka(&["katomic.txn.restartable.auto=false"]) else { return };
    let mut worker = Worker::busy(&broker, 2.0);
    worker.crash(&mut broker);
    let answers = [false, true].map(|commit| worker.producer.end(commit, 1).error_code);
    assert_eq!(answers, [E::InvalidTxnState.code(), 0]);
    assert_eq!(values(&mut broker.connect(), &worker.topic).len() as i32, worker.sent);
}
