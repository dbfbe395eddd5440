//! Remembers when entries were committed, so that a follower's lag can be given in time and bytes.
//!
//! A follower's *lag* is the age of the oldest committed entry that it lacks. It counts from the commit and not from
//! the append, so the voters that form the majority have no lag, however slow their disks or the network are.
//!
//! Every node keeps these times, and dates an entry when it applies it. So a new leader also knows the age of its
//! predecessor's entries, and no clocks are compared. Entries that came with a checkpoint, or were applied before the
//! process started, have no date.

use std::time::Duration;

use crate::types::{LogIndex, Term};

/// Commits within this time share a mark.
const RESOLUTION_US: u64 = 10_000;
/// At this number of marks, the old ones are merged.
const MARKS_MAX: usize = 1024;
/// Two marks are merged if the time between them is at most this fraction of their age.
const AGE_PARTS: u64 = 16;

/// How far a log is behind the committed entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::log) struct Lag {
    /// The age of the oldest committed entry that it lacks.
    pub time: Duration,
    /// The size of all that it lacks.
    pub bytes: u64,
    /// The number of committed entries that it lacks.
    pub entries: u64,
    /// The size of the dated entries that it has. Only differences have a meaning.
    pub position: u64,
}

/// A place between two entries.
#[derive(Clone, Copy, Debug, Default)]
struct Mark {
    /// The index of the entry after it.
    index: u64,
    /// The bytes of the dated entries before it.
    position: u64,
    /// When the entry after it was committed.
    at_us: u64,
}

/// The times of the commits since the process started, or since it installed a checkpoint.
#[derive(Debug, Default)]
pub(in crate::log) struct CommitTimes {
    marks: Vec<Mark>,
    /// Follows the last committed entry.
    end: Mark,
    term: Term,
    term_began_us: u64,
}

impl CommitTimes {
    /// Records that the entries from `first` to `last`, with `bytes` in all, are committed. `term` is that of the last.
    pub fn add(&mut self, now_us: u64, (first, last): (LogIndex, LogIndex), term: Term, bytes: u64) {
        if first.0 != self.end.index {
            self.marks.clear();
        }
        if self.marks.len() >= MARKS_MAX {
            self.marks.dedup_by(|mark, older| mark.at_us - older.at_us <= (now_us - mark.at_us) / AGE_PARTS);
        }
        if self.marks.last().is_none_or(|mark| mark.at_us + RESOLUTION_US <= now_us) {
            self.marks.push(Mark { index: first.0, position: self.end.position, at_us: now_us });
        }
        self.end = Mark { index: last.0 + 1, position: self.end.position + bytes, at_us: now_us };
        if std::mem::replace(&mut self.term, term) != term {
            self.term_began_us = now_us;
        }
    }

    /// Returns the lag of a log that ends at `matched`, or None if it lacks an entry without a date. `applied` is this
    /// node's last applied entry, which may have come with a checkpoint.
    pub fn lag(&self, now_us: u64, matched: LogIndex, applied: LogIndex) -> Option<Lag> {
        let lacked = matched.0 + 1;
        if lacked >= self.end.index {
            return (matched >= applied).then_some(Lag { position: self.end.position, ..Lag::default() });
        }
        let after = self.marks.partition_point(|mark| mark.index <= lacked);
        let mark = self.marks.get(after.checked_sub(1)?)?;
        let next = self.marks.get(after).unwrap_or(&self.end);
        let entry_bytes = (next.position - mark.position) / (next.index - mark.index);
        let position = mark.position + entry_bytes * (lacked - mark.index);
        let time = Duration::from_micros(now_us.saturating_sub(mark.at_us));
        Some(Lag { time, bytes: self.end.position - position, entries: self.end.index - lacked, position })
    }

    /// Returns the time since the first commit of the newest term that has one.
    pub fn term_age(&self, now_us: u64) -> Duration {
        let began_us = if self.marks.is_empty() { now_us } else { self.term_began_us };
        Duration::from_micros(now_us.saturating_sub(began_us))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    fn commit(times: &mut CommitTimes, at_us: u64, first: u64, last: u64) {
        times.add(at_us, (LogIndex(first), LogIndex(last)), Term(1), 1_000 * (last + 1 - first));
    }

    /// Returns the lag in milliseconds and bytes.
    fn lag(times: &CommitTimes, now_us: u64, matched: u64, applied: u64) -> Option<(u128, u64)> {
        times.lag(now_us, LogIndex(matched), LogIndex(applied)).map(|lag| (lag.time.as_millis(), lag.bytes))
    }

    #[test]
    fn lag_is_the_age_of_the_oldest_missing_entry_whatever_their_number() {
        let mut times = CommitTimes::default();
        commit(&mut times, SECOND, 1, 2);
        commit(&mut times, 9 * SECOND, 3, 100_002);
        assert_eq!(lag(&times, 9 * SECOND + 5_000, 2, 100_002), Some((5, 100_000_000)));
        assert_eq!(lag(&times, 9 * SECOND + 5_000, 1, 100_002), Some((8_005, 100_001_000)));
    }

    #[test]
    fn an_idle_hour_adds_to_the_lag_only_of_a_log_that_lacks_an_entry() {
        let mut times = CommitTimes::default();
        commit(&mut times, SECOND, 1, 5);
        assert_eq!(lag(&times, 3_601 * SECOND, 5, 5), Some((0, 0)));
        commit(&mut times, 3_601 * SECOND, 6, 6);
        assert_eq!(lag(&times, 3_601 * SECOND, 5, 6), Some((0, 1_000)));
        assert_eq!(lag(&times, 3_601 * SECOND, 4, 6), Some((3_600_000, 2_000)));
    }

    #[test]
    fn entries_from_before_a_restart_or_from_a_checkpoint_have_no_date() {
        let mut times = CommitTimes::default();
        assert_eq!([39, 40].map(|matched| lag(&times, SECOND, matched, 40)), [None, Some((0, 0))]);
        commit(&mut times, SECOND, 41, 41);
        assert_eq!([39, 40].map(|matched| lag(&times, SECOND, matched, 41)), [None, Some((0, 1_000))]);
        assert_eq!(lag(&times, SECOND, 41, 900), None, "a checkpoint was installed");
        commit(&mut times, 2 * SECOND, 901, 901);
        assert_eq!([41, 900].map(|matched| lag(&times, 2 * SECOND, matched, 901)), [None, Some((0, 1_000))]);
    }

    #[test]
    fn hours_of_commits_take_bounded_memory_and_overstate_a_lag_by_at_most_a_fifth() {
        let mut times = CommitTimes::default();
        let last = 400_000;
        (1..=last).for_each(|index| commit(&mut times, index * 20_000, index, index));
        assert!(times.marks.len() <= MARKS_MAX);
        for behind in [1, 10, 50, 100, 1_000, 30_000, 399_000] {
            let (millis, _) = lag(&times, last * 20_000, last - behind - 1, last).unwrap();
            let exact = u128::from(behind) * 20;
            assert!((exact..=exact * 6 / 5).contains(&millis), "{millis} ms instead of {exact}");
        }
    }
}
