//! CreatePartitions (key 37, versions 0–3).
//!
//! - The count is the topic's new total, and must exceed the current one (INVALID_PARTITIONS). A conflict between
//!   concurrent requests is refused when the entry is applied.
//! - Every member replicates every partition, so a manual assignment only sets the topic's replication factor.
//! - v2 is flexible. v3 allows throttling (KIP-599), but nothing is throttled.
//! - `timeout_ms` is ignored. The proposal's own deadline is shorter than any practical timeout.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::{ApiKey, CreatePartitionsRequest, CreatePartitionsResponse, TopicName};
use kafka_protocol::protocol::StrBytes;

use super::{TOO_MANY_PARTITIONS, check_replicas, per_topic};
use crate::api::context::decided;
use crate::api::resources::faults::{Fault, NOT_CONTROLLER, fault};
use crate::api::resources::{registry, replicas};
use crate::api::{Api, Call, Close, Malformed, Reply, encode, errors};
use crate::config::limits::PARTITIONS_PER_REQUEST_MAX;
use crate::leader::request::{Request, Response};
use crate::state::command::{ConfigChange, NewPartitions};
use crate::state::topics::PARTITIONS_MAX;
use crate::state::{Machine, offsets_topic};
use crate::types::Refusal;

/// Each topic of a request, in order, with its new partition count or its error.
type Plan = Vec<(TopicName, Result<NewPartitions, Fault>)>;

/// Answers CreatePartitions.
///
/// # Errors
/// If the request cannot be decoded.
pub fn handle(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: CreatePartitionsRequest = call.decode("CreatePartitions")?;
    let version = call.version;
    if let Some(refusal) = call.leadership_refusal() {
        let code = errors::code(refusal, ApiKey::CreatePartitions, version, call.caller);
        let not_here = |topic: CreatePartitionsTopic| (topic.name, Err(Fault { code, message: NOT_CONTROLLER.into() }));
        return Ok(Reply::now(&answered(request.topics.into_iter().map(not_here).collect()), version));
    }
    let members: Vec<u64> = call.api.cluster.status().members.iter().map(|member| member.node_id).collect();
    let plan = plan(&request, &call.api.log.state(), &members, call.api);
    let more: Vec<NewPartitions> = plan.iter().filter_map(|(_, planned)| planned.as_ref().ok().copied()).collect();
    if request.validate_only || more.is_empty() {
        return Ok(Reply::now(&answered(plan), version));
    }
    let caller = Arc::clone(call.caller);
    // The factors go first, because a client can repeat the request only until the partitions exist.
    let changes = call.api.log.read(|machine| factor_changes(&request, &plan, machine, members.len()));
    let changed = (!changes.is_empty()).then(|| call.submit(Request::AlterConfigs(changes)));
    let grown = call.submit(Request::CreatePartitions(more));
    Ok(Reply::later(async move {
        let mut response = decided(grown).await?;
        if let Some(changed) = changed
            && let Response::Refused(refusal) = decided(changed).await?
        {
            response = Response::Refused(refusal);
        }
        let mut results = per_topic(response, plan.len()).ok_or(Close::Internal)?.into_iter();
        let decide = |(name, planned): (TopicName, Result<NewPartitions, Fault>)| {
            let planned = planned.and_then(|more| match results.next().unwrap_or(Err(Refusal::FateUnknown)) {
                Ok(_) => Ok(more),
                Err(refusal) => {
                    let code = errors::code(refusal, ApiKey::CreatePartitions, version, &caller);
                    Err(Fault { code, message: refusal.to_string() })
                }
            });
            (name, planned)
        };
        Ok(encode(&answered(plan.into_iter().map(decide).collect()), version))
    }))
}

/// Returns the changes of the replication factor that the valid topics' assignments ask for.
fn factor_changes(
    request: &CreatePartitionsRequest,
    plan: &Plan,
    machine: &Machine,
    members: usize,
) -> Vec<ConfigChange> {
    let changes = request.topics.iter().zip(plan).filter_map(|(asked, (_, planned))| {
        let topic = machine.topics().get(planned.as_ref().ok()?.topic)?;
        let factor = asked.assignments.iter().flatten().map(|assignment| assignment.broker_ids.len()).max()?;
        replicas::change(topic, replicas::note(&topic.name, factor, members, machine)?)
    });
    changes.collect()
}

