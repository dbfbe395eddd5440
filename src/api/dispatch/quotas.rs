//! Enforces quotas on the node that a client is connected to (KIP-219).
//!
//! Usage is a debt that the quota pays off over time. A response reports the remaining time as `throttle_time_ms`, and
//! the connection is not read for that long. A request that arrives during a debt has its response delayed, so a
//! client gains little by opening new connections.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{
    ApiKey, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, ProduceResponse,
};
use kafka_protocol::protocol::Decodable;

use crate::api::connection::throttle::Applied;
use crate::api::reply::joined;
use crate::api::schema::share::without_records;
use crate::api::{
    APIS, Api, Called, Caller, Close, Encoded, Fault, Frame, ReadPiece, Reply, TopicRef, encode, old_versions,
};
use crate::state::security::{QuotaKind, Quotas};
use crate::types::TopicId;
use crate::types::acl::SECOND_NAME;

/// The longest delay of a response. It is far below the clients' request timeouts.
const DELAY_MAX: Duration = Duration::from_secs(5);

/// Serves a request, and charges it to the quotas that apply.
pub(super) fn call(api: &Api, quotas: &Quotas, caller: &mut Arc<Caller>, mut frame: Frame) -> Result<Called, Fault> {
    let (key, version) = (APIS[frame.row].key, frame.version);
    let own_kind = match key {
        ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => return api.route(caller, frame),
        ApiKey::Produce => Some(QuotaKind::Produce),
        ApiKey::Fetch | ApiKey::ShareFetch => Some(QuotaKind::Consume),
        ApiKey::CreateTopics | ApiKey::CreatePartitions | ApiKey::DeleteTopics => Some(QuotaKind::Mutation),
        _ => None,
    };
    let find = |kind| {
        quotas.of_principal(kind, &caller.principal, frame.client_id()).map(|(entity, rate)| (kind, entity, rate))
    };
    let applied: Vec<Applied> = own_kind.into_iter().chain([QuotaKind::Request]).filter_map(find).collect();
    if applied.is_empty() {
        return api.route(caller, frame);
    }
    if let Some((first, _)) = caller.principal.split_once(SECOND_NAME)
        && applied.iter().any(|it| quotas.of_principal(it.0, first, frame.client_id()).is_none_or(|own| own.0 != it.1))
    {
        crate::tls::warn_of_second_name(&caller.principal, "a quota");
    }
    let (throttle, bytes) = (api.throttle.clone(), frame.bytes.len());
    let partitions = if applied[0].0 == QuotaKind::Mutation { mutations(api, key, &frame).unwrap_or(0) } else { 0 };
    let began = Instant::now();
    let delayed_until = throttle.charge(&applied, |_| 0.0).map(|(debt, _)| began + debt.min(DELAY_MAX));
    let delayed_until = delayed_until.filter(|_| key != ApiKey::ShareFetch || throttle.holds_back_share_fetch());
    // Locks would run while the response is delayed.
    if key == ApiKey::ShareFetch && delayed_until.is_some() {
        frame.bytes = frame.body().and_then(|body| without_records(&frame.bytes, &body)).unwrap_or(frame.bytes);
    }
    let called = api.route(caller, frame)?;
    let took = began.elapsed();
    throttle.charge_and_mute(&applied, |kind| match kind {
        QuotaKind::Produce => bytes as f64,
        QuotaKind::Consume => 0.0,
        QuotaKind::Request => took.as_secs_f64() * 100.0,
        QuotaKind::Mutation => partitions as f64,
    });
    // A proxy's response still begins with the tagged fields of the leader's header.
    let header_bytes = usize::from(called.header_version < key.response_header_version(version));
    let response = match called.reply {
        Reply::Silent(_) | Reply::Last(..) => return Ok(called),
        Reply::Now(encoded) => Box::pin(std::future::ready(Ok(encoded))),
        Reply::Later(response) => response,
    };
    let reply = Reply::later(async move {
        if let Some(until) = delayed_until {
            tokio::time::sleep_until(until.into()).await;
        }
        let encoded = response.await?;
        let bytes = encoded.iter().map(ReadPiece::len).sum::<usize>() as f64;
        let amount = |kind| if kind == QuotaKind::Consume { bytes } else { 0.0 };
        let Some((pause, kind)) = throttle.charge_and_mute(&applied, amount) else { return Ok(encoded) };
        metrics::counter!("katomic_quota_throttled_total", "quota" => kind.name()).increment(1);
        with_throttle_time(encoded, (key, version), header_bytes, pause.as_millis() as i32).ok_or(Close::Internal)
    });
    Ok(Called { reply, ..called })
}

