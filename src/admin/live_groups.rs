//! Ranks the groups with offsets, so that the limits on what is reported go to live groups first.

use std::cmp::Reverse;

use crate::state::Machine;

/// A group is live if its last commit is at most this old.
const RECENT_MS: i64 = 3_600_000;

pub(super) struct Ranked<'a> {
    pub id: &'a str,
    pub offsets: usize,
    pub has_members: bool,
    committed_ms: i64,
}

impl Ranked<'_> {
    /// Returns whether the group has members or a recent commit.
    pub fn is_live(&self, wall_ms: i64) -> bool {
        self.has_members || self.committed_ms >= wall_ms - RECENT_MS
    }
}

/// Returns the groups with members first, and the others by their last commit, newest first.
pub(super) fn ranked(machine: &Machine) -> Vec<Ranked<'_>> {
    let groups = machine.group_offsets().iter().map(|(id, state)| {
        let has_members = machine.groups().get(id).is_some_and(|group| !group.members.is_empty());
        let committed_ms = state.offsets.values().map(|offset| offset.committed_ms).max().unwrap_or(0);
        Ranked { id, offsets: state.offsets.len(), has_members, committed_ms }
    });
    let mut groups: Vec<_> = groups.collect();
    // Groups with members stay in the order of their ids, so that their series do not come and go.
    groups.sort_by_key(|it| Reverse(if it.has_members { i64::MAX } else { it.committed_ms }));
    groups
}
