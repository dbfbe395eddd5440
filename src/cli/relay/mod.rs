//! `katomic relay`: a client that follows a PostgreSQL outbox table through logical replication (docs/relay.md).
//!
//! A database transaction reaches its topics whole, in commit order and exactly once, because one Kafka transaction
//! has its records and the relay's [`position`]. Begin reading at [`decisions`], whose steps [`run`](mod@run) takes.

mod decisions;
mod failure;
mod init;
mod kafka;
mod position;
mod postgres;
mod publication;
mod records;
mod run;

use std::process::ExitCode;
use std::sync::Arc;

use clap::{Args, Subcommand};

use super::broker::Broker;
use super::output::{Output, end};
use super::signals;
use crate::client::Options;
use failure::Failure;
use init::At;
use kafka::Kafka;
use postgres::settings::Settings;
use records::{Mapping, Template};

/// PostgreSQL's limit on a name.
const NAME_BYTES_MAX: usize = 63;

/// The arguments of `katomic relay`.
#[derive(Args)]
pub(super) struct RelayArgs {
    #[command(subcommand)]
    command: RelayCommand,
    /// PostgreSQL's address and login, as postgresql://USER@HOST/DATABASE?sslmode=verify-full&sslrootcert=FILE. What
    /// it leaves out comes from PGHOST, PGUSER, PGPASSWORD and the like, as for psql.
    #[arg(long, global = true, env = "KATOMIC_POSTGRES", hide_env_values = true, value_name = "URL")]
    postgres: Option<String>,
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
        /// Replaces the position, which can lose or repeat rows: `slot` for the slot's LSN, or a later LSN.
        #[arg(long, value_name = "LSN|slot")]
        at: Option<At>,
    },
    /// Sends each inserted row as a record, until SIGTERM. Exits with 1 if rows could be missing.
    Run {
        /// The name that `init` got.
        #[arg(value_parser = parse_name)]
        name: String,
        /// The record's topic. {COLUMN} stands for that column's value.
        #[arg(long, default_value = "outbox.event.{aggregatetype}", value_name = "TEMPLATE", value_parser = Template::parse)]
        topic: Template,
        /// The column with the record's key, or '' for none.
        #[arg(long, default_value = "aggregateid", value_name = "COLUMN")]
        key: String,
        /// The column with the record's value.
        #[arg(long, default_value = "payload", value_name = "COLUMN")]
        value: String,
        /// A column that becomes a header, or '' for none. The flag may be repeated.
        #[arg(long, default_value = "id", value_name = "COLUMN[:NAME]")]
        header: Vec<String>,
        /// A column with a JSON object, each of whose members becomes a header.
        #[arg(long, value_name = "COLUMN")]
        headers: Option<String>,
    },
}

fn parse_name(name: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
    let is_valid = (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed);
    let expected = || format!("a slot's name has at most {NAME_BYTES_MAX} lower-case letters, digits and underscores");
    is_valid.then(|| name.to_owned()).ok_or_else(expected)
}

/// What both commands need to connect.
struct Relay<'a> {
    name: &'a str,
    settings: Settings,
    broker: &'a Broker,
    options: Arc<Options>,
}

impl<'a> Relay<'a> {
    fn new(args: &'a RelayArgs, name: &'a str) -> Result<Self, String> {
        let settings = Settings::read(args.postgres.as_deref(), |name| std::env::var(name).ok())?;
        Ok(Self { name, settings, broker: &args.broker, options: kafka::options()? })
    }

    /// Each `turn` begins at another of the bootstrap addresses.
    fn kafka(&self, turn: usize) -> Result<Kafka, Failure> {
        Kafka::connect(&self.broker.bootstrap, turn, &self.options, self.name)
    }
}

fn foreign_position(name: &str) -> Failure {
    let remedy = format!(
        "Check --postgres, or choose another name. After a major upgrade or a move of the database, run `katomic relay \
         init {name} --at slot`, which loses the rows that were not relayed before."
    );
    Failure::stop(format!("the position of the relay {name} belongs to another database"), remedy)
}

fn foreign_slot(name: &str) -> Failure {
    Failure::stop(format!("the slot {name} belongs to another database or program"), "Choose another name.")
}

pub(super) fn run(args: &RelayArgs) -> ExitCode {
    end(execute(args), args.broker.json)
}

fn execute(args: &RelayArgs) -> Result<Output, String> {
    match &args.command {
        RelayCommand::Init { name, at } => init::init(&Relay::new(args, name)?, *at).map_err(|failure| match failure {
            Failure::Passing(why) => why,
            Failure::Stop(stop) => stop.message(name, None),
        }),
        RelayCommand::Run { name, topic, key, value, header, headers } => {
            let named = |it: &String| {
                let (column, name) = it.split_once(':').unwrap_or((it, it));
                (column.to_owned(), name.to_owned())
            };
            let mapping = Mapping {
                topic: topic.clone(),
                key: key.clone(),
                value: value.clone(),
                headers: header.iter().filter(|it| !it.is_empty()).map(named).collect(),
                json_headers: headers.clone().unwrap_or_default(),
            };
            let _signals = signals::exit_at_once()?;
            Err(run::run(&Relay::new(args, name)?, &mapping))
        }
    }
}
