//! Whether a client works in lockstep, by the order of its fetches and commits. A round lasts from one fetch to the next.
//!
//! It shows that in a round in which it is sent records, commits exactly the offsets from which it asked for them, and asks for nothing more until
//! it has the answer to that: the records lay unread meanwhile. Who fetches only after committing commits further than that, who does not wait for
//! commits less far, and who fetches in the background asks again before that answer can have reached it.

use std::time::{Duration, Instant};

use crate::read::FetchPartition;
use crate::state::command::OffsetWrite;
use crate::types::{Offset, TopicPartition};

/// Rounds that show it, with none between that speaks against it, before a fetch is held. A client that does not wait has one by a race now and then.
pub(super) const ROUNDS_SHOWN: u64 = 8;
/// One round in so many is not held, since any client keeps step in those that are. The first comes early.
const ROUNDS_PER_PROBE: u64 = 64;
const FIRST_PROBE: u64 = 2 * ROUNDS_SHOWN;
/// Holds that may run out, for slow rounds. After each further one a client has to show four times as many rounds.
const MISSES_FREE: u32 = 2;
const MISSES_MAX: u32 = 12;
/// So many holds that end in time make up for one that does not.
const HOLDS_PER_MISS: u32 = 16;
/// By so much the time that a client takes to ask again varies by itself.
const JITTER: Duration = Duration::from_micros(250);
/// After so many rounds that time is measured anew: a client may have become faster.
const ROUNDS_PER_TRIP: u64 = 4096;
/// The largest answer after which a fetch is held, a millisecond at 1 Gbit/s. More is better on its way while the application works.
pub(super) const ANSWER_BYTES_MAX: usize = 128 << 10;
/// The most partitions of a fetch whose offsets are kept; a larger one shows nothing.
pub(super) const PARTITIONS_MAX: usize = 1024;

/// What a client has shown.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    /// Nothing is kept of the fetches of a client that has never committed.
    commits: bool,
    current: Option<Round>,
    ended: u64,
    /// Rounds that showed lockstep or were held, since the last that spoke against it.
    shown: u64,
    /// Holds that ran out and are not made up for, and those that ended in time since the last was.
    misses: u32,
    in_time: u32,
    /// From a fetch to the answer to its commit, in the longer of the recent rounds. Never with a hold that ran out, which it would feed.
    usual: Duration,
    /// The shortest time from records that the client waited for to its next fetch: the way there and back, through any proxy.
    trip: Option<Duration>,
}

#[derive(Debug)]
struct Round {
    began: Instant,
    /// Sorted.
    from: Vec<(TopicPartition, Offset)>,
    held: bool,
    ran_out: bool,
    commit: Commit,
    /// When records were sent; None unless there were some, and not too many.
    sent: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Commit {
    None,
    /// One up to where the fetch begins is under way.
    Asked,
    Answered(Instant),
    /// There was another.
    Astray,
}

impl Rounds {
    /// A fetch ends the last round and begins the next. For how long at most it is held, if it is.
    pub(super) fn asked(&mut self, partitions: &[FetchPartition], now: Instant) -> Option<Duration> {
        let last = self.current.take().inspect(|last| self.learn(last, now));
        if !self.commits || partitions.len() > PARTITIONS_MAX {
            return None;
        }
        let has_work = last.is_some_and(|last| last.sent.is_some());
        let needed = ROUNDS_SHOWN << (2 * self.misses.saturating_sub(MISSES_FREE));
        let held = has_work && self.shown >= needed && self.shown % ROUNDS_PER_PROBE != FIRST_PROBE;
        let mut from: Vec<_> = partitions.iter().map(|of| (of.partition, of.from)).collect();
        from.sort_unstable();
        self.current = Some(Round { began: now, from, held, ran_out: false, commit: Commit::None, sent: None });
        held.then(|| 2 * self.usual)
    }

    fn learn(&mut self, round: &Round, now: Instant) {
        self.ended += 1;
        self.trip.take_if(|_| self.ended.is_multiple_of(ROUNDS_PER_TRIP));
        let (committed, sent) = match (round.commit, round.sent) {
            (Commit::Answered(_), _) if round.ran_out => return,
            (Commit::Answered(committed), Some(sent)) => (committed, sent),
            (Commit::Astray, _) | (_, Some(_)) => return self.shown = 0,
            (_, None) => return,
        };
        self.usual = (committed - round.began).max(self.usual * 7 / 8);
        if sent >= committed {
            self.trip = Some(self.trip.unwrap_or(Duration::MAX).min(now - sent));
            self.shown += u64::from(round.held);
        } else if self.trip.is_some_and(|trip| now - committed + JITTER.max((committed - sent) / 2) < trip) {
            self.shown = 0;
        } else {
            self.shown += 1;
        }
    }

    /// The fetch is held no more: because its client wants something else, or because its time is over.
    pub(super) fn released(&mut self, in_time: bool) {
        let Some(round) = &mut self.current else { return };
        round.ran_out = !in_time;
        if in_time {
            self.in_time = (self.in_time + 1) % HOLDS_PER_MISS;
            self.misses = self.misses.saturating_sub(u32::from(self.in_time == 0));
        } else {
            self.misses = MISSES_MAX.min(self.misses + 1);
            if self.misses > MISSES_FREE {
                self.shown = 0;
            }
        }
    }

    /// The fetch is answered with so many bytes of records.
    pub(super) fn answered(&mut self, bytes: usize, now: Instant) {
        if let Some(round) = &mut self.current {
            round.sent = (1..=ANSWER_BYTES_MAX).contains(&bytes).then_some(now);
        }
    }

    /// The client asks to commit these offsets.
    pub(super) fn committing(&mut self, offsets: &[OffsetWrite]) {
        self.commits = true;
        let Some(round) = &mut self.current else { return };
        let from = |write: &OffsetWrite| round.from.binary_search_by_key(&write.of, |(of, _)| *of).ok();
        // A partition that is paused, or of which the client has records left, is not in the fetch.
        let mut level = offsets.iter().filter_map(|write| Some(round.from[from(write)?].1 == write.offset)).peekable();
        if level.peek().is_some() {
            round.commit = match round.commit {
                _ if !level.all(|is_level| is_level) => Commit::Astray,
                Commit::None => Commit::Asked,
                other => other,
            };
        }
    }

    /// A commit of the client is answered.
    pub(super) fn committed(&mut self, now: Instant) {
        if let Some(round) = self.current.as_mut().filter(|round| round.commit == Commit::Asked) {
            round.commit = Commit::Answered(now);
        }
    }
}
