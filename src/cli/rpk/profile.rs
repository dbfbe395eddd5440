//! Finds the addresses and the login for a command, as rpk does.
//!
//! Each source is reduced to `-X` options. From weakest to strongest they are the `rpk` section of `redpanda.yaml`,
//! the current profile, variables, flags such as `--brokers`, and `-X`. If none names an address, this machine's own
//! listener is used.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::{Arg, ArgAction, ArgMatches, Args};
use serde_json::Value;

use super::print::plain;
use super::profiles::Selection;
use super::{key_and_value, yaml};
use crate::cli::lists;
use crate::cli::login::{self, Login};
use crate::cli::output::{warn, write_stderr};
use crate::config::address::Address;
use crate::config::boolean;
use crate::types::trees::CollectTree;

const REDPANDA_YAML: &str = "/etc/redpanda/redpanda.yaml";
/// Holds the listeners of the node in this container, in a file for each flag. Only the image has the directory.
const NOTES: &str = "/run/redpanda";

/// Each option, its places in the `rpk` section, and its variables besides `RPK_…`. Later ones win.
const OPTIONS: &[(&str, &str, &str)] = &[
    ("brokers", "kafka_api/brokers", "KATOMIC_BOOTSTRAP REDPANDA_BROKERS"),
    ("user", "sasl/user kafka_api/sasl/user", "REDPANDA_SASL_USERNAME"),
    ("pass", "sasl/password kafka_api/sasl/password", "REDPANDA_SASL_PASSWORD"),
    (
        "sasl.mechanism",
        "sasl/type sasl/mechanism kafka_api/sasl/type kafka_api/sasl/mechanism",
        "REDPANDA_SASL_MECHANISM",
    ),
    ("tls.enabled", "tls kafka_api/tls kafka_api/tls/enabled", ""),
    (
        "tls.ca",
        "tls/truststore_file kafka_api/tls/truststore_file kafka_api/tls/ca_file",
        "REDPANDA_TLS_TRUSTSTORE REDPANDA_TLS_CA",
    ),
    ("tls.cert", "tls/cert_file kafka_api/tls/cert_file", "REDPANDA_TLS_CERT"),
    ("tls.key", "tls/key_file kafka_api/tls/key_file", "REDPANDA_TLS_KEY"),
    ("tls.insecure_skip_verify", "kafka_api/tls/insecure_skip_verify", ""),
    ("admin.hosts", "admin_api/addresses", "KATOMIC_ADMIN_ADDR REDPANDA_API_ADMIN_ADDRS"),
    ("admin.tls.enabled", "admin_api/tls admin_api/tls/enabled", ""),
    (
        "admin.tls.ca",
        "admin_api/tls/truststore_file admin_api/tls/ca_file",
        "REDPANDA_ADMIN_TLS_TRUSTSTORE REDPANDA_ADMIN_TLS_CA",
    ),
    ("admin.tls.cert", "admin_api/tls/cert_file", "REDPANDA_ADMIN_TLS_CERT"),
    ("admin.tls.key", "admin_api/tls/key_file", "REDPANDA_ADMIN_TLS_KEY"),
    ("admin.tls.insecure_skip_verify", "admin_api/tls/insecure_skip_verify", ""),
    ("registry.hosts", "schema_registry/addresses", ""),
    ("registry.tls.enabled", "schema_registry/tls schema_registry/tls/enabled", ""),
    ("registry.tls.ca", "schema_registry/tls/truststore_file schema_registry/tls/ca_file", ""),
    ("registry.tls.cert", "schema_registry/tls/cert_file", ""),
    ("registry.tls.key", "schema_registry/tls/key_file", ""),
    ("registry.tls.insecure_skip_verify", "schema_registry/tls/insecure_skip_verify", ""),
];

