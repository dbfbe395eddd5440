//! Collects the sources of a node's configuration: files, variables, flags, and what the data directory remembers.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::variables::{self, CHOICE, Variables};
use super::{ServeArgs, kafka_images, path, rejoined, settings};
use crate::cli::redpanda::bootstrap::Bootstrap;
use crate::cli::redpanda::properties::{Findings, Properties, text};
use crate::cli::redpanda::translation::translate;
use crate::config::address::Address;
use crate::config::security::Security;
use crate::config::security::http::SERVICES;
use crate::config::{Choices, Config, ConfigError, Mode, SettingValue, boolean, file, kafka_file};
use crate::server::protections::Sources;
use crate::server::upkeep;
use crate::types::settings::names::{self, BROKER_NAMES, Meaning};

/// Where Redpanda's image keeps its configuration.
const REDPANDA_YAML: &str = "/etc/redpanda/redpanda.yaml";
/// Marks a data directory whose first start used a default that those of Katomic 0.1 do not get.
const DEFAULTS_FILE: &str = "defaults.json";
pub(super) const REPEATED: &str = "it is given several times, and only the last value counts";
/// The name of the source that has the flags and their variables.
pub(super) const FLAGS: &str = "--set";

/// Sources with their names, from the weakest to the strongest.
type Layers = Vec<(String, Choices)>;

/// A configuration, and what else its sources have shown. It is valid if there are no problems.
pub(super) struct Resolved {
    pub config: Config,
    pub findings: Findings,
    pub layers: Layers,
    pub bootstrap: Bootstrap,
    pub sources: Sources,
    /// The variables of Kafka's images are among the sources.
    pub follows_variables: bool,
    has_new_defaults: bool,
}

pub(super) fn resolve(args: &ServeArgs) -> Resolved {
    let (mut findings, variables) = (Findings::default(), variables::all());
    let files = Files::read(args, &mut findings);
    let (at_first, _) = files.layers(args, &files.of_cluster, &mut Findings::default());
    let bootstrap = Bootstrap::read(files.of_cluster.clone(), &examine(&at_first).0.data_dir);
    let bootstrap = findings.note(bootstrap).unwrap_or_default();
    let (layers, properties) = files.layers(args, &bootstrap.properties, &mut findings);
    let has_yaml = !files.of_node.0.is_empty() || !bootstrap.properties.0.is_empty();
    let sources =
        Sources { has_files: has_yaml || files.own.is_some(), properties: properties.0.keys().cloned().collect() };
    let (config, follows_variables, has_new_defaults) = (examine(&layers).0, false, false);
    let mut resolved = Resolved { config, findings, layers, bootstrap, sources, follows_variables, has_new_defaults };
    resolved.add_variables(args, &variables);
    let typed_mode = args.mode.as_ref().filter(|_| !args.is_by_variable("mode")).map(|_| resolved.config.mode);
    let developer_mode = properties.0.get("developer_mode").and_then(|it| boolean::parse(&text(it)));
    let says_production = typed_mode.is_none() && developer_mode == Some(false);
    if says_production {
        resolved.add("developer_mode", setting("auto.create.topics.enable", "false"));
    }
    let may_open = args.is_start && !says_production && !variables.contains_key("RP_BOOTSTRAP_USER");
    resolved.add_http_ports(may_open, &properties, !files.of_node.0.is_empty());
    if resolved.is_new() {
        resolved.add_new_defaults(has_yaml && typed_mode == Some(Mode::DevContainer));
    }
    let (config, problems) = examine(&resolved.layers);
    resolved.findings.problems.extend(problems);
    Resolved { config: Config { is_redpanda_start: args.is_start, ..config }, ..resolved }
}

fn examine(layers: &Layers) -> (Config, Vec<ConfigError>) {
    Config::examine(&layers.iter().map(|(_, choices)| choices.clone()).collect::<Vec<_>>())
}

fn setting(name: &str, value: &str) -> Choices {
    Choices { set: [(name.to_owned(), SettingValue::Text(value.to_owned()))].into(), ..Choices::default() }
}

#[derive(Default)]
struct Files {
    path: PathBuf,
    /// Katomic's or Kafka's file.
    own: Option<Choices>,
    yaml: PathBuf,
    of_node: Properties,
    of_cluster: Properties,
}

