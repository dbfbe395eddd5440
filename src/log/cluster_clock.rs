//! The wall clock that the leader uses for decisions: its own, unless the other voters' clocks contradict it.
//!
//! Retention, compaction, expiry and deduplication follow the leader's time and cannot be undone, so one wrong clock
//! must not set that time. Clocks are kept as offsets from this node's boot clock. A jump of the system clock therefore
//! shows at once, and a peer's reading stays usable after the peer has stopped.

use std::sync::atomic::{AtomicI64, Ordering};

use super::clock;
use crate::types::Now;

/// How far two clocks may differ and still count as agreeing.
pub(crate) const SKEW_MAX_MS: u64 = 10_000;
/// The reference of a node that knows no other voter's clock.
const NO_REFERENCE: i64 = i64::MIN;

/// The system clock, corrected by the other voters' clocks if it disagrees with them.
#[derive(Debug)]
pub(crate) struct ClusterClock {
    /// The wall time minus the boot time of the clock that the voters agree on.
    reference_ms: AtomicI64,
    /// What a test adds to the system clock.
    #[cfg(test)]
    pub error_ms: AtomicI64,
}

impl Default for ClusterClock {
    fn default() -> Self {
        Self {
            reference_ms: AtomicI64::new(NO_REFERENCE),
            #[cfg(test)]
            error_ms: AtomicI64::new(0),
        }
    }
}

impl ClusterClock {
    /// Reads this node's own clocks.
    pub fn system(&self) -> Now {
        let now = clock::now();
        #[cfg(test)]
        let now = Now { wall_ms: now.wall_ms + self.error_ms.load(Ordering::Relaxed), ..now };
        now
    }

    /// Returns the time to use for decisions.
    pub fn now(&self) -> Now {
        let now = self.system();
        Now { wall_ms: now.wall_ms.saturating_sub(self.skew_at(now)), ..now }
    }

    /// Returns how far the system clock is ahead of the time in use, or 0 if the system clock is in use.
    pub fn skew_ms(&self) -> i64 {
        self.skew_at(self.system())
    }

    fn skew_at(&self, now: Now) -> i64 {
        let reference = self.reference_ms.load(Ordering::Relaxed);
        let skew = offset(now).saturating_sub(reference);
        if reference == NO_REFERENCE || skew.unsigned_abs() <= SKEW_MAX_MS { 0 } else { skew }
    }

    /// Chooses the reference from the other voters' offsets. `log_time_ms` is the time of the last applied command.
    pub fn update(&self, others: &[i64], voters: usize, log_time_ms: i64) {
        let now = self.system();
        let floor = offset(Now { wall_ms: log_time_ms, ..now });
        let reference = if others.is_empty() { NO_REFERENCE } else { choose(offset(now), others, voters, floor) };
        self.reference_ms.store(reference, Ordering::Relaxed);
    }
}

/// Returns the wall time minus the boot time.
pub(crate) fn offset(now: Now) -> i64 {
    now.wall_ms.saturating_sub_unsigned(now.mono_ms)
}

/// Picks a clock that a majority of `voters` agrees with, preferably `own`. Without a majority, picks the earliest
/// clock that is not behind the log (`floor`), because an early clock deletes nothing too soon.
fn choose(own: i64, others: &[i64], voters: usize, floor: i64) -> i64 {
    let clocks = || std::iter::once(own).chain(others.iter().copied());
    let has_majority =
        |clock: &i64| clocks().filter(|other| other.abs_diff(*clock) <= SKEW_MAX_MS).count() > voters / 2;
    let plausible = clocks().filter(|clock| clock.saturating_add_unsigned(SKEW_MAX_MS) >= floor);
    clocks().find(has_majority).or(plausible.min()).or(clocks().max()).unwrap_or(own)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400_000;

    #[test]
    fn the_cluster_clock_follows_the_majority_and_prefers_the_local_clock_within_it() {
        assert_eq!(choose(5, &[0, 8 * DAY], 3, 0), 5);
        assert_eq!(choose(8 * DAY, &[3, 0], 3, 0), 3);
        assert_eq!(choose(-8 * DAY, &[3, 0], 3, 0), 3);
        assert_eq!(choose(0, &[1, 8 * DAY], 3, 8 * DAY), 0, "also against a time in the log");
    }

    #[test]
    fn without_a_majority_the_cluster_clock_is_the_earliest_one_not_behind_the_log() {
        assert_eq!(choose(8 * DAY, &[0], 3, -100), 0);
        assert_eq!(choose(0, &[8 * DAY], 3, -100), 0);
        assert_eq!(choose(-8 * DAY, &[0], 3, -100), 0);
        assert_eq!(choose(8 * DAY, &[8 * DAY, 0], 5, -100), 0, "two of five are no majority");
        assert_eq!(choose(-8 * DAY, &[0], 3, DAY), 0, "the closest, if all are behind");
    }

    #[test]
    fn the_cluster_clock_ignores_a_local_jump_until_the_next_comparison_with_peers() {
        let clock = ClusterClock::default();
        let before = clock.now();
        clock.update(&[offset(before)], 3, 0);
        clock.error_ms.store(8 * DAY, Ordering::Relaxed);
        assert!(clock.now().wall_ms.abs_diff(before.wall_ms) < 60_000);
        assert!(clock.skew_ms().abs_diff(8 * DAY) < 60_000);
        clock.update(&[], 1, 0);
        assert_eq!(clock.skew_ms(), 0, "a sole voter has nothing to compare with");
    }
}