fn plan(request: &CreatePartitionsRequest, machine: &Machine, members: &[u64], api: &Api) -> Plan {
    let mut times: BTreeMap<&str, usize> = BTreeMap::new();
    for topic in &request.topics {
        *times.entry(topic.name.as_str()).or_default() += 1;
    }
    let existing: usize = machine.topics().iter().map(|topic| topic.partitions.len()).sum();
    let mut wanted = 0;
    let one = |topic: &CreatePartitionsTopic| {
        let planned = if times[topic.name.as_str()] > 1 {
            Err(fault(ApiKey::CreatePartitions, E::InvalidRequest, "Duplicate topic name."))
        } else if topic.count > 1 && registry::is_protected(&topic.name, machine, &api.settings.running.read()) {
            Err(fault(ApiKey::CreatePartitions, E::PolicyViolation, registry::NOT_GROWN))
        } else {
            plan_one(topic, machine, members).and_then(|(more, added)| {
                if wanted + added > PARTITIONS_PER_REQUEST_MAX || existing + wanted + added > PARTITIONS_MAX {
                    return Err(fault(ApiKey::CreatePartitions, E::PolicyViolation, TOO_MANY_PARTITIONS));
                }
                let fits = api.folders.check_length(&topic.name, more.count);
                fits.map_err(|(error, message)| fault(ApiKey::CreatePartitions, error, message))?;
                wanted += added;
                Ok(more)
            })
        };
        (topic.name.clone(), planned)
    };
    request.topics.iter().map(one).collect()
}

/// Validates one topic. Returns its change and the number of added partitions.
fn plan_one(
    topic: &CreatePartitionsTopic,
    machine: &Machine,
    members: &[u64],
) -> Result<(NewPartitions, usize), Fault> {
    let refuse = |error, message: String| Err(fault(ApiKey::CreatePartitions, error, message));
    if machine.topics().is_view(&topic.name) {
        return refuse(E::InvalidTopicException, offsets_topic::READ_ONLY.into());
    }
    let Some(known) = machine.topics().named(&topic.name) else {
        return refuse(E::UnknownTopicOrPartition, "This server does not host this topic-partition.".into());
    };
    let (name, has) = (topic.name.as_str(), known.partitions.len());
    if machine.is_mirror(known.id) {
        return refuse(E::PolicyViolation, crate::api::resources::mirrors::reserved(name));
    }
    let count = usize::try_from(topic.count).unwrap_or(0);
    if count == has {
        return refuse(E::InvalidPartitions, format!("Topic already has {has} partition(s)."));
    }
    if count < has {
        let message =
            format!("The topic {name} currently has {has} partition(s); {} would not be an increase.", topic.count);
        return refuse(E::InvalidPartitions, message);
    }
    let added = count - has;
    if let Some(assignments) = &topic.assignments {
        if assignments.len() != added {
            let message = format!(
                "Attempted to add {added} additional partition(s), but only {} assignment(s) were specified.",
                assignments.len()
            );
            return refuse(E::InvalidReplicaAssignment, message);
        }
        for assignment in assignments {
            if let Err(message) = check_replicas(&assignment.broker_ids, members) {
                return refuse(E::InvalidReplicaAssignment, message);
            }
        }
    }
    Ok((NewPartitions { topic: known.id, count: topic.count }, added))
}

fn answered(plan: Plan) -> CreatePartitionsResponse {
    let one = |(name, planned): (TopicName, Result<NewPartitions, Fault>)| {
        let out = CreatePartitionsTopicResult::default().with_name(name);
        match planned {
            Ok(_) => out.with_error_message(None),
            Err(fault) => {
                out.with_error_code(fault.code).with_error_message(Some(StrBytes::from_string(fault.message)))
            }
        }
    };
    CreatePartitionsResponse::default().with_results(plan.into_iter().map(one).collect())
}
