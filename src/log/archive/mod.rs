//! The archiver: uploads segments and the backup to the object store, evicts local files, and deletes objects.
//!
//! The leader does all writing and deleting, in a tenure that ends with its term (`tenure.rs`). Every node evicts its
//! own files. All of it runs on a runtime of its own, and no request waits for it. See
//! `docs/internals/decisions/0010-the-leader-archives.md`.

mod audit;
pub(crate) mod backup;
mod deletions;
mod evict;
mod fetch;
mod history;
mod members;
mod options;
mod plan;
mod status;
mod sweep;
mod tenure;
mod upload;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;

use super::LogError;
use super::checkpoint::Checkpoints;
use super::cluster::identity::Identity;
use super::cluster::membership::Membership;
use super::cluster::users::{self, Change};
use super::peers::Peers;
use super::raft::log_store::LogStore;
use super::raft::replica::Replica;
use super::sequencer::{Handling, Raft, Sequencer};
use crate::disk::Disk;
use crate::leader::request::{Caller, Request, Response};
use crate::os::tasks::SpawnBoxed;
use crate::os::{self, Instant, Runtime};
use crate::segments::{SegmentError, Segments};
use crate::state::archive::{Archive, ArchiveChange};
use crate::state::command::FeatureLevel;
use crate::store::{Cache, Store, StoreError};
pub(crate) use options::ArchiveOptions;
#[cfg(any(test, feature = "simulation"))]
pub(crate) use options::ArchiveTimes;
pub use options::Archiving;
pub(crate) use status::describe_metrics;
use status::{Blocked, Blocks};

/// The folder of the cache, in the data directory.
const CACHE_DIR: &str = "store-cache";
/// The keys in one response of S3.
const KEYS_PER_REQUEST: usize = 1_000;
/// The least time between two warnings of one task.
const WARN_EVERY: Duration = Duration::from_secs(30);

/// Why a step of the archiver failed. It is tried again.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ArchiveError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Segments(#[from] SegmentError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("{0}")]
    Other(String),
}

/// What the archiver's tasks share.
pub(crate) struct Archiver {
    /// The store, below the cluster's id.
    pub store: Store,
    pub options: ArchiveOptions,
    pub replica: Arc<Replica>,
    pub log: LogStore,
    pub checkpoints: Arc<Checkpoints>,
    pub backup: backup::Status,
    node_id: u64,
    sequencer: Arc<Sequencer>,
    raft: Raft,
    cache: Cache,
    blocks: Blocks,
    audits: audit::Audits,
    peers: Arc<Peers>,
}

impl Archiver {
    /// Proposes a change, and waits until it is applied here. After an error it may still be applied.
    pub async fn propose(&self, change: ArchiveChange) -> Result<(), ArchiveError> {
        let request = Request::Archive(change);
        match self.sequencer.submit(&Caller::this_node(), request, Handling::default()).await {
            Ok(Response::Refused(refusal)) => Err(ArchiveError::Other(format!("the entry was refused: {refusal}"))),
            Ok(_) => Ok(()),
            Err(_) => Err(ArchiveError::Other("the leader has changed".to_owned())),
        }
    }

    /// Has the leader apply a change, whichever node that is.
    async fn ask_leader(&self, change: Change) -> Result<(), ArchiveError> {
        let leader = self.peers.leader(&self.raft.metrics().borrow_watched());
        users::change_at(leader, &self.sequencer, &self.peers, change).await.map_err(ArchiveError::Other)
    }

    fn has_tiered_offsets(&self) -> bool {
        self.sequencer.feature_level() >= FeatureLevel::TIERED_OFFSETS
    }

    fn is_writing(&self) -> bool {
        self.options.is_tiering || self.options.backup_retention.is_some()
    }

    /// Returns the cluster's time.
    pub fn now_ms(&self) -> i64 {
        self.sequencer.clock().now().wall_ms
    }

    fn archive(&self) -> Arc<Archive> {
        self.replica.read().archive().clone()
    }

    /// Runs work that reads files or walks all partitions on the blocking pool.
    async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Result<T, ArchiveError> {
        let archiver = self.clone();
        os::spawn_blocking(move || work(&archiver)).await.map_err(|error| ArchiveError::Other(error.to_string()))
    }
}

