//! OffsetCommit (key 8, versions 2–9) and OffsetFetch (key 9, versions 1–9): the committed offsets of groups.
//!
//! - OffsetCommit v2–4 carry a retention time, which is ignored as in Kafka. v6 adds the leader epoch and v7 the
//!   instance id (KIP-345). v10 (topic ids) is not served.
//! - In a commit, an unknown partition gets UNKNOWN_TOPIC_OR_PARTITION and the other offsets are committed. Null
//!   metadata is stored as an empty string.
//! - OffsetFetch adds: v2 a null topic list for all committed offsets and a top-level error code, v5 the leader epoch,
//!   v7 require_stable (KIP-447), v8 several groups with a code for each (KIP-709), v9 the member id and epoch, which
//!   only KIP-848 groups check. v10 is not served. Before v8 a group's error is also set in every partition.
//! - A partition that has no committed offset, or does not exist, returns −1 without an error, as in Kafka. The client
//!   then follows `auto.offset.reset`. Metadata is never null: the protocol allows it, but some versions of sarama
//!   cannot decode it.
//! - librdkafka loses its connection in place of NOT_COORDINATOR or COORDINATOR_NOT_AVAILABLE for an OffsetFetch.
//! - All groups of a request are submitted at once, in request order. A repeated group or partition is answered once,
//!   for its first occurrence, so that a small request cannot cause a huge response.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{
    ApiKey, GroupId, OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use tokio::sync::oneshot;

use crate::api::context::{decided, refused as refused_as};
use crate::api::{Call, Close, Malformed, Reply, encode, errors};
use crate::leader::request::habits::GIVES_UP_OFFSET_FETCH;
use crate::leader::request::{Client, FetchedOffset, MemberRef, OffsetCommit, OffsetFetch, Request, Response};
use crate::log::Log;
use crate::state::Machine;
use crate::state::command::OffsetWrite;
use crate::types::{Offset, PartitionId, Refusal, TopicPartition};

/// First OffsetFetch version with a top-level error code.
const FETCH_TOP_LEVEL_CODE: i16 = 2;
/// First OffsetFetch version with several groups.
const FETCH_GROUPS: i16 = 8;
/// The offset returned for a partition without a committed offset.
const NO_OFFSET: i64 = -1;

fn arc(string: &StrBytes) -> Arc<str> {
    Arc::from(&**string)
}

/// Resolves a topic name and partition index, if both exist.
pub(in crate::api) fn locate(machine: &Machine, name: &TopicName, index: PartitionId) -> Option<TopicPartition> {
    let topic = machine.topics().readable_named(name)?;
    topic.partitions.get(usize::try_from(index).ok()?)?;
    Some(TopicPartition { topic: topic.id, partition: index })
}

/// Answers OffsetCommit when its entry is applied.
///
/// # Errors
/// If the request cannot be decoded.
pub fn commit(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: OffsetCommitRequest = call.decode("OffsetCommit")?;
    let (version, caller) = (call.version, Arc::clone(call.caller));
    let not_leader = call.leadership_refusal();
    let found = call.api.log.read(|machine| locate_all(machine, &request.topics));
    let commit = OffsetCommit {
        member: MemberRef {
            group: arc(&request.group_id),
            generation: request.generation_id_or_member_epoch,
            member_id: arc(&request.member_id),
            instance_id: request.group_instance_id.as_ref().map(arc),
        },
        offsets: writes(&request.topics, &found),
    };
    let lockstep = call.api.lockstep.clone();
    lockstep.committing(Client::of(&caller), &commit.offsets);
    let topics = request.topics;
    let respond = move |response| {
        lockstep.committed(tokio::time::Instant::now());
        let code = |refusal| errors::code(refusal, ApiKey::OffsetCommit, version, &caller);
        Some(encode(&commit_response(response, topics, &found, code)?, version))
    };
    Ok(match not_leader {
        Some(refusal) => Call::answer_of(refused_as(refusal), respond),
        None => call.answer(Request::OffsetCommit(commit), respond),
    })
}

/// Resolves every partition of the request, in order. Those that do not exist are None.
fn locate_all(machine: &Machine, topics: &[OffsetCommitRequestTopic]) -> Vec<Option<TopicPartition>> {
    let named = topics.iter().flat_map(|topic| topic.partitions.iter().map(|part| (&topic.name, part.partition_index)));
    named.map(|(name, index)| locate(machine, name, index)).collect()
}

