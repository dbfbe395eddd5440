//! ListGroups, DescribeGroups, DeleteGroups and OffsetDelete, in every version and group state.

use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::protocol::StrBytes;

use super::client::{Client, fresh};
use super::harness::{Broker, Cluster, until};
use super::members::{commit, first_member, group, join, leave, subscription, sync};

/// The partitions of which a group has offsets.
fn committed(client: &mut Client, group: &m::GroupId) -> Vec<(m::TopicName, i32)> {
    let asked = m::offset_fetch_request::OffsetFetchRequestGroup::default().with_group_id(group.clone());
    let request = m::OffsetFetchRequest::default().with_groups(vec![asked.with_topics(None)]);
    let answer = client.ask(&request, 8).expect("an answer").groups.remove(0);
    assert_eq!(answer.error_code, 0);
    let topics = answer.topics.into_iter();
    let mut parts: Vec<_> = topics
        .flat_map(|topic| topic.partitions.into_iter().map(move |part| (topic.name.clone(), part.partition_index)))
        .collect();
    parts.sort();
    parts
}

fn listed(
    client: &mut Client,
    group: &m::GroupId,
    states: &[&str],
    types: &[&str],
    version: i16,
) -> Option<ListedGroup> {
    let words = |words: &[&str]| words.iter().map(|word| StrBytes::from_string((*word).to_owned())).collect();
    let mut request = m::ListGroupsRequest::default();
    if version >= 4 {
        request.states_filter = words(states);
    }
    if version >= 5 {
        request.types_filter = words(types);
    }
    let answer = client.ask(&request, version).expect("an answer");
    assert_eq!(answer.error_code, 0);
    let mut found: Vec<_> = answer.groups.into_iter().filter(|listed| listed.group_id == *group).collect();
    assert!(found.len() <= 1, "once at the most");
    found.pop()
}

fn describe(client: &mut Client, group: &m::GroupId, version: i16) -> DescribedGroup {
    let request = m::DescribeGroupsRequest::default().with_groups(vec![group.clone()]);
    let request = request.with_include_authorized_operations(version >= 3);
    let mut answer = client.ask(&request, version).expect("an answer");
    assert_eq!(answer.groups.len(), 1);
    answer.groups.remove(0)
}

fn delete(client: &mut Client, groups: &[&m::GroupId], version: i16) -> Vec<(m::GroupId, i16)> {
    let named = groups.iter().map(|group| (*group).clone()).collect();
    let answer = client.ask(&m::DeleteGroupsRequest::default().with_groups_names(named), version).expect("an answer");
    answer.results.into_iter().map(|result| (result.group_id, result.error_code)).collect()
}

/// The code of the answer, and of each partition by topic.
fn delete_offsets(client: &mut Client, group: &m::GroupId, parts: &[(&m::TopicName, i32)]) -> (i16, Vec<(i32, i16)>) {
    use m::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
    let topic = |(name, partition): &(&m::TopicName, i32)| {
        let part = OffsetDeleteRequestPartition::default().with_partition_index(*partition);
        OffsetDeleteRequestTopic::default().with_name((*name).clone()).with_partitions(vec![part])
    };
    let request = m::OffsetDeleteRequest::default().with_group_id(group.clone());
    let answer = client.ask(&request.with_topics(parts.iter().map(topic).collect()), 0).expect("an answer");
    let told = |name: &m::TopicName, partition: i32| {
        let topic = answer.topics.iter().find(|topic| topic.name == *name)?;
        let part = topic.partitions.iter().find(|part| part.partition_index == partition)?;
        Some((partition, part.error_code))
    };
    (answer.error_code, parts.iter().filter_map(|(name, partition)| told(name, *partition)).collect())
}

