//! An idempotent producer for one topic, with several requests in flight.
//!
//! Sequence numbers keep each partition in order: after a batch is refused, the broker refuses the later ones too, and
//! a batch that is sent again after a lost connection is stored once.
//!
//! A leader may give out no producer id, for example when its disk is full. Each partition then has one batch in
//! flight, none is repeated, and the response to the first names the cause.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{InitProducerIdRequest, ProduceRequest, ProduceResponse};

use crate::cli::client::{Client, LEADER_WITHIN, RETRY_AFTER, Sent, is_transient, refusal, topic_name};
use crate::cli::output::{counted, warn};
use crate::types::RecordBatch;
use crate::types::record_batch::sequence_plus;
use crate::types::records::reader::each_record;
use crate::types::records::writer::{Builder, Content, Origin};
use crate::types::trees::CollectTree;

/// How long to ask for a producer id. A new leader needs a moment before it gives one out.
const PRODUCER_ID_WITHIN: Duration = Duration::from_secs(2);
/// Brokers recognise a repetition of a producer's last five batches.
const REQUESTS_IN_FLIGHT_MAX: usize = 5;
/// Keeps the unread responses within the socket's buffers, so that writing a request cannot block on them.
const BATCHES_PER_REQUEST_MAX: usize = 500;
/// Bytes of records that fill a request. A batch of this size fits the default `max.message.bytes`.
const REQUEST_BYTES: usize = 900 << 10;
/// The most that a record adds to its content: lengths, deltas and attributes.
const RECORD_OVERHEAD_BYTES: usize = 25;

/// A batch that is being filled, and the input line of each record.
#[derive(Default)]
struct Open {
    builder: Builder,
    lines: Vec<u64>,
    /// The timestamp of the first record, if the records have their own.
    first_ms: Option<i64>,
}

/// A batch that is ready to be sent.
pub(super) struct Batch {
    pub partition: i32,
    pub encoded: RecordBatch,
    /// The input line of each record. It is never empty.
    lines: Vec<u64>,
    uncompressed_bytes: usize,
    /// Whether an earlier attempt may have stored it. It must then be repeated unchanged.
    is_in_doubt: bool,
}

impl Open {
    fn push(&mut self, line: u64, timestamp: Option<i64>, content: Content<'_>) {
        let after_ms = timestamp.map_or(0, |ms| ms.saturating_sub(*self.first_ms.get_or_insert(ms)));
        self.builder.push_after(after_ms, content);
        self.lines.push(line);
    }

    fn finish(self, partition: i32, origin: Origin) -> Result<Batch, String> {
        let uncompressed_bytes = self.builder.size_bytes();
        let encoded = self.builder.finish(Origin { timestamp: self.first_ms.unwrap_or(origin.timestamp), ..origin })?;
        Ok(Batch { partition, encoded, lines: self.lines, uncompressed_bytes, is_in_doubt: false })
    }
}

/// Why a batch was not acknowledged.
#[derive(Clone)]
enum Failure {
    /// The connection or the leader was lost. The batch may be stored.
    Transient(String),
    TooLarge(String),
    Final(String),
}

/// The limits that only `rpk topic produce` sets.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::cli) struct Limits {
    /// Of a batch before compression.
    pub batch_bytes: Option<usize>,
    /// How long a batch is sent again.
    pub retries_for: Option<Duration>,
}

