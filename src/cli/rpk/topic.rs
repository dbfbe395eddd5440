//! `rpk topic`. The commands that change topics print one status for each, and go on after one has failed.

use clap::{Args, Subcommand};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::MetadataResponse;
use serde_json::{Value, json};

use super::print::{Format, Reply, check, plain, sections, statuses, table};
use super::{Flags, key_and_value, matching, offsets, records};
use crate::cli::client::Client;
use crate::cli::client::topics::{self, APPEND, DELETE, NewTopic, SET, SUBTRACT};
use crate::cli::topic;

/// Kafka's `ConfigSource`, from 1 on.
const SOURCES: [&str; 5] = [
    "DYNAMIC_TOPIC_CONFIG",
    "DYNAMIC_BROKER_CONFIG",
    "DYNAMIC_DEFAULT_BROKER_CONFIG",
    "STATIC_BROKER_CONFIG",
    "DEFAULT_CONFIG",
];

#[derive(Subcommand)]
pub(super) enum Command {
    /// Creates topics.
    Create(Create),
    /// Lists topics.
    #[command(alias = "ls")]
    List {
        /// Only these topics.
        topics: Vec<String>,
        /// Treat the names as regular expressions.
        #[arg(long, short)]
        regex: bool,
        /// Show the partitions too.
        #[arg(long, short)]
        detailed: bool,
        /// Include internal topics, of which Katomic has none.
        #[arg(long, short)]
        internal: bool,
        #[command(flatten)]
        format: Format,
    },
    /// Deletes topics with their records.
    Delete {
        /// The topics.
        #[arg(required = true)]
        topics: Vec<String>,
        /// Treat the names as regular expressions.
        #[arg(long, short)]
        regex: bool,
    },
    /// Shows the summary and the settings of topics, or their partitions.
    #[command(alias = "info")]
    Describe(Describe),
    /// Changes the settings of topics.
    AlterConfig(Alter),
    /// Adds partitions to topics.
    AddPartitions {
        /// The topics.
        #[arg(required = true)]
        topics: Vec<String>,
        /// How many partitions to add.
        #[arg(long, short, value_parser = clap::value_parser!(i32).range(1..))]
        num: i32,
    },
    /// Deletes the records before an offset.
    #[command(alias = "trim")]
    TrimPrefix(offsets::Trim),
    /// Writes each line of standard input as a record.
    Produce(records::Produce),
    /// Prints records, and waits for further ones unless --num or --offset sets an end.
    Consume(records::Consume),
}

#[derive(Args)]
pub(super) struct Create {
    /// The topics.
    #[arg(required = true)]
    topics: Vec<String>,
    /// How many partitions; -1 is the cluster's default.
    #[arg(long, short, default_value_t = -1, allow_negative_numbers = true)]
    partitions: i32,
    /// The replication factor. Every node stores every topic regardless.
    #[arg(long, short, default_value_t = -1, allow_negative_numbers = true)]
    replicas: i16,
    /// A setting. May be repeated.
    #[arg(long, short = 'c', value_name = "KEY=VALUE", value_parser = setting)]
    topic_config: Vec<(String, String)>,
    /// The same as -c cleanup.policy=compact.
    #[arg(long)]
    compact: bool,
    /// Succeed for a topic that exists.
    #[arg(long)]
    if_not_exists: bool,
}

#[derive(Args)]
pub(super) struct Describe {
    /// The topics.
    #[arg(required = true)]
    topics: Vec<String>,
    /// Treat the names as regular expressions.
    #[arg(long, short)]
    regex: bool,
    /// Print the summary.
    #[arg(long, short = 's')]
    print_summary: bool,
    /// Print the settings.
    #[arg(long, short = 'c')]
    print_configs: bool,
    /// Print the partitions.
    #[arg(long, short = 'p')]
    print_partitions: bool,
    /// Print the summary, the settings and the partitions.
    #[arg(long, short = 'a')]
    print_all: bool,
}

