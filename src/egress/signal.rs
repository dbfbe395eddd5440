//! Estimates from the readers' sockets how long bytes wait in a queue that all of them share.
//!
//! Each of three measures can overstate that wait, so the smallest counts:
//!
//! | measure | too high if |
//! |---|---|
//! | the rise of the round trip above its minimum, for half of the bytes | most bytes go to readers behind slow paths |
//! | the shortest round trip of any socket | all readers are distant |
//! | the bytes in flight divided by their rate | a reader has vanished |
//!
//! The smallest rise alone would miss the queue: a socket that was opened behind it takes it for part of its minimum.
//! The kernel smooths round trips, so only the third measure shows at once that a queue has gone.

use std::time::Duration;

/// A longer wait counts as a queue.
pub(super) const QUEUE_MAX: Duration = Duration::from_millis(3);

/// One socket in one tick. The sizes are in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    pub delivered: u64,
    pub in_flight: u64,
    pub unsent: u64,
    pub round_trip: Duration,
    pub round_trip_min: Duration,
    /// The client leaves data unread, and so delays its acknowledgements.
    pub is_client_slow: bool,
    /// The client's receive window set the pace.
    pub is_window_limited: bool,
    pub has_lost: bool,
}

/// All sockets in one tick.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Signal {
    pub delivered: u64,
    /// The bytes that the kernel has taken and will deliver without any further write.
    pub underway: u64,
    pub wait: Duration,
    pub has_queue: bool,
    /// The network holds several readers back, by a queue or by losses.
    pub is_congested: bool,
}

impl Signal {
    pub fn of(samples: &[Sample], seconds: f64) -> Self {
        let prompt: Vec<&Sample> = samples.iter().filter(|it| !it.is_client_slow).collect();
        let wait = wait(&prompt, seconds).unwrap_or_default();
        let has_queue = wait > QUEUE_MAX;
        // A small response leaves nothing unsent, so it needs both other signs.
        let signs = |it: &Sample| u8::from(it.unsent > 0) + u8::from(it.has_lost) + u8::from(has_queue);
        let is_held_back = |it: &&&Sample| !it.is_window_limited && signs(it) >= 2;
        let held_back = || prompt.iter().filter(is_held_back);
        let delivered = samples.iter().map(|it| it.delivered).sum();
        Self {
            delivered,
            underway: prompt.iter().map(|it| it.in_flight + it.unsent).sum(),
            wait,
            has_queue,
            is_congested: held_back().count() > 1 && held_back().map(|it| it.delivered).sum::<u64>() > delivered / 2,
        }
    }
}

fn wait(samples: &[&Sample], seconds: f64) -> Option<Duration> {
    let rise = |it: &Sample| it.round_trip.saturating_sub(it.round_trip_min);
    let mut measured: Vec<&Sample> = samples.iter().copied().filter(|it| it.delivered > 0).collect();
    measured.sort_unstable_by_key(|it| rise(it));
    let (delivered, mut below) = (measured.iter().map(|it| it.delivered).sum::<u64>(), 0);
    let median = measured.iter().find(|it| {
        below += it.delivered;
        2 * below >= delivered
    })?;
    let shortest = measured.iter().map(|it| it.round_trip).min()?;
    let in_flight = samples.iter().map(|it| it.in_flight).sum::<u64>();
    let flight = Duration::try_from_secs_f64(seconds * in_flight as f64 / delivered as f64).ok()?;
    let distance = measured.iter().map(|it| it.round_trip_min).min()?;
    Some(rise(median).min(shortest).min(flight.saturating_sub(distance)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A socket with 1 MB/s, and these round trips in milliseconds.
    fn reader(min: u64, now: u64) -> Sample {
        let [round_trip_min, round_trip] = [min, now].map(Duration::from_millis);
        Sample { delivered: 50_000, in_flight: 1_000 * now, unsent: 1, round_trip, round_trip_min, ..Sample::default() }
    }

    #[test]
    fn only_a_queue_that_all_readers_share_counts() {
        let (queued, near) = (reader(0, 50), reader(0, 1));
        for (case, samples, expected) in [
            ("no reader", vec![], false),
            ("all wait", vec![queued, reader(30, 80)], true),
            ("one connected behind the queue", vec![queued, queued, reader(50, 50)], true),
            ("one has stalled", vec![queued, Sample { delivered: 0, ..near }], true),
            ("all are distant", vec![reader(80, 81), reader(30, 31)], false),
            ("most share a slow network of their own", vec![queued, queued, queued, near], false),
            ("the client reads slowly", vec![Sample { is_client_slow: true, ..queued }], false),
            ("the queue has just gone", vec![Sample { in_flight: 0, ..queued }], false),
        ] {
            assert_eq!(Signal::of(&samples, 0.05).has_queue, expected, "{case}");
        }
    }

    #[test]
    fn losses_of_several_readers_show_congestion_without_a_queue() {
        let lossy = Sample { has_lost: true, ..reader(0, 1) };
        let is_congested = |samples: &[Sample]| Signal::of(samples, 0.05).is_congested;
        assert!(is_congested(&[lossy, lossy]));
        assert!(!is_congested(&[lossy]));
        assert!(!is_congested(&[lossy, lossy, Sample { delivered: 500_000, ..reader(0, 1) }]));
        assert!(!is_congested(&[Sample { is_window_limited: true, ..lossy }; 2]));
    }
}
