//! Heartbeats, and the requests that list, describe, reset and delete share groups.

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages as m;
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;

use super::worker::{ACCEPT, attempts, joining};
use super::{Queue, group_id};
use crate::client::Client;
use crate::harness::Broker;
use crate::members::commit;
use crate::requests::{name, text};

/// Returns the id, the type, the protocol type and the state of each group of a type.
fn list(client: &mut Client, kind: &str) -> Vec<String> {
    let listed = client.ask(&m::ListGroupsRequest::default().with_types_filter(vec![text(kind)]), 5).unwrap().groups;
    listed
        .iter()
        .map(|it| format!("{} {} {} {}", it.group_id.0, it.group_type, it.protocol_type, it.group_state))
        .collect()
}

fn delete_offsets(client: &mut Client, group: &str, topic: &str) -> i16 {
    let topics = vec![DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(name(topic))];
    let request = m::DeleteShareGroupOffsetsRequest::default().with_group_id(group_id(group)).with_topics(topics);
    let response = client.ask(&request, 0).unwrap();
    response.responses.first().map_or(response.error_code, |topic| topic.error_code)
}

fn delete_groups(client: &mut Client, groups: &[&str]) -> Vec<i16> {
    let request = m::DeleteGroupsRequest::default().with_groups_names(groups.iter().map(|it| group_id(it)).collect());
    client.ask(&request, 2).unwrap().results.iter().map(|result| result.error_code).collect()
}

#[test]
fn a_heartbeat_assigns_every_partition_or_names_its_fault() {
    let Some(broker) = Broker::own(&["group.share.max.size=2"]) else { return };
    let mut queue = Queue::on(&broker, broker.topic(3), &[]);
    let (mut first, second) = (queue.worker(), queue.worker());
    assert_eq!((&first.partitions, &second.partitions), (&vec![0, 1, 2], &vec![0, 1, 2]));
    let steady = first.heartbeat();
    assert_eq!((steady.error_code, steady.heartbeat_interval_ms, steady.assignment), (0, 5_000, None));
    assert_eq!(commit(&mut queue.client, &group_id("consumers"), &queue.topic, 0), 0);
    let new = || joining(&queue.group, &queue.topic);
    for (request, error) in [
        (new().with_group_id(group_id(" ")), E::InvalidRequest),
        (new().with_member_id(text("")), E::InvalidRequest),
        (new().with_rack_id(Some(text(""))), E::InvalidRequest),
        (new().with_subscribed_topic_names(None), E::InvalidRequest),
        (new().with_member_epoch(-2), E::InvalidRequest),
        (new().with_member_epoch(1), E::UnknownMemberId),
        (new().with_member_epoch(-1), E::UnknownMemberId),
        (new().with_member_epoch(1).with_group_id(group_id("unknown")), E::UnknownMemberId),
        (new().with_member_epoch(99).with_member_id(first.member.clone()), E::FencedMemberEpoch),
        (new().with_group_id(group_id("consumers")), E::GroupIdNotFound),
        (new(), E::GroupMaxSizeReached),
    ] {
        assert_eq!(queue.client.ask(&request, 1).unwrap().error_code, error.code(), "{request:?}");
    }
    assert_eq!(commit(&mut queue.client, &first.group, &queue.topic, 0), E::GroupIdNotFound.code());

    assert_eq!(queue.client.delete_topic(&queue.topic), 0);
    assert_eq!(first.heartbeat().assignment.unwrap().topic_partitions, []);
    queue.client.create_with(&queue.topic, &[]);
    let assigned = first.heartbeat().assignment.unwrap().topic_partitions.remove(0);
    assert_eq!((assigned.topic_id, assigned.partitions), (broker.topic_id(&queue.topic), vec![0]));
}

