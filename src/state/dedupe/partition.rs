//! The deduplication keys of one partition: a queue in storage order, and an index derived from it.

use serde::{Deserialize, Serialize};

use super::index::{Index, Places};
use super::queue::{Queue, Remembered};
use crate::types::keys::KEY_BYTES;
use crate::types::{Key, Offset};

/// The deduplication keys of one partition. Clones share unchanged data.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(into = "Stored", from = "Stored")]
pub struct PartitionKeys {
    /// Oldest first. Offsets and times never decrease.
    queue: Queue,
    /// The place of the first key in the queue, counted from when the index was built.
    first: u32,
    /// Maps each key in the queue to its place.
    index: Index,
    /// The latest time at which something was stored.
    newest_ms: i64,
    /// DeleteRecords has removed the records below this offset.
    floor: i64,
}

impl PartialEq for PartitionKeys {
    fn eq(&self, other: &Self) -> bool {
        // The index is derived from the queue.
        (self.newest_ms, self.floor) == (other.newest_ms, other.floor) && self.queue == other.queue
    }
}

impl PartitionKeys {
    /// Returns the number of keys, including expired ones that are not evicted yet.
    pub fn len(&self) -> usize {
        self.queue.len()
    }

    /// Returns a copy without the index. It can be serialized but not searched.
    pub(super) fn cut(&self) -> Self {
        Self { queue: self.queue.clone(), index: Index::default(), ..*self }
    }

    fn places(&self) -> Places {
        Places { first: self.first, count: self.queue.len() }
    }

    /// Returns the offset of the last record with this key.
    fn offset_of(&self, key: &Key) -> Option<i64> {
        let places = self.places();
        let found = self.index.places(key).filter_map(|place| self.queue.get(places.position(place)?));
        found.filter(|one| one.key == *key).map(|one| one.offset).max()
    }

    /// Adds the keys of a batch that was stored at `base`, and returns their number.
    pub(super) fn remember(&mut self, now_ms: i64, base: Offset, kept: impl Iterator<Item = (u32, Key)>) -> usize {
        self.newest_ms = self.newest_ms.max(now_ms);
        let before = self.queue.len();
        let mut last = self.queue.back().map_or(i64::MIN, |last| last.offset);
        let mut new = Vec::with_capacity(kept.size_hint().1.unwrap_or(0));
        for (delta, key) in kept {
            let offset = base.0 + i64::from(delta);
            assert!(last < offset, "offsets go up");
            last = offset;
            new.push(Remembered { key, offset, at_ms: self.newest_ms });
        }
        self.queue.push_all(&new);
        let (place, places) = (self.first.wrapping_add(before as u32), self.places());
        self.index.insert_all(new.iter().map(|one| one.key), place, places);
        self.queue.len() - before
    }

    /// Evicts up to `most` of the oldest keys, while they are expired or there are more than `keys_max`. Returns how
    /// many of them had not expired.
    pub(super) fn forget(&mut self, window_ms: i64, keys_max: usize, most: usize) -> u64 {
        let since = self.newest_ms.saturating_sub(window_ms);
        let (mut early, mut gone) = (0, 0);
        while gone < most
            && let Some(oldest) = self.queue.front().copied()
        {
            let passed = oldest.at_ms < since || oldest.offset < self.floor;
            if !passed && self.queue.len() <= keys_max {
                break;
            }
            self.queue.pop_front();
            self.first = self.first.wrapping_add(1);
            early += u64::from(!passed);
            gone += 1;
        }
        if self.queue.is_empty() {
            self.index = Index::default();
        }
        early
    }

    /// Expires the keys of all records below `to`.
    pub(super) fn raise_floor(&mut self, to: Offset) {
        self.floor = self.floor.max(to.0);
    }

    /// Returns the first offset whose key has not expired.
    fn live_from(&self, since_ms: i64) -> i64 {
        // It is usually the first one, because every write evicts expired keys.
        let is_first = self.queue.front().is_some_and(|oldest| oldest.at_ms >= since_ms);
        let first = if is_first { 0 } else { self.queue.partition_point(|one| one.at_ms < since_ms) };
        self.queue.get(first).map_or(i64::MAX, |first| first.offset).max(self.floor)
    }
}

/// The live keys of a partition at one point in time.
#[derive(Clone, Copy, Debug)]
pub struct Window<'a> {
    keys: Option<&'a PartitionKeys>,
    live_from: i64,
}

impl<'a> Window<'a> {
    pub(super) fn new(keys: Option<&'a PartitionKeys>, now_ms: i64, window_ms: i64) -> Self {
        let live_from = keys.map_or(i64::MAX, |keys| {
            let now_ms = now_ms.max(keys.newest_ms);
            keys.live_from(now_ms.saturating_sub(window_ms))
        });
        Self { keys, live_from }
    }

    /// Returns the offset of the record with this key.
    pub fn find(&self, key: &Key) -> Option<Offset> {
        self.keys?.offset_of(key).filter(|offset| *offset >= self.live_from).map(Offset)
    }

    /// Prefetches index slots. Call it before calling [`Window::find`] for many keys.
    pub fn warm(&self, keys: impl Iterator<Item = Key>) {
        if let Some(of) = self.keys {
            of.index.warm(keys);
        }
    }

    /// Returns the time at which the record at `offset` was stored.
    pub fn time_of(&self, offset: Offset) -> Option<i64> {
        let queue = &self.keys?.queue;
        let found = queue.get(queue.partition_point(|one| one.offset < offset.0))?;
        (found.offset == offset.0).then_some(found.at_ms)
    }
}

/// The checkpoint form of [`PartitionKeys`].
#[derive(Serialize, Deserialize)]
struct Stored {
    newest_ms: i64,
    floor: i64,
    queue: Packed,
}

/// The queue as bytes: key, offset and time of each record, little-endian. Serializing each field is ten times slower.
struct Packed(Vec<u8>);

/// Bytes of one key in a checkpoint.
pub(super) const PACKED_BYTES: usize = KEY_BYTES + 16;

impl Serialize for Packed {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Packed {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&'de [u8]>::deserialize(deserializer).map(|bytes| Self(bytes.to_vec()))
    }
}

impl From<PartitionKeys> for Stored {
    fn from(keys: PartitionKeys) -> Self {
        let mut packed = Vec::with_capacity(keys.queue.len() * PACKED_BYTES);
        for one in keys.queue.iter() {
            packed.extend(one.key);
            packed.extend(one.offset.to_le_bytes());
            packed.extend(one.at_ms.to_le_bytes());
        }
        Self { newest_ms: keys.newest_ms, floor: keys.floor, queue: Packed(packed) }
    }
}

impl From<Stored> for PartitionKeys {
    fn from(stored: Stored) -> Self {
        let number = |bytes: &[u8]| {
            let mut raw = [0; 8];
            raw.copy_from_slice(bytes);
            i64::from_le_bytes(raw)
        };
        let mut keys = Self { newest_ms: stored.newest_ms, floor: stored.floor, ..Self::default() };
        for one in stored.queue.0.as_chunks::<PACKED_BYTES>().0 {
            let mut key = [0; KEY_BYTES];
            key.copy_from_slice(&one[..KEY_BYTES]);
            let (offset, at_ms) = (number(&one[KEY_BYTES..KEY_BYTES + 8]), number(&one[KEY_BYTES + 8..]));
            keys.queue.push_all(&[Remembered { key, offset, at_ms }]);
        }
        let places = keys.places();
        keys.index.insert_all(keys.queue.iter().map(|one| one.key), 0, places);
        keys
    }
}
