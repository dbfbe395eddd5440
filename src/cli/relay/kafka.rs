//! The relay's side of Katomic: its position, and a transactional producer.
//!
//! No request is repeated on a new connection. After any failure, only the position tells what has committed.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    CreateTopicsRequest, EndTxnRequest, GroupId, InitProducerIdRequest, OffsetFetchRequest, ProduceRequest, ProducerId,
    TransactionalId, TxnOffsetCommitRequest,
};
use kafka_protocol::protocol::StrBytes;

use super::decisions::{Caution, Piece, Refusal, Refused};
use super::failure::{Failure, Stop, WayOn};
use super::position::{Position, Unreadable};
use super::postgres::connection::RESPONSE_WITHIN;
use super::records::Record;
use super::{dead_letters_of, id_of};
use crate::cli::client::session::{self, Action, Node, Seeds, Session, first};
use crate::cli::client::{Client, Sent, refusal, text, topic_name};
use crate::cli::records::now_ms;
use crate::client::Options;
use crate::types::record_batch::sequence_plus;
use crate::types::records::partitioner::partition_of;
use crate::types::records::writer::{Builder, Origin};
use crate::types::relay::{Cause, Report, State};
use crate::types::settings::BATCH_BYTES_MAX;
use crate::types::{RELAY_SOFTWARE, RELAY_TOPIC};

const REQUEST_TIMEOUT_MS: i32 = 30_000;
/// The most that a record's lengths and numbers add to its content.
const RECORD_FRAME_BYTES: usize = 24;

/// The records that wait for each partition, in order.
type Queues<'a> = BTreeMap<(&'a str, i32), VecDeque<&'a Record>>;
/// The records of each batch of one request.
type Batches<'a> = BTreeMap<(&'a str, i32), Vec<&'a Record>>;

/// Returns how to reach the cluster, with the flags of the command line and the present content of their files.
pub(super) fn options() -> Result<Arc<Options>, String> {
    let (credentials, advice) = (crate::cli::login::get().credentials()?, ("--tls", "--tls or --user"));
    Ok(Arc::new(Options {
        name: RELAY_SOFTWARE,
        credentials,
        timeout: RESPONSE_WITHIN,
        checks_responses: false,
        advice,
    }))
}

/// See the module.
pub(super) struct Kafka {
    session: Session,
    id: StrBytes,
    producer: (ProducerId, i16),
    /// The next sequence number of each partition in the open transaction.
    sequences: BTreeMap<(String, i32), i32>,
    /// The number of the offset that was last read.
    seconds: Option<i64>,
}

impl Kafka {
    /// Connects to the first address that answers, beginning with the one at `turn`.
    pub fn connect(bootstrap: &str, turn: usize, options: &Arc<Options>, name: &str) -> Result<Self, Failure> {
        let mut addresses = Vec::from_iter(bootstrap.split(','));
        let count = addresses.len();
        addresses.rotate_left(turn % count);
        let mut client = Client::connect_with(&addresses.join(","), options).map_err(session::Failure::from)?;
        if !client.has_second_transaction_protocol().map_err(session::Failure::from)? {
            let remedy = "The relay needs it. Start the nodes without a setting that turns it off.";
            return Err(Failure::stop(Cause::Katomic, "the cluster lacks transaction.version 2", remedy));
        }
        let seeds = Seeds { addresses: vec![client.address().to_owned()], options: options.clone() };
        let session = Session::new(Arc::new(seeds)).beginning_with(client).creating_topics();
        let (id, producer) = (text(&id_of(name)), (ProducerId(-1), -1));
        Ok(Self { session, id, producer, sequences: BTreeMap::new(), seconds: None })
    }

    fn check(
        &self,
        (api, right, topic): (&'static str, &'static str, &str),
        code: i16,
    ) -> Result<(), session::Failure> {
        Action { api, right, topic, transactional_id: &self.id }.check(code, None)
    }

    /// Creates the topic of the positions, unless it exists. It stays empty.
    pub fn create_topic(&mut self) -> Result<(), Failure> {
        self.create(RELAY_TOPIC, &[])
    }

