//! `katomic relay`: a client that follows a PostgreSQL outbox table through logical replication (docs/relay.md).
//!
//! A database transaction reaches its topics whole, in commit order and exactly once, because one Kafka transaction
//! has its records and the relay's [`position`]. Begin reading at [`decisions`], whose steps [`run`](mod@run) takes.

mod decisions;
mod failure;
mod history;
mod init;
mod kafka;
mod mapping;
mod moves;
mod position;
mod postgres;
mod publication;
mod records;
mod run;
mod start;
mod status;
mod watch;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use clap::{Args, Subcommand};

use super::broker::Broker;
use super::output::end;
use super::signals;
use crate::types::RELAY_TOPIC;
use crate::types::relay::Cause;
use failure::Failure;
use init::InitArgs;
use kafka::Kafka;
use mapping::Mapping;
use postgres::Postgres;
use postgres::settings::Settings;

/// PostgreSQL's limit on a name.
const NAME_BYTES_MAX: usize = 63;

/// The arguments of `katomic relay`.
#[derive(Args)]
pub(super) struct RelayArgs {
    #[command(subcommand)]
    command: RelayCommand,
    /// PostgreSQL's address and login as psql takes them: postgresql://USER@HOST/DATABASE?sslmode=verify-full, or
    /// 'host=HOST user=USER'. What it leaves out comes from PGHOST, PGUSER, PGPASSWORD and the like.
    #[arg(long, global = true, env = "KATOMIC_POSTGRES", hide_env_values = true, value_name = "URL")]
    postgres: Option<String>,
    /// A file with only the password for PostgreSQL. It is read at each login.
    #[arg(long, global = true, env = "KATOMIC_POSTGRES_PASSWORD_FILE", value_name = "FILE")]
    postgres_password_file: Option<PathBuf>,
    #[command(flatten)]
    broker: Broker,
}

impl std::fmt::Debug for RelayArgs {
    /// Leaves out the URL, which may have a password.
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("RelayArgs").field("command", &self.command).finish_non_exhaustive()
    }
}

#[derive(Debug, Subcommand)]
enum RelayCommand {
    /// Creates the relay's replication slot and position. If it has a position already, changes nothing.
    Init {
        /// The name of the table's publication. The slot gets the same name.
        #[arg(value_parser = parse_name)]
        name: String,
        #[command(flatten)]
        flags: InitArgs,
    },
    /// Sends each inserted row as a record, until SIGTERM. Exits with 1 if rows could be missing.
    Run {
        /// The name that `init` got.
        #[arg(value_parser = parse_name)]
        name: String,
        #[command(flatten)]
        mapping: Mapping,
    },
    /// Shows whether the relay runs, and why not. Exits with 1 unless it does.
    Status {
        /// The name that `init` got.
        #[arg(value_parser = parse_name)]
        name: String,
    },
}

fn parse_name(name: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    let is_valid = (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed);
    let expected = || format!("a slot's name has at most {NAME_BYTES_MAX} lower-case letters, digits and underscores");
    is_valid.then(|| name.to_owned()).ok_or_else(expected)
}

/// Returns the relay's group and transactional id.
fn id_of(name: &str) -> String {
    format!("{RELAY_TOPIC}-{name}")
}

/// Returns the topic for the relay's bad rows.
fn dead_letters_of(name: &str) -> String {
    format!("{}-dead-letters", id_of(name))
}

/// What all commands need to connect.
struct Relay<'a> {
    name: &'a str,
    settings: Arc<Settings>,
    broker: &'a Broker,
}

impl<'a> Relay<'a> {
    fn new(args: &'a RelayArgs, name: &'a str) -> Result<Self, String> {
        let (text, password_file) = (args.postgres.as_deref(), args.postgres_password_file.clone());
        let settings = Settings::read(text, password_file, |name| std::env::var(name).ok())?;
        kafka::options()?;
        Ok(Self { name, settings: Arc::new(settings), broker: &args.broker })
    }

    fn postgres(&self) -> Result<Postgres, Failure> {
        Postgres::connect(&self.settings, self.name)
    }

    /// Each `turn` begins at another of the bootstrap addresses.
    fn kafka(&self, turn: usize) -> Result<Kafka, Failure> {
        let options = kafka::options().map_err(|why| Failure::Passing(Cause::Katomic, why))?;
        Kafka::connect(&self.broker.bootstrap, turn, &options, self.name)
    }
}

pub(super) fn run(args: &RelayArgs) -> ExitCode {
    let (RelayCommand::Init { name, .. } | RelayCommand::Run { name, .. } | RelayCommand::Status { name }) =
        &args.command;
    let mut is_well = true;
    let result = Relay::new(args, name).and_then(|relay| match &args.command {
        RelayCommand::Init { flags, .. } => init::init(&relay, flags).map_err(|failure| failure.message(name)),
        RelayCommand::Run { mapping, .. } => {
            let _signals = signals::exit_at_once()?;
            Err(run::run(&relay, mapping))
        }
        RelayCommand::Status { .. } => {
            let status = status::status(&relay).map_err(|failure| failure.message(name))?;
            is_well = status.is_running();
            Ok(status.output(name))
        }
    });
    let code = end(result, args.broker.json);
    if is_well { code } else { ExitCode::FAILURE }
}
