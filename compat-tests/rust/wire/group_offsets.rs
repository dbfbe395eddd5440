//! Error codes of OffsetCommit, OffsetFetch, TxnOffsetCommit and FindCoordinator, in every version.

pub mod view;

use kafka_protocol::messages as m;
use kafka_protocol::protocol::StrBytes;

use super::client::{Client, fresh};
use super::harness::Broker;
use super::members::{first_member, group, leave, subscription, sync};
use super::requests::text;
use super::transactions::{Producer, transactional_id};

/// Codes of offsets committed without a member: (topic, partition, bytes of metadata).
fn commit(client: &mut Client, group: &m::GroupId, parts: &[(&m::TopicName, i32, usize)], version: i16) -> Vec<i16> {
    use m::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
    let topic = |(topic, partition, metadata): &(&m::TopicName, i32, usize)| {
        let part = OffsetCommitRequestPartition::default()
            .with_partition_index(*partition)
            .with_committed_offset(7)
            .with_committed_metadata(Some(StrBytes::from_string("m".repeat(*metadata))));
        OffsetCommitRequestTopic::default().with_name((*topic).clone()).with_partitions(vec![part])
    };
    let request = m::OffsetCommitRequest::default().with_group_id(group.clone());
    let request = request.with_generation_id_or_member_epoch(-1).with_topics(parts.iter().map(topic).collect());
    let answer = client.ask(&request, version).expect("an answer");
    let code = |name: &m::TopicName| {
        answer.topics.iter().find(|topic| topic.name == *name).expect("each is answered").partitions[0].error_code
    };
    parts.iter().map(|(topic, ..)| code(topic)).collect()
}

/// Code of the answer or the group, and (partition, offset, code) of each part.
type Fetched = (i16, Vec<(i32, i64, i16)>);

fn fetch(client: &mut Client, group: &m::GroupId, asked: Option<&[(&m::TopicName, i32)]>, version: i16) -> Fetched {
    if version >= 8 {
        use m::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
        let topic = |(topic, partition): &(&m::TopicName, i32)| {
            OffsetFetchRequestTopics::default().with_name((*topic).clone()).with_partition_indexes(vec![*partition])
        };
        let topics = asked.map(|asked| asked.iter().map(topic).collect());
        let one = OffsetFetchRequestGroup::default().with_group_id(group.clone()).with_topics(topics);
        let one = if version >= 9 { one.with_member_epoch(-1) } else { one };
        let answer = client.ask(&m::OffsetFetchRequest::default().with_groups(vec![one]), version).expect("an answer");
        let group = &answer.groups[0];
        let parts = group.topics.iter().flat_map(|topic| &topic.partitions);
        let parts = parts.map(|part| (part.partition_index, part.committed_offset, part.error_code));
        return (group.error_code, parts.collect());
    }
    use m::offset_fetch_request::OffsetFetchRequestTopic;
    let topic = |(topic, partition): &(&m::TopicName, i32)| {
        OffsetFetchRequestTopic::default().with_name((*topic).clone()).with_partition_indexes(vec![*partition])
    };
    let topics = asked.map(|asked| asked.iter().map(topic).collect());
    let request = m::OffsetFetchRequest::default().with_group_id(group.clone()).with_topics(topics);
    let answer = client.ask(&request, version).expect("an answer");
    let parts = answer.topics.iter().flat_map(|topic| &topic.partitions);
    let parts = parts.map(|part| (part.partition_index, part.committed_offset, part.error_code));
    (answer.error_code, parts.collect())
}

#[test]
fn offset_commit_reports_errors_per_partition_in_every_version() {
    let broker = Broker::start();
    let (topic, other, mut client) = (broker.topic(1), broker.topic(1), broker.connect());
    let nowhere = m::TopicName(fresh("nowhere"));
    for version in 2..=9 {
        let group = group();
        let parts = [(&topic, 0, 4096), (&nowhere, 0, 0)];
        assert_eq!(commit(&mut client, &group, &parts, version), [0, 3], "v{version}");
        assert_eq!(commit(&mut client, &group, &[(&other, 0, 4097), (&topic, 9, 0)], version), [12, 3], "v{version}");
        assert_eq!(commit(&mut client, &group, &[(&topic, -1, 0)], version), [3], "v{version}");
        assert_eq!(fetch(&mut client, &group, Some(&[(&topic, 0), (&other, 0)]), 8), (0, vec![(0, 7, 0), (0, -1, 0)]));
    }
}

#[test]
fn offset_fetch_returns_no_error_for_uncommitted_partitions_in_any_version() {
    let broker = Broker::start();
    let (topic, group, mut client) = (broker.topic(1), group(), broker.connect());
    let nowhere = m::TopicName(fresh("nowhere"));
    assert_eq!(commit(&mut client, &group, &[(&topic, 0, 0)], 8), [0]);
    for version in 1..=9 {
        let asked = [(&topic, 0), (&nowhere, 3)];
        assert_eq!(fetch(&mut client, &group, Some(&asked), version), (0, vec![(0, 7, 0), (3, -1, 0)]), "v{version}");
        assert_eq!(fetch(&mut client, &group, Some(&[(&topic, 5)]), version), (0, vec![(5, -1, 0)]), "v{version}");
        assert_eq!(fetch(&mut client, &group, Some(&[]), version), (0, vec![]), "v{version}");
        let unknown = super::members::group();
        assert_eq!(fetch(&mut client, &unknown, Some(&[(&topic, 0)]), version), (0, vec![(0, -1, 0)]), "v{version}");
        if version >= 2 {
            assert_eq!(fetch(&mut client, &group, None, version), (0, vec![(0, 7, 0)]), "v{version}");
            assert_eq!(fetch(&mut client, &unknown, None, version), (0, vec![]), "v{version}");
        }
    }
    assert_eq!(fetch(&mut client, &m::GroupId(fresh("x")), None, 9), (0, vec![]));
}