    /// Creates the topic of the dead letters, unless it exists. It takes the largest records, and keeps them.
    pub fn create_dead_letters(&mut self, name: &str) -> Result<(), Failure> {
        let largest = BATCH_BYTES_MAX.to_string();
        let settings = [("max.message.bytes", &*largest), ("cleanup.policy", "delete")];
        self.create(
            &dead_letters_of(name),
            &[&settings[..], &[("retention.ms", "-1"), ("retention.bytes", "-1")]].concat(),
        )
    }

    fn create(&mut self, name: &str, settings: &[(&str, &str)]) -> Result<(), Failure> {
        let setting =
            |it: &(&str, &str)| CreatableTopicConfig::default().with_name(text(it.0)).with_value(Some(text(it.1)));
        let topic = CreatableTopic::default().with_name(topic_name(name)).with_num_partitions(1);
        let topic = topic.with_replication_factor(-1).with_configs(settings.iter().map(setting).collect());
        let request = CreateTopicsRequest::default().with_topics(vec![topic]);
        let controller = self.session.controller()?;
        let response = self.session.request(controller, &request.with_timeout_ms(REQUEST_TIMEOUT_MS), 7)?;
        match self.check(("CreateTopics", "Create", name), first(&response.topics)?.error_code) {
            // If the topic exists, the user need not have the right to create it.
            Err(_) if self.session.leaders(name).is_ok() => Ok(()),
            created => Ok(created?),
        }
    }

    /// Reads the position. If it need not be `stable`, this does not wait for a dead relay's transaction.
    pub fn position(&mut self, stable: bool) -> Result<Option<Position>, Failure> {
        let topic = OffsetFetchRequestTopic::default().with_name(topic_name(RELAY_TOPIC));
        let request = OffsetFetchRequest::default().with_group_id(GroupId(self.id.clone())).with_require_stable(stable);
        let request = request.with_topics(Some(vec![topic.with_partition_indexes(vec![0])]));
        let coordinator = self.session.group_coordinator(&self.id)?;
        let response = self.session.request(coordinator, &request, 7)?;
        let action = ("OffsetFetch", "Read", RELAY_TOPIC);
        self.check(action, response.error_code)?;
        let offset = first(&first(&response.topics)?.partitions)?;
        self.check(action, offset.error_code)?;
        if offset.committed_offset < 0 {
            return Ok(None);
        }
        self.seconds = Some(offset.committed_offset);
        let cause = format!("the offset of the group {} is no position that this build can read", self.id);
        Position::decode(offset.metadata.as_deref().unwrap_or("")).map(Some).map_err(|unreadable| match unreadable {
            Unreadable::Foreign => Stop::gap(format!("{cause}: it was reset"), WayOn::NoPosition).into(),
            Unreadable::Newer => {
                Failure::stop(Cause::Katomic, cause, "A newer relay has written it. Run that version.")
            }
        })
    }

    /// Returns the time of the position that was last read, in Unix seconds.
    pub fn seconds(&self) -> Option<i64> {
        self.seconds
    }

    /// Commits a position without records.
    pub fn commit_position(&mut self, position: &Position) -> Result<(), Failure> {
        self.send(&Piece::of(position.anchor), Some(position), &Caution::default())?;
        self.commit()
    }

    /// Aborts the open transaction, and commits the stored position with another report.
    pub fn report(&mut self, report: Report) -> Result<(), Failure> {
        self.fence(Caution::default().transaction_timeout_ms())?;
        let Some(mut position) = self.position(true)?.filter(|it| !it.is_begun()) else { return Ok(()) };
        position.report = report;
        self.commit_position(&position)
    }

