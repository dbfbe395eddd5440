//! `katomic serve`: runs a node. Flags and their environment variables override the file, which overrides the
//! defaults. `katomic start` also accepts Redpanda's command lines ([`redpanda`](super::redpanda)).

pub(super) mod check;
mod fallbacks;
mod following;
mod kafka_images;
mod sources;
mod variables;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args};

use super::redpanda::properties::Findings;
use crate::config::security::Given;
use crate::config::settings::Settings;
use crate::config::settings::table::{HTTP_PROXY_ADDR, HTTP_PROXY_ADVERTISED, REGISTRY_ADDR};
use crate::config::{Choices, Config, ConfigError, Origin, SettingValue, boolean, logging};
use crate::types::settings::names::{self, BROKER_NAMES};
use crate::types::trees::CollectTree;
use sources::Resolved;

/// The flags of `katomic serve`.
#[derive(Args, Clone, Debug, Default)]
#[command(args_override_self = true)]
pub struct ServeArgs {
    /// The node's data directory [default: ./katomic-data]
    #[arg(long, env = "KATOMIC_DATA_DIR", value_name = "DIR")]
    data_dir: Option<OsString>,
    /// Id of this node, unique in its cluster [default: the data directory's, else one is assigned]
    #[arg(long, env = "KATOMIC_NODE_ID")]
    node_id: Option<String>,
    /// Where Kafka clients connect [default: 127.0.0.1:9092]. Several listeners have names:
    /// internal://0.0.0.0:9092,external://0.0.0.0:19092
    #[arg(long, env = "KATOMIC_KAFKA_ADDR", value_name = "HOST:PORT,…")]
    kafka_addr: Vec<String>,
    /// The addresses advertised to Kafka clients, by listener name [default: --kafka-addr]
    #[arg(long, env = "KATOMIC_ADVERTISE_KAFKA_ADDR", value_name = "HOST:PORT,…")]
    advertise_kafka_addr: Vec<String>,
    /// Where other nodes connect [default: 127.0.0.1:33145]
    #[arg(long, env = "KATOMIC_RPC_ADDR", value_name = "HOST:PORT")]
    rpc_addr: Option<String>,
    /// The address advertised to other nodes [default: --rpc-addr]
    #[arg(long, env = "KATOMIC_ADVERTISE_RPC_ADDR", value_name = "HOST:PORT")]
    advertise_rpc_addr: Option<String>,
    /// HTTP address for health checks, metrics and the admin API [default: 127.0.0.1:9644]
    #[arg(long, env = "KATOMIC_ADMIN_ADDR", value_name = "HOST:PORT")]
    admin_addr: Option<String>,
    /// Address of the schema registry, with names as in --kafka-addr [default: none]
    #[arg(long, env = "KATOMIC_SCHEMA_REGISTRY_ADDR", value_name = "HOST:PORT,…")]
    schema_registry_addr: Vec<String>,
    /// Address of the HTTP proxy and of atomic writes, with names as in --kafka-addr [default: none]
    #[arg(long, visible_alias = "http-proxy-addr", env = "KATOMIC_PANDAPROXY_ADDR", value_name = "HOST:PORT,…")]
    pandaproxy_addr: Vec<String>,
    /// The addresses advertised to the HTTP proxy's consumers, by listener name [default: the request's Host]
    #[arg(long, env = "KATOMIC_ADVERTISE_PANDAPROXY_ADDR", value_name = "HOST:PORT,…")]
    advertise_pandaproxy_addr: Vec<String>,
    /// RPC addresses of all founding nodes, of the first node, or of any member [default: none, start a cluster]
    #[arg(long, env = "KATOMIC_SEEDS", value_name = "HOST:PORT,…")]
    seeds: Vec<String>,
    /// Kafka's server.properties, redpanda.yaml, or a TOML file with these flags as keys and a table `set`
    #[arg(long, env = "KATOMIC_CONFIG", value_name = "FILE")]
    config: Vec<OsString>,
    /// Rack of this node
    #[arg(long, env = "KATOMIC_RACK")]
    rack: Option<String>,
    /// dev, dev-container or production [default: dev]
    #[arg(long, env = "KATOMIC_MODE")]
    mode: Option<String>,
    /// Any setting by Kafka's or Redpanda's name, e.g. transaction.max.timeout.ms=1h; may be repeated.
    /// KATOMIC_SET takes several, separated by commas; a flag wins over it key by key
    #[arg(long = "set", value_name = "KEY=VALUE", num_args = 1..=2, allow_negative_numbers = true)]
    set: Vec<String>,
    /// The environment's settings: apart from `--set`, which would replace them all.
    #[arg(long, env = "KATOMIC_SET", hide = true, value_delimiter = ',')]
    env_set: Vec<String>,
    /// DANGER: acknowledge from the page cache; a power cut then loses acknowledged writes
    #[arg(long, env = "KATOMIC_UNSAFE_BYPASS_FSYNC", num_args = 0..=1, default_missing_value = "true", value_name = "true|false",
        value_parser = parse_bypass_fsync)]
    unsafe_bypass_fsync: Option<bool>,
    /// Log filter, e.g. info,katomic::log=debug [default: info,openraft=error]
    #[arg(long, env = "KATOMIC_LOG", value_name = "FILTER")]
    log: Option<String>,
    /// The command is `start`, so Redpanda's files are read.
    #[arg(skip)]
    is_start: bool,
    /// The flags whose values come from variables, with the names of those.
    #[arg(skip)]
    by_variable: BTreeMap<String, String>,
}

