//! Measures the log's bandwidth and its unloaded round, and derives how many bytes of bulk may be in flight.
//!
//! Both come from committed entries, so they are those of the fastest majority. A slow follower changes neither.
//!
//! The *window* limits the bulk bytes in the log. It is the highest recent commit rate, times a few commit latencies of
//! an idle log. If bulk never pauses, the leader holds it about once a second to measure that latency.
//!
//! A window enters the log gradually, over one latency. Otherwise its entries would commit together, and the network
//! and the disk would idle in turns.

/// The smallest window. It is 2 ms at 1 Gbit/s.
pub(super) const WINDOW_BYTES_MIN: u64 = 256 << 10;
/// Added to the time that the window covers, for the scheduling of threads.
const SLACK_US: u64 = 2_000;
/// The shortest time over which a rate is measured.
const SAMPLE_US: u64 = 50_000;
/// The unloaded round is measured again after this time, or after [`ROUNDS_PER_PERIOD`] if that is longer.
const PERIOD_US: u64 = 1_000_000;
const ROUNDS_PER_PERIOD: u64 = 60;
/// One slow round must not stand for longer than this.
const PERIOD_US_MAX: u64 = 10_000_000;
/// Two entries overlap if they take less than this beyond a few rounds.
const OVERLAP_US: u64 = 30_000;
/// How many entries that exceed the window are in flight on average, in percent. The next one is then sent during the
/// end of the last one's sync.
const OVERLAP_PERCENT: u64 = 135;
/// An entry may enter this much before its time, because a timer fires about as much too late.
const TIMER_US: u64 = 1_000;
/// Without small writers, the window covers this time. A follower can fall behind by as much after bulk is held.
const WIDE_US: u64 = 500_000;
/// The mean rate is that of one to two times this much time with bulk in flight.
const MEAN_US: u64 = 1_000_000;

/// The recent measurements. Times are in microseconds, and rates in bytes a second.
#[derive(Debug, Default)]
pub(super) struct Window {
    /// The shortest latency of each period, newest first.
    rounds: [Option<u64>; 4],
    period_ends_us: u64,
    /// Newest first.
    rates: [u64; 8],
    sample_bytes: u64,
    sample_us: u64,
    /// The bytes and the time of the mean rate.
    mean_bytes: u64,
    mean_us: u64,
    /// A moving average of bulk's latency.
    loaded_us: u64,
    /// When the next entry of bulk is due.
    paced_us: u64,
}

impl Window {
    /// Notes an entry's latency. Only a small entry with no bulk ahead of it can show that the round has grown.
    pub fn note_latency(&mut self, now_us: u64, latency_us: u64, is_unloaded: bool) {
        if is_unloaded && self.is_round_stale(now_us) {
            self.rounds.rotate_right(1);
            self.rounds[0] = Some(latency_us);
            self.period_ends_us = now_us + (ROUNDS_PER_PERIOD * self.round_us()).clamp(PERIOD_US, PERIOD_US_MAX);
        }
        self.rounds[0] = Some(self.rounds[0].map_or(latency_us, |round_us| round_us.min(latency_us)));
    }

    /// Notes an entry of bulk, and spaces the next one so that a window is spread over one latency. Entries that enter
    /// together also commit together, and leave the network idle while they are written, and then the disk.
    pub fn pace(&mut self, now_us: u64, bytes: u64, is_only: bool) {
        let gap_us = self.loaded_us * bytes / self.bytes().max(bytes * OVERLAP_PERCENT / 100);
        self.paced_us = gap_us
            + if is_only { now_us } else { self.paced_us.clamp(now_us.saturating_sub(TIMER_US), now_us + TIMER_US) };
    }

    /// Returns the time before which no entry joins the bulk in flight.
    pub fn opens_us(&self) -> u64 {
        self.paced_us.saturating_sub(TIMER_US)
    }

    /// Notes a committed entry of bulk, and for how long bulk was in flight since the last call.
    pub fn note_delivery(&mut self, bytes: u64, latency_us: u64, busy_us: u64) {
        // One stall must not slow the entries after it.
        self.loaded_us = ((7 * self.loaded_us + latency_us) / 8).min(2 * latency_us);
        if self.mean_us >= 2 * MEAN_US {
            self.mean_bytes = self.mean_bytes * MEAN_US / self.mean_us;
            self.mean_us = MEAN_US;
        }
        self.mean_bytes += bytes;
        self.mean_us += busy_us;
        self.sample_bytes += bytes;
        self.sample_us += busy_us;
        if self.sample_us >= SAMPLE_US.max(4 * self.round_us()) {
            self.rates.rotate_right(1);
            self.rates[0] = self.sample_bytes * 1_000_000 / self.sample_us;
            (self.sample_bytes, self.sample_us) = (0, 0);
        }
    }

    pub fn is_round_stale(&self, now_us: u64) -> bool {
        now_us >= self.period_ends_us
    }

    pub fn round_us(&self) -> u64 {
        self.rounds.into_iter().flatten().min().unwrap_or(0)
    }

    /// Returns the bytes of two and a half rounds. An entry waits for the running sync and then for its own, so a
    /// window of two rounds could never show that there is more bandwidth.
    pub fn bytes(&self) -> u64 {
        self.bytes_in(5 * self.round_us() / 2 + SLACK_US).max(WINDOW_BYTES_MIN)
    }

    /// Returns the window while no small writer is active. It uses the mean rate, because entries commit in groups, and
    /// a short sample can show many times the true rate.
    pub fn wide_bytes(&self) -> u64 {
        (self.mean_bytes.saturating_mul(WIDE_US) / self.mean_us.max(SAMPLE_US)).max(self.bytes())
    }

    /// Returns the size up to which two entries beyond the window are in flight together, so that one is sent while
    /// the other is written. Larger entries leave the log idle for little of their time, and enter alone.
    pub fn overlap_bytes(&self) -> u64 {
        self.bytes_in(7 * self.round_us() + OVERLAP_US)
    }

    fn bytes_in(&self, time_us: u64) -> u64 {
        self.rates.into_iter().fold(0, u64::max).saturating_mul(time_us) / 1_000_000
    }
}
