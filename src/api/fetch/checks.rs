//! Decides which partitions of a fetch may be read: by this node's role, the ACLs and the topics.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::{ApiKey, BrokerId};

use super::redirect::Redirect;
use super::session;
use crate::api::metrics::{self, TopicMetrics};
use crate::api::rules::access::THE_CLUSTER;
use crate::api::view::PartitionRole;
use crate::api::{Api, Call};
use crate::read::sessions::{Checked, FetchContext, Named, TopicKey, Wanted, Watched};
use crate::read::{FetchPartition, Isolation};
use crate::state::Machine;
use crate::state::topics::Topic;
use crate::types::acl::Operation;
use crate::types::{TopicId, TopicPartition};

/// One partition of a fetch.
pub(super) struct PartitionParams {
    pub named: Named,
    pub wanted: Wanted,
    /// The topic's counters, if the topic exists.
    pub metrics: Option<Arc<TopicMetrics>>,
    /// The error that keeps the partition from being read, if any.
    pub refused: Option<E>,
    /// The follower that the consumer should read it from.
    pub redirect: Option<BrokerId>,
}

/// What holds for all partitions of a fetch.
#[derive(Clone, Copy, Hash)]
pub(super) struct Conditions {
    pub role: PartitionRole,
    /// A follower may serve this client.
    pub reads_here: bool,
    pub as_replica: bool,
    pub redirect: Option<Redirect>,
    pub isolation: Isolation,
}

/// Begins watching the session's idle partitions, and adds those to `partitions` that now get an error or a redirect.
pub(super) fn watch(
    call: &Call<'_>,
    session: &FetchContext,
    conditions: Conditions,
    partitions: &mut Vec<(Named, Wanted)>,
) -> Watched {
    let checked = || {
        // A redirect may be called off, so each fetch that has one counts as new.
        let redirect = conditions.redirect.map(|_| std::time::Instant::now());
        let all = (conditions, redirect, call.api.reader.segments().changes().topic_changes());
        Checked {
            rights: (Arc::downgrade(&call.api.security()), Arc::downgrade(&call.api.rules())),
            host: call.caller.host.clone(),
            conditions: BuildHasherDefault::<DefaultHasher>::default().hash_one(all),
            isolation: conditions.isolation,
        }
    };
    Watched::new(session, checked, partitions, |idle| {
        let mut reads = Vec::new();
        let planned = plan(call, idle, conditions, &mut reads);
        let mut reads = reads.into_iter().map(|of| of.partition);
        let one = |it: PartitionParams| {
            (it.named, it.wanted, it.refused.map_or_else(|| reads.next(), |_| None).filter(|_| it.redirect.is_none()))
        };
        planned.into_iter().map(one).collect()
    })
}

/// Appends the idle partitions that changed during the fetch. They passed their checks when it began.
pub(super) fn add_resumed(api: &Api, watched: &mut Watched, partitions: &mut Vec<PartitionParams>) {
    if watched.resumed.is_empty() {
        return;
    }
    api.lockstep.also_fetched(watched.resumed.iter().map(|(_, wanted, of)| (*of, wanted.from)));
    api.log.read(|machine| {
        for (named, wanted, of) in watched.resumed.drain(..) {
            let metrics = machine.topics().readable(of.topic).map(|topic| metrics::of_topic(topic));
            partitions.push(PartitionParams { named, wanted, metrics, refused: None, redirect: None });
        }
    });
}

/// What a fetch needs of a topic. It is a copy, because a fetch may wait for minutes, and holding the topic would force
/// apply to clone it.
#[derive(Clone)]
struct TopicInfo {
    id: TopicId,
    partitions: usize,
    metrics: Arc<TopicMetrics>,
    redirect: Option<BrokerId>,
    /// Its replication factor, if the fetch has a redirect.
    replicas: Option<usize>,
}

impl TopicInfo {
    fn of(topic: &Arc<Topic>, redirect: Option<Redirect>) -> Self {
        let replicas = redirect.and_then(|_| topic.replication_factor());
        let (metrics, redirect) = (metrics::of_topic(topic), redirect.and_then(|redirect| redirect.of(topic)));
        Self { id: topic.id, partitions: topic.partitions.len(), metrics, redirect, replicas }
    }
}

