//! The node settings that decide how long data is kept, and which of two values keeps more.

use std::collections::BTreeMap;

use super::Mode;
use super::settings::Settings;
use crate::types::settings::broker_setting;
use crate::types::trees::CollectTree;

const RETENTION_MS: &str = "log.retention.ms";

/// Those that can also be set for the whole cluster. `log.retention.ms` stands for its coarser units too.
pub(crate) const NAMES: [&str; 6] = [
    RETENTION_MS,
    "log.retention.bytes",
    "log.cleanup.policy",
    "log.cleaner.delete.retention.ms",
    "log.cleaner.min.compaction.lag.ms",
    "offsets.retention.minutes",
];

/// Returns whether a name, known or not, is about which data is kept.
pub(crate) fn is_about_data(name: &str) -> bool {
    const PARTS: &str = "retention cleanup compact tombstone delete segment log.cleaner log.roll timestamp.type \
                         id.expiration atomic.receipt remote.log.storage remote.write storage.mode katomic.store \
                         katomic.backup";
    PARTS.split(' ').any(|part| name.contains(part))
}

/// Returns the one of [`NAMES`] that a setting stands for.
pub(crate) fn name_of(setting: &str) -> Option<&'static str> {
    let setting =
        if matches!(setting, "log.retention.hours" | "log.retention.minutes") { RETENTION_MS } else { setting };
    NAMES.into_iter().find(|name| *name == setting)
}

/// Returns the value of one of [`NAMES`] on a node that was not given it.
pub(crate) fn built_in(name: &str) -> String {
    Settings::for_mode(Mode::Production).retention_value(name)
}

/// Returns whether `new` deletes something that `old` keeps.
pub(crate) fn keeps_less(old: &str, new: &str) -> bool {
    match (old.parse::<i64>(), new.parse::<i64>()) {
        // A negative limit is none.
        (Ok(old), Ok(new)) => new >= 0 && (old < 0 || new < old),
        _ => new.split(',').any(|policy| !old.contains(policy)),
    }
}

impl Settings {
    /// Returns those of [`NAMES`] that were given, even with the default as their value.
    pub(crate) fn given_retention(&self) -> BTreeMap<&'static str, String> {
        self.others.given_retention.iter().map(|name| (*name, self.retention_value(name))).collect_tree()
    }

    /// Returns the value that is in effect for a setting about keeping data.
    pub(crate) fn retention_value(&self, name: &str) -> String {
        let is_time = name_of(name) == Some(RETENTION_MS);
        let given = if is_time { Some(self.retention_ms().to_string()) } else { self.get(name) };
        given.or_else(|| Some(broker_setting(name)?.default?.to_owned())).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lower_limit_or_an_added_cleanup_policy_counts_as_reduced_retention() {
        for (old, new) in [("-1", "5"), ("6", "5"), ("compact", "delete"), ("delete", "compact,delete"), ("", "delete")]
        {
            assert!(keeps_less(old, new), "{old} to {new}");
        }
        for (old, new) in [("5", "-1"), ("5", "5"), ("compact,delete", "compact"), ("delete", "")] {
            assert!(!keeps_less(old, new), "{old} to {new}");
        }
        assert_eq!(NAMES.map(built_in), ["604800000", "-1", "delete", "86400000", "0", "10080"]);
    }
}
