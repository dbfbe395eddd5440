//! Topics with `katomic.txn.order=send`: offsets, markers, the last stable offset and the list of aborted transactions.

mod compaction;
mod random;
mod readers;

use std::collections::BTreeMap;

use kafka_protocol::ResponseError as E;
use kafka_protocol::messages as m;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::fetch_response::PartitionData;

use super::changing::{SET, change};
use super::client::{Client, NO_PID, batch, batches_of, committed_of};
use super::harness::{Broker, Cluster, found, katomic, until};
use super::requests::{BROKER, LATEST, TOPIC};
use super::transactions::{Producer, transactional_id};
use super::{fetching, offsets};

pub const SEND: (&str, &str) = ("katomic.txn.order", "send");
const UNCOMMITTED: i8 = 0;
const COMMITTED: i8 = 1;

/// What a consumer makes of one partition in a Fetch response.
#[derive(Debug)]
pub struct Read {
    pub records: Vec<(i64, String)>,
    /// The offset after the last batch, if there is one.
    pub next_offset: Option<i64>,
    /// The first offsets of the listed transactions.
    aborted: Vec<i64>,
    /// The last stable offset and the high watermark.
    ends: (i64, i64),
}

impl Read {
    pub fn of(fetched: &PartitionData) -> Self {
        let bytes = fetched.records.clone().unwrap_or_default();
        let listed = fetched.aborted_transactions.iter().flatten();
        let aborted: Vec<(i64, i64)> = listed.map(|it| (it.producer_id.0, it.first_offset)).collect();
        Self {
            records: committed_of(bytes.clone(), &aborted),
            next_offset: batches_of(bytes).pop().map(|(next, _)| next),
            aborted: aborted.iter().map(|(_, first_offset)| *first_offset).collect(),
            ends: (fetched.last_stable_offset, fetched.high_watermark),
        }
    }

    fn values(&self) -> Vec<&str> {
        self.records.iter().map(|(_, value)| &**value).collect()
    }
}

/// Creates a topic of one partition. Kafka has no other order.
fn topic(broker: &Broker) -> m::TopicName {
    broker.topic_with(1, if broker.is_kafka() { &[] } else { &[SEND] })
}

fn request(topic: &m::TopicName, isolation: i8, from: i64, bytes_max: i32) -> m::FetchRequest {
    let mut request = fetching::request(topic, &[(0, from)]).with_isolation_level(isolation);
    request.topics[0].partitions[0].partition_max_bytes = bytes_max;
    request
}

fn fetch_up_to(client: &mut Client, topic: &m::TopicName, isolation: i8, from: i64, bytes_max: i32) -> Read {
    let response = client.ask(&request(topic, isolation, from, bytes_max), 12).unwrap();
    assert_eq!(response.responses[0].partitions[0].error_code, 0);
    Read::of(&response.responses[0].partitions[0])
}

fn fetch(client: &mut Client, topic: &m::TopicName, isolation: i8, from: i64) -> Read {
    fetch_up_to(client, topic, isolation, from, 1 << 20)
}

fn listed(client: &mut Client, topic: &m::TopicName, isolation: i8, timestamp: i64) -> i64 {
    let part = offsets::listed(client, &offsets::request(topic, 0, timestamp).with_isolation_level(isolation), 7);
    assert_eq!(part.error_code, 0);
    part.offset
}

/// Waits for a last stable offset and a high watermark. Kafka appends its markers after it has answered EndTxn.
fn await_ends(client: &mut Client, topic: &m::TopicName, ends: (i64, i64)) {
    let mut found = |isolation| listed(client, topic, isolation, LATEST);
    until(&format!("the partition ends at {ends:?}"), || (found(COMMITTED), found(UNCOMMITTED)) == ends);
}

fn plain(client: &mut Client, topic: &m::TopicName, value: &str) -> i64 {
    client.produce(topic, batch(NO_PID, -1, &[value])).base_offset
}

/// A producer of either transaction protocol that writes to first partitions.
pub struct Sender {
    pub producer: Producer,
    is_tv2: bool,
    sequences: BTreeMap<m::TopicName, i32>,
}

