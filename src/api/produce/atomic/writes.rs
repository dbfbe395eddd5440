//! Checks the rights and the parts of an atomic write, and builds its batches. They are validated as those of Produce.

use std::sync::Arc;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::ApiKey;

use super::layout::{Grouped, Layout, topics};
use crate::api::metrics::TopicMetrics;
use crate::api::produce::partition::{TopicInfo, locate};
use crate::api::produce::records::Budget;
use crate::api::produce::registry::Admitted;
use crate::api::produce::validate::Rejected;
use crate::api::produce::{dedupe, offload};
use crate::api::rules::access::Access;
use crate::api::{Call, TopicRef};
use crate::state::command::atomic::{OffsetChange, Writes};
use crate::state::command::queue::JobAck;
use crate::state::command::{Batch, FeatureLevel, OffsetWrite};
use crate::state::topics::Topic;
use crate::state::{Machine, offsets_topic};
use crate::types::acl::{Operation, ResourceType};
use crate::types::atomic::{NOT_UPGRADED, PARTS_MAX, REGISTRY_BODY_HASH, WireAck, WireRecord, WireRequest};
use crate::types::records::writer::{Builder, Content, Origin};
use crate::types::{Offset, PartitionId, Refusal, TopicPartition};

/// Kafka's limit for a topic's name. Messages quote no more of one.
const NAME_BYTES_MAX: usize = 249;

/// What the leader is to write.
pub(super) struct Prepared {
    pub writes: Writes,
    pub acks: Vec<JobAck>,
    /// The topic, the bytes and the records of each batch, to be counted once they are written.
    pub produced: Vec<(Arc<TopicMetrics>, u64, u64)>,
}

/// A place in the request, such as `records[3]`.
#[derive(Clone, Copy)]
struct Place(&'static str, usize);

impl Place {
    fn refuse(self, error: E, message: impl std::fmt::Display) -> Rejected {
        Rejected::new(error, format!("{}[{}]: {message}", self.0, self.1))
    }
}

/// Resolves names by one state and one client's rights.
struct Resolver<'a> {
    machine: &'a Machine,
    access: Option<&'a Access>,
}

impl<'a> Resolver<'a> {
    fn topic(&self, place: Place, name: &str, operation: Operation) -> Result<&'a Arc<Topic>, Rejected> {
        let shown = &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
        let denied = |error| match error {
            E::InvalidTopicException => place.refuse(error, offsets_topic::READ_ONLY),
            _ => place.refuse(error, format_args!("no right to {} the topic {shown:?}", operation.name())),
        };
        let topic = TopicRef::Name(name).resolve_for(self.machine, self.access, operation).map_err(denied)?;
        topic.ok_or_else(|| place.refuse(E::UnknownTopicOrPartition, format_args!("there is no topic {shown:?}")))
    }

    fn partition(
        &self,
        place: Place,
        (name, partition): (&str, PartitionId),
        operation: Operation,
    ) -> Result<TopicPartition, Rejected> {
        let of = TopicPartition { topic: self.topic(place, name, operation)?.id, partition };
        self.machine.topics().partition(of).map(|_| of).ok_or_else(|| no_partition(place, name, partition))
    }

    fn check_group(&self, place: Place, group: &str) -> Result<(), Rejected> {
        match self.access.is_none_or(|access| access.allows(Operation::Read, (ResourceType::Group, group))) {
            true => Ok(()),
            false => Err(place.refuse(E::GroupAuthorizationFailed, "no right to Read the group")),
        }
    }

    /// Compares the epoch's text, because only this layer knows the cluster id. Apply compares the epoch again.
    fn ack(&self, (at, given): (usize, &WireAck), cluster_id: &str) -> Result<JobAck, Rejected> {
        let place = Place("acks", at);
        self.check_group(place, &given.group)?;
        if self.machine.feature_level() < FeatureLevel::QUEUES {
            return Err(place.refuse(E::NotEnoughReplicas, NOT_UPGRADED));
        }
        let epoch = self.machine.share_groups().entry(&given.group).map(|group| group.epoch);
        let epoch = epoch.filter(|epoch| epoch.text(cluster_id) == given.epoch);
        let epoch = epoch.ok_or_else(|| refuse_ack(at, Refusal::StaleMemberEpoch))?;
        let of = self.partition(place, (&given.topic, given.partition), Operation::Read)?;
        Ok(JobAck { group: given.group.as_str().into(), epoch, of, offset: given.offset })
    }

    /// Returns the offsets and the conditions.
    fn without_records(&self, request: &WireRequest<'_>) -> Result<Writes, Rejected> {
        let mut writes = Writes::default();
        for (at, given) in request.offsets.0.iter().enumerate() {
            let place = Place("offsets", at);
            self.check_group(place, &given.group)?;
            let of = self.partition(place, (&given.topic, given.partition), Operation::Read)?;
            let (offset, metadata) = (Offset(given.offset), given.metadata.clone());
            let write = OffsetWrite { of, offset, leader_epoch: -1, metadata };
            writes.offsets.push(OffsetChange {
                group: given.group.clone(),
                write,
                expected: given.expected.map(Offset),
            });
        }
        for (at, given) in request.conditions.0.iter().enumerate() {
            let of = self.partition(Place("conditions", at), (&given.topic, given.partition), Operation::Describe)?;
            writes.conditions.push((of, Offset(given.end_offset)));
        }
        Ok(writes)
    }
}

