//! One share group's state for one partition.
//!
//! Invariants: `start` is open, the settled ranges lie above it, and only open records have failures.

use serde::{Deserialize, Serialize};

use crate::types::offset_map::{OffsetMap, Offsets, RANGE_BYTES, count};

/// About the memory of a queue without ranges.
pub(super) const QUEUE_BYTES: usize = 512;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queue {
    /// Every record below it is settled or deleted.
    pub start: i64,
    pub settled: OffsetMap<()>,
    /// How many deliveries of a record have failed.
    pub failures: OffsetMap<u16>,
    /// The settled records whose dead letters are not written yet. They may lie below `start`.
    pub owed: OffsetMap<Debt>,
}

/// What a dead letter will say.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Debt {
    pub deliveries: u16,
    /// Otherwise the last attempt has failed.
    pub is_rejected: bool,
}

impl Queue {
    pub fn is_open(&self, offset: i64) -> bool {
        offset >= self.start && self.settled.get(offset).is_none()
    }

    /// Returns the open parts of a range.
    pub fn open(&self, offsets: Offsets) -> impl Iterator<Item = Offsets> {
        self.settled.gaps(offsets.start.max(self.start)..offsets.end)
    }

    /// Cuts a range by the number that the next delivery of its records has, from 1.
    pub fn attempts(&self, offsets: Offsets) -> impl Iterator<Item = (Offsets, u16)> {
        self.failures.pieces(offsets).map(|(piece, failures)| (piece, failures.map_or(1, |it| it.saturating_add(1))))
    }

    pub(super) fn open_count_below(&self, end: i64) -> u64 {
        count(&(self.start..end)).saturating_sub(self.settled.count() - self.settled.count_in(end..i64::MAX))
    }

    pub(super) fn bytes(&self) -> usize {
        QUEUE_BYTES + RANGE_BYTES * (self.settled.range_count() + self.failures.range_count() + self.owed.range_count())
    }

    /// Settles open records.
    pub(super) fn settle(&mut self, offsets: Offsets) {
        if offsets.start == self.start {
            return self.raise_start(offsets.end);
        }
        self.failures.remove(offsets.clone());
        self.settled.set(offsets, ());
    }

    /// Moves `start` to the first open record from `to` on.
    pub(super) fn raise_start(&mut self, to: i64) {
        let start = self.open(to..i64::MAX).next().map_or(i64::MAX, |open| open.start);
        self.start = start;
        self.settled.remove(0..start);
        self.failures.remove(0..start);
    }
}
