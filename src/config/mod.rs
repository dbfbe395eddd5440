//! The node's configuration. Flags override the environment, which overrides the file, which overrides the defaults. It
//! is parsed at start, and again on request ([`reload`]).
//!
//! [`Choices`] is one source, with every field optional: a file, or the command line with its environment
//! variables. [`Config::examine`] merges the sources into the effective [`Config`], and names the key of any invalid
//! value.
//!
//! Begin reading at `Config::examine`. The resource limits are in `limits.rs`.
//!
//! # Add a setting
//!
//! Use Kafka's name if Kafka has the setting. Otherwise start the name with `katomic.`.
//!
//! For a broker setting:
//!
//! 1. Add a field and its default to `Settings` in `src/config/settings/mod.rs`.
//! 2. Add its name and range to `TABLE` in `src/config/settings/table.rs`. If it can change without a restart, add it
//!    to `Settings::reloaded`.
//! 3. Add it to `BROKER_SETTINGS` in `src/types/settings/broker_table/mod.rs`, with the description for DescribeConfigs
//!    and the manual.
//! 4. For a setting of the leader, add a field to `LeaderSettings`, and fill it in `src/leader/settings.rs`. Reloads
//!    reach it without further code. Pass any other setting to its module in `src/server/options/mod.rs`.
//! 5. If it can be set for the whole cluster at run time, list it in `src/config/cluster.rs`, and look it up in the
//!    replicated state where it is used, as `LeaderSettings::under` does.
//! 6. If Kafka or Redpanda has another name for it, add that to `src/types/settings/names/broker.rs`.
//!
//! A security setting is listed in `src/config/security/given.rs`, read beside that file, and described in
//! `docs/reference/security-settings.md`.
//!
//! For a topic setting, add a row to `TOPIC_SETTINGS` in `src/types/settings/topic_table.rs`. Checkpoints store
//! the fields of `TopicSettings` by position, so read a new setting into a type of its own, as `Topic::tiering` does.
//! If it changes how entries are applied, it needs a feature level, like a new kind of entry.
//!
//! Finally, test its effect as `compat-tests/rust/wire/README.md` shows, and run `scripts/fix.sh --golden`.

pub mod address;
pub(crate) mod blanks;
pub(crate) mod boolean;
pub(crate) mod cluster;
pub(crate) mod escape;
pub(crate) mod file;
pub(crate) mod kafka_file;
pub(crate) mod leader_preference;
pub mod limits;
pub mod listeners;
pub(crate) mod log_throttle;
pub mod logging;
pub(crate) mod open_files;
#[cfg(test)]
mod reference;
pub mod reload;
mod resolve;
pub(crate) mod retention;
pub(crate) mod security;
pub mod settings;
pub(crate) mod topic_name;
pub mod traces;

use std::path::PathBuf;

use serde::Deserialize;

use address::Address;
use listeners::Listener;
use settings::Settings;

/// An empty file in the data directory. A node without it keeps what its sources meant to Katomic 0.2.
pub(crate) const ORDER_FILE: &str = "source-order";

/// Selects a set of defaults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    /// For development: topics are created on first use, and groups start without delay. fsync stays on.
    #[default]
    Dev,
    /// Like `dev`, under the name that Redpanda's compose files use. Unlike in Redpanda, fsync stays on. A listener
    /// that would advertise 0.0.0.0 advertises 127.0.0.1, where a container's ports are published.
    DevContainer,
    /// For production: topics are not created automatically.
    Production,
}

impl std::str::FromStr for Mode {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        match text.trim().to_ascii_lowercase().replace('_', "-").as_str() {
            "dev" | "development" => Ok(Mode::Dev),
            "dev-container" => Ok(Mode::DevContainer),
            "prod" | "production" => Ok(Mode::Production),
            _ => Err(ConfigError::bad("mode", text, "dev, dev-container or production")),
        }
    }
}

