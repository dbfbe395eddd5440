//! Waits for something that another thread does, and that has no event of its own.
//!
//! The deadline only ends a test that hangs. Assert how long something may take in `sim/scenarios/latency.rs`.

use std::time::{Duration, Instant};

/// An unoptimised cluster on a busy machine runs at a fraction of its speed.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(5);

/// The result of one check. `true`, `Some` and `Ok` end the wait.
pub(crate) trait Checked {
    type Found;

    /// Returns what was found, or what to report if this was the last check.
    fn found(self) -> Result<Self::Found, String>;
}

impl Checked for bool {
    type Found = ();

    fn found(self) -> Result<(), String> {
        self.then_some(()).found()
    }
}

impl<T> Checked for Option<T> {
    type Found = T;

    fn found(self) -> Result<T, String> {
        self.ok_or_else(String::new)
    }
}

impl<T, E: std::fmt::Debug> Checked for Result<T, E> {
    type Found = T;

    fn found(self) -> Result<T, String> {
        self.map_err(|error| format!(": {error:?}"))
    }
}

/// Repeats `check` until it succeeds, and returns what it found. Panics after [`PATIENCE`].
#[track_caller]
pub(crate) fn until<C: Checked>(what: &str, mut check: impl FnMut() -> C) -> C::Found {
    let began = Instant::now();
    loop {
        match check().found() {
            Ok(found) => return found,
            Err(last) => assert!(began.elapsed() < PATIENCE, "timed out waiting until {what}{last}"),
        }
        std::thread::sleep(POLL);
    }
}

/// Like [`until`], in a task. The deadline is in real time, because a paused Tokio clock would reach it before other
/// threads had run. Each repeat still advances such a clock.
pub(crate) async fn until_async<C: Checked>(what: &str, mut check: impl AsyncFnMut() -> C) -> C::Found {
    let began = Instant::now();
    loop {
        match check().await.found() {
            Ok(found) => return found,
            Err(last) => assert!(began.elapsed() < PATIENCE, "timed out waiting until {what}{last}"),
        }
        tokio::time::sleep(POLL).await;
    }
}
