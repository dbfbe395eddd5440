//! Katomic under the name `rpk`: the commands of Redpanda's tool that compose files, init jobs and probes call.
//!
//! Flags, table headers and exit codes are rpk's, because scripts depend on them. Where the two tools give a flag
//! different meanings, rpk's holds here. `redpanda start` does not arrive here: [`super::redpanda`] translates it.

mod acl;
mod admin;
mod brokers;
mod cluster;
mod cluster_config;
mod group;
mod node_config;
mod offsets;
mod partitions;
mod print;
mod profile;
mod profiles;
mod quotas;
mod records;
mod registry;
mod topic;
mod topic_views;
mod txn;
mod user;

use std::ffi::OsString;
use std::io::{BufRead, Read};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::error::{ContextKind, ErrorKind};
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};

use super::lists::list;
use super::output::{Output, end, write_stderr};
use super::yaml;
use profile::Flags;
pub(super) use profile::note_listeners;

/// Katomic's stand-in for Redpanda's rpk. It has the commands below, and no others.
#[derive(Parser)]
#[command(name = "rpk", version = concat!("(Katomic) ", env!("CARGO_PKG_VERSION")), args_override_self = true)]
struct Rpk {
    #[command(flatten)]
    flags: Flags,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Starts a node, edits its redpanda.yaml, and decommissions nodes.
    #[command(subcommand)]
    Redpanda(node_config::Command),
    /// Shows the cluster's health and brokers, and changes its settings.
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Manages topics; writes and reads records.
    #[command(subcommand)]
    Topic(topic::Command),
    /// Shows and deletes consumer groups, and moves their offsets.
    #[command(subcommand, alias = "g")]
    Group(group::Command),
    /// Manages the subjects and schemas of the schema registry.
    #[command(alias = "sr")]
    Registry {
        #[command(flatten)]
        format: print::Format,
        #[command(flatten)]
        context: registry::Context,
        #[command(subcommand)]
        command: registry::Command,
    },
    /// Manages users and ACLs.
    #[command(subcommand, alias = "sec")]
    Security(Security),
    /// The older name of `security acl` and `security user`.
    #[command(subcommand)]
    Acl(OlderSecurity),
    /// Manages the profiles in rpk.yaml, which hold the addresses and the login of each cluster.
    #[command(subcommand)]
    Profile(profiles::Command),
    /// Prints Katomic's version.
    Version,
}

// Commands whose `--format` may also come before them. A doc comment would replace their parent's help text.
#[derive(Args)]
struct Formatted<T: Subcommand> {
    #[command(flatten)]
    format: print::Format,
    #[command(subcommand)]
    command: T,
}

#[derive(Subcommand)]
enum Security {
    /// Lists, creates and deletes users, and changes their passwords.
    User(Formatted<user::Command>),
    /// Lists, creates and deletes ACLs.
    #[command(subcommand)]
    Acl(acl::Command),
}

#[derive(Subcommand)]
enum OlderSecurity {
    /// Lists, creates and deletes users, and changes their passwords.
    User(Formatted<user::Command>),
    #[command(flatten)]
    Acl(acl::Command),
}

/// Turns the command line of a program named `rpk` into `katomic rpk …`. Returns any other unchanged.
pub(super) fn as_subcommand(mut typed: Vec<OsString>) -> Vec<OsString> {
    if typed.first().is_some_and(|program| Path::new(program).file_name().is_some_and(|name| name == "rpk")) {
        typed.splice(..1, ["katomic".into(), "rpk".into()]);
    }
    // rpk also takes flags before `redpanda start`, where the translation does not look for them.
    if typed.get(1).is_some_and(|word| word == "rpk")
        && typed.get(2).is_some_and(|word| word.as_encoded_bytes().starts_with(b"-"))
        && let Some(at) = typed.windows(2).position(|pair| pair == ["redpanda", "start"])
    {
        typed[2..at + 2].rotate_right(2);
    }
    typed
}

