//! `rpk topic list` and `rpk topic describe`, and the topics that patterns select.

use clap::Args;
use kafka_protocol::messages::BrokerId;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic as Topic;
use serde_json::{Value, json};

use super::print::{Format, Reply, check, respelled, sections, table};
use super::{matching, sorted};
use crate::cli::client::{Client, EARLIEST, End, LATEST, offsets, offsets_until, topics};
use crate::cli::output::{distinct, warn};

/// Kafka's `ConfigSource`, from 1 on.
const SOURCES: [&str; 5] = [
    "DYNAMIC_TOPIC_CONFIG",
    "DYNAMIC_BROKER_CONFIG",
    "DYNAMIC_DEFAULT_BROKER_CONFIG",
    "STATIC_BROKER_CONFIG",
    "DEFAULT_CONFIG",
];
const PARTITION_FIELDS: &str =
    "partition leader epoch replicas log_start_offset last_stable_offset high_watermark error";

#[derive(Args)]
pub(super) struct List {
    /// Only these topics.
    topics: Vec<String>,
    /// Treat the names as regular expressions.
    #[arg(long, short)]
    regex: bool,
    /// Show the partitions too.
    #[arg(long, short)]
    detailed: bool,
    /// Include the internal topic __consumer_offsets.
    #[arg(long, short)]
    internal: bool,
    #[command(flatten)]
    format: Format,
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
    /// Add the last stable offsets, if any is below its high watermark.
    #[arg(long)]
    stable: bool,
    /// Has no effect, as in rpk.
    #[arg(long, alias = "detailed", hide = true)]
    watermarks: bool,
    #[command(flatten)]
    format: Format,
}

pub(super) fn name_of(topic: &Topic) -> &str {
    topic.name.as_ref().map_or("", |name| name.as_str())
}

pub(super) fn replica_count(topic: &Topic) -> usize {
    topic.partitions.first().map_or(0, |of| of.replica_nodes.len())
}

pub(super) fn node_ids(nodes: &[BrokerId]) -> Vec<i32> {
    let mut ids: Vec<i32> = nodes.iter().map(|id| id.0).collect();
    ids.sort_unstable();
    ids
}

/// Sorts the topics of a Metadata response and their partitions. Fails if one has an error.
pub(super) fn checked(mut all: Vec<Topic>) -> Result<Vec<Topic>, String> {
    for topic in &mut all {
        check(topic.error_code, Some(name_of(topic)))?;
        topic.partitions.sort_by_key(|of| of.partition_index);
    }
    all.sort_by(|one, other| name_of(one).cmp(name_of(other)));
    Ok(all)
}

fn matches_of(patterns: &[String], all: &[Topic]) -> Result<Vec<String>, String> {
    matching(patterns, all.iter().map(|topic| name_of(topic).to_owned())).map(sorted)
}

/// Returns the names as they are, or the topics that match them as patterns and are not internal.
pub(super) fn select(client: &mut Client, names: &[String], are_patterns: bool) -> Result<Vec<String>, String> {
    if !are_patterns {
        return Ok(names.to_vec());
    }
    let mut all = client.metadata(None)?.topics;
    all.retain(|topic| !topic.is_internal);
    matches_of(names, &all)
}

/// Formats topics as one table, or as a table of partitions for each.
pub(super) fn overview(all: &[Topic], is_detailed: bool) -> String {
    if !is_detailed {
        let row = |topic: &Topic| json!([name_of(topic), topic.partitions.len(), replica_count(topic)]);
        return table("NAME PARTITIONS REPLICAS", all.iter().map(row));
    }
    let detailed = |topic: &Topic| {
        let rows = topic.partitions.iter();
        let rows = rows
            .map(|of| json!(["", of.partition_index, of.leader_id.0, of.leader_epoch, node_ids(&of.replica_nodes)]));
        let (name, mark) = (name_of(topic), if topic.is_internal { " (internal)" } else { "" });
        let title = format!("{name}{mark}, {} partitions, {} replicas", topic.partitions.len(), replica_count(topic));
        format!("{title}\n{}", table(" PARTITION LEADER EPOCH REPLICAS", rows))
    };
    all.iter().map(detailed).collect::<Vec<_>>().join("\n")
}

fn summary(topic: &Topic) -> Value {
    json!({ "name": name_of(topic), "partitions": topic.partitions.len(), "replicas": replica_count(topic) })
}

fn partition_list(topic: &Topic) -> Vec<Value> {
    let all = topic.partitions.iter().map(|of| {
        let (index, leader, replicas) = (of.partition_index, of.leader_id.0, node_ids(&of.replica_nodes));
        json!({ "partition": index, "leader": leader, "epoch": of.leader_epoch, "replicas": replicas })
    });
    all.collect()
}

