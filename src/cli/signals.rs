//! Gives a command time to clean up after Ctrl-C, SIGTERM, or the end of its terminal.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{SignalKind, signal};

static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Notes signals for as long as the result is kept. The process exits `exit_after` a signal, or at its repetition.
pub(super) fn watch(exit_after: Duration) -> Result<Runtime, String> {
    handle(exit_after, |kind| 128 + kind.as_raw_value())
}

/// Makes a signal exit with 0 for as long as the result is kept.
pub(super) fn exit_at_once() -> Result<Runtime, String> {
    handle(Duration::ZERO, |_| 0)
}

fn handle(exit_after: Duration, code: fn(SignalKind) -> i32) -> Result<Runtime, String> {
    let failed = |error| format!("signals cannot be handled: {error}");
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().map_err(failed)?;
    let hangup = (!ignores_hangup()).then(SignalKind::hangup);
    for kind in [SignalKind::interrupt(), SignalKind::terminate()].into_iter().chain(hangup) {
        let _inside = runtime.enter();
        let mut signals = signal(kind).map_err(failed)?;
        runtime.spawn(async move {
            signals.recv().await;
            IS_INTERRUPTED.store(true, Ordering::Relaxed);
            // Both the shell and the kernel send SIGHUP when a terminal closes.
            if kind == SignalKind::hangup() {
                tokio::time::sleep(exit_after).await;
            } else {
                let _ = tokio::time::timeout(exit_after, signals.recv()).await;
            }
            std::process::exit(code(kind));
        });
    }
    Ok(runtime)
}

/// Returns whether the process runs under `nohup`.
fn ignores_hangup() -> bool {
    // SAFETY: all zeros are a valid `sigaction`, and without a new action the call only fills in the present one.
    unsafe {
        let mut present: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGHUP, std::ptr::null(), &mut present) == 0 && present.sa_sigaction == libc::SIG_IGN
    }
}

/// Returns whether the command should end.
pub(super) fn is_interrupted() -> bool {
    IS_INTERRUPTED.load(Ordering::Relaxed)
}