#[test]
fn a_share_group_is_listed_and_described_with_its_members_and_offsets() {
    let Some(broker) = Broker::own(&[]) else { return };
    let mut queue = Queue::on(&broker, broker.topic(2), &[]);
    assert!(list(&mut queue.client, "share").is_empty(), "settings alone make no group");
    queue.add(3);
    let mut worker = queue.worker();
    worker.take(1);
    worker.ack(0..=0, ACCEPT);
    let Queue { mut client, group, topic, .. } = queue;
    assert_eq!(list(&mut client, "Share"), [format!("{group} share share Stable")]);
    assert!(list(&mut client, "consumer").is_empty());

    let ids = [&*group, "unknown", "", &*group].map(group_id);
    let groups = client.ask(&m::ShareGroupDescribeRequest::default().with_group_ids(ids.to_vec()), 1).unwrap().groups;
    assert!(groups.iter().map(|it| it.error_code).eq([0, E::GroupIdNotFound.code(), E::InvalidGroupId.code()]));
    let [member] = &groups[0].members[..] else { panic!("{groups:?}") };
    assert_eq!((&member.member_id, &*member.client_id, &*groups[0].group_state), (&worker.member, "wire", "Stable"));
    let assigned = &member.assignment.topic_partitions[0];
    assert_eq!((&assigned.topic_name, assigned.topic_id, &assigned.partitions), (&topic, worker.topic_id, &vec![0, 1]));

    let all = ids.map(|id| DescribeShareGroupOffsetsRequestGroup::default().with_group_id(id).with_topics(None));
    let groups = client.ask(&m::DescribeShareGroupOffsetsRequest::default().with_groups(all.into()), 0).unwrap().groups;
    assert!(groups.iter().map(|it| (it.error_code, it.topics.len())).eq([
        (0, 1),
        (0, 0),
        (E::InvalidGroupId.code(), 0)
    ]));
    assert!(groups[0].topics[0].partitions.iter().map(|it| (it.partition_index, it.start_offset)).eq([(0, 1), (1, 0)]));
    assert_eq!(client.start_and_lag(&group, &topic), (1, 2));
    for (group, topic, partition) in [("unknown", topic.as_str(), 0), (&group, "unknown", 0), (&group, &topic, -1)] {
        assert_eq!(client.queue_offsets(group, topic, partition), Ok((-1, -1)));
    }
    worker.leave();
    assert_eq!(list(&mut client, "share"), [format!("{group} share share Empty")]);
}

#[test]
fn only_an_empty_share_group_is_reset_or_deleted() {
    let Some(broker) = Broker::own(&[]) else { return };
    let (mut queue, client) = (Queue::new(&broker, &[]), &mut broker.connect());
    let (group, topic) = (&*queue.group.clone(), &*queue.topic.to_string());
    queue.add(3);
    let mut worker = queue.worker();
    worker.take(3);
    worker.ack(2..=2, ACCEPT);
    let codes = [
        client.reset_queue(group, topic, 0, 0),
        delete_offsets(client, group, topic),
        delete_groups(client, &[group])[0],
    ];
    assert_eq!(codes, [E::NonEmptyGroup.code(); 3]);
    worker.leave();

    assert_eq!(commit(client, &group_id("consumers"), &queue.topic, 0), 0);
    for (group, topic, error) in [
        ("", topic, E::InvalidGroupId),
        ("consumers", topic, E::GroupIdNotFound),
        (group, "unknown", E::UnknownTopicOrPartition),
    ] {
        assert_eq!([client.reset_queue(group, topic, 0, 0), delete_offsets(client, group, topic)], [error.code(); 2]);
    }
    assert_eq!(client.reset_queue(group, topic, 1, 0), E::UnknownTopicOrPartition.code());
    // A reset forgets settlements and failures.
    for (start, expected) in [(1, &[(1, 1), (2, 1)][..]), (i64::MAX, &[]), (-1, &[(0, 1), (1, 1), (2, 1)])] {
        assert_eq!(client.reset_queue(group, topic, 0, start), 0);
        let mut worker = queue.worker();
        assert_eq!(attempts(&worker.poll(10, 0)), expected);
        assert_eq!(queue.start_and_lag().1, expected.len() as i64);
        worker.leave();
    }
    assert_eq!((delete_offsets(client, group, topic), queue.start_and_lag()), (0, (-1, -1)));
    assert_eq!(delete_offsets(client, "new", topic), E::GroupIdNotFound.code());
    assert_eq!((client.reset_queue("new", topic, 0, 2), client.start_and_lag("new", topic)), (0, (2, 1)));
    assert_eq!(delete_groups(client, &[group, "unknown", "new", "consumers"]), [0, E::GroupIdNotFound.code(), 0, 0]);
    assert!(list(client, "share").is_empty());
    assert_eq!(commit(client, &group_id(group), &queue.topic, 0), 0, "the id is free for consumers");
}
