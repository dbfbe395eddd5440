//! `POST /topics/{topic}`: plain Produce requests with `acks=all`. None is repeated once a leader may have received it.
//!
//! A partition's records are split into batches at `max.message.bytes`. A Produce carries one batch of each partition.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use bytes::Bytes;
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use metrics::counter;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::call::{Call, parse};
use super::errors::{bad_body, is_transient};
use super::media::{self, Format};
use super::metadata::{Layout, topic_name};
use crate::api::{Session, Unanswered};
use crate::http::body;
use crate::http::json::{BASE64, Object, Text};
use crate::http::leader::{NO_LEADER, Tries};
use crate::http::reply::{Failure, Reply};
use crate::types::atomic::{AtMost, RECORDS_MAX};
use crate::types::records::partitioner::partition_of;
use crate::types::records::writer::{Builder, Content, Origin};
use crate::types::trees::CollectTree;

const VERSION: i16 = 9;
const TIMEOUT_MS: i32 = 10_000;
/// The most that a record's lengths and deltas add to its content in a batch.
const FRAMING_BYTES_MAX: usize = 22;
/// About the memory of an empty record, from its parsing to its line of the response.
const RECORD_BYTES_MIN: usize = 128;

/// Counts the records without a key, by the hash of their topic. With one counter for all, a client that alternates
/// between two topics would reach only every second partition.
static TURNS: [AtomicUsize; 4_096] = [const { AtomicUsize::new(0) }; _];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Record<'a> {
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    partition: Option<i32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request<'a> {
    #[serde(borrow)]
    records: AtMost<Object<Record<'a>>, RECORDS_MAX>,
}

/// The result for one record.
#[derive(Serialize)]
struct Placed {
    partition: i32,
    offset: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    error_code: Option<i16>,
}

#[derive(Serialize)]
struct Response {
    offsets: Vec<Placed>,
}

/// A batch, and the indexes of its records in the request.
#[derive(Default)]
struct Batch {
    builder: Builder,
    records: Vec<usize>,
}

/// The unsent batches of each partition.
type Queues = BTreeMap<i32, VecDeque<Batch>>;