/// Writes records to a topic.
pub(super) struct Sender<'a> {
    bootstrap: &'a str,
    pub topic: String,
    limits: Limits,
    /// The timestamp of the next record. Either all records have one, or all get the time at which they are sent.
    pub timestamp: Option<i64>,
    pub client: Client,
    /// The producer id and the codec. Sequence and timestamp are set for each batch.
    origin: Origin,
    open: BTreeMap<i32, Open>,
    open_bytes: usize,
    next_sequences: BTreeMap<i32, i32>,
    /// Partitions that have stored a batch. The others would accept any sequence, so they get one batch at a time.
    started: BTreeSet<i32>,
    waiting: VecDeque<Batch>,
    in_flight: VecDeque<(Result<Sent, String>, Vec<Batch>)>,
    /// Lowered when the topic refuses a batch for its size. Reading the limit would need a further ACL.
    batch_bytes_max: usize,
    failing_since: Option<Instant>,
    /// How often the open batches have been closed.
    pub rounds: usize,
    /// How many records were acknowledged.
    pub written: u64,
    /// Acknowledged batches with their base offsets, for the caller to take.
    pub acknowledged: Vec<(Batch, i64)>,
}

impl<'a> Sender<'a> {
    /// Gets a producer id from the leader, to which `client` is connected.
    pub fn new(
        bootstrap: &'a str,
        mut client: Client,
        topic: &str,
        codec: i16,
        limits: Limits,
    ) -> Result<Self, String> {
        let request = InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(60_000);
        let began = Instant::now();
        let producer = loop {
            match client.request(&request, 4) {
                Ok(response) if !is_transient(response.error_code) => break response,
                late if began.elapsed() > PRODUCER_ID_WITHIN => break late?,
                _ => std::thread::sleep(RETRY_AFTER),
            }
            client = Client::leader(bootstrap)?;
        };
        let (producer_id, producer_epoch) =
            if producer.error_code == 0 { (producer.producer_id.0, producer.producer_epoch) } else { (-1, -1) };
        Ok(Self {
            bootstrap,
            topic: topic.to_owned(),
            limits,
            timestamp: None,
            client,
            origin: Origin { producer_id, producer_epoch, codec, ..Origin::anonymous(super::now_ms()) },
            open: BTreeMap::new(),
            open_bytes: 0,
            next_sequences: BTreeMap::new(),
            started: BTreeSet::new(),
            waiting: VecDeque::new(),
            in_flight: VecDeque::new(),
            batch_bytes_max: limits.batch_bytes.map_or(REQUEST_BYTES, |bytes| bytes.min(REQUEST_BYTES)),
            failing_since: None,
            rounds: 0,
            written: 0,
            acknowledged: Vec::new(),
        })
    }

    /// Adds a record, and first sends the earlier ones if they fill a request.
    pub fn push(&mut self, partition: i32, line: u64, content: Content<'_>) -> Result<(), String> {
        let bytes = content.size_bytes() + RECORD_OVERHEAD_BYTES;
        if let Some(max) = self.limits.batch_bytes.filter(|max| bytes > *max) {
            self.flush()?;
            return Err(format!(
                "MESSAGE_TOO_LARGE: record {line} exceeds --max-message-bytes {max}; those before it are written"
            ));
        }
        if self.open_bytes + bytes > REQUEST_BYTES {
            self.close_batches()?;
            self.send_waiting()?;
        }
        self.open.entry(partition).or_default().push(line, self.timestamp, content);
        self.open_bytes += bytes;
        Ok(())
    }

    /// Sends all records, and waits until they are acknowledged.
    pub fn flush(&mut self) -> Result<(), String> {
        self.close_batches()?;
        while !self.is_idle() {
            self.send_waiting()?;
            self.receive()?;
        }
        Ok(())
    }

    /// Returns whether every record has been acknowledged.
    pub fn is_idle(&self) -> bool {
        self.open.is_empty() && self.waiting.is_empty() && self.in_flight.is_empty()
    }

    fn is_idempotent(&self) -> bool {
        self.origin.producer_id >= 0
    }

    fn close_batches(&mut self) -> Result<(), String> {
        self.rounds += usize::from(!self.open.is_empty());
        self.open_bytes = 0;
        let timestamp = super::now_ms();
        for (partition, open) in std::mem::take(&mut self.open) {
            let next = self.next_sequences.entry(partition).or_default();
            let batch = open.finish(partition, Origin { sequence: *next, timestamp, ..self.origin })?;
            *next = sequence_plus(*next, batch.encoded.record_count());
            self.enqueue(batch)?;
        }
        Ok(())
    }

