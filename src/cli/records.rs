//! `katomic topic produce` and `katomic topic consume`, which treat each record as a line.

mod partitioner;

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, ErrorKind, IsTerminal, Read};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use clap::Args;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{FetchRequest, ProduceRequest, ProduceResponse};
use kafka_protocol::records::{
    Compression, Record, RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};
use serde_json::{Value, json};

use super::client::{Client, EARLIEST, LATEST, check, offsets, topic_name};
use super::output::{Output, write_stdout};
use crate::config::escape;

/// Lines in one batch. Typed lines are sent at once, and piped lines in large batches.
const LINES_PER_BATCH: usize = 1_000;
/// Bytes of lines in one batch; a single line may be longer.
const BYTES_PER_BATCH: usize = 512 << 10;
const FETCH_BYTES: i32 = 1 << 20;
const FETCH_WAIT_MS: i32 = 500;
/// The pause before reconnecting after a leader change.
const RETRY_AFTER: Duration = Duration::from_millis(200);
const READ_COMMITTED: i8 = 1;

/// What to write where.
#[derive(Debug, Args)]
pub struct ProduceArgs {
    /// The topic.
    name: String,
    /// The partition; by default the key chooses it, as in Kafka's Java client, and lines without a key take turns.
    #[arg(long, short)]
    partition: Option<i32>,
    /// What stands between key and value on each line; by default there is no key.
    #[arg(long, short)]
    key_separator: Option<String>,
}

/// What to read from where.
#[derive(Debug, Args)]
pub struct ConsumeArgs {
    /// The topic.
    name: String,
    /// Only this partition.
    #[arg(long, short)]
    partition: Option<i32>,
    /// Where to begin: earliest, latest, or an offset.
    #[arg(long, short, default_value = "earliest", value_parser = beginning)]
    offset: i64,
    /// End after so many records.
    #[arg(long, short = 'n')]
    count: Option<u64>,
    /// Wait for more at the end.
    #[arg(long, short)]
    follow: bool,
}

/// Parses an offset, or `earliest` or `latest` as their ListOffsets timestamps.
fn beginning(typed: &str) -> Result<i64, String> {
    match typed {
        "earliest" => Ok(EARLIEST),
        "latest" => Ok(LATEST),
        other => other.parse().ok().filter(|offset| *offset >= 0).ok_or("earliest, latest, or an offset".to_owned()),
    }
}

fn partitions(client: &mut Client, topic: &str) -> Result<Vec<i32>, String> {
    let metadata = client.metadata(Some(vec![topic]))?;
    let found = metadata.topics.first().ok_or("the answer names no topic")?;
    check(found.error_code, Some(topic))?;
    let mut all: Vec<i32> = found.partitions.iter().map(|partition| partition.partition_index).collect();
    all.sort_unstable();
    Ok(all)
}

/// Reads the lines that are available, waiting for at least one. Returns none at the end of the input.
fn lines(input: &mut BufReader<impl Read>) -> std::io::Result<Vec<Vec<u8>>> {
    let (mut lines, mut bytes) = (Vec::new(), 0);
    loop {
        let mut line = Vec::new();
        if input.read_until(b'\n', &mut line)? == 0 {
            return Ok(lines);
        }
        if line.ends_with(b"\n") {
            line.pop();
        }
        bytes += line.len();
        lines.push(line);
        if lines.len() >= LINES_PER_BATCH || bytes >= BYTES_PER_BATCH || !input.buffer().contains(&b'\n') {
            return Ok(lines);
        }
    }
}

/// Splits a line into key and value at the first separator. Returns `None` if the line has no key.
fn key_and_value<'a>(line: &'a [u8], separator: Option<&str>) -> Option<(&'a [u8], &'a [u8])> {
    let separator = separator.filter(|separator| !separator.is_empty())?;
    let at = line.windows(separator.len()).position(|window| window == separator.as_bytes())?;
    Some((&line[..at], &line[at + separator.len()..]))
}