#[derive(Args)]
pub(super) struct Alter {
    /// The topics.
    #[arg(required = true)]
    topics: Vec<String>,
    /// A setting to change. May be repeated, like --delete, --append and --subtract.
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = setting)]
    set: Vec<(String, String)>,
    /// A setting to reset to its default.
    #[arg(long, short, value_name = "KEY", value_delimiter = ',')]
    delete: Vec<String>,
    /// An item to add to a list.
    #[arg(long, value_name = "KEY=VALUE", value_parser = setting)]
    append: Vec<(String, String)>,
    /// An item to remove from a list.
    #[arg(long, value_name = "KEY=VALUE", value_parser = setting)]
    subtract: Vec<(String, String)>,
    /// Do not ask for confirmation, which this command never does.
    #[arg(long)]
    no_confirm: bool,
}

/// Parses `KEY=VALUE` or `KEY:VALUE`.
fn setting(typed: &str) -> Result<(String, String), String> {
    key_and_value(typed).or_else(|_| key_and_value(&typed.replacen(':', "=", 1)))
}

pub(super) fn run(flags: &Flags, command: Command) -> Result<Reply, String> {
    let at = &flags.kafka()?;
    match command {
        Command::Create(args) => Ok(create(&mut Client::leader(at)?, args)),
        Command::List { topics, regex, detailed, format, .. } => {
            let mut client = Client::connect(at)?;
            let names = select(&mut client, &topics, regex)?;
            let mut all = summaries(&client.metadata(None)?)?;
            all.retain(|topic| topics.is_empty() || names.iter().any(|name| topic["name"] == **name));
            let text = overview(&all, detailed);
            for topic in all.iter_mut().filter_map(Value::as_object_mut).filter(|_| !detailed) {
                topic.remove("partition_list");
            }
            Ok(format.choose(text, &all.into()).into())
        }
        Command::Delete { topics, regex } => {
            let mut client = Client::leader(at)?;
            let names = select(&mut client, &topics, regex)?;
            Ok(statuses("TOPIC", &names, |name| topics::delete_one(&mut client, name)))
        }
        Command::Describe(args) => describe(&mut Client::leader(at)?, &args).map(Reply::from),
        Command::AlterConfig(args) => alter(&mut Client::leader(at)?, &args),
        Command::AddPartitions { topics, num } => {
            let mut client = Client::leader(at)?;
            Ok(statuses("TOPIC", &topics, |name| {
                let count = i32::try_from(client.partitions(name, &[])?.len()).unwrap_or(i32::MAX);
                topics::grow(&mut client, name, count.saturating_add(num))
            }))
        }
        Command::TrimPrefix(args) => args.run(&mut Client::leader(at)?),
        Command::Produce(args) => records::produce(at, &args).map(|()| String::new().into()),
        Command::Consume(args) => records::consume(flags, at, &args).map(|()| String::new().into()),
    }
}

/// Returns the names as they are, or the topics that match them as patterns.
pub(super) fn select(client: &mut Client, names: &[String], are_patterns: bool) -> Result<Vec<String>, String> {
    if !are_patterns {
        return Ok(names.to_vec());
    }
    matching(names, summaries(&client.metadata(None)?)?.iter().map(|topic| plain(&topic["name"])))
}

fn create(client: &mut Client, mut args: Create) -> Reply {
    if args.compact && args.topic_config.iter().all(|(key, _)| key != "cleanup.policy") {
        args.topic_config.push(("cleanup.policy".to_owned(), "compact".to_owned()));
    }
    let new = NewTopic { partitions: args.partitions, replicas: args.replicas, config: &args.topic_config };
    statuses("TOPIC", &args.topics, |name| {
        let (mut outcome, _) = topics::create_one(client, name, &new)?;
        if args.if_not_exists && outcome.code == ResponseError::TopicAlreadyExists.code() {
            outcome.code = 0;
        }
        Ok(outcome)
    })
}

fn alter(client: &mut Client, args: &Alter) -> Result<Reply, String> {
    let mut changes: Vec<_> = args.delete.iter().map(|key| (DELETE, key.as_str(), None)).collect();
    for (operation, pairs) in [(SET, &args.set), (APPEND, &args.append), (SUBTRACT, &args.subtract)] {
        changes.extend(pairs.iter().map(|(key, value)| (operation, key.as_str(), Some(value.as_str()))));
    }
    if changes.is_empty() {
        return Err("give --set, --delete, --append or --subtract".to_owned());
    }
    Ok(statuses("TOPIC", &args.topics, |name| topics::alter(client, name, &changes)))
}

