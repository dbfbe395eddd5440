//! Real-time scheduling priority for threads on the write path.

use std::io;
use std::sync::Once;

/// Gives the calling thread the lowest real-time priority (`SCHED_RR`, see sched(7)). Threads that it starts do not
/// inherit the priority.
///
/// This is for threads that mostly sleep and that other work waits for. If all cores are busy, a normal thread can wait
/// milliseconds to be scheduled after a sync of 0.2 ms.
///
/// It needs CAP_SYS_NICE or an `RLIMIT_RTPRIO` limit. Otherwise the thread keeps its priority, and the failure is
/// logged once.
pub fn run_first() {
    static LOGGED: Once = Once::new();
    if let Err(error) = set_realtime() {
        LOGGED.call_once(|| {
            let remedy = "give the process an RLIMIT_RTPRIO of 1, or CAP_SYS_NICE as an effective capability";
            tracing::warn!(%error, remedy, "katomic.threads.realtime has no effect: no real-time priority is allowed");
        });
    }
}

/// Returns whether the calling thread has the priority that [`run_first`] gives.
#[cfg(target_os = "linux")]
pub(crate) fn runs_first() -> bool {
    // SAFETY: the call takes no pointer; 0 is the calling thread.
    unsafe { libc::sched_getscheduler(0) == libc::SCHED_RR | libc::SCHED_RESET_ON_FORK }
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn runs_first() -> bool {
    false
}

#[cfg(target_os = "linux")]
fn set_realtime() -> io::Result<()> {
    let lowest = libc::sched_param { sched_priority: 1 };
    // SAFETY: the structure lives through the call; 0 is the calling thread.
    let result = unsafe { libc::sched_setscheduler(0, libc::SCHED_RR | libc::SCHED_RESET_ON_FORK, &lowest) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(not(target_os = "linux"))]
fn set_realtime() -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
