//! Why open records of a queue are not available.

use std::sync::Arc;

use super::group::ShareHandler;
use crate::leader::earliest;
use crate::leader::request::queues::HoldCounts;
use crate::types::TopicPartition;
use crate::types::offset_map::{OffsetMap, Offsets, RANGE_BYTES, count};

/// About the memory of a queue's holds with the first node of their tree.
pub(super) const HOLDS_BYTES: usize = 768;
/// The longest back-off.
const BACKOFF_MS_MAX: u64 = 300_000;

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
        HOLDS_BYTES + RANGE_BYTES * self.held.range_count()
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
        self.hold(of, offsets, Hold::Locked { member: member.clone(), until_ms: self.now_ms + self.settings.lock_ms });
    }

    /// Holds back those records of a range that have failed, for a time that doubles with each failure.
    pub fn back_off(&mut self, of: TopicPartition, offsets: Offsets) {
        let Some(queue) = self.queue(of).filter(|_| self.settings.backoff_ms > 0) else { return };
        for (failed, attempt) in queue.attempts(offsets).filter(|(_, attempt)| *attempt > 1) {
            let wait_ms = self.settings.backoff_ms.saturating_mul(2u64.saturating_pow(u32::from(attempt - 2)));
            self.hold(of, failed, Hold::BackingOff { until_ms: self.now_ms + wait_ms.min(BACKOFF_MS_MAX) });
        }
    }

    /// Returns the parts of a range that a fetch may lock, each with the number of that delivery.
    pub fn available(&self, of: TopicPartition, offsets: Offsets) -> impl Iterator<Item = (Offsets, u16)> {
        static NOTHING: std::sync::LazyLock<Holds> = std::sync::LazyLock::new(Holds::default);
        let held = &self.group.queues.get(&of).unwrap_or(&NOTHING).held;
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
        holds.held.remove(0..start);
        if holds.held.count() == 0 && holds.claim.is_none() {
            self.group.queues.remove(&of);
        }
    }
}
