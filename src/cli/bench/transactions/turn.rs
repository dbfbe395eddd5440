//! Runs the producers of one cluster for some seconds, each on its own thread, and measures them.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::producer::Producer;
use super::target::Target;
use crate::cli::client::session::{Failure, INTERRUPTED, RETRY_FOR};
use crate::cli::output::warn;
use crate::cli::signals::is_interrupted;

const POLL_EVERY: Duration = Duration::from_millis(50);

/// The figures of one turn.
#[derive(Clone, Copy, Debug)]
pub(super) struct Turn {
    pub per_second: f64,
    /// The p50, p99 and p99.9.
    pub latencies_ms: [f64; 3],
    pub entries_per_transaction: Option<f64>,
}

/// What the threads of a turn share.
#[derive(Default)]
struct Shared {
    commits: AtomicU64,
    is_measuring: AtomicBool,
    is_over: AtomicBool,
}

/// Runs `work` for every producer at once, and `meanwhile` on this thread. Sets `is_over` at a failure, and at the end.
fn with_threads<T: Send, U>(
    producers: &mut [Producer],
    is_over: &AtomicBool,
    work: impl Fn(&mut Producer) -> Result<T, Failure> + Sync,
    meanwhile: impl FnOnce() -> U,
) -> Result<(Vec<T>, U), String> {
    let end = || is_over.store(true, Ordering::Relaxed);
    std::thread::scope(|scope| {
        let spawn =
            |producer| std::thread::Builder::new().spawn_scoped(scope, || work(producer).inspect_err(|_| end()));
        let threads = producers.iter_mut().map(spawn).collect::<Result<Vec<_>, _>>().inspect_err(|_| end());
        let threads = threads.map_err(|error| format!("a producer's thread cannot be started: {error}"))?;
        let own = meanwhile();
        end();
        let results = threads.into_iter().map(|thread| Ok(thread.join().map_err(|_| "a producer panicked")??));
        Ok((results.collect::<Result<_, String>>()?, own))
    })
}

/// Gives every producer its id and epoch.
pub(super) fn init(producers: &mut [Producer]) -> Result<(), String> {
    with_threads(producers, &AtomicBool::new(false), Producer::init, || ()).map(drop)
}

/// Runs transactions for `warm_up`, and then measures them for `length`. Each line of progress begins with `title`.
pub(super) fn take(
    target: &mut Target,
    producers: &mut [Producer],
    title: &str,
    warm_up: Duration,
    length: Duration,
) -> Result<Turn, String> {
    let shared = Shared::default();
    let commits = || shared.commits.load(Ordering::Relaxed) as f64;
    let measure = || {
        shared.wait(&format!("{title}: warming up"), warm_up);
        let entries_before = target.entries();
        shared.is_measuring.store(true, Ordering::Relaxed);
        let began = Instant::now();
        let before = commits();
        shared.wait(title, length);
        // A turn without a commit has no figures.
        while commits() == before && began.elapsed() < length + RETRY_FOR && shared.goes_on() {
            std::thread::sleep(POLL_EVERY);
        }
        let per_second = (commits() - before) / began.elapsed().as_secs_f64();
        let entries = target.entries().zip(entries_before).map(|(after, before)| (after - before) as f64);
        (per_second, entries.map(|entries| entries / (commits() - before)))
    };
    let (took_us, (per_second, entries_per_transaction)) =
        with_threads(producers, &shared.is_over, |producer| shared.repeat(producer), measure)?;
    if is_interrupted() {
        return Err(INTERRUPTED.to_owned());
    }
    let mut took_us = took_us.concat();
    if took_us.is_empty() || per_second == 0.0 {
        let cause = producers.iter().find_map(|producer| producer.last_error.as_deref());
        return Err(format!("no transaction has committed: {}", cause.unwrap_or("the broker is too slow")));
    }
    took_us.sort_unstable();
    let latencies_ms = [500, 990, 999].map(|permille| f64::from(took_us[took_us.len() * permille / 1_000]) / 1e3);
    Ok(Turn { per_second, latencies_ms, entries_per_transaction })
}

impl Shared {
    /// Returns the microseconds of each commit that ends after the warm-up, also of one that outlasts the turn.
    fn repeat(&self, producer: &mut Producer) -> Result<Vec<u32>, Failure> {
        let mut took_us = Vec::new();
        while !self.is_over.load(Ordering::Relaxed) {
            let began = Instant::now();
            if producer.transact()? {
                self.commits.fetch_add(1, Ordering::Relaxed);
                if self.is_measuring.load(Ordering::Relaxed) {
                    took_us.push(u32::try_from(began.elapsed().as_micros()).unwrap_or(u32::MAX));
                }
            }
        }
        Ok(took_us)
    }

    fn goes_on(&self) -> bool {
        !self.is_over.load(Ordering::Relaxed) && !is_interrupted()
    }

    /// Waits until the time has passed or the turn has failed. Prints the rate every 1 to 10 s.
    fn wait(&self, title: &str, length: Duration) {
        let began = Instant::now();
        let every = Duration::from_secs((length.as_secs() / 10).clamp(1, 10));
        let mut reported = (Duration::ZERO, self.commits.load(Ordering::Relaxed));
        while reported.0 < length && self.goes_on() {
            std::thread::sleep(POLL_EVERY.min(length.saturating_sub(began.elapsed())));
            let now = (began.elapsed(), self.commits.load(Ordering::Relaxed));
            if now.0.as_secs() >= (reported.0 + every).min(length).as_secs() {
                let rate = (now.1 - reported.1) as f64 / (now.0 - reported.0).as_secs_f64();
                warn(&format!(
                    "{title}: {} of {} s, {rate:.0} transactions a second",
                    now.0.as_secs(),
                    length.as_secs()
                ));
                reported = now;
            }
        }
    }
}
