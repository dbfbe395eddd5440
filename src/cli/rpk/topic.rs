//! `rpk topic`. The commands that change topics print one status for each, and go on after one has failed.

use clap::{Args, Subcommand};

use super::print::{Format, Reply, statuses};
use super::topic_views::{Describe, List, select};
use super::{Flags, offsets, pair, records};
use crate::cli::client::Client;
use crate::cli::client::topics::{self, APPEND, DELETE, NewTopic, SET, SUBTRACT, TOPIC};

#[derive(Subcommand)]
pub(super) enum Command {
    /// Creates topics.
    Create(Create),
    /// Lists topics.
    #[command(alias = "ls")]
    List(List),
    /// Deletes topics with their records.
    Delete {
        /// The topics.
        #[arg(required = true)]
        topics: Vec<String>,
        /// Treat the names as regular expressions.
        #[arg(long, short)]
        regex: bool,
        #[command(flatten)]
        format: Format,
    },
    /// Shows the summary and the settings of topics, or their partitions.
    #[command(alias = "info")]
    Describe(Describe),
    /// Changes the settings of topics.
    AlterConfig(Alter),
    /// Adds partitions to topics.
    AddPartitions {
        /// The topics.
        #[arg(required = true)]
        topics: Vec<String>,
        /// How many partitions to add.
        #[arg(long, short, value_parser = clap::value_parser!(i32).range(1..))]
        num: i32,
        /// Has no effect: the partitions of __consumer_offsets and of the registry's _schemas are fixed.
        #[arg(long, short)]
        force: bool,
        #[command(flatten)]
        format: Format,
    },
    /// Deletes the records before an offset.
    #[command(alias = "trim")]
    TrimPrefix(offsets::Trim),
    /// Writes each line of standard input as a record.
    Produce(records::Produce),
    /// Prints records, and waits for further ones unless --num or --offset sets an end.
    Consume(records::Consume),
}

#[derive(Args)]
pub(super) struct Create {
    /// The topics.
    #[arg(required = true)]
    topics: Vec<String>,
    /// How many partitions; -1 is the cluster's default.
    #[arg(long, short, default_value_t = -1, allow_negative_numbers = true)]
    partitions: i32,
    /// The replication factor. Every node stores every topic regardless.
    #[arg(long, short, default_value_t = -1, allow_negative_numbers = true)]
    replicas: i16,
    /// A setting. May be repeated.
    #[arg(long, short = 'c', value_name = "KEY=VALUE", value_parser = pair)]
    topic_config: Vec<(String, String)>,
    /// The same as -c cleanup.policy=compact.
    #[arg(long)]
    compact: bool,
    /// Succeed for a topic that exists.
    #[arg(long)]
    if_not_exists: bool,
    /// Only validate the request.
    #[arg(long, short)]
    dry: bool,
    #[command(flatten)]
    format: Format,
}

#[derive(Args)]
pub(super) struct Alter {
    /// The topics.
    #[arg(required = true)]
    topics: Vec<String>,
    /// A setting to change. May be repeated, like --delete, --append and --subtract.
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = pair)]
    set: Vec<(String, String)>,
    /// A setting to reset to its default.
    #[arg(long, short, value_name = "KEY", value_delimiter = ',')]
    delete: Vec<String>,
    /// An item to add to a list.
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    append: Vec<(String, String)>,
    /// An item to remove from a list.
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    subtract: Vec<(String, String)>,
    /// Do not ask for confirmation, which this command never does.
    #[arg(long)]
    no_confirm: bool,
    /// Treat the names as regular expressions.
    #[arg(long, short)]
    regex: bool,
    /// Only validate the request.
    #[arg(long)]
    dry: bool,
    #[command(flatten)]
    format: Format,
}

pub(super) fn run(flags: &Flags, command: Command) -> Result<Reply, String> {
    let at = &flags.kafka()?;
    match command {
        Command::Create(args) => Ok(create(&mut Client::leader(at)?, args)),
        Command::List(args) => args.run(&mut Client::connect(at)?).map(Reply::from),
        Command::Delete { topics, regex, format } => {
            let mut client = Client::leader(at)?;
            let names = select(&mut client, &topics, regex)?;
            Ok(statuses((format, "topic"), &names, false, |name| topics::delete_one(&mut client, name)))
        }
        Command::Describe(args) => args.run(&mut Client::leader(at)?),
        Command::AlterConfig(args) => alter(&mut Client::leader(at)?, &args),
        Command::AddPartitions { topics, num, format, .. } => {
            let mut client = Client::leader(at)?;
            Ok(statuses((format, "topic"), &topics, false, |name| {
                let count = i32::try_from(client.partitions(name, &[])?.len()).unwrap_or(i32::MAX);
                topics::grow(&mut client, name, count.saturating_add(num))
            }))
        }
        Command::TrimPrefix(args) => args.run(&mut Client::leader(at)?),
        Command::Produce(args) => records::produce(at, &args).map(|()| String::new().into()),
        Command::Consume(args) => records::consume(flags, at, &args).map(|()| String::new().into()),
    }
}

/// Returns the last value that is given for each key.
fn last_values(pairs: &[(String, String)]) -> impl Iterator<Item = &(String, String)> {
    let all = pairs.iter().enumerate();
    all.filter(move |(at, pair)| pairs[at + 1..].iter().all(|later| later.0 != pair.0)).map(|(_, pair)| pair)
}

fn create(client: &mut Client, mut args: Create) -> Reply {
    if args.compact && args.topic_config.iter().all(|(key, _)| key != "cleanup.policy") {
        args.topic_config.push(("cleanup.policy".to_owned(), "compact".to_owned()));
    }
    let config: Vec<_> = last_values(&args.topic_config).cloned().collect();
    let new = NewTopic { partitions: args.partitions, replicas: args.replicas, config: &config };
    statuses((args.format, "topic"), &args.topics, args.if_not_exists, |name| {
        topics::create_or_validate(client, name, &new, args.dry).map(|(outcome, _)| outcome)
    })
}

fn alter(client: &mut Client, args: &Alter) -> Result<Reply, String> {
    let mut changes: Vec<_> = args.delete.iter().map(|key| (DELETE, key.as_str(), None)).collect();
    for (operation, pairs) in [(SET, &args.set), (APPEND, &args.append), (SUBTRACT, &args.subtract)] {
        changes.extend(last_values(pairs).map(|(key, value)| (operation, key.as_str(), Some(value.as_str()))));
    }
    if changes.is_empty() {
        return Err("give --set, --delete, --append or --subtract".to_owned());
    }
    let names = select(client, &args.topics, args.regex)?;
    Ok(statuses((args.format, "topic"), &names, false, |name| {
        topics::alter_resource(client, (TOPIC, name), &changes, args.dry)
    }))
}