/// Returns the offsets to commit, which are those of existing partitions.
fn writes(topics: &[OffsetCommitRequestTopic], found: &[Option<TopicPartition>]) -> Vec<OffsetWrite> {
    let parts = topics.iter().flat_map(|topic| &topic.partitions).zip(found);
    let write = |(part, of): (&OffsetCommitRequestPartition, &Option<TopicPartition>)| {
        Some(OffsetWrite {
            of: (*of)?,
            offset: Offset(part.committed_offset),
            leader_epoch: part.committed_leader_epoch,
            metadata: part.committed_metadata.as_deref().unwrap_or_default().to_owned(),
        })
    };
    parts.filter_map(write).collect()
}

fn commit_response(
    response: Response,
    topics: Vec<OffsetCommitRequestTopic>,
    found: &[Option<TopicPartition>],
    code: impl Fn(Refusal) -> i16,
) -> Option<OffsetCommitResponse> {
    let known = found.iter().flatten().count();
    // After a transient refusal, do not report partitions as unknown. Only the serving leader can know that, and some
    // clients treat it as final.
    let everywhere = match response {
        Response::Refused(refusal) if refusal.is_of_the_moment() => Some(refusal),
        _ => None,
    };
    let parts = match response {
        Response::Parts(parts) => parts,
        Response::Done => vec![Ok(()); known],
        Response::Refused(refusal) => vec![Err(refusal); known],
        _ => return None,
    };
    let (mut parts, mut found) = (parts.into_iter(), found.iter());
    let mut code_of_next = || match found.next().copied().flatten() {
        None => code(everywhere.unwrap_or(Refusal::UnknownTopicOrPartition)),
        Some(_) => parts.next().expect("the leader answers every offset").map_or_else(&code, |()| 0),
    };
    let mut answered = Vec::with_capacity(topics.len());
    for topic in topics {
        let partition = |index| OffsetCommitResponsePartition::default().with_partition_index(index);
        let partitions = topic.partitions.iter();
        let partitions =
            partitions.map(|part| partition(part.partition_index).with_error_code(code_of_next())).collect();
        answered.push(OffsetCommitResponseTopic::default().with_name(topic.name).with_partitions(partitions));
    }
    Some(OffsetCommitResponse::default().with_topics(answered))
}

/// The topics and partitions requested for one group. None means all.
type RequestedTopics = Option<Vec<(TopicName, Vec<PartitionId>)>>;

/// The member id and epoch of a KIP-848 consumer, if the request carries them.
type MemberIdAndEpoch = Option<(Arc<str>, i32)>;

/// One group of an OffsetFetch that is waiting for the leader.
struct Fetching {
    group: GroupId,
    requested: RequestedTopics,
    /// The requested partitions, in order. Those that do not exist are None.
    found: Vec<Option<TopicPartition>>,
    answer: oneshot::Receiver<Response>,
}

/// One group of the response, independent of the version.
#[derive(Debug, PartialEq)]
struct Fetched {
    group: GroupId,
    code: i16,
    topics: Vec<(TopicName, Vec<Part>)>,
}

/// One partition of the response.
#[derive(Debug, PartialEq)]
struct Part {
    index: PartitionId,
    code: i16,
    offset: i64,
    leader_epoch: i32,
    metadata: String,
}

impl Part {
    fn without_offset(index: PartitionId, code: i16) -> Self {
        Self { index, code, offset: NO_OFFSET, leader_epoch: -1, metadata: String::new() }
    }

    fn of(index: PartitionId, result: Result<Option<FetchedOffset>, Refusal>, code: impl Fn(Refusal) -> i16) -> Self {
        match result {
            Ok(Some(FetchedOffset { offset, leader_epoch, metadata })) => {
                Self { index, code: 0, offset: offset.0, leader_epoch, metadata }
            }
            Ok(None) => Self::without_offset(index, 0),
            Err(refusal) => Self::without_offset(index, code(refusal)),
        }
    }
}

