//! A member of a share group, on one connection. It sends a heartbeat only when the test says so.

use std::ops::RangeInclusive;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::{
    self as m, share_acknowledge_request as acknowledging, share_fetch_request as fetching,
};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::group_id;
use crate::client::{Client, fresh, records_of};
use crate::harness::{deliver, found};
use crate::requests::name;

// The types of acknowledgements.
pub const ACCEPT: i8 = 1;
pub const RELEASE: i8 = 2;
pub const REJECT: i8 = 3;
pub const RENEW: i8 = 4;

/// Offsets of the first partition, and one type for all of them or one for each.
pub type Ack<'a> = (RangeInclusive<i64>, &'a [i8]);

/// An acquired record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    pub partition: i32,
    pub offset: i64,
    pub deliveries: i16,
    pub value: String,
}

pub fn offsets(jobs: &[Job]) -> Vec<i64> {
    jobs.iter().map(|job| job.offset).collect()
}

/// Returns the offset and the delivery count of each job.
pub fn attempts(jobs: &[Job]) -> Vec<(i64, i16)> {
    jobs.iter().map(|job| (job.offset, job.deliveries)).collect()
}

/// Returns the acquired records of a response, which must have no error.
#[track_caller]
pub fn jobs_of(response: &m::ShareFetchResponse) -> Vec<Job> {
    assert_eq!(response.error_code, 0, "{response:?}");
    let mut jobs = Vec::new();
    for part in response.responses.iter().flat_map(|topic| &topic.partitions) {
        assert_eq!((part.error_code, part.acknowledge_error_code), (0, 0));
        jobs.extend(records_of(part.records.clone().unwrap()).into_iter().filter_map(|(offset, value)| {
            let range = part.acquired_records.iter().find(|it| (it.first_offset..=it.last_offset).contains(&offset))?;
            Some(Job { partition: part.partition_index, offset, deliveries: range.delivery_count, value })
        }));
    }
    jobs
}

/// Returns the heartbeat by which a new member joins.
pub fn joining(group: &str, topic: &str) -> m::ShareGroupHeartbeatRequest {
    let request = m::ShareGroupHeartbeatRequest::default().with_group_id(group_id(group));
    request.with_member_id(fresh("member")).with_subscribed_topic_names(Some(vec![name(topic)]))
}

pub struct Worker {
    pub client: Client,
    pub group: m::GroupId,
    pub member: StrBytes,
    pub member_epoch: i32,
    /// The epoch of the next ShareFetch or ShareAcknowledge.
    pub session_epoch: i32,
    pub topic_id: Uuid,
    pub partitions: Vec<i32>,
    /// The version of ShareFetch and ShareAcknowledge. It is 2 at first.
    pub version: i16,
    /// The ShareAcquireMode of version 2. It is 1 at first, which makes MaxRecords strict.
    pub mode: u8,
    /// The IsRenewAck of version 2.
    pub renews: bool,
}

impl Worker {
    /// Joins over a connection to the leader, and waits for the topic's partitions.
    pub fn join(mut client: Client, group: &str, topic: &str) -> Self {
        let request = joining(group, topic);
        let (member_epoch, assigned) = found("the member has an assignment", || {
            let response = client.ask(&request, 1).expect("an answer");
            assert!(E::try_from_code(response.error_code).is_none_or(|error| error.is_retriable()), "{response:?}");
            Some((response.member_epoch, response.assignment?.topic_partitions.pop()?))
        });
        Self::joined(client, request, member_epoch, assigned)
    }

    /// Returns the member whose first heartbeat got this epoch and this assignment.
    pub fn joined(
        client: Client,
        request: m::ShareGroupHeartbeatRequest,
        member_epoch: i32,
        assigned: m::share_group_heartbeat_response::TopicPartitions,
    ) -> Self {
        let (group, member, topic_id, partitions) =
            (request.group_id, request.member_id, assigned.topic_id, assigned.partitions);
        Self {
            client,
            group,
            member,
            member_epoch,
            session_epoch: 0,
            topic_id,
            partitions,
            version: 2,
            mode: 1,
            renews: false,
        }
    }

    pub fn heartbeat(&mut self) -> m::ShareGroupHeartbeatResponse {
        let request = m::ShareGroupHeartbeatRequest::default().with_group_id(self.group.clone());
        let request = request.with_member_id(self.member.clone()).with_member_epoch(self.member_epoch);
        let response = self.client.ask(&request, 1).expect("an answer");
        if response.error_code == 0 {
            self.member_epoch = response.member_epoch;
        }
        response
    }

