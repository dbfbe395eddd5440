//! AlterConfigs (key 33, versions 0–2) and IncrementalAlterConfigs (key 44, versions 0–1).
//!
//! - AlterConfigs replaces all settings of a resource. IncrementalAlterConfigs (KIP-339) sets and deletes single
//!   settings, and appends to or subtracts from lists.
//! - Topic and group settings can be changed, and so can the cluster-wide broker settings (empty resource name) that
//!   `config::cluster` lists. The settings of a single broker cannot be changed through these APIs.
//! - As in Redpanda, `replication.factor` changes a topic's factor, and stays as it is if AlterConfigs omits it.
//! - Each resource is validated separately. One invalid setting leaves the whole resource unchanged.
//! - The changes of groups are one entry, and all others are another. Either may fail alone.
//! - A list operation starts from the applied value. If two race, the later one overwrites the earlier.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, ApiKey, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
    alter_configs_response, incremental_alter_configs_response,
};
use kafka_protocol::protocol::StrBytes;

use super::groups;
use crate::api::context::decided;
use crate::api::resources::faults::{Fault, NOT_CONTROLLER, check_name, fault};
use crate::api::resources::level::check_level;
use crate::api::resources::{BROKER, GROUP, TOPIC, registry, replicas, tiering};
use crate::api::{Call, Close, Encoded, Malformed, Reply, encode, errors};
use crate::config::cluster;
use crate::config::limits::{ENTRY_METADATA_BYTES_MAX, TOPIC_CONFIGS_MAX};
use crate::leader::request::queues::QueueRequest;
use crate::leader::request::{Request, Response};
use crate::state::command::queue::GroupConfigChange;
use crate::state::command::{ConfigChange, ConfigResource, FeatureLevel};
use crate::state::topics::Topic;
use crate::state::{Machine, offsets_topic};
use crate::types::settings::declared::{self, REPLICATION_FACTOR};
use crate::types::settings::group::GroupDefaults;
use crate::types::settings::names::{self, BROKER_NAMES};
use crate::types::settings::{
    SettingType, broker_setting, check_together, read_topic_config, topic_config_name, topic_setting,
};
use crate::types::trees::CollectTree;

/// Kafka's `AlterConfigOp.OpType`.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// One resource of a request.
struct ResourceParams {
    kind: i8,
    name: StrBytes,
    /// Whether settings that the request does not name are removed.
    replaces: bool,
    /// Name, operation, value.
    operations: Vec<(String, i8, Option<String>)>,
}

/// Settings by name.
type Values = BTreeMap<String, String>;

/// The outcome of validating a request.
#[derive(Default)]
struct Plan {
    /// Each resource, in order, with its error.
    results: Vec<(ResourceParams, Option<Fault>)>,
    /// The changes of topics and of the cluster.
    changes: Vec<ConfigChange>,
    of_groups: Vec<GroupConfigChange>,
    /// About the size of `of_groups` in an entry.
    group_bytes: usize,
}

/// Answers AlterConfigs.
///
/// # Errors
/// If the request cannot be decoded.
pub fn replace(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: AlterConfigsRequest = call.decode("AlterConfigs")?;
    let resources = request.resources.into_iter().map(|resource| {
        let set = |config: kafka_protocol::messages::alter_configs_request::AlterableConfig| {
            (config.name.to_string(), SET, config.value.map(|value| value.to_string()))
        };
        let operations = resource.configs.into_iter().map(set).collect();
        ResourceParams { kind: resource.resource_type, name: resource.resource_name, replaces: true, operations }
    });
    let (requested, version) = (resources.collect(), call.version);
    Ok(alter(call, ApiKey::AlterConfigs, requested, request.validate_only, move |results| {
        let one = |(requested, fault): (ResourceParams, Option<Fault>)| {
            let (code, message) = code_and_message(fault);
            alter_configs_response::AlterConfigsResourceResponse::default()
                .with_error_code(code)
                .with_error_message(message)
                .with_resource_type(requested.kind)
                .with_resource_name(requested.name)
        };
        let responses = results.into_iter().map(one).collect();
        encode(&AlterConfigsResponse::default().with_responses(responses), version)
    }))
}

