//! The counters and gauges that `log` publishes as metrics.

use std::sync::Arc;

use super::Leader;

/// The values that metrics report for one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupCounts {
    /// The group id.
    pub id: Arc<str>,
    /// The number of members.
    pub members: usize,
    /// The generation of a classic group, or the assignment epoch of a consumer group.
    pub generation: i32,
}

/// Counters and gauges for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaderStats {
    /// Transactions whose commit was applied.
    pub committed: u64,
    /// Transactions that the client aborted.
    pub aborted: u64,
    /// Transactions that timed out.
    pub timed_out: u64,
    /// Requests refused because the producer was fenced.
    pub fenced: u64,
    /// Begin, step and commit entries applied.
    pub raft_entries: u64,
    /// Gauge: open stages.
    pub open: u64,
    /// Gauge: bytes of all open stages.
    pub staged_bytes: u64,
    /// Gauge: when the oldest open stage was opened (monotonic ms), if there is one.
    pub oldest_open_mono_ms: Option<u64>,
    /// Records of deduplicated topics that were dropped as duplicates.
    pub duplicates: u64,
}

impl Leader {
    /// Returns the metric values of every group that has members or a generation.
    pub fn group_counts(&self) -> impl Iterator<Item = GroupCounts> {
        let of = |id: &Arc<str>, members, generation| GroupCounts { id: Arc::clone(id), members, generation };
        let classic = self.groups.iter().map(move |group| of(group.id(), group.member_count(), group.generation()));
        let consumers = self.groups.consumers();
        classic.chain(consumers.map(move |group| of(&group.id, group.members.len(), group.assignment_epoch)))
    }

    /// Returns counters and gauges for metrics.
    pub fn stats(&self) -> LeaderStats {
        let usage = self.transactions.usage();
        LeaderStats {
            open: self.transactions.open() as u64,
            staged_bytes: (usage.memory_bytes + usage.logged_bytes) as u64,
            oldest_open_mono_ms: self.transactions.oldest_opened_ms(),
            ..self.stats
        }
    }
}
