//! ListOffsets v0, which returns a list of offsets in descending order, up to a count that the client chooses.
//!
//! - Kafka lists the log's end and the start of every segment, and compares a time with the segments' files. Here the
//!   list has the offset that v1 finds, or the log's end if no record is that late, and then the log's start.
//! - A request may name a partition twice, to get both ends. v1 forbids that, so the ends, the starts and the times
//!   each take a request of their own. Two different times for one partition get INVALID_REQUEST.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest, ListOffsetsResponse, TopicName};
use kafka_protocol::protocol::Decodable;

use super::OldRequest;
use super::layouts::{Topics, take_topics};
use crate::api::pieces::Pieces;
use crate::api::reply::{finished, joined};
use crate::api::{Close, Encoded, Fault, Frame, Reply};

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// The timestamp that each of the three requests has for a query, if the query needs that request. The end comes before
/// the search, so that it is not past a matching record that arrives between the two.
const LOOKUPS: [fn(&Query) -> Option<i64>; 3] = [
    |query| (query.timestamp >= LATEST).then_some(LATEST),
    |query| (!matches!(query.timestamp, LATEST | EARLIEST)).then_some(query.timestamp),
    |query| (query.timestamp == EARLIEST || query.count > 1).then_some(EARLIEST),
];

struct Query {
    partition: i32,
    timestamp: i64,
    count: i32,
}

/// The error code and the offset, by topic, and then by partition and index in [`LOOKUPS`].
type Found = BTreeMap<TopicName, BTreeMap<(i32, usize), (i16, i64)>>;

pub(super) fn serve(old: &OldRequest<'_>, mut send: impl FnMut(Frame) -> Result<Reply, Fault>) -> Result<Reply, Fault> {
    let (mut body, version) = (old.body.clone(), old.target);
    let replica = BrokerId(body.try_get_i32().map_err(|_| old.malformed())?);
    let topics = take_topics(&mut body, |body| {
        let (partition, timestamp) = (body.try_get_i32().ok()?, body.try_get_i64().ok()?);
        Some(Query { partition, timestamp, count: body.try_get_i32().ok()? })
    });
    let (topics, mut replies) = (topics.ok_or_else(|| old.malformed())?, Vec::new());
    for (at, lookup) in LOOKUPS.into_iter().enumerate() {
        let request = request_for(&topics, lookup).with_replica_id(replica);
        if !request.topics.is_empty() {
            replies.push((at, send(old.with_request(&request)?)?));
        }
    }
    Ok(Reply::later(async move {
        let mut found = Found::new();
        for (at, reply) in replies {
            let mut body = joined(finished(reply).await?).ok_or(Close::Internal)?;
            for topic in ListOffsetsResponse::decode(&mut body, version).map_err(|_| Close::Internal)?.topics {
                let results = topic.partitions.iter().map(|it| ((it.partition_index, at), (it.error_code, it.offset)));
                found.entry(topic.name).or_default().extend(results);
            }
        }
        respond(&topics, &found).ok_or(Close::Internal)
    }))
}

fn request_for(topics: &Topics<Query>, lookup: fn(&Query) -> Option<i64>) -> ListOffsetsRequest {
    let mut wanted: BTreeMap<&TopicName, BTreeSet<(i32, i64)>> = BTreeMap::new();
    for (name, queries) in topics {
        wanted.entry(name).or_default().extend(queries.iter().filter_map(|it| Some((it.partition, lookup(it)?))));
    }
    let partition = |(index, time)| ListOffsetsPartition::default().with_partition_index(index).with_timestamp(time);
    let topics = wanted.into_iter().filter(|(_, parts)| !parts.is_empty()).map(|(name, parts)| {
        ListOffsetsTopic::default().with_name(name.clone()).with_partitions(parts.into_iter().map(partition).collect())
    });
    ListOffsetsRequest::default().with_topics(topics.collect())
}

fn respond(topics: &Topics<Query>, found: &Found) -> Option<Encoded> {
    let mut out = Pieces::new(false);
    out.count(topics.len());
    for (name, queries) in topics {
        let of_topic = found.get(name);
        out.string(name);
        out.count(queries.len());
        for query in queries {
            let result = |at: usize| match LOOKUPS[at](query) {
                Some(_) => of_topic?.get(&(query.partition, at)).copied(),
                None => Some((0, -1)),
            };
            let (end, searched, start) = (result(0)?, result(1)?, result(2)?);
            let error = [end.0, searched.0, start.0].into_iter().find(|code| *code != 0);
            let first = if searched.1 >= 0 { searched.1 } else { end.1 };
            let mut offsets = vec![first.max(start.1), start.1];
            offsets.dedup();
            offsets.truncate(if error.is_some() { 0 } else { usize::try_from(query.count).unwrap_or(0) });
            out.head.put_i32(query.partition);
            out.head.put_i16(error.unwrap_or(0));
            out.array(offsets.into_iter(), |out, offset| out.head.put_i64(offset));
        }
    }
    Some(out.finish())
}