#[test]
fn a_group_is_listed_and_described_in_each_of_its_states() {
    let broker = Broker::start();
    let (topic, group, mut client) = (broker.topic(1), group(), broker.connect());
    let instance = fresh("instance");
    let metadata = subscription(&[&topic]);
    for version in 0..=6 {
        let dead = describe(&mut client, &group, version);
        let told = format!("Group {} not found.", &**group);
        let error = if version >= 6 { (69, Some(told)) } else { (0, None) };
        assert_eq!((dead.error_code, dead.error_message.as_deref().map(str::to_owned)), error, "v{version}");
        assert_eq!((&*dead.group_state, &*dead.protocol_type, dead.members.len()), ("Dead", "", 0), "v{version}");
        let operations = if (3..6).contains(&version) { OPERATIONS } else { i32::MIN };
        assert_eq!(dead.authorized_operations, operations, "v{version}");
    }
    assert_eq!(listed(&mut client, &group, &[], &[], 5), None);

    let member = first_member(&mut client, &group, "consumer", &metadata, Some(&instance));
    let joined = describe(&mut client, &group, 6);
    assert_eq!(
        (&*joined.group_state, &*joined.protocol_type, &*joined.protocol_data),
        ("CompletingRebalance", "consumer", "")
    );
    assert_eq!((joined.members.len(), &joined.members[0].member_metadata[..]), (1, &b""[..]));

    sync(&mut client, &group, "consumer", &member);
    for version in 0..=6 {
        let stable = describe(&mut client, &group, version);
        assert_eq!((stable.error_code, &*stable.group_state), (0, "Stable"), "v{version}");
        assert_eq!((&*stable.protocol_type, &*stable.protocol_data), ("consumer", "range"), "v{version}");
        assert_eq!(stable.authorized_operations, if version >= 3 { OPERATIONS } else { i32::MIN }, "v{version}");
        let only = &stable.members[0];
        assert_eq!((&only.member_id, &*only.client_id, &*only.client_host), (&member, "wire", "/127.0.0.1"));
        assert_eq!(only.group_instance_id, (version >= 4).then(|| instance.clone()), "v{version}");
        assert_eq!((&only.member_metadata, &only.member_assignment[..]), (&metadata, &b"all of it"[..]));
    }
    for version in 0..=5 {
        let found = listed(&mut client, &group, &[], &[], version).expect("it is there");
        assert_eq!(&*found.protocol_type, "consumer", "v{version}");
        assert_eq!(&*found.group_state, if version >= 4 { "Stable" } else { "" }, "v{version}");
        assert_eq!(&*found.group_type, if version >= 5 { "classic" } else { "" }, "v{version}");
    }

    // A second member: the first has not joined again yet, so the group prepares.
    let mut other = broker.connect();
    let id = other.ask(&join(&group, "consumer", &metadata, &StrBytes::default()), 9).expect("an answer");
    assert_eq!(id.error_code, 79);
    other.send(&join(&group, "consumer", &metadata, &id.member_id), 9);
    until("the rebalance has begun", || &*describe(&mut client, &group, 5).group_state == "PreparingRebalance");
    let preparing = describe(&mut client, &group, 5);
    assert_eq!((preparing.members.len(), &*preparing.protocol_data), (2, ""));
    assert_eq!(&*listed(&mut client, &group, &[], &[], 5).expect("it is there").group_state, "PreparingRebalance");
    let mut third = broker.connect();
    leave(&mut third, &group, &member);
    leave(&mut third, &group, &id.member_id);
    let empty = describe(&mut client, &group, 6);
    assert_eq!((&*empty.group_state, &*empty.protocol_type, empty.members.len()), ("Empty", "consumer", 0));
    assert_eq!(&*listed(&mut client, &group, &[], &[], 5).expect("it is there").group_state, "Empty");
}

/// READ, DELETE, DESCRIBE, DESCRIBE_CONFIGS and ALTER_CONFIGS.
const OPERATIONS: i32 = 3400;

#[test]
fn list_groups_filters_ignore_case_and_unknown_values_match_nothing() {
    let broker = Broker::start();
    let (topic, group, mut client) = (broker.topic(1), group(), broker.connect());
    assert_eq!(commit(&mut client, &group, &topic, 0), 0);
    let found = listed(&mut client, &group, &[], &[], 5).expect("it is there");
    assert_eq!((&*found.protocol_type, &*found.group_state), ("", "Empty"), "who only commits is of no type");
    assert_eq!(
        (&*describe(&mut client, &group, 6).group_state, describe(&mut client, &group, 6).error_code),
        ("Empty", 0)
    );
    let mut there = |states: &[&str], types: &[&str]| listed(&mut client, &group, states, types, 5).is_some();
    assert!(there(&["empty"], &[]) && there(&["Stable", " EMPTY "], &[]));
    assert!(!there(&["Stable"], &[]) && !there(&["Assigning"], &[]) && !there(&[""], &[]));
    assert!(there(&[], &["Classic"]) && there(&[], &["consumer", "classic"]));
    assert!(!there(&[], &["consumer"]) && !there(&[], &["simple"]) && !there(&[], &[""]) && !there(&[], &[" classic"]));
    assert!(!there(&["Empty"], &["consumer"]));
}

#[test]
fn a_group_is_deleted_with_its_offsets_once_it_is_empty() {
    let mut broker = Broker::start();
    let (topic, group, mut client) = (broker.topic(2), group(), broker.connect());
    let unknown = super::members::group();
    assert_eq!(commit(&mut client, &group, &topic, 0), 0);
    let member = first_member(&mut client, &group, "consumer", &subscription(&[&topic]), None);
    assert_eq!(delete(&mut client, &[&group], 2), [(group.clone(), 68)], "CompletingRebalance");
    sync(&mut client, &group, "consumer", &member);
    for version in 0..=2 {
        assert_eq!(delete(&mut client, &[&group], version), [(group.clone(), 68)], "v{version}");
        assert_eq!(delete(&mut client, &[&unknown], version), [(unknown.clone(), 69)], "v{version}");
    }
    assert_eq!(committed(&mut client, &group), [(topic.clone(), 0)]);
    leave(&mut client, &group, &member);
    let mut codes = delete(&mut client, &[&group, &unknown, &group], 1);
    codes.sort();
    assert_eq!(codes, [(group.clone(), 0), (unknown, 69)], "who is named twice is answered once");
    assert_eq!(committed(&mut client, &group), []);
    assert_eq!(listed(&mut client, &group, &[], &[], 5), None);
    assert_eq!(&*describe(&mut client, &group, 5).group_state, "Dead");
    assert_eq!(delete(&mut client, &[&group], 2), [(group.clone(), 69)]);
    // A group that only stores offsets, and what a crash leaves of it.
    assert_eq!(commit(&mut client, &group, &topic, 1), 0);
    assert_eq!(delete(&mut client, &[&group], 2), [(group.clone(), 0)]);
    if broker.restart() {
        assert_eq!(committed(&mut broker.connect(), &group), []);
    }
}

