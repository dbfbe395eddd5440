//! The watch channel of openraft's runtime.
//!
//! Each turn of Raft's core writes to about ten watches, and most have no waiting receiver. tokio's watch locks eight
//! lists of waiters at each write. This one only reads a counter.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;

use openraft::async_runtime::watch::{self, RecvError, SendError, WatchReceiver, WatchSender};
use parking_lot::{RwLock, RwLockReadGuard};
use tokio::sync::Notify;
use tokio::task::coop::cooperative;

/// Creates the channels.
pub struct Watch;

struct Shared<T> {
    value: RwLock<T>,
    /// Raised under the write lock.
    version: AtomicUsize,
    senders: AtomicUsize,
    receivers: AtomicUsize,
    /// A receiver raises this before it reads `version`, and a sender clears it afterwards, so one sees the other.
    waits: AtomicUsize,
    changed: Notify,
}

/// Writes the value.
pub struct Sender<T>(Arc<Shared<T>>);

/// Reads the value, and waits for changes.
pub struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen: usize,
}

impl watch::Watch for Watch {
    type Sender<T: Send + Sync> = Sender<T>;
    type Receiver<T: Send + Sync> = Receiver<T>;
    type Ref<'a, T: Send + 'a> = RwLockReadGuard<'a, T>;

    fn channel<T: Send + Sync>(value: T) -> (Sender<T>, Receiver<T>) {
        let (version, receivers, waits, changed) = Default::default();
        let shared = Arc::new(Shared { value: value.into(), version, senders: 1.into(), receivers, waits, changed });
        (Sender(shared.clone()), Receiver::new(&shared, 0))
    }
}

impl<T: Send + Sync> WatchSender<Watch, T> for Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        if self.0.receivers.load(SeqCst) == 0 {
            return Err(SendError(value));
        }
        self.send_if_modified(|old| {
            *old = value;
            true
        });
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let mut value = self.0.value.write();
        if !modify(&mut value) {
            return false;
        }
        self.0.version.fetch_add(1, SeqCst);
        drop(value);
        if self.0.waits.swap(0, SeqCst) > 0 {
            self.0.changed.notify_waiters();
        }
        true
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.0.value.read()
    }

    fn subscribe(&self) -> Receiver<T> {
        Receiver::new(&self.0, self.0.version.load(SeqCst))
    }
}

impl<T: Send + Sync> WatchReceiver<Watch, T> for Receiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        loop {
            // It gets every `notify_waiters` from here on, even before it is polled.
            let notified = self.shared.changed.notified();
            self.shared.waits.store(1, SeqCst);
            let is_closed = self.shared.senders.load(SeqCst) == 0;
            if !is_closed && self.shared.version.load(SeqCst) == self.seen {
                notified.await;
                continue;
            }
            // A loop over a busy or closed channel must let other tasks run.
            cooperative(std::future::ready(())).await;
            let version = self.shared.version.load(SeqCst);
            return if std::mem::replace(&mut self.seen, version) == version { Err(RecvError(())) } else { Ok(()) };
        }
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.shared.value.read()
    }

    fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        let value = self.shared.value.read();
        self.seen = self.shared.version.load(SeqCst);
        value
    }
}

impl<T> Receiver<T> {
    fn new(shared: &Arc<Shared<T>>, seen: usize) -> Self {
        shared.receivers.fetch_add(1, SeqCst);
        Self { shared: shared.clone(), seen }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self::new(&self.shared, self.seen)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.shared.receivers.fetch_sub(1, SeqCst);
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.senders.fetch_add(1, SeqCst);
        Self(self.0.clone())
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        if self.0.senders.fetch_sub(1, SeqCst) == 1 {
            self.0.changed.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::async_runtime::Watch as _;

    use super::*;

    type Suite = openraft::testing::runtime::Suite<crate::log::raft::executor::Runtime>;

    #[tokio::test]
    async fn the_watch_passes_the_tests_of_openraft() {
        Suite::test_watch_init_value().await;
        Suite::test_watch_overwrite_init_value().await;
        Suite::test_watch_send_error_no_receiver().await;
        Suite::test_watch_send_if_modified().await;
        Suite::test_watch_wait_until_ge().await;
        Suite::test_watch_wait_until().await;
        Suite::test_watch_changed_marks_as_seen().await;
        Suite::test_watch_borrow_and_update_marks_seen().await;
        Suite::test_watch_changed_returns_immediately_when_unseen().await;
        Suite::test_watch_multiple_borrow_then_changed().await;
        Suite::test_watch_wait_loop_pattern().await;
        Suite::test_watch_multiple_receivers().await;
        Suite::test_watch_subscribe().await;
    }

    #[tokio::test]
    async fn two_threads_that_take_turns_lose_no_wake_up() {
        let play = |sender: Sender<u32>, first: u32| async move {
            let mut receiver = sender.subscribe();
            for turn in (first..4_000).step_by(2) {
                receiver.wait_until_ge(&turn).await.unwrap();
                sender.send(turn + 1).unwrap();
            }
        };
        let (sender, last) = Watch::channel(0);
        let (runtime, odd) = (tokio::runtime::Handle::current(), play(sender.clone(), 1));
        let other = std::thread::spawn(move || runtime.block_on(odd));
        tokio::time::timeout(std::time::Duration::from_secs(120), play(sender, 0)).await.unwrap();
        other.join().unwrap();
        assert_eq!(*last.borrow_watched(), 4_000);
    }
}
