//! The command line. Parses the arguments, runs the command, and turns an error into a message and an exit code.
//!
//! Doc comments on clap items are the `--help` texts, and `examples` ends them. Begin reading at [`run`].

mod backup;
mod bench;
mod broker;
mod client;
mod cluster;
mod examples;
mod group;
mod health;
mod hosts;
mod http;
mod link;
mod lists;
mod login;
mod offline;
mod output;
mod records;
mod recover;
mod redpanda;
mod relay;
mod rpk;
mod security;
mod serve;
mod signals;
mod top;
mod topic;
mod txn;
mod yaml;

use std::path::PathBuf;

use broker::Broker;
use clap::{CommandFactory, FromArgMatches, Parser};

/// A Kafka-wire-compatible broker: every write of a cluster is an entry of one Raft log.
#[derive(Debug, Parser)]
#[command(name = "katomic", version, about)]
#[allow(clippy::large_enum_variant, reason = "a process has one")]
enum Command {
    /// Runs a node. Without flags: one node for development, data in ./katomic-data, fsync on.
    ///
    /// `katomic start` runs a node too, in place of `redpanda start`: it reads /etc/redpanda/redpanda.yaml, and only
    /// warns of unknown flags.
    #[command(alias = "start")]
    Serve(Box<serve::ServeArgs>),
    /// Shows the cluster's status, adds and removes nodes, and transfers leadership.
    Cluster(cluster::ClusterArgs),
    /// Exits with 0 if a node is ready to serve clients.
    Health(health::HealthArgs),
    /// Shows live statistics of a node and its cluster.
    Top(top::TopArgs),
    /// Manages topics, and produces and consumes records.
    Topic(topic::TopicArgs),
    /// Lists, describes, configures and deletes consumer groups and share groups, and resets their offsets.
    Group(group::GroupArgs),
    /// Lists, describes and aborts transactions.
    Txn(txn::TxnArgs),
    /// Measures the latency and throughput of writes or transactions, and compares two brokers.
    Bench(bench::BenchArgs),
    /// Reads the data directory of a stopped node and reports what is missing or damaged. Writes nothing.
    Check(offline::CheckArgs),
    /// Prints the contents of a Raft log file.
    Dump(offline::DumpArgs),
    /// Prints a shell completion script.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Prints the manual page (troff): `katomic man | man -l -`.
    Man {
        /// Writes a page for every command into this directory instead.
        #[arg(long)]
        dir: Option<PathBuf>,
    },
    #[command(flatten)]
    Backup(backup::BackupCommand),
    #[command(flatten)]
    Recover(recover::RecoverCommand),
    #[command(flatten)]
    Security(security::SecurityCommand),
    /// Copies topics and group offsets from Kafka or Redpanda with the same offsets, and takes over from there.
    Link(link::LinkArgs),
    /// Sends the rows of a PostgreSQL outbox table to topics: whole transactions, in commit order, exactly once.
    Relay(relay::RelayArgs),
    /// Checks a node's configuration without starting it.
    #[command(subcommand)]
    Config(serve::check::ConfigCommand),
    /// Runs a command of Redpanda's rpk. So does this program when it is installed under the name rpk.
    #[command(disable_help_flag = true)]
    Rpk {
        /// The command and its flags; see `katomic rpk --help`.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        words: Vec<std::ffi::OsString>,
    },
}

fn command_line() -> clap::Command {
    login::add_flags(Command::command().long_version(crate::server::VERSION.as_str())).mut_subcommands(examples::add)
}

/// Returns the main manual page, or writes all pages into `dir`.
fn manual(dir: Option<&PathBuf>) -> Result<output::Output, String> {
    let mut page = Vec::new();
    match dir {
        None => clap_mangen::Man::new(command_line()).render(&mut page).map_err(|error| error.to_string())?,
        Some(dir) => std::fs::create_dir_all(dir)
            .and_then(|()| clap_mangen::generate_to(command_line(), dir))
            .map_err(|error| format!("cannot write the manual pages into {}: {error}", dir.display()))?,
    }
    Ok(output::Output::Text(String::from_utf8_lossy(&page).into_owned()))
}

/// Runs the command line of this process, and returns the exit code.
pub fn run() -> std::process::ExitCode {
    let (line, is_start) = serve::check::understood(rpk::as_subcommand(std::env::args_os().collect()));
    let matches = command_line().get_matches_from(&line.words);
    if let Err(error) = login::install(&matches) {
        return output::end(Err(error), false);
    }
    match Command::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()) {
        Command::Serve(args) => serve::run(&args.as_typed(&matches, is_start), &line.ignored),
        Command::Cluster(args) => cluster::run(&args),
        Command::Health(args) => health::run(&args),
        Command::Top(args) => top::run(&args),
        Command::Topic(args) => topic::run(&args),
        Command::Group(args) => group::run(&args),
        Command::Txn(args) => txn::run(&args),
        Command::Bench(args) => bench::run(&args),
        Command::Check(args) => offline::check(&args),
        Command::Dump(args) => offline::dump(&args),
        Command::Completions { shell } => {
            let mut out = Vec::new();
            clap_complete::generate(shell, &mut command_line(), "katomic", &mut out);
            output::end(Ok(output::Output::Text(String::from_utf8_lossy(&out).into_owned())), false)
        }
        Command::Man { dir } => output::end(manual(dir.as_ref()), false),
        Command::Backup(command) => backup::run(&command),
        Command::Recover(command) => recover::run(&command),
        Command::Security(command) => security::run(&command),
        Command::Link(args) => link::run(&args),
        Command::Relay(args) => relay::run(&args),
        Command::Config(command) => serve::check::run(&command, &matches, is_start, &line.ignored),
        Command::Rpk { words } => rpk::run(words),
    }
}
