//! Test helpers that build and send a group member's requests: join, sync, leave and commit.

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages as m;
use kafka_protocol::protocol::StrBytes;

use super::client::{Client, fresh};

pub fn group() -> m::GroupId {
    m::GroupId(fresh("group"))
}

/// What a consumer that reads these topics says of itself.
pub fn subscription(topics: &[&m::TopicName]) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(1);
    out.put_i32(topics.len() as i32);
    for topic in topics {
        out.put_i16(topic.len() as i16);
        out.put_slice(topic.as_bytes());
    }
    out.put_i32(-1);
    out.put_i32(0);
    out.freeze()
}

pub fn join(
    group: &m::GroupId,
    protocol_type: &'static str,
    metadata: &Bytes,
    member: &StrBytes,
) -> m::JoinGroupRequest {
    let protocol = m::join_group_request::JoinGroupRequestProtocol::default()
        .with_name(StrBytes::from_static_str("range"))
        .with_metadata(metadata.clone());
    m::JoinGroupRequest::default()
        .with_group_id(group.clone())
        .with_session_timeout_ms(30_000)
        .with_rebalance_timeout_ms(30_000)
        .with_protocol_type(StrBytes::from_static_str(protocol_type))
        .with_member_id(member.clone())
        .with_protocols(vec![protocol])
}

/// Joins a new group as its only member, and tells its id; the group completes its rebalance.
pub fn first_member(
    client: &mut Client,
    group: &m::GroupId,
    protocol_type: &'static str,
    metadata: &Bytes,
    instance: Option<&StrBytes>,
) -> StrBytes {
    let ask = |client: &mut Client, member: &StrBytes| {
        let request = join(group, protocol_type, metadata, member).with_group_instance_id(instance.cloned());
        client.ask(&request, 9).expect("an answer")
    };
    let answer = ask(client, &StrBytes::default());
    let answer = if answer.error_code == 79 { ask(client, &answer.member_id) } else { answer };
    assert_eq!((answer.error_code, answer.generation_id), (0, 1));
    answer.member_id
}

/// Returns a consumer's assignment of partitions of one topic, in version 0.
pub fn assignment_of(topic: &m::TopicName, partitions: &[i32]) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(0);
    out.put_i32(1);
    out.put_i16(topic.len() as i16);
    out.put_slice(topic.as_bytes());
    out.put_i32(partitions.len() as i32);
    partitions.iter().for_each(|partition| out.put_i32(*partition));
    out.put_i32(-1);
    out.freeze()
}

/// Returns the SyncGroup of a consumer that assigns only to itself.
pub fn sync_of(group: &m::GroupId, generation: i32, member: &StrBytes, assignment: &[u8]) -> m::SyncGroupRequest {
    let own = m::sync_group_request::SyncGroupRequestAssignment::default().with_member_id(member.clone());
    m::SyncGroupRequest::default()
        .with_group_id(group.clone())
        .with_generation_id(generation)
        .with_member_id(member.clone())
        .with_protocol_type(Some("consumer".into()))
        .with_protocol_name(Some("range".into()))
        .with_assignments(vec![own.with_assignment(Bytes::copy_from_slice(assignment))])
}

pub fn heartbeat_of(group: &m::GroupId, generation: i32, member: &StrBytes) -> m::HeartbeatRequest {
    let request = m::HeartbeatRequest::default().with_group_id(group.clone());
    request.with_generation_id(generation).with_member_id(member.clone())
}

pub fn sync(client: &mut Client, group: &m::GroupId, protocol_type: &'static str, member: &StrBytes) {
    let request = sync_of(group, 1, member, b"all of it").with_protocol_type(Some(protocol_type.into()));
    assert_eq!(client.ask(&request, 5).expect("an answer").error_code, 0);
}

pub fn leave(client: &mut Client, group: &m::GroupId, member: &StrBytes) {
    let leaver = m::leave_group_request::MemberIdentity::default().with_member_id(member.clone());
    let request = m::LeaveGroupRequest::default().with_group_id(group.clone()).with_members(vec![leaver]);
    assert_eq!(client.ask(&request, 5).expect("an answer").members[0].error_code, 0);
}

/// A commit of the first partition's offset by nobody.
pub fn commit_of(group: &m::GroupId, topic: &m::TopicName, offset: i64) -> m::OffsetCommitRequest {
    use m::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
    let part = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic = OffsetCommitRequestTopic::default().with_name(topic.clone()).with_partitions(vec![part]);
    let request = m::OffsetCommitRequest::default().with_group_id(group.clone()).with_topics(vec![topic]);
    request.with_generation_id_or_member_epoch(-1)
}

/// (code, offset) of the first partition.
pub fn committed(client: &mut Client, group: &m::GroupId, topic: &m::TopicName) -> (i16, i64) {
    use m::offset_fetch_request::OffsetFetchRequestTopic;
    let topic = OffsetFetchRequestTopic::default().with_name(topic.clone()).with_partition_indexes(vec![0]);
    let request = m::OffsetFetchRequest::default().with_group_id(group.clone()).with_topics(Some(vec![topic]));
    let answer = client.ask(&request, 6).expect("an answer");
    match answer.topics.first() {
        Some(topic) => (topic.partitions[0].error_code, topic.partitions[0].committed_offset),
        None => (answer.error_code, i64::MIN),
    }
}

/// Commits an offset of a partition without being a member.
pub fn commit(client: &mut Client, group: &m::GroupId, topic: &m::TopicName, partition: i32) -> i16 {
    let mut request = commit_of(group, topic, 7);
    request.topics[0].partitions[0].partition_index = partition;
    client.ask(&request, 8).expect("an answer").topics[0].partitions[0].error_code
}
