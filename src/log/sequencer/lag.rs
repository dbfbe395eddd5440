//! Dates the committed entries, gives a follower's lag from those dates, and shows it to admission.

use std::time::Duration;

use openraft::EntryPayload;
use openraft::async_runtime::WatchReceiver;

use super::Sequencer;
use crate::log::clock;
use crate::log::raft::commit_times::Lag;
use crate::log::raft::replica::Item;
use crate::log::raft::types::{RaftMetrics, index_and_term};
use crate::types::LogIndex;

/// Admission learns of a follower's acknowledgement within this time.
const WATCH_EVERY: Duration = Duration::from_millis(10);

impl Sequencer {
    /// Records the time of consecutive entries that are about to be applied.
    pub(super) fn date(&self, items: &[Item]) {
        let (Some((first, _)), Some((last, _))) = (items.first(), items.last()) else { return };
        let size = |(entry, _): &Item| match &entry.payload {
            EntryPayload::Normal(proposal) => proposal.bytes() as u64,
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        };
        let bytes = items.iter().map(size).sum();
        let first = LogIndex(first.log_id.index());
        let (last, term) = index_and_term(&last.log_id);
        self.commit_times.lock().add(clock::boot_us(), (first, last), term, bytes);
    }

    /// Returns the lag of a follower whose log ends at `matched`, or None if it lacks an entry of unknown age.
    pub(in crate::log) fn lag(&self, metrics: &RaftMetrics, matched: LogIndex) -> Option<Lag> {
        let applied = LogIndex(metrics.last_applied.map_or(0, |id| id.index()));
        self.commit_times.lock().lag(clock::boot_us(), matched, applied)
    }

    /// Shows admission the lag of the other voters while this node leads. It never returns.
    ///
    /// Requests do not read Raft's metrics themselves, because their lock must not be taken under the mutex.
    pub(super) async fn watch_followers(&self) {
        if let Some(running) = self.running.get() {
            let mut metrics = running.raft.metrics();
            let mut roles = running.raft.server_metrics();
            loop {
                let lags = self.lags_of_voters(&metrics.borrow_watched());
                let is_held = {
                    let admission = &mut self.state.lock().admission;
                    admission.observe_followers(clock::boot_us(), &lags);
                    admission.awaits_follower()
                };
                tokio::time::sleep(WATCH_EVERY).await;
                let is_running = match (is_held, lags.is_empty()) {
                    (true, _) => true,
                    (false, true) => roles.changed().await.is_ok(),
                    (false, false) => metrics.changed().await.is_ok(),
                };
                if !is_running {
                    break;
                }
            }
        }
        std::future::pending().await
    }

    /// Returns the other voters, with the lag of those that are fit. Empty unless this node is the leader.
    fn lags_of_voters(&self, metrics: &RaftMetrics) -> Vec<(u64, Option<Lag>)> {
        let Some(replication) = &metrics.replication else { return Vec::new() };
        let lag = |node: u64| {
            let matched = LogIndex(replication.get(&node)?.as_ref()?.index());
            let is_fit = self.fitness.reported(node).is_none_or(|report| report.unfit.is_none());
            self.lag(metrics, matched).filter(|_| is_fit)
        };
        let others = metrics.membership_config.voter_ids().filter(|node| *node != metrics.id);
        others.map(|node| (node, lag(node))).collect()
    }
}
