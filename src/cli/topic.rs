//! `katomic topic`: lists, describes, creates and deletes topics, and changes their settings.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{
    CreateTopicsRequest, DeleteTopicsRequest, DescribeConfigsRequest, IncrementalAlterConfigsRequest,
};
use serde_json::{Value, json};

use super::client::{Client, check, refusal, text, topic_name};
pub use super::client::{EARLIEST, LATEST, offsets};
use super::output::{Output, end};
use super::{Broker, records};

/// How long the cluster may take for a change.
const CHANGE_WITHIN_MS: i32 = 30_000;
/// Kafka's `ConfigResource.Type.TOPIC`.
const TOPIC: i8 = 2;
/// Kafka's `AlterConfigOp.OpType`.
const SET: i8 = 0;
const DELETE: i8 = 1;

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
    /// Makes a topic.
    Create {
        name: String,
        /// How many partitions; the cluster's default if not given.
        #[arg(long, short, default_value_t = -1)]
        partitions: i32,
        /// A setting, name=value; may be given several times.
        #[arg(long, short, value_parser = setting)]
        config: Vec<(String, String)>,
    },
    /// Shows the partitions of a topic.
    Describe { name: String },
    /// Deletes topics with their records.
    Delete {
        #[arg(required = true)]
        names: Vec<String>,
    },
    /// Shows the settings of a topic, and changes them.
    Configs {
        name: String,
        /// A setting to change, name=value.
        #[arg(long, value_parser = setting)]
        set: Vec<(String, String)>,
        /// A setting that shall have the cluster's default again.
        #[arg(long)]
        reset: Vec<String>,
    },
    /// Writes each line of the standard input as a record.
    Produce(records::ProduceArgs),
    /// Prints the records of a topic.
    Consume(records::ConsumeArgs),
}

/// Parses `name=value`.
fn setting(typed: &str) -> Result<(String, String), String> {
    let (name, value) = typed.split_once('=').ok_or("it has the form name=value")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Runs the command, and prints any error to standard error.
pub fn run(args: &TopicArgs) -> ExitCode {
    let at = args.broker.bootstrap.as_str();
    let result = match &args.command {
        TopicCommand::List => list(at),
        TopicCommand::Create { name, partitions, config } => create(at, name, *partitions, config),
        TopicCommand::Describe { name } => describe(at, name),
        TopicCommand::Delete { names } => delete(at, names),
        TopicCommand::Configs { name, set, reset } => configs(at, name, set, reset),
        TopicCommand::Produce(args) => records::produce(at, args),
        TopicCommand::Consume(wanted) => records::consume(at, wanted, args.broker.json),
    };
    end(result, args.broker.json)
}

fn list(at: &str) -> Result<Output, String> {
    let mut client = Client::connect(at)?;
    let metadata = client.metadata(None)?;
    let row = |topic: &kafka_protocol::messages::metadata_response::MetadataResponseTopic| {
        let replicas = topic.partitions.first().map_or(0, |partition| partition.replica_nodes.len());
        let name = topic.name.as_ref().map(|name| name.to_string());
        json!({ "topic": name, "partitions": topic.partitions.len(), "replicas": replicas, "id": topic.topic_id.to_string() })
    };
    let mut rows: Vec<Value> = metadata.topics.iter().map(row).collect();
    rows.sort_by(|one, other| one["topic"].as_str().cmp(&other["topic"].as_str()));
    Ok(Output::Rows(&["topic", "partitions", "replicas", "id"], rows))
}

/// Creates a topic.
pub fn create(at: &str, name: &str, partitions: i32, config: &[(String, String)]) -> Result<Output, String> {
    let config = config
        .iter()
        .map(|(name, value)| CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value))));
    let topic = CreatableTopic::default()
        .with_name(topic_name(name))
        .with_num_partitions(partitions)
        .with_replication_factor(-1)
        .with_configs(config.collect());
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(CHANGE_WITHIN_MS);
    let response = Client::leader(at)?.request(&request, 7)?;
    let created = response.topics.first().ok_or("the answer names no topic")?;
    check(created.error_code, created.error_message.as_deref())?;
    Ok(Output::Done(format!("topic {name} has {} partitions", created.num_partitions)))
}