/// Runs the words after `rpk`, and returns the exit code.
pub(super) fn run(words: Vec<OsString>) -> ExitCode {
    let Rpk { flags, command } = match parse(words) {
        Ok(line) => line,
        Err(error) => return refuse(&error),
    };
    let creates_file = matches!(
        command,
        Command::Redpanda(node_config::Command::Config(_) | node_config::Command::Mode { .. })
            | Command::Profile(profiles::Command::Create { .. })
    );
    if !creates_file {
        flags.warn_of_missing_files();
    }
    let result = match command {
        Command::Redpanda(command) => node_config::run(&flags, command),
        Command::Cluster(command) => cluster::run(&flags, command),
        Command::Topic(command) => topic::run(&flags, command),
        Command::Group(command) => group::run(&flags, command),
        Command::Security(Security::User(it)) | Command::Acl(OlderSecurity::User(it)) => {
            user::run(&flags, it.format, it.command)
        }
        Command::Security(Security::Acl(command)) | Command::Acl(OlderSecurity::Acl(command)) => {
            acl::run(&flags, command)
        }
        Command::Registry { format, context, command } => registry::run(&flags, format, &context, command),
        Command::Profile(command) => profiles::run(&flags.profiles(), command).map(Into::into),
        Command::Version => Ok(format!("rpk (Katomic) {}\n", env!("CARGO_PKG_VERSION")).into()),
    };
    match result {
        Ok(print::Reply { text, code }) => {
            let printed = end(Ok(Output::Text(text)), false);
            if code == 0 { printed } else { ExitCode::from(code) }
        }
        Err(error) => end(Err(print::respelled(&error)), false),
    }
}

/// Matches the words after `rpk` with its commands and flags.
pub(super) fn matches(words: Vec<OsString>) -> Result<clap::ArgMatches, clap::Error> {
    let typed = std::iter::once("rpk".into()).chain(words);
    super::examples::add(profile::with_options(Rpk::command())).try_get_matches_from(typed)
}

/// Rewrites the `--switch=true` or `--switch=false` that an error is about. rpk takes these for every switch.
fn rewrite_switch(words: &mut Vec<OsString>, error: &clap::Error) -> Option<()> {
    let flag = error.get(ContextKind::InvalidArg).filter(|_| error.kind() == ErrorKind::TooManyValues)?.to_string();
    let value = error.get(ContextKind::InvalidValue)?.to_string();
    let at = words.iter().position(|word| word.to_str() == Some(format!("{flag}={value}").as_str()))?;
    let mut before: Vec<OsString> = words[..at].to_vec();
    match &*value.to_ascii_lowercase() {
        "true" | "t" | "1" => before.push(flag.into()),
        "false" | "f" | "0" => before.retain(|word| word.to_str() != Some(flag.as_str())),
        _ => return None,
    }
    words.splice(..=at, before);
    Some(())
}

fn parse(mut words: Vec<OsString>) -> Result<Rpk, clap::Error> {
    let matches = loop {
        match matches(words.clone()) {
            Ok(matches) => break matches,
            Err(error) => rewrite_switch(&mut words, &error).ok_or(error)?,
        }
    };
    let mut line = Rpk::from_arg_matches(&matches)?;
    line.flags.add_options(&matches);
    Ok(line)
}

/// Prints the help or the version, or why the command line was not understood. Like rpk, it then exits with 1.
fn refuse(error: &clap::Error) -> ExitCode {
    let unknown = match error.kind() {
        ErrorKind::InvalidSubcommand => error.get(ContextKind::InvalidSubcommand),
        ErrorKind::UnknownArgument => error.get(ContextKind::InvalidArg),
        _ if !error.use_stderr() => return end(Ok(Output::Text(error.to_string())), false),
        _ => None,
    };
    if let Some(word) = unknown.map(ToString::to_string) {
        let why = match &*word {
            "--schema-id" | "--schema-key-id" | "--schema-type" | "--schema-key-type" => {
                ": it does not encode records with schemas"
            }
            "--allow-role" | "--deny-role" | "role" => ": there are no roles",
            "--registry-subject" | "--registry-global" => ": the ACLs of a subject are those of its topic",
            _ => "",
        };
        let usage = error.get(ContextKind::Usage).map(ToString::to_string).unwrap_or_default();
        write_stderr(&format!(
            "katomic: `{word}` is not supported by Katomic's rpk{why}\n\n{usage}\n\n--help lists what is supported.\n"
        ));
    } else {
        write_stderr(&error.to_string());
    }
    ExitCode::FAILURE
}

