//! Tests what each response version carries, and which groups are listed.

use kafka_protocol::protocol::{Decodable, Encodable};

use super::*;
use crate::state::Machine;
use crate::state::command::{Command, Entry, GroupOffsets, NewTopic, OffsetWrite};
use crate::types::{LogIndex, Offset, Term, TopicId};

/// The body as a client of that version reads it.
fn read<R: Decodable + Encodable>(response: &R, version: i16) -> R {
    let mut body = crate::api::whole(&encode(response, version));
    let read = R::decode(&mut body, version).unwrap();
    assert!(body.is_empty(), "v{version} leaves {} bytes", body.len());
    read
}

/// Groups that have committed something.
fn offsets(groups: &[&str]) -> GroupOffsetsTable {
    let mut machine = Machine::default();
    let topic = TopicId([1; 16]);
    let create = NewTopic { id: topic, name: "t".into(), partitions: 1, configs: Vec::new() };
    let commit = |group: &&str| {
        let of = TopicPartition { topic, partition: 0 };
        let write = OffsetWrite { of, offset: Offset(1), leader_epoch: -1, metadata: String::new() };
        Command::OffsetCommit(GroupOffsets { group: (*group).to_owned(), offsets: vec![write] })
    };
    let commands = std::iter::once(Command::CreateTopics(vec![create])).chain(groups.iter().map(commit));
    for (index, command) in (1..).zip(commands) {
        machine.apply(LogIndex(index), Term(1), &Entry { now_ms: 1, command });
    }
    machine.group_offsets().clone()
}

fn group(id: &str, state: &'static str, protocol_type: &str) -> ListedGroup {
    ListedGroup { id: id.into(), state, protocol_type: protocol_type.into(), of_consumers: false }
}

fn filter(states: &[&str], types: &[&str]) -> Filter {
    let words = |words: &[&str]| words.iter().map(|word| wire(word)).collect();
    Filter::of(&ListGroupsRequest::default().with_states_filter(words(states)).with_types_filter(words(types)))
}

/// Ids and states of what is listed.
fn ids(filter: &Filter) -> Vec<(String, String)> {
    let newer = ListedGroup { of_consumers: true, ..group("newer", "Assigning", "consumer") };
    let led = vec![group("both", "Stable", "consumer"), group("joining", "PreparingRebalance", "connect"), newer];
    let listed = listed(led, &offsets(&["both", "only-offsets"]), filter, 5);
    listed.into_iter().map(|group| (group.group_id.to_string(), group.group_state.to_string())).collect()
}

#[test]
fn list_groups_lists_each_group_once_whether_it_has_members_or_offsets() {
    let pair = |(id, state): (&str, &str)| (id.to_owned(), state.to_owned());
    let classic = [("both", "Stable"), ("joining", "PreparingRebalance"), ("only-offsets", "Empty")].map(pair);
    let newer = pair(("newer", "Assigning"));
    let all = [&classic[..2], std::slice::from_ref(&newer), &classic[2..]].concat();
    assert_eq!(ids(&filter(&[], &[])), all);
    assert_eq!(ids(&filter(&["EMPTY"], &[])), classic[2..]);
    assert_eq!(ids(&filter(&[" preparingrebalance ", "Stable"], &[])), all[..2]);
    assert_eq!(ids(&filter(&["Asleep"], &[])), []);
    assert_eq!(ids(&filter(&[], &["Classic"])), classic);
    assert_eq!(ids(&filter(&[], &["consumer", "classic"])), all);
    assert_eq!(ids(&filter(&[], &["Consumer"])), [newer]);
    assert_eq!(ids(&filter(&[], &["nothing known"])), []);
}

