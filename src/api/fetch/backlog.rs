//! A consumer that works off a backlog is not parked at the end of a log.
//!
//! Clients have one fetch under way per broker, and leave out of it the partitions that are paused or of which they hold enough. If the
//! others are quiet, that fetch waits for all of `fetch.max.wait.ms`, and nothing of the backlog can be asked for meanwhile (KAFKA-10518).
//! One node leads every partition here, so a single quiet one would hold up all of a consumer's. A seek, and librdkafka's word that the
//! end of a partition is reached, wait behind such a fetch too.
//!
//! So a fetch waits no longer than it is since an answer last left records behind. Empty answers come at doubling distances, some ten of
//! them until a wait of 500 ms is whole again, and a consumer loses at most as much time as it took itself.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// When an answer on this connection last had no room for all records.
#[derive(Clone, Debug, Default)]
pub(in crate::api) struct Backlog(Arc<Mutex<Option<Instant>>>);

impl Backlog {
    /// An answer leaves records behind.
    pub(super) fn seen(&self, now: Instant) {
        *self.0.lock() = Some(now);
    }

    /// How long a fetch waits that allows `asked`. Who sets `fetch.min.bytes` wants few answers more than early ones.
    pub(super) fn wait_max(&self, asked: Duration, bytes_min: usize, now: Instant) -> Duration {
        match *self.0.lock() {
            Some(seen) if bytes_min <= 1 => asked.min(now.saturating_duration_since(seen)),
            _ => asked,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ASKED: Duration = Duration::from_millis(500);

    #[test]
    fn waits_double_after_a_backlog_until_they_are_whole() {
        let (backlog, mut now) = (Backlog::default(), Instant::now());
        assert_eq!(backlog.wait_max(ASKED, 1, now), ASKED);
        backlog.seen(now);
        now += Duration::from_millis(1);
        let waits = [(); 11].map(|()| {
            let wait = backlog.wait_max(ASKED, 1, now);
            now += wait;
            wait.as_millis()
        });
        assert_eq!(waits, [1, 2, 4, 8, 16, 32, 64, 128, 256, 500, 500]);
    }

    #[test]
    fn who_asks_for_large_answers_waits_for_them() {
        let (backlog, now) = (Backlog::default(), Instant::now());
        backlog.seen(now);
        assert_eq!(backlog.wait_max(ASKED, 2, now), ASKED);
    }
}