/// Rejoins the values of `KATOMIC_SET` that contain commas. A piece starts a new setting only if it begins with a
/// name that has a dot or an underscore, followed by `=`. A subject's `OU=apps` therefore continues the value.
fn rejoined(pieces: &[String]) -> Vec<String> {
    let is_name = |name: &str| {
        name.contains(['.', '_'])
            && name.starts_with(|first: char| first.is_ascii_alphabetic())
            && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-[]".contains(letter))
    };
    let mut pairs: Vec<String> = Vec::new();
    for piece in pieces.iter().filter(|piece| !piece.trim().is_empty()) {
        let is_list = |pair: &&mut String| pair.split_once('=').is_some_and(|(key, _)| takes_commas(key.trim()));
        match pairs.last_mut().filter(is_list) {
            Some(pair) if !piece.split_once('=').is_some_and(|(name, _)| is_name(name.trim())) => {
                *pair += &format!(",{piece}")
            }
            _ => pairs.push(piece.clone()),
        }
    }
    pairs
}

/// Returns whether a setting's value may contain commas.
fn takes_commas(key: &str) -> bool {
    let lists =
        ["katomic.delete.topic.protected", "log.cleanup.policy", HTTP_PROXY_ADDR, HTTP_PROXY_ADVERTISED, REGISTRY_ADDR];
    let is_foreign = key.starts_with("redpanda.") || names::meaning(BROKER_NAMES, key).is_some();
    lists.contains(&key)
        || key.ends_with(".id.prefixes")
        || is_foreign
        || Settings::is_secret(key)
        || Given::default().set(key, "")
}

/// Parses `--unsafe-bypass-fsync` or its variable. An empty value keeps fsync on.
fn parse_bypass_fsync(value: &str) -> Result<bool, &'static str> {
    let parsed = if value.trim().is_empty() { Some(false) } else { boolean::parse(value) };
    parsed.ok_or("the flag and KATOMIC_UNSAFE_BYPASS_FSYNC take true or false, without quotes")
}

