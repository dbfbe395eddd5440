//! An inline executor: the thread that wakes one of openraft's tasks also runs that task.
//!
//! A write passes from its connection to Raft's core, to the WAL writer, and back through three tasks. Each step takes
//! microseconds. Waking another thread takes longer, up to milliseconds on busy cores. Inside [`run_woken`], woken
//! tasks run on the current thread instead. That is so on Raft's own threads and on the WAL writer. A client's thread
//! does it only on a [`SoleMember`].
//!
//! - Every task has a *home*: a task on Raft's runtime that polls it for timers and for all wakeups outside
//!   [`run_woken`]. So progress never depends on a call of that function.
//! - Every wakeup is followed by a poll that starts after it, either inline or by the home.
//! - One thread polls a task at a time. Only the home waits for its lock. Other threads leave the task to the home.
//!
//! Raft's runtime still schedules a task:
//!
//! - for timers and sockets, and when another thread is already polling it;
//! - after the calling thread has made 16 polls in a row;
//! - when one sync covers more than 16 entries, so that applying them overlaps the next sync.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::task::AtomicWaker;
use openraft::{AsyncRuntime, TokioRuntime};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::{JoinError, JoinHandle, coop};

use crate::log::fatal::AbortOnPanic;
use crate::wal::Around;

/// The most polls in one call of [`run_woken`]. The homes do the rest. A commit in a cluster takes about ten.
const POLLS_MAX: usize = 16;

thread_local! {
    /// The distinct tasks that this thread has woken and not yet polled. None outside [`run_woken`].
    static WOKEN: RefCell<Option<VecDeque<Arc<Task>>>> = const { RefCell::new(None) };
    /// The emptied list between two calls, so that a write allocates none.
    static SPARE: Cell<VecDeque<Arc<Task>>> = const { Cell::new(VecDeque::new()) };
}

/// Whether this node is the only member of its cluster. Clones share the flag. With other members, Raft's work stays
/// off the clients' threads, so that no client can delay a heartbeat. The flag only affects speed, so it may lag behind
/// a membership change.
#[derive(Clone, Debug, Default)]
pub struct SoleMember(Arc<AtomicBool>);

impl SoleMember {
    /// Returns the flag, which is false until it is first set.
    pub fn get(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Sets the flag from the number of members, including learners.
    pub fn set(&self, members: usize) {
        self.0.store(members == 1, Ordering::Relaxed);
    }

    /// Runs `work`. On a sole member, also runs the tasks that it wakes. Those may apply entries, so the caller must
    /// hold neither the state machine's lock nor the leader's. With other members, their homes are woken after `work`.
    pub fn carry_on<T>(&self, work: impl FnOnce() -> T) -> T {
        run_some_woken(if self.get() { POLLS_MAX } else { 0 }, work)
    }
}

/// Lets the WAL writer run the tasks that a sync has woken.
#[derive(Debug)]
pub(crate) struct AfterSync;

impl Around for AfterSync {
    fn call(&self, call_back: &mut dyn FnMut()) {
        run_woken(call_back);
    }
}

/// Runs `work`, then the tasks that it woke, and the tasks that those wake.
fn run_woken<T>(work: impl FnOnce() -> T) -> T {
    run_some_woken(POLLS_MAX, work)
}

fn run_some_woken<T>(polls_max: usize, work: impl FnOnce() -> T) -> T {
    if WOKEN.with_borrow(Option::is_some) {
        return work();
    }
    WOKEN.set(Some(SPARE.take()));
    let _rest = SendHome;
    let done = work();
    // A connection's thread survives a panic, but the process must not survive one inside Raft.
    let _guard = AbortOnPanic;
    let next = || WOKEN.with_borrow_mut(|woken| woken.as_mut()?.pop_front());
    std::iter::from_fn(next).take(polls_max).for_each(|task| task.poll_here());
    done
}

/// Passes the tasks that this thread has not polled to their homes, even after a panic.
struct SendHome;

impl Drop for SendHome {
    fn drop(&mut self) {
        let mut rest = WOKEN.take().unwrap_or_default();
        rest.drain(..).for_each(|task| task.home.wake());
        SPARE.set(rest);
    }
}

struct Task {
    /// Locked during a poll. None once the task has finished.
    future: Mutex<Option<BoxFuture<'static, ()>>>,
    home: AtomicWaker,
    /// The home's runtime. The task's timers and spawned tasks use it, whichever thread polls.
    runtime: Handle,
}

impl Task {
    fn poll_here(self: &Arc<Self>) {
        let _inside = self.runtime.enter();
        let waits = self.future.try_lock().is_some_and(|mut future| self.poll(&mut future).is_pending());
        // If the caller's tokio budget is spent, the task would be woken only after this thread's other connections.
        if !waits || !coop::has_budget_remaining() {
            self.home.wake();
        }
    }

