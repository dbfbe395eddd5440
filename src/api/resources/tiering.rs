//! Validates a topic's settings for tiered storage, for CreateTopics and AlterConfigs.
//!
//! Kafka's names get the checks of Kafka's `LogConfig.validateTopicLogConfigValues`, except that tiering may be turned
//! off without deleting. Redpanda's names may ask for tiering while the node has it off, as the first release allowed:
//! they then have no effect. A conflict that a topic already has does not block other changes to it.

use std::collections::BTreeMap;

use crate::config::Mode;
use crate::config::cluster::overridden;
use crate::config::log_throttle::LogThrottle;
use crate::config::settings::Settings;
use crate::leader::RetentionLimits;
use crate::state::Machine;
use crate::state::command::FeatureLevel;
use crate::state::topics::Topic;

type Values = BTreeMap<String, String>;

const NODE_SETTING: &str = "remote.log.storage.system.enable";

static WITHOUT_EFFECT: LogThrottle = LogThrottle::new();

/// Returns whether a node with these settings has tiered storage on.
pub(in crate::api) fn is_on_at(of_node: &Values) -> bool {
    of_node.get(NODE_SETTING).is_some_and(|value| value == "true")
}

/// Checks the settings `wanted` for the topic `name`. `of_node` holds this node's own settings.
///
/// # Errors
/// A message for the client.
pub(in crate::api) fn check(name: &str, wanted: &Values, machine: &Machine, of_node: &Values) -> Result<(), String> {
    let is_node_on = is_on_at(of_node);
    let (old, new) = (machine.topics().named(name), machine.topic_with(wanted.clone()));
    let is_new = |state: &dyn Fn(&Topic) -> bool| state(&new) && !old.is_some_and(|old| state(old));
    let is_by_kafka = |topic: &Topic| topic.own_flag("remote.storage.enable") == Some(true);
    let asks = |topic: &Topic| topic.asks_for_tiering() == Some(true);
    if !is_node_on && is_new(&is_by_kafka) {
        return Err(format!("Tiered storage is off on this broker ({NODE_SETTING}), so no topic can be tiered."));
    }
    if is_new(&|topic| is_by_kafka(topic) && topic.settings.compact) {
        return Err("A compacted topic cannot be tiered: cleanup.policy must be delete or empty.".to_owned());
    }
    if is_new(&|topic| topic.settings.compact) && old.is_some_and(|old| machine.archive().was_tiered(old.id)) {
        return Err("A topic that has been tiered cannot be compacted.".to_owned());
    }
    if machine.feature_level() < FeatureLevel::TIERED_OFFSETS
        && is_new(&|topic| topic.tiering().deletes_on_disable)
        && old.is_some_and(|old| machine.archive().was_tiered(old.id))
    {
        return Err("remote.log.delete.on.disable needs feature level 2: finish the upgrade first.".to_owned());
    }
    // A node of the last release would let other clients use the topic during the copy.
    if machine.feature_level() < FeatureLevel::TIERED_OFFSETS && is_new(&Topic::is_being_restored) {
        return Err("Restoring a topic needs feature level 2: finish the upgrade first.".to_owned());
    }
    if is_new(&|topic| topic.is_being_restored() && (old.is_some() || topic.restore_state().is_none())) {
        return Err("Only `katomic topic restore` of version 0.3 or later sets katomic.restore.state.".to_owned());
    }
    if is_node_on && is_new(&|topic| topic.tiering().is_on && topic.own_flag("redpanda.remote.delete") == Some(false)) {
        return Err(
            "Invalid value false for configuration redpanda.remote.delete: deleting a tiered topic deletes its \
                    objects. Only the backup keeps them longer."
                .to_owned(),
        );
    }
    if is_by_kafka(&new) {
        let of_retention = of_node.iter().filter(|(name, _)| name.starts_with("log.retention."));
        let node = overridden(Settings::for_mode(Mode::Production), of_retention.map(|(k, v)| (&**k, &**v)));
        let node = RetentionLimits { ms: node.retention_ms(), bytes: node.log_retention_bytes };
        let conflict = |topic: &Topic| check_local(topic, RetentionLimits::by(node, machine, topic)).err();
        let known = old.filter(|old| is_by_kafka(old)).and_then(|old| conflict(old));
        return conflict(&new).filter(|conflict| Some(conflict) != known.as_ref()).map_or(Ok(()), Err);
    }
    if is_node_on
        && is_new(&|topic| asks(topic) && topic.settings.compact)
        && let Some(left_out) = WITHOUT_EFFECT.allow()
    {
        tracing::warn!(topic = name, left_out, "a compacted topic asks for tiered storage, and stays local");
    }
    if !is_node_on
        && is_new(&asks)
        && let Some(left_out) = WITHOUT_EFFECT.allow()
    {
        tracing::warn!(topic = name, left_out, "a topic asks for tiered storage, which is off: set {NODE_SETTING}");
    }
    Ok(())
}

