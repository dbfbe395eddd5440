//! The longest recent step for which all writes had to wait. Reading it resets nothing, so scrapers do not interfere.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::log::clock::boot_us;

const MINUTE_US: u64 = 60_000_000;

/// The maxima of the even and the odd minutes. Each has its minute in the upper half, so a later one replaces it.
#[derive(Debug, Default)]
pub(in crate::log) struct LongestStep([AtomicU64; 2]);

impl LongestStep {
    /// Records a step that ends now.
    pub fn ended(&self, began_us: u64) {
        self.record(began_us, boot_us());
    }

    /// Returns the longest step of this minute and the one before.
    pub fn seconds(&self) -> f64 {
        self.micros(boot_us()) as f64 / 1e6
    }

    fn record(&self, began_us: u64, now_us: u64) {
        let (minute, micros) = (now_us / MINUTE_US, now_us.saturating_sub(began_us).min(u32::MAX.into()));
        self.0[(minute % 2) as usize].fetch_max(minute << 32 | micros, Ordering::Relaxed);
    }

    fn micros(&self, now_us: u64) -> u32 {
        let maxima = self.0.iter().map(|maximum| maximum.load(Ordering::Relaxed));
        maxima.filter(|it| (it >> 32) + 1 >= now_us / MINUTE_US).map(|it| it as u32).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_step_is_reported_for_one_to_two_minutes() {
        let longest = LongestStep::default();
        let seen = [(0, 900), (0, 5), (1, 7), (2, 3), (5, 1)].map(|(minute, micros)| {
            longest.record(minute * MINUTE_US, minute * MINUTE_US + micros);
            longest.micros(minute * MINUTE_US + micros)
        });
        assert_eq!(seen, [900, 900, 900, 7, 1]);
    }
}
