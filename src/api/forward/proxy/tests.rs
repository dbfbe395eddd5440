//! Tests a node that relays requests to a real leader behind a socket.

use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use kafka_protocol::messages as m;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{RequestHeader, TransactionalId};
use kafka_protocol::protocol::{Encodable, StrBytes};
use proptest::prelude::*;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::*;
use crate::api::ApiSettings;
use crate::api::cluster::metadata::sample;
use crate::api::tests::hostile::hostile;
use crate::api::tests::standing::{ask, call, frame, name, node};
use crate::config::address::Address;
use crate::log::LogStatus;
use crate::testing::fuzz::{cases, held_by};
use crate::types::records::sample as batches;

/// A leader that serves a socket, and a follower that takes it for the leader, as one of its connections sees it.
async fn cluster(settings: ApiSettings) -> (Api, Api) {
    let leader = node(sample::settings()).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut status = LogStatus { node_id: 1, ..sample::status(3, Some(2)) };
    (status.members[1].host, status.members[1].port) = ("127.0.0.1".into(), listener.local_addr().unwrap().port());
    let (stop, stopping) = watch::channel(false);
    let serving = leader.clone();
    tokio::spawn(async move {
        crate::net::serve_plain(vec![(listener, serving)], crate::net::NetSettings::default(), stopping).await;
        drop(stop);
    });
    let mut follower = node(settings).await;
    follower.cluster = crate::api::view::Cluster::new(follower.log.clone(), follower.settings.proxy);
    follower.cluster.pretended = Some(status);
    (leader, follower.for_connection())
}

fn proxy() -> ApiSettings {
    ApiSettings { proxy: true, ..sample::settings() }
}

fn creating(topic: &'static str) -> m::CreateTopicsRequest {
    let topic = CreatableTopic::default().with_name(name(topic)).with_num_partitions(3).with_replication_factor(1);
    m::CreateTopicsRequest::default().with_topics(vec![topic])
}

