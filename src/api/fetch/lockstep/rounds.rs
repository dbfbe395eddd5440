//! Whether a client works in lockstep, by the order of its fetches and commits. A round lasts from one fetch to the next.
//!
//! It shows that in a round in which it is sent records, commits exactly the offsets from which it asked for them, and asks for nothing more until
//! that commit is answered: the records lay unread meanwhile. Who fetches only after committing commits further than that, who does not wait for
//! commits less far, and who fetches in the background asks again sooner.

use std::time::{Duration, Instant};

use crate::read::FetchPartition;
use crate::state::command::OffsetWrite;
use crate::types::{Offset, TopicPartition};

/// Rounds in a row that show it, before a fetch is held. A client that does not wait has one by a race now and then.
pub(super) const ROUNDS_SHOWN: u64 = 8;
/// One round in so many is not held, since a held one shows nothing.
pub(super) const ROUNDS_PER_PROBE: u64 = 64;
/// Holds in a row that may run out, and each make the client show four times as many rounds. One alone is a slow round.
const MISSES_MAX: u32 = 10;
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
    /// Rounds in a row that were in lockstep.
    shown: u64,
    /// Holds in a row that ran out.
    misses: u32,
    /// How long the longer of the recent rounds took.
    usual: Duration,
}

#[derive(Debug)]
struct Round {
    began: Instant,
    /// Sorted.
    from: Vec<(TopicPartition, Offset)>,
    held: bool,
    commit: Commit,
    /// Whether records were sent before the commit was answered; None unless some, and not too many, were sent.
    early: Option<bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Commit {
    None,
    /// One up to where the fetch begins is under way.
    Asked,
    Answered,
    /// There was another.
    Astray,
}

impl Rounds {
    /// A fetch ends the last round and begins the next. For how long at most it is held, if it is.
    pub(super) fn asked(&mut self, partitions: &[FetchPartition], now: Instant) -> Option<Duration> {
        let last = self.current.take();
        let works = last.is_some_and(|last| self.learn(&last, now));
        if !self.commits || partitions.len() > PARTITIONS_MAX {
            return None;
        }
        let needed = ROUNDS_SHOWN << (2 * self.misses.saturating_sub(1));
        let held = works && self.shown >= needed && self.shown % ROUNDS_PER_PROBE != ROUNDS_PER_PROBE - 1;
        let mut from: Vec<_> = partitions.iter().map(|of| (of.partition, of.from)).collect();
        from.sort_unstable();
        self.current = Some(Round { began: now, from, held, commit: Commit::None, early: None });
        held.then(|| 2 * self.usual)
    }

    /// Whether the client has records to work on after that round.
    fn learn(&mut self, round: &Round, now: Instant) -> bool {
        match (round.commit, round.early) {
            (Commit::Answered, Some(true)) => {
                self.usual = now.saturating_duration_since(round.began).max(self.usual * 3 / 4);
                self.misses = (self.misses + u32::from(round.held)).min(MISSES_MAX);
                self.shown = if round.held && self.misses > 1 { 0 } else { self.shown + 1 };
            }
            (Commit::Answered, Some(false)) if round.held => (self.shown, self.misses) = (self.shown + 1, 0),
            (Commit::Astray, _) | (_, Some(true)) => self.shown = 0,
            _ => {}
        }
        round.early.is_some()
    }

    /// The fetch is answered with so many bytes of records.
    pub(super) fn answered(&mut self, bytes: usize) {
        if let Some(round) = &mut self.current {
            round.early = (1..=ANSWER_BYTES_MAX).contains(&bytes).then_some(round.commit != Commit::Answered);
        }
    }

    /// The client asks to commit these offsets.
    pub(super) fn committing(&mut self, offsets: &[OffsetWrite]) {
        self.commits = true;
        let Some(round) = self.current.as_mut().filter(|round| round.commit != Commit::Astray) else { return };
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
    pub(super) fn committed(&mut self) {
        if let Some(round) = self.current.as_mut().filter(|round| round.commit == Commit::Asked) {
            round.commit = Commit::Answered;
        }
    }
}