impl Sender {
    pub fn new(broker: &Broker, is_tv2: bool) -> Self {
        Self::over(broker.connect(), &transactional_id(), is_tv2)
    }

    pub fn over(client: Client, id: &m::TransactionalId, is_tv2: bool) -> Self {
        let client = client.introduced(if is_tv2 { "apache-kafka-java" } else { "librdkafka" });
        Self { producer: Producer::over(client, id), is_tv2, sequences: BTreeMap::new() }
    }

    /// Returns the offset in the response.
    pub fn send(&mut self, topic: &m::TopicName, values: &[&str]) -> i64 {
        let sequence = self.sequences.get(topic).copied().unwrap_or(0);
        self.sequences.insert(topic.clone(), sequence + values.len() as i32);
        self.send_batch(topic, &batch(self.producer.writer, sequence, values))
    }

    pub fn send_batch(&mut self, topic: &m::TopicName, batch: &bytes::Bytes) -> i64 {
        assert!(self.is_tv2 || self.producer.add(&[topic], 3) == [0]);
        let result = found("the previous transaction is over", || {
            let result = self.producer.produce(topic, batch.clone(), if self.is_tv2 { 12 } else { 9 });
            (![E::ConcurrentTransactions.code(), E::NotEnoughReplicas.code()].contains(&result.0)).then_some(result)
        });
        assert_eq!(result.0, 0);
        result.1
    }

    pub fn end(&mut self, is_commit: bool) {
        let ended = self.producer.end(is_commit, if self.is_tv2 { 5 } else { 3 });
        assert_eq!(ended.error_code, 0);
        if self.is_tv2 {
            (self.producer.writer.id, self.producer.writer.epoch) = (ended.producer_id.0, ended.producer_epoch);
            self.sequences.clear();
        }
    }

    /// Runs a transaction of one record.
    pub fn transact(&mut self, topic: &m::TopicName, value: &str, is_commit: bool) {
        self.send(topic, &[value]);
        self.end(is_commit);
    }
}

#[test]
fn the_last_stable_offset_waits_for_the_oldest_transaction_whose_commit_wakes_a_fetch() {
    let broker = Broker::start();
    let (topic, client) = (topic(&broker), &mut broker.connect());
    let [mut a, mut b] = [false, true].map(|is_tv2| Sender::new(&broker, is_tv2));
    assert_eq!(plain(client, &topic, "before"), 0);
    assert_eq!([a.send(&topic, &["a"]), b.send(&topic, &["b1", "b2"]), plain(client, &topic, "plain")], [1, 2, 4]);
    b.end(true);
    await_ends(client, &topic, (1, 6));
    let read = fetch(client, &topic, COMMITTED, 0);
    assert_eq!((read.values(), read.ends), (vec!["before"], (1, 6)));
    assert_eq!(fetch(client, &topic, UNCOMMITTED, 1).values(), ["a", "b1", "b2", "plain"]);
    assert_eq!(fetch(client, &topic, COMMITTED, 4).next_offset, None, "an offset above the stable one is no error");

    let asked = TopicRequest::default().with_name(topic.clone()).with_partition_indexes(vec![0]);
    let described = client.ask(&m::DescribeProducersRequest::default().with_topics(vec![asked]), 0).unwrap();
    let producers = &described.topics[0].partitions[0].active_producers;
    let start = |of: &Sender| producers.iter().find(|it| it.producer_id.0 == of.producer.writer.id).unwrap();
    assert_eq!([&a, &b].map(|of| start(of).current_txn_start_offset), [1, -1]);

    client.send(&request(&topic, COMMITTED, 1, 1 << 20).with_max_wait_ms(600_000), 12);
    a.end(true);
    let (_, woken) = client.receive::<m::FetchRequest>(12).unwrap();
    let read = Read::of(&woken.responses[0].partitions[0]);
    assert_eq!((read.values(), read.ends), (vec!["a", "b1", "b2", "plain"], (7, 7)));
}

