//! The walk's writers that commit in one round: atomic requests, a librdkafka worker, and a fused worker.
//!
//! Like the transactional producer, each writes one record to every partition. The last two also commit the record's
//! number as their group's offset, which tells them the outcome after a failure.

use std::panic::{AssertUnwindSafe, catch_unwind};

use kafka_protocol::messages as m;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::protocol::Request;
use serde_json::json;

use super::load::{State, keyed};
use super::walk::Partition;
use crate::client::{Client, NO_PID, Writer};
use crate::harness::found;
use crate::requests::{init_of, name};
use crate::transactions::txn_commit_of;
use crate::{atomic, members, producing};

/// What a node needs for these writers, apart from the listener's address.
pub const SETTINGS: &str = "--set outbox.fused.enabled=true --set listener.name.http-proxy.katomic.http.login=false";

/// The topic of the groups' offsets. No walk deletes it.
const SOURCE: &str = "in";
/// Each is a client id, a group id, and a transactional or instance id.
const RESTARTABLE: &str = "restartable";
const FUSED: &str = "outbox.walk";

/// The sessions of the writers, which last until their first error.
#[derive(Default)]
pub struct Sessions {
    restartable: Option<(Client, Writer, std::collections::BTreeMap<Partition, i32>)>,
    fused: Option<(Client, m::OffsetCommitRequest)>,
}

/// Returns the response if it has no error.
fn ok<R: Request>(
    client: &mut Client,
    request: &R,
    version: i16,
    code: fn(&R::Response) -> i16,
) -> Option<R::Response> {
    catch_unwind(AssertUnwindSafe(|| client.ask(request, version))).ok()?.filter(|response| code(response) == 0)
}

fn committed(client: &mut Client, group: &'static str) -> Option<i64> {
    let topic = OffsetFetchRequestTopic::default().with_name(name(SOURCE)).with_partition_indexes(vec![0]);
    let fetch = m::OffsetFetchRequest::default().with_group_id(m::GroupId(group.into())).with_topics(Some(vec![topic]));
    let partition =
        ok(client, &fetch.with_require_stable(true), 7, |it| it.error_code)?.topics.pop()?.partitions.pop()?;
    (partition.error_code == 0).then_some(partition.committed_offset)
}

/// Returns the record's offset, which is negative while it is staged.
fn produce(client: &mut Client, (topic, partition): Partition, by: (Writer, i32), number: u64) -> Option<i64> {
    let request = producing::request(&name(topic), vec![(partition, keyed(by.0, by.1, number))])
        .with_transactional_id(by.0.transactional.then(|| m::TransactionalId(RESTARTABLE.into())));
    let response = ok(client, &request, 9, |it| it.responses[0].partition_responses[0].error_code)?;
    Some(response.responses[0].partition_responses[0].base_offset)
}

impl State {
    /// Connects to the leader, and returns its machine too.
    fn connect(&mut self, client_id: &'static str) -> Option<(Client, usize)> {
        let describe = m::DescribeGroupsRequest::default().with_groups(vec![m::GroupId("any".into())]);
        self.ask(&describe, 4, |it| it.groups[0].error_code)?;
        let mut client = Client::connect(&self.brokers[self.leader])?.named(client_id);
        let hello = m::ApiVersionsRequest::default().with_client_software_name("librdkafka".into());
        ok(&mut client, &hello.with_client_software_version("2.12.1".into()), 3, |it| it.error_code)?;
        Some((client, self.leader))
    }

    /// Returns None below the feature level of atomic writes.
    pub fn write_atomically(&mut self) -> Option<()> {
        self.number += 1;
        let (key, value) = (self.number.to_string(), format!("{:0192}", self.number));
        let record = |of: &Partition| json!({"topic": of.0, "partition": of.1, "key": key, "value": value});
        let body = json!({"records": self.written.keys().map(record).collect::<Vec<_>>()}).to_string();
        let reply = found("the outcome of an atomic write", || {
            let (_, leader) = self.connect("wire")?;
            let reply = atomic::post(&self.http[leader], &[&format!("Idempotency-Key: {key}")], &body)?;
            (reply.status < 500 || reply.body.to_string().contains("feature level")).then_some(reply)
        });
        (reply.status == 200).then(|| self.note_committed())
    }

    /// Returns None unless the transaction is committed.
    pub fn write_restartably(&mut self) -> Option<()> {
        if self.sessions.restartable.is_none() {
            self.restart_producer()?;
        }
        self.number += 1;
        let is_committed = self.try_transaction().is_some()
            || found("a restartable producer's offset", || self.restart_producer()) == self.number as i64;
        self.note_ended(is_committed)
    }

