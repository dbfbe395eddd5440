//! Limits the memory of all fetch responses together, from before a fetch reads until its response is written.
//!
//! A fetch never waits for memory. When memory is short it reads less, but always at least one batch.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The memory budget of all fetch responses.
#[derive(Debug)]
pub(super) struct Memory {
    pub max: AtomicUsize,
    used: AtomicUsize,
}

/// One response's share of the memory budget. Dropping it releases the share.
#[derive(Debug)]
pub struct Share {
    memory: Arc<Memory>,
    bytes: usize,
}

impl Memory {
    pub(super) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { max: max.into(), used: AtomicUsize::new(0) })
    }

    /// Reserves as much of `wanted` as is left, possibly nothing.
    pub(super) fn take(self: &Arc<Self>, wanted: usize) -> Share {
        let mut bytes = 0;
        let _ = self.used.try_update(Ordering::Relaxed, Ordering::Relaxed, |used| {
            bytes = wanted.min(self.max.load(Ordering::Relaxed).saturating_sub(used));
            Some(used + bytes)
        });
        Share { memory: Arc::clone(self), bytes }
    }

    #[cfg(test)]
    pub(super) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }
}

impl Share {
    /// Returns the size of the share.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Resizes the share to the bytes that were read. That is less than was reserved, or more for one oversized batch.
    pub(super) fn settle(&mut self, bytes: usize) {
        let used = &self.memory.used;
        if bytes < self.bytes {
            used.fetch_sub(self.bytes - bytes, Ordering::Relaxed);
        } else {
            used.fetch_add(bytes - self.bytes, Ordering::Relaxed);
        }
        self.bytes = bytes;
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.memory.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
