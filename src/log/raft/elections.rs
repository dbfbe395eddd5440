//! Raft's timings, and the measures that keep elections working on slow disks and in partial network partitions.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;

use super::lease::PROMISE_MS;
use super::log_store::LogStore;
use crate::log::cluster::identity::Role;
use crate::log::cluster::membership::TEND_EVERY;
use crate::log::peers::Peers;
use crate::log::sequencer::{Raft, Sequencer};
use crate::os::Instant;

/// How long a peer may take to respond to a request that needs an fsync.
pub(crate) const SYNC_WITHIN: Duration = Duration::from_secs(10);
/// Without a leader for this long, a node logs a warning, and repeats it at this interval.
const LEADERLESS_WARNING_EVERY: Duration = Duration::from_secs(10);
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

/// Returns whether this node's log has reached a membership that means this node.
///
/// A node that reuses the id of a removed one first receives the memberships of its predecessor. If that was the only
/// voter, Raft would elect this node at once, and committed entries would be lost.
pub(in crate::log) fn has_own_membership(raft: &Raft, peers: &Peers) -> bool {
    let (identity, metrics) = (peers.identity(), raft.metrics());
    let metrics = metrics.borrow_watched();
    let both = [&metrics.membership_config, &metrics.committed_membership_config];
    let mut listed = both.into_iter().filter_map(|config| config.membership().get_node(&identity.node_id));
    identity.role != Role::Invited || listed.any(|node| node.may_be(peers.me()))
}

/// Pauses the heartbeats of a leader without a quorum, and warns while there is no leader. Ends with the runtime.
pub(in crate::log) async fn watch(raft: Raft, peers: Arc<Peers>, sequencer: Arc<Sequencer>, store: LogStore) {
    let timeout = peers.elections().timing().election_timeout;
    let (mut had_quorum, mut had_leader) = (Instant::now(), Instant::now());
    let mut warnings = 0;
    loop {
        tokio::time::sleep(TEND_EVERY).await;
        let (voters, term) = {
            let metrics = raft.server_metrics();
            let metrics = metrics.borrow_watched();
            (metrics.membership_config.voter_ids().count(), metrics.vote.leader_id.term)
        };
        if !sequencer.is_alone() {
            had_quorum = Instant::now();
        }
        if sequencer.serving().is_some() || peers.follows_closely() {
            peers.elections().note_in_sync();
        }
        raft.runtime_config().heartbeat(!is_silent(voters, had_quorum.elapsed(), timeout));
        if sequencer.serving().is_some() || peers.heard_within(timeout) || voters == 0 || peers.is_removed() {
            (had_leader, warnings) = (Instant::now(), 0);
        } else if had_leader.elapsed() >= LEADERLESS_WARNING_EVERY * (warnings + 1) {
            warnings += 1;
            tracing::warn!(
                seconds = had_leader.elapsed().as_secs(),
                term,
                voters,
                vote_sync_ms = store.last_vote_sync().map(|(_, took)| took.as_millis() as u64),
                "no node leads: a majority of the voters is down, cannot reach each other, or syncs too slowly"
            );
        }
    }
}

/// Returns whether a leader that has been without a quorum for `alone` sends no heartbeats now.
///
/// Followers that hear the leader vote for no other node, which can keep a connected majority from electing one. So the
/// leader is silent for three election timeouts out of four. This is not needed with up to three voters, where any
/// reachable follower makes a quorum. openraft's `quorum_loss_probe_interval` would also silence those clusters, after
/// only one timeout, and so turn short stalls into elections.
fn is_silent(voters: usize, alone: Duration, timeout: Duration) -> bool {
    voters > 3 && !(alone.as_millis() / timeout.as_millis()).is_multiple_of(4)
}