    /// Fences every earlier relay of this name, and aborts its transaction.
    pub fn fence(&mut self, timeout_ms: u64) -> Result<(), Failure> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(TransactionalId(self.id.clone())))
            .with_transaction_timeout_ms(timeout_ms as i32)
            .with_producer_id(ProducerId(-1))
            .with_producer_epoch(-1);
        let coordinator = self.session.coordinator(&self.id)?;
        let response = self.session.request(coordinator, &request, 4)?;
        self.check(("InitProducerId", "", ""), response.error_code)?;
        self.producer = (response.producer_id, response.producer_epoch);
        self.sequences.clear();
        Ok(())
    }

    /// Has the next records look up the number of their topics' partitions again.
    pub fn forget_partitions(&mut self) {
        self.session.forget_leaders();
    }

    /// Adds records to the transaction, and with them the `position` if one is given.
    pub fn send(
        &mut self,
        piece: &Piece,
        position: Option<&Position>,
        caution: &Caution,
    ) -> Result<Option<Refusal>, Failure> {
        // Rows without a key stay together, and so in order.
        let (mut queues, no_key) = (Queues::new(), piece.anchor.lsn.0.to_be_bytes());
        for record in &piece.records {
            let partitions = match self.session.leaders(&record.topic) {
                Ok(leaders) => leaders.len(),
                Err(failure) => {
                    let refused = refused_topic(self.session.topic_error(&record.topic)?);
                    let (topic, id, error) = (record.topic.clone(), record.id.clone(), failure.to_string());
                    return refused.map(|refused| Some(Refusal { topic, refused, id, error })).ok_or(failure.into());
                }
            };
            let partition = partition_of(record.key.as_deref().unwrap_or(&no_key), partitions);
            queues.entry((&record.topic, partition as i32)).or_default().push_back(record);
        }
        let mut position = position;
        while !queues.is_empty() || position.is_some() {
            let sent = self.send_batches(&mut queues, caution)?;
            let offset = position.take_if(|_| queues.is_empty()).map(|it| self.send_position(it)).transpose()?;
            for (node, sent, batches) in sent {
                if let Some(refusal) = self.receive_batches(node, sent, &batches)? {
                    return Ok(Some(refusal));
                }
            }
            if let Some((node, sent)) = offset {
                let response = self.session.receive::<TxnOffsetCommitRequest>(node, sent)?;
                let code = first(&first(&response.topics)?.partitions)?.error_code;
                self.check(("TxnOffsetCommit", "Read", RELAY_TOPIC), code)?;
            }
        }
        Ok(None)
    }

    /// Sends one batch for each partition, and removes its records from the queues.
    fn send_batches<'a>(
        &mut self,
        queues: &mut Queues<'a>,
        caution: &Caution,
    ) -> Result<Vec<(Node, Sent, Batches<'a>)>, Failure> {
        let empty = ProduceRequest::default().with_transactional_id(Some(TransactionalId(self.id.clone())));
        let empty = empty.with_acks(-1).with_timeout_ms(REQUEST_TIMEOUT_MS);
        let mut requests = BTreeMap::<Node, (ProduceRequest, Batches<'a>)>::new();
        for (&(topic, partition), queue) in queues.iter_mut() {
            let (builder, records) = take_batch(queue, caution.batch_bytes_max(topic));
            let next = self.sequences.entry((topic.to_owned(), partition)).or_default();
            let sequence = std::mem::replace(next, sequence_plus(*next, records.len() as i32));
            let (producer_id, producer_epoch) = (self.producer.0.0, self.producer.1);
            let origin =
                Origin { producer_id, producer_epoch, sequence, is_transactional: true, ..Origin::anonymous(now_ms()) };
            let batch = builder.finish(origin).map_err(|why| Failure::Passing(Cause::Katomic, why))?.bytes().clone();
            let leader = self.session.leader(topic, partition)?;
            let (request, batches) = requests.entry(leader).or_insert_with(|| (empty.clone(), Batches::new()));
            if request.topic_data.last().is_none_or(|last| &**last.name != topic) {
                request.topic_data.push(TopicProduceData::default().with_name(topic_name(topic)));
            }
            let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch));
            request.topic_data.last_mut().expect("it was just added").partition_data.push(data);
            batches.insert((topic, partition), records);
        }
        queues.retain(|_, queue| !queue.is_empty());
        let send =
            |(node, (request, batches))| Ok((node, self.session.send::<ProduceRequest>(node, &request, 12)?, batches));
        requests.into_iter().map(send).collect()
    }

    fn receive_batches(&mut self, node: Node, sent: Sent, batches: &Batches<'_>) -> Result<Option<Refusal>, Failure> {
        let response = self.session.receive::<ProduceRequest>(node, sent)?;
        let result_of = |topic: &str, partition: i32| {
            let of_topic = response.responses.iter().find(|it| &**it.name == topic)?;
            of_topic.partition_responses.iter().find(|it| it.index == partition)
        };
        let mut checked = Ok(());
        // One refusal can fail the other batches too, so it counts first.
        for (&(topic, partition), records) in batches {
            let result = result_of(topic, partition);
            let missing = || Failure::Passing(Cause::Katomic, format!("Produce: no result for {topic}-{partition}"));
            let result = result.ok_or_else(missing)?;
            let Err(failure) = self.check(("Produce", "Write", topic), result.error_code) else { continue };
            if let Some(refusal) = as_refusal(topic, result, records, &failure) {
                return Ok(Some(refusal));
            }
            checked = checked.and(Err(failure));
        }
        Ok(checked.map(|()| None)?)
    }

    /// The offset's number is the anchor's time in Unix seconds, from which monitors see the relay's delay.
    fn send_position(&mut self, position: &Position) -> Result<(Node, Sent), Failure> {
        // A report of trouble must not make the delay look short.
        let unchanged = self.seconds.filter(|_| matches!(position.report.state, State::Waiting | State::Stopped));
        let seconds = unchanged.unwrap_or_else(|| position.anchor.unix_ms().unwrap_or_else(now_ms).max(0) / 1_000);
        let offset = TxnOffsetCommitRequestPartition::default()
            .with_committed_offset(seconds)
            .with_committed_metadata(Some(position.encode().into()));
        let topic = TxnOffsetCommitRequestTopic::default().with_name(topic_name(RELAY_TOPIC));
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(TransactionalId(self.id.clone()))
            .with_group_id(GroupId(self.id.clone()))
            .with_producer_id(self.producer.0)
            .with_producer_epoch(self.producer.1)
            .with_topics(vec![topic.with_partitions(vec![offset])]);
        let coordinator = self.session.group_coordinator(&self.id)?;
        Ok((coordinator, self.session.send(coordinator, &request, 5)?))
    }

    pub fn commit(&mut self) -> Result<(), Failure> {
        let request = EndTxnRequest::default()
            .with_transactional_id(TransactionalId(self.id.clone()))
            .with_producer_id(self.producer.0)
            .with_producer_epoch(self.producer.1)
            .with_committed(true);
        let coordinator = self.session.coordinator(&self.id)?;
        let response = self.session.request(coordinator, &request, 5)?;
        self.check(("EndTxn", "", ""), response.error_code)?;
        self.producer = (response.producer_id, response.producer_epoch);
        self.sequences.clear();
        Ok(())
    }
}

