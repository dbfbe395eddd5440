//! The receipts of atomic writes: the result of each request with an idempotency key, so that a retry writes nothing.
//!
//! A receipt lasts until the time that its entry names. Beyond [`BYTES_MAX`] the oldest go earlier, but none before
//! [`KEPT_MS_MIN`]. Replicas with other limits would diverge.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::state::command::atomic::{AtomicResult, RequestId, Written};
use crate::state::ordered::ordered;
use crate::types::LogIndex;

/// The memory for all receipts. The last one that is added may exceed it.
pub(super) const BYTES_MAX: usize = if cfg!(test) { 8 << 10 } else { 128 << 20 };
/// The age below which no receipt is evicted.
pub(super) const KEPT_MS_MIN: i64 = 60_000;
/// The estimated memory of a receipt, without its encoded result.
const OVERHEAD_BYTES: usize = 180;
/// The expired receipts that a new one removes. More than one, so that a backlog shrinks under load.
const EXPIRED_PER_WRITE: usize = 8;
/// The expired receipts that an entry for that purpose removes.
const EXPIRED_PER_ENTRY: usize = 10_000;

type Key = [u8; 16];

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Receipt {
    body: [u8; 16],
    index: LogIndex,
    created_ms: i64,
    expires_ms: i64,
    /// The partition counts and batches of a [`Written`] in postcard, which takes a tenth of the memory.
    result: Box<[u8]>,
}

impl Receipt {
    fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.result.len()
    }

    fn may_go(&self, present_ms: i64) -> bool {
        self.expires_ms <= present_ms || present_ms.saturating_sub(self.created_ms) >= KEPT_MS_MIN
    }
}

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Receipts {
    #[serde(deserialize_with = "ordered")]
    by_key: OrdMap<Key, Arc<Receipt>>,
    /// The receipts that were removed before they expired, since the cluster began.
    evicted: u64,
    /// These two are recomputed when a checkpoint is loaded.
    #[serde(skip)]
    by_age: OrdMap<LogIndex, Key>,
    #[serde(skip)]
    bytes: usize,
}

impl Receipts {
    /// Returns the result for a request whose key has a receipt.
    pub fn find(&self, id: &RequestId, present_ms: i64) -> Option<AtomicResult> {
        let receipt = self.by_key.get(&id.key).filter(|receipt| receipt.expires_ms > present_ms)?;
        if receipt.body != id.body {
            return Some(AtomicResult::KeyReused);
        }
        let (partition_counts, batches) = postcard::from_bytes(&receipt.result).unwrap_or_default();
        Some(AtomicResult::Replayed(Written { index: receipt.index, partition_counts, batches }))
    }

    /// Returns whether there is no room for another receipt, because those that would have to go are too young.
    pub fn is_full(&self, present_ms: i64) -> bool {
        let mut bytes = self.bytes;
        for receipt in self.oldest_first().map(|(_, receipt)| receipt) {
            if bytes < BYTES_MAX || !receipt.may_go(present_ms) {
                break;
            }
            bytes -= receipt.bytes();
        }
        bytes >= BYTES_MAX
    }

    /// Returns the time by which about `count_max` of the expired receipts have expired, and whether there are more.
    pub fn next_expiry(&self, present_ms: i64, count_max: usize) -> Option<(i64, bool)> {
        let mut expired = self.oldest_first().map(|(_, it)| it.expires_ms).take_while(|at_ms| *at_ms <= present_ms);
        Some((expired.by_ref().take(count_max).max()?, expired.next().is_some()))
    }

    /// Returns the number of receipts, their estimated memory, and how many were ever evicted early.
    pub fn usage(&self) -> (usize, usize, u64) {
        (self.by_key.len(), self.bytes, self.evicted)
    }

    fn oldest_first(&self) -> impl Iterator<Item = (Key, &Receipt)> {
        self.by_age.values().filter_map(|key| Some((*key, &**self.by_key.get(key)?)))
    }

    fn oldest(&self) -> Option<(Key, i64)> {
        self.oldest_first().next().map(|(key, receipt)| (key, receipt.expires_ms))
    }

    /// Adds a receipt, in place of an expired one with its key. The caller has checked [`Self::is_full`].
    pub(super) fn add(&mut self, id: RequestId, written: &Written, present_ms: i64, expires_ms: i64) {
        self.remove(&id.key);
        self.remove_expired(present_ms, EXPIRED_PER_WRITE);
        while let Some((key, oldest_expires_ms)) = self.oldest().filter(|_| self.bytes >= BYTES_MAX) {
            self.evicted += u64::from(oldest_expires_ms > present_ms);
            self.remove(&key);
        }
        let result = postcard::to_vec(&(&written.partition_counts, &written.batches));
        let result = result.expect("numbers can be encoded into memory").into();
        let receipt = Receipt { body: id.body, index: written.index, created_ms: present_ms, expires_ms, result };
        self.bytes += receipt.bytes();
        self.by_age.insert(receipt.index, id.key);
        self.by_key.insert(id.key, Arc::new(receipt));
    }

    pub(in crate::state) fn apply_expire(&mut self, present_ms: i64) {
        self.remove_expired(present_ms, EXPIRED_PER_ENTRY);
    }

    fn remove_expired(&mut self, present_ms: i64, count_max: usize) {
        for _ in 0..count_max {
            let Some((key, _)) = self.oldest().filter(|(_, expires_ms)| *expires_ms <= present_ms) else { return };
            self.remove(&key);
        }
    }

    fn remove(&mut self, key: &Key) {
        if let Some(receipt) = self.by_key.remove(key) {
            self.by_age.remove(&receipt.index);
            self.bytes -= receipt.bytes();
        }
    }

    /// Recomputes what a checkpoint leaves out.
    pub(in crate::state) fn index(&mut self) {
        self.by_age = self.by_key.iter().map(|(key, receipt)| (receipt.index, *key)).collect();
        self.bytes = self.by_key.values().map(|receipt| receipt.bytes()).sum();
    }
}
