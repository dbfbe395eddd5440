//! `katomic backup list|verify|resume` and `katomic restore`. Only `resume` needs a running node.

mod restore;
mod source;
pub(super) mod topic;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::Broker;
use super::client::{Client, check, text};
use super::output::{Output, end, warn};
use super::records::position::date;
use crate::log::archive::backup::catalog::Restorable;
use crate::log::archive::backup::outline::Outline;
use crate::log::offline::restore::RestoreError;
use source::Source;

/// The cluster-wide setting that a restore turns on.
const RETENTION_PAUSED: &str = "katomic.retention.paused";
/// Kafka's `ConfigResource.Type.BROKER` and `AlterConfigOp.OpType.DELETE`.
const BROKER: i8 = 4;
const DELETE: i8 = 1;
const RANGE_COLUMNS: &[&str] = &["cluster", "from", "to", "first_index", "last_index", "bases", "bytes"];

/// The commands for backups.
#[derive(Debug, Subcommand)]
pub(super) enum BackupCommand {
    /// Shows and verifies backups, and resumes retention after a restore.
    Backup {
        #[command(subcommand)]
        action: Action,
    },
    /// Fills an empty data directory from a backup, as the only node of a new cluster.
    ///
    /// Topics, records, committed offsets, users, ACLs, quotas, settings and deduplication keys come back as they were
    /// at one entry of the log. Open transactions are dropped, and clients must restart. Retention, compaction and
    /// expiry are paused until `katomic backup resume`. The backup is not changed.
    Restore(Box<restore::RestoreArgs>),
}

#[derive(Debug, Subcommand)]
pub(super) enum Action {
    /// Shows the times and indexes that can be restored, for each cluster in the store.
    List(Box<ListArgs>),
    /// Restores into a scratch directory, checks every record batch, and removes the directory. Writes nothing to the
    /// store.
    Verify(Box<restore::VerifyArgs>),
    /// Lets a restored cluster run retention, compaction and expiry again. Records older than their retention are then
    /// deleted.
    Resume(Broker),
}

#[derive(Debug, Args)]
pub(super) struct ListArgs {
    /// Prints the result as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    source: Source,
}

/// Runs the command.
pub(super) fn run(command: &BackupCommand) -> ExitCode {
    crate::server::security::close_new_files();
    match command {
        BackupCommand::Backup { action: Action::List(args) } => end(list(&args.source), args.json),
        BackupCommand::Backup { action: Action::Verify(args) } => end(restore::verify(args), args.json),
        BackupCommand::Backup { action: Action::Resume(broker) } => end(resume(broker), broker.json),
        BackupCommand::Restore(args) => end(restore::restore(args), args.json),
    }
}

fn runtime() -> Result<Runtime, String> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    runtime.map_err(|error| format!("cannot start threads: {error}"))
}

fn list(source: &Source) -> Result<Output, String> {
    let (runtime, mut rows) = (runtime()?, Vec::new());
    for backup in source.find_all(&runtime, None)? {
        let note = format!("listing {}", backup.store.url());
        let listing = async {
            let outline = Outline::read(&backup.store).await?;
            if let spans @ [_, ..] = outline.histories() {
                warn(&format!("{}: {}", backup.cluster, restore::explain(&RestoreError::Histories(spans.to_vec()))));
            }
            for base in outline.lost() {
                let (time, folder) = (date(base.entry_ms), base.id.key());
                warn(&format!("{}: the base of {time} is lost: {folder} lacks a block", backup.cluster));
            }
            outline.ranges(&backup.store).await
        };
        let ranges = runtime.block_on(restore::with_notes(&note, listing)).map_err(|error| error.to_string())?;
        rows.extend(ranges.iter().map(|range| row(&backup.cluster, range)));
    }
    Ok(Output::Rows(RANGE_COLUMNS, rows))
}

fn row(cluster: &str, range: &Restorable) -> Value {
    json!({
        "cluster": cluster, "from": date(range.first_ms), "to": date(range.last_ms),
        "from_ms": range.first_ms, "to_ms": range.last_ms,
        "first_index": range.first_index, "last_index": range.last_index, "bases": range.bases, "bytes": range.bytes,
    })
}

fn resume(broker: &Broker) -> Result<Output, String> {
    let change = AlterableConfig::default().with_name(text(RETENTION_PAUSED)).with_config_operation(DELETE);
    let resource = AlterConfigsResource::default().with_resource_type(BROKER).with_configs(vec![change]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let response = Client::leader(&broker.bootstrap)?.request(&request, 1)?;
    let result = response.responses.first().ok_or("the answer names no broker")?;
    check(result.error_code, result.error_message.as_deref())?;
    Ok(Output::Done("retention, compaction and expiry are running".to_owned()))
}
