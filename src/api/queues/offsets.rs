//! DescribeShareGroupOffsets (key 90), versions 0–1. Version 1 adds the lag (KIP-1226).
//!
//! It needs Describe on the group and on each topic. As in Kafka, an unknown group, topic or queue is no error, and has
//! the start offset −1. A tagged field asks for more (`types/queue_details.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup as Asked;
use kafka_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as GroupResult, DescribeShareGroupOffsetsResponsePartition as QueueResult,
    DescribeShareGroupOffsetsResponseTopic as TopicResult,
};
use kafka_protocol::messages::{
    ApiKey, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use serde::Serialize;

use crate::api::rules::access::Access;
use crate::api::{Call, Malformed, Reply, encode, errors};
use crate::leader::request::Response;
use crate::leader::request::queues::{DescribedShareGroup, QueueRequest, QueueResponse};
use crate::state::Machine;
use crate::state::queues::ShareGroup;
use crate::types::acl::Operation::Describe;
use crate::types::acl::ResourceType;
use crate::types::queue_details::{GroupDetails, QueueDetails, TAG};
use crate::types::{PartitionId, Refusal, TopicId, TopicPartition};

const API: ApiKey = ApiKey::DescribeShareGroupOffsets;

/// Answers DescribeShareGroupOffsets.
pub fn describe(call: Call<'_>) -> Result<Reply, Malformed> {
    let mut request: DescribeShareGroupOffsetsRequest = call.decode("DescribeShareGroupOffsets")?;
    let (version, caller, log, access) =
        (call.version, Arc::clone(call.caller), call.api.log.clone(), call.access(API));
    let mut seen = BTreeSet::new();
    request.groups.retain(|group| seen.insert(group.group_id.clone()));
    let ids = request.groups.iter().map(|group| group.group_id.as_str().into()).collect();
    Ok(call.answer(QueueRequest::Describe(ids).into(), move |response| {
        let (found, refusal) = match response {
            Response::Queue(QueueResponse::Described(found)) => (found, None),
            Response::Refused(refusal) => (vec![None; request.groups.len()], Some(refusal)),
            _ => return None,
        };
        let cluster_id = request.unknown_tagged_fields.contains_key(&TAG).then(|| log.cluster_id());
        let groups = request.groups.iter().zip(&found).map(|(asked, led)| {
            let denied = access.as_ref().and_then(|it| it.denies(Describe, (ResourceType::Group, &asked.group_id)));
            let refusal = refusal.or(asked.group_id.is_empty().then_some(Refusal::InvalidGroupId));
            let code = denied.or_else(|| Some(errors::code(refusal?, API, version, &caller)));
            log.read(|machine| {
                let stored = machine.share_groups().entry(&asked.group_id).map(|it| &**it).filter(|_| code.is_none());
                let (access, cluster_id) = (access.as_ref(), cluster_id.as_deref());
                Group { machine, access, cluster_id, stored, led: led.as_ref() }.result(asked, code)
            })
        });
        Some(encode(&DescribeShareGroupOffsetsResponse::default().with_groups(groups.collect()), version))
    }))
}

/// What one group of the response is made from.
struct Group<'a> {
    machine: &'a Machine,
    access: Option<&'a Access>,
    /// Present if details were asked for.
    cluster_id: Option<&'a str>,
    stored: Option<&'a ShareGroup>,
    led: Option<&'a DescribedShareGroup>,
}

impl Group<'_> {
    fn result(&self, asked: &Asked, code: Option<i16>) -> GroupResult {
        let topics = match asked.topics.as_ref().filter(|_| code.is_none()) {
            Some(named) => named.iter().map(|it| (it.topic_name.as_str(), it.partitions.clone())).collect(),
            None => self.all_topics(),
        };
        let results = topics.iter().map(|(name, partitions)| {
            let denied = self.access.and_then(|access| access.denies(Describe, (ResourceType::Topic, name)));
            let id =
                self.machine.topics().named(name).filter(|_| denied.is_none()).map_or(TopicId::default(), |it| it.id);
            let queues = partitions.iter().map(|at| self.queue(TopicPartition { topic: id, partition: *at }, denied));
            TopicResult::default()
                .with_topic_name(TopicName(StrBytes::from_string((*name).to_owned())))
                .with_topic_id(super::public_id(self.machine.topics(), id))
                .with_partitions(queues.collect())
        });
        let letters_wait = self.led.and_then(|led| led.letters_wait).map(str::to_owned);
        let compacted = topics.iter().filter(|(name, _)| {
            self.machine.topics().named(name).is_some_and(|topic| topic.settings.compact) && self.sees(name)
        });
        let details = self.stored.zip(self.cluster_id).map(|(it, id)| GroupDetails {
            epoch: it.epoch.text(id),
            is_atomic: it.is_atomic(),
            letters_wait,
            compacted_topics: compacted.map(|(name, _)| (*name).to_owned()).collect(),
        });
        GroupResult::default()
            .with_group_id(asked.group_id.clone())
            .with_topics(results.collect())
            .with_error_code(code.unwrap_or(0))
            .with_error_message(code.and_then(errors::reason))
            .with_unknown_tagged_fields(tagged(details))
    }

    fn sees(&self, topic: &str) -> bool {
        self.access.is_none_or(|access| access.sees(Describe, (ResourceType::Topic, topic)))
    }

    /// Returns the visible topics that have queues.
    fn all_topics(&self) -> Vec<(&str, Vec<PartitionId>)> {
        let queues: Vec<_> = self.stored.iter().flat_map(|group| group.queues.keys()).collect();
        let topics = queues.chunk_by(|one, next| one.topic == next.topic).filter_map(|of_topic| {
            let name = self.machine.topics().get(of_topic[0].topic)?.name.as_str();
            self.sees(name).then(|| (name, of_topic.iter().map(|of| of.partition).collect()))
        });
        topics.collect()
    }

    fn queue(&self, of: TopicPartition, denied: Option<i16>) -> QueueResult {
        let queue = self.stored.and_then(|group| group.queue(of));
        let holds = self.led.and_then(|led| led.holds.get(&of)).copied().unwrap_or_default();
        let details = queue.map(|queue| QueueDetails {
            lag: self.machine.share_lag(of, queue),
            locked: holds.locked,
            backing_off: holds.backing_off,
            owed: queue.owed.count(),
        });
        QueueResult::default()
            .with_partition_index(of.partition)
            .with_start_offset(queue.map_or(-1, |queue| queue.start))
            .with_leader_epoch(queue.and(self.machine.applied()).map_or(0, |(_, term)| term.leader_epoch()))
            .with_lag(details.map_or(-1, |details| details.lag as i64))
            .with_error_code(denied.unwrap_or(0))
            .with_error_message(denied.and_then(errors::reason))
            .with_unknown_tagged_fields(tagged(self.cluster_id.and(details)))
    }
}

fn tagged(details: Option<impl Serialize>) -> BTreeMap<i32, Bytes> {
    let json = |details| serde_json::to_vec(&details).expect("the details can be encoded into memory");
    details.map_or_default(|details| [(TAG, json(details).into())].into())
}
