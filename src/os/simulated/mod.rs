//! Threads, clocks and sockets for the simulator, which runs whole nodes on one thread in virtual time.
//!
//! A [`Process`] is a tokio runtime whose clock is paused. It runs only inside [`Process::run_to`], so the simulator
//! decides how fast each node's time passes. Dropping a process is `kill -9`: its tasks and threads end where they are.

pub mod net;
mod sync;
pub mod thread;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use tokio::runtime::{Builder, Handle};
pub(crate) use tokio::time::Instant;

pub(crate) use sync::{Condvar, mpsc};
pub use thread::spawn_blocking;

/// What the boot clock reads when a process starts. Leases take 0 to mean "never".
const BOOT_US: u64 = 3_600_000_000;

thread_local! {
    /// The process whose code is running.
    static CURRENT: RefCell<Option<Rc<Context>>> = const { RefCell::new(None) };
}

/// What a process sees of its machine.
struct Context {
    network: net::Network,
    host: usize,
    started: Instant,
    /// The wall clock's reading at `started`.
    wall_start: RefCell<SystemTime>,
}

fn current() -> Rc<Context> {
    CURRENT.with_borrow(Option::clone).expect("a node's code runs inside its process")
}

/// One run of a node's program.
pub struct Process {
    /// None only while it is dropped.
    runtime: Option<tokio::runtime::Runtime>,
    context: Rc<Context>,
}

impl Process {
    /// Creates an idle process on `host`, whose wall clock reads `wall`.
    pub fn new(network: &net::Network, host: usize, wall: SystemTime) -> Self {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime without I/O needs no resources");
        let started = runtime.block_on(async { Instant::now() });
        let context = Context { network: network.clone(), host, started, wall_start: RefCell::new(wall) };
        Self { runtime: Some(runtime), context: Rc::new(context) }
    }

    fn runtime(&self) -> &tokio::runtime::Runtime {
        self.runtime.as_ref().expect("it is not being dropped")
    }

    /// Calls `work` with this process's clocks and runtime. `work` must not block.
    pub fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        CURRENT.set(Some(self.context.clone()));
        let _inside = self.runtime().enter();
        work()
    }

    /// Runs tasks and threads until the process is `age` old.
    pub fn run_to(&self, age: Duration) {
        CURRENT.set(Some(self.context.clone()));
        self.runtime().block_on(async { tokio::time::sleep_until(self.context.started + age).await });
    }

    /// Moves the clocks to `age` at once, as a process sees it when it continues after SIGSTOP.
    pub fn skip_to(&self, age: Duration) {
        CURRENT.set(Some(self.context.clone()));
        let skip = async { tokio::time::advance(age.saturating_sub(self.context.started.elapsed())).await };
        self.runtime().block_on(skip);
    }

    /// Sets the wall clock.
    pub fn set_wall(&self, wall: SystemTime) {
        self.context.wall_start.replace(wall - self.enter(|| self.context.started.elapsed()));
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        CURRENT.set(Some(self.context.clone()));
        self.runtime = None;
        self.context.network.stop_listening(self.context.host);
    }
}

/// Returns the microseconds since boot.
pub(crate) fn boot_us() -> u64 {
    BOOT_US + current().started.elapsed().as_micros() as u64
}

/// Returns the time of the wall clock.
pub(crate) fn wall_time() -> SystemTime {
    let context = current();
    *context.wall_start.borrow() + context.started.elapsed()
}

/// Stands for a runtime of the node's own. Its tasks run on the process's runtime.
#[derive(Debug)]
pub struct Runtime(Handle);

impl Runtime {
    /// Does nothing: the tasks end with the process.
    pub fn shutdown_background(self) {}
}

impl std::ops::Deref for Runtime {
    type Target = Handle;

    fn deref(&self) -> &Handle {
        &self.0
    }
}

/// Returns the process's runtime.
pub(crate) fn runtime(_: &mut Builder) -> std::io::Result<Runtime> {
    Ok(Runtime(Handle::current()))
}

/// Blocks this thread until `future` is ready.
pub(crate) fn block_on<F: Future>(_: &Handle, future: F) -> F::Output {
    thread::wait(future)
}
