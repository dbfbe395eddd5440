use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions as Owned;
use kafka_protocol::protocol::{Decodable, Encodable};

use super::*;

fn joining() -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(wire("g")))
        .with_member_id(wire("m"))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_names(Some(vec![TopicName(wire("t"))]))
        .with_topic_partitions(Some(Vec::new()))
}

fn code(request: &ConsumerGroupHeartbeatRequest, version: i16) -> i16 {
    checked(request, version).map_or_else(|(error, _)| error.code(), |_| 0)
}

#[test]
fn an_invalid_consumer_group_heartbeat_gets_kafkas_error_code() {
    let (invalid, away) = (42, || joining().with_member_epoch(-2));
    let owned = Owned::default().with_partitions(vec![0]);
    let cases = [
        (joining(), 0),
        (joining().with_group_id(GroupId::default()), invalid),
        (joining().with_instance_id(Some(wire(" "))), invalid),
        (joining().with_rack_id(Some(wire(""))), invalid),
        (joining().with_rebalance_timeout_ms(-1), invalid),
        (joining().with_subscribed_topic_names(None), invalid),
        (joining().with_topic_partitions(None), invalid),
        (joining().with_topic_partitions(Some(vec![owned.clone()])), invalid),
        (joining().with_topic_partitions(Some(vec![owned])).with_member_epoch(3), 0),
        (away(), invalid),
        (away().with_instance_id(Some(wire("i"))), 0),
        (joining().with_member_epoch(-3), invalid),
        (joining().with_member_epoch(7).with_member_id(wire("")), invalid),
        (joining().with_server_assignor(Some(wire("sticky"))), 112),
        (joining().with_server_assignor(Some(wire("range"))), 0),
    ];
    for (request, expected) in cases {
        assert_eq!(code(&request, 1), expected, "{request:?}");
        assert_eq!(code(&request, 0), expected, "{request:?}");
    }
    let nameless = joining().with_member_id(wire(""));
    assert_eq!(code(&nameless, 1), invalid, "KIP-1082: the client names itself");
    let named = checked(&nameless, 0).unwrap();
    assert!(!named.member_id.is_empty());
    assert_ne!(named.member_id, checked(&nameless, 0).unwrap().member_id);
}

#[test]
fn a_subscription_pattern_matches_whole_names_and_its_memory_is_counted() {
    let of = |text: &str| checked(&joining().with_subscribed_topic_regex(Some(wire(text))), 1).map(|beat| beat.pattern);
    let small = of("orders|payments").unwrap().unwrap();
    assert!(small.regex.is_match("orders") && !small.regex.is_match("orders2") && !small.regex.is_match("my-payments"));
    assert_eq!(small.bytes, PATTERN_BYTES[0]);
    assert!(of(r"\w{1000}").unwrap().unwrap().bytes > PATTERN_BYTES[0]);
    assert!(!of("").unwrap().unwrap().regex.is_match("t"), "an empty one is none");
    for wrong in ["(", "a)(?:b", r"\w{100000}"] {
        assert_eq!(of(wrong).unwrap_err().0.code(), 128, "{wrong}");
    }
}

fn of(topic: u8, partition: i32) -> TopicPartition {
    TopicPartition { topic: TopicId([topic; 16]), partition }
}

#[test]
fn a_heartbeat_response_groups_the_assignment_by_topic_and_omits_an_unchanged_one() {
    let assignment = Some(vec![of(1, 0), of(1, 2), of(2, 1)]);
    let status =
        ConsumerGroupStatus { member_id: "m".into(), member_epoch: 4, heartbeat_interval_ms: 5_000, assignment };
    for version in 0..=1 {
        let mut body = bytes::BytesMut::new();
        heartbeat_response(status.clone()).encode(&mut body, version).unwrap();
        let read = ConsumerGroupHeartbeatResponse::decode(&mut body.freeze(), version).unwrap();
        assert_eq!((read.error_code, read.member_epoch, read.heartbeat_interval_ms), (0, 4, 5_000));
        let topics = read.assignment.unwrap().topic_partitions;
        let topics: Vec<_> =
            topics.into_iter().map(|topic| (topic.topic_id.into_bytes()[0], topic.partitions)).collect();
        assert_eq!(topics, [(1, vec![0, 2]), (2, vec![1])]);
    }
    assert_eq!(heartbeat_response(ConsumerGroupStatus { assignment: None, ..status }).assignment, None);
}

#[test]
fn a_consumer_group_describe_response_round_trips_in_every_version() {
    let member = DescribedConsumer {
        id: "m".into(),
        instance_id: None,
        rack_id: Some("r".into()),
        client_id: "c".into(),
        host: "/127.0.0.1".into(),
        epoch: 3,
        topics: vec!["t".into()],
        pattern: "".into(),
        assigned: vec![of(1, 0)],
        target: vec![],
        classic: false,
    };
    let group = DescribedConsumerGroup {
        state: "Reconciling",
        epoch: 4,
        assignment_epoch: 4,
        assignor: "uniform",
        members: vec![member.clone(), DescribedConsumer { classic: true, ..member }],
    };
    for version in 0..=1 {
        let out = described(DescribedGroup::default(), group.clone(), &Machine::default(), version);
        let mut body = bytes::BytesMut::new();
        ConsumerGroupDescribeResponse::default().with_groups(vec![out]).encode(&mut body, version).unwrap();
        let read = ConsumerGroupDescribeResponse::decode(&mut body.freeze(), version).unwrap();
        let types: Vec<i8> = read.groups[0].members.iter().map(|member| member.member_type).collect();
        assert_eq!(types, if version == 0 { [-1, -1] } else { [1, 0] });
        assert_eq!(read.groups[0].members[0].assignment.topic_partitions, [], "a topic that is gone is not told");
    }
}