/// Answers OffsetFetch.
///
/// # Errors
/// If the request cannot be decoded.
pub fn fetch(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: OffsetFetchRequest = call.decode("OffsetFetch")?;
    let (version, caller, log) = (call.version, Arc::clone(call.caller), call.api.log.clone());
    let require_stable = request.require_stable;
    let groups = requested_groups(request, version);
    let fetching: Vec<Fetching> = groups
        .into_iter()
        .map(|(group, requested, member)| submit_group(&call, group, requested, (member, require_stable)))
        .collect();
    Ok(Reply::later(async move {
        let code = |refusal| errors::code(refusal, ApiKey::OffsetFetch, version, &caller);
        let mut groups = Vec::with_capacity(fetching.len());
        for Fetching { group, requested, found, answer } in fetching {
            groups.push(fetched(&log, group, requested, &found, decided(answer).await?, code).ok_or(Close::Internal)?);
        }
        if groups.iter().any(|group| is_given_up(group.code)) && caller.has(GIVES_UP_OFFSET_FETCH) {
            return Err(Close::StuckConsumer);
        }
        Ok(encode(&fetch_response(groups, version), version))
    }))
}

/// Returns whether a client that [gives up](GIVES_UP_OFFSET_FETCH) does so after this error code.
fn is_given_up(code: i16) -> bool {
    [ResponseError::NotCoordinator, ResponseError::CoordinatorNotAvailable].iter().any(|error| error.code() == code)
}

/// Returns the groups of a request of any version, without repeats.
fn requested_groups(request: OffsetFetchRequest, version: i16) -> Vec<(GroupId, RequestedTopics, MemberIdAndEpoch)> {
    if version < FETCH_GROUPS {
        let topics = request.topics.map(|topics| once(topics.into_iter().map(|one| (one.name, one.partition_indexes))));
        return vec![(request.group_id, topics, None)];
    }
    let group = |group: OffsetFetchRequestGroup| {
        let topics = group.topics.map(|topics| once(topics.into_iter().map(|one| (one.name, one.partition_indexes))));
        let named = group.member_id.as_ref().filter(|_| group.member_epoch >= 0);
        (group.group_id, topics, named.map(|member_id| (arc(member_id), group.member_epoch)))
    };
    let mut seen = BTreeSet::new();
    request.groups.into_iter().filter(|one| seen.insert(one.group_id.clone())).map(group).collect()
}

/// Removes repeated partitions from a group's topics.
fn once(topics: impl Iterator<Item = (TopicName, Vec<PartitionId>)>) -> Vec<(TopicName, Vec<PartitionId>)> {
    let mut seen: BTreeMap<TopicName, BTreeSet<PartitionId>> = BTreeMap::new();
    let one = |(name, mut indexes): (TopicName, Vec<PartitionId>)| {
        let seen = seen.entry(name.clone()).or_default();
        indexes.retain(|index| seen.insert(*index));
        (name, indexes)
    };
    topics.map(one).collect()
}

fn submit_group(
    call: &Call<'_>,
    group: GroupId,
    requested: RequestedTopics,
    (member, require_stable): (MemberIdAndEpoch, bool),
) -> Fetching {
    let not_leader = call.leadership_refusal();
    let locate_requested = |machine: &Machine| {
        let named =
            requested.iter().flatten().flat_map(|(name, indexes)| indexes.iter().map(move |index| (name, *index)));
        named.map(|(name, index)| locate(machine, name, index)).collect::<Vec<_>>()
    };
    let found = call.api.log.read(locate_requested);
    let partitions = requested.as_ref().map(|_| found.iter().copied().flatten().collect());
    let fetch = OffsetFetch { group: arc(&group), partitions, require_stable, member };
    // A follower may not have applied the topic yet. It would return "no offset", and the consumer would reset.
    let answer = not_leader.map_or_else(|| call.submit(Request::OffsetFetch(fetch)), refused_as);
    Fetching { group, requested, found, answer }
}

/// Builds one group's result. Returns None for a response of another request.
fn fetched(
    log: &Log,
    group: GroupId,
    requested: RequestedTopics,
    found: &[Option<TopicPartition>],
    response: Response,
    code: impl Fn(Refusal) -> i16,
) -> Option<Fetched> {
    match response {
        Response::Offsets(offsets) => {
            let topics = match requested {
                Some(requested) => requested_offsets(requested, found, offsets, code),
                None => log.read(|machine| all_offsets(machine, offsets, code)),
            };
            Some(Fetched { group, code: 0, topics })
        }
        Response::Refused(refusal) => Some(refused(group, requested, code(refusal))),
        _ => None,
    }
}

