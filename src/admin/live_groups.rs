//! Ranks the groups with offsets, so that the limits on what is reported go to live groups first.

use std::cmp::Reverse;

use crate::state::Machine;

/// A group is live if its last commit is at most this much older than the newest in the cluster.
const RECENT_MS: i64 = 3_600_000;

pub(super) struct Ranked<'a> {
    pub id: &'a str,
    pub offsets: usize,
    pub has_members: bool,
    /// It has members or a recent commit.
    pub is_live: bool,
    committed_ms: i64,
}

/// Returns the groups with members first, and the others by their last commit, newest first.
pub(super) fn ranked(machine: &Machine) -> Vec<Ranked<'_>> {
    let groups = machine.group_offsets().iter().map(|(id, state)| {
        let has_members = machine.groups().get(id).is_some_and(|group| !group.members.is_empty());
        let committed_ms = state.offsets.values().map(|offset| offset.committed_ms).max().unwrap_or(0);
        Ranked { id, offsets: state.offsets.len(), has_members, is_live: has_members, committed_ms }
    });
    let mut groups: Vec<_> = groups.collect();
    let recent_ms = groups.iter().map(|it| it.committed_ms).max().unwrap_or(0).saturating_sub(RECENT_MS);
    groups.iter_mut().for_each(|it| it.is_live |= it.committed_ms >= recent_ms);
    // Groups with members stay in the order of their ids, so that their series do not come and go.
    groups.sort_by_key(|it| Reverse(if it.has_members { i64::MAX } else { it.committed_ms }));
    groups
}