// A doc comment here would replace the help text of the command.
#[derive(Args)]
#[command(next_help_heading = "Addresses and login")]
pub(super) struct Flags {
    /// The redpanda.yaml or rpk.yaml to read or edit [default: /etc/redpanda/redpanda.yaml]
    #[arg(long, global = true, value_name = "FILE")]
    config: Vec<PathBuf>,
    /// The profile to use [default: the current one]
    #[arg(long, global = true, env = "RPK_PROFILE", value_name = "NAME")]
    profile: Option<String>,
    /// Take no address or login from rpk.yaml or redpanda.yaml.
    #[arg(long, global = true)]
    ignore_profile: bool,
    /// The values of `-X`.
    #[arg(skip)]
    options: Vec<(String, String)>,
    /// Kafka addresses.
    #[arg(long, global = true, value_name = "HOST:PORT,…")]
    brokers: Vec<String>,
    /// Admin addresses.
    #[arg(long, global = true, aliases = ["hosts", "admin-url"], value_name = "HOST:PORT,…")]
    api_urls: Vec<String>,
    /// Log in as this user.
    #[arg(long, global = true)]
    pub user: Option<String>,
    /// The password of --user.
    #[arg(long, global = true, allow_hyphen_values = true)]
    pub password: Option<String>,
    /// The same as -X sasl.mechanism.
    #[arg(long, global = true, value_name = "NAME")]
    sasl_mechanism: Option<String>,
    /// The same as -X tls.enabled.
    #[arg(long, global = true, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    tls_enabled: Option<String>,
    /// The same as -X tls.ca.
    #[arg(long, global = true, hide = true)]
    tls_truststore: Option<String>,
    /// The same as -X tls.cert.
    #[arg(long, global = true, hide = true)]
    tls_cert: Option<String>,
    /// The same as -X tls.key.
    #[arg(long, global = true, hide = true)]
    tls_key: Option<String>,
    /// The same as -X admin.tls.enabled.
    #[arg(long, global = true, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    admin_api_tls_enabled: Option<String>,
    /// The same as -X admin.tls.ca.
    #[arg(long, global = true, hide = true)]
    admin_api_tls_truststore: Option<String>,
    /// The same as -X admin.tls.cert.
    #[arg(long, global = true, hide = true)]
    admin_api_tls_cert: Option<String>,
    /// The same as -X admin.tls.key.
    #[arg(long, global = true, hide = true)]
    admin_api_tls_key: Option<String>,
    /// Print the addresses that are used.
    #[arg(long, short, global = true)]
    verbose: bool,
}

type Options = BTreeMap<String, String>;

/// One of a node's ports for clients.
struct Port {
    /// The option with its addresses, and the one whose host it takes without them.
    options: [&'static str; 2],
    /// What its TLS options begin with.
    tls: &'static str,
    /// The section and the key of its listeners in `redpanda.yaml`.
    listeners: [&'static str; 2],
    /// The flag of `start` that is noted for it in [`NOTES`].
    noted: Option<&'static str>,
    default: u16,
    /// A Katomic command that uses it.
    command: &'static [&'static str],
}

const KAFKA: Port = Port {
    options: ["brokers", "admin.hosts"],
    tls: "tls.",
    listeners: ["redpanda", "kafka_api"],
    noted: Some("kafka-addr"),
    default: 9092,
    command: &["user", "list"],
};
const ADMIN: Port = Port {
    options: ["admin.hosts", "brokers"],
    tls: "admin.tls.",
    listeners: ["redpanda", "admin"],
    noted: None,
    default: 9644,
    command: &["health"],
};
const REGISTRY: Port = Port {
    options: ["registry.hosts", "brokers"],
    tls: "registry.tls.",
    listeners: ["schema_registry", "schema_registry_api"],
    noted: Some("schema-registry-addr"),
    default: 8081,
    command: ADMIN.command,
};

/// Records the listeners of `start`, so that later rpk commands in the same container find the node.
pub(in crate::cli) fn note_listeners(kafka: &[String], registry: &[String]) {
    for (flag, listeners) in [KAFKA.noted.zip(Some(kafka)), REGISTRY.noted.zip(Some(registry))].into_iter().flatten() {
        // This fails outside the image. The commands then use `redpanda.yaml` or the default port.
        let _ = std::fs::write(Path::new(NOTES).join(flag), listeners.join(","));
    }
}

/// Adds `-X` to a command and to all below it. A global flag would keep only the values after the last subcommand.
pub(super) fn with_options(command: clap::Command) -> clap::Command {
    let help = "brokers, admin.hosts, registry.hosts, user, pass, sasl.mechanism, tls.enabled, tls.ca, tls.cert, \
                tls.key, admin.tls.… or registry.tls.…";
    let flag = Arg::new("options").short('X').long("config-opt").value_name("KEY=VALUE").help(help);
    command.arg(flag.action(ArgAction::Append).value_parser(key_and_value)).mut_subcommands(with_options)
}

impl Flags {
    /// Takes the values of `-X` from every level of the command line.
    pub fn add_options(&mut self, matches: &ArgMatches) {
        for level in std::iter::successors(Some(matches), |level| Some(level.subcommand()?.1)) {
            self.options.extend(level.get_many::<(String, String)>("options").into_iter().flatten().cloned());
        }
    }

