//! A node's wall clock, and the clock for its timers and leases.
//!
//! The second counts suspension: a machine that slept has lost its leadership, although it did not run meanwhile.

use std::time::UNIX_EPOCH;

use crate::os;
use crate::types::Now;

/// Reads both clocks.
pub fn now() -> Now {
    let wall = os::wall_time().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis());
    Now { wall_ms: i64::try_from(wall).unwrap_or(i64::MAX), mono_ms: boot_us() / 1000 }
}

/// Returns the microseconds since boot, suspension included.
pub fn boot_us() -> u64 {
    os::boot_us()
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_timer_clock_never_goes_back() {
        let mut last = super::now();
        for _ in 0..1000 {
            let now = super::now();
            assert!(now.mono_ms >= last.mono_ms && now.wall_ms > 1_600_000_000_000);
            last = now;
        }
    }
}
