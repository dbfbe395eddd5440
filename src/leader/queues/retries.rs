//! Delivers records apart after they have failed together, so that a bad or slow one takes no other with it.
//!
//! A record is *abandoned* if its lock ends without the worker's verdict: the worker closes, dies or is too slow. Any
//! record of that worker can be the cause, and most have not run at all. Their second attempts go out in small
//! portions, which grow for a quick worker, and their later attempts go out alone.

use std::sync::Arc;

use super::group::ShareHandler;
use crate::leader::request::queues::Acquired;
use crate::types::TopicPartition;
use crate::types::offset_map::{Offsets, count};

/// A portion is sized to take a worker this long, or a tenth of the lock's duration if that is less.
const PORTION_MS: u64 = 500;
/// A worker's portion is at most this many times its previous one.
const GROWTH_MAX: u64 = 8;
/// A worker gets nothing beside a retry for this long, so one that runs long jobs side by side is not kept idle.
const EXCLUSIVE_MS: u64 = 3_000;
/// The first attempt that can be alone, unless the delivery limit is lower.
const ALONE_FROM: u16 = 3;
/// How often a last attempt that may not have run is repeated, before a dead letter and before a drop. There is a
/// bound, because a worker that closes its consumer on a bad record looks like one that is restarted.
const REPEATS_BEFORE_LETTER: u16 = 2;
const REPEATS_BEFORE_DROP: u16 = 10;

/// Which other records a fetch may get with a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    Together,
    InPortions,
    Alone,
}

/// What a worker held when it abandoned a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Abandoned {
    Alone,
    WithOthers,
}

/// The records that a member most recently got as a portion, or alone.
#[derive(Debug, Default)]
pub(super) struct Portion {
    records: Vec<(TopicPartition, Offsets)>,
    /// Their number, which is kept when the member goes on to other records.
    size: u64,
    /// A last attempt has its worker to itself for as long as it takes.
    is_last_attempt: bool,
    pub delivered_ms: u64,
    /// The member still held other records then, so these may have waited in its client's buffer.
    pub was_fetched_ahead: bool,
}

impl ShareHandler<'_, '_> {
    /// Returns the parts of a range that a fetch may lock, each with its attempt and how it must be delivered.
    pub fn deliverable(&self, of: TopicPartition, offsets: Offsets) -> impl Iterator<Item = (Offsets, u16, Delivery)> {
        self.available(of, offsets).flat_map(move |(free, attempt)| {
            let pieces = self.holds_of(of).abandoned.pieces(free);
            pieces.map(move |(piece, abandoned)| (piece, attempt, self.delivery(attempt, abandoned.copied())))
        })
    }

    fn delivery(&self, attempt: u16, abandoned: Option<Abandoned>) -> Delivery {
        // In an atomic group, one bad job fails a whole write, and with it the other jobs of that write.
        let has_no_verdict = abandoned.is_some() || self.settings.is_atomic;
        if attempt >= self.settings.deliveries_max || has_no_verdict && attempt >= ALONE_FROM {
            Delivery::Alone
        } else if abandoned == Some(Abandoned::WithOthers) {
            Delivery::InPortions
        } else {
            Delivery::Together
        }
    }

    /// Returns how many records of one kind a member may get now.
    pub fn records_max(&self, member: &str, delivery: Delivery) -> u64 {
        match delivery {
            Delivery::Together => u64::MAX,
            Delivery::Alone => 1,
            Delivery::InPortions => self.group.sessions.get(member).map_or(1, |session| {
                let records = session.portion.size;
                let took_ms = self.now_ms.saturating_sub(session.portion.delivered_ms).max(1);
                (records * PORTION_MS.min(self.settings.lock_ms / 10) / took_ms).min(records * GROWTH_MAX).max(1)
            }),
        }
    }