    /// Warns of each `--config` that names no file. rpk passes over those, also where a topic's setting was meant.
    /// Applying such a setting could delete records that Redpanda kept.
    pub fn warn_of_missing_files(&self) {
        for path in self.config.iter().filter(|path| matches!(path.try_exists(), Ok(false))) {
            let path = path.to_string_lossy();
            let hint =
                if path.contains('=') { "; a topic's setting needs `create -c` or `alter-config --set`" } else { "" };
            warn(&format!("--config {path} is ignored, because there is no such file{hint}"));
        }
    }

    /// Returns the path of `redpanda.yaml`.
    pub fn file(&self) -> &Path {
        self.config.last().map_or(Path::new(REDPANDA_YAML), PathBuf::as_path)
    }

    pub fn profiles(&self) -> Selection<'_> {
        let file = self.config.last().map(PathBuf::as_path);
        Selection { file, name: self.profile.as_deref().filter(|name| !name.is_empty()) }
    }

    /// Installs the login for the Kafka port, and returns its addresses, separated by commas.
    pub fn kafka(&self) -> Result<String, String> {
        Ok(self.install(&KAFKA)?.join(","))
    }

    /// Installs the login for the admin port, and returns its addresses.
    pub fn admin(&self) -> Result<Vec<String>, String> {
        self.install(&ADMIN)
    }

    /// Returns the addresses of the schema registry, and the login for it.
    pub fn registry(&self) -> Result<(Vec<String>, Login), String> {
        self.resolve(&REGISTRY)
    }

    fn install(&self, port: &Port) -> Result<Vec<String>, String> {
        let (addresses, login) = self.resolve(port)?;
        login::set(login).map(|()| addresses)
    }

    /// Returns `redpanda.yaml`, and the profile or section that applies.
    fn files(&self) -> Result<(Value, Value), String> {
        if self.ignore_profile {
            return Ok((Value::Null, Value::Null));
        }
        let file = Value::from(yaml::read(self.file())?.unwrap_or_default());
        let section = self.profiles().over(&file["rpk"])?;
        Ok((file, section))
    }

    fn resolve(&self, port: &Port) -> Result<(Vec<String>, Login), String> {
        let (file, section) = self.files()?;
        let mut options = self.options(&section)?;
        let needs_address = !self.ignore_profile && self.profiles().needs_address()?;
        if needs_address && port.options.iter().all(|key| !options.contains_key(*key)) {
            return Err("no address is given, and rpk.yaml has globals.no_default_cluster".to_owned());
        }
        let addresses = port.addresses(&options, &file)?;
        if self.verbose {
            write_stderr(&format!("katomic: {}={}\n", port.options[0], addresses.join(",")));
        }
        if options.get(port.options[0]).is_some_and(|given| given.starts_with("https://")) {
            options.insert(format!("{}enabled", port.tls), "true".to_owned());
        }
        let skips = options.remove(&format!("{}insecure_skip_verify", port.tls));
        if skips.is_some_and(|skips| boolean::parse(&skips) != Some(false)) {
            return Err(format!("{0}insecure_skip_verify is not supported; give the authority as -X {0}ca", port.tls));
        }
        // Without a user, `--password` is the new password of `security user create`.
        let is_login = |key: &str| matches!(key, "user" | "pass" | "sasl.mechanism") && options.contains_key("user");
        let used = options.iter().filter(|(key, _)| key.starts_with(port.tls) || is_login(key));
        let line = ["katomic"].iter().chain(port.command).map(ToString::to_string);
        // The registry is reached by the HTTP client of the admin port.
        let line = line.chain(used.map(|(key, value)| format!("-X{}={value}", key.replace(REGISTRY.tls, ADMIN.tls))));
        let matches = crate::cli::command_line().try_get_matches_from(line).map_err(|error| error.to_string())?;
        Ok((addresses, login::parse(&matches)?.unwrap_or_default()))
    }

