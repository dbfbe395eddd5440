//! Producers and a consumer that keep their ids, sequences, epochs and positions, as a client that keeps running does.
//!
//! Each uses the first partition of a topic, and sends its requests to the cluster that it is given.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::ResponseError as E;
use kafka_protocol::messages as m;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use kafka_protocol::protocol::{Request, StrBytes};

use super::load::{keyed, padded};
use super::site::Site;
use crate::client::Writer;
use crate::harness::found;
use crate::requests::name;
use crate::send_order::Read;
use crate::{fetching, members, producing};

impl Site {
    /// Repeats a request until its response is not a retriable error.
    fn decided<R: Request>(&self, request: &R, version: i16, code: fn(&R::Response) -> i16) -> R::Response {
        found(std::any::type_name::<R>(), || self.load.lock().ask(request, version, code))
    }

    /// Returns a topic's id and leader epoch.
    pub fn identity(&self, topic: &str) -> (uuid::Uuid, i32) {
        let topics = vec![MetadataRequestTopic::default().with_name(Some(name(topic)))];
        let request = m::MetadataRequest::default().with_topics(Some(topics)).with_allow_auto_topic_creation(false);
        found("a topic has a leader", || {
            let topic = self.client().ask(&request, 12)?.topics.pop()?;
            Some((topic.topic_id, topic.partitions.first().filter(|it| it.error_code == 0)?.leader_epoch))
        })
    }

    /// Returns the error code and the base offset of a batch.
    pub fn send(&self, topic: &str, id: Option<m::TransactionalId>, batch: Bytes) -> (i16, i64) {
        let request = producing::request(&name(topic), vec![(0, batch)]).with_transactional_id(id);
        let response = self.decided(&request, 12, |it| it.responses[0].partition_responses[0].error_code);
        let result = &response.responses[0].partition_responses[0];
        (result.error_code, result.base_offset)
    }
}

/// An idempotent or a transactional producer. After an error it asks for a new id.
#[derive(Default)]
pub struct Producer {
    id: Option<m::TransactionalId>,
    pub writer: Option<Writer>,
    sequences: BTreeMap<&'static str, i32>,
}

impl Producer {
    pub fn transactional(id: &'static str) -> Self {
        Self { id: Some(m::TransactionalId(id.into())), ..Self::default() }
    }

    /// Returns a producer that has its id from another cluster.
    pub fn with_id(id: i64) -> Self {
        Self { writer: Some(Writer { id, epoch: 0, transactional: false }), ..Self::default() }
    }

    pub fn next_batch(&mut self, topic: &'static str, number: u64) -> Bytes {
        let sequence = self.sequences.entry(topic).or_default();
        *sequence += 1;
        keyed(self.writer.unwrap(), *sequence - 1, number)
    }

    fn init(&mut self, site: &Site) {
        let init = m::InitProducerIdRequest::default().with_transactional_id(self.id.clone());
        let pair = site.decided(&init.with_transaction_timeout_ms(600_000), 4, |it| it.error_code);
        assert_eq!(pair.error_code, 0);
        self.begin_epoch(pair.producer_id.0, pair.producer_epoch);
    }

    fn begin_epoch(&mut self, id: i64, epoch: i16) {
        self.writer = Some(Writer { id, epoch, transactional: self.id.is_some() });
        self.sequences.clear();
    }

    /// Returns whether the record is acknowledged. Clients take DUPLICATE_SEQUENCE_NUMBER for that too.
    pub fn write(&mut self, site: &Site, topic: &'static str, number: u64) -> bool {
        if self.writer.is_none() {
            self.init(site);
        }
        let (code, _) = site.send(topic, self.id.clone(), self.next_batch(topic, number));
        let is_acknowledged = [0, E::DuplicateSequenceNumber.code()].contains(&code);
        if !is_acknowledged {
            self.init(site);
        }
        is_acknowledged
    }

    /// Pipelines more than the smallest window of bulk, as a new producer, and repeats that until it is acknowledged.
    pub fn burst(site: &Site, topic: &str, numbers: [u64; 3]) {
        let mut producer = Self::default();
        producer.init(site);
        let batches = (0..).zip(numbers).map(|(at, number)| padded(producer.writer.unwrap(), at, number, 140_000));
        let requests = Vec::from_iter(batches.map(|batch| producing::request(&name(topic), vec![(0, batch)])));
        let code = |it: &m::ProduceResponse| it.responses[0].partition_responses[0].error_code;
        // The client panics if its connection is closed.
        let pipelined = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            let mut client = site.client();
            for request in &requests {
                client.send(request, 12);
            }
            requests.iter().all(|_| client.receive::<m::ProduceRequest>(12).is_some_and(|it| code(&it.1) == 0))
        }));
        if !pipelined.unwrap_or(false) {
            for request in &requests {
                assert_eq!(code(&site.decided(request, 12, code)), 0);
            }
        }
    }

    pub fn commit(&mut self, site: &Site) -> bool {
        let Writer { id, epoch, .. } = self.writer.unwrap();
        let end = m::EndTxnRequest::default().with_transactional_id(self.id.clone().unwrap()).with_committed(true);
        let ended = site.decided(&end.with_producer_id(id.into()).with_producer_epoch(epoch), 5, |it| it.error_code);
        match ended.error_code {
            0 => self.begin_epoch(ended.producer_id.0, ended.producer_epoch),
            _ => self.init(site),
        }
        ended.error_code == 0
    }
}

