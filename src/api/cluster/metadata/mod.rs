//! Metadata (key 3, versions 0–13).
//!
//! - Brokers, leaders, replicas and epochs come from [`View`]. The controller is the Raft leader.
//! - From v1 a null topic list means all topics; in v0 an empty list does. v2 adds the cluster id. v4 adds
//!   `allow_auto_topic_creation`, which earlier versions imply. v7 adds the leader epoch, which is the Raft term.
//! - v8 adds authorized operations (KIP-430); all are allowed, since there are no ACLs. v11 drops those of the cluster
//!   (KIP-700). v10 adds topic ids (KIP-516), and v12 can request topics by id.
//! - An automatically created topic is created before the response, which then describes it. Kafka instead returns
//!   UNKNOWN_TOPIC_OR_PARTITION and lets the client retry. Kafka's internal topics are never created automatically.
//! - A follower first waits for the leader's next heartbeat, or briefly for a new leader.
//! - `throttle_time_ms` is always 0, since there are no quotas. The top-level error of v13 (KIP-1102) is never set.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{ApiKey, BrokerId, MetadataRequest, MetadataResponse, TopicName};
use kafka_protocol::protocol::{Decodable, StrBytes};
use uuid::Uuid;

use crate::api::errors::told;
use crate::api::resources::faults::check_name;
use crate::api::resources::long_lists::if_many;
use crate::api::resources::replicas::Listing;
use crate::api::resources::{TOPIC_OPERATIONS, fresh_topic_id};
use crate::api::rules::topics::denies_creation;
use crate::api::view::{View, id};
use crate::api::{ApiSettings, Call, Encoded, Malformed, Reply, encode, errors};
use crate::config::limits::PARTITIONS_PER_REQUEST_MAX;
use crate::leader::request::{Caller, Request, Response};
use crate::log::{LogStatus, Member};
use crate::state::command::NewTopic;
use crate::state::topics::Topic;
use crate::state::{Machine, offsets_topic};
use crate::types::acl::REGISTRY_TOPIC;
use crate::types::trees::CollectTree;
use crate::types::{Refusal, TopicId};

/// CREATE, ALTER, DESCRIBE, CLUSTER_ACTION, DESCRIBE_CONFIGS, ALTER_CONFIGS, IDEMPOTENT_WRITE.
pub(super) const CLUSTER_OPERATIONS: i32 = 1 << 5 | 1 << 7 | 1 << 8 | 1 << 9 | 1 << 10 | 1 << 11 | 1 << 12;

/// Kafka's internal topics, which Katomic does not store.
const INTERNAL_TOPICS: [&str; 4] =
    ["__consumer_offsets", "__transaction_state", "__share_group_state", "__cluster_metadata"];

/// A requested topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Wanted {
    Name(TopicName),
    Id(TopicId),
}

/// Answers Metadata.
///
/// # Errors
/// If the request cannot be decoded.
pub fn handle(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: MetadataRequest = call.decode("Metadata")?;
    let version = call.version;
    let Some(wanted) = wanted(&request, version) else {
        return Ok(Reply::now(&all_invalid(&request, version), version));
    };
    let answer = Answer {
        version,
        topic_operations: request.include_topic_authorized_operations,
        cluster_operations: request.include_cluster_authorized_operations,
        wanted,
    };
    let api = call.api.clone();
    let may_create = (version < 4 || request.allow_auto_topic_creation)
        && api.log.read(|machine| api.settings.creates_topics(machine.configs()));
    let (mut folders, mut failed) = (api.folders.for_request(), BTreeMap::new());
    let access = call.access(ApiKey::Metadata);
    let storable = |machine: &Machine| {
        let mut new = answer.to_create(machine, &api.settings);
        new.retain(|topic| {
            if let Some(code) = access.as_ref().and_then(|access| denies_creation(access, &topic.name)) {
                failed.insert(topic.name.clone(), code);
                return false;
            }
            let claimed = folders.claim(machine, &topic.name, topic.partitions);
            claimed.map_err(|(error, _)| failed.insert(topic.name.clone(), told(error, ApiKey::Metadata))).is_ok()
        });
        new
    };
    let new = if may_create { api.log.read(storable) } else { Vec::new() };
    let asks_for_leaders = answer.wanted.as_ref().is_none_or(|wanted| !wanted.is_empty());
    let respond = move |api: &crate::api::Api, failed: &BTreeMap<String, i16>| {
        let status = api.cluster.status();
        let seen = ClusterState::new(api.cluster.view_of(&status), &status);
        let response = |machine: &Machine| answer.response(machine, &seen, &api.settings, failed);
        if answer.wanted.is_none() {
            // Describing all topics is slow. Work on a cheap copy of the state, so that apply is not blocked.
            let machine = api.log.state();
            return if_many(machine.topics().partition_count(), || encode(&response(&machine), version));
        }
        encode(&api.log.read(response), version)
    };
    if new.is_empty() {
        if asks_for_leaders && api.doubts_leader() {
            return Ok(Reply::later(async move {
                api.cluster.confirm_leader().await;
                Ok(respond(&api, &failed))
            }));
        }
        return Ok(Reply::Now(respond(&api, &failed)));
    }
    let names: Vec<String> = new.iter().map(|topic| topic.name.clone()).collect();
    let caller = Arc::clone(call.caller);
    Ok(call.answer(Request::CreateTopics(new), move |response| {
        drop(folders);
        failed.extend(failures(&names, response, version, &caller)?);
        Some(respond(&api, &failed))
    }))
}

