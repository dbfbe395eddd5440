//! Holds bulk while a voter falls behind because the others take its share of the leader's network.
//!
//! TCP shares bandwidth unevenly. Commits follow the faster voter, so the slower one would fall behind without limit,
//! and writes would wait for it once the faster one fails.
//!
//! Two rules keep it within about a second:
//!
//! - Without small writers, the window is half a second of the mean commit rate, and at least the usual window.
//! - Bulk is held while a voter is between 0.5 and 2 s behind, and is losing ground. Without the first rule, the bulk
//!   that is already in the log would put it seconds further behind.
//!
//! A voter that is slow by itself must not set the pace. The hold shows which kind it is: once the others have all
//! bulk, a starved voter gets their share too, and a slow one gets no faster. A hold begins only at an acknowledgement,
//! so a dead or hung voter causes none.
//!
//! In detail:
//!
//! - A hold ends after 0.4 s without an acknowledgement, once no bulk is in flight.
//! - A learner, and a voter that is unfit or out of sync, is left out.
//! - A voter with slow syncs has no backlog: each sync covers all that arrived before it.
//! - If a voter gets less than 65 % of its earlier rate plus the commit rate during a hold, it is ignored for 1 s, and
//!   for up to a minute if that repeats.
//!
//! An append to a follower has about 512 KiB at most, so that its acknowledgements show its rate.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::config::limits::PEER_APPENDS_MAX;
use crate::log::raft::commit_times::Lag;

/// Bulk waits while a voter's lag is at least this.
const HOLD_FROM: Duration = Duration::from_millis(500);
/// A voter with this lag is not in sync. It is not waited for, because it may need minutes.
const HOLD_BELOW: Duration = Duration::from_secs(2);
/// Fewer missing bytes than this do not come from a full network.
const HOLD_BYTES_MIN: u64 = 512 << 10;
/// A voter has a backlog if it lacks an entry that was committed this long before its previous acknowledgement. One
/// with slow syncs has none: each sync covers all that arrived before it.
const BACKLOG_AGE: Duration = Duration::from_millis(100);
/// A voter that lacks this many entries may have reached the limit of unanswered appends. An entry then waits for one
/// sync before it is sent, so a backlog counts from the acknowledgement before the previous one.
const PIPELINE_FULL_ENTRIES: u64 = PEER_APPENDS_MAX as u64 / 4;
/// The shortest and the usual time over which a rate is measured.
const MEASURED_US_MIN: u64 = 200_000;
const MEASURED_US: u64 = 1_000_000;
/// With the network to itself, a starved voter reaches the sum of its own rate and that of the commits, and a slow one
/// less than half of it. This percentage of the sum separates them.
const STARVED_PERCENT: u64 = 65;
/// A voter that has the network to itself and acknowledges nothing for this long is slow.
const SILENT_US: u64 = 400_000;
/// A slow voter is not waited for during the next of these times. The first is short, because one measurement can err.
const IGNORED_US: [u64; 4] = [1_000_000, 4_000_000, 15_000_000, 60_000_000];

/// The other voters, as admission sees them.
#[derive(Debug, Default)]
pub(super) struct Followers(BTreeMap<u64, Follower>);

#[derive(Debug, Default)]
struct Follower {
    /// The newest acknowledgements, oldest first. It had a backlog all the time between them.
    acks: VecDeque<Ack>,
    /// The time between the last two.
    gap_us: u64,
    hold: Option<Hold>,
    /// How often in a row it was found slow.
    slow_count: usize,
    ignored_until_us: u64,
}

#[derive(Clone, Copy, Debug)]
struct Ack {
    at_us: u64,
    lag: Lag,
}

#[derive(Debug)]
struct Hold {
    /// The bytes a second that the voter must reach with the network to itself.
    rate_min: u64,
    /// Since when it has the network to itself.
    alone_since_us: Option<u64>,
    /// The acknowledgement from which its rate is measured.
    measured_from: Option<Ack>,
}

