//! Shortens the long polls of a consumer that is working through a backlog.
//!
//! A client has one fetch in flight per broker, and omits partitions that are paused or sufficiently buffered. If the
//! remaining partitions are idle, that fetch waits for the whole `fetch.max.wait.ms`, and the client cannot fetch more
//! of its backlog meanwhile (KAFKA-10518). Here one node leads every partition, so a single idle partition would stall
//! all of a consumer's partitions. Seeks and librdkafka's end-of-partition events also wait behind such a fetch.
//!
//! A fetch therefore waits no longer than the time since a response last hit a byte limit. The intervals between empty
//! responses double, and reach 500 ms after about ten. A consumer loses at most as much time as it spent processing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// When a response on this connection last hit a byte limit and left records unread.
#[derive(Clone, Debug, Default)]
pub(in crate::api) struct Backlog(Arc<Mutex<Option<Instant>>>);

impl Backlog {
    /// Records that a response left records unread.
    pub(in crate::api) fn seen(&self, now: Instant) {
        *self.0.lock() = Some(now);
    }

    /// Returns how long a fetch may wait, at most `requested`. A client that raises `fetch.min.bytes` prefers fewer
    /// responses to earlier ones, so its wait is not shortened.
    pub(in crate::api) fn wait_max(&self, requested: Duration, bytes_min: usize, now: Instant) -> Duration {
        match *self.0.lock() {
            Some(seen) if bytes_min <= 1 => requested.min(now.saturating_duration_since(seen)),
            _ => requested,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REQUESTED: Duration = Duration::from_millis(500);

    #[test]
    fn fetch_waits_after_a_backlog_double_up_to_the_requested_max_wait() {
        let (backlog, mut now) = (Backlog::default(), Instant::now());
        assert_eq!(backlog.wait_max(REQUESTED, 1, now), REQUESTED);
        backlog.seen(now);
        now += Duration::from_millis(1);
        let waits = [(); 11].map(|()| {
            let wait = backlog.wait_max(REQUESTED, 1, now);
            now += wait;
            wait.as_millis()
        });
        assert_eq!(waits, [1, 2, 4, 8, 16, 32, 64, 128, 256, 500, 500]);
    }

    #[test]
    fn a_backlog_does_not_shorten_the_wait_if_min_bytes_is_above_one() {
        let (backlog, now) = (Backlog::default(), Instant::now());
        backlog.seen(now);
        assert_eq!(backlog.wait_max(REQUESTED, 2, now), REQUESTED);
    }
}
