//! Detects from the order of a client's fetches and commits whether it works in lockstep.
//!
//! A round lasts from one fetch to the next. It is evidence of lockstep if the client is sent records, commits exactly
//! the offsets from which it fetched, and does not fetch again until it has the commit's response. The records were
//! then unread during the commit.
//!
//! Other clients fail this test. One that fetches only after committing commits higher offsets. One that does not wait
//! for its commits commits lower ones. One that fetches in the background fetches again before the commit's response
//! can have reached it.

use std::time::{Duration, Instant};

use crate::read::FetchPartition;
use crate::state::command::OffsetWrite;
use crate::types::{Offset, TopicPartition};

/// Rounds of evidence, with no counterexample between them, before a fetch is held. An asynchronous client occasionally
/// produces one such round by chance.
pub(super) const ROUNDS_SHOWN: u64 = 8;
/// One round in this many is not held, because any client looks like lockstep in a held round. The first comes early.
const ROUNDS_PER_PROBE: u64 = 64;
const FIRST_PROBE: u64 = 2 * ROUNDS_SHOWN;
/// Holds that may time out without penalty, to allow for slow rounds. Each further one quadruples the evidence needed.
const MISSES_FREE: u32 = 2;
const MISSES_MAX: u32 = 12;
/// This many holds that end in time cancel one that timed out.
const HOLDS_PER_MISS: u32 = 16;
/// The normal variation in the time that a client takes to fetch again.
const JITTER: Duration = Duration::from_micros(250);
/// The round-trip time is measured again after this many rounds, since the client's speed may have changed.
const ROUNDS_PER_TRIP: u64 = 4096;
/// The largest response after which the next fetch is held: one millisecond at 1 Gbit/s. Larger responses are better
/// transferred while the application works.
pub(super) const ANSWER_BYTES_MAX: usize = 128 << 10;
/// The most partitions whose fetch offsets are remembered. A larger fetch is neither evidence nor held.
pub(super) const PARTITIONS_MAX: usize = 1024;

/// The observed behaviour of one client.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    /// Whether the client has ever committed. Fetches are not tracked until it has.
    commits: bool,
    current: Option<Round>,
    ended: u64,
    /// Rounds that were evidence of lockstep or were held, since the last counterexample.
    shown: u64,
    /// Holds that timed out and are not cancelled yet. `in_time` counts towards the next cancellation.
    misses: u32,
    in_time: u32,
    /// A decaying maximum of the time from a fetch to its commit's response. Rounds whose hold timed out are excluded,
    /// or the hold time would keep raising itself.
    usual: Duration,
    /// The shortest time from sending records that the client waited for to its next fetch. This is the network round
    /// trip, including any proxy.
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
    /// When records were sent. None if there were none, or more than [`ANSWER_BYTES_MAX`].
    sent: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Commit {
    None,
    /// A commit of exactly the fetch offsets is in flight.
    InFlight,
    Answered(Instant),
    /// The client committed other offsets.
    Mismatch,
}

impl Rounds {
    /// Ends the current round and starts the next. Returns the longest time to hold the fetch, or None not to hold it.
    pub(super) fn on_fetch(&mut self, partitions: &[FetchPartition], now: Instant) -> Option<Duration> {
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

    pub(super) fn are_lockstep(&self) -> bool {
        self.shown >= ROUNDS_SHOWN
    }

    pub(super) fn also_fetched(&mut self, from: impl Iterator<Item = (TopicPartition, Offset)>) {
        if let Some(round) = &mut self.current {
            round.from.extend(from.take(PARTITIONS_MAX));
            round.from.sort_unstable();
        }
    }

    fn learn(&mut self, round: &Round, now: Instant) {
        self.ended += 1;
        self.trip.take_if(|_| self.ended.is_multiple_of(ROUNDS_PER_TRIP));
        let (committed, sent) = match (round.commit, round.sent) {
            (Commit::Answered(_), _) if round.ran_out => return,
            (Commit::Answered(committed), Some(sent)) => (committed, sent),
            (Commit::Mismatch, _) | (_, Some(_)) => return self.shown = 0,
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

    /// Records that the hold ended. `in_time` is false if it timed out.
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

    /// Records that the fetch was answered with `bytes` bytes of records.
    pub(super) fn answered(&mut self, bytes: usize, now: Instant) {
        if let Some(round) = &mut self.current {
            round.sent = (1..=ANSWER_BYTES_MAX).contains(&bytes).then_some(now);
        }
    }

    /// Records that the client is committing these offsets.
    pub(super) fn committing(&mut self, offsets: &[OffsetWrite]) {
        self.commits = true;
        let Some(round) = &mut self.current else { return };
        let from = |write: &OffsetWrite| round.from.binary_search_by_key(&write.of, |(of, _)| *of).ok();
        // The fetch omits partitions that are paused or that still have buffered records.
        let mut at_fetch_offset =
            offsets.iter().filter_map(|write| Some(round.from[from(write)?].1 == write.offset)).peekable();
        if at_fetch_offset.peek().is_some() {
            round.commit = match round.commit {
                _ if !at_fetch_offset.all(|same| same) => Commit::Mismatch,
                Commit::None => Commit::InFlight,
                other => other,
            };
        }
    }

    /// Records that the client's commit was answered.
    pub(super) fn committed(&mut self, now: Instant) {
        if let Some(round) = self.current.as_mut().filter(|round| round.commit == Commit::InFlight) {
            round.commit = Commit::Answered(now);
        }
    }
}