fn path(given: &Option<OsString>) -> Option<PathBuf> {
    given.as_ref().filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// Parses the settings of `--set` or `KATOMIC_SET`. With `may_be_apart`, a name and its value may be two words.
fn settings(words: &[String], may_be_apart: bool, findings: &mut Findings) -> BTreeMap<String, SettingValue> {
    let (mut set, mut words) = (BTreeMap::new(), words.iter().filter(|word| !word.trim().is_empty()));
    while let Some(word) = words.next() {
        let pair = word.split_once('=').or_else(|| Some((word, may_be_apart.then(|| words.next())??)));
        let Some((key, value)) = findings.note(pair.ok_or_else(|| ConfigError::bad("--set", word, "KEY=VALUE"))) else {
            continue;
        };
        if let Some(reason) = Settings::reason_to_skip(key, value) {
            findings.warn(key, reason);
            continue;
        }
        // Under one name, so that a flag overrides the variable however each spells it.
        let (key, value) = names::renamed(BROKER_NAMES, key, value.trim());
        let value = SettingValue::Text(value);
        if set.insert(key.clone(), value.clone()).is_some_and(|earlier| earlier != value) {
            findings.warn(&key, sources::REPEATED);
        }
    }
    set
}

impl ServeArgs {
    /// Returns the flags that stand for a setting: its name, the flag's, and the values.
    fn of_http(&self) -> [(&'static str, &'static str, &[String]); 3] {
        [
            (REGISTRY_ADDR, "schema_registry_addr", &self.schema_registry_addr),
            (HTTP_PROXY_ADDR, "pandaproxy_addr", &self.pandaproxy_addr),
            (HTTP_PROXY_ADVERTISED, "advertise_pandaproxy_addr", &self.advertise_pandaproxy_addr),
        ]
    }

    /// Returns the file of the last `--config`.
    fn config_file(&self) -> Option<PathBuf> {
        path(&self.config.last().cloned())
    }

    /// Reports the files of earlier `--config` flags, which may hold the node's protections. An existing node only gets
    /// a warning, so that an upgrade does not stop it.
    fn note_unread_files(&self, data_dir: &Path, findings: &mut Findings) {
        for file in self.config.iter().filter(|file| !file.is_empty() && Some(*file) != self.config.last()) {
            let reason = "only the last --config is read; put all settings into one file";
            match fallbacks::has_data(data_dir) {
                true => findings.warn(&file.to_string_lossy(), reason),
                false => findings.problems.push(ConfigError::File { path: file.into(), reason: reason.to_owned() }),
            }
        }
    }

    /// Converts the flags to a configuration source.
    fn choices(&self, findings: &mut Findings) -> Choices {
        let mut set = settings(&rejoined(&self.env_set), false, findings);
        set.extend(settings(&self.set, true, findings));
        // An empty value counts as none: compose files and charts pass unset variables on that way.
        let given = |value: &Option<String>| Some(value.as_deref()?.trim().to_owned()).filter(|text| !text.is_empty());
        let list = |values: &[String]| given(&Some(values.join(",")));
        for (name, value) in self.of_http().into_iter().filter_map(|(name, _, values)| Some((name, list(values)?))) {
            let value = SettingValue::Text(value);
            if set.insert(name.to_owned(), value.clone()).is_some_and(|earlier| earlier != value) {
                findings.warn(name, sources::REPEATED);
            }
        }
        let own = [
            ("seeds", &self.seeds[..]),
            ("kafka_addr", &self.kafka_addr[..]),
            ("advertise_kafka_addr", &self.advertise_kafka_addr[..]),
        ];
        for (name, values) in own.into_iter().chain(self.of_http().map(|(_, name, values)| (name, values))) {
            if let Some(value) = values.iter().find(|value| value.contains('"')) {
                findings.problems.push(ConfigError::bad(name, value, "addresses without stray quotes"));
            }
        }
        // Only as a flag does an empty value remove the file's seeds.
        let has_no_seeds = !self.seeds.is_empty() && std::env::var_os("KATOMIC_SEEDS").is_none();
        let node_id = |id: String| id.parse().map_err(|_| ConfigError::bad("node_id", &id, "a whole number"));
        Choices {
            data_dir: path(&self.data_dir),
            node_id: given(&self.node_id).and_then(|id| findings.note(node_id(id))),
            kafka_addr: list(&self.kafka_addr),
            advertise_kafka_addr: list(&self.advertise_kafka_addr),
            rpc_addr: given(&self.rpc_addr),
            advertise_rpc_addr: given(&self.advertise_rpc_addr),
            admin_addr: given(&self.admin_addr),
            seeds: list(&self.seeds).or(has_no_seeds.then(String::new)),
            rack: given(&self.rack),
            mode: given(&self.mode).and_then(|mode| findings.note(mode.parse())),
            unsafe_bypass_fsync: self.unsafe_bypass_fsync,
            log: given(&self.log),
            set,
            origin: Origin::Operator,
        }
    }

    /// Resolves the configuration from the flags, the file and the defaults.
    pub(super) fn config(&self) -> Result<Config, ConfigError> {
        let Resolved { config, findings, .. } = sources::resolve(self);
        ConfigError::of_all(findings.problems).map_or(Ok(config), Err)
    }

    /// Notes how the flags were given. `start` also reads the files of Redpanda's image.
    pub(super) fn as_typed(&self, line: &ArgMatches, is_start: bool) -> Self {
        let own = std::iter::successors(Some(line), |level| Some(level.subcommand()?.1)).last().unwrap_or(line);
        let ids = own.ids().map(ToString::to_string);
        let ids = ids.filter(|id| own.value_source(id) == Some(ValueSource::EnvVariable));
        let by_variable = ids.map(|id| (id.clone(), fallbacks::variable_of(&id))).collect_tree();
        Self { is_start, by_variable, ..self.clone() }
    }

    fn is_by_variable(&self, flag: &str) -> bool {
        self.by_variable.contains_key(flag)
    }

    /// Resolves the configuration again for a reload.
    fn read_again(&self) -> Result<Config, ConfigError> {
        if self.config_file().is_none() { Err(ConfigError::NoFile) } else { self.config() }
    }
}

/// Has the node of a restored directory take its sources as a new node does.
pub(super) fn mark_as_new(dir: &Path) {
    [crate::config::ORDER_FILE, following::FILE].into_iter().for_each(|name| fallbacks::mark(dir, name));
}

/// Runs a node until it is stopped. `ignored` lists the Redpanda flags and settings that were dropped.
pub fn run(args: &ServeArgs, ignored: &[String]) -> ExitCode {
    let mut resolved = sources::resolve(args);
    start_logging(resolved.config.log.as_deref());
    if !resolved.findings.problems.is_empty() {
        for error in resolved.all_problems() {
            tracing::error!(target: logging::FATAL, %error, "bad configuration");
        }
        return ExitCode::from(2);
    }
    if cfg!(unoptimised) {
        tracing::warn!(
            optimised_build = "cargo install --locked --path . (without --debug), or cargo build --release",
            "this is an unoptimised build; do not use it for measuring or in production"
        );
    }
    warn_of_unused(ignored, &resolved);
    if args.is_start {
        super::rpk::note_listeners(&resolved.args.kafka_addr, &resolved.args.schema_registry_addr);
    }
    let (args, sources, config) = (args.clone(), std::mem::take(&mut resolved.sources), resolved.config.clone());
    match crate::server::run(config, Box::new(move || args.read_again()), sources, &|dir: &Path| resolved.save(dir)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(target: logging::FATAL, %error, "the node stopped");
            ExitCode::FAILURE
        }
    }
}