impl Files {
    fn read(args: &ServeArgs, findings: &mut Findings) -> Self {
        let (mut files, given) = (Self::default(), path(&args.config));
        let mut yaml = args.is_start.then(|| PathBuf::from(REDPANDA_YAML));
        match given {
            Some(path) if file::has_extension(&path, &["yaml", "yml"]) => {
                let missing =
                    |error: std::io::Error| ConfigError::File { path: path.clone(), reason: error.to_string() };
                yaml = findings.note(std::fs::metadata(&path).map_err(missing)).map(|_| path);
            }
            Some(path) => {
                let read = Choices::read(&path, &mut findings.problems);
                if file::has_extension(&path, &["properties"]) && path.is_file() {
                    let repeated = kafka_file::repeated(&file::read_text(&path).unwrap_or_default());
                    repeated.iter().for_each(|name| findings.warn(name, REPEATED));
                }
                (files.own, files.path) = (findings.note(read), path);
            }
            None => {}
        }
        if let Some(path) = yaml {
            files.of_node = Properties::read(&path, findings);
            files.of_cluster = Properties::read(&path.with_file_name(".bootstrap.yaml"), findings);
            files.yaml = path;
        }
        files
    }

    /// Returns the files and the flags as sources, and all of Redpanda's properties.
    fn layers(&self, args: &ServeArgs, of_cluster: &Properties, findings: &mut Findings) -> (Layers, Properties) {
        let (mut flags, mut properties) = (args.choices(findings), self.of_node.clone());
        let mut steps = vec![(self.yaml.display().to_string(), properties.clone())];
        properties.overlay(of_cluster, findings);
        steps.push((".bootstrap.yaml".to_owned(), properties.clone()));
        if flags.kafka_addr.is_some() {
            properties.drop_default_listener();
        }
        let is_property = |key: &str| {
            let is_structured = matches!(names::meaning(BROKER_NAMES, key), Some(Meaning::Security | Meaning::Flag(_)));
            key.starts_with("redpanda.") || (is_structured && !key.contains('.'))
        };
        for (key, value) in flags.set.extract_if(.., |key, _| is_property(key)).flat_map(|(key, it)| it.pairs(&key)) {
            findings.note(properties.set(key.trim_start_matches("redpanda."), &value));
        }
        // `serve` opens no HTTP listener by Redpanda's file alone.
        for service in SERVICES.iter().filter(|it| !args.is_start && !flags.set.contains_key(it.setting)) {
            steps.iter_mut().map(|(_, step)| step).chain([&mut properties]).for_each(|it| it.drop_listeners(service));
        }
        // The properties are translated together. A value is then credited to the first file that leads to it.
        let mut rest = translate(&properties, &flags, findings);
        let credit = |(name, step)| (name, take_equal(&mut rest, &translate(&step, &flags, &mut Findings::default())));
        let mut layers: Layers = steps.into_iter().map(credit).collect();
        layers.push(("--set redpanda.…".to_owned(), rest));
        layers.extend(self.own.clone().map(|own| (self.path.display().to_string(), own)));
        layers.push((FLAGS.to_owned(), flags));
        (layers, properties)
    }
}

/// Removes the values that `other` has too, and returns them.
fn take_equal(from: &mut Choices, other: &Choices) -> Choices {
    fn take<T: PartialEq>(own: &mut Option<T>, other: &Option<T>) -> Option<T> {
        own.take_if(|own| other.as_ref() == Some(own))
    }
    Choices {
        data_dir: take(&mut from.data_dir, &other.data_dir),
        node_id: take(&mut from.node_id, &other.node_id),
        kafka_addr: take(&mut from.kafka_addr, &other.kafka_addr),
        advertise_kafka_addr: take(&mut from.advertise_kafka_addr, &other.advertise_kafka_addr),
        rpc_addr: take(&mut from.rpc_addr, &other.rpc_addr),
        advertise_rpc_addr: take(&mut from.advertise_rpc_addr, &other.advertise_rpc_addr),
        admin_addr: take(&mut from.admin_addr, &other.admin_addr),
        seeds: take(&mut from.seeds, &other.seeds),
        rack: take(&mut from.rack, &other.rack),
        set: from.set.extract_if(.., |key, value| other.set.get(key) == Some(value)).collect(),
        ..Choices::default()
    }
}

impl Resolved {
    /// Adds a source that all others override.
    fn add(&mut self, name: &str, choices: Choices) {
        self.layers.insert(0, (name.to_owned(), choices));
        self.config = examine(&self.layers).0;
    }

    fn is_new(&self) -> bool {
        let has = |name| self.config.data_dir.join(name).exists();
        has(DEFAULTS_FILE) || !has("node.json")
    }

