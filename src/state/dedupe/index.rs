//! A hash index from a key to its place in the queue. It is sized for a million keys, at one cache miss per lookup.
//!
//! A slot holds 32 bits of the key and the key's place in the queue, which holds the whole key. A full partition
//! therefore takes about 16 MB, and a lookup of an absent key rarely reads the queue. A slot can be stale, so the
//! caller must check the place and compare the keys.
//!
//! The index uses linear hashing: buckets are added one at a time, and each new one takes its keys from one older
//! bucket, so a split never rehashes more than one bucket. Memory latency is the main cost, so the slots of many keys
//! are prefetched together. Keys are already hashes: their low bits select the bucket and the next bits the slot. Keys
//! that are crafted to collide only make their one bucket grow.
//!
//! Lookup results do not depend on the order of the slots, and the index is never stored.

use std::sync::Arc;

use crate::types::Key;

/// The average number of keys in a bucket. That is about 8 KB, which is cheap to allocate.
const BUCKET_KEYS: usize = if cfg!(test) { 48 } else { 512 };
const BUCKET_SLOTS_MIN: usize = 8;

/// The number of slots that are prefetched together. More would evict each other from the CPU caches.
pub const FETCHED: usize = 256;

/// A key's hash in the upper half and its place in the lower half, or [`FREE`].
type Slot = u64;
const FREE: Slot = 0;

/// Set in every hash, so that an occupied slot never equals [`FREE`].
const HASH_NEVER_0: u32 = 1 << 31;
/// The hash bits below this one select the bucket. They are enough for 4096 buckets.
const WITHIN_BUCKET_FROM: u32 = 12;

/// The range of places that the queue holds. A place is a wrapping counter of the keys ever added.
#[derive(Clone, Copy, Debug)]
pub struct Places {
    /// The place of the oldest key.
    pub first: u32,
    /// The number of keys.
    pub count: usize,
}

impl Places {
    /// Returns the position of `place` in the queue, or `None` if it has been removed.
    pub fn position(self, place: u32) -> Option<usize> {
        Some(place.wrapping_sub(self.first) as usize).filter(|at| *at < self.count)
    }
}

/// Maps keys to their places in the queue.
#[derive(Clone, Debug, Default)]
pub struct Index {
    /// Clones share the buckets until one of them changes.
    buckets: Arc<Vec<Bucket>>,
}

#[derive(Clone, Debug, Default)]
struct Bucket {
    /// Open addressing. The length is zero or a power of two, and at most three quarters of the slots are taken.
    slots: Vec<Slot>,
    taken: usize,
}

fn hash(key: &Key) -> u32 {
    u32::from_le_bytes([key[0], key[1], key[2], key[3]]) | HASH_NEVER_0
}

fn hash_of(slot: Slot) -> u32 {
    (slot >> 32) as u32
}

fn place_of(slot: Slot) -> u32 {
    slot as u32
}

/// Returns where probing for a hash starts in its bucket. The caller masks the result.
fn home(hash: u32) -> usize {
    (hash >> WITHIN_BUCKET_FROM) as usize
}

/// Returns the bucket of a hash, given `count` buckets.
fn bucket_of(hash: u32, count: usize) -> usize {
    let (hash, mask) = (hash as usize, count.next_power_of_two() - 1);
    let at = hash & mask;
    if at < count { at } else { at & (mask >> 1) }
}

impl Index {
    /// Returns the candidate places of a key. They can include hash collisions and stale places.
    pub fn places(&self, key: &Key) -> impl Iterator<Item = u32> {
        let hash = hash(key);
        let slots = match self.buckets.len() {
            0 => &[][..],
            count => &self.buckets[bucket_of(hash, count)].slots,
        };
        let mask = slots.len().wrapping_sub(1);
        let ahead = (0..slots.len()).map(move |ahead| slots[(home(hash) + ahead) & mask]);
        ahead.take_while(|slot| *slot != FREE).filter(move |slot| hash_of(*slot) == hash).map(place_of)
    }

