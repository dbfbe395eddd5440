//! Why open records of a queue are not available.

use std::sync::Arc;

use super::group::ShareHandler;
use super::retries::Abandoned;
use crate::leader::earliest;
use crate::leader::request::queues::HoldCounts;
use crate::types::TopicPartition;
use crate::types::offset_map::{ALL_OFFSETS, OffsetMap, Offsets, RANGE_BYTES, count};

/// About the memory of a queue's holds with the first node of their tree.
pub(super) const HOLDS_BYTES: usize = 768;
/// The wait of records that were taken back from a worker whose writes cannot succeed.
const RECALLED_MS: u64 = 1_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Hold {
    Locked {
        member: Arc<str>,
        until_ms: u64,
    },
    /// An entry changes the record. It may have timed out, and can still be applied then.
    Proposed,
    BackingOff {
        until_ms: u64,
    },
}

impl Hold {
    pub fn until_ms(&self) -> Option<u64> {
        match self {
            Self::Locked { until_ms, .. } | Self::BackingOff { until_ms } => Some(*until_ms),
            Self::Proposed => None,
        }
    }

    pub fn is_lock_of(&self, id: &str) -> bool {
        matches!(self, Self::Locked { member, .. } if **member == *id)
    }
}

/// The right to read a queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claim {
    /// `None` gives a queue that cannot be read a rest.
    pub fetch: Option<u64>,
    pub until_ms: u64,
}

#[derive(Debug, Default)]
pub(super) struct Holds {
    pub held: OffsetMap<Hold>,
    /// The records whose last lock ended without a verdict, until they are locked again.
    pub abandoned: OffsetMap<Abandoned>,
    pub claim: Option<Claim>,
    /// No hold ends earlier.
    pub wake_ms: Option<u64>,
}

impl Holds {
    pub fn counts(&self) -> HoldCounts {
        let mut counts = HoldCounts::default();
        for (offsets, hold) in self.held.iter() {
            match hold {
                Hold::Locked { .. } => counts.locked += count(&offsets),
                Hold::BackingOff { .. } => counts.backing_off += count(&offsets),
                Hold::Proposed => {}
            }
        }
        counts
    }

    pub fn bytes(&self) -> usize {
        HOLDS_BYTES + RANGE_BYTES * (self.held.range_count() + self.abandoned.range_count())
    }

    /// Forgets records that are settled or deleted.
    pub fn remove(&mut self, offsets: Offsets) {
        self.abandoned.remove(offsets.clone());
        self.held.remove(offsets);
    }

    /// Returns the parts of a range whose holds are of some kind.
    pub fn find(&self, offsets: Offsets, is_so: impl Fn(&Hold) -> bool) -> Vec<Offsets> {
        self.held.pieces(offsets).filter(|(_, hold)| hold.is_some_and(&is_so)).map(|(piece, _)| piece).collect()
    }
}

impl ShareHandler<'_, '_> {
    pub fn hold(&mut self, of: TopicPartition, offsets: Offsets, hold: Hold) {
        let (holds, until_ms) = (self.holds(of), hold.until_ms());
        holds.held.set(offsets, hold);
        holds.wake_ms = earliest([holds.wake_ms, until_ms]);
        until_ms.into_iter().for_each(|until_ms| self.wake_at(until_ms));
    }

    pub fn lock(&mut self, of: TopicPartition, offsets: Offsets, member: &Arc<str>) {
        self.holds(of).abandoned.remove(offsets.clone());
        self.hold(of, offsets, Hold::Locked { member: member.clone(), until_ms: self.now_ms + self.settings.lock_ms });
    }

    /// Returns the records that a member has locked.
    pub fn locks_of(&self, member: &str) -> Vec<(TopicPartition, Offsets)> {
        let found =
            self.group.queues.iter().map(|(of, holds)| (*of, holds.find(ALL_OFFSETS, |it| it.is_lock_of(member))));
        found.flat_map(|(of, locked)| locked.into_iter().map(move |offsets| (of, offsets))).collect()
    }

    /// Ends all locks of the member that holds a record, without counting a failure.
    pub fn recall(&mut self, of: TopicPartition, offset: i64) {
        let Some(Hold::Locked { member, .. }) = self.holds_of(of).held.get(offset) else { return };
        for (of, offsets) in self.locks_of(member) {
            self.hold(of, offsets, Hold::BackingOff { until_ms: self.now_ms + RECALLED_MS });
        }
    }

    /// Holds back those records of a range that have failed.
    pub fn back_off(&mut self, of: TopicPartition, offsets: Offsets) {
        let Some(queue) = self.queue(of) else { return };
        for (failed, attempt) in queue.attempts(offsets).filter(|(_, attempt)| *attempt > 1) {
            let abandoned = self.holds_of(of).abandoned.get(failed.start).copied();
            if let wait_ms @ 1.. = self.backoff_ms(attempt, abandoned) {
                self.hold(of, failed, Hold::BackingOff { until_ms: self.now_ms + wait_ms });
            }
        }
    }

    /// Returns the parts of a range that a fetch may lock, each with the number of that delivery.
    pub fn available(&self, of: TopicPartition, offsets: Offsets) -> impl Iterator<Item = (Offsets, u16)> {
        let held = &self.holds_of(of).held;
        self.queue(of).into_iter().flat_map(move |queue| {
            queue.open(offsets.clone()).flat_map(|open| held.gaps(open)).flat_map(|free| queue.attempts(free))
        })
    }

    /// Returns how many more records `share.partition.max.record.locks` allows.
    pub fn room(&self, of: TopicPartition) -> u64 {
        let held = self.group.queues.get(&of).map_or(0, |holds| holds.held.count());
        self.queue(of).map_or(0, |queue| self.settings.locks_max.saturating_sub(held + queue.owed.count()))
    }

    /// Drops the holds of deleted records, and forgets a queue that has none.
    pub fn prune(&mut self, of: TopicPartition) {
        let start = self.queue(of).map_or(i64::MAX, |queue| queue.start);
        let Some(holds) = self.group.queues.get_mut(&of) else { return };
        holds.remove(0..start);
        if holds.held.count() == 0 && holds.abandoned.count() == 0 && holds.claim.is_none() {
            self.group.queues.remove(&of);
        }
    }
}