    fn poll(self: &Arc<Self>, future: &mut Option<BoxFuture<'static, ()>>) -> Poll<()> {
        if let Some(running) = future {
            std::task::ready!(running.as_mut().poll(&mut Context::from_waker(&Waker::from(self.clone()))));
        }
        *future = None;
        Poll::Ready(())
    }
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        let note = |woken: &mut VecDeque<Arc<Task>>| {
            if !woken.iter().any(|task| Arc::ptr_eq(task, &self)) {
                woken.push_back(self.clone());
            }
        };
        // An exiting thread has lost its thread-local list, but its destructors may still wake tasks.
        if WOKEN.try_with(|woken| woken.borrow_mut().as_mut().map(note)) != Ok(Some(())) {
            self.home.wake();
        }
    }
}

/// The future of a task's home. It finishes when the task does, and dropping it drops the task.
struct Home(Arc<Task>);

impl Future for Home {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        self.0.home.register(context.waker());
        run_woken(|| self.0.poll(&mut self.0.future.lock()))
    }
}

impl Drop for Home {
    /// Waits for a poll on another thread. A runtime that shuts down drops its tasks and then its timers, which must
    /// not be polled afterwards.
    fn drop(&mut self) {
        *self.0.future.lock() = None;
    }
}

/// openraft's tokio runtime, with tasks that [`run_woken`] can run.
#[derive(Debug)]
pub struct Runtime(TokioRuntime);

