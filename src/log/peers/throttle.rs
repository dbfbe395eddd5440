//! Throttles the catch-up traffic that this node sends, and lowers the rate when local write latency rises.
//!
//! ```text
//!  write latency in each WINDOW ─▶ Pace::after ─▶ bytes per second ─▶ Giver::give delays each piece
//! ```
//!
//! - If writes take more than twice their baseline latency, the rate drops by a quarter. Otherwise it rises by a
//!   quarter. The baseline is measured while nothing is sent or the rate is at its minimum, when catch-up is not the
//!   cause.
//! - The maximum is `katomic.recovery.bytes.per.second`, for all receivers together. Within that, the minimum is 8
//!   MiB/s or twice the log's growth rate, whichever is higher. A receiver that gets less than is written never catches
//!   up.
//! - The throttle covers checkpoint pieces, segment repairs, and entries sent to learners. Entries sent to voters are
//!   never delayed, because commits may wait for them.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::log::raft::log_store::LogStore;
use crate::log::sequencer::Sequencer;
pub use crate::log::sequencer::in_flight::WriteLatency;
use crate::os::Instant;

/// How often the rate is adjusted. Under load, a window holds a few hundred writes.
const WINDOW: Duration = Duration::from_millis(250);
/// The minimum rate in bytes per second, unless the setting is lower. At this rate, 1 TiB takes a day and a half.
const RATE_MIN: u64 = 8 << 20;
/// Writes count as slow above this multiple of the baseline latency.
const SLOW: f64 = 2.0;
/// The floor for the baseline latency. Changes below it are too small to matter.
const USUAL_MICROS_MIN: f64 = 1_000.0;
/// The factors for the rate after a slow window (`DOWN`) and after a normal one (`UP`).
const DOWN: f64 = 0.75;
const UP: f64 = 1.25;
/// The newest window's weight in the moving averages of latency and log growth. They span about four seconds.
const NEWEST: f64 = 1.0 / 16.0;
/// The longest delay of a piece, when many nodes pull at a low rate. It is below the requester's timeout.
const DELAY_MAX: Duration = Duration::from_secs(4);

/// The measurements of one 250 ms window.
#[derive(Clone, Copy, Debug, Default)]
pub struct Window {
    /// Catch-up data was sent.
    pub given: bool,
    /// The writes that finished.
    pub felt: WriteLatency,
    /// Writes are in flight.
    pub waiting: bool,
    /// The log's growth in bytes per second.
    pub log_rate: u64,
}

/// Computes the rate from a sequence of windows. It reads no clock.
#[derive(Clone, Debug)]
pub struct RateController {
    most: f64,
    rate: f64,
    /// The baseline latency of a write. None before the first write.
    usual_micros: Option<f64>,
    log_rate: f64,
}

impl RateController {
    /// Starts at the minimum rate, with a maximum of `most` bytes per second.
    pub fn new(most: u64) -> Self {
        let most = most.max(1) as f64;
        Self { most, rate: most.min(RATE_MIN as f64), usual_micros: None, log_rate: 0.0 }
    }

    /// Returns the rate in bytes per second.
    pub fn rate(&self) -> f64 {
        self.rate
    }

    /// Changes the maximum rate.
    fn change_most(&mut self, most: u64) {
        self.most = most.max(1) as f64;
        self.rate = self.rate.clamp(self.least(), self.most);
    }

    fn least(&self) -> f64 {
        self.most.min((2.0 * self.log_rate).max(RATE_MIN as f64))
    }

    /// Adjusts the rate at the end of a window.
    pub fn after(&mut self, window: &Window) {
        self.log_rate += NEWEST * (window.log_rate as f64 - self.log_rate);
        let least = self.least();
        let took = (window.felt.writes > 0).then(|| window.felt.micros as f64 / window.felt.writes as f64);
        let slow = match (took, self.usual_micros) {
            (Some(took), Some(usual)) => took > SLOW * usual.max(USUAL_MICROS_MIN),
            (Some(_), None) => false,
            // No write has finished. If any are in flight, they are stalled.
            (None, _) => window.waiting,
        };
        if let Some(took) = took.filter(|_| !window.given || self.rate <= least) {
            let usual = self.usual_micros.unwrap_or(took);
            self.usual_micros = Some(usual + NEWEST * (took - usual));
        }
        let rate = match (window.given, slow) {
            (false, _) => least,
            (true, true) => self.rate * DOWN,
            (true, false) => self.rate * UP,
        };
        self.rate = rate.clamp(least, self.most);
    }
}