/// Checks each partition, and appends the readable ones to `reads` in order.
pub(super) fn plan(
    call: &Call<'_>,
    requested: Vec<(Named, Wanted)>,
    Conditions { role, reads_here, as_replica, redirect, .. }: Conditions,
    reads: &mut Vec<FetchPartition>,
) -> Vec<PartitionParams> {
    let access = call.access(ApiKey::Fetch);
    // A client that calls itself a replica needs ClusterAction as in Kafka, although it is served as a consumer.
    let may_read = !as_replica || access.as_ref().is_none_or(|it| it.allows(Operation::ClusterAction, THE_CLUSTER));
    let find = |machine: &Machine, key| {
        if !may_read {
            return Err(E::TopicAuthorizationFailed);
        }
        let topic = session::topic_ref(key).resolve_with_view(machine, access.as_ref(), Operation::Read)?;
        // OFFSET_OUT_OF_RANGE would make a consumer of the original give up its position.
        if topic.is_some_and(|topic| topic.is_being_restored()) {
            return Err(E::UnknownTopicOrPartition);
        }
        Ok(topic.map(|topic| TopicInfo::of(topic, redirect)))
    };
    let topics = call.api.log.read(|machine| {
        let mut topics: Vec<Result<Option<TopicInfo>, E>> = Vec::with_capacity(requested.len());
        for (at, ((key, _), _)) in requested.iter().enumerate() {
            // Partitions of one topic are usually adjacent, so reuse the previous lookup.
            let before = at.checked_sub(1).filter(|before| requested[*before].0.0 == *key);
            topics.push(match before {
                Some(before) => topics[before].clone(),
                None => find(machine, key),
            });
        }
        topics
    });
    if let Some(replicas) = topics.iter().flatten().flatten().filter_map(|topic| topic.replicas).min() {
        call.api.reading.state().limit_to(replicas, std::time::Instant::now());
    }
    let decide = |((named, wanted), topic): ((Named, Wanted), Result<Option<TopicInfo>, E>)| {
        let admitted =
            topic.as_ref().map_err(|denied| *denied).and_then(|_| role.admit(wanted.leader_epoch, reads_here));
        let topic = topic.ok().flatten();
        let located = admitted.and_then(|_| {
            // A follower may not have applied the topic's creation yet.
            let follows = matches!(role, PartitionRole::Follows(_));
            locate(topic.as_ref(), &named).map_err(|error| if follows { E::NotLeaderOrFollower } else { error })
        });
        if let Ok(partition) = located {
            reads.push(FetchPartition { partition, from: wanted.from, bytes_max: wanted.bytes_max as usize });
        }
        let redirect = topic.as_ref().and_then(|topic| topic.redirect).filter(|_| located.is_ok());
        PartitionParams { named, wanted, metrics: topic.map(|topic| topic.metrics), refused: located.err(), redirect }
    };
    requested.into_iter().zip(topics).map(decide).collect()
}

/// Returns whether an error makes the fetch return at once. As in Kafka, an unknown topic next to idle ones does not,
/// or its consumers would poll in a busy loop.
pub(super) fn ends_the_wait(error: E) -> bool {
    !matches!(error, E::UnknownTopicOrPartition | E::UnknownTopicId | E::TopicAuthorizationFailed)
}

/// Resolves a partition. Call it only after the role check: a node that has not applied everything may lack the topic.
fn locate(topic: Option<&TopicInfo>, (key, number): &Named) -> Result<TopicPartition, E> {
    let topic = topic.ok_or(match key {
        TopicKey::Name(_) => E::UnknownTopicOrPartition,
        TopicKey::Id(_) => E::UnknownTopicId,
    })?;
    if !usize::try_from(*number).is_ok_and(|index| index < topic.partitions) {
        Err(E::UnknownTopicOrPartition)
    } else {
        Ok(TopicPartition { topic: topic.id, partition: *number })
    }
}