    /// Notes the records that a member has just locked.
    pub fn note_delivery(&mut self, member: &str, delivery: Delivery, all: &[(TopicPartition, Acquired)]) {
        let portion = (delivery != Delivery::Together).then(|| {
            let ranges = || all.iter().flat_map(|(of, acquired)| acquired.iter().map(move |it| (*of, it)));
            let size = ranges().map(|(_, (offsets, _))| count(offsets)).sum();
            Portion {
                records: ranges().map(|(of, (offsets, _))| (of, offsets.clone())).collect(),
                size,
                is_last_attempt: ranges().any(|(of, (_, attempt))| self.is_last_attempt(of, *attempt)),
                delivered_ms: self.now_ms,
                was_fetched_ahead: self.locks_of(member).iter().map(|(_, it)| count(it)).sum::<u64>() > size,
            }
        });
        let Some(session) = self.group.sessions.get_mut(member) else { return };
        match portion {
            Some(portion) => session.portion = portion,
            // It may now hold a record of its last portion again, as an ordinary one.
            None => session.portion.records.clear(),
        }
    }

    /// Returns whether a member gets nothing until it acknowledges. A client that fetches ahead would only let more
    /// locks run out in its buffer, and its death would be blamed on the wrong record.
    pub fn is_busy(&self, member: &str) -> bool {
        let Some(session) = self.group.sessions.get(member) else { return false };
        let is_locked = |(of, offsets): &(TopicPartition, Offsets)| {
            self.holds_of(*of).held.pieces(offsets.clone()).any(|(_, it)| it.is_some_and(|it| it.is_lock_of(member)))
        };
        let has_stand_in = || self.group.sessions.values().any(|other| other.overdue_until_ms <= self.now_ms);
        let Portion { records, is_last_attempt, delivered_ms, .. } = &session.portion;
        let is_exclusive = *is_last_attempt || self.now_ms < delivered_ms + EXCLUSIVE_MS;
        is_exclusive && records.iter().any(is_locked) || session.overdue_until_ms > self.now_ms && has_stand_in()
    }

    /// Notes that a member has let the locks of a whole batch expire. It is probably still working on them.
    pub fn note_overdue(&mut self, member: &Arc<str>) {
        if let Some(session) = self.group.sessions.get_mut(member) {
            session.overdue_until_ms = self.now_ms + self.settings.session_timeout_ms;
            // Its acknowledgements must not stay behind a long poll.
            session.fetch.into_iter().for_each(|fetch| self.end_fetch(fetch));
        }
    }

    /// Returns whether a last attempt that may not have run is repeated.
    pub fn may_repeat(&self, of: TopicPartition, attempt: u16) -> bool {
        let repeats_max = if self.has_letters(of) { REPEATS_BEFORE_LETTER } else { REPEATS_BEFORE_DROP };
        attempt.saturating_sub(self.settings.deliveries_max) < repeats_max
    }

    /// Returns the count that clients and dead letters see. A repeated last attempt keeps its number.
    pub fn delivery_count(&self, of: TopicPartition, attempt: u16) -> u16 {
        if self.is_last_attempt(of, attempt) { self.settings.deliveries_max } else { attempt }
    }

    /// Returns the wait before an attempt other than the first.
    pub fn backoff_ms(&self, attempt: u16, abandoned: Option<Abandoned>) -> u64 {
        const BACKOFF_MS_MAX: u64 = 300_000;
        let doubled = |ms: u64, times: u16| ms.saturating_mul(2u64.saturating_pow(times.into()));
        // Beyond the delivery limit a record waits in any group. It is alone and first in its queue, so no other
        // record would get a turn. If it ends its worker, the wait must come to outlast a restart.
        let least_ms = match (attempt.saturating_sub(self.settings.deliveries_max), abandoned) {
            (0, Some(Abandoned::WithOthers)) if attempt == 2 => return 0,
            (beyond @ 1.., Some(_)) => doubled(250, beyond - 1),
            (beyond, _) => 50 * u64::from(beyond),
        };
        doubled(self.settings.backoff_ms, attempt - 2).max(least_ms).min(BACKOFF_MS_MAX)
    }
}
