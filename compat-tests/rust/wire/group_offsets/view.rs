//! `__consumer_offsets`: its records, the requests that read it, and those that may not change it.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use kafka_protocol::ResponseError as E;
use kafka_protocol::messages as m;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::records::RecordBatchDecoder;

use crate::client::{Client, LONG_POLL_MS, NO_PID, batch, fresh, records_of};
use crate::harness::{Broker, Cluster, deliver, found, until};
use crate::requests::{EARLIEST, LATEST, TOPIC, name, new_topic, text};
use crate::transactions::{Producer, transactional_id};
use crate::{changing, fetching, members, offsets, retention};

pub const OFFSETS: &str = "__consumer_offsets";

/// Knows what the records say, as a lag monitor does.
#[derive(Debug, Default, PartialEq)]
pub struct Monitor {
    position: i64,
    /// By group, topic and partition.
    pub offsets: BTreeMap<(String, String, i32), i64>,
    /// The id and the assignment of each member, by group.
    members: BTreeMap<String, Vec<(String, Bytes)>>,
}

fn string(from: &mut Bytes) -> String {
    let length = from.get_i16().max(0) as usize;
    String::from_utf8(from.split_to(length).to_vec()).unwrap()
}

fn member(from: &mut Bytes) -> (String, Bytes) {
    let [id, _client_id, _host] = [(); 3].map(|()| string(from));
    let _timeouts = from.get_i64();
    let [_subscription, assignment] = [(); 2].map(|()| {
        let length = from.get_i32() as usize;
        from.split_to(length)
    });
    (id, assignment)
}

impl Monitor {
    pub fn request(&self) -> m::FetchRequest {
        fetching::request(&name(OFFSETS), &[(0, self.position)])
    }

    /// Returns whether it has reached the end.
    pub fn take(&mut self, part: &PartitionData) -> bool {
        assert_ne!(part.error_code, E::OffsetOutOfRange.code(), "at {}", self.position);
        let batches = RecordBatchDecoder::decode_all(&mut part.records.clone().unwrap_or_default()).unwrap();
        for record in batches.into_iter().flat_map(|batch| batch.records) {
            assert!((self.position..part.high_watermark).contains(&record.offset), "{record:?} at {}", self.position);
            self.position = record.offset + 1;
            self.follow(record.key.unwrap(), record.value, record.timestamp);
        }
        self.position == part.high_watermark
    }

    fn follow(&mut self, mut key: Bytes, mut value: Option<Bytes>, timestamp: i64) {
        match (key.get_i16(), string(&mut key), value.as_mut()) {
            (1, group, None) => _ = self.offsets.remove(&(group, string(&mut key), key.get_i32())),
            (1, group, Some(value)) => {
                assert_eq!(value.get_i16(), 3);
                self.offsets.insert((group, string(&mut key), key.get_i32()), value.get_i64());
                let (_epoch, _metadata) = (value.get_i32(), string(value));
                assert_eq!(value.get_i64(), timestamp);
            }
            (2, group, None) => _ = self.members.remove(&group),
            (2, group, Some(value)) => {
                assert_eq!(value.get_i16(), 1);
                let (_kind, _generation, _protocol, _leader) =
                    (string(value), value.get_i32(), string(value), string(value));
                let count = value.get_i32();
                self.members.insert(group, (0..count).map(|_| member(value)).collect());
            }
            other => panic!("{other:?}"),
        }
        assert!(key.is_empty() && value.is_none_or(|rest| rest.is_empty()));
    }

    /// Reads to the end, and returns the offsets that it knows.
    fn read(&mut self, client: &mut Client) -> Vec<i64> {
        until("the monitor is at the end", || {
            let part = client.fetch(&self.request(), 11);
            self.take(&part)
        });
        self.offsets.values().copied().collect()
    }
}

fn group(id: &str) -> m::GroupId {
    m::GroupId(text(id))
}