pub(super) async fn write(call: &mut Call<'_>, topic: &str) -> Result<Reply, Failure> {
    let format = Format::sent(&call.head.headers)?;
    let body = call.body().await?;
    body::reserve(call.share, memchr::memchr_iter(b'{', &body).count().min(RECORDS_MAX) * RECORD_BYTES_MIN).await?;
    let records = body::compute(body.len(), || parse::<Request<'_>>(&body))?.records.0;
    let layout = Layout::of(call, topic).await?;
    let error_code = Some(layout.err().unwrap_or(E::NotLeaderOrFollower).code());
    let unsent = |it: &Object<Record<'_>>| Placed { partition: it.0.partition.unwrap_or(-1), offset: -1, error_code };
    let mut offsets: Vec<Placed> = records.iter().map(unsent).collect();
    if let Ok(layout) = layout {
        let queues = body::compute(body.len(), || batches(&records, format, topic, layout))?;
        drop(records);
        drop(body);
        send_all(call.session, topic, queues, &mut offsets).await?;
    }
    let failed = offsets.iter().filter(|placed| placed.error_code.is_some()).count();
    counter!("katomic_http_proxy_records_total", "direction" => "produced").increment((offsets.len() - failed) as u64);
    counter!("katomic_http_proxy_failed_records_total").increment(failed as u64);
    Ok(media::ok(&Response { offsets }))
}

/// Returns the bytes of a key or a value, which may be in `buffer`.
fn decode<'a>(format: Format, given: &'a RawValue, buffer: &'a mut Vec<u8>) -> Result<&'a [u8], String> {
    let text = given.get();
    buffer.clear();
    match format {
        Format::Json if text.starts_with(['{', '[']) => strip_white_space(text.as_bytes(), buffer),
        Format::Json => return Ok(text.as_bytes()),
        Format::Binary => {
            // Only a string with escapes, such as `\/`, needs the JSON parser again.
            let quoted = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
            if quoted.is_none_or(|quoted| BASE64.decode_vec(quoted, buffer).is_err()) {
                let Text(text) = serde_json::from_str(text).map_err(|_| "expected a string of base64")?;
                // Many encoders break their lines.
                *buffer = BASE64.decode(text.replace(['\r', '\n'], "")).map_err(|why| format!("not base64: {why}"))?;
            }
        }
    }
    Ok(buffer)
}

/// Appends valid JSON without the white space between its tokens, so that a key's layout does not change its partition.
fn strip_white_space(mut json: &[u8], out: &mut Vec<u8>) {
    while let Some(&first) = json.first() {
        let mut length = 1;
        while first == b'"'
            && let Some(at) = memchr::memchr2(b'"', b'\\', &json[length..])
        {
            length += at + 1;
            if json[length - 1] == b'"' {
                break;
            }
            length += 1;
        }
        if !first.is_ascii_whitespace() {
            out.extend_from_slice(&json[..length]);
        }
        json = &json[length..];
    }
}

/// Decodes the records, chooses their partitions, and fills the batches.
fn batches(records: &[Object<Record<'_>>], format: Format, topic: &str, layout: Layout) -> Result<Queues, Failure> {
    let turn = &TURNS[BuildHasherDefault::<DefaultHasher>::new().hash_one(topic) as usize % TURNS.len()];
    let (mut queues, mut key_buffer, mut value_buffer) = (Queues::new(), Vec::new(), Vec::new());
    for (at, Object(record)) in records.iter().enumerate() {
        let bad = |field, why| bad_body(format!("records[{at}].{field}: {why}"));
        let key = record.key.map(|key| decode(format, key, &mut key_buffer)).transpose();
        let value = record.value.map(|value| decode(format, value, &mut value_buffer)).transpose();
        let (key, value) = (key.map_err(|why| bad("key", why))?, value.map_err(|why| bad("value", why))?);
        let partition = record.partition.unwrap_or_else(|| match key {
            Some(key) => partition_of(key, layout.partitions) as i32,
            None => (turn.fetch_add(1, Ordering::Relaxed) % layout.partitions) as i32,
        });
        let (content, queue) = (Content { key, value, ..Content::of_value(&[]) }, queues.entry(partition).or_default());
        let room = layout.batch_bytes_max.saturating_sub(content.size_bytes() + FRAMING_BYTES_MAX);
        let mut batch = queue.pop_back_if(|last| last.builder.size_bytes() <= room).unwrap_or_default();
        batch.builder.push(content);
        batch.records.push(at);
        queue.push_back(batch);
    }
    Ok(queues)
}

/// Sends the batches, and notes the result of each record that was sent.
async fn send_all(
    session: &mut Session,
    topic: &str,
    mut queues: Queues,
    placed: &mut [Placed],
) -> Result<(), Failure> {
    let origin = Origin::anonymous(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64);
    let mut is_first = true;
    while !queues.is_empty() {
        let (mut sent, mut data) = (Vec::new(), TopicProduceData::default().with_name(topic_name(topic)));
        for (partition, batch) in queues.iter_mut().filter_map(|(at, queue)| Some((*at, queue.pop_front()?))) {
            let records = batch.builder.finish(origin).map_err(Failure::too_large)?.bytes().clone();
            data.partition_data.push(PartitionProduceData::default().with_index(partition).with_records(Some(records)));
            sent.push((partition, batch.records));
        }
        let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(TIMEOUT_MS);
        let frame = session.frame(&request.with_topic_data(vec![data]), VERSION);
        let Some(results) = send(session, &frame).await else {
            return if is_first { Err(Failure::unavailable(NO_LEADER)) } else { Ok(()) };
        };
        for (partition, records) in sent {
            let result = results.get(&partition).copied().unwrap_or(Err(E::RequestTimedOut));
            for (index, at) in (0..).zip(records) {
                // The chosen partition would show that the topic exists.
                let partition =
                    if result == Err(E::TopicAuthorizationFailed) { placed[at].partition } else { partition };
                let offset = result.map_or(-1, |base| if base < 0 { -1 } else { base + index });
                placed[at] = Placed { partition, offset, error_code: result.err().map(|error| error.code()) };
            }
            // The client will repeat these records, so later ones must not overtake them.
            if result.is_err_and(is_transient) {
                queues.remove(&partition);
            }
        }
        queues.retain(|_, queue| !queue.is_empty());
        is_first = false;
    }
    Ok(())
}

/// Returns the base offset of each partition whose outcome is known, or `None` if no leader has received the request.
async fn send(session: &mut Session, frame: &Bytes) -> Option<BTreeMap<i32, Result<i64, E>>> {
    let tries = Tries::of(session);
    let topics = loop {
        match session.ask::<ProduceRequest>(frame).await {
            Ok(response) => break response.responses,
            Err(Unanswered::Unknown) => break Vec::new(),
            Err(Unanswered::NotSent) => tries.again().await.then_some(())?,
        }
    };
    let partitions = topics.iter().flat_map(|topic| &topic.partition_responses);
    Some(
        partitions.map(|it| (it.index, E::try_from_code(it.error_code).map_or(Ok(it.base_offset), Err))).collect_tree(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn indented_json_is_stripped_to_its_compact_form(name in r#"["\\ a\né]*"#, text in r#"["\\ \t{]*"#) {
            let (value, mut stripped) = (serde_json::json!({ name: [text, 1.5, null, {}] }), Vec::new());
            strip_white_space(format!("{value:#}").as_bytes(), &mut stripped);
            assert_eq!(stripped, value.to_string().as_bytes());
        }
    }
}
