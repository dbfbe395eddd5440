//! ListOffsets (key 2), versions 1–10, and OffsetForLeaderEpoch (key 23), versions 2–4.
//!
//! - ListOffsets v2 adds the isolation level. With read_committed the latest offset is the last stable offset, and a
//!   search finds nothing at or above it. v4 adds leader epochs, and v10 a timeout for tiered storage (KIP-1075).
//! - Special timestamps: from v7, −3 finds the record with the greatest timestamp (KIP-734). From v8, −4 finds the
//!   earliest local offset (KIP-405). From v9, −5 finds the last archived offset of a topic that is or was
//!   tiered (KIP-1005), or else returns −1.
//! - A timestamp after the last record returns offset −1 without an error. An undefined negative timestamp, or one that
//!   is too new for the version, gets UNSUPPORTED_VERSION, as in Kafka's `ReplicaManager.fetchOffset`.
//! - Every occurrence of a repeated partition gets INVALID_REQUEST, as in Kafka. A timestamp search may read files.
//! - A search in an evicted segment waits for its download, and gets KAFKA_STORAGE_ERROR if that fails. The request's
//!   further searches that may need the store then get the same error at once.
//! - With reads by rack, a follower forwards the ListOffsets of clients that would not ask the leader after a refusal.
//! - OffsetForLeaderEpoch returns the end offset of an epoch (KIP-101, KIP-320). Consumers request it after a leader
//!   change.

use std::cell::Cell;
use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::list_offsets_request::ListOffsetsPartition;
use kafka_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use kafka_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use kafka_protocol::messages::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use kafka_protocol::messages::{
    ApiKey, ListOffsetsRequest, ListOffsetsResponse, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    TopicName,
};
use tokio::sync::Semaphore;

use crate::api::view::PartitionRole;
use crate::api::{Api, Call, Close, Malformed, Reply, encode, errors};
use crate::config::limits::TIME_QUERIES_MAX;
use crate::config::log_throttle::LogThrottle;
use crate::read::{Isolation, SegmentError, Stable};
use crate::state::partitions::Partition;
use crate::state::{Machine, offsets_topic};
use crate::types::records::aborted::END_OF_RECORDS_TAG;
use crate::types::trees::CollectTree;
use crate::types::{LogIndex, Offset, PartitionId, Term, TopicPartition};

/// Limits the number of concurrent timestamp searches.
static TIME_QUERIES: Semaphore = Semaphore::const_new(TIME_QUERIES_MAX);

/// Limits the concurrent searches that may wait for the store, so that a slow store does not delay the others.
static COLD_TIME_QUERIES: Semaphore = Semaphore::const_new(TIME_QUERIES_MAX);

/// Clients retry without a pause.
static UNREADABLE: LogThrottle = LogThrottle::new();

/// A tagged field by which the schema registry asks for a topic's id. The response has `Option<TopicId>` in postcard,
/// or no bytes if the node lacks the lease. Without it, a deposed leader could say that a new topic does not exist.
pub(crate) const TOPIC_ID_TAG: i32 = 0x4b43;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;

/// A lookup's timestamp, offset and leader epoch. Each is −1 if there is none.
type Found = (i64, i64, i32);

/// Answers ListOffsets. A timestamp search may read files, so it runs on a blocking thread.
///
/// # Errors
/// If the request cannot be decoded.
pub fn handle(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: ListOffsetsRequest = call.decode("ListOffsets")?;
    let (api, version) = (call.api.clone(), call.version);
    let reads_files = request.topics.iter().flat_map(|topic| &topic.partitions).any(is_search);
    if !reads_files && api.cluster.is_level_with_followers() {
        return Ok(Reply::now(&list(&Lookup::new(&api), request, version), version));
    }
    Ok(Reply::later(async move {
        if !reads_files {
            return Ok(encode(&list(&Lookup::after_catch_up(&api).await, request, version), version));
        }
        let mut searched = request.topics.iter().filter(|topic| topic.partitions.iter().any(is_search));
        let is_cold = searched.any(|topic| may_be_evicted(&api, &topic.name));
        let permit = (if is_cold { &COLD_TIME_QUERIES } else { &TIME_QUERIES }).acquire().await;
        let lookup = Lookup::after_catch_up(&api).await;
        let listed = tokio::task::spawn_blocking(move || {
            // Hold the permit until the search ends, even if the client disconnects first.
            let _permit = permit;
            list(&lookup, request, version)
        });
        listed.await.map(|response| encode(&response, version)).map_err(|_| Close::Internal)
    }))
}