/// A `read_committed` consumer with `auto.offset.reset=latest`.
#[derive(Default)]
pub struct Consumer {
    pub topic: &'static str,
    pub position: i64,
    /// The leader epoch in which it last read.
    pub epoch: Option<i32>,
    /// Its member id and generation.
    membership: (StrBytes, i32),
}

impl Consumer {
    pub fn of(topic: &'static str) -> Self {
        Self { topic, ..Self::default() }
    }

    /// Reads up to the end as the only member of a group, and commits. It keeps its position while it stays a member.
    pub fn poll_in(&mut self, site: &Site, group: &'static str) -> Vec<u64> {
        let group = m::GroupId(group.into());
        let beat = m::HeartbeatRequest::default().with_group_id(group.clone()).with_generation_id(self.membership.1);
        if site.decided(&beat.with_member_id(self.membership.0.clone()), 4, |it| it.error_code).error_code != 0 {
            found("a member joins", || self.join(site, &group));
            let topic = OffsetFetchRequestTopic::default().with_name(name(self.topic)).with_partition_indexes(vec![0]);
            let fetch = m::OffsetFetchRequest::default().with_group_id(group.clone()).with_topics(Some(vec![topic]));
            let committed = site.decided(&fetch, 6, |it| it.error_code).topics[0].partitions[0].committed_offset;
            self.position = if committed < 0 { self.position } else { committed };
        }
        let numbers = self.poll(site);
        let commit = members::commit_of(&group, &name(self.topic), self.position);
        let commit =
            commit.with_member_id(self.membership.0.clone()).with_generation_id_or_member_epoch(self.membership.1);
        let code = |response: &m::OffsetCommitResponse| response.topics[0].partitions[0].error_code;
        assert_eq!(code(&site.decided(&commit, 8, code)), 0);
        numbers
    }

    pub fn leave(self, site: &Site, group: &'static str) {
        let leave = m::LeaveGroupRequest::default().with_group_id(m::GroupId(group.into()));
        site.decided(&leave.with_member_id(self.membership.0), 2, |it| it.error_code);
    }

    fn join(&mut self, site: &Site, group: &m::GroupId) -> Option<()> {
        let join = members::join(group, "consumer", &members::subscription(&[&name(self.topic)]), &StrBytes::default());
        let join = join.with_session_timeout_ms(300_000).with_rebalance_timeout_ms(1_000);
        let joined = Some(site.decided(&join, 3, |it| it.error_code)).filter(|it| it.error_code == 0)?;
        self.membership = (joined.member_id.clone(), joined.generation_id);
        let sync = m::SyncGroupRequest::default().with_group_id(group.clone()).with_member_id(joined.member_id);
        (site.decided(&sync.with_generation_id(joined.generation_id), 3, |it| it.error_code).error_code == 0)
            .then_some(())
    }

    /// Reads up to the last stable offset, and returns the records' numbers.
    pub fn poll(&mut self, site: &Site) -> Vec<u64> {
        self.validate(site);
        let mut numbers = Vec::new();
        found("a consumer reaches the end", || {
            let request = fetching::request(&name(self.topic), &[(0, self.position)]).with_isolation_level(1);
            let response = site.decided(&request, 11, |it| it.responses[0].partitions[0].error_code);
            let fetched = &response.responses[0].partitions[0];
            if fetched.error_code == E::OffsetOutOfRange.code() {
                self.position = site.listed((self.topic, 0), -1);
            }
            let read = Read::of(fetched);
            numbers
                .extend(read.records.iter().filter(|it| it.0 >= self.position).map(|it| it.1.parse::<u64>().unwrap()));
            self.position = read.next_offset.unwrap_or(self.position);
            (self.position >= fetched.last_stable_offset).then_some(())
        });
        numbers
    }

    /// After a change of the epoch, goes back to where its own has ended (KIP-320).
    fn validate(&mut self, site: &Site) {
        let current = site.identity(self.topic).1;
        let Some(known) = self.epoch.replace(current).filter(|known| *known != current) else { return };
        assert!(current > known, "the leader epoch has fallen from {known} to {current}, so clients ignore the leader");
        let partition = OffsetForLeaderPartition::default().with_leader_epoch(known);
        let topic = OffsetForLeaderTopic::default().with_topic(name(self.topic)).with_partitions(vec![partition]);
        let request = m::OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);
        let ends = site.decided(&request, 4, |it| it.topics[0].partitions[0].error_code);
        self.position = self.position.min(ends.topics[0].partitions[0].end_offset);
    }
}
