//! `katomic topic`: lists, describes, creates and deletes topics, adds partitions, and changes settings.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use serde_json::{Value, json};

use super::Broker;
use super::client::topics::{self, APPEND, DELETE, NewTopic, SET, SUBTRACT, setting, settings};
use super::client::{Client, check, refusal};
pub use super::client::{EARLIEST, LATEST, offsets};
use super::output::{Output, counted, distinct, end, summary};
use super::records::{consume, produce};

/// Where to ask, and what.
#[derive(Debug, Args)]
pub struct TopicArgs {
    #[command(flatten)]
    broker: Broker,
    /// What to do.
    #[command(subcommand)]
    command: TopicCommand,
}

#[derive(Debug, Subcommand)]
enum TopicCommand {
    /// Shows the topics.
    List {
        /// Includes the internal topic __consumer_offsets.
        #[arg(long, short)]
        internal: bool,
    },
    /// Creates topics.
    Create {
        /// The topics.
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// How many partitions; the cluster's default if not given.
        #[arg(long, short, default_value_t = -1, allow_negative_numbers = true)]
        partitions: i32,
        /// The replication factor to request. Every node stores every partition regardless.
        #[arg(long, short, default_value_t = -1, allow_negative_numbers = true, alias = "replication-factor")]
        replicas: i16,
        /// A setting, name=value; may be given several times.
        #[arg(long, short, value_parser = setting, alias = "topic-config", value_name = "NAME=VALUE")]
        config: Vec<(String, String)>,
        /// Leaves a topic that exists as it is, without an error.
        #[arg(long)]
        if_not_exists: bool,
    },
    /// Shows the partitions of topics.
    Describe {
        /// The topics.
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
    /// Deletes topics with their records.
    Delete {
        /// The topics.
        #[arg(required = true)]
        names: Vec<String>,
        /// Skips a topic that does not exist, without an error.
        #[arg(long)]
        if_exists: bool,
        /// Deletes _schemas although it holds the schema registry. Records that use its schemas become unreadable.
        #[arg(long)]
        erase_registry: bool,
    },
    /// Adds partitions to topics. New records of a key may then go to another partition than its old ones.
    AddPartitions {
        /// The topics.
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// How many partitions to add.
        #[arg(long, short, required_unless_present = "total", value_parser = clap::value_parser!(i32).range(1..))]
        num: Option<i32>,
        /// The new partition count of each topic. A topic that already has this count is unchanged.
        #[arg(long, conflicts_with = "num", value_parser = clap::value_parser!(i32).range(1..))]
        total: Option<i32>,
    },
    /// Shows the settings of a topic, and changes them.
    #[command(visible_aliases = ["config", "alter-config"])]
    Configs(ConfigsArgs),
    Restore(Box<super::backup::topic::RestoreTopicArgs>),
    /// Writes each line of the standard input as a record.
    Produce(produce::ProduceArgs),
    /// Prints the records of topics.
    Consume(consume::ConsumeArgs),
}

#[derive(Debug, Args)]
struct ConfigsArgs {
    /// The topic.
    name: String,
    /// The settings to change.
    #[arg(value_parser = setting, value_name = "NAME=VALUE")]
    settings: Vec<(String, String)>,
    /// A setting to change, as in rpk.
    #[arg(long, short, value_parser = setting, value_name = "NAME=VALUE")]
    set: Vec<(String, String)>,
    /// A setting to reset to the cluster's default.
    #[arg(long, short = 'd', visible_alias = "delete", value_name = "NAME")]
    reset: Vec<String>,
    /// A value to add to a setting that is a list.
    #[arg(long, value_parser = setting, value_name = "NAME=VALUE")]
    append: Vec<(String, String)>,
    /// A value to remove from a setting that is a list.
    #[arg(long, value_parser = setting, value_name = "NAME=VALUE")]
    subtract: Vec<(String, String)>,
}

/// Runs the command, and prints any error to standard error.
pub fn run(args: &TopicArgs) -> ExitCode {
    let (at, as_json) = (args.broker.bootstrap.as_str(), args.broker.json);
    let result = match &args.command {
        TopicCommand::List { internal } => Client::connect(at)
            .map_err(String::from)
            .and_then(|mut client| list(&mut client, *internal))
            .map(|rows| Output::Rows(&["topic", "partitions", "replicas", "id"], rows)),
        TopicCommand::Create { names, partitions, replicas, config, if_not_exists } => {
            create_all(at, names, &NewTopic { partitions: *partitions, replicas: *replicas, config }, *if_not_exists)
        }
        TopicCommand::Describe { names } => describe(at, names),
        TopicCommand::Delete { names, if_exists, erase_registry } => delete_all(at, names, *if_exists, *erase_registry),
        TopicCommand::AddPartitions { names, num, total } => add_partitions(at, names, num.unwrap_or(0), *total),
        TopicCommand::Configs(args) => configs(at, args),
        TopicCommand::Restore(args) => args.run(at).map_err(|error| error.to_string()),
        TopicCommand::Produce(args) => produce::produce(at, args, as_json),
        TopicCommand::Consume(args) => consume::consume(at, args, as_json),
    };
    end(result, as_json)
}

/// Returns a row for each topic, by name.
fn list(client: &mut Client, with_internal: bool) -> Result<Vec<Value>, String> {
    let metadata = client.metadata(None)?;
    let row = |topic: &kafka_protocol::messages::metadata_response::MetadataResponseTopic| {
        let replicas = topic.partitions.first().map_or(0, |partition| partition.replica_nodes.len());
        let name = topic.name.as_ref().map(|name| name.to_string());
        json!({
            "topic": name, "partitions": topic.partitions.len(), "replicas": replicas, "id": topic.topic_id.to_string(),
        })
    };
    let mut rows: Vec<Value> = metadata.topics.iter().filter(|it| with_internal || !it.is_internal).map(row).collect();
    rows.sort_by(|one, other| one["topic"].as_str().cmp(&other["topic"].as_str()));
    Ok(rows)
}

/// Creates a topic.
pub fn create(at: &str, name: &str, partitions: i32, config: &[(String, String)]) -> Result<Output, String> {
    create_all(at, &[name.to_owned()], &NewTopic { partitions, replicas: -1, config }, false)
}

fn create_all(at: &str, names: &[String], new: &NewTopic<'_>, if_not_exists: bool) -> Result<Output, String> {
    let mut client = Client::leader(at)?;
    summary(distinct(names).map(|name| {
        let (outcome, partitions) = topics::create_one(&mut client, name, new)?;
        if if_not_exists && outcome.code == ResponseError::TopicAlreadyExists.code() {
            return Ok(format!("topic {name} exists already"));
        }
        outcome.check(name).map(|()| format!("topic {name} has {}", counted(partitions, "partition")))
    }))
}

fn describe(at: &str, names: &[String]) -> Result<Output, String> {
    const COLUMNS: &[&str] = &["topic", "partition", "leader", "epoch", "replicas", "isr", "log_start", "log_end"];
    let (mut client, mut rows) = (Client::leader(at)?, Vec::new());
    for name in distinct(names) {
        rows.extend(partition_rows(&mut client, name)?);
    }
    Ok(Output::Rows(if names.len() > 1 { COLUMNS } else { &COLUMNS[1..] }, rows))
}

/// Returns a row for each partition of a topic, with its replicas and offsets.
pub(super) fn partition_rows(client: &mut Client, name: &str) -> Result<Vec<Value>, String> {
    let metadata = client.metadata(Some(vec![name]))?;
    let topic = metadata.topics.first().ok_or("the answer names no topic")?;
    check(topic.error_code, Some(name))?;
    let mut partitions = topic.partitions.clone();
    partitions.sort_by_key(|partition| partition.partition_index);
    let indexes: Vec<i32> = partitions.iter().map(|partition| partition.partition_index).collect();
    let (starts, ends) = (offsets(client, name, &indexes, EARLIEST)?, offsets(client, name, &indexes, LATEST)?);
    let shown = |offset: &Result<i64, i16>| match offset {
        Ok(offset) => json!(offset),
        Err(code) => json!(refusal(*code, None)),
    };
    let rows = partitions.iter().zip(starts.iter().zip(&ends)).map(|(partition, (start, end))| {
        let ids = |nodes: &[kafka_protocol::messages::BrokerId]| nodes.iter().map(|id| id.0).collect::<Vec<_>>();
        json!({
            "topic": name,
            "partition": partition.partition_index, "leader": partition.leader_id.0, "epoch": partition.leader_epoch,
            "replicas": ids(&partition.replica_nodes), "isr": ids(&partition.isr_nodes),
            "log_start": shown(start), "log_end": shown(end),
        })
    });
    Ok(rows.collect())
}

/// Deletes topics.
pub fn delete(at: &str, names: &[String]) -> Result<Output, String> {
    delete_all(at, names, false, false)
}

fn delete_all(at: &str, names: &[String], if_exists: bool, erase_registry: bool) -> Result<Output, String> {
    let delete_one = if erase_registry { topics::erase_one } else { topics::delete_one };
    let (mut client, mut deleted, mut others) = (Client::leader(at)?, Vec::new(), Vec::new());
    for name in distinct(names) {
        match delete_one(&mut client, name) {
            Ok(outcome) if outcome.code == 0 => deleted.push(name.as_str()),
            Ok(outcome) if if_exists && outcome.code == ResponseError::UnknownTopicOrPartition.code() => {
                others.push(Ok(format!("there is no topic {name}")));
            }
            Ok(outcome) => others.extend(outcome.check(name).err().map(Err)),
            Err(error) => others.push(Err(format!("{name}: {error}"))),
        }
    }
    let deleted = (!deleted.is_empty()).then(|| Ok(format!("deleted: {}", deleted.join(", "))));
    summary(deleted.into_iter().chain(others))
}

fn add_partitions(at: &str, names: &[String], more: i32, total: Option<i32>) -> Result<Output, String> {
    let mut client = Client::leader(at)?;
    summary(distinct(names).map(|name| {
        let count = i32::try_from(client.partitions(name, &[])?.len()).unwrap_or(i32::MAX);
        let total = total.unwrap_or(count.saturating_add(more));
        if total != count {
            topics::grow(&mut client, name, total)?.check(name)?;
        }
        Ok(format!("topic {name} has {}", counted(total, "partition")))
    }))
}

fn configs(at: &str, args: &ConfigsArgs) -> Result<Output, String> {
    let mut client = Client::leader(at)?;
    let mut changes: Vec<_> = args.reset.iter().map(|name| (DELETE, name.as_str(), None)).collect();
    let operations = [(SET, &args.settings), (SET, &args.set), (APPEND, &args.append), (SUBTRACT, &args.subtract)];
    for (operation, pairs) in operations {
        changes.extend(pairs.iter().map(|(name, value)| (operation, name.as_str(), Some(value.as_str()))));
    }
    if !changes.is_empty() {
        topics::alter(&mut client, &args.name, &changes)?.check(&args.name)?;
    }
    // Kafka's `ConfigSource`: 1 is this topic's own setting.
    let row = |config: &DescribeConfigsResourceResult| {
        let value = config.value.as_ref().map(|value| value.to_string());
        json!({ "name": config.name.to_string(), "value": value, "set_here": config.config_source == 1 })
    };
    Ok(Output::Rows(&["name", "value", "set_here"], settings(&mut client, &args.name)?.iter().map(row).collect()))
}
