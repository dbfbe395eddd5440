//! Tests what every API returns while this node is a follower, is a loading leader, or knows no leader.
//!
//! The tests run a real single node with a substituted log status. Its handlers must not reveal what they would find in
//! its state. The table of cases must name every API, so that each new API defines its behaviour here.

use std::path::PathBuf;

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::fetch_request as fr;
use kafka_protocol::messages::list_offsets_request as lo;
use kafka_protocol::messages::offset_for_leader_epoch_request as ofle;
use kafka_protocol::messages::{BrokerId, GroupId, TopicName, TransactionalId};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::*;
use crate::api::cluster::metadata::sample;
use crate::disk::Disk;
use crate::disk::faulty::FaultyDisk;
use crate::log::{Log, LogOptions, LogStatus, Member};
use crate::read::Reader;
use crate::segments::{SegmentOptions, Segments};
use crate::types::{ConnectionId, LogIndex, Term};

const NOT_LEADER: i16 = 6;
const LOADING: i16 = 14;
const REBALANCE_IN_PROGRESS: i16 = 27;
const COORDINATOR_NOT_AVAILABLE: i16 = 15;
const NOT_COORDINATOR: i16 = 16;
const NOT_CONTROLLER: i16 = 41;

/// Every node answers these by itself, or asks the leader in its own way; that has tests of its own.
const ANSWERED_ANYWHERE: &[ApiKey] = &[
    ApiKey::Metadata,
    ApiKey::ApiVersions,
    ApiKey::FindCoordinator,
    ApiKey::DescribeAcls,
    ApiKey::CreateAcls,
    ApiKey::DeleteAcls,
    ApiKey::DescribeConfigs,
    ApiKey::DescribeLogDirs,
    ApiKey::DescribeCluster,
    ApiKey::DescribeTopicPartitions,
    ApiKey::ListPartitionReassignments,
    ApiKey::ListConfigResources,
    ApiKey::AddRaftVoter,
    ApiKey::RemoveRaftVoter,
    ApiKey::SaslHandshake,
    ApiKey::SaslAuthenticate,
    ApiKey::DescribeClientQuotas,
    ApiKey::DescribeUserScramCredentials,
];

/// The APIs over a node that leads, with one topic `t` of one empty partition.
pub(in crate::api) async fn node(settings: ApiSettings) -> Api {
    let disk: Arc<dyn Disk> = Arc::new(FaultyDisk::new(1));
    let open = move || {
        let segments = SegmentOptions {
            dir: "/data/partitions".into(),
            unwritten_bytes_max: 64 << 20,
            tail_bytes_max: 16 << 20,
            open_files_max: 64,
            free_bytes_min: 0,
        };
        let (segments, checkpoint) = Segments::open(disk.clone(), segments).unwrap();
        let me = Member { node_id: 1, host: "host-1".into(), port: 9092, ..Member::default() };
        let options = LogOptions::new(PathBuf::from("/data"), me, Default::default());
        let reader = Reader::new(segments.clone(), 10);
        let waiting = reader.clone();
        let wake: crate::log::sequencer::state_machine::Wake =
            Arc::new(move |partitions: &[_]| waiting.wake(partitions));
        let log = Log::open(options, disk, segments, checkpoint, wake).unwrap();
        Api::new(log, reader, settings)
    };
    let api = tokio::task::spawn_blocking(open).await.unwrap();
    let topic = CreatableTopic::default().with_name(name("t")).with_num_partitions(1).with_replication_factor(-1);
    let create = m::CreateTopicsRequest::default().with_topics(vec![topic]);
    let created = async {
        loop {
            let response: m::CreateTopicsResponse = ask(&api, ApiKey::CreateTopics, &create, 7).await;
            match response.topics[0].error_code {
                0 => return,
                // Its first election takes a moment.
                NOT_CONTROLLER => tokio::task::yield_now().await,
                other => panic!("{other}"),
            }
        }
    };
    tokio::time::timeout(crate::testing::PATIENCE, created).await.expect("it serves");
    api
}

pub(in crate::api) fn name(name: &'static str) -> TopicName {
    TopicName(StrBytes::from_static_str(name))
}

/// Sends a request as a client does, and reads the answer.
pub(in crate::api) async fn ask<Q: Encodable, A: Decodable>(api: &Api, key: ApiKey, request: &Q, version: i16) -> A {
    let called = call(api, key, request, version);
    let answer = match called.reply {
        Reply::Now(encoded) | Reply::Last(encoded, _) => encoded,
        Reply::Later(answer) => answer.await.expect("an answer"),
        Reply::Silent(_) => panic!("no answer"),
    };
    let mut body = crate::api::whole(&answer);
    if called.header_version < key.response_header_version(version) {
        assert_eq!(body.split_to(1), [0][..], "the response header is in what was passed on");
    }
    let response = A::decode(&mut body, version).expect("own bytes are read");
    assert!(body.is_empty(), "{} bytes left", body.len());
    response
}