/// Answers IncrementalAlterConfigs.
///
/// # Errors
/// If the request cannot be decoded.
pub fn change(call: Call<'_>) -> Result<Reply, Malformed> {
    let request: IncrementalAlterConfigsRequest = call.decode("IncrementalAlterConfigs")?;
    let resources = request.resources.into_iter().map(|resource| {
        let one = |config: kafka_protocol::messages::incremental_alter_configs_request::AlterableConfig| {
            (config.name.to_string(), config.config_operation, config.value.map(|value| value.to_string()))
        };
        let operations = resource.configs.into_iter().map(one).collect();
        ResourceParams { kind: resource.resource_type, name: resource.resource_name, replaces: false, operations }
    });
    let (requested, version) = (resources.collect(), call.version);
    Ok(alter(call, ApiKey::IncrementalAlterConfigs, requested, request.validate_only, move |results| {
        let one = |(requested, fault): (ResourceParams, Option<Fault>)| {
            let (code, message) = code_and_message(fault);
            incremental_alter_configs_response::AlterConfigsResourceResponse::default()
                .with_error_code(code)
                .with_error_message(message)
                .with_resource_type(requested.kind)
                .with_resource_name(requested.name)
        };
        let responses = results.into_iter().map(one).collect();
        encode(&IncrementalAlterConfigsResponse::default().with_responses(responses), version)
    }))
}

fn code_and_message(fault: Option<Fault>) -> (i16, Option<StrBytes>) {
    fault.map_or((0, None), |fault| (fault.code, Some(StrBytes::from_string(fault.message))))
}

/// Runs either request. `respond` gets each resource with its error, if any, in request order.
fn alter(
    call: Call<'_>,
    api: ApiKey,
    requested: Vec<ResourceParams>,
    validate_only: bool,
    respond: impl FnOnce(Vec<(ResourceParams, Option<Fault>)>) -> Encoded + Send + 'static,
) -> Reply {
    if let Some(refusal) = call.leadership_refusal() {
        let code = errors::code(refusal, api, call.version, call.caller);
        let fault = Fault { code, message: NOT_CONTROLLER.into() };
        return Reply::Now(respond(requested.into_iter().map(|requested| (requested, Some(fault.clone()))).collect()));
    }
    let of_node = call.api.settings.running.read().clone();
    let members = call.api.cluster.status().members.len();
    let Plan { mut results, changes, of_groups, .. } = plan(requested, api, &call.api.log.state(), &of_node, members);
    if validate_only || changes.is_empty() && of_groups.is_empty() {
        return Reply::Now(respond(results));
    }
    let others = (!changes.is_empty()).then(|| call.submit(Request::AlterConfigs(changes)));
    let groups = (!of_groups.is_empty()).then(|| call.submit(QueueRequest::Configure(of_groups).into()));
    let (caller, version) = (Arc::clone(call.caller), call.version);
    Reply::later(async move {
        for (submitted, is_of_groups) in [(others, false), (groups, true)] {
            let Some(submitted) = submitted else { continue };
            let refusal = match decided(submitted).await? {
                Response::Done => continue,
                Response::Refused(refusal) => refusal,
                _ => return Err(Close::Internal),
            };
            let code = errors::code(refusal, api, version, &caller);
            for (_, fault) in results.iter_mut().filter(|(of, _)| (of.kind == GROUP) == is_of_groups) {
                fault.get_or_insert_with(|| Fault { code, message: refusal.to_string() });
            }
        }
        Ok(respond(results))
    })
}

fn plan(requested: Vec<ResourceParams>, api: ApiKey, machine: &Machine, of_node: &Values, members: usize) -> Plan {
    let mut times: BTreeMap<(i8, StrBytes), usize> = BTreeMap::new();
    for one in &requested {
        *times.entry((one.kind, one.name.clone())).or_default() += 1;
    }
    let (mut plan, defaults) = (Plan::default(), LazyCell::new(|| groups::defaults(machine.configs(), of_node)));
    for requested in requested {
        let planned = if times[&(requested.kind, requested.name.clone())] > 1 {
            Err((E::InvalidRequest, "Each resource must appear at most once.".to_owned()))
        } else if requested.kind == GROUP {
            plan.add_group(&requested, machine, &defaults)
        } else {
            changes(&requested, machine, of_node, members).map(|changes| plan.changes.extend(changes))
        };
        plan.results.push((requested, planned.err().map(|(error, message)| fault(api, error, message))));
    }
    plan
}

