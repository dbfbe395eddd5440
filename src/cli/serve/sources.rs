//! Collects the sources of a node's configuration: files, variables, flags, and what the data directory remembers.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::fallbacks;
use super::following::Following;
use super::variables::{self, Variables};
use super::{ServeArgs, rejoined, settings};
use crate::cli::redpanda::bootstrap::Bootstrap;
use crate::cli::redpanda::files::{BOOTSTRAP_YAML, await_testcontainers, is_node_file, mark_as_node_file};
use crate::cli::redpanda::properties::{Findings, Properties, text};
use crate::cli::redpanda::translation::translate;
use crate::config::address::Address;
use crate::config::cluster::StartProperties;
use crate::config::security::http::SERVICES;
use crate::config::security::{Security, dropped_listeners};
use crate::config::{Choices, Config, ConfigError, Mode, ORDER_FILE, SettingValue, boolean, file, kafka_file};
use crate::server::protections::Sources;
use crate::server::upkeep;
use crate::types::settings::names::{self, BROKER_NAMES, Meaning};
use crate::types::trees::CollectTree;

/// Where Redpanda's image keeps its configuration.
const REDPANDA_YAML: &str = "/etc/redpanda/redpanda.yaml";
/// Marks a data directory whose first start used a default that those of Katomic 0.1 do not get.
const DEFAULTS_FILE: &str = "defaults.json";
pub(super) const REPEATED: &str = "it is given several times, and only the last value counts";
/// The name of the source that has the flags and their variables.
pub(super) const FLAGS: &str = "--set";
const IMAGE: &str = "default of the image";
const OLD_ORDER: &str = "this node dates from before Katomic 0.3, and now follows its files and rpk's variables as a new \
                         node does; run `katomic config check`, and give each value that it should keep as a flag";

/// Sources with their names, from the weakest to the strongest. The first has the defaults of the image.
type Layers = Vec<(String, Choices)>;

/// A configuration, and what else its sources have shown. It is valid if there are no problems.
pub(super) struct Resolved {
    /// The flags, with the variables that stand for them.
    pub args: ServeArgs,
    pub config: Config,
    pub findings: Findings,
    pub layers: Layers,
    pub bootstrap: Bootstrap,
    pub sources: Sources,
    pub following: Following,
    pub has_new_defaults: bool,
}

/// Resolves the configuration.
pub(super) fn resolve(typed: &ServeArgs) -> Resolved {
    let (variables, mut findings) = (variables::all(), Findings::default());
    let files = Files::read(typed, &mut findings);
    let (args, of_image) = &typed.with_fallbacks(&variables, &mut findings);
    let (at_first, _) = files.layers(args, of_image, &files.of_cluster, &mut Findings::default());
    let bootstrap = Bootstrap::read(files.of_cluster.clone(), &config_of(&at_first).data_dir);
    let bootstrap = findings.note(bootstrap).unwrap_or_default();
    let (layers, properties) = files.layers(args, of_image, &bootstrap.properties, &mut findings);
    let has_yaml = !files.of_node.0.is_empty() || !bootstrap.properties.0.is_empty();
    let sources =
        Sources { has_files: has_yaml || files.own.is_some(), properties: properties.0.keys().cloned().collect_tree() };
    let (config, following, has_new_defaults) = (config_of(&layers), Following::default(), false);
    let mut resolved =
        Resolved { args: args.clone(), config, findings, layers, bootstrap, sources, following, has_new_defaults };
    resolved.add_variables(args, &variables);
    let typed_mode = args.mode.as_ref().filter(|_| !args.is_by_variable("mode")).map(|_| resolved.config.mode);
    let developer_mode = properties.0.get("developer_mode").and_then(|it| boolean::parse(&text(it)));
    let says_production = typed_mode.is_none() && developer_mode == Some(false);
    // In Redpanda, a file that does not mention `developer_mode` has it off.
    let has_mode = developer_mode.is_some() || resolved.layers[1..].iter().any(|(_, source)| source.mode.is_some());
    if says_production || (!files.of_node.0.is_empty() && !has_mode) {
        resolved.add("developer_mode", setting("auto.create.topics.enable", "false"));
    }
    let may_open = args.is_start && !says_production && !variables.contains_key("RP_BOOTSTRAP_USER");
    resolved.add_http_ports(may_open, &properties, !files.of_node.0.is_empty());
    if resolved.is_new() {
        resolved.add_new_defaults(has_yaml && typed_mode == Some(Mode::DevContainer));
    }
    let (config, problems) = examine(&resolved.layers);
    resolved.findings.problems.extend(problems.into_iter().map(|it| resolved.following.explained(it)));
    resolved.config.is_redpanda_start = args.is_start;
    resolved.config.settings.others.at_start = StartProperties(properties.0.into());
    resolved.config.overridden = examine(&resolved.layers[1..]).0.overridden;
    resolved.check_listeners(&variables);
    resolved.explain_data_dir(&config.data_dir);
    let has_rpks_variables = args.by_variable.values().any(|name| name.starts_with("REDPANDA_"));
    if (resolved.sources.has_files || has_rpks_variables) && fallbacks::is_of_earlier_release(&resolved.config.data_dir)
    {
        resolved.findings.warn("sources", OLD_ORDER);
    }
    typed.note_unread_files(&resolved.config.data_dir, &mut resolved.findings);
    resolved
}

