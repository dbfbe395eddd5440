//! One member of a share group, with its heartbeats and its share session on one connection to the leader.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::share_fetch_response::ShareFetchableTopicResponse;
use kafka_protocol::messages::share_group_heartbeat_response::Assignment;
use kafka_protocol::messages::{ShareAcknowledgeRequest, ShareFetchRequest, ShareGroupHeartbeatRequest};
use uuid::Uuid;

use crate::cli::client::{Client, check, is_transient, text, topic_name};
use crate::cli::output::distinct;
use crate::types::offset_map::Offsets;

const FETCH_BYTES: i32 = 1 << 20;
const FETCH_WAIT_MS: i32 = 500;
/// The epochs that begin and end both a membership and a share session.
const BEGINS: i32 = 0;
const ENDS: i32 = -1;
/// Kafka's `AcknowledgeType.ACCEPT`.
const ACCEPT: i8 = 1;

/// What the command was asked to read.
pub(in crate::cli::records) struct Wanted<'a> {
    pub at: &'a str,
    pub group: &'a str,
    pub topics: &'a [String],
    /// Empty for all.
    pub partitions: &'a [i32],
    pub follows: bool,
}

impl Wanted<'_> {
    pub fn has(&self, partition: i32) -> bool {
        self.partitions.is_empty() || self.partitions.contains(&partition)
    }
}

pub(super) enum Failure {
    /// It may pass if the member finds the leader and joins again.
    Transient(String),
    Final(String),
}

pub(super) fn checked(code: i16, message: Option<&str>) -> Result<(), Failure> {
    // An overloaded leader answers a ShareFetch with KAFKA_STORAGE_ERROR.
    let passing = [E::UnknownMemberId, E::FencedMemberEpoch, E::InvalidRecordState, E::KafkaStorageError];
    let may_pass = is_transient(code) || passing.iter().any(|error| error.code() == code);
    check(code, message).map_err(if may_pass { Failure::Transient } else { Failure::Final })
}

pub(super) struct Member<'a> {
    pub client: Client,
    pub wanted: &'a Wanted<'a>,
    id: String,
    epoch: i32,
    heartbeat_at: Instant,
    /// The epoch of the session's next request.
    session_epoch: i32,
    assigned: Vec<FetchTopic>,
    names: BTreeMap<Uuid, String>,
}

impl<'a> Member<'a> {
    pub fn new(client: Client, wanted: &'a Wanted<'a>) -> Self {
        // Kafka reads it as a UUID in Base64, which has 22 characters.
        let id = format!("{:.21}A", Uuid::new_v4().simple().to_string());
        let (heartbeat_at, assigned, names) = (Instant::now(), Vec::new(), BTreeMap::new());
        Self { client, wanted, id, epoch: BEGINS, heartbeat_at, session_epoch: BEGINS, assigned, names }
    }

    /// Finds the leader. The next fetch joins under the same id.
    pub fn reconnect(&mut self) -> Result<(), String> {
        self.client = Client::leader(self.wanted.at)?;
        (self.epoch, self.session_epoch, self.heartbeat_at) = (BEGINS, BEGINS, Instant::now());
        Ok(())
    }

    pub fn is_assigned(&self) -> bool {
        !self.assigned.is_empty()
    }

    pub fn topic_name(&self, id: Uuid) -> &str {
        self.names.get(&id).map_or("", String::as_str)
    }

    /// Sends a heartbeat if one is due, and acquires records.
    pub fn fetch(&mut self, records_max: i32) -> Result<Vec<ShareFetchableTopicResponse>, Failure> {
        if self.client.is_login_ending() {
            self.reconnect().map_err(Failure::Final)?;
        }
        if Instant::now() >= self.heartbeat_at {
            self.heartbeat(self.epoch)?;
        }
        let epoch = self.next_session_epoch();
        let request = ShareFetchRequest::default()
            .with_group_id(Some(text(self.wanted.group).into()))
            .with_member_id(Some(text(&self.id)))
            .with_share_session_epoch(epoch)
            .with_max_wait_ms(FETCH_WAIT_MS)
            .with_min_bytes(1)
            .with_max_bytes(FETCH_BYTES)
            .with_max_records(records_max)
            .with_batch_size(records_max)
            // From version 2 on, the limit also holds within a batch.
            .with_share_acquire_mode(1)
            .with_topics(if epoch == BEGINS { self.assigned.clone() } else { Vec::new() });
        let response = self.client.request_in_session(&request, 2).map_err(|error| Failure::Transient(error.into()))?;
        checked(response.error_code, response.error_message.as_deref())?;
        Ok(response.responses)
    }

