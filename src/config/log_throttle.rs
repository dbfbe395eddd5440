//! Limits a warning that clients can trigger at will to one per second, and counts the suppressed ones.
//!
//! Without this, a client that reconnects in a loop would fill the disk with log lines.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use crate::config::limits::WARNING_INTERVAL_MS;

static START: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The throttle for one kind of warning.
#[derive(Debug)]
pub struct LogThrottle {
    /// When the next warning may be logged, in milliseconds since [`START`].
    next_ms: AtomicU64,
    left_out: AtomicU64,
}

impl LogThrottle {
    pub const fn new() -> Self {
        Self { next_ms: AtomicU64::new(0), left_out: AtomicU64::new(0) }
    }

    /// Returns the number of warnings suppressed since the last one, or None if this one is suppressed too.
    pub fn allow(&self) -> Option<u64> {
        self.allow_at(u64::try_from(START.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    fn allow_at(&self, now_ms: u64) -> Option<u64> {
        let next = self.next_ms.load(Ordering::Relaxed);
        let mine = now_ms >= next
            && self
                .next_ms
                .compare_exchange(next, now_ms + WARNING_INTERVAL_MS, Ordering::Relaxed, Ordering::Relaxed)
                .is_ok();
        if mine {
            Some(self.left_out.swap(0, Ordering::Relaxed))
        } else {
            self.left_out.fetch_add(1, Ordering::Relaxed);
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_throttle_allows_one_message_per_interval_and_counts_the_rest() {
        let throttle = LogThrottle::new();
        let at: Vec<_> = [0, 1, 999, 1_000, 1_001, 5_000, 5_001, 6_000].map(|now_ms| throttle.allow_at(now_ms)).into();
        assert_eq!(at, [Some(0), None, None, Some(2), None, Some(1), None, Some(1)]);
    }
}
