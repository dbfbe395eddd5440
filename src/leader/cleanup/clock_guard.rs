//! Guards retention and expiry against forward jumps of the wall clock.
//!
//! The leader's clock decides what expires in the whole cluster, and deletion cannot be undone. So after a large jump,
//! deletion uses the previous time plus the elapsed monotonic time. The new time is trusted only after
//! [`CLOCK_DOUBT_MS`], which gives an operator time to correct it. Kafka has no such guard.

use crate::config::limits::{CLOCK_DOUBT_MS, CLOCK_LEAP_MS};
use crate::types::Now;

/// The wall clock, with recent forward jumps ignored.
#[derive(Debug, Default)]
pub(in crate::leader) struct DeletionTime {
    last: Option<Last>,
}

#[derive(Clone, Copy, Debug)]
struct Last {
    mono_ms: u64,
    /// The time that was returned then.
    wall_ms: i64,
    /// When the jump was first seen (monotonic); `None` while the wall clock is trusted.
    jumped_ms: Option<u64>,
}

impl DeletionTime {
    /// Returns the time to use for deletion, in milliseconds since the Unix epoch.
    pub fn at(&mut self, now: Now) -> i64 {
        let expected = self
            .last
            .map_or(now.wall_ms, |last| last.wall_ms.saturating_add_unsigned(now.mono_ms.saturating_sub(last.mono_ms)));
        let jumped_ms = (now.wall_ms.saturating_sub(expected) > CLOCK_LEAP_MS)
            .then(|| self.last.and_then(|last| last.jumped_ms).unwrap_or(now.mono_ms))
            .filter(|jumped_ms| now.mono_ms.saturating_sub(*jumped_ms) < CLOCK_DOUBT_MS);
        let wall_ms = if jumped_ms.is_some() { expected } else { now.wall_ms };
        self.last = Some(Last { mono_ms: now.mono_ms, wall_ms, jumped_ms });
        wall_ms
    }

    /// Returns how far the wall clock is ahead of that time, if it is.
    pub fn ahead_ms(&mut self, now: Now) -> Option<i64> {
        let ahead_ms = now.wall_ms - self.at(now);
        (ahead_ms > 0).then_some(ahead_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    #[test]
    fn a_forward_clock_jump_is_trusted_only_after_it_lasts_an_hour() {
        let mut time = DeletionTime::default();
        // (elapsed milliseconds, wall clock, trusted time)
        let mut at = |mono: i64, wall| time.at(Now { mono_ms: mono as u64, wall_ms: wall });
        assert_eq!(at(0, 1_000), 1_000);
        assert_eq!(at(HOUR, HOUR + 1_500), HOUR + 1_500, "clocks drift");
        let year = 365 * 24 * HOUR;
        assert_eq!(at(2 * HOUR, year), 2 * HOUR + 1_500);
        assert_eq!(at(2 * HOUR + 10, year + 10), 2 * HOUR + 1_510);
        assert_eq!(at(2 * HOUR + 20, 2 * HOUR + 900), 2 * HOUR + 900, "the clock was corrected");
        assert_eq!(at(9 * HOUR, year), 9 * HOUR + 880);
        assert_eq!(at(10 * HOUR - 1, year), 10 * HOUR + 879);
        assert_eq!(at(10 * HOUR, year + 1), year + 1, "the jump lasted an hour");
        assert_eq!(at(11 * HOUR, year + HOUR), year + HOUR);
        assert_eq!(at(11 * HOUR, 0), 0, "back is harmless");
    }
}