impl Plan {
    /// Validates the settings of one group, and adds its changes.
    fn add_group(
        &mut self,
        requested: &ResourceParams,
        machine: &Machine,
        defaults: &GroupDefaults,
    ) -> Result<(), (E, String)> {
        if self.group_bytes > ENTRY_METADATA_BYTES_MAX {
            return Err((E::PolicyViolation, "The request changes too many groups. Split it.".to_owned()));
        }
        let given = groups::given(machine.share_groups(), &requested.name)?;
        let wanted = wanted(requested, if requested.replaces { Values::new() } else { given.clone() }, &given)?;
        let wanted = groups::read(wanted, &given, defaults, machine.feature_level())
            .map_err(|message| (E::InvalidConfig, message))?;
        let group: Arc<str> = requested.name.as_str().into();
        for (name, value) in differences(&given, &wanted) {
            self.group_bytes += group.len() + name.len() + value.as_ref().map_or(0, String::len);
            self.of_groups.push(GroupConfigChange { group: group.clone(), name, value });
        }
        Ok(())
    }
}

/// Validates any other resource and returns its changes. `of_node` holds this node's own settings.
fn changes(
    requested: &ResourceParams,
    machine: &Machine,
    of_node: &Values,
    members: usize,
) -> Result<Vec<ConfigChange>, (E, String)> {
    let name = requested.name.as_str();
    let (resource, given, wanted) = match requested.kind {
        TOPIC => {
            check_name(name).map_err(|message| (E::InvalidTopicException, message))?;
            if machine.topics().is_view(name) {
                return Err((E::InvalidTopicException, offsets_topic::READ_ONLY.into()));
            }
            let unknown = || (E::UnknownTopicOrPartition, format!("The topic '{name}' does not exist."));
            let topic = machine.topics().named(name).ok_or_else(unknown)?;
            let wanted = of_topic(requested, topic, machine, of_node, members)?;
            (ConfigResource::Topic(topic.id), topic.configs.clone(), wanted)
        }
        BROKER if name.is_empty() => {
            let given = machine.configs().iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
            let given: Values = given.collect_tree();
            let wanted = of_cluster(requested, &given, machine, of_node)?;
            (ConfigResource::Broker, given, wanted)
        }
        // A single broker has no dynamic settings, so deleting one is a no-op. `kafka-reassign-partitions.sh` deletes
        // throttle settings this way.
        BROKER if requested.operations.iter().all(|(_, operation, _)| *operation == DELETE) => return Ok(Vec::new()),
        BROKER => {
            let message = "Settings of one broker cannot be changed while it runs; those of all brokers can.";
            return Err((E::InvalidRequest, message.to_owned()));
        }
        other => return Err((E::InvalidRequest, format!("Unsupported resource type: {other}"))),
    };
    let change = |(name, value)| ConfigChange { resource: resource.clone(), name, value };
    Ok(differences(&given, &wanted).into_iter().map(change).collect())
}

/// Returns the settings that change, each with its new value.
fn differences(given: &Values, wanted: &Values) -> Vec<(String, Option<String>)> {
    let names: BTreeSet<&String> = given.keys().chain(wanted.keys()).collect_tree();
    let changed = names.into_iter().filter(|name| given.get(*name) != wanted.get(*name));
    changed.map(|name| (name.clone(), wanted.get(name).cloned())).collect()
}

