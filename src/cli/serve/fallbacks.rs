//! The variables that stand for a flag when neither it nor its `KATOMIC_` variable is given: rpk's addresses, and the
//! defaults of an image.

use std::path::Path;

use super::ServeArgs;
use super::variables::Variables;
use crate::cli::redpanda::properties::Findings;
use crate::config::{Choices, ORDER_FILE, Origin};

/// The flags for which `rpk redpanda start` has a variable.
pub(super) const OF_RPK: [(&str, &str); 8] = [
    ("seeds", "REDPANDA_SEEDS"),
    ("kafka_addr", "REDPANDA_KAFKA_ADDRESS"),
    ("advertise_kafka_addr", "REDPANDA_ADVERTISE_KAFKA_ADDRESS"),
    ("rpc_addr", "REDPANDA_RPC_ADDRESS"),
    ("advertise_rpc_addr", "REDPANDA_ADVERTISE_RPC_ADDRESS"),
    ("schema_registry_addr", "REDPANDA_SCHEMA_REGISTRY_ADDRESS"),
    ("pandaproxy_addr", "REDPANDA_PANDAPROXY_ADDRESS"),
    ("advertise_pandaproxy_addr", "REDPANDA_ADVERTISE_PANDAPROXY_ADDRESS"),
];

/// The flags for which an image has a default, each with its variable.
pub(super) const OF_IMAGE: [(&str, &str); 5] = [
    ("mode", "KATOMIC_DEFAULT_MODE"),
    ("data_dir", "KATOMIC_DEFAULT_DATA_DIR"),
    ("kafka_addr", "KATOMIC_DEFAULT_KAFKA_ADDR"),
    ("rpc_addr", "KATOMIC_DEFAULT_RPC_ADDR"),
    ("admin_addr", "KATOMIC_DEFAULT_ADMIN_ADDR"),
];

/// Returns the name of a flag's own variable.
pub(super) fn variable_of(flag: &str) -> String {
    format!("KATOMIC_{}", flag.to_ascii_uppercase())
}

impl ServeArgs {
    /// Returns these flags with the variables that rank as flags, and the image's defaults.
    pub(super) fn with_fallbacks(&self, variables: &Variables, found: &mut Findings) -> (Self, Choices) {
        let (mut args, mut defaults) = (self.clone(), Self::default());
        // An empty variable removes the default too.
        for (flag, variable) in OF_IMAGE.into_iter().filter(|(flag, _)| std::env::var_os(variable_of(flag)).is_none()) {
            if let Some(value) = variables.get(variable).filter(|_| !args.has(flag)) {
                defaults.put(flag, variable, value);
            }
        }
        for (flag, variable) in OF_RPK.into_iter().filter(|_| self.is_start) {
            if let Some(value) = variables.get(variable).filter(|_| !args.has(flag)) {
                args.put(flag, variable, value);
            }
        }
        (args, Choices { origin: Origin::Image, ..defaults.choices(found) })
    }

    /// Returns whether a flag is given, or the setting that it stands for.
    fn has(&self, flag: &str) -> bool {
        let given = self.choices(&mut Findings::default());
        match flag {
            "mode" => self.mode.as_ref().is_some_and(|mode| !mode.trim().is_empty()),
            "data_dir" => given.data_dir.is_some(),
            "seeds" => given.seeds.is_some_and(|seeds| !seeds.is_empty()),
            "kafka_addr" => given.kafka_addr.is_some(),
            "advertise_kafka_addr" => given.advertise_kafka_addr.is_some(),
            "rpc_addr" => given.rpc_addr.is_some(),
            "advertise_rpc_addr" => given.advertise_rpc_addr.is_some(),
            "admin_addr" => given.admin_addr.is_some(),
            _ => self.of_http().iter().any(|(setting, name, _)| *name == flag && given.set.contains_key(*setting)),
        }
    }

    /// Gives a flag the value of a variable.
    fn put(&mut self, flag: &str, variable: &str, value: &str) {
        self.by_variable.insert(flag.to_owned(), variable.to_owned());
        let value = Some(value.to_owned());
        match flag {
            "mode" => self.mode = value,
            "data_dir" => self.data_dir = value.map(Into::into),
            "seeds" => self.seeds = Vec::from_iter(value),
            "kafka_addr" => self.kafka_addr = Vec::from_iter(value),
            "advertise_kafka_addr" => self.advertise_kafka_addr = Vec::from_iter(value),
            "rpc_addr" => self.rpc_addr = value,
            "advertise_rpc_addr" => self.advertise_rpc_addr = value,
            "admin_addr" => self.admin_addr = value,
            "schema_registry_addr" => self.schema_registry_addr = Vec::from_iter(value),
            "pandaproxy_addr" => self.pandaproxy_addr = Vec::from_iter(value),
            "advertise_pandaproxy_addr" => self.advertise_pandaproxy_addr = Vec::from_iter(value),
            _ => unreachable!("no variable stands for {flag}"),
        }
    }
}

pub(super) fn has_data(dir: &Path) -> bool {
    ["node.json", "log"].iter().any(|name| dir.join(name).exists())
}

/// Returns whether a directory has a node that has only ranked its sources as Katomic 0.2 did.
pub(super) fn is_of_earlier_release(dir: &Path) -> bool {
    has_data(dir) && !dir.join(ORDER_FILE).exists()
}

pub(super) fn is_same_dir(one: &Path, other: &Path) -> bool {
    one == other || one.canonicalize().is_ok_and(|one| other.canonicalize().is_ok_and(|other| one == other))
}

/// Returns whether the node's data is in the image's directory, although a source names another.
pub(super) fn stays_in(of_image: &Path, named: &Path) -> bool {
    let has_moved = has_data(named) && !is_of_earlier_release(named);
    has_data(of_image) && !has_moved && !is_same_dir(of_image, named)
}

/// Creates an empty file in a data directory. A failure is no error, so that a node with a full disk starts.
pub(super) fn mark(dir: &Path, name: &str) {
    let path = dir.join(name);
    if !path.exists()
        && let Err(error) = std::fs::File::create(&path).and_then(|_| std::fs::File::open(dir)?.sync_all())
    {
        tracing::warn!(%error, path = %path.display(), "cannot create this file; the next start tries again");
    }
}