impl AsyncRuntime for Runtime {
    type JoinError = JoinError;
    type JoinHandle<T: Send + 'static> = JoinHandle<T>;
    type Sleep = tokio::time::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = tokio::time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + Send> = tokio::time::Timeout<T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: Send + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T: Future<Output: Send + 'static> + Send + 'static>(future: T) -> JoinHandle<T::Output> {
        let (sender, output) = oneshot::channel();
        let future: BoxFuture<'static, ()> = Box::pin(async move { drop(sender.send(future.await)) });
        let task = Task { future: Mutex::new(Some(future)), home: AtomicWaker::new(), runtime: Handle::current() };
        tokio::spawn(async move {
            Home(Arc::new(task)).await;
            output.await.expect("a task that has ended has sent its output")
        })
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    /// openraft calls this for heartbeats, votes and transfers, with one heartbeat interval or election timeout. A
    /// distant peer or a slow disk would always miss that. The peer client has its own deadlines, so these are
    /// extended.
    fn timeout<R, F: Future<Output = R> + Send>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration.max(super::elections::SYNC_WITHIN), future)
    }

    fn timeout_at<R, F: Future<Output = R> + Send>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(error: &JoinError) -> bool {
        error.is_panic()
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, channel};
    use std::thread::{self, ThreadId};

    use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

    use super::*;

    const LONG: Duration = Duration::from_secs(20);

    /// A task that runs the jobs that it is sent, and reports the thread that ran each.
    struct Rig {
        runtime: tokio::runtime::Runtime,
        jobs: UnboundedSender<BoxFuture<'static, ()>>,
        done: Receiver<ThreadId>,
        ended: JoinHandle<u8>,
    }

    impl Rig {
        fn new() -> Self {
            let runtime = crate::log::start::runtime(1, false).unwrap();
            let ((jobs, mut taken), (tell, done)) = (unbounded_channel::<BoxFuture<'static, ()>>(), channel());
            let ended = {
                let _inside = runtime.enter();
                Runtime::spawn(async move {
                    while let Some(job) = taken.recv().await {
                        job.await;
                        tell.send(thread::current().id()).unwrap();
                    }
                    7
                })
            };
            // This runs after the task on the only thread, so the task is then waiting for a job.
            runtime.block_on(runtime.spawn(async {})).unwrap();
            Self { runtime, jobs, done, ended }
        }

        fn send(&self, job: impl Future<Output = ()> + Send + 'static) {
            self.jobs.send(Box::pin(job)).unwrap();
        }

        fn was_done_here(&self) -> bool {
            self.done.recv_timeout(LONG).unwrap() == thread::current().id()
        }
    }

    #[test]
    fn a_raft_task_runs_on_the_waking_thread_only_in_a_single_node_cluster() {
        let (rig, sole) = (Rig::new(), SoleMember::default());
        for (members, here) in [(1, true), (2, false)] {
            sole.set(members);
            sole.carry_on(|| rig.send(async {}));
            assert_eq!(rig.was_done_here(), here);
        }
    }

    #[test]
    fn a_raft_task_woken_by_another_runs_on_the_same_thread() {
        let (rig, other) = (Rig::new(), Rig::new());
        let jobs = other.jobs.clone();
        rig.send(async move { jobs.send(Box::pin(async {})).unwrap() });
        assert_eq!(rig.done.recv_timeout(LONG).unwrap(), other.done.recv_timeout(LONG).unwrap());
    }

    #[test]
    fn a_raft_task_that_sleeps_on_the_waking_thread_resumes_on_its_own_runtime() {
        let rig = Rig::new();
        run_woken(|| rig.send(async { Runtime::sleep(Duration::from_millis(200)).await }));
        assert!(!rig.was_done_here());
    }

    #[test]
    fn a_raft_task_that_finishes_on_the_waking_thread_can_be_joined() {
        let Rig { runtime, jobs, ended, .. } = Rig::new();
        run_woken(|| drop(jobs));
        assert_eq!(runtime.block_on(async { Runtime::timeout(LONG, ended).await }).unwrap().unwrap(), 7);
    }

    #[test]
    fn a_raft_task_over_the_poll_limit_returns_to_its_own_runtime() {
        let rig = Rig::new();
        run_woken(|| {
            rig.send(async {
                for _ in 0..POLLS_MAX {
                    tokio::task::yield_now().await;
                }
            });
        });
        assert!(!rig.was_done_here());
    }

    #[test]
    fn a_raft_task_woken_before_a_panic_runs_on_its_own_runtime() {
        let rig = Rig::new();
        let handler = || {
            rig.send(async {});
            panic!("as a handler may");
        };
        assert!(std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| run_woken(handler))).is_err());
        assert!(!rig.was_done_here());
    }

    #[test]
    fn a_raft_task_runs_on_its_own_runtime_when_the_caller_has_no_coop_budget() {
        let rig = Rig::new();
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
            while coop::has_budget_remaining() {
                coop::consume_budget().await;
            }
            run_woken(|| rig.send(async {}));
            assert!(!rig.was_done_here());
        });
    }

    #[test]
    fn a_raft_task_woken_while_polled_on_another_thread_is_polled_again() {
        let (rig, mut polled) = (Rig::new(), false);
        let job = std::future::poll_fn(move |context| {
            if std::mem::replace(&mut polled, true) {
                return Poll::Ready(());
            }
            let waker = context.waker().clone();
            thread::spawn(|| run_woken(|| waker.wake())).join().unwrap();
            Poll::Pending
        });
        run_woken(|| rig.send(job));
        assert!(!rig.was_done_here());
    }

    #[test]
    fn a_raft_task_is_dropped_with_its_runtime_even_if_its_waker_lives() {
        let Rig { runtime, jobs, .. } = Rig::new();
        drop(runtime);
        assert!(jobs.is_closed());
    }
}