    /// Prefetches the slots of at most [`FETCHED`] keys, before they are looked up.
    pub fn warm(&self, keys: impl Iterator<Item = Key>) {
        if !self.buckets.is_empty() {
            prefetch(&self.buckets, keys);
        }
    }

    /// Adds the keys at the end of `queue`, which have consecutive places from `place` on. Stale slots are reused when
    /// space is needed, so removing a key from the queue needs no work here.
    pub fn insert_all(&mut self, mut new: impl Iterator<Item = Key> + Clone, mut place: u32, queue: Places) {
        let buckets = Arc::make_mut(&mut self.buckets);
        if buckets.is_empty() {
            buckets.push(Bucket::default());
        }
        while queue.count > buckets.len() * BUCKET_KEYS {
            split(buckets, queue);
        }
        let count = buckets.len();
        while new.clone().next().is_some() {
            prefetch(buckets, new.clone().take(FETCHED));
            for key in new.by_ref().take(FETCHED) {
                let hash = hash(&key);
                buckets[bucket_of(hash, count)].insert(Slot::from(hash) << 32 | Slot::from(place), queue);
                place = place.wrapping_add(1);
            }
        }
    }
}

/// Loads the first slot of each key into the cache. Unlike lookups, these loads do not wait for each other.
fn prefetch(buckets: &[Bucket], keys: impl Iterator<Item = Key>) {
    let touched = keys.map(|key| {
        let hash = hash(&key);
        let slots = &buckets[bucket_of(hash, buckets.len())].slots;
        slots.get(home(hash) & slots.len().wrapping_sub(1)).copied().unwrap_or(FREE)
    });
    std::hint::black_box(touched.fold(0, |all, one| all ^ one));
}

/// Adds a bucket by splitting an existing one.
fn split(buckets: &mut Vec<Bucket>, queue: Places) {
    let added = buckets.len();
    let from = bucket_of(added as u32, added);
    let moves = |slot: &Slot| bucket_of(hash_of(*slot), added + 1) == added;
    let new = Bucket::of(buckets[from].in_queue(queue).filter(moves), queue);
    buckets[from] = Bucket::of(buckets[from].in_queue(queue).filter(|slot| !moves(slot)), queue);
    buckets.push(new);
}

/// Stores `slot` in the first free or stale slot from its home on, which must exist. Returns the slot's old value.
fn put(slots: &mut [Slot], slot: Slot, queue: Places) -> Slot {
    let mask = slots.len() - 1;
    let mut at = home(hash_of(slot)) & mask;
    while slots[at] != FREE && queue.position(place_of(slots[at])).is_some() {
        at = (at + 1) & mask;
    }
    std::mem::replace(&mut slots[at], slot)
}

impl Bucket {
    /// Builds a bucket from live slots, with spare capacity.
    fn of(kept: impl Iterator<Item = Slot> + Clone, queue: Places) -> Self {
        let taken = kept.clone().count();
        let mut slots = vec![FREE; slots_for(taken + 1)];
        kept.for_each(|slot| _ = put(&mut slots, slot, queue));
        Self { slots, taken }
    }

    fn in_queue(&self, queue: Places) -> impl Iterator<Item = Slot> + Clone {
        self.slots.iter().copied().filter(move |slot| *slot != FREE && queue.position(place_of(*slot)).is_some())
    }

    fn insert(&mut self, slot: Slot, queue: Places) {
        if (self.taken + 1) * 4 > self.slots.len() * 3 {
            self.rebuild(queue);
        }
        self.taken += usize::from(put(&mut self.slots, slot, queue) == FREE);
    }

    /// Rebuilds the bucket without stale slots. It shrinks only by a factor of 4 or more, so that its size does not
    /// flap.
    fn rebuild(&mut self, queue: Places) {
        let taken = self.in_queue(queue).count();
        let fits = slots_for(taken + 1);
        let size = if fits > self.slots.len() || fits * 4 <= self.slots.len() { fits } else { self.slots.len() };
        let mut slots = vec![FREE; size];
        self.in_queue(queue).for_each(|slot| _ = put(&mut slots, slot, queue));
        *self = Self { slots, taken };
    }
}

