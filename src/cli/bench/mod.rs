//! `katomic bench`: measures the latency and throughput of plain writes, or of transactions, with synchronous clients.
//!
//! Each client sends one request and waits for the response, so adding clients shows how well writes share an fsync. It
//! checks that disk, network and nodes are healthy, and does not replace a benchmark with the application's own client.

mod transactions;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use serde_json::json;

use super::client::{Client, check, topic_name};
use super::output::{Output, end};
use super::{Broker, signals, topic};
use crate::types::records::writer::{Builder, Content, Origin};

const VALUE_BYTES: u32 = 1_024;
/// The limit on the values that all clients hold in memory.
const ALL_VALUES_BYTES_MAX: u64 = 1 << 30;
/// How long the command may take to delete its topics after a signal.
const CLEAN_UP_WITHIN: Duration = Duration::from_secs(90);

/// What to write, and for how long.
#[derive(Debug, Args)]
pub struct BenchArgs {
    #[command(flatten)]
    broker: Broker,
    /// The topic to create for the benchmark and delete afterwards. It must not exist. With --transactions, the
    /// topics' names and the transactional ids begin with it.
    #[arg(long, default_value = "katomic-bench")]
    topic: String,
    /// Number of concurrent producers. Each sends one request at a time.
    #[arg(long, short, visible_alias = "producers", default_value_t = 1,
        value_parser = clap::value_parser!(i32).range(1..=1_000))]
    clients: i32,
    /// Records in each request, or for each topic of a transaction.
    #[arg(long, short, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    records: u32,
    /// Bytes of a record's value [default: 1024, or 512 with --transactions]
    #[arg(long, short, value_parser = clap::value_parser!(u32).range(0..=900_000))]
    size: Option<u32>,
    /// Duration of the benchmark in seconds, or of each turn.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    seconds: u64,
    #[command(flatten)]
    transactions: transactions::TransactionArgs,
}

impl BenchArgs {
    /// Returns a record's value, unless so many `batches` of them take too much memory.
    fn value(&self, default_bytes: u32, batches: i32) -> Result<Vec<u8>, String> {
        let bytes = self.size.unwrap_or(default_bytes);
        if u64::from(bytes) * u64::from(self.records) * u64::from(batches.unsigned_abs()) > ALL_VALUES_BYTES_MAX {
            return Err("the requests would take more than 1 GiB of memory; lower --records or --size".to_owned());
        }
        Ok(vec![b'x'; bytes as usize])
    }
}

/// Runs the benchmark, then deletes its topics.
pub fn run(args: &BenchArgs) -> ExitCode {
    let _signals = match signals::watch(CLEAN_UP_WITHIN) {
        Ok(signals) => signals,
        Err(error) => return end(Err(error), args.broker.json),
    };
    if args.transactions.transactions {
        return transactions::run(args);
    }
    let at = args.broker.bootstrap.as_str();
    let measured = topic::create(at, &args.topic, args.clients, &[]).and_then(|_| {
        let measured = measure(args);
        topic::delete(at, std::slice::from_ref(&args.topic)).and(measured)
    });
    end(measured, args.broker.json)
}

fn measure(args: &BenchArgs) -> Result<Output, String> {
    let value = args.value(VALUE_BYTES, 1)?;
    let mut builder = Builder::default();
    (0..args.records).for_each(|_| builder.push(Content::of_value(&value)));
    let batch = builder.finish(Origin::anonymous(super::records::now_ms()))?.bytes().clone();
    let began = Instant::now();
    let until = began + Duration::from_secs(args.seconds);
    let mut took = std::thread::scope(|threads| {
        let write = |partition| {
            let batch = batch.clone();
            threads.spawn(move || write(args, partition, batch, until))
        };
        let clients: Vec<_> = (0..args.clients).map(write).collect();
        clients.into_iter().try_fold(Vec::new(), |mut all, client| {
            all.extend(client.join().map_err(|_| "a client panicked".to_owned())??);
            Ok::<_, String>(all)
        })
    })?;
    let seconds = began.elapsed().as_secs_f64();
    took.sort_unstable();
    let at = |share: f64| took.get(((took.len() as f64 * share) as usize).min(took.len().saturating_sub(1)));
    let ms = |share: f64| at(share).map(|took| (took.as_secs_f64() * 1e6).round() / 1e3);
    let per_second = |count: f64| (count / seconds).round();
    let records = took.len() as f64 * f64::from(args.records);
    let row = json!({
        "clients": args.clients, "requests": took.len(), "records_per_s": per_second(records),
        "mib_per_s": (records * value.len() as f64 / seconds / f64::from(1 << 20) * 10.0).round() / 10.0,
        "p50_ms": ms(0.5), "p99_ms": ms(0.99), "max_ms": ms(1.0),
    });
    Ok(Output::Rows(&["clients", "requests", "records_per_s", "mib_per_s", "p50_ms", "p99_ms", "max_ms"], vec![row]))
}

/// Produces to one partition until the deadline, and returns the latency of each request.
fn write(args: &BenchArgs, partition: i32, batch: bytes::Bytes, until: Instant) -> Result<Vec<Duration>, String> {
    let mut client = Client::leader(&args.broker.bootstrap)?;
    let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch));
    let topic = TopicProduceData::default().with_name(topic_name(&args.topic)).with_partition_data(vec![data]);
    let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![topic]);
    let mut took = Vec::new();
    while Instant::now() < until {
        if signals::is_interrupted() {
            return Err("interrupted".to_owned());
        }
        let sent = Instant::now();
        let answer = client.request(&request, 12)?;
        took.push(sent.elapsed());
        let result = answer.responses.first().and_then(|topic| topic.partition_responses.first());
        let result = result.ok_or("the answer names no partition")?;
        check(result.error_code, result.error_message.as_deref())?;
    }
    Ok(took)
}