#[test]
fn offset_delete_refuses_topics_that_the_group_subscribes_to() {
    let broker = Broker::start();
    let (read, other, mut client) = (broker.topic(2), broker.topic(1), broker.connect());
    let (group, connect, nowhere) = (group(), group(), m::TopicName(fresh("nowhere")));
    assert_eq!(delete_offsets(&mut client, &group, &[(&read, 0)]), (69, vec![]), "unknown");
    assert_eq!(delete_offsets(&mut client, &m::GroupId::default(), &[(&read, 0)]), (24, vec![]));
    assert_eq!(delete_offsets(&mut client, &group, &[(&nowhere, 0)]), (69, vec![]), "the group is looked at first");
    for partition in [0, 1] {
        assert_eq!(commit(&mut client, &group, &read, partition), 0);
    }
    assert_eq!(commit(&mut client, &group, &other, 0), 0);
    // Without members, anything; a partition that does not exist is told.
    assert_eq!(delete_offsets(&mut client, &group, &[(&read, 1), (&nowhere, 7)]), (0, vec![(1, 0), (7, 3)]));
    assert_eq!(delete_offsets(&mut client, &group, &[(&read, 9)]), (0, vec![(9, 3)]));
    assert_eq!(committed(&mut client, &group).len(), 2);

    let member = first_member(&mut client, &group, "consumer", &subscription(&[&read]), None);
    assert_eq!(delete_offsets(&mut client, &group, &[(&read, 0)]), (0, vec![(0, 86)]), "CompletingRebalance");
    sync(&mut client, &group, "consumer", &member);
    assert_eq!(delete_offsets(&mut client, &group, &[(&read, 0), (&other, 0)]), (0, vec![(0, 86), (0, 0)]));
    assert_eq!(committed(&mut client, &group), [(read.clone(), 0)]);
    leave(&mut client, &group, &member);
    assert_eq!(delete_offsets(&mut client, &group, &[(&read, 0)]), (0, vec![(0, 0)]));
    assert_eq!(committed(&mut client, &group), []);

    // Consumers whose words nobody understands might read anything; of others it is not even asked.
    let member = first_member(&mut client, &connect, "connect", &Bytes::from_static(b"?"), None);
    assert_eq!(delete_offsets(&mut client, &connect, &[(&read, 0)]), (68, vec![]));
    leave(&mut client, &connect, &member);
    let odd = super::members::group();
    first_member(&mut client, &odd, "consumer", &Bytes::from_static(b"?"), None);
    assert_eq!(delete_offsets(&mut client, &odd, &[(&other, 0)]), (0, vec![(0, 86)]));
}

#[test]
fn the_leader_lists_all_groups_and_a_deletion_survives_failover() {
    let Some(mut cluster) = Cluster::start(&[]) else { return };
    let (topic, kept, gone) = (cluster.topic_by(1), group(), group());
    let list = |client: &mut Client| {
        let answer = client.ask(&m::ListGroupsRequest::default(), 5).expect("an answer");
        let mut groups: Vec<_> = answer.groups.into_iter().map(|group| group.group_id).collect();
        groups.sort();
        (answer.error_code, groups)
    };
    let leader = cluster.while_led(|leader| {
        let mut client = cluster.connect(leader).expect("it serves");
        for group in [&kept, &gone] {
            assert_eq!(commit(&mut client, group, &topic, 0), 0);
        }
        let all = [kept.clone(), gone.clone()].into_iter().collect::<std::collections::BTreeSet<_>>();
        assert_eq!(list(&mut client), (0, all.into_iter().collect()));
        cluster.await_applied();
        for follower in (1..=3).filter(|node| *node != leader) {
            let mut other = cluster.connect(follower).expect("it serves");
            assert_eq!(list(&mut other), (0, vec![]), "clients join the answers of all brokers");
            assert_eq!(describe(&mut other, &kept, 6).error_code, 16);
            assert_eq!(delete(&mut other, &[&kept], 2), [(kept.clone(), 16)]);
            assert_eq!(delete_offsets(&mut other, &kept, &[(&topic, 0)]), (16, vec![]));
        }
        assert_eq!(delete(&mut client, &[&gone], 2), [(gone.clone(), 0)]);
        leader
    });
    cluster.kill(leader);
    cluster.while_led(|next| {
        let mut next = cluster.connect(next).expect("it serves");
        assert_eq!(list(&mut next), (0, vec![kept.clone()]));
        assert_eq!(committed(&mut next, &gone), []);
        assert_eq!(&*describe(&mut next, &kept, 6).group_state, "Empty");
    });
}
