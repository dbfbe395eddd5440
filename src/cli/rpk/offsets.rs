//! The commands that take offsets: `rpk group seek`, `rpk group offset-delete` and `rpk topic trim-prefix`.

use std::path::{Path, PathBuf};

use clap::Args;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use kafka_protocol::messages::{DeleteRecordsRequest, OffsetDeleteRequest};
use serde_json::{Value, json};

use super::print::{Format, Reply, check, plain, table};
use super::{NOT_DELETED, confirm, records, yaml};
use crate::cli::client::{Client, EARLIEST, offsets, text, topic_name};
use crate::cli::group::{self, Committed, ResetArgs, share};
use crate::cli::lists::unquoted;
use crate::cli::records::position::Position;
use crate::config::{blanks, file};

const TRIM_WITHIN_MS: i32 = 30_000;

#[derive(Args)]
#[command(group = clap::ArgGroup::new("target").required(true))]
pub(super) struct Seek {
    /// The group.
    group: String,
    /// start, end, or a time since 1970 in seconds, milliseconds or nanoseconds.
    #[arg(long, value_parser = position, group = "target")]
    to: Option<Position>,
    /// Seek to the committed offsets of this other group.
    #[arg(long, value_name = "GROUP", group = "target")]
    to_group: Option<String>,
    /// Seek to the offsets in a file with lines of TOPIC PARTITION OFFSET.
    #[arg(long, value_name = "FILE", group = "target")]
    to_file: Option<PathBuf>,
    /// Only in these topics [default: all in which the group has offsets]
    #[arg(long, value_delimiter = ',', value_parser = unquoted())]
    topics: Vec<String>,
    /// Allow topics in which the group has no offsets yet.
    #[arg(long)]
    allow_new_topics: bool,
    #[command(flatten)]
    format: Format,
}

#[derive(Args)]
pub(super) struct Delete {
    /// The group.
    group: String,
    /// A topic, or some of its partitions. May be repeated.
    #[arg(long, short, value_name = "TOPIC[:N,…]", required_unless_present = "from_file")]
    topic: Vec<String>,
    /// A file with lines of TOPIC PARTITION.
    #[arg(long, short, value_name = "FILE", conflicts_with = "topic")]
    from_file: Option<PathBuf>,
    #[command(flatten)]
    format: Format,
}

#[derive(Args)]
pub(super) struct Trim {
    /// The topic.
    #[arg(required_unless_present = "from_file")]
    topic: Option<String>,
    /// The first offset to keep: a number, end, or @TIME.
    #[arg(long, short, value_parser = first_kept, required_unless_present = "from_file")]
    offset: Option<Position>,
    /// Only these partitions.
    #[arg(long, short, value_delimiter = ',')]
    partitions: Vec<i32>,
    /// A file with lines of TOPIC PARTITION OFFSET, or of PARTITION OFFSET for the given topic.
    #[arg(long, short, value_name = "FILE", conflicts_with_all = ["offset", "partitions"])]
    from_file: Option<PathBuf>,
    /// Do not ask before deleting.
    #[arg(long)]
    no_confirm: bool,
}

const NOT_A_TIME: &str = "expected a time since 1970 in seconds, milliseconds or nanoseconds";

fn position(typed: &str) -> Result<Position, String> {
    const NANOSECOND_DIGITS: usize = 19;
    match typed {
        "start" | "end" => Position::parse(typed),
        // Microseconds would be a time after all records.
        _ if typed.parse::<u64>().is_ok() && (14..NANOSECOND_DIGITS).contains(&typed.len()) => {
            Err(NOT_A_TIME.to_owned())
        }
        _ if typed.len() == NANOSECOND_DIGITS => {
            typed.parse().map(|ns: i64| Position::Time(ns / 1_000_000)).map_err(|error| error.to_string())
        }
        _ => Position::parse(&records::in_milliseconds(&format!("@{typed}")))
            .map_err(|_| "expected start, end, or a time since 1970".to_owned()),
    }
}

fn first_kept(typed: &str) -> Result<Position, String> {
    match typed.strip_prefix('@') {
        Some(time) if time.parse::<u64>().is_ok() && ![9, 10, 13, 19].contains(&time.len()) => {
            Err(NOT_A_TIME.to_owned())
        }
        Some(time) => position(time),
        None => Position::parse(typed),
    }
}

