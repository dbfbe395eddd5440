//! Which fetches and sessions watch which partitions, and which of those have changed.
//!
//! A watch registers before it reads, so it misses nothing. Waking only marks and notifies: the apply thread never
//! reads for a fetch. Registrations are bits in blocks of 64 partitions, so a whole topic costs little, and a write
//! visits only the watches near its partition.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dashmap::{DashMap, Entry};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Notify;

use crate::segments::{Pin, Segments};
use crate::types::{TopicId, TopicPartition};

/// More fetches than this are woken in steps, so that a writer's next request does not queue behind all of them.
const WOKEN_AT_ONCE: usize = 32;

/// A topic, and a partition's number divided by 64.
type Block = (TopicId, i32);
/// The watches of a block by their address, each with its partitions.
type Watches = BTreeMap<usize, (u64, Arc<Marks>)>;

fn place(of: TopicPartition) -> (Block, u64) {
    ((of.topic, of.partition >> 6), 1 << (of.partition & 63))
}

/// All registrations. The limits on requests and on sessions bound them.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    blocks: DashMap<Block, Watches>,
}

#[derive(Debug)]
struct Marks {
    changed: Mutex<BTreeSet<TopicPartition>>,
    notify: Notify,
    runtime: Option<Handle>,
}

/// The registration of one fetch, or of a session across its fetches. Dropping it removes it.
#[derive(Debug)]
pub(super) struct Watch {
    waiters: Arc<Waiters>,
    blocks: Mutex<BTreeMap<Block, u64>>,
    marks: Arc<Marks>,
}

impl Waiters {
    /// Creates a watch without partitions.
    pub(super) fn watch(self: &Arc<Self>) -> Watch {
        let marks = Marks { changed: Mutex::default(), notify: Notify::new(), runtime: Handle::try_current().ok() };
        Watch { waiters: self.clone(), blocks: Mutex::default(), marks: Arc::new(marks) }
    }

    /// Marks these partitions in their watches, and wakes the fetches.
    pub(super) fn wake(&self, partitions: &[TopicPartition]) {
        let mut woken = Vec::new();
        for partition in partitions {
            let (block, bit) = place(*partition);
            let Some(watches) = self.blocks.get(&block) else { continue };
            for (_, marks) in watches.values().filter(|(bits, _)| bits & bit != 0) {
                let mut changed = marks.changed.lock();
                // The first mark's notification covers the later ones.
                woken.extend(changed.is_empty().then(|| marks.clone()));
                changed.insert(*partition);
            }
        }
        let notify = |all: &[Arc<Marks>]| all.iter().for_each(|marks| marks.notify.notify_one());
        let Some(runtime) = woken.get(WOKEN_AT_ONCE).and_then(|it| it.runtime.clone()) else { return notify(&woken) };
        runtime.spawn(async move {
            for step in woken.chunks(WOKEN_AT_ONCE) {
                notify(step);
                tokio::task::yield_now().await;
            }
        });
    }

    /// Returns the number of watched partitions over all watches.
    #[cfg(test)]
    pub(super) fn count(&self) -> usize {
        let count = |watches: &Watches| watches.values().map(|(bits, _)| bits.count_ones() as usize).sum::<usize>();
        self.blocks.iter().map(|watches| count(&watches)).sum()
    }
}

impl Watch {
    pub(super) fn add(&self, partitions: impl Iterator<Item = TopicPartition>) {
        let (mut blocks, mut places) = (self.blocks.lock(), partitions.map(place).peekable());
        while let Some((block, mut added)) = places.next() {
            while let Some((_, bit)) = places.next_if(|(next, _)| *next == block) {
                added |= bit;
            }
            let bits = blocks.entry(block).or_default();
            if added & !*bits != 0 {
                *bits |= added;
                self.register(block, *bits);
            }
        }
    }

    pub(super) fn remove(&self, partition: TopicPartition) {
        let (block, bit) = place(partition);
        if let Some(bits) = self.blocks.lock().get_mut(&block) {
            *bits &= !bit;
            self.register(block, *bits);
        }
    }

    pub(super) fn contains(&self, partition: TopicPartition) -> bool {
        let (block, bit) = place(partition);
        self.blocks.lock().get(&block).is_some_and(|bits| bits & bit != 0)
    }

    /// Returns how many blocks it has ever watched.
    pub(super) fn blocks(&self) -> usize {
        self.blocks.lock().len()
    }

    fn register(&self, block: Block, bits: u64) {
        let address = Arc::as_ptr(&self.marks).addr();
        match self.waiters.blocks.entry(block) {
            entry if bits != 0 => drop(entry.or_default().insert(address, (bits, self.marks.clone()))),
            Entry::Occupied(mut watches) => {
                watches.get_mut().remove(&address);
                if watches.get().is_empty() {
                    watches.remove();
                }
            }
            Entry::Vacant(_) => {}
        }
    }

    /// Takes the marks, in ascending order. Their changes are visible to any later read.
    pub(super) fn take(&self) -> Vec<TopicPartition> {
        std::mem::take(&mut *self.marks.changed.lock()).into_iter().collect()
    }

    /// Pins the visible index. Also returns, sorted, at least the watched partitions that have changed up to it.
    pub(super) fn pin(&self, segments: &Segments) -> (Pin, Vec<TopicPartition>) {
        let (mut changed, pin) = (self.take(), segments.pin());
        // In this order, because apply marks a partition before it counts as announced. These marks stay: they may be
        // from beyond the pin.
        segments.changes().add_unannounced_to(&mut changed);
        changed.extend(self.marks.changed.lock().iter());
        changed.sort_unstable();
        changed.dedup();
        (pin, changed)
    }

    /// Waits for a mark. It may return without one.
    pub(super) async fn woken(&self) {
        self.marks.notify.notified().await;
    }

    /// Passes a wake-up on to another fetch of the same session.
    pub(super) fn wake_next(&self) {
        self.marks.notify.notify_one();
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        std::mem::take(self.blocks.get_mut()).into_keys().for_each(|block| self.register(block, 0));
    }
}
