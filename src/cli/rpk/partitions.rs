//! `rpk cluster partitions` and `rpk cluster logdirs`.

use clap::Subcommand;
use kafka_protocol::messages::DescribeLogDirsRequest;
use serde_json::{Value, json};

use super::admin::{Admin, escaped};
use super::print::{Format, Reply, check, table};
use crate::cli::client::Client;
use crate::cli::lists::unquoted;
use crate::config::address::Address;

const LEVELS: [&str; 4] = ["broker", "dir", "topic", "partition"];

#[derive(Subcommand)]
pub(super) enum Command {
    /// Lists partitions with their leader and replicas.
    #[command(aliases = ["ls", "describe"])]
    List {
        /// The topics.
        #[arg(required_unless_present = "all")]
        topics: Vec<String>,
        /// All topics.
        #[arg(long, short, conflicts_with = "topics")]
        all: bool,
        /// Only these partitions.
        #[arg(long, short, value_delimiter = ',')]
        partition: Vec<i32>,
        /// Only partitions that all these nodes have.
        #[arg(long, short, value_delimiter = ',')]
        node_ids: Vec<u64>,
        /// Only disabled partitions, of which Katomic has none.
        #[arg(long)]
        disabled_only: bool,
        #[command(flatten)]
        format: Format,
    },
}

#[derive(Subcommand)]
pub(super) enum LogDirs {
    /// Shows the bytes that each partition takes on each node.
    Describe {
        /// Only this node.
        #[arg(long, short, default_value_t = -1, allow_negative_numbers = true)]
        broker: i32,
        /// Only these topics.
        #[arg(long, value_delimiter = ',', value_parser = unquoted())]
        topics: Vec<String>,
        /// Sum the sizes at this level.
        #[arg(long, default_value = "partition", value_parser = LEVELS, ignore_case = true)]
        aggregate_into: String,
        /// Print the largest first.
        #[arg(long)]
        sort_by_size: bool,
        /// Print sizes with units.
        #[arg(long, short = 'H')]
        human_readable: bool,
        #[command(flatten)]
        format: Format,
    },
}

pub(super) fn run(admin: &Admin, command: Command) -> Result<String, String> {
    let Command::List { topics, all, partition, node_ids, disabled_only, format } = command;
    let paths = topics.iter().map(|topic| format!("/kafka/{}", escaped(topic.trim_start_matches("kafka/"))));
    let list = |path| admin.list(&format!("/v1/cluster/partitions{path}?disabled={disabled_only}"));
    let mut found = paths.chain(all.then(String::new)).map(list).collect::<Result<Vec<_>, _>>()?.concat();
    let nodes = |of: &Value| -> Vec<u64> {
        of["replicas"].as_array().into_iter().flatten().filter_map(|it| it["node_id"].as_u64()).collect()
    };
    found.retain(|of| partition.is_empty() || partition.iter().any(|id| of["partition_id"] == *id));
    found.retain(|of| node_ids.iter().all(|id| nodes(of).contains(id)));
    found.sort_by_cached_key(|of| (of["topic"].as_str().map(str::to_owned), of["partition_id"].as_i64()));
    let row = |of: &Value| {
        let replicas: Vec<String> = nodes(of).iter().map(|id| format!("{id}-0")).collect();
        json!([of["ns"], of["topic"], of["partition_id"], of["leader_id"], replicas, of["disabled"]])
    };
    let text = table("NAMESPACE TOPIC PARTITION LEADER-ID REPLICA-CORE DISABLED", found.iter().map(row));
    Ok(format.choose(text, &found.into()))
}

/// Returns the directory, topic, partition and size of each partition of one node, in order.
fn sizes(address: &str) -> Result<Vec<(String, String, i32, i64)>, String> {
    let response = Client::connect(address)?.request(&DescribeLogDirsRequest::default().with_topics(None), 4)?;
    check(response.error_code, None)?;
    let mut all = Vec::new();
    for dir in &response.results {
        check(dir.error_code, Some(&dir.log_dir))?;
        for (topic, of) in dir.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |of| (topic, of))) {
            all.push((dir.log_dir.to_string(), topic.name.to_string(), of.partition_index, of.partition_size));
        }
    }
    all.sort();
    Ok(all)
}

fn with_unit(bytes: i64) -> String {
    let power = (bytes.max(1).ilog10() / 3).min(4);
    // Four significant digits.
    let scale = 10_f64.powi(3 - (bytes.max(1).ilog10() % 3).cast_signed());
    let number = (bytes as f64 / 1000_f64.powi(power.cast_signed()) * scale).round() / scale;
    format!("{number}{}", ["B", "kB", "MB", "GB", "TB"][power as usize])
}

pub(super) fn log_dirs(at: &str, command: LogDirs) -> Result<Reply, String> {
    let LogDirs::Describe { broker, topics, aggregate_into, sort_by_size, human_readable, format } = command;
    let mut metadata = Client::connect(at)?.metadata(Some(topics.iter().map(String::as_str).collect()))?;
    super::topic_views::checked(std::mem::take(&mut metadata.topics))?;
    metadata.brokers.retain(|node| broker < 0 || node.node_id.0 == broker);
    metadata.brokers.first().ok_or(format!("there is no node {broker}"))?;
    let columns =
        LEVELS.iter().position(|level| level.eq_ignore_ascii_case(&aggregate_into)).map_or(LEVELS.len(), |at| at + 1);
    let mut rows: Vec<(Vec<Value>, i64, String)> = Vec::new();
    for node in &metadata.brokers {
        let key = |dir: &str, topic: &str, partition| {
            [json!(node.node_id.0), json!(dir), json!(topic), json!(partition)][..columns].to_vec()
        };
        let address = Address { host: node.host.to_string(), port: node.port.try_into().unwrap_or_default() };
        let all =
            sizes(&address.to_string()).map_err(|error| rows.push((key("-", "-", -1), 0, error))).unwrap_or_default();
        for (dir, topic, partition, size) in all.into_iter().filter(|of| topics.is_empty() || topics.contains(&of.1)) {
            let key = key(&dir, &topic, partition);
            match rows.last_mut().filter(|last| last.0 == key) {
                Some(last) => last.1 += size,
                None => rows.push((key, size, String::new())),
            }
        }
    }
    rows.sort_by_key(|(_, size, _)| if sort_by_size { -size } else { 0 });
    let code = rows.iter().any(|(.., error)| !error.is_empty()).into();
    let object = |(key, size, error): &(Vec<Value>, i64, String)| {
        let fields = LEVELS.into_iter().zip(key.iter().cloned()).chain([("size", json!(size))]);
        fields.chain((!error.is_empty()).then(|| ("error", json!(error)))).collect::<Value>()
    };
    let data: Value = rows.iter().map(object).collect();
    let row = |(key, size, error): (Vec<Value>, i64, String)| {
        key.into_iter()
            .chain([if human_readable { with_unit(size).into() } else { size.into() }, error.into()])
            .collect()
    };
    let head = format!("{} SIZE ERROR", LEVELS[..columns].join(" ").to_ascii_uppercase());
    Ok(Reply { text: format.choose(table(&head, rows.into_iter().map(row)), &data), code })
}
