//! Decides from periodic samples whether this node is fit. It is pure: the caller takes the samples.
//!
//! The windows count samples, not time. A pause of the process is therefore one late sample, however long it lasts.

use std::collections::VecDeque;
use std::time::Duration;

use super::Cause;

/// A call to the disk that is open for this long makes the node unfit.
pub(super) const STALLED_AFTER_MS: u64 = 3_000;
/// A timer that fires this much after its time is late. A busy machine alone delays one by a few milliseconds.
const LATE_AFTER: Duration = Duration::from_millis(20);
/// The samples that are kept: about 8 s.
const SAMPLES_KEPT: usize = 48;

/// A condition that makes a node unfit if it shows in enough samples.
struct Rule {
    cause: Cause,
    shows: fn(&Sample) -> bool,
    /// How many of the newest samples count.
    window: usize,
    /// The node becomes unfit when this many of them show the condition.
    unfit_from: usize,
    /// It stays unfit while more than this many do.
    fit_up_to: usize,
}

/// In the order in which they explain each other: a hung or full disk also holds the segment writer back.
const RULES: [Rule; 4] = [
    Rule {
        cause: Cause::DiskStalled,
        shows: |sample| sample.stalled_ms >= STALLED_AFTER_MS,
        window: SAMPLES_KEPT,
        unfit_from: 1,
        fit_up_to: 0,
    },
    Rule { cause: Cause::DiskFull, shows: |sample| sample.seen.is_disk_full, window: 8, unfit_from: 4, fit_up_to: 0 },
    Rule {
        cause: Cause::CpuStarved,
        shows: |sample| sample.seen.late_by >= LATE_AFTER,
        window: SAMPLES_KEPT,
        unfit_from: SAMPLES_KEPT / 2 + 1,
        fit_up_to: SAMPLES_KEPT / 4,
    },
    Rule {
        cause: Cause::DiskSlow,
        shows: |sample| sample.seen.is_writer_behind && !sample.seen.is_disk_full,
        window: 32,
        unfit_from: 24,
        fit_up_to: 8,
    },
];

/// What the node sees after it has slept for [`Judge::interval`].
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::log) struct Seen {
    /// By how much the sleep lasted longer.
    pub late_by: Duration,
    /// A call to the disk has been open during the whole sleep.
    pub is_call_overdue: bool,
    /// The segment writer holds producers back.
    pub is_writer_behind: bool,
    pub is_disk_full: bool,
}

#[derive(Debug)]
struct Sample {
    seen: Seen,
    /// For how long the overdue call had been open.
    stalled_ms: u64,
}

/// The recent samples of a node.
#[derive(Debug, Default)]
pub(in crate::log) struct Judge {
    /// The newest comes first.
    samples: VecDeque<Sample>,
    taken: u64,
    /// Whether each of the [`RULES`] holds.
    holds: [bool; RULES.len()],
}

impl Judge {
    /// Returns how long to sleep before the next sample. It varies from 60 to 259 ms, so that the samples do not keep
    /// step with the period of a CPU limit.
    pub fn interval(&self) -> Duration {
        Duration::from_millis(60 + self.taken * 77 % 200)
    }

    /// Adds a sample.
    pub fn add(&mut self, seen: Seen) {
        let slept_ms = self.interval().as_millis() as u64;
        let stalled_ms = if seen.is_call_overdue { self.stalled_ms() + slept_ms } else { 0 };
        self.samples.truncate(SAMPLES_KEPT - 1);
        self.samples.push_front(Sample { seen, stalled_ms });
        self.taken += 1;
        for (rule, holds) in RULES.iter().zip(&mut self.holds) {
            let count = self.samples.iter().take(rule.window).filter(|sample| (rule.shows)(sample)).count();
            *holds = if *holds { count > rule.fit_up_to } else { count >= rule.unfit_from };
        }
    }

    /// Returns why the node is unfit, if it is.
    pub fn verdict(&self) -> Option<Cause> {
        RULES.iter().zip(self.holds).find(|(_, holds)| *holds).map(|(rule, _)| rule.cause)
    }

    /// Returns for how long the oldest open call to the disk has been open, at least.
    pub fn stalled_ms(&self) -> u64 {
        self.samples.front().map_or(0, |sample| sample.stalled_ms)
    }