    /// Follows the variables of Kafka's images if they ask for a protection that nothing else gives. A node that has
    /// run without them does not: they could move its directory, or shorten its retention.
    fn add_variables(&mut self, args: &ServeArgs, variables: &Variables) {
        let is_chosen = match variables.get(CHOICE).map(|choice| choice.to_ascii_lowercase()).as_deref() {
            Some("ignore") => return,
            Some("follow") => true,
            None => false,
            Some(other) => return self.findings.problems.push(ConfigError::bad(CHOICE, other, "follow or ignore")),
        };
        let is_needed = variables::unmet(variables, &self.config).iter().any(|name| name.starts_with("KAFKA_"));
        if is_chosen || (is_needed && self.is_new()) {
            let choices = kafka_images::settings(variables, &mut self.findings);
            // These are the defaults of Katomic's image.
            if let Some((_, flags)) = self.layers.last_mut().filter(|_| choices.set.contains_key("listeners")) {
                flags.kafka_addr.take_if(|it| it == "0.0.0.0:9092" && args.is_by_variable("kafka_addr"));
                flags.rpc_addr.take_if(|it| it == "0.0.0.0:33145" && args.is_by_variable("rpc_addr"));
            }
            self.add("KAFKA_…", choices);
            (self.follows_variables, self.has_new_defaults, self.sources.has_files) = (true, !is_chosen, true);
        }
        let has_sasl = Security::examine(&self.config).0.listeners.iter().any(|listener| listener.sasl.is_some());
        if let Some(path) = kafka_images::jaas_file(variables).filter(|_| has_sasl) {
            if self.follows_variables || self.is_new() {
                let choices = self.findings.note(kafka_images::read_jaas(&path)).unwrap_or_default();
                self.add(&path.display().to_string(), choices);
                self.has_new_defaults |= !is_chosen;
            } else {
                self.findings.warn("KAFKA_OPTS", &format!("this node reads its JAAS file only with {CHOICE}=follow"));
            }
        }
        for name in variables::unmet(variables, &self.config) {
            let follow = if name.starts_with("KAFKA_") && !self.follows_variables { "follow or " } else { "" };
            let expected = format!(
                "matched by the node's settings, which lack this protection; give it with --set, or set {CHOICE} to {follow}ignore"
            );
            self.findings.problems.push(ConfigError::bad(&name, "…", &expected));
        }
    }

    /// Opens the usual HTTP ports of a development node without security, unless its `redpanda.yaml` lacks their
    /// sections. Warns of a section that opens nothing.
    fn add_http_ports(&mut self, may_open: bool, properties: &Properties, has_yaml: bool) {
        let (security, _) = Security::examine(&self.config);
        let is_open = self.config.mode != Mode::Production && !security.protects() && security.super_users.is_empty();
        let host = self.config.listeners.first().map(|it| it.address.host.clone()).filter(|_| may_open && is_open);
        for service in SERVICES {
            let mut given = self.layers.iter().flat_map(|(_, it)| &it.set).flat_map(|(key, value)| value.pairs(key));
            if given.any(|(key, _)| names::normalized(&key) == service.setting) {
                continue;
            }
            let section = properties.0.get(service.section);
            // Entries without an address may still ask for TLS or a login.
            let is_wanted = section.map_or(!has_yaml, |it| service.properties().iter().all(|key| it[key].is_null()));
            if let Some(host) = host.clone().filter(|_| is_wanted) {
                let address = Address { host, port: service.port };
                self.add("default of `start`", setting(service.setting, &address.to_string()));
            } else if section.is_some() {
                self.findings.warn(service.section, &format!("this section opens no port here; use {}", service.flag));
            }
        }
    }

    /// Adds the defaults that would take a check away from a node of Katomic 0.1.
    fn add_new_defaults(&mut self, is_redpanda_test: bool) {
        let (as_in_kafka, mut config) = (("katomic.sasl.inherits.client.auth", "false"), self.config.clone());
        config.settings.security.set(as_in_kafka.0, as_in_kafka.1);
        let matters = Security::examine(&config).0.listeners.iter().any(|listener| listener.waives_certificates);
        let open_users =
            (is_redpanda_test && !config.has_other_seeds()).then_some(("katomic.admin.users.open", "true"));
        for (name, value) in matters.then_some(as_in_kafka).into_iter().chain(open_users) {
            self.add("default of a new node", setting(name, value));
            self.has_new_defaults = true;
        }
    }

    /// Returns the problems of the sources, and those of the key files.
    pub fn all_problems(&self) -> Vec<String> {
        let of_sources = ConfigError::distinct(self.findings.problems.clone());
        of_sources
            .iter()
            .map(ConfigError::to_string)
            .chain(crate::server::security::check_files(&self.config))
            .collect()
    }

    /// Stores what later starts must know.
    pub fn save(&self, data_dir: &Path) -> std::io::Result<()> {
        if self.has_new_defaults && !data_dir.join(DEFAULTS_FILE).exists() {
            upkeep::save(&data_dir.join(DEFAULTS_FILE), &BTreeMap::from([("defaults", 2)]))?;
        }
        self.bootstrap.save(data_dir)
    }
}

/// Returns whether a setting of [`FLAGS`] comes from `KATOMIC_SET`.
pub(super) fn is_from_variable(args: &ServeArgs, name: &str) -> bool {
    let has = |words: &[String]| settings(words, true, &mut Findings::default()).contains_key(name);
    has(&rejoined(&args.env_set)) && !has(&args.set)
}
