//! Commands that need no running node: `katomic check` verifies a data directory, and `katomic dump` prints a log file.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::{Value, json};

use super::output::{Output, counted, end, size, write_stderr};
use crate::disk::{DirLock, Disk, RealDisk, lock_dir};
use crate::log::offline::{DataDir, NodeFile, OfflineError};
use crate::segments::{self, Verified};
use crate::wal;

/// How often progress is shown.
pub(super) const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// What to check.
#[derive(Debug, Args)]
pub struct CheckArgs {
    /// The data directory of a stopped node.
    directory: PathBuf,
    /// Prints the result as JSON.
    #[arg(long)]
    json: bool,
}

/// What to print.
#[derive(Debug, Args)]
pub struct DumpArgs {
    /// A `.wal` file of the Raft log. Its node may be running.
    file: PathBuf,
    /// Prints the result as JSON.
    #[arg(long)]
    json: bool,
}

/// Prints the frames of a log file.
pub fn dump(args: &DumpArgs) -> ExitCode {
    let dump = wal::dump(&RealDisk { read_only: true, ..RealDisk::default() }, &args.file);
    let shown = dump.map(|dump| if args.json { format!("{:#}\n", dump_as_json(&dump)) } else { dump.to_string() });
    end(shown.map(Output::Text).map_err(|error| error.to_string()), false)
}

fn dump_as_json(dump: &wal::Dump) -> Value {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let frames = dump.frames.iter().map(|frame| {
        json!({
            "position": frame.position, "kind": format!("{:?}", frame.header.kind).to_lowercase(),
            "index": frame.header.index.0, "term": frame.header.term.0, "synced_to": frame.header.synced_to,
            "len": frame.header.len, "payload_start": hex(&frame.payload_start),
        })
    });
    let (header, carried) = (&dump.header, &dump.header.carried);
    json!({
        "file": header.sequence, "cluster": hex(&header.cluster_id), "salt": format!("{:016x}", header.salt),
        "first_index": header.first_index.0,
        "previous": header.previous.map(|(index, term)| json!({ "index": index.0, "term": term.0 })),
        "previous_end": header.previous_end, "previous_crc": format!("{:08x}", header.previous_crc),
        "vote": carried.vote.as_deref().map(hex), "committed": carried.committed.as_deref().map(hex),
        "purged": carried.purged.as_ref().map(|(index, id)| json!({ "index": index.0, "id": hex(id) })),
        "frames": frames.collect::<Vec<_>>(), "end": dump.end, "is_damaged": dump.is_damaged,
        "torn": dump.torn.map(|(bytes, why)| json!({ "bytes": bytes, "why": why })),
    })
}

/// Checks the identity, the log and the partitions of a node. Writes nothing.
pub fn check(args: &CheckArgs) -> ExitCode {
    match checked(&args.directory) {
        Ok((shown, is_intact)) => {
            let ended = end(Ok(shown), args.json);
            if is_intact { ended } else { ExitCode::FAILURE }
        }
        Err(error) => end(Err(error), args.json),
    }
}

/// Takes the lock of a directory without creating its lock file. No node runs in a directory that has none.
pub(super) fn lock_if_used(directory: &Path) -> std::io::Result<Option<DirLock>> {
    directory.join("LOCK").try_exists()?.then(|| lock_dir(directory)).transpose()
}

fn row(what: &str, found: Result<String, String>) -> Value {
    json!({ "what": what, "ok": found.is_ok(), "found": found.unwrap_or_else(|fault| fault) })
}

fn checked(directory: &Path) -> Result<(Output, bool), String> {
    let of = |error: std::io::Error| format!("{}: {error}", directory.display());
    let disk = RealDisk { read_only: true, ..RealDisk::default() };
    disk.list(directory).map_err(of)?;
    let _lock = lock_if_used(directory).map_err(of)?;
    let node = NodeFile::read(&disk, directory).map_err(|error| error.to_string());
    let found = node.map(|node| format!("node {} of cluster {}", node.node_id, node.kafka_cluster_id()));
    let mut rows = vec![row("node.json", found)];
    rows.extend(log(&disk, &directory.join("log")).unwrap_or_else(|fault| vec![row("log", Err(fault))]));
    if rows.iter().all(|row| row["ok"] == true) {
        rows.push(row("entries", entries(&disk, directory)));
    }
    rows.extend(partitions(&disk, &directory.join("topics")));
    let is_intact = rows.iter().all(|row| row["ok"] == true);
    Ok((Output::Rows(&["ok", "what", "found"], rows), is_intact))
}

/// Checks that the log files belong to this node's cluster, have no gaps, and continue the checkpoint.
fn entries(disk: &dyn Disk, directory: &Path) -> Result<String, String> {
    let dir = DataDir::read(disk, directory, &directory.join("topics")).map_err(|error| error.to_string())?;
    let checkpoint = dir.checkpoint_index().map_or("none".to_owned(), |index| index.to_string());
    Ok(format!("last index {} (term {}), checkpoint {checkpoint}", dir.last_index(), dir.last_term()))
}

/// Returns a summary of the segments, and a row for each damaged or missing one.
fn partitions(disk: &dyn Disk, dir: &Path) -> Vec<Value> {
    let mut last_report = Instant::now();
    let mut progress = |so_far: &Verified| {
        if last_report.elapsed() > PROGRESS_EVERY {
            last_report = Instant::now();
            write_stderr(&format!("{}, {} read\n", counted(so_far.partitions, "partition"), size(so_far.bytes)));
        }
    };
    // One segment can refer to many linked log files. With too few descriptors, its row says so.
    let _ = crate::disk::raise_open_files();
    let verified = match segments::verify(disk, dir, &mut progress) {
        Ok(verified) => verified,
        Err(error) => return vec![row("partitions", Err(error.to_string()))],
    };
    let bytes = size(verified.bytes);
    let found = format!("{} with {}, {bytes}", verified.partitions, counted(verified.batches, "batch"));
    let summary = row("partitions", if verified.faults.is_empty() { Ok(found) } else { Err(found) });
    let faults = verified.faults.iter().map(|fault| row("partition", Err(fault.to_string())));
    std::iter::once(summary).chain(faults).collect()
}

/// Returns one row for each log file. Only the last file may end in a partial frame, which a crash leaves and which was
/// never acknowledged. Even there it counts as damage if later bytes show that the frame had been synced.
fn log(disk: &dyn Disk, dir: &Path) -> Result<Vec<Value>, String> {
    let names = match disk.list(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        listed => listed.map_err(|error| format!("{}: {error}", dir.display()))?,
    };
    let files: Vec<_> = names.into_iter().filter(|name| name.extension().is_some_and(|kind| kind == "wal")).collect();
    if files.is_empty() {
        return Err(OfflineError::NoLog(dir.to_owned()).to_string());
    }
    let rows = files.iter().enumerate().map(|(at, name)| {
        let (found, ok) = match wal::dump(disk, &dir.join(name)) {
            Err(error) => (error.to_string(), false),
            Ok(dump) => {
                let torn = dump.torn.map(|(bytes, why)| format!(", then {bytes} bytes that are no frame: {why}"));
                let is_last = at + 1 == files.len();
                let ok = torn.is_none() || is_last && !dump.is_damaged;
                (format!("{}{}", counted(dump.frames.len(), "frame"), torn.unwrap_or_default()), ok)
            }
        };
        json!({ "what": format!("log/{}", name.display()), "found": found, "ok": ok })
    });
    Ok(rows.collect())
}
