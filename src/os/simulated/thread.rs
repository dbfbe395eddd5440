//! Threads as coroutines. Each is polled by a task of its process, and gives way only where it blocks.
//!
//! A thread must not block while it holds a mutex that other code needs. All share one OS thread, which would deadlock.

use std::cell::RefCell;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use corosensei::{Coroutine, CoroutineResult, Yielder};

thread_local! {
    /// The simulated thread that is running, and the waker of its task.
    static RUNNING: RefCell<Option<(*const Yielder<Waker, ()>, Waker)>> = const { RefCell::new(None) };
}

/// The future of a thread's task.
struct Thread<T: 'static>(Coroutine<Waker, (), T>);

// SAFETY: the runtime of a process has no worker threads, and `Process` is not Send. So the coroutine is only ever
// resumed and dropped on the OS thread that created it.
unsafe impl<T> Send for Thread<T> {}

impl<T> Unpin for Thread<T> {}

impl<T> Future for Thread<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        /// Clears `RUNNING`, also after a panic.
        struct Leave;
        impl Drop for Leave {
            fn drop(&mut self) {
                RUNNING.take();
            }
        }
        let _leave = Leave;
        match self.0.resume(context.waker().clone()) {
            CoroutineResult::Yield(()) => Poll::Pending,
            CoroutineResult::Return(result) => Poll::Ready(result),
        }
    }
}

/// Runs `work` on a simulated thread of the current process.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> tokio::task::JoinHandle<T> {
    // A coroutine takes a closure of at most 1 KiB.
    let work = Box::new(work);
    tokio::spawn(Thread(Coroutine::new(move |yielder, waker| {
        RUNNING.set(Some((yielder, waker)));
        work()
    })))
}

/// Suspends the running thread until `future` is ready.
pub(super) fn wait<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    let (yielder, mut waker) = RUNNING.take().expect("an async task must not block");
    loop {
        if let Poll::Ready(result) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            RUNNING.set(Some((yielder, waker)));
            return result;
        }
        // SAFETY: `RUNNING` is set only while its coroutine runs, and the yielder lives on that coroutine's stack.
        waker = unsafe { &*yielder }.suspend(());
    }
}

/// Suspends the running thread for `duration` of virtual time.
pub fn sleep(duration: Duration) {
    wait(tokio::time::sleep(duration));
}

/// Returns whether the caller is a simulated thread, and not an async task.
pub fn can_block() -> bool {
    RUNNING.with_borrow(Option::is_some)
}

/// Identifies a thread, like `std::thread::Thread`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Identity(Option<tokio::task::Id>);

impl Identity {
    pub fn id(self) -> Option<tokio::task::Id> {
        self.0
    }
}

/// Returns the running thread.
pub(crate) fn current() -> Identity {
    Identity(tokio::task::try_id())
}

/// Starts a thread, like `std::thread::Builder`.
#[derive(Debug)]
pub(crate) struct Builder;

impl Builder {
    pub fn new() -> Self {
        Self
    }

    pub fn name(self, _: String) -> Self {
        self
    }

    pub fn spawn<T: Send + 'static>(self, work: impl FnOnce() -> T + Send + 'static) -> std::io::Result<JoinHandle<T>> {
        Ok(JoinHandle(spawn_blocking(work)))
    }
}

/// A thread that was started, like `std::thread::JoinHandle`.
#[derive(Debug)]
pub(crate) struct JoinHandle<T>(tokio::task::JoinHandle<T>);

impl<T> JoinHandle<T> {
    pub fn thread(&self) -> Identity {
        Identity(Some(self.0.id()))
    }

    /// Waits for the thread. Outside a thread it fails at once: destructors call it while a process is killed.
    pub fn join(self) -> std::thread::Result<T> {
        if RUNNING.with_borrow(Option::is_none) {
            return Err(Box::new("the process is being killed"));
        }
        wait(self.0).map_err(|error| Box::new(error) as _)
    }
}