fn start_logging(filter: Option<&str>) {
    let format = std::env::var("KATOMIC_LOG_FORMAT").unwrap_or_default().trim().to_ascii_lowercase();
    logging::install(filter, format == "json");
    if !matches!(format.as_str(), "" | "text" | "json") {
        tracing::warn!(format, "KATOMIC_LOG_FORMAT must be text or json; logging as text");
    }
}

/// Warns of the flags, properties and variables that were given and have no effect.
fn warn_of_unused(flags: &[String], resolved: &Resolved) {
    let is_service =
        |flag: &&str| ["pandaproxy", "schema-registry", "schema_registry"].iter().any(|of| flag.contains(of));
    let (services, others): (Vec<&str>, Vec<&str>) = flags.iter().map(String::as_str).partition(is_service);
    if !services.is_empty() {
        let flags = services.join(" ");
        tracing::warn!(flags, "ignored: the schema registry and the HTTP proxy have no client and no shared login");
    }
    if !others.is_empty() {
        tracing::warn!(flags = others.join(" "), "accepted and ignored: these flags tune Redpanda's own process");
    }
    for name in &resolved.findings.unknown {
        tracing::warn!(error = %Settings::unknown(name), "ignored an unknown property");
    }
    for (setting, reason) in &resolved.findings.warnings {
        tracing::warn!(setting, reason, "check this setting");
    }
    if !resolved.bootstrap.kept.is_empty() {
        let properties = resolved.bootstrap.kept.join(", ");
        tracing::warn!(properties, "these values of an earlier .bootstrap.yaml stay; --set overrides them");
    }
    let names = variables::all().into_keys().filter(|name| !resolved.following.covers(name));
    let names = names.filter(|name| !resolved.args.is_start || fallbacks::OF_RPK.iter().all(|(_, it)| it != name));
    for (variable, instead) in variables::unread(names) {
        tracing::warn!(variable, instead, "this environment variable is not read");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_values_in_the_katomic_set_variable_keep_their_commas() {
        let pairs = [
            "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256",
            "super.users=User:CN=a,OU=b;User:c",
            "num.partitions=2",
            "typo",
        ];
        assert_eq!(rejoined(&pairs.join(",").split(',').map(str::to_owned).collect::<Vec<_>>()), pairs);
    }
    use clap::Parser;

    fn parse(line: &str) -> ServeArgs {
        let cli = crate::cli::Command::try_parse_from(line.split_whitespace()).expect("parses");
        let crate::cli::Command::Serve(args) = cli else { panic!("not serve") };
        *args
    }

    #[test]
    fn serve_flags_set_the_node_config() {
        let args = parse("katomic serve --node-id 4 --kafka-addr 127.0.0.1:1 --mode production --set num.partitions=3");
        let config = args.config().expect("valid");
        assert_eq!((config.node_id, config.settings.num_partitions), (4, 3));
        assert_eq!(config.listeners[0].advertised.port, 1);
    }

    #[test]
    fn a_second_config_file_stops_a_new_node_and_gives_an_existing_one_a_warning() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("last.toml"), "").unwrap();
        let at = dir.path().display();
        let args = parse(&format!("katomic serve --data-dir {at} --config secure.toml --config {at}/last.toml"));
        assert!(args.config().unwrap_err().to_string().contains("only the last --config"));
        std::fs::write(dir.path().join("node.json"), "{}").unwrap();
        let findings = sources::resolve(&args).findings;
        assert!(findings.problems.is_empty() && findings.warnings.iter().any(|(file, _)| file == "secure.toml"));
    }

    #[test]
    fn a_set_flag_without_a_value_is_refused() {
        assert!(parse("katomic serve --set num.partitions").config().is_err());
        let settings =
            parse("katomic serve --set num.partitions 3 --set log.retention.ms -1").config().unwrap().settings;
        assert_eq!((settings.num_partitions, settings.retention_ms()), (3, -1));
    }

    #[test]
    fn the_seeds_flag_takes_a_comma_separated_list() {
        assert!(parse("katomic start --seeds=").config().expect("none").seeds.is_empty());
        assert_eq!(parse("katomic start --seeds a:33145,b:33145").config().expect("two").seeds.len(), 2);
        assert!(parse("katomic start --seeds a:b").config().is_err());
    }

    /// The environment belongs to the whole process, so this test runs itself again in one of its own.
    #[test]
    fn serve_flags_can_be_set_by_environment_variables() {
        const NAME: &str = "cli::serve::tests::serve_flags_can_be_set_by_environment_variables";
        if let Ok(expected) = std::env::var("KATOMIC_TEST_FSYNC_OFF") {
            let config = parse("katomic serve --set group.max.size=7").config().expect("valid");
            assert_eq!(config.unsafe_bypass_fsync.to_string(), expected);
            assert_eq!((config.settings.num_partitions, config.settings.group_max_size), (3, 7));
            return;
        }
        for (value, off) in
            [("1", "true"), ("true", "true"), ("0", "false"), ("", "false"), ("false ", "false"), ("false\r", "false")]
        {
            let child = std::process::Command::new(std::env::current_exe().expect("this test"))
                .args([NAME, "--exact"])
                .env("KATOMIC_UNSAFE_BYPASS_FSYNC", value)
                .env("KATOMIC_SET", "num.partitions=3,group.max.size=5")
                .env("KATOMIC_TEST_FSYNC_OFF", off)
                .output()
                .expect("it runs");
            let said = String::from_utf8_lossy(&child.stdout);
            assert!(child.status.success() && said.contains("1 passed"), "{value:?}: {said}");
        }
    }
}
