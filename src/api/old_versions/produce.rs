//! Produce v0–2, whose records are message sets. Each set becomes one batch, which the handler validates as usual.
//!
//! - A set that cannot be converted is left out of the request, and its error is added to the response. These versions
//!   have no error message, so the reason is logged. With acks=0 the connection is closed.
//! - As in Kafka 3.9, an empty set succeeds without an offset, and a batch of format 2 is accepted too.
//! - Nothing is decompressed for a topic that the client may not write to.

use bytes::{Buf, Bytes};
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{ApiKey, ProduceRequest, ProduceResponse, TopicName};
use kafka_protocol::protocol::Decodable;

use super::layouts::{Topics, take_topics};
use super::{OldRequest, map_response};
use crate::api::produce::offload;
use crate::api::produce::records::{Budget, REWORK_WEIGHT};
use crate::api::reply::joined;
use crate::api::rules::access::Access;
use crate::api::{Api, Close, Fault, Frame, Reply, encode, errors};
use crate::config::limits::REPACKED_UNPACKED_BYTES_MAX;
use crate::config::log_throttle::LogThrottle;
use crate::types::acl::{Operation, ResourceType};
use crate::types::records::message_sets::{MessageFault, is_batch, to_batch};

/// What the handler does not see of one topic of the request.
struct LeftOut {
    name: TopicName,
    /// Whether the handler got other partitions, so that its response has the topic.
    is_in_response: bool,
    /// Those without a fault are empty.
    partitions: Vec<(i32, Option<MessageFault>)>,
}

pub(super) fn serve(
    api: &Api,
    access: Option<&Access>,
    old: &OldRequest<'_>,
    send: impl FnOnce(Frame) -> Result<Reply, Fault>,
) -> Result<Reply, Fault> {
    let (head, topics) = decode(old.body.clone()).ok_or_else(|| old.malformed())?;
    // A proxy that is behind may lack an ACL that the leader has.
    let (access, now_ms) = (access.filter(|_| api.log.is_current()), api.log.now().wall_ms);
    let (frame, left_out) = offload::if_long(old.body.len(), |budget| {
        let mut conversion = Conversion { access, now_ms, budget, room: old.body.len() + REPACKED_UNPACKED_BYTES_MAX };
        let (data, left_out) = conversion.topics(&topics);
        (old.with_request(&head.clone().with_topic_data(data)), left_out)
    });
    let reply = send(frame?)?;
    let is_whole = left_out.iter().flat_map(|topic| &topic.partitions).all(|(_, fault)| fault.is_none());
    let own: Vec<_> = left_out.into_iter().map(|it| (it.is_in_response, respond(old.frame, it))).collect();
    let (back, version) = (old.response_rewriter(), old.target);
    Ok(match reply {
        Reply::Silent(done) if !is_whole => {
            Reply::Silent(Box::pin(async { done.await.and(Err(Close::ProduceFailed)) }))
        }
        reply => map_response(reply, move |body| back(merged(body, version, own)?)),
    })
}

/// Returns the request without topics, and the index and the records of each partition.
fn decode(mut body: Bytes) -> Option<(ProduceRequest, Topics<(i32, Bytes)>)> {
    let head = ProduceRequest::default().with_acks(body.try_get_i16().ok()?).with_timeout_ms(body.try_get_i32().ok()?);
    let topics = take_topics(&mut body, |body| {
        let (index, length) = (body.try_get_i32().ok()?, usize::try_from(body.try_get_i32().ok()?).unwrap_or(0));
        (length <= body.len()).then(|| (index, body.split_to(length)))
    });
    Some((head, topics?))
}

struct Conversion<'a> {
    access: Option<&'a Access>,
    now_ms: i64,
    budget: &'a mut Budget,
    /// The bytes that further batches may take. A batch can compress far worse than its messages did.
    room: usize,
}