/// Returns how many partitions a request asks to create or to delete.
fn mutations(api: &Api, key: ApiKey, frame: &Frame) -> Option<usize> {
    let frame = old_versions::decodable(frame)?;
    let (mut body, version) = (frame.body()?, frame.version);
    let (topics, usual) =
        api.log.read(|machine| (machine.topics().clone(), api.settings.partitions(machine.configs())));
    let size = |topic: TopicRef<'_>| match topic {
        TopicRef::Name(name) => topics.named(name).map(|topic| topic.partitions.len()),
        TopicRef::Id(id) => topics.by_public_id(id).map(|topic| topic.partitions.len()),
    };
    let count = |given: i32| usize::try_from(given).unwrap_or(usual.unsigned_abs() as usize);
    Some(match key {
        ApiKey::CreateTopics => {
            let request = CreateTopicsRequest::decode(&mut body, version).ok().filter(|of| !of.validate_only)?;
            let new = request.topics.iter().filter(|of| size(TopicRef::Name(&of.name)).is_none());
            new.map(|of| count(of.num_partitions).max(of.assignments.len())).sum()
        }
        ApiKey::CreatePartitions => {
            let request = CreatePartitionsRequest::decode(&mut body, version).ok().filter(|of| !of.validate_only)?;
            let grown = request.topics.iter();
            grown.filter_map(|of| Some(count(of.count).saturating_sub(size(TopicRef::Name(&of.name))?))).sum()
        }
        _ => {
            let request = DeleteTopicsRequest::decode(&mut body, version).ok()?;
            let by_either = request.topics.iter().map(|of| match &of.name {
                Some(name) => TopicRef::Name(name),
                None => TopicRef::Id(TopicId(of.topic_id.into_bytes())),
            });
            request.topic_names.iter().map(|name| TopicRef::Name(name)).chain(by_either).filter_map(size).sum()
        }
    })
}

/// Returns where `throttle_time_ms` is in a response body, if the response has it at a fixed place.
fn throttle_time_at(key: ApiKey, version: i16) -> Option<usize> {
    let since = match key {
        ApiKey::Produce | ApiKey::DescribeQuorum => return None,
        ApiKey::OffsetDelete => return Some(2),
        ApiKey::Metadata | ApiKey::OffsetCommit | ApiKey::OffsetFetch => 3,
        ApiKey::ListOffsets | ApiKey::JoinGroup | ApiKey::CreateTopics | ApiKey::OffsetForLeaderEpoch => 2,
        ApiKey::FindCoordinator | ApiKey::Heartbeat | ApiKey::LeaveGroup | ApiKey::SyncGroup => 1,
        ApiKey::DescribeGroups | ApiKey::ListGroups | ApiKey::DeleteTopics => 1,
        _ => 0,
    };
    (version >= since).then_some(0)
}

