//! An index of producer ids by their last use, so that expiry visits only the oldest.
//!
//! It counts whole seconds, so a busy producer moves in it once a second. A checkpoint leaves it out.

use std::ops::Bound;

/// A place in the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Age {
    /// The time of the last use, rounded down to a second.
    pub from_ms: i64,
    pub producer_id: i64,
}

impl Age {
    pub(super) fn new(last_used_ms: i64, producer_id: i64) -> Self {
        Self { from_ms: last_used_ms.saturating_sub(last_used_ms.rem_euclid(1_000)), producer_id }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ByAge(imbl::OrdSet<Age>);

impl ByAge {
    /// Returns the places after `cursor`, oldest first.
    pub fn after(&self, cursor: Option<Age>) -> impl Iterator<Item = Age> {
        self.0.range(after(cursor)).copied()
    }

    /// Adds, moves or removes a producer id.
    pub(super) fn replace(&mut self, old: Option<Age>, new: Option<Age>) {
        if old != new {
            old.map(|old| self.0.remove(&old));
            self.0.extend(new);
        }
    }
}

/// Returns the range of the keys after `cursor`, or of all keys.
pub(crate) fn after<K>(cursor: Option<K>) -> (Bound<K>, Bound<K>) {
    (cursor.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)
}
