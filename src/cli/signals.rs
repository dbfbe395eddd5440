//! Gives a command time to clean up after Ctrl-C or SIGTERM.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{SignalKind, signal};

static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Notes signals for as long as the result is kept. The process exits `exit_after` a signal, or at its repetition.
pub(super) fn watch(exit_after: Duration) -> Result<Runtime, String> {
    let failed = |error| format!("signals cannot be handled: {error}");
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().map_err(failed)?;
    for kind in [SignalKind::interrupt(), SignalKind::terminate()] {
        let _inside = runtime.enter();
        let mut signals = signal(kind).map_err(failed)?;
        runtime.spawn(async move {
            signals.recv().await;
            IS_INTERRUPTED.store(true, Ordering::Relaxed);
            let _ = tokio::time::timeout(exit_after, signals.recv()).await;
            std::process::exit(128 + kind.as_raw_value());
        });
    }
    Ok(runtime)
}

/// Returns whether the command should end.
pub(super) fn is_interrupted() -> bool {
    IS_INTERRUPTED.load(Ordering::Relaxed)
}
