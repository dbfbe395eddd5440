//! An answer that a task gives once, and for which any number of threads can block.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::os::{Condvar, Instant};
use crate::store::StoreError;

#[derive(Debug)]
struct Slot<T> {
    /// `Some(None)` if the task was dropped without an answer.
    answer: Mutex<Option<Option<Result<T, StoreError>>>>,
    resolved: Condvar,
}

/// The waiting side.
#[derive(Clone, Debug)]
pub(super) struct Promise<T>(Arc<Slot<T>>);

/// The answering side. Dropping it ends all waits, so no thread waits for a runtime that has shut down.
#[derive(Debug)]
pub(super) struct Resolver<T>(Arc<Slot<T>>);

impl<T: Clone> Promise<T> {
    pub fn new() -> (Self, Resolver<T>) {
        let slot = Arc::new(Slot { answer: Mutex::new(None), resolved: Condvar::new() });
        (Self(slot.clone()), Resolver(slot))
    }

    pub fn ready(value: T) -> Self {
        let (promise, resolver) = Self::new();
        resolver.resolve(Ok(value));
        promise
    }

    pub fn is_resolved(&self) -> bool {
        self.0.answer.lock().is_some()
    }

    /// Blocks until the answer is given. Returns `None` after `timeout`, or if none will come.
    pub fn wait(&self, timeout: Duration) -> Option<Result<T, StoreError>> {
        let deadline = Instant::now() + timeout;
        let mut answer = self.0.answer.lock();
        while answer.is_none() && !self.0.resolved.wait_until(&mut answer, deadline).timed_out() {}
        answer.clone().flatten()
    }
}

impl<T> Resolver<T> {
    pub fn resolve(self, answer: Result<T, StoreError>) {
        *self.0.answer.lock() = Some(Some(answer));
    }
}

impl<T> Drop for Resolver<T> {
    fn drop(&mut self) {
        self.0.answer.lock().get_or_insert(None);
        self.0.resolved.notify_all();
    }
}