/// A request as it comes in.
pub(in crate::api) fn frame<Q: Encodable>(key: ApiKey, request: &Q, version: i16) -> Frame {
    let mut frame = BytesMut::new();
    frame.put_i16(key as i16);
    frame.put_i16(version);
    frame.put_i32(77);
    frame.put_i16(-1);
    if key.request_header_version(version) >= 2 {
        frame.put_u8(0);
    }
    request.encode(&mut frame, version).expect("the version can carry it");
    Frame::parse(frame.freeze()).unwrap()
}

/// Hands a request on as a connection does.
pub(in crate::api) fn call<Q: Encodable>(api: &Api, key: ApiKey, request: &Q, version: i16) -> Called {
    let mut caller = Arc::new(Caller {
        connection: ConnectionId(1),
        software: "".into(),
        client_id: "".into(),
        principal: "User:ANONYMOUS".into(),
        host: "/127.0.0.1".into(),
    });
    api.call(&mut caller, frame(key, request, version)).unwrap()
}

/// This node 1 of three as `leader` and `serving` say, out of step with the leader.
fn standing(leader: Option<u64>, serving: bool) -> LogStatus {
    let mut status = LogStatus { serving, ..sample::status(3, leader) };
    status.members[0].in_sync = leader == Some(1);
    // Nobody is there: what is passed on comes back as this node's own refusal.
    status.members.iter_mut().for_each(|member| (member.host, member.port) = ("127.0.0.1".into(), 1));
    status
}