/// Encodes lines as a record batch. The text before the separator is the key.
pub fn batch(lines: Vec<Vec<u8>>, separator: Option<&str>) -> Result<Bytes, String> {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let timestamp = i64::try_from(now.as_millis()).unwrap_or(i64::MAX);
    let record = |(at, line): (i32, Vec<u8>)| {
        let separated = key_and_value(&line, separator)
            .map(|(key, value)| (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        let (key, value) = separated.map_or_else(|| (None, Bytes::from(line)), |(key, value)| (Some(key), value));
        Record {
            transactional: false,
            control: false,
            delete_horizon: false,
            partition_leader_epoch: -1,
            producer_id: -1,
            producer_epoch: -1,
            timestamp_type: TimestampType::Creation,
            offset: i64::from(at),
            sequence: at - 1,
            timestamp,
            key,
            value: Some(value),
            headers: Default::default(),
        }
    };
    let records: Vec<Record> = (0..).zip(lines).map(record).collect();
    let options = RecordEncodeOptions { version: 2, compression: Compression::None };
    let mut out = BytesMut::new();
    RecordBatchEncoder::encode(&mut out, &records, &options).map_err(|error| error.to_string())?;
    Ok(out.freeze())
}

/// Produces the lines of standard input with `acks=all`.
pub fn produce(at: &str, args: &ProduceArgs) -> Result<Output, String> {
    let mut client = Client::leader(at)?;
    let all = partitions(&mut client, &args.name)?;
    let all = args.partition.map_or(all, |only| vec![only]);
    let mut input = BufReader::new(std::io::stdin());
    let mut written = 0;
    let separator = args.key_separator.as_deref();
    for without_key in all.iter().cycle() {
        let lines = lines(&mut input).map_err(|error| error.to_string())?;
        if lines.is_empty() {
            break;
        }
        let count = lines.len();
        let mut by_partition: BTreeMap<i32, Vec<Vec<u8>>> = BTreeMap::new();
        for line in lines {
            let by_key = key_and_value(&line, separator).map(|(key, _)| all[partitioner::partition_of(key, all.len())]);
            by_partition.entry(by_key.unwrap_or(*without_key)).or_default().push(line);
        }
        let (mut counts, mut data) = (Vec::new(), Vec::new());
        for (partition, lines) in by_partition {
            counts.push((partition, lines.len()));
            let records = Some(batch(lines, separator)?);
            data.push(PartitionProduceData::default().with_index(partition).with_records(records));
        }
        let topic = TopicProduceData::default().with_name(topic_name(&args.name)).with_partition_data(data);
        let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![topic]);
        let with_counts = |error| {
            format!("{error} (written before: {written} records; what of the last {count} is written is not known)")
        };
        let (accepted, error) = outcome(&client.request(&request, 12).map_err(with_counts)?, &counts);
        if let Some(error) = error {
            let others = format!("; of the last {count}, {accepted} were written to other partitions");
            let others = if accepted > 0 { &others } else { "" };
            return Err(format!("{error} (written before: {written} records{others})"));
        }
        written += count;
    }
    Ok(Output::Done(format!("{written} records written to {}", args.name)))
}

/// Returns how many records were accepted, and the first error. `counts` has the number of records sent to each
/// partition.
fn outcome(response: &ProduceResponse, counts: &[(i32, usize)]) -> (usize, Option<String>) {
    let results = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    let results: BTreeMap<i32, _> = results.map(|result| (result.index, result)).collect();
    let (mut accepted, mut first_error) = (0, None);
    for (partition, count) in counts {
        let result = results.get(partition).ok_or_else(|| format!("the response lacks partition {partition}"));
        match result.and_then(|result| check(result.error_code, result.error_message.as_deref())) {
            Ok(()) => accepted += count,
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    (accepted, first_error)
}

/// The read position in one partition, and the offset at which reading ends.
struct Cursor {
    partition: i32,
    next: i64,
    end: i64,
}

/// Prints committed records, in offset order within each partition.
pub fn consume(at: &str, args: &ConsumeArgs, as_json: bool) -> Result<Output, String> {
    let mut client = Client::leader(at)?;
    let all = partitions(&mut client, &args.name)?;
    let all = args.partition.map_or(all, |only| vec![only]);
    let found = |client: &mut Client, of| -> Result<Vec<i64>, String> {
        let offsets = offsets(client, &args.name, &all, of)?;
        offsets.into_iter().map(|offset| offset.or_else(|code| check(code, None).map(|()| 0))).collect()
    };
    let ends = found(&mut client, LATEST)?;
    let begins = if args.offset < 0 { found(&mut client, args.offset)? } else { vec![args.offset; all.len()] };
    let cursor = |(partition, (next, end)): (&i32, (i64, i64))| Cursor { partition: *partition, next, end };
    let mut cursors: Vec<Cursor> = all.iter().zip(begins.into_iter().zip(ends)).map(cursor).collect();
    let (mut shown, to_terminal) = (0, std::io::stdout().is_terminal());
    let mut unreadable: Vec<String> = Vec::new();
    loop {
        cursors.retain(|cursor| args.follow || cursor.next < cursor.end);
        if cursors.is_empty() || args.count.is_some_and(|count| shown >= count) {
            return if unreadable.is_empty() { Ok(Output::Nothing) } else { Err(unreadable.join("; ")) };
        }
        // Print the records that were read, even if other partitions failed.
        let (records, failed) = fetch(&mut client, &args.name, &mut cursors);
        let left = args.count.map_or(usize::MAX, |count| usize::try_from(count - shown).unwrap_or(usize::MAX));
        for (partition, record) in records.iter().take(left) {
            let line = line(*partition, record, as_json);
            match write_stdout(if to_terminal { for_terminal(&line).into_bytes() } else { line }) {
                Ok(()) => shown += 1,
                // The reader has closed the pipe.
                Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(Output::Nothing),
                Err(error) => return Err(format!("a record cannot be written: {error}")),
            }
        }
        match failed {
            None => {}
            Some(Failed::Unreadable(partition, error)) => {
                unreadable.push(format!("partition {partition} from offset {}: {error}", next_of(&cursors, partition)));
                cursors.retain(|cursor| cursor.partition != partition);
                if args.follow {
                    return Err(unreadable.join("; "));
                }
            }
            Some(Failed::LeaderGone) => {
                std::thread::sleep(RETRY_AFTER);
                client = Client::leader(at)?;
            }
        }
    }
}

fn next_of(cursors: &[Cursor], partition: i32) -> i64 {
    cursors.iter().find(|cursor| cursor.partition == partition).map_or(-1, |cursor| cursor.next)
}

enum Failed {
    LeaderGone,
    /// A partition that cannot be read further, and the reason.
    Unreadable(i32, String),
}

/// Fetches the next records. Also returns the failure of a partition or of the request, if there was one.
fn fetch(client: &mut Client, topic: &str, cursors: &mut [Cursor]) -> (Vec<(i32, Record)>, Option<Failed>) {
    let wanted = |cursor: &Cursor| {
        FetchPartition::default()
            .with_partition(cursor.partition)
            .with_fetch_offset(cursor.next)
            .with_partition_max_bytes(FETCH_BYTES)
    };
    let wanted =
        FetchTopic::default().with_topic(topic_name(topic)).with_partitions(cursors.iter().map(wanted).collect());
    let request = FetchRequest::default()
        .with_max_wait_ms(FETCH_WAIT_MS)
        .with_min_bytes(1)
        .with_max_bytes(8 * FETCH_BYTES)
        .with_isolation_level(READ_COMMITTED)
        .with_session_epoch(-1)
        .with_topics(vec![wanted]);
    let Ok(response) = client.request(&request, 12) else { return (Vec::new(), Some(Failed::LeaderGone)) };
    let (mut found, mut failed) = (Vec::new(), None);
    for partition in response.responses.iter().flat_map(|topic| &topic.partitions) {
        // Kafka treats these as retriable, because the topic may be being created or another replica may be intact.
        // Here the leader answers about a topic that existed, so they are final.
        let permanent = [ResponseError::UnknownTopicOrPartition, ResponseError::KafkaStorageError];
        match ResponseError::try_from_code(partition.error_code) {
            None => {}
            Some(error) if error.is_retriable() && !permanent.contains(&error) => {
                failed = Some(Failed::LeaderGone);
                continue;
            }
            Some(error) => {
                failed = Some(Failed::Unreadable(partition.partition_index, format!("{error:?}")));
                continue;
            }
        }
        let Some(cursor) = cursors.iter_mut().find(|cursor| cursor.partition == partition.partition_index) else {
            continue;
        };
        let mut bytes = partition.records.clone().unwrap_or_default();
        let end = batches_end(&bytes);
        let sets = match RecordBatchDecoder::decode_all(&mut bytes) {
            Ok(sets) => sets,
            Err(error) => {
                failed = Some(Failed::Unreadable(cursor.partition, error.to_string()));
                continue;
            }
        };
        for record in sets.into_iter().flat_map(|set| set.records) {
            // A batch is returned whole, so it may start before the requested offset.
            if record.offset >= cursor.next {
                cursor.next = record.offset + 1;
                found.extend((!record.control).then_some((cursor.partition, record)));
            }
        }
        // Compaction may have removed the last records of a batch.
        cursor.next = cursor.next.max(end.unwrap_or(cursor.next));
    }
    (found, failed)
}

/// Returns the offset after the last complete batch in `bytes`. A batch has its base offset at byte 0, its length at
/// byte 8 and its last offset delta at byte 23.
fn batches_end(mut bytes: &[u8]) -> Option<i64> {
    let mut end = None;
    while let Some(head) = bytes.first_chunk::<27>() {
        let int = |at: usize| i32::from_be_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
        let base = head.first_chunk().map_or(0, |base| i64::from_be_bytes(*base));
        let Some(rest) = usize::try_from(int(8)).ok().and_then(|len| bytes.get(12 + len..)) else { break };
        (end, bytes) = (Some(base + i64::from(int(23)) + 1), rest);
    }
    end
}

/// Escapes control characters and bytes that are not UTF-8. A pipe or a file gets the bytes unchanged.
fn for_terminal(bytes: &[u8]) -> String {
    bytes
        .utf8_chunks()
        .map(|chunk| escape::lines(chunk.valid()) + &chunk.invalid().escape_ascii().to_string())
        .collect()
}

fn line(partition: i32, record: &Record, as_json: bool) -> Vec<u8> {
    let text = |bytes: &Option<Bytes>| bytes.as_ref().map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    if !as_json {
        return [record.value.as_deref().unwrap_or_default(), b"\n"].concat();
    }
    let headers: serde_json::Map<String, Value> =
        record.headers.iter().map(|(name, value)| (name.to_string(), json!(text(value)))).collect();
    let shown = json!({
        "partition": partition, "offset": record.offset, "timestamp": record.timestamp,
        "key": text(&record.key), "value": text(&record.value), "headers": headers,
    });
    format!("{shown}\n").into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_become_one_batch_with_keys_where_a_separator_says_so() {
        let mut input = BufReader::new(&b"a:1\nno key\nc:3:4"[..]);
        let mut all = lines(&mut input).expect("it is in memory");
        // The end of the last line may still be on its way.
        assert_eq!(all.len(), 2);
        all.extend(lines(&mut input).expect("it is in memory"));
        assert_eq!((all.len(), lines(&mut input).expect("it is in memory").len()), (3, 0));
        let mut bytes = batch(all, Some(":")).expect("it encodes");
        let records = RecordBatchDecoder::decode(&mut bytes).expect("one batch").records;
        let shown: Vec<Vec<u8>> = records.iter().map(|record| line(0, record, true)).collect();
        let of = |at: usize| serde_json::from_slice::<Value>(&shown[at]).expect("it is JSON");
        assert_eq!((&of(0)["key"], &of(0)["value"], &of(0)["offset"]), (&json!("a"), &json!("1"), &json!(0)));
        assert_eq!((&of(1)["key"], &of(1)["value"]), (&Value::Null, &json!("no key")));
        assert_eq!((&of(2)["key"], &of(2)["value"], &of(2)["offset"]), (&json!("c"), &json!("3:4"), &json!(2)));
    }

    #[test]
    fn reading_goes_on_behind_whole_batches_whatever_is_left_in_them() {
        let batch = |base: i64, last: i32, body: usize| {
            let mut bytes = vec![0; 61 + body];
            bytes[..8].copy_from_slice(&base.to_be_bytes());
            bytes[8..12].copy_from_slice(&(49 + body as i32).to_be_bytes());
            bytes[23..27].copy_from_slice(&last.to_be_bytes());
            bytes
        };
        let both = [batch(5, 2, 10), batch(8, 0, 0)].concat();
        assert_eq!((batches_end(&both), batches_end(&both[..100]), batches_end(&both[..70])), (Some(9), Some(8), None));
        assert_eq!(batches_end(&[]), None);
    }

    #[test]
    fn what_is_no_text_is_printed_as_it_is() {
        let mut bytes = batch(vec![b"\xff:\xfe\x00".to_vec()], Some(":")).expect("it encodes");
        let records = RecordBatchDecoder::decode(&mut bytes).expect("one batch").records;
        assert_eq!(line(0, &records[0], false), b"\xfe\x00\n");
    }

    #[test]
    fn a_terminal_gets_no_control_characters_from_a_record() {
        assert_eq!(for_terminal(b"a\x1b]0;x\x07\xff\x9b\t\xc3\xa9\n"), "a\\u001b]0;x\\u0007\\xff\\x9b\té\n");
    }

    #[test]
    fn reading_begins_at_an_offset_or_at_an_end() {
        assert_eq!((beginning("earliest"), beginning("latest"), beginning("7")), (Ok(-2), Ok(-1), Ok(7)));
        assert!(beginning("-7").is_err() && beginning("now").is_err());
    }
}
