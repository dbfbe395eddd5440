//! `katomic restore`, and `katomic backup verify`, which is a restore that is checked and thrown away.

use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use clap::Args;
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

use super::source::{Backup, Moment, Source, is_bucket};
use super::{RANGE_COLUMNS, row, runtime};
use crate::cli::offline::PROGRESS_EVERY;
use crate::cli::output::{Output, counted, size, warn, write_stderr};
use crate::cli::records::position::date;
use crate::disk::{Disk, RealDisk, create_synced, lock_dir};
use crate::log::archive::backup::outline::Span;
use crate::log::offline::DataDir;
use crate::log::offline::restore::{self, Phase, Progress, RestoreError, RestoreOptions, RestoreReport, Tiered, Until};
use crate::segments::{self, Verified};
use crate::store::Store;

/// The directory of the segments, in a data directory.
const SEGMENTS_DIR: &str = "topics";
/// How often the removal of the scratch directory is tried after a signal, while the restore still writes to it.
const REMOVALS_MAX: usize = 100;

#[derive(Debug, Args)]
pub(in crate::cli) struct RestoreArgs {
    /// The data directory to fill. It must be empty or missing.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The id of the restored node.
    #[arg(long, value_name = "ID", default_value_t = 0,
        value_parser = clap::value_parser!(u64).range(..=i32::MAX as u64))]
    node_id: u64,
    /// The new cluster's object store, to which the archived segments of tiered topics are copied. The bucket's flags
    /// apply to it too [default: the backup's store]
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// Downloads the archived segments of tiered topics too, and writes to no store.
    #[arg(long, conflicts_with = "store")]
    download_all: bool,
    /// Prints the result as JSON.
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    moment: Moment,
    #[command(flatten)]
    source: Source,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct VerifyArgs {
    /// Where to create the scratch directory. It needs as much space as a restore [default: TMPDIR, or /tmp]
    #[arg(long, value_name = "DIR")]
    scratch_dir: Option<PathBuf>,
    /// Prints the result as JSON.
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    moment: Moment,
    #[command(flatten)]
    source: Source,
}

pub(super) fn restore(args: &RestoreArgs) -> Result<Output, String> {
    let in_directory = |error| format!("{}: {error}", args.data_dir.display());
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::default());
    // Check first, so that no lock file is created in a directory that has other content.
    let path = std::path::absolute(&args.data_dir).map_err(in_directory)?;
    restore::check_empty(&*disk, &path, &path.join(SEGMENTS_DIR)).map_err(|error| error.to_string())?;
    let runtime = runtime()?;
    let given = args.store.as_deref().map(|url| args.source.open(url)).transpose()?;
    let backup = args.source.find(&runtime, given.as_ref())?;
    let target = if args.download_all { None } else { Some(target(args, &backup, given)?) };
    let data_dir = create_synced(&path).map_err(in_directory)?;
    let _lock = lock_dir(&data_dir).map_err(in_directory)?;
    let tiered = target.clone().map_or(Tiered::Download, Tiered::CopyTo);
    let options = options(&backup, &args.moment, data_dir, args.node_id, tiered);
    let report = run(&disk, &runtime, &backup, &options)?;
    crate::cli::serve::mark_as_new(&options.data_dir);
    let target = target.filter(|_| report.copied_bytes > 0);
    let mut facts = facts(&backup, &report);
    facts["new_cluster_id"] = json!(report.cluster_id);
    facts["node_id"] = json!(args.node_id);
    facts["store"] = json!(target.as_ref().map(Store::url));
    Ok(Output::Document(summary("restored", &backup, &report) + &next_steps(args, &report, target.as_ref()), facts))
}

/// Returns the store of the new cluster.
fn target(args: &RestoreArgs, backup: &Backup, given: Option<Store>) -> Result<Store, String> {
    let url = backup.store.url();
    match (given, &backup.root_url) {
        (Some(store), _) if format!("{}/", store.url()).starts_with(&format!("{url}/")) => {
            Err(format!("--store must not lie inside the backup, {url}"))
        }
        (Some(store), _) => Ok(store),
        (None, Some(root_url)) => args.source.open(root_url),
        (None, None) => Err(format!("{url} does not end in a cluster id: add --store URL or --download-all")),
    }
}

