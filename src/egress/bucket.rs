//! The token bucket of all large responses. Connections take turns in the order in which they ask.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A turn has a millisecond's bytes, and at least so many, because each costs a timer and a system call.
const TURN_BYTES_MIN: usize = 8 << 10;
/// Unused time is made up for up to this length, because timers fire late.
const CREDIT_MAX: Duration = Duration::from_millis(4);
/// The longest wait for a turn, if very many readers share a low rate. A client must not take its connection for dead.
const WAIT_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Bucket {
    /// Bytes per second, or 0 while the bucket is off.
    rate: AtomicU64,
    /// When the last turn ends.
    next: Mutex<Option<Instant>>,
}

impl Bucket {
    pub fn rate(&self) -> Option<u64> {
        Some(self.rate.load(Relaxed)).filter(|rate| *rate > 0)
    }

    /// Sets the rate. If `from` lies ahead, no turn begins before it.
    pub fn set_rate(&self, rate: Option<u64>, from: Instant) {
        self.rate.store(rate.map_or(0, |rate| rate.max(1)), Relaxed);
        let mut next = self.next.lock();
        *next = rate.and((*next).max(from.checked_sub(CREDIT_MAX)));
    }

    /// Reserves a turn for at most `wanted` bytes. Returns its start and its bytes, or None if the bucket is off.
    pub fn reserve(&self, wanted: usize, now: Instant) -> Option<(Instant, usize)> {
        let rate = self.rate()?;
        let bytes = wanted.min(TURN_BYTES_MIN.max(rate as usize / 1_000));
        let mut next = self.next.lock();
        let start = (*next).max(now.checked_sub(CREDIT_MAX)).unwrap_or(now).min(now + WAIT_MAX);
        *next = Some(start + Duration::from_secs_f64(bytes as f64 / rate as f64));
        Some((start, bytes))
    }

    /// Returns whether the bucket has used up its credit lately, and so holds responses back.
    pub fn has_delayed(&self, now: Instant) -> bool {
        self.next.lock().is_some_and(|next| next + CREDIT_MAX > now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn turns_follow_each_other_at_the_rate_and_idle_time_earns_little_credit() {
        let (bucket, now) = (Bucket::default(), Instant::now());
        assert_eq!(bucket.reserve(1 << 20, now), None);
        bucket.set_rate(Some(100_000_000), now);
        let later = now + Duration::from_secs(9);
        assert!(!bucket.has_delayed(later));
        for turn in 0..10 {
            let start = later - CREDIT_MAX + Duration::from_millis(turn);
            assert_eq!(bucket.reserve(1 << 20, later), Some((start, 100_000)));
        }
        assert!(bucket.has_delayed(later));
        assert_eq!(bucket.reserve(7, later).map(|(_, bytes)| bytes), Some(7));
    }
}
