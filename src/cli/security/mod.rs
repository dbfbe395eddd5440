//! `katomic user`, `katomic acl` and `katomic quota`. They use Kafka's APIs, so the ACLs decide who may run them.

pub(super) mod acl;
pub(super) mod quota;
mod user;

use std::process::ExitCode;

use clap::Subcommand;

use super::Broker;
use super::output::end;

#[derive(Debug, Subcommand)]
pub(super) enum SecurityCommand {
    /// Lists, creates and deletes users, and changes their passwords.
    User {
        #[command(flatten)]
        broker: Broker,
        #[command(subcommand)]
        command: user::UserCommand,
    },
    /// Lists, creates and deletes ACLs.
    Acl {
        #[command(flatten)]
        broker: Broker,
        #[command(subcommand)]
        command: acl::AclCommand,
    },
    /// Lists, sets and deletes client quotas.
    Quota {
        #[command(flatten)]
        broker: Broker,
        #[command(subcommand)]
        command: quota::QuotaCommand,
    },
}

pub(super) fn run(command: &SecurityCommand) -> ExitCode {
    match command {
        SecurityCommand::User { broker, command } => end(user::run(&broker.bootstrap, command), broker.json),
        SecurityCommand::Acl { broker, command } => end(acl::run(&broker.bootstrap, command), broker.json),
        SecurityCommand::Quota { broker, command } => end(quota::run(&broker.bootstrap, command), broker.json),
    }
}

/// Finds the variant with this name. Letter case, dashes and underscores do not matter.
pub(super) fn named<T: Copy>(word: &str, all: &[T], name: fn(T) -> &'static str) -> Result<T, String> {
    let plain = |word: &str| word.trim().replace(['-', '_'], "").to_ascii_lowercase();
    let found = all.iter().copied().find(|variant| plain(name(*variant)) == plain(word));
    found.ok_or_else(|| format!("expected one of {}", all.iter().copied().map(name).collect::<Vec<_>>().join(", ")))
}
