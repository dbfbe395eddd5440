//! The errors of opening a node's log.

use super::cluster::identity::IdentityError;
use super::entry::EntryError;
use crate::segments::SegmentError;
use crate::state::snapshot::SnapshotError;
use crate::types::{LogIndex, Term};
use crate::wal::WalError;

/// Why the log cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The directory belongs to another node or cluster, or cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The write-ahead log cannot be opened.
    #[error(transparent)]
    Wal(#[from] WalError),
    /// The checkpoint's state cannot be decoded.
    #[error(transparent)]
    State(#[from] SnapshotError),
    /// The checkpoint's membership, or an entry, cannot be decoded.
    #[error(transparent)]
    Entry(#[from] EntryError),
    /// The partition logs cannot be opened.
    #[error(transparent)]
    Segments(#[from] SegmentError),
    /// An I/O operation failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The checkpoint's manifest and its state name different last entries.
    #[error("the checkpoint's state stands at {state:?}, its manifest at {manifest:?}; refusing to start")]
    CheckpointContradicts {
        /// The last entry according to the state.
        state: Option<(LogIndex, Term)>,
        /// The last entry according to the manifest.
        manifest: Option<(LogIndex, Term)>,
    },
    /// Entries that were durable are gone.
    #[error("the log ends before {log}, the checkpoint before {checkpoint}: log files are missing; refusing to start")]
    EndsBeforeCheckpoint {
        /// First index that the checkpoint does not contain.
        checkpoint: u64,
        /// First index that the log does not contain.
        log: u64,
    },
    /// Entries that follow the checkpoint have been purged.
    #[error(
        "the log begins at {log}, the checkpoint ends before {checkpoint}: a checkpoint is missing; refusing to start"
    )]
    BeginsAfterCheckpoint {
        /// First index that the checkpoint does not contain.
        checkpoint: u64,
        /// First index that the log can contain.
        log: u64,
    },
    /// openraft does not start.
    #[error("raft does not start: {0}")]
    Raft(String),
}