/// Checks a topic's own local retention against its whole retention.
fn check_local(topic: &Topic, kept: RetentionLimits) -> Result<(), String> {
    for (whole_name, whole) in [("retention.bytes", kept.bytes.max(-1)), ("retention.ms", kept.ms.max(-1))] {
        let name = format!("local.{whole_name}");
        let given = topic.configs.get(&name).and_then(|value| value.trim().parse::<i64>().ok());
        let Some(local) = given.filter(|local| *local != -2) else { continue };
        let must_be = if whole >= 0 && !(0..=whole).contains(&local) {
            format!("from 0 to {whole_name}, which is {whole}")
        } else if topic.tiering().is_copy_disabled && local != whole {
            format!("-2 or equal to {whole_name}, which is {whole}, while remote.log.copy.disable is true")
        } else {
            continue;
        };
        return Err(format!("Invalid value {local} for configuration {name}: Value must be {must_be}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::cluster::metadata::sample;

    fn pairs(text: &str) -> Vec<(&str, &str)> {
        text.split_whitespace().map(|pair| pair.split_once('=').unwrap()).collect()
    }

    /// Checks a topic that has the settings `old` and is to get `more`, on a node that keeps records for two hours.
    fn checked(is_node_on: bool, old: &str, more: &str) -> Result<(), String> {
        let values = |text: &str| pairs(text).into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        let machine = sample::machine(&[("a", 1, &pairs(old))]);
        let of_node = values(&format!("{NODE_SETTING}={is_node_on} log.retention.hours=2"));
        check("a", &values(&format!("{old} {more}")), &machine, &of_node)
    }

    const ON: &str = "remote.storage.enable=true";

    #[test]
    fn invalid_tiering_settings_are_refused_with_the_reason() {
        for (is_node_on, old, more, reason) in [
            (false, "", ON, "Tiered storage is off"),
            (false, "", "katomic.restore.state=7", "needs feature level 2"),
            (true, ON, "cleanup.policy=compact,delete", "A compacted topic cannot be tiered"),
            (false, ON, "cleanup.policy=compact", "A compacted topic cannot be tiered"),
            (true, "redpanda.remote.delete=false", "redpanda.remote.write=true", "deletes its objects"),
            (true, ON, "local.retention.ms=7200001", "from 0 to retention.ms, which is 7200000"),
            (true, "local.retention.ms=-1", ON, "from 0 to retention.ms"),
            (true, ON, "local.retention.bytes=6 retention.bytes=5", "from 0 to retention.bytes, which is 5"),
            (true, ON, "local.retention.bytes=6 remote.log.copy.disable=true", "equal to retention.bytes"),
        ] {
            let refused = checked(is_node_on, old, more).expect_err(more);
            assert!(refused.contains(reason), "{refused}");
        }
    }

    #[test]
    fn tiering_settings_of_the_first_release_or_already_on_the_topic_are_accepted() {
        let of_redpanda = "redpanda.remote.write=true redpanda.remote.delete=false cleanup.policy=compact";
        for (is_node_on, old, more) in [
            (false, "", of_redpanda),
            (true, "cleanup.policy=compact", "redpanda.storage.mode=tiered"),
            (true, "", "cleanup.policy=compact,delete redpanda.remote.write=true"),
            (true, of_redpanda, "retention.ms=5"),
            (false, ON, "retention.ms=5"),
            (true, "remote.storage.enable=true local.retention.ms=9000000", "segment.ms=5"),
            (true, "", "local.retention.ms=-1 remote.log.copy.disable=true"),
            (true, ON, "remote.storage.enable=false"),
            (true, ON, "local.retention.ms=7200000 local.retention.bytes=-1 remote.log.copy.disable=true"),
            (true, "retention.ms=5", "redpanda.remote.write=true retention.local.target.ms=86400000"),
        ] {
            assert_eq!(checked(is_node_on, old, more), Ok(()), "{old} | {more}");
        }
    }
}
