//! Recovery at start-up: replays the log from the checkpoint to the last known committed entry, before Raft runs.
//!
//! openraft could replay the log itself, but in whole chunks and without reporting progress. This replay reads chunks
//! of bounded size. It also waits for the segment writer's backlog, which otherwise only the admission of requests
//! does.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;

use crate::config::limits::LOG_READ_BYTES_MAX;
use crate::log::LogError;
use crate::log::raft::entry_cache::next;
use crate::log::raft::log_hash::LogHash;
use crate::log::raft::log_store::LogStore;
use crate::log::raft::replica::Replica;
use crate::log::raft::types::{self, StoredMembership};
use crate::os::{Instant, thread};
use crate::segments::{Checkpoint, Segments};
use crate::state::Machine;

/// How often a lagging segment writer is polled. It sends no notification when it catches up.
const BEHIND_POLL: Duration = Duration::from_millis(2);
/// How often progress is logged.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// The progress of the replay at start-up, shared with the readiness check.
#[derive(Debug, Default)]
pub struct ReplayProgress {
    /// Entries to replay.
    pub entries: AtomicU64,
    /// Entries replayed so far.
    pub replayed: AtomicU64,
}

/// Decodes the state machine and the membership of a checkpoint.
pub fn load(checkpoint: Option<Checkpoint>) -> Result<Option<(Machine, StoredMembership)>, LogError> {
    let Some(checkpoint) = checkpoint else { return Ok(None) };
    let machine = Machine::from_bytes(&checkpoint.state)?;
    crate::log::entry::check_supported(machine.feature_level())?;
    if machine.applied() != checkpoint.applied {
        return Err(LogError::CheckpointContradicts { state: machine.applied(), manifest: checkpoint.applied });
    }
    let members: Bytes = checkpoint.raft;
    Ok(Some((machine, types::decode_membership(&members)?)))
}

/// Builds the replica from the checkpoint, and replays the committed entries after it. It continues the log's hash.
///
/// # Errors
/// If the log does not continue the checkpoint, or an entry cannot be read. The log may end before a checkpoint that
/// was `received` from another node.
pub(in crate::log) fn replay(
    store: &LogStore,
    segments: Segments,
    (checkpoint, hash): (Option<&(Machine, StoredMembership)>, LogHash),
    received: bool,
    progress: &ReplayProgress,
) -> Result<Arc<Replica>, LogError> {
    // Another program can take the last byte. The node must outlast that.
    store.wal().wait_for_space();
    let (machine, membership) = checkpoint.cloned().unwrap_or_default();
    let begin = machine.applied().map_or(0, |(index, _)| index.0 + 1);
    let replica = Arc::new(Replica::new(machine, segments, membership));
    *replica.log_hash() = hash;
    let stored = store.stored();
    // A received checkpoint takes the place of entries that this node never had; openraft purges up to it.
    if next(stored.last.as_ref()) < begin && !received {
        return Err(LogError::EndsBeforeCheckpoint { checkpoint: begin, log: next(stored.last.as_ref()) });
    }
    if next(stored.purged.as_ref()) > begin {
        return Err(LogError::BeginsAfterCheckpoint { checkpoint: begin, log: next(stored.purged.as_ref()) });
    }
    if checkpoint.is_none() {
        replica.segments().begin_anew()?;
    }
    // The committed id may be ahead of this node's log, if the last entries were not durable.
    let end = next(stored.committed.as_ref()).min(next(stored.last.as_ref()));
    progress.entries.store(end.saturating_sub(begin), Ordering::Relaxed);
    let mut at = begin;
    let mut logged = Instant::now();
    while at < end {
        wait_for_segment_writer(replica.segments())?;
        let entries = store.read_blocking(at, end, LOG_READ_BYTES_MAX)?;
        let (first, last) = match (entries.first(), entries.last()) {
            (Some(first), Some(last)) => (first.log_id.index(), last.log_id.index()),
            _ => return Err(LogError::Io(io::Error::other(format!("the log has no entry {at}")))),
        };
        if first != at {
            return Err(LogError::Io(io::Error::other(format!("the log has entry {first} where {at} should be"))));
        }
        replica.apply(entries.into_iter().map(|entry| (entry, None)).collect(), |_| ());
        at = last + 1;
        progress.replayed.store(at - begin, Ordering::Relaxed);
        if logged.elapsed() >= PROGRESS_EVERY {
            logged = Instant::now();
            tracing::info!(at, end, "replaying the log");
        }
    }
    tracing::info!(from = begin, to = at, "the log is replayed");
    Ok(replica)
}

fn wait_for_segment_writer(segments: &Segments) -> Result<(), LogError> {
    while segments.is_behind() {
        if let Some(error) = segments.failure() {
            return Err(LogError::Io(io::Error::other(error)));
        }
        thread::sleep(BEHIND_POLL);
    }
    Ok(())
}