pub(super) fn choices(layers: &[(String, Choices)]) -> Vec<Choices> {
    layers.iter().map(|(_, choices)| choices.clone()).collect()
}

pub(super) fn examine(layers: &[(String, Choices)]) -> (Config, Vec<ConfigError>) {
    Config::examine(&choices(layers))
}

/// Merges the sources. A node that has its data in the image's directory stays there.
fn config_of(layers: &Layers) -> Config {
    let (config, _) = examine(layers);
    let kept = layers[0].1.data_dir.clone().filter(|dir| fallbacks::stays_in(dir, &config.data_dir));
    Config { data_dir: kept.unwrap_or(config.data_dir), ..config }
}

pub(super) fn setting(name: &str, value: &str) -> Choices {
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
        let (mut files, given) = (Self::default(), args.config_file());
        let mut yaml = args.is_start.then(|| PathBuf::from(REDPANDA_YAML));
        // rpk passes over a missing file. Outside of development, that could start a node without its logins.
        let is_optional =
            args.is_start && args.mode.as_deref() == Some("dev-container") && !args.is_by_variable("mode");
        match given {
            Some(path) if is_optional && matches!(path.try_exists(), Ok(false)) => {
                findings.warn(&path.to_string_lossy(), "--config is ignored, because there is no such file");
                yaml = Some(path);
            }
            Some(path) if is_node_file(&path) => {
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
            await_testcontainers(&path, findings);
            files.of_node = Properties::read(&path, findings);
            files.of_cluster = Properties::read(&path.with_file_name(BOOTSTRAP_YAML), findings);
            files.yaml = path;
        }
        files
    }

    /// Returns the image's defaults, the files and the flags as sources, and all of Redpanda's properties.
    fn layers(
        &self,
        args: &ServeArgs,
        of_image: &Choices,
        of_cluster: &Properties,
        findings: &mut Findings,
    ) -> (Layers, Properties) {
        let (mut flags, mut properties) = (args.choices(findings), self.of_node.clone());
        let mut steps = vec![(self.yaml.display().to_string(), properties.clone())];
        properties.overlay(of_cluster, findings);
        steps.push((BOOTSTRAP_YAML.to_owned(), properties.clone()));
        if flags.kafka_addr.is_some() {
            properties.drop_default_listener();
        }
        let is_property = |key: &str| {
            let is_structured = matches!(names::meaning(BROKER_NAMES, key), Some(Meaning::Security | Meaning::Flag(_)));
            let is_kafkas = key.contains('.') || key == "listeners";
            key.starts_with("redpanda.") || (is_structured && !is_kafkas)
        };
        for (key, value) in flags.set.extract_if(.., |key, _| is_property(key)).flat_map(|(key, it)| it.pairs(&key)) {
            findings.note(properties.set(key.trim_start_matches("redpanda."), &value));
        }
        // `serve` opens no HTTP listener by Redpanda's file alone.
        for service in SERVICES.iter().filter(|it| !args.is_start && !flags.set.contains_key(it.setting)) {
            steps.iter_mut().map(|(_, step)| step).chain([&mut properties]).for_each(|it| it.drop_listeners(service));
        }
        // `--admin-addr` may stand for any of the file's listeners.
        if flags.admin_addr.is_none() {
            steps
                .iter_mut()
                .map(|(_, step)| step)
                .chain([&mut properties])
                .for_each(Properties::drop_further_admin_tls);
        }
        // The properties are translated together. A value is then credited to the first file that leads to it.
        let mut rest = translate(&properties, &flags, findings);
        let credit = |(name, step)| (name, take_equal(&mut rest, &translate(&step, &flags, &mut Findings::default())));
        let mut layers = vec![(IMAGE.to_owned(), of_image.clone())];
        layers.extend(steps.into_iter().map(credit));
        if args.is_start || !self.of_node.0.is_empty() || !of_cluster.0.is_empty() {
            mark_as_node_file(&mut layers[1].1, &self.yaml);
        }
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
        set: from.set.extract_if(.., |key, value| other.set.get(key) == Some(value)).collect_tree(),
        ..Choices::default()
    }
}

