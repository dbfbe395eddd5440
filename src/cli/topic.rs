//! `katomic topic`: lists, describes, creates and deletes topics, adds partitions, and changes settings.

use std::collections::BTreeSet;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, DescribeConfigsRequest,
    IncrementalAlterConfigsRequest,
};
use serde_json::{Value, json};

use super::Broker;
use super::client::{Client, check, refusal, text, topic_name};
pub use super::client::{EARLIEST, LATEST, offsets};
use super::output::{Output, end};
use super::records::{consume, produce};

/// How long the cluster may take for a change.
const CHANGE_WITHIN_MS: i32 = 30_000;
/// Kafka's `ConfigResource.Type.TOPIC`.
const TOPIC: i8 = 2;
/// Kafka's `AlterConfigOp.OpType`.
pub(super) const SET: i8 = 0;
pub(super) const DELETE: i8 = 1;
pub(super) const APPEND: i8 = 2;
pub(super) const SUBTRACT: i8 = 3;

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
    /// Shows all topics.
    List,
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
    #[command(visible_alias = "alter-config")]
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
    /// A setting to change.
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

/// Parses `name=value`.
pub(super) fn setting(typed: &str) -> Result<(String, String), String> {
    let (name, value) = typed.split_once('=').ok_or("it has the form name=value")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Runs the command, and prints any error to standard error.
pub fn run(args: &TopicArgs) -> ExitCode {
    let (at, as_json) = (args.broker.bootstrap.as_str(), args.broker.json);
    let result = match &args.command {
        TopicCommand::List => Client::connect(at)
            .and_then(|mut client| list(&mut client))
            .map(|rows| Output::Rows(&["topic", "partitions", "replicas", "id"], rows)),
        TopicCommand::Create { names, partitions, replicas, config, if_not_exists } => {
            create_all(at, names, &NewTopic { partitions: *partitions, replicas: *replicas, config }, *if_not_exists)
        }
        TopicCommand::Describe { names } => describe(at, names),
        TopicCommand::Delete { names, if_exists } => delete_all(at, names, *if_exists),
        TopicCommand::AddPartitions { names, num, total } => add_partitions(at, names, num.unwrap_or(0), *total),
        TopicCommand::Configs(args) => configs(at, args),
        TopicCommand::Restore(args) => args.run(at).map_err(|error| error.to_string()),
        TopicCommand::Produce(args) => produce::produce(at, args, as_json),
        TopicCommand::Consume(args) => consume::consume(at, args, as_json),
    };
    end(result, as_json)
}

/// The broker's result for one topic or group.
#[derive(Clone, Debug)]
pub(super) struct Outcome {
    /// Kafka's error code, or 0.
    pub code: i16,
    pub message: Option<String>,
}

impl Outcome {
    pub fn new(code: i16, message: Option<&str>) -> Self {
        Self { code, message: message.filter(|message| !message.is_empty()).map(str::to_owned) }
    }

    /// Returns the error with the name of what it is about, if there is one.
    pub fn check(&self, name: &str) -> Result<(), String> {
        check(self.code, self.message.as_deref()).map_err(|error| format!("{name}: {error}"))
    }
}

/// Returns the names in order, without repetitions.
pub(super) fn distinct(names: &[String]) -> impl Iterator<Item = &String> {
    let mut seen = BTreeSet::new();
    names.iter().filter(move |name| seen.insert(*name))
}

/// Joins the results for several names. An error also says what was done.
pub(super) fn summary(results: impl Iterator<Item = Result<String, String>>) -> Result<Output, String> {
    let (mut done, mut errors) = (Vec::new(), Vec::new());
    results.for_each(|result| result.map_or_else(|error| errors.push(error), |message| done.push(message)));
    match (errors.join("; "), done.join("; ")) {
        (errors, done) if errors.is_empty() => Ok(Output::Done(done)),
        (errors, done) if done.is_empty() => Err(errors),
        (errors, done) => Err(format!("{errors} ({done})")),
    }
}

/// Returns a row for each topic, by name.
pub(super) fn list(client: &mut Client) -> Result<Vec<Value>, String> {
    let metadata = client.metadata(None)?;
    let row = |topic: &kafka_protocol::messages::metadata_response::MetadataResponseTopic| {
        let replicas = topic.partitions.first().map_or(0, |partition| partition.replica_nodes.len());
        let name = topic.name.as_ref().map(|name| name.to_string());
        json!({
            "topic": name, "partitions": topic.partitions.len(), "replicas": replicas, "id": topic.topic_id.to_string(),
        })
    };
    let mut rows: Vec<Value> = metadata.topics.iter().map(row).collect();
    rows.sort_by(|one, other| one["topic"].as_str().cmp(&other["topic"].as_str()));
    Ok(rows)
}

/// What a topic is created with. -1 stands for the cluster's default.
pub(super) struct NewTopic<'a> {
    pub partitions: i32,
    pub replicas: i16,
    pub config: &'a [(String, String)],
}

/// Creates a topic.
pub fn create(at: &str, name: &str, partitions: i32, config: &[(String, String)]) -> Result<Output, String> {
    create_all(at, &[name.to_owned()], &NewTopic { partitions, replicas: -1, config }, false)
}