fn describe(at: &str, name: &str) -> Result<Output, String> {
    let mut client = Client::leader(at)?;
    let metadata = client.metadata(Some(vec![name]))?;
    let topic = metadata.topics.first().ok_or("the answer names no topic")?;
    check(topic.error_code, Some(name))?;
    let mut partitions = topic.partitions.clone();
    partitions.sort_by_key(|partition| partition.partition_index);
    let indexes: Vec<i32> = partitions.iter().map(|partition| partition.partition_index).collect();
    let (starts, ends) =
        (offsets(&mut client, name, &indexes, EARLIEST)?, offsets(&mut client, name, &indexes, LATEST)?);
    let shown = |offset: &Result<i64, i16>| match offset {
        Ok(offset) => json!(offset),
        Err(code) => json!(refusal(*code, None)),
    };
    let rows = partitions.iter().zip(starts.iter().zip(&ends)).map(|(partition, (start, end))| {
        let ids = |nodes: &[kafka_protocol::messages::BrokerId]| nodes.iter().map(|id| id.0).collect::<Vec<_>>();
        json!({
            "partition": partition.partition_index, "leader": partition.leader_id.0, "epoch": partition.leader_epoch,
            "replicas": ids(&partition.replica_nodes), "isr": ids(&partition.isr_nodes),
            "log_start": shown(start), "log_end": shown(end),
        })
    });
    Ok(Output::Rows(&["partition", "leader", "epoch", "replicas", "isr", "log_start", "log_end"], rows.collect()))
}

/// Deletes topics.
pub fn delete(at: &str, names: &[String]) -> Result<Output, String> {
    let topic = |name: &String| DeleteTopicState::default().with_name(Some(topic_name(name)));
    let request = DeleteTopicsRequest::default()
        .with_topics(names.iter().map(topic).collect())
        .with_topic_names(names.iter().map(|name| topic_name(name)).collect())
        .with_timeout_ms(CHANGE_WITHIN_MS);
    let response = Client::leader(at)?.request(&request, 6)?;
    for topic in &response.responses {
        let name = topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default();
        check(topic.error_code, Some(topic.error_message.as_deref().unwrap_or(&name)))?;
    }
    Ok(Output::Done(format!("deleted: {}", names.join(", "))))
}

fn configs(at: &str, name: &str, set: &[(String, String)], reset: &[String]) -> Result<Output, String> {
    let mut client = Client::leader(at)?;
    let change = |name: &str, operation, value: Option<&str>| {
        AlterableConfig::default().with_name(text(name)).with_config_operation(operation).with_value(value.map(text))
    };
    let mut changes: Vec<_> = set.iter().map(|(name, value)| change(name, SET, Some(value))).collect();
    changes.extend(reset.iter().map(|name| change(name, DELETE, None)));
    if !changes.is_empty() {
        let resource = AlterConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(text(name))
            .with_configs(changes);
        let response = client.request(&IncrementalAlterConfigsRequest::default().with_resources(vec![resource]), 1)?;
        response.responses.iter().try_for_each(|of| check(of.error_code, of.error_message.as_deref()))?;
    }
    let resource = DescribeConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text(name))
        .with_configuration_keys(None);
    let response = client.request(&DescribeConfigsRequest::default().with_resources(vec![resource]), 4)?;
    let result = response.results.first().ok_or("the answer names no topic")?;
    check(result.error_code, result.error_message.as_deref())?;
    // Kafka's `ConfigSource`: 1 is this topic's own setting.
    let row = |config: &kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult| {
        let value = config.value.as_ref().map(|value| value.to_string());
        json!({ "name": config.name.to_string(), "value": value, "set_here": config.config_source == 1 })
    };
    Ok(Output::Rows(&["name", "value", "set_here"], result.configs.iter().map(row).collect()))
}