impl List {
    pub fn run(&self, client: &mut Client) -> Result<String, String> {
        let mut all = checked(client.metadata(None)?.topics)?;
        let names = if self.regex { matches_of(&self.topics, &all)? } else { self.topics.clone() };
        all.retain(|topic| self.internal || !topic.is_internal);
        all.retain(|topic| self.topics.is_empty() || names.iter().any(|name| name == name_of(topic)));
        let data = all.iter().map(|topic| {
            let mut data = summary(topic);
            if self.detailed {
                let mut list = partition_list(topic);
                for (row, of) in list.iter_mut().zip(&topic.partitions) {
                    row["offline_replicas"] = json!(Some(node_ids(&of.offline_replicas)).filter(|ids| !ids.is_empty()));
                    row["load_error"] = check(of.error_code, None).err().unwrap_or_default().into();
                }
                data["partition_list"] = list.into();
            }
            data
        });
        Ok(self.format.choose(overview(&all, self.detailed), &data.collect()))
    }
}

impl Describe {
    pub fn run(&self, client: &mut Client) -> Result<Reply, String> {
        let names = select(client, &self.topics, self.regex)?;
        if names.is_empty() {
            warn("no topic matches");
        }
        let is_all = self.print_all || names.len() > 1 || !self.format.is_text();
        let is_usual = is_all || !(self.print_summary || self.print_configs || self.print_partitions);
        let (mut texts, mut data, mut code) = (Vec::new(), Vec::new(), 0);
        for name in distinct(&names) {
            let mut topic =
                client.metadata(Some(vec![name.as_str()]))?.topics.pop().ok_or("the answer names no topic")?;
            topic.partitions.sort_by_key(|of| of.partition_index);
            let error = check(topic.error_code, Some(name.as_str())).err();
            let configs = (error.is_none() && (is_usual || self.print_configs)).then(|| configs(client, name));
            if let Some(why) = error.as_ref().or(configs.as_ref().and_then(|all| all.as_ref().err())) {
                warn(&respelled(why));
                code = u8::from(self.format.is_text());
            }
            let configs = configs.and_then(Result::ok);
            let wants_partitions = error.is_none() && (is_all || self.print_partitions);
            let partitions = wants_partitions.then(|| partitions(client, &topic, self.stable)).transpose()?;
            let mut rows = vec![json!(["NAME", name])];
            rows.extend(topic.is_internal.then(|| json!(["INTERNAL", true])));
            rows.push(json!(["PARTITIONS", topic.partitions.len()]));
            rows.push(error.as_ref().map_or(json!(["REPLICAS", replica_count(&topic)]), |why| json!(["ERROR", why])));
            texts.push(sections(&[
                ("SUMMARY", (is_usual || self.print_summary).then(|| table("", rows))),
                ("CONFIGS", configs.as_ref().map(|all| columns("key value source", all))),
                ("PARTITIONS", partitions.as_ref().map(|all| columns(PARTITION_FIELDS, all))),
            ]));
            let mut summary = summary(&topic);
            summary["internal"] = topic.is_internal.into();
            summary["error"] = error.unwrap_or_default().into();
            data.push(json!({ "summary": summary, "configs": configs.unwrap_or_default(), "partitions": partitions }));
        }
        Ok(Reply { text: self.format.choose(texts.join("\n"), &data.into()), code })
    }
}

/// Lays out objects with a column for each of the space-separated fields that any of them has.
fn columns(fields: &str, rows: &[Value]) -> String {
    let is_used = |field: &&str| rows.is_empty() || rows.iter().any(|row| row.get(*field).is_some());
    let fields: Vec<&str> = fields.split(' ').filter(is_used).collect();
    let cells = |row: &Value| fields.iter().map(|field| row[*field].clone()).collect::<Value>();
    table(&fields.join(" ").replace('_', "-").to_ascii_uppercase(), rows.iter().map(cells))
}

fn configs(client: &mut Client, name: &str) -> Result<Vec<Value>, String> {
    let mut all = topics::settings(client, name)?;
    all.sort_by(|one, other| one.name.cmp(&other.name));
    let source = |code: i8| (1..).zip(SOURCES).find(|(known, _)| *known == code).map_or("UNKNOWN", |(_, name)| name);
    let rows = all.iter().map(|of| {
        let value = if of.is_sensitive { "(sensitive)" } else { of.value.as_deref().unwrap_or_default() };
        json!({ "key": of.name.as_str(), "value": value, "source": source(of.config_source) })
    });
    Ok(rows.collect())
}

fn partitions(client: &mut Client, topic: &Topic, with_stable: bool) -> Result<Vec<Value>, String> {
    let (name, mut rows) = (name_of(topic), partition_list(topic));
    let indexes: Vec<i32> = topic.partitions.iter().map(|of| of.partition_index).collect();
    let starts = offsets(client, name, &indexes, EARLIEST)?;
    let stable = with_stable.then(|| offsets_until(client, name, &indexes, (LATEST, End::LastStableOffset)));
    let ends = offsets(client, name, &indexes, LATEST)?;
    let stable = stable.transpose()?.filter(|stable| *stable != ends).unwrap_or_default();
    for (field, all) in [("log_start_offset", starts), ("last_stable_offset", stable), ("high_watermark", ends)] {
        for (row, offset) in rows.iter_mut().zip(all) {
            row[field] = offset.unwrap_or(-1).into();
            if let Err(code) = offset {
                row["error"] = json!([check(code, None).err()]);
            }
        }
    }
    Ok(rows)
}