/// The codes of one API's answer to a request about things that exist.
async fn codes(api: &Api, key: ApiKey, version: i16) -> Vec<i16> {
    let group = || GroupId(StrBytes::from_static_str("g"));
    let id = || TransactionalId(StrBytes::from_static_str("x"));
    let topic_id = api.log.read(|machine| Uuid::from_bytes(machine.topics().named("t").unwrap().id.0));
    match key {
        ApiKey::Produce => {
            use m::produce_request::{PartitionProduceData, TopicProduceData};
            let data = TopicProduceData::default().with_partition_data(vec![PartitionProduceData::default()]);
            let data = if version >= 13 { data.with_topic_id(topic_id) } else { data.with_name(name("t")) };
            let request = m::ProduceRequest::default().with_acks(-1).with_topic_data(vec![data]);
            let response: m::ProduceResponse = ask(api, key, &request, version).await;
            let parts = response.responses.into_iter().flat_map(|topic| topic.partition_responses);
            let judge = |part: m::produce_response::PartitionProduceResponse| {
                assert_eq!(part.base_offset, -1);
                part.error_code
            };
            parts.map(judge).collect()
        }
        ApiKey::Fetch => {
            let topic = fr::FetchTopic::default().with_partitions(vec![fr::FetchPartition::default()]);
            let topic = if version >= 13 { topic.with_topic_id(topic_id) } else { topic.with_topic(name("t")) };
            let request = m::FetchRequest::default().with_max_wait_ms(30_000).with_topics(vec![topic]);
            let request = if version >= 11 { request.with_rack_id(StrBytes::from_static_str("r")) } else { request };
            let response: m::FetchResponse = ask(api, key, &request, version).await;
            let parts = response.responses.into_iter().flat_map(|topic| topic.partitions);
            let judge = |part: m::fetch_response::PartitionData| {
                assert_eq!((part.high_watermark, part.last_stable_offset, part.log_start_offset), (-1, -1, -1));
                part.error_code
            };
            parts.map(judge).collect()
        }
        ApiKey::ListOffsets => {
            let mut told = Vec::new();
            for at in [-1, -2, 0] {
                let part = lo::ListOffsetsPartition::default().with_timestamp(at);
                let topic = lo::ListOffsetsTopic::default().with_name(name("t")).with_partitions(vec![part]);
                let request = m::ListOffsetsRequest::default().with_topics(vec![topic]);
                let response: m::ListOffsetsResponse = ask(api, key, &request, version).await;
                let parts = response.topics.into_iter().flat_map(|topic| topic.partitions);
                told.extend(parts.map(|part| part.error_code * i16::from(part.offset == -1)));
            }
            told
        }
        ApiKey::OffsetForLeaderEpoch => {
            let part = ofle::OffsetForLeaderPartition::default();
            let topic = ofle::OffsetForLeaderTopic::default().with_topic(name("t")).with_partitions(vec![part]);
            let request = m::OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);
            let response: m::OffsetForLeaderEpochResponse = ask(api, key, &request, version).await;
            let parts = response.topics.into_iter().flat_map(|topic| topic.partitions);
            parts.map(|part| part.error_code * i16::from(part.end_offset == -1)).collect()
        }
        ApiKey::OffsetCommit => {
            use m::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
            let topic = |of| {
                let part = OffsetCommitRequestPartition::default();
                OffsetCommitRequestTopic::default().with_name(name(of)).with_partitions(vec![part])
            };
            let topics = vec![topic("t"), topic("not yet")];
            let request = m::OffsetCommitRequest::default().with_group_id(group()).with_topics(topics);
            let response: m::OffsetCommitResponse = ask(api, key, &request, version).await;
            response.topics.into_iter().flat_map(|topic| topic.partitions).map(|part| part.error_code).collect()
        }
        ApiKey::OffsetFetch => offset_fetch(api, version).await,
        ApiKey::JoinGroup => {
            let request = m::JoinGroupRequest::default().with_group_id(group());
            let response: m::JoinGroupResponse = ask(api, key, &request, version).await;
            vec![response.error_code]
        }
        ApiKey::SyncGroup => {
            let request = m::SyncGroupRequest::default().with_group_id(group());
            let response: m::SyncGroupResponse = ask(api, key, &request, version).await;
            vec![response.error_code]
        }
        ApiKey::Heartbeat => {
            let request = m::HeartbeatRequest::default().with_group_id(group());
            let response: m::HeartbeatResponse = ask(api, key, &request, version).await;
            vec![response.error_code]
        }
        ApiKey::LeaveGroup => {
            let request = m::LeaveGroupRequest::default().with_group_id(group());
            let response: m::LeaveGroupResponse = ask(api, key, &request, version).await;
            vec![response.error_code]
        }
        ApiKey::ListGroups => {
            let response: m::ListGroupsResponse = ask(api, key, &m::ListGroupsRequest::default(), version).await;
            assert_eq!(response.groups, []);
            vec![response.error_code]
        }
        ApiKey::DescribeGroups => {
            let request = m::DescribeGroupsRequest::default().with_groups(vec![group()]);
            let response: m::DescribeGroupsResponse = ask(api, key, &request, version).await;
            assert_eq!(&*response.groups[0].group_state, "");
            response.groups.into_iter().map(|group| group.error_code).collect()
        }
        ApiKey::ConsumerGroupHeartbeat => {
            let request = m::ConsumerGroupHeartbeatRequest::default().with_group_id(group()).with_member_epoch(1);
            let request = request.with_member_id(StrBytes::from_static_str("m"));
            let response: m::ConsumerGroupHeartbeatResponse = ask(api, key, &request, version).await;
            vec![response.error_code]
        }
        ApiKey::ConsumerGroupDescribe => {
            let request = m::ConsumerGroupDescribeRequest::default().with_group_ids(vec![group()]);
            let response: m::ConsumerGroupDescribeResponse = ask(api, key, &request, version).await;
            response.groups.into_iter().map(|group| group.error_code).collect()
        }
        ApiKey::DeleteGroups => {
            let request = m::DeleteGroupsRequest::default().with_groups_names(vec![group()]);
            let response: m::DeleteGroupsResponse = ask(api, key, &request, version).await;
            response.results.into_iter().map(|group| group.error_code).collect()
        }
        ApiKey::OffsetDelete => {
            use m::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
            let topic = |of| {
                let part = OffsetDeleteRequestPartition::default();
                OffsetDeleteRequestTopic::default().with_name(name(of)).with_partitions(vec![part])
            };
            let request = m::OffsetDeleteRequest::default().with_group_id(group());
            let request = request.with_topics(vec![topic("t"), topic("not yet")]);
            let response: m::OffsetDeleteResponse = ask(api, key, &request, version).await;
            assert_eq!(response.topics, []);
            vec![response.error_code]
        }
        ApiKey::CreateTopics => {
            let topics = ["t", "new"].map(|of| CreatableTopic::default().with_name(name(of)).with_num_partitions(1));
            let request = m::CreateTopicsRequest::default().with_topics(topics.into());
            let response: m::CreateTopicsResponse = ask(api, key, &request, version).await;
            response.topics.into_iter().map(|topic| topic.error_code).collect()
        }
        ApiKey::DeleteTopics => {
            let names = ["t", "not yet"].map(name);
            let state = |name| m::delete_topics_request::DeleteTopicState::default().with_name(Some(name));
            let request = match version {
                6.. => m::DeleteTopicsRequest::default().with_topics(names.map(state).into()),
                _ => m::DeleteTopicsRequest::default().with_topic_names(names.into()),
            };
            let response: m::DeleteTopicsResponse = ask(api, key, &request, version).await;
            response.responses.into_iter().map(|topic| topic.error_code).collect()
        }
        ApiKey::CreatePartitions => {
            let topic = |of| m::create_partitions_request::CreatePartitionsTopic::default().with_name(name(of));
            let request = m::CreatePartitionsRequest::default().with_topics(vec![topic("t"), topic("not yet")]);
            let response: m::CreatePartitionsResponse = ask(api, key, &request, version).await;
            response.results.into_iter().map(|topic| topic.error_code).collect()
        }
        ApiKey::AlterConfigs => {
            let topic = |of| {
                let resource = m::alter_configs_request::AlterConfigsResource::default().with_resource_type(2);
                resource.with_resource_name(StrBytes::from_static_str(of))
            };
            let request = m::AlterConfigsRequest::default().with_resources(vec![topic("t"), topic("not yet")]);
            let response: m::AlterConfigsResponse = ask(api, key, &request, version).await;
            response.responses.into_iter().map(|resource| resource.error_code).collect()
        }
        ApiKey::IncrementalAlterConfigs => {
            let topic = |of| {
                let resource = m::incremental_alter_configs_request::AlterConfigsResource::default();
                resource.with_resource_type(2).with_resource_name(StrBytes::from_static_str(of))
            };
            let request = m::IncrementalAlterConfigsRequest::default();
            let request = request.with_resources(vec![topic("t"), topic("not yet")]);
            let response: m::IncrementalAlterConfigsResponse = ask(api, key, &request, version).await;
            response.responses.into_iter().map(|resource| resource.error_code).collect()
        }
        ApiKey::DeleteRecords => {
            use m::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
            let topic = |of| {
                let part = DeleteRecordsPartition::default();
                DeleteRecordsTopic::default().with_name(name(of)).with_partitions(vec![part])
            };
            let request = m::DeleteRecordsRequest::default().with_topics(vec![topic("t"), topic("not yet")]);
            let response: m::DeleteRecordsResponse = ask(api, key, &request, version).await;
            let parts = response.topics.into_iter().flat_map(|topic| topic.partitions);
            parts.map(|part| part.error_code * i16::from(part.low_watermark == -1)).collect()
        }
        ApiKey::InitProducerId => {
            let request = m::InitProducerIdRequest::default().with_transactional_id(Some(id()));
            let response: m::InitProducerIdResponse = ask(api, key, &request, version).await;
            assert_eq!(response.producer_id.0, -1);
            vec![response.error_code]
        }
        ApiKey::AddPartitionsToTxn => {
            use m::add_partitions_to_txn_request::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction};
            let topic = |of| AddPartitionsToTxnTopic::default().with_name(name(of)).with_partitions(vec![0]);
            let topics = vec![topic("t"), topic("not yet")];
            let request = m::AddPartitionsToTxnRequest::default();
            let request = if version >= 4 {
                let one = AddPartitionsToTxnTransaction::default().with_transactional_id(id()).with_topics(topics);
                request.with_transactions(vec![one])
            } else {
                request.with_v3_and_below_transactional_id(id()).with_v3_and_below_topics(topics)
            };
            let response: m::AddPartitionsToTxnResponse = ask(api, key, &request, version).await;
            let results = response.results_by_transaction.into_iter().flat_map(|one| one.topic_results);
            let results = results.chain(response.results_by_topic_v3_and_below);
            results.flat_map(|topic| topic.results_by_partition).map(|part| part.partition_error_code).collect()
        }
        ApiKey::AddOffsetsToTxn => {
            let request = m::AddOffsetsToTxnRequest::default().with_transactional_id(id()).with_group_id(group());
            let response: m::AddOffsetsToTxnResponse = ask(api, key, &request, version).await;
            vec![response.error_code]
        }
        ApiKey::EndTxn => {
            let request = m::EndTxnRequest::default().with_transactional_id(id()).with_committed(true);
            let response: m::EndTxnResponse = ask(api, key, &request, version).await;
            vec![response.error_code]
        }
        ApiKey::TxnOffsetCommit => {
            use m::txn_offset_commit_request::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic};
            let topic = |of| {
                let part = TxnOffsetCommitRequestPartition::default();
                TxnOffsetCommitRequestTopic::default().with_name(name(of)).with_partitions(vec![part])
            };
            let request = m::TxnOffsetCommitRequest::default().with_transactional_id(id()).with_group_id(group());
            let request = request.with_topics(vec![topic("t"), topic("not yet")]);
            let response: m::TxnOffsetCommitResponse = ask(api, key, &request, version).await;
            response.topics.into_iter().flat_map(|topic| topic.partitions).map(|part| part.error_code).collect()
        }
        ApiKey::ElectLeaders => {
            use m::elect_leaders_request::TopicPartitions;
            let topic = |of| TopicPartitions::default().with_topic(name(of)).with_partitions(vec![0]);
            let topics = Some(vec![topic("t"), topic("not yet")]);
            let request = m::ElectLeadersRequest::default().with_topic_partitions(topics);
            let response: m::ElectLeadersResponse = ask(api, key, &request, version).await;
            assert_eq!(response.error_code != 0, version >= 1);
            let parts = response.replica_election_results.into_iter().flat_map(|topic| topic.partition_result);
            parts.map(|part| part.error_code).collect()
        }
        ApiKey::AlterPartitionReassignments => {
            let request = m::AlterPartitionReassignmentsRequest::default();
            let response: m::AlterPartitionReassignmentsResponse = ask(api, key, &request, version).await;
            vec![response.error_code]
        }
        ApiKey::DescribeQuorum => {
            let response: m::DescribeQuorumResponse =
                ask(api, key, &m::DescribeQuorumRequest::default(), version).await;
            vec![response.error_code]
        }
        ApiKey::DescribeProducers => {
            let topic = |of| m::describe_producers_request::TopicRequest::default().with_name(name(of));
            let topics = ["t", "not yet"].map(|of| topic(of).with_partition_indexes(vec![0]));
            let request = m::DescribeProducersRequest::default().with_topics(topics.into());
            let response: m::DescribeProducersResponse = ask(api, key, &request, version).await;
            response.topics.into_iter().flat_map(|topic| topic.partitions).map(|part| part.error_code).collect()
        }
        ApiKey::DescribeTransactions => {
            let request = m::DescribeTransactionsRequest::default().with_transactional_ids(vec![id()]);
            let response: m::DescribeTransactionsResponse = ask(api, key, &request, version).await;
            response.transaction_states.into_iter().map(|state| state.error_code).collect()
        }
        ApiKey::ListTransactions => {
            let request = m::ListTransactionsRequest::default();
            let response: m::ListTransactionsResponse = ask(api, key, &request, version).await;
            vec![response.error_code]
        }
        ApiKey::AlterClientQuotas => {
            use m::alter_client_quotas_request::{EntityData, EntryData};
            let entity = EntityData::default().with_entity_type(StrBytes::from_static_str("user"));
            let entries = vec![EntryData::default().with_entity(vec![entity.with_entity_name(None)])];
            let request = m::AlterClientQuotasRequest::default().with_entries(entries);
            let response: m::AlterClientQuotasResponse = ask(api, key, &request, version).await;
            response.entries.into_iter().map(|entry| entry.error_code).collect()
        }
        ApiKey::AlterUserScramCredentials => {
            use m::alter_user_scram_credentials_request::ScramCredentialDeletion;
            let user = ScramCredentialDeletion::default().with_name(StrBytes::from_static_str("not yet"));
            let request = m::AlterUserScramCredentialsRequest::default().with_deletions(vec![user.with_mechanism(1)]);
            let response: m::AlterUserScramCredentialsResponse = ask(api, key, &request, version).await;
            response.results.into_iter().map(|result| result.error_code).collect()
        }
        _ if ANSWERED_ANYWHERE.contains(&key) => Vec::new(),
        _ => vec![share_code(api, key, group(), topic_id).await],
    }
}