    /// Merges the sources. An empty value counts as none.
    fn options(&self, section: &Value) -> Result<Options, String> {
        let mut all = Vec::new();
        for (key, places, variables) in OPTIONS {
            let in_file = places.split(' ').filter_map(|place| section.pointer(&format!("/{place}")));
            all.extend(in_file.map(|value| (*key, option_value(value))));
            let own = format!("RPK_{}", key.replace('.', "_").to_ascii_uppercase());
            let set = variables.split_whitespace().chain([&*own]).filter_map(|name| std::env::var(name).ok());
            all.extend(set.map(|value| (*key, value)));
        }
        let listed = [("brokers", &self.brokers), ("admin.hosts", &self.api_urls)];
        all.extend(listed.map(|(key, values)| (key, lists::addresses(values.join(",")))));
        let flags = [
            ("user", &self.user),
            ("sasl.mechanism", &self.sasl_mechanism),
            ("tls.enabled", &self.tls_enabled),
            ("tls.ca", &self.tls_truststore),
            ("tls.cert", &self.tls_cert),
            ("tls.key", &self.tls_key),
            ("admin.tls.enabled", &self.admin_api_tls_enabled),
            ("admin.tls.ca", &self.admin_api_tls_truststore),
            ("admin.tls.cert", &self.admin_api_tls_cert),
            ("admin.tls.key", &self.admin_api_tls_key),
            ("pass", &self.password),
        ];
        all.extend(flags.into_iter().filter_map(|(key, value)| Some((key, value.clone()?))));
        for (key, value) in &self.options {
            match OPTIONS.iter().find(|(known, ..)| known.eq_ignore_ascii_case(key)) {
                Some((key, ..)) => all.push((key, value.clone())),
                None if key.starts_with("globals.") => {
                    write_stderr(&format!("katomic: -X {key} has no effect here\n"));
                }
                None => return Err(format!("-X {key} is not supported; see --help")),
            }
        }
        Ok(all
            .into_iter()
            .filter(|(_, value)| !value.is_empty())
            .map(|(key, value)| (key.to_owned(), value))
            .collect_tree())
    }
}

/// Converts a value of the `rpk` section. A `tls` mapping turns TLS on, even if it is empty.
fn option_value(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::Object(_) => "true".to_owned(),
        Value::Array(items) => items.iter().map(plain).collect::<Vec<_>>().join(","),
        other => plain(other),
    }
}

impl Port {
    /// Returns the given addresses. Without any, it takes the host of the other port, or else this machine.
    fn addresses(&self, options: &Options, file: &Value) -> Result<Vec<String>, String> {
        let [own, other] = self.options.map(|key| options.get(key).map(|list| self.parse(list)).transpose());
        if let Some(given) = own?.filter(|given| !given.is_empty()) {
            return Ok(given.iter().map(Address::to_string).collect());
        }
        let mut address = self.local_listener(file);
        if let Some(other) = other?.into_iter().flatten().next() {
            address.host = other.host;
        }
        if address.is_unspecified() {
            address.host = "127.0.0.1".to_owned();
        }
        Ok(vec![address.to_string()])
    }

    fn parse(&self, list: &str) -> Result<Vec<Address>, String> {
        let parse = |text: &str| {
            let address = Address::parse_or(text.trim_end_matches('/'), Some(self.default));
            address.map_err(|expected| format!("{text} is no address; expected {expected}"))
        };
        list.split(',').map(str::trim).filter(|text| !text.is_empty()).map(parse).collect()
    }

    fn local_listener(&self, file: &Value) -> Address {
        let noted = self.noted.and_then(|flag| std::fs::read_to_string(Path::new(NOTES).join(flag)).ok());
        let noted = noted.and_then(|list| self.parse(&list).ok()?.into_iter().next());
        let listed = &file[self.listeners[0]][self.listeners[1]];
        let first = listed.get(0).unwrap_or(listed);
        noted.unwrap_or_else(|| Address {
            host: first["address"].as_str().unwrap_or("127.0.0.1").to_owned(),
            port: plain(&first["port"]).parse().unwrap_or(self.default),
        })
    }
}
