//! Keeps clients from deleting, trimming or reshaping the topic of the built-in schema registry.
//!
//! The topic of an external registry is an ordinary one. `of_node` holds this node's own settings.

use std::collections::BTreeMap;

use crate::config::settings::table::{REGISTRY_ADDR, REGISTRY_PROTECTED};
use crate::state::Machine;
use crate::types::restore::RESTORE_STATE;

type Values = BTreeMap<String, String>;

pub(in crate::api) const NOT_DELETED: &str = "The topic holds the schema registry, and records cannot be read without \
                                              their schemas. 'katomic topic delete _schemas --erase-registry' deletes it.";
pub(in crate::api) const NOT_GROWN: &str = "The topic holds the schema registry, which needs exactly one partition.";

/// The settings that drop records, or give the topic to another writer.
const FORBIDDEN: [&str; 3] = ["katomic.dedupe.header", "remote.log.delete.on.disable", RESTORE_STATE];

/// Returns a boolean setting: the cluster's value, else this node's.
pub(in crate::api) fn is_on(name: &str, machine: &Machine, of_node: &Values) -> bool {
    let own = || of_node.get(name).is_some_and(|value| value == "true");
    machine.configs().parsed(name).unwrap_or_else(own)
}

pub(in crate::api) fn is_protected(name: &str, machine: &Machine, of_node: &Values) -> bool {
    let Some(topic) = machine.topics().named(name) else { return false };
    let has_listener = of_node.get(REGISTRY_ADDR).is_some_and(|addresses| !addresses.is_empty());
    let has_records = topic.partitions.first().is_some_and(|first| first.next_offset.0 > 0);
    machine.holds_registry(topic, has_listener && has_records) && is_on(REGISTRY_PROTECTED, machine, of_node)
}

/// Refuses settings under which the registry could lose schemas. A flaw that the topic has already can be repaired.
pub(in crate::api) fn check_settings(
    name: &str,
    wanted: &Values,
    machine: &Machine,
    of_node: &Values,
) -> Result<(), String> {
    let Some(topic) = machine.topics().named(name).filter(|_| is_protected(name, machine, of_node)) else {
        return Ok(());
    };
    let becomes_other_than = |setting: &str, harmless: &[&str]| {
        let value = wanted.get(setting);
        value != topic.configs.get(setting) && !harmless.contains(&value.map_or("", |value| value.trim()))
    };
    if becomes_other_than("cleanup.policy", &["compact"]) {
        return Err("The topic holds the schema registry, so its cleanup.policy must stay compact.".to_owned());
    }
    let forbidden = FORBIDDEN.into_iter().find(|setting| becomes_other_than(setting, &["", "false"]));
    forbidden.map_or(Ok(()), |setting| Err(format!("The topic holds the schema registry, and cannot have {setting}.")))
}