    /// Accepts ranges of offsets, by topic id and partition.
    pub fn accept(&mut self, printed: &[(Uuid, i32, Vec<Offsets>)]) -> Result<(), Failure> {
        if printed.is_empty() {
            return Ok(());
        }
        let batch = |offsets: &Offsets| {
            let batch = AcknowledgementBatch::default().with_acknowledge_types(vec![ACCEPT]);
            batch.with_first_offset(offsets.start).with_last_offset(offsets.end - 1)
        };
        let topics = printed.chunk_by(|one, next| one.0 == next.0).map(|of_topic| {
            let partitions = of_topic.iter().map(|(_, index, ranges)| {
                let partition = AcknowledgePartition::default().with_partition_index(*index);
                partition.with_acknowledgement_batches(ranges.iter().map(batch).collect())
            });
            AcknowledgeTopic::default().with_topic_id(of_topic[0].0).with_partitions(partitions.collect())
        });
        let epoch = self.next_session_epoch();
        self.acknowledge(epoch, topics.collect())
    }

    /// Releases the records that are still locked, and leaves. If that fails, the broker's timeouts do the same.
    pub fn leave(mut self) {
        if self.session_epoch != BEGINS {
            let _ = self.acknowledge(ENDS, Vec::new());
        }
        if self.epoch != BEGINS {
            let _ = self.heartbeat(ENDS);
        }
    }

    fn next_session_epoch(&mut self) -> i32 {
        let epoch = self.session_epoch;
        self.session_epoch = epoch.checked_add(1).unwrap_or(1);
        epoch
    }

    fn acknowledge(&mut self, epoch: i32, topics: Vec<AcknowledgeTopic>) -> Result<(), Failure> {
        let request = ShareAcknowledgeRequest::default()
            .with_group_id(Some(text(self.wanted.group).into()))
            .with_member_id(Some(text(&self.id)))
            .with_share_session_epoch(epoch)
            .with_topics(topics);
        let response = self.client.request_in_session(&request, 1).map_err(|error| Failure::Transient(error.into()))?;
        checked(response.error_code, response.error_message.as_deref())?;
        let mut results = response.responses.iter().flat_map(|topic| &topic.partitions);
        results.try_for_each(|it| checked(it.error_code, it.error_message.as_deref()))
    }

    fn heartbeat(&mut self, epoch: i32) -> Result<(), Failure> {
        let topics = distinct(self.wanted.topics).map(|name| topic_name(name));
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(text(self.wanted.group).into())
            .with_member_id(text(&self.id))
            .with_member_epoch(epoch)
            .with_subscribed_topic_names((epoch == BEGINS).then(|| topics.collect()));
        let response = self.client.request(&request, 1).map_err(|error| Failure::Transient(error.into()))?;
        checked(response.error_code, response.error_message.as_deref().or(Some(self.wanted.group)))?;
        self.epoch = response.member_epoch;
        self.heartbeat_at =
            Instant::now() + Duration::from_millis(response.heartbeat_interval_ms.unsigned_abs().into());
        response.assignment.map_or(Ok(()), |assignment| self.assign(assignment))
    }

    /// Makes the next fetch open a session with these partitions. Fails if a topic has been deleted.
    fn assign(&mut self, assignment: Assignment) -> Result<(), Failure> {
        let wanted = self.wanted;
        let metadata = self.client.metadata(Some(distinct(wanted.topics).map(String::as_str).collect()));
        for topic in metadata.map_err(|error| Failure::Transient(error.into()))?.topics {
            let name = topic.name.unwrap_or_default().to_string();
            checked(topic.error_code, Some(&name))?;
            self.names.insert(topic.topic_id, name);
        }
        let topics = assignment.topic_partitions.into_iter().map(|topic| {
            let own = topic.partitions.into_iter().filter(|index| wanted.has(*index));
            let own = own.map(|index| FetchPartition::default().with_partition_index(index));
            FetchTopic::default().with_topic_id(topic.topic_id).with_partitions(own.collect())
        });
        (self.assigned, self.session_epoch) = (topics.collect(), BEGINS);
        Ok(())
    }
}
