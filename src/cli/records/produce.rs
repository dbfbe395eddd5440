//! `katomic topic produce`: turns the lines of standard input into records.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::sync::mpsc::RecvTimeoutError;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use memchr::memmem::Finder;

use super::format::{Format, print, unescape};
use super::input::{Lines, read_stdin};
use super::layout::{Layout, Parsed};
use super::sender::{Limits, Sender};
use crate::cli::client::{Client, topics};
use crate::cli::offline::PROGRESS_EVERY;
use crate::cli::output::{Output, counted, warn};
use crate::config::limits::REQUEST_BYTES_MAX;
use crate::types::records::partitioner::partition_of;
use crate::types::records::reader::{Record, each_record};
use crate::types::records::writer::{Content, encode_headers};

/// How long a record waits for further input that could share its batch.
const LINGER: Duration = Duration::from_millis(2);
/// The length of a line at which the topic's size limit is looked up, so that a longer one is not read whole.
const LONG_LINE_BYTES: usize = 1 << 20;
/// The longest line that fits a request.
const LINE_BYTES_MAX: usize = REQUEST_BYTES_MAX - (1 << 20);
/// How long parsed records that follow each other within [`LINGER`] may wait in all.
const RUN_MAX: Duration = Duration::from_millis(250);
/// How many topics of the input keep their connections.
const SENDERS_MAX: usize = 128;
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// The arguments of `topic produce`.
#[derive(Debug, Args)]
pub struct ProduceArgs {
    /// The topic.
    name: String,
    /// The partition; by default the key chooses it, as in Kafka's Java client, and lines without a key take turns.
    #[arg(long, short)]
    partition: Option<i32>,
    /// The separator between key and value on each line. By default a line has no key.
    #[arg(long, short, value_name = "TEXT", allow_hyphen_values = true)]
    key_separator: Option<String>,
    /// Like --key-separator, but with escapes such as \t or \x1f.
    #[arg(long, short = 'K', value_name = "TEXT", value_parser = delimiter, allow_hyphen_values = true,
        conflicts_with = "key_separator")]
    key_delimiter: Option<Box<[u8]>>,
    /// The key of every record that gets none from its line.
    #[arg(long, allow_hyphen_values = true)]
    key: Option<String>,
    /// A header for every record, as name=value or name:value. May be repeated.
    #[arg(long, short = 'H', value_name = "NAME=VALUE", value_parser = header)]
    header: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// The delimiter between records, with escapes such as \0 [default: \n]
    #[arg(long, short = 'D', value_name = "TEXT", value_parser = delimiter, allow_hyphen_values = true)]
    delimiter: Option<Box<[u8]>>,
    /// Keeps the bytes as they are. By default UTF-16 becomes UTF-8, and byte order marks and the CR of CRLF are
    /// dropped.
    #[arg(long)]
    raw: bool,
    /// Writes the whole input as one record, and keeps its bytes as they are.
    #[arg(long, conflicts_with = "delimiter")]
    whole: bool,
    /// Writes an empty value as null, which deletes its key in a compacted topic.
    #[arg(long, short = 'Z')]
    tombstone: bool,
    /// The codec that compresses the batches.
    #[arg(long, short = 'z', value_name = "CODEC", default_value = "none", ignore_case = true)]
    compression: Codec,
    /// Prints this for each stored record instead of a summary; see --format of `topic consume`.
    #[arg(long, short, value_name = "FORMAT", value_parser = Format::parse, allow_hyphen_values = true)]
    pub(in crate::cli) output_format: Option<Format>,
    #[arg(skip)]
    pub(in crate::cli) limits: Limits,
}

/// The codecs, in the order of their numbers in a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Codec {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

fn delimiter(typed: &str) -> Result<Box<[u8]>, String> {
    if typed.is_empty() { Err("it must not be empty".to_owned()) } else { unescape(typed).map(Vec::into) }
}

/// Parses a header. One without a value is null, as in kcat.
fn header(typed: &str) -> Result<(Vec<u8>, Option<Vec<u8>>), String> {
    let (name, value) = typed.split_once(['=', ':']).map_or((typed, None), |(name, value)| (name, Some(value)));
    if name.is_empty() {
        return Err("expected name=value".to_owned());
    }
    Ok((unescape(name)?, value.map(Vec::from)))
}

