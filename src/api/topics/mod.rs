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
mod tests {
    use crate::api::resources::faults::MESSAGE_BYTES_MAX;
    use crate::config::limits::TOPIC_NAME_BYTES_MAX;
    use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopicConfig};
    use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
    use kafka_protocol::protocol::Decodable;

    use super::folders::Folders;
    use super::*;
    use crate::api::cluster::metadata::sample;

    fn text(text: &str) -> StrBytes {
        StrBytes::from_string(text.to_owned())
    }

    fn topic(name: &str, partitions: i32, replicas: i16) -> CreatableTopic {
        let topic = CreatableTopic::default().with_name(TopicName(text(name)));
        topic.with_num_partitions(partitions).with_replication_factor(replicas)
    }

    fn planned(topics: Vec<CreatableTopic>) -> Vec<Result<i32, (i16, String)>> {
        let machine = sample::machine(&[("a.b", 1, &[])]);
        let request = CreateTopicsRequest::default().with_topics(topics);
        let plan = plan(&request, &machine, &sample::settings(), &[1, 2, 3], &mut Folders::default().for_request());
        let one = |(_, planned): (TopicName, Result<NewTopic, Fault>)| {
            planned.map(|topic| topic.partitions).map_err(|fault| (fault.code, fault.message))
        };
        plan.into_iter().map(one).collect()
    }

    fn code(topic: CreatableTopic) -> i16 {
        planned(vec![topic]).remove(0).map_or_else(|(code, _)| code, |_| 0)
    }

    fn assigned(partitions: &[(i32, &[i32])]) -> CreatableTopic {
        let one = |(index, brokers): &(i32, &[i32])| {
            let ids = brokers.iter().map(|id| BrokerId(*id)).collect();
            CreatableReplicaAssignment::default().with_partition_index(*index).with_broker_ids(ids)
        };
        topic("x", -1, -1).with_assignments(partitions.iter().map(one).collect())
    }

    fn configured(name: &str, value: Option<&str>) -> CreatableTopic {
        let config = CreatableTopicConfig::default().with_name(text(name)).with_value(value.map(text));
        topic("x", 1, 1).with_configs(vec![config])
    }

    #[test]
    fn topic_names_are_validated_by_kafkas_rules() {
        let long = "x".repeat(TOPIC_NAME_BYTES_MAX);
        for good in ["a", "A-1_b.c", "...", "__consumer_offsets", &long] {
            assert_eq!(check_name(good), Ok(()));
        }
        for bad in ["", ".", "..", "a b", "a/b", "ä", &format!("{long}x")] {
            assert!(check_name(bad).is_err(), "{bad}");
        }
        assert_eq!(code(topic("a_b", 1, 1)), 17, "metrics could not tell it from a.b");
        assert_eq!(code(topic("a.b", 1, 1)), 36);
    }

    #[test]
    fn a_truncated_error_message_frees_its_excess_capacity() {
        let message = fault(ApiKey::CreateTopics, E::InvalidRequest, "x".repeat(32_000)).message;
        assert_eq!(message.len(), MESSAGE_BYTES_MAX);
        assert!(message.capacity() < 2 * MESSAGE_BYTES_MAX, "{} bytes held", message.capacity());
    }

    #[test]
    fn create_topics_defaults_and_bounds_the_partition_count_and_replication_factor() {
        assert_eq!(planned(vec![topic("x", -1, -1)]), [Ok(2)]);
        assert_eq!(planned(vec![topic("x", 7, 3)]), [Ok(7)]);
        assert_eq!(code(topic("x", 0, 1)), 37);
        assert_eq!(code(topic("x", -2, 1)), 37);
        assert_eq!(code(topic("x", 1, 0)), 38);
        assert_eq!(code(topic("x", 1, 4)), 38);
        assert_eq!(code(topic("x", i32::MAX, 1)), 44);
    }

    #[test]
    fn create_topics_limits_the_total_partitions_of_one_request() {
        let half = i32::try_from(PARTITIONS_PER_REQUEST_MAX / 2 + 1).expect("it fits");
        let results = planned(vec![topic("x", half, 1), topic("y", half, 1), topic("z", 1, 1)]);
        let codes: Vec<_> = results.into_iter().map(|result| result.map_err(|(code, _)| code)).collect();
        assert_eq!(codes, [Ok(half), Err(44), Ok(1)]);
    }

    #[test]
    fn create_topics_refuses_incomplete_or_invalid_replica_assignments() {
        assert_eq!(planned(vec![assigned(&[(1, &[1, 2]), (0, &[3])])]), [Ok(2)]);
        assert_eq!(code(assigned(&[(1, &[1])])), 39, "0 is missing");
        assert_eq!(code(assigned(&[(0, &[1]), (0, &[2])])), 39);
        assert_eq!(code(assigned(&[(0, &[9])])), 39);
        assert_eq!(code(assigned(&[(0, &[1, 1])])), 39);
        assert_eq!(code(assigned(&[(0, &[])])), 39);
        assert_eq!(code(assigned(&[(0, &[1])]).with_replication_factor(1)), 42);
    }

    #[test]
    fn create_topics_refuses_bad_settings_with_invalid_config() {
        assert_eq!(code(configured("retention.ms", Some("1000"))), 0);
        assert_eq!(code(configured("retention.ms", Some("soon"))), 40);
        assert_eq!(code(configured("no.such.setting", Some("1"))), 40);
        assert_eq!(code(configured("retention.ms", None)), 40);
        assert_eq!(code(configured("redpanda.remote.read", Some("true"))), 0);
        assert_eq!(code(configured("redpanda.remote.read", Some(&"x".repeat(32_000)))), 40);
    }

    #[test]
    fn create_topics_reports_the_retention_inherited_from_the_broker() {
        let (machine, settings) = (sample::machine(&[]), sample::settings());
        settings.running.write().insert("log.retention.hours".into(), "2".into());
        let request = CreateTopicsRequest::default().with_topics(vec![topic("x", 1, 1)]);
        let plan = plan(&request, &machine, &settings, &[1], &mut Folders::default().for_request());
        let response = created(plan, 1, 7, |name| of_brokers(machine.configs(), &settings, name));
        let configs = response.topics[0].configs.as_ref().expect("v5 tells the settings");
        let retention = configs.iter().find(|config| config.name.as_str() == "retention.ms").expect("it is known");
        assert_eq!((retention.value.clone(), retention.config_source), (Some(text("7200000")), 4));
    }

    #[test]
    fn create_topics_refuses_a_duplicate_name_once_and_accepts_the_other_topics() {
        let results = planned(vec![topic("x", 1, 1), topic("y", 1, 1), topic("x", 1, 1)]);
        assert_eq!(results, [Err((42, "Duplicate topic name.".into())), Ok(1)]);
    }

    #[test]
    fn create_topics_and_delete_topics_responses_round_trip_in_every_version() {
        let machine = sample::machine(&[]);
        let request = CreateTopicsRequest::default().with_topics(vec![
            topic("good", 1, 1).with_configs(configured("retention.ms", Some("5")).configs),
            topic("bad name", 1, 1),
            topic("late", 1, 1),
        ]);
        for version in 2..=7 {
            let plan = plan(&request, &machine, &sample::settings(), &[1], &mut Folders::default().for_request());
            let results = vec![Ok(TopicId([9; 16])), Err(Refusal::TopicAlreadyExists)];
            let refused =
                |topic: &NewTopic, refusal| Fault { code: 36, message: creation_refused(refusal, &topic.name) };
            let response = created(decided(plan, results, refused), 1, version, |_| Vec::new());
            let mut bytes = crate::api::whole(&encode(&response, version));
            let read: CreateTopicsResponse = Decodable::decode(&mut bytes, version).expect("own bytes are read");
            assert_eq!(read.topics.iter().map(|topic| topic.error_code).collect::<Vec<_>>(), [0, 17, 36]);
            assert_eq!(read.topics[2].error_message, Some(text("Topic 'late' already exists.")));
            assert_eq!(read.topics[0].topic_id.is_nil(), version < 7);
            if version >= 5 {
                let configs = read.topics[0].configs.as_ref().expect("v5 tells the settings");
                let retention =
                    configs.iter().find(|config| config.name.as_str() == "retention.ms").expect("it is known");
                assert_eq!((retention.value.clone(), retention.config_source), (Some(text("5")), 1));
                assert_eq!((read.topics[0].num_partitions, read.topics[0].replication_factor), (1, 1));
            }
        }
        for version in 1..=6 {
            let request = DeleteTopicsRequest::default().with_topic_names(vec![TopicName(text("nobody"))]);
            let response = deleted(deletions(&request, &machine, version.min(5)), version);
            let mut bytes = crate::api::whole(&encode(&response, version));
            let read: DeleteTopicsResponse = Decodable::decode(&mut bytes, version).expect("own bytes are read");
            assert_eq!(read.responses[0].error_code, 3);
        }
    }

    #[test]
    fn delete_topics_requires_each_topic_once_by_either_name_or_id() {
        let machine = sample::machine(&[("a", 1, &[]), ("b", 1, &[])]);
        let named = |name: &str| DeleteTopicState::default().with_name(Some(TopicName(text(name))));
        let by_id = |id: u8| DeleteTopicState::default().with_name(None).with_topic_id(Uuid::from_bytes([id; 16]));
        let both = named("a").with_topic_id(Uuid::from_bytes([1; 16]));
        let neither = DeleteTopicState::default().with_name(None);
        let targets = vec![named("a"), by_id(2), by_id(1), named("z"), by_id(9), both, neither];
        // Topic `a` is named twice, so it is not deleted: a client that maps results by name would see only the error.
        let request = DeleteTopicsRequest::default().with_topics(targets);
        let mut codes: Vec<i16> = deletions(&request, &machine, 6)
            .into_iter()
            .map(|one| one.result.err().map_or(0, |fault| fault.code))
            .collect();
        codes.sort_unstable();
        assert_eq!(codes, [0, 3, 42, 42, 42, 42, 100]);
    }

    #[test]
    fn a_new_topic_id_never_starts_with_a_dash_in_base64() {
        for _ in 0..1_000 {
            assert_ne!(fresh_topic_id().0[0] >> 2, 62);
        }
    }
}
