//! `katomic topic consume`: prints committed records, in offset order within each partition.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use clap::Args;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;

use super::decoding::{DecodeArgs, Decoder};
use super::format::{Format, print};
use super::position::{Position, Range};
use super::printer::{Printer, Render};
use super::share;
use crate::cli::client::{Client, End, LATEST, RETRY_AFTER, check, is_transient, offsets, topic_name};
use crate::cli::group::{self, Committed};
use crate::cli::output::{Output, counted, distinct, warn};
use crate::types::records::aborted::AbortedTransaction;
use crate::types::records::reader::{RECORD_BYTES_MAX, read_from};

const FETCH_BYTES: i32 = 1 << 20;
const FETCH_WAIT_MS: i32 = 500;
const READ_COMMITTED: i8 = 1;
/// How often patterns are matched with the topics again.
const MATCH_EVERY: Duration = Duration::from_secs(2);

/// The arguments of `topic consume`.
#[derive(Debug, Args)]
pub struct ConsumeArgs {
    /// The topics.
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Only these partitions, separated by commas.
    #[arg(long, short, visible_alias = "partitions", value_delimiter = ',')]
    partition: Vec<i32>,
    /// Where to begin, or FROM:UNTIL [default: earliest]
    ///
    /// A position is start (earliest), end (latest), an offset, +N after the start, -N before the end, a date such as
    /// 2030-01-31 or 2030-01-31T08:00:00+01:00 (UTC if it has no zone), @MILLISECONDS since 1970, or a time ago such as
    /// @-90m. UNTIL is not included. kcat's `-o s@TIME -o e@TIME` works too.
    #[arg(long, short, value_name = "POSITION", value_parser = Range::parse, allow_hyphen_values = true)]
    offset: Vec<Range>,
    /// Exits after this many records.
    #[arg(long, short = 'n', short_alias = 'c', visible_alias = "num")]
    count: Option<u64>,
    /// Waits for new records at the end of the topic.
    #[arg(long, short)]
    follow: bool,
    /// Exits at the end of the topic, which is the default.
    #[arg(long, short, conflicts_with = "follow")]
    exit: bool,
    /// What to print of each record, such as '%k %v\n', or json [default: '%v\n']
    ///
    /// %t topic, %p partition, %o offset, %k key, %v or %s value, %K and %V their lengths, %S the value's length or -1
    /// for null, %d or %T timestamp, %h headers, %H their number, %e leader epoch, %x producer id, %y producer epoch,
    /// %i records so far, and %%, %{, %}, \n, \r, \t, \xNN. Modifiers follow in braces: %v{hex}, %k{base64}, %d{date},
    /// %V{big32}, and for each header %h{%k=%v;}.
    #[arg(long, short = 'F', value_parser = Format::parse, allow_hyphen_values = true)]
    pub(in crate::cli) format: Option<Format>,
    /// Begins at this group's committed offsets, or at --offset where it has none, and commits what was printed. The
    /// group must have no members, because the command does not join it.
    #[arg(long, short)]
    group: Option<String>,
    /// Joins this share group, and accepts each record after printing it. The group's settings say where it begins
    /// (by default at the end), and whether it reads only committed records.
    #[arg(long, value_name = "GROUP", conflicts_with_all = ["group", "offset"])]
    share: Option<String>,
    #[command(flatten)]
    decoding: DecodeArgs,
    #[arg(skip)]
    pub(in crate::cli) options: Options,
}

/// What only `rpk topic consume` chooses.
#[derive(Debug, Default)]
pub(in crate::cli) struct Options {
    /// Whether an offset outside a partition stands for its nearest end, and is no error.
    pub bounds_offsets: bool,
    /// Select the topics instead of the names, including those that are created later.
    pub patterns: Option<regex::RegexSet>,
    pub fetch_wait_ms: Option<i32>,
    pub fetch_bytes: Option<i32>,
    pub partition_fetch_bytes: Option<i32>,
}

impl ConsumeArgs {
    /// Returns the topics to read. A pattern matches no internal topic.
    fn topics(&self, client: &mut Client) -> Result<Vec<String>, String> {
        let Some(patterns) = &self.options.patterns else { return Ok(self.names.clone()) };
        let all = client.metadata(None)?.topics.into_iter().filter(|topic| !topic.is_internal);
        Ok(all.filter_map(|topic| Some(topic.name?.to_string())).filter(|name| patterns.is_match(name)).collect())
    }

    /// Joins the values of `--offset`.
    fn range(&self) -> Result<Range, String> {
        let mut all = Range::default();
        for range in &self.offset {
            if all.from.and(range.from).or(all.until.and(range.until)).is_some() {
                return Err("--offset gives more than one beginning or end".to_owned());
            }
            all = Range { from: all.from.or(range.from), until: all.until.or(range.until) };
        }
        [all.from, all.until].into_iter().flatten().for_each(Position::warn_of_seconds);
        match (all.from, all.until) {
            (Some(Position::Offset(from)), Some(Position::Offset(until)))
            | (Some(Position::Time(from)), Some(Position::Time(until)))
                if until < from =>
            {
                Err("--offset ends before it begins".to_owned())
            }
            _ => Ok(all),
        }
    }
}

