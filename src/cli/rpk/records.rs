//! `rpk topic produce` and `rpk topic consume`, translated to the flags of Katomic's commands.
//!
//! Several flags differ: here `-k` is a fixed key and `-f` a format, and `consume` waits for further records.

use std::borrow::Cow;
use std::time::Duration;

use clap::{Args, FromArgMatches};
use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use serde::Serialize;

use super::admin::Admin;
use super::{Flags, duration, pair};
use crate::cli::client::{Client, topic_name};
use crate::cli::lists::Unquoted;
use crate::cli::output::warn;
use crate::cli::records::decoding::{Decoder, Parts};
use crate::cli::records::format::{Format, Seen};
use crate::cli::records::layout::Layout;
use crate::cli::records::registry::context_name;
use crate::cli::records::sender::Limits;
use crate::cli::records::{consume, produce};
use crate::schemas::decode::Part;
use crate::types::records::reader::Record;

/// The bounds of `--fetch-max-wait`. A shorter wait would poll, and a longer one outlast the client's timeout.
const FETCH_WAIT_MS_MIN: u128 = 10;
const FETCH_WAIT_MS_MAX: u128 = 30_000;

#[derive(Args)]
pub(super) struct Produce {
    /// The topic of every record that gets none from the input.
    topic: Option<String>,
    /// The input format, such as '%k %v\n', '%v{json}' or '%t %V{big32}%v'.
    #[arg(long, short, default_value = r"%v\n")]
    format: String,
    /// What to print for each stored record.
    #[arg(long, short, default_value = r"Produced to partition %p at offset %o with timestamp %d.\n")]
    output_format: String,
    /// The key of every record that gets none from the input.
    #[arg(long, short, allow_hyphen_values = true)]
    key: Option<String>,
    /// A header for every record. May be repeated.
    #[arg(long, short = 'H', value_name = "NAME:VALUE")]
    header: Vec<String>,
    /// The partition [default: chosen by the key]
    #[arg(long, short, allow_negative_numbers = true)]
    partition: Option<i32>,
    /// Write an empty value as null.
    #[arg(long, short = 'Z')]
    tombstone: bool,
    /// none, gzip, snappy, lz4 or zstd.
    #[arg(long, short = 'z', default_value = "snappy")]
    compression: String,
    /// Has no effect: the command always waits until the records are durable.
    #[arg(long, allow_negative_numbers = true, value_parser = ["-1", "0", "1"])]
    acks: Option<String>,
    /// Let the cluster create the topic, if its settings allow that.
    #[arg(long)]
    allow_auto_topic_creation: bool,
    /// How long to send a record again after a failure [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    delivery_timeout: Option<Duration>,
    /// The limit on a batch before compression; -1 leaves it to the topic.
    #[arg(long, default_value_t = -1, allow_negative_numbers = true)]
    max_message_bytes: i32,
    /// Choose partitions as the Java client does, which this command always does.
    #[arg(long, short, hide = true)]
    jvm_partitioner: bool,
}

#[derive(Args)]
pub(super) struct Consume {
    /// The topics.
    #[arg(required = true)]
    topics: Vec<String>,
    /// Treat the names as regular expressions, which may match any part of a name.
    #[arg(long, short)]
    regex: bool,
    /// start, end, an offset, +N, -N or @TIME; FROM:UNTIL, such as :end, also says where to stop.
    #[arg(long, short, default_value = "start", allow_hyphen_values = true)]
    offset: String,
    /// Only these partitions.
    #[arg(long, short, value_name = "N,…")]
    partitions: Vec<String>,
    /// End after this many records; 0 is no limit.
    #[arg(long, short, default_value_t = 0)]
    num: u64,
    /// json, or a format string; see `katomic topic consume --help`.
    #[arg(long, short, default_value = "json", allow_hyphen_values = true)]
    format: String,
    /// Print JSON on several lines.
    #[arg(long, default_value = "true", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pretty_print: Option<bool>,
    /// In JSON, print the size of the value instead of the value.
    #[arg(long)]
    meta_only: bool,
    /// Begin at this group's offsets, and commit what was printed. The group must have no members.
    #[arg(long, short)]
    group: Option<String>,
    /// Print only committed records, which this command always does.
    #[arg(long)]
    read_committed: bool,
    /// Decode keys and values with the schema registry, or only one of them. A record that fails goes to standard
    /// error.
    #[arg(long, value_name = "key,value", value_parser = Unquoted(part), value_delimiter = ',', num_args = 0..=1,
        require_equals = true, default_missing_value = "key,value")]
    use_schema_registry: Vec<Part>,
    /// The context of the schemas' ids [default: the one in which the topic's subject has the id]
    #[arg(long, value_name = "CONTEXT", value_parser = context_name, requires = "use_schema_registry")]
    schema_context: Option<String>,
    /// How long a fetch waits for records, from 10ms to 30s [default: 500ms]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    fetch_max_wait: Option<Duration>,
    /// The limit on a fetch [default: 8 MiB]
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(i32).range(1..))]
    fetch_max_bytes: Option<i32>,
    /// The limit on one partition in a fetch [default: 1 MiB]
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(i32).range(1..))]
    fetch_max_partition_bytes: Option<i32>,
    /// Has no effect, because the command does not join the group.
    #[arg(long, short, value_parser = ["range", "roundrobin", "sticky", "cooperative-sticky"])]
    balancer: Option<String>,
    /// Has no effect, because the command reads from the leader.
    #[arg(long)]
    rack: Option<String>,
    /// Commit the offsets of --group, which this command always does.
    #[arg(long, hide = true)]
    commit: bool,
}

