//! The methods of [`Log`] that report on stored data: retention windows, damaged segments and recent entries.

use std::io;
use std::time::Duration;

use crate::leader::RetentionLimits;
use crate::leader::cleanup::retention_window::{self, Found, Only};
use crate::log::Log;
use crate::log::raft::commits::CommitRing;
use crate::log::raft::recent::{self, AppliedEntry};
use crate::state::Machine;

impl Log {
    /// Returns this node's retention limits for topics that set none.
    pub(crate) fn default_retention(&self) -> RetentionLimits {
        self.node.sequencer.kept()
    }

    /// Reports, for each committed offset, how much longer retention keeps the records after it. Returns
    /// the time of the calculation. Returns None unless this node is the leader, whose settings and clock retention
    /// uses.
    ///
    /// `machine` should be a snapshot of the state, so that apply is not blocked. With many segments, the call takes
    /// some milliseconds.
    pub fn windows<'a>(&self, machine: &'a Machine, only: &Only, look: impl FnMut(Found<'a>)) -> Option<i64> {
        let node = &self.node;
        if node.sequencer.serving().is_none() || node.sequencer.is_alone() {
            return None;
        }
        let now_ms = self.now().wall_ms;
        let segments = node.replica.segments();
        let kept = node.sequencer.kept();
        retention_window::each((machine, kept), now_ms, only, &|of, offsets| segments.facts_at(of, offsets), look);
        Some(now_ms)
    }

    /// Reports the windows of the most urgent partitions on which a group has no offset, although it has one elsewhere
    /// in the topic. Returns the number of such partitions left out. Pass the `now_ms` that [`Log::windows`] returned,
    /// so that one response uses one time.
    pub fn unstarted_windows<'a>(
        &self,
        machine: &'a Machine,
        now_ms: i64,
        only: &Only,
        look: impl FnMut(Found<'a>),
    ) -> usize {
        let (segments, state) = (self.node.replica.segments(), (machine, self.default_retention()));
        retention_window::each_unstarted(state, now_ms, only, &|of, offsets| segments.facts_at(of, offsets), look)
    }

    /// Returns the interval of retention checks.
    pub fn retention_check_every(&self) -> Duration {
        self.node.retention_check_every
    }

    /// Returns the number of this node's segments with damage that is not repaired yet.
    pub(crate) fn damaged_segments(&self) -> usize {
        self.node.replica.segments().damaged_segments()
    }

    /// Sets how many bytes per second the scrub reads. 0 turns it off.
    pub(crate) fn set_scrub_rate(&self, bytes_per_second: u64) {
        self.node.replica.segments().set_scrub_rate(bytes_per_second);
    }

    /// Sets the most memory of the commit ring. 0 turns it off, and empties it. Locks the state for reading.
    pub(crate) fn keep_commits(&self, bytes: usize) {
        self.read(|machine| self.commits().resize(machine, bytes));
    }

    /// Returns the inputs and outputs of the latest commits.
    pub(crate) fn commits(&self) -> &CommitRing {
        &self.node.replica.commits
    }

    /// Returns the applied entries below the index `before`, newest first, down to the first one that is not purged.
    /// Each step may block on file I/O, and yields an error if its entry is damaged.
    pub(crate) fn applied_entries(&self, before: u64) -> impl Iterator<Item = io::Result<AppliedEntry>> {
        let end = self.read(|machine| machine.applied()).map_or(0, |(index, _)| index.0 + 1);
        (0..end.min(before)).rev().map_while(|index| recent::read(&self.node.store, index).transpose())
    }
}