#[test]
fn a_search_by_time_finds_no_open_record_under_read_committed() {
    let broker = Broker::start();
    let (topic, client, mut sender) = (topic(&broker), &mut broker.connect(), Sender::new(&broker, true));
    sender.send(&topic, &["open"]);
    assert_eq!([COMMITTED, UNCOMMITTED].map(|isolation| listed(client, &topic, isolation, 1)), [-1, 0]);
    sender.end(true);
    await_ends(client, &topic, (2, 2));
    assert_eq!(listed(client, &topic, COMMITTED, 1), 0);
}

#[test]
fn an_abort_does_not_hide_its_producers_next_transaction_from_any_offset() {
    let broker = Broker::start();
    let (topic, client, mut sender) = (topic(&broker), &mut broker.connect(), Sender::new(&broker, false));
    sender.send(&topic, &["aborted"]);
    sender.transact(&topic, "aborted too", false);
    sender.transact(&topic, "committed", true);
    await_ends(client, &topic, (5, 5));
    for start in 0..=3 {
        let one_by_one = (start..5).flat_map(|from| fetch_up_to(client, &topic, COMMITTED, from, 1).records);
        assert_eq!(one_by_one.collect::<Vec<_>>(), [(3, "committed".to_owned())], "from {start}");
        assert_eq!(fetch(client, &topic, COMMITTED, start).values(), ["committed"], "from {start}");
    }
}

#[test]
fn a_producer_changes_to_tv2_and_keeps_its_sequences_after_a_timeout_under_an_earlier_leader() {
    let Some(mut broker) = Broker::own(&[]) else { return };
    let (topic, mut sender) = (topic(&broker), Sender::new(&broker, false));
    let init = m::InitProducerIdRequest::default().with_transactional_id(Some(sender.producer.id.clone()));
    let init = init.with_transaction_timeout_ms(2_000).with_producer_id((-1).into()).with_producer_epoch(-1);
    sender.producer.writer.epoch = sender.producer.client.ask(&init, 4).unwrap().producer_epoch;
    sender.send(&topic, &["aborted", "aborted too"]);
    await_ends(&mut broker.connect(), &topic, (3, 3));
    assert!(broker.restart());
    sender.producer.client = broker.connect();
    sender.end(false);
    sender.is_tv2 = true;
    sender.transact(&topic, "committed", true);
    assert_eq!(fetch(&mut broker.connect(), &topic, COMMITTED, 0).values(), ["committed"]);
}

#[test]
fn a_fetch_that_ends_between_two_abort_markers_lists_the_longer_transaction_too() {
    let broker = Broker::start();
    let (topic, client) = (topic(&broker), &mut broker.connect());
    let [mut long, mut short, mut open] = [(); 3].map(|()| Sender::new(&broker, true));
    long.send(&topic, &["long"]);
    short.transact(&topic, "short", false);
    await_ends(client, &topic, (0, 3));
    assert_eq!(open.send(&topic, &["ends the fetch"]), 3);
    long.end(false);
    await_ends(client, &topic, (3, 5));
    let read = fetch(client, &topic, COMMITTED, 0);
    assert_eq!((read.next_offset, &read.aborted, read.values()), (Some(3), &vec![1, 0], vec![]));
}

#[test]
fn one_commit_covers_topics_of_both_orders() {
    let Some(broker) = Broker::own(&[]) else { return };
    let (sent, staged, client) = (topic(&broker), broker.topic(1), &mut broker.connect());
    let mut sender = Sender::new(&broker, true);
    for (is_commit, offset) in [(false, 0), (true, 2)] {
        assert_eq!(sender.send(&sent, &["a"]), offset);
        assert!(sender.send(&staged, &["b"]) < 0);
        let entries = || broker.metric("katomic_txn_raft_entries_total").unwrap();
        let before = entries();
        sender.end(is_commit);
        assert_eq!(entries() - before, f64::from(is_commit), "the metric counts no aborts");
    }
    let [sent, staged] = [&sent, &staged].map(|topic| fetch(client, topic, COMMITTED, 0));
    assert_eq!((sent.records, sent.ends), (vec![(2, "a".to_owned())], (4, 4)));
    assert_eq!((staged.records, staged.ends), (vec![(0, "b".to_owned())], (1, 1)));
}