fn commit(client: &mut Client, id: &str, topic: &m::TopicName, offset: i64) {
    let request = members::commit_of(&group(id), topic, offset);
    until("the commit", || client.ask(&request, 8).unwrap().topics[0].partitions[0].error_code == 0);
}

/// Starts a node with a topic, and waits for the view.
fn start() -> Option<(Broker, m::TopicName, Client, Monitor)> {
    let (broker, mut monitor) = (Broker::own(&[])?, Monitor::default());
    let (topic, mut client) = (broker.topic(1), broker.connect());
    assert!(monitor.read(&mut client).is_empty());
    Some((broker, topic, client, monitor))
}

#[test]
fn the_offsets_topic_is_described_as_internal_and_compacted() {
    let Some(broker) = Broker::own(&[]) else { return };
    let (_, mut client) = (broker.topic(1), broker.connect());
    let all = m::MetadataRequest::default().with_topics(None);
    for version in 1..=12 {
        let topics = client.ask(&all, version).unwrap().topics;
        let internal = topics.into_iter().filter(|it| it.is_internal).map(|it| (it.name, it.partitions.len()));
        assert_eq!(Vec::from_iter(internal), [(Some(name(OFFSETS)), 1)], "v{version}");
    }
    let described = client.ask(&m::DescribeTopicPartitionsRequest::default(), 0).unwrap().topics.remove(0);
    assert_eq!((described.name, described.is_internal), (Some(name(OFFSETS)), true));
    let by_id = m::metadata_request::MetadataRequestTopic::default().with_name(None).with_topic_id(described.topic_id);
    assert_eq!(client.ask(&all.with_topics(Some(vec![by_id])), 12).unwrap().topics[0].name, Some(name(OFFSETS)));
    assert_eq!(client.describe_config(TOPIC, OFFSETS, "cleanup.policy").value, Some(text("compact")));
    assert!(!broker.cli(&["topic", "list"]).run().out.contains(OFFSETS));
}

#[test]
fn the_offsets_topic_cannot_be_written_created_altered_or_deleted() {
    let Some((broker, _, mut client, mut monitor)) = start() else { return };
    let (view, invalid) = (name(OFFSETS), E::InvalidTopicException.code());
    let refused = client.produce(&view, batch(NO_PID, -1, &["a"]));
    assert!(refused.error_code == invalid && refused.error_message.unwrap().contains("read-only"));
    assert_eq!(Producer::new(&broker, "test", &transactional_id()).add(&[&view], 3), [invalid]);
    assert_eq!(client.create_topic(new_topic(OFFSETS, 1)), E::TopicAlreadyExists.code());
    assert_eq!(client.delete_topic(OFFSETS), E::TopicDeletionDisabled.code());
    assert_eq!(retention::delete(&mut client, &view, 0, 0, 2).0, invalid);
    assert_eq!(
        changing::change(&mut client, TOPIC, OFFSETS, &[("retention.ms", changing::SET, Some("1"))], 1),
        invalid
    );
    assert!(broker.cli(&["topic", "add-partitions", OFFSETS, "--total", "2"]).run().err.contains("read-only"));
    let join = m::ShareGroupHeartbeatRequest::default().with_group_id(group("q")).with_member_id(fresh("member"));
    let refused = client.ask(&join.with_subscribed_topic_names(Some(vec![view])), 1).unwrap();
    assert!(refused.error_message.unwrap().contains(OFFSETS));
    monitor.read(&mut client);
    assert_eq!(monitor, Monitor::default());
}