fn create_all(at: &str, names: &[String], new: &NewTopic<'_>, if_not_exists: bool) -> Result<Output, String> {
    let mut client = Client::leader(at)?;
    summary(distinct(names).map(|name| {
        let (outcome, partitions) = create_one(&mut client, name, new)?;
        if if_not_exists && outcome.code == ResponseError::TopicAlreadyExists.code() {
            return Ok(format!("topic {name} exists already"));
        }
        outcome.check(name).map(|()| format!("topic {name} has {partitions} partitions"))
    }))
}

/// Creates a topic, and returns the result with its number of partitions.
pub(super) fn create_one(client: &mut Client, name: &str, new: &NewTopic<'_>) -> Result<(Outcome, i32), String> {
    let config = new
        .config
        .iter()
        .map(|(name, value)| CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value))));
    let topic = CreatableTopic::default()
        .with_name(topic_name(name))
        .with_num_partitions(new.partitions)
        .with_replication_factor(new.replicas)
        .with_configs(config.collect());
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(CHANGE_WITHIN_MS);
    let response = client.request(&request, 7)?;
    let created = response.topics.first().ok_or("the answer names no topic")?;
    Ok((Outcome::new(created.error_code, created.error_message.as_deref()), created.num_partitions))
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
    delete_all(at, names, false)
}

fn delete_all(at: &str, names: &[String], if_exists: bool) -> Result<Output, String> {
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

/// Deletes a topic.
pub(super) fn delete_one(client: &mut Client, name: &str) -> Result<Outcome, String> {
    let request = DeleteTopicsRequest::default()
        .with_topics(vec![DeleteTopicState::default().with_name(Some(topic_name(name)))])
        .with_topic_names(vec![topic_name(name)])
        .with_timeout_ms(CHANGE_WITHIN_MS);
    let response = client.request(&request, 6)?;
    let result = response.responses.first().ok_or("the answer names no topic")?;
    Ok(Outcome::new(result.error_code, result.error_message.as_deref()))
}

fn add_partitions(at: &str, names: &[String], more: i32, total: Option<i32>) -> Result<Output, String> {
    let mut client = Client::leader(at)?;
    summary(distinct(names).map(|name| {
        let count = i32::try_from(client.partitions(name, &[])?.len()).unwrap_or(i32::MAX);
        let total = total.unwrap_or(count.saturating_add(more));
        if total != count {
            grow(&mut client, name, total)?.check(name)?;
        }
        Ok(format!("topic {name} has {total} partitions"))
    }))
}

/// Raises the number of a topic's partitions to `total`.
pub(super) fn grow(client: &mut Client, name: &str, total: i32) -> Result<Outcome, String> {
    let topic = CreatePartitionsTopic::default().with_name(topic_name(name)).with_count(total).with_assignments(None);
    let request = CreatePartitionsRequest::default().with_topics(vec![topic]).with_timeout_ms(CHANGE_WITHIN_MS);
    let response = client.request(&request, 3)?;
    let result = response.results.first().ok_or("the answer names no topic")?;
    Ok(Outcome::new(result.error_code, result.error_message.as_deref()))
}

fn configs(at: &str, args: &ConfigsArgs) -> Result<Output, String> {
    let mut client = Client::leader(at)?;
    let mut changes: Vec<_> = args.reset.iter().map(|name| (DELETE, name.as_str(), None)).collect();
    for (operation, pairs) in [(SET, &args.set), (APPEND, &args.append), (SUBTRACT, &args.subtract)] {
        changes.extend(pairs.iter().map(|(name, value)| (operation, name.as_str(), Some(value.as_str()))));
    }
    if !changes.is_empty() {
        alter(&mut client, &args.name, &changes)?.check(&args.name)?;
    }
    // Kafka's `ConfigSource`: 1 is this topic's own setting.
    let row = |config: &DescribeConfigsResourceResult| {
        let value = config.value.as_ref().map(|value| value.to_string());
        json!({ "name": config.name.to_string(), "value": value, "set_here": config.config_source == 1 })
    };
    Ok(Output::Rows(&["name", "value", "set_here"], settings(&mut client, &args.name)?.iter().map(row).collect()))
}

/// Changes settings of a topic. A change is an operation such as [`SET`], a setting's name and a value.
pub(super) fn alter(client: &mut Client, name: &str, changes: &[(i8, &str, Option<&str>)]) -> Result<Outcome, String> {
    let changes = changes.iter().map(|(operation, name, value)| {
        AlterableConfig::default().with_name(text(name)).with_config_operation(*operation).with_value(value.map(text))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text(name))
        .with_configs(changes.collect());
    let response = client.request(&IncrementalAlterConfigsRequest::default().with_resources(vec![resource]), 1)?;
    let result = response.responses.first().ok_or("the answer names no topic")?;
    Ok(Outcome::new(result.error_code, result.error_message.as_deref()))
}

/// Returns all settings of a topic.
pub(super) fn settings(client: &mut Client, name: &str) -> Result<Vec<DescribeConfigsResourceResult>, String> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text(name))
        .with_configuration_keys(None);
    let response = client.request(&DescribeConfigsRequest::default().with_resources(vec![resource]), 4)?;
    let result = response.results.into_iter().next().ok_or("the answer names no topic")?;
    Outcome::new(result.error_code, result.error_message.as_deref()).check(name)?;
    Ok(result.configs)
}