    /// Returns how many of the recent timers were late.
    pub fn late_timers(&self) -> u32 {
        self.samples.iter().filter(|sample| sample.seen.late_by >= LATE_AFTER).count() as u32
    }

    /// Returns the highest recent value of [`Judge::stalled_ms`].
    pub fn slowest_call_ms(&self) -> u64 {
        self.samples.iter().map(|sample| sample.stalled_ms).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Samples for `ms`. `see` gets the time at which each timer is due. Returns the time of the first unfit verdict.
    fn run(judge: &mut Judge, ms: u64, see: impl Fn(u64) -> Seen) -> Option<u64> {
        let mut now_ms = 0;
        let mut unfit_at_ms = None;
        while now_ms < ms {
            now_ms += judge.interval().as_millis() as u64;
            let seen = see(now_ms);
            now_ms += seen.late_by.as_millis() as u64;
            judge.add(seen);
            unfit_at_ms = unfit_at_ms.or(judge.verdict().map(|_| now_ms));
        }
        unfit_at_ms
    }

    /// A process that runs only during the first `run_ms` of each `period_ms`.
    fn limited(run_ms: u64, period_ms: u64) -> impl Fn(u64) -> Seen {
        move |due_ms| {
            let phase_ms = due_ms % period_ms;
            let late_ms = if phase_ms < run_ms { 0 } else { period_ms - phase_ms };
            Seen { late_by: Duration::from_millis(late_ms), ..Seen::default() }
        }
    }

    #[test]
    fn each_lasting_fault_makes_a_node_unfit_within_seconds_and_its_end_makes_it_fit() {
        let healthy = Seen::default();
        let hung = Seen { is_call_overdue: true, is_writer_behind: true, ..healthy };
        let full = Seen { is_disk_full: true, is_writer_behind: true, ..healthy };
        let slow = Seen { is_writer_behind: true, ..healthy };
        for (seen, cause, within_ms) in
            [(hung, Cause::DiskStalled, 3_300), (full, Cause::DiskFull, 1_000), (slow, Cause::DiskSlow, 4_500)]
        {
            let mut judge = Judge::default();
            assert_eq!(run(&mut judge, 20_000, |_| healthy), None);
            assert!(run(&mut judge, 20_000, |_| seen).is_some_and(|ms| ms <= within_ms), "{cause:?}");
            assert_eq!(judge.verdict(), Some(cause));
            run(&mut judge, 9_000, |_| healthy);
            assert_eq!(judge.verdict(), None, "{cause:?}");
        }
    }

    #[test]
    fn a_process_that_runs_a_tenth_of_the_time_is_starved_whatever_the_period() {
        for period_ms in [100, 200, 250, 400] {
            let mut judge = Judge::default();
            let unfit_at_ms = run(&mut judge, 60_000, limited(period_ms / 10, period_ms));
            assert!(unfit_at_ms.is_some_and(|ms| ms <= 13_000), "{period_ms}: {unfit_at_ms:?}");
            assert_eq!(judge.verdict(), Some(Cause::CpuStarved));
        }
    }

    #[test]
    fn short_delays_and_one_long_pause_leave_a_node_fit() {
        assert_eq!(run(&mut Judge::default(), 600_000, limited(5, 20)), None, "a busy machine");
        assert_eq!(run(&mut Judge::default(), 600_000, limited(60, 100)), None, "a mild CPU limit");
        let slow_syncs = |due_ms| Seen { is_call_overdue: due_ms % 2_500 > 300, ..Seen::default() };
        assert_eq!(run(&mut Judge::default(), 600_000, slow_syncs), None, "syncs of 2.5 s");
        let bursts = |due_ms| Seen { is_writer_behind: due_ms % 6_000 < 2_000, ..Seen::default() };
        assert_eq!(run(&mut Judge::default(), 600_000, bursts), None, "bursts of writes");
        let mut judge = Judge::default();
        judge.add(Seen { late_by: Duration::from_secs(60), is_call_overdue: true, ..Seen::default() });
        assert_eq!(judge.verdict(), None, "a pause during a call to the disk");
    }
}