fn is_search(part: &ListOffsetsPartition) -> bool {
    part.timestamp >= 0 || part.timestamp == MAX_TIMESTAMP
}

/// Returns whether some of a topic's segments may be only in the store.
fn may_be_evicted(api: &Api, topic: &str) -> bool {
    api.log.read(|machine| machine.topics().named(topic).is_some_and(|topic| machine.archive().was_tiered(topic.id)))
}

fn list(lookup: &Lookup, request: ListOffsetsRequest, version: i16) -> ListOffsetsResponse {
    let (times, isolation) = (times_named(&request), Isolation::of(request.isolation_level));
    let topics = request.topics.into_iter().map(|topic| {
        let times = &times[&topic.name];
        let partitions = topic.partitions.iter().map(|part| {
            let response = ListOffsetsPartitionResponse::default().with_partition_index(part.partition_index);
            let is_once = times[&part.partition_index] == 1;
            let found =
                if is_once { lookup.list(&topic.name, part, (version, isolation)) } else { Err(E::InvalidRequest) };
            match found {
                Ok((timestamp, offset, epoch)) => {
                    let epoch = if version >= 4 { epoch } else { -1 };
                    response.with_timestamp(timestamp).with_offset(offset).with_leader_epoch(epoch)
                }
                Err(error) => response.with_error_code(errors::told(error, ApiKey::ListOffsets)),
            }
        });
        let partitions = partitions.collect();
        let id = topic.unknown_tagged_fields.get(&TOPIC_ID_TAG).map(|_| (TOPIC_ID_TAG, lookup.topic_id(&topic.name)));
        let response = ListOffsetsTopicResponse::default().with_name(topic.name).with_partitions(partitions);
        response.with_unknown_tagged_fields(id.into_iter().collect_tree())
    });
    ListOffsetsResponse::default().with_topics(topics.collect())
}

/// Counts how often the request names each partition.
fn times_named(request: &ListOffsetsRequest) -> BTreeMap<TopicName, BTreeMap<PartitionId, usize>> {
    let mut times: BTreeMap<TopicName, BTreeMap<PartitionId, usize>> = BTreeMap::new();
    for topic in &request.topics {
        let times = times.entry(topic.name.clone()).or_default();
        for part in &topic.partitions {
            *times.entry(part.partition_index).or_default() += 1;
        }
    }
    times
}

/// Answers OffsetForLeaderEpoch.
///
/// # Errors
/// If the request cannot be decoded.
pub fn handle_leader_epoch(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: OffsetForLeaderEpochRequest = call.decode("OffsetForLeaderEpoch")?;
    let (api, version) = (call.api.clone(), call.version);
    if api.cluster.is_level_with_followers() {
        return Ok(Reply::now(&ends_of_epochs(&Lookup::new(&api), request), version));
    }
    Ok(Reply::later(async move {
        let lookup = Lookup::after_catch_up(&api).await;
        Ok(encode(&ends_of_epochs(&lookup, request), version))
    }))
}

fn ends_of_epochs(lookup: &Lookup, request: OffsetForLeaderEpochRequest) -> OffsetForLeaderEpochResponse {
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|part| {
            let response = EpochEndOffset::default().with_partition(part.partition);
            match lookup.end_of_epoch(&topic.topic, part) {
                Ok(Some((epoch, end))) => response.with_leader_epoch(epoch).with_end_offset(end.0),
                Ok(None) => response.with_leader_epoch(-1).with_end_offset(-1),
                Err(error) => response
                    .with_error_code(errors::told(error, ApiKey::OffsetForLeaderEpoch))
                    .with_leader_epoch(-1)
                    .with_end_offset(-1),
            }
        });
        let partitions = partitions.collect();
        OffsetForLeaderTopicResult::default().with_topic(topic.topic).with_partitions(partitions)
    });
    OffsetForLeaderEpochResponse::default().with_topics(topics.collect())
}

/// The role and the visible log index that all partitions of a request are looked up with.
struct Lookup {
    api: Api,
    role: PartitionRole,
    visible: Option<LogIndex>,
    /// A search that may have needed the store has failed. Each further one could wait as long again.
    has_store_failed: Cell<bool>,
}

impl Lookup {
    fn new(api: &Api) -> Self {
        Self {
            api: api.clone(),
            role: api.cluster.standing(),
            visible: api.reader.visible(),
            has_store_failed: Cell::new(false),
        }
    }