/// The code of a share group API's answer.
async fn share_code(api: &Api, key: ApiKey, group: GroupId, topic_id: Uuid) -> i16 {
    let member = StrBytes::from_static_str("m");
    match key {
        ApiKey::ShareGroupHeartbeat => {
            let request = m::ShareGroupHeartbeatRequest::default().with_group_id(group).with_member_id(member);
            ask::<_, m::ShareGroupHeartbeatResponse>(api, key, &request.with_member_epoch(1), 1).await.error_code
        }
        ApiKey::ShareGroupDescribe => {
            let request = m::ShareGroupDescribeRequest::default().with_group_ids(vec![group]);
            ask::<_, m::ShareGroupDescribeResponse>(api, key, &request, 1).await.groups[0].error_code
        }
        ApiKey::ShareFetch => {
            let topic = m::share_fetch_request::FetchTopic::default().with_topic_id(topic_id);
            let request = m::ShareFetchRequest::default().with_group_id(Some(group)).with_member_id(Some(member));
            let request = request.with_topics(vec![topic.with_partitions(vec![Default::default()])]);
            ask::<_, m::ShareFetchResponse>(api, key, &request, 1).await.responses[0].partitions[0].error_code
        }
        ApiKey::ShareAcknowledge => {
            use m::share_acknowledge_request::{AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch};
            let batch = AcknowledgementBatch::default().with_acknowledge_types(vec![1]);
            let part = AcknowledgePartition::default().with_acknowledgement_batches(vec![batch]);
            let topic = AcknowledgeTopic::default().with_topic_id(topic_id).with_partitions(vec![part]);
            let request = m::ShareAcknowledgeRequest::default().with_group_id(Some(group)).with_member_id(Some(member));
            let request = request.with_share_session_epoch(1).with_topics(vec![topic]);
            ask::<_, m::ShareAcknowledgeResponse>(api, key, &request, 1).await.responses[0].partitions[0].error_code
        }
        ApiKey::DescribeShareGroupOffsets => {
            let asked = m::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup::default();
            let request = m::DescribeShareGroupOffsetsRequest::default().with_groups(vec![asked.with_group_id(group)]);
            ask::<_, m::DescribeShareGroupOffsetsResponse>(api, key, &request, 0).await.groups[0].error_code
        }
        ApiKey::AlterShareGroupOffsets => {
            let request = m::AlterShareGroupOffsetsRequest::default().with_group_id(group);
            ask::<_, m::AlterShareGroupOffsetsResponse>(api, key, &request, 0).await.error_code
        }
        ApiKey::DeleteShareGroupOffsets => {
            let request = m::DeleteShareGroupOffsetsRequest::default().with_group_id(group);
            ask::<_, m::DeleteShareGroupOffsetsResponse>(api, key, &request, 0).await.error_code
        }
        other => panic!("{other:?} must decide what it says where another node leads"),
    }
}

