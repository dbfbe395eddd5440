//! Converts between Kafka's Fetch messages and the types and errors of `read::sessions`.

use hashlink::LinkedHashMap;
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::{ApiKey, FetchRequest};
use uuid::Uuid;

use super::encoder::{self, PartitionAnswer};
use crate::api::context::TopicRef;
use crate::api::{Encoded, errors};
use crate::read::sessions::{NO_SESSION, Named, PartitionSummary, SessionError, SessionRequest, TopicKey, Wanted};
use crate::types::{Offset, TopicId};

/// First version that names topics by id (KIP-516).
const TOPIC_IDS: i16 = 13;

/// Extracts the session fields and partitions of a request. Before v7 the fields' defaults mean "no session".
pub(super) fn params(request: &FetchRequest, version: i16) -> SessionRequest {
    let by_id = version >= TOPIC_IDS;
    let key =
        |name: &str, id: Uuid| if by_id { TopicKey::Id(TopicId(id.into_bytes())) } else { TopicKey::Name(name.into()) };
    let mut partitions = Vec::with_capacity(request.topics.iter().map(|topic| topic.partitions.len()).sum());
    for topic in &request.topics {
        let key = key(&topic.topic, topic.topic_id);
        for partition in &topic.partitions {
            let wanted = Wanted {
                from: Offset(partition.fetch_offset),
                bytes_max: u32::try_from(partition.partition_max_bytes).unwrap_or(0),
                leader_epoch: partition.current_leader_epoch,
            };
            partitions.push(((key.clone(), partition.partition), wanted));
        }
    }
    if partitions.len() > 1 && may_repeat(request) {
        // A repeated partition keeps its first position and its last values (Kafka's `FetchRequest.fetchData`).
        let mut distinct: LinkedHashMap<Named, Wanted> = LinkedHashMap::with_capacity(partitions.len());
        for (named, wanted) in partitions.drain(..) {
            distinct.replace(named, wanted);
        }
        partitions.extend(distinct);
    }
    let mut forgotten: Vec<Named> = Vec::new();
    for topic in &request.forgotten_topics_data {
        let key = key(&topic.topic, topic.topic_id);
        forgotten.extend(topic.partitions.iter().map(|partition| (key.clone(), *partition)));
    }
    SessionRequest { id: request.session_id, epoch: request.session_epoch, by_id, partitions, forgotten }
}

/// Returns false if no partition is named twice. Sorting numbers costs far less than hashing every topic's name.
fn may_repeat(request: &FetchRequest) -> bool {
    let mut topics: Vec<_> = request.topics.iter().collect();
    topics.sort_unstable_by_key(|&topic| (topic.topic_id, &topic.topic));
    topics.chunk_by(|one, other| (one.topic_id, &one.topic) == (other.topic_id, &other.topic)).any(|same| {
        let mut numbers: Vec<i32> = same.iter().flat_map(|topic| &topic.partitions).map(|it| it.partition).collect();
        numbers.sort_unstable();
        numbers.windows(2).any(|pair| pair[0] == pair[1])
    })
}

/// Returns what the session needs to know of one partition's response.
pub(super) fn summary(answer: &PartitionAnswer) -> PartitionSummary {
    PartitionSummary {
        high_watermark: answer.high_watermark,
        log_start_offset: answer.log_start_offset,
        records: answer.batches.bytes > 0,
        insists: answer.error != 0 || answer.preferred_replica >= 0,
    }
}

/// Encodes the response to a fetch whose session cannot continue.
pub(super) fn refused(error: SessionError, version: i16) -> Encoded {
    let error = match error {
        SessionError::NotFound => E::FetchSessionIdNotFound,
        SessionError::Epoch => E::InvalidFetchSessionEpoch,
        SessionError::TopicId => E::FetchSessionTopicIdError,
    };
    encoder::encode(version, errors::told(error, ApiKey::Fetch), NO_SESSION, &[], &[])
}

/// Converts a session's topic key for a lookup in the state.
pub(super) fn topic_ref(key: &TopicKey) -> TopicRef<'_> {
    match key {
        TopicKey::Name(name) => TopicRef::Name(name),
        TopicKey::Id(id) => TopicRef::Id(*id),
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};

    use super::*;

    #[test]
    fn a_duplicate_partition_in_a_fetch_is_read_once_from_its_last_given_offset() {
        let of = |partition, from| FetchPartition::default().with_partition(partition).with_fetch_offset(from);
        let topic =
            |partitions| FetchTopic::default().with_topic_id(Uuid::from_bytes([1; 16])).with_partitions(partitions);
        let topics = vec![topic(vec![of(0, 1), of(1, 2), of(0, 3)]), topic(vec![of(1, 4), of(2, 5)])];
        let params = params(&FetchRequest::default().with_topics(topics), 17);
        let found: Vec<_> =
            params.partitions.iter().map(|((_, partition), wanted)| (*partition, wanted.from.0)).collect();
        assert_eq!(found, [(0, 3), (1, 4), (2, 5)]);
    }
}
