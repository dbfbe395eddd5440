//! Fills an empty data directory from a backup: `katomic restore` and `katomic backup verify`.
//!
//! 1. A base is chosen (`plan`), and its files are downloaded (`download`).
//! 2. The log after it is applied as on a node (`entries`, `replay`).
//! 3. A membership of one node and a `Restored` entry follow in a new term, and then a checkpoint.
//! 4. The archived segments of tiered topics are copied to the prefix of the new cluster id.
//! 5. An empty log and `node.json` are written. Until then `node.json` is a placeholder (`directory`).
//!
//! The result is always a prefix of the old log. Nothing under the old cluster's prefix is written or deleted.

pub(crate) mod deletion;
mod directory;
mod download;
mod entries;
mod plan;
mod replay;

use std::path::PathBuf;
use std::sync::Arc;

use tokio::runtime::Handle;

use super::NodeFile;
use super::rebuild::{begin_log, end_log};
use crate::disk::Disk;
use crate::log::archive::backup::catalog::{Catalog, Restorable};
use crate::log::archive::backup::keys::BaseKey;
use crate::log::archive::backup::outline::{Outline, Span};
use crate::log::{LogError, clock};
use crate::os;
use crate::segments::SegmentError;
use crate::state::archive::Tenure;
use crate::state::arrivals::RECOVERY_TERM_STEP;
use crate::store::{Store, StoreError};
use crate::types::{LogIndex, Term};
pub(crate) use directory::check_empty;
use replay::Replay;
pub(crate) use replay::segment_options;

/// The greatest age of a backup that counts for [`first_term`], in seconds. The clock may be wrong.
const AGE_SECONDS_MAX: i64 = 365 * 86_400;

/// What to restore, and where.
#[derive(Clone, Debug)]
pub struct RestoreOptions {
    /// The backup: a handle below the old cluster's id.
    pub source: Store,
    /// Where to stop.
    pub until: Until,
    /// A tenure of the history to restore, if the backup has two.
    pub history: Option<Tenure>,
    /// The data directory. It must be empty or missing.
    pub data_dir: PathBuf,
    /// The directory of the segments, likewise.
    pub segments_dir: PathBuf,
    /// The id of the restored node.
    pub node_id: u64,
    /// What becomes of the archived segments of tiered topics.
    pub tiered: Tiered,
}

/// The last entry to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// The last one in the backup.
    Latest,
    /// The one with this index.
    Index(u64),
    /// The one before the first command that is later than this time, in milliseconds since the Unix epoch.
    Time(i64),
}

/// What a restore does with the archived segments of tiered topics.
#[derive(Clone, Debug)]
pub enum Tiered {
    /// Copies them into this store, below the new cluster's id.
    CopyTo(Store),
    /// Downloads them, so that the node needs no store.
    Download,
    /// Only reads them. The restored node could not serve them.
    ReadOnly,
    /// Downloads those of the topic with this name, and no archived segment of any other. Only it can be read.
    Only(String),
}

/// How far a restore is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The current step.
    pub phase: Phase,
    /// What it has done so far.
    pub done: u64,
    /// What it has to do.
    pub total: u64,
}

/// The steps of a restore that take time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Downloads the files of the base. Counts bytes.
    Base,
    /// Applies the log. Counts entries.
    Log,
    /// Copies or reads the archived segments of tiered topics. Counts bytes.
    Tiered,
}

/// What was restored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoreReport {
    /// The id of the new cluster, as Kafka's clients see it.
    pub cluster_id: String,
    /// The index of the base.
    pub base_index: u64,
    /// The last entry of the old cluster that was applied.
    pub last_index: u64,
    /// The time of the last command up to there.
    pub last_time_ms: i64,
    /// The first term of the new cluster.
    pub term: u64,
    /// The number of topics.
    pub topics: usize,
    /// The bytes of the archived segments that stay in a store.
    pub copied_bytes: u64,
    /// What the operator should know about the result.
    pub notes: Vec<String>,
}

/// Why a backup cannot be restored as asked.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum RestoreError {
    #[error("{0} holds no complete base, so nothing can be restored from it")]
    NoBase(String),
    #[error("{0} is not empty: a restore needs an empty or missing directory")]
    NotEmpty(PathBuf),
    #[error("the backup does not cover that {}", if matches!(until, Until::Time(_)) { "time" } else { "index" })]
    OutOfRange { until: Until, ranges: Vec<Restorable> },
    #[error("entry {} is missing, and the log continues in {next_key}; {}", reachable + 1, up_to(*reachable))]
    Gap { reachable: u64, next_key: String },
    #[error("{source}; {}", up_to(*reachable))]
    Unreadable { reachable: u64, source: StoreError },
    #[error("{} and {} disagree on entry {index}; {}{}", keys[0], keys[1], up_to(index - 1), choices(*tenures))]
    Disagree { index: u64, tenures: [Tenure; 2], keys: [String; 2] },
    #[error(
        "the backup holds two histories of the cluster, because a copy of its data directory has run or was put back"
    )]
    Histories(Vec<Span>),
    #[error("the backup has nothing of tenure {0}")]
    UnknownTenure(Tenure),
    #[error("the base at entry {index} cannot be restored, and no older base can replace it: {source}")]
    Base { index: u64, source: StoreError },
    #[error("the disk of {0} is too full for the restore")]
    NoSpace(PathBuf),
    #[error("{path}: {source}")]
    Io { path: PathBuf, source: std::io::Error },
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Segments(#[from] SegmentError),
    #[error(transparent)]
    Log(#[from] LogError),
}

fn up_to(reachable: u64) -> String {
    format!("the entries up to {reachable} can be restored, with --to-index {reachable}")
}

/// The keys show two histories only if their tenures overlap. Otherwise the replay finds them.
fn choices([first, second]: [Tenure; 2]) -> String {
    if first == second {
        return String::new();
    }
    format!(". These are two histories of the cluster: choose one with --history {first} or --history {second}")
}

/// Returns the new cluster's first term. Terms are leader epochs, so it must be above all that clients have seen: those
/// of the old cluster, and those of an earlier restore of this backup. So it rises by one for each second of its age.
fn first_term(outline: &Outline) -> Term {
    let age_seconds = clock::now().wall_ms.saturating_sub(outline.last_ms()) / 1_000;
    Term(outline.last_term() + RECOVERY_TERM_STEP + age_seconds.clamp(0, AGE_SECONDS_MAX).unsigned_abs())
}

fn io_error(path: &std::path::Path) -> impl Fn(std::io::Error) -> RestoreError {
    let path = path.to_owned();
    move |source| RestoreError::Io { path: path.clone(), source }
}

/// What the steps of a restore share.
struct Job<'a> {
    disk: &'a Arc<dyn Disk>,
    runtime: &'a Handle,
    options: &'a RestoreOptions,
    progress: &'a mut dyn FnMut(Progress),
    notes: Vec<String>,
}

