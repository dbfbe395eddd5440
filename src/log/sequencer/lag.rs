//! Dates the committed entries, and gives a follower's lag from those dates.

use openraft::EntryPayload;

use super::Sequencer;
use crate::log::clock;
use crate::log::raft::commit_times::Lag;
use crate::log::raft::replica::Item;
use crate::log::raft::types::{RaftMetrics, index_and_term};
use crate::types::LogIndex;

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
}
