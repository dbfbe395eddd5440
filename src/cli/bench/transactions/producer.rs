//! A transactional producer that sends one request at a time, and remembers the result of each transaction.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest, ProduceRequest, ProducerId, TransactionalId,
};

use super::Workload;
use super::target::{REQUEST_TIMEOUT_MS, Target};
use crate::cli::client::session::{Action, Failure, Node, RETRY_AFTER, Session, first};
use crate::cli::client::text;
use crate::cli::records::now_ms;
use crate::types::records::writer::{Builder, Content, Origin};

/// Kafka's default of `transaction.timeout.ms`.
const TRANSACTION_TIMEOUT_MS: i32 = 60_000;

/// What a producer knows of one of its transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Committed,
    Aborted,
    /// An attempt to commit it failed in a way that may have taken effect, and its repetition was refused.
    Unknown,
}

/// The key of a transaction's first record in each topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Key {
    pub producer: u32,
    pub transaction: u32,
}

impl Key {
    fn encode(self) -> [u8; 8] {
        (u64::from(self.producer) << 32 | u64::from(self.transaction)).to_be_bytes()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let both = u64::from_be_bytes(bytes.try_into().ok()?);
        Some(Self { producer: (both >> 32) as u32, transaction: both as u32 })
    }
}

/// See the module.
pub(super) struct Producer {
    workload: Arc<Workload>,
    session: Session,
    number: u32,
    transactional_id: TransactionalId,
    is_second_protocol: bool,
    producer_id: ProducerId,
    epoch: i16,
    sequence: i32,
    /// By the number of the transaction.
    pub outcomes: Vec<Outcome>,
    /// Why the last transaction that did not commit has failed.
    pub last_error: Option<String>,
}

impl Producer {
    pub fn new(workload: Arc<Workload>, target: &Target, number: u32) -> Self {
        Self {
            transactional_id: TransactionalId(text(&format!("{}-{number}", workload.name))),
            workload,
            session: Session::new(target.seeds.clone()),
            number,
            is_second_protocol: target.protocol == 2,
            producer_id: ProducerId(-1),
            epoch: -1,
            sequence: 0,
            outcomes: Vec::new(),
            last_error: None,
        }
    }

