//! The state that the handles and the threads share. The code that acts on each part is in a higher layer.

pub(super) mod compactor;
pub(super) mod damage;
pub(super) mod received;
pub(super) mod scrub;
pub(super) mod space;
pub(super) mod transfers;
pub(super) mod verified;

use std::collections::HashMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};

use super::SegmentError;
use super::changes::Changes;
use super::files::Files;
use super::partition::Partition;
use super::pins::Pins;
use super::writer::queue::Queue;
use crate::os::thread::{self, JoinHandle};
use crate::types::TopicPartition;
use compactor::Compactor;
use damage::Damage;
use scrub::Scrub;
use space::Space;
use transfers::Transfers;
use verified::Verifications;

/// What the handles, the readers and the writer thread share.
pub(super) struct Shared {
    pub files: Files,
    pub disk_calls: Arc<crate::disk::OpenCalls>,
    /// All partitions. Apply adds them, and the writer removes a deleted one after the next checkpoint.
    pub table: RwLock<HashMap<TopicPartition, Arc<Partition>>>,
    pub pins: Pins,
    pub changes: Changes,
    pub queue: Queue,
    pub transfers: Transfers,
    pub compactor: Compactor,
    pub damage: Damage,
    pub verifications: Verifications,
    pub scrub: Scrub,
    /// Downloads evicted segments. It is not set on a node without an object store.
    pub cache: OnceLock<crate::store::Cache>,
    /// Whether segments were evicted since the last manifest.
    pub has_new_evictions: AtomicBool,
    /// The rows of all aborted lists. Apply increments it, and each checkpoint recounts it.
    pub aborted_rows: AtomicUsize,
    pub tail_bytes_max: usize,
    pub free_bytes_min: u64,
    pub space: Space,
}

/// Ends the threads when the last handle is dropped without [`Segments::close`].
pub(super) struct Closer {
    pub shared: Arc<Shared>,
    /// Compaction, the scrub and the writer.
    pub threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Closer {
    pub fn start(&self, name: &str, dir: &Path, run: impl FnOnce() + Send + 'static) -> Result<(), SegmentError> {
        let thread = thread::Builder::new().name(name.to_owned()).spawn(run);
        self.threads.lock().push(thread.map_err(|source| SegmentError::Io { path: dir.to_owned(), source })?);
        Ok(())
    }
}

impl Drop for Closer {
    fn drop(&mut self) {
        self.shared.scrub.close();
        self.shared.compactor.close();
        self.shared.queue.close();
    }
}

/// All partition logs of this node.
#[derive(Clone)]
pub struct Segments {
    pub(super) shared: Arc<Shared>,
    pub(super) closer: Arc<Closer>,
}

impl std::fmt::Debug for Segments {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Segments").field("dir", &self.shared.files.dir()).finish_non_exhaustive()
    }
}
