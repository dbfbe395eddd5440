//! The counters and gauges that `log` publishes as metrics.

use std::sync::Arc;

use crate::types::Refusal;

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

impl LeaderStats {
    /// Counts parts refused because the producer was fenced.
    pub(super) fn count_fenced<'a, T: 'a>(&mut self, parts: impl Iterator<Item = &'a Result<T, Refusal>>) {
        let fenced = parts.filter(|part| matches!(part, Err(Refusal::InvalidProducerEpoch | Refusal::ProducerFenced)));
        self.fenced += fenced.count() as u64;
    }
}
