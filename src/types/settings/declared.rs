//! Notes on how a topic was declared, so that tools read back what they asked for.
//!
//! They are stored among the topic's settings, under names that clients can neither see nor set. Only responses depend
//! on them. An earlier release would list them as settings, so they need feature level 3.

use std::collections::BTreeMap;

use super::{SettingType, topic_setting};
use crate::types::trees::CollectTree;

type Values = BTreeMap<String, String>;

/// How the name of a note begins. If a setting's name follows, the note is Redpanda's spelling of its value.
const PREFIX: &str = "katomic.declared.";
/// The note with the replication factor.
pub(crate) const REPLICAS: &str = "katomic.declared.replicas";
/// The note with a checksum of the reassignment that last changed the factor.
pub(crate) const REASSIGNMENT: &str = "katomic.declared.reassignment";
/// Redpanda's setting that changes the factor. Earlier releases stored it, and such a value has no effect.
pub(crate) const REPLICATION_FACTOR: &str = "replication.factor";

/// Returns the replication factor among a topic's stored values. None stands for all voters.
pub(crate) fn factor(stored: &Values) -> Option<usize> {
    stored.get(REPLICAS)?.parse().ok()
}

/// Returns a topic's own settings as clients see them.
pub(crate) fn settings(stored: &Values) -> Values {
    let spelled = |(name, value): (&String, &String)| {
        // The link changes a value without its note.
        let is_current = |word: &&String| topic_setting(name).is_some_and(|it| it.read(word).as_ref() == Ok(value));
        (name.clone(), stored.get(&format!("{PREFIX}{name}")).filter(is_current).unwrap_or(value).clone())
    };
    let visible = stored.iter().filter(|(name, _)| !name.starts_with(PREFIX) && *name != REPLICATION_FACTOR);
    visible.map(spelled).collect_tree()
}

/// Returns the notes for the values that Redpanda takes and shows, but Kafka spells otherwise.
///
/// Units get none, because clients parse what DescribeConfigs returns.
pub(crate) fn spellings(given: &Values) -> Values {
    let note = |(name, value): (&String, &String)| {
        let setting = topic_setting(name)?;
        let word = if matches!(setting.kind, SettingType::String | SettingType::List) { "none" } else { "-1" };
        (value == word && setting.check(word).is_err()).then(|| (format!("{PREFIX}{name}"), value.clone()))
    };
    given.iter().filter_map(note).collect_tree()
}