/// Takes at least one record, and more while they fit.
fn take_batch<'a>(queue: &mut VecDeque<&'a Record>, bytes_max: usize) -> (Builder, Vec<&'a Record>) {
    let (mut builder, mut records) = (Builder::default(), Vec::new());
    while let Some(record) = queue.pop_front_if(|next| {
        records.is_empty() || builder.size_bytes() + RECORD_FRAME_BYTES + next.content().size_bytes() <= bytes_max
    }) {
        builder.push(record.content());
        records.push(record);
    }
    (builder, records)
}

/// Returns what this error refuses, if it is about the whole topic.
fn refused_topic(code: i16) -> Option<Refused> {
    match E::try_from_code(code)? {
        // The name collides with another, as `a_b` with `a.b`, or the topic is internal.
        E::InvalidTopicException => Some(Refused::Topic),
        E::UnknownTopicOrPartition | E::TopicAuthorizationFailed | E::PolicyViolation => Some(Refused::ForNow),
        _ => None,
    }
}

fn as_refusal(
    topic: &str,
    result: &PartitionProduceResponse,
    records: &[&Record],
    failure: &session::Failure,
) -> Option<Refusal> {
    let named = Vec::from_iter(result.record_errors.iter().filter_map(|it| records.get(it.batch_index as usize)));
    let bytes = records.iter().map(|record| record.content().size_bytes()).sum();
    let refused = match (E::try_from_code(result.error_code)?, records) {
        (E::InvalidRecord, _) if !named.is_empty() => Refused::Records(named.iter().map(|it| it.digest()).collect()),
        (E::InvalidRecord, [only]) => Refused::Records(vec![only.digest()]),
        (E::MessageTooLarge | E::RecordListTooLarge, [_]) => Refused::Size(bytes),
        (E::InvalidRecord | E::MessageTooLarge | E::RecordListTooLarge, _) => Refused::Batch(bytes),
        _ => refused_topic(result.error_code)?,
    };
    let error = match refused {
        Refused::ForNow => failure.to_string(),
        _ => refusal(result.error_code, result.error_message.as_deref())?,
    };
    let id = named.first().copied().or(records.first())?.id.clone();
    Some(Refusal { topic: topic.to_owned(), refused, id, error })
}