/// The schema allows null metadata, but sarama's decoder has failed on it.
#[test]
fn offset_metadata_is_never_null_in_any_version() {
    use m::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics};
    let broker = Broker::start();
    let (topic, group, mut client) = (broker.topic(2), group(), broker.connect());
    let mut request = super::members::commit_of(&group, &topic, 7);
    request.topics[0].partitions[0].committed_metadata = None;
    assert_eq!(client.ask(&request, 8).expect("an answer").topics[0].partitions[0].error_code, 0);
    let told = [(0, 7, Some(StrBytes::default()), 0), (1, -1, Some(StrBytes::default()), 0)];
    for version in 1..=7 {
        let asked = OffsetFetchRequestTopic::default().with_name(topic.clone()).with_partition_indexes(vec![0, 1]);
        let request = m::OffsetFetchRequest::default().with_group_id(group.clone()).with_topics(Some(vec![asked]));
        let parts = client.ask(&request, version).expect("an answer").topics.remove(0).partitions;
        assert!(parts.iter().all(|part| part.committed_leader_epoch == -1), "v{version}");
        let parts = parts.into_iter();
        let parts = parts.map(|part| (part.partition_index, part.committed_offset, part.metadata, part.error_code));
        assert_eq!(parts.collect::<Vec<_>>(), told, "v{version}");
    }
    for version in 8..=9 {
        let asked = OffsetFetchRequestTopics::default().with_name(topic.clone()).with_partition_indexes(vec![0, 1]);
        let asked = OffsetFetchRequestGroup::default().with_group_id(group.clone()).with_topics(Some(vec![asked]));
        let request = m::OffsetFetchRequest::default().with_groups(vec![asked]);
        let parts = client.ask(&request, version).expect("an answer").groups.remove(0).topics.remove(0).partitions;
        let parts = parts.into_iter();
        let parts = parts.map(|part| (part.partition_index, part.committed_offset, part.metadata, part.error_code));
        assert_eq!(parts.collect::<Vec<_>>(), told, "v{version}");
    }
}

#[test]
fn txn_offset_commit_validates_the_member_id_and_generation() {
    let broker = Broker::start();
    let (topic, group, mut client) = (broker.topic(1), group(), broker.connect());
    let producer = Producer::over(broker.connect(), &transactional_id());
    let mut stage = |client: &mut Client, group: &m::GroupId, generation: i32, member: &StrBytes| {
        let request = producer
            .offset_of(group, &topic, 7)
            .with_generation_id_or_member_epoch(generation)
            .with_member_id(member.clone());
        client.ask(&request, 5).expect("an answer").topics[0].partitions[0].error_code
    };
    let (nobody, stranger) = (StrBytes::default(), text("stranger"));
    assert_eq!(stage(&mut client, &m::GroupId::default(), -1, &nobody), 24);
    assert_eq!(stage(&mut client, &group, 1, &stranger), 22, "no such group");
    let member = first_member(&mut client, &group, "consumer", &subscription(&[&topic]), None);
    let told = |client: &mut Client, stage: &mut dyn FnMut(&mut Client, &m::GroupId, i32, &StrBytes) -> i16| {
        [(1, &member), (2, &member), (1, &stranger), (-1, &member), (1, &nobody), (-1, &nobody)]
            .map(|(generation, member)| stage(client, &group, generation, member))
    };
    assert_eq!(told(&mut client, &mut stage), [0, 22, 25, 22, 25, 0], "CompletingRebalance");
    sync(&mut client, &group, "consumer", &member);
    assert_eq!(told(&mut client, &mut stage), [0, 22, 25, 22, 25, 0], "Stable");
    leave(&mut client, &group, &member);
    let empty =
        [(1, &member), (-1, &stranger)].map(|(generation, member)| stage(&mut client, &group, generation, member));
    assert_eq!(empty, [25, 0], "Empty");
}

#[test]
fn a_coordinator_is_found_for_any_group() {
    let broker = Broker::start();
    let mut client = broker.connect();
    let mut find = |key: StrBytes, key_type: i8, version: i16| {
        let request = m::FindCoordinatorRequest::default();
        let request = if version >= 1 { request.with_key_type(key_type) } else { request };
        let request = if version >= 4 { request.with_coordinator_keys(vec![key]) } else { request.with_key(key) };
        let answer = client.ask(&request, version).expect("an answer");
        answer.coordinators.first().map_or(answer.error_code, |found| found.error_code)
    };
    for version in 0..=6 {
        assert_eq!(find(fresh("group"), 0, version), 0, "v{version}");
        assert_eq!(find(StrBytes::default(), 0, version), 0, "v{version}");
        if version >= 1 {
            assert_eq!(find(fresh("id"), 1, version), 0, "v{version}");
            assert_eq!(find(fresh("id"), 9, version), 42, "v{version}");
        }
    }
    // From v4, one request can name many keys, and each gets its own result.
    for (version, key_type, code) in [(4, 0, 0), (4, 1, 0), (6, 0, 0), (6, 1, 0), (6, 9, 42)] {
        let keys: Vec<StrBytes> = (0..20).map(|_| fresh("key")).collect();
        let request = m::FindCoordinatorRequest::default().with_key_type(key_type).with_coordinator_keys(keys.clone());
        let found = client.ask(&request, version).expect("an answer").coordinators;
        assert!(found.iter().all(|found| found.error_code == code && (code != 0 || found.port > 0)), "v{version}");
        assert_eq!(found.into_iter().map(|found| found.key).collect::<Vec<_>>(), keys, "v{version}");
    }
}