impl Conversion<'_> {
    fn topics(&mut self, topics: &Topics<(i32, Bytes)>) -> (Vec<TopicProduceData>, Vec<LeftOut>) {
        let (mut data, mut left_out) = (Vec::new(), Vec::new());
        for (name, sets) in topics {
            let is_denied =
                self.access.is_some_and(|it| !it.sees(Operation::Write, (ResourceType::Topic, name.as_str())));
            let (mut kept, mut partitions) = (Vec::new(), Vec::new());
            for (index, set) in sets {
                let partition = PartitionProduceData::default().with_index(*index);
                if is_denied {
                    kept.push(partition.with_records(None));
                } else if set.is_empty() {
                    partitions.push((*index, None));
                } else {
                    match self.batch(set) {
                        Ok(batch) => kept.push(partition.with_records(Some(batch))),
                        Err(fault) => partitions.push((*index, Some(fault))),
                    }
                }
            }
            left_out.push(LeftOut { name: name.clone(), is_in_response: !kept.is_empty(), partitions });
            if !kept.is_empty() {
                data.push(TopicProduceData::default().with_name(name.clone()).with_partition_data(kept));
            }
        }
        (data, left_out)
    }

    fn batch(&mut self, set: &Bytes) -> Result<Bytes, MessageFault> {
        if is_batch(set) {
            return Ok(set.clone());
        }
        let allowed = (self.budget.bytes as usize / REWORK_WEIGHT).min(REPACKED_UNPACKED_BYTES_MAX);
        let mut left = allowed;
        let converted = to_batch(set, self.now_ms, &mut left);
        self.budget.bytes -= ((allowed - left) * REWORK_WEIGHT) as u64;
        self.budget.exceeded |= matches!(converted, Err(MessageFault::TooLarge));
        let batch = converted?;
        self.room = self.room.checked_sub(batch.size_bytes()).ok_or(MessageFault::TooLarge)?;
        // A compressed batch is in a buffer of its uncompressed size.
        Ok(if batch.codec() == 0 { batch.bytes().clone() } else { Bytes::copy_from_slice(batch.bytes()) })
    }
}

/// Answers the partitions that were left out, and counts and logs their errors.
fn respond(frame: &Frame, left_out: LeftOut) -> TopicProduceResponse {
    let partitions = left_out.partitions.iter().map(|&(index, fault)| {
        let code = fault.map_or(0, |fault| refuse(frame, (left_out.name.as_str(), index), fault));
        PartitionProduceResponse::default().with_index(index).with_error_code(code).with_base_offset(-1)
    });
    TopicProduceResponse::default().with_partition_responses(partitions.collect()).with_name(left_out.name)
}

fn refuse(frame: &Frame, (topic, partition): (&str, i32), fault: MessageFault) -> i16 {
    use MessageFault::{Codec, Crc, Empty, Length, Magic, Nested, TooLarge};
    static THROTTLE: LogThrottle = LogThrottle::new();
    if let Some(left_out) = THROTTLE.allow() {
        let client_id = frame.client_id();
        tracing::warn!(client_id, topic, partition, reason = %fault, left_out, "message set refused");
    }
    let error = match fault {
        Crc => E::CorruptMessage,
        TooLarge => E::MessageTooLarge,
        Length | Magic | Nested | Empty | Codec => E::InvalidRecord,
    };
    errors::told(error, ApiKey::Produce)
}

/// Adds the handler's response, whose topics are in the request's order, to the topics that are marked for it.
fn merged(mut body: Bytes, version: i16, own: Vec<(bool, TopicProduceResponse)>) -> Option<Bytes> {
    let mut response = ProduceResponse::decode(&mut body, version).ok()?;
    let mut handled = std::mem::take(&mut response.responses).into_iter();
    for (is_in_response, mut topic) in own {
        if is_in_response {
            topic.partition_responses.extend(handled.next()?.partition_responses);
        }
        response.responses.push(topic);
    }
    joined(encode(&response, version))
}
