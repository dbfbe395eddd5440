//! The effective settings of a topic or a broker, with their sources, for DescribeConfigs and CreateTopics.

use std::collections::BTreeMap;

use crate::api::ApiSettings;
use crate::log::LogStatus;
use crate::state::configs::Configs;
use crate::types::settings::{BROKER_SETTINGS, Setting, TOPIC_SETTINGS, broker_setting, topic_setting};

/// Kafka's `DescribeConfigsResponse.ConfigSource`.
pub(in crate::api) const DYNAMIC_TOPIC: i8 = 1;
pub(in crate::api) const DYNAMIC_DEFAULT_BROKER: i8 = 3;
pub(in crate::api) const STATIC_BROKER: i8 = 4;
pub(in crate::api) const DEFAULT: i8 = 5;

/// One setting with its effective value.
#[derive(Clone, Debug, PartialEq)]
pub struct Value {
    /// Its name.
    pub name: String,
    /// Its value; None is null.
    pub value: Option<String>,
    /// Where the value comes from.
    pub source: i8,
    /// The setting's definition. None for a setting that is stored but has no effect here.
    pub setting: Option<&'static Setting>,
    /// The name, value and source of every candidate value, in order of precedence, including the effective one.
    pub synonyms: Vec<(String, Option<String>, i8)>,
}

/// Returns all settings of a topic, where `given` holds those that were set explicitly. `of_brokers` returns the values
/// and sources of a broker setting that topics inherit, in order of precedence.
pub fn topic_values<'a>(
    given: &'a BTreeMap<String, String>,
    of_brokers: impl Fn(&str) -> Vec<(String, i8)> + 'a,
) -> impl Iterator<Item = Value> + 'a {
    let one = move |setting: &'static Setting| {
        let default = setting.default.map(str::to_owned);
        let own = given.get(setting.name).map(|value| setting.written(value));
        let mut synonyms = Vec::new();
        synonyms.extend(own.clone().map(|value| (setting.name.to_owned(), Some(value), DYNAMIC_TOPIC)));
        let mut value = own.map(|value| (value, DYNAMIC_TOPIC));
        for (name, unit) in broker_names(setting) {
            for (reported, source) in of_brokers(name) {
                value = value.or_else(|| Some((in_units(&reported, unit), source)));
                synonyms.push((name.to_owned(), Some(reported), source));
            }
        }
        let follows = |name| setting.broker_name.is_some() || synonyms.iter().any(|(known, ..)| known == name);
        if broker_names(setting).first().is_none_or(|(finest, _)| follows(*finest)) {
            synonyms.extend(default_name(setting).map(|(name, default)| (name.to_owned(), default, DEFAULT)));
        }
        let (value, source) = value.map_or((default, DEFAULT), |(value, source)| (Some(value), source));
        Value { name: setting.name.to_owned(), value, source, setting: Some(setting), synonyms }
    };
    let unknown = given.iter().filter(|(name, _)| topic_setting(name).is_none()).map(|(name, value)| Value {
        name: name.clone(),
        value: Some(value.clone()),
        source: DYNAMIC_TOPIC,
        setting: None,
        synonyms: vec![(name.clone(), Some(value.clone()), DYNAMIC_TOPIC)],
    });
    // Kafka 3's settings have no default, and are listed only where they are in use.
    TOPIC_SETTINGS.iter().map(one).filter(|value| value.value.is_some()).chain(unknown)
}

/// Returns the broker settings that a topic setting inherits, finest unit first, each with its conversion factor.
fn broker_names(setting: &Setting) -> Vec<(&'static str, i64)> {
    match setting.name {
        "retention.ms" => {
            vec![("log.retention.ms", 1), ("log.retention.minutes", 60_000), ("log.retention.hours", 3_600_000)]
        }
        "segment.ms" => vec![("log.roll.ms", 1), ("log.roll.hours", 3_600_000)],
        _ => setting.broker_name.map(|name| (name, 1)).into_iter().collect(),
    }
}

/// Returns the broker setting that supplies a topic setting's default, with its own default. As in Kafka, the coarsest
/// unit is listed only after the finest one (`ConfigHelper.configSynonyms`).
fn default_name(setting: &Setting) -> Option<(&'static str, Option<String>)> {
    let coarsest = || broker_names(setting).last().map(|(name, _)| *name);
    let broker = broker_setting(setting.broker_name.or_else(coarsest)?)?;
    Some((broker.name, broker.default.map(str::to_owned)))
}

fn in_units(value: &str, unit: i64) -> String {
    match value.trim().parse::<i64>() {
        Ok(number) if unit > 1 => if number < 0 { -1 } else { number.saturating_mul(unit) }.to_string(),
        _ => value.to_owned(),
    }
}

/// Returns a broker setting's cluster-wide dynamic value, then this node's value unless that is the default.
pub(in crate::api) fn of_brokers(configs: &Configs, settings: &ApiSettings, name: &str) -> Vec<(String, i8)> {
    let default = broker_setting(name).and_then(|setting| setting.default);
    let started = settings.running.read().get(name).filter(|value| Some(value.as_str()) != default).cloned();
    let changed = configs.get(name).map(|value| (value.to_owned(), DYNAMIC_DEFAULT_BROKER));
    changed.into_iter().chain(started.map(|value| (value, STATIC_BROKER))).collect()
}

/// Returns all settings of this broker.
pub(in crate::api) fn broker_values(configs: &Configs, status: &LogStatus, settings: &ApiSettings) -> Vec<Value> {
    let this = status.members.iter().find(|member| member.node_id == status.node_id);
    let chosen = |name: &str| match name {
        "node.id" | "broker.id" => Some(status.node_id.to_string()),
        "broker.rack" => this.and_then(|member| member.rack.clone()),
        "default.replication.factor" => Some(status.members.len().max(1).to_string()),
        _ => settings.running.read().get(name).cloned(),
    };
    let one = |setting: &'static Setting| {
        let name = setting.name.to_owned();
        let default = setting.default.map(str::to_owned);
        let mut synonyms = Vec::new();
        synonyms.extend(configs.get(&name).map(|value| (value.to_owned(), DYNAMIC_DEFAULT_BROKER)));
        synonyms
            .extend(chosen(&name).filter(|value| Some(value) != default.as_ref()).map(|value| (value, STATIC_BROKER)));
        synonyms.extend(default.map(|value| (value, DEFAULT)));
        let (value, source) =
            synonyms.first().cloned().map_or((None, DEFAULT), |(value, source)| (Some(value), source));
        let synonyms = synonyms.into_iter().map(|(value, source)| (name.clone(), Some(value), source)).collect();
        Value { name, value, source, setting: Some(setting), synonyms }
    };
    BROKER_SETTINGS.iter().map(one).collect()
}

/// Returns the settings that were changed for the whole cluster.
pub(in crate::api) fn changed_values(configs: &Configs) -> Vec<Value> {
    let one = |(name, value): (&str, &str)| Value {
        name: name.to_owned(),
        value: Some(value.to_owned()),
        source: DYNAMIC_DEFAULT_BROKER,
        setting: BROKER_SETTINGS.iter().find(|setting| setting.name == name),
        synonyms: vec![(name.to_owned(), Some(value.to_owned()), DYNAMIC_DEFAULT_BROKER)],
    };
    configs.iter().map(one).collect()
}
