//! Merges the sources of a configuration, and finds all their problems at once.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::address::Address;
use super::listeners::Listener;
use super::security::Security;
use super::settings::Settings;
use super::{Choices, Config, ConfigError, Mode, Origin, kafka_file, logging};
use crate::types::settings::names::{self, BROKER_NAMES};
use crate::types::settings::whole_number;

/// The default port for connections between nodes.
const RPC_PORT: u16 = 33145;
/// A file with more problems is no configuration, and is not read on.
const PROBLEMS_MAX: usize = 200;

fn last<T: Clone>(sources: &[Choices], field: impl Fn(&Choices) -> &Option<T>) -> Option<T> {
    sources.iter().rev().find_map(|source| field(source).clone())
}

fn is_redpanda_setup(sources: &[Choices]) -> bool {
    sources.iter().any(|source| source.origin == Origin::Redpanda)
}

impl Config {
    /// Merges the sources, with a default in place of each invalid value. Also returns the problems.
    pub(crate) fn examine(sources: &[Choices]) -> (Self, Vec<ConfigError>) {
        let mut problems = Vec::new();
        let sources = &kafka_file::translated(sources, &mut problems);
        let mode = last(sources, |s| &s.mode).unwrap_or_default();
        let settings = settings(mode, sources, &mut problems);
        let mut address = |key: &str, given: Option<String>, default: Address| {
            let Some(given) = given else { return default };
            let parsed = Address::parse_or(&given, Some(default.port));
            parsed.map_err(|expected| problems.push(ConfigError::bad(key, &given, expected))).unwrap_or(default)
        };
        let local = |port| Address { host: "127.0.0.1".into(), port };
        let seeds = last(sources, |s| &s.seeds).unwrap_or_default();
        let seeds = seeds.split(',').map(str::trim).filter(|seed| !seed.is_empty());
        let seeds: Vec<Address> = seeds.map(|seed| address("seeds", Some(seed.to_owned()), local(RPC_PORT))).collect();
        let rpc_addr = address("rpc_addr", last(sources, |s| &s.rpc_addr), local(RPC_PORT));
        let listening = last(sources, |s| &s.kafka_addr).unwrap_or_else(|| local(9092).to_string());
        let advertised = last(sources, |s| &s.advertise_kafka_addr).unwrap_or_default();
        let mut config = Self {
            data_dir: last(sources, |s| &s.data_dir).unwrap_or_else(|| PathBuf::from("katomic-data")),
            node_id: last(sources, |s| &s.node_id).unwrap_or(0),
            is_node_id_given: sources.iter().any(|source| source.node_id.is_some()),
            is_redpanda_start: false,
            is_redpanda_setup: is_redpanda_setup(sources),
            is_rpc_addr_default: false,
            listens_for_peers: sources.iter().any(|source| source.rpc_addr.is_some()) || !seeds.is_empty(),
            advertise_rpc_addr: address(
                "advertise_rpc_addr",
                last(sources, |s| &s.advertise_rpc_addr),
                rpc_addr.clone(),
            ),
            rpc_addr,
            admin_addr: address("admin_addr", last(sources, |s| &s.admin_addr), local(9644)),
            listeners: Listener::all(&listening, &advertised, mode).unwrap_or_else(|problem| {
                problems.push(problem);
                Listener::all(&listening, "localhost", mode).unwrap_or_default()
            }),
            seeds,
            rack: last(sources, |s| &s.rack),
            mode,
            unsafe_bypass_fsync: last(sources, |s| &s.unsafe_bypass_fsync).unwrap_or(false),
            log: logging::checked(last(sources, |s| &s.log)).map_err(|it| problems.push(it)).unwrap_or_default(),
            settings,
            overridden: overridden(sources),
        };
        // Redpanda's image has its defaults in a file. No node can join one that advertises all interfaces.
        config.is_rpc_addr_default = match sources.iter().rfind(|it| it.rpc_addr.is_some()).map(|it| it.origin) {
            Some(Origin::Image) => true,
            Some(Origin::Redpanda) => config.advertise_rpc_addr.is_unspecified(),
            Some(Origin::Operator) | None => false,
        };
        config.check_identity(&mut problems);
        // Without listeners, every setting for them would seem misplaced.
        if !config.listeners.is_empty() {
            let (security, of_security) = Security::examine(&config);
            problems.extend(of_security);
            if security.closes_peer_port {
                (config.seeds, config.listens_for_peers) = (Vec::new(), false);
            }
        }
        (config, problems)
    }

