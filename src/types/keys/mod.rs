//! Deduplication keys: extracts them from a batch, and removes duplicate records from it.
//!
//! A key is the 128-bit SipHash-2-4 of the value of the topic's deduplication header, keyed with the topic id and the
//! header's name. Values may be long and the limits count keys, so the values themselves are not stored.
//!
//! A collision would lose a record. For 10¹² records against 10⁶ stored keys, its probability is 3·10⁻²¹. An attacker
//! who controls part of a value cannot force one without the topic id, which is 122 random bits. Only clients of the
//! cluster learn that id, and they could write the colliding value directly. A cryptographic hash would need no secret,
//! but takes four times as long. Including the header's name keeps old and new keys apart when a topic changes its
//! header.
//!
//! The node that receives a batch extracts its keys once. They are stored beside the batch in the entry, so apply never
//! decompresses records.

use std::hash::{BuildHasherDefault, Hasher};

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use siphasher::sip128::SipHasher24;

use super::codec::{packed_like, unpacked_whole};
pub use super::records::KeysFault;
use super::records::Walk;
use super::{RecordBatch, TopicId};

/// Bytes of a key.
pub const KEY_BYTES: usize = 16;

/// The limit on keys per partition, about 50 MB. Beyond it, the oldest keys are evicted before their window has passed.
/// Replicas with different limits would diverge.
pub const DEDUPE_KEYS_PER_PARTITION_MAX: usize = if cfg!(test) { 40 } else { 1_000_000 };

/// The limit on keys in all partitions, about 200 MB. Each deduplicated partition gets an equal share, and evicts its
/// oldest keys beyond that.
pub const DEDUPE_KEYS_MAX: usize = if cfg!(test) { 120 } else { 4_000_000 };

/// The hash of the value of a record's deduplication header.
pub type Key = [u8; KEY_BYTES];

/// Marks a record without a key. No value hashes to it.
pub const NO_KEY: Key = [0; KEY_BYTES];

/// An unordered set of keys.
#[expect(
    clippy::disallowed_types,
    reason = "keys only go from one such set to the next, so no order is seen; many times as fast as a BTreeSet"
)]
pub type KeySet = std::collections::HashSet<Key, BuildHasherDefault<KeyHasher>>;

/// A hasher that passes a key's first bytes through, because a key is already a hash.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeyHasher(u64);

impl Hasher for KeyHasher {
    fn write(&mut self, bytes: &[u8]) {
        if let Some(first) = bytes.first_chunk() {
            self.0 = u64::from_le_bytes(*first);
        }
    }

    /// Ignores the length prefix, which is the same for all keys.
    fn write_usize(&mut self, _len: usize) {}

    fn finish(&self) -> u64 {
        self.0
    }
}

/// Hashes the values of one header of one topic.
#[derive(Clone, Copy, Debug)]
struct Header(SipHasher24);

impl Header {
    fn new(topic: TopicId, name: &str) -> Self {
        let of_topic = SipHasher24::new_with_key(&topic.0);
        Self(SipHasher24::new_with_key(&of_topic.hash(name.as_bytes()).as_bytes()))
    }

    fn key_of(&self, value: &[u8]) -> Key {
        let mut key = self.0.hash(value).as_bytes();
        if key == NO_KEY {
            key[KEY_BYTES - 1] = 1;
        }
        key
    }
}

/// Returns the key for a header value.
#[cfg(test)]
pub fn key_of(topic: TopicId, header: &str, value: &[u8]) -> Key {
    Header::new(topic, header).key_of(value)
}

/// The keys of a batch's records, by offset delta.
#[derive(Clone, PartialEq, Eq)]
pub struct Keys(Bytes);

impl Keys {
    /// Takes one key for each record, or [`NO_KEY`] for a record without one.
    pub fn new(keys: &[Key]) -> Self {
        Self(keys.concat().into())
    }

    /// Returns the number of records.
    pub fn len(&self) -> usize {
        self.0.len() / KEY_BYTES
    }

    /// Returns the size of the keys in an entry.
    pub fn size_bytes(&self) -> usize {
        self.0.len()
    }

    /// Returns the key of one record, if it has one.
    pub fn get(&self, delta: usize) -> Option<Key> {
        self.0.as_chunks::<KEY_BYTES>().0.get(delta).copied().filter(|key| *key != NO_KEY)
    }

    /// Returns the key of every record.
    pub fn iter(&self) -> impl Iterator<Item = Option<Key>> {
        let keys = self.0.as_chunks::<KEY_BYTES>().0.iter();
        keys.map(|key| Some(*key).filter(|key| *key != NO_KEY))
    }
}

impl std::fmt::Debug for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} keys", self.len())
    }
}

impl Serialize for Keys {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Keys {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&'de [u8]>::deserialize(deserializer).map(|bytes| Self(Bytes::copy_from_slice(bytes)))
    }
}

/// The deduplication data that an entry stores for one batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchKeys {
    /// The keys of the batch as it was sent, one for each offset.
    pub keys: Keys,
    /// Set if records were dropped from it.
    pub cut: Option<CutBatch>,
}

/// Describes the records that were dropped from a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CutBatch {
    /// Offset deltas of the records that are duplicates, ascending.
    pub dropped: Vec<u32>,
    /// CRC of the batch as it was sent, to recognise a retry.
    pub sent_crc: u32,
    /// Its greatest timestamp as it was sent.
    pub sent_max_timestamp: i64,
}

impl BatchKeys {
    /// Returns the keys of a batch from which nothing was dropped.
    pub fn whole(keys: Keys) -> Self {
        Self { keys, cut: None }
    }