/// Writes the throttle time into an encoded response, whose body begins after `header_bytes`.
fn with_throttle_time(
    mut encoded: Encoded,
    (key, version): (ApiKey, i16),
    header_bytes: usize,
    ms: i32,
) -> Option<Encoded> {
    if key == ApiKey::Produce && version >= 3 {
        let mut body = joined(encoded)?;
        let header = body.split_to(header_bytes.min(body.len()));
        let response = ProduceResponse::decode(&mut body, version).ok()?.with_throttle_time_ms(ms);
        return Some(std::iter::once(header.into()).chain(encode(&response, version)).collect());
    }
    if key == ApiKey::Produce && version >= 1 {
        // It is the last field.
        let body = joined(encoded)?;
        let time = Bytes::copy_from_slice(&ms.to_be_bytes());
        return Some(vec![body.slice(..body.len().checked_sub(time.len())?).into(), time.into()]);
    }
    let Some(at) = throttle_time_at(key, version).map(|at| header_bytes + at) else { return Some(encoded) };
    let mut head = BytesMut::new();
    for piece in &mut encoded {
        let ReadPiece::Memory(bytes) = piece else { break };
        head.extend_from_slice(&bytes.split_to((at + 4 - head.len()).min(bytes.len())));
    }
    head.get_mut(at..at + 4)?.copy_from_slice(&ms.to_be_bytes());
    encoded.insert(0, head.freeze().into());
    Some(encoded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throttle_time_is_patched_into_the_right_field_of_every_response_version() {
        use kafka_protocol::messages as m;
        use kafka_protocol::protocol::{Encodable, Request};

        use crate::api::whole;
        let mut checked =
            vec![ApiKey::ApiVersions, ApiKey::SaslHandshake, ApiKey::SaslAuthenticate, ApiKey::DescribeQuorum];
        macro_rules! check {
            ($($request:ident)*) => {$({
                let row = APIS.iter().find(|row| row.key as i16 == m::$request::KEY).unwrap();
                for version in row.served_from..=row.max {
                    let plain = <m::$request as Request>::Response::default();
                    let mut expected = BytesMut::from(&[0][..]);
                    if plain.clone().with_throttle_time_ms(7).encode(&mut expected, version).is_err() {
                        expected = BytesMut::from(&[&[0], &whole(&encode(&plain, version))[..]].concat()[..]);
                    }
                    let relayed = std::iter::once(bytes::Bytes::from_static(&[0]).into()).chain(encode(&plain, version));
                    let patched = with_throttle_time(relayed.collect(), (row.key, version), 1, 7).unwrap();
                    assert_eq!(whole(&patched), expected, "{} v{version}", row.name);
                }
                checked.push(row.key);
            })*};
        }
        check!(
            ProduceRequest FetchRequest ListOffsetsRequest MetadataRequest OffsetCommitRequest OffsetFetchRequest
            FindCoordinatorRequest JoinGroupRequest HeartbeatRequest LeaveGroupRequest SyncGroupRequest
            DescribeGroupsRequest ListGroupsRequest CreateTopicsRequest DeleteTopicsRequest DeleteRecordsRequest
            InitProducerIdRequest OffsetForLeaderEpochRequest AddPartitionsToTxnRequest AddOffsetsToTxnRequest
            EndTxnRequest TxnOffsetCommitRequest DescribeAclsRequest CreateAclsRequest DeleteAclsRequest
            DescribeConfigsRequest AlterConfigsRequest DescribeLogDirsRequest CreatePartitionsRequest
            DeleteGroupsRequest ElectLeadersRequest IncrementalAlterConfigsRequest AlterPartitionReassignmentsRequest
            ListPartitionReassignmentsRequest OffsetDeleteRequest DescribeClientQuotasRequest
            AlterClientQuotasRequest DescribeUserScramCredentialsRequest AlterUserScramCredentialsRequest
            DescribeClusterRequest DescribeProducersRequest DescribeTransactionsRequest ListTransactionsRequest
            ConsumerGroupHeartbeatRequest ConsumerGroupDescribeRequest ListConfigResourcesRequest
            DescribeTopicPartitionsRequest AddRaftVoterRequest RemoveRaftVoterRequest ShareGroupHeartbeatRequest
            ShareGroupDescribeRequest ShareFetchRequest ShareAcknowledgeRequest DescribeShareGroupOffsetsRequest
            AlterShareGroupOffsetsRequest DeleteShareGroupOffsetsRequest
        );
        assert_eq!(APIS.iter().find(|row| !checked.contains(&row.key)).map(|row| row.name), None);
    }
}
