//! Controls the scrub thread, and holds its progress for metrics.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::os::Condvar;

#[derive(Debug, Default)]
struct Control {
    /// Bytes per second. 0 turns the scrub off.
    rate: u64,
    closed: bool,
}

/// The scrub's rate and progress.
#[derive(Debug, Default)]
pub(in crate::segments) struct Scrub {
    control: Mutex<Control>,
    wake: Condvar,
    pub read_bytes: AtomicU64,
    pub passes: AtomicU64,
    pub pass_bytes: AtomicU64,
    pub pass_done_bytes: AtomicU64,
}

impl Scrub {
    /// Ends the scrub, and any repair that is running.
    pub fn close(&self) {
        self.control.lock().closed = true;
        self.wake.notify_all();
    }

    pub fn set_rate(&self, bytes_per_second: u64) {
        if std::mem::replace(&mut self.control.lock().rate, bytes_per_second) != bytes_per_second {
            self.wake.notify_all();
        }
    }

    pub fn is_closed(&self) -> bool {
        self.control.lock().closed
    }

    /// Waits for `duration(rate)`, and then while the scrub is off. A new rate ends the wait. Returns false once
    /// closed.
    pub fn wait(&self, duration: impl FnOnce(u64) -> Duration) -> bool {
        let mut control = self.control.lock();
        if control.rate > 0 && !control.closed {
            let duration = duration(control.rate);
            if !duration.is_zero() {
                self.wake.wait_for(&mut control, duration);
            }
        }
        while control.rate == 0 && !control.closed {
            self.wake.wait(&mut control);
        }
        !control.closed
    }

    pub fn publish_metrics(&self) {
        let load = |number: &AtomicU64| number.load(Ordering::Relaxed);
        metrics::counter!("katomic_scrub_read_bytes_total").absolute(load(&self.read_bytes));
        metrics::counter!("katomic_scrub_passes_total").absolute(load(&self.passes));
        metrics::gauge!("katomic_scrub_pass_bytes").set(load(&self.pass_bytes) as f64);
        metrics::gauge!("katomic_scrub_pass_done_bytes").set(load(&self.pass_done_bytes) as f64);
    }
}