#[test]
fn the_offsets_topic_shows_commits_members_and_deletions() {
    let Some((_broker, topic, mut client, mut monitor)) = start() else { return };
    for (id, offset) in [("a", 1), ("b", 2), ("a", 3)] {
        commit(&mut client, id, &topic, offset);
    }
    let id = members::first_member(&mut client, &group("a"), "consumer", &members::subscription(&[&topic]), None);
    members::sync(&mut client, &group("a"), "consumer", &id);
    assert_eq!(monitor.read(&mut client), [3, 2]);
    assert_eq!(monitor.members["a"], [(id.to_string(), Bytes::from("all of it"))]);
    members::leave(&mut client, &group("a"), &id);
    let deletion = m::DeleteGroupsRequest::default().with_groups_names(vec![group("a")]);
    until("the group is deleted", || client.ask(&deletion, 2).unwrap().results[0].error_code == 0);
    assert_eq!((monitor.read(&mut client), monitor.members.len()), (vec![2], 0));
    assert_eq!(client.delete_topic(&topic), 0);
    assert!(monitor.read(&mut client).is_empty());
}

#[test]
fn a_transactions_offset_appears_at_its_commit_behind_those_committed_meanwhile() {
    let Some((broker, topic, mut client, mut monitor)) = start() else { return };
    for (commits, expected) in [(false, vec![1]), (true, vec![1, 7, 7])] {
        let mut producer = Producer::new(&broker, "test", &transactional_id());
        producer.add_group(&group("b"));
        for topic in [&topic, &name(OFFSETS)] {
            let request = producer.offset_of(&group("b"), topic, 7);
            assert_eq!(producer.commit_offsets(&request, 3), 0);
        }
        commit(&mut client, "a", &topic, 1);
        assert_eq!(monitor.read(&mut client), [1]);
        assert_eq!(producer.end(commits, 3).error_code, 0);
        assert_eq!(monitor.read(&mut client), expected);
    }
}

#[test]
fn the_offsets_topic_follows_byte_limits_and_offset_lookups() {
    let Some((_broker, topic, mut client, mut monitor)) = start() else { return };
    ["a", "b", "c", "a"].into_iter().for_each(|id| commit(&mut client, id, &topic, 1));
    for position in [2, 3, 4] {
        let part = client.fetch(&monitor.request().with_max_bytes(1).with_isolation_level(1), 4);
        assert_eq!((monitor.take(&part), monitor.position, part.last_stable_offset), (position == 4, position, 4));
    }
    let view = name(OFFSETS);
    let mut list = |time| offsets::list(&mut client, &view, 0, time, 10);
    assert_eq!([EARLIEST, LATEST, 0, i64::MAX].map(|time| list(time).2), [0, 4, 1, -1]);
    let newest = list(-3);
    assert_eq!((list(newest.1), list(newest.1 + 1).2), (newest, -1));
    let codes = [(0, 5), (0, -1), (1, 0)].map(|at| client.fetch(&fetching::request(&view, &[at]), 11).error_code);
    assert_eq!(codes, [E::OffsetOutOfRange, E::OffsetOutOfRange, E::UnknownTopicOrPartition].map(|it| it.code()));
    let asked = m::offset_for_leader_epoch_request::OffsetForLeaderTopic::default().with_topic(view);
    let request =
        m::OffsetForLeaderEpochRequest::default().with_topics(vec![asked.with_partitions(vec![Default::default()])]);
    assert_eq!(client.ask(&request, 4).unwrap().topics[0].partitions[0].end_offset, 4);
}

#[test]
fn a_commit_wakes_a_session_that_has_the_offsets_topic_beside_another() {
    let Some((broker, topic, mut client, mut monitor)) = start() else { return };
    let (mut full, mut reader) = (monitor.request().with_session_epoch(0), broker.connect());
    full.topics.extend(fetching::request(&topic, &[(0, 0)]).topics);
    full.topics.iter_mut().for_each(|it| it.topic_id = broker.topic_id(&it.topic));
    let session = reader.ask(&full, 13).unwrap().session_id;
    let next = full.with_topics(Vec::new()).with_session_id(session);
    assert!(reader.ask(&next.clone().with_session_epoch(1), 13).unwrap().responses.is_empty());
    let poll = next.clone().with_session_epoch(2).with_max_wait_ms(LONG_POLL_MS);
    deliver(broker.admin().unwrap(), || _ = reader.send(&poll, 13));
    commit(&mut client, "a", &topic, 5);
    let woken = reader.receive::<m::FetchRequest>(13).unwrap().1.responses;
    assert!(woken.len() == 1 && monitor.take(&woken[0].partitions[0]) && monitor.offsets.len() == 1);
    client.produce(&topic, batch(NO_PID, -1, &["x"]));
    let mut both = reader.ask(&next.with_session_epoch(3), 13).unwrap().responses;
    // An idle partition comes last if the fetch begins between the write's acknowledgement and its wake-up.
    both.sort_by_key(|it| it.topic_id == woken[0].topic_id);
    assert_eq!(records_of(both[0].partitions[0].records.clone().unwrap()), [(0, "x".to_owned())]);
    assert_eq!(both[1], woken[0], "the client has not moved its fetch offset");
}

