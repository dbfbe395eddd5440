//! Accepts the command lines of Redpanda's image, so that a compose file needs only a different image name.
//!
//! | in Redpanda's command line | treatment |
//! |---|---|
//! | `redpanda start`, `rpk redpanda start`, `start` | becomes `start` |
//! | `redpanda --redpanda-cfg FILE`, the broker without rpk | becomes `start --config FILE` |
//! | several words in one argument, such as `"--smp 1"` | split, as that image's entry point does |
//! | `--set redpanda.NAME=VALUE`, `--set NAME VALUE` | passed on, and translated with the files (`properties`) |
//! | quotes in a list of addresses, such as `--seeds="a:33145"` | removed, because rpk reads the list as CSV |
//! | unknown flags, and settings of the other sections | ignored, with a warning |
//!
//! Only `start` is translated. `serve` accepts only its own flags.

pub(super) mod bootstrap;
pub(super) mod files;
pub(super) mod properties;
pub(super) mod translation;

use std::collections::{BTreeMap, VecDeque};
use std::ffi::OsString;

use clap::CommandFactory;

use crate::config::security::http::SERVICES;
use crate::types::trees::CollectTree;

/// A translated command line, and the parts that were ignored.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Line {
    /// The arguments to parse.
    pub words: Vec<OsString>,
    /// Flags and settings without a meaning here.
    pub ignored: Vec<String>,
}

/// The sections of Redpanda's `--set` that do not configure the broker.
const OTHER_SECTIONS: &[&str] = &["rpk.", "pandaproxy_client", "schema_registry_client", "audit_log_client."];

/// The flags that rpk reads as CSV.
const LISTS: &[&str] = &[
    "--seeds",
    "--kafka-addr",
    "--advertise-kafka-addr",
    "--pandaproxy-addr",
    "--advertise-pandaproxy-addr",
    "--schema-registry-addr",
];

/// The flag by which Redpanda's broker takes its file.
const BROKER_CONFIG: &str = "--redpanda-cfg";

/// Translates a Redpanda `start` command line. Returns any other command line unchanged.
pub fn understood(typed: Vec<OsString>) -> Line {
    let Some(words) = start(&typed) else { return Line { words: typed, ignored: Vec::new() } };
    let known = flags();
    let mut line = Line { words: typed.into_iter().take(1).chain(["start".into()]).collect(), ignored: Vec::new() };
    let mut words = VecDeque::from(words);
    while let Some(word) = words.pop_front() {
        let (flag, value) = word.split_once('=').map_or((&*word, None), |(flag, value)| (flag, Some(value)));
        let flag = match flag {
            "-s" => "--seeds",
            BROKER_CONFIG => "--config",
            _ => flag,
        };
        match known.get(flag) {
            // The setting may be several words: a name and a value, or a value with spaces.
            Some(_) if flag == "--set" => {
                let mut setting: Vec<String> = value.map(str::to_owned).into_iter().collect();
                while let Some(next) = words.pop_front_if(|next| !next.starts_with("--") && next != "-s") {
                    setting.push(next);
                }
                line.add_setting(&setting.join(" "));
            }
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
        let value = if LISTS.contains(&flag) { value.map(super::lists::addresses) } else { value };
        self.words.push(value.map_or_else(|| flag.to_owned(), |value| format!("{flag}={value}")).into());
    }

    fn add_setting(&mut self, setting: &str) {
        let (key, rest) = setting.split_at(setting.find(['=', ' ']).unwrap_or(setting.len()));
        // The HTTP listeners are translated with the files, whose sections stand beside the properties.
        let is_http = SERVICES.iter().any(|service| key.split('.').next() == Some(service.section));
        let key = &if is_http { format!("redpanda.{key}") } else { key.to_owned() };
        match rest.trim_start() {
            // The value is left out, because it may be a password.
            _ if OTHER_SECTIONS.iter().any(|section| key.starts_with(section)) => self.ignored.push(key.to_owned()),
            "" => self.add("--set", Some(key.to_owned())),
            rest => self.add("--set", Some(format!("{key}={}", rest.strip_prefix('=').unwrap_or(rest)))),
        }
    }
}

/// Returns the words after `start`, if this is a command line for Redpanda's image.
fn start(typed: &[OsString]) -> Option<Vec<String>> {
    let words: Option<Vec<&str>> = typed.iter().skip(1).map(|word| word.to_str()).collect();
    let words = words?;
    let flags = words.strip_prefix(&["redpanda"]).unwrap_or(&words);
    if flags.first()?.starts_with('-') && flags.iter().any(|word| word.split('=').next() == Some(BROKER_CONFIG)) {
        return Some(flags.iter().map(|word| (*word).to_owned()).collect());
    }
    let mut words = words.into_iter().flat_map(str::split_whitespace).map(str::to_owned);
    let first = words.find(|word| !matches!(word.as_str(), "rpk" | "/usr/bin/rpk" | "redpanda"))?;
    (first == "start").then(|| words.collect())
}

/// Returns the flags of `serve`, and whether each requires a value.
fn flags() -> BTreeMap<String, bool> {
    let mut cli = super::Command::command();
    cli.build();
    let serve = cli.find_subcommand("serve").into_iter().flat_map(clap::Command::get_arguments);
    let valued = |flag: &clap::Arg| flag.get_num_args().is_some_and(|values| values.min_values() > 0);
    let names = |flag: &clap::Arg| {
        let all = flag.get_long_and_visible_aliases().unwrap_or_default();
        all.into_iter().map(|name| (format!("--{name}"), valued(flag))).collect::<Vec<_>>()
    };
    serve.flat_map(names).collect_tree()
}

#[cfg(test)]
mod tests;
