//! The visible index, and the indexes that running requests have pinned.
//!
//! The high watermark at an index is computed from the tail. A batch may therefore be evicted from the tail only if no
//! reader has pinned an index below the batch's. A pin lasts for one read, from microseconds to a few file reads. A
//! waiting fetch holds none, and writes wait if a slow read keeps too much in memory (`writer/evict.rs`).

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::types::LogIndex;

/// The visible index, and the number of readers at each pinned index.
#[derive(Debug)]
pub(super) struct Pins {
    /// The visible index + 1, or 0 if nothing is visible. Apply stores it (Release) after it has pushed all of the
    /// entry's batches, so a reader that loads the index (Acquire) also sees the batches.
    visible: AtomicU64,
    /// Pairs of (index + 1, number of readers). They ascend, because each pin takes the newest index under this lock.
    held: Mutex<VecDeque<(u64, usize)>>,
}

impl Pins {
    /// Starts with everything up to `visible` readable.
    pub(super) fn new(visible: Option<LogIndex>) -> Self {
        Self { visible: AtomicU64::new(visible.map_or(0, |index| index.0 + 1)), held: Mutex::default() }
    }

    /// Makes everything up to `index` visible.
    pub(super) fn publish(&self, index: LogIndex) {
        self.visible.store(index.0 + 1, Ordering::Release);
    }

    /// Returns the visible index.
    pub(super) fn visible(&self) -> Option<LogIndex> {
        self.visible.load(Ordering::Acquire).checked_sub(1).map(LogIndex)
    }

    /// Pins the visible index and returns it.
    pub(super) fn pin(&self) -> Option<LogIndex> {
        let mut held = self.held.lock();
        let visible = self.visible.load(Ordering::Acquire);
        match held.back_mut() {
            Some((index, readers)) if *index == visible => *readers += 1,
            _ => held.push_back((visible, 1)),
        }
        visible.checked_sub(1).map(LogIndex)
    }

    /// Releases an index that [`Pins::pin`] returned.
    pub(super) fn unpin(&self, pinned: Option<LogIndex>) {
        let key = pinned.map_or(0, |index| index.0 + 1);
        let mut held = self.held.lock();
        let at = held.partition_point(|(index, _)| *index < key);
        held[at].1 -= 1;
        while held.front().is_some_and(|(_, readers)| *readers == 0) {
            held.pop_front();
        }
    }

    /// Returns the lowest index that a reader has or can still get. Returns None if that reader sees no entry.
    pub(super) fn least(&self) -> Option<LogIndex> {
        let held = self.held.lock();
        let least = held.front().map_or_else(|| self.visible.load(Ordering::Acquire), |(index, _)| *index);
        least.checked_sub(1).map(LogIndex)
    }
}