    fn check_identity(&self, problems: &mut Vec<ConfigError>) {
        if self.seeds.is_empty() && self.settings.others.needs_seeds {
            problems.push(ConfigError::bad("seeds", "", "given, because empty_seed_starts_cluster is false"));
        }
        problems.extend(self.settings.store.check(!self.seeds.is_empty()).err());
        // Clients see it as a broker id of 32 bits.
        if i32::try_from(self.node_id).is_err() {
            problems.push(ConfigError::bad("node_id", &self.node_id.to_string(), &format!("at most {}", i32::MAX)));
        }
        if !self.seeds.is_empty() && self.advertise_rpc_addr.is_unspecified() {
            let expected = "an address that other nodes can connect to; 0.0.0.0 is none";
            problems.push(ConfigError::bad("advertise_rpc_addr", &self.advertise_rpc_addr.to_string(), expected));
        }
    }
}

/// Applies the settings of all sources, in order, to the defaults.
fn settings(mode: Mode, sources: &[Choices], problems: &mut Vec<ConfigError>) -> Settings {
    let mut settings = Settings::for_mode(mode);
    if is_redpanda_setup(sources) {
        settings.registry_authorization = Some(false);
    }
    for source in sources {
        let mut seen = BTreeMap::new();
        for (key, value) in source.set.iter().flat_map(|(key, value)| value.pairs(key)) {
            if problems.len() >= PROBLEMS_MAX {
                return settings;
            }
            problems.extend(settings.set(&key, &value).err());
            let (name, value) = names::renamed(BROKER_NAMES, key.trim_start_matches("redpanda."), value.trim());
            let value = whole_number(&name, &value).ok_or(value);
            let other = seen.insert(name, (key.clone(), value.clone())).filter(|(_, other)| *other != value);
            problems.extend(other.map(|(other, _)| ConfigError::twice(&key, &other)));
        }
    }
    settings.limit_message_bytes();
    problems.extend(settings.check().err());
    problems.extend(settings.needed_in_production().filter(|_| mode == Mode::Production));
    settings
}

/// Returns the keys for which two sources give different values.
fn overridden(sources: &[Choices]) -> Vec<&'static str> {
    fn twice<T: PartialEq>(sources: &[Choices], field: impl Fn(&Choices) -> &Option<T>) -> bool {
        let mut given = sources.iter().rev().filter_map(|source| field(source).as_ref());
        given.next().is_some_and(|last| given.any(|other| other != last))
    }
    let keys = [
        ("data_dir", twice(sources, |s| &s.data_dir)),
        ("node_id", twice(sources, |s| &s.node_id)),
        ("kafka_addr", twice(sources, |s| &s.kafka_addr)),
        ("advertise_kafka_addr", twice(sources, |s| &s.advertise_kafka_addr)),
        ("rpc_addr", twice(sources, |s| &s.rpc_addr)),
        ("advertise_rpc_addr", twice(sources, |s| &s.advertise_rpc_addr)),
        ("admin_addr", twice(sources, |s| &s.admin_addr)),
        ("seeds", twice(sources, |s| &s.seeds)),
        ("rack", twice(sources, |s| &s.rack)),
        ("mode", twice(sources, |s| &s.mode)),
        ("unsafe_bypass_fsync", twice(sources, |s| &s.unsafe_bypass_fsync)),
        ("log", twice(sources, |s| &s.log)),
    ];
    keys.into_iter().filter(|(_, twice)| *twice).map(|(key, _)| key).collect()
}