impl Resolved {
    /// Adds a source that overrides only the image's defaults.
    pub fn add(&mut self, name: &str, choices: Choices) {
        self.layers.insert(1, (name.to_owned(), choices));
        self.config = config_of(&self.layers);
    }

    /// Refuses to start without a listener that any source secures.
    fn check_listeners(&mut self, variables: &Variables) {
        // A flag hides these from the layers.
        let hidden = Choices {
            kafka_addr: variables.get("KATOMIC_KAFKA_ADDR").cloned(),
            set: settings(&rejoined(&self.args.env_set), false, &mut Findings::default()),
            ..Choices::default()
        };
        let hidden = [("KATOMIC_…".to_owned(), hidden)];
        let flag = self.args.by_variable.get("kafka_addr").map_or("--kafka-addr", String::as_str);
        // Without listeners, there is a problem already.
        for (source, choices) in self.layers.iter().chain(&hidden).filter(|_| !self.config.listeners.is_empty()) {
            for name in choices.listener_lists().iter().flat_map(|list| dropped_listeners(list, &self.config)) {
                let expected = format!(
                    "a list with the listener {name}, which {source} secures; check {flag} and the setting `listeners`"
                );
                self.findings.problems.push(ConfigError::bad("kafka_addr", "…", &expected));
            }
        }
    }

    /// Warns if the sources name another directory than the image.
    fn explain_data_dir(&mut self, named: &Path) {
        let other = self.layers[0].1.data_dir.clone().filter(|dir| !fallbacks::is_same_dir(dir, named));
        let Some(of_image) = other else { return };
        let (usual, named) = (of_image.display(), named.display());
        let reason = if self.config.data_dir == of_image {
            self.layers.push((IMAGE.to_owned(), Choices { data_dir: Some(of_image.clone()), ..Choices::default() }));
            format!("this node has its data in {usual}, and stays there; for {named}, move it or set KATOMIC_DATA_DIR")
        } else {
            format!("the data is in {named}, not in the image's volume {usual}; that directory needs a volume too")
        };
        self.findings.warn("data_dir", &reason);
    }

    pub fn is_new(&self) -> bool {
        let has = |name| self.config.data_dir.join(name).exists();
        has(DEFAULTS_FILE) || !has("node.json")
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
        fallbacks::mark(data_dir, ORDER_FILE);
        self.following.save(data_dir)?;
        self.bootstrap.save(data_dir)
    }
}

/// Returns whether a setting of [`FLAGS`] comes from `KATOMIC_SET`.
pub(super) fn is_from_variable(args: &ServeArgs, name: &str) -> bool {
    let has = |words: &[String]| settings(words, true, &mut Findings::default()).contains_key(name);
    has(&rejoined(&args.env_set)) && !has(&args.set)
}