/// Paces a task that repeats, and logs its failures at a bounded rate.
struct Rounds {
    task: &'static str,
    every: Duration,
    warned: Option<Instant>,
}

impl Rounds {
    fn new(task: &'static str, every: Duration) -> Self {
        Self { task, every, warned: None }
    }

    /// Takes the result of a round, and waits for the next.
    async fn end(&mut self, result: Result<(), ArchiveError>) {
        match result {
            Err(error) if self.warned.is_none_or(|at| at.elapsed() >= WARN_EVERY) => {
                self.warned = Some(Instant::now());
                tracing::warn!(task = self.task, %error, "a task of the archiver failed, and is tried again");
            }
            Ok(()) | Err(_) => {}
        }
        tokio::time::sleep(self.every).await;
    }
}

/// The archiver's runtime. Dropping it ends the tasks and the downloads.
pub(super) struct ArchiveRuntime {
    /// None only while it is dropped.
    runtime: Option<Runtime>,
    options: ArchiveOptions,
    store: Store,
    cache: Cache,
    folder: members::KnownFolder,
}

impl ArchiveRuntime {
    /// Lets the segments read from the store, if there is one. Sends no request.
    ///
    /// # Errors
    /// If the cache cannot be created, or if there is no store although segments were evicted to one.
    pub fn open(
        archiving: &Archiving,
        data_dir: &Path,
        identity: &Identity,
        disk: &Arc<dyn Disk>,
        segments: &Segments,
    ) -> Result<Option<Self>, LogError> {
        let Some(options) = archiving.0.clone() else {
            return match segments.evicted_count() {
                0 => Ok(None),
                count => Err(LogError::Io(io::Error::other(format!(
                    "{count} segments are only in the object store, and none is set: set katomic.store.url"
                )))),
            };
        };
        let store = options.store.below(&identity.kafka_cluster_id());
        let (store, folder) = members::KnownFolder::guard(store, disk, data_dir)?;
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = os::runtime(builder.worker_threads(2).thread_name("archive").enable_all())?;
        let handle = {
            let _inside = runtime.enter();
            tokio::runtime::Handle::current()
        };
        match Cache::new(store.clone(), disk.clone(), data_dir.join(CACHE_DIR), options.cache_bytes, handle) {
            Ok(cache) => {
                segments.read_archive_through(cache.clone());
                Ok(Some(Self { runtime: Some(runtime), options, store, cache, folder }))
            }
            Err(error) => {
                runtime.shutdown_background();
                Err(error.into())
            }
        }
    }

    /// Starts the tasks.
    pub fn start(&self, cluster: &Membership, replica: &Arc<Replica>, log: &LogStore, checkpoints: &Arc<Checkpoints>) {
        let runtime = self.runtime.as_ref().expect("taken by its drop only");
        let (is_tiering, is_backing_up) = (self.options.is_tiering, self.options.backup_retention.is_some());
        tracing::info!(url = self.store.url(), is_tiering, is_backing_up, "using an object store");
        let archiver = Arc::new(Archiver {
            store: self.store.clone(),
            options: self.options.clone(),
            replica: replica.clone(),
            log: log.clone(),
            checkpoints: checkpoints.clone(),
            backup: backup::Status::default(),
            node_id: cluster.me(),
            sequencer: cluster.transfer.sequencer.clone(),
            raft: cluster.raft.clone(),
            cache: self.cache.clone(),
            blocks: Blocks::default(),
            audits: audit::Audits::default(),
            peers: cluster.peers.clone(),
        });
        runtime.spawn_boxed(members::announce(archiver.clone(), self.folder.clone()));
        runtime.spawn_boxed(fetch::run(archiver.clone()));
        runtime.spawn_boxed(evict::protect_during_upgrade(archiver.clone(), cluster.caught_up.subscribe()));
        runtime.spawn_boxed(tenure::run(archiver.clone()));
        if is_tiering {
            runtime.spawn_boxed(evict::run(archiver.clone()));
        }
        runtime.spawn_boxed(status::run(archiver));
    }
}

impl Drop for ArchiveRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
