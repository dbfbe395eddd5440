//! CreateTopics (key 19, versions 2–7) and DeleteTopics (key 20, versions 1–6).
//!
//! - Each topic's name, counts, assignment and settings are validated separately, in request order. A conflict between
//!   concurrent requests, such as two for one name, is refused when the entry is applied.
//! - Every member replicates every partition, so the replication factor only decides how many Metadata lists. A manual
//!   assignment is validated, and only sets the two counts. The setting `replication.factor` overrides either.
//! - CreateTopics v4 accepts −1 for the default counts (KIP-464). The response adds the topic's settings in v5
//!   (KIP-525) and its id in v7.
//! - DeleteTopics v5 adds error messages, and v6 deletion by id (KIP-516). The schema registry's topic is deleted only
//!   if the request has a tagged field for that.
//! - `timeout_ms` is ignored. The proposal's own deadline is shorter than any practical timeout.

pub mod create_partitions;
pub mod delete_records;
pub mod describe;
pub mod list_offsets;
pub mod reassignments;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(crate) use super::resources::folders;
pub use super::resources::{faults::check_name, fresh_topic_id};
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{
    ApiKey, BrokerId, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::resources::faults::{Fault, NOT_CONTROLLER, fault};
use super::resources::level::check_level;
use super::resources::values::{Value, of_brokers, topic_values};
use super::resources::{registry, replicas, tiering};
use super::{ApiSettings, Call, Malformed, Reply, encode, errors};
use crate::config::limits::{PARTITIONS_PER_REQUEST_MAX, TOPIC_CONFIGS_MAX};
use crate::leader::request::{Request, Response};
use crate::state::command::{FeatureLevel, NewTopic};
use crate::state::topics::PARTITIONS_MAX;
use crate::state::{Machine, offsets_topic};
use crate::types::acl::ERASE_REGISTRY_TAG;
use crate::types::settings::{check_together, declared, read_topic_config, topic_config_name};
use crate::types::trees::CollectTree;
use crate::types::{Refusal, TopicId};
use folders::NewFolders;

// --- CreateTopics ----------------------------------------------------------------------------------

/// Answers CreateTopics.
///
/// # Errors
/// If the request cannot be decoded.
pub fn create(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: CreateTopicsRequest = call.decode("CreateTopics")?;
    let version = call.version;
    if let Some(refusal) = call.leadership_refusal() {
        let code = errors::code(refusal, ApiKey::CreateTopics, version, call.caller);
        let not_here = |topic: CreatableTopic| (topic.name, Err(Fault { code, message: NOT_CONTROLLER.into() }));
        let plan = request.topics.into_iter().map(not_here).collect();
        return Ok(Reply::now(&created(plan, 0, version, |_| Vec::new()), version));
    }
    let members: Vec<u64> = call.api.cluster.status().members.iter().map(|member| member.node_id).collect();
    let mut folders = call.api.folders.for_request();
    let machine = call.api.log.state();
    let plan = plan(&request, &machine, &call.api.settings, &members, &mut folders);
    let configs = machine.configs().clone();
    let new: Vec<NewTopic> = plan.iter().filter_map(|(_, planned)| planned.as_ref().ok().cloned()).collect();
    let settings = Arc::clone(&call.api.settings);
    let answer = move |plan: Plan| {
        let response = created(plan, members.len(), version, |name| of_brokers(&configs, &settings, name));
        encode(&response, version)
    };
    if request.validate_only || new.is_empty() {
        return Ok(Reply::Now(answer(plan)));
    }
    let caller = Arc::clone(call.caller);
    Ok(call.answer(Request::CreateTopics(new), move |response| {
        drop(folders);
        let results = per_topic(response, plan.len())?;
        let refused = |topic: &NewTopic, refusal| Fault {
            code: errors::code(refusal, ApiKey::CreateTopics, version, &caller),
            message: creation_refused(refusal, &topic.name),
        };
        Some(answer(decided(plan, results, refused)))
    }))
}

/// Each topic of a request, in order, with what to create or its error.
type Plan = Vec<(TopicName, Result<NewTopic, Fault>)>;

fn plan(
    request: &CreateTopicsRequest,
    machine: &Machine,
    settings: &ApiSettings,
    members: &[u64],
    folders: &mut NewFolders,
) -> Plan {
    let mut times: BTreeMap<&str, usize> = BTreeMap::new();
    for topic in &request.topics {
        *times.entry(topic.name.as_str()).or_default() += 1;
    }
    let mut seen = BTreeSet::new();
    let existing: usize = machine.topics().iter().map(|topic| topic.partitions.len()).sum();
    let mut wanted = 0;
    let once = request.topics.iter().filter(|topic| seen.insert(topic.name.as_str()));
    let plan_one = |topic: &CreatableTopic| {
        let planned = if times[topic.name.as_str()] > 1 {
            Err(fault(ApiKey::CreateTopics, E::InvalidRequest, "Duplicate topic name."))
        } else {
            plan_one(topic, machine, settings, members).and_then(|new| {
                let total = wanted + new.partitions.unsigned_abs() as usize;
                if total > PARTITIONS_PER_REQUEST_MAX || existing + total > PARTITIONS_MAX {
                    return Err(fault(ApiKey::CreateTopics, E::PolicyViolation, TOO_MANY_PARTITIONS));
                }
                let claimed = folders.claim(machine, &new.name, new.partitions);
                claimed.map_err(|(error, message)| fault(ApiKey::CreateTopics, error, message))?;
                wanted = total;
                Ok(new)
            })
        };
        (topic.name.clone(), planned)
    };
    once.map(plan_one).collect()
}

pub(super) const TOO_MANY_PARTITIONS: &str = "Excessively large number of partitions per request or cluster.";

fn plan_one(
    topic: &CreatableTopic,
    machine: &Machine,
    settings: &ApiSettings,
    members: &[u64],
) -> Result<NewTopic, Fault> {
    let refuse = |error, message: String| Err(fault(ApiKey::CreateTopics, error, message));
    if let Err(message) = check_name(&topic.name) {
        return refuse(E::InvalidTopicException, message);
    }
    if machine.topics().readable_named(&topic.name).is_some() {
        return refuse(E::TopicAlreadyExists, format!("Topic '{}' already exists.", topic.name.as_str()));
    }
    if machine.is_linked_topic(&topic.name) {
        return refuse(E::PolicyViolation, super::resources::mirrors::reserved(&topic.name));
    }
    if let Some(other) = machine.topics().colliding(&topic.name) {
        let name = topic.name.as_str();
        return refuse(
            E::InvalidTopicException,
            format!("Topic '{name}' collides with existing topic: {}", other.name),
        );
    }
    let invalid = |(error, message): (E, String)| fault(ApiKey::CreateTopics, error, message);
    let partitions = match assigned_partitions(topic, members) {
        Some(assigned) => assigned?,
        None if topic.num_partitions == -1 => settings.partitions(machine.configs()),
        None => topic.num_partitions,
    };
    if partitions < 1 {
        return refuse(E::InvalidPartitions, "Number of partitions was set to an invalid non-positive value.".into());
    }
    let assigned = topic.assignments.iter().map(|assignment| assignment.broker_ids.len()).max();
    let mut factor = replicas::check_factor(topic.replication_factor, members.len()).map_err(invalid)?.or(assigned);
    let mut configs = read_configs(topic, machine, settings).map_err(invalid)?;
    if let Some(value) = configs.remove(declared::REPLICATION_FACTOR) {
        factor = replicas::read_factor(&value, members.len()).map_err(invalid)?;
    }
    configs.extend(factor.and_then(|factor| replicas::note(&topic.name, factor, members.len(), machine)));
    Ok(NewTopic { id: fresh_topic_id(), name: topic.name.to_string(), partitions, configs: Vec::from_iter(configs) })
}

/// Validates a topic's settings, and returns them as they are stored.
fn read_configs(
    topic: &CreatableTopic,
    machine: &Machine,
    settings: &ApiSettings,
) -> Result<BTreeMap<String, String>, (E, String)> {
    if topic.configs.len() > TOPIC_CONFIGS_MAX {
        return Err((E::PolicyViolation, format!("More than {TOPIC_CONFIGS_MAX} settings.")));
    }
    let invalid = |message| (E::InvalidConfig, message);
    let (mut given, mut wanted) = (BTreeMap::new(), BTreeMap::new());
    for config in &topic.configs {
        let name = topic_config_name(&config.name);
        let Some(value) = config.value.as_ref().map(ToString::to_string) else {
            return Err(invalid(format!("Null value not supported for topic configs: {name}")));
        };
        wanted.insert(name.clone(), read_topic_config(&name, &value).map_err(invalid)?);
        given.insert(name, value);
    }
    check_together(wanted.iter().map(|(name, value)| (name.as_str(), value.as_str())))
        .and_then(|()| check_level(&topic.name, &wanted, machine))
        .and_then(|()| tiering::check(&topic.name, &wanted, machine, &settings.running.read()))
        .map_err(invalid)?;
    if machine.feature_level() >= FeatureLevel::DECLARED {
        wanted.extend(declared::spellings(&given));
    }
    Ok(wanted)
}

/// Validates a manual assignment and returns its partition count, or None if there is no assignment.
fn assigned_partitions(topic: &CreatableTopic, members: &[u64]) -> Option<Result<i32, Fault>> {
    if topic.assignments.is_empty() {
        return None;
    }
    let refuse = |error, message: String| Some(Err(fault(ApiKey::CreateTopics, error, message)));
    if topic.replication_factor != -1 || topic.num_partitions != -1 {
        let message = "A manual partition assignment was specified, but the number of partitions or the replication factor \
                       was not set to -1.";
        return refuse(E::InvalidRequest, message.into());
    }
    let mut numbers = BTreeSet::new();
    for assignment in &topic.assignments {
        if let Err(message) = check_replicas(&assignment.broker_ids, members) {
            return refuse(E::InvalidReplicaAssignment, message);
        }
        if !numbers.insert(assignment.partition_index) {
            let message =
                format!("Found multiple manual partition assignments for partition {}", assignment.partition_index);
            return refuse(E::InvalidReplicaAssignment, message);
        }
    }
    let count = i32::try_from(numbers.len()).unwrap_or(i32::MAX);
    if numbers.first() != Some(&0) || numbers.last() != Some(&(count - 1)) {
        let message = "partitions should be a consecutive 0-based integer sequence";
        return refuse(E::InvalidReplicaAssignment, message.into());
    }
    Some(Ok(count))
}

pub(super) fn check_replicas(brokers: &[BrokerId], members: &[u64]) -> Result<(), String> {
    if brokers.is_empty() {
        return Err("The manual partition assignment includes an empty replica list.".into());
    }
    let mut seen = BTreeSet::new();
    for broker in brokers.iter().map(|broker| broker.0) {
        if !u64::try_from(broker).is_ok_and(|broker| members.contains(&broker)) {
            return Err(format!(
                "The manual partition assignment includes broker {broker}, but no such broker is registered."
            ));
        }
        if !seen.insert(broker) {
            return Err(format!("The manual partition assignment includes the broker {broker} more than once."));
        }
    }
    Ok(())
}

/// Merges the leader's results into the plan. There is one result for each topic that passed validation.
fn decided(plan: Plan, results: Vec<Result<TopicId, Refusal>>, refused: impl Fn(&NewTopic, Refusal) -> Fault) -> Plan {
    let mut results = results.into_iter();
    let decide = |(name, planned): (TopicName, Result<NewTopic, Fault>)| {
        let planned = planned.and_then(|topic| match results.next() {
            Some(Ok(id)) => Ok(NewTopic { id, ..topic }),
            Some(Err(refusal)) => Err(refused(&topic, refusal)),
            None => Err(refused(&topic, Refusal::FateUnknown)),
        });
        (name, planned)
    };
    plan.into_iter().map(decide).collect()
}

fn creation_refused(refusal: Refusal, name: &str) -> String {
    match refusal {
        Refusal::TopicAlreadyExists => format!("Topic '{name}' already exists."),
        Refusal::InvalidTopic => format!("Topic '{name}' collides with an existing topic"),
        other => other.to_string(),
    }
}

fn created(
    plan: Plan,
    members: usize,
    version: i16,
    of_brokers: impl Fn(&str) -> Vec<(String, i8)>,
) -> CreateTopicsResponse {
    let one = |(name, planned): (TopicName, Result<NewTopic, Fault>)| {
        let out = CreatableTopicResult::default().with_name(name);
        match planned {
            Ok(topic) => created_one(out, &topic, members, version, &of_brokers),
            Err(fault) => out
                .with_error_code(fault.code)
                .with_error_message(Some(StrBytes::from_string(fault.message)))
                .with_configs(Some(Vec::new())),
        }
    };
    CreateTopicsResponse::default().with_topics(plan.into_iter().map(one).collect())
}

fn created_one(
    out: CreatableTopicResult,
    topic: &NewTopic,
    members: usize,
    version: i16,
    of_brokers: &impl Fn(&str) -> Vec<(String, i8)>,
) -> CreatableTopicResult {
    let mut out = out.with_error_message(None);
    if version >= 7 {
        out.topic_id = Uuid::from_bytes(topic.id.0);
    }
    if version >= 5 {
        let configs: BTreeMap<String, String> = topic.configs.iter().cloned().collect_tree();
        let one = |value: Value| {
            CreatableTopicConfigs::default()
                .with_name(StrBytes::from_string(value.name))
                .with_value(value.value.map(StrBytes::from_string))
                .with_config_source(value.source)
        };
        out.num_partitions = topic.partitions;
        out.replication_factor = i16::try_from(declared::factor(&configs).unwrap_or(members)).unwrap_or(i16::MAX);
        out.configs = Some(topic_values(&declared::settings(&configs), of_brokers).map(one).collect());
    }
    out
}

/// Converts the leader's response to one result per topic. None closes the connection.
pub(super) fn per_topic(response: Response, requested: usize) -> Option<Vec<Result<TopicId, Refusal>>> {
    match response {
        Response::Topics(results) => Some(results),
        Response::Refused(refusal) => Some(vec![Err(refusal); requested]),
        _ => None,
    }
}

// --- DeleteTopics ----------------------------------------------------------------------------------

const HAS_KEPT_OFFSETS: &str = "The topic has kept offsets, such as the positions of relays, which would be lost. \
                                Delete their groups first.";

/// A topic to delete, as it is named in the request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    Name(TopicName),
    Id(TopicId),
}

