//! Checks the topics of the link: what the link wants of a mirror, and what clients may not do to one.

use std::collections::BTreeMap;

use super::faults::check_name;
use super::folders::NewFolders;
use super::tiering;
use crate::state::Machine;
use crate::state::command::NewTopic;
use crate::state::link::COPIED_SETTINGS;
use crate::types::settings::check_together;

type Values = BTreeMap<String, String>;

/// Returns the message for a change that only the link may make.
pub(in crate::api) fn reserved(name: &str) -> String {
    format!("The topic '{name}' belongs to the link, and follows its source until 'katomic link promote'.")
}

/// Refuses settings for a topic if it is a mirror and they differ in what the link copies.
pub(in crate::api) fn check_settings(name: &str, wanted: &Values, machine: &Machine) -> Result<(), String> {
    let Some(mirror) = machine.topics().named(name).filter(|topic| machine.is_mirror(topic.id)) else { return Ok(()) };
    let changed = COPIED_SETTINGS.iter().find(|setting| mirror.configs.get(**setting) != wanted.get(**setting));
    changed.map_or(Ok(()), |setting| Err(format!("{} That includes {setting}.", reserved(name))))
}

/// Checks mirrors as CreateTopics, CreatePartitions and AlterConfigs would. Keep it until they are created.
pub(crate) struct MirrorCheck {
    pub(in crate::api) folders: NewFolders,
    /// This node's own settings.
    pub(in crate::api) of_node: Values,
}

impl MirrorCheck {
    /// Checks a new or changed mirror, each of whose settings is valid by itself.
    pub fn check(&mut self, machine: &Machine, mirror: &NewTopic) -> Result<(), String> {
        check_name(&mirror.name)?;
        if let Some(other) = machine.topics().colliding(&mirror.name).filter(|other| other.id != mirror.id) {
            return Err(format!("its name collides with that of the topic {}", other.name));
        }
        self.folders.claim(machine, &mirror.name, mirror.partitions).map_err(|(_, message)| message)?;
        let mut wanted = machine.topics().get(mirror.id).map(|topic| topic.configs.clone()).unwrap_or_default();
        wanted.extend(mirror.configs.iter().cloned());
        check_together(wanted.iter().map(|(name, value)| (name.as_str(), value.as_str())))?;
        tiering::check(&mirror.name, &wanted, machine, &self.of_node)
    }
}