/// An invalid configuration. The message names the key, the value and what is expected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// A value is not of its type or range.
    #[error("{key}={value}: must be {expected}")]
    BadValue {
        /// The setting.
        key: String,
        /// The value given.
        value: String,
        /// A description of the valid values.
        expected: String,
    },
    /// There is no such setting.
    #[error("{key}: no such setting{}", Settings::suggestion(key))]
    UnknownKey {
        /// The name given.
        key: String,
    },
    /// A reload was requested, but there is no configuration file.
    #[error("this node was started without --config: there is no file to read again")]
    NoFile,
    /// A file cannot be read or parsed.
    #[error("{path}: {reason}")]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        reason: String,
    },
}

impl ConfigError {
    /// Returns the error for an invalid value.
    pub fn bad(key: &str, value: &str, expected: &str) -> Self {
        ConfigError::BadValue { key: key.into(), value: value.into(), expected: expected.into() }
    }

    /// Returns one error that names all these problems, if there are any.
    pub(crate) fn of_all(problems: Vec<Self>) -> Option<Self> {
        let mut problems = Self::distinct(problems);
        if problems.len() <= 1 {
            return problems.pop();
        }
        let reason = problems.iter().map(Self::to_string).collect::<Vec<_>>().join(" | ");
        Some(Self::File { path: format!("{} problems", problems.len()).into(), reason })
    }

    /// Returns the problems without repetitions.
    pub(crate) fn distinct(mut problems: Vec<Self>) -> Vec<Self> {
        let mut seen = std::collections::BTreeSet::new();
        problems.retain(|problem| seen.insert(format!("{problem:?}")));
        problems
    }

    /// Returns the error for two settings that mean the same and differ. The values may be secrets.
    pub(crate) fn twice(key: &str, other: &str) -> Self {
        Self::bad(key, "…", &format!("given once, but {other} sets it to another value"))
    }
}

/// One source of configuration. Field names are the keys of the TOML file.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Choices {
    /// The data directory.
    pub data_dir: Option<PathBuf>,
    /// This node's id.
    pub node_id: Option<u64>,
    /// Where Kafka clients connect: an address, or several with names ([`listeners`]).
    pub kafka_addr: Option<String>,
    /// The addresses advertised to clients.
    pub advertise_kafka_addr: Option<String>,
    /// Where other nodes connect.
    pub rpc_addr: Option<String>,
    /// The address advertised to other nodes.
    pub advertise_rpc_addr: Option<String>,
    /// Where operators and Prometheus connect.
    pub admin_addr: Option<String>,
    /// Nodes of the cluster to join.
    pub seeds: Option<String>,
    /// This node's rack.
    pub rack: Option<String>,
    /// The set of defaults.
    #[serde(default, deserialize_with = "file::mode")]
    pub mode: Option<Mode>,
    /// Acknowledge writes without fsync.
    pub unsafe_bypass_fsync: Option<bool>,
    /// The log filter ([`logging`]).
    pub log: Option<String>,
    /// Any setting by name.
    #[serde(default)]
    pub set: std::collections::BTreeMap<String, SettingValue>,
    /// Whose conventions it follows.
    #[serde(skip)]
    pub origin: Origin,
}

/// Who has written a source. Some defaults of the ports depend on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Origin {
    /// The operator, for Katomic or Kafka.
    #[default]
    Operator,
    /// It has the defaults of the image.
    Image,
    /// It is Redpanda's node file, which may be empty beside Redpanda's command line.
    Redpanda,
}

/// A setting's value as TOML may write it.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(untagged)]
pub enum SettingValue {
    /// `key = 5`
    Number(i64),
    /// `key = true`
    Flag(bool),
    /// `key = "text"`
    Text(String),
    /// `a.b = 5`: TOML reads an unquoted dotted name as nested tables.
    Table(std::collections::BTreeMap<String, SettingValue>),
}