/// Reads partitions, with their offsets if `fields` names those: lines of words, or a list of objects in JSON or YAML.
/// With a `topic`, the entries may leave it out, and must not name another.
fn read(path: &Path, fields: &[&str], topic: Option<&str>) -> Result<Committed, String> {
    let failed = |why: String| format!("{}: {why}", path.display());
    let content = file::read_text(path).map_err(|error| failed(error.to_string()))?;
    let mut rows: Vec<Vec<String>> = match yaml::parse(&content) {
        Ok(Value::Array(all)) => {
            let word = |of: &Value, field: &str| match topic {
                Some(topic) if field == "topic" && of[field].is_null() => topic.to_owned(),
                _ => plain(&of[field]),
            };
            all.iter().map(|of| fields.iter().map(|field| word(of, field)).collect()).collect()
        }
        // No line of words has a colon.
        Err(why) if content.contains(':') => return Err(failed(why)),
        _ => {
            blanks::check_words(&content).map_err(failed)?;
            content.lines().map(|line| line.split_whitespace().map(str::to_owned).collect()).collect()
        }
    };
    for (words, topic) in rows.iter_mut().filter(|words| !words.is_empty()).zip(topic.iter().cycle()) {
        if words.len() < fields.len() {
            words.insert(0, (*topic).to_owned());
        } else if words[0] != *topic {
            return Err(failed(format!("it names the topic {}, and the command {topic}", words[0])));
        }
    }
    let mut all = Committed::new();
    for (number, words) in (1..).zip(&rows).filter(|(_, words)| !words.is_empty()) {
        let offset = words.get(2).map_or(Some(0), |word| word.parse().ok().filter(|offset| *offset >= 0));
        let parsed =
            words.get(1).and_then(|word| word.parse().ok()).zip(offset).filter(|_| words.len() == fields.len());
        let (partition, offset) =
            parsed.ok_or_else(|| failed(format!("entry {number} must have: {}", fields.join(" "))))?;
        if all.insert((words[0].clone(), partition), offset).is_some_and(|other| other != offset) {
            return Err(failed(format!("entry {number} gives its partition a second offset")));
        }
    }
    Some(all).filter(|all| !all.is_empty()).ok_or_else(|| failed("it names no partition".to_owned()))
}

const WITH_OFFSET: [&str; 3] = ["topic", "partition", "offset"];

impl Seek {
    pub fn run(self, client: &mut Client) -> Result<String, String> {
        const HEAD: &str = "TOPIC PARTITION PRIOR-OFFSET CURRENT-OFFSET";
        let Self { group, topics, allow_new_topics: create, format, .. } = self;
        let shown = |rows: Vec<Value>| format.table(HEAD, "topic partition prior_offset current_offset", rows);
        group::relay::check_may_change(client, &group)?;
        let before = group::positions(client, &group)?;
        if let Some(to) = self.to {
            let is_new = |topic: &&String| before.keys().all(|(known, _)| known != *topic);
            if let Some(new) = topics.iter().find(is_new).filter(|_| !create) {
                return Err(format!("group {group} has no offsets in {new}; --allow-new-topics adds them"));
            }
            let all_topics = topics.is_empty();
            if all_topics && before.is_empty() {
                return Err(format!("group {group} has no offsets; --topics with --allow-new-topics adds them"));
            }
            let args = ResetArgs {
                group,
                topic: topics,
                all_topics,
                partition: Vec::new(),
                to,
                create,
                share: false,
                execute: true,
            };
            let row =
                |of: Value| json!([of["topic"], of["partition"], of["before"].as_i64().unwrap_or(-1), of["after"]]);
            return Ok(shown(group::reset(client, &args)?.into_iter().map(row).collect()));
        }
        let mut after = match self.to_file {
            Some(path) => read(&path, &WITH_OFFSET, None)?,
            None => group::positions(client, &self.to_group.unwrap_or_default())?,
        };
        after.retain(|(topic, _), _| topics.is_empty() || topics.contains(topic));
        after.first_key_value().ok_or("that group or file has no offsets for these topics")?;
        group::seek(client, &group, &after)?;
        Ok(shown(after.iter().map(|(of, offset)| json!([of.0, of.1, before.get(of).unwrap_or(&-1), offset])).collect()))
    }
}