    /// Queues a batch, in pieces if it is larger than the topic is known to take.
    fn enqueue(&mut self, batch: Batch) -> Result<(), String> {
        if batch.uncompressed_bytes <= self.batch_bytes_max || batch.lines.len() == 1 || batch.is_in_doubt {
            self.waiting.push_back(batch);
            return Ok(());
        }
        let mut pieces: Vec<Open> = Vec::new();
        each_record((&self.topic, batch.partition), &batch.encoded, 0, |record| {
            let bytes = record.content.size_bytes() + RECORD_OVERHEAD_BYTES;
            let last = pieces.pop_if(|piece| piece.builder.size_bytes() + bytes <= self.batch_bytes_max);
            let mut piece = last.unwrap_or_default();
            piece.push(batch.lines[record.offset as usize], Some(record.timestamp), record.content);
            pieces.push(piece);
        })?;
        let mut origin = Origin { sequence: batch.encoded.base_sequence(), ..self.origin };
        for piece in pieces {
            let piece = piece.finish(batch.partition, origin)?;
            origin.sequence = sequence_plus(origin.sequence, piece.encoded.record_count());
            self.waiting.push_back(piece);
        }
        Ok(())
    }

    fn send_waiting(&mut self) -> Result<(), String> {
        while !self.waiting.is_empty() {
            let can_send = self.in_flight.len() < REQUESTS_IN_FLIGHT_MAX
                && self.in_flight.back().is_none_or(|(sent, _)| sent.is_ok() && !self.client.is_login_ending());
            let batches = if can_send { self.take_request() } else { Vec::new() };
            if batches.is_empty() {
                self.receive()?;
                continue;
            }
            let data = batches.iter().map(|batch| {
                let records = Some(batch.encoded.bytes().clone());
                PartitionProduceData::default().with_index(batch.partition).with_records(records)
            });
            let data =
                TopicProduceData::default().with_name(topic_name(&self.topic)).with_partition_data(data.collect());
            let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![data]);
            self.in_flight.push_back((self.client.send(&request, 12).map_err(String::from), batches));
        }
        Ok(())
    }

    /// Takes the first waiting batch of each partition that may be sent one.
    fn take_request(&mut self) -> Vec<Batch> {
        let busy = self.in_flight.iter().flat_map(|(_, batches)| batches).map(|batch| batch.partition);
        let mut blocked: BTreeSet<i32> =
            busy.filter(|partition| !self.is_idempotent() || !self.started.contains(partition)).collect_tree();
        let mut taken = Vec::new();
        for batch in std::mem::take(&mut self.waiting) {
            if taken.len() < BATCHES_PER_REQUEST_MAX && blocked.insert(batch.partition) {
                taken.push(batch);
            } else {
                self.waiting.push_back(batch);
            }
        }
        taken
    }

    /// Reads the oldest response. If a batch in it has failed, reads all others too, and recovers.
    fn receive(&mut self) -> Result<(), String> {
        let (mut failed, mut broken) = (Vec::new(), None);
        while let Some((sent, batches)) = self.in_flight.pop_front() {
            let response = broken.map_or(sent, Err).and_then(|sent| Ok(self.client.receive::<ProduceRequest>(sent)?));
            broken = response.as_ref().err().cloned();
            for batch in batches {
                match outcome(&response, batch.partition) {
                    Ok(base_offset) => {
                        self.written += batch.lines.len() as u64;
                        self.started.insert(batch.partition);
                        self.acknowledged.push((batch, base_offset));
                    }
                    Err(failure) => failed.push((batch, failure)),
                }
            }
            if failed.is_empty() {
                self.failing_since = None;
                break;
            }
        }
        if failed.is_empty() { Ok(()) } else { self.recover(failed).map_err(|error| self.with_counts(&error)) }
    }

    /// Queues failed batches again, ahead of the waiting ones, and reconnects if that may help.
    fn recover(&mut self, failed: Vec<(Batch, Failure)>) -> Result<(), String> {
        let later = std::mem::take(&mut self.waiting);
        let (mut seen, mut transient, mut fatal) = (BTreeSet::new(), None, None);
        for (mut batch, failure) in failed {
            batch.is_in_doubt |= matches!(failure, Failure::Transient(_));
            // The later batches of a partition fail because the first one has.
            let is_first = seen.insert(batch.partition);
            match failure {
                Failure::Transient(why) => transient = transient.or(Some(why)),
                Failure::TooLarge(_) if batch.lines.len() > 1 => {
                    self.batch_bytes_max = self.batch_bytes_max.min(batch.uncompressed_bytes / 2);
                    batch.is_in_doubt = false;
                }
                Failure::TooLarge(why) if is_first => {
                    let line = batch.lines[0];
                    fatal = fatal.or(Some(format!("line {line} exceeds max.message.bytes of {}: {why}", self.topic)));
                }
                Failure::Final(why) if is_first => {
                    fatal = fatal.or(Some(format!("{}-{}: {why}", self.topic, batch.partition)));
                }
                Failure::TooLarge(_) | Failure::Final(_) => {}
            }
            self.enqueue(batch)?;
        }
        later.into_iter().try_for_each(|batch| self.enqueue(batch))?;
        fatal.map_or(Ok(()), Err)?;
        let Some(why) = transient else { return Ok(()) };
        let retries_for = self.limits.retries_for.unwrap_or(LEADER_WITHIN);
        match self.failing_since {
            _ if !self.is_idempotent() => return Err(why),
            Some(since) if since.elapsed() > retries_for => return Err(why),
            Some(_) => {}
            None => {
                warn(&format!("{why}; sending again for {} s", retries_for.as_secs()));
                self.failing_since = Some(Instant::now());
            }
        }
        std::thread::sleep(RETRY_AFTER);
        self.client = Client::leader_within(self.bootstrap, retries_for)?;
        Ok(())
    }

    /// Adds to an error what has been written, so that the user knows where to resume.
    fn with_counts(&self, error: &str) -> String {
        let first = self.waiting.iter().map(|batch| batch.lines[0]).min().unwrap_or(1);
        let (before, written) = (first - 1, self.written);
        let mut counts = format!("written: the {} before line {first}", counted(before, "record"));
        if written > before {
            counts += &format!(", and {} in other partitions", counted(written - before, "later record"));
        }
        match self.waiting.iter().filter(|batch| batch.is_in_doubt).map(|batch| batch.lines.len()).sum() {
            0_usize => format!("{error} ({counts})"),
            unknown => format!("{error} ({counts}; {unknown} more may have been written)"),
        }
    }
}

/// Returns the base offset of a partition's batch, or -1 if the broker no longer knows it.
fn outcome(response: &Result<ProduceResponse, String>, partition: i32) -> Result<i64, Failure> {
    let response = response.as_ref().map_err(|error| Failure::Transient(error.clone()))?;
    let mut results = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    let result = results.find(|result| result.index == partition);
    let result = result.ok_or_else(|| Failure::Transient(format!("the response lacks partition {partition}")))?;
    let Some(why) = refusal(result.error_code, result.error_message.as_deref()) else { return Ok(result.base_offset) };
    match ResponseError::try_from_code(result.error_code) {
        Some(ResponseError::DuplicateSequenceNumber) => Ok(-1),
        Some(ResponseError::MessageTooLarge | ResponseError::RecordListTooLarge) => Err(Failure::TooLarge(why)),
        _ if is_transient(result.error_code) => Err(Failure::Transient(why)),
        _ => Err(Failure::Final(why)),
    }
}
