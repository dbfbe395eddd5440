//! Keeps the retention of earlier leaders when a node that was given none leads, such as one that has lost its file.
//!
//! Each leader records what it was given. If the next has only the built-in default, and that keeps less, the recorded
//! value becomes a cluster-wide setting. That ends when it is changed or removed, or a leader is given a value again.
//! A reload that removes a value is deliberate, and is followed.

use std::collections::{BTreeMap, BTreeSet};

use crate::config::retention::{NAMES, built_in, keeps_less, name_of};
use crate::state::command::{ConfigChange, ConfigResource};
use crate::state::configs::{Configs, LEADER_DEFAULT};

/// Returns the changes that a leader with the `given` settings must make before it deletes anything.
pub(in crate::leader) fn changes(
    configs: &Configs,
    given: &BTreeMap<&'static str, String>,
    given_before_reload: &BTreeSet<&str>,
) -> Vec<ConfigChange> {
    let mut changes = Vec::new();
    let mut set = |name: &str, value: Option<&str>| {
        if configs.get(name) != value {
            changes.push(ConfigChange {
                resource: ConfigResource::Broker,
                name: name.to_owned(),
                value: value.map(str::to_owned),
            });
        }
    };
    for name in NAMES {
        let [recorded_key, kept_key] = ["given", "kept"].map(|kind| format!("{LEADER_DEFAULT}{kind}.{name}"));
        let (own, recorded, kept) = (given.get(name), configs.get(&recorded_key), configs.get(&kept_key));
        let is_set_for_cluster = configs.iter().any(|(other, _)| name_of(other) == Some(name));
        let is_lost = own.is_none() && !given_before_reload.contains(name);
        set(&recorded_key, own.map(String::as_str));
        if kept.is_some() && kept != configs.get(name) {
            set(&kept_key, None);
        } else if kept.is_some() && own.is_some() {
            set(&kept_key, None);
            set(name, None);
        } else if is_lost && !is_set_for_cluster && recorded.is_some_and(|old| keeps_less(old, &built_in(name))) {
            set(&kept_key, recorded);
            set(name, recorded);
        }
    }
    changes
}