impl Delete {
    pub fn run(self, client: &mut Client) -> Result<Reply, String> {
        const FIELDS: &str = "topic partition status";
        group::relay::check_may_change(client, &self.group)?;
        let mut all = self.from_file.map(|path| read(&path, &WITH_OFFSET[..2], None)).transpose()?.unwrap_or_default();
        for typed in &self.topic {
            let (name, only) = typed.split_once(':').map_or((&**typed, None), |(name, only)| (name, Some(only)));
            let only = only.into_iter().flat_map(|list| list.split(',')).map(|it| it.trim().parse());
            let only: Vec<i32> = only.collect::<Result<_, _>>().map_err(|_| format!("{typed}: expected TOPIC:N,…"))?;
            all.extend(client.partitions(name, &only)?.into_iter().map(|at| ((name.to_owned(), at), 0)));
        }
        if share::find(client, &self.group)?.is_some() {
            all.values_mut().for_each(|start| *start = -1);
            share::set_starts(client, &self.group, &all)?;
            let rows = all.keys().map(|of| json!([of.0, of.1, "OK"])).collect();
            return Ok(self.format.table("", FIELDS, rows).into());
        }
        let (mut rows, mut code) = (Vec::new(), 0);
        for own in Vec::from_iter(all.keys()).chunk_by(|one, next| one.0 == next.0) {
            let partitions = own.iter().map(|of| OffsetDeleteRequestPartition::default().with_partition_index(of.1));
            let topic = OffsetDeleteRequestTopic::default()
                .with_name(topic_name(&own[0].0))
                .with_partitions(partitions.collect());
            let request =
                OffsetDeleteRequest::default().with_group_id(text(&self.group).into()).with_topics(vec![topic]);
            let response = client.request(&request, 0)?;
            check(response.error_code, Some(&self.group))?;
            for of in response.topics.iter().flat_map(|topic| &topic.partitions) {
                code |= u8::from(of.error_code != 0);
                rows.push(json!([
                    own[0].0,
                    of.partition_index,
                    check(of.error_code, None).err().unwrap_or("OK".to_owned())
                ]));
            }
        }
        Ok(Reply { text: self.format.table("", FIELDS, rows), code })
    }
}

impl Trim {
    pub fn run(self, client: &mut Client) -> Result<Reply, String> {
        let in_file = self.from_file.as_ref().map(|path| read(path, &WITH_OFFSET, self.topic.as_deref()));
        let mut all = in_file.transpose()?.unwrap_or_default();
        if let Some((topic, position)) = self.topic.zip(self.offset) {
            let partitions = client.partitions(&topic, &self.partitions)?;
            let found = partitions.iter().zip(position.find(client, &topic, &partitions)?);
            // To DeleteRecords, -1 is the end.
            all.extend(found.map(|(at, found)| ((topic.clone(), *at), found.offset.max(0))));
        }
        if !self.no_confirm {
            let row = |((topic, at), offset): (&(String, i32), _)| {
                Ok(json!([topic, at, offsets(client, topic, &[*at], EARLIEST)?[0].ok(), offset]))
            };
            let plan = table(
                "TOPIC PARTITION PRIOR-START-OFFSET NEW-START-OFFSET",
                all.iter().map(row).collect::<Result<Vec<_>, String>>()?,
            );
            confirm(&format!("{plan}\nDelete the records before these offsets?"), NOT_DELETED)?;
        }
        let (mut rows, mut code) = (Vec::new(), 0);
        for own in Vec::from_iter(&all).chunk_by(|(one, _), (next, _)| one.0 == next.0) {
            let name = &own[0].0.0;
            let partitions = own
                .iter()
                .map(|(of, to)| DeleteRecordsPartition::default().with_partition_index(of.1).with_offset(**to));
            let topic = DeleteRecordsTopic::default().with_name(topic_name(name)).with_partitions(partitions.collect());
            let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(TRIM_WITHIN_MS);
            for of in client.request(&request, 2)?.topics.iter().flat_map(|topic| &topic.partitions) {
                code |= u8::from(of.error_code != 0);
                let start = (of.error_code == 0).then_some(of.low_watermark);
                rows.push(json!([name, of.partition_index, start, check(of.error_code, None).err()]));
            }
        }
        Ok(Reply { text: table("TOPIC PARTITION NEW-START-OFFSET ERROR", rows), code })
    }
}
