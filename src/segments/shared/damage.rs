//! The list of damaged segments. Readers and the scrub add to it, and repair empties it.
//!
//! The list is kept in memory only. After a restart a read or the scrub finds the damage again.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::os::Instant;
use crate::segments::format::segment::{Segment, SegmentName};
use crate::segments::format::walk::{Fault, Place, Rules};
use crate::types::{Term, TopicPartition};

/// The pause after the first failed repair of a segment. It doubles up to [`RETRY_PAUSE_MAX`].
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(if cfg!(test) { 50 } else { 1_000 });
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(if cfg!(test) { 200 } else { 30_000 });

pub(in crate::segments) type Key = (TopicPartition, SegmentName);

/// What is known of a segment's damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::segments) enum Finding {
    /// An index is wrong.
    Index,
    /// The batch at `position` is damaged. A repair begins at `resume`.
    Batch { position: u64, resume: Place },
    /// The CRC of the whole file is wrong, so none of its batches may be served.
    File,
}

impl Finding {
    pub fn of(fault: &Fault) -> Self {
        fault.at.map_or(Self::File, |at| Self::Batch { position: at.position, resume: fault.resume })
    }
}

#[derive(Debug)]
struct Entry {
    finding: Finding,
    retry_at: Instant,
    pause: Duration,
}

/// The damaged segments of this node.
#[derive(Debug, Default)]
pub(in crate::segments) struct Damage {
    entries: Mutex<BTreeMap<Key, Entry>>,
    /// The newest applied term. No batch can have a higher leader epoch.
    epoch_max: AtomicI32,
    found: AtomicU64,
    repaired: AtomicU64,
}

impl Damage {
    /// Notes a term, before any batch of it is written.
    pub fn note_term(&self, term: Term) {
        if term.leader_epoch() > self.epoch_max.load(Ordering::Relaxed) {
            self.epoch_max.fetch_max(term.leader_epoch(), Ordering::Release);
        }
    }

    /// Returns the rules for the log file of a segment.
    pub fn rules(&self, segment: &Segment) -> Rules {
        Rules::of(segment, self.epoch_max.load(Ordering::Acquire))
    }

    pub fn finding(&self, key: Key) -> Option<Finding> {
        self.entries.lock().get(&key).map(|entry| entry.finding)
    }

    /// Returns whether a segment of the partition is damaged.
    pub fn concerns(&self, of: TopicPartition) -> bool {
        let first = (of, SegmentName::appended(i64::MIN));
        self.entries.lock().range(first..).next().is_some_and(|((found, _), _)| *found == of)
    }

    /// Returns the segments whose repair is due.
    pub fn due(&self) -> Vec<Key> {
        let now = Instant::now();
        self.entries.lock().iter().filter(|(_, entry)| entry.retry_at <= now).map(|(key, _)| *key).collect()
    }

    /// Adds a finding. Returns whether it has not been logged yet.
    pub fn add(&self, key: Key, finding: Finding) -> bool {
        let mut entries = self.entries.lock();
        let Some(entry) = entries.get_mut(&key) else {
            entries.insert(key, Entry { finding, retry_at: Instant::now(), pause: RETRY_PAUSE_MIN });
            self.found.fetch_add(1, Ordering::Relaxed);
            return true;
        };
        // The newest damaged batch is repaired first, so that one without a good copy does not hold up the others.
        let before = entry.finding;
        if before != Finding::File && finding != Finding::Index {
            entry.finding = finding;
        }
        std::mem::discriminant(&before) != std::mem::discriminant(&entry.finding)
    }

    /// Schedules the next attempt after a failed repair. Returns the pause.
    pub fn postpone(&self, key: Key) -> Duration {
        let mut entries = self.entries.lock();
        let Some(entry) = entries.get_mut(&key) else { return Duration::ZERO };
        let pause = entry.pause;
        (entry.retry_at, entry.pause) = (Instant::now() + pause, (pause * 2).min(RETRY_PAUSE_MAX));
        pause
    }

    /// Forgets the segments that are gone, and returns how many remain. `is_gone` runs without the lock.
    pub fn prune(&self, is_gone: impl Fn(Key) -> bool) -> usize {
        let keys: Vec<Key> = self.entries.lock().keys().copied().collect();
        let gone: Vec<Key> = keys.into_iter().filter(|key| is_gone(*key)).collect();
        let mut entries = self.entries.lock();
        for key in gone {
            entries.remove(&key);
        }
        entries.len()
    }

    /// Returns how many segments were found damaged, and how many were repaired.
    pub fn counts(&self) -> (u64, u64) {
        (self.found.load(Ordering::Relaxed), self.repaired.load(Ordering::Relaxed))
    }

    pub fn mark_repaired(&self, key: Key) {
        self.entries.lock().remove(&key);
        self.repaired.fetch_add(1, Ordering::Relaxed);
    }
}