/// Produces the lines of standard input with `acks=all`.
pub fn produce(at: &str, args: &ProduceArgs, as_json: bool) -> Result<Output, String> {
    if as_json && args.output_format.is_some() {
        return Err("--json and --output-format exclude each other; `--output-format json` prints JSON".to_owned());
    }
    let mut client = Client::leader(at)?;
    let partitions = client.partitions(&args.name, args.partition.as_slice())?;
    let separator = args.key_separator.as_deref().map(str::as_bytes).or(args.key_delimiter.as_deref());
    let mut producer = Producer {
        args,
        sender: Sender::new(at, client, &args.name, args.compression as i16, args.limits)?,
        partitions,
        separator: separator.filter(|separator| !separator.is_empty()).map(Finder::new),
        headers: encode_headers(&args.header),
        is_text: !args.raw && !args.whole,
        line: 0,
        line_bytes_max: None,
        oddities: BTreeMap::new(),
        printed: 0,
    };
    let result = producer.run();
    let printed = producer.print_acknowledged();
    for (oddity, count) in producer.oddities.iter().filter(|(_, count)| **count > 1) {
        warn(&format!("{count} lines in all {}", oddity.texts().1));
    }
    result.and(printed)?;
    let summary = format!("{} written to {}", counted(producer.sender.written, "record"), args.name);
    Ok(if args.output_format.is_some() { Output::Nothing } else { Output::Done(summary) })
}

/// Something about a line that is stored, but may not be what the user meant.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Oddity {
    NoSeparator,
    NotUtf8,
    CarriageReturn,
    ZeroByte,
}

impl Oddity {
    /// Returns what is said of the first such line, and of all of them.
    fn texts(self) -> (&'static str, &'static str) {
        match self {
            Self::NoSeparator => (
                "has no key separator, so its key is null; --key gives a fixed key, and -K takes escapes such as \\t",
                "have no key separator",
            ),
            Self::NotUtf8 => (
                "is not UTF-8, and is stored as it is; convert text with iconv, or give --raw for binary data",
                "are not UTF-8",
            ),
            Self::CarriageReturn => (
                "contains a carriage return, which is stored; if lines end with it, give --delimiter '\\r'",
                "contain a carriage return",
            ),
            Self::ZeroByte => (
                "contains a zero byte, which is stored; convert UTF-16 without a byte order mark with iconv, or give \
                 --raw for binary data",
                "contain a zero byte",
            ),
        }
    }
}

struct Producer<'a> {
    args: &'a ProduceArgs,
    sender: Sender<'a>,
    partitions: Vec<i32>,
    separator: Option<Finder<'a>>,
    headers: Vec<u8>,
    is_text: bool,
    /// How many lines have been given to the sender.
    line: u64,
    /// Looked up at the first long line.
    line_bytes_max: Option<usize>,
    oddities: BTreeMap<Oddity, u64>,
    /// How many records `--output-format` has printed.
    printed: u64,
}

