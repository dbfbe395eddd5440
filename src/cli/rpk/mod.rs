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
mod txn;
mod user;

use std::ffi::OsString;
use std::io::{BufRead, Read};
use std::path::Path;
use std::process::ExitCode;

use clap::error::{ContextKind, ErrorKind};
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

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
    #[command(alias = "sr", mut_arg("format", |flag| flag.global(true)))]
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

#[derive(Subcommand)]
enum Security {
    /// Lists, creates and deletes users, and changes their passwords.
    #[command(subcommand)]
    User(user::Command),
    /// Lists, creates and deletes ACLs.
    #[command(subcommand)]
    Acl(acl::Command),
}

#[derive(Subcommand)]
enum OlderSecurity {
    /// Lists, creates and deletes users, and changes their passwords.
    #[command(subcommand)]
    User(user::Command),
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
    let result = match command {
        Command::Redpanda(command) => node_config::run(&flags, command),
        Command::Cluster(command) => cluster::run(&flags, command),
        Command::Topic(command) => topic::run(&flags, command),
        Command::Group(command) => group::run(&flags, command),
        Command::Security(Security::User(command)) | Command::Acl(OlderSecurity::User(command)) => {
            user::run(&flags, command)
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
        Err(error) => end(Err(error), false),
    }
}

/// Matches the words after `rpk` with its commands and flags.
pub(super) fn matches(words: Vec<OsString>) -> Result<clap::ArgMatches, clap::Error> {
    let typed = std::iter::once("rpk".into()).chain(words);
    super::examples::add(profile::with_options(Rpk::command())).try_get_matches_from(typed)
}

fn parse(words: Vec<OsString>) -> Result<Rpk, clap::Error> {
    let matches = matches(words)?;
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
        let is_for_records = matches!(&*word, "--schema-id" | "--schema-key-id");
        let why = if is_for_records { ": it does not encode records with schemas" } else { "" };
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

/// Splits the values of a flag into their items. Each is a line of CSV, so double quotes protect a comma.
fn list(values: &[String]) -> Result<Vec<String>, String> {
    let mut items = Vec::new();
    for value in values {
        if value.is_empty() || value.matches('"').count() % 2 == 1 {
            return Err(format!("`{value}` is empty, or has a quote that is not closed"));
        }
        for line in csv::ReaderBuilder::new().has_headers(false).from_reader(value.as_bytes()).records() {
            for item in &line.map_err(|error| format!("{value}: {error}"))? {
                if item.contains('"') && !value.contains(&format!("\"{}\"", item.replace('"', "\"\""))) {
                    return Err(format!("{value}: quotes go around a whole item, as in '\"User:O=a,CN=b\"'"));
                }
                items.push(item.to_owned());
            }
        }
    }
    Ok(items)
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