impl SettingValue {
    /// Returns the full name and the value of each setting in it.
    pub(crate) fn pairs(&self, name: &str) -> Vec<(String, String)> {
        let text = match self {
            SettingValue::Number(number) => number.to_string(),
            SettingValue::Flag(flag) => flag.to_string(),
            SettingValue::Text(text) => text.clone(),
            SettingValue::Table(table) => {
                return table.iter().flat_map(|(part, value)| value.pairs(&format!("{name}.{part}"))).collect();
            }
        };
        vec![(name.to_owned(), text)]
    }
}

/// The effective configuration.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// The data directory.
    pub data_dir: PathBuf,
    /// This node's id.
    pub node_id: u64,
    /// Whether a source gave `node_id`. If none did, it is 0 until the data directory or the cluster provides one.
    pub is_node_id_given: bool,
    /// Whether the process was started with one of Redpanda's command lines. It then logs Redpanda's readiness lines.
    pub is_redpanda_start: bool,
    /// Whether it has Redpanda's files or command line, whose jobs and clients expect Redpanda's defaults.
    pub is_redpanda_setup: bool,
    /// The Kafka listeners. There is at least one.
    pub listeners: Vec<Listener>,
    /// Where other nodes connect.
    pub rpc_addr: Address,
    /// Whether the node listens on `rpc_addr`. It does not if neither seeds nor that address were given.
    pub listens_for_peers: bool,
    /// Whether only the default of an image has given `rpc_addr`.
    pub is_rpc_addr_default: bool,
    /// The address advertised to other nodes.
    pub advertise_rpc_addr: Address,
    /// Where operators and Prometheus connect.
    pub admin_addr: Address,
    /// Peer addresses: all founding nodes including this one, or any nodes of an existing cluster.
    pub seeds: Vec<Address>,
    /// This node's rack.
    pub rack: Option<String>,
    /// The set of defaults.
    pub mode: Mode,
    /// Acknowledge writes without fsync. A log warning and a metric report it.
    pub unsafe_bypass_fsync: bool,
    /// The log filter, if it is not the default.
    pub log: Option<String>,
    /// All settings by Kafka's names.
    pub settings: Settings,
    /// Keys whose value in one source is overridden by another.
    pub overridden: Vec<&'static str>,
}

impl Config {
    /// Merges the sources over the defaults. Later sources take precedence.
    ///
    /// # Errors
    /// If a value is invalid. Several problems are named together.
    #[cfg(test)]
    pub fn resolve(sources: &[Choices]) -> Result<Self, ConfigError> {
        let (config, problems) = Self::examine(sources);
        ConfigError::of_all(problems).map_or(Ok(config), Err)
    }

    /// Returns whether the seeds name another node than this one.
    pub(crate) fn has_other_seeds(&self) -> bool {
        let own = &self.advertise_rpc_addr;
        self.seeds.iter().any(|seed| {
            seed != own && !(seed.is_loopback() && own.is_loopback() && seed.port == own.port && self.seeds.len() == 1)
        })
    }

    /// Returns the number of threads that serve clients. A single node leaves one core to the log writer, which every
    /// write waits for. On two cores, a second thread would mostly cause useless wake-ups.
    pub fn network_threads(&self, cores: usize) -> usize {
        match self.settings.threads_network {
            0 if self.seeds.is_empty() => cores.saturating_sub(1).max(1),
            0 => cores,
            chosen => chosen.unsigned_abs() as usize,
        }
    }

    /// Warns about configurations that work but are probably mistakes.
    pub fn warn_of_traps(&self) {
        self.settings.log_unfollowed();
        if !self.overridden.is_empty() {
            let keys = self.overridden.join(", ");
            tracing::warn!(keys, "a flag or environment variable overrides these keys of the configuration file");
        }
        if self.settings.rack_aware_reads() && self.rack.is_none() {
            tracing::warn!("replica.selector.class sends no consumer to this node, because it has no --rack");
        }
        let has_others = self.seeds.iter().any(|seed| !seed.is_loopback());
        if has_others && self.listeners.iter().all(|listener| listener.advertised.is_loopback()) {
            let advertised: Vec<String> =
                self.listeners.iter().map(|listener| listener.advertised.to_string()).collect();
            tracing::warn!(
                advertised = advertised.join(","),
                "remote clients cannot reach a loopback address: set --kafka-addr or --advertise-kafka-addr"
            );
        }
    }