/// One topic of a request: its name if known, its id, and its result.
struct Deletion {
    name: Option<TopicName>,
    id: TopicId,
    result: Result<(), Fault>,
}

/// Answers DeleteTopics.
///
/// # Errors
/// If the request cannot be decoded.
pub fn delete(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: DeleteTopicsRequest = call.decode("DeleteTopics")?;
    let version = call.version;
    let not_leader = call.leadership_refusal();
    let (mut deletions, configs, topics) =
        call.api.log.read(|it| (deletions(&request, it, version), it.configs().clone(), it.topics().clone()));
    for one in deletions.iter_mut().filter(|one| one.result.is_ok()) {
        let name = one.name.as_ref().map_or("", |name| name.as_str());
        let is_kept = !request.unknown_tagged_fields.contains_key(&ERASE_REGISTRY_TAG)
            && call.api.log.read(|machine| registry::is_protected(name, machine, &call.api.settings.running.read()));
        let of_view = topics.is_view(name).then_some(offsets_topic::READ_ONLY);
        let reason = of_view.or(call.api.settings.forbids_deleting(&configs, name));
        let has_kept_offsets = || call.api.log.read(|machine| machine.has_kept_offsets_in(topics.own_id(one.id)));
        let reason = reason.or_else(|| has_kept_offsets().then_some(HAS_KEPT_OFFSETS));
        if let Some(reason) = reason.or(is_kept.then_some(registry::NOT_DELETED)) {
            // Versions before 3 do not know TOPIC_DELETION_DISABLED.
            let error = if version < 3 { E::InvalidRequest } else { E::TopicDeletionDisabled };
            one.result = Err(fault(ApiKey::DeleteTopics, error, reason));
        }
    }
    if let Some(refusal) = not_leader {
        let code = errors::code(refusal, ApiKey::DeleteTopics, version, call.caller);
        for one in &mut deletions {
            one.result = Err(Fault { code, message: NOT_CONTROLLER.into() });
        }
    }
    let ids: Vec<TopicId> =
        deletions.iter().filter(|one| one.result.is_ok()).map(|one| topics.own_id(one.id)).collect();
    if ids.is_empty() {
        return Ok(Reply::now(&deleted(deletions, version), version));
    }
    let caller = Arc::clone(call.caller);
    Ok(call.answer(Request::DeleteTopics(ids), move |response| {
        let mut results = per_topic(response, deletions.len())?.into_iter();
        for one in deletions.iter_mut().filter(|one| one.result.is_ok()) {
            let refusal = results.next().unwrap_or(Err(Refusal::FateUnknown)).err();
            // A concurrent request deleted it. Versions that delete by name do not know UNKNOWN_TOPIC_ID.
            let by_name = |refusal| {
                if version < 6 && refusal == Refusal::UnknownTopicId {
                    Refusal::UnknownTopicOrPartition
                } else {
                    refusal
                }
            };
            if let Some(refusal) = refusal.map(by_name) {
                let code = errors::code(refusal, ApiKey::DeleteTopics, version, &caller);
                one.result = Err(Fault { code, message: refusal.to_string() });
            }
        }
        Some(encode(&deleted(deletions, version), version))
    }))
}

