//! Limits a response to what its connection takes in about a second.
//!
//! One response holds all of a consumer's partitions, up to 50 MB. On a shared link it can outlast the client's
//! timeout, and is then dropped and fetched again without end. Only the next fetch proves that a response has arrived,
//! because sockets and proxies buffer megabytes.

use std::time::Instant;

/// The limit of a new connection. It is also the lowest, because a late fetch may only mean that the application was
/// busy. Kafka returns as much for one partition.
const BYTES_MIN: usize = 1 << 20;
/// A response is at most so many times larger than the last, because other readers may be starting too.
const GROWTH_MAX: f64 = 4.0;

/// The size and the time of the last response with records.
#[derive(Debug, Default)]
pub(in crate::api) struct ResponseSize(Option<(usize, Instant)>);

impl ResponseSize {
    pub fn answered(&mut self, bytes: usize, now: Instant) {
        if bytes > 0 {
            self.0 = Some((bytes, now));
        }
    }

    /// Returns the limit for a fetch that arrives now.
    pub fn bytes_max(&self, now: Instant) -> usize {
        let Some((bytes, sent)) = self.0 else { return BYTES_MIN };
        let seconds = now.saturating_duration_since(sent).as_secs_f64().max(1.0 / GROWTH_MAX);
        BYTES_MIN.max((bytes as f64 / seconds) as usize)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn responses_grow_and_shrink_to_a_second_of_the_connections_rate() {
        let (mut size, mut now) = (ResponseSize::default(), Instant::now());
        let limits_mib = [32.0, 32.0, 32.0, 32.0, 32.0, 8.0, 8.0, 0.25, 0.25].map(|mib_per_second| {
            let limit = size.bytes_max(now);
            size.answered(limit, now);
            now += Duration::from_secs_f64((limit >> 20) as f64 / mib_per_second);
            size.answered(0, now);
            limit >> 20
        });
        assert_eq!(limits_mib, [1, 4, 16, 32, 32, 32, 8, 8, 1]);
    }
}