    /// Returns the offset deltas of the dropped records.
    pub fn dropped(&self) -> &[u32] {
        self.cut.as_ref().map_or(&[], |cut| &cut.dropped)
    }

    /// Returns the offset delta and key of every record that is stored and has a key.
    pub fn kept(&self) -> impl Iterator<Item = (u32, Key)> {
        let mut dropped = self.dropped().iter().peekable();
        (0u32..).zip(self.keys.iter()).filter_map(move |(delta, key)| match dropped.next_if_eq(&&delta) {
            Some(_) => None,
            None => key.map(|key| (delta, key)),
        })
    }
}

/// The keys of a produced batch, with the work that can be done before the leader sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct SentKeys {
    /// By offset delta.
    pub keys: Keys,
    /// Offset deltas of the records whose key occurs earlier in the same batch, ascending.
    pub repeats: Vec<u32>,
    /// The offset deltas that looked like duplicates on arrival, and the batch without those records. If the leader
    /// drops the same records, it uses this batch and need not compress anything itself.
    pub prepared: Option<(Vec<u32>, RecordBatch)>,
}

impl SentKeys {
    /// Extracts the keys of a batch. Returns `None` if no record has the header.
    ///
    /// A null or empty header gives no key. If there are several, the last one counts (Kafka's `Headers.lastHeader`).
    ///
    /// # Errors
    /// If the records cannot be read, or exceed `records_max` or `bytes_max`.
    pub fn of(
        batch: &RecordBatch,
        (topic, header): (TopicId, &str),
        records_max: usize,
        bytes_max: usize,
    ) -> Result<Option<Self>, KeysFault> {
        let count = usize::try_from(batch.record_count()).map_err(|_| KeysFault::Malformed)?;
        if count > records_max {
            return Err(KeysFault::TooLarge);
        }
        let records = unpacked_whole(batch, bytes_max).map_err(|_| KeysFault::Malformed)?.ok_or(KeysFault::TooLarge)?;
        let mut rest = Walk(&records);
        let (named, mut keys) = (Header::new(topic, header), Vec::with_capacity(count));
        for expected in 0..count {
            let record = rest.record().ok_or(KeysFault::Malformed)?;
            if record.offset_delta != expected as i64 {
                return Err(KeysFault::Malformed);
            }
            let value = record.header(header).ok_or(KeysFault::Malformed)?;
            keys.push(value.filter(|value| !value.is_empty()).map_or(NO_KEY, |value| named.key_of(value)));
        }
        if !rest.0.is_empty() {
            return Err(KeysFault::Malformed);
        }
        if keys.iter().all(|key| *key == NO_KEY) {
            return Ok(None);
        }
        Ok(Some(Self { repeats: repeats(&keys), keys: Keys::new(&keys), prepared: None }))
    }
}

/// Returns the positions of keys that occurred earlier in `keys`. It sorts one integer per key, with a prefix of the
/// key in the high bits and its position in the low bits, and compares whole keys only where the prefixes are equal.
fn repeats(keys: &[Key]) -> Vec<u32> {
    let places = keys.len().next_power_of_two() as u64 - 1;
    let prefix = |key: &Key| {
        let mut raw = [0; 8];
        raw.copy_from_slice(&key[..8]);
        u64::from_le_bytes(raw) & !places
    };
    let named = (0u64..).zip(keys).filter(|(_, key)| **key != NO_KEY);
    let mut sorted: Vec<u64> = named.map(|(at, key)| prefix(key) | at).collect();
    sorted.sort_unstable();
    let mut again = Vec::new();
    for equal in sorted.chunk_by(|one, other| one & !places == other & !places).filter(|equal| equal.len() > 1) {
        let mut seen: Vec<Key> = Vec::with_capacity(1);
        for place in equal {
            let at = (place & places) as u32;
            let key = keys[at as usize];
            if seen.contains(&key) { again.push(at) } else { seen.push(key) }
        }
    }
    again.sort_unstable();
    again
}

/// Returns the batch without the records at these ascending offset deltas. Sequences, last offset delta and codec stay
/// the same, and the greatest timestamp is that of the remaining records. If none remain, returns only the original
/// header.
///
/// # Errors
/// If the records cannot be read or exceed `bytes_max`.
pub fn without(batch: &RecordBatch, dropped: &[u32], bytes_max: usize) -> Result<RecordBatch, KeysFault> {
    if dropped.len() as i64 >= i64::from(batch.record_count()) {
        return Ok(batch.header_as_sent(batch.crc(), batch.max_timestamp()));
    }
    let records = unpacked_whole(batch, bytes_max).map_err(|_| KeysFault::Malformed)?.ok_or(KeysFault::TooLarge)?;
    let mut rest = Walk(&records);
    let (mut kept, mut count, mut greatest) = (Vec::with_capacity(records.len()), 0, i64::MIN);
    let mut dropped = dropped.iter().peekable();
    for delta in 0..batch.record_count() as u32 {
        let before = rest.0;
        let record = rest.record().ok_or(KeysFault::Malformed)?;
        if dropped.next_if_eq(&&delta).is_some() {
            continue;
        }
        kept.extend_from_slice(&before[..before.len() - rest.0.len()]);
        count += 1;
        greatest = greatest.max(batch.base_timestamp().wrapping_add(record.timestamp_delta));
    }
    let compressed = packed_like(batch, &kept).map_err(|_| KeysFault::Malformed)?;
    Ok(batch.with_records(count, greatest, &compressed))
}

#[cfg(test)]
pub mod sample;
#[cfg(test)]
mod tests;