impl Producer<'_> {
    fn run(&mut self) -> Result<(), String> {
        let delimiter = self.args.delimiter.as_deref().unwrap_or(b"\n");
        let mut lines = Lines::new((!self.args.whole).then_some(delimiter));
        let chunks = read_stdin(self.is_text);
        let shows_progress = std::io::stderr().is_terminal() && !std::io::stdin().is_terminal();
        let (mut send_at, mut progress_at) = (Instant::now(), Instant::now() + PROGRESS_EVERY);
        loop {
            let received = if self.sender.is_idle() {
                chunks.recv().map_err(RecvTimeoutError::from).inspect(|_| send_at = Instant::now() + LINGER)
            } else {
                // Input that has been read already is returned even after the deadline, which fills the batches.
                chunks.recv_timeout(send_at.saturating_duration_since(Instant::now()))
            };
            match received {
                Ok(Ok(chunk)) => {
                    lines.extend(&chunk);
                    while let Some(line) = lines.take() {
                        self.push(line)?;
                    }
                    self.check_length(lines.rest().len())?;
                }
                Ok(Err(error)) => return self.stop(&error),
                Err(RecvTimeoutError::Timeout) => self.sender.flush()?,
                Err(RecvTimeoutError::Disconnected) => break,
            }
            self.print_acknowledged()?;
            if shows_progress && Instant::now() >= progress_at {
                progress_at = Instant::now() + PROGRESS_EVERY;
                warn(&format!("{} written so far", counted(self.sender.written, "record")));
            }
        }
        // An editor saves an empty file as a byte order mark alone.
        let is_empty = lines.rest().is_empty() || self.is_text && lines.rest() == BYTE_ORDER_MARK;
        if !is_empty || self.args.whole {
            self.push(lines.rest())?;
        }
        self.sender.flush()
    }

    /// Writes the lines so far, and returns an error about the next one.
    fn stop(&mut self, why: &str) -> Result<(), String> {
        self.sender.flush()?;
        let (written, line) = (counted(self.sender.written, "record"), self.line + 1);
        Err(format!("line {line}: {why} (written: the {written} before line {line})"))
    }

    /// Stops if the next line, which has at least this length, cannot be stored.
    fn check_length(&mut self, bytes: usize) -> Result<(), String> {
        if bytes <= LONG_LINE_BYTES {
            return Ok(());
        }
        if self.line_bytes_max.is_none() {
            self.sender.flush()?;
            // The topic's limit applies after compression. If it cannot be read, the broker's refusal will name it.
            let is_plain = self.args.compression == Codec::None;
            let settings = is_plain.then(|| topics::settings(&mut self.sender.client, &self.args.name).ok()).flatten();
            let limit = settings.into_iter().flatten().find(|setting| setting.name.as_str() == "max.message.bytes");
            self.line_bytes_max = Some(limit.and_then(|limit| limit.value?.parse().ok()).unwrap_or(usize::MAX));
        }
        match self.line_bytes_max {
            Some(max) if bytes > max => {
                self.stop(&format!("it has more than {max} bytes, the max.message.bytes of {}", self.args.name))
            }
            _ if bytes > LINE_BYTES_MAX => {
                self.stop(&format!("it has more than {LINE_BYTES_MAX} bytes, the most that fits a request"))
            }
            _ => Ok(()),
        }
    }

    fn push(&mut self, mut line: &[u8]) -> Result<(), String> {
        self.check_length(line.len())?;
        self.line += 1;
        if self.is_text {
            // Files that were joined with `cat` have a mark at the start of each.
            line = line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line);
            if self.args.delimiter.as_deref().is_none_or(|delimiter| delimiter == b"\n") {
                line = line.strip_suffix(b"\r").unwrap_or(line);
                if memchr::memchr(b'\r', line).is_some() {
                    self.note(Oddity::CarriageReturn);
                }
            }
            if !line.is_ascii() && std::str::from_utf8(line).is_err() {
                self.note(Oddity::NotUtf8);
            } else if memchr::memchr(0, line).is_some() {
                self.note(Oddity::ZeroByte);
            }
        }
        let (mut key, mut value) = (self.args.key.as_deref().map(str::as_bytes), line);
        if let Some(separator) = &self.separator {
            match separator.find(line) {
                Some(at) => (key, value) = (Some(&line[..at]), &line[at + separator.needle().len()..]),
                None if key.is_none() => self.note(Oddity::NoSeparator),
                None => {}
            }
        }
        let count = self.partitions.len();
        let partition = self.partitions[key.map_or(self.sender.rounds % count, |key| partition_of(key, count))];
        let value = (!self.args.tombstone || !value.is_empty()).then_some(value);
        self.sender.push(partition, self.line, Content { key, value, encoded_headers: &self.headers })
    }

    /// Counts an oddity of the current line, and reports the first of its kind.
    fn note(&mut self, oddity: Oddity) {
        let count = self.oddities.entry(oddity).or_default();
        *count += 1;
        if *count == 1 {
            warn(&format!("line {} {}", self.line, oddity.texts().0));
        }
    }

    fn print_acknowledged(&mut self) -> Result<(), String> {
        print_stored(&mut self.sender, self.args, &mut self.printed)
    }
}

