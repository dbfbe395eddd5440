//! Tests of the Metadata response.

use kafka_protocol::protocol::Decodable;

use super::*;

fn name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

fn by_name(names: &[&str]) -> MetadataRequest {
    let topics = names.iter().map(|topic| MetadataRequestTopic::default().with_name(Some(name(topic))));
    MetadataRequest::default().with_topics(Some(topics.collect()))
}

fn answer(request: &MetadataRequest, version: i16) -> Answer {
    Answer {
        version,
        topic_operations: request.include_topic_authorized_operations,
        cluster_operations: request.include_cluster_authorized_operations,
        wanted: wanted(request, version).expect("allowed at this version"),
    }
}

fn respond(request: &MetadataRequest, version: i16, status: &LogStatus) -> MetadataResponse {
    let machine = sample::machine(&[("a", 2, &[]), ("b", 1, &[])]);
    let seen = ClusterState::new(sample::view(status), status);
    answer(request, version).response(&machine, &seen, &sample::settings(), &BTreeMap::new())
}

fn codes(response: &MetadataResponse) -> Vec<(String, i16)> {
    let one = |topic: &MetadataResponseTopic| {
        (topic.name.as_ref().map_or("-".into(), |name| name.to_string()), topic.error_code)
    };
    response.topics.iter().map(one).collect()
}

#[test]
fn a_metadata_response_round_trips_in_every_version() {
    let mut request = by_name(&["a", "nobody", "not allowed"]);
    request.include_topic_authorized_operations = true;
    request.include_cluster_authorized_operations = true;
    for version in 0..=13 {
        let response = respond(&request, version, &sample::status(3, Some(2)));
        let mut bytes = crate::api::whole(&encode(&response, version));
        let read: MetadataResponse = Decodable::decode(&mut bytes, version).expect("own bytes are read");
        assert!(bytes.is_empty());
        assert_eq!(codes(&read), [("a".into(), 0), ("nobody".into(), 3), ("not allowed".into(), 17)]);
        let partition = &read.topics[0].partitions[1];
        assert_eq!((partition.partition_index, partition.leader_id), (1, BrokerId(2)));
        assert_eq!(partition.isr_nodes, [BrokerId(1), BrokerId(2), BrokerId(3)]);
        assert_eq!(partition.leader_epoch, if version >= 7 { 5 } else { -1 });
        assert_eq!(read.topics[0].topic_id.is_nil(), version < 10);
        let operations = if version >= 8 { 3576 } else { i32::MIN };
        assert_eq!(read.topics[0].topic_authorized_operations, operations);
        let operations = if (8..=10).contains(&version) { 8096 } else { i32::MIN };
        assert_eq!(read.cluster_authorized_operations, operations);
    }
}

#[test]
fn metadata_returns_all_topics_for_a_null_list_and_in_v0_for_an_empty_one() {
    let (null, empty) = (MetadataRequest::default().with_topics(None), by_name(&[]));
    let count = |request, version| respond(request, version, &sample::status(1, Some(1))).topics.len();
    assert_eq!((count(&empty, 0), count(&empty, 1), count(&null, 1)), (2, 0, 2));
}

#[test]
fn metadata_finds_topics_by_id_from_v12() {
    let id = |byte| MetadataRequestTopic::default().with_name(None).with_topic_id(Uuid::from_bytes([byte; 16]));
    let request = MetadataRequest::default().with_topics(Some(vec![id(2), id(9), id(2)]));
    let response = respond(&request, 12, &sample::status(1, Some(1)));
    assert_eq!(codes(&response), [("b".into(), 0), ("-".into(), 100)]);
    assert_eq!(wanted(&request, 11), None, "earlier versions cannot ask so");
    let refused = all_invalid(&request, 11);
    assert_eq!(codes(&refused)[0], (String::new(), 42));
    encode(&refused, 11);
}

#[test]
fn metadata_without_a_leader_returns_leader_not_available() {
    let response = respond(&by_name(&["a"]), 9, &sample::status(3, None));
    assert_eq!(codes(&response), [("a".into(), 0)]);
    let partition = &response.topics[0].partitions[0];
    assert_eq!((partition.error_code, partition.leader_id), (5, BrokerId(-1)));
    assert_eq!(response.controller_id, BrokerId(1), "this node passes on what it is asked");
    let behind = LogStatus { caught_up: false, ..sample::status(3, None) };
    assert_eq!(codes(&respond(&by_name(&["later"]), 9, &behind)), [("later".into(), 5)]);
}

#[test]
fn metadata_auto_creates_only_missing_topics_with_valid_names() {
    let request = by_name(&["a", "new", "bad name", "__consumer_offsets", "new"]);
    let machine = sample::machine(&[("a", 2, &[])]);
    let new = answer(&request, 9).to_create(&machine, &sample::settings());
    assert_eq!(new.iter().map(|topic| (topic.name.as_str(), topic.partitions)).collect::<Vec<_>>(), [("new", 2)]);
}

#[test]
fn an_overloaded_auto_creation_is_retriable_and_a_lost_race_is_no_error() {
    let caller = Caller {
        connection: crate::types::ConnectionId(1),
        software: "".into(),
        client_id: "".into(),
        principal: "User:ANONYMOUS".into(),
        host: "".into(),
    };
    let names = ["x".to_owned(), "y".to_owned()];
    let overloaded = failures(&names, Response::Refused(Refusal::Overloaded), 9, &caller).expect("an answer");
    assert_eq!(overloaded["x"], 5);
    let raced = Response::Topics(vec![Err(Refusal::TopicAlreadyExists), Ok(TopicId([7; 16]))]);
    assert_eq!(failures(&names, raced, 9, &caller), Some(BTreeMap::new()));
    assert_eq!(failures(&names, Response::Close, 9, &caller), None);
}
