//! Refuses the topic settings that a node of an earlier release would ignore, until every node is upgraded.

use std::collections::BTreeMap;

use crate::state::Machine;
use crate::state::command::FeatureLevel;
use crate::types::settings::TXN_ORDER;

/// Checks the settings `wanted` for the topic `name`.
///
/// # Errors
/// A message for the client.
pub(in crate::api) fn check_level(
    name: &str,
    wanted: &BTreeMap<String, String>,
    machine: &Machine,
) -> Result<(), String> {
    let old = machine.topics().named(name).and_then(|topic| topic.configs.get(TXN_ORDER));
    let is_new = wanted.get(TXN_ORDER).is_some_and(|new| Some(new) != old);
    if is_new && machine.feature_level() < FeatureLevel::SEND_ORDER {
        return Err(format!("{TXN_ORDER} needs feature level {}: finish the upgrade first.", FeatureLevel::SEND_ORDER));
    }
    Ok(())
}
