//! The step that moves the leader to a preferred rack. A simulated node's rack is `r` and its number.

use super::play::Walk;
use super::steps::Step;

/// Longer than a node must have been fit, or have run, before it is preferred.
const FIT_MS: u64 = 65_000;
/// The leader has handed over after this long.
const HANDED_OVER_MS: u64 = 5_000;

impl Walk<'_> {
    /// Checks that `other` stays the leader while handovers are off, and that `preferred` takes over when they are on.
    /// Real processes leave it out, because it waits for over a minute.
    pub(super) fn prefer(&mut self, preferred: usize, other: usize) {
        if self.cluster.limits().is_none() {
            return;
        }
        self.end_lag();
        self.take(Step::Upgrade);
        self.set(None, "katomic.leader.handover.enable=false");
        self.cluster.lead(other);
        self.cluster.set(None, &format!("default_leaders_preference=racks:r{preferred}"));
        self.cluster.set_load(false);
        self.cluster.wait(FIT_MS);
        self.cluster.set_load(true);
        self.with_limits(|limits| assert_eq!(limits.serving_node(), other, "the leader while handovers are off"));
        self.timed("turn handovers on", |walk| {
            walk.set(None, "katomic.leader.handover.enable=");
            walk.cluster.wait(HANDED_OVER_MS);
        });
        self.with_limits(|limits| assert_eq!(limits.serving_node(), preferred, "the leader with a preference"));
        self.set(None, "default_leaders_preference=");
    }
}