/// Returns what is stored for a topic after the request.
fn of_topic(
    requested: &ResourceParams,
    topic: &Topic,
    machine: &Machine,
    of_node: &Values,
    members: usize,
) -> Result<Values, (E, String)> {
    let (name, stored, old_factor) = (topic.name.as_str(), &topic.configs, topic.replication_factor());
    let own = declared::settings(stored);
    let mut kept = if requested.replaces { Values::new() } else { own.clone() };
    kept.extend(old_factor.map(|factor| (REPLICATION_FACTOR.to_owned(), factor.to_string())));
    let mut wanted = wanted(requested, kept, stored)?;
    let factor = match wanted.remove(REPLICATION_FACTOR) {
        // A factor stays valid if the cluster shrinks below it.
        Some(value) => replicas::read_factor(&value, members.max(old_factor.unwrap_or(0)))?,
        None => None,
    };
    let spellings = declared::spellings(&wanted);
    // An unchanged value may be one that only an earlier release took. A note's name is never valid.
    let is_kept = |name: &String, value: &String| own.contains_key(name) && stored.get(name) == Some(value);
    for (name, value) in wanted.iter_mut().filter(|(name, value)| !is_kept(name, value)) {
        *value = read_topic_config(name, value).map_err(|message| (E::InvalidConfig, message))?;
    }
    crate::api::resources::mirrors::check_settings(name, &wanted, machine)
        .and_then(|()| registry::check_settings(name, &wanted, machine, of_node))
        .map_err(|message| (E::PolicyViolation, message))?;
    check_together(pairs(&wanted))
        .and_then(|()| check_level(name, &wanted, machine))
        .and_then(|()| tiering::check(name, &wanted, machine, of_node))
        .map_err(|message| (E::InvalidConfig, message))?;
    if machine.feature_level() >= FeatureLevel::DECLARED {
        wanted.extend(spellings);
    }
    wanted.extend(factor.and_then(|factor| replicas::note(name, factor, members, machine)));
    wanted.extend(stored.get(declared::REASSIGNMENT).map(|sum| (declared::REASSIGNMENT.to_owned(), sum.clone())));
    Ok(wanted)
}

/// Returns the cluster-wide settings after the request.
fn of_cluster(
    requested: &ResourceParams,
    given: &Values,
    machine: &Machine,
    of_node: &Values,
) -> Result<Values, (E, String)> {
    let mut wanted = wanted(requested, if requested.replaces { Values::new() } else { given.clone() }, given)?;
    for (name, value) in wanted.iter_mut().filter(|(name, value)| given.get(*name) != Some(value)) {
        *value =
            cluster::read(name, value, machine.feature_level().0).map_err(|message| (E::InvalidRequest, message))?;
    }
    cluster::check_together(pairs(of_node).chain(pairs(&wanted)))
        .map_err(|error| (E::InvalidRequest, error.to_string()))?;
    Ok(wanted)
}

fn pairs(values: &Values) -> impl Iterator<Item = (&str, &str)> {
    values.iter().map(|(name, value)| (name.as_str(), value.as_str()))
}

/// Applies the operations to `wanted`. List operations start from the stored values `given`.
///
/// A tool that sets an alias also deletes the name that DescribeConfigs has listed. The new value then counts.
fn wanted(requested: &ResourceParams, mut wanted: Values, given: &Values) -> Result<Values, (E, String)> {
    let (mut seen, mut set) = (BTreeSet::new(), BTreeSet::new());
    for (typed, operation, value) in &requested.operations {
        let text = value.as_deref().unwrap_or_default();
        let (name, text) = &match requested.kind {
            TOPIC => (topic_config_name(typed), text.to_owned()),
            GROUP => (names::normalized(typed), text.to_owned()),
            _ => names::renamed(BROKER_NAMES, typed, text),
        };
        let value = value.as_ref().map(|_| text);
        // The same happens to the factor if a node of an earlier release has listed it.
        let is_repeated = !seen.insert(typed) && name != REPLICATION_FACTOR;
        if is_repeated || *operation != DELETE && !set.insert(name.clone()) {
            return Err((E::InvalidRequest, "Error due to duplicate config keys".to_owned()));
        }
        if *operation == DELETE {
            if !set.contains(name) {
                wanted.remove(name);
            }
            continue;
        }
        let Some(value) = value else {
            return Err((E::InvalidRequest, format!("Null value not supported for : {name}")));
        };
        let value = match *operation {
            SET => value.clone(),
            APPEND | SUBTRACT => listed(name, *operation == APPEND, value, given)?,
            other => return Err((E::InvalidRequest, format!("Unknown operation type: {other}"))),
        };
        wanted.insert(name.clone(), value);
    }
    if wanted.keys().filter(|name| *name != REPLICATION_FACTOR).count() > TOPIC_CONFIGS_MAX {
        return Err((E::PolicyViolation, format!("More than {TOPIC_CONFIGS_MAX} settings.")));
    }
    Ok(wanted)
}