    /// Creates a lookup once this leader has applied everything that a consumer may have read from a follower.
    /// Otherwise it could return an end offset below the consumer's position, which the consumer would take for
    /// truncation. If the wait times out, every partition gets NOT_LEADER_OR_FOLLOWER.
    async fn after_catch_up(api: &Api) -> Self {
        let leads = matches!(api.cluster.standing(), PartitionRole::Leads(_));
        let caught_up = !leads || api.cluster.caught_up_with_followers().await;
        let found = Self::new(api);
        if caught_up { found } else { Self { role: PartitionRole::Away(None), ..found } }
    }

    /// Checks the role and the client's epoch. Returns the partition, its replicated state and the current epoch.
    fn partition(&self, topic: &str, index: i32, epoch: i32) -> Result<(TopicPartition, Partition, i32), E> {
        // As in Kafka, only the leader answers: a follower's log may end before the client's position.
        let epoch = self.role.admit(epoch, false)?;
        let find = |machine: &Machine| {
            let topic = machine.topics().readable_named(topic)?;
            let mut partition = topic.partitions.get(usize::try_from(index).ok()?)?.clone();
            if topic.id == offsets_topic::ID {
                partition.next_offset = Offset(machine.offsets_topic_next());
            }
            Some((TopicPartition { topic: topic.id, partition: index }, partition))
        };
        let (at, partition) = self.api.log.read(find).ok_or(E::UnknownTopicOrPartition)?;
        Ok((at, partition, epoch))
    }

    /// Returns `found` if the leader's lease still holds. Otherwise another leader may have newer records.
    fn still_true<T>(&self, found: T) -> Result<T, E> {
        match self.role {
            PartitionRole::Leads(epoch) if self.api.cluster.leased() == Some(epoch) => Ok(found),
            _ => Err(E::NotLeaderOrFollower),
        }
    }

    /// Returns the field [`TOPIC_ID_TAG`].
    fn topic_id(&self, name: &str) -> bytes::Bytes {
        let id = self.still_true(self.api.log.read(|machine| machine.topics().named(name).map(|topic| topic.id)));
        id.ok().and_then(|id| postcard::to_vec(&id).ok()).unwrap_or_default().into()
    }

    fn end_of_epoch(&self, topic: &str, part: &OffsetForLeaderPartition) -> Result<Option<(i32, Offset)>, E> {
        // A consumer would take the end of an unfinished copy for truncation.
        if self.api.log.read(|machine| machine.topics().named(topic).is_some_and(|it| it.is_being_restored())) {
            return Err(E::NotLeaderOrFollower);
        }
        let (_, partition, current) = self.partition(topic, part.partition, part.current_leader_epoch)?;
        self.still_true(partition.end_offset_for(part.leader_epoch, current))
    }

    /// Looks up an offset of `__consumer_offsets`, whose records have no leader epoch.
    fn list_view(&self, timestamp: i64, epoch: i32) -> Result<Found, E> {
        let view = self.api.log.read(Machine::offsets_view).ok_or(E::UnknownTopicOrPartition)?;
        let record = match timestamp {
            LATEST => return Ok((-1, view.end(), epoch)),
            EARLIEST | EARLIEST_LOCAL => return Ok((-1, 0, epoch)),
            LATEST_TIERED => None,
            MAX_TIMESTAMP => view.newest(),
            _ => view.first_since(timestamp),
        };
        Ok(record.map_or((-1, -1, -1), |(timestamp, offset)| (timestamp, offset, -1)))
    }

