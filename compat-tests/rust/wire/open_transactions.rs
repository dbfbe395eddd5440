//! Open transactions across stops and crashes, large transactions, and transactional offsets.

use kafka_protocol::messages as m;
use kafka_protocol::protocol::StrBytes;

use super::client::{Client, Writer, batch};
use super::fetching::read_all;
use super::harness::{Broker, Cluster, Node, until};
use super::members;
use super::transactions::{Producer, transactional_id};

const JAVA: &str = "apache-kafka-java";
const POLICY_VIOLATION: i16 = 44;
const TRANSACTION_ABORTABLE: i16 = 120;

/// Sends the first record of a TV2 transaction.
pub fn send(producer: &mut Producer, topic: &m::TopicName, value: &str) {
    assert_eq!(producer.produce(topic, batch(producer.writer, 0, &[value]), 12).0, 0);
}

/// Commits a TV2 transaction and takes the next epoch.
pub fn commit(producer: &mut Producer) {
    let end = producer.end(true, 5);
    assert_eq!(end.error_code, 0, "{:?}", producer.id);
    producer.writer = Writer { id: end.producer_id.0, epoch: end.producer_epoch, transactional: true };
}

/// Runs short transactions until one of them is a single entry.
pub fn make_busy(broker: &Broker, producer: &mut Producer, topic: &m::TopicName) {
    until("a transaction is one entry", || {
        let entries = || broker.metric("katomic_txn_raft_entries_total").unwrap();
        let before = entries();
        for _ in 0..5 {
            send(producer, topic, "busy");
            commit(producer);
        }
        entries() - before == 5.0
    });
}

pub fn values(client: &mut Client, topic: &m::TopicName) -> Vec<String> {
    read_all(client, topic, 0).into_iter().map(|(_, value)| value).collect()
}

/// Opens 100 transactions, TV1 and TV2 in turns, each with one record.
fn open_100(connect: impl Fn() -> Client, topic: &m::TopicName) -> Vec<Producer> {
    let open = |number: usize| {
        let mut producer = Producer::over(connect().introduced(JAVA), &transactional_id());
        if number.is_multiple_of(2) {
            send(&mut producer, topic, &number.to_string());
        } else {
            assert_eq!(producer.add(&[topic], 3), [0]);
            assert_eq!(producer.produce(topic, batch(producer.writer, 0, &[&number.to_string()]), 11).0, 0);
        }
        producer
    };
    (0..100).map(open).collect()
}

fn commit_100(producers: Vec<Producer>, connect: impl Fn() -> Client, topic: &m::TopicName) {
    for (number, mut producer) in producers.into_iter().enumerate() {
        producer.client = connect();
        assert_eq!(producer.end(true, if number.is_multiple_of(2) { 5 } else { 3 }).error_code, 0, "number {number}");
    }
    assert_eq!(values(&mut connect(), topic), (0..100).map(|number| number.to_string()).collect::<Vec<_>>());
}

#[test]
fn sigterm_of_a_single_node_aborts_none_of_100_open_transactions() {
    for staging in ["katomic.txn.staging=auto", "katomic.txn.staging=memory"] {
        let Some(mut broker) = Broker::unless_kafka(&[staging]) else { return };
        let topic = broker.topic(1);
        let producers = open_100(|| broker.connect(), &topic);
        broker.terminate();
        broker.restart();
        commit_100(producers, || broker.connect(), &topic);
    }
}

#[test]
fn sigterm_of_the_leader_of_three_aborts_none_of_100_open_transactions() {
    for staging in ["katomic.txn.staging=auto", "katomic.txn.staging=memory"] {
        let Some(mut cluster) = Cluster::start(&[staging]) else { return };
        let (leader, producers, topic) = cluster.while_led(|leader| {
            let topic = cluster.topic_by(leader);
            (leader, open_100(|| cluster.connect(leader).unwrap(), &topic), topic)
        });
        cluster.terminate(leader);
        let next = cluster.await_leader();
        commit_100(producers, || cluster.connect(next).unwrap(), &topic);
    }
}

#[test]
fn a_busy_transactional_producer_commits_again_after_a_graceful_broker_restart() {
    let Some(mut broker) = Broker::unless_kafka(&[]) else { return };
    let (warm, topic) = (broker.topic(1), broker.topic(1));
    let mut producer = Producer::new(&broker, JAVA, &transactional_id());
    make_busy(&broker, &mut producer, &warm);
    broker.terminate();
    broker.restart();
    producer.client = broker.connect().introduced(JAVA);
    send(&mut producer, &topic, "next");
    commit(&mut producer);
    assert_eq!(values(&mut broker.connect(), &topic), ["next"]);
}

