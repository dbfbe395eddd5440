//! A mutex that adds up for how long it is held. The sequencer's limits a leader, however many cores it has.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use crate::os::Instant;

/// See the module.
pub(super) struct TimedMutex<T> {
    mutex: Mutex<T>,
    held_ns: AtomicU64,
}

/// The lock on a [`TimedMutex`].
pub(super) struct TimedGuard<'a, T> {
    // It is dropped first, so the time ends while the mutex is still held.
    stopwatch: Stopwatch<'a>,
    guard: MutexGuard<'a, T>,
}

struct Stopwatch<'a> {
    since: Instant,
    total_ns: &'a AtomicU64,
}

impl<T> TimedMutex<T> {
    pub fn new(value: T) -> Self {
        Self { mutex: Mutex::new(value), held_ns: AtomicU64::new(0) }
    }

    pub fn lock(&self) -> TimedGuard<'_, T> {
        let guard = self.mutex.lock();
        TimedGuard { stopwatch: Stopwatch { since: Instant::now(), total_ns: &self.held_ns }, guard }
    }

    /// Returns the sum of the times from each lock to its release. The waits for the mutex do not count.
    pub fn held(&self) -> Duration {
        Duration::from_nanos(self.held_ns.load(Ordering::Relaxed))
    }
}

impl<T> TimedGuard<'_, T> {
    /// Releases the mutex to a thread that waits for it, if there is one.
    pub fn unlock_fair(self) {
        drop(self.stopwatch);
        MutexGuard::unlock_fair(self.guard);
    }
}

impl Drop for Stopwatch<'_> {
    fn drop(&mut self) {
        self.total_ns.fetch_add(self.since.elapsed().as_nanos() as u64, Ordering::Relaxed);
    }
}

impl<T> Deref for TimedGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.guard
    }
}

impl<T> DerefMut for TimedGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.guard
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_threads_that_take_turns_adds_up_to_no_more_than_the_time_that_passed() {
        const EACH: Duration = Duration::from_millis(20);
        let mutex = TimedMutex::new(());
        let began = Instant::now();
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    let guard = mutex.lock();
                    std::thread::sleep(EACH);
                    guard.unlock_fair();
                });
            }
        });
        assert!((4 * EACH..=began.elapsed()).contains(&mutex.held()), "{:?}", mutex.held());
    }
}