/// The read position in one partition, and the offset at which reading ends.
struct Cursor {
    next: i64,
    end: i64,
}

/// The cursors by topic and partition.
type Cursors = BTreeMap<(String, i32), Cursor>;

/// Prints records in the format that the arguments choose.
pub fn consume(at: &str, args: &ConsumeArgs, as_json: bool) -> Result<Output, String> {
    consume_formatted(at, args, args.decoding.decoder(at, args.share.is_some())?, as_json)
}

/// Prints records in the format that the arguments choose, decoded by `decoder` if there is one.
pub(in crate::cli) fn consume_formatted(
    at: &str,
    args: &ConsumeArgs,
    decoder: Option<Decoder>,
    as_json: bool,
) -> Result<Output, String> {
    let format = match (&args.format, as_json) {
        (None | Some(Format::Json), true) => Format::Json,
        (Some(_), true) => return Err("--json and --format exclude each other".to_owned()),
        (Some(format), false) => format.clone(),
        (None, false) => Format::parse("%v\n")?,
    };
    consume_with(at, args, decoder, &mut |record, parts, seen, out| format.write_decoded(record, parts, seen, out))
}

/// Prints what `render` makes of each record.
pub(in crate::cli) fn consume_with(
    at: &str,
    args: &ConsumeArgs,
    decoder: Option<Decoder>,
    render: &mut Render<'_>,
) -> Result<Output, String> {
    if let Some(name) = args.names.iter().find(|name| name.contains('%')) {
        return Err(format!("{name} is no topic name; a format follows --format or -F, because -f is --follow"));
    }
    let mut printer = Printer::new(render, decoder, args.count.unwrap_or(u64::MAX));
    let read = read_all(at, args, &mut printer);
    printer.finish(read).map(|()| Output::Nothing)
}

fn read_all(at: &str, args: &ConsumeArgs, printer: &mut Printer<'_, '_>) -> Result<(), String> {
    if let Some(group) = &args.share {
        let wanted =
            share::Wanted { at, group, topics: &args.names, partitions: &args.partition, follows: args.follow };
        return share::consume(&wanted, printer);
    }
    let range = args.range()?;
    let mut client = Client::leader(at)?;
    let mut unreadable = Vec::new();
    let (topics, mut matched_at) = (args.topics(&mut client)?, Instant::now());
    let mut cursors = cursors(&mut client, args, &topics, range, &mut unreadable)?;
    let awaits_topics = args.options.patterns.is_some() && range.until.is_none();
    if topics.is_empty() && !awaits_topics {
        return Err("no topic matches".to_owned());
    } else if topics.is_empty() {
        warn("no topic matches; waiting for one");
    }
    // With --follow the command would never end, so an unreadable partition ends it.
    while printer.wants_more() && (unreadable.is_empty() || !args.follow) {
        cursors.retain(|_, cursor| cursor.next < cursor.end);
        if awaits_topics && (cursors.is_empty() || matched_at.elapsed() > MATCH_EVERY) {
            std::thread::sleep(MATCH_EVERY.saturating_sub(matched_at.elapsed()));
            add_new_topics(&mut client, args, range, &mut cursors).or_else(|_| {
                client = Client::leader(at)?;
                add_new_topics(&mut client, args, range, &mut cursors)
            })?;
            matched_at = Instant::now();
            continue;
        } else if cursors.is_empty() {
            break;
        }
        let (mut moved, mut is_leader_gone) = (Committed::new(), true);
        if let Ok(response) = client.request(&fetch_request(&cursors, &args.options), 12) {
            is_leader_gone = response.error_code != 0;
            for (topic, data) in response.responses.iter().flat_map(|of| of.partitions.iter().map(move |it| (of, it))) {
                let place = (topic.topic.to_string(), data.partition_index);
                let Some(cursor) = cursors.get_mut(&place) else { continue };
                if is_transient(data.error_code) {
                    is_leader_gone = true;
                    continue;
                }
                let (before, mut out) = (cursor.next, Vec::new());
                let read = check(data.error_code, None).and_then(|()| cursor.read(&place, printer, data, &mut out));
                printer.is_open &= out.is_empty() || print(&out)?;
                if let Err(error) = read {
                    unreadable.push(format!("{}-{} from offset {}: {error}", place.0, place.1, cursor.next));
                    cursor.end = cursor.next;
                }
                if printer.is_open && cursor.next != before {
                    moved.insert(place, cursor.next);
                }
            }
        }
        if is_leader_gone {
            std::thread::sleep(RETRY_AFTER);
            client = Client::leader(at)?;
        }
        if let Some(group) = args.group.as_deref().filter(|_| !moved.is_empty()) {
            // The leader may have changed since the fetch.
            group::commit(&mut client, group, &moved).or_else(|_| {
                client = Client::leader(at)?;
                group::commit(&mut client, group, &moved)
            })?;
        }
    }
    if unreadable.is_empty() { Ok(()) } else { Err(unreadable.join("; ")) }
}

