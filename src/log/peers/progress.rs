//! Decides which voters are in sync: those that answer, and whose [lag](crate::log::raft::commit_times) is short. One
//! that is stopping, or whose connection has closed, is out of sync at once.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::async_runtime::{Instant as _, WatchReceiver};

use super::{IN_SYNC_WITHIN, Peers};
use crate::log::raft::types::RaftMetrics;
use crate::log::sequencer::Sequencer;
use crate::types::LogIndex;
use crate::types::trees::CollectTree;

/// The followers' replication progress, as the leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The in-sync voters, including the leader, by ascending id.
    pub in_sync: Vec<u64>,
    /// The last index known to be durable on each follower.
    pub matched: BTreeMap<u64, LogIndex>,
    /// The time since each follower last acknowledged the leader.
    pub heard_ms: BTreeMap<u64, u64>,
}

impl Progress {
    /// Reads the leader's metrics. `is_close` says whether a voter's lag allows it to be in sync.
    fn of(metrics: &RaftMetrics, is_close: impl Fn(LogIndex) -> bool) -> Self {
        let replication = metrics.replication.iter().flatten();
        let matched = replication.filter_map(|(node, id)| Some((*node, LogIndex(id.as_ref()?.index())))).collect_tree();
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let heartbeats = metrics.heartbeat.iter().flatten();
        let heard_ms = heartbeats.filter_map(|(node, at)| Some((*node, millis(at.as_ref()?.elapsed())))).collect_tree();
        let mut progress = Self { in_sync: Vec::new(), matched, heard_ms };
        let follows = |node| progress.hears(node) && progress.matched.get(&node).is_some_and(|at| is_close(*at));
        let voters = metrics.membership_config.voter_ids();
        progress.in_sync = voters.filter(|node| *node == metrics.id || follows(*node)).collect();
        progress.in_sync.sort_unstable();
        progress.in_sync.dedup();
        progress
    }

    /// Returns whether a follower has acknowledged the leader within [`IN_SYNC_WITHIN`].
    pub(in crate::log) fn hears(&self, node: u64) -> bool {
        self.heard_ms.get(&node).is_some_and(|ago| u128::from(*ago) < IN_SYNC_WITHIN.as_millis())
    }
}

/// Computes the followers' progress on the leader. It does not take the sequencer's mutex.
pub(in crate::log) fn progress_at_leader(sequencer: &Sequencer, metrics: &RaftMetrics) -> Progress {
    let is_close = |matched| sequencer.lag(metrics, matched).is_some_and(|lag| lag.time < IN_SYNC_WITHIN);
    let mut progress = Progress::of(metrics, is_close);
    progress.in_sync.retain(|node| !sequencer.fitness.followers.has_left(*node));
    progress
}

/// Computes the followers' progress from the leader's Raft metrics alone. They do not show the age of an entry, so a
/// voter counts as in sync only while it has every committed one. [`Peers::progress`] allows for a short lag.
pub fn seen_by_leader(metrics: &RaftMetrics) -> Progress {
    let committed = metrics.local_committed.map_or(0, |id| id.index());
    Progress::of(metrics, |matched| matched.0 >= committed)
}

impl Peers {
    /// Returns the replication progress on the leader. Other nodes return only the last reported in-sync voters.
    pub fn progress(&self, metrics: &RaftMetrics) -> Progress {
        if !self.leads(metrics) {
            let mut in_sync = self.last_heard.lock().in_sync(self.identity.node_id);
            in_sync.sort_unstable();
            return Progress { in_sync, ..Progress::default() };
        }
        let mut progress = match self.cross_check.sequencer() {
            Some(sequencer) => progress_at_leader(sequencer, metrics),
            None => seen_by_leader(metrics),
        };
        progress.in_sync.retain(|node| !self.cross_check.is_suspect(*node));
        progress
    }

    /// Returns the id and the lag in time of each other member. Empty unless this node is a leader with a quorum.
    ///
    /// A member may lack entries without a date, or not have answered in this term. It is then behind by the age of the
    /// term, and at least by so much that it is not in sync.
    pub(in crate::log) fn lag_times(&self) -> Vec<(u64, Duration)> {
        let (Some(raft), Some(sequencer)) = (self.raft.get(), self.cross_check.sequencer()) else { return Vec::new() };
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        if !self.leads(&metrics) || sequencer.is_alone() {
            return Vec::new();
        }
        let unknown = sequencer.commit_times.lock().term_age(crate::log::clock::boot_us()).max(IN_SYNC_WITHIN);
        let others = metrics.replication.iter().flatten().filter(|(node, _)| **node != metrics.id);
        let lags = others.map(|(node, id)| (*node, id.and_then(|id| sequencer.lag(&metrics, LogIndex(id.index())))));
        lags.map(|(node, lag)| (node, lag.map_or(unknown, |lag| lag.time))).collect()
    }

    fn leads(&self, metrics: &RaftMetrics) -> bool {
        self.leader(metrics) == Some(self.identity.node_id) && metrics.replication.is_some()
    }
}