/// Returns the requested topics. The inner None means all topics, and the outer None an invalid request.
fn wanted(request: &MetadataRequest, version: i16) -> Option<Option<Vec<Wanted>>> {
    let Some(topics) = request.topics.as_ref().filter(|topics| version > 0 || !topics.is_empty()) else {
        return Some(None);
    };
    let nameless = |topic: &MetadataRequestTopic| topic.name.is_none() || !topic.topic_id.is_nil();
    if version < 12 && topics.iter().any(nameless) {
        return None;
    }
    // As in Kafka, if any topic is requested by id, those requested by name are ignored.
    let by_id = topics.iter().any(|topic| !topic.topic_id.is_nil());
    let mut seen = BTreeSet::new();
    let one = |topic: &MetadataRequestTopic| match (&topic.name, by_id) {
        (Some(name), false) => Some(Wanted::Name(name.clone())),
        (None, false) => None,
        (_, true) => Some(topic.topic_id).filter(|id| !id.is_nil()).map(|id| Wanted::Id(TopicId(*id.as_bytes()))),
    };
    Some(Some(topics.iter().filter_map(one).filter(|wanted| seen.insert(wanted.clone())).collect()))
}

fn all_invalid(request: &MetadataRequest, version: i16) -> MetadataResponse {
    let topics = request.topics.iter().flatten().map(|topic| {
        let out = MetadataResponseTopic::default()
            .with_error_code(told(E::InvalidRequest, ApiKey::Metadata))
            .with_name(Some(topic.name.clone().unwrap_or_default()));
        if version >= 10 { out.with_topic_id(topic.topic_id) } else { out }
    });
    MetadataResponse::default().with_controller_id(BrokerId(-1)).with_topics(topics.collect())
}

/// Returns the error code of each topic whose creation failed, by name. None closes the connection.
fn failures(names: &[String], response: Response, version: i16, caller: &Caller) -> Option<BTreeMap<String, i16>> {
    let code = |refusal| match refusal {
        // A concurrent request created it.
        Refusal::TopicAlreadyExists => None,
        Refusal::InvalidTopic | Refusal::PolicyViolation => {
            Some(errors::code(refusal, ApiKey::Metadata, version, caller))
        }
        // Anything else is reported as retriable.
        _ => Some(told(E::LeaderNotAvailable, ApiKey::Metadata)),
    };
    match response {
        Response::Topics(results) => {
            let refused =
                names.iter().zip(results).filter_map(|(name, result)| Some((name.clone(), code(result.err()?)?)));
            Some(refused.collect_tree())
        }
        Response::Refused(refusal) => {
            Some(names.iter().filter_map(|name| Some((name.clone(), code(refusal)?))).collect_tree())
        }
        _ => None,
    }
}

/// The cluster state that a response is built from.
struct ClusterState {
    view: View,
    listing: Listing,
    caught_up: bool,
}

impl ClusterState {
    fn new(view: View, status: &LogStatus) -> Self {
        Self { listing: Listing::new(&view, status), view, caught_up: status.caught_up }
    }
}

/// The options and topics of a request, from which its response is built.
struct Answer {
    version: i16,
    topic_operations: bool,
    cluster_operations: bool,
    wanted: Option<Vec<Wanted>>,
}

