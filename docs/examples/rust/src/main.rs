//! Writes an invoice and a shipment for each order, exactly once: a transaction has the outputs and the offsets.

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::RDKafkaErrorCode::{self, Fatal, GroupAuthorizationFailed, TopicAuthorizationFailed};
use rdkafka::error::{KafkaError::MessageConsumption, KafkaError::Transaction, KafkaResult};
use rdkafka::producer::{FutureProducer, FutureRecord, Producer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList, message::BorrowedMessage};
use std::{collections::BTreeMap, convert::Infallible, env, error::Error, process, thread, time::Duration};

const FATAL: [RDKafkaErrorCode; 3] = [Fatal, GroupAuthorizationFailed, TopicAuthorizationFailed];
const ATTEMPTS: u32 = 5;
const TIMEOUT: Duration = Duration::from_secs(30);

fn main() {
    env_logger::init(); // Shows librdkafka's errors.
    let Err(error) = work();
    eprintln!("stopped: {error}");
    process::exit(1);
}

fn work() -> Result<Infallible, Box<dyn Error>> {
    let name = env::var("WORKER_NAME").unwrap_or("shipping-1".into()); // Unique, and the same after a restart.
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", env::var("KATOMIC_BOOTSTRAP").unwrap_or("127.0.0.1:9092".into()));
    // By default, the client waits a minute or two for a leader that has fallen silent.
    config.set("socket.timeout.ms", "5000").set("socket.connection.setup.timeout.ms", "2000");
    // Together these two end librdkafka's hang after a restart of Apache Kafka.
    config.set("connections.max.idle.ms", "10000").set("topic.metadata.refresh.interval.ms", "3000");
    let mut writing = config.clone();
    // Only a topic's own limit refuses an output.
    writing.set("message.max.bytes", "100000000").set("batch.size", "16384");
    let producer = writing.set("transactional.id", &name).set("partitioner", "murmur2_random").create()?;
    retry(|| FutureProducer::init_transactions(&producer, TIMEOUT))?; // Fences an earlier instance of this name.
    config.set("group.id", "shipping").set("group.instance.id", &name).set("isolation.level", "read_committed");
    config.set("enable.auto.commit", "false").set("auto.offset.reset", "earliest").remove("connections.max.idle.ms");
    let consumer: BaseConsumer = config.create()?;
    consumer.subscribe(&["orders"])?; // If the topic is created later, the next refresh finds it.
    let mut failures = 0;
    while failures < ATTEMPTS {
        let Some(batch) = read(&consumer)? else { continue };
        producer.begin_transaction()?;
        if let Err(error) = commit(&batch, &consumer, &producer) {
            eprintln!("aborting: {error}; the batch begins at {:?}", offsets(batch.iter().rev()));
            retry(|| producer.abort_transaction(TIMEOUT))?; // Fails if the error was fatal.
            for ((topic, partition), first) in offsets(batch.iter().rev()) {
                consumer.seek(topic, partition, Offset::Offset(first), TIMEOUT)?; // Otherwise the batch is lost.
            }
            failures += 1;
            thread::sleep(Duration::from_millis(200) * failures);
        } else {
            eprintln!("committed {} orders", batch.len());
            failures = 0;
        }
    }
    Err(format!("{ATTEMPTS} transactions in a row were aborted").into())
}

fn read(consumer: &BaseConsumer) -> KafkaResult<Option<Vec<BorrowedMessage<'_>>>> {
    let mut batch = Vec::new();
    while batch.len() < 100 {
        match consumer.poll(if batch.is_empty() { TIMEOUT } else { Duration::ZERO }) {
            Some(Ok(order)) => batch.push(order),
            Some(Err(MessageConsumption(code))) if !FATAL.contains(&code) => eprintln!("cannot read: {code}"),
            Some(Err(fatal)) => return Err(fatal),
            None => break,
        }
    }
    // A rebalance ends the poll, and revokes all partitions. Their next owners read the unfinished batch again.
    Ok((!batch.is_empty() && consumer.assignment()?.count() > 0).then_some(batch))
}

fn commit(batch: &[BorrowedMessage], consumer: &BaseConsumer, producer: &FutureProducer) -> Result<(), Box<dyn Error>> {
    let (mut sends, mut next) = (Vec::new(), TopicPartitionList::new());
    for order in batch {
        for (topic, prefix) in [("invoices", "invoice for "), ("shipments", "parcel for ")] {
            let value = [prefix.as_bytes(), order.payload().unwrap_or_default()].concat();
            let output = FutureRecord { key: order.key(), ..FutureRecord::to(topic).payload(&value) };
            sends.push(producer.send_result(output).map_err(|(error, _)| error)?);
        }
    }
    for send in sends {
        futures_executor::block_on(send)?.map_err(|(error, output)| format!("{}: {error}", output.topic()))?;
    }
    for ((topic, partition), last) in offsets(batch.iter()) {
        next.add_partition_offset(topic, partition, Offset::Offset(last + 1))?;
    }
    let group = consumer.group_metadata().ok_or("the consumer has no group")?;
    retry(|| producer.send_offsets_to_transaction(&next, &group, TIMEOUT))?;
    Ok(retry(|| producer.commit_transaction(TIMEOUT))?)
}

/// Returns the offset of each partition's last order in the sequence.
fn offsets<'a>(orders: impl Iterator<Item = &'a BorrowedMessage<'a>>) -> BTreeMap<(&'a str, i32), i64> {
    orders.map(|order| ((order.topic(), order.partition()), order.offset())).collect()
}

/// Repeats a transactional call until its outcome is known.
fn retry(call: impl Fn() -> KafkaResult<()>) -> KafkaResult<()> {
    loop {
        match call() {
            Err(Transaction(error)) if error.is_retriable() => eprintln!("retrying: {error}"),
            result => return result,
        }
    }
}