fn print_stored(sender: &mut Sender<'_>, args: &ProduceArgs, printed: &mut u64) -> Result<(), String> {
    let acknowledged = std::mem::take(&mut sender.acknowledged);
    let Some(format) = args.output_format.as_ref().filter(|_| !acknowledged.is_empty()) else { return Ok(()) };
    let mut out = Vec::new();
    for (batch, base_offset) in acknowledged {
        each_record((&sender.topic, batch.partition), &batch.encoded, base_offset, |record| {
            *printed += 1;
            let offset = if base_offset < 0 { -1 } else { record.offset };
            format.write(&Record { offset, ..*record }, *printed, &mut out);
        })?;
    }
    // The input is written to its end even if the reader of the output has left.
    print(&out).map(drop)
}

/// Produces the records that a layout reads from standard input. `prepare` is called before a topic is first used.
pub(in crate::cli) fn produce_parsed(
    at: &str,
    args: &ProduceArgs,
    layout: Layout,
    prepare: &dyn Fn(&str) -> Result<(), String>,
) -> Result<(), String> {
    let records = layout.read_stdin(LINE_BYTES_MAX);
    let mut topics = Destinations { at, args, prepare, senders: BTreeMap::new(), number: 0, printed: 0 };
    while let Ok(first) = records.recv() {
        let began = Instant::now();
        let more = || if began.elapsed() < RUN_MAX { records.recv_timeout(LINGER).ok() } else { None };
        let pushed = std::iter::once(first).chain(std::iter::from_fn(more)).try_for_each(|record| topics.push(record));
        // The error of an earlier record comes first.
        topics.flush().and(pushed)?;
    }
    Ok(())
}

/// The topics that parsed records go to.
struct Destinations<'a> {
    at: &'a str,
    args: &'a ProduceArgs,
    prepare: &'a dyn Fn(&str) -> Result<(), String>,
    /// With the partitions of each topic. A sender that has failed is removed.
    senders: BTreeMap<String, (Sender<'a>, Vec<i32>)>,
    number: u64,
    printed: u64,
}

impl Destinations<'_> {
    fn push(&mut self, record: Result<Parsed, String>) -> Result<(), String> {
        self.number += 1;
        let record = record.map_err(|why| format!("record {}: {why}; those before it are written", self.number))?;
        let args = self.args;
        let topic = record.topic.as_deref().unwrap_or(&args.name);
        if !self.senders.contains_key(topic) {
            self.connect(topic)?;
        }
        let (sender, partitions) = self.senders.get_mut(topic).expect("it is connected");
        let key = record.key.as_deref().or(args.key.as_deref().map(str::as_bytes));
        let chosen = key.map_or(sender.rounds % partitions.len(), |key| partition_of(key, partitions.len()));
        // As in rpk, the input's partition counts only together with the flag.
        let partition = args.partition.map_or(partitions[chosen], |given| record.partition.unwrap_or(given));
        let value = (!args.tombstone || !record.value.is_empty()).then_some(&record.value[..]);
        let headers = encode_headers(&[&args.header[..], &record.headers[..]].concat());
        sender.timestamp = record.timestamp;
        let sent = sender.push(partition, self.number, Content { key, value, encoded_headers: &headers });
        sent.and(print_stored(sender, args, &mut self.printed)).inspect_err(|_| drop(self.senders.remove(topic)))
    }

    fn connect(&mut self, topic: &str) -> Result<(), String> {
        if self.senders.len() >= SENDERS_MAX {
            self.flush()?;
            self.senders.pop_last();
        }
        (self.prepare)(topic)?;
        let mut client = Client::leader(self.at)?;
        let partitions = client.partitions(topic, &[])?;
        let sender = Sender::new(self.at, client, topic, self.args.compression as i16, self.args.limits)?;
        self.senders.insert(topic.to_owned(), (sender, partitions));
        Ok(())
    }

    /// Writes the records of every topic, even if another fails.
    fn flush(&mut self) -> Result<(), String> {
        let mut errors = Vec::new();
        self.senders.retain(|_, (sender, _)| {
            let sent = sender.flush().and(print_stored(sender, self.args, &mut self.printed));
            sent.map_err(|why| errors.push(why)).is_ok()
        });
        if errors.is_empty() { Ok(()) } else { Err(errors.join("; ")) }
    }
}