    /// Returns the group's offset.
    fn restart_producer(&mut self) -> Option<i64> {
        self.sessions.restartable = None;
        let (mut client, _) = self.connect(RESTARTABLE)?;
        let pair = ok(&mut client, &init_of(&m::TransactionalId(RESTARTABLE.into()), 60_000), 4, |it| it.error_code)?;
        let writer = Writer { id: pair.producer_id.0, epoch: pair.producer_epoch, transactional: true };
        let offset = committed(&mut client, RESTARTABLE)?;
        self.sessions.restartable = Some((client, writer, Default::default()));
        Some(offset)
    }

    fn try_transaction(&mut self) -> Option<()> {
        let (client, writer, sequences) = self.sessions.restartable.as_mut()?;
        let (id, group) = (m::TransactionalId(RESTARTABLE.into()), m::GroupId(RESTARTABLE.into()));
        let (producer, epoch) = (m::ProducerId(writer.id), writer.epoch);
        for of in self.written.keys() {
            let topic = AddPartitionsToTxnTopic::default().with_name(name(of.0)).with_partitions(vec![of.1]);
            let add = m::AddPartitionsToTxnRequest::default()
                .with_v3_and_below_transactional_id(id.clone())
                .with_v3_and_below_producer_id(producer)
                .with_v3_and_below_producer_epoch(epoch)
                .with_v3_and_below_topics(vec![topic]);
            ok(client, &add, 1, |it| it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code)?;
            let sequence = sequences.entry(*of).or_default();
            produce(client, *of, (*writer, *sequence), self.number)?;
            *sequence += 1;
        }
        let add = m::AddOffsetsToTxnRequest::default().with_transactional_id(id.clone()).with_group_id(group.clone());
        ok(client, &add.with_producer_id(producer).with_producer_epoch(epoch), 1, |it| it.error_code)?;
        let commit = txn_commit_of(&id, (writer.id, epoch), &group, &name(SOURCE), self.number as i64);
        ok(client, &commit, 3, |it| it.topics[0].partitions[0].error_code)?;
        let end = m::EndTxnRequest::default().with_transactional_id(id).with_committed(true);
        ok(client, &end.with_producer_id(producer).with_producer_epoch(epoch), 1, |it| it.error_code).map(drop)
    }

    /// Returns None unless records and offset are committed as one entry.
    pub fn write_fused(&mut self) -> Option<()> {
        if self.sessions.fused.is_none() {
            self.rejoin()?;
        }
        self.number += 1;
        let is_fused = self.try_batch();
        if is_fused.is_some() || found("a fused worker's offset", || self.rejoin()) == self.number as i64 {
            self.note_committed();
        } else {
            self.note_flushed();
        }
        (is_fused == Some(true)).then_some(())
    }

    /// Returns the group's offset. Keeps the connection if it works, as real consumers do.
    fn rejoin(&mut self) -> Option<i64> {
        let kept = self.sessions.fused.take().map(|(client, _)| client);
        let mut client = kept.or_else(|| Some(self.connect(FUSED)?.0))?;
        let group = m::GroupId(FUSED.into());
        let join = members::join(&group, "consumer", &Default::default(), &Default::default())
            .with_group_instance_id(Some(FUSED.into()))
            .with_rebalance_timeout_ms(1_000);
        let joined = ok(&mut client, &join, 5, |it| it.error_code)?;
        let assignment = members::assignment_of(&name(SOURCE), &[0]);
        let sync = members::sync_of(&group, joined.generation_id, &joined.member_id, &assignment)
            .with_group_instance_id(Some(FUSED.into()));
        ok(&mut client, &sync, 3, |it| it.error_code)?;
        let offset = committed(&mut client, FUSED)?;
        let commit = m::OffsetCommitRequest::default().with_group_id(group).with_group_instance_id(Some(FUSED.into()));
        let commit = commit.with_generation_id_or_member_epoch(joined.generation_id).with_member_id(joined.member_id);
        self.sessions.fused = Some((client, commit));
        Some(offset)
    }

    /// After a successful commit, returns whether all records were staged until then.
    fn try_batch(&mut self) -> Option<bool> {
        let (client, commit) = self.sessions.fused.as_mut()?;
        let mut is_fused = true;
        for of in self.written.keys() {
            is_fused &= produce(client, *of, (NO_PID, -1), self.number)? < 0;
        }
        let offset = OffsetCommitRequestPartition::default().with_committed_offset(self.number as i64);
        commit.topics = vec![OffsetCommitRequestTopic::default().with_name(name(SOURCE)).with_partitions(vec![offset])];
        ok(client, commit, 8, |it| it.topics[0].partitions[0].error_code).map(|_| is_fused)
    }

    /// The fused mode may store the records of a batch whose commit has failed.
    fn note_flushed(&mut self) {
        for (of, mut numbers) in self.written.clone() {
            numbers.extend((self.log_end(of) > numbers.len()).then_some(self.number));
            self.written.insert(of, numbers);
        }
    }
}