    /// Closes the share session, which releases its records, and leaves the group.
    pub fn leave(mut self) {
        if self.session_epoch > 0 {
            self.session_epoch = -1;
            assert_eq!(self.acknowledge(&[]), 0);
        }
        self.member_epoch = -1;
        assert_eq!(self.heartbeat().error_code, 0);
    }

    /// Fetches once.
    #[track_caller]
    pub fn poll(&mut self, records_max: i32, wait_ms: i32) -> Vec<Job> {
        jobs_of(&self.fetch(&self.request(&[]).with_max_records(records_max).with_max_wait_ms(wait_ms)))
    }

    /// Fetches until it has acquired this many records.
    pub fn take(&mut self, count: usize) -> Vec<Job> {
        let mut jobs = Vec::new();
        found("the records are acquired", || {
            jobs.extend(self.poll((count - jobs.len()) as i32, 1_000));
            (jobs.len() >= count).then(|| jobs.clone())
        })
    }

    /// Acknowledges offsets of the first partition, which must succeed.
    #[track_caller]
    pub fn ack(&mut self, offsets: RangeInclusive<i64>, kind: i8) {
        assert_eq!(self.acknowledge(&[(offsets, &[kind])]), 0);
    }

    /// Sends ShareAcknowledge, and returns the error code of the response or of its partition.
    pub fn acknowledge(&mut self, acks: &[Ack<'_>]) -> i16 {
        let batches = acks.iter().map(|(offsets, types)| {
            let batch = acknowledging::AcknowledgementBatch::default().with_acknowledge_types(types.to_vec());
            batch.with_first_offset(*offsets.start()).with_last_offset(*offsets.end())
        });
        let part = acknowledging::AcknowledgePartition::default().with_partition_index(self.partitions[0]);
        let topic = acknowledging::AcknowledgeTopic::default().with_topic_id(self.topic_id);
        let request = m::ShareAcknowledgeRequest::default()
            .with_group_id(Some(self.group.clone()))
            .with_member_id(Some(self.member.clone()))
            .with_share_session_epoch(self.session_epoch)
            .with_topics(vec![topic.with_partitions(vec![part.with_acknowledgement_batches(batches.collect())])]);
        let response =
            self.client.ask(&request.with_is_renew_ack(self.renews && self.version >= 2), self.version).unwrap();
        assert!(response.acquisition_lock_timeout_ms >= 0);
        self.session_epoch += i32::from(response.error_code == 0);
        response.responses.first().map_or(response.error_code, |topic| topic.partitions[0].error_code)
    }

    /// Returns the session's next ShareFetch. It names every partition, takes 500 records and does not wait.
    pub fn request(&self, acks: &[Ack<'_>]) -> m::ShareFetchRequest {
        let mut batches = acks.iter().map(|(offsets, types)| {
            let batch = fetching::AcknowledgementBatch::default().with_acknowledge_types(types.to_vec());
            batch.with_first_offset(*offsets.start()).with_last_offset(*offsets.end())
        });
        let parts = self.partitions.iter().map(|index| {
            let part = fetching::FetchPartition::default().with_partition_index(*index);
            part.with_acknowledgement_batches(batches.by_ref().collect())
        });
        m::ShareFetchRequest::default()
            .with_group_id(Some(self.group.clone()))
            .with_member_id(Some(self.member.clone()))
            .with_share_session_epoch(self.session_epoch)
            .with_max_records(500)
            .with_batch_size(500)
            .with_topics(vec![
                fetching::FetchTopic::default().with_topic_id(self.topic_id).with_partitions(parts.collect()),
            ])
    }

    pub fn fetch(&mut self, request: &m::ShareFetchRequest) -> m::ShareFetchResponse {
        self.begin_fetch(request);
        self.end_fetch()
    }

    /// Sends a ShareFetch, and leaves its response unread.
    pub fn begin_fetch(&mut self, request: &m::ShareFetchRequest) {
        let request = request.clone().with_share_acquire_mode(self.mode.cast_signed());
        self.client.send(&request.with_is_renew_ack(self.renews && self.version >= 2), self.version);
    }

    /// Begins a fetch that waits longer than the client does, and returns once the leader has read it.
    pub fn begin_long_poll(&mut self, leader_admin: &str, bytes_min: i32) {
        let request = self.request(&[]).with_min_bytes(bytes_min).with_max_wait_ms(100_000);
        deliver(leader_admin, || self.begin_fetch(&request));
    }

    pub fn end_fetch(&mut self) -> m::ShareFetchResponse {
        let (_, response) = self.client.receive::<m::ShareFetchRequest>(self.version).expect("an answer");
        self.session_epoch += i32::from(response.error_code == 0);
        response
    }
}