impl Followers {
    /// Takes the lag of each other voter, or None for one that must not be waited for.
    pub fn observe(&mut self, now_us: u64, lags: &[(u64, Option<Lag>)], is_bulk_in_flight: bool) {
        self.0.retain(|node, _| lags.iter().any(|(voter, _)| voter == node));
        for (node, lag) in lags {
            let follower = self.0.entry(*node).or_default();
            match lag {
                Some(lag) => follower.observe(*node, Ack { at_us: now_us, lag: *lag }, is_bulk_in_flight),
                None => (follower.acks, follower.hold) = Default::default(),
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn hold_bulk(&self) -> bool {
        self.0.values().any(|follower| follower.hold.is_some())
    }
}

impl Follower {
    fn observe(&mut self, node: u64, now: Ack, is_bulk_in_flight: bool) {
        let last = self.acks.back().copied();
        let is_ack = now.lag.bytes == 0 || last.is_none_or(|last| last.lag.position != now.lag.position);
        if is_ack {
            self.note(now);
        }
        let Some(hold) = &mut self.hold else {
            self.hold = is_ack.then(|| self.hold_due(now)).flatten();
            return;
        };
        let last_us = self.acks.back().map_or(0, |ack| ack.at_us);
        let is_starved = if is_bulk_in_flight { None } else { hold.judge(now, is_ack, last_us) };
        match is_starved {
            Some(true) => self.slow_count = 0,
            Some(false) => {
                let ignored_us = IGNORED_US[self.slow_count.min(IGNORED_US.len() - 1)];
                tracing::debug!(node, ignored_us, "a follower is slow by itself, so bulk does not wait for it");
                self.ignored_until_us = now.at_us + ignored_us;
                self.slow_count += 1;
            }
            None => {}
        }
        if is_starved == Some(false) || now.lag.time < HOLD_FROM {
            self.hold = None;
            // The rates during a hold are not those of a shared network.
            self.acks.drain(..self.acks.len().saturating_sub(1));
        }
    }

    fn note(&mut self, ack: Ack) {
        let gap_us = self.acks.back().map_or(0, |last| ack.at_us - last.at_us);
        let earlier_gap_us = std::mem::replace(&mut self.gap_us, gap_us);
        let may_be_full = ack.lag.entries >= PIPELINE_FULL_ENTRIES;
        let syncs_us = if may_be_full { gap_us + earlier_gap_us } else { gap_us };
        if ack.lag.time < Duration::from_micros(syncs_us) + BACKLOG_AGE {
            self.acks.clear();
        }
        self.acks.push_back(ack);
        while self.acks.get(1).is_some_and(|second| second.at_us + MEASURED_US <= ack.at_us) {
            self.acks.pop_front();
        }
    }

    /// Returns a hold if the voter has a backlog, and its lag is large and growing.
    fn hold_due(&self, now: Ack) -> Option<Hold> {
        let first = self.acks.front()?;
        let is_behind = (HOLD_FROM..HOLD_BELOW).contains(&now.lag.time) && now.lag.bytes >= HOLD_BYTES_MIN;
        if !is_behind || now.lag.time <= first.lag.time || now.at_us < self.ignored_until_us {
            return None;
        }
        let own_rate = first.rate_until(now, |lag| lag.position)?;
        let commit_rate = first.rate_until(now, |lag| lag.position + lag.bytes)?;
        let rate_min = (own_rate + commit_rate) * STARVED_PERCENT / 100;
        Some(Hold { rate_min, alone_since_us: None, measured_from: None })
    }
}

impl Hold {
    /// Returns whether a voter that has the network to itself was starved, if that shows now.
    fn judge(&mut self, now: Ack, is_ack: bool, last_ack_us: u64) -> Option<bool> {
        let alone_since_us = *self.alone_since_us.get_or_insert(now.at_us);
        if !is_ack {
            return (now.at_us >= alone_since_us.max(last_ack_us) + SILENT_US).then_some(false);
        }
        let rate = self.measured_from.get_or_insert(now).rate_until(now, |lag| lag.position)?;
        self.measured_from = Some(now);
        Some(rate >= self.rate_min)
    }
}

impl Ack {
    /// Returns by how much a second `bytes` has grown until `later`, unless that time is too short to tell.
    fn rate_until(&self, later: Self, bytes: impl Fn(Lag) -> u64) -> Option<u64> {
        let span_us = later.at_us - self.at_us;
        (span_us >= MEASURED_US_MIN).then(|| bytes(later.lag).saturating_sub(bytes(self.lag)) * 1_000_000 / span_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::raft::commit_times::CommitTimes;
    use crate::types::{LogIndex, Term};

    const STEP_US: u64 = 10_000;
    const ENTRY_BYTES: u64 = 10_000;

    /// A follower beside one that sets the pace of the commits. Rates are in entries a step, or MB/s.
    #[derive(Clone, Copy)]
    struct Case {
        commit_rate: u64,
        shared_rate: u64,
        alone_rate: u64,
        /// It acknowledges in every step whose number is a multiple of this.
        steps_per_ack: u64,
        /// It is sent about this many entries during a sync, and all that are left after each acknowledgement.
        pipeline: u64,
        /// It does nothing in these steps.
        stopped: (u64, u64),
    }

    const STARVED: Case =
        Case { commit_rate: 7, shared_rate: 3, alone_rate: 10, steps_per_ack: 1, pipeline: 99_999, stopped: (0, 0) };
    const QUICK: Case = Case { shared_rate: 9_000, alone_rate: 9_000, ..STARVED };

    /// Plays a minute. Returns for how many milliseconds bulk was held, and the largest lag in milliseconds.
    fn play(case: Case) -> (u64, u128) {
        let mut times = CommitTimes::default();
        let mut followers = Followers::default();
        let [mut committed, mut received, mut syncing, mut matched, mut held_us] = [0; 5];
        let mut lag_max = Duration::ZERO;
        for step in 1..6_000 {
            let now_us = step * STEP_US;
            let is_held = followers.hold_bulk();
            if is_held {
                held_us += STEP_US;
            } else {
                let entries = (LogIndex(committed + 1), LogIndex(committed + case.commit_rate));
                times.add(now_us, entries, Term(1), case.commit_rate * ENTRY_BYTES);
                committed += case.commit_rate;
            }
            if !(case.stopped.0..case.stopped.1).contains(&step) {
                if received < syncing + case.pipeline || step % case.steps_per_ack == 1 {
                    received = committed.min(received + if is_held { case.alone_rate } else { case.shared_rate });
                }
                if step % case.steps_per_ack == 0 {
                    matched = std::mem::replace(&mut syncing, received);
                }
            }
            let lag = times.lag(now_us, LogIndex(matched), LogIndex(committed)).unwrap();
            lag_max = lag_max.max(lag.time);
            followers.observe(now_us, &[(2, Some(lag))], !is_held);
        }
        (held_us / 1_000, lag_max.as_millis())
    }

    #[test]
    fn a_starved_follower_stays_within_a_second_however_uneven_the_shares() {
        for (commit_rate, shared_rate) in [(11, 9), (14, 6), (19, 1)] {
            let (held_ms, lag_ms) = play(Case { commit_rate, shared_rate, alone_rate: 20, ..STARVED });
            let rate = (60_000 - held_ms) * commit_rate / 60;
            assert!(lag_ms <= 1_000 && rate >= 9_500, "{commit_rate} to {shared_rate}: {lag_ms} ms, {rate} kB/s");
        }
    }

    #[test]
    fn a_follower_that_gets_no_faster_alone_holds_bulk_for_little_more_than_a_second_of_a_minute() {
        for rate in [1, 10, 16, 19] {
            let (held_ms, _) = play(Case { commit_rate: 20, shared_rate: rate, alone_rate: rate, ..STARVED });
            assert!(held_ms <= 1_200, "{rate} of 20 MB/s: {held_ms} ms");
        }
    }

    #[test]
    fn slow_syncs_a_stall_and_the_death_of_a_follower_hold_no_bulk() {
        for (steps_per_ack, pipeline) in [(30, 99_999), (30, 64), (60, 99_999), (60, 64), (150, 64)] {
            assert_eq!(
                play(Case { steps_per_ack, pipeline, ..QUICK }).0,
                0,
                "syncs of {steps_per_ack}0 ms, {pipeline}"
            );
        }
        for stopped in [(100, 220), (100, 900), (100, u64::MAX)] {
            assert_eq!(play(Case { stopped, ..QUICK }).0, 0, "stopped in the steps {stopped:?}");
        }
    }

    #[test]
    fn a_follower_that_dies_during_a_hold_ends_it_within_half_a_second() {
        let (held_ms, _) = play(Case { stopped: (95, u64::MAX), ..STARVED });
        assert!((1..=500).contains(&held_ms), "{held_ms} ms");
    }

    #[test]
    fn a_hold_ends_when_its_follower_is_unfit_or_no_longer_a_voter() {
        for later in [vec![(2, None)], vec![]] {
            let mut followers = Followers::default();
            for step in 0..10 {
                let time = Duration::from_millis(70 * step);
                let lag = Lag { time, bytes: step << 20, entries: step, position: step << 18 };
                followers.observe(step * 100_000, &[(2, Some(lag))], true);
            }
            assert!(followers.hold_bulk());
            followers.observe(1_000_000, &later, true);
            assert!(!followers.hold_bulk());
        }
    }
}
