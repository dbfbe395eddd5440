//! `katomic bench --transactions`: measures transactions on any broker that speaks Kafka, or on two in turns.
//!
//! Each producer repeats a transaction that writes to three topics. The topics are then read back and deleted.

mod producer;
mod report;
mod target;
mod turn;
mod verify;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, value_parser};
use kafka_protocol::messages::TopicName;

use super::BenchArgs;
use crate::cli::client::topic_name;
use crate::cli::login;
use crate::cli::output::{Output, end, warn};
use producer::Producer;
use target::Target;
use turn::Turn;

const TOPICS: usize = 3;
const VALUE_BYTES: u32 = 512;
/// The warm-up of each turn after a broker's first.
const WARM_UP_AGAIN: Duration = Duration::from_secs(1);

// A doc comment here would replace the help text of the command.
#[derive(Debug, Args)]
#[command(next_help_heading = "Transactions")]
pub(super) struct TransactionArgs {
    /// Measures transactions that write to three topics, on Katomic or any other Kafka broker. Then checks that every
    /// commit is stored once.
    #[arg(long)]
    pub transactions: bool,
    /// The transaction protocol: 1, or 2 for that of KIP-890 [default: the broker's newest]
    #[arg(long, requires = "transactions", value_name = "1|2", value_parser = value_parser!(u8).range(1..=2))]
    protocol: Option<u8>,
    /// Partitions of each topic. A producer always writes to the same one.
    #[arg(long, requires = "transactions", default_value_t = 3, value_parser = value_parser!(i32).range(1..=1_000))]
    partitions: i32,
    /// Seconds of transactions before each broker's first turn. Apache Kafka needs some minutes.
    #[arg(long, requires = "transactions", default_value_t = 1, value_name = "SECONDS",
        value_parser = value_parser!(u64).range(0..=3_600))]
    warmup: u64,
    /// Takes turns with this second broker, and prints the ratios.
    #[arg(long, requires = "transactions", value_name = "HOST:PORT,…")]
    vs: Option<String>,
    /// Changes the login or TLS for the second broker only. It takes the keys of -X.
    #[arg(long, requires = "vs", value_name = "KEY=VALUE")]
    vs_option: Vec<String>,
    /// How many turns each broker takes [default: 1, or 5 with --vs]
    #[arg(long, requires = "transactions", value_parser = value_parser!(u32).range(1..=100))]
    rounds: Option<u32>,
}

/// What every producer writes.
struct Workload {
    /// The beginning of the topics' names and of the transactional ids.
    name: String,
    topics: [TopicName; TOPICS],
    partitions: i32,
    /// The records of a transaction in each topic.
    records: u32,
    value: Vec<u8>,
}

/// A cluster with its producers, and their figures so far.
struct Side {
    target: Target,
    producers: Vec<Producer>,
    turns: Vec<Turn>,
}

/// Runs the benchmark, prints its result, and deletes its topics.
pub(super) fn run(args: &BenchArgs) -> ExitCode {
    let mut sides = Vec::new();
    let mut code = end(open(args, &mut sides).and_then(|()| measure(args, &mut sides)), args.broker.json);
    for side in &mut sides {
        side.producers.clear();
        if let Err(error) = side.named(|side| side.target.clean_up()) {
            code = end(Err(error), args.broker.json);
        }
    }
    code
}

fn open(args: &BenchArgs, sides: &mut Vec<Side>) -> Result<(), String> {
    // Each producer has a connection to several nodes.
    crate::disk::raise_open_files().map_err(|error| format!("the limit of open files cannot be read: {error}"))?;
    let own = &args.transactions;
    let mut brokers = vec![(&args.broker.bootstrap, login::get().clone())];
    if let Some(second) = &own.vs {
        brokers.push((second, login::get().for_other_broker(second, &own.vs_option)?));
    }
    for (bootstrap, login) in brokers {
        let target = Target::open(bootstrap, &login, own.protocol)?;
        sides.push(Side { target, producers: Vec::new(), turns: Vec::new() });
    }
    Ok(())
}

fn measure(args: &BenchArgs, sides: &mut [Side]) -> Result<Output, String> {
    let own = &args.transactions;
    let workload = Arc::new(Workload {
        name: args.topic.clone(),
        topics: ["a", "b", "c"].map(|suffix| topic_name(&format!("{}-{suffix}", args.topic))),
        partitions: own.partitions,
        records: args.records,
        value: args.value(VALUE_BYTES, args.clients)?,
    });
    for side in &mut *sides {
        side.named(|side| side.prepare(&workload, args.clients))?;
    }
    let rounds = own.rounds.unwrap_or(if own.vs.is_some() { 5 } else { 1 });
    for round in 1..=rounds {
        let warm_up = if round == 1 { Duration::from_secs(own.warmup) } else { WARM_UP_AGAIN };
        for side in &mut *sides {
            let name = &side.target.name;
            let title = if rounds == 1 { name.clone() } else { format!("{name}, round {round} of {rounds}") };
            let length = Duration::from_secs(args.seconds);
            let turn = side.named(|side| turn::take(&mut side.target, &mut side.producers, &title, warm_up, length))?;
            side.turns.push(turn);
        }
    }
    for side in &mut *sides {
        side.named(|side| side.verify(&workload))?;
    }
    Ok(report::report(sides))
}

impl Side {
    /// Puts the broker's address in front of an error.
    fn named<T>(&mut self, work: impl FnOnce(&mut Self) -> Result<T, String>) -> Result<T, String> {
        work(self).map_err(|error| format!("{}: {error}", self.target.name))
    }

    fn prepare(&mut self, workload: &Arc<Workload>, producers: i32) -> Result<(), String> {
        warn(&format!("{}: creating the topics and the producers", self.target.name));
        for topic in &workload.topics {
            self.target.create(topic, workload.partitions)?;
            verify::check_read_right(&self.target, topic)?;
        }
        let producer = |number| Producer::new(workload.clone(), &self.target, number);
        self.producers = (0..producers.unsigned_abs()).map(producer).collect();
        turn::init(&mut self.producers)
    }

    fn verify(&self, workload: &Workload) -> Result<(), String> {
        if let Some(error) = self.producers.iter().find_map(|producer| producer.last_error.as_ref()) {
            warn(&format!("{}: transactions have failed, for example with {error}", self.target.name));
        }
        warn(&format!("{}: reading the topics back", self.target.name));
        let outcomes = Vec::from_iter(self.producers.iter().map(|producer| &producer.outcomes[..]));
        verify::verify(&self.target, workload, &outcomes)
    }
}
