//! Decides which settings a mirror takes from its topic. Each other one that the source has changed is named.

use std::collections::BTreeMap;

use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;

use super::source::shortened;
use crate::state::Machine;
use crate::state::command::FeatureLevel;
use crate::state::link::COPIED_SETTINGS;
use crate::types::settings::declared::REPLICAS;
use crate::types::settings::names::{Accepted, OFF, TOPIC_NAMES, meaning};
use crate::types::settings::{Setting, SettingType, TXN_ORDER, Valid, check_together, topic_setting};
use crate::types::trees::CollectTree;

/// Kafka's `ConfigSource.DYNAMIC_TOPIC_CONFIG` and `DEFAULT_CONFIG`.
const OF_TOPIC: i8 = 1;
const BY_DEFAULT: i8 = 5;
const UNLIMITED: &str = "9223372036854775807";
const DIFFERENCE: &str = "message.timestamp.difference.max.ms";
/// How the names of the settings for tiered storage begin. They depend on this cluster's disks and store.
const TIERING: [&str; 4] = ["local.retention.", "redpanda.", "remote.", "retention.local."];

/// What becomes of a topic's settings.
#[derive(Default)]
pub(super) struct Followed {
    /// The values to set. They include all of [`COPIED_SETTINGS`], in case the mirror is deleted meanwhile.
    pub configs: Vec<(String, String)>,
    /// Whether the mirror lacks any of them.
    pub is_changed: bool,
    /// The settings that differ here, each with the reason.
    pub left: Vec<(String, String)>,
}

/// Compares a topic's settings and replication factor with those of its mirror, which need not exist yet.
///
/// # Errors
/// If a value that decides which records stay is not understood.
pub(super) fn follow(
    machine: &Machine,
    described: &DescribeConfigsResult,
    factor: Option<usize>,
) -> Result<Followed, String> {
    let new = machine.topic_with(BTreeMap::new());
    let mirror = machine.topics().named(&described.resource_name).map_or(&new, |mirror| mirror);
    let (mut followed, values) = (Followed::default(), values(described));
    for (&name, &(given, origin)) in &values {
        let mut leave = |why: &str| followed.left.push((shortened(&format!("{name}={given}")), why.to_owned()));
        let Some(setting) = topic_setting(name).filter(|setting| why_not_copied(setting).is_none()) else {
            why_named(name, given, origin).inspect(|why| leave(why));
            continue;
        };
        let value = match (setting.read(given), nearest(setting, given)) {
            (Ok(value), _) => value,
            (Err(_), Some(value)) => {
                leave(&format!("it is {value} here, the nearest valid value"));
                value
            }
            (Err(why), None) if name == "cleanup.policy" || name.starts_with("retention.") => return Err(why),
            (Err(_), None) => {
                leave("that value is not valid here");
                continue;
            }
        };
        let own = mirror.configs.get(name);
        let of_link = machine.moves.link.settings.get(&mirror.id).and_then(|set| set.get(name));
        let is_due = match own {
            _ if COPIED_SETTINGS.contains(&name) => own != Some(&value),
            Some(own) if *own == value => machine.feature_level() >= FeatureLevel::MOVES && of_link != Some(own),
            Some(own) if of_link != Some(own) => {
                leave(&format!("the mirror has its own value, {own}"));
                false
            }
            Some(_) => true,
            // The defaults of these also depend on the node, or on another setting.
            None if name == TXN_ORDER || name.starts_with("message.timestamp.") && values.contains_key(DIFFERENCE) => {
                true
            }
            None => mirror.config(name).or(setting.default) != Some(&value),
        };
        if !is_due && !COPIED_SETTINGS.contains(&name) {
            continue;
        }
        let others = mirror.configs.iter().chain(followed.configs.iter().map(|(name, value)| (name, value)));
        match check_together(others.map(|(name, value)| (&**name, &**value)).chain([(name, &*value)])) {
            Err(why) if name.starts_with("katomic.") => leave(why.trim_end_matches('.')),
            _ => {
                followed.configs.push((name.to_owned(), value));
                followed.is_changed |= is_due;
            }
        }
    }
    // A factor that a client has given to the mirror stays.
    let of_link = machine.moves.link.settings.get(&mirror.id).and_then(|set| set.get(REPLICAS));
    let follows = machine.feature_level() >= FeatureLevel::DECLARED && mirror.configs.get(REPLICAS) == of_link;
    if let Some(factor) = factor.filter(|_| follows && factor != mirror.replication_factor()) {
        followed.configs.push((REPLICAS.to_owned(), factor.to_string()));
        followed.is_changed = true;
    }
    Ok(followed)
}

/// Returns the value in effect of each setting, and where it comes from.
fn values(described: &DescribeConfigsResult) -> BTreeMap<&str, (&str, i8)> {
    let given = described.configs.iter().filter_map(|it| Some((&*it.name, (it.value.as_deref()?, it.config_source))));
    let mut values: BTreeMap<&str, (&str, i8)> = given.collect_tree();
    // Kafka before 3.6 has one limit for both directions, and older versions of Redpanda have none.
    let difference = values.get(DIFFERENCE).copied();
    for name in ["message.timestamp.after.max.ms", "message.timestamp.before.max.ms"] {
        let own = values.entry(name).or_insert((UNLIMITED, BY_DEFAULT));
        *own = difference.filter(|_| own.0 == UNLIMITED || own.1 == BY_DEFAULT).unwrap_or(*own);
    }
    // Redpanda has a negative value for tombstones that stay for ever.
    if let Some((value, _)) = values.get_mut("delete.retention.ms").filter(|(value, _)| value.starts_with('-')) {
        *value = UNLIMITED;
    }
    values
}

fn why_not_copied(setting: &Setting) -> Option<&'static str> {
    if TIERING.iter().any(|start| setting.name.starts_with(start)) {
        return Some("tiered storage is set for each cluster");
    }
    let has_no_effect = setting.documentation.starts_with("No effect") || setting.name.starts_with("katomic.restore.");
    has_no_effect.then_some("it has no effect here")
}

/// Returns why a setting is not copied, unless the source has not changed it either.
fn why_named(name: &str, value: &str, origin: i8) -> Option<String> {
    let is_off = value.is_empty() || OFF.split(' ').any(|word| word == value);
    let is_default = origin == BY_DEFAULT || is_off || topic_setting(name).is_some_and(|it| it.default == Some(value));
    let why = match (topic_setting(name), meaning(TOPIC_NAMES, name).map(|meaning| meaning.accepts(value))) {
        (Some(setting), _) => why_not_copied(setting)?,
        (None, Some(Err(why))) => return Some(why),
        (None, Some(Ok(Accepted::Holds(why) | Accepted::NoEffect(why)))) => why,
        (None, None) => "there is no such setting here",
    };
    (origin == OF_TOPIC || !is_default).then(|| why.to_owned())
}

/// Returns the valid number that is nearest to a value.
fn nearest(setting: &Setting, value: &str) -> Option<String> {
    let of_type = match setting.kind {
        SettingType::Int => i64::from(i32::MAX),
        SettingType::Long => i64::MAX,
        _ => return None,
    };
    let (least, most) = match setting.valid {
        Valid::AtLeast(least) => (least, of_type),
        Valid::Between(least, most) => (least, most),
        _ => (-1, of_type),
    };
    // Zero or less may turn a limit off, so the lowest limit would be the opposite.
    let number = value.trim().parse::<i128>().ok().filter(|number| *number > 0 || least < 0)?;
    Some(number.clamp(least.into(), most.into()).to_string())
}