/// Parses `KEY=VALUE`.
fn key_and_value(typed: &str) -> Result<(String, String), String> {
    let (key, value) = typed.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.trim().to_owned(), value.to_owned()))
}

/// Parses a topic's setting or a header: `KEY=VALUE` or `KEY:VALUE`, without the spaces around either part.
fn pair(typed: &str) -> Result<(String, String), String> {
    let (key, value) = typed.split_once(['=', ':']).ok_or("expected KEY=VALUE")?;
    Ok((key.trim().to_owned(), value.trim().to_owned()))
}

/// Parses a duration of Go, such as `1m30s` or `0.5s`.
fn duration(typed: &str) -> Result<Duration, &'static str> {
    const EXPECTED: &str = "expected a duration such as 500ms, 1.5s or 2m";
    const UNITS: [(&str, f64); 7] =
        [("ns", 1e-9), ("us", 1e-6), ("µs", 1e-6), ("ms", 1e-3), ("s", 1.0), ("m", 60.0), ("h", 3_600.0)];
    let (mut rest, mut seconds) = (if typed == "0" { "0s" } else { typed }, 0.0);
    loop {
        let (number, after) = rest.split_at(rest.find(|it: char| !it.is_ascii_digit() && it != '.').ok_or(EXPECTED)?);
        let (unit, factor) = UNITS.into_iter().find(|unit| after.starts_with(unit.0)).ok_or(EXPECTED)?;
        seconds += factor * number.parse::<f64>().map_err(|_| EXPECTED)?;
        rest = &after[unit.len()..];
        if rest.is_empty() {
            return Duration::try_from_secs_f64(seconds).map_err(|_| EXPECTED);
        }
    }
}

fn sorted(mut names: Vec<String>) -> Vec<String> {
    names.sort_unstable();
    names.dedup();
    names
}

/// Parses the arguments of a `set` command: `KEY VALUE`, or any number of `KEY=VALUE`.
fn assignments(words: &[String]) -> Result<Vec<(String, String)>, String> {
    match words {
        [key, value] if !key.contains('=') => Ok(vec![(key.clone(), value.clone())]),
        _ => words.iter().map(|word| key_and_value(word).map_err(|why| why + ", or KEY VALUE")).collect(),
    }
}

/// Returns the names that one of the patterns matches as a whole.
fn matching(patterns: &[String], names: impl Iterator<Item = String>) -> Result<Vec<String>, String> {
    let whole = |pattern: &String| format!("^(?:{})$", if pattern == "*" { ".*" } else { pattern });
    let set = regex::RegexSet::new(patterns.iter().map(whole)).map_err(|error| error.to_string())?;
    Ok(names.filter(|name| set.is_match(name)).collect())
}

/// Asks a question, and fails with `otherwise` unless the answer is yes.
fn confirm(question: &str, otherwise: &str) -> Result<(), String> {
    const ANSWER_BYTES_MAX: u64 = 64;
    write_stderr(&format!("{question} [y/N] "));
    let mut answer = String::new();
    std::io::stdin().lock().take(ANSWER_BYTES_MAX).read_line(&mut answer).map_err(|error| error.to_string())?;
    matches!(&*answer.trim().to_ascii_lowercase(), "y" | "yes").then_some(()).ok_or(otherwise.to_owned())
}

const NOT_DELETED: &str = "nothing was deleted; --no-confirm deletes without asking";