impl Answer {
    /// Returns the topics that are requested by name, do not exist and may be created.
    fn to_create(&self, machine: &Machine, settings: &ApiSettings) -> Vec<NewTopic> {
        let missing = self.wanted.iter().flatten().filter_map(|wanted| match wanted {
            Wanted::Name(name) if machine.topics().readable_named(name).is_none() => Some(name),
            Wanted::Name(_) | Wanted::Id(_) => None,
        });
        let allowed = missing.filter(|name| check_name(name).is_ok() && !INTERNAL_TOPICS.contains(&name.as_str()));
        let partitions = settings.partitions(machine.configs());
        let at_once = PARTITIONS_PER_REQUEST_MAX / usize::try_from(partitions).unwrap_or(1).max(1);
        let new = |name: &TopicName| {
            let (partitions, configs) = match name.as_str() {
                // A schema registry refuses any other shape.
                REGISTRY_TOPIC => (1, vec![("cleanup.policy".to_owned(), "compact".to_owned())]),
                _ => (partitions, Vec::new()),
            };
            NewTopic { id: fresh_topic_id(), name: name.to_string(), partitions, configs }
        };
        allowed.take(at_once.max(1)).map(new).collect()
    }

    fn response(
        &self,
        machine: &Machine,
        seen: &ClusterState,
        settings: &ApiSettings,
        failed: &BTreeMap<String, i16>,
    ) -> MetadataResponse {
        let topics = match &self.wanted {
            None => machine.topics().all_readable().map(|topic| self.topic(topic, machine, seen)).collect(),
            Some(wanted) => wanted.iter().map(|wanted| self.one(wanted, machine, seen, failed)).collect(),
        };
        let mut response = MetadataResponse::default()
            .with_brokers(seen.view.brokers.iter().map(broker).collect())
            .with_cluster_id(Some(StrBytes::from_string(settings.cluster_id.clone())))
            .with_controller_id(seen.view.controller)
            .with_topics(topics);
        if self.cluster_operations && (8..=10).contains(&self.version) {
            response.cluster_authorized_operations = CLUSTER_OPERATIONS;
        }
        response
    }

    fn one(
        &self,
        wanted: &Wanted,
        machine: &Machine,
        seen: &ClusterState,
        failed: &BTreeMap<String, i16>,
    ) -> MetadataResponseTopic {
        let found = match wanted {
            Wanted::Name(name) => machine.topics().readable_named(name),
            Wanted::Id(id) => machine.topics().readable_by_public_id(*id),
        };
        if let Some(topic) = found {
            return self.topic(topic, machine, seen);
        }
        let error = match wanted {
            // This node may have missed the topic's creation while it was down.
            _ if !seen.caught_up => E::LeaderNotAvailable,
            Wanted::Id(_) => E::UnknownTopicId,
            Wanted::Name(name) if check_name(name).is_err() => E::InvalidTopicException,
            Wanted::Name(_) => E::UnknownTopicOrPartition,
        };
        let known_failure = match wanted {
            Wanted::Name(name) => failed.get(name.as_str()).copied(),
            Wanted::Id(_) => None,
        };
        let code = known_failure.unwrap_or_else(|| told(error, ApiKey::Metadata));
        let out = MetadataResponseTopic::default().with_error_code(code);
        match wanted {
            Wanted::Name(name) => out.with_name(Some(name.clone())),
            Wanted::Id(id) => out.with_name(None).with_topic_id(Uuid::from_bytes(id.0)),
        }
    }

    fn topic(&self, topic: &Topic, machine: &Machine, seen: &ClusterState) -> MetadataResponseTopic {
        let (view, replicas) = (&seen.view, seen.listing.of(topic));
        // librdkafka validates its position only if a new epoch arrives together with a leader.
        let (leader, epoch) =
            if topic.is_being_restored() { (BrokerId(-1), -1) } else { (view.leader, view.leader_epoch) };
        let error = if leader.0 < 0 { told(E::LeaderNotAvailable, ApiKey::Metadata) } else { 0 };
        let partition = |index: usize| {
            let out = MetadataResponsePartition::default()
                .with_error_code(error)
                .with_partition_index(i32::try_from(index).expect("partition numbers are i32"))
                .with_leader_id(leader)
                .with_leader_epoch(if self.version >= 7 { epoch } else { -1 })
                .with_replica_nodes(replicas.all.clone())
                .with_isr_nodes(replicas.in_sync.clone());
            if self.version >= 5 { out.with_offline_replicas(replicas.offline.clone()) } else { out }
        };
        let mut out = MetadataResponseTopic::default()
            .with_name(Some(TopicName(StrBytes::from_string(topic.name.clone()))))
            .with_is_internal(self.version >= 1 && topic.id == offsets_topic::ID)
            .with_partitions((0..topic.partitions.len()).map(partition).collect());
        if self.version >= 10 {
            out.topic_id = Uuid::from_bytes(machine.topics().public_id(topic.id).0);
        }
        if self.topic_operations && self.version >= 8 {
            out.topic_authorized_operations = TOPIC_OPERATIONS;
        }
        out
    }
}

