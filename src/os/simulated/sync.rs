//! A condition variable and a channel that block a simulated thread, in virtual time.

use std::time::Duration;

use parking_lot::MutexGuard;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::thread::wait;

/// Like parking_lot's `Condvar`.
#[derive(Debug, Default)]
pub(crate) struct Condvar(Notify);

/// How a wait with a deadline ended.
pub(crate) struct WaitResult(bool);

impl WaitResult {
    pub fn timed_out(&self) -> bool {
        self.0
    }
}

impl Condvar {
    pub fn new() -> Self {
        Self::default()
    }

    /// Wakes all waiters. Like any condition variable, it may wake more than was asked for.
    pub fn notify_one(&self) {
        self.0.notify_waiters();
    }

    pub fn notify_all(&self) {
        self.0.notify_waiters();
    }

    pub fn wait<T>(&self, guard: &mut MutexGuard<'_, T>) {
        MutexGuard::unlocked(guard, || wait(self.0.notified()));
    }

    pub fn wait_until<T>(&self, guard: &mut MutexGuard<'_, T>, deadline: Instant) -> WaitResult {
        MutexGuard::unlocked(guard, || WaitResult(wait(timeout_at(deadline, self.0.notified())).is_err()))
    }

    pub fn wait_for<T>(&self, guard: &mut MutexGuard<'_, T>, duration: Duration) -> WaitResult {
        self.wait_until(guard, Instant::now() + duration)
    }
}

/// Like `std::sync::mpsc`.
pub(crate) mod mpsc {
    use std::cell::RefCell;
    use std::sync::mpsc::RecvError;
    pub(crate) use std::sync::mpsc::RecvTimeoutError;

    pub(crate) use tokio::sync::mpsc::UnboundedSender as Sender;
    use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

    use super::{Duration, wait};

    #[derive(Debug)]
    pub(crate) struct Receiver<T>(RefCell<UnboundedReceiver<T>>);

    pub(crate) fn channel<T>() -> (Sender<T>, Receiver<T>) {
        let (sender, receiver) = unbounded_channel();
        (sender, Receiver(RefCell::new(receiver)))
    }

    impl<T> Receiver<T> {
        pub fn recv(&self) -> Result<T, RecvError> {
            wait(self.0.borrow_mut().recv()).ok_or(RecvError)
        }

        pub fn recv_timeout(&self, duration: Duration) -> Result<T, RecvTimeoutError> {
            let received = wait(tokio::time::timeout(duration, self.0.borrow_mut().recv()));
            received.map_err(|_| RecvTimeoutError::Timeout)?.ok_or(RecvTimeoutError::Disconnected)
        }
    }
}
