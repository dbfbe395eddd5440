//! Logs how many records each share group has lost without a dead letter, whichever entry caused that.

use crate::state::queues::{ShareGroup, ShareGroups};

/// The most groups that one report names.
const NAMED_MAX: usize = 20;

/// Logs the losses between two states.
pub(super) fn report(before: &ShareGroups, now: &ShareGroups) {
    let counts = |group: &ShareGroup| (group.totals.lost, group.dropped());
    let mut losses = now.iter().filter(|(_, group)| counts(group) != (0, 0)).filter_map(|(id, group)| {
        let (earlier, current) = (before.get(id).map_or((0, 0), |it| counts(it)), counts(group));
        let (deleted, dropped) = (current.0.saturating_sub(earlier.0), current.1.saturating_sub(earlier.1));
        (deleted > 0 || dropped > 0).then_some((id, deleted, dropped))
    });
    for (group, deleted, dropped) in losses.by_ref().take(NAMED_MAX) {
        tracing::warn!(?group, deleted, dropped, "a share group lost records, which get no dead letters");
    }
    if let groups @ 1.. = losses.count() {
        tracing::warn!(groups, "more share groups lost records");
    }
}