async fn offset_fetch(api: &Api, version: i16) -> Vec<i16> {
    use m::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics};
    let group = GroupId(StrBytes::from_static_str("g"));
    let request = if version >= 8 {
        let topic = |of| OffsetFetchRequestTopics::default().with_name(name(of)).with_partition_indexes(vec![0]);
        let topics = Some(vec![topic("t"), topic("not yet")]);
        let group = OffsetFetchRequestGroup::default().with_group_id(group).with_topics(topics);
        m::OffsetFetchRequest::default().with_groups(vec![group])
    } else {
        let topic = |of| OffsetFetchRequestTopic::default().with_name(name(of)).with_partition_indexes(vec![0]);
        let topics = Some(vec![topic("t"), topic("not yet")]);
        m::OffsetFetchRequest::default().with_group_id(group).with_topics(topics)
    };
    let response: m::OffsetFetchResponse = ask(api, ApiKey::OffsetFetch, &request, version).await;
    match version {
        1 => response.topics.into_iter().flat_map(|topic| topic.partitions).map(|part| part.error_code).collect(),
        2..8 => vec![response.error_code],
        _ => response.groups.into_iter().map(|group| group.error_code).collect(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_returns_errors_that_redirect_clients() {
    let mut api = node(sample::settings()).await;
    for (leader, who) in
        [(Some(2), "a follower"), (Some(1), "a leader that does not serve yet"), (None, "nobody leads")]
    {
        api.cluster.pretended = Some(standing(leader, false));
        for row in APIS {
            let expected = match row.key {
                ApiKey::Produce
                | ApiKey::Fetch
                | ApiKey::ShareFetch
                | ApiKey::ShareAcknowledge
                | ApiKey::ListOffsets
                | ApiKey::OffsetForLeaderEpoch
                | ApiKey::DeleteRecords
                | ApiKey::DescribeQuorum
                | ApiKey::DescribeProducers => NOT_LEADER,
                ApiKey::CreateTopics
                | ApiKey::DeleteTopics
                | ApiKey::CreatePartitions
                | ApiKey::AlterConfigs
                | ApiKey::IncrementalAlterConfigs
                | ApiKey::AlterPartitionReassignments
                | ApiKey::AlterClientQuotas
                | ApiKey::AlterUserScramCredentials
                | ApiKey::ElectLeaders => NOT_CONTROLLER,
                // Clients ask every node, so a follower returns an empty list.
                ApiKey::ListTransactions if leader == Some(2) => 0,
                ApiKey::ListTransactions => LOADING,
                // As in Kafka's `GroupCoordinatorService.heartbeat`.
                ApiKey::Heartbeat if leader == Some(1) => 0,
                ApiKey::SyncGroup if leader == Some(1) => REBALANCE_IN_PROGRESS,
                _ if leader == Some(1) => LOADING,
                // Clients ask every node, so a follower returns an empty list.
                ApiKey::ListGroups => leader.map_or(COORDINATOR_NOT_AVAILABLE, |_| 0),
                _ => NOT_COORDINATOR,
            };
            // A node holds some requests for a moment before it refuses them, so all versions are sent at once.
            let answers = (row.served_from..=row.max).map(|version| codes(&api, row.key, version));
            for (version, codes) in (row.served_from..).zip(futures_util::future::join_all(answers).await) {
                assert_eq!(codes.is_empty(), ANSWERED_ANYWHERE.contains(&row.key), "{} v{version}", row.name);
                let wrong: Vec<i16> = codes.into_iter().filter(|code| *code != expected).collect();
                assert_eq!(wrong, [0i16; 0], "{} v{version}, {who}", row.name);
            }
        }
    }
}

/// A fetch of `t` from `offset` by a consumer in `rack`: (code, high watermark, preferred replica, leader named).
async fn fetch(api: &Api, version: i16, offset: i64, rack: &'static str, epoch: i32) -> (i16, i64, i32, i32) {
    let part = fr::FetchPartition::default().with_fetch_offset(offset).with_current_leader_epoch(epoch);
    let topic = fr::FetchTopic::default().with_partitions(vec![part.with_partition_max_bytes(1 << 20)]);
    let topic_id = api.log.read(|machine| Uuid::from_bytes(machine.topics().named("t").unwrap().id.0));
    let topic = if version >= 13 { topic.with_topic_id(topic_id) } else { topic.with_topic(name("t")) };
    let request = m::FetchRequest::default().with_max_wait_ms(10).with_min_bytes(1).with_topics(vec![topic]);
    let request = if version >= 11 { request.with_rack_id(StrBytes::from_static_str(rack)) } else { request };
    let mut response: m::FetchResponse = ask(api, ApiKey::Fetch, &request, version).await;
    let part = response.responses.remove(0).partitions.remove(0);
    let named = response.node_endpoints.iter().map(|node| node.node_id).collect::<Vec<_>>();
    let leader = part.current_leader.leader_id;
    assert_eq!(named, if leader.0 < 0 { vec![] } else { vec![leader] });
    (part.error_code, part.high_watermark, part.preferred_read_replica.0, leader.0)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_in_sync_follower_serves_only_fetches_that_carry_a_rack_id() {
    let mut api = node(ApiSettings { rack_aware_reads: true, ..sample::settings() }).await;
    let mut status = standing(Some(2), false);
    status.members[0].in_sync = true;
    api.cluster.pretended = Some(status.clone());
    assert_eq!(fetch(&api, 11, 0, "r", 5).await, (0, 0, -1, -1));
    assert_eq!(fetch(&api, 18, 0, "r", -1).await, (0, 0, -1, -1));
    assert_eq!(fetch(&api, 18, 7, "r", 5).await, (78, -1, -1, -1), "only the leader knows that nothing is there");
    assert_eq!(fetch(&api, 11, 0, "", 5).await, (NOT_LEADER, -1, -1, -1));
    assert_eq!(fetch(&api, 10, 0, "", 5).await, (NOT_LEADER, -1, -1, -1));
    assert_eq!(fetch(&api, 16, 0, "", 5).await, (NOT_LEADER, -1, -1, 2), "KIP-951");
    assert_eq!(fetch(&api, 15, 0, "", 5).await, (NOT_LEADER, -1, -1, -1));
    assert_eq!(fetch(&api, 18, 0, "r", 4).await, (74, -1, -1, 2));
    assert_eq!(fetch(&api, 18, 0, "r", 6).await, (75, -1, -1, -1));
    api.settings = Arc::new(sample::settings());
    assert_eq!(fetch(&api, 18, 0, "r", 5).await, (NOT_LEADER, -1, -1, 2), "nobody was sent here");
    api.settings = Arc::new(ApiSettings { rack_aware_reads: true, ..sample::settings() });
    status.members[0].in_sync = false;
    api.cluster.pretended = Some(status);
    assert_eq!(fetch(&api, 18, 0, "r", 5).await, (NOT_LEADER, -1, -1, 2), "out of step, it sends them back");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_with_a_leader_epoch_older_than_the_applied_one_is_fenced() {
    let mut api = node(sample::settings()).await;
    let applied = api.log.read(|machine| machine.applied().unwrap().1).leader_epoch();
    // The fetch was admitted in the previous epoch, and the next leader's entries arrived while it waited.
    let term = Term(applied as u64 - 1);
    api.cluster.pretended = Some(LogStatus { term, ..standing(Some(1), true) });
    assert_eq!(fetch(&api, 11, 0, "", applied - 1).await, (74, -1, -1, -1));
    assert_eq!(fetch(&api, 11, 0, "", -1).await, (0, 0, -1, -1), "it knows none at all");
    api.cluster.pretended = Some(LogStatus { term: Term(applied as u64), ..standing(Some(1), true) });
    assert_eq!(fetch(&api, 11, 0, "", applied).await, (0, 0, -1, -1));
}

#[tokio::test(flavor = "multi_thread")]
async fn rack_aware_reads_redirect_consumers_to_a_follower_in_their_rack() {
    let mut api = node(ApiSettings { rack_aware_reads: true, ..sample::settings() }).await;
    let mut status = LogStatus { serving: true, ..sample::status(3, Some(1)) };
    status.members[2].rack = Some("r".into());
    api.cluster.pretended = Some(status.clone());
    assert_eq!(fetch(&api, 11, 0, "r", 5).await, (0, 0, 3, -1));
    assert_eq!(fetch(&api, 11, 9, "r", 5).await, (1, -1, -1, -1), "out of range is told and not passed on");
    assert_eq!(fetch(&api, 11, 0, "rack-a", 5).await, (0, 0, -1, -1));
    assert_eq!(fetch(&api, 11, 0, "elsewhere", 5).await, (0, 0, -1, -1));
    assert_eq!(fetch(&api, 10, 0, "", 5).await, (0, 0, -1, -1));
    let relayed = api.for_connection();
    relayed.link.set_relayed();
    assert_eq!(fetch(&relayed, 11, 0, "r", 5).await, (0, 0, -1, -1), "another node's client knows that node alone");
    api.settings = Arc::new(sample::settings());
    assert_eq!(fetch(&api, 11, 0, "r", 5).await, (0, 0, -1, -1), "off by default");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_unapplied_entries_does_not_return_offset_out_of_range() {
    let mut api = node(ApiSettings { rack_aware_reads: true, ..sample::settings() }).await;
    let status = LogStatus { serving: true, ..sample::status(3, Some(1)) };
    let behind = LogStatus { committed: Some(LogIndex(1_000)), ..status.clone() };
    let name: TopicName = StrBytes::from_static_str("t").into();
    let listed = m::ListOffsetsRequest::default().with_topics(vec![
        lo::ListOffsetsTopic::default()
            .with_name(name.clone())
            .with_partitions(vec![lo::ListOffsetsPartition::default().with_timestamp(-1)]),
    ]);
    let of_epoch = m::OffsetForLeaderEpochRequest::default().with_topics(vec![
        ofle::OffsetForLeaderTopic::default()
            .with_topic(name)
            .with_partitions(vec![ofle::OffsetForLeaderPartition::default()]),
    ]);
    let not_leader = NOT_LEADER;
    for (status, fetched, told) in [(status, 1, 0), (behind, 78, not_leader)] {
        api.cluster.pretended = Some(status);
        assert_eq!(fetch(&api, 11, 9, "rack-a", 5).await.0, fetched, "a consumer with a rack");
        assert_eq!(fetch(&api, 11, 9, "", 5).await.0, fetched, "one without may have been moved");
        let response: m::ListOffsetsResponse = ask(&api, ApiKey::ListOffsets, &listed, 5).await;
        assert_eq!(response.topics[0].partitions[0].error_code, told);
        let response: m::OffsetForLeaderEpochResponse = ask(&api, ApiKey::OffsetForLeaderEpoch, &of_epoch, 4).await;
        assert_eq!(response.topics[0].partitions[0].error_code, told);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn find_coordinator_and_metadata_name_the_leader_on_every_node() {
    let mut api = node(sample::settings()).await;
    for leader in [Some(1), Some(3), None] {
        api.cluster.pretended = Some(standing(leader, leader == Some(1)));
        let expected = BrokerId(leader.map_or(-1, |leader| i32::try_from(leader).unwrap()));
        // Any node passes on what a controller does, so while nobody leads this one is named.
        let controller = if leader.is_none() { BrokerId(1) } else { expected };
        let request = m::MetadataRequest::default().with_topics(None);
        let metadata: m::MetadataResponse = ask(&api, ApiKey::Metadata, &request, 12).await;
        assert_eq!((metadata.controller_id, metadata.brokers.len()), (controller, 3));
        let part = &metadata.topics[0].partitions[0];
        assert_eq!((part.leader_id, part.error_code), (expected, if leader.is_none() { 5 } else { 0 }));
        let found: m::FindCoordinatorResponse =
            ask(&api, ApiKey::FindCoordinator, &m::FindCoordinatorRequest::default(), 3).await;
        assert_eq!((found.node_id, found.error_code), (expected, if leader.is_none() { 15 } else { 0 }));
        let cluster: m::DescribeClusterResponse =
            ask(&api, ApiKey::DescribeCluster, &m::DescribeClusterRequest::default(), 0).await;
        assert_eq!((cluster.controller_id, cluster.error_code), (controller, 0));
    }
}