/// Returns the number of slots for `keys` keys, with spare capacity.
fn slots_for(keys: usize) -> usize {
    (keys * 8).div_ceil(5).next_power_of_two().max(BUCKET_SLOTS_MIN)
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use proptest::prelude::*;

    use super::*;
    use crate::types::TopicId;
    use crate::types::keys::key_of;

    /// A queue with its index.
    #[derive(Clone, Default)]
    struct Indexed {
        queue: VecDeque<Key>,
        first: u32,
        index: Index,
    }

    impl Indexed {
        fn places(&self) -> Places {
            Places { first: self.first, count: self.queue.len() }
        }

        fn push(&mut self, keys: &[Key]) {
            let place = self.first.wrapping_add(self.queue.len() as u32);
            self.queue.extend(keys);
            self.index.insert_all(keys.iter().copied(), place, self.places());
        }

        fn pop(&mut self, count: usize) {
            let gone = self.queue.drain(..count.min(self.queue.len())).count();
            self.first = self.first.wrapping_add(gone as u32);
        }

        /// Returns every position of a key, according to the index.
        fn find(&self, key: &Key) -> Vec<usize> {
            let at = self.index.places(key).filter_map(|place| self.places().position(place));
            let mut at: Vec<_> = at.filter(|at| self.queue[*at] == *key).collect();
            at.sort_unstable();
            at
        }

        fn slots(&self) -> usize {
            self.index.buckets.iter().map(|bucket| bucket.slots.len()).sum()
        }
    }

    fn key(number: u32) -> Key {
        key_of(TopicId::default(), "id", &number.to_be_bytes())
    }

    /// Returns a key that has the same hash as every other key from this function.
    fn colliding(number: u32) -> Key {
        let mut key = [7; 16];
        key[12..].copy_from_slice(&number.to_be_bytes());
        key
    }

    proptest! {
        #[test]
        fn the_dedupe_index_finds_every_key_at_its_queue_position(
            first in prop::sample::select(vec![0, u32::MAX - 700]),
            steps in prop::collection::vec((prop::collection::vec(0..300u32, 0..60), 0..60usize), 1..60),
        ) {
            let mut now = Indexed { first, ..Indexed::default() };
            let mut copies = Vec::new();
            for (at, (numbers, gone)) in steps.into_iter().enumerate() {
                let keys = numbers.iter().map(|number| if number % 7 == 0 { colliding(*number) } else { key(*number) });
                now.push(&keys.collect::<Vec<_>>());
                now.pop(gone);
                if at % 20 == 0 {
                    copies.push(now.clone());
                }
            }
            copies.push(now);
            for now in copies {
                for key in (0..300).flat_map(|number| [key(number), colliding(number)]) {
                    let stands: Vec<usize> = (0..now.queue.len()).filter(|at| now.queue[*at] == key).collect();
                    prop_assert_eq!(now.find(&key), stands);
                }
            }
        }
    }

    #[test]
    fn the_dedupe_index_stays_bounded_as_old_keys_are_removed() {
        let mut now = Indexed::default();
        for number in 0..200_000 {
            now.push(&[key(number)]);
            now.pop(now.queue.len().saturating_sub(10_000));
        }
        assert!(now.slots() < 40_000, "{} slots for 10,000 keys", now.slots());
    }

    #[test]
    fn dedupe_index_buckets_stay_small_and_lookups_compare_few_keys() {
        let mut now = Indexed::default();
        now.push(&(0..100_000).map(key).collect::<Vec<_>>());
        let largest = now.index.buckets.iter().map(|bucket| bucket.slots.len()).max();
        assert!(largest <= Some(256), "{largest:?}");
        assert!(now.slots() < 300_000, "{} slots", now.slots());
        let compared: usize = (100_000..200_000).map(|number| now.index.places(&key(number)).count()).sum();
        assert!(compared < 1_000, "{compared} of 100,000 that are not there");
    }
}