/// Parses `key` or `value`. As in rpk, their first letters are enough.
fn part(typed: &str) -> Result<Part, &'static str> {
    let found = [("key", Part::Key), ("value", Part::Value)].into_iter().find(|(name, _)| name.starts_with(typed));
    found.filter(|_| !typed.is_empty()).map(|(_, part)| part).ok_or("expected key, value or key,value")
}

/// Parses the flags and the topics as the arguments of one of Katomic's commands.
fn translated<T: Args + FromArgMatches>(flags: Vec<String>, topics: &[String]) -> Result<T, String> {
    let words = flags.into_iter().chain(["--".to_owned()]).chain(topics.iter().cloned());
    let matches = T::augment_args(clap::Command::new("rpk").no_binary_name(true)).try_get_matches_from(words);
    matches
        .and_then(|matches| T::from_arg_matches(&matches))
        .map_err(|error| error.to_string().lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned())
}

/// Translates the format of the input to delimiters, if it is that of lines with a value and perhaps a key.
fn delimiters(format: &str) -> Option<Vec<String>> {
    let (before, end) = format.split_once("%v")?;
    let separator = before.strip_prefix("%k").filter(|separator| !separator.is_empty());
    if separator.is_none() && !before.is_empty() || separator.unwrap_or_default().contains('%') {
        return None;
    }
    let end = match end {
        "" => "--whole".to_owned(),
        _ if end.contains('%') || end.starts_with('{') => return None,
        _ => format!("--delimiter={end}"),
    };
    let is_modified = separator.is_some_and(|separator| separator.starts_with('{'));
    (!is_modified).then(|| separator.map(|it| format!("--key-delimiter={it}")).into_iter().chain([end]).collect())
}

pub(super) fn produce(at: &str, args: &Produce) -> Result<(), String> {
    let of_lines = delimiters(&args.format);
    let layout = of_lines.is_none().then(|| Layout::parse(&args.format)).transpose();
    let layout = layout.map_err(|why| format!("--format {}: {why}", args.format))?;
    if args.topic.is_none() && !layout.as_ref().is_some_and(Layout::has_topic) {
        return Err("give a topic, or %t in --format".to_owned());
    }
    let mut flags = of_lines.unwrap_or_default();
    flags.push(format!("--compression={}", args.compression));
    flags.extend(args.key.iter().filter(|key| !key.is_empty()).map(|key| format!("--key={key}")));
    let trimmed = |typed: &String| pair(typed).map_or(typed.clone(), |(name, value)| format!("{name}={value}"));
    flags.extend(args.header.iter().map(|header| format!("--header={}", trimmed(header))));
    flags.extend(args.partition.filter(|partition| *partition >= 0).map(|only| format!("--partition={only}")));
    flags.extend(args.tombstone.then(|| "--tombstone".to_owned()));
    let topic = args.topic.clone().unwrap_or_default();
    let mut own: produce::ProduceArgs = translated(flags, std::slice::from_ref(&topic))?;
    own.output_format = Some(Format::of_rpk(&args.output_format).map_err(|why| format!("--output-format: {why}"))?);
    own.limits = Limits {
        batch_bytes: usize::try_from(args.max_message_bytes).ok(),
        retries_for: args.delivery_timeout.filter(|timeout| !timeout.is_zero()),
    };
    let prepare = |name: &str| -> Result<(), String> {
        if args.allow_auto_topic_creation {
            let topics = vec![MetadataRequestTopic::default().with_name(Some(topic_name(name)))];
            let request = MetadataRequest::default().with_topics(Some(topics)).with_allow_auto_topic_creation(true);
            Client::leader(at)?.request(&request, 12)?;
        }
        Ok(())
    };
    match layout {
        None => prepare(&topic).and_then(|()| produce::produce(at, &own, false)).map(drop),
        Some(layout) => produce::produce_parsed(at, &own, layout, &prepare),
    }
}

