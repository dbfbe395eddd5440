//! The bounded queue of openraft's runtime.
//!
//! Raft's core looks into an empty queue a dozen times for each entry, which here costs one uncontended lock. A message
//! can also be left for the receiver's next turn ([`send_next_quietly`]).

use std::cell::Cell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker, ready};

use openraft::async_runtime::mpsc::{self, MpscReceiver, MpscSender, MpscWeakSender, SendError, TryRecvError};
use parking_lot::{Mutex, MutexGuard};
use tokio::task::coop;

thread_local! {
    static IS_QUIET: Cell<bool> = const { Cell::new(false) };
}

/// Sets whether the next message of the running task leaves its receiver asleep. It ends with the task's poll.
pub(in crate::log) fn send_next_quietly(is_quiet: bool) {
    IS_QUIET.set(is_quiet);
}

/// Creates the queues.
pub struct Mpsc;

struct Queue<T> {
    messages: VecDeque<T>,
    capacity: usize,
    senders: usize,
    has_receiver: bool,
    receiver: Option<Waker>,
    /// The senders that wait for room.
    blocked: Vec<Waker>,
}

/// Sends messages, and keeps the queue open.
pub struct Sender<T>(Arc<Mutex<Queue<T>>>);
/// Becomes a [`Sender`] while another one exists.
pub struct WeakSender<T>(Arc<Mutex<Queue<T>>>);
/// Receives the messages in order.
pub struct Receiver<T>(Arc<Mutex<Queue<T>>>);

impl mpsc::Mpsc for Mpsc {
    type Sender<T: Send> = Sender<T>;
    type Receiver<T: Send> = Receiver<T>;
    type WeakSender<T: Send> = WeakSender<T>;

    fn channel<T: Send>(capacity: usize) -> (Sender<T>, Receiver<T>) {
        let (messages, receiver, blocked) = Default::default();
        let queue = Queue { messages, capacity, senders: 1, has_receiver: true, receiver, blocked };
        let queue = Arc::new(Mutex::new(queue));
        (Sender(queue.clone()), Receiver(queue))
    }
}

fn wake_receiver<T>(mut queue: MutexGuard<'_, Queue<T>>) {
    if let Some(receiver) = queue.receiver.take() {
        drop(queue);
        receiver.wake();
    }
}

fn wake_senders<T>(mut queue: MutexGuard<'_, Queue<T>>) {
    if !queue.blocked.is_empty() {
        let blocked = std::mem::take(&mut queue.blocked);
        drop(queue);
        blocked.into_iter().for_each(Waker::wake);
    }
}

impl<T: Send> MpscSender<Mpsc, T> for Sender<T> {
    fn send(&self, message: T) -> impl Future<Output = Result<(), SendError<T>>> + Send {
        let mut message = Some(message);
        poll_fn(move |context| {
            let mut queue = self.0.lock();
            if queue.messages.len() >= queue.capacity {
                if !queue.blocked.iter().any(|waker| waker.will_wake(context.waker())) {
                    queue.blocked.push(context.waker().clone());
                }
                wake_receiver(queue);
                return Poll::Pending;
            }
            let message = message.take().expect("a finished future is not polled");
            if !queue.has_receiver {
                return Poll::Ready(Err(SendError(message)));
            }
            queue.messages.push_back(message);
            if !IS_QUIET.replace(false) {
                wake_receiver(queue);
            }
            Poll::Ready(Ok(()))
        })
    }

    fn downgrade(&self) -> WeakSender<T> {
        WeakSender(self.0.clone())
    }
}

impl<T: Send> MpscReceiver<T> for Receiver<T> {
    fn recv(&mut self) -> impl Future<Output = Option<T>> + Send {
        poll_fn(|context| {
            let mut queue = self.0.lock();
            if queue.messages.is_empty() && queue.senders > 0 {
                if !queue.receiver.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
                    let _old = queue.receiver.replace(context.waker().clone());
                    drop(queue);
                }
                return Poll::Pending;
            }
            drop(queue);
            ready!(coop::poll_proceed(context)).made_progress();
            Poll::Ready(self.try_recv().ok())
        })
    }

    fn try_recv(&mut self) -> Result<T, TryRecvError> {
        let mut queue = self.0.lock();
        let Some(message) = queue.messages.pop_front() else {
            return Err(if queue.senders == 0 { TryRecvError::Disconnected } else { TryRecvError::Empty });
        };
        wake_senders(queue);
        Ok(message)
    }
}

impl<T: Send> MpscWeakSender<Mpsc, T> for WeakSender<T> {
    fn upgrade(&self) -> Option<Sender<T>> {
        let mut queue = self.0.lock();
        (queue.senders > 0).then(|| {
            queue.senders += 1;
            Sender(self.0.clone())
        })
    }
}

impl<T> Clone for WeakSender<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.0.lock().senders += 1;
        Self(self.0.clone())
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        let mut queue = self.0.lock();
        queue.senders -= 1;
        if queue.senders == 0 {
            wake_receiver(queue);
        }
    }
}

impl<T> Drop for Receiver<T> {
    /// Drops the unread messages outside the lock, which tells their senders that no response will come.
    fn drop(&mut self) {
        let mut queue = self.0.lock();
        queue.has_receiver = false;
        let _unread = (std::mem::take(&mut queue.messages), queue.receiver.take());
        wake_senders(queue);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use openraft::async_runtime::Mpsc as _;

    use super::*;

    type Suite = openraft::testing::runtime::Suite<crate::log::raft::executor::Runtime>;

    #[tokio::test]
    async fn the_queue_passes_the_tests_of_openraft() {
        Suite::test_mpsc_recv_empty().await;
        Suite::test_mpsc_recv_channel_closed().await;
        Suite::test_mpsc_weak_sender_wont_prevent_channel_close().await;
        Suite::test_mpsc_weak_sender_upgrade().await;
        Suite::test_mpsc_send().await;
        Suite::test_mpsc_send_to_closed_channel().await;
        Suite::test_mpsc_backpressure().await;
    }

    #[tokio::test]
    async fn a_quiet_message_waits_for_the_next_one_even_if_it_fills_the_queue() {
        for capacity in [1, 9] {
            let (sender, mut receiver) = Mpsc::channel(capacity);
            assert_eq!(receiver.recv().now_or_never(), None);
            send_next_quietly(true);
            sender.send(1).await.unwrap();
            assert!(sender.0.lock().receiver.is_some(), "the receiver sleeps");
            assert_eq!(sender.send(2).now_or_never().is_some(), capacity > 1);
            assert!(sender.0.lock().receiver.is_none(), "the receiver is woken");
            assert_eq!(receiver.recv().await, Some(1));
        }
    }
}