fn producing(version: i16, acks: i16, topic: &'static str) -> m::ProduceRequest {
    use m::produce_request::{PartitionProduceData, TopicProduceData};
    let records = batches::batch(1_000, 0, &[(None, Some("value"))]).bytes().clone();
    let data = PartitionProduceData::default().with_index(2).with_records(Some(records));
    let topic = TopicProduceData::default().with_name(name(topic)).with_partition_data(vec![data]);
    let id = (version % 2 == 0).then(|| TransactionalId(StrBytes::from_static_str("id")));
    m::ProduceRequest::default().with_acks(acks).with_topic_data(vec![topic]).with_transactional_id(id)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_forwards_requests_to_the_leader_and_advertises_only_itself() {
    let (leader, follower) = cluster(proxy()).await;
    let created: m::CreateTopicsResponse = ask(&follower, ApiKey::CreateTopics, &creating("far"), 7).await;
    assert_eq!((created.topics[0].error_code, created.topics[0].num_partitions), (0, 3));
    assert!(leader.log.read(|machine| machine.topics().named("far").is_some()));
    for acks in [-1, 0, 1, 0, -1] {
        let request = producing(9, acks, "far");
        if acks != 0 {
            let produced: m::ProduceResponse = ask(&follower, ApiKey::Produce, &request, 9).await;
            assert_eq!(produced.responses[0].partition_responses[0].error_code, 0, "{acks}");
        } else if let Reply::Silent(done) = call(&follower, ApiKey::Produce, &request, 9).reply {
            assert_eq!(done.await, Ok(()));
        } else {
            panic!("acks=0 has no answer");
        }
    }
    for version in [1, 8, 9, 13] {
        let request = m::MetadataRequest::default().with_topics(None);
        let metadata: m::MetadataResponse = ask(&follower, ApiKey::Metadata, &request, version).await;
        let brokers: Vec<_> = metadata.brokers.iter().map(|broker| (broker.node_id.0, broker.host.as_str())).collect();
        assert_eq!((brokers, metadata.controller_id.0), (vec![(1, "host-1")], 1));
        let far = metadata.topics.iter().find(|topic| topic.name == Some(name("far"))).expect("it was created there");
        let part = &far.partitions[2];
        assert_eq!(
            (part.leader_id.0, &part.replica_nodes[..], &part.isr_nodes[..]),
            (1, &[1.into()][..], &[1.into()][..])
        );
    }
    let all = m::DescribeTopicPartitionsRequest::default().with_response_partition_limit(10);
    let described: m::DescribeTopicPartitionsResponse = ask(&follower, ApiKey::DescribeTopicPartitions, &all, 0).await;
    let part =
        &described.topics.iter().find(|topic| topic.name == Some(name("far"))).expect("as in metadata").partitions[2];
    let me = vec![1.into()];
    assert_eq!((part.leader_id.0, &part.replica_nodes, &part.isr_nodes), (1, &me, &me));
    let found: m::FindCoordinatorResponse =
        ask(&follower, ApiKey::FindCoordinator, &m::FindCoordinatorRequest::default(), 3).await;
    assert_eq!((found.error_code, found.node_id.0, found.host.as_str()), (0, 1, "host-1"));
    let cluster: m::DescribeClusterResponse =
        ask(&follower, ApiKey::DescribeCluster, &m::DescribeClusterRequest::default(), 1).await;
    assert_eq!((cluster.brokers.len(), cluster.controller_id.0), (1, 1));
    let ends = leader.log.read(|machine| machine.topics().named("far").unwrap().partitions[2].next_offset);
    assert_eq!(ends.0, 5, "every produce arrived once, those without an answer too");
}

#[tokio::test(flavor = "multi_thread")]
async fn proxy_metadata_lists_only_the_proxy_even_after_waiting_for_an_election() {
    let (_leader, mut follower) = cluster(proxy()).await;
    let _: m::CreateTopicsResponse = ask(&follower, ApiKey::CreateTopics, &creating("far"), 7).await;
    // This node has just started, so it forwards requests that describe topics. A leader is elected during the wait.
    follower.cluster.pretended.as_mut().expect("it pretends to follow").caught_up = false;
    let caller = Arc::new(Caller::this_node());
    let asked = |key: ApiKey, frame: Frame| {
        let body = frame.body().expect("it is whole");
        let row = APIS.iter().find(|row| row.key == key).expect("it is served");
        crate::api::forward::to_leader(&follower, &caller, row, &frame, &body).expect("the leader is asked")
    };
    for version in [1, 12] {
        let request = m::MetadataRequest::default().with_topics(None);
        let Reply::Later(answer) = asked(ApiKey::Metadata, frame(ApiKey::Metadata, &request, version)) else {
            panic!("later")
        };
        let mut body = crate::api::whole(&answer.await.expect("an answer"));
        let metadata = m::MetadataResponse::decode(&mut body, version).expect("without a header");
        let far = metadata.topics.iter().find(|topic| topic.name == Some(name("far"))).expect("it was created there");
        let brokers: Vec<_> = metadata.brokers.iter().map(|broker| broker.host.as_str()).collect();
        assert_eq!((brokers, far.partitions[0].leader_id.0), (vec!["host-1"], 1));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_answers_describe_configs_for_the_broker_id_of_any_member() {
    let (_leader, follower) = cluster(proxy()).await;
    for (id, expected) in [("1", 0), ("2", 0), ("3", 0), ("4", 42), ("02", 42)] {
        let broker = m::describe_configs_request::DescribeConfigsResource::default()
            .with_resource_type(4)
            .with_resource_name(StrBytes::from_static_str(id));
        let request = m::DescribeConfigsRequest::default().with_resources(vec![broker]);
        let told: m::DescribeConfigsResponse = ask(&follower, ApiKey::DescribeConfigs, &request, 4).await;
        assert_eq!(told.results[0].error_code, expected, "{id}");
        let own = told.results[0].configs.iter().find(|config| config.name.as_str() == "node.id");
        assert_eq!(own.and_then(|own| own.value.as_deref()), (expected == 0).then_some(id));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_closes_client_connections_when_the_leader_changes() {
    let (_leader, mut follower) = cluster(proxy()).await;
    let listing = m::MetadataRequest::default().with_topics(None);
    let _: m::MetadataResponse = ask(&follower, ApiKey::Metadata, &listing, 9).await;
    let mut status = follower.cluster.pretended.clone().unwrap();
    for leader in [Some(3), Some(1), None] {
        status.leader = leader;
        follower.cluster.pretended = Some(status.clone());
        let Reply::Later(answer) = call(&follower, ApiKey::Metadata, &listing, 9).reply else { panic!("later") };
        assert!(answer.await.is_err(), "{leader:?}");
    }
    let fresh = follower.for_connection();
    let answered: m::MetadataResponse = ask(&fresh, ApiKey::Metadata, &listing, 9).await;
    assert_eq!((answered.controller_id.0, answered.topics[0].partitions[0].error_code), (1, 5), "nobody leads");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_that_refused_a_produce_disconnects_instead_of_forwarding_the_next() {
    let (_leader, mut follower) = cluster(proxy()).await;
    let led = follower.cluster.pretended.clone();
    follower.cluster.pretended = led.clone().map(|status| LogStatus { leader: None, ..status });
    let refused: m::ProduceResponse = ask(&follower, ApiKey::Produce, &producing(9, -1, "t"), 9).await;
    assert_ne!(refused.responses[0].partition_responses[0].error_code, 0);
    follower.cluster.pretended = led;
    let Reply::Later(answer) = call(&follower, ApiKey::Produce, &producing(9, -1, "t"), 9).reply else {
        panic!("later")
    };
    assert!(answer.await.is_err(), "the client connects anew, and begins with the first");
}

/// Returns whether the proxy closes the connection instead of relaying the request.
async fn closes(proxy: &Api, key: ApiKey, request: &impl Encodable, version: i16) -> bool {
    let Reply::Later(answer) = call(proxy, key, request, version).reply else { panic!("{key:?} is relayed") };
    answer.await.is_err()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_closes_a_connection_from_an_earlier_term_at_its_first_transactional_request() {
    let (_leader, mut node) = cluster(proxy()).await;
    let id = || TransactionalId(StrBytes::from_static_str("id"));
    let (led, add) = (node.cluster.pretended.clone().unwrap(), m::AddOffsetsToTxnRequest::default());
    let earlier = LogStatus { term: crate::types::Term(led.term.0 - 1), ..led.clone() };
    for (accepted_under, is_old) in
        [(earlier, true), (LogStatus { leader: None, ..led.clone() }, true), (led.clone(), false)]
    {
        node.cluster.pretended = Some(accepted_under);
        let mut proxy = node.for_connection();
        proxy.cluster.pretended = Some(led.clone());
        let init = m::InitProducerIdRequest::default().with_transaction_timeout_ms(1_000);
        for version in [1, 4] {
            let (plain, named) =
                (init.clone().with_transactional_id(None), init.clone().with_transactional_id(Some(id())));
            assert!(!closes(&proxy, ApiKey::InitProducerId, &plain, version).await);
            assert_eq!(closes(&proxy, ApiKey::InitProducerId, &named, version).await, is_old);
        }
        // Only the even versions have a transactional id.
        for version in [7, 8, 9, 10] {
            let is_closed = closes(&proxy, ApiKey::Produce, &producing(version, -1, "t"), version).await;
            assert_eq!(is_closed, is_old && version % 2 == 0, "v{version}");
        }
        assert_eq!(closes(&proxy, ApiKey::AddOffsetsToTxn, &add.clone().with_transactional_id(id()), 0).await, is_old);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_relays_no_transactional_request_after_a_pause_unless_it_was_connected_to_the_leader_before() {
    let (_leader, node) = cluster(proxy()).await;
    let (paused, connected) = (node.for_connection(), node.for_connection());
    let commit = m::EndTxnRequest::default().with_transactional_id(TransactionalId(StrBytes::from_static_str("id")));
    assert!(!closes(&connected, ApiKey::Metadata, &m::MetadataRequest::default(), 9).await);
    tokio::time::sleep(std::time::Duration::from_millis(600)).await;
    assert!(!closes(&connected, ApiKey::EndTxn, &commit, 1).await);
    // The requests that were waiting ahead of the commit do not hide the pause.
    let _: m::FindCoordinatorResponse =
        ask(&paused, ApiKey::FindCoordinator, &m::FindCoordinatorRequest::default(), 3).await;
    assert!(!closes(&paused, ApiKey::Metadata, &m::MetadataRequest::default(), 9).await);
    assert!(closes(&paused, ApiKey::EndTxn, &commit, 1).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_request_is_not_forwarded_again() {
    let (_leader, follower) = cluster(proxy()).await;
    let mut header = BytesMut::new();
    RequestHeader::default()
        .with_request_api_key(ApiKey::ApiVersions as i16)
        .with_request_api_version(3)
        .with_unknown_tagged_fields([(crate::api::upstream::RELAYED_TAG, Bytes::new())].into())
        .encode(&mut header, 2)
        .unwrap();
    header.put_slice(b"\x04kgo\x02\x31\0");
    let mut caller = Arc::new(Caller {
        connection: crate::types::ConnectionId(1),
        software: "".into(),
        client_id: "".into(),
        principal: "User:ANONYMOUS".into(),
        host: "".into(),
    });
    follower.call(&mut caller, Frame::parse(header.freeze()).unwrap()).unwrap();
    assert_eq!(caller.software.sent().unwrap()[0], "kgo");
    let produced: m::ProduceResponse = ask(&follower, ApiKey::Produce, &producing(11, -1, "t"), 11).await;
    let part = &produced.responses[0].partition_responses[0];
    assert_eq!((part.error_code, part.current_leader.leader_id.0), (6, -1), "nor is a node named that it cannot reach");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_forwards_topic_auto_creation_to_the_leader() {
    let (leader, follower) = cluster(sample::settings()).await;
    use m::metadata_request::MetadataRequestTopic;
    let request = m::MetadataRequest::default()
        .with_topics(Some(vec![MetadataRequestTopic::default().with_name(Some(name("new")))]))
        .with_allow_auto_topic_creation(true);
    for version in [4, 9, 13] {
        let metadata: m::MetadataResponse = ask(&follower, ApiKey::Metadata, &request, version).await;
        assert_eq!((metadata.topics[0].error_code, metadata.topics[0].partitions.len()), (0, 2), "v{version}");
    }
    assert!(leader.log.read(|machine| machine.topics().named("new").is_some()));
    let mut alone = follower.clone();
    alone.cluster.pretended.as_mut().unwrap().members[1].port = 1;
    let metadata: m::MetadataResponse = ask(&alone, ApiKey::Metadata, &request, 9).await;
    assert_eq!(metadata.topics[0].error_code, 5, "the leader cannot be reached: ask again");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_follower_gets_the_topic_list_from_the_leader() {
    let (leader, mut follower) = cluster(sample::settings()).await;
    let _: m::CreateTopicsResponse = ask(&leader, ApiKey::CreateTopics, &creating("new"), 7).await;
    let all = m::MetadataRequest::default().with_topics(None);
    let paged = m::DescribeTopicPartitionsRequest::default().with_response_partition_limit(100);
    // Without a leader, the follower answers from its own state.
    for (caught_up, leader, is_told) in [(true, Some(2), false), (false, Some(2), true), (false, None, false)] {
        let status = follower.cluster.pretended.as_mut().unwrap();
        (status.caught_up, status.leader) = (caught_up, leader);
        let metadata: m::MetadataResponse = ask(&follower, ApiKey::Metadata, &all, 9).await;
        assert_eq!(
            metadata.topics.iter().any(|topic| topic.name == Some(name("new"))),
            is_told,
            "{caught_up} {leader:?}"
        );
        let described: m::DescribeTopicPartitionsResponse =
            ask(&follower, ApiKey::DescribeTopicPartitions, &paged, 0).await;
        assert_eq!(
            described.topics.iter().any(|topic| topic.name == Some(name("new"))),
            is_told,
            "{caught_up} {leader:?}"
        );
    }
}

proptest! {
    #![proptest_config(cases(5_000))]

    #[test]
    fn routing_a_hostile_request_takes_memory_bounded_by_its_size(hostile in hostile()) {
        let bytes = Bytes::from(hostile.frame);
        let frame = Frame::parse(bytes.clone()).unwrap();
        let (_, held) = held_by(|| (is_answered_here(&frame), expects_no_answer(&frame)));
        prop_assert!(held < 20_000 + 200 * bytes.len(), "{held} bytes held for {}", bytes.len());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_get_the_advertised_addresses_of_the_listener_they_connected_to() {
    use m::metadata_request::MetadataRequestTopic;
    let (_leader, mut inside) = cluster(sample::settings()).await;
    for member in &mut inside.cluster.pretended.as_mut().unwrap().members {
        let address = Address { host: format!("out-{}", member.node_id), port: 7 };
        member.listeners.insert("out".into(), address);
    }
    let outside = inside.on_listener("out");
    let topic = MetadataRequestTopic::default().with_name(Some(name("new")));
    let creating = m::MetadataRequest::default().with_topics(Some(vec![topic])).with_allow_auto_topic_creation(true);
    // The first is answered by the leader, to which this node came by another listener.
    for (request, brokers) in [(creating, 1), (m::MetadataRequest::default(), 3)] {
        let metadata: m::MetadataResponse = ask(&outside, ApiKey::Metadata, &request, 9).await;
        let told = metadata.brokers.iter().filter(|broker| broker.host.as_str() == format!("out-{}", broker.node_id.0));
        assert_eq!((told.count(), metadata.brokers.len()), (brokers, brokers));
    }
    let find = m::FindCoordinatorRequest::default();
    let found: m::FindCoordinatorResponse = ask(&outside, ApiKey::FindCoordinator, &find, 3).await;
    assert_eq!((found.host.as_str(), found.port), ("out-2", 7));
    let found: m::FindCoordinatorResponse = ask(&inside, ApiKey::FindCoordinator, &find, 3).await;
    assert_eq!(found.host.as_str(), "127.0.0.1", "that of the first listener");
}

#[test]
fn the_proxy_detects_acks_0_in_every_produce_version() {
    for version in 3..=13 {
        for acks in [-1, 0, 1] {
            let mut frame = BytesMut::new();
            frame.put_i16(0);
            frame.put_i16(version);
            frame.put_i32(9);
            frame.put_slice(b"\0\x02me");
            if version >= 9 {
                frame.put_u8(0);
            }
            let request = if version >= 13 {
                m::ProduceRequest::default().with_acks(acks)
            } else {
                producing(version, acks, "t")
            };
            request.encode(&mut frame, version).unwrap();
            let frame = Frame::parse(frame.freeze()).unwrap();
            assert_eq!(expects_no_answer(&frame), acks == 0, "v{version} acks={acks}");
            for cut in 8..frame.bytes.len().min(24) {
                let cut = Frame { bytes: frame.bytes.slice(..cut), ..frame.clone() };
                expects_no_answer(&cut);
            }
        }
    }
    assert!(!expects_no_answer(&Frame::parse(Bytes::from_static(b"\0\x03\0\x01\0\0\0\0\0\0\0\0")).unwrap()));
}

#[test]
fn a_relayed_fetch_gets_the_proxys_limit_unless_its_own_is_lower_or_its_min_bytes_higher() {
    let fetch = |version, min, max| {
        frame(ApiKey::Fetch, &m::FetchRequest::default().with_min_bytes(min).with_max_bytes(max), version)
    };
    let share_fetch = |version, min, max| {
        let request = m::ShareFetchRequest::default().with_member_id(Some(StrBytes::from_static_str("member")));
        frame(ApiKey::ShareFetch, &request.with_min_bytes(min).with_max_bytes(max), version)
    };
    let check = |frame: &dyn Fn(i16, i32, i32) -> Frame, version| {
        for (min, max, expected) in [(1, 900, Some(500)), (700, 900, Some(700)), (1, 500, None), (-1, -1, None)] {
            let expected = expected.map(|max| frame(version, min, max).bytes);
            assert_eq!(limited_to(&frame(version, min, max), 500), expected, "version {version}");
        }
    };
    (4..=18).for_each(|version| check(&fetch, version));
    check(&share_fetch, 1);
}