/// Converts the times in a position to milliseconds. rpk takes a number of 9 or 10 digits as seconds.
pub(super) fn in_milliseconds(position: &str) -> String {
    let Some(times) = position.strip_prefix('@') else { return position.to_owned() };
    let is_seconds = |time: &str| matches!(time.len(), 9 | 10) && time.bytes().all(|digit| digit.is_ascii_digit());
    let convert = |time: &str| match duration(time.trim_start_matches('-')) {
        Ok(span) if time != "0" => format!("{}{}ms", if time.starts_with('-') { "-" } else { "" }, span.as_millis()),
        _ => format!("{time}{}", if is_seconds(time) { "000" } else { "" }),
    };
    format!("@{}", times.split(':').map(convert).collect::<Vec<_>>().join(":"))
}

pub(super) fn consume(profile: &Flags, at: &str, args: &Consume) -> Result<(), String> {
    for (flag, _) in [("balancer", &args.balancer), ("rack", &args.rack)].iter().filter(|flag| flag.1.is_some()) {
        warn(&format!("--{flag} has no effect here"));
    }
    let offset = match args.offset.split_once('-') {
        Some((from, until)) if from.parse::<u64>().is_ok() && !until.contains('-') => format!("{from}:{until}"),
        _ => in_milliseconds(&args.offset),
    };
    let wanted = [Part::Key, Part::Value].map(|part| args.use_schema_registry.contains(&part));
    let decoder = || Decoder::of_rpk(Admin::of_registry(profile)?, args.schema_context.as_deref(), wanted);
    let decoder = wanted.contains(&true).then(decoder).transpose()?;
    let mut flags = vec!["--follow".to_owned(), format!("--offset={offset}")];
    flags.extend(args.partitions.iter().map(|list| format!("--partition={list}")));
    flags.extend((args.num > 0).then(|| format!("--count={}", args.num)));
    flags.extend(args.group.iter().map(|group| format!("--group={group}")));
    let mut own: consume::ConsumeArgs = translated(flags, &args.topics)?;
    let patterns = args.topics.iter().map(|pattern| if pattern == "*" { ".*" } else { pattern.as_str() });
    own.options = consume::Options {
        bounds_offsets: true,
        patterns: args.regex.then(|| regex::RegexSet::new(patterns)).transpose().map_err(|error| error.to_string())?,
        fetch_wait_ms: args.fetch_max_wait.map(|it| it.as_millis().clamp(FETCH_WAIT_MS_MIN, FETCH_WAIT_MS_MAX) as i32),
        fetch_bytes: args.fetch_max_bytes,
        partition_fetch_bytes: args.fetch_max_partition_bytes,
    };
    if args.format != "json" {
        own.format = Some(Format::of_rpk(&args.format).map_err(|why| format!("--format: {why}"))?);
        return consume::consume_formatted(at, &own, decoder, false).map(drop);
    }
    let mut render = |record: &Record<'_>, _: &Parts, _: Seen, out: &mut Vec<u8>| {
        let shown = Shown::new(record, args.meta_only);
        let is_pretty = args.pretty_print != Some(false);
        let json = if is_pretty { serde_json::to_vec_pretty(&shown) } else { serde_json::to_vec(&shown) };
        out.extend(json.expect("it has only strings and numbers"));
        out.push(b'\n');
    };
    consume::consume_with(at, &own, decoder, &mut render).map(drop)
}

/// A record with the fields of rpk's JSON, in their order.
#[derive(Serialize)]
struct Shown<'a> {
    topic: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    key: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_size: Option<usize>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    headers: Vec<Header<'a>>,
    timestamp: i64,
    partition: i32,
    offset: i64,
}

#[derive(Serialize)]
struct Header<'a> {
    key: Cow<'a, str>,
    value: Cow<'a, str>,
}

impl<'a> Shown<'a> {
    fn new(record: &Record<'a>, meta_only: bool) -> Self {
        let text = |bytes: Option<&'a [u8]>| String::from_utf8_lossy(bytes.unwrap_or_default());
        let header = |(name, value)| Header { key: text(Some(name)), value: text(value) };
        Self {
            topic: record.topic,
            key: text(record.content.key),
            value: record.content.value.filter(|_| !meta_only).map(String::from_utf8_lossy),
            value_size: meta_only.then(|| record.content.value.map_or(0, <[u8]>::len)),
            headers: record.content.headers().map(header).collect(),
            timestamp: record.timestamp,
            partition: record.partition,
            offset: record.offset,
        }
    }
}