/// Delays outgoing catch-up data to the rate that [`RateController`] computes.
pub struct Throttle(Mutex<Slots>);

struct Slots {
    pace: RateController,
    /// When the next piece may be sent.
    next: Instant,
    /// A piece was requested in the current window.
    requested: bool,
    /// The total bytes scheduled for sending.
    given: u64,
}

impl Throttle {
    /// Creates a throttle with a maximum of `most` bytes per second.
    pub fn new(most: u64) -> Arc<Self> {
        Arc::new(Self(Mutex::new(Slots {
            pace: RateController::new(most),
            next: Instant::now(),
            requested: false,
            given: 0,
        })))
    }

    /// Changes the maximum to `most` bytes per second.
    pub fn change_most(&self, most: u64) {
        self.0.lock().pace.change_most(most);
    }

    /// Waits until `bytes` may be sent.
    pub async fn give(&self, bytes: usize) {
        let wait = self.reserve(bytes);
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }

    /// Reserves a send slot for `bytes`, and returns the delay until it starts.
    fn reserve(&self, bytes: usize) -> Duration {
        let now = Instant::now();
        let mut slots = self.0.lock();
        slots.requested = true;
        slots.given += bytes as u64;
        // Idle time earns no credit.
        let mine = slots.next.max(now).min(now + DELAY_MAX);
        slots.next = mine + Duration::from_secs_f64(bytes as f64 / slots.pace.rate());
        mine - now
    }

    /// Returns the bytes sent since the node started.
    pub fn given(&self) -> u64 {
        self.0.lock().given
    }

    /// Returns the current rate in bytes per second.
    pub fn rate(&self) -> f64 {
        self.0.lock().pace.rate()
    }

    fn after(&self, mut window: Window) {
        let mut slots = self.0.lock();
        // A large piece lasts longer than a window.
        window.given = std::mem::take(&mut slots.requested) || slots.next > Instant::now();
        slots.pace.after(&window);
    }

