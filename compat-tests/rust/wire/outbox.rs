//! The opt-in fused outbox mode, which writes a worker's records and source offsets as one log entry.

use kafka_protocol::messages as m;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::protocol::StrBytes;

use super::client::{Client, NO_PID, batch, fresh};
use super::fetching::read_all;
use super::harness::{Broker, until};
use super::members;
use super::producing::produce;

const FUSED: &[&str] = &["outbox.fused.enabled=true", "outbox.fused.flush.ms=60000"];

/// A consumer of one group and topic.
struct Consumer {
    client: Client,
    group: m::GroupId,
    topic: m::TopicName,
    member: StrBytes,
    generation: i32,
}

impl Consumer {
    /// Joins, takes partition 0, and asks where to go on.
    fn start(client: Client, group: &m::GroupId, topic: &m::TopicName) -> Self {
        let (group, topic) = (group.clone(), topic.clone());
        let mut consumer = Self { client, group, topic, member: StrBytes::default(), generation: -1 };
        consumer.join();
        consumer
    }

    fn join(&mut self) {
        let join = members::join(&self.group, "consumer", &"subscription".into(), &StrBytes::default());
        let first = self.client.ask(&join, 9).expect("an answer");
        assert_eq!(first.error_code, 79, "KIP-394: an id first");
        self.member = first.member_id;
        let joined = self.client.ask(&join.with_member_id(self.member.clone()), 9).expect("an answer");
        assert_eq!(joined.error_code, 0);
        self.generation = joined.generation_id;
        let assignment = members::assignment_of(&self.topic, &[0]);
        let sync = members::sync_of(&self.group, self.generation, &self.member, &assignment);
        assert_eq!(self.client.ask(&sync, 3).expect("an answer").error_code, 0);
        self.committed();
    }

    fn beat(&mut self) {
        let beat = members::heartbeat_of(&self.group, self.generation, &self.member);
        assert_eq!(self.client.ask(&beat, 4).expect("an answer").error_code, 0);
    }

    fn committed(&mut self) -> i64 {
        let topic = OffsetFetchRequestTopic::default().with_name(self.topic.clone()).with_partition_indexes(vec![0]);
        let fetch = m::OffsetFetchRequest::default().with_group_id(self.group.clone()).with_topics(Some(vec![topic]));
        let fetched = self.client.ask(&fetch, 7).expect("an answer");
        assert_eq!(fetched.error_code, 0);
        fetched.topics[0].partitions[0].committed_offset
    }

    fn commit(&mut self, offset: i64) -> i16 {
        let commit = members::commit_of(&self.group, &self.topic, offset)
            .with_generation_id_or_member_epoch(self.generation)
            .with_member_id(self.member.clone());
        self.client.ask(&commit, 8).expect("an answer").topics[0].partitions[0].error_code
    }
}

fn entries(broker: &Broker) -> f64 {
    broker.metric("katomic_raft_applied_index").expect("it was started here")
}

#[test]
fn a_fused_workers_records_and_offsets_commit_in_one_entry_and_appear_together() {
    let Some(broker) = Broker::own(FUSED) else { return };
    let (source, target, group) = (broker.topic(1), broker.topic(2), m::GroupId(fresh("group")));
    let mut producer = broker.connect().named("outbox.w1").introduced("apache-kafka-java");
    let mut consumer = Consumer::start(broker.connect().named("outbox.w1"), &group, &source);
    let mut reader = broker.connect();
    let before = entries(&broker);
    for (partition, value) in [(0, "a"), (1, "b"), (0, "c")] {
        let told = &produce(&mut producer, &target, vec![(partition, batch(NO_PID, -1, &[value]))], 9)[0];
        assert_eq!((told.error_code, told.base_offset), (0, -1), "acknowledged, and it has no offset yet");
    }
    assert!(read_all(&mut reader, &target, 0).is_empty() && read_all(&mut reader, &target, 1).is_empty());
    assert_eq!(entries(&broker), before, "nothing is in the log");
    assert_eq!(consumer.commit(3), 0);
    assert_eq!(entries(&broker), before + 1.0, "one entry for all of it");
    assert_eq!(read_all(&mut reader, &target, 0), [(0, "a".to_owned()), (1, "c".to_owned())]);
    assert_eq!(read_all(&mut reader, &target, 1), [(0, "b".to_owned())]);
    assert_eq!(consumer.committed(), 3);
    assert_eq!(broker.metric("katomic_outbox_fused_commits_total"), Some(1.0));
    assert_eq!(broker.metric("katomic_outbox_flushes_total"), Some(0.0));
}

#[test]
fn a_node_restart_makes_a_fused_worker_rejoin_and_produce_again() {
    let Some(mut broker) = Broker::own(FUSED) else { return };
    let (source, target, group) = (broker.topic(1), broker.topic(1), m::GroupId(fresh("group")));
    let mut producer = broker.connect().named("outbox.w1");
    let consumer = Consumer::start(broker.connect().named("outbox.w1"), &group, &source);
    let told = producer.produce(&target, batch(NO_PID, -1, &["lost"]));
    assert_eq!((told.error_code, told.base_offset), (0, -1));
    assert!(broker.restart());
    // The client rejoins in the background, but the application commits work from before the restart.
    let mut again = Consumer::start(broker.connect().named("outbox.w1"), &group, &source);
    assert_ne!(again.member, consumer.member);
    assert_eq!(again.commit(1), 25, "what it stands for is gone");
    assert_eq!(again.committed(), -1);
    again.join();
    let mut producer = broker.connect().named("outbox.w1");
    let told = producer.produce(&target, batch(NO_PID, -1, &["again"]));
    assert_eq!((told.error_code, told.base_offset), (0, -1), "it is armed again");
    assert_eq!(again.commit(1), 0);
    assert_eq!(read_all(&mut broker.connect(), &target, 0), [(0, "again".to_owned())]);
}

#[test]
fn a_fused_workers_uncommitted_records_are_written_after_the_flush_timeout() {
    let Some(broker) = Broker::own(&["outbox.fused.enabled=true", "outbox.fused.flush.ms=200"]) else { return };
    let (source, target, group) = (broker.topic(1), broker.topic(1), m::GroupId(fresh("group")));
    let mut producer = broker.connect().named("outbox.w1");
    let mut consumer = Consumer::start(broker.connect().named("outbox.w1"), &group, &source);
    let told = producer.produce(&target, batch(NO_PID, -1, &["a"]));
    assert_eq!((told.error_code, told.base_offset), (0, -1));
    let mut reader = broker.connect();
    // Only the stage of a live worker is written. A dead one is covered by
    // `src/leader/scripts/outbox/uncommitted_fused_records_are_flushed_on_timeout.txt`.
    until("it is written", || {
        consumer.beat();
        read_all(&mut reader, &target, 0) == [(0, "a".to_owned())]
    });
    assert_eq!(consumer.commit(1), 0);
    assert_eq!(broker.metric("katomic_outbox_flushes_total"), Some(1.0));
    assert_eq!(
        broker.metric("katomic_outbox_fused_commits_total"),
        Some(0.0),
        "the commit had no records left to carry"
    );
}