#[test]
fn a_list_groups_response_round_trips_in_every_version() {
    for version in 0..=5 {
        let led = vec![group("g", "Stable", "consumer")];
        let groups = listed(led, &offsets(&[]), &filter(&[], &[]), version);
        let read = read(&ListGroupsResponse::default().with_groups(groups), version);
        let group = &read.groups[0];
        assert_eq!((&**group.group_id, &*group.protocol_type), ("g", "consumer"));
        assert_eq!(&*group.group_state, if version >= 4 { "Stable" } else { "" });
        assert_eq!(&*group.group_type, if version >= 5 { "classic" } else { "" });
    }
}

#[test]
fn a_describe_groups_response_round_trips_in_every_version() {
    let member = DescribedMember {
        id: "m".into(),
        instance_id: Some("i".into()),
        client_id: "app".into(),
        host: "/127.0.0.1".into(),
        metadata: "subscription".into(),
        assignment: "all".into(),
    };
    let group = DescribedGroup {
        state: "Stable",
        protocol_type: "consumer".into(),
        protocol_name: "range".into(),
        members: vec![member],
    };
    for version in 0..=6 {
        let operations = (version >= 3).then_some(GROUP_OPERATIONS);
        let groups = vec![described(GroupId(wire("g")), Some(group.clone()), operations, version)];
        let read = read(&DescribeGroupsResponse::default().with_groups(groups), version).groups.remove(0);
        assert_eq!((read.error_code, &*read.group_state, &*read.protocol_data), (0, "Stable", "range"));
        assert_eq!(read.authorized_operations, operations.unwrap_or(i32::MIN));
        let member = &read.members[0];
        assert_eq!((&*member.member_id, &*member.client_host), ("m", "/127.0.0.1"));
        assert_eq!(member.group_instance_id.as_deref(), (version >= 4).then_some("i"));
        assert_eq!((&member.member_metadata[..], &member.member_assignment[..]), (&b"subscription"[..], &b"all"[..]));
    }
}

#[test]
fn describe_groups_reports_an_unknown_group_as_dead_and_from_v6_as_group_id_not_found() {
    for version in 0..=6 {
        let groups = vec![described(GroupId(wire("g")), None, None, version)];
        let read = read(&DescribeGroupsResponse::default().with_groups(groups), version).groups.remove(0);
        let expected = if version >= 6 { (69, Some("Group g not found.")) } else { (0, None) };
        assert_eq!((read.error_code, read.error_message.as_deref()), expected);
        assert_eq!((&*read.group_state, read.members.len()), ("Dead", 0));
    }
}

#[test]
fn a_duplicate_group_id_in_an_admin_request_is_answered_once() {
    let named = ["b", "a", "b"].map(|id| GroupId(wire(id)));
    assert_eq!(each_once(named.to_vec()), [named[0].clone(), named[1].clone()]);
}

#[test]
fn offset_delete_reports_errors_per_partition() {
    let topic = |name: &'static str, parts: &[i32]| {
        let part = |index: &i32| {
            kafka_protocol::messages::offset_delete_request::OffsetDeleteRequestPartition::default()
                .with_partition_index(*index)
        };
        let name = kafka_protocol::messages::TopicName(StrBytes::from_static_str(name));
        OffsetDeleteRequestTopic::default().with_name(name).with_partitions(parts.iter().map(part).collect())
    };
    let at = |partition| Some(TopicPartition { topic: TopicId([1; 16]), partition });
    let found = [at(0), None, at(1), None];
    let results = vec![Ok(()), Err(Refusal::GroupSubscribedToTopic)];
    let code = |refusal| match refusal {
        Refusal::UnknownTopicOrPartition => 3,
        Refusal::GroupSubscribedToTopic => 86,
        other => panic!("{other:?}"),
    };
    let response = offsets_deleted(vec![topic("t", &[0, 9, 1]), topic("none", &[0])], &found, results, code);
    let response = read(&response, 0);
    let codes = response.topics.iter().flat_map(|topic| &topic.partitions);
    let codes: Vec<_> = codes.map(|part| (part.partition_index, part.error_code)).collect();
    assert_eq!(codes, [(0, 0), (9, 3), (1, 86), (0, 3)]);
}