/// Returns the results of the requested partitions, in request order.
fn requested_offsets(
    requested: Vec<(TopicName, Vec<PartitionId>)>,
    found: &[Option<TopicPartition>],
    offsets: Vec<(TopicPartition, Result<Option<FetchedOffset>, Refusal>)>,
    code: impl Fn(Refusal) -> i16,
) -> Vec<(TopicName, Vec<Part>)> {
    let (mut offsets, mut found) = (offsets.into_iter(), found.iter());
    let mut part = |index: PartitionId| match found.next().copied().flatten() {
        None => Part::without_offset(index, 0),
        Some(_) => {
            let (_, result) = offsets.next().expect("the leader answers every partition asked for");
            Part::of(index, result, &code)
        }
    };
    requested.into_iter().map(|(name, indexes)| (name, indexes.into_iter().map(&mut part).collect())).collect()
}

/// Returns all offsets of a group by topic name. Offsets of a topic that was deleted meanwhile are skipped.
fn all_offsets(
    machine: &Machine,
    offsets: Vec<(TopicPartition, Result<Option<FetchedOffset>, Refusal>)>,
    code: impl Fn(Refusal) -> i16,
) -> Vec<(TopicName, Vec<Part>)> {
    let mut topics: Vec<(TopicName, Vec<Part>)> = Vec::new();
    let mut last = None;
    for (of, result) in offsets {
        let Some(topic) = machine.topics().readable(of.topic) else { continue };
        // The offsets are sorted by topic, so a topic's partitions are adjacent.
        if last != Some(of.topic) {
            topics.push((TopicName(StrBytes::from_string(topic.name.clone())), Vec::new()));
            last = Some(of.topic);
        }
        if let Some((_, parts)) = topics.last_mut() {
            parts.push(Part::of(of.partition, result, &code));
        }
    }
    topics
}

/// Builds the result of a refused group. Each partition carries the code too, because v1 has no top-level code.
fn refused(group: GroupId, requested: RequestedTopics, code: i16) -> Fetched {
    let part = |index| Part::without_offset(index, code);
    let topic = |(name, indexes): (TopicName, Vec<PartitionId>)| (name, indexes.into_iter().map(part).collect());
    Fetched { group, code, topics: requested.into_iter().flatten().map(topic).collect() }
}

fn fetch_response(groups: Vec<Fetched>, version: i16) -> OffsetFetchResponse {
    let answer = OffsetFetchResponse::default();
    if version >= FETCH_GROUPS {
        return answer.with_groups(groups.into_iter().map(group_response).collect());
    }
    let Some(Fetched { code, topics, .. }) = groups.into_iter().next() else { return answer };
    // Unlike Kafka, keep the partitions and their codes. aiokafka and kafka-python check only those, and would read a
    // follower's refusal as "no offset committed".
    let answer = if version >= FETCH_TOP_LEVEL_CODE { answer.with_error_code(code) } else { answer };
    let partition = |part: Part| {
        let answer = OffsetFetchResponsePartition::default()
            .with_partition_index(part.index)
            .with_committed_offset(part.offset)
            .with_metadata(Some(StrBytes::from_string(part.metadata)))
            .with_error_code(part.code);
        if version >= 5 { answer.with_committed_leader_epoch(part.leader_epoch) } else { answer }
    };
    let topic = |(name, parts): (TopicName, Vec<Part>)| {
        let partitions = parts.into_iter().map(partition).collect();
        OffsetFetchResponseTopic::default().with_name(name).with_partitions(partitions)
    };
    answer.with_topics(topics.into_iter().map(topic).collect())
}

fn group_response(fetched: Fetched) -> OffsetFetchResponseGroup {
    let answer = OffsetFetchResponseGroup::default().with_group_id(fetched.group).with_error_code(fetched.code);
    if fetched.code != 0 {
        return answer;
    }
    let partition = |part: Part| {
        OffsetFetchResponsePartitions::default()
            .with_partition_index(part.index)
            .with_committed_offset(part.offset)
            .with_committed_leader_epoch(part.leader_epoch)
            .with_metadata(Some(StrBytes::from_string(part.metadata)))
            .with_error_code(part.code)
    };
    let topic = |(name, parts): (TopicName, Vec<Part>)| {
        let partitions = parts.into_iter().map(partition).collect();
        OffsetFetchResponseTopics::default().with_name(name).with_partitions(partitions)
    };
    answer.with_topics(fetched.topics.into_iter().map(topic).collect())
}

#[cfg(test)]
mod tests;