#[test]
fn a_group_reads_the_offsets_topic_only_if_it_spells_out_the_name() {
    let Some((_broker, topic, mut client, mut monitor)) = start() else { return };
    let view = name(OFFSETS);
    for (id, names, pattern, expected) in [
        ("any", None, Some(".*"), &topic),
        ("spelled", None, Some("none|__consumer_offsets"), &view),
        ("named", Some(vec![view.clone()]), None, &view),
    ] {
        let join = m::ConsumerGroupHeartbeatRequest::default()
            .with_group_id(group(id))
            .with_member_id(text(id))
            .with_rebalance_timeout_ms(30_000)
            .with_subscribed_topic_names(names)
            .with_subscribed_topic_regex(pattern.map(text))
            .with_topic_partitions(Some(Vec::new()));
        let epoch = client.ask(&join, 1).unwrap().member_epoch;
        let request = members::commit_of(&group(id), expected, 9).with_member_id(text(id));
        client.ask(&request.with_generation_id_or_member_epoch(epoch), 9).unwrap();
        assert_eq!(members::committed(&mut client, &group(id), expected), (0, 9));
        monitor.read(&mut client);
        assert_eq!(monitor.members[id], [(id.to_owned(), members::assignment_of(expected, &[0]))]);
    }
}

#[test]
fn a_monitor_misses_no_commit_across_an_upgrade_crashes_and_restarts() {
    let Some(mut cluster) = Cluster::start(&["katomic.feature.level.max=3"]) else { return };
    let (topic, mut monitor) = (cluster.topic_by(cluster.await_leader()), Monitor::default());
    let leader = |cluster: &Cluster| found("the leader", || cluster.connect(cluster.await_leader()));
    let commit = |cluster: &Cluster, id: &str, offset: i64| {
        let request = members::commit_of(&group(id), &topic, offset);
        until("the commit", || {
            leader(cluster).ask(&request, 8).is_some_and(|it| it.topics[0].partitions[0].error_code == 0)
        });
    };
    let read = |cluster: &Cluster, monitor: &mut Monitor| {
        until("the monitor is at the end", || {
            let part = leader(cluster).fetch(&monitor.request(), 11);
            monitor.take(&part)
        });
    };
    commit(&cluster, "before", 100);
    let absent = E::UnknownTopicOrPartition.code();
    until("the topic is absent", || leader(&cluster).fetch(&monitor.request(), 11).error_code == absent);
    for node in 1..=3 {
        cluster.terminate(node);
        cluster.restart(node, &["katomic.feature.level.max=4"]);
    }
    for round in 0..3 {
        read(&cluster, &mut monitor);
        commit(&cluster, "since", round);
        let node = cluster.await_leader();
        if round == 1 {
            cluster.terminate(node)
        } else {
            cluster.kill(node)
        }
        let mut new = Monitor::default();
        read(&cluster, &mut monitor);
        read(&cluster, &mut new);
        assert_eq!(new, monitor);
        assert_eq!(Vec::from_iter(new.offsets.into_values()), [100, round]);
        cluster.restart(node, &["katomic.feature.level.max=4"]);
    }
}