fn add_new_topics(client: &mut Client, args: &ConsumeArgs, range: Range, all: &mut Cursors) -> Result<(), String> {
    let mut new = args.topics(client)?;
    new.retain(|topic| all.range((topic.clone(), 0)..=(topic.clone(), i32::MAX)).next().is_none());
    all.append(&mut cursors(client, args, &new, range, &mut Vec::new())?);
    Ok(())
}

/// Finds where reading begins and ends in each partition. Adds those that lack the first offset to `unreadable`.
fn cursors(
    client: &mut Client,
    args: &ConsumeArgs,
    topics: &[String],
    range: Range,
    unreadable: &mut Vec<String>,
) -> Result<Cursors, String> {
    let committed = match &args.group {
        Some(group) => group::check_has_no_members(client, group).and_then(|_| group::committed(client, group))?,
        None => Committed::new(),
    };
    let (mut cursors, mut too_short) = (Cursors::new(), Vec::new());
    for topic in distinct(topics) {
        let partitions = client.partitions(topic, &args.partition)?;
        let mut find = |position: Position| position.find_until(client, topic, &partitions, End::LastStableOffset);
        let firsts = find(range.from.unwrap_or(Position::AfterStart(0)))?;
        let lasts = range.until.map(find).transpose()?;
        // An offset behind an open transaction is valid, although nothing can be read there yet.
        let high_watermarks = offsets(client, topic, &partitions, LATEST)?;
        for (at, (partition, first)) in partitions.into_iter().zip(firsts).enumerate() {
            let (place, start, stable) = ((topic.clone(), partition), first.log_start, first.log_end);
            let end = high_watermarks[at].unwrap_or(stable);
            let bounded = |offset: i64| if args.options.bounds_offsets { offset.min(end).max(start) } else { offset };
            let mut next = bounded(first.offset);
            if let Some(&offset) = committed.get(&place).filter(|offset| **offset >= 0) {
                next = offset.clamp(start, end.max(start));
                if next != offset {
                    warn(&format!(
                        "{topic}-{partition} no longer has the committed offset {offset}; reading from {next}"
                    ));
                }
            }
            if next > end {
                too_short.push(format!("offset {next} is past the end of {topic}-{partition}, which is at {end}"));
            } else if next < start {
                unreadable
                    .push(format!("offset {next} is before the start of {topic}-{partition}, which is at {start}"));
            } else {
                let until = lasts.as_ref().map_or(i64::MAX, |lasts| bounded(lasts[at].offset));
                cursors.insert(place, Cursor { next, end: if args.follow { until } else { until.min(stable) } });
            }
        }
    }
    if let Some(first) = too_short.first() {
        let others = format!(", and of {}", counted(too_short.len() - 1, "more partition"));
        let message = format!("{first}{}", if too_short.len() > 1 { &others } else { "" });
        if cursors.is_empty() || args.follow {
            return Err(message);
        }
        warn(&message);
    }
    Ok(cursors)
}

fn fetch_request(cursors: &Cursors, options: &Options) -> FetchRequest {
    let partition_bytes = options.partition_fetch_bytes.unwrap_or(FETCH_BYTES);
    let mut topics: BTreeMap<&str, Vec<FetchPartition>> = BTreeMap::new();
    for ((topic, partition), cursor) in cursors {
        let wanted = FetchPartition::default().with_partition(*partition).with_fetch_offset(cursor.next);
        topics.entry(topic).or_default().push(wanted.with_partition_max_bytes(partition_bytes));
    }
    let topic = |(name, partitions)| FetchTopic::default().with_topic(topic_name(name)).with_partitions(partitions);
    FetchRequest::default()
        .with_max_wait_ms(options.fetch_wait_ms.unwrap_or(FETCH_WAIT_MS))
        .with_min_bytes(1)
        .with_max_bytes(options.fetch_bytes.unwrap_or(8 * FETCH_BYTES))
        .with_isolation_level(READ_COMMITTED)
        .with_session_epoch(-1)
        .with_topics(topics.into_iter().map(topic).collect())
}

impl Cursor {
    /// Renders the wanted records of one partition's fetch, and moves past them.
    fn read(
        &mut self,
        place: &(String, i32),
        printer: &mut Printer<'_, '_>,
        data: &PartitionData,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        let (end, mut is_at_end) = (self.end, false);
        printer.bounds = [data.log_start_offset, data.last_stable_offset, data.high_watermark];
        let aborted = data.aborted_transactions.iter().flatten();
        let aborted =
            aborted.map(|it| AbortedTransaction { producer_id: it.producer_id.0, first_offset: it.first_offset });
        let (records, aborted) = (data.records.clone().unwrap_or_default(), &mut aborted.collect());
        let read = read_from((&place.0, place.1), records, aborted, &mut self.next, RECORD_BYTES_MAX, |record| {
            is_at_end = record.offset >= end;
            printer.wants_more() && !is_at_end && printer.add(record, out)
        });
        self.next = if is_at_end { end } else { self.next.min(end) };
        // Damage behind the last wanted record is no error.
        if printer.wants_more() && self.next < end { read } else { Ok(()) }
    }
}
