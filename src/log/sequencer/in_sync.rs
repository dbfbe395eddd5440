//! Counts the voters that are in sync, for `min.insync.replicas`.

use openraft::async_runtime::WatchReceiver;

use crate::log::Log;
use crate::log::peers::seen_by_leader;

impl Log {
    /// On the leader, returns how many voters are in sync if that is fewer than `wanted` and fewer than all voters.
    pub(crate) fn in_sync_below(&self, wanted: usize) -> Option<usize> {
        let metrics = self.node.raft.metrics();
        let metrics = metrics.borrow_watched();
        let voters = metrics.membership_config.voter_ids().count();
        let wanted = wanted.min(voters);
        // No write is acknowledged without a majority, so the usual two of three need no check.
        if wanted <= voters / 2 + 1 {
            return None;
        }
        Some(seen_by_leader(&metrics).in_sync.len()).filter(|in_sync| *in_sync < wanted)
    }
}