/// Returns a list setting with the items of `value` appended or removed.
fn listed(name: &str, append: bool, value: &str, given: &Values) -> Result<String, (E, String)> {
    let Some(setting) =
        topic_setting(name).or(broker_setting(name)).filter(|setting| setting.kind == SettingType::List)
    else {
        let what = if append { "APPEND" } else { "SUBTRACT" };
        return Err((E::InvalidConfig, format!("Can't {what} to key {name} because its type is not LIST.")));
    };
    let members = |list: &str| -> Vec<String> {
        list.split(',').map(str::trim).filter(|member| !member.is_empty()).map(str::to_owned).collect()
    };
    let mut now = members(given.get(name).map_or(setting.default.unwrap_or_default(), String::as_str));
    for member in members(value) {
        match append {
            true if !now.contains(&member) => now.push(member),
            true => {}
            false => now.retain(|known| *known != member),
        }
    }
    Ok(now.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::cluster::metadata::sample;

    fn params(kind: i8, name: &str, replaces: bool, operations: &[(&str, i8, Option<&str>)]) -> ResourceParams {
        let own = |(name, operation, value): &(&str, i8, Option<&str>)| {
            ((*name).to_owned(), *operation, value.map(str::to_owned))
        };
        let operations = operations.iter().map(own).collect();
        ResourceParams { kind, name: StrBytes::from_string(name.to_owned()), replaces, operations }
    }

    /// Alters topic `a`, which has three settings. Returns each change as `name=value` or `name`, or the error code.
    fn changed(requested: ResourceParams) -> Result<Vec<String>, i16> {
        let given = [("retention.ms", "5"), ("cleanup.policy", "compact"), ("redpanda.x", "1")];
        let machine = sample::machine(&[("a", 1, &given)]);
        let mut plan = plan(vec![requested], ApiKey::IncrementalAlterConfigs, &machine, &Values::new(), 3);
        let one = |change: ConfigChange| match change.value {
            Some(value) => format!("{}={value}", change.name),
            None => change.name,
        };
        plan.results.remove(0).1.map_or(Ok(plan.changes.into_iter().map(one).collect()), |fault| Err(fault.code))
    }

    #[test]
    fn incremental_alter_configs_changes_only_the_named_settings() {
        let operations = |operations: &[_]| changed(params(TOPIC, "a", false, operations));
        let ok = |changes: &[&str]| Ok(changes.iter().map(|change| (*change).to_owned()).collect());
        assert_eq!(operations(&[("retention.ms", SET, Some("6"))]), ok(&["retention.ms=6"]));
        assert_eq!(operations(&[("retention.ms", SET, Some("5"))]), ok(&[]), "as it is");
        assert_eq!(operations(&[("retention.ms", DELETE, None), ("segment.ms", DELETE, None)]), ok(&["retention.ms"]));
        let append = operations(&[("cleanup.policy", APPEND, Some("delete,compact"))]);
        assert_eq!(append, ok(&["cleanup.policy=compact,delete"]));
        assert_eq!(operations(&[("cleanup.policy", SUBTRACT, Some("compact"))]), ok(&["cleanup.policy="]));
        assert_eq!(operations(&[]), ok(&[]));
    }

    #[test]
    fn a_replication_factor_that_a_release_stored_is_hidden_and_blocks_no_change() {
        let machine = sample::machine(&[("a", 1, &[(REPLICATION_FACTOR, "many")])]);
        assert_eq!(declared::settings(&machine.topics().named("a").unwrap().configs), Values::new());
        let (set, delete) = ((REPLICATION_FACTOR, SET, Some("1")), (REPLICATION_FACTOR, DELETE, None));
        let request = params(TOPIC, "a", false, &[set, ("retention.ms", SET, Some("6")), delete]);
        let changes = changes(&request, &machine, &Values::new(), 3).unwrap();
        let changes: Vec<_> = changes.iter().map(|change| (&*change.name, change.value.as_deref())).collect();
        assert_eq!(changes, [(REPLICATION_FACTOR, None), ("retention.ms", Some("6"))], "and level 0 has no notes");
    }

    #[test]
    fn alter_configs_deletes_the_settings_that_it_omits() {
        let replaced = changed(params(TOPIC, "a", true, &[("retention.ms", SET, Some("6"))]));
        assert_eq!(replaced, Ok(vec!["cleanup.policy".into(), "redpanda.x".into(), "retention.ms=6".into()]));
    }

    #[test]
    fn one_invalid_config_operation_fails_all_changes_to_its_resource() {
        let refused = |operations: &[_]| changed(params(TOPIC, "a", false, operations)).expect_err("it is refused");
        let good = ("segment.ms", SET, Some("7"));
        assert_eq!(refused(&[good, ("retention.ms", SET, Some("soon"))]), 40);
        assert_eq!(refused(&[good, ("no.such.setting", SET, Some("1"))]), 40);
        assert_eq!(refused(&[good, ("retention.ms", APPEND, Some("1"))]), 40);
        assert_eq!(refused(&[good, ("cleanup.policy", APPEND, Some("burn"))]), 40);
        let lags = [("min.compaction.lag.ms", SET, Some("10")), ("max.compaction.lag.ms", SET, Some("5"))];
        assert_eq!(refused(&lags), 40);
        assert_eq!(refused(&[good, good]), 42);
        assert_eq!(refused(&[good, ("retention.ms", SET, None)]), 42);
        assert_eq!(refused(&[good, ("retention.ms", 9, Some("1"))]), 42);
        let names: Vec<String> = (0..TOPIC_CONFIGS_MAX).map(|n| format!("redpanda.{n}")).collect();
        let many: Vec<_> = names.iter().map(|name| (name.as_str(), SET, Some("1"))).collect();
        assert_eq!(refused(&many), 44);
    }

    #[test]
    fn alter_configs_reports_unknown_or_unchangeable_resources_individually() {
        let refused = |kind, name, setting| {
            changed(params(kind, name, false, &[(setting, SET, Some("1"))])).expect_err("it is refused")
        };
        assert_eq!(refused(TOPIC, "nobody", "retention.ms"), 3);
        assert_eq!(refused(TOPIC, "not allowed", "retention.ms"), 17);
        assert_eq!(refused(BROKER, "1", "log.retention.ms"), 42);
        assert_eq!(refused(BROKER, "", "num.partitions"), 42, "at feature level 0");
        assert_eq!(refused(BROKER, "", "max.connections"), 42);
        assert_eq!(refused(BROKER, "", "no.such.setting"), 42);
        assert_eq!(refused(GROUP, "g", "katomic.share.retry.backoff.ms"), 40, "at feature level 0");
        assert_eq!(refused(8, "1", "kafka"), 42);
        assert_eq!(
            changed(params(BROKER, "1", false, &[("leader.replication.throttled.rate", DELETE, None)])),
            Ok(vec![])
        );
        let brokers = changed(params(BROKER, "", false, &[("log.retention.ms", SET, Some("1"))]));
        assert_eq!(brokers, Ok(vec!["log.retention.ms=1".into()]));
        let twice = (0..2).map(|_| params(TOPIC, "a", false, &[("retention.ms", SET, Some("1"))])).collect();
        let plan = plan(twice, ApiKey::AlterConfigs, &sample::machine(&[("a", 1, &[])]), &Values::new(), 3);
        assert!(plan.results.iter().all(|(_, fault)| fault.as_ref().is_some_and(|fault| fault.code == 42)));
    }
}