/// Restores a backup as the only node of a new cluster. The caller holds the directory's lock.
///
/// This blocks, so call it from a thread. Requests to the store run on `runtime`.
///
/// # Errors
/// If the backup does not have all that was asked for, or the store or the disk fails. The directory is then left empty
/// if possible, and no node starts in it otherwise.
pub fn restore(
    disk: &Arc<dyn Disk>,
    runtime: &Handle,
    options: &RestoreOptions,
    progress: &mut dyn FnMut(Progress),
) -> Result<RestoreReport, RestoreError> {
    check_empty(&**disk, &options.data_dir, &options.segments_dir)?;
    let mut job = Job { disk, runtime, options, progress, notes: Vec::new() };
    let outline = job.wait(plan::outline(&options.source, options.history, options.until))?;
    let node = NodeFile::new(options.node_id);
    let restored = job.run_from_any(&outline, &node);
    // The first error is the one to report. If the files cannot be removed, the directory may be a complete node.
    if restored.is_err()
        && directory::give_up(&**disk, options).is_ok()
        && let Tiered::CopyTo(root) = &options.tiered
    {
        let _ = job.wait(root.delete_folder(&node.kafka_cluster_id()));
    }
    restored
}

impl Job<'_> {
    fn wait<F: Future>(&self, future: F) -> F::Output {
        os::block_on(self.runtime, future)
    }

    fn report(&mut self, phase: Phase, done: u64, total: u64) {
        (self.progress)(Progress { phase, done, total });
    }

    /// Restores from the newest base that the store has whole, with the segments that it refers to.
    fn run_from_any(&mut self, outline: &Outline, node: &NodeFile) -> Result<RestoreReport, RestoreError> {
        let (store, until, mut first_error) = (&self.options.source, self.options.until, None);
        let (bases, bound) = plan::candidates(outline, until);
        for base in bases.iter().rev() {
            let catalog = self.wait(outline.after(store, base, bound))?;
            let result = self.wait(plan::last_entry(store, &catalog, bases, until)).and_then(|last| {
                directory::claim(&**self.disk, self.options)?;
                self.run((&catalog, base, last), first_term(outline), node)
            });
            match result {
                Err(RestoreError::Store(source @ (StoreError::NotFound(_) | StoreError::Damaged(_)))) => {
                    let index = base.id.index;
                    self.notes
                        .push(format!("the base at entry {index} is unusable, so an older one was used: {source}"));
                    first_error.get_or_insert(RestoreError::Base { index, source });
                }
                Err(RestoreError::OutOfRange { .. }) => break,
                Err(RestoreError::Gap { .. }) if first_error.is_some() => break,
                result => return result,
            }
        }
        first_error
            .map_or_else(|| Err(RestoreError::OutOfRange { until, ranges: self.wait(outline.ranges(store))? }), Err)
    }

    fn run(
        &mut self,
        (catalog, base, last): (&Catalog, &BaseKey, u64),
        term: Term,
        node: &NodeFile,
    ) -> Result<RestoreReport, RestoreError> {
        let tiered_topics = self.download(base)?;
        let replay = Replay::open(self, &tiered_topics)?;
        replay.apply_backup(self, catalog, base, last)?;
        let (last_index, last_time_ms, topics) = replay.summary();
        let base_index = LogIndex(base.id.index);
        let bundles = replay.kept_bundles(base_index, &tiered_topics);
        let last = replay.finish(self, node, term, (base_index, tiered_topics))?;
        let cluster_id = node.kafka_cluster_id();
        let copied_bytes = self.copy_bundles(&bundles, &cluster_id)?;
        let data_dir = &self.options.data_dir;
        end_log(&begin_log(self.disk, data_dir.join(directory::LOG_DIR), node, Some(&last))?, node, &last)?;
        self.disk.sync_dir(data_dir).and_then(|()| node.write(&**self.disk, data_dir)).map_err(io_error(data_dir))?;
        let (base_index, term, notes) = (base_index.0, term.0, std::mem::take(&mut self.notes));
        Ok(RestoreReport { cluster_id, base_index, last_index, last_time_ms, term, topics, copied_bytes, notes })
    }
}
