//! The scrub: a thread that reads all segments at a limited rate. It finds damage while other replicas still have
//! intact copies.

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::Ordering;
use std::time::Duration;

use metrics::{Unit, describe_counter, describe_gauge};

use super::damage::is_damage;
use crate::os::Instant;
use crate::segments::Segments;
use crate::segments::format::segment::Kind;
use crate::segments::format::walk::{Fault, Walk};
use crate::segments::shared::Shared;
use crate::segments::shared::damage::Key;

/// The pause between two passes, so that a node with little data does not read it continuously.
const PASS_PAUSE: Duration = Duration::from_millis(if cfg!(test) { 50 } else { 60_000 });
/// What opening a segment counts against the rate, so that many tiny segments do not cause unbounded seeks.
const OPEN_COST_BYTES: u64 = if cfg!(test) { 0 } else { 64 << 10 };
/// The throttle accumulates shorter waits until they reach this.
const WAIT_MIN: Duration = Duration::from_millis(20);

impl Segments {
    /// Sets how many bytes per second the scrub reads. 0, the initial value, turns it off.
    pub(crate) fn set_scrub_rate(&self, bytes_per_second: u64) {
        self.shared.scrub.set_rate(bytes_per_second);
    }
}

/// Runs passes until the segments are closed.
pub(in crate::segments) fn run(shared: &Shared) {
    let mut pause = Duration::ZERO;
    while shared.scrub.wait(|_| pause) {
        Pass { shared, owed_bytes: 0, since: Instant::now() }.run();
        pause = PASS_PAUSE;
    }
}

/// One pass over the segments that exist when it begins.
struct Pass<'a> {
    shared: &'a Shared,
    /// Bytes read since the last wait, which ended at `since`.
    owed_bytes: u64,
    since: Instant,
}

impl Pass<'_> {
    fn run(mut self) {
        let (scrub, began) = (&self.shared.scrub, Instant::now());
        let segments = self.segments();
        let bytes = segments.iter().map(|(_, len)| len).sum();
        scrub.pass_done_bytes.store(0, Ordering::Relaxed);
        scrub.pass_bytes.store(bytes, Ordering::Relaxed);
        let mut done = 0;
        for (key, len) in &segments {
            if !self.throttle(OPEN_COST_BYTES) {
                return;
            }
            self.check(*key, done..done + len);
            done += len;
            scrub.pass_done_bytes.store(done, Ordering::Relaxed);
        }
        scrub.passes.fetch_add(1, Ordering::Relaxed);
        let seconds = began.elapsed().as_secs();
        tracing::debug!(segments = segments.len(), bytes, seconds, "the scrub has read all segments");
    }

    /// Lists the segments with their lengths. The list starts at a random one, so that a node that restarts often still
    /// checks them all.
    fn segments(&self) -> Vec<(Key, u64)> {
        let partitions: Vec<_> = self.shared.table.read().values().cloned().collect();
        let mut all = Vec::new();
        for partition in partitions {
            let list = partition.files.lock();
            all.extend(list.local().map(|segment| ((partition.id, segment.name()), segment.len)));
        }
        let first = RandomState::new().hash_one(()) as usize % all.len().max(1);
        all.rotate_left(first);
        all
    }

    /// Verifies the files of one segment. `progress` is its part of the pass.
    fn check(&mut self, key: Key, progress: std::ops::Range<u64>) {
        let shared = self.shared;
        let Some((partition, segment)) = shared.live_segment(key) else { return };
        let rules = shared.damage.rules(&segment);
        // Bypass the cache of open files, so that the files that clients use are not evicted.
        let mut walk = match shared.files.open(&partition, key.1, Kind::Log, false) {
            Ok(log) => Walk::whole(log, rules),
            Err(error) if is_damage(&error) => {
                return drop(shared.report(&partition, &segment, Fault::of_file(&rules, error)));
            }
            Err(error) => return tracing::warn!(topic = %partition.topic, %error, "the scrub skips a segment"),
        };
        loop {
            let header = match walk.next() {
                Ok(Some(header)) => header,
                Ok(None) => break,
                Err(fault) => return drop(shared.report(&partition, &segment, fault)),
            };
            shared.scrub.read_bytes.fetch_add(header.size as u64, Ordering::Relaxed);
            shared.scrub.pass_done_bytes.store(progress.end.min(progress.start + header.end()), Ordering::Relaxed);
            // After a wait the segment may be gone, and the open file would keep its disk space.
            if !self.throttle(header.size as u64) || (self.owed_bytes == 0 && !shared.is_live(&partition, &segment)) {
                return;
            }
        }
        for kind in [Kind::Index, Kind::TimeIndex] {
            // `check_index` reports any damage itself.
            let _ = shared.check_index(&partition, &segment, kind);
        }
        self.owed_bytes += segment.index_len() + segment.time_index_len();
    }

    /// Counts bytes against the rate, and waits if the scrub is ahead of it. Returns false once closed.
    fn throttle(&mut self, bytes: u64) -> bool {
        self.owed_bytes += bytes;
        let mut is_settled = true;
        let is_open = self.shared.scrub.wait(|rate| {
            let due = Duration::from_secs_f64(self.owed_bytes as f64 / rate as f64);
            is_settled = due >= WAIT_MIN;
            if is_settled { due.saturating_sub(self.since.elapsed()) } else { Duration::ZERO }
        });
        if is_settled {
            (self.owed_bytes, self.since) = (0, Instant::now());
        }
        is_open
    }
}

/// Registers the help texts of the metrics that this file records.
pub(crate) fn describe_metrics() {
    describe_counter!("katomic_scrub_read_bytes_total", Unit::Bytes, "Segment bytes that the scrub verified");
    describe_counter!("katomic_scrub_passes_total", "Completed passes of the scrub over all segments");
    describe_gauge!("katomic_scrub_pass_bytes", Unit::Bytes, "Segment bytes in the scrub's current pass");
    describe_gauge!("katomic_scrub_pass_done_bytes", Unit::Bytes, "Segment bytes covered by the current scrub pass");
}