    /// Measures this node's writes and adjusts the rate, until the runtime stops.
    pub async fn run(self: Arc<Self>, sequencer: Arc<Sequencer>, store: LogStore) {
        let (mut total, mut log_bytes, mut at) = (sequencer.write_latency(), store.appended_bytes(), Instant::now());
        loop {
            tokio::time::sleep(WINDOW).await;
            let (total_now, log_now, now) = (sequencer.write_latency(), store.appended_bytes(), Instant::now());
            let seconds = (now - at).as_secs_f64().max(0.001);
            self.after(Window {
                given: false,
                felt: WriteLatency { writes: total_now.writes - total.writes, micros: total_now.micros - total.micros },
                waiting: sequencer.proposals() > 0,
                log_rate: ((log_now - log_bytes) as f64 / seconds) as u64,
            });
            (total, log_bytes, at) = (total_now, log_now, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: f64 = 1_048_576.0;
    const MOST: u64 = 100 << 20;

    fn writes(given: bool, millis: u64) -> Window {
        Window { given, felt: WriteLatency { writes: 100, micros: 100_000 * millis }, waiting: true, log_rate: 0 }
    }

    fn after(pace: &mut RateController, windows: usize, window: Window) -> f64 {
        (0..windows).for_each(|_| pace.after(&window));
        pace.rate()
    }

    /// Returns a throttle with a baseline latency of 4 ms.
    fn used_to_it() -> RateController {
        let mut pace = RateController::new(MOST);
        after(&mut pace, 100, writes(false, 4));
        pace
    }

    #[test]
    fn the_catch_up_rate_rises_to_its_maximum_while_write_latency_is_normal() {
        let mut pace = used_to_it();
        assert_eq!(pace.rate(), RATE_MIN as f64, "it begins with the least");
        assert!(after(&mut pace, 4, writes(true, 7)) < 30.0 * MIB, "not at once");
        assert_eq!(after(&mut pace, 12, writes(true, 7)), MOST as f64, "but within four seconds");
        assert_eq!(after(&mut pace, 50, writes(true, 7)), MOST as f64);
    }

    #[test]
    fn slow_writes_lower_the_catch_up_rate_to_its_minimum() {
        let mut pace = used_to_it();
        after(&mut pace, 20, writes(true, 4));
        assert_eq!(after(&mut pace, 1, writes(true, 9)), 75.0 * MIB);
        assert_eq!(after(&mut pace, 9, writes(true, 9)), RATE_MIN as f64);
        // Once that latency is the baseline, the rate rises again: catch-up was not the cause.
        assert!(after(&mut pace, 60, writes(true, 9)) > RATE_MIN as f64);
    }

    #[test]
    fn write_latency_during_fast_catch_up_does_not_raise_the_baseline() {
        let mut pace = used_to_it();
        for _ in 0..200 {
            after(&mut pace, 12, writes(true, 6));
            after(&mut pace, 1, writes(true, 30));
        }
        let usual = pace.usual_micros.unwrap();
        assert!((3_900.0..4_500.0).contains(&usual), "{usual}");
    }

    #[test]
    fn stalled_writes_lower_the_catch_up_rate_and_an_idle_log_does_not() {
        let mut pace = used_to_it();
        let none = Window { given: true, waiting: false, ..Window::default() };
        assert_eq!(after(&mut pace, 20, none), MOST as f64);
        assert_eq!(after(&mut pace, 1, Window { waiting: true, ..none }), 75.0 * MIB);
    }

    #[test]
    fn submillisecond_write_latency_does_not_lower_the_catch_up_rate() {
        let mut pace = RateController::new(MOST);
        let quick = Window { felt: WriteLatency { writes: 10, micros: 1_000 }, ..writes(false, 0) };
        after(&mut pace, 100, quick);
        let five_times = Window { given: true, felt: WriteLatency { writes: 10, micros: 5_000 }, ..quick };
        assert_eq!(after(&mut pace, 20, five_times), MOST as f64);
    }

    #[test]
    fn catch_up_outpaces_the_log_even_while_writes_are_slow() {
        let log_rate = 30 << 20;
        let mut pace = used_to_it();
        after(&mut pace, 100, Window { log_rate, ..writes(false, 4) });
        // Send 100 GiB and all that is written meanwhile. Latency keeps rising, so writes always count as slow.
        let (mut left, mut windows) = (100.0 * 1024.0 * MIB, 0);
        while left > 100.0 * MIB {
            after(&mut pace, 1, Window { log_rate, ..writes(true, 1 << (windows / 8).min(30)) });
            left += (log_rate as f64 - pace.rate()) / 4.0;
            windows += 1;
            assert!(windows < 20_000, "{left} bytes are left at {} a second", pace.rate());
        }
    }

    #[test]
    fn a_configured_catch_up_rate_below_the_adaptive_minimum_is_respected() {
        let mut pace = RateController::new(1 << 20);
        assert_eq!(after(&mut pace, 50, Window { log_rate: 50 << 20, ..writes(true, 4) }), MIB);
    }

    #[test]
    fn the_catch_up_throttle_keeps_its_rate_without_a_burst_after_idling() {
        let giver = Throttle::new(1_000_000);
        let began = Instant::now();
        assert_eq!(giver.reserve(500_000), Duration::ZERO, "nobody is before the first");
        let second = giver.reserve(500_000);
        let half = Duration::from_millis(500);
        assert!(second <= half && second + began.elapsed() >= half, "{second:?}");
        (0..20).for_each(|_| _ = giver.reserve(1_000_000));
        assert!(giver.reserve(1) <= DELAY_MAX, "its asker would give up");
        giver.0.lock().next = Instant::now() - Duration::from_secs(9);
        let began = Instant::now();
        assert_eq!(giver.reserve(100_000), Duration::ZERO);
        assert!(giver.reserve(100_000) + began.elapsed() >= Duration::from_millis(100));
    }
}
