//! A mutex that adds up for how long it is held. The sequencer's limits a leader, however many cores it has.
//!
//! Other tasks are woken only after the release. A wakeup is a system call, and the woken thread often takes the core
//! from the one that holds the mutex.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use crate::os::Instant;

/// A value that leaves work for the time after its mutex is released.
pub(super) trait Defers {
    /// Takes the work that is left, which must not need the mutex.
    fn take_deferred(&mut self) -> impl FnOnce() + use<Self>;
}

/// See the module.
pub(super) struct TimedMutex<T> {
    mutex: Mutex<T>,
    held_ns: AtomicU64,
}

/// The lock on a [`TimedMutex`].
pub(super) struct TimedGuard<'a, T: Defers> {
    /// None once it is released.
    guard: Option<MutexGuard<'a, T>>,
    since: Instant,
    held_ns: &'a AtomicU64,
}

impl<T: Defers> TimedMutex<T> {
    pub fn new(value: T) -> Self {
        Self { mutex: Mutex::new(value), held_ns: AtomicU64::new(0) }
    }

    pub fn lock(&self) -> TimedGuard<'_, T> {
        TimedGuard { guard: Some(self.mutex.lock()), since: Instant::now(), held_ns: &self.held_ns }
    }

    /// Returns the sum of the times from each lock to its release. The waits for the mutex do not count.
    pub fn held(&self) -> Duration {
        Duration::from_nanos(self.held_ns.load(Ordering::Relaxed))
    }
}

impl<'a, T: Defers> TimedGuard<'a, T> {
    /// Releases the mutex to a thread that waits for it, if there is one.
    pub fn unlock_fair(mut self) {
        self.release(MutexGuard::unlock_fair);
    }

    fn release(&mut self, unlock: impl FnOnce(MutexGuard<'a, T>)) {
        let Some(mut guard) = self.guard.take() else { return };
        let deferred = guard.take_deferred();
        self.held_ns.fetch_add(self.since.elapsed().as_nanos() as u64, Ordering::Relaxed);
        unlock(guard);
        deferred();
    }
}

impl<T: Defers> Drop for TimedGuard<'_, T> {
    fn drop(&mut self) {
        self.release(drop);
    }
}

impl<T: Defers> Deref for TimedGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.guard.as_ref().expect("only the guard's end releases it")
    }
}

impl<T: Defers> DerefMut for TimedGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        self.guard.as_mut().expect("only the guard's end releases it")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    type Work = Option<Box<dyn FnOnce() + Send>>;

    impl Defers for Work {
        fn take_deferred(&mut self) -> impl FnOnce() + use<> {
            self.take().unwrap_or_else(|| Box::new(|| ()))
        }
    }

    #[test]
    fn deferred_work_runs_once_after_the_mutex_is_released() {
        let mutex = Arc::new(TimedMutex::new(Work::None));
        let (sender, was_locked) = std::sync::mpsc::channel();
        let mut guard = mutex.lock();
        let same = mutex.clone();
        *guard = Some(Box::new(move || sender.send(same.mutex.is_locked()).unwrap()));
        assert!(was_locked.try_recv().is_err());
        drop(guard);
        assert_eq!(was_locked.iter().collect::<Vec<_>>(), [false]);
    }

    #[test]
    fn the_time_of_threads_that_take_turns_adds_up_to_no_more_than_the_time_that_passed() {
        const EACH: Duration = Duration::from_millis(20);
        let mutex = TimedMutex::new(Work::None);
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