pub(super) fn options(
    backup: &Backup,
    moment: &Moment,
    data_dir: PathBuf,
    node_id: u64,
    tiered: Tiered,
) -> RestoreOptions {
    let segments_dir = data_dir.join(SEGMENTS_DIR);
    RestoreOptions {
        source: backup.store.clone(),
        until: moment.until(),
        history: moment.history,
        data_dir,
        segments_dir,
        node_id,
        tiered,
    }
}

/// Restores, with progress on standard error.
pub(super) fn run(
    disk: &Arc<dyn Disk>,
    runtime: &Runtime,
    backup: &Backup,
    options: &RestoreOptions,
) -> Result<RestoreReport, String> {
    let until = match options.until {
        Until::Latest => "its end".to_owned(),
        Until::Index(index) => format!("entry {index}"),
        Until::Time(time) => date(time),
    };
    write_stderr(&format!("reading {} up to {until}\n", backup.store.url()));
    let mut shown: Option<(Phase, Instant)> = None;
    let mut progress = |Progress { phase, done, total }| {
        if shown.is_none_or(|(earlier, at)| earlier != phase || at.elapsed() >= PROGRESS_EVERY) {
            shown = Some((phase, Instant::now()));
            write_stderr(&match phase {
                Phase::Base => format!("base: {} of {}\n", size(done), size(total)),
                Phase::Log => format!("log: {done} of {}\n", counted(total, "entry")),
                Phase::Tiered => format!("tiered segments: {} of {}\n", size(done), size(total)),
            });
        }
    };
    restore::restore(disk, runtime.handle(), options, &mut progress).map_err(|error| match &error {
        RestoreError::OutOfRange { ranges, .. } => {
            let rows = ranges.iter().map(|range| row(&backup.cluster, range)).collect();
            write_stderr(&Output::Rows(RANGE_COLUMNS, rows).render(false));
            format!(
                "the backup does not cover {until}. Choose from the ranges above, or leave out --to-time and \
                 --to-index to restore up to its end"
            )
        }
        _ => explain(&error),
    })
}

/// Returns the message of an error. For two histories, it first prints what there is to choose from.
pub(super) fn explain(error: &RestoreError) -> String {
    let RestoreError::Histories(spans) = error else { return error.to_string() };
    let row = |span: &Span| {
        let (tenure, to) = (span.tenure.to_string(), date(span.last_ms));
        json!({ "tenure": tenure, "first_index": span.tenure.index.0, "last_index": span.last_index, "to": to })
    };
    let rows = Output::Rows(&["tenure", "first_index", "last_index", "to"], spans.iter().map(row).collect());
    write_stderr(&rows.render(false));
    format!("{error}. Choose the last tenure above of the one that you want, with --history TENURE")
}

/// Runs `work`, and repeats `note` on standard error for as long as it takes.
pub(super) async fn with_notes<T>(note: &str, work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    loop {
        match tokio::time::timeout(PROGRESS_EVERY, &mut work).await {
            Ok(done) => return done,
            Err(_) => write_stderr(&format!("{note}\n")),
        }
    }
}

fn facts(backup: &Backup, report: &RestoreReport) -> Value {
    json!({
        "cluster_id": backup.cluster, "base_index": report.base_index, "last_index": report.last_index,
        "last_time": date(report.last_time_ms), "last_time_ms": report.last_time_ms, "topics": report.topics,
        "tiered_bytes": report.copied_bytes, "notes": report.notes,
    })
}

fn summary(verb: &str, backup: &Backup, report: &RestoreReport) -> String {
    let RestoreReport { last_index, base_index, topics, .. } = report;
    let (cluster, time) = (&backup.cluster, date(report.last_time_ms));
    let notes: String = report.notes.iter().map(|note| format!("note: {note}\n")).collect();
    format!(
        "{verb} cluster {cluster} up to entry {last_index} of {time}\n\
         base: entry {base_index}, topics: {topics}\n{notes}"
    )
}

