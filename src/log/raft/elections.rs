//! Raft's timings, and the measures that keep elections working on slow disks.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use super::lease::PROMISE_MS;
use super::log_store::LogStore;
use crate::os::Instant;

/// How long a peer may take to respond to a request that needs an fsync.
pub(crate) const SYNC_WITHIN: Duration = Duration::from_secs(10);
/// The syncs that an election needs after a node has synced its vote: the voter's, the winner's, and one queued ahead.
const SYNCS_AFTER_VOTE: u32 = 3;

/// The timings of Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftTiming {
    /// Time between the leader's heartbeats. Must be less than half the election timeout.
    pub heartbeat_interval: Duration,
    /// How long a follower refuses to vote after it heard from the leader. Values below [`PROMISE_MS`] are raised to
    /// that, because the leader's lease relies on it whatever the leader's own setting is.
    pub election_timeout: Duration,
}

impl Default for RaftTiming {
    fn default() -> Self {
        Self { heartbeat_interval: Duration::from_millis(80), election_timeout: Duration::from_millis(PROMISE_MS) }
    }
}

/// This node's part in elections.
#[derive(Debug, Default)]
pub(crate) struct Elections {
    timing: OnceLock<RaftTiming>,
    /// Vote requests that a peer has received and not answered.
    ballots: Arc<AtomicUsize>,
    /// When this node last served as the leader, or was in sync with one.
    in_sync_at: parking_lot::Mutex<Option<Instant>>,
}

/// Counts a vote request as open until it is dropped.
pub(crate) struct OpenBallot(Arc<AtomicUsize>);

impl Drop for OpenBallot {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Elections {
    /// Sets the timings. Called once, before Raft starts.
    pub fn set_timing(&self, timing: RaftTiming) {
        let election_timeout = timing.election_timeout.max(Duration::from_millis(PROMISE_MS));
        self.timing.get_or_init(|| RaftTiming { election_timeout, ..timing });
    }

    /// Returns the timings.
    pub fn timing(&self) -> RaftTiming {
        self.timing.get().copied().unwrap_or_default()
    }

    pub fn note_in_sync(&self) {
        *self.in_sync_at.lock() = Some(Instant::now());
    }

    pub fn was_in_sync_within(&self, time: Duration) -> bool {
        self.in_sync_at.lock().is_some_and(|at| at.elapsed() < time)
    }

    /// Notes that a vote request is being sent.
    pub fn open_ballot(&self) -> OpenBallot {
        self.ballots.fetch_add(1, Ordering::Relaxed);
        OpenBallot(self.ballots.clone())
    }

    /// Returns whether an election may still be waiting for a disk. A pre-vote would then start the next election too
    /// early. With syncs slower than the election timeout, no election would ever finish.
    pub fn is_waiting_for_syncs(&self, store: &LogStore) -> bool {
        let is_recent = |(at, took): (Instant, Duration)| at.elapsed() < (took * SYNCS_AFTER_VOTE).min(SYNC_WITHIN);
        self.ballots.load(Ordering::Relaxed) > 0 || store.last_vote_sync().is_some_and(is_recent)
    }
}