    /// Warns about the ports that need no login and listen beyond loopback.
    pub fn warn_of_open_ports(&self) {
        if let Ok(security) = security::Security::of(self) {
            security.warn_of_open_ports(self);
        }
    }

    /// Returns the keys in which `other` differs, ignoring the log filter and the settings that can be read by name.
    fn differing(&self, other: &Self) -> Vec<&'static str> {
        // Destructure every field, so that a new one cannot be forgotten here.
        let Self {
            data_dir,
            node_id,
            is_node_id_given: _,
            is_redpanda_start: _,
            is_redpanda_setup: _,
            is_rpc_addr_default: _,
            listeners,
            rpc_addr,
            listens_for_peers,
            advertise_rpc_addr,
            admin_addr,
            seeds,
            rack,
            mode,
            unsafe_bypass_fsync,
            log: _,
            settings,
            overridden: _,
        } = self;
        let same = [
            ("data_dir", *data_dir == other.data_dir),
            ("node_id", *node_id == other.node_id),
            ("kafka_addr or advertise_kafka_addr", *listeners == other.listeners),
            ("rpc_addr", *rpc_addr == other.rpc_addr && *listens_for_peers == other.listens_for_peers),
            ("advertise_rpc_addr", *advertise_rpc_addr == other.advertise_rpc_addr),
            ("admin_addr", *admin_addr == other.admin_addr),
            ("seeds", *seeds == other.seeds),
            ("security settings", settings.security == other.settings.security),
            ("the store's keys", settings.store.keys == other.settings.store.keys),
            ("rack", *rack == other.rack),
            ("mode", *mode == other.mode),
            ("unsafe_bypass_fsync", *unsafe_bypass_fsync == other.unsafe_bypass_fsync),
        ];
        same.into_iter().filter(|(_, same)| !same).map(|(key, _)| key).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn toml(text: &str) -> Choices {
        toml::from_str(text).expect("valid test TOML")
    }

    #[test]
    fn the_default_is_a_loopback_dev_node_with_fsync() {
        let config = Config::resolve(&[]).expect("the defaults are valid");
        assert_eq!(config.listeners.len(), 1);
        assert_eq!(config.listeners[0].address.to_string(), "127.0.0.1:9092");
        assert_eq!(config.admin_addr.to_string(), "127.0.0.1:9644");
        assert!(!config.unsafe_bypass_fsync);
        assert!(config.settings.auto_create_topics_enable);
    }

    #[test]
    fn later_config_sources_override_earlier_ones_key_by_key() {
        let file = toml("node_id = 3\nmode = \"production\"\n[set]\n\"num.partitions\" = 4\n");
        let flags = toml("node_id = 7\n[set]\n\"transaction.max.timeout.ms\" = 60000\n");
        let config = Config::resolve(&[file, flags]).expect("valid");
        assert_eq!(config.node_id, 7);
        assert_eq!(config.settings.num_partitions, 4);
        assert_eq!(config.settings.transaction_max_timeout_ms, 60_000);
        assert!(!config.settings.auto_create_topics_enable, "production creates nothing by accident");
    }

    #[test]
    fn a_config_key_overridden_by_a_later_source_is_reported() {
        let file = toml("mode = \"production\"\nnode_id = 3\nrack = \"a\"\n");
        let environment = toml("mode = \"dev-container\"\nnode_id = 3\n");
        assert_eq!(Config::resolve(&[file.clone(), environment]).expect("valid").overridden, ["mode"]);
        assert!(Config::resolve(&[file]).expect("valid").overridden.is_empty());
    }