fn next_steps(args: &RestoreArgs, report: &RestoreReport, store: Option<&Store>) -> String {
    let (id, cluster) = (args.node_id, &report.cluster_id);
    let mut text = format!("node {id} is now the only member of the new cluster {cluster}\n");
    let mut serve = format!("katomic serve --data-dir {}", quoted(&args.data_dir.to_string_lossy()));
    let mut settings = "your usual settings";
    if let Some(store) = store {
        let tiered = size(report.copied_bytes);
        text += &format!("{tiered} of tiered segments are only in {}\n", store.below(cluster).url());
        serve += &format!(" --set {}", quoted(&format!("katomic.store.url={}", store.url())));
        if is_bucket(store) {
            settings = "the store's endpoint and credentials, your usual settings";
        }
    }
    text + &format!(
        "next:\n\
         1. start it: {serve}\n   \
         add {settings}, and --rpc-addr if more nodes will join\n\
         2. restart all clients: offsets after this entry will be given out again\n\
         3. check the data, then run `katomic backup resume`: until then nothing expires and nothing is compacted\n"
    )
}

/// Quotes a word for a shell, if it needs that.
fn quoted(word: &str) -> String {
    let is_plain = word.chars().all(|letter| letter.is_ascii_alphanumeric() || "/._-:=%+@,".contains(letter));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

pub(super) fn verify(args: &VerifyArgs) -> Result<Output, String> {
    let runtime = runtime()?;
    let backup = args.source.find(&runtime, None)?;
    let scratch = Scratch::create(&args.scratch_dir.clone().unwrap_or_else(std::env::temp_dir), &runtime)?;
    let disk: Arc<dyn Disk> = Arc::new(RealDisk { bypass_fsync: true, ..RealDisk::default() });
    let options = options(&backup, &args.moment, scratch.0.clone(), 0, Tiered::ReadOnly);
    let report = run(&disk, &runtime, &backup, &options)?;
    let verified = check(&*disk, &options).map_err(|error| format!("the restored directory is not intact: {error}"))?;
    let Verified { partitions, batches, bytes, .. } = verified;
    let mut facts = facts(&backup, &report);
    (facts["partitions"], facts["batches"], facts["bytes"]) = (json!(partitions), json!(batches), json!(bytes));
    let (batches, bytes, tiered) = (counted(batches, "batch"), size(bytes), size(report.copied_bytes));
    let checked = format!("intact: {batches} with {bytes}, and {tiered} of tiered segments\n");
    Ok(Output::Document(summary("verified", &backup, &report) + &checked, facts))
}

/// Checks a restored directory as `katomic check` does.
fn check(disk: &dyn Disk, options: &RestoreOptions) -> Result<Verified, String> {
    DataDir::read(disk, &options.data_dir, &options.segments_dir).map_err(|error| error.to_string())?;
    let mut shown = Instant::now();
    let mut progress = |so_far: &Verified| {
        if shown.elapsed() >= PROGRESS_EVERY {
            shown = Instant::now();
            write_stderr(&format!("checked: {}, {}\n", counted(so_far.partitions, "partition"), size(so_far.bytes)));
        }
    };
    let verified = segments::verify(disk, &options.segments_dir, &mut progress).map_err(|error| error.to_string())?;
    match verified.faults.first().map(ToString::to_string) {
        Some(fault) => Err(format!("{}, the first: {fault}", counted(verified.faults.len(), "damaged segment"))),
        None => Ok(verified),
    }
}

/// A directory that is removed at the end, also after SIGINT or SIGTERM.
pub(super) struct Scratch(pub PathBuf);

impl Scratch {
    pub fn create(parent: &Path, runtime: &Runtime) -> Result<Self, String> {
        let failed = |error| format!("cannot create a scratch directory in {}: {error}", parent.display());
        let name = format!("katomic-verify-{}", uuid::Uuid::new_v4().simple());
        let path = std::path::absolute(parent).map_err(failed)?.join(name);
        let _inside = runtime.enter();
        for kind in [SignalKind::interrupt(), SignalKind::terminate()] {
            let (mut signals, path) = (signal(kind).map_err(failed)?, path.clone());
            runtime.spawn(async move {
                signals.recv().await;
                let _ = (0..REMOVALS_MAX).find(|_| std::fs::remove_dir_all(&path).is_ok());
                std::process::exit(128 + kind.as_raw_value());
            });
        }
        // It will hold all records and the users' credentials.
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&path).map_err(failed)?;
        Ok(Self(path))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0) {
            warn(&format!("cannot remove {}: {error}", self.0.display()));
        }
    }
}
