//! The steps during which the cluster holds far more bytes than entries. No step of the manual may pause writes then.

use super::play::Walk;

/// The longest pause of all writes that one step of the manual may cause.
const PAUSE_MS_MAX: u64 = 2_000;
/// After this long without an answer, a node is out of sync.
const MISSED_MS: u64 = 2_500;

/// A cluster whose links and disks can be limited, and whose time is exact.
pub trait Limits {
    /// Writes some megabytes in few entries to a topic of its own.
    fn write_ballast(&mut self);
    /// Deletes that topic.
    fn delete_ballast(&mut self);
    /// Gives a node a link on which the ballast takes several seconds, or an unlimited one.
    fn set_slow_link(&mut self, node: usize, is_slow: bool);
    /// Waits until the leader reports all these nodes as in sync.
    fn await_in_sync(&mut self, nodes: &[usize]);
    /// Gives the nodes disks of rising size, or unlimited ones if there are none.
    fn limit_disks(&mut self, nodes: &[usize]);
    /// Writes ballast until it is refused for longer than a change of leaders takes.
    fn fill_disks(&mut self);
    /// Returns the node that leads, as soon as there is one.
    fn serving_node(&mut self) -> usize;
    /// Waits until the load writes, and begins to measure its pauses.
    fn begin_timing(&mut self);
    /// Returns the longest pause since then, in milliseconds.
    fn longest_pause_ms(&mut self) -> u64;
}

impl Walk<'_> {
    pub(super) fn with_limits(&mut self, work: impl FnOnce(&mut dyn Limits)) {
        if let Some(limits) = self.cluster.limits() {
            work(limits);
        }
    }

    /// Takes a step of the manual, and checks that writes go on during and after it.
    pub(super) fn timed(&mut self, what: &str, step: impl FnOnce(&mut Self)) {
        self.with_limits(|limits| limits.begin_timing());
        step(self);
        self.cluster.wait(MISSED_MS);
        self.with_limits(|limits| {
            let pause_ms = limits.longest_pause_ms();
            assert!(pause_ms <= PAUSE_MS_MAX, "writes paused for {pause_ms} ms at this step: {what}");
        });
    }

    /// Kills a member, and has the others write what it will lack.
    fn lose_before_ballast(&mut self, node: usize) {
        self.end_lag();
        self.cluster.stop(node, false);
        self.cluster.wait(MISSED_MS);
        self.with_limits(|limits| limits.write_ballast());
    }

    /// Replaces a dead member by a node on a slow link.
    pub(super) fn replace(&mut self, old: usize) {
        self.lose_before_ballast(old);
        let new = self.spare();
        self.with_limits(|limits| limits.set_slow_link(new, true));
        self.timed("add", Self::join);
        self.timed("remove", |walk| walk.leave(old));
        self.with_limits(|limits| {
            limits.set_slow_link(new, false);
            limits.delete_ballast();
        });
    }

    /// Brings a member back on a slow link, and stops as many others as the cluster tolerates once it is in sync.
    pub(super) fn come_back(&mut self, node: usize) {
        self.lose_before_ballast(node);
        self.cluster.wait(MISSED_MS);
        let members = self.members.clone();
        let others: Vec<usize> =
            members.iter().copied().filter(|it| *it != node).take((members.len() - 1) / 2).collect();
        self.with_limits(|limits| limits.set_slow_link(node, true));
        self.cluster.start(node, self.settings, &members);
        if self.cluster.limits().is_none() {
            self.cluster.await_ready(node);
        }
        self.timed("stop after a node's return", |walk| {
            walk.with_limits(|limits| limits.await_in_sync(&members));
            others.iter().for_each(|other| walk.cluster.stop(*other, true));
        });
        self.timed("start", |walk| {
            others.iter().for_each(|other| walk.cluster.start(*other, walk.settings, &members));
            others.iter().for_each(|other| walk.cluster.await_ready(*other));
        });
        self.with_limits(|limits| {
            limits.set_slow_link(node, false);
            limits.delete_ballast();
        });
    }

    /// Fills disks of different sizes, and empties them by deleting a topic.
    pub(super) fn fill(&mut self, is_leaders_smallest: bool) {
        self.end_lag();
        let members = self.members.clone();
        self.cluster.lead(members[if is_leaders_smallest { 0 } else { members.len() - 1 }]);
        self.with_limits(|limits| {
            limits.limit_disks(&members);
            limits.fill_disks();
            limits.delete_ballast();
            limits.await_in_sync(&members);
        });
        self.timed("go on after full disks", |_| ());
        self.with_limits(|limits| limits.limit_disks(&[]));
        self.model.are_disks_full = self.cluster.limits().is_some();
        self.advance();
        self.model.are_disks_full = false;
    }
}