/// Returns the topics in the form of `topic list --detailed --format json`, sorted by name.
pub(super) fn summaries(metadata: &MetadataResponse) -> Result<Vec<Value>, String> {
    let mut all = Vec::new();
    for topic in &metadata.topics {
        let name = topic.name.as_ref().map(|name| name.as_str());
        check(topic.error_code, name)?;
        let partitions = topic.partitions.iter().map(|of| {
            let mut replicas: Vec<i32> = of.replica_nodes.iter().map(|id| id.0).collect();
            replicas.sort_unstable();
            let (index, leader) = (of.partition_index, of.leader_id.0);
            json!({ "partition": index, "leader": leader, "epoch": of.leader_epoch, "replicas": replicas })
        });
        let mut list: Vec<Value> = partitions.collect();
        list.sort_by_key(|of| of["partition"].as_i64());
        let replicas = topic.partitions.first().map_or(0, |of| of.replica_nodes.len());
        all.push(json!({ "name": name, "partitions": list.len(), "replicas": replicas, "partition_list": list }));
    }
    all.sort_by_cached_key(|topic| plain(&topic["name"]));
    Ok(all)
}

fn summary(client: &mut Client, name: &str) -> Result<Value, String> {
    summaries(&client.metadata(Some(vec![name]))?)?.pop().ok_or("the answer names no topic".to_owned())
}

/// Formats [`summaries`] as one table, or as a table of partitions for each topic.
pub(super) fn overview(topics: &[Value], is_detailed: bool) -> String {
    if !is_detailed {
        let row = |topic: &Value| json!([topic["name"], topic["partitions"], topic["replicas"]]);
        return table("NAME PARTITIONS REPLICAS", topics.iter().map(row));
    }
    let detailed = |topic: &Value| {
        let rows = topic["partition_list"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|of| json!(["", of["partition"], of["leader"], of["epoch"], of["replicas"]]));
        let title =
            format!("{}, {} partitions, {} replicas", plain(&topic["name"]), topic["partitions"], topic["replicas"]);
        format!("{title}\n{}", table(" PARTITION LEADER EPOCH REPLICAS", rows))
    };
    topics.iter().map(detailed).collect::<Vec<_>>().join("\n")
}

fn describe(client: &mut Client, args: &Describe) -> Result<String, String> {
    let names = select(client, &args.topics, args.regex)?;
    let is_all = args.print_all || names.len() > 1;
    let is_usual = is_all || !(args.print_summary || args.print_configs || args.print_partitions);
    let mut texts = Vec::new();
    for name in &names {
        let topic = summary(client, name)?;
        let rows =
            [json!(["NAME", name]), json!(["PARTITIONS", topic["partitions"]]), json!(["REPLICAS", topic["replicas"]])];
        texts.push(sections(&[
            ("SUMMARY", (is_usual || args.print_summary).then(|| table("", rows))),
            ("CONFIGS", (is_usual || args.print_configs).then(|| configs(client, name)).transpose()?),
            ("PARTITIONS", (is_all || args.print_partitions).then(|| partitions(client, name)).transpose()?),
        ]));
    }
    Ok(texts.join("\n"))
}

fn configs(client: &mut Client, name: &str) -> Result<String, String> {
    let mut all = topics::settings(client, name)?;
    all.sort_by(|one, other| one.name.cmp(&other.name));
    let source = |code: i8| (1..).zip(SOURCES).find(|(known, _)| *known == code).map_or("UNKNOWN", |(_, name)| name);
    let rows = all.iter().map(|of| json!([of.name.as_str(), of.value.as_deref(), source(of.config_source)]));
    Ok(table("KEY VALUE SOURCE", rows))
}

fn partitions(client: &mut Client, name: &str) -> Result<String, String> {
    let row = |of: Value| {
        ["partition", "leader", "epoch", "replicas", "log_start", "log_end"].map(|key| of[key].clone()).into()
    };
    let rows = topic::partition_rows(client, name)?.into_iter().map(row);
    Ok(table("PARTITION LEADER EPOCH REPLICAS LOG-START-OFFSET HIGH-WATERMARK", rows))
}
