//! Estimates how long a write takes, so that a slow link is not taken for a stall. A second copy would only slow it.
//!
//! The progress of a body says little, because socket buffers can take a whole block at once. So the estimate follows
//! from the bytes of all writes that share the link, and from the rate of the last one that ended.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::store::backends::WRITE_BYTES_PER_SECOND_MIN;

/// The highest rate that is counted on.
const BYTES_PER_SECOND_MAX: f64 = (1 << 20) as f64;
/// The time of fewer bytes shows the link's latency, and not its rate.
const MEASURED_BYTES_MIN: usize = 1 << 20;

/// The writes in flight to one server.
#[derive(Debug, Default)]
pub(super) struct Uplink(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The bytes of each write, and the most that were in flight beside it.
    writes: BTreeMap<u64, (usize, usize)>,
    last_number: u64,
    bytes_per_second: f64,
}

/// A write in flight.
pub(super) struct Write<'a> {
    uplink: &'a Uplink,
    number: u64,
    began: Instant,
}

impl Uplink {
    pub fn begin(&self, bytes: usize) -> Write<'_> {
        let state = &mut *self.0.lock();
        state.last_number += 1;
        state.writes.insert(state.last_number, (bytes, 0));
        let sizes: Vec<usize> = state.writes.values().map(|(bytes, _)| *bytes).collect();
        for (own, shared) in state.writes.values_mut() {
            // Connections share a link evenly, so none sends more than this write before it ends.
            *shared = sizes.iter().map(|other| *other.min(own)).sum::<usize>().max(*shared);
        }
        Write { uplink: self, number: state.last_number, began: Instant::now() }
    }
}

impl Write<'_> {
    /// Returns the bytes that the link must carry until this write ends.
    pub fn shared_bytes(&self) -> usize {
        self.uplink.0.lock().writes[&self.number].1
    }

    /// Returns how long it takes at half of the link's last rate.
    pub fn expected(&self) -> Duration {
        let rate = self.uplink.0.lock().bytes_per_second / 2.0;
        let rate = rate.clamp(WRITE_BYTES_PER_SECOND_MIN as f64, BYTES_PER_SECOND_MAX);
        Duration::from_secs_f64(self.shared_bytes() as f64 / rate)
    }

    /// Notes that it has succeeded.
    pub fn finish(self) {
        let bytes = self.shared_bytes();
        if bytes >= MEASURED_BYTES_MIN {
            self.uplink.0.lock().bytes_per_second = bytes as f64 / self.began.elapsed().as_secs_f64();
        }
    }
}

impl Drop for Write<'_> {
    fn drop(&mut self) {
        self.uplink.0.lock().writes.remove(&self.number);
    }
}
