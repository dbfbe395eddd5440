//! Limits a response to what its connection's network carries in about a second.
//!
//! One response holds all of a consumer's partitions, up to 50 MB. On a slow path it can outlast the client's timeout,
//! and is then dropped and fetched again without end. Only the time for which a response was underway counts. The time
//! until the next fetch does not, because it includes the application's work.

use std::time::Duration;

use parking_lot::Mutex;

/// The limit until a response has measured the network. A larger one could keep the application busy with a single
/// partition, or fill librdkafka's queue, which then pauses for a second.
const FIRST_BYTES: usize = 256 << 10;
/// The time of a smaller response is mostly its round trip.
const MEASURED_BYTES_MIN: usize = FIRST_BYTES / 2;
/// The lowest limit afterwards. Kafka returns as much for one partition.
const BYTES_MIN: usize = 1 << 20;
/// A proxy's buffer or a policer's burst can hide a slow network from a small response: Linux gives even a slow
/// receiver 3 to 4 MB. So the limit is at most `GROWTH_MAX` times the largest response so far, or this size.
const SECOND_BYTES: usize = 8 << 20;
const GROWTH_MAX: usize = 2;

/// The limit of one connection. There is none until [`ResponseSize::begin`].
#[derive(Debug, Default)]
pub(crate) struct ResponseSize(Mutex<Option<State>>);

#[derive(Debug, Default)]
struct State {
    /// The bytes since the last fetch, and for how long they were underway.
    new: (usize, Duration),
    /// The bytes and the time of the measured responses, each of which counts half as much as the next.
    measured: (usize, Duration),
    largest: usize,
}

impl ResponseSize {
    /// Begins to limit responses, because the connection's socket can be sampled.
    pub(super) fn begin(&self) {
        *self.0.lock() = Some(State::default());
    }

    /// Counts written bytes of a response, and time for which it was underway.
    pub(super) fn add(&self, bytes: usize, time: Duration) {
        if let Some(State { new, .. }) = &mut *self.0.lock() {
            *new = (new.0 + bytes, new.1 + time);
        }
    }

    /// Returns the limit for a fetch that has just arrived.
    pub fn next_limit(&self) -> usize {
        let mut state = self.0.lock();
        let Some(State { new, measured, largest }) = &mut *state else { return usize::MAX };
        let (bytes, time) = std::mem::take(new);
        if bytes >= MEASURED_BYTES_MIN {
            *measured = (measured.0 / 2 + bytes, measured.1 / 2 + time);
            *largest = bytes.max(*largest);
        }
        if *largest == 0 {
            return FIRST_BYTES;
        }
        // Without any time the rate is infinite, and the cast saturates.
        let rate = (measured.0 as f64 / measured.1.as_secs_f64()) as usize;
        rate.clamp(BYTES_MIN, SECOND_BYTES.max(GROWTH_MAX * *largest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the limits in MiB of a consumer with a backlog, whose network has these rates in MiB per second.
    fn limits<const N: usize>(size: &ResponseSize, rates: [f64; N]) -> [f64; N] {
        rates.map(|rate| {
            let limit = size.next_limit().min(50 << 20);
            let mib = limit as f64 / f64::from(1 << 20);
            size.add(limit, Duration::from_secs_f64(mib / rate));
            (4.0 * mib).round() / 4.0
        })
    }

    #[test]
    fn responses_follow_the_rate_of_the_network() {
        let size = ResponseSize::default();
        size.begin();
        assert_eq!(limits(&size, [3.0; 3]), [0.25, 3.0, 3.0]);
        assert_eq!(limits(&size, [f64::INFINITY; 5]), [3.0, 7.0, 14.0, 27.75, 50.0]);
        assert_eq!(limits(&size, [0.25; 3]), [50.0, 1.0, 1.0]);
    }

    #[test]
    fn the_round_trips_of_small_responses_lower_no_limit() {
        let size = ResponseSize::default();
        size.begin();
        assert_eq!(limits(&size, [f64::INFINITY; 2]), [0.25, 8.0]);
        for _ in 0..100 {
            assert_eq!(size.next_limit(), 16 << 20);
            size.add(20_000, Duration::from_millis(100));
        }
    }
}