/// Rewrites the broker addresses in a forwarded response for this connection's listener. The other node used the
/// listener on which this node connected. Returns None if the response cannot be decoded.
pub(in crate::api) fn addressed(mut answer: Bytes, version: i16, view: &View) -> Option<Encoded> {
    if view.brokers.iter().all(|member| member.listeners.is_empty()) {
        return Some(vec![answer.into()]);
    }
    let mut response = MetadataResponse::decode(&mut answer, version).ok()?;
    for named in &mut response.brokers {
        if let Some(member) = view.brokers.iter().find(|member| id(member.node_id) == named.node_id) {
            *named = broker(member);
        }
    }
    Some(encode(&response, version))
}

/// Converts a member to a broker entry of the response.
pub(in crate::api) fn broker(member: &Member) -> MetadataResponseBroker {
    MetadataResponseBroker::default()
        .with_node_id(id(member.node_id))
        .with_host(StrBytes::from_string(member.host.clone()))
        .with_port(i32::from(member.port))
        .with_rack(member.rack.clone().map(StrBytes::from_string))
}

/// A small cluster for tests of the handlers that read one.
#[cfg(test)]
pub(in crate::api) mod sample {
    use super::*;
    use crate::api::view::KnownTerm;
    use crate::state::command::{Command, Entry};
    use crate::types::{LogIndex, Term};

    pub fn settings() -> ApiSettings {
        ApiSettings {
            cluster_id: "the-cluster".into(),
            auto_create_topics: true,
            default_partitions: 2,
            running: Arc::new(parking_lot::RwLock::new(
                [("num.partitions", "2"), ("transaction.max.timeout.ms", "900000"), ("group.max.size", "50")]
                    .map(|(name, value)| (name.to_owned(), value.to_owned()))
                    .into(),
            )),
            transaction_version: 2,
            rack_aware_reads: false,
            proxy: false,
            fetch_lockstep: true,
            message_max_bytes: 1_048_588,
        }
    }

    /// Returns the clients' view of that status.
    pub fn view(status: &LogStatus) -> View {
        View::new(status, Term(4), &KnownTerm::default(), false)
    }

    /// Returns a status with members 1 to `members`, in which `leader` leads term 5.
    pub fn status(members: u64, leader: Option<u64>) -> LogStatus {
        let member = |node_id: u64| Member {
            node_id,
            host: format!("host-{node_id}"),
            port: 9092,
            rack: (node_id == 1).then(|| "rack-a".to_owned()),
            voter: true,
            in_sync: true,
            ..Member::default()
        };
        LogStatus {
            node_id: 1,
            term: Term(5),
            leader,
            serving: leader == Some(1),
            caught_up: true,
            members: (1..=members).map(member).collect(),
            ..LogStatus::default()
        }
    }

    /// Name, partitions and settings of a topic.
    pub type Sample<'a> = (&'a str, i32, &'a [(&'a str, &'a str)]);

    /// Returns a state with these topics. Every byte of the n-th topic's id is n.
    pub fn machine(topics: &[Sample<'_>]) -> Machine {
        let mut machine = Machine::default();
        let new = topics.iter().enumerate().map(|(at, (name, partitions, configs))| NewTopic {
            id: TopicId([u8::try_from(at + 1).expect("few topics"); 16]),
            name: (*name).to_owned(),
            partitions: *partitions,
            configs: configs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
        });
        let command = Command::CreateTopics(new.collect());
        machine.apply(LogIndex(1), Term(5), &Entry { now_ms: 0, command });
        machine
    }
}

#[cfg(test)]
mod tests;
