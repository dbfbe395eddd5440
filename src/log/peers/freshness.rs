//! Decides which followers may serve consumers. A follower is *fresh* if it shows what was committed 2 s ago.
//!
//! The ISR is no such bound, because a follower learns it late, and may not have applied what it has synced. Every
//! heartbeat carries the leader's commit index, so both sides keep those of the last 2 s, and no clocks are compared. A
//! follower dates a heartbeat by its arrival, which adds the time of its way to the bound.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::os::Instant;
use crate::types::{LogIndex, Term};

const FRESH_WITHIN: Duration = Duration::from_secs(2);
/// A follower that fell behind gets no readers for this long, because it is likely to fall behind again.
const SHUNNED_FOR: Duration = Duration::from_secs(60);
/// If heartbeats were overdue for this long, as during a pause of the process, old ones may wait in the socket.
const SILENCE: Duration = Duration::from_millis(500);
/// They are then ignored for this long, and a sixth of the silence: while the disk is busy, each takes 10 ms.
const BACKLOG_READ_WITHIN: Duration = Duration::from_millis(150);

#[derive(Debug, Default)]
pub(in crate::log) struct Freshness {
    /// The highest commit index that this node has told a follower.
    announced: AtomicU64,
    heard: Mutex<Heard>,
    followers: Mutex<BTreeMap<u64, Follower>>,
}

/// The commit indexes of recent heartbeats, oldest first.
#[derive(Debug, Default)]
struct Commits(VecDeque<(Instant, LogIndex)>);

impl Commits {
    fn add(&mut self, committed: LogIndex, now: Instant) {
        while self.0.front().is_some_and(|(at, _)| *at + FRESH_WITHIN < now) {
            self.0.pop_front();
        }
        self.0.push_back((now, committed));
    }

    /// Returns whether a log that ends at `index` is fresh.
    fn are_shown_by(&self, index: LogIndex, now: Instant) -> bool {
        self.0.iter().find(|(at, _)| *at + FRESH_WITHIN >= now).is_some_and(|(_, due)| index >= *due)
    }
}

#[derive(Debug, Default)]
struct Heard {
    commits: Commits,
    last: Option<(Term, Instant)>,
    ignored_until: Option<Instant>,
}

#[derive(Debug, Default)]
struct Follower {
    term: Term,
    commits: Commits,
    /// It has caught up once in this term. Until then, lagging is no fault.
    was_fresh: bool,
    stale_at: Option<Instant>,
}

impl Freshness {
    /// Records a heartbeat of a leader with a quorum. `interval` is the usual time between two.
    pub fn hear(&self, term: Term, committed: LogIndex, interval: Duration, now: Instant) {
        let mut heard = self.heard.lock();
        match heard.last {
            Some((newer, _)) if newer > term => return,
            Some((same, at)) if same == term && at + interval + SILENCE < now => {
                heard.ignored_until = Some(now + BACKLOG_READ_WITHIN + ((now - at) / 6).min(FRESH_WITHIN));
            }
            Some(_) | None => {}
        }
        heard.last = Some((term, now));
        if heard.ignored_until.is_none_or(|until| until <= now) {
            heard.commits.add(committed, now);
        }
    }

    /// Returns whether this follower is fresh, if its readers see the log up to `visible`.
    pub fn is_fresh(&self, visible: LogIndex, now: Instant) -> bool {
        self.heard.lock().commits.are_shown_by(visible, now)
    }

    /// Records a commit index before it is sent to a follower.
    pub fn announce(&self, committed: LogIndex) {
        self.announced.fetch_max(committed.0, Ordering::SeqCst);
    }

    /// Returns the last index that a follower can have applied because of this leader.
    pub fn announced(&self) -> LogIndex {
        LogIndex(self.announced.load(Ordering::SeqCst))
    }

    /// Records a heartbeat to a follower that has acknowledged the log up to `matched`.
    pub fn beat(&self, (node, term): (u64, Term), committed: LogIndex, matched: LogIndex, now: Instant) {
        let mut followers = self.followers.lock();
        let follower = followers.entry(node).or_default();
        if follower.term != term {
            *follower = Follower { term, stale_at: follower.stale_at, ..Follower::default() };
        }
        follower.commits.add(committed, now);
        if follower.commits.are_shown_by(matched, now) {
            follower.was_fresh |= matched > LogIndex(0);
        } else if follower.was_fresh && follower.stale_at.replace(now).is_none_or(|at| at + SHUNNED_FOR < now) {
            tracing::info!(node, "a follower is more than 2 s behind, and gets no readers for a minute");
        }
    }

    /// Returns whether this leader may send readers to a follower.
    pub fn takes_readers(&self, node: u64, matched: LogIndex, now: Instant) -> bool {
        self.followers.lock().get(&node).is_some_and(|follower| {
            follower.was_fresh
                && follower.commits.are_shown_by(matched, now)
                && follower.stale_at.is_none_or(|at| at + SHUNNED_FOR < now)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEAT: Duration = Duration::from_millis(100);

    #[test]
    fn a_follower_is_fresh_while_it_shows_what_was_committed_two_seconds_ago() {
        let (freshness, start) = (Freshness::default(), Instant::now());
        assert!(!freshness.is_fresh(LogIndex(9), start), "it has heard no leader");
        (0..=50).for_each(|beat| freshness.hear(Term(2), LogIndex(beat.into()), BEAT, start + beat * BEAT));
        assert!(freshness.is_fresh(LogIndex(30), start + 50 * BEAT));
        assert!(!freshness.is_fresh(LogIndex(29), start + 50 * BEAT));
        freshness.hear(Term(1), LogIndex(50), BEAT, start + 55 * BEAT);
        assert!(!freshness.is_fresh(LogIndex(50), start + 71 * BEAT), "only a deposed leader was heard");
    }

    #[test]
    fn heartbeats_that_waited_during_a_pause_make_no_follower_fresh() {
        let (freshness, start) = (Freshness::default(), Instant::now());
        for (beat, committed) in [(0, 5), (30, 5), (30, 6), (35, 6), (37, 80)] {
            freshness.hear(Term(2), LogIndex(committed), BEAT, start + beat * BEAT);
        }
        assert_eq!([6, 80].map(|visible| freshness.is_fresh(LogIndex(visible), start + 37 * BEAT)), [false, true]);
    }

    #[test]
    fn a_follower_that_fell_behind_gets_no_readers_for_a_minute() {
        let (freshness, start) = (Freshness::default(), Instant::now());
        let takes_readers = |beat: u32, lag: u32| {
            let (matched, now) = (LogIndex((100 + beat - lag).into()), start + beat * BEAT);
            freshness.beat((3, Term(2)), LogIndex((100 + beat).into()), matched, now);
            freshness.takes_readers(3, matched, now)
        };
        assert!((0..50).all(|beat| !takes_readers(beat, 90)), "it is new");
        assert!((50..100).all(|beat| takes_readers(beat, 20)));
        assert!(!takes_readers(100, 21));
        assert_eq!((101..999).find(|beat| takes_readers(*beat, 0)), Some(701));
    }
}
