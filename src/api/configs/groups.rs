//! Describes and validates the settings of one group. As in Kafka, the group need not exist.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError as E;

use crate::api::resources::faults::check_name;
use crate::api::resources::values::{DEFAULT, Value};
use crate::state::command::FeatureLevel;
use crate::state::configs::Configs;
use crate::state::queues::ShareGroups;
use crate::types::settings::group::{DEAD_LETTER_TOPIC, GROUP_SETTINGS, GroupDefaults};
use crate::types::settings::{Setting, broker_setting};

type Values = BTreeMap<String, String>;

/// Kafka's `DescribeConfigsResponse.ConfigSource`.
const DYNAMIC_GROUP: i8 = 8;

/// The longest string that every version of the protocol can carry.
const ID_BYTES_MAX: usize = i16::MAX as usize;

/// Returns the defaults that follow from the cluster's settings and this node's.
pub(super) fn defaults(cluster: &Configs, of_node: &Values) -> GroupDefaults {
    GroupDefaults::new(|name| cluster.get(name).or_else(|| of_node.get(name).map(String::as_str)))
}

/// Returns the settings that were given to a group, or an error if no group can have this id.
pub(super) fn given(groups: &ShareGroups, id: &str) -> Result<Values, (E, String)> {
    if id.is_empty() || id.len() > ID_BYTES_MAX {
        let message = format!("A group's name has 1 to {ID_BYTES_MAX} bytes. Defaults for groups are broker settings.");
        return Err((E::InvalidRequest, message));
    }
    Ok(groups.entry(id).map(|group| group.configs.clone()).unwrap_or_default())
}

/// Returns all settings of a group. `of_brokers` returns a broker setting's values and sources, in order of precedence.
pub(super) fn values(
    given: &Values,
    defaults: &GroupDefaults,
    of_brokers: impl Fn(&str) -> Vec<(String, i8)>,
) -> Vec<Value> {
    let one = |setting: &'static Setting| {
        let name = setting.name.to_owned();
        let mut synonyms = Vec::new();
        synonyms.extend(given.get(&name).map(|value| (name.clone(), Some(value.clone()), DYNAMIC_GROUP)));
        if let Some(broker) = setting.broker_name.and_then(broker_setting) {
            let all = of_brokers(broker.name).into_iter().chain(broker.default.map(|it| (it.to_owned(), DEFAULT)));
            synonyms.extend(all.map(|(value, source)| (broker.name.to_owned(), Some(value), source)));
        }
        let source = synonyms.first().map_or(DEFAULT, |(_, _, source)| *source);
        Value { name, value: Some(defaults.in_effect(setting, given)), source, setting: Some(setting), synonyms }
    };
    GROUP_SETTINGS.iter().map(one).collect()
}

/// Validates the settings `wanted` in place of those `given`, and returns what to store, or a message for the client.
pub(super) fn read(
    mut wanted: Values,
    given: &Values,
    defaults: &GroupDefaults,
    level: FeatureLevel,
) -> Result<Values, String> {
    if !wanted.is_empty() && level < FeatureLevel::QUEUES {
        return Err(format!("Group settings need feature level {}: finish the upgrade first.", FeatureLevel::QUEUES));
    }
    // An unchanged value may lie outside bounds that were narrowed since.
    for (name, value) in wanted.iter_mut().filter(|(name, value)| given.get(*name) != Some(value)) {
        *value = defaults.read(name, value)?;
    }
    if let Some(topic) = wanted.get(DEAD_LETTER_TOPIC).filter(|topic| !topic.is_empty()) {
        check_name(topic).map_err(|message| format!("{DEAD_LETTER_TOPIC}: {message}"))?;
    }
    defaults.check_together(&wanted)?;
    Ok(wanted)
}