    fn list(
        &self,
        topic: &str,
        part: &ListOffsetsPartition,
        (version, isolation): (i16, Isolation),
    ) -> Result<Found, E> {
        let (at, partition, current) = self.partition(topic, part.partition_index, part.current_leader_epoch)?;
        if at == offsets_topic::PARTITION {
            check_timestamp(part.timestamp, version)?;
            return self.still_true(self.list_view(part.timestamp, current)?);
        }
        let segments = self.api.reader.segments();
        let visible = self.visible.ok_or(E::NotLeaderOrFollower)?;
        let Stable { bounds, last_stable_offset, .. } =
            segments.stable(at, visible, false).map_err(|it| failed(&it))?;
        let is_committed = isolation == Isolation::ReadCommitted;
        check_timestamp(part.timestamp, version)?;
        let is_cold = is_search(part) && may_be_evicted(&self.api, topic);
        if is_cold && self.has_store_failed.get() {
            return Err(E::KafkaStorageError);
        }
        let by_record = |found: Result<Option<(i64, Offset)>, SegmentError>| match found {
            Ok(Some((_, offset))) if is_committed && offset >= last_stable_offset => Ok((-1, -1, -1)),
            Ok(Some((timestamp, offset))) => Ok((timestamp, offset.0, epoch_of(&partition, offset))),
            Ok(None) => Ok((-1, -1, -1)),
            Err(error) => {
                self.has_store_failed.update(|has| has || (is_cold && matches!(error, SegmentError::Io { .. })));
                Err(failed(&error))
            }
        };
        // An empty log will get its first record in the current epoch.
        let first = |start: Offset| {
            (-1, start.0, if partition.leader_epochs.is_empty() { current } else { epoch_of(&partition, start) })
        };
        let tiered = || segments.tiered_offsets(at, visible).map_err(|error| failed(&error));
        let found = match part.timestamp {
            LATEST if part.unknown_tagged_fields.contains_key(&END_OF_RECORDS_TAG) => {
                let end = self.api.log.read(|machine| machine.end_of_records(at));
                Ok((-1, end.ok_or(E::UnknownTopicOrPartition)?.0, current))
            }
            LATEST if is_committed => Ok((-1, last_stable_offset.0, current)),
            LATEST => Ok((-1, bounds.high_watermark.0, current)),
            EARLIEST => Ok(first(bounds.log_start_offset)),
            EARLIEST_LOCAL => Ok(first(tiered()?.0)),
            // The backup archives the segments of other topics too, but Kafka's tools expect −1 for those.
            LATEST_TIERED => match tiered()?.1.filter(|_| may_be_evicted(&self.api, topic)) {
                Some(last) => Ok((-1, last.0, epoch_of(&partition, last))),
                None => Ok((-1, -1, -1)),
            },
            MAX_TIMESTAMP => by_record(segments.max_timestamp(at, visible)),
            timestamp => by_record(segments.offset_for_timestamp(at, visible, timestamp)),
        }?;
        self.still_true(found)
    }
}

/// Checks that a negative timestamp has a meaning in this version.
fn check_timestamp(timestamp: i64, version: i16) -> Result<(), E> {
    let since = match timestamp {
        0.. | LATEST | EARLIEST => return Ok(()),
        MAX_TIMESTAMP => 7,
        EARLIEST_LOCAL => 8,
        LATEST_TIERED => 9,
        _ => return Err(E::UnsupportedVersion),
    };
    if version >= since { Ok(()) } else { Err(E::UnsupportedVersion) }
}

/// Returns the epoch in which the record at `offset` was written, or −1 if it was copied or nothing was written yet.
fn epoch_of(partition: &Partition, offset: Offset) -> i32 {
    let written = |&&(_, first): &&(Term, Offset)| first <= offset;
    let last = partition.leader_epochs.iter().rev().find(written);
    last.map_or(-1, |(term, _)| term.leader_epoch())
}

fn failed(error: &SegmentError) -> E {
    match error {
        SegmentError::UnknownPartition => E::UnknownTopicOrPartition,
        SegmentError::OffsetOutOfRange => E::OffsetOutOfRange,
        SegmentError::Io { .. } | SegmentError::Damaged { .. } => {
            if let Some(left_out) = UNREADABLE.allow() {
                tracing::error!(%error, left_out, "ListOffsets cannot read");
            }
            E::KafkaStorageError
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_offsets_accepts_a_special_timestamp_only_from_the_version_that_defines_it() {
        let served = |timestamp| (1..=10).filter(|version| check_timestamp(timestamp, *version).is_ok()).min();
        assert_eq!([served(0), served(LATEST), served(EARLIEST)], [Some(1); 3]);
        assert_eq!(
            [served(MAX_TIMESTAMP), served(EARLIEST_LOCAL), served(LATEST_TIERED), served(-6), served(i64::MIN)],
            [Some(7), Some(8), Some(9), None, None]
        );
    }

    #[test]
    fn list_offsets_returns_the_leader_epoch_that_wrote_the_offset() {
        let leader_epochs = vec![(Term(2), Offset(0)), (Term(5), Offset(10))];
        let partition = Partition { leader_epochs, ..Partition::default() };
        assert_eq!([0, 9, 10, 11].map(|offset| epoch_of(&partition, Offset(offset))), [2, 2, 5, 5]);
        assert_eq!(epoch_of(&Partition::default(), Offset(0)), -1);
    }
}