#[test]
fn a_crash_aborts_only_the_transaction_staged_in_memory_and_logs_the_cause() {
    let Some(mut broker) = Broker::unless_kafka(&[]) else { return };
    let (warm, topic) = (broker.topic(1), broker.topic(1));
    let [mut resumed, mut idle, mut busy] = [(); 3].map(|()| Producer::new(&broker, JAVA, &transactional_id()));
    // As Flink does: the first transaction after InitProducerId, committed from another connection.
    send(&mut resumed, &topic, "resumed");
    make_busy(&broker, &mut busy, &warm);
    broker.restart();
    for producer in [&mut resumed, &mut idle, &mut busy] {
        producer.client = broker.connect().introduced(JAVA);
    }
    commit(&mut resumed);
    send(&mut idle, &topic, "idle");
    commit(&mut idle);
    send(&mut busy, &topic, "busy");
    assert_eq!(busy.end(true, 5).error_code, TRANSACTION_ABORTABLE);
    assert_eq!(values(&mut broker.connect(), &topic), ["resumed", "idle"]);
    until("the abort is logged with id, cause and remedy", || {
        let names_it = |line: &str| [busy.id.as_str(), "leader_lost", "remedy"].iter().all(|word| line.contains(word));
        broker.log().lines().any(names_it)
    });
    assert_eq!(broker.metric("katomic_txn_broker_aborts_total{cause=\"leader_lost\"}"), Some(1.0));
}

#[test]
fn a_crash_of_a_single_production_node_aborts_no_transaction() {
    let Some(mut broker) = Node::serve().flags("--mode production").start_own() else { return };
    let (warm, topic) = (broker.topic(1), broker.topic(1));
    let mut producer = Producer::new(&broker, JAVA, &transactional_id());
    for _ in 0..10 {
        send(&mut producer, &warm, "busy");
        commit(&mut producer);
    }
    assert_eq!(broker.metric("katomic_txn_logged_reasons_total{reason=\"no_standby\"}"), Some(10.0));
    send(&mut producer, &topic, "open");
    broker.restart();
    producer.client = broker.connect().introduced(JAVA);
    commit(&mut producer);
    assert_eq!(values(&mut broker.connect(), &topic), ["open"]);
}

#[test]
fn a_transaction_over_the_memory_budget_commits_and_so_does_a_newer_small_one() {
    let broker = Broker::start_with(&["katomic.txn.staging=memory", "katomic.txn.staged.bytes.max=1048576"]);
    let (large_topic, small_topic) = (broker.topic(1), broker.topic(1));
    let [mut large, mut small] = [(); 2].map(|()| Producer::new(&broker, JAVA, &transactional_id()));
    let value = "v".repeat(500_000);
    send(&mut large, &large_topic, &value);
    send(&mut small, &small_topic, "1");
    for sequence in 1..12 {
        assert_eq!(large.produce(&large_topic, batch(large.writer, sequence, &[&value]), 12).0, 0);
    }
    commit(&mut large);
    commit(&mut small);
    until("both are readable", || {
        values(&mut broker.connect(), &large_topic).len() == 12 && values(&mut broker.connect(), &small_topic) == ["1"]
    });
}

#[test]
fn a_produce_over_the_transaction_size_limit_gets_policy_violation() {
    let Some(broker) = Broker::unless_kafka(&["katomic.txn.bytes.max=1048576"]) else { return };
    let topic = broker.topic(1);
    let mut producer = Producer::new(&broker, JAVA, &transactional_id());
    let value = "v".repeat(400_000);
    let codes = [0, 1, 2].map(|sequence| producer.produce(&topic, batch(producer.writer, sequence, &[&value]), 12).0);
    assert_eq!(codes, [0, 0, POLICY_VIOLATION]);
    assert_eq!(producer.end(true, 5).error_code, TRANSACTION_ABORTABLE);
    assert_eq!(producer.end(false, 5).error_code, 0);
    assert!(broker.log().contains("too_large"));
}

/// Stages an offset of the topic's first partition, on behalf of a member of generation 1 or of none.
pub fn stage_offset(producer: &mut Producer, of: (&m::GroupId, &m::TopicName), member: Option<&StrBytes>, offset: i64) {
    let request = producer
        .offset_of(of.0, of.1, offset)
        .with_generation_id_or_member_epoch(if member.is_some() { 1 } else { -1 })
        .with_member_id(member.cloned().unwrap_or_default());
    assert_eq!(producer.commit_offsets(&request, 5), 0);
}

#[test]
fn the_later_txn_offset_commit_wins_whichever_transaction_commits_last() {
    let broker = Broker::start();
    let (group, topic) = (members::group(), broker.topic(1));
    let [mut x, mut y] = [(); 2].map(|()| Producer::new(&broker, JAVA, &transactional_id()));
    stage_offset(&mut x, (&group, &topic), None, 5);
    stage_offset(&mut y, (&group, &topic), None, 8);
    commit(&mut y);
    commit(&mut x);
    // Kafka writes its markers after it has answered, and holds the next transaction of x back until then.
    send(&mut x, &topic, "behind the marker");
    until("8 is committed", || members::committed(&mut broker.connect(), &group, &topic) == (0, 8));
}

#[test]
fn transactional_offsets_commit_after_their_consumer_left_the_group() {
    let broker = Broker::start();
    let (group, topic) = (members::group(), broker.topic(1));
    let mut consumer = broker.connect();
    let member = members::first_member(&mut consumer, &group, "consumer", &members::subscription(&[&topic]), None);
    members::sync(&mut consumer, &group, "consumer", &member);
    let mut producer = Producer::new(&broker, JAVA, &transactional_id());
    stage_offset(&mut producer, (&group, &topic), Some(&member), 1);
    members::leave(&mut consumer, &group, &member);
    commit(&mut producer);
    until("the offset is committed", || members::committed(&mut consumer, &group, &topic) == (0, 1));
}
