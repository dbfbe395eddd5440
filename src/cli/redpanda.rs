//! Accepts the command lines of Redpanda's image, so that a compose file needs only a different image name.
//!
//! | in Redpanda's command line | treatment |
//! |---|---|
//! | `redpanda start`, `rpk redpanda start`, `start` | becomes `start` |
//! | several words in one argument, such as `"--smp 1"` | split, as that image's entry point does |
//! | `--set redpanda.NAME=VALUE` | renamed to the equivalent Katomic setting, if there is one |
//! | unknown flags, and settings that have no meaning here | ignored, with a warning |
//! | settings for security and listeners, also in Redpanda's files | translated, or else refused (`properties`) |
//! | `--set` for seeds or the data directory | refused, because ignoring them would be unsafe |
//!
//! Only `start` is translated. `serve` accepts only its own flags.

pub(super) mod properties;

use std::collections::{BTreeMap, VecDeque};
use std::ffi::OsString;

use clap::CommandFactory;

/// A translated command line, and the parts that were ignored.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Line {
    /// The arguments to parse.
    pub words: Vec<OsString>,
    /// Flags and settings without a meaning here.
    pub ignored: Vec<String>,
}

/// Redpanda's setting names, and their equivalents.
const SETTINGS: &[(&str, &str)] = &[
    ("auto_create_topics_enabled", "auto.create.topics.enable"),
    ("default_topic_partitions", "num.partitions"),
    ("group_initial_rebalance_delay", "group.initial.rebalance.delay.ms"),
    ("group_max_session_timeout_ms", "group.max.session.timeout.ms"),
    ("group_min_session_timeout_ms", "group.min.session.timeout.ms"),
    ("kafka_batch_max_bytes", "message.max.bytes"),
    ("log_retention_ms", "log.retention.ms"),
    ("retention_bytes", "log.retention.bytes"),
    ("storage_min_free_bytes", "katomic.disk.free.bytes.min"),
];

/// Prefixes of the properties about listeners, seeds and the data directory, which `--set` must not ignore.
const NEVER_IGNORED: &[&str] = &["admin", "advertised_", "data_directory", "rpc_server", "seed_servers"];

/// Returns whether a property is about authentication, encryption, rights or limits on clients.
fn is_about_security(name: &str) -> bool {
    let starts = [
        "admin_api_r",
        "admin_api_tls",
        "audit_enabled",
        "enable_sasl",
        "http_auth",
        "kafka_api",
        "kafka_connection",
        "kafka_enable_authorization",
        "kafka_mtls",
        "kafka_sasl",
        "oidc_",
        "rpc_server_tls",
        "sasl_",
        "superusers",
        "tls_",
    ];
    starts.iter().any(|start| name.starts_with(start))
}

/// Values that turn such a setting off, so that it can be ignored.
const OFF_VALUES: &[&str] = &["", "false", "[]", "null"];

/// The sections that Redpanda's `--set` accepts.
const SECTIONS: &[&str] = &["redpanda.", "rpk.", "pandaproxy.", "pandaproxy_client.", "schema_registry."];

/// Translates a Redpanda `start` command line. Returns any other command line unchanged.
pub fn understood(typed: Vec<OsString>) -> Line {
    let Some(words) = start(&typed) else { return Line { words: typed, ignored: Vec::new() } };
    let known = flags();
    let mut line = Line { words: typed.into_iter().take(1).chain(["start".into()]).collect(), ignored: Vec::new() };
    let mut words = VecDeque::from(words);
    while let Some(word) = words.pop_front() {
        let (flag, value) = word.split_once('=').map_or((&*word, None), |(flag, value)| (flag, Some(value)));
        let flag = if flag == "-s" { "--seeds" } else { flag };
        match known.get(flag) {
            Some(true) if value.is_none() => {
                let value = words.pop_front();
                line.add(flag, value);
            }
            Some(_) => line.add(flag, value.map(str::to_owned)),
            // Redpanda passes the flags after `--` to Seastar.
            None if flag == "--" => {}
            None if flag.starts_with('-') => {
                line.ignored.push(flag.to_owned());
                // There are no positional arguments, so the following words are this flag's values.
                while words.front().is_some_and(|next| !next.starts_with('-')) {
                    words.pop_front();
                }
            }
            None => line.words.push(word.into()),
        }
    }
    line
}

impl Line {
    fn add(&mut self, flag: &str, value: Option<String>) {
        let value = match value {
            Some(setting) if flag == "--set" => match translate_setting(&setting) {
                Some(setting) => Some(setting),
                // Omit the value, which may be a password.
                None => return self.ignored.extend(setting.split('=').next().map(str::to_owned)),
            },
            value => value,
        };
        self.words.push(value.map_or_else(|| flag.to_owned(), |value| format!("{flag}={value}")).into());
    }
}

/// Returns the words after `start`, if this is a command line for Redpanda's image.
fn start(typed: &[OsString]) -> Option<Vec<String>> {
    let words: Option<Vec<&str>> = typed.iter().skip(1).map(|word| word.to_str()).collect();
    let mut words = words?.into_iter().flat_map(str::split_whitespace).map(str::to_owned);
    let first = words.find(|word| !matches!(word.as_str(), "rpk" | "/usr/bin/rpk" | "redpanda"))?;
    (first == "start").then(|| words.collect())
}

/// Returns the flags of `serve`, and whether each requires a value.
fn flags() -> BTreeMap<String, bool> {
    let mut cli = super::Cli::command();
    cli.build();
    let serve = cli.find_subcommand("serve").into_iter().flat_map(clap::Command::get_arguments);
    let valued = |flag: &clap::Arg| flag.get_num_args().is_some_and(|values| values.min_values() > 0);
    serve.filter_map(|flag| Some((format!("--{}", flag.get_long()?), valued(flag)))).collect()
}

/// Translates `KEY=VALUE`. Returns `None` if the setting is to be ignored.
fn translate_setting(setting: &str) -> Option<String> {
    let Some((key, value)) = setting.split_once('=') else { return Some(setting.to_owned()) };
    let Some(name) = SECTIONS.iter().find_map(|owner| key.strip_prefix(owner)) else { return Some(setting.to_owned()) };
    if let Some((_, here)) = SETTINGS.iter().find(|(there, _)| *there == name) {
        return Some(format!("{here}={value}"));
    }
    let matters = key.starts_with("redpanda.")
        && (is_about_security(name) || NEVER_IGNORED.iter().any(|begin| name.starts_with(begin)));
    // Unset, this property follows `enable_sasl`, so turning it off has an effect.
    let is_off = OFF_VALUES.contains(&value) && name != "kafka_enable_authorization";
    (matters && !is_off).then(|| setting.to_owned())
}

#[cfg(test)]
mod tests;