    #[test]
    fn contradictory_group_timeout_settings_are_refused() {
        let of = |text: &str| {
            Config::resolve(&[toml(&format!("[set]\n{text}"))]).map(|_| ()).map_err(|error| error.to_string())
        };
        assert_eq!(of("group.consumer.session.timeout.ms = 5001"), Ok(()));
        let error = of("group.consumer.session.timeout.ms = 5000").expect_err("as long as the interval");
        assert!(error.contains("group.consumer.heartbeat.interval.ms=5000: must be less than"), "{error}");
        assert!(of("group.min.session.timeout.ms = 9000\ngroup.max.session.timeout.ms = 8000").is_err());
    }

    #[test]
    fn dotted_setting_names_need_no_quotes_in_toml() {
        let file = toml("[set]\ngroup.max.size = 7\ngroup.max.session.timeout.ms = 90000\nlog.retention.ms = -1\n");
        let settings = Config::resolve(&[file]).expect("valid").settings;
        let found = (settings.group_max_size, settings.group_max_session_timeout_ms, settings.log_retention_ms);
        assert_eq!(found, (7, 90_000, Some(-1)));
        let error = Config::resolve(&[toml("[set]\nno.such.setting = 1\n")]).expect_err("unknown");
        assert_eq!(error.to_string(), "no.such.setting: no such setting");
    }

    #[test]
    fn a_wildcard_listener_needs_an_explicit_advertised_address() {
        let all = toml("kafka_addr = \"0.0.0.0:9092\"");
        assert!(Config::resolve(std::slice::from_ref(&all)).is_err());
        let named = toml("advertise_kafka_addr = \"broker.example:9092\"");
        let config = Config::resolve(&[all, named]).expect("an address was given");
        assert_eq!(config.listeners[0].advertised.to_string(), "broker.example:9092");
        let peers = |more| Config::resolve(&[toml(&format!("rpc_addr = \"0.0.0.0:1\"\n{more}"))]);
        assert!(peers("").is_ok(), "nobody is told");
        assert!(peers("seeds = \"a\"").is_err());
        assert!(peers("seeds = \"a\"\nadvertise_rpc_addr = \"b\"").is_ok());
    }

    #[test]
    fn a_node_id_beyond_int32_is_refused() {
        let id = |id: u64| Config::resolve(&[toml(&format!("node_id = {id}"))]);
        assert_eq!(id(2_147_483_647).expect("the largest").node_id, 2_147_483_647);
        let error = id(2_147_483_648).expect_err("too large for the protocol");
        assert!(error.to_string().contains("node_id=2147483648: must be at most 2147483647"), "{error}");
    }

    #[test]
    fn a_seed_list_is_parsed_and_enables_the_peer_listener() {
        let alone = Config::resolve(&[toml("seeds = \"\"")]).expect("no seeds");
        assert!(alone.seeds.is_empty() && !alone.listens_for_peers);
        let config = Config::resolve(&[toml("seeds = \"a, b:33146\"")]).expect("two seeds");
        assert_eq!(config.seeds.iter().map(ToString::to_string).collect::<Vec<_>>(), ["a:33145", "b:33146"]);
        assert!(config.listens_for_peers);
        let error = Config::resolve(&[toml("seeds = \"a:b\"")]).expect_err("no port");
        assert!(error.to_string().contains("seeds=a:b"), "{error}");
    }

    #[test]
    fn the_error_for_a_bad_setting_names_it() {
        let error = Config::resolve(&[toml("[set]\n\"num.partitions\" = 0\n")]).expect_err("0 partitions");
        assert!(error.to_string().contains("num.partitions=0"), "{error}");
        let error = Config::resolve(&[toml("[set]\n\"no.such.setting\" = 1\n")]).expect_err("unknown");
        assert!(error.to_string().contains("no.such.setting"), "{error}");
    }

    #[test]
    fn a_single_node_defaults_to_one_network_thread_fewer_than_its_cores() {
        let mut config = Config::resolve(&[]).unwrap();
        assert_eq!([1, 2, 8].map(|cores| config.network_threads(cores)), [1, 1, 7]);
        config.seeds.push(config.rpc_addr.clone());
        assert_eq!(config.network_threads(2), 2);
        config.settings.threads_network = 5;
        assert_eq!(config.network_threads(2), 5);
    }
}
