//! `katomic unsafe-recover` and `katomic fork`: turn a stopped node's data directory into a new cluster of one node.
//!
//! Both commands make the same change. Only their messages differ.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Instant;

use clap::{Args, Subcommand};
use serde_json::json;

use super::offline::{PROGRESS_EVERY, lock_if_used};
use super::output::{Output, end, write_stderr, write_stdout};
use crate::disk::{Disk, RealDisk, lock_dir};
use crate::log::offline::{DataDir, NodeFile};

/// The commands that give a data directory a new cluster id.
#[derive(Debug, Subcommand)]
pub(super) enum RecoverCommand {
    /// Makes a surviving node a new cluster of one after a majority of the disks was lost. May lose acknowledged
    /// writes.
    ///
    /// Use it only when the other nodes cannot come back. Writes that had not reached this node are lost. The node gets
    /// a new cluster id and refuses its old peers; add new nodes with empty directories afterwards. Without --execute
    /// it prints what would be kept, changes nothing and exits with 1.
    UnsafeRecover(RecoverArgs),
    /// Makes a copy of a data directory a separate cluster of one, so that it can run beside the original.
    ///
    /// A copy that is started as it is claims to be the node that it was copied from. After this command it has a new
    /// cluster id, and the original cluster refuses it. Without --execute it prints what would be kept, changes nothing
    /// and exits with 1.
    Fork(RecoverArgs),
}

/// Which directory to change.
#[derive(Debug, Args)]
pub(super) struct RecoverArgs {
    /// The data directory of a stopped node, or a copy of it.
    directory: PathBuf,
    /// Makes the change. It cannot be undone.
    #[arg(long)]
    execute: bool,
    /// Prints the result as JSON.
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub(super) fn run(command: &RecoverCommand) -> ExitCode {
    crate::server::security::close_new_files();
    let (RecoverCommand::UnsafeRecover(args) | RecoverCommand::Fork(args)) = command;
    end(recover(command, args).map_err(|error| error.to_string()), args.json)
}

fn recover(command: &RecoverCommand, args: &RecoverArgs) -> Result<Output, Box<dyn std::error::Error>> {
    let in_directory = |error| format!("{}: {error}", args.directory.display());
    let path = args.directory.canonicalize().map_err(in_directory)?;
    let read_only = RealDisk { read_only: true, ..RealDisk::default() };
    // Read first, so that no lock file is created in a directory that is not a node's.
    NodeFile::read(&read_only, &path)?;
    let _lock = if args.execute { lock_dir(&path).map(Some) } else { lock_if_used(&path) }.map_err(in_directory)?;
    write_stderr("reading the log\n");
    let dir = DataDir::read(&read_only, &path, &path.join("topics"))?;
    let mut facts = json!({
        "node_id": dir.node.node_id, "cluster_id": dir.node.kafka_cluster_id(), "members": dir.members,
        "last_index": dir.last_index(), "last_term": dir.last_term(), "commit_index": dir.commit_index,
        "checkpoint": dir.checkpoint_index(), "new_cluster_id": null,
    });
    // JSON is one document, so with --execute it waits for the result.
    if !args.json || !args.execute {
        write_stdout(Output::Document(plan(command, &dir), facts.clone()).render(args.json))?;
    }
    if !args.execute {
        return Err("nothing was changed; add --execute to make this change".into());
    }
    let (last, mut shown) = (dir.last_index(), Instant::now());
    let old_prefix = dir.has_used_store.then(|| dir.node.kafka_cluster_id());
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::default());
    let node = dir.rebuild(&disk, &mut |index| {
        if shown.elapsed() >= PROGRESS_EVERY {
            shown = Instant::now();
            write_stderr(&format!("copied the log up to entry {index} of {last}\n"));
        }
    });
    let node = node.map_err(|error| format!("{error}. No data was removed; fix the cause and run this again"))?;
    facts["new_cluster_id"] = json!(node.kafka_cluster_id());
    let store_steps = old_prefix.map(|old| store_steps(&old, &node.kafka_cluster_id())).unwrap_or_default();
    Ok(Output::Document(next_steps(&node, &args.directory) + &store_steps, facts))
}

/// Describes the directory, what is kept and what may be lost.
fn plan(command: &RecoverCommand, dir: &DataDir) -> String {
    let (id, last) = (dir.node.node_id, dir.last_index());
    let index = |index: Option<u64>| index.map_or("none".to_owned(), |index| index.to_string());
    let members: Vec<String> = dir.members.iter().map(u64::to_string).collect();
    let uncertain = dir.commit_index.map_or(last + 1, |committed| last.saturating_sub(committed));
    let mut text = format!(
        "node {id} of cluster {}, members {}\nlast index {last} (term {}), commit index {}, checkpoint {}\n\
         kept: all entries up to {last}, with their topics, records, offsets and settings\n",
        dir.node.kafka_cluster_id(),
        members.join(", "),
        dir.last_term(),
        index(dir.commit_index),
        index(dir.checkpoint_index()),
    );
    if uncertain > 0 {
        text +=
            &format!("  the last {uncertain} were not known to be committed: their clients may have got an error\n");
    }
    text += &match command {
        RecoverCommand::UnsafeRecover(_) => {
            format!("may be lost: writes that the other nodes acknowledged after entry {last}\n")
        }
        RecoverCommand::Fork(_) => format!("not included: whatever the original cluster wrote after entry {last}\n"),
    };
    text + &format!("result: node {id} is the only member of a cluster with a new id, and cannot rejoin the old one\n")
}

fn next_steps(node: &NodeFile, directory: &Path) -> String {
    let (id, cluster) = (node.node_id, node.kafka_cluster_id());
    format!(
        "done: node {id} is now the only member of cluster {cluster}\n\
         start it with `katomic serve --node-id {id} --data-dir {}`, and with --rpc-addr if more nodes will join\n",
        directory.display()
    )
}

/// Says what the new cluster id means for the object store.
fn store_steps(old: &str, new: &str) -> String {
    format!(
        "the new cluster has its own prefix in the object store, and begins a new backup there\n\
         if it has tiered topics, first copy <katomic.store.url>/{old}/data/ to <katomic.store.url>/{new}/data/ \
         with any tool: until then their old records cannot be read, and nothing is archived or backed up\n"
    )
}