#[test]
fn a_commit_without_a_marker_is_read_after_an_abort_in_send_order() {
    let Some(broker) = Broker::own(&[]) else { return };
    let (topic, client, mut sender) = (topic(&broker), &mut broker.connect(), Sender::new(&broker, false));
    sender.transact(&topic, "aborted", false);
    assert_eq!(change(client, TOPIC, &topic, &[(SEND.0, SET, Some("commit"))], 1), 0);
    sender.transact(&topic, "committed", true);
    let read = fetch(client, &topic, COMMITTED, 0);
    assert_eq!((read.records, read.ends), (vec![(2, "committed".to_owned())], (3, 3)));
}

#[test]
fn the_default_order_applies_to_existing_topics_except_deduplicated_ones() {
    let Some(broker) = Broker::own(&["katomic.default.txn.order=send"]) else { return };
    let settings = [&[][..], &[(SEND.0, "commit")], &[("katomic.dedupe.header", "id")]];
    let (topics, client) = (settings.map(|settings| broker.topic_with(1, settings)), &mut broker.connect());
    let mut sender = Sender::new(&broker, true);
    let mut have_offsets = || {
        let offsets = topics.each_ref().map(|topic| sender.send(topic, &["a"]) >= 0);
        sender.end(true);
        offsets
    };
    assert_eq!(have_offsets(), [true, false, false]);
    assert_eq!(change(client, BROKER, "", &[("katomic.default.txn.order", SET, Some("commit"))], 1), 0);
    assert_eq!(have_offsets(), [false; 3]);
    for (topic, value) in [(&topics[2], "send"), (&topics[0], "sent")] {
        assert_eq!(change(client, TOPIC, topic, &[(SEND.0, SET, Some(value))], 1), E::InvalidConfig.code());
    }
}

#[test]
fn send_order_is_refused_below_feature_level_2() {
    let Some(broker) = Broker::own(&["katomic.feature.level.max=1"]) else { return };
    let (topic, client) = (broker.topic(1), &mut broker.connect());
    assert_eq!(change(client, TOPIC, &topic, &[(SEND.0, SET, Some("send"))], 1), E::InvalidConfig.code());
    let default = [("katomic.default.txn.order", SET, Some("send"))];
    assert_eq!(change(client, BROKER, "", &default, 1), E::InvalidRequest.code());
    let said = katomic("topic create t -c katomic.txn.order=send -b").arg(broker.addr()).run().text();
    assert!(said.contains("needs feature level 2"), "{said}");
}

#[test]
fn a_follower_and_a_restarted_node_hold_back_open_records_and_hide_aborted_ones() {
    let selector = "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";
    let settings = ["katomic.default.txn.order=send", selector];
    let Some(mut cluster) = Cluster::start(&settings) else { return };
    let (topic, leader) = (cluster.topic_by(1), cluster.await_leader());
    let connect = || Sender::over(cluster.connect(leader).unwrap(), &transactional_id(), true);
    let (mut sender, mut open, follower) = (connect(), connect(), leader % 3 + 1);
    until("the feature level is raised", || {
        let offset = sender.send(&topic, &["aborted"]);
        sender.end(false);
        offset == 0
    });
    sender.transact(&topic, "committed", true);
    open.send(&topic, &["open"]);
    for _ in 0..2 {
        until("the follower serves the committed record", || {
            let asked = request(&topic, COMMITTED, 0, 1 << 20).with_rack_id(format!("r{follower}").into());
            let Some(response) = cluster.connect(follower).and_then(|mut it| it.ask(&asked, 12)) else { return false };
            let read = Read::of(&response.responses[0].partitions[0]);
            assert!(read.values().iter().all(|value| *value == "committed"), "{read:?}");
            read.ends == (4, 5) && read.records.len() == 1
        });
        cluster.terminate(follower);
        cluster.restart(follower, &[]);
    }
}
