//! A consumer's requests about offsets: OffsetFetch, OffsetCommit and ListOffsets.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{
    GroupId, ListOffsetsRequest, ListOffsetsResponse, OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest,
    TopicName,
};
use kafka_protocol::protocol::StrBytes;

use crate::api::Session;
use crate::http::proxy::cursor::READ_COMMITTED;
use crate::http::proxy::errors::{of_kafka, settled};
use crate::http::reply::Failure;

/// The last version that names one group.
const FETCH_VERSION: i16 = 7;
/// The first version with a member epoch.
const COMMIT_VERSION: i16 = 9;
const LIST_VERSION: i16 = 6;

/// A topic and one of its partitions.
pub(super) type Place = (TopicName, i32);
/// Offsets with their metadata.
pub(super) type Offsets = BTreeMap<Place, (i64, StrBytes)>;
/// What the leader has said about each partition.
type Results<T> = BTreeMap<Place, Result<T, E>>;

fn by_topic(places: &[Place]) -> impl Iterator<Item = (TopicName, &[Place])> {
    places.chunk_by(|a, b| a.0 == b.0).map(|of| (of[0].0.clone(), of))
}

/// Returns the committed offsets and metadata, where −1 means none. With `is_stable`, a partition whose offset an
/// open transaction has staged gets an error.
pub(super) async fn committed(
    session: &mut Session,
    group: &GroupId,
    places: &[Place],
    is_stable: bool,
) -> Result<Results<(i64, StrBytes)>, Failure> {
    let mut topics = Vec::new();
    for (name, of) in by_topic(places) {
        let partitions = of.iter().map(|place| place.1).collect();
        topics.push(OffsetFetchRequestTopic::default().with_name(name).with_partition_indexes(partitions));
    }
    let request = OffsetFetchRequest::default().with_group_id(group.clone()).with_require_stable(is_stable);
    let response = settled(session, (request.with_topics(Some(topics)), FETCH_VERSION), |it| it.error_code).await?;
    if let Some(error) = E::try_from_code(response.error_code) {
        return Err(of_kafka(error, &format!("group {}", group.as_str())));
    }
    let mut results = Results::new();
    for topic in response.topics {
        for it in topic.partitions {
            let found = Ok((it.committed_offset, it.metadata.unwrap_or_default()));
            results
                .insert((topic.name.clone(), it.partition_index), E::try_from_code(it.error_code).map_or(found, Err));
        }
    }
    Ok(results)
}

/// Returns the offsets for one of ListOffsets' special timestamps.
pub(super) async fn listed(session: &mut Session, places: &[Place], timestamp: i64) -> Result<Results<i64>, Failure> {
    let mut request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_isolation_level(READ_COMMITTED);
    for (name, of) in by_topic(places) {
        let partition =
            |it: &Place| ListOffsetsPartition::default().with_partition_index(it.1).with_timestamp(timestamp);
        let partitions = of.iter().map(partition).collect();
        request.topics.push(ListOffsetsTopic::default().with_name(name).with_partitions(partitions));
    }
    let code = |response: &ListOffsetsResponse| {
        response.topics.iter().flat_map(|topic| &topic.partitions).next().map_or(0, |it| it.error_code)
    };
    let mut results = Results::new();
    for topic in settled(session, (request, LIST_VERSION), code).await?.topics {
        for it in topic.partitions {
            let found = E::try_from_code(it.error_code).map_or(Ok(it.offset), Err);
            results.insert((topic.name.clone(), it.partition_index), found);
        }
    }
    Ok(results)
}

/// Adds the offsets to a request that names the member, and sends it. Fails if any is refused.
pub(super) async fn commit(
    session: &mut Session,
    mut request: OffsetCommitRequest,
    offsets: Offsets,
) -> Result<(), Failure> {
    for ((name, index), (offset, metadata)) in offsets {
        let partition =
            OffsetCommitRequestPartition::default().with_partition_index(index).with_committed_offset(offset);
        let mut topic: OffsetCommitRequestTopic = request.topics.pop_if(|last| last.name == name).unwrap_or_default();
        topic.partitions.push(partition.with_committed_metadata(Some(metadata)));
        request.topics.push(topic.with_name(name));
    }
    let code = |response: &OffsetCommitResponse| first_refusal(response).map_or(0, |(error, _)| error.code());
    let response = settled(session, (request, COMMIT_VERSION), code).await?;
    match first_refusal(&response) {
        None => Ok(()),
        Some((error @ E::PolicyViolation, place)) => {
            Err(Failure::of_kafka(error.code(), format!("{place}: only a transaction may write a kept offset")))
        }
        Some((error, place)) => Err(of_kafka(error, &place)),
    }
}

fn first_refusal(response: &OffsetCommitResponse) -> Option<(E, String)> {
    let mut all = response.topics.iter().flat_map(|topic| topic.partitions.iter().map(|it| (topic.name.as_str(), it)));
    all.find_map(|(topic, it)| Some((E::try_from_code(it.error_code)?, format!("{topic}-{}", it.partition_index))))
}