    /// Gets a new epoch, which aborts the open transaction of this id.
    pub fn init(&mut self) -> Result<(), Failure> {
        let id = &self.transactional_id;
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(id.clone()))
            .with_transaction_timeout_ms(TRANSACTION_TIMEOUT_MS)
            .with_producer_id(ProducerId(-1))
            .with_producer_epoch(-1);
        let response = self.session.persist(|session| {
            let coordinator = session.coordinator(id)?;
            let response = session.request(coordinator, &request, 4)?;
            action("InitProducerId", "", id).check(response.error_code, None).map(|()| response)
        })?;
        self.producer_id = response.producer_id;
        self.epoch = response.producer_epoch;
        self.sequence = 0;
        Ok(())
    }

    /// Runs one transaction, and returns whether it has committed.
    pub fn transact(&mut self) -> Result<bool, Failure> {
        let mut outcome = Outcome::Aborted;
        match self.add_partitions().and_then(|()| self.produce()).and_then(|()| self.commit(&mut outcome)) {
            Ok(()) => outcome = Outcome::Committed,
            Err(Failure::Aborted(error)) => {
                self.last_error = Some(error);
                std::thread::sleep(RETRY_AFTER);
                self.init()?;
            }
            Err(failure) => return Err(failure),
        }
        self.outcomes.push(outcome);
        Ok(outcome == Outcome::Committed)
    }

    fn partition(&self) -> i32 {
        self.number as i32 % self.workload.partitions
    }

    fn add_partitions(&mut self) -> Result<(), Failure> {
        if self.is_second_protocol {
            return Ok(());
        }
        let id = &self.transactional_id;
        let topic = |name| AddPartitionsToTxnTopic::default().with_name(name).with_partitions(vec![self.partition()]);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(id.clone())
            .with_v3_and_below_producer_id(self.producer_id)
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(self.workload.topics.clone().map(topic).into());
        self.session.persist(|session| {
            let coordinator = session.coordinator(id)?;
            for topic in session.request(coordinator, &request, 3)?.results_by_topic_v3_and_below {
                let code = first(&topic.results_by_partition)?.partition_error_code;
                // Another topic has the cause.
                if code != E::OperationNotAttempted.code() {
                    action("AddPartitionsToTxn", &topic.name, id).check(code, None)?;
                }
            }
            Ok(())
        })
    }

    fn batch(&self) -> Result<Bytes, Failure> {
        let key = Key { producer: self.number, transaction: self.outcomes.len() as u32 }.encode();
        let content = Content::of_value(&self.workload.value);
        let mut builder = Builder::default();
        builder.push(Content { key: Some(&key), ..content });
        (1..self.workload.records).for_each(|_| builder.push(content));
        let origin = Origin {
            producer_id: self.producer_id.0,
            producer_epoch: self.epoch,
            sequence: self.sequence,
            is_transactional: true,
            ..Origin::anonymous(now_ms())
        };
        Ok(builder.finish(origin).map_err(Failure::Final)?.bytes().clone())
    }

    /// Sends the batch to every topic, in one request for each leader. A broker recognises a repeated one.
    fn produce(&mut self) -> Result<(), Failure> {
        let partition = self.partition();
        let data = PartitionProduceData::default().with_index(partition).with_records(Some(self.batch()?));
        let id = &self.transactional_id;
        let empty = ProduceRequest::default().with_transactional_id(Some(id.clone()));
        let empty = empty.with_acks(-1).with_timeout_ms(REQUEST_TIMEOUT_MS);
        let version = if self.is_second_protocol { 12 } else { 11 };
        self.session.persist(|session| {
            let mut requests = BTreeMap::<Node, ProduceRequest>::new();
            for name in &self.workload.topics {
                let topic = TopicProduceData::default().with_name(name.clone()).with_partition_data(vec![data.clone()]);
                let leader = session.leader(name, partition)?;
                requests.entry(leader).or_insert_with(|| empty.clone()).topic_data.push(topic);
            }
            let send = |(node, request): (&Node, _)| Ok((*node, session.send(*node, request, version)?));
            let sent: Vec<_> = requests.iter().map(send).collect::<Result<_, Failure>>()?;
            let receive = |(node, sent)| session.receive::<ProduceRequest>(node, sent);
            let responses: Vec<_> = sent.into_iter().map(receive).collect::<Result<_, _>>()?;
            for topic in responses.iter().flat_map(|response| &response.responses) {
                let result = first(&topic.partition_responses)?;
                if result.error_code != E::DuplicateSequenceNumber.code() {
                    action("Produce", &topic.name, id).check(result.error_code, result.error_message.as_deref())?;
                }
            }
            Ok(())
        })?;
        self.sequence = self.sequence.wrapping_add_unsigned(self.workload.records) & i32::MAX;
        Ok(())
    }

    /// Commits. Sets `outcome` to unknown once an attempt may have taken effect.
    fn commit(&mut self, outcome: &mut Outcome) -> Result<(), Failure> {
        let id = &self.transactional_id;
        let request = EndTxnRequest::default()
            .with_transactional_id(id.clone())
            .with_producer_id(self.producer_id)
            .with_producer_epoch(self.epoch)
            .with_committed(true);
        let version = if self.is_second_protocol { 5 } else { 4 };
        let response = self.session.persist(|session| {
            let coordinator = session.coordinator(id)?;
            let response = session.request(coordinator, &request, version);
            let checked = response.and_then(|it| action("EndTxn", "", id).check(it.error_code, None).map(|()| it));
            if matches!(checked, Err(Failure::Transient(_) | Failure::Busy(_))) {
                *outcome = Outcome::Unknown;
            }
            checked
        })?;
        if self.is_second_protocol {
            self.producer_id = response.producer_id;
            self.epoch = response.producer_epoch;
            self.sequence = 0;
        }
        Ok(())
    }
}

fn action<'a>(api: &'static str, topic: &'a str, transactional_id: &'a str) -> Action<'a> {
    Action { api, right: "Write", topic, transactional_id }
}