/// Words the refusal of one acknowledgement.
pub(super) fn refuse_ack(at: usize, why: Refusal) -> Rejected {
    let (error, message) = match why {
        Refusal::StaleMemberEpoch => {
            (E::StaleMemberEpoch, "the group has another epoch; close the consumer, and start again")
        }
        Refusal::Overloaded => {
            (E::NotEnoughReplicas, "the queue has too many settled ranges; settle the records between them")
        }
        _ => (E::StaleMemberEpoch, "only a group with katomic.share.acks=atomic has a valid epoch; close the consumer"),
    };
    Place("acks", at).refuse(error, message)
}

fn no_partition(place: Place, topic: &str, partition: PartitionId) -> Rejected {
    place.refuse(E::UnknownTopicOrPartition, format_args!("the topic {topic:?} has no partition {partition}"))
}

/// Returns what the leader is to write.
///
/// # Errors
/// The first part that is refused.
pub(super) fn prepare(call: &Call<'_>, request: &WireRequest<'_>, seed: [u8; 16]) -> Result<Prepared, Rejected> {
    let (records, access) = (&request.records.0[..], call.access(ApiKey::Produce));
    let too_many = || Rejected::new(E::MessageTooLarge, format!("records: at most {PARTS_MAX} partitions are allowed"));
    let names = Some(topics(records)).filter(|names| names.len() <= PARTS_MAX).ok_or_else(too_many)?;
    // A cluster without security settings relays no principal.
    let is_registry = access.is_none() && request.key.as_ref().is_some_and(|(_, body)| *body == REGISTRY_BODY_HASH);
    let cluster_id = if request.acks.0.is_empty() { String::new() } else { call.api.log.cluster_id() };
    let (mut writes, acks, known) = call.api.log.read(|machine| {
        let (resolver, mut counts, mut known) = (Resolver { machine, access: access.as_ref() }, Vec::new(), Vec::new());
        let acks = request.acks.0.iter().enumerate().map(|given| resolver.ack(given, &cluster_id));
        let acks = acks.collect::<Result<_, Rejected>>()?;
        for (at, name) in names {
            let topic = resolver.topic(Place("records", at), name, Operation::Write)?;
            counts.push(topic.partitions.len() as PartitionId);
            let admitted =
                if is_registry { Admitted::All } else { Admitted::of(call, access.as_ref(), machine, topic) };
            known.push(TopicInfo::of(call.api, machine, topic, admitted));
        }
        Ok((Writes { partition_counts: counts, ..resolver.without_records(request)? }, acks, known))
    })?;
    let layout = Layout::of(records, &writes.partition_counts, seed);
    let groups = layout.map(|it| it.batches).filter(|groups| groups.len() <= PARTS_MAX).ok_or_else(too_many)?;
    let codec_bytes = known.iter().map(|topic| topic.build_bytes(call.body.len())).max().unwrap_or(0);
    let now_ms = call.api.log.now().wall_ms;
    writes.batches = offload::if_long(codec_bytes, |budget| {
        let build = |group: &Grouped| build(call, records, (group, &known[group.topic]), now_ms, budget);
        groups.iter().map(build).collect::<Result<_, _>>()
    })?;
    let counted = |(group, batch): (&Grouped, &Batch)| {
        (known[group.topic].metrics.clone(), batch.records_len.into(), group.records.len() as u64)
    };
    let produced = groups.iter().zip(&writes.batches).map(counted).collect();
    Ok(Prepared { writes, acks, produced })
}

fn build(
    call: &Call<'_>,
    records: &[WireRecord<'_>],
    (group, topic): (&Grouped, &TopicInfo),
    now_ms: i64,
    budget: &mut Budget,
) -> Result<Batch, Rejected> {
    let (place, first) = (Place("records", group.records[0]), &records[group.records[0]]);
    // Names the first faulty record if that is known, and otherwise the batch's first.
    let placed = |Rejected { error, message, records: faulty }: Rejected| {
        let one = faulty.into_iter().next().and_then(|(at, why)| Some((*group.records.get(at as usize)?, why)));
        match (one, message) {
            (Some((at, why)), _) => Place("records", at).refuse(error, why),
            (None, Some(why)) => place.refuse(error, why),
            (None, None) => no_partition(place, &first.topic, group.partition),
        }
    };
    let (to, _) = locate(Some(topic), group.partition, 0).map_err(placed)?;
    let (mut builder, timestamp) = (Builder::default(), first.timestamp.unwrap_or(now_ms));
    for record in group.records.iter().map(|at| &records[*at]) {
        let [key, value] = [&record.key, &record.value].map(|bytes| bytes.as_ref().map(|bytes| &*bytes.0));
        let content = Content { key, value, encoded_headers: &record.headers.0 };
        builder.push_after(record.timestamp.unwrap_or(now_ms).saturating_sub(timestamp), content);
    }
    let (size, limit) = (builder.size_bytes(), topic.settings.max_message_bytes);
    if size > limit as usize {
        let why =
            format_args!("its partition's records have {size} bytes, and the topic takes {limit} (max.message.bytes)");
        return Err(place.refuse(E::MessageTooLarge, why));
    }
    let batch = builder.finish(Origin::anonymous(timestamp)).map_err(|why| place.refuse(E::MessageTooLarge, why))?;
    topic.check_replicas(call.api, -1).map_err(placed)?;
    let batch = topic.prepare(call.api, to, batch, now_ms, budget).map_err(placed)?;
    let keys = dedupe::keys(to, &topic.settings, &batch).map_err(placed)?;
    Ok(Batch::new(to, &batch).with_sent_keys(keys.as_ref()))
}
