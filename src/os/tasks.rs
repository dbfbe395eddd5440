//! Spawns tasks that start rarely, without a copy of tokio's task code for each.
//!
//! tokio's `spawn` compiles to about 20 kB for every type of future. Boxed futures with the same output share one copy.

use futures_util::FutureExt;
use tokio::runtime::{Handle, Runtime};
use tokio::task::JoinHandle;

/// Spawns a task on the current runtime.
pub(crate) fn spawn_boxed<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    Handle::current().spawn_boxed(task)
}

/// Spawns a task on another runtime.
pub(crate) trait SpawnBoxed {
    fn spawn_boxed<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T>;
}

impl SpawnBoxed for Handle {
    fn spawn_boxed<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.spawn(task.boxed())
    }
}

impl SpawnBoxed for Runtime {
    fn spawn_boxed<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.handle().spawn_boxed(task)
    }
}