fn deletions(request: &DeleteTopicsRequest, machine: &Machine, version: i16) -> Vec<Deletion> {
    let mut out = Vec::new();
    let refused = |name, id: Uuid, error, message: &str| Deletion {
        name,
        id: TopicId(*id.as_bytes()),
        result: Err(fault(ApiKey::DeleteTopics, error, message)),
    };
    let mut targets = Vec::new();
    if version < 6 {
        targets.extend(request.topic_names.iter().cloned().map(Target::Name));
    }
    for topic in &request.topics {
        match (&topic.name, topic.topic_id.is_nil()) {
            (Some(name), true) => targets.push(Target::Name(name.clone())),
            (None, false) => targets.push(Target::Id(TopicId(*topic.topic_id.as_bytes()))),
            (None, true) => {
                out.push(refused(None, topic.topic_id, E::InvalidRequest, "Neither topic name nor id were specified."));
            }
            (Some(name), false) => {
                let message = "You may not specify both topic name and topic id.";
                out.push(refused(Some(name.clone()), topic.topic_id, E::InvalidRequest, message));
            }
        }
    }
    let find = |target: &Target| match target {
        Target::Name(name) => machine.topics().readable_named(name),
        Target::Id(id) => machine.topics().readable_by_public_id(*id),
    };
    let mut times: BTreeMap<TopicId, usize> = BTreeMap::new();
    targets.iter().filter_map(&find).for_each(|topic| *times.entry(topic.id).or_default() += 1);
    for target in targets {
        let nil = Uuid::nil();
        out.push(match (&target, find(&target)) {
            (_, Some(topic)) if times[&topic.id] > 1 => {
                let name = TopicName(StrBytes::from_string(topic.name.clone()));
                refused(Some(name), nil, E::InvalidRequest, "The topic is named more than once.")
            }
            (_, Some(topic)) => Deletion {
                name: Some(TopicName(StrBytes::from_string(topic.name.clone()))),
                id: machine.topics().public_id(topic.id),
                result: Ok(()),
            },
            (Target::Name(name), None) => {
                let message = "This server does not host this topic-partition.";
                refused(Some(name.clone()), nil, E::UnknownTopicOrPartition, message)
            }
            (Target::Id(id), None) => {
                let message = "This server does not host this topic ID.";
                refused(None, Uuid::from_bytes(id.0), E::UnknownTopicId, message)
            }
        });
    }
    out
}

fn deleted(deletions: Vec<Deletion>, version: i16) -> DeleteTopicsResponse {
    let one = |deletion: Deletion| {
        let mut out = DeletableTopicResult::default().with_name(deletion.name);
        if version >= 6 {
            out.topic_id = Uuid::from_bytes(deletion.id.0);
        }
        if let Err(fault) = deletion.result {
            out.error_code = fault.code;
            out.error_message = (version >= 5).then(|| StrBytes::from_string(fault.message));
        }
        out
    };
    DeleteTopicsResponse::default().with_responses(deletions.into_iter().map(one).collect())
}

#[cfg(test)]
mod tests;
