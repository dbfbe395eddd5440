//! Decides how much checkpointed log is kept: enough for members that lag slightly, within a budget for dead ones.
//!
//! A single node keeps nothing. In a cluster, the leader keeps what the slowest member needs. Followers do not know
//! each other's progress and any of them may be the next leader, so they keep all that the budget allows. A member that
//! needs more gets a checkpoint. While it pulls one, the entries after that checkpoint are kept within the same budget.
//!
//! A nearly full disk keeps entries only for the members that are taking them. So does the leader of a full member that
//! has fallen behind: that one then gets a checkpoint, which lacks what was deleted meanwhile.

use std::collections::BTreeMap;

use crate::log::raft::types::RaftMetrics;
use crate::types::trees::CollectTree;

/// The inputs of the decision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Needs {
    /// There is no other member.
    pub alone: bool,
    /// The last matched index of each other member. None unless this node is the leader.
    pub matched: Option<BTreeMap<u64, u64>>,
    /// The oldest checkpoint that is being pulled, or the last entry in the backup if that is earlier.
    pub held: Option<u64>,
    /// The first index of the newest log files that fit into the budget. None if all files fit.
    pub budget: Option<u64>,
    /// The disk is full.
    pub no_space: bool,
}

/// Returns the index up to which the log may be purged, if any. It never exceeds the checkpoint's last index,
/// `checkpoint`.
pub fn purge_upto(checkpoint: u64, needs: &Needs) -> Option<u64> {
    if needs.alone && needs.held.is_none() {
        return Some(checkpoint);
    }
    if needs.no_space {
        return Some(checkpoint);
    }
    let over_budget = needs.budget.and_then(|first| first.checked_sub(1));
    let matched = needs.matched.as_ref().map(|matched| matched.values().copied().min().unwrap_or(checkpoint));
    let wanted = matched.into_iter().chain(needs.held).min();
    let wanted = if needs.matched.is_none() && !needs.alone { None } else { wanted };
    wanted.max(over_budget).map(|upto| upto.min(checkpoint))
}

impl Needs {
    /// Fills in `alone` and `matched` from Raft's metrics. The caller sets the other fields.
    pub fn of(metrics: &RaftMetrics) -> Self {
        let mut others: Vec<u64> = metrics.membership_config.nodes().map(|(id, _)| *id).collect();
        others.retain(|id| *id != metrics.id);
        let matched = metrics.replication.as_ref().map(|replication| {
            let at = |id: &u64| replication.get(id).cloned().flatten().map_or(0, |id| id.index());
            others.iter().map(|id| (*id, at(id))).collect_tree()
        });
        Self { alone: others.is_empty(), matched, ..Self::default() }
    }

    /// Keeps no entries for other members than these, nor for a later term.
    pub(crate) fn keep_only_for(&mut self, is_kept: impl Fn(u64) -> bool) {
        self.matched.get_or_insert_default().retain(|node, _| is_kept(*node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leader(matched: &[u64]) -> Needs {
        let matched = matched.iter().enumerate().map(|(node, at)| (node as u64, *at)).collect();
        Needs { matched: Some(matched), ..Needs::default() }
    }

    #[test]
    fn a_sole_member_purges_all_entries_that_no_held_checkpoint_needs() {
        let alone = Needs { alone: true, ..Needs::default() };
        assert_eq!(purge_upto(100, &alone), Some(100));
        assert_eq!(purge_upto(100, &Needs { held: Some(40), ..alone }), Some(40));
    }

    #[test]
    fn the_leader_does_not_purge_entries_that_the_slowest_member_needs() {
        assert_eq!(purge_upto(100, &leader(&[90, 120])), Some(90));
        assert_eq!(purge_upto(100, &leader(&[110, 120])), Some(100), "never beyond the checkpoint");
        assert_eq!(purge_upto(100, &Needs { held: Some(70), ..leader(&[90, 120]) }), Some(70));
    }

    #[test]
    fn a_down_member_delays_log_purging_only_within_the_retained_bytes_limit() {
        assert_eq!(purge_upto(100, &Needs { budget: Some(51), ..leader(&[0, 120]) }), Some(50));
        assert_eq!(purge_upto(100, &Needs { budget: Some(0), ..leader(&[0, 120]) }), Some(0));
        assert_eq!(purge_upto(100, &Needs { budget: Some(500), ..leader(&[0]) }), Some(100));
        assert_eq!(purge_upto(100, &Needs { budget: Some(51), held: Some(20), ..leader(&[120]) }), Some(50));
    }

    #[test]
    fn a_follower_purges_only_entries_beyond_the_retained_bytes_limit() {
        assert_eq!(purge_upto(100, &Needs::default()), None);
        assert_eq!(purge_upto(100, &Needs { budget: Some(31), ..Needs::default() }), Some(30));
    }

    #[test]
    fn a_member_for_which_no_log_is_kept_does_not_cost_the_others_theirs() {
        let mut needs = leader(&[3, 90]);
        needs.keep_only_for(|node| node == 1);
        assert_eq!(purge_upto(100, &needs), Some(90));
        let mut follower = Needs { held: Some(70), ..Needs::default() };
        follower.keep_only_for(|_| true);
        assert_eq!(purge_upto(100, &follower), Some(70), "the backup still needs the rest");
    }

    #[test]
    fn a_full_disk_purges_entries_that_peers_still_need() {
        assert_eq!(purge_upto(100, &Needs { no_space: true, held: Some(2), ..leader(&[3]) }), Some(100));
    }
}
